//! The rules of passes, pieces and tombstones.

use super::*;
use crate::machine::Machine;
use crate::partition::tests::{append, batch};
use crate::partition::{PartitionCommand, PartitionSettings};
use balsa_common::ids::{GroupId, Term};
use balsa_group::entry;
use balsa_group::machine::{Command, EntryStamp, StateMachine};
use balsa_storage::segments::ReadBatch;
use rand::rngs::StdRng;
use rand::Rng;

const DAY: u64 = 24;

fn record_at(offset: u64) -> ReadBatch {
    let mut stamped = batch(None, 1).to_vec();
    balsa_batch::stamp(&mut stamped, Offset(offset), Term(1));
    ReadBatch::of(stamped.into(), TimestampMs(offset), !offset).unwrap()
}

fn begin(through: u64) -> Begin {
    let (as_of, planned_at, erasure) = (Revision(5), LogIndex::ZERO, Erasure::default());
    Begin { as_of, planned_at, through: Offset(through), delete_retention_ms: DAY, erasure }
}

fn keep(pass: u64, offsets: Range<u64>, survivors: &[u64]) -> PartitionCommand {
    let (from, to, batches) = (Offset(offsets.start), Offset(offsets.end), survivors.iter().copied().map(record_at));
    let keep = Keep { pass, from, to, saved_bytes: 100, has_tombstones: true, batches: batches.collect() };
    PartitionCommand::Compaction(CompactionCommand::Keep(keep))
}

/// For the conformance suite.
pub fn random_command(rng: &mut StdRng, partition: &PartitionMachine) -> PartitionCommand {
    let offset = rng.gen_range(0..=partition.tail.0 + 1);
    PartitionCommand::Compaction(match partition.compaction.as_ref().and_then(|compaction| compaction.pass) {
        Some(Pass { number, cursor: Offset(from), through, .. }) if rng.gen_bool(0.8) => {
            let to = through.0.min(from + rng.gen_range(0..20));
            return keep(number, from..to, &Vec::from_iter((from..to).filter(|_| rng.gen_bool(0.2))));
        }
        _ if rng.gen_bool(0.1) => CompactionCommand::Request,
        _ if rng.gen_bool(0.1) => CompactionCommand::Pause { as_of: Revision(rng.gen_range(0..20)) },
        _ if rng.gen_bool(0.1) => CompactionCommand::Defer { planned_at: LogIndex(offset), below: Offset(offset) },
        Some(_) if rng.gen() => {
            CompactionCommand::Resume { as_of: Revision(rng.gen_range(0..40)), delete_retention_ms: offset }
        }
        _ if rng.gen_bool(0.1) => CompactionCommand::Forget { index: LogIndex(offset), offset: Offset(offset) },
        _ => CompactionCommand::Begin(Begin { as_of: Revision(rng.gen_range(0..40)), ..begin(offset) }),
    })
}

struct Story {
    partition: PartitionMachine,
    index: LogIndex,
    term: Term,
    now: u64,
}

impl Story {
    /// A partition with 100 records.
    fn new() -> Story {
        let partition = PartitionMachine::new(PartitionSettings::new(GroupId(4)));
        let mut story = Story { partition, index: LogIndex(1), term: Term(1), now: 1_000 };
        story.apply(PartitionCommand::Append(append(None, 100)));
        story
    }

    /// The value of the result, unless the command is rejected.
    fn apply(&mut self, command: PartitionCommand) -> Option<u64> {
        self.index = self.index.next();
        let place = EntryStamp { index: self.index, term: self.term, timestamp: TimestampMs(self.now) };
        let before = self.partition.compaction.clone();
        let result = self.partition.apply(place, &command.encode()).result;
        assert_eq!(PartitionMachine::restore(&self.partition.snapshot()).as_ref(), Ok(&self.partition));
        match result {
            CommandResult::Done { value, .. } => return Some(value),
            CommandResult::Rejected(_) => assert_eq!(self.partition.compaction, before),
            _ => {}
        }
        None
    }

    fn begin(&mut self, begin: Begin) -> Option<u64> {
        self.apply(PartitionCommand::Compaction(CompactionCommand::Begin(begin)))
    }

