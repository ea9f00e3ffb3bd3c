//! HTTP streams decode records on request.

use super::register;
use crate::rights::caller::Caller;
use crate::support::secure::Secure;
use crate::support::stream::{Stream, EVENTS};
use crate::support::{json_lines, run, Cluster};
use base64::prelude::{Engine, BASE64_STANDARD};
use serde_json::{json, Value};

const NOTE: &str = r#"{"type":"record","name":"Note","fields":[{"name":"text","type":"string"}]}"#;
const DECODED: &str = "/topics/t/records?decode";

fn framed(id: u32, payload: &[u8]) -> String {
    BASE64_STANDARD.encode([&[0][..], &id.to_be_bytes(), payload].concat())
}

fn line(key: Option<&str>, value: Option<&str>) -> String {
    format!("{}\n", json!({"key": key, "value": value, "encoding": "base64"}))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decoding_only_adds_fields_and_continues_past_records_that_do_not_fit() {
    let cluster = Cluster::start("schemas-page", 1).await;
    let node = cluster.nodes[0].client;
    run(&cluster, "topic create t --partitions 1", "");
    let note = register(node, "t-value", "AVRO", NOTE);
    let lines = [
        line(None, Some(&framed(note, b"\x7ecut"))),
        line(Some(&framed(u32::MAX, b"")), Some(&framed(note + 100, b"unknown"))),
        line(Some("dGV4dA=="), None),
        line(None, Some(&framed(note, b"\x0a\n\n<b>"))),
    ];
    run(&cluster, "append t --json", &lines.concat());

    let plain = Stream::open(node, "/topics/t/records", "accept: */*\r\n").json_lines();
    assert_eq!(plain, json_lines(&cluster.balsa(&["read", "t", "-o", "json"])));
    let decoded = Stream::open(node, DECODED, "accept: */*\r\n").json_lines();
    let error = decoded[0]["decoded_value"]["error"].as_str().expect("the first value is truncated");
    let mut expected = plain;
    expected[0]["decoded_value"] = json!({"schema_id": note, "error": error});
    expected[3]["decoded_value"] = json!({"schema_id": note, "json": r#"{"text":"\n\n<b>"}"#});
    assert_eq!(decoded, expected);

    // An open stream learns of new schemas.
    let mut events = Stream::open(node, &format!("{DECODED}&from=3"), EVENTS);
    events.expect("start");
    assert_eq!(events.event().expect("a record").1, expected[3]);
    let number = register(node, "t-key", "AVRO", r#""long""#);
    run(&cluster, "append t --json", &line(Some(&framed(number, b"\x0e")), None));
    assert_eq!(events.event().expect("a record").1["decoded_key"], json!({"schema_id": number, "json": "7"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decoding_needs_permission_to_read_the_subject() {
    let secure = Secure::start("schemas-page-permissions", 1, "");
    secure.administer("topic create t");
    secure.add_user("ann", &["read topic t", "read subject t-value"]);
    secure.add_user("bob", &["read topic t"]);
    let administrator = Caller::administrator(&secure).await;
    let (status, body) = administrator.http("/subjects/t-value/versions", Some(&json!({"schema": NOTE}))).await;
    assert_eq!(status, 200, "{body}");
    assert!(secure.balsa_fed(&["append", "t", "--schema", "t-value"], br#"{"text":"hi"}"#).status.success());

    for (user, expected) in [("ann", Some(r#"{"text":"hi"}"#)), ("bob", None)] {
        let (_, body) = administrator.as_user(user).http(DECODED, None).await;
        let record: Value = serde_json::from_str(&body).expect("one record");
        assert_eq!(record["decoded_value"]["json"].as_str(), expected, "{user}: {record}");
        assert_eq!(record["decoded_value"]["error"].is_string(), expected.is_none(), "{user}: {record}");
    }
}
