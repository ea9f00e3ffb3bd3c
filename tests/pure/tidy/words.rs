//! Keeps private terms out of messages, help texts and documents.

use super::{code, root, sources};
use std::fs;

/// Terms, and what to write instead.
const AVOIDED: &[(&[&str], &str)] = &[
    (&["anew"], "again, rebuilt or rejoins"),
    (&["whoever"], "the subject's name"),
    (&["mend", "mends", "mended", "mending"], "repair"),
    (&["founder", "founders", "founded", "founding", "founds"], "bootstrap or initial member"),
    (&["stranger", "strangers"], "unauthenticated connection"),
    (&["condemned", "verdict"], "diverged"),
    (&["stood still", "stands still", "standing still"], "stalled"),
    (&["being fed"], "catching up"),
    (&["go on", "goes on", "went on"], "continue or resume"),
    (&["given up"], "declared lost or retired"),
    (&["remnant", "heir", "succession"], "surviving data, new owner or unsafe recovery"),
    (&["in times of", "in parts of"], "relative to"),
];

/// The beginnings of strings that are part of a format or protocol.
const FIXED: &[&str] = &["founder {node}", "balsa 2026 cluster id", "given up: ", "node {node} is being fed"];

/// The avoided terms in `text`, outside code spans, placeholders and link targets.
fn avoided_in(text: &str) -> Vec<String> {
    let mut prose = text.to_lowercase();
    for (opening, closing) in [("```", "```"), ("`", "`"), ("{", "}"), ("](", ")")] {
        while let Some((before, rest)) = prose.split_once(opening) {
            prose = format!("{before} _ {}", rest.split_once(closing).map_or(rest, |(_, after)| after));
        }
    }
    let words = prose.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let prose = format!(" {} ", words.collect::<Vec<_>>().join(" "));
    let terms = AVOIDED.iter().flat_map(|(terms, instead)| terms.iter().map(move |term| (term, instead)));
    let found = terms.filter(|(term, _)| prose.contains(&format!(" {term} ")));
    found.map(|(term, instead)| format!("\"{term}\": write {instead}")).collect()
}

/// The string literals with several words, and the comments that begin with `documentation`.
fn texts(source: &str, documentation: &str) -> Vec<String> {
    let (comments, lines): (Vec<&str>, Vec<&str>) =
        source.lines().map(str::trim).partition(|line| line.starts_with("//"));
    let plain = lines.join("\n").replace("\\\\", "").replace("\\\"", "").replace("'\"'", "").replace("\\n", " ");
    let literals = plain.split('"').skip(1).step_by(2).filter(|literal| literal.trim().contains(' '));
    let documented: Vec<&str> = comments.into_iter().filter(|line| line.starts_with(documentation)).collect();
    literals.map(str::to_owned).chain([documented.join("\n")]).collect()
}

#[test]
fn messages_help_and_module_comments_use_standard_terms() {
    let mut wrong = Vec::new();
    for (name, source) in sources().into_iter().filter(|(name, _)| !name.contains("/tests") && !name.contains("/stub"))
    {
        // The command line's help is made from its comments.
        let texts = texts(
            code(&source),
            if name.starts_with("src/cli") || name.starts_with("src/pipe") { "//" } else { "//!" },
        );
        for text in texts.iter().filter(|text| !FIXED.iter().any(|fixed| text.starts_with(fixed))) {
            wrong.extend(avoided_in(text).into_iter().map(|found| format!("{name}: {found}")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn documents_alerts_and_the_page_use_standard_terms() {
    let mut wrong = Vec::new();
    for dir in
        ["", "docs", "docs/decisions", "docs/formats", "docs/reference", "docs/schemas", "cluster", "src/http/page"]
    {
        for path in fs::read_dir(root().join(dir)).expect("a directory").map(|entry| entry.expect("an entry").path()) {
            let read = || fs::read_to_string(&path).expect("text");
            let text = match path.extension().and_then(|extension| extension.to_str()) {
                Some("md" | "yml" | "html") => read(),
                Some("js" | "json") => read().replace(['`', '{'], " "),
                _ => continue,
            };
            wrong.extend(avoided_in(&text).into_iter().map(|found| format!("{}: {found}", path.display())));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn terms_are_found_in_prose_and_not_in_names() {
    let found = |source| texts(source, "//!").iter().flat_map(|text| avoided_in(text)).count();
    assert_eq!(found("//! Whoever asks.\nlet quote = '\"'; warn!(\"it stood \\\n still\");"), 2);
    assert_eq!(found("//! See [it](anew.md).\nmend(\"we recommend `mend` for {founder}\");"), 0);
}
