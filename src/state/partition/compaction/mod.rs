//! The replicated state of a compacted partition.
//!
//! No segment is rewritten. In a *pass*, the leader appends the surviving records again, with their old offsets, in
//! *pieces*. This state says which entry holds each range of offsets, and therefore which part of the log may be deleted.
//! `node::tasks::compaction` chooses the survivors.
//!
//! Invariant: the pieces together contain each key at most once. So a pass can be cancelled or restarted at any point,
//! and the next one only has to index the keys from `clean` on.

mod command;
mod piece;
mod snapshot;
#[cfg(test)]
pub(super) mod tests;

pub use command::{Begin, CompactionCommand, Keep};
pub use piece::Piece;
pub(super) use snapshot::LEN_MAX;

use super::bound::Bound;
use super::jumps::Jumps;
use super::state::{PartitionMachine, PartitionView};
use balsa_common::ids::{LogIndex, Offset, Revision, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::COMPACTED_PIECES_MAX;
use balsa_common::results::{CommandResult, Rejection};
use balsa_storage::segments::{Erasure, Needed};
use bytes::Bytes;
use piece::Pieces;
use std::ops::Range;
use std::sync::Arc;

pub const LEVEL_OF_COMPACTION: Level = Level(4);
/// From this feature level, new settings pause a pass, and a request can be deferred.
pub const LEVEL_OF_PAUSED_PASSES: Level = Level(5);
/// Stands in for the revision of a paused pass.
const PAUSED: Revision = Revision(u64::MAX);
/// The state remembers this many restores and recoveries.
const RESTORES_MAX: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Compaction {
    /// Lower offsets are read from pieces. Invariant: between the partition's start and its tail.
    pub clean: Offset,
    /// Tombstones below this offset may be gone.
    pub horizon: Offset,
    pub pass: Option<Pass>,
    pub last: Option<FinishedPass>,
    /// The pass whose tombstones expire next. Without it, hourly passes would never let a tombstone reach 24 hours.
    expiring: Option<FinishedPass>,
    /// By all passes together.
    pub saved_bytes: u64,
    /// The entry of the last request for a pass.
    pub requested: LogIndex,
    /// Requests through this entry are done.
    pub served: LogIndex,
    /// The end offset when the last piece was written.
    pub written_at: Offset,
    /// The size of the batches that clients have appended since.
    pub appended_bytes: u64,
    passes_begun: u64,
    erasure: Erasure,
    pieces: Pieces,
    /// The first term and offset after each restore or recovery, oldest first.
    restores: Vec<(Term, Offset)>,
}

/// A pass in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pass {
    pub number: u64,
    /// It compacts the offsets below this one.
    pub through: Offset,
    /// It has replaced the offsets below this one. Invariant: `start <= cursor <= clean <= through`, and below `through`.
    pub cursor: Offset,
    /// It removes tombstones below this offset.
    pub horizon: Offset,
    /// See [`Begin::planned_at`].
    pub planned_at: LogIndex,
    as_of: Revision,
    began: TimestampMs,
    erasure: Erasure,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FinishedPass {
    pub through: Offset,
    /// The log time at its end.
    pub time: TimestampMs,
    pub took_ms: u64,
}

impl Pass {
    /// Whether the settings have changed, and the leader has yet to confirm that they allow this pass.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.as_of == PAUSED
    }
}

impl Compaction {
    /// Ascending by offset.
    #[must_use]
    pub fn pieces(&self) -> &[Piece] {
        self.pieces.all()
    }

    /// The pieces that have a record at or after an offset.
    #[must_use]
    pub fn pieces_from(&self, from: Offset) -> &[Piece] {
        &self.pieces()[self.pieces().partition_point(|piece| piece.end <= from)..]
    }

