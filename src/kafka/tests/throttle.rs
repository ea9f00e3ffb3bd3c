//! Quotas of one byte a second: the first request causes a debt that outlasts the test.

use super::client::*;
use crate::KafkaOptions;
use balsa_common::limits::APPENDS_HELD_BYTES_MAX;
use balsa_server::arrival::{Port, Proof};
use balsa_server::hop::A_NODE;
use balsa_state::catalog::{QuotaEntity, QuotaKind, QuotaName};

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
    assert!(node.service.memory().room_for(APPENDS_HELD_BYTES_MAX).await.is_ok());

    let mut peer = Client::at(Port::Nodes, &node, KafkaOptions::default(), Proof::Plain);
    peer.send_bytes(A_NODE).await;
    assert_eq!(peer.ask(request()).await.throttle_time_ms, 0, "the node that forwards it has charged it");

    set(&node, QuotaKind::Produce, None).await;
    assert_eq!(second.receive::<ProduceRequest>().await.responses[0].partitions[0].base_offset, 3);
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
