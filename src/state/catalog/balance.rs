//! The balancer: decides which Raft groups should move, and to which nodes. Pure; the catalog's leader calls it.
//!
//! Its decisions are written into commands, so the algorithm may change between versions. Required moves come first: a
//! node is draining or leaving, or a replication factor has changed (that of internal topics follows the number of
//! nodes). After those it balances replicas across nodes, then leaders across machines. It prefers machines without a
//! replica of the group, then the nodes with the fewest replicas.

use super::command::CatalogCommand;
pub use super::disk_space::DiskSpace;
use super::kinds::TopicKind;
use super::placement::{Load, Machines};
use super::view::{Catalog, CatalogPartition, Node, NodeMark};
use crate::common::ids::{GroupId, NodeId, ReplicaId};
use crate::common::limits::CATALOG_VOTERS_MAX;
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
}

/// What is to be proposed to the catalog, with at most `most` partitions under way.
#[must_use]
pub fn next_changes(catalog: &Catalog, nodes: &Standing, most: usize) -> Vec<CatalogCommand> {
    let mut changes: Vec<CatalogCommand> = catalog_group(catalog, nodes).into_iter().collect();
    changes.extend(leaves(catalog));
    let mut balance = Balance { gone: nodes.gone.clone(), room: nodes.room.clone(), ..Balance::of(catalog, &nodes.up) };
    for partition in catalog.moving() {
        partition.newcomers().for_each(|replica| balance.room.take(partition.group, replica.node()));
    }
    let under_way = catalog.moving().filter(|partition| !is_stuck(partition, &nodes.away)).count();
    let room = most.saturating_sub(under_way);
    let due: Vec<CatalogCommand> =
        catalog.partitions().filter_map(|partition| balance.needed(partition)).take(room).collect();
    if due.is_empty() && under_way < EVENED_AT_ONCE {
        changes.extend(balance.evened().or_else(|| balance.leaders_evened()));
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
    let group = catalog.catalog_group();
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
        _ => CATALOG_VOTERS_MAX,
    };
    let machines = machines(catalog);
    while voters.len() < wanted {
        let taken: BTreeSet<NodeId> = voters.iter().map(|node| machines.of_node(*node)).collect();
        let candidates = open.iter().filter(|node| up.contains(node) && !voters.contains(node));
        let best = candidates.min_by_key(|node| (taken.contains(&machines.of_node(**node)), **node));
        let Some(best) = best else { break };
        voters.push(*best);
    }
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
    /// What is left of it.
    room: DiskSpace,
}

