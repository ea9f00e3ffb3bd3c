//! The rule for a reader of a compacted partition: it sees appended records in ascending order, and ends with the table
//! of the raw history.

use super::super::recovery::Record;
use super::batches::{self, Content};
use balsa::batch::BatchHeader;
use balsa::state::partition::Piece;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// A record that was read. Not every protocol reports its term and log time.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub offset: u64,
    pub content: Content,
    pub term: Option<u64>,
    pub time_ms: Option<u64>,
}

impl From<&Record> for Seen {
    fn from(record: &Record) -> Seen {
        Seen { offset: record.offset, content: record.content, term: Some(record.term), time_ms: Some(record.time_ms) }
    }
}

/// One read from the start.
#[derive(Default)]
pub struct Reading {
    pub records: Vec<Seen>,
    /// The offset at which the reader would continue.
    pub next: u64,
    /// The read may have outlasted `delete.retention.ms`.
    pub may_miss_tombstones: bool,
    /// Offsets that a data-loss report names.
    pub lost: Range<u64>,
    malformed: Option<BatchHeader>,
}

impl Reading {
    /// Adds a batch's records from an offset on.
    pub fn add_batch(&mut self, batch: &Bytes, time_ms: Option<u64>, from: u64) {
        let (header, mut offsets) = (BatchHeader::decode(batch).expect("it is a batch"), Vec::new());
        for record in batches::records(batch) {
            let (offset, term) = (record.offset.0, Some(header.leader_epoch as u64));
            offsets.push(offset as i64);
            if offset >= from {
                self.records.push(Seen { offset, content: record.into(), term, time_ms });
                self.next = offset + 1;
            }
        }
        if !batches::is_well_formed(batch, &offsets) {
            self.malformed = Some(header);
        }
    }

    /// Reads pieces from their entries, which are given by index.
    pub fn of_pieces(pieces: &[Piece], entries: &BTreeMap<u64, Bytes>) -> Result<Reading, String> {
        let mut reading = Reading::default();
        for piece in pieces {
            let batches = entries.get(&piece.index.0).and_then(|entry| piece.batches(entry));
            for batch in batches.ok_or_else(|| format!("lacks the entry of {piece:?}"))? {
                reading.add_batch(&batch.batch, Some(batch.timestamp.0), piece.first.0);
            }
        }
        Ok(reading)
    }

    pub fn has(&self, offset: u64) -> bool {
        self.records.binary_search_by_key(&offset, |seen| seen.offset).is_ok()
    }

    /// The offsets from `start` on that the reader has passed without a record.
    pub fn gaps(&self, start: u64) -> impl Iterator<Item = u64> + '_ {
        (start..self.next).filter(|offset| !self.has(*offset))
    }

    /// Checks the read against a raw history, which may be trimmed below `start`.
    pub fn check(&self, raw: &[Record], start: u64) -> Result<(), String> {
        self.check_records(raw)?;
        let newest = newest_offsets(raw);
        let untrimmed = self.records.iter().filter(|seen| seen.offset >= start);
        let table: BTreeMap<_, _> = untrimmed.map(|seen| (seen.content.key, seen)).collect();
        for offset in self.gaps(start).filter(|offset| !self.lost.contains(offset)) {
            let content = raw[offset as usize].content;
            let key = content.key.ok_or_else(|| format!("lacks offset {offset}, which has no key"))?;
            if newest[&key] > offset {
                continue;
            }
            if content.value.is_some() {
                return Err(format!("lacks offset {offset}, the newest value of its key"));
            }
            let deleted = table.get(&content.key).filter(|seen| seen.content.value.is_some());
            if let Some(deleted) = deleted.filter(|_| !self.may_miss_tombstones) {
                return Err(format!("has the value at {}, and lacks its tombstone at {offset}", deleted.offset));
            }
        }
        Ok(())
    }

    pub fn check_records(&self, raw: &[Record]) -> Result<(), String> {
        if let Some(header) = self.malformed {
            return Err(format!("has a batch that does not match its header: {header:?}"));
        }
        if let Some(pair) = self.records.windows(2).find(|pair| pair[0].offset >= pair[1].offset) {
            return Err(format!("has offset {} after {}", pair[1].offset, pair[0].offset));
        }
        if self.next > raw.len() as u64 {
            return Err(format!("continues at {}, but the log ends at {}", self.next, raw.len()));
        }
        for seen in &self.records {
            let appended = raw.get(seen.offset as usize);
            let is_same = appended.is_some_and(|appended| {
                seen.content == appended.content
                    && seen.term.is_none_or(|term| term == appended.term)
                    && seen.time_ms.is_none_or(|time_ms| time_ms == appended.time_ms)
            });
            if !is_same {
                return Err(format!("has {seen:?}, but {appended:?} was appended"));
            }
        }
        Ok(())
    }

    /// Checks that no record from `start` on is left that a later one in `raw` replaces.
    pub fn check_compacted(&self, raw: &[Record], start: u64) -> Result<(), String> {
        let newest = newest_offsets(raw);
        for seen in self.records.iter().filter(|seen| seen.offset >= start) {
            let newer = seen.content.key.and_then(|key| newest.get(&key)).filter(|newer| **newer > seen.offset);
            if let Some(newer) = newer.filter(|newer| !self.lost.contains(*newer)) {
                return Err(format!("still has offset {}, which {newer} replaces", seen.offset));
            }
        }
        Ok(())
    }
}

/// The offset of each key's newest record.
pub fn newest_offsets(raw: &[Record]) -> BTreeMap<u64, u64> {
    raw.iter().filter_map(|record| Some((record.content.key?, record.offset))).collect()
}
