//! The snapshot format of the key-value store. Equal states encode to equal bytes.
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
//! Numbers are little-endian. Version number zero is a tombstone. The current keys, lease attachments and watch events
//! are derived from these lists.

use super::leases::Lease;
use super::store::{bytes_of, is_deletion, Keys, Placed, LEASE_BYTES, VERSION_BYTES};
use crate::common::ids::{Term, TimestampMs};
use crate::common::level::Level;
use crate::common::limits::{KEYS_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use crate::common::wire::etcd::mvccpb::KeyValue;
use crate::state::codec::{ensure, put_bytes, DecodeError, Reader};
use crate::state::stepped::SteppedSnapshot;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const VERSION: u8 = 1;
/// Numbers that are only ever counted up stay below this; a snapshot that holds a higher one is none of ours.
const COUNTER_MAX: i64 = 1 << 62;
/// What stands before leases and versions, and the tag of the snapshot.
const HEADER_BYTES: usize = 1 + 1 + 5 * 8 + 3 * 4;
const _: () = assert!(HEADER_BYTES + KEYS_BYTES_MAX <= SNAPSHOT_BYTES_MAX);

impl SteppedSnapshot for Keys {
    const NAME: &'static str = "keys";

    fn encode(&self, into: &mut BytesMut) {
        into.reserve(HEADER_BYTES + self.bytes);
        into.put_u8(VERSION);
        into.put_i64_le(self.revision);
        into.put_i64_le(self.compacted);
        into.put_u64_le(self.steps);
        into.put_u64_le(self.term.0 .0);
        into.put_u64_le(self.term.1 .0);
        into.put_u32_le(self.leases.len() as u32);
        for (id, Lease { seconds, renewal, renewed }) in self.leases.iter() {
            into.put_i64_le(*id);
            into.put_i64_le(*seconds);
            into.put_u64_le(*renewal);
            into.put_u64_le(renewed.0);
        }
        let older = self.unchanged();
        into.put_u32_le(older.len() as u32);
        older.into_iter().for_each(|version| put_version(into, version));
        into.put_u32_le(self.changes.len() as u32);
        self.changes.values().for_each(|version| put_version(into, version));
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn decode(snapshot: &Bytes) -> Result<Keys, DecodeError> {
        let mut reader = Reader::new(snapshot);
        let version = reader.u8("version")?;
        ensure(version == VERSION, || {
            format!("version {version} is not supported; the supported version is {VERSION}")
        })?;
        let mut keys = Keys {
            revision: reader.i64("revision")?,
            compacted: reader.i64("compacted revision")?,
            steps: reader.u64("steps")?,
            term: (Term(reader.u64("term")?), TimestampMs(reader.u64("time of the term")?)),
            ..Keys::default()
        };
        let counted = (1..=COUNTER_MAX).contains(&keys.revision) && keys.steps <= COUNTER_MAX as u64;
        ensure(counted && (-1..=keys.revision).contains(&keys.compacted), || {
            format!("revision {} was never reached, or {} never compacted", keys.revision, keys.compacted)
        })?;
        for _ in 0..reader.count("leases", KEYS_BYTES_MAX / LEASE_BYTES, LEASE_BYTES)? {
            let id = reader.i64("lease")?;
            let lease = Lease {
                seconds: reader.i64("seconds")?,
                renewal: reader.u64("renewal")?,
                renewed: TimestampMs(reader.u64("time of the renewal")?),
            };
            ensure(keys.leases.last().is_none_or(|(last, _)| *last < id), || format!("lease {id} is out of order"))?;
            ensure(lease.renewal <= keys.steps, || format!("the last renewal of lease {id} is in the future"))?;
            keys.leases.insert(id, lease);
            keys.bytes += LEASE_BYTES;
        }
        keys.decode_versions(&mut reader)?;
        reader.finish()?;
        Ok(keys)
    }

    fn level_of(_: &Bytes) -> Level {
        Level(2)
    }
}

impl Keys {
    fn decode_versions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        const VERSIONS_MAX: usize = KEYS_BYTES_MAX / VERSION_BYTES;
        for _ in 0..reader.count("older versions", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_version(reader)?;
            let in_order = self.live.last().is_none_or(|(last, _)| *last < version.key);
            ensure(in_order && version.mod_revision < self.compacted && !is_deletion(&version), || {
                format!("a key's version of revision {} is out of place", version.mod_revision)
            })?;
            self.bytes += bytes_of(&version);
            self.set_newest(Placed { version, place: 0 });
        }
        let (mut last, mut place) = (self.compacted, 0);
        for _ in 0..reader.count("changes", VERSIONS_MAX, VERSION_BYTES)? {
            let version = self.decode_version(reader)?;
            let revision = version.mod_revision;
            ensure(revision >= last, || format!("the change of revision {revision} is out of order"))?;
            place = if revision == last && !self.changes.is_empty() { place + 1 } else { 0 };
            last = revision;
            self.add(Placed { version, place });
        }
        Ok(())
    }

    fn decode_version(&self, reader: &mut Reader<'_>) -> Result<Arc<KeyValue>, DecodeError> {
        let version = KeyValue {
            create_revision: reader.i64("create revision")?,
            mod_revision: reader.i64("revision of a version")?,
            version: reader.i64("number of a version")?,
            lease: reader.i64("lease of a key")?,
            key: reader.bytes("key", KEYS_BYTES_MAX)?,
            value: reader.bytes("value", KEYS_BYTES_MAX)?,
        };
        let is_known = (0..=self.revision).contains(&version.mod_revision) && version.version >= 0;
        ensure(is_known, || format!("revision {} was never reached", version.mod_revision))?;
        Ok(Arc::new(version))
    }
}

fn put_version(into: &mut BytesMut, version: &KeyValue) {
    for number in [version.create_revision, version.mod_revision, version.version, version.lease] {
        into.put_i64_le(number);
    }
    put_bytes(into, &version.key);
    put_bytes(into, &version.value);
}
