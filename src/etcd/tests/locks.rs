//! Who holds a lock, who waits for it, and who keeps a place in its queue.

use super::*;
use crate::kv::only_if;
use balsa_common::wire::etcd::etcdserverpb::DeleteRangeRequest;
use balsa_server::stub::replica;

const LOST: &str = "Aborted: etcdserver: the lease expired or was revoked while waiting for the lock or election";

impl Client {
    async fn wait_for_lock(&self, lease: i64) -> Call {
        let mut call = self.begin("Lock", json!({"name": "l", "lease": lease}));
        assert_eq!(call.heard().await, NOTHING);
        call
    }
}

/// Lease 9 holds the lock `l` since revision 2. Leases 1 to 3 are free.
async fn held() -> (ServingNode, Client) {
    let (stub, etcd) = start().await;
    etcd.grant(&[1, 2, 3, 9]).await;
    assert_eq!(etcd.ask("Lock", json!({"name": "l", "lease": 9})).await, json!({"revision": 2, "key": "l/9"}));
    (stub, etcd)
}

#[tokio::test]
async fn a_lock_goes_from_one_to_the_next_in_the_order_of_arrival() {
    let (_stub, etcd) = held().await;
    let (mut second, mut third) = (etcd.wait_for_lock(2).await, etcd.wait_for_lock(1).await);
    assert_eq!(etcd.ask("Unlock", json!({"key": "l/9"})).await, json!({"revision": 5}));
    assert_eq!(second.heard().await, [json!({"revision": 5, "key": "l/2"})]);
    assert_eq!((third.heard().await, etcd.keys().await), (vec![], json!(["l/1", "l/2"])));
    etcd.must("LeaseRevoke", json!({"ID": 2})).await;
    assert_eq!(third.heard().await, [json!({"revision": 6, "key": "l/1"})]);
}

#[tokio::test]
async fn a_waiter_whose_predecessor_leaves_waits_for_the_one_before() {
    let (_stub, etcd) = held().await;
    let (_first, _second) = (etcd.wait_for_lock(1).await, etcd.wait_for_lock(2).await);
    let mut last = etcd.wait_for_lock(3).await;
    for lease in [2, 9] {
        etcd.must("LeaseRevoke", json!({"ID": lease})).await;
        assert_eq!(last.heard().await, NOTHING);
    }
    etcd.must("Unlock", json!({"key": "l/1"})).await;
    assert_eq!(last.heard().await, [json!({"revision": 8, "key": "l/3"})]);
}

#[tokio::test]
async fn locks_whose_names_begin_alike_have_nothing_to_do_with_each_other() {
    let (_stub, etcd) = start().await;
    etcd.grant(&[255]).await;
    etcd.put("l", "").await;
    for name in ["l0", "l.", "lock", "l"] {
        let held = etcd.begin("Lock", json!({"name": name, "lease": 255})).heard().await;
        assert_eq!(held[0]["key"], format!("{name}/ff"));
    }
}

#[tokio::test]
async fn a_lock_without_a_lease_gets_one_of_a_minute_and_one_with_an_unknown_lease_is_refused() {
    let (_stub, etcd) = start().await;
    let unknown = etcd.ask("Lock", json!({"name": "l", "lease": 7})).await;
    assert_eq!(unknown, "Unknown: etcdserver: requested lease not found");
    let key = etcd.must("Lock", json!({"name": "l"})).await["key"].take();
    let id = i64::from_str_radix(&key.as_str().unwrap()[2..], 16).unwrap();
    let lease = etcd.ask("LeaseTimeToLive", json!({"ID": id, "keys": true})).await;
    assert_eq!(lease, json!({"revision": 2, "ID": id, "TTL": 59, "grantedTTL": 60, "keys": [key]}));
    assert_eq!(etcd.ask("Unlock", json!({})).await, NO_KEY);
}

