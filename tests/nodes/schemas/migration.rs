//! Schemas and records that come from Confluent's clients, its registry, or release 0.4.0.

use super::{call, get, register};
use crate::support::{expect, json_lines, printed, run, wait_for, Cluster};
use serde_json::json;

const FOLDED: &str =
    "syntax = \"proto3\";\n\nmessage Event {\n  map<string, string> tags = 1;\n  message Deposit {\n  }\n}\n";
const SPELLED_OUT: &str = "syntax = \"proto3\"; message Event { repeated TagsEntry tags = 1; \
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; } message Deposit {} }";

#[tokio::test]
async fn the_first_registration_of_a_new_cluster_keeps_the_indexes_of_its_messages() {
    let mut cluster = Cluster::laid_out("schema-first", 1);
    cluster.nodes[0].start();
    let node = cluster.nodes[0].client;
    wait_for("the registry", || {
        (std::net::TcpStream::connect(node).is_ok() && get(node, "/subjects").0 == 200).then_some(())
    });
    let id = register(node, "s", "PROTOBUF", SPELLED_OUT);
    assert!(get(node, &format!("/schemas/ids/{id}")).1["schema"]
        .as_str()
        .expect("a text")
        .contains("message TagsEntry"));
}

#[tokio::test]
async fn the_status_names_a_schema_with_shifted_indexes_until_it_is_registered_again() {
    let cluster = Cluster::start("schema-indexes", 1).await;
    let node = cluster.nodes[0].client;
    let is_named = || json_lines(&cluster.balsa(&["status", "-o", "json"]))[0]["notes"].to_string().contains("events");
    assert_eq!(call(node, "PUT", "/mode/events", &json!({"mode": "IMPORT"})).0, 200);
    let old = json!({"schemaType": "PROTOBUF", "schema": FOLDED, "id": 7, "version": 1});
    assert_eq!(call(node, "POST", "/subjects/events/versions", &old).0, 200);
    assert_eq!(call(node, "DELETE", "/mode/events", &json!(null)).0, 200);
    wait_for("the status to name the schema", || is_named().then_some(()));

    run(&cluster, "schema delete events 1", "");
    assert_ne!(register(node, "events", "PROTOBUF", SPELLED_OUT), 7);
    wait_for("the note to end", || (!is_named()).then_some(()));
    assert_eq!(get(node, "/schemas/ids/7").1["schema"], FOLDED);
}

#[tokio::test]
async fn a_record_with_a_guid_in_its_header_is_decoded() {
    let cluster = Cluster::start("schema-guid", 1).await;
    let (node, guid) = (cluster.nodes[0].client, "01010101-0101-0101-0101-010101010101");
    run(&cluster, "topic create t", "");
    assert_eq!(call(node, "PUT", "/mode/s", &json!({"mode": "IMPORT"})).0, 200);
    let imported = call(node, "POST", "/subjects/s/versions", &json!({"schema": "\"string\"", "id": 7, "guid": guid}));
    assert_eq!(imported.0, 200, "{imported:?}");
    assert_eq!(get(node, &format!("/schemas/guids/{guid}")).1["schema"], "\"string\"");

    let record = json!({"value": "\u{4}hi", "headers": [{"key": "__value_schema_id", "value": "\u{1}".repeat(17)}]});
    expect(&cluster.balsa_fed(&["append", "t", "--json"], record.to_string().as_bytes()), 0, &[]);
    assert_eq!(printed(&cluster.balsa(&["read", "t", "--decode"])), "\"hi\"\n");
}

#[tokio::test]
async fn a_normalized_descriptor_keeps_its_indexes_and_a_doubtful_record_is_not_copied() {
    let cluster = Cluster::start("schema-doubt", 1).await;
    let node = cluster.nodes[0].client;
    let id = register(node, "a", "PROTOBUF", SPELLED_OUT);
    let descriptor = get(node, &format!("/schemas/ids/{id}?format=serialized")).1;
    let id = &call(node, "POST", "/subjects/b/versions?normalize=true", &descriptor).1["id"];
    assert!(get(node, &format!("/schemas/ids/{id}")).1["schema"]
        .as_str()
        .expect("a text")
        .contains("message TagsEntry"));

    run(&cluster, "topic create t", "");
    let mut record = json!({"value": {}, "value_message": "Event.Deposit"});
    let append = |record: &serde_json::Value| {
        cluster.balsa_fed(&["append", "t", "--json", "--schema", "b"], record.to_string().as_bytes())
    };
    expect(&append(&record), 0, &[]);
    record["value_other_message"] = json!("Event");
    expect(&append(&record), 1, &["may be another message"]);
}
