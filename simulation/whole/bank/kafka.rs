//! A transactional producer of Kafka's classic protocol, which keeps its epoch from one transaction to the next.
//!
//! Some requests are held back with their connection, and repeated on another. They arrive during a later transaction,
//! up to a whole run late (KAFKA-17754).

use super::super::clients::kafka::connection::Connection;
use super::super::clients::kafka::fields::Request;
use super::super::clients::kafka::{producer, to_coordinator, to_leader, to_transaction_coordinator};
use super::super::clients::{Client, Log};
use super::super::compacted::batches;
use super::name_of;
use super::raw::TRANSACTIONAL;
use super::tellers::{Producer, TIMEOUT_MS, TRIES};
use balsa::batch::{BatchBuilder, HEADER_LEN};
use balsa::ids::ProducerId;
use balsa::kafka::messages::*;
use balsa::kafka::{apis, errors};
use futures::future::BoxFuture;
use rand::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A node may take a client of version 1 for kafkajs, whose requests never count as late.
const VERSION_MIN: i16 = 2;
const FATAL: [i16; 4] = [
    errors::INVALID_PRODUCER_EPOCH,
    errors::INVALID_PRODUCER_ID_MAPPING,
    errors::INVALID_TXN_STATE,
    errors::PRODUCER_FENCED,
];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Broker {
    Coordinator,
    /// librdkafka sends offsets on a connection of their own.
    GroupCoordinator,
    Leader(String, u32),
}

#[derive(Default)]
pub struct KafkaProducer {
    /// The producer id and the epoch.
    identity: Option<(i64, i16)>,
    /// The last transaction has ended, and all its requests were acknowledged.
    is_clean: bool,
    /// By Raft group.
    sequences: BTreeMap<u64, u32>,
    added: BTreeSet<u64>,
    connections: BTreeMap<Broker, Connection>,
    /// Each sends a request that was held back.
    late: Vec<BoxFuture<'static, ()>>,
}

impl KafkaProducer {
    async fn ask<R: Request + Clone + Send + 'static>(
        &mut self,
        client: &mut Client,
        broker: Broker,
        request: R,
        code_of: fn(&R::Response) -> i16,
    ) -> Option<R::Response> {
        if !self.late.is_empty() && client.rng.gen_bool(0.15) {
            client.began("operation.late-request", &[]);
            self.late.swap_remove(client.rng.gen_range(0..self.late.len())).await;
        }
        for _ in 0..TRIES {
            let Some(mut connection) = self.connect(client, &broker).await else {
                client.pause().await;
                continue;
            };
            if self.identity.is_some() && client.rng.gen_bool(if R::KEY == apis::END_TXN { 0.35 } else { 0.1 }) {
                let request = request.clone();
                self.late.push(Box::pin(async move { drop(connection.ask_from(VERSION_MIN, &request).await) }));
                continue;
            }
            let Some(response) = connection.ask_from(VERSION_MIN, &request).await else { continue };
            let code = code_of(&response);
            client.told(&[code as u64], || format!("request {} as {:?}: error {code}", R::KEY, self.identity));
            if [errors::NONE, errors::COORDINATOR_LOAD_IN_PROGRESS, errors::CONCURRENT_TRANSACTIONS].contains(&code) {
                self.connections.insert(broker.clone(), connection);
            }
            match code {
                errors::NONE => return Some(response),
                code if FATAL.contains(&code) => return None,
                _ => client.pause().await,
            }
        }
        None
    }

    async fn connect(&mut self, client: &mut Client, broker: &Broker) -> Option<Connection> {
        if let Some(connection) = self.connections.remove(broker) {
            return Some(connection);
        }
        let name = name_of(client.id);
        let mut connection = match broker {
            Broker::Coordinator => to_transaction_coordinator(client, &name).await?,
            Broker::GroupCoordinator => to_coordinator(client, &name).await?,
            Broker::Leader(topic, partition) => return to_leader(client, topic, *partition).await,
        };
        // Not every client begins with this.
        if client.rng.gen_bool(0.7) {
            connection.ask(&ApiVersionsRequest::default()).await?;
        }
        Some(connection)
    }
}

