//! The schema registry with 10,000 schemas.
//!
//! One client registers Avro records of about 20 fields through node 1, one at a time. Each subject gets ten versions,
//! so most registrations include a compatibility check. The client then looks up random ids on each node. Finally each
//! node is killed and restarted in turn; its first lookup loads the registry. Latencies are HTTP/1.1 round trips.

use super::steps::{random_below, seconds, until_healthy, until_serves};
use super::Study;
use crate::child::number;
use crate::failure::Failure;
use crate::http::Connection;
use crate::peers::{Cluster, Peer, Setup};
use crate::statistics::quantile;
use serde_json::{json, Value};
use std::time::Instant;

const VERSIONS: usize = 10;
/// The columns.
const NODES: [&str; 3] = ["node 1", "node 2", "node 3"];

pub async fn run(study: &Study<'_>) -> Result<(), Failure> {
    let count = study.pick(10_000, 30);
    let mut balsa = study.balsa(Setup::default()).await?;
    until_healthy(&balsa).await?;
    let empty_mib = balsa.processes().probe().resident_mib()?;

    let mut connection = Connection::open(&balsa.clients()[0]).await?;
    let mut paths = Vec::new();
    let mut latencies_s = Vec::new();
    for at in 0..count {
        let path = format!("/subjects/topic{}-value/versions", at / VERSIONS);
        let request = registration(at / VERSIONS, at % VERSIONS);
        let began = Instant::now();
        let response = connection.post(&path, &request).await?;
        latencies_s.push(began.elapsed().as_secs_f64());
        paths.push(format!("/schemas/ids/{}", number(&response["id"])?));
    }
    note_latencies(study, "a registration", NODES[0], &latencies_s);

    for (node, address) in NODES.iter().zip(balsa.clients()) {
        let mut connection = Connection::open(address).await?;
        latencies_s.clear();
        for _ in 0..count {
            latencies_s.push(seconds(connection.get(&paths[random_below(count)])).await?);
        }
        note_latencies(study, "a lookup", node, &latencies_s);
    }
    for (at, full_mib) in balsa.processes().probe().resident_mib()?.into_iter().enumerate() {
        study.note("growth of resident memory, MiB", NODES[at], full_mib - empty_mib[at]);
    }

    for (at, node) in NODES.iter().enumerate() {
        balsa.servers().restart(at, &[])?;
        until_serves(&balsa, at).await?;
        until_healthy(&balsa).await?;
        let mut connection = Connection::open(&balsa.clients()[at]).await?;
        study.note("first lookup after a restart, ms", node, 1e3 * seconds(connection.get(&paths[count - 1])).await?);
    }
    Ok(())
}

fn registration(subject: usize, version: usize) -> Value {
    let field = |at| json!({ "name": format!("field{at}"), "type": "string", "default": "" });
    let fields = Vec::from_iter((0..15 + version).map(field));
    let schema = json!({ "type": "record", "name": format!("Record{subject}"), "fields": fields });
    json!({ "schema": schema.to_string() })
}

fn note_latencies(study: &Study<'_>, what: &str, node: &str, latencies_s: &[f64]) {
    for (name, share) in [("median", 0.5), ("p99", 0.99)] {
        study.note(&format!("{name} of {what}, ms"), node, quantile(latencies_s, share).map(|it| 1e3 * it));
    }
}
