//! What a user with some rights on keys may do, and what ends when it loses them.

use super::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_server::stub::callers::{grant, right};

const REASON: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// Rights on keys are on. Ann may read `r/*`, write `w/*`, and do both to `own/*`. Returns her client, and the administrator's.
async fn with_rights() -> (ServingNode, Client, Client) {
    let (stub, etcd) = start().await;
    let rights =
        [(Operation::Read, "r/*"), (Operation::Write, "w/*"), (Operation::Read, "own/*"), (Operation::Write, "own/*")];
    stub.administer(rights.map(|(operation, names)| grant("ann", operation, Kind::Keys, names))).await;
    stub.change_rights([AccessChange::SwitchKeys(true)]).await;
    (stub, etcd.named("ann"), etcd.named("admin"))
}

fn revoke_reading(names: &'static str) -> [AccessChange; 1] {
    [AccessChange::Revoke(right("ann", Operation::Read, Kind::Keys, names))]
}

#[tokio::test]
async fn each_operation_needs_its_rights_in_either_branch_and_at_any_depth() {
    let (_stub, ann, admin) = with_rights().await;
    admin.grant(&[1, 2]).await;
    admin.must("Put", json!({"key": "r/leased", "lease": 2})).await;
    for (operation, request, is_permitted) in [
        ("request_range", json!({"key": "r/", "range_end": "r0"}), true),
        ("request_range", json!({"key": "r/", "range_end": "r1"}), false),
        ("request_range", json!({"key": "w/a"}), false),
        ("request_put", json!({"key": "w/a", "lease": 1}), true),
        ("request_put", json!({"key": "w/a", "lease": 2}), false),
        ("request_put", json!({"key": "w/a", "prev_kv": true}), false),
        ("request_put", json!({"key": "r/a", "prev_kv": true}), false),
        ("request_put", json!({"key": "own/a", "prev_kv": true}), true),
        ("request_delete_range", json!({"key": "w/", "range_end": "w0"}), true),
        ("request_delete_range", json!({"key": "w/", "range_end": "\0"}), false),
        ("request_delete_range", json!({"key": "w/a", "prev_kv": true}), false),
        ("request_txn", json!({"compare": [{"key": "r/a"}, {"key": "own/a"}]}), true),
        ("request_txn", json!({"compare": [{"key": "r/a"}, {"key": "w/a"}]}), false),
        ("request_txn", json!({"compare": [{"key": "r/a", "range_end": "s"}]}), false),
    ] {
        let second = json!([{"request_put": {"key": "own/first", "lease": 1}}, {operation: request}]);
        for within in [json!({"success": second}), json!({"failure": [{"request_txn": {"failure": second}}]})] {
            assert_eq!(ann.ask("Txn", within.clone()).await.as_str(), (!is_permitted).then_some(DENIED), "{within}");
        }
    }
}

#[tokio::test]
async fn a_lease_is_judged_by_all_its_keys_also_those_that_this_node_has_yet_to_hear_of() {
    let (stub, ann, admin) = with_rights().await;
    for (lease, (call, request)) in (1..).zip([
        ("LeaseRevoke", json!({"ID": 1})),
        ("LeaseKeepAlive", json!({"ID": 2})),
        ("Put", json!({"key": "own/b", "lease": 3})),
        ("Lock", json!({"name": "own/lock", "lease": 4})),
    ]) {
        admin.grant(&[lease]).await;
        ann.must("Put", json!({"key": "own/a", "lease": lease})).await;
        put_elsewhere(&stub, "r/a", "", lease);
        assert_eq!(ann.ask(call, request).await, DENIED, "{call}");
    }
    ann.must("LeaseTimeToLive", json!({"ID": 4, "keys": true})).await;
    ann.must("LeaseLeases", json!({})).await;
    put_elsewhere(&stub, "w/a", "", 3);
    assert_eq!(ann.ask("LeaseTimeToLive", json!({"ID": 3, "keys": true})).await, DENIED);
    assert_eq!(ann.ask("LeaseLeases", json!({})).await, DENIED);
    ann.must("LeaseTimeToLive", json!({"ID": 3})).await;
    ann.must("LeaseRevoke", json!({"ID": 3})).await;
}

