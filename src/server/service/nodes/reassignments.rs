//! Partition moves in Kafka's terms: ordered lists of replicas, which may also change the replication factor.

use super::Nodes;
use crate::service::{Cause, ServiceError};
use balsa_access::Operation;
use balsa_common::ids::{GroupId, NodeId};
use balsa_state::catalog::{CatalogPartition, TopicKind};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A move in progress.
pub struct Reassignment {
    pub topic: Arc<str>,
    pub partition: u32,
    /// The target replicas, followed by those in `removing`.
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

/// The nodes that a move starts from. While the voters change, those are the outgoing ones.
fn origin(partition: &CatalogPartition) -> Vec<NodeId> {
    let members = &partition.members;
    let voters = if members.outgoing.is_empty() { &members.voters } else { &members.outgoing };
    voters.iter().map(|voter| voter.node()).collect()
}

impl Nodes<'_> {
    /// A partition's replicas, with the preferred leader first.
    #[must_use]
    pub fn replicas_in_order(self, group: GroupId, replicas: Vec<NodeId>) -> Vec<NodeId> {
        let catalog = self.router.catalog();
        match catalog.partition(group) {
            Some(partition) => catalog.in_order(partition, replicas),
            None => replicas,
        }
    }

    /// All moves in progress, including those of the balancer. Internal topics are omitted.
    ///
    /// # Errors
    /// Without the permission to describe the cluster, or without a majority.
    pub async fn reassignments(self) -> Result<Vec<Reassignment>, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let catalog = self.service.newest_catalog().await?;
        let moving = catalog.moving().filter(|partition| partition.kind() == TopicKind::Records).map(|partition| {
            let (target, origin) = (catalog.in_order(partition, partition.nodes()), origin(partition));
            let adding = target.iter().copied().filter(|node| !origin.contains(node)).collect();
            let removing = Vec::from_iter(origin.into_iter().filter(|node| !target.contains(node)));
            let (topic, replicas) = (partition.topic_name.clone(), [&target[..], &removing].concat());
            Reassignment { topic, partition: partition.number, replicas, adding, removing }
        });
        Ok(moving.collect())
    }

    /// Moves a partition to these nodes. The first is to lead it.
    ///
    /// # Errors
    /// As [`Nodes::move_partition`].
    pub async fn reassign(self, topic: &str, partition: u32, to: &[NodeId]) -> Result<(), ServiceError> {
        let target = self.service.target_in_cluster(Operation::Alter, topic, partition).await?;
        self.move_partition(&target, to, false).await?;
        if let Some(order) = self.router.catalog().order_replicas(target.group(), to) {
            let agreed = self.service.replicate(&target.to_string(), GroupId::CATALOG, order).await?;
            self.router.await_applied(agreed.mark).await;
        }
        Ok(())
    }

    /// The nodes that a partition is moving away from, in order. Moving it there cancels the move. `None` if it is not moving.
    ///
    /// # Errors
    /// If there is no such partition, or no majority.
    pub async fn origin_of_move(self, topic: &str, partition: u32) -> Result<Option<Vec<NodeId>>, ServiceError> {
        let target = self.service.target_in_cluster(Operation::Alter, topic, partition).await?;
        let catalog = self.service.newest_catalog().await?;
        let moving = catalog.partition(target.group()).filter(|it| it.plan.wanted.is_some());
        Ok(moving.map(|moving| catalog.in_order(moving, origin(moving))))
    }

    /// Changes a topic's replication factor, if these moves need that. They must then cover all its partitions, and be valid.
    ///
    /// # Errors
    /// `Invalid` if they do not, or unless the change `is_allowed`. Nothing has changed then.
    pub async fn adopt_replication(
        self,
        topic: &str,
        moves: &[(u32, Vec<NodeId>)],
        is_allowed: bool,
    ) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        let catalog = self.service.newest_catalog().await?;
        let Some(known) = catalog.topic(topic) else { return Ok(()) };
        let Some(wanted) = moves.iter().map(|(_, to)| to.len()).find(|len| *len != known.replication as usize) else {
            return Ok(());
        };
        let covered = BTreeSet::from_iter(moves.iter().map(|(partition, _)| *partition));
        let is_uniform = covered.len() == known.groups.len() && moves.iter().all(|(_, to)| to.len() == wanted);
        if !is_allowed || !is_uniform {
            let advice = match is_allowed {
                true => "to change that, list all its partitions with the same number of replicas, or use `balsa topic alter`",
                false => "this request does not allow changing that",
            };
            let replication = known.replication;
            return Err(Cause::Invalid(format!(
                "topic {topic:?} has {replication} replicas of each partition; {advice}"
            ))
            .into());
        }
        for (partition, to) in moves {
            let target = self.service.target_in_cluster(Operation::Alter, topic, *partition).await?;
            self.check_move(&catalog, &target, to).await?;
        }
        self.set_replication(topic, wanted as u32, false).await.map(drop)
    }
}
