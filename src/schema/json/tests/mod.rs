//! The rules of JSON schemas, by example.

mod generated;

use super::*;
use serde_json::{json, Value};

const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

impl JsonSchema {
    fn conflicts(&self, writer: &JsonSchema) -> Vec<Violation> {
        self.incompatibilities(writer, &Interrupt::default())
    }
}

fn schema(value: &Value) -> JsonSchema {
    JsonSchema::parse(&value.to_string(), &[]).unwrap_or_else(|error| panic!("{value}: {error}"))
}

/// Definitions that each refer `width` times to the next one.
fn chain(length: usize, width: usize, last: Value) -> JsonSchema {
    let link = |index: usize| json!({"anyOf": vec![json!({"$ref": format!("#/x/{index}")}); width]});
    schema(&json!({"$ref": "#/x/0", "x": (1..=length).map(link).chain([last]).collect::<Value>()}))
}

#[test]
fn a_reader_may_be_wider_than_the_writer_but_not_narrower() {
    for line in include_str!("changes.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        for draft in [DRAFT_7, DRAFT_2020].into_iter().filter(|draft| cells[0] == "both" || draft.contains(cells[0])) {
            let [narrow, wide] = [cells[1], cells[2]].map(|text| {
                let mut value: Value = serde_json::from_str(text).unwrap();
                value["$schema"] = json!(draft);
                schema(&value)
            });
            assert_eq!(wide.conflicts(&narrow), [], "{line}");
            let found = narrow.conflicts(&wide);
            let expected = match cells[3..] {
                [field, rule] => found.first().is_some_and(|first| first.field == field && first.rule.contains(rule)),
                _ => found.is_empty(),
            };
            assert!(expected, "{line}: {found:?}");
        }
    }
}

#[test]
fn a_large_union_of_events_can_grow() {
    let event = |kind| json!({"type": "object", "properties": {"kind": {"const": kind}, "at": {"type": "string"}}});
    let union = |count| schema(&json!({"oneOf": (0..count).map(event).collect::<Value>()}));
    assert_eq!(union(101).conflicts(&union(100)), []);
}

