//! Kafka-style idempotent producers, which open no session and assign their own sequence numbers per partition.
//!
//! Such a producer has a unique id. It may bump its own epoch, and then restarts at sequence zero. It neither registers
//! nor deregisters, and thousands may appear in a day. Its state is therefore small: the epoch, the next sequence and,
//! while it is among the most recently used, its latest batches with their offsets.
//!
//! An unknown producer must start at sequence zero. A higher sequence means that its first batches are still in flight,
//! or that it was evicted. The batch is rejected, and the producer resends under its next epoch. The current epoch is
//! closed, so that batches still in flight are rejected too.
//!
//! A partition that has never evicted a producer knows more: such a producer wrote to a deleted topic of the same name,
//! and may continue at its current sequence. But the first batch to arrive need not be its oldest, as earlier ones may
//! take another route. The partition therefore asks it to resend everything, and starts at the sequence that it resends
//! first. Lower sequences were never stored here. They are reported as a gap, never as a duplicate, which clients treat
//! as success.
//!
//! A producer expires after a week of inactivity. If the table is full, the least recently used one is evicted, but
//! never one used within the last hour: retries arrive sooner than that, and a retry after eviction would be treated as
//! new.

use super::session::{SequenceCheck, SEQUENCE_MODULUS};
use balsa_batch::BatchProducer;
use balsa_common::ids::{Offset, ProducerId, TimestampMs};
use balsa_common::limits::{PRODUCERS_MAX, PRODUCERS_REMEMBERED_MAX, PRODUCER_EXPIRY_MS, PRODUCER_KEPT_MS};
use balsa_common::results::Rejection;
use balsa_common::shared_map::SharedMap;
use std::collections::{BTreeSet, VecDeque};

/// Batches of a producer that are remembered: so many have Kafka's clients under way at most.
pub(super) const RECENT_MAX: usize = 5;

/// A batch that was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Recent {
    /// Number of its first record in the epoch, never wrapping.
    pub(crate) first: u64,
    pub(crate) count: u32,
    pub(crate) offset: Offset,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    pub(crate) epoch: u16,
    /// Nothing more is taken under this epoch.
    pub(crate) is_over: bool,
    /// The number behind the last record appended in this epoch. The next sequence is this, modulo 2^31.
    pub(crate) records: u64,
    /// The first sequence number: zero, unless the producer continued from a deleted topic.
    pub(crate) began: u64,
    /// It was asked to send everything again, and has appended nothing yet. Invariant: `records == began` then.
    pub(crate) is_awaited: bool,
    /// The log's time at its last batch.
    pub(crate) used: TimestampMs,
    /// Invariant: without gaps, ends at `records`; empty unless the producer is remembered.
    pub(crate) recent: VecDeque<Recent>,
}

/// All of a partition. There may be very many: their maps share what they can with the copy that is written down.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Producers {
    all: SharedMap<ProducerId, Producer>,
    /// Those whose recent batches are remembered, by their last use. Invariant: each producer is here or in `resting`.
    remembered: BTreeSet<(TimestampMs, ProducerId)>,
    resting: SharedMap<(TimestampMs, ProducerId), ()>,
    /// Whether a producer may have been forgotten; `None` until a command comes that asks for it.
    forgot: Option<bool>,
}

