//! Append times. They are log times, except that a copied batch keeps the one from its source.
//!
//! They never fall within a partition: see `Mirrors::append`.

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
        let first = self.logged_at(target, time).await?;
        match self.router.partition(target.group()).and_then(|view| view.mirror) {
            Some(mirror) if first < mirror.end => Ok(Box::pin(self.bisect(target, time, first..mirror.end)).await?.0),
            _ => Ok(first),
        }
    }

    /// The same by log time, which differs only for copied records.
    pub(super) async fn logged_at(self, target: &Target, time: TimestampMs) -> Result<Offset, Cause> {
        self.located_by(target, || self.router.offset_for_time(target.group(), time)).await
    }

    /// The append time of the last record among these offsets. It searches from their end, where markers may be.
    pub(in crate::service) async fn last_append_time(
        self,
        target: &Target,
        log: Range<Offset>,
    ) -> Result<Option<TimestampMs>, Cause> {
        let (mut unread, mut step) = (log, 1);
        while !unread.is_empty() {
            let from = Offset(unread.end.0.saturating_sub(step)).max(unread.start);
            if let (_, Some(time)) = self.bisect(target, TimestampMs(u64::MAX), from..unread.end).await? {
                return Ok(Some(time));
            }
            (unread.end, step) = (from, step.saturating_mul(2));
        }
        Ok(None)
    }

    /// No index has the times of copied batches. Records below `open` are older than `time`, and those above it are not.
    ///
    /// Returns where the older records end, and the time of the last one if that is in `open`.
    async fn bisect(
        self,
        target: &Target,
        time: TimestampMs,
        mut open: Range<Offset>,
    ) -> Result<(Offset, Option<TimestampMs>), Cause> {
        let mut older = None;
        while !open.is_empty() {
            let middle = open.start.plus((open.end.0 - open.start.0) / 2);
            match self.first_batch(target, middle..open.end).await? {
                Some(read) if read.timestamp < time => (open.start, older) = (read.end(), Some(read.timestamp)),
                Some(read) => open.end = middle.min(read.base_offset),
                None => open.end = middle,
            }
        }
        Ok((open.start, older))
    }

    /// The first batch that has records among these offsets, with its append time.
    async fn first_batch(self, target: &Target, mut unread: Range<Offset>) -> Result<Option<ReadBatch>, Cause> {
        let mut tries = 0..MOVES_MAX;
        while !unread.is_empty() {
            self.await_archive(target, unread.start, false).await?;
            let _room = self.service.memory().room_to_read(PROBE_BYTES, target.read_size()).await?;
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
