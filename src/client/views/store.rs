//! A view's database, with the integrity checks that `sled` lacks.
//!
//! After a single bit flip, `sled` 0.34 may open with entries missing, or panic. Each entry therefore has a checksum,
//! and a digest of all entries is written in the same batch as the entries. Opening a view reads all entries, or one
//! [range](super::ranges) of them, and checks the digest.
//!
//! ```text
//! 0          version u8 = 3 | entries u64 | digest u128
//!            | partitions: u32 x (partition u32 | from u64 | next u64 | history u64 | hash u64
//!            | compacted before u64) | crc u32
//! 1 <key>    flags u8 (1 = deleted) | partition u32 | offset u64 | log time u64 | value | crc u32, of key and all before
//! ```
//!
//! Version 2 has no *compacted before*, and is written if that is zero in all partitions. Version 1 also has no history
//! and no hash. Numbers are little-endian, and checksums are CRC-32C. A deleted entry leaves a
//! tombstone, because an older record from another partition may arrive later.

use super::ranges::Ranges;
use super::ViewError;
use crate::Bookmark;
use balsa_common::ids::{Offset, TimestampMs};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use std::panic::{catch_unwind, AssertUnwindSafe};
use std::path::Path;
use std::time::{Duration, Instant};

const VERSION: u8 = 3;
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const STATE_KEY: [u8; 1] = [0];
pub(super) const ENTRY_PREFIX: u8 = 1;
const DELETED: u8 = 1;
const CRC_LEN: usize = 4;
const ENTRY_HEAD_LEN: usize = 1 + 4 + 8 + 8;

/// What a view holds under a key, and the record that last changed it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The value.
    pub value: Bytes,
    /// The record's partition.
    pub partition: u32,
    /// Its offset.
    pub offset: Offset,
    /// The log's time at it.
    pub timestamp: TimestampMs,
}

/// What a view has seen of a partition: `[from, next)`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The first record that it counts; above zero if the log was trimmed before it was built.
    pub from: Offset,
    /// The first record that it has not seen.
    pub next: Offset,
}

/// An entry as it is stored: deleted ones, too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Stored {
    pub entry: Entry,
    pub deleted: bool,
}

/// What all entries together amount to.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct State {
    pub partitions: BTreeMap<u32, Span>,
    /// Invariant: each is at `next` of its partition's span. A partition has none if its history is unknown.
    pub bookmarks: BTreeMap<u32, Bookmark>,
    /// How far each partition was compacted before the view read any of it; absent if not at all. The view has none of
    /// the values that tombstones below that offset delete.
    pub compacted_before: BTreeMap<u32, Offset>,
    /// Entries that are not deleted.
    pub entries: u64,
    /// The sum of all stored entries' hashes: it does not depend on their order.
    pub digest: u128,
}

/// The database.
pub(super) struct Store {
    pub reader: Reader,
    pub state: State,
    ranges: Ranges,
}

/// Reads entries concurrently with the writer.
#[derive(Clone)]
pub(super) struct Reader {
    db: sled::Db,
}

