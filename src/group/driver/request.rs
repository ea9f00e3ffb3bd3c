//! The requests that a handle sends to the driver.

use super::copies::CopyRequest;
use super::handle::{CommitResult, ReadOutcome, TailPoint};
use super::status::DriverStatus;
use crate::host::{CommandError, ReplicaMetrics};
use crate::membership::MemberChange;
use crate::moving::Membership;
use crate::rebuild::LogEnd;
use crate::snapshot_file::OpenedLog;
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, Term, TimestampMs};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{Segments, SegmentsError};
use bytes::Bytes;
use std::ops::Range;
use std::path::PathBuf;
use tokio::sync::oneshot;

pub(super) type Look = Box<dyn FnOnce(Option<&Segments>) + Send>;

/// A request other than an append.
pub enum DriverRequest {
    /// A tail that is at least as new as every append acknowledged before the call.
    Tail {
        /// The group.
        group: GroupId,
        /// Who waits.
        reply: oneshot::Sender<Result<TailPoint, CommandError>>,
    },
    /// Batches from an offset on.
    Read {
        /// The group.
        group: GroupId,
        /// The first wanted offset.
        from: Offset,
        /// About how many bytes to return; one batch is always returned whole.
        bytes_max: usize,
        /// Who waits.
        reply: oneshot::Sender<Result<ReadOutcome, CommandError>>,
    },
    /// See [`DriverHandle::entry`](super::DriverHandle::entry).
    Entries {
        group: GroupId,
        indexes: Range<LogIndex>,
        bytes: u64,
        reply: oneshot::Sender<Result<Result<Vec<Bytes>, ReadOutcome>, CommandError>>,
    },
    /// See [`DriverHandle::hold_files`](super::DriverHandle::hold_files).
    HoldFiles {
        group: GroupId,
    },
    /// The place in a log that corresponds to a timestamp.
    OffsetForTime {
        /// The group.
        group: GroupId,
        /// The time.
        time: TimestampMs,
        /// Where the search begins, if it is a time that producers gave and not the log's own.
        made_from: Option<Offset>,
        /// Who waits.
        reply: oneshot::Sender<Result<Result<Offset, SegmentsError>, CommandError>>,
    },
    /// A look at a group's segments, which gets none if the group isn't hosted here.
    Segments {
        group: GroupId,
        look: Look,
    },
    /// A piece of a group's log.
    Copy {
        group: GroupId,
        wanted: CopyRequest,
    },
    /// Start hosting a group, by the catalog's word. One that is hosted already is fine.
    Host {
        /// The group.
        group: GroupId,
        /// This node's replica.
        id: ReplicaId,
        /// Where it starts.
        base: Base,
        /// Its log up to there, if that is on the disk already.
        segments: Option<Box<OpenedLog>>,
    },
    /// Stop hosting a group for good, by the catalog's word.
    Remove {
        /// The group.
        group: GroupId,
        /// Who gets the directory of its files; without anybody they go.
        new_owner: Option<futures::channel::oneshot::Sender<PathBuf>>,
        /// The new owner receives the files, however small they are.
        keeps_all: bool,
    },
    /// Where the segments end that an earlier replica left on this node.
    Leftover {
        group: GroupId,
        reply: oneshot::Sender<Result<Option<LogEnd>, SegmentsError>>,
    },
    Previous {
        group: GroupId,
        reply: oneshot::Sender<Result<Option<LogEnd>, SegmentsError>>,
    },
    /// See [`DriverHandle::set_omitted`](super::DriverHandle::set_omitted).
    SetOmitted {
        group: GroupId,
        is_omitted: bool,
    },
    /// The operator's limit on copying replicas, for the whole node.
    SetCopyLimit {
        bytes_per_second: Option<u64>,
    },
    /// Hand leadership to another replica.
    Transfer {
        /// The group.
        group: GroupId,
        /// If a leader decided it: its term. It is refused in any other.
        term: Option<Term>,
        /// The node that shall lead.
        to: NodeId,
        /// Who waits: answered once asked, not once done.
        reply: oneshot::Sender<Result<(), CommandError>>,
    },
    /// How well a group's followers keep up.
    Followers {
        group: GroupId,
        reply: oneshot::Sender<super::Followers>,
    },
    /// The members of a group, if it is led here.
    Membership {
        /// The group.
        group: GroupId,
        /// Who waits.
        reply: oneshot::Sender<Option<Membership>>,
    },
    /// One step of a change of members.
    ChangeMembers {
        /// The group.
        group: GroupId,
        /// The term in which that was decided; in another it counts no more.
        term: Term,
        /// What changes together.
        changes: Vec<MemberChange>,
        /// Who waits.
        reply: oneshot::Sender<CommitResult>,
    },
    /// How far the followers of this node's leaders are, and which nodes' disks are full.
    Status {
        /// Who waits.
        reply: oneshot::Sender<DriverStatus>,
    },
    /// Each replica in numbers.
    Figures {
        reply: oneshot::Sender<Vec<ReplicaMetrics>>,
    },
    /// Hand over all leadership, then stop. Answered when no group is led here any more, or the time is up.
    HandOver {
        /// Who waits.
        reply: oneshot::Sender<()>,
    },
}
