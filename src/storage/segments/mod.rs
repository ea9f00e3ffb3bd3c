//! The committed log of each group on disk: every entry, and the results of its commands.
//!
//! A [`Segments`] belongs to its group's driver and never blocks. Frames are appended in memory. Every file operation
//! is a job, which the driver runs and whose result it passes back. Two jobs never write the same group at a time; the
//! journal may write [in place](in_place) beside them. The driver decides when to flush, sync, roll or trim. Offsets come from the state machine, in the results.
//!
//! ```text
//!   append ──> tail cache ──begin_flush──> FlushJob ──> 00000000000000000002.seg   header with base, frames
//!                  │                                    00000000000000000002.idx   summary, sparse index (so far)
//!   locate, entries├── near the tail: slices, at once
//!                  └── older: a job that reads by position, verifies, slices
//! ```
//!
//! Invariants:
//! - Indexes are consecutive over all kept segments. A segment's name is its first index. A sealed segment never
//!   changes.
//! - Entries at or below the journal's base were synced here before the base was recorded, so damage there is reported,
//!   never truncated. Entries above it are truncated on opening, and appended again.

mod adopt;
mod cache;
mod copy;
mod dir;
mod error;
mod exchange;
mod flush;
mod frame;
mod header;
mod history;
mod in_place;
mod index;
pub mod inspect;
mod link;
mod needed;
mod open;
mod read;
mod repair;
mod reset;
mod scan;
mod scrub;
mod shorten;
mod snapshot;
mod snapshot_segment;
mod trim;
mod verify;
mod writer;

pub use copy::{backup_snapshot, SegmentCopy, SegmentSource, StoredFrame};
pub use dir::make_groups_dir;
pub use error::SegmentsError;
pub use exchange::{ExchangeJob, Exchanged};
pub use flush::{FlushDone, FlushJob};
pub use header::{segment_path, SegmentHeader};
pub use history::{History, HistoryTo};
pub use in_place::FrameShape;
pub use needed::{Erasure, Needed};
pub use open::OpenReport;
pub use read::{
    BaseLocated, ColdBase, ColdEntries, ColdFrames, ColdMade, ColdRead, ColdTime, Located, LocatedEntries,
    LocatedFrames, MadeLocated, TimeLocated,
};
pub use repair::{RepairError, RepairJob, Repaired, Rewriting, Survey};
pub use reset::{ReplacedFiles, ResetDone, ResetJob};
pub use scrub::Scrubbing;
pub use shorten::{Reclaim, ShortenJob, Shortened, Shortening};
pub use snapshot::{encode_snapshot, snapshot_path, SnapshotCheck, SnapshotReader, SnapshotWriter};
pub use snapshot_segment::NewSnapshot;
pub use trim::DropJob;
pub use verify::{ToVerify, VerifyPart, Walk, WalkAt, WalkSum};

use crate::disk::{Disk, DiskFile};
use crate::journal::base::Base;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_common::limits::{IN_PLACE_BYTES_MIN, SEGMENT_BYTES, SEGMENT_INDEX_STRIDE_BYTES, TAIL_CACHE_BYTES};
use balsa_common::results::CommandResult;
use bytes::Bytes;
use cache::{CachedFrame, TailCache};
use index::{SparseIndex, Summary};
use read::IndexShelf;
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

/// What kind of entry a frame holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum EntryKind {
    /// A new leader's first entry: no data.
    Empty = 0,
    /// Commands for the state machine.
    Commands = 1,
    ConfChange = 2,
}

impl EntryKind {
    fn from_byte(byte: u8) -> Option<EntryKind> {
        [EntryKind::Empty, EntryKind::Commands, EntryKind::ConfChange].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The outcome of one command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Item {
    pub result: CommandResult,
    /// Position in the entry's data where the command's record batch starts, if it holds one.
    pub batch_at: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    /// The log's time at it; never smaller than at any entry before.
    pub timestamp: TimestampMs,
    /// The chain after it.
    pub chain: Digest,
    /// One per command, in order.
    pub items: Vec<Item>,
    /// As it was proposed.
    pub data: Bytes,
}

/// A batch as readers get it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadBatch {
    /// Stamped, whole.
    pub batch: Bytes,
    /// Of its first record.
    pub base_offset: Offset,
    /// Of offsets. A compacted batch may have fewer records.
    pub count: u32,
    /// The log's time at its entry.
    pub timestamp: TimestampMs,
    /// The [short form](Digest::short) of the chain after its entry.
    pub hash: u64,
    /// The command that appended it, up to the batch. Empty for compacted records.
    pub command: Bytes,
}

impl ReadBatch {
    /// `None` unless the bytes are a stamped batch.
    #[must_use]
    pub fn of(batch: Bytes, timestamp: TimestampMs, hash: u64) -> Option<ReadBatch> {
        let offsets = balsa_batch::offsets_of(&batch)?;
        let count = (offsets.end.0 - offsets.start.0) as u32;
        Some(ReadBatch { batch, base_offset: offsets.start, count, timestamp, hash, command: Bytes::new() })
    }

