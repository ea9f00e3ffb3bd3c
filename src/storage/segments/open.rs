//! Opens a group's directory and truncates it to the journal's base.
//!
//! Entries at or below the base were synced before the base was recorded. They must be present and valid, or opening
//! fails and reports the problem. Entries above it are truncated; the journal has them, and they are appended again.
//!
//! Only the segment that contains the base is scanned, from the end of its index file. For earlier, sealed segments
//! only the summaries are read.
//!
//! A damaged or missing segment does not block the others. If its index file or its neighbours show what it contained,
//! it keeps its place in the log and is marked for repair. The segment that contains the base then counts as sealed.

use super::cache::TailCache;
use super::dir::{names_in, LogDir};
use super::header::{self, read_header};
use super::index::{self, SparseIndex, Summary, TermRun};
use super::inspect::next_frame;
use super::read::IndexShelf;
use super::scan::{FrameReader, SCAN_CHUNK_BYTES};
use super::snapshot::index_of_snapshot;
use super::trim::remove;
use super::{exchange, scan, Segment, Segments, SegmentsError, SegmentsOptions};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::Base;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_common::telemetry::listed;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A base at or below this index is a group's initial base. Nothing was committed before it, so nothing can be missing,
/// and the journal has everything committed since.
pub(super) const FOUNDING_INDEX_MAX: LogIndex = LogIndex(1);

/// What opening did to a directory, for the caller's log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct OpenReport {
    /// Files that were removed: wholly above the base, replaced by a snapshot, or left over by a crash.
    pub removed: Vec<PathBuf>,
    /// The segment that was cut, and at which position, if there was anything behind it.
    pub cut: Option<(PathBuf, u64)>,
    /// Index files that were lost or damaged, and were rebuilt by scanning.
    pub rebuilt: Vec<PathBuf>,
    /// Sealed segments that are damaged or gone, and what is wrong with each.
    pub damaged: Vec<String>,
}

impl fmt::Display for OpenReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut told = Vec::new();
        if let Some((file, position)) = &self.cut {
            told.push(format!(
                "{} was truncated at position {position}; the WAL has the later entries",
                file.display()
            ));
        }
        if !self.removed.is_empty() {
            let files = listed(self.removed.iter().map(|path| path.display()));
            told.push(format!("removed files left over from a crash or a snapshot: {files}"));
        }
        if !self.rebuilt.is_empty() {
            let files = listed(self.rebuilt.iter().map(|path| path.display()));
            told.push(format!("rebuilt missing or damaged files: {files}"));
        }
        if !self.damaged.is_empty() {
            told.push(format!("to be fetched from other nodes: {}", self.damaged.join(", ")));
        }
        write!(f, "{}", told.join("; "))
    }
}

struct Opening<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    options: SegmentsOptions,
    base: &'a Base,
    /// By first index.
    files: BTreeMap<LogIndex, PathBuf>,
    /// Segments that have an index file, whether they are there or not.
    indexed: BTreeMap<LogIndex, PathBuf>,
    report: OpenReport,
}

