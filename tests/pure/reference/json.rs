//! Generates the index of fields in `docs/reference/json.md` from the code that writes them.
//!
//! It includes fields that only an outage or another system brings out, so it changes whenever a command gains or loses one.

use regex_lite::Regex;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Files and directories with code that prints for commands.
const SOURCES: &str =
    "src/bench src/cli src/client/json_record.rs src/mirror src/records src/storage/inspect simulation/story.rs";

/// Commands, and how the paths of their files begin, without `src/cli/` or `src/`.
const COMMANDS: &[(&str, &str)] = &[
    ("append", "records/append/"),
    ("archive", "archive/"),
    ("backup", "backup"),
    ("bench", "bench/"),
    ("certificate", "certificate/"),
    ("clients", "clients"),
    ("config", "config/"),
    ("consumers", "consumers requeue settings"),
    ("down", "down"),
    ("fault", "fault/"),
    ("grant revoke rights", "access/mod access/rights"),
    ("init", "init"),
    ("inspect", "storage/inspect/"),
    ("issuer", "access/issuer access/mod"),
    ("key", "key"),
    ("kv", "kv/"),
    ("leaders", "leaders"),
    ("locks elect", "locks holders"),
    ("logs", "logs"),
    ("machine", "machine"),
    ("mirror", "mirror/"),
    ("node", "node moves"),
    ("partition", "partition moves"),
    ("quota", "quota"),
    ("read view", "client/json_record records/schema/decode view"),
    ("receipt", "receipt"),
    ("restore recover", "restore/ recover new_cluster"),
    ("schema", "schema/"),
    ("sim", "sim/ simulation/story"),
    ("status", "status"),
    ("topic", "topic trim defaults compaction settings moves"),
    ("transaction", "transaction"),
    ("up", "up local/faults"),
    ("user role whoami", "access/user access/role access/whoami access/mod"),
    ("verify", "verify/ archive/verify"),
];

/// Their JSON goes to other processes or to files.
const NOT_PRINTED: &str = "local/control local/parent mirror/schemas/ records/schema/registry";

/// A file's code without its tests. Of a story, `balsa sim` prints only the summary.
fn printing_part<'a>(path: &str, text: &'a str) -> &'a str {
    let (start, end) = match path {
        "simulation/story.rs" => (text.find("pub fn summary(").expect("a story has a summary"), "\n    }\n"),
        _ => (0, "#[cfg(test)]\nmod tests {"),
    };
    text[start..].split(end).next().unwrap_or_default()
}

/// The files at or below a path from the repository's root, with their code.
fn sources(path: &str) -> Vec<(String, String)> {
    let full = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if full.is_dir() {
        let names = fs::read_dir(full).expect("a directory").map(|entry| entry.expect("an entry").file_name());
        return names.flat_map(|name| sources(&format!("{path}/{}", name.to_string_lossy()))).collect();
    }
    if !path.ends_with(".rs") || path.contains("tests") {
        return Vec::new();
    }
    let text = fs::read_to_string(full).expect("the source is readable");
    let code = Vec::from_iter(printing_part(path, &text).lines().filter(|line| !line.trim_start().starts_with("//")));
    vec![(path.trim_start_matches("src/cli/").trim_start_matches("src/").to_owned(), code.join("\n"))]
}

fn captured<'a>(pattern: &str, text: &'a str) -> Vec<&'a str> {
    let pattern = Regex::new(pattern).expect("a pattern");
    let found = pattern.captures_iter(text).map(|found| found.get(1).expect("a group").as_str());
    Vec::from_iter(found)
}

/// The names in `"name": value`, `line["name"]` and `"name", json!(value)`, and the fields of serialized structs.
fn fields(code: &str) -> Vec<&str> {
    let forms = [r#""([a-z]\w*)": "#, r#"\w\["([a-z]\w*)"\]"#, r#""([a-z]\w*)",\s+json!\("#];
    let mut names = Vec::from_iter(forms.iter().flat_map(|form| captured(form, code)));
    for body in captured(r"(?s)Serialize[^)\n]*\)\]\n(?:#[^\n]*\n)*[a-z() ]*struct [^\n]*\{\n(.*?)\n\}", code) {
        names.extend(captured(r"(?m)^    (?:pub\S* )?(\w+): ", body));
    }
    names
}

fn quoted<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter(words.into_iter().map(|word| format!("`{word}`"))).join(", ")
}

#[test]
fn the_index_of_fields_is_current() {
    let is_among = |path: &str, prefixes: &str| prefixes.split(' ').any(|prefix| path.starts_with(prefix));
    let mut files = Vec::from_iter(SOURCES.split(' ').flat_map(sources));
    files.retain(|(path, _)| !is_among(path, NOT_PRINTED));
    for (path, code) in &files {
        let is_known = COMMANDS.iter().any(|(_, prefixes)| is_among(path, prefixes));
        assert!(is_known || fields(code).is_empty(), "{path} has JSON fields: add it to COMMANDS or NOT_PRINTED");
    }
    let mut table = String::from("| command | fields |\n|---|---|\n");
    for (commands, prefixes) in COMMANDS {
        let own = files.iter().filter(|(path, _)| is_among(path, prefixes));
        let names = BTreeSet::from_iter(own.flat_map(|(_, code)| fields(code)));
        assert!(!names.is_empty(), "found no fields of {commands}");
        table += &format!("| {} | {} |\n", quoted(commands.split(' ')), quoted(names));
    }
    super::page::assert_current("docs/reference/json.md", "index-of-fields", &table);
}
