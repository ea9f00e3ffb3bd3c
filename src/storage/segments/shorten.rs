//! Reclaims the disk space of trimmed records whose segment also contains newer ones.
//!
//! A segment entirely below the log start is simply deleted. One that is mostly below it is shortened: its remainder is
//! copied to a new file. An active segment is sealed first. So a heavily trimmed log soon uses only the space of its
//! remaining records. On a full disk, a far smaller gain is worth the copy.
//!
//! A segment starts with the state before its first frame, which was never saved for the new start. The caller
//! recomputes it from the old base and the entries in between.
//!
//! This order survives a crash at any point:
//!
//! 1. The new file is written and synced under a temporary name.
//! 2. So is its index.
//! 3. The file gets its final name. Its header marks the start of the log, so opening treats older files as leftovers.
//! 4. The old file is deleted.
//!
//! Meanwhile no file is deleted and no snapshot replaces the log: next to a gap, or before another log, the new file
//! would be mistaken for a damaged part of it.

use super::header::{segment_path, SegmentHeader};
use super::history::History;
use super::index::{self, SparseIndex, Summary, Wanted};
use super::scan::{write_index, FrameReader, SCAN_CHUNK_BYTES};
use super::trim::{remove, DropJob};
use super::writer::SegmentWriter;
use super::{Frame, Needed, Segment, Segments, SegmentsError};
use crate::disk::Disk;
use crate::journal::base::Base;
use balsa_common::ids::{GroupId, Offset};
use std::path::Path;
use std::sync::Arc;

/// Shortening must free this part of a full segment at least; on a full disk, of the segment itself.
const WORTH_PART: u64 = 128;

/// What has to be done next so that trimmed records give back their room.
pub enum Reclaim {
    /// [`Segments::roll`], and what `Sync` says.
    Seal,
    /// A flush that syncs, and the journal's base at its end.
    Sync,
    /// This job. No other of its kind begins before its result went to [`Segments::finish_shorten`].
    Shorten(ShortenJob),
}

/// Takes the trimmed part out of the oldest segment.
#[must_use = "a job that is not run blocks all removals"]
pub struct ShortenJob {
    disk: Arc<dyn Disk>,
    dir: Arc<super::dir::LogDir>,
    path: Arc<Path>,
    group: GroupId,
    summary: Summary,
    start: Needed,
    stride: u64,
}

/// A segment that is being shortened: the frames that go are read first.
pub struct Shortening {
    job: ShortenJob,
    history: History,
}

/// A new file is in place.
pub struct Shortened {
    path: Arc<Path>,
    summary: Summary,
    index: SparseIndex,
}

impl Segments {
    /// What to do next for the room that records below `start` take, the log's start as of now. `None` if that is not
    /// worth it, something is under way, or what is left takes more than `room` bytes.
    ///
    /// `start` lets no file be dropped; only [`Segments::drop_before`] does.
    pub fn reclaim(&mut self, start: impl Into<Needed>, room: u64) -> Option<Reclaim> {
        let is_busy = self.failed || self.flushing || self.exchanging || self.resetting.is_some();
        if is_busy || !self.holds_much_below(start) {
            return None;
        }
        let oldest = self.oldest();
        if self.segments.len() == 1 {
            return (oldest.summary.last_index > oldest.summary.base_index).then_some(Reclaim::Seal);
        }
        if self.is_needed(oldest, &self.segments[1]) || !self.holds_much_below(self.agreed_start) {
            return Some(Reclaim::Sync);
        }
        if oldest.summary.end - self.unneeded_bytes(self.agreed_start) > room {
            return None;
        }
        let job = ShortenJob {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            path: oldest.path.clone(),
            group: self.options.group,
            summary: oldest.summary.clone(),
            start: self.agreed_start,
            stride: self.options.index_stride_bytes,
        };
        self.exchanging = true;
        self.tried_erasure = self.agreed_start.erasure;
        Some(Reclaim::Shorten(job))
    }

