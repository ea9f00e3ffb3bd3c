//! Validates etcd requests before they are executed.

use super::errors::{
    EtcdError, DUPLICATE_KEY, EMPTY_KEY, INVALID_SORT, KEY_NOT_FOUND, LEASE_PROVIDED, TOO_LARGE, TOO_MANY_OPERATIONS,
    VALUE_PROVIDED,
};
use balsa_common::limits::{KEYS_OPERATIONS_MAX, KEYS_REQUEST_BYTES_MAX, REQUEST_ELEMENTS_MAX};
use balsa_common::wire::etcd::etcdserverpb::{
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn range(request: &RangeRequest) -> Result<(), EtcdError> {
    let is_known = SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    match request.key.is_empty() {
        true => Err(EMPTY_KEY),
        false if !is_known => Err(INVALID_SORT),
        false => Ok(()),
    }
}

pub(super) fn put(request: &PutRequest) -> Result<(), EtcdError> {
    match request {
        request if request.key.is_empty() => Err(EMPTY_KEY),
        request if request.ignore_value && !request.value.is_empty() => Err(VALUE_PROVIDED),
        request if request.ignore_lease && request.lease != 0 => Err(LEASE_PROVIDED),
        _ => Ok(()),
    }
}

pub(super) fn delete(request: &DeleteRangeRequest) -> Result<(), EtcdError> {
    if request.key.is_empty() {
        Err(EMPTY_KEY)
    } else {
        Ok(())
    }
}

/// A transaction: sizes first, so that nothing else takes long.
pub(super) fn transaction(request: &TxnRequest) -> Result<(), EtcdError> {
    if request.encoded_len() > KEYS_REQUEST_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    if weight(request, 1) > REQUEST_ELEMENTS_MAX {
        return Err(TOO_MANY_OPERATIONS);
    }
    operations(request, KEYS_OPERATIONS_MAX)?;
    Changes::of(&request.success)?;
    Changes::of(&request.failure)?;
    Ok(())
}

/// Counts each comparison and operation once for each transaction around it, since each of those checks and encodes it
/// again. etcd has no such limit, but all that it allows with one level of nesting stays below this one.
fn weight(request: &TxnRequest, depth: usize) -> usize {
    let operations = request.success.iter().chain(&request.failure).map(|operation| match &operation.request {
        Some(Request::RequestTxn(nested)) => depth + weight(nested, depth + 1),
        _ => depth,
    });
    depth * request.compare.len() + operations.sum::<usize>()
}

/// Nested transactions have what is left of the bound.
fn operations(request: &TxnRequest, most: usize) -> Result<(), EtcdError> {
    let count = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = most.checked_sub(count).ok_or(TOO_MANY_OPERATIONS)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(EMPTY_KEY);
    }
    request.success.iter().chain(&request.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete(request),
        Some(Request::RequestTxn(request)) => operations(request, left),
        None => Err(KEY_NOT_FOUND),
    })
}

/// What some operations would change, taken together: no key may be changed twice.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a Bytes>,
    /// Ranges that don't meet, by their first key, each with the first key behind it.
    deleted: BTreeMap<Bytes, Bytes>,
}

