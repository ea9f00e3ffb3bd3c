//! Tells a setting that was set from one that is inherited.
//!
//! Four settings are fields of a topic. Such a field counts as set if it differs from the topic's default. From level 6, a value
//! that was set although it equals the default is also among the kept settings. So is the cluster's default retention at the
//! topic's creation, which stays that topic's default.

use super::kept::{ConfigureTopic, KeptSettings};
use super::topic_settings::{TopicSettingType, TOPIC_SETTINGS};
use balsa_common::limits::BATCH_BYTES_DEFAULT;

pub const INHERITED_RETENTION: &str = "log.retention.ms";

#[must_use]
pub fn inherited_retention_ms(kept: &KeptSettings) -> Option<u64> {
    kept.get(INHERITED_RETENTION)?.parse().ok()
}

impl ConfigureTopic {
    /// Returns the topic's default retention. Whoever removes `retention.ms` expects the cluster's, so that counts if it is longer.
    pub fn lengthen_default(&mut self, kept: &KeptSettings, of_cluster_ms: Option<u64>) -> Option<u64> {
        let own = inherited_retention_ms(kept)?;
        if self.kept.get("retention.ms") != Some(&None) {
            return Some(own);
        }
        let longer = of_cluster_ms.map(|ms| ms.max(own));
        self.kept.insert(INHERITED_RETENTION.into(), longer.map(|ms| ms.to_string().into()));
        longer
    }

    /// Completes a change from [`ConfigureTopic::set`] for a topic with this default retention.
    pub fn resolve_origins(&mut self, inherited_ms: Option<u64>) {
        for (name, kind) in TOPIC_SETTINGS {
            let Some(value) = self.kept.get_mut(name) else { continue };
            let is_default = match kind {
                TopicSettingType::Kept(_) => continue,
                TopicSettingType::RetentionMs => {
                    if value.is_none() {
                        self.change.retention_ms = Some(inherited_ms);
                    }
                    self.change.retention_ms == Some(inherited_ms)
                }
                TopicSettingType::RetentionBytes => self.change.retention_bytes == Some(None),
                TopicSettingType::BatchBytes => self.batch_bytes_max == Some(BATCH_BYTES_DEFAULT as u32),
                TopicSettingType::TimestampType => self.change.has_log_time == Some(false),
            };
            value.take_if(|_| !is_default);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::TopicSettings;

    #[test]
    fn a_changed_default_of_the_cluster_never_shortens_a_topics_retention() {
        let kept = KeptSettings::from([(INHERITED_RETENTION.into(), "7".into())]);
        let after_removal = |kept, of_cluster| ConfigureTopic::restoring_defaults().lengthen_default(kept, of_cluster);
        assert_eq!([Some(5), Some(9), None].map(|ms| after_removal(&kept, ms)), [Some(7), Some(9), None]);
        assert_eq!(after_removal(&KeptSettings::new(), Some(5)), None);
        assert_eq!(ConfigureTopic::default().lengthen_default(&kept, None), Some(7));
        let mut removal = ConfigureTopic::restoring_defaults();
        removal.lengthen_default(&kept, Some(9));
        assert_eq!(removal.kept[INHERITED_RETENTION].as_deref(), Some("9"));
    }

    #[test]
    fn a_setting_reads_back_as_it_was_set_and_its_removal_restores_the_topics_default() {
        for (name, default, other) in [
            ("retention.ms", "7000", "-1"),
            ("retention.bytes", "-1", "5"),
            ("max.message.bytes", "1048576", "5000"),
            ("message.timestamp.type", "CreateTime", "LogAppendTime"),
        ] {
            for (value, is_set) in [(Some(default), true), (Some(other), true), (None, false)] {
                let (mut change, mut kept) =
                    (ConfigureTopic::default(), KeptSettings::from([(INHERITED_RETENTION.into(), "7000".into())]));
                change.set(name, value).unwrap();
                change.resolve_origins(inherited_retention_ms(&kept));
                kept.extend(change.kept.into_iter().filter_map(|(name, value)| Some((name, value?))));
                let (settings, bytes) =
                    (TopicSettings::default().with(change.change), change.batch_bytes_max.unwrap_or(0));
                let kind = TopicSettingType::of(name).unwrap();
                assert_eq!(
                    kind.value(name, settings, bytes, &kept),
                    (value.unwrap_or(default).into(), is_set),
                    "{name}"
                );

                // A request that knows only the topic's fields leaves the kept settings as they are.
                for later in [default, other] {
                    let mut change = ConfigureTopic::default();
                    change.set(name, Some(later)).unwrap();
                    let bytes = change.batch_bytes_max.unwrap_or(0);
                    assert_eq!(kind.value(name, settings.with(change.change), bytes, &kept).0, later, "{name}");
                }
            }
        }
    }
}
