//! Share sessions, and the records that members fetch and acknowledge in them.

use super::client::*;
use crate::KafkaOptions;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::limits::PARTITIONS_MAX;
use balsa_group::driver::CommandError;
use balsa_listener::stub::link;
use balsa_server::arrival::Proof;
use balsa_state::partition::{QueueChange, QueueCommand};
use tokio::io::AsyncWriteExt;

const TOPIC: [u8; 16] = [b't'; 16];
const NOTHING: [&str; 0] = [];

/// The topic has two partitions with five records each, and the group's queues start before them.
async fn leader() -> (ServingNode, Vec<GroupId>) {
    let node = ServingNode::among(3).await;
    let partitions = node.topic("t", 2, 3);
    for partition in &partitions {
        node.agree(
            *partition,
            &QueueCommand { group: "g".into(), change: QueueChange::Open { start: Offset::ZERO } }.encode(),
        );
        node.append(*partition, small(5));
    }
    (node, partitions)
}

fn through_one_address(node: &ServingNode) -> Client {
    Client::with(node, KafkaOptions { one_address: true, ..Default::default() }, Proof::Plain)
}

fn poll(member: &str, share_session_epoch: i32, added: &[i32]) -> ShareFetchRequest {
    let partitions = added.iter().map(|index| SharePartition { partition_index: *index, ..Default::default() });
    let topics = vec![ShareTopic { topic_id: TOPIC, partitions: partitions.collect() }];
    let (group_id, member_id) = (Some("g".into()), Some(member.into()));
    ShareFetchRequest { group_id, member_id, share_session_epoch, topics, max_records: 5, ..Default::default() }
}

fn long_poll(member: &str) -> ShareFetchRequest {
    ShareFetchRequest { max_wait_ms: LONG_WAIT_MS, ..poll(member, 0, &[0]) }
}

/// By member `a`, in partition 0.
fn poll_with_acks(epoch: i32, first_offset: i64, last_offset: i64, types: &[i8]) -> ShareFetchRequest {
    let mut request = poll("a", epoch, &[0]);
    let batch = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() };
    request.topics[0].partitions[0].acknowledgement_batches.push(batch);
    request
}

fn only_acks(request: ShareFetchRequest) -> ShareAcknowledgeRequest {
    let ShareFetchRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics, .. } = request;
    ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics }
}

/// `PARTITION:FIRST-LAST#DELIVERY` for each range in a response without errors.
fn acquired(response: ShareFetchResponse) -> Vec<String> {
    assert_eq!(response.error_code, NONE);
    let mut ranges = Vec::new();
    for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
        assert_eq!((partition.error_code, partition.acknowledge_error_code), (NONE, NONE), "{partition:?}");
        assert_eq!(partition.records.0[0].is_empty(), partition.acquired_records.is_empty());
        for AcquiredRecords { first_offset, last_offset, delivery_count } in partition.acquired_records {
            ranges.push(format!("{}:{first_offset}-{last_offset}#{delivery_count}", partition.partition_index));
        }
    }
    ranges
}

#[tokio::test]
async fn a_session_checks_epochs_on_any_connection_and_keeps_partitions_until_they_are_forgotten() {
    let (node, partitions) = leader().await;
    let mut client = Client::of(&node);
    assert_eq!(client.ask(poll("a", 1, &[0])).await.error_code, SHARE_SESSION_NOT_FOUND);
    assert_eq!(client.ask(poll("", 0, &[0])).await.error_code, INVALID_REQUEST);
    assert_eq!(client.ask(poll_with_acks(0, 0, 0, &[1])).await.error_code, INVALID_REQUEST);
    assert_eq!(client.ask(only_acks(poll("a", 0, &[]))).await.error_code, INVALID_SHARE_SESSION_EPOCH);
    assert_eq!(acquired(client.ask(ShareFetchRequest { max_records: 0, ..long_poll("a") }).await), NOTHING);
    assert_eq!(client.ask(poll("a", 2, &[])).await.error_code, INVALID_SHARE_SESSION_EPOCH);
    let split = ShareFetchRequest { batch_size: 3, ..poll("a", 1, &[]) };
    assert_eq!(acquired(client.sibling().ask_in(1, split).await), ["0:0-2#1", "0:3-4#1"]);
    node.append(partitions[0], small(1));
    let forgotten_topics_data = vec![AssignedTopic { topic_id: TOPIC, partitions: vec![0] }];
    assert_eq!(acquired(client.ask(ShareFetchRequest { forgotten_topics_data, ..poll("a", 2, &[]) }).await), NOTHING);
    let too_many = Vec::from_iter(0..=PARTITIONS_MAX as i32);
    assert_eq!(client.ask(poll("a", 3, &too_many)).await.error_code, SHARE_SESSION_LIMIT_REACHED);
    assert_eq!(acquired(client.ask(poll("a", 0, &[0])).await), ["0:0-4#2"], "forgotten partitions are released too");
}