impl Producers {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// All, ascending by id, and whether their recent batches are remembered.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, &Producer, bool)> {
        self.all.iter().map(|(id, producer)| (*id, producer, self.remembered.contains(&(producer.used, *id))))
    }

    /// Puts back one that a snapshot holds.
    pub(crate) fn restore(&mut self, id: ProducerId, producer: Producer, is_remembered: bool) {
        match is_remembered {
            true => _ = self.remembered.insert((producer.used, id)),
            false => _ = self.resting.insert((producer.used, id), ()),
        }
        self.all.insert(id, producer);
    }

    /// Whether a producer may have been forgotten, if account is kept of it.
    pub(crate) fn forgot(&self) -> Option<bool> {
        self.forgot
    }

    /// Puts that back from a snapshot.
    pub(crate) fn restore_eviction_flag(&mut self, forgot: Option<bool>) {
        self.forgot = forgot;
    }

    /// From now on account is kept of whether somebody was forgotten. Where there are producers already nobody knows.
    pub(crate) fn track_evictions(&mut self) {
        self.forgot = Some(self.forgot.unwrap_or(!self.all.is_empty()));
    }

    pub(crate) fn last(&self) -> Option<ProducerId> {
        self.all.last().map(|(id, _)| *id)
    }

    fn known(&self, id: ProducerId, now: TimestampMs) -> Option<&Producer> {
        self.all.get(&id).filter(|producer| now.0.saturating_sub(producer.used.0) < PRODUCER_EXPIRY_MS)
    }

    /// Judges a batch of `count` records; changes nothing. `SessionUnknown` asks for [`Producers::end_epoch`], `Conflict`
    /// for [`Producers::wait_for`]. `may_continue`: somebody unknown may be at work since long.
    pub(crate) fn check_sequence(
        &self,
        batch: BatchProducer,
        count: u32,
        now: TimestampMs,
        may_continue: bool,
    ) -> SequenceCheck {
        let BatchProducer { id, epoch, base_sequence: sequence } = batch;
        let unknown = SequenceCheck::Refused(Rejection::SessionUnknown { producer: id.0 });
        let gap = |expected: u64| {
            SequenceCheck::Refused(Rejection::SequenceGap {
                sequence: sequence.into(),
                expected: expected % SEQUENCE_MODULUS,
            })
        };
        let producer = match self.known(id, now) {
            None if sequence == 0 => return self.newcomer(now),
            None if may_continue && self.forgot == Some(false) && self.all.get(&id).is_none() => {
                return if self.has_room(now) { again(sequence) } else { SequenceCheck::Refused(no_room()) };
            }
            None => return unknown,
            Some(producer) if epoch > producer.epoch => {
                return if sequence == 0 { SequenceCheck::Next } else { gap(0) };
            }
            Some(producer) if epoch < producer.epoch => {
                let current = producer.epoch.into();
                return SequenceCheck::Refused(Rejection::SessionEpochOld { epoch: epoch.into(), current });
            }
            Some(producer) if producer.is_over => return unknown,
            Some(producer) if producer.is_awaited && producer.records != u64::from(sequence) => return again(sequence),
            Some(producer) => producer,
        };
        let behind = (producer.records + SEQUENCE_MODULUS - u64::from(sequence)) % SEQUENCE_MODULUS;
        if behind == 0 {
            return SequenceCheck::Next;
        }
        // Not all of it was appended before: something else is missing, or it is no batch of this producer.
        if behind > producer.records - producer.began || behind < count.into() {
            return gap(producer.records);
        }
        let first = producer.records - behind;
        let same = producer.recent.iter().find(|recent| recent.first == first && recent.count == count);
        match same {
            Some(recent) => SequenceCheck::Repeated(recent.offset),
            None => {
                let oldest = producer.recent.front().map_or(producer.records, |oldest| oldest.first);
                let oldest = oldest % SEQUENCE_MODULUS;
                SequenceCheck::Refused(Rejection::SequenceOld { sequence: sequence.into(), oldest })
            }
        }
    }

    /// Somebody new: taken if there is room.
    fn newcomer(&self, now: TimestampMs) -> SequenceCheck {
        match self.has_room(now) {
            true => SequenceCheck::Next,
            false => SequenceCheck::Refused(no_room()),
        }
    }

    fn has_room(&self, now: TimestampMs) -> bool {
        self.full_until().is_none_or(|until| now >= until)
    }

    /// If the table is full, the time from which a producer may be evicted.
    pub(crate) fn full_until(&self) -> Option<TimestampMs> {
        let (used, _) = (self.all.len() >= PRODUCERS_MAX).then(|| self.oldest())??;
        Some(TimestampMs(used.0.saturating_add(PRODUCER_KEPT_MS)))
    }

    /// Who was unused longest.
    fn oldest(&self) -> Option<(TimestampMs, ProducerId)> {
        self.resting.first().map(|(oldest, ())| oldest).or_else(|| self.remembered.first()).copied()
    }

    /// A batch that was judged `Next` is appended.
    pub(crate) fn appended(&mut self, batch: BatchProducer, offset: Offset, count: u32, now: TimestampMs) {
        let before = self.take(batch.id, now);
        let same_epoch = before.filter(|producer| producer.epoch == batch.epoch);
        let mut producer = same_epoch.unwrap_or_else(|| Producer::new(batch.epoch, now));
        producer.is_awaited = false;
        if producer.recent.len() == RECENT_MAX {
            producer.recent.pop_front();
        }
        producer.recent.push_back(Recent { first: producer.records, count, offset });
        producer.records += u64::from(count);
        self.put(batch.id, producer, now);
    }

    /// A batch was repeated: its producer is in use.
    pub(crate) fn touch(&mut self, id: ProducerId, now: TimestampMs) {
        if let Some(producer) = self.take(id, now) {
            self.put(id, producer, now);
        }
    }

    /// Somebody unknown is asked to send everything again. It begins with the lowest number that it came with.
    pub(crate) fn wait_for(&mut self, batch: BatchProducer, now: TimestampMs) {
        let sequence = u64::from(batch.base_sequence);
        let before = self.take(batch.id, now).filter(|producer| producer.is_awaited && producer.epoch == batch.epoch);
        let is_lower = |known: &u64| (sequence + SEQUENCE_MODULUS - known) % SEQUENCE_MODULUS < SEQUENCE_MODULUS / 2;
        let first = before.map(|producer| producer.records).filter(is_lower).unwrap_or(sequence);
        let awaited = Producer { records: first, began: first, is_awaited: true, ..Producer::new(batch.epoch, now) };
        self.put(batch.id, awaited, now);
    }

    /// The epoch of somebody unknown is over.
    ///
    /// # Errors
    /// If there is no room to remember that; the producer asks again.
    pub(crate) fn end_epoch(&mut self, batch: BatchProducer, now: TimestampMs) -> Result<(), Rejection> {
        if self.known(batch.id, now).is_none() && !self.has_room(now) {
            return Err(no_room());
        }
        self.take(batch.id, now);
        self.put(batch.id, Producer { is_over: true, ..Producer::new(batch.epoch, now) }, now);
        Ok(())
    }

    /// Takes one out, unless it has expired: then it is gone.
    fn take(&mut self, id: ProducerId, now: TimestampMs) -> Option<Producer> {
        let is_known = self.known(id, now).is_some();
        let producer = self.all.remove(&id)?;
        self.leave_order(producer.used, id);
        self.forgot = self.forgot.map(|forgot| forgot || !is_known);
        is_known.then_some(producer)
    }

    /// Puts one in as the last used. Others rest or go for it.
    fn put(&mut self, id: ProducerId, producer: Producer, now: TimestampMs) {
        while let Some((used, oldest)) = self.oldest() {
            let is_expired = now.0.saturating_sub(used.0) >= PRODUCER_EXPIRY_MS;
            if !is_expired && self.all.len() < PRODUCERS_MAX {
                break;
            }
            self.forgot = self.forgot.map(|_| true);
            self.leave_order(used, oldest);
            self.all.remove(&oldest);
        }
        self.all.insert(id, Producer { used: now, ..producer });
        self.remembered.insert((now, id));
        if self.remembered.len() > PRODUCERS_REMEMBERED_MAX {
            let resting = self.remembered.pop_first().expect("there are more than none");
            let producer = self.all.get_mut(&resting.1).expect("a listed producer exists");
            producer.recent = VecDeque::new();
            self.resting.insert(resting, ());
        }
    }

    fn leave_order(&mut self, used: TimestampMs, id: ProducerId) {
        if !self.remembered.remove(&(used, id)) {
            self.resting.remove(&(used, id));
        }
    }
}

