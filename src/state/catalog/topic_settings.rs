//! The table of topic settings: their names in Kafka, their types and defaults, and where each is stored.
//!
//! A topic accepts every Kafka topic setting. Some have the same effect as in Kafka. Others ask for behavior that Balsa
//! already meets or exceeds; they are stored and reported, but have no effect. Values that Balsa cannot honor are
//! refused. The state machine stores any name and value (`kept`), so a new setting needs no new format.

use super::cleanup::Cleanup;
use super::kept::{ConfigureTopic, KeptSettings};
use super::origins::inherited_retention_ms;
use super::settings::{SettingsChange, TopicSettings};
use super::tiering::Tiering;
use super::topic_rules::{self, OWN_SETTINGS};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use KeptType::{Double, Flag, Int, List, Long, Text};
use TopicSettingType::{BatchBytes, Kept, RetentionBytes, RetentionMs, TimestampType};

/// The setting that limits the size of a record in a compressed batch.
pub const DECOMPRESSED_BYTES_MAX: &str = "max.decompressed.message.bytes";
/// The setting that asks for a number of copies before an acknowledgement. See [`check_in_sync_min`].
pub const IN_SYNC_MIN: &str = "min.insync.replicas";
/// The settings that limit how far a producer's timestamp may be from the node's clock.
pub const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
pub const TIMESTAMP_BEFORE_MAX: &str = "message.timestamp.before.max.ms";
const IN_SYNC_MIN_DEFAULT: u32 = 2;
pub(super) const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

/// Kafka's default for the largest batch, which includes the header that once preceded a message.
pub const KAFKAS_BATCH_BYTES: i64 = BATCH_BYTES_DEFAULT as i64 + 12;
/// A higher limit on batches is accepted and lowered, because applications often ask for far more than they send. Whatever
/// changes the limit says this.
pub const BATCH_LIMIT_NOTE: &str = "at most 16 MiB is in effect";

/// The limit on batches that is stored and reported for a topic that asks for this one.
#[must_use]
pub fn batch_limit_in_effect(bytes: u32) -> u32 {
    bytes.min(BATCH_BYTES_MAX as u32)
}

/// Where a setting is stored. All but `Kept` are fields of the topic, for which see `origins`.
#[derive(Clone, Copy, Debug)]
pub enum TopicSettingType {
    RetentionMs,
    RetentionBytes,
    BatchBytes,
    TimestampType,
    /// As text, in [`KeptSettings`].
    Kept(KeptType),
}

