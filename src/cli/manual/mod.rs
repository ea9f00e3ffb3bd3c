//! `balsa manual`, and the pages that it prints. `html` renders the same pages for a node to serve.
//!
//! No other crate contains the pages, so that editing one rebuilds nothing below the command line.

pub(super) mod html;

use balsa_terminal::exit::Failure;
use clap::Args;
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};
use std::io::{self, Write};
use std::sync::OnceLock;
use strsim::osa_distance;

// `PAGES` in the order of the table of contents, and their `IMAGES` by file name. `build.rs` writes them.
include!(concat!(env!("OUT_DIR"), "/pages.rs"));

const SUGGESTIONS: usize = 3;

/// Print a page of the manual, or list the pages
#[derive(Debug, Args)]
#[command(after_help = "\
The pages are part of this program, and are printed as Markdown. Every node also
serves them to browsers, at /manual/ on its client address.

Examples:
  balsa manual tutorial | less
  balsa manual troubleshooting/a-full-disk
  balsa manual")]
pub(super) struct ManualArgs {
    /// A page, or one of its sections as PAGE/SECTION
    page: Option<String>,
}

struct Page {
    part: &'static str,
    /// The file's name without `.md`. It is unique.
    name: &'static str,
    title: &'static str,
    /// Relative to the manual's directory.
    path: &'static str,
    text: &'static str,
    /// Rendered at the first request.
    html: OnceLock<String>,
}

struct Heading {
    level: HeadingLevel,
    anchor: String,
    /// Its position in the page's text.
    start: usize,
}

pub(super) fn run(args: &ManualArgs) -> Result<(), Failure> {
    let text = match &args.page {
        Some(name) => find(name)?.to_owned(),
        None => list(),
    };
    let mut stdout = io::stdout();
    writeln!(stdout, "{}", text.trim_end())?;
    Ok(stdout.flush()?)
}

fn parts() -> impl Iterator<Item = &'static [Page]> {
    PAGES.chunk_by(|one, next| one.part == next.part)
}

fn list() -> String {
    let width = PAGES.iter().map(|page| page.name.len()).max().unwrap_or_default();
    let mut text = String::new();
    for pages in parts() {
        text += &format!("{}:\n", pages[0].part);
        for page in pages {
            text += &format!("  {:width$}  {}\n", page.name, page.title);
        }
        text.push('\n');
    }
    text + "`balsa manual PAGE` prints a page, and `balsa manual PAGE/SECTION` a section."
}

/// The text of a page or section. It also accepts a path with an anchor, as comments and older releases cite them.
fn find(typed: &str) -> Result<&'static str, Failure> {
    let lower = typed.to_lowercase();
    let path = lower.trim_start_matches("docs/").trim_start_matches("reference/");
    let (name, anchor) = path.split_once(['/', '#']).unwrap_or((path, ""));
    let name = name.trim_end_matches(".md");
    let Some(page) = PAGES.iter().find(|page| page.name == name) else {
        let pages = PAGES.iter().map(|page| page.name.to_owned());
        let names = nearest(name, pages.chain(PAGES.iter().flat_map(section_names)).collect());
        let advice = format!("the nearest names are {names}; `balsa manual` lists the pages");
        return Err(Failure::not_found(format!("the manual has no page {name:?}")).advised(&advice));
    };
    if anchor.is_empty() {
        return Ok(page.text);
    }
    section(page.text, anchor).ok_or_else(|| {
        let advice = format!("the nearest names are {}", nearest(anchor, section_names(page)));
        Failure::not_found(format!("the page {name} has no section {anchor:?}")).advised(&advice)
    })
}

fn section_names(page: &Page) -> Vec<String> {
    headings(page.text).iter().map(|heading| format!("{}/{}", page.name, heading.anchor)).collect()
}

/// Compares the last part of each name. Names that contain the typed word come first.
fn nearest(typed: &str, mut names: Vec<String>) -> String {
    names.sort_by_cached_key(|name| (!last_part(name).contains(typed), osa_distance(typed, last_part(name))));
    names.truncate(SUGGESTIONS);
    names.join(", ")
}

fn last_part(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// A section with its heading and its subsections.
fn section<'a>(text: &'a str, anchor: &str) -> Option<&'a str> {
    let mut rest = headings(text).into_iter().skip_while(|heading| heading.anchor != anchor);
    let first = rest.next()?;
    let end = rest.find(|heading| heading.level <= first.level).map_or(text.len(), |heading| heading.start);
    Some(&text[first.start..end])
}

fn parse(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

/// The anchors are GitHub's, so that a link works both there and here.
fn headings(text: &str) -> Vec<Heading> {
    let mut found: Vec<Heading> = Vec::new();
    let mut words = String::new();
    for (event, range) in parse(text).into_offset_iter() {
        match event {
            Event::Start(Tag::Heading { .. }) => words.clear(),
            Event::Text(more) | Event::Code(more) => words.push_str(&more),
            Event::End(TagEnd::Heading(level)) => {
                let mut plain = words.to_lowercase().replace(' ', "-");
                plain.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
                let (mut anchor, mut repeats) = (plain.clone(), 0);
                while found.iter().any(|heading| heading.anchor == anchor) {
                    repeats += 1;
                    anchor = format!("{plain}-{repeats}");
                }
                // The range of an end event is that of the whole element.
                found.push(Heading { level, anchor, start: range.start });
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests;
