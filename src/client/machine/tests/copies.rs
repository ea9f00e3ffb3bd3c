//! What copies do among themselves: checkpoints, verdicts, shared snapshots, trims, and where a copy begins.

use super::stage::{refusal, Biased, Plain, Stage, TOPIC_ID};
use crate::machine::record::{Entry, Note, Unsent};
use crate::machine::sessions::SESSIONS_MAX;
use crate::machine::snapshot::{Head, Snapshot};
use crate::machine::surroundings::Topic;
use crate::machine::{ErrorKind, Machine, MachineOptions};
use crate::{Outcome, Reason};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::Offset;
use bytes::Bytes;
use std::path::Path;
use std::time::Duration;

/// The first checkpoint, behind a session and a command.
const FIRST: u64 = 2;

fn in_folder(name: &str) -> MachineOptions {
    MachineOptions::default().folder(name)
}

fn trimming(options: MachineOptions) -> MachineOptions {
    options.trim_log(Duration::from_secs(60))
}

/// Copies `a` and `b`, whose sum is 1.
async fn pair(a: MachineOptions, b: MachineOptions) -> (Stage, [Machine<Plain>; 2]) {
    let stage = Stage::default();
    let copies = [stage.copy::<Plain>("a", a), stage.copy("b", b)];
    stage.at_once(copies[0].call(1)).await.unwrap();
    (stage, copies)
}

async fn sum_of<const MORE: u64>(stage: &Stage, copy: &Machine<Biased<MORE>>) -> Result<u64, ErrorKind> {
    stage.timed(copy.query(|sum| sum.0)).await.0.map_err(|error| error.kind())
}

fn file_in(stage: &Stage, folder: &str) -> Option<Bytes> {
    stage.world().files.get(Path::new(folder)).cloned()
}

#[tokio::test]
async fn copies_take_a_checkpoint_in_their_interval_and_only_while_the_state_changes() {
    let every = MachineOptions::default().checkpoint_every(Duration::from_secs(4));
    for (options, seconds) in [(MachineOptions::default(), 10), (every, 4)] {
        let (stage, [a, b]) = pair(options.clone(), options).await;
        stage.pass(seconds - 1).await;
        assert_eq!((a.status().await.agreed_at, a.status().await.oldest_version_needed), (None, None));
        stage.pass(1).await;
        let (status, tail) = (b.status().await, stage.span(Topic::Log).end);
        assert_eq!((&*status.copy, status.offset, status.copies.len()), ("b", tail, 2));
        assert_eq!((status.agreed_at, status.disputed_at, status.trouble), (Some(FIRST), None, None));

        stage.at_once(a.call(1)).await.unwrap();
        stage.pass(seconds - 1).await;
        assert_eq!(a.status().await.agreed_at, Some(FIRST));
        stage.pass(1).await;
        assert_eq!(a.status().await.agreed_at, Some(tail + 1));
        let span = stage.span(Topic::Log);
        stage.pass(3 * seconds).await;
        assert_eq!(stage.span(Topic::Log), span);
    }
}

#[tokio::test]
async fn one_copy_shares_what_two_agree_on_and_by_default_only_older_snapshots_go() {
    let (stage, [a, _b]) = pair(in_folder("a"), in_folder("b")).await;
    stage.pass(11).await;
    let pieces = stage.span(Topic::Snapshots).end;
    assert_eq!(stage.shared(), [0]);
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(12).await;
    assert_eq!(stage.shared(), [0, pieces]);
    assert_eq!((stage.span(Topic::Log).start, stage.span(Topic::Snapshots).start), (0, pieces));
}

