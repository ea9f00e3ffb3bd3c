//! Balsa's own readers on compacted topics: the command line, gRPC, HTTP streams and views.

use crate::support::stream::{Stream, EVENTS};
use crate::support::{expect, json_lines, printed, run, said, wait_for, Cluster};
use balsa::client::{ReadFrom, Subscription, SubscriptionOptions};
use balsa::common::wire::{self, read_records_request::From, records_client::RecordsClient};
use balsa::ids::Offset;
use serde_json::Value;
use tonic::Code;

/// The offsets that compaction keeps in each partition of `t`.
const KEPT: [u64; 6] = [3, 4, 20, 50, 51, 99];

/// A topic `t` whose partitions have one replica and 100 records each, and are not compacted yet.
async fn with_records(name: &str, nodes: u32, partitions: u32) -> Cluster {
    let cluster = Cluster::start(name, nodes).await;
    run(&cluster, &format!("topic create t --compact --partitions {partitions} --replication 1"), "");
    let line = |offset: u64| format!("k{},{offset}\n", if KEPT.contains(&offset) { offset } else { 99 });
    for partition in 0..partitions {
        for offsets in [0..30, 30..40, 40..100] {
            let lines: String = offsets.map(line).collect();
            run(&cluster, &format!("append t --partition {partition} --key-separator ,"), &lines);
        }
    }
    cluster
}

fn offsets(records: &[Value]) -> Vec<u64> {
    records.iter().map(|record| record["offset"].as_u64().unwrap_or_else(|| panic!("{record}"))).collect()
}

