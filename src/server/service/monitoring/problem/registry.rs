//! The problems that this node's background tasks have raised, and the rule by which a status lists problems.

use super::{AffectedLog, Problem, ProblemKind};
use crate::service::monitoring::Monitoring;
use balsa_common::ids::GroupId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The most partitions that a status lists for one kind of problem on one node.
pub(in crate::service) const PARTITIONS_LISTED_MAX: usize = 3;

type Raised = BTreeMap<ProblemKind, BTreeMap<GroupId, Problem>>;

#[derive(Default)]
pub(in crate::service) struct Registry(Mutex<Raised>);

impl<'a> Monitoring<'a> {
    /// A problem of this node's replica of a Raft group.
    #[must_use]
    pub fn replica_problem(self, kind: ProblemKind, group: GroupId) -> Problem {
        Problem { log: AffectedLog::of(&self.router.catalog(), group), ..Problem::of_node(kind, self.service.node()) }
    }

    /// Raises a kind of problem for these replicas, and clears it for all others. A task calls it in every round, so no
    /// problem can outlast its cause. `describe` adds the fields that the kind needs.
    pub fn raise<T>(
        self,
        kind: ProblemKind,
        found: impl IntoIterator<Item = (GroupId, T)>,
        describe: impl Fn(Problem, T) -> Problem,
    ) {
        let found = found.into_iter().map(|(group, what)| (group, describe(self.replica_problem(kind, group), what)));
        let found = found.collect();
        self.registry().insert(kind, found);
    }

    pub(in crate::service) fn raised(self, kind: ProblemKind, group: GroupId) -> Option<Problem> {
        self.registry().get(&kind)?.get(&group).cloned()
    }

    pub(in crate::service) fn raised_count(self, kind: ProblemKind) -> usize {
        self.registry().get(&kind).map_or(0, BTreeMap::len)
    }

    pub(in crate::service) fn all_raised(self) -> Vec<Problem> {
        self.registry().values().flat_map(BTreeMap::values).cloned().collect()
    }

    fn registry(self) -> MutexGuard<'a, Raised> {
        self.state.registry.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the order, but lists each problem once, and only the first partitions of each kind.
pub(in crate::service) fn listed(problems: Vec<Problem>) -> Vec<Problem> {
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
    use crate::stub::serving::ServingNode;
    use balsa_common::ids::NodeId;

    #[tokio::test]
    async fn a_round_clears_the_problems_of_its_kind_that_it_no_longer_finds() {
        let node = ServingNode::among(1).await;
        let (groups, monitoring) = (node.topic("t", 2, 1), node.service.monitoring());
        let raise = |kind, groups: &[GroupId]| monitoring.raise(kind, groups.iter().map(|it| (*it, ())), |it, ()| it);
        raise(ProblemKind::CompactionStuck, &groups);
        raise(ProblemKind::QueueBookkeepingLarge, &groups[..1]);
        raise(ProblemKind::CompactionStuck, &groups[1..]);
        let expected = [(ProblemKind::CompactionStuck, groups[1]), (ProblemKind::QueueBookkeepingLarge, groups[0])];
        assert_eq!(monitoring.all_raised(), expected.map(|(kind, group)| monitoring.replica_problem(kind, group)));
    }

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
