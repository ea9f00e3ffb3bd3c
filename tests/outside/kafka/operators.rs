//! Kafka's tools move partitions, elect leaders and describe the metadata quorum.

use super::clients::TURNS;
use super::side_by_side::Original;
use crate::support::{printed, run, said, wait_for, Cluster};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Maven; run: cargo test --test outside -- --ignored"]
async fn kafkas_tools_reassign_partitions_elect_leaders_and_describe_the_quorum() {
    let _turn = TURNS.acquire().await.expect("it stays open");
    let (original, cluster) = (Original::installed(), Cluster::start("kafka-operators", 3).await);
    let tool = |line: &str| {
        let (name, rest) = line.split_once(' ').expect("a tool");
        let mut command = original.command(&[name, "--bootstrap-server", &cluster.servers()[1]]);
        let output = command.args(rest.split(' ')).output().expect("it runs");
        assert!(output.status.success(), "{line}: {}{}", printed(&output), said(&output));
        printed(&output)
    };
    run(&cluster, "topic create t --replication 1", "");
    run(&cluster, "append t", "one\ntwo\n");

    let plan = cluster.scratch.0.join("plan.json");
    let partitions =
        json!([{ "topic": "t", "partition": 0, "replicas": [2, 3, 1], "log_dirs": ["balsa", "any", "balsa"] }]);
    std::fs::write(&plan, json!({ "version": 1, "partitions": partitions }).to_string()).expect("a file");
    let reassign =
        |step: &str| tool(&format!("reassign-partitions {step} --reassignment-json-file {}", plan.display()));
    reassign("--execute");
    wait_for("the move to end", || reassign("--verify").contains("t-0 is completed").then_some(()));
    tool("leader-election --election-type preferred --topic t --partition 0");
    assert_eq!(cluster.leader_of("t", 0).await, 1);
    assert_eq!(printed(&cluster.balsa(&["read", "t", "--from", "earliest"])), "one\ntwo\n");

    tool("transactions find-hanging --broker-id 1");
    let quorum = tool("metadata-quorum describe --replication");
    assert_eq!(["Leader", "Follower"].map(|role| quorum.matches(role).count()), [1, 2], "{quorum}");
    cluster.nobody_panicked();
}
