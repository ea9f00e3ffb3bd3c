//! What a queue keeps from feature level 5 on: how records left it without being accepted, and why they failed.

use super::queue::{Holder, Queue, RecordState, Span};
use crate::partition::Compaction;
use balsa_common::ids::Offset;
use std::collections::BTreeMap;
use std::ops::{AddAssign, Range};
use std::sync::Arc;

/// The records that have left a queue without being accepted, by cause. The last three count offsets, so they include
/// transaction markers and aborted records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unaccepted {
    pub rejected: u64,
    pub out_of_deliveries: u64,
    /// Deleted by retention or a trim.
    pub trimmed: u64,
    pub compacted: u64,
    /// By a reset.
    pub skipped: u64,
}

impl Unaccepted {
    /// The causes, in the order of [`Unaccepted::counts`].
    pub const CAUSES: [&str; 5] = ["rejected", "out_of_deliveries", "trimmed", "compacted", "skipped"];

    #[must_use]
    pub fn counts(&self) -> [u64; 5] {
        [self.rejected, self.out_of_deliveries, self.trimmed, self.compacted, self.skipped]
    }

    /// Those that left the queue while they were waiting for a worker.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.trimmed.saturating_add(self.compacted).saturating_add(self.skipped)
    }

    #[must_use]
    pub fn from_counts([rejected, out_of_deliveries, trimmed, compacted, skipped]: [u64; 5]) -> Unaccepted {
        Unaccepted { rejected, out_of_deliveries, trimmed, compacted, skipped }
    }
}

impl AddAssign for Unaccepted {
    fn add_assign(&mut self, other: Unaccepted) {
        let (own, other) = (self.counts(), other.counts());
        *self = Unaccepted::from_counts(std::array::from_fn(|cause| own[cause].saturating_add(other[cause])));
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    pub unaccepted: Unaccepted,
    /// How many partitions the topic had when the tally began, or when the group last got queues in added ones. It starts
    /// at offset 0 in later ones.
    pub topic_partitions: u32,
    pub(super) old_gaps: OldGaps,
    /// What workers said about their failures. Invariant: each of these records is locked or failed.
    pub(super) reasons: BTreeMap<Offset, Arc<str>>,
}

/// Offsets ahead of the queue that compaction had already emptied when it started. They were never jobs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct OldGaps {
    pub count: u64,
    pub below: Offset,
}

impl OldGaps {
    /// A piece that `start` cuts counts as full, so the count errs towards reporting a loss.
    pub fn from(start: Offset, compaction: Option<&Compaction>) -> OldGaps {
        let Some(compaction) = compaction else { return OldGaps::default() };
        let pieces = compaction.pieces_from(start).iter();
        let records: u64 = pieces.map(|it| u64::from(it.records).min(it.end.0 - it.first.max(start).0)).sum();
        OldGaps { count: compaction.clean.0.saturating_sub(start.0 + records), below: compaction.clean }
    }
}

impl Queue {
    /// `None` below feature level 5.
    #[must_use]
    pub fn tally(&self) -> Option<&Tally> {
        self.tally.as_ref()
    }

    /// Why a record failed, if its worker said so.
    #[must_use]
    pub fn reason(&self, offset: Offset) -> Option<&Arc<str>> {
        self.tally.as_ref()?.reasons.get(&offset)
    }

    pub(super) fn reason_count(&self) -> usize {
        self.tally.as_ref().map_or(0, |tally| tally.reasons.len())
    }

    /// Stores a reason for the records that the holder has locked, until the queue has `reasons_max`.
    pub(super) fn explain(&mut self, holder: Holder, offsets: &Range<Offset>, reason: &Arc<str>, reasons_max: usize) {
        let held = self.parts(offsets).filter(|span| span.lock().is_some_and(|lock| lock.holder == holder));
        let held = Vec::from_iter(held.flat_map(|span| span.offsets.start.0..span.offsets.end.0));
        let Some(Tally { reasons, .. }) = &mut self.tally else { return };
        for offset in held {
            if reasons.len() < reasons_max {
                reasons.insert(Offset(offset), reason.clone());
            }
        }
    }

