//! Compaction as an operator sees it: the settings of a topic, and the status of each partition.
//!
//! Kafka's `cleanup.policy` can suspend a stored retention. Balsa's own API has no such state: it shows only the
//! retention that applies, and derives the policy from that retention and from whether the topic is compacted.

use super::settings::NamedSetting;
use super::Topics;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_client::{CompactionSettings, NewTopic, Retention, Topic};
use balsa_common::ids::{GroupId, Offset};
use balsa_state::catalog::{
    self, Catalog, Cleanup, ConfigureTopic, KeptSettings, SettingsChange, TopicSettings, REPLICATION_DEFAULT,
};
use balsa_state::partition::Compaction;
use balsa_state::MachineView;
use std::sync::Arc;

/// What the leader knows of a partition's compaction.
pub struct CompactionReport {
    pub is_enabled: bool,
    pub start: Offset,
    pub tail: Offset,
    /// `None` before the first request or pass.
    pub state: Option<Arc<Compaction>>,
    /// Why the pass cannot continue.
    pub stuck: Option<String>,
    /// By the passes of this node.
    pub grown_bytes: u64,
}

/// A change of which records a topic keeps. Absent values stay as they are.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct CleanupChange {
    pub retention: Option<Retention>,
    pub compaction: CompactionSettings,
}

/// Which records a topic keeps.
#[derive(Clone, Copy, Default)]
pub struct CleanupPolicy {
    pub compacts: bool,
    /// Unlimited while the stored retention is suspended.
    pub retention: Retention,
    is_retention_suspended: bool,
    /// The retention's time is the cluster's default, which nobody chose for this topic.
    is_age_inherited: bool,
}

impl CleanupPolicy {
    pub(in crate::service) fn of(catalog: &Catalog, topic: &catalog::Topic) -> CleanupPolicy {
        let none = KeptSettings::new();
        CleanupPolicy::of_settings(topic.settings, catalog.kept_settings(topic.id).map_or(&none, |kept| &**kept))
    }

    pub(super) fn of_settings(settings: TopicSettings, kept: &KeptSettings) -> CleanupPolicy {
        let cleanup = Cleanup::of(kept);
        let stored = Retention::new(settings.retention_ms, settings.retention_bytes);
        let retention = if cleanup.deletes { stored } else { Retention::default() };
        let is_age_inherited = retention.age_ms.is_some()
            && retention.age_ms == catalog::inherited_retention_ms(kept)
            && !kept.contains_key("retention.ms");
        CleanupPolicy {
            compacts: cleanup.compacts,
            retention,
            is_retention_suspended: !cleanup.deletes,
            is_age_inherited,
        }
    }
}

/// A topic's compaction settings, with the defaults filled in.
pub(super) fn compaction_settings(catalog: &Catalog, topic: &catalog::Topic) -> CompactionSettings {
    let cleanup = catalog.cleanup(topic.id);
    let mut compaction = CompactionSettings::enabled(cleanup.compacts);
    compaction.tombstone_retention_ms = Some(cleanup.delete_retention_ms);
    compaction.lag_ms_min = Some(cleanup.lag_ms_min);
    compaction.lag_ms_max = Some(cleanup.lag_ms_max.unwrap_or(CompactionSettings::UNLIMITED_MS));
    compaction.dirty_ratio_min = Some(cleanup.dirty_ratio_min);
    compaction
}

impl CleanupChange {
    /// Translates the change into Kafka's settings.
    fn to_command(self, name: &str, before: CleanupPolicy) -> ConfigureTopic {
        let CleanupChange { mut retention, compaction } = self;
        if compaction.enabled == Some(true) && before.is_age_inherited {
            // A topic that is created with compaction inherits none either: it would delete the newest values.
            retention = retention.or(Some(Retention::new(None, before.retention.bytes)));
        }
        let compacts = compaction.enabled.unwrap_or(before.compacts);
        let deletes = !compacts || retention.unwrap_or(before.retention) != Retention::default();
        let is_plain = !before.compacts && !before.is_retention_suspended;
        let sets_policy = compaction.enabled.is_some() || (retention.is_some() && !is_plain);
        if sets_policy && deletes && before.is_retention_suspended {
            // The caller has never seen the stored retention, so it must not start deleting records.
            retention = retention.or(Some(Retention::default()));
        }
        let policy = match (compacts, deletes) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, _) => "delete",
        };
        let settings = [
            (Cleanup::POLICY, sets_policy.then(|| policy.to_owned())),
            (Cleanup::DELETE_RETENTION, compaction.tombstone_retention_ms.map(|ms| ms.to_string())),
            (Cleanup::LAG_MIN, compaction.lag_ms_min.map(|ms| ms.to_string())),
            (Cleanup::LAG_MAX, compaction.lag_ms_max.map(|ms| ms.to_string())),
            (Cleanup::DIRTY_RATIO, compaction.dirty_ratio_min.map(|ratio| ratio.to_string())),
        ];
        ConfigureTopic {
            name: name.into(),
            change: SettingsChange {
                retention_ms: retention.map(|retention| retention.age_ms),
                retention_bytes: retention.map(|retention| retention.bytes),
                has_log_time: None,
            },
            batch_bytes_max: None,
            kept: settings.into_iter().filter_map(|(name, value)| Some((name.into(), Some(value?.into())))).collect(),
        }
    }
}