impl Producer for KafkaProducer {
    fn successor(&self) -> KafkaProducer {
        KafkaProducer::default()
    }

    async fn begin(&mut self, client: &mut Client) -> Option<()> {
        self.added.clear();
        if std::mem::take(&mut self.is_clean) {
            return Some(());
        }
        let (producer_id, producer_epoch) = self.identity.take().filter(|_| client.rng.gen()).unwrap_or((-1, -1));
        let (transactional_id, transaction_timeout_ms) = (Some(name_of(client.id)), TIMEOUT_MS as i32);
        let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms, producer_id, producer_epoch };
        let response = self.ask(client, Broker::Coordinator, request, |it| it.error_code).await?;
        self.identity = Some((response.producer_id, response.producer_epoch));
        self.sequences.clear();
        Some(())
    }

    async fn append(&mut self, client: &mut Client, log: &Log, mut record: BatchBuilder) -> Option<u64> {
        let ((producer_id, producer_epoch), name) = (self.identity?, name_of(client.id));
        if self.added.insert(log.group) {
            let topics = vec![TxnTopic { name: log.topic.clone(), partitions: vec![log.partition as i32] }];
            let request =
                AddPartitionsToTxnRequest { transactional_id: name.clone(), producer_id, producer_epoch, topics };
            self.ask(client, Broker::Coordinator, request, |it| it.topics[0].partitions[0].error_code).await?;
        }
        let sequence = self.sequences.entry(log.group).or_default();
        record.producer(ProducerId(producer_id as u64), producer_epoch as u16, *sequence);
        *sequence += 1;
        let plain = record.build();
        let batch = batches::with_attributes(&plain, TRANSACTIONAL, &plain[HEADER_LEN..]);
        let topics = vec![producer::part(&log.topic, log.partition, &batch)];
        let request = ProduceRequest { transactional_id: Some(name), acks: -1, timeout_ms: 3_000, topics };
        let leader = Broker::Leader(log.topic.clone(), log.partition);
        let response = self.ask(client, leader, request, |it| it.responses[0].partitions[0].error_code).await?;
        u64::try_from(response.responses[0].partitions[0].base_offset).ok()
    }

    async fn send_offset(&mut self, client: &mut Client, log: &Log, offset: u64) -> Option<()> {
        let ((producer_id, producer_epoch), name) = (self.identity?, name_of(client.id));
        let request = AddOffsetsToTxnRequest {
            transactional_id: name.clone(),
            producer_id,
            producer_epoch,
            group_id: name.clone(),
        };
        self.ask(client, Broker::Coordinator, request, |it| it.error_code).await?;
        let request = |committed_offset| {
            let partition = TxnOffsetCommitPartition {
                partition_index: log.partition as i32,
                committed_offset,
                committed_leader_epoch: 1,
                committed_metadata: Some("paid".into()),
            };
            let topics = vec![TxnOffsetCommitTopic { name: log.topic.clone(), partitions: vec![partition] }];
            let (transactional_id, group_id) = (name.clone(), name.clone());
            TxnOffsetCommitRequest {
                transactional_id,
                group_id,
                producer_id,
                producer_epoch,
                topics,
                ..Default::default()
            }
        };
        let own = request(offset as i64);
        self.ask(client, Broker::GroupCoordinator, own, |it| it.topics[0].partitions[0].error_code).await?;
        // The group has no members, so the offset of one must not count (KIP-447).
        if client.rng.gen_bool(0.1) {
            let (member_id, group_instance_id) = ("gone".to_owned(), Some("gone".to_owned()));
            let request = TxnOffsetCommitRequest { generation_id: 1, member_id, group_instance_id, ..request(0) };
            self.connections.get_mut(&Broker::GroupCoordinator)?.ask_from(3, &request).await?;
        }
        Some(())
    }

    async fn end(&mut self, client: &mut Client, committed: bool) -> Option<()> {
        let (producer_id, producer_epoch) = self.identity?;
        let request = EndTxnRequest { transactional_id: name_of(client.id), producer_id, producer_epoch, committed };
        self.ask(client, Broker::Coordinator, request, |it| it.error_code).await?;
        self.is_clean = true;
        Some(())
    }
}
