//! A client of Kafka's protocol, connected to a stub node through memory.

use crate::apis::{self, Api};
use crate::client_side::Asked;
use crate::codec::Field;
use crate::connection::{read_whole, write_parts};
use crate::{Kafka, KafkaOptions};
use balsa_access::{Kind, Operation};
use balsa_budget::Port;
use balsa_server::arrival::{Arrival, Proof};
use balsa_server::rpc::Entrance;
use bytes::Bytes;
use futures::FutureExt;
use std::future::Future;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::task::JoinHandle;

pub use crate::errors::*;
pub use crate::messages::*;
pub use balsa_server::stub::callers::right;
pub use balsa_server::stub::serving::*;
pub use balsa_server::stub::{at_once, settle};

pub const CATALOG: balsa_common::ids::GroupId = balsa_common::ids::GroupId::CATALOG;
/// Longer than a test waits for an answer.
pub const LONG_WAIT_MS: i32 = 60_000;
const PATIENCE: Duration = Duration::from_secs(45);

pub trait Request: Field {
    const KEY: i16;
    type Response: Field;
}

macro_rules! requests {
    ($($key:ident $request:ident $response:ident,)*) => { $(
        impl Request for $request {
            const KEY: i16 = apis::$key;
            type Response = $response;
        }
    )* };
}

requests! {
    PRODUCE ProduceRequest ProduceResponse,
    FETCH FetchRequest FetchResponse,
    LIST_OFFSETS ListOffsetsRequest ListOffsetsResponse,
    METADATA MetadataRequest MetadataResponse,
    OFFSET_COMMIT OffsetCommitRequest OffsetCommitResponse,
    OFFSET_FETCH OffsetFetchRequest OffsetFetchResponse,
    FIND_COORDINATOR FindCoordinatorRequest FindCoordinatorResponse,
    JOIN_GROUP JoinGroupRequest JoinGroupResponse,
    HEARTBEAT HeartbeatRequest HeartbeatResponse,
    LEAVE_GROUP LeaveGroupRequest LeaveGroupResponse,
    SYNC_GROUP SyncGroupRequest SyncGroupResponse,
    DESCRIBE_GROUPS DescribeGroupsRequest DescribeGroupsResponse,
    LIST_GROUPS ListGroupsRequest ListGroupsResponse,
    SASL_HANDSHAKE SaslHandshakeRequest SaslHandshakeResponse,
    API_VERSIONS ApiVersionsRequest ApiVersionsResponse,
    CREATE_TOPICS CreateTopicsRequest CreateTopicsResponse,
    DELETE_TOPICS DeleteTopicsRequest DeleteTopicsResponse,
    DELETE_RECORDS DeleteRecordsRequest DeleteRecordsResponse,
    INIT_PRODUCER_ID InitProducerIdRequest InitProducerIdResponse,
    OFFSET_FOR_LEADER_EPOCH EpochEndsRequest EpochEndsResponse,
    DESCRIBE_ACLS AclFilter DescribeAclsResponse,
    CREATE_ACLS CreateAclsRequest CreateAclsResponse,
    DELETE_ACLS DeleteAclsRequest DeleteAclsResponse,
    DESCRIBE_CONFIGS DescribeConfigsRequest DescribeConfigsResponse,
    ALTER_CONFIGS AlterConfigsRequest AlterConfigsResponse,
    ALTER_REPLICA_LOG_DIRS AlterLogDirsRequest AlterLogDirsResponse,
    DESCRIBE_LOG_DIRS DescribeLogDirsRequest DescribeLogDirsResponse,
    ELECT_LEADERS ElectLeadersRequest ElectLeadersResponse,
    ALTER_PARTITION_REASSIGNMENTS AlterReassignmentsRequest AlterReassignmentsResponse,
    LIST_PARTITION_REASSIGNMENTS ListReassignmentsRequest ListReassignmentsResponse,
    DESCRIBE_QUORUM DescribeQuorumRequest DescribeQuorumResponse,
    SASL_AUTHENTICATE SaslAuthenticateRequest SaslAuthenticateResponse,
    CREATE_PARTITIONS CreatePartitionsRequest CreatePartitionsResponse,
    DELETE_GROUPS DeleteGroupsRequest DeleteGroupsResponse,
    INCREMENTAL_ALTER_CONFIGS IncrementalAlterConfigsRequest AlterConfigsResponse,
    OFFSET_DELETE OffsetDeleteRequest OffsetDeleteResponse,
    DESCRIBE_CLIENT_QUOTAS DescribeQuotasRequest DescribeQuotasResponse,
    ALTER_CLIENT_QUOTAS AlterQuotasRequest AlterQuotasResponse,
    DESCRIBE_USER_SCRAM_CREDENTIALS DescribeCredentialsRequest DescribeCredentialsResponse,
    ALTER_USER_SCRAM_CREDENTIALS AlterCredentialsRequest AlterCredentialsResponse,
    DESCRIBE_CLUSTER DescribeClusterRequest DescribeClusterResponse,
    ADD_PARTITIONS_TO_TXN AddPartitionsToTxnRequest AddPartitionsToTxnResponse,
    ADD_OFFSETS_TO_TXN AddOffsetsToTxnRequest AddOffsetsToTxnResponse,
    END_TXN EndTxnRequest EndTxnResponse,
    WRITE_TXN_MARKERS WriteTxnMarkersRequest WriteTxnMarkersResponse,
    TXN_OFFSET_COMMIT TxnOffsetCommitRequest TxnOffsetCommitResponse,
    DESCRIBE_PRODUCERS DescribeProducersRequest DescribeProducersResponse,
    DESCRIBE_TRANSACTIONS DescribeTransactionsRequest DescribeTransactionsResponse,
    LIST_TRANSACTIONS ListTransactionsRequest ListTransactionsResponse,
    CONSUMER_GROUP_HEARTBEAT ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse,
    CONSUMER_GROUP_DESCRIBE ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse,
    LIST_CONFIG_RESOURCES ListConfigResourcesRequest ListConfigResourcesResponse,
    DESCRIBE_TOPIC_PARTITIONS DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse,
    SHARE_GROUP_HEARTBEAT ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse,
    SHARE_GROUP_DESCRIBE ShareGroupDescribeRequest ShareGroupDescribeResponse,
    SHARE_FETCH ShareFetchRequest ShareFetchResponse,
    SHARE_ACKNOWLEDGE ShareAcknowledgeRequest ShareAcknowledgeResponse,
    DESCRIBE_SHARE_GROUP_OFFSETS DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse,
    ALTER_SHARE_GROUP_OFFSETS AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse,
    DELETE_SHARE_GROUP_OFFSETS DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse,
}

