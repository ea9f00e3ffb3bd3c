//! Coordination data: versioned keys, transactions, watches, leases, locks and elections.
//!
//! etcd clients use the same keys. A write with an unknown outcome is not retried, because another client may have
//! changed the key since.

mod bulk;
mod claims;
#[cfg(all(feature = "server", not(madsim)))]
mod import;
mod lease;
mod lock;
mod transaction;
mod watch;

pub use bulk::{KeyPages, KeysQuota};
pub use lease::Lease;
pub use lock::{Campaign, Lock, LockOptions};
pub use transaction::{Condition, Is, Operation, Outcome, Transacted, Transaction};
pub use watch::{KeyEvent, KeyWatch};

use super::channel::Channel;
use super::{Client, ClientError, Repeat};
use balsa_access::behind;
use balsa_common::limits::KEYS_READ_BYTES_MAX;
use balsa_common::wire::etcd::etcdserverpb::{kv_client::KvClient, DeleteRangeRequest, RangeRequest};
use balsa_common::wire::etcd::mvccpb;
use bytes::Bytes;

/// Largest answer, in bytes: more than a server sends.
const ANSWER_BYTES_MAX: usize = 2 * KEYS_READ_BYTES_MAX;

/// The keys of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Keys {
    client: Client,
}

/// A key, as it was at some revision.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyEntry {
    /// Its name: any bytes, at least one.
    pub key: Bytes,
    /// What it holds.
    pub value: Bytes,
    /// The revision at which it came to be.
    pub created: i64,
    /// The revision of its last change.
    pub modified: i64,
    /// How often it was put since it came to be.
    pub version: i64,
    /// The lease with which it ends; 0 for none.
    pub lease: i64,
}

/// Some keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRange {
    start: Bytes,
    end: Bytes,
}

/// What was read.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeysRead {
    /// The keys, in order.
    pub keys: Vec<KeyEntry>,
    /// How many there are, whatever the limit.
    pub count: u64,
    /// The revision of the whole.
    pub revision: i64,
}

impl KeyRange {
    /// One key.
    #[must_use]
    pub fn one(key: impl Into<Bytes>) -> KeyRange {
        KeyRange { start: key.into(), end: Bytes::new() }
    }

    /// All keys that begin so; all there are, if that is empty.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> KeyRange {
        let start = prefix.into();
        let end = behind(&start).unwrap_or(Bytes::from_static(&[0]));
        KeyRange { start: if start.is_empty() { Bytes::from_static(&[0]) } else { start }, end }
    }

    /// The keys from one up to another, which does not belong to them.
    #[must_use]
    pub fn between(start: impl Into<Bytes>, end: impl Into<Bytes>) -> KeyRange {
        KeyRange { start: start.into(), end: end.into() }
    }
}

impl From<mvccpb::KeyValue> for KeyEntry {
    fn from(key: mvccpb::KeyValue) -> KeyEntry {
        let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } = key;
        KeyEntry { key, value, created: create_revision, modified: mod_revision, version, lease }
    }
}

impl Client {
    /// The cluster's coordination data.
    #[must_use]
    pub fn keys(&self) -> Keys {
        Keys { client: self.clone() }
    }
}

impl Keys {
    /// A key as it is now, if it is there.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyEntry>, ClientError> {
        Ok(self.read(&KeyRange::one(key), None, None).await?.keys.pop())
    }

    /// Keys as they are now, or were at a revision; at most `limit` of them. [`Keys::pages`] reads large ranges.
    ///
    /// # Errors
    /// Whatever the server refuses; never *may have happened*.
    pub async fn read(
        &self,
        range: &KeyRange,
        revision: Option<i64>,
        limit: Option<u32>,
    ) -> Result<KeysRead, ClientError> {
        let KeyRange { start, end } = range.clone();
        let (revision, limit) = (revision.unwrap_or(0), limit.map_or(0, i64::from));
        let request = RangeRequest { key: start, range_end: end, revision, limit, ..RangeRequest::default() };
        let call = |channel, request| async move { kv_client(channel).range(request).await };
        let answer = self.client.ask(None, request, call).await?;
        Ok(KeysRead {
            keys: answer.kvs.into_iter().map(KeyEntry::from).collect(),
            count: answer.count as u64,
            revision: answer.header.map_or(0, |header| header.revision),
        })
    }

    /// Puts a key, under a lease unless that is 0. Returns what was there before.
    ///
    /// # Errors
    /// Whatever the server refuses; an outcome of *may have happened* if the answer was lost.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        lease: i64,
    ) -> Result<Option<KeyEntry>, ClientError> {
        let put = Operation::Put { key: key.into(), value: value.into(), lease };
        match self.alone(put).await? {
            Some(Outcome::Put { previous }) => Ok(previous),
            _ => Ok(None),
        }
    }

    /// Deletes keys, and returns how many there were. [`Operation::Delete`] tells what they held.
    ///
    /// # Errors
    /// As for [`Keys::put`].
    pub async fn delete(&self, range: &KeyRange) -> Result<u64, ClientError> {
        let (key, range_end) = (range.start.clone(), range.end.clone());
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        let call = |channel, request| async move { kv_client(channel).delete_range(request).await };
        let deleted = self.client.call(None, Repeat::Harmful, request, call).await?.deleted;
        Ok(deleted.max(0) as u64)
    }

    async fn alone(&self, operation: Operation) -> Result<Option<Outcome>, ClientError> {
        Ok(self.transact(&Transaction::new().then(operation)).await?.outcomes.pop())
    }
}

fn kv_client(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_first_key_that_does_not_begin_so() {
        let end = |prefix: &'static [u8]| KeyRange::prefix(prefix).end.to_vec();
        assert_eq!(end(b"app/"), b"app0");
        assert_eq!(end(b"a\xff\xff"), b"b");
        assert_eq!(end(b"\xff"), [0], "up to the last key");
        assert_eq!(KeyRange::prefix(Bytes::new()), KeyRange::between(&[0][..], &[0][..]));
    }
}
