//! Balsa's own readers show committed records only, and end at the last stable offset.

use super::{markers_written, open, read, send};
use crate::support::stream::{Stream, EVENTS};
use crate::support::{json_lines, printed, run, wait_until, Cluster};
use balsa::client::{LogTransaction, ReadFrom, Subscription, SubscriptionOptions};
use balsa::common::wire::{self, records_client::RecordsClient};
use balsa::ids::Offset;
use balsa::machine::{At, StateMachine};
use serde::{Deserialize, Serialize};

/// A topic `t` with one replica, and its open transaction. Each value is its record's offset.
///
/// ```text
/// 0 1 commit   3 abort   5 commit   7 8 abort   10 (open)   11 (plain)
/// ```
async fn with_records(name: &str, nodes: u32) -> (Cluster, LogTransaction) {
    let cluster = Cluster::start(name, nodes).await;
    let client = cluster.client();
    run(&cluster, "topic create t --replication 1", "");
    for (words, commits) in [("a=0 b=1", true), ("a=3", false), ("b=5", true), ("b=7 c=8", false)] {
        let transaction = open(&client, "t", words).await;
        let ended = if commits { transaction.commit().await } else { transaction.abort().await };
        ended.unwrap();
        markers_written(&client).await;
    }
    let unfinished = open(&client, "t", "a=10").await;
    run(&cluster, "append t --key d 11", "");
    (cluster, unfinished)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_views_and_grpc_end_before_an_open_transaction() {
    let (cluster, unfinished) = with_records("stable-read", 1).await;
    let client = cluster.client();
    assert_eq!(client.tail("t", 0, false).await.unwrap().stable, Offset(10));
    let options = SubscriptionOptions { from: ReadFrom::Latest, follow: true, ..SubscriptionOptions::default() };
    let mut from_latest = Subscription::open(&client, "t", options).await.unwrap();
    for (options, expected) in [
        ("", "0 1 5"),
        ("--from 1h", "0 1 5"),
        ("--from 2 --count 1", "5"),
        ("--from 11", ""),
        ("--last 2", "1 5"),
        ("--last 9", "0 1 5"),
        ("--as early", "0 1 5"),
        ("--as late --from latest", ""),
    ] {
        assert_eq!(read(&cluster, &format!("t {options}")), expected, "{options}");
    }
    let dir = cluster.scratch.0.join("views").display().to_string();
    let view = || printed(&cluster.balsa(&["view", "t", "list", "--dir", &dir]));
    assert_eq!(view(), "a\t0\nb\t5\n");
    assert_eq!(json_lines(&cluster.balsa(&["bench", "read", "--topic", "t", "-o", "json"]))[0]["records"], 3);
    run(&cluster, "verify t", "");

    let mut plain = RecordsClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    let (mut bookmark, mut offsets) = (Some(wire::Bookmark::default()), Vec::new());
    for _ in 0..10 {
        let request =
            wire::ReadRecordsRequest { topic: "t".into(), accepts_gaps: true, bookmark, ..Default::default() };
        let answer = plain.read_records(request).await.unwrap().into_inner();
        assert_eq!(answer.tail, 10);
        offsets.extend(answer.records.iter().map(|record| record.offset));
        bookmark = answer.bookmark;
    }
    assert_eq!(offsets, [0, 1, 5]);
    assert_eq!(bookmark.unwrap().offset, 10);

    unfinished.commit().await.unwrap();
    let first = tokio::time::timeout(crate::support::TIMEOUT, from_latest.next()).await.expect("a record arrives");
    assert_eq!(first.unwrap().unwrap().first, Offset(10));
    assert_eq!(view(), "a\t10\nb\t5\nd\t11\n");
    for group in ["early", "late"] {
        assert_eq!(read(&cluster, &format!("t --as {group}")), "10 11");
        let described = json_lines(&cluster.balsa(&["consumers", "describe", group, "-o", "json"]));
        assert_eq!(described[0]["positions"][0]["behind"], 0, "a trailing marker leaves no lag");
    }
    cluster.nobody_panicked();
}

/// One node reads its own replica, and the other forwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_streams_end_before_an_open_transaction_or_wait_for_it() {
    let (cluster, unfinished) = with_records("stable-http", 2).await;
    let (path, mut following) = (|query: &str| format!("/topics/t/records?{query}"), Vec::new());
    for node in &cluster.nodes {
        for (query, expected) in [
            ("", "0 1 5"),
            ("until=12", "0 1 5"),
            ("until=2099-01-01", "0 1 5"),
            ("from=11", ""),
            ("from=2&first=2", "5"),
            ("last=2", "1 5"),
        ] {
            let lines = Stream::open(node.client, &path(query), "").json_lines();
            assert_eq!(
                Vec::from_iter(lines.iter().map(|line| line["offset"].to_string())).join(" "),
                expected,
                "{query}"
            );
        }
        for (query, first) in [("from=latest", "10"), ("from=11", "11")] {
            let mut stream = Stream::open(node.client, &path(query), EVENTS);
            stream.expect("start");
            following.push((stream, first));
        }
    }
    unfinished.commit().await.unwrap();
    for (mut stream, first) in following {
        assert_eq!(stream.values(1), [first]);
    }
    cluster.nobody_panicked();
}

