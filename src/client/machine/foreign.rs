//! Tracks which commands from external producers this copy has applied, and which it could not decode. Pure.
//!
//! Such a record may be junk, so a copy skips it if it cannot decode it. But a program whose commands were renamed
//! would skip valid ones too. Copies therefore record in the log which commands they applied, and a copy that skipped
//! one of those stops.

use std::collections::VecDeque;
use std::ops::Range;

/// The most runs of skipped records that are remembered, and of applied commands that await a note.
const RUNS_MAX: usize = 1 << 20;
/// The most decoding errors that are remembered.
const CAUSES_MAX: usize = 4_096;
/// Keeps a note small enough for any topic's batch limit.
const RANGES_PER_NOTE: usize = 8;
/// Keeps a backlog of notes from delaying checkpoints.
const NOTES_AT_ONCE: usize = 1_024;

/// Invariant: runs ascend, and no skipped record is inside a run of applied ones, or the reverse.
#[derive(Default)]
pub(super) struct Foreign {
    skipped: VecDeque<Range<u64>>,
    /// Applied here, and in no note yet.
    unnoted: VecDeque<Range<u64>>,
    last_applied: Option<u64>,
    /// Why the latest records were skipped, by offset.
    causes: VecDeque<(u64, String)>,
}

impl Foreign {
    pub fn applied(&mut self, offset: u64) {
        extend(&mut self.unnoted, offset, self.skipped.back().map(|run| run.end - 1));
        self.last_applied = Some(offset);
    }

    pub fn skipped(&mut self, offset: u64, cause: String) {
        extend(&mut self.skipped, offset, self.last_applied);
        if self.causes.len() == CAUSES_MAX {
            self.causes.pop_front();
        }
        self.causes.push_back((offset, cause));
    }

    /// The ranges of the next notes.
    pub fn unnoted(&self) -> Vec<Vec<Range<u64>>> {
        let ranges = Vec::from_iter(self.unnoted.iter().take(NOTES_AT_ONCE * RANGES_PER_NOTE).cloned());
        ranges.chunks(RANGES_PER_NOTE).map(<[_]>::to_vec).collect()
    }

    /// Takes a note of any copy. Returns the first record in it that this copy has skipped, and the cause.
    pub fn noted(&mut self, ranges: &[Range<u64>]) -> Option<(u64, &str)> {
        ranges.iter().filter(|range| !range.is_empty()).for_each(|range| self.settle(range));
        let offset = ranges.iter().find_map(|range| {
            let run = self.skipped.get(self.skipped.partition_point(|run| run.end <= range.start))?;
            Some(run.start.max(range.start)).filter(|offset| range.contains(offset))
        })?;
        let cause = self.causes.iter().find(|(at, _)| *at == offset);
        Some((offset, cause.map_or("it matches none of this program's commands", |(_, cause)| cause)))
    }

    /// Removes only `noted`: the note's author may have skipped commands around it that this copy has applied.
    fn settle(&mut self, noted: &Range<u64>) {
        let first = self.unnoted.partition_point(|run| run.end <= noted.start);
        let end = self.unnoted.partition_point(|run| run.start < noted.end);
        if first < end {
            let around = [noted.end..self.unnoted[end - 1].end, self.unnoted[first].start..noted.start];
            self.unnoted.drain(first..end);
            around.into_iter().filter(|run| !run.is_empty()).for_each(|run| self.unnoted.insert(first, run));
        }
    }
}

/// Adds `offset` to the last run, unless a record of the other sort, at `other`, came after that run.
fn extend(runs: &mut VecDeque<Range<u64>>, offset: u64, other: Option<u64>) {
    match runs.back_mut() {
        Some(last) if other < Some(last.start) => last.end = offset + 1,
        _ => {
            if runs.len() == RUNS_MAX {
                runs.pop_front();
            }
            runs.push_back(offset..offset + 1);
        }
    }
}
