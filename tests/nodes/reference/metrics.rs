//! Generates the tables of `docs/reference/metrics.md` from a scrape.

use crate::support::http::{ask, get};
use crate::support::{expect, wait_for, Cluster};
use balsa::client::NewTopic;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpStream};

const OPEN_METRICS: &str = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5";

/// The page's regions, and how the names in each begin after `balsa_`. The last region takes all other metrics.
const REGIONS: &[(&str, &[&str])] = &[
    ("appends-and-reads", &["append_", "read_", "throttled_", "producer_"]),
    ("keys", &["key"]),
    ("partitions", &["partitions", "zone_", "tolerated_", "leader_"]),
    ("topics-and-consumers", &["topic_", "consumer", "queue_"]),
    ("compaction", &["compaction_"]),
    ("transactions", &["transactions_", "oldest_transaction_"]),
    ("mirrors", &["mirror_"]),
    ("the-archive", &["archive_"]),
    ("peers", &["peer_", "follower_", "demoted"]),
    ("disk", &["disk_", "journal_", "damaged_", "mended_", "scrubbed_", "differing_", "equal_"]),
    ("the-node", &[""]),
];

#[derive(Default)]
struct Metric<'a> {
    kind: &'a str,
    help: &'a str,
    labels: BTreeSet<&'a str>,
}

/// Reads the text format of Prometheus.
fn parse(text: &str) -> BTreeMap<&str, Metric<'_>> {
    let mut metrics: BTreeMap<&str, Metric<'_>> = BTreeMap::new();
    for line in text.lines() {
        let comment = |prefix: &str| line.strip_prefix(prefix).and_then(|rest| rest.split_once(' '));
        if let Some((name, help)) = comment("# HELP ") {
            metrics.entry(name).or_default().help = help;
        } else if let Some((name, kind)) = comment("# TYPE ") {
            metrics.entry(name).or_default().kind = kind;
        } else if let Some((name, labels)) = line.split_once('{') {
            let labels = labels.split('"').step_by(2).filter_map(|part| part.trim_start_matches(',').strip_suffix('='));
            let metric = metrics.get_mut(name.trim_end_matches("_bucket")).expect("a type for each series");
            metric.labels.extend(labels.filter(|label| *label != "le"));
        }
    }
    metrics
}

fn region_of(name: &str) -> &'static str {
    let name = name.trim_start_matches("balsa_");
    let found = REGIONS.iter().find(|(_, prefixes)| prefixes.iter().any(|prefix| name.starts_with(*prefix)));
    found.expect("the last region takes every name").0
}

/// Gives the cluster something to report for every label, and returns a node that reports all of them, with its scrape.
async fn complete_scrape(cluster: &Cluster) -> (SocketAddr, String) {
    cluster.client().create_topic("t", &NewTopic::default()).await.expect("a topic");
    expect(&cluster.balsa(&["append", "t", "hello"]), 0, &[]);
    expect(&cluster.balsa(&["consumers", "reset", "readers", "t", "--to", "earliest"]), 0, &[]);
    let create = ["consumers", "reset", "workers", "t", "--to", "earliest", "--share-group"];
    wait_for("a share group", || cluster.balsa(&create).status.success().then_some(()));
    let parts = ["group=\"readers\"", "{zone=", "skew_seconds{", "unaccepted_records_total{"];
    wait_for("the coordinator to report a zone, a ping and a queue", || {
        let mut scrapes = cluster.nodes.iter().map(|node| (node.client, get(node.client, "/metrics").1));
        scrapes.find(|(_, text)| parts.iter().all(|part| text.contains(*part)))
    })
}

#[tokio::test]
async fn the_page_is_current() {
    let mut cluster = Cluster::laid_out("reference-metrics", 3);
    for node in &mut cluster.nodes {
        node.options = vec![format!("--zone=z{}", node.id)];
    }
    // A node stays in its start until the other initial members are there.
    cluster.nodes[2].start();
    let alone = cluster.nodes[2].client;
    wait_for("the node to listen", || TcpStream::connect(alone).ok());
    let (_, starting) = get(alone, "/metrics");
    let starting = parse(&starting);

    cluster.nodes[..2].iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let (address, text) = complete_scrape(&cluster).await;
    let metrics = parse(&text);
    for (region, _) in REGIONS {
        let mut table = String::from("| metric | type | labels | meaning |\n|---|---|---|---|\n");
        for (name, Metric { kind, help, labels }) in metrics.iter().filter(|(name, _)| region_of(name) == *region) {
            let mark = if starting.contains_key(name) { "†" } else { "" };
            let labels = Vec::from_iter(labels.iter().map(|label| format!("`{label}`"))).join(", ");
            table += &format!("| `{name}`{mark} | {kind} | {labels} | {help} |\n");
        }
        crate::support::reference::assert_current("docs/reference/metrics.md", region, &table);
    }

    let (_, open) = ask(address, "GET", "/metrics", &format!("accept: {OPEN_METRICS}\r\n"));
    assert!(open.ends_with("# EOF\n") && open.contains("# TYPE balsa_build info\n"), "{open}");
}
