//! Exit codes, and the mapping from failures to them. The codes are a documented contract: their comments become the
//! manual's table, and [`HELP`] summarizes them.

use balsa_client::views::ViewError;
use balsa_client::{ClientError, Outcome, Reason};
use std::io;
use std::process::ExitCode;

/// Success.
pub const DONE: u8 = 0;
/// A failure that has no code of its own.
pub(super) const FAILED: u8 = 1;
/// The usage, an argument, a schema or a configuration is invalid.
pub const USAGE: u8 = 2;
/// Something was not found: a topic, partition, key, fence, transactional id, quota, subject, schema, backup or file,
/// or an offset that was trimmed or is past the end.
pub(super) const NOT_FOUND: u8 = 3;
/// A precondition failed. For topics and records: the topic exists, the expected offset or the key's version is wrong,
/// a required fence is missing, the index is unusable, the producer session is lost, or a receipt's record is lost or
/// replaced. For keys and locks: a lock is lost or busy, an election has another number of shards, the condition of `kv
/// txn` is false, or `kv import` finds a differing key or a lower revision. For transactions: the transaction is
/// fenced, or there is none to abort. For schemas: the schema is incompatible or still referenced, or the registry's
/// mode forbids the change. In administration: a step of `certificate rotate` comes too early, a recovery needs
/// `--force`, or a move was superseded.
pub(super) const PRECONDITION: u8 = 4;
/// The cluster is unavailable. The operation did not happen, and is safe to retry. For `verify`: no fault was found,
/// but a replica could not be compared.
pub(super) const UNAVAILABLE: u8 = 5;
/// The outcome is unknown: the operation may have happened. For `receipt`: the log cannot tell.
pub(super) const UNKNOWN: u8 = 6;
/// Corrupt data was found.
pub(super) const CORRUPTION: u8 = 7;
/// The cluster responded, but `status --check` or `node can-stop` found a problem, or `rights check` found a node with
/// outdated permissions.
pub(super) const NOT_WELL: u8 = 8;
/// Authentication failed, or permission was denied.
pub(super) const DENIED: u8 = 9;

/// Shown below the help of `balsa`.
pub const HELP: &str = "\
Examples:
  balsa up                                   # three local nodes
  balsa topic create access --partitions 4   # in another terminal
  balsa append access < access.log           # one record per line
  balsa read access --follow
  balsa status --watch

Exit codes:
  0  success
  1  failure
  2  invalid usage or argument
  3  not found: topic, partition, offset or schema
  4  precondition failed: the topic exists, the expected offset is wrong, ...
  5  unavailable, and nothing was done: safe to run again
  6  outcome unknown: the operation may have happened
  7  corruption found
  8  `status --check`: the cluster responded, but has a problem
  9  authentication failed or permission denied";

const NO_SERVER: &str = "start a cluster with `balsa up`, or name its servers with --servers or BALSA_SERVERS";

/// Why a command ends without having done everything.
#[derive(Debug)]
pub struct Failure {
    code: u8,
    message: String,
    /// The cluster did not serve the command, and a server may know why.
    is_outage: bool,
}