/// Refuses a policy that would apply a suspended retention, which Balsa's API does not show, unless the change sets it.
fn check_suspended_retention(stored: TopicSettings, change: &ConfigureTopic) -> Result<(), Cause> {
    let Some(policy) = change.kept.get(Cleanup::POLICY) else { return Ok(()) };
    let deletes = policy.as_deref().is_none_or(|policy| catalog::list_items(policy).any(|item| item == "delete"));
    let limits = [
        ("retention.ms", stored.retention_ms, change.change.retention_ms),
        ("retention.bytes", stored.retention_bytes, change.change.retention_bytes),
    ];
    match limits.into_iter().find(|(_, stored, set)| deletes && stored.is_some() && set.is_none()) {
        Some((name, Some(limit), _)) => Err(Cause::Invalid(format!(
            "this cleanup.policy would start to delete records by the suspended {name}={limit}; set {name} in the same \
             request, or to -1 first"
        ))),
        _ => Ok(()),
    }
}

impl Topics<'_> {
    /// Creates a topic with its retention and compaction. `settings` override those.
    ///
    /// # Errors
    /// As for [`Topics::create_topic`], or if a setting is invalid.
    pub async fn create_with_cleanup(
        self,
        name: &str,
        new: &NewTopic,
        cleanup: CleanupChange,
        settings: &[NamedSetting],
        uses_default_retention: bool,
    ) -> Result<Topic, ServiceError> {
        self.service.access().permit_creation(name)?;
        let mut configure = cleanup.to_command(name, CleanupPolicy::default());
        // A limit on the size alone leaves the time to the default.
        configure.change.retention_ms = configure.change.retention_ms.filter(Option::is_some);
        self.add_settings(&mut configure, settings, new.replication.unwrap_or(REPLICATION_DEFAULT)).await?;
        if uses_default_retention {
            self.add_default_retention(name, &mut configure).await?;
        } else if configure.change.retention_ms.is_none()
            && configure.takes_default_retention()
            && self.default_retention_ms().is_some()
        {
            // A tool that copies only the settings that were set must not give the copy the default.
            configure.set("retention.ms", Some("-1")).map_err(Cause::Invalid)?;
        }
        let new = NewTopic { batch_bytes_max: configure.batch_bytes_max.or(new.batch_bytes_max), ..new.clone() };
        self.create_configured_topic(name, &new, TopicSettings::default().with(configure.change), configure.kept).await
    }

    /// Like [`Topics::alter_and_set_topic`], but also changes compaction and `settings`, atomically with the retention.
    ///
    /// # Errors
    /// As for that, or if a setting is invalid.
    pub async fn alter_with_cleanup(
        self,
        name: &str,
        partitions: Option<u32>,
        batch_bytes_max: Option<u32>,
        cleanup: CleanupChange,
        settings: &[NamedSetting],
    ) -> Result<Topic, ServiceError> {
        self.service.access().permit(Operation::Describe, Kind::Topic, name)?;
        self.service.access().permit(Operation::AlterConfigs, Kind::Topic, name)?;
        let catalog = self.service.newest_catalog().await?;
        let before = catalog.topic(name).map(|topic| CleanupPolicy::of(&catalog, topic)).unwrap_or_default();
        let mut configure = cleanup.to_command(name, before);
        // With new partitions, the first of the two commands has the limit.
        configure.batch_bytes_max = batch_bytes_max.filter(|_| partitions.is_none());
        let replication = catalog.topic(name).map_or(REPLICATION_DEFAULT, |topic| topic.replication);
        self.add_settings(&mut configure, settings, replication).await?;
        if let Some(topic) = catalog.topic(name).filter(|_| before.is_retention_suspended) {
            check_suspended_retention(topic.settings, &configure)?;
        }
        if configure.kept.is_empty() && settings.is_empty() {
            return self.alter_and_set_topic(name, partitions, batch_bytes_max, configure.change).await;
        }
        if partitions.is_some() {
            self.alter_topic(name, partitions, batch_bytes_max).await?;
        }
        match self.configure_topic(configure).await {
            Ok(()) => self.topic_for(Operation::Describe, name).await,
            Err(error) if partitions.is_some() && !error.may_have_happened() => {
                let reason = format!("the topic has its new partitions, but not its new settings: {error}");
                Err(Cause::Unknown { what: format!("topic {name:?}"), reason, missing: Vec::new() }.into())
            }
            Err(error) => Err(error),
        }
    }

    /// How far a partition is compacted.
    ///
    /// # Errors
    /// If this node does not lead it, or no majority answers.
    pub async fn compaction_report(self, target: &Target) -> Result<CompactionReport, ServiceError> {
        self.service.access().permit_at(Operation::Describe, target)?;
        let compacts = |catalog: Arc<Catalog>| catalog.cleanup(target.topic_id()).compacts;
        // Compaction may have been enabled through another node a moment ago.
        let is_enabled = compacts(self.router.catalog()) || compacts(self.service.newest_catalog().await?);
        let point = self.service.reads().agreed_tail(target).await?;
        let stuck =
            self.service.monitoring().raised(balsa_monitoring::problem::ProblemKind::CompactionStuck, target.group());
        let (state, stuck) = (self.compaction_of(target), stuck.map(|problem| problem.detail));
        let grown_bytes = self.compaction_growth(target.group());
        Ok(CompactionReport { is_enabled, start: point.start, tail: point.tail, state, stuck, grown_bytes })
    }

    /// How many offsets of the local replica have no record; `None` if it was never compacted. After a trim into a
    /// piece, the number is too low until the next pass.
    pub(in crate::service) fn gaps_in(self, raft_group: GroupId) -> Option<u64> {
        self.router.driver().look(raft_group, |view| {
            let MachineView::Partition(partition) = &view.machine else { return None };
            let compaction = partition.compaction.as_ref()?;
            Some(compaction.clean.0.saturating_sub(view.start.0).saturating_sub(compaction.records()))
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: Retention = Retention::new(None, None);
    const BRIEF: Retention = Retention::new(Some(5), None);
    const DELETE: CleanupPolicy =
        CleanupPolicy { compacts: false, retention: BRIEF, is_retention_suspended: false, is_age_inherited: false };
    const INHERITED: CleanupPolicy = CleanupPolicy { is_age_inherited: true, ..DELETE };
    const BOTH: CleanupPolicy = CleanupPolicy { compacts: true, ..DELETE };
    const COMPACT: CleanupPolicy =
        CleanupPolicy { compacts: true, retention: UNLIMITED, is_retention_suspended: true, ..DELETE };

    #[test]
    fn the_retention_that_applies_changes_exactly_when_the_caller_sets_it() {
        for (rule, before, enabled, retention, policy, retention_ms) in [
            ("a plain topic needs no policy", DELETE, None, Some(BRIEF), None, Some(Some(5))),
            ("enabling keeps a retention", DELETE, Some(true), None, Some("compact,delete"), None),
            ("enabling drops an inherited one", INHERITED, Some(true), None, Some("compact"), Some(None)),
            ("unless it is asked for", INHERITED, Some(true), Some(BRIEF), Some("compact,delete"), Some(Some(5))),
            ("disabling keeps a retention", BOTH, Some(false), None, Some("delete"), None),
            ("disabling drops a suspended one", COMPACT, Some(false), None, Some("delete"), Some(None)),
            ("enabling again leaves it suspended", COMPACT, Some(true), None, Some("compact"), None),
            ("other settings leave it suspended", COMPACT, None, None, None, None),
            ("a new retention applies", COMPACT, None, Some(BRIEF), Some("compact,delete"), Some(Some(5))),
            ("no retention, no `delete`", BOTH, None, Some(UNLIMITED), Some("compact"), Some(None)),
        ] {
            let compaction = enabled.map(CompactionSettings::enabled).unwrap_or_default();
            let command = CleanupChange { retention, compaction }.to_command("t", before);
            assert_eq!(command.kept.get("cleanup.policy").and_then(|value| value.as_deref()), policy, "{rule}");
            assert_eq!(command.change.retention_ms, retention_ms, "{rule}");
            assert_eq!(command.change.retention_bytes, retention_ms.map(|_| None), "{rule}");
        }
    }
}
