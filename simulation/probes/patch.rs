//! Inserts the probes, planted bugs and marked branches, into the text of `src/`. `simulation/launcher` does that for the
//! simulator's build, and `tests/pure/tidy.rs` checks that it can.
//!
//! The `.txt` files in this directory contain the probes:
//!
//! ```text
//! === src/group/proposals.rs
//!
//! if term != by{+ && !planted!("superseded-acknowledged")+} {
//!     {+reached!("proposal superseded");+}
//! ```
//!
//! A line `=== PATH` names a source file, and blank lines separate the *snippets* below it. A snippet is a piece of that
//! file with *insertions* between `{+` and `+}`. Without them it must occur in the file exactly once. White space and `//`
//! comments are ignored in both.
//!
//! A snippet cannot remove or replace anything, so the simulator always runs the production code itself. An insertion
//! adds no line, so line numbers stay those of `src/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

pub const FOLDER: &str = "simulation/probes";

#[derive(Default)]
struct Snippet {
    /// Its file and line, for messages.
    origin: String,
    /// The production code, without white space.
    code: String,
    /// Each with the number of bytes of `code` before it.
    insertions: Vec<(usize, String)>,
}

/// By the path of their source file.
type Snippets = BTreeMap<String, Vec<Snippet>>;

/// The text of each source file that has probes, with them inserted, by its path below `root`.
///
/// # Errors
/// If a file can't be read, or a snippet is malformed. A line for each snippet that does not occur exactly once.
pub fn probed_sources(root: &Path) -> Result<BTreeMap<String, String>, String> {
    let read = |path: &str| fs::read_to_string(root.join(path)).map_err(|error| format!("{path}: {error}"));
    let entries = fs::read_dir(root.join(FOLDER)).map_err(|error| format!("{FOLDER}: {error}"))?;
    let mut files = Vec::from_iter(entries.flatten().map(|entry| format!("{FOLDER}/{}", entry.file_name().display())));
    files.sort();
    let mut snippets = Snippets::new();
    for file in files.iter().filter(|file| file.ends_with(".txt")) {
        parse(file, &read(file)?, &mut snippets)?;
    }
    let (mut probed, mut errors) = (BTreeMap::new(), Vec::new());
    for (path, snippets) in snippets {
        let source = read(&path).map_err(|error| format!("{}: {error}", snippets[0].origin));
        match source.and_then(|source| insert(&path, &source, &snippets)) {
            Ok(text) => drop(probed.insert(path, text)),
            Err(error) => errors.push(error),
        }
    }
    errors.is_empty().then_some(probed).ok_or_else(|| errors.join("\n"))
}

fn parse(file: &str, text: &str, into: &mut Snippets) -> Result<(), String> {
    let (mut path, mut lines) = (None, text.lines().zip(1..).peekable());
    while let Some((line, number)) = lines.next() {
        if let Some(named) = line.strip_prefix("=== ") {
            path = Some(named.trim());
        } else if !without_comment(line).trim().is_empty() {
            let mut joined = without_comment(line).to_owned();
            while let Some((line, _)) = lines.next_if(|(line, _)| !line.trim().is_empty()) {
                joined = format!("{joined} {}", without_comment(line).trim());
            }
            let origin = format!("{file}:{number}");
            let path = path.ok_or_else(|| format!("{origin}: no line `=== PATH` names the snippet's source file"))?;
            into.entry(path.to_owned()).or_default().push(parse_snippet(origin, &joined)?);
        }
    }
    Ok(())
}

fn parse_snippet(origin: String, mut rest: &str) -> Result<Snippet, String> {
    let mut snippet = Snippet { origin, ..Snippet::default() };
    while let Some((code, opened)) = rest.split_once("{+") {
        let (inserted, behind) = opened.split_once("+}").ok_or(format!("{}: `{{+` lacks its `+}}`", snippet.origin))?;
        snippet.code.extend(code.split_whitespace());
        snippet.insertions.push((snippet.code.len(), inserted.to_owned()));
        rest = behind;
    }
    snippet.code.extend(rest.split_whitespace());
    if snippet.code.is_empty() || snippet.insertions.is_empty() {
        return Err(format!("{}: a snippet needs both production code and an insertion", snippet.origin));
    }
    Ok(snippet)
}

/// The slashes of a URL follow a colon, and begin no comment.
fn without_comment(line: &str) -> &str {
    if line.starts_with("//") {
        return "";
    }
    line.split_once(" //").map_or(line, |(code, _)| code)
}

