//! Lists Kafka's requests and fields, and determines which fields a request sets.
//!
//! The server's message lists are expanded again here, by a counting macro of the same name. A field added there is
//! therefore a coverage gap until a client sets it. A field is set if it differs from its default, in a version that
//! has it.

use super::super::fields::count;
use balsa::kafka::apis::{self, SERVED};
use balsa::kafka::codec::{Batches, Field};
use balsa::kafka::messages::*;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// A message, or what lies in one.
pub trait Counted {
    /// Adds the counters of its fields, and of those within them.
    fn list(_counters: &mut BTreeSet<&'static str>) {}

    fn count(&self, _version: i16) {}
}

/// What a client asks.
pub trait Request: Field + Counted + Sync {
    const KEY: i16;
    type Response: Field + Send;
}

macro_rules! plain {
    ($($type:ty),*) => { $(impl Counted for $type {})* };
}

plain!(bool, i8, i16, u16, i32, i64, [u8; 16], String, Bytes, Batches, RecordsTopic, OffsetsTopic);

impl<T: Counted> Counted for Vec<T> {
    fn list(counters: &mut BTreeSet<&'static str>) {
        T::list(counters);
    }

    fn count(&self, version: i16) {
        self.iter().for_each(|element| element.count(version));
    }
}

impl<T: Counted> Counted for Option<T> {
    fn list(counters: &mut BTreeSet<&'static str>) {
        T::list(counters);
    }

    fn count(&self, version: i16) {
        self.iter().for_each(|element| element.count(version));
    }
}

fn list_within<M, F: Counted>(_field: fn(&M) -> &F, counters: &mut BTreeSet<&'static str>) {
    F::list(counters);
}

fn count_field<F: Counted + PartialEq>(counter: &'static str, field: &F, default: &F, version: i16) {
    if field != default {
        count(counter);
        field.count(version);
    }
}

macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty [$versions:expr] $(= $default:expr)?,)* })*) => { $(
        impl super::Counted for super::$name {
            fn list(counters: &mut std::collections::BTreeSet<&'static str>) {
                $(counters.insert(concat!("field.kafka.", stringify!($name), ".", stringify!($field)));
                super::list_within(|message: &Self| &message.$field, counters);)*
            }

            fn count(&self, version: i16) {
                let default = Self::default();
                $(if std::ops::RangeBounds::<i16>::contains(&($versions), &version) {
                    let counter = concat!("field.kafka.", stringify!($name), ".", stringify!($field));
                    super::count_field(counter, &self.$field, &default.$field, version);
                })*
            }
        }
    )* };
}

use messages;

#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/access.rs"]
mod access;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/admin.rs"]
mod admin;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/cluster.rs"]
mod cluster;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/consumers.rs"]
mod consumers;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/queues.rs"]
mod queues;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/quotas.rs"]
mod quotas;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/records.rs"]
mod records;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/replicas.rs"]
mod replicas;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/share_groups.rs"]
mod share_groups;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/subscribers.rs"]
mod subscribers;
#[allow(unused_imports)]
#[path = "../../../../src/kafka/messages/transactions.rs"]
mod transactions;

macro_rules! requests {
    ($($key:ident: $request:ident => $response:ident,)*) => {
        $(impl Request for $request {
            const KEY: i16 = apis::$key;
            type Response = $response;
        })*

        fn list_requests(counters: &mut BTreeSet<&'static str>) {
            $($request::list(counters);)*
        }
    };
}

