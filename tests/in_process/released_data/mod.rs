//! What released versions stored opens whole: nodes of today's program continue with directories that each release wrote.
//!
//! Each archive in `tests/released_data` was written by its release's program, and is never made again. It holds two states
//! of one cluster of three nodes: `clean`, after an ordered stop, and `data`, later, all three ended by `kill -9`. The
//! `.jsonl` beside it has what that program read in `data`: for each partition the number of records, the first offset, and
//! the SHA-256 of what `balsa read -o json` printed. See [`format_4`] and the following for what later ones add.
//! All data was made up by a script.

mod bucket;
mod format_4;
mod format_5;
mod format_6;
mod later_releases;
mod lost_node;
mod nodes;

use crate::support::{admit, archive, balsa_with, expect, printed, wait_until, Admission, Scratch};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::client::{AppendConditions, Client, ClientError, ClientOptions, Reason};
use balsa::common::clock::Clock;
use balsa::ids::{Digest, Offset};
use balsa::node::config::NodeSection;
use nodes::{sections, start, Running};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fs;
use std::path::Path;

const ARCHIVE: &[u8] = include_bytes!("../../released_data/format-1.tar.zst");
/// When its last record was written.
const WRITTEN_MS: i64 = 1_797_882_710_100;

/// What was read of one partition.
#[derive(Deserialize)]
struct Stored {
    topic: String,
    partition: u32,
    records: usize,
    first: Option<u64>,
    sha256: String,
}

/// A record as the releases printed it. Fields that came later are passed over.
#[derive(Deserialize, Serialize)]
struct Line {
    topic: String,
    partition: u32,
    offset: u64,
    timestamp: u64,
    key: Option<String>,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<Box<serde_json::value::RawValue>>,
}

fn stored(text: &str) -> Vec<Stored> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of ours")).collect()
}

/// Each node's directory is in `clean` and `data`, under its id.
fn unpacked(archive: &[u8]) -> Scratch {
    let scratch = Scratch::new("released-data");
    archive::unpack(archive, &scratch.0).expect("the archive");
    for dir in ["clean", "data"].map(|state| scratch.0.join(state)).iter().filter(|dir| dir.exists()) {
        for id in 1..=3 {
            fs::rename(dir.join(format!("node{id}/data")), dir.join(id.to_string())).expect("it is there");
        }
    }
    scratch
}

/// The three nodes of a state, and a client.
struct Reopened {
    nodes: Vec<Running>,
    sections: Vec<NodeSection>,
    clock: Clock,
    client: Client,
    servers: String,
    written_ms: i64,
    _admission: Admission,
}

impl Reopened {
    /// Named sessions live on for a week of the log's time, so the nodes' clocks are set to when the data was written.
    fn new(dir: &Path, written_ms: i64) -> Reopened {
        Reopened::of_first(3, dir, written_ms)
    }

    /// The same with only the first `count` nodes running.
    fn of_first(count: usize, dir: &Path, written_ms: i64) -> Reopened {
        let _admission = admit(3);
        let clock = Clock::default();
        clock.set_skew_ms(written_ms - clock.now().0 as i64);
        let nodes = sections();
        let servers: Vec<String> = nodes[..count].iter().map(|node| node.client.clone()).collect();
        let client = Client::connect(servers.clone(), ClientOptions::default()).expect("addresses");
        let started = nodes[..count].iter().map(|node| start(clock.clone(), dir, node, &nodes)).collect();
        Reopened { nodes: started, sections: nodes, clock, client, servers: servers.join(","), written_ms, _admission }
    }

