//! Settings of consumer and share groups, by name. As in Kafka, they do not depend on whether the group exists.
//!
//! ```text
//! configure group 110 | group | settings u32 x { name | has value u8 | [value] }                       from level 4 on
//! section 4           { group | settings u32 x { name | value } } ...                                  both ascending
//! ```
//!
//! The state machine stores any name and value, so a new setting needs no new format. The service validates them.

use super::kept::KeptSettings;
use super::view::{Catalog, Change};
use crate::codec::{ensure, put_text, text_len, DecodeError, Reader};
use balsa_common::limits::{CONSUMER_NAME_BYTES_MAX, GROUP_SETTINGS_BYTES_MAX, QUEUE_RECORDS_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const KIND: u8 = 110;
/// The number of `GROUP_SETTINGS_BYTES_MAX` in `Rejection::LimitReached`.
pub const BOUND_OF_GROUP_SETTINGS: u64 = 49;

const SESSION: &str = "consumer.session.timeout.ms";
const HEARTBEAT: &str = "consumer.heartbeat.interval.ms";
const SHARE_SESSION: &str = "share.session.timeout.ms";
const SHARE_HEARTBEAT: &str = "share.heartbeat.interval.ms";
const SESSION_MS_MIN: u32 = 6_000;
const SESSION_MS_MAX: u32 = 1_800_000;
const HEARTBEAT_MS_DEFAULT: u32 = 5_000;
const _: () = assert!(HEARTBEAT_MS_DEFAULT < SESSION_MS_MIN);

/// The values that a setting accepts: also where a new queue starts, an isolation level, or a topic name (empty for none).
#[derive(Clone, Copy, Debug)]
pub enum SettingType {
    Number { default: u32, min: u32, max: u32 },
    Flag { default: bool },
    Start,
    Isolation,
    Topic,
}

const SESSION_MS: SettingType = SettingType::Number { default: 45_000, min: SESSION_MS_MIN, max: SESSION_MS_MAX };
const HEARTBEAT_MS: SettingType =
    SettingType::Number { default: HEARTBEAT_MS_DEFAULT, min: 100, max: SESSION_MS_MAX - 1 };
const ASSIGNMENT_MS: SettingType = SettingType::Number { default: 1_000, min: 0, max: i32::MAX as u32 };

/// The supported settings, with Kafka's names. Those for assignments and assignors have no effect.
pub const GROUP_SETTINGS: [(&str, SettingType); 17] = [
    ("consumer.assignment.interval.ms", ASSIGNMENT_MS),
    ("consumer.assignor.offload.enable", SettingType::Flag { default: true }),
    (HEARTBEAT, HEARTBEAT_MS),
    (SESSION, SESSION_MS),
    (GroupSettings::COPY_RECORDS, SettingType::Flag { default: false }),
    (GroupSettings::DEAD_LETTERS, SettingType::Topic),
    (GroupSettings::DROP_FAILED, SettingType::Flag { default: false }),
    ("share.assignment.interval.ms", ASSIGNMENT_MS),
    ("share.assignor.offload.enable", SettingType::Flag { default: true }),
    (GroupSettings::START, SettingType::Start),
    (GroupSettings::DELIVERIES, SettingType::Number { default: 5, min: 1, max: 100 }),
    (SHARE_HEARTBEAT, HEARTBEAT_MS),
    (GroupSettings::ISOLATION, SettingType::Isolation),
    (GroupSettings::IN_FLIGHT, SettingType::Number { default: 2_000, min: 1, max: QUEUE_RECORDS_MAX as u32 }),
    (GroupSettings::LOCK, SettingType::Number { default: 30_000, min: 1_000, max: 3_600_000 }),
    (GroupSettings::RENEW, SettingType::Flag { default: true }),
    (SHARE_SESSION, SESSION_MS),
];

impl SettingType {
    /// What applies to Kafka's clients. See [`crate::partition::Queue::has_safe_defaults`].
    #[must_use]
    pub fn default_text(self, has_safe_defaults: bool) -> String {
        match self {
            SettingType::Number { default, .. } => default.to_string(),
            SettingType::Flag { default } => default.to_string(),
            SettingType::Start if has_safe_defaults => "earliest".into(),
            SettingType::Start => "latest".into(),
            SettingType::Isolation if has_safe_defaults => "read_committed".into(),
            SettingType::Isolation => "read_uncommitted".into(),
            SettingType::Topic => String::new(),
        }
    }

    /// `None` if there is no such setting.
    #[must_use]
    pub fn of(name: &str) -> Option<SettingType> {
        GROUP_SETTINGS.iter().find(|known| known.0 == name).map(|known| known.1)
    }
}

/// The values that are set on one group. Cheap to clone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupSettings(Option<Arc<KeptSettings>>);

impl GroupSettings {
    pub const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";
    pub const DEAD_LETTERS: &str = "errors.deadletterqueue.topic.name";
    pub const DELIVERIES: &str = "share.delivery.count.limit";
    /// Not one of Kafka's, which always drops a failed record that gets no dead letter.
    pub const DROP_FAILED: &str = "errors.drop.failed.records.enable";
    pub const IN_FLIGHT: &str = "share.partition.max.record.locks";
    pub const ISOLATION: &str = "share.isolation.level";
    pub const LOCK: &str = "share.record.lock.duration.ms";
    pub const RENEW: &str = "share.renew.acknowledge.enable";
    pub const START: &str = "share.auto.offset.reset";

    /// Each setting that directs dead letters, with the hidden setting that names its author.
    pub const AUTHORS: [(&str, &str); 2] =
        [(Self::DEAD_LETTERS, "balsa.dead.letters.author"), (Self::COPY_RECORDS, "balsa.copy.record.author")];

    /// The author of each such setting that is in effect. `None` if it was set below feature level 5, or anonymously.
    pub fn dead_letter_authors(&self) -> impl Iterator<Item = Option<&str>> {
        let count = self.dead_letter_topic().map_or(0, |_| 1 + usize::from(self.is_enabled(Self::COPY_RECORDS)));
        Self::AUTHORS.into_iter().take(count).map(|(_, author)| self.get(author))
    }

    /// `None` if the default applies.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.as_ref()?.get(name).map(|value| &**value)
    }

    /// The value in effect. Panics unless the setting is a number.
    #[must_use]
    pub fn number(&self, name: &str) -> u32 {
        let Some(SettingType::Number { default, min, max }) = SettingType::of(name) else {
            panic!("{name} is not a number")
        };
        self.get(name).and_then(|value| value.parse::<u32>().ok()).unwrap_or(default).clamp(min, max)
    }

    #[must_use]
    pub fn is_enabled(&self, name: &str) -> bool {
        match self.get(name) {
            Some(value) => value == "true",
            None => matches!(SettingType::of(name), Some(SettingType::Flag { default: true })),
        }
    }

    #[must_use]
    pub fn dead_letter_topic(&self) -> Option<&Arc<str>> {
        self.0.as_ref()?.get(Self::DEAD_LETTERS).filter(|topic| !topic.is_empty())
    }

    /// Whether failed records stay in their queue until an operator requeues or discards them.
    #[must_use]
    pub fn keeps_failed(&self) -> bool {
        self.dead_letter_topic().is_none() && !self.is_enabled(Self::DROP_FAILED)
    }

    #[must_use]
    pub fn session_ms(&self) -> u32 {
        self.number(SESSION)
    }

    #[must_use]
    pub fn heartbeat_ms(&self) -> u32 {
        self.heartbeat_below(HEARTBEAT, self.session_ms())
    }

    #[must_use]
    pub fn share_session_ms(&self) -> u32 {
        self.number(SHARE_SESSION)
    }

    #[must_use]
    pub fn share_heartbeat_ms(&self) -> u32 {
        self.heartbeat_below(SHARE_HEARTBEAT, self.share_session_ms())
    }

    /// If two concurrent changes have left the interval at or above the session timeout, the default applies.
    fn heartbeat_below(&self, name: &str, session_ms: u32) -> u32 {
        Some(self.number(name)).filter(|ms| *ms < session_ms).unwrap_or(HEARTBEAT_MS_DEFAULT)
    }

    /// Checks the values against each other.
    ///
    /// # Errors
    /// If the heartbeat interval is not below the session timeout.
    pub fn check(&self) -> Result<(), String> {
        for (heartbeat, session) in [(HEARTBEAT, SESSION), (SHARE_HEARTBEAT, SHARE_SESSION)] {
            let (ms, session_ms) = (self.number(heartbeat), self.number(session));
            if ms >= session_ms {
                return Err(format!("{heartbeat} ({ms}) must be below {session} ({session_ms})"));
            }
        }
        Ok(())
    }
}

