//! Reads a segment file for offline tools. It is read-only, works on damaged files, and reports where the damage is.
//!
//! Frames are streamed to the caller, so a large segment needs no extra memory. After damage it searches for the next
//! valid frame, and reports only the damage for the bytes in between.

use super::dir::names_in;
use super::frame::FrameView;
pub use super::header::SegmentHeader;
use super::header::{first_index_of, read, read_header};
use super::index::Summary;
use super::scan::{add_frame, read_summary, FrameReader, SCAN_CHUNK_BYTES};
use super::{frame, EntryKind, Item, SegmentsError, SnapshotReader, SparseIndex};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::Base;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A segment file as a whole.
#[derive(Clone, PartialEq, Debug)]
pub struct SegmentReport {
    pub file_bytes: u64,
    /// Whose it is and what it starts with; or why that can't be told.
    pub header: Result<SegmentHeader, String>,
    /// Good ones.
    pub frames: u64,
    /// Of the last good frame, if there is one.
    pub last_index: Option<LogIndex>,
    /// Behind the last good frame.
    pub tail: Offset,
    /// The hash chain there, if anything is good.
    pub chain: Option<Digest>,
    /// What is wrong, in the file's order.
    pub damage: Vec<Damage>,
    pub ending: Ending,
    pub index: IndexStatus,
}

/// One good frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FrameReport {
    pub position: u64,
    pub bytes: u64,
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    /// The log's time.
    pub timestamp: TimestampMs,
    /// After this frame.
    pub chain: Digest,
    /// The results of its commands.
    pub items: Vec<Item>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    pub position: u64,
    pub what: String,
    /// The last good entry before it.
    pub after: LogIndex,
    /// The records that it concerns, as far as the good entries around it tell.
    pub offsets: Range<Offset>,
}