    /// A batch that was built from this one's records.
    pub fn with_batch(&self, batch: Bytes) -> ReadBatch {
        ReadBatch::of(batch, self.timestamp, self.hash).expect("it was just built")
    }

    /// The offset after its last record.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.base_offset.plus(self.count.into())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentsOptions {
    /// Each file names it.
    pub group: GroupId,
    /// Size at which a segment wants to be sealed, in bytes.
    pub segment_bytes: u64,
    /// Bytes of a segment between two entries of its sparse index.
    pub index_stride_bytes: u64,
    /// Bytes of written frames kept in memory. What is not written is kept in any case.
    pub tail_cache_bytes: usize,
    /// The fewest bytes of a batch that is written in place.
    pub in_place_bytes_min: usize,
}

impl SegmentsOptions {
    /// The bounds of `limits`.
    #[must_use]
    pub fn of(group: GroupId) -> SegmentsOptions {
        SegmentsOptions {
            group,
            segment_bytes: SEGMENT_BYTES,
            index_stride_bytes: SEGMENT_INDEX_STRIDE_BYTES,
            tail_cache_bytes: TAIL_CACHE_BYTES,
            in_place_bytes_min: IN_PLACE_BYTES_MIN,
        }
    }
}

/// One file, and what is known of it and still to be done to it.
struct Segment {
    path: Arc<Path>,
    summary: Summary,
    /// The whole index while this segment is active or its seal is not yet on disk. `None` afterwards: reads load it
    /// from beside the segment as they need it.
    index: Option<SparseIndex>,
    /// The header, until it is written.
    header: Option<Bytes>,
    /// For writing; opened by the first flush that needs it.
    handle: Option<Arc<dyn DiskFile>>,
    /// Everything before this position was handed to the disk successfully.
    written: u64,
    /// The file is at least this long; zeros follow what was written.
    allocated: u64,
    /// The active segment's index file covers the bytes before this position.
    indexed: u64,
    /// No more frames are added.
    sealed: bool,
    /// The seal (exact length, sync, index file) is on disk.
    seal_written: bool,
    /// It can't be shortened.
    stays_whole: bool,
    /// It could not be read, or its file is gone.
    is_damaged: bool,
}

/// One group's committed log.
pub struct Segments {
    disk: Arc<dyn Disk>,
    dir: Arc<dir::LogDir>,
    options: SegmentsOptions,
    /// Invariant: never empty, consecutive, the last one is active.
    segments: VecDeque<Segment>,
    cache: TailCache,
    places: in_place::Places,
    shelf: Arc<IndexShelf>,
    /// The log start that was agreed upon; the oldest segment may still hold older offsets.
    agreed_start: Needed,
    /// See [`Segments::snapshot_index`].
    snapshot_index: Option<LogIndex>,
    /// The base indexes that have a snapshot file.
    snapshot_files: BTreeSet<LogIndex>,
    /// The erasure that the last shortening was started for.
    tried_erasure: Erasure,
    /// See [`Segments::set_disk_full`].
    is_disk_full: bool,
    /// Handed to the disk through here.
    written_through: LogIndex,
    /// Durable through here.
    synced_through: LogIndex,
    /// The journal's base, as far as it was told here. What it needs is never dropped.
    recorded_base: LogIndex,
    /// Bytes of frames appended, and of those synced, since opening.
    appended_bytes: u64,
    synced_bytes: u64,
    /// Names in the directory changed and it was not synced since.
    names_unsynced: bool,
    /// The segment that begins with this index, and those before it, are durable with their names.
    named_through: LogIndex,
    flushing: bool,
    /// The file of a segment is being shortened or exchanged: no file goes meanwhile, and none replaces them all.
    exchanging: bool,
    /// The snapshot's header while its segment is not yet in place.
    resetting: Option<reset::Resetting>,
    /// Files that are no longer part of the log.
    drops: Arc<trim::DropQueue>,
    /// Counts resets, so that a flush that began before one is not taken for one that began after it.
    life: u64,
    /// Something failed for which the node must stop.
    failed: bool,
    report: OpenReport,
}

impl Segments {
    /// Appends the next committed entry, to memory: it is visible to reads at once and written by a later flush.
    ///
    /// # Panics
    /// If its index is not the next one, or its term or time goes back.
    pub fn append(&mut self, frame: Frame) {
        let stride = self.options.index_stride_bytes;
        let view = self.cache.encode(&frame);
        self.check_place(&view);
        let active = self.segments.back_mut().expect("there is an active segment");
        let summary = &mut active.summary;
        assert_eq!(frame.index, summary.last_index.next(), "frames are appended without gaps");
        assert!(frame.term >= summary.last_term(), "terms never go back: {:?}", frame.term);
        assert!(frame.timestamp >= summary.timestamp, "log time never goes back: {:?}", frame.timestamp);
        let (tail_before, timestamp_before) = (summary.tail, summary.timestamp);
        let index = active.index.as_mut().expect("the active segment's index is in memory");
        scan::add_frame(summary, index, stride, &view);
        self.appended_bytes += view.len() as u64;
        let tail_after = summary.tail;
        self.cache.push(CachedFrame { view, tail_before, tail_after, timestamp_before });
        self.cache.shrink(self.options.tail_cache_bytes, self.written_through);
    }