impl Failure {
    fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure { code, message: message.into(), is_outage: false }
    }

    pub fn failed(message: impl Into<String>) -> Failure {
        Failure::new(FAILED, message)
    }

    pub fn usage(message: impl Into<String>) -> Failure {
        Failure::new(USAGE, message)
    }

    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure::new(NOT_FOUND, message)
    }

    pub fn precondition(message: impl Into<String>) -> Failure {
        Failure::new(PRECONDITION, message)
    }

    pub fn unknown(message: impl Into<String>) -> Failure {
        Failure::new(UNKNOWN, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Failure {
        Failure::new(UNAVAILABLE, message)
    }

    pub fn corruption(message: impl Into<String>) -> Failure {
        Failure::new(CORRUPTION, message)
    }

    pub fn denied(message: impl Into<String>) -> Failure {
        Failure::new(DENIED, message)
    }

    pub fn not_well(message: impl Into<String>) -> Failure {
        Failure::new(NOT_WELL, message)
    }

    /// The reader of our output went away: done, as far as it cares.
    fn pipe() -> Failure {
        Failure::new(DONE, "")
    }

    /// A command that was run for the user ended with this code, or by a signal. It has said why by itself.
    pub fn of_command(code: Option<u8>) -> Failure {
        Failure::new(code.unwrap_or(FAILED), "")
    }

    pub fn is_denied(&self) -> bool {
        self.code == DENIED
    }

    /// Says first what it is about.
    pub fn about(self, what: &str) -> Failure {
        Failure { message: format!("{what}: {}", self.message), ..self }
    }

    /// Names the keys of a denied request, because etcd's error does not.
    pub fn about_if_denied(self, what: &str) -> Failure {
        match self.code {
            DENIED => self.about(what),
            _ => self,
        }
    }

    pub fn advised_if_corruption(self, advice: &str) -> Failure {
        match self.code {
            CORRUPTION => self.advised(advice),
            _ => self,
        }
    }

    /// The same failure, with what to do on a line of its own.
    pub fn advised(self, advice: &str) -> Failure {
        Failure { message: format!("{}\n  {advice}", self.message), ..self }
    }

    /// The same failure, as something that may have been done all the same.
    pub fn turned_unknown(self) -> Failure {
        Failure { code: UNKNOWN, ..self }
    }

    /// The same failure, as something that is safe to repeat.
    pub fn turned_unavailable(self) -> Failure {
        Failure { code: UNAVAILABLE, ..self }
    }

    /// The same failure, once it was told in another way.
    pub fn without_words(self) -> Failure {
        Failure::new(self.code, "")
    }

    /// If no server was reached: the same failure, for when one answers after all.
    pub fn with_server_found(&self) -> Option<Failure> {
        let what = self.message.strip_suffix(NO_SERVER)?;
        Some(Failure::new(self.code, format!("{what}a server is reachable but responds slowly: raise --timeout")))
    }

    pub fn is_not_found(&self) -> bool {
        self.code == NOT_FOUND
    }

    pub fn is_precondition(&self) -> bool {
        self.code == PRECONDITION
    }

    /// Whether a server was unavailable, so that the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self.code, UNAVAILABLE | UNKNOWN)
    }

    pub fn is_outage(&self) -> bool {
        self.is_outage
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    /// Prints the message, and returns the code.
    pub fn report(&self) -> ExitCode {
        if !self.message.is_empty() {
            eprintln!("balsa: {}", self.message);
        }
        ExitCode::from(self.code)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::from(&error)
    }
}

impl From<&ClientError> for Failure {
    fn from(error: &ClientError) -> Failure {
        let is_outage = matches!(error, ClientError::TimedOut { .. } | ClientError::Broken { .. })
            || matches!(error.reason(), Some(Reason::NoLeader | Reason::NoQuorum | Reason::TimedOut));
        let failure = Failure { is_outage, ..Failure::new(code_of(error), error.to_string()) };
        match advice(error) {
            Some(advice) => failure.advised(advice),
            None => failure,
        }
    }
}

impl From<ViewError> for Failure {
    fn from(error: ViewError) -> Failure {
        Failure::from(&error)
    }
}

impl From<&ViewError> for Failure {
    fn from(error: &ViewError) -> Failure {
        match error {
            ViewError::Client(error) => error.into(),
            ViewError::Stopped(error) => Failure::from(&**error),
            ViewError::InUse(_) => {
                Failure::precondition(error.to_string()).advised("choose another directory with --dir")
            }
            ViewError::MissedDeletions { .. } => {
                Failure::failed(error.to_string()).advised("run the command again to rebuild the view")
            }
            error => Failure::failed(balsa_common::telemetry::chain(error)),
        }
    }
}

/// Failures to write to standard output.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::pipe();
        }
        Failure::failed(format!("cannot write to standard output: {error}"))
    }
}

fn code_of(error: &ClientError) -> u8 {
    let reason = error.reason();
    if reason == Some(Reason::Corruption) {
        return CORRUPTION;
    }
    if error.outcome() == Outcome::MayHaveHappened {
        return UNKNOWN;
    }
    match error {
        ClientError::Refused { reason, .. } => code_of_reason(*reason),
        ClientError::Unreachable { .. } | ClientError::Broken { .. } | ClientError::TimedOut { .. } => UNAVAILABLE,
        ClientError::BadAddress { .. } => USAGE,
        ClientError::NoSuchPartition { .. } => NOT_FOUND,
        // An argument over its limit; a line of the input over it is reported as a failure of its own.
        ClientError::Record(_) | ClientError::RecordTooLarge { .. } => USAGE,
        _ => FAILED,
    }
}

