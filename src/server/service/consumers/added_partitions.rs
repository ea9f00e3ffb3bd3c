//! Makes the consumer groups that read a topic start at the first record of each partition that is added to it.
//!
//! Without a committed offset, Kafka's consumers by default start at a partition's end, and skip what was appended before they
//! noticed it. So the groups get the offset 0 there. That happens before the partitions exist: no consumer can ask earlier,
//! and a failure in between leaves only offsets that are hidden until they are needed.

use super::{assigned, shard, ConsumerGroups, CONSUMERS};
use crate::service::{Cause, ServiceError};
use balsa_common::ids::{Offset, TopicId};
use balsa_common::results::Rejection;
use balsa_state::catalog::{Topic, TopicKind};
use balsa_state::consumers::{ConsumerGroup, ConsumersCommand, OffsetCommit};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How many groups one request changes concurrently.
const CHANGES_AT_ONCE: usize = 32;
const ELECTION_WAIT: Duration = Duration::from_secs(3);

/// Partitions that are being added.
pub(in crate::service) struct AddedPartitions {
    topic: TopicId,
    numbers: Range<u32>,
    /// The groups that have their offsets.
    prepared: BTreeSet<Arc<str>>,
}

impl ConsumerGroups<'_> {
    /// Call it before a topic grows to `count` partitions. `None` if that adds none.
    ///
    /// # Errors
    /// If the coordinator is unavailable, or has no room. The partitions must not be added then.
    pub(in crate::service) async fn before_adding(
        self,
        name: &str,
        count: u32,
    ) -> Result<Option<AddedPartitions>, ServiceError> {
        let catalog = self.service.newest_catalog().await?;
        let Some(topic) = catalog.topic(name).filter(|topic| topic.groups.len() < count as usize) else {
            return Ok(None);
        };
        let numbers = topic.groups.len() as u32..count;
        let mut added = AddedPartitions { topic: topic.id, numbers, prepared: BTreeSet::new() };
        self.start_readers_at_zero(name, &mut added).await?;
        Ok(Some(added))
    }

    /// Includes the groups that began to read while the topic was altered.
    pub(in crate::service) async fn after_adding(self, name: &str, mut added: AddedPartitions) {
        // The alteration has succeeded, and those groups might as well have begun after it.
        let _ = self.start_readers_at_zero(name, &mut added).await;
    }

    /// The consumer groups that have an offset in a topic, or a member with one of its partitions. It does not authorize.
    ///
    /// # Errors
    /// If the coordinator is unavailable.
    pub(in crate::service) async fn readers_of(self, topic: &str) -> Result<BTreeSet<Arc<str>>, ServiceError> {
        let catalog = self.service.newest_catalog().await?;
        let (Some(topic), Some(raft_group)) = (catalog.topic(topic), catalog.internal_group(TopicKind::Consumers))
        else {
            return Ok(BTreeSet::new());
        };
        // The first consumer may have created their log a moment ago.
        self.wait_for_coordinator(ELECTION_WAIT).await;
        if let Some(consumers) = self.confirmed_consumers().await {
            let topic = topic.clone();
            let readers = shard::walk(consumers, move |all| {
                Some(all.groups().filter(|(_, group)| reads(group, &topic)).map(|(name, _)| name.clone()).collect())
            });
            return Ok(readers.await.ok_or(Cause::ShuttingDown)?);
        }
        let unavailable = || self.service.no_leader(CONSUMERS.into(), raft_group);
        let coordinator = self.service.of_node().consumer_groups().coordinator_elsewhere().await?;
        let holdings = coordinator.ok_or_else(unavailable)?.holdings(true).await.ok_or_else(unavailable)?;
        let readers =
            holdings.consumers.into_iter().filter(|it| topic.groups.iter().any(|at| it.offsets.contains_key(at)));
        Ok(readers.map(|group| group.name).collect())
    }

    async fn start_readers_at_zero(self, name: &str, added: &mut AddedPartitions) -> Result<(), ServiceError> {
        let groups = Vec::from_iter(self.readers_of(name).await?.difference(&added.prepared).cloned());
        let topic = added.topic;
        let Some(raft_group) = self.router.catalog().internal_group(TopicKind::Consumers) else { return Ok(()) };
        let at_zero = |partition| OffsetCommit { topic, partition, offset: Offset::ZERO, epoch: -1, text: "".into() };
        let offsets = &Vec::from_iter(added.numbers.clone().map(at_zero));
        let start = |group: Arc<str>| async move {
            // Unlike a commit, a copy needs no member, and never replaces a consumer's own offset. It is not final, so
            // that a mirror can still replace it.
            let copy = ConsumersCommand::CopyOffsets { group, is_final: false, offsets: offsets.clone() };
            match self.service.replicate(CONSUMERS, raft_group, copy.change()).await {
                // A share group has taken the name.
                Err(Cause::Rejected { rejection: Rejection::Exists, .. }) => Ok(()),
                outcome => outcome.map(drop),
            }
        };
        for groups in groups.chunks(CHANGES_AT_ONCE) {
            try_join_all(Vec::from_iter(groups.iter().cloned().map(start))).await?;
        }
        added.prepared.extend(groups);
        Ok(())
    }
}

fn reads(group: &ConsumerGroup, topic: &Topic) -> bool {
    let mut given = group.generation.members.iter().flat_map(|member| assigned(&member.assignment));
    let mut owned = group.subscribers.iter().flat_map(|(_, member)| member.assigned());
    group.topics().any(|id| id == topic.id)
        || given.any(|(name, _)| *name == *topic.name)
        || owned.any(|(id, _)| id == topic.id)
}