/// The values that a kept setting accepts.
#[derive(Clone, Copy, Debug)]
pub enum KeptType {
    Flag { default: bool },
    Int { default: i32 },
    Long { default: i64 },
    Double { default: f64 },
    Text { default: &'static str },
    List { default: &'static str },
}

/// The supported settings, with Kafka's names and defaults, except that timestamps have no limit until one is set.
/// [`why_ignored`](super::why_ignored) names those that have no effect. The comments on the others become the manual's
/// table.
pub const TOPIC_SETTINGS: [(&str, TopicSettingType); 37] = [
    // Records are deleted once they are this old, counted from their append and not from the producer's timestamp. -1
    // means no limit. A new topic may get the cluster's default retention instead. Option: --retention.
    ("retention.ms", RetentionMs),
    // A partition's oldest records are deleted once it is larger than this. The limit applies to each replica, which
    // may exceed it by one segment. -1 means no limit. Option: --retention-bytes.
    ("retention.bytes", RetentionBytes),
    // The size of the largest batch that the topic accepts, after compression. A value above 16 MiB is accepted, but 16
    // MiB is in effect. Option: --batch-bytes-max.
    ("max.message.bytes", BatchBytes),
    // Which time Kafka consumers get with a record: the producer's (`CreateTime`) or that of the append
    // (`LogAppendTime`). A change affects only later records.
    ("message.timestamp.type", TimestampType),
    ("compression.gzip.level", Kept(Int { default: -1 })),
    ("compression.lz4.level", Kept(Int { default: 9 })),
    ("compression.type", Kept(Text { default: "producer" })),
    ("compression.zstd.level", Kept(Int { default: 3 })),
    // In a compacted topic, the least time that a tombstone stays after compaction has first passed over it. Option:
    // --tombstone-retention.
    (Cleanup::DELETE_RETENTION, Kept(Long { default: Cleanup::DEFAULT.delete_retention_ms as i64 })),
    // Marks a dead-letter topic. Balsa does not require the mark, but a topic that is created with it does not get the
    // cluster's default retention.
    (TAKES_DEAD_LETTERS, Kept(Flag { default: false })),
    ("file.delete.delay.ms", Kept(Long { default: 60_000 })),
    ("flush.messages", Kept(Long { default: i64::MAX })),
    ("flush.ms", Kept(Long { default: i64::MAX })),
    ("follower.replication.throttled.replicas", Kept(List { default: "" })),
    ("index.interval.bytes", Kept(Int { default: 4_096 })),
    ("leader.replication.throttled.replicas", Kept(List { default: "" })),
    // In an archived topic, replicas delete uploaded records from their disks once this much of the partition follows
    // them. -1 and -2 set no such limit. Option: --local-retention-bytes.
    (Tiering::LOCAL_BYTES, Kept(Long { default: -2 })),
    // In an archived topic, replicas delete uploaded records from their disks once they are this old. -1 and -2 set no
    // such limit. Option: --local-retention.
    (Tiering::LOCAL_MS, Kept(Long { default: -2 })),
    // In a compacted topic, a replaced value is erased within this time. Option: --compaction-lag-max.
    (Cleanup::LAG_MAX, Kept(Long { default: i64::MAX })),
    // The size of the largest record in a compressed batch, after decompression. It must be at least 1 MiB, and can
    // only lower Balsa's own limit. See docs/reference/limits.md.
    (DECOMPRESSED_BYTES_MAX, Kept(Int { default: 2_147_483_639 })),
    // A record is refused if its producer's timestamp is further than this ahead of the node's clock.
    (TIMESTAMP_AFTER_MAX, Kept(Long { default: i64::MAX })),
    // A record is refused if its producer's timestamp is further than this in the past.
    (TIMESTAMP_BEFORE_MAX, Kept(Long { default: i64::MAX })),
    // Compaction starts once this share of a partition's bytes, from 0 to 1, is uncompacted. Option: --dirty-ratio.
    (Cleanup::DIRTY_RATIO, Kept(Double { default: Cleanup::DEFAULT.dirty_ratio_min })),
    // Records that are younger than this are never compacted, even on request. Option: --compaction-lag-min.
    (Cleanup::LAG_MIN, Kept(Long { default: Cleanup::DEFAULT.lag_ms_min as i64 })),
    (IN_SYNC_MIN, Kept(Int { default: IN_SYNC_MIN_DEFAULT as i32 })),
    ("preallocate", Kept(Flag { default: false })),
    ("remote.copy.lag.bytes", Kept(Long { default: -1 })),
    ("remote.copy.lag.ms", Kept(Long { default: 0 })),
    // Pauses the topic's uploads to the archive, and its local retention. Archived records stay readable. `balsa
    // archive pause` and `balsa archive resume` change it.
    (Tiering::PAUSE, Kept(Flag { default: false })),
    ("remote.log.delete.on.disable", Kept(Flag { default: false })),
    // Uploads the topic's records to the cluster's archive, and is refused if there is none. The options for local
    // retention set it. A later `false` only pauses the uploads. See docs/archive.md.
    (Tiering::ENABLE, Kept(Flag { default: false })),
    // Routine compaction spares the newest records within this size, as Kafka spares its active segment. It also limits
    // the size of archived objects. It does not set the size of files; the node's `segment_bytes` does.
    (Cleanup::SEGMENT_BYTES, Kept(Int { default: Cleanup::DEFAULT.segment_bytes as i32 })),
    ("segment.index.bytes", Kept(Int { default: 10_485_760 })),
    ("segment.jitter.ms", Kept(Long { default: 0 })),
    // Routine compaction spares the newest records only while they are younger than this. It also limits the time that
    // an archived object spans.
    (Cleanup::SEGMENT_MS, Kept(Long { default: Cleanup::DEFAULT.segment_ms as i64 })),
    ("unclean.leader.election.enable", Kept(Flag { default: false })),
    // With `delete`, the retention applies. With `compact`, the topic keeps only the newest record of each key.
    // `compact,delete` does both, and a policy without `delete` suspends the retention. Options: --compact and
    // --no-compact. See docs/compaction.md.
    (Cleanup::POLICY, Kept(List { default: "delete" })),
];

impl TopicSettingType {
    /// `None` if there is no such setting.
    #[must_use]
    pub fn of(name: &str) -> Option<TopicSettingType> {
        TOPIC_SETTINGS.iter().chain(&OWN_SETTINGS).find(|known| known.0 == name).map(|known| known.1)
    }

    /// The value in effect for a topic, and whether it is set rather than the default.
    #[must_use]
    pub fn value(
        self,
        name: &str,
        settings: TopicSettings,
        batch_bytes_max: u32,
        kept: &KeptSettings,
    ) -> (String, bool) {
        let limit = |limit: Option<u64>| limit.map_or("-1".into(), |limit| limit.to_string());
        let (value, differs) = match self {
            RetentionMs => (limit(settings.retention_ms), settings.retention_ms != inherited_retention_ms(kept)),
            RetentionBytes => (limit(settings.retention_bytes), settings.retention_bytes.is_some()),
            BatchBytes => (batch_bytes_max.to_string(), batch_bytes_max as usize != BATCH_BYTES_DEFAULT),
            TimestampType if settings.has_log_time => ("LogAppendTime".into(), true),
            TimestampType => ("CreateTime".into(), false),
            Kept(kind) => (kind.default_text(), false),
        };
        kept.get(name).filter(|_| !differs).map_or((value, differs), |value| (value.to_string(), true))
    }
}

/// All of Kafka's settings, and those of Balsa's own that are set.
pub fn listed_settings(kept: &KeptSettings) -> impl Iterator<Item = (&'static str, TopicSettingType)> + '_ {
    TOPIC_SETTINGS.into_iter().chain(OWN_SETTINGS.into_iter().filter(|(name, _)| kept.contains_key(*name)))
}

impl KeptType {
    fn default_text(self) -> String {
        match self {
            Flag { default } => default.to_string(),
            Int { default } => default.to_string(),
            Long { default } => default.to_string(),
            Double { default } => default.to_string(),
            Text { default } | List { default } => default.into(),
        }
    }

    /// The value as it is stored. Refuses one of another type, and one that promises what Balsa does not do.
    fn normalize(self, name: &str, value: &str) -> Result<String, String> {
        let value = if matches!(self, Flag { .. }) { value.to_lowercase() } else { value.to_owned() };
        let is_of_type = match self {
            Flag { .. } => value.parse::<bool>().is_ok(),
            Int { .. } => value.parse::<i32>().is_ok(),
            Long { .. } => value.parse::<i64>().is_ok(),
            Double { .. } => value.parse::<f64>().is_ok(),
            Text { .. } | List { .. } => true,
        };
        match name {
            _ if !is_of_type => Err(format!("{name} cannot be {value:?}")),
            DECOMPRESSED_BYTES_MAX if !value.parse::<usize>().is_ok_and(|bytes| bytes >= BATCH_BYTES_DEFAULT) => Err(format!(
                "{name} cannot be below {BATCH_BYTES_DEFAULT}: Balsa accepts compressed records of that size in all topics"
            )),
            TIMESTAMP_AFTER_MAX | TIMESTAMP_BEFORE_MAX if value.starts_with('-') => Err(format!("{name} must be at least 0")),
            IN_SYNC_MIN if !value.parse::<u32>().is_ok_and(|count| count >= 1) => Err(format!("{name} must be at least 1")),
            _ => topic_rules::check_value(name, &value).map(|()| value),
        }
    }
}

/// Checks a value of [`IN_SYNC_MIN`] for a topic with this replication factor. The default passes even with one replica,
/// because tools copy the values that they are shown.
///
/// # Errors
/// If it asks for more than a majority, which is all that a write waits for.
pub fn check_in_sync_min(value: &str, replication: u32) -> Result<(), String> {
    let majority = replication / 2 + 1;
    match value.parse::<u32>() {
        Ok(wanted) if wanted > majority.max(IN_SYNC_MIN_DEFAULT) => Err(format!(
            "{IN_SYNC_MIN}={wanted} needs a replication factor of at least {}, not {replication}: a write waits for a \
             majority of the replicas",
            2 * u64::from(wanted - 1)
        )),
        _ => Ok(()),
    }
}

impl ConfigureTopic {
    /// A change that restores every default.
    #[must_use]
    pub fn restoring_defaults() -> ConfigureTopic {
        let kept = TOPIC_SETTINGS.iter();
        ConfigureTopic {
            batch_bytes_max: Some(BATCH_BYTES_DEFAULT as u32),
            change: SettingsChange { retention_ms: Some(None), retention_bytes: Some(None), has_log_time: Some(false) },
            kept: kept.map(|(name, _)| ((*name).into(), None)).collect(),
            ..ConfigureTopic::default()
        }
    }

    /// Adds a setting to the change. `None` restores its default, and is allowed for any name.
    ///
    /// # Errors
    /// If there is no such setting, or the value is invalid.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), String> {
        let value = value.map(str::trim);
        let number = |value: &str| {
            let number = value.parse::<i64>().ok().filter(|number| *number >= -1);
            number.ok_or_else(|| format!("{name} cannot be {value:?}: use a number, or -1 for no limit"))
        };
        let limit = || value.map(number).transpose().map(|number| u64::try_from(number?).ok());
        match TopicSettingType::of(name) {
            Some(RetentionMs) => self.change.retention_ms = Some(limit()?),
            Some(RetentionBytes) => self.change.retention_bytes = Some(limit()?),
            Some(BatchBytes) => {
                let bytes = value.map(number).transpose()?.unwrap_or(KAFKAS_BATCH_BYTES);
                if !(1..=i64::from(i32::MAX)).contains(&bytes) {
                    return Err(format!("{name} is {bytes}; 1 to {} are allowed", i32::MAX));
                }
                let is_default = (BATCH_BYTES_DEFAULT as i64..=KAFKAS_BATCH_BYTES).contains(&bytes);
                let bytes = if is_default { BATCH_BYTES_DEFAULT as u32 } else { bytes as u32 };
                self.batch_bytes_max = Some(batch_limit_in_effect(bytes));
            }
            Some(TimestampType) => {
                self.change.has_log_time = Some(match value {
                    None | Some("CreateTime") => false,
                    Some("LogAppendTime") => true,
                    Some(other) => return Err(format!("{name} must be CreateTime or LogAppendTime, not {other:?}")),
                });
            }
            Some(Kept(kind)) => {
                let value = value.map(|value| kind.normalize(name, value)).transpose()?;
                self.kept.insert(name.into(), value.map(Into::into));
                return Ok(());
            }
            None if value.is_none() => return Ok(()),
            None => return Err(format!("there is no setting {name:?}")),
        }
        self.kept.insert(name.into(), value.map(Into::into));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reported_default_is_accepted_and_changes_nothing() {
        let (mut configure, mut cleanup) = (ConfigureTopic::default(), Cleanup::default());
        for (name, kind) in TOPIC_SETTINGS {
            let (value, is_set) =
                kind.value(name, TopicSettings::default(), BATCH_BYTES_DEFAULT as u32, &KeptSettings::new());
            assert!(!is_set, "{name}");
            configure.set(name, Some(&value)).unwrap();
            cleanup.set(name, &value).unwrap();
        }
        assert_eq!(cleanup, Cleanup::default());
        assert_eq!(TopicSettings::default().with(configure.change), TopicSettings::default());
        configure.kept.values_mut().for_each(|value| *value = None);
        assert_eq!(configure, ConfigureTopic::restoring_defaults());
    }

    #[test]
    fn an_unknown_setting_cannot_be_set_and_its_removal_changes_nothing() {
        let mut configure = ConfigureTopic::default();
        assert_eq!([Some("1"), None].map(|value| configure.set("no.such", value).is_ok()), [false, true]);
        assert_eq!(configure, ConfigureTopic::default());
    }

    #[test]
    fn min_insync_replicas_goes_from_one_to_a_majority_or_the_default() {
        assert_eq!(
            ["0", "1", "2"].map(|value| ConfigureTopic::default().set(IN_SYNC_MIN, Some(value)).is_ok()),
            [false, true, true]
        );
        for (replication, most) in [(1, 2), (3, 2), (4, 3), (5, 3), (6, 4)] {
            assert_eq!(
                [most, most + 1].map(|value| check_in_sync_min(&value.to_string(), replication).is_ok()),
                [true, false]
            );
        }
    }
}
