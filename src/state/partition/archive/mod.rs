//! The list of the objects that contain a partition's older entries.
//!
//! ```text
//!          first      log start          local                 end            log end
//! bucket     ├────────────┼────────────────┼────────────────────┤
//! replicas                                 ├────────────────────┼────────────────┤
//! ```
//!
//! Only trims move the log start. Aborts are forgotten from there, never from the local start.
//!
//! Older rows move into pages in the bucket, and older pages into higher ones. So the state grows with the logarithm of the
//! number of objects. Each row has the hash of its directory, which has the hashes of all that it lists.

mod format;
mod row;
#[cfg(test)]
pub(super) mod tests;

pub use format::ArchiveCommand;
pub(super) use format::{KIND, LEN_MAX};
pub use row::{Block, Extent, Mark, Row, Upload, BLOCK_LEN};

use super::state::{PartitionMachine, PartitionView};
use super::Compaction;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::level::Level;
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::EntryStamp;
use balsa_storage::segments::Needed;
use std::sync::Arc;

pub const LEVEL_OF_ARCHIVES: Level = Level(5);
const PAGE_ROWS: usize = if cfg!(madsim) { 3 } else { 64 };
const ROWS_MAX: usize = 512;
/// How long a backup may pause before retention overtakes it.
const HOLD_MS: u64 = if cfg!(madsim) { 3_000 } else { 60_000 };

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Archive {
    /// Earlier objects are released, even if a page still lists them. Invariant: it is not after the log start.
    pub first: Mark,
    /// Replicas keep the entries from here on.
    pub local: Mark,
    held_until: TimestampMs,
    /// Invariant: at least one, and each begins where the last one ends.
    rows: Vec<Row>,
}

impl Archive {
    #[must_use]
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    #[must_use]
    pub fn end(&self) -> Mark {
        self.rows.last().map_or(self.first, |last| last.to)
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.end().bytes - self.first.bytes
    }

    /// Without pages.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.end().objects - self.first.objects
    }

    /// Whether a backup that is still reading should propose another hold.
    #[must_use]
    pub fn needs_hold(&self, now: TimestampMs) -> bool {
        self.held_until.0.saturating_sub(now.0) < HOLD_MS / 2
    }

    /// The rows that should move into a page next. The newest one of each height stays.
    #[must_use]
    pub fn page_due(&self) -> Option<&[Row]> {
        let mut runs = self.rows.chunk_by(|one, next| one.height == next.height);
        runs.find(|run| run.len() > PAGE_ROWS).map(|run| &run[..PAGE_ROWS])
    }

    /// The list with one more object; `None` if it neither continues the list nor is the page that is due.
    #[must_use]
    pub fn with(list: Option<&Archive>, row: Row) -> Option<Archive> {
        let empty = || Archive { first: row.from, local: row.from, held_until: TimestampMs::ZERO, rows: Vec::new() };
        let mut next = list.cloned().unwrap_or_else(empty);
        if row.height == 0 {
            next.rows.push(row);
        } else {
            next.page_due().filter(|rows| Row::page(rows, row.upload).0 == row)?;
            let at = next.rows.iter().position(|listed| listed.from == row.from)?;
            next.rows.splice(at..at + PAGE_ROWS, [row]);
        }
        next.is_valid().then_some(next)
    }

    /// What is left of the list before a page. `None` if that would drop records after `start` that the replicas lack.
    #[must_use]
    pub fn without(&self, page: &Row, start: Offset) -> Option<Option<Archive>> {
        if self.local.offset <= start {
            return Some(None);
        }
        let rows = self.rows.iter().filter(|row| row.to.index <= page.from.index).copied().collect();
        Some(Archive { rows, ..*self }).filter(Archive::is_valid).map(Some)
    }

    fn is_valid(&self) -> bool {
        self.rows.first().is_some_and(|row| (row.from.index..row.to.index).contains(&self.first.index))
            && self.rows.len() <= ROWS_MAX
            && self.rows.is_sorted_by(|one, next| one.to == next.from)
            && self.first.precedes(&self.local)
            && self.local.precedes(&self.end())
    }

    /// The list without the objects before `first`; `None` if that leaves none.
    fn released(&self, first: Mark) -> Option<Archive> {
        let rows = Vec::from_iter(self.rows.iter().filter(|row| row.to.index > first.index).copied());
        let local = std::cmp::max_by_key(self.local, first, |mark| mark.index);
        (first != self.end()).then_some(Archive { first, local, held_until: self.held_until, rows })
    }

    /// What a replica must keep, if some records after `start` are only in the bucket. The index protects later entries without
    /// records, such as pages of aborts.
    pub(super) fn needed(&self, start: Offset) -> Option<Needed> {
        (start < self.local.offset).then(|| Needed { index: self.local.index.next(), ..self.local.offset.into() })
    }
}

