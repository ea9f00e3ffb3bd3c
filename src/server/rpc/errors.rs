//! Maps errors to gRPC statuses.
//!
//! An unknown outcome is `DEADLINE_EXCEEDED`, the only standard code whose definition allows that the operation
//! completed. It is never `UNAVAILABLE`, which generic clients retry automatically.

use crate::hop::Lost;
use crate::service::transactions::TransactionError;
use crate::service::{Cause, ServiceError};
use balsa_batch::{BatchError, PackedError};
use balsa_client::Leader;
use balsa_common::limits::ERROR_TEXT_BYTES_MAX;
use balsa_common::metrics::Failure;
use balsa_common::results::{KeysRejection, MirrorRejection, Rejection, RuleRejection, TransactionRejection};
use balsa_common::wire;
use balsa_state::access::AccessFault;
use prost::Message;
use tonic::{Code, Status};
use wire::{Outcome, Reason};

/// Ends a text that was cut.
const ELLIPSIS: &str = "...";

/// What only gRPC can fail at, before the service is asked or instead of it.
#[derive(Debug, thiserror::Error)]
#[cfg_attr(madsim, allow(dead_code))] // simulated requests have no size
pub enum CallError {
    /// The request is larger than any may be; it was not read.
    #[error("the request is {actual} bytes; at most {limit} are allowed, and nothing was done: send less at a time")]
    RequestTooLarge { actual: u64, limit: u64 },
    /// Counting stops beyond the limit, so there may be more than `actual`.
    #[error(
        "the request has at least {actual} elements in its lists; at most {limit} are allowed: send fewer at a time"
    )]
    TooManyElements { actual: u64, limit: u64 },
    #[error("the request is not a valid protobuf message")]
    Malformed,
    /// The node that was asked in our place does not answer.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The node does not serve yet.
    #[error("the node is starting: it is waiting for the other initial members or loading its data; try another node")]
    NotServing,
    #[error("the cluster is being upgraded from an older release; `balsa status` names the nodes that it waits for")]
    Upgrading,
    #[error("this node has reached its limit of connections; `balsa clients` shows who has them")]
    TooManyConnections,
    #[error(
        "this address belongs to another cluster than the client's servers; check the nodes' advertised addresses"
    )]
    OtherCluster,
    /// The client's own deadline is over.
    #[error("the request's deadline was exceeded; it may have happened")]
    Expired,
}

/// A row of the table: code, reason, what was wanted, and its limit.
type Row = (Code, Reason, u64, u64);

fn to_detail((_, reason, wanted, limit): Row, may_have_happened: bool, leader: Option<&Leader>) -> wire::ErrorDetail {
    let outcome = if may_have_happened { Outcome::MayHaveHappened } else { Outcome::DidNotHappen };
    let leader = leader.cloned().map(leader_to_wire);
    wire::ErrorDetail { outcome: outcome as i32, reason: reason as i32, leader, wanted, limit, version: None }
}

fn to_status(code: Code, message: String, detail: wire::ErrorDetail) -> Status {
    let type_url = "type.googleapis.com/balsa.v1.ErrorDetail".into();
    let details = vec![wire::AnyDetail { type_url, value: detail.encode_to_vec().into() }];
    let status = wire::RpcStatus { code: code as i32, message: message.clone(), details };
    Status::with_details(code, message, status.encode_to_vec().into())
}

pub fn leader_to_wire(leader: Leader) -> wire::Leader {
    wire::Leader { node: leader.node.0, term: leader.term.0, address: leader.address }
}

impl From<ServiceError> for Status {
    fn from(error: ServiceError) -> Status {
        let (code, detail) = to_wire(&error);
        to_status(code, text(&error), detail)
    }
}

