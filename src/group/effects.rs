//! The effects that a replica requests, and its responses to waiting callers.
//!
//! These are plain values. The driver executes them and decides nothing; [`Effects`] documents the required order.

use super::membership::ChangeRejection;
use balsa_common::ids::{Digest, LogIndex, NodeId, Offset, ReplicaId, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_common::telemetry::listed;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::GroupWrite;
use balsa_storage::segments::Frame;
use bytes::Bytes;
use raft::eraftpb::Message;

/// Identifies a caller that waits for a response. The driver assigns the numbers.
pub type Token = u64;

/// The effects of one turn, to be executed in this order:
///
/// 1. `send_now` may be sent immediately.
/// 2. `installed`: the segments are durably reset to the base in `write`, before `write` is submitted.
/// 3. `frames` are added to the segments (in memory), and `write` to the journal's next group commit.
/// 4. Once the write is durable, *and* so are the writes of all lower-numbered effects, `send_after_sync` is sent and
///    [`persisted`](super::replica::Replica::persisted) is called with `number`. An empty write needs no sync itself,
///    but still waits for the lower ones.
/// 5. `answers` and `fetch` do not wait: an answered command is already durable on a majority.
#[derive(Debug, Default)]
pub struct Effects {
    /// Ascends by one from one to the next.
    pub number: u64,
    /// For the journal; may be empty.
    pub write: GroupWrite,
    /// Messages that promise nothing about this replica's disk.
    pub send_now: Vec<Message>,
    /// Messages that promise durability, and all others while a term or vote is unsynced.
    pub send_after_sync: Vec<Message>,
    /// Entries applied in this turn, for the segments.
    pub frames: Vec<Frame>,
    /// A snapshot was installed: its base stands in `write`; `frames` is empty.
    pub installed: bool,
    /// Outcomes for waiting callers. A caller that proposed several commands together may get several.
    pub answers: Vec<(Token, Answer)>,
    /// What Raft needs out of the segments.
    pub fetch: Vec<Fetch>,
    /// Something that a view or a status shows has changed.
    pub view_changed: bool,
    /// This replica is no longer a member: its removal was applied. Those who waited are answered. It must *stay*, be
    /// ticked and vote, until the leader's status says that the change is settled and the catalog has dropped it: until
    /// then the group may need its vote (see [`ReplicaStatus::settled`](super::status::ReplicaStatus::settled)).
    pub left: bool,
    /// A committed command that this version does not support and did not apply. The replica cannot continue, and none
    /// of the other effects may be executed.
    pub unknown: Option<UnknownCommand>,
}

/// A committed command, or a whole entry, of a kind that this program does not know.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "entry {index} has command type {kind}, which only later versions of balsa support; run the version that wrote \
 it, or a later one"
)]
pub struct UnknownCommand {
    /// Its index in the log.
    pub index: LogIndex,
    /// Its first byte.
    pub kind: u8,
}

impl Effects {
    /// The base of the snapshot that was installed, if one was.
    #[must_use]
    pub fn installed_base(&self) -> Option<&Base> {
        self.write.base.as_deref().filter(|_| self.installed)
    }
}

/// Something to be read from the segments, for a follower that is far behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fetch {
    /// Entries `[lo, hi)`, at least one, as many as fit into `bytes_max`. Answered through
    /// [`entries_fetched`](super::replica::Replica::entries_fetched).
    Entries {
        /// Names the request.
        number: u64,
        /// First index.
        lo: LogIndex,
        /// First index not wanted.
        hi: LogIndex,
        /// Stop at so many bytes.
        bytes_max: u64,
    },
    /// The header of the oldest segment. Answered through [`base_fetched`](super::replica::Replica::base_fetched).
    Base,
}

/// An outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The command, or several that were proposed together, was committed and applied here.
    Applied {
        /// Index of its entry.
        index: LogIndex,
        /// Term of its entry.
        term: Term,
        /// The log's time at its entry.
        timestamp: TimestampMs,
        /// What the state machine decided.
        result: CommandResult,
        /// For how many of the commands that were proposed together, those before them answered already. More than one
        /// is appended one behind the other: the result has the first one's offset, and the records of all.
        commands: u32,
        /// The chain after its entry.
        chain: Digest,
        /// What the state machine said besides.
        answer: Bytes,
    },
    /// All that was committed when the read was asked for is applied here.
    ReadAt {
        /// Applied through this index.
        index: LogIndex,
        /// The state machine's tail there.
        tail: Offset,
    },
    /// It failed; the error says whether it may have happened.
    Failed(ProposeError),
}

