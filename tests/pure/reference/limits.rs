//! Generates the tables of `docs/reference/limits.md` from the constants and their comments.
//!
//! `src/common/limits.rs` explains how a comment becomes a row. The values are computed from the source text, so that no
//! list of names has to be kept here.

use balsa::common::limits as compiled;
use regex_lite::Regex;
use std::collections::BTreeMap;
use std::fs;

const LIMITS: &str = "src/common/limits.rs";
const RESOURCES: &str = "src/budget/resource.rs";

/// Other files whose public constants are limits for users, each with its region of the page.
const OTHER_FILES: &[(&str, &str)] = &[
    ("http", "src/schema/filter/parse.rs"),
    ("schemas", "src/schema/types.rs"),
    ("schemas", "src/server/service/schemas/snapshot.rs"),
];

/// The limits that every application should be checked against.
const MAIN: &str = "NODES_MAX TOPICS_MAX PARTITIONS_MAX BATCH_BYTES_DEFAULT RECORD_KEY_BYTES_MAX \
    TRANSACTION_TIMEOUT_MS_MAX KEYS_REQUEST_BYTES_MAX SCHEMA_BYTES_MAX REGISTRY_BYTES_MAX";

struct Constant {
    name: String,
    kind: String,
    expression: String,
    comment: String,
}

impl Constant {
    /// What is limited, and what happens at the limit.
    fn sentences(&self) -> (&str, &str) {
        let for_users = self.comment.split("\n\n").next().unwrap_or_default();
        let end = [". ", ".\n"].iter().filter_map(|end| for_users.find(*end)).min();
        let end = end.unwrap_or_else(|| panic!("the comment of {} must say what happens at the limit", self.name));
        (&for_users[..end], for_users[end + 1..].trim())
    }

    fn amount(&self, known: &Values) -> String {
        let value = evaluate(&self.expression, known);
        match (self.name.contains("BYTES"), self.name.split('_').any(|word| word == "MS")) {
            (true, _) => size(value),
            (_, true) => duration(value),
            _ => number(value),
        }
    }
}

/// The expression of each constant that others may refer to.
type Values = BTreeMap<String, String>;

fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).expect("the source is readable")
}

/// The public constants of a text.
fn constants(text: &str) -> Vec<Constant> {
    let pattern = Regex::new(r"(?m)^((?:///.*\n)*)pub const (\w+): (\w+) =\s+([^;]+);").expect("a pattern");
    let found = pattern.captures_iter(text).map(|found| Constant {
        name: found[2].to_owned(),
        kind: found[3].to_owned(),
        expression: found[4].to_owned(),
        comment: Vec::from_iter(found[1].lines().map(|line| line.trim_start_matches('/').trim())).join("\n"),
    });
    Vec::from_iter(found)
}

fn values() -> Values {
    let mut values = Values::from_iter(constants(&read(LIMITS)).into_iter().map(|it| (it.name, it.expression)));
    let threads = Regex::new(r"const THREADS: .* else \{ (\w+) \}").expect("a pattern");
    let resources = read(RESOURCES);
    values.insert("THREADS".to_owned(), threads.captures(&resources).expect("a number of threads")[1].to_owned());
    values
}

/// Splits at the last `operator` outside parentheses.
fn split<'a>(text: &'a str, operator: &str) -> Option<(&'a str, &'a str)> {
    let is_outside = |at: &usize| text[..*at].matches('(').count() == text[..*at].matches(')').count();
    let at = text.rmatch_indices(operator).map(|(at, _)| at).find(is_outside)?;
    Some((&text[..at], &text[at + operator.len()..]))
}

/// The value of a constant expression outside the simulator.
fn evaluate(text: &str, known: &Values) -> u64 {
    let text = text.trim();
    // From the lowest precedence to the highest. A comma separates the arguments of `bound`.
    let levels: [&[&str]; 5] = [&[","], &["<<"], &["+", "-"], &["*", "/"], &[" as "]];
    for operators in levels {
        let splits = operators.iter().filter_map(|operator| split(text, operator).map(|sides| (*operator, sides)));
        let Some((operator, (left, right))) = splits.max_by_key(|(_, (left, _))| left.len()) else { continue };
        let left = evaluate(left, known);
        return match operator {
            "<<" => left << evaluate(right, known),
            "+" => left + evaluate(right, known),
            "-" => left - evaluate(right, known),
            "*" => left * evaluate(right, known),
            "/" => left / evaluate(right, known),
            _ => left,
        };
    }
    let inner = text.trim_start_matches("bound").strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    match inner.or(known.get(text).map(String::as_str)) {
        Some(expression) => evaluate(expression, known),
        None => text.replace('_', "").parse().unwrap_or_else(|_| panic!("cannot compute the limit `{text}`")),
    }
}