impl<'a> Balance<'a> {
    fn of(catalog: &'a Catalog, up: &BTreeSet<NodeId>) -> Balance<'a> {
        let open =
            |node: NodeId| catalog.node(node).is_some_and(|node| node.mark.takes_replicas()) && up.contains(&node);
        let loads = catalog.loads.iter().filter(|(node, _)| open(**node)).map(|(node, load)| (*node, *load)).collect();
        Balance { catalog, machines: machines(catalog), loads, gone: BTreeSet::new(), room: DiskSpace::default() }
    }

    /// The best node for the next replica of a group that is hosted on these nodes.
    fn best_beside(&self, group: GroupId, nodes: &[NodeId]) -> Option<NodeId> {
        let taken: BTreeSet<NodeId> = nodes.iter().map(|node| self.machines.of_node(*node)).collect();
        let candidates = self.loads.iter().filter(|(node, _)| !nodes.contains(node) && self.room.fits(group, **node));
        let best = candidates
            .min_by_key(|(node, load)| (taken.contains(&self.machines.of_node(**node)), load.replicas, **node));
        best.map(|(node, _)| *node)
    }

    /// A node that awaits its replacement is no reason to shrink. Two remaining nodes both keep their replicas: that
    /// tolerates no outage, but the loss of one disk leaves a copy to recover from.
    fn internal_replication(&self, partition: &CatalogPartition) -> usize {
        let (kind, level) = (partition.kind(), self.catalog.level());
        let lost = self.catalog.nodes().filter(|node| node.mark == NodeMark::Lost).map(|node| node.id);
        let remaining: Vec<NodeId> = open_nodes(self.catalog).chain(lost).collect();
        let most = if remaining.len() == 2 { 2 } else { kind.replication(level, remaining) as usize };
        partition.nodes().len().clamp(kind.replication(level, open_nodes(self.catalog)) as usize, most)
    }

    /// The change that a partition can't do without. Where it is on its way already that counts: a node that was to have
    /// a replica may leave as well.
    fn needed(&mut self, partition: &CatalogPartition) -> Option<CatalogCommand> {
        let wanted = match partition.kind() {
            TopicKind::Records => self.catalog.topic_by_id(partition.topic)?.replication as usize,
            _ => self.internal_replication(partition),
        };
        let present = partition.nodes();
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
            let Some(best) = self.best_beside(partition.group, &[&nodes[..], &outgoing].concat()) else { break };
            nodes.push(best);
        }
        while nodes.len() > wanted {
            // Those that are away first. Then of those on a shared machine the fullest, else the fullest of all; the
            // preferred leader last.
            let shares = |node: &NodeId| {
                nodes.iter().any(|other| other != node && self.machines.of_node(*other) == self.machines.of_node(*node))
            };
            let load = |node: &NodeId| self.loads.get(node).map_or(u32::MAX, |load| load.replicas);
            let preferred = partition.preferred();
            let away = |node: &NodeId| !self.loads.contains_key(node);
            let least = nodes
                .iter()
                .max_by_key(|node| (away(node), Some(**node) != preferred, shares(node), load(node), **node));
            let Some(least) = least.copied() else { break };
            nodes.retain(|node| *node != least);
        }
        // Without a place to go to they stay where they are.
        while nodes.len() < wanted.min(present.len()) {
            nodes.push(goes.pop()?);
        }
        self.changed(partition, nodes)
    }

    /// One replica less for the node that holds most, one more for the one that holds least.
    fn evened(&mut self) -> Option<CatalogCommand> {
        let (full, most) = self.loads.iter().max_by_key(|(node, load)| (load.replicas, **node))?;
        let (empty, least) = self.loads.iter().min_by_key(|(node, load)| (load.replicas, **node))?;
        let (full, empty) = (*full, *empty);
        // A difference that comes and goes with small topics is not worth copying records.
        if most.replicas - least.replicas < 2.max(most.replicas / 8) {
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
            partition.plan.wanted.is_none() && may_go && self.room.fits(partition.group, empty)
        };
        let partition = self.catalog.partitions().find(movable)?.clone();
        let nodes = partition.nodes().into_iter().map(|node| if node == full { empty } else { node }).collect();
        self.changed(&partition, nodes)
    }

