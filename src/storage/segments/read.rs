//! Looks up batches, entries and timestamps: immediately in the cache, or through a job that reads a file.
//!
//! A job knows its file, its start position and the end of the written data. It reads one chunk at a time by position,
//! verifies every frame, and returns slices of the chunk. It uses no group state, so any number of jobs may run
//! concurrently. If its segment is trimmed before it starts, it returns `Removed` and the caller repeats the lookup.

use super::cache::EntriesWithin;
use super::frame::FrameView;
use super::header::{self, open_segment, SegmentHeader};
use super::index::{self, SparseIndex, Start, Summary, Wanted};
use super::scan::{load_index, FrameReader, SCAN_CHUNK_BYTES};
use super::{ReadBatch, Segment, Segments, SegmentsError};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::Base;
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use raft::eraftpb::Entry;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

pub enum Located {
    /// In memory, at least one.
    Cached(Vec<ReadBatch>),
    /// In a file; the job returns at least one.
    Cold(ColdRead),
    /// The offset is at or beyond the end offset.
    AtTail,
    /// The offset is before the log start offset.
    Trimmed {
        /// The first offset that can be read.
        start: Offset,
    },
}

pub enum LocatedEntries {
    /// In memory; none if the range is empty or beyond the last index.
    Cached(Vec<Entry>),
    /// In a file; the job returns at least one.
    Cold(ColdEntries),
    /// The first wanted one is not kept any more.
    Compacted {
        /// The oldest kept index.
        first: LogIndex,
    },
}

/// Where frames are that another replica has lost.
pub enum LocatedFrames {
    /// In memory, one behind the other.
    Cached(Bytes),
    Cold(ColdFrames),
    /// Not in this log.
    Absent,
}

/// Where the offset for a time is.
pub enum TimeLocated {
    Known(Offset),
    Cold(ColdTime),
}

/// Where to look for a time that producers gave.
pub enum MadeLocated {
    Known(Offset),
    Cold(ColdMade),
}

/// Where the oldest base is.
pub enum BaseLocated {
    Known(Box<Base>),
    Cold(ColdBase),
}

/// Indexes of sealed segments that were used lately. Locked for a look-up only, never across a wait.
#[derive(Default)]
pub(super) struct IndexShelf {
    loaded: Mutex<VecDeque<(LogIndex, Arc<SparseIndex>)>>,
}

/// Segments whose index stays in memory: a few readers far apart, at 32 bytes for each stride of a segment.
const SHELF_INDEXES_MAX: usize = 8;

impl IndexShelf {
    pub fn get(&self, first_index: LogIndex) -> Option<Arc<SparseIndex>> {
        let mut loaded = self.loaded.lock();
        let at = loaded.iter().position(|(first, _)| *first == first_index)?;
        let found = loaded.remove(at)?;
        let index = found.1.clone();
        loaded.push_front(found);
        Some(index)
    }

    pub fn put(&self, first_index: LogIndex, index: Arc<SparseIndex>) {
        let mut loaded = self.loaded.lock();
        loaded.retain(|(first, _)| *first != first_index);
        loaded.push_front((first_index, index));
        loaded.truncate(SHELF_INDEXES_MAX);
    }

    pub fn clear(&self) {
        self.loaded.lock().clear();
    }
}

impl Segments {
    /// Finds the batch that holds offset `from` and those behind it, as many as `bytes_max` allows but at least one.
    #[must_use]
    pub fn locate(&self, from: Offset, bytes_max: usize) -> Located {
        if from >= self.tail() {
            return Located::AtTail;
        }
        let start = self.start_offset();
        if from < start {
            return Located::Trimmed { start };
        }
        if let Some(batches) = self.cache.batches(from, bytes_max) {
            return Located::Cached(batches);
        }
        let after = self.segments.partition_point(|segment| segment.summary.base_tail <= from);
        let place = self.place(&self.segments[after.saturating_sub(1)], Wanted::Offset(from));
        Located::Cold(ColdRead { place, from, bytes_max })
    }

    /// Finds the entries in `[lo, hi)`, as many as `bytes_max` allows but at least one, as they were proposed.
    #[must_use]
    pub fn entries(&self, lo: LogIndex, hi: LogIndex, bytes_max: u64) -> LocatedEntries {
        let hi = hi.min(self.last_index().next());
        let first = self.first_index();
        if lo < first {
            return LocatedEntries::Compacted { first };
        }
        if lo >= hi {
            return LocatedEntries::Cached(Vec::new());
        }
        if let Some(entries) = self.cache.entries(lo, hi, bytes_max) {
            return LocatedEntries::Cached(entries);
        }
        let after = self.segments.partition_point(|segment| segment.summary.base_index < lo);
        let place = self.place(&self.segments[after.saturating_sub(1)], Wanted::Index(lo));
        LocatedEntries::Cold(ColdEntries { place, lo, hi, bytes_max })
    }

