//! Checks the committed state of the compacted partition whenever a pass or a trim changes it.
//!
//! The model decodes the pieces from the committed entries, and notes when each record is removed. Ages are in log time.
//! A pending change of settings may or may not apply; an acknowledged change must.

use super::super::recovery::Record;
use super::table::{newest_offsets, Reading};
use crate::rule::{self, Rule};
use balsa::common::limits::COMPACTION_SMALL_BYTES;
use balsa::ids::{LogIndex, Offset};
use balsa::state::catalog::Cleanup;
use balsa::state::partition::{Compaction, PartitionView};
use balsa::storage::segments::Frame;
use bytes::Bytes;
use std::collections::BTreeMap;

/// What the settings permit a leader to remove.
#[derive(Clone, Copy, Debug)]
pub struct Permitted {
    pub compacts: bool,
    pub deletes: bool,
    pub lag_ms_min: u64,
    pub delete_retention_ms: u64,
}

impl From<Cleanup> for Permitted {
    fn from(Cleanup { compacts, deletes, lag_ms_min, delete_retention_ms, .. }: Cleanup) -> Permitted {
        Permitted { compacts, deletes, lag_ms_min, delete_retention_ms }
    }
}

impl Permitted {
    /// Also permits what the other settings do.
    pub fn widen(&mut self, other: Permitted) {
        self.compacts |= other.compacts;
        self.deletes |= other.deletes;
        self.lag_ms_min = self.lag_ms_min.min(other.lag_ms_min);
        self.delete_retention_ms = self.delete_retention_ms.min(other.delete_retention_ms);
    }
}

/// See the module's text.
pub struct Model {
    /// By the last acknowledged settings, or any that the catalog has had since.
    pub permitted: Permitted,
    retention_ms: Option<u64>,
    /// Of the last entry that was checked.
    index: u64,
    pub start: u64,
    /// The entries of the current pieces, by index.
    entries: BTreeMap<u64, Bytes>,
    /// When compaction removed a record, by offset.
    pub removed_ms: BTreeMap<u64, u64>,
    /// The end offset and size of each piece that cannot be deleted yet, by index.
    stored: BTreeMap<LogIndex, (Offset, u64)>,
    table_bytes_max: u64,
}

impl Model {
    pub fn new(permitted: Permitted, retention_ms: Option<u64>) -> Model {
        let (entries, removed_ms, stored) = Default::default();
        Model { permitted, retention_ms, index: 0, start: 0, entries, removed_ms, stored, table_bytes_max: 0 }
    }

    /// A replica has applied these frames. `view` is the committed state, and clients have asked for trims up to `trimmed`.
    pub fn observe(
        &mut self,
        frames: &[Frame],
        view: &PartitionView,
        raw: &[Record],
        trimmed: u64,
    ) -> Result<(), (Rule, String)> {
        let new = &frames[frames.partition_point(|frame| frame.index.0 <= self.index)..];
        let Some(last) = new.last() else { return Ok(()) };
        self.index = last.index.0;
        let commands = new.iter().filter(|frame| frame.items.iter().any(|item| item.batch_at.is_none()));
        let known = self.entries.len();
        self.entries.extend(commands.map(|frame| (frame.index.0, frame.data.clone())));
        let now_ms = last.timestamp.0;
        let checked = self.check_start(view.start.0, raw, trimmed, now_ms).and_then(|()| match &view.compaction {
            Some(compaction) if self.entries.len() > known => {
                self.check_pieces(compaction, raw, now_ms).and_then(|()| self.check_copies(compaction, view))
            }
            _ => Ok(()),
        });
        checked.map_err(|(rule, what)| (rule, format!("at entry {}, group {} {what}", last.index, view.group)))
    }

    fn check_start(&mut self, start: u64, raw: &[Record], trimmed: u64, now_ms: u64) -> Result<(), (Rule, String)> {
        let before = std::mem::replace(&mut self.start, start).max(trimmed);
        let retention_ms = self.retention_ms.filter(|_| self.permitted.deletes);
        // Removed records count too: a consumer's offset may be among them.
        let Some(last) = (before..start).next_back() else { return Ok(()) };
        let age_ms = now_ms.saturating_sub(raw[last as usize].time_ms);
        if retention_ms.is_none_or(|retention_ms| age_ms < retention_ms) {
            let what = format!("trims offset {last} after {age_ms} ms; its retention is {retention_ms:?}");
            return Err((rule::RETENTION, what));
        }
        Ok(())
    }

