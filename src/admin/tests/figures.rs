//! Sizes of topics and lags of consumers, gathered from the nodes that have them.

use super::*;
use balsa_access::{Kind, Operation};
use balsa_common::ids::{NodeId, Offset};
use balsa_group::driver::DriverRequest;
use balsa_group::host::{ReplicaMetrics, Volume};
use balsa_listener::stub::link;
use balsa_server::service::consumers::PartitionOffset;
use balsa_server::stub::replica;
use balsa_state::consumers::{ConsumersCommand, Generation, Member};
use wire::cluster_server::Cluster;
use wire::topics_server::Topics;

/// A node has replicas of these Raft groups, each with its start, its tail and its bytes.
fn hold(node: &ServingNode, number: u32, replicas: &[(GroupId, u64, u64, u64)]) {
    let (id, led) = (replica(number, 1), Volume::default());
    let figures = |&(group, start, tail, bytes)| ReplicaMetrics {
        group,
        id,
        start: Offset(start),
        tail: Offset(tail),
        bytes,
        led,
    };
    let replicas: Vec<ReplicaMetrics> = replicas.iter().map(figures).collect();
    node.driver().script = Some(Box::new(move |request| {
        let DriverRequest::Figures { reply } = request else { return Some(request) };
        let _ = reply.send(replicas.clone());
        None
    }));
}

/// The group `g` has committed offset 4 in `t/0`, and one of its two members reads `t/0` and `t/1`.
async fn consume(node: &ServingNode, offsets: GroupId) {
    let at = PartitionOffset { topic: "t".into(), partition: 0, offset: Some(Offset(4)), epoch: 0, text: "".into() };
    node.service.consumer_groups().commit_offsets("g", None, vec![at]).await.unwrap();
    let assignment = b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x01"[..].into();
    let members = vec![
        Member { id: "a".into(), assignment, ..Member::default() },
        Member { id: "b".into(), ..Member::default() },
    ];
    let generation = Generation { number: 1, members, ..Generation::default() };
    node.agree(offsets, &ConsumersCommand::SetGeneration { group: "g".into(), generation }.encode());
}

#[tokio::test]
async fn the_size_of_a_topic_has_the_replicas_of_all_nodes_and_is_told_to_who_may_describe_it() {
    let (node, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let [(t, u), _] = [&node, &other].map(|node| (node.topic("t", 3, 2), node.topic("u", 1, 2)[0]));
    hold(&node, 1, &[(t[0], 1, 8, 80), (u, 0, 1, 10)]);
    hold(&other, 2, &[(t[0], 1, 9, 90), (t[1], 0, 3, 30)]);
    let _ports = link(&node, 2, &other).await;
    [&node, &other].into_iter().for_each(|node| node.allow_ann(&[(Operation::Describe, Kind::Topic, "t")]));
    let ann = AdminService { service: node.user("ann").await };
    let sizes =
        async || ann.measure_topics(Request::new(wire::MeasureTopicsRequest {})).await.unwrap().into_inner().topics;
    let expected = wire::TopicSize {
        name: "t".into(),
        records: 11,
        bytes: 120,
        disk_bytes: 200,
        silent_partitions: 1,
        archived_bytes: 0,
    };
    assert_eq!(once_answered(async || Some(sizes().await).filter(|all| all[0].disk_bytes > 80)).await, [expected]);
}

#[tokio::test]
async fn a_node_tells_positions_if_it_is_asked_and_zero_where_a_member_has_committed_nothing() {
    let node = ServingNode::among(1).await;
    let (offsets, t, calls) = (node.coordinate(), node.topic("t", 3, 1), calls(&node));
    hold(&node, 1, &[]);
    consume(&node, offsets).await;
    let ask = |with_consumers| {
        calls.measure_replicas(Request::new(wire::MeasureReplicasRequest { with_consumers, share_group: None }))
    };
    let positions = [(t[0], 4), (t[1], 0)].map(|(group, offset)| wire::measure_replicas_response::Position {
        group: group.0,
        offset,
        is_committed: offset > 0,
    });
    let expected =
        wire::measure_replicas_response::Consumers { name: "g".into(), members: 2, offsets: positions.into() };
    assert_eq!((answer(ask(true)).await.consumers, answer(ask(false)).await.consumers), (vec![expected], vec![]));
}

#[tokio::test]
async fn a_node_without_the_committed_offsets_asks_one_that_has_them_and_leaves_the_metric_to_it() {
    let (node, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let [(t, offsets), _] = [&node, &other].map(|node| (node.topic("t", 1, 1)[0], node.coordinate()));
    assert_eq!(node.catalog().partition(offsets).unwrap().members.nodes(), [NodeId(2)]);
    node.give_away(offsets, 2);
    hold(&node, 1, &[(t, 0, 10, 0)]);
    hold(&other, 2, &[]);
    consume(&other, offsets).await;
    let _ports = link(&node, 2, &other).await;
    let lag = once_answered(async || node.service.monitoring().cluster_figures().await.lags.pop()).await;
    assert_eq!((&*lag.group, &*lag.topic, lag.members, lag.records), ("g", "t", 2, 6));
    let named = node.service.monitoring().named_figures().await;
    assert_eq!((named.lags, named.other_lags), (vec![], None));
}
