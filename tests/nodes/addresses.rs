//! Advertised client addresses that do not lead to their node.

use crate::support::{balsa_with, expect, free_address, json_lines, printed, wait_for, Cluster, Node};
use std::fs;
use std::process::Command;

/// The node keeps listening where it did.
pub fn advertise(node: &Node, address: &str) {
    let (text, own) = (fs::read_to_string(&node.config).unwrap(), node.client.to_string());
    let (listening, advertised) = text.rsplit_once(&own).unwrap();
    fs::write(&node.config, [listening, address, advertised].concat()).unwrap();
}

fn await_problem(server: &str, kind: &str) {
    wait_for(kind, || printed(&balsa_with(server, &["status", "-o", "json"], b"")).contains(kind).then_some(()));
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes addresses:: -- --ignored"]
async fn a_client_does_not_follow_an_advertised_address_into_another_cluster() {
    let (other, mut own) = (Cluster::start("address-other", 1).await, Cluster::laid_out("address-own", 1));
    advertise(&own.nodes[0], &other.servers()[0]);
    own.nodes[0].start();
    own.wait_until_up().await;
    for cluster in [&own, &other] {
        expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    }
    expect(&own.balsa_fed(&["append", "t"], b"a\nb\n"), 0, &[]);
    let counts = [&own, &other].map(|cluster| json_lines(&cluster.balsa(&["read", "t", "-o", "json"])).len());
    assert_eq!(counts, [2, 0]);
}

#[tokio::test]
#[ignore = "needs kcat; run: cargo test --test nodes addresses:: -- --ignored"]
async fn a_restored_cluster_sends_no_client_to_the_cluster_that_it_came_from() {
    let (live, mut drill) = (Cluster::start("address-live", 1).await, Cluster::laid_out("address-drill", 1));
    let node = &mut drill.nodes[0];
    let [backup, restored] = ["backup", "restored"].map(|name| node.dir.with_file_name(name).display().to_string());
    expect(&live.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&live.balsa(&["backup", &backup]), 0, &[]);
    advertise(node, &live.servers()[0]);
    let restore = ["restore", &backup, "--dir", &restored, "--config", node.config.to_str().unwrap()];
    expect(&live.balsa(&restore), 4, &["--old-nodes-gone"]);
    expect(&live.balsa(&[&restore[..], &["--old-nodes-gone"]].concat()), 0, &[]);
    node.config = format!("{restored}/node1001/node.toml").into();
    node.start();

    let server = node.client.to_string();
    await_problem(&server, "address_taken");
    let listed = printed(&Command::new("kcat").args(["-L", "-J", "-b", &server]).output().unwrap());
    assert!(listed.contains(r#""topic":"t""#) && !listed.contains(&live.servers()[0]), "{listed}");
    expect(&drill.balsa_fed(&["append", "t"], b"a\n"), 0, &[]);
    assert_eq!([&drill, &live].map(|cluster| printed(&cluster.balsa(&["read", "t"]))), ["a\n", ""]);
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes addresses:: -- --ignored"]
async fn a_node_that_clients_cannot_reach_is_reported_and_leads_nothing() {
    let mut cluster = Cluster::laid_out("address-closed", 3);
    advertise(&cluster.nodes[2], &free_address().to_string());
    cluster.nodes.iter_mut().for_each(Node::start);
    await_problem(&cluster.servers()[0], "client_port_closed");
    expect(&cluster.balsa(&["topic", "create", "t", "--partitions", "6"]), 0, &[]);
    wait_for("the other nodes to lead", || {
        let topic = json_lines(&cluster.balsa(&["topic", "describe", "t", "-o", "json"])).pop()?;
        topic["partitions"].as_array()?.iter().all(|it| it["leader"] == 1 || it["leader"] == 2).then_some(())
    });
}
