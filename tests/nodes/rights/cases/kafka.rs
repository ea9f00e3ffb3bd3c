//! Kafka's requests, each in its newest version on a connection of its own.

use super::balsa_v1::{create_topic, delete_topic, set_position};
use super::{Case, Outcome, Request, GROUP, SECRET, TOPIC};
use crate::support::secure::{ADMINISTRATOR, PASSWORD};
use balsa::batch::{BatchBuilder, RecordRef};
use balsa::ids::TimestampMs;
use balsa::kafka::apis::{self, SERVED};
use balsa::kafka::codec::Field;
use balsa::kafka::messages::*;
use bytes::Bytes;
use std::fmt::Debug;

const DESCRIBE: &[&str] = &["describe topic orders"];
const READ_GROUP: &[&str] = &["read group billing"];
const DESCRIBE_GROUP: &[&str] = &["describe group billing"];
const DESCRIBE_CLUSTER: &[&str] = &["describe cluster"];
const ALTER_CLUSTER: &[&str] = &["alter cluster"];
const UNKNOWN_MEMBER: &str = "error_code: 25";
/// Kinds of things.
const A_TOPIC: i8 = 2;
const A_NODE: i8 = 4;

/// A message with defaults in the fields that are not named.
macro_rules! of {
    ($message:ident { $($field:ident: $value:expr),* $(,)? }) => {{
        #[allow(clippy::needless_update)]
        let message = $message { $($field: $value,)* ..Default::default() };
        message
    }};
}

/// A batch of one record.
pub fn batch(value: &str) -> Bytes {
    let mut builder = BatchBuilder::new();
    let record = RecordRef { key: None, value: Some(value.as_bytes()), headers: &[], timestamp: TimestampMs(1) };
    builder.push(record).expect("it fits");
    builder.build()
}

pub fn produce(topics: &[&str]) -> ProduceRequest {
    let partitions = vec![ProducePartition { index: 0, records: Some(batch("more")) }];
    let topics = topics.iter().map(|name| ProduceTopic { name: (*name).into(), partitions: partitions.clone() });
    of!(ProduceRequest { acks: -1, timeout_ms: 30_000, topics: topics.collect() })
}

pub fn fetch(topics: &[&str]) -> FetchRequest {
    let partitions = vec![of!(FetchPartition { partition_max_bytes: 1 << 16 })];
    let topics = topics.iter().map(|name| FetchTopic { topic: (*name).into(), partitions: partitions.clone() });
    of!(FetchRequest { max_bytes: 1 << 20, topics: topics.collect() })
}

pub fn commit(group: &str, topics: &[&str], offset: i64) -> OffsetCommitRequest {
    let partitions = vec![of!(OffsetCommitPartition { committed_offset: offset })];
    let topics = topics.iter().map(|name| OffsetCommitTopic { name: (*name).into(), partitions: partitions.clone() });
    of!(OffsetCommitRequest { group_id: group.into(), topics: topics.collect() })
}

/// Codes 29 to 31 and 53 say that a right on a topic, a group, the cluster or a transactional id is missing.
fn outcome_of(answer: Option<impl Debug>) -> (Outcome, String) {
    let Some(text) = answer.map(|answer| format!("{answer:?}")) else {
        return (Outcome::Unauthenticated, String::new());
    };
    let codes = text.split("error_code: ").skip(1).filter_map(|rest| rest.split([',', ' ']).next()?.parse().ok());
    let codes: Vec<i16> = codes.filter(|code| *code != 0).collect();
    let outcome = match &codes[..] {
        [] => Outcome::Served,
        codes if codes.iter().all(|code| matches!(code, 29..=31 | 53)) => Outcome::Denied,
        _ => Outcome::Failed,
    };
    (outcome, text)
}

