//! A topic as events and as lines.

use crate::support::run;
use crate::support::stream::{Stream, EVENTS};
use crate::support::{json_lines, wait_for, Cluster};
use balsa::common::limits::{EVENT_PARTITIONS_MAX, HTTP_STREAMS_MAX};
use serde_json::{json, Value};
use std::collections::BTreeSet;

const PATH: &str = "/topics/t/records";

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// Appends a record for each number. Its key is its value, which spreads them over the partitions.
fn append_numbers(cluster: &Cluster, range: std::ops::Range<u32>) {
    let lines: String = range.map(|number| format!("{number},{number}\n")).collect();
    run(cluster, "append t --key-separator ,", &lines);
}

fn sorted(mut values: Vec<String>) -> Vec<String> {
    values.sort_by_key(|value| (value.len(), value.clone()));
    values
}

/// Each partition has one replica, so each node asks the other for half of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_are_the_records_that_were_asked_for_wherever_they_lie() {
    let cluster = Cluster::start("page-lines", 2).await;
    run(&cluster, "topic create t --partitions 4 --replication 1", "");
    for (number, partition) in [0, 3, 1, 1, 2, 0, 3, 2].into_iter().enumerate() {
        run(&cluster, &format!("append t --partition {partition} --key k{} {number}", number % 2), "");
    }
    let odd = r#"{"key":"a b&c","value":"8\n\ndata: x","headers":[{"key":"h","value":"/w==","encoding":"base64"}]}"#;
    run(&cluster, "append t --partition 1 --json", odd);
    // The log's time moves in ticks, at other moments on each node: it need not be the order of these appends.
    let mut printed = json_lines(&cluster.balsa(&["read", "t", "-o", "json"]));
    printed.sort_by_key(|record| ["timestamp", "partition", "offset"].map(|field| record[field].as_u64()));
    let digits = |records: &[Value]| {
        sorted(records.iter().map(|record| record["value"].as_str().expect("text")[..1].to_owned()).collect()).concat()
    };
    let among = |some: &str| -> Vec<Value> {
        printed.iter().filter(|record| some.contains(&digits(std::slice::from_ref(record)))).cloned().collect()
    };
    let time = &printed[6]["timestamp"];
    let from_then = printed.iter().position(|record| record["timestamp"] == *time).expect("it is there");
    let texts = |records: &[Value]| records.iter().map(Value::to_string).collect::<BTreeSet<_>>();
    for node in &cluster.nodes {
        let ask = |query: &str| Stream::open(node.client, &format!("{PATH}?{query}"), "accept: */*\r\n");
        assert_eq!(texts(&ask("").json_lines()), texts(&printed));
        for (query, expected) in [
            ("partition=1", "238"),
            ("partition=2-3", "1467"),
            ("partition=1&from=1", "38"),
            ("from=2,2,1,0", "1678"),
            ("until=1,0,0,1", "01"),
            ("last=4", &digits(&printed[5..])),
            ("last=0", ""),
            ("last=2&until=2,2,1,1", &digits(&among("012345")[4..])),
            ("first=3", &digits(&printed[..3])),
            ("first=2&from=1,1,0,1", &digits(&among("345678")[..2])),
            ("key=k1", "1357"),
            ("key=k1&contains=5", "5"),
            ("key=a+b%26c", "8"),
            ("from=latest", ""),
            ("from=1h", "012345678"),
            (&format!("from=@{time}"), &digits(&printed[from_then..])),
        ] {
            assert_eq!(digits(&ask(query).json_lines()), expected, "{query}");
        }
        for (query, status, says) in [
            ("form=1", 400, "unknown parameter form"),
            ("from=7", 400, "one offset for each"),
            ("from=0,0,0,0,0", 400, "one offset for each"),
            ("from=soon", 400, "from must be"),
            ("last=1001", 400, "up to 1000"),
            ("first=1&follow", 400, "cannot be combined"),
            ("partition=4", 404, "partition"),
            ("partition=0-4294967295", 404, "partition"),
            ("partition=0&from=3", 410, "ends at offset 2"),
        ] {
            let refused = ask(query);
            assert_eq!(refused.status, status, "{query}");
            assert!(refused.json_lines()[0]["error"].as_str().is_some_and(|error| error.contains(says)), "{query}");
        }
        assert_eq!(Stream::open(node.client, "/topics/none/records", EVENTS).status, 404);
        let mut events = Stream::open(node.client, &format!("{PATH}?last=1&partition=1&follow=false"), EVENTS);
        assert_eq!(events.expect("start")["records"], 1);
        assert_eq!(events.values(1), ["8\n\ndata: x"]);
        events.expect("end");
        assert!(events.id.starts_with("3~") && events.event().is_none(), "{}", events.id);
    }
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_comes_again_with_an_id_gets_each_record_once_from_any_node() {
    let mut cluster = Cluster::start("page-resume", 4).await;
    run(&cluster, "topic create t --partitions 4", "");
    append_numbers(&cluster, 0..50);
    let path = format!("{PATH}?from=latest");
    let mut stream = Stream::open(cluster.nodes[0].client, &path, EVENTS);
    stream.expect("start");
    append_numbers(&cluster, 50..250);
    let mut values = Vec::new();
    // It breaks off before its first record, and in the middle of batches.
    for node in [1, 2, 3, 0] {
        stream = Stream::resume(cluster.nodes[node].client, &path, &stream.id);
        stream.expect("start");
        values.extend(stream.values(37));
    }
    // The stream goes on without a node that it may have read from, and takes in new partitions.
    cluster.nodes[3].kill();
    append_numbers(&cluster, 250..300);
    values.extend(stream.values(250 - values.len()));
    let before_they_were_added = stream.id.clone();
    cluster.nodes[3].start();
    cluster.wait_until_up().await;
    run(&cluster, "topic alter t --partitions 5", "");
    run(&cluster, "append t --partition 4 300", "");
    values.extend(stream.values(1));
    assert_eq!(sorted(values), numbers(50..301));

    assert!(cluster.nodes[0].stop().success());
    assert_eq!(stream.expect("failure")["status"], 503);
    let mut stream = Stream::resume(cluster.nodes[1].client, &path, &before_they_were_added);
    stream.expect("start");
    assert_eq!(stream.values(1), ["300"]);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_many_partitions_the_last_event_of_a_chunk_has_the_id() {
    let cluster = Cluster::start("page-many", 2).await;
    run(&cluster, "topic create t --partitions 70 --replication 1", "");
    let mut stream = Stream::open(cluster.nodes[0].client, PATH, EVENTS);
    stream.expect("start");
    append_numbers(&cluster, 0..300);
    assert_eq!(sorted(stream.values(300)), numbers(0..300));
    let offsets = stream.id.split('~').next().expect("offsets").split(',').map(|offset| offset.parse::<u32>().unwrap());
    assert_eq!((offsets.clone().count(), offsets.sum::<u32>()), (70, 300));
    append_numbers(&cluster, 300..310);
    // As long as that of the most partitions, each with a million million records.
    let longest = "0".repeat(EVENT_PARTITIONS_MAX * 14) + &stream.id;
    let mut stream = Stream::resume(cluster.nodes[1].client, PATH, &longest);
    stream.expect("start");
    assert_eq!(sorted(stream.values(10)), numbers(300..310));

    let mut of_one = Stream::open(cluster.nodes[0].client, &format!("{PATH}?partition=0&from=latest"), EVENTS);
    of_one.expect("start");
    for partition in [1, 0] {
        run(&cluster, &format!("append t --partition {partition} in-{partition}"), "");
    }
    assert_eq!(of_one.values(1), ["in-0"], "a stream that follows one partition takes in no other");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_never_missed_in_silence() {
    let cluster = Cluster::start("page-gone", 1).await;
    let address = cluster.nodes[0].client;
    run(&cluster, "topic create t", "");
    let mut stream = Stream::open(address, PATH, EVENTS);
    stream.expect("start");
    let at_zero = stream.id.clone();

    let mut skipping = Stream::open(address, &format!("{PATH}?skip"), EVENTS);
    skipping.expect("start");
    append_numbers(&cluster, 0..2_000);
    let (mut sent, mut skipped) = (0, 0);
    while sent + skipped < 2_000 {
        match skipping.event().expect("it goes on") {
            (name, told) if name == "skipped" => skipped += told["records"].as_u64().expect("a number"),
            _ => sent += 1,
        }
    }
    assert!(sent + skipped == 2_000 && skipped > 0, "{sent} and {skipped}");
    assert_eq!(stream.values(2_000), numbers(0..2_000));

    run(&cluster, "topic trim t --before 10", "");
    let trimmed = Stream::resume(address, PATH, &at_zero);
    assert_eq!(trimmed.status, 410);
    assert_eq!(trimmed.json_lines()[0]["error"], "t/0 starts at offset 10; 0 was trimmed");

    run(&cluster, "topic delete t", "");
    assert_eq!(stream.expect("failure")["status"], 404);
    run(&cluster, "topic create t", "");
    assert_eq!(Stream::resume(address, PATH, &at_zero).status, 410);
}

/// The records are far more than the connection holds while its client does not read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_a_trim_overtakes_says_so_unless_it_skips() {
    let cluster = Cluster::start("page-overtaken", 1).await;
    let open = |query: &str| Stream::open(cluster.nodes[0].client, &format!("{PATH}?{query}"), "");
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", &format!("{}\n", "x".repeat(500_000)).repeat(40));
    let mut streams = [open(""), open("skip")];
    assert!(streams.iter_mut().all(|stream| stream.line().is_some()));
    run(&cluster, "topic trim t --before 39", "");

    let offsets =
        |lines: &[Value]| lines.iter().map(|line| line["offset"].as_u64().expect("a record")).collect::<Vec<_>>();
    let [mut whole, skipping] = streams.map(Stream::json_lines);
    let (failure, next) = (whole.pop().expect("a line"), whole.len() as u64 + 1);
    assert_eq!(failure, json!({"status": 410, "error": format!("t/0 starts at offset 39; {next} was trimmed")}));
    assert_eq!(offsets(&whole), Vec::from_iter(1..next));
    assert_eq!(offsets(&skipping).last(), Some(&39));
    assert_eq!(offsets(&open("from=3&skip").json_lines()), [39]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_have_a_bound_of_their_own() {
    let cluster = Cluster::start("page-bound", 1).await;
    let address = cluster.nodes[0].client;
    run(&cluster, "topic create t", "");
    let follow = || Stream::open(address, &format!("{PATH}?follow"), "");
    let mut streams: Vec<Stream> = (0..HTTP_STREAMS_MAX).map(|_| follow()).collect();
    assert!(streams.iter().all(|stream| stream.status == 200));
    assert_eq!(follow().status, 429);
    // A browser would give up at any other status.
    let mut browser = Stream::open(address, PATH, EVENTS);
    assert_eq!((browser.status, &browser.expect("failure")["status"]), (200, &429.into()));

    run(&cluster, "append t hello", "");
    assert!(streams.iter_mut().all(|stream| stream.line().is_some_and(|line| line.contains("hello"))));

    streams.pop();
    wait_for("the place of a reader that went", || (follow().status == 200).then_some(()));
}