impl<'a> Changes<'a> {
    fn of(operations: &'a [RequestOp]) -> Result<Changes<'a>, EtcdError> {
        let mut changes = Changes::default();
        let requests = || operations.iter().filter_map(|operation| operation.request.as_ref());
        for request in requests() {
            if let Request::RequestDeleteRange(delete) = request {
                changes.add_deleted(&delete.key, &delete.range_end);
            }
        }
        for request in requests() {
            let Request::RequestTxn(nested) = request else { continue };
            let (then, otherwise) = (Changes::of(&nested.success)?, Changes::of(&nested.failure)?);
            // Only one of the two happens: they may put the same key.
            let both: BTreeSet<&Bytes> = then.puts.union(&otherwise.puts).copied().collect();
            both.into_iter().try_for_each(|key| changes.add_put(key))?;
            for (start, end) in then.deleted.into_iter().chain(otherwise.deleted) {
                changes.add_range(start, end);
            }
        }
        for request in requests() {
            if let Request::RequestPut(put) = request {
                changes.add_put(&put.key)?;
            }
        }
        Ok(changes)
    }

    fn add_put(&mut self, key: &'a Bytes) -> Result<(), EtcdError> {
        let below = self.deleted.range(..=key.clone()).next_back();
        let is_deleted = below.is_some_and(|(_, end)| key < end);
        if is_deleted || !self.puts.insert(key) {
            return Err(DUPLICATE_KEY);
        }
        Ok(())
    }

    fn add_deleted(&mut self, key: &Bytes, range_end: &Bytes) {
        // As in etcd, a range end of one zero byte is treated as a literal key here: no key sorts before it.
        let end = if range_end.is_empty() { [&key[..], &[0]].concat().into() } else { range_end.clone() };
        self.add_range(key.clone(), end);
    }

    /// Joins a range with those that it meets.
    fn add_range(&mut self, mut start: Bytes, mut end: Bytes) {
        if end <= start {
            return;
        }
        while let Some((other, its_end)) = self.deleted.range(..=end.clone()).next_back() {
            if *its_end < start {
                break;
            }
            let (other, its_end) = (other.clone(), its_end.clone());
            self.deleted.remove(&other);
            (start, end) = (start.min(other), end.max(its_end));
        }
        self.deleted.insert(start, end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str) -> RequestOp {
        let key = key.to_owned().into();
        RequestOp { request: Some(Request::RequestPut(PutRequest { key, ..PutRequest::default() })) }
    }

    fn delete(key: &str, end: &str) -> RequestOp {
        let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
        RequestOp { request: Some(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })) }
    }

    fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp { request: Some(Request::RequestTxn(TxnRequest { success, failure, ..TxnRequest::default() })) }
    }

    fn is_taken(success: Vec<RequestOp>) -> bool {
        transaction(&TxnRequest { success, ..TxnRequest::default() }).is_ok()
    }

    #[test]
    fn no_key_is_changed_twice() {
        assert!(is_taken(vec![put("a"), put("b"), delete("c", "e"), delete("d", "f"), put("f")]));
        assert!(!is_taken(vec![put("a"), put("a")]));
        assert!(!is_taken(vec![put("d"), delete("c", "e")]));
        assert!(!is_taken(vec![put("e"), delete("g", "h"), delete("a", "b"), delete("a", "f")]));
        assert!(is_taken(vec![nested(vec![put("a")], vec![put("a")])]), "one of them happens");
        assert!(!is_taken(vec![nested(vec![put("a")], vec![]), put("a")]));
        assert!(!is_taken(vec![nested(vec![delete("a", "c")], vec![]), put("b")]));
    }

    #[test]
    fn operations_are_bounded_nested_ones_included() {
        let many = |count: usize| (0..count).map(|number| put(&number.to_string())).collect::<Vec<_>>();
        assert!(is_taken(many(KEYS_OPERATIONS_MAX)));
        assert!(!is_taken(many(KEYS_OPERATIONS_MAX + 1)));
        assert!(!is_taken(vec![nested(many(KEYS_OPERATIONS_MAX), vec![])]));
        assert!(!is_taken(vec![RequestOp::default()]));
    }

    #[test]
    fn wide_transactions_may_be_nested_once_but_not_deeply() {
        let both = |count: usize, operation: RequestOp| nested(vec![operation.clone(); count], vec![operation; count]);
        let Some(Request::RequestTxn(widest)) = both(64, both(64, delete("a", ""))).request else { unreachable!() };
        assert!(transaction(&widest).is_ok());
        let mut deep = both(32, both(32, delete("a", "")));
        assert!(is_taken(vec![deep.clone()]));
        for _ in 0..30 {
            deep = nested(vec![deep], vec![]);
        }
        assert!(!is_taken(vec![deep]));
    }
}
