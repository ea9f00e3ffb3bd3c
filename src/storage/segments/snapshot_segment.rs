//! Tracks the snapshot files of a log whose bases have no state.
//!
//! A restart rebuilds the state from the *snapshot segment*: the newest segment that has a snapshot file, or a state in its
//! header. Invariant: that segment, its snapshot file and all later segments are kept.

use super::dir::LogDir;
use super::header::segment_path;
use super::snapshot::{read_range, snapshot_path, SnapshotWriter, RANGE_BYTES};
use super::trim::remove;
use super::{Segment, Segments, SegmentsError};
use crate::disk::{BoxFuture, Disk};
use balsa_common::ids::LogIndex;
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

impl Segments {
    /// The base index of the snapshot segment. `None` while every header has a state.
    #[must_use]
    pub fn snapshot_index(&self) -> Option<LogIndex> {
        self.snapshot_index
    }

    /// The state can be rebuilt from the segment with this base index.
    pub fn advance_snapshot_index(&mut self, index: LogIndex) {
        self.snapshot_index = self.snapshot_index.max(Some(index));
    }

    /// The snapshot file for this base index exists.
    pub fn add_snapshot_file(&mut self, index: LogIndex) {
        self.snapshot_files.insert(index);
    }

    /// Whether the segment with this base index survives a crash.
    #[must_use]
    pub fn is_durable_at(&self, index: LogIndex) -> bool {
        self.recorded_base >= index && (!self.names_unsynced || self.named_through > index)
    }

    /// The size of the frames that a restart replays.
    #[must_use]
    pub fn replayed_bytes(&self) -> u64 {
        self.replayed().map(|segment| segment.summary.end - segment.summary.frames_at).sum()
    }

    /// Whether a restart needs this file to rebuild the state.
    #[must_use]
    pub fn restarts_from(&self, file: &Path) -> bool {
        let is_snapshot = self.snapshot_index.is_some_and(|index| self.snapshot_file(index) == file);
        is_snapshot || self.replayed().any(|segment| *segment.path == *file)
    }

    pub(super) fn is_replayed(&self, segment: &Segment) -> bool {
        self.snapshot_index.is_some_and(|index| segment.summary.base_index >= index)
    }

    pub(super) fn replayed(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().filter(|segment| self.is_replayed(segment))
    }

    fn snapshot_file(&self, index: LogIndex) -> PathBuf {
        snapshot_path(&segment_path(&self.dir, index.next()))
    }

    /// Reads a range of the snapshot file for a base index, if there is one.
    #[must_use]
    pub fn snapshot_range(&self, index: LogIndex, position: u64) -> Option<BoxFuture<Result<Bytes, SegmentsError>>> {
        let (disk, path) = (self.disk.clone(), self.snapshot_file(*self.snapshot_files.get(&index)?));
        Some(Box::pin(async move { Ok(read_range(&*disk, &path, position, RANGE_BYTES).await?.0) }))
    }

    /// Removes the snapshot files before the snapshot segment, except those in use, if there are any.
    pub fn drop_old_snapshots(
        &mut self,
        is_in_use: impl Fn(&LogIndex) -> bool,
    ) -> Option<BoxFuture<Result<(), SegmentsError>>> {
        // During a reset, a crash still returns to the old log.
        let index = self.snapshot_index.filter(|_| self.resetting.is_none())?;
        let is_old = |file: &LogIndex| *file < index && !is_in_use(file);
        let old: Vec<PathBuf> =
            self.snapshot_files.iter().filter(|file| is_old(file)).map(|old| self.snapshot_file(*old)).collect();
        if old.is_empty() {
            return None;
        }
        self.snapshot_files.retain(|file| !is_old(file));
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        Some(Box::pin(async move {
            // An earlier process may have been killed before it synced the name of the newer file.
            disk.sync_dir(&dir).await.map_err(|error| SegmentsError::sync(&dir, error))?;
            for path in old {
                remove(&*disk, &path).await?;
            }
            Ok(())
        }))
    }

    /// The place for the snapshot file of a base index. It has the extension `temporary` until it is complete.
    #[must_use]
    pub fn new_snapshot(&self, index: LogIndex, temporary: &str, free_bytes_min: u64) -> NewSnapshot {
        let (disk, dir, path) = (self.disk.clone(), self.dir.clone(), self.snapshot_file(index));
        NewSnapshot { disk, dir, temporary: path.with_extension(temporary), path, free_bytes_min }
    }
}

/// Where a running replica writes a snapshot file. All its errors are those of the disk.
#[derive(Clone)]
pub struct NewSnapshot {
    disk: Arc<dyn Disk>,
    dir: Arc<LogDir>,
    temporary: PathBuf,
    pub path: PathBuf,
    /// Left free for the journal, which stops the node if it cannot write.
    free_bytes_min: u64,
}

#[allow(clippy::missing_errors_doc)]
impl NewSnapshot {
    pub async fn begin(&self) -> Result<SnapshotWriter, SegmentsError> {
        self.dir.make(&*self.disk).await?;
        SnapshotWriter::create(&*self.disk, &self.temporary).await
    }

    pub async fn add(&self, writer: &mut SnapshotWriter, parts: Vec<Bytes>) -> Result<(), SegmentsError> {
        if self.disk.free_bytes(&self.dir).await.is_ok_and(|free| free < self.free_bytes_min) {
            return Err(SegmentsError::write(&self.temporary, io::ErrorKind::StorageFull.into()));
        }
        writer.add(parts).await
    }

    pub async fn finish(&self, writer: SnapshotWriter) -> Result<(), SegmentsError> {
        writer.finish_as(&*self.disk, &self.path).await.map(drop)
    }

    /// Removes the incomplete file. If that fails, the next start does it.
    pub async fn abandon(&self) {
        let _ = self.disk.remove(&self.temporary).await;
    }
}