    /// The size of the compacted records. A piece that is partly trimmed or replaced counts in full.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pieces().iter().map(|piece| u64::from(piece.bytes)).sum()
    }

    /// The number of compacted records. It may be too high while a piece is partly trimmed or replaced.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.pieces().iter().map(|piece| u64::from(piece.records).min(piece.end.0 - piece.first.0)).sum()
    }

    /// An upper bound for the end of a term whose entries are all deleted. Its records may live on in pieces, so a Kafka
    /// consumer must not be told a lower offset, unless a restore has truncated the log there.
    #[must_use]
    pub fn end_of_old_term(&self, term: Term) -> Offset {
        let truncated = self.restores.iter().find(|(first, _)| *first > term);
        truncated.map_or(self.clean, |(_, offset)| *offset)
    }

    pub(super) fn restored(&mut self, term: Term, tail: Offset) {
        if self.restores.len() == RESTORES_MAX {
            self.restores.remove(0);
        }
        self.restores.push((term, tail));
    }

    pub(super) fn needed(&self) -> Needed {
        let below = self.erasure.below.min(self.last.map_or(Offset::ZERO, |last| last.through));
        Needed { offset: self.clean, index: self.pieces.oldest(), erasure: Erasure { below, ..self.erasure } }
    }

    /// How far a pass must reach to finish an erasure. Replaced pieces stay in the log while a record that was appended
    /// before them is too young to compact.
    #[must_use]
    pub fn pending_erasure(&self) -> Option<Offset> {
        Some(self.erasure.below).filter(|below| *below > self.last.map_or(Offset::ZERO, |last| last.through))
    }

    /// Tombstones below this offset have expired. A tombstone ages from the pass that removed its key's values, because a reader
    /// may have taken one just before.
    #[must_use]
    pub fn horizon_at(&self, jumps: &Jumps, now: TimestampMs, delete_retention_ms: u64) -> Offset {
        let cutoff = jumps.ago(now, delete_retention_ms);
        let expired = [self.last, self.expiring].into_iter().flatten().find(|pass| pass.time <= cutoff);
        expired.map_or(Offset::ZERO, |pass| pass.through)
    }

    fn begin(&mut self, begin: Begin, partition: &PartitionMachine) -> Result<u64, Rejection> {
        let Begin { as_of, planned_at, through, delete_retention_ms, erasure } = begin;
        partition.check_settings(as_of)?;
        if through < self.clean || through > partition.stable() {
            return Err(Rejection::Conflict { wanted: through.0, actual: self.clean.0 });
        }
        let horizon = self.horizon_at(&partition.jumps, partition.timestamp, delete_retention_ms);
        self.horizon = self.horizon.max(horizon);
        self.passes_begun = self.passes_begun.wrapping_add(1);
        let (number, cursor, began) = (self.passes_begun, partition.start, partition.timestamp);
        self.pass = Some(Pass { number, through, cursor, horizon, planned_at, as_of, began, erasure });
        self.advance(cursor, began);
        Ok(number)
    }

    /// The new number rejects the pieces that were chosen under the old settings.
    fn resume(&mut self, as_of: Revision, retention_ms: u64, partition: &PartitionMachine) -> Result<u64, Rejection> {
        partition.check_settings(as_of)?;
        let pass = self.pass.filter(Pass::is_paused).ok_or(Rejection::NotFound)?;
        let horizon = pass.horizon.min(self.horizon_at(&partition.jumps, partition.timestamp, retention_ms));
        self.passes_begun = self.passes_begun.wrapping_add(1);
        self.pass = Some(Pass { number: self.passes_begun, horizon, as_of, ..pass });
        Ok(self.passes_begun)
    }

    fn keep(&mut self, keep: &Keep, piece: Option<Piece>, partition: &PartitionMachine) -> Result<u64, Rejection> {
        // A trim may have moved the cursor since the leader read these records.
        let (from, to) = (keep.from.max(partition.start), keep.to.max(partition.start));
        let pass = self.pass.filter(|pass| pass.number == keep.pass && !pass.is_paused()).ok_or(Rejection::NotFound)?;
        if from != pass.cursor || to > pass.through {
            return Err(Rejection::Conflict { wanted: from.0, actual: pass.cursor.0 });
        }
        self.pieces.replace(from..to, piece.and_then(|piece| piece.from(from)));
        if self.pieces().len() > COMPACTED_PIECES_MAX {
            return Err(Bound::Pieces.reached(COMPACTED_PIECES_MAX as u64));
        }
        self.saved_bytes = self.saved_bytes.saturating_add(keep.saved_bytes);
        (self.written_at, self.appended_bytes) = (partition.tail, 0);
        self.advance(to, partition.timestamp);
        Ok(to.0)
    }

    /// The offsets below `to` are now replaced or trimmed.
    fn advance(&mut self, to: Offset, now: TimestampMs) {
        self.clean = self.clean.max(to);
        self.pass.iter_mut().for_each(|pass| pass.cursor = pass.cursor.max(to));
        let Some(pass) = self.pass.take_if(|pass| pass.cursor >= pass.through) else { return };
        self.last =
            Some(FinishedPass { through: pass.through, time: now, took_ms: now.0.saturating_sub(pass.began.0) });
        self.expiring = self.expiring.filter(|expiring| expiring.through > pass.horizon).or(self.last);
        self.served = self.served.max(pass.planned_at);
        self.erasure.below = self.erasure.below.max(pass.erasure.below);
        self.erasure.through = self.erasure.through.max(pass.erasure.through);
    }

    pub(super) fn trimmed(&mut self, start: Offset, now: TimestampMs) {
        self.pieces.replace(Offset::ZERO..start, None);
        self.advance(start, now);
    }

    /// Cancels a pass that follows older settings.
    pub(super) fn hold_settings(&mut self, as_of: Revision) {
        self.pass = self.pass.filter(|pass| pass.as_of >= as_of);
    }

    fn forget(&mut self, index: LogIndex, offset: Offset) -> u64 {
        self.pieces = self.pieces().iter().copied().filter(|piece| piece.index > index).collect();
        (self.clean, self.pass) = (self.clean.max(offset), None);
        self.clean.0
    }
}

