//! The snapshot format of consumer groups. Equal states encode to equal bytes.
//!
//! ```text
//! version u8 = 1, or 2 if a member has metadata | steps u64 | log time u64
//! groups u32 x { name | used u64 | generation, as in the commands: of the newer kind in version 2   ascending by name
//!                offsets u32 x { offset, as in the commands | committed u64 } }               ascending
//! ```
//!
//! Version 3 (level 4) is version 2 followed by the ids of `transactions`. It is used if there are any.
//! Version 4 (level 4) marks the raised limit. It has the layout of version 3, possibly without ids.
//! Version 5 (level 4) is used once a group has had `subscribers`. It has the layout of version 4, with `raised limit u8`
//! after the version, and each group's subscribers between the number of its offsets and the offsets.
//! Version 6 (level 4) is used if there is a share group. It has the layout of version 5.
//! Version 7 (level 5) is used once log time has jumped. It is version 6 with `jumps u8 x { log time u64 | length u64 }` after
//! the log time.
//!
//! Decoding checks order and limits, and reports the violation.

use super::command::{Generation, OffsetCommit, LEVEL_OF_BROUGHT, LEVEL_OF_RAISED_LIMIT, LEVEL_OF_SUPERSEDING};
use super::machine::{CommittedOffset, ConsumerGroup, Consumers};
use super::{Subscriber, Subscribers, TopicPartition, Transactional, LEVEL_OF_SUBSCRIBERS};
use crate::codec::{chunks_of, ensure, put_numbers, put_text, DecodeError, Reader};
use crate::partition::jumps::{Jump, JUMPS_MAX};
use crate::partition::LEVEL_OF_TRANSACTIONS;
use crate::stepped::SteppedSnapshot;
use balsa_common::ids::TimestampMs;
use balsa_common::level::Level;
use balsa_common::limits::{CONSUMERS_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use balsa_group::machine::{Chunks, Loader};
use bytes::{BufMut, Bytes, BytesMut};
use std::iter::once;
use std::sync::Arc;

const VERSION: u8 = 1;
const VERSION_WITH_BROUGHT: u8 = 2;
const VERSION_WITH_TRANSACTIONS: u8 = 3;
const VERSION_LARGE: u8 = 4;
const VERSION_WITH_SUBSCRIBERS: u8 = 5;
const VERSION_WITH_SHARE_GROUPS: u8 = 6;
const VERSION_WITH_JUMPS: u8 = 7;
const HEADER_LEN: usize = 2 + 8 + 8 + 1 + JUMPS_MAX * 16 + 4;
// One byte stays for the tag that tells whose snapshot it is, and an eighth for the lengths of what members did not bring,
// and the epochs of groups without subscribers. Those are not counted: a member or group takes over eight times as much.
const _: () = assert!(HEADER_LEN + CONSUMERS_BYTES_MAX / 8 * 9 < SNAPSHOT_BYTES_MAX);

/// A part of a snapshot. Chunks end between items.
enum Item<'a> {
    Header,
    /// Up to the numbers of its offsets and subscribers.
    Group(&'a str, &'a ConsumerGroup),
    Subscriber(&'a str, &'a Subscriber),
    Offset(TopicPartition, &'a CommittedOffset),
    IdCount,
    Id(&'a str, &'a Transactional),
}

impl SteppedSnapshot for Consumers {
    const NAME: &'static str = "consumers";

    fn encode(&self, into: &mut BytesMut) {
        let version = self.version();
        self.items(version).for_each(|item| self.put_item(into, version, item));
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn decode(snapshot: &Bytes) -> Result<Consumers, DecodeError> {
        let mut loader = ConsumersLoader::default();
        loader.read(snapshot)?;
        loader.into_consumers()
    }

    fn is_large(&self) -> bool {
        self.is_large
    }

    fn chunks(&self, chunk_bytes: usize) -> Chunks<'_> {
        let version = self.version();
        chunks_of(self.items(version), chunk_bytes, move |into, item| self.put_item(into, version, item))
    }

    fn loader(older: Option<Arc<Consumers>>) -> Box<dyn Loader<Consumers>> {
        Box::new(ConsumersLoader { older, ..ConsumersLoader::default() })
    }

    fn level_of(snapshot: &Bytes) -> Level {
        match snapshot.first() {
            Some(&VERSION_WITH_BROUGHT) => LEVEL_OF_BROUGHT,
            Some(&VERSION_WITH_TRANSACTIONS) => LEVEL_OF_TRANSACTIONS,
            Some(&VERSION_LARGE) => LEVEL_OF_RAISED_LIMIT,
            Some(&(VERSION_WITH_SUBSCRIBERS | VERSION_WITH_SHARE_GROUPS)) => LEVEL_OF_SUBSCRIBERS,
            Some(&VERSION_WITH_JUMPS) => LEVEL_OF_SUPERSEDING,
            _ => Level(2),
        }
    }
}

impl Consumers {
    fn version(&self) -> u8 {
        if self.jumps.iter().len() > 0 {
            VERSION_WITH_JUMPS
        } else if self.groups.values().any(|group| group.is_share()) {
            VERSION_WITH_SHARE_GROUPS
        } else if self.groups.values().any(|group| group.subscribers.epoch != 0) {
            VERSION_WITH_SUBSCRIBERS
        } else if self.is_large {
            VERSION_LARGE
        } else if !self.transactions.is_empty() {
            VERSION_WITH_TRANSACTIONS
        } else if self.groups.values().any(|group| group.generation.has_brought()) {
            VERSION_WITH_BROUGHT
        } else {
            VERSION
        }
    }

    fn items(&self, version: u8) -> impl Iterator<Item = Item<'_>> + Send {
        let groups = self.groups.iter().flat_map(|(name, group)| {
            once(Item::Group(name, group))
                .chain(group.subscribers.iter().map(|(id, member)| Item::Subscriber(id, member)))
                .chain(group.offsets.iter().map(|(at, entry)| Item::Offset(*at, entry)))
        });
        let count = (version >= VERSION_WITH_TRANSACTIONS).then_some(Item::IdCount);
        once(Item::Header)
            .chain(groups)
            .chain(count)
            .chain(self.transactions.iter().map(|(id, state)| Item::Id(id, state)))
    }

    fn put_item(&self, into: &mut BytesMut, version: u8, item: Item<'_>) {
        match item {
            Item::Header => {
                into.put_u8(version);
                if version >= VERSION_WITH_SUBSCRIBERS {
                    into.put_u8(self.is_large.into());
                }
                into.put_u64_le(self.steps);
                into.put_u64_le(self.timestamp.0);
                if version >= VERSION_WITH_JUMPS {
                    into.put_u8(self.jumps.iter().len() as u8);
                    self.jumps.iter().for_each(|jump| put_numbers(into, [jump.at.0, jump.by]));
                }
                into.put_u32_le(self.groups.len() as u32);
            }
            Item::Group(name, group) => {
                put_text(into, name);
                into.put_u64_le(group.used.0);
                group.generation.encode(version >= VERSION_WITH_BROUGHT, into);
                into.put_u32_le(group.offsets.len() as u32);
                if version >= VERSION_WITH_SUBSCRIBERS {
                    group.subscribers.encode_header(into);
                }
            }
            Item::Subscriber(id, member) => Subscribers::encode_member(into, id, member),
            Item::Offset((topic, partition), CommittedOffset { offset, epoch, text, committed }) => {
                OffsetCommit { topic, partition, offset: *offset, epoch: *epoch, text: text.clone() }.encode(into);
                into.put_u64_le(committed.0);
            }
            Item::IdCount => into.put_u32_le(self.transactions.iter().len() as u32),
            Item::Id(id, state) => {
                put_text(into, id);
                state.encode(into);
            }
        }
    }
}

