//! Topic and group configuration under Kafka's names.
//!
//! The tables of settings are `TOPIC_SETTINGS` and `GROUP_SETTINGS`. This module maps their types to Kafka's codes.

use super::connection::{End, Header};
use super::errors::{self, to_fields, to_refusal, to_refusal_of_topic, Refusal};
use super::messages::*;
use super::node_configs::broker_name;
use super::Handlers;
use balsa_access::Operation;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, KEPT_SETTINGS_BYTES_MAX};
use balsa_server::service::{Cause, ServiceError};
use balsa_state::catalog::{
    check_in_sync_min, inherited_retention_ms, list_items, listed_settings, why_ignored, ConfigureTopic, KeptSettings,
    KeptType, SettingType, TopicSettingType, TopicSettings, BATCH_LIMIT_NOTE, GROUP_SETTINGS, IN_SYNC_MIN,
};
use std::collections::BTreeSet;

const OF_TOPIC: i8 = 2;
const OF_BROKER: i8 = 4;
const OF_GROUP: i8 = 32;
/// Balsa's mirror describes this to make a node catch up with the cluster metadata. Without a majority, it times out.
pub const MAJORITY_RESOURCE: (i8, &str) = (OF_BROKER, "majority");

/// Where a value comes from.
const SET: i8 = 1;
const CLUSTER_DEFAULT: i8 = 3;
const DEFAULT: i8 = 5;
const SET_ON_GROUP: i8 = 8;

/// Kinds of values.
pub(super) const BOOL: i8 = 1;
pub(super) const TEXT: i8 = 2;
pub(super) const INT: i8 = 3;
pub(super) const SHORT: i8 = 4;
pub(super) const LONG: i8 = 5;
const DOUBLE: i8 = 6;
pub(super) const LIST: i8 = 7;

/// What can be done to a setting.
const OP_SET: i8 = 0;
const OP_DELETE: i8 = 1;
const OP_APPEND: i8 = 2;
const OP_SUBTRACT: i8 = 3;

const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// Adds a setting to a change; without a value it goes back to its default.
pub fn change_of(name: &str, value: Option<&str>, configure: &mut ConfigureTopic) -> Result<(), Refusal> {
    configure.set(name, value).map_err(|why| (errors::INVALID_CONFIG, why))
}

/// The value of a list after items are appended or subtracted.
fn edited_list(present: &KeptSettings, name: &str, operation: i8, items: &str) -> Result<String, Refusal> {
    let (Some(TopicSettingType::Kept(KeptType::List { default })), OP_APPEND | OP_SUBTRACT) =
        (TopicSettingType::of(name), operation)
    else {
        return Err((errors::INVALID_CONFIG, format!("cannot append to or subtract from {name}: it is not a list")));
    };
    if items.len() > KEPT_SETTINGS_BYTES_MAX {
        let text =
            format!("the items for {name} are {} bytes; at most {KEPT_SETTINGS_BYTES_MAX} are allowed", items.len());
        return Err((errors::INVALID_CONFIG, text));
    }
    let mut list = Vec::from_iter(list_items(present.get(name).map_or(default, |value| value)));
    if operation == OP_SUBTRACT {
        let removed = BTreeSet::from_iter(list_items(items));
        list.retain(|listed| !removed.contains(listed));
    } else {
        let mut listed = BTreeSet::from_iter(list.iter().copied());
        list.extend(list_items(items).filter(|item| listed.insert(*item)));
    }
    Ok(list.join(","))
}

async fn to_change(present: &KeptSettings, operations: &[ConfigOperation]) -> Result<ConfigureTopic, Refusal> {
    let mut change = ConfigureTopic::default();
    for one in operations {
        match one.config_operation {
            OP_SET => change_of(&one.name, one.value.as_deref(), &mut change)?,
            OP_DELETE => change_of(&one.name, None, &mut change)?,
            operation => {
                // However short the operation is, it copies the whole list.
                tokio::task::yield_now().await;
                let list = edited_list(present, &one.name, operation, one.value.as_deref().unwrap_or_default())?;
                change_of(&one.name, Some(&list), &mut change)?;
            }
        }
    }
    Ok(change)
}

