//! The cluster's topic defaults, and the nodes whose configuration files disagree with them.

use super::Topics;
use crate::service::{Cause, ServiceError};
use balsa_access::Operation;
use balsa_common::ids::NodeId;
use balsa_common::limits::TOPIC_PARTITIONS_MAX;
use balsa_common::telemetry::listed;
use balsa_monitoring::zones::single_replica_note;
use balsa_state::catalog::{
    validate_zone, CatalogCommand, ConfigureTopic, SetCopyLimit, SetDefaultRetention, SetLeaderZones, TopicDefaults,
    INHERITED_RETENTION,
};

/// With less, a move would seem to hang.
const COPY_LIMIT_MIN: u64 = 100_000;
/// What an operator knows the thing as.
const WHAT: &str = "the topic defaults";

impl Topics<'_> {
    /// What holds in the cluster; open where each node still goes by its own file.
    ///
    /// # Errors
    /// If no majority of the catalog's group answers.
    pub async fn topic_defaults(self) -> Result<TopicDefaults, ServiceError> {
        Ok(self.service.newest_catalog().await?.topic_defaults())
    }

    /// The same, as this node knows it.
    #[must_use]
    pub fn topic_defaults_known(self) -> TopicDefaults {
        self.router.catalog().topic_defaults()
    }

    /// Changes what holds in the cluster; what is left open stays.
    ///
    /// # Errors
    /// If a number is not allowed, or the cluster has not come to the level of this; `Unknown` if it may have happened.
    pub async fn set_topic_defaults(self, said: TopicDefaults) -> Result<TopicDefaults, ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        let partitions = said.partitions();
        if !(1..=TOPIC_PARTITIONS_MAX as u32).contains(&partitions) {
            let what = format!("topics cannot have {partitions} partitions; 1 to {TOPIC_PARTITIONS_MAX} are allowed");
            return Err(Cause::Invalid(what).into());
        }
        let change = CatalogCommand::SetDefaults { node: NodeId::default(), said }.change();
        self.service
            .access()
            .audited(format!("set {WHAT}: {}", defaults_text(said)), self.service.change_catalog(WHAT, change))
            .await?;
        Ok(self.topic_defaults_known())
    }

    /// The default retention time of new topics, as this node knows it.
    #[must_use]
    pub fn default_retention_ms(self) -> Option<u64> {
        self.router.catalog().default_retention_ms()
    }

    /// Prepares a change of the default retention time. Zero turns it off.
    ///
    /// # Errors
    /// `Denied`; `Invalid` if Kafka cannot represent it; or if the catalog has no majority.
    pub async fn check_default_retention(self, ms: u64) -> Result<SetDefaultRetention, ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        if i64::try_from(ms).is_err() {
            return Err(Cause::Invalid(format!("the retention is {ms} ms; at most {} are allowed", i64::MAX)).into());
        }
        self.service.newest_catalog().await?;
        Ok(SetDefaultRetention(ms))
    }

    /// Commits a change from [`Topics::check_default_retention`].
    ///
    /// # Errors
    /// `Denied`; `Unknown` if it may have happened.
    pub async fn set_default_retention(self, retention: SetDefaultRetention) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        let action = match retention.0 {
            0 => format!("set {WHAT}: retention_ms = none"),
            ms => format!("set {WHAT}: retention_ms = {ms}"),
        };
        self.service.access().audited(action, self.service.change_catalog(WHAT, retention.change())).await
    }

    /// The limit on copying replicas in bytes per second, as this node knows it.
    #[must_use]
    pub fn copy_limit(self) -> Option<u64> {
        self.router.catalog().copy_limit()
    }

    /// Prepares a change of that limit. Zero removes it.
    ///
    /// # Errors
    /// `Denied`; `Invalid` if it is too low; or if the catalog has no majority.
    pub async fn check_copy_limit(self, limit: u64) -> Result<SetCopyLimit, ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        if (1..COPY_LIMIT_MIN).contains(&limit) {
            let refusal = format!("the limit is {limit} bytes a second; the lowest is {COPY_LIMIT_MIN}");
            return Err(Cause::Invalid(refusal).into());
        }
        self.service.newest_catalog().await?;
        Ok(SetCopyLimit(limit))
    }

    /// Commits a change from [`Topics::check_copy_limit`].
    ///
    /// # Errors
    /// `Denied`; `Unknown` if it may have happened.
    pub async fn set_copy_limit(self, limit: SetCopyLimit) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        let action = format!("set {WHAT}: copy_bytes_per_second = {}", limit.0);
        self.service.access().audited(action, self.service.change_catalog(WHAT, limit.change())).await
    }

    /// Adds the default retention to the settings of a topic that is about to be created, if it applies.
    ///
    /// # Errors
    /// `Denied`, or if the catalog has no majority: an outdated default could delete records.
    pub async fn add_default_retention(self, name: &str, configure: &mut ConfigureTopic) -> Result<(), ServiceError> {
        self.service.access().permit_creation(name)?;
        if configure.takes_default_retention() {
            let catalog = self.service.newest_catalog().await?;
            configure.change.retention_ms.get_or_insert(catalog.default_retention_ms());
            if let Some(ms) = catalog.default_retention_ms() {
                configure.kept.insert(INHERITED_RETENTION.into(), Some(ms.to_string().into()));
            }
        }
        Ok(())
    }

    /// The zones in which leaders are preferred, as this node knows them.
    #[must_use]
    pub fn leader_zones(self) -> Vec<String> {
        self.router.catalog().zones().leader_zones().iter().map(ToString::to_string).collect()
    }

    /// Prepares a change of the leader zones. No names remove the preference.
    ///
    /// # Errors
    /// `Denied`; `Invalid` for a zone without nodes; or if the catalog has no majority.
    pub async fn check_leader_zones(self, names: &[String]) -> Result<SetLeaderZones, ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        names.iter().try_for_each(|name| validate_zone(name)).map_err(Cause::Invalid)?;
        let catalog = self.service.newest_catalog().await?;
        let change = SetLeaderZones(names.iter().map(|name| name.as_str().into()).collect());
        let known = catalog.zones().names();
        if let Some(zone) = change.0.iter().find(|zone| !known.contains(zone)) {
            return Err(Cause::Invalid(format!("no node is in zone {zone}; `balsa node list` shows the zones")).into());
        }
        Ok(change)
    }

    /// Commits a change from [`Topics::check_leader_zones`].
    ///
    /// # Errors
    /// `Denied`; `Unknown` if it may have happened.
    pub async fn set_leader_zones(self, zones: SetLeaderZones) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::AlterConfigs)?;
        let action = format!("set the leader zones to [{}]", listed(&zones.0));
        self.service.access().audited(action, self.service.change_catalog("the leader zones", zones.change())).await
    }

    /// What is worth knowing of the cluster, and no problem.
    #[must_use]
    pub fn notes(self) -> Vec<String> {
        let catalog = self.router.catalog();
        let overruled = catalog.overruled_defaults().map(|(node, says)| {
            let (text, command) = (defaults_text(says), command_for(says));
            format!(
                "ignoring {text} in the configuration of node {node}, because the cluster's topic defaults differ: \
                 remove it there, or apply it to the cluster with `{command}`"
            )
        });
        self.service
            .recovery()
            .unread_note()
            .into_iter()
            .chain(overruled)
            .chain(single_replica_note(&catalog))
            .collect()
    }
}

/// As in a node's file.
#[must_use]
pub fn defaults_text(said: TopicDefaults) -> String {
    let create = said.create_topics.map(|create| format!("create_topics = {create}"));
    let partitions = said.topic_partitions.map(|partitions| format!("topic_partitions = {partitions}"));
    create.into_iter().chain(partitions).collect::<Vec<String>>().join(", ")
}

/// The command that makes it so in the cluster.
#[must_use]
pub fn command_for(said: TopicDefaults) -> String {
    let create = said.create_topics.map(|create| format!(" --create-topics {create}")).unwrap_or_default();
    let partitions = said.topic_partitions.map(|partitions| format!(" --topic-partitions {partitions}"));
    format!("balsa topic defaults{create}{}", partitions.unwrap_or_default())
}
