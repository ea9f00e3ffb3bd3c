//! Producers without a session over weeks, with jumps of the time and restarts, against a plain model.

use super::*;
use balsa_common::limits::{PRODUCERS_REMEMBERED_MAX, PRODUCER_EXPIRY_MS};
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use std::collections::BTreeMap;

const DAY_MS: u64 = PRODUCER_EXPIRY_MS / 7;

#[derive(Default)]
struct Known {
    epoch: u16,
    /// Sequence, count and offset of each in this epoch.
    batches: Vec<(u32, u32, u64)>,
    /// Days since its last batch, without those that were jumped over.
    idle: u64,
}

impl Story {
    fn produce_on(&mut self, producer: Producer, count: u32) -> CommandResult {
        self.run(PartitionCommand::ProduceOn { batch: batch(Some(producer), count) })
    }
}

#[test]
fn a_producer_is_known_for_a_week_after_its_last_batch_or_retry() {
    let (mut retried, mut forgotten) = (0, 0);
    for seed in 0..30 {
        let (mut rng, mut story, mut tail) = (StdRng::seed_from_u64(seed), Story::new(), 0);
        let mut model = BTreeMap::<u64, Known>::new();
        for step in 0..200 {
            let (id, at) = (rng.gen_range(0..4), format!("seed {seed} step {step}"));
            match rng.gen_range(0..12) {
                0 => story.restart(),
                1 | 2 => {
                    let days = rng.gen_range(1..5);
                    story.wait(days * DAY_MS);
                    model.values_mut().for_each(|known| known.idle += days);
                }
                3 => {
                    let from = story.now;
                    story.wait(30 * DAY_MS);
                    story.run(PartitionCommand::Jump { from });
                }
                _ => {}
            }
            let known = model.entry(id).or_default();
            let next = known.batches.last().map_or(0, |(sequence, count, _)| sequence + count);
            let newest = &known.batches[known.batches.len().saturating_sub(5)..];
            if known.idle >= 7 && next > 0 {
                let unknown = CommandResult::Rejected(Rejection::SessionUnknown { producer: id });
                assert_eq!(story.produce_on((id, known.epoch, next), 1), unknown, "{at}");
                assert_eq!(story.produce_on((id, known.epoch, 0), 1), unknown, "{at}: that epoch is over");
                *known = Known { epoch: known.epoch + 1, ..Known::default() };
                forgotten += 1;
            } else if let Some(&(sequence, count, offset)) = newest.choose(&mut rng).filter(|_| rng.gen_bool(0.4)) {
                assert_eq!(story.produce_on((id, known.epoch, sequence), count), repeated(offset, count), "{at}");
                retried += 1;
            } else {
                let count = rng.gen_range(1..4);
                assert_eq!(story.produce_on((id, known.epoch, next), count), appended(tail, count), "{at}");
                known.batches.push((next, count, tail));
                tail += u64::from(count);
            }
            known.idle = 0;
        }
    }
    assert!(retried > 100 && forgotten > 100, "{retried} retried, {forgotten} forgotten");
}

#[test]
fn a_jump_of_the_time_leaves_a_partition_sure_that_it_forgot_nobody() {
    let mut story = Story::new();
    assert_eq!(story.produce_on((1, 0, 0), 1), appended(0, 1));
    let from = story.now;
    story.wait(30 * DAY_MS);
    story.run(PartitionCommand::Jump { from });
    assert!(matches!(story.produce_on((2, 0, 50), 1), CommandResult::Rejected(Rejection::Conflict { .. })));
    assert_eq!(story.produce_on((2, 0, 50), 1), appended(1, 1));
}

#[test]
fn whoever_begins_again_after_a_week_counts_as_forgotten() {
    let mut story = Story::new();
    assert_eq!(story.produce_on((1, 0, 0), 3), appended(0, 3));
    story.wait(7 * DAY_MS);
    assert_eq!(story.produce_on((1, 0, 0), 2), appended(3, 2));
    assert_eq!(story.produce_on((1, 0, 2), 1), appended(5, 1));
    assert_eq!(story.produce_on((2, 0, 50), 1), CommandResult::Rejected(Rejection::SessionUnknown { producer: 2 }));
}

#[test]
fn a_restart_keeps_producers_that_rest_and_those_with_the_highest_id_and_epoch() {
    let mut story = Story::new();
    story.produce_on((1, 0, 0), 1);
    story.wait(1);
    for id in 0..PRODUCERS_REMEMBERED_MAX as u64 {
        story.produce_on((i64::MAX as u64 - id, i16::MAX as u16, 0), 1);
    }
    let before = story.partition.clone();
    story.restart();
    assert!(story.partition == before);
    assert_eq!(
        story.produce_on((1, 0, 0), 1),
        CommandResult::Rejected(Rejection::SequenceOld { sequence: 0, oldest: 1 })
    );
}

#[test]
fn a_restart_keeps_a_sessions_batches_that_follow_each_other() {
    let mut story = Story::new();
    let (id, epoch, _) = story.open(None);
    let _ = [0, 2].map(|sequence| story.append(Some((id, epoch, sequence)), 2));
    story.restart();
    assert_eq!([0, 2].map(|sequence| story.append(Some((id, epoch, sequence)), 2)), [repeated(0, 2), repeated(2, 2)]);
}

#[test]
fn a_session_that_is_opened_again_has_its_full_time() {
    let mut story = Story::new();
    let (id, ..) = story.open(Some("import"));
    for epoch in [1, 2] {
        story.wait(NAMED_EXPIRY_MS - 1);
        assert_eq!(story.open(Some("import")), (id, epoch, 0));
    }
}