/// A request whose answer is an `A`.
fn ask<A: Field + Debug>(name: &'static str, request: impl Field + Clone + Send + Sync + 'static) -> Request {
    let key = SERVED.iter().map(|api| api.key).find(|key| apis::name(*key) == name).expect("it is served");
    Request::new(name, String::new(), move |caller| {
        let request = request.clone();
        async move {
            let mut connection = caller.kafka().await;
            // The coordinator has a producer repeat the first request that it gets on a connection.
            if apis::OF_TRANSACTIONS.contains(&key) {
                connection.ask::<A>(key, &request).await;
            }
            outcome_of(connection.ask::<A>(key, &request).await)
        }
    })
}

pub fn cases() -> Vec<Case> {
    [beginning(), records(), topics(), groups(), share_groups(), transactions()].concat()
}

fn beginning() -> Vec<Case> {
    let log_in = |name| {
        Request::new(name, String::new(), |caller| async move {
            let error_code = caller.as_user("").kafka().await.log_in(ADMINISTRATOR, PASSWORD).await;
            outcome_of(Some(of!(SaslAuthenticateResponse { error_code: error_code })))
        })
    };
    let named = of!(MetadataRequest { topics: Some(vec![of!(MetadataRequestTopic { name: Some(TOPIC.into()) })]) });
    let coordinator = of!(FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()] });
    vec![
        ask::<ApiVersionsResponse>("ApiVersions", ApiVersionsRequest::default()).needs(&[]),
        log_in("SaslHandshake").needs(&[]),
        log_in("SaslAuthenticate").needs(&[]),
        ask::<MetadataResponse>("Metadata", named).needs(DESCRIBE).shows("leader_id"),
        ask::<MetadataResponse>("Metadata", MetadataRequest::default()).needs(DESCRIBE).lists(TOPIC),
        ask::<DescribeTopicPartitionsResponse>("DescribeTopicPartitions", DescribeTopicPartitionsRequest::default())
            .needs(DESCRIBE)
            .lists(TOPIC),
        ask::<DescribeClusterResponse>("DescribeCluster", DescribeClusterRequest::default()).needs(&[]),
        ask::<FindCoordinatorResponse>("FindCoordinator", coordinator).needs(DESCRIBE_GROUP),
    ]
}

fn records() -> Vec<Case> {
    let offsets =
        ListOffsetsTopic { name: TOPIC.into(), partitions: vec![of!(ListOffsetsPartition { timestamp: -1 })] };
    let epochs = EpochTopic { topic: TOPIC.into(), partitions: vec![of!(EpochPartition { leader_epoch: 1 })] };
    let trimmed = DeleteRecordsTopic { name: TOPIC.into(), partitions: vec![DeleteRecordsPartition::default()] };
    vec![
        ask::<ProduceResponse>("Produce", produce(&[TOPIC])).needs(&["write topic orders"]),
        ask::<FetchResponse>("Fetch", fetch(&[TOPIC])).needs(&["read topic orders"]).shows(SECRET),
        ask::<InitProducerIdResponse>("InitProducerId", InitProducerIdRequest::default()).needs(&["write topic *"]),
        ask::<ListOffsetsResponse>("ListOffsets", of!(ListOffsetsRequest { topics: vec![offsets] })).needs(DESCRIBE),
        ask::<EpochEndsResponse>("OffsetForLeaderEpoch", of!(EpochEndsRequest { topics: vec![epochs] }))
            .needs(DESCRIBE),
        ask::<DeleteRecordsResponse>("DeleteRecords", of!(DeleteRecordsRequest { topics: vec![trimmed] }))
            .needs(&["delete topic orders"]),
    ]
}

