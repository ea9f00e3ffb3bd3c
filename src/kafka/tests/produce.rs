//! What producers are told, and what is stored.

use super::client::*;
use crate::retries::Retries;
use balsa_access::{Kind, Operation};
use balsa_common::ids::TimestampMs;
use balsa_common::metrics::Failure;
use balsa_group::driver::CommandError;
use bytes::Bytes;
use std::collections::BTreeSet;

#[tokio::test]
async fn each_batch_of_a_request_has_its_own_outcome() {
    let node = ServingNode::among(2).await;
    let (a, b) = (node.topic("a", 3, 1), node.topic("b", 1, 1));
    node.give_away(a[2], 2);
    node.append(a[1], small(4));
    node.limit_batches("b", small(2).len());
    let mut damaged = small(1).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let (batches, expected): (Vec<_>, Vec<_>) = [
        ("a", 1, small(2), NONE, 4),
        ("a", 2, small(1), NOT_LEADER_OR_FOLLOWER, -1),
        ("a", 3, small(1), UNKNOWN_TOPIC_OR_PARTITION, -1),
        ("a", -1, small(1), INVALID_REQUEST, -1),
        ("a", 0, damaged.into(), CORRUPT_MESSAGE, -1),
        ("a", 0, Bytes::new(), INVALID_RECORD, -1),
        ("a", 0, gzipped(&small(3)), NONE, 0),
        ("x", 0, small(1), UNKNOWN_TOPIC_OR_PARTITION, -1),
        ("b", 0, small(3), MESSAGE_TOO_LARGE, -1),
        ("b", 0, small(2), NONE, 0),
    ]
    .into_iter()
    .map(|(topic, partition, batch, code, offset)| ((topic, partition, batch), (topic, partition, code, offset)))
    .unzip();
    let bytes: usize = [0, 1, 4, 5, 6, 8, 9].iter().map(|at| batches[*at].2.len()).sum();
    assert_eq!(produced(&Client::of(&node).ask(produce(batches)).await), expected);
    assert_eq!([a[0], a[1], b[0]].map(|group| node.offsets(group).1), [3, 6, 2]);

    let counted = &node.service.metrics().appends;
    assert_eq!((counted.requests.get(), counted.bytes.get(), counted.records.get()), (7, bytes as u64, 7));
    assert_eq!(counted.failures[Failure::Refused as usize].get(), 3);
    assert_eq!(counted.durations.get().1.iter().sum::<u64>(), 3);
}

#[tokio::test]
async fn the_logs_time_is_told_only_where_the_topic_goes_by_it() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append(group, small(3));
    node.trim(group, 2);
    node.driver().group(group).records.time = TimestampMs(500);
    let mut client = Client::of(&node);
    let stored = |base_offset, log_append_time_ms| ProducedPartition {
        base_offset,
        log_append_time_ms,
        log_start_offset: 2,
        ..Default::default()
    };
    assert_eq!(client.produce("t", 0, small(1)).await, stored(3, -1));
    node.set_log_time("t");
    assert_eq!(client.produce("t", 0, small(1)).await, stored(4, 500));
    for now in [600, 700] {
        node.driver().group(group).records.time = TimestampMs(now);
        assert_eq!(client.produce("t", 0, numbered(1, 0, 0)).await, stored(5, 600), "a retry is told the stored time");
    }
}

#[tokio::test]
async fn unknown_acks_store_nothing() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    let (mut client, plain) = (Client::of(&node), produce([("t", 0, small(1))]));
    for (acks, code, offset) in [(2, INVALID_REQUIRED_ACKS, -1), (-2, INVALID_REQUIRED_ACKS, -1), (1, NONE, 0)] {
        let response = client.ask(ProduceRequest { acks, ..plain.clone() }).await;
        assert_eq!(produced(&response), [("t", 0, code, offset)]);
    }
    let unacknowledged = || Vec::from_iter(node.node.router.peers().unacknowledged());
    assert_eq!(unacknowledged(), []);
    client.send(ProduceRequest { acks: 0, ..plain }).await;
    assert!(client.hears_nothing().await);
    assert_eq!(unacknowledged(), [group]);
    assert_eq!(node.offsets(group), (0, 2));
}