#[derive(Default)]
struct ConsumersLoader {
    /// The state that this one replaces.
    older: Option<Arc<Consumers>>,
    consumers: Consumers,
    /// Zero before the header.
    version: u8,
    groups_left: u32,
    /// The group whose subscribers and offsets are being read.
    group: Option<(Arc<str>, ConsumerGroup)>,
    subscribers_left: u32,
    offsets_left: u32,
    /// `None` while their count is still to come.
    ids_left: Option<u32>,
}

impl Loader<Consumers> for ConsumersLoader {
    fn feed(&mut self, chunk: &Bytes) -> Result<(), String> {
        self.read(chunk).map_err(|error| format!("snapshot of consumers: {error}"))
    }

    fn finish(self: Box<Self>) -> Result<Consumers, String> {
        self.into_consumers().map_err(|error| format!("snapshot of consumers: {error}"))
    }
}

impl ConsumersLoader {
    fn read(&mut self, chunk: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(chunk);
        if self.version == 0 {
            self.read_header(&mut reader)?;
        }
        while !self.is_complete() && reader.peek().is_some() {
            if let Some((_, group)) = self.group.as_mut().filter(|_| self.subscribers_left > 0) {
                group.subscribers.decode_member(&mut reader)?;
                self.subscribers_left -= 1;
            } else if let Some((_, group)) = &mut self.group {
                read_offset(group, &mut reader)?;
                self.offsets_left -= 1;
            } else if self.groups_left > 0 {
                self.read_group(&mut reader)?;
            } else if let Some(left) = &mut self.ids_left {
                self.consumers.decode_transactional(&mut reader)?;
                *left -= 1;
            } else {
                self.ids_left = Some(reader.u32("transactional ids")?);
            }
            if let Some((name, group)) = self.group.take_if(|_| self.subscribers_left == 0 && self.offsets_left == 0) {
                let older = self.older.as_ref().and_then(|older| older.group(&name)).map(|older| &**older);
                let shared = older.filter(|older| **older == group).cloned();
                self.consumers.set_group(name, shared.unwrap_or(group));
            }
        }
        reader.finish()
    }