fn topics() -> Vec<Case> {
    let kept = vec![ConfigValue { name: "segment.bytes".into(), value: Some("1048576".into()) }];
    let new = of!(CreatableTopic { name: "passing".into(), num_partitions: 1, replication_factor: -1, configs: kept });
    let gone = of!(DeletableTopic { name: Some("passing".into()) });
    let more = of!(CreatePartitionsTopic { name: TOPIC.into(), count: 2 });
    let describe = |resource_type, name: &str| {
        let resources = vec![of!(DescribeConfigsResource { resource_type: resource_type, resource_name: name.into() })];
        ask::<DescribeConfigsResponse>("DescribeConfigs", of!(DescribeConfigsRequest { resources: resources }))
    };
    let altered = of!(AlterConfigsResource { resource_type: A_TOPIC, resource_name: TOPIC.into() });
    let step = of!(IncrementalResource { resource_type: A_TOPIC, resource_name: TOPIC.into() });
    vec![
        ask::<CreateTopicsResponse>("CreateTopics", of!(CreateTopicsRequest { topics: vec![new] }))
            .needs(&["create topic passing"])
            .after(&delete_topic("passing")),
        ask::<DeleteTopicsResponse>("DeleteTopics", of!(DeleteTopicsRequest { topics: vec![gone] }))
            .needs(&["delete topic passing"])
            .before(&create_topic("passing")),
        ask::<CreatePartitionsResponse>(
            "CreatePartitions",
            of!(CreatePartitionsRequest { topics: vec![more], validate_only: true }),
        )
        .needs(&["alter topic orders"]),
        describe(A_TOPIC, TOPIC).needs(&["describe-configs topic orders"]).shows("retention.ms"),
        describe(A_NODE, "").needs(&["describe-configs cluster"]),
        ask::<ListConfigResourcesResponse>("ListConfigResources", ListConfigResourcesRequest::default())
            .needs(&["describe-configs cluster"]),
        ask::<AlterConfigsResponse>("AlterConfigs", of!(AlterConfigsRequest { resources: vec![altered] }))
            .needs(&["alter-configs topic orders"]),
        ask::<AlterConfigsResponse>(
            "IncrementalAlterConfigs",
            of!(IncrementalAlterConfigsRequest { resources: vec![step] }),
        )
        .needs(&["alter-configs topic orders"]),
        ask::<DescribeLogDirsResponse>("DescribeLogDirs", DescribeLogDirsRequest::default()).needs(DESCRIBE_CLUSTER),
        ask::<DescribeQuorumResponse>("DescribeQuorum", DescribeQuorumRequest::default()).needs(DESCRIBE_CLUSTER),
        ask::<ListReassignmentsResponse>("ListPartitionReassignments", ListReassignmentsRequest::default())
            .needs(DESCRIBE_CLUSTER),
        ask::<AlterReassignmentsResponse>("AlterPartitionReassignments", AlterReassignmentsRequest::default())
            .needs(ALTER_CLUSTER),
        ask::<AlterLogDirsResponse>(
            "AlterReplicaLogDirs",
            AlterLogDirsRequest {
                dirs: vec![AlterableLogDir {
                    path: "balsa".into(),
                    topics: vec![AlterableLogDirTopic { name: TOPIC.into(), partitions: vec![0] }],
                }],
            },
        )
        .needs(ALTER_CLUSTER),
        ask::<ElectLeadersResponse>("ElectLeaders", ElectLeadersRequest::default()).needs(ALTER_CLUSTER),
    ]
}

