//! What a node tells monitoring over HTTP: numbers that move with what it does, whether it lives, whether it serves.
//! Checks the example alerts against `docs/reference/metrics.md`, which is generated from a scrape.

mod logs;
mod topics;

use crate::support::http::{ask, get, try_to_ask};
use crate::support::metrics::scrape;
use crate::support::{balsa_with, expect, printed, raw, wait_for, Cluster};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, NewTopic};
use balsa::common::limits::HTTP1_REQUEST_BYTES_MAX;
use balsa::ids::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use tonic::Code;

pub fn read(path: &str) -> String {
    fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).expect("file is readable")
}

/// Whether a text's first citation of the manual names a section. `tests/pure/tidy/links.rs` checks that it exists.
pub fn names_a_section(text: &str) -> bool {
    text.split("`balsa manual ").nth(1).and_then(|rest| rest.split('`').next()).is_some_and(|name| name.contains('/'))
}

#[test]
fn alerts_are_about_metrics_that_there_are_and_cite_a_section() {
    let (alerts, page) = (read("cluster/alerts.yml"), read("docs/reference/metrics.md"));
    let is_known = |name: &str| page.contains(&format!("\n| `{}`", name.trim_end_matches("_bucket")));
    let words = alerts.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let named = words.filter(|word| word.starts_with("balsa_") || word.starts_with("process_"));
    let unknown: Vec<&str> = named.filter(|name| !is_known(name)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");

    let rules: Vec<&str> = alerts.split("- alert: ").skip(1).collect();
    assert!(!rules.is_empty());
    for rule in rules {
        assert!(names_a_section(rule), "{rule}");
    }
}

#[tokio::test]
async fn the_numbers_move_with_what_clients_do() {
    let cluster = Cluster::start("monitoring-numbers", 3).await;
    cluster.client().create_topic("t", &NewTopic::default()).await.expect("a topic");
    let (leader, servers) = (cluster.leader_of("t", 0).await, cluster.servers());
    let (leads, follows) = (cluster.nodes[leader].client, cluster.nodes[(leader + 1) % 3].client);
    let syncs = "balsa_journal_sync_duration_seconds_count";
    let before = scrape(leads);
    let of_one = |arguments: &[&str], input: &[u8]| balsa_with(&servers[leader], arguments, input);

    expect(&of_one(&["append", "t"], b"a\nb\nc\n"), 0, &[]);
    expect(&of_one(&["append", "t", "d"], b""), 0, &[]);
    let appended = scrape(leads);
    let rise = |name: &str, from: &BTreeMap<String, f64>, to: &BTreeMap<String, f64>| to[name] - from[name];
    assert_eq!(rise("balsa_append_records_total", &before, &appended), 4.0);
    assert!(rise("balsa_append_requests_total", &before, &appended) >= 2.0);
    assert!(rise("balsa_append_bytes_total", &before, &appended) > 4.0);
    assert!(rise("balsa_append_duration_seconds_count", &before, &appended) >= 2.0);
    assert!(rise("balsa_append_duration_seconds_sum", &before, &appended) > 0.0);
    assert!(rise(syncs, &before, &appended) >= 2.0, "each append was synced");
    assert_eq!(rise("balsa_read_records_total", &before, &appended), 0.0);

    let read = of_one(&["read", "t"], b"");
    assert_eq!(printed(&read).lines().count(), 4);
    let done = scrape(leads);
    assert_eq!(rise("balsa_read_records_total", &appended, &done), 4.0);
    assert!(rise("balsa_read_requests_total", &appended, &done) >= 1.0);
    assert!(rise("balsa_read_bytes_total", &appended, &done) > 4.0);
    assert!(rise("balsa_read_duration_seconds_count", &appended, &done) >= 1.0);
    assert_eq!(rise("balsa_append_records_total", &appended, &done), 0.0);

    let refused = "balsa_append_failures_total{reason=\"refused\"}";
    let at_99 = AppendConditions { expected_offset: Some(Offset(99)), ..AppendConditions::default() };
    let mut builder = BatchBuilder::new();
    let record = RecordRef { key: None, value: Some(b"e"), headers: &[], timestamp: TimestampMs(5) };
    builder.push(record).expect("it fits");
    let client = cluster.client_of(leader);
    client.append("t", 0, builder.build(), &at_99).await.expect_err("the log is shorter");
    let failed = scrape(leads);
    assert_eq!(rise(refused, &done, &failed), 1.0);
    assert_eq!(rise("balsa_append_records_total", &done, &failed), 0.0);

    assert_eq!((failed["balsa_partitions_led"], scrape(follows)["balsa_partitions_led"]), (1.0, 0.0));
    let follower = scrape(follows);
    assert_eq!((follower["balsa_partitions_hosted"], follower["balsa_append_requests_total"]), (1.0, 0.0));
    assert!(follower[syncs] >= 1.0);
}

#[tokio::test]
async fn the_backup_age_counts_completed_backups_survives_restarts_and_reaches_a_node_that_was_down() {
    let mut cluster = Cluster::start("monitoring-backup", 3).await;
    let age = |address| {
        wait_for("the age", || {
            TcpStream::connect(address).ok()?;
            scrape(address).remove("balsa_last_backup_age_seconds")
        })
    };
    let [first, _, third] = [0, 1, 2].map(|node| cluster.nodes[node].client);
    let dir = cluster.scratch.0.join("backups");
    let backup = ["backup", dir.to_str().expect("a path")];
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);

    // A file in place of the partition's directory makes the backup fail after it has copied the metadata.
    let of_cluster = dir.join(cluster.client().status(true).await.expect("a status").cluster_id);
    fs::create_dir_all(&of_cluster).and_then(|()| fs::write(of_cluster.join("1"), "")).expect("a file");
    assert!(!cluster.balsa(&backup).status.success());
    assert_eq!(age(first), f64::INFINITY);
    fs::remove_file(of_cluster.join("1")).expect("it exists");

    cluster.nodes[2].stop();
    expect(&cluster.balsa(&backup), 0, &[]);
    let since_backup = age(first)..600.0;
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    cluster.nodes.iter_mut().for_each(|node| node.start());
    for node in [first, third] {
        wait_for("the age to keep growing", || since_backup.contains(&age(node)).then_some(()));
    }
}

