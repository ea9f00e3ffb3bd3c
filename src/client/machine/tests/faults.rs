//! What a copy does when the user's code, its folder or its cluster fails, and when a verdict comes late.

use super::stage::{refusal, Biased, Plain, Stage};
use super::Sum;
use crate::machine::applier::Applier;
use crate::machine::record::{Entry, Note};
use crate::machine::surroundings::Topic;
use crate::machine::{At, BoxError, ErrorKind, MachineOptions, StateMachine};
use crate::{Outcome, Reason};
use balsa_common::ids::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// JSON has no such keys.
type NoJson = BTreeMap<(u8, u8), u8>;

/// Holds its last command, which names what is to go wrong.
#[derive(Default, Serialize, Deserialize)]
struct Moody(String);

/// It is written, and can't be read back if it has words.
#[derive(Debug, Serialize, Deserialize)]
struct Reply(NoJson, #[serde(deserialize_with = "no_words")] String);

fn no_words<'a, D: serde::Deserializer<'a>>(from: D) -> Result<String, D::Error> {
    Some(String::deserialize(from)?).filter(String::is_empty).ok_or(serde::de::Error::custom("words"))
}

impl StateMachine for Moody {
    type Command = (String, NoJson);
    type Reply = Reply;
    const VERSION: u32 = 2;

    fn apply(&mut self, _: &At, (mood, _): Self::Command) -> Reply {
        self.0 = mood;
        let words = if self.0 == "unreadable reply" { "words" } else { "" };
        Reply((self.0 == "unwritable reply").then_some(((0, 0), 0)).into_iter().collect(), words.into())
    }

    fn begin_version(&mut self, at: &At) {
        panic!("not in version {}", at.version);
    }

    fn snapshot(&self) -> Result<Vec<u8>, BoxError> {
        assert!(self.0 != "snapshot panics", "no snapshot");
        (self.0 != "snapshot fails").then(|| self.0.clone().into()).ok_or("no room".into())
    }

    fn restore(snapshot: &[u8], version: u32) -> Result<Moody, BoxError> {
        assert!(snapshot != b"restore panics", "no restore");
        Err(format!("not from version {version}").into())
    }
}

fn mood(text: &str) -> (String, NoJson) {
    (text.into(), NoJson::new())
}

fn in_folder(name: &str) -> MachineOptions {
    MachineOptions::default().folder(name)
}

#[test]
fn failures_of_the_users_code_are_told_with_their_kind_their_offset_and_their_words() {
    use ErrorKind::{Panicked, Snapshot};
    for (text, kind, expected) in [
        (
            "unwritable reply",
            Snapshot,
            "the reply to the command at offset 4 cannot be written as JSON: key must be a string",
        ),
        ("snapshot fails", Snapshot, "cannot serialize the state at offset 4: no room"),
        ("snapshot panics", Panicked, "the state machine panicked at offset 4: no snapshot"),
        ("restore fails", Snapshot, "the snapshot at offset 4 cannot be read: not from version 1"),
        ("restore panics", Panicked, "the state machine panicked at offset 4: no restore"),
    ] {
        let (mut applier, json) = (Applier::<Moody>::default(), serde_json::to_vec(&mood(text)).unwrap().into());
        let applied = applier.step(Offset(4), TimestampMs(7), Entry::Command { call: None, json });
        let saved = applied.and_then(|_| applier.snapshot("topic", TimestampMs(7)));
        let error = saved.and_then(|snapshot| Applier::<Moody>::restore(&snapshot)).map(drop).unwrap_err();
        assert_eq!((error.kind(), &*error.to_string()), (kind, expected));
    }
    let mut applier = Applier::<Moody>::default();
    applier.open();
    let error = applier.take(Entry::Note(Note::Version(2))).unwrap_err();
    assert_eq!(
        (error.kind(), &*error.to_string()),
        (Panicked, "the state machine panicked at offset 1: not in version 2")
    );
}

#[tokio::test]
async fn a_command_that_is_no_json_did_not_happen_and_one_whose_reply_is_none_may_have() {
    let stage = Stage::taking(100);
    let copy = stage.copy::<Moody>("a", MachineOptions::default());
    for (command, outcome) in [
        ((String::new(), NoJson::from([((0, 0), 0)])), Outcome::DidNotHappen),
        (mood("unreadable reply"), Outcome::MayHaveHappened),
    ] {
        let error = stage.at_once(copy.call(command)).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NotUnderstood, outcome));
    }
    assert_eq!(stage.at_once(copy.query(|moody| moody.0.clone())).await.unwrap(), "unreadable reply");
}

