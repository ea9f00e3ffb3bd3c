//! `balsa node demote` and `balsa node can-stop` on real nodes. `tests/degraded` applies the faults.

use crate::support::metrics::scrape;
use crate::support::*;

#[tokio::test]
async fn a_demoted_node_leads_nothing_and_only_a_node_that_no_majority_needs_may_stop() {
    let mut cluster = Cluster::start("demotion", 3).await;
    run(&cluster, "topic create t --partitions 3", "");
    run(&cluster, "kv put a b", "");
    run(&cluster, "node demote 1", "");
    let leads =
        |cluster: &Cluster| json_lines(&cluster.balsa(&["status", "-o", "json"]))[0]["nodes"][0]["leads"].clone();
    wait_for("node 1 to lead nothing", || (leads(&cluster) == 0).then_some(()));
    assert_eq!(scrape(cluster.nodes[0].client)[r#"balsa_demoted{cause="operator"}"#], 1.0);
    run(&cluster, "append t hello", "");

    let can_stop = |cluster: &Cluster, node| cluster.balsa(&["node", "can-stop", node]).status.code();
    wait_for("node 2 to be dispensable", || (can_stop(&cluster, "2") == Some(0)).then_some(()));
    assert!(cluster.nodes[2].stop().success());
    let verdicts = || ["2", "3"].map(|node| can_stop(&cluster, node));
    wait_for("node 2 to be needed", || (verdicts() == [Some(8), Some(0)]).then_some(()));
    run(&cluster, "node demote 1 --undo", "");
    run(&cluster, "node demote 2", "");
    wait_for("node 1 to lead everything", || (leads(&cluster) == 4).then_some(()));
}
