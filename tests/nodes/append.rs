//! `balsa append` as people use it: files as editors, spreadsheets and other systems save them, keys, and topics that
//! are copied as JSON.

use crate::support::{expect, json_lines, printed, said, Cluster, BALSA};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, Subscription, SubscriptionOptions};
use balsa::ids::TimestampMs;
use serde_json::Value;
use std::fs::{self, File};
use std::process::{Command, Output, Stdio};

/// Runs `balsa append` with a file as standard input, as `< name` does.
fn append_file(cluster: &Cluster, arguments: &[&str], name: &str, content: &[u8]) -> Output {
    let dir = &cluster.scratch.0;
    fs::write(dir.join(name), content).expect("the file");
    Command::new(BALSA)
        .arg("append")
        .args(arguments)
        .current_dir(dir)
        .env("BALSA_SERVERS", cluster.servers().join(","))
        .stdin(File::open(dir.join(name)).expect("the file"))
        .output()
        .expect("the command runs")
}

/// Runs a script in which `balsa` is the program under test.
fn shell(cluster: &Cluster, script: &str) -> Output {
    let script = format!("set -o pipefail; balsa() {{ \"{BALSA}\" \"$@\"; }}; {script}");
    Command::new("bash")
        .args(["-c", &script])
        .current_dir(&cluster.scratch.0)
        .env("BALSA_SERVERS", cluster.servers().join(","))
        .stdin(Stdio::null())
        .output()
        .expect("bash runs")
}

fn topic(cluster: &Cluster, name: &str, partitions: &str) {
    expect(&cluster.balsa(&["topic", "create", name, "--partitions", partitions]), 0, &[]);
}

