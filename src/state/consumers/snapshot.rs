//! The sections of the consumer groups' snapshot. `docs/formats/snapshots.md` has their layouts.
//!
//! Decoding checks order and limits, and reports the violation.

use super::command::{Generation, OffsetCommit};
use super::machine::{CommittedOffset, ConsumerGroup, Consumers};
use super::{versioned, Subscriber, Subscribers, TopicPartition, Transactional};
use crate::codec::{ensure, put_numbers, put_text, DecodeError, Reader};
use crate::form::Form;
use crate::loading::{Builder, ChunkLoader};
use crate::partition::jumps::{Jump, JUMPS_MAX};
use crate::sections::{has_sections, items, Items, Section, Sections};
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;
use balsa_common::limits::{CONSUMERS_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use balsa_group::machine::{Chunks, Loader};
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;
use std::sync::Arc;

const SECTIONS: Sections<Consumers, ConsumersBuilder> = Sections::new(&[
    Section::new(1, 2 * 8 + 1, Consumers::encode_header, ConsumersBuilder::decode_header),
    Section::new(2, 1 + JUMPS_MAX * 16, Consumers::encode_jumps, ConsumersBuilder::decode_jumps),
    Section::list(3, Consumers::group_items, |builder, reader| builder.decode_group_item(GroupLayout::FULL, reader)),
    Section::list(4, Consumers::id_items, |builder, reader| builder.consumers.decode_transactional(reader)),
]);

// For a state that is stored in bases. The size of the state does not count the heads of sections, the lengths of absent
// metadata, and the epochs of groups without subscribers. They add at most a quarter: 9 bytes to the smallest group, which
// counts for 37. One byte stays for the tag of the machine.
const _: () = assert!(SECTIONS.len_max() + CONSUMERS_BYTES_MAX / 4 * 5 < SNAPSHOT_BYTES_MAX);

impl SteppedSnapshot for Consumers {
    const NAME: &'static str = "consumers";

    fn encode(&self, into: &mut BytesMut) {
        into.reserve(self.bytes());
        match self.form {
            Form::Versioned => self.encode_versioned(into),
            Form::Sections => SECTIONS.encode(self, into),
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn decode(snapshot: &Bytes) -> Result<Consumers, DecodeError> {
        ChunkLoader::new(ConsumersBuilder::new(None)).decode(snapshot)
    }

    fn is_large(&self) -> bool {
        self.is_large
    }

    fn chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        match self.form {
            Form::Versioned => self.versioned_chunks(chunk_bytes),
            Form::Sections => SECTIONS.chunks(self, chunk_bytes),
        }
    }

    fn loader(older: Option<Arc<Consumers>>) -> Box<dyn Loader<Consumers>> {
        Box::new(ChunkLoader::new(ConsumersBuilder::new(older)))
    }

    fn level_of(snapshot: &Bytes) -> Level {
        match has_sections(snapshot) {
            true => SECTIONS.level_of(snapshot),
            false => versioned::level_of(snapshot),
        }
    }
}

/// Which fields a group has. Early versions of the versioned form lack some.
#[derive(Clone, Copy)]
pub(super) struct GroupLayout {
    pub has_metadata: bool,
    pub has_subscribers: bool,
}

impl GroupLayout {
    const FULL: GroupLayout = GroupLayout { has_metadata: true, has_subscribers: true };
}

/// One group can outgrow a chunk, so its subscribers and offsets are items of their own.
pub(super) enum GroupItem<'a> {
    /// Up to the numbers of its offsets and subscribers, which follow it.
    Group(&'a str, &'a ConsumerGroup),
    Subscriber(&'a str, &'a Subscriber),
    Offset(TopicPartition, &'a CommittedOffset),
}

impl GroupItem<'_> {
    pub fn encode(self, layout: GroupLayout, into: &mut BytesMut) {
        match self {
            GroupItem::Group(name, group) => {
                put_text(into, name);
                into.put_u64_le(group.used.0);
                group.generation.encode(layout.has_metadata, into);
                into.put_u32_le(group.offsets.len() as u32);
                if layout.has_subscribers {
                    group.subscribers.encode_header(into);
                }
            }
            GroupItem::Subscriber(id, member) => Subscribers::encode_member(into, id, member),
            GroupItem::Offset((topic, partition), CommittedOffset { offset, epoch, text, committed }) => {
                OffsetCommit { topic, partition, offset: *offset, epoch: *epoch, text: text.clone() }.encode(into);
                into.put_u64_le(committed.0);
            }
        }
    }
}

pub(super) fn put_transactional(into: &mut BytesMut, id: &str, state: &Transactional) {
    put_text(into, id);
    state.encode(into);
}

impl Consumers {
    fn encode_header(&self, into: &mut BytesMut) {
        put_numbers(into, [self.steps, self.timestamp.0]);
        into.put_u8(self.is_large.into());
    }

    pub(super) fn encode_jumps(&self, into: &mut BytesMut) {
        if self.jumps.iter().len() == 0 {
            return;
        }
        into.put_u8(self.jumps.iter().len() as u8);
        self.jumps.iter().for_each(|jump| put_numbers(into, [jump.at.0, jump.by]));
    }

    pub(super) fn groups_in_items(&self) -> impl Iterator<Item = GroupItem<'_>> + Send {
        self.groups.iter().flat_map(|(name, group)| {
            once(GroupItem::Group(name, group))
                .chain(group.subscribers.iter().map(|(id, member)| GroupItem::Subscriber(id, member)))
                .chain(group.offsets.iter().map(|(at, entry)| GroupItem::Offset(*at, entry)))
        })
    }

    fn group_items(&self) -> Items<'_> {
        items(self.groups_in_items(), |into, item| item.encode(GroupLayout::FULL, into))
    }

    fn id_items(&self) -> Items<'_> {
        items(self.transactions.iter(), |into, (id, state)| put_transactional(into, id, state))
    }
}

