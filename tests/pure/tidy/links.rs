//! Checks that links and citations lead to a page and a heading, and that the table of contents lists every page.
//!
//! A comment cites a page by its path. A message cites the command that prints the page, since users have no sources.

use super::{code, root, sources};
use std::fs;
use std::path::{Path, PathBuf};

/// The directories whose files may cite the manual.
const CITING: [&str; 6] = ["cluster", "examples", "packaging", "simulation", "src", "tests"];
/// What builds, package managers and local clusters write.
const NOT_SOURCES: [&str; 6] = [".git", ".venv", "balsa-data", "node_modules", "target", "vendor"];

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry")) {
        let (path, kind) = (entry.path(), entry.file_type().expect("a type"));
        if kind.is_file() {
            files.push(path);
        } else if kind.is_dir() && !NOT_SOURCES.iter().any(|name| path.ends_with(name)) {
            files.extend(files_below(&path));
        }
    }
    files
}

fn pages_below(dir: &Path) -> Vec<PathBuf> {
    files_below(dir).into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

fn citing_files() -> Vec<PathBuf> {
    CITING.iter().flat_map(|dir| files_below(&root().join(dir))).collect()
}

/// Empty for a binary file.
fn text_of(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    text_of(page).split("```").step_by(2).collect()
}

/// The targets of a text's links within the repository.
fn links(text: &str) -> Vec<String> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
}

fn has_section(page: &Path, wanted: &str) -> bool {
    wanted.is_empty() || prose(page).lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && has_section(&target, wanted)
}

fn cited_paths(text: &str) -> Vec<&str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter));
    let paths = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
    paths.map(|path| path.trim_end_matches('.')).collect()
}

/// The arguments of the `manual` commands in backticks, except for placeholders such as `PAGE`.
fn cited_names(text: &str) -> Vec<&str> {
    let names = text.split("`balsa manual ").skip(1).filter_map(|rest| rest.split(['`', ' ']).next());
    names.filter(|name| name.starts_with(|letter: char| letter.is_ascii_lowercase())).collect()
}

fn summary() -> String {
    text_of(&root().join("docs/SUMMARY.md"))
}

#[test]
fn links_between_pages_resolve() {
    let mut broken = Vec::new();
    for page in pages_below(&root()) {
        let targets = links(&prose(&page)).into_iter().filter(|link| !resolves(&page, link));
        broken.extend(targets.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn cited_paths_name_pages_and_headings_that_exist() {
    let readme = root().join("README.md");
    let mut broken = Vec::new();
    for file in citing_files() {
        let text = text_of(&file);
        let paths = cited_paths(&text).into_iter().filter(|path| !resolves(&readme, path));
        broken.extend(paths.map(|path| format!("{}: {path}", file.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn cited_commands_name_pages_and_headings_that_the_program_has() {
    let summary = summary();
    let (_, parts) = summary.split_once("\n# Start\n").expect("the first part");
    let (for_users, _) = parts.split_once("\n# Internals\n").expect("the part that the program omits");
    let pages = Vec::from_iter(links(for_users).iter().map(|link| root().join("docs").join(link)));
    let exists = |name: &str| {
        let (name, section) = name.split_once('/').unwrap_or((name, ""));
        pages.iter().any(|page| page.ends_with(format!("{name}.md")) && has_section(page, section))
    };
    let mut broken = Vec::new();
    for file in [citing_files(), pages_below(&root())].concat() {
        let text = text_of(&file);
        let names = cited_names(&text).into_iter().filter(|name| !exists(name));
        broken.extend(names.map(|name| format!("{}: {name}", file.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn messages_cite_no_paths() {
    let mut wrong = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !name.contains("tests")) {
        let lines = code(&text).lines().filter_map(|line| line.split("//").next());
        wrong.extend(lines.flat_map(cited_paths).map(|path| format!("{name}: {path}")));
    }
    assert!(wrong.is_empty(), "cite `balsa manual PAGE/SECTION` instead:\n{}", wrong.join("\n"));
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let docs = root().join("docs");
    let listed = Vec::from_iter(links(&summary()).iter().map(|link| docs.join(link)));
    let mut missing = pages_below(&docs);
    missing.retain(|page| !listed.contains(page) && !page.ends_with("SUMMARY.md"));
    assert!(missing.is_empty(), "docs/SUMMARY.md has no link to {missing:?}");
}
