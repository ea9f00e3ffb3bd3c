//! The upgrade of a cluster below the floor. The previous release stands in for older ones, pinned to their level.

use super::{start_previous_release, wait_for_level, PARTITIONS, TOPIC};
use crate::support::numbers::Numbers;
use crate::support::{json_lines, wait_for, Cluster, Node, BALSA};
use balsa::common::level::Level;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The hash of each file below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.append(&mut contents(&path));
        } else {
            let hash = blake3::hash(&fs::read(&path).expect("a file"));
            files.insert(path, hash);
        }
    }
    files
}

fn unpin(node: &Node) {
    let config = fs::read_to_string(&node.config).expect("it was written");
    let lines = Vec::from_iter(config.lines().filter(|line| !line.starts_with("level_max")));
    fs::write(&node.config, lines.join("\n")).expect("written");
}

/// Kills all nodes, and starts the first `count` with the new program.
fn stop_all_and_upgrade(cluster: &mut Cluster, count: usize) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[..count] {
        unpin(node);
        node.program = BALSA.to_owned();
        node.start();
    }
}

fn expect_refusal(node: &mut Node, cause: &str) {
    let (code, said) = node.refuses_to_start();
    assert!(code != 0 && said.contains(cause) && said.contains("`balsa manual upgrade`"), "{code}: {said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the history to build 0.6.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn a_node_does_not_join_a_cluster_below_the_floor_and_all_serve_after_a_full_stop() {
    let old_level = Level::FLOOR.floor();
    let mut cluster = Cluster::laid_out_with("full-stop", 3, &format!("level_max = {old_level}"));
    let released = start_previous_release(&mut cluster, old_level).await;
    let numbers = Numbers::start(cluster.servers(), TOPIC, PARTITIONS);
    numbers.go_on().await;

    let first = &mut cluster.nodes[0];
    first.kill();
    let before = contents(&first.dir);
    first.program = BALSA.to_owned();
    expect_refusal(first, "level_max");
    unpin(first);
    expect_refusal(first, "still runs an older release");
    assert_eq!(contents(&first.dir), before, "a refused directory is unchanged");
    first.program = released.clone();
    first.start();
    cluster.wait_until_up().await;
    numbers.go_on().await;

    let joining = cluster.lay_out_joining(4);
    unpin(joining);
    expect_refusal(joining, "upgrade the cluster first");
    cluster.nodes.pop();

    // The way back is open until the last node has started with the new program. That one is still pinned.
    stop_all_and_upgrade(&mut cluster, 2);
    wait_for("the upgrade to wait for the last node", || {
        let first = json_lines(&cluster.balsa(&["status", "-o", "json"])).pop()?["problem_details"][0].clone();
        (first["kind"] == "upgrade_incomplete" && first["nodes"] == json!([3])).then_some(())
    });
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        node.program = released.clone();
        node.start();
    }
    cluster.wait_until_up().await;
    wait_for_level(&cluster, old_level);
    numbers.go_on().await;

    stop_all_and_upgrade(&mut cluster, 3);
    wait_for_level(&cluster, Level::NEWEST);
    cluster.wait_until_up().await;
    numbers.go_on().await;
    numbers.end(&cluster.servers().join(",")).await;
    cluster.nobody_panicked();
}
