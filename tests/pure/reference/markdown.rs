//! Turns help texts and comments into Markdown for a page in `docs/reference`.

use super::page::root;
use regex_lite::{Captures, Regex};
use std::fs;
use std::sync::LazyLock;

/// What plain text cannot keep as it is: code, a page of the manual, an option or a quoted word, and Markdown's own signs.
static SPECIAL: LazyLock<Regex> = LazyLock::new(|| {
    let kinds = [
        r"(?P<code>`[^`]*`)",
        r"docs/(?P<page>[a-z/-]+\.md)(?P<anchor>#[a-z0-9_-]+)?",
        r"(?P<literal>--[a-z][a-z0-9-]*|\B'[^' `]*'\B)",
        r"[<*\[\\]",
    ];
    Regex::new(&kinds.join("|")).expect("a valid pattern")
});

/// A file of the repository.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Plain text, in which only backticks have a meaning. The path of a page becomes a link with the page's title.
pub fn prose(text: &str) -> String {
    let convert = |found: &Captures<'_>| {
        if let Some(page) = found.name("page").map(|page| page.as_str()) {
            let anchor = found.name("anchor").map_or("", |anchor| anchor.as_str());
            return format!("[{}](../{page}{anchor})", title(page));
        }
        let whole = &found[0];
        match (found.name("code"), found.name("literal")) {
            (Some(_), _) => whole.to_owned(),
            (_, Some(_)) => format!("`{whole}`"),
            _ => format!("\\{whole}"),
        }
    };
    SPECIAL.replace_all(text, convert).into_owned()
}

fn title(page: &str) -> String {
    let text = read(&format!("docs/{page}"));
    text.lines().find_map(|line| line.strip_prefix("# ")).expect("a page has a title").to_owned()
}

pub fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// The paragraphs of a text on one line, each with a full stop.
pub fn sentences(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(one_line).filter(|paragraph| !paragraph.is_empty());
    let ended = paragraphs.map(|paragraph| if paragraph.ends_with(['.', ':']) { paragraph } else { paragraph + "." });
    prose(&Vec::from_iter(ended).join(" "))
}

/// Values as code, separated by commas.
pub fn codes(values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    Vec::from_iter(values.into_iter().map(|value| format!("`{value}`"))).join(", ")
}

/// A table whose cells are Markdown.
pub fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", headings.join(" | "), "---|".repeat(N));
    for row in rows {
        text += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    text
}

/// A line of Rust, and the comment directly above it.
pub struct Commented<'a> {
    pub code: &'a str,
    pub comment: String,
}

/// The lines of some Rust source, without blank lines and attributes.
pub fn commented_lines(source: &str) -> Vec<Commented<'_>> {
    let mut lines = Vec::new();
    let mut comment = String::new();
    for line in source.lines().map(str::trim).filter(|line| !line.starts_with("#[")) {
        if line.is_empty() {
            comment.clear();
        } else if line.starts_with("//") {
            comment += line.trim_start_matches('/');
        } else {
            lines.push(Commented { code: line, comment: one_line(&std::mem::take(&mut comment)) });
        }
    }
    lines
}

#[test]
fn signs_are_escaped_outside_code_only() {
    assert_eq!(prose("a < b, `a < b`, AWS_*"), r"a \< b, `a < b`, AWS_\*");
    assert_eq!(prose("with --dry-run, a topic's '*'"), "with `--dry-run`, a topic's `'*'`");
    assert_eq!(table(["a"], [["`x|y`".to_owned()]]), "| a |\n|---|\n| `x\\|y` |\n");
}