#[tokio::test]
async fn the_port_says_what_it_speaks() {
    let cluster = Cluster::start("monitoring-paths", 1).await;
    let address = cluster.nodes[0].client;
    let (status, welcome) = get(address, "/");
    assert_eq!(status, 200);
    for path in ["/metrics", "/healthz", "/readyz"] {
        assert!(welcome.contains(path) && get(address, path).0 == 200, "{path}");
        assert_eq!(ask(address, "POST", path, "").0, 405, "{path}");
    }
    assert_eq!(get(address, "/metrics/").0, 404);
    let grpc = "content-type: application/grpc\r\nconnection: close\r\n";
    assert_eq!(ask(address, "POST", "/balsa.v1.Cluster/Status", grpc), (505, "gRPC needs HTTP/2\n".to_owned()));
    let unknown = raw::call(address, "Nothing/Here", b"", None).await.status;
    assert_eq!(unknown.code(), Code::Unimplemented, "clients of gRPC hear it in their own way");
    let endless = format!("x: {}\r\n", "x".repeat(2 * HTTP1_REQUEST_BYTES_MAX));
    assert_eq!(try_to_ask(address, "GET", "/", &endless), None);
}

#[tokio::test]
async fn silent_connections_hold_up_nobody() {
    let cluster = Cluster::start("monitoring-silent", 1).await;
    let address = cluster.nodes[0].client;
    let _silent: Vec<TcpStream> = (0..300).map(|_| TcpStream::connect(address).expect("the node listens")).collect();
    assert_eq!(get(address, "/healthz").0, 200);
    expect(&cluster.balsa(&["topic", "create", "t"]), 0, &[]);
    expect(&cluster.balsa(&["append", "t", "hello"]), 0, &[]);
    assert!(scrape(address)["balsa_client_connections"] >= 300.0);
}

#[tokio::test]
async fn a_node_says_why_it_is_not_ready_and_when_it_is_again() {
    let mut cluster = Cluster::laid_out("monitoring-ready", 3);
    let address = cluster.nodes[2].client;
    cluster.nodes[2].start();
    let (status, said) = wait_for("the node to listen", || {
        TcpStream::connect(address).ok()?;
        Some(get(address, "/readyz"))
    });
    assert_eq!((status, said.contains("waiting for the other initial members")), (503, true), "{said}");
    assert_eq!(get(address, "/healthz").0, 200);
    assert_eq!(scrape(address)["balsa_ready"], 0.0);

    cluster.nodes[..2].iter_mut().for_each(|node| node.start());
    cluster.wait_until_up().await;
    let ready = || (get(address, "/readyz").0 == 200).then_some(());
    wait_for("the node to be ready", ready);
    assert_eq!(scrape(address)["balsa_ready"], 1.0);

    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    let said = wait_for("the node to notice", || Some(get(address, "/readyz")).filter(|(status, _)| *status == 503));
    assert!(
        said.1.contains("the cluster metadata has no leader: without nodes 1, 2 there is no majority"),
        "{}",
        said.1
    );
    assert_eq!(get(address, "/healthz").0, 200);
    let told = scrape(address);
    assert_eq!((told["balsa_catalog_has_leader"], told["balsa_peer_connected{peer=\"1\"}"]), (0.0, 0.0));

    cluster.nodes[0].start();
    wait_for("the node to be ready again", ready);
    cluster.nobody_panicked();
}
