//! Whole segment files, read and written outside of a running log: for backups, and for a log that is taken over.
//!
//! Checksums are verified here. Whether a frame follows from the one before it, the caller finds out
//! (`group/rebuild.rs`).

use super::frame::{self, FrameView, Parsed};
use super::header::{open_segment, segment_path, SegmentHeader};
use super::scan::{write_index, FrameReader, SCAN_CHUNK_BYTES};
use super::trim::remove;
use super::writer::SegmentWriter;
use super::{index, Frame, ReadBatch, SegmentsError};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::{Base, WITHOUT_STATE};
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_common::kept_bytes::Room;
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The snapshot file of a segment in a backup. It ends in `.seg`, since operators' scripts copy backups by that pattern.
#[must_use]
pub fn backup_snapshot(segment: &Path) -> PathBuf {
    segment.with_extension("snap.seg")
}

/// A frame as it is stored in a file.
#[derive(Clone, Debug)]
pub struct StoredFrame(FrameView);

impl StoredFrame {
    #[must_use]
    pub fn of(frame: &Frame) -> StoredFrame {
        StoredFrame(frame::encode(frame, &mut Room::default(), 0))
    }

    /// The frames that fill `bytes`.
    ///
    /// # Errors
    /// What is wrong with the first one that is none.
    pub fn all_in(mut bytes: Bytes) -> Result<Vec<StoredFrame>, &'static str> {
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            match frame::parse(&bytes) {
                Parsed::Frame(view) => {
                    bytes = bytes.slice(view.len()..);
                    frames.push(StoredFrame(view));
                }
                Parsed::NeedsBytes(_) => return Err("the last frame is incomplete"),
                Parsed::Broken(what) => return Err(what),
            }
        }
        Ok(frames)
    }

    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.0.index
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.0.term
    }

    /// The log time.
    #[must_use]
    pub fn timestamp(&self) -> TimestampMs {
        self.0.timestamp
    }

    /// The highest producer timestamp.
    #[must_use]
    pub fn newest(&self) -> TimestampMs {
        self.0.newest()
    }

    #[must_use]
    pub fn chain(&self) -> Digest {
        self.0.chain()
    }

    /// The end offset after it, if that was `tail` before.
    #[must_use]
    pub fn tail_after(&self, tail: Offset) -> Offset {
        self.0.tail_after(tail)
    }

    #[must_use]
    pub fn encoded(&self) -> &[u8] {
        &self.0.bytes
    }

    /// The batches of consecutive frames from an offset on: as many as `bytes_max` allows, but at least one.
    #[must_use]
    pub fn batches_in(frames: &[StoredFrame], from: Offset, bytes_max: usize) -> Vec<ReadBatch> {
        let (mut batches, mut bytes) = (Vec::new(), 0);
        let _ = frames.iter().all(|frame| frame.0.read_into(from, bytes_max, &mut bytes, &mut batches));
        batches
    }

    /// What it takes in a file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    /// Moves `at` past this frame of `group` by its recorded results, without a state machine.
    ///
    /// # Errors
    /// If the hash chain does not lead from `at` to this frame.
    pub fn advance(&self, group: GroupId, at: &mut Base) -> Result<(), String> {
        let view = &self.0;
        if view.index != at.index.next() || !view.is_linked(at.tail, at.chain) {
            return Err(format!("entry {} does not continue the hash chain after entry {}", view.index, at.index));
        }
        (at.index, at.term, at.timestamp, at.chain) = (view.index, view.term, view.timestamp, view.chain());
        (at.tail, at.state) = (view.stated_tail(group).unwrap_or(at.tail), Bytes::from_static(WITHOUT_STATE));
        Ok(())
    }

    /// Adds the batches that it appended with offsets at or after `from`, as a reader gets them.
    pub fn add_batches(&self, from: Offset, batches: &mut Vec<ReadBatch>) {
        self.0.read_into(from, usize::MAX, &mut 0, batches);
    }

    /// As it was appended.
    #[must_use]
    pub fn frame(&self) -> Frame {
        self.0.frame()
    }
}

/// A segment that is read from its beginning.
pub struct SegmentSource {
    pub path: PathBuf,
    /// What the log before its first frame amounts to.
    pub base: Base,
    /// Older files beside it are no part of the log.
    pub starts_log: bool,
    pub file_bytes: u64,
    file: Arc<dyn DiskFile>,
    position: u64,
    last: LogIndex,
}

