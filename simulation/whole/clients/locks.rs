//! Clients that hold a lease and renew it explicitly, or hold a lock and append with its fencing token.

use super::super::stage::now_us;
use super::{stubs, Client};
use crate::history::{Fence, Held, LeaseTold};
use balsa::client::LockOptions;
use balsa::common::wire::etcd::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
};
use bytes::Bytes;
use futures::stream;
use madsim::time::{sleep, timeout};
use rand::Rng;
use std::time::Duration;

/// Locks that holders compete for.
const LOCKS: u64 = 2;
/// Their fences are numbered from here on.
const FENCES: u64 = 1_000;

/// One lease after the other, each with a key, renewed in time or too late.
pub async fn leases(mut client: Client) {
    while !client.stopped() {
        client.think().await;
        let (seconds, node) = (client.rng.gen_range(1..=4), client.node());
        let Some(granted) = grant(&mut client, node, seconds).await else { continue };
        let key: Bytes = format!("leased/{}", granted.id).into();
        let put = PutRequest { key: key.clone(), lease: granted.id, ..PutRequest::default() };
        let is_put = matches!(timeout(client.wait_max(), stubs::keys(node).put(put)).await, Ok(Ok(_)));
        while !client.stopped() {
            let most_ms = granted.ttl as u64 * 1_200;
            // At times just when it ends: a renewal and the end may cross.
            let after_ms = match client.rng.gen_bool(0.4) {
                true => granted.ttl as u64 * 1_000 + client.rng.gen_range(0..250),
                false => client.rng.gen_range(most_ms / 8..most_ms),
            };
            sleep(Duration::from_millis(after_ms)).await;
            let gone = match client.rng.gen_bool(0.5) {
                true => renew(&mut client, granted.id).await,
                false => is_put && is_gone(&mut client, &key).await,
            };
            if gone {
                note(&client, granted.id, now_us(), None);
                break;
            }
        }
    }
}

/// Renews each lease at about the time when the leader expires it. A second renewal shows whether the first one counted.
pub async fn renew_at_expiry(mut client: Client) {
    while !client.stopped() {
        client.pause().await;
        let node = client.node();
        let Some(granted) = grant(&mut client, node, 1).await else { continue };
        sleep(Duration::from_millis(granted.ttl as u64 * 1_000 + client.rng.gen_range(0..200))).await;
        renew(&mut client, granted.id).await;
        if renew(&mut client, granted.id).await {
            note(&client, granted.id, now_us(), None);
        }
    }
}

async fn grant(client: &mut Client, node: u32, seconds: i64) -> Option<LeaseGrantResponse> {
    let asked_us = client.began("operation.lease-grant", &[seconds as u64]);
    let request = LeaseGrantRequest { ttl: seconds, id: 0 };
    let granted = timeout(client.wait_max(), stubs::leases(node).lease_grant(request)).await.ok()?.ok()?.into_inner();
    note(client, granted.id, asked_us, Some(granted.ttl));
    Some(granted)
}

fn note(client: &Client, lease: i64, at_us: u64, seconds: Option<i64>) {
    let (lease, left_us) = (lease as u64, seconds.map(|seconds| seconds as u64 * 1_000_000));
    client.told(&[lease, left_us.unwrap_or_default()], || format!("lease {lease:x} has {left_us:?} us from {at_us}"));
    client.shared.stage.lock().history.leases.push(LeaseTold { client: client.id, lease, at_us, left_us });
}

/// Whether it was too late.
async fn renew(client: &mut Client, id: i64) -> bool {
    let (node, wait_max) = (client.node(), client.wait_max());
    let asked_us = client.began("operation.lease-renew", &[id as u64]);
    let asked = async {
        let requests = stream::iter([LeaseKeepAliveRequest { id }]);
        stubs::leases(node).lease_keep_alive(requests).await?.into_inner().message().await
    };
    match timeout(wait_max, asked).await {
        Ok(Ok(Some(answer))) if answer.ttl > 0 => {
            note(client, id, asked_us, Some(answer.ttl));
            false
        }
        Ok(Ok(Some(_))) => true,
        _ => false,
    }
}

