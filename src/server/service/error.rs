//! Protocol-independent errors. Each protocol maps them to its own codes in one table.
//!
//! Every error says whether the operation did not happen or may have happened. It carries the numbers, the leader and
//! the unreachable nodes that a client needs in order to continue.

use super::Unproven;
use balsa_access::Permission;
use balsa_batch::{BatchError, PackedError, Partitioner};
use balsa_client::Leader;
use balsa_common::ids::{NodeId, Offset};
use balsa_common::metrics::Failure;
use balsa_common::results::Rejection;
use balsa_common::telemetry::nodes_text;
use balsa_group::driver::CommandError;
use balsa_state::access::AccessFault;
use balsa_storage::segments::SegmentsError;
use std::sync::Arc;

const LACKS_GROUPS: &str =
    ", because its token has no groups claim, and a role of its issuer is denied this; have the provider \
    send the claim, or see `balsa issuer alter --absent-groups`";

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct ServiceError {
    /// What is wrong.
    pub cause: Cause,
    /// Who leads the partition that it is about, as far as this node knows: where to go instead.
    pub leader: Option<Box<Leader>>,
}

impl ServiceError {
    /// Whether the operation may take effect all the same, or may have done so at an earlier try. Otherwise it did not
    /// happen.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match &self.cause {
            Cause::Rejected { rejection, .. } => match rejection {
                // The session no longer knows what it appended; or the records are in the log, between other
                // boundaries.
                Rejection::SessionUnknown { .. } | Rejection::SequenceOld { .. } | Rejection::RetryDiffers { .. } => {
                    true
                }
                Rejection::Malformed
                | Rejection::WrongExpectedOffset { .. }
                | Rejection::Fenced { .. }
                | Rejection::SessionEpochOld { .. }
                | Rejection::SequenceGap { .. }
                | Rejection::LimitReached { .. }
                | Rejection::Exists
                | Rejection::NotFound
                | Rejection::Conflict { .. }
                | Rejection::Keys(_)
                | Rejection::Mirror(_)
                | Rejection::KeyChanged { .. }
                | Rejection::KeyMisplaced { .. }
                | Rejection::Rule(_)
                | Rejection::Transaction(_) => false,
            },
            _ => self.failure() == Failure::TimedOut,
        }
    }
    /// Whether the caller lacks a name or a right.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self.cause, Cause::Unauthenticated(_) | Cause::Denied { .. })
    }

    /// The category of the failure, for operators. `TimedOut` means that the outcome is unknown.
    #[must_use]
    pub fn failure(&self) -> Failure {
        match &self.cause {
            Cause::Invalid(_)
            | Cause::Unauthenticated(_)
            | Cause::Denied { .. }
            | Cause::Access { .. }
            | Cause::TooLarge { .. }
            | Cause::Batch(_)
            | Cause::Packed(_)
            | Cause::KeyMissing { .. }
            | Cause::TimestampOutOfRange { .. }
            | Cause::UnknownTopic(_)
            | Cause::UnknownPartition { .. }
            | Cause::TopicExists(_)
            | Cause::TooFewNodes { .. }
            | Cause::FewerPartitions { .. }
            | Cause::Rejected { .. }
            | Cause::Trimmed { .. }
            | Cause::PastTail { .. }
            | Cause::OtherHistory { .. }
            | Cause::Compacted { .. } => Failure::Refused,
            Cause::NoLeader { .. } | Cause::NotIndexedYet { .. } | Cause::ReplicaUnavailable { .. } => {
                Failure::NoLeader
            }
            Cause::NoQuorum { .. } => Failure::NoQuorum,
            Cause::Unknown { .. } => Failure::TimedOut,
            Cause::Overloaded(_) => Failure::Overloaded,
            Cause::Storage { .. } => Failure::Corruption,
            Cause::ShuttingDown => Failure::ShuttingDown,
            Cause::Command { source, .. } => match source {
                error if error.may_have_happened() => Failure::TimedOut,
                CommandError::NotHosted(_) | CommandError::DiskHangs => Failure::NoLeader,
                CommandError::DiskFull { .. } => Failure::DiskFull,
                CommandError::JournalFull => Failure::Overloaded,
                CommandError::ShuttingDown { .. } => Failure::ShuttingDown,
                CommandError::Propose(error) if error.is_overload() => Failure::Overloaded,
                CommandError::Propose(_) => Failure::NoQuorum,
            },
        }
    }
}