    /// A whole pass in one piece. Returns its tombstone horizon.
    fn pass(&mut self, through: u64, survivors: &[u64]) -> u64 {
        let number = self.begin(begin(through)).unwrap();
        let horizon = self.state().pass.unwrap().horizon;
        assert_eq!(self.apply(keep(number, 0..through, survivors)), Some(through));
        horizon.0
    }

    fn state(&self) -> Arc<Compaction> {
        self.partition.view().compaction.unwrap()
    }

    fn pieces(&self) -> Vec<(u64, u64)> {
        self.state().pieces().iter().map(|piece| (piece.first.0, piece.end.0)).collect()
    }
}

#[test]
fn a_pass_frees_the_original_entries_and_leaves_the_readers_start() {
    let mut story = Story::new();
    story.pass(100, &[7, 99]);
    let (view, piece) = (story.partition.view(), story.index);
    assert_eq!(view.start..view.tail, Offset(0)..Offset(100));
    assert!(view.needed().is_after(LogIndex(piece.0 - 1), Offset(100)));
    assert!(!view.needed().is_after(piece, Offset(100)), "an idle partition keeps its pieces");
    assert_eq!(story.partition.needed(), view.needed());
    assert_eq!(story.partition.readable_from(Offset(100)), Offset(0));
    assert_eq!([story.state().records(), story.state().bytes(), story.state().saved_bytes], [2, 2 * 61, 100]);
    assert_eq!(PartitionMachine::level_of_snapshot(&story.partition.snapshot()), Level(4));
}

#[test]
fn a_piece_is_needed_until_all_of_it_is_replaced() {
    let mut story = Story::new();
    story.pass(50, &[7, 20, 49]);
    let (old, pass) = (story.index, story.begin(begin(100)).unwrap());
    story.apply(keep(pass, 0..20, &[7]));
    let new = story.index;
    assert_eq!(story.pieces(), [(7, 8), (20, 50)]);
    assert_eq!([7, 8, 50].map(|from| story.state().pieces_from(Offset(from)).len()), [2, 1, 0]);
    assert_eq!(story.partition.needed(), Needed { index: old, ..Offset(50).into() });
    story.apply(keep(pass, 20..60, &[]));
    assert_eq!(story.partition.needed(), Needed { index: new, ..Offset(60).into() });
}

#[test]
fn a_piece_counts_only_at_the_cursor_of_its_pass() {
    let mut story = Story::new();
    let (replaced, pass) = (story.begin(begin(50)).unwrap(), story.begin(begin(60)).unwrap());
    assert_eq!(story.apply(keep(pass, 0..10, &[3])), Some(10));
    for (wrong, why) in [
        (keep(replaced, 10..20, &[]), "another pass"),
        (keep(pass, 0..10, &[3]), "a duplicate"),
        (keep(pass, 11..20, &[]), "skips an offset"),
        (keep(pass, 10..61, &[]), "beyond the pass"),
        (keep(pass, 10..20, &[9]), "a record before its range"),
        (keep(pass, 10..20, &[20]), "a record after its range"),
        (keep(pass, 10..20, &[12, 12]), "a record twice"),
    ] {
        assert_eq!(story.apply(wrong), None, "{why}");
    }
    assert_eq!([9, 10, 100, 101].map(|through| story.begin(begin(through)).is_some()), [false, true, true, false]);
}

#[test]
fn newer_settings_cancel_a_pass() {
    let mut story = Story::new();
    story.apply(PartitionCommand::HoldSettings { as_of: Revision(5) });
    let pass = story.begin(begin(100)).unwrap();
    story.apply(PartitionCommand::HoldSettings { as_of: Revision(5) });
    assert_eq!(story.apply(keep(pass, 0..10, &[3])), Some(10));
    story.apply(PartitionCommand::HoldSettings { as_of: Revision(6) });
    assert_eq!(story.apply(keep(pass, 10..20, &[])), None);
    assert_eq!(story.begin(begin(100)), None);
    assert_eq!(story.pieces(), [(3, 4)]);
}

