//! The transactional ids in the snapshot of the consumer groups. Each list is ascending.
//!
//! ```text
//! ids u32 x { id | producer u64 | epoch u16 | timeout ms u32 | number u64 | began u64 | used u64
//!             | last step u64 | last step of offsets u64 | is fenced u8 | [previous producer u64 | epoch u16]
//!             | phase u8 | term u64 and index u64 if it is committing
//!             | partitions, as in command 201 | groups u32 x { name | offsets, as in command 202 } }
//! ```
//!
//! Phases: 0 empty, 1 open, 2 aborting, 3 committing, 4 aborted, 5 committed.

use super::command::*;
use super::{Phase, Transactional, LAST_EPOCH};
use crate::codec::{ensure, put_numbers, put_option, put_text, text_len, DecodeError, Reader};
use crate::consumers::{ConsumerGroup, Consumers, OffsetCommit};
use crate::partition::Decision;
use balsa_common::ids::TimestampMs;
use balsa_common::limits::CONSUMERS_BYTES_MAX;
use bytes::{BufMut, BytesMut};

/// Without its name and lists, and with both optional parts.
const ID_LEN: usize = 10 + 4 + 5 * 8 + 1 + (1 + 10) + (1 + 16) + 4 + 4;

impl Transactional {
    /// At least its size in a snapshot. While it is open, this also reserves what its offsets will take in their groups.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let groups: usize = self.offsets.keys().map(|name| ConsumerGroup::default().bytes(name)).sum();
        let offsets = self.offsets.values().flat_map(|offsets| offsets.values());
        let pending = groups + offsets.map(|offset| OffsetCommit::LEN_MIN + 8 + offset.text.len()).sum::<usize>();
        let reserved = if self.phase == Phase::Open { pending } else { 0 };
        text_len(id.len()) + ID_LEN + self.partitions.len() * PARTITION_LEN + pending + reserved
    }

    pub(crate) fn encode(&self, into: &mut BytesMut) {
        put_identity(into, (self.producer, self.epoch));
        into.put_u32_le(self.timeout_ms);
        put_numbers(into, [self.number, self.began.0, self.used.0, self.last_step, self.last_offsets_step]);
        into.put_u8(self.is_fenced.into());
        put_option(into, self.previous, put_identity);
        self.phase.encode(into);
        put_partitions(into, self.partitions.iter());
        into.put_u32_le(self.offsets.len() as u32);
        for (group, offsets) in &self.offsets {
            put_text(into, group);
            put_offsets(into, offsets.values());
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Transactional, DecodeError> {
        let (producer, epoch) = read_identity(reader)?;
        ensure(epoch <= LAST_EPOCH, || format!("producer {producer} has epoch {epoch}"))?;
        let group = |reader: &mut Reader<'_>| {
            let (name, offsets) = (read_name(reader)?, read_offsets(reader)?.into_iter());
            Ok((name, ascending(offsets.map(|it| ((it.topic, it.partition), it)).collect(), |it| &it.0)?))
        };
        Ok(Transactional {
            producer,
            epoch,
            timeout_ms: reader.u32("timeout")?,
            number: reader.u64("number")?,
            began: TimestampMs(reader.u64("beginning")?),
            used: TimestampMs(reader.u64("last use")?),
            last_step: reader.u64("last step")?,
            last_offsets_step: reader.u64("last step")?,
            is_fenced: reader.flag("fencing")?,
            previous: reader.option(read_identity)?,
            phase: Phase::decode(reader)?,
            partitions: ascending(read_partitions(reader)?, |it| it)?,
            offsets: {
                let groups = (0..reader.count("groups", CONSUMERS_BYTES_MAX, 1)?).map(|_| group(reader));
                ascending(groups.collect::<Result<_, DecodeError>>()?, |it| &it.0)?
            },
        })
    }
}

fn ascending<T, K: Ord, C: FromIterator<T>>(list: Vec<T>, key: fn(&T) -> &K) -> Result<C, DecodeError> {
    ensure(list.is_sorted_by(|a, b| key(a) < key(b)), || "a list in a transaction is out of order".into())?;
    Ok(list.into_iter().collect())
}

impl Phase {
    fn encode(self, into: &mut BytesMut) {
        match self {
            Phase::Empty => into.put_u8(0),
            Phase::Open => into.put_u8(1),
            Phase::Ending { commit: None } => into.put_u8(2),
            Phase::Ending { commit: Some(decision) } => {
                into.put_u8(3);
                decision.encode(into);
            }
            Phase::Ended { committed } => into.put_u8(4 + u8::from(committed)),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Phase, DecodeError> {
        Ok(match reader.u8("phase")? {
            0 => Phase::Empty,
            1 => Phase::Open,
            2 => Phase::Ending { commit: None },
            3 => Phase::Ending { commit: Some(Decision::decode(reader)?) },
            code @ (4 | 5) => Phase::Ended { committed: code == 5 },
            code => return Err(DecodeError::Forbidden { field: "phase", value: code.into() }),
        })
    }
}

impl Consumers {
    pub(crate) fn decode_transactional(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let id = read_name(reader)?;
        let follows = self.transactions.all.last().is_none_or(|(last, _)| *last < id);
        ensure(follows, || format!("transactional id {id:?} is out of order"))?;
        self.set_transactional(&id, Transactional::decode(reader)?);
        Ok(())
    }
}
