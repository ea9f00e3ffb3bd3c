//! A topic's cleanup policy and compaction settings. They are stored under Kafka's names, with Kafka's defaults.

use super::kept::KeptSettings;
use super::view::Catalog;
use balsa_common::ids::TopicId;
use balsa_common::level::Level;

const LEVEL_OF_PREVIOUS_LOGS: Level = Level(5);
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cleanup {
    pub compacts: bool,
    /// Whether the topic's retention applies.
    pub deletes: bool,
    /// How long a tombstone stays after the pass that removed its key's values.
    pub delete_retention_ms: u64,
    /// Younger records are not compacted.
    pub lag_ms_min: u64,
    /// An uncompacted record of this age starts a pass.
    pub lag_ms_max: Option<u64>,
    /// The share of uncompacted bytes that is worth a pass.
    pub dirty_ratio_min: f64,
    /// Kafka compacts only closed segments, so its users lower these two to compact sooner.
    pub segment_bytes: u64,
    pub segment_ms: u64,
}

impl Default for Cleanup {
    fn default() -> Cleanup {
        Cleanup::DEFAULT
    }
}

impl Cleanup {
    pub const POLICY: &str = "cleanup.policy";
    pub const DELETE_RETENTION: &str = "delete.retention.ms";
    pub const LAG_MIN: &str = "min.compaction.lag.ms";
    pub const LAG_MAX: &str = "max.compaction.lag.ms";
    pub const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
    pub const SEGMENT_BYTES: &str = "segment.bytes";
    pub const SEGMENT_MS: &str = "segment.ms";

    /// `TOPIC_SETTINGS` takes these defaults from here.
    pub(super) const DEFAULT: Cleanup = Cleanup {
        compacts: false,
        deletes: true,
        delete_retention_ms: DAY_MS,
        lag_ms_min: 0,
        lag_ms_max: None,
        dirty_ratio_min: 0.5,
        segment_bytes: 1 << 30,
        segment_ms: 7 * DAY_MS,
    };

    /// An invalid value, which release 0.3.0 may have stored, counts as the default.
    #[must_use]
    pub fn of(kept: &KeptSettings) -> Cleanup {
        let mut cleanup = Cleanup::default();
        kept.iter().for_each(|(name, value)| _ = cleanup.set(name, value));
        cleanup
    }

    /// Applies one setting. Names that have nothing to do with cleanup are ignored.
    ///
    /// # Errors
    /// If the value is invalid. Nothing changes then.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |allowed: &str| format!("{name} cannot be {value:?}: use {allowed}");
        let at_least = |least: i64| match value.parse::<i64>() {
            Ok(number) if number >= least => Ok(number as u64),
            _ => Err(invalid(&format!("a number of {least} or more"))),
        };
        match name {
            Cleanup::POLICY => {
                if !list_items(value).all(|item| matches!(item, "compact" | "delete")) {
                    return Err(invalid("compact, delete, or both with a comma"));
                }
                [self.compacts, self.deletes] = ["compact", "delete"].map(|one| list_items(value).any(|it| it == one));
            }
            Cleanup::DELETE_RETENTION => self.delete_retention_ms = at_least(0)?,
            Cleanup::LAG_MIN => self.lag_ms_min = at_least(0)?,
            Cleanup::LAG_MAX => self.lag_ms_max = Some(at_least(1)?).filter(|lag| *lag != i64::MAX as u64),
            Cleanup::DIRTY_RATIO => {
                let ratio = value.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
                self.dirty_ratio_min = ratio.ok_or_else(|| invalid("a number from 0 to 1"))?;
            }
            Cleanup::SEGMENT_BYTES => self.segment_bytes = at_least(1)?,
            Cleanup::SEGMENT_MS => self.segment_ms = at_least(1)?,
            _ => {}
        }
        Ok(())
    }
}

/// The items of a Kafka setting that is a list.
pub fn list_items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl Catalog {
    #[must_use]
    pub fn cleanup(&self, topic: TopicId) -> Cleanup {
        self.kept_settings(topic).map(|kept| Cleanup::of(kept)).unwrap_or_default()
    }

    /// The topics whose policy includes `compact`.
    pub fn compacted_topics(&self) -> impl Iterator<Item = (TopicId, Cleanup)> + '_ {
        self.kept.iter().map(|(topic, kept)| (*topic, Cleanup::of(kept))).filter(|(_, cleanup)| cleanup.compacts)
    }

    /// Whether an unsafe recovery of a topic prefers a replica's previous log to an incomplete one. Without compaction, the
    /// records that an incomplete log lacks were trimmed.
    #[must_use]
    pub fn recovers_previous_logs(&self, topic: TopicId) -> bool {
        self.supports(LEVEL_OF_PREVIOUS_LOGS) && self.cleanup(topic).compacts
    }

    /// Whether a topic's policy lacks `delete`, which suspends its retention, as in Kafka.
    #[must_use]
    pub fn keeps_all_by_policy(&self, topic: &str) -> bool {
        self.topic(topic).is_some_and(|topic| !self.cleanup(topic.id).deletes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> Cleanup {
        Cleanup::of(&[(name.into(), value.into())].into())
    }

    #[test]
    fn each_setting_has_its_effect() {
        let usual = Cleanup::default();
        assert_eq!(
            [usual.delete_retention_ms, usual.segment_ms, usual.segment_bytes],
            [86_400_000, 604_800_000, 1_073_741_824]
        );
        assert_eq!(with("cleanup.policy", "compact"), Cleanup { compacts: true, deletes: false, ..usual });
        assert_eq!(with("cleanup.policy", "delete, compact"), Cleanup { compacts: true, ..usual });
        assert_eq!(with("cleanup.policy", ""), Cleanup { deletes: false, ..usual });
        assert_eq!(with("delete.retention.ms", "0"), Cleanup { delete_retention_ms: 0, ..usual });
        assert_eq!(with("min.compaction.lag.ms", "5"), Cleanup { lag_ms_min: 5, ..usual });
        assert_eq!(with("max.compaction.lag.ms", "1"), Cleanup { lag_ms_max: Some(1), ..usual });
        assert_eq!(with("max.compaction.lag.ms", "9223372036854775807"), usual);
        assert_eq!(with("min.cleanable.dirty.ratio", "1"), Cleanup { dirty_ratio_min: 1.0, ..usual });
        assert_eq!(with("segment.bytes", "9"), Cleanup { segment_bytes: 9, ..usual });
        assert_eq!(with("segment.ms", "9"), Cleanup { segment_ms: 9, ..usual });
    }

    #[test]
    fn an_invalid_value_is_refused_and_a_stored_one_is_ignored() {
        for (name, value) in [
            ("cleanup.policy", "compact,shred"),
            ("delete.retention.ms", "-1"),
            ("max.compaction.lag.ms", "0"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("min.cleanable.dirty.ratio", "1.1"),
        ] {
            assert!(Cleanup::default().set(name, value).is_err(), "{name}");
            assert_eq!(with(name, value), Cleanup::default());
        }
    }
}
