//! The keys, their versions and the leases at one revision.
//!
//! A [`Keys`] is an immutable snapshot, used by readers, watchers and lease expiry. Clones share all unchanged parts.
//!
//! The first change has revision 2, as in etcd. Versions superseded at or before the compacted revision are deleted.

use super::compaction::Garbage;
use super::leases::Lease;
use super::quota::Size;
use super::range::KeyRange;
use super::retention::Retention;
use super::version::{ChangeId, Version};
use crate::form::Form;
use balsa_common::ids::{Term, TimestampMs};
use balsa_common::results::KeysRejection;
use balsa_common::shared_map::SharedMap;
use balsa_common::wire::etcd::mvccpb::KeyValue;
use std::ops::Deref;

/// The revision before any change.
const FIRST_REVISION: i64 = 1;
/// Nothing was compacted yet.
const NEVER_COMPACTED: i64 = -1;
/// What a version takes in a snapshot beside its key and value: four numbers and two lengths.
pub(super) const VERSION_BYTES: usize = 4 * 8 + 2 * 4;
/// What a lease takes there.
pub(super) const LEASE_BYTES: usize = 4 * 8;

/// One change of a key, and what the key was before it. Dereferences to the version that it made.
#[derive(Clone, Debug)]
pub struct Change {
    pub(super) version: Version,
    /// The key's previous version, which may be compacted. It has the same revision if a transaction changed the key twice.
    pub(super) before: Option<Version>,
    /// [`Keys::garbage`] before this change.
    pub(super) garbage: Garbage,
}

impl Deref for Change {
    type Target = Version;

    fn deref(&self) -> &Version {
        &self.version
    }
}

/// See the module's text.
#[derive(Clone, Debug)]
pub struct Keys {
    pub(super) form: Form,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) steps: u64,
    /// The last term in which a command was applied, and the log's time at its first one.
    pub(super) term: (Term, TimestampMs),
    pub(super) quota: Option<u64>,
    pub(super) retention: Option<Retention>,
    /// See `StateMachine::is_large`.
    pub(super) is_large: bool,
    /// The newest version of each key that exists.
    pub(super) live: SharedMap<Version, ()>,
    /// The tombstone of each deleted key, until it is swept.
    pub(super) deleted: SharedMap<Version, ()>,
    /// All tombstones, in the order in which they are swept.
    pub(super) tombstones: SharedMap<ChangeId, Version>,
    /// All changes from the compacted revision on. From a key's newest version they lead to all its retained older ones.
    pub(super) changes: SharedMap<ChangeId, Change>,
    /// The next change of the compacted revision to sweep.
    pub(super) unswept: Option<ChangeId>,
    pub(super) leases: SharedMap<i64, Lease>,
    /// The ids of the leases, by [`Lease::renewal`].
    pub(super) renewals: SharedMap<(u64, i64), ()>,
    /// The live versions that have a lease, by lease.
    pub(super) leased: SharedMap<(i64, Version), ()>,
    pub(super) live_size: Size,
    /// The total of all changes since this replica's snapshot.
    pub(super) garbage: Garbage,
    /// The part of it that is compacted.
    pub(super) freed: Size,
    /// Changes of the revision that is being made.
    pub(super) made: u32,
}

impl Default for Keys {
    fn default() -> Keys {
        Keys {
            form: Form::default(),
            revision: FIRST_REVISION,
            compacted: NEVER_COMPACTED,
            steps: 0,
            term: (Term::ZERO, TimestampMs::ZERO),
            quota: None,
            retention: None,
            is_large: false,
            live: SharedMap::default(),
            deleted: SharedMap::default(),
            tombstones: SharedMap::default(),
            changes: SharedMap::default(),
            unswept: None,
            leases: SharedMap::default(),
            renewals: SharedMap::default(),
            leased: SharedMap::default(),
            live_size: Size::default(),
            garbage: Garbage::default(),
            freed: Size::default(),
            made: 0,
        }
    }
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
    pub fn get(&self, key: &[u8]) -> Option<KeyValue> {
        self.live.get_key_value(key).map(|(newest, ())| newest.to_wire())
    }