    /// Moves one preferred leadership from the machine with the most to a node that already has a replica.
    fn leaders_evened(&self) -> Option<CatalogCommand> {
        let mut leads: BTreeMap<NodeId, u32> = BTreeMap::new();
        for (node, load) in &self.loads {
            *leads.entry(self.machines.of_node(*node)).or_default() += load.preferred;
        }
        let leads = |node: NodeId| leads[&self.machines.of_node(node)];
        let most = self.loads.keys().map(|node| leads(*node)).max()?;
        self.catalog.partitions().filter(|partition| partition.plan.wanted.is_none()).find_map(|partition| {
            let present = partition.preferred().filter(|node| self.loads.contains_key(node) && leads(*node) == most)?;
            let voters = partition.members.voters.iter().map(|voter| voter.node());
            let there = voters.clone().filter(|node| self.loads.contains_key(node));
            let best =
                there.min_by_key(|node| (leads(*node), *node)).filter(|node| leads(*node) + 2 <= leads(present))?;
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
mod tests {
    use super::super::command::{Bootstrap, NodeRegistration};
    use super::super::settings::TopicSettings;
    use super::super::state::CatalogMachine;
    use super::super::view::Members;
    use super::*;
    use crate::common::ids::{ClusterId, Incarnation, LogIndex, Term, TimestampMs, TopicId};
    use crate::common::results::CommandResult;
    use crate::group::machine::{EntryStamp, StateMachine};

    /// A cluster that carries out whatever is proposed, at once.
    struct Cluster {
        machine: CatalogMachine,
        index: u64,
        down: BTreeSet<NodeId>,
        /// For ten minutes.
        gone: BTreeSet<NodeId>,
        room: DiskSpace,
    }

    fn registration(id: u32, host: u32) -> NodeRegistration {
        NodeRegistration {
            id: NodeId(id),
            incarnation: Incarnation([100 + id as u8; 16]),
            client_address: format!("h{host}:{}", 7400 + 10 * id).into(),
            peer_address: format!("h{host}:{}", 7401 + 10 * id).into(),
            version: "1".into(),
        }
    }

    impl Cluster {
        /// Nodes 1, 2, ... on these hosts.
        fn on(hosts: &[u32]) -> Cluster {
            let founders = (1..).zip(hosts).map(|(id, host)| registration(id, *host)).collect();
            let (down, gone, room) = Default::default();
            let mut cluster = Cluster { machine: CatalogMachine::new(), index: 1, down, gone, room };
            cluster.apply(CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([1; 16]), founders }));
            cluster
        }

        fn apply(&mut self, command: CatalogCommand) {
            self.index += 1;
            let place = EntryStamp { index: LogIndex(self.index), term: Term(1), timestamp: TimestampMs(5) };
            let result = self.machine.apply(place, &command.encode()).result;
            assert!(matches!(result, CommandResult::Done { .. }), "{command:?}: {result:?}");
        }

        fn topic(&mut self, name: &str, partitions: u32, replication: u32) {
            let topic = TopicId([name.len() as u8; 16]);
            let name = name.into();
            self.apply(CatalogCommand::CreateTopic {
                topic,
                name,
                partitions,
                replication,
                batch_bytes_max: 0,
                settings: TopicSettings::default(),
            });
        }

        /// Lets the cluster do what it proposes until it proposes nothing more. Returns how many partitions moved.
        fn settle(&mut self) -> usize {
            let mut moved = 0;
            for _ in 0..10_000 {
                let catalog = self.machine.view();
                let changes = next_changes(&catalog, &self.standing(), 4);
                if changes.is_empty() {
                    return moved;
                }
                for change in changes {
                    let group =
                        if let CatalogCommand::PlaceReplicas { group, .. } = &change { Some(*group) } else { None };
                    self.apply(change);
                    if let Some(group) = group {
                        moved += usize::from(group != GroupId::CATALOG);
                        self.carry_out(group);
                    }
                }
            }
            panic!("it never comes to rest");
        }

        fn standing(&self) -> Standing {
            let nodes = self.machine.catalog().nodes().map(|node| node.id);
            let up = nodes.filter(|node| !self.down.contains(node)).collect();
            Standing { up, away: self.gone.clone(), gone: self.gone.clone(), room: self.room.clone() }
        }

        fn carry_out(&mut self, group: GroupId) {
            let catalog = self.machine.view();
            let plan = match catalog.partition(group) {
                Some(partition) => &partition.plan,
                None => &catalog.catalog_group().plan,
            };
            let Some(wanted) = plan.wanted.clone() else { return };
            if wanted.replicas().any(|replica| self.gone.contains(&replica.node())) {
                return; // it waits for that node
            }
            let (voters, learners) = (wanted.voters, wanted.learners);
            let members = Members { index: LogIndex(self.index), voters, learners, ..Members::default() };
            self.apply(CatalogCommand::ReportMembers { group, members, as_of: None });
        }

        fn join(&mut self, id: u32, host: u32) {
            let node = NodeRegistration { id: NodeId(0), ..registration(id, host) };
            self.apply(CatalogCommand::Join { node, former: Incarnation::default() });
            self.carry_out(GroupId::CATALOG);
        }

        fn replicas(&self) -> Vec<u32> {
            self.machine.catalog().loads.values().map(|load| load.replicas).collect()
        }

        fn led(&self) -> Vec<u32> {
            self.machine.catalog().loads.values().map(|load| load.preferred).collect()
        }

        fn catalog_voters(&self) -> Vec<u32> {
            let group = self.machine.catalog().catalog_group();
            group.members.voters.iter().map(|voter| voter.node().0).collect()
        }
    }

    #[test]
    fn a_cluster_at_rest_stays_at_rest() {
        for hosts in [&[1][..], &[1, 2], &[1, 1, 1], &[1, 2, 3, 4], &[1, 2, 3, 4, 5, 6, 7]] {
            let mut cluster = Cluster::on(hosts);
            cluster.topic("a", 50, (hosts.len() as u32).min(3));
            assert_eq!(cluster.settle(), 0, "{hosts:?}");
        }
    }

    #[test]
    fn one_node_grows_to_three_and_five_and_back() {
        let mut cluster = Cluster::on(&[1]);
        cluster.topic("a", 12, 1);
        cluster.join(2, 2);
        cluster.join(3, 3);
        cluster.settle();
        assert_eq!((cluster.replicas(), cluster.catalog_voters()), (vec![4, 4, 4], vec![1, 2, 3]));
        cluster.apply(CatalogCommand::SetReplication { name: "a".into(), replication: 3 });
        cluster.settle();
        assert_eq!(cluster.replicas(), [12, 12, 12]);
        assert_eq!(cluster.led(), [4, 4, 4]);
        cluster.join(4, 4);
        cluster.join(5, 5);
        cluster.settle();
        assert_eq!(cluster.catalog_voters(), [1, 2, 3, 4, 5]);
        assert!(cluster.replicas().iter().all(|replicas| (7..=8).contains(replicas)), "{:?}", cluster.replicas());
        for node in [1, 4] {
            assert!(stuck_on(cluster.machine.catalog(), NodeId(node)).is_empty());
            cluster.apply(CatalogCommand::MarkNode {
                node: NodeId(node),
                incarnation: Incarnation::default(),
                mark: NodeMark::Leaving,
            });
            cluster.settle();
        }
        assert_eq!((cluster.replicas(), cluster.catalog_voters()), (vec![12, 12, 12], vec![2, 3, 5]));
        assert_eq!(stuck_on(cluster.machine.catalog(), NodeId(2)).len(), 12, "three replicas need three nodes");
    }

    #[test]
    fn a_node_that_leaves_hears_of_the_catalog_until_nothing_moves() {
        let mut cluster = Cluster::on(&[1, 2, 3, 4]);
        cluster.topic("a", 1, 3);
        let partition = cluster.machine.catalog().partitions().next().unwrap().clone();
        let nodes = partition.nodes();
        let other =
            *cluster.machine.catalog().nodes().find(|node| !nodes.contains(&node.id)).map(|node| &node.id).unwrap();
        // It has no majority, and never comes to it.
        let (voters, learners) = (nodes[..2].to_vec(), nodes[2..].to_vec());
        cluster.apply(CatalogCommand::PlaceReplicas { group: partition.group, voters, learners, as_of: None });
        cluster.apply(CatalogCommand::MarkNode {
            node: other,
            incarnation: Incarnation::default(),
            mark: NodeMark::Leaving,
        });
        assert_eq!(cluster.settle(), 0);
        assert!(cluster.machine.catalog().catalog_group().members.on(other), "the cluster's level waits for it");
        cluster.carry_out(partition.group);
        cluster.settle();
        assert!(cluster.machine.catalog().node(other).is_none(), "it has left");
    }

    #[test]
    fn a_drained_node_is_empty_and_stays_and_what_has_no_place_to_go_to_stays() {
        let mut cluster = Cluster::on(&[1, 2, 3, 4]);
        cluster.topic("a", 8, 3);
        cluster.apply(CatalogCommand::MarkNode {
            node: NodeId(2),
            incarnation: Incarnation::default(),
            mark: NodeMark::Draining,
        });
        cluster.settle();
        assert_eq!((cluster.replicas(), cluster.catalog_voters()), (vec![8, 0, 8, 8], vec![1, 3, 4]));
        cluster.apply(CatalogCommand::MarkNode {
            node: NodeId(3),
            incarnation: Incarnation::default(),
            mark: NodeMark::Draining,
        });
        assert_eq!(cluster.settle(), 0);
        cluster.apply(CatalogCommand::MarkNode {
            node: NodeId(2),
            incarnation: Incarnation::default(),
            mark: NodeMark::None,
        });
        cluster.settle();
        assert_eq!(cluster.replicas(), [8, 8, 0, 8]);
    }

    #[test]
    fn whoever_drains_or_leaves_votes_on_until_another_can() {
        let mark = |mark| CatalogCommand::MarkNode { node: NodeId(3), incarnation: Incarnation::default(), mark };
        for going in [NodeMark::Draining, NodeMark::Leaving] {
            let mut cluster = Cluster::on(&[1, 2, 3]);
            cluster.down.insert(NodeId(4));
            cluster.join(4, 4);
            cluster.settle();
            cluster.apply(mark(going));
            cluster.settle();
            assert_eq!(cluster.catalog_voters(), [1, 2, 3], "{going:?}: node 4 is away");
            cluster.down.clear();
            cluster.settle();
            assert_eq!(cluster.catalog_voters(), [1, 2, 4], "{going:?}");
        }
        let mut cluster = Cluster::on(&[1, 2, 3]);
        cluster.apply(mark(NodeMark::Draining));
        cluster.settle();
        assert_eq!(cluster.catalog_voters(), [1, 2, 3], "there is no fourth");
        cluster.apply(mark(NodeMark::Leaving));
        cluster.settle();
        assert_eq!(cluster.catalog_voters(), [1, 2]);
    }

    #[test]
    fn a_replica_on_its_way_to_a_node_that_leaves_as_well_goes_elsewhere() {
        let mut cluster = Cluster::on(&[1, 2, 3, 4, 5]);
        cluster.topic("a", 1, 3);
        let group = cluster.machine.catalog().partitions().next().unwrap().group;
        let voters = [1, 2, 4].map(NodeId).to_vec();
        cluster.apply(CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: None });
        cluster.apply(CatalogCommand::MarkNode {
            node: NodeId(4),
            incarnation: Incarnation::default(),
            mark: NodeMark::Leaving,
        });
        cluster.settle();
        let partition = cluster.machine.catalog().partition(group).unwrap().clone();
        assert!(partition.plan.wanted.is_none() && !partition.members.on(NodeId(4)), "{partition:?}");
        assert!(cluster.machine.catalog().node(NodeId(4)).is_none(), "it has left");
    }

    #[test]
    fn replicas_go_to_other_machines_first_and_never_to_a_node_that_is_away() {
        let mut cluster = Cluster::on(&[1, 1, 2]);
        cluster.topic("a", 6, 1);
        cluster.apply(CatalogCommand::SetReplication { name: "a".into(), replication: 2 });
        cluster.settle();
        for partition in cluster.machine.catalog().partitions() {
            assert!(partition.members.on(NodeId(3)), "{:?} is on one machine", partition.members);
        }
        cluster.down.insert(NodeId(4));
        cluster.join(4, 3);
        assert_eq!(cluster.settle(), 0);
        cluster.down.clear();
        assert!(cluster.settle() > 0);
    }

    #[test]
    fn a_partition_goes_to_no_disk_that_is_too_small_for_it_nor_several_that_are_together() {
        let mut cluster = Cluster::on(&[1, 2, 3]);
        cluster.topic("a", 4, 1);
        let groups: Vec<GroupId> = cluster.machine.catalog().partitions().map(|partition| partition.group).collect();
        let on = |cluster: &Cluster, node: u32| cluster.machine.catalog().partitions_on(NodeId(node)).count();
        cluster.join(4, 4);
        cluster.room.sizes = groups.iter().map(|group| (*group, 60)).collect();
        cluster.room.free = BTreeMap::from([(NodeId(2), 500), (NodeId(3), 50), (NodeId(4), 50)]);
        let (incarnation, mark) = (Incarnation::default(), NodeMark::Draining);
        cluster.apply(CatalogCommand::MarkNode { node: NodeId(1), incarnation, mark });
        let (third, all) = (on(&cluster, 3), groups.len());
        cluster.settle();
        assert_eq!([1, 2, 3, 4].map(|node| on(&cluster, node)), [0, all - third, third, 0]);

        let mut cluster = Cluster::on(&[1]);
        cluster.topic("a", 3, 1);
        cluster.join(2, 2);
        cluster.room.sizes = cluster.machine.catalog().partitions().map(|partition| (partition.group, 60)).collect();
        cluster.room.free = BTreeMap::from([(NodeId(2), 100)]);
        cluster.apply(CatalogCommand::MarkNode { node: NodeId(1), incarnation, mark });
        let changes = next_changes(&cluster.machine.view(), &cluster.standing(), 64);
        let is_move = |change: &&CatalogCommand| matches!(change, CatalogCommand::PlaceReplicas { group, .. } if *group != GroupId::CATALOG);
        assert_eq!(changes.iter().filter(is_move).count(), 1, "two take more than there is");
    }

    #[test]
    fn a_plan_for_fewer_replicas_is_stuck_while_those_that_stay_are_no_majority() {
        let mut cluster = Cluster::on(&[1, 2, 3]);
        cluster.topic("a", 1, 3);
        let group = cluster.machine.catalog().partitions().next().unwrap().group;
        let voters = vec![NodeId(1), NodeId(2)];
        cluster.apply(CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: None });
        let partition = cluster.machine.catalog().partition(group).unwrap();
        assert_eq!([1, 2, 3].map(|away| is_stuck(partition, &BTreeSet::from([NodeId(away)]))), [true, true, false]);
    }