    /// Whether the oldest segment is on disk and enough of it is below `start`: half of its size, and a small fraction
    /// of a full segment. Less is enough on a full disk, and any amount if it must be erased.
    #[must_use]
    pub fn holds_much_below(&self, start: impl Into<Needed>) -> bool {
        let (oldest, start) = (self.oldest(), start.into());
        if self.must_erase(start) {
            return true;
        }
        let (below, all) = (self.unneeded_bytes(start), oldest.summary.end - oldest.summary.frames_at);
        let worth_it = below >= self.options.segment_bytes / WORTH_PART && 2 * below >= all;
        let is_needed = self.is_disk_full && below >= oldest.gain_bytes_min();
        (worth_it || is_needed) && oldest.header.is_none() && !oldest.stays_whole
    }

    /// Says whether space matters more than the work of copying.
    pub fn set_disk_full(&mut self, is_full: bool) {
        self.is_disk_full = is_full;
    }

    /// The lowest offset to which a log that starts at `start` must be trimmed to free space on a full disk, if a copy
    /// may take `room` bytes. `None` if the log is too small to free any.
    #[must_use]
    pub fn trim_that_frees_space(&self, start: Offset, room: u64) -> Option<Offset> {
        let (at, segment) = self.segments.iter().enumerate().find(|(_, segment)| segment.summary.tail > start)?;
        let Summary { end, frames_at, base_tail, tail, .. } = segment.summary;
        let (bytes, records) = (end - frames_at, tail.0 - base_tail.0);
        if at + 1 == self.segments.len() && bytes < segment.gain_bytes_min() {
            return None;
        }
        let trimmed_bytes = match segment.stays_whole {
            true => bytes,
            false => segment.gain_bytes_min().max(end.saturating_sub(room)).min(bytes),
        };
        // The inverse of `bytes_below`.
        let trimmed = (u128::from(trimmed_bytes) * u128::from(records)).div_ceil(u128::from(bytes.max(1)));
        Some(Offset(base_tail.0 + trimmed as u64))
    }

    /// Whether the oldest segment has entries that must leave the disk, and no attempt at that has failed.
    #[must_use]
    pub fn must_erase(&self, Needed { erasure, .. }: Needed) -> bool {
        let Segment { summary, stays_whole, .. } = self.oldest();
        let has_failed = *stays_whole && self.tried_erasure == erasure;
        (summary.base_tail < erasure.below || summary.base_index < erasure.through) && !has_failed
    }

    /// Estimates the bytes of the oldest segment that are below `start`.
    fn unneeded_bytes(&self, start: Needed) -> u64 {
        let (oldest, summary) = (self.oldest(), &self.oldest().summary);
        let by_offset = oldest.bytes_below(start.offset);
        if start.index > summary.last_index {
            return by_offset;
        }
        let entries = start.index.0.saturating_sub(summary.first_index().0);
        let by_index = match self.with_index(oldest, |index| index.seek(Wanted::Index(start.index))) {
            Some(found) => found.map_or(0, |found| found.position - summary.frames_at),
            None => (summary.end - summary.frames_at) / (summary.last_index.0 - summary.base_index.0).max(1) * entries,
        };
        by_offset.min(by_index)
    }

    /// [`Segments::holds_much_below`] for a log that nobody reads: its whole segments go soon enough, once a new one has begun. So this is worth
    /// it if its one segment has more below `start` than the state takes with which the next one begins.
    #[must_use]
    pub fn is_worth_sealing(&self, start: Offset) -> bool {
        let oldest = self.oldest();
        let is_alone = self.segments.len() == 1 && oldest.summary.last_index > oldest.summary.base_index;
        is_alone && self.holds_much_below(start) && oldest.bytes_below(start) >= oldest.summary.frames_at
    }

