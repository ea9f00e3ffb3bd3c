//! The manual in the program: `balsa manual`, and the pages that a node serves.

use crate::monitoring::read;
use crate::support::http::{get, whole_answer};
use crate::support::{balsa_with, expect, printed, Cluster};

/// No server is needed.
fn manual(arguments: &[&str]) -> String {
    let output = balsa_with("", &[&["manual"][..], arguments].concat(), b"");
    assert_eq!(expect(&output, 0, &[]), "");
    printed(&output)
}

#[test]
fn the_command_lists_the_pages_and_prints_a_page_or_a_section() {
    let list = manual(&[]);
    assert!(list.starts_with("Start:\n  tutorial ") && list.contains("\nReference:\n"), "{list}");
    assert!(!list.contains("architecture"), "{list}");

    let page = read("docs/troubleshooting.md");
    assert_eq!(manual(&["troubleshooting"]).trim_end(), page.trim_end());
    let section = manual(&["troubleshooting/a-full-disk"]);
    assert!(section.trim_start_matches('#').starts_with(" A full disk\n"), "{section}");
    assert!(page.contains(section.trim_end()) && !section.contains("\n## "), "{section}");
    for name in ["Troubleshooting/A-Full-Disk", "docs/troubleshooting.md#a-full-disk"] {
        assert_eq!(manual(&[name]), section);
    }
}

#[test]
fn an_unknown_name_gets_the_nearest_ones() {
    for (name, advice) in [
        ("tutorail", "the nearest names are tutorial, "),
        ("full-disk", "troubleshooting/a-full-disk"),
        ("troubleshooting/a-ful-disk", "the nearest names are troubleshooting/a-full-disk, "),
        ("../README", "the manual has no page"),
        ("", "the manual has no page"),
    ] {
        let output = balsa_with("", &["manual", name], b"");
        expect(&output, 3, &[advice]);
        assert_eq!(printed(&output), "");
    }
}

#[tokio::test]
async fn a_node_serves_the_pages_as_html_under_the_consoles_rules() {
    let cluster = Cluster::start("manual", 1).await;
    let node = cluster.nodes[0].client;
    let ask = |path: &str, headers: &str| whole_answer(node, "GET", path, headers, "").expect("an answer");

    assert!(ask("/", "accept: text/html\r\n").2.contains(r#"href="manual/""#));
    let (status, head, _) = ask("/manual", "");
    assert!(status == 308 && head.contains("location: manual/"), "{head}");
    assert!(get(node, "/manual/").1.contains(r#"<a href="troubleshooting">"#));

    let (status, head, page) = ask("/manual/troubleshooting", "");
    assert!(status == 200 && head.contains("content-type: text/html; charset=utf-8"), "{head}");
    assert!(head.contains("content-security-policy: default-src 'none';"), "{head}");
    assert!(page.contains(r#" id="a-full-disk">A full disk</h"#), "{page}");

    for (path, kind) in [("/manual/page.png", "image/png"), ("/page/manual.css", "text/css")] {
        let (status, head, _) = whole_answer(node, "HEAD", path, "", "").expect("an answer");
        assert!(status == 200 && head.contains(kind), "{head}");
    }
    for path in ["/manual/nothing", "/manual/architecture", "/manual/tutorial/more"] {
        assert_eq!(get(node, path).0, 404, "{path}");
    }
    assert_eq!(ask("/manual/tutorial", "origin: https://other.example\r\n").0, 403);
}
