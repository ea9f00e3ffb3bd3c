//! Topic settings under Kafka's names, as Balsa's own API reads and changes them.

use super::{CleanupPolicy, Topics};
use crate::service::{Cause, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_client::NewTopic;
use balsa_common::ids::Revision;
#[cfg(not(madsim))]
use balsa_notation::units::plain_setting;
use balsa_state::catalog::{
    check_in_sync_min, listed_settings, ConfigureTopic, SettingsChange, TopicSettingType, TopicSettings,
    INHERITED_RETENTION, INITIAL_PARTITIONS_SETTING, IN_SYNC_MIN, TOPIC_SETTINGS,
};
use balsa_state::proposal::Proposal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A setting's name and new value. `None` restores the default.
pub type NamedSetting = (String, Option<String>);
/// The value of each setting, and the records that a topic keeps with them.
pub type SettingsInEffect = (BTreeMap<&'static str, String>, CleanupPolicy);

impl Topics<'_> {
    /// The settings that are set on a topic, as this node knows them. `None` if the caller may not see them.
    #[must_use]
    pub fn visible_settings(self, name: &str) -> Option<Vec<(&'static str, String)>> {
        if !self.service.access().may(Operation::DescribeConfigs, Kind::Topic, name) {
            return None;
        }
        let (catalog, kept) = (self.router.catalog(), self.kept_settings(name));
        let values = listed_settings(&kept).filter_map(|(setting, kind)| {
            let topic = catalog.topic(name)?;
            let (value, is_set) = kind.value(setting, topic.settings, topic.batch_bytes_max, &kept);
            // This list has always had an inherited retention too.
            let expires = matches!(kind, TopicSettingType::RetentionMs) && topic.settings.retention_ms.is_some();
            (is_set || expires).then_some((setting, value))
        });
        Some(values.collect())
    }

    /// The settings of a topic now, and after a change.
    ///
    /// # Errors
    /// If the caller may not see them, the change is invalid, or the cluster metadata has no majority.
    pub async fn preview_setting(
        self,
        name: &str,
        setting: NamedSetting,
    ) -> Result<[SettingsInEffect; 2], ServiceError> {
        self.service.access().permit(Operation::DescribeConfigs, Kind::Topic, name)?;
        let catalog = self.service.newest_catalog().await?;
        let topic = catalog.topic(name).ok_or_else(|| Cause::UnknownTopic(name.into()))?;
        let (mut change, kept) =
            (ConfigureTopic::default(), catalog.kept_settings(topic.id).cloned().unwrap_or_default());
        self.add_settings(&mut change, &[setting], topic.replication).await?;
        let inherited_ms = change.lengthen_default(&kept, catalog.default_retention_ms());
        change.resolve_origins(inherited_ms);
        Ok([ConfigureTopic::default(), change].map(|change| {
            let mut kept = BTreeMap::clone(&kept);
            kept.retain(|name, _| !change.kept.contains_key(name));
            kept.extend(change.kept.into_iter().filter_map(|(name, value)| Some((name, value?))));
            let (settings, limit) =
                (topic.settings.with(change.change), change.batch_bytes_max.unwrap_or(topic.batch_bytes_max));
            let values = TOPIC_SETTINGS.map(|(name, kind)| (name, kind.value(name, settings, limit, &kept).0));
            (BTreeMap::from(values), CleanupPolicy::of_settings(settings, &kept))
        }))
    }

    /// The settings and the command for a new topic.
    #[must_use]
    pub fn for_new_topic(
        self,
        new: &NewTopic,
        settings: TopicSettings,
        kept: BTreeMap<Arc<str>, Option<Arc<str>>>,
    ) -> (TopicSettings, ConfigureTopic) {
        let TopicSettings { retention_ms, retention_bytes, has_log_time } = settings;
        let change = SettingsChange {
            retention_ms: Some(retention_ms),
            retention_bytes: Some(retention_bytes),
            has_log_time: Some(has_log_time),
        };
        let inherited_ms = kept.get(INHERITED_RETENTION).and_then(|ms| ms.as_ref()?.parse().ok());
        let mut all =
            ConfigureTopic { change, batch_bytes_max: new.batch_bytes_max, kept, ..ConfigureTopic::default() };
        all.resolve_origins(inherited_ms);
        all.kept.retain(|_, value| value.is_some());
        (settings.with(all.change), ConfigureTopic { kept: all.kept, ..ConfigureTopic::default() })
    }

    /// Sets or removes a mark that clients can neither see nor set. The caller has checked the permission.
    pub(in crate::service) async fn set_hidden(
        self,
        name: &str,
        mark: &str,
        value: Option<Arc<str>>,
    ) -> Result<(), Cause> {
        let configure =
            ConfigureTopic { name: name.into(), kept: [(mark.into(), value)].into(), ..ConfigureTopic::default() };
        let change = Proposal { command: configure.encode(), read: |revision, _, _| Some(Revision(revision)) };
        self.service.change_catalog(&format!("topic {name:?}"), change).await
    }

    /// Notes a topic's number of partitions before the first ones are added, which inherit its fences.
    pub(super) async fn note_initial_partitions(self, name: &str, wanted: u32) -> Result<(), Cause> {
        let catalog = self.service.newest_catalog().await?;
        let Some(topic) = catalog.topic(name).filter(|topic| topic.groups.len() < wanted as usize) else {
            return Ok(());
        };
        if catalog.kept_settings(topic.id).is_some_and(|kept| kept.contains_key(INITIAL_PARTITIONS_SETTING)) {
            return Ok(());
        }
        self.set_hidden(name, INITIAL_PARTITIONS_SETTING, Some(topic.groups.len().to_string().into())).await
    }

    /// Validates settings for a topic with this replication factor, and adds them to a change. Durations and sizes may have
    /// units.
    pub(in crate::service) async fn add_settings(
        self,
        configure: &mut ConfigureTopic,
        settings: &[NamedSetting],
        replication: u32,
    ) -> Result<(), ServiceError> {
        if settings.is_empty() {
            return Ok(());
        }
        for (name, value) in settings {
            TopicSettingType::of(name).ok_or_else(|| Cause::Invalid(format!("there is no topic setting {name:?}")))?;
            #[cfg(not(madsim))]
            let value = value.as_deref().map(|value| plain_setting(name, value)).transpose().map_err(Cause::Invalid)?;
            configure.set(name, value.as_deref()).map_err(Cause::Invalid)?;
        }
        if let Some(Some(value)) = configure.kept.get(IN_SYNC_MIN) {
            check_in_sync_min(value, replication).map_err(Cause::Invalid)?;
        }
        Ok(())
    }
}
