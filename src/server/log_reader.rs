//! Reads a partition's local replica by offset or time, whether its records are compacted, archived or neither.
//!
//! The published view says which entry holds an offset. A pass may replace that entry before it is read, so each lookup
//! is repeated if the view has changed.
//!
//! Only the state's start offset means *trimmed*. A replica that began at a snapshot lacks such records until it has
//! caught up, and a reader from the start would silently miss them. Such a replica catches up before it answers.

use super::router::Router;
use balsa_archive::Wanted;
use balsa_batch::OpenBatch;
use balsa_common::ids::{GroupId, Offset, TimestampMs};
use balsa_group::driver::{CommandError, ReadOutcome};
use balsa_state::partition::{Compaction, PartitionView, Piece};
use balsa_storage::segments::{ReadBatch, SegmentsError};
use std::sync::Arc;

/// Lookups before the reader is sent to another node.
const TRIES: usize = 8;
/// An allowance for what entries contain besides their batches.
const ENTRY_HEADERS_BYTES: u64 = 8 << 10;

type Located = Result<Result<Offset, SegmentsError>, CommandError>;

impl Router {
    /// The state of the local replica of a partition.
    #[must_use]
    pub fn partition(&self, group: GroupId) -> Option<PartitionView> {
        self.driver().look(group, |view| view.machine.partition()).flatten()
    }

    /// Whether the local replica's files begin after the start offset of its state.
    pub(super) fn lacks_start(&self, group: GroupId) -> bool {
        self.driver().look(group, |view| view.machine.partition().is_some_and(|it| it.start < view.start)) == Some(true)
    }

    /// The next batches, about `bytes_max` of them. The first may begin before `from`, or after a gap.
    ///
    /// # Errors
    /// If there is no local replica, or it lacks the records and cannot catch up.
    pub async fn read(&self, group: GroupId, from: Offset, bytes_max: usize) -> Result<ReadOutcome, CommandError> {
        for _ in 0..TRIES {
            let Some(before) = self.partition(group) else { return self.driver().read(group, from, bytes_max).await };
            let outcome = self.read_as_of(group, &before, from, bytes_max).await?;
            if !matches!(outcome, ReadOutcome::Trimmed { .. }) {
                return Ok(outcome);
            }
            let lacks_start = self.lacks_start(group);
            let now = self.partition(group).ok_or(CommandError::NotHosted(group))?;
            let start = match &now.compaction {
                None if self.may_be_archived(group) && from >= now.start => {
                    Box::pin(self.fresh_partition(group)).await?.start
                }
                None if now.archive.is_some() => now.start,
                None if !lacks_start => return Ok(outcome),
                _ if from < now.start || now.needed() != before.needed() => now.start,
                _ => self.driver().tail(group).await?.start,
            };
            if from < start {
                return Ok(ReadOutcome::Trimmed { start });
            }
        }
        Err(CommandError::NotHosted(group))
    }

    /// Returns `Trimmed` for any entry that is not in the local log.
    async fn read_as_of(
        &self,
        group: GroupId,
        view: &PartitionView,
        from: Offset,
        bytes_max: usize,
    ) -> Result<ReadOutcome, CommandError> {
        if let Some(list) = view.archive_with(from) {
            return Box::pin(self.read_archived(group, list, from, bytes_max)).await;
        }
        let Some(compaction) = view.compaction.as_ref().filter(|it| (view.start..it.clean).contains(&from)) else {
            return self.driver().read(group, from, bytes_max).await;
        };
        let (mut batches, mut bytes, mut unread) = (Vec::new(), 0, compaction.pieces_from(from));
        while unread.first().is_some_and(|piece| batches.is_empty() || bytes + piece.bytes as usize <= bytes_max) {
            let found = match self.read_pieces(group, &mut unread, from, bytes_max.saturating_sub(bytes)).await? {
                ReadOutcome::Batches(found) => found,
                failed if batches.is_empty() => return Ok(failed),
                _ => break,
            };
            for read in found.into_iter().skip_while(|read| read.end() <= from) {
                bytes += read.batch.len();
                if !batches.is_empty() && bytes > bytes_max {
                    return Ok(ReadOutcome::Batches(batches));
                }
                batches.push(read);
            }
        }
        if !batches.is_empty() {
            return Ok(ReadOutcome::Batches(batches));
        }
        Ok(match self.driver().read(group, compaction.clean, bytes_max).await? {
            ReadOutcome::Batches(found) => ReadOutcome::Batches(starting_at(compaction.clean, found)),
            ReadOutcome::NotYet => ReadOutcome::Gap { end: compaction.clean },
            failed => failed,
        })
    }