    #[test]
    fn a_plan_that_waits_for_a_node_which_is_away_holds_up_nobody_and_goes_elsewhere_in_the_end() {
        let mut cluster = Cluster::on(&[1, 2, 3, 4]);
        cluster.topic("a", 8, 1);
        let on = |cluster: &Cluster, node: u32| -> Vec<GroupId> {
            let partitions = cluster.machine.catalog().partitions_on(NodeId(node));
            partitions.map(|partition| partition.group).collect()
        };
        let waiting = on(&cluster, 1);
        for group in &waiting {
            let voters = vec![NodeId(4)];
            cluster.apply(CatalogCommand::PlaceReplicas { group: *group, voters, learners: Vec::new(), as_of: None });
        }
        let catalog = cluster.machine.view();
        let up = BTreeSet::from([1, 2, 3].map(NodeId));
        let away = BTreeSet::from([NodeId(4)]);
        let drained = catalog.with_mark(NodeId(2), NodeMark::Draining);
        let is_partition = |change: &CatalogCommand| matches!(change, CatalogCommand::PlaceReplicas { group, .. } if *group != GroupId::CATALOG);
        let moved = |standing: &Standing| {
            next_changes(&drained, standing, waiting.len()).into_iter().filter(is_partition).count()
        };
        assert_eq!(moved(&Standing { up: up.clone(), ..Standing::default() }), 0, "all places are taken");
        assert!(moved(&Standing { up: up.clone(), away: away.clone(), ..Standing::default() }) > 0);
        cluster.gone = away;
        cluster.down = cluster.gone.clone();
        cluster.settle();
        assert_eq!(cluster.machine.catalog().moving().count(), 0);
        assert!(waiting.iter().all(|group| !cluster
            .machine
            .catalog()
            .partition(*group)
            .unwrap()
            .nodes()
            .contains(&NodeId(4))));
    }
}