requests! {
    PRODUCE: ProduceRequest => ProduceResponse,
    FETCH: FetchRequest => FetchResponse,
    LIST_OFFSETS: ListOffsetsRequest => ListOffsetsResponse,
    METADATA: MetadataRequest => MetadataResponse,
    OFFSET_COMMIT: OffsetCommitRequest => OffsetCommitResponse,
    OFFSET_FETCH: OffsetFetchRequest => OffsetFetchResponse,
    FIND_COORDINATOR: FindCoordinatorRequest => FindCoordinatorResponse,
    JOIN_GROUP: JoinGroupRequest => JoinGroupResponse,
    HEARTBEAT: HeartbeatRequest => HeartbeatResponse,
    LEAVE_GROUP: LeaveGroupRequest => LeaveGroupResponse,
    SYNC_GROUP: SyncGroupRequest => SyncGroupResponse,
    DESCRIBE_GROUPS: DescribeGroupsRequest => DescribeGroupsResponse,
    LIST_GROUPS: ListGroupsRequest => ListGroupsResponse,
    SASL_HANDSHAKE: SaslHandshakeRequest => SaslHandshakeResponse,
    API_VERSIONS: ApiVersionsRequest => ApiVersionsResponse,
    CREATE_TOPICS: CreateTopicsRequest => CreateTopicsResponse,
    DELETE_TOPICS: DeleteTopicsRequest => DeleteTopicsResponse,
    DELETE_RECORDS: DeleteRecordsRequest => DeleteRecordsResponse,
    INIT_PRODUCER_ID: InitProducerIdRequest => InitProducerIdResponse,
    OFFSET_FOR_LEADER_EPOCH: EpochEndsRequest => EpochEndsResponse,
    DESCRIBE_ACLS: AclFilter => DescribeAclsResponse,
    CREATE_ACLS: CreateAclsRequest => CreateAclsResponse,
    DELETE_ACLS: DeleteAclsRequest => DeleteAclsResponse,
    DESCRIBE_CONFIGS: DescribeConfigsRequest => DescribeConfigsResponse,
    ALTER_CONFIGS: AlterConfigsRequest => AlterConfigsResponse,
    ALTER_REPLICA_LOG_DIRS: AlterLogDirsRequest => AlterLogDirsResponse,
    DESCRIBE_LOG_DIRS: DescribeLogDirsRequest => DescribeLogDirsResponse,
    ELECT_LEADERS: ElectLeadersRequest => ElectLeadersResponse,
    ALTER_PARTITION_REASSIGNMENTS: AlterReassignmentsRequest => AlterReassignmentsResponse,
    LIST_PARTITION_REASSIGNMENTS: ListReassignmentsRequest => ListReassignmentsResponse,
    DESCRIBE_QUORUM: DescribeQuorumRequest => DescribeQuorumResponse,
    SASL_AUTHENTICATE: SaslAuthenticateRequest => SaslAuthenticateResponse,
    CREATE_PARTITIONS: CreatePartitionsRequest => CreatePartitionsResponse,
    DELETE_GROUPS: DeleteGroupsRequest => DeleteGroupsResponse,
    INCREMENTAL_ALTER_CONFIGS: IncrementalAlterConfigsRequest => AlterConfigsResponse,
    OFFSET_DELETE: OffsetDeleteRequest => OffsetDeleteResponse,
    DESCRIBE_CLIENT_QUOTAS: DescribeQuotasRequest => DescribeQuotasResponse,
    ALTER_CLIENT_QUOTAS: AlterQuotasRequest => AlterQuotasResponse,
    DESCRIBE_USER_SCRAM_CREDENTIALS: DescribeCredentialsRequest => DescribeCredentialsResponse,
    ALTER_USER_SCRAM_CREDENTIALS: AlterCredentialsRequest => AlterCredentialsResponse,
    DESCRIBE_CLUSTER: DescribeClusterRequest => DescribeClusterResponse,
    ADD_PARTITIONS_TO_TXN: AddPartitionsToTxnRequest => AddPartitionsToTxnResponse,
    ADD_OFFSETS_TO_TXN: AddOffsetsToTxnRequest => AddOffsetsToTxnResponse,
    END_TXN: EndTxnRequest => EndTxnResponse,
    WRITE_TXN_MARKERS: WriteTxnMarkersRequest => WriteTxnMarkersResponse,
    TXN_OFFSET_COMMIT: TxnOffsetCommitRequest => TxnOffsetCommitResponse,
    DESCRIBE_PRODUCERS: DescribeProducersRequest => DescribeProducersResponse,
    DESCRIBE_TRANSACTIONS: DescribeTransactionsRequest => DescribeTransactionsResponse,
    LIST_TRANSACTIONS: ListTransactionsRequest => ListTransactionsResponse,
    CONSUMER_GROUP_HEARTBEAT: ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse,
    CONSUMER_GROUP_DESCRIBE: ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse,
    LIST_CONFIG_RESOURCES: ListConfigResourcesRequest => ListConfigResourcesResponse,
    DESCRIBE_TOPIC_PARTITIONS: DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse,
    SHARE_GROUP_HEARTBEAT: ShareGroupHeartbeatRequest => ShareGroupHeartbeatResponse,
    SHARE_GROUP_DESCRIBE: ShareGroupDescribeRequest => ShareGroupDescribeResponse,
    SHARE_FETCH: ShareFetchRequest => ShareFetchResponse,
    SHARE_ACKNOWLEDGE: ShareAcknowledgeRequest => ShareAcknowledgeResponse,
    DESCRIBE_SHARE_GROUP_OFFSETS: DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse,
    ALTER_SHARE_GROUP_OFFSETS: AlterShareGroupOffsetsRequest => AlterShareGroupOffsetsResponse,
    DELETE_SHARE_GROUP_OFFSETS: DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse,
}

/// The counter of each request that the server offers, by key.
static CALLS: LazyLock<BTreeMap<i16, String>> =
    LazyLock::new(|| SERVED.iter().map(|api| (api.key, format!("call.kafka.{}", apis::name(api.key)))).collect());

pub fn call(key: i16) -> &'static str {
    &CALLS[&key]
}

/// The counters of all requests and their fields.
pub fn all() -> BTreeSet<&'static str> {
    let mut counters = CALLS.values().map(String::as_str).collect();
    list_requests(&mut counters);
    counters
}
