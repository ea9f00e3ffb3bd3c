//! Applies records to a view's entries, and buffers the changes until they are written.

use super::store::{hash, Entry, Span, State, Store, Stored};
use super::{Change, Fold, ViewError};
use crate::subscription::Received;
use crate::{Bookmark, Chunk};
use balsa_batch::Record;
use balsa_common::ids::{Offset, TimestampMs};
use bytes::Bytes;
use std::collections::HashMap;

/// Records that are written together.
const RECORDS_PER_WRITE: usize = 100_000;
/// Or those of this many keys. `sled` frees no memory within a batch, so larger ones are slower.
const KEYS_PER_WRITE: usize = 2_000;
/// Or so many bytes of them.
const BYTES_PER_WRITE: usize = 16 << 20;

/// An entry that changed since the last write.
struct Touched {
    /// What was written before, as part of the digest; and whether it counted as an entry.
    written: (u128, bool),
    now: Stored,
}

/// Records are applied here, and written together.
pub(super) struct Table<F> {
    fold: F,
    store: Store,
    touched: HashMap<Bytes, Touched>,
    state: State,
    /// Applied and not written, with the bytes of their batches, which stay in memory as long.
    records: usize,
    bytes: usize,
    /// How many gaps it has passed.
    pub gaps: u64,
}

impl<F: Fold> Table<F> {
    pub fn new(store: Store, fold: F) -> Table<F> {
        Table { state: store.state.clone(), store, fold, touched: HashMap::new(), records: 0, bytes: 0, gaps: 0 }
    }

    /// Whether so much is applied that it should be written. Where somebody hears of changes, many writes may wait for
    /// them: those are smaller.
    pub fn is_full(&self, heard: bool) -> bool {
        let bytes_max = if heard { BYTES_PER_WRITE / 16 } else { BYTES_PER_WRITE };
        self.records >= RECORDS_PER_WRITE || self.touched.len() >= KEYS_PER_WRITE || self.bytes >= bytes_max
    }

    /// Prepares for a chunk that may follow a gap.
    ///
    /// # Errors
    /// If the gap may have contained the tombstone of one of the view's entries.
    pub fn skip_gap(&mut self, topic: &str, received: &Received) -> Result<(), ViewError> {
        let Chunk { partition, first, .. } = received.chunk;
        // A partition that was added later is read from offset 0, even if its first records are gone.
        let span = self.state.partitions.entry(partition).or_insert(Span { from: Offset::ZERO, next: Offset::ZERO });
        // Counting markers too would keep `reach_end` from returning while transactions continue.
        self.gaps += u64::from(first.min(received.cleaned_up_to) > span.next);
        if span.from == span.next && received.compacted_through > Offset::ZERO {
            self.state.compacted_before.insert(partition, received.compacted_through);
        }
        self.state.check_deletions(topic, partition, first.min(received.tombstone_horizon))
    }

    /// Applies records, after which the reader stands at `bookmark`.
    pub fn apply(&mut self, chunk: &Chunk, bookmark: Bookmark) -> Result<(), ViewError> {
        for record in chunk.records() {
            if let Some(key) = self.fold.key(&record) {
                self.change(key, chunk.partition, chunk.timestamp, &record)?;
            }
        }
        self.records += chunk.count as usize;
        self.bytes += chunk.batch.len();
        self.state.advance(chunk.partition, chunk.first, bookmark);
        Ok(())
    }

    fn change(&mut self, key: Bytes, partition: u32, timestamp: TimestampMs, record: &Record) -> Result<(), ViewError> {
        if !self.touched.contains_key(&key) {
            if let Some(stored) = self.store.reader.stored(&key)? {
                let written = (hash(&key, &stored.encode(&key)), !stored.deleted);
                self.touched.insert(key.clone(), Touched { written, now: stored });
            }
        }
        let before = self.touched.get(&key).map(|touched| &touched.now);
        let is_newer = |Stored { entry, .. }: &Stored| {
            entry.partition != partition && (entry.timestamp, entry.partition) > (timestamp, partition)
        };
        if self.fold.newest_wins() && before.is_some_and(is_newer) {
            return Ok(());
        }
        let value = before.filter(|before| !before.deleted).map(|before| &*before.entry.value);
        let value = self.fold.value(value, record);
        let deleted = value.is_none();
        self.bytes += value.as_ref().map_or(0, Bytes::len);
        let entry = Entry { value: value.unwrap_or_default(), partition, offset: record.offset, timestamp };
        let now = Stored { entry, deleted };
        match self.touched.get_mut(&key) {
            Some(touched) => touched.now = now,
            None => drop(self.touched.insert(key, Touched { written: (0, false), now })),
        }
        Ok(())
    }

    /// Writes what changed. Returns where the view stands, and the changes if somebody wants them.
    pub fn write(&mut self, wants_changes: bool) -> Result<(State, Vec<Change>), ViewError> {
        for touched in self.touched.values() {
            self.state.entries = self.state.entries + u64::from(!touched.now.deleted) - u64::from(touched.written.1);
        }
        let entries = self.touched.iter().map(|(key, touched)| (key, &touched.now, touched.written.0));
        self.store.write(entries, self.state.clone())?;
        self.state.digest = self.store.state.digest;
        (self.records, self.bytes) = (0, 0);
        let touched = std::mem::take(&mut self.touched);
        let change = |(key, touched): (Bytes, Touched)| (key, (!touched.now.deleted).then_some(touched.now.entry));
        let mut changes: Vec<Change> = touched.into_iter().filter(|_| wants_changes).map(change).collect();
        changes.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        Ok((self.state.clone(), changes))
    }
}
