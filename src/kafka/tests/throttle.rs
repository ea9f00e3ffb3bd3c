//! Quotas of one byte a second: the first request causes a debt that outlasts the test.

use super::client::*;
use crate::KafkaOptions;
use balsa_budget::Port;
use balsa_server::arrival::Proof;
use balsa_server::hop::A_NODE;
use balsa_state::catalog::{QuotaEntity, QuotaKind, QuotaName};
use tokio::io::AsyncWriteExt;

async fn set(node: &ServingNode, kind: QuotaKind, rate: Option<u64>) {
    let entity = QuotaEntity::new(None, Some(QuotaName::Named("tester".into())));
    node.service.quotas().set_quotas(entity, &[(kind, rate)], false).await.unwrap();
}

#[tokio::test]
async fn over_its_quota_only_a_clients_batches_wait_in_order_and_without_memory() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    set(&node, QuotaKind::Produce, Some(1)).await;
    let (mut first, request) = (Client::of(&node), || produce([("t", 0, large(1, 5_000))]));
    assert!(first.ask(request()).await.throttle_time_ms > 1_000_000);
    first.ask(HeartbeatRequest::default()).await;

    let mut second = first.sibling();
    second.send(ProduceRequest { acks: 0, ..request() }).await;
    second.send(request()).await;
    assert!(second.hears_nothing().await);
    assert_eq!(node.offsets(group), (0, 1));
    assert_eq!(node.metrics.throttled[0].waits.get(), 1);
    assert_eq!(used(&node.service.budgets().appends).await, 0);

    let mut peer = Client::at(Port::Nodes, &node, KafkaOptions::default(), Proof::Plain);
    peer.send_bytes(A_NODE).await;
    assert_eq!(peer.ask(request()).await.throttle_time_ms, 0, "the node that forwards it has charged it");

    set(&node, QuotaKind::Produce, None).await;
    assert_eq!(second.receive::<ProduceRequest>().await.responses[0].partitions[0].base_offset, 3);
}

/// A batch that one byte a second never pays for.
fn bulk(timeout_ms: i32) -> ProduceRequest {
    ProduceRequest { timeout_ms, ..produce([("t", 0, large(1, 5_000))]) }
}

#[tokio::test]
async fn each_connection_is_answered_at_once_and_is_muted_for_its_own_bytes() {
    let node = ServingNode::among(1).await;
    let (group, first) = (node.topic("t", 1, 1)[0], Client::of(&node));
    set(&node, QuotaKind::Produce, Some(10_000)).await;
    let mut clients = [(); 3].map(|()| first.sibling());
    let mut pauses = Vec::new();
    for (client, bytes) in clients.iter_mut().zip([500_000, 500_000, 1]) {
        pauses.push(client.ask(produce([("t", 0, large(1, bytes))])).await.throttle_time_ms);
    }
    assert_eq!((node.offsets(group), node.metrics.throttled[0].waits.get()), ((0, 3), 0));
    assert!(pauses[0] > 1_000 && pauses[1] > 1_000 && pauses[2] < 100, "{pauses:?}");
}

#[tokio::test]
async fn a_muted_request_is_refused_before_its_timeout_and_no_later_one_overtakes_it() {
    let node = ServingNode::among(1).await;
    let (group, mut client) = (node.topic("t", 1, 1)[0], Client::of(&node));
    set(&node, QuotaKind::Produce, Some(1)).await;
    client.ask(bulk(1_500)).await;
    // They exceed what the node reads ahead.
    let later = ProduceRequest { timeout_ms: i32::MAX, ..produce(vec![("t", 0, large(1, 500_000)); 2]) };
    for request in [bulk(1_500), later.clone(), later.clone(), later.clone(), later] {
        client.send(request).await;
    }
    for batches in [1, 2, 2, 2, 2] {
        let response = client.receive::<ProduceRequest>().await;
        assert_eq!(produced(&response), vec![("t", 0, NOT_ENOUGH_REPLICAS, -1); batches]);
        assert!(response.throttle_time_ms > 0 && format!("{response:?}").contains("quota"), "{response:?}");
    }
    assert_eq!((node.offsets(group), node.metrics.throttled[0].waits.get()), ((0, 1), 1));
    set(&node, QuotaKind::Produce, None).await;
    let mut refused = 0;
    while client.produce("t", 0, large(1, 500_000)).await.error_code != NONE {
        refused += 1;
        assert!(refused < 40, "no socket buffer contains so much old data");
    }
}

