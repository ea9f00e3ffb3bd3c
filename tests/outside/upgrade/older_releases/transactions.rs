//! Transactions are refused until the last node is upgraded, and the reader of 0.3.0 stops at the first marker.

use super::{cluster_of, wait_for_level, THIRD, TOPIC};
use crate::support::{balsa_with, expect, printed, run, said, wait_for, BALSA};
use balsa::common::level::Level;
use std::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn transactions_need_every_node_upgraded_and_an_old_reader_gets_a_clear_error_at_a_marker() {
    let (mut cluster, released) = cluster_of(THIRD).await;
    let servers = cluster.servers();
    for (node, address) in servers.iter().enumerate() {
        if node == servers.len() - 1 {
            for server in [&servers[0], address] {
                // The client may turn to any node, and the old one does not know about feature level 4.
                let why = expect(&balsa_with(server, &["append", TOPIC, "--atomic", "-p", "0"], b"early\n"), 2, &[]);
                assert!(why.contains("level 4") || why.contains("0.4.0"), "{why}");
            }
        }
        assert!(cluster.nodes[node].stop().success(), "it stops in order");
        cluster.nodes[node].program = BALSA.to_owned();
        cluster.nodes[node].start();
        cluster.wait_until_up().await;
    }
    wait_for_level(&cluster, Level::NEWEST.0);
    run(&cluster, &format!("append {TOPIC} --atomic -p 0"), "a\nb\n");
    wait_for("the marker", || (printed(&cluster.balsa(&["read", TOPIC])) == "a\nb\n").then_some(()));

    let stopped = Command::new(&released).args(["read", TOPIC, "-p", "0", "--servers", &servers[0]]).output().unwrap();
    assert_eq!(printed(&stopped), "a\nb\n");
    assert!(!stopped.status.success() && said(&stopped).contains("transactions"), "{stopped:?}");
    cluster.nobody_panicked();
}
