//! Describes groups with subscribers. Tools that know only classic groups see them as such.

use super::live::{assignor_of, topics_of, LiveGroup};
use super::share;
use crate::service::consumers::assignment::{encode_assignment, encode_subscription};
use crate::service::consumers::ConsumerGroups;
use crate::service::consumers::{check_name, GroupDescription, GroupError};
use balsa_access::{Kind, Operation};
use balsa_common::ids::TopicId;
use balsa_state::catalog::Catalog;
use balsa_state::consumers::{ConsumerGroup, Member, Subscriber, Subscribers, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Some partitions of one topic.
pub struct TopicShare {
    pub id: TopicId,
    pub name: Arc<str>,
    pub partitions: Vec<u32>,
}

pub struct SubscriberDescription {
    pub id: Arc<str>,
    pub member: Arc<Subscriber>,
    pub assigned: Vec<TopicShare>,
    pub target: Vec<TopicShare>,
}

pub struct SubscribersDescription {
    /// One of the states of a classic group.
    pub state: &'static str,
    pub epoch: u32,
    pub assignor: &'static str,
    pub members: Vec<SubscriberDescription>,
}

pub fn by_topic(partitions: impl IntoIterator<Item = TopicPartition>) -> BTreeMap<TopicId, Vec<u32>> {
    let mut topics: BTreeMap<TopicId, Vec<u32>> = BTreeMap::new();
    partitions.into_iter().for_each(|(topic, number)| topics.entry(topic).or_default().push(number));
    topics
}

/// Omits deleted topics.
fn shares(partitions: impl Iterator<Item = TopicPartition>, catalog: &Catalog) -> Vec<TopicShare> {
    let share = |(id, partitions)| Some(TopicShare { id, name: catalog.topic_by_id(id)?.name.clone(), partitions });
    by_topic(partitions).into_iter().filter_map(share).collect()
}

fn describe_share_members(group: &Subscribers, catalog: &Catalog) -> SubscribersDescription {
    let members = group.iter().map(|(id, member)| SubscriberDescription {
        id: id.clone(),
        member: member.clone(),
        assigned: shares(share::assigned(member, catalog).into_iter(), catalog),
        target: Vec::new(),
    });
    let state = if group.is_empty() { "Empty" } else { "Stable" };
    SubscribersDescription { state, epoch: group.epoch, assignor: share::ASSIGNOR, members: members.collect() }
}

impl LiveGroup {
    fn describe(&mut self, group: &Subscribers, catalog: &Catalog) -> SubscribersDescription {
        if group.is_share() {
            return describe_share_members(group, catalog);
        }
        let targets = self.targets(group, catalog);
        let is_settled = group.iter().all(|(id, it)| !it.is_revoking() && it.partitions.keys().eq(&targets[id]));
        let state = match is_settled {
            _ if group.is_empty() => "Empty",
            true => "Stable",
            false => "CompletingRebalance",
        };
        let members = group.iter().map(|(id, member)| SubscriberDescription {
            id: id.clone(),
            member: member.clone(),
            assigned: shares(member.assigned(), catalog),
            target: shares(targets[id].iter().copied(), catalog),
        });
        SubscribersDescription { state, epoch: group.epoch, assignor: assignor_of(group), members: members.collect() }
    }

    /// Adds the subscribers to the description of a group's classic members.
    pub(in crate::service) fn add_to(&mut self, to: &mut GroupDescription, group: &ConsumerGroup, catalog: &Catalog) {
        let SubscribersDescription { state, assignor, members, .. } = self.describe(&group.subscribers, catalog);
        if !group.is_classic() && to.generation.members.is_empty() {
            (to.state, to.is_classic, to.is_share) = (state, false, group.is_share());
            let kind = if to.is_share { share::KIND } else { super::CONSUMER_KIND };
            (to.generation.kind, to.generation.protocol) = (kind.into(), assignor.into());
        }
        to.generation.members.extend(members.into_iter().map(
            |SubscriberDescription { id, member, assigned, .. }| {
                let topics = topics_of(&member, catalog).into_keys().filter_map(|topic| catalog.topic_by_id(topic));
                Member {
                    id,
                    instance: member.instance.clone(),
                    client: member.client.clone(),
                    host: member.host.clone(),
                    assignment: encode_assignment(&assigned),
                    brought: encode_subscription(&Vec::from_iter(topics.map(|topic| &*topic.name))),
                    ..Member::default()
                }
            },
        ));
    }
}

impl ConsumerGroups<'_> {
    /// Describes a group that uses the consumer protocol.
    ///
    /// # Errors
    /// `NotFound` for other types of group. As in Kafka, the caller must be allowed to describe all assigned topics.
    pub async fn describe_subscribers(self, name: &str) -> Result<SubscribersDescription, GroupError> {
        self.describe_members(name, false).await
    }

    /// Describes a share group. Its members have no target assignment.
    ///
    /// # Errors
    /// As [`ConsumerGroups::describe_subscribers`].
    pub async fn describe_share_group(self, name: &str) -> Result<SubscribersDescription, GroupError> {
        self.describe_members(name, true).await
    }

    async fn describe_members(self, name: &str, is_share: bool) -> Result<SubscribersDescription, GroupError> {
        self.service.access().permit(Operation::Describe, Kind::Group, name)?;
        check_name(name)?;
        let (here, catalog) = (self.load_consumer_groups().await?, self.router.catalog());
        let described = self.in_shard(&here, |shard, consumers| {
            let group = consumers.group(name).filter(|group| !group.is_classic() && group.is_share() == is_share)?;
            Some(shard.live(name).describe(&group.subscribers, &catalog))
        })?;
        let described = described.ok_or(GroupError::NotFound)?;
        let mut topics = described.members.iter().flat_map(|member| member.assigned.iter().chain(&member.target));
        if topics.any(|topic| !self.service.access().may(Operation::Describe, Kind::Topic, &topic.name)) {
            return Err(GroupError::HiddenTopics);
        }
        Ok(described)
    }
}
