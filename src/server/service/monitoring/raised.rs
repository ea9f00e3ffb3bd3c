//! Raises and clears the problems that this node's background tasks find.

use super::Monitoring;
use balsa_common::ids::GroupId;
use balsa_monitoring::problem::{AffectedLog, Problem, ProblemKind};

impl Monitoring<'_> {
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
        self.state.registry.set(kind, found);
    }

    pub(in crate::service) fn raised(self, kind: ProblemKind, group: GroupId) -> Option<Problem> {
        self.state.registry.get(kind, group)
    }

    pub(in crate::service) fn raised_count(self, kind: ProblemKind) -> usize {
        self.state.registry.count(kind)
    }

    pub(in crate::service) fn all_raised(self) -> Vec<Problem> {
        self.state.registry.all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::serving::ServingNode;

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
}