impl Producer {
    fn new(epoch: u16, used: TimestampMs) -> Producer {
        Producer { epoch, is_over: false, records: 0, began: 0, is_awaited: false, used, recent: VecDeque::new() }
    }
}

/// Everything is to be sent again.
fn again(sequence: u32) -> SequenceCheck {
    SequenceCheck::Refused(Rejection::Conflict { wanted: sequence.into(), actual: 0 })
}

fn no_room() -> Rejection {
    super::bound::Bound::NumberedProducers.reached(PRODUCERS_MAX as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Story {
        producers: Producers,
        tail: u64,
        now: u64,
        may_continue: bool,
    }

    impl Story {
        fn new() -> Story {
            Story { producers: Producers::default(), tail: 0, now: 1, may_continue: false }
        }

        /// A partition that keeps account of whom it forgot.
        fn of_new_topic() -> Story {
            let mut story = Story { may_continue: true, ..Story::new() };
            story.producers.track_evictions();
            story
        }

        /// What becomes of a batch: the offset that it has, or why it has none.
        fn produce(&mut self, id: u64, epoch: u16, base_sequence: u32, count: u32) -> Result<u64, Rejection> {
            let (batch, now) = (BatchProducer { id: ProducerId(id), epoch, base_sequence }, TimestampMs(self.now));
            match self.producers.check_sequence(batch, count, now, self.may_continue) {
                SequenceCheck::Next => {
                    let offset = self.tail;
                    self.producers.appended(batch, Offset(offset), count, now);
                    self.tail += u64::from(count);
                    Ok(offset)
                }
                SequenceCheck::Repeated(offset) => {
                    self.producers.touch(batch.id, now);
                    Ok(offset.0)
                }
                SequenceCheck::Refused(unknown @ Rejection::SessionUnknown { .. }) => {
                    self.producers.end_epoch(batch, now)?;
                    Err(unknown)
                }
                SequenceCheck::Refused(again @ Rejection::Conflict { .. }) => {
                    self.producers.wait_for(batch, now);
                    Err(again)
                }
                SequenceCheck::Refused(rejection) => Err(rejection),
            }
        }
    }

    #[test]
    fn a_retry_gets_its_first_offset_as_long_as_that_is_known_and_is_never_appended_again() {
        let mut story = Story::new();
        for batch in 0..7 {
            assert_eq!(story.produce(9, 0, batch * 10, 10), Ok(u64::from(batch) * 10));
        }
        for batch in 2..7 {
            assert_eq!(story.produce(9, 0, batch * 10, 10), Ok(u64::from(batch) * 10));
        }
        assert_eq!(story.produce(9, 0, 10, 10), Err(Rejection::SequenceOld { sequence: 10, oldest: 20 }));
        assert_eq!(story.produce(9, 0, 30, 20), Err(Rejection::SequenceOld { sequence: 30, oldest: 20 }));
        assert_eq!(story.produce(9, 0, 65, 10), Err(Rejection::SequenceGap { sequence: 65, expected: 70 }));
        assert_eq!(story.produce(9, 0, 80, 10), Err(Rejection::SequenceGap { sequence: 80, expected: 70 }));
        assert_eq!(story.produce(9, 0, 70, 10), Ok(70));
    }

    #[test]
    fn each_epoch_begins_at_zero_and_ends_the_one_before() {
        let mut story = Story::new();
        assert_eq!(story.produce(9, 0, 0, 3), Ok(0));
        assert_eq!(story.produce(9, 1, 3, 3), Err(Rejection::SequenceGap { sequence: 3, expected: 0 }));
        assert_eq!(story.produce(9, 1, 0, 3), Ok(3));
        assert_eq!(story.produce(9, 0, 3, 3), Err(Rejection::SessionEpochOld { epoch: 0, current: 1 }));
        assert_eq!(story.produce(9, 1, 0, 3), Ok(3));
    }

    #[test]
    fn what_a_stranger_sent_before_its_first_batch_arrived_finds_no_place_any_more() {
        let mut story = Story::new();
        let unknown = Err(Rejection::SessionUnknown { producer: 9 });
        assert_eq!(story.produce(9, 0, 5, 5), unknown, "the one before it is under way");
        assert_eq!(story.produce(9, 0, 0, 5), unknown, "and comes too late");
        assert_eq!(story.produce(9, 1, 0, 5), Ok(0), "both are sent again");
        assert_eq!(story.produce(9, 1, 5, 5), Ok(5));
    }

    #[test]
    fn a_producer_that_outlived_its_topic_goes_on_in_the_next_one_from_its_oldest_batch() {
        let mut story = Story::of_new_topic();
        let again = |sequence| Err(Rejection::Conflict { wanted: sequence, actual: 0 });
        // The first batch to arrive is not the oldest under way.
        assert_eq!(story.produce(9, 0, 70, 5), again(70));
        assert_eq!(story.produce(9, 0, 60, 10), again(60));
        assert_eq!(story.produce(9, 0, 75, 5), again(75));
        for (sequence, count, offset) in [(60, 10, 0), (70, 5, 10), (75, 5, 15), (70, 5, 10)] {
            assert_eq!(story.produce(9, 0, sequence, count), Ok(offset), "{sequence}");
        }
        let gap = Err(Rejection::SequenceGap { sequence: 50, expected: 80 });
        assert_eq!(story.produce(9, 0, 50, 10), gap, "it was never stored here: a repetition would pass for success");
        assert_eq!(story.produce(9, 1, 0, 1), Ok(20), "its next epoch begins as ever");
    }

    #[test]
    fn a_stranger_that_cannot_have_outlived_a_topic_does_not_begin_in_the_middle() {
        let mut story = Story { may_continue: false, ..Story::of_new_topic() };
        assert_eq!(story.produce(9, 0, 70, 5), Err(Rejection::SessionUnknown { producer: 9 }));
    }

    #[test]
    fn whoever_may_have_been_forgotten_is_told_so() {
        let mut story = Story::of_new_topic();
        assert_eq!(story.produce(9, 0, 0, 5), Ok(0));
        story.now += PRODUCER_EXPIRY_MS;
        assert_eq!(story.produce(8, 0, 0, 5), Ok(5), "the other one makes way");
        assert_eq!(story.produce(9, 0, 5, 5), Err(Rejection::SessionUnknown { producer: 9 }));
        let mut old = Story::new();
        assert_eq!(old.produce(9, 0, 0, 5), Ok(0));
        old.producers.track_evictions();
        old.may_continue = true;
        assert_eq!(
            old.produce(7, 0, 5, 5),
            Err(Rejection::SessionUnknown { producer: 7 }),
            "nobody kept account before"
        );
    }

    #[test]
    fn sequences_start_over() {
        let mut story = Story::new();
        let step = 100_000;
        let whole = SEQUENCE_MODULUS / u64::from(step);
        story.produce(9, 0, 0, step).expect("it is taken");
        let producer = story.producers.all.get_mut(&ProducerId(9)).expect("it is there");
        (producer.records, producer.recent) = (whole * u64::from(step), VecDeque::new());
        let last = (whole * u64::from(step)) as u32;
        let left = (SEQUENCE_MODULUS - u64::from(last)) as u32;
        let at = story.produce(9, 0, last, left + 7).expect("it goes beyond the last sequence");
        assert_eq!(story.produce(9, 0, last, left + 7), Ok(at));
        assert_eq!(story.produce(9, 0, 7, 1), Ok(at + u64::from(left) + 7));
    }

    #[test]
    fn whoever_was_unused_longest_goes_first_and_nobody_within_an_hour() {
        let mut story = Story::new();
        for id in 0..PRODUCERS_MAX as u64 {
            story.now += u64::from(id == 1);
            assert_eq!(story.produce(id, 0, 0, 1), Ok(id));
        }
        assert_eq!(story.producers.remembered.len(), PRODUCERS_REMEMBERED_MAX);
        assert_eq!(story.produce(0, 0, 0, 1), Err(Rejection::SequenceOld { sequence: 0, oldest: 1 }), "it rests");
        let new = PRODUCERS_MAX as u64 + 5;
        assert_eq!(story.produce(new, 0, 0, 1), Err(no_room()));
        assert_eq!(story.produce(new, 0, 7, 1), Err(no_room()), "it could not be remembered that its epoch is over");
        story.may_continue = true;
        story.producers.restore_eviction_flag(Some(false));
        assert_eq!(story.produce(new, 0, 7, 1), Err(no_room()), "nor that it is awaited");
        story.producers.all.get_mut(&ProducerId(5)).expect("it is there").is_over = true;
        assert_eq!(story.produce(5, 0, 1, 1), Err(Rejection::SessionUnknown { producer: 5 }), "it has its place");
        story.now = 1 + PRODUCER_KEPT_MS;
        assert!(story.produce(new, 0, 0, 1).is_ok());
        assert_eq!(story.producers.all.get(&ProducerId(0)), None);
        assert_eq!(story.produce(new + 1, 0, 0, 1), Err(no_room()), "the next one was used a moment later");
        story.now += PRODUCER_EXPIRY_MS;
        assert!(story.produce(new + 1, 0, 0, 1).is_ok());
        assert_eq!(story.producers.len(), 1, "all others have expired");
    }
}
