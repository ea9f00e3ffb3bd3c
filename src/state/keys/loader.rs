//! Builds the keys from the chunks of a snapshot.
//!
//! Versions arrive ordered by key, so the indexes by key are built in one pass. Changes are collected in buckets of
//! revisions. At the end, each bucket is sorted, moved into the history and freed, so the history is never in memory twice.

use super::compaction::Garbage;
use super::quota::Size;
use super::store::{Change, Keys};
use super::version::{ChangeId, Version};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::shared_map::MapBuilder;
use balsa_group::machine::Loader;
use bytes::Bytes;
use std::sync::Arc;

/// The average number of versions per bucket.
const BUCKET_VERSIONS: usize = 8_000;

#[derive(Default)]
pub(super) struct KeysLoader {
    /// The state that this one replaces.
    older: Option<Arc<Keys>>,
    has_header: bool,
    leases_left: u32,
    versions_left: u32,
    keys: Keys,
    live: MapBuilder<Version, ()>,
    deleted: MapBuilder<Version, ()>,
    /// Here `Change::garbage` is that of the change alone.
    buckets: Vec<Vec<(ChangeId, Change)>>,
    /// The version that was read last, and whether an older one of its key follows.
    last: Option<(Version, bool)>,
}

impl Loader<Keys> for KeysLoader {
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.read(chunk).map_err(|error| format!("snapshot of keys: {error}"))
    }

    fn finish(self: Box<Self>) -> Result<Keys, String> {
        self.into_keys().map_err(|error| format!("snapshot of keys: {error}"))
    }
}

impl KeysLoader {
    pub fn new(older: Option<Arc<Keys>>) -> KeysLoader {
        KeysLoader { older, ..KeysLoader::default() }
    }

    pub fn read(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(chunk);
        if !self.has_header {
            self.read_header(&mut reader)?;
        }
        while self.leases_left > 0 && reader.peek().is_some() {
            self.keys.decode_lease(&mut reader)?;
            self.leases_left -= 1;
        }
        while self.versions_left > 0 && reader.peek().is_some() {
            self.add(Version::decode(&mut reader)?)?;
            self.versions_left -= 1;
        }
        reader.finish()
    }

    fn read_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        (self.keys, self.has_header) = (Keys::decode_header(reader)?, true);
        if self.keys.quota.is_none() {
            return self.keys.decode_lists(reader);
        }
        (self.leases_left, self.versions_left) = (reader.u32("leases")?, reader.u32("versions")?);
        self.buckets.resize_with(1 + self.versions_left as usize / BUCKET_VERSIONS, Vec::new);
        Ok(())
    }

    fn add(&mut self, version: Version) -> Result<(), DecodeError> {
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

    pub fn into_keys(self) -> Result<Keys, DecodeError> {
        let is_complete = self.has_header && self.leases_left == 0 && self.versions_left == 0;
        ensure(is_complete && !matches!(self.last, Some((_, true))), || "leases or versions are missing".into())?;
        if self.keys.quota.is_none() {
            return Ok(self.keys);
        }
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
