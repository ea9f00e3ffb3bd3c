//! The state of a partition that is a copy of another log, with the same offsets.
//!
//! Only a mirror may append until the partition is *promoted*, and no mirror afterwards. `apply` checks both, so a mirror that
//! was frozen cannot append after the first local producer. A mirror keeps no other state than this.

mod command;
mod guards;
mod snapshot;
#[cfg(test)]
pub(super) mod tests;

pub use command::{MirrorCommand, MirrorReport, MirroredBatch};
pub(super) use command::{KIND_APPEND, KIND_CONTROL, KIND_GUARDED_APPEND, KIND_GUARDS};
pub(super) use guards::KeyEntry;
pub use guards::{GuardSource, Guards, LEVEL_OF_GUARDS};
pub(super) use snapshot::LEN_MAX;

use super::bound::Bound;
use super::state::{PartitionMachine, PartitionView};
use super::{PartitionCommand, TimestampTypes, TransactionCommand};
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::results::{CommandResult, MirrorRejection, Rejection, RuleRejection};
use balsa_storage::segments::ReadBatch;
use std::ops::Range;
use std::sync::Arc;

pub const LEVEL_OF_MIRRORS: Level = Level(5);
/// The longest cluster id or problem.
pub const MIRROR_TEXT_BYTES_MAX: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Mirror {
    pub phase: MirrorPhase,
    pub source: MirrorSource,
    pub last: LastBatch,
    /// Lower offsets were copied, and may have gaps. Invariant: the log's end, until the promotion.
    pub end: Offset,
    /// As last reported.
    pub source_end: Offset,
    /// Everything that the source had at this log time is copied. Before that is first true, it is when the copy began.
    pub complete_at: TimestampMs,
    /// The last offsets that the source deleted before they were copied. At first it is empty, at the source's start.
    pub missed: Range<Offset>,
    /// The number of all such offsets.
    pub missed_offsets: u64,
    /// Why the copy does not advance; empty if it does.
    pub problem: Arc<str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MirrorPhase {
    #[default]
    Copying = 1,
    /// The source has lost records that were copied. It may grow again and hide that, so only a promotion ends this phase.
    Diverged = 2,
    Promoted = 3,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorSource {
    pub cluster: Arc<str>,
    /// Zeros if the source has no topic ids.
    pub topic: [u8; 16],
}

/// Identifies the source's batch that ends where the copy does. Each field is -1 if it is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastBatch {
    pub epoch: i32,
    /// The highest of its records.
    pub timestamp: i64,
}

impl Default for LastBatch {
    fn default() -> LastBatch {
        LastBatch { epoch: -1, timestamp: -1 }
    }
}

impl Mirror {
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.phase != MirrorPhase::Promoted
    }

    fn check_copying(&self) -> Result<(), Rejection> {
        match self.phase {
            MirrorPhase::Copying => Ok(()),
            MirrorPhase::Diverged => Err(MirrorRejection::Diverged.into()),
            MirrorPhase::Promoted => Err(MirrorRejection::Promoted.into()),
        }
    }

    fn check_end(&self, expected: Offset) -> Result<(), Rejection> {
        (expected == self.end).then_some(()).ok_or(Rejection::WrongExpectedOffset { expected, tail: self.end })
    }

    fn append(&mut self, append: &MirroredBatch) -> Result<CommandResult, Rejection> {
        self.check_end(append.expected_end)?;
        let span =
            batch::offsets_of(&append.batch).filter(|_| append.offset >= self.end).ok_or(Rejection::Malformed)?;
        let count = (span.end.0 - span.start.0) as u32;
        let end = append.offset.0.checked_add(count.into()).filter(|end| *end <= i64::MAX as u64);
        let end = Offset(end.ok_or(Bound::Offsets.reached(i64::MAX as u64))?);
        let skipped = self.end.max(self.missed.end)..end;
        if append.skips && !skipped.is_empty() {
            self.missed_offsets = self.missed_offsets.saturating_add(end.0 - skipped.start.0);
            self.missed = skipped;
        }
        (self.end, self.last) = (end, append.last);
        Ok(CommandResult::Appended { offset: append.offset, count })
    }

    fn report(&mut self, report: MirrorReport, now: TimestampMs) -> Result<(), Rejection> {
        self.check_end(report.end)?;
        if report.has_diverged {
            self.phase = MirrorPhase::Diverged;
        }
        if report.problem.is_empty() {
            (self.source_end, self.complete_at) = (report.source_end, TimestampMs(now.0.saturating_sub(report.lag_ms)));
        }
        self.problem = report.problem;
        Ok(())
    }
}

