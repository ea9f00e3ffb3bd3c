//! Calls that another node has to answer.

use super::*;
use balsa_access::{AccessChange, Kind, Operation};
use balsa_common::limits::REQUEST_BYTES_MAX;
use balsa_group::driver::DriverRequest;
use balsa_group::effects::ProposeError;
use balsa_listener::stub::{link, Ports};
use balsa_server::hop::PASSED_ON;
use futures::StreamExt;
use wire::consumers_server::Consumers;
use wire::log_server::Log;
use wire::records_server::Records;

/// Two nodes with a topic of that name. The second one alone hosts its partition 0, and coordinates consumers.
async fn two_nodes(topic: &str, partitions: u32) -> (ServingNode, ServingNode, GroupId, Ports) {
    let (node, other) = (ServingNode::among(2).await, ServingNode::among(2).await);
    let [groups, _] = [&node, &other].map(|node| node.leaderless_topic(topic, partitions, 2));
    let [offsets, _] = [&node, &other].map(ServingNode::coordinate);
    [groups[0], offsets].into_iter().for_each(|group| node.give_away(group, 2));
    other.host(groups[0], balsa_state::catalog::TopicKind::Records);
    let ports = link(&node, 2, &other).await;
    (node, other, groups[0], ports)
}

fn positions(name: &str, topic: &str, partitions: std::ops::Range<u32>) -> Request<wire::SetPositionsRequest> {
    let positions = partitions.map(|partition| wire::GroupPosition { topic: topic.into(), partition, offset: 7 });
    Request::new(wire::SetPositionsRequest { name: name.into(), positions: positions.collect(), is_share_group: None })
}

fn passed_on<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().insert(PASSED_ON, "1".parse().unwrap());
    request
}

#[tokio::test]
async fn reads_are_answered_by_a_node_with_a_replica_over_one_hop_at_most() {
    let (node, other, group, _ports) = two_nodes("t", 1).await;
    other.append_at(group, 100, small(2));
    other.append_at(group, 200, large(1, 1_000_000));
    let (calls, topic) = (record_calls(&node), || "t".to_owned());
    let tail = wire::TailRequest { topic: topic(), ..Default::default() };
    let at = wire::OffsetForTimeRequest { topic: topic(), partition: 0, time_ms: 101 };
    let read = wire::ReadRequest {
        topic: topic(),
        from: Some(wire::read_request::From::Offset(1)),
        bytes_max: 1,
        ..Default::default()
    };
    let records = wire::ReadRecordsRequest { topic: topic(), ..Default::default() };
    assert_eq!(calls.tail(Request::new(tail.clone())).await.unwrap().get_ref().tail, 3);
    assert_eq!(calls.offset_for_time(Request::new(at.clone())).await.unwrap().get_ref().offset, 2);
    assert_eq!(calls.read_records(Request::new(records.clone())).await.unwrap().get_ref().records.len(), 3);
    let answers = calls.read(Request::new(read.clone())).await.unwrap().into_inner();
    let offsets: Vec<u64> = answers.map(|answer| first_offset(&answer.unwrap().batches[0].batch)).collect().await;
    assert_eq!(offsets, [0, 2]);

    let refusals = [
        refusal(calls.tail(passed_on(tail))).await,
        refusal(calls.offset_for_time(passed_on(at))).await,
        refusal(calls.read_records(passed_on(records))).await,
        refusal(calls.read(passed_on(read))).await,
    ];
    assert_eq!(refusals, [(Reason::NoLeader, 0, 0); 4]);
}

