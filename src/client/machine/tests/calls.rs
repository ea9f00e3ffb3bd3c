//! A call is applied once and says what became of it; a query sees all that was answered, or says how old it is.

use super::stage::{refusal, Plain, Stage, BATCH_BYTES, TIMEOUT};
use super::Sum;
use crate::machine::record::{Entry, Note, Unsent};
use crate::machine::sessions::SESSIONS_MAX;
use crate::machine::surroundings::Topic;
use crate::machine::{ErrorKind, Machine, MachineError, MachineOptions};
use crate::Outcome::{self, DidNotHappen, MayHaveHappened};
use crate::Reason;
use balsa_batch::{BatchBuilder, RecordRef};
use futures::future::join_all;
use futures::FutureExt;
use std::time::Duration;

type Failure = (ErrorKind, Outcome);

/// A copy that has a session, and whose sum is 1.
async fn begun() -> (Stage, Machine<Plain>) {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    assert_eq!(stage.at_once(copy.call(1)).await.unwrap(), 1);
    (stage, copy)
}

fn brief<T>(result: Result<T, MachineError>) -> Result<T, Failure> {
    result.map_err(|error| (error.kind(), error.outcome()))
}

fn push(batch: &mut BatchBuilder, header: Option<(&str, &str)>, value: &[u8]) {
    let headers = Vec::from_iter(header.map(|(key, text)| (key, Some(text.as_bytes()))));
    batch.push(RecordRef { value: Some(value), headers: &headers, ..RecordRef::default() }).unwrap();
}

/// The number of each call in the log, and below which its caller was done.
fn numbers(stage: &Stage) -> Vec<(u64, u64)> {
    let numbers = |entry| match entry {
        Entry::Command { call: Some(call), .. } => Some((call.id.number, call.done_below)),
        _ => None,
    };
    stage.entries().into_iter().filter_map(numbers).collect()
}

#[tokio::test]
async fn a_call_in_doubt_is_sent_again_under_its_number_and_stays_in_doubt_whatever_follows() {
    let (lost, busy) = ((Reason::TimedOut, MayHaveHappened), (Reason::Overloaded, DidNotHappen));
    let denied = (Reason::InvalidArgument, DidNotHappen);
    for (failures, result, records) in [
        (vec![busy], Err((ErrorKind::Cluster, DidNotHappen)), 0),
        (vec![lost], Ok(6), 2),
        (vec![lost, busy, lost], Ok(6), 3),
        (vec![lost, denied], Err((ErrorKind::Cluster, MayHaveHappened)), 1),
        (vec![(Reason::Unspecified, MayHaveHappened)], Err((ErrorKind::Cluster, MayHaveHappened)), 1),
    ] {
        let (stage, copy) = begun().await;
        stage.change(|world| {
            world.failures.extend(failures.iter().map(|(reason, outcome)| refusal(*reason, *outcome)));
            world.deaf.insert("a".into());
        });
        let hears_again = async {
            stage.pass(2).await;
            stage.change(|world| world.deaf.clear());
        };
        let ((called, ()), _) = stage.timed(async { tokio::join!(copy.call(5), hears_again) }).await;
        assert_eq!((brief(called), &numbers(&stage)[1..]), (result, &vec![(2, 2); records][..]), "{failures:?}");
        assert_eq!(stage.at_once(copy.query(|sum| sum.0)).await.unwrap(), if records == 0 { 1 } else { 6 });
    }
}

#[tokio::test]
async fn a_call_whose_session_can_not_be_opened_did_not_happen() {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    let failures = [(Reason::TimedOut, MayHaveHappened), (Reason::Unspecified, MayHaveHappened)];
    stage.change(|world| world.failures.extend(failures.map(|(reason, outcome)| refusal(reason, outcome))));
    assert_eq!(brief(stage.timed(copy.call(1)).await.0), Err((ErrorKind::Cluster, DidNotHappen)));
    assert_eq!((stage.span(Topic::Log), numbers(&stage)), (0..2, vec![]), "the first failure was worth another try");
}

