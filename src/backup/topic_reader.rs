//! Reads the committed records of a partition from a backup, in order.
//!
//! As on a node, the state at the log's end says which entries have the compacted records, and which transactions were
//! aborted. Only a few chunks of the log and one decompressed batch are in memory at a time.

use super::archived_topic::ArchivedLog;
use super::topic::BackedUpPartition;
use balsa_batch::{self as batch, Record, Records};
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use balsa_node::log_copy::{Copier, RecoveryError, StoredLog};
use balsa_server::stable_reader::is_committed;
use balsa_state::partition::{Abort, AbortPage, Outcome, PartitionView, Piece};
use balsa_storage::segments::{ReadBatch, SegmentSource, StoredFrame};
use std::collections::VecDeque;
use std::path::Path;

/// Aborts are looked up for about this many bytes of the log at once.
const STEP_BYTES: u64 = 1 << 20;

pub struct PartitionReader<'a> {
    partition: &'a BackedUpPartition,
    /// The topic's timestamp type.
    has_log_time: bool,
    entries: Entries<'a>,
    unread_pieces: &'a [Piece],
    /// The last entry that was searched for uncompacted records.
    scanned: LogIndex,
    page_entries: Entries<'a>,
    /// The pages of aborts that the last step needed.
    pages: Vec<(AbortPage, Vec<Abort>)>,
    batches: VecDeque<ReadBatch>,
    /// Lower offsets in `batches` were trimmed or replaced.
    from: Offset,
    /// The rest of the current batch.
    records: VecDeque<Records>,
    append_time: TimestampMs,
}

/// Finds entries by index. A backup has no index files, so going back reads a file from its start.
struct Entries<'a> {
    copier: &'a Copier,
    stored: &'a StoredLog,
    archived: Option<&'a ArchivedLog>,
    /// With the file's position in `stored`.
    source: Option<(usize, SegmentSource)>,
    chunk: Vec<StoredFrame>,
}

