//! The problems that this node's background tasks have raised, and the rule by which a status lists problems.

use super::{Problem, ProblemKind};
use balsa_common::ids::GroupId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

/// The most partitions that a status lists for one kind of problem on one node.
pub const PARTITIONS_LISTED_MAX: usize = 3;

type Raised = BTreeMap<ProblemKind, BTreeMap<GroupId, Problem>>;

#[derive(Default)]
pub struct Registry(Mutex<Raised>);

impl Registry {
    /// Replaces all problems of a kind.
    pub fn set(&self, kind: ProblemKind, found: BTreeMap<GroupId, Problem>) {
        self.raised().insert(kind, found);
    }

    pub fn get(&self, kind: ProblemKind, group: GroupId) -> Option<Problem> {
        self.raised().get(&kind)?.get(&group).cloned()
    }

    pub fn count(&self, kind: ProblemKind) -> usize {
        self.raised().get(&kind).map_or(0, BTreeMap::len)
    }

    pub fn all(&self) -> Vec<Problem> {
        self.raised().values().flat_map(BTreeMap::values).cloned().collect()
    }

    fn raised(&self) -> MutexGuard<'_, Raised> {
        self.0.lock()
    }
}

/// Keeps the order, but lists each problem once, and only the first partitions of each kind.
pub fn listed(problems: Vec<Problem>) -> Vec<Problem> {
    let (mut listed, mut counts) = (Vec::new(), BTreeMap::new());
    for problem in problems {
        let count = counts.entry((problem.kind, problem.node, problem.peer)).or_insert(0);
        let is_limited = problem.log.is_some() && !problem.kind.definition().lists_all_partitions;
        if (!is_limited || *count < PARTITIONS_LISTED_MAX) && !listed.contains(&problem) {
            *count += 1;
            listed.push(problem);
        }
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::AffectedLog;
    use balsa_common::ids::NodeId;

    #[test]
    fn each_node_has_three_partitions_listed_once_but_all_its_losses() {
        for (kind, expected) in [(ProblemKind::CompactionStuck, 2 * 3), (ProblemKind::RecordsLost, 2 * 5)] {
            let of_node = |node| {
                [0, 0, 1, 2, 3, 4].map(|partition| Problem {
                    log: Some(AffectedLog::Partition { topic: "t".into(), partition }),
                    ..Problem::of_node(kind, NodeId(node))
                })
            };
            assert_eq!(listed([of_node(1), of_node(2)].concat()).len(), expected);
        }
    }
}