#[test]
fn newer_settings_pause_a_pass_until_the_leader_resumes_it_under_them() {
    let mut story = Story::new();
    let pause = |as_of| PartitionCommand::Compaction(CompactionCommand::Pause { as_of: Revision(as_of) });
    let resume = |as_of| {
        PartitionCommand::Compaction(CompactionCommand::Resume { as_of: Revision(as_of), delete_retention_ms: DAY })
    };
    assert_eq!((story.apply(pause(4)), story.partition.view().compaction), (Some(4), None));
    let old = story.begin(begin(100)).unwrap();
    story.apply(pause(5));
    assert_eq!(
        [story.apply(resume(5)), story.apply(keep(old, 0..10, &[3]))],
        [None, Some(10)],
        "it has those settings"
    );
    story.apply(pause(6));
    assert_eq!([keep(old, 10..20, &[]), resume(5)].map(|command| story.apply(command)), [None, None]);
    let new = story.apply(resume(6)).unwrap();
    assert_eq!([old, new].map(|pass| story.apply(keep(pass, 10..100, &[99]))), [None, Some(100)]);
    assert_eq!(story.pieces(), [(3, 4), (99, 100)]);
}

#[test]
fn a_resumed_pass_honours_a_longer_tombstone_retention_and_gains_nothing_from_a_shorter_one() {
    for (before, after, horizon) in [(DAY, DAY, 50), (DAY, 2 * DAY, 0), (2 * DAY, DAY, 0)] {
        let mut story = Story::new();
        story.pass(50, &[49]);
        story.now += DAY;
        story.begin(Begin { delete_retention_ms: before, ..begin(100) });
        let as_of = Revision(6);
        story.apply(PartitionCommand::Compaction(CompactionCommand::Pause { as_of }));
        story.apply(PartitionCommand::Compaction(CompactionCommand::Resume { as_of, delete_retention_ms: after }));
        assert_eq!(story.state().pass.unwrap().horizon, Offset(horizon));
    }
}

#[test]
fn a_deferred_request_is_served_and_leaves_an_erasure_pending() {
    let mut story = Story::new();
    let planned_at = LogIndex(story.apply(PartitionCommand::Compaction(CompactionCommand::Request)).unwrap());
    for (planned_at, below) in [(planned_at, 200), (LogIndex::ZERO, 10)] {
        story.apply(PartitionCommand::Compaction(CompactionCommand::Defer { planned_at, below: Offset(below) }));
    }
    assert_eq!((story.state().served, story.state().pending_erasure()), (planned_at, Some(Offset(100))));
    assert_eq!(story.partition.needed().erasure, Erasure::default(), "nothing is replaced yet");
}

#[test]
fn a_full_disk_refuses_no_command_and_only_new_ones_need_level_5() {
    let (as_of, planned_at, below) = Default::default();
    let others = [
        CompactionCommand::Request,
        CompactionCommand::Pause { as_of },
        CompactionCommand::Defer { planned_at, below },
    ];
    let commands = Vec::from_iter(others.map(PartitionCommand::Compaction).into_iter().chain([keep(1, 0..1, &[0])]));
    let commands = commands.iter().map(PartitionCommand::encode);
    let facts = commands.map(|it| {
        (PartitionCommand::level_of(&it).unwrap().0, PartitionCommand::is_vital(&it), PartitionCommand::adds_data(&it))
    });
    assert_eq!(Vec::from_iter(facts), [(4, false, false), (5, true, false), (5, false, false), (4, false, false)]);
}

#[test]
fn tombstones_expire_a_day_after_their_first_pass_even_with_hourly_passes() {
    let mut story = Story::new();
    story.now += 100 * DAY;
    for hour in 0..=2 * DAY {
        let expected = if hour > 0 && hour % DAY == 0 { hour - DAY + 1 } else { 0 };
        assert_eq!(story.pass(hour + 1, &[hour]), expected, "hour {hour}");
        story.now += 1;
    }
    story.pass(90, &[89]);
    assert_eq!(story.state().horizon, Offset(DAY + 1));
    story.now += DAY;
    assert_eq!(story.pass(100, &[99]), 90);
}

#[test]
fn a_clock_jump_expires_no_tombstone() {
    let mut story = Story::new();
    story.pass(50, &[49]);
    let from = TimestampMs(story.now + 1);
    story.now += 10 * DAY;
    story.apply(PartitionCommand::Jump { from });
    assert_eq!(story.pass(100, &[99]), 0);
}

