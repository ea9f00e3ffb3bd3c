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

#[derive(Deserialize)]
#[serde(untagged)]
enum Fact {
    Partition(Stored),
    Keys { keys: String, sha256: String },
    Leases { leases: usize },
    Offsets { group: String, positions: Value },
    Rights { rights: Value },
}

fn as_etcdctl_prints(key: &KeyValue) -> String {
    let [name, value] = [&key.key, &key.value].map(|bytes| json!(BASE64_STANDARD.encode(bytes)));
    let fields = [
        ("create_revision", json!(key.create_revision)),
        ("key", name),
        ("lease", json!(key.lease)),
        ("mod_revision", json!(key.mod_revision)),
        ("value", value),
        ("version", json!(key.version)),
    ];
    let present = fields.iter().filter(|(_, value)| *value != 0 && *value != "");
    format!("{{{}}}", present.map(|(name, value)| format!("\"{name}\": {value}")).collect::<Vec<_>>().join(", "))
}

impl Reopened {
    fn url(&self) -> String {
        format!("http://{}", self.servers.split(',').next().expect("a server"))
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.balsa(&[arguments, &["-o", "json"]].concat())).expect("JSON")
    }

    async fn check_fact(&self, fact: &Fact) {
        match fact {
            Fact::Partition(partition) => assert_eq!(self.check(partition).await.len(), 0, "{}", partition.topic),
            Fact::Keys { keys, sha256 } => {
                let revision = keys.strip_prefix("revision ").map_or(0, |number| number.parse().expect("a number"));
                let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
                let read = || async { KvClient::connect(self.url()).await.ok()?.range(all.clone()).await.ok() };
                let found: Vec<String> =
                    wait_until("the keys", read).await.get_ref().kvs.iter().map(as_etcdctl_prints).collect();
                let hash = Sha256::digest(format!("[{}]", found.join(", ")));
                assert_eq!(Digest(hash.into()).to_string(), *sha256, "the keys: {keys}");
            }
            Fact::Leases { leases } => {
                let mut client = LeaseClient::connect(self.url()).await.expect("it listens");
                let listed = client.lease_leases(LeaseLeasesRequest {}).await.expect("it answers");
                assert_eq!(listed.get_ref().leases.len(), *leases);
            }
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
