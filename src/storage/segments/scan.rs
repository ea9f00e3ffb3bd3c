//! Scans a segment file's frames from a position, one chunk at a time, and rebuilds its summary and index.
//!
//! Every returned frame has verified checksums. Bytes before the given end that cannot be parsed are reported as
//! damage, with file and position; nothing is skipped.

use super::frame::{self, FrameView, Parsed, FIXED_LEN, FRAME_BYTES_MAX};
use super::index::{self, IndexEntry, SparseIndex, Summary};
use super::SegmentsError;
use crate::disk::{replace_file, Disk, DiskFile, Lane, OpenMode};
use balsa_common::ids::LogIndex;
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;

/// Read at a time by a scan of a whole file.
pub(super) const SCAN_CHUNK_BYTES: usize = 1 << 20;
/// Read at a time where the rest of a segment is scanned. A starting node does so for each group, and what is read
/// beyond its end adds up.
const REST_CHUNK_BYTES: usize = 256 << 10;

pub(super) struct FrameReader<'a> {
    file: &'a dyn DiskFile,
    path: &'a Path,
    /// Position of the next frame.
    position: u64,
    /// Where the frames end.
    end: u64,
    /// Bytes of the file from `position` on.
    buffer: Bytes,
    chunk_bytes: usize,
}

impl<'a> FrameReader<'a> {
    /// A reader of the frames in `[position, end)`.
    pub fn new(file: &'a dyn DiskFile, path: &'a Path, position: u64, end: u64, chunk_bytes: usize) -> FrameReader<'a> {
        let chunk_bytes = chunk_bytes.clamp(FIXED_LEN, 4 * FRAME_BYTES_MAX);
        FrameReader { file, path, position, end, buffer: Bytes::new(), chunk_bytes }
    }

    /// Position of the next frame.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The next frame; `None` at the end.
    ///
    /// # Errors
    /// `Corrupt` where bytes before the end are no good frame; `ReadFailed` or `Removed` by the disk.
    pub async fn next(&mut self) -> Result<Option<FrameView>, SegmentsError> {
        self.next_if(true).await
    }

    /// The same, but `None` also where another read is needed and `may_read` is false. A caller that has enough by then
    /// reads nothing twice: the end of a read is seldom the end of a frame.
    ///
    /// # Errors
    /// As [`FrameReader::next`].
    pub async fn next_if(&mut self, may_read: bool) -> Result<Option<FrameView>, SegmentsError> {
        if self.position >= self.end {
            return Ok(None);
        }
        loop {
            match frame::parse(&self.buffer) {
                Parsed::Frame(view) => {
                    let len = view.len();
                    self.buffer = self.buffer.slice(len..);
                    self.position += len as u64;
                    return Ok(Some(view));
                }
                Parsed::NeedsBytes(_) if !may_read => return Ok(None),
                Parsed::NeedsBytes(wanted) => self.fill(wanted).await?,
                Parsed::Broken(what) => return Err(self.corrupt(what)),
            }
        }
    }

    /// Reads at least `wanted` bytes from the present position into the buffer.
    async fn fill(&mut self, wanted: usize) -> Result<(), SegmentsError> {
        let left = self.end - self.position;
        if wanted as u64 > left {
            return Err(self.corrupt("the frame runs past the end of the written data"));
        }
        let len = (wanted.max(self.chunk_bytes) as u64).min(left) as usize;
        let read = self.file.read_at(self.position, len).await;
        self.buffer = read.map_err(|error| SegmentsError::read(self.path, error))?;
        match self.buffer.len() < wanted {
            true => Err(self.corrupt("the file ends before the frame does")),
            false => Ok(()),
        }
    }

    fn corrupt(&self, what: &'static str) -> SegmentsError {
        SegmentsError::corrupt(self.path, self.position, what)
    }
}