/// Partition, key and value of all records, sorted.
fn pairs(cluster: &Cluster, topic: &str) -> Vec<(String, String)> {
    let records = json_lines(&cluster.balsa(&["read", topic, "-o", "json"]));
    let text = |value: &Value| value.as_str().unwrap_or("null").to_string();
    let mut pairs: Vec<_> = records.iter().map(|record| (text(&record["key"]), text(&record["value"]))).collect();
    pairs.sort();
    pairs
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_string(), value.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_other_systems_leave_in_a_file_is_never_part_of_a_record() {
    let cluster = Cluster::start("append-traces", 1).await;
    let windows = "\u{feff}k1=a\r\nk2=b\r\n".as_bytes();
    let utf_16: Vec<u8> = "\u{feff}k1=a\r\nk2=b\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, content) in [("utf-8", windows), ("utf-16", &utf_16)] {
        topic(&cluster, name, "1");
        let appended = append_file(&cluster, &[name, "--key-separator", "="], "users.txt", content);
        assert!(!expect(&appended, 0, &["2 records"]).contains("users.txt"), "{}", said(&appended));
        assert_eq!(pairs(&cluster, name), [pair("k1", "a"), pair("k2", "b")]);
    }
    topic(&cluster, "raw", "1");
    expect(&cluster.balsa_fed(&["append", "raw", "--raw"], windows), 0, &[]);
    assert_eq!(cluster.balsa(&["read", "raw"]).stdout, windows);

    // What has no lines is refused before its first record, and taken if the user says that it is meant.
    topic(&cluster, "none", "1");
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\n\x02\n\x03\n";
    for (name, content, way_out) in [("a.txt", &utf_16[2..], "--encoding utf-16le"), ("a.log.gz", gzip, "gzip -dc")] {
        for arguments in [["none"].as_slice(), &["none", "--text"], &["none", "--key-field", "1"]] {
            expect(&append_file(&cluster, arguments, name, content), 1, &[name, way_out, "--raw", "0 records"]);
        }
        expect(&append_file(&cluster, &["none", "--json"], name, content), 1, &[name, way_out]);
    }
    assert_eq!(printed(&cluster.balsa(&["read", "none"])), "");
    expect(&append_file(&cluster, &["none", "--raw"], "a.log.gz", gzip), 0, &["3 records"]);
    assert_eq!(cluster.balsa(&["read", "none"]).stdout, gzip);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keyed_import_passes_blank_lines_and_finds_wrong_ones_before_it_appends() {
    let cluster = Cluster::start("append-keyed", 1).await;
    topic(&cluster, "t", "3");
    // More than is read ahead of a pipe: a file is looked through whole.
    let mut long: String =
        (0..400_000).map(|line| format!("key {line}=the value of line {line}, and more\n")).collect();
    long.push_str("\nno key\n");
    let keyed = ["t", "--key-separator", "="];
    let refused = append_file(&cluster, &keyed, "long.txt", long.as_bytes());
    expect(&refused, 1, &["0 records", "long.txt: line 400002", "\"=\"", "\"no key\"", "remove the line"]);
    let piped = shell(&cluster, "tail -n 1000 long.txt | balsa append t --key-separator =");
    expect(&piped, 1, &["0 records", "standard input: line 1000"]);
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), "");

    // Blank lines are no records, whichever run meets them.
    let session = ["t", "--key-separator", "=", "--session", "import"];
    let first = append_file(&cluster, &session, "a.txt", b"\na=1\n\n \nb=2\n");
    expect(&first, 0, &["2 records acknowledged", "3 blank lines left out"]);
    let second = append_file(&cluster, &session, "a.txt", b"a=1\nb=2\n\n\nc=3\nd=4\n\n");
    expect(&second, 0, &["2 records acknowledged", "2 lines skipped", "3 blank lines left out"]);
    assert_eq!(pairs(&cluster, "t"), [pair("a", "1"), pair("b", "2"), pair("c", "3"), pair("d", "4")]);
    // Elsewhere they are records.
    topic(&cluster, "plain", "1");
    expect(&cluster.balsa_fed(&["append", "plain"], b"a\n\n\nb\n"), 0, &["4 records"]);
    cluster.nobody_panicked();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_is_keyed_by_a_field_and_keeps_its_lines() {
    let cluster = Cluster::start("append-field", 1).await;
    let log = "10.0.0.1 - - \"GET /a\"\n10.0.0.2 - - \"GET /b\"\n";
    topic(&cluster, "access", "1");
    expect(&append_file(&cluster, &["access", "--key-field", "1"], "access.log", log.as_bytes()), 0, &["2 records"]);
    assert_eq!(printed(&cluster.balsa(&["read", "access"])), log);
    assert_eq!(pairs(&cluster, "access")[1], pair("10.0.0.2", "10.0.0.2 - - \"GET /b\""));
    topic(&cluster, "csv", "1");
    let by_field = ["csv", "--key-field", "2", "--key-separator", ","];
    expect(&append_file(&cluster, &by_field, "a.csv", b"1,anna,x\n2,,y\n"), 0, &[]);
    assert_eq!(pairs(&cluster, "csv"), [pair("", "2,,y"), pair("anna", "1,anna,x")]);
    expect(&append_file(&cluster, &by_field, "a.csv", b"1,a\n2\n"), 1, &["a.csv: line 2 has no field 2", "0 records"]);
    expect(&cluster.balsa(&["append", "csv", "--key-field", "0"]), 2, &["--key-field"]);
}

