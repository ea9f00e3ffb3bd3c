//! Generates the shapes in `docs/reference/json.md` from the output of the commands in `json.txt`.
//!
//! `tests/pure/reference/json.rs` covers the fields that these runs do not print.

use crate::support::{expect, json_lines, wait_for, Cluster, BALSA};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Output};

/// Fields whose contents depend on timing or on settings, and are left out.
const VARYING: &[&str] = &["config", "lag", "notes", "problem_details", "problems"];

fn run(cluster: &Cluster, command: &str) -> Output {
    let script = format!("balsa() {{ \"$BALSA\" \"$@\" -o json; }}; {command}");
    let mut bash = Command::new("bash");
    bash.args(["--norc", "-o", "pipefail", "-c", script.as_str()]).current_dir(&cluster.scratch.0);
    bash.env("BALSA", BALSA).env("BALSA_SERVERS", cluster.servers().join(","));
    bash.output().expect("bash runs")
}

fn type_of(value: &Value) -> Option<&'static str> {
    match value {
        Value::Null => None,
        Value::Bool(_) => Some("boolean"),
        Value::Number(_) => Some("number"),
        Value::String(_) => Some("string"),
        Value::Array(_) => Some("list"),
        Value::Object(_) => Some("object"),
    }
}

/// The fields of each object, by its path as jq writes it, with the types that each field had.
type Shapes = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

fn add(shapes: &mut Shapes, path: &str, object: &Value) {
    for (name, value) in object.as_object().into_iter().flatten() {
        let mut kind = type_of(value).map(str::to_owned);
        if !VARYING.contains(&name.as_str()) {
            add(shapes, &format!("{path}.{name}"), value);
            for element in value.as_array().into_iter().flatten() {
                add(shapes, &format!("{path}.{name}[]"), element);
                kind = type_of(element).map(|inner| format!("list of {inner}s")).or(kind);
            }
        }
        shapes.entry(path.to_owned()).or_default().entry(name.clone()).or_default().extend(kind);
    }
}

fn rows(title: &str, lines: &[Value]) -> String {
    let mut shapes = Shapes::new();
    lines.iter().for_each(|line| add(&mut shapes, "", line));
    let mut rows = String::new();
    for (path, fields) in &shapes {
        let fields = Vec::from_iter(fields.iter().map(|(name, types)| match types.is_empty() {
            true => format!("`{name}`"),
            false => format!("`{name}` ({})", Vec::from_iter(types.iter().cloned()).join(" or ")),
        }));
        let place = if path.is_empty() { title.to_owned() } else { format!("↳ `{path}`") };
        rows += &format!("| {place} | {} |\n", fields.join(", "));
    }
    rows
}

#[tokio::test]
async fn the_shapes_are_current() {
    let cluster = Cluster::start("reference-json", 1).await;
    for section in include_str!("json.txt").split("\n== ").skip(1) {
        let (region, commands) = section.split_once('\n').expect("a region has commands");
        let mut outputs: Vec<(&str, Vec<Value>)> = Vec::new();
        for (title, command) in commands.lines().filter_map(|line| line.split_once("$ ")) {
            if title.is_empty() {
                wait_for(command, || run(&cluster, command).status.success().then_some(()));
                continue;
            }
            let output = run(&cluster, command);
            expect(&output, 0, &[]);
            let lines = json_lines(&output);
            assert!(!lines.is_empty(), "`{command}` prints nothing");
            match outputs.iter().position(|(known, _)| *known == title) {
                Some(index) => outputs[index].1.extend(lines),
                None => outputs.push((title, lines)),
            }
        }
        let mut table = String::from("| command | fields |\n|---|---|\n");
        table.extend(outputs.iter().map(|(title, lines)| rows(title.trim_end(), lines)));
        crate::support::reference::assert_current("docs/reference/json.md", region, &table);
    }
}
