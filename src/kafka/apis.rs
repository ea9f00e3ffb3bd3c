//! The supported Kafka requests and their versions.
//!
//! Requests missing from the table are not advertised. Each request is supported up to its newest version in Kafka 4.4,
//! except those of transactions: their later versions are for brokers, for `transaction.version` 2, or take a regular
//! expression. Produce versions before 3 are advertised but refused: otherwise librdkafka assumes that the broker lacks
//! compression, and sends uncompressed batches.

use super::messages::ApiVersion;
use super::topic_ref::{OFFSETS_BY_ID, RECORDS_BY_ID};
use balsa_server::service::table;

/// A kind of request.
pub struct Api {
    pub key: i16,
    pub versions: std::ops::RangeInclusive<i16>,
    /// The first version with varying lengths and tagged fields.
    pub flexible_from: i16,
}

const NEVER: i16 = i16::MAX;

const fn api(key: i16, from: i16, to: i16, flexible_from: i16) -> Api {
    assert!(table::row_of(NAMES[key as usize]).is_some(), "a request has no row in the permission table");
    Api { key, versions: from..=to, flexible_from }
}

pub const PRODUCE: i16 = 0;
pub const FETCH: i16 = 1;
pub const LIST_OFFSETS: i16 = 2;
pub const METADATA: i16 = 3;
pub const OFFSET_COMMIT: i16 = 8;
pub const OFFSET_FETCH: i16 = 9;
pub const FIND_COORDINATOR: i16 = 10;
pub const JOIN_GROUP: i16 = 11;
pub const HEARTBEAT: i16 = 12;
pub const LEAVE_GROUP: i16 = 13;
pub const SYNC_GROUP: i16 = 14;
pub const DESCRIBE_GROUPS: i16 = 15;
pub const LIST_GROUPS: i16 = 16;
pub const SASL_HANDSHAKE: i16 = 17;
pub const API_VERSIONS: i16 = 18;
pub const CREATE_TOPICS: i16 = 19;
pub const DELETE_TOPICS: i16 = 20;
pub const DELETE_RECORDS: i16 = 21;
pub const INIT_PRODUCER_ID: i16 = 22;
pub const OFFSET_FOR_LEADER_EPOCH: i16 = 23;
pub const ADD_PARTITIONS_TO_TXN: i16 = 24;
pub const ADD_OFFSETS_TO_TXN: i16 = 25;
pub const END_TXN: i16 = 26;
pub const WRITE_TXN_MARKERS: i16 = 27;
pub const TXN_OFFSET_COMMIT: i16 = 28;
pub const DESCRIBE_ACLS: i16 = 29;
pub const CREATE_ACLS: i16 = 30;
pub const DELETE_ACLS: i16 = 31;
pub const DESCRIBE_CONFIGS: i16 = 32;
pub const ALTER_CONFIGS: i16 = 33;
pub const ALTER_REPLICA_LOG_DIRS: i16 = 34;
pub const DESCRIBE_LOG_DIRS: i16 = 35;
pub const SASL_AUTHENTICATE: i16 = 36;
pub const CREATE_PARTITIONS: i16 = 37;
pub const DELETE_GROUPS: i16 = 42;
pub const ELECT_LEADERS: i16 = 43;
pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
pub const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;
pub const LIST_PARTITION_REASSIGNMENTS: i16 = 46;
pub const OFFSET_DELETE: i16 = 47;
pub const DESCRIBE_CLIENT_QUOTAS: i16 = 48;
pub const ALTER_CLIENT_QUOTAS: i16 = 49;
pub const DESCRIBE_USER_SCRAM_CREDENTIALS: i16 = 50;
pub const ALTER_USER_SCRAM_CREDENTIALS: i16 = 51;
pub const DESCRIBE_QUORUM: i16 = 55;
pub const DESCRIBE_CLUSTER: i16 = 60;
pub const DESCRIBE_PRODUCERS: i16 = 61;
pub const DESCRIBE_TRANSACTIONS: i16 = 65;
pub const LIST_TRANSACTIONS: i16 = 66;
pub const CONSUMER_GROUP_HEARTBEAT: i16 = 68;
pub const CONSUMER_GROUP_DESCRIBE: i16 = 69;
pub const LIST_CONFIG_RESOURCES: i16 = 74;
pub const DESCRIBE_TOPIC_PARTITIONS: i16 = 75;
pub const SHARE_GROUP_HEARTBEAT: i16 = 76;
pub const SHARE_GROUP_DESCRIBE: i16 = 77;
pub const SHARE_FETCH: i16 = 78;
pub const SHARE_ACKNOWLEDGE: i16 = 79;
pub const DESCRIBE_SHARE_GROUP_OFFSETS: i16 = 90;
pub const ALTER_SHARE_GROUP_OFFSETS: i16 = 91;
pub const DELETE_SHARE_GROUP_OFFSETS: i16 = 92;

