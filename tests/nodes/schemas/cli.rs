//! `balsa schema`, `append --schema` and `--decode` against a real registry.

use crate::support::{expect, printed, Cluster, Scratch};
use serde_json::{json, Value};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"amount","type":"int"}]}"#;

struct Shell(Cluster);

impl Shell {
    /// One node with the topic `t`, and the subject `orders` with id 1.
    async fn start(name: &str) -> Shell {
        let shell = Shell(Cluster::start(name, 1).await);
        shell.run("topic create t --partitions 1", "");
        shell.run("schema register orders --format avro", ORDER);
        shell
    }

    /// Returns standard output.
    fn exits(&self, code: i32, line: &str, input: &str, says: &[&str]) -> String {
        let output = self.0.balsa_fed(&Vec::from_iter(line.split(' ')), input.as_bytes());
        expect(&output, code, says);
        printed(&output)
    }

    fn run(&self, line: &str, input: &str) -> String {
        self.exits(0, line, input, &[])
    }

    fn json(&self, line: &str) -> Vec<Value> {
        self.run(&format!("{line} -o json"), "").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

#[tokio::test]
async fn exit_codes_tell_invalid_missing_and_incompatible_schemas_apart() {
    let (shell, changed) = (Shell::start("schema-commands").await, ORDER.replace("int", "string"));
    shell.exits(2, "schema register orders", ORDER, &["--format"]);
    shell.exits(2, "schema check orders --format avro", "{", &["standard input"]);
    shell.exits(3, "schema register orders missing.avsc", "", &["missing.avsc"]);
    shell.exits(3, "schema get orders 2", "", &[]);
    shell.exits(0, "schema check odrers --format avro", &changed, &["has no versions"]);
    assert!(shell.exits(4, "schema check orders --format avro", &changed, &[]).contains("amount"));
    shell.exits(4, "schema register orders --format avro", &changed, &["amount"]);
    shell.run("schema compatibility orders --set NONE", "");
    shell.run("schema register orders --format avro", &changed);
    shell.run(r#"append t --schema orders --schema-version 1 {"amount":1}"#, "");

    assert_eq!(shell.json("schema delete orders all")[0]["versions"], json!([1, 2]));
    assert_eq!(shell.run("schema list", ""), "");
    assert_eq!(shell.json("schema list orders --deleted").len(), 2);
    assert_eq!(shell.json("read t --decode")[0]["value"], json!({"amount": 1}));
    shell.run("schema delete orders all --permanent", "");
    shell.exits(3, "schema get --id 1", "", &[]);
}

#[tokio::test]
async fn every_way_to_append_encodes_and_a_bad_line_appends_nothing() {
    let shell = Shell::start("schema-append").await;
    let bad = "{\"amount\":1}\n\n{\"amount\":\"many\"}\n";
    shell.exits(1, "append t --schema orders", bad, &["line 3", "amount"]);
    shell.exits(2, "append t --schema orders --message M", "", &["Protobuf"]);
    shell.exits(2, "append t --key-schema orders --session s", "", &["--key-schema-version"]);
    for (options, input) in [
        ("--expected-offset 0", "\u{feff}{\"amount\":0}\r\n\r\n"),
        ("--session s", r#"{"amount":1}"#),
        ("--session s", "{\"amount\":1}\n{\"amount\":2}"),
        ("--atomic", r#"{"amount":3}"#),
        ("--key-separator =", r#"k={"amount":4}"#),
        ("--json", r#"{"value":{"amount":5}}"#),
        ("--key k {\n\"amount\":6}", ""),
        (r#"--json {"value":{"amount":7}}"#, ""),
    ] {
        shell.run(&format!("append t --schema orders {options}"), input);
    }
    let values = shell.json("read t --decode --follow --count 8").into_iter().map(|record| record["value"].clone());
    assert_eq!(Vec::from_iter(values), Vec::from_iter((0..8).map(|amount| json!({"amount": amount}))));
}

#[tokio::test]
async fn keys_tombstones_and_indirect_references_survive_a_decoded_copy_and_a_view() {
    let (shell, views) = (Shell::start("schema-copy").await, Scratch::new("schema-views"));
    for (subject, text) in [
        ("lib/a.proto", "message A { int32 n = 1; }"),
        ("b --reference a.proto=lib/a.proto:1", r#"import "a.proto"; message B { A a = 1; }"#),
        ("c --reference b.proto=b", r#"import "b.proto"; message First {} message C { B b = 1; }"#),
    ] {
        shell.run(&format!("schema register {subject} --format protobuf"), &format!("syntax = \"proto3\"; {text}"));
    }
    shell.exits(4, "schema delete b 1", "", &[]);
    shell.run("schema register keys --format json", r#"{"type":"string"}"#);
    let (append, value) = ("append t --json --key-schema keys --schema c --message C", json!({"b": {"a": {"n": 200}}}));
    shell.run(append, &json!([{"key": "1", "value": value}, {"key": "2", "value": null}]).to_string());

    let decoded = shell.run("read t --decode -o json", "");
    shell.exits(1, "append t --json", &decoded, &["--key-schema"]);
    shell.run(append, &decoded);
    let stored = Vec::from_iter(shell.json("read t").iter().map(|record| json!([record["key"], record["value"]])));
    assert_eq!(stored[..2], stored[2..]);

    let view = format!("view t --dir {} --decode", views.0.display());
    assert_eq!(shell.run(&format!("{view} list"), ""), format!("\"1\"\t{value}\n"));
    assert_eq!(shell.json(&format!("{view} get \"1\" --key-schema keys"))[0]["value"], value);
}

#[tokio::test]
async fn a_decoded_copy_keeps_the_protobuf_message_of_each_key_and_value() {
    let shell = Shell::start("schema-messages").await;
    let messages = "message Created { string id = 1; } message Cancelled { string id = 1; }";
    shell.run("schema register events --format protobuf", &format!("syntax = \"proto3\"; package shop; {messages}"));
    let append = "append t --json --key-schema events --schema events";
    for option in ["--message", "--key-message"] {
        shell.run(&format!("{append} {option} Cancelled"), r#"{"key":{"id":"7"},"value":{"id":"7"}}"#);
    }

    let decoded = shell.run("read t --decode -o json", "");
    shell.run(append, &decoded);
    let stored = Vec::from_iter(shell.json("read t").iter().map(|record| json!([record["key"], record["value"]])));
    assert_eq!(stored[..2], stored[2..]);

    shell.run(&format!("{append} --message Created"), &decoded);
    let records = shell.json("read t --decode");
    let names = [0, 1, 4].map(|at| ["key_message", "value_message"].map(|field| records[at][field].clone()));
    let (created, cancelled) = ("shop.Created", "shop.Cancelled");
    assert_eq!(names, [[created, cancelled], [cancelled, created], [created, created]]);
    shell.exits(1, append, r#"{"value":{},"value_message":"shop.Paid"}"#, &["line 1", "shop.Paid"]);
}

#[tokio::test]
async fn an_undecodable_value_is_reported_and_does_not_block_a_consumer_group() {
    let shell = Shell::start("schema-undecodable").await;
    let unchanged = "plain\n\0\0\0\0\x63?\n\0\0\0\0\x01\n";
    shell.run("append t --raw", &format!("{unchanged}\0\0\0\0\x01\x02\n"));
    let says = ["offset 1: schema 99", "offset 2: does not fit", "2 undecodable values"];
    assert_eq!(shell.exits(1, "read t --decode --as g", "", &says), format!("{unchanged}{{\"amount\":1}}\n"));
    assert_eq!(shell.run("read t --decode --as g", ""), "");
    assert_eq!(shell.exits(1, "read t --decode -o json", "", &[]).matches("value_error").count(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_with_an_ambiguous_schema_does_not_block_the_next() {
    let shell = Shell::start("schemas-ambiguous").await;
    let send = |method, path, body| assert_eq!(super::call(shell.0.nodes[0].client, method, path, &body).0, 200);
    let record = |name| json!({"type": "record", "name": name, "fields": [{"name": "o", "type": "Order"}]}).to_string();
    let to = |name, subject, version| json!({"name": name, "subject": subject, "version": version});
    shell.run("schema register orders --format avro", &ORDER.replace("int", "long"));
    send("POST", "/subjects/a/versions", json!({"schema": record("A"), "references": [to("Order", "orders", 1)]}));
    send("PUT", "/mode/b", json!({"mode": "IMPORT"}));
    let references = [to("A", "a", 1), to("Order", "orders", 2)];
    send("POST", "/subjects/b/versions", json!({"id": 65, "schema": record("B"), "references": references}));
    shell.run("append t --raw", "\0\0\0\0\x41\x02\n");
    shell.run("append t --schema orders", r#"{"amount":7}"#);
    assert!(shell.exits(1, "read t --decode", "", &["ambiguous"]).contains(r#"{"amount":7}"#));
}

#[tokio::test]
async fn a_worker_gets_decoded_values_and_is_not_run_for_an_undecodable_one() {
    let shell = Shell::start("schema-cli-work").await;
    shell.run("append t --schema orders", "{\"amount\":3}\n");
    shell.run("append t --raw", "\0\0\0\0\x07unknown\nplain\n");
    let work = "work t --until-empty --decode --delivery-limit 1";
    let values = shell.exits(1, &format!("{work} --as g -- cat"), "", &["schema 7", "2 succeeded, 1 failed"]);
    assert_eq!(values, r#"{"amount":3}plain"#);
    let records = shell.exits(1, &format!("{work} --as h --json -- cat"), "", &["1 failed job"]);
    let values = records.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["value"].take());
    assert_eq!(Vec::from_iter(values), [json!({"amount": 3}), json!("plain")]);
}

#[tokio::test]
async fn csv_and_indented_json_are_encoded_with_the_key_and_value_schemas() {
    let (shell, array) = (Shell::start("schema-csv").await, "[\n  {\"amount\": 7}\n]");
    shell.run("schema register ids --format avro", r#""long""#);
    shell.exits(1, "append t --csv --schema orders", "amount\nmany\n", &["line 2", "amount"]);
    shell.exits(1, "append t --schema orders", array, &["--json-objects"]);
    for (options, input, key) in [
        ("--csv", "Amount\n007", json!("007")),
        ("--csv --key-schema ids", "Amount\n007", json!(7)),
        ("--csv --key-schema orders", "Amount\n007", json!({"amount": 7})),
        ("--key-schema ids", array, json!(7)),
    ] {
        shell.run(&format!("append t --schema orders --key-field amount {options}"), input);
        let record = shell.json("read t --decode -g reader").remove(0);
        assert_eq!([&record["key"], &record["value"]], [&key, &json!({"amount": 7})], "{options}");
    }
}
