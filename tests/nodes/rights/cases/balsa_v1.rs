//! The calls of `balsa.v1`.

use super::{grpc, kafka, Case, Request, GROUP, SECRET, TOPIC};
use crate::rights::caller::base64;
use serde_json::{json, Value};

const READ: &[&str] = &["read topic orders"];
const WRITE: &[&str] = &["write topic orders"];
const OTHER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA==";
const MIRROR: &[&str] = &["write topic orders", "delete topic orders", "alter topic orders"];
const DESCRIBE: &[&str] = &["describe topic orders"];
const DESCRIBE_CLUSTER: &[&str] = &["describe cluster"];
const ALTER_CLUSTER: &[&str] = &["alter cluster"];

pub fn create_topic(name: &str) -> Request {
    grpc("/balsa.v1.Topics/CreateTopic", json!({"name": name}))
}

pub fn delete_topic(name: &str) -> Request {
    grpc("/balsa.v1.Topics/DeleteTopic", json!({"name": name}))
}

pub fn set_position() -> Request {
    grpc("/balsa.v1.Consumers/SetPositions", json!({"name": GROUP, "positions": [{"topic": TOPIC, "offset": 1}]}))
}

pub fn change_access(changes: Value) -> Request {
    grpc("/balsa.v1.Access/ChangeAccess", json!({"changes": changes}))
}

pub fn cases() -> Vec<Case> {
    [topics(), records(), consumers(), queues(), transactions(), cluster(), access()].concat()
}

fn topics() -> Vec<Case> {
    let (create, delete) = (create_topic("passing"), delete_topic("passing"));
    let alter = |message| grpc("/balsa.v1.Topics/AlterTopic", message);
    vec![
        create.clone().needs(&["create topic passing"]).after(&delete),
        delete.needs(&["delete topic passing"]).before(&create),
        grpc("/balsa.v1.Topics/ListTopics", json!({})).needs(DESCRIBE).lists(TOPIC),
        grpc("/balsa.internal.Mirrors/ListTargets", json!({})).needs(DESCRIBE).lists(TOPIC),
        grpc("/balsa.internal.Mirrors/SetTarget", json!({"topic": {"name": TOPIC, "id": OTHER_ID}}))
            .needs(MIRROR)
            .or_fails("deleted"),
        grpc("/balsa.internal.Mirrors/Copy", json!({"topic": TOPIC, "topic_id": OTHER_ID}))
            .needs(DESCRIBE)
            .or_fails("deleted"),
        grpc("/balsa.internal.Mirrors/Copy", json!({"topic": TOPIC, "topic_id": OTHER_ID, "promote": {}}))
            .needs(MIRROR)
            .or_fails("deleted"),
        grpc("/balsa.internal.Mirrors/CopyOffsets", json!({"group": GROUP})).needs(&["read group billing"]),
        grpc("/balsa.internal.Mirrors/ListCopiedOffsets", json!({})).needs(&[]),
        grpc("/balsa.internal.Mirrors/ListMirrorNotes", json!({})).needs(&[]),
        grpc("/balsa.internal.Mirrors/SetMirrorNotes", json!({"notes": [{"name": TOPIC}]})).needs(MIRROR),
        grpc("/balsa.internal.Mirrors/SetMirrorNotes", json!({"notes": [{"kind": "ACL"}]})).needs(ALTER_CLUSTER),
        grpc("/balsa.v1.Topics/MeasureTopics", json!({})).needs(DESCRIBE).lists(TOPIC),
        grpc("/balsa.v1.Topics/DescribeTopic", json!({"name": TOPIC})).needs(DESCRIBE).shows("replicas"),
        alter(json!({"name": TOPIC, "partitions": 1})).needs(&["alter topic orders"]),
        alter(json!({"name": TOPIC, "batch_bytes_max": 100_000})).needs(&["alter-configs topic orders"]),
        alter(json!({"name": TOPIC, "retention": {}})).needs(&["alter-configs topic orders", "describe topic orders"]),
        alter(json!({"name": TOPIC, "compaction": {"enabled": false}}))
            .needs(&["alter-configs topic orders", "describe topic orders"]),
        grpc("/balsa.v1.Topics/CompactPartition", json!({"topic": TOPIC}))
            .needs(&["delete topic orders"])
            .or_fails("compact"),
        grpc("/balsa.v1.Topics/DescribeCompaction", json!({"topic": TOPIC})).needs(DESCRIBE).shows("tail"),
        grpc("/balsa.v1.Topics/Defaults", json!({})).needs(&[]),
        grpc("/balsa.v1.Topics/Defaults", json!({"topic_partitions": 1})).needs(&["alter-configs cluster"]),
    ]
}