/// It calls itself `tester`, and comes from 127.0.0.9.
pub struct Client {
    pub stream: DuplexStream,
    pub arrival: Arrival,
    kafka: Kafka,
    served: JoinHandle<io::Result<()>>,
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.expect("the node says nothing")
}

fn asked<R: Request>(version: i16) -> Asked<'static> {
    Asked { api: Api::of(R::KEY).expect("it is served"), version, correlation: 77, client: "tester" }
}

fn newest<R: Request>() -> i16 {
    asked::<R>(0).api.newest_by_name()
}

impl Client {
    pub fn of(node: &ServingNode) -> Client {
        Client::with(node, KafkaOptions::default(), Proof::Plain)
    }

    /// It has told the node which library it is.
    pub async fn named(node: &ServingNode, software: &str) -> Client {
        let mut client = Client::of(node);
        client
            .send(ApiVersionsRequest { client_software_name: software.into(), ..ApiVersionsRequest::default() })
            .await;
        client.receive_bytes().await;
        client
    }

    /// Switches rights on, and connects as a user who has these.
    pub fn who_may(node: &ServingNode, rights: &[(Operation, Kind, &str)]) -> Client {
        node.allow_ann(rights);
        Client::with(node, KafkaOptions::default(), Proof::Client("ann".into()))
    }

    pub fn with(node: &ServingNode, options: KafkaOptions, proof: Proof) -> Client {
        Client::at(Port::Clients, node, options, proof)
    }

