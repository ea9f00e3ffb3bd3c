//! A partition comes back whole from its snapshot: with one thing alone in it, and with everything at its limit.

use super::*;
use crate::histories::upgraded;
use crate::partition::jumps::JUMPS_MAX;
use crate::partition::producers;
use crate::partition::session::EPOCH_MAX;
use balsa_common::limits::{NAME_BYTES_MAX, PRODUCERS_MAX};

impl Story {
    #[track_caller]
    pub(super) fn assert_restored(&self) {
        for partition in [&self.partition, &upgraded(&self.partition)] {
            let restored = PartitionMachine::restore(&partition.snapshot()).expect("it is read");
            assert!(restored == *partition, "the partition is another one behind its snapshot");
        }
    }

    fn jump(&mut self) {
        let from = self.now;
        self.wait(7);
        assert_eq!(self.run(PartitionCommand::Jump { from }), CommandResult::Done { value: 7, extra: 0 });
    }
}

#[test]
fn each_thing_comes_back_if_it_is_the_only_one_and_asks_for_the_level_that_brought_it() {
    use PartitionCommand::*;
    let of = |sequence| batch(Some((0, 0, sequence)), 1);
    for (level, command) in [
        (1, TrimTo { offset: Offset(2) }),
        (1, OpenSession { name: None }),
        (1, OpenSession { name: Some("n".into()) }),
        (1, RaiseFence(fence("f", 0))),
        (1, TakenOver { leap: 1 << 44 }),
        (1, ProduceOn { batch: batch(None, 1) }),
        (2, Produce { batch: of(0) }),
        (2, Produce { batch: of(1) }),
        (3, ProduceOn { batch: of(0) }),
        (3, ProduceOn { batch: of(1) }),
        (3, ProduceOn { batch: of(i32::MAX as u32) }),
        (3, HoldSettings { as_of: Revision(1) }),
        (3, Jump { from: TimestampMs(0) }),
    ] {
        let mut story = Story::new();
        story.append(None, 2);
        let before = story.partition.clone();
        story.wait(1);
        story.run(command.clone());
        assert_ne!(PartitionMachine { timestamp: before.timestamp, ..story.partition.clone() }, before, "{command:?}");
        story.assert_restored();
        assert_eq!(PartitionMachine::level_of_snapshot(&story.partition.snapshot()), Level(level), "{command:?}");
    }
}

#[test]
fn an_account_of_producers_comes_back_without_any() {
    for forgot in [false, true] {
        let mut story = Story::new();
        story.partition.producers.restore_eviction_flag(Some(forgot));
        story.assert_restored();
    }
}

#[test]
fn the_most_sessions_and_fences_come_back_with_the_longest_names() {
    let (mut story, name) = (Story::new(), |number: usize| format!("{number:0NAME_BYTES_MAX$}"));
    (0..SESSIONS_MAX).for_each(|number| _ = story.open(Some(&name(number))));
    (0..FENCES_MAX).for_each(|number| _ = story.run(PartitionCommand::RaiseFence(fence(&name(number), u64::MAX))));
    let view = story.partition.view();
    assert_eq!([view.sessions as usize, view.fences as usize], [SESSIONS_MAX, FENCES_MAX]);
    story.assert_restored();
}

#[test]
fn a_session_comes_back_with_its_last_epoch_a_full_window_and_sequences_that_started_over() {
    let (mut story, count) = (Story::new(), BATCH_RECORDS_MAX as u32);
    let (id, ..) = story.open(Some("import"));
    let session = story.partition.sessions.get_mut(&ProducerId(id)).expect("it is open");
    let records = SEQUENCE_MODULUS - u64::from(count);
    (session.epoch, session.records, session.tail) = (EPOCH_MAX - 1, records, Offset(records));
    story.partition.tail = Offset(records);
    story.assert_restored();
    assert_eq!(story.append(Some((id, EPOCH_MAX - 1, records as u32)), count), appended(records, count));
    story.open(Some("import"));
    (0..SESSION_WINDOW_BATCHES as u32 - 1).for_each(|sequence| _ = story.append(Some((id, EPOCH_MAX, sequence)), 1));
    assert_eq!(story.partition.sessions[&ProducerId(id)].window.len(), SESSION_WINDOW_BATCHES);
    story.assert_restored();
    assert_eq!(story.open(Some("import")).1, 0, "it has a new id, and remembers no batch");
    story.assert_restored();
}

#[test]
fn the_last_offset_and_the_last_id_come_back() {
    let (mut story, last) = (Story::new(), i64::MAX as u64);
    (story.partition.tail, story.partition.last_producer) = (Offset(last - 1), ProducerId(last - 1));
    assert_eq!(story.open(None), (last, 0, 0));
    assert_eq!(story.append(Some((last, 0, 0)), 1), appended(last - 1, 1));
    story.run(PartitionCommand::TrimTo { offset: Offset(last) });
    story.assert_restored();
}

#[test]
fn the_most_jumps_come_back_with_records_between_them_or_without() {
    let mut story = Story::new();
    for number in 0..JUMPS_MAX + 2 {
        if number % 2 == 0 {
            story.append(None, 1);
        }
        story.jump();
        assert_eq!(story.partition.jumps.iter().len(), JUMPS_MAX.min(number + 1));
        story.assert_restored();
    }
    story.run(PartitionCommand::TrimTo { offset: story.partition.tail });
    story.jump();
    assert_eq!(story.partition.jumps.iter().len(), 0, "no record lies before it");
    story.assert_restored();
}

#[test]
fn a_producer_comes_back_whose_sequences_started_over() {
    let (mut story, last) = (Story::new(), i32::MAX as u32);
    let produce = |sequence| PartitionCommand::ProduceOn { batch: batch(Some((7, 3, sequence)), 1) };
    story.refused(produce(last));
    for (offset, sequence) in (0..).zip([last, 0, 1, 2, 3, 4]) {
        assert_eq!(story.run(produce(sequence)), appended(offset, 1));
        story.assert_restored();
    }
}

#[test]
fn the_most_producers_come_back() {
    let mut story = Story::new();
    story.append(None, 1);
    assert_eq!(story.partition.view().producers_full_until, None);
    let (used, recent) = (story.now, Default::default());
    let resting =
        producers::Producer { epoch: 0, is_over: false, records: 1, began: 0, is_awaited: false, used, recent };
    (0..PRODUCERS_MAX as u64).for_each(|id| story.partition.producers.restore(ProducerId(id), resting.clone(), false));
    story.restart();
    assert_eq!(story.partition.producers.len(), PRODUCERS_MAX);
    assert_eq!(story.partition.view().producers_full_until.map(|until| until.0 - used.0), Some(3_600_000));
}
