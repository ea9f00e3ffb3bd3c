//! What `balsa::machine` has stored and sent, later releases still understand.

use super::support::{archive, run, Cluster};
use balsa::ids::Offset;
use balsa::machine::{At, ErrorKind, Machine, MachineOptions, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[test]
fn kinds_of_errors_keep_their_names_in_json() {
    use ErrorKind::*;
    let kinds =
        [Cluster, TimedOut, NotUnderstood, TooLarge, Forgotten, Disputed, Differs, Panicked, Version, Snapshot, Unfit];
    let names =
        "cluster timed-out not-understood too-large forgotten disputed differs panicked version snapshot unfit closed";
    let kinds: Vec<ErrorKind> = kinds.into_iter().chain([Closed]).collect();
    assert_eq!(serde_json::json!(kinds), serde_json::json!(names.split(' ').collect::<Vec<_>>()));
}

/// Counts words. Since version 2 it counts in tens.
#[derive(Default, Serialize, Deserialize)]
struct Tally {
    counts: BTreeMap<String, u64>,
    /// Makes the state depend on where and when each command was applied.
    last: (u64, u64),
}

impl StateMachine for Tally {
    type Command = String;
    type Reply = u64;
    const VERSION: u32 = 2;

    fn apply(&mut self, at: &At, word: String) -> u64 {
        self.last = (at.offset.0, at.time.0);
        let count = self.counts.entry(word).or_default();
        *count += if at.version < 2 { 1 } else { 10 };
        *count
    }
}

/// Written by the library and the program of 0.3.0, and never made again: a node's directory, and the folders of two
/// copies of each of two machines. Each machine counted `old` three times in version 1, and `new` twice in version 2, with
/// checkpoints in between. `whole` has its whole log and no shared snapshot. The log of `trimmed` is trimmed.
const STORED: &[u8] = include_bytes!("../released_data/machine-1.tar.zst");

async fn check_counts(machine: &Machine<Tally>) {
    let counts = machine.query(|tally| Vec::from_iter(tally.counts.clone())).await.expect("it answers");
    assert_eq!(counts, [("new".to_owned(), 20), ("old".to_owned(), 3)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_snapshots_and_folders_of_release_0_3_0_open_and_give_the_same_states() {
    let mut cluster = Cluster::laid_out("released-machines", 1);
    archive::unpack(STORED, &cluster.scratch.0).expect("the archive");
    cluster.nodes[0].start();
    cluster.wait_until_up().await;
    let client = cluster.client();

    // A copy stops if its snapshots differ from the digests that 0.3.0 left in the log.
    let replayed = client.machine::<Tally>("whole").await.expect("it applies the whole log");
    check_counts(&replayed).await;
    assert!(replayed.status().await.agreed_at.is_some(), "the log has digests");

    assert!(client.tail("trimmed", 0, false).await.expect("it answers").start > Offset(0));
    check_counts(&client.machine("trimmed").await.expect("it begins from the shared snapshot")).await;

    let shared = client.tail("trimmed.snapshots", 0, false).await.expect("it answers").tail;
    run(&cluster, &format!("topic trim trimmed.snapshots --partition 0 --before {shared}"), "");
    let options = MachineOptions::default().folder(cluster.scratch.0.join("trimmed-a"));
    let from_folder = Machine::<Tally>::open(&client, "trimmed", options).await.expect("it begins from its folder");
    check_counts(&from_folder).await;
    assert_eq!(from_folder.call("new".into()).await.expect("it takes commands"), 30);
}