pub(super) fn type_code(kind: TopicSettingType) -> i8 {
    use TopicSettingType::{BatchBytes, Kept, RetentionBytes, RetentionMs, TimestampType};
    match kind {
        Kept(KeptType::Flag { .. }) => BOOL,
        BatchBytes | Kept(KeptType::Int { .. }) => INT,
        RetentionMs | RetentionBytes | Kept(KeptType::Long { .. }) => LONG,
        Kept(KeptType::Double { .. }) => DOUBLE,
        TimestampType | Kept(KeptType::Text { .. }) => TEXT,
        Kept(KeptType::List { .. }) => LIST,
    }
}

/// Each has its default as a synonym, under the broker's name for it.
pub(super) fn topic_configs(
    settings: TopicSettings,
    batch_bytes_max: u32,
    kept: &KeptSettings,
) -> Vec<DescribedConfig> {
    let defaults = TopicSettings { retention_ms: inherited_retention_ms(kept), ..TopicSettings::default() };
    let configs = listed_settings(kept).map(|(name, kind)| {
        let (value, is_set) = kind.value(name, settings, batch_bytes_max, kept);
        let (default, is_of_cluster) = kind.value(name, defaults, BATCH_BYTES_DEFAULT as u32, &KeptSettings::new());
        let source = if is_of_cluster { CLUSTER_DEFAULT } else { DEFAULT };
        let synonyms =
            Vec::from_iter(broker_name(name).map(|name| ConfigSynonym { name, value: Some(default), source }));
        DescribedConfig {
            synonyms,
            config_source: if is_set { SET } else { source },
            ..set(name, value, type_code(kind), is_set)
        }
    });
    configs.collect()
}

impl Handlers {
    pub(super) async fn describe_configs(
        &self,
        header: &Header,
        request: DescribeConfigsRequest,
    ) -> Result<DescribeConfigsResponse, End> {
        let mut results = Vec::new();
        for DescribeConfigsResource { resource_type, resource_name, configuration_keys } in request.resources {
            let is_wanted = |config: &DescribedConfig| {
                configuration_keys.as_ref().is_none_or(|keys| keys.is_empty() || keys.contains(&config.name))
            };
            let mut found = match resource_type {
                OF_TOPIC => self.configs_of(&resource_name).await.map_err(|it| to_refusal_of_topic(&resource_name, it)),
                OF_GROUP => self.configs_of_group(&resource_name).await.map_err(to_refusal),
                _ if (resource_type, &*resource_name) == MAJORITY_RESOURCE => {
                    let confirmed = self.service.mirrors().confirm_catalog().await;
                    confirmed.map(|()| Vec::new()).map_err(|error| (errors::REQUEST_TIMED_OUT, error.to_string()))
                }
                OF_BROKER => self.configs_of_node(&resource_name).map_err(to_refusal),
                _ => Err((errors::INVALID_REQUEST, "only topics, groups and nodes have a configuration".into())),
            };
            let mut configs = Vec::from_iter(found.iter_mut().flat_map(std::mem::take).filter(is_wanted));
            for config in &mut configs {
                let own = ConfigSynonym {
                    name: config.name.clone(),
                    value: config.value.clone(),
                    source: config.config_source,
                };
                config.documentation = match &*config.name {
                    "max.message.bytes" => Some(format!("In Balsa, {BATCH_LIMIT_NOTE}.")),
                    name => why_ignored(name).map(|why| format!("No effect in Balsa: {why}.")),
                };
                if !request.include_synonyms {
                    config.synonyms.clear();
                } else if resource_type == OF_BROKER || matches!(own.source, SET | SET_ON_GROUP) {
                    config.synonyms.insert(0, own);
                }
            }
            let (error_code, error_message) = to_fields(found.map(drop));
            let described = DescribedConfigs { error_code, error_message, resource_type, resource_name, configs };
            results.push(self.counted(header, described)?);
        }
        Ok(DescribeConfigsResponse { results, throttle_time_ms: 0 })
    }

    async fn configs_of(&self, topic: &str) -> Result<Vec<DescribedConfig>, ServiceError> {
        let known = self.service.topics().topic_for(Operation::DescribeConfigs, topic).await?;
        let settings = self.service.topics().settings_of(topic).unwrap_or_default();
        Ok(topic_configs(settings, known.batch_bytes_max, &self.service.topics().kept_settings(topic)))
    }

