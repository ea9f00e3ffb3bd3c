//! Which code a client gets for which failure. The numbers are those of Kafka's protocol.

use crate::apis;
use crate::errors::*;
use crate::messages::*;
use crate::queues::response::{code_of_acknowledgement, code_of_share_fetch};
use balsa_access::{Kind, Names, Operation, Permission};
use balsa_batch::{BatchError, PackedError};
use balsa_common::ids::{GroupId, LogIndex, Offset, Term};
use balsa_common::results::Rejection;
use balsa_group::driver::CommandError;
use balsa_group::effects::ProposeError;
use balsa_server::service::consumers::GroupError;
use balsa_server::service::{Cause, ServiceError, Unproven};
use balsa_state::access::AccessFault;
use balsa_storage::segments::SegmentsError;

fn denied(kind: Kind) -> Cause {
    Cause::Denied {
        user: "ann".into(),
        lacks_groups: false,
        wanted: Box::new(Permission { kind, names: Names::ALL, operation: Operation::Read }),
    }
}

#[test]
fn what_clients_repeat_by_themselves_is_told_apart_from_what_ends_them() {
    let (what, missing) = (String::new, Vec::new);
    let command = |source| Cause::Command { what: what(), source };
    let lost = ProposeError::LostLeadership { index: LogIndex(1), term: Term(1), leader: None };
    for (cause, to_others, to_readers) in [
        (Cause::Invalid(what()), 42, 3),
        (Cause::Access { change: what(), fault: AccessFault::NoSuchRole }, 42, 3),
        (Cause::Rejected { what: what(), rejection: Rejection::SequenceGap { sequence: 1, expected: 0 } }, 45, -1),
        (denied(Kind::Topic), 29, 29),
        (denied(Kind::Cluster), 31, 6),
        (Cause::Unauthenticated(Unproven::Outdated), 31, 6),
        (Cause::UnknownTopic(what()), 3, 3),
        (Cause::UnknownPartition { topic: what(), partition: 1, partitions: 1 }, 3, 3),
        (Cause::Trimmed { what: what(), wanted: Offset(0), start: Offset(1) }, 1, 1),
        (Cause::PastTail { what: what(), wanted: Offset(1), tail: Offset(0) }, 1, 1),
        (Cause::NoLeader { what: what(), missing: missing() }, 6, 6),
        (Cause::ShuttingDown, 6, 6),
        (Cause::NoQuorum { what: what(), missing: missing() }, 19, 6),
        (Cause::Overloaded(what()), 19, 6),
        (Cause::Unknown { what: what(), reason: what(), missing: missing() }, 7, 6),
        (command(lost.into()), 7, 6),
        (command(CommandError::ShuttingDown { handed_over: true }), 7, 6),
        (command(CommandError::ShuttingDown { handed_over: false }), 6, 6),
        (command(CommandError::NotHosted(GroupId(1))), 6, 6),
        (command(CommandError::JournalFull), 19, 6),
        (command(ProposeError::TooManyWaiting { waiting: 1, limit: 1 }.into()), 19, 6),
        (command(CommandError::DiskFull { group: GroupId(1), full: missing() }), 56, 56),
        (Cause::Storage { what: what(), source: SegmentsError::Removed { file: "f".into() } }, 56, 56),
        (Cause::TooLarge { what: "", actual: 2, limit: 1 }, 10, -1),
        (Cause::TopicExists(what()), 36, -1),
        (Cause::FewerPartitions { topic: what(), wanted: 1, present: 2 }, 37, -1),
        (Cause::TooFewNodes { topic: what(), wanted: 2, nodes: 1 }, 38, -1),
    ] {
        // Producers must look for the majority's leader.
        let to_producers = if matches!(cause, Cause::NoQuorum { .. }) { 6 } else { to_others };
        let error = ServiceError::from(cause);
        assert_eq!(
            (code_of(&error), code_of_produced(&error), code_of_read(&error)),
            (to_others, to_producers, to_readers),
            "{error:?}"
        );
        assert!([-1, 3, 6, 29, 56, 100].contains(&code_of_share_fetch(&error)), "Java expects no other: {error:?}");
        if matches!(to_others, 6 | 7 | 19 | 56) {
            assert_eq!((code_of_share_fetch(&error), code_of_acknowledgement(&error)), (to_readers, to_others));
        }
    }
}

#[test]
fn a_producer_is_told_whether_to_divide_repeat_or_give_up_a_batch() {
    let packed = |error: BatchError| Cause::Packed(error.into());
    let rejected = |rejection| Cause::Rejected { what: String::new(), rejection };
    for (cause, code) in [
        (Cause::Batch(BatchError::ChecksumWrong { said: 1, actual: 2 }), 2),
        (packed(BatchError::TooLong { len: 2, max: 1 }), 10),
        (packed(BatchError::RecordsCount { count: 11, max: 10 }), 10),
        (packed(BatchError::RecordsCount { count: 0, max: 10 }), 87),
        (packed(BatchError::Transactional), 87),
        (Cause::Packed(PackedError::UnpackedTooLong { max: 1 }), 10),
        (Cause::Packed(PackedError::RecordTooLong { number: 0, len: 2, max: 1 }), 10),
        (Cause::Packed(PackedError::CodecUnknown(5)), 76),
        (Cause::Packed(PackedError::Broken(String::new())), 87),
        (rejected(Rejection::SequenceGap { sequence: 1, expected: 0 }), 45),
        (rejected(Rejection::SequenceOld { sequence: 0, oldest: 1 }), 46),
        (rejected(Rejection::SessionEpochOld { epoch: 0, current: 1 }), 47),
        (rejected(Rejection::SessionUnknown { producer: 1 }), 59),
        (rejected(Rejection::LimitReached { which: 5, limit: 1 }), 19),
        (rejected(Rejection::Conflict { wanted: 1, actual: 0 }), 6),
        (rejected(Rejection::Malformed), -1),
    ] {
        let error = ServiceError::from(cause);
        assert_eq!(code_of_produced(&error), code, "{error:?}");
    }
}

