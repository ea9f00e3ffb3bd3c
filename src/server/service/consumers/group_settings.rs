//! Reads, validates and changes the settings of consumer and share groups. They are in the catalog, so any node serves them.

use super::ConsumerGroups;
use crate::service::queues::QueueStart;
use crate::service::{Cause, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_common::limits::CONSUMER_NAME_BYTES_MAX;
use balsa_common::telemetry::listed;
use balsa_state::catalog::{validate_topic_name, ConfigureGroup, GroupSettings, SettingType, GROUP_SETTINGS};
use std::sync::Arc;

impl ConsumerGroups<'_> {
    /// Checks the caller's permission and the group's name.
    ///
    /// # Errors
    /// `Denied`, or `Invalid` if no group can have that name.
    pub fn permit_group_settings(self, operation: Operation, group: &str) -> Result<(), ServiceError> {
        self.service.access().permit(operation, Kind::Group, group)?;
        if !(1..=CONSUMER_NAME_BYTES_MAX).contains(&group.len()) {
            let what = format!("the group name has {} bytes; 1 to {CONSUMER_NAME_BYTES_MAX} are allowed", group.len());
            return Err(Cause::Invalid(what).into());
        }
        Ok(())
    }

    /// A group's settings, including every acknowledged change.
    ///
    /// # Errors
    /// As for [`ConsumerGroups::permit_group_settings`], or if the cluster metadata has no majority.
    pub async fn group_settings(self, group: &str) -> Result<GroupSettings, ServiceError> {
        self.permit_group_settings(Operation::DescribeConfigs, group)?;
        Ok(self.service.newest_catalog().await?.group_settings(group))
    }

    /// The settings that are set on a group, as this node knows them. `None` if the caller may not see them.
    #[must_use]
    pub fn visible_settings(self, group: &str) -> Option<Vec<(&'static str, String)>> {
        let settings = self.router.catalog().group_settings(group);
        let values = GROUP_SETTINGS.into_iter().filter_map(|(name, _)| Some((name, settings.get(name)?.to_owned())));
        self.service.access().may(Operation::DescribeConfigs, Kind::Group, group).then(|| values.collect())
    }

    /// The names of the groups that have a setting.
    ///
    /// # Errors
    /// `Denied` without DescribeConfigs on the cluster, or if the cluster metadata has no majority.
    pub async fn configured_groups(self) -> Result<Vec<Arc<str>>, ServiceError> {
        self.service.access().permit_cluster(Operation::DescribeConfigs)?;
        Ok(self.service.newest_catalog().await?.configured_groups().cloned().collect())
    }

    /// Changes all the values or none. `None` restores a default, and the last value for a name wins.
    ///
    /// A caller that names the dead-letter topic, or has records copied there, needs Write on it. It becomes the setting's
    /// author, whose permissions are checked for each letter.
    ///
    /// # Errors
    /// As for [`ConsumerGroups::group_settings`]; `Invalid` for a bad setting; `Rejected` at the size
    /// limit; `Unknown` if it may have happened.
    pub async fn configure_group(
        self,
        group: &str,
        values: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), ServiceError> {
        self.permit_group_settings(Operation::AlterConfigs, group)?;
        let mut configure = parse(group, values).map_err(Cause::Invalid)?;
        let catalog = self.service.newest_catalog().await?;
        let what = format!("the settings of group {group:?}");
        let action = audit_text(&configure);
        sign(&mut configure, self.service.access().author());
        let after = catalog.group_settings_after(&configure);
        let after = after.map_err(|rejection| Cause::Rejected { what: what.clone(), rejection })?;
        after.check().map_err(Cause::Invalid)?;
        if let Some(topic) = after.dead_letter_topic().filter(|_| directs_dead_letters(&configure)) {
            self.service.access().permit(Operation::Write, Kind::Topic, topic)?;
        }
        if validate_only {
            return Ok(());
        }
        self.service.access().audited(action, self.service.change_catalog(&what, configure.change())).await
    }
}

fn directs_dead_letters(ConfigureGroup { values, .. }: &ConfigureGroup) -> bool {
    values.contains_key(GroupSettings::DEAD_LETTERS)
        || values.get(GroupSettings::COPY_RECORDS).is_some_and(|value| value.as_deref() == Some("true"))
}

fn sign(ConfigureGroup { values, .. }: &mut ConfigureGroup, author: Option<String>) {
    for (setting, hidden) in GroupSettings::AUTHORS {
        if let Some(is_set) = values.get(setting).map(Option::is_some) {
            values.insert(hidden.into(), author.as_deref().filter(|_| is_set).map(Arc::from));
        }
    }
}

fn audit_text(ConfigureGroup { group, values }: &ConfigureGroup) -> String {
    let values = values.iter().map(|(name, value)| format!("{name} = {}", value.as_deref().unwrap_or("default")));
    listed([format!("alter group {group}")].into_iter().chain(values))
}

fn parse(group: &str, values: &[(String, Option<String>)]) -> Result<ConfigureGroup, String> {
    let mut configure = ConfigureGroup { group: group.into(), values: Default::default() };
    for (name, value) in values {
        if name.starts_with("streams.") {
            return Err(format!("{name:.100} is not supported: Balsa has no streams groups"));
        }
        let value = match (SettingType::of(name), value) {
            (Some(kind), Some(value)) => Some(normalize(name, kind, value.trim())?),
            (Some(_), None) => None,
            // As for topics, deleting an unknown setting does nothing.
            (None, None) => continue,
            (None, Some(_)) => return Err(format!("there is no group setting \"{name:.100}\"")),
        };
        configure.values.insert(name.as_str().into(), value.map(Into::into));
    }
    Ok(configure)
}

/// The canonical form of a value, which also bounds its length.
fn normalize(name: &str, kind: SettingType, value: &str) -> Result<String, String> {
    let advice = match kind {
        SettingType::Number { min, max, .. } => match value.parse::<u32>() {
            Ok(number) if (min..=max).contains(&number) => return Ok(number.to_string()),
            _ => format!("a number from {min} to {max}"),
        },
        SettingType::Flag { .. } => match value.to_lowercase().parse::<bool>() {
            Ok(flag) => return Ok(flag.to_string()),
            Err(_) => "true or false".to_owned(),
        },
        SettingType::Start if QueueStart::parse(value).is_some() => return Ok(value.into()),
        SettingType::Start => "earliest, latest, or an ISO 8601 duration as in by_duration:P1DT2H30M".to_owned(),
        SettingType::Isolation if matches!(value, "read_committed" | "read_uncommitted") => return Ok(value.into()),
        SettingType::Isolation => "read_committed or read_uncommitted".to_owned(),
        SettingType::Topic if value.is_empty() => return Ok(String::new()),
        SettingType::Topic if value.starts_with("__") => "a topic whose name does not start with __".to_owned(),
        SettingType::Topic => {
            return validate_topic_name(value).map(|()| value.into()).map_err(|error| format!("{name}: {error}"))
        }
    };
    Err(format!("{name} cannot be \"{value:.100}\": use {advice}"))
}
