//! Gives a queue its failed records again: those that it has kept, and those that have left it with a dead letter.
//!
//! Both changes use the partition's idempotency keys. A record may fail again before a lost response is retried, and the
//! retry must neither deliver it once more nor report other counts.

use super::queue::{Queue, RecordState, Span};
use super::{QueueChange, QueueCommand};
use crate::codec::DecodeError;
use crate::partition::{IdempotencyKey, PartitionMachine};
use crate::proposal::Proposal;
use balsa_common::ids::Offset;
use std::sync::Arc;

/// What becomes of the failed records in a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Settlement {
    /// They stay, and the key is not stored.
    Count = 0,
    /// They are delivered again, as if for the first time.
    Requeue = 1,
    Discard = 2,
}

/// The failed records that a queue had.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Settled {
    pub in_log: u32,
    /// Below the log's start.
    pub trimmed: u32,
}

/// The outcome of offering a record again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Offered {
    /// The group will get the record, or has it now.
    Yes = 0,
    /// An offer or an append with this key came before.
    Repeated = 1,
    OutsideLog = 2,
    /// The queue cannot have more records in flight.
    QueueFull = 3,
}

impl Settlement {
    pub(super) fn from_code(code: u8) -> Result<Settlement, DecodeError> {
        let known = [Self::Count, Self::Requeue, Self::Discard].into_iter().find(|it| *it as u8 == code);
        known.ok_or(DecodeError::Forbidden { field: "action", value: code.into() })
    }

    #[must_use]
    pub fn propose(self, group: Arc<str>, key: IdempotencyKey) -> Proposal<Settled> {
        let command = QueueCommand { group, change: QueueChange::Settle { key, action: self } }.encode();
        Proposal { command, read: |_, extra, _| Some(Settled { in_log: extra as u32, trimmed: (extra >> 32) as u32 }) }
    }
}

impl Offered {
    #[must_use]
    pub fn propose(group: Arc<str>, key: IdempotencyKey, offset: Offset) -> Proposal<Offered> {
        const ALL: [Offered; 4] = [Offered::Yes, Offered::Repeated, Offered::OutsideLog, Offered::QueueFull];
        let command = QueueCommand { group, change: QueueChange::Offer { key, offset } }.encode();
        Proposal { command, read: |_, extra, _| ALL.into_iter().find(|it| *it as u64 == extra) }
    }
}

impl PartitionMachine {
    /// Returns the encoded [`Settled`].
    pub(super) fn settle(&mut self, queue: &mut Queue, key: IdempotencyKey, action: Settlement) -> u64 {
        if let Some(earlier) = self.idempotency_keys.claimed(key) {
            return earlier;
        }
        let (mut in_log, mut trimmed) = (0, 0);
        for span in queue.spans.iter().filter(|span| span.is_failed()) {
            let below = self.start.0.saturating_sub(span.offsets.start.0).min(span.count());
            trimmed += below;
            in_log += span.count() - below;
        }
        match action {
            Settlement::Count => {}
            Settlement::Requeue => queue.spans.iter_mut().filter(|span| span.is_failed()).for_each(Span::restart),
            Settlement::Discard => queue.archive(&(Offset::ZERO..queue.next)),
        }
        let settled = in_log | (trimmed << 32);
        if action != Settlement::Count {
            self.idempotency_keys.claim(key, settled, self.timestamp);
        }
        settled
    }

    /// The key is stored as that of an append, so a dead letter is never both offered and appended.
    pub(super) fn offer(&mut self, queue: &mut Queue, key: IdempotencyKey, offset: Offset, capacity: u64) -> Offered {
        if self.idempotency_keys.has_appended(key) {
            return Offered::Repeated;
        }
        if !(self.start..self.tail).contains(&offset) {
            return Offered::OutsideLog;
        }
        let offsets = offset..offset.next();
        let within = queue.isolate(&offsets);
        if !within.is_empty() {
            queue.spans[within].iter_mut().filter(|span| span.is_failed()).for_each(Span::restart);
        } else if offset < queue.next {
            if queue.in_flight() >= capacity {
                return Offered::QueueFull;
            }
            queue.spans.insert(within.start, Span { offsets, deliveries: 0, state: RecordState::Available });
        }
        self.idempotency_keys.count_as_appended(key, offset, self.timestamp);
        Offered::Yes
    }
}

impl Span {
    fn restart(&mut self) {
        self.state = RecordState::Available;
        self.deliveries = 0;
    }
}
