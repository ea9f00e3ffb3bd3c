//! Topics: create, list, describe, alter, delete; and the catalog's changes as they come.

use super::channel::Channel;
use super::types::{Leader, NewTopic, Topic};
use super::{Client, ClientError, CompactionSettings, Outcome, Reason, Repeat, STATUS_BYTES_MAX};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, NodeId, Revision};
use balsa_common::wire::{self, cluster_client::ClusterClient, topics_client::TopicsClient};
#[cfg(not(madsim))]
use std::collections::BTreeMap;
use tonic::Streaming;

pub(super) fn topics(channel: Channel) -> TopicsClient<Channel> {
    TopicsClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX)
}

pub(super) fn creation(name: &str, new: &NewTopic, retention: Retention) -> wire::CreateTopicRequest {
    wire::CreateTopicRequest {
        retention: Some(retention.into()).filter(|_| retention != Retention::default()),
        name: name.to_string(),
        partitions: new.partitions.unwrap_or(0),
        replication: new.replication.unwrap_or(0),
        batch_bytes_max: new.batch_bytes_max.unwrap_or(0),
        ..Default::default()
    }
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
    #[doc(hidden)]
    pub const fn new(age_ms: Option<u64>, bytes: Option<u64>) -> Retention {
        Retention { age_ms, bytes }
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

/// What holds in the whole cluster for topics that Kafka's clients don't describe. `None` in an answer: each node goes by its
/// own configuration, as long as the cluster is being upgraded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct TopicDefaults {
    /// They make a topic with its first use.
    pub create_topics: Option<bool>,
    /// Partitions of a topic for which they say no number.
    pub topic_partitions: Option<u32>,
}

impl Client {
    /// What holds for topics that Kafka's clients don't describe, once `change` is made; what it leaves open stays.
    ///
    /// # Errors
    /// If a number is not allowed, the cluster is being upgraded, or the outcome is unknown.
    pub async fn topic_defaults(&self, change: TopicDefaults) -> Result<TopicDefaults, ClientError> {
        let TopicDefaults { create_topics, topic_partitions } = change;
        let request = wire::TopicDefaults { create_topics, topic_partitions, ..Default::default() };
        let wire::TopicDefaults { create_topics, topic_partitions, .. } = self.ask_defaults(request).await?;
        Ok(TopicDefaults { create_topics, topic_partitions })
    }

    /// The same with the leader zones and the retention.
    #[doc(hidden)]
    pub async fn ask_defaults(&self, request: wire::TopicDefaults) -> Result<wire::TopicDefaults, ClientError> {
        let call = |channel, request| async move { topics(channel).defaults(request).await };
        // A cluster that may yet come to the level of this takes a while to refuse it: asked again, it may have happened.
        let repeat = if request == wire::TopicDefaults::default() { Repeat::Harmless } else { Repeat::Harmful };
        self.call(None, repeat, request, call).await
    }

    /// Creates a topic and its partitions. It keeps all records, whatever the cluster's default retention.
    ///
    /// # Errors
    /// If there is one of that name, the name or a number is not allowed, or the outcome is unknown.
    pub async fn create_topic(&self, name: &str, new: &NewTopic) -> Result<Topic, ClientError> {
        self.create_topic_kept(name, new, Retention::default()).await
    }

    /// Creates a topic whose records are kept as long as `retention` says.
    ///
    /// # Errors
    /// As without.
    pub async fn create_topic_kept(
        &self,
        name: &str,
        new: &NewTopic,
        retention: Retention,
    ) -> Result<Topic, ClientError> {
        Ok(self.create_topic_as(creation(name, new, retention)).await?.0)
    }

    /// All topics, by name.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn list_topics(&self) -> Result<Vec<Topic>, ClientError> {
        Ok(self.list_topics_kept().await?.into_iter().map(|(topic, ..)| topic).collect())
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

    /// The same, each with its retention and compaction settings.
    #[doc(hidden)]
    pub async fn list_topics_kept(&self) -> Result<Vec<(Topic, Retention, CompactionSettings)>, ClientError> {
        let call = |channel, request| async move { topics(channel).list_topics(request).await };
        let answer = self.ask(None, wire::ListTopicsRequest {}, call).await?;
        let kept = |topic: wire::Topic| {
            let retention = topic.retention.unwrap_or_default().into();
            let compaction = topic.compaction.unwrap_or_default().into();
            Ok((self.remembered(topic)?, retention, compaction))
        };
        answer.topics.into_iter().map(kept).collect()
    }

    /// The topics of whose partitions each has a replica that answers. A server of an older version tells of none.
    #[cfg(not(madsim))]
    #[doc(hidden)]
    pub async fn topic_sizes(&self) -> Result<BTreeMap<String, wire::TopicSize>, ClientError> {
        let call = |channel, request| async move {
            match topics(channel).measure_topics(request).await {
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    Ok(tonic::Response::new(Default::default()))
                }
                answer => answer,
            }
        };
        let answer = self.ask(None, wire::MeasureTopicsRequest {}, call).await?;
        let whole = answer.topics.into_iter().filter(|topic| topic.silent_partitions == 0);
        Ok(whole.map(|size| (size.name.clone(), size)).collect())
    }

    /// One topic.
    ///
    /// # Errors
    /// If there is no such topic, or no server answers.
    pub async fn describe_topic(&self, name: &str) -> Result<Topic, ClientError> {
        Ok(self.topic_and_compaction(name).await?.0)
    }

    /// Also returns whether it is compacted.
    #[doc(hidden)]
    pub async fn topic_and_compaction(&self, name: &str) -> Result<(Topic, bool), ClientError> {
        let request = wire::DescribeTopicRequest { name: name.to_string() };
        let call = |channel, request| async move { topics(channel).describe_topic(request).await };
        let answer = self.ask(None, request, call).await;
        if matches!(&answer, Err(error) if error.reason() == Some(Reason::UnknownTopic)) {
            self.shared.connections.forget_topic(name);
        }
        self.with_compaction(answer?)
    }

    /// Adds partitions to a topic, or changes its limits. Asking twice for the same is harmless.
    ///
    /// # Errors
    /// If there is no such topic, or it has more partitions already.
    pub async fn alter_topic(
        &self,
        name: &str,
        partitions: Option<u32>,
        batch_bytes_max: Option<u32>,
    ) -> Result<Topic, ClientError> {
        Ok(self.alter_limits(name, partitions, batch_bytes_max).await?.0)
    }

    /// [`Client::alter_topic`], which also returns whether the topic is compacted.
    #[doc(hidden)]
    pub async fn alter_limits(
        &self,
        name: &str,
        partitions: Option<u32>,
        batch_bytes_max: Option<u32>,
    ) -> Result<(Topic, bool), ClientError> {
        let name = name.to_string();
        let request = wire::AlterTopicRequest { name, partitions, batch_bytes_max, ..Default::default() };
        let call = |channel, request| async move { topics(channel).alter_topic(request).await };
        self.with_compaction(self.call(None, Repeat::Harmless, request, call).await?)
    }

    fn with_compaction(&self, topic: wire::Topic) -> Result<(Topic, bool), ClientError> {
        let is_compacted = topic.compaction.is_some_and(|settings| settings.enabled == Some(true));
        Ok((self.remembered(topic)?, is_compacted))
    }

    /// How long the records of a topic are kept.
    ///
    /// # Errors
    /// If there is no such topic, or no server answers.
    pub async fn retention(&self, name: &str) -> Result<Retention, ClientError> {
        let request = wire::DescribeTopicRequest { name: name.to_string() };
        let call = |channel, request| async move { topics(channel).describe_topic(request).await };
        let topic = self.ask(None, request, call).await?;
        Ok(topic.retention.unwrap_or_default().into())
    }

    /// Changes how long the records of a topic are kept.
    ///
    /// # Errors
    /// If there is no such topic, or the outcome is unknown.
    pub async fn set_retention(&self, name: &str, retention: Retention) -> Result<(), ClientError> {
        let (name, retention) = (name.to_string(), Some(retention.into()));
        let request = wire::AlterTopicRequest { name, retention, ..Default::default() };
        let call = |channel, request| async move { topics(channel).alter_topic(request).await };
        self.call(None, Repeat::Harmless, request, call).await.map(drop)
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

    /// The catalog and every partition's leader as changes after a revision; after revision zero, the present state
    /// first.
    #[must_use]
    pub fn watch_catalog(&self, after: Revision) -> CatalogWatch {
        let synced = after > Revision::ZERO;
        CatalogWatch { client: self.clone(), after, synced, stream: None, backoff: Backoff::default() }
    }

    pub(super) fn remembered(&self, topic: wire::Topic) -> Result<Topic, ClientError> {
        let topic = Topic::from(topic);
        self.shared.connections.learn_topic(&topic);
        Ok(topic)
    }
}

/// One change of the catalog.
#[derive(Clone, Debug)]
pub enum CatalogChange {
    /// A topic was created or altered.
    TopicSet(Topic),
    /// A topic was deleted.
    TopicDeleted(String),
    /// A partition has another leader. An empty topic is the catalog itself.
    LeaderChanged {
        /// The topic.
        topic: String,
        /// The partition's number.
        partition: u32,
        /// Its group.
        group: GroupId,
        /// Its leader now.
        leader: Option<Leader>,
    },
    /// A node joined or moved.
    NodeSet {
        /// The node.
        node: NodeId,
        /// Where it listens for clients.
        address: String,
    },
    /// The present state has been told; changes follow.
    Synced,
}

/// The catalog's changes, resumed after the last one seen when the connection breaks.
#[derive(Debug)]
pub struct CatalogWatch {
    client: Client,
    after: Revision,
    /// The present state has been told whole; before that, there is nothing to resume from but zero.
    synced: bool,
    stream: Option<(String, Streaming<wire::CatalogEvent>)>,
    backoff: Backoff,
}

impl CatalogWatch {
    /// The revision of the last change given out: where a later watch resumes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.after
    }

    /// Waits for the next change. Reconnects for as long as it takes.
    ///
    /// # Errors
    /// If the revision to resume from is too old: start again from zero.
    pub async fn next(&mut self) -> Result<(Revision, CatalogChange), ClientError> {
        loop {
            match self.next_on_this_stream().await {
                Ok(Some(change)) => return Ok(change),
                Ok(None) => {}
                Err(error) if error.is_passing() => {
                    let wait = self.backoff.next(self.client.shared.jitter.next());
                    tokio::time::sleep(wait).await;
                }
                Err(error) => return Err(error.of_nothing_sent()),
            }
        }
    }

    async fn next_on_this_stream(&mut self) -> Result<Option<(Revision, CatalogChange)>, ClientError> {
        let connections = &self.client.shared.connections;
        let (address, stream) = match &mut self.stream {
            Some(open) => open,
            closed => {
                let address = connections.any_server(None);
                let request = wire::WatchCatalogRequest { after_revision: self.after.0 };
                let call = |channel| async move { ClusterClient::new(channel).watch_catalog(request).await };
                let opened = connections.call(&address, call).await;
                let opened = opened.inspect_err(|error| connections.turn_from(&address, error))?;
                closed.insert((address, opened))
            }
        };
        let event = match stream.message().await {
            Ok(Some(event)) => event,
            ended => {
                let address = address.clone();
                self.stream = None;
                connections.next_turn(&address);
                return Err(match ended {
                    Err(status) => ClientError::from_status(&address, &status),
                    Ok(_) => ClientError::broken(&address, "the server ended it", Outcome::DidNotHappen),
                });
            }
        };
        self.backoff.reset();
        let revision = Revision(event.revision);
        let Some(change) = event.event.and_then(change_of) else { return Ok(None) };
        self.client.learn_change(&change);
        self.synced |= matches!(change, CatalogChange::Synced);
        if self.synced {
            self.after = self.after.max(revision);
        }
        Ok(Some((revision, change)))
    }
}

