//! The transaction coordinator's commands, from level 4 on. `[x]` is a flag byte, followed by `x` if it is 1.
//!
//! ```text
//! init      200 | id | timeout ms u32 | [producer u64 | epoch u16] | unused producer u64
//! add       201 | holder | partitions u32 x { topic id [16] | partition u32 } | [group]
//! offsets   202 | holder | group | [generation u32 | member] | offsets u32 x { as in command 194 }
//! end       203 | holder | commits u8
//! complete  204 | producer u64 | number u64
//! abort     205 | producer u64 | number u64
//! query     206 | producer u64 | number u64
//! abort at  207 | topic id [16] | partition u32
//!
//! holder: id | producer u64 | epoch u16 | [seen u64]
//! ```

use super::TopicPartition;
use crate::codec::{ensure, put_numbers, put_option, put_text, DecodeError, Reader};
use crate::consumers::OffsetCommit;
use crate::proposal::Proposal;
use balsa_common::ids::{ProducerId, TopicId};
use balsa_common::limits::{COMMAND_BYTES_MAX, CONSUMER_NAME_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::RangeInclusive;
use std::sync::Arc;

const KIND_INIT: u8 = 200;
const KIND_ADD: u8 = 201;
pub(in crate::consumers) const KIND_OFFSETS: u8 = 202;
const KIND_END: u8 = 203;
const KIND_COMPLETE: u8 = 204;
const KIND_ABORT: u8 = 205;
const KIND_QUERY: u8 = 206;
const KIND_ABORT_AT: u8 = 207;
pub const KINDS: RangeInclusive<u8> = KIND_INIT..=KIND_ABORT_AT;

pub(super) const PARTITION_LEN: usize = 16 + 4;

/// The sender of a request, who claims to hold a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    pub id: Arc<str>,
    pub producer: ProducerId,
    pub epoch: u16,
    /// The step that its connection has seen. `None` for Balsa's clients, which use each epoch for one transaction.
    pub seen: Option<u64>,
}

/// The value of the result is the transaction's number, unless stated otherwise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CoordinatorCommand {
    /// Raises the epoch. The value is the producer id, and the answer the epoch. If a transaction is open, the command aborts
    /// it, has no answer, and must be repeated.
    Init {
        id: Arc<str>,
        timeout_ms: u32,
        /// What the sender holds now, if it must not take the id from another producer.
        current: Option<(ProducerId, u16)>,
        /// For an id that is new, or has run out of epochs.
        unused: ProducerId,
    },
    /// Opens a transaction, or extends the open one.
    Add {
        holder: Holder,
        partitions: Vec<TopicPartition>,
        group: Option<Arc<str>>,
    },
    /// Holds offsets of a consumer group that was added. `member` is a generation and a member id, as for a plain commit.
    Offsets {
        holder: Holder,
        group: Arc<str>,
        member: Option<(u32, Arc<str>)>,
        offsets: Vec<OffsetCommit>,
    },
    End {
        holder: Holder,
        commits: bool,
    },
    /// Records that all markers are committed.
    Complete {
        producer: ProducerId,
        number: u64,
    },
    /// Aborts a transaction and fences its producer. The value is 1, or 0 if it was not open.
    Abort {
        producer: ProducerId,
        number: u64,
    },
    /// The same for all open transactions with records or offsets in a partition. The value is their count.
    AbortAt {
        partition: TopicPartition,
    },
    /// The value is 1 if the transaction is open or ending, and otherwise 0.
    Query {
        producer: ProducerId,
        number: u64,
    },
}

/// The result of a [`CoordinatorCommand`] that was not rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Accepted {
    pub value: u64,
    /// The coordinator's step after the command.
    pub step: u64,
    /// The new epoch. Only `Init` has one, unless it must be repeated.
    pub epoch: Option<u16>,
}

impl Accepted {
    fn read(value: u64, step: u64, answer: Bytes) -> Option<Accepted> {
        let epoch = match answer[..] {
            [] => None,
            [low, high] => Some(u16::from_le_bytes([low, high])),
            _ => return None,
        };
        Some(Accepted { value, step, epoch })
    }
}

impl Holder {
    fn encode(&self, kind: u8, into: &mut BytesMut) {
        into.put_u8(kind);
        put_text(into, &self.id);
        put_identity(into, (self.producer, self.epoch));
        put_option(into, self.seen, BytesMut::put_u64_le);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Holder, DecodeError> {
        let (id, (producer, epoch)) = (read_name(reader)?, read_identity(reader)?);
        Ok(Holder { id, producer, epoch, seen: reader.option(|reader| reader.u64("seen step"))? })
    }
}

impl CoordinatorCommand {
    /// Whether it ends a transaction. A full disk must not hold readers back.
    pub(crate) fn is_vital(kind: u8) -> bool {
        matches!(kind, KIND_END | KIND_COMPLETE | KIND_ABORT | KIND_ABORT_AT)
    }

    #[must_use]
    pub fn proposal(&self) -> Proposal<Accepted> {
        Proposal { command: self.encode(), read: Accepted::read }
    }

