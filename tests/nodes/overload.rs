//! Clients that take all of a resource, on real nodes. `tests/overload` measures the rates.

use crate::support::http::{get, post};
use crate::support::metrics::scrape;
use crate::support::*;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// Kafka's ApiVersions, with the client id `leak`.
const VERSIONS: &[u8] = b"\0\0\0\x0e\0\x12\0\0\0\0\0\x07\0\x04leak";

fn kafka(address: SocketAddr) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(VERSIONS).and_then(|()| stream.read_exact(&mut [0; 4])).ok().map(|()| stream)
}

fn clients(cluster: &Cluster) -> Vec<Value> {
    json_lines(&cluster.balsa(&["clients", "-o", "json"]))
}

fn await_status(cluster: &Cluster, parts: &[&str]) {
    wait_for(&format!("a status with {parts:?}"), || {
        let status = printed(&cluster.balsa(&["status", "-o", "json"]));
        parts.iter().all(|part| status.contains(part)).then_some(())
    });
}

#[tokio::test]
async fn leaked_connections_leave_descriptors_for_files_operators_and_new_clients() {
    let mut cluster = Cluster::laid_out("overload-leak", 1);
    cluster.nodes[0].wrapped_in = ["/bin/sh", "-c", r#"ulimit -n 256 && exec "$@""#, "sh"].map(String::from).into();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    let address = cluster.nodes[0].client;
    let leaked = Vec::from_iter((0..300).filter_map(|_| kafka(address)));
    assert!(leaked.len() > 100);
    run(&cluster, "kv put another client", "");
    await_status(&cluster, &["resource_", "connections", "leak"]);
    wait_for("a health check", || (get(address, "/healthz").0 == 200).then_some(()));
    wait_for("an idle connection to give way", || kafka(address));
    let heaviest = clients(&cluster).remove(0);
    assert!(heaviest["client_id"] == "leak" && heaviest["connections"].as_u64() > Some(50), "{heaviest}");
    assert!(scrape(address)[r#"balsa_resource_closed_connections_total{resource="connections"}"#] > 0.0);
    run(&cluster, "topic create t --partitions 8", "");
    run(&cluster, "append t hello", "");
    wait_for("the log line", || cluster.nodes[0].logged().contains("leak").then_some(()));
    assert!(cluster.nodes[0].stop().success(), "it could open its segments");
}

#[tokio::test]
#[ignore = "slow; run: cargo test --test nodes overload:: -- --ignored"]
async fn a_node_writes_more_partitions_than_it_has_descriptors() {
    let mut cluster = Cluster::laid_out("overload-files", 1);
    cluster.nodes[0].wrapped_in = ["/bin/sh", "-c", r#"ulimit -n 256 && exec "$@""#, "sh"].map(String::from).into();
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    run(&cluster, "topic create t --partitions 400", "");
    run(&cluster, "append t --key-field 1", &String::from_iter((0..8_000).map(|key| format!("{key}\n"))));
    assert!(cluster.nodes[0].stop().success(), "it could write all segments");
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    assert_eq!(printed(&cluster.balsa(&["read", "t"])).lines().count(), 8_000);
}

#[tokio::test]
async fn any_node_lists_a_client_that_does_not_read_and_names_the_owner_of_many_leases() {
    let cluster = Cluster::start("overload-owners", 2).await;
    let address = cluster.nodes[1].client;
    run(&cluster, "topic create t", "");
    run(&cluster, "append t", &format!("{}\n", "x".repeat(500_000)).repeat(24));
    let mut frozen = TcpStream::connect(address).unwrap();
    let id = balsa::client::connections::CLIENT_ID_HEADER;
    write!(frozen, "GET /topics/t/records HTTP/1.1\r\nhost: {address}\r\n{id}: frozen\r\n\r\n").unwrap();
    let listed =
        wait_for("the stall", || clients(&cluster).into_iter().find(|it| it["stalled_ms"].as_u64() > Some(500)));
    assert!(listed["node"] == 2 && listed["client_id"] == "frozen", "{listed}");
    assert!(listed["held"]["read_memory"].as_u64() >= Some(500_000), "{listed}");
    drop(frozen);
    wait_for("its memory", || (scrape(address)[r#"balsa_resource_used{resource="read_memory"}"#] == 0.0).then_some(()));

    run(&cluster, "kv quota 1MiB", "");
    let grant = || (0..260).for_each(|_| assert_eq!(post(address, "/v3/lease/grant", r#"{"TTL": 3600}"#).0, 200));
    std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(grant))));
    await_status(&cluster, &["too_many_leases", ": 127.0.0.1 (about "]);
}
