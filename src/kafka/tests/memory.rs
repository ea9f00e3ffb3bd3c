//! Small requests that take much memory.

use super::client::*;
use super::consumers::coordinator;
use balsa_common::limits::{ERROR_TEXT_BYTES_MAX, KAFKA_REQUEST_BYTES_MAX, OFFSET_METADATA_CHARS_MAX, TOPICS_MAX};
use bytes::Bytes;

/// The request is answered while there is memory, and otherwise closes its connection.
async fn assert_needs_memory<R: Request + Clone>(node: &ServingNode, request: R) {
    let budget = &node.service.budgets().kafka_requests;
    let mut client = Client::of(node);
    client.ask(request.clone()).await;
    assert_eq!(used(budget).await, 0);
    let _all = exhaust(budget);
    client.ask(metadata(&["t"])).await;
    client.send(request).await;
    let end = client.end().await;
    assert!(end.contains("kafka_request_memory"), "{end}");
}

fn describe_t(times: usize) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource { resource_type: 2, resource_name: "t".into(), configuration_keys: None };
    DescribeConfigsRequest { resources: vec![resource; times], include_synonyms: true, include_documentation: true }
}

#[tokio::test]
async fn a_request_reserves_memory_for_its_elements() {
    let (node, ..) = coordinator().await;
    assert_needs_memory(&node, FetchRequest { max_wait_ms: 0, ..fetch(&[("t", 0, 0); 200]) }).await;
}

/// These requests have too few elements to need a reservation for them alone.
#[tokio::test]
async fn a_request_reserves_memory_for_its_answers() {
    let (node, _, mut client) = coordinator().await;
    let mut request = commit("g", &[("t", 0, 1)]);
    request.topics[0].partitions[0].committed_metadata = Some("m".repeat(OFFSET_METADATA_CHARS_MAX));
    client.ask(request).await;
    let group = |topics| OffsetFetchGroup { group_id: "g".into(), topics, ..Default::default() };
    let repeated = OffsetFetchTopic { name: "t".into(), partition_indexes: vec![0; 20] };
    for groups in [vec![group(None); 20], vec![group(Some(vec![repeated]))]] {
        assert_needs_memory(&node, OffsetFetchRequest { groups, ..Default::default() }).await;
    }

    assert_needs_memory(&node, describe_t(20)).await;

    let topic = CreatableTopic { name: "new".into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic; 50], validate_only: true, ..Default::default() };
    assert_needs_memory(&node, request).await;

    let topics = vec![TxnTopic { name: "t".into(), partitions: vec![0; 120] }];
    assert_needs_memory(&node, DescribeProducersRequest { topics }).await;

    let topics = Some(vec![DescribeShareOffsetsTopic { topic_name: "t".into(), partitions: vec![0; 120] }]);
    let groups = vec![DescribeShareOffsetsGroup { group_id: "s".into(), topics }];
    assert_needs_memory(&node, DescribeShareGroupOffsetsRequest { groups }).await;
}

#[tokio::test]
async fn one_request_cannot_take_the_whole_budget() {
    let (node, _, mut client) = coordinator().await;
    let mut request = commit("g", &[("t", 0, 1)]);
    request.topics[0].partitions[0].committed_metadata = Some("m".repeat(OFFSET_METADATA_CHARS_MAX));
    client.ask(request).await;
    let topics = Some(vec![OffsetFetchTopic { name: "t".into(), partition_indexes: vec![0; 40_000] }]);
    client.send_in(7, OffsetFetchRequest { group_id: "g".into(), topics, ..Default::default() }).await;
    let end = client.end().await;
    assert!(end.starts_with("OffsetFetch version 7 needs more than"), "{end}");
    assert_eq!(used(&node.service.budgets().kafka_requests).await, 0);
}

#[tokio::test]
async fn one_request_can_describe_the_configuration_of_all_topics() {
    let (_node, _, mut client) = coordinator().await;
    assert_eq!(client.ask(describe_t(TOPICS_MAX)).await.results.len(), TOPICS_MAX);
}

#[tokio::test]
async fn a_denial_does_not_repeat_a_long_name_for_each_partition() {
    let node = ServingNode::among(1).await;
    let mut ann = Client::who_may(&node, &[]);
    let name = "é".repeat(10_000);
    let topics = vec![TxnTopic { name: name.clone(), partitions: vec![0] }];
    let described = ann.ask(DescribeProducersRequest { topics }).await.topics.remove(0).partitions.remove(0);
    let refused = ann.produce(&name, 0, small(1)).await;
    for text in [described.error_message.unwrap(), refused.error_message.unwrap()] {
        assert!(text.starts_with("user ann may not") && text.len() <= ERROR_TEXT_BYTES_MAX, "{text}");
    }
}

#[tokio::test]
async fn a_produce_reserves_memory_for_its_refusals_alone() {
    let (node, _, mut client) = coordinator().await;
    assert_needs_memory(&node, produce(vec![("t", 0, Bytes::new()); 1_000])).await;

    let _all = exhaust(&node.service.budgets().kafka_requests);
    let mut request = produce(vec![("t", 0, small(1)); 1_000]);
    request.topics.push(ProduceTopic { name: "u".into(), partitions: Vec::new() });
    let response = client.ask(request).await;
    assert!(produced(&response).iter().all(|(_, _, code, _)| *code == NONE));
    assert_eq!(response.responses.len(), 1, "a topic without partitions takes no memory");
}

#[tokio::test]
async fn a_very_long_produce_has_the_limit_on_repeated_names() {
    let node = ServingNode::among(1).await;
    let name = "x".repeat(30_000);
    let mut batches = vec![(&*name, 0, Bytes::new()); 3_000];
    batches.push((&*name, 0, vec![0; KAFKA_REQUEST_BYTES_MAX].into()));
    let mut client = Client::of(&node);
    client.send(produce(batches)).await;
    let end = client.end().await;
    assert!(end.ends_with("it has too many elements for the length of its names"), "{end}");
}
