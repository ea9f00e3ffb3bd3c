//! Finds the records that a newer record of the same key supersedes. Pure.
//!
//! A bounded map holds each key's newest offset. When it is full, the caller rereads the older records, which marks the
//! superseded ones in a bitmap, and clears the map. So more keys cost reads, but hardly memory, and no extra writes.

use balsa_batch::StoredRecord;
use balsa_common::ids::Offset;
use balsa_common::limits::COMPACTION_KEYS_MAX;
use roaring::RoaringTreemap;
use std::collections::BTreeMap;

/// 128 bits of a cryptographic hash: nobody can construct a key that supersedes a given one.
type KeyHash = [u64; 2];

#[derive(Default)]
pub(super) struct KeyIndex {
    /// The newest record of each key, and its size.
    newest: BTreeMap<KeyHash, (Offset, u32)>,
    marked: RoaringTreemap,
    /// The size of the added records that are not known to be superseded.
    pub live_bytes: u64,
    /// The size of all added records without compression.
    pub uncompressed_bytes: u64,
}

fn hash(key: &[u8]) -> KeyHash {
    let hash = blake3::hash(key);
    let (words, _) = hash.as_bytes().as_chunks();
    [words[0], words[1]].map(u64::from_le_bytes)
}

impl KeyIndex {
    /// Records must be added in the order of their offsets.
    pub fn add(&mut self, record: &StoredRecord<'_>, bytes: u32) {
        let replaced = record.key.and_then(|key| self.newest.insert(hash(key), (record.offset, bytes)));
        self.uncompressed_bytes += record.bytes() as u64;
        self.live_bytes += u64::from(bytes);
        self.live_bytes = self.live_bytes.saturating_sub(replaced.map_or(0, |(_, bytes)| bytes.into()));
    }

    pub fn is_full(&self) -> bool {
        self.newest.len() >= COMPACTION_KEYS_MAX
    }

    /// Remembers beyond [`KeyIndex::clear`] that a record is superseded. Returns whether that is new.
    pub fn mark(&mut self, record: &StoredRecord<'_>) -> bool {
        self.is_superseded(record) && self.marked.insert(record.offset.0)
    }

    pub fn clear(&mut self) {
        self.newest.clear();
    }

    pub(crate) fn is_superseded(&self, record: &StoredRecord<'_>) -> bool {
        let has_newer = |key| self.newest.get(&hash(key)).is_some_and(|(newest, _)| *newest > record.offset);
        self.marked.contains(record.offset.0) || record.key.is_some_and(has_newer)
    }
}
