//! Finds the Raft groups that would not survive the loss of a zone, for the status, the metrics and planned moves.
//!
//! Only placement counts here. Nodes that are down have their own problems and alerts.

use crate::problem::{named, Problem, ProblemKind as Kind};
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_common::telemetry::listed;
use balsa_state::catalog::{Catalog, CatalogPartition, Members, NodeMark, Topic, TopicKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Of two zones, one always has at least half of a group's voters.
const ZONES_NEEDED: usize = 3;
/// Partitions that are checked before appends get a turn.
const PARTITIONS_PER_TURN: usize = 512;

/// For every zone, the Raft groups that have no majority without it. The cluster's own groups come first.
pub async fn dependents(catalog: &Catalog) -> BTreeMap<Arc<str>, Vec<GroupId>> {
    let mut found = BTreeMap::from_iter(catalog.zones().names().into_iter().map(|zone| (zone.clone(), Vec::new())));
    if found.is_empty() {
        return found;
    }
    let mut check = |raft_group: GroupId, members: &Members| {
        for zone in fatal_zones(catalog, members) {
            found.entry(zone).or_default().push(raft_group);
        }
    };
    check(GroupId::CATALOG, &catalog.catalog_group().members);
    let internal = [TopicKind::Keys, TopicKind::Consumers, TopicKind::Schemas]
        .into_iter()
        .filter_map(|kind| catalog.internal_topic(kind));
    let topics = internal.chain(catalog.topics().filter(|topic| is_replicated(topic)));
    let raft_groups: Vec<GroupId> = topics.flat_map(|topic| topic.groups.iter().copied()).collect();
    for turn in raft_groups.chunks(PARTITIONS_PER_TURN) {
        turn.iter().filter_map(|it| catalog.partition(*it)).for_each(|it| check(it.group, &it.members));
        tokio::task::yield_now().await;
    }
    found
}

/// The owner of a topic with one replica has chosen to tolerate no failure, so it must not keep an alert firing.
fn is_replicated(topic: &Topic) -> bool {
    topic.replication > 1
}

/// A joint configuration needs a majority of both its halves.
fn fatal_zones(catalog: &Catalog, members: &Members) -> BTreeSet<Arc<str>> {
    let mut fatal = BTreeSet::new();
    for voters in [&members.voters, &members.outgoing].into_iter().filter(|voters| !voters.is_empty()) {
        let nodes = Vec::from_iter(voters.iter().copied().map(ReplicaId::node));
        fatal.extend(catalog.zones().fatal(&nodes, |_| true).into_iter().cloned());
    }
    fatal
}

/// The zones that have a node which is not being emptied.
fn usable_zones(catalog: &Catalog) -> BTreeSet<&Arc<str>> {
    staying(catalog).filter_map(|node| catalog.zones().of(node)).collect()
}

fn staying(catalog: &Catalog) -> impl Iterator<Item = NodeId> + '_ {
    catalog.nodes().filter(|node| node.mark.takes_replicas() || node.mark == NodeMark::Lost).map(|node| node.id)
}

/// Empty in a cluster without zones.
pub async fn problems(catalog: &Catalog) -> Vec<Problem> {
    let (zones, mut problems) = (catalog.zones(), Vec::new());
    if zones.is_empty() {
        return problems;
    }
    let nodes = Vec::from_iter(staying(catalog).filter(|node| zones.of(*node).is_none()));
    let usable = usable_zones(catalog);
    if !nodes.is_empty() {
        problems.push(Problem { nodes, ..Problem::new(Kind::NodesWithoutZone) });
    } else if usable.len() < ZONES_NEEDED {
        problems.push(Problem { detail: listed(usable), ..Problem::new(Kind::TooFewZones) });
    }
    let dependents = dependents(catalog).await;
    for (zone, raft_groups) in dependents.into_iter().filter(|(_, raft_groups)| !raft_groups.is_empty()) {
        let (zone, count, detail) = (zone.to_string(), Some(raft_groups.len() as u64), named(catalog, &raft_groups));
        problems.push(Problem { zone, count, detail, ..Problem::new(Kind::DependsOnZone) });
    }
    problems
}

/// Names the partitions that [`dependents`] leaves out.
pub fn single_replica_note(catalog: &Catalog) -> Option<String> {
    if catalog.zones().is_empty() {
        return None;
    }
    let topics = catalog.topics().filter(|topic| !is_replicated(topic));
    let single = Vec::from_iter(topics.flat_map(|topic| topic.groups.iter().copied()));
    let text = "partitions with one replica do not survive the loss of their zone";
    (!single.is_empty()).then(|| format!("{text}: {}", named(catalog, &single)))
}