    async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }

    /// What a command prints that must succeed.
    fn balsa(&self, arguments: &[&str]) -> String {
        let output = tokio::task::block_in_place(|| balsa_with(&self.servers, arguments, b""));
        expect(&output, 0, &[]);
        printed(&output)
    }

    /// Checks that a partition begins with what was stored. Returns the records behind that.
    async fn check(&self, stored: &Stored) -> Vec<Line> {
        let Stored { topic, partition, records, first, sha256 } = stored;
        let what = format!("{topic}/{partition}");
        let tail =
            wait_until("the partition", || async { self.client.tail(topic, *partition, false).await.ok() }).await;
        assert!(first.is_none_or(|first| tail.start == Offset(first)), "{what} starts at {}", tail.start);
        let arguments = ["read", topic, "--partition", &partition.to_string(), "--from", "earliest", "-o", "json"];
        let read = self.balsa(&arguments);
        let mut lines = read.lines().map(|line| serde_json::from_str::<Line>(line).expect("a record"));
        let mut hash = Sha256::new();
        for line in lines.by_ref().take(*records) {
            hash.update(serde_json::to_string(&line).expect("plain data") + "\n");
        }
        assert_eq!(Digest(hash.finalize().into()).to_string(), *sha256, "{what}");
        lines.collect()
    }

    async fn append(&self, topic: &str, partition: u32, conditions: &AppendConditions) -> Result<Offset, ClientError> {
        let mut batch = BatchBuilder::new();
        batch.push(RecordRef { value: Some(b"today's"), ..RecordRef::default() }).expect("a record that fits");
        Ok(self.client.append(topic, partition, batch.build(), conditions).await?.offset)
    }

    /// Checks how many records a named session had appended.
    async fn check_session(&self, topic: &str, partition: u32, name: &str, records: u64) {
        let session = self.client.open_session(topic, partition, name).await.expect("it opens");
        let known = (session.records, u64::from(session.next_sequence));
        assert_eq!(known, (records, records), "{name} in {topic}/{partition}");
    }

    async fn check_import_of_first_release(&self) {
        for (partition, records) in [(0, 7_436), (1, 8_146), (2, 7_699), (3, 6_719)] {
            self.check_session("events", partition, "import", records).await;
        }
    }

    /// Appends to each partition, restarts the nodes, and checks all records again.
    async fn append_and_restart(self, dir: &Path, stored: &[Stored]) {
        for partition in stored {
            let before = self.client.tail(&partition.topic, partition.partition, false).await.expect("it answers").tail;
            let conditions = AppendConditions { expected_offset: Some(before), fence: None };
            let appended = self.append(&partition.topic, partition.partition, &conditions).await;
            assert_eq!(appended.expect("the cluster goes on"), before);
        }
        let written_ms = self.written_ms;
        self.stop().await;
        let again = Reopened::new(dir, written_ms);
        for partition in stored {
            let later = again.check(partition).await;
            assert_eq!(later.last().and_then(|line| line.value.as_deref()), Some("today's"));
        }
        again.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_the_first_release_stored_opens_whole() {
    let scratch = unpacked(ARCHIVE);
    let (dir, partitions) = (scratch.0.join("clean"), stored(include_str!("../../released_data/format-1.clean.jsonl")));
    let stopped = Reopened::new(&dir, WRITTEN_MS);
    for partition in &partitions {
        assert_eq!(stopped.check(partition).await.len(), 0);
    }
    stopped.check_import_of_first_release().await;
    stopped.append_and_restart(&dir, &partitions).await;

    let (dir, partitions) = (scratch.0.join("data"), stored(include_str!("../../released_data/format-1.jsonl")));
    let killed = Reopened::new(&dir, WRITTEN_MS);
    for partition in &partitions {
        let later = killed.check(partition).await;
        let later: Vec<(u64, Option<&str>)> = later.iter().map(|line| (line.offset, line.value.as_deref())).collect();
        let last = (1_006, Some("the last one before the kill"));
        assert_eq!(later, if partition.topic == "small" { vec![last] } else { vec![] }, "{}", partition.topic);
    }
    let topics = killed.client.list_topics().await.expect("it answers");
    let topics: Vec<(&str, u32)> = topics.iter().map(|topic| (&topic.name[..], topic.batch_bytes_max)).collect();
    assert_eq!(topics, [("bulk", 1 << 20), ("events", 1 << 20), ("limited", 64 << 10), ("small", 1 << 20)]);
    let deleted = killed.client.describe_topic("gone").await.expect_err("it was deleted");
    assert_eq!(deleted.reason(), Some(Reason::UnknownTopic));
    killed.check_session("small", 0, "job-1", 2).await;
    let with = |token| AppendConditions { expected_offset: None, fence: Some(("lock".to_string(), token)) };
    let fenced = killed.append("small", 0, &with(41)).await.expect_err("token 42 was seen");
    assert_eq!(fenced.reason(), Some(Reason::Fenced));
    assert_eq!(killed.append("small", 0, &with(42)).await.expect("it is the newest"), Offset(1_007));
    killed.check_import_of_first_release().await;
    killed.append_and_restart(&dir, &partitions).await;
}
