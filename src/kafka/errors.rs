//! Kafka's error codes, and the mapping from service errors to them.
//!
//! Clients retry some codes automatically and fail on others. A transient error that did not happen maps to a retriable
//! code. An error that may have happened maps to a timeout, which only idempotent producers can retry safely.

use balsa_access::Kind;
use balsa_batch::{BatchError, PackedError};
use balsa_common::limits::ERROR_TEXT_BYTES_MAX;
use balsa_common::results::{Rejection, RuleRejection, TransactionRejection};
use balsa_group::driver::CommandError;
use balsa_server::service::consumers::GroupError;
use balsa_server::service::transactions::TransactionError;
use balsa_server::service::{Cause, ServiceError};
use balsa_state::access::AccessFault;

pub(crate) const UNKNOWN_SERVER_ERROR: i16 = -1;
pub const NONE: i16 = 0;
pub const OFFSET_OUT_OF_RANGE: i16 = 1;
pub(crate) const CORRUPT_MESSAGE: i16 = 2;
pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
pub(crate) const LEADER_NOT_AVAILABLE: i16 = 5;
pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
pub const REQUEST_TIMED_OUT: i16 = 7;
pub const MESSAGE_TOO_LARGE: i16 = 10;
pub(crate) const OFFSET_METADATA_TOO_LARGE: i16 = 12;
pub const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
pub(crate) const COORDINATOR_NOT_AVAILABLE: i16 = 15;
pub const NOT_COORDINATOR: i16 = 16;
pub(crate) const INVALID_TOPIC: i16 = 17;
pub(crate) const NOT_ENOUGH_REPLICAS: i16 = 19;
pub(crate) const INVALID_REQUIRED_ACKS: i16 = 21;
pub(crate) const ILLEGAL_GENERATION: i16 = 22;
pub(crate) const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
pub const INVALID_GROUP_ID: i16 = 24;
pub const UNKNOWN_MEMBER_ID: i16 = 25;
pub(crate) const INVALID_SESSION_TIMEOUT: i16 = 26;
pub const REBALANCE_IN_PROGRESS: i16 = 27;
pub const INVALID_COMMIT_OFFSET_SIZE: i16 = 28;
pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
pub const GROUP_AUTHORIZATION_FAILED: i16 = 30;
pub const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
pub(crate) const INVALID_TIMESTAMP: i16 = 32;
pub(crate) const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
pub(crate) const ILLEGAL_SASL_STATE: i16 = 34;
pub(crate) const UNSUPPORTED_VERSION: i16 = 35;
pub(crate) const TOPIC_ALREADY_EXISTS: i16 = 36;
pub(crate) const INVALID_PARTITIONS: i16 = 37;
pub(crate) const INVALID_REPLICATION_FACTOR: i16 = 38;
pub(crate) const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
pub const INVALID_CONFIG: i16 = 40;
pub(crate) const INVALID_REQUEST: i16 = 42;
pub(crate) const POLICY_VIOLATION: i16 = 44;
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
pub const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;
pub const INVALID_PRODUCER_EPOCH: i16 = 47;
pub const INVALID_TXN_STATE: i16 = 48;
pub const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
pub(crate) const INVALID_TRANSACTION_TIMEOUT: i16 = 50;
pub const CONCURRENT_TRANSACTIONS: i16 = 51;
pub(crate) const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
pub(crate) const OPERATION_NOT_ATTEMPTED: i16 = 55;
pub(crate) const KAFKA_STORAGE_ERROR: i16 = 56;
pub(crate) const LOG_DIR_NOT_FOUND: i16 = 57;
pub const SASL_AUTHENTICATION_FAILED: i16 = 58;
pub const UNKNOWN_PRODUCER_ID: i16 = 59;
pub const NON_EMPTY_GROUP: i16 = 68;
pub const GROUP_ID_NOT_FOUND: i16 = 69;
pub(crate) const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
pub(crate) const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
pub const FENCED_LEADER_EPOCH: i16 = 74;
pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
pub(crate) const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
pub const MEMBER_ID_REQUIRED: i16 = 79;
pub const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
pub const GROUP_MAX_SIZE_REACHED: i16 = 81;
pub const FENCED_INSTANCE_ID: i16 = 82;
pub(crate) const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
pub const ELECTION_NOT_NEEDED: i16 = 84;
pub const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
pub const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
pub(crate) const INVALID_RECORD: i16 = 87;
pub const UNSTABLE_OFFSET_COMMIT: i16 = 88;
pub const PRODUCER_FENCED: i16 = 90;
pub(crate) const RESOURCE_NOT_FOUND: i16 = 91;
pub(crate) const UNACCEPTABLE_CREDENTIAL: i16 = 93;
pub const UNKNOWN_TOPIC_ID: i16 = 100;
pub(crate) const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
pub const FENCED_MEMBER_EPOCH: i16 = 110;
pub(crate) const UNRELEASED_INSTANCE_ID: i16 = 111;
pub(crate) const UNSUPPORTED_ASSIGNOR: i16 = 112;
pub const STALE_MEMBER_EPOCH: i16 = 113;
pub(crate) const TRANSACTION_ABORTABLE: i16 = 120;
pub(crate) const INVALID_RECORD_STATE: i16 = 121;
pub(crate) const SHARE_SESSION_NOT_FOUND: i16 = 122;
pub(crate) const INVALID_SHARE_SESSION_EPOCH: i16 = 123;
pub(crate) const INVALID_REGULAR_EXPRESSION: i16 = 128;
pub const REBOOTSTRAP_REQUIRED: i16 = 129;
pub(crate) const SHARE_SESSION_LIMIT_REACHED: i16 = 133;

