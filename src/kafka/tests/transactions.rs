//! Transactions: what consumers see, delayed requests and permissions. `tests/kafka/original` compares the error
//! codes with Kafka's.

use super::client::*;
use balsa_access::{Kind, Operation};
use balsa_common::ids::ProducerId;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const READ_COMMITTED: i8 = 1;

/// The holder of the id `tx`, which writes to `t/0`.
#[derive(Clone, Copy)]
pub struct Producer(i64, i16);

fn init() -> InitProducerIdRequest {
    InitProducerIdRequest { transactional_id: Some("tx".into()), transaction_timeout_ms: 60_000, ..Default::default() }
}

fn first_partition() -> Vec<TxnTopic> {
    vec![TxnTopic { name: "t".into(), partitions: vec![0] }]
}

impl Producer {
    /// With an open transaction.
    pub async fn start(client: &mut Client) -> Producer {
        let assigned = client.ask(init()).await;
        assert_eq!(assigned.error_code, NONE);
        let producer = Producer(assigned.producer_id, assigned.producer_epoch);
        producer.begin(client).await;
        producer
    }

    pub async fn begin(self, client: &mut Client) {
        let (Producer(producer_id, producer_epoch), topics) = (self, first_partition());
        let add = AddPartitionsToTxnRequest { transactional_id: "tx".into(), producer_id, producer_epoch, topics };
        assert_eq!(codes(&client.ask(add).await.topics), [("t", 0, NONE)]);
    }

    /// The first batch, which has two records.
    pub fn produce(self) -> ProduceRequest {
        let batch = balsa_batch::in_transaction(&small(2), (ProducerId(self.0 as u64), self.1 as u16), 0);
        ProduceRequest { transactional_id: Some("tx".into()), ..produce([("t", 0, batch)]) }
    }

    fn add_offsets(self) -> AddOffsetsToTxnRequest {
        let Producer(producer_id, producer_epoch) = self;
        AddOffsetsToTxnRequest { transactional_id: "tx".into(), producer_id, producer_epoch, group_id: "g".into() }
    }

    fn offsets(self) -> TxnOffsetCommitRequest {
        TxnOffsetCommitRequest {
            transactional_id: "tx".into(),
            group_id: "g".into(),
            producer_id: self.0,
            producer_epoch: self.1,
            generation_id: -1,
            topics: vec![TxnOffsetCommitTopic { name: "t".into(), partitions: vec![Default::default()] }],
            ..Default::default()
        }
    }

    pub fn end(self, committed: bool) -> EndTxnRequest {
        EndTxnRequest { transactional_id: "tx".into(), producer_id: self.0, producer_epoch: self.1, committed }
    }

    pub fn marker(self, transaction_result: bool) -> WriteTxnMarkersRequest {
        let (Producer(producer_id, producer_epoch), topics) = (self, first_partition());
        let marker = TxnMarker { producer_id, producer_epoch, transaction_result, topics, ..Default::default() };
        WriteTxnMarkersRequest { markers: vec![marker] }
    }
}

pub async fn in_transaction() -> (ServingNode, Client, Producer) {
    let node = ServingNode::among(1).await;
    let _ = (node.topic("t", 1, 1), node.coordinate());
    let mut client = Client::of(&node);
    let producer = Producer::start(&mut client).await;
    (node, client, producer)
}

async fn negotiated(node: &ServingNode, version: i16) -> Client {
    let mut client = Client::of(node);
    client.send_in(version, ApiVersionsRequest::default()).await;
    client.receive_bytes().await;
    client
}

