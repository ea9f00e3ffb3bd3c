//! The observer interface to a node's groups: the effects and inputs of its replicas, and the messages sent and
//! received.
//!
//! Only the simulator uses it, to check its rules at every step in both of its worlds. An observer cannot influence
//! anything: it receives references and returns nothing.

use super::effects::Effects;
use super::quarantine::DivergenceMarker;
use balsa_common::ids::{Digest, GroupId, LogIndex, NodeId, ReplicaId, Term};
use balsa_storage::journal::RecoveredGroup;
use raft::eraftpb::Message;
use std::sync::Arc;

/// Called at each step, on the task that owns the replicas. Must not wait.
pub type Observer = Arc<dyn Fn(GroupId, Observed<'_>) + Send + Sync>;

/// One step of one replica.
pub enum Observed<'a> {
    /// The replica came up: from its journal after a start, or from its first base.
    Opened {
        /// Its id.
        replica: ReplicaId,
        /// What it starts from.
        recovered: &'a RecoveredGroup,
        /// It is hosted for the first time: what it starts from is not on disk yet.
        created: bool,
        /// Some of its segments are damaged and not repaired yet.
        damaged: bool,
    },
    /// Its effects were taken, and will be performed.
    Taken {
        /// They.
        effects: &'a Effects,
        /// The replica's term.
        term: Term,
        /// Whether it leads.
        leads: bool,
        /// The digest of the state machine as applied; costly.
        digest: &'a dyn Fn() -> Digest,
    },
    /// The replica was told that the effects of this number, and all before, are durable.
    Persisted {
        /// Their number.
        number: u64,
    },
    /// A message was handed to the link.
    Sent {
        /// It.
        message: &'a Message,
    },
    /// A message arrived, and will be stepped.
    Received {
        /// The node it came from.
        from: NodeId,
        /// It.
        message: &'a Message,
    },
    /// The group's segments are synced through an index, and its state there goes to the journal as its new base.
    BaseMoved {
        /// The index.
        index: LogIndex,
    },
    /// The replica's state differs from that of others, and it serves nobody from here on.
    Fenced {
        /// Its id.
        replica: ReplicaId,
        /// What was found.
        verdict: &'a DivergenceMarker,
    },
    /// The replica is hosted no more.
    Removed,
}