fn code_of_reason(reason: Reason) -> u8 {
    match reason {
        Reason::InvalidArgument
        | Reason::TooLarge
        | Reason::KeyMissing
        | Reason::TimestampOutOfRange
        | Reason::ReadOnly
        | Reason::KeyNotFound
        | Reason::LeaseNotFound
        | Reason::LeaseExists
        | Reason::FutureRevision
        | Reason::UserExists
        | Reason::UnknownUser
        | Reason::RoleExists
        | Reason::UnknownRole
        | Reason::IssuerExists
        | Reason::UnknownIssuer
        | Reason::NotGranted
        | Reason::LastAdministrator
        | Reason::Conflict
        | Reason::Promoted
        | Reason::Diverged
        | Reason::NotACopy => USAGE,
        Reason::UnknownTopic | Reason::UnknownPartition | Reason::OffsetTrimmed | Reason::OffsetPastTail => NOT_FOUND,
        Reason::TopicExists
        | Reason::WrongExpectedOffset
        | Reason::KeyChanged
        | Reason::Fenced
        | Reason::SessionUnknown
        | Reason::SessionEpochOld
        | Reason::SequenceGap
        | Reason::SequenceOld => PRECONDITION,
        Reason::NoLeader
        | Reason::NoQuorum
        | Reason::Overloaded
        | Reason::KeyInTransaction
        | Reason::DiskFull
        | Reason::TimedOut
        | Reason::ShuttingDown => UNAVAILABLE,
        Reason::Corruption => CORRUPTION,
        Reason::Unauthenticated | Reason::PermissionDenied => DENIED,
        _ => FAILED,
    }
}

