//! Takes the leaders off a node, and says whether it is safe to stop.

use super::{unknown_node, Nodes};
use crate::service::{Cause, ServiceError};
use balsa_access::Operation;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_monitoring::problem::{named, Problem, ProblemKind};
use balsa_peers::health::{HealthTable, LinkFault};
use balsa_state::catalog::{Catalog, CatalogCommand, SetDemoted, SettingsChange};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, Instant};

const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);
const STALLED_WRITE_MS: u32 = 1_000;

/// How much the cluster depends on one node.
#[derive(Default)]
pub struct Dependence {
    /// The Raft groups that it leads, and that have a voter with a better rank.
    pub movable_leaders: u32,
    /// The others that it leads.
    pub fixed_leaders: u32,
    /// Why stopping it would stop writes. Empty if it is safe.
    pub objections: Vec<String>,
}

impl Nodes<'_> {
    /// Whether this node reaches it, or reaches one that does. The others' reports may take a moment to show a stop.
    pub(super) async fn is_running(self, node: NodeId) -> bool {
        let deadline = Instant::now() + REPORTS_TIMEOUT;
        loop {
            let (up, health) = (self.service.up(), self.service.health());
            let is_reached = up.iter().any(|peer| *peer != self.service.node() && health.reaches(*peer, node));
            if up.contains(&node) || !is_reached || Instant::now() >= deadline {
                return up.contains(&node) || is_reached;
            }
            sleep(REPORTS_TIMEOUT / 30).await;
        }
    }

    /// # Errors
    /// Without the permission to alter the cluster, or if the node is unknown or the last to lead.
    pub async fn set_demoted(self, node: NodeId, is_demoted: bool) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        let catalog = self.service.newest_catalog().await?;
        catalog.node(node).ok_or_else(|| unknown_node(&catalog, node))?;
        if is_demoted && catalog.nodes().all(|other| other.id == node || catalog.demoted().contains(&other.id)) {
            return Err(Cause::Invalid(format!("all other nodes are demoted, so node {node} has to lead")).into());
        }
        let action = if is_demoted { format!("demote node {node}") } else { format!("let node {node} lead again") };
        let change = self.service.change_catalog("the demoted nodes", SetDemoted { node, is_demoted }.change());
        self.service.access().audited(action, change).await
    }

    /// `problems` and the `unreached` pairs of nodes are from the whole cluster's status.
    ///
    /// # Errors
    /// Without the permission to describe the cluster, without a majority, or if the node is unknown.
    pub async fn dependence_on(
        self,
        node: NodeId,
        problems: &[Problem],
        unreached: &[(NodeId, NodeId)],
    ) -> Result<Dependence, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        self.probe_disks();
        let catalog = self.service.newest_catalog().await?;
        catalog.node(node).ok_or_else(|| unknown_node(&catalog, node))?;
        let health = HealthTable { demoted: catalog.demoted().clone(), ..(*self.service.health()).clone() };
        let defects = self.defects(&catalog, &health, problems);
        let is_apart = |one: NodeId, other: NodeId| {
            health.is_down(one, other)
                || unreached.iter().any(|pair| [(one, other), (other, one)].contains(pair))
                || health.bad_links.get(&(one.min(other), one.max(other))) == Some(&LinkFault::Slow { is_over: false })
        };
        let (own, mut dependence, mut blocked) = (catalog.catalog_group(), Dependence::default(), BTreeMap::new());
        let partitions = catalog.partitions().map(|it| (it.group, &*it.members, &it.plan));
        for (group, members, plan) in partitions.chain([(GroupId::CATALOG, &own.members, &own.plan)]) {
            let leader = self.router.leader_node(group);
            let defect = |voter: ReplicaId| match defects.get(&voter.node()) {
                None if plan.is_lost(voter) => Some("has lost its replica"),
                None if leader.is_some_and(|leader| health.lags(group, leader, voter.node())) => Some("is catching up"),
                defect => defect.copied(),
            };
            if leader == Some(node) {
                let rank = |node| {
                    health.rank_for(node, catalog.partition(group).is_some_and(|it| catalog.is_archived(it.topic)))
                };
                let is_better = |it: &ReplicaId| defect(*it) != Some(DOWN) && rank(it.node()) < rank(node);
                match members.voters.iter().any(is_better) {
                    true => dependence.movable_leaders += 1,
                    false => dependence.fixed_leaders += 1,
                }
            }
            // The cluster metadata may not know yet that a move has finished.
            let mut sets =
                [&members.voters, &members.outgoing].into_iter().chain(plan.wanted.as_ref().map(|it| &it.voters));
            if let Some(reason) = sets.find_map(|voters| objection(voters, node, is_apart, defect)) {
                blocked.entry(reason).or_insert_with(Vec::new).push(group);
            }
        }
        let describe = |(reason, groups): (String, Vec<_>)| {
            format!("{} would have no healthy majority: {reason}", named(&catalog, &groups))
        };
        Ok(Dependence { objections: blocked.into_iter().map(describe).collect(), ..dependence })
    }

    /// An idle disk reports no fault. So the replicas of the cluster metadata each sync a command that changes nothing, and a
    /// later check sees whose write is stuck.
    fn probe_disks(self) {
        let nothing = CatalogCommand::SetTopic { name: "".into(), change: SettingsChange::default() };
        let router = self.router.clone();
        tokio::spawn(async move { router.propose(GroupId::CATALOG, nothing.encode()).await.is_ok() });
    }

    /// Why nodes cannot be counted on for a majority. A status names only some of a node's bad replicas, so one taints all.
    fn defects(self, catalog: &Catalog, health: &HealthTable, problems: &[Problem]) -> BTreeMap<NodeId, &'static str> {
        use ProblemKind::*;
        let reported = problems.iter().filter_map(|problem| {
            problem.node.zip(match problem.kind {
                DiskFull => Some("has a full disk"),
                NodeSlow => Some("is slow"),
                DiskHangs => Some("has a disk that hangs"),
                // A leader's health report has the lag of each replica, unless that report is missing.
                CatchingUp if problem.peer.is_none_or(|it| !health.reports.contains_key(&it)) => Some("is catching up"),
                ReplicaDamaged | ReplicaNeedsRecovery | ReplicaDiverged | NodeRolledBack => {
                    Some("has a damaged replica")
                }
                _ => None,
            })
        });
        let fastest_ms = health.reports.values().map(|it| it.write_ms).min().unwrap_or(0);
        let stalled = health.reports.iter().filter(|(_, it)| it.write_ms >= STALLED_WRITE_MS.max(5 * fastest_ms));
        let reported = stalled.map(|(node, _)| (*node, "has a disk that stalls")).chain(reported);
        // The report of a node that has just stopped is still fresh, so only a confirmed cut explains its absence.
        let (up, me) = (self.service.up(), self.service.node());
        let is_down = |node: &NodeId| !up.contains(node) && !health.is_cut(me, *node);
        reported.chain(catalog.nodes().map(|node| node.id).filter(is_down).map(|node| (node, DOWN))).collect()
    }
}

