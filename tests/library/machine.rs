//! `balsa::machine`, promised since 0.3.0: its interface, and what it stored.

use super::support::{archive, run, Cluster};
use balsa::client::{Client, ClientError, Outcome};
use balsa::ids::{Offset, TimestampMs};
use balsa::machine::{
    replay, Aged, At, BoxError, ErrorKind, Machine, MachineError, MachineOptions, StateMachine, Status,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::time::Duration;

implement! {
    At: Clone Copy Debug PartialEq Eq;
    Aged<u64>: Clone Copy Debug;
    ErrorKind: Clone Copy Debug PartialEq Eq Serialize DeserializeOwned;
    Machine<Tally>: Clone;
    MachineError: Clone Debug Display Error;
    MachineOptions: Clone Debug Default;
    Status: Clone Debug Serialize;
}

/// A machine with nothing but the required items.
#[derive(Default, Serialize, Deserialize)]
struct Least;

impl StateMachine for Least {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: &At, (): ()) {}
}

/// A machine with every item.
#[derive(Default, Serialize, Deserialize)]
struct Most(u8);

impl StateMachine for Most {
    type Command = u8;
    type Reply = u8;
    const VERSION: u32 = 3;
    const OLDEST_VERSION: u32 = 2;

    fn apply(&mut self, _: &At, command: u8) -> u8 {
        command
    }

    fn version_of(_: &u8) -> u32 {
        2
    }

    fn begin_version(&mut self, _: &At) {}

    fn snapshot(&self) -> Result<Vec<u8>, BoxError> {
        Ok(vec![self.0])
    }

    fn restore(snapshot: &[u8], _: u32) -> Result<Most, Box<dyn Error + Send + Sync>> {
        Ok(Most(*snapshot.first().ok_or("it is empty")?))
    }
}

/// Compiled, and never run. The structs and `ErrorKind` are `non_exhaustive`, so they may grow.
#[allow(dead_code)]
async fn every_function_and_field(client: Client, listener: tokio::net::TcpListener) -> Result<(), MachineError> {
    fn sendable<T: Send>(future: T) -> T {
        future
    }
    let options = MachineOptions::default().folder("copy").checkpoint_every(Duration::ZERO);
    let options: MachineOptions = options.share_snapshots(false).trim_log(Duration::ZERO);
    let machine: Machine<Most> = sendable(Machine::open(&client, "topic", options)).await?;
    let _: Machine<Least> = sendable(client.machine("topic")).await?;
    let _: (u8, u8) = (sendable(machine.call(1)).await?, sendable(machine.query(|state: &Most| state.0)).await?);
    let Aged { value, offset, age, .. } = sendable(machine.query_stale(|state: &Most| state.0)).await?;
    let _: (u8, Offset, Duration) = (value, offset, age);
    let (): () = sendable(machine.upgrade()).await?;
    let Status { copy, offset, version, oldest_version_needed, copies, agreed_at, disputed_at, trouble, .. } =
        sendable(machine.status()).await;
    let _: (String, u64, u32, Option<u32>) = (copy, offset, version, oldest_version_needed);
    let _: (Vec<(String, u32)>, [Option<u64>; 2], Option<String>) = (copies, [agreed_at, disputed_at], trouble);
    let _: MachineError = sendable(machine.serve(listener, |_: &Most, _: &str| Some(serde_json::Value::Null))).await;
    let error: MachineError = sendable(machine.stopped()).await;
    let _: (ErrorKind, Outcome) = (error.kind(), error.outcome());
    let At { offset, time, version, .. } = At::new(Offset(0), TimestampMs(0), 1);
    let _: (Offset, TimestampMs, u32) = (offset, time, version);
    let _: std::io::Result<()> = replay::<Most>();
    Err(ClientError::Closed.into())
}

// Added by 0.4.0.
futures! {
    Machine::wait_for(&Machine<Most>, fn(&Most) -> Option<u8>) -> Result<u8, MachineError>;
    Machine::fire_deadlines(&Machine<Most>, fn(&Most) -> Option<(TimestampMs, u8)>) -> MachineError;
}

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
