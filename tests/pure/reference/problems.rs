//! Generates `docs/reference/problems.md` from the table of problem kinds and its comments.

use kinds::{ProblemKind, Severity};
use regex_lite::{Captures, Regex};
use std::path::Path;

/// The table needs nothing else of its crate.
#[allow(dead_code)]
#[path = "../../../src/monitoring/problem/kinds.rs"]
mod kinds;

const SOURCE: &str = include_str!("../../../src/monitoring/problem/kinds.rs");

/// The doc comment of a kind, on one line.
fn meaning(name: &str) -> String {
    let (before, _) = SOURCE.split_once(&format!(" = \"{name}\", ")).expect("the kind is in the table");
    let mut lines = Vec::from_iter(before.lines().rev().skip(1).map_while(|line| line.trim().strip_prefix("/// ")));
    assert!(!lines.is_empty(), "the problem {name} needs a comment that says what it means");
    lines.reverse();
    lines.join(" ")
}

/// Turns the path of a page with an anchor, and `balsa manual PAGE/SECTION`, into links. The section is optional.
fn linked(text: &str) -> String {
    let citation = r"docs/([\w/-]+)\.md(?:#([\w-]+))?|`balsa manual ([\w-]+)(?:/([\w-]+))?`";
    let link = |found: &Captures<'_>| {
        let page = found.get(1).or(found.get(3)).expect("a page").as_str().trim_start_matches("reference/");
        let is_beside = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/reference/{page}.md")).exists();
        let target = format!("{}{page}.md", if is_beside { "" } else { "../" });
        match found.get(2).or(found.get(4)).map(|section| section.as_str()) {
            Some(section) => format!("[{page}/{section}]({target}#{section})"),
            None => format!("[{page}]({target})"),
        }
    };
    Regex::new(citation).expect("a pattern").replace_all(text, link).into_owned()
}

fn section(kind: ProblemKind) -> String {
    let kinds::Definition { name, text, advice, doubtful_text, .. } = kind.definition();
    let mut section = format!("### `{name}`\n\n{}\n\n- Message: {text}\n", meaning(name));
    if let Some(doubtful) = doubtful_text.filter(|doubtful| *doubtful != text) {
        section += &format!("- Message if the unreachable nodes may be running: {doubtful}\n");
    }
    if !advice.is_empty() {
        section += &format!("- Advice: {advice}\n");
    }
    linked(&section)
}

#[test]
fn the_page_is_current() {
    let mut all = ProblemKind::ALL.to_vec();
    all.sort_by_key(|kind| kind.definition().name);
    for (region, severity) in
        [("critical", Severity::Critical), ("warnings", Severity::Warning), ("notes", Severity::Note)]
    {
        let own = all.iter().copied().filter(|kind| kind.definition().severity == severity);
        super::page::assert_current("docs/reference/problems.md", region, &Vec::from_iter(own.map(section)).join("\n"));
    }
}

#[test]
fn both_forms_of_a_citation_become_links() {
    assert_eq!(linked("See docs/tls.md."), "See [tls](../tls.md).");
    for text in ["docs/reference/limits.md#keys", "`balsa manual limits/keys`"] {
        assert_eq!(linked(text), "[limits/keys](limits.md#keys)");
    }
}
