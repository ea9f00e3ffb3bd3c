//! The digests of a view's key ranges, which let a lookup verify a few hundred entries instead of all.
//!
//! ```text
//! 2 <first key>    digest u128 | crc u32, of key and digest
//! ```
//!
//! A range ends where the next begins, and the first begins with the empty key. Ranges are derived data: if their digests do not add up
//! to the view's, as in a view of an earlier release, all entries are one range. Verifying a long range splits it.

use super::store::{entry_key, hash, Stored, ENTRY_PREFIX};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

const RANGE_PREFIX: u8 = 2;
/// The entries of a range that has just been split off.
const RANGE_ENTRIES: u64 = 512;

/// Each range's digest, by its first key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Ranges(BTreeMap<Vec<u8>, u128>);

impl Ranges {
    /// Reads the ranges of a view with this digest.
    pub fn load(db: &sled::Db, digest: u128) -> Result<Ranges, String> {
        let mut ranges = BTreeMap::new();
        let mut removal = sled::Batch::default();
        for item in db.scan_prefix([RANGE_PREFIX]) {
            let (key, value) = item.map_err(|error| error.to_string())?;
            let stored = value.first_chunk().map(|digest| u128::from_le_bytes(*digest));
            ranges.extend(stored.filter(|it| *value == encode(&key[1..], *it).1).map(|it| (key[1..].to_vec(), it)));
            removal.remove(key);
        }
        if ranges.contains_key(&[][..]) && ranges.values().fold(0, |sum: u128, it| sum.wrapping_add(*it)) == digest {
            return Ok(Ranges(ranges));
        }
        db.apply_batch(removal).map_err(|error| error.to_string())?;
        Ok(Ranges([(Vec::new(), digest)].into()))
    }

    /// Verifies the range that contains `key`, or else all.
    ///
    /// # Errors
    /// In words, if entries are damaged or missing.
    pub fn verify(&mut self, db: &sled::Db, key: Option<&[u8]>) -> Result<(), String> {
        let firsts = match key {
            Some(key) => vec![self.first_of(key).to_vec()],
            None => Vec::from_iter(self.0.keys().cloned()),
        };
        firsts.into_iter().try_for_each(|first| self.verify_range(db, first))
    }

    fn verify_range(&mut self, db: &sled::Db, first: Vec<u8>) -> Result<(), String> {
        let next = self.0.range::<[u8], _>((Excluded(&first[..]), Unbounded)).next();
        let end = next.map_or(vec![ENTRY_PREFIX + 1], |(next, _)| entry_key(next));
        let mut parts = Vec::new();
        let mut part = (first.clone(), 0_u128);
        for (count, item) in (0..).zip(db.range(entry_key(&first)..end)) {
            let (key, value) = item.map_err(|error| error.to_string())?;
            Stored::decode(&key[1..], &value).ok_or("an entry is damaged")?;
            if count > 0 && count % RANGE_ENTRIES == 0 {
                parts.push(std::mem::replace(&mut part, (key[1..].to_vec(), 0)));
            }
            part.1 = part.1.wrapping_add(hash(&key[1..], &value));
        }
        parts.push(part);
        if parts.iter().fold(0, |sum: u128, (_, digest)| sum.wrapping_add(*digest)) != self.0[&first] {
            return Err("its entries differ from those that were written".into());
        }
        if parts.len() > 2 {
            let mut batch = sled::Batch::default();
            for (first, digest) in parts {
                self.set(first, digest, &mut batch);
            }
            db.apply_batch(batch).and_then(|()| db.flush()).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Adds to the digests of these keys' ranges, as part of `batch`.
    pub fn add<'a>(&mut self, changes: impl Iterator<Item = (&'a [u8], u128)>, batch: &mut sled::Batch) {
        let mut changed = BTreeMap::<&[u8], u128>::new();
        for (key, change) in changes {
            let first = self.first_of(key);
            let digest = changed.entry(first).or_insert_with(|| self.0[first]);
            *digest = digest.wrapping_add(change);
        }
        for (first, digest) in Vec::from_iter(changed.into_iter().map(|(first, digest)| (first.to_vec(), digest))) {
            self.set(first, digest, batch);
        }
    }

    fn first_of(&self, key: &[u8]) -> &[u8] {
        let before = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back();
        before.expect("the first range begins with the empty key").0
    }

    fn set(&mut self, first: Vec<u8>, digest: u128, batch: &mut sled::Batch) {
        let (key, value) = encode(&first, digest);
        batch.insert(key, value);
        self.0.insert(first, digest);
    }
}

/// The key and the value in the database.
fn encode(first: &[u8], digest: u128) -> (Vec<u8>, Vec<u8>) {
    let digest = digest.to_le_bytes();
    let crc = crc32c::crc32c_append(crc32c::crc32c(first), &digest);
    ([&[RANGE_PREFIX], first].concat(), [&digest[..], &crc.to_le_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::Entry;
    use balsa_common::ids::{Offset, TimestampMs};

    fn key(number: u32) -> Vec<u8> {
        format!("{number:05}").into_bytes()
    }

    /// Writes these keys as a release without ranges does. Returns what they add to the digest.
    fn insert(db: &sled::Db, numbers: impl Iterator<Item = u32>) -> u128 {
        let entry = Entry { value: "value".into(), partition: 0, offset: Offset(1), timestamp: TimestampMs(2) };
        let stored = Stored { entry, deleted: false };
        numbers.map(key).fold(0, |digest: u128, key| {
            db.insert(entry_key(&key), stored.encode(&key)).unwrap();
            digest.wrapping_add(hash(&key, &stored.encode(&key)))
        })
    }

    /// 2,000 even keys, verified once.
    fn split() -> (sled::Db, Ranges, u128) {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let digest = insert(&db, (0..4_000).step_by(2));
        let mut ranges = Ranges::load(&db, digest).unwrap();
        ranges.verify(&db, Some(&key(7))).unwrap();
        assert_eq!((ranges.0.len(), &Ranges::load(&db, digest).unwrap()), (4, &ranges));
        (db, ranges, digest)
    }

    #[test]
    fn a_lost_entry_is_noticed_by_a_lookup_in_its_range_and_by_no_other() {
        for lost in [0, 1_022, 1_024, 3_998] {
            let (db, mut ranges, _) = split();
            db.remove(entry_key(&key(lost))).unwrap();
            assert!(ranges.verify(&db, Some(&key(lost))).is_err() && ranges.verify(&db, None).is_err(), "{lost}");
            assert_eq!(ranges.verify(&db, Some(&key(2_500))), Ok(()));
        }
    }

    #[test]
    fn writes_keep_the_ranges_unless_they_come_from_an_earlier_release() {
        let (db, mut ranges, mut digest) = split();
        let (changes, mut batch) = ([1, 3, 3_001].map(|it| (key(it), insert(&db, it..=it))), sled::Batch::default());
        ranges.add(changes.iter().map(|(key, change)| (&key[..], *change)), &mut batch);
        db.apply_batch(batch).unwrap();
        digest = changes.iter().fold(digest, |digest, (_, change)| digest.wrapping_add(*change));
        assert_eq!((ranges.verify(&db, None), Ranges::load(&db, digest)), (Ok(()), Ok(ranges)));

        digest = digest.wrapping_add(insert(&db, 5..=5));
        let mut ranges = Ranges::load(&db, digest).unwrap();
        assert_eq!((ranges.0.len(), ranges.verify(&db, Some(&key(5)))), (1, Ok(())));
        assert_eq!(Ranges::load(&db, digest), Ok(ranges));
    }
}
