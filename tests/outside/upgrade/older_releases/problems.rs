//! In a mixed cluster, each node reports the problems that only a node of the other release can detect.

use super::THIRD;
use crate::support::{balsa_with, expect, json_lines, run, tools, wait_for, Cluster, Node};
use serde_json::{json, Value};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

/// Overwrites some bytes of a segment that is too large to be served from memory.
fn damage_a_segment(node: &Node) {
    let segment = wait_for("a large segment", || {
        let raft_groups = fs::read_dir(node.dir.join("groups")).ok()?.flatten();
        let files = raft_groups.filter_map(|dir| fs::read_dir(dir.path()).ok()).flat_map(Iterator::flatten);
        files.map(|file| file.path()).find(|path| fs::metadata(path).is_ok_and(|file| file.len() > 8 << 20))
    });
    File::options().write(true).open(segment).unwrap().write_all_at(b"damage", 1 << 20).unwrap();
}

/// The status from `node`, once it has two problems.
fn status_from(node: &Node) -> Value {
    wait_for("two problems", || {
        let output = balsa_with(&node.client.to_string(), &["status", "-o", "json"], b"");
        json_lines(&output)
            .pop()
            .filter(|it| it["answered_by"] == node.id && it["problems"].as_array().unwrap().len() == 2)
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the repository's history to build 0.3.0; run: cargo test --test outside -- --ignored upgrade::"]
async fn old_and_new_nodes_report_the_records_that_the_other_has_lost() {
    let mut cluster = Cluster::laid_out("mixed-problems", 2);
    cluster.nodes[0].program = tools::release(THIRD.commit);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_up().await;
    run(&cluster, "topic create t --partitions 2 --replication 1", "");
    let records = format!("{}\n", "x".repeat(10_000)).repeat(1_400);
    for partition in 0..2 {
        run(&cluster, &format!("append t --partition {partition}"), &records);
    }
    cluster.nodes.iter().for_each(damage_a_segment);
    for partition in ["0", "1"] {
        expect(&cluster.balsa(&["read", "t", "--partition", partition]), 7, &[]);
    }

    let old = status_from(&cluster.nodes[0]);
    assert!(old["problems"][1].as_str().unwrap().starts_with("node 2 has lost records of t/"), "{old}");
    let new = status_from(&cluster.nodes[1]);
    for (at, node) in [(0, 2), (1, 1)] {
        let fields = ["kind", "severity", "node", "topic"].map(|field| &new["problem_details"][at][field]);
        assert_eq!(json!(fields), json!(["records_lost", "critical", node, "t"]), "{new}");
    }
}
