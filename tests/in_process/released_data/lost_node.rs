//! Data below the floor, of which one node's directory is gone for good.

use super::nodes::start;
use super::{stored, unpacked, Reopened, ARCHIVE, WRITTEN_MS};
use crate::support::{balsa_with, expect, json_lines, wait_for};
use balsa::common::level::Level;
use serde_json::{json, Value};
use std::fs;
use std::process::Output;

impl Reopened {
    fn run(&self, line: &str) -> Output {
        tokio::task::block_in_place(|| balsa_with(&self.servers, &Vec::from_iter(line.split(' ')), b""))
    }

    fn status(&self) -> Option<Value> {
        json_lines(&self.run("status -o json")).pop()
    }
}

/// The first format has no command that marks a node, so it is the hardest.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn older_data_is_served_once_its_missing_node_is_declared_lost() {
    let scratch = unpacked(ARCHIVE);
    let dir = scratch.0.join("data");
    fs::remove_dir_all(dir.join("3")).expect("it is there");
    let identity = || fs::read(dir.join("1/IDENTITY")).expect("it is there");
    let before = identity();

    let mut opened = Reopened::of_first(2, &dir, WRITTEN_MS);
    wait_for("the status to name the missing node", || {
        let first = opened.status()?["problem_details"][0].clone();
        (first["kind"] == "upgrade_incomplete" && first["nodes"] == json!([3])).then_some(())
    });
    expect(&opened.run("append small early --timeout 1s"), 5, &["balsa status"]);
    assert_eq!(identity(), before, "the old program still opens the directory");

    opened.balsa(&["node", "replace", "3"]);
    let partitions = stored(include_str!("../../released_data/format-1.jsonl"));
    for partition in &partitions {
        opened.check(partition).await;
    }

    opened.nodes.push(start(opened.clock.clone(), &dir, &opened.sections[2], &opened.sections));
    wait_for("a healthy cluster at the newest level", || {
        opened.status().filter(|status| status["problems"] == json!([]) && status["level"] == Level::NEWEST.0)
    });
    opened.append_and_restart(&dir, &partitions).await;
}
