//! The errors that stop a host, and therefore the node, and those with which it rejects a command.

use crate::effects::{ProposeError, UnknownCommand};
use crate::replica::ReplicaError;
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_common::telemetry::listed;
use balsa_storage::segments::SegmentsError;

/// Why a host cannot continue. Each of these makes the node exit.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum HostError {
    /// A sync of the journal did not return.
    #[error("a WAL sync has not returned for {waited_ms} ms; the disk hangs")]
    SyncHung { waited_ms: u64 },
    /// A group's segments failed in a way that leaves its state unknown.
    #[error("storage failure in the segments of group {group}")]
    Segments { group: GroupId, source: SegmentsError },
    /// A group holds what a later version wrote.
    #[error("group {group} cannot continue")]
    UnknownCommand { group: GroupId, source: UnknownCommand },
    /// A later version of the program wrote a group's state.
    #[error("group {group} cannot be opened")]
    NewerState { group: GroupId, source: ReplicaError },
    /// A recovered group can't be brought up.
    #[error("group {group} cannot be recovered: {reason}")]
    Recovery { group: GroupId, reason: String },
    /// The node's catalog replica has diverged. No damage prevents the next start from rebuilding it.
    #[error(
        "this node's cluster metadata diverged from the majority at entry {index}; restart the node to rebuild it"
    )]
    CatalogDiffers { index: LogIndex },
}

impl HostError {
    /// Whether stored data is damaged or gone.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        match self {
            HostError::Segments { source, .. } => source.is_corruption(),
            HostError::Recovery { .. } => true,
            HostError::SyncHung { .. }
            | HostError::UnknownCommand { .. }
            | HostError::NewerState { .. }
            | HostError::CatalogDiffers { .. } => false,
        }
    }
}

/// Why a command has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The replica refused it or lost it; says itself whether it may have happened.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// This node hosts no replica of the group. It did not happen.
    #[error("this node hosts no replica of group {0}")]
    NotHosted(GroupId),
    /// No majority of the group's nodes keeps its reserve of disk space. It did not happen.
    #[error("{} full: group {group} has no majority of replicas with free space above the reserve", disks(full))]
    DiskFull {
        /// The group.
        group: GroupId,
        /// Nodes whose reserve is reached.
        full: Vec<NodeId>,
    },
    /// The journal holds as much as it may until segments are synced. It did not happen.
    #[error("the WAL's backlog is at its limit; the disk cannot keep up")]
    JournalFull,
    /// A read has waited for this node's disk in vain.
    #[error("this node's disk hangs; read from another node")]
    DiskHangs,
    /// The node is stopping. If the command was handed over before, it may have happened.
    #[error("the node is shutting down")]
    ShuttingDown {
        /// Whether the command had been handed to the replica already.
        handed_over: bool,
    },
}

fn disks(full: &[NodeId]) -> String {
    match full {
        [node] => format!("the disk of node {node} is"),
        _ => format!("the disks of nodes {} are", listed(full)),
    }
}

impl CommandError {
    /// Whether the command may take effect all the same.
    #[must_use]
    pub fn may_have_happened(&self) -> bool {
        match self {
            CommandError::Propose(error) => error.may_have_happened(),
            CommandError::ShuttingDown { handed_over } => *handed_over,
            CommandError::NotHosted(_)
            | CommandError::DiskFull { .. }
            | CommandError::JournalFull
            | CommandError::DiskHangs => false,
        }
    }

    /// Whether this node has no replica of the group, or no longer has one.
    #[must_use]
    pub fn is_replica_gone(&self) -> bool {
        matches!(self, CommandError::NotHosted(_) | CommandError::Propose(ProposeError::Removed))
    }

    /// Whether another node, or this one a little later, may do it.
    #[must_use]
    pub fn is_not_leader(&self) -> bool {
        match self {
            CommandError::Propose(error) => error.is_not_leader(),
            CommandError::NotHosted(_) | CommandError::DiskHangs => true,
            CommandError::DiskFull { .. } | CommandError::JournalFull | CommandError::ShuttingDown { .. } => false,
        }
    }
}
