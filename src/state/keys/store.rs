//! The keys, their versions and the leases at one revision.
//!
//! A [`Keys`] is an immutable snapshot, used by readers, watchers and lease expiry. Clones share all unchanged parts.
//!
//! The first change has revision 2, as in etcd. Versions superseded at or before the compacted revision are deleted.

use super::leases::Lease;
use super::range::KeyRange;
use crate::common::ids::{Term, TimestampMs};
use crate::common::limits::KEYS_BYTES_MAX;
use crate::common::results::KeysRejection;
use crate::common::shared_map::SharedMap;
use crate::common::wire::etcd::mvccpb::KeyValue;
use bytes::Bytes;
use std::ops::Deref;
use std::sync::Arc;

/// The revision before any change.
const FIRST_REVISION: i64 = 1;
/// Nothing was compacted yet.
const NEVER_COMPACTED: i64 = -1;
/// What a version takes in a snapshot beside its key and value: four numbers and two lengths.
pub(super) const VERSION_BYTES: usize = 4 * 8 + 2 * 4;
/// What a lease takes there.
pub(super) const LEASE_BYTES: usize = 4 * 8;

/// A version, and its position among the changes of its revision.
#[derive(Clone, Debug)]
pub(super) struct Placed {
    pub version: Arc<KeyValue>,
    pub place: u32,
}

/// One change of a key, and what the key was before it. Dereferences to the version that it made.
#[derive(Clone, Debug)]
pub struct Change {
    version: Arc<KeyValue>,
    /// The key's version of the last revision before; may be forgotten, see [`Keys::before`].
    before: Option<Placed>,
    /// The key was changed again at the same revision: this version was never seen.
    is_replaced: bool,
}

impl Deref for Change {
    type Target = KeyValue;

    fn deref(&self) -> &KeyValue {
        &self.version
    }
}

/// See the module's text.
#[derive(Clone, Debug)]
pub struct Keys {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) steps: u64,
    /// The last term in which a command was applied, and the log's time at its first one.
    pub(super) term: (Term, TimestampMs),
    /// The newest version of each key that is there.
    pub(super) live: SharedMap<Bytes, Placed>,
    /// The deletions of keys that are not there, as long as they are kept.
    pub(super) deleted: SharedMap<Bytes, Placed>,
    /// All changes from the compacted revision on, by revision and place in it. From a key's newest version they lead to
    /// all its older ones that are kept.
    pub(super) changes: SharedMap<(i64, u32), Change>,
    pub(super) leases: SharedMap<i64, Lease>,
    /// The keys that are there and have a lease, by that.
    pub(super) leased: SharedMap<(i64, Bytes), ()>,
    /// Of all versions and leases, in a snapshot.
    pub(super) bytes: usize,
    /// Changes of the revision that is being made.
    pub(super) made: u32,
}

impl Default for Keys {
    fn default() -> Keys {
        Keys {
            revision: FIRST_REVISION,
            compacted: NEVER_COMPACTED,
            steps: 0,
            term: (Term::ZERO, TimestampMs::ZERO),
            live: SharedMap::default(),
            deleted: SharedMap::default(),
            changes: SharedMap::default(),
            leases: SharedMap::default(),
            leased: SharedMap::default(),
            bytes: 0,
            made: 0,
        }
    }
}

/// Whether a version says that its key was deleted.
#[must_use]
pub fn is_deletion(version: &KeyValue) -> bool {
    version.version == 0
}

/// What a version takes in a snapshot.
pub(super) fn bytes_of(version: &KeyValue) -> usize {
    VERSION_BYTES + version.key.len() + version.value.len()
}

impl Keys {
    /// One per change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The lowest revision at which can be read; below zero if nothing was compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// The keys that are there.
    #[must_use]
    pub fn len(&self) -> usize {
        self.live.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    /// A key as it is now.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Arc<KeyValue>> {
        self.live.get(key).map(|newest| &newest.version)
    }

