//! What a node answers while its replica of the keys lags, and how their topic is made.

use super::*;
use crate::stub::serving::exhaust;
use crate::stub::serving::ServingNode;
use crate::stub::{at_once, genesis, replica, settle, StubNode};
use balsa_common::clock::Clock;
use balsa_common::ids::{ClusterId, TopicId};
use balsa_common::level::Level;
use balsa_state::catalog::{Bootstrap, CatalogCommand};
use balsa_state::keys::TxnOperation;
use balsa_state::Machine;
use std::future::Future;

const GROUP: GroupId = GroupId(1);

struct Story {
    node: StubNode,
    keys: LocalKeys,
    _stopping: watch::Sender<bool>,
}

impl Story {
    /// A replica that applies nothing until the test says so.
    async fn lagging() -> Story {
        let node = StubNode::among(1, Level::NEWEST).await;
        let (topic, kind) = (TopicId([99; 16]), TopicKind::Keys);
        node.change(CatalogCommand::CreateInternalTopic { topic, kind, replication: 1, is_counted: false });
        node.host(GROUP, kind);
        node.driver().group(GROUP).lags = true;
        let (_stopping, seen) = watch::channel(false);
        let service =
            Service::new(node.router.clone(), seen, [0; 32], Clock::default(), Arc::default(), node.log.clone());
        let Ok(KeysAt::Here(keys)) = at_once(service.keys().locate_keys(false)).await else { panic!("they are here") };
        Story { node, keys, _stopping }
    }

    /// The result of what must wait until the replica has caught up.
    async fn once_applied<T>(&self, work: impl Future<Output = Result<T, ServiceError>>) -> T {
        let mut work = Box::pin(work);
        tokio::select! {
            biased;
            _ = &mut work => panic!("it is answered before this node has applied it"),
            () = settle() => {}
        }
        self.node.driver().group(GROUP).catch_up();
        at_once(work).await.unwrap()
    }

    fn put_elsewhere(&self, value: &'static str) {
        self.node.agree_elsewhere(GROUP, &KeysCommand::Transact(put(value)).encode());
    }
}

fn only(operation: TxnOperation) -> TxnRequest {
    let mut request = TxnRequest { success: vec![Default::default()], ..TxnRequest::default() };
    request.success[0].request = Some(operation);
    request
}

fn put(value: &'static str) -> TxnRequest {
    let mut operation = TxnOperation::RequestPut(Default::default());
    if let TxnOperation::RequestPut(put) = &mut operation {
        (put.key, put.value) = ("k".into(), value.into());
    }
    only(operation)
}

fn get(serializable: bool) -> RangeRequest {
    RangeRequest { key: "k".into(), serializable, ..RangeRequest::default() }
}

#[tokio::test]
async fn a_change_is_answered_once_this_node_has_applied_it() {
    let story = Story::lagging().await;
    story.once_applied(story.keys.transact(put("1"))).await;
    assert_eq!(story.keys.local().revision(), 2);
    story.once_applied(story.keys.grant(7, 60)).await;
    assert!(story.keys.local().lease(7).is_some());
    story.once_applied(story.keys.revoke(7)).await;
    assert!(story.keys.local().lease(7).is_none());
    story.once_applied(story.keys.compact(2)).await;
    assert_eq!(story.keys.local().compacted(), 2);
}

#[tokio::test]
async fn a_linearizable_read_waits_for_all_that_was_agreed_on() {
    let story = Story::lagging().await;
    story.put_elsewhere("1");
    assert_eq!(story.once_applied(story.keys.range(&get(false))).await.response.kvs[0].value, "1");
    story.put_elsewhere("2");
    let answer = story.once_applied(story.keys.transact(only(TxnOperation::RequestRange(get(false))))).await;
    assert_eq!(answer.header.unwrap().revision, 3);
}

#[tokio::test]
async fn a_serializable_read_waits_only_until_the_replica_has_caught_up_once() {
    let story = Story::lagging().await;
    story.put_elsewhere("1");
    assert_eq!(story.once_applied(story.keys.range(&get(true))).await.response.kvs[0].value, "1");
    story.put_elsewhere("2");
    assert_eq!(at_once(story.keys.range(&get(true))).await.unwrap().response.kvs[0].value, "1");
}

#[tokio::test]
async fn a_new_replica_has_to_catch_up_once_too() {
    let story = Story::lagging().await;
    at_once(story.keys.range(&get(true))).await.unwrap();
    story.node.driver().host(GROUP, replica(1, 9), &Machine::initial_partition(GROUP, TopicKind::Keys, 0));
    story.node.driver().group(GROUP).lags = true;
    story.put_elsewhere("1");
    let Ok(KeysAt::Here(keys)) = at_once(story.keys.service().keys().locate_keys(false)).await else {
        panic!("they are here")
    };
    assert_eq!(story.once_applied(keys.range(&get(true))).await.response.count, 1);
}