#[tokio::test]
async fn nothing_is_shared_by_a_copy_alone_or_by_copies_that_are_told_not_to() {
    let silent = |name| trimming(in_folder(name)).share_snapshots(false);
    let (stage, [a, _b]) = pair(silent("a"), silent("b")).await;
    stage.pass(75).await;
    assert_eq!(a.status().await.agreed_at, Some(FIRST));
    assert_eq!((stage.span(Topic::Snapshots), stage.span(Topic::Log).start), (0..0, 0));

    let (stage, [a, b]) = pair(in_folder("a"), in_folder("b")).await;
    drop(b);
    stage.pass(12).await;
    assert_eq!((a.status().await.copies.len(), stage.span(Topic::Snapshots)), (1, 0..0));
}

#[tokio::test]
async fn the_log_is_trimmed_below_a_snapshot_that_is_old_enough_and_snapshots_are_shared_twice_in_that_time() {
    let (stage, [a, _b]) = pair(trimming(in_folder("a")), trimming(in_folder("b"))).await;
    let mut shared = Vec::new();
    for _ in 0..3 {
        stage.pass(23).await;
        shared.push(stage.shared().len());
        stage.at_once(a.call(1)).await.unwrap();
    }
    assert_eq!((shared, stage.span(Topic::Log).start), (vec![1, 2, 2], 0), "the first one is 59 seconds old");
    stage.pass(3).await;
    assert_eq!((stage.span(Topic::Log).start, stage.span(Topic::Snapshots).start), (FIRST, 0));
    stage.pass(31).await;
    assert!(stage.span(Topic::Log).start > FIRST);
    assert_eq!(stage.span(Topic::Snapshots).start, stage.shared()[1]);
    assert_eq!(sum_of(&stage, &stage.copy::<Plain>("new", MachineOptions::default())).await, Ok(4));
}

#[tokio::test]
async fn the_log_stays_until_a_second_copy_has_the_snapshot_in_its_folder() {
    let (stage, _copies) = pair(trimming(in_folder("a")), trimming(MachineOptions::default())).await;
    stage.pass(75).await;
    assert_eq!((stage.shared(), stage.span(Topic::Log).start), (vec![0], 0));
    let _third = stage.copy::<Plain>("c", in_folder("c"));
    stage.pass(2).await;
    assert_eq!(stage.span(Topic::Log).start, FIRST);
}

#[tokio::test]
async fn a_copy_whose_disk_is_full_is_compared_all_the_same_says_so_and_tries_again() {
    let (stage, [_a, b]) = pair(trimming(in_folder("a")), trimming(in_folder("b"))).await;
    stage.change(|world| world.full.insert("b".into()));
    stage.pass(75).await;
    let status = b.status().await;
    assert_eq!(status.trouble.as_deref(), Some("cannot save the snapshot: the disk is full"));
    assert_eq!((status.agreed_at, stage.span(Topic::Log).start), (Some(FIRST), 0));
    let span = stage.span(Topic::Log);
    stage.pass(2).await;
    stage.change(|world| world.full.clear());
    stage.pass(2).await;
    assert_eq!((b.status().await.trouble, file_in(&stage, "b")), (None, file_in(&stage, "a")));
    stage.change(|world| world.files.clear());
    stage.pass(2).await;
    assert_eq!((stage.span(Topic::Log), file_in(&stage, "b")), (span, None), "it is reported and written once");
}