#[test]
fn a_trim_during_a_pass_brings_no_record_back() {
    let mut story = Story::new();
    story.pass(20, &[3, 19]);
    let pass = story.begin(begin(80)).unwrap();
    story.apply(PartitionCommand::TrimTo { offset: Offset(30) });
    assert_eq!(story.apply(keep(pass, 0..10, &[3])), Some(30));
    assert_eq!(story.apply(keep(pass, 10..50, &[19, 31])), Some(50));
    assert_eq!(story.pieces(), [(30, 32)]);
    story.apply(PartitionCommand::TrimTo { offset: Offset(90) });
    assert_eq!(story.state().pass, None);
    assert_eq!(story.partition.needed(), Offset(90).into());
}

#[test]
fn a_request_is_served_and_erased_by_the_end_of_a_pass_that_knew_it() {
    let mut story = Story::new();
    let request = LogIndex(story.apply(PartitionCommand::Compaction(CompactionCommand::Request)).unwrap());
    story.pass(50, &[49]);
    let erasure = Erasure { below: Offset(100), through: story.index };
    let pass = story.begin(Begin { planned_at: request, erasure, ..begin(100) }).unwrap();
    assert!(story.state().served < story.state().requested);
    assert_eq!(story.partition.needed().erasure, Erasure::default());
    story.apply(keep(pass, 0..100, &[99]));
    story.pass(100, &[99]);
    assert_eq!(story.state().served, request);
    assert_eq!(story.partition.needed().erasure, erasure);
}

#[test]
fn a_recovery_forgets_only_the_pieces_that_are_lost() {
    let mut story = Story::new();
    story.pass(50, &[7, 20, 49]);
    let (lost, pass) = (story.index, story.begin(begin(100)).unwrap());
    story.apply(keep(pass, 0..20, &[7]));
    assert_eq!(story.partition.view().lacking(lost, Offset(50)), Offset(20)..Offset(50));
    assert_eq!(story.partition.view().lacking(lost, Offset(70)), Offset(20)..Offset(70));
    let forget = CompactionCommand::Forget { index: lost, offset: Offset(70) };
    assert_eq!(story.apply(PartitionCommand::Compaction(forget)), Some(70));
    assert_eq!(story.pieces(), [(7, 8)]);
    assert!(story.partition.view().lacking(lost, Offset(70)).is_empty());
}

#[test]
fn a_piece_is_found_among_the_commands_of_its_entry() {
    let mut story = Story::new();
    story.pass(100, &[7, 99]);
    story.apply(PartitionCommand::TrimTo { offset: Offset(8) });
    let commands = [keep(9, 0..100, &[50]), keep(9, 0..100, &[50, 99]), keep(1, 0..100, &[7, 99])]
        .map(|command| command.encode().into());
    let batches = |commands| story.state().pieces()[0].batches(&entry::encode(TimestampMs(1), commands));
    assert_eq!(batches(&commands), Some(vec![record_at(99)]));
    assert_eq!(batches(&commands[..1]), None);
}

#[test]
fn appended_bytes_are_counted_from_the_last_piece() {
    let mut story = Story::new();
    for written_at in [100, 103] {
        story.pass(100, &[99]);
        story.apply(PartitionCommand::Append(append(None, 3)));
        assert_eq!(story.state().written_at, Offset(written_at));
        assert_eq!(story.state().appended_bytes, 61);
    }
}

#[test]
fn passes_do_not_hide_where_the_newest_restores_truncated_the_log() {
    let mut story = Story::new();
    story.pass(100, &[99]);
    for restore in 1..=17 {
        story.term = Term(restore * 1_000);
        story.apply(PartitionCommand::TakenOver { leap: 1 }).unwrap();
        story.apply(PartitionCommand::Append(append(None, 10)));
    }
    story.pass(270, &[99, 269]);
    let ends = [1, 1_999, 2_000, 16_999, 17_000].map(|term| story.state().end_of_old_term(Term(term)).0);
    assert_eq!(ends, [110, 110, 120, 260, 270]);
}

