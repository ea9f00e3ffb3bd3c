//! The consumer groups' commands and their encoding.
//!
//! ```text
//! set generation    193 | group | number u32 | kind | protocol | leader | topics below u64
//!                       | members u32 x { id | instance | client | host | session ms u32 | rebalance ms u32 | assignment }
//! commit offsets    194 | group | number u32 (the highest: of no member) | member
//!                       | offsets u32 x { topic id [16] | partition u32 | offset u64 | epoch i32 | text }
//! delete group      195 | group
//! delete offsets    196 | group, empty: of all | offsets u32 x { topic id [16] | partition u32 (the highest: all) }
//! begin generation  197 | as 193, and after each member its metadata                            from level 3 on
//! delete unused     198 | group                                                                 from level 3 on
//! cut offsets       199 | empty text | topic id [16] | partition u32 | end u64                  from level 3 on
//! transactions      200 to 207, see `transactions`                                             from level 4 on
//! raise limit       208                                                                         from level 4 on
//! subscriber        209 | group | change, see `subscribers`                                     from level 4 on
//! share group       210 | group | has change u8 | change, as in 209                             from level 4 on
//! jump              211 | log time u64                                                          from level 5 on
//! superseding       212 | any other command                                                     from level 5 on
//! copy offsets      213 | group | final u8 | offsets, as in 194                                 from level 5 on
//! ```
//!
//! Numbers are little-endian, and a string is a `u16` length followed by UTF-8. An assignment and a member's metadata
//! are a `u32` length followed by bytes. Unmarked commands need feature level 2. A generation without member metadata
//! uses the older form.

use super::subscribers::{SubscriberChange, LEVEL_OF_SUBSCRIBERS};
use super::transactions::{self, CoordinatorCommand};
use crate::codec::{put_bytes, put_text, text_len, DecodeError, Reader};
use crate::partition::{LEVEL_OF_MIRRORS, LEVEL_OF_TRANSACTIONS};
use crate::proposal::Proposal;
use balsa_common::ids::{GroupId, Offset, TimestampMs, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::{COMMAND_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, OFFSET_METADATA_CHARS_MAX};
use balsa_group::machine::Command;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const KIND_SET_GENERATION: u8 = 193;
const KIND_COMMIT: u8 = 194;
const KIND_DELETE_GROUP: u8 = 195;
const KIND_DELETE_OFFSETS: u8 = 196;
const KIND_BEGIN_GENERATION: u8 = 197;
const KIND_DELETE_UNUSED: u8 = 198;
const KIND_CUT_OFFSETS: u8 = 199;
const KIND_RAISE_LIMIT: u8 = 208;
const KIND_SUBSCRIBER: u8 = 209;
const KIND_SHARE: u8 = 210;
const KIND_JUMP: u8 = 211;
const KIND_SUPERSEDING: u8 = 212;
const KIND_COPY_OFFSETS: u8 = 213;

/// Since when it is agreed on what members brought, and groups that hold nothing can be deleted.
pub const LEVEL_OF_BROUGHT: Level = Level(3);
/// The feature level that introduced the higher limit.
pub const LEVEL_OF_RAISED_LIMIT: Level = Level(4);
/// The feature level that introduced [`ConsumersCommand::Superseding`] and [`ConsumersCommand::Jump`].
pub const LEVEL_OF_SUPERSEDING: Level = Level(5);
/// The feature level from which the limit on an offset's metadata counts characters instead of bytes.
const LEVEL_OF_WIDE_METADATA: Level = Level(7);

/// A UTF-16 code unit takes up to three bytes in UTF-8.
const METADATA_BYTES_MAX: usize = 3 * OFFSET_METADATA_CHARS_MAX;

/// The offset of a consumer that has read nothing yet, and says so.
pub const NO_OFFSET: Offset = Offset(u64::MAX);
/// The epoch of a [`NO_OFFSET`] that stands for the log's start, as Kafka's offset -2 does.
pub const AT_LOG_START: i32 = -2;

/// Stands for no generation, and for all partitions.
const NONE: u32 = u32::MAX;

/// What the leader decided about a group: who is in it, and who reads what.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Generation {
    /// Counts up; zero: nobody was in the group yet.
    pub number: u32,
    /// What its members are to each other, in their own words: `consumer` mostly.
    pub kind: Arc<str>,
    /// How they share, in their own words.
    pub protocol: Arc<str>,
    /// The member that divides the partitions.
    pub leader: Arc<str>,
    /// What topics' names meant when it began: a topic whose groups are this one or later ones was created since.
    pub topics_below: GroupId,
    /// None: the group is empty.
    pub members: Vec<Member>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Member {
    pub id: Arc<str>,
    /// The name under which it comes back after a restart; empty if it has none.
    pub instance: Arc<str>,
    /// What its program calls itself.
    pub client: Arc<str>,
    pub host: Arc<str>,
    /// It is gone if it was silent for so long.
    pub session_ms: u32,
    /// It may take so long to join again.
    pub rebalance_ms: u32,
    /// What it reads, in the members' own encoding.
    pub assignment: Bytes,
    /// What it told the leader for that, in the same; empty if that is not known.
    pub brought: Bytes,
}

/// An offset to be committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetCommit {
    pub topic: TopicId,
    pub partition: u32,
    /// Of the next record to be read, or [`NO_OFFSET`].
    pub offset: Offset,
    /// The leader's epoch at the last record read; -1 if that is not known.
    pub epoch: i32,
    /// Whatever the consumer wants to find there again.
    pub text: Arc<str>,
}