/// An error that is about no partition.
impl From<Cause> for ServiceError {
    fn from(cause: Cause) -> ServiceError {
        ServiceError { cause, leader: None }
    }
}

/// What is wrong. `what` names the partition or topic that it is about, and `missing` the nodes of its replicas that this
/// node can't reach.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// A field of the request is missing or senseless.
    #[error("{0}")]
    Invalid(String),
    /// The caller has not proved who it is.
    #[error(transparent)]
    Unauthenticated(Unproven),
    /// No right permits it.
    #[error("user {user} may not {wanted}{}", if *lacks_groups { LACKS_GROUPS } else { "" })]
    Denied { user: Arc<str>, wanted: Box<Permission>, lacks_groups: bool },
    /// A change of users, roles or rights is refused.
    #[error("cannot {change}: {fault}")]
    Access { change: String, fault: AccessFault },
    /// A size, count or length over its bound. `what` has its unit.
    #[error("{what} is {actual}; at most {limit} is allowed")]
    TooLarge { what: &'static str, actual: u64, limit: u64 },
    /// The record batch is refused.
    #[error("the record batch is refused: {0}")]
    Batch(#[from] BatchError),
    /// The record batch is refused, which may be compressed.
    #[error("the record batch is refused: {0}")]
    Packed(#[from] PackedError),
    #[error("topic {topic:?} is compacted, so every record needs a key")]
    KeyMissing { topic: String, records: Vec<u32> },
    #[error("{what}")]
    TimestampOutOfRange { what: String, records: Vec<u32> },
    /// There is no such topic.
    #[error("there is no topic {:?}; {}", .0, advice_for_unknown(.0))]
    UnknownTopic(String),
    /// The topic has fewer partitions.
    #[error("topic {topic:?} has partitions 0 to {}; there is no partition {partition}", partitions.saturating_sub(1))]
    UnknownPartition { topic: String, partition: u32, partitions: u32 },
    /// There is a topic of that name.
    #[error("topic {0:?} already exists")]
    TopicExists(String),
    /// The cluster has fewer nodes than the topic wants replicas.
    #[error(
        "topic {topic:?} needs {wanted} replicas of each partition, but the cluster has {nodes} nodes; ask for \
         {nodes} at most, or add nodes"
    )]
    TooFewNodes { topic: String, wanted: u64, nodes: u64 },
    /// Partitions are never taken away.
    #[error(
        "topic {topic:?} has {present} partitions, and the count can only grow; ask for more than {present}, not \
         {wanted}"
    )]
    FewerPartitions { topic: String, wanted: u64, present: u64 },
    /// The state machine rejected it.
    #[error("{what}: {}", rejection_text(rejection))]
    Rejected { what: String, rejection: Rejection },
    /// The records were trimmed.
    #[error("{what} starts at offset {start}; {wanted} was trimmed")]
    Trimmed { what: String, wanted: Offset, start: Offset },
    /// The offset is not committed.
    #[error("{what} ends at offset {tail}; {wanted} is not committed")]
    PastTail { what: String, wanted: Offset, tail: Offset },
    /// The records before a reader's bookmark are not the ones that it has read.
    #[error(
        "{what} no longer has the records that were read before offset {wanted}: it was restored, recovered or created \
         again; `balsa recover show` lists what was lost"
    )]
    OtherHistory { what: String, wanted: Offset, tail: Offset },
    /// Nobody leads; nothing was handed over.
    #[error("{what} has no leader; {}", missing_text(missing))]
    NoLeader { what: String, missing: Vec<NodeId> },
    /// Nobody leads, and nobody can: too many nodes can't be reached. Nothing was handed over.
    #[error("{what} has no leader: without {} there is no majority", nodes_text(missing))]
    NoQuorum { what: String, missing: Vec<NodeId> },
    /// The command was handed over and its end is not known.
    #[error("{what}: the outcome is unknown ({reason}); it may have happened{}", also_missing_text(missing))]
    Unknown { what: String, reason: String, missing: Vec<NodeId> },
    /// The driver refused or lost it.
    #[error("{what}: {source}")]
    Command { what: String, source: CommandError },
    /// The answer is unknown here, which is not the same as an absent key.
    #[error("the index of {what} is being built, or cannot be read now; try again shortly, or on another node")]
    NotIndexedYet { what: String },
    /// The node with a replica that this one asked has no answer. Nothing was changed.
    #[error("{what}: node {node} has no answer: {why}")]
    ReplicaUnavailable { what: String, node: NodeId, why: String },
    /// Too much is under way.
    #[error("{0}; try again shortly")]
    Overloaded(String),
    /// Stored records are damaged or can't be read.
    #[error("{what}: {source}")]
    Storage { what: String, source: SegmentsError },
    /// A watcher is too far behind.
    #[error("changes after revision {wanted} are no longer kept (the oldest is {oldest}); watch again from 0")]
    Compacted { wanted: u64, oldest: u64 },
    /// The node is stopping.
    #[error("the node is shutting down; try another node")]
    ShuttingDown,
}

