//! Errors in etcd's codes and words.
//!
//! No error is `DEADLINE_EXCEEDED` or `CANCELLED`: etcd's Go client resends any request after these, also a write.
//! `tests/resends.rs` beside this file has the rules of all clients.

use balsa_common::metrics::Failure;
use balsa_common::results::{KeysRejection, Rejection};
use balsa_server::rpc::errors::{in_other_words, CallError};
use balsa_server::service::{Cause, ServiceError, Unproven};
use balsa_state::access::AccessFault;
use tonic::{Code, Status};

/// One of etcd's errors: a code and the text behind its usual beginning.
#[derive(Clone, Copy)]
pub(super) struct EtcdError(pub Code, pub &'static str);

pub(super) const EMPTY_KEY: EtcdError = EtcdError(Code::InvalidArgument, "key is not provided");
pub(super) const KEY_NOT_FOUND: EtcdError = EtcdError(Code::InvalidArgument, "key not found");
pub(super) const VALUE_PROVIDED: EtcdError = EtcdError(Code::InvalidArgument, "value is provided");
pub(super) const LEASE_PROVIDED: EtcdError = EtcdError(Code::InvalidArgument, "lease is provided");
pub(super) const TOO_MANY_OPERATIONS: EtcdError =
    EtcdError(Code::InvalidArgument, "too many operations in txn request");
pub(super) const DUPLICATE_KEY: EtcdError = EtcdError(Code::InvalidArgument, "duplicate key given in txn request");
pub(super) const INVALID_SORT: EtcdError = EtcdError(Code::InvalidArgument, "invalid sort option");
pub(super) const TOO_LARGE: EtcdError = EtcdError(Code::InvalidArgument, "request is too large");
pub(super) const COMPACTED: EtcdError = EtcdError(Code::OutOfRange, "mvcc: required revision has been compacted");
const FUTURE_REVISION: EtcdError = EtcdError(Code::OutOfRange, "mvcc: required revision is a future revision");
const NO_SPACE: EtcdError = EtcdError(Code::ResourceExhausted, "mvcc: database space exceeded");
pub(super) const LEASE_NOT_FOUND: EtcdError = EtcdError(Code::NotFound, "requested lease not found");
const LEASE_EXISTS: EtcdError = EtcdError(Code::FailedPrecondition, "lease already exists");
pub(super) const LEASE_TOO_LONG: EtcdError = EtcdError(Code::OutOfRange, "too large lease TTL");
pub(super) const NO_LEADER: EtcdError = EtcdError(Code::Unavailable, "no leader");
pub(super) const NOT_LEADER: EtcdError = EtcdError(Code::FailedPrecondition, "not leader");
pub(super) const BAD_TRANSFEREE: EtcdError = EtcdError(Code::FailedPrecondition, "bad leader transferee");
pub(super) const STOPPED: EtcdError = EtcdError(Code::Unavailable, "server stopped");
pub(super) const STALLED: EtcdError = EtcdError(Code::Unavailable, "the client stopped reading this stream");
const TIMED_OUT: EtcdError = EtcdError(Code::Unavailable, "request timed out");
const TOO_MANY_REQUESTS: EtcdError = EtcdError(Code::ResourceExhausted, "too many requests");
const CORRUPT: EtcdError = EtcdError(Code::DataLoss, "corrupt cluster");
const NOT_CAPABLE: EtcdError = EtcdError(Code::FailedPrecondition, "not capable");
pub(super) const USER_EMPTY: EtcdError = EtcdError(Code::InvalidArgument, "user name is empty");
pub(super) const NOT_GRANTED: EtcdError = EtcdError(Code::FailedPrecondition, "permission is not granted to the role");
pub(super) const USER_NOT_FOUND: EtcdError = EtcdError(Code::FailedPrecondition, "user name not found");
pub(super) const ROLE_NOT_FOUND: EtcdError = EtcdError(Code::FailedPrecondition, "role name not found");

impl From<EtcdError> for Status {
    fn from(EtcdError(code, text): EtcdError) -> Status {
        Status::new(code, EtcdError(code, text).text())
    }
}

/// etcd's clients log in again after the first two.
impl From<Unproven> for EtcdError {
    fn from(why: Unproven) -> EtcdError {
        match why {
            Unproven::Anonymous
            | Unproven::BeyondLoopback
            | Unproven::IgnoredCertificate
            | Unproven::UnmatchedCertificate
            | Unproven::RemovedCertificate => USER_EMPTY,
            Unproven::BadToken | Unproven::RefusedJwt | Unproven::ExpiredJwt | Unproven::Outdated => {
                EtcdError(Code::Unauthenticated, "invalid auth token")
            }
            Unproven::WrongPassword => {
                EtcdError(Code::InvalidArgument, "authentication failed, invalid user ID or password")
            }
            Unproven::WithoutTls => EtcdError(Code::InvalidArgument, "passwords and tokens are accepted only over TLS"),
        }
    }
}

impl From<AccessFault> for EtcdError {
    fn from(fault: AccessFault) -> EtcdError {
        match fault {
            AccessFault::UserExists => EtcdError(Code::FailedPrecondition, "user name already exists"),
            AccessFault::NoSuchUser | AccessFault::NoSuchVerifier => USER_NOT_FOUND,
            AccessFault::RoleExists => EtcdError(Code::FailedPrecondition, "role name already exists"),
            AccessFault::NoSuchRole => ROLE_NOT_FOUND,
            AccessFault::NotAssigned => EtcdError(Code::FailedPrecondition, "role is not granted to the user"),
            AccessFault::NoSuchRight => NOT_GRANTED,
            AccessFault::NoAdministrator
            | AccessFault::IssuerExists
            | AccessFault::NoSuchIssuer
            | AccessFault::IssuerChanged
            | AccessFault::PrefixInUse
            | AccessFault::UrlInUse
            | AccessFault::TooManyIssuers
            | AccessFault::TooManyLogouts => EtcdError(Code::InvalidArgument, "invalid auth management"),
            AccessFault::Full => NO_SPACE,
        }
    }
}

impl EtcdError {
    fn text(self) -> String {
        format!("etcdserver: {}", self.1)
    }
}

/// The same of an error of the service.
pub(super) fn to_status(error: ServiceError) -> Status {
    let known = match &error.cause {
        Cause::Rejected { rejection: Rejection::Keys(rejection), .. } => match rejection {
            KeysRejection::KeyNotFound => KEY_NOT_FOUND,
            KeysRejection::LeaseNotFound => LEASE_NOT_FOUND,
            KeysRejection::LeaseExists => LEASE_EXISTS,
            KeysRejection::Compacted => COMPACTED,
            KeysRejection::FutureRevision => FUTURE_REVISION,
            KeysRejection::NoSpace => NO_SPACE,
            KeysRejection::AnswerTooLarge => TOO_LARGE,
        },
        Cause::TooLarge { .. } => TOO_LARGE,
        Cause::Denied { .. } => EtcdError(Code::PermissionDenied, "permission denied"),
        Cause::Unauthenticated(why) => (*why).into(),
        Cause::Access { fault, .. } => (*fault).into(),
        // Above all, the cluster has yet to come to the level of keys.
        Cause::Invalid(_) => NOT_CAPABLE,
        _ => match error.failure() {
            Failure::NoLeader | Failure::NoQuorum => NO_LEADER,
            Failure::TimedOut => TIMED_OUT,
            Failure::Overloaded => TOO_MANY_REQUESTS,
            Failure::DiskFull => NO_SPACE,
            Failure::Corruption => CORRUPT,
            Failure::ShuttingDown => STOPPED,
            Failure::Refused => return Status::unknown(error.to_string()),
        },
    };
    in_other_words(&error, known.0, known.text())
}

/// The same for a request that was refused before it was decoded.
pub(super) fn refusal(error: CallError) -> Status {
    match error {
        CallError::RequestTooLarge { .. } => TOO_LARGE.into(),
        CallError::TooManyElements { .. } => TOO_MANY_OPERATIONS.into(),
        other => other.into(),
    }
}

/// The client's deadline has passed; the request may have happened.
pub(super) fn timed_out() -> Status {
    let reason = "the client's deadline has passed".into();
    to_status(Cause::Unknown { what: "the request".into(), reason, missing: Vec::new() }.into())
}

/// Whether it says that a lease is not there.
pub(super) fn is_lease_not_found(error: &ServiceError) -> bool {
    matches!(error.cause, Cause::Rejected { rejection: Rejection::Keys(KeysRejection::LeaseNotFound), .. })
}
