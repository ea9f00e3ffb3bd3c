//! The cluster as one node sees it: nodes, partitions, leaders, tails, and what is wrong.

mod groups;
mod ports;
mod problems;
mod reach;
mod transactions;

pub use ports::ClientPorts;

use super::Monitoring;
use crate::hop::Hop;
use crate::tls::Tls;
use balsa_client::{ClusterStatus, Leader, NodeState, NodeStatus, PartitionStatus};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::usage::Usage;
use balsa_group::replica::Role;
use balsa_monitoring::problem::{listed, Problem};
use balsa_monitoring::zones;
use balsa_state::catalog::Catalog;
use futures::future::{join_all, OptionFuture};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// How long the other nodes may take to add what they see to a status.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(500);
/// A majority whose disks hang confirms no catalog, but does not fail at once either. A client asks again after a second.
const CATALOG_TIMEOUT: Duration = Duration::from_millis(800);
/// A status is needed most when something hangs, so no wait for another node lasts beyond this time from its start.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_300);
/// Partitions that are looked at before others have a turn: appends would wait for all of a thousand.
const PARTITIONS_PER_TURN: usize = 128;

/// Which nodes contribute to a status.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only this node.
    Here,
    /// All nodes, with the newest catalog.
    Newest,
    /// All nodes, with this node's copy of the catalog: it does not wait for an election.
    Now,
}

/// A status with structured problems.
#[derive(Clone)]
pub struct StatusReport {
    /// Its own list of problems, which is text for clients, is unused.
    pub status: ClusterStatus,
    pub problems: Vec<Problem>,
}