#[tokio::test]
async fn a_dispute_stops_the_machine_until_a_copy_with_a_folder_settles_it() {
    let stage = Stage::default();
    let (a, b) = (stage.copy::<Plain>("a", in_folder("a")), stage.copy::<Biased<1>>("b", in_folder("b")));
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(11).await;
    let (wrong, tail) = (file_in(&stage, "b").unwrap(), stage.span(Topic::Log).end);
    let _without_folder = stage.copy::<Plain>("late", MachineOptions::default());
    let (called, took) = stage.timed(a.call(1)).await;
    let refused = called.unwrap_err();
    assert_eq!((refused.kind(), refused.outcome(), took.as_secs()), (ErrorKind::Disputed, Outcome::DidNotHappen, 3));
    let (queried, took) = stage.timed(b.query(|_| ())).await;
    assert_eq!((queried.unwrap_err().kind(), took.as_secs()), (ErrorKind::Disputed, 3));
    assert_eq!(a.query_stale(|_| ()).await.unwrap_err().kind(), ErrorKind::Disputed);
    assert_eq!(stage.timed(a.begin_version(2)).await.0.unwrap_err().kind(), ErrorKind::Disputed);
    assert_eq!((a.status().await.disputed_at, stage.span(Topic::Log).end), (Some(FIRST), tail));
    let numbered = stage.timed(a.call_numbered(&1, Some((3, 9)))).await.0.unwrap_err();
    assert_eq!((numbered.kind(), numbered.outcome()), (ErrorKind::Disputed, Outcome::DidNotHappen), "the log says so");

    let third = async {
        stage.pass(2).await;
        let _c = stage.copy::<Plain>("c", in_folder("c"));
        stage.pass(2).await;
    };
    let (called, ()) = tokio::join!(a.call(1), third);
    assert_eq!(called.unwrap(), 2, "a call waits for that");
    let verdict = stage.at_once(b.stopped()).await;
    assert_eq!(verdict.kind(), ErrorKind::Differs);
    assert!(verdict.to_string().starts_with("copy b diverged at offset 2 from a and c, which agree"), "{verdict}");
    assert_eq!((file_in(&stage, "b"), stage.world().evidence.get(&FIRST)), (None, Some(&wrong)));
    stage.pass(1).await;
    let again = stage.copy::<Biased<1>>("b", in_folder("b"));
    assert_eq!(sum_of(&stage, &again).await, Ok(2), "it begins from their state; its own would be 4");
}

#[tokio::test]
async fn copies_under_one_name_are_compared_and_a_copy_that_starts_again_is_not_compared_with_itself() {
    let stage = Stage::default();
    let first = stage.copy::<Plain>("a", in_folder("a"));
    stage.at_once(first.call(1)).await.unwrap();
    stage.pass(11).await;
    drop(first);
    let again = stage.copy::<Plain>("a", in_folder("a"));
    stage.pass(2).await;
    let status = again.status().await;
    assert_eq!((&*status.copy, status.copies.len(), status.agreed_at), ("a", 1, None));

    let _clone = stage.copy::<Plain>("a", in_folder("clone"));
    stage.pass(1).await;
    stage.at_once(again.call(1)).await.unwrap();
    stage.pass(12).await;
    let status = again.status().await;
    assert!(status.copies.len() == 2 && status.agreed_at > Some(FIRST), "{status:?}");
}

#[tokio::test]
async fn a_copy_that_a_trim_overtakes_jumps_to_a_snapshot_and_finds_its_answer_there() {
    let hasty = |name| in_folder(name).trim_log(Duration::from_secs(1));
    let (stage, _copies) = pair(hasty("a"), hasty("b")).await;
    let slow = stage.copy::<Plain>("slow", MachineOptions::default());
    stage.at_once(slow.call(1)).await.unwrap();
    stage.change(|world| world.deaf.insert("slow".into()));
    let overtaken = async {
        stage.pass(15).await;
        assert_eq!(stage.span(Topic::Log).start, 5);
        stage.change(|world| world.deaf.clear());
        stage.pass(1).await;
    };
    let call = async {
        tokio::select! {
            biased;
            called = slow.call(5) => called,
            () = overtaken => panic!("it is not answered"),
        }
    };
    assert_eq!((call.await.unwrap(), sum_of(&stage, &slow).await), (7, Ok(7)));
}

