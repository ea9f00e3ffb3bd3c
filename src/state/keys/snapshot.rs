//! The sections of the key-value store's snapshot. `docs/formats/snapshots.md` has their layouts.
//!
//! Versions are ordered by key, so that loading needs no search or sort by key. The current keys, lease attachments and
//! watch events are derived from them.

use super::leases::Lease;
use super::loader::KeysBuilder;
use super::range::KeyRange;
use super::retention::PREFIXES_LEN_MAX;
use super::store::{Keys, LEASE_BYTES};
use super::version::Version;
use super::versioned;
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use crate::form::Form;
use crate::loading::ChunkLoader;
use crate::sections::{has_sections, items, Items, Section, Sections, HEAD_LEN};
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::{Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{KEYS_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use balsa_group::machine::{Chunks, Loader};
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

pub(super) const SECTIONS: Sections<Keys, KeysBuilder> = Sections::new(&[
    Section::new(1, 5 * 8 + 4, Keys::encode_header, KeysBuilder::decode_header),
    Section::new(2, 8 + 1, Keys::encode_quota, |builder, reader| builder.keys.decode_quota(reader)),
    Section::list(3, Keys::lease_items, |builder, reader| builder.keys.decode_lease(reader)),
    Section::list(4, Keys::version_items, KeysBuilder::decode_version),
    Section::new(5, 8 + 8, Keys::encode_retention, |builder, reader| builder.keys.decode_retention(reader)),
    Section::list(6, Keys::deleted_prefix_items, |builder, reader| builder.keys.decode_deleted_prefix(reader)),
]);

// For a state that is stored in bases. Each item adds a head to the bytes that it counts for, and a lease is the smallest.
// A version adds one more byte, which its key makes up for. One byte stays for the tag of the machine.
const _: () = assert!(
    SECTIONS.len_max() + PREFIXES_LEN_MAX + KEYS_BYTES_MAX / LEASE_BYTES * (HEAD_LEN + LEASE_BYTES)
        < SNAPSHOT_BYTES_MAX
);

/// Numbers that are only ever counted up stay below this; a snapshot that holds a higher one is none of ours.
const COUNTER_MAX: i64 = 1 << 62;

impl SteppedSnapshot for Keys {
    const NAME: &'static str = "keys";

    fn encode(&self, into: &mut BytesMut) {
        into.reserve(self.bytes());
        match self.form {
            Form::Versioned => self.encode_versioned(into),
            Form::Sections => SECTIONS.encode(self, into),
        }
    }

    fn bytes(&self) -> usize {
        self.encoded_bytes(self.kept_size()) as usize
    }

    fn decode(snapshot: &Bytes) -> Result<Keys, DecodeError> {
        ChunkLoader::new(KeysBuilder::new(None)).decode(snapshot)
    }

    fn is_large(&self) -> bool {
        self.is_large
    }

    fn chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        match self.form {
            Form::Versioned => self.versioned_chunks(chunk_bytes),
            Form::Sections => SECTIONS.chunks(self, chunk_bytes),
        }
    }

    fn loader(older: Option<Arc<Keys>>) -> Box<dyn Loader<Keys>> {
        Box::new(ChunkLoader::new(KeysBuilder::new(older)))
    }

    fn level_of(snapshot: &Bytes) -> Level {
        match has_sections(snapshot) {
            true => SECTIONS.level_of(snapshot),
            false => versioned::level_of(snapshot),
        }
    }
}

impl KeysBuilder {
    fn decode_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.keys.decode_counters(reader)?;
        self.expect_versions(reader.u32("versions")?);
        Ok(())
    }

    /// Reads to the end.
    pub(super) fn decode_version(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.add(Version::decode(reader)?)
    }
}

impl Keys {
    fn encode_header(&self, into: &mut BytesMut) {
        self.encode_counters(into);
        into.put_u32_le(self.kept_size().versions as u32);
    }

    pub(super) fn encode_counters(&self, into: &mut BytesMut) {
        put_numbers(into, [self.revision as u64, self.compacted as u64, self.steps, self.term.0 .0, self.term.1 .0]);
    }

    pub(super) fn decode_counters(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.revision = reader.i64("revision")?;
        self.compacted = reader.i64("compacted revision")?;
        self.steps = reader.u64("steps")?;
        self.term = (Term(reader.u64("term")?), TimestampMs(reader.u64("time of the term")?));
        let counted = (1..=COUNTER_MAX).contains(&self.revision) && self.steps <= COUNTER_MAX as u64;
        ensure(counted && (-1..=self.revision).contains(&self.compacted), || {
            format!("revision {} was never reached, or {} never compacted", self.revision, self.compacted)
        })
    }

    pub(super) fn encode_quota(&self, into: &mut BytesMut) {
        if let Some(quota) = self.quota {
            into.put_u64_le(quota);
            into.put_u8(self.is_large.into());
        }
    }

    pub(super) fn decode_quota(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.quota = Some(reader.u64("quota")?);
        self.is_large = reader.flag("flag of a large state")?;
        Ok(())
    }

    fn lease_items(&self) -> Items<'_> {
        items(self.leases(), |into, (id, lease)| put_lease(into, id, lease))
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

    fn version_items(&self) -> Items<'_> {
        items(self.versions_by_key(), |into, (version, has_older)| self.encode_version(version, has_older, into))
    }

    /// All retained versions, each key's newest first, and whether an older one of that key follows.
    pub(super) fn versions_by_key(&self) -> impl Iterator<Item = (&Version, bool)> + Send {
        let (mut newest, mut older) = (self.known_in(&KeyRange::all()), None::<&Version>);
        std::iter::from_fn(move || {
            let version = older.or_else(|| newest.next())?;
            older = self.change_of(version).and_then(|change| self.replaced_by(change));
            Some((version, older.is_some()))
        })
    }

    pub(super) fn encode_version(&self, version: &Version, has_older: bool, into: &mut BytesMut) {
        let (revision, place) = version.id();
        version.encode(into, if revision < self.compacted { 0 } else { place }, has_older);
    }

    pub(super) fn check_version(&self, version: &Version) -> Result<(), DecodeError> {
        let is_known = (0..=self.revision).contains(&version.mod_revision()) && version.number() >= 0;
        ensure(is_known, || format!("revision {} was never reached", version.mod_revision()))
    }
}

pub(super) fn put_lease(into: &mut BytesMut, id: i64, lease: &Lease) {
    put_numbers(into, [id as u64, lease.seconds as u64, lease.renewal, lease.renewed.0]);
}
