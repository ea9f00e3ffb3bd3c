//! The services as a third-party client sees them: generated stubs, status codes and details, batches and records.

use super::super::machine::client_address;
use super::fields::sent;
use super::reads::Got;
use super::Log;
use crate::history::Outcome;
use balsa::batch::{self, BatchBuilder, Record, RecordRef};
use balsa::common::wire;
use balsa::ids::{ProducerId, TimestampMs};
use bytes::Bytes;
use madsim::time::timeout;
use prost::Message;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use wire::access_client::AccessClient;
use wire::cluster_client::ClusterClient;
use wire::consumers_client::ConsumersClient;
use wire::etcd::etcdserverpb::{kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient};
use wire::log_client::LogClient;
use wire::nodes_client::NodesClient;
use wire::producers_client::ProducersClient;
use wire::queues_client::QueuesClient;
use wire::read_request::From;
use wire::records_client::RecordsClient;
use wire::topics_client::TopicsClient;
use wire::transactions_client::TransactionsClient;

pub fn channel(node: u32) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{}", client_address(node)));
    endpoint.expect("an address is an address").connect_lazy()
}

pub fn log(node: u32) -> LogClient<Channel> {
    LogClient::new(channel(node))
}

pub fn producers(node: u32) -> ProducersClient<Channel> {
    ProducersClient::new(channel(node))
}

pub fn records(node: u32) -> RecordsClient<Channel> {
    RecordsClient::new(channel(node))
}

pub fn topics(node: u32) -> TopicsClient<Channel> {
    TopicsClient::new(channel(node))
}

pub fn nodes(node: u32) -> NodesClient<Channel> {
    NodesClient::new(channel(node))
}

pub fn consumers(node: u32) -> ConsumersClient<Channel> {
    ConsumersClient::new(channel(node))
}

pub fn transactions(node: u32) -> TransactionsClient<Channel> {
    TransactionsClient::new(channel(node))
}

pub fn queues(node: u32) -> QueuesClient<Channel> {
    QueuesClient::new(channel(node))
}

pub fn cluster(node: u32) -> ClusterClient<Channel> {
    ClusterClient::new(channel(node))
}

pub fn keys(node: u32) -> KvClient<Channel> {
    KvClient::new(channel(node))
}

pub fn leases(node: u32) -> LeaseClient<Channel> {
    LeaseClient::new(channel(node))
}

pub fn watches(node: u32) -> WatchClient<Channel> {
    WatchClient::new(channel(node))
}

pub fn access(node: u32) -> AccessClient<Channel> {
    AccessClient::new(channel(node))
}

/// What is asked of a read, beside its log.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub from: From,
    pub stale: bool,
    pub follow: bool,
    pub count_max: Option<u64>,
    pub bytes_max: u32,
}

impl Wanted {
    /// All up to the tail.
    pub fn all(from: From, stale: bool) -> Wanted {
        Wanted { from, stale, follow: false, count_max: None, bytes_max: 0 }
    }
}

/// Reads through a node until it ends; also what came before it broke.
pub async fn read(log: &Log, node: u32, wanted: Wanted, wait_max: Duration) -> Got {
    let Wanted { from, stale, follow, count_max, bytes_max } = wanted;
    let asked = match from {
        From::Offset(offset) => offset,
        _ => 0,
    };
    let (topic, partition, from) = (log.topic.clone(), log.partition, Some(from));
    let accepts_large_batches = bytes_max % 2 == 1;
    let request = sent(wire::ReadRequest {
        topic,
        partition,
        from,
        stale,
        follow,
        count_max,
        bytes_max,
        accepts_large_batches,
        ..Default::default()
    });
    let mut got =
        Got { records: Vec::new(), in_last_batch: 0, stamps: Vec::new(), tail: None, largest: None, ended: Ok(()) };
    let reading = async {
        let mut stream = self::log(node).read(request).await?.into_inner();
        while let Some(answer) = stream.message().await? {
            got.tail.get_or_insert(answer.tail);
            let bytes = answer.batches.iter().map(|batch| batch.batch.len() as u64).sum();
            got.largest = got.largest.max(Some(bytes).filter(|_| answer.batches.len() > 1));
            for batch in answer.batches {
                let known = got.records.len();
                got.records.extend(payloads(&batch.batch).into_iter().filter(|(offset, _)| *offset >= asked));
                got.in_last_batch = (got.records.len() - known) as u64;
                got.stamps.extend(got.records.get(known).map(|(offset, _)| (*offset, batch.timestamp_ms)));
            }
        }
        Ok(())
    };
    let ended = timeout(wait_max, reading).await;
    got.ended = ended.unwrap_or_else(|_| Err(Status::deadline_exceeded("no time left")));
    got
}

/// Whether what was asked for definitely did not happen.
pub fn outcome<T>(status: &Status) -> Outcome<T> {
    match detail(status).map(|detail| detail.outcome()) {
        Some(wire::Outcome::DidNotHappen) => Outcome::Failed,
        Some(_) => Outcome::Unknown,
        None => match status.code() {
            Code::InvalidArgument | Code::NotFound | Code::AlreadyExists | Code::FailedPrecondition => Outcome::Failed,
            _ => Outcome::Unknown,
        },
    }
}

pub fn detail(status: &Status) -> Option<wire::ErrorDetail> {
    let rpc = wire::RpcStatus::decode(status.details()).ok()?;
    let detail = rpc.details.iter().find(|detail| detail.type_url.ends_with("ErrorDetail"))?;
    wire::ErrorDetail::decode(detail.value.clone()).ok()
}

/// A batch whose records carry `payload` and the numbers after it.
pub fn batch(payload: u64, count: u32, record_bytes: usize, session: Option<(u64, u16, u32)>) -> Bytes {
    let mut builder = BatchBuilder::new();
    if let Some((producer, epoch, sequence)) = session {
        builder.producer(ProducerId(producer), epoch, sequence);
    }
    for number in payload..payload + u64::from(count) {
        let value = value(number, record_bytes);
        let record = RecordRef { value: Some(&value), timestamp: TimestampMs(number), ..RecordRef::default() };
        builder.push(record).expect("the record is within the limits");
    }
    builder.build()
}

/// A record's value: its number, and bytes that follow from it.
pub fn value(payload: u64, record_bytes: usize) -> Vec<u8> {
    let mut value = payload.to_le_bytes().to_vec();
    value.resize(record_bytes.max(8), payload as u8);
    value
}

/// Offsets and payload numbers of a batch as it was read.
pub fn payloads(batch: &Bytes) -> Vec<(u64, u64)> {
    numbered(batch::records(batch))
}

/// The same of its records.
pub fn numbered(records: impl Iterator<Item = Record>) -> Vec<(u64, u64)> {
    records.map(|record| (record.offset.0, number_of(record.value.as_deref()))).collect()
}

/// The payload number that a value carries; one that is none of ours has number zero, which no record carries.
pub fn number_of(value: Option<&[u8]>) -> u64 {
    let Some((number, rest)) = value.and_then(|value| value.split_first_chunk::<8>()) else { return 0 };
    let number = u64::from_le_bytes(*number);
    if rest.iter().all(|byte| *byte == number as u8) {
        number
    } else {
        0
    }
}
