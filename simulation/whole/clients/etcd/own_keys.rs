//! A client that sends random requests for a few keys of its own, and checks each response against the model.

use super::super::Client;
use super::model::{key_of, strip, Model};
use super::{call, deadlines, watch};
use crate::rule;
use balsa::common::wire::etcd::etcdserverpb::{
    compare::{CompareTarget, TargetUnion},
    kv_client::KvClient,
    lease_client::LeaseClient,
    request_op::Request,
    response_op::Response,
    *,
};
use balsa::common::wire::etcd::mvccpb::KeyValue;
use bytes::Bytes;
use madsim::time::timeout;
use rand::seq::SliceRandom;
use rand::Rng;
use std::fmt::Debug;

const KEYS: u8 = 5;
/// No such lease ends by itself, however long machines are suspended.
pub(super) const FOR_EVER_SECONDS: i64 = 1_000_000_000;
const COMPACTED: &str = "required revision has been compacted";

/// The keys under one prefix.
pub(super) struct Own<'a> {
    pub client: &'a mut Client,
    pub model: Model,
    /// The prefix, and the first key behind it.
    pub all: (Bytes, Bytes),
    /// The highest that an answer had.
    pub revision: i64,
    /// No history below it is left, for certain.
    compacted: i64,
    /// One of the two leases that it uses.
    lease: i64,
}

pub async fn run(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        deadlines::put_once(&mut client).await;
        let number = client.shared.payloads(2) as i64;
        let all = (format!("own/{number}/").into(), format!("own/{number}0").into());
        let mut own =
            Own { client: &mut client, model: Model::default(), all, revision: 1, compacted: 0, lease: number };
        for _ in 0..60 {
            own.client.pause().await;
            let is_sure = if own.client.rng.gen_bool(0.1) { watch::once(&mut own).await } else { own.step().await };
            if is_sure.is_none() || own.client.stopped() {
                break;
            }
        }
    }
}

