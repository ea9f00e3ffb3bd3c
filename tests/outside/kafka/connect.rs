//! Kafka Connect carries the rows of a table with Debezium's connector, while both it and nodes are killed. An older one
//! carries the lines of a file.

use super::clients::{Client, Running};
use crate::support::{send_signal, wait_for, Cluster, Signal};
use std::collections::BTreeSet;
use std::fs::{create_dir, read_to_string, File};
use std::io::Write;

const TOPIC: &str = "app.public.orders";
const ROWS: usize = 6_000;

/// The rows that the topic tells of.
fn carried(cluster: &Cluster) -> BTreeSet<u64> {
    let read = cluster.balsa(&["read", TOPIC]);
    let changes = String::from_utf8(read.stdout).expect("text");
    let row = |change: &str| {
        let change: serde_json::Value = serde_json::from_str(change).expect("a change");
        change["after"]["id"].as_u64().expect("a row")
    };
    changes.lines().map(row).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven and PostgreSQL; run: cargo test --test outside -- --ignored"]
async fn no_row_is_missing_though_connect_and_nodes_are_killed() {
    let mut client = Client::at("connect", "connect/run").await;
    let mut installing = client.run(&["install"]);
    assert!(installing.child.wait().expect("it ends").success(), "Connect can't be installed");
    let mut rows: Running = client.run(&["carry", &ROWS.to_string()]);
    for part in 1..=3 {
        wait_for("rows to be carried", || (carried(&client.cluster).len() > ROWS * part / 5).then_some(()));
        let leader = client.cluster.leader_of(TOPIC, 0).await;
        client.cluster.nodes[leader].kill();
        // Once Connect is back it may have carried the last row before anybody looks.
        let before = carried(&client.cluster).len().min(ROWS - 1);
        wait_for("the others to go on", || (carried(&client.cluster).len() > before).then_some(()));
        client.cluster.nodes[leader].start();
    }
    wait_for("all rows to be there", || (rows.numbers().len() == ROWS).then_some(()));
    wait_for("all rows to be carried", || (carried(&client.cluster) == rows.numbers()).then_some(()));
    send_signal(rows.child.id(), Signal::Terminate);
    rows.child.wait().expect("it ends");
    client.cluster.nobody_panicked();
}

/// It begins with the oldest requests that are served, which newer clients never send.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn an_older_connect_carries_a_file_through_a_topic() {
    let mut client = Client::at("connect-file", "connect-file/run").await;
    let mut installing = client.run(&["install"]);
    assert!(installing.child.wait().expect("it ends").success(), "Connect can't be installed");
    let dir = client.cluster.scratch.0.join("files");
    create_dir(&dir).expect("a folder");
    let mut source = File::create(dir.join("in")).expect("a file");
    for last in [1_000, 2_000] {
        (last - 1_000..last).for_each(|line| writeln!(source, "{line}").expect("it is written"));
        let _connect = client.run(&["carry", dir.to_str().expect("text")]);
        wait_for("all lines to be carried", || {
            let carried = read_to_string(dir.join("out")).unwrap_or_default();
            (carried.lines().collect::<BTreeSet<_>>().len() == last).then_some(())
        });
        // It is killed here, and goes on from where it was.
    }
    client.cluster.nobody_panicked();
}
