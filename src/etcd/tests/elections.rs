//! Candidates, leaders and those who observe them.

use super::*;

const NOT_LEADER: &str = "Unknown: election: not leader";

fn candidate(lease: i64, value: &str) -> Value {
    json!({"name": "e", "lease": lease, "value": value})
}

fn leader_key(lease: i64, revision: i64) -> Value {
    json!({"name": "e", "key": format!("e/{lease}"), "rev": revision, "lease": lease})
}

/// What `Leader` and `Observe` say.
fn leading(revision: i64, lease: i64, value: &str, revisions: [i64; 3]) -> Value {
    json!({"revision": revision, "kv": leased(lease, kv(&format!("e/{lease}"), value, revisions))})
}

/// Lease 9 leads `e` since revision 2 and says `one`. Leases 1 and 2 are free.
async fn elected() -> (ServingNode, Client) {
    let (stub, etcd) = start().await;
    etcd.grant(&[1, 2, 9]).await;
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, "Unknown: election: no leader");
    assert_eq!(etcd.ask("Campaign", candidate(9, "one")).await, json!({"revision": 2, "leader": leader_key(9, 2)}));
    (stub, etcd)
}

#[tokio::test]
async fn the_next_candidate_leads_once_the_leader_resigns() {
    let (_stub, etcd) = elected().await;
    let mut next = etcd.begin("Campaign", candidate(1, "two"));
    assert_eq!(next.heard().await, NOTHING);
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, leading(3, 9, "one", [2, 2, 1]));
    assert_eq!(etcd.ask("Resign", json!({"leader": leader_key(9, 2)})).await, json!({"revision": 4}));
    assert_eq!(next.heard().await, [json!({"revision": 3, "leader": leader_key(1, 3)})]);
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, leading(4, 1, "two", [3, 3, 1]));
}

#[tokio::test]
async fn a_leader_says_something_new_under_its_lease_and_its_first_revision() {
    let (_stub, etcd) = elected().await;
    let proclaimed = etcd.ask("Proclaim", json!({"leader": leader_key(9, 2), "value": "two"})).await;
    assert_eq!(proclaimed, json!({"revision": 3}));
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, leading(3, 9, "two", [2, 3, 2]));
    assert_eq!(etcd.ask("Campaign", candidate(9, "three")).await, json!({"revision": 4, "leader": leader_key(9, 2)}));
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, leading(4, 9, "three", [2, 4, 3]));
    etcd.must("Proclaim", json!({"leader": leader_key(9, 2), "value": "four"})).await;
    assert_eq!(etcd.ask("Resign", json!({"leader": leader_key(9, 2)})).await, json!({"revision": 6}));
}

#[tokio::test]
async fn the_key_of_an_earlier_leadership_neither_proclaims_nor_resigns() {
    let (_stub, etcd) = elected().await;
    let earlier = json!({"leader": leader_key(9, 2)});
    etcd.must("Resign", earlier.clone()).await;
    assert_eq!(etcd.ask("Proclaim", earlier.clone()).await, NOT_LEADER);
    etcd.must("Campaign", candidate(9, "again")).await;
    assert_eq!(etcd.ask("Proclaim", earlier.clone()).await, NOT_LEADER);
    assert_eq!(etcd.ask("Resign", earlier).await, json!({"revision": 4}));
    assert_eq!(etcd.ask("Leader", json!({"name": "e"})).await, leading(4, 9, "again", [4, 4, 1]));
    for call in ["Proclaim", "Resign"] {
        assert_eq!(etcd.ask(call, json!({})).await, "Unknown: \"leader\" field must be provided");
    }
}

#[tokio::test]
async fn a_candidate_without_a_lease_learns_the_one_that_it_got() {
    let (_stub, etcd) = start().await;
    let leader = etcd.must("Campaign", json!({"name": "e"})).await["leader"].take();
    assert_eq!(leader["key"], format!("e/{:x}", leader["lease"].as_i64().expect("a lease")));
}

#[tokio::test]
async fn an_observer_hears_the_present_leader_and_then_each_change_of_it_alone() {
    let (stub, etcd) = elected().await;
    put_elsewhere(&stub, "e/9", "two", 9);
    let mut observer = etcd.begin("Observe", json!({"name": "e"}));
    assert_eq!(observer.heard().await, [leading(3, 9, "two", [2, 3, 2])]);
    etcd.put("other", "").await;
    put_elsewhere(&stub, "e/1", "waits", 1);
    catch_up(&stub);
    assert_eq!(observer.heard().await, NOTHING);

    put_elsewhere(&stub, "e/9", "three", 9);
    agree_elsewhere(&stub, KeysCommand::RevokeLease { id: 9 });
    agree_elsewhere(&stub, KeysCommand::RevokeLease { id: 1 });
    put_elsewhere(&stub, "e/2", "last", 2);
    catch_up(&stub);
    let changes =
        [leading(6, 9, "three", [2, 6, 3]), leading(7, 1, "waits", [5, 5, 1]), leading(9, 2, "last", [9, 9, 1])];
    assert_eq!(observer.heard().await, changes);
    etcd.put("e/waits", "").await;
    assert_eq!(observer.heard().await, NOTHING);
    stub.stop();
    assert_eq!(observer.heard().await, [STOPPED]);
}

#[tokio::test]
async fn an_observer_learns_of_a_leader_whose_election_is_compacted() {
    let (stub, etcd) = start().await;
    etcd.grant(&[1]).await;
    let mut observer = etcd.begin("Observe", json!({"name": "e"}));
    assert_eq!(observer.heard().await, NOTHING);
    put_elsewhere(&stub, "e/1", "one", 1);
    put_elsewhere(&stub, "other", "", 0);
    put_elsewhere(&stub, "e/1", "two", 1);
    agree_elsewhere(&stub, KeysCommand::Compact { revision: 3 });
    catch_up(&stub);
    assert_eq!(observer.heard().await, [leading(3, 1, "one", [2, 2, 1]), leading(4, 1, "two", [2, 4, 2])]);
    stub.node.driver().drop_replica(KEYS);
    assert_eq!(observer.heard().await, [STOPPED]);
}

#[tokio::test]
async fn an_observer_is_told_once_of_a_leader_whose_election_is_compacted() {
    let (stub, etcd) = start().await;
    let mut observer = etcd.begin("Observe", json!({"name": "e"}));
    assert_eq!(observer.heard().await, NOTHING);
    ["e/1", "other", "e/2"].into_iter().for_each(|key| put_elsewhere(&stub, key, "", 0));
    agree_elsewhere(&stub, KeysCommand::Compact { revision: 3 });
    catch_up(&stub);
    assert_eq!(observer.heard().await, [json!({"revision": 3, "kv": kv("e/1", "", [2, 2, 1])})]);
}