impl From<TransactionError> for Status {
    fn from(error: TransactionError) -> Status {
        ServiceError::from(error).into()
    }
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Status {
        let row @ (code, ..) = match error {
            CallError::RequestTooLarge { actual, limit } | CallError::TooManyElements { actual, limit } => {
                (Code::InvalidArgument, Reason::TooLarge, actual, limit)
            }
            CallError::Malformed => (Code::InvalidArgument, Reason::InvalidArgument, 0, 0),
            CallError::Lost(Lost { may_have_happened: false, .. }) => (Code::Unavailable, Reason::NoLeader, 0, 0),
            // One reason for all: a client fails on a reason that it does not know, and here it must try another node.
            CallError::NotServing | CallError::Upgrading | CallError::TooManyConnections | CallError::OtherCluster => {
                (Code::Unavailable, Reason::ShuttingDown, 0, 0)
            }
            CallError::Lost(_) | CallError::Expired => (Code::DeadlineExceeded, Reason::TimedOut, 0, 0),
        };
        to_status(code, text(&error), to_detail(row, code == Code::DeadlineExceeded, None))
    }
}

impl From<Lost> for Status {
    fn from(lost: Lost) -> Status {
        CallError::from(lost).into()
    }
}

/// The same error in another protocol's code and words, with the same details for clients that read them.
pub fn in_other_words(error: &ServiceError, code: Code, message: String) -> Status {
    to_status(code, message, to_wire(error).1)
}

/// A failure that has only a message left. As everywhere, `DeadlineExceeded` means that it may have happened.
#[cfg(not(madsim))]
pub fn with_reason(code: Code, reason: Reason, message: &str) -> Status {
    to_status(code, text(&message), to_detail((code, reason, 0, 0), code == Code::DeadlineExceeded, None))
}

/// The error of one append in a stream. The stream stays open.
pub fn stream_failure(error: &ServiceError) -> wire::StreamFailure {
    let (code, detail) = to_wire(error);
    wire::StreamFailure { code: code as i32, message: text(error), detail: Some(detail) }
}

/// The status of an answer over plain HTTP.
#[cfg(not(madsim))]
pub fn http_status(status: &Status) -> http::StatusCode {
    use http::StatusCode;
    match status.code() {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// What an error says, within a bound, whatever it quotes: it travels in headers, twice.
fn text(error: &impl ToString) -> String {
    let mut text = error.to_string();
    if text.len() > ERROR_TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(ERROR_TEXT_BYTES_MAX - ELLIPSIS.len()));
        text.push_str(ELLIPSIS);
    }
    text
}

/// The table.
fn to_wire(error: &ServiceError) -> (Code, wire::ErrorDetail) {
    let row @ (code, ..) = match &error.cause {
        Cause::TooLarge { actual, limit, .. } => (Code::InvalidArgument, Reason::TooLarge, *actual, *limit),
        Cause::Batch(error) | Cause::Packed(PackedError::Batch(error)) => {
            (Code::InvalidArgument, batch_reason(error), 0, 0)
        }
        Cause::Packed(_) => (Code::InvalidArgument, Reason::InvalidArgument, 0, 0),
        Cause::KeyMissing { .. } => (Code::InvalidArgument, Reason::KeyMissing, 0, 0),
        Cause::TimestampOutOfRange { .. } => (Code::InvalidArgument, Reason::TimestampOutOfRange, 0, 0),
        Cause::Unauthenticated(_) => (Code::Unauthenticated, Reason::Unauthenticated, 0, 0),
        Cause::Denied { .. } => (Code::PermissionDenied, Reason::PermissionDenied, 0, 0),
        Cause::Access { fault, .. } => of_access(*fault),
        Cause::UnknownTopic(_) => (Code::NotFound, Reason::UnknownTopic, 0, 0),
        Cause::UnknownPartition { partition, partitions, .. } => {
            (Code::NotFound, Reason::UnknownPartition, u64::from(*partition), u64::from(*partitions))
        }
        Cause::TopicExists(_) => (Code::AlreadyExists, Reason::TopicExists, 0, 0),
        Cause::TooFewNodes { wanted, nodes: limit, .. } | Cause::FewerPartitions { wanted, present: limit, .. } => {
            (Code::FailedPrecondition, Reason::InvalidArgument, *wanted, *limit)
        }
        Cause::Rejected { rejection, .. } => of_rejection(rejection),
        Cause::Trimmed { wanted, start, .. } => (Code::OutOfRange, Reason::OffsetTrimmed, wanted.0, start.0),
        Cause::PastTail { wanted, tail, .. } | Cause::OtherHistory { wanted, tail, .. } => {
            (Code::OutOfRange, Reason::OffsetPastTail, wanted.0, tail.0)
        }
        Cause::Compacted { wanted, oldest } => (Code::OutOfRange, Reason::RevisionCompacted, *wanted, *oldest),
        Cause::Invalid(_)
        | Cause::NoLeader { .. }
        | Cause::NoQuorum { .. }
        | Cause::Unknown { .. }
        | Cause::Command { .. }
        | Cause::NotIndexedYet { .. }
        | Cause::ReplicaUnavailable { .. }
        | Cause::Overloaded(_)
        | Cause::Storage { .. }
        | Cause::ShuttingDown => of_failure(error.failure()),
    };
    let mut detail = to_detail(row, error.may_have_happened(), error.leader.as_deref());
    if let Cause::Rejected { rejection: Rejection::KeyChanged { current }, .. } = error.cause {
        detail.version = current.map(|version| version.to_string());
    }
    (code, detail)
}

