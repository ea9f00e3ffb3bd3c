//! The page in Chromium, as a person uses it.

use super::browser::Browser;
use crate::support::run;
use crate::support::secure::{Secure, PASSWORD};
use crate::support::{expect, http, wait_for, Cluster};
use balsa::kafka::apis::{self, Api};
use balsa::kafka::client_side::{exchange, Asked};
use balsa::kafka::codec::Field;
use balsa::kafka::messages::*;
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// Would show as an element, and leave a trace, if it were taken for HTML.
pub fn markup(what: &str) -> String {
    format!("<img src=x class=planted onerror=window.planted=1>{what}</td><script>window.planted=1</script>")
}

pub fn nothing_was_planted(browser: &mut Browser) {
    assert_eq!(browser.value("!window.planted && !document.querySelector('.planted')"), true);
}

async fn ask<A: Field>(connection: &mut TcpStream, key: i16, request: &impl Field) -> A {
    let (api, client) = (Api::of(key).expect("it is served"), markup("client"));
    let asked = Asked { api, version: 3, correlation: 1, client: &client };
    asked.answer(exchange(connection, asked.request(request)).await.expect("an answer")).expect("it can be read")
}

/// A consumer of Kafka's joins a group, and has a name of its own.
async fn join(cluster: &Cluster, group: &str) {
    let mut connection = TcpStream::connect(cluster.nodes[0].client).await.expect("the node listens");
    let request = JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: "topics".into() }],
        ..JoinGroupRequest::default()
    };
    let joined: JoinGroupResponse = ask(&mut connection, apis::JOIN_GROUP, &request).await;
    let request = SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![SyncAssignment { member_id: joined.member_id, assignment: Default::default() }],
        ..SyncGroupRequest::default()
    };
    assert_eq!(ask::<SyncGroupResponse>(&mut connection, apis::SYNC_GROUP, &request).await.error_code, 0);
}

/// Waits until each node has noticed the leader of `t`. Nodes find events by polling, so they miss a leader that lasts
/// only a moment. A node that shows a later event has seen the leader too.
async fn await_recording(cluster: &Cluster, browser: &mut Browser) {
    cluster.leader_of("t", 0).await;
    for node in &cluster.nodes {
        browser.go(&format!("http://{}/", node.client));
        browser.shows(&[&format!("as node {} sees it", node.id)]);
        wait_for("the page to show an event", || {
            run(cluster, "topic create later --partitions 1", "");
            let is_shown = browser.text().contains("topic later");
            run(cluster, "topic delete later", "");
            is_shown.then_some(())
        });
    }
}

