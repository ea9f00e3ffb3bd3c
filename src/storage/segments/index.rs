//! A segment's metadata: its summary, and a sparse index of its frames. Pure; `scan` loads and rebuilds both.
//!
//! A sealed segment has both in a small index file, so startup reads one page per segment instead of the whole segment.
//! A scan can recompute everything in that file, so it is rebuilt if lost or damaged. The summary and the entries have
//! separate checksums, because startup reads only the summary.
//!
//! The active segment has an index file too. It covers the data that was synced when it was last written, so startup
//! scans only the rest.
//!
//! Both also record the highest producer timestamp in each range, for lookups by time. Files from older versions lack
//! it.

use super::frame::FrameView;
use balsa_common::ids::{LogIndex, Offset, Term, TimestampMs};
use bytes::{Buf, BufMut, Bytes, BytesMut};

const MAGIC: &[u8; 8] = b"balsaidx";
const VERSION: u32 = 1;
/// Bytes before the term runs.
const FIXED_LEN: usize = 120;
const CRC_AT: usize = 12;
const CRC_COUNTS_FROM: usize = 16;
const RUN_LEN: usize = 16;
const ENTRY_LEN: usize = 32;
/// What opening reads at first: room for the summary and more term runs than most segments have.
pub(super) const SUMMARY_READ_BYTES: usize = 1024;

/// Stands for a time that is not known: files of older programs don't tell.
pub(super) const UNKNOWN: TimestampMs = TimestampMs(u64::MAX);
/// Where it is unknown a record is looked for as if its producer's clock had been ahead of the log's time by so many
/// milliseconds at most.
const AHEAD_MS_MAX: u64 = 60 * 60 * 1_000;
/// Before the times of the entries: their checksum, and zeros.
const TIMES_AT: usize = 8;

/// A stretch of a log in one term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct TermRun {
    pub first: LogIndex,
    pub term: Term,
}

/// A segment in numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    /// Index, term, tail and time before the first frame.
    pub base_index: LogIndex,
    pub base_term: Term,
    pub base_tail: Offset,
    pub base_timestamp: TimestampMs,
    pub starts_log: bool,
    /// Position of the first frame.
    pub frames_at: u64,
    /// Position behind the last frame.
    pub end: u64,
    /// Those of the last frame, or of the base if there is none.
    pub last_index: LogIndex,
    pub tail: Offset,
    pub timestamp: TimestampMs,
    /// The highest time that a producer gave to a record; [`UNKNOWN`] if that is not known.
    pub newest: TimestampMs,
    /// Invariant: ascending in both; the first run covers the base's index.
    pub runs: Vec<TermRun>,
}

/// One frame that the sparse index knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct IndexEntry {
    pub index: LogIndex,
    /// The tail before the frame.
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub position: u64,
    /// As of a summary, from this frame to the next one that is known.
    pub newest: TimestampMs,
}

/// Where to start looking for something in a segment: a frame at or before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Start {
    pub position: u64,
    /// The tail before the frame at `position`.
    pub tail: Offset,
    /// The distance to the next indexed frame; zero if there is none.
    pub stretch_bytes: u64,
}

/// What a read looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    Index(LogIndex),
    Offset(Offset),
    /// The first frame at or after that time.
    Time(TimestampMs),
}

/// Ascending entries, at least a stride of bytes apart.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SparseIndex {
    entries: Vec<IndexEntry>,
}

impl Summary {
    /// A segment without frames.
    pub fn empty(base: &crate::journal::base::Base, starts_log: bool, frames_at: u64) -> Summary {
        Summary {
            base_index: base.index,
            base_term: base.term,
            base_tail: base.tail,
            base_timestamp: base.timestamp,
            starts_log,
            frames_at,
            end: frames_at,
            last_index: base.index,
            tail: base.tail,
            timestamp: base.timestamp,
            newest: TimestampMs::ZERO,
            runs: vec![TermRun { first: base.index, term: base.term }],
        }
    }

    /// Whether it is of the same segment as `empty`, which knows no frames.
    pub(crate) fn starts_as(&self, empty: &Summary) -> bool {
        let begins = |summary: &Summary| {
            let base = (summary.base_index, summary.base_term, summary.base_tail, summary.base_timestamp);
            (base, summary.starts_log, summary.frames_at, summary.runs.first().copied())
        };
        begins(self) == begins(empty)
    }

