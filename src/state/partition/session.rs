//! A producer session, which deduplicates retried appends.
//!
//! A session numbers its records from zero. A batch header carries the *sequence* number of its first record, modulo
//! 2^31. Internally the session counts in 64 bits and never wraps, so comparisons are exact: a sequence maps to the
//! unique number that is at most 2^30 below the expected one.
//!
//! The session accepts only the expected sequence, and keeps the last `SESSION_WINDOW_BATCHES` batches with their
//! offsets. It never accepts a batch after a gap, or the same sequence twice. A retry older than this window is
//! rejected with an error that says whether it may have happened. Fences and expected offsets are checked elsewhere.

use balsa_batch::BatchProducer;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{BATCH_RECORDS_MAX, SESSION_WINDOW_BATCHES};
use balsa_common::results::Rejection;
use std::collections::VecDeque;
use std::sync::Arc;

/// Sequences run from zero up to this, and start over.
pub const SEQUENCE_MODULUS: u64 = 1 << 31;

/// A sequence further behind the expected one than this is taken to be ahead of it.
const BEHIND_MAX: u64 = SEQUENCE_MODULUS / 2;

/// The highest epoch that a batch's header holds.
pub(crate) const EPOCH_MAX: u16 = i16::MAX as u16;

// Every remembered sequence can be told from one that is ahead.
const _: () = assert!((SESSION_WINDOW_BATCHES * BATCH_RECORDS_MAX) as u64 <= BEHIND_MAX);

/// A batch that the session appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Remembered {
    /// Number of its first record, counted from the session's first, never wrapping.
    pub(crate) first: u64,
    /// Offset of its first record.
    pub(crate) offset: Offset,
    /// Records in it.
    pub(crate) count: u32,
    /// The session's epoch then.
    pub(crate) epoch: u16,
}

/// An open producer session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Session {
    pub(crate) name: Option<Arc<str>>,
    /// At most [`EPOCH_MAX`].
    pub(crate) epoch: u16,
    /// Records appended in its whole life. The next sequence is this, modulo 2^31.
    pub(crate) records: u64,
    /// The log's time when it was last opened, appended to, or retried successfully.
    pub(crate) used: TimestampMs,
    /// The tail after its last append; zero if there was none.
    pub(crate) tail: Offset,
    /// Invariant: ascending, without gaps in `first`, and, unless empty, ends at `records`.
    pub(crate) window: VecDeque<Remembered>,
    /// What the client sent with the last batch. Invariant: only with a name, and with records.
    pub(crate) input_digest: Option<u64>,
}

/// What a session decides about a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SequenceCheck {
    /// It is the expected one.
    Next,
    /// It was appended before, there.
    Repeated(Offset),
    /// It must not be appended.
    Refused(Rejection),
}

impl Session {
    pub(crate) fn new(name: Option<Arc<str>>, now: TimestampMs) -> Session {
        Session {
            name,
            epoch: 0,
            records: 0,
            used: now,
            tail: Offset::ZERO,
            window: VecDeque::new(),
            input_digest: None,
        }
    }

    /// Sequence of the next record.
    pub(crate) fn next_sequence(&self) -> u32 {
        wrapped(self.records)
    }

    /// Judges a batch of `count` records; changes nothing.
    ///
    /// An older epoch is refused, with one exception. A batch that was appended under that very epoch keeps its first
    /// offset: the promise to its producer outlives the epoch, and *did not happen* would be false. What the present
    /// holder retries from an earlier epoch is the same work carried on, so that matches too.
    pub(crate) fn check_sequence(&self, batch: BatchProducer, count: u32) -> SequenceCheck {
        let BatchProducer { id, epoch, base_sequence: sequence } = batch;
        if epoch > self.epoch {
            return SequenceCheck::Refused(Rejection::SessionUnknown { producer: id.0 });
        }
        let outdated = Rejection::SessionEpochOld { epoch: epoch.into(), current: self.epoch.into() };
        let held = epoch == self.epoch;
        let behind = (u64::from(self.next_sequence()) + SEQUENCE_MODULUS - u64::from(sequence)) % SEQUENCE_MODULUS;
        if behind == 0 || behind > self.records.min(BEHIND_MAX) {
            return match (held, behind) {
                (false, _) => SequenceCheck::Refused(outdated),
                (true, 0) => SequenceCheck::Next,
                (true, _) => SequenceCheck::Refused(Rejection::SequenceGap {
                    sequence: sequence.into(),
                    expected: self.next_sequence().into(),
                }),
            };
        }
        let first = self.records - behind;
        let oldest = self.window.front().map_or(self.records, |oldest| oldest.first);
        if first < oldest {
            let oldest = wrapped(oldest).into();
            return SequenceCheck::Refused(Rejection::SequenceOld { sequence: sequence.into(), oldest });
        }
        match self.window.binary_search_by_key(&first, |remembered| remembered.first) {
            Ok(at) if !held && self.window[at].epoch != epoch => SequenceCheck::Refused(outdated),
            Ok(at) if self.window[at].count == count => SequenceCheck::Repeated(self.window[at].offset),
            _ => SequenceCheck::Refused(Rejection::RetryDiffers { sequence: sequence.into() }),
        }
    }

    /// Remembers a batch that was judged `Next` and is appended now.
    pub(crate) fn remember(&mut self, offset: Offset, count: u32, now: TimestampMs) {
        if self.window.len() == SESSION_WINDOW_BATCHES {
            self.window.pop_front();
        }
        self.window.push_back(Remembered { first: self.records, offset, count, epoch: self.epoch });
        self.records += u64::from(count);
        self.tail = offset.plus(count.into());
        self.used = now;
    }
}

fn wrapped(record: u64) -> u32 {
    (record % SEQUENCE_MODULUS) as u32
}
