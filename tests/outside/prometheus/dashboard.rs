//! Each query of `cluster/grafana.json` finds something in a real Prometheus that scrapes real nodes.

use super::read;
use crate::support::metrics::append;
use crate::support::secure::Certificates;
use crate::support::{expect, free_address, wait_for, Cluster};
use serde_json::{json, Value};
use std::fs;
use std::process::{Child, Command, Stdio};

struct Prometheus {
    process: Child,
    url: String,
}

impl Prometheus {
    fn scraping(cluster: &Cluster) -> Prometheus {
        let (dir, address) = (&cluster.scratch.0, free_address());
        let job =
            json!({"job_name": "balsa", "scrape_interval": "1s", "static_configs": [{"targets": cluster.servers()}]});
        fs::write(dir.join("prometheus.yml"), json!({"scrape_configs": [job]}).to_string()).expect("a file");
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(dir).stderr(Stdio::null());
        Prometheus { process: command.spawn().expect("prometheus starts"), url: format!("http://{address}") }
    }

    /// Whether a query has a result that is a number.
    fn answers(&self, query: &str) -> bool {
        let asked = Command::new("promtool").args(["query", "instant", "-o", "json", &self.url, query]).output();
        let found: Value = serde_json::from_slice(&asked.expect("promtool runs").stdout).unwrap_or_default();
        found.as_array().is_some_and(|samples| samples.iter().any(|sample| sample["value"][1] != "NaN"))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
#[ignore = "needs Prometheus; run: cargo test --test outside -- --ignored"]
async fn prometheus_answers_each_query_of_the_dashboard() {
    let dashboard: Value = serde_json::from_str(&read("cluster/grafana.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().expect("each panel has queries"));
    let queries: Vec<&str> = targets.map(|target| target["expr"].as_str().expect("a query")).collect();
    assert!(queries.len() > 20);

    let certificates = Certificates::new("monitoring-dashboard");
    let cluster = Cluster::start_with("monitoring-dashboard", 3, &certificates.settings("also")).await;
    let prometheus = Prometheus::scraping(&cluster);
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa(&["consumers", "reset", "readers", "t", "--to", "earliest"]), 0, &[]);
    wait_for("a scrape of each node", || prometheus.answers("sum(balsa_ready) == 3").then_some(()));
    append(&cluster, "t", 0, 100);
    expect(&cluster.balsa(&["kv", "put", "k", "v"]), 0, &[]);
    expect(&cluster.balsa(&["backup", &cluster.scratch.0.join("backups").display().to_string()]), 0, &[]);
    for query in queries {
        let query = query.replace("$job", "balsa").replace("$__rate_interval", "5m");
        wait_for(&format!("an answer to {query}"), || prometheus.answers(&query).then_some(()));
    }
}