impl Store {
    /// Opens a database, or makes a new one. Verifies all of it, or the range of one key.
    ///
    /// # Errors
    /// In words, if anything in it is not as it was written.
    pub fn open(dir: &Path, only_key: Option<&[u8]>) -> Result<Store, String> {
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let existed = dir.exists();
            let db = open(dir)?;
            let state = match db.get(STATE_KEY).map_err(|error| error.to_string())? {
                Some(bytes) => State::decode(&bytes).ok_or("its state is damaged")?,
                None if existed => return Err("it is empty".into()),
                None => State::default(),
            };
            let mut ranges = Ranges::load(&db, state.digest)?;
            ranges.verify(&db, only_key)?;
            Ok(Store { reader: Reader { db }, state, ranges })
        }));
        opened.unwrap_or_else(|_| Err("the database cannot read its own files".into()))
    }

    /// Writes entries and the state as one, with the digests updated. Each entry comes with the hash of the one that it replaces.
    pub fn write<'a>(
        &mut self,
        entries: impl IntoIterator<Item = (&'a Bytes, &'a Stored, u128)>,
        mut state: State,
    ) -> Result<(), ViewError> {
        let mut batch = sled::Batch::default();
        let mut changes = Vec::new();
        for (key, stored, replaced) in entries {
            let encoded = stored.encode(key);
            let change = hash(key, &encoded).wrapping_sub(replaced);
            state.digest = state.digest.wrapping_add(change);
            changes.push((&key[..], change));
            batch.insert(entry_key(key), encoded);
        }
        self.ranges.add(changes.into_iter(), &mut batch);
        batch.insert(&STATE_KEY, state.encode());
        self.reader.db.apply_batch(batch).map_err(failed)?;
        self.state = state;
        self.reader.db.flush().map(drop).map_err(failed) // or a process that is killed again and again would never get on
    }
}

/// A database that was closed a moment ago in this process may still hold its lock.
fn open(dir: &Path) -> Result<sled::Db, String> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match sled::Config::new().path(dir).open() {
            Err(sled::Error::Io(error)) if error.to_string().contains("acquire lock") && Instant::now() < deadline => {
                std::thread::sleep(LOCK_TIMEOUT / 100);
            }
            opened => return opened.map_err(|error| error.to_string()),
        }
    }
}

impl Reader {
    /// What is stored under a key, deleted or not.
    pub fn stored(&self, key: &[u8]) -> Result<Option<Stored>, ViewError> {
        let Some(value) = self.db.get(entry_key(key)).map_err(failed)? else { return Ok(None) };
        Stored::decode(key, &value).map(Some).ok_or_else(damaged)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Entry>, ViewError> {
        Ok(self.stored(key)?.filter(|stored| !stored.deleted).map(|stored| stored.entry))
    }

    /// The entries whose keys begin with `prefix`, ascending.
    pub fn scan(&self, prefix: &[u8]) -> impl Iterator<Item = Result<(Bytes, Entry), ViewError>> {
        let entry = |item: sled::Result<(sled::IVec, sled::IVec)>| {
            let (key, value) = item.map_err(failed)?;
            let stored = Stored::decode(&key[1..], &value).ok_or_else(damaged)?;
            Ok((!stored.deleted).then(|| (Bytes::copy_from_slice(&key[1..]), stored.entry)))
        };
        self.db.scan_prefix(entry_key(prefix)).map(entry).filter_map(Result::transpose)
    }
}

fn failed(error: sled::Error) -> ViewError {
    ViewError::Database(error.to_string())
}

fn damaged() -> ViewError {
    ViewError::Database("an entry is damaged; the view will be rebuilt at its next start".into())
}

pub(super) fn entry_key(key: &[u8]) -> Vec<u8> {
    [&[ENTRY_PREFIX], key].concat()
}

/// A stored entry's part of the digest.
pub(super) fn hash(key: &[u8], value: &[u8]) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(key.len() as u64).to_le_bytes()).update(key).update(value);
    let hash: [u8; 32] = hasher.finalize().into();
    u128::from_le_bytes(*hash.first_chunk().expect("a hash has thirty-two bytes"))
}

impl Stored {
    pub fn encode(&self, key: &[u8]) -> Vec<u8> {
        let Entry { value, partition, offset, timestamp } = &self.entry;
        let mut into = Vec::with_capacity(ENTRY_HEAD_LEN + value.len() + CRC_LEN);
        into.put_u8(if self.deleted { DELETED } else { 0 });
        into.put_u32_le(*partition);
        into.put_u64_le(offset.0);
        into.put_u64_le(timestamp.0);
        into.put_slice(value);
        into.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(key), &into));
        into
    }

    pub fn decode(key: &[u8], stored: &[u8]) -> Option<Stored> {
        let (content, crc) = stored.split_last_chunk::<CRC_LEN>()?;
        if content.len() < ENTRY_HEAD_LEN || crc32c::crc32c_append(crc32c::crc32c(key), content).to_le_bytes() != *crc {
            return None;
        }
        let mut rest = content;
        let deleted = rest.get_u8() == DELETED;
        let (partition, offset) = (rest.get_u32_le(), Offset(rest.get_u64_le()));
        let timestamp = TimestampMs(rest.get_u64_le());
        Some(Stored { entry: Entry { value: Bytes::copy_from_slice(rest), partition, offset, timestamp }, deleted })
    }
}

