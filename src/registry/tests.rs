//! The rules of the REST API, on a registry in memory.

mod migration;

use super::reads::Reader;
use super::request::{self, Request};
use super::rules;
use super::state::{Change, Registry};
use super::{Code, RegistryError, Result};
use balsa_common::ids::NodeId;
use balsa_schema::{Interrupt, REFERENCES_MAX, SCHEMA_BYTES_MAX};
use balsa_server::service::{Cause, ServiceError};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{json, Value};
use std::collections::BTreeMap;

#[derive(Clone, Default)]
struct Api(Registry);

impl Api {
    /// `line` has the method and the path. The caller may not list the subject `hidden`.
    fn call(&mut self, line: &str, body: &Value) -> Result<Value> {
        let (method, path) = line.split_once(' ').unwrap();
        let ((request, options), interrupt) =
            (request::parse(method, path, body.to_string().as_bytes())?, &Interrupt::default());
        match (request, options) {
            (Request::Read(read), options) => {
                let text = Reader { registry: &self.0, options: &options, may: &|_, name| name != "hidden", interrupt }
                    .answer(&read)?;
                Ok(serde_json::from_str(&text).unwrap_or(Value::String(text)))
            }
            (Request::Write(write), options) => {
                let decision = rules::decide(&self.0, &write, &options, interrupt)?;
                let (changes, response) = decision.complete(&self.0, || Ok(self.0.highest_id() + 1))?;
                changes.into_iter().for_each(|change| self.0.apply(change));
                Ok(response)
            }
        }
    }

    /// The response, or the error code.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        self.call(line, body).unwrap_or_else(|error| json!(error.code as u16))
    }

    fn ask(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// The id, or the error code.
    fn register(&mut self, subject: &str, schema: &Value) -> Value {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), schema);
        response.get("id").unwrap_or(&response).clone()
    }

    /// Each subject has one Avro primitive per version.
    fn with(versions: &[(&str, &str)]) -> Api {
        let mut api = Api::default();
        for (subject, kind) in versions {
            api.call(&format!("POST /subjects/{subject}/versions"), &avro(kind)).unwrap();
        }
        api
    }
}

fn avro(primitive: &str) -> Value {
    json!({"schema": json!(primitive).to_string()})
}

fn record(name: &str, field_type: &str) -> Value {
    json!({"schema": json!({"type": "record", "name": name, "fields": [{"name": "amount", "type": field_type}]}).to_string()})
}

/// A record that contains the latest version of the subject and type `inner`.
fn wrapper(name: &str, inner: &str) -> Value {
    with(record(name, inner), "references", json!([{"name": inner, "subject": inner, "version": -1}]))
}

fn with(mut body: Value, field: &str, value: impl Into<Value>) -> Value {
    body[field] = value.into();
    body
}