#[tokio::test]
async fn calls_and_queries_end_with_the_timeout_and_a_stale_answer_says_how_old_it_is() {
    let (stage, copy) = begun().await;
    stage.at_once(copy.catch_up()).await.unwrap();
    stage.change(|world| world.deaf.insert("a".into()));
    let (called, took) = stage.timed(copy.call(5)).await;
    assert!(called.as_ref().unwrap_err().to_string().ends_with("; the command may have happened"));
    assert_eq!((brief(called), took), (Err((ErrorKind::TimedOut, MayHaveHappened)), TIMEOUT));
    let (seen, took) = stage.timed(copy.query(|sum| sum.0)).await;
    assert_eq!((brief(seen), took), (Err((ErrorKind::TimedOut, DidNotHappen)), TIMEOUT));
    let stale = copy.query_stale(|sum| sum.0).await.unwrap();
    assert_eq!((stale.value, stale.offset.0, stale.age), (1, 2, 2 * TIMEOUT));

    stage.change(|world| world.deaf.clear());
    stage.pass(2).await;
    let stale = copy.query_stale(|sum| sum.0).await.unwrap();
    assert!(stale.value == 6 && stale.age <= Duration::from_secs(1), "it asks by itself: {stale:?}");
}

#[tokio::test]
async fn a_cluster_that_is_down_fails_queries_and_stops_no_copy() {
    let (stage, _first) = begun().await;
    stage.change(|world| world.is_down = true);
    let copy = stage.copy::<Plain>("b", MachineOptions::default());
    assert_eq!(brief(stage.at_once(copy.query(|_| ())).await), Err((ErrorKind::Cluster, DidNotHappen)));
    stage.pass(2).await;
    stage.change(|world| world.is_down = false);
    assert_eq!(stage.timed(copy.query(|sum| sum.0)).await.0.unwrap(), 1);
}

#[tokio::test]
async fn a_command_that_is_too_large_is_not_sent() {
    let (stage, copy) = begun().await;
    assert_eq!(brief(stage.at_once(copy.call(1_000_000)).await), Err((ErrorKind::TooLarge, DidNotHappen)));
    assert_eq!(brief(stage.at_once(copy.call(999_999)).await), Ok(1_000_000));
}

#[tokio::test]
async fn calls_that_wait_together_share_batches_and_are_done_with_no_number_that_still_waits() {
    let (stage, copy) = begun().await;
    let sums = stage.at_once(join_all((0..20).map(|_| copy.call(1)))).await;
    assert_eq!(Vec::from_iter(sums.into_iter().map(Result::unwrap)), Vec::from_iter(2..22));
    let sizes = Vec::from_iter(stage.world().logs[0].chunks[2..].iter().map(|chunk| chunk.batch.len()));
    assert!(sizes.len() < 10 && sizes.iter().all(|bytes| *bytes <= BATCH_BYTES), "{sizes:?}");
    stage.at_once(copy.call(1)).await.unwrap();
    assert_eq!(numbers(&stage)[1..], Vec::from_iter((2..22).map(|number| (number, 2)).chain([(22, 22)])));
}

#[tokio::test]
async fn every_copy_repeats_the_answers_to_the_last_64_numbers_of_a_session() {
    let (stage, copy) = begun().await;
    let other = stage.copy::<Plain>("b", MachineOptions::default());
    let sessions = stage.at_once(join_all([copy.open_session(), copy.open_session()])).await;
    let [session, second] = [0, 1].map(|at| sessions[at].clone().unwrap());
    for number in 0..=64 {
        stage.at_once(copy.call_numbered(&1, Some((session, number)))).await.unwrap();
    }
    let forgotten = Err((ErrorKind::Forgotten, MayHaveHappened));
    for (id, answer) in [((session, 1), Ok(3)), ((session, 0), forgotten), ((7, 0), forgotten), ((second, 0), Ok(67))] {
        let twice = stage.at_once(join_all([(); 2].map(|()| other.call_numbered(&1, Some(id))))).await;
        assert_eq!(Vec::from_iter(twice.into_iter().map(brief)), [answer; 2], "{id:?}");
    }
    stage.change(|world| world.failures.push_back(refusal(Reason::InvalidArgument, DidNotHappen)));
    let refused = stage.at_once(copy.call_numbered(&1, Some((second, 1)))).await;
    assert_eq!(brief(refused), Err((ErrorKind::Cluster, MayHaveHappened)), "its caller may have sent it before");
}