    /// Whether both tell the same, as far as both know it.
    pub(crate) fn tells_as(&self, other: &Summary) -> bool {
        Summary { newest: other.newest, ..self.clone() } == *other
    }

    /// Records the frame at `self.end`.
    pub fn add(&mut self, frame: &FrameView) {
        self.end += frame.len() as u64;
        self.last_index = frame.index;
        self.tail = frame.tail_after(self.tail);
        self.timestamp = frame.timestamp;
        self.newest = self.newest.max(frame.newest());
        if self.last_term() != frame.term {
            self.runs.push(TermRun { first: frame.index, term: frame.term });
        }
    }

    /// The index that the first frame has or would have. The segment is named after it.
    pub fn first_index(&self) -> LogIndex {
        self.base_index.next()
    }

    /// The term at `last_index`.
    pub fn last_term(&self) -> Term {
        self.runs.last().map_or(self.base_term, |run| run.term)
    }

    /// The term at an index of this segment or its base.
    pub fn term_of(&self, index: LogIndex) -> Option<Term> {
        if index > self.last_index {
            return None;
        }
        let after = self.runs.partition_point(|run| run.first <= index);
        Some(self.runs[after.checked_sub(1)?].term)
    }

    /// The position of its first frame.
    pub fn start(&self) -> Start {
        Start { position: self.frames_at, tail: self.base_tail, stretch_bytes: 0 }
    }
}

/// Whether records of which these are the newest times, by their producers and by the log, may have that time or a later
/// one.
pub(super) fn may_hold(newest: TimestampMs, logged: TimestampMs, time: TimestampMs) -> bool {
    match newest {
        UNKNOWN => logged.0.saturating_add(AHEAD_MS_MAX) >= time.0,
        newest => newest >= time,
    }
}

impl SparseIndex {
    /// Records a frame, unless the last recorded one is less than `stride` bytes before it.
    pub fn add(&mut self, stride: u64, entry: IndexEntry) {
        match self.entries.last_mut() {
            Some(last) if entry.position - last.position < stride => last.newest = last.newest.max(entry.newest),
            _ => self.entries.push(entry),
        }
    }

    /// Forgets the frames behind an index.
    pub(crate) fn forget_behind(&mut self, index: LogIndex) {
        self.entries.truncate(self.entries.partition_point(|entry| entry.index <= index));
    }

    /// The last known frame at or before what is wanted; `None` if the search starts with the segment.
    pub fn seek(&self, wanted: Wanted) -> Option<Start> {
        let after = self.entries.partition_point(|entry| match wanted {
            Wanted::Index(index) => entry.index <= index,
            Wanted::Offset(offset) => entry.offset <= offset,
            Wanted::Time(time) => entry.timestamp < time,
        });
        let entry = self.entries.get(after.checked_sub(1)?)?;
        let stretch_bytes = self.entries.get(after).map_or(0, |next| next.position - entry.position);
        Some(Start { position: entry.position, tail: entry.offset, stretch_bytes })
    }

    /// The end offset before the last indexed frame that begins at or before a position.
    pub fn offset_at(&self, position: u64) -> Option<Offset> {
        self.entries[..self.entries.partition_point(|entry| entry.position <= position)].last().map(|it| it.offset)
    }

    /// Where the first stretch behind `from` begins that may hold a record whose producer gave it that time or a later
    /// one; `None` if there is none.
    pub fn made(&self, time: TimestampMs, from: Offset, summary: &Summary) -> Option<Offset> {
        let ends = self.entries.iter().skip(1).map(|next| (next.offset, next.timestamp));
        let ends = ends.chain([(summary.tail, summary.timestamp)]);
        let mut stretches = self.entries.iter().zip(ends);
        let found = stretches.find(|(entry, (end, until))| *end > from && may_hold(entry.newest, *until, time));
        found.map(|(entry, _)| entry.offset.max(from))
    }
}

