//! Transactions through the Rust client and the command line.

use super::{markers_written, open, read, record, send};
use crate::support::{expect, json_lines, run, wait_for, wait_until, Cluster};
use balsa::batch::BatchBuilder;
use balsa::client::{Client, ClientError, GroupPosition, Outcome, Reason};
use balsa::ids::Offset;
use futures::FutureExt;
use serde_json::json;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

fn position(offset: u64) -> [GroupPosition; 1] {
    [GroupPosition { topic: "t".into(), partition: 0, offset: Offset(offset) }]
}

async fn committed(client: &Client) -> Vec<GroupPosition> {
    client.consumer_group("g").await.unwrap().map(|group| group.positions).unwrap_or_default()
}

#[track_caller]
fn assert_fenced<T: std::fmt::Debug>(result: Result<T, ClientError>) {
    let error = result.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::Fenced), "{error}");
}

fn wait_to_read(cluster: &Cluster, arguments: &str, expected: &str) {
    wait_for(&format!("{arguments} to be {expected:?}"), || (read(cluster, arguments) == expected).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_and_offsets_commit_together_although_the_coordinator_is_killed() {
    let mut cluster = Cluster::start("transactions-kill", 3).await;
    run(&cluster, "topic create t --partitions 3", "");
    for node in 0..3 {
        let mut aborted = open(&cluster.client_of(node), "t", "aborted").await;
        aborted.commit_offsets("g", &position(9)).await.unwrap();
        aborted.abort().await.unwrap();
    }
    let client = cluster.client();
    let mut transaction = client.transaction().await.unwrap();
    for partition in 0..3 {
        send(&mut transaction, "t", partition, "before").await;
    }
    transaction.commit_offsets("g", &position(1)).await.unwrap();

    let status = client.status(false).await.unwrap();
    let coordinator = status.partitions.into_iter().find(|one| one.topic == ":consumers").unwrap().leader.unwrap().node;
    cluster.nodes.iter_mut().find(|node| node.id == coordinator.0).unwrap().kill();
    for partition in 0..3 {
        let mut batch = BatchBuilder::new();
        batch.push(record(partition, "after").record).unwrap();
        transaction.append_batch("t", partition, batch.build()).await.unwrap();
    }
    assert_eq!(read(&cluster, "t"), "");
    assert!(committed(&client).await.is_empty());

    transaction.commit().await.unwrap();
    assert_eq!(committed(&client).await, position(1));
    (0..3).for_each(|partition| wait_to_read(&cluster, &format!("t -p {partition}"), "before after"));
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_holder_an_operator_and_a_timeout_each_fence_a_producer_for_good() {
    let cluster = Cluster::start("transactions-fencing", 1).await;
    let client = cluster.client();
    for (id, timeout) in [("replaced", HOUR), ("aborted", HOUR), ("slow", Duration::from_secs(5))] {
        run(&cluster, &format!("topic create {id}"), "");
        let mut zombie = client.transactional_producer(id, timeout).await.unwrap();
        let mut transaction = zombie.transaction().await.unwrap();
        send(&mut transaction, id, 0, "zombie").await;
        run(&cluster, &format!("append {id} later"), "");
        if id == "replaced" {
            run(&cluster, "append replaced --atomic --transactional-id replaced", "");
            transaction.append(id, record(0, "more")).await.unwrap();
        } else if id == "aborted" {
            let listed = json_lines(&cluster.balsa(&["transaction", "list", "-o", "json"]));
            assert_eq!(Vec::from_iter(listed.iter().map(|one| &one["id"])), [&json!(id)]);
            assert_eq!(listed[0]["partitions"], json!([{"topic": id, "partition": 0}]));
            run(&cluster, "transaction abort aborted", "");
            expect(&cluster.balsa(&["transaction", "abort", id]), 4, &["no open transaction"]);
            expect(&cluster.balsa(&["transaction", "describe", "unknown"]), 3, &[]);
        }
        wait_to_read(&cluster, id, "later");
        assert_fenced(transaction.commit().await);
        assert_fenced(zombie.transaction().await);
        assert_fenced(zombie.transaction().await);
        markers_written(&client).await;
    }
    let too_long = client.transaction_with_timeout(2 * HOUR).await.unwrap_err();
    assert_eq!(too_long.reason(), Some(Reason::InvalidArgument));
    cluster.nobody_panicked();
}

#[tokio::test]
async fn a_transaction_that_is_dropped_or_has_a_failed_or_cancelled_call_is_aborted() {
    let cluster = Cluster::start("transactions-failed", 1).await;
    let client = cluster.client();
    run(&cluster, "topic create t", "");
    let first = open(&client, "t", "kept").await;
    let id = first.id().to_owned();
    first.commit().await.unwrap();

    let mut dropped = client.transaction_with_timeout(HOUR).await.unwrap();
    send(&mut dropped, "t", 0, "dropped").await;
    let (mut failed, mut cancelled) = (open(&client, "t", "failed").await, open(&client, "t", "cancelled").await);
    assert!(dropped.id() == id && failed.id() != id, "only an idle id is reused");
    drop(dropped);
    failed.append("t", record(7, "nowhere")).await.unwrap_err();
    cancelled.append("t", record(0, "doubtful")).await.unwrap();
    assert!(cancelled.flush().now_or_never().is_none());
    for transaction in [failed, cancelled] {
        assert_eq!(transaction.commit().await.unwrap_err().outcome(), Outcome::DidNotHappen);
    }
    let ended = || async { client.list_transactions(false).await.unwrap().is_empty().then_some(()) };
    wait_until("the aborts", ended).await;
    assert_eq!(read(&cluster, "t"), "kept");
    cluster.nobody_panicked();
}

#[tokio::test]
async fn an_atomic_append_larger_than_its_buffer_shows_all_lines_or_none() {
    let cluster = Cluster::start("transactions-atomic", 1).await;
    let client = cluster.client();
    run(&cluster, "topic create t --partitions 3 --batch-bytes-max 200000", "");
    let lines = Vec::from_iter((0..100).map(|number| format!("{number:03}{}", "x".repeat(50_000))));
    let with_long_line = format!("{}\n{}\n", lines.join("\n"), "y".repeat(200_000));
    let refused = cluster.balsa_fed(&["append", "t", "--atomic"], with_long_line.as_bytes());
    expect(&refused, 1, &["line 101", "nothing was appended"]);
    for partition in 0..3 {
        assert!(client.tail("t", partition, false).await.unwrap().tail > Offset(1), "records were sent before the end");
    }
    run(&cluster, "append t --atomic", &lines.join("\n"));
    markers_written(&client).await;
    let mut found = Vec::from_iter(read(&cluster, "t").split(' ').map(str::to_owned));
    found.sort_unstable();
    assert!(found == lines, "{} lines were read", found.len());
    cluster.nobody_panicked();
}

#[tokio::test]
async fn a_reset_or_deletion_wins_over_the_offsets_of_an_open_transaction() {
    let cluster = Cluster::start("transactions-superseded", 1).await;
    let client = cluster.client();
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", &"x\n".repeat(10));
    for (change, expected) in [("consumers reset g t --to 9", Some(9)), ("consumers delete g", None)] {
        let mut transaction = client.transaction().await.expect("it begins");
        let pending = GroupPosition { topic: "t".into(), partition: 0, offset: Offset(5) };
        transaction.commit_offsets("g", &[pending]).await.expect("they are pending");
        run(&cluster, change, "");
        transaction.commit().await.expect("it commits");
        let group = client.consumer_group("g").await.expect("it is described");
        assert_eq!(group.map(|group| group.positions[0].offset.0), expected, "{change}");
    }
}