    /// Takes a job's result, `None` if the segment has to stay as it is. The job that comes back drops the old file.
    ///
    /// # Errors
    /// `NoSpace`: it is tried again. `WriteFailed`, `SyncFailed`: the node stops. Others: the segment stays as it is.
    pub fn finish_shorten(
        &mut self,
        done: Result<Option<Shortened>, SegmentsError>,
    ) -> Result<Option<DropJob>, SegmentsError> {
        self.exchanging = false;
        self.failed |= done.as_ref().is_err_and(SegmentsError::must_stop);
        let is_old = self.resetting.is_some();
        match done {
            Ok(Some(shortened)) if is_old => {
                self.resetting.as_mut().expect("looked at above").old.push(shortened.path);
                Ok(None)
            }
            Ok(Some(Shortened { path, summary, index })) => {
                self.shelf.put(summary.first_index(), Arc::new(index));
                let segment = Segment::written(path, summary, None);
                let old = std::mem::replace(self.segments.front_mut().expect("there is an active segment"), segment);
                Ok(Some(self.drop_files(vec![old.path])))
            }
            done => {
                let passes = done.as_ref().is_err_and(SegmentsError::is_no_space);
                if let (Some(oldest), false) = (self.segments.front_mut(), passes || is_old) {
                    oldest.stays_whole = true;
                }
                done.map(|_| None)
            }
        }
    }
}

impl Segment {
    /// What shortening must free on a full disk. The new file has a header of its own.
    fn gain_bytes_min(&self) -> u64 {
        (self.summary.end / WORTH_PART).max(self.summary.frames_at)
    }

    /// Bytes of frames below `start`, as if all records were equally long.
    fn bytes_below(&self, start: Offset) -> u64 {
        let Summary { end, frames_at, base_tail, tail, .. } = &self.summary;
        if start >= *tail {
            return end - frames_at;
        }
        let (below, all) = (start.0.saturating_sub(base_tail.0), (tail.0 - base_tail.0).max(1));
        (u128::from(end - frames_at) * u128::from(below) / u128::from(all)) as u64
    }
}

impl ShortenJob {
    /// Opens the segment.
    ///
    /// # Errors
    /// Those of reading.
    pub async fn begin(self) -> Result<Shortening, SegmentsError> {
        let history = History::open(&*self.disk, self.path.clone(), self.summary.end).await?;
        Ok(Shortening { job: self, history })
    }
}

impl Shortening {
    /// What the segment would begin with if it began behind the frames that were read, see [`History::base`].
    #[must_use]
    pub fn base(&self) -> &Base {
        self.history.base()
    }

    /// The next frames that go, as they were appended; none once those are reached that stay.
    ///
    /// # Errors
    /// Those of reading.
    pub async fn next(&mut self) -> Result<Vec<Frame>, SegmentsError> {
        let start = self.job.start;
        self.history.next(|frame, tail| start.is_after(frame.index, tail)).await
    }

    /// Moves what is left to a file that begins with `base`. `None` if nothing goes, or nothing is left.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn finish(self, base: Base) -> Result<Option<Shortened>, SegmentsError> {
        let ShortenJob { disk, dir, path: old, group, summary, stride, .. } = &self.job;
        if base.index == summary.base_index || base.index == summary.last_index {
            return Ok(None);
        }
        let header = SegmentHeader { group: *group, starts_log: true, base };
        let path: Arc<Path> = segment_path(dir, header.base.index.next()).into();
        let part = path.with_extension("part");
        remove(&**disk, &part).await?;
        let written = async {
            let mut writer = SegmentWriter::create(&**disk, &part, &header, *stride).await?;
            let History { file, position, .. } = &self.history;
            let mut reader = FrameReader::new(&**file, old, *position, summary.end, SCAN_CHUNK_BYTES);
            while let Some(view) = reader.next().await? {
                writer.add(view).await?;
            }
            let (summary, index) = writer.finish().await?;
            write_index(&**disk, &path, index::encode(&summary, &index)).await?;
            Ok::<_, SegmentsError>((summary, index))
        };
        let (summary, index) = match written.await {
            Err(error) => {
                // Others need the room that it took; otherwise opening removes it.
                let _ = disk.remove(&part).await;
                return Err(error);
            }
            Ok(written) => written,
        };
        disk.rename(&part, &path).await.map_err(|error| SegmentsError::write(&path, error))?;
        disk.sync_dir(dir).await.map_err(|error| SegmentsError::sync(dir, error))?;
        Ok(Some(Shortened { path, summary, index }))
    }
}