/// An atomic change to the settings of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigureGroup {
    pub group: Arc<str>,
    /// `None` deletes a value.
    pub values: BTreeMap<Arc<str>, Option<Arc<str>>>,
}

impl ConfigureGroup {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = BytesMut::from(&[KIND][..]);
        put_text(&mut into, &self.group);
        into.put_u32_le(self.values.len() as u32);
        for (name, value) in &self.values {
            put_text(&mut into, name);
            into.put_u8(value.is_some().into());
            value.iter().for_each(|value| put_text(&mut into, value));
        }
        into.freeze()
    }

    fn decode(command: &Bytes) -> Result<ConfigureGroup, DecodeError> {
        let mut reader = Reader::new(command);
        reader.u8("kind")?;
        let (group, mut values) = (reader.text("group", CONSUMER_NAME_BYTES_MAX)?, BTreeMap::new());
        for _ in 0..reader.count("settings", GROUP_SETTINGS_BYTES_MAX, text_len(0) + 1)? {
            let (name, has_value) = (read_text(&mut reader)?, reader.flag("whether it has a value")?);
            values.insert(name, has_value.then(|| read_text(&mut reader)).transpose()?);
        }
        reader.finish()?;
        Ok(ConfigureGroup { group, values })
    }
}

fn read_text(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    reader.text("setting", GROUP_SETTINGS_BYTES_MAX)
}