impl State {
    /// Where the view continues in a partition.
    pub fn bookmark(&self, partition: u32) -> Bookmark {
        let next = self.partitions.get(&partition).map_or(Offset::ZERO, |span| span.next);
        self.bookmarks.get(&partition).copied().unwrap_or(Bookmark::at(next))
    }

    /// Records that the view has seen a partition up to a bookmark, from `first` on if this is its first record.
    pub fn advance(&mut self, partition: u32, first: Offset, bookmark: Bookmark) {
        self.partitions.entry(partition).or_insert(Span { from: first, next: first }).next = bookmark.offset;
        match bookmark == Bookmark::at(bookmark.offset) {
            true => self.bookmarks.remove(&partition),
            false => self.bookmarks.insert(partition, bookmark),
        };
    }

    /// Fails if the view may need a tombstone that it has not seen, given that those below `horizon` are gone.
    pub fn check_deletions(&self, topic: &str, partition: u32, horizon: Offset) -> Result<(), ViewError> {
        let compacted = self.compacted_before.get(&partition).copied().unwrap_or_default();
        match self.partitions.get(&partition) {
            Some(&Span { from, next }) if from < next && horizon > next.max(compacted) => {
                Err(ViewError::MissedDeletions { topic: topic.to_owned(), partition, next })
            }
            _ => Ok(()),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let version = if self.compacted_before.is_empty() { 2 } else { VERSION };
        let mut into = vec![version];
        into.put_u64_le(self.entries);
        into.put_u128_le(self.digest);
        into.put_u32_le(self.partitions.len() as u32);
        for (partition, span) in &self.partitions {
            into.put_u32_le(*partition);
            into.put_u64_le(span.from.0);
            into.put_u64_le(span.next.0);
            into.put_u64_le(self.bookmark(*partition).history);
            into.put_u64_le(self.bookmark(*partition).hash);
            if version > 2 {
                into.put_u64_le(self.compacted_before.get(partition).map_or(0, |offset| offset.0));
            }
        }
        into.put_u32_le(crc32c::crc32c(&into));
        into
    }

    fn decode(bytes: &[u8]) -> Option<State> {
        let (content, crc) = bytes.split_last_chunk::<CRC_LEN>()?;
        let mut rest = content;
        let version = rest.try_get_u8().ok()?;
        if crc32c::crc32c(content).to_le_bytes() != *crc || !(1..=VERSION).contains(&version) {
            return None;
        }
        let (entries, digest) = (rest.try_get_u64_le().ok()?, rest.try_get_u128_le().ok()?);
        let mut state = State { entries, digest, ..State::default() };
        for _ in 0..rest.try_get_u32_le().ok()? {
            let partition = rest.try_get_u32_le().ok()?;
            let from = Offset(rest.try_get_u64_le().ok()?);
            let mut bookmark = Bookmark::at(Offset(rest.try_get_u64_le().ok()?));
            if version > 1 {
                (bookmark.history, bookmark.hash) = (rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
            }
            let compacted = if version > 2 { rest.try_get_u64_le().ok()? } else { 0 };
            if compacted > 0 {
                state.compacted_before.insert(partition, Offset(compacted));
            }
            state.advance(partition, from, bookmark);
        }
        rest.is_empty().then_some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(value: &'static str) -> Stored {
        let entry = Entry { value: value.into(), partition: 1, offset: Offset(2), timestamp: TimestampMs(3) };
        Stored { entry, deleted: false }
    }

    #[test]
    fn any_flipped_bit_of_an_entry_or_of_the_state_is_noticed() {
        let flipped = |bytes: Vec<u8>| {
            (0..8 * bytes.len()).map(move |bit| {
                let mut bytes = bytes.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                bytes
            })
        };
        let entry = stored("value");
        assert_eq!(Stored::decode(b"key", &entry.encode(b"key")).as_ref(), Some(&entry));
        assert_eq!(Stored::decode(b"kex", &entry.encode(b"key")), None);
        assert!(flipped(entry.encode(b"key")).all(|bytes| Stored::decode(b"key", &bytes).is_none()));
        let state = State {
            partitions: [(1, Span { from: Offset(2), next: Offset(3) })].into(),
            entries: 4,
            digest: 5,
            ..State::default()
        };
        assert_eq!(State::decode(&state.encode()).as_ref(), Some(&state));
        assert!(flipped(state.encode()).all(|bytes| State::decode(&bytes).is_none()));
    }

    #[test]
    fn a_database_that_has_lost_a_write_is_not_opened() {
        let dir = std::env::temp_dir().join(format!("balsa-view-store-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        let key = Bytes::from("key");
        let mut store = Store::open(&dir, None).unwrap();
        store.write([(&key, &stored("new"), 0)], State { entries: 1, ..State::default() }).unwrap();
        store.reader.db.insert(entry_key(&key), stored("old").encode(&key)).unwrap();
        store.reader.db.flush().unwrap();
        drop(store);
        let refusal = Store::open(&dir, None).err();
        let _ = std::fs::remove_dir_all(&dir);
        assert!(refusal.is_some_and(|why| why.contains("were written")));
    }

    #[test]
    fn entry_and_state_have_their_golden_bytes_and_no_other_form_is_read() {
        let sealed = |key: &[u8], bytes: &[u8]| [bytes, &crc32c::crc32c(&[key, bytes].concat()).to_le_bytes()].concat();
        let entry = b"\x01\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
        let deleted = Stored { deleted: true, ..stored("") };
        assert_eq!(deleted.encode(b"key"), sealed(b"key", entry));
        let read = |bytes| Stored::decode(b"key", &sealed(b"key", bytes));
        assert_eq!([read(&entry[..]), read(&entry[..20])], [Some(deleted), None]);

        let partition = b"\x01\0\0\0\x06\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
        let bytes = [&[1][..], &4_u64.to_le_bytes(), &5_u128.to_le_bytes(), partition].concat();
        let state = State {
            partitions: [(6, Span { from: Offset(2), next: Offset(3) })].into(),
            entries: 4,
            digest: 5,
            ..State::default()
        };
        assert_eq!(State::decode(&sealed(b"", &bytes)).as_ref(), Some(&state), "as 0.3.0 wrote it");
        let state = State { bookmarks: [(6, Bookmark { offset: Offset(3), history: 7, hash: 8 })].into(), ..state };
        let bytes = [&[2][..], &bytes[1..], &7_u64.to_le_bytes(), &8_u64.to_le_bytes()].concat();
        assert_eq!((state.encode(), State::decode(&sealed(b"", &bytes))), (sealed(b"", &bytes), Some(state.clone())));
        let state = State { compacted_before: [(6, Offset(9))].into(), ..state };
        let bytes = [&[3][..], &bytes[1..], &9_u64.to_le_bytes()].concat();
        assert_eq!((state.encode(), State::decode(&sealed(b"", &bytes))), (sealed(b"", &bytes), Some(state)));
        for other in [[&[4][..], &bytes[1..]].concat(), [&bytes[..], &[0]].concat(), bytes[..bytes.len() - 1].to_vec()]
        {
            assert_eq!(State::decode(&sealed(b"", &other)), None);
        }
    }
}