#[tokio::test]
async fn a_read_is_forwarded_if_the_local_replica_is_removed_while_it_waits() {
    let (node, other, group, _ports) = two_nodes("t", 1).await;
    other.append_at(group, 100, small(2));
    node.host(group, balsa_state::catalog::TopicKind::Records);
    node.driver().script = Some(Box::new(move |request| match request {
        DriverRequest::Tail { group: asked, reply } if asked == group => {
            reply.send(Err(ProposeError::Removed.into())).unwrap();
            None
        }
        other => Some(other),
    }));
    let (calls, topic) = (record_calls(&node), || "t".to_owned());
    let tail = wire::TailRequest { topic: topic(), ..Default::default() };
    assert_eq!(calls.tail(Request::new(tail.clone())).await.unwrap().get_ref().tail, 2);
    assert_eq!(refusal(calls.tail(passed_on(tail))).await.0, Reason::NoLeader);
    let at = wire::OffsetForTimeRequest { topic: topic(), partition: 0, time_ms: 101 };
    assert_eq!(calls.offset_for_time(Request::new(at)).await.unwrap().get_ref().offset, 2);
    let records = wire::ReadRecordsRequest { topic: topic(), ..Default::default() };
    assert_eq!(calls.read_records(Request::new(records)).await.unwrap().get_ref().records.len(), 2);
    let from = Some(wire::read_request::From::Offset(0));
    let read = wire::ReadRequest { topic: topic(), from, ..Default::default() };
    let mut answers = calls.read(Request::new(read)).await.unwrap().into_inner();
    assert_eq!(answers.next().await.unwrap().unwrap().tail, 2);
}

#[tokio::test]
async fn groups_are_set_described_listed_and_deleted_at_their_coordinator() {
    let (node, _other, _, _ports) = two_nodes("t", 2).await;
    let (calls, name) = (calls(&node), || "g".to_owned());
    assert_eq!(refusal(calls.set_positions(positions("g", "t", 1..3))).await, (Reason::UnknownPartition, 2, 2));
    assert_eq!(refusal(calls.set_positions(positions("", "t", 0..1))).await.0, Reason::InvalidArgument);
    assert_eq!(
        refusal(calls.set_positions(passed_on(positions("g", "t", 0..1).into_inner()))).await.0,
        Reason::NoLeader
    );
    calls.set_positions(positions("g", "t", 1..2)).await.unwrap();

    let positions = positions("g", "t", 1..2).into_inner().positions;
    let group = wire::ConsumerGroup { name: name(), state: "Empty".into(), positions, ..Default::default() };
    let describe = || calls.describe_group(Request::new(wire::DescribeGroupRequest { name: name() }));
    assert_eq!(describe().await.unwrap().get_ref().group.as_ref(), Some(&group));
    assert_eq!(calls.list_groups(Request::new(wire::ListGroupsRequest {})).await.unwrap().get_ref().groups, [group]);
    calls.delete_group(Request::new(wire::DeleteGroupRequest { name: name() })).await.unwrap();
    assert_eq!(describe().await.unwrap().get_ref().group, None);
}

#[tokio::test]
async fn a_list_of_groups_that_is_larger_than_any_request_is_passed_back() {
    let topic = "t".repeat(249);
    let (node, other, _, _ports) = two_nodes(&topic, 500).await;
    for group in 0..34 {
        calls(&other).set_positions(positions(&group.to_string(), &topic, 0..500)).await.unwrap();
    }
    let listed = calls(&node).list_groups(Request::new(wire::ListGroupsRequest {})).await.unwrap().into_inner();
    assert_eq!((listed.groups.len(), listed.encoded_len() > REQUEST_BYTES_MAX), (34, true));
}

#[tokio::test]
async fn a_change_of_a_group_that_could_not_be_sent_did_not_happen() {
    let node = ServingNode::among(2).await;
    node.topic("t", 1, 1);
    node.give_away(node.coordinate(), 2);
    assert_eq!(refusal(calls(&node).set_positions(positions("g", "t", 0..1))).await.0, Reason::NoLeader);
}