#[derive(Default, Serialize, Deserialize)]
struct Applied(Vec<u64>);

impl StateMachine for Applied {
    type Command = u64;
    type Reply = Vec<u64>;

    fn apply(&mut self, _: &At, number: u64) -> Vec<u64> {
        self.0.push(number);
        self.0.clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_machine_passes_the_gaps_of_transactions_but_not_those_of_compaction() {
    let (cluster, unfinished) = with_records("stable-machine", 1).await;
    let client = cluster.client();
    let machine = client.machine::<Applied>("t").await.unwrap();
    assert_eq!(machine.query(|applied| applied.0.clone()).await.unwrap(), [0, 1, 5]);
    unfinished.commit().await.unwrap();
    assert_eq!(machine.call(99).await.unwrap(), [0, 1, 5, 10, 11, 99]);

    run(&cluster, "topic create c --compact", "");
    open(&client, "c", "a=0 a=1").await.commit().await.unwrap();
    markers_written(&client).await;
    run(&cluster, "topic compact c", "");
    run(&cluster, "topic alter c --no-compact", "");
    let refused = client.machine::<Applied>("c").await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("compaction removed the command at offset 0"), "{refused}");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_never_exposes_an_aborted_value_or_lets_it_replace_a_committed_one() {
    let (mut cluster, unfinished) = with_records("stable-compaction", 1).await;
    run(&cluster, "topic alter t --compact", "");
    run(&cluster, "topic compact t", "");
    assert_eq!(read(&cluster, "t"), "0 5");
    unfinished.abort().await.unwrap();
    markers_written(&cluster.client()).await;
    assert_eq!(read(&cluster, "t"), "0 5 11");
    run(&cluster, "topic compact t", "");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    assert_eq!(read(&cluster, "t"), "0 5 11");
    run(&cluster, "verify t", "");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trim_or_a_retention_inside_a_transaction_never_exposes_the_rest_of_it() {
    let (cluster, mut unfinished) = with_records("stable-trim", 1).await;
    let client = cluster.client();
    run(&cluster, "topic trim t --before 8", "");
    assert_eq!(read(&cluster, "t"), "");

    run(&cluster, "topic alter t --retention 1ms", "");
    wait_until("the retention", || async { client.tail("t", 0, false).await.ok().filter(|ends| ends.start.0 >= 10) })
        .await;
    run(&cluster, "topic alter t --retention 1h", "");
    run(&cluster, "topic trim t --before 12", "");
    send(&mut unfinished, "t", 0, "12").await;
    run(&cluster, "append t 13", "");
    assert_eq!(read(&cluster, "t"), "");
    unfinished.abort().await.unwrap();
    markers_written(&client).await;
    assert_eq!(read(&cluster, "t"), "13");
    cluster.nobody_panicked();
}