    /// Takes at least one piece from the front of `unread`. Adjacent entries are read together.
    async fn read_pieces(
        &self,
        group: GroupId,
        unread: &mut &[Piece],
        from: Offset,
        bytes_max: usize,
    ) -> Result<ReadOutcome, CommandError> {
        let pieces = *unread;
        let (mut indexes, mut bytes) = (pieces[0].index..pieces[0].index.next(), u64::from(pieces[0].bytes));
        for piece in &pieces[1..] {
            if piece.index != indexes.end || bytes + u64::from(piece.bytes) > bytes_max as u64 {
                break;
            }
            (indexes.end, bytes) = (piece.index.next(), bytes + u64::from(piece.bytes));
        }
        let entries = self.driver().entries(group, indexes, bytes + ENTRY_HEADERS_BYTES).await?;
        *unread = &pieces[entries.as_ref().map_or(1, Vec::len)..];
        let entries = match entries {
            Ok(entries) => entries,
            Err(outcome) => return Ok(outcome),
        };
        let mut batches = Vec::new();
        for (piece, data) in pieces.iter().zip(&entries) {
            let found = piece.batches(data).ok_or(CommandError::NotHosted(group))?;
            batches.extend(if from < piece.first { starting_at(piece.first, found) } else { found });
        }
        Ok(ReadOutcome::Batches(batches))
    }

    /// The first offset whose log time is at or after `time`; the end offset if no record is that young. The
    /// times of removed records are unknown, so a gap counts as young as the record after it.
    ///
    /// # Errors
    /// As [`Router::read`]; the inner one if a segment cannot be read.
    pub async fn offset_for_time(&self, group: GroupId, time: TimestampMs) -> Located {
        let local = self.local_offset_for_time(group, time).await?;
        self.in_both_tiers(group, local, Wanted::Time(time), true).await
    }

    /// The same for retention, which deletes whole archived objects and so need not download one.
    ///
    /// # Errors
    /// As [`Router::offset_for_time`].
    pub async fn offset_to_expire(&self, group: GroupId, time: TimestampMs) -> Located {
        let local = self.local_offset_for_time(group, time).await?;
        self.in_both_tiers(group, local, Wanted::Time(time), false).await
    }

    /// The local files are searched first: entries may be evicted meanwhile, but never come back.
    async fn in_both_tiers(
        &self,
        group: GroupId,
        local: Result<Offset, SegmentsError>,
        wanted: Wanted,
        is_exact: bool,
    ) -> Located {
        if !self.may_be_archived(group) {
            return Ok(local);
        }
        let view = Box::pin(self.covering_view(group)).await?;
        Ok(Box::pin(self.archived_offset(group, &view, wanted, is_exact)).await.transpose().unwrap_or(local))
    }

    async fn local_offset_for_time(&self, group: GroupId, time: TimestampMs) -> Located {
        for _ in 0..TRIES {
            // The original entries come first: a pass may turn them into pieces meanwhile, but never back.
            let original = self.driver().offset_for_time(group, time).await?;
            let Some((view, compaction)) = self.compacted(group)? else { return Ok(original) };
            let Some(piece) = compaction.pieces().iter().find(|piece| piece.log_time >= time) else {
                let clean = compaction.clean;
                return Ok(original.map(|offset| if offset > clean { offset } else { view.gap_before(clean) }));
            };
            match self.read_pieces(group, &mut std::slice::from_ref(piece), piece.first, 0).await? {
                ReadOutcome::Batches(batches) => {
                    let older = batches.iter().rfind(|read| read.timestamp < time);
                    return Ok(Ok(older.map_or(view.gap_before(piece.first), ReadBatch::end)));
                }
                ReadOutcome::Failed(error) => return Ok(Err(error)),
                _ => {}
            }
        }
        Err(CommandError::NotHosted(group))
    }

    /// Where to start searching, at or after `from`, for the first record with a producer timestamp at or after `time`.
    ///
    /// # Errors
    /// As [`Router::offset_for_time`].
    pub async fn offset_for_made(&self, group: GroupId, time: TimestampMs, from: Offset) -> Located {
        let original = self.driver().offset_for_made(group, time, from).await?;
        let original = self.in_both_tiers(group, original, Wanted::Made(time, from), true).await?;
        let Some((_, compaction)) = self.compacted(group)? else { return Ok(original) };
        let piece = compaction.pieces_from(from).iter().find(|piece| piece.create_time >= time);
        Ok(piece.map_or(original, |piece| Ok(piece.first.max(from))))
    }

    fn compacted(&self, group: GroupId) -> Result<Option<(PartitionView, Arc<Compaction>)>, CommandError> {
        let view = self.driver().look(group, |view| view.machine.partition()).ok_or(CommandError::NotHosted(group))?;
        Ok(view.and_then(|view| view.compaction.clone().map(|compaction| (view, compaction))))
    }
}

/// Removes the records below an offset from the first batch. A pass may stop in the middle of a large batch.
fn starting_at(first: Offset, mut batches: Vec<ReadBatch>) -> Vec<ReadBatch> {
    if let Some(read) = batches.first().filter(|read| read.base_offset < first).cloned() {
        let open = OpenBatch::of(&read.batch).expect("it was decompressed before it was stored");
        let mut records = open.records().expect("it was validated before it was stored");
        records.retain(|record| record.offset >= first);
        batches.splice(..1, open.with_only(&records).into_iter().map(|batch| read.with_batch(batch)));
    }
    batches
}
