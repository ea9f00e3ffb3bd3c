//! Compares the replicas of one log, range by range, and finds the first record that differs. It queries replicas
//! through a callback and does no network IO.
//!
//! Replicas delete their oldest entries at different times, so each joins the comparison where its log begins. If
//! checksums differ, the range is bisected down to one entry. After that entry, a replica is compared only with those
//! that matched it. Each difference is thus reported once, and later damage is still found.
//!
//! A replica may lack only trimmed entries. One that is catching up may not know the latest trim, so the highest start
//! offset of all replicas applies. The same holds for the oldest entry that contains compacted records.

use super::{Finding, VerifiedReplica, VerifyFinding};
use balsa_common::ids::{Digest, LogIndex, NodeId, Offset};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;

/// The entries behind `after` through `through`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stretch {
    pub after: LogIndex,
    pub through: LogIndex,
}

/// What a log amounts to behind some entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct ChainPoint {
    pub tail: Offset,
    pub chain: Digest,
}

/// What a stretch amounts to. Equal on all replicas that hold the same there.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Sum {
    /// The last entry that was verified; the one before the stretch if none was.
    pub through: LogIndex,
    /// The tail before it.
    pub from: Offset,
    pub end: ChainPoint,
    pub results: Digest,
    /// A number for the contents of each record, if the stretch is a single entry.
    pub records: Vec<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Answer {
    /// The entries that the replica keeps.
    pub kept: Range<LogIndex>,
    /// The tail before them, and where the log starts, as far as the replica has heard.
    pub first: Option<Offset>,
    pub start: Option<Offset>,
    /// No earlier entry holds compacted records that are still needed.
    pub needed_index: Option<LogIndex>,
    pub sum: Sum,
    pub bytes: u64,
    /// The damage after the last entry, and the entry after which verification can resume.
    pub damage: Option<(String, Option<LogIndex>)>,
}

/// One replica.
struct Side {
    told: VerifiedReplica,
    /// The entry before the first one that it can show.
    begins: LogIndex,
    /// The summary of its log at the last verified entry. The next range must continue from it.
    place: Option<ChainPoint>,
    /// Those of the same number hold the same, as far as they were compared.
    class: usize,
}

/// The replicas of one log.
pub(super) struct Comparison {
    sides: Vec<Side>,
    /// Everything through here is compared.
    after: LogIndex,
    /// The tail there.
    offset: Offset,
    /// The last entry that shall be compared.
    end: LogIndex,
    /// There is a difference behind `after`, at this entry or before it.
    differs_by: Option<LogIndex>,
    /// The next stretch ends here: not all could go further.
    cut: Option<LogIndex>,
    classes: usize,
    bytes: u64,
}

impl Side {
    fn is_out(&self) -> bool {
        self.told.skipped.is_some()
    }

    /// It has nothing to show right behind `after`.
    fn stuck(&mut self, after: LogIndex, offset: Offset, answer: &Answer) {
        let kept_behind = before(answer.kept.start);
        match &answer.damage {
            Some((what, next)) => {
                let index = after.next();
                if self.told.findings.last().is_none_or(|last| last.index != index) {
                    let what = Finding::Damaged { reason: what.clone() };
                    self.told.findings.push(VerifyFinding { offset, index, what });
                }
                // A segment that does not continue its predecessor may still be intact.
                let is_known = self.place.take().is_some();
                match next.filter(|next| *next > after || is_known) {
                    Some(next) => self.begins = next,
                    None => self.told.skipped = Some(format!("records after the damage at {offset} were not compared")),
                }
            }
            None if kept_behind > after => (self.begins, self.place) = (kept_behind, None),
            None => self.told.skipped = Some(format!("it has not yet replicated past offset {offset}")),
        }
    }
}

fn before(index: LogIndex) -> LogIndex {
    LogIndex(index.0.saturating_sub(1))
}

impl Comparison {
    /// Asks the replicas on these nodes what they keep. All that they have by then will be compared.
    pub async fn begin<F>(nodes: &[NodeId], ask: &impl Fn(NodeId, Stretch, Option<ChainPoint>) -> F) -> Comparison
    where
        F: Future<Output = Result<Answer, String>>,
    {
        let nothing = Stretch { after: LogIndex::ZERO, through: LogIndex::ZERO };
        let answers = join_all(nodes.iter().map(|node| ask(*node, nothing, None))).await;
        let (mut sides, mut end) = (Vec::new(), LogIndex::ZERO);
        let starts: Vec<Offset> = answers.iter().flatten().filter_map(|answer| answer.start).collect();
        let start = starts.iter().max().copied().filter(|_| starts.len() > nodes.len() / 2);
        let needed_index = start.and(answers.iter().flatten().filter_map(|answer| answer.needed_index).max());
        for (node, answer) in nodes.iter().zip(answers) {
            let is_compacted = answer.as_ref().is_ok_and(|answer| answer.needed_index.is_some());
            let (kept, first, skipped) = match answer {
                Ok(answer) => (answer.kept, answer.first, None),
                Err(reason) => (LogIndex::ZERO..LogIndex::ZERO, None, Some(reason)),
            };
            end = end.max(before(kept.end));
            let missing = start.zip(first).filter(|(start, first)| first > start);
            let missing = missing.map(|(offset, end)| VerifyFinding {
                offset,
                index: before(kept.start),
                what: Finding::Missing { end },
            });
            let compacted = needed_index.filter(|needed| *needed < kept.start).map(|index| VerifyFinding {
                offset: Offset::ZERO,
                index,
                what: Finding::MissingCompacted { end: kept.start },
            });
            let findings = compacted.into_iter().chain(missing).collect();
            let told = VerifiedReplica { node: *node, offsets: None, is_compacted, findings, skipped };
            sides.push(Side { told, begins: before(kept.start), place: None, class: 0 });
        }
        let begins = sides.iter().filter(|side| !side.is_out()).map(|side| side.begins);
        let (after, offset) = (begins.min().unwrap_or_default(), Offset::default());
        Comparison { sides, after, offset, end, differs_by: None, cut: None, classes: 1, bytes: 0 }
    }