impl PartitionMachine {
    /// Applies a command to a copy of the compaction state, so that a rejection changes nothing.
    pub(super) fn compact(
        &mut self,
        index: LogIndex,
        command: CompactionCommand,
        encoded: &Bytes,
    ) -> Result<CommandResult, Rejection> {
        if let CompactionCommand::Pause { as_of } = command {
            return Ok(self.pause(as_of));
        }
        if self.archive.is_some() {
            return Err(Rejection::Exists);
        }
        let first = || Compaction { clean: self.start, written_at: self.tail, ..Compaction::default() };
        let mut next = self.compaction.as_deref().cloned().unwrap_or_else(first);
        let value = match command {
            CompactionCommand::Request => {
                next.requested = index;
                index.0
            }
            CompactionCommand::Begin(begin) => next.begin(begin, self)?,
            CompactionCommand::Keep(keep) => next.keep(&keep, Piece::of(&keep, index, encoded), self)?,
            CompactionCommand::Forget { index, offset } => next.forget(index, offset.min(self.tail)),
            CompactionCommand::Resume { as_of, delete_retention_ms } => {
                next.resume(as_of, delete_retention_ms, self)?
            }
            CompactionCommand::Defer { planned_at, below } => {
                next.served = next.served.max(planned_at);
                next.erasure.below = next.erasure.below.max(below.min(self.tail));
                next.served.0
            }
            CompactionCommand::Pause { .. } => unreachable!("it needs no compaction state"),
        };
        self.compaction = Some(Arc::new(next));
        self.forget_aborts();
        Ok(CommandResult::Done { value, extra: 0 })
    }

    fn pause(&mut self, as_of: Revision) -> CommandResult {
        let pass = self.compaction.as_mut().and_then(|compaction| Arc::make_mut(compaction).pass.as_mut());
        if let Some(pass) = pass.filter(|pass| pass.as_of < as_of) {
            pass.as_of = PAUSED;
        }
        self.hold_settings(as_of)
    }
}

impl PartitionView {
    /// The part of the log that this state needs, in files or in the archive.
    #[must_use]
    pub fn needed(&self) -> Needed {
        let records = self.compaction.as_ref().map_or(self.start.into(), |compaction| compaction.needed());
        super::OutcomePages::keep(&self.outcomes.pages, records)
    }

    /// Where the gap before a piece or the uncompacted records begins. A trim must stop there: a consumer inside the gap has missed nothing, but
    /// would be out of range, and Kafka's would then skip to the end.
    #[must_use]
    pub fn gap_before(&self, first: Offset) -> Offset {
        let mut pieces = self.compaction.iter().flat_map(|compaction| compaction.pieces());
        pieces.rfind(|earlier| earlier.end <= first).map_or(self.start, |earlier| earlier.end)
    }

    /// The smallest range that covers all records which are missing if the log begins after this entry and end offset.
    #[must_use]
    pub fn lacking(&self, index: LogIndex, tail: Offset) -> Range<Offset> {
        match self.archive.as_ref().is_some_and(|archive| index <= archive.end().index) {
            true => tail..tail,
            false => self.lacking_without_archive(index, tail),
        }
    }

    /// The same for a backup, which has its own copy of every entry.
    #[must_use]
    pub fn lacking_without_archive(&self, index: LogIndex, tail: Offset) -> Range<Offset> {
        let pieces = self.compaction.iter().flat_map(|compaction| compaction.pieces());
        let pieces = pieces.filter(|piece| piece.index <= index).map(|piece| piece.first..piece.end);
        let originals = Some(self.needed().offset..tail).filter(|offsets| !offsets.is_empty());
        pieces.chain(originals).reduce(|first, last| first.start..last.end).unwrap_or(tail..tail)
    }
}
