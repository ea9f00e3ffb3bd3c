//! Rebuilds a damaged segment from its intact frames and from frames that other nodes supply.
//!
//! A job first reads the whole file to find the indexes that are unreadable or do not continue their predecessors. It
//! then writes a new segment next to the old one. The caller fetches the missing frames from any replica: all have the
//! same frame at each index, although their segment boundaries differ.
//!
//! A valid checksum is not enough. Each frame must continue the previous one, see [`Link`], and the last must lead to
//! the start of the next segment. So the new file contains the original log, whatever other nodes sent.
//!
//! If the other nodes have reclaimed trimmed records, none may have the start of the oldest segment. The new segment
//! then starts later, like a [shortened](super::shorten) one, and the hash chain verifies that start too.
//!
//! This module writes only temporary files; [`exchange`](super::exchange) installs the result.

use super::frame::{self, Parsed};
use super::header::{read_header, segment_path, SegmentHeader};
use super::index::{SparseIndex, Summary};
use super::inspect::next_frame;
use super::link::Link;
use super::scan::{FrameReader, SCAN_CHUNK_BYTES};
use super::trim::remove;
use super::writer::SegmentWriter;
use super::{Segments, SegmentsError};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::Base;
use balsa_common::ids::{GroupId, LogIndex, Offset};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Finds out what is wrong with a sealed segment.
#[derive(Clone)]
#[must_use = "nothing is checked until it is run"]
pub struct RepairJob {
    disk: Arc<dyn Disk>,
    path: Arc<Path>,
    group: GroupId,
    summary: Summary,
    /// The next segment, and the position of its first frame.
    next: (Arc<Path>, u64),
    stride: u64,
    /// The log's start, if the segment may begin anywhere before it.
    trimmed_to: Option<super::Needed>,
}

/// What a damaged segment has, and lacks.
pub struct Survey {
    job: RepairJob,
    file: Option<Arc<dyn DiskFile>>,
    /// What the segment begins with, unless its header is damaged.
    base: Option<Base>,
    pieces: Vec<Piece>,
}

/// A stretch of a damaged segment.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Piece {
    /// Good frames, by position: they end before this index.
    Kept(Range<u64>, LogIndex),
    /// Frames that are missing: they end before this index.
    Lost(LogIndex),
}

/// A segment that is being rewritten.
pub struct Rewriting<'a> {
    survey: &'a Survey,
    /// What it will be called.
    path: Arc<Path>,
    pieces: VecDeque<Piece>,
    link: Link,
    writer: SegmentWriter,
}

/// A rewritten segment that is not installed yet.
pub struct Repaired {
    pub(super) path: Arc<Path>,
    /// The damaged one, which has another name if it began earlier.
    pub(super) replaces: Arc<Path>,
    /// Its temporary path.
    pub(super) at: PathBuf,
    pub(super) summary: Summary,
    pub(super) index: SparseIndex,
}