const DOWN: &str = "is down";

/// Why these voters need `stopping`, if they do. Without it, some voter must still reach a majority.
fn objection(
    voters: &[ReplicaId],
    stopping: NodeId,
    is_apart: impl Fn(NodeId, NodeId) -> bool,
    defect: impl Fn(ReplicaId) -> Option<&'static str>,
) -> Option<String> {
    let others = || voters.iter().filter(|voter| voter.node() != stopping);
    let fit = || others().filter(|voter| defect(**voter).is_none()).map(|voter| voter.node());
    let can_lead = |one| fit().filter(|other| !is_apart(one, *other)).count() > voters.len() / 2;
    if others().count() == voters.len() || fit().any(can_lead) {
        return None;
    }
    if others().count() <= voters.len() / 2 {
        return Some(format!("the replication factor is {}", voters.len()));
    }
    let defects = others().filter_map(|voter| Some(format!("node {} {}", voter.node(), defect(*voter)?)));
    let pairs = fit().flat_map(|one| fit().filter(move |other| one < *other).map(move |other| (one, other)));
    let cuts = pairs.filter(|(one, other)| is_apart(*one, *other));
    let cuts = cuts.map(|(one, other)| format!("nodes {one} and {other} do not reach each other reliably"));
    Some(Vec::from_iter(defects.chain(cuts)).join(", and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_stop_if_another_voter_reaches_a_healthy_majority() {
        for (count, cut_from_1, defective, stoppable) in [
            (2, 0, 0, &[3, 4, 5][..]),
            (3, 0, 0, &[1, 2, 3, 4, 5]),
            (3, 0, 2, &[2, 4, 5]),
            (3, 2, 0, &[1, 2, 4, 5]),
            (5, 2, 5, &[1, 2, 3, 4, 5]),
        ] {
            let is_apart = |one: NodeId, other: NodeId| (one.min(other).0, one.max(other).0) == (1, cut_from_1);
            let voters = Vec::from_iter((1..=count).map(|node| ReplicaId::founding(NodeId(node))));
            let defect = |voter: ReplicaId| (voter.node().0 == defective).then_some(DOWN);
            let is_safe = |node: &u32| objection(&voters, NodeId(*node), is_apart, defect).is_none();
            assert_eq!(Vec::from_iter((1..=5).filter(is_safe)), stoppable, "{count}, {cut_from_1}, {defective}");
        }
    }
}
