//! Topic, group and node configuration under Kafka's names.
//!
//! A topic accepts every Kafka topic setting. Some have the same effect as in Kafka. Others ask for behavior that Balsa
//! already meets or exceeds; they are stored and reported, but have no effect. Values that Balsa cannot honor are
//! refused.

use super::connection::Header;
use super::errors::{self, to_fields, to_refusal, Refusal};
use super::messages::*;
use super::Handlers;
use balsa_common::access::Operation;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, TRANSACTION_TIMEOUT_MS_MAX};
use balsa_server::service::{Cause, ServiceError};
use balsa_state::catalog::{
    list_items, ConfigureTopic, KeptSettings, SettingType, SettingsChange, TopicSettings, GROUP_SETTINGS,
};

const OF_TOPIC: i8 = 2;
const OF_BROKER: i8 = 4;
const OF_GROUP: i8 = 32;

/// Where a value comes from.
const SET: i8 = 1;
const DEFAULT: i8 = 5;
const SET_ON_GROUP: i8 = 8;

/// Kinds of values.
const BOOL: i8 = 1;
const TEXT: i8 = 2;
const INT: i8 = 3;
const LONG: i8 = 5;
const DOUBLE: i8 = 6;
const LIST: i8 = 7;

/// What can be done to a setting.
const OP_SET: i8 = 0;
const OP_DELETE: i8 = 1;
const OP_APPEND: i8 = 2;
const OP_SUBTRACT: i8 = 3;

/// The largest batch as Kafka has it by default: it adds what once stood before a message.
const KAFKAS_BATCH_BYTES: i64 = BATCH_BYTES_DEFAULT as i64 + 12;

/// What is kept, with Kafka's default. Only `max.decompressed.message.bytes` and the settings of `Cleanup` have an effect.
const KEPT: [(&str, &str, i8); 33] = [
    ("compression.gzip.level", "-1", INT),
    ("compression.lz4.level", "9", INT),
    ("compression.type", "producer", TEXT),
    ("compression.zstd.level", "3", INT),
    ("delete.retention.ms", "86400000", LONG),
    ("errors.deadletterqueue.group.enable", "false", BOOL),
    ("file.delete.delay.ms", "60000", LONG),
    ("flush.messages", "9223372036854775807", LONG),
    ("flush.ms", "9223372036854775807", LONG),
    ("follower.replication.throttled.replicas", "", LIST),
    ("index.interval.bytes", "4096", INT),
    ("leader.replication.throttled.replicas", "", LIST),
    ("local.retention.bytes", "-2", LONG),
    ("local.retention.ms", "-2", LONG),
    ("max.compaction.lag.ms", "9223372036854775807", LONG),
    ("max.decompressed.message.bytes", "2147483639", INT),
    ("message.timestamp.after.max.ms", "3600000", LONG),
    ("message.timestamp.before.max.ms", "9223372036854775807", LONG),
    ("min.cleanable.dirty.ratio", "0.5", DOUBLE),
    ("min.compaction.lag.ms", "0", LONG),
    ("min.insync.replicas", "2", INT),
    ("preallocate", "false", BOOL),
    ("remote.copy.lag.bytes", "-1", LONG),
    ("remote.copy.lag.ms", "0", LONG),
    ("remote.log.copy.disable", "false", BOOL),
    ("remote.log.delete.on.disable", "false", BOOL),
    ("remote.storage.enable", "false", BOOL),
    ("segment.bytes", "1073741824", INT),
    ("segment.index.bytes", "10485760", INT),
    ("segment.jitter.ms", "0", LONG),
    ("segment.ms", "604800000", LONG),
    ("unclean.leader.election.enable", "false", BOOL),
    ("cleanup.policy", "delete", LIST),
];

/// Everything goes back to its default.
fn to_defaults() -> ConfigureTopic {
    ConfigureTopic {
        batch_bytes_max: Some(BATCH_BYTES_DEFAULT as u32),
        change: SettingsChange { retention_ms: Some(None), retention_bytes: Some(None), has_log_time: Some(false) },
        kept: KEPT.iter().map(|(name, ..)| ((*name).into(), None)).collect(),
        ..ConfigureTopic::default()
    }
}