impl Own<'_> {
    /// One request. `None` if nobody knows what became of it.
    pub async fn step(&mut self) -> Option<()> {
        let mut keys: Vec<Bytes> = (0..KEYS).map(|key| [&self.all.0[..], &[b'a' + key]].concat().into()).collect();
        keys.shuffle(&mut self.client.rng);
        match self.client.rng.gen_range(0..20) {
            0..5 => self.put(keys.swap_remove(0)).await,
            5 => self.delete(keys.swap_remove(0)).await,
            6..10 => {
                let request = self.draw_transaction(&mut keys, 2);
                let answer = call!(change self.client, KvClient.txn(request.clone()))?;
                self.changed(&request, answer)
            }
            10..15 => self.read(keys.swap_remove(0)).await,
            15 if self.client.shared.options.compacts => self.compact().await,
            15..18 => self.grant_or_revoke().await,
            _ => self.look_at_leases().await,
        }
    }

    pub fn expect<T: PartialEq + Debug>(&self, request: &impl Debug, answer: T, due: T) {
        self.client.expect(rule::AS_MODELLED, answer == due, || format!("{request:?}: {answer:?}, not {due:?}"));
    }

    /// The revision of a linearizable answer, which is no lower than any before it.
    fn heard(&mut self, header: Option<ResponseHeader>) -> i64 {
        let (revision, before) = (header.map_or(0, |header| header.revision), self.revision);
        self.client.expect(rule::KEY_REVISIONS, revision >= before, || format!("is told {revision} after {before}"));
        self.revision = revision;
        revision
    }

    fn changed(&mut self, request: &TxnRequest, answer: Result<TxnResponse, String>) -> Option<()> {
        let revision = answer.as_ref().map_or(self.revision + 1, |answer| answer.header.map_or(0, |at| at.revision));
        let due = self.model.transact(request, revision).map_err(|words| format!("etcdserver: {words}"));
        let answer = answer.map(|mut answer| {
            self.heard(answer.header);
            strip(&mut answer);
            answer
        });
        self.expect(request, answer, due);
        Some(())
    }

    /// Holds the answer to a single change against a transaction of that one operation.
    fn changed_alone(&mut self, request: Request, answer: Result<(Option<ResponseHeader>, Response), String>) {
        let request = TxnRequest { success: vec![RequestOp { request: Some(request) }], ..TxnRequest::default() };
        let answer = answer.map(|(header, response)| {
            let responses = vec![ResponseOp { response: Some(response) }];
            TxnResponse { header, succeeded: true, responses }
        });
        self.changed(&request, answer);
    }

    pub async fn put(&mut self, key: Bytes) -> Option<()> {
        let request = self.draw_put(key);
        let answer = call!(change self.client, KvClient.put(request.clone()))?;
        self.changed_alone(Request::RequestPut(request), answer.map(|put| (put.header, Response::ResponsePut(put))));
        Some(())
    }

    async fn delete(&mut self, key: Bytes) -> Option<()> {
        let request = DeleteRangeRequest { key, range_end: self.draw_end(), prev_kv: self.client.rng.gen() };
        let answer = call!(change self.client, KvClient.delete_range(request.clone()))?;
        let answer = answer.map(|deleted| (deleted.header, Response::ResponseDeleteRange(deleted)));
        self.changed_alone(Request::RequestDeleteRange(request), answer);
        Some(())
    }

    /// Reads the present, the past, or what a node has that may lag.
    async fn read(&mut self, key: Bytes) -> Option<()> {
        let mut request = self.draw_range(key);
        match self.client.rng.gen_range(0..8) {
            0..3 => request.revision = self.draw_revision(),
            3..5 => request.serializable = true,
            5 => return self.read_stream().await,
            _ => {}
        }
        let Some(answer) = call!(read self.client, KvClient.range(request.clone())) else { return Some(()) };
        let past = Some(request.revision).filter(|revision| *revision > 0);
        match answer {
            Err(words) => {
                let may_be = words.ends_with(COMPACTED) && past.is_some_and(|past| past < self.may_be_compacted());
                self.client.expect(rule::AS_MODELLED, may_be, || format!("{request:?}: {words}"));
            }
            Ok(mut answer) => {
                let header = answer.header.take();
                let now = if request.serializable { header?.revision } else { self.heard(header) };
                self.expect(&request, past.is_some_and(|past| past < self.compacted), false);
                self.expect(&request, answer, self.model.range(&request, past.unwrap_or(now)));
            }
        }
        Some(())
    }

    async fn read_stream(&mut self) -> Option<()> {
        let (key, range_end) = self.all.clone();
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        let Some(Ok(mut parts)) = call!(read self.client, KvClient.range_stream(request.clone())) else {
            return Some(());
        };
        if let Ok(Ok(Some(part))) = timeout(self.client.wait_max(), parts.message()).await {
            self.expect(&request, part.range_response?.kvs, self.model.range(&request, 0).kvs);
        }
        Some(())
    }

    /// Below it the history may be gone.
    pub fn may_be_compacted(&self) -> i64 {
        self.client.shared.compacted()
    }

    async fn compact(&mut self) -> Option<()> {
        let request = CompactionRequest { revision: self.draw_revision(), physical: self.client.rng.gen() };
        let compacted = request.revision.max(self.may_be_compacted());
        self.client.shared.given().compacted = compacted;
        if let Some(Ok(_)) = call!(change self.client, KvClient.compact(request)) {
            self.compacted = self.compacted.max(request.revision);
        }
        Some(())
    }

    async fn grant_or_revoke(&mut self) -> Option<()> {
        let id = self.lease + self.client.rng.gen_range(0..2);
        let is_there = self.model.leases.contains(&id);
        // Mostly what can be done.
        if is_there == self.client.rng.gen_bool(0.4) {
            let answer = call!(change self.client, LeaseClient.lease_revoke(LeaseRevokeRequest { id }))?;
            self.expect(&("revoke", id), answer.is_ok(), is_there);
            if let Ok(answer) = answer {
                let (revision, keys) = (self.heard(answer.header), self.keys_of(id));
                self.model.delete(&keys, revision);
                self.model.leases.remove(&id);
            }
        } else {
            let request = LeaseGrantRequest { ttl: FOR_EVER_SECONDS, id };
            let answer = call!(change self.client, LeaseClient.lease_grant(request))?;
            self.expect(&request, answer.ok().map(|granted| granted.id), (!is_there).then_some(id));
            self.model.leases.insert(id);
        }
        Some(())
    }

    fn keys_of(&self, lease: i64) -> Vec<KeyValue> {
        self.model.keys(&self.all.0, &self.all.1, 0).into_iter().filter(|key| key.lease == lease).collect()
    }

    async fn look_at_leases(&mut self) -> Option<()> {
        let request = LeaseTimeToLiveRequest { id: self.lease, keys: true };
        let is_there = self.model.leases.contains(&request.id);
        if let Some(Ok(lease)) = call!(read self.client, LeaseClient.lease_time_to_live(request)) {
            let due: Vec<Bytes> = self.keys_of(request.id).into_iter().map(|key| key.key).collect();
            self.expect(&request, (lease.ttl > 0, lease.keys), (is_there, due));
        }
        if let Some(Ok(all)) = call!(read self.client, LeaseClient.lease_leases(LeaseLeasesRequest {})) {
            self.expect(&("listed", request.id), all.leases.iter().any(|lease| lease.id == request.id), is_there);
        }
        Some(())
    }

    /// One at which its keys changed, or the one before that.
    pub fn draw_revision(&mut self) -> i64 {
        let changed = self.model.events.choose(&mut self.client.rng).map(|event| key_of(event).mod_revision);
        changed.map_or(self.revision, |revision| revision - self.client.rng.gen_range(0..2))
    }

    /// For one key alone, or for all its keys from there on.
    fn draw_end(&mut self) -> Bytes {
        [Bytes::new(), self.all.1.clone()][self.client.rng.gen_range(0..2)].clone()
    }

    fn draw_value(&mut self) -> Bytes {
        vec![self.client.rng.gen_range(b'x'..=b'z')].into()
    }

    fn draw_put(&mut self, key: Bytes) -> PutRequest {
        let rng = &mut self.client.rng;
        let (prev_kv, ignore_value, ignore_lease) = (rng.gen(), rng.gen_bool(0.1), rng.gen_bool(0.1));
        let lease = if !ignore_lease && rng.gen_bool(0.25) { self.lease + rng.gen_range(0..2) } else { 0 };
        let value = if ignore_value { Bytes::new() } else { self.draw_value() };
        PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    }

    fn draw_range(&mut self, key: Bytes) -> RangeRequest {
        let [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] =
            [(); 4].map(|()| if self.client.rng.gen_bool(0.1) { self.draw_revision() } else { 0 });
        let (key, range_end) = if self.client.rng.gen() { self.all.clone() } else { (key, self.draw_end()) };
        let rng = &mut self.client.rng;
        let sort_order = rng.gen_range(0..3);
        RangeRequest {
            key,
            range_end,
            limit: rng.gen_range(0..4),
            sort_order,
            sort_target: if sort_order == 0 { 0 } else { rng.gen_range(0..5) },
            keys_only: rng.gen_bool(0.2),
            count_only: rng.gen_bool(0.1),
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            ..RangeRequest::default()
        }
    }

    fn draw_compare(&mut self) -> Compare {
        let key = [&self.all.0[..], &[b'a' + self.client.rng.gen_range(0..KEYS)]].concat().into();
        let (target, given) = match self.client.rng.gen_range(0..5) {
            0 => (CompareTarget::Version, TargetUnion::Version(self.client.rng.gen_range(0..3))),
            1 => (CompareTarget::Create, TargetUnion::CreateRevision(self.draw_revision())),
            2 => (CompareTarget::Mod, TargetUnion::ModRevision(self.draw_revision())),
            3 => (CompareTarget::Value, TargetUnion::Value(self.draw_value())),
            _ => (CompareTarget::Lease, TargetUnion::Lease(self.lease)),
        };
        let (result, range_end) = (self.client.rng.gen_range(0..4), self.draw_end());
        Compare { result, target: target.into(), key, target_union: Some(given), range_end }
    }

    /// Each change takes one of the `unused` keys: none may be changed twice.
    fn draw_transaction(&mut self, unused: &mut Vec<Bytes>, depth: u32) -> TxnRequest {
        let compare = (0..self.client.rng.gen_range(0..3)).map(|_| self.draw_compare()).collect();
        let [success, failure] = [(); 2].map(|()| {
            let count = self.client.rng.gen_range(0..3);
            (0..count).map(|_| RequestOp { request: Some(self.draw_operation(unused, depth)) }).collect()
        });
        TxnRequest { compare, success, failure }
    }

    fn draw_operation(&mut self, unused: &mut Vec<Bytes>, depth: u32) -> Request {
        let kind = self.client.rng.gen_range(0..6);
        match (kind, unused.pop_if(|_| kind < 3)) {
            (0, Some(key)) => {
                Request::RequestDeleteRange(DeleteRangeRequest { key, range_end: Bytes::new(), prev_kv: true })
            }
            (_, Some(key)) => Request::RequestPut(self.draw_put(key)),
            (3 | 4, _) if depth > 0 => Request::RequestTxn(self.draw_transaction(unused, depth - 1)),
            _ => Request::RequestRange(self.draw_range(self.all.0.clone())),
        }
    }
}