#[test]
fn references_are_found_by_name_or_id_and_are_compared() {
    for target in ["price.json", "https://example.invalid/price"] {
        let [narrow, wide] = ["integer", "number"].map(|name| {
            let price = json!({"$id": "https://example.invalid/price", "type": name}).to_string();
            let root = json!({"$id": "urn:order", "properties": {"price": {"$ref": target}}}).to_string();
            JsonSchema::parse(&root, &[Referenced { name: "price.json", text: &price }]).unwrap()
        });
        assert_eq!(wide.conflicts(&narrow), []);
        assert_eq!(narrow.conflicts(&wide)[0].field, "price");
        assert_eq!(narrow.encode(r#"{"price":1.5}"#).unwrap_err().field, "price");
    }
}

#[test]
fn a_reference_is_never_loaded() {
    let path = std::env::temp_dir().join(format!("balsa-json-schema-{}.json", std::process::id()));
    std::fs::write(&path, "{}").unwrap();
    let parsed = JsonSchema::parse(&json!({"$ref": format!("file://{}", path.display())}).to_string(), &[]);
    std::fs::remove_file(path).unwrap();
    assert!(parsed.is_err_and(|error| error.rule.contains("among its references")));
}

#[test]
fn invalid_and_oversized_schemas_are_refused() {
    for (value, message) in [
        (json!(1), "an object or a boolean"),
        (json!({"properties": {"a": {"type": "text"}}}), "properties.a.type: must be"),
        (json!({"anyOf": [{"minLength": -1}]}), "anyOf[0].minLength: must be"),
        (json!({"multipleOf": 0}), "positive"),
        (json!({"allOf": [{"$ref": "#"}]}), "cycle"),
        (json!({"$serde_json::private::RawValue": "{}"}), "reserved"),
        (json!({"pattern": "a".repeat(4097)}), "the limit is 4096"),
        (json!({"allOf": vec![true; 20_000]}), "the limit is 20000"),
        ((0..NESTING_MAX).fold(json!({}), |inner, _| json!({"not": inner})), "nesting"),
    ] {
        let error = JsonSchema::parse(&value.to_string(), &[]).err().expect(message);
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[test]
fn deep_and_exponential_checks_are_refused() {
    let [narrow, wide] = [1, 2].map(|maximum| chain(150, 1, json!({"maximum": maximum})));
    assert!(narrow.encode("3").unwrap_err().rule.contains("depth"));
    assert!(narrow.conflicts(&wide)[0].rule.contains("depth"));
    assert!(chain(30, 2, json!(false)).encode("3").unwrap_err().rule.contains("steps"));
    let union = json!({"anyOf": [{"pattern": "a".repeat(4000)}, {"pattern": "b".repeat(4000)}]});
    let cases = schema(&json!({"allOf": vec![union; 30]}));
    assert!(schema(&json!({"maxLength": 1})).conflicts(&cases)[0].rule.contains("steps"));
}

#[test]
fn the_deepest_allowed_input_fits_the_stack() {
    let nested = |last| schema(&(1..NESTING_MAX).fold(last, |inner, _| json!({"additionalProperties": inner})));
    let [narrow, wide] = [1, 2].map(|maximum| nested(json!({"maximum": maximum})));
    assert_eq!(wide.conflicts(&narrow), []);
    let record = |depth| (0..depth).fold(json!(2), |inner, _| json!({"a": inner})).to_string();
    assert_eq!(narrow.encode(&record(63)).unwrap_err().field, ["a"; 63].join("."));
    let tree = schema(&json!({"type": "object", "properties": {"a": {"$ref": "#"}}}));
    assert_eq!(tree.encode(&record(64)).unwrap_err().field, ["a"; 64].join("."));
}

#[test]
fn only_normalization_reorders_keys_and_nothing_changes_numbers() {
    let text = "{ \"z\": \"\\u0061 \\\" \\\\\",\n \"a\": [ 1.10, 123456789012345678901234567890 ] }";
    let compact = r#"{"z":"\u0061 \" \\","a":[1.10,123456789012345678901234567890]}"#;
    let schema = JsonSchema::parse(text, &[]).unwrap();
    assert_eq!(schema.canonical(false), compact);
    assert_eq!(schema.canonical(true), r#"{"a":[1.10,123456789012345678901234567890],"z":"a \" \\"}"#);
    assert_eq!(schema.decode(text.as_bytes()).unwrap(), compact);
    assert_eq!(schema.encode(text).unwrap(), compact.as_bytes());
    for invalid in [&b""[..], b"1 2", b"]", b"\"\xff\"", b"\"\n\"", &[b'['; 10_000]] {
        assert!(schema.decode(invalid).is_err());
    }
}

#[test]
fn a_record_that_does_not_fit_is_refused_by_field() {
    let line =
        json!({"properties": {"price": {"multipleOf": 0.01}}, "required": ["price"], "additionalProperties": false});
    let order = schema(&json!({"properties": {"lines": {"items": line}}}));
    let encode = |line| order.encode(&json!({"lines": [{"price": 19.99}, line]}).to_string());
    assert!(encode(json!({"price": 0.07})).is_ok());
    assert_eq!(encode(json!({"price": 0.001})).unwrap_err().field, "lines[1].price");
    assert_eq!(encode(json!({})).unwrap_err().field, "lines[1].price");
    assert_eq!(encode(json!({"price": 1, "tax": 1})).unwrap_err().field, "lines[1].tax");
}

#[test]
fn draft_4_has_boolean_exclusive_bounds() {
    let positive = schema(&json!({"$schema": DRAFT_7.replace('7', "4"), "minimum": 0, "exclusiveMinimum": true}));
    assert!(positive.encode("0").is_err() && positive.encode("1").is_ok());
}

#[test]
fn an_unsupported_pattern_prevents_only_encoding() {
    let error = schema(&json!({"pattern": "^(?!a)"})).encode(r#""b""#).unwrap_err();
    assert!(error.rule.contains("^(?!a)"), "{error}");
}

#[test]
fn a_duplicate_key_is_refused() {
    let schema = schema(&json!({"properties": {"id": {"type": "integer"}}}));
    for (record, field) in [(r#"{"id":"x","id":1}"#, "id"), (r#"{"a":[{"b":1},{"b":1,"\u0062":1}]}"#, "a[1].b")] {
        assert_eq!(schema.encode(record), Err(Violation::new(field, "duplicate key")));
        assert!(schema.decode(record.as_bytes()).is_ok());
    }
    assert!(schema.encode(r#"{"a":{"a":"a","b":[]},"b":"\",\"b\":\\"}"#).is_ok());
}

#[test]
fn a_large_integer_keeps_its_digits() {
    for number in ["9007199254740993.0", "-9223372036854775809"] {
        assert_eq!(schema(&json!({"type": "integer"})).encode(number).unwrap(), number.as_bytes());
    }
}

#[test]
fn what_confluent_does_not_look_at_is_no_error() {
    for value in [
        json!({"id": "#node", "type": "object", "properties": {"a": {"$ref": "#node"}}}),
        json!({"$defs": {"description": "parts"}, "properties": {"a": {"type": "object"}}}),
        json!({"definitions": {"old": {"$ref": "#/definitions/gone"}}, "properties": {"a": {"type": "object"}}}),
        json!({"properties": {"a": {"allOf": [{"$ref": DRAFT_7}, {"type": "object"}]}}}),
        json!({"$id": "urn:shop:order", "properties": {"a": {"$id": "/properties/a", "type": "object"}}}),
    ] {
        assert!(
            schema(&value).encode(r#"{"a":{}}"#).is_ok() && schema(&value).encode(r#"{"a":1}"#).is_err(),
            "{value}"
        );
    }
    for (target, lacks_reference) in [("#/definitions/gone", false), ("other.json", true)] {
        let used = json!({"$ref": "#/definitions/old", "definitions": {"old": {"$ref": target}}});
        let violation = JsonSchema::parse(&used.to_string(), &[]).err().expect(target);
        assert_eq!(violation.lacks_reference, lacks_reference, "{target}");
    }
}

#[test]
fn a_record_can_meet_a_hundred_patterns_with_unicode_classes() {
    let names = || (0..100).map(|number| format!("p{number}"));
    let pattern = |name: &str| json!({"pattern": format!(r"^[\p{{L}}\p{{N}} ]{{1,255}}$|^{name}!")});
    let schema = schema(&json!({"properties": names().map(|name| (name.clone(), pattern(&name))).collect::<Value>()}));
    let record = |text: &str| names().map(|name| (name, text)).collect::<Value>().to_string();
    assert!(schema.encode(&record(&"Å".repeat(255))).is_ok());
    assert!(schema.encode(&record(&"Å".repeat(256))).unwrap_err().rule.contains("pattern"));
}

#[test]
fn matching_a_pattern_counts_as_the_work_that_it_is_and_can_be_interrupted() {
    let [reader, writer] = ["integer", "string"].map(|kind| {
        let patterns: Value = (0..200).map(|number| (format!("(a*){{190}}b{number}"), json!({"type": kind}))).collect();
        schema(&json!({"patternProperties": patterns, "properties": {"a".repeat(1000): {}}}))
    });
    assert!(reader.conflicts(&writer)[0].rule.contains("steps"));
    assert!(reader.incompatibilities(&writer, &Interrupt::when(|| true))[0].rule.contains("interrupted"));
    let slow = schema(&json!({"pattern": "(a*){5000}b"}));
    assert!(slow.encode(&json!("a".repeat(10_000)).to_string()).unwrap_err().rule.contains("steps"));
}

impl JsonSchema {
    fn encode(&self, json: &str) -> Result<Vec<u8>, Violation> {
        self.encode_until(json, &Interrupt::default())
    }
}
