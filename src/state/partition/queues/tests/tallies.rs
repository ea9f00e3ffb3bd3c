//! Every record that leaves a queue unaccepted is counted once, and a reason lasts until its dead letter.

use super::*;
use crate::partition::Compaction;
use balsa_group::machine::Command;

const TALLY: QueueChange = QueueChange::Tally { topic_partitions: 3, opens_at: None };

fn reset(start: u64) -> QueueChange {
    QueueChange::Reset { start: Offset(start) }
}

fn pass_gap(range: Range<u64>) -> QueueChange {
    let runs = vec![Run { offsets: offsets(range), is_gap: true }];
    QueueChange::Acquire(Acquire { holder: Holder(1), lock_ms: 9, in_flight_max: 9, runs })
}

fn explain(holder: u64, range: Range<u64>) -> QueueChange {
    QueueChange::Explain { holder: Holder(holder), offsets: vec![offsets(range)], reason: "x".into() }
}

impl Story {
    fn unaccepted(&self) -> Unaccepted {
        self.queue().tally().unwrap().unaccepted
    }

    fn explained(&self) -> Vec<u64> {
        (0..self.0.tail.0).filter(|offset| self.queue().reason(Offset(*offset)).is_some()).collect()
    }

    /// As if compaction had removed every record below this offset.
    fn compact(&mut self, below: u64) {
        let mut compaction = Compaction::default();
        compaction.clean = Offset(below);
        self.0.compaction = Some(Arc::new(compaction));
    }
}

#[test]
fn a_failed_record_counts_when_it_leaves_the_queue() {
    let acks = ack(1, &[(0..2, Reject), (2..3, Release), (3..4, Accept)]);
    let mut story = Story::of(9, &[TALLY, acquire(1, 0..4), expire(1), acquire(1, 0..4), acks]);
    assert_eq!(story.unaccepted(), Unaccepted::default());
    story.run(archive(1..9)).unwrap();
    story.run(archive(1..9)).unwrap();
    story.run(TALLY).unwrap();
    assert_eq!(story.unaccepted(), Unaccepted { rejected: 1, out_of_deliveries: 1, ..Unaccepted::default() });
}

#[test]
fn a_trim_counts_waiting_records_and_those_that_are_released_later() {
    let mut story = Story::of(9, &[TALLY, acquire(1, 0..4), ack(1, &[(0..1, Release), (1..2, Accept)])]);
    story.trim(6);
    assert_eq!(story.unaccepted().trimmed, 3);
    story.run(ack(1, &[(2..3, Accept), (3..4, Release)])).unwrap();
    story.run(reset(0)).unwrap();
    assert_eq!(story.unaccepted(), Unaccepted { trimmed: 4, ..Unaccepted::default() });
    story.run_for("late", QueueChange::Tally { topic_partitions: 1, opens_at: Some(Offset::ZERO) }).unwrap();
    assert_eq!(story.0.view().queue("late").unwrap().tally().unwrap().unaccepted, Unaccepted::default());
}

#[test]
fn a_reset_counts_the_unfinished_records_that_it_passes() {
    let acks = ack(1, &[(0..1, Reject), (1..2, Release), (2..3, Accept), (3..4, Reject)]);
    let rewound = Story::of(9, &[TALLY, acquire(1, 0..4), acks.clone(), reset(1)]);
    assert_eq!(rewound.unaccepted(), Unaccepted { rejected: 1, ..Unaccepted::default() });
    let advanced = Story::of(9, &[TALLY, acquire(1, 0..4), acks, reset(99), reset(99)]);
    assert_eq!(advanced.unaccepted(), Unaccepted { rejected: 2, skipped: 6, ..Unaccepted::default() });
}

#[test]
fn only_the_gaps_that_compaction_leaves_after_the_start_of_a_queue_count() {
    let mut story = Story::of(20, &[]);
    story.compact(4);
    story.run(TALLY).unwrap();
    story.compact(10);
    for (gap, compacted) in [(0..3, 0), (3..6, 2), (0..6, 2), (6..12, 6), (12..13, 6)] {
        story.run(pass_gap(gap)).unwrap();
        assert_eq!(story.unaccepted(), Unaccepted { compacted, ..Unaccepted::default() });
    }
    for change in [reset(0), pass_gap(0..2), reset(7), reset(12)] {
        story.run(change).unwrap();
    }
    assert_eq!(story.unaccepted(), Unaccepted { compacted: 6, skipped: 2, ..Unaccepted::default() });
    assert_eq!(Unaccepted::from_counts([1, 2, 4, 8, 16]).dropped(), 28);
}

#[test]
fn a_reset_counts_the_gaps_that_no_worker_has_reached() {
    for start in [0, 2, 9] {
        let mut story = Story::of(10, &[TALLY]);
        story.compact(9);
        for change in [reset(start), reset(start), pass_gap(0..9)] {
            story.run(change).unwrap();
        }
        assert_eq!(story.unaccepted(), Unaccepted { compacted: 9, ..Unaccepted::default() }, "to {start}");
    }
}