/// Kills the node that leads partition 0 of `t` while another one's page is open. Returns how long the page took to say so.
pub async fn kill_the_leader(cluster: &mut Cluster, browser: &mut Browser) -> Duration {
    let leader = cluster.leader_of("t", 0).await;
    let (lost, serving) = (leader + 1, (leader + 1) % 3);
    browser.go(&format!("http://{}/", cluster.nodes[serving].client));
    browser.shows(&["All is well", &format!("as node {} sees it", serving + 1)]);
    let killed = Instant::now();
    cluster.nodes[leader].kill();
    browser.shows(&[&format!("node {lost} is unreachable"), "start it", "2 of 3 nodes up"]);
    let taken = killed.elapsed();
    browser.shows(&[&format!("changed from node {lost}"), "The cluster is available, but degraded"]);
    taken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn the_page_shows_a_killed_leader_and_says_when_its_own_node_is_gone() {
    let mut browser = Browser::start();
    let mut cluster = Cluster::start("page-kill", 3).await;
    run(&cluster, "topic create t --partitions 3", "");
    await_recording(&cluster, &mut browser).await;
    kill_the_leader(&mut cluster, &mut browser).await;

    let leader = cluster.nodes.iter_mut().position(|node| !node.runs()).expect("one was killed");
    let (serving, third) = ((leader + 1) % 3, cluster.nodes[(leader + 2) % 3].client);
    // A page that is opened later has the same events.
    browser.go("about:blank");
    browser.wait_until("location.href === 'about:blank'");
    browser.go(&format!("http://{third}/"));
    browser.shows(&[&format!("{} became unreachable", leader + 1), "changed from node", "down since"]);
    browser.wait_until("new Set([...document.querySelectorAll('.axis time')].map((it) => it.innerText)).size === 3");
    browser.go(&format!("http://{}/#/topics/t", cluster.nodes[serving].client));
    let marked = vec![format!("{} (down)", leader + 1); 3].join(",");
    browser.wait_until(&format!(
        "[...document.querySelectorAll('.replicas .grave')].map((it) => it.innerText).join() === '{marked}'"
    ));
    cluster.nodes[leader].start();
    browser.shows(&["All is well"]);
    cluster.nodes[serving].kill();
    browser.shows(&["which serves this page, is not responding", "Last updated at", &format!("at {third}")]);
    cluster.nodes[serving].start();
    browser.shows(&["All is well"]);
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn records_keys_and_names_are_looked_through_by_keyboard_and_stay_text() {
    let mut browser = Browser::start();
    let cluster = Cluster::start("page-text", 1).await;
    let [key, value, header, group, topic] = ["key", "value", "header", "group", "topic"].map(markup);
    run(&cluster, "topic create t --partitions 2", "");
    let page = format!("http://{}/", cluster.nodes[0].client);
    browser.go(&format!("{page}#/keys"));
    browser.shows(&["There are no keys yet"]);
    for value in ["before", &value] {
        expect(&cluster.balsa(&["kv", "put", &key, value]), 0, &[]);
        browser.shows(&[&key, value]);
    }
    nothing_was_planted(&mut browser);

    run(&cluster, "append t", &(0..150).map(|number| format!("record-{number}.\n")).collect::<String>());
    browser.go(&format!("{page}#/"));
    browser.shows(&["Topics", "150"]);
    for key in ["/", "Tab"] {
        browser.press(key);
    }
    browser.press("Enter");
    assert!(!browser.shows(&["record-149."]).contains("record-0."));
    let inner = format!(r#"{{"id":12345678901234567890,"{key}":"{value}"}}"#);
    let record = json!({"key": key, "value": inner, "headers": [{"key": header, "value": header}]});
    run(&cluster, "append t --json", &record.to_string());
    browser.shows(&[&inner]);

    browser.press("/");
    browser.write("earliest", "Enter");
    browser.shows(&["record-0.", "oldest first", "Later"]);
    browser.press("Tab");
    browser.write(&key, "Enter");
    assert!(!browser.shows(&["Searched 151 of 151 offsets", &inner]).contains("record-"));
    browser.value("document.querySelector('summary').focus()");
    browser.press("Enter");
    browser.shows(&[r#""id": 12345678901234567890,"#, &format!("header {header}: {header}")]);
    nothing_was_planted(&mut browser);
    browser.call("Browser.grantPermissions", json!({"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]}));
    browser.press("Tab");
    browser.press("Enter");
    browser.wait_until(&format!("navigator.clipboard.readText().then((text) => text === {inner:?})"));
    // As over plain HTTP from another machine, where the browser has no clipboard API.
    browser.value("navigator.clipboard.writeText = undefined");
    browser.press("Tab");
    browser.press("Enter");
    browser.wait_until(&format!("navigator.clipboard.readText().then((text) => JSON.parse(text).key === {key:?})"));
    browser.go(&format!("{page}#/topics/t?contains=ord-14"));
    assert!(!browser.shows(&["151 offsets: 11 found", "record-14.", "record-149."]).contains("record-13"));
    browser.go(&format!("{page}#/topics/t?as=bytes"));
    browser.shows(&["3c 69 6d 67"]);

    expect(&cluster.balsa(&["read", "t", "--as", &group, "--count", "1"]), 0, &[]);
    join(&cluster, &group).await;
    browser.shows(&[&group]);
    browser.value("document.querySelector('a[href*=groups]').click()");
    browser.shows(&[&format!("Group {group}"), &markup("client"), "Stable"]);
    nothing_was_planted(&mut browser);

    let schema = json!({"type": "record", "name": "Note", "fields": [{"name": "text", "type": "string"}]});
    let request = json!({"schema": schema.to_string()}).to_string();
    assert_eq!(http::post(cluster.nodes[0].client, "/subjects/t-value/versions", &request).0, 200);
    let note = json!({"text": value}).to_string();
    run(&cluster, "append t --schema t-value", &note);
    browser.go(&format!("{page}#/topics/t"));
    browser.shows(&[&note]);
    browser.value("document.querySelector('summary').click()");
    browser.shows(&["value schema: 1", &format!(r#""text": "{value}""#)]);
    nothing_was_planted(&mut browser);

    // No topic can have such a name, but a link can.
    browser.value(&format!("location.hash = '#/topics/' + encodeURIComponent({topic:?})"));
    browser.shows(&[&topic]);
    browser.wait_until("!!document.querySelector('.remark.grave')");
    nothing_was_planted(&mut browser);

    browser.call(
        "Emulation.setDeviceMetricsOverride",
        json!({"width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": false}),
    );
    for (view, shown) in [("", "Events"), ("topics/t", "record-149."), ("keys", "1 key.")] {
        browser.go(&format!("{page}#/{view}"));
        browser.shows(&[shown]);
        assert_eq!(
            browser.value("document.documentElement.scrollWidth <= innerWidth"),
            true,
            "{view} fits a telephone"
        );
    }
    browser.had_no_fault();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
async fn a_named_page_follows_a_topic_across_a_restart_and_a_foreign_one_gets_nowhere() {
    let mut browser = Browser::start();
    // Another node's probe is a page of another origin, without a content policy. It has two names.
    let elsewhere = Cluster::start("page-elsewhere", 1).await;
    let port = elsewhere.nodes[0].client.port();
    let mut cluster = Cluster::start_with("page-source", 1, &format!("origins = ['http://localhost:{port}']")).await;
    let node = cluster.nodes[0].client;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", "1\n2\n");
    let follow = format!(
        "seen = []; source = new EventSource('http://{node}/topics/t/records');
         source.onmessage = (event) => seen.push(JSON.parse(event.data).value)"
    );

    browser.go(&format!("http://127.0.0.1:{port}/healthz"));
    browser.shows(&["the process is running"]);
    let put = format!(
        r#"fetch('http://{node}/v3/kv/put', {{method: 'POST', mode: 'no-cors', body: '{{"key": "YQ=="}}'}}).catch(() => 0)"#
    );
    browser.value(&put);
    browser.value(&follow);
    browser.wait_until("source.readyState === EventSource.CLOSED && seen.length === 0");
    let is_put = || http::post(node, "/v3/kv/range", r#"{"key": "YQ=="}"#).1.contains("kvs");
    assert!(!is_put());

    browser.go(&format!("http://localhost:{port}/healthz"));
    browser.wait_until("location.hostname === 'localhost'");
    browser.value(&put);
    assert!(is_put(), "the same request of a named page");
    browser.value(&follow);
    browser.wait_until("seen.join() === '1,2'");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    run(&cluster, "append t", "3\n4\n");
    browser.wait_until("seen.join() === '1,2,3,4'");
}

#[test]
#[ignore = "needs chromium; run: cargo test --test outside -- --ignored"]
fn with_rights_on_the_page_asks_who_you_are_and_shows_what_you_may_see() {
    let mut browser = Browser::start();
    let secure = Secure::start("page-rights", 1, "");
    secure.add_user("ann", &["read topic orders keys /app/*"]);
    for line in [
        "topic create orders",
        "topic create payroll",
        "append orders first-order",
        "kv put /app/k v",
        "kv put /hidden v",
    ] {
        secure.administer(line);
    }
    secure.administer("read orders --as auditors");
    let page = format!("https://{}/", secure.cluster.nodes[0].client);
    browser.go(&page);
    assert!(!browser.shows(&["Log in to Balsa"]).contains("orders"));
    browser.write("ann", "Tab");
    browser.write("wrong", "Enter");
    browser.shows(&["wrong user name or password"]);
    browser.write(PASSWORD, "Enter");
    let text = browser.shows(&["orders", "Log out ann", "Your permissions limit this view"]);
    assert!(!text.contains("payroll") && !text.contains("auditors"), "{text}");

    browser.go(&format!("{page}#/keys"));
    assert!(!browser.shows(&["/app/k", "1 key that you have permission to read"]).contains("/hidden"));
    browser.go(&format!("{page}#/keys?prefix=/h"));
    assert!(!browser.shows(&["0 keys", "these prefixes", "/app/"]).contains("/hidden"));
    browser.go(&format!("{page}#/topics/orders"));
    browser.shows(&["first-order"]);
    secure.administer("revoke ann read topic orders");
    browser.shows(&["user ann may not read topic"]);
    secure.administer("user remove ann");
    assert!(!browser.shows(&["Log in to Balsa", "log in again"]).contains("first-order"));
    browser.had_no_fault();
}
