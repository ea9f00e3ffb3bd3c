//! Deletes whole segments below the replicated log start offset.
//!
//! Files are deleted one by one, oldest first, and each removal is synced before the next. So a crash always leaves a
//! suffix of the log without gaps, and a gap always means damage. A segment's index file is deleted first, so an index
//! without a segment indicates a lost segment. All removals share one queue, which every job processes from the front:
//! a trim never overtakes the removal of files that a snapshot replaced.

use super::dir::LogDir;
use super::exchange::DAMAGED;
use super::{Needed, Segment, Segments, SegmentsError};
use crate::disk::Disk;
use balsa_common::ids::{LogIndex, Offset};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

/// The segments whose files are to go, oldest first. Locked for a look only, never across a wait.
#[derive(Default)]
pub(super) struct DropQueue {
    waiting: Mutex<VecDeque<Arc<Path>>>,
}

impl DropQueue {
    pub fn extend(&self, segments: impl IntoIterator<Item = Arc<Path>>) {
        self.lock().extend(segments);
    }

    fn front(&self) -> Option<Arc<Path>> {
        self.lock().front().cloned()
    }

    /// The oldest one is gone; another job may have said so before.
    fn gone(&self, path: &Arc<Path>) {
        let mut waiting = self.lock();
        if waiting.front().is_some_and(|front| Arc::ptr_eq(front, path)) {
            waiting.pop_front();
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<Path>>> {
        self.waiting.lock()
    }
}

/// Removes the files of segments that are no longer part of the log: all that wait by then. Two jobs may run at a time.
#[must_use = "the files stay on disk until this or a later one is run"]
pub struct DropJob {
    disk: Arc<dyn Disk>,
    dir: Arc<LogDir>,
    queue: Arc<DropQueue>,
}

impl Segments {
    /// Raises the log start to `start`, and releases the segments entirely below it. The active segment stays, and so
    /// do those that are still needed. `None` if no file can be deleted, or one is being shortened.
    pub fn drop_before(&mut self, start: impl Into<Needed>) -> Option<DropJob> {
        let start = start.into();
        self.agreed_start = Needed { offset: self.agreed_start.offset.max(start.offset), ..start };
        let mut dropped = Vec::new();
        while let (Some(first), Some(second), false) = (self.segments.front(), self.segments.get(1), self.exchanging) {
            // After a snapshot, the files begin before the trim that explains it is applied. Only the first one says so.
            let explains_start = first.summary.starts_log && start.offset < first.summary.base_tail;
            if explains_start
                || !self.agreed_start.is_after(second.summary.base_index, second.summary.base_tail)
                || self.is_needed(first, second)
            {
                break;
            }
            dropped.extend(self.segments.pop_front().map(|segment| segment.path));
        }
        (!dropped.is_empty()).then(|| self.drop_files(dropped))
    }

    /// Whether a restart, a flush or the journal's base (see [`Segments::base_moved`]) still needs the oldest segment. A base at
    /// its very end needs it until the next segment is durable with its name: after a crash one of the two must be
    /// there for the log to end in.
    pub(super) fn is_needed(&self, oldest: &Segment, next: &Segment) -> bool {
        if self.is_replayed(oldest) {
            return true;
        }
        let (end, base) = (oldest.summary.last_index, self.recorded_base);
        !oldest.seal_written || end > base || (end == base && next.summary.first_index() > self.named_through)
    }

    /// The last index of the oldest segment, and where its offsets end, if it is not the active one.
    #[must_use]
    pub fn oldest_sealed(&self) -> Option<(LogIndex, Offset)> {
        self.segments.get(1).map(|second| (second.summary.base_index, second.summary.base_tail))
    }

    /// The size of the segments entirely below `start` that could be deleted if the journal's base were at the newest
    /// entry.
    #[must_use]
    pub fn could_drop_before(&self, start: impl Into<Needed>) -> u64 {
        let start = start.into();
        if self.exchanging {
            return 0;
        }
        let neighbours = self.segments.iter().zip(self.segments.iter().skip(1));
        let below = neighbours.take_while(|(_, next)| start.is_after(next.summary.base_index, next.summary.base_tail));
        below.filter(|(segment, _)| !self.is_replayed(segment)).map(|(segment, _)| segment.summary.end).sum()
    }

    /// The last index, end offset and size of each sealed segment, oldest first. A trim frees space in these steps.
    #[must_use]
    pub fn sealed_sizes(&self) -> Vec<(LogIndex, Offset, u64)> {
        let sealed = self.segments.iter().take(self.segments.len() - 1);
        sealed.map(|Segment { summary, .. }| (summary.last_index, summary.tail, summary.end)).collect()
    }

    /// An offset after which the log has at least this many bytes, or its start.
    #[must_use]
    pub fn offset_before_last(&self, mut bytes: u64) -> Offset {
        for segment @ Segment { summary, .. } in self.segments.iter().rev() {
            if let Some(left) = bytes.checked_sub(summary.end - summary.frames_at) {
                bytes = left;
                continue;
            }
            let found = self.with_index(segment, |index| index.offset_at(summary.end - bytes));
            return found.flatten().unwrap_or(summary.base_tail);
        }
        self.start_offset()
    }

    /// A job that removes these segments' files, after those that wait already.
    pub(super) fn drop_files(&self, segments: Vec<Arc<Path>>) -> DropJob {
        self.drops.extend(segments);
        DropJob { disk: self.disk.clone(), dir: self.dir.clone(), queue: self.drops.clone() }
    }
}

impl DropJob {
    /// Removes the files.
    ///
    /// # Errors
    /// `WriteFailed` or `SyncFailed`: the node stops. What was not removed is looked at again when opening.
    pub async fn run(self) -> Result<(), SegmentsError> {
        while let Some(path) = self.queue.front() {
            for file in [&path.with_extension("idx"), &*path] {
                remove(&*self.disk, file).await?;
                self.disk.sync_dir(&self.dir).await.map_err(|error| SegmentsError::sync(&self.dir, error))?;
            }
            remove(&*self.disk, &path.with_extension(DAMAGED)).await?;
            self.queue.gone(&path);
        }
        Ok(())
    }
}

/// Removes a file; one that is not there is fine.
pub(super) async fn remove(disk: &dyn Disk, path: &Path) -> Result<(), SegmentsError> {
    match disk.remove(path).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(SegmentsError::write(path, error)),
        _ => Ok(()),
    }
}
