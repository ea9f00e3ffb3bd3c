//! Checks that links to the manual lead to a page and a heading, and that the README lists every page.

use super::{root, sources};
use std::fs;
use std::path::{Path, PathBuf};

fn pages_in(dirs: &[&str]) -> Vec<PathBuf> {
    let entries = dirs.iter().flat_map(|dir| fs::read_dir(root().join(dir)).expect("a directory"));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).expect("a page").split("```").step_by(2).collect()
}

/// The targets of a page's links within the repository.
fn links(page: &Path) -> Vec<String> {
    let text = prose(page);
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|letter| letter.is_alphanumeric() || "-_".contains(*letter)).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let is_wanted = |line: &str| line.starts_with('#') && anchor(line) == wanted;
    target.exists() && (wanted.is_empty() || prose(&target).lines().any(is_wanted))
}

#[test]
fn links_between_pages_resolve() {
    let dirs = ["", "docs", "docs/decisions", "docs/formats", "docs/reference", "cluster"];
    let mut broken = Vec::new();
    for page in pages_in(&dirs) {
        let targets = links(&page).into_iter().filter(|link| !resolves(&page, link));
        broken.extend(targets.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn messages_and_comments_name_pages_and_headings_that_exist() {
    let readme = root().join("README.md");
    let mut broken = Vec::new();
    for (name, source) in sources() {
        let words = source.split(|letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter));
        let named = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
        let targets = named.filter(|link| !resolves(&readme, link.trim_end_matches('.')));
        broken.extend(targets.map(|link| format!("{name}: {link}")));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn the_readme_lists_every_guide_and_reference_page() {
    let listed: Vec<PathBuf> = links(&root().join("README.md")).iter().map(|link| root().join(link)).collect();
    let mut missing = pages_in(&["docs", "docs/reference"]);
    missing.retain(|page| !listed.contains(page));
    assert!(missing.is_empty(), "README.md has no link to {missing:?}");
}
