//! Keys that are stored in snapshot files, through crashes, catch-up and damage.

use crate::support::large_keys::{check, log_files, put, wait_for_snapshots, KEYS};
use crate::support::{admit_heavy, balsa_with, expect, json_lines, wait_for, Cluster, Node, Signal};
use balsa::common::wire::etcd::etcdserverpb::{kv_client::KvClient, CompactionRequest};
use serde_json::{json, Value};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const FETCHING: &str = "fetching a snapshot file";
const DAMAGE: [u8; 8] = *b"damaged!";
const DAMAGE_POSITION: u64 = 2 << 20;

async fn filled(name: &str) -> Cluster {
    let cluster = Cluster::start(name, 3).await;
    put(&cluster, 0..KEYS, 0).await;
    cluster
}

/// Rewrites the keys until these nodes have deleted their present snapshot files and segments. Returns the last round.
async fn outgrow_files(cluster: &Cluster, nodes: &[Node]) -> usize {
    let mut old: Vec<PathBuf> = nodes.iter().flat_map(log_files).collect();
    let mut kv = KvClient::connect(format!("http://{}", nodes[0].client)).await.expect("it serves");
    for round in 1..=8 {
        let revision = put(cluster, 0..KEYS, round).await;
        kv.compact(CompactionRequest { revision, physical: true }).await.expect("history is compacted");
        old.retain(|file| file.exists());
        if old.is_empty() {
            return round;
        }
    }
    // The leader keeps them for a while if a follower has lagged.
    wait_for("the old files to go", || old.iter().all(|file| !file.exists()).then_some(8))
}

async fn wait_for_three_voters(cluster: &Cluster) {
    wait_for("three voters", || {
        let nodes = json_lines(&cluster.balsa(&["node", "list", "-o", "json"]));
        (nodes.iter().filter(|node| node["partitions"] == 1 && node["coming"] == 0).count() == 3).then_some(())
    });
    cluster.wait_until_up().await;
}

fn status_of_keys(cluster: &Cluster) -> Value {
    json_lines(&cluster.balsa(&["status", "-o", "json"]))[0]["partitions"][0].clone()
}

/// A running node may have replaced the file already.
fn damage(path: &Path) {
    if let Ok(file) = File::options().write(true).open(path) {
        file.write_all_at(&DAMAGE, DAMAGE_POSITION).expect("it is written");
    }
}

fn delete(path: &Path) {
    assert!(fs::remove_file(path).is_ok() || !path.exists());
}

fn wait_for_intact_snapshots(node: &Node) {
    let is_intact = |path: PathBuf| {
        let mut bytes = DAMAGE;
        File::open(path).and_then(|file| file.read_exact_at(&mut bytes, DAMAGE_POSITION)).is_ok() && bytes != DAMAGE
    };
    wait_for("intact snapshot files", || wait_for_snapshots(node).into_iter().all(is_intact).then_some(()));
}

fn stop_and_verify(node: &mut Node) {
    assert!(node.stop().success(), "it stops cleanly");
    expect(&balsa_with("", &["verify", "--dir", &node.dir.display().to_string()], b""), 0, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_files_are_deleted_and_the_rest_survives_a_kill_of_all_nodes() {
    let _heavy = admit_heavy();
    let mut cluster = filled("large-kill").await;
    let round = outgrow_files(&cluster, &cluster.nodes).await;
    let tail = status_of_keys(&cluster)["tail"].as_u64();
    let revision = put(&cluster, 0..1, round).await;
    wait_for("the status to count the put", || (status_of_keys(&cluster)["tail"].as_u64() > tail).then_some(()));
    cluster.nodes.iter().for_each(|node| node.signal(Signal::Kill));
    for node in &mut cluster.nodes {
        node.wait();
        node.start();
    }
    for at in 0..3 {
        check(&cluster, at, KEYS, round).await;
    }
    assert_eq!(put(&cluster, 0..1, round).await, revision + 1, "no entry is lost or applied twice");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_and_a_new_replica_fetch_the_snapshot_file() {
    let _heavy = admit_heavy();
    let mut cluster = filled("large-fetch").await;
    cluster.nodes[2].kill();
    // The segment with that node's next entry may have no file yet.
    outgrow_files(&cluster, &cluster.nodes[..2]).await;
    let round = outgrow_files(&cluster, &cluster.nodes[..2]).await;
    for (at, is_new) in [(2, false), (1, true)] {
        if is_new {
            cluster.nodes[at].kill();
            fs::remove_dir_all(&cluster.nodes[at].dir).expect("its disk is lost");
            wait_for("the replacement", || cluster.balsa(&["node", "replace", "2"]).status.success().then_some(()));
            check(&cluster, 0, KEYS, round).await;
            assert_eq!(status_of_keys(&cluster)["replicas"], json!([1, 2, 3]));
        }
        fs::remove_file(&cluster.nodes[at].log).expect("it has logged");
        cluster.nodes[at].start();
        check(&cluster, at, KEYS, round).await;
        cluster.nodes[at].wait_to_log(FETCHING);
        wait_for_snapshots(&cluster.nodes[at]);
        wait_for_three_voters(&cluster).await;
    }
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        assert!(!node.logged().contains("removing replicas"), "the keys fell to one voter, without node {}", node.id);
    }

    // Only the fetched copies remain.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    for at in 1..3 {
        check(&cluster, at, KEYS, round).await;
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_rewrites_a_damaged_or_deleted_snapshot_file_from_memory() {
    let mut cluster = Cluster::start("large-running", 1).await;
    put(&cluster, 0..KEYS, 0).await;
    for harm in [damage, delete] {
        wait_for_snapshots(&cluster.nodes[0]).iter().for_each(|path| harm(path));
        // It reads the file long before the scrub would.
        cluster.balsa(&["verify"]);
        wait_for_intact_snapshots(&cluster.nodes[0]);
        cluster.wait_until_up().await;
    }
    stop_and_verify(&mut cluster.nodes[0]);
    cluster.nodes[0].start();
    check(&cluster, 0, KEYS, 0).await;
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is slow; run: cargo test --test nodes -- --ignored large_keys::"]
async fn a_node_that_starts_with_a_damaged_or_deleted_snapshot_file_gets_the_keys_from_the_others() {
    let _heavy = admit_heavy();
    let mut cluster = filled("large-stopped").await;
    // Otherwise a node could replay the log from its beginning.
    let round = outgrow_files(&cluster, &cluster.nodes).await;
    for (at, harm) in [damage, delete].into_iter().enumerate() {
        cluster.nodes[at].stop();
        wait_for_snapshots(&cluster.nodes[at]).iter().for_each(|path| harm(path));
        cluster.nodes[at].start();
        check(&cluster, at, KEYS, round).await;
        wait_for_intact_snapshots(&cluster.nodes[at]);
        wait_for_three_voters(&cluster).await;
    }
    // The two repaired replicas form a majority.
    cluster.nodes[2].kill();
    put(&cluster, 0..1, round).await;
    cluster.nodes[..2].iter_mut().for_each(stop_and_verify);
    cluster.nobody_panicked();
}
