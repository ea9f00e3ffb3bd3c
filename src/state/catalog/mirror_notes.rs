//! What mirrors remember in their target: their reports, and which schemas, ACLs and queues are copies.
//!
//! ```text
//! set notes  122 | notes u32 x { kind u8 | name | id | value }, where an empty value removes one     from level 6 on
//! ```

use super::view::Catalog;
use crate::codec::{ensure, put_bytes, put_text, text_len, DecodeError, Reader};
use balsa_common::level::Level;
use balsa_common::limits::MIRROR_NOTES_BYTES_MAX;
use balsa_common::results::Rejection;
use balsa_common::wire::internal::{mirror_note::Kind, mirror_report::Item, MirrorReport};
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const LEVEL_OF_MIRROR_NOTES: Level = Level(6);
/// As `Rejection::LimitReached` numbers it.
pub const BOUND_OF_MIRROR_NOTES: u64 = 51;
pub const NOTE_NAME_BYTES_MAX: usize = 4_096;
pub(super) const KIND: u8 = 122;
pub(super) const LEN_MAX: usize = 5 + MIRROR_NOTES_BYTES_MAX;
const NOTE_LEN_MIN: usize = 1 + 2 * text_len(0) + 4;
/// The rest is reserved for notes on topics, so that a report can say that the others do not fit.
const OTHERS_BYTES_MAX: usize = MIRROR_NOTES_BYTES_MAX / 4 * 3;

pub type NoteKind = Kind;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NoteKey {
    pub kind: Kind,
    /// Of a topic, group or subject.
    pub name: Arc<str>,
    pub id: Arc<str>,
}

impl NoteKey {
    fn is_on_topic(&self) -> bool {
        matches!(self.kind, Kind::Report | Kind::Unchecked)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorNotes(pub BTreeMap<NoteKey, Bytes>);

impl MirrorNotes {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = BytesMut::from(&[KIND][..]);
        into.put_u32_le(self.0.len() as u32);
        for (key, value) in &self.0 {
            into.put_u8(key.kind as u8);
            put_text(&mut into, &key.name);
            put_text(&mut into, &key.id);
            put_bytes(&mut into, value);
        }
        into.freeze()
    }

    fn read(reader: &mut Reader<'_>) -> Result<MirrorNotes, DecodeError> {
        let mut notes = BTreeMap::new();
        reader.u8("kind")?;
        for _ in 0..reader.count("notes", MIRROR_NOTES_BYTES_MAX, NOTE_LEN_MIN)? {
            let (field, code) = ("kind of a note", reader.u8("kind of a note")?);
            let kind = Kind::try_from(i32::from(code)).or(Err(DecodeError::Forbidden { field, value: code.into() }))?;
            let (name, id) = (reader.text("name", NOTE_NAME_BYTES_MAX)?, reader.text("id", NOTE_NAME_BYTES_MAX)?);
            let key = NoteKey { kind, name, id };
            ensure(notes.keys().next_back() < Some(&key), || format!("note {key:?} is out of order"))?;
            notes.insert(key, Bytes::copy_from_slice(&reader.slice("value of a note")?));
        }
        Ok(MirrorNotes(notes))
    }

    fn bytes(&self, with_topics: bool) -> usize {
        let counted = self.0.iter().filter(|(key, _)| with_topics || !key.is_on_topic());
        counted.map(|(key, value)| NOTE_LEN_MIN + key.name.len() + key.id.len() + value.len()).sum()
    }
}

impl Catalog {
    pub fn mirror_notes(&self, kind: Kind) -> impl Iterator<Item = (&NoteKey, &Bytes)> {
        let first = NoteKey { kind, name: "".into(), id: "".into() };
        let of_kind = self.mirror_notes.0.range(first..).take_while(move |(key, _)| key.kind == kind);
        of_kind.filter(|(key, _)| self.is_current(key))
    }

    /// What a promotion would lack, by the stored reports.
    pub fn missing_in_mirrors(&self) -> impl Iterator<Item = Item> + '_ {
        let reports = self.mirror_notes(Kind::Report).flat_map(|(_, value)| MirrorReport::decode(&value[..]));
        reports.flat_map(|report| report.items).filter(|item| item.is_missing)
    }

    /// A note on a topic ends with its promotion.
    fn is_current(&self, key: &NoteKey) -> bool {
        !key.is_on_topic() || self.topic(&key.name).is_some_and(|topic| self.is_mirrored(topic.id))
    }

    pub(super) fn forget_notes_on(&mut self, topic: &str) {
        let stays = |key: &NoteKey| !key.is_on_topic() || *key.name != *topic;
        if !self.mirror_notes.0.keys().all(stays) {
            Arc::make_mut(&mut self.mirror_notes).0.retain(|key, _| stays(key));
        }
    }

    pub(super) fn set_mirror_notes(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let (mut reader, mut notes) = (Reader::new(command), MirrorNotes::clone(&self.mirror_notes));
        notes.0.extend(MirrorNotes::read(&mut reader).map_err(|_| Rejection::Malformed)?.0);
        reader.finish().map_err(|_| Rejection::Malformed)?;
        notes.0.retain(|key, value| !value.is_empty() && self.is_current(key));
        for (with_topics, limit) in [(false, OTHERS_BYTES_MAX), (true, MIRROR_NOTES_BYTES_MAX)] {
            if notes.bytes(with_topics) > limit {
                return Err(Rejection::LimitReached { which: BOUND_OF_MIRROR_NOTES, limit: limit as u64 });
            }
        }
        self.mirror_notes = Arc::new(notes);
        Ok(0)
    }