/// A command to the consumers. The result of one that succeeds is `Stepped`; a replica that has come to its tail has
/// applied it. A name belongs to a consumer group or to a share group, and commands for the other type get `Exists`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsumersCommand {
    /// Begins a generation. `Conflict` if a later one began before, or if it has members while subscribers own partitions.
    SetGeneration { group: Arc<str>, generation: Generation },
    /// Commits offsets. `Conflict` if the generation is not the present one, `NotFound` if it has no such member. Who
    /// is in no group may commit as long as the group has no members. For a subscriber, `generation` is its epoch.
    Commit { group: Arc<str>, generation: Option<u32>, member: Arc<str>, offsets: Vec<OffsetCommit> },
    /// Stores offsets from a mirror's source. The result's value counts those that stay because a consumer committed them.
    CopyOffsets { group: Arc<str>, is_final: bool, offsets: Vec<OffsetCommit> },
    /// Forgets a group with its committed offsets. `Conflict` if it has members.
    DeleteGroup { group: Arc<str> },
    /// Forgets a group that holds nothing. `Conflict` if it has members or offsets.
    DeleteUnused { group: Arc<str> },
    /// Forgets offsets, of one group or of all.
    DeleteOffsets {
        group: Option<Arc<str>>,
        /// Without a partition: all of the topic.
        offsets: Vec<(TopicId, Option<u32>)>,
    },
    /// A partition has lost its end: offsets beyond the new one are set to it, in all groups.
    CutOffsets { topic: TopicId, partition: u32, end: Offset },
    /// A command to the transaction coordinator.
    Transaction(CoordinatorCommand),
    /// Raises the limit to `CONSUMERS_LARGE_BYTES_MAX`, and moves the state to snapshot files.
    RaiseLimit,
    /// Changes a member that uses `group.protocol=consumer`.
    Subscriber { group: Arc<str>, change: SubscriberChange },
    /// Creates a share group unless it exists, and changes one of its members, which own no partitions.
    Share { group: Arc<str>, change: Option<SubscriberChange> },
    /// Log time jumps ahead with this entry, and would be `from` by the leader's ticks. Nothing ages by the difference.
    Jump { from: TimestampMs },
    /// Applies a command, and drops the offsets that it supersedes from open transactions.
    Superseding(Box<ConsumersCommand>),
}

impl Member {
    pub(super) const LEN_MIN: usize = 4 * text_len(0) + 3 * 4;

    pub(super) fn encode(&self, has_brought: bool, into: &mut BytesMut) {
        [&self.id, &self.instance, &self.client, &self.host].into_iter().for_each(|text| put_text(into, text));
        into.put_u32_le(self.session_ms);
        into.put_u32_le(self.rebalance_ms);
        put_bytes(into, &self.assignment);
        if has_brought {
            put_bytes(into, &self.brought);
        }
    }

    pub(super) fn decode(has_brought: bool, reader: &mut Reader<'_>) -> Result<Member, DecodeError> {
        Ok(Member {
            id: reader.text("member", CONSUMER_NAME_BYTES_MAX)?,
            instance: reader.text("instance", CONSUMER_NAME_BYTES_MAX)?,
            client: reader.text("client", CONSUMER_NAME_BYTES_MAX)?,
            host: reader.text("host", CONSUMER_NAME_BYTES_MAX)?,
            session_ms: reader.u32("session timeout")?,
            rebalance_ms: reader.u32("rebalance timeout")?,
            assignment: reader.bytes("assignment", COMMAND_BYTES_MAX)?,
            brought: match has_brought {
                true => reader.bytes("member metadata", COMMAND_BYTES_MAX)?,
                false => Bytes::new(),
            },
        })
    }
}