/// Whether a key is not there any more.
async fn is_gone(client: &mut Client, key: &Bytes) -> bool {
    let (node, wait_max) = (client.node(), client.wait_max());
    client.began("operation.leased-key-read", &[]);
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let read = timeout(wait_max, stubs::keys(node).range(range)).await;
    matches!(read, Ok(Ok(answer)) if answer.get_ref().count == 0)
}

/// Takes a lock, raises its fence in a log, and appends there under its token; at times for longer than the lock lasts.
pub async fn locks(mut client: Client) {
    let shipped = client.shipped(Duration::from_secs(4));
    while !client.stopped() {
        client.think().await;
        let (lock, log) = (client.rng.gen_range(0..LOCKS), client.log());
        let mut options = LockOptions::default();
        options.lease = Duration::from_secs(client.rng.gen_range(1..=3));
        options.wait = Some(Duration::from_secs(client.rng.gen_range(2..10)));
        let invoked_us = client.began("operation.lock", &[lock]);
        let held = match shipped.keys().lock(&format!("lock {lock}"), &options).await {
            Ok(held) => held,
            Err(error) => {
                client.told(&[lock], || format!("lock {lock}: {error}"));
                continue;
            }
        };
        let (token, from_us) = (held.token(), now_us());
        client.told(&[lock, token], || format!("lock {lock}: token {token}"));
        let mut until_us = from_us;
        let fence = Fence { name: FENCES + lock, token };
        let node = client.node();
        let raised = client.raise(&log, node, fence).await;
        let wakes_late = client.rng.gen_bool(0.3);
        for _ in 0..client.rng.gen_range(1..8) {
            if !held.is_lost() {
                until_us = now_us();
            } else if !wakes_late {
                break;
            }
            if raised {
                let node = client.node();
                client.append_behind(&log, node, fence).await;
            }
            client.think().await;
        }
        if !held.is_lost() {
            until_us = now_us();
        }
        let told = Held { client: client.id, lock, token, invoked_us, from_us, until_us };
        client.told(&[lock, token], || format!("lock {lock}: {told:?}"));
        client.shared.stage.lock().history.held.push(told);
        match client.rng.gen_bool(0.7) {
            true => drop(held.release().await),
            false => drop(held),
        }
    }
}

/// Waits until a lease that nobody renews has ended, and its key with it. Says if that takes too long.
pub async fn ends(nodes: u32, bound: Duration) -> Result<(), String> {
    let begun_us = now_us();
    let (mut leased, mut last): (Option<Bytes>, String) = Default::default();
    // One of them has the keys; requests are not passed on here.
    for node in (1..=nodes).cycle() {
        if now_us() - begun_us > bound.as_micros() as u64 {
            break;
        }
        let patience = Duration::from_secs(2);
        match &leased {
            None => {
                let grant = LeaseGrantRequest { ttl: 1, id: 0 };
                let granted = timeout(patience, stubs::leases(node).lease_grant(grant)).await;
                let granted = match granted {
                    Ok(Ok(granted)) => granted,
                    other => {
                        last = format!("{other:?}");
                        continue;
                    }
                };
                let lease = granted.into_inner().id;
                let key: Bytes = format!("left/{lease}").into();
                let put = PutRequest { key: key.clone(), lease, ..PutRequest::default() };
                match timeout(patience, stubs::keys(node).put(put)).await {
                    Ok(Ok(_)) => leased = Some(key),
                    _ => drop(
                        timeout(patience, stubs::leases(node).lease_revoke(LeaseRevokeRequest { id: lease })).await,
                    ),
                }
            }
            Some(key) => {
                let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
                let read = timeout(patience, stubs::keys(node).range(range)).await;
                if matches!(&read, Ok(Ok(answer)) if answer.get_ref().count == 0) {
                    return Ok(());
                }
            }
        }
        sleep(Duration::from_millis(200)).await;
    }
    let what = if leased.is_some() { "a lease that nobody renews does not end" } else { "no key can be put" };
    Err(format!("{what} within {bound:?}; {last}"))
}
