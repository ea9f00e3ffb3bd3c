//! Metrics, the example alerts and the dashboard, with Prometheus' own programs.

mod alerts;
mod dashboard;

use crate::support::http::get;
use crate::support::metrics::append;
use crate::support::{expect, in_repository, said, wait_for, Cluster};
use std::io::Write;
use std::process::{Command, Stdio};

fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).expect("file is readable")
}

fn check_with_promtool(arguments: &[&str], input: &str) {
    let mut command = Command::new("promtool");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool starts; Debian has it in `prometheus`");
    child.stdin.take().expect("its input").write_all(input.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), said(&output));
}

#[tokio::test]
#[ignore = "needs Prometheus; run: cargo test --test outside -- --ignored"]
async fn prometheus_accepts_the_metrics_of_each_node_and_the_example_alerts() {
    let cluster = Cluster::start("prometheus-metrics", 3).await;
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    append(&cluster, "t", 0, 1);
    expect(&cluster.balsa(&["consumers", "reset", "a \"b\"\\\nc", "t", "--to", "earliest"]), 0, &[]);
    let metrics = wait_for("a label that needs escapes", || {
        let all: Vec<String> = cluster.nodes.iter().map(|node| get(node.client, "/metrics").1).collect();
        all.iter().any(|text| text.contains("balsa_consumer_lag_records{")).then_some(all)
    });
    metrics.iter().for_each(|text| check_with_promtool(&["check", "metrics"], text));
    check_with_promtool(&["check", "rules", &in_repository("cluster/alerts.yml").display().to_string()], "");
}
