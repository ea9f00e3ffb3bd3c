//! Leases are granted, renewed, looked at and revoked.

use super::*;

#[tokio::test]
async fn a_lease_lasts_two_seconds_at_least_and_nine_billion_at_most() {
    let (_stub, etcd) = start().await;
    for (id, asked, granted) in
        [(1, -1, 2), (2, 0, 2), (3, 1, 2), (4, 3, 3), (-5, 9_000_000_000_i64, 9_000_000_000_i64)]
    {
        let answer = etcd.ask("LeaseGrant", json!({"ID": id, "TTL": asked})).await;
        assert_eq!(answer, json!({"revision": 1, "ID": id, "TTL": granted}));
        let left = etcd.ask("LeaseTimeToLive", json!({"ID": id})).await;
        assert_eq!(left, json!({"revision": 1, "ID": id, "TTL": granted - 1, "grantedTTL": granted}));
    }
    let too_long = etcd.ask("LeaseGrant", json!({"TTL": 9_000_000_001_i64})).await;
    assert_eq!(too_long, "OutOfRange: etcdserver: too large lease TTL");
    let again = etcd.ask("LeaseGrant", json!({"ID": 1, "TTL": 5})).await;
    assert_eq!(again, "FailedPrecondition: etcdserver: lease already exists");
}

#[tokio::test]
async fn a_lease_without_an_id_gets_a_positive_one_of_its_own() {
    let (stub, etcd) = start().await;
    for _ in 0..20 {
        let id = etcd.must("LeaseGrant", json!({"TTL": 5})).await["ID"].as_i64().unwrap();
        assert!(id > 0 && stub.keys().await.local().lease(id).is_some(), "{id}");
    }
}

#[tokio::test]
async fn a_lease_shows_its_keys_if_asked_and_takes_only_those_with_it() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7, 8]).await;
    for (key, lease) in [("b", 7), ("c", 8), ("a", 7)] {
        put_elsewhere(&stub, key, "", lease);
    }
    let mut standing = json!({"revision": 4, "ID": 7, "TTL": 599, "grantedTTL": 600});
    assert_eq!(etcd.ask("LeaseTimeToLive", json!({"ID": 7})).await, standing);
    standing["keys"] = json!(["a", "b"]);
    assert_eq!(etcd.ask("LeaseTimeToLive", json!({"ID": 7, "keys": true})).await, standing);

    assert_eq!(etcd.ask("LeaseRevoke", json!({"ID": 7})).await, json!({"revision": 5}));
    assert_eq!(etcd.keys().await, json!(["c"]));
    assert_eq!(etcd.ask("LeaseRevoke", json!({"ID": 7})).await, NO_LEASE);
    let gone = etcd.ask("LeaseTimeToLive", json!({"ID": 7, "keys": true})).await;
    assert_eq!(gone, json!({"revision": 5, "ID": 7, "TTL": -1}));
}

#[tokio::test]
async fn a_look_at_a_lease_waits_for_its_newest_keys_and_renews_nothing() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    let granted = *stub.keys().await.local().lease(7).unwrap();
    stub.node.driver().group(KEYS).lags = true;
    put_elsewhere(&stub, "a", "", 7);
    let mut look = etcd.begin("LeaseTimeToLive", json!({"ID": 7, "keys": true}));
    assert_eq!(look.heard().await, NOTHING);
    catch_up(&stub);
    assert_eq!(look.next().await["keys"], json!(["a"]));
    assert_eq!(stub.keys().await.local().lease(7), Some(&granted));
}

#[tokio::test]
async fn leases_are_listed_in_the_order_in_which_they_end() {
    let (stub, etcd) = start().await;
    assert_eq!(etcd.ask("LeaseLeases", json!({})).await, json!({"revision": 1}));
    for (id, seconds) in [(1, 30), (4, 20), (2, 20), (3, 10)] {
        agree_elsewhere(&stub, KeysCommand::GrantLease { id, seconds });
    }
    let listed = |ids: [i64; 4]| json!({"revision": 1, "leases": ids.map(|id| json!({"ID": id}))});
    assert_eq!(etcd.ask("LeaseLeases", json!({})).await, listed([3, 4, 2, 1]));
    etcd.must("LeaseKeepAlive", json!({"ID": 4})).await;
    assert_eq!(etcd.ask("LeaseLeases", json!({})).await, listed([3, 2, 4, 1]));
}

#[tokio::test]
async fn one_stream_renews_many_leases_and_outlasts_one_that_is_gone() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    etcd.must("LeaseGrant", json!({"ID": 8, "TTL": 5})).await;
    stub.node.proposed(KEYS);
    let (mut stream, ids) = (etcd.open("LeaseKeepAlive"), [8, 9, 7, 8]);
    ids.iter().for_each(|id| stream.say(json!({"ID": id})));
    let renewed = |id, seconds| json!({"revision": 1, "ID": id, "TTL": seconds});
    assert_eq!(stream.heard().await, [renewed(8, 5), json!({"revision": 1, "ID": 9}), renewed(7, 600), renewed(8, 5)]);
    assert_eq!(stub.node.proposed(KEYS), ids.map(|id| KeysCommand::RenewLease { id }.encode()));
    stub.stop();
    assert_eq!(stream.heard().await, [STOPPED]);
}

/// A client takes that revision as one at which it still held its lock.
#[tokio::test]
async fn a_renewal_names_a_revision_from_before_it() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    stub.keys().await.recent().await; // or the renewal would wait for the replica's first catch-up
    put_elsewhere(&stub, "a", "", 0);
    assert_eq!(etcd.ask("LeaseKeepAlive", json!({"ID": 7})).await, json!({"revision": 1, "ID": 7, "TTL": 600}));
}

#[tokio::test]
async fn a_lease_runs_down_with_the_logs_time_and_a_renewal_puts_it_behind_longer_ones() {
    let (stub, etcd) = start().await;
    for (id, seconds) in [(1, 20), (2, 30)] {
        etcd.must("LeaseGrant", json!({"ID": id, "TTL": seconds})).await;
    }
    stub.node.driver().group(KEYS).records.time = balsa_common::ids::TimestampMs(12_500);
    let left = json!({"revision": 1, "ID": 1, "TTL": 7, "grantedTTL": 20});
    assert_eq!(etcd.ask("LeaseTimeToLive", json!({"ID": 1})).await, left);
    etcd.must("LeaseKeepAlive", json!({"ID": 1})).await;
    assert_eq!(etcd.ask("LeaseLeases", json!({})).await["leases"], json!([{"ID": 2}, {"ID": 1}]));
}

#[tokio::test]
async fn a_revocation_reports_the_revision_of_its_own_deletions_and_not_that_of_later_changes() {
    let (stub, etcd) = start().await;
    etcd.grant(&[7]).await;
    etcd.must("Put", json!({"key": "a", "lease": 7})).await;
    stub.node.driver().group(KEYS).lags = true;
    let mut revoke = etcd.begin("LeaseRevoke", json!({"ID": 7}));
    assert_eq!(revoke.heard().await, NOTHING);
    put_elsewhere(&stub, "later", "1", 0);
    catch_up(&stub);
    assert_eq!(revoke.next().await, json!({"revision": 3}));
}
