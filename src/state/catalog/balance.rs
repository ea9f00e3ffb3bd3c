//! The balancer: decides which Raft groups should move, and to which nodes. Pure; the catalog's leader calls it.
//!
//! Its decisions are written into commands, so the algorithm may change between versions. Required moves come first: a
//! node is draining or leaving, or a replication factor has changed (that of internal topics follows the number of
//! nodes). Next it spreads groups over zones. After those it balances replicas across nodes, then leaders across machines.
//! It prefers the zone with the fewest replicas of the group, then machines without one, then the least loaded nodes.

use super::command::CatalogCommand;
pub use super::disk_space::DiskSpace;
use super::kinds::TopicKind;
use super::placement::{Load, Machines};
use super::view::{Catalog, CatalogPartition, Node, NodeMark};
use super::zones::Zones;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_common::limits::CATALOG_VOTERS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Partitions that change their members for the sake of balance at a time.
const EVENED_AT_ONCE: usize = 2;

/// How the nodes are, as the one sees them that leads the catalog's group.
#[derive(Clone, Debug, Default)]
pub struct Standing {
    /// Those that answer and have room on their disks.
    pub up: BTreeSet<NodeId>,
    /// Those that have not for a minute. What waits for them holds up nobody.
    pub away: BTreeSet<NodeId>,
    /// Those that have not for ten. Replicas that were to come to them go elsewhere.
    pub gone: BTreeSet<NodeId>,
    pub room: DiskSpace,
    /// Partitions whose leader is not changed merely for balance, because their producers would lose records.
    pub steady: BTreeSet<GroupId>,
}

/// What is to be proposed to the catalog, with at most `most` partitions under way.
#[must_use]
pub fn next_changes(catalog: &Catalog, nodes: &Standing, most: usize) -> Vec<CatalogCommand> {
    let mut changes: Vec<CatalogCommand> = catalog_group(catalog, nodes).into_iter().collect();
    changes.extend(leaves(catalog));
    let mut balance = Balance { gone: nodes.gone.clone(), room: nodes.room.clone(), ..Balance::of(catalog, &nodes.up) };
    balance
        .restarting
        .extend(open_nodes(catalog).filter(|node| !nodes.up.contains(node) && !nodes.away.contains(node)));
    for partition in catalog.moving() {
        partition.newcomers().for_each(|replica| balance.room.take(partition.group, replica.node()));
    }
    let under_way = catalog.moving().filter(|partition| !is_stuck(partition, &nodes.away)).count();
    let room = most.saturating_sub(under_way);
    let mut due: Vec<CatalogCommand> =
        catalog.partitions().filter_map(|partition| balance.needed(partition)).take(room).collect();
    if due.is_empty() && !catalog.zones().is_empty() {
        due = catalog.partitions().filter_map(|partition| balance.spread(partition)).take(room).collect();
    }
    if due.is_empty() && under_way < EVENED_AT_ONCE {
        changes.extend(balance.evened(&nodes.steady).or_else(|| balance.leaders_evened(&nodes.steady)));
    }
    changes.extend(due);
    changes
}

/// Whether a partition's plan is blocked without these nodes: one of them is to get a replica, or the remaining nodes
/// are not a majority of the current or target voters.
#[must_use]
pub fn is_stuck(partition: &CatalogPartition, away: &BTreeSet<NodeId>) -> bool {
    let voters = &partition.members.voters;
    let there = voters.iter().filter(|voter| !away.contains(&voter.node())).count();
    there <= voters.len() / 2
        || partition.newcomers().any(|replica| away.contains(&replica.node()))
        || missed_for_majority(partition, |node| away.contains(&node)).is_some()
}

/// The first node that is away, if the voters that a partition is to have are no majority without those.
#[must_use]
pub fn missed_for_majority(partition: &CatalogPartition, is_away: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let voters = &partition.plan.wanted.as_ref()?.voters;
    let away: Vec<NodeId> = voters.iter().map(|voter| voter.node()).filter(|node| is_away(*node)).collect();
    away.first().copied().filter(|_| away.len() * 2 >= voters.len())
}

