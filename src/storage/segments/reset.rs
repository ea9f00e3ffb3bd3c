//! Replaces the log with a snapshot: a new first segment has the snapshot as its base, and the old segments are
//! deleted.
//!
//! This order survives a crash at any point:
//!
//! 0. Any running flush finishes.
//! 1. The new segment is written and synced under its final name.
//! 2. The caller journals the base.
//! 3. The old files are deleted.
//!
//! Opening with the old base finds the old segments and deletes the new one. Opening with the new base, or any later
//! one, finds that the new segment starts the log, and deletes the older ones.
//!
//! Without step 0 the flush could recreate an old file after step 3. Nothing would ever delete or sync it, and once the
//! segment that starts the log was trimmed, it would be mistaken for a damaged part of the log.

use super::dir::LogDir;
use super::trim::DropJob;
use super::{Segment, Segments, SegmentsError};
use crate::disk::{self, Disk};
use crate::journal::base::Base;
use balsa_common::ids::LogIndex;
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::path::Path;
use std::sync::Arc;

/// A reset that is not finished.
pub(super) struct Resetting {
    path: Arc<Path>,
    pub header: Bytes,
    /// The old segments' files, to be dropped at the end.
    pub old: Vec<Arc<Path>>,
}

/// Writes and syncs the new first segment.
#[must_use = "nothing is flushed until the reset is finished"]
pub struct ResetJob {
    disk: Arc<dyn Disk>,
    dir: Arc<LogDir>,
    path: Arc<Path>,
    header: Bytes,
}

/// The new first segment is in place and durable: the base may be journaled, then [`Segments::finish_reset`] called.
#[derive(Debug)]
#[must_use = "nothing is flushed until the reset is finished"]
pub struct ResetDone {
    path: Arc<Path>,
}

/// Where a log is stored, just before a reset.
pub struct ReplacedFiles {
    /// Oldest first.
    pub written: Vec<Arc<Path>>,
    /// The path and header of the first segment, if no file is written yet.
    pub unwritten: Option<(Arc<Path>, Bytes)>,
    /// The entries that the files may lack.
    pub later: Vec<Entry>,
    pub last_index: LogIndex,
}

impl Segments {
    /// `None` if the log is damaged, or is being replaced already.
    #[must_use]
    pub fn replaced_files(&self) -> Option<ReplacedFiles> {
        if self.resetting.is_some() || self.segments.iter().any(|segment| segment.is_damaged) {
            return None;
        }
        let written = self.segments.iter().take_while(|segment| segment.header.is_none());
        Some(ReplacedFiles {
            written: written.map(|segment| segment.path.clone()).collect(),
            unwritten: self.oldest().header.clone().map(|header| (self.oldest().path.clone(), header)),
            later: self.cache.after(self.synced_through).map(|frame| frame.view.entry()).collect(),
            last_index: self.last_index(),
        })
    }

    /// Replaces the whole log with `base`. Appends continue right after it, in memory, and reads see only later
    /// entries. Nothing is flushed before [`Segments::finish_reset`]; [`Segments::begin_reset`] creates the files.
    pub fn reset(&mut self, base: Base) {
        let unfinished = self.resetting.take().map(|reset| reset.old).unwrap_or_default();
        let old = self.segments.iter().map(|segment| segment.path.clone());
        let Segment { path, summary, index, header, .. } =
            Segment::new(&self.dir, self.options.group, base.clone(), true);
        let header = header.expect("a new segment has its header in memory");
        let old = unfinished.into_iter().chain(old).filter(|old| *old != path).collect();
        self.segments.clear();
        self.segments.push_back(Segment::written(path.clone(), summary, index));
        self.cache.clear();
        self.places.clear();
        self.shelf.clear();
        self.agreed_start = base.tail.into();
        self.written_through = base.index;
        self.synced_through = base.index;
        self.synced_bytes = self.appended_bytes;
        self.snapshot_index = (!base.has_state()).then_some(base.index);
        self.life += 1;
        self.resetting = Some(Resetting { path, header, old });
    }

    /// The job that puts the new first segment in place. To be asked for after [`Segments::reset`], and again when a
    /// flush or a shortening has ended or when there is room after the job found none. `None` while one of them is
    /// under way, or if no reset is.
    pub fn begin_reset(&mut self) -> Option<ResetJob> {
        let reset = self.resetting.as_ref()?;
        if self.flushing {
            return None;
        }
        if self.exchanging {
            return None;
        }
        let (path, header) = (reset.path.clone(), reset.header.clone());
        Some(ResetJob { disk: self.disk.clone(), dir: self.dir.clone(), path, header })
    }

    /// The base is journaled: flushes begin again, and the job that comes back drops the old segments' files. `None` if
    /// a later reset has taken this one's place.
    pub fn finish_reset(&mut self, done: ResetDone) -> Option<DropJob> {
        if self.resetting.as_ref()?.path != done.path {
            return None;
        }
        let reset = self.resetting.take()?;
        self.base_moved(self.oldest().summary.base_index);
        Some(self.drop_files(reset.old))
    }
}

impl ResetJob {
    /// Writes the new first segment.
    ///
    /// # Errors
    /// `NoSpace`: repeat it later with [`Segments::begin_reset`]. Any other: the node stops.
    pub async fn run(self) -> Result<ResetDone, SegmentsError> {
        self.dir.make(&*self.disk).await?;
        let written = disk::replace_file(&*self.disk, &self.path, self.header).await;
        written.map_err(|error| SegmentsError::write(&self.path, error))?;
        Ok(ResetDone { path: self.path })
    }
}