/// The size of a group's settings in a snapshot.
fn bytes_of(group: &str, values: &KeptSettings) -> usize {
    let each = values.iter().map(|(name, value)| text_len(name.len()) + text_len(value.len()));
    text_len(group.len()) + 4 + each.sum::<usize>()
}

/// Invariant: each group has a value, and all take at most `GROUP_SETTINGS_BYTES_MAX`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SettingsByGroup(BTreeMap<Arc<str>, Arc<KeptSettings>>);

impl SettingsByGroup {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut into: Vec<u8> = Vec::new();
        for (group, values) in &self.0 {
            put_text(&mut into, group);
            into.put_u32_le(values.len() as u32);
            for (name, value) in values.iter() {
                put_text(&mut into, name);
                put_text(&mut into, value);
            }
        }
        into
    }

    /// Reads to the end. The caller checks the order.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<SettingsByGroup, DecodeError> {
        let (mut groups, mut bytes) = (BTreeMap::new(), 0);
        while reader.peek().is_some() {
            let (group, mut values) = (reader.text("group", CONSUMER_NAME_BYTES_MAX)?, KeptSettings::new());
            for _ in 0..reader.count("settings", GROUP_SETTINGS_BYTES_MAX, 2 * text_len(0))? {
                values.insert(read_text(reader)?, read_text(reader)?);
            }
            ensure(!values.is_empty(), || format!("group {group:?} has no settings"))?;
            bytes += bytes_of(&group, &values);
            groups.insert(group, Arc::new(values));
        }
        ensure(bytes <= GROUP_SETTINGS_BYTES_MAX, || format!("group settings take {bytes} bytes"))?;
        Ok(SettingsByGroup(groups))
    }
}

impl Catalog {
    #[must_use]
    pub fn group_settings(&self, name: &str) -> GroupSettings {
        GroupSettings(self.extras.group_settings.0.get(name).cloned())
    }