fn number(value: u64) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1_000), value % 1_000),
    }
}

/// Uses the first unit that divides the value. The last one must be 1.
fn in_units(value: u64, units: &[(u64, &str)]) -> String {
    let (unit, name) = units.iter().find(|(unit, _)| value.is_multiple_of(*unit)).expect("a unit");
    let count = value / unit;
    let plural = if count > 1 && ["day", "hour", "minute"].contains(name) { "s" } else { "" };
    format!("{} {name}{plural}", number(count))
}

fn size(bytes: u64) -> String {
    in_units(bytes, &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")])
}

fn duration(ms: u64) -> String {
    in_units(ms, &[(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1_000, "s"), (1, "ms")])
}

fn row(cells: &[&str]) -> String {
    format!("| {} |\n", cells.join(" | ").replace('\n', " "))
}

fn resource_row(resource: &Constant, known: &Values) -> String {
    let pattern = Regex::new(r#"(bytes|count)\("(\w+)", ([^,]+),"#).expect("a pattern");
    let found = pattern.captures(&resource.expression).expect("a resource has a name and a limit");
    let limit = match (&found[1], evaluate(&found[3], known)) {
        (_, 0) => "varies".to_owned(),
        ("bytes", limit) => size(limit),
        (_, limit) => number(limit),
    };
    let mark = if resource.expression.contains(".with_reserve()") { "†" } else { "" };
    let (what, effect) = resource.sentences();
    row(&[&format!("`{}`{mark}", &found[2]), what, &limit, effect])
}

#[test]
fn the_page_is_current() {
    let check = |region: &str, table: &str| super::page::assert_current("docs/reference/limits.md", region, table);
    let known = values();

    let mut regions: BTreeMap<String, Vec<Constant>> = BTreeMap::new();
    let source = read(LIMITS);
    let mut sections = source.split("\n// == ");
    assert!(constants(sections.next().unwrap_or_default()).is_empty(), "each limit belongs in a section");
    for (title, text) in sections.filter_map(|section| section.split_once('\n')).filter(|it| it.0 != "Internal") {
        regions.insert(title.to_lowercase().replace(',', "").replace(' ', "-"), constants(text));
    }
    for (region, path) in OTHER_FILES {
        regions.entry((*region).to_owned()).or_default().extend(constants(&read(path)));
    }

    let mut table = String::from("| what | limit |\n|---|---|\n");
    for name in MAIN.split_whitespace() {
        let limit = regions.values().flatten().find(|limit| limit.name == name).expect("a main limit exists");
        table += &row(&[limit.sentences().0, &limit.amount(&known)]);
    }
    check("main", &table);

    for (region, limits) in &regions {
        let mut table = String::from("| what | limit | at the limit | constant |\n|---|---|---|---|\n");
        for limit in limits {
            let (what, effect) = limit.sentences();
            table += &row(&[what, &limit.amount(&known), effect, &format!("`{}`", limit.name)]);
        }
        check(region, &table);
    }

    let mut table = String::from("| resource | what | limit | at the limit |\n|---|---|---|---|\n");
    let resources = constants(&read(RESOURCES));
    table.extend(resources.iter().filter(|it| it.kind == "Resource").map(|it| resource_row(it, &known)));
    check("shared-resources", &table);
}

#[test]
fn values_are_computed_as_the_compiler_does() {
    let known = values();
    for (name, value) in [
        ("KAFKA_REQUEST_BYTES_MAX", compiled::KAFKA_REQUEST_BYTES_MAX as u64),
        ("RECORDS_MESSAGE_BYTES_MAX", compiled::RECORDS_MESSAGE_BYTES_MAX as u64),
        ("FORWARD_HELD_BYTES_MAX", compiled::FORWARD_HELD_BYTES_MAX as u64),
        ("KEYS_QUOTA_BYTES_DEFAULT", compiled::KEYS_QUOTA_BYTES_DEFAULT),
        ("PRODUCER_EXPIRY_MS", compiled::PRODUCER_EXPIRY_MS),
    ] {
        assert_eq!(evaluate(name, &known), value, "{name}");
    }
}