/// Why a command, a read or a change has no result.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Only leaders propose. It did not happen.
    #[error("replica is not the leader in term {term}; the leader is {}", name(leader))]
    NotLeader {
        /// Who leads, if known.
        leader: Option<ReplicaId>,
        /// This replica's term.
        term: Term,
    },
    /// Leadership is being handed over. It did not happen.
    #[error("leadership is being transferred to {to}")]
    TransferUnderWay {
        /// To whom.
        to: ReplicaId,
    },
    /// Leadership can't be handed there. Nothing happened.
    #[error("no voter of the group is on node {node}")]
    NoVoterThere {
        /// The node.
        node: NodeId,
    },
    /// Too many commands or reads wait already. It did not happen.
    #[error("{waiting} commands or reads are pending; the limit is {limit}")]
    TooManyWaiting {
        /// How many wait.
        waiting: u64,
        /// The bound.
        limit: u64,
    },
    /// Too much waits, or is proposed and not yet committed. It did not happen.
    #[error("{bytes} bytes are queued or uncommitted; the limit is {limit}")]
    UncommittedFull {
        /// Bytes that wait or are not committed.
        bytes: u64,
        /// The bound.
        limit: u64,
    },
    /// The command is larger than an entry may be. It did not happen.
    #[error("command is {bytes} bytes; the limit is {limit}")]
    CommandTooLarge {
        /// Its size.
        bytes: u64,
        /// The bound.
        limit: u64,
    },
    /// No program of this version knows such a command. It did not happen.
    #[error("this version does not support command type {kind}")]
    UnknownCommand {
        /// Its first byte.
        kind: u8,
    },
    /// Leadership was lost, and another leader's entry was committed at the command's place. It did not happen.
    #[error("entry {index} of term {term} was superseded by one of term {by}")]
    Superseded {
        /// Index of the command's entry.
        index: LogIndex,
        /// Term of the command's entry.
        term: Term,
        /// Term of the entry that stands there for good.
        by: Term,
    },
    /// Leadership was lost before the outcome was known. It may have happened, or may still.
    #[error(
        "leadership of term {term} was lost before entry {index} was known to be committed; the leader is {}",
        name(leader)
    )]
    LostLeadership {
        /// Index of the command's entry.
        index: LogIndex,
        /// Term of the command's entry.
        term: Term,
        /// Who leads now, if known.
        leader: Option<ReplicaId>,
    },
    /// No leader could confirm the read within two election timeouts, or this replica could not apply as far as was
    /// confirmed. A read changes nothing: it did not happen.
    #[error("no majority answers{}; the leader is {}", who_is_silent(silent), name(leader))]
    NoQuorum {
        /// Who leads, if known.
        leader: Option<ReplicaId>,
        /// Members that have been silent for an election timeout, as far as this replica can tell.
        silent: Vec<ReplicaId>,
    },
    /// The change of membership is refused. It did not happen.
    #[error(transparent)]
    Change(#[from] ChangeRejection),
    /// This replica was removed from its group. It did not happen.
    #[error("replica was removed from its group")]
    Removed,
}

impl ProposeError {
    /// Whether the command may take effect all the same.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            ProposeError::LostLeadership { .. } => true,
            ProposeError::NotLeader { .. }
            | ProposeError::TransferUnderWay { .. }
            | ProposeError::NoVoterThere { .. }
            | ProposeError::TooManyWaiting { .. }
            | ProposeError::UncommittedFull { .. }
            | ProposeError::CommandTooLarge { .. }
            | ProposeError::UnknownCommand { .. }
            | ProposeError::Superseded { .. }
            | ProposeError::NoQuorum { .. }
            | ProposeError::Change(_)
            | ProposeError::Removed => false,
        }
    }
}

impl ProposeError {
    /// Whether another replica, or this one a little later, may do it; it did not happen.
    #[must_use]
    pub fn is_not_leader(&self) -> bool {
        matches!(
            self,
            ProposeError::NotLeader { .. }
                | ProposeError::TransferUnderWay { .. }
                | ProposeError::Superseded { .. }
                | ProposeError::Removed
        )
    }

    /// Whether too much is under way; it did not happen.
    #[must_use]
    pub fn is_overload(&self) -> bool {
        matches!(self, ProposeError::TooManyWaiting { .. } | ProposeError::UncommittedFull { .. })
    }
}

fn who_is_silent(silent: &[ReplicaId]) -> String {
    if silent.is_empty() {
        return String::new();
    }
    format!("; silent: {}", listed(silent))
}

fn name(leader: &Option<ReplicaId>) -> String {
    leader.map_or_else(|| "unknown".to_owned(), |leader| leader.to_string())
}
