//! Requests that visit many keys, or return many bytes.

use super::*;
use crate::{kv::only_if, range_stream};
use balsa_common::limits::{KEYS_BYTES_MAX, KEYS_INLINE_VISITS_MAX};
use balsa_common::wire::etcd::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use balsa_server::stub::serving::exhaust;

#[tokio::test]
async fn reads_of_many_keys_are_complete_and_a_physical_compaction_frees_them() {
    let (stub, etcd) = start().await;
    let (keys, count) = (stub.keys().await, 10 * KEYS_INLINE_VISITS_MAX + 1);
    keys.set_quota(1 << 30, true).await.unwrap();
    let put = |number| PutRequest { key: format!("k{number:06}").into(), ..PutRequest::default() };
    let success = (0..count).map(|number| RequestOp { request: Some(Request::RequestPut(put(number))) }).collect();
    keys.transact(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    let hash = etcd.must("HashKV", json!({})).await["hash"].take();
    etcd.must("DeleteRange", json!({"key": "k", "range_end": "l"})).await;
    etcd.put("z", "").await;

    let request = json!({"key": "k", "range_end": "l", "revision": 2, "sort_order": "DESCEND", "limit": 1});
    let last = etcd.must("Range", request).await;
    assert_eq!((&last["count"], &last["kvs"][0]["key"]), (&json!(count), &json!("k010000")));
    assert_eq!(etcd.must("HashKV", json!({"revision": 2})).await["hash"], hash);
    let mut watch = etcd.begin("Watch", json!({"create_request": {"key": "z", "start_revision": 1}}));
    assert_eq!(watch.next().await["created"], true);
    assert_eq!(watch.next().await["events"][0]["kv"]["mod_revision"], 4, "stretches without a match send nothing");

    etcd.must("Compact", json!({"revision": 4, "physical": true})).await;
    assert!(!keys.local().needs_sweep());
}

#[tokio::test]
async fn the_many_keys_of_a_lease_are_listed_like_a_large_range() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    let count = KEYS_INLINE_VISITS_MAX + 1;
    let put = |number| PutRequest { key: format!("k{number}").into(), lease: 7, ..PutRequest::default() };
    let success = (0..count).map(|number| RequestOp { request: Some(Request::RequestPut(put(number))) }).collect();
    stub.keys().await.transact(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();

    let taken = exhaust(&stub.service.budgets().key_scans);
    assert_eq!(etcd.must("LeaseTimeToLive", json!({"ID": 7})).await["grantedTTL"], 600);
    let mut listing = etcd.begin("LeaseTimeToLive", json!({"ID": 7, "keys": true}));
    assert_eq!(listing.heard().await, NOTHING);
    drop(taken);
    assert_eq!(listing.next().await["keys"].as_array().map(Vec::len), Some(count));
}

#[tokio::test]
async fn a_burst_into_new_keys_gets_a_quota_first_and_large_reads_of_it_keep_their_revision() {
    let (stub, etcd) = start().await;
    let (keys, value) = (stub.keys().await, Bytes::from(vec![b'x'; 1 << 20]));
    let put = |key: u8| PutRequest { key: vec![key].into(), value: value.clone(), ..PutRequest::default() };
    let puts = (b'a'..=b't').map(|key| keys.transact(only_if(Vec::new(), Request::RequestPut(put(key)))));
    futures::future::try_join_all(puts).await.unwrap();
    let status = etcd.must("Status", json!({})).await;
    assert!(status["dbSize"].as_u64() > Some(KEYS_BYTES_MAX as u64) && status["errors"].is_null(), "{status}");
    assert_eq!(status["dbSizeQuota"].as_u64(), keys.local().quota());

    let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..RangeRequest::default() };
    assert!(keys.range(&all).await.unwrap().memory.is_some());
    assert_eq!(etcd.must("Range", json!({"key": "a", "range_end": "f"})).await["kvs"][4]["key"], "e");

    let parts = range_stream::stream(&keys, all).await.unwrap();
    let deleted = etcd.must("DeleteRange", json!({"key": "a", "range_end": "z"})).await;
    etcd.must("Compact", json!({"revision": deleted["revision"]})).await;
    let sizes: Vec<usize> = parts.map(|part| part.unwrap().range_response.unwrap().kvs.len()).collect().await;
    assert_eq!(sizes, [1; 20]);
}
