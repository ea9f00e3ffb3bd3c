//! Formats 2 and 3, which also have keys with their history, leases, committed offsets and, in format 3, permissions.
//!
//! The hashes of keys are of the `kvs` that `etcdctl get "" --from-key -w json` printed, as Python's `json.dumps` writes
//! them with sorted keys. The facts of both `clean` states are as 0.3.0 reads them.

use super::{unpacked, Reopened, Stored};
use crate::support::wait_until;
use balsa::client::{AppendConditions, Reason};
use balsa::common::wire::etcd::etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient};
use balsa::common::wire::etcd::etcdserverpb::{LeaseLeasesRequest, RangeRequest};
use balsa::common::wire::etcd::mvccpb::KeyValue;
use balsa::ids::Digest;
use base64::prelude::{Engine, BASE64_STANDARD};
use serde::Deserialize;
use serde_json::{json, Value};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(untagged)]
enum Fact {
    Partition(Stored),
    Keys { keys: String, sha256: String },
    Leases { leases: usize },
    Offsets { group: String, positions: Value },
    Rights { rights: Value },
}

pub fn as_etcdctl_prints(key: &KeyValue) -> Value {
    let [name, value] = [&key.key, &key.value].map(|bytes| json!(BASE64_STANDARD.encode(bytes)));
    let fields = [
        ("create_revision", json!(key.create_revision)),
        ("key", name),
        ("lease", json!(key.lease)),
        ("mod_revision", json!(key.mod_revision)),
        ("value", value),
        ("version", json!(key.version)),
    ];
    fields.into_iter().filter(|(_, value)| *value != 0 && *value != "").collect()
}

/// The text of Python's `json.dumps(value, sort_keys=True)`.
fn as_python_dumps(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(as_python_dumps)).join(", ")),
        Value::Object(fields) => {
            let field = |(name, value)| format!("{}: {}", as_python_dumps(&json!(name)), as_python_dumps(value));
            format!("{{{}}}", Vec::from_iter(BTreeMap::from_iter(fields).into_iter().map(field)).join(", "))
        }
        plain => match plain.to_string() {
            text if text.is_ascii() => text,
            text => {
                let escaped =
                    |unit: u16| if unit < 0x80 { char::from(unit as u8).into() } else { format!("\\u{unit:04x}") };
                text.encode_utf16().map(escaped).collect()
            }
        },
    }
}

/// The SHA-256 of a value, as the `.jsonl` files have it.
pub fn hash_of(value: &Value) -> String {
    Digest(Sha256::digest(as_python_dumps(value)).into()).to_string()
}

impl Reopened {
    fn url(&self) -> String {
        format!("http://{}", self.servers.split(',').next().expect("a server"))
    }

    /// All keys at a revision, or the newest for 0.
    pub async fn keys(&self, revision: i64) -> Vec<KeyValue> {
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
        let read = || async {
            let mut client = KvClient::connect(self.url()).await.ok()?.max_decoding_message_size(usize::MAX);
            client.range(all.clone()).await.ok()
        };
        wait_until("the keys", read).await.into_inner().kvs
    }

    /// The ids of all leases.
    pub async fn leases(&self) -> Vec<i64> {
        let list =
            || async { LeaseClient::connect(self.url()).await.ok()?.lease_leases(LeaseLeasesRequest {}).await.ok() };
        wait_until("the leases", list).await.get_ref().leases.iter().map(|lease| lease.id).collect()
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.balsa(&[arguments, &["-o", "json"]].concat())).expect("JSON")
    }

    async fn check_fact(&self, fact: &Fact) {
        match fact {
            Fact::Partition(partition) => assert_eq!(self.check(partition).await.len(), 0, "{}", partition.topic),
            Fact::Keys { keys, sha256 } => {
                let revision = keys.strip_prefix("revision ").map_or(0, |number| number.parse().expect("a number"));
                let found = self.keys(revision).await.iter().map(as_etcdctl_prints).collect();
                assert_eq!(hash_of(&found), *sha256, "the keys: {keys}");
            }
            Fact::Leases { leases } => assert_eq!(self.leases().await.len(), *leases),
            Fact::Offsets { group, positions } => {
                let described = self.json(&["consumers", "describe", group]);
                let found = described["positions"].as_array().expect("a list").iter();
                let found: Value = found.map(|one| json!([one["topic"], one["partition"], one["position"]])).collect();
                assert_eq!(found, *positions, "{group}");
            }
            Fact::Rights { rights } => assert_eq!(self.json(&["rights"])["rights"], *rights),
        }
    }
}

/// `facts` are those of `clean`, and those of `data`.
async fn opens_whole(archive: &[u8], facts: [&str; 2], written_ms: i64) {
    let parse = |line| serde_json::from_str::<Fact>(line).expect("a known fact");
    let [of_clean, facts] = facts.map(|text| Vec::from_iter(text.lines().map(parse)));
    let scratch = unpacked(archive);

    let stopped = Reopened::new(&scratch.0.join("clean"), written_ms);
    for fact in &of_clean {
        stopped.check_fact(fact).await;
    }
    stopped.stop().await;

    let dir = scratch.0.join("data");
    let killed = Reopened::new(&dir, written_ms);
    for fact in &facts {
        killed.check_fact(fact).await;
    }
    killed.check_session("small", 0, "job-1", 1_005).await;
    let outdated = AppendConditions { expected_offset: None, fence: Some(("lock".to_owned(), 41)) };
    let fenced = killed.append("small", 0, &outdated).await.expect_err("token 42 was seen");
    assert_eq!(fenced.reason(), Some(Reason::Fenced));
    let partitions = facts.into_iter().filter_map(|fact| match fact {
        Fact::Partition(stored) => Some(stored),
        _ => None,
    });
    killed.append_and_restart(&dir, &partitions.collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_release_0_2_0_stored_opens_whole() {
    let facts =
        [include_str!("../../released_data/format-2.clean.jsonl"), include_str!("../../released_data/format-2.jsonl")];
    opens_whole(include_bytes!("../../released_data/format-2.tar.zst"), facts, 1_797_979_130_100).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_release_0_3_0_stored_opens_whole() {
    let facts =
        [include_str!("../../released_data/format-3.clean.jsonl"), include_str!("../../released_data/format-3.jsonl")];
    opens_whole(include_bytes!("../../released_data/format-3.tar.zst"), facts, 1_798_363_291_100).await;
}
