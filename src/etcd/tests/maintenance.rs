//! What operators ask: members, status, alarms, hashes and handovers.

use super::*;
use crate::kv::only_if;
use balsa_common::ids::TopicId;
use balsa_common::level::Level;
use balsa_common::limits::KEYS_QUOTA_BYTES_MIN;
use balsa_listener::stub::link;
use balsa_server::stub::serving::once_answered;
use balsa_server::stub::{replica, StubNode};
use balsa_state::catalog::{CatalogCommand, TopicKind};
use balsa_state::keys::KeysCommand;
use balsa_state::stepped::SteppedSnapshot;

#[tokio::test]
async fn members_are_the_nodes_with_the_scheme_of_the_caller_and_those_without_keys_are_learners() {
    let stub = ServingNode::among(4).await;
    let etcd = Client::of(&stub);
    let listed = |scheme: &str, learners: &[u32]| {
        let members = (1..=4).map(|id| {
            let (peer, client) = (format!("http://127.0.0.{id}:2"), format!("{scheme}://127.0.0.{id}:1"));
            let mut member =
                json!({"ID": id, "name": format!("node-{id}"), "peerURLs": [peer], "clientURLs": [client]});
            if learners.contains(&id) {
                member["isLearner"] = true.into();
            }
            member
        });
        json!({"header": {"cluster_id": CLUSTER, "member_id": 1}, "members": members.collect::<Value>()})
    };
    assert_eq!(etcd.ask("MemberList", json!({})).await, listed("http", &[]));
    assert!(!stub.service.monitoring().has_keys(), "a list makes no keys");
    stub.create_keys(3);
    let voters = stub.node.catalog().partition(KEYS).unwrap().members.nodes();
    let learners: Vec<u32> = (1..=4).filter(|id| voters.iter().all(|voter| voter.0 != *id)).collect();
    assert_eq!(learners.len(), 1);
    assert_eq!(etcd.proving(Proof::Anonymous).ask("MemberList", json!({})).await, listed("https", &learners));
}

/// A client that keeps its endpoints up to date would forget them all.
#[tokio::test]
async fn a_list_of_members_is_never_empty() {
    let stub = ServingNode::of(StubNode::unfounded().await);
    assert_eq!(Client::of(&stub).ask("MemberList", json!({})).await, NO_LEADER);
}