    /// The keys of a range, in order, as of a revision; `None` stands for the newest.
    pub(super) fn at<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Option<i64>,
    ) -> Box<dyn Iterator<Item = Arc<KeyValue>> + 'a> {
        match revision {
            None => {
                let from_start = self.live.from(&range.start).map(|(_, newest)| &newest.version);
                Box::new(from_start.take_while(|key| !range.is_behind(&key.key)).cloned())
            }
            Some(revision) => {
                let then = move |newest| self.older(newest).find(|version| version.mod_revision <= revision);
                Box::new(self.known_in(range).filter_map(then).filter(|version| !is_deletion(version)).cloned())
            }
        }
    }

    pub(super) fn count(&self, range: &KeyRange, revision: Option<i64>) -> usize {
        match revision {
            Some(_) => self.at(range, revision).count(),
            None => {
                let end = range.end().map_or(self.live.len(), |end| self.live.count_before(&end));
                end.saturating_sub(self.live.count_before(&range.start))
            }
        }
    }

    /// How many versions of the keys of a range are kept.
    pub(super) fn kept_in(&self, range: &KeyRange) -> usize {
        self.known_in(range).map(|newest| self.older(newest).count()).sum()
    }

    /// The newest versions of a range's keys, in order, with those that are deleted and not forgotten.
    fn known_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Placed> {
        let within = |(_, newest): (&'a Bytes, &'a Placed)| Some(newest).filter(|it| !range.is_behind(&it.version.key));
        let mut live = self.live.from(&range.start).map_while(within).peekable();
        let mut deleted = self.deleted.from(&range.start).map_while(within).peekable();
        std::iter::from_fn(move || match (live.peek(), deleted.peek()) {
            (Some(a), Some(b)) if b.version.key < a.version.key => deleted.next(),
            (None, _) => deleted.next(),
            _ => live.next(),
        })
    }

    /// A key's versions that are kept, from the newest one back.
    fn older<'a>(&'a self, newest: &'a Placed) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        let mut next = Some(newest);
        std::iter::from_fn(move || {
            let version = &next?.version;
            let change = || self.changes.get(&(version.mod_revision, next?.place));
            next = change().and_then(|change| self.placed_before(change));
            Some(version)
        })
    }

    fn placed_before<'a>(&self, change: &'a Change) -> Option<&'a Placed> {
        let before = change.before.as_ref().filter(|_| change.mod_revision > self.compacted)?;
        let is_kept = before.version.mod_revision >= self.compacted || !is_deletion(&before.version);
        is_kept.then_some(before)
    }

    /// The changes from a revision on, in order. Those of one revision are all there, or none.
    pub fn changes_from(&self, revision: i64) -> impl Iterator<Item = &Change> + Clone {
        self.changes.from(&(revision, 0)).map(|(_, change)| change)
    }

    /// All versions that are kept, in no order.
    pub fn all_versions(&self) -> impl Iterator<Item = KeyValue> + '_ {
        let changed = self.changes.values().filter(|change| !change.is_replaced).map(|change| &change.version);
        self.unchanged().into_iter().chain(changed).map(|version| KeyValue::clone(version))
    }

    /// What was there at the compacted revision and not changed at it, in the order of the keys.
    pub(super) fn unchanged(&self) -> Vec<&Arc<KeyValue>> {
        let is_older = |version: &&Arc<KeyValue>| version.mod_revision < self.compacted;
        let live = self.live.values().map(|newest| &newest.version).filter(is_older);
        let replaced = self.changes.values().filter(|change| !change.is_replaced);
        let replaced = replaced.filter_map(|change| Some(&self.placed_before(change)?.version)).filter(is_older);
        let mut unchanged: Vec<&Arc<KeyValue>> = live.chain(replaced).collect();
        unchanged.sort_by(|a, b| a.key.cmp(&b.key));
        unchanged
    }

    /// What a key was before one of its changes, if it was there and that is kept.
    #[must_use]
    pub fn before(&self, change: &Change) -> Option<Arc<KeyValue>> {
        self.placed_before(change).map(|before| &before.version).filter(|before| !is_deletion(before)).cloned()
    }

    /// A checksum over all keys as they were at a revision; zero stands for the newest. The same on all replicas, and
    /// before and after the revision was compacted.
    ///
    /// # Errors
    /// If the revision can't be read.
    pub fn checksum(&self, revision: i64) -> Result<u32, KeysRejection> {
        let everything = KeyRange::new(&Bytes::from_static(&[0]), &Bytes::from_static(&[0]));
        let sum = self.at(&everything, self.readable(revision)?).fold(0, |sum, key| {
            let numbers = [key.create_revision, key.mod_revision, key.version, key.lease, key.key.len() as i64];
            let sum = numbers.iter().fold(sum, |sum, number| crc32c::crc32c_append(sum, &number.to_le_bytes()));
            crc32c::crc32c_append(crc32c::crc32c_append(sum, &key.key), &key.value)
        });
        Ok(sum)
    }

    /// Puts a key: its next version. A lease must be there.
    pub(super) fn put(&mut self, key: &Bytes, value: &Bytes, lease: i64) {
        let revision = self.next_change();
        let before = self.get(key).cloned();
        // Copies: slices would keep the whole entry that they came with.
        let key = before.as_ref().map_or_else(|| Bytes::copy_from_slice(key), |before| before.key.clone());
        let value = Bytes::copy_from_slice(value);
        let (create_revision, version) =
            before.as_ref().map_or((revision, 1), |before| (before.create_revision, before.version + 1));
        self.keep(KeyValue { key, create_revision, mod_revision: revision, version, value, lease });
    }

    /// Deletes a key that is there.
    pub(super) fn delete(&mut self, key: &Bytes) {
        let Some(key) = self.get(key).map(|before| before.key.clone()) else { return };
        let mod_revision = self.next_change();
        self.keep(KeyValue { key, mod_revision, ..KeyValue::default() });
    }

    /// The revision of the changes of this command: one for all of them.
    fn next_change(&mut self) -> i64 {
        if self.made == 0 {
            self.revision += 1;
        }
        self.made += 1;
        self.revision
    }

    fn keep(&mut self, version: KeyValue) {
        let placed = Placed { version: Arc::new(version), place: self.made - 1 };
        self.add(placed);
    }

    /// Adds a key's newest version, behind all changes that are there.
    pub(super) fn add(&mut self, newest: Placed) {
        let (version, place) = (newest.version.clone(), newest.place);
        self.bytes += bytes_of(&version);
        let newer = self.set_newest(newest);
        // A transaction can change a key twice, if it deletes without an end. The last version counts then, and the
        // other takes its room until its revision is forgotten.
        let twin = newer.as_ref().filter(|before| before.version.mod_revision == version.mod_revision);
        let twin = twin.and_then(|twin| self.changes.get_mut(&(version.mod_revision, twin.place)));
        let before = match twin {
            Some(twin) => {
                twin.is_replaced = true;
                twin.before.clone()
            }
            None => newer,
        };
        self.changes.insert((version.mod_revision, place), Change { version, before, is_replaced: false });
    }

    /// Puts a version in the place of the key's newest one, which it returns.
    pub(super) fn set_newest(&mut self, newest: Placed) -> Option<Placed> {
        let (key, lease) = (newest.version.key.clone(), newest.version.lease);
        let before = match (self.live.get_mut(&key), is_deletion(&newest.version)) {
            (Some(live), false) => Some(std::mem::replace(live, newest)),
            (Some(_), true) => {
                self.deleted.insert(key.clone(), newest);
                self.live.remove(&key)
            }
            (None, true) => self.deleted.insert(key.clone(), newest),
            (None, false) => {
                self.live.insert(key.clone(), newest);
                self.deleted.remove(&key)
            }
        };
        let had = before.as_ref().map_or(0, |before| before.version.lease);
        if had != 0 && had != lease {
            self.leased.remove(&(had, key.clone()));
        }
        if lease != 0 && had != lease {
            self.leased.insert((lease, key), ());
        }
        before
    }

    /// Forgets what was changed again by this revision.
    pub(super) fn compact(&mut self, revision: i64) -> Result<(), KeysRejection> {
        if revision <= self.compacted {
            return Err(KeysRejection::Compacted);
        }
        if revision > self.revision {
            return Err(KeysRejection::FutureRevision);
        }
        let mut forgotten = 0;
        let mut deleted = Vec::new();
        for change in self.changes_from(i64::MIN).take_while(|change| change.mod_revision <= revision) {
            // Those at the compacted revision itself stay for now: who watches from there on is still told of them.
            let leaves = change.mod_revision < revision;
            if change.is_replaced {
                forgotten += if leaves { bytes_of(change) } else { 0 };
                continue;
            }
            // A deletion goes by itself.
            let older = self.placed_before(change).filter(|before| !is_deletion(&before.version));
            forgotten += older.map_or(0, |older| bytes_of(&older.version));
            if leaves && is_deletion(change) {
                forgotten += bytes_of(change);
                deleted.push(change.version.clone());
            }
        }
        self.bytes -= forgotten;
        for deletion in deleted {
            if self.deleted.get(&deletion.key).is_some_and(|newest| Arc::ptr_eq(&newest.version, &deletion)) {
                self.deleted.remove(&deletion.key);
            }
        }
        self.changes.remove_before(&(revision, 0));
        self.compacted = revision;
        Ok(())
    }

    /// Forgets as much history as it takes to stay within the bound, a little at a time: nobody is to wait for it.
    pub(super) fn make_room(&mut self) -> Result<(), KeysRejection> {
        while self.bytes > KEYS_BYTES_MAX {
            let kept = self.revision - self.compacted;
            if kept == 0 {
                return Err(KeysRejection::NoSpace);
            }
            self.compact(self.compacted + (kept / 32).max(1))?;
        }
        Ok(())
    }
}