/// Refuses `what` if it is above its limit.
pub(super) fn at_most(what: &'static str, actual: usize, limit: usize) -> Result<(), Cause> {
    if actual > limit {
        return Err(Cause::TooLarge { what, actual: actual as u64, limit: limit as u64 });
    }
    Ok(())
}

fn rejection_text(rejection: &Rejection) -> String {
    match *rejection {
        Rejection::KeyMisplaced { partitioner, .. } => {
            let partitioner = Partitioner::from_code(partitioner as u8).unwrap_or_default();
            format!("{rejection}; the producer must partition by {partitioner} ({})", partitioner.advice())
        }
        Rejection::LimitReached { which, limit } if which == balsa_state::partition::Bound::Outcomes as u64 => format!(
            "the limit of {limit} {} is reached; use sessions, or shorten the period with `balsa topic alter --retry-period`",
            bound_text(which)
        ),
        Rejection::LimitReached { which, limit } => format!("the limit of {limit} {} is reached", bound_text(which)),
        rejection => rejection.to_string(),
    }
}

/// What a bound of the state machines counts.
fn bound_text(which: u64) -> &'static str {
    use balsa_state::{catalog, partition};
    if let Some(bound) = partition::Bound::from_code(which) {
        return match bound {
            partition::Bound::Sessions => "producer sessions in a partition",
            partition::Bound::Fences => "fencing tokens in a partition",
            partition::Bound::Offsets | partition::Bound::Producers => "appends to a partition",
            partition::Bound::NumberedProducers => "producers of a partition within an hour",
            partition::Bound::TimestampTypes => "changes of a partition's timestamp type",
            partition::Bound::Pieces => "entries with compacted records in a partition",
            partition::Bound::OpenTransactions => "open transactions in a partition",
            partition::Bound::Queues => "share groups in a partition",
            partition::Bound::Outcomes => "idempotency keys and sessions within a partition's retry period",
            partition::Bound::Aborts => "recently aborted transactions in a partition",
        };
    }
    match catalog::Bound::from_code(which) {
        Some(catalog::Bound::Topics) => "topics",
        Some(catalog::Bound::Partitions) => "partitions in the cluster",
        Some(catalog::Bound::TopicPartitions) => "partitions in a topic",
        Some(catalog::Bound::Replicas) => "replicas of a partition",
        Some(catalog::Bound::Nodes) => "nodes",
        Some(catalog::Bound::BatchBytes) => "bytes in a batch",
        Some(catalog::Bound::Producers) => "producer ids at once",
        None if which == catalog::BOUND_OF_KEPT => "bytes of Kafka topic settings",
        None if which == catalog::BOUND_OF_GROUP_SETTINGS => "bytes of group settings",
        None if which == catalog::BOUND_OF_MIRROR_NOTES => "bytes of mirrors' notes",
        None if which == catalog::BOUND_OF_QUOTAS => "bytes of client quotas",
        None if which == balsa_state::consumers::machine::BOUND_OF_BYTES => "bytes of consumer group state",
        None if which == balsa_state::consumers::machine::BOUND_OF_TRANSACTIONAL_IDS => {
            "bytes of transactional ids used within an hour"
        }
        None if which == balsa_state::consumers::machine::BOUND_OF_ONE_TRANSACTION => {
            "bytes of one transaction's state"
        }
        None => "of its kind",
    }
}

fn missing_text(missing: &[NodeId]) -> String {
    match missing {
        [] => "an election may be under way; try again shortly".into(),
        nodes => format!("cannot reach {}", nodes_text(nodes)),
    }
}

fn also_missing_text(missing: &[NodeId]) -> String {
    match missing {
        [] => String::new(),
        nodes => format!("; cannot reach {}", nodes_text(nodes)),
    }
}