    pub(super) fn encode_mirror_notes(&self, into: &mut BytesMut) {
        if !self.mirror_notes.0.is_empty() {
            into.put_slice(&self.mirror_notes.encode());
        }
    }

    pub(super) fn decode_mirror_notes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        if reader.peek() == Some(KIND) {
            self.mirror_notes = Arc::new(MirrorNotes::read(reader)?);
            ensure(!self.mirror_notes.0.is_empty(), || "there are no notes of mirrors".into())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{create, node, Story};
    use crate::catalog::{CatalogCommand, CatalogMachine, ConfigureTopic, NodeRegistration, MIRROR_SETTING};
    use balsa_common::limits::KEPT_SETTINGS_BYTES_MAX;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn note(kind: Kind, name: &str, bytes: usize) -> Bytes {
        MirrorNotes([(NoteKey { kind, name: name.into(), id: "i".into() }, vec![7; bytes].into())].into()).encode()
    }

    fn setting(topic: &str, name: &str, value: &str) -> Bytes {
        ConfigureTopic { name: topic.into(), kept: [(name.into(), Some(value.into()))].into(), ..Default::default() }
            .encode()
    }

    fn accepts(story: &mut Story, command: Bytes) -> bool {
        let result = story.apply(&command);
        story.machine = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
        !matches!(result, CommandResult::Rejected(_))
    }

    fn mirror(story: &mut Story, topic: &str) {
        story.done(create(topic, 1, 1));
        assert!(accepts(story, setting(topic, MIRROR_SETTING, "copying")));
    }

    #[test]
    fn a_note_on_a_topic_ends_with_its_promotion_or_deletion_and_others_stay() {
        let story = &mut Story::of(1);
        let names =
            |story: &Story, kind| String::from_iter(story.machine.catalog().mirror_notes(kind).map(|it| &*it.0.name));
        for topic in ["a", "b", "c"] {
            mirror(story, topic);
            assert!([Kind::Report, Kind::Unchecked, Kind::Queue]
                .iter()
                .all(|kind| accepts(story, note(*kind, topic, 1))));
        }
        assert!(accepts(story, setting("a", MIRROR_SETTING, "promoted")) && accepts(story, note(Kind::Queue, "c", 0)));
        story.done(CatalogCommand::DeleteTopic { name: "b".into() });
        assert!(accepts(story, note(Kind::Report, "b", 1)), "a late note on the deleted topic");
        mirror(story, "b");
        assert_eq!([Kind::Report, Kind::Unchecked, Kind::Queue].map(|kind| names(story, kind)), ["c", "c", "ab"]);
        let command = note(Kind::Unchecked, "c", 1);
        assert_eq!(command[..], [122, 1, 0, 0, 0, 1, 1, 0, b'c', 1, 0, b'i', 1, 0, 0, 0, 7]);
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(6)));
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(6));
    }

    #[test]
    fn only_missing_items_of_topics_that_are_still_mirrored_count_and_malformed_notes_are_rejected() {
        let (story, item) = (&mut Story::of(1), |is_missing| Item { is_missing, ..Item::default() });
        mirror(story, "a");
        let report = MirrorReport { items: vec![item(false), item(true)], topics: String::new() }.encode_to_vec();
        let key = NoteKey { kind: Kind::Report, name: "a".into(), id: "".into() };
        assert!(accepts(story, MirrorNotes([(key, report.into())].into()).encode()));
        assert_eq!(Vec::from_iter(story.machine.catalog().missing_in_mirrors()), [item(true)]);
        assert!(accepts(story, setting("a", MIRROR_SETTING, "promoted")));
        assert_eq!(story.machine.catalog().missing_in_mirrors().count(), 0);
        let one = note(Kind::Queue, "a", 1);
        let twice = [&[KIND, 2, 0, 0, 0], &one[5..], &one[5..]].concat();
        assert!(!accepts(story, twice.into()) && !accepts(story, [&one[..], &[0]].concat().into()));
    }

    #[test]
    fn a_quarter_of_the_limit_is_reserved_for_topics() {
        let story = &mut Story::of(1);
        mirror(story, "a");
        for (kind, bytes) in [(Kind::Acl, (1_536 << 10) - 11), (Kind::Report, (512 << 10) - 11)] {
            assert!(!accepts(story, note(kind, "a", bytes + 1)) && accepts(story, note(kind, "a", bytes)));
        }
    }

    #[test]
    fn from_level_6_the_stage_does_not_count_against_the_limit_for_settings() {
        for level in [5, 6] {
            let story = &mut Story::of_level_5(1);
            if level == 6 {
                story.done(CatalogCommand::RegisterNode(NodeRegistration {
                    version: "0.6.0 level 6/6".into(),
                    ..node(1)
                }));
            }
            mirror(story, "a");
            for (number, bytes) in std::iter::repeat_n(1 << 15, KEPT_SETTINGS_BYTES_MAX >> 15).enumerate() {
                accepts(story, setting("a", &number.to_string(), &"x".repeat(bytes)));
            }
            let lengths = Vec::from_iter(0..1 << 15);
            let longest = lengths.partition_point(|len| accepts(story, setting("a", "rest", &"x".repeat(*len)))) - 1;
            assert!(!accepts(story, setting("a", "rest", &"x".repeat(longest + 1))));
            assert!(accepts(story, setting("a", "rest", &"x".repeat(longest))));
            assert_eq!(accepts(story, setting("a", MIRROR_SETTING, "promoting")), level == 6);
            assert_eq!(accepts(story, setting("a", "message.timestamp.type", "CreateTime")), level == 6);
            if level == 6 {
                mirror(story, "b");
            }
        }
    }
}