impl PartitionMachine {
    pub(super) fn apply_mirrored(
        &mut self,
        index: LogIndex,
        command: MirrorCommand,
    ) -> Result<CommandResult, Rejection> {
        let now = self.timestamp;
        match command {
            MirrorCommand::Append(append) => return self.append_copied(&append),
            MirrorCommand::GuardedAppend(guards, append) => {
                self.check_room_for(&guards)?;
                let result = self.append_copied(&append)?;
                self.merge_guards(index, guards);
                return Ok(result);
            }
            MirrorCommand::Begin { source, start } => self.begin_mirror(source, start)?,
            MirrorCommand::Report(report) => self.copying()?.report(report, now)?,
            MirrorCommand::Trim { offset } => {
                let end = self.copying()?.end;
                self.trim_to(offset.min(end))?;
            }
            MirrorCommand::Guard { guards, pages } => {
                self.copying()?;
                if !guards.outcomes.is_empty() && pages != self.outcomes.saved() {
                    return Err(RuleRejection::Outdated.into());
                }
                self.check_room_for(&guards)?;
                self.merge_guards(index, guards);
            }
            MirrorCommand::Promote { as_of, has_log_time } => self.promote(as_of, has_log_time)?,
        }
        Ok(CommandResult::Done { value: self.tail.0, extra: 0 })
    }

    fn append_copied(&mut self, append: &MirroredBatch) -> Result<CommandResult, Rejection> {
        let mirror = self.copying()?;
        let result = mirror.append(append)?;
        self.tail = mirror.end;
        Ok(result)
    }

    fn copying(&mut self) -> Result<&mut Mirror, Rejection> {
        let mirror = self.mirror.as_mut().ok_or(MirrorRejection::NotACopy)?;
        mirror.check_copying().map(|()| Arc::make_mut(mirror))
    }

    fn begin_mirror(&mut self, source: MirrorSource, start: Offset) -> Result<(), Rejection> {
        if let Some(mirror) = &self.mirror {
            mirror.check_copying()?;
            return (mirror.source == source).then_some(()).ok_or(MirrorRejection::NotACopy.into());
        }
        // An open transaction would append its marker.
        if self.tail > Offset::ZERO || self.transactions.as_ref().is_some_and(|it| !it.open.is_empty()) {
            return Err(MirrorRejection::NotACopy.into());
        }
        let (complete_at, missed) = (self.timestamp, start..start);
        self.mirror = Some(Arc::new(Mirror { source, complete_at, missed, ..Mirror::default() }));
        // Copied records keep their timestamps, whatever the topic's setting is.
        self.timestamp_types = Some(Arc::new(TimestampTypes::all(false)));
        Ok(())
    }

    /// Also marks a partition whose copy has not begun, so that a late mirror cannot begin it.
    fn promote(&mut self, as_of: Revision, has_log_time: bool) -> Result<(), Rejection> {
        if let Some(types) = &mut self.timestamp_types {
            Arc::make_mut(types).switch(as_of, has_log_time, self.start..self.tail)?;
        }
        Arc::make_mut(self.mirror.get_or_insert_default()).phase = MirrorPhase::Promoted;
        Ok(())
    }

    /// The result of a command that must have no effect on a read-only partition.
    pub(super) fn result_if_read_only(&self, command: &PartitionCommand) -> Option<CommandResult> {
        self.mirror.as_ref().filter(|mirror| mirror.is_read_only())?;
        match command {
            PartitionCommand::Append(_)
            | PartitionCommand::AppendInput { .. }
            | PartitionCommand::Produce { .. }
            | PartitionCommand::ProduceOn { .. }
            | PartitionCommand::Idempotent(_)
            | PartitionCommand::Request(_)
            | PartitionCommand::Transaction(TransactionCommand::Produce { .. })
            | PartitionCommand::LetGo { .. } => Some(CommandResult::Rejected(MirrorRejection::ReadOnly.into())),
            // A rejection would be retried. The producer gets its error with its first batch instead.
            PartitionCommand::Transaction(TransactionCommand::Begin { .. })
            | PartitionCommand::SetTimestampType { .. } => Some(CommandResult::Done { value: 0, extra: 0 }),
            _ => None,
        }
    }
}

impl PartitionView {
    /// Whether only a mirror may append. The source's retention then applies instead of the topic's own.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.is_read_only())
    }

    /// The time that readers get for a batch: its log time, or the source's if it was copied.
    ///
    /// It never exceeds the log time, so a source whose clock was ahead does not make later records count as older.
    #[must_use]
    pub fn append_time(&self, read: &ReadBatch) -> TimestampMs {
        // The log may be ahead of this view.
        let is_copied = self.mirror.as_ref().is_some_and(|it| it.is_read_only() || read.base_offset < it.end);
        batch::append_time(&read.batch).filter(|_| is_copied).map_or(read.timestamp, |time| time.min(read.timestamp))
    }
}
