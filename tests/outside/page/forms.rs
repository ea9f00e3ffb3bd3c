//! What dialogs make of typed text: settings with units, names with spaces, and broken JSON.

use super::browser::Browser;
use crate::support::{http, json_lines, run, Cluster};
use serde_json::{json, Value};

fn setting(cluster: &Cluster, name: &str) -> Value {
    json_lines(&cluster.balsa(&["topic", "describe", "t", "-o", "json"]))[0]["config"][name].clone()
}

/// Returns the text of the preview, and its effective retention before and after.
fn preview(browser: &mut Browser, name: &str, value: &str) -> (String, Value) {
    browser.activate(&format!("Change {name}"));
    browser.fill(&[("value", value)]);
    let text = browser.step("Preview", &["Effective retention"]);
    (text, browser.value("[...document.querySelectorAll('.outcome b')].map((it) => it.innerText)"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn each_preview_gives_the_effective_retention_before_and_after() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-retention", 1).await;
    run(&cluster, "topic create t --compact", "");
    browser.go(&format!("http://{}/#/topics/t", cluster.nodes[0].client));
    let (text, retention) = preview(&mut browser, "retention.ms", "3600000");
    assert_eq!(retention, json!(["unlimited, compacted", "unlimited, compacted"]));
    assert!(text.contains("deletes no records") && !text.contains("will be deleted"), "{text}");
    browser.step("Change", &["Changed."]);
    browser.activate("Close");

    let (text, retention) = preview(&mut browser, "cleanup.policy", "delete");
    assert_eq!(retention, json!(["unlimited, compacted", "1 h"]));
    assert!(
        text.contains("older than 1 h will be deleted") && text.contains("--config retention.ms=3600000"),
        "{text}"
    );
    browser.step("Change", &["Changed.", "retention: 1 h"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn settings_take_durations_and_sizes_with_units_as_the_equivalent_command_does() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-units", 1).await;
    browser.go(&format!("http://{}/", cluster.nodes[0].client));
    browser.activate("Create topic");
    browser.fill(&[("topic", "t"), ("settings", "retention.ms=7d")]);
    browser.step("Create", &["Created t"]);
    assert_eq!(setting(&cluster, "retention.ms"), "604800000");
    browser.activate("t");
    assert_eq!(preview(&mut browser, "retention.bytes", "10GB").1, json!(["7 d", "7 d or 10 GB per partition"]));
    browser.step("Change", &["Changed."]);
    assert_eq!(setting(&cluster, "retention.bytes"), "10000000000");
    browser.run_equivalent(&cluster);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_subject_is_trimmed_and_so_checked_for_compatibility() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-subject", 1).await;
    let first = json!({"schema": "\"int\""}).to_string();
    assert_eq!(http::post(cluster.nodes[0].client, "/subjects/orders-value/versions", &first).0, 200);
    browser.go(&format!("http://{}/#/schemas", cluster.nodes[0].client));
    browser.activate("Register schema");
    browser.fill(&[("subject", "orders-value "), ("schema", "\"string\"")]);
    browser.step("Check", &["cannot be registered"]);
    browser.fill(&[("schema", "\"long\"")]);
    browser.step("Check", &["becomes version 2"]);
    browser.step("Register", &["Registered with id 2"]);
    assert_eq!(browser.value("fetch('subjects').then((response) => response.json())"), json!(["orders-value"]));
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_mistake_is_explained_and_no_message_is_that_of_a_parser() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-messages", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "kv put k v", "");
    let page = format!("http://{}/", cluster.nodes[0].client);
    let mut texts = Vec::new();

    browser.go(&format!("{page}#/schemas"));
    browser.activate("Register schema");
    browser.fill(&[("subject", "s"), ("schema", "{\n  type: \"int\"}")]);
    texts.push(browser.step("Check", &["Line 2, column 3", "double quotes"]));

    browser.go(&format!("{page}#/topics/t"));
    browser.activate("Append record");
    browser.fill(&[("value", "{\"total\": 1"), ("schema", "s")]);
    texts.push(browser.step("Append", &["must be JSON", "ends too early"]));

    for (revision, message) in [("soon", "whole number"), ("99", "not been reached")] {
        browser.go(&format!("{page}#/keys?revision={revision}"));
        texts.push(browser.shows(&[message]));
    }
    for text in texts {
        assert!(!["Unexpected", "at position", "at line", "etcdserver"].iter().any(|raw| text.contains(raw)), "{text}");
    }
    browser.had_no_fault();
}
