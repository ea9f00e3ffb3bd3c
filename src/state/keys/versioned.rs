//! The key-value store's snapshot below feature level 7. Frozen: replicas of release 0.6.0 hash exactly these bytes.
//!
//! Version 1 is used without a quota, and lists changes by revision. Version 2 has the contents of the sections without
//! tags. `docs/formats/versioned-snapshots.md` has the layouts. The reader stays for ever; `form` says when the writer is
//! used.

use super::command::LEVEL_OF_QUOTA;
use super::leases::Lease;
use super::loader::KeysBuilder;
use super::snapshot::put_lease;
use super::store::{Keys, LEASE_BYTES, VERSION_BYTES};
use super::version::Version;
use crate::codec::{chunks_of, ensure, put_bytes, DecodeError, Reader};
use balsa_common::level::Level;
use balsa_common::limits::KEYS_BYTES_MAX;
use balsa_group::machine::Chunks;
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;

const VERSION: u8 = 1;
const VERSION_WITH_QUOTA: u8 = 2;

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match snapshot.first() {
        Some(&VERSION_WITH_QUOTA) => LEVEL_OF_QUOTA,
        _ => Level(2),
    }
}

/// A part of a snapshot of version 2. Chunks end between items.
enum Item<'a> {
    Header,
    Lease(i64, &'a Lease),
    Version { version: &'a Version, has_older: bool },
}

/// The writer.
impl Keys {
    pub(super) fn encode_versioned(&self, into: &mut BytesMut) {
        if self.quota.is_some() {
            return self.items().for_each(|item| self.put_item(into, item));
        }
        into.put_u8(VERSION);
        self.encode_counters(into);
        into.put_u32_le(self.leases.len() as u32);
        self.leases().for_each(|(id, lease)| put_lease(into, id, lease));
        let older = self.unchanged();
        into.put_u32_le(older.len() as u32);
        older.into_iter().for_each(|version| put_version(into, version));
        into.put_u32_le(self.changes.len() as u32);
        self.changes.values().for_each(|version| put_version(into, version));
    }

    /// Version 1 is small, and has one chunk.
    pub(super) fn versioned_chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        match self.quota {
            Some(_) => chunks_of(self.items(), chunk_bytes, |into, item| self.put_item(into, item)),
            None => chunks_of(once(self), 0, |into, keys| keys.encode_versioned(into)),
        }
    }

    fn items(&self) -> impl Iterator<Item = Item<'_>> + Send {
        let leases = self.leases().map(|(id, lease)| Item::Lease(id, lease));
        let versions = self.versions_by_key().map(|(version, has_older)| Item::Version { version, has_older });
        once(Item::Header).chain(leases).chain(versions)
    }

    fn put_item(&self, into: &mut BytesMut, item: Item<'_>) {
        match item {
            Item::Header => {
                into.put_u8(VERSION_WITH_QUOTA);
                self.encode_counters(into);
                self.encode_quota(into);
                into.put_u32_le(self.leases.len() as u32);
                into.put_u32_le(self.kept_size().versions as u32);
            }
            Item::Lease(id, lease) => put_lease(into, id, lease),
            Item::Version { version, has_older } => {
                into.put_u32_le(version.encoded_len() as u32);
                self.encode_version(version, has_older, into);
            }
        }
    }

    /// What was there at the compacted revision and not changed at it, in the order of the keys.
    pub(super) fn unchanged(&self) -> Vec<&Version> {
        let replaced = self.changes.values().filter_map(|change| self.replaced_by(change));
        let all = self.live.iter().map(|(version, ())| version).chain(replaced);
        let mut unchanged: Vec<&Version> = all.filter(|version| version.mod_revision() < self.compacted).collect();
        unchanged.sort();
        unchanged
    }
}

fn put_version(into: &mut BytesMut, version: &Version) {
    version.numbers().into_iter().for_each(|number| into.put_i64_le(number));
    put_bytes(into, version.key());
    put_bytes(into, version.value());
}

/// The reader.
impl KeysBuilder {
    pub(super) fn read_versioned_chunk(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(chunk);
        let mut leases_left = match self.leases_left {
            Some(left) => left,
            None => self.read_versioned_header(&mut reader)?,
        };
        while leases_left > 0 && reader.peek().is_some() {
            self.keys.decode_lease(&mut reader)?;
            leases_left -= 1;
        }
        self.leases_left = Some(leases_left);
        while reader.peek().is_some() {
            self.decode_version(&mut reader.part("version")?)?;
        }
        Ok(())
    }

    /// Returns how many leases follow. Version 1 is read to its end.
    fn read_versioned_header(&mut self, reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_QUOTA).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_QUOTA}")
        })?;
        self.keys.decode_counters(reader)?;
        if version == VERSION {
            return self.keys.decode_lists(reader).map(|()| 0);
        }
        self.keys.decode_quota(reader)?;
        let leases = reader.u32("leases")?;
        self.expect_versions(reader.u32("versions")?);
        Ok(leases)
    }
}

impl Keys {
    /// Reads the three lists of version 1.
    fn decode_lists(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        const VERSIONS_MAX: usize = KEYS_BYTES_MAX / VERSION_BYTES;
        for _ in 0..reader.count("leases", KEYS_BYTES_MAX / LEASE_BYTES, LEASE_BYTES)? {
            self.decode_lease(reader)?;
        }
        for _ in 0..reader.count("older versions", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_listed_version(reader)?;
            let in_order = self.live.last().is_none_or(|(last, ())| *last < version);
            ensure(in_order && version.mod_revision() < self.compacted && !version.is_deletion(), || {
                format!("a key's version of revision {} is out of place", version.mod_revision())
            })?;
            self.set_newest(&version, None);
        }
        for _ in 0..reader.count("changes", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_listed_version(reader)?;
            let (revision, before) = (version.mod_revision(), self.newest(version.key()).cloned());
            let in_order = revision >= self.changes.last().map_or(self.compacted, |(last, _)| last.0);
            ensure(in_order && before.as_ref().is_none_or(|before| self.retains(before, &version)), || {
                format!("the change of revision {revision} is out of order")
            })?;
            self.add(version, before);
        }
        Ok(())
    }

    fn decode_listed_version(&self, reader: &mut Reader<'_>) -> Result<Version, DecodeError> {
        let (created, revision) = (reader.i64("create revision")?, reader.i64("revision of a version")?);
        let numbers = [created, revision, reader.i64("number of a version")?, reader.i64("lease of a key")?];
        let place = self.changes.last().filter(|(last, _)| last.0 == revision).map_or(0, |(last, _)| last.1 + 1);
        let version = Version::new(&reader.slice("key")?, &reader.slice("value")?, numbers, place, true);
        self.check_version(&version).map(|()| version)
    }
}