/// Warns of the moves after which a partition depends on more zones than before.
pub fn move_warnings(catalog: &Catalog, moves: &[(GroupId, Vec<NodeId>)]) -> Vec<String> {
    let mut worse = BTreeMap::<&Arc<str>, Vec<GroupId>>::new();
    for (raft_group, to) in moves {
        let after = catalog.zones().fatal(to, |_| true);
        if catalog.partition(*raft_group).is_some_and(|it| after.len() > fatal_zones(catalog, &it.members).len()) {
            after.into_iter().for_each(|zone| worse.entry(zone).or_default().push(*raft_group));
        }
    }
    let warnings = worse.iter().map(|(zone, raft_groups)| {
        format!("after this change, {} would not survive the loss of zone {zone}", named(catalog, raft_groups))
    });
    warnings.collect()
}

/// The same for an operator's move, which the balancer may undo.
pub fn manual_move_warnings(catalog: &Catalog, partition: &CatalogPartition, to: &[NodeId]) -> Vec<String> {
    let mut warnings = move_warnings(catalog, &[(partition.group, to.to_vec())]);
    let zones = Vec::from_iter(to.iter().filter_map(|node| catalog.zones().of(*node)));
    let counts = usable_zones(catalog).into_iter().map(|zone| zones.iter().filter(|it| **it == zone).count());
    let counts: Vec<usize> = counts.collect();
    if counts.iter().max().zip(counts.iter().min()).is_some_and(|(most, fewest)| most - fewest > 1) {
        warnings.push("these nodes are spread unevenly over the zones; the cluster will correct that if it can".into());
    }
    warnings
}

/// Warns if emptying a node leaves too few zones.
pub fn last_node_warning(before: &Catalog, after: &Catalog) -> Option<String> {
    let left = usable_zones(after);
    let zone = usable_zones(before).into_iter().find(|zone| !left.contains(zone))?;
    (left.len() < ZONES_NEEDED)
        .then(|| format!("this is the last node of zone {zone}; surviving the loss of a zone takes three zones"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::level::Level;
    use balsa_server::stub::{replica, StubNode};
    use balsa_state::catalog::SetZone;

    /// One node for each letter; a dash has no zone.
    async fn in_zones(zones: &str) -> StubNode {
        let stub = StubNode::among(zones.len() as u32, Level::NEWEST).await;
        for (node, zone) in (1..).map(NodeId).zip(zones.chars()).filter(|(_, zone)| *zone != '-') {
            let incarnation = stub.catalog().node(node).unwrap().incarnation;
            let command = SetZone { node, incarnation, zone: Some(zone.to_string().into()) };
            stub.agree(GroupId::CATALOG, &command.change().command);
        }
        stub
    }

    #[tokio::test]
    async fn three_zones_suffice_and_a_single_replica_is_only_noted() {
        for (zones, expected) in [
            ("---", &[][..]),
            ("abc", &[]),
            ("ab-", &[Kind::NodesWithoutZone]),
            ("aba", &[Kind::TooFewZones, Kind::DependsOnZone]),
        ] {
            let stub = in_zones(zones).await;
            stub.create_topic("t", 3);
            stub.create_topic("single", 1);
            let found = problems(&stub.catalog()).await;
            assert_eq!(Vec::from_iter(found.iter().map(|it| it.kind)), expected, "{zones}");
            assert!(found.get(1).is_none_or(|it| it.zone == "a" && it.detail == "the cluster metadata, t/0"));
            assert_eq!(single_replica_note(&stub.catalog()).is_some(), zones != "---");
        }
    }

    #[tokio::test]
    async fn outgoing_voters_count_and_learners_do_not() {
        let catalog = in_zones("abca").await.catalog();
        let replicas = |nodes: &[u32]| Vec::from_iter(nodes.iter().map(|node| replica(*node, 1)));
        let learning = Members { voters: replicas(&[1, 2, 3]), learners: replicas(&[4]), ..Members::default() };
        assert_eq!(listed(fatal_zones(&catalog, &learning)), "");
        assert_eq!(listed(fatal_zones(&catalog, &Members { outgoing: replicas(&[1, 2, 4]), ..learning })), "a");
    }

    #[tokio::test]
    async fn only_changes_that_worsen_the_spread_get_warnings() {
        let stub = in_zones("abca").await;
        let (raft_group, catalog) = (stub.create_topic("t", 3), stub.catalog());
        let partition = catalog.partition(raft_group).unwrap();
        let warnings = |to: [u32; 3]| manual_move_warnings(&catalog, partition, &to.map(NodeId)).len();
        assert_eq!([[4, 2, 3], [1, 2, 4]].map(warnings), [0, 2]);
        let warns = |node| last_node_warning(&catalog, &catalog.with_mark(NodeId(node), NodeMark::Draining)).is_some();
        assert_eq!([1, 2].map(warns), [false, true]);
    }
}
