//! What must come to an end does so while appends and faults go on, with records that are in no cache.

use super::clients::Running;
use crate::support::numbers::Numbers;
use crate::support::{balsa_with, expect, json_lines, wait_for, wait_until, Cluster, Node, TIMEOUT};
use balsa::client::{Client, NodeMark, NodeState, PartitionStatus};
use balsa::ids::NodeId;
use rustix::fs::{fadvise, Advice};
use std::fs::{self, File};
use std::future::Future;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// Of 64 KiB each: several segments, and many times what a partition keeps in memory.
const COLD_RECORDS: u64 = 300;
const DRAINED: NodeId = NodeId(1);
const BEHIND: NodeId = NodeId(3);
const STRUCK: NodeId = NodeId(5);

fn node(cluster: &mut Cluster, id: NodeId) -> &mut Node {
    &mut cluster.nodes[id.0 as usize - 1]
}

/// Takes all files below a folder out of the page cache.
fn evict(folder: &Path) {
    for path in fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        match File::open(&path) {
            Ok(_) if path.is_dir() => evict(&path),
            Ok(file) => fadvise(&file, 0, None, Advice::DontNeed).expect("the kernel takes advice"),
            Err(_) => {} // its node has just removed it
        }
    }
}

async fn partitions(client: &Client) -> Option<Vec<PartitionStatus>> {
    Some(client.status(false).await.ok()?.partitions)
}

/// Kills and starts one node again and again, until the condition holds while that node is down.
async fn under_strikes<F: Future<Output = Option<bool>>>(
    what: &str,
    cluster: &mut Cluster,
    numbers: &Numbers,
    holds: impl Fn() -> F,
) {
    let (client, deadline) = (cluster.client_of(1), Instant::now() + 2 * TIMEOUT);
    let is_seen = |wanted: bool| {
        let client = &client;
        move || async move {
            let nodes = client.nodes().await.ok()?;
            nodes.iter().any(|node| node.id == STRUCK && (node.state == NodeState::Up) == wanted).then_some(())
        }
    };
    loop {
        node(cluster, STRUCK).kill();
        wait_until("the node to be missed", is_seen(false)).await;
        numbers.go_on().await;
        let has_held = holds().await == Some(true);
        node(cluster, STRUCK).start();
        wait_until("the node to be back", is_seen(true)).await;
        numbers.go_on().await;
        if has_held {
            return;
        }
        assert!(Instant::now() < deadline, "waited {:?} for {what}", 2 * TIMEOUT);
    }
}

fn consumer(cluster: &Cluster, number: u32) -> Running {
    let output = cluster.nodes[0].log.with_file_name(format!("consumer-{number}"));
    let mut kcat = Command::new("kcat");
    // Without `-E` it ends when it has no connection for a moment.
    kcat.args(["-b", &cluster.servers().join(","), "-E", "-G", "readers", "hot"]).stderr(Stdio::null());
    let child = kcat.stdout(File::create(&output).expect("made")).spawn().expect("kcat starts");
    Running { child, output }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kcat; run: cargo test --test outside -- --ignored"]
async fn a_replica_catches_up_a_node_empties_and_a_group_settles() {
    let mut cluster = Cluster::start_with("under-load-on-disk", 5, "segment_bytes = 4194304").await;
    expect(&cluster.balsa(&["topic", "create", "cold", "--partitions", "1", "--replication", "3"]), 0, &[]);
    expect(&cluster.balsa(&["partition", "move", "cold", "--to", "1,2,3"]), 0, &[]);
    expect(&cluster.balsa(&["topic", "create", "hot", "--partitions", "5", "--replication", "3"]), 0, &[]);
    node(&mut cluster, BEHIND).kill();
    let large = "x".repeat(64 << 10);
    let lines: String = (0..COLD_RECORDS).map(|number| format!("{number}{large}\n")).collect();
    expect(&cluster.balsa_fed(&["append", "cold"], lines.as_bytes()), 0, &[]);
    for node in &mut cluster.nodes[..2] {
        node.stop();
        node.start();
    }
    let client = cluster.client();
    let numbers = Numbers::start(cluster.servers(), "hot", 5);
    numbers.go_on().await;

    cluster.nodes.iter().for_each(|node| evict(&node.dir));
    node(&mut cluster, BEHIND).start();
    let has_caught_up = || async {
        let cold = partitions(&client).await?.into_iter().find(|partition| partition.topic == "cold")?;
        Some(cold.tail?.0 == COLD_RECORDS && cold.lag.contains(&(BEHIND, 0)))
    };
    under_strikes("a replica to catch up", &mut cluster, &numbers, has_caught_up).await;

    cluster.nodes.iter().for_each(|node| evict(&node.dir));
    client.mark_node(DRAINED, NodeMark::Draining, false, false).await.expect("it is marked");
    let is_empty = || async { Some(partitions(&client).await?.iter().all(|one| !one.replicas.contains(&DRAINED))) };
    under_strikes("a node to be empty", &mut cluster, &numbers, is_empty).await;

    let consumers: Vec<Running> = (0..3).map(|number| consumer(&cluster, number)).collect();
    let servers = cluster.servers().join(",");
    let is_settled = || async {
        let described = balsa_with(&servers, &["consumers", "describe", "readers", "-o", "json"], b"");
        let group = json_lines(described.status.success().then_some(&described)?).pop()?;
        Some(group["state"] == "Stable" && group["members"].as_array()?.len() == 3)
    };
    under_strikes("a group to settle", &mut cluster, &numbers, is_settled).await;
    drop(consumers);

    numbers.end(&cluster.servers().join(",")).await;
    node(&mut cluster, DRAINED).kill();
    let read = wait_for("the cold records", || {
        Some(cluster.balsa(&["read", "cold", "--from", "earliest"])).filter(|read| read.status.success())
    });
    assert!(read.stdout == lines.as_bytes(), "the records are those that were appended");
    cluster.nobody_panicked();
}
