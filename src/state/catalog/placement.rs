//! Chooses the nodes for a new partition's replicas.
//!
//! The choice depends only on the catalog, so all catalog replicas agree. It spreads replicas over zones, and balances
//! replicas per node and preferred leaders (the first initial replica) per machine. It never moves existing replicas,
//! and ignores disk space. The caller leaves out the nodes that are down, where that matters.
//!
//! Nodes with the same host share a machine. A second leader there adds no CPU or disk, but halves the size of each
//! group commit and message (`docs/decisions/0020-one-leader-on-one-machine.md`).

use super::zones::Zones;
use balsa_common::ids::NodeId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What a node carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    pub replicas: u32,
    /// Partitions whose preferred leader it is.
    pub preferred: u32,
}

/// Which nodes share a machine: for each node the first one that is there too.
#[derive(Clone, Debug, Default)]
pub struct Machines(BTreeMap<NodeId, NodeId>);

impl Machines {
    /// By the hosts of these addresses (`host:port`).
    #[must_use]
    pub fn of<'a>(addresses: impl IntoIterator<Item = (NodeId, &'a str)>) -> Machines {
        let mut first_at = BTreeMap::new();
        let first = |(node, address): (NodeId, &'a str)| {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            (node, *first_at.entry(host).or_insert(node))
        };
        Machines(addresses.into_iter().map(first).collect())
    }

    /// The first node of its machine.
    pub(super) fn of_node(&self, node: NodeId) -> NodeId {
        self.0.get(&node).copied().unwrap_or(node)
    }
}

/// Chooses the nodes of one partition's replicas, the preferred leader first.
///
/// The leader is on the machine that is preferred least often; of its nodes it is the least loaded, then that of the
/// lowest number. Each other replica goes to the least loaded node. Of equals it goes to the one that is preferred more
/// often, which leaves room on those that must lead next; then to the lowest number. Returns fewer than `replication`
/// nodes only if there are fewer.
///
/// Zones come before all that: a leader zone for the leader, and the zone with the fewest replicas for each other.
#[must_use]
pub fn place(loads: &BTreeMap<NodeId, Load>, machines: &Machines, zones: &Zones, replication: usize) -> Vec<NodeId> {
    let mut preferred: BTreeMap<NodeId, u32> = BTreeMap::new();
    for (node, load) in loads {
        *preferred.entry(machines.of_node(*node)).or_default() += load.preferred;
    }
    let leads = |node: NodeId| preferred[&machines.of_node(node)];
    let rank = |node: NodeId| (!zones.is_in_leader_zone(node), leads(node), loads[&node].replicas, node);
    let Some(leader) = loads.keys().min_by_key(|node| rank(**node)) else {
        return Vec::new();
    };
    let mut others: Vec<(&NodeId, &Load)> = loads.iter().filter(|(node, _)| *node != leader).collect();
    others.sort_by_key(|(node, load)| (load.replicas, Reverse(load.preferred), **node));
    let mut placed = vec![*leader];
    while placed.len() < replication {
        let Some(best) = (0..others.len()).min_by_key(|at| zones.crowding(*others[*at].0, &placed)) else { break };
        placed.push(*others.remove(best).0);
    }
    placed
}

/// Adds a partition's replicas to the loads.
pub(super) fn add(loads: &mut BTreeMap<NodeId, Load>, preferred: Option<NodeId>, nodes: &[NodeId]) {
    for node in nodes {
        let load = loads.entry(*node).or_default();
        load.replicas += 1;
        load.preferred += u32::from(preferred == Some(*node));
    }
}

/// Subtracts a partition's replicas from the loads.
pub(super) fn subtract(loads: &mut BTreeMap<NodeId, Load>, preferred: Option<NodeId>, nodes: &[NodeId]) {
    for node in nodes {
        let load = loads.get_mut(node).expect("what is subtracted was added");
        load.replicas -= 1;
        load.preferred -= u32::from(preferred == Some(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(loads: &BTreeMap<NodeId, Load>, of: impl Fn(&Load) -> u32) -> u32 {
        loads.values().map(&of).max().unwrap() - loads.values().map(&of).min().unwrap()
    }

    #[test]
    fn replicas_and_preferred_leaders_stay_level_at_every_step() {
        for nodes in 1..=16u32 {
            for replication in 1..=nodes.min(9) {
                let mut loads: BTreeMap<NodeId, Load> = (1..=nodes).map(|id| (NodeId(id), Load::default())).collect();
                for partition in 0..300 {
                    let placed = place(&loads, &Machines::default(), &Zones::default(), replication as usize);
                    let mut distinct = placed.clone();
                    distinct.sort();
                    distinct.dedup();
                    assert_eq!(distinct.len(), replication as usize);
                    add(&mut loads, placed.first().copied(), &placed);
                    let at = format!("{nodes} nodes, {replication} replicas, partition {partition}: {loads:?}");
                    assert!(spread(&loads, |load| load.replicas) <= 1, "{at}");
                    assert!(spread(&loads, |load| load.preferred) <= 1, "{at}");
                }
            }
        }
    }

    /// Places so many partitions one after the other; returns the leaders.
    fn leaders(hosts: &[&str], replication: usize, partitions: usize) -> Vec<u32> {
        let addresses: Vec<(NodeId, String)> =
            (1..).map(NodeId).zip(hosts.iter().enumerate().map(|(at, host)| format!("{host}:{}", 7400 + at))).collect();
        let machines = Machines::of(addresses.iter().map(|(node, address)| (*node, address.as_str())));
        let mut loads: BTreeMap<NodeId, Load> = addresses.iter().map(|(node, _)| (*node, Load::default())).collect();
        let mut place_next = || {
            let placed = place(&loads, &machines, &Zones::default(), replication);
            add(&mut loads, placed.first().copied(), &placed);
            placed[0].0
        };
        (0..partitions).map(|_| place_next()).collect()
    }

    #[test]
    fn nodes_of_one_machine_share_its_part_of_the_leaders_and_one_leads_where_all_hold_everything() {
        assert_eq!(leaders(&["a", "b", "c"], 3, 6), [1, 2, 3, 1, 2, 3]);
        assert_eq!(leaders(&["::1", "::1", "::1"], 3, 6), [1; 6]);
        assert_eq!(leaders(&["a", "a", "b"], 3, 6), [1, 3, 1, 3, 1, 3]);
        assert_eq!(
            leaders(&["a", "a", "a"], 1, 6),
            [1, 2, 3, 1, 2, 3],
            "without other replicas each node has its part"
        );
    }

    #[test]
    fn a_new_node_is_filled_first() {
        let loaded = Load { replicas: 6, preferred: 2 };
        let mut loads: BTreeMap<NodeId, Load> = (1..=3).map(|id| (NodeId(id), loaded)).collect();
        loads.insert(NodeId(4), Load::default());
        assert_eq!(place(&loads, &Machines::default(), &Zones::default(), 3), [NodeId(4), NodeId(1), NodeId(2)]);
    }

    #[test]
    fn without_enough_nodes_there_are_fewer_replicas() {
        assert!(place(&BTreeMap::new(), &Machines::default(), &Zones::default(), 3).is_empty());
        assert_eq!(
            place(&BTreeMap::from([(NodeId(7), Load::default())]), &Machines::default(), &Zones::default(), 3),
            [NodeId(7)]
        );
    }
}
