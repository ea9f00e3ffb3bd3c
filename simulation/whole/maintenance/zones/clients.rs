//! A writer for each partition, and a Kafka consumer with `client.rack` for each partition and zone.

use super::super::super::clients::kafka::connection::Connection;
use super::super::super::clients::kafka::done;
use super::super::super::clients::{stubs, Log};
use super::super::super::machine::client_address;
use super::super::Judged;
use super::{zone_of, Scene, ALL_NODES, PARTITIONS, TOPIC, ZONES};
use crate::history::PartitionKey;
use crate::rule::{self, Rule};
use balsa::batch;
use balsa::common::wire::{self, etcd::etcdserverpb::PutRequest, read_request};
use balsa::kafka::errors;
use balsa::kafka::messages::{FetchPartition, FetchRequest, FetchTopic, FetchedPartition};
use bytes::Bytes;
use futures::future::{join, join_all};
use madsim::time::{sleep, timeout};
use std::time::Duration;
use tonic::Status;

/// Short, because a request that was forwarded into a disconnected zone gets no response.
const WRITE_TIMEOUT: Duration = Duration::from_millis(200);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(50);

/// A Raft group to write to.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Partition(u32),
    Catalog,
    Keys,
    Consumers,
}

impl Target {
    pub fn all() -> impl Iterator<Item = Target> {
        (0..PARTITIONS).map(Target::Partition).chain([Target::Catalog, Target::Keys, Target::Consumers])
    }
}

