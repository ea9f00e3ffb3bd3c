//! What operators see of transactions: in the status, on the page and in the metrics.

use super::{markers_written, open};
use crate::support::metrics::scrape;
use crate::support::stream::Stream;
use crate::support::{balsa_with, expect, printed, run, wait_for, Cluster};

const AGE: &str = "balsa_oldest_transaction_age_seconds";

/// The sum of a series over all nodes.
fn total(cluster: &Cluster, series: &str) -> f64 {
    cluster.nodes.iter().filter_map(|node| scrape(node.client).get(series).copied()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_names_a_transaction_that_holds_back_readers_until_it_ends() {
    let cluster = Cluster::start("transactions-monitoring", 3).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "a\nb\n");
    let client = cluster.client();
    let transaction = open(&client, "t", "c").await;
    let id = transaction.id().to_owned();

    for server in cluster.servers() {
        let status = wait_for("a note that passes the check", || {
            let status = balsa_with(&server, &["status", "--check"], b"");
            (status.status.success() && printed(&status).contains(&id)).then(|| printed(&status))
        });
        assert!(status.contains("readers of t/0 at offset 2"), "{status}");
    }
    let mut page = Stream::open(cluster.nodes[0].client, "/overview", "");
    wait_for("the note on the page", || page.expect("cluster")["notes"].to_string().contains(&id).then_some(()));
    wait_for("its age", || (total(&cluster, AGE) >= 5.0).then_some(()));

    transaction.commit().await.expect("it commits");
    markers_written(&client).await;
    wait_for("no open transaction", || (total(&cluster, AGE) == 0.0).then_some(()));
    assert!(!printed(&cluster.balsa(&["status"])).contains(&id));
    wait_for("the counter", || (total(&cluster, "balsa_transactions_committed_total") == 1.0).then_some(()));

    // The example alert tolerates a lag of one in each partition.
    expect(&cluster.balsa(&["consumers", "reset", "g", "t", "--partition", "0", "--to", "3"]), 0, &[]);
    let lag = || total(&cluster, "balsa_consumer_lag_records{group=\"g\",topic=\"t\"}");
    wait_for("the lag of the marker alone", || (lag() == 1.0).then_some(()));
    run(&cluster, "read t --as g", "");
    wait_for("the reader to pass the marker", || (lag() == 0.0).then_some(()));
    cluster.nobody_panicked();
}