async fn fetch_committed(client: &mut Client) -> FetchedPartition {
    let request = FetchRequest { isolation_level: READ_COMMITTED, max_wait_ms: 0, ..fetch(&[("t", 0, 0)]) };
    client.ask(request).await.responses.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn a_consumer_of_committed_records_stops_at_an_open_transaction_and_learns_of_its_abort() {
    let (_node, mut client, producer) = in_transaction().await;
    assert_eq!(produced(&client.ask(producer.produce()).await), [("t", 0, NONE, 0)]);
    let open = fetch_committed(&mut client).await;
    assert_eq!((open.last_stable_offset, open.high_watermark, open.records.0.concat().len()), (0, 2, 0));
    for (isolation_level, expected) in [(0, [2, 0]), (READ_COMMITTED, [0, -1])] {
        let request = ListOffsetsRequest { isolation_level, ..list_offsets(&[("t", 0, -1), ("t", 0, 0)]) };
        let listed = client.ask(request).await.topics.remove(0).partitions;
        assert_eq!([listed[0].offset, listed[1].offset], expected);
    }

    assert_eq!(client.ask(producer.end(false)).await.error_code, NONE);
    let aborted = fetch_committed(&mut client).await;
    assert_eq!(aborted.last_stable_offset, 3);
    assert_eq!(
        aborted.aborted_transactions,
        Some(vec![AbortedTransaction { producer_id: producer.0, first_offset: 0 }])
    );
}

#[tokio::test]
async fn a_delayed_end_does_not_reach_the_next_transaction() {
    let (node, mut abandoned, producer) = in_transaction().await;
    let (mut unanswered, mut live) = (Client::of(&node), negotiated(&node, 3).await);
    assert_eq!(live.ask(producer.end(true)).await.error_code, NONE);
    producer.begin(&mut live).await;

    assert_eq!(unanswered.ask(producer.end(true)).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(abandoned.ask(producer.end(true)).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    abandoned.send(producer.end(true)).await;
    assert_eq!(abandoned.end().await, "", "it closes without an error for the log");
    assert_eq!(live.ask(producer.end(false)).await.error_code, NONE, "the transaction was still open");
}

#[tokio::test]
async fn only_kafkajs_may_use_a_connection_that_another_has_overtaken() {
    let (node, mut client, producer) = in_transaction().await;
    let (librdkafka, kafkajs) = (negotiated(&node, 3).await, negotiated(&node, 2).await);
    for (mut other, code) in [(librdkafka, COORDINATOR_LOAD_IN_PROGRESS), (kafkajs, NONE), (Client::of(&node), NONE)] {
        producer.begin(&mut client).await;
        assert_eq!(other.ask_in(1, producer.end(true)).await.error_code, code);
        client = negotiated(&node, 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_librdkafka_is_disconnected_and_only_if_its_offsets_do_not_follow() {
    for (software, next, is_closed) in [
        ("librdkafka", "nothing", true),
        ("librdkafka", "partitions", true),
        ("librdkafka", "offsets", false),
        ("librdkafka", "abort", false),
        ("apache-kafka-java", "nothing", false),
    ] {
        let node = ServingNode::among(1).await;
        let _ = (node.topic("t", 1, 1), node.coordinate());
        let mut client = Client::named(&node, software).await;
        let producer = Producer::start(&mut client).await;
        assert_eq!(client.ask(producer.add_offsets()).await.error_code, NONE);
        match next {
            "partitions" => producer.begin(&mut client).await,
            "offsets" => {
                let response = Client::named(&node, software).await.ask(producer.offsets()).await;
                assert_eq!(codes(&response.topics), [("t", 0, NONE)]);
            }
            "abort" => assert_eq!(client.ask(producer.end(false)).await.error_code, NONE),
            _ => {}
        }
        let closed = tokio::time::timeout(Duration::from_secs(10), client.stream.read_u8()).await;
        assert_eq!(closed.is_ok(), is_closed, "{software} sends {next}");
    }
}

#[tokio::test]
async fn a_marker_from_an_operator_can_only_abort_and_fences_the_producer() {
    let (_node, mut client, producer) = in_transaction().await;
    for (marker, code) in [
        (producer.marker(true), INVALID_REQUEST),
        (Producer(producer.0, 7).marker(false), INVALID_PRODUCER_EPOCH),
        (Producer(producer.0 + 1, 0).marker(false), INVALID_TXN_STATE),
        (producer.marker(false), NONE),
        (producer.marker(false), NONE),
    ] {
        assert_eq!(codes(&client.ask(marker).await.markers[0].topics), [("t", 0, code)]);
    }
    assert_eq!(client.ask(producer.end(true)).await.error_code, PRODUCER_FENCED);
}

#[tokio::test]
async fn permissions_on_topics_do_not_cover_a_transactional_id() {
    let (node, _, producer) = in_transaction().await;
    let mut ann = Client::who_may(&node, &[(Operation::All, Kind::Topic, "t")]);
    assert_eq!(ann.ask(init()).await.error_code, TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(produced(&ann.ask(producer.produce()).await), [("t", 0, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, -1)]);
}

#[tokio::test]
async fn no_node_lists_transactions_while_the_coordinator_is_unreachable() {
    let node = ServingNode::among(2).await;
    node.give_away(node.coordinate(), 2);
    let mut client = Client::of(&node);
    assert_eq!(client.ask(ListTransactionsRequest::default()).await.error_code, COORDINATOR_LOAD_IN_PROGRESS);
    node.reach(&[2]);
    assert_eq!(client.ask(ListTransactionsRequest::default()).await, ListTransactionsResponse::default());
}
