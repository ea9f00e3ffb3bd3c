//! The cluster as one node sees it: nodes, partitions, leaders, tails, and what is wrong.

use super::advice::{
    ARE_SHORT, CANNOT_OPEN, HAS_FENCED, HAS_FORKED, HAS_LOST, HAVE_NO_LEADER, HOLDS_LESS, IS_FED, IS_FULL, IS_IN_DOUBT,
    IS_OUT_OF_REACH, KEEPS_EVIDENCE, NOT_FOUNDED, NO_CATALOG, NO_MAJORITY, SERVES_NOBODY, WAITS_FOR, YET_TO_GET,
};
use super::Service;
use crate::client::{ClusterStatus, Leader, NodeState, NodeStatus, PartitionStatus};
use crate::common::ids::{GroupId, NodeId, ReplicaId};
use crate::common::telemetry::listed;
use crate::common::usage::Usage;
use crate::group::driver::DriverStatus;
use crate::group::evidence::{Verdict, VerdictKind};
use crate::group::host::{DamagedReplica, Differing, LostRange};
use crate::group::replica::Role;
use crate::server::hop::Hop;
use crate::server::router;
use crate::server::tls::Tls;
use crate::state::catalog::{balance, Catalog, CatalogPartition};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the other nodes may take to add what they see to a status.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(500);
/// A problem that only nodes know that have the log of positions.
const NO_ROOM_FOR_CONSUMERS: &str =
    "groups of consumers take nearly all the room that there is for them, and new ones will be refused; \
     `balsa consumers delete` makes some";
/// Partitions that are named for each thing that is wrong.
const NAMED_MAX: usize = 3;
/// Partitions that are looked at before others have a turn: appends would wait for all of a thousand.
const PARTITIONS_PER_TURN: usize = 128;

/// Whose word a status takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// This node's alone.
    Here,
    /// That of all nodes, by the newest catalog.
    Newest,
    /// The same by the catalog as this node has it: it does not wait for an election.
    Now,
}

impl Service {
    /// How this node speaks TLS.
    #[must_use]
    pub fn tls(&self) -> &Tls {
        self.router.tls()
    }