/// All partitions that must move, each with its target nodes.
#[must_use]
pub fn needed_changes(catalog: &Catalog, up: &BTreeSet<NodeId>) -> Vec<(GroupId, Vec<NodeId>)> {
    let mut balance = Balance::of(catalog, up);
    let placed = |partition: &Arc<CatalogPartition>| match balance.needed(partition)? {
        CatalogCommand::PlaceReplicas { group, voters, .. } => Some((group, voters)),
        _ => None,
    };
    catalog.partitions().filter_map(placed).collect()
}

/// The change that takes a replica out of a partition; `None` if it is to go already, or is the only voter.
#[must_use]
pub fn without(catalog: &Catalog, group: GroupId, replica: ReplicaId) -> Option<CatalogCommand> {
    let (partition, node) = (catalog.partition(group)?, replica.node());
    if !partition.nodes().contains(&node) || partition.replica_on(node) != Some(replica) {
        return None;
    }
    let present = partition.members.voters.iter().map(|voter| voter.node()).collect();
    let others = |nodes: Vec<NodeId>| nodes.into_iter().filter(|other| *other != node).collect::<Vec<_>>();
    let mut voters = [partition.nodes(), present].map(others).into_iter().find(|voters| !voters.is_empty())?;
    voters.sort_by_key(|voter| Some(*voter) != partition.preferred());
    Some(CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: catalog.as_of() })
}

/// Partitions that could not leave a node: there is none that could take its replica.
#[must_use]
pub fn stuck_on(catalog: &Catalog, node: NodeId) -> Vec<&Arc<CatalogPartition>> {
    let open = catalog.nodes().filter(|known| known.mark.takes_replicas() && known.id != node).count();
    catalog
        .partitions()
        .filter(|partition| partition.kind() == TopicKind::Records || open == 0)
        .filter(|partition| partition.nodes().contains(&node) && partition.nodes().len() > open)
        .collect()
}

/// The catalog's group has up to five voters, an odd number if possible; all other nodes are learners. A draining or
/// leaving node stays a voter until another can replace it, because two voters tolerate no failure.
fn catalog_group(catalog: &Catalog, Standing { up, gone, .. }: &Standing) -> Option<CatalogCommand> {
    let (group, zones) = (catalog.catalog_group(), catalog.zones());
    catalog.cluster()?;
    let is_open = |node: &&Arc<Node>| node.mark.takes_replicas() || node.mark == NodeMark::Lost;
    let open: Vec<NodeId> = catalog.nodes().filter(is_open).map(|node| node.id).collect();
    let present = group.plan.voters(&group.members);
    let votes = |node: NodeId| group.members.voters.iter().any(|voter| voter.node() == node);
    let stays = |node: &NodeId| open.contains(node) && (votes(*node) || !gone.contains(node));
    let mut voters: Vec<NodeId> = present.iter().copied().filter(stays).collect();
    let wanted = match open.len() {
        0 => return None,
        few @ 1..=2 => present.len().min(few),
        3..=4 => 3,
        _ => zones.voter_count(&open, CATALOG_VOTERS_MAX),
    };
    let machines = machines(catalog);
    while voters.len() < wanted {
        let taken: BTreeSet<NodeId> = voters.iter().map(|node| machines.of_node(*node)).collect();
        let candidates = open.iter().filter(|node| up.contains(node) && !voters.contains(node));
        let best = candidates
            .min_by_key(|node| (zones.crowding(**node, &voters), taken.contains(&machines.of_node(**node)), **node));
        let Some(best) = best else { break };
        voters.push(*best);
    }
    let candidates = Vec::from_iter(open_nodes(catalog).filter(|node| up.contains(node)));
    let mut voters = spread_voters(zones, voters, wanted, &candidates);
    let mark_of = |node: &NodeId| catalog.node(*node).map(|known| known.mark);
    let going: Vec<NodeId> = present.iter().copied().filter(|node| !voters.contains(node)).collect();
    for (mark, least) in [(NodeMark::Draining, wanted.max(present.len().min(3))), (NodeMark::Leaving, wanted)] {
        let room = least.saturating_sub(voters.len());
        voters.extend(going.iter().filter(|node| mark_of(node) == Some(mark)).take(room));
    }
    // A leaving node is removed from this group last. While it is registered it must follow the feature level, which
    // waits for it. If leaders report without a revision, it must also wait until all moves end: a plan cancelled
    // halfway may have put a member on it that the catalog does not know yet.
    let is_quiet = catalog.as_of().is_some() || catalog.moving().next().is_none();
    let there = group.plan.nodes(&group.members);
    let may_go = |node: NodeId| is_empty(catalog, node) && (is_quiet || !there.contains(&node));
    let stays = |node: &&Arc<Node>| node.mark != NodeMark::Leaving || !may_go(node.id);
    let learners: Vec<NodeId> =
        catalog.nodes().filter(stays).map(|node| node.id).filter(|node| !voters.contains(node)).collect();
    let mut nodes: Vec<NodeId> = voters.iter().chain(&learners).copied().collect();
    nodes.sort_unstable();
    let same = voters.iter().collect::<BTreeSet<_>>() == present.iter().collect::<BTreeSet<_>>();
    if voters.is_empty() || (same && nodes == there) {
        return None;
    }
    Some(CatalogCommand::PlaceReplicas { group: GroupId::CATALOG, voters, learners, as_of: catalog.as_of() })
}