impl<'a> PartitionReader<'a> {
    #[must_use]
    pub fn new(copier: &'a Copier, partition: &'a BackedUpPartition, has_log_time: bool) -> PartitionReader<'a> {
        let entries = || Entries {
            copier,
            stored: &partition.stored,
            archived: partition.archived.as_ref(),
            source: None,
            chunk: Vec::new(),
        };
        let compaction = partition.view.as_ref().and_then(|view| view.compaction.as_ref());
        PartitionReader {
            partition,
            has_log_time,
            entries: entries(),
            unread_pieces: compaction.map(|it| it.pieces()).unwrap_or_default(),
            scanned: partition.entries.0,
            page_entries: entries(),
            pages: Vec::new(),
            batches: VecDeque::new(),
            from: Offset::ZERO,
            records: VecDeque::new(),
            append_time: TimestampMs::ZERO,
        }
    }

    /// The next record, with the timestamp that a Kafka consumer got.
    ///
    /// # Errors
    /// If a file cannot be read, or has changed since it was verified.
    pub async fn next_record(&mut self) -> Result<Option<Record>, RecoveryError> {
        let partition = self.partition;
        let Some(view) = &partition.view else { return Ok(None) };
        loop {
            while let Some(records) = self.records.front_mut() {
                if let Some(mut record) = records.find(|record| record.offset >= self.from) {
                    if view.timestamp_types.as_ref().map_or(self.has_log_time, |it| it.has_log_time(record.offset)) {
                        record.timestamp = self.append_time;
                    }
                    return Ok(Some(record));
                }
                self.records.pop_front();
            }
            if let Some(read) = self.batches.pop_front() {
                let plain = batch::unpack(&read.batch).map_err(|error| self.entries.damaged(&error.to_string()))?;
                (self.records, self.append_time) =
                    (plain.iter().map(batch::records).collect(), view.append_time(&read));
                continue;
            }
            let Some(batches) = self.step(view).await? else { return Ok(None) };
            let aborts = self.aborts_among(view, &batches).await?;
            self.batches = batches.into_iter().filter(|read| is_committed(read, &aborts)).collect();
        }
    }

    /// The outcomes of requests that the state has moved into pages, oldest first.
    ///
    /// # Errors
    /// If a page cannot be read.
    pub async fn saved_outcomes(&mut self) -> Result<Vec<Outcome>, RecoveryError> {
        let mut all = Vec::new();
        for page in self.partition.view.iter().flat_map(|view| view.outcomes.pages.iter()) {
            let outcomes = page.outcomes(&self.page_entries.get(page.index).await?.frame().data);
            all.extend(outcomes.ok_or_else(|| self.page_entries.damaged("the outcomes of requests are missing"))?);
        }
        Ok(all)
    }

    /// When the last record that was returned was appended.
    #[must_use]
    pub fn append_time(&self) -> TimestampMs {
        self.append_time
    }

    /// The batches of the next piece, or after the last piece those of the next entries.
    async fn step(&mut self, view: &PartitionView) -> Result<Option<Vec<ReadBatch>>, RecoveryError> {
        let (before, last) = self.partition.entries;
        while let Some((piece, rest)) = self.unread_pieces.split_first() {
            (self.unread_pieces, self.from) = (rest, piece.first);
            // The ending reports earlier pieces as missing.
            if piece.index > before {
                self.entries.copier.count(piece.bytes.into());
                let batches = piece.batches(&self.entries.get(piece.index).await?.frame().data);
                return batches.map(Some).ok_or_else(|| self.entries.damaged("compacted records are missing"));
            }
        }
        self.from = view.needed().offset;
        let (mut batches, mut bytes) = (Vec::new(), 0);
        while self.scanned < last && bytes < STEP_BYTES {
            let next = self.scanned.next();
            self.scanned = self.entries.archived.map_or(next, |log| log.next_stored(next));
            let frame = self.entries.get(self.scanned).await?;
            frame.add_batches(self.from, &mut batches);
            bytes += frame.bytes();
        }
        self.entries.copier.count(bytes);
        Ok((bytes > 0).then_some(batches))
    }

    async fn aborts_among(&mut self, view: &PartitionView, batches: &[ReadBatch]) -> Result<Vec<Abort>, RecoveryError> {
        let first = batches.iter().find(|read| batch::is_transactional(&read.batch));
        let (Some(transactions), Some(first), Some(last)) = (&view.transactions, first, batches.last()) else {
            return Ok(Vec::new());
        };
        let offsets = first.base_offset..last.end();
        let ((mut aborts, pages), mut known) = (transactions.aborts_in(&offsets), std::mem::take(&mut self.pages));
        for page in pages {
            let stored = match known.iter().position(|(other, _)| *other == page) {
                Some(at) => Some(known.swap_remove(at).1),
                None => page.aborts(&self.page_entries.get(page.index).await?.frame().data),
            };
            let stored = stored.ok_or_else(|| self.page_entries.damaged("aborted transactions are missing"))?;
            aborts.extend(stored.iter().filter(|abort| abort.overlaps(&offsets)));
            self.pages.push((page, stored));
        }
        aborts.extend(&self.partition.interrupted);
        Ok(aborts)
    }
}

impl Entries<'_> {
    async fn get(&mut self, index: LogIndex) -> Result<StoredFrame, RecoveryError> {
        if let Some(log) = self.archived {
            let find = |chunk: &[StoredFrame]| chunk.binary_search_by_key(&index, StoredFrame::index);
            if find(&self.chunk).is_err() {
                self.chunk = log.frames_at(index).await?;
            }
            let lost = |_| {
                RecoveryError::damaged(Path::new("the archive"), "a lost object says which transactions were aborted")
            };
            return Ok(self.chunk[find(&self.chunk).map_err(lost)?].clone());
        }
        let StoredLog { files, group, .. } = self.stored;
        let file = files.partition_point(|(_, last)| *last < index);
        let (path, last) = files.get(file).ok_or_else(|| self.damaged("the log ends early"))?;
        let is_ahead = self.chunk.first().is_some_and(|first| first.index() <= index);
        let source = match self.source.take().filter(|(open, _)| *open == file && is_ahead) {
            Some((_, source)) => source,
            None => SegmentSource::open(&*self.copier.disk, path, *group).await?,
        };
        let (_, source) = self.source.insert((file, source));
        loop {
            if let Ok(at) = self.chunk.binary_search_by_key(&index, StoredFrame::index) {
                return Ok(self.chunk[at].clone());
            }
            self.chunk = source.next(*last).await?;
            if self.chunk.is_empty() {
                return Err(RecoveryError::damaged(path, format!("entry {index} is missing")));
            }
        }
    }

    fn damaged(&self, what: &str) -> RecoveryError {
        let path = self.source.as_ref().map_or(Path::new("the backup"), |(_, source)| source.path.as_path());
        RecoveryError::damaged(path, what)
    }
}