    /// What this node sees, and the others add. Nodes ask each other in a protocol, and this module knows none: `ask`
    /// has another node answer with [`Scope::Here`]. `nodes_only` leaves the partitions out, and what follows from them:
    /// that is cheap however many there are.
    pub async fn status<F>(&self, scope: Scope, nodes_only: bool, ask: impl Fn(Hop) -> F) -> ClusterStatus
    where
        F: Future<Output = Option<ClusterStatus>>,
    {
        let catalog = match scope {
            // Without a majority, what this node sees is what an operator needs to see.
            Scope::Newest => self.router.fresh_catalog().await.unwrap_or_else(|_| self.router.catalog()),
            Scope::Here | Scope::Now => self.router.catalog(),
        };
        // Where others are asked, they alone vouch for the leaders of what is not hosted here.
        let (catalog, asks) = (&*catalog, scope != Scope::Here);
        let up: BTreeMap<NodeId, bool> =
            self.router.peers().status().into_iter().map(|peer| (peer.node, peer.connected)).collect();
        let DriverStatus { lags, fed, full, lost, differing, doubts, forks, damaged, .. } =
            self.router.driver().status().await.unwrap_or_default();
        let mut partitions = match nodes_only {
            true => Vec::new(),
            false => self.partition_statuses(catalog, &up, lags).await,
        };
        for partition in partitions.iter_mut().filter(|partition| asks && partition.tail.is_none()) {
            partition.leader = None;
        }
        let mut nodes = self.node_statuses(catalog, &up);
        let mut told: Vec<String> = lost.iter().map(|lost| self.loss(catalog, lost)).collect();
        told.extend(differing.iter().filter(|_| !nodes_only).map(|one| self.difference(catalog, one)));
        told.extend(damaged.iter().filter(|_| !nodes_only).take(NAMED_MAX).map(|one| self.damage(catalog, one)));
        told.extend(rolled_back(catalog, &self.router.peers().rolled_back()));
        told.extend(forks.iter().filter(|_| !nodes_only).take(NAMED_MAX).map(|(group, leader)| {
            let (of, node) = (name_of(catalog, *group), self.node());
            format!("{of}{HAS_FORKED}node {node} has committed entries that its leader, node {leader}, lacks")
        }));
        // Both nodes use the same words, so it is told once.
        told.extend(doubts.iter().filter(|_| !nodes_only).map(|(group, other)| {
            let (of, one, other) = (name_of(catalog, *group), self.node().min(*other), self.node().max(*other));
            format!("{of}{IS_IN_DOUBT}{one} than on node {other}, and no third replica decides")
        }));
        let is_full = self.consumer_groups.applied().is_some_and(|consumers| consumers.is_nearly_full());
        told.extend(is_full.then(|| NO_ROOM_FOR_CONSUMERS.to_owned()));
        if !nodes_only {
            let there = fed.iter().filter(|(node, _)| up.get(node) == Some(&true));
            let lacking = there.map(|(node, logs)| {
                format!("node {node}{IS_FED}what it lacks of {logs} logs that node {} leads", self.node())
            });
            told.extend(lacking);
            if asks {
                told.extend(self.without_room(catalog).await);
            }
        }
        let reachable = up.iter().filter(|(_, up)| asks && **up).map(|(node, _)| *node);
        let asked = reachable.map(|node| timeout(OTHERS_TIMEOUT, ask(self.hop(node))));
        for other in join_all(asked).await.into_iter().flatten().flatten() {
            let only_it_knows = |problem: &&String| {
                [
                    HAS_LOST,
                    CANNOT_OPEN,
                    HAS_FORKED,
                    HOLDS_LESS,
                    IS_FED,
                    HAS_FENCED,
                    SERVES_NOBODY,
                    IS_IN_DOUBT,
                    KEEPS_EVIDENCE,
                ]
                .iter()
                .any(|what| problem.contains(what))
                    || **problem == NO_ROOM_FOR_CONSUMERS
            };
            for problem in other.problems.iter().filter(only_it_knows) {
                if !told.contains(problem) {
                    told.push(problem.clone());
                }
            }
            merge(&mut nodes, &mut partitions, other);
        }
        for leader in partitions.iter().filter_map(|partition| partition.leader.as_ref()) {
            nodes.iter_mut().filter(|node| node.id == leader.node).for_each(|node| node.leads += 1);
        }
        let mut problems = self.problems(catalog, &nodes, &partitions, &full);
        problems.append(&mut told);
        ClusterStatus {
            cluster_id: catalog.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
            nodes,
            partitions,
            revision: catalog.revision(),
            problems,
            answered_by: self.node(),
        }
    }

