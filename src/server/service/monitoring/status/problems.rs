//! Derives problems from the present state of the catalog, the nodes and the replicas.

use super::reach::Unreached;
use crate::router::Leader;
use crate::service::monitoring::Monitoring;
use balsa_client::PartitionStatus;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_group::driver::DriverStatus;
use balsa_group::host::{DamagedReplica, Differing, LostRange};
use balsa_group::quarantine::DivergenceKind;
use balsa_monitoring::problem::{Problem, ProblemKind as Kind};
use balsa_state::catalog::{balance, Catalog, CatalogPartition, IndexCheck};
use std::collections::BTreeMap;

/// The most share groups that a problem names.
const NAMED_MAX: usize = 3;

impl Monitoring<'_> {
    /// Problems that any node can derive from the merged status.
    pub(super) fn cluster_problems(
        self,
        catalog: &Catalog,
        unreached: Unreached,
        partitions: &[PartitionStatus],
        full: &[NodeId],
    ) -> Vec<Problem> {
        let (Unreached { nodes: down, minority, may_be_running }, mut problems) = (unreached, Vec::new());
        if !catalog.supports(self.router.floor()) {
            let nodes = self.service.nodes().holding_back(catalog);
            problems.push(Problem { nodes, ..Problem::new(Kind::UpgradeIncomplete) });
        }
        let unreachable =
            |node| Problem { peer: Some(self.service.node()), ..Problem::of_node(Kind::NodeUnreachable, node) };
        problems.extend(minority.into_iter().chain(down.iter().copied().map(unreachable)));
        problems.extend(full.iter().map(|node| Problem::of_node(Kind::DiskFull, *node)));
        problems.extend(balsa_monitoring::health::problems(&self.service.health()));
        if self.router.leader(GroupId::CATALOG) == Leader::Nobody {
            problems.push(Problem::new(Kind::MetadataLeaderless));
        }
        let starting = self.starting_partitions();
        let is_starting = |partition: &PartitionStatus| {
            let group = catalog.topic(&partition.topic).and_then(|it| it.groups.get(partition.partition as usize));
            group.is_some_and(|group| starting.contains(group) && catalog.leader(*group).is_none())
        };
        let leaderless = partitions.iter().filter(|partition| partition.leader.is_none() && !is_starting(partition));
        problems.extend(Problem::counted(Kind::PartitionsLeaderless, leaderless.count(), partitions.len()));
        let degraded = partitions.iter().filter(|partition| partition.replicas.iter().any(|node| down.contains(node)));
        problems.extend(Problem::counted(Kind::UnderReplicated, degraded.count(), partitions.len()));
        if !partitions.is_empty() || catalog.partition_count() == 0 {
            problems.extend(Problem::counted(
                Kind::PartitionsMoving,
                catalog.moving().count(),
                catalog.partition_count(),
            ));
            let limit = catalog.copy_limit().filter(|_| catalog.moving().next().is_some());
            problems.extend(limit.map(|limit| Problem { bytes: Some(limit), ..Problem::new(Kind::CopiesThrottled) }));
            problems.extend(catalog.catalog_group().plan.wanted.is_some().then(|| Problem::new(Kind::MetadataMoving)));
            problems.extend(catalog.moving().filter_map(|it| blocked_move(catalog, it, &down, full)));
            // A node behind a bad link still runs, and a recovery would discard its records.
            let (health, here) = (self.service.health(), self.service.node());
            let is_stopped = |node: &NodeId| !health.bad_links.contains_key(&(here.min(*node), here.max(*node)));
            let stopped = Vec::from_iter(down.iter().copied().filter(is_stopped));
            problems.extend(catalog.partitions().filter_map(|it| lost_majority(it, &stopped)));
        }
        let held = self.service.queues().groups_without_author();
        if !held.is_empty() {
            let detail = balsa_common::telemetry::listed_up_to(NAMED_MAX, held.iter());
            problems.push(Problem { detail, ..Problem::new(Kind::DeadLettersWithoutAuthor) });
        }
        for problem in problems.iter_mut().filter(|problem| problem.kind.definition().doubtful_text.is_some()) {
            problem.is_doubtful = may_be_running;
        }
        problems
    }

    /// Local problems that even a status without partitions reports.
    pub(super) fn node_problems(self, catalog: &Catalog, driver: &DriverStatus) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            driver.lost.iter().map(|lost| loss(catalog, self.service.node(), lost)).collect();
        let unavailable = |detail| Problem { detail, ..Problem::of_node(Kind::IssuerUnavailable, self.service.node()) };
        problems.extend(self.service.access().issuer_failures().into_iter().map(unavailable));
        problems.extend(self.service.clients().problems(driver));
        problems.extend(rolled_back(catalog, &self.router.peers().rolled_back()));
        if self.service.consumer_groups().applied_consumers().is_some_and(|consumers| consumers.is_nearly_full()) {
            problems.push(Problem::new(Kind::ConsumerGroupsNearlyFull));
        }
        if self
            .service
            .keys()
            .applied_keys()
            .is_some_and(|keys| keys.quota().is_some_and(|it| keys.live_bytes() > it / 10 * 9))
        {
            problems.push(Problem::new(Kind::KeysNearlyFull));
        }
        problems
    }

    /// Local problems of this node's replicas, and of the followers of those that lead.
    pub(super) fn replica_problems(
        self,
        catalog: &Catalog,
        driver: &DriverStatus,
        up: &BTreeMap<NodeId, bool>,
    ) -> Vec<Problem> {
        let (here, mut problems) = (self.service.node(), Vec::new());
        let of = |kind, raft_group| self.replica_problem(kind, raft_group);
        for Differing { group, verdict, is_hosted, .. } in &driver.differing {
            let (kind, detail) = match verdict.kind {
                _ if !is_hosted => (Kind::FilesQuarantined, String::new()),
                DivergenceKind::Condemned => (Kind::ReplicaDiverged, String::new()),
                DivergenceKind::Disputed => (Kind::NoAgreedState, verdict.digests.clone()),
            };
            problems.push(Problem { index: Some(verdict.index), detail, ..of(kind, *group) });
        }
        for DamagedReplica { group, reason, .. } in &driver.damaged {
            let can_be_rebuilt = catalog.partition(*group).is_some_and(|it| it.members.voters.len() > 2);
            let kind = if can_be_rebuilt { Kind::ReplicaDamaged } else { Kind::ReplicaNeedsRecovery };
            problems.push(Problem { detail: reason.to_string(), ..of(kind, *group) });
        }
        for (group, leader) in &driver.forks {
            problems.push(Problem { peer: Some(*leader), ..of(Kind::LogForked, *group) });
        }
        problems.extend(self.all_raised());
        for (group, detail) in self.service.queues().stuck_dead_letters() {
            problems.push(Problem { detail, ..of(Kind::DeadLettersStuck, group) });
        }
        for (group, name) in self.service.queues().stopped_queues() {
            problems.push(Problem { detail: format!("{name:?}"), ..of(Kind::QueueStopped, group) });
        }
        problems.extend(self.service.clients().producer_problems(catalog.partitions().map(|it| it.group)));
        for (group, detail) in self.service.indexes().troubles() {
            problems.push(Problem { detail, ..of(Kind::IndexBehind, group) });
        }
        for topic in catalog.indexed_topics() {
            if let Some(IndexCheck::Misplaced { partition, offset }) = catalog.index_check(topic) {
                let detail = format!("the key at offset {offset} belongs to another partition");
                problems.push(Problem {
                    detail,
                    node: None,
                    ..of(Kind::IndexUnusable, topic.groups[partition as usize])
                });
            }
        }
        problems.extend(self.service.mirrors().problems(catalog));
        problems.extend(self.service.archives().problems(catalog));
        problems.extend(self.transaction_problems(catalog));
        for (group, other) in &driver.doubts {
            // Both nodes report the same fields, so a merged status has the problem once.
            let (node, peer) = (Some(here.min(*other)), Some(here.max(*other)));
            problems.push(Problem { node, peer, ..of(Kind::StateMismatch, *group) });
        }
        let (starting, mut counts) = (self.starting_partitions(), BTreeMap::new());
        let fed = driver.fed.iter().filter(|(node, group)| up.get(node) == Some(&true) && !starting.contains(group));
        fed.for_each(|(node, _)| *counts.entry(*node).or_default() += 1);
        for (node, count) in counts {
            problems.push(Problem { peer: Some(here), count: Some(count), ..Problem::of_node(Kind::CatchingUp, node) });
        }
        problems
    }
}