#[tokio::test]
async fn a_copy_begins_from_its_file_only_if_that_is_whole_and_its_checkpoint_is_in_this_log() {
    let stage = Stage::default();
    let first = stage.copy::<Plain>("a", in_folder("a"));
    stage.at_once(first.call(1)).await.unwrap();
    stage.pass(11).await;
    drop(first);
    let taken = Snapshot::from_file(&file_in(&stage, "a").unwrap()).unwrap();
    let file = |topic, offset, time| Snapshot::of(Head::new(topic, offset, time, 1), taken.parts().0, b"77").to_file();
    let (time, fitting) = (taken.head.time, file(TOPIC_ID, FIRST, taken.head.time));
    for (what, file, start, sum) in [
        ("it fits", fitting.clone(), 0, Ok(77)),
        ("it is cut", fitting[..fitting.len() - 1].to_vec(), 0, Ok(1)),
        ("another topic", file("another id", FIRST, time), 0, Ok(1)),
        ("another time", file(TOPIC_ID, FIRST, time + 1), 0, Ok(1)),
        ("no checkpoint", file(TOPIC_ID, FIRST + 1, time), 0, Ok(1)),
        ("the log ends there", file(TOPIC_ID, stage.span(Topic::Log).end, time), 0, Ok(1)),
        ("the log begins there", fitting.clone(), FIRST, Ok(77)),
        ("the log begins later", fitting.clone(), FIRST + 1, Err(ErrorKind::Snapshot)),
    ] {
        stage.pass(0).await;
        stage.change(|world| {
            world.logs[0].start = Offset(start);
            world.files.insert("a".into(), file.into());
        });
        assert_eq!(sum_of(&stage, &stage.copy::<Plain>("a", in_folder("a"))).await, sum, "{what}");
    }
}

#[tokio::test]
async fn a_new_copy_begins_from_the_newest_shared_snapshot_that_is_whole() {
    let keeping = |name| in_folder(name).trim_log(Duration::from_secs(20));
    let (stage, [a, b]) = pair(keeping("a"), keeping("b")).await;
    stage.pass(11).await;
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(12).await;
    drop((a, b));
    assert_eq!((stage.shared().len(), stage.span(Topic::Snapshots).start), (2, 0));
    // Each command that such a copy applies itself shows in its sum.
    assert_eq!(sum_of(&stage, &stage.copy::<Biased<10>>("c", MachineOptions::default())).await, Ok(2));
    stage.change(|world| world.logs[1].chunks.pop());
    let older = stage.copy::<Biased<10>>("d", MachineOptions::default());
    assert_eq!(stage.at_once(older.stopped()).await.kind(), ErrorKind::Differs, "it has applied the second one");
}

#[tokio::test]
async fn a_late_copy_without_a_folder_confirms_one_that_was_alone() {
    let (stage, [a, b]) = pair(in_folder("a"), in_folder("b")).await;
    drop(b);
    stage.pass(11).await;
    let _late = stage.copy::<Plain>("late", MachineOptions::default());
    stage.pass(2).await;
    assert_eq!(a.status().await.agreed_at, Some(FIRST));
}

#[tokio::test]
async fn a_snapshot_that_never_came_into_two_folders_holds_up_no_later_trim() {
    let (stage, [a, _b]) = pair(trimming(in_folder("a")), trimming(MachineOptions::default())).await;
    stage.pass(11).await;
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(35).await;
    // It leaves the trim to those that have seen the first snapshot.
    let _third = stage.copy::<Plain>("c", in_folder("c"));
    stage.pass(60).await;
    assert_eq!((stage.shared().len(), Some(stage.span(Topic::Log).start)), (2, a.status().await.agreed_at));
}