impl Scene<'_> {
    /// Never returns.
    pub async fn run_clients(&self) {
        let writers = (0..PARTITIONS).map(|partition| self.produce(partition));
        let consumers = consumers().map(|(zone, partition)| self.consume(zone, partition));
        join(join_all(writers), join_all(consumers)).await;
    }

    fn expect(&self, rule: Rule, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.cluster.stage.broke(rule, what(), &[]);
        }
    }

    fn note(&self, partition: u32, offset: u64, payload: u64) {
        let known = *self.records.borrow_mut().entry((partition, offset)).or_insert(payload);
        self.expect(rule::ACKNOWLEDGED_STAYS, known == payload, || {
            format!("{TOPIC}/{partition} has {payload} at offset {offset}, and had {known}")
        });
    }

    /// The offset after the last record that was acknowledged or read.
    fn end(&self, partition: u32) -> u64 {
        self.records.borrow().range((partition, 0)..(partition + 1, 0)).next_back().map_or(0, |(key, _)| key.1 + 1)
    }

    async fn send(&self, target: Target, machine: u32) -> Result<(), Status> {
        let payload = self.last_payload.get() + 1;
        self.last_payload.set(payload);
        match target {
            Target::Partition(partition) => {
                let batch = stubs::batch(payload, 1, 8, None);
                let request = wire::AppendRequest { topic: TOPIC.into(), partition, batch, ..Default::default() };
                let receipt = stubs::log(machine).append(request).await?.into_inner();
                self.note(partition, receipt.offset, payload);
            }
            Target::Catalog => {
                let value = Some((20_000 + payload).to_string());
                let changes = vec![wire::GroupSetting { name: "share.record.lock.duration.ms".into(), value }];
                stubs::queues(machine).configure(wire::ConfigureRequest { group: "unused".into(), changes }).await?;
            }
            Target::Keys => {
                stubs::keys(machine).put(PutRequest { key: "key".into(), ..PutRequest::default() }).await?;
            }
            Target::Consumers => {
                let positions = vec![wire::GroupPosition { topic: TOPIC.into(), partition: 0, offset: payload }];
                let request = wire::SetPositionsRequest { name: "readers".into(), positions, is_share_group: None };
                stubs::consumers(machine).set_positions(request).await?;
            }
        }
        Ok(())
    }

    pub async fn write(&self, target: Target, node: u32) -> Result<(), String> {
        let response = timeout(WRITE_TIMEOUT, self.send(target, self.cluster.machine(node).id)).await;
        response.map_err(|_| "no response".to_owned())?.map_err(|status| status.message().to_owned())
    }

    pub async fn write_until_done(&self, target: Target, node: u32) {
        while let Err(why) = self.write(target, node).await {
            self.cluster.stage.event(0, "told", &[node.into()], || format!("{target:?} through node {node}: {why}"));
            sleep(RETRY).await;
        }
    }

    async fn produce(&self, partition: u32) {
        loop {
            sleep(Duration::from_millis(self.draw(50..=900).into())).await;
            if self.write(Target::Partition(partition), self.draw(ALL_NODES)).await.is_ok() {
                let _ = timeout(WRITE_TIMEOUT, self.fetch_at_end(partition, self.draw(ALL_NODES))).await;
            }
        }
    }

    pub async fn connect(&self, node: u32) -> Option<Connection> {
        Connection::to(client_address(self.cluster.machine(node).id), READ_TIMEOUT).await
    }

    /// Acts as a consumer that has read everything elsewhere, and so may be ahead of this node.
    pub async fn fetch_at_end(&self, partition: u32, node: u32) {
        if let Some(mut at) = self.connect(node).await {
            self.fetch(&mut at, zone_of(node), partition, self.end(partition)).await;
        }
    }

    async fn fetch(&self, at: &mut Connection, zone: usize, partition: u32, offset: u64) -> Option<FetchedPartition> {
        let (fetch_offset, max_bytes) = (offset as i64, 4_000);
        let wanted = FetchPartition {
            partition: partition as i32,
            fetch_offset,
            partition_max_bytes: max_bytes,
            ..Default::default()
        };
        let (topics, rack_id) =
            (vec![FetchTopic { topic: TOPIC.into(), partitions: vec![wanted] }], ZONES[zone].to_owned());
        let request = FetchRequest { max_wait_ms: 500, min_bytes: 1, max_bytes, topics, rack_id, ..Default::default() };
        let fetched = at.ask(&request).await?.responses.pop()?.partitions.pop()?;
        let (code, replica) = (fetched.error_code, fetched.preferred_read_replica);
        let what =
            || format!("{TOPIC}/{partition} at {offset} from zone {}: error {code}, replica {replica}", ZONES[zone]);
        self.cluster.stage.event(0, "told", &[offset, code as u64], what);
        self.expect(rule::READER_GOES_ON, code != errors::OFFSET_OUT_OF_RANGE, what);
        self.expect(rule::RACK_READS, replica < 0 || zone_of(replica as u32) == zone, what);
        done(code).map(|()| fetched)
    }

    /// Like Kafka's consumers, it returns to the leader only after an error.
    async fn consume(&self, zone: usize, partition: u32) {
        let mut preferred: Option<u32> = None;
        loop {
            sleep(RETRY).await;
            if let Some(node) = preferred.or(self.leader(TOPIC, partition)) {
                preferred = self.consume_from(node, zone, partition).await;
            }
        }
    }

    fn next_offset(&self, zone: usize, partition: u32) -> u64 {
        self.consumed.borrow().get(&(zone, partition)).copied().unwrap_or(0)
    }

    /// Reads until an error, or until the node names another replica.
    async fn consume_from(&self, node: u32, zone: usize, partition: u32) -> Option<u32> {
        let mut at = self.connect(node).await?;
        loop {
            let from = self.next_offset(zone, partition);
            let fetched = self.fetch(&mut at, zone, partition, from).await?;
            if let Ok(replica) = u32::try_from(fetched.preferred_read_replica) {
                return Some(replica);
            }
            let batches = Bytes::from(fetched.records.0.concat());
            let batches = batch::split(&batches).filter(|batch| !batch.is_empty());
            let records = Vec::from_iter(batches.flat_map(|batch| stubs::payloads(&batch)));
            let is_follower = self.leader(TOPIC, partition) != Some(node) && zone_of(node) == zone;
            for (due, (offset, payload)) in (from..).zip(records.into_iter().filter(|record| record.0 >= from)) {
                self.expect(rule::READER_GOES_ON, offset == due, || {
                    format!("node {node} skips {due} of {TOPIC}/{partition}")
                });
                self.note(partition, offset, payload);
                self.consumed.borrow_mut().insert((zone, partition), offset + 1);
                self.follower_reads.set(self.follower_reads.get() + u64::from(is_follower));
            }
            sleep(RETRY).await;
        }
    }

    pub async fn consumers_catch_up(&self) -> Judged {
        for (zone, partition) in consumers() {
            let end = self.end(partition);
            let has_read = async || {
                let next = self.next_offset(zone, partition);
                (next >= end).then_some(()).ok_or_else(|| format!("it is at {next}"))
            };
            let what = format!("the consumer in zone {} reads {TOPIC}/{partition} up to {end}", ZONES[zone]);
            self.cluster.until(rule::RACK_READS, &what, has_read).await?;
        }
        Ok(())
    }

    /// Every voter must have every record that was acknowledged or read.
    pub async fn check_replicas(&self) -> Judged {
        for partition in 0..PARTITIONS {
            let read = async || self.read_voters(partition).await;
            self.cluster.until(rule::ACKNOWLEDGED_STAYS, &format!("{TOPIC}/{partition} is complete"), read).await?;
        }
        Ok(())
    }

    async fn read_voters(&self, partition: u32) -> Result<(), String> {
        let log = Log { topic: TOPIC.into(), partition, group: 0, key: PartitionKey { topic: 0, partition: 0 } };
        for node in self.voters(partition) {
            let wanted = stubs::Wanted::all(read_request::From::Offset(0), true);
            let got = stubs::read(&log, self.cluster.machine(node.0).id, wanted, READ_TIMEOUT).await;
            got.records.iter().for_each(|(offset, payload)| self.note(partition, *offset, *payload));
            if got.records.len() as u64 != self.end(partition) {
                return Err(format!("node {node} has {} records of {}", got.records.len(), self.end(partition)));
            }
        }
        Ok(())
    }
}

/// The zone and partition of each.
fn consumers() -> impl Iterator<Item = (usize, u32)> {
    (0..ZONES.len()).flat_map(|zone| (0..PARTITIONS).map(move |partition| (zone, partition)))
}