impl PartitionMachine {
    pub(super) fn change_archive(
        &mut self,
        at: EntryStamp,
        command: ArchiveCommand,
    ) -> Result<CommandResult, Rejection> {
        let list = self.archive.as_deref();
        let conflict = |wanted: u64, actual: u64| Rejection::Conflict { wanted, actual };
        let next = match (command, list) {
            // A later leader may have deleted it as a failed upload.
            (ArchiveCommand::Add(row), _) if row.upload.term != at.term => {
                return Err(conflict(row.upload.term.0, at.term.0))
            }
            (ArchiveCommand::Add(row), _) => Some(Archive::with(list, *row).ok_or(Rejection::Malformed)?),
            (ArchiveCommand::Replace(next), _) => next.map(Arc::unwrap_or_clone),
            (_, None) => return Err(Rejection::NotFound),
            (ArchiveCommand::Hold, Some(list)) => {
                Some(Archive { held_until: TimestampMs(self.timestamp.0.saturating_add(HOLD_MS)), ..list.clone() })
            }
            (ArchiveCommand::Evict(local), Some(list)) if list.local.precedes(&local) => {
                Some(Archive { local: *local, ..list.clone() })
            }
            (ArchiveCommand::Release(_), Some(list)) if self.timestamp < list.held_until => {
                return Err(conflict(self.timestamp.0, list.held_until.0))
            }
            (ArchiveCommand::Release(first), Some(list))
                if list.first.precedes(&first) && first.offset <= self.start =>
            {
                list.released(*first)
            }
            (ArchiveCommand::Evict(_) | ArchiveCommand::Release(_), _) => return Err(Rejection::Malformed),
        };
        if let Some(next) = &next {
            if !next.is_valid() || !self.fits(next) || next.end().index >= at.index {
                return Err(Rejection::Malformed);
            }
            if has_compacted_records(self.compaction.as_deref(), self.start) {
                return Err(Rejection::Exists);
            }
            self.compaction = None;
        }
        self.archive = next.map(Arc::new);
        Ok(CommandResult::Done { value: 0, extra: 0 })
    }

    /// Whether a list covers the log start, and ends within the log.
    pub(super) fn fits(&self, list: &Archive) -> bool {
        list.first.offset <= self.start && list.end().offset <= self.tail
    }
}

fn has_compacted_records(compaction: Option<&Compaction>, start: Offset) -> bool {
    compaction.is_some_and(|compaction| compaction.pass.is_some() || compaction.clean > start)
}

impl PartitionView {
    /// The first offset that replicas store themselves.
    #[must_use]
    pub fn local_start(&self) -> Offset {
        self.archive.as_ref().map_or(self.start, |archive| archive.local.offset.max(self.start))
    }

    /// The list, if the record at this offset is only in the bucket.
    #[must_use]
    pub fn archive_with(&self, offset: Offset) -> Option<&Arc<Archive>> {
        self.archive.as_ref().filter(|archive| (self.start..archive.local.offset).contains(&offset))
    }

    /// Such a partition cannot be archived.
    #[must_use]
    pub fn has_compacted_records(&self) -> bool {
        has_compacted_records(self.compaction.as_deref(), self.start)
    }
}