/// The index file's content.
pub(super) fn encode(summary: &Summary, index: &SparseIndex) -> Bytes {
    let summary_len = FIXED_LEN + summary.runs.len() * RUN_LEN;
    let mut entries = BytesMut::with_capacity(index.entries.len() * ENTRY_LEN);
    for entry in &index.entries {
        entries.put_u64_le(entry.index.0);
        entries.put_u64_le(entry.offset.0);
        entries.put_u64_le(entry.timestamp.0);
        entries.put_u64_le(entry.position);
    }
    let mut bytes = BytesMut::with_capacity(summary_len + entries.len());
    bytes.put_slice(MAGIC);
    bytes.put_u32_le(VERSION);
    bytes.put_u32_le(0);
    bytes.put_u64_le(summary.base_index.0);
    bytes.put_u64_le(summary.base_term.0);
    bytes.put_u64_le(summary.base_tail.0);
    bytes.put_u64_le(summary.base_timestamp.0);
    bytes.put_u64_le(u64::from(summary.starts_log));
    bytes.put_u64_le(summary.frames_at);
    bytes.put_u64_le(summary.end);
    bytes.put_u64_le(summary.last_index.0);
    bytes.put_u64_le(summary.tail.0);
    bytes.put_u64_le(summary.timestamp.0);
    bytes.put_u64_le(index.entries.len() as u64);
    bytes.put_u32_le(crc32c::crc32c(&entries));
    bytes.put_u32_le(summary.runs.len() as u32);
    put_time(summary.newest, &mut bytes);
    assert_eq!(bytes.len(), FIXED_LEN);
    for run in &summary.runs {
        bytes.put_u64_le(run.first.0);
        bytes.put_u64_le(run.term.0);
    }
    let crc = crc32c::crc32c(&bytes[CRC_COUNTS_FROM..]);
    bytes[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_le_bytes());
    bytes.put_slice(&entries);
    let mut times = BytesMut::with_capacity(index.entries.len() * 8);
    index.entries.iter().for_each(|entry| put_time(entry.newest, &mut times));
    bytes.put_u32_le(crc32c::crc32c(&times));
    bytes.put_u32_le(0);
    bytes.put_slice(&times);
    bytes.freeze()
}

/// One is added: what was never written reads as zero, and is unknown.
fn put_time(time: TimestampMs, into: &mut BytesMut) {
    into.put_u64_le(time.0.wrapping_add(1));
}

fn get_time(from: &mut &[u8]) -> TimestampMs {
    TimestampMs(from.get_u64_le().wrapping_sub(1))
}

/// The position of the entries in the index file, and their checksum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EntriesAt {
    pub position: u64,
    pub len: usize,
    crc: u32,
}

/// How much of the file the summary takes; `None` if no index file starts with these bytes. A file of `file_len` bytes
/// holds no larger one.
pub(super) fn summary_len(bytes: &[u8], file_len: u64) -> Option<usize> {
    if bytes.len() < FIXED_LEN || bytes[..8] != MAGIC[..] || (&bytes[8..12]).get_u32_le() != VERSION {
        return None;
    }
    let runs = (&bytes[108..112]).get_u32_le() as usize;
    let len = FIXED_LEN + runs.checked_mul(RUN_LEN)?;
    (len as u64 <= file_len).then_some(len)
}

/// Reads the summary from the start of an index file; `None` if it is damaged.
pub(super) fn decode_summary(bytes: &[u8]) -> Option<(Summary, EntriesAt)> {
    let len = summary_len(bytes, bytes.len() as u64)?;
    let crc = (&bytes[CRC_AT..]).get_u32_le();
    if crc32c::crc32c(&bytes[CRC_COUNTS_FROM..len]) != crc {
        return None;
    }
    let mut from = &bytes[CRC_COUNTS_FROM..len];
    let mut summary = Summary {
        base_index: LogIndex(from.get_u64_le()),
        base_term: Term(from.get_u64_le()),
        base_tail: Offset(from.get_u64_le()),
        base_timestamp: TimestampMs(from.get_u64_le()),
        starts_log: from.get_u64_le() != 0,
        frames_at: from.get_u64_le(),
        end: from.get_u64_le(),
        last_index: LogIndex(from.get_u64_le()),
        tail: Offset(from.get_u64_le()),
        timestamp: TimestampMs(from.get_u64_le()),
        newest: UNKNOWN,
        runs: Vec::new(),
    };
    let entries = usize::try_from(from.get_u64_le()).ok()?;
    let entries_crc = from.get_u32_le();
    from.advance(4);
    summary.newest = get_time(&mut from);
    while from.has_remaining() {
        summary.runs.push(TermRun { first: LogIndex(from.get_u64_le()), term: Term(from.get_u64_le()) });
    }
    let entries = EntriesAt { position: len as u64, len: entries.checked_mul(ENTRY_LEN)?, crc: entries_crc };
    Some((summary, entries))
}