#[tokio::test]
async fn a_copy_whose_session_is_forgotten_opens_another() {
    let ((stage, copy), mut batch) = (begun().await, BatchBuilder::new());
    let Unsent { header: (key, text), value, .. } = Unsent::note(&Note::Open { version: 1, salt: 0 });
    (0..SESSIONS_MAX).for_each(|_| push(&mut batch, Some((key, &text)), &value));
    stage.produce(batch);
    assert_eq!(stage.at_once(copy.call(5)).await.unwrap(), 6);
}

#[tokio::test]
async fn any_producer_may_append_a_command_and_what_makes_no_sense_is_passed_over() {
    let ((stage, copy), mut batch) = (begun().await, BatchBuilder::new());
    push(&mut batch, None, b"10");
    push(&mut batch, Some(("trace", "7")), b"100");
    push(&mut batch, None, b"no number");
    push(&mut batch, Some(("balsa.call", "3:2")), b"1000");
    push(&mut batch, Some(("balsa.note", "")), b"1000");
    stage.produce(batch);
    assert_eq!(stage.at_once(copy.query(|sum| sum.0)).await.unwrap(), 111);
}

#[tokio::test]
async fn a_panic_stops_every_copy_and_no_query_sees_what_it_left() {
    let (stage, copy) = begun().await;
    let other = stage.copy::<Plain>("b", MachineOptions::default());
    assert_eq!(brief(stage.at_once(copy.call(13)).await), Err((ErrorKind::Panicked, MayHaveHappened)));
    assert_eq!(stage.at_once(other.stopped()).await.to_string(), "the state machine panicked at offset 2: bad luck");
    stage.pass(1).await;
    let stopped = Err((ErrorKind::Panicked, DidNotHappen));
    assert_eq!(brief(copy.query_stale(|sum| sum.0).await.map(|aged| aged.value)), stopped);
    assert_eq!(brief(stage.at_once(copy.call(1)).await), stopped);
}

#[tokio::test]
async fn a_copy_runs_until_its_last_handle_is_dropped() {
    let (stage, copy) = begun().await;
    let last = copy.clone();
    drop(copy);
    assert_eq!(stage.at_once(last.call(1)).await.unwrap(), 2);
    drop(last);
    stage.pass(11).await;
    assert_eq!(stage.span(Topic::Log), 0..3, "nobody asks for a checkpoint");
}

#[tokio::test]
async fn an_upgrade_is_written_once_and_stops_the_copies_that_do_not_know_it() {
    let stage = Stage::default();
    let old = stage.copy::<Sum<1, 1>>("old", MachineOptions::default());
    stage.at_once(old.call(3)).await.unwrap();
    let new = stage.copy::<Sum<1, 2>>("new", MachineOptions::default().folder("new"));
    assert_eq!(brief(stage.at_once(new.call(500)).await), Err((ErrorKind::NotUnderstood, DidNotHappen)));
    stage.pass(11).await;
    let mut status = new.status().await;
    status.copies.sort();
    assert_eq!((status.version, status.copies), (1, vec![("new".into(), 2), ("old".into(), 1)]));

    let tail = stage.span(Topic::Log).end;
    for _ in 0..2 {
        stage.at_once(new.upgrade()).await.unwrap();
        let status = new.status().await;
        assert_eq!((status.version, status.offset, status.oldest_version_needed), (2, tail + 1, Some(1)));
    }
    let stopped = stage.at_once(old.stopped()).await;
    assert!(stopped.kind() == ErrorKind::Version && stopped.to_string().ends_with("upgrade the program"), "{stopped}");
    assert_eq!(stage.at_once(new.call(500)).await.unwrap(), 506);

    let old_file = stage.world().files.clone();
    let _second = stage.copy::<Sum<1, 2>>("second", MachineOptions::default());
    stage.pass(11).await;
    assert_eq!(new.status().await.oldest_version_needed, Some(2));
    stage.change(|world| world.files = old_file);
    let newest = stage.copy::<Sum<2, 2>>("newest", MachineOptions::default().folder("new"));
    assert_eq!(stage.at_once(newest.query(|sum| sum.0)).await.unwrap(), 506, "it passes over a file of version 1");
}

