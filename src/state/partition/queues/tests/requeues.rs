//! Failed records return to their own queue, once for each key; and which queues have safe defaults.

use super::*;
use crate::proposal::Proposal;
use balsa_common::level::Level;
use balsa_group::machine::Command;

fn key(number: u8) -> IdempotencyKey {
    IdempotencyKey([number; 16])
}

fn create(opening: QueueChange) -> QueueChange {
    QueueChange::Create(Box::new(opening))
}

impl Story {
    fn ask<R>(&mut self, Proposal { command, read }: Proposal<R>) -> R {
        let (CommandResult::Done { value, extra }, answer) = self.apply(&command) else { panic!("it is rejected") };
        self.assert_restored();
        read(value, extra, answer).unwrap()
    }

    fn settle(&mut self, number: u8, action: Settlement) -> Settled {
        self.ask(action.propose("g".into(), key(number)))
    }

    fn offer(&mut self, number: u8, offset: u64) -> Offered {
        self.ask(Offered::propose("g".into(), key(number), Offset(offset)))
    }
}

#[test]
fn a_repeated_requeue_has_the_same_counts_and_leaves_later_failures_alone() {
    let mut story = Story::of(5, &[acquire(1, 0..5), ack(1, &[(0..3, Reject), (3..4, Accept)])]);
    story.run_for("other", open(5)).unwrap();
    story.trim(1);
    let settled = Settled { in_log: 2, trimmed: 1 };
    assert_eq!(story.settle(1, Settlement::Count), settled);
    assert_eq!(story.run(acquire(2, 0..5)), Ok(vec![]));

    assert_eq!(story.settle(1, Settlement::Requeue), settled);
    assert_eq!(story.run(acquire(2, 0..5)), Ok(vec![(1, 1), (2, 1)]));
    assert_eq!(story.run_for("other", acquire(2, 0..5)), Ok(vec![]));

    story.run(ack(2, &[(1..2, Reject)])).unwrap();
    assert_eq!(story.settle(1, Settlement::Requeue), settled);
    assert_eq!(story.queue().counts(Offset(5)), QueueCounts { waiting: 0, locked: 2, failed: 1 });
    assert_eq!(story.settle(2, Settlement::Discard), Settled { in_log: 1, trimmed: 0 });
    assert_eq!(story.queue().counts(Offset(5)), QueueCounts { waiting: 0, locked: 2, failed: 0 });
}

#[test]
fn an_offer_makes_a_finished_or_failed_record_available_once_and_takes_no_lock_away() {
    let mut story = Story::of(9, &[acquire(1, 0..5), ack(1, &[(0..4, Reject)]), archive(0..3)]);
    story.trim(1);
    for (offset, expected) in [(0, Offered::OutsideLog), (9, Offered::OutsideLog)] {
        assert_eq!(story.offer(0, offset), expected);
    }
    for offset in [2, 3, 4, 6] {
        assert_eq!(story.offer(offset, offset.into()), Offered::Yes);
    }
    assert_eq!(story.run(acquire(2, 0..7)), Ok(vec![(2, 1), (3, 1), (5, 1), (6, 1)]));
    story.run(ack(2, &[(2..3, Accept)])).unwrap();
    assert_eq!(story.offer(2, 2), Offered::Repeated);
    assert_eq!(story.queue().start(), Offset(3));
}

#[test]
fn an_offer_to_a_full_queue_can_be_repeated_later() {
    let first = [acquire(1, 0..1), ack(1, &[(0..1, Accept)]), acquire(1, 1..10_001)];
    let mut story = Story::of(10_001, &first);
    assert_eq!(story.offer(1, 0), Offered::QueueFull);
    story.run(ack(1, &[(1..2, Accept)])).unwrap();
    assert_eq!(story.offer(1, 0), Offered::Yes);
}

#[test]
fn only_a_queue_that_is_created_with_safe_defaults_has_them_and_a_reset_keeps_them() {
    let mut story = Story::of(9, &[create(open(0))]);
    story.run_for("new", create(QueueChange::TallyAdded { topic_partitions: 2 })).unwrap();
    story.run_for("new", QueueChange::Reset { start: Offset(3) }).unwrap();
    let view = story.0.view();
    assert_eq!(["g", "new"].map(|group| view.queue(group).unwrap().has_safe_defaults()), [false, true]);
    story.assert_restored();
}

#[test]
fn commands_of_level_7_have_their_golden_bytes() {
    let command = |fields: &str| golden(&format!("37 1:2 103 {fields}"));
    for (change, fields) in [
        (QueueChange::Settle { key: key(0), action: Settlement::Discard }, "11 0:8 0:8 2"),
        (QueueChange::Offer { key: key(0), offset: Offset(3) }, "12 0:8 0:8 3:8"),
        (create(open(3)), "13 1 3:8"),
    ] {
        let decoded = PartitionCommand::Queue(QueueCommand { group: "g".into(), change });
        assert_eq!(decoded.encode(), command(fields));
        assert_eq!(PartitionCommand::decode(&command(fields)), Ok(decoded));
        assert_eq!(PartitionCommand::level_of(&command(fields)), Some(Level(7)));
    }
    for fields in ["11 0:8 0:8 3", "13 7", "13 13 1 3:8", "1 3:8"] {
        assert!(PartitionCommand::decode(&command(fields)).is_err(), "{fields}");
    }
}