#[tokio::test]
async fn a_request_that_waits_for_memory_is_refused_before_its_timeout() {
    let node = ServingNode::among(1).await;
    let (group, mut client) = (node.topic("t", 1, 1)[0], Client::of(&node));
    let all_memory = exhaust(&node.service.budgets().appends);
    assert_eq!(produced(&client.ask(bulk(1)).await), [("t", 0, NOT_ENOUGH_REPLICAS, -1)]);
    drop(all_memory);
    assert_eq!(produced(&client.ask(bulk(1)).await), [("t", 0, NONE, 0)]);
    assert_eq!(node.offsets(group), (0, 1));
}

#[tokio::test]
async fn a_waiting_request_is_dropped_when_its_client_has_gone_unless_it_wants_no_response() {
    let node = ServingNode::among(1).await;
    let (group, first) = (node.topic("t", 1, 1)[0], Client::of(&node));
    set(&node, QuotaKind::Produce, Some(1)).await;
    first.sibling().ask(bulk(0)).await;
    let [mut silent, mut impatient] = [(); 2].map(|()| first.sibling());
    for (client, acks) in [(&mut silent, 0), (&mut impatient, -1)] {
        client.send(ProduceRequest { acks, ..bulk(i32::MAX) }).await;
        client.send(ProduceRequest { acks, ..bulk(i32::MAX) }).await;
        client.stream.shutdown().await.unwrap();
    }
    assert_eq!(impatient.end().await, "");
    set(&node, QuotaKind::Produce, None).await;
    assert_eq!(silent.end().await, "");
    settle().await;
    assert_eq!(node.offsets(group), (0, 3));
}

#[tokio::test]
async fn a_long_transactional_id_hides_no_request_from_its_quota() {
    let node = ServingNode::among(1).await;
    node.topic("t", 1, 1);
    set(&node, QuotaKind::Produce, Some(1)).await;
    let request = ProduceRequest { transactional_id: Some("x".repeat(30_000)), ..bulk(0) };
    assert!(Client::of(&node).ask(request).await.throttle_time_ms > 30_000_000);
}

#[tokio::test]
async fn a_fetch_shrinks_to_the_quota_and_is_empty_while_the_client_is_over_it() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    (0..3).for_each(|_| node.append(group, large(1, 5_000)));
    set(&node, QuotaKind::Consume, Some(1)).await;
    let mut client = Client::of(&node);
    assert_eq!(fetched(client.ask(fetch(&[("t", 0, 0)])).await), [Ok(vec![0])]);
    let empty = FetchResponse { throttle_time_ms: 500, ..Default::default() };
    assert_eq!(client.ask(fetch(&[("t", 0, 1)])).await, empty);
    set(&node, QuotaKind::Consume, Some(1 << 20)).await;
    assert_eq!(fetched(client.ask(fetch(&[("t", 0, 1)])).await), [Ok(vec![1, 2])]);
}

#[tokio::test]
async fn a_fetch_waits_for_its_own_debt_and_not_for_that_of_a_bulk_reader() {
    let node = ServingNode::among(1).await;
    let group = node.topic("t", 1, 1)[0];
    node.append(group, large(1, 50_000));
    set(&node, QuotaKind::Consume, Some(1_000)).await;
    let (mut bulk, mut other) = (Client::of(&node), Client::of(&node));
    assert_eq!(fetched(bulk.ask(fetch(&[("t", 0, 0)])).await), [Ok(vec![0])]);
    assert_eq!(fetched(other.ask(fetch(&[("t", 0, 0)])).await), [Ok(vec![0])]);
    assert!(bulk.ask(fetch(&[("t", 0, 0)])).await.responses.is_empty());
}
