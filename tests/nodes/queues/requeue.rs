//! `balsa consumers requeue`.

use crate::support::{expect, http, json_lines, run, wait_for, Cluster};
use balsa::client::{Client, ClientOptions};
use balsa::common::wire::internal::RequeueRequest;
use serde_json::{json, Value};
use std::time::Duration;

fn records(cluster: &Cluster, topic: &str) -> Vec<Value> {
    let read = json_lines(&cluster.balsa(&["read", topic, "-o", "json"]));
    read.iter().map(|record| json!([record["key"], record["value"], record["headers"]])).collect()
}

/// Rejects all waiting jobs.
fn reject(cluster: &Cluster, group: &str, letters: usize) {
    let work = ["work", "t", "--as", group, "--until-empty", "--", "sh", "-c", "exit 65"];
    cluster.balsa(&work);
    wait_for("the dead letters", || (records(cluster, "failed").len() == letters).then_some(()));
}

fn requeue(cluster: &Cluster, options: &[&str]) -> Value {
    let output = cluster.balsa(&[&["consumers", "requeue", "g", "-o", "json"], options].concat());
    expect(&output, 0, &[]);
    json_lines(&output).remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_letter_of_the_group_returns_once_as_the_job_that_it_was() {
    let cluster = Cluster::start("requeue", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "topic create failed --compact", "");
    run(&cluster, "append t --key k --header h=v", "first\n");
    assert_eq!(http::post(cluster.nodes[0].client, "/topics/t/records?format=records", r#"{"value":null}"#).0, 200);
    run(&cluster, "append t", &"job\n".repeat(28));
    for (group, letters) in [("other", 30), ("g", 60)] {
        run(&cluster, &format!("consumers alter {group} --dead-letters failed"), "");
        reject(&cluster, group, letters);
    }
    let jobs = records(&cluster, "t");
    assert_eq!(requeue(&cluster, &["--dry-run"])["requeued"], 30);
    assert_eq!(records(&cluster, "t"), jobs);
    for expected in [30, 0] {
        assert_eq!(requeue(&cluster, &[])["requeued"], expected);
    }
    // As if the node had died between the appends and the commit.
    run(&cluster, "consumers delete g.requeue", "");
    assert_eq!(requeue(&cluster, &[])["repeated"], 30);
    assert_eq!(records(&cluster, "t"), [&jobs[..], &jobs].concat());

    // Letters without a copy need the original.
    let copies = [("errors.deadletterqueue.copy.record.enable", Some("false"))];
    cluster.client().configure_group("g", &copies).await.unwrap();
    reject(&cluster, "g", 90);
    cluster.client().trim("t", 0, balsa::ids::Offset(58)).await.unwrap();
    let sent = requeue(&cluster, &[]);
    assert!(sent["requeued"] == 2 && sent["gone"] == 28, "{sent}");
    assert_eq!(records(&cluster, "t"), jobs[26..]);

    // A letter that cannot be sent waits until it can.
    run(&cluster, "consumers alter g --dead-letters failed", "");
    reject(&cluster, "g", 92);
    for obstacle in ["topic alter t --compact", "topic delete t"] {
        run(&cluster, obstacle, "");
        expect(&cluster.balsa(&["consumers", "requeue", "g"]), 2, &["--to 91"]);
    }
    run(&cluster, "topic create t", "");
    run(&cluster, "consumers reset g t --to earliest --share-group", "");
    assert_eq!(requeue(&cluster, &[])["requeued"], 2);

    run(&cluster, "topic create payroll", "");
    let origin =
        ["group=g", "topic=payroll", "partition=0", "offset=0"].map(|it| format!("--header __dlq.errors.{it}"));
    run(&cluster, &format!("append failed made-up --key k {}", origin.join(" ")), "");
    assert!(!cluster.balsa(&["consumers", "requeue", "g"]).status.success() && records(&cluster, "payroll").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_is_committed_up_to_a_blocked_letter_and_applies_to_no_other_topic() {
    let cluster = Cluster::start("requeue-progress", 1).await;
    for line in ["topic create t", "topic create failed", "consumers alter g --dead-letters failed"] {
        run(&cluster, line, "");
    }
    run(&cluster, "consumers reset g t --to earliest --share-group", "");
    let add_letters = |topic: &str, count| {
        let origin = ["group=g", &format!("topic={topic}"), "partition=0", "offset=0"]
            .map(|it| format!("--header __dlq.errors.{it}"));
        run(&cluster, &format!("append failed {}", origin.join(" ")), &"job\n".repeat(count));
    };
    add_letters("t", 60);
    let request = RequeueRequest { group: "g".into(), ..Default::default() };
    // A call that times out is repeated, and then counts only what the first attempt left.
    let timeout = Duration::from_secs(60);
    let options = ClientOptions { timeout, attempt_timeout: timeout, ..ClientOptions::default() };
    let client = Client::connect(cluster.servers(), options).unwrap();
    let remaining = client.requeue(request.clone()).await.unwrap().remaining;
    run(&cluster, "topic delete failed", "");
    run(&cluster, "topic create failed", "");
    add_letters("t", 60);
    assert!(client.requeue(RequeueRequest { remaining, ..request.clone() }).await.is_err());
    cluster.client().trim("failed", 0, balsa::ids::Offset(4)).await.unwrap();
    assert_eq!(client.requeue(request).await.unwrap().trimmed, 4);
    requeue(&cluster, &[]);
    assert_eq!(client.tail("t", 0, false).await.unwrap().tail.0, 50 + 56);

    add_letters("t", 3);
    add_letters("missing", 1);
    expect(&cluster.balsa(&["consumers", "requeue", "g"]), 2, &["--to 64"]);
    let progress = json_lines(&cluster.balsa(&["consumers", "describe", "g.requeue", "-o", "json"]));
    assert_eq!(progress[0]["positions"][0]["position"], 63);
}
