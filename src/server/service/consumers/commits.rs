//! Serves the requests that commit, fetch and delete a consumer group's offsets.
//!
//! Offsets are stored by topic id. A member's commit refers to the topic that had the name when the generation began,
//! because a recreated topic has different records. The coordinator ends a generation that reads a recreated topic.

use super::subscribers::TopicPattern;
use super::{assignment, check_name, is_since, offsets, shard, Claim, ConsumerGroups, GroupError};
use crate::service::{CatalogRead, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_common::ids::TopicId;
use balsa_common::ids::{GroupId, Offset};
use balsa_state::catalog::{Catalog, Topic};
use balsa_state::consumers::{ConsumersCommand, OffsetCommit, NO_OFFSET};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::LazyLock;

/// An offset to be committed, or that was.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionOffset {
    pub topic: String,
    pub partition: u32,
    /// Of the next record to be read; `None` if its consumer has read nothing yet, and says so.
    pub offset: Option<Offset>,
    /// The leader's epoch at the last record read; -1 if that is not known. A lower number is a negative offset of Kafka.
    pub epoch: i32,
    pub text: Arc<str>,
}

/// What became of an offset that was to be committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Committed {
    Yes,
    /// Its text is longer than `OFFSET_METADATA_CHARS_MAX`.
    TextTooLong,
    /// The caller may not read the topic.
    Denied,
    /// There is no such partition.
    Unknown,
    /// The topic was made again since the generation began. Its members are to join again.
    MadeAgain,
}

