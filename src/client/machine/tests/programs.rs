//! A later program on the log of an earlier one, and programs that wait for states and deadlines.

use super::stage::{Plain, Stage};
use crate::machine::record::{session_of, Entry};
use crate::machine::{At, ErrorKind, Machine, MachineOptions, StateMachine};
use crate::Outcome;
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::TimestampMs;
use futures::FutureExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;

/// Counts its commands.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Shop<C>(u64, #[serde(skip)] PhantomData<C>);

impl<C> Default for Shop<C> {
    fn default() -> Shop<C> {
        Shop(0, PhantomData)
    }
}

impl<C: Serialize + DeserializeOwned + Send + 'static> StateMachine for Shop<C> {
    type Command = C;
    type Reply = ();

    fn apply(&mut self, _: &At, _: C) {
        self.0 += 1;
    }
}

#[derive(Serialize, Deserialize)]
enum First {
    Sell,
}

#[derive(Serialize, Deserialize)]
enum Renamed {
    Buy,
}

fn copy<C: Serialize + DeserializeOwned + Send + 'static>(stage: &Stage) -> Machine<Shop<C>> {
    stage.copy("a", MachineOptions::default())
}

fn produce(stage: &Stage, value: &str, headers: &[(&str, Option<&[u8]>)]) {
    let mut batch = BatchBuilder::new();
    batch.push(RecordRef { value: Some(value.as_bytes()), headers, ..RecordRef::default() }).unwrap();
    stage.produce(batch);
}

/// The program with the new name stops, and the first one still applies so many commands.
async fn assert_only_the_renamed_stops(stage: &Stage, offset: u64, applied: u64) {
    let error = stage.timed(copy::<Renamed>(stage).query(|shop| shop.0)).await.0.unwrap_err();
    let (said, place) = (error.to_string(), format!("at offset {offset},"));
    assert!(
        error.kind() == ErrorKind::Version && said.contains(&place) && said.contains("unknown variant `Sell`"),
        "{said}"
    );
    assert_eq!(stage.timed(copy::<First>(stage).query(|shop| shop.0)).await.0.unwrap(), applied);
}

#[tokio::test]
async fn a_copy_stops_at_a_call_that_it_cannot_read() {
    let stage = Stage::taking(100);
    stage.at_once(copy::<First>(&stage).call(First::Sell)).await.unwrap();
    assert_only_the_renamed_stops(&stage, 1, 1).await;
}

#[tokio::test]
async fn a_copy_skips_junk_and_stops_if_it_has_skipped_a_foreign_command_that_another_one_applied() {
    let stage = Stage::taking(100);
    ["junk", "\"Sell\"", "\"Sell\"", "\"Other\"", "\"Sell\""].iter().for_each(|value| produce(&stage, value, &[]));
    let first = copy::<First>(&stage);
    stage.pass(5).await;
    assert_eq!(stage.entries().iter().filter(|entry| matches!(entry, Entry::Note(_))).count(), 1);
    drop(first);
    assert_only_the_renamed_stops(&stage, 1, 3).await;
}

#[tokio::test]
async fn a_note_of_the_copy_that_skipped_a_command_does_not_keep_others_from_noting_it() {
    let stage = Stage::taking(100);
    ["\"Sell\"", "\"Buy\""].iter().for_each(|value| produce(&stage, value, &[]));
    let skipping = copy::<Renamed>(&stage);
    stage.pass(5).await;
    let _reads_both = copy::<String>(&stage);
    stage.pass(5).await;
    let error = stage.at_once(skipping.wait_for(|_| Some(()))).await.unwrap_err();
    assert!(error.to_string().contains("at offset 0,"), "{error}");
}

#[tokio::test]
async fn much_junk_does_not_hide_that_a_foreign_command_was_skipped() {
    let stage = Stage::taking(100);
    ["junk", "\"Sell\""].into_iter().chain(["junk"; 5_000]).for_each(|value| produce(&stage, value, &[]));
    let first = copy::<First>(&stage);
    stage.pass(5).await;
    drop(first);
    let renamed = copy::<Renamed>(&stage);
    stage.pass(5).await;
    let error = stage.at_once(renamed.wait_for(|_| Some(()))).await.unwrap_err();
    assert!(error.to_string().contains("at offset 1,"), "{error}");
}