impl Generation {
    /// Whether it needs the newer form.
    pub(super) fn has_brought(&self) -> bool {
        self.members.iter().any(|member| !member.brought.is_empty())
    }

    pub(super) fn encode(&self, has_brought: bool, into: &mut BytesMut) {
        into.put_u32_le(self.number);
        [&self.kind, &self.protocol, &self.leader].into_iter().for_each(|text| put_text(into, text));
        into.put_u64_le(self.topics_below.0);
        into.put_u32_le(self.members.len() as u32);
        self.members.iter().for_each(|member| member.encode(has_brought, into));
    }

    pub(super) fn decode(has_brought: bool, reader: &mut Reader<'_>) -> Result<Generation, DecodeError> {
        let number = reader.u32("generation")?;
        let (kind, protocol) =
            (reader.text("kind of group", CONSUMER_NAME_BYTES_MAX)?, reader.text("protocol", CONSUMER_NAME_BYTES_MAX)?);
        let leader = reader.text("leader", CONSUMER_NAME_BYTES_MAX)?;
        let topics_below = GroupId(reader.u64("topics below")?);
        let count = reader.count("members", COMMAND_BYTES_MAX, Member::LEN_MIN)?;
        let members = (0..count).map(|_| Member::decode(has_brought, reader)).collect::<Result<Vec<_>, _>>()?;
        Ok(Generation { number, kind, protocol, leader, topics_below, members })
    }
}

impl OffsetCommit {
    pub(super) const LEN_MIN: usize = 16 + 4 + 8 + 4 + text_len(0);

    /// The feature level that an offset with this metadata needs. `None` if it is too long for any.
    #[must_use]
    pub fn level_of_text(text: &str) -> Option<Level> {
        match text.len() <= OFFSET_METADATA_CHARS_MAX {
            true => Some(Level::FIRST),
            false => (text.encode_utf16().count() <= OFFSET_METADATA_CHARS_MAX).then_some(LEVEL_OF_WIDE_METADATA),
        }
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_slice(&self.topic.0);
        into.put_u32_le(self.partition);
        into.put_u64_le(self.offset.0);
        into.put_i32_le(self.epoch);
        put_text(into, &self.text);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<OffsetCommit, DecodeError> {
        let commit = OffsetCommit {
            topic: TopicId(reader.array("topic id")?),
            partition: reader.u32("partition")?,
            offset: Offset(reader.u64("offset")?),
            epoch: reader.u32("epoch")? as i32,
            text: reader.text("metadata of a committed offset", METADATA_BYTES_MAX)?,
        };
        if OffsetCommit::level_of_text(&commit.text).is_none() {
            return Err(DecodeError::Forbidden {
                field: "length of an offset's metadata",
                value: commit.text.len() as u64,
            });
        }
        Ok(commit)
    }
}

impl ConsumersCommand {
    /// Leaves out of a generation what its members brought: older programs don't know that.
    pub fn leave_out_brought(&mut self) {
        if let ConsumersCommand::SetGeneration { generation, .. } = self {
            generation.members.iter_mut().for_each(|member| member.brought = Bytes::new());
        }
    }

    /// The command as it is proposed. Its reply says nothing.
    #[must_use]
    pub fn change(&self) -> Proposal<()> {
        Proposal { command: self.encode(), read: |_, _, _| Some(()) }
    }