/// The call is applied, its session is forgotten, and the copy sees neither. Then a late repetition of the call is refused.
#[tokio::test]
async fn a_copy_that_has_jumped_over_its_call_does_not_take_a_forgotten_session_for_proof_that_nothing_happened() {
    let hasty = |name| in_folder(name).trim_log(Duration::from_secs(1));
    let (stage, [a, _b]) = pair(hasty("a"), hasty("b")).await;
    let slow = stage.copy::<Plain>("slow", MachineOptions::default());
    stage.at_once(slow.call(1)).await.unwrap();
    stage.change(|world| world.deaf.insert("slow".into()));
    let produce = |Unsent { header: (key, text), value, .. }: Unsent, times| {
        let (mut batch, headers) = (BatchBuilder::new(), [(key, Some(text.as_bytes()))]);
        let record = RecordRef { value: Some(&value), headers: &headers, ..RecordRef::default() };
        (0..times).for_each(|_| batch.push(record).unwrap());
        stage.produce(batch);
    };
    let overtaken = async {
        stage.pass(1).await;
        let Some(Entry::Command { call: Some(call), json }) = stage.entries().pop() else { panic!("it is the last") };
        produce(Unsent::note(&Note::Open { version: 1, salt: 0 }), SESSIONS_MAX);
        stage.pass(14).await;
        assert!(stage.span(Topic::Log).start > SESSIONS_MAX as u64);
        produce(Unsent::command(call, json), 1);
        stage.change(|world| world.deaf.clear());
        stage.pass(14).await;
    };
    let error = tokio::join!(slow.call(5), overtaken).0.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Forgotten, Outcome::MayHaveHappened));
    assert_eq!(sum_of(&stage, &a).await, Ok(7));
}

#[tokio::test]
async fn a_late_copy_without_a_folder_is_compared_with_what_two_have_agreed_on() {
    let (stage, [a, _b]) = pair(in_folder("a"), in_folder("b")).await;
    stage.pass(11).await;
    let _late = stage.copy::<Plain>("late", MachineOptions::default());
    stage.pass(2).await;
    assert_eq!(a.status().await.copies.len(), 3);
}

#[tokio::test]
async fn a_copy_without_a_folder_settles_a_dispute_if_it_ran_before_the_checkpoint() {
    let stage = Stage::default();
    let (a, b) = (stage.copy::<Plain>("a", in_folder("a")), stage.copy::<Biased<1>>("b", in_folder("b")));
    let _slow = stage.copy::<Plain>("slow", MachineOptions::default());
    stage.at_once(a.call(1)).await.unwrap();
    stage.pass(2).await;
    stage.change(|world| world.deaf.insert("slow".into()));
    stage.pass(10).await;
    assert_eq!(a.status().await.disputed_at, Some(FIRST));
    stage.change(|world| world.deaf.clear());
    stage.pass(2).await;
    assert_eq!(
        (a.status().await.agreed_at, stage.at_once(b.stopped()).await.kind()),
        (Some(FIRST), ErrorKind::Differs)
    );
}

#[tokio::test]
async fn a_copy_whose_read_fails_for_the_moment_goes_on_where_it_was() {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    stage.at_once(copy.call(1)).await.unwrap();
    let jumps = copy.shared.progress.borrow().jumps;
    stage.change(|world| world.read_failure = Some(refusal(Reason::NoLeader, Outcome::DidNotHappen)));
    assert_eq!(stage.timed(copy.call(2)).await.0.unwrap(), 3);
    assert!(stage.world().read_failure.is_none() && copy.shared.progress.borrow().jumps == jumps);
}

#[tokio::test]
async fn answers_are_kept_neither_for_a_call_that_has_returned_nor_behind_one_that_has_failed() {
    let stage = Stage::default();
    let copy = stage.copy::<Plain>("a", MachineOptions::default());
    stage.at_once(copy.call(1)).await.unwrap();
    stage.change(|world| world.failures.push_back(refusal(Reason::InvalidArgument, Outcome::DidNotHappen)));
    stage.at_once(copy.call(2)).await.unwrap_err();
    stage.at_once(copy.call(3)).await.unwrap();
    let call_of = |entry| match entry {
        Entry::Command { call, .. } => call,
        _ => None,
    };
    let calls = Vec::from_iter(stage.entries().into_iter().filter_map(call_of));
    assert_eq!(Vec::from_iter(calls.iter().map(|call| (call.id.number, call.done_below))), [(1, 1), (3, 3)]);
    let applier = copy.shared.applier.lock().await;
    assert_eq!([0, 1].map(|at| applier.books.sessions.known(calls[at].id).is_some()), [false, true]);
}