    /// Encodes the command for a log entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let into = &mut BytesMut::new();
        let mut numbered = |kind: u8, producer: &ProducerId, number: &u64| {
            into.put_u8(kind);
            put_numbers(into, [producer.0, *number]);
        };
        match self {
            CoordinatorCommand::Complete { producer, number } => numbered(KIND_COMPLETE, producer, number),
            CoordinatorCommand::Abort { producer, number } => numbered(KIND_ABORT, producer, number),
            CoordinatorCommand::Query { producer, number } => numbered(KIND_QUERY, producer, number),
            CoordinatorCommand::Init { id, timeout_ms, current, unused } => {
                into.put_u8(KIND_INIT);
                put_text(into, id);
                into.put_u32_le(*timeout_ms);
                put_option(into, *current, put_identity);
                into.put_u64_le(unused.0);
            }
            CoordinatorCommand::Add { holder, partitions, group } => {
                holder.encode(KIND_ADD, into);
                put_partitions(into, partitions.iter());
                put_option(into, group.as_deref(), put_text);
            }
            CoordinatorCommand::Offsets { holder, group, member, offsets } => {
                holder.encode(KIND_OFFSETS, into);
                put_text(into, group);
                put_option(into, member.as_ref(), |into, (generation, member)| {
                    into.put_u32_le(*generation);
                    put_text(into, member);
                });
                put_offsets(into, offsets.iter());
            }
            CoordinatorCommand::End { holder, commits } => {
                holder.encode(KIND_END, into);
                into.put_u8((*commits).into());
            }
            CoordinatorCommand::AbortAt { partition } => {
                into.put_u8(KIND_ABORT_AT);
                put_partition(into, partition);
            }
        }
        into.split().freeze()
    }

    pub(crate) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<CoordinatorCommand, DecodeError> {
        let producer = |reader: &mut Reader<'_>| reader.u64("producer id").map(ProducerId);
        Ok(match kind {
            KIND_INIT => CoordinatorCommand::Init {
                id: read_name(reader)?,
                timeout_ms: reader.u32("timeout")?,
                current: reader.option(read_identity)?,
                unused: producer(reader)?,
            },
            KIND_ADD => CoordinatorCommand::Add {
                holder: Holder::decode(reader)?,
                partitions: read_partitions(reader)?,
                group: reader.option(read_name)?,
            },
            KIND_OFFSETS => CoordinatorCommand::Offsets {
                holder: Holder::decode(reader)?,
                group: read_name(reader)?,
                member: reader.option(|reader| Ok((reader.u32("generation")?, read_name(reader)?)))?,
                offsets: read_offsets(reader)?,
            },
            KIND_END => CoordinatorCommand::End { holder: Holder::decode(reader)?, commits: reader.flag("outcome")? },
            KIND_COMPLETE => {
                CoordinatorCommand::Complete { producer: producer(reader)?, number: reader.u64("number")? }
            }
            KIND_ABORT => CoordinatorCommand::Abort { producer: producer(reader)?, number: reader.u64("number")? },
            KIND_QUERY => CoordinatorCommand::Query { producer: producer(reader)?, number: reader.u64("number")? },
            _ => CoordinatorCommand::AbortAt { partition: read_partition(reader)? },
        })
    }
}

pub(super) fn read_name(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let name = reader.text("name", CONSUMER_NAME_BYTES_MAX)?;
    ensure(!name.is_empty(), || "a name is empty".into()).map(|()| name)
}

pub(super) fn put_identity(into: &mut BytesMut, (producer, epoch): (ProducerId, u16)) {
    into.put_u64_le(producer.0);
    into.put_u16_le(epoch);
}

pub(super) fn read_identity(reader: &mut Reader<'_>) -> Result<(ProducerId, u16), DecodeError> {
    Ok((ProducerId(reader.u64("producer id")?), reader.u16("epoch")?))
}

fn put_partition(into: &mut BytesMut, (topic, partition): &TopicPartition) {
    into.put_slice(&topic.0);
    into.put_u32_le(*partition);
}

fn read_partition(reader: &mut Reader<'_>) -> Result<TopicPartition, DecodeError> {
    Ok((TopicId(reader.array("topic id")?), reader.u32("partition")?))
}

pub(super) fn put_partitions<'a>(into: &mut BytesMut, partitions: impl ExactSizeIterator<Item = &'a TopicPartition>) {
    into.put_u32_le(partitions.len() as u32);
    partitions.for_each(|partition| put_partition(into, partition));
}

pub(super) fn read_partitions(reader: &mut Reader<'_>) -> Result<Vec<TopicPartition>, DecodeError> {
    (0..reader.count("partitions", COMMAND_BYTES_MAX, PARTITION_LEN)?).map(|_| read_partition(reader)).collect()
}

pub(super) fn put_offsets<'a>(into: &mut BytesMut, offsets: impl ExactSizeIterator<Item = &'a OffsetCommit>) {
    into.put_u32_le(offsets.len() as u32);
    offsets.for_each(|offset| offset.encode(into));
}

pub(super) fn read_offsets(reader: &mut Reader<'_>) -> Result<Vec<OffsetCommit>, DecodeError> {
    (0..reader.count("offsets", COMMAND_BYTES_MAX, OffsetCommit::LEN_MIN)?)
        .map(|_| OffsetCommit::decode(reader))
        .collect()
}
