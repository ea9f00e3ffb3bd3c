//! The rules of a mirrored partition.

use super::*;
use crate::partition::tests::{append as local_append, batch, Story};
use crate::partition::{Fence, IdempotencyKey, IdempotentCommand};
use balsa_common::ids::{LogIndex, ProducerId, Term};
use balsa_group::machine::{Command, EntryStamp, StateMachine};
use rand::{rngs::StdRng, Rng};

const LAST: LastBatch = LastBatch { epoch: 3, timestamp: 4 };
const PROMOTE: MirrorCommand = MirrorCommand::Promote { as_of: Revision(9), has_log_time: true };
const BEGIN_TRANSACTION: PartitionCommand =
    PartitionCommand::Transaction(TransactionCommand::Begin { producer: ProducerId(1), epoch: 0, number: 1 });

fn begin(topic: u8, start: u64) -> MirrorCommand {
    MirrorCommand::Begin { source: MirrorSource { cluster: "c".into(), topic: [topic; 16] }, start: Offset(start) }
}

fn append(expected_end: u64, offsets: Range<u64>, skips: bool) -> MirrorCommand {
    let (expected_end, offset) = (Offset(expected_end), Offset(offsets.start));
    let batch = batch::empty_batch(offset..Offset(offsets.end));
    MirrorCommand::Append(MirroredBatch { expected_end, offset, last: LAST, skips, batch })
}

fn report(end: u64, problem: &str, has_diverged: bool) -> MirrorCommand {
    let (end, problem) = (Offset(end), problem.into());
    MirrorCommand::Report(MirrorReport { end, source_end: end.plus(7), lag_ms: 20, has_diverged, problem })
}

fn trim(offset: u64) -> MirrorCommand {
    MirrorCommand::Trim { offset: Offset(offset) }
}

pub fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> MirrorCommand {
    let (end, first) = (partition.tail.0 + u64::from(rng.gen_bool(0.1)), partition.tail.0 + rng.gen_range(0..3));
    match rng.gen_range(0..30) {
        _ if partition.mirror.is_none() => begin(1, rng.gen_range(0..5)),
        0 => PROMOTE,
        1..4 => report(end, ["", "why"][rng.gen_range(0..2)], rng.gen_bool(0.1)),
        4..7 => trim(rng.gen_range(0..200)),
        7..9 => MirrorCommand::Guard { guards: source_of(rng.gen_range(1..40)).partition.guards(), pages: 0 },
        _ => append(end, first..first + rng.gen_range(1..5), rng.gen_bool(0.1)),
    }
}

impl Story {
    fn mirror(&mut self, command: MirrorCommand) -> CommandResult {
        self.run(PartitionCommand::Mirror(command))
    }

    fn state(&self) -> Mirror {
        Mirror::clone(&self.partition.view().mirror.unwrap())
    }

    fn refuses(&mut self, command: MirrorCommand, why: impl Into<Rejection>) {
        let before = self.partition.clone();
        assert_eq!(self.mirror(command), CommandResult::Rejected(why.into()));
        assert_eq!(PartitionMachine { timestamp: before.timestamp, ..self.partition.clone() }, before);
    }
}

/// It has offsets 5 to 9.
fn copying() -> Story {
    let mut story = Story::new();
    story.mirror(begin(1, 0));
    assert_eq!(story.mirror(append(0, 5..10, false)), CommandResult::Appended { offset: Offset(5), count: 5 });
    story
}

/// A fence, and a named session with this many records.
fn source_of(records: u32) -> Story {
    let mut source = Story::new();
    source.run(PartitionCommand::RaiseFence(Fence { name: "f".into(), token: records.into() }));
    let producer = source.open(Some("s"));
    source.append(Some(producer), records);
    source
}

#[test]
fn a_session_is_copied_only_with_its_records_and_guards_never_go_back() {
    let mut story = copying();
    let mut guard = |records| {
        story.mirror(MirrorCommand::Guard { guards: source_of(records).partition.guards(), pages: 0 });
        assert_eq!(PartitionMachine::restore(&story.partition.snapshot()).as_ref(), Ok(&story.partition));
        let guards = story.partition.guards();
        (guards.fences["f"], Vec::from_iter(guards.offsets().iter().map(|offset| offset.0)))
    };
    assert_eq!(guard(11), (11, vec![]), "the copy ends at 10");
    assert_eq!(guard(8), (11, vec![8]));
    assert_eq!(guard(10), (11, vec![10]));
    assert_eq!(guard(9), (11, vec![10]));
    story.mirror(PROMOTE);
    story.refuses(
        MirrorCommand::Guard { guards: source_of(12).partition.guards(), pages: 0 },
        MirrorRejection::Promoted,
    );
}

