//! Reads a partition's local replica up to its last stable offset, together with the aborts that apply.
//!
//! The stable offset and the aborts come from one view, which is taken before the batches. Otherwise a trim in between could
//! forget an abort, and its records would pass as committed.

use super::router::Router;
use balsa_batch as batch;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::limits::ENTRY_BYTES_MAX;
use balsa_group::driver::{CommandError, GroupView, ReadOutcome};
use balsa_state::partition::{Abort, PartitionView};
use balsa_state::MachineView;
use balsa_storage::segments::ReadBatch;

/// Reads before the reader is sent to another node.
const TRIES: usize = 4;

/// The last stable offset of a replica.
#[must_use]
pub(crate) fn stable_of(view: &GroupView<MachineView>) -> Offset {
    match &view.machine {
        MachineView::Partition(partition) => partition.barrier().unwrap_or(view.tail),
        _ => view.tail,
    }
}

/// Whether a stable batch has records that count: it is neither aborted nor a marker.
#[must_use]
pub fn is_committed(read: &ReadBatch, aborts: &[Abort]) -> bool {
    !batch::is_marker(&read.batch) && !aborts.iter().any(|abort| abort.covers(read))
}

impl Router {
    /// Like [`Router::read`], but ends at the last stable offset. The aborts are ordered by their first offset.
    ///
    /// # Errors
    /// As [`Router::read`].
    pub async fn read_stable(
        &self,
        group: GroupId,
        from: Offset,
        bytes_max: usize,
    ) -> Result<(ReadOutcome, Vec<Abort>), CommandError> {
        for _ in 0..TRIES {
            let view = self.partition(group).ok_or(CommandError::NotHosted(group))?;
            let outcome = self.read_below_barrier(group, &view, from, bytes_max).await?;
            let ReadOutcome::Batches(batches) = &outcome else { return Ok((outcome, Vec::new())) };
            match self.aborts_among(group, &view, batches).await? {
                Ok(aborts) => return Ok((outcome, aborts)),
                Err(ReadOutcome::Trimmed { .. }) => {} // the page was evicted, or is gone with its records
                Err(failed) => return Ok((failed, Vec::new())),
            }
        }
        Err(CommandError::NotHosted(group))
    }

    async fn read_below_barrier(
        &self,
        group: GroupId,
        view: &PartitionView,
        from: Offset,
        bytes_max: usize,
    ) -> Result<ReadOutcome, CommandError> {
        let (stable, is_held) = (view.stable(), view.barrier().is_some());
        if view.transactions.is_some() && from < view.start {
            return Ok(ReadOutcome::Trimmed { start: view.start });
        }
        if is_held && from >= stable {
            return Ok(ReadOutcome::NotYet);
        }
        let outcome = self.read(group, from, bytes_max).await?;
        let ReadOutcome::Batches(mut batches) = outcome else { return Ok(outcome) };
        // The log may be ahead of the view, which says nothing about later transactions.
        let is_unstable = |read: &ReadBatch| read.end() > stable && (is_held || batch::is_transactional(&read.batch));
        let is_ahead = from > stable && self.partition(group).is_none_or(|now| now.transactions.is_some());
        match batches.iter().position(|read| is_ahead || is_unstable(read)) {
            Some(0) if from < stable => {
                return Ok(ReadOutcome::Gap { end: stable.min(batches[0].base_offset).max(from) })
            }
            Some(0) => return Ok(ReadOutcome::NotYet),
            Some(first) => batches.truncate(first),
            None => {}
        }
        Ok(ReadOutcome::Batches(batches))
    }

    /// The inner error is the outcome of reading a page.
    pub(crate) async fn aborts_among(
        &self,
        group: GroupId,
        view: &PartitionView,
        batches: &[ReadBatch],
    ) -> Result<Result<Vec<Abort>, ReadOutcome>, CommandError> {
        // Given an abort whose marker precedes the batches, a Kafka client would drop that producer's later records.
        let first = batches.iter().find(|read| batch::is_transactional(&read.batch));
        let (Some(transactions), Some(first), Some(last)) = (&view.transactions, first, batches.last()) else {
            return Ok(Ok(Vec::new()));
        };
        let offsets = first.base_offset..last.end();
        let (mut aborts, pages) = transactions.aborts_in(&offsets);
        for page in pages {
            let read = match view.archive.as_ref().filter(|list| page.index <= list.local.index) {
                Some(list) => Box::pin(self.archived_entry(group, list, page.index)).await?,
                None => self.driver().entries(group, page.index..page.index.next(), ENTRY_BYTES_MAX as u64).await?,
            };
            let entries = match read {
                Ok(entries) => entries,
                Err(outcome) => return Ok(Err(outcome)),
            };
            let stored = entries.first().and_then(|data| page.aborts(data)).ok_or(CommandError::NotHosted(group))?;
            aborts.extend(stored.into_iter().filter(|abort| abort.overlaps(&offsets)));
        }
        aborts.sort_unstable_by_key(|abort| abort.first);
        Ok(Ok(aborts))
    }
}
