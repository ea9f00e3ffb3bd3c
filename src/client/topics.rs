//! Topics and their settings: create, list, describe, alter and delete.

use super::channel::Channel;
use super::{Client, ClientError, CompactionSettings, Leader, Reason, Repeat, STATUS_BYTES_MAX};
use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use balsa_common::wire::{self, topics_client::TopicsClient};
use std::collections::BTreeMap;

/// A topic and its partitions.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its UUID: a topic created again under the same name has another one.
    pub id: String,
    /// Its partitions, by number.
    pub partitions: Vec<Partition>,
    /// Largest batch it takes, in bytes.
    pub batch_bytes_max: u32,
    /// When it was created.
    pub created: TimestampMs,
    /// Replicas each partition has.
    pub replication: u32,
    /// How long it keeps its records.
    pub retention: Retention,
    /// Whether and how it is compacted.
    pub compaction: CompactionSettings,
    /// The settings that are set, under Kafka's names. `None` in lists and catalog changes, and without the permission
    /// `describe-configs`.
    pub settings: Option<BTreeMap<String, String>>,
    /// If its keys are indexed, the partitioner that producers must use.
    pub index: Option<crate::Partitioner>,
}

impl Topic {
    /// A topic that keeps all records.
    #[doc(hidden)]
    pub fn new(
        name: String,
        id: String,
        partitions: Vec<Partition>,
        batch_bytes_max: u32,
        created: TimestampMs,
        replication: u32,
    ) -> Topic {
        let (retention, compaction, settings, index) = Default::default();
        Topic { name, id, partitions, batch_bytes_max, created, replication, retention, compaction, settings, index }
    }

    /// Whether a record is removed once a newer one has the same key.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.compaction.enabled == Some(true)
    }

    /// The largest batch that both the topic and this program take.
    #[doc(hidden)]
    pub fn batch_bytes_allowed(&self) -> usize {
        match self.batch_bytes_max as usize {
            0 => BATCH_BYTES_DEFAULT,
            allowed => allowed.min(BATCH_BYTES_MAX),
        }
    }
}

/// One partition of a topic.
#[derive(Clone, Debug)]
pub struct Partition {
    /// Its number in the topic, from zero.
    pub partition: u32,
    /// The Raft group that holds it.
    pub group: GroupId,
    /// The nodes that hold a replica.
    pub replicas: Vec<NodeId>,
    /// Its leader, once one has reported.
    pub leader: Option<Leader>,
}

/// How long the records of a topic are kept; without limits for ever.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Retention {
    /// Older ones may go, by the log's time.
    pub age_ms: Option<u64>,
    /// The oldest of a partition may go as long as so many bytes are left.
    pub bytes: Option<u64>,
}

impl Retention {
    /// A retention with these limits; `None` sets no limit.
    #[must_use]
    pub const fn new(age_ms: Option<u64>, bytes: Option<u64>) -> Retention {
        Retention { age_ms, bytes }
    }
}

/// The settings of a new topic. The default has one partition, and keeps all records.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// How many partitions; none given: one.
    pub partitions: Option<u32>,
    /// Replicas of each partition; none given: three, or one on each node until the cluster has three.
    pub replication: Option<u32>,
    /// Largest batch in bytes; none given: the cluster's bound.
    pub batch_bytes_max: Option<u32>,
    /// How long it keeps its records. In a compacted topic, this also deletes the newest record of a key.
    pub retention: Retention,
    /// Apply [`TopicDefaults::retention_ms`], unless the topic is compacted or has a retention time.
    pub use_default_retention: bool,
    /// Whether and how it is compacted.
    pub compaction: CompactionSettings,
    /// Settings under Kafka's names, with their values. They override the other fields.
    pub settings: Vec<(String, String)>,
}

/// A change of a topic. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct TopicChange {
    /// How many partitions it has afterwards. Their number can only grow.
    pub partitions: Option<u32>,
    /// Largest batch in bytes.
    pub batch_bytes_max: Option<u32>,
    /// Replaces both limits of its retention.
    pub retention: Option<Retention>,
    /// The compaction settings that change.
    pub compaction: CompactionSettings,
    /// Settings under Kafka's names; `None` restores a default. They override the other fields.
    pub settings: Vec<(String, Option<String>)>,
}