impl Client {
    fn learn_change(&self, change: &CatalogChange) {
        let connections = &self.shared.connections;
        match change {
            CatalogChange::TopicSet(topic) => connections.learn_topic(topic),
            CatalogChange::TopicDeleted(name) => connections.forget_topic(name),
            CatalogChange::LeaderChanged { topic, partition, leader: Some(leader), .. } => {
                connections.learn_leader(topic, *partition, leader);
            }
            CatalogChange::NodeSet { address, .. } => connections.learn_server(address),
            CatalogChange::LeaderChanged { .. } | CatalogChange::Synced => {}
        }
    }
}

fn change_of(event: wire::catalog_event::Event) -> Option<CatalogChange> {
    use wire::catalog_event::Event;
    Some(match event {
        Event::TopicSet(topic) => CatalogChange::TopicSet(Topic::from(topic)),
        Event::TopicDeleted(name) => CatalogChange::TopicDeleted(name),
        Event::LeaderChanged(changed) => CatalogChange::LeaderChanged {
            topic: changed.topic,
            partition: changed.partition,
            group: GroupId(changed.group),
            leader: changed.leader.as_ref().and_then(Leader::from_wire),
        },
        Event::NodeSet(node) => CatalogChange::NodeSet { node: NodeId(node.id), address: node.address },
        Event::Synced(_) => CatalogChange::Synced,
    })
}
