//! The members and start offsets of share groups, over the wire.

use super::client::*;
use super::consumers::{self as classic, coordinator};
use balsa_access::{Kind, Operation};
use balsa_state::catalog::CatalogCommand;
use balsa_state::consumers::ConsumersCommand;

type Beat = ShareGroupHeartbeatRequest;

fn bare(id: &str, member_epoch: i32) -> Beat {
    Beat { group_id: "g".into(), member_id: id.into(), member_epoch, ..Default::default() }
}

fn join(id: &str, topics: &[&str]) -> Beat {
    Beat { subscribed_topic_names: Some(texts(topics)), ..bare(id, 0) }
}

/// The epoch, the interval, and any assignment, with the first byte of each topic's id.
async fn beat(client: &mut Client, request: Beat) -> String {
    let response = client.ask(request).await;
    assert_eq!(response.error_code, NONE, "{response:?}");
    let mut parts = vec![format!("epoch {}, {} ms", response.member_epoch, response.heartbeat_interval_ms)];
    let topics = response.assignment.unwrap_or_default().topic_partitions;
    parts.extend(topics.iter().map(|it| format!("{}{:?}", char::from(it.topic_id[0]), it.partitions)));
    parts.join(", ")
}

async fn describe(client: &mut Client) -> DescribedShareGroup {
    client.ask(ShareGroupDescribeRequest { group_ids: texts(&["g"]), ..Default::default() }).await.groups.remove(0)
}

async fn offsets(client: &mut Client, topic: Option<&str>) -> DescribedShareOffsetsGroup {
    let topics = topic.map(|name| vec![DescribeShareOffsetsTopic { topic_name: name.into(), partitions: vec![0, 1] }]);
    let groups = vec![DescribeShareOffsetsGroup { group_id: "g".into(), topics }];
    client.ask(DescribeShareGroupOffsetsRequest { groups }).await.groups.remove(0)
}

/// Sets the start of partition 0. Returns its error code, or else that of the request.
async fn alter(client: &mut Client, topic: &str, start_offset: i64) -> i16 {
    let partitions = vec![AlterShareOffset { partition_index: 0, start_offset }];
    let topics = vec![AlterShareOffsetsTopic { topic_name: topic.into(), partitions }];
    let response = client.ask(AlterShareGroupOffsetsRequest { group_id: "g".into(), topics }).await;
    response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
}

async fn delete_offsets(client: &mut Client, topic: &str) -> i16 {
    let topics = vec![DeleteShareOffsetsTopic { topic_name: topic.into() }];
    let response = client.ask(DeleteShareGroupOffsetsRequest { group_id: "g".into(), topics }).await;
    response.responses.first().map_or(response.error_code, |topic| topic.error_code)
}

async fn delete(client: &mut Client) -> i16 {
    client.ask(DeleteGroupsRequest { groups_names: texts(&["g"]) }).await.results[0].error_code
}

#[tokio::test]
async fn each_member_gets_all_partitions_and_only_changes_are_written() {
    let (node, log, ref mut client) = coordinator().await;
    assert_eq!(beat(client, join("a", &["t"])).await, "epoch 1, 5000 ms, t[0, 1]");
    assert_eq!(beat(client, join("b", &["t", "v"])).await, "epoch 2, 200 ms, t[0, 1]");
    node.topic("v", 1, 1);
    assert_eq!(beat(client, bare("b", 2)).await, "epoch 3, 5000 ms, t[0, 1], v[0]");
    assert_eq!(node.proposed(log).len(), 3);

    let node = ServingNode::of(node.node);
    let client = &mut Client::of(&node);
    assert_eq!(beat(client, bare("a", 1)).await, "epoch 1, 5000 ms", "a new coordinator knows it");
    assert_eq!(beat(client, Beat { member_epoch: 1, ..join("a", &["t"]) }).await, "epoch 1, 5000 ms, t[0, 1]");
    node.service.consumer_groups().register_share_group(&"g".into()).await.unwrap();
    for (request, code) in [
        (bare("b", 1), FENCED_MEMBER_EPOCH),
        (bare("b", 4), FENCED_MEMBER_EPOCH),
        (bare("c", 1), UNKNOWN_MEMBER_ID),
        (bare("a", -2), INVALID_REQUEST),
        (join("c", &[]), INVALID_REQUEST),
        (join("", &["t"]), INVALID_REQUEST),
    ] {
        assert_eq!(client.ask(request.clone()).await.error_code, code, "{request:?}");
    }
    assert!(node.proposed(log).is_empty());

    // The member misses every response.
    node.change(CatalogCommand::AlterTopic { name: "v".into(), partitions: Some(2), batch_bytes_max: None });
    assert_eq!(beat(client, bare("b", 2)).await, "epoch 4, 5000 ms, t[0, 1], v[0, 1]");
    node.change(CatalogCommand::DeleteTopic { name: "t".into() });
    assert_eq!(beat(client, bare("b", 2)).await, "epoch 5, 200 ms, v[0, 1]");
}