fn records() -> Vec<Case> {
    let append = json!({"topic": TOPIC, "batch": base64(kafka::batch("more"))});
    let session = json!({"topic": TOPIC, "producer_id": 123_456});
    vec![
        grpc("/balsa.v1.Log/Append", append.clone()).needs(WRITE),
        grpc("/balsa.v1.Log/AppendStream", json!({"number": 1, "append": append})).needs(WRITE),
        grpc("/balsa.v1.Log/Read", json!({"topic": TOPIC, "earliest": true})).needs(READ).shows("batches"),
        grpc("/balsa.v1.Log/Tail", json!({"topic": TOPIC})).needs(DESCRIBE),
        grpc("/balsa.v1.Log/OffsetForTime", json!({"topic": TOPIC})).needs(DESCRIBE),
        grpc("/balsa.v1.Log/RaiseFence", json!({"topic": TOPIC, "fence": {"name": "f", "token": 1}})).needs(WRITE),
        grpc("/balsa.v1.Log/Trim", json!({"topic": TOPIC})).needs(&["delete topic orders"]),
        grpc("/balsa.v1.Records/AppendRecords", json!({"topic": TOPIC, "records": [{}]})).needs(WRITE),
        grpc("/balsa.v1.Records/ReadRecords", json!({"topic": TOPIC})).needs(READ).shows(base64(SECRET)),
        grpc("/balsa.v1.Producers/OpenSession", json!({"topic": TOPIC})).needs(WRITE),
        grpc("/balsa.v1.Producers/CloseSession", session).needs(WRITE).or_fails("session"),
    ]
}

fn consumers() -> Vec<Case> {
    let describe = grpc("/balsa.v1.Consumers/DescribeGroup", json!({"name": GROUP}));
    vec![
        grpc("/balsa.v1.Consumers/ListGroups", json!({})).needs(&["describe group billing"]).lists(GROUP),
        describe.needs(&["describe group billing"]).shows("state"),
        set_position().needs(&["read group billing", "read topic orders"]),
        grpc("/balsa.v1.Consumers/DeleteGroup", json!({"name": GROUP}))
            .needs(&["delete group billing"])
            .after(&set_position()),
    ]
}

/// Acquire names a consumer group, so it creates no queue.
fn queues() -> Vec<Case> {
    const WORK: &[&str] = &["read group billing", "read topic orders"];
    let accept = json!({"topic": TOPIC, "group": GROUP, "lock_token": 1, "offsets": [0], "action": "ACCEPT"});
    let join = json!({"group": "workers", "member_id": "one", "topics": [TOPIC]});
    let dead_letters = json!([{"name": "errors.deadletterqueue.topic.name", "value": TOPIC}]);
    vec![
        grpc("/balsa.v1.Queues/Acquire", json!({"topic": TOPIC, "group": GROUP}))
            .needs(WORK)
            .or_fails("is a consumer group"),
        grpc("/balsa.v1.Queues/Acknowledge", accept).needs(WORK),
        grpc("/balsa.v1.Queues/Heartbeat", join).needs(&["read group workers", "describe topic orders"]),
        grpc("/balsa.v1.Queues/Configure", json!({"group": GROUP})).needs(&["describe-configs group billing"]),
        grpc("/balsa.v1.Queues/Configure", json!({"group": GROUP, "changes": dead_letters}))
            .needs(&["alter-configs group billing", "write topic orders"]),
    ]
}

