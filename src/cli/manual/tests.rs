//! Names, sections and HTML. `tests/nodes/manual.rs` runs the command and the routes.

use super::*;

const TEXT: &str =
    "# Title\n\n## The `--from` option, again\n\n```sh\n# comment\n```\n\n### Notes\n\na\n\n## Notes\n\nb\n";

#[test]
fn anchors_are_githubs() {
    let anchors = Vec::from_iter(headings(TEXT).into_iter().map(|heading| heading.anchor));
    assert_eq!(anchors, ["title", "the---from-option-again", "notes", "notes-1"]);
}

#[test]
fn a_section_includes_its_subsections_and_code() {
    assert!(section(TEXT, "the---from-option-again").unwrap().ends_with("# comment\n```\n\n### Notes\n\na\n\n"));
    assert_eq!(section(TEXT, "notes"), Some("### Notes\n\na\n\n"));
    assert_eq!(section(TEXT, "notes-1"), Some("## Notes\n\nb\n"));
    assert_eq!(section(TEXT, "comment"), None);
}

#[test]
fn the_four_parts_are_included_and_every_page_is_found_by_name_and_by_path() {
    assert_eq!(Vec::from_iter(parts().map(|pages| pages[0].part)), ["Start", "Build", "Operate", "Reference"]);
    for page in &PAGES {
        for name in [page.name.to_owned(), page.name.to_uppercase(), format!("docs/{}", page.path)] {
            assert!(find(&name).unwrap() == page.text, "{name}");
        }
    }
}

#[test]
fn links_lead_to_pages_or_become_text() {
    for (path, link, expected) in [
        ("keys.md", "[a](kafka.md#b)", r#"<a href="kafka#b">a</a>"#),
        ("keys.md", "[a](#b)", r##"<a href="#b">a</a>"##),
        ("keys.md", "[a](reference/limits.md)", r#"<a href="limits">a</a>"#),
        ("reference/limits.md", "[a](../kafka.md)", r#"<a href="kafka">a</a>"#),
        ("reference/limits.md", "![a](../b.svg)", r#"<img src="b.svg" alt="a" />"#),
        ("keys.md", "[a](architecture.md) [b](../kafka.md) [*c*](https://example.org/kafka.md)", "a b <em>c</em>"),
    ] {
        assert_eq!(html::render(path, link), format!("<p>{expected}</p>\n"));
    }
}

#[test]
fn a_table_has_no_inline_style() {
    let table = html::render("", "| a |\n|--:|\n| 1 |\n");
    assert!(table.contains("<td>1</td>"), "{table}");
}

#[test]
fn every_link_and_image_of_the_rendered_pages_resolves() {
    let text_of = |name: &str| std::str::from_utf8(html::file(name).expect(name)).unwrap();
    for name in PAGES.iter().map(|page| page.name).chain([""]) {
        let (_, body) = text_of(name).split_once("<main").unwrap();
        let values = |opening: &'static str| body.split(opening).skip(1).filter_map(|rest| rest.split('"').next());
        for image in values("<img src=\"") {
            assert!(html::file(image).is_some(), "{name}: {image}");
        }
        for (page, anchor) in values("<a href=\"").filter_map(|link| link.split_once('#')) {
            let target = text_of(if page.is_empty() { name } else { page });
            assert!(target.contains(&format!(" id=\"{anchor}\"")), "{name}: {page}#{anchor}");
        }
    }
}