/// Whether a client's program or settings must change before the request can succeed. Missing permissions are audited instead.
pub(super) fn is_clients_fault(code: i16) -> bool {
    matches!(
        code,
        CORRUPT_MESSAGE
            | MESSAGE_TOO_LARGE
            | OFFSET_METADATA_TOO_LARGE
            | INVALID_TOPIC
            | INVALID_REQUIRED_ACKS
            | INCONSISTENT_GROUP_PROTOCOL
            | INVALID_GROUP_ID
            | INVALID_SESSION_TIMEOUT
            | INVALID_COMMIT_OFFSET_SIZE
            | UNSUPPORTED_VERSION
            | INVALID_REPLICATION_FACTOR
            | INVALID_REQUEST
            | INVALID_TRANSACTION_TIMEOUT
            | UNSUPPORTED_COMPRESSION_TYPE
            | GROUP_MAX_SIZE_REACHED
            | INVALID_RECORD
            | INVALID_TIMESTAMP
            | UNRELEASED_INSTANCE_ID
            | UNSUPPORTED_ASSIGNOR
            | INVALID_REGULAR_EXPRESSION
            | UNKNOWN_SERVER_ERROR
    )
}

/// A code with its reason in words.
pub(super) type Refusal = (i16, String);

/// An error text may quote the request, and a response may repeat it for each element.
pub(super) fn shortened(text: String) -> String {
    const ELLIPSIS: &str = "...";
    match text.len() > ERROR_TEXT_BYTES_MAX {
        true => [&text[..text.floor_char_boundary(ERROR_TEXT_BYTES_MAX - ELLIPSIS.len())], ELLIPSIS].concat(),
        false => text,
    }
}

pub(super) fn to_refusal(error: ServiceError) -> Refusal {
    match &error.cause {
        // Programs look for Kafka's wording.
        Cause::TopicExists(name) => (TOPIC_ALREADY_EXISTS, format!("Topic '{name}' already exists.")),
        _ => (code_of(&error), shortened(error.to_string())),
    }
}

/// For a topic that was looked up by a name, which may be impossible.
pub(super) fn to_refusal_of_topic(name: &str, error: ServiceError) -> Refusal {
    match balsa_state::catalog::validate_topic_name(name) {
        Err(why) if !error.is_denial() => (INVALID_TOPIC, why.to_string()),
        _ => to_refusal(error),
    }
}

/// The code and the message of an answer.
pub(super) fn to_fields(result: Result<(), Refusal>) -> (i16, Option<String>) {
    result.map_or_else(|(code, text)| (code, Some(shortened(text))), |()| (NONE, None))
}

