//! `BALSA_REWRITE=1`: updates the `prints` and `says` lines of a transcript to what the commands wrote.
//!
//! Lines that still match are kept, with their `...`. Requests, exit codes and `never says` are rules, not wording, so
//! they are never rewritten.

use super::{is_like, Done};

/// Rewrites a case, given the result of each of its commands.
pub fn case(text: &str, results: &[Done]) -> String {
    // Each item is a line together with its continuation lines.
    let mut items: Vec<String> = Vec::new();
    for line in text.split('\n') {
        match items.last_mut().filter(|_| line.starts_with("    ")) {
            Some(item) => *item += &format!("\n{line}"),
            None => items.push(line.to_owned()),
        }
    }
    let mut results = results.iter();
    let blocks = items.chunk_by(|_, next| !next.starts_with("$ ")).flat_map(|block| match block[0].starts_with("$ ") {
        true => command(block, results.next().expect("each command has run")),
        false => block.to_vec(),
    });
    blocks.collect::<Vec<_>>().join("\n")
}

fn command(block: &[String], done: &Done) -> Vec<String> {
    let expected = |item: &str, keyword: &str| {
        Some(item.strip_prefix(keyword)?.replace("\n    ", " ").trim_start().replace("$HERE", &done.address))
    };
    let written = |keyword: &str, line: &str| {
        format!("{keyword} {}", line.replace(&done.address, "$HERE").replace('\t', "\\t")).trim_end().to_owned()
    };
    let (mut printed, mut items) = (done.printed.lines(), Vec::new());
    for item in block {
        if let Some(old) = expected(item, "prints") {
            let line = printed.next();
            items.extend(line.map(|line| if is_like(&old, line) { item.clone() } else { written("prints", line) }));
        } else if let Some(old) = expected(item, "says").filter(|old| !done.said.contains(old)) {
            let shared_words = |line: &&str| old.split(' ').filter(|word| line.contains(word)).count();
            let closest = done.said.lines().map(str::trim).filter(|line| !line.is_empty()).max_by_key(shared_words);
            items.push(closest.map_or(item.clone(), |line| written("says", line.trim_start_matches("balsa: "))));
        } else {
            items.push(item.clone());
        }
    }
    let end = 1 + items.iter().rposition(|item| item.starts_with("prints")).unwrap_or(0);
    items.splice(end..end, printed.map(|line| written("prints", line)));
    items
}

#[test]
fn a_rewrite_changes_only_the_output_that_differs() {
    let done = Done {
        address: "host:1".into(),
        asked: Vec::new(),
        printed: "a b c\nat host:1\nmore\n".into(),
        said: "balsa: the disk is full\nother\n".into(),
        code: Some(1),
    };
    let before = "on X: y\n$ run\nasks X\nprints a\n    ...\nprints old\nsays disk has no room\nexits 3\n";
    let after =
        "on X: y\n$ run\nasks X\nprints a\n    ...\nprints at $HERE\nprints more\nsays the disk is full\nexits 3\n";
    assert_eq!(case(before, &[done]), after);
}