/// Adds a setting to a change; without a value it goes back to its default.
pub fn change_of(name: &str, value: Option<&str>, configure: &mut ConfigureTopic) -> Result<(), Refusal> {
    let value = value.map(str::trim);
    let invalid = |why: String| (errors::INVALID_CONFIG, why);
    let number = |value: &str| {
        let number: Result<i64, _> = value.parse();
        number
            .ok()
            .filter(|number| *number >= -1)
            .ok_or_else(|| invalid(format!("{name} cannot be {value:?}: use a number, or -1 for no limit")))
    };
    let limit = |value: Option<&str>| match value.map(number).transpose()? {
        None | Some(-1) => Ok(None),
        Some(number) => Ok(Some(number as u64)),
    };
    match name {
        "retention.ms" => configure.change.retention_ms = Some(limit(value)?),
        "retention.bytes" => configure.change.retention_bytes = Some(limit(value)?),
        "max.message.bytes" => {
            let bytes = value.map(number).transpose()?.unwrap_or(KAFKAS_BATCH_BYTES);
            if !(1..=BATCH_BYTES_MAX as i64).contains(&bytes) {
                return Err(invalid(format!("max.message.bytes is {bytes}; 1 to {BATCH_BYTES_MAX} are allowed")));
            }
            let is_default = (BATCH_BYTES_DEFAULT as i64..=KAFKAS_BATCH_BYTES).contains(&bytes);
            configure.batch_bytes_max = Some(if is_default { BATCH_BYTES_DEFAULT as u32 } else { bytes as u32 });
        }
        "message.timestamp.type" => {
            configure.change.has_log_time = Some(match value {
                None | Some("CreateTime") => false,
                Some("LogAppendTime") => true,
                Some(other) => {
                    return Err(invalid(format!("{name} must be CreateTime or LogAppendTime, not {other:?}")))
                }
            });
        }
        _ => {
            let known = KEPT.iter().find(|(known, ..)| *known == name);
            let lower = value.filter(|_| matches!(known, Some((.., BOOL)))).map(str::to_lowercase);
            let value = lower.as_deref().or(value);
            match (known, value) {
                (Some((.., kind)), Some(value)) => check_kept(name, value, *kind).map_err(invalid)?,
                // What is not there can be deleted.
                (None, None) => return Ok(()),
                (Some(_), None) => {}
                (None, Some(_)) => return Err(invalid(format!("there is no setting {name:?}"))),
            }
            configure.kept.insert(name.into(), value.map(Into::into));
        }
    }
    Ok(())
}

/// The value of a list after items are appended or subtracted.
fn edited_list(present: &KeptSettings, name: &str, operation: i8, items: &str) -> Result<String, Refusal> {
    let (Some((_, default, LIST)), OP_APPEND | OP_SUBTRACT) = (KEPT.iter().find(|known| known.0 == name), operation)
    else {
        return Err((errors::INVALID_CONFIG, format!("cannot append to or subtract from {name}: it is not a list")));
    };
    let mut list = Vec::from_iter(list_items(present.get(name).map_or(default, |value| value)));
    for item in list_items(items) {
        match operation {
            OP_SUBTRACT => list.retain(|listed| *listed != item),
            _ if list.contains(&item) => {}
            _ => list.push(item),
        }
    }
    Ok(list.join(","))
}

/// Refuses what is no value of its kind, and what would promise something that Balsa does not do.
fn check_kept(name: &str, value: &str, kind: i8) -> Result<(), String> {
    let is_of_kind = match kind {
        BOOL => value.parse::<bool>().is_ok(),
        INT => value.parse::<i32>().is_ok(),
        LONG => value.parse::<i64>().is_ok(),
        DOUBLE => value.parse::<f64>().is_ok(),
        _ => true,
    };
    if !is_of_kind {
        return Err(format!("{name} cannot be {value:?}"));
    }
    match (name, value) {
        ("max.decompressed.message.bytes", _)
            if value.parse::<usize>().is_ok_and(|bytes| bytes >= BATCH_BYTES_DEFAULT) =>
        {
            Ok(())
        }
        ("max.decompressed.message.bytes", _) => Err(format!(
            "{name} cannot be below {BATCH_BYTES_DEFAULT}: Balsa accepts compressed records of that size in all topics"
        )),
        ("remote.storage.enable", "false") => Ok(()),
        ("remote.storage.enable", _) => Err("Balsa does not support remote storage".into()),
        ("min.insync.replicas", "1" | "2") => Ok(()),
        ("min.insync.replicas", _) => Err("Balsa waits for a majority: min.insync.replicas can be 1 or 2".into()),
        _ => Ok(()),
    }
}

impl Handlers {
    pub(super) async fn describe_configs(
        &self,
        _: &Header,
        request: DescribeConfigsRequest,
    ) -> DescribeConfigsResponse {
        let mut results = Vec::new();
        for DescribeConfigsResource { resource_type, resource_name, configuration_keys } in request.resources {
            let is_wanted = |config: &DescribedConfig| {
                configuration_keys.as_ref().is_none_or(|keys| keys.is_empty() || keys.contains(&config.name))
            };
            let mut found = match resource_type {
                OF_TOPIC => self.configs_of(&resource_name).await.map_err(to_refusal),
                OF_GROUP => self.configs_of_group(&resource_name).await.map_err(to_refusal),
                OF_BROKER => self.configs_of_nodes().map_err(to_refusal),
                _ => Err((errors::INVALID_REQUEST, "only topics, groups and nodes have a configuration".into())),
            };
            let configs = found.iter_mut().flat_map(std::mem::take).filter(is_wanted).collect();
            let (error_code, error_message) = to_fields(found.map(drop));
            results.push(DescribedConfigs { error_code, error_message, resource_type, resource_name, configs });
        }
        DescribeConfigsResponse { results, throttle_time_ms: 0 }
    }