#[test]
fn a_schema_has_one_id_and_registering_it_again_changes_nothing() {
    let mut api = Api::with(&[("a", "int"), ("a", "long"), ("dir%2Fb", "long")]);
    assert_eq!(api.register("a", &json!({"schema": " \"int\" ", "schemaType": "AVRO", "id": -1, "version": 0})), 1);
    assert_eq!(api.ask("GET /subjects/a/versions"), json!([1, 2]));
    let latest = json!({"subject": "a", "version": 2, "id": 2, "schema": "\"long\""});
    for version in ["2", "latest", "-1"] {
        assert_eq!(api.ask(&format!("GET /subjects/a/versions/{version}")), latest);
    }
    assert_eq!(api.send("POST /subjects/a?normalize=False&deleted=False", &avro("long")), latest);
    assert_eq!(api.send("POST /subjects/a", &avro("string")), 40403);
    assert_eq!(api.ask("GET /subjects/:.:a/versions/1/schema"), "int");
    assert_eq!(api.ask("GET /schemas/ids/1?subject=other&fetchMaxId=true"), with(avro("int"), "maxId", 2));
    assert_eq!(api.ask("GET /schemas/ids/2/subjects"), json!(["a", "dir/b"]));
    assert_eq!(api.ask("GET /schemas/ids/2/versions?offset=1"), json!([{"subject": "dir/b", "version": 1}]));
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    // An int can be read as a long, and a long as a double. None of them is compatible with a string.
    for (level, widens, narrows, is_transitive) in [
        ("NONE", true, true, false),
        ("BACKWARD", true, false, false),
        ("BACKWARD_TRANSITIVE", true, false, true),
        ("FORWARD", false, true, false),
        ("FORWARD_TRANSITIVE", false, true, true),
        ("FULL", false, false, false),
        ("FULL_TRANSITIVE", false, false, true),
    ] {
        let mut api = Api::with(&[("one", "long"), ("two", "string")]);
        api.send("PUT /config", &json!({"compatibility": "none"}));
        assert_eq!(api.register("two", &avro("long")), 1);
        api.send("PUT /config", &json!({"compatibility": level}));
        assert_eq!(api.clone().register("one", &avro("double")), if widens { 3 } else { 409 }, "{level}");
        assert_eq!(api.clone().register("one", &avro("int")), if narrows { 3 } else { 409 }, "{level}");
        let check = "POST /compatibility/subjects/two/versions";
        assert_eq!(api.send(check, &avro("long"))["is_compatible"], !is_transitive, "{level}");
        api.ask("DELETE /subjects/two/versions/1");
        assert_eq!(api.send(check, &avro("long"))["is_compatible"], true, "{level} ignores deleted versions");
    }
}

#[test]
fn a_refusal_names_the_version_and_the_field() {
    let (mut api, changed) = (Api::default(), record("R", "string"));
    let check = "POST /compatibility/subjects/a/versions/latest?verbose=True";
    assert_eq!(api.send(check, &changed), json!({"is_compatible": true, "messages": []}));
    api.register("a", &record("R", "int"));
    let refusal = api.call("POST /subjects/a/versions", &changed).unwrap_err().message;
    for text in [refusal, api.send(check, &changed)["messages"].to_string()] {
        assert!(text.contains("version 1") && text.contains("amount"), "{text}");
    }
}

#[test]
fn deletion_is_soft_first_and_frees_no_id() {
    let mut api = Api::with(&[("a", "int"), ("a", "long")]);
    api.send("PUT /config/a", &json!({"compatibility": "FULL"}));
    for (line, expected) in [
        ("DELETE /subjects/a?permanent=true", json!(40405)),
        ("DELETE /subjects/a/versions/2?permanent=true", json!(40407)),
        ("DELETE /subjects/a/versions/latest", json!(2)),
        ("DELETE /subjects/a/versions/2", json!(40406)),
        ("GET /subjects/a/versions/2", json!(40402)),
        ("GET /subjects/a/versions/latest/schema", json!("int")),
        ("GET /subjects/a/versions/2/schema?deleted=true", json!("long")),
        ("GET /subjects/a/versions?deletedOnly=true", json!([2])),
        ("GET /config/a", json!({"compatibilityLevel": "FULL"})),
        ("DELETE /subjects/a", json!([1])),
        ("DELETE /subjects/a", json!(40404)),
        ("GET /config/a", json!(40408)),
        ("GET /subjects", json!([])),
        ("GET /subjects?deleted=true", json!(["a"])),
        ("GET /schemas/ids/2", avro("long")),
    ] {
        assert_eq!(api.ask(line), expected, "{line}");
    }
    let mut revived = api.clone();
    assert_eq!(revived.register("a", &avro("int")), 1);
    assert_eq!(revived.ask("GET /subjects/a/versions"), json!([3]));
    assert_eq!(api.ask("DELETE /subjects/a?permanent=true"), json!([1, 2]));
    assert_eq!(api.ask("GET /schemas/ids/2"), 40403);
    assert_eq!(api.register("a", &avro("string")), 3);
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let mut api = Api::default();
    assert_eq!(api.register("B", &wrapper("B", "A")), 42201);
    api.register("A", &record("A", "int"));
    assert_eq!(api.register("B", &wrapper("B", "A")), 2);
    assert_eq!(api.clone().register("C", &wrapper("C", "B")), 3);
    assert_eq!(api.ask("GET /schemas/ids/2")["references"][0]["version"], 1);
    assert_eq!(api.ask("GET /subjects/A/versions/1/referencedby"), json!([2]));
    assert_eq!(api.ask("DELETE /subjects/A"), 42206);
    api.ask("DELETE /subjects/B");
    assert_eq!(api.ask("DELETE /subjects/A"), json!([1]));
    assert_eq!(api.ask("DELETE /subjects/A?permanent=true"), 42206);
    api.ask("DELETE /subjects/B?permanent=true");
    assert_eq!(api.ask("DELETE /subjects/A?permanent=true"), json!([1]));
}

