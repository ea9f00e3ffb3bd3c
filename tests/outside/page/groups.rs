//! The lags of consumer groups, and the dead letters of share groups.

use super::browser::Browser;
use crate::support::{run, Cluster};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn the_group_with_the_largest_total_lag_comes_first() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-lags", 1).await;
    for (topic, records) in (0..6).map(|number| (format!("t{number}"), 4_000)).chain([("busy".to_owned(), 5_000)]) {
        run(&cluster, &format!("topic create {topic}"), "");
        run(&cluster, &format!("append {topic}"), &"r\n".repeat(records));
    }
    for number in 0..6 {
        run(&cluster, &format!("consumers reset wide t{number} --to earliest"), "");
    }
    for number in 0..59 {
        run(&cluster, &format!("consumers reset g{number} busy --to earliest"), "");
    }
    browser.go(&format!("http://{}/", cluster.nodes[0].client));
    browser.shows(&["10 more groups", "24,000"]);
    let first = browser.value("document.querySelector('a[href*=groups]').closest('tr').innerText");
    assert!(first.as_str().is_some_and(|row| row.starts_with("wide") && row.contains("24,000")), "{first}");
    browser.step("wide", &["total lag: 24,000", "t5"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_lag_that_is_partly_unknown_or_old_is_never_up_to_date() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("page-unknown-lag", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "consumers reset g t --to latest", "");
    browser.go(&format!("http://{}/", cluster.nodes[0].client));
    browser.shows(&["up to date"]);
    for (records, silent, look, expected) in
        [(0, 1, json!({}), "unknown"), (7, 1, json!({}), "at least 7"), (0, 0, json!({"stale_ms": 1}), "0")]
    {
        let lags = json!([
            {"group": "g", "topic": "t", "records": records, "silent_partitions": 0},
            {"group": "g", "topic": "u", "records": 0, "silent_partitions": silent},
        ]);
        let cells = browser.value(&format!(
            "import('./page/parts.js').then((parts) => parts.lagsTable(parts.groupTotals({lags}), {look})[0])
                .then((table) => [...table.querySelectorAll('td')].slice(-2).map((cell) => cell.textContent))"
        ));
        assert_eq!(cells, json!([expected, "–"]));
    }
    cluster.nodes[0].kill();
    assert!(!browser.shows(&["which serves this page"]).contains("up to date"));
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn groups_that_share_a_dead_letter_topic_each_show_their_own_letters_and_which_are_left() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-letters", 1).await;
    for (group, topic, jobs) in [("mailer", "mails", 2), ("printer", "prints", 25)] {
        run(&cluster, &format!("topic create {topic}"), "");
        run(&cluster, &format!("append {topic}"), &"job\n".repeat(jobs));
        cluster.balsa(&[
            "work",
            topic,
            "--as",
            group,
            "--dead-letters",
            "failed",
            "--until-empty",
            "--",
            "sh",
            "-c",
            "exit 65",
        ]);
    }
    let page = format!("http://{}/", cluster.nodes[0].client);
    browser.go(&format!("{page}#/groups/mailer"));
    assert!(!browser.shows(&["mails/0 at 1", "not sent", "Left to send back: 2 letters"]).contains("prints/0"));
    browser.activate("Send back to the queue");
    browser.step("Preview", &["Send 2 failed jobs back?"]);
    browser.step("Send back", &["Sent 2 failed jobs back."]);
    assert!(!browser
        .step("Close", &["mails/0 at 1", "sent back", "Left to send back: 0 letters"])
        .contains("not sent"));

    run(&cluster, "append failed", "this would be a lag of mailer.requeue\n");
    run(&cluster, "topic create later", "");
    assert!(!browser.step("Cluster", &["later", "printer"]).contains("mailer.requeue"));
    assert!(!browser.step("printer", &["prints/0 at 0", "Left to send back: 25 letters"]).contains("mails/0"));
    browser.had_no_fault();
}