    /// Finds the encoded frames of these indexes: as many as `bytes_max` allows, but at least one.
    #[must_use]
    pub fn frames(&self, wanted: Range<LogIndex>, bytes_max: usize) -> LocatedFrames {
        let Range { start, end } = wanted;
        if start < self.first_index() || start > self.last_index() || start >= end {
            return LocatedFrames::Absent;
        }
        if self.cache.first().is_some_and(|first| first.view.index <= start) {
            let mut out = FramesWithin::new(bytes_max);
            let frames = self.cache.after(LogIndex(start.0 - 1)).take_while(|frame| frame.view.index < end);
            let _ = frames.take_while(|frame| out.push(&frame.view)).count();
            return LocatedFrames::Cached(out.bytes.freeze());
        }
        let after = self.segments.partition_point(|segment| segment.summary.base_index < start);
        let place = self.place(&self.segments[after.saturating_sub(1)], Wanted::Index(start));
        LocatedFrames::Cold(ColdFrames { place, start, end, bytes_max })
    }

    /// Finds the first offset whose entry has log time `time` or a later one; the tail if there is none.
    #[must_use]
    pub fn offset_for_time(&self, time: TimestampMs) -> TimeLocated {
        let (start, tail) = (self.start_offset(), self.tail());
        if time > self.active().summary.timestamp {
            return TimeLocated::Known(tail);
        }
        if let Some(found) = self.cache.offset_for_time(time) {
            return TimeLocated::Known(found.unwrap_or(tail).max(start));
        }
        // The newest segment's time is not older, so there is one.
        let at = self.segments.partition_point(|segment| segment.summary.timestamp < time);
        let segment = &self.segments[at];
        if segment.summary.base_timestamp >= time {
            return TimeLocated::Known(segment.summary.base_tail.max(start));
        }
        TimeLocated::Cold(ColdTime { place: self.place(segment, Wanted::Time(time)), time, start })
    }

    /// Finds where to start searching, at or after `from`, for the first record with a producer timestamp at or after
    /// this time: no such record precedes the result. Returns the end offset if there is none.
    #[must_use]
    pub fn offset_for_made(&self, time: TimestampMs, from: Offset) -> MadeLocated {
        let from = from.max(self.start_offset());
        let may_hold =
            |summary: &Summary| summary.tail > from && index::may_hold(summary.newest, summary.timestamp, time);
        let Some(segment) = self.segments.iter().find(|segment| may_hold(&segment.summary)) else {
            return MadeLocated::Known(self.tail());
        };
        let summary = &segment.summary;
        match self.with_index(segment, |index| index.made(time, from, summary)) {
            Some(found) => MadeLocated::Known(found.unwrap_or(summary.tail)),
            None => MadeLocated::Cold(ColdMade {
                disk: self.disk.clone(),
                path: segment.path.clone(),
                summary: Box::new(summary.clone()),
                shelf: self.shelf.clone(),
                stride: self.options.index_stride_bytes,
                time,
                from,
            }),
        }
    }

    /// Finds the base that the oldest kept segment starts with: the snapshot for a replica that must start there.
    #[must_use]
    pub fn oldest_base(&self) -> BaseLocated {
        // Headers before the snapshot segment may have no state.
        self.base_of(self.replayed().next().unwrap_or(self.oldest()))
    }

    /// Finds the last base of a partition's log that is not after this entry, or else the oldest.
    #[must_use]
    pub fn base_before(&self, index: LogIndex) -> BaseLocated {
        self.base_of(self.segments.iter().rfind(|segment| segment.summary.base_index <= index).unwrap_or(self.oldest()))
    }

    fn base_of(&self, segment: &Segment) -> BaseLocated {
        let pending = segment.header.as_ref().or(self.resetting.as_ref().map(|reset| &reset.header));
        match pending.and_then(SegmentHeader::decode) {
            Some(header) => BaseLocated::Known(Box::new(header.base)),
            None => BaseLocated::Cold(ColdBase { disk: self.disk.clone(), path: segment.path.clone() }),
        }
    }

    /// Looks into a segment's index, if that is in memory.
    pub(super) fn with_index<T>(&self, segment: &Segment, look: impl FnOnce(&SparseIndex) -> T) -> Option<T> {
        match &segment.index {
            Some(index) => Some(look(index)),
            None => self.shelf.get(segment.summary.first_index()).map(|index| look(&index)),
        }
    }

