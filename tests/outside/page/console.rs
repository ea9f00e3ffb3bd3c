//! The page's actions, and its views of schemas, settings, transactions and permissions.

use super::browser::Browser;
use super::in_browser::{markup, nothing_was_planted};
use crate::support::secure::{Secure, PASSWORD};
use crate::support::{expect, json_lines, printed, run, wait_for, Cluster, Signal, BALSA};
use serde_json::{json, Value};
use std::process::Command;

impl Browser {
    /// Focuses a visible button or link, in the dialog if there is one, and presses Enter.
    pub fn activate(&mut self, label: &str) {
        self.wait_until(&format!(
            "{{ const all = [...(document.querySelector('dialog') ?? document).querySelectorAll('button, a')];
                const it = all.find((it) => (it.ariaLabel ?? it.innerText) === {label:?} && it.checkVisibility());
                it?.focus(); document.activeElement === it }}"
        ));
        self.press("Enter");
    }

    pub fn fill(&mut self, fields: &[(&str, &str)]) {
        for (name, text) in fields {
            self.wait_until(&format!(
                "{{ const it = (document.querySelector('dialog') ?? document).querySelector('[name={name}]');
                    it.focus(); it.select(); document.activeElement === it }}"
            ));
            self.call("Input.insertText", json!({"text": text}));
        }
    }

    /// Presses a button, and waits for what it shows. That must be text, and fit the window.
    pub fn step(&mut self, label: &str, shown: &[&str]) -> String {
        self.activate(label);
        let text = self.shows(shown);
        nothing_was_planted(self);
        let fits = "[...document.querySelectorAll('html, dialog')].every((it) => it.scrollWidth <= it.clientWidth)";
        assert_eq!(self.value(fits), true, "{label} is wider than the window");
        text
    }

    pub fn run_equivalent(&mut self, cluster: &Cluster) {
        self.expect_of_equivalent(cluster, 0);
    }

    /// Runs the command that the dialog shows.
    fn expect_of_equivalent(&mut self, cluster: &Cluster, code: i32) {
        let command = self.value("document.querySelector('dialog pre').textContent");
        assert!(!command.as_str().expect("a command").contains(char::is_control), "{command}");
        let script = format!("balsa() {{ {BALSA} \"$@\"; }}; {}", command.as_str().expect("a command"));
        let shell =
            Command::new("bash").args(["-ec", &script]).env("BALSA_SERVERS", cluster.servers().join(",")).output();
        expect(&shell.expect("a shell"), code, &[]);
    }
}

fn phone() -> Browser {
    let mut browser = Browser::start();
    let metrics = json!({"width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": false});
    browser.call("Emulation.setDeviceMetricsOverride", metrics);
    browser
}