    async fn configs_of_group(&self, group: &str) -> Result<Vec<DescribedConfig>, ServiceError> {
        let settings = self.service.consumer_groups().group_settings(group).await?;
        let has_safe_defaults = self.service.queues().has_safe_defaults(group).await;
        let configs = GROUP_SETTINGS.map(|(name, kind)| {
            let code = match kind {
                SettingType::Number { .. } => INT,
                SettingType::Flag { .. } => BOOL,
                SettingType::Start | SettingType::Isolation | SettingType::Topic => TEXT,
            };
            let default = set(name, kind.default_text(has_safe_defaults), code, false);
            match settings.get(name) {
                Some(value) => DescribedConfig { value: Some(value.into()), config_source: SET_ON_GROUP, ..default },
                None => default,
            }
        });
        Ok(configs.into())
    }

    pub(super) async fn alter_configs(&self, _: &Header, request: AlterConfigsRequest) -> AlterConfigsResponse {
        let mut responses = Vec::new();
        for AlterConfigsResource { resource_type, resource_name, configs } in request.resources {
            // What is not named goes back to its default.
            if resource_type == OF_GROUP {
                let mut values = Vec::from(GROUP_SETTINGS.map(|(name, _)| (name.to_owned(), None::<String>)));
                values.extend(configs.into_iter().map(|one| (one.name, one.value)));
                let altered = self.alter_group(&resource_name, Ok(values), request.validate_only).await;
                responses.push(to_response(altered, resource_type, resource_name));
                continue;
            }
            let mut change = ConfigureTopic::restoring_defaults();
            let read = configs.iter().try_for_each(|one| change_of(&one.name, one.value.as_deref(), &mut change));
            let altered = self.alter((resource_type, &resource_name), read.map(|()| change), request.validate_only);
            responses.push(to_response(altered.await, resource_type, resource_name));
        }
        AlterConfigsResponse { responses, throttle_time_ms: 0 }
    }

    pub(super) async fn incremental_alter_configs(
        &self,
        _: &Header,
        request: IncrementalAlterConfigsRequest,
    ) -> AlterConfigsResponse {
        let mut responses = Vec::new();
        for IncrementalResource { resource_type, resource_name, configs } in request.resources {
            if resource_type == OF_GROUP {
                let values = configs.into_iter().map(to_group_value).collect();
                let altered = self.alter_group(&resource_name, values, request.validate_only).await;
                responses.push(to_response(altered, resource_type, resource_name));
                continue;
            }
            if resource_type == OF_BROKER && configs.iter().any(|one| THROTTLES.contains(&&*one.name)) {
                responses.push(to_response(self.remove_throttles(&configs), resource_type, resource_name));
                continue;
            }
            let present = self.service.topics().kept_settings(&resource_name);
            let change = to_change(&present, &configs).await;
            let altered = self.alter((resource_type, &resource_name), change, request.validate_only);
            responses.push(to_response(altered.await, resource_type, resource_name));
        }
        AlterConfigsResponse { responses, throttle_time_ms: 0 }
    }

    /// `kafka-reassign-partitions` removes the throttles when a move has ended, whether or not it has set them.
    fn remove_throttles(&self, changes: &[ConfigOperation]) -> Result<(), Refusal> {
        self.service.access().permit_cluster(Operation::AlterConfigs).map_err(to_refusal)?;
        if changes.iter().all(|one| one.config_operation == OP_DELETE && THROTTLES.contains(&&*one.name)) {
            return Ok(());
        }
        Err((
            errors::INVALID_CONFIG,
            "reassign partitions without a throttle, and limit the rate with `balsa partition throttle`".into(),
        ))
    }

    pub(super) async fn check_settings(
        &self,
        present: &KeptSettings,
        change: &ConfigureTopic,
        replication: u32,
    ) -> Result<(), Refusal> {
        if let Some(Some(value)) = change.kept.get(IN_SYNC_MIN) {
            check_in_sync_min(value, replication).map_err(|why| (errors::INVALID_CONFIG, why))?;
        }
        let invalid = |error: ServiceError| (errors::INVALID_CONFIG, error.to_string());
        self.service.archives().check_as_kafka(present, change).map_err(|why| (errors::INVALID_CONFIG, why))?;
        self.service.topics().check_cleanup(present, change).await.map_err(invalid)
    }

