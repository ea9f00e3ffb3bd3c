//! Pieces: the entries that hold a partition's compacted records.

use super::{CompactionCommand, Keep};
use crate::partition::PartitionCommand;
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use balsa_group::entry;
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Piece {
    /// Records below this offset were trimmed, or replaced by a newer piece.
    pub first: Offset,
    /// The offset after its last record.
    pub end: Offset,
    pub index: LogIndex,
    /// When its last record was first appended.
    pub log_time: TimestampMs,
    /// The highest timestamp that a producer gave to one of its records.
    pub create_time: TimestampMs,
    pub bytes: u32,
    pub records: u32,
    /// See [`Keep::has_tombstones`].
    pub has_tombstones: bool,
    /// Identifies its command among those of the entry.
    pub(super) checksum: u32,
}

impl Piece {
    /// `None` if no record survives.
    pub(super) fn of(keep: &Keep, index: LogIndex, encoded: &Bytes) -> Option<Piece> {
        let (first, last) = keep.batches.first().zip(keep.batches.last())?;
        let summaries = keep.batches.iter().filter_map(|kept| batch::peek(&kept.batch));
        Some(Piece {
            first: first.base_offset,
            end: last.end(),
            index,
            log_time: last.timestamp,
            create_time: summaries.clone().map(|summary| summary.max_timestamp).max()?,
            bytes: keep.batches.iter().map(|kept| kept.batch.len() as u32).sum(),
            records: summaries.map(|summary| summary.count).fold(0, u32::saturating_add),
            has_tombstones: keep.has_tombstones,
            checksum: crc32c::crc32c(encoded),
        })
    }

    /// The part from an offset on.
    pub(super) fn from(self, offset: Offset) -> Option<Piece> {
        (self.end > offset).then_some(Piece { first: self.first.max(offset), ..self })
    }

    /// Finds its batches in the data of its entry. The first may begin before [`Piece::first`].
    #[must_use]
    pub fn batches(&self, entry_data: &Bytes) -> Option<Vec<ReadBatch>> {
        let commands = entry::decode(entry_data)?.commands;
        let is_alone = commands.len() == 1;
        let mut candidates =
            commands.into_iter().filter(|command| is_alone || crc32c::crc32c(&command.bytes) == self.checksum);
        candidates.find_map(|command| match PartitionCommand::decode(&command.bytes) {
            Ok(PartitionCommand::Compaction(CompactionCommand::Keep(Keep { mut batches, .. }))) => {
                batches.retain(|kept| kept.end() > self.first);
                (batches.last()?.end() == self.end).then_some(batches)
            }
            _ => None,
        })
    }
}

/// Ascending and disjoint. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Pieces {
    all: Arc<[Piece]>,
    oldest: Option<LogIndex>,
}

impl FromIterator<Piece> for Pieces {
    fn from_iter<T: IntoIterator<Item = Piece>>(pieces: T) -> Pieces {
        let all = Arc::<[Piece]>::from_iter(pieces);
        Pieces { oldest: all.iter().map(|piece| piece.index).min(), all }
    }
}

impl Pieces {
    pub fn all(&self) -> &[Piece] {
        &self.all
    }

    /// The lowest index of a piece; `u64::MAX` without any.
    pub fn oldest(&self) -> LogIndex {
        self.oldest.unwrap_or(LogIndex(u64::MAX))
    }

    /// No piece may span the start of `offsets`.
    pub fn replace(&mut self, offsets: Range<Offset>, new: Option<Piece>) {
        let (before, rest) = self.all.split_at(self.all.partition_point(|piece| piece.end <= offsets.start));
        let after = rest.iter().filter_map(|piece| piece.from(offsets.end));
        *self = before.iter().copied().chain(new).chain(after).collect();
    }
}