/// The source without white space and comments, and the position in the source of each byte of that.
fn squeeze(source: &str) -> (String, Vec<usize>) {
    let (mut code, mut positions, mut line_at) = (String::new(), Vec::new(), 0);
    for line in source.split_inclusive('\n') {
        for (at, character) in without_comment(line).char_indices().filter(|(_, it)| !it.is_whitespace()) {
            code.push(character);
            positions.extend(line_at + at..line_at + at + character.len_utf8());
        }
        line_at += line.len();
    }
    (code, positions)
}

/// Where `wanted` begins in `code`. Occurrences may overlap.
fn occurrences(code: &str, wanted: &str) -> Vec<usize> {
    let (mut found, mut from) = (Vec::new(), 0);
    while let Some(at) = code[from..].find(wanted) {
        found.push(from + at);
        from = code.ceil_char_boundary(from + at + 1);
    }
    found
}

fn insert(path: &str, source: &str, snippets: &[Snippet]) -> Result<String, String> {
    let (code, positions) = squeeze(source);
    let (mut insertions, mut errors) = (Vec::new(), Vec::new());
    for snippet in snippets {
        match occurrences(&code, &snippet.code)[..] {
            [start] => insertions.extend(snippet.insertions.iter().map(|(before, text)| match before {
                0 => (positions[start], text),
                _ => (positions[start + before - 1] + 1, text),
            })),
            ref found => errors.push(format!(
                "{}: the snippet's code is found {} times in {path}, and must be found once",
                snippet.origin,
                found.len()
            )),
        }
    }
    insertions.sort_by_key(|(position, _)| *position);
    let mut probed = source.to_owned();
    for (position, text) in insertions.into_iter().rev() {
        probed.insert_str(position, &format!(" {text} "));
    }
    errors.is_empty().then_some(probed).ok_or_else(|| errors.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{Rng, SeedableRng};

    fn probed(source: &str, probes: &str) -> Result<String, String> {
        let mut snippets = Snippets::new();
        parse("a.txt", probes, &mut snippets)?;
        insert("a.rs", source, &snippets["a.rs"])
    }

    #[test]
    fn a_snippet_is_inserted_if_and_only_if_it_occurs_once_however_both_are_laid_out() {
        let (mut inserted, mut refused) = (0, 0);
        for seed in 0..2_000 {
            let random = &mut StdRng::seed_from_u64(seed);
            let mut words = Vec::from_iter((0..12).map(|_| *["a", "é", "(", ";"].choose(random).unwrap()));
            let start = random.gen_range(0..8);
            let mut snippet = words[start..start + random.gen_range(1..=4)].to_vec();
            let count = words.windows(snippet.len()).filter(|window| *window == snippet).count();
            let at = random.gen_range(0..=snippet.len());
            snippet.insert(at, "{+X\n Y+}");
            let mut lay_out = |words: &[&str]| -> String {
                words.iter().flat_map(|word| [*word, ["", " ", "\n  ", " // a;\n"].choose(random).unwrap()]).collect()
            };
            let source = lay_out(&words);
            match probed(&source, &format!("// why\n=== a.rs\n\n{}", lay_out(&snippet))) {
                Ok(text) => {
                    words.insert(start + at, "XY");
                    assert_eq!((count, squeeze(&text).0), (1, words.concat()), "seed {seed}");
                    assert_eq!(text.replace(" X Y ", ""), source, "seed {seed}: all else stays, line for line");
                    inserted += 1;
                }
                Err(error) => {
                    assert!(count > 1 && error.contains(&format!("found {count} times")), "seed {seed}: {error}");
                    refused += 1;
                }
            }
        }
        assert!(inserted > 500 && refused > 500, "{inserted} inserted, {refused} refused");
    }

    #[test]
    fn insertions_at_one_place_keep_their_order() {
        assert_eq!(probed("f();", "=== a.rs\nf({+a+}{+b+})\n\n({+c+}"), Ok("f( a  b  c );".into()));
    }

    #[test]
    fn a_refusal_names_the_snippet() {
        for (probes, message) in [
            ("=== a.rs\n\nf({+x+})\n\ng({+x+})", "a.txt:5: the snippet's code is found 0 times in a.rs"),
            ("f({+x+})", "a.txt:1: no line `=== PATH`"),
            ("=== a.rs\nf({+x)", "a.txt:2: `{+` lacks its `+}`"),
            ("=== a.rs\n{+x+}", "a.txt:2: a snippet needs both"),
            ("=== a.rs\nf()", "a.txt:2: a snippet needs both"),
        ] {
            let error = probed("f();", probes).unwrap_err();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
