//! Keys that fill the limit of 0.3.0 survive the upgrade, and grow once the last node is upgraded.

use super::{cluster_of, wait_for_level, THIRD};
use crate::support::large_keys::{check, key, put, value, wait_for_snapshots, KEYS};
use crate::support::{Node, BALSA};
use balsa::common::level::Level;

/// The keys that fit into 0.3.0.
const FULL: usize = 254;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_cluster_with_full_keys_is_upgraded_node_by_node_and_then_grows() {
    let (mut cluster, _) = cluster_of(THIRD).await;
    put(&cluster, 0..FULL, 0).await;
    for at in 0..3 {
        let refused = cluster.client().keys().put(key(FULL), value(FULL, 0), 0).await;
        let refused = refused.expect_err("the old limit applies until the last node is upgraded");
        assert!(refused.to_string().contains("space"), "{refused}");
        assert!(cluster.nodes[at].stop().success(), "it stops cleanly");
        cluster.nodes[at].program = BALSA.to_owned();
        cluster.nodes[at].start();
        check(&cluster, at, FULL, 0).await;
    }
    wait_for_level(&cluster, Level::NEWEST.0);
    put(&cluster, FULL..KEYS, 0).await;

    // The first snapshot file may still be incomplete.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    for at in 0..3 {
        check(&cluster, at, KEYS, 0).await;
    }
    put(&cluster, 0..KEYS, 1).await;
    for node in &cluster.nodes {
        wait_for_snapshots(node);
    }
    cluster.nobody_panicked();
}