/// Why a segment could not be rewritten.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// What was put together is not the log that was here: others are to be asked.
    #[error("the entries fetched from other nodes do not match the rest of the log: {0}")]
    Unproven(&'static str),
    #[error(transparent)]
    Disk(#[from] SegmentsError),
}

impl Segments {
    /// The job that looks into the sealed segment that begins with `first`. `None` if there is none, or it or the next
    /// one is not on disk yet, or the journal still refers to it.
    #[must_use]
    pub fn repair(&self, first: LogIndex) -> Option<RepairJob> {
        let at = self.segments.binary_search_by_key(&first, |segment| segment.summary.first_index()).ok()?;
        let (segment, next) = (&self.segments[at], self.segments.get(at + 1)?);
        let entries = segment.summary.first_index()..=segment.summary.last_index;
        let has_places = self.places.iter().any(|placed| entries.contains(&placed.index()));
        (segment.seal_written && next.header.is_none() && !has_places).then(|| RepairJob {
            disk: self.disk.clone(),
            path: segment.path.clone(),
            group: self.options.group,
            summary: segment.summary.clone(),
            next: (next.path.clone(), next.summary.frames_at),
            stride: self.options.index_stride_bytes,
            trimmed_to: (at == 0 && !self.is_needed(segment, next)).then_some(self.agreed_start),
        })
    }

    /// Takes note that a file can't be read. Returns the first index of its segment, if that is part of the log.
    pub fn suspect(&mut self, file: &Path) -> Option<LogIndex> {
        let segment = self.segments.iter_mut().find(|segment| *segment.path == *file)?;
        segment.is_damaged = true;
        Some(segment.summary.first_index())
    }

    /// The segments that are known to be damaged, or suspected, by their first indexes.
    pub fn damaged(&self) -> impl Iterator<Item = LogIndex> + '_ {
        let damaged = self.segments.iter().filter(|segment| segment.is_damaged);
        damaged.map(|segment| segment.summary.first_index())
    }

    /// The segment that begins with `first` was found to be whole after all.
    pub fn is_whole(&mut self, first: LogIndex) {
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.summary.first_index() == first) {
            segment.is_damaged = false;
        }
    }

    /// Whether the active segment begins with `first`, and has something to be sealed.
    #[must_use]
    pub fn is_active(&self, first: LogIndex) -> bool {
        let summary = &self.active().summary;
        summary.first_index() == first && summary.last_index >= first
    }

    /// The offsets of the segment that begins with `first`, if it is part of the log.
    #[must_use]
    pub fn offsets_of(&self, first: LogIndex) -> Option<Range<Offset>> {
        let segment = self.segments.iter().find(|segment| segment.summary.first_index() == first)?;
        Some(segment.summary.base_tail..segment.summary.tail)
    }
}

impl RepairJob {
    /// Reads the segment. `None` if nothing is wrong with it.
    ///
    /// # Errors
    /// Those of the disk, where they are not what is wrong with the segment.
    pub async fn survey(self) -> Result<Option<Survey>, SegmentsError> {
        let file = match self.disk.open(&self.path, OpenMode::ReadOnly, Lane::Bulk).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            file => Some(file.map_err(|error| SegmentsError::read(&self.path, error))?),
        };
        let end = self.summary.last_index.next();
        let Some(file) = file else {
            return Ok(Some(Survey { job: self, file: None, base: None, pieces: vec![Piece::Lost(end)] }));
        };
        let base = match read_header(&*file, &self.path).await {
            Ok((header, _)) if self.is_its(&header) => Some(header.base),
            Ok(_) => None,
            Err(error) if error.is_unreadable() => None,
            Err(error) => return Err(error),
        };
        let (pieces, link) = self.pieces(&*file, base.as_ref()).await?;
        let survey = Survey { file: Some(file), base, pieces, job: self };
        match link {
            Some(link) if survey.job.leads_on(&link).await?.is_ok() => Ok(None),
            // It is whole, and another log's: nothing of it can be told from what was here.
            Some(_) => Ok(Some(Survey { base: None, pieces: vec![Piece::Lost(end)], ..survey })),
            None => Ok(Some(survey)),
        }
    }

    /// Bytes of the segment.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.summary.end
    }

    fn is_its(&self, header: &SegmentHeader) -> bool {
        let base = &header.base;
        let begins = (base.index, base.term, base.tail, base.timestamp);
        let Summary { base_index, base_term, base_tail, base_timestamp, .. } = self.summary;
        header.group == self.group && begins == (base_index, base_term, base_tail, base_timestamp)
    }

    /// Walks the file, over what can't be read. Returns the link behind the last frame if all of them follow from the
    /// base.
    async fn pieces(
        &self,
        file: &dyn DiskFile,
        base: Option<&Base>,
    ) -> Result<(Vec<Piece>, Option<Link>), SegmentsError> {
        let len = file.len().await.map_err(|error| SegmentsError::read(&self.path, error))?;
        let (mut next, end) = (self.summary.first_index(), self.summary.last_index.next());
        let mut link = base.map(|base| Link::behind(self.group, base));
        let (mut pieces, mut at) = (Vec::new(), self.summary.frames_at);
        loop {
            let begun = at;
            let mut reader = FrameReader::new(file, &self.path, at, len, SCAN_CHUNK_BYTES);
            while next < end {
                let frame = match reader.next().await {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(error) if error.is_unreadable() => break,
                    Err(error) => return Err(error),
                };
                let follows = link.as_mut().is_none_or(|link| link.follow(&frame).is_ok());
                if frame.index != next || !follows {
                    break;
                }
                (next, at) = (next.next(), reader.position());
            }
            if at > begun {
                pieces.push(Piece::Kept(begun..at, next));
            }
            if next == end {
                return Ok((pieces, link));
            }
            let found = self.next_good(file, at + 1, len, next..end).await?;
            let (position, index) = found.unwrap_or((len, end));
            pieces.push(Piece::Lost(index));
            (at, next, link) = (position, index, None);
        }
    }

    /// The position and index of the next valid frame with one of these indexes, searching from a given position.
    async fn next_good(
        &self,
        file: &dyn DiskFile,
        mut at: u64,
        len: u64,
        wanted: Range<LogIndex>,
    ) -> Result<Option<(u64, LogIndex)>, SegmentsError> {
        loop {
            let position = match next_frame(file, &self.path, at, len).await {
                Ok(Some(position)) => position,
                Ok(None) => return Ok(None),
                Err(error) if error.is_unreadable() => {
                    at += SCAN_CHUNK_BYTES as u64;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let frame = FrameReader::new(file, &self.path, position, len, frame::FIXED_LEN).next().await;
            match frame {
                Ok(Some(frame)) if wanted.contains(&frame.index) => return Ok(Some((position, frame.index))),
                _ => at = position + 1,
            }
        }
    }

    /// Checks that the next segment continues from here, using its base or, if its header is damaged too, its first
    /// frame. Returns the reason if it does not.
    ///
    /// # Errors
    /// Disk errors; and if the next segment is too damaged to check, so that it must be repaired first.
    async fn leads_on(&self, link: &Link) -> Result<Result<(), &'static str>, SegmentsError> {
        let (path, frames_at) = &self.next;
        let file = self.disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await;
        let file = file.map_err(|error| SegmentsError::read(path, error))?;
        match read_header(&*file, path).await {
            Ok((header, _)) => {
                let leads = Link::behind(self.group, &header.base) == *link;
                return Ok(if leads { Ok(()) } else { Err("the next segment does not continue from them") });
            }
            Err(error) if error.is_unreadable() => {} // its first frame tells
            Err(error) => return Err(error),
        }
        let len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
        let first = FrameReader::new(&*file, path, *frames_at, len, SCAN_CHUNK_BYTES).next().await?;
        let first = first.ok_or_else(|| SegmentsError::corrupt(path, 0, "it has a damaged header, and no frame"))?;
        Ok(link.clone().follow(&first))
    }
}

