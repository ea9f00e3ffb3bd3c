//! Random requests of etcd's API under random rights, held against a slow model.
//!
//! The model knows no ranges. It asks of each single key whether a right covers it, and has so many keys that every bound of a
//! range is one of them. A request must be served if all keys that it could touch are permitted, and refused otherwise. Apart
//! from that, whatever an answer shows must be readable, and whatever has changed must be writable.

use super::caller::Caller;
use super::rows::user;
use crate::support::secure::Secure;
use crate::support::seeds;
use balsa::access::{AccessChange, Names, Operation, Permission, Right, Subject};
use balsa::common::wire::etcd::etcdserverpb::{request_op, response_op, watch_request::RequestUnion, *};
use balsa::common::wire::etcd::mvccpb::KeyValue;
use bytes::Bytes;
use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};
use Operation::{Read, Write};

const SEEDS: u64 = 20;
const REQUESTS: usize = 25;
const USER: &str = "ann";
const LEASES: [i64; 2] = [1, 2];
/// Keys are one or two of these.
const LETTERS: [u8; 3] = [b'a', b'b', u8::MAX];

/// Keys as a request names them: a start and an end.
type Span = (Bytes, Bytes);
type Stored = BTreeMap<Bytes, KeyValue>;

/// All keys of up to three bytes that can be a bound, or lie between two.
fn witnesses() -> Vec<Bytes> {
    let longer = |keys: &[Vec<u8>]| -> Vec<Vec<u8>> {
        keys.iter().flat_map(|key| [0, b'a', b'b', b'c', u8::MAX].map(|byte| [&key[..], &[byte]].concat())).collect()
    };
    let one = longer(&[Vec::new()]);
    let two = longer(&one);
    [longer(&two), two, one].concat().into_iter().map(Bytes::from).collect()
}

/// A span without a key counts as its start.
fn holds((start, end): &Span, key: &Bytes) -> bool {
    key == start || (key > start && (end[..] == [0] || key < end))
}

struct Rule {
    subject: Subject,
    span: Span,
    operation: Operation,
    denies: bool,
}

struct Model {
    rules: Vec<Rule>,
    witnesses: Vec<Bytes>,
}

impl Model {
    fn may(&self, operation: Operation, key: &Bytes) -> bool {
        let counts = |rule: &&Rule| {
            let is_own = ["User:ann", "Role:anns", "User:*"].contains(&rule.subject.to_string().as_str());
            is_own && rule.operation == operation && holds(&rule.span, key)
        };
        let denials: Vec<bool> = self.rules.iter().filter(counts).map(|rule| rule.denies).collect();
        !denials.is_empty() && !denials.contains(&true)
    }

    fn may_all(&self, operation: Operation, start: &Bytes, end: &Bytes) -> bool {
        let span = (start.clone(), end.clone());
        self.witnesses.iter().filter(|key| holds(&span, key)).all(|key| self.may(operation, key))
    }

    fn may_lease(&self, operation: Operation, lease: i64, stored: &Stored) -> bool {
        lease == 0 || stored.values().filter(|one| one.lease == lease).all(|one| self.may(operation, &one.key))
    }

    fn permits(&self, txn: &TxnRequest, stored: &Stored) -> bool {
        let permits = |one: &RequestOp| match one.request.as_ref().expect("an operation") {
            request_op::Request::RequestRange(it) => self.may_all(Read, &it.key, &it.range_end),
            request_op::Request::RequestTxn(nested) => self.permits(nested, stored),
            request_op::Request::RequestPut(it) => {
                self.may(Write, &it.key)
                    && (!it.prev_kv || self.may(Read, &it.key))
                    && self.may_lease(Write, it.lease, stored)
            }
            request_op::Request::RequestDeleteRange(it) => {
                self.may_all(Write, &it.key, &it.range_end)
                    && (!it.prev_kv || self.may_all(Read, &it.key, &it.range_end))
            }
        };
        txn.compare.iter().all(|it| self.may_all(Read, &it.key, &it.range_end))
            && txn.success.iter().chain(&txn.failure).all(permits)
    }
}

fn key(rng: &mut StdRng) -> Bytes {
    (0..rng.gen_range(1..=2)).map(|_| *LETTERS.choose(rng).unwrap()).collect()
}