/// Spreads the catalog's voters over the zones of the nodes that are `up`. Voters beyond `wanted` go only if the rest are
/// up and would then survive the loss of a zone.
fn spread_voters(zones: &Zones, mut voters: Vec<NodeId>, wanted: usize, up: &[NodeId]) -> Vec<NodeId> {
    let most_crowded = |voters: &[NodeId]| {
        (0..voters.len()).max_by_key(|at| (zones.neighbors(voters[*at], voters), !up.contains(&voters[*at])))
    };
    while let Some(at) = most_crowded(&voters) {
        let better = up.iter().filter(|node| !voters.contains(node) && zones.improves(&voters, voters[at], **node));
        let Some(best) = better.min_by_key(|node| zones.neighbors(**node, &voters)) else { break };
        voters[at] = *best;
    }
    let mut fewer = voters.clone();
    while let Some(at) = most_crowded(&fewer).filter(|_| fewer.len() > wanted) {
        fewer.remove(at);
    }
    if !zones.fatal(&voters, |_| true).is_empty() && zones.fatal(&fewer, |node| up.contains(&node)).is_empty() {
        return fewer;
    }
    voters
}

/// Whether no partition names a node.
fn is_empty(catalog: &Catalog, node: NodeId) -> bool {
    catalog.groups_with(node).iter().all(|group| *group == GroupId::CATALOG)
}

/// Nodes that leave, and are named by nobody any more. The catalog's group was the last to let them go, and has settled.
fn leaves(catalog: &Catalog) -> impl Iterator<Item = CatalogCommand> + '_ {
    let is_settled = catalog.catalog_group().plan.wanted.is_none();
    let leaving = catalog.nodes().filter(move |node| is_settled && node.mark == NodeMark::Leaving);
    let gone = leaving.filter(|node| catalog.groups_with(node.id).is_empty());
    gone.map(|node| CatalogCommand::RemoveNode { node: node.id })
}

/// The nodes that may be given replicas.
pub fn open_nodes(catalog: &Catalog) -> impl Iterator<Item = NodeId> + '_ {
    catalog.nodes().filter(|node| node.mark.takes_replicas()).map(|node| node.id)
}

fn machines(catalog: &Catalog) -> Machines {
    Machines::of(catalog.nodes().map(|node| (node.id, &*node.peer_address)))
}

impl Catalog {
    /// What it would be if a node had this mark.
    #[must_use]
    pub fn with_mark(&self, node: NodeId, mark: NodeMark) -> Catalog {
        let mut changed = self.clone();
        changed.mark(node, mark);
        changed
    }