/// What follows the last good frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// Nothing: a sealed segment.
    Exact,
    /// Zeros, as in an active one: space that was allocated ahead.
    Zeros { position: u64 },
    /// Something else: a torn write above the journal's base, or damage below it. The segment alone can't tell.
    Torn { position: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexStatus {
    /// It describes this segment.
    Good,
    /// It describes the first part of this segment, as beside an active one.
    SoFar,
    /// There is none, as beside a segment that was just begun; or it can't be read. It is rebuilt when it is needed.
    Absent,
    /// It describes something else than this segment holds. It is rebuilt when it is needed.
    Differs,
}

/// The segments in a group's folder, each with the index of its first entry, in their order.
///
/// # Errors
/// What the disk said. A folder that is not there has none.
pub async fn segments_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<(LogIndex, PathBuf)>, SegmentsError> {
    Ok(names_in(disk, dir).await?.into_iter().filter_map(|path| Some((first_index_of(&path)?, path))).collect())
}

impl SegmentReport {
    /// The last entry through which it tells of the log: its last good one, or the one before it.
    #[must_use]
    pub fn reaches(&self) -> Option<LogIndex> {
        self.last_index.or(self.header.as_ref().ok().map(|header| header.base.index))
    }

    /// Why the segment with this header does not continue this one. A segment that starts the log does not have to: a
    /// crash may have left older files, which opening removes.
    #[must_use]
    pub fn broken_before(&self, next: &SegmentHeader) -> Option<String> {
        let (Some(end), false) = (self.reaches(), next.starts_log) else { return None };
        let base = &next.base;
        if base.index != end {
            return Some(format!("it starts after entry {}; the previous segment ends with entry {end}", base.index));
        }
        (self.chain.is_some_and(|chain| chain != base.chain))
            .then(|| "it does not continue the hash chain of the previous segment".to_owned())
    }
}

/// Reads a segment file and hands each good frame to `on_frame`.
///
/// # Errors
/// Only those of the disk: what is wrong with the file is in the report.
pub async fn inspect(
    disk: &dyn Disk,
    path: &Path,
    on_frame: impl FnMut(&FrameReport),
) -> Result<SegmentReport, SegmentsError> {
    let read_error = |error| SegmentsError::read(path, error);
    let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(read_error)?;
    let file_bytes = file.len().await.map_err(read_error)?;
    let (header, mut found) = match read_header(&*file, path).await {
        Ok((header, frames_at)) => {
            let found = Found::behind(&header.base, header.group, header.starts_log, frames_at, on_frame);
            (Ok(header), found)
        }
        Err(SegmentsError::Corrupt { what, .. }) => {
            // No group has this number: what holds for the catalog alone is not looked for.
            let mut found = Found::behind(&Base::default(), GroupId(u64::MAX), false, 0, on_frame);
            found.damaged(0, what.to_owned());
            (Err(what.to_owned()), found)
        }
        Err(error) => return Err(error),
    };
    let mut at = found.summary.frames_at;
    if header.is_err() {
        at = next_frame(&*file, path, 0, file_bytes).await?.unwrap_or(file_bytes);
    }
    let mut torn = None;
    while at < file_bytes {
        let mut reader = FrameReader::new(&*file, path, at, file_bytes, SCAN_CHUNK_BYTES);
        let broken = found.walk(&mut reader).await?;
        at = reader.position();
        let Some(what) = broken else { break };
        match next_frame(&*file, path, at + 1, file_bytes).await? {
            Some(next) => {
                found.damaged(at, what.to_owned());
                at = next;
            }
            None => {
                torn = Some(at);
                break;
            }
        }
    }
    let ending = match torn {
        None => Ending::Exact,
        Some(position) if only_zeros(&*file, path, position, file_bytes).await? => Ending::Zeros { position },
        Some(position) => Ending::Torn { position },
    };
    let Found { summary, frames, damage, chain, .. } = found;
    let index = match read_summary(disk, &path.with_extension("idx")).await {
        None => IndexStatus::Absent,
        Some(found) if found.tells_as(&summary) => IndexStatus::Good,
        Some(found) if found.starts_as(&summary) && found.end < summary.end => IndexStatus::SoFar,
        Some(_) => IndexStatus::Differs,
    };
    let last_index = (frames > 0).then_some(summary.last_index);
    let chain = chain.filter(|_| frames > 0 || header.is_ok());
    Ok(SegmentReport { file_bytes, header, frames, last_index, tail: summary.tail, chain, damage, ending, index })
}

/// A snapshot file, as far as it was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotReport {
    /// The intact bytes at its start.
    pub bytes: u64,
    /// What is wrong after them.
    pub damage: Option<&'static str>,
}