#[test]
fn only_changed_guards_need_to_be_sent_again() {
    let [old, new] = [3, 4].map(|records| source_of(records).partition.guards());
    assert!(old.without(&old).is_empty());
    assert_eq!(new.without(&old), new);
    let mut taken = new.clone();
    taken.cut_at(Offset(3));
    let rest = new.without(&taken);
    assert!(rest.fences.is_empty() && rest.offsets() == new.offsets());
}

#[test]
fn guards_have_their_golden_bytes_and_need_level_7() {
    let (number, count) = (3_u64.to_le_bytes(), |count: u32| count.to_le_bytes());
    let fences = [&count(1)[..], &[1, 0, b'f'], &number].concat();
    let sessions = [&count(1)[..], &[1, 0, b's'], &number, &number, &[0; 9]].concat();
    let encoded = MirrorCommand::Guard { guards: source_of(3).partition.guards(), pages: 0 }.encoded();
    assert_eq!(encoded, [&[38][..], &[0; 8], &fences, &sessions, &[0; 16]].concat());
    assert_eq!(PartitionCommand::level_of(&encoded), Some(Level(7)));
    assert!((9..encoded.len()).all(|end| Guards::decode(&encoded.slice(9..end)).is_err()));
}

#[test]
fn a_batch_is_appended_once_and_only_after_the_end() {
    let mut story = copying();
    story.refuses(append(0, 5..10, false), Rejection::WrongExpectedOffset { expected: Offset(0), tail: Offset(10) });
    story.refuses(append(10, 9..12, false), Rejection::Malformed);
    let last = i64::MAX as u64;
    story.refuses(append(10, last..last + 1, false), Bound::Offsets.reached(last));
    story.mirror(append(10, 10..11, false));
    story.mirror(append(11, last - 1..last, false));
    assert_eq!((story.partition.tail, story.state().last), (Offset(last), LAST));
}

#[test]
fn only_an_unused_partition_becomes_a_copy_and_of_one_source() {
    for used in [PartitionCommand::Append(local_append(None, 1)), BEGIN_TRANSACTION] {
        let mut story = Story::new();
        story.refuses(append(0, 0..1, false), MirrorRejection::NotACopy);
        story.run(used);
        story.refuses(begin(1, 0), MirrorRejection::NotACopy);
    }
    let mut story = copying();
    assert_eq!(story.mirror(begin(1, 8)), CommandResult::Done { value: 10, extra: 0 });
    story.refuses(begin(2, 0), MirrorRejection::NotACopy);
}

#[test]
fn nothing_else_appends_or_expires_records_before_the_promotion() {
    let (mut story, batch) = (copying(), batch(None, 1));
    let before = story.partition.clone();
    for command in [
        PartitionCommand::Append(local_append(None, 1)),
        PartitionCommand::Produce { batch: batch.clone() },
        PartitionCommand::ProduceOn { batch: batch.clone() },
        PartitionCommand::Idempotent(IdempotentCommand::Append(IdempotencyKey([0; 16]), batch.clone())),
        PartitionCommand::Transaction(TransactionCommand::Produce {
            batch: batch::in_transaction(&batch, (ProducerId(1), 0), 0),
        }),
        PartitionCommand::LetGo { as_of: Revision(1), offset: Offset(7) },
    ] {
        assert_eq!(story.run(command), CommandResult::Rejected(MirrorRejection::ReadOnly.into()));
    }
    let set_type = PartitionCommand::SetTimestampType { as_of: Revision(1), was_log_time: true, has_log_time: true };
    for ignored in [BEGIN_TRANSACTION, set_type] {
        assert_eq!(story.run(ignored), CommandResult::Done { value: 0, extra: 0 });
    }
    assert!(story.partition == before && before.view().is_read_only());
    story.mirror(PROMOTE);
    assert_eq!(story.append(None, 1), CommandResult::Appended { offset: Offset(10), count: 1 });
    for state in [&before, &story.partition] {
        assert_eq!(PartitionMachine::restore(&state.snapshot()).as_ref(), Ok(state));
    }
    let view = story.partition.view();
    assert!(!view.is_read_only() && story.state().end == Offset(10));
    assert_eq!([9, 10].map(|at| view.timestamp_types.as_ref().unwrap().has_log_time(Offset(at))), [false, true]);
}

