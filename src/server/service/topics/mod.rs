//! Topics: they are created, listed, described, altered and deleted through the catalog's log.
//!
//! [`Topics`] owns the list of stuck compactions, and proposes to the catalog and to partitions. It calls these
//! capabilities: `access`, `archives`, `consumer_groups`, `reads`, `recovery`.

mod cleanup;
mod compaction;
mod defaults;
mod rules;
mod settings;
pub(super) mod timestamp_limits;
mod watch;

pub use cleanup::{CleanupChange, CleanupPolicy, CompactionReport};
pub use compaction::CompactionMarks;
pub use defaults::{command_for, defaults_text};

use super::error::at_most;
use super::{CatalogRead, Cause, Service, ServiceError};
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_client::{NewTopic, Partition, Topic};
use balsa_common::ids::{Revision, TopicId};
use balsa_common::limits::{REPLICAS_MAX, TOPIC_PARTITIONS_MAX};
use balsa_common::results::{CommandResult, MirrorRejection, Rejection};
use balsa_common::telemetry::listed;
use balsa_state::catalog::{
    self, batch_limit_in_effect, validate_topic_name, Catalog, CatalogCommand, CatalogPartition, Cleanup,
    ConfigureTopic, KeptSettings, SettingsChange, Tiering, TopicKind, TopicNameError, TopicSettings,
};
use balsa_state::partition::CompactionCommand;
use balsa_state::partition::PartitionCommand;
use balsa_state::proposal::Proposal;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a creation waits for the new partitions' leaders before it answers all the same.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Partitions that are told of new settings at a time.
const TOLD_AT_ONCE: usize = 64;
/// Kafka settings that can protect records from a trim or a compaction pass that is already under way.
const PROTECTING: [&str; 3] = [Cleanup::POLICY, Cleanup::DELETE_RETENTION, Cleanup::LAG_MIN];

/// Creates, describes, configures and deletes topics.
#[derive(Clone, Copy)]
pub struct Topics<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a TopicsState,
    /// Whether it may change a mirrored topic.
    is_mirror: bool,
}

const QUICK_LISTING_PARTITIONS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct TopicsState {
    compaction_growth: parking_lot::Mutex<std::collections::BTreeMap<balsa_common::ids::GroupId, u64>>,
    /// Held while a large listing waits for its turn.
    listing: tokio::sync::Mutex<()>,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn topics(&self) -> Topics<'_> {
        Topics { service: self, router: self.router(), state: &self.shared.topics, is_mirror: false }
    }
}

