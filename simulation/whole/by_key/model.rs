//! What a key was at each moment. A moment is a length of its partition's raw history, so an operation is linearizable if its
//! result is right at one moment between its beginning and its end.

use super::super::bank::raw::{fates, Fate};
use super::super::clients::Client;
use super::super::recovery::Record;
use super::Key;
use crate::rules::kept::digest_of;
use balsa::ids::{GroupId, KeyVersion};

pub struct Model {
    raw: Vec<Record>,
    key: u64,
    /// Earlier records may have been trimmed.
    trimmed: u64,
    pub time_ms: u64,
}

/// The present moment.
pub fn moment(client: &Client, key: &Key) -> usize {
    client.shared.stage.lock().ledger.of(GroupId(key.log.group)).len()
}

pub fn parse(version: &str) -> KeyVersion {
    version.parse().expect("a node writes versions that it can read")
}

impl Model {
    pub fn now(client: &Client, key: &Key) -> Model {
        let (kept, group) = (client.shared.stage.lock(), GroupId(key.log.group));
        let trims = kept.history.trims.iter().filter(|trim| trim.partition == key.log.key);
        Model {
            raw: kept.ledger.of(group).to_vec(),
            key: digest_of(0, &key.name),
            trimmed: trims.map(|trim| trim.offset).max().unwrap_or_default(),
            time_ms: kept.ledger.time_of(group).0,
        }
    }

    /// The key's records at a moment, oldest first.
    fn records(&self, moment: usize) -> impl DoubleEndedIterator<Item = (&Record, Fate)> {
        let raw = &self.raw[..moment];
        raw.iter().zip(fates(raw)).filter(|(record, _)| record.content.key == Some(self.key))
    }

    fn committed(&self, moment: usize) -> impl DoubleEndedIterator<Item = &Record> {
        self.records(moment).filter(|(_, fate)| *fate == Fate::Committed).map(|(record, _)| record)
    }

    /// Whether the key had this version at a moment. `None`: it was absent.
    pub fn had(&self, version: Option<KeyVersion>, moment: usize) -> bool {
        match (self.committed(moment).next_back().filter(|newest| newest.content.value.is_some()), version) {
            (Some(newest), Some(version)) => (newest.offset, newest.time_ms) == (version.offset.0, version.time.0),
            (Some(newest), None) => newest.offset < self.trimmed,
            (None, version) => version.is_none(),
        }
    }

    pub fn had_since(&self, version: Option<KeyVersion>, began: usize) -> bool {
        (began..=self.raw.len()).any(|moment| self.had(version, moment))
    }

    /// Whether an open transaction could still replace the key's newest record at a moment.
    pub fn was_in_transaction(&self, moment: usize) -> bool {
        let newest = self.records(moment).rfind(|(_, fate)| *fate != Fate::Aborted);
        newest.is_some_and(|(record, fate)| matches!(fate, Fate::Open { .. }) && record.offset >= self.trimmed)
    }

    /// The offset of a record from before a moment, of any key, whose transaction is still open.
    pub fn still_open_from(&self, moment: usize) -> Option<usize> {
        let fates = fates(&self.raw);
        (self.trimmed as usize..moment).find(|offset| matches!(fates[*offset], Fate::Open { .. }))
    }

    /// Whether these offsets were the key's history at some moment. Compaction leaves only the newest value.
    pub fn had_history_since(&self, offsets: &[u64], began: usize, is_compacted: bool) -> bool {
        (began..=self.raw.len()).any(|moment| {
            let all = Vec::from_iter(self.committed(moment));
            let is_newest_value = |record: &Record| Some(&record) == all.last() && record.content.value.is_some();
            let must_stay =
                |record: &Record| record.offset >= self.trimmed && (!is_compacted || is_newest_value(record));
            let expected = all.iter().filter(|record| must_stay(record) || offsets.contains(&record.offset));
            expected.map(|record| &record.offset).eq(offsets)
        })
    }

    /// Where the record with this number is.
    pub fn offsets_of(&self, number: u64) -> Vec<u64> {
        let copies = self.raw.iter().filter(|it| it.content.key == Some(self.key) && it.content.timestamp == number);
        copies.map(|record| record.offset).collect()
    }
}