    pub fn at(port: Port, node: &ServingNode, options: KafkaOptions, proof: Proof) -> Client {
        Client::over(64 << 20, port, node, options, proof)
    }

    /// So many bytes can be on their way in either direction.
    pub fn over(pipe_bytes: usize, port: Port, node: &ServingNode, options: KafkaOptions, proof: Proof) -> Client {
        let kafka = Kafka::new(Entrance::default(), options);
        kafka.entrance.open(node.service.of_nobody());
        Client::connect(kafka, pipe_bytes, port, proof)
    }

    /// Another connection to the same listener, which has the share sessions.
    pub fn sibling(&self) -> Client {
        Client::connect(self.kafka.clone(), 64 << 20, Port::Clients, Proof::Plain)
    }

    fn connect(kafka: Kafka, pipe_bytes: usize, port: Port, proof: Proof) -> Client {
        let (server, (stream, far_end)) = (kafka.clone(), tokio::io::duplex(pipe_bytes));
        let arrival = Arrival::new("127.0.0.9".into(), port, proof);
        let its_arrival = arrival.clone();
        Client { stream, arrival, kafka, served: tokio::spawn(async move { server.serve(far_end, its_arrival).await }) }
    }

    /// In the newest version that has names of topics.
    pub async fn ask<R: Request>(&mut self, request: R) -> R::Response {
        self.ask_in(newest::<R>(), request).await
    }

    pub async fn ask_in<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        self.send_in(version, request).await;
        asked::<R>(version).answer(self.receive_bytes().await).expect("it is an answer")
    }

    pub async fn send<R: Request>(&mut self, request: R) {
        self.send_in(newest::<R>(), request).await;
    }

    pub async fn send_in<R: Request>(&mut self, version: i16, request: R) {
        in_time(write_parts(&mut self.stream, asked::<R>(version).request(&request))).await.expect("it is open");
    }

    pub async fn send_bytes(&mut self, bytes: impl Into<Bytes>) {
        in_time(write_parts(&mut self.stream, vec![bytes.into()])).await.expect("it is open");
    }

    pub async fn receive<R: Request>(&mut self) -> R::Response {
        asked::<R>(newest::<R>()).answer(self.receive_bytes().await).expect("it is an answer")
    }

    pub async fn receive_bytes(&mut self) -> Bytes {
        let len = in_time(self.stream.read_u32()).await.expect("it is open");
        in_time(read_whole(&mut self.stream, len as usize)).await.expect("it is open")
    }

    /// Whether the node has yet to answer, once all tasks wait.
    pub async fn hears_nothing(&mut self) -> bool {
        settle().await;
        self.stream.read_u8().now_or_never().is_none()
    }

    /// Why the node has closed the connection without another word; empty if that was no error.
    pub async fn end(mut self) -> String {
        let ended = in_time(self.served).await.expect("it does not panic");
        assert!(self.stream.read_u8().await.is_err(), "there is an answer");
        ended.err().map(|error| error.to_string()).unwrap_or_default()
    }

    /// The outcome of one batch.
    pub async fn produce(&mut self, topic: &str, partition: i32, batch: Bytes) -> ProducedPartition {
        self.ask(produce([(topic, partition, batch)])).await.responses.remove(0).partitions.remove(0)
    }
}

/// Puts neighbours of one topic together.
pub fn by_topic<'a, P, T>(parts: impl IntoIterator<Item = (&'a str, P)>, topic: fn(String, Vec<P>) -> T) -> Vec<T> {
    let mut topics: Vec<(&str, Vec<P>)> = Vec::new();
    for (name, part) in parts {
        match topics.last_mut() {
            Some((last, parts)) if *last == name => parts.push(part),
            _ => topics.push((name, vec![part])),
        }
    }
    topics.into_iter().map(|(name, parts)| topic(name.into(), parts)).collect()
}