    /// A key's newest version, which may be a compacted tombstone. This lookup prepares for a change of the key.
    pub(super) fn newest(&self, key: &[u8]) -> Option<&Version> {
        let live = self.live.get_for_change(key, Version::reference_count);
        live.or_else(|| self.deleted.get_key_value(key)).map(|(newest, ())| newest)
    }

    /// The keys of a range, in order, as of a [readable](Keys::readable) revision; `None` stands for the newest.
    pub fn at(&self, range: &KeyRange, revision: Option<i64>) -> Box<dyn Iterator<Item = &Version> + Send + '_> {
        let Some(revision) = revision else { return Box::new(range.select(&self.live)) };
        let then = move |newest| self.older(newest).find(|version| version.mod_revision() <= revision);
        Box::new(self.known_in(range).filter_map(then).filter(|version| !version.is_deletion()))
    }

    /// The number of keys that [`Keys::at`] yields. For a past revision, this scans the range or the later changes,
    /// whichever is shorter.
    #[must_use]
    pub fn count(&self, range: &KeyRange, revision: Option<i64>) -> usize {
        let now = range.select(&self.live).len();
        let Some(revision) = revision else { return now };
        let since = self.changes_from(revision + 1);
        if since.len() >= now + range.select(&self.deleted).len() {
            return self.at(range, Some(revision)).count();
        }
        let undone = since.filter(|change| change.number() <= 1 && range.contains(change.key()));
        now.saturating_add_signed(undone.map(|change| if change.is_deletion() { 1 } else { -1 }).sum())
    }

    /// The newest versions of a range's keys, in order, including retained tombstones.
    pub(super) fn known_in<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a Version> + use<'a> {
        let (mut live, mut deleted) = (range.select(&self.live).peekable(), range.select(&self.deleted).peekable());
        std::iter::from_fn(move || loop {
            match deleted.next_if(|deleted| live.peek().is_none_or(|live| deleted < live)) {
                Some(tombstone) if tombstone.mod_revision() < self.compacted => {}
                next => return next.or_else(|| live.next()),
            }
        })
    }

    /// A key's retained versions, from the newest one back. Of several at one revision, only the last counts.
    pub(super) fn older<'a>(&'a self, newest: &'a Version) -> impl Iterator<Item = &'a Version> {
        let mut last: Option<&Version> = None;
        // `successors` would look up one version more than the caller takes.
        std::iter::from_fn(move || {
            last = Some(last.map_or(Some(newest), |last| self.before_revision(self.change_of(last)?))?);
            last
        })
    }

    /// The change that made a version, if it may lead to an older one.
    pub(super) fn change_of(&self, version: &Version) -> Option<&Change> {
        let may_lead_on = version.may_have_older() && version.mod_revision() >= self.compacted;
        may_lead_on.then(|| self.changes.get(&version.id()))?
    }

    /// The version that a change replaced, unless it is compacted.
    pub(super) fn replaced_by<'a>(&self, change: &'a Change) -> Option<&'a Version> {
        change.before.as_ref().filter(|before| self.retains(before, change))
    }

    /// Whether a version that `next` replaced survives the last compaction.
    pub(super) fn retains(&self, version: &Version, next: &Version) -> bool {
        version.mod_revision() >= self.compacted || next.mod_revision() > self.compacted && !version.is_deletion()
    }

    fn before_revision<'a>(&'a self, change: &'a Change) -> Option<&'a Version> {
        let mut before = self.replaced_by(change)?;
        while before.mod_revision() == change.mod_revision() {
            before = self.replaced_by(self.change_of(before)?)?;
        }
        Some(before)
    }

    /// The changes from a revision on, in order. Those of one revision are all there, or none.
    pub fn changes_from(&self, revision: i64) -> impl ExactSizeIterator<Item = &Change> + Clone {
        self.changes.from(&(revision, 0)).map(|(_, change)| change)
    }

    /// The number of retained changes.
    #[must_use]
    pub fn changes_len(&self) -> usize {
        self.changes.len()
    }

    /// All retained versions, by key, and each key's newest first.
    pub fn versions(&self) -> impl Iterator<Item = &Version> {
        self.known_in(&KeyRange::all()).flat_map(|newest| self.older(newest))
    }

    /// The same as etcd's messages.
    pub fn all_versions(&self) -> impl Iterator<Item = KeyValue> + '_ {
        self.versions().map(Version::to_wire)
    }

    /// What a key was before one of its changes, if it was there and that is kept.
    #[must_use]
    pub fn before(&self, change: &Change) -> Option<KeyValue> {
        self.before_revision(change).filter(|before| !before.is_deletion()).map(Version::to_wire)
    }

    /// A checksum over all keys as they were at a revision; zero stands for the newest. The same on all replicas, and
    /// before and after the revision was compacted.
    ///
    /// # Errors
    /// If the revision can't be read.
    pub fn checksum(&self, revision: i64) -> Result<u32, KeysRejection> {
        let everything = KeyRange::new(&"\0".into(), &"\0".into());
        let sum = self.at(&everything, self.readable(revision)?).fold(0, |sum, version| {
            let numbers = version.numbers().into_iter().chain([version.key().len() as i64]);
            let sum = numbers.fold(sum, |sum, number| crc32c::crc32c_append(sum, &number.to_le_bytes()));
            crc32c::crc32c_append(crc32c::crc32c_append(sum, version.key()), version.value())
        });
        Ok(sum)
    }

    /// Adds a key's next version after its [newest](Keys::newest) one. The lease must exist.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8], lease: i64, newest: Option<Version>) {
        let (revision, place) = self.next_change();
        let live = newest.as_ref().filter(|newest| !newest.is_deletion());
        let (created, number) = live.map_or((revision, 1), |live| (live.create_revision(), live.number() + 1));
        self.add(Version::new(key, value, [created, revision, number, lease], place, newest.is_some()), newest);
    }

    /// Deletes the key of a live version.
    pub(super) fn delete(&mut self, live: Version) {
        let (revision, place) = self.next_change();
        self.add(Version::new(live.key(), &[], [0, revision, 0, 0], place, true), Some(live));
    }

    /// All changes of a command have the same revision.
    fn next_change(&mut self) -> ChangeId {
        if self.made == 0 {
            self.revision += 1;
        }
        self.made += 1;
        (self.revision, self.made - 1)
    }

    /// Appends a change. `before` is the key's newest version so far.
    pub(super) fn add(&mut self, version: Version, before: Option<Version>) {
        self.set_newest(&version, before.as_ref());
        let garbage = self.garbage;
        self.garbage = garbage + Garbage::of(&version, before.as_ref());
        self.changes.insert(version.id(), Change { version, before, garbage });
    }

    pub(super) fn set_newest(&mut self, version: &Version, before: Option<&Version>) {
        if version.is_deletion() {
            self.live.remove(version.key());
            self.deleted.insert(version.clone(), ());
            self.tombstones.insert(version.id(), version.clone());
        } else {
            self.live.insert(version.clone(), ());
            self.live_size = self.live_size + Size::of(version);
        }
        match before {
            Some(before) if !before.is_deletion() => self.live_size = self.live_size - Size::of(before),
            Some(_) if !version.is_deletion() => _ = self.deleted.remove(version.key()),
            _ => {}
        }
        let (had, lease) = (before.map_or(0, Version::lease), version.lease());
        if had != 0 && had != lease {
            self.leased.remove(&(had, version.clone()));
        }
        if lease != 0 {
            self.leased.insert((lease, version.clone()), ());
        }
    }
}
