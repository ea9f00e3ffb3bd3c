//! The page's files and its stream, without a browser.

use crate::support::run;
use crate::support::stream::Stream;
use crate::support::{http, json_lines, wait_for, Cluster};
use serde_json::{json, Value};

fn look_until(stream: &mut Stream, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, || Some(stream.expect("cluster")).filter(&holds))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsers_get_the_page_and_others_some_lines() {
    let cluster = Cluster::start("page-files", 1).await;
    let get = |path: &str, accept: &str| {
        http::whole_answer(cluster.nodes[0].client, "GET", path, &format!("accept: {accept}\r\n"), "")
            .expect("an answer")
    };
    assert!(get("/", "*/*").2.starts_with("This is a node of Balsa"));
    let (_, head, page) = get("/", "text/html,*/*");
    assert!(
        page.starts_with("<!doctype html>") && head.contains("content-security-policy: default-src 'none';"),
        "{head}"
    );
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/page")).expect("its folder") {
        let name = file.expect("a file").file_name().into_string().expect("a name");
        assert_eq!(get(&format!("/page/{name}"), "*/*").0, if name == "index.html" { 404 } else { 200 }, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overview_has_the_words_of_the_status_and_the_work_of_all_nodes_and_changes_nothing() {
    let mut cluster = Cluster::start("page-overview", 3).await;
    run(&cluster, "topic create t --partitions 2", "");
    let mut stream = Stream::open(cluster.nodes[0].client, "/overview?group=g", "");
    run(&cluster, "append t", "a\nb\nc\n");
    let appended = |look: &Value| {
        let nodes = look["nodes"].as_array().expect("nodes").iter();
        nodes.map(|node| node["work"]["appended_records"].as_u64()).sum::<Option<u64>>()
    };
    let look =
        look_until(&mut stream, "the records", |look| appended(look) == Some(3) && look["topics"][0]["records"] == 3);
    assert_eq!(look["topics"].as_array().map(Vec::len), Some(1), "neither keys nor consumers have a topic: {look}");

    run(&cluster, "read t --as g --count 1", "");
    let look = look_until(&mut stream, "the lag", |look| look["lags"][0]["records"] == 2 && look["group"].is_object());
    assert_eq!((&look["lags"][0]["group"], &look["group"]["state"]), (&json!("g"), &json!("Empty")));

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    wait_for("the same problems", || {
        let status = json_lines(&cluster.balsa(&["status", "--local", "-o", "json"])).remove(0);
        let problems = stream.expect("cluster")["problems"].as_array().expect("problems").clone();
        // The first one has an age, which grows between the two requests.
        let texts = Vec::from_iter(problems.iter().skip(1).map(|problem| problem["text"].clone()));
        let is_advised = |problem: &Value| problem["advice"] != "" || problem["is_grave"] == true;
        assert!(problems.iter().all(is_advised), "{problems:?}");
        (texts == status["problems"].as_array()?.get(1..)? && json!(texts).to_string().contains("no majority"))
            .then_some(())
    });

    let mut opened_later = Stream::open(cluster.nodes[0].client, "/overview", "");
    let look = look_until(&mut opened_later, "the outage", |look| look["nodes"][1]["down"]["is_exact"] == true);
    let event =
        json!({"time_ms": look["nodes"][1]["down"]["since_ms"], "text": "node 2 became unreachable", "tone": "grave"});
    assert!(look["events"].as_array().expect("events").contains(&event), "{look}");
    cluster.nobody_panicked();
}