impl ConsumerGroups<'_> {
    /// Commits offsets, for a member of a generation or, if the group has none, for anybody who names no generation.
    ///
    /// # Errors
    /// If it is no member, or has no place yet; or they can't be agreed on.
    pub async fn commit_offsets(
        self,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<Committed>, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        let is_outsider = claim.is_some_and(|claim| claim.generation == Claim::NO_GENERATION)
            && self.in_group(&here, name, |group, _| group.is_empty())?;
        let claim = claim.filter(|_| !is_outsider);
        // The log has a group's first members only once they have their assignments.
        if claim.is_none() && self.in_shard(&here, |shard, _| shard.has_members(name))? {
            return Err(GroupError::UnknownMember);
        }
        let is_subscriber = ConsumerGroups::committing_subscriber(&here, name, claim)?.is_some();
        if let Some(claim) = claim.filter(|_| !is_subscriber) {
            self.in_group(&here, name, |group, now| group.commits(now, claim))??;
        }
        let (mut committed, new) = self.resolve_offsets(&here, name, claim, offsets).await?;
        if is_subscriber {
            // Its client knows topics by id, and the log that it means no longer exists.
            committed.iter_mut().filter(|it| **it == Committed::MadeAgain).for_each(|it| *it = Committed::Unknown);
        }
        if !new.is_empty() {
            let (generation, member) = (claim.map(|claim| claim.generation), claim.map_or("", |claim| claim.member));
            let (group, member) = (name.into(), member.into());
            let commit = ConsumersCommand::Commit { group, generation, member, offsets: new };
            match self.agree_on(here.leadership, commit).await {
                Err(GroupError::OtherGeneration) if is_subscriber => return Err(GroupError::StaleEpoch),
                outcome => outcome?,
            }
        }
        Ok(committed)
    }

    /// Checks the offsets of a transaction. As in Kafka, a producer need not name a member, and a rebalance does not stop it.
    pub(in crate::service) async fn check_pending_offsets(
        self,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(Vec<Committed>, Vec<OffsetCommit>), GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        if let (Some(claim), None) = (claim, ConsumerGroups::committing_subscriber(&here, name, claim)?) {
            self.in_group(&here, name, |group, now| group.check(now, claim))??;
        }
        self.resolve_offsets(&here, name, claim, offsets).await
    }

    /// The outcome for each offset, and the valid ones by topic id.
    async fn resolve_offsets(
        self,
        here: &shard::Here,
        name: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(Vec<Committed>, Vec<OffsetCommit>), GroupError> {
        let known = here.state.group(name).filter(|_| claim.is_some());
        let below = known.map_or(GroupId(u64::MAX), |group| group.generation.topics_below);
        let subscriber = ConsumerGroups::committing_subscriber(here, name, claim)?;
        let below = subscriber.as_ref().map_or(below, |member| member.topics_below);
        if known.is_some() && self.router.catalog().next_group() < below {
            // It would take a topic for the one that had its name before.
            self.service.newest_catalog().await.map_err(ServiceError::from)?;
        }
        // A name can mean an earlier topic only to a member that reads it.
        let catalog = self.router.catalog();
        let pattern = LazyLock::new(|| TopicPattern::new(&subscriber.as_ref()?.selection.pattern).ok());
        let read = LazyLock::new(|| known.and_then(|group| assignment::topics_read(&group.generation)));
        let is_read = |topic: &Topic| match &subscriber {
            Some(member) => {
                let may_be_it = |held: &TopicId| *held == topic.id || catalog.topic_by_id(*held).is_none();
                member.selection.names.contains(&topic.name)
                    || member.partitions.keys().any(|(held, _)| may_be_it(held))
                    || pattern.as_ref().is_some_and(|pattern| pattern.matches(&topic.name))
            }
            None => read.as_ref().is_none_or(|read| read.contains(&*topic.name)),
        };
        let fits = |text: &str| OffsetCommit::level_of_text(text).is_some_and(|level| catalog.supports(level));
        let (mut committed, mut new) = (Vec::new(), Vec::new());
        let catalog_read = CatalogRead::default();
        for PartitionOffset { topic, partition, offset, epoch, text } in offsets {
            committed.push(match self.service.target_among(&catalog_read, Operation::Read, &topic, partition).await {
                Err(error) if error.is_denial() => Committed::Denied,
                Err(_) => Committed::Unknown,
                Ok(_) if !fits(&text) => Committed::TextTooLong,
                Ok(target) if subscriber.is_some() && target.group() >= below && is_read(&target.topic) => {
                    Committed::MadeAgain
                }
                Ok(target) if subscriber.is_none() && is_since(&target.topic, below) && is_read(&target.topic) => {
                    Committed::MadeAgain
                }
                Ok(target) => {
                    let (topic, offset) = (target.topic.id, offset.unwrap_or(NO_OFFSET));
                    new.push(OffsetCommit { topic, partition, offset, epoch, text });
                    Committed::Yes
                }
            });
        }
        // A subscriber gets the new partitions through its heartbeats.
        if subscriber.is_none() && committed.contains(&Committed::MadeAgain) {
            self.in_group(here, name, |group, now| group.end_generation(now))?;
        }
        Ok((committed, new))
    }

    /// Sets offsets of a group that nobody is in, in partitions that are there. A share group's queues restart at them.
    ///
    /// # Errors
    /// If somebody is in it.
    pub async fn set_offsets(self, name: &str, offsets: Vec<PartitionOffset>) -> Result<(), GroupError> {
        self.set_offsets_of_type(name, None, offsets).await
    }

    /// The offsets of a group, as a majority has them; in topics that are there.
    ///
    /// # Errors
    /// If this node does not coordinate consumers, or no majority answers.
    pub async fn committed_offsets(self, name: &str) -> Result<Vec<PartitionOffset>, GroupError> {
        Ok(self.committed_and_unstable_offsets(name).await?.0)
    }

    /// The same, and the partitions whose offsets an incomplete transaction includes. A new owner of such a partition must
    /// wait, or it would process records twice.
    ///
    /// # Errors
    /// As [`ConsumerGroups::committed_offsets`].
    pub async fn committed_and_unstable_offsets(
        self,
        name: &str,
    ) -> Result<(Vec<PartitionOffset>, BTreeSet<(String, u32)>), GroupError> {
        self.service.access().permit(Operation::Describe, Kind::Group, name)?;
        let here = self.load_consumer_groups().await?;
        let consumers = self.newest_consumers(&here).await?;
        let mut unstable = BTreeSet::new();
        let pending = consumers.transactions.unstable_offsets(name);
        if !pending.is_empty() {
            let catalog = self.service.newest_catalog().await.map_err(ServiceError::from)?;
            unstable.extend(
                pending
                    .into_iter()
                    .filter_map(|(topic, number)| Some((catalog.topic_by_id(topic)?.name.to_string(), number))),
            );
            unstable.retain(|(topic, _)| self.service.access().may(Operation::Describe, Kind::Topic, topic));
        }
        let Some(group) = consumers.group(name) else { return Ok((Vec::new(), unstable)) };
        let newest = async { self.service.newest_catalog().await.map_err(|cause| ServiceError::from(cause).into()) };
        let mut offsets = offsets::named(group, self.router.catalog(), newest).await?;
        offsets.retain(|offset| self.service.access().may(Operation::Describe, Kind::Topic, &offset.topic));
        Ok((offsets, unstable))
    }

    /// The committed offsets of each of these groups. A majority confirms them all at once.
    ///
    /// # Errors
    /// As [`ConsumerGroups::committed_offsets`].
    pub async fn committed_offsets_of_all(self, names: &[Arc<str>]) -> Result<Vec<Vec<PartitionOffset>>, GroupError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let consumers = self.newest_consumers(&self.load_consumer_groups().await?).await?;
        let (mut all, mut newest_catalog) = (Vec::new(), None::<Arc<Catalog>>);
        for name in names {
            self.service.access().permit(Operation::Describe, Kind::Group, name)?;
            let newest = async {
                let catalog = match newest_catalog.take() {
                    Some(catalog) => catalog,
                    None => self.service.newest_catalog().await.map_err(ServiceError::from)?,
                };
                Ok(newest_catalog.insert(catalog).clone())
            };
            let mut offsets = match consumers.group(name) {
                Some(group) => offsets::named(group, self.router.catalog(), newest).await?,
                None => Vec::new(),
            };
            offsets.retain(|offset| self.service.access().may(Operation::Describe, Kind::Topic, &offset.topic));
            all.push(offsets);
            if all.len() % shard::GROUPS_PER_TURN == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(all)
    }

    /// Forgets offsets of a group.
    ///
    /// # Errors
    /// If there is no such group.
    pub async fn delete_offsets(self, name: &str, partitions: &[(String, u32)]) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Delete, Kind::Group, name)?;
        // To the command, an empty name means all groups.
        check_name(name)?;
        partitions
            .iter()
            .try_for_each(|(topic, _)| self.service.access().permit(Operation::Read, Kind::Topic, topic))?;
        let here = self.load_consumer_groups().await?;
        let catalog = self.router.catalog();
        let offsets = partitions.iter().filter_map(|(topic, one)| Some((catalog.topic(topic)?.id, Some(*one))));
        let (group, offsets) = (Some(name.into()), offsets.collect());
        self.agree_on(here.leadership, ConsumersCommand::DeleteOffsets { group, offsets }).await
    }
}
