//! The metrics of a replica. Reading them does not wake its group.

use super::Host;
use crate::machine::StateMachine;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId, Term};
use std::collections::BTreeMap;
use std::ops::AddAssign;

/// What a replica holds, as far as it has applied its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaMetrics {
    pub group: GroupId,
    pub id: ReplicaId,
    pub start: Offset,
    pub tail: Offset,
    /// Of its segments.
    pub bytes: u64,
    /// What it has appended as the leader, since it came to this node or the node started.
    pub led: Volume,
}

/// Counts the entries of the last term in which this replica led. At most one replica of a group counts an entry,
/// regardless of which one leads when it commits, and none counts it again after a restart.
#[derive(Default)]
pub(super) struct Tally {
    pub term: Option<Term>,
    pub volume: Volume,
}

/// Records, and the bytes of the entries that hold them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Volume {
    pub records: u64,
    pub bytes: u64,
}

impl Volume {
    /// The increase since an earlier reading. A lower count means that the counter was reset, so all of it is new.
    #[must_use]
    pub fn since(self, earlier: Volume) -> Volume {
        match (self.records.checked_sub(earlier.records), self.bytes.checked_sub(earlier.bytes)) {
            (Some(records), Some(bytes)) => Volume { records, bytes },
            _ => self,
        }
    }
}

impl AddAssign for Volume {
    fn add_assign(&mut self, more: Volume) {
        self.records += more.records;
        self.bytes += more.bytes;
    }
}

impl<S: StateMachine> Host<S> {
    /// By how many entries each member is behind, for the groups led here in which one can be.
    #[must_use]
    pub fn lags(&self) -> BTreeMap<GroupId, Vec<(NodeId, u64)>> {
        let lags = |group: &GroupId| Some((*group, self.groups.get(group)?.replica.lags()?));
        self.node.awake.union(&self.node.quiesced_without_member).filter_map(lags).collect()
    }

    /// The active groups led here in which a node is still catching up, each with that node.
    #[must_use]
    pub fn fed(&self) -> Vec<(NodeId, GroupId)> {
        let awake = self.node.awake.iter().filter_map(|group| Some((*group, self.groups.get(group)?)));
        awake.flat_map(|(group, hosted)| hosted.replica.fed_nodes().map(move |node| (node, group))).collect()
    }
}
