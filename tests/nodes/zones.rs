//! Replicas spread over zones, and the operator sees where they do not.

use crate::support::metrics::scrape;
use crate::support::{admit, balsa_with, expect, free_ports, json_lines, run, send_signal, wait_for};
use crate::support::{Cluster, Node, Scratch, Signal, BALSA};
use serde_json::{json, Value};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

fn start_in(node: &mut Node, zone: &str) {
    node.options = vec!["--zone".into(), zone.into()];
    node.start();
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// The zones of the nodes, by id.
fn zones(status: &Value) -> Vec<&str> {
    list(&status["nodes"]).iter().map(|node| node["zone"].as_str().unwrap_or("-")).collect()
}

/// Whether there are partitions, and each has a replica in every zone.
fn is_spread(status: &Value) -> bool {
    let (zones, partitions) = (zones(status), list(&status["partitions"]));
    let zone_of = |node: &Value| zones[node.as_u64().expect("an id") as usize - 1];
    let covers = |it: &Value| zones.iter().all(|zone| list(&it["replicas"]).iter().any(|node| zone_of(node) == *zone));
    !partitions.is_empty() && partitions.iter().all(covers)
}

fn wait_for_status(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) {
    wait_for(what, || json_lines(&cluster.balsa(&["status", "-o", "json"])).pop().filter(&holds));
}

fn wait_for_spread(cluster: &Cluster, expected: &str) {
    let holds = |it: &Value| zones(it).concat() == expected && is_spread(it) && list(&it["problems"]).is_empty();
    wait_for_status(cluster, &format!("replicas to spread over {expected}"), holds);
}

#[tokio::test]
async fn a_cluster_that_gets_zones_spreads_its_replicas_through_a_join_a_replacement_and_a_drain() {
    let mut cluster = Cluster::start("zones", 3).await;
    run(&cluster, "topic create t --partitions 2", "");
    run(&cluster, "kv put k v", "");
    for (node, zone) in cluster.nodes.iter_mut().zip(["a", "a", "b"]) {
        node.kill();
        start_in(node, zone);
    }
    wait_for_status(&cluster, "all groups to depend on zone a", |status| {
        let names_keys = |it: &Value| it["detail"].as_str().is_some_and(|names| names.contains("metadata, :keys/0"));
        list(&status["problem_details"]).iter().any(|it| it["zone"] == "a" && names_keys(it))
    });
    let address = cluster.nodes[0].client;
    let gauge = || scrape(address).get("balsa_zone_dependent_partitions{zone=\"a\"}").copied();
    cluster.wait_until_serving().await;
    wait_for("the gauge to rise", || gauge().filter(|count| *count >= 4.0));
    expect(&cluster.balsa(&["status", "--check"]), 8, &["would not survive the loss of zone a"]);

    start_in(cluster.lay_out_joining(4), "c");
    wait_for_spread(&cluster, "aabc");
    wait_for("the gauge to fall", || gauge().filter(|count| *count < 1.0));
    let warning = ["would not survive the loss of zone a"];
    expect(&cluster.balsa(&["partition", "move", "t", "--to", "1,2,3", "--dry-run"]), 0, &warning);
    expect(&cluster.balsa(&["node", "drain", "4", "--dry-run"]), 0, &["the last node of zone c"]);

    cluster.nodes[1].kill();
    fs::remove_dir_all(&cluster.nodes[1].dir).expect("removed");
    wait_for("node 2 to be missed", || cluster.balsa(&["node", "replace", "2"]).status.success().then_some(()));
    start_in(&mut cluster.nodes[1], "b");
    wait_for_spread(&cluster, "abbc");

    run(&cluster, "node drain 3", "");
    wait_for_spread(&cluster, "abbc");
    cluster.nobody_panicked();
}

/// Its nodes exit when it is killed.
struct Up(Child);

impl Drop for Up {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn up_is_ready_once_its_zones_are_registered_and_keeps_them_over_a_restart() {
    let _admission = admit(4);
    let (scratch, port) = (Scratch::new("zones-up"), free_ports(32));
    let balsa = |line: &str| balsa_with(&format!("127.0.0.1:{port}"), &Vec::from_iter(line.split(' ')), b"");
    let json_of = |line: &str| json_lines(&balsa(&format!("{line} -o json"))).remove(0);
    for options in ["--nodes 4 --zones 3", ""] {
        let mut command = Command::new(BALSA);
        command.args(["up", "-o", "json", "--port", &port.to_string(), "--dir"]).arg(scratch.0.join("data"));
        command.args(options.split_whitespace()).env("BALSA_ZONE", "ignored").stdout(Stdio::piped());
        let mut up = Up(command.spawn().expect("it runs"));
        BufReader::new(up.0.stdout.as_mut().expect("a pipe")).read_line(&mut String::new()).expect("its greeting");
        if !options.is_empty() {
            expect(&balsa("topic create t --partitions 4"), 0, &[]);
            expect(&balsa("topic defaults --leader-zones z9"), 2, &["no node is in zone z9"]);
            wait_for("the setting", || balsa("topic defaults --leader-zones z2").status.success().then_some(()));
        }
        let status = json_of("status");
        assert!(zones(&status) == ["z1", "z2", "z3", "z1"] && is_spread(&status), "{status}");
        assert_eq!(json_of("node list")["zone"], "z1");
        assert_eq!(json_of("topic defaults")["leader_zones"], json!(["z2"]));
        send_signal(up.0.id(), Signal::Terminate);
        up.0.wait().expect("it exits");
    }
}