/// What the node does that coordinates consumers.
pub(crate) const OF_CONSUMERS: [i16; 17] = [
    OFFSET_COMMIT,
    OFFSET_FETCH,
    JOIN_GROUP,
    HEARTBEAT,
    LEAVE_GROUP,
    SYNC_GROUP,
    DESCRIBE_GROUPS,
    LIST_GROUPS,
    DELETE_GROUPS,
    OFFSET_DELETE,
    CONSUMER_GROUP_HEARTBEAT,
    CONSUMER_GROUP_DESCRIBE,
    SHARE_GROUP_HEARTBEAT,
    SHARE_GROUP_DESCRIBE,
    DESCRIBE_SHARE_GROUP_OFFSETS,
    ALTER_SHARE_GROUP_OFFSETS,
    DELETE_SHARE_GROUP_OFFSETS,
];

/// What a transactional producer sends to the same node, one request at a time.
pub const OF_TRANSACTIONS: [i16; 5] =
    [INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT];

/// All that is served, by key.
pub const SERVED: [Api; 60] = [
    api(PRODUCE, 0, 13, 9),
    api(FETCH, 4, 18, 12),
    api(LIST_OFFSETS, 1, 11, 6),
    api(METADATA, 0, 13, 9),
    api(OFFSET_COMMIT, 2, 10, 8),
    api(OFFSET_FETCH, 1, 10, 6),
    api(FIND_COORDINATOR, 0, 6, 3),
    api(JOIN_GROUP, 0, 9, 6),
    api(HEARTBEAT, 0, 4, 4),
    api(LEAVE_GROUP, 0, 5, 4),
    api(SYNC_GROUP, 0, 5, 4),
    api(DESCRIBE_GROUPS, 0, 6, 5),
    api(LIST_GROUPS, 0, 5, 3),
    api(SASL_HANDSHAKE, 0, 1, NEVER),
    api(API_VERSIONS, 0, 5, 3),
    api(CREATE_TOPICS, 2, 7, 5),
    api(DELETE_TOPICS, 1, 6, 4),
    api(DELETE_RECORDS, 0, 2, 2),
    api(INIT_PRODUCER_ID, 0, 4, 2),
    api(OFFSET_FOR_LEADER_EPOCH, 2, 4, 4),
    api(ADD_PARTITIONS_TO_TXN, 0, 3, 3),
    api(ADD_OFFSETS_TO_TXN, 0, 4, 3),
    api(END_TXN, 0, 4, 3),
    api(WRITE_TXN_MARKERS, 0, 2, 1),
    api(TXN_OFFSET_COMMIT, 0, 4, 3),
    api(DESCRIBE_ACLS, 0, 3, 2),
    api(CREATE_ACLS, 0, 3, 2),
    api(DELETE_ACLS, 0, 3, 2),
    api(DESCRIBE_CONFIGS, 1, 4, 4),
    api(ALTER_CONFIGS, 0, 2, 2),
    api(ALTER_REPLICA_LOG_DIRS, 1, 2, 2),
    api(DESCRIBE_LOG_DIRS, 1, 5, 2),
    api(SASL_AUTHENTICATE, 0, 2, 2),
    api(CREATE_PARTITIONS, 0, 3, 2),
    api(DELETE_GROUPS, 0, 3, 2),
    api(ELECT_LEADERS, 0, 2, 2),
    api(INCREMENTAL_ALTER_CONFIGS, 0, 1, 1),
    api(ALTER_PARTITION_REASSIGNMENTS, 0, 1, 0),
    api(LIST_PARTITION_REASSIGNMENTS, 0, 0, 0),
    api(OFFSET_DELETE, 0, 0, NEVER),
    api(DESCRIBE_CLIENT_QUOTAS, 0, 1, 1),
    api(ALTER_CLIENT_QUOTAS, 0, 1, 1),
    api(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, 0, 0),
    api(ALTER_USER_SCRAM_CREDENTIALS, 0, 0, 0),
    api(DESCRIBE_QUORUM, 0, 2, 0),
    api(DESCRIBE_CLUSTER, 0, 2, 0),
    api(DESCRIBE_PRODUCERS, 0, 0, 0),
    api(DESCRIBE_TRANSACTIONS, 0, 0, 0),
    api(LIST_TRANSACTIONS, 0, 1, 0),
    api(CONSUMER_GROUP_HEARTBEAT, 0, 1, 0),
    api(CONSUMER_GROUP_DESCRIBE, 0, 1, 0),
    api(LIST_CONFIG_RESOURCES, 0, 1, 0),
    api(DESCRIBE_TOPIC_PARTITIONS, 0, 0, 0),
    api(SHARE_GROUP_HEARTBEAT, 1, 1, 0),
    api(SHARE_GROUP_DESCRIBE, 1, 1, 0),
    api(SHARE_FETCH, 1, 2, 0),
    api(SHARE_ACKNOWLEDGE, 1, 2, 0),
    api(DESCRIBE_SHARE_GROUP_OFFSETS, 0, 1, 0),
    api(ALTER_SHARE_GROUP_OFFSETS, 0, 0, 0),
    api(DELETE_SHARE_GROUP_OFFSETS, 0, 0, 0),
];