/// They name a producer id that does not exist, so no transaction opens.
fn transactions() -> Vec<Case> {
    const WRITE_ID: &str = "write transactional-id till";
    const DESCRIBE_ID: &[&str] = &["describe transactional-id till"];
    const UNKNOWN_PRODUCER: &str = "another producer";
    let (id, partitions) = (json!({"id": "till"}), json!([{"topic": TOPIC}]));
    let begin = grpc("/balsa.v1.Transactions/BeginTransaction", json!({"id": "till", "timeout_ms": 60_000}));
    let batch = json!({"transaction": id, "topic": TOPIC, "batch": base64(kafka::batch("more"))});
    let offsets = json!({"transaction": id, "consumer_group": GROUP, "offsets": partitions});
    vec![
        begin.needs(&[WRITE_ID]),
        grpc("/balsa.v1.Transactions/BeginTransaction", json!({"timeout_ms": 1}))
            .needs(&["write transactional-id balsa-*"]),
        grpc("/balsa.v1.Transactions/AddPartitions", json!({"transaction": id, "partitions": partitions}))
            .needs(&[WRITE_ID, "write topic orders"])
            .or_fails(UNKNOWN_PRODUCER),
        grpc("/balsa.v1.Transactions/AddBatch", batch).needs(&[WRITE_ID, "write topic orders"]).or_fails("not open"),
        grpc("/balsa.v1.Transactions/AddOffsets", offsets)
            .needs(&[WRITE_ID, "read group billing", "read topic orders"])
            .or_fails(UNKNOWN_PRODUCER),
        grpc("/balsa.v1.Transactions/EndTransaction", json!({"transaction": id}))
            .needs(&[WRITE_ID])
            .or_fails(UNKNOWN_PRODUCER),
        grpc("/balsa.v1.Transactions/ListTransactions", json!({"include_idle": true})).needs(DESCRIBE_ID).lists("till"),
        grpc("/balsa.v1.Transactions/DescribeTransaction", id.clone()).needs(DESCRIBE_ID).shows("state"),
        grpc("/balsa.v1.Transactions/AbortTransaction", id).needs(&[WRITE_ID]),
    ]
}