    async fn configs_of(&self, topic: &str) -> Result<Vec<DescribedConfig>, ServiceError> {
        let known = self.service.topics().topic_for(Operation::DescribeConfigs, topic).await?;
        let settings = self.service.topics().settings_of(topic).unwrap_or_default();
        let limit = |limit: Option<u64>| limit.map_or("-1".into(), |limit| limit.to_string());
        let time = if settings.has_log_time { "LogAppendTime" } else { "CreateTime" };
        let usual = TopicSettings::default();
        let bytes_max = known.batch_bytes_max;
        let mut configs = vec![
            set("retention.ms", limit(settings.retention_ms), LONG, settings.retention_ms != usual.retention_ms),
            set("retention.bytes", limit(settings.retention_bytes), LONG, settings.retention_bytes.is_some()),
            set("max.message.bytes", bytes_max.to_string(), INT, bytes_max as usize != BATCH_BYTES_DEFAULT),
            set("message.timestamp.type", time.into(), TEXT, settings.has_log_time),
        ];
        let kept = self.service.topics().kept_settings(topic);
        configs.extend(KEPT.iter().map(|(name, default, kind)| {
            let value = kept.get(*name);
            set(name, value.map_or(*default, |value| &**value).into(), *kind, value.is_some())
        }));
        Ok(configs)
    }

    async fn configs_of_group(&self, group: &str) -> Result<Vec<DescribedConfig>, ServiceError> {
        let settings = self.service.consumer_groups().group_settings(group).await?;
        let configs = GROUP_SETTINGS.map(|(name, kind)| {
            let default = match kind {
                SettingType::Number { default, .. } => set(name, default.to_string(), INT, false),
                SettingType::Flag { default } => set(name, default.to_string(), BOOL, false),
                SettingType::Start => set(name, "latest".into(), TEXT, false),
                SettingType::Isolation => set(name, "read_uncommitted".into(), TEXT, false),
                SettingType::Topic => set(name, String::new(), TEXT, false),
            };
            match settings.get(name) {
                Some(value) => DescribedConfig { value: Some(value.into()), config_source: SET_ON_GROUP, ..default },
                None => default,
            }
        });
        Ok(configs.into())
    }

    fn configs_of_nodes(&self) -> Result<Vec<DescribedConfig>, ServiceError> {
        self.service.access().permit_cluster(Operation::DescribeConfigs)?;
        let defaults = self.defaults();
        let creates_topics = if defaults.creates_topics() { "true" } else { "false" };
        Ok(vec![
            fixed("auto.create.topics.enable", creates_topics, 1),
            // Without it kafka-ui changes settings by the older request, which resets what it does not name.
            fixed("inter.broker.protocol.version", "3.9", TEXT),
            fixed("num.partitions", &defaults.partitions().to_string(), INT),
            fixed("message.max.bytes", &BATCH_BYTES_DEFAULT.to_string(), INT),
            fixed("log.retention.ms", "-1", LONG),
            fixed("transaction.max.timeout.ms", &TRANSACTION_TIMEOUT_MS_MAX.to_string(), INT),
        ])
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
            let mut change = to_defaults();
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
            let (mut change, present) =
                (ConfigureTopic::default(), self.service.topics().kept_settings(&resource_name));
            let read = configs.iter().try_for_each(|one| match one.config_operation {
                OP_SET => change_of(&one.name, one.value.as_deref(), &mut change),
                OP_DELETE => change_of(&one.name, None, &mut change),
                operation => {
                    let items = one.value.as_deref().unwrap_or_default();
                    change_of(&one.name, Some(&edited_list(&present, &one.name, operation, items)?), &mut change)
                }
            });
            let altered = self.alter((resource_type, &resource_name), read.map(|()| change), request.validate_only);
            responses.push(to_response(altered.await, resource_type, resource_name));
        }
        AlterConfigsResponse { responses, throttle_time_ms: 0 }
    }

    pub(super) async fn check_settings(&self, present: &KeptSettings, change: &ConfigureTopic) -> Result<(), Refusal> {
        let invalid = |error: ServiceError| (errors::INVALID_CONFIG, error.to_string());
        self.service.topics().check_batch_limit(change.batch_bytes_max).await.map_err(invalid)?;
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
        self.service.topics().topic_for(Operation::AlterConfigs, name).await.map_err(to_refusal)?;
        self.check_settings(&self.service.topics().kept_settings(name), &configure).await?;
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

fn set(name: &str, value: String, config_type: i8, is_set: bool) -> DescribedConfig {
    let config_source = if is_set { SET } else { DEFAULT };
    let (name, value) = (name.to_owned(), Some(value));
    DescribedConfig { name, value, config_source, config_type, ..DescribedConfig::default() }
}

fn fixed(name: &str, value: &str, config_type: i8) -> DescribedConfig {
    DescribedConfig { read_only: true, ..set(name, value.to_owned(), config_type, false) }
}