fn groups() -> Vec<Case> {
    let (group, member) = (|| GROUP.to_owned(), || "gone".to_owned());
    let protocols = vec![of!(JoinProtocol { name: "range".into() })];
    let join = of!(JoinGroupRequest {
        group_id: group(),
        member_id: member(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: protocols,
    });
    let leave = of!(LeaveGroupRequest { group_id: group(), members: vec![of!(LeavingMember { member_id: member() })] });
    let wanted = Some(vec![OffsetFetchTopic { name: TOPIC.into(), partition_indexes: vec![0] }]);
    let fetch = of!(OffsetFetchRequest {
        groups: vec![OffsetFetchGroup { group_id: group(), topics: wanted, ..Default::default() }]
    });
    let forgotten = vec![OffsetDeleteTopic { name: TOPIC.into(), partitions: vec![PartitionIndex::default()] }];
    let beat = of!(ConsumerGroupHeartbeatRequest {
        group_id: group(),
        member_id: member(),
        member_epoch: 1,
        subscribed_topic_names: Some(vec![TOPIC.into()]),
    });
    let describe = of!(ConsumerGroupDescribeRequest { group_ids: vec![group()] });
    let as_no_member = |request: Request| request.needs(READ_GROUP).or_fails(UNKNOWN_MEMBER);
    vec![
        as_no_member(ask::<JoinGroupResponse>("JoinGroup", join)),
        as_no_member(ask::<SyncGroupResponse>(
            "SyncGroup",
            of!(SyncGroupRequest { group_id: group(), member_id: member() }),
        )),
        as_no_member(ask::<HeartbeatResponse>(
            "Heartbeat",
            of!(HeartbeatRequest { group_id: group(), member_id: member() }),
        )),
        as_no_member(ask::<LeaveGroupResponse>("LeaveGroup", leave)),
        ask::<ConsumerGroupHeartbeatResponse>("ConsumerGroupHeartbeat", beat)
            .needs(&["read group billing", "describe topic orders"])
            .or_fails(UNKNOWN_MEMBER),
        // This request does not find a classic group.
        ask::<ConsumerGroupDescribeResponse>("ConsumerGroupDescribe", describe)
            .needs(DESCRIBE_GROUP)
            .or_fails("error_code: 69"),
        ask::<OffsetCommitResponse>("OffsetCommit", commit(GROUP, &[TOPIC], 1))
            .needs(&["read group billing", "read topic orders"]),
        ask::<OffsetFetchResponse>("OffsetFetch", fetch)
            .needs(&["describe group billing", "describe topic orders"])
            .shows("committed_offset: 1"),
        ask::<DescribeGroupsResponse>("DescribeGroups", of!(DescribeGroupsRequest { groups: vec![group()] }))
            .needs(DESCRIBE_GROUP)
            .shows("Empty"),
        ask::<ListGroupsResponse>("ListGroups", ListGroupsRequest::default()).needs(DESCRIBE_GROUP).lists(GROUP),
        ask::<OffsetDeleteResponse>("OffsetDelete", OffsetDeleteRequest { group_id: group(), topics: forgotten })
            .needs(&["delete group billing", "read topic orders"])
            .after(&set_position()),
        ask::<DeleteGroupsResponse>("DeleteGroups", DeleteGroupsRequest { groups_names: vec![group()] })
            .needs(&["delete group billing"])
            .after(&set_position()),
    ]
}

/// Opens a share session, and then fetches or accepts a record.
fn in_share_session(name: &'static str) -> Request {
    Request::new(name, String::new(), move |caller| async move {
        let named = of!(MetadataRequest { topics: Some(vec![of!(MetadataRequestTopic { name: Some(TOPIC.into()) })]) });
        let metadata =
            caller.as_user(ADMINISTRATOR).kafka().await.ask::<MetadataResponse>(apis::METADATA, &named).await;
        let topic_id = metadata.expect("a response").topics[0].topic_id;
        let mut topics = vec![ShareTopic { topic_id, partitions: vec![SharePartition::default()] }];
        let open = of!(ShareFetchRequest { group_id: Some(GROUP.into()), member_id: Some("one".into()) });
        let mut connection = caller.kafka().await;
        if name == "ShareFetch" {
            let fetch = ShareFetchRequest { topics, max_records: 1, ..open };
            return outcome_of(connection.ask::<ShareFetchResponse>(apis::SHARE_FETCH, &fetch).await);
        }
        connection.ask::<ShareFetchResponse>(apis::SHARE_FETCH, &open).await;
        topics[0].partitions[0].acknowledgement_batches.push(of!(AcknowledgementBatch { acknowledge_types: vec![1] }));
        let ShareFetchRequest { group_id, member_id, .. } = open;
        let accept =
            ShareAcknowledgeRequest { group_id, member_id, topics, share_session_epoch: 1, is_renew_ack: false };
        outcome_of(connection.ask::<ShareAcknowledgeResponse>(apis::SHARE_ACKNOWLEDGE, &accept).await)
    })
}

/// Most name a consumer group, which is refused after authorization.
fn share_groups() -> Vec<Case> {
    const WORK: &[&str] = &["read group billing", "read topic orders"];
    const NOT_FOUND: &str = "error_code: 69";
    let join = of!(ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "one".into(),
        subscribed_topic_names: Some(vec![TOPIC.into()])
    });
    let describe = of!(ShareGroupDescribeRequest { group_ids: vec![GROUP.into()] });
    let topics = Some(vec![DescribeShareOffsetsTopic { topic_name: TOPIC.into(), partitions: vec![0] }]);
    let offsets =
        DescribeShareGroupOffsetsRequest { groups: vec![DescribeShareOffsetsGroup { group_id: GROUP.into(), topics }] };
    let topics = vec![AlterShareOffsetsTopic { topic_name: TOPIC.into(), partitions: vec![Default::default()] }];
    let alter = AlterShareGroupOffsetsRequest { group_id: "idle".into(), topics };
    let alter = ask::<AlterShareGroupOffsetsResponse>("AlterShareGroupOffsets", alter);
    let topics = vec![DeleteShareOffsetsTopic { topic_name: TOPIC.into() }];
    let delete = DeleteShareGroupOffsetsRequest { group_id: "idle".into(), topics };
    vec![
        ask::<ShareGroupHeartbeatResponse>("ShareGroupHeartbeat", join)
            .needs(&["read group billing", "describe topic orders"])
            .or_fails(NOT_FOUND),
        ask::<ShareGroupDescribeResponse>("ShareGroupDescribe", describe).needs(DESCRIBE_GROUP).or_fails(NOT_FOUND),
        in_share_session("ShareFetch").needs(WORK).or_fails("is a consumer group"),
        in_share_session("ShareAcknowledge").needs(WORK).or_fails("error_code: 121"),
        ask::<DescribeShareGroupOffsetsResponse>("DescribeShareGroupOffsets", offsets)
            .needs(&["describe group billing", "describe topic orders"]),
        alter.clone().needs(&["read group idle", "read topic orders"]),
        ask::<DeleteShareGroupOffsetsResponse>("DeleteShareGroupOffsets", delete)
            .needs(&["delete group idle", "read topic orders"])
            .before(&alter),
    ]
}