/// Reads the entries out of an index file; `None` if they are damaged.
pub(super) fn decode_entries(at: EntriesAt, file: &[u8]) -> Option<SparseIndex> {
    let (mut bytes, behind) = file.get(at.position as usize..)?.split_at_checked(at.len)?;
    if crc32c::crc32c(bytes) != at.crc {
        return None;
    }
    let times = behind.get(TIMES_AT..).and_then(|times| times.get(..at.len / ENTRY_LEN * 8));
    let mut times = times.filter(|times| crc32c::crc32c(times) == (&behind[..4]).get_u32_le());
    let mut index = SparseIndex { entries: Vec::with_capacity(bytes.len() / ENTRY_LEN) };
    while bytes.has_remaining() {
        index.entries.push(IndexEntry {
            index: LogIndex(bytes.get_u64_le()),
            offset: Offset(bytes.get_u64_le()),
            timestamp: TimestampMs(bytes.get_u64_le()),
            position: bytes.get_u64_le(),
            newest: times.as_mut().map_or(UNKNOWN, get_time),
        });
    }
    Some(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::base::Base;
    use balsa_common::ids::Digest;

    /// Of ten stretches the sixth has records that were made at 600, and the log's time says nothing about it.
    fn known() -> (Summary, SparseIndex) {
        let base = Base {
            index: LogIndex(1),
            term: Term(1),
            tail: Offset(0),
            timestamp: TimestampMs(0),
            chain: Digest([0; 32]),
            conf_state: Default::default(),
            state: Bytes::new(),
        };
        let (newest, timestamp) = (TimestampMs(600), TimestampMs(1 << 40));
        let summary = Summary { tail: Offset(100), newest, timestamp, ..Summary::empty(&base, true, 0) };
        let mut index = SparseIndex::default();
        for at in 0..10 {
            let newest = TimestampMs(if at == 6 { 600 } else { 5 });
            let (offset, position) = (Offset(at * 10), at * 100);
            index.add(100, IndexEntry { index: LogIndex(at + 2), offset, timestamp, position, newest });
        }
        (summary, index)
    }

    #[test]
    fn a_time_that_a_producer_gave_is_looked_for_where_it_can_be() {
        let (summary, index) = known();
        let made = |time, from| index.made(TimestampMs(time), Offset(from), &summary);
        assert_eq!((made(600, 0), made(6, 65), made(5, 0)), (Some(Offset(60)), Some(Offset(65)), Some(Offset(0))));
        assert_eq!((made(600, 70), made(601, 0)), (None, None));
        let bytes = encode(&summary, &index);
        let (read, at) = decode_summary(&bytes).expect("it is whole");
        assert_eq!((&read, decode_entries(at, &bytes)), (&summary, Some(index)));
    }

    /// As older programs wrote it, filled up with zeros.
    #[test]
    fn a_file_that_says_nothing_of_such_times_is_read_all_the_same() {
        let (summary, index) = known();
        let mut bytes = encode(&summary, &index).to_vec();
        let (_, at) = decode_summary(&bytes).expect("it is whole");
        let end = at.position as usize + at.len;
        bytes[112..120].fill(0);
        let crc = crc32c::crc32c(&bytes[CRC_COUNTS_FROM..at.position as usize]);
        bytes[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_le_bytes());
        for behind in [0, 4096] {
            bytes.truncate(end);
            bytes.resize(end + behind, 0);
            let (read, at) = decode_summary(&bytes).expect("it is whole");
            assert!(read.newest == UNKNOWN && read.tells_as(&summary));
            let read = decode_entries(at, &bytes).expect("it is whole");
            assert_eq!(read.made(TimestampMs(600), Offset(0), &summary), Some(Offset(0)));
        }
    }
}