    pub(super) fn place(&self, segment: &Segment, wanted: Wanted) -> FileRange {
        let seek = |index: &SparseIndex| index.seek(wanted).unwrap_or(segment.summary.start());
        let start = match self.with_index(segment, seek) {
            Some(start) => StartAt::Known(start),
            None => StartAt::ByIndex { summary: Box::new(segment.summary.clone()), shelf: self.shelf.clone() },
        };
        let stride = self.options.index_stride_bytes;
        let (disk, path, is_damaged) = (self.disk.clone(), segment.path.clone(), segment.is_damaged);
        FileRange { disk, path, start, wanted, end: segment.written, stride, is_damaged }
    }
}

/// Where in a file a search starts, or how to find out.
enum StartAt {
    Known(Start),
    ByIndex { summary: Box<Summary>, shelf: Arc<IndexShelf> },
}

/// A place in a segment's file.
pub(super) struct FileRange {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    start: StartAt,
    wanted: Wanted,
    /// Position behind what is written.
    pub end: u64,
    stride: u64,
    /// The segment is known to be damaged: if it is not there, that is why.
    is_damaged: bool,
}

impl FileRange {
    pub async fn open(&self) -> Result<(Arc<dyn DiskFile>, Start), SegmentsError> {
        match self.open_file().await {
            Err(SegmentsError::Removed { .. } | SegmentsError::Missing { .. }) if self.is_damaged => {
                Err(SegmentsError::corrupt(&self.path, 0, "the file is missing, or has lost its contents"))
            }
            opened => opened,
        }
    }

    async fn open_file(&self) -> Result<(Arc<dyn DiskFile>, Start), SegmentsError> {
        let start = match &self.start {
            StartAt::Known(start) => *start,
            StartAt::ByIndex { summary, shelf } => {
                match load_index(&*self.disk, &self.path, summary, self.stride).await {
                    Ok(index) => {
                        let start = index.seek(self.wanted).unwrap_or(summary.start());
                        shelf.put(summary.first_index(), index);
                        start
                    }
                    // The data before the damage is readable.
                    Err(error) if self.is_damaged && error.is_unreadable() => summary.start(),
                    Err(error) => return Err(error),
                }
            }
        };
        let file = self.disk.open(&self.path, OpenMode::ReadOnly, Lane::Bulk).await;
        Ok((file.map_err(|error| SegmentsError::read(&self.path, error))?, start))
    }

    /// Reads from `start` on, in chunks that most reads of `bytes_max` are served from.
    fn frames<'a>(&'a self, file: &'a dyn DiskFile, start: Start, bytes_max: u64) -> FrameReader<'a> {
        let chunk =
            bytes_max.saturating_add(2 * self.stride).max(start.stretch_bytes).min(SCAN_CHUNK_BYTES as u64) as usize;
        FrameReader::new(file, &self.path, start.position, self.end, chunk)
    }

    fn not_found(&self, what: &'static str) -> SegmentsError {
        SegmentsError::corrupt(&self.path, self.end, what)
    }
}

#[must_use = "a located read does nothing until it is run"]
pub struct ColdRead {
    place: FileRange,
    from: Offset,
    bytes_max: usize,
}

impl ColdRead {
    /// The batches from the wanted offset on, at least one.
    ///
    /// # Errors
    /// `Corrupt`, `ReadFailed`, or `Removed` (locate again).
    pub async fn run(self) -> Result<Vec<ReadBatch>, SegmentsError> {
        let (file, start) = self.place.open().await?;
        let mut frames = self.place.frames(&*file, start, self.bytes_max as u64);
        let (mut out, mut bytes) = (Vec::new(), 0);
        loop {
            // Less than a chunk is not worth another read.
            match frames.next_if(out.is_empty() || bytes + SCAN_CHUNK_BYTES <= self.bytes_max).await {
                Ok(Some(frame)) if frame.read_into(self.from, self.bytes_max, &mut bytes, &mut out) => {}
                Err(error) if out.is_empty() => return Err(error),
                // Damage is reported to the read that begins there.
                _ => break,
            }
        }
        match out.is_empty() {
            true => Err(self.place.not_found("an offset that was written here is in no batch")),
            false => Ok(out),
        }
    }
}

#[must_use = "a located read does nothing until it is run"]
pub struct ColdEntries {
    place: FileRange,
    lo: LogIndex,
    hi: LogIndex,
    bytes_max: u64,
}

