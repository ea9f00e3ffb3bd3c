//! One share group's progress in one partition.
//!
//! ```text
//! available ──acquire──> locked ──accept───────────────────────────> finished
//!     ^                    │ └────reject──────────> failed ──archive──┘
//!     ├─release or expiry──┴──after the last delivery──┤
//!     └──────────────────────requeue───────────────────┘
//! ```
//!
//! Only unfinished records are stored, and only they count towards the limit. So one slow record holds up no others.

use super::command::{Ack, AckType, Acquire, Delivery, Run};
use super::tally::Tally;
use balsa_common::ids::Offset;
use balsa_common::results::Rejection;
use std::collections::BTreeSet;
use std::ops::Range;

/// Who may acknowledge a record: a Kafka member, or one `balsa.v1` acquisition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holder(pub u64);

impl Holder {
    #[must_use]
    pub fn of_member(id: &str) -> Holder {
        let digest = blake3::hash(id.as_bytes());
        Holder(u64::from_le_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes")))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lock {
    pub holder: Holder,
    /// Each acquisition and renewal has a new number, so a late expiry does not affect it.
    pub number: u64,
    /// What the holder was promised, whatever the group's setting is by now.
    pub duration_ms: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordState {
    Available,
    Locked(Lock),
    /// Rejected, or out of deliveries. It waits for its dead letter to be written, or to be requeued.
    Failed {
        is_rejected: bool,
    },
}

/// Consecutive records in the same state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    pub offsets: Range<Offset>,
    /// How often they have been acquired.
    pub deliveries: u8,
    pub state: RecordState,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Queue {
    /// No record from here on has been acquired. Invariant: between the log's start and end offsets.
    pub(super) next: Offset,
    /// The unfinished records below `next`, which are *in flight*. Invariant: ascending and disjoint.
    pub(super) spans: Vec<Span>,
    pub(super) tally: Option<Tally>,
    pub(super) has_safe_defaults: bool,
}

/// The unfinished offsets of a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QueueCounts {
    pub waiting: u64,
    pub locked: u64,
    pub failed: u64,
}

impl Span {
    #[must_use]
    pub fn count(&self) -> u64 {
        self.offsets.end.0 - self.offsets.start.0
    }

    #[must_use]
    pub fn lock(&self) -> Option<Lock> {
        match self.state {
            RecordState::Locked(lock) => Some(lock),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_available(&self) -> bool {
        self.state == RecordState::Available
    }

    #[must_use]
    pub fn is_failed(&self) -> bool {
        matches!(self.state, RecordState::Failed { .. })
    }

    fn undo_delivery(&mut self) {
        (self.state, self.deliveries) = (RecordState::Available, self.deliveries - 1);
    }

    fn release(&mut self, deliveries_max: u8) {
        let is_exhausted = self.deliveries >= deliveries_max;
        self.state = if is_exhausted { RecordState::Failed { is_rejected: false } } else { RecordState::Available };
    }
}

impl Queue {
    #[must_use]
    pub fn starting_at(next: Offset) -> Queue {
        Queue { next, spans: Vec::new(), tally: None, has_safe_defaults: false }
    }

    /// Whether Kafka's workers too start at the earliest record and read only committed ones, unless the group's settings
    /// say otherwise. False in a group from before feature level 7, which keeps Kafka's defaults.
    #[must_use]
    pub fn has_safe_defaults(&self) -> bool {
        self.has_safe_defaults
    }

    /// All records below this offset are finished.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.spans.first().map_or(self.next, |span| span.offsets.start)
    }

    /// No record from this offset on has been acquired.
    #[must_use]
    pub fn first_unread(&self) -> Offset {
        self.next
    }

    #[must_use]
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// The spans that contain any of these offsets.
    #[must_use]
    pub fn overlapping(&self, offsets: &Range<Offset>) -> &[Span] {
        let rest = &self.spans[self.spans.partition_point(|span| span.offsets.end <= offsets.start)..];
        &rest[..rest.partition_point(|span| span.offsets.start < offsets.end)]
    }

    #[must_use]
    pub fn in_flight(&self) -> u64 {
        self.spans.iter().map(Span::count).sum()
    }

    /// `tail` is the log's end offset.
    #[must_use]
    pub fn counts(&self, tail: Offset) -> QueueCounts {
        let mut counts = QueueCounts { waiting: tail.0.saturating_sub(self.next.0), ..QueueCounts::default() };
        for span in &self.spans {
            match span.state {
                RecordState::Available => counts.waiting += span.count(),
                RecordState::Locked(_) => counts.locked += span.count(),
                RecordState::Failed { .. } => counts.failed += span.count(),
            }
        }
        counts
    }

    /// Locks those of the named records that are available, and finishes the gaps. It stops where it would skip an offset,
    /// or have more than `capacity` records in flight.
    pub fn acquire(&mut self, acquire: &Acquire, number: u64, capacity: u64) -> Vec<Delivery> {
        self.acquire_in(Offset::ZERO, acquire, number, capacity)
    }

    /// The same in a log that is compacted below `clean`.
    pub(super) fn acquire_in(&mut self, clean: Offset, acquire: &Acquire, number: u64, capacity: u64) -> Vec<Delivery> {
        let state = RecordState::Locked(Lock { holder: acquire.holder, number, duration_ms: acquire.lock_ms });
        let (mut spare, mut deliveries) = (capacity.saturating_sub(self.in_flight()), Vec::new());
        for Run { offsets, is_gap } in &acquire.runs {
            if offsets.start > self.next {
                break;
            }
            if *is_gap {
                self.count_gap(offsets, clean);
                self.remove(offsets, Span::is_available);
                self.next = self.next.max(offsets.end);
                continue;
            }
            let unread = self.next..offsets.end.min(self.next.plus(spare));
            if !unread.is_empty() {
                let span = Span { offsets: unread, deliveries: 0, state: RecordState::Available };
                (self.next, spare) = (span.offsets.end, spare - span.count());
                self.spans.push(span);
            }
            let within = self.isolate(offsets);
            for span in self.spans[within].iter_mut().filter(|span| span.is_available()) {
                (span.state, span.deliveries) = (state, span.deliveries.saturating_add(1));
                deliveries.push(Delivery { offsets: span.offsets.clone(), count: span.deliveries });
            }
        }
        deliveries
    }

    /// `renewed` names the holder, and replaces its lock in a renewal.
    pub(super) fn acknowledge(&mut self, ack: &Ack, renewed: Lock, deliveries_max: u8) -> Result<(), Rejection> {
        let within = self.isolate(&ack.offsets);
        let spans = &mut self.spans[within];
        let held = spans.iter().filter(|span| span.lock().is_some_and(|lock| lock.holder == renewed.holder));
        if ack.offsets.start.plus(held.map(Span::count).sum()) != ack.offsets.end {
            let is_over = ack.offsets.end <= self.next && spans.iter().all(Span::is_failed);
            return Err(if is_over { Rejection::Exists } else { Rejection::NotFound });
        }
        for span in spans {
            match ack.kind {
                AckType::Accept => {}
                AckType::Release => span.release(deliveries_max),
                AckType::Reject => span.state = RecordState::Failed { is_rejected: true },
                AckType::Renew => {
                    // If the response is lost, the holder still relies on the earlier duration.
                    let duration_ms = span.lock().map_or(0, |lock| lock.duration_ms).max(renewed.duration_ms);
                    span.state = RecordState::Locked(Lock { duration_ms, ..renewed });
                }
                AckType::Return => span.undo_delivery(),
            }
        }
        self.remove(&ack.offsets, |_| ack.kind == AckType::Accept);
        Ok(())
    }

    pub(super) fn expire(&mut self, locks: &BTreeSet<u64>, deliveries_max: u8) {
        let expired = self.spans.iter_mut().filter(|span| span.lock().is_some_and(|lock| locks.contains(&lock.number)));
        expired.for_each(|span| span.release(deliveries_max));
    }

    pub(super) fn return_all(&mut self) {
        self.spans.iter_mut().filter(|span| span.lock().is_some()).for_each(Span::undo_delivery);
    }

    pub(super) fn archive(&mut self, offsets: &Range<Offset>) {
        self.count_failed(offsets);
        self.remove(offsets, Span::is_failed);
    }

    pub(super) fn require_unlocked(&self) -> Result<(), Rejection> {
        match self.counts(self.next).locked {
            0 => Ok(()),
            actual => Err(Rejection::Conflict { wanted: 0, actual }),
        }
    }

    /// Drops the available records below the log's start offset, and merges equal neighbours. A worker can still finish a
    /// trimmed record that it holds.
    pub(super) fn trim(&mut self, start: Offset) {
        self.count_trimmed(start);
        self.forget_stale_reasons();
        self.remove(&(Offset::ZERO..start), Span::is_available);
        self.next = self.next.max(start);
        self.spans.dedup_by(|span, before| {
            let continues = (before.offsets.end, before.deliveries, before.state)
                == (span.offsets.start, span.deliveries, span.state);
            if continues {
                before.offsets.end = span.offsets.end;
            }
            continues
        });
    }

    fn remove(&mut self, offsets: &Range<Offset>, is_finished: impl Fn(&Span) -> bool) {
        let within = self.isolate(offsets);
        self.spans.extract_if(within, |span| is_finished(span)).for_each(drop);
    }

    /// Splits the spans at both ends of a range, and returns the indexes of those inside it.
    pub(super) fn isolate(&mut self, offsets: &Range<Offset>) -> Range<usize> {
        self.split_at(offsets.start)..self.split_at(offsets.end)
    }

    fn split_at(&mut self, offset: Offset) -> usize {
        let index = self.spans.partition_point(|span| span.offsets.end <= offset);
        let Some(span) = self.spans.get_mut(index).filter(|span| span.offsets.start < offset) else { return index };
        let rest = Span { offsets: offset..span.offsets.end, ..*span };
        span.offsets.end = offset;
        self.spans.insert(index + 1, rest);
        index + 1
    }
}
