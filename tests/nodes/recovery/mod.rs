//! Backups, restores and lost majorities: with real processes, and the commands as operators type them.

pub mod backups;
mod directories;
mod histories;
pub mod large;
mod lost;
mod receipts;
mod released;
mod topics;

use crate::support::{balsa_with, expect, json_lines, printed, wait_for, Cluster};
use std::path::{Path, PathBuf};
use std::process::Output;

/// Runs the command line against a cluster. Blanks part the words of `line`.
pub fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.balsa(&line.split(' ').collect::<Vec<_>>())
}

/// The same for a command that must succeed. Returns what it printed.
pub fn done(cluster: &Cluster, line: &str) -> String {
    let output = run(cluster, line);
    expect(&output, 0, &[]);
    printed(&output)
}

/// The same without a cluster.
pub fn alone(line: &str) -> Output {
    balsa_with("", &line.split(' ').collect::<Vec<_>>(), b"")
}

fn append(cluster: &Cluster, topic: &str, numbers: std::ops::Range<u64>) {
    let lines: String = numbers.map(|number| format!("{number}\n")).collect();
    expect(&cluster.balsa_fed(&["append", topic, "-p", "0"], lines.as_bytes()), 0, &[]);
}

/// The numbers in partition 0.
fn numbers(cluster: &Cluster, topic: &str) -> Vec<u64> {
    done(cluster, &format!("read {topic} -p 0")).lines().map(|line| line.parse().expect("a number")).collect()
}

/// Has `line` found the nodes of `new`, which is laid out and has never run, at their addresses.
fn found(line: &str, new: &mut Cluster) -> Output {
    let configs: Vec<String> = new.nodes.iter().map(|node| node.config.display().to_string()).collect();
    let dir = new.scratch.0.join("new");
    let line = if line.starts_with("restore") { format!("{line} --old-nodes-gone") } else { line.to_owned() };
    let output = alone(&format!("{line} -o json --dir {} --config {}", dir.display(), configs.join(" ")));
    let told = output.status.success().then(|| json_lines(&output).pop().expect("the cluster"));
    for (node, told) in new.nodes.iter_mut().zip(told.iter().flat_map(|told| told["nodes"].as_array().expect("nodes")))
    {
        node.id = told["id"].as_u64().expect("a number") as u32;
        node.config = PathBuf::from(told["config"].as_str().expect("a path"));
        node.dir = node.config.with_file_name("data");
    }
    output
}

/// The same for what must succeed, and starts them. Returns what it said of partitions.
pub async fn found_and_start(line: &str, new: &mut Cluster) -> Vec<serde_json::Value> {
    let partitions = found_and_spawn(line, new);
    new.wait_until_up().await;
    partitions
}

/// The same without waiting for the nodes.
fn found_and_spawn(line: &str, new: &mut Cluster) -> Vec<serde_json::Value> {
    let output = found(line, new);
    expect(&output, 0, &["was created"]);
    for node in &mut new.nodes {
        expect(&alone(&format!("verify --dir {}", node.dir.display())), 0, &["is intact"]);
        node.start();
    }
    json_lines(&output).into_iter().filter(|line| line["what"] == "partition").collect()
}

/// Waits until each partition of a topic has so many replicas, and compares them all.
pub fn replicas_agree(cluster: &Cluster, topic: &str, replicas: usize) {
    let is_whole = || {
        let described = json_lines(&run(cluster, &format!("topic describe {topic} -o json"))).pop()?;
        let has_all = |partition: &serde_json::Value| partition["replicas"].as_array().map(Vec::len) == Some(replicas);
        let nodes = json_lines(&run(cluster, "node list -o json"));
        let rests = nodes.iter().all(|node| node["state"] != "up" || node["coming"] == 0);
        (rests && described["partitions"].as_array()?.iter().all(has_all)).then_some(())
    };
    wait_for("all replicas", is_whole);
    done(cluster, &format!("verify {topic}"));
}

pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<PathBuf> =
        entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

/// Replaces a directory with a copy of another one.
fn copy_dir(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to); // it need not be there
    assert!(std::process::Command::new("cp").arg("-r").args([from, to]).status().expect("cp").success());
}