fn ask(cluster: &Cluster, words: &[&str]) -> Vec<Value> {
    json_lines(&cluster.balsa(&[words, &["-o", "json"]].concat()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn topics_schemas_and_records_are_changed_by_keyboard_on_a_phone() {
    let mut browser = phone();
    let cluster = Cluster::start("console-topics", 1).await;
    let page = format!("http://{}/", cluster.nodes[0].client);
    browser.go(&page);
    browser.activate("Create topic");
    browser.fill(&[("topic", "t"), ("partitions", "2"), ("settings", "retention.ms = 86400000")]);
    browser.step("Create", &["Created t", "balsa topic create t --partitions 2 --config retention.ms=86400000"]);
    browser.step("t", &["86400000 1 d"]);
    browser.activate("Change retention.ms");
    browser.fill(&[("value", "7200000")]);
    browser.step("Preview", &["cannot be brought back"]);
    assert_eq!(ask(&cluster, &["topic", "describe", "t"])[0]["config"]["retention.ms"], "86400000");
    run(&cluster, "topic alter t --retention 365d", "");
    browser.step("Change", &["out of date"]);
    browser.step("Preview", &["(365 d) to 7200000"]);
    browser.step("Change", &["Changed.", "7200000 2 h"]);
    browser.run_equivalent(&cluster);
    browser.activate("Close");

    let [subject, note, key] = ["subject", "note", "-it's $(key)"].map(markup);
    let total =
        json!({"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}});
    let schema = |fields| json!({"type": "record", "name": "Order", "fields": fields}).to_string();
    browser.step("Schemas", &["no schemas yet"]);
    browser.activate("Register schema");
    browser.fill(&[("subject", &subject), ("schema", &schema(json!([total])))]);
    browser.step("Check", &["is valid"]);
    browser.step("Register", &["Registered with id 1"]);
    browser.step(&subject, &["AVRO · id 1"]);
    browser.activate("New version");
    browser.fill(&[("schema", &schema(json!([total, {"name": "note", "type": "string"}])))]);
    browser.step("Check", &["cannot be registered"]);
    browser.fill(&[("schema", &schema(json!([total, {"name": "note", "type": "string", "default": note}])))]);
    browser.step("Check", &["valid and compatible"]);
    browser.step("Register", &["AVRO · id 2"]);
    browser.run_equivalent(&cluster);
    browser.step("Close", &[&format!(r#"+       "default": "{note}""#)]);

    run(&cluster, "append t", "plain\n");
    browser.go(&format!("{page}#/topics/t"));
    browser.activate("Append record");
    browser.fill(&[("value", r#"{"total": "much"}"#), ("key", &key), ("schema", &subject), ("headers", "a=b c")]);
    browser.step("Append", &["does not fit"]);
    browser.fill(&[("value", r#"{"total": "211.90"}"#)]);
    browser.step("Append", &["Appended at"]);
    browser.run_equivalent(&cluster);
    let both = ask(&cluster, &["read", "t", "--where", "total:*"]);
    assert!(["partition", "key", "value", "headers"].iter().all(|field| both[0][field] == both[1][field]), "{both:?}");
    browser.activate("Close");
    browser.fill(&[("contains", "211.90")]);
    browser.step("Show", &["3 offsets: 2 found"]);
    browser.fill(&[("where", "total > 300")]);
    browser.step("Show", &["3 offsets: 0 found"]);
    browser.step("Stop", &["Stopped."]);
    expect(&cluster.balsa(&["append", "t", r#"{"total": "1211.90"}"#, "--schema", &subject]), 0, &[]);
    browser.step("Search the rest", &["1 of 1 offset: 1 found"]);
    browser.value("document.querySelector('summary').click()");
    browser.step("2", &["Schema 2", &format!("{subject}, version 2"), &note]);

    // Applying a difference gives either text back.
    let property = "import('./page/diff.js').then(({edits}) => Array.from({length: 4000}, (_, n) => {
        const [a, b] = [n, (n * 7919) % 6561].map((number) => [...number.toString(3)]);
        const without = (sign) => edits(a, b).filter(([it]) => it !== sign).map(([, line]) => line).join();
        return without('+') === a.join() && without('-') === b.join();
    }).every(Boolean))";
    assert_eq!(browser.value(property), true);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn queues_keys_and_transactions_are_shown_and_destructive_actions_ask_first() {
    let mut browser = phone();
    let cluster = Cluster::start("console-groups", 1).await;
    let [group, reason, key, client, id] = ["group", "reason", "key", "client", "id"].map(markup);
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "a\nb\n");
    let script = format!("echo '{reason}' >&2; exit 65");
    cluster.balsa(&[
        "work",
        "t",
        "--as",
        &group,
        "--dead-letters",
        "failed",
        "--until-empty",
        "--",
        "sh",
        "-c",
        &script,
    ]);
    browser.go(&format!("http://{}/", cluster.nodes[0].client));
    browser.step(&group, &["t/0 at 1", &reason, "errors.deadletterqueue.topic.name"]);
    browser.activate("Send back to the queue");
    browser.step("Preview", &["Send 2 failed jobs back?"]);
    let waiting = || ask(&cluster, &["consumers", "describe", &group])[0]["waiting"].clone();
    assert_eq!(waiting(), 0);
    browser.step("Send back", &["Sent 2 failed jobs back."]);
    browser.run_equivalent(&cluster);
    assert_eq!(waiting(), 2);
    assert_eq!(printed(&cluster.balsa(&["work", "t", "--as", &group, "--until-empty", "--", "cat"])), "ab");
    run(&cluster, "append t", "c\nd\n");
    wait_for("the worker to leave", || (ask(&cluster, &["consumers", "list"])[0]["members"] == 0).then_some(()));
    browser.activate("Close");

    let position = || ask(&cluster, &["consumers", "describe", &group])[0]["positions"][0]["position"].clone();
    browser.activate("Reset offsets");
    browser.fill(&[("to", "latest")]);
    browser.step("Preview", &["skips 2 offsets"]);
    browser.fill(&[("to", "1h")]);
    browser.step("Preview", &["repeats 2 offsets"]);
    assert_eq!(position(), 2);
    expect(&cluster.balsa(&["consumers", "reset", &group, "t", "--to", "3"]), 0, &[]);
    browser.step("Reset", &["out of date"]);
    browser.step("Preview", &["repeats 3 offsets", "including those that are finished"]);
    run(&cluster, "topic trim t --partition 0 --before 1", "");
    browser.step("Reset", &["out of date"]);
    browser.step("Preview", &["repeats 2 offsets"]);
    browser.step("Reset", &["Reset 1 partition."]);
    assert_eq!(position(), 1);
    browser.run_equivalent(&cluster);
    browser.activate("Close");
    browser.step("All its dead letters", &["2 found"]);

    browser.activate("Keys");
    browser.activate("Create key");
    browser.fill(&[("key", &key), ("value", "first")]);
    browser.step("Create", &["Saved at", "1 key."]);
    browser.activate("Close");
    browser.shows(&["first"]);
    browser.value("document.querySelector('summary').click()");
    browser.activate("Edit");
    browser.fill(&[("value", "-ours\n")]);
    browser.step("Preview", &["- first", "+ -ours"]);
    expect(&cluster.balsa(&["kv", "put", &key, "theirs", "--lease", "1h"]), 0, &[]);
    browser.expect_of_equivalent(&cluster, 4);
    browser.step("Overwrite", &["has changed"]);
    browser.step("Preview", &["- theirs", "+ -ours"]);
    browser.step("Overwrite", &["Saved at", "--lease"]);
    assert_eq!(printed(&cluster.balsa(&["kv", "get", &key])).trim(), "-ours");
    browser.activate("Close");
    let value = "it's\u{15}\\n!\u{202e}7\n";
    browser.activate("Create key");
    browser.fill(&[("key", "=pasted"), ("value", value)]);
    browser.run_equivalent(&cluster);
    assert_eq!(ask(&cluster, &["kv", "get", "=pasted"])[0]["value"], value);
    browser.fill(&[("value", "another")]);
    browser.step("Create", &["this key exists"]);
    browser.expect_of_equivalent(&cluster, 4);
    browser.activate("Cancel");

    expect(&cluster.balsa_fed(&["append", "t", "--atomic", "--transactional-id", &id], b"c\n"), 0, &[]);
    browser.step("Transactions", &[&id, "committed"]);
    expect(&cluster.balsa(&["quota", "set", "--client-id", &client, "--produce", "2000000"]), 0, &[]);
    run(&cluster, "role add readers", "");
    expect(&cluster.balsa(&["grant", "role:readers", "read", "keys", &key]), 0, &[]);
    browser.step("Access", &[&client, "2 MB/s", "Role:readers", &format!("keys {key}"), "not enforced"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn an_append_that_loses_its_node_or_its_response_is_repeated_without_a_duplicate() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("console-kill", 1).await;
    run(&cluster, "topic create t --partitions 4", "");
    browser.go(&format!("http://{}/#/topics/t", cluster.nodes[0].client));
    browser.activate("Append record");
    browser.fill(&[("value", "once")]);
    browser.value(
        "{ const real = fetch; fetch = (path, options) => real(path, options).then((response) =>
            path.startsWith('topics/') ? ((fetch = real), Promise.reject(new TypeError())) : response) }",
    );
    browser.step("Append", &["may have happened"]);
    cluster.nodes[0].signal(Signal::Stop);
    browser.step("Append", &["Waiting for the cluster"]);
    cluster.nodes[0].kill();
    browser.shows(&["may have happened", "which serves this page, is not responding"]);
    cluster.nodes[0].start();
    browser.shows(&["All is well"]);
    browser.step("Append", &["Appended at"]);
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), "once\n");
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn each_action_and_view_reports_a_killed_node_and_works_once_it_is_back() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("console-kills", 1).await;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "a\n");
    cluster.balsa(&[
        "work",
        "t",
        "--as",
        "g",
        "--dead-letters",
        "failed",
        "--until-empty",
        "--",
        "sh",
        "-c",
        "exit 65",
    ]);
    let node = &mut cluster.nodes[0];
    browser.go(&format!("http://{}/", node.client));
    for (opening, fields, preview, label, done) in [
        (&["Create topic"][..], &[("topic", "u")][..], None, "Create", "Created u"),
        (&["t", "Change retention.ms"], &[("value", "7200000")], Some("Preview"), "Change", "Changed."),
        (&["g", "Send back to the queue"], &[], Some("Preview"), "Send back", "Sent 1 failed job back."),
        (&["Reset offsets"], &[("to", "latest")], Some("Preview"), "Reset", "Reset 1 partition."),
        (&["Keys", "Create key"], &[("key", "k")], None, "Create", "Saved at"),
        (
            &["Schemas", "Register schema"],
            &[("subject", "sums"), ("schema", "\"int\"")],
            Some("Check"),
            "Register",
            "id 1",
        ),
    ] {
        let offers =
            format!("[...document.querySelectorAll('dialog button')].some((it) => it.innerText === {label:?})");
        opening.iter().for_each(|label| browser.activate(label));
        browser.fill(fields);
        preview.iter().for_each(|preview| browser.activate(preview));
        browser.wait_until(&offers);
        node.kill();
        browser.step(label, &["may have happened", "which serves this page, is not responding"]);
        node.start();
        browser.shows(&["All is well"]);
        browser.step(label, &[done]);
        browser.activate("Close");
    }
    for (view, shown) in [("Access", "no quotas"), ("Transactions", "no transactions"), ("Schemas", "sums")] {
        node.kill();
        browser.step(view, &["The node is not responding."]);
        node.start();
        browser.shows(&[shown]);
    }
    assert_eq!(printed(&cluster.balsa(&["read", "t"])), "a\n", "a job that is sent back is not appended again");
    browser.had_no_fault();
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
fn a_restricted_user_sees_and_changes_only_what_it_may_and_is_audited() {
    let mut browser = Browser::start();
    let secure = Secure::start("console-rights", 1, "");
    secure.add_user(
        "ann",
        &["create topic orders", "read topic orders keys *", "describe-configs topic orders", "describe group g"],
    );
    secure.add_user("secret-user", &["read topic secret"]);
    expect(&secure.balsa_fed(&["schema", "register", "secret", "--format", "avro"], b"\"int\""), 0, &[]);
    browser.go(&format!("https://{}/", secure.cluster.nodes[0].client));
    browser.shows(&["Log in to Balsa"]);
    browser.write("ann", "Tab");
    browser.write(PASSWORD, "Enter");
    browser.activate("Create topic");
    browser.fill(&[("topic", "payroll")]);
    browser.step("Create", &["ann may not create"]);
    browser.fill(&[("topic", "orders")]);
    browser.step("Create", &["Created orders"]);
    let is_audit = |line: &str| ["create topic orders", "ann", "done"].iter().all(|word| line.contains(word));
    crate::support::wait_for("the audit log", || secure.cluster.nodes[0].logged().lines().any(is_audit).then_some(()));

    secure.administer("grant ann describe-configs group g");
    secure.administer("topic create failed");
    secure.administer("consumers reset g orders --to earliest --share-group");
    secure.administer("consumers alter g --dead-letters failed");
    expect(&secure.balsa_fed(&["append", "orders", "--atomic", "--transactional-id", "secret"], b"a\n"), 0, &[]);
    for (view, actions) in [
        ("orders", &["Append record", "Change"][..]),
        ("g", &["Reset offsets", "Send back to the queue"]),
        ("Keys", &["Create key"]),
        ("Schemas", &["Register schema"]),
    ] {
        browser.activate(view);
        browser.wait_until(&format!(
            "{actions:?}.every((label) => [...document.querySelectorAll('button:disabled')].some((it) => it.innerText === label))"
        ));
    }
    for (view, shown) in [("Schemas", "no schemas"), ("Transactions", "no transactions"), ("Access", "User:ann")] {
        assert!(!browser.step(view, &[shown]).contains("secret"), "{view}");
    }
    // A search that cannot decode a record must not pass for one that found nothing.
    secure.administer("append orders 7 --schema secret");
    let search = "import('./page/connection.js').then(({ask}) => ask('topics/orders/records?where=7'))
        .then((response) => response.json()).catch((error) => error).then((it) => it.status)";
    assert_eq!(browser.value(search), 403);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_read_only_page_has_no_actions_and_its_node_refuses_them() {
    let mut browser = Browser::start();
    let cluster = Cluster::start_with("console-read-only", 1, "read_only_page = true").await;
    run(&cluster, "topic create t", "");
    browser.go(&format!("http://{}/#/topics/t", cluster.nodes[0].client));
    let text = browser.shows(&["This page is read-only", "retention.ms"]);
    assert!(!text.contains("Append record") && !text.contains("Change"), "{text}");
    for path in ["console/CreateTopic", "console/Requeue", "topics/t/records", "v3/kv/txn", "subjects/s/versions"] {
        assert_eq!(
            browser.value(&format!("fetch({path:?}, {{method: 'POST', body: '{{}}'}}).then((it) => it.status)")),
            403,
            "{path}"
        );
    }
    assert_eq!(crate::support::http::post(cluster.nodes[0].client, "/topics/t/records", "from-a-program").0, 200);
    browser.shows(&["from-a-program"]);
}