/// Every record's partition, place there, own time and content, in the order of the partitions.
async fn content(cluster: &Cluster, topic: &str) -> Vec<String> {
    let client = cluster.client();
    let options = SubscriptionOptions::default();
    let mut subscription = Subscription::open(&client, topic, options).await.expect("a subscription");
    let mut all = Vec::new();
    while let Some(chunk) = subscription.next().await {
        let chunk = chunk.expect("records");
        for record in chunk.records() {
            let headers: Vec<_> = record.headers.clone().collect();
            all.push((chunk.partition, record.offset, format!("{:?} {:?} {headers:?}", record.key, record.value)));
        }
    }
    all.sort();
    all.into_iter().map(|(partition, offset, text)| format!("{partition} {offset} {text}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_is_copied_as_json_with_all_that_its_records_hold() {
    let cluster = Cluster::start("append-json", 1).await;
    for name in ["a", "b", "c"] {
        topic(&cluster, name, "3");
    }
    topic(&cluster, "one", "1");
    let parts: [Option<&[u8]>; 6] =
        [None, Some(b""), Some(b"k"), Some(b"a\r\nb\n"), Some(b"\xff\0\n"), Some("é\"".as_bytes())];
    let headers = [("trace", Some(b"\xff".as_slice())), ("trace", None), ("", Some(b"")), ("trace", Some(b"x\n"))];
    for partition in 0..3 {
        let mut builder = BatchBuilder::new();
        for (number, key) in parts.iter().enumerate() {
            for value in parts {
                let (headers, timestamp) = (&headers[..number % 5], TimestampMs(1_000 + number as u64));
                builder.push(RecordRef { key: *key, value, headers, timestamp }).expect("a record");
            }
        }
        let appended = cluster.client().append("a", partition, builder.build(), &AppendConditions::default()).await;
        appended.expect("the records are taken");
    }
    let original = content(&cluster, "a").await;
    assert_eq!(original.len(), 3 * 36);

    let copy = shell(&cluster, "balsa read a -o json | balsa append b --json --keep-partitions");
    expect(&copy, 0, &["108 records acknowledged by b"]);
    assert_eq!(content(&cluster, "b").await, original);

    // By way of a file, as an editor formats it, and in a session that is run again.
    let lines = json_lines(&cluster.balsa(&["read", "a", "-o", "json"]));
    let pretty = serde_json::to_string_pretty(&lines).expect("JSON").replace('\n', "\r\n");
    let session = ["c", "--json", "--keep-partitions", "--session", "copy"];
    let saved = format!("\u{feff}{pretty}\r\n");
    expect(&append_file(&cluster, &session, "a.json", saved.as_bytes()), 0, &["108 records acknowledged"]);
    expect(&append_file(&cluster, &session, "a.json", saved.as_bytes()), 0, &["108 records skipped"]);
    assert_eq!(content(&cluster, "c").await, original);

    // Where it can't be kept or repeated, or is no such JSON, nothing is appended.
    let fewer = shell(&cluster, "balsa read a -o json | balsa append one --json --keep-partitions");
    expect(&fewer, 1, &["0 records", "the topic has 1", "topic alter"]);
    let merged = shell(&cluster, "balsa read a -o json | balsa append one --json --session copy");
    expect(&merged, 1, &["0 records", "--keep-partitions"]);
    let wrong = append_file(&cluster, &["one", "--json"], "b.json", b"{\"value\":\"a\"}\n{\"valu\":\"b\"}\n");
    expect(&wrong, 1, &["b.json: line 2, column 7", "unknown field `valu`", "0 records"]);
    assert_eq!(printed(&cluster.balsa(&["read", "one"])), "");

    // One record, here a tombstone; its own time is the one it tells.
    let tombstone = r#"{"key":"anna","value":null,"headers":[{"key":"by","value":"me"}],"timestamp":7}"#;
    expect(&cluster.balsa(&["append", "one", "--json", tombstone]), 0, &["one/0 at offset 0"]);
    let read = &json_lines(&cluster.balsa(&["read", "one", "-o", "json"]))[0];
    assert!(read["value"].is_null() && read["key"] == "anna" && read["headers"][0]["value"] == "me", "{read}");
    expect(&cluster.balsa(&["append", "one", "--json", "{\"key\":\"anna\"}"]), 2, &["missing field `value`"]);
    expect(&cluster.balsa(&["append", "one", "--json", "{\"value\":\"a\"}{\"value\":\"b\"}"]), 2, &["one record"]);
    cluster.nobody_panicked();
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes append:: -- --ignored"]
async fn a_refused_record_leaves_no_session_open() {
    let cluster = Cluster::start("append-refused", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t", "--compact"]), 0, &[]);
    let sessions = || crate::support::metrics::scrape(cluster.nodes[0].client)["balsa_producer_sessions"];
    for _ in 0..3 {
        assert!(!cluster.balsa(&["append", "t", "no key"]).status.success());
    }
    expect(&cluster.balsa_fed(&["append", "t", "--key", "k", "--session", "stays"], b"v\n"), 0, &[]);
    crate::support::wait_for("one session", || (sessions() == 1.0).then_some(()));
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes append:: -- --ignored"]
async fn a_read_from_a_time_finds_the_record_that_was_appended_right_after_it() {
    let cluster = Cluster::start("append-time", 1).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    for number in (0..10).map(|number| number.to_string()) {
        let before = format!("@{}", std::time::UNIX_EPOCH.elapsed().unwrap().as_millis());
        expect(&cluster.balsa(&["append", "t", &number]), 0, &[]);
        assert_eq!(printed(&cluster.balsa(&["read", "t", "--from", &before])).lines().last(), Some(&*number));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tombstone_is_refused_where_it_could_miss_its_key() {
    let cluster = Cluster::start("append-tombstones", 1).await;
    let values = String::from_iter((0..20).map(|key| format!("user{key}=secret\n")));
    let tombstones = String::from_iter((0..20).map(|key| format!("{{\"key\":\"user{key}\",\"value\":null}}\n")));
    for (hash, code) in [("murmur2", 0), ("crc32", 4)] {
        expect(&cluster.balsa(&["topic", "create", hash, "--compact", "--partitions", "4"]), 0, &[]);
        let write = ["append", hash, "--key-separator", "=", "--partitioner", hash];
        expect(&cluster.balsa_fed(&write, values.as_bytes()), 0, &[]);
        expect(&cluster.balsa(&["append", hash, "--json", r#"{"key":"user0","value":null}"#]), code, &[]);
        expect(&append_file(&cluster, &[hash, "--json"], "deleted.jsonl", tombstones.as_bytes()), code, &[]);
    }
    assert_eq!(pairs(&cluster, "crc32").len(), 20, "nothing was appended");
    expect(&cluster.balsa_fed(&["append", "crc32", "--json", "--partitioner", "crc32"], tombstones.as_bytes()), 0, &[]);
    for name in ["murmur2", "crc32"] {
        expect(&cluster.balsa(&["topic", "compact", name]), 0, &[]);
        assert!(pairs(&cluster, name).iter().all(|(_, value)| value == "null"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_tells_its_input_from_another_without_its_records() {
    let cluster = Cluster::start("append-digest", 1).await;
    topic(&cluster, "t", "3");
    // Only the partition of `k` has records, so those of the others come before the input is known.
    let session = ["append", "t", "--key-separator", "=", "--session", "s"];
    expect(&cluster.balsa_fed(&session, b"k=1\nk=2\n"), 0, &[]);
    expect(&cluster.balsa(&["topic", "trim", "t", "--before", "latest"]), 0, &[]);
    for other in ["abc=0\nk=2\nk=1\nk=3\n", "abc=0\nk=1\n"] {
        expect(&cluster.balsa_fed(&session, other.as_bytes()), 4, &["0 records"]);
        expect(&append_file(&cluster, &session[1..], "other", other.as_bytes()), 4, &["0 records"]);
    }
    assert_eq!(pairs(&cluster, "t"), []);
    for skipped in ["2 lines skipped", "4 lines skipped"] {
        expect(&cluster.balsa_fed(&session, b"abc=0\nk=1\nk=2\nk=3\n"), 0, &[skipped]);
        assert_eq!(pairs(&cluster, "t"), [pair("abc", "0"), pair("k", "3")]);
    }
}