#[tokio::test]
async fn a_numbered_batch_is_stored_once_and_in_order() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let mut client = Client::of(&node);
    for (producer, epoch, sequence, expected) in [
        (5, 1, 0, (NONE, 0)),
        (5, 1, 2, (NONE, 2)),
        (5, 1, 0, (NONE, 0)),
        (5, 1, 1, (DUPLICATE_SEQUENCE_NUMBER, -1)),
        (5, 1, 6, (OUT_OF_ORDER_SEQUENCE_NUMBER, -1)),
        (5, 0, 4, (INVALID_PRODUCER_EPOCH, -1)),
        // It outlived another topic of this name, and sends everything again.
        (6, 0, 8, (NOT_LEADER_OR_FOLLOWER, -1)),
        (6, 0, 8, (NONE, 4)),
    ] {
        let outcome = client.produce("t", 0, numbered(producer, epoch, sequence)).await;
        assert_eq!((outcome.error_code, outcome.base_offset), expected, "{producer} {epoch} {sequence}");
    }
    assert_eq!(node.service.metrics().appends.failures[Failure::Refused as usize].get(), 4);
}

#[tokio::test]
async fn four_gaps_behind_a_batch_that_is_to_be_sent_again_are_sent_again_too() {
    let node = ServingNode::among(1).await;
    let groups = [node.topic("t", 2, 1), node.topic("u", 1, 1)].concat();
    let mut client = Client::of(&node);
    client.ask(produce([("t", 0, numbered(5, 0, 0)), ("t", 1, numbered(5, 0, 0)), ("u", 0, numbered(5, 0, 0))])).await;
    let gap = || numbered(5, 0, 100);
    for (refusal, code) in [
        (CommandError::JournalFull, NOT_ENOUGH_REPLICAS),
        (CommandError::DiskFull { group: groups[0], full: Vec::new() }, KAFKA_STORAGE_ERROR),
        (CommandError::ShuttingDown { handed_over: true }, REQUEST_TIMED_OUT),
        (CommandError::ShuttingDown { handed_over: false }, NOT_LEADER_OR_FOLLOWER),
    ] {
        node.driver().group(groups[0]).records.refusals.push_back(refusal);
        assert_eq!(client.produce("t", 0, numbered(5, 0, 2)).await.error_code, code);
        for (topic, partition) in [("t", 1), ("u", 0)] {
            assert_eq!(client.produce(topic, partition, gap()).await.error_code, OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        for _ in 0..4 {
            assert_eq!(client.produce("t", 0, gap()).await.error_code, NOT_LEADER_OR_FOLLOWER);
        }
        assert_eq!(client.produce("t", 0, gap()).await.error_code, OUT_OF_ORDER_SEQUENCE_NUMBER);
    }
    node.driver().group(groups[0]).records.refusals.push_back(CommandError::JournalFull);
    for (batch, code) in
        [(numbered(5, 0, 2), NOT_ENOUGH_REPLICAS), (numbered(5, 0, 2), NONE), (gap(), OUT_OF_ORDER_SEQUENCE_NUMBER)]
    {
        assert_eq!(client.produce("t", 0, batch).await.error_code, code, "a retry that is stored ends it");
    }
}

#[tokio::test]
async fn no_producer_id_is_given_twice_and_the_catalog_is_asked_once_for_a_thousand() {
    let node = ServingNode::among(1).await;
    let (mut client, mut ids) = (Client::of(&node), BTreeSet::new());
    for _ in 0..1_002 {
        let given = client.ask(InitProducerIdRequest::default()).await;
        assert_eq!((given.error_code, given.producer_epoch, ids.insert(given.producer_id)), (NONE, 0, true));
    }
    assert_eq!(node.proposed(CATALOG).len(), 2);
    assert_eq!(ids.last().unwrap() - ids.first().unwrap(), 1_001);
}

#[tokio::test]
async fn a_producer_without_an_id_is_told_whether_to_ask_again() {
    let node = ServingNode::among(1).await;
    let refused =
        |error_code| InitProducerIdResponse { error_code, producer_id: -1, producer_epoch: -1, throttle_time_ms: 0 };
    let transactional = InitProducerIdRequest { transactional_id: Some(String::new()), ..Default::default() };
    let mut client = Client::of(&node);
    assert_eq!(client.ask(transactional).await, refused(INVALID_REQUEST));
    node.set_majority(CATALOG, false);
    assert_eq!(client.ask(InitProducerIdRequest::default()).await, refused(COORDINATOR_LOAD_IN_PROGRESS));
    let mut ann = Client::who_may(&node, &[(Operation::Read, Kind::Topic, "t")]);
    assert_eq!(ann.ask(InitProducerIdRequest::default()).await, refused(CLUSTER_AUTHORIZATION_FAILED));
    assert_eq!(ann.produce("t", 0, small(1)).await.error_code, TOPIC_AUTHORIZATION_FAILED);
}

#[test]
fn a_connection_remembers_retries_in_as_many_partitions_as_a_cluster_has() {
    let mut retries = Retries::default();
    let mut correct = |error_code| {
        let partitions =
            (0..20_001).map(|index| ProducedPartition { index, error_code, ..Default::default() }).collect();
        let responses = vec![ProducedTopic { name: "t".into(), partitions }];
        let mut response = ProduceResponse { responses, throttle_time_ms: 0 };
        retries.correct(&mut response);
        [0, 19_999, 20_000].map(|index| response.responses[0].partitions[index].error_code)
    };
    assert_eq!(correct(REQUEST_TIMED_OUT), [REQUEST_TIMED_OUT; 3]);
    let gaps = correct(OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(gaps, [NOT_LEADER_OR_FOLLOWER, NOT_LEADER_OR_FOLLOWER, OUT_OF_ORDER_SEQUENCE_NUMBER]);
}

#[tokio::test]
async fn a_refusal_has_its_reason_and_one_that_came_to_the_log_also_where_that_starts() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append(group, numbered(5, 1, 0));
    node.trim(group, 1);
    let (mut client, plain) = (Client::of(&node), produce([("t", 0, small(1))]));
    for (request, start, words) in [
        (produce([("t", 0, numbered(5, 0, 2))]), 1, "epoch"),
        (produce([("x", 0, small(1))]), -1, "there is no topic"),
        (produce([("t", -2, small(1))]), -1, "there is no partition -2"),
        (ProduceRequest { acks: 2, ..plain }, -1, "acks must be 0, 1 or all"),
    ] {
        let refused = client.ask(request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(refused.log_start_offset, start, "{refused:?}");
        assert!(refused.error_message.as_deref().unwrap().contains(words), "{refused:?}");
    }
}

#[tokio::test]
async fn a_rejected_batch_names_its_offending_records() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let mut client = Client::of(&node);
    let compact = ConfigOperation { name: "cleanup.policy".into(), config_operation: 0, value: Some("compact".into()) };
    let resources = vec![IncrementalResource { resource_type: 2, resource_name: "t".into(), configs: vec![compact] }];
    client.ask(IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    let mut batch = balsa_batch::BatchBuilder::new();
    for key in [Some(&b"a"[..]), None, Some(b"b"), None] {
        batch.push(balsa_batch::RecordRef { key, value: Some(b"v"), headers: &[], timestamp: TimestampMs(1) }).unwrap();
    }
    let batch = batch.build();
    for batch in [gzipped(&batch), batch] {
        let refused = client.ask(produce(vec![("t", 0, batch)])).await.responses.remove(0).partitions.remove(0);
        let named = Vec::from_iter(refused.record_errors.iter().map(|error| error.batch_index));
        assert_eq!((refused.error_code, named), (INVALID_RECORD, vec![1, 3]));
    }
}

#[tokio::test]
async fn a_timestamp_beyond_a_limit_that_is_set_is_refused_unless_readers_see_the_append_time() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    let mut client = Client::of(&node);
    let now = balsa_common::clock::Clock::default().now().0;
    let mut batch = balsa_batch::BatchBuilder::new();
    for timestamp in [now, now - 86_400_000, now + 86_400_000].map(TimestampMs) {
        batch.push(balsa_batch::RecordRef { key: None, value: Some(b"v"), headers: &[], timestamp }).unwrap();
    }
    let batch = batch.build();
    for (name, value, offending) in [
        ("flush.ms", "1", vec![]),
        ("message.timestamp.after.max.ms", "3600000", vec![2]),
        ("message.timestamp.before.max.ms", "3600000", vec![1, 2]),
        ("message.timestamp.type", "LogAppendTime", vec![]),
    ] {
        let configs = vec![ConfigOperation { name: name.into(), config_operation: 0, value: Some(value.into()) }];
        let resources = vec![IncrementalResource { resource_type: 2, resource_name: "t".into(), configs }];
        client.ask(IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
        for batch in [gzipped(&batch), batch.clone()] {
            let response = client.ask(produce(vec![("t", 0, batch)])).await.responses.remove(0).partitions.remove(0);
            assert_eq!(
                Vec::from_iter(response.record_errors.iter().map(|error| error.batch_index)),
                offending,
                "{name}"
            );
            assert_eq!(response.error_code, if offending.is_empty() { NONE } else { INVALID_TIMESTAMP }, "{name}");
        }
    }
}