    /// A reason concerns one delivery.
    pub(super) fn forget_stale_reasons(&mut self) {
        let Some(mut tally) = self.tally.take() else { return };
        tally.reasons.retain(|offset, _| self.may_have_reason(*offset));
        self.tally = Some(tally);
    }

    pub(super) fn may_have_reason(&self, offset: Offset) -> bool {
        let index = self.spans.partition_point(|span| span.offsets.end <= offset);
        self.spans.get(index).is_some_and(|span| span.offsets.contains(&offset) && !span.is_available())
    }

    /// Call it before the failed records among these offsets are removed.
    pub(super) fn count_failed(&mut self, offsets: &Range<Offset>) {
        let count = |is_rejected| self.count_in(offsets, RecordState::Failed { is_rejected });
        self.count(Unaccepted { rejected: count(true), out_of_deliveries: count(false), ..Unaccepted::default() });
    }

    /// Call it before the queue drops the records below the log's start.
    pub(super) fn count_trimmed(&mut self, start: Offset) {
        self.count(Unaccepted { trimmed: self.waiting_in(&(Offset::ZERO..start)), ..Unaccepted::default() });
    }

    /// Call it before the queue passes a gap. Compaction has left those below `clean`.
    pub(super) fn count_gap(&mut self, gap: &Range<Offset>, clean: Offset) {
        let Some(old_gaps) = self.tally.as_ref().map(|tally| tally.old_gaps) else { return };
        let waiting_below = |end: Offset| self.waiting_in(&(gap.start..gap.end.min(end).max(gap.start)));
        let old = waiting_below(clean.min(old_gaps.below)).min(old_gaps.count);
        self.count(Unaccepted { compacted: waiting_below(clean) - old, ..Unaccepted::default() });
        self.tally.iter_mut().for_each(|tally| tally.old_gaps.count -= old);
    }

    /// Restarts the queue at an offset, and keeps its tally.
    pub(super) fn reset(&mut self, start: Offset, compaction: Option<&Compaction>) {
        let (passed, ahead) = (Offset::ZERO..start, OldGaps::from(self.next, compaction).count);
        let old_gaps = OldGaps::from(start, compaction);
        let skipped = self.waiting_in(&passed).saturating_sub(ahead.saturating_sub(old_gaps.count));
        // From now on all gaps are old, so the others count at once.
        let known = self.tally.as_mut().map_or(0, |tally| std::mem::replace(&mut tally.old_gaps, old_gaps).count);
        self.count(Unaccepted { skipped, compacted: ahead.saturating_sub(known), ..Unaccepted::default() });
        self.count_failed(&passed);
        (self.next, self.spans) = (start, Vec::new());
    }

    fn count(&mut self, more: Unaccepted) {
        self.tally.iter_mut().for_each(|tally| tally.unaccepted += more);
    }

    fn waiting_in(&self, offsets: &Range<Offset>) -> u64 {
        let unread = offsets.end.0.saturating_sub(offsets.start.max(self.next).0);
        unread + self.count_in(offsets, RecordState::Available)
    }

    fn count_in(&self, offsets: &Range<Offset>, state: RecordState) -> u64 {
        self.parts(offsets).filter(|span| span.state == state).map(|span| span.count()).sum()
    }

    /// The spans, cut to these offsets.
    fn parts(&self, offsets: &Range<Offset>) -> impl Iterator<Item = Span> + '_ {
        let Range { start, end } = *offsets;
        let cut = move |it: &Span| Span { offsets: it.offsets.start.max(start)..it.offsets.end.min(end), ..*it };
        self.overlapping(offsets).iter().map(cut)
    }
}
