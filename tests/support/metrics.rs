//! Reads a node's metrics, and makes them move.

use super::http::get;
use super::{expect, Cluster};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Each series with its value, as in `name{label="value"}`.
pub fn scrape(address: SocketAddr) -> BTreeMap<String, f64> {
    let (status, text) = get(address, "/metrics");
    assert_eq!(status, 200, "{text}");
    let series = text.lines().filter(|line| !line.starts_with('#'));
    let series = series.map(|line| line.rsplit_once(' ').expect("a name and a value"));
    series.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

/// Appends records of a hundred bytes to one partition.
pub fn append(cluster: &Cluster, topic: &str, partition: u32, records: usize) {
    let lines = format!("{}\n", "x".repeat(100)).repeat(records);
    expect(&cluster.balsa_fed(&["append", topic, "--partition", &partition.to_string()], lines.as_bytes()), 0, &[]);
}
