//! Reads a segment from its start, so that the caller can compute a later state from its base.

use super::frame::FrameView;
use super::header::open_segment;
use super::scan::{FrameReader, SCAN_CHUNK_BYTES};
use super::{Frame, Segments, SegmentsError};
use crate::disk::{Disk, DiskFile};
use crate::journal::base::Base;
use balsa_common::ids::{LogIndex, Offset};
use std::path::Path;
use std::sync::Arc;

/// A segment that is being read.
pub struct History {
    pub(super) file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    /// What the log amounted to at `position`, but for state and configuration.
    base: Base,
    pub(super) position: u64,
    end: u64,
}

/// Opens the segment from which a state can be made.
#[must_use = "nothing is read until it is run"]
pub struct HistoryTo {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    end: u64,
    index: LogIndex,
}

impl Segments {
    /// Finds the segment from whose beginning the state behind `index` can be made. `None` if there is none on disk, or
    /// it is known to be damaged.
    #[must_use]
    pub fn history_to(&self, index: LogIndex) -> Option<HistoryTo> {
        let reaches = |segment: &&super::Segment| segment.summary.base_index <= index && !segment.is_damaged;
        let segment = self.segments.iter().rev().find(reaches)?;
        let is_there = index <= segment.summary.last_index && segment.header.is_none();
        let (disk, path, end) = (self.disk.clone(), segment.path.clone(), segment.written);
        (is_there && self.resetting.is_none()).then_some(HistoryTo { disk, path, end, index })
    }
}

impl HistoryTo {
    /// Opens it.
    ///
    /// # Errors
    /// Those of reading.
    pub async fn begin(&self) -> Result<History, SegmentsError> {
        History::open(&*self.disk, self.path.clone(), self.end).await
    }

    /// The next frames before the wanted state; none once it is reached.
    ///
    /// # Errors
    /// Those of reading; `Missing` if the log ends before it.
    pub async fn next(&self, history: &mut History) -> Result<Vec<Frame>, SegmentsError> {
        let frames = history.next(|frame, _| frame.index <= self.index).await?;
        match frames.is_empty() && history.base.index != self.index {
            true => Err(SegmentsError::ends_early(&self.path, history.base.index.next(), self.index)),
            false => Ok(frames),
        }
    }
}

impl History {
    pub(super) async fn open(disk: &dyn Disk, path: Arc<Path>, end: u64) -> Result<History, SegmentsError> {
        let (file, header, position) = open_segment(disk, &path).await?;
        Ok(History { file, path, base: header.base, position, end })
    }

    /// Before the first frame was read, what the segment begins with. Afterwards the same behind the frames that were
    /// read, but for the state and the configuration.
    #[must_use]
    pub fn base(&self) -> &Base {
        &self.base
    }

    /// The next frames, as they were appended, while `goes` says so of a frame and the tail behind it.
    pub(super) async fn next(
        &mut self,
        goes: impl Fn(&FrameView, Offset) -> bool,
    ) -> Result<Vec<Frame>, SegmentsError> {
        let mut reader = FrameReader::new(&*self.file, &self.path, self.position, self.end, SCAN_CHUNK_BYTES);
        let mut frames = Vec::new();
        while let Some(view) = reader.next_if(frames.is_empty()).await? {
            let tail = view.tail_after(self.base.tail);
            if !goes(&view, tail) {
                break;
            }
            let Base { index, term, tail: base_tail, timestamp, chain, .. } = &mut self.base;
            (*index, *term, *base_tail, *timestamp, *chain) =
                (view.index, view.term, tail, view.timestamp, view.chain());
            self.position += view.len() as u64;
            frames.push(view.frame());
        }
        Ok(frames)
    }
}