#[tokio::test]
async fn a_session_releases_its_records_when_it_is_replaced_closed_or_disconnected() {
    let (node, _) = leader().await;
    let mut first = Client::of(&node);
    let mut second = first.sibling();
    assert_eq!(acquired(first.ask(poll("a", 0, &[0])).await), ["0:0-4#1"]);
    assert_eq!(acquired(second.ask(poll("a", 0, &[0])).await), ["0:0-4#2"]);
    first.send(long_poll("gone")).await;
    assert!(first.hears_nothing().await);
    drop(first);
    settle().await;
    let closed = second.ask(only_acks(poll_with_acks(-1, 0, 1, &[1]))).await;
    assert_eq!(closed.responses[0].partitions[0].error_code, NONE, "the first connection has released nothing");
    assert_eq!(second.ask(poll("a", 1, &[])).await.error_code, SHARE_SESSION_NOT_FOUND);
    assert_eq!(acquired(second.ask(poll("b", 0, &[0])).await), ["0:2-4#3"], "the long poll was cancelled");
    drop(second);
    assert_eq!(acquired(Client::of(&node).ask(long_poll("c")).await), ["0:2-4#4"]);
}

#[tokio::test]
async fn a_node_that_shuts_down_releases_nothing() {
    let (node, partitions) = leader().await;
    let mut client = Client::of(&node);
    client.ask(poll("a", 0, &[0])).await;
    assert!(!node.proposed(partitions[0]).is_empty());
    node.stop();
    client.end().await;
    settle().await;
    assert!(node.proposed(partitions[0]).is_empty());
}

#[tokio::test]
async fn only_valid_acknowledgements_of_held_records_are_confirmed_and_only_once_committed() {
    let (node, partitions) = leader().await;
    let mut client = Client::of(&node);
    client.ask(poll("a", 0, &[0])).await;
    assert_eq!(acquired(client.ask(poll_with_acks(1, 0, 4, &[0, 1, 2, 2, 3])).await), ["0:2-3#2"]);
    node.append(partitions[0], small(1));
    let renewal = ShareFetchRequest { is_renew_ack: true, ..poll_with_acks(2, 2, 3, &[4]) };
    assert_eq!(acquired(client.ask(renewal).await), NOTHING);
    for (request, code) in [
        (poll_with_acks(3, 0, 1, &[1]), INVALID_RECORD_STATE),
        (poll_with_acks(4, 0, i64::MAX, &[1]), INVALID_RECORD_STATE),
        (poll_with_acks(5, -1, 3, &[1]), INVALID_REQUEST),
        (poll_with_acks(6, 2, 3, &[]), INVALID_REQUEST),
        (poll_with_acks(7, 2, 3, &[4]), INVALID_REQUEST),
        (poll_with_acks(8, 2, 3, &[5]), INVALID_REQUEST),
    ] {
        assert_eq!(
            client.ask(only_acks(request.clone())).await.responses[0].partitions[0].error_code,
            code,
            "{request:?}"
        );
    }
    node.driver().group(partitions[0]).records.refusals.push_back(CommandError::ShuttingDown { handed_over: true });
    client.send(only_acks(poll_with_acks(9, 2, 3, &[1]))).await;
    assert_eq!(
        client.receive::<ShareAcknowledgeRequest>().await.responses[0].partitions[0].error_code,
        REQUEST_TIMED_OUT
    );
}

#[tokio::test]
async fn a_fetch_whose_client_has_gone_acknowledges_and_does_not_wait_for_records() {
    let (node, _) = leader().await;
    let mut client = Client::of(&node);
    assert_eq!(acquired(client.ask(poll("a", 0, &[0])).await), ["0:0-4#1"]);
    client.send(ShareFetchRequest { max_wait_ms: LONG_WAIT_MS, ..poll_with_acks(1, 0, 2, &[1]) }).await;
    client.stream.shutdown().await.unwrap();
    assert_eq!(client.end().await, "");
    assert_eq!(acquired(Client::of(&node).ask(long_poll("b")).await), ["0:3-4#2"]);
}

#[tokio::test]
async fn another_leader_is_named_or_with_one_address_asked() {
    let ((node, partitions), (other, _)) = (leader().await, leader().await);
    node.give_away(partitions[0], 2);
    let _ports = link(&node, 2, &other).await;
    let response = Client::of(&node).ask(poll("a", 0, &[0])).await;
    let moved = &response.responses[0].partitions[0];
    assert_eq!((moved.error_code, response.node_endpoints[0].node_id), (NOT_LEADER_OR_FOLLOWER, 2));
    assert_eq!(moved.current_leader, LeaderIdAndEpoch { leader_id: 2, leader_epoch: 7 });

    let mut client = through_one_address(&node);
    assert_eq!(acquired(client.ask(poll("a", 0, &[0, 1])).await), ["1:0-4#1"]);
    assert_eq!(acquired(client.ask(poll("a", 1, &[])).await), ["0:0-4#1"]);
    assert_eq!(acquired(client.ask(poll("a", 2, &[])).await), NOTHING, "the session on the leader continues");
    drop(client);
    assert_eq!(acquired(Client::of(&other).ask(long_poll("b")).await), ["0:0-4#2"]);
}

#[tokio::test]
async fn a_group_with_settings_is_listed_as_a_config_resource() {
    let (node, _) = leader().await;
    node.service
        .consumer_groups()
        .configure_group("g", &[("share.delivery.count.limit".into(), Some("3".into()))], false)
        .await
        .unwrap();
    for (version, resource_types, names) in [(1, vec![32], "g"), (1, vec![], "t123g"), (0, vec![], "")] {
        let listed = Client::of(&node).ask_in(version, ListConfigResourcesRequest { resource_types }).await;
        assert_eq!(String::from_iter(listed.config_resources.into_iter().map(|it| it.resource_name)), names);
    }
}