fn cluster() -> Vec<Case> {
    let moved = json!({"topic": TOPIC, "to": [1, 2, 3], "dry_run": true});
    vec![
        grpc("/balsa.v1.Cluster/Status", json!({})).needs(DESCRIBE_CLUSTER).shows(TOPIC),
        grpc("/balsa.v1.Cluster/Status", json!({"nodes_only": true})).needs(&[]),
        watch_catalog().needs(DESCRIBE).lists(TOPIC),
        grpc("/balsa.v1.Cluster/TransferLeader", json!({"topic": TOPIC, "to_node": 9}))
            .needs(ALTER_CLUSTER)
            .or_fails("node 9"),
        grpc("/balsa.v1.Cluster/Verify", json!({"topic": TOPIC})).needs(DESCRIBE_CLUSTER).or_fails("replica"),
        grpc("/balsa.internal.Maintenance/CheckNode", json!({"node": 1})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.internal.Maintenance/DemoteNode", json!({"node": 1, "undo": true})).needs(ALTER_CLUSTER),
        grpc("/balsa.internal.Clients/ListClients", json!({})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.internal.Archives/GetArchive", json!({})).needs(&[]),
        grpc("/balsa.internal.Archives/ChangeArchive", json!({"disable": true})).needs(ALTER_CLUSTER),
        grpc("/balsa.internal.Archives/ChangeArchive", json!({"enable": "nowhere"}))
            .needs(ALTER_CLUSTER)
            .or_fails("s3://"),
        grpc("/balsa.internal.Archives/CheckArchive", json!({"location": "nowhere"})).needs(ALTER_CLUSTER),
        grpc("/balsa.internal.Archives/ReleaseObjects", json!({"topic": TOPIC})).needs(ALTER_CLUSTER),
        grpc("/balsa.internal.Archives/DescribeTiers", json!({"topic": TOPIC})).needs(DESCRIBE),
        grpc("/balsa.internal.Archives/VerifyObject", json!({"topic": TOPIC})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.v1.Cluster/MeasureReplicas", json!({})).needs(DESCRIBE_CLUSTER).shows("replicas"),
        grpc("/balsa.v1.Cluster/Ping", json!({})).needs(DESCRIBE_CLUSTER).shows("clock"),
        grpc("/balsa.v1.Cluster/KeysQuota", json!({})).needs(&[]),
        grpc("/balsa.v1.Cluster/KeysQuota", json!({"bytes": 1 << 30, "force": true})).needs(&["alter-configs cluster"]),
        grpc("/balsa.v1.Cluster/KeysQuota", json!({"retention_ms": 3_600_000})).needs(&["alter-configs cluster"]),
        grpc(
            "/balsa.v1.Quotas/SetQuota",
            json!({"quota": {"user": {"name": "slowed"}, "consume_bytes_per_second": 1}}),
        )
        .needs(&["alter-configs cluster"]),
        grpc("/balsa.internal.Schemas/CallRegistry", json!({"method": "GET", "path": "/schemas/types"})).needs(&[]),
        grpc("/balsa.v1.Quotas/ListQuotas", json!({})).needs(&["describe-configs cluster"]).lists("slowed"),
        grpc("/balsa.v1.Cluster/CopyLog", json!({})).needs(ALTER_CLUSTER).shows("piece"),
        grpc("/balsa.v1.Cluster/ListAccounts", json!({})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.v1.Nodes/RecoverPartition", json!({"topic": TOPIC}))
            .needs(ALTER_CLUSTER)
            .or_fails("has a majority"),
        grpc("/balsa.v1.Nodes/Join", json!({"incarnation": base64([1; 16])}))
            .needs(ALTER_CLUSTER)
            .or_fails("is not a valid node address"),
        grpc("/balsa.v1.Nodes/ListNodes", json!({})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.v1.Nodes/MarkNode", json!({"node": 1, "mark": "NODE_MARK_DRAINING", "dry_run": true}))
            .needs(ALTER_CLUSTER),
        grpc("/balsa.v1.Nodes/MovePartition", moved).needs(ALTER_CLUSTER),
        grpc("/balsa.v1.Nodes/SetReplication", json!({"topic": TOPIC, "replication": 2, "dry_run": true}))
            .needs(ALTER_CLUSTER),
    ]
}

/// Its answer is all that comes before the present state has been sent.
fn watch_catalog() -> Request {
    const PATH: &str = "/balsa.v1.Cluster/WatchCatalog";
    Request::new(PATH, String::new(), |caller| async move {
        let present = async {
            let (mut call, mut events) = (caller.open(PATH, &json!({})).await?, vec![json!({})]);
            while events[events.len() - 1]["synced"] != true {
                events.push(call.next().await?);
            }
            Ok(json!({"events": events}))
        };
        super::outcome_of(present.await)
    })
}

fn access() -> Vec<Case> {
    vec![
        grpc("/balsa.v1.Access/DescribeAccess", json!({})).needs(DESCRIBE_CLUSTER).lists("lacks read topic"),
        change_access(json!([{"add_role": "passing"}, {"remove_role": "passing"}])).needs(ALTER_CLUSTER),
        Case { needs_a_name: true, ..grpc("/balsa.v1.Access/IssueToken", json!({})).needs(&[]) },
        grpc("/balsa.v1.Access/ListRefusals", json!({"local_only": true})).needs(DESCRIBE_CLUSTER),
        grpc("/balsa.v1.Access/AwaitAccess", json!({"revision": 1})).needs(DESCRIBE_CLUSTER),
    ]
}