#[derive(Default)]
pub(super) struct ConsumersBuilder {
    /// The state that this one replaces.
    older: Option<Arc<Consumers>>,
    pub consumers: Consumers,
    /// The group whose subscribers and offsets are being read.
    group: Option<(Arc<str>, ConsumerGroup)>,
    subscribers_left: u32,
    offsets_left: u32,
    pub versioned: versioned::Progress,
}

impl Builder for ConsumersBuilder {
    type State = Consumers;

    const SECTIONS: Sections<Consumers, ConsumersBuilder> = SECTIONS;

    fn read_versioned(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        self.read_versioned_chunk(chunk)
    }

    fn build(mut self, form: Form) -> Result<Consumers, DecodeError> {
        if form == Form::Versioned {
            self.check_versioned()?;
        }
        ensure(self.group.is_none(), || "subscribers or offsets are missing".into())?;
        let (bytes, limit) = (self.consumers.bytes, self.consumers.limit_bytes());
        ensure(bytes <= limit, || format!("{bytes} bytes; at most {limit}"))?;
        self.consumers.form = form;
        Ok(self.consumers)
    }
}

impl ConsumersBuilder {
    fn new(older: Option<Arc<Consumers>>) -> ConsumersBuilder {
        ConsumersBuilder { older, ..ConsumersBuilder::default() }
    }

    fn decode_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.consumers.steps = reader.u64("steps")?;
        self.consumers.timestamp = TimestampMs(reader.u64("log time")?);
        self.consumers.is_large = reader.flag("raised limit")?;
        Ok(())
    }

    pub(super) fn decode_jumps(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let (count, mut last) = (reader.u8("clock jumps")?, TimestampMs::ZERO);
        ensure(usize::from(count) <= JUMPS_MAX, || format!("{count} clock jumps; at most {JUMPS_MAX}"))?;
        for _ in 0..count {
            let (at, by) = (TimestampMs(reader.u64("time after a jump")?), reader.u64("length of a jump")?);
            ensure(last < at && at <= self.consumers.timestamp && by > 0, || {
                format!("the log's time cannot have jumped to {} by {by}", at.0)
            })?;
            self.consumers.jumps.add(Jump { at, by, ..Jump::default() });
            last = at;
        }
        Ok(())
    }

    /// Reads the next subscriber or offset of the current group, or else the next group.
    pub(super) fn decode_group_item(
        &mut self,
        layout: GroupLayout,
        reader: &mut Reader<'_>,
    ) -> Result<(), DecodeError> {
        match &mut self.group {
            Some((_, group)) if self.subscribers_left > 0 => {
                group.subscribers.decode_member(reader)?;
                self.subscribers_left -= 1;
            }
            Some((_, group)) => {
                decode_offset(group, reader)?;
                self.offsets_left -= 1;
            }
            None => self.decode_group(layout, reader)?,
        }
        if let Some((name, group)) = self.group.take_if(|_| self.subscribers_left == 0 && self.offsets_left == 0) {
            let older = self.older.as_ref().and_then(|older| older.group(&name)).map(|older| &**older);
            let shared = older.filter(|older| **older == group).cloned();
            self.consumers.set_group(name, shared.unwrap_or(group));
        }
        Ok(())
    }

    fn decode_group(&mut self, layout: GroupLayout, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let name = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
        let follows = self.consumers.groups.last().is_none_or(|(last, _)| *last < name);
        ensure(!name.is_empty() && follows, || format!("group {name:?} is out of order"))?;
        let used = TimestampMs(reader.u64("last use")?);
        ensure(used <= self.consumers.timestamp, || "a group was used after the log's time".into())?;
        let generation = Arc::new(Generation::decode(layout.has_metadata, reader)?);
        let mut group = ConsumerGroup { used, generation, ..ConsumerGroup::default() };
        self.offsets_left = reader.u32("positions")?;
        if layout.has_subscribers {
            (group.subscribers, self.subscribers_left) = Subscribers::decode_header(reader)?;
        }
        ensure(!group.is_share() || (self.offsets_left == 0 && group.generation.members.is_empty()), || {
            format!("share group {name:?} has committed offsets or classic members")
        })?;
        self.group = Some((name, group));
        Ok(())
    }
}

fn decode_offset(group: &mut ConsumerGroup, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    let commit = OffsetCommit::decode(reader)?;
    let (topic, partition) = (commit.topic, commit.partition);
    ensure(group.offsets.last().is_none_or(|(last, _)| *last < (topic, partition)), || {
        format!("the committed offset of {topic}/{partition} is out of order")
    })?;
    group.set_offset(commit, TimestampMs(reader.u64("time of a committed offset")?));
    Ok(())
}