    /// The groups that have a setting, by name.
    pub fn configured_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.extras.group_settings.0.keys()
    }

    /// The settings that a group would have after a change.
    ///
    /// # Errors
    /// `LimitReached` if they do not fit.
    pub fn group_settings_after(&self, change: &ConfigureGroup) -> Result<GroupSettings, Rejection> {
        let mut values = self.group_settings(&change.group).0.map(Arc::unwrap_or_clone).unwrap_or_default();
        for (name, value) in &change.values {
            match value {
                Some(value) => drop(values.insert(name.clone(), value.clone())),
                None => drop(values.remove(name)),
            }
        }
        if values.is_empty() {
            return Ok(GroupSettings::default());
        }
        let others = self.extras.group_settings.0.iter().filter(|(group, _)| **group != change.group);
        let bytes: usize = others.map(|(group, values)| bytes_of(group, values)).sum();
        if bytes + bytes_of(&change.group, &values) > GROUP_SETTINGS_BYTES_MAX {
            let limit = GROUP_SETTINGS_BYTES_MAX as u64;
            return Err(Rejection::LimitReached { which: BOUND_OF_GROUP_SETTINGS, limit });
        }
        Ok(GroupSettings(Some(Arc::new(values))))
    }

    pub(super) fn configure_group(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let change = ConfigureGroup::decode(command).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        let settings = self.group_settings_after(&change)?;
        if settings != self.group_settings(&change.group) {
            let groups = &mut self.extras_mut().group_settings.0;
            match settings.0 {
                Some(values) => drop(groups.insert(change.group, values)),
                None => drop(groups.remove(&change.group)),
            }
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{genesis, Story};
    use super::super::{CatalogCommand, CatalogMachine, Restart};
    use super::*;
    use balsa_common::level::Level;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn configure(group: &str, values: &[(&str, Option<&str>)]) -> Bytes {
        let values = values.iter().map(|(name, value)| ((*name).into(), value.map(Into::into))).collect();
        ConfigureGroup { group: group.into(), values }.encode()
    }

    #[test]
    fn settings_have_their_golden_bytes_and_a_group_disappears_with_its_last_value() {
        let (mut story, command) = (Story::of(1), configure("g", &[("a", Some("x")), ("b", None)]));
        assert_eq!(command[..], b"\x6e\x01\0g\x02\0\0\0\x01\0a\x01\x01\0x\x01\0b\0"[..]);
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(4)));
        story.apply(&command);
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(b"\x6a\x01\0\0\0\x04\x0d\0\0\0\x01\0g\x01\0\0\0\x01\0a\x01\0x"));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().catalog().group_settings("g").get("a"), Some("x"));
        story.apply(&configure("g", &[("a", None)]));
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn the_heartbeat_interval_stays_below_the_session_timeout() {
        let mut story = Story::of(1);
        for (name, value, expected) in [
            (HEARTBEAT, "9000", (9_000, 45_000)),
            (SESSION, "9001", (9_000, 9_001)),
            (SESSION, "9000", (5_000, 9_000)),
            (SESSION, "1", (5_000, 6_000)),
        ] {
            story.apply(&configure("g", &[(name, Some(value))]));
            let settings = story.machine.catalog().group_settings("g");
            assert_eq!((settings.heartbeat_ms(), settings.session_ms()), expected, "{name}={value}");
        }
    }

    #[test]
    fn stored_text_is_interpreted_by_the_type_of_its_setting() {
        let with = |name: &str, value: &str| GroupSettings(Some(Arc::new([(name.into(), value.into())].into())));
        assert!(with(GroupSettings::COPY_RECORDS, "true").is_enabled(GroupSettings::COPY_RECORDS));
        assert!(with(GroupSettings::DEAD_LETTERS, "failed").dead_letter_topic().is_some());
        assert!(with(GroupSettings::DEAD_LETTERS, "").dead_letter_topic().is_none());
        assert!(with(HEARTBEAT, "44999").check().is_ok());
        assert!(with(HEARTBEAT, "45000").check().is_err());
    }

    #[test]
    fn at_the_limit_only_growth_is_refused() {
        let (mut story, quarter) = (Story::of(1), "x".repeat(GROUP_SETTINGS_BYTES_MAX / 4 - 12));
        for group in ["a", "b", "c", "d", "a"] {
            let result = story.apply(&configure(group, &[("n", Some(quarter.as_str()))]));
            assert!(matches!(result, CommandResult::Done { .. }), "{group}");
        }
        assert!(CatalogMachine::restore(&story.machine.snapshot()).is_ok());
        let more = configure("e", &[("n", Some(""))]);
        let full = Rejection::LimitReached { which: BOUND_OF_GROUP_SETTINGS, limit: GROUP_SETTINGS_BYTES_MAX as u64 };
        assert_eq!(story.apply(&more), CommandResult::Rejected(full));
        story.apply(&configure("a", &[("n", None)]));
        assert!(matches!(story.apply(&more), CommandResult::Done { .. }));
    }

    #[test]
    fn malformed_commands_and_oversized_sections_are_refused() {
        let trailing = [&configure("g", &[("a", None)])[..], &[0]].concat();
        assert_eq!(Story::of(1).apply(&trailing.into()), CommandResult::Rejected(Rejection::Malformed));
        let fifth = Arc::new(KeptSettings::from([("n".into(), "x".repeat(GROUP_SETTINGS_BYTES_MAX / 5).into())]));
        let section = SettingsByGroup(["a", "b", "c", "d", "e"].map(|it| (it.into(), fifth.clone())).into()).encode();
        assert!(SettingsByGroup::decode(&mut Reader::new(&section.into())).is_err());
    }

    #[test]
    fn no_setting_is_stored_before_the_bootstrap() {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        assert_eq!(story.apply(&configure("g", &[("a", Some("x"))])), CommandResult::Rejected(Rejection::NotFound));
    }

    #[test]
    fn a_restored_cluster_keeps_the_settings() {
        let mut story = Story::of(1);
        story.apply(&configure("g", &[(SESSION, Some("7000"))]));
        let (old, CatalogCommand::Bootstrap(bootstrap)) = (story.machine.view(), genesis(1)) else { unreachable!() };
        let restart = Restart { since: old.timestamp(), now: old.timestamp(), random: [1, 2] };
        assert_eq!(old.for_new_cluster(&bootstrap, &restart, 0).group_settings("g").session_ms(), 7_000);
    }
}