fn json(cluster: &Cluster, line: &str) -> Vec<Value> {
    let output = cluster.balsa(&line.split_whitespace().chain(["-o", "json"]).collect::<Vec<_>>());
    expect(&output, 0, &[]);
    json_lines(&output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_passes_gaps_and_counts_records() {
    let cluster = with_records("gaps-read", 1, 2).await;
    run(&cluster, "topic compact t", "");
    run(&cluster, "append t --partition 1 --key later 100", "");
    for (options, expected) in [
        ("-p 0", &KEPT[..]),
        ("-p 0 --from 1h", &KEPT),
        ("-p 0 --from 5 --count 2", &[20, 50]),
        ("-p 0 --last 0", &[]),
        ("-p 0 --last 2", &[51, 99]),
        ("-p 0 --last 50", &KEPT),
        ("-p 1 --last 5", &[20, 50, 51, 99, 100]),
        ("-p 1 --last 3 --follow --count 2", &[51, 99]),
        ("--last 9", &[51, 99, 3, 4, 20, 50, 51, 99, 100]),
        ("-p 0 --as billing --count 3", &KEPT[..3]),
        ("-p 0 --as billing", &KEPT[3..]),
        ("-p 0 --as paging --where key!=none --count 3", &KEPT[..3]),
        ("-p 0 --as paging --where key!=none", &KEPT[3..]),
    ] {
        assert_eq!(offsets(&json(&cluster, &format!("read t {options}"))), expected, "{options}");
    }
    assert_eq!(json(&cluster, "bench read --topic t")[0]["records"], 13);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bookmarks_outlive_their_records_and_only_readers_that_accept_gaps_pass_them() {
    let cluster = with_records("gaps-grpc", 1, 1).await;
    let (client, mut bookmarks) = (cluster.client(), Vec::new());
    for count in [4, 10, 35, 100] {
        let options = SubscriptionOptions { count_max: Some(count), ..SubscriptionOptions::default() };
        let mut records = Subscription::open(&client, "t", options).await.unwrap();
        while records.next().await.transpose().unwrap().is_some() {}
        bookmarks.push(records.bookmark(0).unwrap());
    }
    run(&cluster, "topic compact t", "");
    for bookmark in bookmarks {
        let resumed = Subscription::resume(&client, "t", SubscriptionOptions::default(), [(0, bookmark)].into());
        let (mut records, mut read) = (resumed.await.unwrap(), Vec::new());
        while let Some(chunk) = records.next().await.transpose().unwrap() {
            read.extend(chunk.records().map(|record| record.offset.0));
        }
        assert_eq!(read, Vec::from_iter(KEPT.into_iter().filter(|offset| *offset >= bookmark.offset().0)));
    }
    for from in [0, 4, 10] {
        let options = SubscriptionOptions { from: ReadFrom::Offset(Offset(from)), ..SubscriptionOptions::default() };
        let (mut records, mut read, mut spanned) =
            (Subscription::open_sparse(&client, "t", options).await.unwrap(), Vec::new(), 0);
        while let Some(chunk) = records.next().await.transpose().unwrap() {
            read.extend(chunk.records().map(|record| record.offset.0));
            spanned += chunk.count;
        }
        assert_eq!(read, Vec::from_iter(KEPT.into_iter().filter(|offset| *offset >= from)));
        assert!(from > 0 || spanned > read.len() as u64, "no chunk has a gap inside");
    }

    let mut plain = RecordsClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    let request = || wire::ReadRecordsRequest { topic: "t".into(), ..Default::default() };
    let mut bookmark = Some(wire::Bookmark::default());
    for offset in KEPT {
        let one = wire::ReadRecordsRequest { accepts_gaps: true, count_max: 1, bookmark, ..request() };
        let answer = plain.read_records(one).await.unwrap().into_inner();
        assert_eq!((answer.records[0].offset, answer.next_offset), (offset, offset + 1));
        bookmark = answer.bookmark;
    }
    let dense = |offset| wire::ReadRecordsRequest { from: Some(From::Offset(offset)), ..request() };
    assert_eq!(plain.read_records(dense(3)).await.unwrap().into_inner().next_offset, 5);
    let refused = plain.read_records(dense(5)).await.unwrap_err();
    assert!(refused.code() == Code::InvalidArgument && refused.message().contains("compact"), "{refused}");
    cluster.nobody_panicked();
}

/// One node reads its own replica, and the other forwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_streams_start_end_and_resume_inside_gaps() {
    let cluster = with_records("gaps-http", 2, 1).await;
    let path = |query: &str| format!("/topics/t/records?{query}");
    let mut before = Stream::open(cluster.nodes[0].client, &path("until=35"), EVENTS);
    while before.event().is_some() {}
    run(&cluster, "topic compact t", "");
    for node in &cluster.nodes {
        for (query, expected) in [
            ("", &KEPT[..]),
            ("from=5&until=60", &[20, 50, 51]),
            ("from=21&until=45", &[]),
            ("first=4", &KEPT[..4]),
            ("first=3&from=5&until=45", &[20]),
            ("last=2", &[51, 99]),
            ("last=3&until=90", &[20, 50, 51]),
            ("last=3&until=3", &[]),
            ("last=50&skip", &KEPT),
        ] {
            assert_eq!(offsets(&Stream::open(node.client, &path(query), "").json_lines()), expected, "{query}");
        }
        let mut resumed = Stream::resume(node.client, &path("until=60"), &before.id);
        resumed.expect("start");
        assert_eq!(resumed.values(2), ["50", "51"]);
        resumed.expect("end");
        assert!(resumed.id.starts_with("60~"), "{}", resumed.id);

        let mut following = Stream::open(node.client, &path("last=2"), EVENTS);
        assert_eq!(following.expect("start")["records"], 2);
        assert_eq!(following.values(2), ["51", "99"]);
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_missed_a_tombstone_is_rebuilt_once_without_the_key() {
    let cluster = Cluster::start("gaps-view", 1).await;
    let dir = cluster.scratch.0.join("views").display().to_string();
    let list = || cluster.balsa(&["view", "t", "list", "--dir", &dir]);
    run(&cluster, "topic create t --compact --tombstone-retention 0s", "");
    run(&cluster, "append t --key-separator ,", "a,1\nb,1\n");
    assert_eq!(printed(&list()), "a\t1\nb\t1\n");

    run(&cluster, "append t --json", r#"{"key":"a","value":null}"#);
    run(&cluster, "append t --key c 1", "");
    wait_for("the tombstone to be removed", || {
        run(&cluster, "topic compact t", "");
        (offsets(&json(&cluster, "read t")) == [1, 3]).then_some(())
    });
    for is_rebuilt in [true, false] {
        let listed = list();
        assert_eq!(printed(&listed), "b\t1\nc\t1\n", "{listed:?}");
        assert_eq!(said(&listed).contains("may have missed deletions"), is_rebuilt, "{listed:?}");
    }
    cluster.nobody_panicked();
}
