//! The catalog of another cluster that goes on with this one's topics, users and settings.
//!
//! Nothing of the nodes stays: their numbers, marks and plans. Partitions keep their groups' numbers, and are placed anew.

use super::command::{Bootstrap, NodeRegistration};
use super::placement::{self, Load, Machines};
use super::plan::ReplicaPlan;
use super::recovery::SMALL_LEAP;
use super::view::{Catalog, CatalogGroup, CatalogPartition, Cluster, Members, Node};
use super::TopicKind;
use crate::common::ids::{ClusterId, NodeId, ReplicaId, Revision, TimestampMs};
use crate::common::shared_map::SharedMap;
use crate::common::tls::TlsMode;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Catalog {
    /// The number of the first node of a cluster that follows this one: 1001, then 2001.
    #[must_use]
    pub fn first_successor(&self) -> NodeId {
        let highest = self.nodes().map(|node| node.id).max().unwrap_or_default().max(self.next_node);
        NodeId((((u64::from(highest.0) + SMALL_LEAP / 2) / SMALL_LEAP + 1) * SMALL_LEAP + 1) as u32)
    }

    /// The catalog of the cluster that `genesis` founds. Revisions and producers' ids go on `leap` higher.
    #[must_use]
    pub fn refounded(&self, genesis: &Bootstrap, leap: u64, now: TimestampMs) -> Catalog {
        let mut founders: Vec<&NodeRegistration> = genesis.founders.iter().collect();
        founders.sort_by_key(|node| node.id);
        let lives = founders.iter().map(|node| (node.id, node.incarnation)).collect();
        let mut new = Catalog {
            revision: Revision(self.revision.0 + leap),
            timestamp: self.timestamp.max(now),
            cluster: Some(Arc::new(Cluster { id: genesis.cluster_id, founders: lives })),
            catalog_group: Arc::new(CatalogGroup { members: genesis.catalog_members(), ..CatalogGroup::default() }),
            nodes: SharedMap::default(),
            moving: SharedMap::default(),
            next_node: founders.last().map_or(NodeId::default(), |last| NodeId(last.id.0 + 1)),
            producers_given: self.producers_given + leap,
            events: SharedMap::default(),
            coming: Arc::default(),
            tls: Arc::default(),
            ..self.clone()
        };
        Arc::make_mut(&mut new.recoveries).successions.clear();
        self.nodes().for_each(|node| new.forget_defaults_of(node.id));
        founders.iter().for_each(|node| drop(new.nodes.insert(node.id, Arc::new(Node::from((*node).clone())))));
        let machines = Machines::of(founders.iter().map(|node| (node.id, &*node.peer_address)));
        let mut loads: BTreeMap<NodeId, Load> = founders.iter().map(|node| (node.id, Load::default())).collect();
        for partition in self.partitions() {
            let replication = match partition.kind() {
                TopicKind::Records => self.topic_by_id(partition.topic).map_or(1, |topic| topic.replication),
                kind => kind.replication(new.level(), loads.keys().copied()),
            };
            let nodes = placement::place(&loads, &machines, replication as usize);
            placement::add(&mut loads, nodes.first().copied(), &nodes);
            let placed = CatalogPartition {
                members: Arc::new(Members::taken_over(nodes.iter().copied().map(ReplicaId::founding).collect())),
                founding: nodes.into(),
                plan: ReplicaPlan::default(),
                leader: None,
                ..CatalogPartition::clone(partition)
            };
            new.partitions.insert(partition.group, Arc::new(placed));
        }
        new.loads = Arc::new(loads);
        new
    }

    /// Leaves a topic out.
    pub fn leave_out(&mut self, topic: &str) {
        let _ = self.delete_topic(topic); // another of its partitions may have had it left out already
    }

    /// Has a founder take other nodes by TLS alone from its first moment.
    pub fn require_tls_of(&mut self, node: NodeId) {
        self.set_tls(node, TlsMode::Only);
    }

    /// Has keys that are made again later begin far above this revision.
    pub fn count_keys_above(&mut self, revision: i64) {
        let times = u16::try_from(revision / super::recovery::LEAP as i64 + 1).unwrap_or(u16::MAX);
        self.keys_made_again = self.keys_made_again.max(times);
    }

    /// Keeps the account of this cluster's founding. The nodes of the cluster that is `given_up` are told to end.
    pub fn note_founding(&mut self, account: &str, given_up: Option<ClusterId>) {
        let recoveries = Arc::make_mut(&mut self.recoveries);
        recoveries.add_account(self.timestamp, account.into());
        given_up.into_iter().for_each(|cluster| recoveries.give_up(cluster.0));
    }
}
