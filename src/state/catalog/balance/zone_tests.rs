//! Placement and balancing in clusters with zones. A layout has one letter for each node's zone, or `-` for none.

use super::super::{SetLeaderZones, SetZone};
use super::tests::Cluster;
use super::*;
use balsa_common::ids::{Incarnation, TopicId};

impl Cluster {
    fn without_zones(nodes: usize) -> Cluster {
        Cluster::on(&Vec::from_iter(0..nodes as u32))
    }

    fn in_zones(layout: &str) -> Cluster {
        let mut cluster = Cluster::without_zones(layout.len());
        cluster.set_zones(layout);
        cluster.topic("t", 36, 3);
        cluster
    }

    fn set_zones(&mut self, layout: &str) {
        for (node, zone) in (1..).map(NodeId).zip(layout.chars()) {
            let incarnation = self.machine.catalog().node(node).unwrap().incarnation;
            let zone = (zone != '-').then(|| zone.to_string().into());
            self.apply_encoded(&SetZone { node, incarnation, zone }.encode());
        }
    }

    fn set_leader_zones(&mut self, zones: &[&str]) {
        self.apply_encoded(&SetLeaderZones(zones.iter().map(|zone| (*zone).into()).collect()).encode());
    }

    fn remove(&mut self, node: u32) {
        let (node, incarnation) = (NodeId(node), Incarnation::default());
        self.apply(CatalogCommand::MarkNode { node, incarnation, mark: NodeMark::Leaving });
    }

    /// The Raft groups that would not survive the loss of some zone.
    fn at_risk(&self) -> usize {
        let catalog = self.machine.catalog();
        let voters = self.catalog_voters().into_iter().map(NodeId).collect();
        let all = catalog.partitions().map(|partition| partition.nodes()).chain([voters]);
        all.filter(|voters| !catalog.zones().fatal(voters, |_| true).is_empty()).count()
    }
}

#[test]
fn new_partitions_are_spread_and_balanced_without_a_move() {
    for layout in ["aabbcc", "abcabc"] {
        let mut cluster = Cluster::in_zones(layout);
        assert_eq!(cluster.at_risk(), 0);
        assert_eq!(cluster.settle(), 0);
        assert_eq!(cluster.replicas(), [18; 6]);
        assert_eq!(cluster.led(), [6; 6]);
    }
    assert_eq!(Cluster::in_zones("abc---").replicas()[3..], [6; 3], "a known zone comes before an unknown one");
}

#[test]
fn a_cluster_that_gets_zones_node_by_node_repairs_every_raft_group() {
    for (layout, voters) in [("aabc", 3), ("aaabc", 3), ("aaaabc", 3), ("aaabbc", 5), ("aaabbbccc", 5), ("aaabcd", 5)] {
        let mut cluster = Cluster::without_zones(layout.len());
        cluster.register_at_level_3();
        cluster.topic("t", 12, 3);
        let (topic, kind) = (TopicId([9; 16]), TopicKind::Keys);
        cluster.apply(CatalogCommand::CreateInternalTopic { topic, kind, replication: 3, is_counted: true });
        for known in 1..=layout.len() {
            cluster.set_zones(&layout[..known]);
            cluster.settle();
        }
        assert_eq!(cluster.at_risk(), 0, "{layout}");
        assert_eq!(cluster.catalog_voters().len(), voters, "{layout}");
        assert_eq!(cluster.machine.catalog().partitions().last().unwrap().nodes().len(), voters, "{layout}");
    }
}

#[test]
fn no_move_for_balance_worsens_the_spread() {
    let mut cluster = Cluster::in_zones("abc");
    cluster.join(4, 4);
    assert_eq!(cluster.settle(), 0, "the new node's zone is not known yet");
    cluster.set_zones("abca");
    cluster.down.insert(NodeId(3));
    cluster.settle();
    assert_eq!(cluster.replicas(), [18, 36, 36, 18]);
    cluster.down.clear();
    cluster.join(5, 5);
    cluster.set_zones("abcad");
    cluster.settle();
    assert_eq!(cluster.at_risk(), 0);
    assert!(cluster.replicas()[4] >= 18, "a new zone takes its share");
}

#[test]
fn removals_and_new_replication_factors_keep_the_spread() {
    let mut cluster = Cluster::in_zones("aabbcc");
    for replication in [5, 3] {
        cluster.apply(CatalogCommand::SetReplication { name: "t".into(), replication });
        let catalog = cluster.machine.catalog();
        for (_, voters) in needed_changes(catalog, &cluster.standing().up) {
            assert!(catalog.zones().fatal(&voters, |_| true).is_empty(), "{voters:?}");
        }
        cluster.settle();
    }
    for node in [1, 3, 5] {
        cluster.remove(node);
        cluster.settle();
        assert_eq!(cluster.at_risk(), 0, "without node {node}");
        assert_eq!(cluster.machine.catalog().zones().of(NodeId(node)), None);
    }
}

#[test]
fn a_repair_waits_for_a_majority_and_for_a_running_node_in_a_better_zone() {
    let mut cluster = Cluster::without_zones(4);
    cluster.topic("t", 1, 3);
    cluster.set_zones("aabc");
    for down in [&[4][..], &[1, 2]] {
        cluster.down = down.iter().copied().map(NodeId).collect();
        assert_eq!(cluster.settle(), 0);
        assert_eq!(cluster.catalog_voters().len(), 4);
    }
    cluster.down = [NodeId(1)].into();
    cluster.settle();
    assert_eq!(cluster.replicas(), [0, 1, 1, 1], "the replica that is down moves");
    assert_eq!(cluster.catalog_voters(), [2, 3, 4]);
}

#[test]
fn a_partition_is_repaired_by_one_move_at_a_time() {
    let mut cluster = Cluster::without_zones(5);
    cluster.topic("t", 1, 3);
    cluster.set_zones("aaabc");
    let moves = |cluster: &Cluster| {
        let mut changes = next_changes(cluster.machine.catalog(), &cluster.standing(), 4);
        changes.retain(|it| matches!(it, CatalogCommand::PlaceReplicas { group, .. } if *group != GroupId::CATALOG));
        changes
    };
    let first = moves(&cluster).pop().expect("all replicas are in one zone");
    cluster.apply(first);
    assert!(moves(&cluster).is_empty());
}

#[test]
fn a_drain_waits_for_a_restart_in_its_zone_but_not_for_a_long_outage() {
    let mut cluster = Cluster::in_zones("aabbcc");
    cluster.down.insert(NodeId(2));
    cluster.remove(1);
    assert_eq!(cluster.settle(), 0);
    cluster.gone.insert(NodeId(2));
    assert!(next_changes(cluster.machine.catalog(), &cluster.standing(), 4).len() >= 4);
}

#[test]
fn preferred_leaders_are_balanced_within_the_leader_zones() {
    let mut cluster = Cluster::in_zones("abc");
    cluster.set_leader_zones(&["b", "c"]);
    cluster.settle();
    assert_eq!(cluster.led(), [0, 18, 18]);
    cluster.topic("new", 6, 3);
    assert_eq!(cluster.led(), [0, 21, 21]);
    cluster.set_leader_zones(&["unknown"]);
    cluster.settle();
    assert_eq!(cluster.led(), [14; 3]);

    cluster.set_leader_zones(&["a"]);
    cluster.join(4, 4);
    cluster.set_zones("abcd");
    cluster.settle();
    assert_eq!(cluster.led(), [42, 0, 0, 0], "balancing leaves a replica in the leader zone");
}
