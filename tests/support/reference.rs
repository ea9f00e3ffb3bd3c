//! Keeps the generated regions of the manual current. With `BALSA_REWRITE=1`, a test writes its region instead of checking it.
//!
//! Other crates include this file by `#[path]`, so it uses only the standard library.

#![allow(dead_code)] // not every binary that includes it generates a page

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;

/// The repository's root, from any crate of the workspace.
pub fn root() -> &'static Path {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.find(|folder| folder.join("docs/reference").is_dir()).expect("the crate is in the repository")
}

/// Checks that `page`, a path from the root, has `generated` between the lines `<!-- generated: REGION -->` and
/// `<!-- end: REGION -->`. One blank line separates the text from each of them.
pub fn assert_current(page: &str, region: &str, generated: &str) {
    let rewrites = std::env::var_os("BALSA_REWRITE").is_some();
    let opened = File::options().read(true).write(rewrites).open(root().join(page));
    let mut file = opened.unwrap_or_else(|error| panic!("cannot open {page}: {error}"));
    if rewrites {
        // Another test may be rewriting another region of this page.
        file.lock().expect("the page can be locked");
    }
    let mut text = String::new();
    file.read_to_string(&mut text).expect("the page is readable");

    let opening = format!("<!-- generated: {region} -->\n");
    let closing = format!("<!-- end: {region} -->");
    let (before, rest) = text.split_once(&opening).unwrap_or_else(|| panic!("{page} lacks the line {opening}"));
    let (present, after) = rest.split_once(&closing).unwrap_or_else(|| panic!("{page} lacks the line {closing}"));
    let wanted = format!("\n{}\n\n", generated.trim_matches('\n'));
    if present == wanted {
        return;
    }
    if rewrites {
        let rewritten = format!("{before}{opening}{wanted}{closing}{after}");
        file.rewind().expect("the page is a file");
        file.write_all(rewritten.as_bytes()).expect("the page is writable");
        file.set_len(rewritten.len() as u64).expect("the page is writable");
        return;
    }
    let equal = present.lines().zip(wanted.lines()).take_while(|(present, wanted)| present == wanted).count();
    panic!(
        "{page}:{}: the region {region} is not current; run this test with BALSA_REWRITE=1\n  page:   {}\n  source: {}",
        before.lines().count() + equal + 2,
        present.lines().nth(equal).unwrap_or("(ends here)"),
        wanted.lines().nth(equal).unwrap_or("(ends here)"),
    );
}