impl Segments {
    /// Opens the group's directory and truncates it to `base`; later entries will be appended again. With an initial
    /// base (index 1 at most) nothing would remain, so the log starts like a new one.
    ///
    /// # Errors
    /// `Corrupt` and `Missing` if the data at or below the base is incomplete; disk errors.
    pub async fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: SegmentsOptions,
        base: &Base,
    ) -> Result<Segments, SegmentsError> {
        if !Segments::has_files(base) {
            return Ok(Segments::create(disk, dir, options, base));
        }
        let names = names_in(&*disk, &dir).await?;
        let files = names.iter().filter_map(|path| Some((header::first_index_of(path)?, path.clone()))).collect();
        let of_index = |path: &PathBuf| {
            let is_index = path.extension().is_some_and(|extension| extension == "idx");
            let segment = is_index.then(|| path.with_extension("seg"))?;
            Some((header::first_index_of(&segment)?, segment))
        };
        let (indexed, report) = (names.iter().filter_map(of_index).collect(), OpenReport::default());
        let mut opening = Opening { disk: &*disk, dir: &dir, options, base, files, indexed, report };
        if opening.files.is_empty() {
            return Err(SegmentsError::Missing { dir, from: FOUNDING_INDEX_MAX.next(), base: base.index });
        }
        let segments = opening.keep().await?;
        // A snapshot file outlives the loss of its segment, because it may be the only copy of the state.
        let snapshot_index = |path: &PathBuf| index_of_snapshot(path).filter(|index| *index <= base.index);
        let snapshot_files = names.iter().filter_map(snapshot_index).collect();
        let names = Vec::from_iter(names.into_iter().filter(|path| snapshot_index(path).is_none()));
        opening.remove_others(&names, &segments).await?;
        let report = opening.report;
        Ok(Segments { snapshot_files, ..Segments::assemble(disk, LogDir::made(dir), options, base, segments, report) })
    }

    /// Whether any file in a group's directory belongs to the log, given the journal's base.
    #[must_use]
    pub fn has_files(base: &Base) -> bool {
        base.index > FOUNDING_INDEX_MAX
    }

    /// The log of a new group, which starts at its initial base. It has no files until the first flush; until then the
    /// journal has everything.
    ///
    /// # Panics
    /// If the base is not an initial one: its segments would be missing after a crash.
    #[must_use]
    pub fn create(disk: Arc<dyn Disk>, dir: PathBuf, options: SegmentsOptions, base: &Base) -> Segments {
        assert!(!Segments::has_files(base), "a log that begins at {} has segments", base.index);
        let segment = Segment::new(&dir, options.group, base.clone(), true);
        let (dir, report) = (LogDir::unmade(dir), OpenReport::default());
        Segments::assemble(disk, dir, options, base, VecDeque::from([segment]), report)
    }

    /// What opening found and did.
    #[must_use]
    pub fn open_report(&self) -> &OpenReport {
        &self.report
    }

    fn assemble(
        disk: Arc<dyn Disk>,
        dir: LogDir,
        options: SegmentsOptions,
        base: &Base,
        segments: VecDeque<Segment>,
        report: OpenReport,
    ) -> Segments {
        let agreed_start = segments[0].summary.base_tail.into();
        Segments {
            disk,
            dir: Arc::new(dir),
            options,
            segments,
            cache: TailCache::default(),
            places: Default::default(),
            shelf: Arc::new(IndexShelf::default()),
            agreed_start,
            snapshot_index: None,
            snapshot_files: Default::default(),
            tried_erasure: Default::default(),
            is_disk_full: false,
            written_through: base.index,
            synced_through: base.index,
            recorded_base: base.index,
            appended_bytes: 0,
            synced_bytes: 0,
            // The active segment's name may come from a roll whose directory sync a crash prevented.
            names_unsynced: true,
            named_through: LogIndex::ZERO,
            flushing: false,
            exchanging: false,
            resetting: None,
            drops: Arc::default(),
            life: 0,
            failed: false,
            report,
        }
    }
}