    async fn alter_group(
        &self,
        group: &str,
        values: Result<Vec<GroupValue>, Refusal>,
        validate_only: bool,
    ) -> Result<(), Refusal> {
        // Checked first, because an invalid group name has another code than an invalid setting.
        self.service.consumer_groups().permit_group_settings(Operation::AlterConfigs, group).map_err(to_refusal)?;
        let values = values?;
        self.service.consumer_groups().configure_group(group, &values, validate_only).await.map_err(|error| match error
            .cause
        {
            Cause::Invalid(_) => (errors::INVALID_CONFIG, error.to_string()),
            // The size limit. Retrying would not help.
            Cause::Rejected { .. } => (errors::POLICY_VIOLATION, error.to_string()),
            _ => to_refusal(error),
        })
    }

    async fn alter(
        &self,
        (resource_type, name): (i8, &str),
        change: Result<ConfigureTopic, Refusal>,
        validate_only: bool,
    ) -> Result<(), Refusal> {
        if resource_type != OF_TOPIC {
            let text =
                "only topic and group configurations can be altered; configure a node in its configuration file, and \
                 topic defaults with `balsa topic defaults`"
                    .to_owned();
            return Err((errors::INVALID_REQUEST, text));
        }
        let configure = ConfigureTopic { name: name.into(), ..change? };
        let topic = self
            .service
            .topics()
            .topic_for(Operation::AlterConfigs, name)
            .await
            .map_err(|it| to_refusal_of_topic(name, it))?;
        self.check_settings(&self.service.topics().kept_settings(name), &configure, topic.replication).await?;
        if validate_only {
            return Ok(());
        }
        self.service.topics().configure_topic(configure).await.map_err(to_refusal)
    }
}

/// A group setting's name and new value. `None` restores the default.
type GroupValue = (String, Option<String>);

fn to_group_value(change: ConfigOperation) -> Result<GroupValue, Refusal> {
    match change.config_operation {
        OP_SET => Ok((change.name, change.value)),
        OP_DELETE => Ok((change.name, None)),
        _ => Err((errors::INVALID_CONFIG, "cannot append or subtract: no group setting is a list".into())),
    }
}

fn to_response(altered: Result<(), Refusal>, resource_type: i8, resource_name: String) -> AlteredConfigs {
    let (error_code, error_message) = to_fields(altered);
    AlteredConfigs { error_code, error_message, resource_type, resource_name }
}

pub(super) fn set(name: &str, value: String, config_type: i8, is_set: bool) -> DescribedConfig {
    let config_source = if is_set { SET } else { DEFAULT };
    let (name, value) = (name.to_owned(), Some(value));
    DescribedConfig { name, value, config_source, config_type, ..DescribedConfig::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const REPLICAS: &str = "leader.replication.throttled.replicas";

    #[test]
    fn a_list_keeps_its_order_and_takes_no_more_than_can_be_stored() {
        let present = KeptSettings::from([(REPLICAS.into(), "b,a".into())]);
        assert_eq!(edited_list(&present, REPLICAS, OP_APPEND, "d, a,c,d").unwrap(), "b,a,d,c");
        assert_eq!(edited_list(&present, REPLICAS, OP_SUBTRACT, "c,b").unwrap(), "a");
        let too_long = "a,".repeat(KEPT_SETTINGS_BYTES_MAX);
        assert_eq!(edited_list(&present, REPLICAS, OP_APPEND, &too_long).unwrap_err().0, errors::INVALID_CONFIG);
    }

    #[tokio::test]
    async fn other_tasks_run_between_the_edits_of_lists() {
        for (config_operation, is_done) in [(OP_SET, true), (OP_APPEND, false)] {
            let operations = [ConfigOperation { name: REPLICAS.into(), config_operation, value: Some("a".into()) }];
            assert_eq!(to_change(&KeptSettings::new(), &operations).now_or_never().is_some(), is_done);
        }
    }
}
