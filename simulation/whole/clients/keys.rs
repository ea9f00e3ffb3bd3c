//! Key-value clients, which read, put, delete and swap a few keys through any node, and watch all of them.

use super::super::stage::now_us;
use super::{etcd, stubs, Client};
use crate::history::{KeyOperation, Outcome, Watch};
use balsa::client::{KeyEntry, KeyEvent, KeyRange};
use balsa::common::wire::etcd::etcdserverpb::{
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use balsa::common::wire::etcd::mvccpb::KeyValue;
use bytes::Bytes;
use madsim::time::timeout;
use rand::Rng;
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;
use tonic::Status;

/// Their names begin so.
const PREFIX: &str = "shared/";
const KEYS: u64 = 3;
/// The catalog's watchers have the first.
const SUBJECT: u64 = 2;
/// Changes at one revision are told one after the other.
const CHANGES_MAX: u64 = 16;

/// What an answer tells of one key.
struct Told {
    before: Option<u64>,
    after: Option<u64>,
    revision: i64,
}

fn name(key: u64) -> Bytes {
    format!("{PREFIX}{key}").into()
}

fn range(key: u64) -> RangeRequest {
    RangeRequest { key: name(key), ..RangeRequest::default() }
}

fn put(key: u64, number: u64) -> PutRequest {
    PutRequest { key: name(key), value: stubs::value(number, 8).into(), prev_kv: true, ..PutRequest::default() }
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// What a key holds: zero if it is not there.
fn held(key: Option<&KeyValue>) -> Option<u64> {
    Some(key.map_or(0, |key| stubs::number_of(Some(&key.value))))
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Reads and changes, one after the other.
pub async fn run(mut client: Client) {
    // What each key held when it was last heard of.
    let mut known: BTreeMap<u64, u64> = BTreeMap::new();
    while !client.stopped() {
        client.think().await;
        let (node, key, number) = (client.node(), client.rng.gen_range(0..KEYS), client.shared.payloads(1));
        let expected = known.get(&key).copied().unwrap_or_default();
        let heard = match client.rng.gen_range(0..10) {
            0..3 => read(&mut client, node, key).await,
            3..5 => put_one(&mut client, node, key, number).await,
            5 if client.rng.gen_bool(0.5) => put_for_a_time(&mut client, node, key, number).await,
            5 => delete(&mut client, node, key).await,
            6 => put_two(&mut client, node, key, number).await,
            _ => exchange(&mut client, node, key, expected, number).await,
        };
        if let Some(heard) = heard {
            known.insert(key, heard);
        }
    }
}

/// Asks, and records what came of it: `unsure` is told of an operation that may have happened. Gives what the key holds
/// by then.
async fn ask<Q: Clone, T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    client: &mut Client,
    operation: &'static str,
    key: u64,
    unsure: (Option<u64>, Option<u64>),
    (request, call): (Q, impl Fn(tonic::Request<Q>) -> F),
    told: impl FnOnce(T) -> Told,
) -> Option<u64> {
    let within = etcd::draw_timeout(client);
    let invoked_us = client.began(operation, &[key]);
    let (told, happened) = match etcd::send(within, request, call).await {
        Ok(answer) => (told(answer.into_inner()), true),
        Err(status) => {
            client.told(&[key, status.code() as u64], || format!("key {key}: {}", status.message()));
            if unsure.1.is_none() || stubs::outcome::<()>(&status) == Outcome::Failed {
                return None;
            }
            (Told { before: unsure.0, after: unsure.1, revision: 0 }, false)
        }
    };
    note(client, key, invoked_us, &told, happened);
    happened.then(|| told.after.or(told.before)).flatten()
}

fn note(client: &Client, key: u64, invoked_us: u64, told: &Told, happened: bool) {
    let Told { before, after, revision } = *told;
    let (returned_us, revision) = (now_us(), revision as u64);
    let operation = KeyOperation { client: client.id, key, invoked_us, returned_us, before, after, revision, happened };
    client.told(&[key, revision], || format!("{operation}"));
    client.shared.stage.lock().history.keys.push(operation);
}

/// Whoever changed something knows what watchers must be told at that revision.
fn changed(client: &Client, revision: i64, changes: &[(u64, u64)]) {
    let first = revision as u64 * CHANGES_MAX;
    let changes = (first..).zip(changes.iter().map(|(key, number)| change(*key, *number))).collect();
    let watch = Watch { client: client.id, subject: SUBJECT, after: first - 1, changes };
    client.shared.stage.lock().history.watch(watch);
}

fn change(key: u64, number: u64) -> u64 {
    number << 8 | key
}

async fn read(client: &mut Client, node: u32, key: u64) -> Option<u64> {
    let asked = (range(key), |request| async move { stubs::keys(node).range(request).await });
    ask(client, "operation.key-read", key, (None, None), asked, |answer| Told {
        before: held(answer.kvs.first()),
        after: None,
        revision: revision(answer.header.as_ref()),
    })
    .await
}

async fn put_one(client: &mut Client, node: u32, key: u64, number: u64) -> Option<u64> {
    put_under(client, node, put(key, number), key, number).await
}

/// Under a lease that nobody renews: unless somebody puts the key again, it is deleted some time later.
async fn put_for_a_time(client: &mut Client, node: u32, key: u64, number: u64) -> Option<u64> {
    let grant = LeaseGrantRequest { ttl: client.rng.gen_range(1..=3), id: 0 };
    let granted = timeout(client.wait_max(), stubs::leases(node).lease_grant(grant)).await;
    let lease = granted.ok()?.ok()?.into_inner().id;
    note(client, key, now_us(), &Told { before: Some(number), after: Some(0), revision: 0 }, false);
    put_under(client, node, PutRequest { lease, ..put(key, number) }, key, number).await
}

async fn put_under(client: &mut Client, node: u32, put: PutRequest, key: u64, number: u64) -> Option<u64> {
    let mut at = 0;
    let asked = (put, |request| async move { stubs::keys(node).put(request).await });
    let heard = ask(client, "operation.key-put", key, (None, Some(number)), asked, |answer| {
        at = revision(answer.header.as_ref());
        Told { before: held(answer.prev_kv.as_ref()), after: Some(number), revision: at }
    })
    .await;
    if heard.is_some() {
        changed(client, at, &[(key, number)]);
    }
    heard
}

async fn delete(client: &mut Client, node: u32, key: u64) -> Option<u64> {
    let request = DeleteRangeRequest { key: name(key), prev_kv: true, ..DeleteRangeRequest::default() };
    let asked = (request, |request| async move { stubs::keys(node).delete_range(request).await });
    ask(client, "operation.key-delete", key, (None, Some(0)), asked, |answer| Told {
        before: held(answer.prev_kvs.first()),
        // A key that is not there stays as it is, and so does the revision.
        after: (answer.deleted > 0).then_some(0),
        revision: revision(answer.header.as_ref()),
    })
    .await
}

/// Two keys at one revision.
async fn put_two(client: &mut Client, node: u32, key: u64, number: u64) -> Option<u64> {
    let (other, others) = ((key + 1) % KEYS, client.shared.payloads(1));
    let success = vec![op(Request::RequestPut(put(key, number))), op(Request::RequestPut(put(other, others)))];
    let (mut came, invoked_us) = (None, now_us());
    let request = TxnRequest { success, ..TxnRequest::default() };
    let asked = (request, |request| async move { stubs::keys(node).txn(request).await });
    let heard = ask(client, "operation.key-transaction", key, (None, Some(number)), asked, |answer| {
        let before = |at: usize| match answer.responses.get(at).and_then(|one| one.response.as_ref()) {
            Some(Response::ResponsePut(put)) => held(put.prev_kv.as_ref()),
            _ => None,
        };
        let revision = revision(answer.header.as_ref());
        came = Some((revision, before(1)));
        Told { before: before(0), after: Some(number), revision }
    })
    .await;
    match came {
        Some((revision, before)) => {
            note(client, other, invoked_us, &Told { before, after: Some(others), revision }, true);
            changed(client, revision, &[(key, number), (other, others)]);
        }
        None => note(client, other, invoked_us, &Told { before: None, after: Some(others), revision: 0 }, false),
    }
    heard
}

/// Puts a key if it holds what is expected, and reads it if not.
async fn exchange(client: &mut Client, node: u32, key: u64, expected: u64, number: u64) -> Option<u64> {
    let absent = (CompareTarget::Create, TargetUnion::CreateRevision(0));
    let present = (CompareTarget::Value, TargetUnion::Value(stubs::value(expected, 8).into()));
    let (target, given) = if expected == 0 { absent } else { present };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: name(key),
        target_union: Some(given),
        ..Compare::default()
    };
    let (success, failure) =
        (vec![op(Request::RequestPut(put(key, number)))], vec![op(Request::RequestRange(range(key)))]);
    let (mut at, request) = (None, TxnRequest { compare: vec![compare], success, failure });
    let asked = (request, |request| async move { stubs::keys(node).txn(request).await });
    let heard = ask(client, "operation.key-exchange", key, (Some(expected), Some(number)), asked, |answer| {
        let revision = revision(answer.header.as_ref());
        let found = match answer.responses.first().and_then(|one| one.response.as_ref()) {
            Some(Response::ResponseRange(range)) => held(range.kvs.first()),
            _ => Some(expected),
        };
        at = answer.succeeded.then_some(revision);
        Told { before: found, after: answer.succeeded.then_some(number), revision }
    })
    .await;
    if let Some(revision) = at {
        changed(client, revision, &[(key, number)]);
    }
    heard
}

/// Watches all keys, and goes on where it was with another watch, through other nodes.
pub async fn watch(mut client: Client) {
    let shipped = client.shipped(Duration::from_secs(4));
    let mut watched = Watch { client: client.id, subject: SUBJECT, after: 0, changes: Vec::new() };
    let mut next = 1;
    while !client.stopped() {
        client.began("operation.key-watch", &[next as u64]);
        let mut watch = shipped.keys().watch(KeyRange::prefix(PREFIX), Some(next));
        let enough_us = now_us() + client.rng.gen_range(1_000_000..12_000_000);
        while !client.stopped() && now_us() < enough_us {
            let Ok(events) = timeout(Duration::from_millis(500), watch.next()).await else { continue };
            let events = match events {
                Ok(events) => events,
                Err(error) => {
                    client.told(&[], || format!("watch of keys: {error}"));
                    // Behind a compaction it begins anew.
                    let compacted = client.shared.compacted();
                    if compacted <= next {
                        return keep(&client, watched);
                    }
                    next = compacted;
                    let anew = Watch { after: next as u64 * CHANGES_MAX - 1, changes: Vec::new(), ..watched };
                    keep(&client, std::mem::replace(&mut watched, anew));
                    break;
                }
            };
            for (event, number) in events.into_iter().zip(0..) {
                let (KeyEntry { key, modified, .. }, value) = match event {
                    KeyEvent::Put { key, .. } => (key.clone(), stubs::number_of(Some(&key.value))),
                    KeyEvent::Deleted { key, .. } => (key, 0),
                    _ => continue,
                };
                client.told(&[modified as u64, value], || format!("watch of keys: {key:?} {value} at {modified}"));
                let key = key.last().map_or(0, |digit| u64::from(digit - b'0'));
                watched.changes.push((modified as u64 * CHANGES_MAX + number, change(key, value)));
                next = modified + 1;
            }
        }
    }
    keep(&client, watched);
}

fn keep(client: &Client, watched: Watch) {
    client.shared.stage.lock().history.watch(watched);
}
