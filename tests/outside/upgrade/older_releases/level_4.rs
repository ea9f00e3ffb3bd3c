//! Queues, quotas and zones in a cluster that is upgraded from 0.3.0.

use super::{cluster_of, wait_for_level, THIRD, TOPIC};
use crate::support::{expect, json_lines, printed, run, wait_for, BALSA};
use balsa::common::level::Level;
use std::fs;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn queues_quotas_and_zones_begin_once_every_node_is_upgraded() {
    let (mut cluster, _) = cluster_of(THIRD).await;
    run(&cluster, &format!("append {TOPIC} -p 0"), "old\n");
    let work = ["work", TOPIC, "--as", "workers", "--until-empty", "--lock-time", "60s", "--", "cat"];
    let quota = ["quota", "set", "--client-id", "importer", "--produce", "1MiB"];
    for at in 0..cluster.nodes.len() {
        for command in [&work[..], &quota] {
            let why = expect(&cluster.balsa(command), 2, &[]);
            assert!(why.contains("level 4") || why.contains("0.4.0"), "{why}");
        }
        let node = &mut cluster.nodes[at];
        assert!(node.stop().success());
        let settings = fs::read_to_string(&node.config).unwrap();
        fs::write(&node.config, format!("zone = \"z{at}\"\n{settings}")).unwrap();
        node.program = BALSA.to_owned();
        node.start();
        cluster.wait_until_up().await;
    }
    wait_for_level(&cluster, Level::NEWEST.0);
    wait_for("every node's zone", || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        (nodes.iter().filter(|node| node["zone"].is_string()).count() == cluster.nodes.len()).then_some(())
    });
    expect(&cluster.balsa(&quota), 0, &[]);
    assert_eq!(printed(&cluster.balsa(&work)).trim_end(), "old");
    cluster.nobody_panicked();
}
