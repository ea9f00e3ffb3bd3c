//! One version of a key. It is a single allocation, laid out as in a snapshot, so that millions are small and load quickly.
//!
//! ```text
//! key u32 x u8 | place u32 | has older u8 | create revision i64 | revision i64 | number i64 | lease i64 | value
//! ```
//!
//! The key comes first, so a search reads it from the same cache line as the reference count.

use crate::codec::{ensure, put_bytes, DecodeError, Reader};
use balsa_common::wire::etcd::mvccpb::KeyValue;
use bytes::{BufMut, Bytes, BytesMut};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

const KEY_AT: usize = 4;
// These count from the end of the key.
const HAS_OLDER_AT: usize = 4;
const NUMBERS_AT: usize = 5;
const VALUE_AT: usize = NUMBERS_AT + 4 * 8;

/// A revision, and a place among the changes of that revision.
pub type ChangeId = (i64, u32);

/// Cheap to clone. Comparisons consider only the key, so that a version can serve as its own key in a map.
#[derive(Clone, Debug)]
pub struct Version(Arc<[u8]>);

impl Version {
    /// The numbers are in the order of the layout.
    pub(super) fn new(key: &[u8], value: &[u8], numbers: [i64; 4], place: u32, has_older: bool) -> Version {
        let mut bytes = Vec::with_capacity(KEY_AT + key.len() + VALUE_AT + value.len());
        put_bytes(&mut bytes, key);
        bytes.put_u32_le(place);
        bytes.put_u8(has_older.into());
        numbers.into_iter().for_each(|number| bytes.put_i64_le(number));
        bytes.put_slice(value);
        Version(bytes.into())
    }

    /// No version sorts before this one.
    pub(super) fn lowest() -> Version {
        Version::new(&[], &[], [0; 4], 0, false)
    }

    /// How many bytes [`Version::encode`] appends.
    pub(super) fn encoded_len(&self) -> usize {
        self.0.len()
    }

    /// Appends the bytes. The stored `place` and `has_older` may describe compacted history, and then differ
    /// between replicas, so the caller supplies them.
    pub(super) fn encode(&self, into: &mut BytesMut, place: u32, has_older: bool) {
        let (key, rest) = self.0.split_at(self.key_end());
        into.put_slice(key);
        into.put_u32_le(place);
        into.put_u8(has_older.into());
        into.put_slice(&rest[NUMBERS_AT..]);
    }

    /// Reads to the end.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Version, DecodeError> {
        let len = reader.unread().len();
        let version = Version(reader.take("version", len)?.into());
        let is_valid =
            len >= KEY_AT && len >= version.key_end() + VALUE_AT && version.0[version.key_end() + HAS_OLDER_AT] <= 1;
        ensure(is_valid, || format!("a version of {len} bytes is malformed")).map(|()| version)
    }

    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.0[KEY_AT..self.key_end()]
    }

    /// The key, without a copy. It keeps the whole version in memory.
    #[must_use]
    pub fn shared_key(&self) -> Bytes {
        Bytes::from_owner(self.0.clone()).slice(KEY_AT..self.key_end())
    }

    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.0[self.key_end() + VALUE_AT..]
    }

    #[must_use]
    pub fn create_revision(&self) -> i64 {
        self.field(0)
    }

    #[must_use]
    pub fn mod_revision(&self) -> i64 {
        self.field(1)
    }

    /// etcd's `version`: 1 when the key is created, and 0 for a tombstone.
    #[must_use]
    pub fn number(&self) -> i64 {
        self.field(2)
    }

    #[must_use]
    pub fn lease(&self) -> i64 {
        self.field(3)
    }

    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.number() == 0
    }

    /// The change that made it. Below the compacted revision, its place may have been reset to zero.
    #[must_use]
    pub fn id(&self) -> ChangeId {
        (self.mod_revision(), u32::from_le_bytes(self.array(self.key_end())))
    }

    /// As etcd's message, which shares the memory.
    #[must_use]
    pub fn to_wire(&self) -> KeyValue {
        let (all, key_end) = (Bytes::from_owner(self.0.clone()), self.key_end());
        let [create_revision, mod_revision, version, lease] = self.numbers();
        let (key, value) = (all.slice(KEY_AT..key_end), all.slice(key_end + VALUE_AT..));
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }

    pub(super) fn numbers(&self) -> [i64; 4] {
        [self.field(0), self.field(1), self.field(2), self.field(3)]
    }

    /// If this is false, the history need not be searched for an older version of the key.
    pub(super) fn may_have_older(&self) -> bool {
        self.0[self.key_end() + HAS_OLDER_AT] != 0
    }

    /// The length of key and value.
    pub(super) fn payload_bytes(&self) -> usize {
        self.0.len() - KEY_AT - VALUE_AT
    }

    pub(super) fn reference_count(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    fn key_end(&self) -> usize {
        KEY_AT + u32::from_le_bytes(self.array(0)) as usize
    }

    fn field(&self, index: usize) -> i64 {
        i64::from_le_bytes(self.array(self.key_end() + NUMBERS_AT + 8 * index))
    }

    fn array<const N: usize>(&self, position: usize) -> [u8; N] {
        *self.0[position..].first_chunk().expect("the length was checked")
    }
}

impl Borrow<[u8]> for Version {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Version) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Version) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Version {
    fn eq(&self, other: &Version) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Version {}
