//! Append times. They are log times, except that a copied batch keeps the one from its source.

use super::read::MOVES_MAX;
use super::Reads;
use crate::service::{Cause, Target};
use balsa_batch as batch;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_group::driver::ReadOutcome;
use balsa_storage::segments::ReadBatch;
use std::ops::Range;

/// Enough for a run of markers. A read always returns one batch.
const PROBE_BYTES: usize = 4 << 10;

impl Reads<'_> {
    /// Replaces the log times of batches from storage by their append times.
    pub(super) fn set_append_times(self, target: &Target, batches: &mut [ReadBatch]) {
        if batches.iter().all(|read| batch::append_time(&read.batch).is_none()) {
            return;
        }
        if let Some(view) = self.router.partition(target.group()) {
            batches.iter_mut().for_each(|read| read.timestamp = view.append_time(read));
        }
    }

    /// The first offset whose append time is at or after `time`.
    pub(super) async fn located(self, target: &Target, time: TimestampMs) -> Result<Offset, Cause> {
        let first = self.located_by(target, || self.router.offset_for_time(target.group(), time)).await?;
        match self.router.partition(target.group()).and_then(|view| view.mirror) {
            Some(mirror) if first < mirror.end => Box::pin(self.bisect(target, time, first..mirror.end)).await,
            _ => Ok(first),
        }
    }

    /// No index has the times of copied batches. Records below `open` are older than `time`, and those above it are not.
    async fn bisect(self, target: &Target, time: TimestampMs, mut open: Range<Offset>) -> Result<Offset, Cause> {
        while !open.is_empty() {
            let middle = open.start.plus((open.end.0 - open.start.0) / 2);
            match self.first_batch(target, middle..open.end).await? {
                Some(read) if read.timestamp < time => open.start = read.end(),
                Some(read) => open.end = middle.min(read.base_offset),
                None => open.end = middle,
            }
        }
        Ok(open.start)
    }

    /// The first batch that has records among these offsets, with its append time.
    async fn first_batch(self, target: &Target, mut unread: Range<Offset>) -> Result<Option<ReadBatch>, Cause> {
        let mut tries = 0..MOVES_MAX;
        while !unread.is_empty() {
            let outcome = self.router.read(target.group(), unread.start, PROBE_BYTES).await;
            match outcome.map_err(|source| Cause::Command { what: target.to_string(), source })? {
                ReadOutcome::Batches(mut batches) => {
                    self.set_append_times(target, &mut batches);
                    unread.start = batches.last().map_or(unread.end, ReadBatch::end);
                    if let Some(read) = batches.into_iter().find(|read| !batch::is_marker(&read.batch)) {
                        return Ok((read.base_offset < unread.end).then_some(read));
                    }
                }
                ReadOutcome::Gap { end: next } | ReadOutcome::Trimmed { start: next } => unread.start = next,
                ReadOutcome::NotYet => break,
                ReadOutcome::Moved(_) if tries.next().is_some() => {}
                ReadOutcome::Moved(source) | ReadOutcome::Failed(source) => {
                    return Err(Cause::of_read(target.to_string(), source))
                }
            }
        }
        Ok(None)
    }
}
