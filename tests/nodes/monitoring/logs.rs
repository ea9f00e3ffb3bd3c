//! The log, as somebody reads it at night: names in place of numbers, one line for one event, and what to do.

use super::names_a_section;
use crate::support::{expect, raw, wait_for, Cluster, Node};
use balsa::common::wire;
use prost::Message;
use serde_json::{json, Value};
use std::fs;
use std::path::Path;

const JSON: &str = "log_format = \"json\"";

/// All whole lines of a node's log; each must be JSON.
fn lines(node: &Node) -> Vec<Value> {
    let log = node.logged();
    let whole = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
}

fn saying(node: &Node, message: &str) -> Vec<Value> {
    lines(node).into_iter().filter(|line| line["message"] == message).collect()
}

/// Each call of these macros below a folder, up to the parenthesis that closes it.
fn calls(dir: &Path, macros: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            found.extend(calls(&path, macros));
            continue;
        }
        let text = fs::read_to_string(&path).unwrap_or_default();
        for (at, _) in macros.iter().flat_map(|name| text.match_indices(name)) {
            let mut depth = 0;
            let closes = |character: char| {
                depth += i32::from(character == '(') - i32::from(character == ')');
                character == ')' && depth == 0
            };
            let is_part_of_a_name = text[..at].ends_with('_');
            let end = text[at..].find(closes).filter(|_| !is_part_of_a_name);
            found.extend(end.map(|end| format!("{}: {}", path.display(), &text[at..=at + end])));
        }
    }
    found
}

#[test]
fn every_warning_says_what_to_do_or_where_to_look() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let warnings = calls(&source, &["warn!(", "error!(", "crit!("]);
    assert!(warnings.len() > 40, "they are found");
    let advises = |call: &&String| {
        call.split_once("\"advice\" =>")
            .is_some_and(|(_, advice)| !advice.contains("`balsa manual ") || names_a_section(advice))
    };
    let wrong: Vec<&str> = warnings.iter().filter(|call| !advises(call)).map(String::as_str).collect();
    assert!(
        wrong.is_empty(),
        "each needs the key \"advice\", which cites a section and not a whole page:\n{}",
        wrong.join("\n")
    );

    for call in [warnings, calls(&source, &["info!("])].concat() {
        let is_taken = ["time", "level", "message"].iter().any(|key| call.contains(&format!("\"{key}\" =>")));
        assert!(!is_taken, "a line of JSON has that key already: {call}");
    }
}

#[tokio::test]
async fn a_lost_node_is_one_line_and_elections_name_their_partitions() {
    let mut cluster = Cluster::start_with("monitoring-night", 3, JSON).await;
    expect(&cluster.balsa(&["topic", "create", "2026"]), 0, &[]);
    let leader = cluster.leader_of("2026", 0).await;
    let names_it = |line: &Value| {
        let is_among = line["partitions"].as_str().is_some_and(|named| named.contains("2026/0"));
        is_among || (line["topic"] == "2026" && line["partition"] == 0)
    };
    cluster.nodes[leader].kill();
    let (lost, others) = (cluster.nodes[leader].id, [1, 2].map(|step| &cluster.nodes[(leader + step) % 3]));
    wait_for("the election in a log", || {
        others.iter().flat_map(|node| saying(node, "this node became leader")).find(names_it)
    });
    expect(&cluster.balsa(&["topic", "delete", "2026"]), 0, &[]);
    for node in others {
        let gone = wait_for("the deletion in the log", || saying(node, "removing replicas from this node").pop());
        assert!(names_it(&gone), "{gone}");
        let all = lines(node);
        let of_it = all.iter().filter(|line| line["peer"] == lost).rev();
        let since_up: Vec<&Value> = of_it.take_while(|line| line["message"] != "node is connected").collect();
        let [line] = since_up[..] else { panic!("one line for one event: {since_up:?}") };
        assert_eq!((&line["level"], &line["message"]), (&json!("warning"), &json!("node is unreachable")));
        assert!(names_a_section(line["advice"].as_str().expect("advice")), "{line}");
        let is_raw = |line: &&Value| line.get("raft_id").or(line.get("group")).is_some();
        assert_eq!(all.iter().find(is_raw), None, "Raft's own lines, and numbers of groups, are for debugging");
    }

    fs::write(cluster.nodes[leader].dir.join("IDENTITY"), "damaged").expect("written");
    assert_eq!(cluster.nodes[leader].refuses_to_start().0, 7);
    let last = lines(&cluster.nodes[leader]).pop().expect("a last line");
    assert!(last["level"] == "critical" && last["reason"].to_string().contains("IDENTITY"), "{last}");
}

/// A node that waits to begin anew asks like this every few seconds.
#[tokio::test]
async fn a_directory_that_asks_again_and_again_is_one_line_of_the_audit() {
    let cluster = Cluster::start_with("monitoring-asking", 1, JSON).await;
    for directory in [1, 1, 1, 2] {
        let asked = wire::JoinRequest { incarnation: vec![directory; 16].into(), ..wire::JoinRequest::default() };
        raw::call(cluster.nodes[0].client, "Nodes/Join", &asked.encode_to_vec(), None).await;
    }
    expect(&cluster.balsa(&["topic", "create", "last"]), 0, &[]);
    cluster.nodes[0].wait_to_log("create topic last");
    assert_eq!(lines(&cluster.nodes[0]).iter().filter(|line| line["audit"] == "failed").count(), 2);
}