/// One key, a prefix, a range without an end, all keys, or a range that may be empty.
fn span(rng: &mut StdRng) -> Span {
    let (start, zero) = (key(rng), Bytes::from_static(&[0]));
    match rng.gen_range(0..10) {
        0..=3 => (start, Bytes::new()),
        4 | 5 => [("a", "b"), ("b", "c"), ("ab", "ac")].map(|(a, b)| (a.into(), b.into())).choose(rng).unwrap().clone(),
        6 => (start, zero),
        7 => (zero.clone(), zero),
        8 => (zero, start),
        _ => (start, key(rng)),
    }
}

fn rules(rng: &mut StdRng) -> Vec<Rule> {
    let subjects = ["User:ann", "User:ann", "Role:anns", "Role:anns", "User:*", "User:bob", "Role:others"];
    let rule = |_| Rule {
        subject: subjects.choose(rng).unwrap().parse().unwrap(),
        span: span(rng),
        operation: *[Read, Write].choose(rng).unwrap(),
        denies: rng.gen_ratio(1, 8),
    };
    (0..16)
        .map(rule)
        .filter(|Rule { span: (start, end), .. }| end.is_empty() || end[..] == [0] || start < end)
        .collect()
}

fn to_rights(rules: &[Rule]) -> BTreeSet<Right> {
    let right = |Rule { subject, span, operation, denies }: &Rule| Right {
        subject: subject.clone(),
        permission: Permission::keys(*operation, Names::from_range(&span.0, &span.1)),
        denies: *denies,
    };
    rules.iter().map(right).collect()
}

fn operation(rng: &mut StdRng, depth: u32) -> RequestOp {
    let ((start, range_end), prev_kv) = (span(rng), rng.gen());
    let request = match rng.gen_range(0..if depth == 0 { 5 } else { 8 }) {
        0 | 1 => request_op::Request::RequestRange(RangeRequest { key: start, range_end, ..Default::default() }),
        2 | 3 => {
            let lease = *[0, LEASES[0], LEASES[1]].choose(rng).unwrap();
            request_op::Request::RequestPut(PutRequest { key: key(rng), lease, prev_kv, ..Default::default() })
        }
        4 => request_op::Request::RequestDeleteRange(DeleteRangeRequest { key: start, range_end, prev_kv }),
        _ => request_op::Request::RequestTxn(transaction(rng, depth - 1)),
    };
    RequestOp { request: Some(request) }
}

fn transaction(rng: &mut StdRng, depth: u32) -> TxnRequest {
    let (key, range_end) = span(rng);
    let compare = rng.gen_ratio(1, 3).then(|| Compare { key, range_end, ..Default::default() }).into_iter().collect();
    let success = vec![operation(rng, depth)];
    TxnRequest { compare, success, failure: (0..rng.gen_range(0..2)).map(|_| operation(rng, depth)).collect() }
}

/// The keys that an answer shows.
fn shown(answer: TxnResponse) -> Vec<Bytes> {
    let keys = |values: Vec<KeyValue>| values.into_iter().map(|one| one.key).collect();
    let of_one = |one: ResponseOp| match one.response.expect("an answer") {
        response_op::Response::ResponseRange(it) => keys(it.kvs),
        response_op::Response::ResponsePut(it) => keys(it.prev_kv.into_iter().collect()),
        response_op::Response::ResponseDeleteRange(it) => keys(it.prev_kvs),
        response_op::Response::ResponseTxn(nested) => shown(nested),
    };
    answer.responses.into_iter().flat_map(of_one).collect()
}

/// What was asked, whether the model permits it, and the keys that its answer shows.
type Sent = (String, bool, Result<Vec<Bytes>, Status>);

