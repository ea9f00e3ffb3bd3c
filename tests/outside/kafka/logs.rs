//! What a node logs about a real consumer.

use crate::support::{expect, Cluster};
use std::process::{Command, Stdio};

#[tokio::test]
#[ignore = "needs kcat; run: cargo test --test outside -- --ignored"]
async fn a_group_that_loses_a_member_says_whom() {
    let cluster = Cluster::start("monitoring-members", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    let mut command = Command::new("kcat");
    command.args(["-b", &cluster.servers()[0], "-X", "session.timeout.ms=6000", "-X", "client.id=two\nlines"]);
    let mut consumer = command.args(["-G", "readers", "t"]).stderr(Stdio::null()).spawn().expect("kcat starts");
    let node = &cluster.nodes[0];
    node.wait_to_log("a consumer group finished rebalancing, consumer_group: readers, generation: 1, members: 1");
    consumer.kill().and_then(|()| consumer.wait()).expect("it ends");
    node.wait_to_log("client: two\\nlines, host: 127.0.0.1, reason: no heartbeat for 6000 ms, advice: ");
    let log = node.logged();
    let told: Vec<&str> = log.lines().filter(|line| line.contains("consumer_group: readers")).collect();
    assert_eq!(told.len(), 3, "{log}");
    assert!(told[0].contains("INFO a consumer joined") && told[2].contains("WARN a consumer group has lost"), "{log}");
}