#[tokio::test]
async fn a_read_ends_with_its_right_even_if_the_node_that_serves_it_has_not_heard_of_that() {
    let (node, other, group, _ports) = two_nodes("t", 1).await;
    // The other's catalog must not be older than the rights that a request is passed on with.
    ["u", "v"].into_iter().for_each(|name| drop(other.leaderless_topic(name, 1, 1)));
    [&node, &other].into_iter().for_each(|node| node.allow_ann(&[(Operation::Read, Kind::Topic, "t")]));
    other.append(group, small(1));
    let from = Some(wire::read_request::From::Offset(0));
    let read = wire::ReadRequest { topic: "t".into(), from, follow: true, ..Default::default() };
    let mut answers =
        GrpcService { service: node.user("ann").await }.read(Request::new(read)).await.unwrap().into_inner();
    assert_eq!(answers.next().await.unwrap().unwrap().batches.len(), 1);
    node.change_rights([AccessChange::Revoke(right("ann", Operation::Read, Kind::Topic, "t"))]).await;
    other.append(group, small(1));
    assert_eq!(detail(&answers.next().await.unwrap().unwrap_err()).reason(), Reason::PermissionDenied);
}

#[tokio::test]
async fn a_position_that_an_operator_sets_has_no_epoch_and_no_request_about_groups_is_passed_on_twice() {
    let (node, other, _, _ports) = two_nodes("t", 1).await;
    answer(calls(&other).set_positions(positions("g", "t", 0..1))).await;
    let set = other.service.consumer_groups().committed_offsets("g").await.unwrap().remove(0);
    assert_eq!((set.offset.map(|offset| offset.0), set.epoch, &*set.text), (Some(7), -1, ""));

    let (calls, name) = (calls(&node), || "g".to_owned());
    let refusals = [
        refusal(calls.describe_group(passed_on(wire::DescribeGroupRequest { name: name() }))).await,
        refusal(calls.delete_group(passed_on(wire::DeleteGroupRequest { name: name() }))).await,
    ];
    assert_eq!(refusals, [(Reason::NoLeader, 0, 0); 2]);
    let nameless = Request::new(wire::DeleteGroupRequest::default());
    assert_eq!(refusal(calls.delete_group(nameless)).await.0, Reason::InvalidArgument);
}

#[tokio::test]
async fn a_senseless_change_of_a_group_is_refused_though_its_coordinator_is_away() {
    let node = ServingNode::among(2).await;
    node.topic("t", 1, 1);
    node.give_away(node.coordinate(), 2);
    let calls = calls(&node);
    assert_eq!(refusal(calls.list_groups(Request::new(wire::ListGroupsRequest {}))).await.0, Reason::NoLeader);
    assert_eq!(refusal(calls.set_positions(positions("", "t", 0..1))).await.0, Reason::InvalidArgument);
    assert_eq!(refusal(calls.set_positions(positions("g", "t", 0..2))).await.0, Reason::UnknownPartition);
    assert_eq!(refusal(calls.delete_group(Request::new(Default::default()))).await.0, Reason::InvalidArgument);
}

#[tokio::test]
async fn a_forwarded_read_counts_its_buffer_and_is_sent_to_the_leader_if_there_is_no_room() {
    let (node, other, group, _ports) = two_nodes("t", 1).await;
    other.append_at(group, 200, large(1, 100_000));
    let (calls, budget) = (record_calls(&node), &node.service.budgets().forwarded_reads);
    let from = Some(wire::read_request::From::Offset(0));
    let read = || calls.read(Request::new(wire::ReadRequest { topic: "t".into(), from, ..Default::default() }));
    let mut responses = read().await.unwrap().into_inner();
    assert!(responses.next().await.unwrap().is_ok() && budget.usage().used() > 600_000);
    assert!(responses.next().await.is_none());

    let _all = exhaust(budget);
    let refused = detail(&read().await.unwrap().into_inner().next().await.unwrap().unwrap_err());
    assert!(refused.reason() == Reason::Overloaded && refused.leader.is_some(), "{refused:?}");
}