fn batch_reason(error: &BatchError) -> Reason {
    if error.is_checksum() {
        Reason::BadChecksum
    } else if error.is_size() {
        Reason::TooLarge
    } else {
        Reason::InvalidArgument
    }
}

/// What has no numbers of its own.
fn of_failure(failure: Failure) -> Row {
    let (code, reason) = match failure {
        Failure::Refused => (Code::InvalidArgument, Reason::InvalidArgument),
        Failure::NoLeader => (Code::Unavailable, Reason::NoLeader),
        Failure::NoQuorum => (Code::Unavailable, Reason::NoQuorum),
        Failure::TimedOut => (Code::DeadlineExceeded, Reason::TimedOut),
        Failure::Overloaded => (Code::ResourceExhausted, Reason::Overloaded),
        Failure::DiskFull => (Code::ResourceExhausted, Reason::DiskFull),
        Failure::Corruption => (Code::DataLoss, Reason::Corruption),
        Failure::ShuttingDown => (Code::Unavailable, Reason::ShuttingDown),
    };
    (code, reason, 0, 0)
}

fn of_access(fault: AccessFault) -> Row {
    let reason = match fault {
        AccessFault::Full | AccessFault::TooManyLogouts => {
            return (Code::ResourceExhausted, Reason::LimitReached, 0, 0)
        }
        AccessFault::UserExists => Reason::UserExists,
        AccessFault::NoSuchUser => Reason::UnknownUser,
        AccessFault::RoleExists => Reason::RoleExists,
        AccessFault::NoSuchRole => Reason::UnknownRole,
        AccessFault::IssuerExists | AccessFault::UrlInUse => Reason::IssuerExists,
        AccessFault::NoSuchIssuer => Reason::UnknownIssuer,
        AccessFault::NotAssigned | AccessFault::NoSuchRight | AccessFault::NoSuchVerifier => Reason::NotGranted,
        AccessFault::NoAdministrator => Reason::LastAdministrator,
        AccessFault::IssuerChanged | AccessFault::PrefixInUse => Reason::Conflict,
        AccessFault::TooManyIssuers => Reason::InvalidArgument,
    };
    (Code::FailedPrecondition, reason, 0, 0)
}

fn of_mirror(rejection: MirrorRejection) -> Reason {
    match rejection {
        MirrorRejection::ReadOnly => Reason::ReadOnly,
        MirrorRejection::Promoted => Reason::Promoted,
        MirrorRejection::Diverged => Reason::Diverged,
        MirrorRejection::NotACopy => Reason::NotACopy,
    }
}

