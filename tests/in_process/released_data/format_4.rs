//! Format 4, which also has a compacted topic, committed and aborted transactions, a record of 5 MB, a queue with dead
//! letters, schemas, a quota, a KIP-848 consumer group, and keys in a snapshot file.
//!
//! Each line of its `.jsonl` files names a list that 0.4.0 returned, with the list's length and SHA-256. The hash is of
//! the text that Python's `json.dumps` writes with sorted keys. [`Reopened::rows`] builds the same lists.

use super::later_releases::{as_etcdctl_prints, hash_of};
use super::{unpacked, Reopened};
use crate::support::{balsa_with, json_lines, wait_until};
use balsa::batch::RecordRef;
use balsa::client::Outgoing;
use serde::Deserialize;
use serde_json::{json, Value};
use std::collections::BTreeMap;
use std::path::Path;

const ARCHIVE: &[u8] = include_bytes!("../../released_data/format-4.tar.zst");
/// When its nodes were killed.
const WRITTEN_MS: i64 = 1_798_696_944_000;

#[derive(Deserialize)]
struct Fact {
    what: String,
    count: usize,
    sha256: String,
}

/// Each row as a list of these fields.
fn only(rows: &[Value], fields: &[&str]) -> Vec<Value> {
    rows.iter().map(|row| fields.iter().map(|field| row[field].clone()).collect()).collect()
}

/// The newest record of each key, in the order of the log. A later compaction pass may remove the others.
fn newest_of_each_key(records: Vec<Value>) -> Vec<Value> {
    let by_key = BTreeMap::from_iter(records.into_iter().map(|record| (record["key"].to_string(), record)));
    let mut newest = Vec::from_iter(by_key.into_values());
    newest.sort_by_key(|record| record["offset"].as_u64());
    newest
}

impl Reopened {
    /// What a command prints with `-o json`. Blanks part the words of `line`.
    pub fn json_lines(&self, line: &str) -> Vec<Value> {
        let arguments = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
        self.balsa(&arguments).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    async fn records(&self, topic: &str, partition: u32) -> Vec<Value> {
        wait_until("the partition", || async { self.client.tail(topic, partition, false).await.ok() }).await;
        let records = self.json_lines(&format!("read {topic} --partition {partition} --from earliest"));
        let records = if topic == "users" { newest_of_each_key(records) } else { records };
        only(&records, &["offset", "timestamp", "create_time", "key", "value", "headers"])
    }

    /// The list that a fact names.
    async fn rows(&self, what: &str) -> Vec<Value> {
        if let Some((topic, partition)) = what.split_once('/') {
            return self.records(topic, partition.parse().expect("a number")).await;
        }
        if let Some(subject) = what.strip_prefix("schemas of ") {
            let versions = only(&self.json_lines(&format!("schema list {subject}")), &["version", "id", "format"]);
            let level = only(&self.json_lines(&format!("schema compatibility {subject}")), &["compatibility"]);
            return [versions, level].concat();
        }
        if let Some(group) = what.strip_prefix("group ") {
            let described = self.json_lines(&format!("consumers describe {group}"));
            let positions = described[0]["positions"].as_array().expect("a list");
            let mut rows = only(positions, &["topic", "partition", "position", "waiting"]);
            rows.sort_by_key(|row| (row[0].to_string(), row[1].as_u64()));
            return rows;
        }
        match what {
            "orders, decoded" => {
                only(&self.json_lines("read orders --from earliest --decode"), &["offset", "value", "value_schema_id"])
            }
            "quotas" => only(&self.json_lines("quota list"), &["client_id", "produce_bytes_per_second"]),
            "keys" => self.keys(0).await.iter().map(as_etcdctl_prints).collect(),
            "leases" => self.leases().await.into_iter().map(|id| json!({ "id": id })).collect(),
            "history" | "standby" | "promoted" | "hooks" => self.records(what, 0).await,
            "purged" => only(&self.json_lines("read purged --from earliest"), &["offset", "timestamp", "value"]),
            "copy limit" => self.json_lines("partition throttle"),
            "demoted" => {
                let status = balsa_with(&self.servers, &["status", "-o", "json"], b"");
                vec![json_lines(&status)[0]["notes"].to_string().contains("node 3 is demoted").into()]
            }
            "issuers" => {
                let listed = self.json_lines("issuer list");
                only(listed[0]["issuers"].as_array().expect("a list"), &["name", "url", "audiences", "roles"])
            }
            _ => panic!("unknown fact: {what}"),
        }
    }

    /// Checks that a list begins with what was stored. Returns the rows after that.
    async fn check_rows(&self, Fact { what, count, sha256 }: &Fact) -> Vec<Value> {
        let mut rows = self.rows(what).await;
        assert!(rows.len() >= *count, "{what} has {} rows of {count}", rows.len());
        let later = rows.split_off(*count);
        assert_eq!(hash_of(&rows.into()), *sha256, "{what}");
        later
    }
}

/// Checks all facts, commits a transaction after the stored ones, restarts the nodes, and checks all facts again.
/// Returns the restarted nodes.
pub(super) async fn opens_whole(dir: &Path, facts: &str, written_ms: i64) -> Reopened {
    let facts = Vec::from_iter(facts.lines().map(|line| serde_json::from_str::<Fact>(line).expect("a fact")));
    let opened = Reopened::new(dir, written_ms);
    for fact in &facts {
        assert_eq!(opened.check_rows(fact).await.len(), 0, "{}", fact.what);
    }
    let mut transaction = opened.client.transaction().await.expect("it begins");
    let record = RecordRef { value: Some(b"today's"), ..RecordRef::default() };
    transaction.append("transfers", Outgoing { partition: Some(0), record }).await.expect("the record is buffered");
    transaction.commit().await.expect("it commits");
    let is_visible = || async { (opened.records("transfers", 0).await.last()?[4] == "today's").then_some(()) };
    wait_until("the transaction's marker", is_visible).await;
    opened.stop().await;

    let again = Reopened::new(dir, written_ms);
    for fact in &facts {
        assert_eq!(again.check_rows(fact).await.len(), usize::from(fact.what == "transfers/0"), "{}", fact.what);
    }
    again
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_release_0_4_0_stored_opens_whole() {
    let scratch = unpacked(ARCHIVE);
    let clean = include_str!("../../released_data/format-4.clean.jsonl");
    for (state, facts) in [("clean", clean), ("data", include_str!("../../released_data/format-4.jsonl"))] {
        opens_whole(&scratch.0.join(state), facts, WRITTEN_MS).await.stop().await;
    }
}
