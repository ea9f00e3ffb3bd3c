//! Topic settings: retention and timestamp type.

use crate::codec::{DecodeError, Reader};
use bytes::{BufMut, BytesMut};

const HAS_AGE: u8 = 1;
const HAS_BYTES: u8 = 2;
const HAS_LOG_TIME: u8 = 4;

/// Settings of a topic; at first it keeps everything.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TopicSettings {
    /// Records older than this, by the log's time, may go; in milliseconds.
    pub retention_ms: Option<u64>,
    /// A partition's oldest records may go as long as so many bytes are left.
    pub retention_bytes: Option<u64>,
    /// Readers are told when records were appended, not when their producers made them.
    pub has_log_time: bool,
}

/// What is to be changed; the rest stays.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SettingsChange {
    pub retention_ms: Option<Option<u64>>,
    pub retention_bytes: Option<Option<u64>>,
    pub has_log_time: Option<bool>,
}

impl TopicSettings {
    pub(super) const LEN: usize = 1 + 8 + 8;

    /// The settings after a change.
    #[must_use]
    pub fn with(self, change: SettingsChange) -> TopicSettings {
        TopicSettings {
            retention_ms: change.retention_ms.unwrap_or(self.retention_ms),
            retention_bytes: change.retention_bytes.unwrap_or(self.retention_bytes),
            has_log_time: change.has_log_time.unwrap_or(self.has_log_time),
        }
    }

    /// Whether records may go that were kept before, and none is kept that might have gone.
    #[must_use]
    pub fn keeps_less_than(&self, before: &TopicSettings) -> bool {
        let kept = |settings: &TopicSettings| {
            (settings.retention_ms.unwrap_or(u64::MAX), settings.retention_bytes.unwrap_or(u64::MAX))
        };
        let (now, before) = (kept(self), kept(before));
        now != before && now.0 <= before.0 && now.1 <= before.1
    }

    pub(super) fn encode(self, into: &mut BytesMut) {
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let age = flag(self.retention_ms.is_some(), HAS_AGE);
        into.put_u8(age | flag(self.retention_bytes.is_some(), HAS_BYTES) | flag(self.has_log_time, HAS_LOG_TIME));
        into.put_u64_le(self.retention_ms.unwrap_or_default());
        into.put_u64_le(self.retention_bytes.unwrap_or_default());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<TopicSettings, DecodeError> {
        let (flags, age) = (reader.u8("topic settings")?, reader.u64("retention time")?);
        let bytes = reader.u64("retention bytes")?;
        let unset = |flag: u8, value: u64| flags & flag == 0 && value != 0;
        if flags > (HAS_AGE | HAS_BYTES | HAS_LOG_TIME) || unset(HAS_AGE, age) || unset(HAS_BYTES, bytes) {
            return Err(DecodeError::Forbidden { field: "topic settings", value: flags.into() });
        }
        Ok(TopicSettings {
            retention_ms: (flags & HAS_AGE != 0).then_some(age),
            retention_bytes: (flags & HAS_BYTES != 0).then_some(bytes),
            has_log_time: flags & HAS_LOG_TIME != 0,
        })
    }
}

impl SettingsChange {
    /// Which of the settings are changed, and to what.
    pub(super) fn encode(self, into: &mut BytesMut) {
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let age = flag(self.retention_ms.is_some(), HAS_AGE);
        into.put_u8(
            age | flag(self.retention_bytes.is_some(), HAS_BYTES) | flag(self.has_log_time.is_some(), HAS_LOG_TIME),
        );
        TopicSettings::default().with(self).encode(into);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<SettingsChange, DecodeError> {
        let flags = reader.u8("changed settings")?;
        let settings = TopicSettings::decode(reader)?;
        let change = SettingsChange {
            retention_ms: (flags & HAS_AGE != 0).then_some(settings.retention_ms),
            retention_bytes: (flags & HAS_BYTES != 0).then_some(settings.retention_bytes),
            has_log_time: (flags & HAS_LOG_TIME != 0).then_some(settings.has_log_time),
        };
        if flags > (HAS_AGE | HAS_BYTES | HAS_LOG_TIME) || TopicSettings::default().with(change) != settings {
            return Err(DecodeError::Forbidden { field: "changed settings", value: flags.into() });
        }
        Ok(change)
    }
}
