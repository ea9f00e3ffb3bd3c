//! Seeded schemas and records. The oracle is the `boon` crate, which gets the original text.

use super::{schema, DRAFT_2020, DRAFT_7};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::{json, Value};

const SEEDS: u64 = 100;
const NAMES: &[&str] = &["a", "b", "ab"];

fn pick(rng: &mut StdRng, words: &[&'static str]) -> &'static str {
    words.choose(rng).unwrap()
}

fn record(rng: &mut StdRng, depth: u32) -> Value {
    match rng.gen_range(0..if depth == 0 { 4 } else { 9 }) {
        0 => Value::Null,
        1 => json!(rng.gen_range(0..4)),
        2 => json!(1.5),
        3 => json!(pick(rng, NAMES)),
        4 | 5 => (0..rng.gen_range(0..4)).map(|_| record(rng, depth - 1)).collect(),
        _ => (0..rng.gen_range(0..4)).map(|_| (pick(rng, NAMES), record(rng, depth - 1))).collect(),
    }
}

/// Has no `default` and no overlapping `oneOf`, where Confluent's rules are deliberately lenient.
fn keyword(rng: &mut StdRng, draft: &str, depth: u32) -> (&'static str, Value) {
    let child = |rng: &mut StdRng| match rng.gen_range(0..4) {
        0 => json!(rng.gen_bool(0.3)),
        count => (0..count).map(|_| keyword(rng, draft, depth - 1)).collect(),
    };
    let member = |rng: &mut StdRng| if rng.gen_bool(0.2) { json!({"$ref": "#"}) } else { child(rng) };
    let count = json!(rng.gen_range(1..3));
    match rng.gen_range(0..if depth == 0 { 9 } else { 22 }) {
        0 => ("type", json!(["null", pick(rng, &["integer", "number", "string", "array", "object"])])),
        1 => ("enum", json!([true, record(rng, 0)])),
        2 => (pick(rng, &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]), count),
        3 => (pick(rng, &["minLength", "maxLength", "minProperties", "maxProperties"]), count),
        4 => (pick(rng, &["minItems", "maxItems", "minContains", "maxContains"]), count),
        5 => ("required", json!([pick(rng, NAMES)])),
        6 => ("pattern", json!(pick(rng, NAMES))),
        7 => ("uniqueItems", json!(rng.gen_bool(0.5))),
        8 => ("dependentRequired", json!({pick(rng, NAMES): [pick(rng, NAMES)]})),
        9..=11 => (pick(rng, &["properties", "patternProperties"]), json!({pick(rng, NAMES): member(rng)})),
        12..=14 => (pick(rng, &["additionalProperties", "items", "additionalItems", "contains"]), member(rng)),
        15 => (if draft == DRAFT_7 { "items" } else { "prefixItems" }, json!([member(rng)])),
        16 => (pick(rng, &["allOf", "anyOf"]), json!([child(rng), child(rng)])),
        17 => ("oneOf", json!([{"type": "array", "items": member(rng)}, {"type": "object", "allOf": [child(rng)]}])),
        18 => (if draft == DRAFT_7 { "dependencies" } else { "dependentSchemas" }, json!({"a": child(rng)})),
        19 => (pick(rng, &["unevaluatedProperties", "unevaluatedItems", "propertyNames"]), child(rng)),
        20 => ("allOf", json!([{"if": {"required": [pick(rng, NAMES)]}, "then": child(rng), "else": child(rng)}])),
        _ => ("not", child(rng)),
    }
}

/// Removes a keyword or raises a number, at any depth.
fn mutate(rng: &mut StdRng, value: &mut Value) {
    match value {
        Value::Object(keywords) => {
            keywords.retain(|name, _| ["$schema", "type"].contains(&name.as_str()) || rng.gen_bool(0.85));
            keywords.values_mut().for_each(|value| mutate(rng, value));
        }
        Value::Array(items) => items.iter_mut().for_each(|value| mutate(rng, value)),
        Value::Number(_) if rng.gen_bool(0.2) => *value = json!(3),
        _ => {}
    }
}

fn oracle(schema: &Value, records: &[Value]) -> Vec<bool> {
    let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
    compiler.add_resource("schema:///", schema.clone()).unwrap();
    let root = compiler.compile("schema:///", &mut schemas).unwrap();
    records.iter().map(|record| schemas.validate(record, root).is_ok()).collect()
}

#[test]
fn a_compatible_reader_accepts_every_record_of_the_writer() {
    let mut widened = 0;
    for seed in 0..SEEDS {
        let rng = &mut StdRng::seed_from_u64(seed);
        let draft = pick(rng, &[DRAFT_7, DRAFT_2020]);
        let records: Vec<_> = (0..60).map(|_| record(rng, 2)).collect();
        let original: Value = (0..4).map(|_| keyword(rng, draft, 2)).chain([("$schema", json!(draft))]).collect();
        let mut variants = vec![original; 5];
        variants.iter_mut().for_each(|variant| mutate(rng, variant));
        let variants: Vec<_> = variants.iter().map(|variant| (schema(variant), oracle(variant, &records))).collect();
        let (first, valid) = &variants[0];
        for (record, valid) in records.iter().zip(valid) {
            assert_eq!(first.encode(&record.to_string()).is_ok(), *valid, "seed {seed}: {record} in {}", first.compact);
        }
        for (reader, read) in &variants {
            assert_eq!(reader.conflicts(reader), [], "seed {seed}");
            for (writer, written) in variants.iter().filter(|(writer, _)| reader.conflicts(writer).is_empty()) {
                let lost = (0..records.len()).find(|at| written[*at] && !read[*at]).map(|at| &records[at]);
                assert_eq!(lost, None, "seed {seed}: {} reads {}", reader.compact, writer.compact);
                widened += u64::from(read != written);
            }
        }
    }
    assert!(widened > SEEDS, "only {widened} compatible pairs differ");
}
