//! Keeps large batches from starving small ones, and from exhausting the node's memory.
//!
//! A large request reserves memory before it is received. Its batch then waits for its turn to be replicated, because
//! a few at once would fill the journals. Large responses have a budget of their own too. Long decompressions run on
//! the background threads, whose number limits their memory.

use super::error::at_most;
use super::memory::{MemoryBudget, Reservation};
use super::{Cause, Service, ServiceError, Target};
use balsa_batch::{self as batch, ContentLimits, PackedError};
use balsa_common::background;
use balsa_common::level::Level;
use balsa_common::limits::{
    BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, LARGE_APPENDS_INFLIGHT_BYTES, LARGE_READS_HELD_BYTES_MAX,
    LARGE_REQUESTS_HELD_BYTES_MAX, SMALL_BYTES_MAX,
};
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;
use std::time::Duration;

const LEVEL_OF_LARGE_BATCHES: Level = Level(4);
/// A gigabyte of other requests may be ahead in the queue.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) struct LargeBudgets {
    requests: MemoryBudget,
    appends: MemoryBudget,
    reads: MemoryBudget,
}

impl Default for LargeBudgets {
    fn default() -> LargeBudgets {
        LargeBudgets {
            requests: MemoryBudget::new(LARGE_REQUESTS_HELD_BYTES_MAX, "large requests").waiting(REQUEST_TIMEOUT),
            appends: MemoryBudget::new(LARGE_APPENDS_INFLIGHT_BYTES, "large batches in flight"),
            reads: MemoryBudget::new(LARGE_READS_HELD_BYTES_MAX, "large responses that clients have not read"),
        }
    }
}

/// Runs `work` on a background thread, unless the caller is gone by then.
pub(super) async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Cause> {
    background::result_of(async move { work() }).await.ok_or(Cause::ShuttingDown)
}

/// Whether a read has exceeded a small reservation. Only its first batch can.
pub(super) fn begins_large(batches: &[ReadBatch]) -> bool {
    batches.first().is_some_and(|first| first.batch.len() > SMALL_BYTES_MAX)
}

impl Target {
    /// Other topics can have large batches too: from an earlier setting, or after decompression.
    pub(super) fn expects_large(&self) -> bool {
        self.topic.batch_bytes_max as usize > SMALL_BYTES_MAX
    }

    /// The full check of an uncompressed batch.
    pub(super) fn check_batch(&self, batch: &Bytes) -> Result<(), Cause> {
        batch::validate(batch, self.topic.batch_bytes_max as usize)?;
        if self.level < LEVEL_OF_LARGE_BATCHES {
            batch::check_narrow(batch)?;
        }
        self.check_keys(batch)
    }

    fn admit_packed(&self, batch: Bytes, limits: ContentLimits) -> Result<Bytes, Cause> {
        let batch = batch::admit_packed(batch, self.topic.batch_bytes_max as usize, limits)?;
        self.check_keys(&batch).map(|()| batch)
    }
}

impl Service {
    /// Checks a topic's new limit on the size of batches.
    ///
    /// # Errors
    /// If it is too high, or too high for the cluster's feature level.
    pub async fn check_batch_limit(&self, bytes: Option<u32>) -> Result<(), ServiceError> {
        let bytes = bytes.unwrap_or(0) as usize;
        at_most("the maximum batch size in bytes", bytes, BATCH_BYTES_MAX)?;
        if bytes > BATCH_BYTES_DEFAULT && self.router.await_level(LEVEL_OF_LARGE_BATCHES).await.is_err() {
            let what = format!(
                "the maximum batch size cannot exceed {BATCH_BYTES_DEFAULT} bytes until all nodes run 0.4.0 or later \
                 (feature level 4)"
            );
            return Err(Cause::Invalid(what).into());
        }
        Ok(())
    }

    /// The full check of a batch that may be compressed. Returns it as it is to be stored.
    pub(super) async fn admit_packed(&self, target: &Target, batch: Bytes) -> Result<Bytes, Cause> {
        let mut limits =
            if target.level < LEVEL_OF_LARGE_BATCHES { ContentLimits::BELOW_LEVEL_4 } else { ContentLimits::NEWEST };
        match target.admit_packed(batch.clone(), limits.quick()) {
            Err(Cause::Packed(PackedError::UnpackedTooLong { .. } | PackedError::RecordTooLong { .. })) => {}
            admitted => return admitted,
        }
        let (settings, target) = (self.kept_settings(&target.topic.name), target.clone());
        if let Some(Ok(bytes)) = settings.get("max.decompressed.message.bytes").map(|value| value.parse::<usize>()) {
            limits.record_bytes = limits.record_bytes.min(bytes);
        }
        aside(move || target.admit_packed(batch, limits)).await?
    }

    /// Memory for a large request that has yet to be received.
    ///
    /// # Errors
    /// If other large requests use all of it, now or, with `may_wait`, for too long.
    pub async fn room_for_large_request(&self, bytes: usize, may_wait: bool) -> Result<Reservation, ServiceError> {
        let budget = &self.large.requests;
        Ok(if may_wait { budget.take(bytes).await? } else { budget.take_now(bytes)? })
    }

    /// Memory for a batch until its outcome is known. Only a large one waits.
    pub(super) async fn room_to_append(&self, bytes: usize) -> Result<Reservation, Cause> {
        match bytes > SMALL_BYTES_MAX {
            true => Box::pin(self.large.appends.take(bytes.min(LARGE_APPENDS_INFLIGHT_BYTES))).await,
            false => self.request_room.take_now(bytes),
        }
    }

    /// Memory for a read of about `bytes`. A batch is returned whole even if it exceeds that.
    pub(super) async fn room_to_read(&self, bytes: usize, is_large: bool) -> Result<Reservation, Cause> {
        match is_large {
            true => self.large.reads.take(bytes.max(BATCH_BYTES_MAX)).await,
            false => self.read_room.take(bytes + BATCH_BYTES_DEFAULT).await,
        }
    }

    /// Memory for a large response that another node has sent, if there is any now.
    #[must_use]
    pub fn room_for_large_answer(&self, bytes: usize) -> Option<Reservation> {
        self.large.reads.take_now(bytes).ok()
    }
}
