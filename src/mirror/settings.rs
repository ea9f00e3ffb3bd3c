//! Chooses the settings of a copy from those of its source. Pure.

use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use balsa_common::wire::internal::set_target_request::Setting;
use balsa_kafka::messages::DescribedConfig;
use balsa_state::catalog::{
    check_in_sync_min, Cleanup, ConfigureTopic, KeptSettings, Tiering, TopicSettingType, BATCH_LIMIT_NOTE, IN_SYNC_MIN,
    KAFKAS_BATCH_BYTES,
};

const SET_ON_TOPIC: i8 = 1;
/// These decide which records remain, so they are copied even if the topic inherits them from its broker.
const INHERITED: [&str; 9] = [
    "retention.ms",
    "retention.bytes",
    "max.message.bytes",
    "message.timestamp.type",
    Cleanup::POLICY,
    Cleanup::DELETE_RETENTION,
    Cleanup::LAG_MIN,
    Cleanup::LAG_MAX,
    Cleanup::DIRTY_RATIO,
];

#[derive(Default)]
pub(crate) struct CopiedSettings {
    pub values: Vec<Setting>,
    /// The ones that Balsa cannot honor, with the reasons.
    pub refused: Vec<String>,
    pub cleanup: Cleanup,
}

impl CopiedSettings {
    pub fn of(configs: &[DescribedConfig], replication: u32) -> CopiedSettings {
        let mut copied = CopiedSettings::default();
        for DescribedConfig { name, value, config_source, .. } in configs {
            // Each cluster has its own archive, or none.
            if Tiering::is_setting(name) {
                let is_tiered = name == Tiering::ENABLE && value.as_deref() == Some("true");
                copied.refused.extend(
                    is_tiered.then(|| format!("{name} is not copied; to archive the copy, set --local-retention")),
                );
                continue;
            }
            let kind = TopicSettingType::of(name);
            let default =
                kind.map(|it| it.value(name, Default::default(), BATCH_BYTES_DEFAULT as u32, &KeptSettings::new()).0);
            let is_default =
                *value == default || name == "max.message.bytes" && *value == Some(KAFKAS_BATCH_BYTES.to_string());
            let is_set = *config_source == SET_ON_TOPIC && !name.ends_with(".throttled.replicas");
            let mut value = value.clone().filter(|_| is_set || (INHERITED.contains(&name.as_str()) && !is_default));
            if let Some(Err(why)) = value.as_ref().map(|value| copied.check(name, value, replication)) {
                copied.refused.push(format!("{name}={} is not copied: {why}", value.unwrap_or_default()));
                value = (name == "max.message.bytes").then(|| BATCH_BYTES_MAX.to_string());
            }
            copied.values.extend(kind.map(|_| Setting { name: name.clone(), value }));
        }
        copied.values.sort_by(|one, other| one.name.cmp(&other.name));
        copied
    }

    fn check(&mut self, name: &str, value: &str, replication: u32) -> Result<(), String> {
        ConfigureTopic::default().set(name, Some(value))?;
        if name == "max.message.bytes" && value.parse::<usize>().is_ok_and(|bytes| bytes > BATCH_BYTES_MAX) {
            return Err(BATCH_LIMIT_NOTE.into());
        }
        if name == IN_SYNC_MIN {
            check_in_sync_min(value, replication)?;
        }
        self.cleanup.set(name, value)
    }

    /// How long the source keeps tombstones, if it compacts.
    pub fn tombstones_ms(&self) -> Option<u64> {
        self.cleanup.compacts.then_some(self.cleanup.delete_retention_ms)
    }
}