#[tokio::test]
async fn members_and_versions_are_not_changed_here() {
    let (_stub, etcd) = start().await;
    for call in ["MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote", "Downgrade"] {
        let answer = etcd.ask(call, json!({})).await;
        assert!(
            answer.as_str().is_some_and(|text| text.starts_with("Unimplemented: Balsa does not support")),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn a_status_names_the_leader_or_says_that_there_is_none() {
    let stub = ServingNode::with_keys(3).await;
    let etcd = Client::of(&stub);
    etcd.put("key", "value").await;
    (0..2).for_each(|_| stub.node.driver().group(KEYS).elect(Some(replica(2, 1))));
    let bytes = stub.keys().await.local().bytes();
    let status = json!({
        "header": header(2, 3), "version": "3.7.0", "storageVersion": "3.7.0", "downgradeInfo": {},
        "dbSize": bytes, "dbSizeInUse": bytes, "dbSizeQuota": (16 << 20) - (64 << 10),
        "leader": 2, "raftTerm": 3, "raftIndex": 1, "raftAppliedIndex": 1,
    });
    assert_eq!(etcd.ask("Status", json!({})).await, status);
    lose_leader(&stub);
    let status = etcd.ask("Status", json!({})).await;
    assert_eq!((&status["leader"], &status["errors"]), (&Value::Null, &json!(["etcdserver: no leader"])));
}

#[tokio::test]
async fn an_alarm_stands_while_the_keys_alone_fill_all_room() {
    let stub = ServingNode::among(1).await;
    stub.create_keys(1);
    stub.host(KEYS, balsa_state::catalog::TopicKind::Keys);
    let quota = KeysCommand::SetQuota { bytes: KEYS_QUOTA_BYTES_MIN, is_default: false };
    stub.agree(KEYS, &quota.change().command);
    let (etcd, keys) = (Client::of(&stub), stub.keys().await);
    let alarms = async || {
        let (alarm, status) = (etcd.must("Alarm", json!({})).await, etcd.must("Status", json!({})).await);
        json!([alarm["alarms"], status["errors"]])
    };
    etcd.must("Compact", json!({"revision": 1})).await;
    assert_eq!(alarms().await, json!([null, null]));
    while let room @ 1_000.. = KEYS_QUOTA_BYTES_MIN - keys.local().used_bytes() {
        let (key, value) = (room.to_string().into(), vec![0; (room as usize - 500).min(500_000)].into());
        let put = Request::RequestPut(PutRequest { key, value, ..PutRequest::default() });
        keys.transact(only_if(Vec::new(), put)).await.unwrap();
    }
    assert_eq!(alarms().await, json!([[{"memberID": 1, "alarm": "NOSPACE"}], ["memberID:1 alarm:NOSPACE "]]));
    etcd.must("DeleteRange", json!({"key": KEYS_QUOTA_BYTES_MIN.to_string()})).await;
    assert_eq!(alarms().await, json!([null, null]));
}

#[tokio::test]
async fn a_hash_is_of_the_keys_at_its_revision() {
    let (stub, etcd) = start().await;
    put_elsewhere(&stub, "a", "1", 0);
    let first = etcd.must("Hash", json!({})).await["hash"].take();
    let never_compacted = json!({"revision": 2, "hash": first, "hash_revision": 2, "compact_revision": -1});
    assert_eq!(etcd.ask("HashKV", json!({})).await, never_compacted);
    etcd.must("Compact", json!({"revision": 2})).await;
    put_elsewhere(&stub, "a", "2", 0);
    let earlier = json!({"revision": 3, "hash": first, "hash_revision": 2, "compact_revision": 2});
    assert_eq!(etcd.ask("HashKV", json!({"revision": 2})).await, earlier);
    assert_ne!(etcd.must("Hash", json!({})).await["hash"], first);
    assert_eq!(etcd.ask("HashKV", json!({"revision": 1})).await, COMPACTED);
    assert_eq!(etcd.ask("HashKV", json!({"revision": 4})).await, FUTURE);
}

#[tokio::test]
async fn only_the_leader_hands_over_and_only_to_a_node() {
    let stub = ServingNode::with_keys(3).await;
    let etcd = Client::of(&stub);
    let beyond_nodes = etcd.ask("MoveLeader", json!({"targetID": (1_u64 << 32) + 2})).await;
    assert_eq!(beyond_nodes, "FailedPrecondition: etcdserver: bad leader transferee");
    stub.node.driver().group(KEYS).elect(Some(replica(2, 1)));
    assert_eq!(etcd.ask("MoveLeader", json!({"targetID": 3})).await, "FailedPrecondition: etcdserver: not leader");
}

#[tokio::test]
async fn a_handover_goes_to_the_named_member_and_one_that_fails_is_told() {
    let stub = ServingNode::with_keys(3).await;
    let etcd = Client::of(&stub);
    etcd.must("MoveLeader", json!({"targetID": 3})).await;
    assert_eq!(stub.orders().await, [format!("hand {KEYS} to 3")]);
    stub.set_majority(KEYS, false);
    let failed = etcd.ask("MoveLeader", json!({"targetID": 2})).await;
    assert_eq!(failed, "FailedPrecondition: etcdserver: bad leader transferee");
}

#[tokio::test]
async fn a_node_without_the_keys_is_a_learner_with_the_status_of_one_that_has_them_or_without_a_leader() {
    let (stub, other) = (ServingNode::among(2).await, ServingNode::with_keys(1).await);
    stub.create_topic("before", 1);
    stub.create_keys(1);
    stub.reach(&[2]);
    let etcd = Client::of(&stub);
    let alone = json!({
        "header": {"cluster_id": CLUSTER, "member_id": 1}, "version": "3.7.0", "dbSize": 1, "isLearner": true,
        "errors": ["etcdserver: no leader"],
    });
    assert_eq!(etcd.ask("Status", json!({})).await, alone);

    Client::of(&other).put("a", "").await;
    let (_ports, mut theirs) = (link(&stub, 2, &other).await, Client::of(&other).must("Status", json!({})).await);
    theirs["isLearner"] = true.into();
    let status = async || Some(etcd.must("Status", json!({})).await).filter(|status| *status != alone);
    assert_eq!(once_answered(status).await, theirs);
}

#[tokio::test]
async fn tools_get_a_size_to_divide_by_and_the_present_revision_with_alarms_hashes_and_snapshots() {
    let (_stub, etcd) = start().await;
    let empty = etcd.ask("Status", json!({})).await;
    assert_eq!([&empty["dbSize"], &empty["dbSizeInUse"]], [1, 1]);
    etcd.put("a", "").await;
    assert_eq!(etcd.ask("Defragment", json!({})).await, json!({}));
    for call in ["Alarm", "Hash", "Snapshot"] {
        assert_eq!(etcd.ask(call, json!({})).await["revision"], 2, "{call}");
    }
}

#[tokio::test]
async fn whoever_changes_members_is_told_what_does_that_in_balsa() {
    let (_stub, etcd) = start().await;
    for (call, way) in [
        ("MemberAdd", "`balsa start --join`"),
        ("MemberRemove", "`balsa node remove`"),
        ("MemberUpdate", "edit the node's configuration"),
        ("MemberPromote", "learners are promoted automatically"),
    ] {
        assert!(etcd.ask(call, json!({})).await.as_str().unwrap().ends_with(way), "{call}");
    }
}

/// etcd's own checker takes the revision of a status for one that can be read.
#[tokio::test]
async fn a_replica_that_has_just_started_reports_no_revision_from_before_it_stopped() {
    for (call, request) in [("Status", json!({})), ("Alarm", json!({})), ("LeaseKeepAlive", json!({"ID": 7}))] {
        let (stub, etcd) = start().await;
        stub.node.driver().group(KEYS).lags = true;
        put_elsewhere(&stub, "a", "1", 0);
        let mut call = etcd.begin(call, request);
        assert_eq!(call.heard().await, NOTHING);
        catch_up(&stub);
        assert_eq!(call.next().await["revision"], 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_starts_without_a_majority_reports_what_it_has_stored_and_that_nobody_leads() {
    let (stub, etcd) = start().await;
    lose_leader(&stub);
    let status = etcd.ask("Status", json!({})).await;
    assert_eq!((&status["header"]["revision"], &status["errors"]), (&json!(1), &json!(["etcdserver: no leader"])));
}

/// Deletes the keys, and creates them again in a new Raft group.
fn recreate_keys(stub: &ServingNode) {
    stub.node.change(CatalogCommand::DeleteTopic { name: ":keys".into() });
    let (topic, kind) = (TopicId([98; 16]), TopicKind::Keys);
    stub.node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: true });
    stub.node.host(stub.node.catalog().internal_group(kind).unwrap(), kind);
}

/// Patroni refuses a node whose term is lower than one that it has seen under the same cluster id.
#[tokio::test]
async fn the_raft_term_and_index_rise_when_the_keys_are_created_again() {
    let (stub, etcd) = start().await;
    etcd.put("a", "").await;
    let before = etcd.must("Status", json!({})).await;
    recreate_keys(&stub);
    let after = etcd.must("Status", json!({})).await;
    for counter in ["raftTerm", "raftIndex", "raftAppliedIndex"] {
        assert!(after[counter].as_u64() > before[counter].as_u64(), "{counter}: {before}, then {after}");
    }
    for (method, request) in [("Status", json!({})), ("Put", json!({"key": "a"})), ("AuthStatus", json!({}))] {
        assert_eq!(etcd.must(method, request).await["header"]["raft_term"], after["raftTerm"], "{method}");
    }
}

#[tokio::test]
async fn the_raft_term_is_not_raised_while_nodes_of_the_previous_release_may_report_it() {
    let stub = ServingNode::at(1, Level(6)).await;
    stub.create_keys(1);
    recreate_keys(&stub);
    assert_eq!(Client::of(&stub).must("Status", json!({})).await["raftTerm"], 1);
}
