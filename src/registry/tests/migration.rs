//! Schemas that come from Confluent's registry, or from release 0.4.0.

use super::*;
use crate::state::{Change, Definition};
use balsa_schema::{Format, Schema, Style};

const FOLDED: &str = "message Event { map<string, string> labels = 1; message Deposit {} }";
const SPELLED_OUT: &str = "message Event { repeated LabelsEntry labels = 1;
    message LabelsEntry { option map_entry = true; string key = 1; string value = 2; } message Deposit {} }";
const ONEOF_FIRST: &str = "message Bill { oneof pay { string card = 1; } int64 cents = 2; }";
const ONEOF_LAST: &str = "message Bill { int64 cents = 2; oneof pay { string card = 1; } }";

fn proto(body: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {body}")})
}

fn importing() -> Api {
    let mut api = Api::default();
    api.send("PUT /mode", &json!({"mode": "IMPORT"}));
    api
}

/// A registry with these Protobuf schemas as release 0.4.0 stored them.
fn upgraded(versions: &[(&str, &str)]) -> Api {
    let mut api = Api::default();
    for (id, (subject, body)) in (1..).zip(versions) {
        let schema = Schema::parse(Format::Protobuf, &format!("syntax = \"proto3\"; {body}"), &[]).unwrap();
        let text = schema.canonical(Style { is_level_4: true, ..Style::default() });
        store(&mut api, subject, id, Definition { format: Format::Protobuf, text, references: Vec::new() });
    }
    api
}

/// Adds a subject's first version without a GUID.
fn store(api: &mut Api, subject: &str, id: u32, definition: Definition) {
    api.0.apply(Change::Register { subject: subject.into(), version: 1, id, definition, guid: None });
}

fn in_doubt(api: &Api) -> Vec<u32> {
    api.0.versions_with_unknown_indexes().map(|version| version.id).collect()
}

#[test]
fn a_file_has_one_id_however_java_orders_it_and_whichever_release_stored_it() {
    let nested_first = "message Event { message Deposit {} map<string, string> labels = 1; }";
    for mut api in [Api::default(), upgraded(&[("bill", ONEOF_FIRST), ("event", nested_first)])] {
        assert_eq!([api.register("bill", &proto(ONEOF_FIRST)), api.register("event", &proto(nested_first))], [1, 2]);
        assert_eq!(api.send("POST /subjects/bill", &proto(ONEOF_LAST))["id"], 1);
        assert_eq!([api.register("bill", &proto(ONEOF_LAST)), api.register("other", &proto(ONEOF_FIRST))], [1, 1]);
        assert_eq!(api.register("event", &proto(FOLDED)), 2);
        assert_eq!(api.register("event", &proto(SPELLED_OUT)), 3, "its indexes are others");
        assert_eq!(api.send("POST /subjects/event?normalize=true", &proto(SPELLED_OUT))["id"], 2);
        assert!(in_doubt(&api).is_empty());
    }
}

#[test]
fn a_schema_that_lost_its_entries_keeps_its_id_until_it_is_deleted_and_registered_again() {
    let mut api = upgraded(&[("a", SPELLED_OUT)]);
    let stored = api.ask("GET /schemas/ids/1");
    assert_eq!([SPELLED_OUT, FOLDED].map(|body| api.register("a", &proto(body))), [1, 1]);
    assert_eq!(in_doubt(&api), [1]);
    assert_eq!(api.clone().register("b", &proto(SPELLED_OUT)), 2, "another subject gets the right text");

    let mut restored = importing();
    assert_eq!(restored.register("a", &with(stored.clone(), "id", 1)), 1);
    assert_eq!(restored.0.fingerprint(1), api.0.fingerprint(1));

    api.ask("DELETE /subjects/a/versions/1");
    assert_eq!(api.register("a", &proto(SPELLED_OUT)), 2);
    assert!(api.ask("GET /schemas/ids/2/schema").as_str().unwrap().contains("message LabelsEntry"));
    assert!(in_doubt(&api).is_empty() && api.ask("GET /schemas/ids/1") == stored);
}