    /// Encodes the command for a log entry.
    ///
    /// # Panics
    /// If a string is longer than 65,535 bytes. The service checks lengths first.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            ConsumersCommand::Transaction(command) => return command.encode(),
            ConsumersCommand::RaiseLimit => into.put_u8(KIND_RAISE_LIMIT),
            ConsumersCommand::Jump { from } => {
                into.put_u8(KIND_JUMP);
                into.put_u64_le(from.0);
            }
            ConsumersCommand::Superseding(command) => {
                into.put_u8(KIND_SUPERSEDING);
                into.put_slice(&command.encode());
            }
            ConsumersCommand::Subscriber { group, change } => {
                into.put_u8(KIND_SUBSCRIBER);
                put_text(&mut into, group);
                change.encode(&mut into);
            }
            ConsumersCommand::Share { group, change } => {
                into.put_u8(KIND_SHARE);
                put_text(&mut into, group);
                into.put_u8(change.is_some().into());
                change.iter().for_each(|change| change.encode(&mut into));
            }
            ConsumersCommand::SetGeneration { group, generation } => {
                let has_brought = generation.has_brought();
                into.put_u8(if has_brought { KIND_BEGIN_GENERATION } else { KIND_SET_GENERATION });
                put_text(&mut into, group);
                generation.encode(has_brought, &mut into);
            }
            ConsumersCommand::Commit { group, generation, member, offsets } => {
                into.put_u8(KIND_COMMIT);
                put_text(&mut into, group);
                into.put_u32_le(generation.unwrap_or(NONE));
                put_text(&mut into, member);
                into.put_u32_le(offsets.len() as u32);
                offsets.iter().for_each(|entry| entry.encode(&mut into));
            }
            ConsumersCommand::CopyOffsets { group, is_final, offsets } => {
                into.put_u8(KIND_COPY_OFFSETS);
                put_text(&mut into, group);
                into.put_u8((*is_final).into());
                into.put_u32_le(offsets.len() as u32);
                offsets.iter().for_each(|entry| entry.encode(&mut into));
            }
            ConsumersCommand::DeleteGroup { group } => {
                into.put_u8(KIND_DELETE_GROUP);
                put_text(&mut into, group);
            }
            ConsumersCommand::DeleteUnused { group } => {
                into.put_u8(KIND_DELETE_UNUSED);
                put_text(&mut into, group);
            }
            ConsumersCommand::CutOffsets { topic, partition, end } => {
                into.put_u8(KIND_CUT_OFFSETS);
                put_text(&mut into, "");
                into.put_slice(&topic.0);
                into.put_u32_le(*partition);
                into.put_u64_le(end.0);
            }
            ConsumersCommand::DeleteOffsets { group, offsets } => {
                into.put_u8(KIND_DELETE_OFFSETS);
                put_text(&mut into, group.as_deref().unwrap_or(""));
                into.put_u32_le(offsets.len() as u32);
                for (topic, partition) in offsets {
                    into.put_slice(&topic.0);
                    into.put_u32_le(partition.unwrap_or(NONE));
                }
            }
        }
        into.freeze()
    }

    /// Reads a command.
    ///
    /// # Errors
    /// If the bytes are no command: see [`DecodeError`].
    pub fn decode(command: &Bytes) -> Result<ConsumersCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let kind = reader.u8("kind")?;
        if kind == KIND_RAISE_LIMIT {
            return reader.finish().map(|()| ConsumersCommand::RaiseLimit);
        }
        if kind == KIND_JUMP {
            let from = TimestampMs(reader.u64("log time")?);
            return reader.finish().map(|()| ConsumersCommand::Jump { from });
        }
        if kind == KIND_SUPERSEDING && reader.peek() != Some(KIND_SUPERSEDING) {
            return Ok(ConsumersCommand::Superseding(Box::new(ConsumersCommand::decode(&command.slice(1..))?)));
        }
        if transactions::KINDS.contains(&kind) {
            let decoded = CoordinatorCommand::decode(kind, &mut reader)?;
            return reader.finish().map(|()| ConsumersCommand::Transaction(decoded));
        }
        let group = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
        if group.is_empty() && ![KIND_DELETE_OFFSETS, KIND_CUT_OFFSETS].contains(&kind) {
            return Err(DecodeError::Forbidden { field: "length of a name", value: 0 });
        }
        let decoded = match kind {
            KIND_SET_GENERATION | KIND_BEGIN_GENERATION => {
                let generation = Generation::decode(kind == KIND_BEGIN_GENERATION, &mut reader)?;
                ConsumersCommand::SetGeneration { group, generation }
            }
            KIND_SUBSCRIBER => ConsumersCommand::Subscriber { group, change: SubscriberChange::decode(&mut reader)? },
            KIND_SHARE => {
                let change = reader.flag("has change")?.then(|| SubscriberChange::decode(&mut reader)).transpose()?;
                ConsumersCommand::Share { group, change }
            }
            KIND_DELETE_UNUSED => ConsumersCommand::DeleteUnused { group },
            KIND_COMMIT => {
                let generation = Some(reader.u32("generation")?).filter(|number| *number != NONE);
                let member = reader.text("member", CONSUMER_NAME_BYTES_MAX)?;
                let count = reader.count("positions", COMMAND_BYTES_MAX, OffsetCommit::LEN_MIN)?;
                let offsets = (0..count).map(|_| OffsetCommit::decode(&mut reader)).collect::<Result<Vec<_>, _>>()?;
                ConsumersCommand::Commit { group, generation, member, offsets }
            }
            KIND_COPY_OFFSETS => {
                let is_final = reader.flag("final")?;
                let count = reader.count("offsets", COMMAND_BYTES_MAX, OffsetCommit::LEN_MIN)?;
                let offsets = (0..count).map(|_| OffsetCommit::decode(&mut reader)).collect::<Result<Vec<_>, _>>()?;
                ConsumersCommand::CopyOffsets { group, is_final, offsets }
            }
            KIND_CUT_OFFSETS if group.is_empty() => ConsumersCommand::CutOffsets {
                topic: TopicId(reader.array("topic id")?),
                partition: reader.u32("partition")?,
                end: Offset(reader.u64("end")?),
            },
            KIND_DELETE_GROUP => ConsumersCommand::DeleteGroup { group },
            KIND_DELETE_OFFSETS => {
                let entry = |reader: &mut Reader<'_>| {
                    let topic = TopicId(reader.array("topic id")?);
                    Ok((topic, Some(reader.u32("partition")?).filter(|partition| *partition != NONE)))
                };
                let count = reader.count("positions", COMMAND_BYTES_MAX, 16 + 4)?;
                let offsets = (0..count).map(|_| entry(&mut reader)).collect::<Result<Vec<_>, DecodeError>>()?;
                ConsumersCommand::DeleteOffsets { group: Some(group).filter(|group| !group.is_empty()), offsets }
            }
            kind => {
                return Err(DecodeError::Forbidden { field: "kind of a command to the consumers", value: kind.into() })
            }
        };
        reader.finish()?;
        Ok(decoded)
    }

    fn has_wide_metadata(&self) -> bool {
        match self {
            ConsumersCommand::Commit { offsets, .. }
            | ConsumersCommand::CopyOffsets { offsets, .. }
            | ConsumersCommand::Transaction(CoordinatorCommand::Offsets { offsets, .. }) => {
                offsets.iter().any(|offset| OffsetCommit::level_of_text(&offset.text) == Some(LEVEL_OF_WIDE_METADATA))
            }
            ConsumersCommand::Superseding(inner) => inner.has_wide_metadata(),
            _ => false,
        }
    }
}

