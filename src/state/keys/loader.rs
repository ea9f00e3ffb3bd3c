//! Builds the keys from the chunks of a snapshot.
//!
//! Versions arrive ordered by key, so the indexes by key are built in one pass. Changes are collected in buckets of
//! revisions. At the end, each bucket is sorted, moved into the history and freed, so the history is never in memory twice.

use super::compaction::Garbage;
use super::quota::Size;
use super::snapshot::SECTIONS;
use super::store::{Change, Keys};
use super::version::{ChangeId, Version};
use crate::codec::{ensure, DecodeError};
use crate::form::Form;
use crate::loading::Builder;
use crate::sections::Sections;
use balsa_common::shared_map::MapBuilder;
use bytes::Bytes;
use std::sync::Arc;

/// The average number of versions per bucket.
const BUCKET_VERSIONS: usize = 8_000;
/// About as many as the largest quota fills. A false count must take no memory.
const BUCKETS_MAX: usize = 1 << 12;

#[derive(Default)]
pub(super) struct KeysBuilder {
    /// The state that this one replaces.
    older: Option<Arc<Keys>>,
    /// In the versioned form, once its header was read.
    pub leases_left: Option<u32>,
    versions_left: u32,
    pub keys: Keys,
    live: MapBuilder<Version, ()>,
    deleted: MapBuilder<Version, ()>,
    /// Here `Change::garbage` is that of the change alone.
    buckets: Vec<Vec<(ChangeId, Change)>>,
    /// The version that was read last, and whether an older one of its key follows.
    last: Option<(Version, bool)>,
}

impl Builder for KeysBuilder {
    type State = Keys;

    const SECTIONS: Sections<Keys, KeysBuilder> = SECTIONS;

    fn read_versioned(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        self.read_versioned_chunk(chunk)
    }

    fn build(mut self, form: Form) -> Result<Keys, DecodeError> {
        let has_leases = form == Form::Sections || self.leases_left == Some(0);
        let has_versions = self.versions_left == 0 && !matches!(self.last, Some((_, true)));
        ensure(has_leases && has_versions, || "leases or versions are missing".into())?;
        self.keys.form = form;
        match (form, self.keys.quota) {
            (Form::Versioned, None) => Ok(self.keys), // version 1 was read straight into them
            _ => self.into_keys(),
        }
    }
}

impl KeysBuilder {
    pub fn new(older: Option<Arc<Keys>>) -> KeysBuilder {
        KeysBuilder { older, ..KeysBuilder::default() }
    }

    /// Must precede [`KeysBuilder::add`].
    pub fn expect_versions(&mut self, count: u32) {
        self.versions_left = count;
        self.buckets.resize_with((1 + count as usize / BUCKET_VERSIONS).min(BUCKETS_MAX), Vec::new);
    }

    pub fn add(&mut self, version: Version) -> Result<(), DecodeError> {
        ensure(self.versions_left > 0, || "there are more versions than the header says".into())?;
        self.versions_left -= 1;
        self.keys.check_version(&version)?;
        let ((revision, place), has_older) = (version.id(), version.may_have_older());
        let in_order = match &self.last {
            Some((newer, true)) => *newer == version && version.id() < newer.id() && self.keys.retains(&version, newer),
            Some((last, false)) => *last < version,
            None => true,
        };
        let is_change = revision >= self.keys.compacted;
        ensure(in_order && (is_change || place == 0 && !has_older && !version.is_deletion()), || {
            format!("a key's version of revision {revision} is out of place")
        })?;
        let version = self.shared(&version, is_change).unwrap_or(version);
        match self.last.take() {
            Some((newer, true)) => self.add_change(newer, Some(version.clone())),
            _ => self.add_newest(version.clone()),
        }
        if is_change && !has_older {
            self.add_change(version.clone(), None);
        }
        self.last = Some((version, has_older));
        Ok(())
    }

    /// The same version in the older state. Contents are compared, because that state may have diverged.
    fn shared(&self, version: &Version, is_change: bool) -> Option<Version> {
        let older = self.older.as_ref()?;
        let found = match is_change {
            true => &older.changes.get(&version.id())?.version,
            false => {
                older.older(older.newest(version.key())?).find(|it| it.mod_revision() <= version.mod_revision())?
            }
        };
        let is_equal = found == version && found.numbers() == version.numbers() && found.value() == version.value();
        (is_equal && (found.may_have_older() || !version.may_have_older())).then(|| found.clone())
    }

    fn add_newest(&mut self, version: Version) {
        if version.is_deletion() {
            return self.deleted.push(version, ());
        }
        if version.lease() != 0 {
            self.keys.leased.insert((version.lease(), version.clone()), ());
        }
        self.keys.live_size = self.keys.live_size + Size::of(&version);
        self.live.push(version, ());
    }

    fn add_change(&mut self, version: Version, before: Option<Version>) {
        let (id, garbage) = (version.id(), Garbage::of(&version, before.as_ref()));
        let revisions_each = (self.keys.revision - self.keys.compacted) / self.buckets.len() as i64 + 1;
        let bucket = ((id.0 - self.keys.compacted) / revisions_each) as usize;
        self.buckets[bucket].push((id, Change { version, before, garbage }));
    }

    fn into_keys(self) -> Result<Keys, DecodeError> {
        let (mut changes, mut tombstones) = (MapBuilder::default(), MapBuilder::default());
        let (mut garbage, mut next) = (Garbage::default(), (0, 0));
        for mut bucket in self.buckets {
            bucket.sort_unstable_by_key(|(id, _)| *id);
            for (id, change) in bucket {
                ensure(id == next || id > next && id.1 == 0, || format!("revision {} lacks a change", id.0))?;
                let own = change.garbage;
                // The first condition avoids a cache miss for each put.
                if own.after.versions > 0 && change.is_deletion() {
                    tombstones.push(id, change.version.clone());
                }
                changes.push(id, Change { garbage, ..change });
                (garbage, next) = (garbage + own, (id.0, id.1 + 1));
            }
        }
        let (live, deleted) = (self.live.finish(), self.deleted.finish());
        Ok(Keys { live, deleted, tombstones: tombstones.finish(), changes: changes.finish(), garbage, ..self.keys })
    }
}
