//! Keeps large batches from starving small ones, and from exhausting the node's memory.
//!
//! A large request reserves memory before it is received. Its batch then waits for its turn to be replicated, because
//! a few at once would fill the journals. Large responses have a budget of their own too. Long decompressions run on
//! the request threads, whose number limits their memory.

use super::memory::ReadSize;
use super::{Cause, Target};
use balsa_batch::{self as batch, ContentLimits};
use balsa_common::background;
use balsa_common::limits::SMALL_BYTES_MAX;
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;

/// Runs the node's own `work` on a background thread. That of a request uses `Service::compute`.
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

    pub(super) fn read_size(&self) -> ReadSize {
        ReadSize { is_large: self.expects_large(), bytes: None }
    }

    /// The full check of an uncompressed batch.
    pub(super) fn check_batch(&self, batch: &Bytes) -> Result<(), Cause> {
        batch::validate(batch, self.topic.batch_bytes_max as usize)?;
        self.check_not_a_copy()?;
        self.check_timestamps(batch)?;
        self.check_keys(batch)
    }

    pub(super) fn admit_packed(&self, batch: Bytes, limits: ContentLimits) -> Result<Bytes, Cause> {
        let batch = batch::admit_packed(batch, self.topic.batch_bytes_max as usize, limits)?;
        self.check_not_a_copy()?;
        self.check_timestamps(&batch)?;
        self.check_keys(&batch).map(|()| batch)
    }
}