pub fn code_of(error: &ServiceError) -> i16 {
    match &error.cause {
        Cause::Access { fault: AccessFault::NoSuchVerifier, .. } => RESOURCE_NOT_FOUND,
        Cause::Invalid(_) | Cause::Access { .. } => INVALID_REQUEST,
        Cause::Denied { wanted, .. } if wanted.kind == Kind::Topic => TOPIC_AUTHORIZATION_FAILED,
        Cause::Denied { wanted, .. } if wanted.kind == Kind::Group => GROUP_AUTHORIZATION_FAILED,
        Cause::Denied { wanted, .. } if wanted.kind == Kind::TransactionalId => TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        Cause::Denied { .. } | Cause::Unauthenticated(_) => CLUSTER_AUTHORIZATION_FAILED,
        Cause::TooLarge { .. } => MESSAGE_TOO_LARGE,
        Cause::Batch(error) => code_of_batch(&PackedError::Batch(error.clone())),
        Cause::KeyMissing { .. } => INVALID_RECORD,
        Cause::TimestampOutOfRange { .. } => INVALID_TIMESTAMP,
        Cause::Packed(error) => code_of_batch(error),
        Cause::UnknownTopic(_) | Cause::UnknownPartition { .. } => UNKNOWN_TOPIC_OR_PARTITION,
        Cause::TopicExists(_) => TOPIC_ALREADY_EXISTS,
        Cause::TooFewNodes { .. } => INVALID_REPLICATION_FACTOR,
        Cause::FewerPartitions { .. } => INVALID_PARTITIONS,
        Cause::Rejected { rejection, .. } => code_of_rejection(rejection),
        Cause::Trimmed { .. } | Cause::PastTail { .. } | Cause::OtherHistory { .. } | Cause::Compacted { .. } => {
            OFFSET_OUT_OF_RANGE
        }
        Cause::NoLeader { .. }
        | Cause::NotIndexedYet { .. }
        | Cause::ReplicaUnavailable { .. }
        | Cause::ShuttingDown => NOT_LEADER_OR_FOLLOWER,
        Cause::NoQuorum { .. } | Cause::Overloaded(_) => NOT_ENOUGH_REPLICAS,
        Cause::Unknown { .. } => REQUEST_TIMED_OUT,
        Cause::Command { source, .. } => match source {
            error if error.may_have_happened() => REQUEST_TIMED_OUT,
            CommandError::NotHosted(_) | CommandError::DiskHangs | CommandError::ShuttingDown { .. } => {
                NOT_LEADER_OR_FOLLOWER
            }
            CommandError::DiskFull { .. } => KAFKA_STORAGE_ERROR,
            CommandError::JournalFull | CommandError::Propose(_) => NOT_ENOUGH_REPLICAS,
        },
        Cause::Storage { .. } => KAFKA_STORAGE_ERROR,
    }
}

/// The error code for a produced batch.
pub(crate) fn code_of_produced(error: &ServiceError) -> i16 {
    match &error.cause {
        // It sends everything again, in order, and is at work as before.
        Cause::Rejected { rejection: Rejection::Conflict { .. }, .. } => NOT_LEADER_OR_FOLLOWER,
        // The majority may have a new leader. After `NOT_ENOUGH_REPLICAS`, producers retry here without looking for it.
        Cause::NoQuorum { .. } => NOT_LEADER_OR_FOLLOWER,
        _ => code_of(error),
    }
}

/// What a consumer is told that reads, or asks for offsets: its client throws any other code at its program.
pub(crate) fn code_of_read(error: &ServiceError) -> i16 {
    match code_of(error) {
        INVALID_REQUEST => UNKNOWN_TOPIC_OR_PARTITION,
        TOPIC_AUTHORIZATION_FAILED => TOPIC_AUTHORIZATION_FAILED,
        known @ (UNKNOWN_TOPIC_OR_PARTITION | OFFSET_OUT_OF_RANGE | NOT_LEADER_OR_FOLLOWER | KAFKA_STORAGE_ERROR) => {
            known
        }
        // It asks again, somebody else if need be.
        NOT_ENOUGH_REPLICAS | REQUEST_TIMED_OUT | CLUSTER_AUTHORIZATION_FAILED => NOT_LEADER_OR_FOLLOWER,
        _ => UNKNOWN_SERVER_ERROR,
    }
}

fn code_of_batch(error: &PackedError) -> i16 {
    match error {
        PackedError::Batch(error) if error.is_checksum() => CORRUPT_MESSAGE,
        PackedError::Batch(error) if error.is_size() => MESSAGE_TOO_LARGE,
        // Its client divides it.
        PackedError::Batch(BatchError::RecordsCount { count, max }) if *count > *max as i64 => MESSAGE_TOO_LARGE,
        PackedError::CodecUnknown(_) => UNSUPPORTED_COMPRESSION_TYPE,
        PackedError::UnpackedTooLong { .. } | PackedError::RecordTooLong { .. } => MESSAGE_TOO_LARGE,
        _ => INVALID_RECORD,
    }
}

