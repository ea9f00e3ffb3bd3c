//! Checks the segments of one group against each other and against the journal. Pure.

use balsa_common::ids::{Digest, GroupId, LogIndex, Offset};
use balsa_storage::inspect::FileDamage;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::inspect::{Ending, SegmentHeader, SegmentReport};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// What is wrong with the segments that were looked at so far.
pub(super) struct LogCheck<'a> {
    pub group: GroupId,
    /// The journal's; `None` if it can't be read.
    pub base: Option<&'a Base>,
    /// Lower offsets are trimmed or compacted, so their original entries may be missing.
    pub start: Offset,
    /// Whether this replica has all that there is behind that: it votes, and its log has readers.
    pub is_whole: bool,
    pub before: Option<(PathBuf, SegmentReport)>,
    /// Each with the records that it concerns.
    pub damage: Vec<(FileDamage, Range<Offset>)>,
}

impl LogCheck<'_> {
    /// Checks the next segment. `at_base` is the position in it of the entry of the journal's base, with the hash
    /// there.
    pub fn next(&mut self, file: PathBuf, found: SegmentReport, at_base: Option<(u64, Digest)>) {
        if let Ok(header) = &found.header {
            self.header(&file, header);
            let at_header = self.base.filter(|base| base.index == header.base.index).map(|_| (0, header.base.chain));
            if let (Some(base), Some((position, chain))) = (self.base, at_base.or(at_header)) {
                if chain != base.chain {
                    let what = format!("the hash chain at entry {} does not match the WAL", base.index);
                    self.add(&file, position, what, header.base.tail..base.tail);
                }
            }
        }
        let before = self.before.as_ref().map_or(self.start, |(_, before)| before.tail);
        let through = self.base.map_or(LogIndex(u64::MAX), |base| base.index);
        let mut told = None;
        // The next start truncates everything after the base. Damage within the same gap is reported once.
        for damage in found.damage.iter().filter(|damage| damage.after < through) {
            if told.replace(damage.after) != Some(damage.after) {
                let offsets = damage.offsets.start.max(before)..damage.offsets.end;
                self.add(&file, damage.position, damage.what.clone(), offsets);
            }
        }
        self.before = Some((file, found));
    }

    fn header(&mut self, file: &Path, header: &SegmentHeader) {
        let from = header.base.tail;
        if header.starts_log {
            // Earlier segments are leftovers, which the next start removes.
            (self.before, self.damage) = (None, Vec::new());
            if self.is_whole && from > self.start {
                let what = format!("the log starts here, but no trim beyond offset {} is recorded", self.start);
                self.add(file, 0, what, self.start..from);
            }
        }
        if header.group != self.group {
            self.add(file, 0, format!("it belongs to group {}, not to group {}", header.group, self.group), from..from);
        }
        let Some((path, before)) = self.before.take() else {
            if !header.starts_log && self.base.is_some() && from > self.start {
                self.add(file, 0, "the segments before it are missing".to_owned(), self.start..from);
            }
            return;
        };
        if let Some(what) = before.broken_before(header) {
            match before.ending {
                Ending::Exact => self.add(file, 0, what, before.tail..from),
                Ending::Zeros { position } | Ending::Torn { position } => {
                    let what = "no frame starts here, and the next segment continues after later entries".to_owned();
                    self.add(&path, position, what, before.tail..from);
                }
            }
        }
        self.before = Some((path, before));
    }

    /// Called after the last segment, which must contain the journal's base or end at it.
    pub fn end(&mut self, dir: &Path) {
        let Some(base) = self.base else { return };
        let Some((file, last)) = self.before.take() else {
            return self.add(dir, 0, "the segments are missing".to_owned(), self.start..base.tail);
        };
        let reached = last.reaches().unwrap_or_default();
        if reached < base.index {
            let position = match last.ending {
                Ending::Exact => last.file_bytes,
                Ending::Zeros { position } | Ending::Torn { position } => position,
            };
            let what =
                format!("the WAL records entries through {} as synced, but the last one here is {reached}", base.index);
            self.add(&file, position, what, last.tail..base.tail);
        }
    }

    pub fn add(&mut self, file: &Path, position: u64, what: String, offsets: Range<Offset>) {
        // The catalog counts revisions, and has no records.
        let none = self.group == GroupId::CATALOG || offsets.end <= offsets.start.max(self.start);
        let offsets = if none { Offset::ZERO..Offset::ZERO } else { offsets.start.max(self.start)..offsets.end };
        self.damage.push((FileDamage { file: file.to_owned(), position, what }, offsets));
    }
}

#[cfg(test)]
mod tests;