#[test]
fn a_schema_that_cannot_be_parsed_is_imported_and_found_but_not_compared() {
    let too_deep = format!("{}\"int\"{}", r#"{"type":"array","items":"#.repeat(200), "}".repeat(200));
    for schema in [
        proto("enum A { NONE = 0; } enum B { NONE = 0; }"),
        json!({"schemaType": "PROTOBUF", "schema": "edition = \"2023\"; message M { int64 id = 1; }"}),
        json!({"schemaType": "JSON", "schema": r#"{"$ref":"https://example.invalid/price"}"#}),
        json!({"schema": too_deep}),
    ] {
        let (mut api, text) = (importing(), schema["schema"].as_str().unwrap());
        assert_eq!(Api::default().register("a", &schema), 42201, "{text}");
        assert_eq!(api.register("a", &with(schema.clone(), "id", 7)), 7, "{text}");
        assert!(api.ask("GET /schemas/ids/7")["schema"].as_str().unwrap().ends_with(text));
        api.ask("DELETE /mode");
        let respelled = with(schema.clone(), "schema", text.replace('{', "{\n  "));
        assert!(api.register("a", &respelled) == 7 && api.send("POST /subjects/a", &respelled)["id"] == 7, "{text}");
        assert_eq!(api.register("a", &avro("int")), 42205);
        api.send("PUT /config/a", &json!({"compatibility": "NONE"}));
        assert_eq!(api.register("a", &avro("int")), 8);
    }
}

#[test]
fn an_import_without_its_format_or_its_references_takes_no_id() {
    for schema in [
        json!({"schema": proto("message M {}")["schema"]}),
        with(avro("int"), "schemaType", "PROTOBUF"),
        record("B", "A"),
        proto("import 'a.proto'; message M { A a = 1; }"),
        json!({"schemaType": "JSON", "schema": r#"{"$ref":"a.json"}"#}),
    ] {
        assert_eq!(importing().register("a", &with(schema.clone(), "id", 7)), 42201, "{schema}");
    }
}

#[test]
fn a_soft_deleted_version_is_imported_as_it_was_fetched() {
    let (mut api, fetched) =
        (importing(), json!({"subject": "a", "version": 2, "id": 7, "schema": "\"int\"", "ts": 1, "deleted": true}));
    assert_eq!([api.register("a", &fetched), api.register("a", &fetched)], [7, 7]);
    assert_eq!(
        [api.ask("GET /subjects"), api.ask("GET /subjects/a/versions?deletedOnly=true")],
        [json!([]), json!([2])]
    );
    assert_eq!(Api::default().register("a", &with(avro("int"), "deleted", true)), 42205);
}

#[test]
fn a_schema_is_found_by_the_guid_that_confluent_gave_it() {
    // The MD5 hashes of the texts.
    let (own, spaced, given) = (
        "ef524ea1-b91e-7317-3d93-8ade36c1db32",
        "2a09f513-6709-71c9-f439-b4179dd21393",
        "01234567-89ab-cdef-0123-456789abcdef",
    );
    let (mut api, schema) = (importing(), json!({"id": 7, "schema": "{\"type\": \"int\"}"}));
    let mut without_guid = api.clone();
    store(
        &mut without_guid,
        "a",
        7,
        Definition { format: Format::Avro, text: "\"int\"".into(), references: Vec::new() },
    );
    for mut api in [api.clone(), without_guid] {
        assert_eq!(api.ask(&format!("GET /schemas/guids/{spaced}")), 40403);
        api.register("a", &schema);
        for guid in [own, spaced] {
            assert_eq!(api.ask(&format!("GET /schemas/guids/{guid}")), with(avro("int"), "guid", guid));
        }
    }
    api.register("a", &with(schema, "guid", given));
    assert_eq!(api.ask(&format!("GET /schemas/guids/{given}/ids")), json!([{"context": ".", "id": 7}]));
    assert_eq!(api.register("b", &with(with(avro("long"), "id", 8), "guid", given)), 42205);
    api.register("hidden", &with(with(avro("long"), "id", 8), "guid", "00000000-0000-0000-0000-000000000008"));
    assert_eq!(api.ask("GET /schemas/guids/00000000-0000-0000-0000-000000000008"), 40403);
}