fn code_of_rejection(rejection: &Rejection) -> i16 {
    match rejection {
        Rejection::SessionUnknown { .. } => UNKNOWN_PRODUCER_ID,
        Rejection::SessionEpochOld { .. } => INVALID_PRODUCER_EPOCH,
        Rejection::SequenceGap { .. } => OUT_OF_ORDER_SEQUENCE_NUMBER,
        Rejection::SequenceOld { .. } => DUPLICATE_SEQUENCE_NUMBER,
        Rejection::LimitReached { .. } => NOT_ENOUGH_REPLICAS,
        // After an error about its epoch, a producer would raise that, and send the batch again.
        Rejection::Mirror(_) | Rejection::Fenced { .. } => POLICY_VIOLATION,
        Rejection::KeyMisplaced { .. } => INVALID_RECORD,
        Rejection::Rule(RuleRejection::Outdated) => NOT_ENOUGH_REPLICAS,
        Rejection::Rule(_) | Rejection::KeyChanged { .. } => POLICY_VIOLATION,
        Rejection::Conflict { .. } => INVALID_REQUEST,
        Rejection::Transaction(rejection) => match rejection {
            TransactionRejection::Fenced => PRODUCER_FENCED,
            TransactionRejection::UnknownProducer => INVALID_PRODUCER_ID_MAPPING,
            TransactionRejection::InvalidState => INVALID_TXN_STATE,
            TransactionRejection::Concurrent => CONCURRENT_TRANSACTIONS,
            TransactionRejection::Stale => NOT_COORDINATOR,
        },
        _ => UNKNOWN_SERVER_ERROR,
    }
}

pub(crate) fn code_of_group(error: &GroupError) -> i16 {
    match error {
        GroupError::NotHere => NOT_COORDINATOR,
        GroupError::UnknownMember => UNKNOWN_MEMBER_ID,
        GroupError::OtherGeneration => ILLEGAL_GENERATION,
        GroupError::Rebalancing => REBALANCE_IN_PROGRESS,
        GroupError::OtherProtocol => INCONSISTENT_GROUP_PROTOCOL,
        GroupError::SessionTime => INVALID_SESSION_TIMEOUT,
        GroupError::NeedsId(_) => MEMBER_ID_REQUIRED,
        GroupError::Replaced => FENCED_INSTANCE_ID,
        GroupError::InstanceInUse => UNRELEASED_INSTANCE_ID,
        GroupError::FencedEpoch => FENCED_MEMBER_EPOCH,
        GroupError::StaleEpoch => STALE_MEMBER_EPOCH,
        GroupError::Concurrent => COORDINATOR_LOAD_IN_PROGRESS,
        GroupError::UnknownAssignor => UNSUPPORTED_ASSIGNOR,
        GroupError::BadPattern(_) => INVALID_REGULAR_EXPRESSION,
        GroupError::BadRequest(_) => INVALID_REQUEST,
        GroupError::HiddenTopics => TOPIC_AUTHORIZATION_FAILED,
        GroupError::NotEmpty => NON_EMPTY_GROUP,
        GroupError::NotFound => GROUP_ID_NOT_FOUND,
        GroupError::BadName => INVALID_GROUP_ID,
        GroupError::TooLarge | GroupError::Full(_) => GROUP_MAX_SIZE_REACHED,
        GroupError::Service(error @ ServiceError { cause: Cause::Denied { .. }, .. }) => code_of(error),
        // Whatever it is, another node may coordinate by now.
        GroupError::Service(_) => COORDINATOR_NOT_AVAILABLE,
    }
}

/// The error code for an offset commit.
pub(crate) fn code_of_commit(error: &GroupError) -> i16 {
    match error {
        GroupError::TooLarge | GroupError::Full(_) => INVALID_COMMIT_OFFSET_SIZE,
        error => code_of_group(error),
    }
}

/// The error code of the transaction coordinator. Older versions of some requests use others.
pub(crate) fn code_of_transaction(error: &TransactionError) -> i16 {
    match error {
        TransactionError::Rejected(rejection) => code_of_rejection(&Rejection::Transaction(*rejection)),
        TransactionError::BadId
        | TransactionError::Other(GroupError::Service(ServiceError { cause: Cause::Invalid(_), .. })) => {
            INVALID_REQUEST
        }
        TransactionError::BadTimeout => INVALID_TRANSACTION_TIMEOUT,
        TransactionError::Other(error) => code_of_commit(error),
    }
}

/// The error code for an offset fetch. Java consumers before 3.9 treat `COORDINATOR_NOT_AVAILABLE` as fatal here.
pub(crate) fn code_of_offset_fetch(error: &GroupError) -> i16 {
    match code_of_group(error) {
        COORDINATOR_NOT_AVAILABLE => NOT_COORDINATOR,
        code => code,
    }
}
