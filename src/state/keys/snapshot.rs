//! The snapshot formats of the key-value store. Equal states encode to equal bytes. Without a quota:
//!
//! ```text
//! version u8 = 1 | revision i64 | compacted i64 | steps u64 | term u64 | the log's time at its first command u64
//! leases   u32 x { id i64 | seconds i64 | renewal u64 | renewed u64 }                                  ascending by id
//! older    u32 x version    what lies below the compacted revision                ascending by key, then by revision
//! changes  u32 x version    what was changed since                            by revision, and as it was changed there
//!
//! version  create revision i64 | revision i64 | version i64 | lease i64 | key u32 x u8 | value u32 x u8
//! ```
//!
//! With a quota (level 4), versions are ordered by key, so that loading needs no search or sort by key:
//!
//! ```text
//! version u8 = 2 | the five numbers above | quota u64 | is large u8 | leases u32 | versions u32
//! each lease, as above
//! each version: length u32 | its bytes, see `version`               ascending by key, and each key's newest first
//! ```
//!
//! Numbers are little-endian. Version number zero is a tombstone. The current keys, lease attachments and watch events
//! are derived from these lists.

use super::command::LEVEL_OF_QUOTA;
use super::leases::Lease;
use super::loader::KeysLoader;
use super::range::KeyRange;
use super::store::{Keys, LEASE_BYTES, VERSION_BYTES};
use super::version::Version;
use crate::codec::{chunks_of, ensure, put_bytes, put_numbers, DecodeError, Reader};
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::{Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{KEYS_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use balsa_group::machine::{Chunks, Loader};
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;
use std::sync::Arc;

const VERSION: u8 = 1;
const VERSION_WITH_QUOTA: u8 = 2;
/// Numbers that are only ever counted up stay below this; a snapshot that holds a higher one is none of ours.
const COUNTER_MAX: i64 = 1 << 62;
/// What stands before leases and versions, and the tag of the snapshot.
const HEADER_BYTES: usize = 1 + 1 + 5 * 8 + 3 * 4;
const _: () = assert!(HEADER_BYTES + KEYS_BYTES_MAX <= SNAPSHOT_BYTES_MAX);

/// A part of a snapshot of version 2. Chunks end between items.
enum Item<'a> {
    Header,
    Lease(i64, &'a Lease),
    Version { version: &'a Version, has_older: bool },
}

impl SteppedSnapshot for Keys {
    const NAME: &'static str = "keys";

    fn encode(&self, into: &mut BytesMut) {
        into.reserve(HEADER_BYTES + self.bytes());
        if self.quota.is_some() {
            return self.items().for_each(|item| self.put_item(into, item));
        }
        self.put_header(into, VERSION);
        into.put_u32_le(self.leases.len() as u32);
        self.leases().for_each(|(id, lease)| put_lease(into, id, lease));
        let older = self.unchanged();
        into.put_u32_le(older.len() as u32);
        older.into_iter().for_each(|version| put_version(into, version));
        into.put_u32_le(self.changes.len() as u32);
        self.changes.values().for_each(|version| put_version(into, version));
    }

    fn bytes(&self) -> usize {
        self.encoded_bytes(self.kept_size()) as usize
    }

    fn decode(snapshot: &Bytes) -> Result<Keys, DecodeError> {
        let mut loader = KeysLoader::new(None);
        loader.read(snapshot)?;
        loader.into_keys()
    }

    fn is_large(&self) -> bool {
        self.is_large
    }

    /// Version 1 is small, and has one chunk.
    fn chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        match self.quota {
            Some(_) => chunks_of(self.items(), chunk_bytes, |into, item| self.put_item(into, item)),
            None => chunks_of(once(self), 0, |into, keys| keys.encode(into)),
        }
    }

    fn loader(older: Option<Arc<Keys>>) -> Box<dyn Loader<Keys>> {
        Box::new(KeysLoader::new(older))
    }

    fn level_of(snapshot: &Bytes) -> Level {
        match snapshot.first() {
            Some(&VERSION_WITH_QUOTA) => LEVEL_OF_QUOTA,
            _ => Level(2),
        }
    }
}

impl Keys {
    fn items(&self) -> impl Iterator<Item = Item<'_>> + Send {
        let (mut newest, mut older) = (self.known_in(&KeyRange::all()), None::<&Version>);
        let versions = std::iter::from_fn(move || {
            let version = older.or_else(|| newest.next())?;
            older = self.change_of(version).and_then(|change| self.replaced_by(change));
            Some(Item::Version { version, has_older: older.is_some() })
        });
        once(Item::Header).chain(self.leases().map(|(id, lease)| Item::Lease(id, lease))).chain(versions)
    }

    fn put_item(&self, into: &mut BytesMut, item: Item<'_>) {
        match item {
            Item::Header => {
                self.put_header(into, VERSION_WITH_QUOTA);
                into.put_u64_le(self.limit_bytes());
                into.put_u8(self.is_large.into());
                into.put_u32_le(self.leases.len() as u32);
                into.put_u32_le(self.kept_size().versions as u32);
            }
            Item::Lease(id, lease) => put_lease(into, id, lease),
            Item::Version { version, has_older } => {
                let (revision, place) = version.id();
                version.encode(into, if revision < self.compacted { 0 } else { place }, has_older);
            }
        }
    }

    fn put_header(&self, into: &mut BytesMut, version: u8) {
        into.put_u8(version);
        put_numbers(into, [self.revision as u64, self.compacted as u64, self.steps, self.term.0 .0, self.term.1 .0]);
    }

    /// What was there at the compacted revision and not changed at it, in the order of the keys.
    pub(super) fn unchanged(&self) -> Vec<&Version> {
        let replaced = self.changes.values().filter_map(|change| self.replaced_by(change));
        let all = self.live.iter().map(|(version, ())| version).chain(replaced);
        let mut unchanged: Vec<&Version> = all.filter(|version| version.mod_revision() < self.compacted).collect();
        unchanged.sort();
        unchanged
    }

    /// Reads up to the first count.
    pub(super) fn decode_header(reader: &mut Reader<'_>) -> Result<Keys, DecodeError> {
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_QUOTA).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_QUOTA}")
        })?;
        let keys = Keys {
            revision: reader.i64("revision")?,
            compacted: reader.i64("compacted revision")?,
            steps: reader.u64("steps")?,
            term: (Term(reader.u64("term")?), TimestampMs(reader.u64("time of the term")?)),
            quota: (version == VERSION_WITH_QUOTA).then(|| reader.u64("quota")).transpose()?,
            is_large: version == VERSION_WITH_QUOTA && reader.flag("flag of a large state")?,
            ..Keys::default()
        };
        let counted = (1..=COUNTER_MAX).contains(&keys.revision) && keys.steps <= COUNTER_MAX as u64;
        ensure(counted && (-1..=keys.revision).contains(&keys.compacted), || {
            format!("revision {} was never reached, or {} never compacted", keys.revision, keys.compacted)
        })?;
        Ok(keys)
    }

    pub(super) fn decode_lease(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let id = reader.i64("lease")?;
        let lease = Lease {
            seconds: reader.i64("seconds")?,
            renewal: reader.u64("renewal")?,
            renewed: TimestampMs(reader.u64("time of the renewal")?),
        };
        ensure(self.leases.last().is_none_or(|(last, _)| *last < id), || format!("lease {id} is out of order"))?;
        ensure(lease.renewal <= self.steps, || format!("the last renewal of lease {id} is in the future"))?;
        self.set_lease(id, lease);
        Ok(())
    }

    /// Reads the three lists of version 1.
    pub(super) fn decode_lists(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        const VERSIONS_MAX: usize = KEYS_BYTES_MAX / VERSION_BYTES;
        for _ in 0..reader.count("leases", KEYS_BYTES_MAX / LEASE_BYTES, LEASE_BYTES)? {
            self.decode_lease(reader)?;
        }
        for _ in 0..reader.count("older versions", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_version(reader)?;
            let in_order = self.live.last().is_none_or(|(last, ())| *last < version);
            ensure(in_order && version.mod_revision() < self.compacted && !version.is_deletion(), || {
                format!("a key's version of revision {} is out of place", version.mod_revision())
            })?;
            self.set_newest(&version, None);
        }
        for _ in 0..reader.count("changes", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_version(reader)?;
            let (revision, before) = (version.mod_revision(), self.newest(version.key()).cloned());
            let in_order = revision >= self.changes.last().map_or(self.compacted, |(last, _)| last.0);
            ensure(in_order && before.as_ref().is_none_or(|before| self.retains(before, &version)), || {
                format!("the change of revision {revision} is out of order")
            })?;
            self.add(version, before);
        }
        Ok(())
    }

    fn decode_version(&self, reader: &mut Reader<'_>) -> Result<Version, DecodeError> {
        let (created, revision) = (reader.i64("create revision")?, reader.i64("revision of a version")?);
        let numbers = [created, revision, reader.i64("number of a version")?, reader.i64("lease of a key")?];
        let place = self.changes.last().filter(|(last, _)| last.0 == revision).map_or(0, |(last, _)| last.1 + 1);
        let version = Version::new(&reader.slice("key")?, &reader.slice("value")?, numbers, place, true);
        self.check_version(&version).map(|()| version)
    }

    pub(super) fn check_version(&self, version: &Version) -> Result<(), DecodeError> {
        let is_known = (0..=self.revision).contains(&version.mod_revision()) && version.number() >= 0;
        ensure(is_known, || format!("revision {} was never reached", version.mod_revision()))
    }
}

fn put_lease(into: &mut BytesMut, id: i64, lease: &Lease) {
    put_numbers(into, [id as u64, lease.seconds as u64, lease.renewal, lease.renewed.0]);
}

fn put_version(into: &mut BytesMut, version: &Version) {
    version.numbers().into_iter().for_each(|number| into.put_i64_le(number));
    put_bytes(into, version.key());
    put_bytes(into, version.value());
}