impl Topics<'_> {
    pub(super) fn for_mirror(self) -> Self {
        Topics { is_mirror: true, ..self }
    }

    /// A trim, a new partition or another cleanup policy would make a copy differ from its source.
    pub(super) fn check_not_mirrored(self, name: &str) -> Result<(), Cause> {
        let catalog = self.router.catalog();
        match !self.is_mirror && catalog.topic(name).is_some_and(|topic| catalog.is_mirrored(topic.id)) {
            true => {
                Err(Cause::Rejected { what: format!("topic {name:?}"), rejection: MirrorRejection::ReadOnly.into() })
            }
            false => Ok(()),
        }
    }

    /// Creates a topic. Answers once its partitions have leaders, or a moment later.
    ///
    /// # Errors
    /// If there is one of that name, or the name or a number is not allowed; `Unknown` if it may have happened.
    pub async fn create_topic(
        self,
        name: &str,
        new: &NewTopic,
        settings: TopicSettings,
    ) -> Result<Topic, ServiceError> {
        self.create_configured_topic(name, new, settings, BTreeMap::new()).await
    }

    /// The same with settings under Kafka's names, such as `cleanup.policy`.
    ///
    /// # Errors
    /// As for [`Topics::create_topic`] and [`Topics::check_cleanup`].
    pub async fn create_configured_topic(
        self,
        name: &str,
        new: &NewTopic,
        settings: TopicSettings,
        kept: BTreeMap<Arc<str>, Option<Arc<str>>>,
    ) -> Result<Topic, ServiceError> {
        self.service.access().permit_creation(name)?;
        let [partitions, replication, batch_bytes_max] =
            [new.partitions, new.replication, new.batch_bytes_max].map(Option::unwrap_or_default);
        validate_topic_name(name).map_err(|error| Cause::Invalid(error.to_string()))?;
        at_most("the number of partitions", partitions as usize, TOPIC_PARTITIONS_MAX)?;
        at_most("the number of replicas", replication as usize, REPLICAS_MAX)?;
        let (settings, configure) = self.for_new_topic(new, settings, kept);
        let topic = TopicId(self.service.new_uuid());
        let command = CatalogCommand::CreateTopic {
            topic,
            name: name.into(),
            partitions,
            replication,
            batch_bytes_max: batch_limit_in_effect(batch_bytes_max),
            settings,
        };
        let configure = ConfigureTopic { name: name.into(), ..configure };
        self.check_cleanup(&KeptSettings::new(), &configure).await?;
        self.check_rules(name, &KeptSettings::new(), settings, &configure.kept)?;
        let creation = if configure.kept.is_empty() { command.change() } else { configure.with_creation(&command) };
        self.change_topic(format!("create topic {name}"), name, self.router.placed(creation)).await.map_err(
            |cause| match conflict(&cause) {
                Some((wanted, nodes)) => Cause::TooFewNodes { topic: name.to_owned(), wanted, nodes },
                None => cause,
            },
        )?;
        self.wait_for_leaders(name).await;
        if rules::changes_rules(&configure.kept) {
            Box::pin(self.await_rules(name)).await;
        }
        Ok(self.known_topic(name)?)
    }

    /// All topics that the caller may describe, by name.
    ///
    /// # Errors
    /// If no majority of the catalog's group answers.
    pub async fn list_topics(self) -> Result<Vec<Topic>, ServiceError> {
        let newest = self.service.newest_catalog().await;
        // A listing of many partitions takes milliseconds. Other requests run between any two, also during a storm of them.
        if self.router.catalog().partition_count() > QUICK_LISTING_PARTITIONS_MAX {
            let _turn = self.state.listing.lock().await;
            tokio::task::yield_now().await;
        }
        newest?;
        Ok(self.topics_known())
    }

    /// The same as this node knows them. It may lag behind.
    #[must_use]
    pub fn topics_known(self) -> Vec<Topic> {
        let catalog = self.router.catalog();
        let topics =
            catalog.topics().filter(|topic| self.service.access().may(Operation::Describe, Kind::Topic, &topic.name));
        topics.map(|topic| self.to_client_topic(&catalog, topic)).collect()
    }

    /// One topic, for a caller that has this right on it.
    ///
    /// # Errors
    /// If there is none of that name, or no majority of the catalog's group can tell.
    pub async fn topic_for(self, operation: Operation, name: &str) -> Result<Topic, ServiceError> {
        match operation {
            Operation::Create => self.service.access().permit_creation(name)?,
            _ => self.service.access().permit(operation, Kind::Topic, name)?,
        }
        self.find_topic(name).await
    }

    async fn find_topic(self, name: &str) -> Result<Topic, ServiceError> {
        check_length(name)?;
        self.service.look_up(&CatalogRead::default(), || self.known_topic(name)).await
    }

    /// Adds partitions to a topic, or changes its largest batch.
    ///
    /// # Errors
    /// If there is no such topic, it has more partitions already, or a number is not allowed; `Unknown` if it may have
    /// happened.
    pub async fn alter_topic(
        self,
        name: &str,
        partitions: Option<u32>,
        batch_bytes_max: Option<u32>,
    ) -> Result<Topic, ServiceError> {
        let needed = [partitions.and(Some(Operation::Alter)), batch_bytes_max.and(Some(Operation::AlterConfigs))];
        needed
            .into_iter()
            .flatten()
            .try_for_each(|operation| self.service.access().permit(operation, Kind::Topic, name))?;
        check_length(name)?;
        at_most("the number of partitions", partitions.unwrap_or(0) as usize, TOPIC_PARTITIONS_MAX)?;
        let batch_bytes_max = batch_bytes_max.map(batch_limit_in_effect);
        if partitions.is_none() && batch_bytes_max.is_none() {
            let what = "nothing to alter: specify a number of partitions or a maximum batch size";
            return Err(Cause::Invalid(what.into()).into());
        }
        self.check_not_mirrored(name)?;
        if let Some(count) = partitions {
            // The source of a copy may have grown before it got its index.
            if !self.is_mirror {
                Box::pin(self.check_not_indexed(name, count)).await?;
            }
            Box::pin(self.note_initial_partitions(name, count)).await?;
        }
        let added = match partitions {
            Some(count) => Box::pin(self.service.consumer_groups().before_adding(name, count)).await?,
            None => None,
        };
        let command = CatalogCommand::AlterTopic { name: name.into(), partitions, batch_bytes_max };
        let action = alteration(
            name,
            [
                ("partitions", partitions.map(|count| count.to_string())),
                ("batch_bytes_max", batch_bytes_max.map(|bytes| bytes.to_string())),
            ],
        );
        let change = if partitions.is_some() { self.router.placed(command.change()) } else { command.change() };
        self.change_topic(action, name, change).await.map_err(|cause| match conflict(&cause) {
            // New partitions need a node for each replica.
            Some((wanted, nodes)) if wanted > nodes => Cause::TooFewNodes { topic: name.to_owned(), wanted, nodes },
            Some((wanted, present)) => Cause::FewerPartitions { topic: name.to_owned(), wanted, present },
            None => cause,
        })?;
        if let Some(added) = added {
            Box::pin(self.service.consumer_groups().after_adding(name, added)).await;
        }
        self.wait_for_leaders(name).await;
        if partitions.is_some() && rules::has_rules(&self.kept_settings(name)) {
            Box::pin(self.await_rules(name)).await;
        }
        Ok(self.known_topic(name)?)
    }

    /// Changes settings of a topic. What keeps more holds from the answer on: its partitions were told.
    ///
    /// # Errors
    /// If there is no such topic; `Unknown` if it may have happened, or partitions could not be told, which it names.
    pub async fn set_topic(self, name: &str, change: SettingsChange) -> Result<(), ServiceError> {
        self.service.access().permit(Operation::AlterConfigs, Kind::Topic, name)?;
        check_length(name)?;
        self.change_settings(
            name,
            change,
            &BTreeMap::new(),
            CatalogCommand::SetTopic { name: name.into(), change }.change(),
        )
        .await
    }

    /// [`Topics::alter_topic`], if it has something to do, and then [`Topics::set_topic`]. The first can be refused for its
    /// numbers; then the settings stay, and no record goes by them.
    ///
    /// # Errors
    /// As for those two; `Unknown` if only the first was done.
    pub(crate) async fn alter_and_set_topic(
        self,
        name: &str,
        partitions: Option<u32>,
        batch_bytes_max: Option<u32>,
        change: SettingsChange,
    ) -> Result<Topic, ServiceError> {
        self.service.access().permit(Operation::Describe, Kind::Topic, name)?;
        self.service.access().permit(Operation::AlterConfigs, Kind::Topic, name)?;
        let alters = partitions.or(batch_bytes_max).is_some();
        if alters {
            self.alter_topic(name, partitions, batch_bytes_max).await?;
        }
        match self.set_topic(name, change).await {
            Ok(()) => Ok(self.known_topic(name)?),
            Err(error) if alters && !error.may_have_happened() => {
                let reason = format!("the topic was altered, but its retention was not: {error}; repeat the change");
                Err(Cause::Unknown { what: format!("topic {name:?}"), reason, missing: Vec::new() }.into())
            }
            Err(error) => Err(error),
        }
    }

    /// Carries out a command that changes a topic's settings among others.
    async fn change_settings(
        self,
        name: &str,
        change: SettingsChange,
        kept: &BTreeMap<Arc<str>, Option<Arc<str>>>,
        proposal: Proposal<Revision>,
    ) -> Result<(), ServiceError> {
        let settings = |catalog: &Catalog| catalog.topic(name).map(|topic| topic.settings);
        let newest = self.service.newest_catalog().await?;
        // Where a copy stores its records is its own matter.
        if change != SettingsChange::default() || kept.is_empty() || !kept.keys().all(|name| Tiering::is_setting(name))
        {
            self.check_not_mirrored(name)?;
        }
        let before = settings(&newest);
        self.check_rules(name, &self.kept_settings(name), before.unwrap_or_default().with(change), kept)?;
        let text = |bound: Option<u64>| bound.map_or("none".into(), |bound| bound.to_string());
        let values =
            [("retention_ms", change.retention_ms.map(text)), ("retention_bytes", change.retention_bytes.map(text))];
        let values = values
            .into_iter()
            .chain(PROTECTING.map(|name| (name, kept.get(name).cloned().flatten().map(|value| value.to_string()))));
        let action = alteration(name, values);
        // The partitions learn the old type first, so that no reader applies the new one to stored records.
        let was_log_time = before.is_some_and(|before| before.has_log_time);
        let switches = change.has_log_time == Some(!was_log_time);
        let set_type = |as_of, has_log_time| PartitionCommand::SetTimestampType { as_of, was_log_time, has_log_time };
        if switches {
            if let Some(first) =
                self.tell_partitions(&newest, name, set_type(Revision::ZERO, was_log_time)).await.first()
            {
                return Err(self.service.no_leader(format!("{name}/{}", first.number), first.group).into());
            }
        }
        self.change_topic(action, name, proposal).await?;
        let catalog = self.router.catalog();
        let has_retention = change.retention_ms.is_some() || change.retention_bytes.is_some();
        let keeps_less = before.zip(settings(&catalog)).is_some_and(|(before, now)| now.keeps_less_than(&before));
        // Also if the value is unchanged: the caller may be repeating a change that some partitions missed.
        let protects = PROTECTING.iter().any(|setting| kept.contains_key(*setting));
        if (has_retention && !keeps_less) || protects {
            self.hold_settings(&catalog, name).await?;
        }
        if rules::changes_rules(kept) {
            Box::pin(self.tell_changed_rules(name)).await?;
        }
        if let Some(now) = settings(&catalog).filter(|_| switches) {
            let command = set_type(catalog.revision(), now.has_log_time);
            let consequence = "will use the previous timestamp type until they have a leader";
            self.tell_changed(&catalog, name, command, |untold| format!("{consequence}: {untold}")).await?;
        }
        Ok(())
    }

    /// Tells a topic's partitions that older settings don't count any more. A leader may be about to let go what was to go
    /// by those.
    async fn hold_settings(self, catalog: &Catalog, name: &str) -> Result<(), Cause> {
        let consequence = |untold| {
            format!(
                "may still delete records under the old retention: {untold}; repeat the change once they have a leader"
            )
        };
        let command = PartitionCommand::Compaction(CompactionCommand::Pause { as_of: catalog.revision() });
        self.tell_changed(catalog, name, command, consequence).await
    }

    /// The catalog has changed, so a partition that misses the command makes the outcome unknown.
    async fn tell_changed(
        self,
        catalog: &Catalog,
        name: &str,
        command: PartitionCommand,
        consequence: impl FnOnce(String) -> String,
    ) -> Result<(), Cause> {
        let untold = self.tell_partitions(catalog, name, command).await;
        let Some(first) = untold.first() else { return Ok(()) };
        let consequence = consequence(listed(untold.iter().map(|partition| partition.number)));
        let reason =
            format!("the new settings are saved, but these partitions could not be notified and {consequence}");
        Err(Cause::Unknown { what: format!("topic {name:?}"), reason, missing: self.router.missing(first.group) })
    }

    /// Proposes a command in all partitions of a topic. Returns those that did not accept it.
    async fn tell_partitions(
        self,
        catalog: &Catalog,
        name: &str,
        command: PartitionCommand,
    ) -> Vec<Arc<CatalogPartition>> {
        let (Some(topic), command) = (catalog.topic(name), command.encode()) else { return Vec::new() };
        let tell = |partition: &Arc<CatalogPartition>| {
            let (partition, told) = (partition.clone(), self.router.propose(partition.group, command.clone()));
            async move { (!told.await.is_ok_and(|it| matches!(it.result, CommandResult::Done { .. }))).then_some(partition) }
        };
        let partitions: Vec<Arc<CatalogPartition>> = catalog.partitions_of(topic).cloned().collect();
        let mut untold = Vec::new();
        for some in partitions.chunks(TOLD_AT_ONCE) {
            untold.extend(join_all(some.iter().map(tell)).await.into_iter().flatten());
        }
        untold
    }

    /// Changes settings of a topic, all of them or none.
    ///
    /// # Errors
    /// As for [`Topics::set_topic`].
    pub async fn configure_topic(self, mut configure: ConfigureTopic) -> Result<(), ServiceError> {
        self.service.access().permit(Operation::AlterConfigs, Kind::Topic, &configure.name)?;
        let name = configure.name.clone();
        check_length(&name)?;
        configure.batch_bytes_max = configure.batch_bytes_max.map(batch_limit_in_effect);
        self.check_cleanup(&self.kept_settings(&name), &configure).await?;
        let newest = self.service.newest_catalog().await?;
        let inherited_ms = configure.lengthen_default(&self.kept_settings(&name), newest.default_retention_ms());
        configure.resolve_origins(inherited_ms);
        self.name_index(&newest, &mut configure);
        self.change_settings(&name, configure.change, &configure.kept, configure.change()).await
    }

    /// A topic's settings under Kafka's names, as this node knows them.
    #[must_use]
    pub fn kept_settings(self, name: &str) -> Arc<KeptSettings> {
        let catalog = self.router.catalog();
        let kept = catalog.topic(name).and_then(|topic| catalog.kept_settings(topic.id).cloned());
        kept.unwrap_or_default()
    }

    /// The name of the topic with that id, as this node knows it.
    #[must_use]
    pub fn topic_named(self, id: [u8; 16]) -> Option<String> {
        self.topic_with_id_known(id).filter(|name| self.service.access().may(Operation::Describe, Kind::Topic, name))
    }

    /// The name of the topic with that id, whatever the caller may do with it.
    ///
    /// # Errors
    /// If there is none, or no majority of the catalog's group can tell.
    pub async fn topic_with_id(self, read: &CatalogRead, id: [u8; 16]) -> Result<String, ServiceError> {
        let unknown = || Cause::UnknownTopic(uuid::Uuid::from_bytes(id).to_string());
        self.service.look_up(read, || self.topic_with_id_known(id).ok_or_else(unknown)).await
    }

    /// The same as this node knows it.
    #[must_use]
    pub fn topic_with_id_known(self, id: [u8; 16]) -> Option<String> {
        self.router.catalog().topic_by_id(TopicId(id)).map(|topic| topic.name.to_string())
    }

    /// The id of a topic, as this node knows it.
    #[must_use]
    pub fn id_of_topic(self, name: &str) -> Option<[u8; 16]> {
        self.router.catalog().topic(name).map(|topic| topic.id.0)
    }

    /// The settings of a topic, as this node knows them.
    #[must_use]
    pub fn settings_of(self, name: &str) -> Option<TopicSettings> {
        self.router.catalog().topic(name).map(|topic| topic.settings)
    }

    /// Deletes a topic and all its records; one that is not a user's only if that is forced.
    ///
    /// # Errors
    /// If there is no such topic; `Unknown` if it may have happened.
    pub async fn delete_topic(self, name: &str, force: bool) -> Result<(), ServiceError> {
        match TopicKind::of(name) {
            TopicKind::Records => self.service.access().permit(Operation::Delete, Kind::Topic, name)?,
            TopicKind::Keys | TopicKind::Consumers | TopicKind::Schemas => {
                self.service.access().permit_administration(Operation::Alter)?
            }
        }
        check_length(name)?;
        let goes = match TopicKind::of(name) {
            TopicKind::Keys => "all keys, leases and locks",
            TopicKind::Consumers => "all consumer groups and their committed offsets",
            TopicKind::Schemas => "all schemas, without which their records cannot be decoded",
            TopicKind::Records => "",
        };
        if !goes.is_empty() && !force {
            return Err(Cause::Invalid(format!("deleting {name} deletes {goes}; confirm with --force")).into());
        }
        let delete = CatalogCommand::DeleteTopic { name: name.into() }.change();
        Ok(self.change_topic(format!("delete topic {name}"), name, delete).await?)
    }

    /// Changes a topic, and waits until this node knows it.
    async fn change_topic(self, action: String, name: &str, change: Proposal<Revision>) -> Result<(), Cause> {
        let changed = self
            .service
            .access()
            .audited(action, self.service.change_catalog(&format!("topic {name:?}"), change))
            .await;
        changed.map_err(|error| match error.cause {
            Cause::Rejected { rejection: Rejection::Exists, .. } => Cause::TopicExists(name.to_owned()),
            Cause::Rejected { rejection: Rejection::NotFound, .. } => Cause::UnknownTopic(name.to_owned()),
            cause => cause,
        })
    }

    /// Waits until every partition of a topic has a leader, so that the first append finds one.
    async fn wait_for_leaders(self, name: &str) {
        let is_led = |catalog: &Catalog| {
            catalog.topic(name).is_none_or(|topic| catalog.partitions_of(topic).all(|it| it.leader.is_some()))
        };
        self.router.catalog_when(LEADERS_TIMEOUT, is_led).await;
    }

    fn known_topic(self, name: &str) -> Result<Topic, Cause> {
        let catalog = self.router.catalog();
        let topic = catalog.topic(name).ok_or_else(|| Cause::UnknownTopic(name.to_owned()))?;
        Ok(self.to_client_topic(&catalog, topic))
    }

    /// A topic of the catalog, with the leaders that this node knows of.
    fn to_client_topic(self, catalog: &Catalog, topic: &catalog::Topic) -> Topic {
        let partitions = catalog.partitions_of(topic).map(|partition| Partition {
            partition: partition.number,
            group: partition.group,
            replicas: partition.members.nodes(),
            leader: self.service.leader_of(partition.group),
        });
        let mut described = Topic::new(
            topic.name.to_string(),
            uuid::Uuid::from_bytes(topic.id.0).to_string(),
            partitions.collect(),
            topic.batch_bytes_max,
            topic.created,
            topic.replication,
        );
        described.retention = CleanupPolicy::of(catalog, topic).retention;
        described.compaction = cleanup::compaction_settings(catalog, topic);
        described.index = catalog.rules(topic, 0).index.map(|index| index.partitioner);
        described
    }
}

/// A name of another topic's length is looked for, and not found, whatever it holds; a longer one goes no further.
fn check_length(name: &str) -> Result<(), Cause> {
    match validate_topic_name(name) {
        Err(error @ TopicNameError::TooLong { .. }) => Err(Cause::Invalid(error.to_string())),
        _ => Ok(()),
    }
}

/// The two numbers that the catalog refused to bring together.
fn conflict(cause: &Cause) -> Option<(u64, u64)> {
    match cause {
        Cause::Rejected { rejection: Rejection::Conflict { wanted, actual }, .. } => Some((*wanted, *actual)),
        _ => None,
    }
}

/// A change of a topic, for the audit.
fn alteration(name: &str, values: impl IntoIterator<Item = (&'static str, Option<String>)>) -> String {
    let values = values.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", value?)));
    listed([format!("alter topic {name}")].into_iter().chain(values))
}
