//! The manual as plain HTML, in the web console's style.
//!
//! Its content security policy allows no inline styles. All links are relative, so they also work behind a proxy.

use super::{headings, last_part, parse, parts, IMAGES, PAGES};
use pulldown_cmark::{CowStr, Event, Tag, TagEnd};
use std::sync::LazyLock;

const TEMPLATE: &str = include_str!("page.html");

static CONTENTS: LazyLock<String> = LazyLock::new(|| {
    let mut text = concat!("# The manual of Balsa ", env!("CARGO_PKG_VERSION"), "\n").to_owned();
    for pages in parts() {
        text += &format!("\n## {}\n\n", pages[0].part);
        for page in pages {
            text += &format!("- [{}]({})\n", page.title, page.path);
        }
    }
    document("Manual", &render("", &text))
});

/// The file that a node serves at `/manual/NAME`. The empty name is the table of contents.
pub(crate) fn file(name: &str) -> Option<&'static [u8]> {
    if name.is_empty() {
        return Some(CONTENTS.as_bytes());
    }
    match PAGES.iter().find(|page| page.name == name) {
        Some(page) => Some(page.html.get_or_init(|| document(page.title, &render(page.path, page.text))).as_bytes()),
        None => IMAGES.iter().find(|(image, _)| *image == name).map(|(_, bytes)| *bytes),
    }
}

fn document(title: &str, body: &str) -> String {
    TEMPLATE.replace("{title}", title).replace("{body}", body)
}

/// Renders the page at `path`. A link to anything but one of the program's pages becomes plain text.
pub(super) fn render(path: &str, text: &str) -> String {
    let mut anchors = headings(text).into_iter().map(|heading| CowStr::from(heading.anchor));
    let mut is_link_kept = false;
    let events = parse(text).filter_map(|mut event| {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = anchors.next(),
            Event::Start(Tag::Table(alignments)) => alignments.clear(),
            Event::Start(Tag::Image { dest_url, .. }) => *dest_url = CowStr::from(last_part(dest_url).to_owned()),
            Event::Start(Tag::Link { dest_url, .. }) => {
                let address = address_of(path, dest_url);
                is_link_kept = address.is_some();
                *dest_url = CowStr::from(address?);
            }
            Event::End(TagEnd::Link) if !is_link_kept => return None,
            _ => {}
        }
        Some(event)
    });
    let mut body = String::new();
    pulldown_cmark::html::push_html(&mut body, events);
    body
}

/// Where a link on the page at `path` leads, relative to `/manual/`.
fn address_of(path: &str, link: &str) -> Option<String> {
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    if file.is_empty() {
        return Some(anchor.to_owned());
    }
    let mut steps = Vec::from_iter(path.split('/'));
    steps.pop();
    for step in file.split('/') {
        if step == ".." {
            steps.pop()?;
        } else if step != "." {
            steps.push(step);
        }
    }
    let target = steps.join("/");
    PAGES.iter().find(|page| page.path == target).map(|page| format!("{}{anchor}", page.name))
}