    fn check_pieces(&mut self, compaction: &Compaction, raw: &[Record], now_ms: u64) -> Result<(), (Rule, String)> {
        let (pieces, wrong) = (compaction.pieces(), |what: String| (rule::TABLE_KEPT, what));
        self.entries.retain(|index, _| pieces.iter().any(|piece| piece.index.0 == *index));
        let mut kept = Reading::of_pieces(pieces, &self.entries).map_err(wrong)?;
        kept.next = compaction.clean.0;
        kept.check(raw, self.start).map_err(wrong)?;
        if let Some(back) = self.removed_ms.range(self.start..).find(|(offset, _)| kept.has(**offset)) {
            return Err(wrong(format!("has offset {} again", back.0)));
        }
        let newest = newest_offsets(raw);
        for offset in kept.gaps(self.start) {
            if !self.removed_ms.contains_key(&offset) {
                let record = &raw[offset as usize];
                self.check_removal(record, compaction.horizon.0, now_ms)?;
                if record.content.key.is_some_and(|key| newest[&key] == offset) {
                    self.check_tombstone(record, raw, compaction.horizon.0, now_ms)?;
                }
                self.removed_ms.insert(offset, now_ms);
            }
        }
        let through = compaction.last.as_ref().map_or(0, |last| last.through.0 as usize);
        kept.check_compacted(&raw[..through], self.start).map_err(|what| (rule::PASS_COMPLETE, what))
    }

    fn check_copies(&mut self, compaction: &Compaction, view: &PartitionView) -> Result<(), (Rule, String)> {
        for piece in compaction.pieces() {
            self.stored.entry(piece.index).or_insert((compaction.written_at, piece.bytes.into()));
        }
        self.stored.retain(|index, (tail, _)| !view.needed().is_after(*index, *tail));
        self.table_bytes_max = self.table_bytes_max.max(compaction.bytes());
        let (stored, table) = (self.stored.values().map(|(_, bytes)| bytes).sum::<u64>(), self.table_bytes_max);
        if stored > 3 * table + COMPACTION_SMALL_BYTES {
            return Err((
                rule::TABLE_BOUNDED,
                format!("needs {stored} bytes of pieces for a table of at most {table}"),
            ));
        }
        Ok(())
    }

    fn check_removal(&self, record: &Record, horizon: u64, now_ms: u64) -> Result<(), (Rule, String)> {
        let (permitted, age_ms) = (self.permitted, now_ms.saturating_sub(record.time_ms));
        // A lag that is raised after a tombstone's first pass does not postpone its expiry.
        let has_expired = record.content.value.is_none() && record.offset < horizon;
        if !permitted.compacts || (age_ms < permitted.lag_ms_min && !has_expired) {
            let what = format!("removes offset {} after {age_ms} ms, under {permitted:?}", record.offset);
            return Err((rule::COMPACTED_EARLY, what));
        }
        Ok(())
    }

    /// A reader that has just taken an older value has `delete.retention.ms` to reach the tombstone.
    fn check_tombstone(
        &self,
        record: &Record,
        raw: &[Record],
        horizon: u64,
        now_ms: u64,
    ) -> Result<(), (Rule, String)> {
        let older =
            self.removed_ms.iter().filter(|(offset, _)| raw[**offset as usize].content.key == record.content.key);
        let age_ms = now_ms.saturating_sub(older.map(|(_, time_ms)| *time_ms).max().unwrap_or(record.time_ms));
        if age_ms < self.permitted.delete_retention_ms || record.offset >= horizon {
            let (offset, permitted) = (record.offset, self.permitted);
            let what = format!(
                "removes the tombstone at {offset} {age_ms} ms after its key's older records, with the horizon at \
                 {horizon}, under {permitted:?}"
            );
            return Err((rule::COMPACTED_EARLY, what));
        }
        Ok(())
    }
}