#[tokio::test]
async fn requests_for_the_other_type_of_group_are_refused() {
    let (node, _, ref mut client) = coordinator().await;
    node.service.consumer_groups().register_share_group(&"g".into()).await.unwrap();
    assert_eq!(client.ask(classic::join("", None)).await.error_code, INCONSISTENT_GROUP_PROTOCOL);
    let (group_id, member_id, group_ids) = ("g".into(), "a".into(), texts(&["g"]));
    let subscriber = ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch: 1, ..Default::default() };
    let codes = [
        client.ask(subscriber).await.error_code,
        client.ask(commit("g", &[("t", 0, 1)])).await.topics[0].partitions[0].error_code,
        client.ask(OffsetDeleteRequest { group_id: "g".into(), topics: Vec::new() }).await.error_code,
        client.ask(classic::describe(&["g"])).await.groups[0].error_code,
        client.ask(ConsumerGroupDescribeRequest { group_ids, ..Default::default() }).await.groups[0].error_code,
    ];
    assert_eq!(codes, [GROUP_ID_NOT_FOUND; 5]);

    assert_eq!(delete(client).await, NONE);
    classic::member(client, None).await;
    assert_eq!(
        [client.ask(join("a", &["t"])).await.error_code, describe(client).await.error_code],
        [GROUP_ID_NOT_FOUND; 2]
    );
    assert_eq!([alter(client, "t", 0).await, delete_offsets(client, "t").await], [GROUP_ID_NOT_FOUND; 2]);
    assert_eq!(
        code_of(&node.service.consumer_groups().register_share_group(&"g".into()).await.unwrap_err()),
        INVALID_REQUEST
    );
}

#[tokio::test]
async fn start_offsets_change_only_while_the_group_is_empty() {
    let (node, _, ref mut client) = coordinator().await;
    node.append(node.catalog().topic("t").unwrap().groups[0], small(5));
    for (topic, start, code) in
        [("t", 2, NONE), ("u", 0, NONE), ("t", -1, INVALID_REQUEST), ("x", 0, UNKNOWN_TOPIC_OR_PARTITION)]
    {
        assert_eq!(alter(client, topic, start).await, code, "{topic} at {start}");
    }
    beat(client, join("a", &["t"])).await;
    let listed = client.ask(ListGroupsRequest::default()).await.groups.remove(0);
    assert_eq!([listed.group_type, listed.protocol_type, listed.group_state], ["share", "share", "Stable"]);
    assert_eq!(describe(client).await.members[0].assignment.topic_partitions[0].partitions, [0, 1]);
    assert_eq!(
        [alter(client, "t", 0).await, delete_offsets(client, "t").await, delete(client).await],
        [NON_EMPTY_GROUP; 3]
    );

    beat(client, bare("a", -1)).await;
    assert_eq!(describe(client).await.group_state, "Empty");
    assert_eq!(
        [delete_offsets(client, "u").await, delete_offsets(client, "u").await],
        [NONE, UNKNOWN_TOPIC_OR_PARTITION]
    );
    let partitions = offsets(client, Some("t")).await.topics.remove(0).partitions;
    assert_eq!(Vec::from_iter(partitions.iter().map(|it| (it.start_offset, it.lag))), [(2, 3), (-1, -1)]);
}

#[tokio::test]
async fn queues_can_be_deleted_after_the_coordinator_lost_their_group() {
    let (node, log, ref mut client) = coordinator().await;
    alter(client, "t", 0).await;
    node.agree(log, &ConsumersCommand::DeleteGroup { group: "g".into() }.encode());
    assert_eq!(client.ask(bare("a", 1)).await.error_code, UNKNOWN_MEMBER_ID, "a member joins again");
    assert_eq!(offsets(client, None).await.topics.len(), 1);
    assert_eq!([delete(client).await, delete(client).await], [NONE, GROUP_ID_NOT_FOUND]);
}

#[tokio::test]
async fn only_deleting_the_whole_group_needs_no_permission_on_its_topics() {
    let (node, _, ref mut client) = coordinator().await;
    alter(client, "t", 0).await;
    let ann = &mut Client::who_may(&node, &[(Operation::All, Kind::Group, "g")]);
    let hidden = offsets(ann, Some("t")).await.topics.remove(0);
    assert_eq!((hidden.topic_id, hidden.partitions[0].start_offset), ([0; 16], -1));
    let codes = [
        hidden.partitions[0].error_code,
        ann.ask(join("a", &["t"])).await.error_code,
        alter(ann, "t", 0).await,
        delete_offsets(ann, "t").await,
    ];
    assert_eq!(codes, [TOPIC_AUTHORIZATION_FAILED; 4]);
    assert_eq!(node.service.queues().queue_statuses("g").await.unwrap().len(), 1);
    assert_eq!(delete(ann).await, NONE);
    assert!(node.service.queues().queue_statuses("g").await.unwrap().is_empty());
}