/// Kafka's request names by API key. Errors about unsupported requests use them, so that users can search for the name.
#[rustfmt::skip]
const NAMES: &[&str] = &[
    "Produce", "Fetch", "ListOffsets", "Metadata", "LeaderAndIsr", "StopReplica", "UpdateMetadata",
    "ControlledShutdown", "OffsetCommit", "OffsetFetch", "FindCoordinator", "JoinGroup", "Heartbeat", "LeaveGroup",
    "SyncGroup", "DescribeGroups", "ListGroups", "SaslHandshake", "ApiVersions", "CreateTopics", "DeleteTopics",
    "DeleteRecords", "InitProducerId", "OffsetForLeaderEpoch", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn",
    "WriteTxnMarkers", "TxnOffsetCommit", "DescribeAcls", "CreateAcls", "DeleteAcls", "DescribeConfigs", "AlterConfigs",
    "AlterReplicaLogDirs", "DescribeLogDirs", "SaslAuthenticate", "CreatePartitions", "CreateDelegationToken",
    "RenewDelegationToken", "ExpireDelegationToken", "DescribeDelegationToken", "DeleteGroups", "ElectLeaders",
    "IncrementalAlterConfigs", "AlterPartitionReassignments", "ListPartitionReassignments", "OffsetDelete",
    "DescribeClientQuotas", "AlterClientQuotas", "DescribeUserScramCredentials", "AlterUserScramCredentials", "Vote",
    "BeginQuorumEpoch", "EndQuorumEpoch", "DescribeQuorum", "AlterPartition", "UpdateFeatures", "Envelope",
    "FetchSnapshot", "DescribeCluster", "DescribeProducers", "BrokerRegistration", "BrokerHeartbeat",
    "UnregisterBroker", "DescribeTransactions", "ListTransactions", "AllocateProducerIds", "ConsumerGroupHeartbeat",
    "ConsumerGroupDescribe", "ControllerRegistration", "GetTelemetrySubscriptions", "PushTelemetry",
    "AssignReplicasToDirs", "ListConfigResources", "DescribeTopicPartitions", "ShareGroupHeartbeat",
    "ShareGroupDescribe", "ShareFetch", "ShareAcknowledge", "AddRaftVoter", "RemoveRaftVoter", "UpdateRaftVoter",
    "InitializeShareGroupState", "ReadShareGroupState", "WriteShareGroupState", "DeleteShareGroupState",
    "ReadShareGroupStateSummary", "StreamsGroupHeartbeat", "StreamsGroupDescribe", "DescribeShareGroupOffsets",
    "AlterShareGroupOffsets", "DeleteShareGroupOffsets",
];

/// A request as people know it.
pub fn name(key: i16) -> String {
    let known = usize::try_from(key).ok().and_then(|key| NAMES.get(key).copied());
    known.map_or_else(|| format!("request {key}"), str::to_owned)
}

impl Api {
    /// The one of that key.
    pub fn of(key: i16) -> Option<&'static Api> {
        SERVED.iter().find(|api| api.key == key)
    }

    pub fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_from
    }

    /// The newest version in which topics have names, and not ids.
    pub fn newest_by_name(&self) -> i16 {
        match self.key {
            PRODUCE | FETCH => RECORDS_BY_ID - 1,
            OFFSET_COMMIT | OFFSET_FETCH => OFFSETS_BY_ID - 1,
            _ => *self.versions.end(),
        }
    }

    pub fn to_wire(&self) -> ApiVersion {
        let (min_version, max_version) = (*self.versions.start(), *self.versions.end());
        ApiVersion { api_key: self.key, min_version, max_version }
    }
}