#[tokio::test]
async fn a_holder_that_asks_again_still_stands_first() {
    let (_stub, etcd) = held().await;
    let mut waiter = etcd.wait_for_lock(1).await;
    let again = etcd.begin("Lock", json!({"name": "l", "lease": 9})).heard().await;
    assert_eq!((again, waiter.heard().await), (vec![json!({"revision": 4, "key": "l/9"})], vec![]));
    assert_eq!(etcd.ask("Range", json!({"key": "l/9"})).await["kvs"], json!([leased(9, kv("l/9", "", [2, 4, 2]))]));
}

#[tokio::test]
async fn a_waiter_that_hangs_up_loses_its_place_unless_it_has_come_again() {
    let (_stub, etcd) = held().await;
    let (gone, first_try) = (etcd.wait_for_lock(1).await, etcd.wait_for_lock(2).await);
    let (_last, second_try) = (etcd.wait_for_lock(3).await, etcd.wait_for_lock(2).await);
    drop((gone, first_try));
    settle().await;
    assert_eq!(etcd.keys().await, json!(["l/2", "l/3", "l/9"]));
    drop(second_try);
    settle().await;
    assert_eq!(etcd.keys().await, json!(["l/3", "l/9"]));
}

#[tokio::test]
async fn a_waiter_whose_key_has_gone_never_gets_the_lock() {
    let (stub, etcd) = held().await;
    let (mut ended, mut replaced) = (etcd.wait_for_lock(1).await, etcd.wait_for_lock(2).await);
    agree_elsewhere(&stub, KeysCommand::RevokeLease { id: 1 });
    let all = DeleteRangeRequest { key: "l/".into(), range_end: "l0".into(), prev_kv: false };
    agree_elsewhere(&stub, KeysCommand::Transact(only_if(Vec::new(), Request::RequestDeleteRange(all))));
    put_elsewhere(&stub, "l/2", "", 2);
    catch_up(&stub);
    assert_eq!([ended.heard().await, replaced.heard().await], [[LOST], [LOST]]);
    assert_eq!(etcd.keys().await, json!(["l/2"]));
}

#[tokio::test]
async fn a_waiter_keeps_its_place_when_its_node_stops() {
    let (stub, etcd) = held().await;
    let mut waiter = etcd.wait_for_lock(1).await;
    stub.stop();
    assert_eq!((waiter.heard().await, etcd.keys().await), (vec![json!(STOPPED)], json!(["l/1", "l/9"])));
}

#[tokio::test]
async fn a_waiter_is_sent_away_when_the_keys_leave_its_node() {
    let (stub, etcd) = held().await;
    let mut waiter = etcd.wait_for_lock(1).await;
    stub.node.driver().drop_replica(KEYS);
    assert_eq!(waiter.heard().await, [STOPPED]);
}

/// Both nodes wait the same seconds.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_leader_ends_waits_and_the_watches_that_demand_one_and_a_node_with_one_ends_none() {
    let mut nodes = Vec::new();
    for is_cut_off in [false, true] {
        let (stub, etcd) = held().await;
        let mut calls = [etcd.wait_for_lock(1).await, etcd.with("hasleader", "true").open("Watch"), etcd.open("Watch")];
        for call in &mut calls {
            assert_eq!(call.heard().await, NOTHING);
        }
        stub.node.driver().group(KEYS).elect(None);
        for _ in 0..2 {
            calls[1..].iter().for_each(|watches| watches.say(json!({})));
            settle().await;
        }
        for call in &mut calls {
            assert_eq!(call.heard().await, NOTHING, "an election is waited for");
        }
        if !is_cut_off {
            stub.node.driver().group(KEYS).elect(Some(replica(1, 1)));
            assert_eq!(calls[0].heard().await, NOTHING);
        }
        nodes.push((stub, etcd, calls));
    }
    let [(_, _, led), (stub, _, [waiter, demanding, content])] = &mut nodes[..] else { unreachable!() };
    assert_eq!([demanding.next().await, waiter.next().await], [NO_LEADER; 2]);
    // With a leader again, a waiter that gave its place up would now lose its key.
    stub.node.driver().group(KEYS).elect(Some(replica(1, 1)));
    for call in led.iter_mut().chain([content]) {
        assert_eq!(call.heard().await, NOTHING);
    }
    assert!(stub.keys().await.local().get(b"l/1").is_some(), "the waiter may go on at another node");
}
