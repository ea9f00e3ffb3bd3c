//! Builds the catalog of a restored cluster, which inherits this one's topics, users and settings.
//!
//! Node ids, marks and plans are dropped. Partitions keep their group ids and are placed again. `counters` defines
//! where counters continue.

use super::command::{Bootstrap, NodeRegistration};
use super::counters::{Restart, SMALL_LEAP};
use super::extras::Extras;
use super::placement::{self, Load, Machines};
use super::plan::ReplicaPlan;
use super::view::{Catalog, CatalogGroup, CatalogPartition, Cluster, Members, Node, Topic};
use super::{TopicKind, Zones};
use balsa_common::ids::{ClusterId, GroupId, NodeId, ReplicaId, Revision, TimestampMs};
use balsa_common::limits::PARTITIONS_MAX;
use balsa_common::shared_map::SharedMap;
use balsa_net::tls::TlsMode;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Catalog {
    /// The number of the first node of a cluster that follows this one: 1001, then 2001.
    #[must_use]
    pub fn first_successor(&self) -> NodeId {
        let highest = self.nodes().map(|node| node.id).max().unwrap_or_default().max(self.next_node);
        NodeId((((u64::from(highest.0) + SMALL_LEAP / 2) / SMALL_LEAP + 1) * SMALL_LEAP + 1) as u32)
    }

    /// The catalog of the cluster that `genesis` creates. The surviving keys had reached `keys_revision`.
    ///
    /// Every field is listed, so that adding one forces a decision on how to restore it.
    #[must_use]
    pub fn for_new_cluster(&self, genesis: &Bootstrap, restart: &Restart, keys_revision: u64) -> Catalog {
        let mut founders: Vec<&NodeRegistration> = genesis.founders.iter().collect();
        founders.sort_by_key(|node| node.id);
        let lives = founders.iter().map(|node| (node.id, node.incarnation)).collect();
        let mut new = Catalog {
            form: self.form,
            // Counters and ids.
            revision: Revision(restart.revision(self.revision.0)),
            next_group: GroupId(self.next_group.0 + restart.groups_skipped()),
            producers_given: self.producers_given + restart.producers_skipped(),
            keys_recreated: self.internal_group(TopicKind::Keys).is_some().into(),
            extras: Arc::new(Extras {
                keys_floor: restart.revision(keys_revision.max(self.keys_floor())),
                lost: Default::default(),
                recovered: Default::default(),
                group_settings: self.extras.group_settings.clone(),
                zones: Zones { by_node: BTreeMap::new(), leaders: self.zones().leaders.clone() },
                quotas: self.extras.quotas.clone(),
                first_schema_id: self.first_restored_schema_id(restart),
            }),
            // What users have stored. Only the cluster's clocks move the log's time.
            timestamp: self.timestamp,
            topics: self.topics.clone(),
            topics_by_id: self.topics_by_id.clone(),
            kept: self.kept.clone(),
            chosen_replication: self.chosen_replication.clone(),
            mirror_notes: self.mirror_notes.clone(),
            defaults: self.defaults.clone(),
            default_retention_ms: self.default_retention_ms,
            access: self.access.clone(),
            recoveries: Arc::new(self.recoveries.carried_over()),
            // The old cluster may still be using its objects.
            archive: None,
            // The nodes, and what follows from them.
            cluster: Some(Arc::new(Cluster { id: genesis.cluster_id, founders: lives })),
            catalog_group: Arc::new(CatalogGroup { members: genesis.catalog_members(), ..CatalogGroup::default() }),
            next_node: founders.last().map_or(NodeId::default(), |last| NodeId(last.id.0 + 1)),
            nodes: SharedMap::default(),
            partitions: SharedMap::default(),
            moving: SharedMap::default(),
            orders: SharedMap::default(),
            loads: Arc::default(),
            events: SharedMap::default(),
            demoted: Default::default(),
            copy_limit: None,
            listeners: Arc::default(),
            coming: Arc::default(),
            tls: Arc::default(),
            #[cfg(planted)]
            rehearsed: self.rehearsed.clone(),
        };
        self.nodes().for_each(|node| new.forget_defaults_of(node.id));
        founders.iter().for_each(|node| drop(new.nodes.insert(node.id, Arc::new(Node::from((*node).clone())))));
        let machines = Machines::of(founders.iter().map(|node| (node.id, &*node.peer_address)));
        let mut loads: BTreeMap<NodeId, Load> = founders.iter().map(|node| (node.id, Load::default())).collect();
        for partition in self.partitions() {
            let replication = match partition.kind() {
                TopicKind::Records => self.topic_by_id(partition.topic).map_or(1, |topic| topic.replication),
                _ => TopicKind::internal_replication(loads.keys().copied()),
            };
            let nodes = placement::place(&loads, &machines, new.zones(), replication as usize);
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

    /// Takes the partitions that a topic has gained in a later catalog of this cluster. Returns whether they fit.
    pub fn adopt_partitions(&mut self, topic: &Topic, later: &Catalog) -> bool {
        let Some(grown) = later.topic_by_id(topic.id) else { return false };
        let added = Vec::from_iter(later.partitions_of(grown).skip(topic.groups.len()));
        if self.partitions.len() + added.len() > PARTITIONS_MAX {
            return false;
        }
        let mut topic = topic.clone();
        for partition in added {
            Arc::make_mut(&mut topic.groups).push(partition.group);
            self.partitions.insert(partition.group, partition.clone());
        }
        let topic = Arc::new(topic);
        self.topics.insert(topic.name.clone(), topic.clone());
        self.topics_by_id.insert(topic.id, topic);
        self.next_group = self.next_group.max(later.next_group);
        true
    }

    /// Makes an initial member require TLS for peers from its first start.
    pub fn require_tls_of(&mut self, node: NodeId) {
        self.set_tls(node, TlsMode::Only);
    }

    /// Stores the data-loss report of this cluster's creation. Nodes of the retired cluster `given_up` are told to
    /// exit.
    pub fn note_founding(&mut self, (at, account): (TimestampMs, &str), given_up: Option<ClusterId>) {
        let recoveries = Arc::make_mut(&mut self.recoveries);
        recoveries.add_account(at, account.into());
        given_up.into_iter().for_each(|cluster| recoveries.give_up(cluster.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{alter, create, Story};

    #[test]
    fn a_topic_adopts_the_partitions_that_it_gained_later_up_to_the_limit() {
        let mut story = Story::of(1);
        let empty = Catalog::clone(story.machine.catalog());
        story.done(create("t", 1, 1));
        let earlier = Catalog::clone(story.machine.catalog());
        story.done(alter("t", Some(3), None));
        let (later, topic) = (story.machine.catalog(), earlier.topic("t").unwrap());
        assert!(!earlier.clone().adopt_partitions(topic, &empty));

        let mut restored = earlier.clone();
        assert!(restored.adopt_partitions(topic, later));
        assert_eq!([restored.topic("t"), restored.topic_by_id(topic.id)], [later.topic("t"); 2]);
        assert!(restored.partitions().eq(later.partitions()) && restored.next_group() == later.next_group());

        let (mut full, partition) = (earlier.clone(), earlier.partitions().next().unwrap());
        for group in (10..).map(balsa_common::ids::GroupId).take(PARTITIONS_MAX - 3) {
            full.partitions.insert(group, partition.clone());
        }
        assert!(full.clone().adopt_partitions(topic, later));
        full.partitions.insert(later.next_group(), partition.clone());
        assert!(!full.adopt_partitions(topic, later));
    }
}