impl Survey {
    /// The index whose base the segment began with.
    #[must_use]
    pub fn base_index(&self) -> LogIndex {
        self.job.summary.base_index
    }

    /// The same, if that base has to be made again.
    #[must_use]
    pub fn lost_base(&self) -> Option<LogIndex> {
        self.base.is_none().then_some(self.job.summary.base_index)
    }

    /// What the segment begins with, made again. Whether it can be.
    pub fn set_base(&mut self, base: Base) -> bool {
        let header = SegmentHeader { group: self.job.group, starts_log: self.job.summary.starts_log, base };
        let fits = self.job.is_its(&header);
        self.base = fits.then_some(header.base);
        fits
    }

    /// Has the segment begin later than it did, with this. Whether it may: all that goes is trimmed.
    pub fn begin_later(&mut self, base: Base) -> bool {
        let Summary { base_index, last_index, .. } = self.job.summary;
        let is_trimmed = self.job.trimmed_to.is_some_and(|start| start.is_after(base.index, base.tail));
        let may = is_trimmed && base_index < base.index && base.index < last_index;
        if may {
            self.base = Some(base);
            self.pieces = vec![Piece::Lost(last_index.next())];
        }
        may
    }

    /// The name of the segment that begins with this.
    fn path(&self, base: &Base) -> Arc<Path> {
        match self.job.path.parent() {
            Some(dir) if base.index != self.job.summary.base_index => segment_path(dir, base.index.next()).into(),
            _ => self.job.path.clone(),
        }
    }