    /// What it would be if a topic had so many replicas of each partition.
    #[must_use]
    pub fn with_replication(&self, name: &str, replication: u32) -> Catalog {
        let mut changed = self.clone();
        let _ = changed.set_replication(name, replication); // of an unknown topic nothing follows
        changed
    }
}

struct Balance<'a> {
    catalog: &'a Catalog,
    machines: Machines,
    /// Of the nodes that may be given replicas, as they will be.
    loads: BTreeMap<NodeId, Load>,
    /// See [`Standing::gone`].
    gone: BTreeSet<NodeId>,
    /// Nodes that are down, but not [away](Standing::away) yet.
    restarting: Vec<NodeId>,
    /// What is left of it.
    room: DiskSpace,
}

impl<'a> Balance<'a> {
    fn of(catalog: &'a Catalog, up: &BTreeSet<NodeId>) -> Balance<'a> {
        let open =
            |node: NodeId| catalog.node(node).is_some_and(|node| node.mark.takes_replicas()) && up.contains(&node);
        let loads = catalog.loads.iter().filter(|(node, _)| open(**node)).map(|(node, load)| (*node, *load)).collect();
        let (gone, restarting, room) = Default::default();
        Balance { catalog, machines: machines(catalog), loads, gone, restarting, room }
    }

    /// The best allowed node for the next replica of a group that is hosted on these nodes.
    fn best_beside(&self, group: GroupId, nodes: &[NodeId], is_allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let taken: BTreeSet<NodeId> = nodes.iter().map(|node| self.machines.of_node(*node)).collect();
        let is_candidate = |node: &NodeId| !nodes.contains(node) && is_allowed(*node) && self.room.fits(group, *node);
        self.loads.keys().copied().filter(is_candidate).min_by_key(|node| {
            let shares_machine = taken.contains(&self.machines.of_node(*node));
            (self.catalog.zones().crowding(*node, nodes), shares_machine, self.loads[node].replicas)
        })
    }

    /// A node that awaits its replacement is no reason to shrink. Two remaining nodes both keep their replicas: that
    /// tolerates no outage, but the loss of one disk leaves a copy to recover from.
    fn internal_replication(&self, partition: &CatalogPartition) -> usize {
        let lost = self.catalog.nodes().filter(|node| node.mark == NodeMark::Lost).map(|node| node.id);
        let remaining: Vec<NodeId> = open_nodes(self.catalog).chain(lost).collect();
        let usual = |nodes: &[NodeId]| TopicKind::internal_replication(nodes.iter().copied()) as usize;
        let for_zones = |nodes: &[NodeId]| self.catalog.zones().voter_count(nodes, usual(nodes));
        let present = partition.nodes();
        let most = match remaining.len() {
            2 => 2,
            // Shrinking drops stopped replicas first, whatever their zone.
            _ if present.iter().all(|node| self.loads.contains_key(node)) => for_zones(&remaining),
            _ => usual(&remaining),
        };
        present.len().max(for_zones(&Vec::from_iter(open_nodes(self.catalog)))).min(most)
    }

    /// The change that a partition can't do without. Where it is on its way already that counts: a node that was to have
    /// a replica may leave as well.
    fn needed(&mut self, partition: &CatalogPartition) -> Option<CatalogCommand> {
        let wanted = match partition.kind() {
            TopicKind::Records => self.catalog.topic_by_id(partition.topic)?.replication as usize,
            _ => self.internal_replication(partition),
        };
        let (present, zones) = (partition.nodes(), self.catalog.zones());
        let stays = |node: &NodeId| {
            let mark = self.catalog.node(*node).map(|node| node.mark);
            let comes = || partition.newcomers().any(|replica| replica.node() == *node);
            matches!(mark, Some(mark) if !matches!(mark, NodeMark::Draining | NodeMark::Leaving))
                && !(self.gone.contains(node) && comes())
        };
        let (mut nodes, mut goes): (Vec<NodeId>, Vec<NodeId>) = present.iter().partition(|node| stays(node));
        // A plan with too few replicas may be removing a diverged one. If its node were chosen again before the
        // removal, it would keep that replica.
        let mut outgoing = if present.len() < wanted { partition.members.nodes() } else { Vec::new() };
        outgoing.retain(|node| !present.contains(node));
        while nodes.len() < wanted {
            let Some(best) = self.best_beside(partition.group, &nodes, |node| !outgoing.contains(&node)) else { break };
            // Waiting for that removal, or for a restart, is better than copying the partition into the wrong zone first.
            let crowding = |node: NodeId| zones.crowding(node, &nodes);
            let mut awaited = outgoing.iter().filter(|node| self.loads.contains_key(node)).chain(&self.restarting);
            if awaited.any(|node| !nodes.contains(node) && crowding(*node) < crowding(best)) {
                break;
            }
            nodes.push(best);
        }
        while nodes.len() > wanted {
            // Those that are away first, then those in the fullest zone. Of those on a shared machine the fullest, else
            // the fullest of all; the preferred leader last.
            let shares = |node: &NodeId| {
                nodes.iter().any(|other| other != node && self.machines.of_node(*other) == self.machines.of_node(*node))
            };
            let load = |node: &NodeId| self.loads.get(node).map_or(u32::MAX, |load| load.replicas);
            let preferred = partition.preferred();
            let away = |node: &NodeId| !self.loads.contains_key(node);
            let least = nodes.iter().max_by_key(|node| {
                (
                    away(node),
                    zones.neighbors(**node, &nodes),
                    Some(**node) != preferred,
                    shares(node),
                    load(node),
                    **node,
                )
            });
            let Some(least) = least.copied() else { break };
            nodes.retain(|node| *node != least);
        }
        // Without a place to go to they stay where they are.
        while nodes.len() < wanted.min(present.len()) {
            nodes.push(goes.pop()?);
        }
        self.changed(partition, nodes)
    }

    /// Moves one replica out of a zone that has more of the partition than it must.
    fn spread(&mut self, partition: &CatalogPartition) -> Option<CatalogCommand> {
        let (nodes, zones) = (partition.nodes(), self.catalog.zones());
        let is_up = |node: &NodeId| self.loads.contains_key(node);
        if partition.plan.wanted.is_some() || nodes.iter().copied().filter(is_up).count() <= nodes.len() / 2 {
            return None;
        }
        let load = |node: &NodeId| self.loads.get(node).map_or(u32::MAX, |load| load.replicas);
        let crowded = nodes.iter().copied().filter(|node| zones.neighbors(*node, &nodes) > 0);
        let from = crowded.max_by_key(|node| (zones.neighbors(*node, &nodes), load(node)))?;
        let to = self.best_beside(partition.group, &nodes, |to| zones.improves(&nodes, from, to))?;
        self.moved(partition, from, to)
    }

    /// Moves one replica from the fullest node of a zone to the emptiest of a zone, largest difference first.
    fn evened(&mut self, steady: &BTreeSet<GroupId>) -> Option<CatalogCommand> {
        let load = |node: &NodeId| self.loads[node].replicas;
        let mut nodes = Vec::from_iter(self.loads.keys().copied());
        nodes.sort_by_key(load);
        let with_zone = |node: &NodeId| (self.catalog.zones().of(*node), *node);
        let fullest = BTreeMap::from_iter(nodes.iter().map(with_zone));
        let emptiest = BTreeMap::from_iter(nodes.iter().rev().map(with_zone));
        let mut pairs =
            Vec::from_iter(fullest.values().flat_map(|full| emptiest.values().map(|empty| (*full, *empty))));
        pairs.sort_by_key(|(full, empty)| i64::from(load(empty)) - i64::from(load(full)));
        pairs.into_iter().find_map(|(full, empty)| self.evened_between(full, empty, steady))
    }

    fn evened_between(&mut self, full: NodeId, empty: NodeId, steady: &BTreeSet<GroupId>) -> Option<CatalogCommand> {
        let (most, least) = (self.loads[&full], self.loads[&empty]);
        // A difference that comes and goes with small topics is not worth copying records.
        if most.replicas < least.replicas + 2.max(most.replicas / 8) {
            return None;
        }
        let movable = |partition: &&Arc<CatalogPartition>| {
            let nodes = partition.nodes();
            // Not onto a machine that has one of the others already.
            let shares = |one: NodeId| {
                let others = nodes.iter().filter(|other| **other != full);
                others.clone().any(|other| self.machines.of_node(*other) == self.machines.of_node(one))
            };
            let may_go = nodes.contains(&full) && !nodes.contains(&empty) && (shares(full) || !shares(empty));
            let may_go = may_go && !self.catalog.zones().worsens(&nodes, full, empty);
            let may_go = may_go && !(steady.contains(&partition.group) && partition.preferred() == Some(full));
            partition.plan.wanted.is_none() && may_go && self.room.fits_amply(partition.group, full, empty)
        };
        let partition = self.catalog.partitions().find(movable)?.clone();
        self.moved(&partition, full, empty)
    }

    fn moved(&mut self, partition: &CatalogPartition, from: NodeId, to: NodeId) -> Option<CatalogCommand> {
        let nodes = partition.nodes().into_iter().map(|node| if node == from { to } else { node }).collect();
        self.changed(partition, nodes)
    }

    /// Moves one preferred leadership to another voter: into the leader zones, or off the machine with the most.
    fn leaders_evened(&self, steady: &BTreeSet<GroupId>) -> Option<CatalogCommand> {
        let mut eligible = self.loads.clone();
        eligible.retain(|node, _| self.catalog.zones().is_in_leader_zone(*node));
        let eligible = if eligible.is_empty() { &self.loads } else { &eligible };
        let mut leads: BTreeMap<NodeId, u32> = BTreeMap::new();
        for (node, load) in eligible {
            *leads.entry(self.machines.of_node(*node)).or_default() += load.preferred;
        }
        let most = *leads.values().max()?;
        let leads = |node: NodeId| leads[&self.machines.of_node(node)];
        self.catalog.partitions().filter(|partition| partition.plan.wanted.is_none()).find_map(|partition| {
            let present = partition.preferred().filter(|node| self.loads.contains_key(node))?;
            let voters = partition.members.voters.iter().map(|voter| voter.node());
            let there = voters.clone().filter(|node| eligible.contains_key(node));
            let best = there.min_by_key(|node| (leads(*node), *node))?;
            let stays = || steady.contains(&partition.group) || leads(present) < most || leads(best) + 2 > most;
            if eligible.contains_key(&present) && stays() {
                return None;
            }
            let voters = std::iter::once(best).chain(voters.filter(|node| *node != best)).collect();
            Some(self.place(partition.group, voters))
        })
    }

    /// The command that places a partition on these nodes, unless it is already there.
    fn changed(&mut self, partition: &CatalogPartition, mut nodes: Vec<NodeId>) -> Option<CatalogCommand> {
        let before = partition.nodes();
        if nodes.len() == before.len() && nodes.iter().all(|node| before.contains(node)) {
            return None;
        }
        nodes.iter().filter(|node| !before.contains(node)).for_each(|node| self.room.take(partition.group, *node));
        for (nodes, by) in [(&before, -1), (&nodes, 1)] {
            for node in nodes {
                if let Some(load) = self.loads.get_mut(node) {
                    load.replicas = load.replicas.saturating_add_signed(by);
                }
            }
        }
        let preferred = partition.preferred().filter(|node| nodes.contains(node));
        let leads = |node: &NodeId| self.loads.get(node).map_or(u32::MAX, |load| load.preferred);
        nodes.sort_by_key(|node| (Some(*node) != preferred, leads(node), *node));
        Some(self.place(partition.group, nodes))
    }

    fn place(&self, group: GroupId, voters: Vec<NodeId>) -> CatalogCommand {
        CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: self.catalog.as_of() }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod zone_tests;