#[test]
fn a_queue_in_an_added_partition_counts_what_was_deleted_before_it_opened() {
    let mut story = Story::of(10, &[QueueChange::Delete]);
    story.trim(3);
    story.compact(5);
    for topic_partitions in [4, 5, 2] {
        story.run(QueueChange::TallyAdded { topic_partitions }).unwrap();
    }
    story.run(pass_gap(3..5)).unwrap();
    assert_eq!(story.unaccepted(), Unaccepted { trimmed: 3, compacted: 2, ..Unaccepted::default() });
    for (topic_partitions, expected) in [(2, 4), (5, 5)] {
        story.run(QueueChange::Tally { topic_partitions, opens_at: None }).unwrap();
        assert_eq!(story.queue().tally().unwrap().topic_partitions, expected);
    }
}

#[test]
fn every_offset_is_accepted_counted_or_unfinished() {
    for seed in 0..60 {
        let (mut rng, mut story, mut accepted) = (StdRng::seed_from_u64(seed), Story::of(40, &[TALLY]), 0);
        story.compact(40);
        for _ in 0..200 {
            match random_command(&mut rng, &story.0).change {
                QueueChange::Delete => story.trim(story.queue().start().0 + 2),
                // It would deliver finished records again.
                QueueChange::Reset { start } if start < story.queue().first_unread() => {}
                // In an uncompacted log, so that it skips records.
                reset @ QueueChange::Reset { .. } => {
                    story.0.compaction = None;
                    drop(story.run(reset));
                    story.compact(40);
                }
                change => {
                    if let (Ok(_), QueueChange::Acknowledge { acks, .. }) = (story.run(change.clone()), change) {
                        accepted += acks.iter().filter(|it| it.kind == Accept).flat_map(|it| each(&it.offsets)).count();
                    }
                }
            }
            let QueueCounts { waiting, locked, failed } = story.queue().counts(Offset(40));
            let counted: u64 = story.unaccepted().counts().iter().sum();
            assert_eq!(accepted as u64 + counted + waiting + locked + failed, 40, "seed {seed}");
        }
    }
}

#[test]
fn only_its_holder_explains_a_record_and_the_reason_lasts_for_one_delivery() {
    let mut story = Story::of(9, &[TALLY, acquire(1, 0..5), acquire(2, 5..6), explain(1, 1..9)]);
    assert_eq!(story.explained(), [1, 2, 3, 4]);
    story.run(ack(1, &[(1..2, Accept), (2..3, Release), (3..4, Reject)])).unwrap();
    assert_eq!(story.explained(), [3, 4]);
    story.assert_restored();
    story.run(archive(0..9)).unwrap();
    assert_eq!(story.explained(), [4]);
}

#[test]
fn the_groups_of_a_partition_share_the_limit_of_reasons() {
    let mut story = Story::of(999, &[TALLY, acquire(1, 0..200), explain(1, 0..200)]);
    for change in [open(0), TALLY, acquire(1, 0..200), explain(1, 0..200)] {
        story.run_for("h", change).unwrap();
    }
    assert_eq!(story.0.view().queue("h").unwrap().reason_count(), QUEUE_REASONS_MAX - 200);
    story.assert_restored();
}

#[test]
fn batches_are_measured_once_a_queue_has_a_tally() {
    let mut story = Story::of(9, &[]);
    let mut batch = balsa_batch::BatchBuilder::new();
    let value = vec![0; 70_000];
    batch
        .push(balsa_batch::RecordRef { key: None, value: Some(&value), headers: &[], timestamp: TimestampMs(1) })
        .unwrap();
    let batch = batch.build();
    let (bytes, produce) = (batch.len() as u64, PartitionCommand::Produce { batch }.encode());
    story.apply(&produce);
    story.run(TALLY).unwrap();
    (0..3).for_each(|_| drop(story.apply(&produce)));
    story.trim(11);
    let sizes = story.0.queues.as_ref().unwrap().sizes.as_ref().unwrap();
    assert_eq!((sizes.first(), sizes.bytes()), (Offset(11), 2 * bytes));
}

#[test]
fn tallies_have_their_golden_bytes_and_need_level_5() {
    for (change, fields) in [
        (TALLY, "8 3:4 0"),
        (QueueChange::Tally { topic_partitions: 3, opens_at: Some(Offset(4)) }, "8 3:4 1 4:8"),
        (QueueChange::TallyAdded { topic_partitions: 3 }, "10 3:4"),
        (explain(7, 3..5), "9 7:8 1:2 120 1:4 3:8 5:8 0"),
    ] {
        let decoded = PartitionCommand::Queue(QueueCommand { group: "g".into(), change });
        let command = golden(&format!("26 1:2 103 {fields}"));
        assert_eq!((decoded.encode(), PartitionCommand::level_of(&command)), (command.clone(), Some(Level(5))));
        assert_eq!(PartitionCommand::decode(&command), Ok(decoded));
    }
    let snapshot = Story::of(9, &[TALLY, reset(2), acquire(7, 2..4), explain(7, 2..3)]).0.snapshot();
    let tally = |reasons: &str| golden(&format!("0:8 1:4 9:8 0:8  1 0:8 0:8 0:8 0:8 2:8 3:4 0:8 0:8 {reasons}"));
    let before = snapshot.strip_suffix(&tally("1:4 2:8 1:2 120")[..]).expect("the tallies come last");
    assert_eq!((snapshot[0], PartitionMachine::level_of_snapshot(&snapshot)), (8, Level(5)));
    for reasons in ["1:4 1:8 1:2 120", "1:4 4:8 1:2 120", "2:4 2:8 1:2 120 2:8 1:2 120"] {
        assert!(PartitionMachine::restore(&[before, &tally(reasons)].concat().into()).is_err(), "{reasons}");
    }
}