fn of_keys(rejection: KeysRejection) -> Reason {
    match rejection {
        KeysRejection::NoSpace => Reason::LimitReached,
        KeysRejection::Compacted => Reason::RevisionCompacted,
        KeysRejection::AnswerTooLarge => Reason::TooLarge,
        KeysRejection::KeyNotFound => Reason::KeyNotFound,
        KeysRejection::LeaseNotFound => Reason::LeaseNotFound,
        KeysRejection::LeaseExists => Reason::LeaseExists,
        KeysRejection::FutureRevision => Reason::FutureRevision,
    }
}

fn of_rejection(rejection: &Rejection) -> Row {
    match *rejection {
        Rejection::Malformed => (Code::InvalidArgument, Reason::InvalidArgument, 0, 0),
        Rejection::WrongExpectedOffset { expected, tail } => {
            (Code::FailedPrecondition, Reason::WrongExpectedOffset, expected.0, tail.0)
        }
        Rejection::Fenced { token, highest } => (Code::FailedPrecondition, Reason::Fenced, token, highest),
        Rejection::SessionUnknown { producer } => (Code::FailedPrecondition, Reason::SessionUnknown, producer, 0),
        Rejection::SessionEpochOld { epoch, current } => {
            (Code::FailedPrecondition, Reason::SessionEpochOld, epoch, current)
        }
        Rejection::SequenceGap { sequence, expected } => (Code::Aborted, Reason::SequenceGap, sequence, expected),
        Rejection::SequenceOld { sequence, oldest } => {
            (Code::FailedPrecondition, Reason::SequenceOld, sequence, oldest)
        }
        Rejection::RetryDiffers { sequence } => (Code::FailedPrecondition, Reason::InvalidArgument, sequence, 0),
        Rejection::LimitReached { which, limit } => (Code::ResourceExhausted, Reason::LimitReached, which, limit),
        Rejection::Exists => (Code::AlreadyExists, Reason::TopicExists, 0, 0),
        Rejection::NotFound => (Code::NotFound, Reason::UnknownTopic, 0, 0),
        Rejection::Conflict { wanted, actual } => (Code::FailedPrecondition, Reason::Conflict, wanted, actual),
        Rejection::Mirror(rejection) => (Code::FailedPrecondition, of_mirror(rejection), 0, 0),
        Rejection::KeyChanged { current } => {
            // The Rust client's error has only these two numbers. No record has the highest offset.
            let (offset, time) = current.map_or((u64::MAX, 0), |version| (version.offset.0, version.time.0));
            (Code::FailedPrecondition, Reason::KeyChanged, offset, time)
        }
        Rejection::KeyMisplaced { partition, .. } => (Code::InvalidArgument, Reason::InvalidArgument, 0, partition),
        Rejection::Rule(rejection) => match rejection {
            RuleRejection::FenceRequired => (Code::FailedPrecondition, Reason::Fenced, 0, 0),
            RuleRejection::KeepsKeys => (Code::FailedPrecondition, Reason::InvalidArgument, 0, 0),
            RuleRejection::Outdated => of_failure(Failure::Overloaded),
            RuleRejection::RefusedEarlier => (Code::FailedPrecondition, Reason::KeyChanged, u64::MAX, 0),
            RuleRejection::KeyInTransaction => (Code::Aborted, Reason::KeyInTransaction, 0, 0),
        },
        Rejection::Keys(rejection) => (Code::FailedPrecondition, of_keys(rejection), 0, 0),
        Rejection::Transaction(rejection) => match rejection {
            TransactionRejection::Fenced
            | TransactionRejection::UnknownProducer
            | TransactionRejection::InvalidState => (Code::FailedPrecondition, Reason::Fenced, 0, 0),
            TransactionRejection::Concurrent | TransactionRejection::Stale => of_failure(Failure::Overloaded),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Unproven;
    use balsa_common::ids::{GroupId, NodeId, Offset, Term};
    use balsa_group::driver::CommandError;
    use balsa_group::effects::ProposeError;
    use balsa_storage::segments::SegmentsError;

    #[test]
    fn an_error_fits_into_headers_whatever_it_quotes() {
        let leader = Leader { node: NodeId(0), term: Term(0), address: "a".repeat(300) };
        for quoted in ["x", "é", "\u{10ffff}"] {
            for length in [1_000, 1_001, 1_002, 1_003, 1 << 20] {
                let error = || ServiceError {
                    cause: Cause::UnknownTopic(quoted.repeat(length)),
                    leader: Some(Box::new(leader.clone())),
                };
                let status = Status::from(error());
                let headers = status.clone().into_http::<()>().into_parts().0.headers;
                let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
                assert!(bytes < 8 << 10, "{bytes} bytes for {length} times {quoted:?}");
                assert!(status.message().starts_with("there is no topic") && status.message().ends_with("..."));
                assert_eq!(stream_failure(&error()).message, status.message());
            }
        }
    }

    /// Code, reason, what was wanted, its limit, and whether it may have happened: all as a client reads them.
    fn read(status: Status) -> (Row, bool) {
        let details = wire::RpcStatus::decode(status.details()).unwrap();
        assert_eq!((details.code, &*details.message), (status.code() as i32, status.message()));
        assert_eq!(details.details[0].type_url, "type.googleapis.com/balsa.v1.ErrorDetail");
        let detail = wire::ErrorDetail::decode(details.details[0].value.clone()).unwrap();
        ((status.code(), detail.reason(), detail.wanted, detail.limit), detail.outcome() == Outcome::MayHaveHappened)
    }

    #[test]
    fn a_rejection_has_its_numbers_and_may_have_happened_only_if_a_session_lost_track() {
        use Rejection::*;
        let failed = |reason, limit| (Code::FailedPrecondition, reason, 3, limit);
        for (rejection, row, may_have_happened) in [
            (Malformed, (Code::InvalidArgument, Reason::InvalidArgument, 0, 0), false),
            (
                WrongExpectedOffset { expected: Offset(3), tail: Offset(5) },
                failed(Reason::WrongExpectedOffset, 5),
                false,
            ),
            (Fenced { token: 3, highest: 5 }, failed(Reason::Fenced, 5), false),
            (SessionUnknown { producer: 3 }, failed(Reason::SessionUnknown, 0), true),
            (SessionEpochOld { epoch: 3, current: 5 }, failed(Reason::SessionEpochOld, 5), false),
            (SequenceGap { sequence: 3, expected: 5 }, (Code::Aborted, Reason::SequenceGap, 3, 5), false),
            (SequenceOld { sequence: 3, oldest: 5 }, failed(Reason::SequenceOld, 5), true),
            (RetryDiffers { sequence: 3 }, failed(Reason::InvalidArgument, 0), true),
            (LimitReached { which: 3, limit: 5 }, (Code::ResourceExhausted, Reason::LimitReached, 3, 5), false),
            (Exists, (Code::AlreadyExists, Reason::TopicExists, 0, 0), false),
            (NotFound, (Code::NotFound, Reason::UnknownTopic, 0, 0), false),
            (Conflict { wanted: 3, actual: 5 }, failed(Reason::Conflict, 5), false),
            (Mirror(MirrorRejection::Promoted), (Code::FailedPrecondition, Reason::Promoted, 0, 0), false),
            (Mirror(MirrorRejection::Diverged), (Code::FailedPrecondition, Reason::Diverged, 0, 0), false),
            (Keys(KeysRejection::NoSpace), (Code::FailedPrecondition, Reason::LimitReached, 0, 0), false),
            (Keys(KeysRejection::Compacted), (Code::FailedPrecondition, Reason::RevisionCompacted, 0, 0), false),
            (Keys(KeysRejection::LeaseNotFound), (Code::FailedPrecondition, Reason::LeaseNotFound, 0, 0), false),
            (Keys(KeysRejection::FutureRevision), (Code::FailedPrecondition, Reason::FutureRevision, 0, 0), false),
            (Keys(KeysRejection::AnswerTooLarge), (Code::FailedPrecondition, Reason::TooLarge, 0, 0), false),
        ] {
            let error = ServiceError::from(Cause::Rejected { what: String::new(), rejection });
            assert_eq!(read(error.into()), (row, may_have_happened), "{rejection:?}");
        }
    }

    #[test]
    fn a_refusal_has_its_numbers_and_did_not_happen() {
        let (what, [three, five]) = (String::new, [Offset(3), Offset(5)]);
        let access = |fault| Cause::Access { change: what(), fault };
        for (cause, code, reason, numbers) in [
            (Cause::TooLarge { what: "", actual: 5, limit: 3 }, Code::InvalidArgument, Reason::TooLarge, (5, 3)),
            (
                Cause::UnknownPartition { topic: what(), partition: 5, partitions: 3 },
                Code::NotFound,
                Reason::UnknownPartition,
                (5, 3),
            ),
            (
                Cause::TooFewNodes { topic: what(), wanted: 5, nodes: 3 },
                Code::FailedPrecondition,
                Reason::InvalidArgument,
                (5, 3),
            ),
            (
                Cause::FewerPartitions { topic: what(), wanted: 3, present: 5 },
                Code::FailedPrecondition,
                Reason::InvalidArgument,
                (3, 5),
            ),
            (
                Cause::Trimmed { what: what(), wanted: three, start: five },
                Code::OutOfRange,
                Reason::OffsetTrimmed,
                (3, 5),
            ),
            (
                Cause::PastTail { what: what(), wanted: five, tail: three },
                Code::OutOfRange,
                Reason::OffsetPastTail,
                (5, 3),
            ),
            (Cause::Compacted { wanted: 3, oldest: 5 }, Code::OutOfRange, Reason::RevisionCompacted, (3, 5)),
            (Cause::TopicExists(what()), Code::AlreadyExists, Reason::TopicExists, (0, 0)),
            (Cause::Invalid(what()), Code::InvalidArgument, Reason::InvalidArgument, (0, 0)),
            (Cause::UnknownTopic(what()), Code::NotFound, Reason::UnknownTopic, (0, 0)),
            (Cause::Packed(PackedError::CodecUnknown(5)), Code::InvalidArgument, Reason::InvalidArgument, (0, 0)),
            (Cause::Unauthenticated(Unproven::Anonymous), Code::Unauthenticated, Reason::Unauthenticated, (0, 0)),
            (access(AccessFault::Full), Code::ResourceExhausted, Reason::LimitReached, (0, 0)),
            (access(AccessFault::UserExists), Code::FailedPrecondition, Reason::UserExists, (0, 0)),
            (access(AccessFault::NoSuchRole), Code::FailedPrecondition, Reason::UnknownRole, (0, 0)),
            (access(AccessFault::NoAdministrator), Code::FailedPrecondition, Reason::LastAdministrator, (0, 0)),
        ] {
            let error = ServiceError::from(cause);
            assert_eq!(error.failure(), Failure::Refused, "{error}");
            assert_eq!(read(error.into()), ((code, reason, numbers.0, numbers.1), false));
        }
    }

    /// Generic clients send again what is `UNAVAILABLE`.
    #[test]
    fn exactly_what_may_have_happened_is_deadline_exceeded() {
        let (what, missing) = (String::new, Vec::new);
        let of = |cause: Cause| Status::from(ServiceError::from(cause));
        let command = |source| of(Cause::Command { what: what(), source });
        let lost = |may_have_happened| Status::from(Lost { node: NodeId(2), reason: what(), may_have_happened });
        let in_doubt = (Code::DeadlineExceeded, Reason::TimedOut);
        let damage = SegmentsError::Removed { file: Default::default() };
        for (status, (code, reason)) in [
            (of(Cause::NoLeader { what: what(), missing: missing() }), (Code::Unavailable, Reason::NoLeader)),
            (of(Cause::NoQuorum { what: what(), missing: missing() }), (Code::Unavailable, Reason::NoQuorum)),
            (of(Cause::Unknown { what: what(), reason: what(), missing: missing() }), in_doubt),
            (of(Cause::Overloaded(what())), (Code::ResourceExhausted, Reason::Overloaded)),
            (of(Cause::Storage { what: what(), source: damage }), (Code::DataLoss, Reason::Corruption)),
            (of(Cause::ShuttingDown), (Code::Unavailable, Reason::ShuttingDown)),
            (command(CommandError::NotHosted(GroupId(1))), (Code::Unavailable, Reason::NoLeader)),
            (
                command(CommandError::DiskFull { group: GroupId(1), full: missing() }),
                (Code::ResourceExhausted, Reason::DiskFull),
            ),
            (command(CommandError::JournalFull), (Code::ResourceExhausted, Reason::Overloaded)),
            (
                command(ProposeError::TooManyWaiting { waiting: 2, limit: 1 }.into()),
                (Code::ResourceExhausted, Reason::Overloaded),
            ),
            (
                command(ProposeError::NotLeader { leader: None, term: Term(1) }.into()),
                (Code::Unavailable, Reason::NoQuorum),
            ),
            (command(CommandError::ShuttingDown { handed_over: false }), (Code::Unavailable, Reason::ShuttingDown)),
            (command(CommandError::ShuttingDown { handed_over: true }), in_doubt),
            (lost(false), (Code::Unavailable, Reason::NoLeader)),
            (lost(true), in_doubt),
            (CallError::NotServing.into(), (Code::Unavailable, Reason::ShuttingDown)),
            (CallError::Expired.into(), in_doubt),
        ] {
            assert_eq!(read(status.clone()), ((code, reason, 0, 0), code == Code::DeadlineExceeded), "{status}");
        }
    }

    #[test]
    fn an_error_names_the_leader_also_within_a_stream() {
        let leader = Some(Box::new(Leader { node: NodeId(2), term: Term(7), address: "there".into() }));
        let failure = stream_failure(&ServiceError { cause: Cause::ShuttingDown, leader });
        assert_eq!(failure.code, Code::Unavailable as i32);
        assert_eq!(failure.detail.unwrap().leader, Some(wire::Leader { node: 2, term: 7, address: "there".into() }));
    }

    /// As gRPC's gateway has them, in the order of the codes.
    #[test]
    fn each_code_has_its_status_over_http() {
        let statuses = (2..=16).map(|code| http_status(&Status::new(code.into(), "")).as_u16());
        assert_eq!(
            statuses.collect::<Vec<_>>(),
            [500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401]
        );
    }

    #[test]
    fn a_bad_batch_is_told_by_what_is_wrong_with_it_also_when_it_is_compressed() {
        let errors: [(fn() -> BatchError, Reason); 3] = [
            (|| BatchError::ChecksumWrong { said: 1, actual: 2 }, Reason::BadChecksum),
            (|| BatchError::TooLong { len: 2, max: 1 }, Reason::TooLarge),
            (|| BatchError::Control, Reason::InvalidArgument),
        ];
        for (error, reason) in errors {
            for cause in [Cause::Batch(error()), Cause::Packed(PackedError::Batch(error()))] {
                assert_eq!(read(ServiceError::from(cause).into()), ((Code::InvalidArgument, reason, 0, 0), false));
            }
        }
        let too_large = CallError::RequestTooLarge { actual: 5, limit: 3 };
        assert_eq!(read(too_large.into()), ((Code::InvalidArgument, Reason::TooLarge, 5, 3), false));
    }

    #[test]
    fn an_error_in_other_words_keeps_its_details_and_a_text_is_cut_only_above_its_bound() {
        let error =
            ServiceError::from(Cause::Unknown { what: String::new(), reason: String::new(), missing: Vec::new() });
        let status = in_other_words(&error, Code::Unavailable, "other words".into());
        assert_eq!(status.message(), "other words");
        assert_eq!(read(status), ((Code::Unavailable, Reason::TimedOut, 0, 0), true));
        let cut = [1_024, 1_025].map(|bytes| text(&"x".repeat(bytes)));
        assert_eq!(cut, ["x".repeat(1_024), "x".repeat(1_021) + "..."]);
    }
}