impl Opening<'_> {
    /// Takes the segments that make up the log through the base, newest first, until one starts it.
    async fn keep(&mut self) -> Result<VecDeque<Segment>, SegmentsError> {
        let active = match self.active().await {
            Err(error) if error.is_unreadable() && self.is_nothing_behind_base().await => {
                Segment::new(self.dir, self.options.group, self.base.clone(), false)
            }
            active => active?,
        };
        let mut kept = VecDeque::from([active]);
        while !kept[0].summary.starts_log {
            let next = kept[0].summary.clone();
            let found = match self.before(next.base_index) {
                Some((first_index, path)) => match self.sealed(&path, first_index, &next).await {
                    Ok(summary) => Ok((path, summary)),
                    Err(error) if error.is_unreadable() => Err(Some(error)),
                    Err(error) => return Err(error),
                },
                None => Err(None),
            };
            let segment = match found {
                Ok((path, summary)) => Segment::written(path.into(), summary, None),
                Err(error) => match (self.infer_summary(&next).await?, error) {
                    (Some((path, summary)), error) => {
                        let missing = || format!("{} is missing", path.display());
                        self.report.damaged.push(error.map_or_else(missing, |error| error.to_string()));
                        Segment { is_damaged: true, ..Segment::written(path.into(), summary, None) }
                    }
                    (None, Some(error)) => return Err(error),
                    (None, None) => break,
                },
            };
            kept.push_front(segment);
        }
        Ok(kept)
    }

    /// Whether no segment was begun behind the base. One of nothing but zeros is none: a crash came before its first byte.
    async fn is_nothing_behind_base(&self) -> bool {
        let Some(path) = self.files.get(&self.base.index.next()) else { return true };
        let Ok(file) = self.open_file(path, OpenMode::ReadOnly).await else { return false };
        file.is_clear_from(0).await.unwrap_or(false)
    }

    /// What a segment before `next` that can't be read held; `None` if nothing tells.
    async fn infer_summary(&self, next: &Summary) -> Result<Option<(PathBuf, Summary)>, SegmentsError> {
        if let Some(told) = self.infer_from_index(next).await {
            return Ok(Some(told));
        }
        let Some((path, so_far)) = self.infer_in_part(next).await? else { return Ok(None) };
        let Some(runs) = self.terms_through(next, &path, &so_far).await? else { return Ok(None) };
        let Summary { base_index, base_tail, base_timestamp, .. } = *next;
        let end = self.len(&path).await?.unwrap_or(so_far.end);
        let (tail, timestamp, newest) = (base_tail, base_timestamp, index::UNKNOWN);
        let whole = Summary { last_index: base_index, tail, timestamp, newest, end, runs, ..so_far };
        Ok(Some((path, whole)))
    }

    /// Infers the terms of a damaged segment's entries from its valid frames. `None` if a term may have begun in the
    /// lost range, because a wrong term would mislead other replicas.
    async fn terms_through(
        &self,
        next: &Summary,
        path: &Path,
        so_far: &Summary,
    ) -> Result<Option<Vec<TermRun>>, SegmentsError> {
        let (mut runs, mut last) = (so_far.runs.clone(), so_far.last_index);
        let term_of = |runs: &[TermRun]| runs.last().map(|run| run.term);
        let file = match self.open_file(path, OpenMode::ReadOnly).await {
            Err(SegmentsError::Removed { .. }) => None,
            file => Some(file?),
        };
        if let Some(file) = file {
            let len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
            let mut reader = FrameReader::new(&*file, path, so_far.end, len, SCAN_CHUNK_BYTES);
            while last < next.base_index {
                let at = reader.position();
                match reader.next().await {
                    Ok(Some(frame)) if frame.index <= last => {}
                    Ok(Some(frame)) if frame.index > next.base_index => break,
                    Ok(Some(frame)) => {
                        if term_of(&runs) != Some(frame.term) {
                            if frame.index != last.next() || term_of(&runs) > Some(frame.term) {
                                return Ok(None);
                            }
                            runs.push(TermRun { first: frame.index, term: frame.term });
                        }
                        last = frame.index;
                    }
                    Err(error) if !error.is_unreadable() => return Err(error),
                    _ => match next_frame(&*file, path, at + 1, len).await {
                        Ok(Some(position)) => reader = FrameReader::new(&*file, path, position, len, SCAN_CHUNK_BYTES),
                        Err(error) if !error.is_unreadable() => return Err(error),
                        _ => break,
                    },
                }
            }
        }
        Ok((last <= next.base_index && term_of(&runs) == Some(next.base_term)).then_some(runs))
    }

    /// The same, but the summary may tell of the segment's first part alone, or of what it began with.
    async fn infer_in_part(&self, next: &Summary) -> Result<Option<(PathBuf, Summary)>, SegmentsError> {
        let names = self.files.range(..=next.base_index).chain(self.indexed.range(..=next.base_index));
        let Some((first_index, path)) = names.max() else { return Ok(None) };
        if let Some(summary) = self.summary_of(*first_index, path).await {
            let is_whole = summary.last_index < next.base_index && self.len(path).await? == Some(summary.end);
            return Ok(if is_whole { self.behind(&summary) } else { Some((path.clone(), summary)) });
        }
        if self.files.contains_key(first_index) {
            let file = self.open_file(path, OpenMode::ReadOnly).await?;
            match self.summary_from_header(&*file, path, *first_index).await {
                Ok(empty) => return Ok(Some((path.clone(), empty))),
                Err(error) if error.is_unreadable() => {}
                Err(error) => return Err(error),
            }
        }
        let Some((first_before, before)) = self.indexed.range(..*first_index).next_back() else { return Ok(None) };
        let before = self.summary_of(*first_before, before).await;
        let before = before.filter(|before| before.last_index.next() == *first_index);
        Ok(before.and_then(|before| self.behind(&before)))
    }

    async fn summary_of(&self, first_index: LogIndex, path: &Path) -> Option<Summary> {
        let summary = scan::read_summary(self.disk, &path.with_extension("idx")).await;
        summary.filter(|summary| summary.first_index() == first_index)
    }

    async fn len(&self, path: &Path) -> Result<Option<u64>, SegmentsError> {
        match self.open_file(path, OpenMode::ReadOnly).await {
            Ok(file) => file.len().await.map(Some).map_err(|error| SegmentsError::read(path, error)),
            Err(SegmentsError::Removed { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// What the segment behind this one begins with. Not for the catalog: its tail is its revision, of which an index
    /// says nothing.
    fn behind(&self, before: &Summary) -> Option<(PathBuf, Summary)> {
        if self.options.group == GroupId::CATALOG {
            return None;
        }
        let (base_index, base_term) = (before.last_index, before.last_term());
        let summary = Summary {
            base_index,
            base_term,
            base_tail: before.tail,
            base_timestamp: before.timestamp,
            starts_log: false,
            frames_at: 0,
            end: 0,
            runs: vec![TermRun { first: base_index, term: base_term }],
            ..before.clone()
        };
        Some((header::segment_path(self.dir, base_index.next()), summary))
    }

    /// The segment before `next` as its index file tells of it: the newest that ends there. What a crash leaves of a
    /// segment that was about to be shortened ends there, too, so the file itself is asked first.
    async fn infer_from_index(&self, next: &Summary) -> Option<(PathBuf, Summary)> {
        for (first_index, path) in self.indexed.range(..=next.base_index).rev().take(2) {
            let summary = scan::read_summary(self.disk, &path.with_extension("idx")).await;
            let told = summary.filter(|summary| is_followed_by(summary, *first_index, next));
            if let Some(summary) = told {
                return Some((path.clone(), summary));
            }
        }
        None
    }

    /// The newest file whose first index is at most `index`.
    fn before(&self, index: LogIndex) -> Option<(LogIndex, PathBuf)> {
        self.files.range(..=index).next_back().map(|(first, path)| (*first, path.clone()))
    }

    /// Scans the segment that contains or directly follows the base, and truncates it after the base.
    async fn active(&mut self) -> Result<Segment, SegmentsError> {
        let next = self.base.index.next();
        let mut refused = None;
        if let Some(path) = self.files.get(&next).cloned() {
            match self.scanned(&path, next).await {
                Ok(segment) => return Ok(segment),
                // A crash can leave a segment that was begun behind the base. If it was a snapshot's, nothing else
                // reaches the base, and its damage is what to report.
                Err(error @ (SegmentsError::Corrupt { .. } | SegmentsError::ReadFailed { .. })) => {
                    refused = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        let Some((first_index, path)) = self.before(self.base.index) else {
            let missing = SegmentsError::Missing { dir: self.dir.into(), from: next, base: self.base.index };
            return Err(refused.unwrap_or(missing));
        };
        self.scanned(&path, first_index).await.map_err(|error| refused.unwrap_or(error))
    }

    async fn scanned(&mut self, path: &Path, first_index: LogIndex) -> Result<Segment, SegmentsError> {
        let file = self.open_file(path, OpenMode::Existing).await?;
        let empty = self.summary_from_header(&*file, path, first_index).await?;
        let (mut summary, mut index) = self.index_so_far(&*file, path, empty).await?;
        let indexed = summary.end;
        let (stride, last) = (self.options.index_stride_bytes, self.base.index);
        scan::scan_through(&*file, path, &mut summary, &mut index, stride, last).await?;
        if summary.last_term() != self.base.term {
            return Err(SegmentsError::corrupt(
                path,
                summary.end,
                "the last entry's term does not match the base snapshot",
            ));
        }
        // If that can't be read, nothing is lost: it is cut.
        let allocated = if file.is_clear_from(summary.end).await.unwrap_or(false) {
            file.len().await.map_err(|error| SegmentsError::read(path, error))?
        } else {
            self.cut(&*file, path, summary.end).await?;
            summary.end
        };
        // The header of a segment that has just begun may be only in the page cache. If its sync failed, a later one skips it.
        if first_index > last && !summary.starts_log && self.before(last).is_some() {
            let header =
                file.read_at(0, summary.frames_at as usize).await.map_err(|error| SegmentsError::read(path, error))?;
            file.write_at(0, vec![header]).await.map_err(|error| SegmentsError::write(path, error))?;
        }
        Ok(Segment { indexed, allocated, ..Segment::written(path.into(), summary, Some(index)) })
    }

    /// The index of the active segment's first part, from the file beside it; without it the scan begins at the
    /// beginning. It was written once that part was synced. It is used only if it is of this segment, and covers
    /// nothing beyond the base.
    ///
    /// An index that covers what is now cut is removed: entries that another version appends in its place need not have
    /// the same lengths.
    async fn index_so_far(
        &mut self,
        file: &dyn DiskFile,
        path: &Path,
        empty: Summary,
    ) -> Result<(Summary, SparseIndex), SegmentsError> {
        let len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
        let state = (self.base.index, self.base.term, self.base.tail, self.base.timestamp);
        let fits = |(summary, _): &(Summary, SparseIndex)| {
            let told = (summary.last_index, summary.last_term(), summary.tail, summary.timestamp);
            let is_of_base = told.0 < state.0 || told == state;
            summary.starts_as(&empty) && is_of_base && summary.end <= len
        };
        let index_path = path.with_extension("idx");
        match scan::read_index(self.disk, &index_path).await {
            Some(found) if fits(&found) => Ok(found),
            Some(_) => {
                remove(self.disk, &index_path).await?;
                self.report.removed.push(index_path);
                Ok((empty, SparseIndex::default()))
            }
            None => Ok((empty, SparseIndex::default())),
        }
    }

    /// The summary of a sealed segment that `next` follows.
    async fn sealed(&mut self, path: &Path, first_index: LogIndex, next: &Summary) -> Result<Summary, SegmentsError> {
        let file = self.open_file(path, OpenMode::Existing).await?;
        let len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
        let index_path = path.with_extension("idx");
        let fits = |summary: &Summary| is_followed_by(summary, first_index, next) && summary.end == len;
        if let Some(summary) = scan::read_summary(self.disk, &index_path).await.filter(fits) {
            return Ok(summary);
        }
        let mut summary = self.summary_from_header(&*file, path, first_index).await?;
        let (stride, mut index) = (self.options.index_stride_bytes, SparseIndex::default());
        scan::scan_through(&*file, path, &mut summary, &mut index, stride, next.base_index).await?;
        if summary.last_term() != next.base_term {
            return Err(SegmentsError::corrupt(
                path,
                summary.end,
                "the last entry's term does not match the next segment",
            ));
        }
        if len > summary.end {
            self.cut(&*file, path, summary.end).await?;
            file.sync().await.map_err(|error| SegmentsError::sync(path, error))?;
        }
        scan::write_index(self.disk, path, index::encode(&summary, &index)).await?;
        self.report.rebuilt.push(index_path);
        Ok(summary)
    }

    async fn summary_from_header(
        &self,
        file: &dyn DiskFile,
        path: &Path,
        first_index: LogIndex,
    ) -> Result<Summary, SegmentsError> {
        let (header, frames_at) = read_header(file, path).await?;
        if header.group != self.options.group {
            let (found, wanted) = (header.group, self.options.group);
            return Err(SegmentsError::OtherGroup { file: path.to_path_buf(), found, wanted });
        }
        if header.base.index.next() != first_index {
            return Err(SegmentsError::corrupt(path, 0, "the segment's first index does not match its file name"));
        }
        Ok(Summary::empty(&header.base, header.starts_log, frames_at))
    }

    async fn cut(&mut self, file: &dyn DiskFile, path: &Path, end: u64) -> Result<(), SegmentsError> {
        let len = file.len().await.map_err(|error| SegmentsError::read(path, error))?;
        if len > end {
            file.set_len(end).await.map_err(|error| SegmentsError::write(path, error))?;
            self.report.cut = Some((path.to_path_buf(), end));
        }
        Ok(())
    }

    /// Removes what is not part of the log: later and older segments, indexes without a segment, unfinished files.
    async fn remove_others(&mut self, names: &[PathBuf], kept: &VecDeque<Segment>) -> Result<(), SegmentsError> {
        for path in names {
            let damaged = exchange::damaged_of(path);
            let is_of = |segment: &Segment| {
                **path == *segment.path
                    || *path == segment.path.with_extension("idx")
                    || damaged.as_deref() == Some(&*segment.path)
            };
            if !kept.iter().any(is_of) {
                remove(self.disk, path).await?;
                self.report.removed.push(path.clone());
            }
        }
        if self.report.removed.is_empty() {
            return Ok(());
        }
        self.disk.sync_dir(self.dir).await.map_err(|error| SegmentsError::sync(self.dir, error))
    }

    async fn open_file(&self, path: &Path, mode: OpenMode) -> Result<Arc<dyn DiskFile>, SegmentsError> {
        self.disk.open(path, mode, Lane::Bulk).await.map_err(|error| SegmentsError::read(path, error))
    }
}

/// Whether the segment of this summary, which begins with `first_index`, ends where `next` begins.
fn is_followed_by(summary: &Summary, first_index: LogIndex, next: &Summary) -> bool {
    let from_to = (summary.first_index(), summary.last_index, summary.last_term());
    from_to == (first_index, next.base_index, next.base_term)
}