    /// All partitions, as this node sees them.
    async fn partition_statuses(
        &self,
        catalog: &Catalog,
        up: &BTreeMap<NodeId, bool>,
        mut lags: BTreeMap<GroupId, Vec<(NodeId, u64)>>,
    ) -> Vec<PartitionStatus> {
        let mut partitions = Vec::with_capacity(catalog.partition_count());
        for partition in catalog.partitions() {
            let view = self.router.driver().view(partition.group);
            // One that went out stays for a while, and knows nothing of the others any more.
            let member = partition.replica_on(self.node());
            let here = view.and_then(|view| {
                let view = view.borrow();
                (Some(view.id) == member).then_some((view.start, view.tail, view.role == Role::Leader))
            });
            let leads = here.is_some_and(|(.., leads)| leads);
            let replicas = partition.members.nodes();
            let lag = lags.remove(&partition.group).filter(|_| leads);
            let lag = lag.unwrap_or_else(|| replicas.iter().filter(|_| leads).map(|node| (*node, 0)).collect());
            partitions.push(PartitionStatus {
                topic: partition.topic_name.to_string(),
                partition: partition.number,
                leader: self.live_leader(partition.group, up),
                replicas,
                start: here.map(|(start, ..)| start).unwrap_or_default(),
                tail: here.map(|(_, tail, _)| tail),
                lag,
            });
            if partitions.len() % PARTITIONS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
        partitions.sort_by(|a, b| place(a).cmp(&place(b)));
        partitions
    }

    /// The leader, unless it is on a node that can't be reached from here and nobody else vouches for it.
    fn live_leader(&self, group: GroupId, up: &BTreeMap<NodeId, bool>) -> Option<Leader> {
        let leader = self.leader_of(group)?;
        (leader.node == self.node() || up.get(&leader.node).copied().unwrap_or(false)).then_some(leader)
    }

    fn node_statuses(&self, catalog: &Catalog, up: &BTreeMap<NodeId, bool>) -> Vec<NodeStatus> {
        let state = |node: NodeId| match up.get(&node) {
            _ if node == self.node() => NodeState::Up,
            Some(true) => NodeState::Up,
            Some(false) => NodeState::Down,
            None => NodeState::Unknown,
        };
        let own_usage = Usage::of_this_process();
        catalog
            .nodes()
            .map(|node| NodeStatus {
                id: node.id,
                address: node.client_address.to_string(),
                state: state(node.id),
                version: node.version.to_string(),
                leads: 0, // counted once all have said who leads
                usage: own_usage.filter(|_| node.id == self.node()),
            })
            .collect()
    }

    /// What this node has lost of a partition.
    fn loss(&self, catalog: &Catalog, lost: &LostRange) -> String {
        let LostRange { group, offsets, reason } = lost;
        let of = match catalog.partition(*group) {
            Some(partition) => format!(
                "records of {}/{} between offsets {} and {}",
                partition.topic_name, partition.number, offsets.start, offsets.end
            ),
            None => "entries of the catalog's log".to_owned(),
        };
        format!("node {}{HAS_LOST}{of}: {reason}", self.node())
    }

    /// A replica of this node that could not be opened.
    fn damage(&self, catalog: &Catalog, DamagedReplica { group, reason, .. }: &DamagedReplica) -> String {
        let (node, of) = (self.node(), name_of(catalog, *group));
        let way_out = match catalog.partition(*group).is_some_and(|it| it.members.voters.len() > 2) {
            true => "the other replicas replace it if they are a majority".to_owned(),
            false => format!("put its files back and restart the node, or run `balsa partition recover {of}`"),
        };
        format!("node {node}{CANNOT_OPEN}{of} ({reason}); {way_out}")
    }

    /// A verdict on a replica of this node.
    fn difference(&self, catalog: &Catalog, differing: &Differing) -> String {
        let (node, Differing { group, verdict: Verdict { kind, index, digests }, .. }) = (self.node(), differing);
        let of = name_of(catalog, *group);
        match kind {
            _ if !differing.is_hosted => format!(
                "node {node}{KEEPS_EVIDENCE}{of} whose state differed at entry {index}: please report it, then empty the \
                 folder `evidence` in its data directory"
            ),
            VerdictKind::Condemned => {
                format!("node {node}{HAS_FENCED}{of}: its state differs from that of a majority at entry {index}")
            }
            VerdictKind::Disputed => {
                format!("{of}{SERVES_NOBODY}{node}: no majority has one state at entry {index} ({digests})")
            }
        }
    }

    /// Takes out of a status what nodes tell each other among its problems, and is none any more.
    pub fn take_notes(status: &mut ClusterStatus) -> Vec<String> {
        status.problems.extract_if(.., |problem| problem.contains(KEEPS_EVIDENCE)).collect()
    }

    /// What is wrong, in words.
    fn problems(
        &self,
        catalog: &Catalog,
        nodes: &[NodeStatus],
        partitions: &[PartitionStatus],
        full: &[NodeId],
    ) -> Vec<String> {
        let mut problems = Vec::new();
        let down: Vec<NodeId> = nodes.iter().filter(|node| node.state == NodeState::Down).map(|node| node.id).collect();
        for node in &down {
            problems.push(format!("node {node}{IS_OUT_OF_REACH}{}", self.node()));
        }
        for node in full {
            problems.push(format!("the disk of node {node}{IS_FULL}; make room, or delete topics"));
        }
        if self.router.leader(GroupId::CATALOG) == router::Leader::Nobody {
            problems.push(format!("{NO_CATALOG}: no topic can be created or changed"));
        }
        let leaderless = partitions.iter().filter(|partition| partition.leader.is_none()).count();
        if leaderless > 0 {
            problems.push(format!("{leaderless} of {}{HAVE_NO_LEADER}", partitions.len()));
        }
        let short =
            partitions.iter().filter(|partition| partition.replicas.iter().any(|node| down.contains(node))).count();
        if short > 0 {
            problems.push(format!("{short} of {}{ARE_SHORT}", partitions.len()));
        }
        if !partitions.is_empty() || catalog.partition_count() == 0 {
            problems.extend(moves(catalog, &down, full));
        }
        if catalog.cluster().is_none() {
            problems.push(format!("{NOT_FOUNDED}: a majority of its nodes has not been reached"));
        }
        problems
    }
}

/// The nodes whose directories went back, and what follows from that.
fn rolled_back(catalog: &Catalog, nodes: &[NodeId]) -> Vec<String> {
    let voters = &catalog.catalog_group().members.voters;
    let left = voters.iter().filter(|voter| !nodes.contains(&voter.node())).count();
    let way_out = match left > voters.len() / 2 {
        true => "it is rebuilt from the other nodes, and its log says if it has to wait",
        false => "the other nodes are no majority, so put the newest directories back, or stop all nodes and run `balsa recover`",
    };
    let problem = |node| format!("node {node}{HOLDS_LESS}its data directory is an older or a second copy; {way_out}");
    nodes.iter().map(problem).collect()
}

/// What is on its way to other replicas, what that waits for, and what can't go on at all.
fn moves(catalog: &Catalog, down: &[NodeId], full: &[NodeId]) -> Vec<String> {
    let mut problems = Vec::new();
    let moving = catalog.moving().count();
    if moving > 0 {
        let all = catalog.partition_count();
        problems.push(format!("{moving} of {all} partitions have{YET_TO_GET}that they are to have"));
    }
    if catalog.catalog_group().plan.wanted.is_some() {
        problems.push(format!("the catalog has{YET_TO_GET}that it is to have"));
    }
    let waits_for = |partition: &Arc<CatalogPartition>| {
        let is_given_up = |node: NodeId| catalog.is_lost(node);
        let coming = partition.newcomers().map(ReplicaId::node).find(|node| down.contains(node) || full.contains(node));
        let staying = || balance::missed_for_majority(partition, |node| down.contains(&node) || is_given_up(node));
        let node = coming.or_else(staying)?;
        let why = match (is_given_up(node), down.contains(&node)) {
            (true, _) => "which was given up",
            (false, true) => "which can't be reached",
            (false, false) => "whose disk is full",
        };
        Some(format!("{}/{}{WAITS_FOR}{node}, {why}", partition.topic_name, partition.number))
    };
    problems.extend(catalog.moving().filter_map(waits_for).take(NAMED_MAX));
    let has_no_majority = |partition: &Arc<CatalogPartition>| {
        let voters = &partition.members.voters;
        let is_missing = |voter: &&ReplicaId| down.contains(&voter.node()) || partition.plan.is_lost(**voter);
        let missing: Vec<NodeId> = voters.iter().filter(is_missing).map(|voter| voter.node()).collect();
        (missing.len() * 2 >= voters.len()).then(|| {
            format!(
                "{0}/{1}{NO_MAJORITY}what nodes {2} held: start them again with their directories; if these are gone \
                 for good, `balsa partition recover {0}/{1}` goes on with what is left",
                partition.topic_name,
                partition.number,
                listed(missing)
            )
        })
    };
    problems.extend(catalog.partitions().filter_map(has_no_majority).take(NAMED_MAX));
    problems
}

/// Where a partition stands in a status.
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

fn name_of(catalog: &Catalog, group: GroupId) -> String {
    match catalog.partition(group) {
        Some(partition) => format!("{}/{}", partition.topic_name, partition.number),
        None if group == GroupId::CATALOG => "the catalog".to_owned(),
        None => "a partition that is gone".to_owned(),
    }
}

#[cfg(test)]
mod tests;
