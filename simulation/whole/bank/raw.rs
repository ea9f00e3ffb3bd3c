//! The bank's raw logs, as replicas applied them. A record's outcome is that of its producer's next marker, so these
//! rules do not depend on the aborts or the stable offset that the code under test keeps.

use super::super::compacted::table::Reading;
use super::super::recovery::Record;
use super::super::stage::Kept;
use balsa::batch::{self, BatchHeader};
use balsa::ids::GroupId;
use std::collections::{BTreeMap, BTreeSet};

pub const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// What a record is to a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Plain,
    Leg { producer: i64 },
    Marker { producer: i64, commits: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    Open { producer: i64 },
    Committed,
    Aborted,
    Marker,
}

impl Part {
    pub fn of(batch: &bytes::Bytes) -> Part {
        match BatchHeader::decode(batch) {
            Some(header) if header.attributes & CONTROL != 0 => {
                let commits = batch::records(batch).any(|record| record.key.is_some_and(|key| key.ends_with(&[1])));
                Part::Marker { producer: header.producer_id, commits }
            }
            Some(header) if header.attributes & TRANSACTIONAL != 0 => Part::Leg { producer: header.producer_id },
            _ => Part::Plain,
        }
    }
}

/// By offset.
pub fn fates(raw: &[Record]) -> Vec<Fate> {
    let mut next_markers = BTreeMap::new();
    let fate = |record: &Record| match record.part {
        Part::Plain => Fate::Committed,
        Part::Leg { producer } => next_markers.get(&producer).copied().unwrap_or(Fate::Open { producer }),
        Part::Marker { producer, commits } => {
            next_markers.insert(producer, if commits { Fate::Committed } else { Fate::Aborted });
            Fate::Marker
        }
    };
    let mut fates: Vec<Fate> = raw.iter().rev().map(fate).collect();
    fates.reverse();
    fates
}

/// The first offset from `start` on whose transaction is open, or else the tail.
pub fn stable(raw: &[Record], start: u64) -> u64 {
    let open = (0..).zip(fates(raw)).find(|(offset, fate)| *offset >= start && matches!(fate, Fate::Open { .. }));
    open.map_or(raw.len() as u64, |(offset, _)| offset)
}

/// Every marker agrees with the book, and no leg is committed twice.
pub fn audit(kept: &mut Kept) -> Result<(), String> {
    let mut committed = BTreeSet::new();
    for at in 0..kept.bank.logs.len() {
        let raw = kept.ledger.of(GroupId(kept.bank.logs[at].group));
        for (record, fate) in raw.iter().zip(fates(raw)) {
            let leg = record.content.timestamp;
            let agrees = match fate {
                Fate::Committed if !committed.insert(leg) => Err(format!("leg {leg} is committed twice")),
                Fate::Committed | Fate::Aborted => kept.bank.transfer(leg).witness(fate == Fate::Committed, "a marker"),
                Fate::Open { .. } | Fate::Marker => Ok(()),
            };
            agrees.map_err(|what| format!("offset {} of the bank's log {at}: {what}", record.offset))?;
        }
    }
    Ok(())
}

/// The reader has only committed records. From `start` on, it lacks none that compaction has to keep.
pub fn check(reading: &Reading, raw: &[Record], start: u64, is_compacted: bool) -> Result<(), String> {
    reading.check_records(raw)?;
    let fates = fates(raw);
    if let Some(seen) = reading.records.iter().find(|seen| fates[seen.offset as usize] != Fate::Committed) {
        return Err(format!("has offset {}, which is {:?}", seen.offset, fates[seen.offset as usize]));
    }
    for offset in reading.gaps(start).map(|offset| offset as usize) {
        let replaces =
            |later: usize| fates[later] == Fate::Committed && raw[later].content.key == raw[offset].content.key;
        let is_revived = || {
            let mut earlier = reading.records.iter().map(|seen| seen.offset as usize).filter(|at| *at < offset);
            earlier.any(|at| raw[at].content.key == raw[offset].content.key)
        };
        match fates[offset] {
            Fate::Aborted | Fate::Marker => {}
            // A tombstone expires, but never before the records that it deletes.
            Fate::Committed if is_compacted && raw[offset].content.value.is_none() && !is_revived() => {}
            Fate::Committed if is_compacted && (offset + 1..raw.len()).any(replaces) => {}
            fate => return Err(format!("passes offset {offset}, which is {fate:?}")),
        }
    }
    Ok(())
}