#[test]
fn an_avro_schema_that_reaches_two_versions_of_a_type_can_only_be_imported_and_is_not_decoded() {
    let mut api = Api::default();
    api.register("A", &record("A", "int"));
    api.register("B", &wrapper("B", "A"));
    api.register("A", &record("A", "long"));
    api.register("C", &wrapper("C", "A"));
    api.register("copy", &record("A", "int"));
    let root = |to: [(&str, &str, u32); 2]| {
        let to = to.map(|(name, subject, version)| json!({"name": name, "subject": subject, "version": version}));
        with(record("Root", "B"), "references", json!(to))
    };
    let b = ("B", "B", 1);
    for ambiguous in [[b, ("A", "A", 2)], [("A", "A", 2), b], [b, ("C", "C", 1)]].map(root) {
        let mut api = api.clone();
        assert_eq!(api.register("root", &ambiguous), 42201);
        assert_eq!(api.send("POST /compatibility/subjects/root/versions", &ambiguous), 42201);
        api.send("PUT /mode/root", &json!({"mode": "IMPORT"}));
        assert_eq!(api.register("root", &with(ambiguous, "id", 9)), 9);
        assert_eq!(api.ask("GET /schemas/ids/9/resolved"), 42205);
    }
    assert_eq!(api.register("root", &root([b, ("A", "copy", 1)])), 5);
    let resolved = api.ask("GET /schemas/ids/5/resolved")["references"].take();
    assert_eq!(Vec::from_iter(resolved.as_array().unwrap().iter().map(|it| &it["name"])), ["A", "B"]);
}