impl<'a> Monitoring<'a> {
    /// How this node speaks TLS.
    #[must_use]
    pub fn tls(self) -> &'a Tls {
        self.router.tls()
    }

    /// What this node sees, and the others add. Nodes ask each other in a protocol, and this module knows none: `ask`
    /// has another node answer with [`Scope::Here`]. `nodes_only` leaves the partitions out, and what follows from them:
    /// that is cheap however many there are.
    pub async fn status<F>(self, scope: Scope, nodes_only: bool, ask: impl Fn(Hop) -> F) -> StatusReport
    where
        F: Future<Output = Option<StatusReport>>,
    {
        let deadline = Instant::now() + STATUS_TIMEOUT;
        let catalog = match scope {
            // Without a majority, what this node sees is what an operator needs to see.
            Scope::Newest => match timeout(CATALOG_TIMEOUT, self.router.fresh_catalog()).await {
                Ok(Ok(catalog)) => catalog,
                _ => self.router.catalog(),
            },
            Scope::Here | Scope::Now => self.router.catalog(),
        };
        // Where others are asked, they alone vouch for the leaders of what is not hosted here.
        let (catalog, asks) = (&*catalog, scope != Scope::Here);
        let up: BTreeMap<NodeId, bool> =
            self.router.peers().status().into_iter().map(|peer| (peer.node, peer.connected)).collect();
        let mut driver = self.router.driver().status().await.unwrap_or_default();
        let mut partitions = match nodes_only {
            true => Vec::new(),
            false => self.partition_statuses(catalog, &up, std::mem::take(&mut driver.lags)).await,
        };
        for partition in partitions.iter_mut().filter(|partition| asks && partition.tail.is_none()) {
            partition.leader = None;
        }
        let mut nodes = self.node_statuses(catalog, &up);
        let mut reported = self.node_problems(catalog, &driver);
        if !nodes_only {
            reported.extend(self.replica_problems(catalog, &driver, &up));
            reported.extend(self.port_problems(catalog));
        }
        let reachable = up.iter().filter(|(_, up)| asks && **up).map(|(node, _)| *node);
        let asked = reachable.map(|node| timeout(OTHERS_TIMEOUT, ask(self.service.hop(node))));
        let gathered = async {
            match asks && !nodes_only {
                true => Box::pin(self.gathered_problems(catalog, scope, deadline)).await,
                false => Vec::new(),
            }
        };
        let (others, gathered) = futures::future::join(join_all(asked), gathered).await;
        reported.extend(gathered);
        let (mut of_others, mut reached_by_others) = (Vec::new(), BTreeSet::new());
        for other in others.into_iter().flatten().flatten() {
            of_others.extend(other.problems.into_iter().filter(|problem| problem.kind.definition().is_local));
            reached_by_others.extend(other.status.nodes.iter().filter(|it| it.state == NodeState::Up).map(|it| it.id));
            merge(&mut nodes, &mut partitions, other.status);
        }
        for leader in partitions.iter().filter_map(|partition| partition.leader.as_ref()) {
            nodes.iter_mut().filter(|node| node.id == leader.node).for_each(|node| node.leads += 1);
        }
        let unreached = self.unreached(catalog, &nodes, &reached_by_others);
        let mut problems =
            listed([self.cluster_problems(catalog, unreached, &partitions, &driver.full), reported].concat());
        for problem in of_others {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        let cluster_id = catalog.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
        let status = ClusterStatus::new(cluster_id, nodes, partitions, catalog.revision(), self.service.node());
        StatusReport { status, problems }
    }

    /// The problems that take a walk over all partitions or further requests. Only the node that merges looks for them.
    async fn gathered_problems(self, catalog: &Catalog, scope: Scope, deadline: Instant) -> Vec<Problem> {
        let of_zones = zones::problems(catalog).await;
        let of_placement =
            timeout(deadline.saturating_duration_since(Instant::now()), self.service.nodes().unplaceable(catalog));
        let of_schemas = async {
            #[cfg(not(madsim))]
            return self.service.schemas().problem().await;
            #[cfg(madsim)]
            None
        };
        // This takes every committed offset, so the web page, which polls, goes without.
        let of_groups = OptionFuture::from((scope == Scope::Newest).then(|| self.group_problems(catalog)));
        let (of_placement, of_schemas, of_groups) = futures::join!(of_placement, of_schemas, of_groups);
        let found = [of_placement.ok(), Some(Vec::from_iter(of_schemas)), of_groups];
        of_zones.into_iter().chain(found.into_iter().flatten().flatten()).collect()
    }

    /// All partitions, as this node sees them.
    async fn partition_statuses(
        self,
        catalog: &Catalog,
        up: &BTreeMap<NodeId, bool>,
        mut lags: BTreeMap<GroupId, Vec<(NodeId, u64)>>,
    ) -> Vec<PartitionStatus> {
        let mut partitions = Vec::with_capacity(catalog.partition_count());
        for partition in catalog.partitions() {
            let view = self.router.driver().view(partition.group);
            // One that went out stays for a while, and knows nothing of the others any more.
            let member = partition.replica_on(self.service.node());
            let here = view.and_then(|view| {
                let view = view.borrow();
                (Some(view.id) == member).then_some((view.start, view.tail, view.role == Role::Leader))
            });
            let leads = here.is_some_and(|(.., leads)| leads);
            let replicas = partition.members.nodes();
            let lag = lags.remove(&partition.group).filter(|_| leads);
            let lag = lag.unwrap_or_else(|| replicas.iter().filter(|_| leads).map(|node| (*node, 0)).collect());
            let leader = self.live_leader(partition.group, up);
            let mut status = PartitionStatus::new(partition.topic_name.to_string(), partition.number, leader, replicas);
            status.start = here.map(|(start, ..)| start).unwrap_or_default();
            status.tail = here.map(|(_, tail, _)| tail);
            status.lag = lag;
            partitions.push(status);
            if partitions.len() % PARTITIONS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
        partitions.sort_by(|a, b| place(a).cmp(&place(b)));
        partitions
    }

    /// The leader, unless it is on a node that can't be reached from here and nobody else vouches for it.
    fn live_leader(self, group: GroupId, up: &BTreeMap<NodeId, bool>) -> Option<Leader> {
        let leader = self.service.leader_of(group)?;
        (leader.node == self.service.node() || up.get(&leader.node).copied().unwrap_or(false)).then_some(leader)
    }

    fn node_statuses(self, catalog: &Catalog, up: &BTreeMap<NodeId, bool>) -> Vec<NodeStatus> {
        let state = |node: NodeId| match up.get(&node) {
            _ if node == self.service.node() => NodeState::Up,
            Some(true) => NodeState::Up,
            Some(false) => NodeState::Down,
            None => NodeState::Unknown,
        };
        let own_usage = Usage::of_this_process();
        catalog
            .nodes()
            .map(|node| {
                let address = self.service.listed_address(catalog, node);
                let usage = own_usage.filter(|_| node.id == self.service.node());
                NodeStatus::new(node.id, address, state(node.id), node.version.to_string(), usage)
            })
            .collect()
    }
}

/// The sort key of a partition in a status.
fn place(partition: &PartitionStatus) -> (&str, u32) {
    (&partition.topic, partition.partition)
}

/// Adds what another node sees to what this one does.
fn merge(nodes: &mut [NodeStatus], partitions: &mut [PartitionStatus], other: ClusterStatus) {
    if let Some(node) = nodes.iter_mut().find(|node| node.id == other.answered_by) {
        node.state = NodeState::Up;
        node.usage = other.nodes.iter().find(|theirs| theirs.id == node.id).and_then(|theirs| theirs.usage);
    }
    // Both come out of a catalog, sorted; one of them may know a topic that the other does not know yet.
    for theirs in other.partitions {
        let Ok(at) = partitions.binary_search_by(|ours| place(ours).cmp(&place(&theirs))) else { continue };
        let ours = &mut partitions[at];
        if theirs.tail > ours.tail {
            (ours.start, ours.tail) = (theirs.start, theirs.tail);
        }
        if ours.lag.is_empty() {
            ours.lag = theirs.lag;
        }
        let term = |leader: &Option<Leader>| leader.as_ref().map(|leader| leader.term);
        if theirs.tail.is_some() && term(&theirs.leader) > term(&ours.leader) {
            ours.leader = theirs.leader;
        }
    }
}

#[cfg(test)]
mod tests;
