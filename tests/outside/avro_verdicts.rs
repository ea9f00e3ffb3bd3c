//! Compares Avro's validity, compatibility and canonical text with the Java library's, on generated pairs of schemas.

use crate::support::{in_repository, printed, said, tools};
use balsa::schema::{Format, Schema};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::process::Command;

const PAIRS: usize = 10_000;
const OTHER_MEANING: &str = "LOGICAL_TYPE_MISMATCH";

/// Generates variants of the schema that a seed describes. Each nested type has its own seed, so a change stays local.
struct Generator<'a> {
    changes: &'a mut StdRng,
    defined: Vec<String>,
}

impl Generator<'_> {
    fn pick<T: Copy>(&mut self, base: &mut StdRng, options: &[T]) -> T {
        let usual: u32 = base.gen();
        let choice = if self.changes.gen_ratio(1, 16) { self.changes.gen() } else { usual };
        options[choice as usize % options.len()]
    }

    fn generate(&mut self, seed: u64, depth: usize) -> Value {
        let base = &mut StdRng::seed_from_u64(seed);
        let kinds =
            ["plain", "plain", "logical", "enum", "fixed", "reference", "array", "map", "union", "record", "record"];
        let kinds = match depth {
            0 => &kinds[8..],
            1..=3 => &kinds[..],
            _ => &kinds[..6],
        };
        match self.pick(base, kinds) {
            "array" => json!({"type": "array", "items": self.generate(base.gen(), depth + 1)}),
            "map" => json!({"type": "map", "values": self.generate(base.gen(), depth + 1)}),
            "union" => {
                let branches = (0..self.pick(base, &[0, 1, 2, 2, 3, 3])).map(|_| self.generate(base.gen(), depth + 1));
                branches.flat_map(|branch| branch.as_array().cloned().unwrap_or_else(|| vec![branch])).collect()
            }
            "logical" => {
                let types = [
                    ("int", "date"),
                    ("long", "time-micros"),
                    ("long", "timestamp-millis"),
                    ("string", "uuid"),
                    ("bytes", "decimal"),
                ];
                let (underlying, logical) = self.pick(base, &types);
                json!({"type": underlying, "logicalType": logical, "precision": 9, "scale": self.pick(base, &[0, 2])})
            }
            "reference" if !self.defined.is_empty() => json!(self.defined[base.gen_range(0..self.defined.len())]),
            kind @ ("record" | "enum" | "fixed") => self.generate_named(base, kind, depth),
            _ => json!(self.pick(base, &["null", "boolean", "int", "long", "float", "double", "bytes", "string"])),
        }
    }

    fn generate_named(&mut self, base: &mut StdRng, kind: &str, depth: usize) -> Value {
        let name = format!("{}.{}", self.pick(base, &["m", "n", "m.n"]), self.pick(base, &["A", "B", "C"]));
        if self.defined.contains(&name) {
            return json!(name);
        }
        self.defined.push(name.clone());
        let aliases = self.pick::<&[&str]>(base, &[&[], &["A", "B"], &["n.C", "m.A"], &[".B"]]);
        let mut named = json!({"type": kind, "name": name, "aliases": aliases, "doc": "text", "custom": 1});
        match kind {
            "fixed" => named["size"] = json!(self.pick(base, &[4, 8])),
            "enum" => {
                named["symbols"] = json!(self.pick::<&[&str]>(base, &[&["X"], &["X", "Y"], &["Z", "Y", "X"]]));
                named["default"] = json!(self.pick(base, &[None, Some("X")]));
            }
            _ => named["fields"] = (0..3).filter_map(|index| self.generate_field(base.gen(), index, depth)).collect(),
        }
        named
    }

    fn generate_field(&mut self, seed: u64, index: usize, depth: usize) -> Option<Value> {
        let base = &mut StdRng::seed_from_u64(seed);
        let (name, alias) = self.pick(base, &[None, Some(("a", "b")), Some(("b", "a")), Some(("c", "a"))])?;
        let mut field = json!({"name": format!("{name}{index}"), "type": self.generate(base.gen(), depth + 1)});
        field["aliases"] = json!([format!("{alias}{index}")]);
        if let (true, Some(default)) = (self.pick(base, &[false, true]), valid_default(&field["type"])) {
            field["default"] = default;
        }
        Some(field)
    }
}

/// Java's check takes any default for usable, although its parser and its readers do not.
fn valid_default(schema: &Value) -> Option<Value> {
    Some(match schema.as_str().or(schema["type"].as_str()) {
        None => return valid_default(schema.get(0)?),
        Some("null") => Value::Null,
        Some("boolean") => json!(true),
        Some("int" | "long") => json!(1),
        Some("float" | "double") => json!(1.5),
        Some("bytes" | "string" | "fixed") => json!("text"),
        Some("enum") => json!("X"),
        Some("array") => json!([]),
        Some("map") => json!({}),
        Some(_) => return None,
    })
}

/// The two columns that `Compare.java` prints.
fn check(pair: &[String; 2]) -> (&'static str, String) {
    match pair.each_ref().map(|text| Schema::parse(Format::Avro, text, &[])) {
        [Ok(reader), Ok(writer)] => {
            let verdict = match &reader.incompatibilities(&writer, &Default::default())[..] {
                [] => "COMPATIBLE",
                all if all.iter().any(|it| it.rule.contains(OTHER_MEANING)) => OTHER_MEANING,
                _ => "INCOMPATIBLE",
            };
            (verdict, reader.canonical(Default::default()))
        }
        _ => ("INVALID", String::new()),
    }
}

#[test]
#[ignore = "needs Java and Maven; run: cargo test --test outside avro_verdicts -- --ignored"]
fn avro_compatibility_agrees_with_the_java_library() {
    let mut changes = StdRng::seed_from_u64(1);
    let mut variant = |seed| Generator { changes: &mut changes, defined: Vec::new() }.generate(seed, 0).to_string();
    let pairs = (0..u64::MAX).map(|seed| [variant(seed), variant(seed)]);
    let pairs: Vec<_> = pairs.filter(|[reader, writer]| reader != writer).take(PAIRS).collect();

    let folder = tools::folder("avro-java");
    let _lock = tools::lock(&folder);
    let input = folder.with_extension("pairs");
    std::fs::write(&input, pairs.iter().map(|pair| pair.join("\t") + "\n").collect::<String>()).unwrap();
    let output = Command::new(in_repository("tests/schemas/avro-java/run")).args([&input, &folder]).output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
    let answers = printed(&output);
    assert_eq!(answers.lines().count(), PAIRS);

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut differences = Vec::new();
    for (pair, java) in pairs.iter().zip(answers.lines()) {
        let (result, canonical) = check(pair);
        // Java ignores logical types, so it has no verdict on these.
        if result == OTHER_MEANING {
            continue;
        }
        // Java drops the dot of an alias in the null namespace, which changes its meaning.
        let ours = format!("{result}\t{}", canonical.replace("\".B", "\"B"));
        if ours != java {
            differences.push(format!("reader: {}\nwriter: {}\nBalsa: {ours}\nJava: {java}", pair[0], pair[1]));
        }
        *counts.entry(result).or_default() += 1;
    }
    println!("{counts:?}");
    differences.sort_by_key(String::len);
    assert!(differences.is_empty(), "{} pairs differ; the shortest:\n{}", differences.len(), differences[0]);
    assert!(counts["COMPATIBLE"].min(counts["INCOMPATIBLE"]) > PAIRS / 5, "the pairs are one-sided: {counts:?}");
}
