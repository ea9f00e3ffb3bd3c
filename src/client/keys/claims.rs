//! Writes to keys that are safe to repeat, so that they leave a node that does not respond.
//!
//! A try that was given up may still take effect later. The caller therefore reads the keys to learn what it has.

use super::{kv_client, KeyRange, Keys, Operation};
use crate::{ClientError, Repeat};
use balsa_common::wire::etcd::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use balsa_common::wire::etcd::etcdserverpb::{Compare, TxnRequest};
use bytes::Bytes;

impl Keys {
    /// Puts a key of `range` under a lease, if the range is empty.
    ///
    /// # Errors
    /// Whatever the server refuses; an outcome of *may have happened* if no try was answered.
    #[doc(hidden)]
    pub async fn put_if_empty(&self, range: KeyRange, key: Bytes, value: Bytes, lease: i64) -> Result<(), ClientError> {
        self.if_created_at(range, 0, Operation::Put { key, value, lease }).await
    }

    /// Deletes a key, unless it was created again since the revision `created`.
    ///
    /// # Errors
    /// As [`Keys::put_if_empty`].
    #[doc(hidden)]
    pub async fn delete_if_created_at(&self, key: Bytes, created: i64) -> Result<(), ClientError> {
        let range = KeyRange::one(key);
        self.if_created_at(range.clone(), created, Operation::Delete(range)).await
    }

    async fn if_created_at(&self, range: KeyRange, revision: i64, operation: Operation) -> Result<(), ClientError> {
        let compare = Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            key: range.start,
            range_end: range.end,
            target_union: Some(TargetUnion::CreateRevision(revision)),
        };
        let request = TxnRequest { compare: vec![compare], success: vec![operation.into()], failure: Vec::new() };
        let call = |channel, request| async move { kv_client(channel).txn(request).await };
        self.client.call(None, Repeat::Harmless, request, call).await.map(drop)
    }
}
