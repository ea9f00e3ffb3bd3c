//! Topic settings that are stored under Kafka's names. `cleanup` interprets some. The others have no effect, but Kafka
//! tools expect to read back the values that they set.
//!
//! They share one command with the other settings, so that a change or a creation is atomic.
//!
//! ```text
//! configure topic 96 | name | changed u8 | settings | batch bytes max u32 (the highest: stays)         from level 3 on
//!                    | kept u32 x { name | u8 = 1 | value } or { name | u8 = 0 }, which forgets one
//! create with them 109 | length u32 | create topic | configure topic                                   from level 4 on
//! ```

use super::command::CatalogCommand;
use super::settings::SettingsChange;
use super::state::batch_bytes;
use super::view::{Catalog, Topic};
use super::{INHERITED_RETENTION, LEVEL_OF_MIRROR_NOTES, MIRROR_SETTING};
use crate::codec::{ensure, put_bytes, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{NodeId, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::{KEPT_SETTINGS_BYTES_MAX, TOPICS_MAX, TOPIC_NAME_BYTES_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Since when a topic can be configured so.
pub const LEVEL_OF_KEPT: Level = Level(3);
/// Since when a topic can be created with its settings in one command.
pub const LEVEL_OF_CONFIGURED_CREATION: Level = Level(4);
/// The command's kind, and the first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 96;
pub(super) const KIND_CREATE: u8 = 109;
pub(super) const UNCOUNTED_LEN_MAX: usize = 16
    + 4
    + text_len(MIRROR_SETTING.len())
    + text_len("promoting".len())
    + text_len(INHERITED_RETENTION.len())
    + text_len(19)
    + text_len(CREATE_TIME.0.len())
    + text_len(CREATE_TIME.1.len());
/// Kafka Streams sets this default on each of its topics. Before level 6 it was not stored, and took no room.
const CREATE_TIME: (&str, &str) = ("message.timestamp.type", "CreateTime");
/// The largest batch stays.
const STAYS: u32 = u32::MAX;

/// By name.
pub type KeptSettings = BTreeMap<Arc<str>, Arc<str>>;

/// What is to be changed about a topic, all of it or nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfigureTopic {
    pub name: Arc<str>,
    pub change: SettingsChange,
    /// Zero: `BATCH_BYTES_DEFAULT`.
    pub batch_bytes_max: Option<u32>,
    /// `None` forgets one.
    pub kept: BTreeMap<Arc<str>, Option<Arc<str>>>,
}

impl ConfigureTopic {
    /// Encodes the command for a log entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        into.put_u8(KIND);
        put_text(&mut into, &self.name);
        self.change.encode(&mut into);
        into.put_u32_le(self.batch_bytes_max.unwrap_or(STAYS));
        into.put_u32_le(self.kept.len() as u32);
        for (name, value) in &self.kept {
            put_text(&mut into, name);
            into.put_u8(value.is_some().into());
            value.iter().for_each(|value| put_text(&mut into, value));
        }
        into.freeze()
    }

    /// Encodes a command that creates the topic and configures it.
    pub(super) fn encode_with(&self, create: &CatalogCommand) -> Bytes {
        let mut into = BytesMut::from(&[KIND_CREATE][..]);
        put_bytes(&mut into, &create.encode());
        into.put_slice(&self.encode());
        into.freeze()
    }

    fn decode_with_creation(command: &Bytes) -> Result<(CatalogCommand, ConfigureTopic), DecodeError> {
        let mut reader = Reader::new(command);
        reader.u8("kind")?;
        Ok((CatalogCommand::decode(&reader.slice("creation")?)?, ConfigureTopic::decode(&reader.rest())?))
    }

    fn decode(command: &Bytes) -> Result<ConfigureTopic, DecodeError> {
        let mut reader = Reader::new(command);
        reader.u8("kind")?;
        let name = reader.text("topic name", TOPIC_NAME_BYTES_MAX)?;
        let change = SettingsChange::decode(&mut reader)?;
        let batch_bytes_max = Some(reader.u32("batch bytes max")?).filter(|limit| *limit != STAYS);
        let mut kept = BTreeMap::new();
        for _ in 0..reader.count("settings", KEPT_SETTINGS_BYTES_MAX, text_len(0) + 1)? {
            let name = reader.text("setting", KEPT_SETTINGS_BYTES_MAX)?;
            let has_value = reader.flag("whether it has a value")?;
            let value = has_value.then(|| reader.text("value of a setting", KEPT_SETTINGS_BYTES_MAX)).transpose()?;
            kept.insert(name, value);
        }
        reader.finish()?;
        Ok(ConfigureTopic { name, change, batch_bytes_max, kept })
    }
}

/// From level 6 on, a mirror's stage is not counted, so that the limit cannot stop a promotion. Nor is an inherited retention.
fn bytes_of(kept: &KeptSettings, counts_stage: bool) -> usize {
    let is_free =
        |name: &str, value: &str| [MIRROR_SETTING, INHERITED_RETENTION].contains(&name) || (name, value) == CREATE_TIME;
    let counted = kept.iter().filter(|&(name, value)| counts_stage || !is_free(name, value));
    match counted.map(|(name, value)| text_len(name.len()) + text_len(value.len())).sum::<usize>() {
        0 => 0,
        bytes => 16 + 4 + bytes,
    }
}

impl Catalog {
    /// The settings of a topic that are stored under Kafka's names.
    #[must_use]
    pub fn kept_settings(&self, topic: TopicId) -> Option<&Arc<KeptSettings>> {
        self.kept.get(&topic)
    }

    /// Applies the command, if it is that.
    pub(super) fn configure(&mut self, command: &Bytes, unreachable: &[NodeId]) -> Option<Result<u64, Rejection>> {
        if command.first() == Some(&KIND_CREATE) {
            return Some(self.create_configured(command, unreachable));
        }
        (command.first() == Some(&KIND)).then(|| {
            let configure = ConfigureTopic::decode(command).map_err(|_| Rejection::Malformed)?;
            self.configure_topic(configure).map(|()| 0)
        })
    }

    /// A topic that was meant to be compacted must never exist without that policy: retention would delete its records.
    fn create_configured(&mut self, command: &Bytes, unreachable: &[NodeId]) -> Result<u64, Rejection> {
        let Ok((create @ CatalogCommand::CreateTopic { .. }, configure)) =
            ConfigureTopic::decode_with_creation(command)
        else {
            return Err(Rejection::Malformed);
        };
        let mut next = self.clone();
        let created = next.decide(create, unreachable)?;
        // A late duplicate must not undo changes that were made since.
        if self.topic(&configure.name).is_none() {
            next.configure_topic(configure)?;
        }
        *self = next;
        Ok(created)
    }

    fn configure_topic(&mut self, configure: ConfigureTopic) -> Result<(), Rejection> {
        let topic = &self.topic(&configure.name).ok_or(Rejection::NotFound)?.clone();
        let batch_bytes_max = configure.batch_bytes_max.map_or(Ok(topic.batch_bytes_max), batch_bytes)?;
        let changed = Topic { settings: topic.settings.with(configure.change), batch_bytes_max, ..Topic::clone(topic) };
        let mut kept = self.kept.get(&topic.id).map(|kept| KeptSettings::clone(kept)).unwrap_or_default();
        for (name, value) in configure.kept {
            match value {
                Some(value) => drop(kept.insert(name, value)),
                None => drop(kept.remove(&name)),
            }
        }
        let counts_stage = !self.supports(LEVEL_OF_MIRROR_NOTES);
        let others = self.kept.iter().filter(|(id, _)| **id != topic.id).map(|(_, kept)| bytes_of(kept, counts_stage));
        if !kept.is_empty() && others.sum::<usize>() + bytes_of(&kept, counts_stage) > KEPT_SETTINGS_BYTES_MAX {
            let limit = KEPT_SETTINGS_BYTES_MAX as u64;
            return Err(Rejection::LimitReached { which: BOUND_OF_KEPT, limit });
        }

        self.note_archived(topic.id, &kept)?;

        // Nothing refuses from here on.
        let is_same = self.kept.get(&topic.id).map_or(kept.is_empty(), |known| **known == kept);
        if is_same && changed == **topic {
            return Ok(());
        }
        match kept.is_empty() {
            true => drop(self.kept.remove(&changed.id)),
            false => drop(self.kept.insert(changed.id, Arc::new(kept))),
        }
        self.set_topic(changed);
        Ok(())
    }

    pub(super) fn encode_kept(&self, into: &mut BytesMut) {
        if self.kept.is_empty() {
            return;
        }
        into.put_u32_le(self.kept.len() as u32);
        for (topic, kept) in &self.kept {
            into.put_slice(&topic.0);
            into.put_u32_le(kept.len() as u32);
            for (name, value) in kept.iter() {
                put_text(into, name);
                put_text(into, value);
            }
        }
    }

    pub(super) fn decode_kept(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("topics with settings", TOPICS_MAX, 16 + 4)? {
            let topic = TopicId(reader.array("topic with settings")?);
            let mut kept = KeptSettings::new();
            for _ in 0..reader.count("settings", KEPT_SETTINGS_BYTES_MAX, 2 * text_len(0))? {
                let name = reader.text("setting", KEPT_SETTINGS_BYTES_MAX)?;
                let is_in_order = kept.last_key_value().is_none_or(|(last, _)| *last < name);
                ensure(is_in_order, || format!("setting {name:?} is out of order"))?;
                kept.insert(name, reader.text("value of a setting", KEPT_SETTINGS_BYTES_MAX)?);
            }
            let is_in_order = self.kept.last_key_value().is_none_or(|(last, _)| *last < topic);
            ensure(is_in_order && !kept.is_empty(), || format!("the settings of topic {topic} are invalid"))?;
            self.kept.insert(topic, Arc::new(kept));
        }
        ensure(!self.kept.is_empty(), || "no topic has settings".into())
    }

    /// Checks this part of a snapshot against the topics.
    pub(super) fn check_kept(&self) -> Result<(), DecodeError> {
        let bytes: usize = self.kept.values().map(|kept| bytes_of(kept, false)).sum();
        ensure(bytes <= KEPT_SETTINGS_BYTES_MAX, || format!("settings take {bytes} bytes"))?;
        let stray = self.kept.keys().find(|topic| self.topic_by_id(**topic).is_none());
        ensure(stray.is_none(), || {
            format!("topic {} has settings but does not exist", stray.copied().unwrap_or_default())
        })
    }
}

/// The one bound, as `Rejection::LimitReached` numbers it: the bytes of all that is kept.
pub const BOUND_OF_KEPT: u64 = 48;

#[cfg(test)]
mod tests {
    use super::super::tests::Story;
    use super::super::{CatalogCommand, CatalogMachine, TopicSettings};
    use super::*;
    use balsa_common::ids::{LogIndex, Term, TimestampMs};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, EntryStamp, StateMachine};

    fn configure(name: &str, kept: &[(&str, Option<&str>)]) -> ConfigureTopic {
        let change = SettingsChange { retention_ms: Some(Some(7)), ..SettingsChange::default() };
        let kept = kept.iter().map(|(name, value)| ((*name).into(), value.map(Into::into))).collect();
        ConfigureTopic { name: name.into(), change, batch_bytes_max: Some(5_000), kept }
    }

    fn run(machine: &mut CatalogMachine, command: &Bytes) -> CommandResult {
        let place = EntryStamp { index: LogIndex(9), term: Term(1), timestamp: TimestampMs(1) };
        machine.apply(place, command).result
    }

    #[test]
    fn a_topic_is_created_with_its_policy_or_not_at_all() {
        let (mut machine, topic, settings) = (Story::of(1).machine, TopicId([3; 16]), TopicSettings::default());
        let create = CatalogCommand::CreateTopic {
            topic,
            name: "t".into(),
            partitions: 1,
            replication: 1,
            batch_bytes_max: 0,
            settings,
        };
        let policy = |policy| configure("t", &[("cleanup.policy", Some(policy))]);
        let refused = ConfigureTopic { batch_bytes_max: Some(u32::MAX - 1), ..policy("compact") };
        assert!(matches!(run(&mut machine, &refused.encode_with(&create)), CommandResult::Rejected(_)));
        assert_eq!(machine.view().topic("t"), None);

        let command = policy("compact").with_creation(&create).command;
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(4)));
        assert!(CatalogCommand::adds_data(&command));
        run(&mut machine, &command);
        assert_eq!(Vec::from_iter(machine.view().compacted_topics().map(|(id, _)| id)), [topic]);
        assert!(machine.view().keeps_all_by_policy("t"));

        run(&mut machine, &policy("delete").encode());
        assert!(matches!(run(&mut machine, &command), CommandResult::Done { .. }));
        assert_eq!(machine.view().compacted_topics().count(), 0, "a duplicate changes nothing");
        assert!(!machine.view().keeps_all_by_policy("t"));

        for (name, stage) in ["copying", "promoting", "promoted"].into_iter().zip(crate::catalog::MirrorStage::ALL) {
            run(&mut machine, &configure("t", &[("balsa.mirror", Some(name))]).encode());
            assert_eq!(machine.view().mirror_stage(topic), Some(stage));
            assert_eq!(machine.view().is_mirrored(topic), name != "promoted");
        }
    }

    #[test]
    fn a_topic_takes_all_settings_or_none_and_they_go_with_it() {
        let mut machine = Story::of(1).machine;
        let (topic, name): (_, Arc<str>) = (TopicId([3; 16]), "t".into());
        let [partitions, replication, batch_bytes_max] = [1, 1, 0];
        let settings = TopicSettings::default();
        let create = CatalogCommand::CreateTopic {
            topic,
            name: name.clone(),
            partitions,
            replication,
            batch_bytes_max,
            settings,
        };
        run(&mut machine, &create.encode());
        let set = configure("t", &[("flush.ms", Some("9")), ("segment.ms", Some("8")), ("no.such", None)]);
        assert_eq!(ConfigureTopic::decode(&set.encode()), Ok(set.clone()));
        assert!(matches!(run(&mut machine, &set.encode()), CommandResult::Done { .. }));
        run(&mut machine, &configure("t", &[("segment.ms", None)]).encode());
        let known = machine.view();
        assert_eq!(**known.kept_settings(topic).unwrap(), KeptSettings::from([("flush.ms".into(), "9".into())]));
        let changed = known.topic("t").unwrap();
        assert_eq!((changed.settings.retention_ms, changed.batch_bytes_max), (Some(7), 5_000));

        let long = "x".repeat(60_000);
        let names: Vec<String> = (0..9).map(|number| number.to_string()).collect();
        let much: Vec<(&str, Option<&str>)> = names.iter().map(|name| (&**name, Some(&*long))).collect();
        let refused = run(&mut machine, &ConfigureTopic { batch_bytes_max: Some(7), ..configure("t", &much) }.encode());
        assert!(matches!(refused, CommandResult::Rejected(Rejection::LimitReached { which: BOUND_OF_KEPT, .. })));
        assert_eq!(machine.view().topic("t").unwrap().batch_bytes_max, 5_000);

        let snapshot = machine.snapshot();
        assert_eq!((snapshot[0], CatalogMachine::level_of_snapshot(&snapshot)), (KIND, LEVEL_OF_KEPT));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().snapshot(), snapshot);
        run(&mut machine, &CatalogCommand::DeleteTopic { name }.encode());
        assert!(machine.view().kept_settings(topic).is_none());
        assert_ne!(machine.snapshot()[0], KIND, "programs of the level before can read it again");
    }
}
