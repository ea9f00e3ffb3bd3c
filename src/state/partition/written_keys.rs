//! Says whether a key may have been written since an offset, so that `apply` can tell if a lookup is still current.
//!
//! It has the hashes of the newest records' keys. A false *yes* only repeats the lookup. Under a bulk load, every lookup may
//! be older than those records. Its key is then *watched*, so that the next lookup counts however long it takes.

use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::Offset;
use balsa_common::limits::{WATCHED_KEYS_MAX, WRITTEN_KEYS_MAX};
use bytes::{BufMut, BytesMut};
use std::collections::{BTreeMap, VecDeque};

pub(super) const LEN_MAX: usize = 4 + WRITTEN_KEYS_MAX * 4 + 4 + WATCHED_KEYS_MAX * 12;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct WrittenKeys {
    /// Invariant: one for each of the offsets just below the tail.
    newest: VecDeque<u32>,
    /// No record from this offset on has a key with this hash.
    watched: BTreeMap<u32, Offset>,
}

impl WrittenKeys {
    /// Follows an append.
    pub fn add(&mut self, hashes: &[u32]) {
        if !self.watched.is_empty() {
            for hash in hashes {
                self.watched.remove(hash);
            }
        }
        let kept = &hashes[hashes.len().saturating_sub(WRITTEN_KEYS_MAX)..];
        self.newest.drain(..(self.newest.len() + kept.len()).saturating_sub(WRITTEN_KEYS_MAX));
        self.newest.extend(kept);
    }

    /// Whether no record from `since` on has this hash. If that cannot be told, the key is watched from now on.
    pub fn is_unwritten(&mut self, hash: u32, since: Offset, tail: Offset) -> bool {
        let Some(count) = tail.0.checked_sub(since.0) else { return false };
        if count <= self.newest.len() as u64 {
            return !self.newest.iter().rev().take(count as usize).any(|written| *written == hash);
        }
        if self.watched.len() >= WATCHED_KEYS_MAX && !self.watched.contains_key(&hash) {
            let oldest = self.watched.iter().min_by_key(|(_, from)| **from).map(|(hash, _)| *hash);
            self.watched.retain(|hash, _| Some(*hash) != oldest);
        }
        *self.watched.entry(hash).or_insert(tail) <= since
    }

    pub fn snapshot_bytes(&self) -> usize {
        self.newest.len() * 4 + self.watched.len() * 12
    }

    pub fn encode(&self, into: &mut BytesMut) {
        if self.snapshot_bytes() == 0 {
            return;
        }
        into.put_u32_le(self.newest.len() as u32);
        self.newest.iter().for_each(|hash| into.put_u32_le(*hash));
        into.put_u32_le(self.watched.len() as u32);
        for (hash, from) in &self.watched {
            into.put_u32_le(*hash);
            into.put_u64_le(from.0);
        }
    }

    pub fn decode(reader: &mut Reader<'_>, tail: Offset) -> Result<WrittenKeys, DecodeError> {
        let mut keys = WrittenKeys::default();
        for _ in 0..reader.count("written keys", WRITTEN_KEYS_MAX, 4)? {
            keys.newest.push_back(reader.u32("hash of a key")?);
        }
        ensure(keys.newest.len() as u64 <= tail.0, || "more keys were written than records".into())?;
        for _ in 0..reader.count("watched keys", WATCHED_KEYS_MAX, 12)? {
            let (hash, from) = (reader.u32("hash of a key")?, Offset(reader.u64("offset")?));
            let follows = keys.watched.last_key_value().is_none_or(|(last, _)| *last < hash);
            ensure(follows && from <= tail, || "a watched key is out of order or beyond the log".into())?;
            keys.watched.insert(hash, from);
        }
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};

    #[test]
    fn a_written_key_never_passes_and_an_unwritten_one_passes_at_the_second_lookup() {
        let mut rng = StdRng::seed_from_u64(1);
        let (mut keys, mut log) = (WrittenKeys::default(), Vec::<u32>::new());
        let mut append = |keys: &mut WrittenKeys, log: &mut Vec<u32>| {
            let hashes = Vec::from_iter((0..rng.gen_range(0..2 * WRITTEN_KEYS_MAX)).map(|_| rng.gen_range(0..20_000)));
            keys.add(&hashes);
            log.extend(hashes);
        };
        for hash in 0..200 {
            let mut refusals = 0;
            for _ in 0..2 {
                let since = log.len();
                append(&mut keys, &mut log);
                let passes = keys.is_unwritten(hash, Offset(since as u64), Offset(log.len() as u64));
                if log[since..].contains(&hash) {
                    assert!(!passes, "{hash} was written");
                } else {
                    refusals += usize::from(!passes);
                }
            }
            assert!(refusals < 2, "{hash} was not written");
        }
    }
}
