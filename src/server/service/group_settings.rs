//! Reads, validates and changes the settings of consumer groups. They are in the catalog, so any node serves them.

use super::{Cause, Service, ServiceError};
use crate::common::access::{Kind, Operation};
use crate::common::limits::CONSUMER_NAME_BYTES_MAX;
use crate::common::telemetry::listed;
use crate::state::catalog::{ConfigureGroup, GroupSettings, SettingType, GROUP_SETTINGS, LEVEL_OF_SECTIONS};

impl Service {
    /// Checks the caller's permission and the group's name.
    ///
    /// # Errors
    /// `Denied`, or `Invalid` if no group can have that name.
    pub fn permit_group_settings(&self, operation: Operation, group: &str) -> Result<(), ServiceError> {
        self.permit(operation, Kind::Group, group)?;
        if !(1..=CONSUMER_NAME_BYTES_MAX).contains(&group.len()) {
            let what = format!("the group name has {} bytes; 1 to {CONSUMER_NAME_BYTES_MAX} are allowed", group.len());
            return Err(Cause::Invalid(what).into());
        }
        Ok(())
    }

    /// A group's settings, including every acknowledged change.
    ///
    /// # Errors
    /// As for [`Service::permit_group_settings`], or if the cluster metadata has no majority.
    pub async fn group_settings(&self, group: &str) -> Result<GroupSettings, ServiceError> {
        self.permit_group_settings(Operation::DescribeConfigs, group)?;
        Ok(self.newest_catalog().await?.group_settings(group))
    }

    /// Changes all the values or none. `None` restores a default, and the last value for a name wins.
    ///
    /// # Errors
    /// As for [`Service::group_settings`]; `Invalid` for a bad setting or below feature level 4; `Rejected` at the size
    /// limit; `Unknown` if it may have happened.
    pub async fn configure_group(
        &self,
        group: &str,
        values: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), ServiceError> {
        self.permit_group_settings(Operation::AlterConfigs, group)?;
        let configure = parse(group, values).map_err(Cause::Invalid)?;
        let catalog = self.newest_catalog().await?;
        if catalog.level() < LEVEL_OF_SECTIONS {
            let what = "group settings cannot be changed until all nodes run 0.4.0 or later (feature level 4)";
            return Err(Cause::Invalid(what.into()).into());
        }
        let what = format!("the settings of group {group:?}");
        let after = catalog.group_settings_after(&configure);
        after
            .map_err(|rejection| Cause::Rejected { what: what.clone(), rejection })?
            .check()
            .map_err(Cause::Invalid)?;
        if validate_only {
            return Ok(());
        }
        self.audited(audit_text(&configure), self.change_catalog(&what, configure.change())).await
    }
}

fn audit_text(ConfigureGroup { group, values }: &ConfigureGroup) -> String {
    let values = values.iter().map(|(name, value)| format!("{name} = {}", value.as_deref().unwrap_or("default")));
    listed([format!("alter group {group}")].into_iter().chain(values))
}

fn parse(group: &str, values: &[(String, Option<String>)]) -> Result<ConfigureGroup, String> {
    let mut configure = ConfigureGroup { group: group.into(), values: Default::default() };
    for (name, value) in values {
        if let Some((kind @ ("share" | "streams"), _)) = name.split_once('.') {
            return Err(format!("{name:.100} is not supported: Balsa has no {kind} groups"));
        }
        let value = match (GROUP_SETTINGS.iter().find(|known| known.0 == name.as_str()), value) {
            (Some((_, kind)), Some(value)) => Some(normalize(name, *kind, value.trim())?),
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
    };
    Err(format!("{name} cannot be \"{value:.100}\": use {advice}"))
}