fn loss(catalog: &Catalog, node: NodeId, LostRange { group, offsets, reason }: &LostRange) -> Problem {
    let (node, start, end, detail) = (Some(node), Some(offsets.start), Some(offsets.end), reason.to_string());
    match catalog.partition(*group) {
        Some(partition) => Problem { node, start, end, detail, ..Problem::of_partition(Kind::RecordsLost, partition) },
        None => Problem { node, detail, ..Problem::new(Kind::MetadataEntriesLost) },
    }
}

fn rolled_back(catalog: &Catalog, nodes: &[NodeId]) -> Vec<Problem> {
    let voters = &catalog.catalog_group().members.voters;
    let intact = voters.iter().filter(|voter| !nodes.contains(&voter.node())).count();
    let kind = if intact > voters.len() / 2 { Kind::NodeRolledBack } else { Kind::MajorityRolledBack };
    nodes.iter().map(|node| Problem::of_node(kind, *node)).collect()
}

fn blocked_move(catalog: &Catalog, partition: &CatalogPartition, down: &[NodeId], full: &[NodeId]) -> Option<Problem> {
    let added = partition.newcomers().map(ReplicaId::node).find(|node| down.contains(node) || full.contains(node));
    let kept = || balance::missed_for_majority(partition, |node| down.contains(&node) || catalog.is_lost(node));
    let node = added.or_else(kept)?;
    let kind = match (catalog.is_lost(node), down.contains(&node)) {
        (true, _) => Kind::MoveTargetLost,
        (false, true) => Kind::MoveTargetUnreachable,
        (false, false) => Kind::MoveTargetFull,
    };
    Some(Problem { node: Some(node), ..Problem::of_partition(kind, partition) })
}

fn lost_majority(partition: &CatalogPartition, down: &[NodeId]) -> Option<Problem> {
    let voters = &partition.members.voters;
    let is_missing = |voter: &&ReplicaId| down.contains(&voter.node()) || partition.plan.is_lost(**voter);
    let nodes: Vec<NodeId> = voters.iter().filter(is_missing).map(|voter| voter.node()).collect();
    (nodes.len() * 2 >= voters.len()).then(|| Problem { nodes, ..Problem::of_partition(Kind::NoMajority, partition) })
}
