//! Every record that a replica was observed to apply, which includes all acknowledged records.

use super::super::bank::raw::Part;
use super::super::clients::stubs;
use super::super::compacted::batches::{self, Content};
use balsa::batch;
use balsa::common::results::CommandResult;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, TimestampMs};
use balsa::storage::segments::Frame;
use std::collections::BTreeMap;

/// A record, with the entry that holds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record {
    pub offset: u64,
    pub payload: u64,
    pub content: Content,
    pub part: Part,
    pub index: u64,
    pub term: u64,
    pub time_ms: u64,
}

/// Invariant: a record's offset is its place in its group's list.
#[derive(Clone, Default)]
pub struct Ledger {
    records: BTreeMap<GroupId, Vec<Record>>,
    times: BTreeMap<GroupId, TimestampMs>,
}

impl Ledger {
    pub fn observe(&mut self, group: GroupId, observed: &Observed<'_>) {
        let Observed::Taken { effects, .. } = observed else { return };
        if let Some(last) = effects.frames.last() {
            self.times.insert(group, self.time_of(group).max(last.timestamp));
        }
        for frame in effects.frames.iter().filter(|frame| frame.items.iter().any(|item| item.batch_at.is_some())) {
            let known = self.records.entry(group).or_default();
            if known.last().is_some_and(|last| last.index >= frame.index.0) {
                continue;
            }
            for record in records_of(frame) {
                if record.offset == known.len() as u64 {
                    known.push(record);
                }
            }
        }
    }

    pub fn of(&self, group: GroupId) -> &[Record] {
        self.records.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The log time of the newest applied entry.
    pub fn time_of(&self, group: GroupId) -> TimestampMs {
        self.times.get(&group).copied().unwrap_or(TimestampMs::ZERO)
    }

    pub fn tails(&self) -> BTreeMap<GroupId, u64> {
        self.records.iter().map(|(group, records)| (*group, records.len() as u64)).collect()
    }
}

pub fn records_of(frame: &Frame) -> Vec<Record> {
    let (index, term, time_ms) = (frame.index.0, frame.term.0, frame.timestamp.0);
    let mut records = Vec::new();
    for item in &frame.items {
        let (CommandResult::Appended { offset, .. }, Some(at)) = (item.result, item.batch_at) else { continue };
        let batch = batch::split(&frame.data.slice(at as usize..)).next().unwrap_or_default();
        let part = Part::of(&batch);
        for (offset, record) in (offset.0..).zip(batches::records(&batch)) {
            let payload = stubs::number_of(record.value.as_deref());
            records.push(Record { offset, payload, content: record.into(), part, index, term, time_ms });
        }
    }
    records
}