#[test]
fn other_formats_use_the_version_that_the_schema_itself_refers_to() {
    let mut api = Api::default();
    let schema = |text: &str, references| json!({"schemaType": "JSON", "schema": text, "references": references});
    let to = |name: &str, version: u32| json!({"name": format!("{name}.json"), "subject": name, "version": version});
    api.register("a", &schema(r#"{"type":"integer"}"#, vec![]));
    api.register("a", &schema(r#"{"type":"number"}"#, vec![]));
    api.register("b", &schema(r#"{"$ref":"a.json"}"#, vec![to("a", 1)]));
    assert_eq!(api.register("root", &schema(r#"{"$ref":"b.json"}"#, vec![to("b", 1), to("a", 2)])), 4);
    assert_eq!(api.ask("GET /schemas/ids/4/resolved")["references"][0]["schema"], r#"{"type":"number"}"#);
}

#[test]
fn decoding_needs_permission_for_indirect_references() {
    let mut api = Api::default();
    api.register("hidden", &record("hidden", "int"));
    api.register("B", &wrapper("B", "hidden"));
    assert_eq!(api.register("C", &wrapper("C", "B")), 3);
    assert_eq!(api.ask("GET /schemas/ids/3/resolved"), 40301);
}

#[test]
fn a_reserved_id_accepts_only_its_own_schema() {
    let (mut source, mut api) = (Api::with(&[("x", "string"), ("y", "long")]), Api::with(&[("a", "int")]));
    let [string, long] =
        [1, 2].map(|id| source.ask(&format!("GET /schemas/ids/{id}/fingerprint"))["fingerprint"].take());
    for (ids, refusal) in [
        (json!({"1": string, "3": long}), Some(409)),
        (json!({"0": long}), Some(400)),
        (json!({"2": "short"}), Some(400)),
        (json!({"2": long}), None),
        (json!({"2": long}), None),
        (json!({"2": string}), Some(409)),
    ] {
        assert_eq!(api.send("POST /schemas/reserved", &json!({"ids": ids})).as_u64(), refusal, "{ids}");
    }
    assert_eq!(api.ask("GET /schemas/ids/2"), 40403);
    assert_eq!(api.ask("GET /schemas/ids/3/fingerprint"), json!({"fingerprint": null, "registered": false}));
    api.send("PUT /mode/b", &json!({"mode": "IMPORT"}));
    assert_eq!(api.register("b", &with(avro("string"), "id", 2)), 42205);
    assert_eq!(api.register("b", &with(avro("long"), "id", 2)), 2);
}

#[test]
fn an_import_cannot_change_an_id_through_its_references() {
    let mut api = Api::default();
    api.register("A", &record("A", "int"));
    assert_eq!(api.register("B", &wrapper("B", "A")), 2);
    for path in ["B", "B?permanent=true", "A", "A?permanent=true"] {
        api.ask(&format!("DELETE /subjects/{path}"));
    }
    api.register("A", &record("A", "string"));
    api.register("moved", &record("A", "int"));
    api.send("PUT /mode/B", &json!({"mode": "IMPORT"}));
    let original = with(wrapper("B", "A"), "id", 2);
    assert_eq!(api.register("B", &original), 42205);
    let moved = json!([{"name": "A", "subject": "moved", "version": 1}]);
    assert_eq!(api.register("B", &with(original, "references", moved)), 2);
}

#[test]
fn the_format_of_fingerprints_is_stable() {
    let mut api = Api::default();
    api.register("A", &record("A", "int"));
    api.register("B", &wrapper("B", "A"));
    let hash = |head: &str, id| blake3::hash((head.to_owned() + &api.0.definition(id).unwrap().text).as_bytes());
    let outer = hash(&format!(r#"["AVRO",[["A","{}"]]]"#, hash(r#"["AVRO",[]]"#, 1)), 2);
    assert_eq!(api.0.fingerprint(2), Some(&outer.to_string()));
}

#[test]
fn references_within_a_subject_do_not_prevent_its_deletion() {
    let mut api = Api::default();
    api.send("PUT /config", &json!({"compatibility": "NONE"}));
    api.register("A", &record("A", "int"));
    assert_eq!(api.register("A", &wrapper("B", "A")), 2);
    assert_eq!(api.ask("DELETE /subjects/A/versions/1"), 42206);
    let mut shared = api.clone();
    assert_eq!(shared.register("B", &api.ask("GET /schemas/ids/2")), 2);
    assert_eq!(shared.ask("DELETE /subjects/A"), 42206);
    assert_eq!(api.ask("DELETE /subjects/A"), json!([1, 2]));
    assert_eq!(api.ask("DELETE /subjects/A?permanent=true"), json!([1, 2]));
}

#[test]
fn an_avro_schema_that_embeds_its_references_is_the_registered_one() {
    let embedding = |name: &str, kind: &str| {
        let inner = json!({"type": "record", "name": name, "fields": [{"name": "amount", "type": kind}]});
        let fields = json!([{"name": "amount", "type": inner}]);
        json!({"schema": json!({"type": "record", "name": "B", "namespace": "shop", "fields": fields}).to_string()})
    };
    let mut api = Api::default();
    api.register("shop.A", &record("shop.A", "int"));
    assert_eq!(api.register("b", &wrapper("shop.B", "shop.A")), 2);
    assert_eq!(api.send("POST /subjects/b", &embedding("A", "int"))["id"], 2);
    assert_eq!(api.register("b", &embedding("A", "int")), 2);
    for other in [embedding("A", "long"), embedding("bank.A", "int"), record("shop.A", "int")] {
        assert_eq!(api.send("POST /subjects/b", &other), 40403, "{other}");
    }
}

#[test]
fn a_failed_write_names_the_missing_nodes_and_its_outcome() {
    let (what, missing) = (String::from("the registry"), vec![NodeId(2), NodeId(3)]);
    let refused = Cause::NoQuorum { what: what.clone(), missing: missing.clone() };
    let unknown = Cause::Unknown { what, reason: "timed out".into(), missing };
    for (cause, code, outcome) in [
        (refused, Code::Unavailable, "no majority; this attempt changed nothing"),
        (unknown, Code::TimedOut, "may have happened"),
    ] {
        let error = RegistryError::from(ServiceError::from(cause)).with_outcome();
        assert_eq!(error.code, code);
        assert!(error.message.contains("nodes 2, 3") && error.message.contains(outcome), "{error}");
    }
}

#[test]
fn an_import_keeps_ids_and_versions_but_overwrites_nothing() {
    let (mut api, import) = (Api::with(&[("a", "int")]), json!({"mode": "IMPORT"}));
    let at = |kind: &str, id: u32, version: u32| with(with(avro(kind), "id", id), "version", version);
    assert_eq!(api.register("b", &at("long", 70, 7)), 42205);
    assert_eq!(api.send("PUT /mode", &import), 42205);
    assert_eq!(api.send("PUT /mode?force=true", &import), import);
    api.ask("DELETE /subjects/a");
    api.ask("DELETE /subjects/a?permanent=true");
    for (schema, expected) in [
        (at("long", 70, 7), 70),
        (at("long", 70, 7), 70),
        (at("string", 30, 3), 30),
        (at("double", 70, 8), 42205),
        (at("double", 80, 7), 42205),
        (at("double", 1, 8), 42205),
        (avro("double"), 42205),
    ] {
        assert_eq!(api.register("b", &schema), expected, "{schema}");
    }
    assert_eq!(api.ask("DELETE /mode"), import);
    assert_eq!(api.register("b", &avro("double")), 71);
    assert_eq!(api.ask("GET /subjects/b/versions"), json!([3, 7, 8]));
}

#[test]
fn read_only_mode_refuses_changes_but_not_known_schemas() {
    let mut api = Api::with(&[("a", "int")]);
    api.send("PUT /mode", &json!({"mode": "READONLY"}));
    assert_eq!(api.ask("GET /mode/a?defaultToGlobal=true")["mode"], "READONLY");
    assert_eq!(api.register("a", &avro("int")), 1);
    assert_eq!(api.register("a", &avro("long")), 42205);
    assert_eq!(api.ask("DELETE /subjects/a"), 42205);
    assert_eq!(api.send("PUT /config/a", &json!({"compatibility": "NONE"})), 42205);
    api.send("PUT /mode/a", &json!({"mode": "READWRITE"}));
    assert_eq!(api.register("a", &avro("long")), 2);
    api.send("PUT /mode", &json!({"mode": "READONLY_OVERRIDE"}));
    assert_eq!(api.register("a", &avro("double")), 42205);
}

#[test]
fn subjects_inherit_each_setting_that_they_do_not_set() {
    let mut api = Api::default();
    assert_eq!(api.ask("GET /config/a?defaultToGlobal=true"), json!({"compatibilityLevel": "BACKWARD"}));
    api.send("PUT /config", &json!({"normalize": true}));
    api.send("PUT /config", &json!({"compatibility": "FULL"}));
    api.send("PUT /config/a", &json!({"compatibility": "NONE"}));
    for text in [r#"{"type":"string","title":"t"}"#, r#"{"title":"t","type":"string"}"#] {
        assert_eq!(api.register("a", &json!({"schemaType": "JSON", "schema": text})), 1);
    }
    assert_eq!(api.ask("DELETE /config/a"), json!({"compatibilityLevel": "NONE", "normalize": true}));
    assert_eq!(api.ask("GET /config/a?defaultToGlobal=true")["compatibilityLevel"], "FULL");
}

#[test]
fn a_serialized_protobuf_schema_is_the_same_schema() {
    let mut api = Api::default();
    api.register("a", &json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message M { int32 n = 1; }"}));
    let serialized = api.ask("GET /schemas/ids/1?format=serialized");
    assert_ne!(serialized, api.ask("GET /schemas/ids/1"));
    assert_eq!(api.register("a", &serialized), 1);
}

#[test]
fn lists_are_filtered_before_they_are_paged() {
    let mut api = Api::with(&[("a", "int"), ("hidden", "int"), ("x1", "int"), ("x1", "long"), ("x2", "int")]);
    assert_eq!(api.ask("GET /subjects?subjectPrefix=:*:&limit=-1"), json!(["a", "x1", "x2"]));
    assert_eq!(api.ask("GET /subjects?offset=1&limit=1"), json!(["x1"]));
    assert_eq!(api.ask("GET /contexts/./subjects/?subjectPrefix=x"), json!(["x1", "x2"]));
    assert_eq!(api.ask("GET /schemas/ids/1/subjects"), json!(["a", "x1", "x2"]));
    assert_eq!(
        api.ask("GET /schemas?latestOnly=true&offset=1&limit=1"),
        json!([api.ask("GET /subjects/x1/versions/2")])
    );
}

#[test]
fn invalid_and_unsupported_requests_are_refused_with_their_codes() {
    let (mut api, register) = (Api::with(&[("a", "int")]), "POST /subjects/a/versions");
    let references = vec![json!({"name": "a", "subject": "a", "version": 1}); REFERENCES_MAX + 1];
    for (line, body, code) in [
        ("GET /subjects/b/versions", Value::Null, 40401),
        ("GET /subjects/a/versions/0", Value::Null, 42202),
        ("GET /subjects/a%00/versions", Value::Null, 42208),
        ("GET /subjects/:.staging:a/versions", Value::Null, 42208),
        ("GET /schemas/ids/1?subject=:.staging:", Value::Null, 42208),
        ("GET /contexts/.staging/subjects", Value::Null, 42208),
        ("GET /schemas/ids/1?format=resolved", Value::Null, 400),
        ("GET /associations/resources/-/orders", Value::Null, 404),
        ("GET /mode/a", Value::Null, 40409),
        ("DELETE /subjects/a?permanent=yes", Value::Null, 400),
        ("DELETE /subjects", Value::Null, 405),
        ("PUT /config", json!({"compatibility": "SIDEWAYS"}), 42203),
        ("PUT /config/a", json!({"alias": "b"}), 42205),
        ("PUT /mode", json!({"mode": "OFF"}), 42204),
        (register, json!([]), 400),
        (register, avro("integer"), 42201),
        (register, with(avro("long"), "schemaType", "XML"), 42201),
        (register, with(avro("long"), "version", 5), 42201),
        (register, with(avro("long"), "references", references), 42201),
        (register, with(avro("long"), "ruleSet", json!({"domainRules": [{"name": "encrypt"}]})), 42205),
        (register, with(avro("long"), "metadata", json!({"properties": {"owner": "ann"}})), 42205),
        (register, json!({"schema": " ".repeat(SCHEMA_BYTES_MAX + 1)}), 42209),
    ] {
        assert_eq!(api.send(line, &body), code, "{line} {:.200}", body.to_string());
    }
    assert_eq!(api.register("a", &with(avro("long"), "ruleSet", json!({"domainRules": []}))), 2);
}

#[test]
fn a_body_with_too_many_values_is_refused_even_if_they_are_ignored() {
    let with_values = |count: usize| with(avro("int"), "ts", vec![0; count]);
    assert_eq!(Api::default().register("s", &with_values(99_000)), 1);
    assert_eq!(Api::default().register("s", &with_values(100_000)), 413);
}

#[test]
fn a_decision_survives_only_changes_to_unrelated_subjects() {
    let mut before = Api::default();
    before.register("A", &record("A", "int"));
    let parsed = request::parse("POST", "/subjects/B/versions", wrapper("B", "A").to_string().as_bytes());
    let Ok((Request::Write(write), options)) = parsed else { panic!("not a write") };
    let decision = rules::decide(&before.0, &write, &options, &Interrupt::default()).unwrap();
    for (line, body, survives) in [
        ("POST /subjects/C/versions", avro("int"), true),
        ("POST /subjects/B/versions", avro("int"), false),
        ("DELETE /subjects/A", Value::Null, false),
        ("PUT /config", json!({"compatibility": "FULL"}), false),
        ("PUT /mode", json!({"mode": "READONLY"}), false),
    ] {
        let mut now = before.clone();
        now.call(line, &body).unwrap();
        assert_eq!(decision.survives(&before.0, &now.0), survives, "{line}");
    }
}

#[test]
fn no_sequence_of_requests_changes_an_id_or_breaks_a_reference() {
    for seed in 0..8 {
        let (mut random, mut api, mut known) = (StdRng::seed_from_u64(seed), Api::default(), BTreeMap::new());
        for _ in 0..150 {
            let [name, other] = [(); 2].map(|()| *["A", "B", "C"].choose(&mut random).unwrap());
            let schema = record(name, ["int", "long", "string"].choose(&mut random).unwrap());
            let (number, flag) = (random.gen_range(1..5_u32), random.gen_bool(0.5));
            let mode = if flag { "IMPORT" } else { "READWRITE" };
            match random.gen_range(0..7) {
                0 | 1 => api.register(name, &schema),
                2 => api.register(name, &wrapper(name, other)),
                3 => api.register(name, &with(schema, "id", number)),
                4 => api.ask(&format!("DELETE /subjects/{name}?permanent={flag}")),
                5 => api.ask(&format!("DELETE /subjects/{name}/versions/{number}?permanent={flag}")),
                _ => api.send("PUT /mode?force=true", &json!({"mode": mode})),
            };
            let registry = &api.0;
            for version in registry.subjects("").flat_map(|subject| registry.versions(subject, true)) {
                let first = known.entry(version.id).or_insert_with(|| version.definition.clone());
                assert_eq!(registry.definition(version.id), Some(&*first), "seed {seed}");
                let mut references = version.definition.references.iter();
                assert!(references.all(|to| registry.version(&to.subject, to.version).is_some()), "seed {seed}");
            }
        }
    }
}

#[test]
fn the_format_of_changes_is_stable() {
    for record in [
        r#"{"change":"register","subject":"a","version":1,"id":2,"definition":{"format":"JSON","text":"{}","references":[{"name":"n","subject":"b","version":3}]}}"#,
        r#"{"change":"register","subject":"a","version":1,"id":2,"definition":{"format":"JSON","text":"{}"},"guid":"00000000-0000-0000-0000-000000000001"}"#,
        r#"{"change":"reserve","id":2,"fingerprint":"0a"}"#,
        r#"{"change":"delete","subject":"a","versions":[1],"permanent":false}"#,
        r#"{"change":"set_config","subject":null,"config":{"compatibility":"FULL_TRANSITIVE","normalize":true}}"#,
        r#"{"change":"set_mode","subject":"a","mode":"READONLY"}"#,
    ] {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Change>(record).unwrap()).unwrap(), record);
    }
}
