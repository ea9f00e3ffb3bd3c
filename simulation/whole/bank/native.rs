//! A transactional producer of `balsa.v1`. It sends each attempt to any node, and some once more during a later transaction.

use super::super::clients::by_hand::ask;
use super::super::clients::fields::sent;
use super::super::clients::{stubs, Client, Log};
use super::name_of;
use super::tellers::{Producer, TRIES};
use balsa::batch::BatchBuilder;
use balsa::common::wire;
use futures::future::BoxFuture;
use rand::seq::SliceRandom;
use rand::Rng;
use std::collections::BTreeMap;
use std::future::Future;
use tonic::{Code, Response, Status};

pub struct NativeProducer {
    pub machines: Vec<u32>,
    timeout_ms: u32,
    handle: Option<wire::TransactionHandle>,
    /// By the Raft group of each partition that was added.
    sequences: BTreeMap<u64, u32>,
    /// Each sends a copy of an earlier request.
    late: Vec<BoxFuture<'static, ()>>,
}

macro_rules! call {
    ($producer:ident, $client:ident, $method:ident($request:expr)) => {
        $producer.ask($client, sent($request), |machine, request| async move {
            stubs::transactions(machine).$method(request).await
        })
    };
}

impl NativeProducer {
    pub fn new(machines: Vec<u32>, timeout_ms: u32) -> NativeProducer {
        NativeProducer { machines, timeout_ms, handle: None, sequences: BTreeMap::new(), late: Vec::new() }
    }

    async fn ask<R: Clone, T, F>(&mut self, client: &mut Client, request: R, send: fn(u32, R) -> F) -> Option<T>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        if !self.late.is_empty() && !client.stopped() && client.rng.gen_bool(0.1) {
            client.began("operation.late-request", &[]);
            let late = self.late.swap_remove(client.rng.gen_range(0..self.late.len()));
            let _ = madsim::time::timeout(client.wait_max(), late).await;
        }
        for _ in 0..TRIES {
            let machine = *self.machines.choose(&mut client.rng)?;
            if client.rng.gen_bool(0.08) {
                let copy = send(machine, request.clone());
                self.late.push(Box::pin(async move { drop(copy.await) }));
            }
            let status = match ask(client, send(machine, request.clone())).await {
                Ok(response) => return Some(response),
                Err(status) => status,
            };
            client.told(&[status.code() as u64], || format!("as {:?}: {}", self.handle, status.message()));
            if status.code() == Code::FailedPrecondition {
                break;
            }
            client.pause().await;
        }
        None
    }
}

impl Producer for NativeProducer {
    fn successor(&self) -> NativeProducer {
        NativeProducer::new(self.machines.clone(), self.timeout_ms)
    }

    async fn begin(&mut self, client: &mut Client) -> Option<()> {
        let previous = self.handle.take();
        let id = if previous.is_some() { String::new() } else { name_of(client.id) };
        let request = wire::BeginTransactionRequest { id, timeout_ms: self.timeout_ms, previous };
        self.handle = Some(call!(self, client, begin_transaction(request)).await?);
        self.sequences.clear();
        Some(())
    }

    async fn append(&mut self, client: &mut Client, log: &Log, record: BatchBuilder) -> Option<u64> {
        let (transaction, topic, partition) = (self.handle.clone(), log.topic.clone(), log.partition);
        let sequence = *self.sequences.entry(log.group).and_modify(|sequence| *sequence += 1).or_default();
        if sequence == 0 {
            let partitions = vec![wire::TopicPartition { topic: topic.clone(), partition }];
            let request = wire::AddPartitionsRequest { transaction: transaction.clone(), partitions };
            call!(self, client, add_partitions(request)).await?;
        }
        let request = wire::AddBatchRequest { transaction, topic, partition, batch: record.build(), sequence };
        Some(call!(self, client, add_batch(request)).await?.offset)
    }

    async fn send_offset(&mut self, client: &mut Client, log: &Log, offset: u64) -> Option<()> {
        let offsets = vec![wire::GroupPosition { topic: log.topic.clone(), partition: log.partition, offset }];
        let request =
            wire::AddOffsetsRequest { transaction: self.handle.clone(), consumer_group: name_of(client.id), offsets };
        call!(self, client, add_offsets(request)).await.map(drop)
    }

    async fn end(&mut self, client: &mut Client, commit: bool) -> Option<()> {
        let request = wire::EndTransactionRequest { transaction: self.handle.clone(), commit };
        call!(self, client, end_transaction(request)).await.map(drop)
    }
}
