//! Timestamps for Kafka clients: each record's timestamp type, and lookups by timestamp.

use super::consume::Position;
use super::Reads;
use crate::service::{Cause, ServiceError, Target};
use balsa_batch as batch;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{READ_RESPONSE_BYTES_MAX, SMALL_BYTES_MAX};
use balsa_group::driver::TailPoint;
use balsa_state::partition::TimestampTypes;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// A record's offset and timestamp.
type Dated = (Offset, TimestampMs);

impl Reads<'_> {
    /// Of the records that the replica on this node has applied.
    #[must_use]
    pub fn timestamp_types(self, target: &Target) -> Arc<TimestampTypes> {
        let own = self.router.driver().look(target.group(), |view| view.machine.partition()?.timestamp_types);
        own.flatten().unwrap_or_else(|| Arc::new(TimestampTypes::all(target.topic.settings.has_log_time)))
    }

    /// The first record that has this timestamp or a later one.
    ///
    /// # Errors
    /// If this node does not lead the partition, or what is stored can't be read.
    pub async fn first_of_time(self, target: &Target, time: TimestampMs) -> Result<Option<Dated>, ServiceError> {
        let TailPoint { start, tail, .. } = self.agreed_tail(target).await?;
        self.first_within(target, time, start..tail).await.map_err(|cause| self.service.error_at(target, cause))
    }

    /// The first of the records that have the highest timestamp. It bisects the timestamps, so it reads a few dozen batches.
    ///
    /// # Errors
    /// As [`Reads::first_of_time`].
    pub async fn first_of_highest_time(self, target: &Target) -> Result<Option<Dated>, ServiceError> {
        let TailPoint { start, tail, .. } = self.agreed_tail(target).await?;
        // No record before `best` is as young as it, and none has a timestamp after `open`.
        let (mut best, mut open) = (None::<Dated>, 0..i64::MAX as u64 + 1);
        while !open.is_empty() {
            let middle = open.start + (open.end - open.start) / 2;
            let found = self.first_within(target, TimestampMs(middle), best.map_or(start, |best| best.0)..tail).await;
            match found.map_err(|cause| self.service.error_at(target, cause))? {
                Some(found) => (best, open.start) = (Some(found), found.1 .0 + 1),
                None => open.end = middle,
            }
        }
        Ok(best)
    }

    /// When the log took a record, or the next one that compaction has left. `None` if it is trimmed, or can't be read now.
    pub async fn log_time_of(self, target: &Target, offset: Offset) -> Option<TimestampMs> {
        let compacted =
            self.router.partition(target.group()).filter(|it| (it.start..it.needed().offset).contains(&offset));
        let end = compacted.map_or(offset.next(), |partition| partition.tail);
        Some(self.first_in_run(target, TimestampMs(0), offset..end, true).await.ok()??.1)
    }

    async fn first_within(self, target: &Target, time: TimestampMs, of: Range<Offset>) -> Result<Option<Dated>, Cause> {
        for (run, has_log_time) in self.timestamp_types(target).runs(of) {
            if let Some(found) = self.first_in_run(target, time, run, has_log_time).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn first_in_run(
        self,
        target: &Target,
        time: TimestampMs,
        mut run: Range<Offset>,
        has_log_time: bool,
    ) -> Result<Option<Dated>, Cause> {
        let (mut is_known, bytes_max) =
            (self.router.leadership(target.group()).map(|it| it.term), READ_RESPONSE_BYTES_MAX);
        loop {
            let next = match has_log_time {
                true => self.logged_at(target, time).await?,
                false => self.made_at(target, time, run.start).await?,
            };
            run.start = run.start.max(next);
            if run.is_empty() {
                return Ok(None);
            }
            let position = Position {
                target: target.clone(),
                offset: run.start,
                bytes_max,
                is_known,
                reads_committed: false,
                follower_term: None,
            };
            let found = self.found_at(&position, bytes_max).await?;
            is_known = Some(found.term);
            for read in &found.batches {
                if read.base_offset >= run.end || batch::peek(&read.batch).is_some_and(|summary| summary.count == 0) {
                    return Ok(None);
                }
                if has_log_time {
                    return Ok(Some((run.start.max(read.base_offset), read.timestamp)));
                }
                if batch::peek(&read.batch).is_some_and(|summary| summary.max_timestamp >= time) {
                    if let Some(first) = self.first_in_batch(read.batch.clone(), time, run.start).await? {
                        return Ok(Some(first));
                    }
                }
                run.start = read.end();
            }
        }
    }

    /// A long decompression runs on a request thread.
    async fn first_in_batch(self, stored: Bytes, time: TimestampMs, from: Offset) -> Result<Option<Dated>, Cause> {
        if let Ok(plain) = batch::unpack_within(&stored, SMALL_BYTES_MAX) {
            return Ok(first_among(&plain, time, from));
        }
        let search = move || {
            let plain = batch::unpack(&stored).expect("it was unpacked before it was stored");
            first_among(&plain, time, from)
        };
        self.service.compute_large(search).await
    }
}

fn first_among(plain: &[Bytes], time: TimestampMs, from: Offset) -> Option<Dated> {
    let first = plain.iter().flat_map(batch::records).find(|it| it.timestamp >= time && it.offset >= from)?;
    Some((first.offset, first.timestamp))
}
