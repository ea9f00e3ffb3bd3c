//! A topic's settings for the archive. They are stored under the names of Kafka's tiered storage.

use super::cleanup::Cleanup;
use super::kept::KeptSettings;
use super::view::Catalog;
use balsa_common::ids::TopicId;
use balsa_common::limits::ARCHIVE_OBJECT_BYTES;

const HOUR_MS: u64 = 3_600_000;
/// A short local retention alone makes objects no smaller or more frequent than this.
const OBJECT_BYTES_MIN: u64 = 1 << 20;
const INTERVAL_MS_MIN: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tiering {
    pub is_enabled: bool,
    /// Enabled, and not paused. Otherwise nothing is uploaded, and no local entry is deleted for being archived.
    pub is_active: bool,
    pub local_ms: Option<u64>,
    pub local_bytes: Option<u64>,
    /// An object ends at this size, or once its records span this time.
    pub object_bytes: u64,
    pub object_ms: u64,
    /// Records that fill no object are uploaded this often.
    pub interval_ms: u64,
}

impl Tiering {
    pub const ENABLE: &str = "remote.storage.enable";
    pub const PAUSE: &str = "remote.log.copy.disable";
    pub const LOCAL_MS: &str = "local.retention.ms";
    pub const LOCAL_BYTES: &str = "local.retention.bytes";

    /// Such settings change where records are stored, but not which ones.
    #[must_use]
    pub fn is_setting(name: &str) -> bool {
        name.starts_with("remote.") || name.starts_with("local.")
    }

    /// Kafka's -1 and -2 both leave the deletion of local records to the topic's retention.
    #[must_use]
    pub fn of(kept: &KeptSettings) -> Tiering {
        let is_set = |name: &str| kept.get(name).is_some_and(|value| &**value == "true");
        let limit = |name: &str| kept.get(name)?.parse::<u64>().ok();
        let (local_ms, local_bytes) = (limit(Tiering::LOCAL_MS), limit(Tiering::LOCAL_BYTES));
        let Cleanup { segment_bytes, segment_ms, .. } = Cleanup::of(kept);
        Tiering {
            is_enabled: is_set(Tiering::ENABLE),
            is_active: is_set(Tiering::ENABLE) && !is_set(Tiering::PAUSE),
            local_ms,
            local_bytes,
            object_bytes: local_bytes
                .unwrap_or(u64::MAX)
                .clamp(OBJECT_BYTES_MIN, ARCHIVE_OBJECT_BYTES)
                .min(segment_bytes),
            object_ms: segment_ms.min(24 * HOUR_MS),
            interval_ms: local_ms.unwrap_or(u64::MAX).clamp(INTERVAL_MS_MIN, HOUR_MS).min(segment_ms),
        }
    }
}

impl Catalog {
    #[must_use]
    pub fn tiering(&self, topic: TopicId) -> Tiering {
        Tiering::of(self.kept_settings(topic).map_or(&KeptSettings::new(), |kept| kept))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(settings: &str) -> Tiering {
        let settings = settings.split(' ').filter_map(|setting| setting.split_once('='));
        Tiering::of(&settings.map(|(name, value)| (name.into(), value.into())).collect())
    }

    #[test]
    fn objects_shrink_with_the_local_retention_and_the_segment_settings() {
        let usual = with("");
        assert_eq!([usual.object_bytes, usual.object_ms, usual.interval_ms], [16 << 20, 86_400_000, 3_600_000]);
        assert_eq!(with("local.retention.ms=-2 local.retention.bytes=-1"), usual);
        let brief =
            Tiering { local_ms: Some(0), local_bytes: Some(1), object_bytes: 1 << 20, interval_ms: 10_000, ..usual };
        assert_eq!(with("local.retention.ms=0 local.retention.bytes=1"), brief);
        assert_eq!(
            with("segment.bytes=5 segment.ms=6"),
            Tiering { object_bytes: 5, object_ms: 6, interval_ms: 6, ..usual }
        );
    }

    #[test]
    fn a_paused_topic_stays_enabled() {
        assert!(!with("").is_active && with("remote.storage.enable=true").is_active);
        assert_eq!(
            with("remote.storage.enable=true remote.log.copy.disable=true"),
            Tiering { is_enabled: true, ..with("") }
        );
        assert_eq!([Tiering::PAUSE, Tiering::LOCAL_MS, "retention.ms"].map(Tiering::is_setting), [true, true, false]);
    }
}
