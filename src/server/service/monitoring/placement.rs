//! Replica placement from the local catalog, filtered by the caller's permissions. Nothing here waits or contacts
//! another node.

use super::Monitoring;
use crate::service::CleanupPolicy;
use balsa_access::{Kind, Names, Operation};
use balsa_common::ids::{NodeId, Revision};
use balsa_state::catalog::{NodeMark, Topic, TopicKind};
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct TopicPlacement {
    pub topic: Arc<Topic>,
    pub policy: CleanupPolicy,
    pub is_mirrored: bool,
    /// By number.
    pub partitions: Vec<PartitionPlacement>,
}

pub struct PartitionPlacement {
    /// `None` also if it can't be reached from here.
    pub leader: Option<NodeId>,
    pub replicas: Vec<NodeId>,
    /// The target nodes, while its replicas are moving.
    pub moves_to: Option<Vec<NodeId>>,
}

impl Monitoring<'_> {
    /// The topics that the caller may describe. Permission to describe the cluster shows all topics, including internal
    /// ones.
    #[must_use]
    pub fn placement(self) -> Vec<TopicPlacement> {
        let (catalog, up, sees_all) =
            (self.router.catalog(), self.service.up(), self.service.access().may_describe_cluster());
        let topics = catalog
            .topics()
            .filter(|topic| sees_all || self.service.access().may(Operation::Describe, Kind::Topic, &topic.name));
        let own = [TopicKind::Consumers, TopicKind::Keys, TopicKind::Schemas]
            .into_iter()
            .filter_map(|kind| catalog.internal_topic(kind));
        let placement = |topic: &Arc<Topic>| {
            let partitions = catalog.partitions_of(topic).map(|partition| PartitionPlacement {
                leader: self.router.leader_node(partition.group).filter(|node| up.contains(node)),
                replicas: partition.members.nodes(),
                moves_to: partition.plan.wanted.is_some().then(|| partition.nodes()),
            });
            let policy = CleanupPolicy::of(&catalog, topic);
            TopicPlacement {
                topic: topic.clone(),
                policy,
                is_mirrored: catalog.is_mirrored(topic.id),
                partitions: partitions.collect(),
            }
        };
        topics.chain(own.filter(|_| sees_all)).map(placement).collect()
    }

    /// What an operator has said of a node.
    #[must_use]
    pub fn mark_of(self, node: NodeId) -> NodeMark {
        self.router.catalog().node(node).map(|node| node.mark).unwrap_or_default()
    }

    /// The zone that a node has registered.
    #[must_use]
    pub fn registered_zone(self, node: NodeId) -> Option<String> {
        self.router.catalog().zones().of(node).map(ToString::to_string)
    }

    /// Changes when a node comes or goes, a leader is elected, or the catalog changes in another way. It is cheap.
    #[must_use]
    pub fn placement_version(self) -> (Revision, BTreeSet<NodeId>) {
        (self.router.catalog().revision(), self.service.up())
    }

    /// Whether the topic for keys exists. The first key request creates it.
    #[must_use]
    pub fn has_keys(self) -> bool {
        self.service.internal_partition(TopicKind::Keys).is_some()
    }

    /// The same for the topic of consumer groups and transactions.
    #[must_use]
    pub fn has_coordinator(self) -> bool {
        self.service.internal_partition(TopicKind::Consumers).is_some()
    }

    /// The prefixes of keys that the caller's rights name for reading.
    #[must_use]
    pub fn readable_prefixes(self) -> BTreeSet<String> {
        let own = self.service.access().own_access().unwrap_or_default();
        let rights = own.rights().filter(|right| right.permission.kind == Kind::Keys && right.allows(Operation::Read));
        let prefixes = rights.filter_map(|right| match &right.permission.names {
            Names::Prefix(prefix) if !prefix.is_empty() => String::from_utf8(prefix.to_vec()).ok(),
            _ => None,
        });
        prefixes.collect()
    }
}