    /// Sets a new bound for the newest frames in memory.
    pub fn set_tail_cache_bytes(&mut self, bytes: usize) {
        self.options.tail_cache_bytes = bytes;
        self.cache.shrink(bytes, self.written_through);
    }

    /// Whether the active segment is full. The caller then captures the state machine's state and calls
    /// [`Segments::roll`].
    ///
    /// A full segment contains at least as much log as state. Otherwise a state that fills a segment by itself would be
    /// rewritten for every entry.
    #[must_use]
    pub fn wants_roll(&self) -> bool {
        let summary = &self.active().summary;
        summary.end >= self.options.segment_bytes.max(2 * summary.frames_at)
    }

    /// The index with which the active segment begins.
    #[must_use]
    pub fn active_base(&self) -> LogIndex {
        self.active().summary.base_index
    }

    /// Seals the active segment behind `base` and starts the next with it. Entries that were appended since go there.
    ///
    /// # Panics
    /// If `base` is none of an appended entry, entries behind it were written or have places, or the segment would be empty.
    pub fn roll(&mut self, base: Base) {
        assert!(self.written_through <= base.index, "what is written stays in its segment");
        assert!(self.last_placed() <= Some(base.index), "what has a place stays in its segment");
        if !base.has_state() && self.snapshot_index.is_none() {
            self.snapshot_index = Some(self.active_base()); // the last header with a state
        }
        let active = self.segments.back_mut().expect("there is an active segment");
        active.forget_behind(&base, self.cache.after(base.index).map(|frame| frame.view.len() as u64).sum());
        let last = &active.summary;
        assert_eq!(
            (base.index, base.term),
            (last.last_index, last.last_term()),
            "a segment's base is where the last ended"
        );
        assert!(last.last_index > last.base_index, "an empty segment is not sealed");
        active.sealed = true;
        let after = base.index;
        let mut segment = Segment::new(&self.dir, self.options.group, base, false);
        let index = segment.index.as_mut().expect("the active segment's index is in memory");
        for frame in self.cache.after(after) {
            scan::add_frame(&mut segment.summary, index, self.options.index_stride_bytes, &frame.view);
        }
        self.segments.push_back(segment);
        self.names_unsynced = true;
    }

    #[must_use]
    pub fn unsynced_bytes(&self) -> u64 {
        self.appended_bytes - self.synced_bytes
    }

    /// The journal has recorded a base at this index, so data entirely below it may now be deleted.
    pub fn base_moved(&mut self, index: LogIndex) {
        self.recorded_base = self.recorded_base.max(index);
        while self.places.pop_front_if(|placed| placed.index() <= index).is_some() {}
    }

    /// The term of an entry that is kept, or of the base before the oldest.
    #[must_use]
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        let after = self.segments.partition_point(|segment| segment.summary.base_index <= index);
        self.segments[after.checked_sub(1)?].summary.term_of(index)
    }

    /// The terms of all kept entries as runs of first index and term. The first run starts at the base right before the
    /// oldest kept entry.
    #[must_use]
    pub fn term_runs(&self) -> Vec<(LogIndex, Term)> {
        let mut runs: Vec<(LogIndex, Term)> = Vec::new();
        for run in self.segments.iter().flat_map(|segment| &segment.summary.runs) {
            if runs.last().is_none_or(|(_, term)| *term != run.term) {
                runs.push((run.first, run.term));
            }
        }
        runs
    }

    /// The index of the oldest kept entry (the next one to come if none is kept).
    #[must_use]
    pub fn first_index(&self) -> LogIndex {
        self.oldest().summary.first_index()
    }

    /// The last entry and the tail before the oldest segment.
    #[must_use]
    pub fn begins_after(&self) -> (LogIndex, Offset) {
        (self.oldest().summary.base_index, self.oldest().summary.base_tail)
    }

