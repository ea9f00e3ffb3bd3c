//! One round of each kind of client, through one node and without retries.

use super::super::super::clients::kafka::connection::Connection;
use super::super::super::clients::stubs;
use super::super::super::machine::client_address;
use balsa::common::wire::{self, etcd::etcdserverpb as etcd};
use balsa::kafka::messages::{MetadataPartition, MetadataRequest, MetadataRequestTopic};
use futures::{stream, StreamExt};
use std::time::Duration;
use tonic::Status;

pub const TOPIC: &str = "degraded";
pub const PARTITIONS: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Append,
    Read,
    Group,
    Transaction,
    Queue,
    Put,
    Watch,
    Lease,
}

pub const KINDS: [Kind; 8] =
    [Kind::Append, Kind::Read, Kind::Group, Kind::Transaction, Kind::Queue, Kind::Put, Kind::Watch, Kind::Lease];

pub async fn run(kind: Kind, machine: u32, round: u32) -> Result<(), Status> {
    let (name, topic, partition) = (format!("{kind:?}-{machine}"), TOPIC.to_owned(), round % PARTITIONS);
    match kind {
        Kind::Append => append(machine, TOPIC, partition, 20).await,
        Kind::Read => {
            let from = Some(wire::read_request::From::Offset(0));
            let request = wire::ReadRequest { topic, partition, from, count_max: Some(1), ..Default::default() };
            let mut responses = stubs::log(machine).read(request).await?.into_inner();
            responses.message().await?.map(drop).ok_or_else(|| Status::unknown("no record was read"))
        }
        Kind::Group => {
            let positions = vec![wire::GroupPosition { topic, partition, offset: round.into() }];
            let request = wire::SetPositionsRequest { name, positions, is_share_group: None };
            stubs::consumers(machine).set_positions(request).await.map(drop)
        }
        Kind::Transaction => transact(machine, name, partition).await,
        Kind::Queue => take_job(machine, name, partition).await,
        Kind::Put => put(machine, name, 0).await.map(drop),
        Kind::Watch => watch(machine, name).await,
        Kind::Lease => renew(machine, name).await,
    }
}

pub async fn append(machine: u32, topic: &str, partition: u32, bytes: usize) -> Result<(), Status> {
    let batch = stubs::batch(1, 1, bytes, None);
    let request = wire::AppendRequest { topic: topic.into(), partition, batch, ..Default::default() };
    stubs::log(machine).append(request).await.map(drop)
}

/// The next one under the same name cannot begin until this one has ended in its partition.
async fn transact(machine: u32, id: String, partition: u32) -> Result<(), Status> {
    let (mut stub, topic) = (stubs::transactions(machine), "transactions".to_owned());
    let begin = wire::BeginTransactionRequest { id, timeout_ms: 60_000, previous: None };
    let transaction = Some(stub.begin_transaction(begin).await?.into_inner());
    let partitions = vec![wire::TopicPartition { topic: topic.clone(), partition }];
    stub.add_partitions(wire::AddPartitionsRequest { transaction: transaction.clone(), partitions }).await?;
    let batch = stubs::batch(1, 1, 20, None);
    stub.add_batch(wire::AddBatchRequest { transaction: transaction.clone(), topic, partition, batch, sequence: 0 })
        .await?;
    stub.end_transaction(wire::EndTransactionRequest { transaction, commit: true }).await.map(drop)
}

async fn take_job(machine: u32, group: String, partition: u32) -> Result<(), Status> {
    let (mut stub, topic, partitions) = (stubs::queues(machine), TOPIC.to_owned(), vec![partition]);
    let acquire = wire::AcquireRequest {
        topic: topic.clone(),
        group: group.clone(),
        partitions,
        count_max: 1,
        wait_ms: 5_000,
        ..Default::default()
    };
    let job = stub.acquire(acquire).await?.into_inner().records.pop().ok_or_else(|| Status::unknown("no job came"))?;
    let (lock_token, offsets) = (job.lock_token, vec![job.record.unwrap_or_default().offset]);
    let action = balsa::state::partition::AckType::Accept as i32;
    stub.acknowledge(wire::AcknowledgeRequest {
        topic,
        group,
        partition,
        lock_token,
        offsets,
        action,
        reason: String::new(),
    })
    .await
    .map(drop)
}

async fn put(machine: u32, key: String, lease: i64) -> Result<i64, Status> {
    let response = stubs::keys(machine).put(etcd::PutRequest { key: key.into(), lease, ..Default::default() }).await?;
    Ok(response.into_inner().header.unwrap_or_default().revision)
}

async fn watch(machine: u32, key: String) -> Result<(), Status> {
    let start_revision = put(machine, key.clone(), 0).await?;
    let create = etcd::WatchCreateRequest { key: key.into(), start_revision, ..Default::default() };
    let request = etcd::WatchRequest { request_union: Some(etcd::watch_request::RequestUnion::CreateRequest(create)) };
    let mut responses =
        stubs::watches(machine).watch(stream::iter([request]).chain(stream::pending())).await?.into_inner();
    while responses.message().await?.ok_or_else(|| Status::unknown("the watch ended"))?.events.is_empty() {}
    Ok(())
}

pub async fn grant_lease(machine: u32) -> Result<(), Status> {
    stubs::leases(machine).lease_grant(etcd::LeaseGrantRequest { id: machine.into(), ttl: 20 }).await.map(drop)
}

/// The put fails if the lease has ever expired.
async fn renew(machine: u32, key: String) -> Result<(), Status> {
    let requests = stream::iter([etcd::LeaseKeepAliveRequest { id: machine.into() }]).chain(stream::pending());
    stubs::leases(machine).lease_keep_alive(requests).await?.into_inner().message().await?;
    put(machine, key, machine.into()).await.map(drop)
}

/// Asks twice on one connection, as a Kafka client that waits for a leader does. `None` if the node sends it away.
pub async fn kafka_metadata(machine: u32) -> Option<Vec<MetadataPartition>> {
    let topics = Some(vec![MetadataRequestTopic { name: Some(TOPIC.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, ..Default::default() };
    let mut connection = Connection::to(client_address(machine), Duration::from_secs(30)).await?;
    connection.ask(&request).await?;
    madsim::time::sleep(Duration::from_secs(2)).await;
    Some(connection.ask(&request).await?.topics.pop()?.partitions)
}