#[tokio::test]
async fn a_snapshot_that_can_not_be_read_back_is_not_shared_and_one_that_can_not_be_written_stops_the_copy() {
    let stage = Stage::taking(100);
    let [a, b] = ["a", "b"].map(|name| stage.copy::<Moody>(name, in_folder(name)));
    stage.at_once(a.call(mood("restore fails"))).await.unwrap();
    stage.pass(12).await;
    let (a_status, b_status) = (a.status().await, b.status().await);
    assert_eq!((a_status.agreed_at, stage.span(Topic::Snapshots)), (Some(2), 0..0));
    let trouble = a_status.trouble.or(b_status.trouble).unwrap();
    assert_eq!(trouble, "the snapshot at offset 2 cannot be read: not from version 2");

    stage.at_once(a.call(mood("snapshot fails"))).await.unwrap();
    assert_eq!(stage.timed(b.stopped()).await.0.kind(), ErrorKind::Snapshot);
}

#[tokio::test]
async fn a_copy_that_can_not_read_its_folder_stops_and_one_that_can_not_empty_it_says_so() {
    let stage = Stage::default();
    let [a, _b] = ["a", "b"].map(|name| stage.copy::<Plain>(name, in_folder(name)));
    let wrong = stage.copy::<Biased<1>>("c", in_folder("c"));
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(1).await;
    stage.change(|world| world.locked_out.insert("c".into()));
    let verdict = stage.timed(wrong.stopped()).await.0;
    assert_eq!(verdict.kind(), ErrorKind::Differs);
    assert!(verdict.to_string().ends_with("once its directory is empty (no permission)"), "{verdict}");
    let stopped = stage.at_once(stage.copy::<Plain>("c", in_folder("c")).stopped()).await;
    assert_eq!((stopped.kind(), &*stopped.to_string()), (ErrorKind::Snapshot, "no permission"));
}

/// Adds numbers, and from 100 on so much more.
#[derive(Default, Serialize, Deserialize)]
struct LateBias<const MORE: u64>(u64);

impl<const MORE: u64> StateMachine for LateBias<MORE> {
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, _: &At, number: u64) {
        self.0 += if number < 100 { number } else { number + MORE };
    }
}

#[tokio::test]
async fn a_copy_that_goes_wrong_after_many_checkpoints_is_stopped_too() {
    let (stage, often) = (Stage::default(), || MachineOptions::default().checkpoint_every(Duration::from_secs(1)));
    let [a, _b] = ["a", "b"].map(|name| stage.copy::<LateBias<0>>(name, often()));
    let wrong = stage.copy::<LateBias<1>>("c", often());
    for _ in 0..10 {
        stage.at_once(a.call(1)).await.unwrap();
        stage.pass(2).await;
    }
    assert_eq!(stage.at_once(wrong.query(|sum| sum.0)).await.unwrap(), 10);
    stage.at_once(a.call(100)).await.unwrap();
    assert_eq!(stage.timed(wrong.stopped()).await.0.kind(), ErrorKind::Differs);
}

#[tokio::test]
async fn a_copy_that_shares_no_snapshots_trims_none() {
    let stage = Stage::default();
    let keeping = |name| in_folder(name).trim_log(Duration::from_secs(20));
    let [a, _b] = ["a", "b"].map(|name| stage.copy::<Plain>(name, keeping(name)));
    for _ in 0..2 {
        stage.at_once(a.call(1)).await.unwrap();
        stage.pass(11).await;
    }
    let _silent = stage.copy::<Plain>("c", MachineOptions::default().share_snapshots(false));
    stage.pass(2).await;
    assert_eq!((stage.shared().len(), stage.span(Topic::Snapshots).start), (2, 0));
}

#[tokio::test]
async fn an_upgrade_that_fails_may_have_happened() {
    let stage = Stage::default();
    stage.at_once(stage.copy::<Sum<1, 1>>("old", MachineOptions::default()).call(1)).await.unwrap();
    let new = stage.copy::<Sum<1, 2>>("new", MachineOptions::default());
    stage.at_once(new.catch_up()).await.unwrap();
    stage.change(|world| world.failures.push_back(refusal(Reason::Unspecified, Outcome::MayHaveHappened)));
    let error = stage.at_once(new.upgrade()).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Cluster, Outcome::MayHaveHappened));
}