#[tokio::test]
async fn a_replica_that_came_up_without_a_majority_waits_for_one_before_a_serializable_read() {
    let story = Story::lagging().await;
    story.node.set_majority(GROUP, false);
    story.put_elsewhere("1");
    let request = get(true);
    let mut read = Box::pin(story.keys.range(&request));
    tokio::select! {
        biased;
        _ = &mut read => panic!("it is answered with what is stored here"),
        () = settle() => {}
    }
    story.node.set_majority(GROUP, true);
    story.node.driver().group(GROUP).lags = false;
    assert_eq!(read.await.unwrap().response.count, 1);
}

#[tokio::test]
async fn a_change_that_is_agreed_on_may_have_happened_if_the_replica_goes_before_it_has_applied_it() {
    let story = Story::lagging().await;
    let request = get(false);
    let gone = async {
        settle().await;
        story.node.driver().drop_replica(GROUP);
    };
    let (changed, read, ()) = tokio::join!(story.keys.transact(put("1")), story.keys.range(&request), gone);
    assert_eq!([changed.unwrap_err().may_have_happened(), read.unwrap_err().may_have_happened()], [true, false]);
}

#[tokio::test]
async fn the_keys_are_made_once_on_an_odd_number_of_nodes() {
    for (nodes, replicas) in [(2, 1), (4, 3), (6, 5)] {
        let stub = ServingNode::of(StubNode::among(nodes, Level::NEWEST).await);
        for proposed in [1, 0] {
            let partition = at_once(stub.service.ensure_internal(TopicKind::Keys, KEYS)).await.unwrap();
            assert_eq!(
                (partition.members.voters.len(), stub.node.proposed(GroupId::CATALOG).len()),
                (replicas, proposed)
            );
        }
    }
}

/// It may not know all nodes, and would give the keys too few replicas.
#[tokio::test]
async fn a_catalog_that_lags_makes_no_keys() {
    let stub = ServingNode::among(3).await;
    stub.node.driver().group(GroupId::CATALOG).lags = true;
    stub.node.create_topic_elsewhere("t", 1);
    assert!(stub.service.ensure_internal(TopicKind::Keys, KEYS).await.is_err());
    assert!(stub.node.proposed(GroupId::CATALOG).is_empty());
}

#[tokio::test]
async fn a_change_of_the_catalog_may_have_happened_if_this_node_does_not_catch_up_with_it() {
    let stub = ServingNode::among(1).await;
    stub.node.create_topic("t", 1);
    stub.node.driver().group(GroupId::CATALOG).lags = true;
    let changed = stub.service.change_catalog("t", CatalogCommand::DeleteTopic { name: "t".into() }.change()).await;
    assert!(ServiceError::from(changed.unwrap_err()).may_have_happened());
}

#[tokio::test]
async fn a_change_is_refused_only_while_coordination_holds_all_its_own_memory() {
    let stub = ServingNode::with_keys(1).await;
    let (keys, all_room) = (stub.keys().await, exhaust(&stub.service.budgets().coordination));
    assert!(matches!(at_once(keys.transact(put("1"))).await.unwrap_err().cause, Cause::Overloaded(_)));
    drop(all_room);
    let _of_records = exhaust(&stub.service.budgets().appends);
    assert_eq!(keys.transact(put("1")).await.unwrap().header.unwrap().revision, 2);
}

#[tokio::test]
async fn a_node_without_the_keys_passes_on_once_to_one_that_has_them() {
    let stub = ServingNode::among(3).await;
    stub.create_topic("before", 1);
    stub.create_keys(1);
    stub.reach(&[2, 3]);
    assert!(
        matches!(at_once(stub.service.keys().locate_keys(false)).await, Ok(KeysAt::There(hop)) if hop.node() == NodeId(2))
    );
    assert!(matches!(
        at_once(stub.service.keys().locate_keys(true)).await,
        Err(ServiceError { cause: Cause::NoLeader { .. }, .. })
    ));
}

#[tokio::test]
async fn the_keys_have_a_leader_if_one_is_known_or_a_majority_answers() {
    let stub = ServingNode::with_keys(1).await;
    let keys = stub.keys().await;
    for (is_known, has_majority) in [(true, false), (false, true), (false, false)] {
        stub.driver().group(GROUP).elect(is_known.then(|| replica(1, 1)));
        stub.set_majority(GROUP, has_majority);
        assert_eq!(keys.has_leader().await, is_known || has_majority);
    }
}

#[tokio::test]
async fn a_node_that_is_to_have_the_keys_waits_for_its_replica_and_passes_nothing_on() {
    let stub = ServingNode::among(3).await;
    stub.create_keys(3);
    stub.reach(&[2, 3]);
    let hosted = async {
        settle().await;
        stub.host(GROUP, TopicKind::Keys);
    };
    assert!(matches!(tokio::join!(stub.service.keys().locate_keys(false), hosted).0, Ok(KeysAt::Here(_))));
}

#[tokio::test]
async fn the_clusters_number_is_the_first_half_of_its_id() {
    let stub = ServingNode::of(StubNode::unfounded().await);
    assert_eq!(stub.service.keys().cluster_number(), 0);
    let cluster_id = ClusterId(std::array::from_fn(|at| at as u8 + 1));
    stub.change(CatalogCommand::Bootstrap(Bootstrap { cluster_id, ..genesis(1, Level::NEWEST) }));
    assert_eq!(stub.service.keys().cluster_number(), 0x0102_0304_0506_0708);
}
