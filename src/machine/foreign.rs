//! Tracks which commands from external producers this copy has applied, and which it could not decode. Pure.
//!
//! Such a record may be junk, so a copy skips it if it cannot decode it. But a program whose commands were renamed
//! would skip valid ones too. Copies therefore record in the log which commands they applied, and a copy that skipped
//! one of those stops.

use std::collections::VecDeque;
use std::ops::Range;

/// Of more skipped records the oldest are forgotten.
const REMEMBERED_MAX: usize = 4_096;
/// Ranges in one note. If junk splits the commands into more, the newest are not noted.
const RANGES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Foreign {
    /// Each with its offset and the cause, oldest first.
    skipped: VecDeque<(u64, String)>,
    /// Applied here and in no note yet. Invariant: no range contains a skipped record.
    unnoted: Vec<Range<u64>>,
}

impl Foreign {
    pub fn applied(&mut self, offset: u64) {
        let (last_skipped, has_room) =
            (self.skipped.back().map(|(offset, _)| *offset), self.unnoted.len() < RANGES_MAX);
        match self.unnoted.last_mut() {
            Some(last) if last_skipped < Some(last.start) => last.end = offset + 1,
            _ if has_room => self.unnoted.push(offset..offset + 1),
            _ => {}
        }
    }

    pub fn skipped(&mut self, offset: u64, cause: String) {
        if self.skipped.len() == REMEMBERED_MAX {
            self.skipped.pop_front();
        }
        self.skipped.push_back((offset, cause));
    }

    pub fn unnoted(&self) -> Vec<Range<u64>> {
        self.unnoted.clone()
    }

    /// Takes a note of any copy. Returns the first record in it that this copy has skipped.
    pub fn noted(&mut self, ranges: &[Range<u64>]) -> Option<&(u64, String)> {
        let through = ranges.last().map_or(0, |last| last.end);
        self.unnoted.iter_mut().for_each(|range| range.start = range.start.max(through));
        self.unnoted.retain(|range| !range.is_empty());
        self.skipped.iter().find(|(offset, _)| ranges.iter().any(|range| range.contains(offset)))
    }
}