#[test]
fn an_erasure_beyond_its_pass_waits_for_a_pass_that_reaches_it() {
    let mut story = Story::new();
    let erasure = Erasure { below: Offset(80), through: LogIndex::ZERO };
    let number = story.begin(Begin { erasure, ..begin(50) }).unwrap();
    story.apply(keep(number, 0..50, &[49])).unwrap();
    assert_eq!((story.state().needed().erasure.below, story.state().pending_erasure()), (Offset(50), Some(Offset(80))));
    story.pass(80, &[79]);
    assert_eq!((story.state().needed().erasure, story.state().pending_erasure()), (erasure, None));
}

#[test]
fn a_gap_begins_after_the_previous_piece_or_at_the_start() {
    let mut story = Story::new();
    story.apply(PartitionCommand::TrimTo { offset: Offset(5) });
    let pass = story.begin(begin(100)).unwrap();
    for (offsets, survivor) in [(5..50, 49), (50..60, 50), (60..100, 99)] {
        story.apply(keep(pass, offsets, &[survivor])).unwrap();
    }
    let view = story.partition.view();
    assert_eq!(Vec::from_iter(story.state().pieces().iter().map(|piece| view.gap_before(piece.first).0)), [5, 50, 51]);
}

#[test]
fn a_replica_needs_its_pieces_and_serves_offsets_below_its_files() {
    let mut story = Story::new();
    assert_eq!(Machine::Partition(story.partition.clone()).lacking(story.index, Offset(40)), Offset(0)..Offset(40));
    story.pass(100, &[7, 50]);
    let machine = Machine::Partition(story.partition.clone());
    assert_eq!((machine.needed().index, machine.readable_from(Offset(100))), (story.index, Offset(0)));
    assert_eq!(machine.lacking(story.index, Offset(100)), Offset(7)..Offset(51));
    story.apply(PartitionCommand::TrimTo { offset: Offset(51) });
    assert_eq!(story.pieces(), []);
}

#[test]
fn a_pass_over_nothing_ends_at_once() {
    let mut story = Story::new();
    story.begin(begin(0)).unwrap();
    assert!(story.state().pass.is_none() && story.state().last.is_some());
}

#[test]
fn a_piece_has_no_empty_batch_and_knows_its_highest_create_time() {
    let created_at = |offset, time: u64| {
        let mut batch = record_at(offset).batch.to_vec();
        batch[35..43].copy_from_slice(&time.to_be_bytes());
        record_at(offset).with_batch(batch.into())
    };
    let mut story = Story::new();
    let pass = story.begin(begin(100)).unwrap();
    let of = |batches| {
        PartitionCommand::Compaction(CompactionCommand::Keep(Keep {
            pass,
            to: Offset(100),
            batches,
            ..Keep::default()
        }))
    };
    assert_eq!(story.apply(of(vec![record_at(0).with_batch(balsa_batch::empty_batch(Offset(0)..Offset(5)))])), None);
    story.apply(of(vec![created_at(1, 9), created_at(99, 3)])).unwrap();
    assert_eq!(story.state().pieces()[0].create_time, TimestampMs(9));
}

#[test]
fn a_piece_beyond_the_limit_is_rejected() {
    let (mut story, max) = (Story::new(), COMPACTED_PIECES_MAX as u64);
    story.apply(PartitionCommand::Append(append(None, max as u32)));
    story.pass(max + 1, &[max]);
    let piece = story.state().pieces()[0];
    Arc::make_mut(story.partition.compaction.as_mut().unwrap()).pieces =
        (2..=max).map(|offset| Piece { first: Offset(offset), end: Offset(offset + 1), ..piece }).collect();
    let pass = story.begin(begin(max + 1)).unwrap();
    assert_eq!([0, 1].map(|offset| story.apply(keep(pass, offset..offset + 1, &[offset]))), [Some(1), None]);
}

#[test]
fn a_snapshot_with_offsets_out_of_order_is_refused() {
    let mut story = Story::new();
    story.pass(100, &[99]);
    story.begin(begin(100)).unwrap();
    let faults: [fn(&mut Compaction); 2] =
        [|it| it.clean = Offset(50), |it| it.pass.as_mut().unwrap().through = Offset(101)];
    for fault in faults {
        let mut partition = story.partition.clone();
        fault(Arc::make_mut(partition.compaction.as_mut().unwrap()));
        assert!(PartitionMachine::restore(&partition.snapshot()).is_err());
    }
}