/// The cluster's settings for all topics. In a change, `None` leaves a setting as it is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct TopicDefaults {
    /// Whether Kafka clients create a topic on first use. `None` in a response: each node's configuration decides.
    pub create_topics: Option<bool>,
    /// Partitions of a topic for which a Kafka client gives no number. `None` in a response: the same.
    pub topic_partitions: Option<u32>,
    /// The retention time of new topics that Kafka clients create, or that ask for it; 0 sets no limit.
    pub retention_ms: Option<u64>,
    /// The zones in which leaders are preferred; an empty list removes the preference.
    pub leader_zones: Option<Vec<String>>,
    /// The most that each node copies to new replicas; 0 sets no limit.
    pub copy_bytes_per_second: Option<u64>,
}

pub(super) fn topics(channel: Channel) -> TopicsClient<Channel> {
    TopicsClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX)
}

impl Client {
    /// Makes a change of the cluster's settings for all topics, and returns them. The default change only reads them.
    ///
    /// # Errors
    /// If a value is not allowed, or the outcome is unknown.
    pub async fn topic_defaults(&self, change: TopicDefaults) -> Result<TopicDefaults, ClientError> {
        // A late repetition could undo another operator's change.
        let repeat = if change == TopicDefaults::default() { Repeat::Harmless } else { Repeat::Harmful };
        let call = |channel, request| async move { topics(channel).defaults(request).await };
        Ok(self.call(None, repeat, wire::TopicDefaults::from(change), call).await?.into())
    }

    /// Creates a topic and its partitions.
    ///
    /// # Errors
    /// If there is one of that name, the name or a setting is not allowed, or the outcome is unknown.
    pub async fn create_topic(&self, name: &str, new: &NewTopic) -> Result<Topic, ClientError> {
        let settings = new.settings.iter().cloned().map(|(name, value)| wire::Setting { name, value: Some(value) });
        let request = wire::CreateTopicRequest {
            name: name.to_string(),
            partitions: new.partitions.unwrap_or(0),
            replication: new.replication.unwrap_or(0),
            batch_bytes_max: new.batch_bytes_max.unwrap_or(0),
            retention: unless_default(new.retention).map(Into::into),
            compaction: unless_default(new.compaction).map(Into::into),
            settings: settings.collect(),
            use_default_retention: new.use_default_retention,
        };
        let call = |channel, request| async move { topics(channel).create_topic(request).await };
        Ok(self.remembered(self.call(None, Repeat::Harmful, request, call).await?))
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn list_topics(&self) -> Result<Vec<Topic>, ClientError> {
        let call = |channel, request| async move { topics(channel).list_topics(request).await };
        let answer = self.ask(None, wire::ListTopicsRequest {}, call).await?;
        Ok(answer.topics.into_iter().map(|topic| self.remembered(topic)).collect())
    }

    /// Fails unless the topic of this name is still the one with this id.
    #[doc(hidden)]
    pub async fn check_topic_is(&self, name: &str, id: &str) -> Result<(), ClientError> {
        if self.list_topics().await?.iter().any(|topic| topic.name == name && topic.id == id) {
            return Ok(());
        }
        let message = format!("topic {name} was deleted; if there is one of that name, it is another");
        Err(ClientError::refusal(Reason::UnknownTopic, message, 0, 0))
    }

    /// The topics of whose partitions each has a replica that answers.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn topic_sizes(&self) -> Result<BTreeMap<String, wire::TopicSize>, ClientError> {
        let call = |channel, request| async move { topics(channel).measure_topics(request).await };
        let answer = self.ask(None, wire::MeasureTopicsRequest {}, call).await?;
        let whole = answer.topics.into_iter().filter(|topic| topic.silent_partitions == 0);
        Ok(whole.map(|size| (size.name.clone(), size)).collect())
    }

    /// One topic.
    ///
    /// # Errors
    /// If there is no such topic, or no server answers.
    pub async fn describe_topic(&self, name: &str) -> Result<Topic, ClientError> {
        let request = wire::DescribeTopicRequest { name: name.to_string() };
        let call = |channel, request| async move { topics(channel).describe_topic(request).await };
        let answer = self.ask(None, request, call).await;
        if matches!(&answer, Err(error) if error.reason() == Some(Reason::UnknownTopic)) {
            self.shared.connections.forget_topic(name);
        }
        Ok(self.remembered(answer?))
    }

