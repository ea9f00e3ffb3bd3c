//! Failed jobs, and `balsa consumers requeue`.

use crate::support::{expect, http, json_lines, printed, run, wait_for, Cluster};
use balsa::common::limits::QUEUE_RECORDS_MAX;
use balsa::common::wire::{acknowledge_request::Action, internal::RequeueRequest, queues_client::QueuesClient};
use balsa::common::wire::{AcknowledgeRequest, AcquireRequest};
use serde_json::{json, Value};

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

/// Accepts all waiting jobs, and returns their values.
fn work(cluster: &Cluster, group: &str) -> String {
    let output = cluster.balsa(&["work", "t", "--as", group, "--until-empty", "--", "cat"]);
    expect(&output, 0, &[]);
    printed(&output)
}

fn problems(cluster: &Cluster) -> Vec<Value> {
    let status = json_lines(&cluster.balsa(&["status", "-o", "json"])).remove(0);
    status["problem_details"].as_array().unwrap().iter().map(|problem| problem["kind"].clone()).collect()
}

/// Sends each call twice, as if the first response were lost. `between` runs before the retry.
async fn requeue_with_retries(cluster: &Cluster, run: u64, between: impl Fn()) -> u32 {
    let (mut request, mut requeued) = (RequeueRequest { group: "g".into(), run, ..Default::default() }, 0);
    loop {
        cluster.client().requeue(request.clone()).await.unwrap();
        between();
        let response = cluster.client().requeue(request.clone()).await.unwrap();
        requeued += response.requeued;
        request.remaining = response.remaining;
        if request.remaining.is_empty() {
            return requeued;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_jobs_wait_in_their_queue_and_return_to_their_group_alone() {
    let cluster = Cluster::start("requeue-kept", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "a\nb\nc\n");
    assert_eq!(work(&cluster, "other"), "abc");
    let fail = || {
        let work = ["work", "t", "--as", "g", "--until-empty", "--delivery-limit", "1", "--", "false"];
        expect(&cluster.balsa(&work), 1, &["g has 3 failed jobs in t"]);
    };
    fail();
    assert_eq!(problems(&cluster), ["jobs_failed"]);
    assert_eq!(requeue(&cluster, &["--dry-run"])["requeued"], 3);
    assert_eq!(requeue_with_retries(&cluster, 1, fail).await, 3);

    run(&cluster, "topic trim t --before 1", "");
    expect(&cluster.balsa(&["consumers", "requeue", "g"]), 3, &["1 failed job can never run again"]);
    assert_eq!((work(&cluster, "g"), work(&cluster, "other")), ("bc".into(), String::new()));
    assert!(problems(&cluster).is_empty());

    run(&cluster, "append t", "d\ne\nf\n");
    fail();
    assert_eq!(json_lines(&cluster.balsa(&["consumers", "discard", "g", "-o", "json"]))[0]["discarded"], 3);
    assert_eq!(work(&cluster, "g"), "");

    run(&cluster, "append t", "g\n");
    run(&cluster, "consumers alter g --drop-failed true", "");
    expect(&cluster.balsa(&["work", "t", "--as", "g", "--until-empty", "--", "false"]), 0, &["it is dropped"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_that_is_full_of_failed_jobs_stops_until_they_are_requeued() {
    let cluster = Cluster::start("requeue-full", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", &"job\n".repeat(QUEUE_RECORDS_MAX + 1));
    let mut queues = QueuesClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    let (topic, group) = ("t".to_owned(), "g".to_owned());
    let acquire = AcquireRequest { topic: topic.clone(), group: group.clone(), count_max: 2_000, ..Default::default() };
    let mut rejected = 0;
    loop {
        let records = queues.acquire(acquire.clone()).await.unwrap().into_inner().records;
        let Some(lock_token) = records.first().map(|first| first.lock_token) else { break };
        let offsets = records.iter().map(|it| it.record.as_ref().unwrap().offset).collect();
        let (topic, group, action) = (topic.clone(), group.clone(), Action::Reject.into());
        queues
            .acknowledge(AcknowledgeRequest { topic, group, lock_token, offsets, action, ..Default::default() })
            .await
            .unwrap();
        rejected += records.len();
    }
    assert_eq!(rejected, QUEUE_RECORDS_MAX);
    expect(&cluster.balsa(&["work", "t", "--as", "g", "--until-empty", "--", "true"]), 1, &["gets no more"]);
    assert_eq!(problems(&cluster), ["queue_stopped", "jobs_failed"]);
    assert_eq!(requeue(&cluster, &[])["requeued"], QUEUE_RECORDS_MAX);
    assert!(!queues.acquire(acquire).await.unwrap().into_inner().records.is_empty());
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
    assert_eq!(work(&cluster, "g"), "");
    assert_eq!(requeue_with_retries(&cluster, 1, || ()).await, 30);
    assert_eq!(requeue(&cluster, &[])["requeued"], 0);
    // As if the node had died between the offers and the commit.
    run(&cluster, "consumers delete g.requeue", "");
    assert_eq!(requeue(&cluster, &[])["repeated"], 30);
    assert_eq!((records(&cluster, "t"), work(&cluster, "other")), (jobs.clone(), String::new()));

    // Letters without a copy need the original.
    let copies = [("errors.deadletterqueue.copy.record.enable", Some("false"))];
    cluster.client().configure_group("g", &copies).await.unwrap();
    reject(&cluster, "g", 90);
    cluster.client().trim("t", 0, balsa::ids::Offset(28)).await.unwrap();
    let output = cluster.balsa(&["consumers", "requeue", "g", "-o", "json"]);
    let sent = json_lines(&output).remove(0);
    assert!(sent["requeued"] == 2 && sent["gone"] == 28 && output.status.code() == Some(3), "{sent}");

    // A copy is appended once its original is gone, but not behind the back of another group.
    run(&cluster, "consumers alter g --dead-letters failed", "");
    run(&cluster, "append t --key k --header h=v", "first\n");
    reject(&cluster, "g", 93);
    run(&cluster, "topic trim t --before latest", "");
    expect(&cluster.balsa(&["consumers", "requeue", "g"]), 2, &["other groups read t", "--append"]);
    assert!(records(&cluster, "t").is_empty());
    assert_eq!(requeue(&cluster, &["--append"])["appended"], 3);
    assert_eq!(records(&cluster, "t"), [&jobs[28..], &jobs[..1]].concat());

    // A letter that cannot be sent waits until it can.
    reject(&cluster, "g", 96);
    run(&cluster, "topic trim t --before latest", "");
    for obstacle in ["topic alter t --compact", "topic delete t"] {
        run(&cluster, obstacle, "");
        expect(&cluster.balsa(&["consumers", "requeue", "g", "--append"]), 2, &["--to 94"]);
    }
    run(&cluster, "topic create t", "");
    run(&cluster, "consumers reset g t --to earliest --share-group", "");
    run(&cluster, "consumers reset reader t --to earliest", "");
    expect(&cluster.balsa(&["consumers", "requeue", "g"]), 2, &["other groups read t"]);
    run(&cluster, "consumers delete reader", "");
    assert_eq!(requeue_with_retries(&cluster, 2, || ()).await, 3);
    assert_eq!(records(&cluster, "t").len(), 3);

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
        let origin = ["group=g", &format!("topic={topic}"), "partition=0", "offset=999"]
            .map(|it| format!("--header __dlq.errors.{it}"));
        run(&cluster, &format!("append failed {}", origin.join(" ")), &"job\n".repeat(count));
    };
    add_letters("t", 60);
    let request = RequeueRequest { group: "g".into(), ..Default::default() };
    let client = cluster.client();
    let remaining = client.requeue(request.clone()).await.unwrap().remaining;
    let remaining = client.requeue(RequeueRequest { remaining, ..request.clone() }).await.unwrap().remaining;
    run(&cluster, "topic delete failed", "");
    run(&cluster, "topic create failed", "");
    add_letters("t", 60);
    assert!(client.requeue(RequeueRequest { remaining, ..request.clone() }).await.is_err());
    cluster.client().trim("failed", 0, balsa::ids::Offset(4)).await.unwrap();
    assert_eq!(client.requeue(request).await.unwrap().trimmed, 4);
    requeue(&cluster, &[]);
    assert_eq!(client.tail("t", 0, false).await.unwrap().tail.0, 25 + 56);

    add_letters("t", 3);
    add_letters("missing", 1);
    expect(&cluster.balsa(&["consumers", "requeue", "g"]), 2, &["--to 64"]);
    let progress = json_lines(&cluster.balsa(&["consumers", "describe", "g.requeue", "-o", "json"]));
    assert_eq!(progress[0]["positions"][0]["position"], 63);
}