#[tokio::test]
async fn every_foreign_command_is_noted_however_often_junk_separates_them() {
    let stage = Stage::taking(100);
    ["\"Sell\"", "junk"].repeat(50).into_iter().for_each(|value| produce(&stage, value, &[]));
    let _first = copy::<First>(&stage);
    stage.pass(5).await;
    let noted = stage.entries().into_iter().flat_map(|entry| match entry {
        Entry::Note(crate::machine::record::Note::Applied(ranges)) => ranges,
        _ => Vec::new(),
    });
    assert_eq!(Vec::from_iter(noted.flatten()), Vec::from_iter((0..100).step_by(2)));
}

#[tokio::test]
async fn a_call_of_an_earlier_library_stops_a_copy_unless_all_may_have_refused_it() {
    let stage = Stage::taking(100);
    let call = |session: u64, number: u64, value| {
        produce(&stage, value, &[("balsa.call", Some(format!("{}:{number}:0", session_of(session, 0)).as_bytes()))]);
    };
    produce(&stage, r#"{"open":{"version":1,"salt":0}}"#, &[("balsa.note", None)]);
    call(0, 0, r#"{"Price":null}"#);
    call(0, 1, "\"Sell\"");
    produce(&stage, r#"{"open":{"version":2,"salt":0}}"#, &[("balsa.note", None)]);
    call(3, 0, "\"OfVersion2\"");
    assert_only_the_renamed_stops(&stage, 2, 1).await;
}

#[tokio::test]
async fn a_command_that_no_copy_could_read_back_is_not_sent() {
    let stage = Stage::taking(100);
    let error = stage.at_once(copy::<f64>(&stage).call(f64::NAN)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NotUnderstood, Outcome::DidNotHappen));
    assert!(error.to_string().contains("NaN") && stage.entries().is_empty(), "{error}");
}

#[tokio::test]
async fn a_program_waits_for_a_state_until_it_is_there_or_the_copy_stops() {
    let stage = Stage::default();
    let [one, other] = ["a", "b"].map(|name| stage.copy::<Plain>(name, MachineOptions::default()));
    let mut waiting = one.wait_for(|sum| (sum.0 >= 3).then_some(sum.0)).boxed();
    stage.at_once(other.call(2)).await.unwrap();
    assert!((&mut waiting).now_or_never().is_none());
    stage.at_once(other.call(2)).await.unwrap();
    assert_eq!(stage.at_once(waiting).await.unwrap(), 4);
    let (stopped, _) = stage.at_once(async { tokio::join!(one.wait_for(|_| None::<()>), other.call(13)) }).await;
    assert_eq!(stopped.unwrap_err().kind(), ErrorKind::Panicked);
}

/// A deadline, and the log's time at which it fired.
#[derive(Default, Serialize, Deserialize)]
struct Timer(Option<u64>, Option<u64>);

impl StateMachine for Timer {
    type Command = Option<u64>;
    type Reply = ();

    fn apply(&mut self, at: &At, deadline: Option<u64>) {
        self.0 = deadline.or(self.0);
        self.1 = self.0.take_if(|due| *due <= at.time.0).map(|_| at.time.0).or(self.1);
    }
}

#[tokio::test]
async fn a_deadline_fires_without_any_other_command_and_a_clock_that_is_ahead_floods_no_log() {
    for (clock_ahead_ms, commands_max) in [(0, 2), (2_000, 7)] {
        let stage = Stage::taking(100);
        stage.change(|world| world.clock_ahead_ms = Some(clock_ahead_ms));
        let timer = stage.copy::<Timer>("a", MachineOptions::default());
        let firing = timer.clone();
        tokio::spawn(async move { firing.fire_deadlines(|timer| Some((TimestampMs(timer.0?), None))).await });
        stage.at_once(timer.call(Some(5_000))).await.unwrap();
        let fired_at = stage.timed(timer.wait_for(|timer| timer.1)).await.0.unwrap();
        let commands = stage.entries().iter().filter(|entry| matches!(entry, Entry::Command { .. })).count();
        assert!(
            (5_000..=5_500).contains(&fired_at) && commands <= commands_max,
            "at {fired_at}, after {commands} commands"
        );
    }
}
