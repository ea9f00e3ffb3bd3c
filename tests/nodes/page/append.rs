//! `POST /topics/NAME/records`, and searches for what it has appended.

use crate::support::{expect, http, json_lines, printed, run, wait_for, Cluster};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};

const LINES: &str = "content-type: application/x-ndjson; charset=utf-8\r\n";

fn post(node: SocketAddr, query: &str, headers: &str, body: &str) -> (u16, Value) {
    let headers = format!("{headers}connection: close\r\ncontent-length: {}\r\n", body.len());
    let path = format!("/topics/t/records?{query}");
    let (status, _, body) = http::whole_answer(node, "POST", &path, &headers, body).expect("an answer");
    (status, serde_json::from_str(&body).expect(&body))
}

/// Returns the status.
fn post_gzip(node: SocketAddr, body: &[u8]) -> String {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let body = encoder.write_all(body).and_then(|()| encoder.finish()).unwrap();
    let headers =
        format!("host: {node}\r\nconnection: close\r\ncontent-encoding: gzip\r\ncontent-length: {}", body.len());
    let (mut stream, mut response) = (TcpStream::connect(node).unwrap(), String::new());
    write!(stream, "POST /topics/t/records?partition=1 HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    stream.write_all(&body).and_then(|()| stream.read_to_string(&mut response)).unwrap();
    response[9..12].into()
}

fn stored(cluster: &Cluster) -> Vec<Value> {
    json_lines(&cluster.balsa(&["read", "t", "-o", "json"]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_format_is_stored_as_sent_and_a_refused_request_stores_nothing() {
    let cluster = Cluster::start("http-formats", 1).await;
    let node = cluster.nodes[0].client;
    assert_eq!(post(node, "", "", "early").0, 404);
    run(&cluster, "topic create t --partitions 2 --batch-bytes-max 200KiB", "");
    let (large, many) = ("7".repeat(150 << 10), "1\n".repeat(10_001));
    for (query, headers, body) in [
        ("key=a%2Bb", "", " one\r\nvalue "),
        ("", LINES, "\u{feff}{\"n\": 12345678901234567890}\r\n\r\n\"é\"[1]"),
        (
            "format=records",
            "",
            r#"{"key":"/w==","value":null,"encoding":"base64","headers":[{"key":"h","value":"v"}]}"#,
        ),
        ("", "", &large),
    ] {
        assert_eq!(post(node, &format!("partition=1&{query}"), headers, body).0, 200, "{query}");
    }
    let records = stored(&cluster);
    let values = Value::from_iter(records.iter().map(|record| record["value"].clone()));
    assert_eq!(values, json!([" one\r\nvalue ", "{\"n\": 12345678901234567890}", "\"é\"", "[1]", null, large]));
    assert!(records[0]["key"] == "a+b" && records[4]["key"] == "/w==" && records[4]["headers"][0]["value"] == "v");

    let small = String::from_iter((0..9).map(|key| format!(r#"{{"key":{key},"value":1}}"#)));
    for (query, headers, body, status) in [
        ("", "", "", 400),
        ("", LINES, "1\n{", 400),
        ("", LINES, &many, 413),
        ("format=records", "", r#"{"key":"k"}"#, 400),
        ("format=records", "idempotency-key: k\r\n", &format!(r#"{small}{{"key":1,"value":{large}{large}}}"#), 413),
        ("", "", &large.repeat(60), 413),
        ("partition=2", "", "1", 404),
        ("keys=1", "", "1", 400),
        ("schema=none", "", "1", 404),
        ("", LINES, "17 21.5\n18 21.6\n", 400),
        ("", LINES, "\"a\" \"b\"", 400),
        ("headers=Cookie", "", "1", 400),
        ("", "content-encoding: gzip\r\n", "1", 400),
        ("", "content-encoding: br\r\n", "1", 415),
        ("", "idempotency-key: \r\n", "1", 400),
    ] {
        let (got, error) = post(node, query, headers, body);
        assert!(got == status && error["outcome"] == "did_not_happen", "{query} {headers} {body:.40}: {error}");
    }
    assert_eq!(stored(&cluster), records);

    let copy = String::from_iter(records.iter().map(Value::to_string));
    assert_eq!(
        post(node, "format=records&partition=1", "idempotency-key: k\r\n", &copy).1["records"][5],
        json!({"partition": 1, "offset": 11})
    );
    for (copied, original) in stored(&cluster)[6..].iter().zip(&records) {
        assert!(["key", "value", "headers", "create_time"].iter().all(|field| copied[field] == original[field]));
    }
    assert_eq!(post(node, "format=lines&partition=1", "idempotency-key: k\r\n", &copy).0, 422);

    let headers = "X-Event: push\r\nce-id: 7\r\nce-token: s\r\nce-authorization: s\r\nx-other: 1\r\n";
    assert_eq!(post(node, "partition=1&headers=x-EVENT,ce-*", headers, "hook").0, 200);
    assert_eq!(
        stored(&cluster)[12]["headers"],
        json!([{"key": "x-event", "value": "push"}, {"key": "ce-id", "value": "7"}])
    );
    assert_eq!([post_gzip(node, b"packed"), post_gzip(node, &vec![0; 5 << 20])], ["200", "413"]);
    assert_eq!(stored(&cluster)[13]["value"], "packed");

    run(&cluster, "quota set --default-client --produce 1KiB", "");
    assert!((0..3).any(|_| post(node, "", "", &large).0 == 429), "the quota applies");
}

/// Sends a request with its own idempotency key, to one node after another, until it succeeds.
fn deliver(nodes: &[SocketAddr], request: usize) -> Value {
    let record = |(place, key)| json!({"key": key, "value": format!("{request}.{place}")}).to_string();
    let body = String::from_iter([None, Some(request), Some(request + 1)].into_iter().enumerate().map(record));
    let mut nodes = nodes.iter().cycle().skip(request);
    wait_for("an acknowledgement", || {
        let (status, answer) =
            post(*nodes.next()?, "format=records", &format!("idempotency-key: {request}\r\n"), &body);
        assert!(matches!(status, 200 | 503 | 504), "{answer}");
        (status == 200).then_some(answer)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_first_offsets_on_any_node_after_kills_and_added_partitions() {
    const REQUESTS: usize = 40;
    let mut cluster = Cluster::start("http-retries", 3).await;
    run(&cluster, "topic create t --partitions 3", "");
    let (leader, all) = (cluster.leader_of("t", 0).await, Vec::from_iter(cluster.nodes.iter().map(|node| node.client)));
    let done = &AtomicUsize::new(0);
    // Two clients race with the same requests, while the leader dies and the topic grows.
    let [first, second] = std::thread::scope(|scope| {
        let clients = [1, 2].map(|step| all[(leader + step) % 3]).map(|node| {
            let answers = (0..REQUESTS).map(move |request| deliver(&[node], request)["records"].take());
            scope.spawn(move || Vec::from_iter(answers.inspect(|_| _ = done.fetch_add(1, Ordering::Relaxed))))
        });
        wait_for("some appends", || (done.load(Ordering::Relaxed) > 10).then_some(()));
        cluster.nodes[leader].kill();
        wait_for("more partitions", || {
            cluster.balsa(&["topic", "alter", "t", "--partitions", "7"]).status.success().then_some(())
        });
        clients.map(|client| client.join().unwrap())
    });
    assert_eq!(first, second);
    cluster.nodes[leader].start();
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;

    let mut acknowledged = BTreeMap::new();
    for (request, places) in first.iter().enumerate() {
        let again = deliver(&all, request);
        assert!(again["records"] == *places && again["repeated"] == true, "{again} after {places}");
        acknowledged.extend((0..3).map(|place| (format!("{request}.{place}"), places[place].clone())));
    }
    assert_eq!(post(all[0], "", "idempotency-key: \"0\"\r\n", "another body").0, 422);
    for record in stored(&cluster) {
        let place = json!({"partition": record["partition"], "offset": record["offset"]});
        assert_eq!(acknowledged.remove(record["value"].as_str().unwrap()), Some(place));
    }
    assert!(acknowledged.is_empty(), "lost: {acknowledged:?}");
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for leaders to step down; run: cargo test --test nodes -- --ignored page::append::"]
async fn records_without_a_key_avoid_partitions_that_have_lost_their_majority() {
    let mut cluster = Cluster::start("http-leaderless", 3).await;
    run(&cluster, "topic create t --partitions 6 --replication 2", "");
    cluster.nodes[2].kill();
    for node in [cluster.nodes[0].client, cluster.nodes[1].client] {
        wait_for("a round without a refusal", || (0..12).all(|_| post(node, "", "", "1").0 == 200).then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_and_the_command_line_find_the_same_decoded_records() {
    let cluster = Cluster::start("http-search", 1).await;
    let node = cluster.nodes[0].client;
    run(&cluster, "topic create t", "");
    let total = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    let fields = json!([{"name": "total", "type": total}, {"name": "country", "type": ["null", "string"]}]);
    run(
        &cluster,
        "schema register a/b --format avro",
        &json!({"type": "record", "name": "Order", "fields": fields}).to_string(),
    );
    let order = |number: usize| format!(r#"{{"total":"{number}.90","country":"{}"}}"#, ["SE", "NO"][number % 2]);
    assert_eq!(post(node, "schema=a/b", LINES, &(order(0) + r#"{"total":true}"#)).0, 400);
    assert_eq!(post(node, "schema=a/b", LINES, &String::from_iter((0..1_100).map(order))).0, 200);

    let offsets = |lines: Vec<Value>| Vec::from_iter(lines.iter().map(|record| record["offset"].as_u64().unwrap()));
    for (filter, expected) in
        [("211.90", vec![211]), ("country = NO AND total > 1096", vec![1_097, 1_099]), ("DK", vec![])]
    {
        let encoded = String::from_iter(filter.bytes().map(|byte| format!("%{byte:02x}")));
        let (_, body) = http::get(node, &format!("/topics/t/records?where={encoded}&warnings=false"));
        let lines = body.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap());
        assert_eq!(offsets(lines.collect()), expected, "{filter}");
        assert_eq!(offsets(json_lines(&cluster.balsa(&["read", "t", "-o", "json", "--where", filter]))), expected);
    }
    // An empty result says why, if the filter cannot have been meant.
    assert!(http::get(node, "/topics/t/records?where=totl=1").1.contains(r#"{"warnings":["#));
    assert!(http::get(node, "/topics/t/records?where=total%3Emany").1.contains(r#""error":"#));
    expect(&cluster.balsa(&["read", "t", "--where", "totl = 1"]), 0, &["totl"]);
    expect(&cluster.balsa(&["read", "t", "--where", "total > many"]), 2, &["total"]);
    // The count is of matches, and the group resumes right after the last one.
    for number in [1_001, 1_002] {
        let read = cluster.balsa(&["read", "t", "--decode", "--as", "g", "--count", "1", "--where", "total > 1001"]);
        assert_eq!(printed(&read).trim(), order(number));
    }
    let with_key = |query| post(node, query, "idempotency-key: k\r\n", &order(0)).0;
    assert_eq!(["", "schema=a/b"].map(with_key), [200, 422], "with a schema it is another request");
    let with_key = |query| post(node, query, "idempotency-key: l\r\n", &order(0)).0;
    assert_eq!(["schema=a/b", "schema=a/b&schema_version=1"].map(with_key), [200, 422]);
    assert_eq!(http::get(node, "/topics/t/records?where=total=").0, 400);
    expect(&cluster.balsa(&["read", "t", "--where", "total="]), 2, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condition_is_checked_once_and_a_retry_gets_its_first_offset() {
    let cluster = Cluster::start("http-conditions", 3).await;
    let [one, other] = [0, 1].map(|at| cluster.nodes[at].client);
    run(&cluster, "topic create t --partitions 2", "");
    let key = |key: &str| format!("idempotency-key: {key}\r\n");
    let first = "partition=1&expected_offset=0&fence=nightly:5";
    assert_eq!(post(one, first, &key("a"), "first").0, 200);
    let (status, refusal) = post(other, first, &key("b"), "second");
    assert_eq!((status, &refusal["end_offset"], &refusal["outcome"]), (412, &json!(1), &json!("did_not_happen")));
    assert_eq!(post(other, "partition=1&expected_offset=1", "", "without a key").0, 400);
    assert_eq!(post(other, "partition=1&expected_offset=1&fence=nightly=6", &key("b2"), "second").0, 200);
    let (status, retry) = post(other, first, &key("a"), "first");
    assert_eq!((status, &retry["repeated"], &retry["records"][0]["offset"]), (200, &json!(true), &json!(0)));

    run(&cluster, "topic fence t nightly=7", "");
    run(&cluster, "topic alter t --partitions 3", "");
    for (partition, headers) in [(0, key("c")), (1, String::new()), (2, key("d"))] {
        let query = format!("partition={partition}&fence=nightly:6");
        let (status, refusal) = post(one, &query, &headers, "stale");
        assert_eq!((status, &refusal["highest_token"]), (412, &json!(7)), "{query}: {refusal}");
    }
    let many = String::from_iter((0..9).map(|key| format!(r#"{{"key":{key},"value":1}}"#)));
    for (query, body) in [
        ("expected_offset=0", "1"),
        ("expected_offset=0&format=records", &many),
        ("fence=nightly", "1"),
        ("expected_offset=-1", "1"),
    ] {
        assert_eq!(post(one, query, &key("e"), body).0, 400, "{query}");
    }
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), "first\nsecond\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counters_equal_their_acknowledged_increments_through_kills() {
    const WRITERS: usize = 16;
    const COUNTERS: usize = 4;
    let mut cluster = Cluster::start("http-counters", 3).await;
    run(&cluster, &format!("topic create t --partitions {COUNTERS}"), "");
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|node| node.client));
    let (acknowledged, goal) = ([const { AtomicUsize::new(0) }; COUNTERS], AtomicUsize::new(usize::MAX));
    let total = || acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).sum::<usize>();
    // The record at offset N has the value N + 1. Every second response is thrown away, as if it were lost.
    let write = |writer: usize| {
        let (counter, mut value) = (writer % COUNTERS, 0);
        for attempt in (0..).take_while(|_| total() < goal.load(Ordering::SeqCst)) {
            let (path, body) =
                (format!("/topics/t/records?partition={counter}&expected_offset={value}"), (value + 1).to_string());
            let headers = format!(
                "idempotency-key: {writer}-{attempt}\r\nconnection: close\r\ncontent-length: {}\r\n",
                body.len()
            );
            let mut turn = writer + attempt;
            let mut send = || {
                wait_for("a verdict", || {
                    turn += 1;
                    http::answer_on(TcpStream::connect(nodes[turn % 3]).ok()?, "POST", &path, &headers, &body)
                        .filter(|it| matches!(it.0, 200 | 412))
                })
            };
            let _lost = (attempt % 2 == 0).then(&mut send);
            let (status, _, answer) = send();
            acknowledged[counter].fetch_add(usize::from(status == 200), Ordering::SeqCst);
            value = serde_json::from_str::<Value>(&answer).unwrap()["end_offset"].as_u64().unwrap_or(value + 1);
        }
    };
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || write(writer));
        }
        for node in &mut cluster.nodes {
            let before = total();
            wait_for("increments", || (total() > before + 10).then_some(()));
            node.kill();
            let before = total();
            wait_for("increments without a node", || (total() > before + 10).then_some(()));
            node.start();
        }
        goal.store(total() + 10, Ordering::SeqCst);
    });
    for (counter, count) in acknowledged.iter().enumerate() {
        let expected = String::from_iter((1..=count.load(Ordering::SeqCst)).map(|value| format!("{value}\n")));
        assert_eq!(printed(&cluster.balsa(&["read", "t", "-p", &counter.to_string()])), expected);
    }
}
