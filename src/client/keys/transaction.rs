//! Transactions: conditional reads and writes at a single revision.

use super::{kv_client, KeyEntry, KeyRange, Keys};
use crate::{ClientError, Repeat};
use balsa_common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
};
use bytes::Bytes;
use std::collections::BTreeSet;

/// What a key is compared by.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Condition {
    /// Its value. A key that is not there has none, and nothing holds for it.
    Value(Bytes),
    /// How often it was put since it came to be; 0 if it is not there.
    Version(i64),
    /// The revision at which it came to be; 0 if it is not there.
    Created(i64),
    /// The revision of its last change; 0 if it is not there.
    Modified(i64),
    /// Its lease; 0 for none.
    Lease(i64),
}

/// How it is to compare.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // the names say it all
pub enum Is {
    Equal,
    NotEqual,
    Greater,
    Less,
}

/// One read or change.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Operation {
    /// Reads keys.
    Get(KeyRange),
    /// Puts a key.
    Put {
        /// Its name.
        key: Bytes,
        /// What it is to hold.
        value: Bytes,
        /// The lease with which it ends; 0 for none.
        lease: i64,
    },
    /// Deletes keys.
    Delete(KeyRange),
}

/// What became of one.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// The keys that were read.
    Got(Vec<KeyEntry>),
    /// It was put.
    Put {
        /// What was there before.
        previous: Option<KeyEntry>,
    },
    /// The keys that were deleted.
    Deleted(Vec<KeyEntry>),
}

/// What is to happen at one revision: one list of operations if all conditions hold, the other if not.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Transaction {
    request: TxnRequest,
}

/// What became of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Transacted {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// One for each operation of the list that was carried out.
    pub outcomes: Vec<Outcome>,
    /// The revision of the whole.
    pub revision: i64,
}

impl Transaction {
    /// One without conditions that does nothing.
    #[must_use]
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Demands something of a key.
    #[must_use]
    pub fn when(mut self, key: impl Into<Bytes>, is: Is, condition: Condition) -> Transaction {
        let (target, given) = match condition {
            Condition::Value(value) => (CompareTarget::Value, TargetUnion::Value(value)),
            Condition::Version(number) => (CompareTarget::Version, TargetUnion::Version(number)),
            Condition::Created(revision) => (CompareTarget::Create, TargetUnion::CreateRevision(revision)),
            Condition::Modified(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(revision)),
            Condition::Lease(lease) => (CompareTarget::Lease, TargetUnion::Lease(lease)),
        };
        let result = match is {
            Is::Equal => CompareResult::Equal,
            Is::NotEqual => CompareResult::NotEqual,
            Is::Greater => CompareResult::Greater,
            Is::Less => CompareResult::Less,
        };
        self.request.compare.push(Compare {
            result: result as i32,
            target: target as i32,
            key: key.into(),
            target_union: Some(given),
            range_end: Bytes::new(),
        });
        self
    }

    /// Does this if all conditions hold.
    #[must_use]
    pub fn then(mut self, operation: Operation) -> Transaction {
        self.request.success.push(operation.into());
        self
    }

    /// The keys that it names; of a range, the start.
    #[doc(hidden)]
    #[must_use]
    pub fn named_keys(&self) -> BTreeSet<&Bytes> {
        let TxnRequest { compare, success, failure } = &self.request;
        let used = success.iter().chain(failure).filter_map(|operation| match operation.request.as_ref()? {
            Request::RequestRange(range) => Some(&range.key),
            Request::RequestPut(put) => Some(&put.key),
            Request::RequestDeleteRange(delete) => Some(&delete.key),
            Request::RequestTxn(_) => None,
        });
        compare.iter().map(|compare| &compare.key).chain(used).collect()
    }

    /// Does this if not.
    #[must_use]
    pub fn otherwise(mut self, operation: Operation) -> Transaction {
        self.request.failure.push(operation.into());
        self
    }
}

impl From<Operation> for RequestOp {
    fn from(operation: Operation) -> RequestOp {
        let request = match operation {
            Operation::Get(KeyRange { start: key, end: range_end }) => {
                Request::RequestRange(RangeRequest { key, range_end, ..RangeRequest::default() })
            }
            Operation::Put { key, value, lease } => {
                Request::RequestPut(PutRequest { key, value, lease, prev_kv: true, ..PutRequest::default() })
            }
            Operation::Delete(KeyRange { start: key, end: range_end }) => {
                Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: true })
            }
        };
        RequestOp { request: Some(request) }
    }
}

fn outcome(answer: ResponseOp) -> Option<Outcome> {
    let entries = |keys: Vec<_>| keys.into_iter().map(KeyEntry::from).collect();
    match answer.response? {
        Response::ResponseRange(range) => Some(Outcome::Got(entries(range.kvs))),
        Response::ResponsePut(put) => Some(Outcome::Put { previous: put.prev_kv.map(KeyEntry::from) }),
        Response::ResponseDeleteRange(deleted) => Some(Outcome::Deleted(entries(deleted.prev_kvs))),
        Response::ResponseTxn(_) => None,
    }
}

impl Keys {
    /// Carries out a transaction.
    ///
    /// # Errors
    /// Whatever the server refuses; an outcome of *may have happened* if the answer was lost.
    pub async fn transact(&self, transaction: &Transaction) -> Result<Transacted, ClientError> {
        let call = |channel, request| async move { kv_client(channel).txn(request).await };
        let answer = self.client.call(None, Repeat::Harmful, transaction.request.clone(), call).await?;
        Ok(Transacted {
            succeeded: answer.succeeded,
            outcomes: answer.responses.into_iter().filter_map(outcome).collect(),
            revision: answer.header.map_or(0, |header| header.revision),
        })
    }
}
