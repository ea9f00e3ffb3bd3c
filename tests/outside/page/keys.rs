//! Browsing and editing keys, and the list of locks.

use super::browser::Browser;
use crate::support::secure::{Secure, PASSWORD};
use crate::support::{json_lines, printed, run, wait_for, Cluster, BALSA};
use balsa::client::ClientOptions;
use futures::future::try_join_all;
use serde_json::Value;
use std::process::{Child, Command, Stdio};

/// A `balsa lock` whose command runs until its input is closed.
struct Contender(Child);

impl Contender {
    /// Returns once the lock has so many waiters.
    fn start(cluster: &Cluster, waiting: usize) -> Contender {
        let mut command = Command::new(BALSA);
        command.args(["lock", "nightly", "--", "cat"]).env("BALSA_SERVERS", cluster.servers().join(","));
        let contender = Contender(command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs"));
        wait_for("the contender", || nightly(cluster).filter(|lock| lock["waiting"] == waiting));
        contender
    }

    fn name(&self) -> String {
        format!("process {} on", self.0.id())
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn nightly(cluster: &Cluster) -> Option<Value> {
    json_lines(&cluster.balsa(&["locks", "-o", "json"])).pop()
}

/// Waits until the first lock has this holder, and returns the cells of its row.
fn lock_row(browser: &mut Browser, holder: &str) -> Vec<String> {
    wait_for("the holder", || {
        let cells = browser.value("[...document.querySelectorAll('.locks td')].map((cell) => cell.innerText)");
        let cells: Vec<String> = serde_json::from_value(cells).ok()?;
        cells.get(1)?.starts_with(holder).then_some(cells)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn every_node_shows_a_lock_with_its_holder_its_token_and_its_waiters_in_order() {
    let mut browser = Browser::start();
    // One of four nodes has no replica of the keys.
    let cluster = Cluster::start("page-locks", 4).await;
    let mut contenders = [0, 1, 2].map(|waiting| Contender::start(&cluster, waiting));
    let [holder, next, last] = contenders.each_ref().map(Contender::name);
    let token = nightly(&cluster).expect("it is held")["token"].to_string();
    for node in &cluster.nodes {
        browser.go(&format!("http://{}/#/keys", node.client));
        browser.shows(&[&format!("as node {} sees it", node.id), "nightly/", "3 keys"]);
        let row = lock_row(&mut browser, &holder);
        assert_eq!([row[0].as_str(), row[2].as_str(), row[4].as_str()], ["nightly", token.as_str(), "2"]);
        assert!(row[5].trim().starts_with(&next) && row[5].contains(&last), "{row:?}");
    }
    drop(contenders[0].0.stdin.take());
    assert_eq!(lock_row(&mut browser, &next)[4], "1");
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn many_keys_are_browsed_by_folder_and_page_as_far_as_the_user_may_read_them() {
    let mut browser = Browser::start();
    let secure = Secure::start("page-browse", 1, "");
    secure.add_user("ann", &["read keys /app/*", "read keys /app/secret/* --deny", "read keys /other/3"]);
    let mut names = Vec::from_iter((0..4_990).map(|number| format!("/app/items/{number:04}")));
    names.extend((0..5).flat_map(|number| [format!("/app/secret/{number}"), format!("/other/{number}")]));
    let keys = secure.client(ClientOptions::default()).keys();
    for names in names.chunks(100) {
        try_join_all(names.iter().map(|name| keys.put(name.clone(), "v", 0))).await.expect("they are saved");
    }
    keys.put("/app/items/0200", "x".repeat(1_000) + "-the-end", 0).await.expect("it is saved");

    browser.go(&format!("https://{}/#/keys", secure.cluster.nodes[0].client));
    browser.shows(&["Log in to Balsa"]);
    browser.write("ann", "Tab");
    browser.write(PASSWORD, "Enter");
    assert!(!browser.shows(&["/app/", "4,990 keys", "/other/3", "4,991 keys"]).contains("/other/2"));
    assert!(!browser.step("/app/", &["/app/items/"]).contains("secret"));
    assert!(!browser.step("/app/items/", &["/app/items/0000", "/app/items/0199"]).contains("/app/items/0200"));
    assert!(!browser.step("Next page", &["/app/items/0200", "/app/items/0399"]).contains("/app/items/0199"));

    keys.put("/app/items/0201", "a-new-value", 0).await.expect("it is saved");
    assert!(!browser.shows(&["a-new-value"]).contains("-the-end"));
    let loaded = "performance.getEntriesByType('resource').filter((it) => it.name.includes('v3/kv')).length";
    assert_eq!(browser.value(loaded), 0, "no value is loaded before its row is opened");
    browser.value("document.querySelector('summary').click()");
    browser.shows(&["-the-end"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_key_whose_response_was_lost_is_not_reported_as_unsaved() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-lost-key", 1).await;
    browser.go(&format!("http://{}/#/keys", cluster.nodes[0].client));
    browser.activate("Create key");
    browser.fill(&[("key", "k"), ("value", "once")]);
    browser.value(
        "{ const real = fetch; fetch = (path, options) => real(path, options).then((response) =>
            path.endsWith('txn') ? ((fetch = real), Promise.reject(new TypeError())) : response) }",
    );
    assert!(!browser.step("Create", &["may have happened"]).contains("Not saved"));
    assert!(!browser.step("Create", &["already has this value"]).contains("Not saved"));
    assert_eq!(printed(&cluster.balsa(&["kv", "get", "k"])).trim(), "once");
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn an_edit_that_was_overtaken_shows_the_other_value_beside_the_draft_and_can_replace_it() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-edit", 1).await;
    run(&cluster, "kv put k first-value", "");
    browser.go(&format!("http://{}/#/keys", cluster.nodes[0].client));
    browser.shows(&["first-value"]);
    browser.value("document.querySelector('summary').click()");
    browser.activate("Edit");
    browser.fill(&[("value", "my-value")]);
    browser.step("Preview", &["- first-value"]);
    run(&cluster, "kv put k their-value", "");
    browser.step("Overwrite", &["Not saved"]);
    assert_eq!(browser.value("document.querySelector('dialog textarea').value"), "my-value");
    assert_eq!(printed(&cluster.balsa(&["kv", "get", "k"])).trim(), "their-value");
    browser.wait_until("document.querySelector('.entry[open] pre').innerText.includes('their-value')");

    browser.fill(&[("value", "merged-value")]);
    assert_eq!(
        browser.value("document.querySelector('.theirs').innerText"),
        "their-value",
        "it stays while the user types"
    );
    browser.step("Preview", &["- their-value", "+ merged-value"]);
    browser.step("Overwrite", &["Saved at"]);
    assert_eq!(printed(&cluster.balsa(&["kv", "get", "k"])).trim(), "merged-value");
    browser.had_no_fault();
}