fn advice_for_unknown(topic: &str) -> String {
    match topic.starts_with(':') {
        true => "names with a leading colon are internal, and `balsa status` shows them".into(),
        false => format!("create it with: balsa topic create {topic}"),
    }
}

impl Cause {
    /// Clients retry while the archive is unavailable, but not after damage.
    pub(super) fn of_read(what: String, source: SegmentsError) -> Cause {
        match source {
            SegmentsError::Unavailable { .. } => Cause::Overloaded(format!("{what}: {source}")),
            source => Cause::Storage { what, source },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::{GroupId, LogIndex, Term};
    use balsa_common::results::KeysRejection;
    use balsa_group::effects::ProposeError;
    use balsa_state::{catalog, consumers, partition};

    #[test]
    fn an_error_names_the_nodes_that_are_missing() {
        let (what, reason) = (|| "t/0".to_owned(), "no answer".to_owned());
        for (cause, text) in [
            (
                Cause::NoLeader { what: what(), missing: vec![] },
                "t/0 has no leader; an election may be under way; try again shortly",
            ),
            (
                Cause::Unknown { what: what(), reason: reason.clone(), missing: vec![] },
                "t/0: the outcome is unknown (no answer); it may have happened",
            ),
            (Cause::NoLeader { what: what(), missing: vec![NodeId(2)] }, "t/0 has no leader; cannot reach node 2"),
            (
                Cause::Unknown { what: what(), reason, missing: vec![NodeId(2), NodeId(3)] },
                "t/0: the outcome is unknown (no answer); it may have happened; cannot reach nodes 2, 3",
            ),
        ] {
            assert_eq!(cause.to_string(), text);
        }
    }

    #[test]
    fn a_limit_that_is_reached_says_what_it_counts() {
        for (which, counted) in [
            (partition::Bound::Sessions as u64, "producer sessions in a partition"),
            (partition::Bound::Fences as u64, "fencing tokens in a partition"),
            (partition::Bound::Offsets as u64, "appends to a partition"),
            (partition::Bound::NumberedProducers as u64, "producers of a partition within an hour"),
            (catalog::Bound::Topics as u64, "topics"),
            (catalog::Bound::Replicas as u64, "replicas of a partition"),
            (catalog::Bound::BatchBytes as u64, "bytes in a batch"),
            (catalog::Bound::Partitions as u64, "partitions in the cluster"),
            (catalog::Bound::TopicPartitions as u64, "partitions in a topic"),
            (catalog::Bound::Nodes as u64, "nodes"),
            (catalog::BOUND_OF_KEPT, "bytes of Kafka topic settings"),
            (catalog::BOUND_OF_GROUP_SETTINGS, "bytes of group settings"),
            (catalog::BOUND_OF_QUOTAS, "bytes of client quotas"),
            (consumers::machine::BOUND_OF_BYTES, "bytes of consumer group state"),
        ] {
            assert_eq!(
                rejection_text(&Rejection::LimitReached { which, limit: 5 }),
                format!("the limit of 5 {counted} is reached")
            );
        }
    }

    #[test]
    fn a_refusal_has_its_numbers_in_their_places_and_did_not_happen() {
        let (what, topic) = (|| "t/0".to_owned(), || "t".to_owned());
        let limit = |which| Cause::Rejected { what: what(), rejection: Rejection::LimitReached { which, limit: 5 } };
        for (cause, text) in [
            (Cause::TooLarge { what: "a name", actual: 9, limit: 8 }, "a name is 9; at most 8 is allowed"),
            (Cause::UnknownTopic(topic()), r#"there is no topic "t"; create it with: balsa topic create t"#),
            (Cause::TopicExists(topic()), r#"topic "t" already exists"#),
            (
                Cause::UnknownPartition { topic: topic(), partition: 7, partitions: 3 },
                r#"topic "t" has partitions 0 to 2; there is no partition 7"#,
            ),
            (
                Cause::TooFewNodes { topic: topic(), wanted: 3, nodes: 2 },
                r#"topic "t" needs 3 replicas of each partition, but the cluster has 2 nodes; ask for 2 at most, or add nodes"#,
            ),
            (
                Cause::FewerPartitions { topic: topic(), wanted: 2, present: 3 },
                r#"topic "t" has 3 partitions, and the count can only grow; ask for more than 3, not 2"#,
            ),
            (
                Cause::Trimmed { what: what(), wanted: Offset(2), start: Offset(5) },
                "t/0 starts at offset 5; 2 was trimmed",
            ),
            (
                Cause::PastTail { what: what(), wanted: Offset(7), tail: Offset(5) },
                "t/0 ends at offset 5; 7 is not committed",
            ),
            (
                Cause::Compacted { wanted: 2, oldest: 5 },
                "changes after revision 2 are no longer kept (the oldest is 5); watch again from 0",
            ),
            (
                Cause::Access { change: "add user ann".into(), fault: AccessFault::UserExists },
                "cannot add user ann: the user already exists",
            ),
            (limit(catalog::Bound::Producers as u64), "t/0: the limit of 5 producer ids at once is reached"),
            (limit(partition::Bound::Producers as u64), "t/0: the limit of 5 appends to a partition is reached"),
            (limit(u64::MAX), "t/0: the limit of 5 of its kind is reached"),
        ] {
            let error = ServiceError::from(cause);
            let told = (&*error.to_string(), error.failure(), error.may_have_happened(), error.is_denial());
            assert_eq!(told, (text, Failure::Refused, false, false));
        }
    }

    #[test]
    fn each_failure_is_counted_under_its_reason_and_only_one_that_timed_out_may_have_happened() {
        let (what, group) = (String::new, GroupId(1));
        let command = |source| Cause::Command { what: what(), source };
        let lost = ProposeError::LostLeadership { index: LogIndex(2), term: Term(1), leader: None };
        for (cause, failure) in [
            (Cause::Invalid(what()), Failure::Refused),
            (Cause::Batch(BatchError::TooLong { len: 2, max: 1 }), Failure::Refused),
            (Cause::NoLeader { what: what(), missing: vec![] }, Failure::NoLeader),
            (Cause::NoQuorum { what: what(), missing: vec![] }, Failure::NoQuorum),
            (Cause::Unknown { what: what(), reason: what(), missing: vec![] }, Failure::TimedOut),
            (Cause::Overloaded(what()), Failure::Overloaded),
            (Cause::Storage { what: what(), source: SegmentsError::Removed { file: "f".into() } }, Failure::Corruption),
            (Cause::ShuttingDown, Failure::ShuttingDown),
            (command(CommandError::NotHosted(group)), Failure::NoLeader),
            (command(CommandError::DiskFull { group, full: vec![] }), Failure::DiskFull),
            (command(CommandError::JournalFull), Failure::Overloaded),
            (command(CommandError::ShuttingDown { handed_over: false }), Failure::ShuttingDown),
            (command(CommandError::ShuttingDown { handed_over: true }), Failure::TimedOut),
            (command(lost.into()), Failure::TimedOut),
            (command(ProposeError::UncommittedFull { bytes: 2, limit: 1 }.into()), Failure::Overloaded),
            (command(ProposeError::NoQuorum { leader: None, silent: Default::default() }.into()), Failure::NoQuorum),
        ] {
            let error = ServiceError::from(cause);
            assert_eq!(
                (error.failure(), error.may_have_happened()),
                (failure, failure == Failure::TimedOut),
                "{error:?}"
            );
        }
        let nameless = ServiceError::from(Cause::Unauthenticated(Unproven::Anonymous));
        assert_eq!((nameless.failure(), nameless.is_denial()), (Failure::Refused, true));
    }

    #[test]
    fn a_rejected_batch_may_be_in_the_log_only_if_its_session_can_not_tell() {
        for (rejection, may_have_happened) in [
            (Rejection::SessionUnknown { producer: 1 }, true),
            (Rejection::SequenceOld { sequence: 1, oldest: 2 }, true),
            (Rejection::RetryDiffers { sequence: 1 }, true),
            (Rejection::SequenceGap { sequence: 2, expected: 1 }, false),
            (Rejection::SessionEpochOld { epoch: 1, current: 2 }, false),
            (Rejection::Fenced { token: 1, highest: 2 }, false),
            (Rejection::WrongExpectedOffset { expected: Offset(1), tail: Offset(2) }, false),
            (Rejection::Malformed, false),
            (Rejection::Exists, false),
            (Rejection::NotFound, false),
            (Rejection::Conflict { wanted: 1, actual: 2 }, false),
            (Rejection::Keys(KeysRejection::NoSpace), false),
        ] {
            let error = ServiceError::from(Cause::Rejected { what: "t/0".into(), rejection });
            assert_eq!((error.may_have_happened(), error.failure()), (may_have_happened, Failure::Refused), "{error}");
        }
    }
}