    /// The index of the newest entry, or of the base if none is kept.
    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        self.active().summary.last_index
    }

    /// Everything through this index is durable.
    #[must_use]
    pub fn synced_through(&self) -> LogIndex {
        self.synced_through
    }

    /// The first offset that can be read: the later of the agreed start and the oldest segment's base.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.agreed_start.offset.max(self.oldest().summary.base_tail)
    }

    /// Whether the oldest kept segment is where this replica's log began: created with the group, or with a snapshot.
    /// If not, there were older ones, and only an agreed trim may have dropped them.
    #[must_use]
    pub fn starts_log(&self) -> bool {
        self.oldest().summary.starts_log
    }

    /// The first absent offset.
    #[must_use]
    pub fn tail(&self) -> Offset {
        self.active().summary.tail
    }

    /// Bytes of all kept segments.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.summary.end).sum()
    }

    /// The highest offset below which whole segments can be deleted while the given number of bytes remains.
    #[must_use]
    pub fn offset_leaving(&self, bytes: u64) -> Offset {
        let mut left = self.bytes();
        let goes = |segment: &&Segment| {
            left -= segment.summary.end;
            left >= bytes
        };
        let last = self.segments.iter().take(self.segments.len() - 1).take_while(goes).last();
        last.map_or(self.start_offset(), |last| last.summary.tail).max(self.start_offset())
    }

    /// The same, if only the sealed segments that end below `end` count, and may be deleted.
    #[must_use]
    pub fn offset_leaving_below(&self, end: Offset, bytes: u64) -> Offset {
        let mut left = self.bytes_below(end);
        let goes = |segment: &&Segment| {
            left -= segment.summary.end;
            left >= bytes
        };
        let last = self.sealed_below(end).take_while(goes).last();
        last.map_or(self.start_offset(), |last| last.summary.tail).max(self.start_offset())
    }

    /// The size of the segments after the first one that reaches this offset.
    #[must_use]
    pub fn bytes_after(&self, offset: Offset) -> u64 {
        let later = self.segments.iter().skip(self.sealed_below(offset).count() + 1);
        later.map(|segment| segment.summary.end).sum()
    }

    /// A lower bound for the size of the entries after this one.
    #[must_use]
    pub fn bytes_after_entry(&self, index: LogIndex) -> u64 {
        let later = self.segments.iter().rev().take_while(|segment| segment.summary.last_index > index);
        let bytes = later.map(|segment @ Segment { summary, .. }| {
            if summary.base_index >= index {
                return summary.end - summary.frames_at;
            }
            let near = self.with_index(segment, |sparse| sparse.seek(index::Wanted::Index(index.next()))).flatten();
            near.map_or(0, |near| (summary.end - near.position).saturating_sub(self.options.index_stride_bytes))
        });
        bytes.sum()
    }

    /// The size of the sealed segments that end below this offset.
    #[must_use]
    pub fn bytes_below(&self, end: Offset) -> u64 {
        self.sealed_below(end).map(|segment| segment.summary.end).sum()
    }

    fn sealed_below(&self, end: Offset) -> impl Iterator<Item = &Segment> {
        self.segments.iter().take(self.segments.len() - 1).take_while(move |segment| segment.summary.tail < end)
    }

    fn active(&self) -> &Segment {
        self.segments.back().expect("there is an active segment")
    }

    fn oldest(&self) -> &Segment {
        self.segments.front().expect("there is an active segment")
    }
}

impl Segment {
    /// A segment that is not on disk yet.
    fn new(dir: &Path, group: GroupId, base: Base, starts_log: bool) -> Segment {
        let header = header::SegmentHeader { group, starts_log, base };
        let bytes = header.encode();
        let path = header::segment_path(dir, header.base.index.next());
        let summary = Summary::empty(&header.base, starts_log, bytes.len() as u64);
        let on_disk = Segment::written(path.into(), summary, Some(SparseIndex::default()));
        Segment { header: Some(bytes), written: 0, allocated: 0, indexed: 0, ..on_disk }
    }

    /// Takes back so many bytes of frames that were added behind `base` and not written.
    fn forget_behind(&mut self, base: &Base, bytes: u64) {
        let summary = &mut self.summary;
        (summary.last_index, summary.tail, summary.timestamp) = (base.index, base.tail, base.timestamp);
        summary.end -= bytes;
        summary.runs.retain(|run| run.first <= base.index);
        if let Some(index) = &mut self.index {
            index.forget_behind(base.index);
        }
    }

    /// A segment whose header, and whatever the summary says, is on disk.
    fn written(path: Arc<Path>, summary: Summary, index: Option<SparseIndex>) -> Segment {
        let (written, sealed) = (summary.end, index.is_none());
        Segment {
            path,
            summary,
            index,
            header: None,
            handle: None,
            written,
            allocated: written,
            indexed: written,
            sealed,
            seal_written: sealed,
            stays_whole: false,
            is_damaged: false,
        }
    }
}

#[cfg(test)]
mod tests;
