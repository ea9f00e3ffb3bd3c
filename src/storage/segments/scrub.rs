//! Scrubs a sealed segment: reads it one chunk at a time, and verifies its checksums and hash chain. A snapshot
//! file is scrubbed before its segment.

use super::header::open_segment;
use super::link::Link;
use super::scan::FrameReader;
use super::snapshot::{read_range, snapshot_path};
use super::{Segments, SegmentsError};
use crate::disk::{Disk, DiskFile};
use balsa_common::ids::{GroupId, LogIndex};
use std::path::Path;
use std::sync::Arc;

/// A segment that is being read, and how far that is.
#[must_use = "nothing is read until it is run"]
pub struct Scrubbing {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    group: GroupId,
    /// Zero if only the snapshot file is read.
    end: u64,
    /// The next position in the segment's snapshot file, until that is read.
    in_snapshot: Option<u64>,
    /// The file, the end of the last frame that was read, and what follows there. `None` before the first piece.
    reached: Option<(Arc<dyn DiskFile>, u64, Link)>,
}

impl Segments {
    /// The first sealed segment that begins at or behind `from`, and the job that reads it. Those that are known to be
    /// damaged are passed over.
    pub fn scrub(&self, from: LogIndex) -> Option<(LogIndex, Scrubbing)> {
        let has_snapshot = |segment: &super::Segment| self.snapshot_files.contains(&segment.summary.base_index);
        let wanted = |segment: &&super::Segment| {
            segment.summary.first_index() >= from
                && (segment.seal_written || has_snapshot(segment))
                && !segment.is_damaged
        };
        let segment = self.segments.iter().find(wanted)?;
        let (disk, path, group) = (self.disk.clone(), segment.path.clone(), self.options.group);
        let end = if segment.seal_written { segment.summary.end } else { 0 };
        let scrubbing =
            Scrubbing { disk, path, group, end, in_snapshot: has_snapshot(segment).then_some(0), reached: None };
        Some((segment.summary.first_index(), scrubbing))
    }
}

impl Scrubbing {
    /// Reads the next `bytes`, and one frame at least. `None` once all is read, and whole.
    ///
    /// # Errors
    /// `Corrupt` where the segment is damaged; those of reading.
    pub async fn run(mut self, bytes: usize) -> Result<Option<Scrubbing>, SegmentsError> {
        if let Some(position) = self.in_snapshot {
            let (range, is_last) = read_range(&*self.disk, &snapshot_path(&self.path), position, bytes).await?;
            self.in_snapshot = (!is_last).then_some(position + range.len() as u64);
            return Ok((!is_last || self.end > 0).then_some(self));
        }
        let (file, position, mut link) = match self.reached.take() {
            Some(reached) => reached,
            None => {
                let (file, header, position) = open_segment(&*self.disk, &self.path).await?;
                (file, position, Link::behind(self.group, &header.base))
            }
        };
        let mut reader = FrameReader::new(&*file, &self.path, position, self.end, bytes);
        let mut has_read = false;
        loop {
            let at = reader.position();
            let Some(frame) = reader.next_if(!has_read).await? else { break };
            link.follow(&frame).map_err(|what| SegmentsError::corrupt(&self.path, at, what))?;
            has_read = true;
        }
        let position = reader.position();
        self.reached = Some((file, position, link));
        Ok((position < self.end).then_some(self))
    }
}
