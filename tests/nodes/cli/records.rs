//! What `balsa append` puts into a record beside key and value, on each of its three ways.

use crate::support::{expect, json_lines, printed, run, Cluster};
use balsa::client::{Subscription, SubscriptionOptions};
use balsa::common::clock::Clock;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_keeps_its_headers_and_its_own_time_and_else_has_the_present_one() {
    let cluster = Cluster::start("cli-own-time", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    let (began, dated) = (Clock::default().now(), r#"{"value":"v","timestamp":7,"headers":{"by":"me"}}"#);
    for (options, input) in [
        (["--json", dated].as_slice(), ""),
        (&["--json"], dated),
        (&["--json", "--expected-offset", "2"], dated),
        (&["v"], ""),
        (&[], "v"),
        (&["--expected-offset", "5"], "v"),
    ] {
        expect(&cluster.balsa_fed(&[&["append", "t"], options].concat(), input.as_bytes()), 0, &[]);
    }
    let meanwhile = began..=Clock::default().now();
    let mut subscription = Subscription::open(&cluster.client(), "t", SubscriptionOptions::default()).await.unwrap();
    let mut seen = Vec::new();
    while let Some(chunk) = subscription.next().await {
        for record in chunk.unwrap().records() {
            let own_time = (!meanwhile.contains(&record.timestamp)).then_some(record.timestamp.0);
            seen.push((own_time, record.headers.count()));
        }
    }
    assert_eq!(seen, [[(Some(7), 1); 3], [(None, 0); 3]].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_through_json_keeps_the_time_that_the_producer_gave() {
    let cluster = Cluster::start("cli-copied-time", 1).await;
    ["topic create a", "topic create b"].iter().for_each(|line| run(&cluster, line, ""));
    run(&cluster, "append a --json", r#"{"value":"v","timestamp":7}"#);
    run(&cluster, "append b --json", &printed(&cluster.balsa(&["read", "a", "-o", "json"])));
    assert_eq!(json_lines(&cluster.balsa(&["read", "b", "-o", "json"]))[0]["create_time"], 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn csv_json_objects_and_headers_work_with_every_way_to_append() {
    let cluster = Cluster::start("cli-formats", 1).await;
    run(&cluster, "topic create t", "");
    let (value, csv) = (r#"{"name":"Li,Bo","id":"007"}"#, "name,id\r\n\"Li,Bo\",007\r\n");
    let array = format!("[\n  {value}\n]\n");
    // Each run must add exactly one record.
    for (options, input) in [
        ("--csv --key-field id --expected-offset 0", csv),
        ("--csv --key-field 2 --atomic", csv),
        ("--csv --key-field id --session s", csv),
        ("--csv --key-field id --session s", &format!("{csv}\"Li,Bo\",007")),
        ("--key-field id", &array),
        ("--json-objects --key 007", &array),
        (&format!("--key 007 {value}"), ""),
    ] {
        run(&cluster, &format!("append t --header a=b=c -H a= {options}"), input);
        let records = json_lines(&cluster.balsa(&["read", "t", "-g", "reader", "-o", "json"]));
        let [record] = &records[..] else { panic!("{options}: {records:?}") };
        assert_eq!([&record["key"], &record["value"]], ["007", value], "{options}");
        assert_eq!(record["headers"], json!([{"key": "a", "value": "b=c"}, {"key": "a", "value": ""}]), "{options}");
    }
    for (options, input, code, advice) in [
        (&[][..], array.as_str(), 1, "--json-objects"),
        (&["--json"], &array, 1, "--json-objects"),
        (&["--csv", "--key", "id"], csv, 1, "--key-field"),
        (&["--csv"], "Bo,7\nAl,8\n", 1, "--columns"),
        (&["--key-field", "id"], csv, 1, "--csv"),
        (&["--delimiter", ";"], "", 2, "--csv"),
        (&["--csv", "people.csv"], "", 2, "< FILE"),
    ] {
        expect(&cluster.balsa_fed(&[&["append", "t"], options].concat(), input.as_bytes()), code, &[advice]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_from_before_partitions_were_added_is_refused_however_often_it_is_run() {
    let (cluster, input) = (Cluster::start("cli-session-refused", 1).await, "a\nb\nc\n");
    run(&cluster, "topic create t", "");
    run(&cluster, "append t --session s", input);
    run(&cluster, "topic alter t --partitions 3", "");
    for _ in 0..3 {
        expect(&cluster.balsa_fed(&["append", "t", "--session", "s"], input.as_bytes()), 4, &[]);
        assert_eq!(printed(&cluster.balsa(&["read", "t"])), input);
    }
}