    /// Everything before this offset is compared.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Bytes that the replicas have read, all together.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn into_replicas(self) -> Vec<VerifiedReplica> {
        self.sides.into_iter().map(|side| side.told).collect()
    }

    /// Compares the next stretch. False once nothing is left.
    pub async fn step<F>(&mut self, ask: &impl Fn(NodeId, Stretch, Option<ChainPoint>) -> F) -> bool
    where
        F: Future<Output = Result<Answer, String>>,
    {
        let there = || self.sides.iter().enumerate().filter(|(_, side)| !side.is_out());
        let joins = there().map(|(_, side)| side.begins).filter(|begins| *begins > self.after).min();
        let present: Vec<usize> = there().filter(|(_, side)| side.begins <= self.after).map(|(at, _)| at).collect();
        if self.after >= self.end || (present.is_empty() && joins.is_none()) {
            return false;
        }
        if let (true, Some(joins)) = (present.is_empty(), joins) {
            self.after = joins;
            return true;
        }
        let half = self.differs_by.map(|by| LogIndex(self.after.0 + ((by.0 - self.after.0) / 2).max(1)));
        let ends = [joins, half, self.cut.take()].into_iter().flatten();
        let stretch = Stretch { after: self.after, through: ends.fold(self.end, LogIndex::min) };
        let asked = present.iter().map(|at| &self.sides[*at]).map(|side| ask(side.told.node, stretch, side.place));
        let answers = join_all(asked).await;
        let begins = answers.iter().flatten().map(|answer| answer.sum.from);
        self.offset = begins.fold(self.offset, Offset::max);
        let mut sums = BTreeMap::new();
        for (at, answer) in present.into_iter().zip(answers) {
            match answer {
                Err(reason) => self.sides[at].told.skipped = Some(reason),
                Ok(answer) => {
                    self.bytes += answer.bytes;
                    match answer.sum.through > self.after {
                        true => drop(sums.insert(at, answer.sum)),
                        false => self.sides[at].stuck(self.after, self.offset, &answer),
                    }
                }
            }
        }
        let Some(through) = sums.values().map(|sum| sum.through).min() else { return true };
        match sums.values().all(|sum| sum.through == through) {
            true => self.compare(through, sums),
            false => self.cut = Some(through),
        }
        true
    }

    /// Holds the sums of one stretch against each other.
    fn compare(&mut self, through: LogIndex, sums: BTreeMap<usize, Sum>) {
        let mut classes: BTreeMap<usize, BTreeMap<&Sum, Vec<usize>>> = BTreeMap::new();
        for (at, sum) in &sums {
            classes.entry(self.sides[*at].class).or_default().entry(sum).or_default().push(*at);
        }
        let differing: Vec<_> = classes.into_values().filter(|sums| sums.len() > 1).collect();
        if !differing.is_empty() && through > self.after.next() {
            self.differs_by = Some(through);
            return;
        }
        for sums in differing {
            self.split(through, &sums);
        }
        for (at, sum) in &sums {
            let (side, tail) = (&mut self.sides[*at], sum.end.tail);
            side.told.offsets.get_or_insert(sum.from..tail).end = tail;
            side.place = Some(sum.end);
            self.offset = tail;
        }
        self.after = through;
        self.differs_by = self.differs_by.filter(|by| *by > through);
    }

    /// Replicas that held the same so far differ in one entry. What most of them hold is taken for right; where there
    /// is no such majority, all are told to differ.
    fn split(&mut self, index: LogIndex, sums: &BTreeMap<&Sum, Vec<usize>>) {
        let most = sums.values().map(Vec::len).max().unwrap_or_default();
        let mut largest = sums.iter().filter(|(_, sides)| sides.len() == most).map(|(sum, _)| *sum);
        let right = largest.next().filter(|_| largest.next().is_none());
        for (sum, sides) in sums.iter().filter(|(sum, _)| Some(**sum) != right) {
            let others = sums.iter().filter(|(other, _)| right.map_or(*other != sum, |right| **other == right));
            let offset = others.clone().map(|(other, _)| first_difference(sum, other)).min().unwrap_or_default();
            let others = others.flat_map(|(_, sides)| sides).map(|at| self.sides[*at].told.node);
            let what = Finding::Differs { others: others.collect() };
            for at in sides {
                self.sides[*at].told.findings.push(VerifyFinding { offset, index, what: what.clone() });
                self.sides[*at].class = self.classes;
            }
            self.classes += 1;
        }
    }
}

/// The first offset at which two entries differ.
fn first_difference(one: &Sum, other: &Sum) -> Offset {
    let same = one.records.iter().zip(&other.records).take_while(|(one, other)| one == other).count();
    let in_records = same < one.records.len().max(other.records.len());
    one.from.min(other.from).plus(if in_records { same as u64 } else { 0 })
}

#[cfg(test)]
mod tests;
