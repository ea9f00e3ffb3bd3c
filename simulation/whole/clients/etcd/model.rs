//! A minimal model of keys, following etcd's documentation. Its responses have no headers.

use balsa::common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, TargetUnion},
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeResponse, PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseOp, TxnRequest,
    TxnResponse,
};
use balsa::common::wire::etcd::mvccpb::{event::EventType, Event, KeyValue};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Some keys with all their changes, and the leases that they may have.
#[derive(Clone, Default)]
pub struct Model {
    /// Each with what the key was before.
    pub events: Vec<Event>,
    pub leases: BTreeSet<i64>,
}

pub fn key_of(event: &Event) -> &KeyValue {
    event.kv.as_ref().expect("an event has its key")
}

impl Model {
    /// The keys of a range at a revision; at zero, the newest.
    pub fn keys(&self, key: &Bytes, range_end: &Bytes, revision: i64) -> Vec<KeyValue> {
        let mut keys = BTreeMap::new();
        for event in self.events.iter().filter(|event| revision == 0 || key_of(event).mod_revision <= revision) {
            match event.r#type() {
                EventType::Put => keys.insert(&key_of(event).key, key_of(event)),
                EventType::Delete => keys.remove(&key_of(event).key),
            };
        }
        let is_in = |one: &&KeyValue| one.key == key || (key..range_end).contains(&&one.key);
        keys.into_values().filter(is_in).cloned().collect()
    }

    pub fn range(&self, request: &RangeRequest, revision: i64) -> RangeResponse {
        let mut kvs = self.keys(&request.key, &request.range_end, revision);
        let count = kvs.len() as i64;
        let within = |number, min, max| number >= min && (max == 0 || number <= max);
        kvs.retain(|key| {
            !request.count_only
                && within(key.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && within(key.create_revision, request.min_create_revision, request.max_create_revision)
        });
        let rank = |key: &KeyValue| match request.sort_target() {
            SortTarget::Key => (0, key.key.clone()),
            SortTarget::Version => (key.version, Bytes::new()),
            SortTarget::Create => (key.create_revision, Bytes::new()),
            SortTarget::Mod => (key.mod_revision, Bytes::new()),
            SortTarget::Value => (0, key.value.clone()),
        };
        match request.sort_order() {
            SortOrder::Descend => kvs.sort_by_key(|key| std::cmp::Reverse(rank(key))),
            _ => kvs.sort_by_key(rank),
        }
        let more = request.limit > 0 && kvs.len() as i64 > request.limit;
        kvs.truncate(if more { request.limit as usize } else { usize::MAX });
        for key in kvs.iter_mut().filter(|_| request.keys_only) {
            key.value = Bytes::new();
        }
        RangeResponse { header: None, kvs, more, count }
    }

    /// Does all of a transaction at this revision, or nothing of it.
    pub fn transact(&mut self, request: &TxnRequest, revision: i64) -> Result<TxnResponse, &'static str> {
        let mut after = self.clone();
        let answer = after.carry_out(self, request, revision)?;
        *self = after;
        Ok(answer)
    }

    /// Comparisons see the keys `before` it, also nested ones.
    fn carry_out(&mut self, before: &Model, request: &TxnRequest, revision: i64) -> Result<TxnResponse, &'static str> {
        let succeeded = request.compare.iter().all(|compare| before.holds(compare));
        let mut responses = Vec::new();
        for RequestOp { request } in if succeeded { &request.success } else { &request.failure } {
            let response = match request.as_ref().expect("each operation says something") {
                Request::RequestRange(range) => Response::ResponseRange(self.range(range, 0)),
                Request::RequestTxn(nested) => Response::ResponseTxn(self.carry_out(before, nested, revision)?),
                Request::RequestPut(put) => {
                    let old = self.keys(&put.key, &Bytes::new(), 0).pop();
                    if put.lease != 0 && !self.leases.contains(&put.lease) {
                        return Err("requested lease not found");
                    }
                    if (put.ignore_value || put.ignore_lease) && old.is_none() {
                        return Err("key not found");
                    }
                    let was = old.clone().unwrap_or(KeyValue { create_revision: revision, ..KeyValue::default() });
                    let new = KeyValue {
                        key: put.key.clone(),
                        create_revision: was.create_revision,
                        mod_revision: revision,
                        version: was.version + 1,
                        value: if put.ignore_value { was.value } else { put.value.clone() },
                        lease: if put.ignore_lease { was.lease } else { put.lease },
                    };
                    self.events.push(Event { r#type: EventType::Put.into(), kv: Some(new), prev_kv: old.clone() });
                    Response::ResponsePut(PutResponse { header: None, prev_kv: old.filter(|_| put.prev_kv) })
                }
                Request::RequestDeleteRange(delete) => {
                    let gone = self.keys(&delete.key, &delete.range_end, 0);
                    self.delete(&gone, revision);
                    let (deleted, prev_kvs) = (gone.len() as i64, if delete.prev_kv { gone } else { Vec::new() });
                    Response::ResponseDeleteRange(DeleteRangeResponse { header: None, deleted, prev_kvs })
                }
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    pub fn delete(&mut self, keys: &[KeyValue], revision: i64) {
        self.events.extend(keys.iter().map(|old| Event {
            r#type: EventType::Delete.into(),
            kv: Some(KeyValue { key: old.key.clone(), mod_revision: revision, ..KeyValue::default() }),
            prev_kv: Some(old.clone()),
        }));
    }

    fn holds(&self, compare: &Compare) -> bool {
        let (mut keys, given) = (self.keys(&compare.key, &compare.range_end, 0), compare.target_union.as_ref());
        if keys.is_empty() {
            if let Some(TargetUnion::Value(_)) = given {
                return false;
            }
            keys.push(KeyValue::default());
        }
        keys.iter().all(|key| {
            let ordering = match given.expect("each comparison has its target") {
                TargetUnion::Version(number) => key.version.cmp(number),
                TargetUnion::CreateRevision(number) => key.create_revision.cmp(number),
                TargetUnion::ModRevision(number) => key.mod_revision.cmp(number),
                TargetUnion::Lease(number) => key.lease.cmp(number),
                TargetUnion::Value(value) => key.value.cmp(value),
            };
            match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::NotEqual => ordering.is_ne(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
            }
        })
    }
}

/// Takes all headers out of an answer.
pub fn strip(answer: &mut TxnResponse) {
    answer.header = None;
    for response in answer.responses.iter_mut().filter_map(|operation| operation.response.as_mut()) {
        match response {
            Response::ResponseRange(range) => range.header = None,
            Response::ResponsePut(put) => put.header = None,
            Response::ResponseDeleteRange(delete) => delete.header = None,
            Response::ResponseTxn(nested) => strip(nested),
        }
    }
}