/// They name a producer id that does not exist, so no transaction opens.
fn transactions() -> Vec<Case> {
    const WRITE_ID: &str = "write transactional-id till";
    const DESCRIBE_ID: &[&str] = &["describe transactional-id till"];
    const UNKNOWN_PRODUCER: &str = "error_code: 49";
    let (id, topics) = (|| "till".to_owned(), || vec![TxnTopic { name: TOPIC.into(), partitions: vec![0] }]);
    let init = of!(InitProducerIdRequest { transactional_id: Some(id()), transaction_timeout_ms: 60_000 });
    let init = ask::<InitProducerIdResponse>("InitProducerId", init);
    let add = of!(AddPartitionsToTxnRequest { transactional_id: id(), producer_id: -1, topics: topics() });
    let add_group = of!(AddOffsetsToTxnRequest { transactional_id: id(), producer_id: -1, group_id: GROUP.into() });
    let offsets = vec![TxnOffsetCommitTopic { name: TOPIC.into(), partitions: vec![Default::default()] }];
    let commit = of!(TxnOffsetCommitRequest {
        transactional_id: id(),
        producer_id: -1,
        group_id: GROUP.into(),
        topics: offsets
    });
    let markers = vec![of!(TxnMarker { producer_id: -1, topics: topics() })];
    vec![
        init.clone().needs(&[WRITE_ID]),
        ask::<AddPartitionsToTxnResponse>("AddPartitionsToTxn", add)
            .needs(&[WRITE_ID, "write topic orders"])
            .or_fails(UNKNOWN_PRODUCER),
        ask::<AddOffsetsToTxnResponse>("AddOffsetsToTxn", add_group)
            .needs(&[WRITE_ID, "read group billing"])
            .or_fails(UNKNOWN_PRODUCER),
        ask::<TxnOffsetCommitResponse>("TxnOffsetCommit", commit)
            .needs(&[WRITE_ID, "read group billing", "read topic orders"])
            .or_fails(UNKNOWN_PRODUCER),
        ask::<EndTxnResponse>("EndTxn", of!(EndTxnRequest { transactional_id: id(), producer_id: -1 }))
            .needs(&[WRITE_ID])
            .or_fails(UNKNOWN_PRODUCER),
        ask::<WriteTxnMarkersResponse>("WriteTxnMarkers", WriteTxnMarkersRequest { markers })
            .needs(ALTER_CLUSTER)
            .or_fails("error_code: 48"),
        ask::<DescribeProducersResponse>("DescribeProducers", DescribeProducersRequest { topics: topics() })
            .needs(&["read topic orders"]),
        ask::<DescribeTransactionsResponse>(
            "DescribeTransactions",
            DescribeTransactionsRequest { transactional_ids: vec![id()] },
        )
        .needs(DESCRIBE_ID)
        .shows("Empty")
        .before(&init),
        ask::<ListTransactionsResponse>("ListTransactions", ListTransactionsRequest::default())
            .needs(DESCRIBE_ID)
            .lists("till")
            .before(&init),
    ]
}

