//! The permissions that each request needs. The build fails if a supported request has no row here.
//!
//! The protocols use this table to refuse anonymous callers before reading their requests. The operations check the
//! rest. `tests/nodes/rights` tests them against the table, and `tests/pure/reference` writes it into the manual.

use super::AccessControl;
use crate::service::ServiceError;
use balsa_access::Kind;

pub struct Row {
    /// While the rights on this kind are on, a caller must be a user to come further.
    pub gate: Option<Kind>,
    /// In the words of `balsa grant`.
    pub needs: &'static str,
    /// Paths of calls and of HTTP, and names of Kafka's requests.
    pub requests: &'static [&'static str],
}

const OPEN: Option<Kind> = None;
const KEYS: Option<Kind> = Some(Kind::Keys);
const REST: Option<Kind> = Some(Kind::Cluster);

const fn row(gate: Option<Kind>, needs: &'static str, requests: &'static [&'static str]) -> Row {
    Row { gate, needs, requests }
}

pub const TABLE: &[Row] = &[
    row(
        OPEN,
        "nothing",
        &[
            "ApiVersions",
            "SaslHandshake",
            "SaslAuthenticate",
            "/etcdserverpb.Auth/Authenticate",
            "/etcdserverpb.Auth/AuthStatus",
        ],
    ),
    row(
        OPEN,
        "nothing; they name no topic, group, key or user",
        &[
            "/",
            "/page/{file}",
            "/manual/",
            "/manual/{page}",
            "/healthz",
            "/livez",
            "/livez/serializable_read",
            "/readyz",
            "/readyz/{check}",
            "/health",
            "/version",
            "/grpc.health.v1.Health/Check",
            "/grpc.health.v1.Health/Watch",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        ],
    ),
    row(OPEN, "nothing for sums; describe cluster to see the names of topics, and describe group for a group's", &["/metrics"]),
    row(OPEN, "nothing; they show the web console's single sign-on settings, and what a token gives", &["/sign-on", "/balsa.internal.Tokens/CheckToken"]),
    row(OPEN, "a user's password, or a token of an identity provider", &["/balsa.v1.Access/IssueToken", "/token"]),
    row(
        REST,
        "a user; it sees the topics and groups that it may describe",
        &[
            "/balsa.v1.Topics/ListTopics",
            "/balsa.v1.Topics/MeasureTopics",
            "/balsa.internal.Mirrors/ListTargets",
            "/balsa.internal.Mirrors/ListCopiedOffsets",
            "/balsa.internal.Mirrors/ListMirrorNotes",
            "/balsa.internal.Archives/GetArchive",
            "/balsa.v1.Cluster/WatchCatalog",
            "/balsa.v1.Consumers/ListGroups",
            "ListGroups",
            "DescribeCluster",
            "/overview",
        ],
    ),
    row(
        REST,
        "describe topic",
        &[
            "/balsa.v1.Topics/DescribeTopic",
            "/balsa.v1.Topics/DescribeCompaction",
            "/balsa.internal.Archives/DescribeTiers",
            "/balsa.v1.Log/Tail",
            "/balsa.v1.Log/OffsetForTime",
            "Metadata", "DescribeTopicPartitions",
            "ListOffsets",
            "OffsetForLeaderEpoch",
        ],
    ),
    row(REST, "read topic", &["/balsa.v1.Log/Read", "/balsa.v1.Records/ReadRecords", "Fetch", "DescribeProducers", "/topics/{topic}/records"]),
    row(REST, "read topic", &["/balsa.v1.Records/ReadKey", "/balsa.internal.Indexes/FindKey", "/topics/{topic}/keys/{*key}"]),
    row(
        REST,
        "write topic; a refusal shows the key's version",
        &[
            "/balsa.v1.Records/AppendToKey",
            "/balsa.internal.Indexes/FindSaved",
            "PUT and DELETE /topics/{topic}/keys/{*key}",
            "PUT /topics/{topic}/fences/{*name}",
        ],
    ),
    row(
        REST,
        "describe topic",
        &[
            "/balsa.v1.Topics/DescribeIndex",
            "/balsa.v1.Log/ListFences",
            "/balsa.internal.Indexes/IndexProgress",
            "/topics/{topic}",
            "/topics/{topic}/fences",
        ],
    ),
    row(REST, "alter topic", &["/balsa.v1.Log/RemoveFence", "DELETE /topics/{topic}/fences/{*name}"]),
    row(
        REST,
        "write topic",
        &[
            "/balsa.v1.Log/Append",
            "/balsa.v1.Log/AppendStream",
            "/balsa.v1.Log/RaiseFence",
            "/balsa.v1.Records/AppendRecords",
            "/balsa.v1.Producers/OpenSession",
            "/balsa.v1.Producers/CloseSession",
            "Produce",
            "POST /topics/{topic}/records",
        ],
    ),
    row(REST, "write some topic, or idempotent-write cluster; with a transactional id, write transactional-id instead", &["InitProducerId"]),
    row(REST, "write transactional-id, and write each topic; a transactional Produce needs the same", &["AddPartitionsToTxn", "/balsa.v1.Transactions/AddPartitions", "/balsa.v1.Transactions/AddBatch"]),
    row(REST, "write transactional-id, read group, and read each topic that is named", &["AddOffsetsToTxn", "TxnOffsetCommit", "/balsa.v1.Transactions/AddOffsets"]),
    row(REST, "write transactional-id", &["EndTxn", "/balsa.v1.Transactions/BeginTransaction", "/balsa.v1.Transactions/EndTransaction", "/balsa.v1.Transactions/AbortTransaction"]),
    row(REST, "describe transactional-id, as does FindCoordinator for one", &["DescribeTransactions", "/balsa.v1.Transactions/DescribeTransaction"]),
    row(REST, "a user; it sees each transactional-id that it may describe", &["ListTransactions", "/balsa.v1.Transactions/ListTransactions"]),
    row(REST, "alter cluster; for the transaction, write transactional-id and describe topic", &["WriteTxnMarkers"]),
    row(REST, "create topic, or create cluster", &["/balsa.v1.Topics/CreateTopic", "CreateTopics"]),
    row(REST, "delete topic", &["/balsa.v1.Topics/DeleteTopic", "/balsa.v1.Topics/CompactPartition", "/balsa.v1.Log/Trim", "DeleteTopics", "DeleteRecords"]),
    row(
        REST,
        "alter topic for partitions, alter-configs topic or group for settings; to set retention, compaction or named settings by AlterTopic, describe topic too",
        &["/balsa.v1.Topics/AlterTopic", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs"],
    ),
    row(REST, "describe-configs topic or group, or of the cluster for a node", &["DescribeConfigs"]),
    row(REST, "describe-configs cluster; it sees the topics that it may describe", &["ListConfigResources"]),
    row(REST, "alter-configs group, or describe-configs group to read; to set up dead letters in any protocol, write their topic too", &["/balsa.v1.Queues/Configure"]),
    row(REST, "a user; to change them, alter-configs cluster", &["/balsa.v1.Topics/Defaults", "/balsa.v1.Cluster/KeysQuota"]),
    row(REST, "describe, read, write or delete subject, depending on the request; a user for lists, which are filtered", &["/balsa.internal.Schemas/CallRegistry", "/subjects", "/schemas", "/contexts"]),
    row(REST, "what the same gRPC call needs; describe-configs topic or group for settings; read topic to preview a reset or list dead letters; lists have only the keys that the user may read", &["/console/{call}"]),
    row(REST, "read group and describe-configs group, and read its topics; with dead letters, read their topic and the group `GROUP.requeue`; write topic to append a job", &["/balsa.internal.DeadLetters/Requeue"]),
    row(REST, "read group, and read its topics", &["/balsa.internal.DeadLetters/Discard"]),
    row(REST, "describe topic; for a change, write, delete and alter topic; read topic for its guards; alter-configs topic to stop it", &["/balsa.internal.Mirrors/Copy"]),
    row(REST, "write, delete and alter topic; also create or alter-configs topic", &["/balsa.internal.Mirrors/SetTarget"]),
    row(REST, "read group; write, delete and alter topic", &["/balsa.internal.Mirrors/CopyOffsets"]),
    row(REST, "write, delete and alter on a topic; alter-configs on a group or all subjects; alter on the cluster for ACLs", &["/balsa.internal.Mirrors/SetMirrorNotes"]),
    row(REST, "read subject", &["/compatibility"]),
    row(REST, "describe-configs subject; to change them, alter-configs subject", &["/config", "/mode"]),
    row(REST, "a user, and is not served", &["/associations"]),
    row(REST, "a user; describe-configs cluster to see the quotas of other users", &["DescribeClientQuotas", "/balsa.v1.Quotas/ListQuotas"]),
    row(REST, "alter-configs cluster", &["AlterClientQuotas", "/balsa.v1.Quotas/SetQuota"]),
    row(
        REST,
        "describe group; it sees offsets in the topics that it may describe",
        &["/balsa.v1.Consumers/DescribeGroup", "FindCoordinator", "DescribeGroups", "OffsetFetch", "DescribeShareGroupOffsets"],
    ),
    row(REST, "read group", &["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup"]),
    row(REST, "read group, and describe each topic that is named; a pattern matches those that it may describe", &["ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "/balsa.v1.Queues/Heartbeat"]),
    row(REST, "describe group, and describe each topic that is assigned", &["ConsumerGroupDescribe", "ShareGroupDescribe"]),
    row(REST, "read group, and read each topic", &["/balsa.v1.Consumers/SetPositions", "OffsetCommit", "ShareFetch", "ShareAcknowledge", "AlterShareGroupOffsets", "/balsa.v1.Queues/Acquire", "/balsa.v1.Queues/Acknowledge"]),
    row(
        REST,
        "delete group, and read each topic that is named",
        &["/balsa.v1.Consumers/DeleteGroup", "DeleteGroups", "OffsetDelete", "DeleteShareGroupOffsets"],
    ),
    row(
        REST,
        "describe cluster, which shows the names of all topics",
        &[
            "/balsa.v1.Cluster/Verify",
            "/balsa.internal.Archives/VerifyObject",
            "/balsa.v1.Cluster/MeasureReplicas",
            "/balsa.v1.Cluster/Ping",
            "/balsa.internal.Clients/ListClients",
"/balsa.internal.Maintenance/CheckNode",
            "/balsa.v1.Nodes/ListNodes",
            "/balsa.v1.Access/ListRefusals",
            "/balsa.v1.Access/AwaitAccess",
            "DescribeLogDirs",
            "DescribeQuorum",
            "ListPartitionReassignments",
            "DescribeAcls",
            "DescribeUserScramCredentials",
        ],
    ),
    row(REST, "a user for its own rights; describe cluster for all", &["/balsa.v1.Access/DescribeAccess"]),
    row(
        REST,
        "alter cluster",
        &[
            "/balsa.internal.Archives/ChangeArchive", "/balsa.internal.Archives/ReleaseObjects",
            "/balsa.internal.Archives/CheckArchive",
            "/balsa.v1.Cluster/TransferLeader",
            "/balsa.v1.Nodes/MarkNode",
"/balsa.internal.Maintenance/DemoteNode",
            "/balsa.v1.Nodes/MovePartition",
            "/balsa.v1.Nodes/SetReplication",
            "/balsa.v1.Nodes/RecoverPartition",
            "AlterPartitionReassignments",
            "AlterReplicaLogDirs",
            "ElectLeaders",
            "CreateAcls",
            "DeleteAcls",
            "AlterUserScramCredentials",
        ],
    ),
    row(REST, "backup cluster, or alter cluster", &["/balsa.v1.Cluster/CopyLog"]),
    row(REST, "describe cluster; to mark them as read, alter cluster", &["/balsa.v1.Cluster/ListAccounts"]),
    row(REST, "alter cluster, or a node's key", &["/balsa.v1.Nodes/Join"]),
    row(REST, "describe cluster; a user for the nodes alone", &["/balsa.v1.Cluster/Status"]),
    row(REST, "alter cluster; a node's key for users and their roles", &["/balsa.v1.Access/ChangeAccess"]),
    row(
        KEYS,
        "a user",
        &[
            "/etcdserverpb.Cluster/MemberList",
            "/etcdserverpb.Maintenance/Status",
            "/etcdserverpb.Maintenance/Alarm",
        ],
    ),
    row(
        KEYS,
        "a user, and is not served",
        &[
            "/etcdserverpb.Cluster/MemberAdd",
            "/etcdserverpb.Cluster/MemberRemove",
            "/etcdserverpb.Cluster/MemberUpdate",
            "/etcdserverpb.Cluster/MemberPromote",
            "/etcdserverpb.Maintenance/Downgrade",
        ],
    ),
    row(
        KEYS,
        "read keys: the whole range",
        &[
            "/etcdserverpb.KV/Range",
            "/etcdserverpb.KV/RangeStream",
            "/etcdserverpb.Watch/Watch",
            "/v3electionpb.Election/Leader",
            "/v3electionpb.Election/Observe",
        ],
    ),
    row(
        KEYS,
        "write keys, and those of a lease that is named; read keys for previous values",
        &["/etcdserverpb.KV/Put", "/etcdserverpb.KV/DeleteRange", "/v3lockpb.Lock/Unlock"],
    ),
    row(
        KEYS,
        "read keys that it compares, and what each operation of both branches needs",
        &["/etcdserverpb.KV/Txn"],
    ),
    row(KEYS, "read and write the leader's key", &["/v3electionpb.Election/Proclaim", "/v3electionpb.Election/Resign"]),
    row(
        KEYS,
        "read keys below the name, and write its own key there",
        &["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"],
    ),
    row(
        KEYS,
        "write each key of the lease",
        &["/etcdserverpb.Lease/LeaseRevoke", "/etcdserverpb.Lease/LeaseKeepAlive"],
    ),
    row(
        KEYS,
        "a user; read each key of the lease to see its keys",
        &["/etcdserverpb.Lease/LeaseTimeToLive"],
    ),
    row(KEYS, "write some key", &["/etcdserverpb.Lease/LeaseGrant"]),
    row(KEYS, "read each key that has a lease", &["/etcdserverpb.Lease/LeaseLeases"]),
    row(
        KEYS,
        "read all keys",
        &["/etcdserverpb.Maintenance/Hash", "/etcdserverpb.Maintenance/HashKV", "/etcdserverpb.Maintenance/Snapshot"],
    ),
    row(KEYS, "write all keys", &["/etcdserverpb.KV/Compact", "/etcdserverpb.Maintenance/Defragment"]),
    row(
        KEYS,
        "describe cluster; a user may get itself and its roles",
        &[
            "/etcdserverpb.Auth/UserGet",
            "/etcdserverpb.Auth/UserList",
            "/etcdserverpb.Auth/RoleGet",
            "/etcdserverpb.Auth/RoleList",
        ],
    ),
    row(
        KEYS,
        "alter cluster",
        &[
            "/etcdserverpb.Maintenance/MoveLeader",
            "/etcdserverpb.Auth/AuthEnable",
            "/etcdserverpb.Auth/AuthDisable",
            "/etcdserverpb.Auth/UserAdd",
            "/etcdserverpb.Auth/UserDelete",
            "/etcdserverpb.Auth/UserChangePassword",
            "/etcdserverpb.Auth/UserGrantRole",
            "/etcdserverpb.Auth/UserRevokeRole",
            "/etcdserverpb.Auth/RoleAdd",
            "/etcdserverpb.Auth/RoleDelete",
            "/etcdserverpb.Auth/RoleGrantPermission",
            "/etcdserverpb.Auth/RoleRevokePermission",
        ],
    ),
];

/// The row of a request. Protocols ask at compile time for each one that they serve.
#[must_use]
pub const fn row_of(request: &str) -> Option<&'static Row> {
    let mut rows = TABLE;
    while let [row, later @ ..] = rows {
        let mut requests = row.requests;
        while let [one, others @ ..] = requests {
            if one.eq_ignore_ascii_case(request) {
                return Some(row);
            }
            requests = others;
        }
        rows = later;
    }
    None
}

/// A path of HTTP that everybody may ask for. Called at compile time, it fails the build unless the table says so.
#[must_use]
pub const fn open(path: &str) -> &str {
    assert!(matches!(row_of(path), Some(Row { gate: None, .. })), "a path has no open row in the permission table");
    path
}

/// A path of HTTP whose caller enters, and is judged. Called at compile time, it fails the build unless it has a row.
#[must_use]
pub const fn judged(path: &str) -> &str {
    assert!(row_of(path).is_some(), "a path has no row in the permission table");
    path
}

impl AccessControl<'_> {
    /// Lets a request come as far as its operation.
    ///
    /// # Errors
    /// `Unauthenticated`.
    pub fn admit_request(self, request: &str) -> Result<(), ServiceError> {
        let access = self.applied_access();
        if !(access.is_on() || self.service.caller.must_log_in) || self.service.caller.user(&access).is_ok() {
            return Ok(());
        }
        row_of(request).map_or(REST, |row| row.gate).map_or(Ok(()), |kind| self.admit(kind))
    }
}
