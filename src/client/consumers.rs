//! Consumer groups: their members and committed offsets.

use super::channel::Channel;
use super::topics::visible_settings;
use super::{Client, ClientError, Repeat};
use balsa_common::ids::Offset;
use balsa_common::wire::{self, consumers_client::ConsumersClient};
use std::collections::BTreeMap;

/// Consumers that share topics under one name.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ConsumerGroup {
    /// Its name.
    pub name: String,
    /// Empty, PreparingRebalance, CompletingRebalance or Stable.
    pub state: String,
    /// Who is in it.
    pub members: Vec<GroupMember>,
    /// Its committed offsets. For a share group, the start offsets of its queues.
    pub positions: Vec<GroupPosition>,
    /// Whether its members lock single records instead of owning partitions.
    pub is_share_group: bool,
    /// A share group's queues, by topic and partition.
    pub queues: Vec<QueueStatus>,
    /// Topics with a partition that cannot be reached. A share group may have more queues there.
    pub unreachable_topics: Vec<String>,
    /// The settings that are set, under Kafka's names. `None` in a list, and without the permission `describe-configs`.
    pub settings: Option<BTreeMap<String, String>>,
}

/// A share group's progress in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// All earlier records are finished.
    pub start: Offset,
    /// Offsets that have yet to be delivered, for the first time or again.
    pub waiting: u64,
    /// Records that workers hold.
    pub locked: u64,
    /// Records that have failed, and wait to be requeued or for their dead letters to be written.
    pub failed: u64,
    /// Records that have left the queue because a worker rejected them.
    pub rejected: u64,
    /// Records that have left the queue at the delivery limit.
    pub out_of_deliveries: u64,
    /// Waiting offsets that retention or a trim has deleted.
    pub trimmed: u64,
    /// Waiting offsets that compaction has deleted.
    pub compacted: u64,
    /// Waiting offsets that a reset has skipped.
    pub skipped: u64,
}

impl QueueStatus {
    /// The number of unfinished offsets.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.waiting + self.locked + self.failed
    }
}

/// A consumer in a group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct GroupMember {
    /// Given to it by the cluster.
    pub id: String,
    /// What its program calls itself.
    pub client: String,
    /// Where it is.
    pub host: String,
    /// The topics and partitions that it reads.
    pub partitions: Vec<(String, u32)>,
}

/// How far a group has come in a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupPosition {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// Of the next record to be read.
    pub offset: Offset,
}

impl GroupPosition {
    pub(super) fn to_wire(&self) -> wire::GroupPosition {
        wire::GroupPosition { topic: self.topic.clone(), partition: self.partition, offset: self.offset.0 }
    }
}

fn consumers(channel: Channel) -> ConsumersClient<Channel> {
    ConsumersClient::new(channel).max_decoding_message_size(super::STATUS_BYTES_MAX)
}

impl Client {
    /// All groups, by name.
    ///
    /// # Errors
    /// If nobody coordinates them now.
    pub async fn consumer_groups(&self) -> Result<Vec<ConsumerGroup>, ClientError> {
        let call = |channel, request| async move { consumers(channel).list_groups(request).await };
        let answer = self.ask(None, wire::ListGroupsRequest {}, call).await?;
        Ok(answer.groups.into_iter().map(ConsumerGroup::from).collect())
    }

    /// One group; `None` if there is none of that name.
    ///
    /// # Errors
    /// If nobody coordinates them now.
    pub async fn consumer_group(&self, name: &str) -> Result<Option<ConsumerGroup>, ClientError> {
        let request = wire::DescribeGroupRequest { name: name.to_string() };
        let call = |channel, request| async move { consumers(channel).describe_group(request).await };
        let answer = self.ask(None, request, call).await?;
        Ok(answer.group.map(|group| ConsumerGroup { settings: visible_settings(answer.settings), ..group.into() }))
    }

    /// Sets positions of a group that nobody is in. It is made if it is not there.
    ///
    /// # Errors
    /// If somebody is in it, or a topic is not there.
    pub async fn set_positions(&self, name: &str, positions: &[GroupPosition]) -> Result<(), ClientError> {
        self.set_positions_of_type(name, None, positions).await
    }

    /// With `is_share_group`, it refuses a group of the other type.
    #[doc(hidden)]
    pub async fn set_positions_of_type(
        &self,
        name: &str,
        is_share_group: Option<bool>,
        positions: &[GroupPosition],
    ) -> Result<(), ClientError> {
        let positions = positions.iter().map(GroupPosition::to_wire).collect();
        let request = wire::SetPositionsRequest { name: name.to_string(), positions, is_share_group };
        let call = |channel, request| async move { consumers(channel).set_positions(request).await };
        self.call(None, Repeat::Harmless, request, call).await.map(drop)
    }

    /// Forgets a group with its positions.
    ///
    /// # Errors
    /// If somebody is in it, or there is none.
    pub async fn delete_consumer_group(&self, name: &str) -> Result<(), ClientError> {
        let request = wire::DeleteGroupRequest { name: name.to_string() };
        let call = |channel, request| async move { consumers(channel).delete_group(request).await };
        self.call(None, Repeat::Harmful, request, call).await.map(drop)
    }
}

impl From<wire::ConsumerGroup> for ConsumerGroup {
    fn from(group: wire::ConsumerGroup) -> ConsumerGroup {
        let member = |member: wire::GroupMember| GroupMember {
            id: member.id,
            client: member.client,
            host: member.host,
            partitions: member.partitions.into_iter().map(|one| (one.topic, one.partition)).collect(),
        };
        let position = |position: wire::GroupPosition| GroupPosition {
            topic: position.topic,
            partition: position.partition,
            offset: Offset(position.offset),
        };
        let queue = |queue: wire::QueueStatus| QueueStatus {
            topic: queue.topic,
            partition: queue.partition,
            start: Offset(queue.start),
            waiting: queue.waiting,
            locked: queue.locked,
            failed: queue.failed,
            rejected: queue.rejected,
            out_of_deliveries: queue.out_of_deliveries,
            trimmed: queue.trimmed,
            compacted: queue.compacted,
            skipped: queue.skipped,
        };
        ConsumerGroup {
            name: group.name,
            state: group.state,
            members: group.members.into_iter().map(member).collect(),
            positions: group.positions.into_iter().map(position).collect(),
            is_share_group: group.is_share_group,
            queues: group.queues.into_iter().map(queue).collect(),
            unreachable_topics: group.unreachable_topics,
            settings: None,
        }
    }
}
