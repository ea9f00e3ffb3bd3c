//! The status that each loop reports about the node and its groups, and how the reports are merged.

use crate::host::{DamagedReplica, Differing, HealingCounts, LostRange};
use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use std::collections::BTreeMap;

/// How this node and the groups that it leads stand.
#[derive(Clone, Debug, Default)]
pub struct DriverStatus {
    /// The bytes of appends that wait for the journal.
    pub backlog: Vec<(GroupId, usize)>,
    /// By how many entries each member is behind, for the groups led here in which one can be.
    pub lags: BTreeMap<GroupId, Vec<(NodeId, u64)>>,
    /// The groups led here in which a node is still catching up, each with that node.
    pub fed: Vec<(NodeId, GroupId)>,
    /// Nodes whose free space is below their reserve, as far as they told.
    pub full: Vec<NodeId>,
    /// Bytes that can still be written to the other nodes' disks, as far as they told.
    pub free: BTreeMap<NodeId, u64>,
    /// Of this node.
    pub disk: DiskSpace,
    /// This node leads nothing because a sync of its journal takes too long.
    pub retired: bool,
    /// What replicas here have lost, and no node has that can be reached.
    pub lost: Vec<LostRange>,
    /// What was done about damage since the start.
    pub healing: HealingCounts,
    /// Replicas of this node whose state differs from that of others, or did.
    pub differing: Vec<Differing>,
    /// Groups whose replica here differs from that of this node, while nobody decides.
    pub doubts: Vec<(GroupId, NodeId)>,
    /// Groups whose leader on this node lacks an entry that is committed here.
    pub forks: Vec<(GroupId, NodeId)>,
    /// Milestones since the start at which a replica here had the state of a majority.
    pub agreed: u64,
    /// Replicas of this node that could not be opened.
    pub damaged: Vec<DamagedReplica>,
    /// The time on which most nodes' clocks agree.
    pub time: TimestampMs,
}

/// Room on a node's disk, as of its last look.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskSpace {
    /// Bytes that can still be written.
    pub free_bytes: u64,
    /// Free bytes below which the node counts as full.
    pub reserve_bytes: u64,
    /// It counts as full.
    pub reserve_reached: bool,
}

impl DriverStatus {
    /// That of the node, out of those of its loops.
    pub(super) fn of_all(statuses: Vec<DriverStatus>) -> DriverStatus {
        let mut whole = DriverStatus::default();
        for status in statuses {
            let DriverStatus {
                backlog,
                lags,
                fed,
                full,
                free,
                disk,
                retired,
                lost,
                healing,
                differing,
                doubts,
                forks,
                agreed,
                damaged,
                time,
            } = status;
            whole.fed.extend(fed);
            whole.backlog.extend(backlog);
            whole.lags.extend(lags);
            whole.lost.extend(lost);
            whole.healing.add(healing);
            whole.differing.extend(differing);
            whole.doubts.extend(doubts);
            whole.forks.extend(forks);
            whole.agreed += agreed;
            whole.full.extend(full);
            whole.free.extend(free);
            whole.damaged.extend(damaged);
            (whole.disk, whole.retired, whole.time) = (disk, retired, time); // the same for all loops
        }
        whole.full.sort_unstable();
        whole.full.dedup();
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_node_has_the_groups_of_all_its_loops_and_each_node_once() {
        let of_loop = |number: u32| DriverStatus {
            lags: [(GroupId(number.into()), Vec::new())].into(),
            fed: vec![(NodeId(9), GroupId(number.into()))],
            full: vec![NodeId(9), NodeId(number)],
            free: [(NodeId(number), 5)].into(),
            retired: true,
            healing: HealingCounts { repaired: 2, ..HealingCounts::default() },
            doubts: vec![(GroupId(number.into()), NodeId(9))],
            agreed: 3,
            ..DriverStatus::default()
        };
        let whole = DriverStatus::of_all(vec![of_loop(2), of_loop(1)]);
        assert_eq!((whole.lags.len(), whole.free.len(), whole.doubts.len()), (2, 2, 2));
        assert_eq!((whole.fed.len(), whole.healing.repaired, whole.agreed, whole.retired), (2, 4, 6, true));
        assert_eq!(whole.full, [1, 2, 9].map(NodeId));
    }

    #[test]
    fn losses_and_differences_of_each_loop_count() {
        use crate::quarantine::{DivergenceKind, DivergenceMarker};
        use balsa_common::ids::{LogIndex, Offset, ReplicaId};
        let of_loop = |group| {
            let verdict =
                DivergenceMarker { kind: DivergenceKind::Disputed, index: LogIndex(2), digests: String::new() };
            DriverStatus {
                lost: vec![LostRange { group, offsets: Offset(1)..Offset(2), reason: String::new() }],
                differing: vec![Differing { group, replica: ReplicaId(1), verdict, is_hosted: true, is_to_go: false }],
                ..DriverStatus::default()
            }
        };
        let whole = DriverStatus::of_all(vec![of_loop(GroupId(2)), of_loop(GroupId(1)), DriverStatus::default()]);
        let groups = whole.lost.iter().map(|lost| lost.group.0).chain(whole.differing.iter().map(|one| one.group.0));
        assert_eq!(Vec::from_iter(groups), [2, 1, 2, 1]);
    }
}
