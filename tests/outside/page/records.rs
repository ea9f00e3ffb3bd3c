//! A topic's list of records: what its rows show, and when it is live.

use super::browser::Browser;
use crate::support::{http, run, Cluster};
use serde_json::json;

const IS_LIVE: &str = "document.querySelector('[name=live]').checked";
const OPEN_FIRST_ROW: &str = "document.querySelector('summary').click()";

/// A node with the topic `t`, and the address of that topic's view.
async fn start(name: &str, partitions: u32) -> (Cluster, String) {
    let cluster = Cluster::start(name, 1).await;
    run(&cluster, &format!("topic create t --partitions {partitions}"), "");
    let view = format!("http://{}/#/topics/t", cluster.nodes[0].client);
    (cluster, view)
}

fn append(cluster: &Cluster, record: &serde_json::Value) {
    let (status, body) = http::post(cluster.nodes[0].client, "/topics/t/records?format=records", &record.to_string());
    assert_eq!(status, 200, "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_long_timestamp_is_shown_and_copied_with_all_its_digits() {
    let mut browser = Browser::start();
    let (cluster, view) = start("page-digits", 1).await;
    append(&cluster, &json!({"value": "nanoseconds", "create_time": 1_799_161_234_123_456_789_u64}));
    browser.go(&view);
    browser.shows(&["nanoseconds"]);
    browser.value(OPEN_FIRST_ROW);
    browser.shows(&["1799161234123456789"]);
    browser.call("Browser.grantPermissions", json!({"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]}));
    browser.activate("Copy record as JSON");
    browser.wait_until(
        r#"navigator.clipboard.readText().then((text) => text.includes('"create_time":1799161234123456789,'))"#,
    );
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_topic_that_is_deleted_and_recreated_shows_its_new_records() {
    let mut browser = Browser::start();
    let (cluster, view) = start("page-recreated", 1).await;
    run(&cluster, "append t life-0", "");
    browser.go(&view);
    browser.shows(&["life-0", "Offsets in the log"]);
    for line in ["topic delete t", "topic create t", "append t life-1"] {
        run(&cluster, line, "");
    }
    assert!(!browser.shows(&["life-1"]).contains("life-0"));

    // The same while the user reads, and if the page sees that the topic is gone.
    browser.value(OPEN_FIRST_ROW);
    run(&cluster, "topic delete t", "");
    browser.wait_until("!document.querySelector('.entry')");
    for line in ["topic create t", "append t life-2"] {
        run(&cluster, line, "");
    }
    browser.shows(&["life-2", "· live"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn an_integer_is_marked_as_binary_and_a_match_deep_in_a_large_value_is_shown() {
    let mut browser = Browser::start();
    let (cluster, view) = start("page-values", 1).await;
    append(&cluster, &json!({"value": "AAAAAAAAACo=", "encoding": "base64"}));
    browser.go(&view);
    browser.shows(&["binary", "00 00 00 00 00 00 00 2a"]);
    browser.value(OPEN_FIRST_ROW);
    browser.shows(&["integer 42", "Copy value as base64"]);

    let value = format!("the-start {}Needle {}the-end", "word ".repeat(180_000), "word ".repeat(20_000));
    append(&cluster, &json!({"value": value}));
    browser.go(&format!("{view}?contains=needle&from=1"));
    browser.wait_until("document.querySelector('summary mark').innerText === 'Needle'");
    browser.value(OPEN_FIRST_ROW);
    browser.wait_until("document.querySelector('pre mark').innerText === 'Needle'");
    for (button, text) in [("last-child", "the-end"), ("first-child", "the-start")] {
        let has_text = format!("document.querySelector('.entry pre').textContent.includes({text:?})");
        assert_eq!(browser.value(&has_text), false);
        browser.value(&format!("document.querySelector('.extend:{button}').click()"));
        browser.wait_until(&has_text);
    }
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn live_is_ticked_only_while_a_list_is_updated() {
    let mut browser = Browser::start();
    let (mut cluster, view) = start("page-live", 1).await;
    run(&cluster, "append t a-record", "");
    run(&cluster, "kv put k a-value", "");
    let keys = view.replace("topics/t", "keys");
    for (pinned, text) in [(format!("{view}?from=earliest"), "a-record"), (format!("{keys}?revision=2"), "a-value")] {
        browser.go(&pinned);
        browser.shows(&[text]);
        assert_eq!(browser.value(IS_LIVE), false, "{pinned}");
        browser.value("document.querySelector('[name=live]').click()");
        browser.shows(&[text, "· live"]);
        assert_eq!(browser.value(IS_LIVE), true);

        browser.value(OPEN_FIRST_ROW);
        browser.wait_until(&format!("!{IS_LIVE}"));
        browser.value(OPEN_FIRST_ROW);
        browser.wait_until(IS_LIVE);

        cluster.nodes[0].kill();
        browser.wait_until(&format!("!{IS_LIVE}"));
        assert!(!browser.text().contains("· live"));
        cluster.nodes[0].start();
        browser.wait_until(IS_LIVE);
    }
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_change_of_the_format_keeps_the_page_the_open_row_and_the_scroll_position() {
    let mut browser = Browser::start();
    let (cluster, view) = start("page-format", 1).await;
    run(&cluster, "append t", &(0..300).map(|number| format!("record-{number}.\n")).collect::<String>());
    browser.go(&format!("{view}?until=150&paused=1"));
    browser.shows(&["record-149.", "100 records."]);
    browser.value("window.row = document.querySelectorAll('.entry')[50]; row.open = true; row.scrollIntoView()");
    browser.value(
        "{ const format = document.querySelector('[name=as]');
           format.value = 'bytes';
           format.dispatchEvent(new Event('change', {bubbles: true})) }",
    );
    browser.wait_until("row.querySelector('pre').innerText.includes('72 65 63')");
    let place = "[row.isConnected, row.open, row.parentNode.scrollTop > 0, /until=150.*as=bytes/.test(location.hash)]";
    assert_eq!(browser.value(place), json!([true, true, true, true]));
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_burst_that_fits_the_list_is_shown_whole() {
    let mut browser = Browser::start();
    let (cluster, view) = start("page-burst", 3).await;
    browser.go(&view);
    browser.shows(&["No records yet", "· live"]);
    let record = |number: u32| format!("{}\n", json!({"partition": number.saturating_sub(97), "value": "burst"}));
    run(&cluster, "append t --json --keep-partitions", &(0..100).map(record).collect::<String>());
    browser.wait_until("document.querySelectorAll('.entry').length === 100");
    assert!(!browser.text().contains("skipped"));
    browser.had_no_fault();
}