#[test]
fn a_consumer_is_told_the_same_in_a_commit_and_a_fetch_of_offsets_with_two_exceptions() {
    let service = |cause: Cause| GroupError::Service(cause.into());
    for (error, expected) in [
        (GroupError::NotHere, [16; 3]),
        (GroupError::OtherGeneration, [22; 3]),
        (GroupError::OtherProtocol, [23; 3]),
        (GroupError::BadName, [24; 3]),
        (GroupError::UnknownMember, [25; 3]),
        (GroupError::SessionTime, [26; 3]),
        (GroupError::Rebalancing, [27; 3]),
        (GroupError::NotEmpty, [68; 3]),
        (GroupError::NotFound, [69; 3]),
        (GroupError::NeedsId("m".into()), [79; 3]),
        (GroupError::Replaced, [82; 3]),
        (GroupError::FencedEpoch, [110; 3]),
        (GroupError::InstanceInUse, [111; 3]),
        (GroupError::UnknownAssignor, [112; 3]),
        (GroupError::StaleEpoch, [113; 3]),
        (GroupError::BadPattern(String::new()), [128; 3]),
        (GroupError::Concurrent, [14; 3]),
        (service(denied(Kind::Group)), [30; 3]),
        (service(denied(Kind::Topic)), [29; 3]),
        (GroupError::TooLarge, [81, 28, 81]),
        (GroupError::Full(1), [81, 28, 81]),
        (service(Cause::Overloaded(String::new())), [15, 15, 16]),
    ] {
        assert_eq!(
            [code_of_group, code_of_commit, code_of_offset_fetch].map(|code| code(&error)),
            expected,
            "{error:?}"
        );
    }
}

#[test]
fn the_codes_that_handlers_name_have_kafkas_numbers() {
    assert_eq!([NONE, LEADER_NOT_AVAILABLE, OFFSET_METADATA_TOO_LARGE, COORDINATOR_LOAD_IN_PROGRESS], [0, 5, 12, 14]);
    assert_eq!([INVALID_TOPIC, INVALID_REQUIRED_ACKS, ILLEGAL_SASL_STATE, UNSUPPORTED_VERSION], [17, 21, 34, 35]);
    assert_eq!([INVALID_REPLICA_ASSIGNMENT, INVALID_CONFIG, SASL_AUTHENTICATION_FAILED], [39, 40, 58]);
    assert_eq!([GROUP_SUBSCRIBED_TO_TOPIC, UNKNOWN_TOPIC_ID], [86, 100]);
}

#[test]
fn a_conflict_is_an_invalid_request_for_all_but_producers() {
    let conflict = Cause::Rejected { what: String::new(), rejection: Rejection::Conflict { wanted: 1, actual: 0 } };
    assert_eq!(code_of(&conflict.into()), 42);
}

/// As in Kafka's definitions. An answer has them in all that it does not say, and an older request in all that it lacks.
#[test]
fn fields_that_are_not_set_have_kafkas_defaults() {
    let (produced, fetched) = (ProducedPartition::default(), FetchedPartition::default());
    assert_eq!([produced.base_offset, produced.log_append_time_ms, produced.log_start_offset], [-1; 3]);
    assert_eq!([fetched.high_watermark, fetched.last_stable_offset, fetched.log_start_offset], [-1; 3]);
    assert_eq!([LogDir::default().total_bytes, LogDir::default().usable_bytes], [-1; 2]);
    assert_eq!(
        [ListedOffset::default().leader_epoch, OffsetCommitPartition::default().committed_leader_epoch],
        [-1; 2]
    );
    let not_asked_for = [
        MetadataResponse::default().cluster_authorized_operations,
        MetadataTopic::default().topic_authorized_operations,
        DescribedGroup::default().authorized_operations,
    ];
    assert_eq!(not_asked_for, [i32::MIN; 3]);
    assert_eq!([AclCreation::default().resource_pattern_type, AclFilter::default().pattern_type_filter], [3; 2]);
    assert_eq!(DescribeClusterResponse::default().endpoint_type, 1);
    assert_eq!(JoinGroupResponse::default().protocol_name.as_deref(), Some(""), "before version 7 it can't be null");
    assert_eq!(CreatedTopic::default().configs, Some(Vec::new()));
}

#[test]
fn a_request_that_is_not_served_is_called_as_kafka_calls_it() {
    const NAMES: &str =
        "4=LeaderAndIsr 7=ControlledShutdown 24=AddPartitionsToTxn 25=AddOffsetsToTxn 28=TxnOffsetCommit
        34=AlterReplicaLogDirs 38=CreateDelegationToken 41=DescribeDelegationToken 43=ElectLeaders
        45=AlterPartitionReassignments 46=ListPartitionReassignments 49=AlterClientQuotas 55=DescribeQuorum
        57=UpdateFeatures 61=DescribeProducers 64=UnregisterBroker 65=DescribeTransactions 66=ListTransactions
        68=ConsumerGroupHeartbeat 69=ConsumerGroupDescribe 75=DescribeTopicPartitions 88=StreamsGroupHeartbeat";
    for (key, name) in NAMES.split_whitespace().map(|pair| pair.split_once('=').unwrap()) {
        assert_eq!(apis::name(key.parse().unwrap()), name);
    }
    assert_eq!([93, -1].map(apis::name), ["request 93", "request -1"]);
}