#[test]
fn a_mirror_changes_nothing_after_a_promotion_or_divergence() {
    for (mut story, ending, why) in [
        (copying(), PROMOTE, MirrorRejection::Promoted),
        (Story::new(), PROMOTE, MirrorRejection::Promoted),
        (copying(), report(10, "truncated", true), MirrorRejection::Diverged),
    ] {
        story.mirror(ending);
        assert_eq!(PartitionMachine::restore(&story.partition.snapshot()).as_ref(), Ok(&story.partition));
        assert_eq!(story.state().is_read_only(), why == MirrorRejection::Diverged);
        for command in [begin(1, 0), append(10, 10..11, false), report(10, "", false), trim(7)] {
            story.refuses(command, why);
        }
    }
}

#[test]
fn offsets_count_as_missed_only_if_the_source_had_them_when_the_copy_began() {
    let mut story = Story::new();
    story.mirror(begin(1, 5));
    assert_eq!(story.state().last, LastBatch { epoch: -1, timestamp: -1 });
    for (end, offsets, skips, missed, count) in [
        (0, 2..3, true, 5..5, 0),
        (3, 7..8, true, 5..8, 3),
        (8, 10..12, false, 5..8, 3),
        (12, 19..20, true, 12..20, 11),
    ] {
        story.mirror(append(end, offsets, skips));
        let state = story.state();
        assert_eq!((state.missed.start.0..state.missed.end.0, state.missed_offsets), (missed, count));
    }
    for (offset, start) in [(11, 11), (3, 11), (99, 20)] {
        story.mirror(trim(offset));
        assert_eq!(story.partition.start, Offset(start));
    }
}

#[test]
fn a_report_counts_at_its_end_and_a_problem_keeps_the_lag() {
    let mut story = copying();
    story.wait(100);
    story.refuses(report(9, "", false), Rejection::WrongExpectedOffset { expected: Offset(9), tail: Offset(10) });
    for (problem, source_end, complete_at) in [("why", 0, 50), ("", 17, 130)] {
        story.mirror(report(10, problem, false));
        let state = story.state();
        assert_eq!((&*state.problem, state.source_end.0, state.complete_at.0), (problem, source_end, complete_at));
    }
}

#[test]
fn the_formats_have_their_golden_bytes_and_need_level_5() {
    let number = |number: u64| number.to_le_bytes();
    let (source, last) = ([&[1, 0, b'c'][..], &[1; 16]].concat(), [&[3, 0, 0, 0][..], &number(4)].concat());
    let header = [&[29][..], &number(10), &number(12), &last, &[1]].concat();
    for (command, golden) in [
        (append(10, 12..13, true), header.clone()),
        (begin(1, 5), [&[30, 1][..], &source, &number(5)].concat()),
        (report(1, "p", true), [&[30, 2][..], &number(1), &number(8), &number(20), &[1, 1, 0, b'p']].concat()),
        (trim(6), [&[30, 3][..], &number(6)].concat()),
        (PROMOTE, [&[30, 4][..], &number(9), &[1]].concat()),
    ] {
        let encoded = command.encoded();
        assert_eq!(encoded[..golden.len()], golden);
        assert_eq!(PartitionCommand::level_of(&encoded), Some(Level(5)));
    }
    let mut partition = copying().partition;
    let (snapshot, numbers) = (partition.snapshot(), [10, 0, 50, 0, 0, 0].map(number).concat());
    assert!(
        snapshot.starts_with(&[10, 4]) && snapshot.ends_with(&[&[1][..], &source, &last, &numbers, &[0, 0]].concat())
    );
    assert_eq!(PartitionMachine::level_of_snapshot(&snapshot), Level(5));
    let place = EntryStamp { index: LogIndex(9), term: Term(1), timestamp: TimestampMs(50) };
    assert_eq!(partition.apply(place, &append(10, 12..13, true).encoded()).batch_at, Some(header.len() as u32));
    partition.tail = Offset(14);
    assert!(PartitionMachine::restore(&partition.snapshot()).is_err(), "only the mirror has appended");
}