    /// The first missing index, and the first behind it that is there.
    #[must_use]
    pub fn first_lost(&self) -> Range<LogIndex> {
        let mut next = self.job.summary.first_index();
        for piece in &self.pieces {
            match piece {
                Piece::Lost(end) => return next..*end,
                Piece::Kept(_, end) => next = *end,
            }
        }
        self.job.summary.first_index()..self.job.summary.first_index()
    }

    /// Has all of it come from elsewhere. False if that is so already.
    pub fn forget_kept(&mut self) -> bool {
        let all = vec![Piece::Lost(self.job.summary.last_index.next())];
        std::mem::replace(&mut self.pieces, all.clone()) != all
    }

    /// Starts rewriting the segment.
    ///
    /// # Errors
    /// Disk errors.
    ///
    /// # Panics
    /// If its base is lost.
    pub async fn rewrite(&self) -> Result<Rewriting<'_>, SegmentsError> {
        let RepairJob { disk, group, summary, stride, .. } = &self.job;
        let base = self.base.clone().expect("the base is there, or was made again");
        let at = self.new_path();
        remove(&**disk, &at).await?;
        let link = Link::behind(*group, &base);
        let path = self.path(&base);
        let header = SegmentHeader { group: *group, starts_log: summary.starts_log || path != self.job.path, base };
        let writer = SegmentWriter::create(&**disk, &at, &header, *stride).await?;
        Ok(Rewriting { survey: self, path, pieces: self.pieces.iter().cloned().collect(), link, writer })
    }

    /// Removes what was written so far. What can't be removed goes when the node starts.
    pub async fn give_up(&self) {
        let _ = self.job.disk.remove(&self.new_path()).await;
    }

    fn new_path(&self) -> PathBuf {
        self.job.path.with_extension("mended")
    }
}

impl Rewriting<'_> {
    /// Copies what is good, up to the next indexes that are missing; `None` if none are any more.
    ///
    /// # Errors
    /// Those of the disk; `Unproven` if what was added does not lead to what is here.
    pub async fn next_lost(&mut self) -> Result<Option<Range<LogIndex>>, RepairError> {
        while let Some(piece) = self.pieces.front() {
            match piece {
                Piece::Lost(end) if self.link.index.next() < *end => return Ok(Some(self.link.index.next()..*end)),
                Piece::Lost(_) => {}
                Piece::Kept(positions, _) => {
                    let positions = positions.clone();
                    self.copy(positions).await?;
                }
            }
            self.pieces.pop_front();
        }
        Ok(None)
    }

    async fn copy(&mut self, positions: Range<u64>) -> Result<(), RepairError> {
        let (file, path) = (self.survey.file.as_ref().expect("it has good frames"), &self.survey.job.path);
        let mut reader = FrameReader::new(&**file, path, positions.start, positions.end, SCAN_CHUNK_BYTES);
        while let Some(frame) = reader.next().await? {
            self.link.follow(&frame).map_err(RepairError::Unproven)?;
            self.writer.add(frame).await?;
        }
        Ok(())
    }

    /// Adds missing frames from another node's segment, as far as they continue the log. Returns whether any did.
    ///
    /// # Errors
    /// Disk errors.
    pub async fn add(&mut self, mut frames: Bytes) -> Result<bool, SegmentsError> {
        let Some(Piece::Lost(end)) = self.pieces.front().cloned() else { return Ok(false) };
        let begun = self.link.index;
        while self.link.index.next() < end {
            let Parsed::Frame(frame) = frame::parse(&frames) else { break };
            if self.link.follow(&frame).is_err() {
                break;
            }
            frames = frames.slice(frame.len()..);
            self.writer.add(frame).await?;
        }
        Ok(self.link.index > begun)
    }

    /// Ends the file and syncs it, if all of it leads to what follows.
    ///
    /// # Errors
    /// Those of the disk; `Unproven` if it does not.
    pub async fn finish(self) -> Result<Box<Repaired>, RepairError> {
        let Rewriting { survey, path, link, writer, .. } = self;
        survey.job.leads_on(&link).await?.map_err(RepairError::Unproven)?;
        let (summary, index) = writer.finish().await?;
        let replaces = survey.job.path.clone();
        Ok(Box::new(Repaired { path, replaces, at: survey.new_path(), summary, index }))
    }
}
