//! The balancer on a cluster without zones.

use super::super::command::{Bootstrap, NodeRegistration};
use super::super::settings::TopicSettings;
use super::super::state::CatalogMachine;
use super::super::view::Members;
use super::*;
use balsa_common::ids::{ClusterId, Incarnation, LogIndex, Term, TimestampMs, TopicId};
use balsa_common::results::CommandResult;
use balsa_group::machine::{EntryStamp, StateMachine};

/// A cluster that carries out whatever is proposed, at once.
pub(super) struct Cluster {
    pub machine: CatalogMachine,
    index: u64,
    pub down: BTreeSet<NodeId>,
    /// For ten minutes.
    pub gone: BTreeSet<NodeId>,
    room: DiskSpace,
    steady: BTreeSet<GroupId>,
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
    pub fn on(hosts: &[u32]) -> Cluster {
        let founders = (1..).zip(hosts).map(|(id, host)| registration(id, *host)).collect();
        let (down, gone, room, steady) = Default::default();
        let mut cluster = Cluster { machine: CatalogMachine::new(), index: 1, down, gone, room, steady };
        cluster.apply(CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([1; 16]), founders }));
        cluster
    }

    pub fn apply(&mut self, command: CatalogCommand) {
        self.apply_encoded(&command.encode());
    }

    pub fn register_at_level_3(&mut self) {
        for node in self.machine.view().nodes() {
            let node = super::super::tests::newest(registration(node.id.0, node.id.0));
            self.apply(CatalogCommand::RegisterNode(node));
        }
    }

    pub fn apply_encoded(&mut self, command: &bytes::Bytes) {
        self.index += 1;
        let place = EntryStamp { index: LogIndex(self.index), term: Term(1), timestamp: TimestampMs(5) };
        let result = self.machine.apply(place, command).result;
        assert!(matches!(result, CommandResult::Done { .. }), "{command:?}: {result:?}");
    }

    pub fn topic(&mut self, name: &str, partitions: u32, replication: u32) {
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
    pub fn settle(&mut self) -> usize {
        let mut moved = 0;
        for _ in 0..10_000 {
            let catalog = self.machine.view();
            let changes = next_changes(&catalog, &self.standing(), 4);
            if changes.is_empty() {
                return moved;
            }
            for change in changes {
                let group = if let CatalogCommand::PlaceReplicas { group, .. } = &change { Some(*group) } else { None };
                self.apply(change);
                if let Some(group) = group {
                    moved += usize::from(group != GroupId::CATALOG);
                    self.carry_out(group);
                }
            }
        }
        panic!("it never comes to rest");
    }

    pub fn standing(&self) -> Standing {
        let nodes = self.machine.catalog().nodes().map(|node| node.id);
        let up = nodes.filter(|node| !self.down.contains(node)).collect();
        Standing {
            up,
            away: self.gone.clone(),
            gone: self.gone.clone(),
            room: self.room.clone(),
            steady: self.steady.clone(),
        }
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

    pub fn join(&mut self, id: u32, host: u32) {
        let node = NodeRegistration { id: NodeId(0), ..registration(id, host) };
        self.apply(CatalogCommand::Join { node, former: Incarnation::default() });
        self.carry_out(GroupId::CATALOG);
    }

    pub fn replicas(&self) -> Vec<u32> {
        self.machine.catalog().loads.values().map(|load| load.replicas).collect()
    }

    pub fn led(&self) -> Vec<u32> {
        self.machine.catalog().loads.values().map(|load| load.preferred).collect()
    }

    pub fn catalog_voters(&self) -> Vec<u32> {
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
fn a_steady_partition_keeps_its_leader_for_balance_but_not_for_a_drain() {
    let mut cluster = Cluster::on(&[1]);
    cluster.topic("a", 12, 1);
    cluster.steady = cluster.machine.catalog().partitions().map(|it| it.group).take(9).collect();
    (2..=3).for_each(|node| cluster.join(node, node));
    cluster.settle();
    assert_eq!(cluster.replicas()[0], 9);
    cluster.apply(CatalogCommand::SetReplication { name: "a".into(), replication: 3 });
    cluster.settle();
    (4..=6).for_each(|node| cluster.join(node, node));
    cluster.settle();
    assert_eq!((cluster.replicas()[0], cluster.led()[0]), (9, 9));
    let (node, incarnation) = (NodeId(1), Incarnation::default());
    cluster.apply(CatalogCommand::MarkNode { node, incarnation, mark: NodeMark::Draining });
    cluster.settle();
    assert_eq!(cluster.replicas()[0], 0);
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
    let other = *cluster.machine.catalog().nodes().find(|node| !nodes.contains(&node.id)).map(|node| &node.id).unwrap();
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
fn evening_out_leaves_a_new_node_room_to_grow_unless_the_old_one_has_little_either() {
    for (size_mib, old_mib, new_mib, moves) in [
        (10, 50_000, 1_033, false),
        (10, 50_000, 1_034, true),
        (1_000, 50_000, 4_999, false),
        (1_000, 50_000, 5_000, true),
        (10, 400, 209, false),
        (10, 400, 210, true),
    ] {
        let mut cluster = Cluster::on(&[1]);
        cluster.topic("a", 4, 1);
        cluster.room.sizes = cluster.machine.catalog().partitions().map(|it| (it.group, size_mib << 20)).collect();
        cluster.room.free = BTreeMap::from([(NodeId(1), old_mib << 20), (NodeId(2), new_mib << 20)]);
        cluster.join(2, 2);
        cluster.settle();
        assert_eq!(cluster.machine.catalog().partitions_on(NodeId(2)).count() > 0, moves, "{old_mib} to {new_mib}");
    }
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
    let moved =
        |standing: &Standing| next_changes(&drained, standing, waiting.len()).into_iter().filter(is_partition).count();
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