async fn send_any(rng: &mut StdRng, ann: &Caller, model: &Model, stored: &Stored) -> Sent {
    let id = *LEASES.choose(rng).unwrap();
    match rng.gen_range(0..12) {
        0 => {
            let answer =
                ann.ask::<LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id }).await;
            (format!("revoke {id}"), model.may_lease(Write, id, stored), answer.map(|_| Vec::new()))
        }
        1 => {
            let request = LeaseKeepAliveRequest { id };
            let answer = ann.ask::<LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive", &request).await;
            (format!("renew {id}"), model.may_lease(Write, id, stored), answer.map(|_| Vec::new()))
        }
        2 => {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            let answer = ann.ask::<LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive", &request).await;
            (format!("keys of {id}"), model.may_lease(Read, id, stored), answer.map(|answer| answer.keys))
        }
        3 | 4 => {
            let (key, range_end) = span(rng);
            let (asked, permits) = (format!("watch {key:?} {range_end:?}"), model.may_all(Read, &key, &range_end));
            let create = WatchCreateRequest { key, range_end, ..Default::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let answer = ann.ask::<WatchResponse>("/etcdserverpb.Watch/Watch", &request).await.expect("an answer");
            let code =
                if answer.cancel_reason.contains("denied") { Code::PermissionDenied } else { Code::InvalidArgument };
            (asked, permits, if answer.canceled { Err(Status::new(code, "")) } else { Ok(Vec::new()) })
        }
        _ => {
            let request = transaction(rng, 2);
            let answer = ann.ask("/etcdserverpb.KV/Txn", &request).await;
            (format!("{request:?}"), model.permits(&request, stored), answer.map(shown))
        }
    }
}

async fn stored(administrator: &Caller) -> Stored {
    let all = RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    let answer: RangeResponse = administrator.ask("/etcdserverpb.KV/Range", &all).await.expect("all keys");
    answer.kvs.into_iter().map(|one| (one.key.clone(), one)).collect()
}

/// Grants the leases that are gone, and puts some keys.
async fn fill(rng: &mut StdRng, administrator: &Caller) {
    for id in LEASES {
        let request = LeaseGrantRequest { id, ttl: 3_600 };
        let _ = administrator.ask::<LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &request).await;
    }
    let put = |key| {
        let lease = *[0, 0, 0, LEASES[0], LEASES[1]].choose(rng).unwrap();
        RequestOp { request: Some(request_op::Request::RequestPut(PutRequest { key, lease, ..Default::default() })) }
    };
    let keys = LETTERS.iter().flat_map(|first| [vec![*first], vec![*first, b'b']]).map(Bytes::from);
    let request = TxnRequest { success: keys.map(put).collect(), ..Default::default() };
    administrator.ask::<TxnResponse>("/etcdserverpb.KV/Txn", &request).await.expect("keys are put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_show_and_change_only_the_keys_that_random_rights_permit() {
    let secure = Secure::start("rights-keys", 1, "");
    let administrator = Caller::administrator(&secure).await;
    let roles = [AccessChange::AddRole("anns".into()), AccessChange::AddRole("others".into())];
    let assign = AccessChange::Assign { user: USER.into(), role: "anns".into() };
    administrator.change(&[user(USER), roles.into(), vec![assign]].concat()).await;
    let (ann, mut model) = (administrator.as_user(USER), Model { rules: Vec::new(), witnesses: witnesses() });
    let (mut served, mut refused) = (0, 0);
    for seed in seeds::in_turn(SEEDS) {
        let mut rng = StdRng::seed_from_u64(seed);
        let revoked =
            to_rights(&std::mem::replace(&mut model.rules, rules(&mut rng))).into_iter().map(AccessChange::Revoke);
        let granted = to_rights(&model.rules).into_iter().map(AccessChange::Grant);
        administrator.change(&revoked.chain(granted).collect::<Vec<_>>()).await;
        fill(&mut rng, &administrator).await;
        let mut before = stored(&administrator).await;
        for _ in 0..REQUESTS {
            let (asked, permits, answer) = send_any(&mut rng, &ann, &model, &before).await;
            let after = stored(&administrator).await;
            let rights: Vec<String> = to_rights(&model.rules).iter().map(ToString::to_string).collect();
            let story = format!("seed {seed}: {asked}\nanswered {answer:?}\nunder {rights:#?}");
            let changed = before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key));
            assert!(changed.clone().all(|key| answer.is_ok() && model.may(Write, key)), "it changed too much: {story}");
            assert!(answer.iter().flatten().all(|key| model.may(Read, key)), "it shows too much: {story}");
            match answer.map_err(|status| status.code()) {
                Err(Code::InvalidArgument) => {} // a key twice in a transaction, or a watch of nothing
                Ok(_) | Err(Code::NotFound) if permits => served += 1,
                Err(Code::PermissionDenied) if !permits => refused += 1,
                _ => panic!("the model says {permits}: {story}"),
            }
            before = after;
        }
    }
    println!("{served} served, {refused} refused");
    assert!(seeds::first().is_some() || served.min(refused) > 200, "{served} served, {refused} refused");
}