/// Continues `summary` and `index` over the frames of a file until `last` was read.
///
/// # Errors
/// As [`FrameReader::next`]; `Corrupt` also where indexes are not consecutive, `Missing` where the file ends before
/// `last`.
pub(super) async fn scan_through(
    file: &dyn DiskFile,
    path: &Path,
    summary: &mut Summary,
    index: &mut SparseIndex,
    stride: u64,
    last: LogIndex,
) -> Result<(), SegmentsError> {
    let file_len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
    let mut reader = FrameReader::new(file, path, summary.end, file_len, REST_CHUNK_BYTES);
    while summary.last_index < last {
        let position = reader.position();
        let frame = reader.next().await?;
        let frame = frame.ok_or_else(|| SegmentsError::ends_early(path, summary.last_index.next(), last))?;
        if frame.index != summary.last_index.next() || frame.term < summary.last_term() {
            return Err(SegmentsError::corrupt(path, position, "the frame does not follow the one before it"));
        }
        add_frame(summary, index, stride, &frame);
    }
    Ok(())
}

/// Records the frame at the summary's end in both.
pub(super) fn add_frame(summary: &mut Summary, index: &mut SparseIndex, stride: u64, frame: &FrameView) {
    let (offset, position) = (summary.tail, summary.end);
    let newest = frame.newest();
    index.add(stride, IndexEntry { index: frame.index, offset, timestamp: frame.timestamp, position, newest });
    summary.add(frame);
}

/// Reads the summary beside a sealed segment; `None` if it is lost or damaged, or can't be read: the segment tells the same.
pub(super) async fn read_summary(disk: &dyn Disk, path: &Path) -> Option<Summary> {
    let (file, len) = open_index(disk, path).await?;
    let mut bytes = file.read_at(0, index::SUMMARY_READ_BYTES).await.ok()?;
    let summary_len = index::summary_len(&bytes, len)?;
    if summary_len > bytes.len() {
        bytes = file.read_at(0, summary_len).await.ok()?;
    }
    index::decode_summary(&bytes).map(|(summary, _)| summary)
}

/// The sparse index of a sealed segment: from the file beside it, or by scanning if that is lost, damaged or of another
/// segment.
///
/// # Errors
/// Those of reading; `Corrupt` if a scan meets damage.
pub(super) async fn load_index(
    disk: &dyn Disk,
    path: &Path,
    summary: &Summary,
    stride: u64,
) -> Result<Arc<SparseIndex>, SegmentsError> {
    match read_index(disk, &path.with_extension("idx")).await {
        Some((found, index)) if found.tells_as(summary) => return Ok(Arc::new(index)),
        _ => {}
    }
    let file =
        disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(|error| SegmentsError::read(path, error))?;
    let mut again = Summary { end: summary.frames_at, last_index: summary.base_index, ..summary.clone() };
    (again.tail, again.timestamp) = (summary.base_tail, summary.base_timestamp);
    again.runs.truncate(1);
    let mut index = SparseIndex::default();
    match scan_through(&*file, path, &mut again, &mut index, stride, summary.last_index).await {
        Ok(()) => Ok(Arc::new(index)),
        // Use the file's own name, which identifies it for repair.
        Err(SegmentsError::Missing { .. }) => {
            Err(SegmentsError::corrupt(path, again.end, "the file ends before its last entry"))
        }
        Err(error) => Err(error),
    }
}

/// Replaces the index file beside a segment.
pub(super) async fn write_index(disk: &dyn Disk, segment: &Path, content: Bytes) -> Result<(), SegmentsError> {
    let path = segment.with_extension("idx");
    replace_file(disk, &path, content).await.map_err(|error| SegmentsError::write(&path, error))
}

/// What an index file holds; `None` as with [`read_summary`].
pub(super) async fn read_index(disk: &dyn Disk, path: &Path) -> Option<(Summary, SparseIndex)> {
    let (file, len) = open_index(disk, path).await?;
    let bytes = file.read_at(0, len as usize).await.ok()?;
    let (summary, at) = index::decode_summary(&bytes)?;
    Some((summary, index::decode_entries(at, &bytes)?))
}

/// An index file and its length, unless that is more than any has.
async fn open_index(disk: &dyn Disk, path: &Path) -> Option<(Arc<dyn DiskFile>, u64)> {
    const INDEX_FILE_BYTES_MAX: u64 = 256 << 20;
    let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.ok()?;
    let len = file.len().await.ok()?;
    (len <= INDEX_FILE_BYTES_MAX).then_some((file, len))
}