/// Verifies about the first `bytes_max` of the snapshot file of `base`, without loading it. `None` if there is no such file.
///
/// # Errors
/// Only those of the disk.
pub async fn inspect_snapshot(
    disk: &dyn Disk,
    path: &Path,
    base: &Base,
    bytes_max: u64,
) -> Result<Option<SnapshotReport>, SegmentsError> {
    let mut reader = SnapshotReader::new(disk, path, base);
    loop {
        let (bytes, damage) = match reader.next().await {
            Ok(Some(_)) if reader.position() < bytes_max => continue,
            Ok(_) => (reader.position(), None),
            Err(SegmentsError::Corrupt { position, what, .. }) => (position, Some(what)),
            Err(SegmentsError::Removed { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        return Ok(Some(SnapshotReport { bytes, damage }));
    }
}

/// What was found in a segment so far.
struct Found<F> {
    group: GroupId,
    summary: Summary,
    frames: u64,
    damage: Vec<Damage>,
    /// Of how many of them it is known which records they concern.
    settled: usize,
    /// Behind the last frame.
    chain: Option<Digest>,
    /// The tail there as the hash chain goes by it; `None` behind damage, until a frame tells.
    tail: Option<Offset>,
    on_frame: F,
}

impl<F: FnMut(&FrameReport)> Found<F> {
    fn behind(base: &Base, group: GroupId, starts_log: bool, frames_at: u64, on_frame: F) -> Found<F> {
        let summary = Summary::empty(base, starts_log, frames_at);
        let (chain, tail) = (Some(base.chain), Some(base.tail));
        Found { group, summary, frames: 0, damage: Vec::new(), settled: 0, chain, tail, on_frame }
    }

    /// Takes note of damage behind the last frame. Which records it concerns, the next ones tell.
    fn damaged(&mut self, position: u64, what: String) {
        let tail = self.summary.tail;
        self.damage.push(Damage { position, what, after: self.summary.last_index, offsets: tail..tail });
        self.tail = None;
    }

    /// Walks good frames. Returns what ended the walk, if not the end of the file.
    async fn walk(&mut self, reader: &mut FrameReader<'_>) -> Result<Option<&'static str>, SegmentsError> {
        loop {
            let position = reader.position();
            match reader.next().await {
                Ok(Some(view)) => self.take(position, &view),
                Ok(None) => return Ok(None),
                Err(SegmentsError::Corrupt { what, .. }) => return Ok(Some(what)),
                Err(error) => return Err(error),
            }
        }
    }

    fn take(&mut self, position: u64, view: &FrameView) {
        let before = self.summary.last_index;
        if view.index != before.next() || view.term < self.summary.last_term() {
            self.damaged(
                position,
                format!("entry {} of term {} does not follow entry {before}", view.index, view.term),
            );
        }
        if let (None, Some(first)) = (self.tail, view.first_offset()) {
            let open = self.damage.iter_mut().skip(self.settled);
            open.for_each(|damage| damage.offsets.end = first.max(damage.offsets.start));
            self.settled = self.damage.len();
        }
        if self.tail.zip(self.chain).is_some_and(|(tail, chain)| !view.is_linked(tail, chain)) {
            self.damaged(position, "the entry does not match the hash chain".to_owned());
            let altered = self.damage.last_mut().expect("it was just told");
            altered.offsets.end = view.tail_after(altered.offsets.start);
            self.settled = self.damage.len();
        }
        self.tail = view.stated_tail(self.group).or(self.tail);
        self.chain = Some(view.chain());
        self.frames += 1;
        self.summary.end = position;
        add_frame(&mut self.summary, &mut SparseIndex::default(), u64::MAX, view);
        (self.on_frame)(&FrameReport {
            position,
            bytes: view.len() as u64,
            index: view.index,
            term: view.term,
            kind: view.kind,
            timestamp: view.timestamp,
            chain: view.chain(),
            items: view.items().collect(),
        });
    }
}

/// Where the next good frame starts, at or behind `from`.
pub(super) async fn next_frame(
    file: &dyn DiskFile,
    path: &Path,
    from: u64,
    end: u64,
) -> Result<Option<u64>, SegmentsError> {
    let mark = frame::MARK.to_le_bytes();
    let mut at = from;
    while at + (frame::FIXED_LEN as u64) <= end {
        let chunk = read(file, path, at, SCAN_CHUNK_BYTES).await?;
        for start in chunk.windows(mark.len()).enumerate().filter(|(_, bytes)| *bytes == mark).map(|(start, _)| start) {
            let position = at + start as u64;
            if FrameReader::new(file, path, position, end, frame::FIXED_LEN).next().await.is_ok() {
                return Ok(Some(position));
            }
        }
        // The marker may span two chunks.
        at += chunk.len().saturating_sub(mark.len() - 1).max(1) as u64;
    }
    Ok(None)
}

async fn only_zeros(file: &dyn DiskFile, path: &Path, mut at: u64, end: u64) -> Result<bool, SegmentsError> {
    while at < end {
        let chunk = read(file, path, at, SCAN_CHUNK_BYTES).await?;
        if chunk.is_empty() || chunk.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        at += chunk.len() as u64;
    }
    Ok(true)
}