/// Finds the ACLs of a principal.
pub fn acls_of(principal: &str) -> AclFilter {
    let (any, principal) = (1, Some(principal.into()));
    of!(AclFilter {
        resource_type_filter: any,
        pattern_type_filter: any,
        operation: any,
        permission_type: any,
        principal_filter: principal
    })
}

/// Lets a principal read the topics that begin so.
pub fn reading_acl(principal: &str, prefix: &str) -> CreateAclsRequest {
    let (prefixed, read, allow) = (4, 3, 3);
    let creation = AclCreation {
        resource_type: A_TOPIC,
        resource_name: prefix.into(),
        resource_pattern_type: prefixed,
        principal: principal.into(),
        host: "*".into(),
        operation: read,
        permission_type: allow,
    };
    CreateAclsRequest { creations: vec![creation] }
}

pub fn access() -> Vec<Case> {
    let create = ask::<CreateAclsResponse>("CreateAcls", reading_acl("User:bob", "bobs."));
    let password = CredentialUpsertion {
        name: "bob".into(),
        mechanism: 1,
        iterations: 4_096,
        salt: vec![1; 16].into(),
        salted_password: vec![2; 32].into(),
    };
    let alter = of!(AlterCredentialsRequest { upsertions: vec![password] });
    let entity = vec![QuotaEntity { entity_type: "user".into(), entity_name: Some("limited".into()) }];
    let ops = vec![QuotaOp { key: "producer_byte_rate".into(), value: 1_f64.to_bits() as i64, remove: false }];
    let limit = of!(AlterQuotasRequest { entries: vec![QuotaAlteration { entity, ops }] });
    vec![
        create.clone().needs(ALTER_CLUSTER),
        ask::<AlterQuotasResponse>("AlterClientQuotas", limit).needs(&["alter-configs cluster"]),
        ask::<DescribeQuotasResponse>("DescribeClientQuotas", DescribeQuotasRequest::default())
            .needs(&["describe-configs cluster"])
            .lists("limited"),
        ask::<DescribeAclsResponse>("DescribeAcls", acls_of("User:bob")).needs(DESCRIBE_CLUSTER).shows("bobs."),
        ask::<DeleteAclsResponse>("DeleteAcls", DeleteAclsRequest { filters: vec![acls_of("User:bob")] })
            .needs(ALTER_CLUSTER)
            .shows("bobs.")
            .before(&create),
        ask::<AlterCredentialsResponse>("AlterUserScramCredentials", alter).needs(ALTER_CLUSTER),
        ask::<DescribeCredentialsResponse>("DescribeUserScramCredentials", DescribeCredentialsRequest::default())
            .needs(DESCRIBE_CLUSTER)
            .shows("bob"),
    ]
}