    fn read_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_JUMPS).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_JUMPS}")
        })?;
        (self.version, self.consumers.is_large) = (version, version == VERSION_LARGE);
        if version >= VERSION_WITH_SUBSCRIBERS {
            self.consumers.is_large = reader.flag("raised limit")?;
        }
        self.consumers.steps = reader.u64("steps")?;
        self.consumers.timestamp = TimestampMs(reader.u64("log time")?);
        if version >= VERSION_WITH_JUMPS {
            self.read_jumps(reader)?;
        }
        self.groups_left = reader.u32("groups")?;
        self.ids_left = (version < VERSION_WITH_TRANSACTIONS).then_some(0);
        Ok(())
    }

    fn read_jumps(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    fn read_group(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let name = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
        let follows = self.consumers.groups.last().is_none_or(|(last, _)| *last < name);
        ensure(!name.is_empty() && follows, || format!("group {name:?} is out of order"))?;
        let used = TimestampMs(reader.u64("last use")?);
        ensure(used <= self.consumers.timestamp, || "a group was used after the log's time".into())?;
        let generation = Arc::new(Generation::decode(self.version >= VERSION_WITH_BROUGHT, reader)?);
        let mut group = ConsumerGroup { used, generation, ..ConsumerGroup::default() };
        self.offsets_left = reader.u32("positions")?;
        if self.version >= VERSION_WITH_SUBSCRIBERS {
            (group.subscribers, self.subscribers_left) = Subscribers::decode_header(reader)?;
        }
        ensure(!group.is_share() || (self.offsets_left == 0 && group.generation.members.is_empty()), || {
            format!("share group {name:?} has committed offsets or classic members")
        })?;
        self.group = Some((name, group));
        self.groups_left -= 1;
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.groups_left == 0 && self.group.is_none() && self.ids_left == Some(0)
    }

    fn into_consumers(self) -> Result<Consumers, DecodeError> {
        ensure(self.is_complete(), || "groups, offsets or transactional ids are missing".into())?;
        ensure(self.version == self.consumers.version(), || {
            "it should have been encoded as an earlier version".into()
        })?;
        let (bytes, limit) = (self.consumers.bytes, self.consumers.limit_bytes());
        ensure(bytes <= limit, || format!("{bytes} bytes; at most {limit}"))?;
        Ok(self.consumers)
    }
}

fn read_offset(group: &mut ConsumerGroup, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    let commit = OffsetCommit::decode(reader)?;
    let (topic, partition) = (commit.topic, commit.partition);
    ensure(group.offsets.last().is_none_or(|(last, _)| *last < (topic, partition)), || {
        format!("the committed offset of {topic}/{partition} is out of order")
    })?;
    group.set_offset(commit, TimestampMs(reader.u64("time of a committed offset")?));
    Ok(())
}