impl SegmentSource {
    /// Opens a segment of `group`, and reads its header.
    ///
    /// # Errors
    /// `Removed` if it is not there; `Corrupt`, `OtherGroup`, `ReadFailed`.
    pub async fn open(disk: &dyn Disk, path: &Path, group: GroupId) -> Result<SegmentSource, SegmentsError> {
        let (file, SegmentHeader { group: found, starts_log, base }, position) = open_segment(disk, path).await?;
        if found != group {
            return Err(SegmentsError::OtherGroup { file: path.to_owned(), found, wanted: group });
        }
        let (file_bytes, last) = (file.len().await.map_err(|error| SegmentsError::read(path, error))?, base.index);
        Ok(SegmentSource { path: path.to_owned(), base, starts_log, file_bytes, file, position, last })
    }

    /// The log's time at the first record through an entry; `None` if there is none.
    ///
    /// # Errors
    /// Those of reading.
    pub async fn first_record(&self, through: LogIndex) -> Result<Option<TimestampMs>, SegmentsError> {
        let mut reader = FrameReader::new(&*self.file, &self.path, self.position, self.file_bytes, 16 << 10);
        while let Some(view) = reader.next().await?.filter(|view| view.index <= through) {
            if view.first_offset().is_some() {
                return Ok(Some(view.timestamp));
            }
        }
        Ok(None)
    }

    /// The next frames; none once the entry `through` was read. It returns all frames before damage, and fails only then.
    ///
    /// # Errors
    /// Those of reading; `Corrupt` also if the file ends before that entry.
    pub async fn next(&mut self, through: LogIndex) -> Result<Vec<StoredFrame>, SegmentsError> {
        let mut reader =
            FrameReader::new(&*self.file, &self.path, self.position, self.file_bytes, 4 * SCAN_CHUNK_BYTES);
        let mut frames = Vec::new();
        while self.last < through {
            let read = reader.next_if(frames.is_empty()).await;
            if read.is_err() && !frames.is_empty() {
                break; // the next call fails
            }
            match read? {
                Some(view) => {
                    (self.position, self.last) = (reader.position(), view.index);
                    frames.push(StoredFrame(view));
                }
                None if frames.is_empty() => {
                    let what = "the file ends before its last entry";
                    return Err(SegmentsError::corrupt(&self.path, self.position, what));
                }
                None => break,
            }
        }
        Ok(frames)
    }
}

/// A segment that is being written, under a name that means nothing yet.
pub struct SegmentCopy {
    writer: SegmentWriter,
    at: PathBuf,
    first: LogIndex,
    bytes: u64,
}

impl SegmentCopy {
    /// Begins a segment of `group` in `dir`, in which no other one is being written.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn create(
        disk: &dyn Disk,
        dir: &Path,
        (group, base): (GroupId, Base),
        starts_log: bool,
        stride: u64,
    ) -> Result<SegmentCopy, SegmentsError> {
        let (at, first) = (dir.join("copy.part"), base.index.next());
        remove(disk, &at).await?;
        let writer = SegmentWriter::create(disk, &at, &SegmentHeader { group, starts_log, base }, stride).await?;
        Ok(SegmentCopy { writer, at, first, bytes: 0 })
    }

    /// The index of its first entry.
    #[must_use]
    pub fn first(&self) -> LogIndex {
        self.first
    }

    /// Of its frames.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds the next frames.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn add(&mut self, frames: &[StoredFrame]) -> Result<(), SegmentsError> {
        for StoredFrame(view) in frames {
            self.bytes += view.len() as u64;
            self.writer.add(view.clone()).await?;
        }
        Ok(())
    }

    /// Syncs it, and gives it this name in its directory. A file that has the name already stays as it is. The caller
    /// syncs the directory.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn finish_as(self, disk: &dyn Disk, path: &Path) -> Result<(), SegmentsError> {
        self.writer.finish().await?;
        match disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await {
            Ok(_) => remove(disk, &self.at).await,
            Err(_) => disk.rename(&self.at, path).await.map_err(|error| SegmentsError::write(path, error)),
        }
    }

    /// Syncs it, and names it as a replica's segment. One that is `sealed` gets its index file. The caller syncs the
    /// directory.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn finish_in_replica(self, disk: &dyn Disk, dir: &Path, sealed: bool) -> Result<(), SegmentsError> {
        let (summary, sparse) = self.writer.finish().await?;
        let path = segment_path(dir, self.first);
        disk.rename(&self.at, &path).await.map_err(|error| SegmentsError::write(&path, error))?;
        if !sealed {
            return Ok(());
        }
        write_index(disk, &path, index::encode(&summary, &sparse)).await
    }
}