#[tokio::test]
async fn what_is_about_all_keys_needs_the_right_on_all() {
    let (stub, ann, admin) = with_rights().await;
    let all = [("reader", Operation::Read), ("writer", Operation::Write)];
    stub.change_rights(all.map(|(user, operation)| grant(user, operation, Kind::Keys, "*"))).await;
    let [reader, writer] = all.map(|(user, _)| admin.named(user));
    for (call, permitted, refused) in [
        ("Hash", &reader, &writer),
        ("HashKV", &reader, &writer),
        ("Snapshot", &reader, &writer),
        ("Compact", &writer, &reader),
        ("Defragment", &writer, &reader),
    ] {
        assert_eq!([ann.ask(call, json!({})).await, refused.ask(call, json!({})).await], [DENIED; 2], "{call}");
        permitted.must(call, json!({})).await;
    }
    assert_eq!(writer.ask("MoveLeader", json!({"targetID": 1})).await, DENIED);
}

#[tokio::test]
async fn a_queue_is_only_for_those_who_may_read_all_of_it() {
    let (stub, ann, admin) = with_rights().await;
    admin.grant(&[1]).await;
    stub.change_rights([grant("ann", Operation::Read, Kind::Keys, "w/q/1")]).await;
    stub.node.proposed(KEYS);
    for call in ["Lock", "Campaign"] {
        assert_eq!(ann.ask(call, json!({"name": "w/q", "lease": 1})).await, DENIED, "{call}");
        assert_eq!(ann.ask(call, json!({"name": "w/q"})).await, DENIED, "{call}");
    }
    for call in ["Leader", "Observe"] {
        assert_eq!(ann.ask(call, json!({"name": "w/q"})).await, DENIED, "{call}");
    }
    assert!(stub.node.proposed(KEYS).is_empty(), "neither a lease nor a key is left behind");
}

#[tokio::test]
async fn waiters_and_observers_are_sent_away_with_their_right() {
    let (stub, ann, admin) = with_rights().await;
    admin.must("Lock", json!({"name": "own/q"})).await;
    let (mut waiter, mut observer) =
        (ann.begin("Lock", json!({"name": "own/q"})), ann.begin("Observe", json!({"name": "own/q"})));
    assert_eq!((waiter.heard().await.len(), observer.heard().await.len()), (0, 1));
    stub.change_rights(revoke_reading("own/*")).await;
    assert_eq!([waiter.heard().await, observer.heard().await], [[DENIED], [DENIED]]);
}

#[tokio::test]
async fn a_watch_needs_the_right_on_its_whole_range_and_ends_alone_when_that_goes() {
    let (stub, ann, admin) = with_rights().await;
    let mut stream = ann.watch([json!({"key": "own/a"}), json!({"key": "r/", "range_end": "r0"})]).await;
    for watch in [json!({"key": "w/a"}), json!({"key": "r/", "range_end": "r1"}), json!({"range_end": "\0"})] {
        let refusal =
            json!({"revision": 1, "watch_id": -1, "created": true, "canceled": true, "cancel_reason": REASON});
        assert_eq!(stream.create(watch).await, [refusal]);
    }
    // She may still read its first key.
    stub.change_rights([grant("ann", Operation::Read, Kind::Keys, "r/")]).await;
    stub.change_rights(revoke_reading("r/*")).await;
    assert_eq!(
        stream.heard().await,
        [json!({"revision": 1, "watch_id": 1, "canceled": true, "cancel_reason": REASON})]
    );
    admin.put("own/a", "").await;
    admin.put("r/a", "").await;
    assert_eq!(stream.heard().await, [json!({"revision": 2, "events": [{"kv": kv("own/a", "", [2, 2, 1])}]})]);
}

/// Its task is in the middle of telling, and learns of the change only afterwards.
#[tokio::test]
async fn a_watch_that_waits_for_a_slow_client_is_told_nothing_more_once_its_right_is_gone() {
    let (stub, ann, admin) = with_rights().await;
    let mut stream = ann.watch([(); 30].map(|()| json!({"key": "r/a"}))).await;
    admin.put("r/a", "").await;
    settle().await;
    stub.change_rights(revoke_reading("r/*")).await;
    let heard = stream.heard().await;
    let to_the_last: Vec<&Value> = heard.iter().filter(|answer| answer["watch_id"] == 29).collect();
    assert_eq!(to_the_last, [&json!({"revision": 2, "watch_id": 29, "canceled": true, "cancel_reason": REASON})]);
}

/// etcd's clients open such a stream again, with a token.
#[tokio::test]
async fn a_stream_without_a_user_ends_as_unavailable_when_rights_go_on() {
    let (stub, etcd) = start().await;
    let mut stream = etcd.watch([json!({"key": "a"})]).await;
    stub.administer([AccessChange::SwitchRest(true)]).await;
    assert_eq!(stream.heard().await, NOTHING, "those are not the rights on keys");
    stub.change_rights([AccessChange::SwitchKeys(true)]).await;
    assert_eq!(stream.heard().await, ["Unavailable: etcdserver: user name is empty"]);
}