    /// Changes a topic, and returns it. All settings change together, after any new partitions are added. Asking twice
    /// for the same is harmless.
    ///
    /// # Errors
    /// If there is no such topic, it has more partitions already, a setting is not allowed, or the outcome is unknown.
    pub async fn alter_topic(&self, name: &str, change: &TopicChange) -> Result<Topic, ClientError> {
        let request = wire::AlterTopicRequest {
            name: name.to_string(),
            partitions: change.partitions,
            batch_bytes_max: change.batch_bytes_max,
            retention: change.retention.map(Into::into),
            compaction: unless_default(change.compaction).map(Into::into),
            settings: change.settings.iter().cloned().map(|(name, value)| wire::Setting { name, value }).collect(),
        };
        let call = |channel, request| async move { topics(channel).alter_topic(request).await };
        Ok(self.remembered(self.call(None, Repeat::Harmless, request, call).await?))
    }

    /// Deletes a topic and all its records, for good.
    ///
    /// # Errors
    /// If there is no such topic, or the outcome is unknown.
    pub async fn delete_topic(&self, name: &str) -> Result<(), ClientError> {
        self.delete(name, false).await
    }

    /// The same, also of what Balsa keeps for itself: `:keys` has all keys, leases and locks, `:consumers` the groups of
    /// consumers and their positions.
    ///
    /// # Errors
    /// If there is no such topic, or the outcome is unknown.
    pub async fn force_delete_topic(&self, name: &str) -> Result<(), ClientError> {
        self.delete(name, true).await
    }

    async fn delete(&self, name: &str, force: bool) -> Result<(), ClientError> {
        let request = wire::DeleteTopicRequest { name: name.to_string(), force };
        let call = |channel, request| async move { topics(channel).delete_topic(request).await };
        self.call(None, Repeat::Harmful, request, call).await?;
        self.shared.connections.forget_topic(name);
        Ok(())
    }

    pub(super) fn remembered(&self, topic: wire::Topic) -> Topic {
        let topic = Topic::from(topic);
        self.shared.connections.learn_topic(&topic);
        topic
    }
}

fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// The settings of a topic or consumer group, if the response has them and the caller may see them.
pub(super) fn visible_settings(settings: Option<wire::Settings>) -> Option<BTreeMap<String, String>> {
    let values = settings.filter(|settings| !settings.is_hidden)?.values;
    Some(values.into_iter().map(|setting| (setting.name, setting.value.unwrap_or_default())).collect())
}

impl From<wire::Topic> for Topic {
    fn from(topic: wire::Topic) -> Topic {
        Topic {
            name: topic.name,
            id: topic.id,
            partitions: topic.partitions.into_iter().map(Partition::from).collect(),
            batch_bytes_max: topic.batch_bytes_max,
            created: TimestampMs(topic.created_ms),
            replication: topic.replication,
            retention: topic.retention.unwrap_or_default().into(),
            compaction: topic.compaction.unwrap_or_default().into(),
            settings: visible_settings(topic.settings),
            index: topic.index_partitioner.parse().ok(),
        }
    }
}

impl From<wire::Partition> for Partition {
    fn from(partition: wire::Partition) -> Partition {
        Partition {
            partition: partition.partition,
            group: GroupId(partition.group),
            replicas: partition.replicas.into_iter().map(NodeId).collect(),
            leader: partition.leader.as_ref().and_then(Leader::from_wire),
        }
    }
}

impl From<wire::Retention> for Retention {
    fn from(retention: wire::Retention) -> Retention {
        Retention { age_ms: retention.age_ms, bytes: retention.bytes }
    }
}

impl From<Retention> for wire::Retention {
    fn from(retention: Retention) -> wire::Retention {
        wire::Retention { age_ms: retention.age_ms, bytes: retention.bytes }
    }
}

impl From<wire::TopicDefaults> for TopicDefaults {
    fn from(defaults: wire::TopicDefaults) -> TopicDefaults {
        TopicDefaults {
            create_topics: defaults.create_topics,
            topic_partitions: defaults.topic_partitions,
            retention_ms: defaults.retention_ms,
            leader_zones: defaults.leader_zones.map(|zones| zones.names),
            copy_bytes_per_second: defaults.copy_bytes_per_second,
        }
    }
}

impl From<TopicDefaults> for wire::TopicDefaults {
    fn from(defaults: TopicDefaults) -> wire::TopicDefaults {
        wire::TopicDefaults {
            create_topics: defaults.create_topics,
            topic_partitions: defaults.topic_partitions,
            retention_ms: defaults.retention_ms,
            leader_zones: defaults.leader_zones.map(|names| wire::ZoneList { names }),
            copy_bytes_per_second: defaults.copy_bytes_per_second,
        }
    }
}