impl Command for ConsumersCommand {
    fn level_of(command: &Bytes) -> Option<Level> {
        let is_wide = || {
            command.len() > OFFSET_METADATA_CHARS_MAX
                && ConsumersCommand::decode(command).is_ok_and(|decoded| decoded.has_wide_metadata())
        };
        match command.first() {
            Some(&(KIND_COMMIT | KIND_COPY_OFFSETS | KIND_SUPERSEDING | transactions::KIND_OFFSETS)) if is_wide() => {
                Some(LEVEL_OF_WIDE_METADATA)
            }
            Some(KIND_SET_GENERATION..=KIND_DELETE_OFFSETS) => Some(Level(2)),
            Some(KIND_BEGIN_GENERATION..=KIND_CUT_OFFSETS) => Some(LEVEL_OF_BROUGHT),
            Some(&KIND_COPY_OFFSETS) => Some(LEVEL_OF_MIRRORS),
            Some(&KIND_RAISE_LIMIT) => Some(LEVEL_OF_RAISED_LIMIT),
            Some(&(KIND_SUBSCRIBER | KIND_SHARE)) => Some(LEVEL_OF_SUBSCRIBERS),
            Some(&(KIND_JUMP | KIND_SUPERSEDING)) => Some(LEVEL_OF_SUPERSEDING),
            Some(kind) if transactions::KINDS.contains(kind) => Some(LEVEL_OF_TRANSACTIONS),
            _ => None,
        }
    }

    /// Offset commits overwrite older ones, so they are allowed when a disk is full.
    fn adds_data(_: &Bytes) -> bool {
        false
    }

    /// Offset commits are not: they would use up the space that is left for trims.
    fn is_vital(command: &Bytes) -> bool {
        let inner = command.strip_prefix(&[KIND_SUPERSEDING]).unwrap_or(command);
        inner.first().copied().is_some_and(CoordinatorCommand::is_vital)
    }
}