impl ColdEntries {
    /// The entries from the first wanted one on, at least one, as they were proposed.
    ///
    /// # Errors
    /// `Corrupt`, `ReadFailed`, or `Removed` (locate again).
    pub async fn run(self) -> Result<Vec<Entry>, SegmentsError> {
        let (file, start) = self.place.open().await?;
        let mut frames = self.place.frames(&*file, start, self.bytes_max);
        let mut out = EntriesWithin::new(self.bytes_max);
        while let Some(frame) = frames.next_if(out.entries.is_empty()).await? {
            if frame.index >= self.hi || frame.index >= self.lo && !out.push(&frame) {
                break;
            }
        }
        match out.entries.first().is_some_and(|entry| entry.index == self.lo.0) {
            true => Ok(out.entries),
            false => Err(self.place.not_found("an index that was written here is missing")),
        }
    }
}

/// Frames up to a number of bytes, at least one.
struct FramesWithin {
    bytes: BytesMut,
    bytes_max: usize,
}

impl FramesWithin {
    fn new(bytes_max: usize) -> FramesWithin {
        FramesWithin { bytes: BytesMut::new(), bytes_max }
    }

    /// Adds a frame if there is room for it. Returns whether it was added.
    fn push(&mut self, view: &FrameView) -> bool {
        let has_room = self.bytes.is_empty() || self.bytes.len() + view.len() <= self.bytes_max;
        if has_room {
            self.bytes.extend_from_slice(&view.bytes);
        }
        has_room
    }
}

#[must_use = "a located read does nothing until it is run"]
pub struct ColdFrames {
    place: FileRange,
    start: LogIndex,
    end: LogIndex,
    bytes_max: usize,
}

impl ColdFrames {
    /// Consecutive frames, starting with the first requested one and stopping at any damage.
    ///
    /// # Errors
    /// `Corrupt`, `ReadFailed`, or `Removed` if even the first is unavailable.
    pub async fn run(self) -> Result<Bytes, SegmentsError> {
        let (file, start) = self.place.open().await?;
        let mut frames = self.place.frames(&*file, start, self.bytes_max as u64);
        let mut out = FramesWithin::new(self.bytes_max);
        loop {
            match frames.next().await {
                Ok(Some(frame)) if frame.index < self.start => {}
                Ok(Some(frame)) if frame.index < self.end && out.push(&frame) => {}
                Err(error) if out.bytes.is_empty() => return Err(error),
                _ => return Ok(out.bytes.freeze()),
            }
        }
    }
}

/// Reads which offset belongs to a time.
#[must_use = "a located read does nothing until it is run"]
pub struct ColdTime {
    place: FileRange,
    time: TimestampMs,
    start: Offset,
}

impl ColdTime {
    /// The first offset of that time or a later one.
    ///
    /// # Errors
    /// `Corrupt`, `ReadFailed`, or `Removed` (locate again).
    pub async fn run(self) -> Result<Offset, SegmentsError> {
        let (file, start) = self.place.open().await?;
        let mut frames = self.place.frames(&*file, start, self.place.stride);
        let mut tail = start.tail;
        while let Some(frame) = frames.next().await? {
            if frame.timestamp >= self.time {
                return Ok(tail.max(self.start));
            }
            tail = frame.tail_after(tail);
        }
        Err(self.place.not_found("a timestamp that was written here is missing"))
    }
}

/// Reads the index of a segment.
#[must_use = "a located read does nothing until it is run"]
pub struct ColdMade {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    summary: Box<Summary>,
    shelf: Arc<IndexShelf>,
    stride: u64,
    time: TimestampMs,
    from: Offset,
}

impl ColdMade {
    /// Where to look, or where the segment ends.
    ///
    /// # Errors
    /// `Corrupt`, `ReadFailed`, or `Removed` (locate again).
    pub async fn run(self) -> Result<Offset, SegmentsError> {
        let index = load_index(&*self.disk, &self.path, &self.summary, self.stride).await?;
        let found = index.made(self.time, self.from, &self.summary);
        self.shelf.put(self.summary.first_index(), index);
        Ok(found.unwrap_or(self.summary.tail))
    }
}

#[must_use = "a located read does nothing until it is run"]
pub struct ColdBase {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
}

impl ColdBase {
    pub async fn run(self) -> Result<Base, SegmentsError> {
        let (_, header, _) = open_segment(&*self.disk, &self.path).await?;
        match header::first_index_of(&self.path) == Some(header.base.index.next()) {
            true => Ok(header.base),
            false => {
                Err(SegmentsError::corrupt(&self.path, 0, "the segment's first index does not match its file name"))
            }
        }
    }
}
