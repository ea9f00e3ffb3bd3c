//! Names the best leader of a Raft group. Every automatic transfer asks here, so no two of them undo each other. Pure.

use super::HealthTable;
use balsa_common::ids::{GroupId, NodeId};

/// Fibonacci hashing, which spreads ids evenly even if they are, say, every fourth one.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// What the choice depends on, beside the nodes' health.
#[derive(Clone, Copy, Debug)]
pub struct LeaderWanted {
    pub group: GroupId,
    /// According to the cluster metadata, if the caller has it.
    pub preferred: Option<NodeId>,
    /// Whether it may need the archive.
    pub is_archived: bool,
    /// The leader, if it may stay.
    pub current: Option<NodeId>,
}

impl LeaderWanted {
    /// For a replica that has to stop leading.
    #[must_use]
    pub fn instead_of_this_node(group: GroupId) -> LeaderWanted {
        LeaderWanted { group, preferred: None, is_archived: false, current: None }
    }
}

impl HealthTable {
    /// The healthiest of the current leader and these voters. Ties go to the preferred leader, then to the current one, then to
    /// the zones that should lead. The Raft groups of one node are spread evenly over the nodes that remain.
    pub fn best_leader(&self, wanted: LeaderWanted, voters: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let order = |&node: &NodeId| {
            let rank = self.rank_for(node, wanted.is_archived);
            (rank, Some(node) != wanted.preferred, Some(node) != wanted.current, !self.in_leader_zones.contains(&node))
        };
        let mut nodes = Vec::from_iter(voters.chain(wanted.current));
        let best = nodes.iter().map(order).min()?;
        nodes.retain(|node| order(node) == best);
        nodes.sort_unstable();
        let fraction = wanted.group.0.wrapping_mul(GOLDEN_RATIO) >> 32;
        Some(nodes[((fraction * nodes.len() as u64) >> 32) as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn best(table: &HealthTable, wanted: LeaderWanted) -> u32 {
        table.best_leader(wanted, [2, 3, 4].map(NodeId).into_iter()).unwrap().0
    }

    #[test]
    fn health_counts_first_then_the_preferred_leader_then_the_current_one_then_the_zone() {
        let mut table = HealthTable { in_leader_zones: [NodeId(3)].into(), ..HealthTable::default() };
        let wanted = LeaderWanted {
            group: GroupId(9),
            preferred: Some(NodeId(2)),
            is_archived: false,
            current: Some(NodeId(1)),
        };
        for expected in [2, 1, 3, 4] {
            assert_eq!(best(&table, wanted), expected);
            table.demoted.insert(NodeId(expected));
        }
    }

    #[test]
    fn the_raft_groups_of_one_node_spread_over_equal_nodes() {
        let wanted = (1..=300).map(|nth| LeaderWanted::instead_of_this_node(GroupId(3 * nth)));
        let leaders = Vec::from_iter(wanted.map(|wanted| best(&HealthTable::default(), wanted)));
        for node in 2..=4 {
            let led = leaders.iter().filter(|leader| **leader == node).count();
            assert!((95..=105).contains(&led), "node {node} gets {led}");
        }
    }
}