pub fn produce<'a>(batches: impl IntoIterator<Item = (&'a str, i32, Bytes)>) -> ProduceRequest {
    let part = |(topic, index, batch)| (topic, ProducePartition { index, records: Some(batch) });
    let topics =
        by_topic(batches.into_iter().map(part), |name, partitions| ProduceTopic { name: name.into(), partitions });
    ProduceRequest { acks: -1, topics, ..Default::default() }
}

/// Topic, partition, code and offset of each batch.
pub fn produced(response: &ProduceResponse) -> Vec<(&str, i32, i16, i64)> {
    let all = response.responses.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.map(|(topic, one)| (topic.name.name(), one.index, one.error_code, one.base_offset)).collect()
}

/// Reads at these offsets. It waits long for a byte, and takes any number.
pub fn fetch(positions: &[(&str, i32, i64)]) -> FetchRequest {
    let parts = positions.iter().map(|&(topic, partition, fetch_offset)| {
        (topic, FetchPartition { partition, fetch_offset, partition_max_bytes: i32::MAX, ..Default::default() })
    });
    let topics = by_topic(parts, |topic, partitions| FetchTopic { topic: topic.into(), partitions });
    FetchRequest { max_wait_ms: LONG_WAIT_MS, min_bytes: 1, max_bytes: i32::MAX, topics, ..Default::default() }
}

/// For each partition the offsets that its batches begin with, or its code.
pub fn fetched(response: FetchResponse) -> Vec<Result<Vec<u64>, i16>> {
    let outcome = |partition: FetchedPartition| {
        let batches = partition.records.0.iter().filter(|all| !all.is_empty()).flat_map(balsa_batch::split);
        let offsets = batches.map(|batch| first_offset(&batch)).collect();
        (partition.error_code == NONE).then_some(offsets).ok_or(partition.error_code)
    };
    response.responses.into_iter().flat_map(|topic| topic.partitions).map(outcome).collect()
}

pub fn list_offsets(times: &[(&str, i32, i64)]) -> ListOffsetsRequest {
    let parts = times.iter().map(|&(topic, partition_index, timestamp)| {
        (topic, ListOffsetsPartition { partition_index, timestamp, ..Default::default() })
    });
    let topics = by_topic(parts, |name, partitions| ListOffsetsTopic { name, partitions });
    ListOffsetsRequest { topics, ..Default::default() }
}

pub fn delete_records(offsets: &[(&str, i32, i64)]) -> DeleteRecordsRequest {
    let parts = offsets
        .iter()
        .map(|&(topic, partition_index, offset)| (topic, DeleteRecordsPartition { partition_index, offset }));
    DeleteRecordsRequest {
        topics: by_topic(parts, |name, partitions| DeleteRecordsTopic { name, partitions }),
        timeout_ms: 0,
    }
}

pub fn epoch_ends(epochs: &[(&str, i32, i32)]) -> EpochEndsRequest {
    let parts = epochs.iter().map(|&(topic, partition, leader_epoch)| {
        (topic, EpochPartition { partition, leader_epoch, ..Default::default() })
    });
    EpochEndsRequest { topics: by_topic(parts, |topic, partitions| EpochTopic { topic, partitions }), replica_id: -1 }
}

/// A commit of somebody who is no member.
pub fn commit(group: &str, offsets: &[(&str, i32, i64)]) -> OffsetCommitRequest {
    let parts = offsets.iter().map(|&(topic, partition_index, committed_offset)| {
        (topic, OffsetCommitPartition { partition_index, committed_offset, ..Default::default() })
    });
    let topics = by_topic(parts, |name, partitions| OffsetCommitTopic { name: name.into(), partitions });
    OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }
}

/// Topic, partition and code of each.
pub fn codes(topics: &[OffsetCommittedTopic]) -> Vec<(&str, i32, i16)> {
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.map(|(topic, one)| (topic.name.name(), one.partition_index, one.error_code)).collect()
}

/// About these topics. It creates none.
pub fn metadata(names: &[&str]) -> MetadataRequest {
    let topics = names.iter().map(|name| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() });
    MetadataRequest { topics: Some(topics.collect()), allow_auto_topic_creation: false, ..Default::default() }
}

pub fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).into()).collect()
}