#[tokio::test]
async fn a_call_that_is_given_up_before_it_leaves_is_not_sent() {
    let (stage, copy) = begun().await;
    assert!(copy.call(5).now_or_never().is_none());
    assert_eq!(stage.at_once(copy.call(1)).await.unwrap(), 2);
}

#[tokio::test]
async fn what_may_have_happened_is_sent_again_after_a_pause_and_a_refusal_that_did_not_is_final() {
    let (stage, copy) = begun().await;
    let fail = |outcome| stage.change(|world| world.failures.push_back(refusal(Reason::TimedOut, outcome)));
    fail(DidNotHappen);
    assert_eq!(brief(stage.at_once(copy.open_session()).await), Err((ErrorKind::Cluster, DidNotHappen)));
    fail(MayHaveHappened);
    let (opened, took) = stage.timed(copy.open_session()).await;
    assert!(opened.is_ok() && took > Duration::ZERO);

    fail(MayHaveHappened);
    stage.change(|world| world.deaf.insert("a".into()));
    let count = async {
        stage.pass(0).await;
        let at_first = numbers(&stage).len();
        stage.pass(1).await;
        stage.change(|world| world.deaf.clear());
        (at_first, numbers(&stage).len())
    };
    let (called, counts) = tokio::join!(copy.call(5), count);
    assert_eq!((brief(called), counts), (Ok(6), (2, 3)));
}

#[tokio::test]
async fn a_refused_call_says_why() {
    let stage = Stage::default();
    let copy = stage.copy::<Sum<1, 1>>("a", MachineOptions::default());
    for (command, why) in [
        (1_000_000, "the command is 7 bytes of JSON; its topic allows 6"),
        (500, "the state machine does not support this command in the active version 1"),
    ] {
        assert_eq!(stage.at_once(copy.call(command)).await.unwrap_err().to_string(), why);
    }
}

#[tokio::test]
async fn an_upgrade_waits_for_its_note_and_writes_no_second_one() {
    let stage = Stage::default();
    stage.at_once(stage.copy::<Sum<1, 1>>("old", MachineOptions::default()).call(1)).await.unwrap();
    let new = stage.copy::<Sum<1, 2>>("new", MachineOptions::default());
    stage.at_once(new.catch_up()).await.unwrap();
    stage.change(|world| world.deaf.insert("new".into()));
    let hears_again = async {
        stage.pass(1).await;
        stage.change(|world| world.deaf.clear());
    };
    tokio::join!(new.upgrade(), hears_again).0.unwrap();
    assert_eq!(stage.entries()[2..], [Entry::Note(Note::Version(2))]);
}

#[tokio::test]
async fn a_large_record_travels_alone_and_smaller_ones_fill_a_batch_to_the_last_byte() {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    let push = |batch: &mut BatchBuilder, bytes| {
        let record = Unsent { header: ("h", String::new()), second_header: None, value: vec![0; bytes].into() };
        crate::machine::writer::push(batch, &record, &*copy.shared.world).unwrap()
    };
    assert!(push(&mut BatchBuilder::new(), 2 * BATCH_BYTES));
    let filled = (0..BATCH_BYTES).filter_map(|bytes| {
        let mut batch = BatchBuilder::new();
        (push(&mut batch, 20) && push(&mut batch, bytes)).then(|| batch.build().len())
    });
    assert_eq!(filled.max(), Some(BATCH_BYTES));
}