/// What to do next, where that is known better here than the message says.
fn advice(error: &ClientError) -> Option<&'static str> {
    match error {
        ClientError::Unreachable { tried } => {
            tried.iter().all(|(_, why)| !why.contains("certificate")).then_some(NO_SERVER)
        }
        ClientError::Refused { reason: Reason::Unauthenticated, .. } => Some(
            "authenticate with --credentials FILE, --user NAME or a certificate; for a token, see `balsa issuer check`",
        ),
        ClientError::Refused { reason: Reason::PermissionDenied, .. } => {
            Some("`balsa rights` lists your permissions; an administrator can add more with `balsa grant`")
        }
        ClientError::Refused { reason: Reason::UnknownTopic, .. } => {
            Some("`balsa topic list` shows the existing topics")
        }
        ClientError::Refused { reason: Reason::UnknownPartition, .. } | ClientError::NoSuchPartition { .. } => {
            Some("`balsa topic describe NAME` shows the topic's partitions")
        }
        ClientError::Refused { reason: Reason::NoLeader | Reason::NoQuorum, .. } => {
            Some("`balsa status` shows which nodes are missing")
        }
        ClientError::Refused { reason: Reason::OffsetTrimmed | Reason::OffsetPastTail, .. } => {
            Some("`balsa topic describe NAME` shows where its partitions start and end")
        }
        ClientError::Refused { reason: Reason::SessionUnknown, .. } => {
            Some("check which of your records are in the log before you resend them")
        }
        ClientError::Refused { reason: Reason::SessionEpochOld, .. } => {
            Some("another producer has opened this session; only the latest one can append")
        }
        ClientError::Refused { reason: Reason::Corruption, .. } => Some(
            "other replicas store the same records: select one of them with --servers, or skip the damage with \
             `balsa read --from`. Archived records need `balsa archive repair` instead",
        ),
        ClientError::RecordTooLarge { .. } => {
            Some("`balsa topic alter NAME --batch-bytes-max N` raises the topic's limit")
        }
        _ if error.outcome() == Outcome::MayHaveHappened => {
            Some("the operation may have happened: check before you run it again")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(reason: Reason, outcome: Outcome) -> ClientError {
        ClientError::Refused { reason, outcome, message: "no".to_string(), leader: None, wanted: 0, limit: 0 }
    }

    #[test]
    fn what_may_have_happened_exits_turned_unknown_whatever_the_reason() {
        for reason in [Reason::NoLeader, Reason::SessionUnknown, Reason::TimedOut, Reason::Unspecified] {
            assert_eq!(code_of(&refused(reason, Outcome::MayHaveHappened)), UNKNOWN);
        }
    }

    #[test]
    fn each_documented_code_is_reached() {
        let definite = |reason| code_of(&refused(reason, Outcome::DidNotHappen));
        assert_eq!(definite(Reason::LimitReached), FAILED);
        assert_eq!(definite(Reason::InvalidArgument), USAGE);
        assert_eq!(definite(Reason::UnknownTopic), NOT_FOUND);
        assert_eq!(definite(Reason::WrongExpectedOffset), PRECONDITION);
        assert_eq!(definite(Reason::NoQuorum), UNAVAILABLE);
        assert_eq!(definite(Reason::Corruption), CORRUPTION);
        assert_eq!(code_of(&ClientError::Unreachable { tried: vec![] }), UNAVAILABLE);
    }

    #[test]
    fn a_broken_pipe_is_no_error() {
        assert_eq!(Failure::from(io::Error::from(io::ErrorKind::BrokenPipe)).code, DONE);
        assert_eq!(Failure::from(io::Error::from(io::ErrorKind::StorageFull)).code, FAILED);
    }

    #[test]
    fn what_passes_is_unavailable_and_a_failure_keeps_its_code_when_more_is_said() {
        use Reason::{DiskFull, NoLeader, Overloaded, ShuttingDown, TimedOut};
        let outcome = Outcome::DidNotHappen;
        for reason in [NoLeader, Overloaded, DiskFull, TimedOut, ShuttingDown] {
            assert_eq!(code_of(&refused(reason, outcome)), 5, "{reason:?}");
        }
        for (error, code) in [
            (ClientError::TimedOut { after_ms: 1, outcome, last: String::new() }, 5),
            (ClientError::Broken { address: String::new(), cause: String::new(), outcome }, 5),
            (ClientError::BadAnswer { address: String::new(), what: String::new(), outcome }, 1),
            (ClientError::AfterFailure { first: String::new(), outcome }, 1),
            (ClientError::RecordTooLarge { topic: String::new(), bytes: 2, max: 1 }, 2),
            (ClientError::Closed, 1),
        ] {
            assert_eq!(code_of(&error), code, "{error:?}");
        }
        let said = |failure: Failure| (failure.code, failure.message);
        let more = |failure: Failure| said(failure.about("t").advised_if_corruption("repair it"));
        assert_eq!(more(Failure::corruption("rot")), (7, "t: rot\n  repair it".into()));
        assert_eq!(more(Failure::not_found("gone")), (3, "t: gone".into()));
        assert_eq!(said(Failure::corruption("rot").without_words()), (7, String::new()));
        assert_eq!(Failure::of_command(None).code, 1);
    }

    #[test]
    fn advice_is_given_where_the_command_line_knows_a_way_out() {
        let definite = |reason| refused(reason, Outcome::DidNotHappen);
        let (topic, missing) = (String::new, "`balsa status` shows which nodes are missing");
        for (error, expected) in [
            (ClientError::Unreachable { tried: Vec::new() }, "start a cluster with `balsa up`, or name its servers"),
            (definite(Reason::NoLeader), missing),
            (definite(Reason::NoQuorum), missing),
            (definite(Reason::OffsetPastTail), "`balsa topic describe NAME` shows where"),
            (
                ClientError::NoSuchPartition { topic: topic(), partition: 2, count: 1 },
                "`balsa topic describe NAME` shows the topic's partitions",
            ),
            (
                ClientError::RecordTooLarge { topic: topic(), bytes: 2, max: 1 },
                "`balsa topic alter NAME --batch-bytes-max N`",
            ),
            (refused(Reason::TimedOut, Outcome::MayHaveHappened), "the operation may have happened: check"),
        ] {
            assert!(Failure::from(&error).message.starts_with(&format!("{error}\n  {expected}")), "{error:?}");
        }
        assert_eq!(Failure::from(definite(Reason::TimedOut)).message, "no");
    }

    #[test]
    fn nobody_is_told_to_start_a_cluster_that_answers() {
        let unreachable =
            |why: &str| Failure::from(ClientError::Unreachable { tried: vec![("a:1".into(), why.into())] });
        let (silent, distrustful) = (unreachable("no answer"), unreachable("it refuses the certificate"));
        assert!(silent.message.contains("balsa up") && !distrustful.message.contains("balsa up"));
        let found = silent.with_server_found().unwrap();
        assert!(found.message.contains("--timeout") && !found.message.contains("balsa up"), "{found:?}");
        assert_eq!(found.code, UNAVAILABLE);
        assert!(distrustful.with_server_found().is_none());
    }
}
