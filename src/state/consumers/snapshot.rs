//! The snapshot format of consumer groups. Equal states encode to equal bytes.
//!
//! ```text
//! version u8 = 1, or 2 if a member has metadata | steps u64 | log time u64
//! groups u32 x { name | used u64 | generation, as in the commands: of the newer kind in version 2   ascending by name
//!                offsets u32 x { offset, as in the commands | committed u64 } }               ascending
//! ```
//!
//! Version 3 (level 4) is version 2 followed by the ids of `transactions`. It is used if there are any.
//!
//! Decoding checks order and limits, and reports the violation.

use super::command::{Generation, OffsetCommit, LEVEL_OF_BROUGHT};
use super::machine::{CommittedOffset, ConsumerGroup, Consumers};
use crate::common::ids::TimestampMs;
use crate::common::level::Level;
use crate::common::limits::{CONSUMERS_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, SNAPSHOT_BYTES_MAX};
use crate::state::codec::{ensure, put_text, text_len, DecodeError, Reader};
use crate::state::partition::LEVEL_OF_TRANSACTIONS;
use crate::state::stepped::SteppedSnapshot;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const VERSION: u8 = 1;
const VERSION_WITH_BROUGHT: u8 = 2;
const VERSION_WITH_TRANSACTIONS: u8 = 3;
const HEADER_LEN: usize = 1 + 8 + 8 + 4;
const GROUP_LEN_MIN: usize = text_len(1) + 8 + 4 + 3 * text_len(0) + 8 + 4 + 4;
// One byte stays for the tag that tells whose snapshot it is, and an eighth for the lengths of what members did not bring,
// which are not counted: a member takes ten times as much.
const _: () = assert!(HEADER_LEN + CONSUMERS_BYTES_MAX / 8 * 9 < SNAPSHOT_BYTES_MAX);

impl SteppedSnapshot for Consumers {
    const NAME: &'static str = "consumers";

    fn encode(&self, into: &mut BytesMut) {
        let version = match self.groups.values().any(|group| group.generation.has_brought()) {
            _ if !self.transactions.is_empty() => VERSION_WITH_TRANSACTIONS,
            true => VERSION_WITH_BROUGHT,
            false => VERSION,
        };
        let has_brought = version >= VERSION_WITH_BROUGHT;
        into.put_u8(version);
        into.put_u64_le(self.steps);
        into.put_u64_le(self.timestamp.0);
        into.put_u32_le(self.groups.len() as u32);
        for (name, group) in self.groups.iter() {
            put_text(into, name);
            into.put_u64_le(group.used.0);
            group.generation.encode(has_brought, into);
            into.put_u32_le(group.offsets.len() as u32);
            for ((topic, partition), entry) in group.offsets.iter() {
                let CommittedOffset { offset, epoch, text, committed } = &**entry;
                let (topic, partition, offset) = (*topic, *partition, *offset);
                OffsetCommit { topic, partition, offset, epoch: *epoch, text: text.clone() }.encode(into);
                into.put_u64_le(committed.0);
            }
        }
        if version == VERSION_WITH_TRANSACTIONS {
            self.transactions.encode(into);
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn decode(snapshot: &Bytes) -> Result<Consumers, DecodeError> {
        let mut reader = Reader::new(snapshot);
        let version = reader.u8("version")?;
        let newest = VERSION_WITH_TRANSACTIONS;
        ensure((VERSION..=newest).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {newest}")
        })?;
        let (has_brought, mut brought) = (version >= VERSION_WITH_BROUGHT, false);
        let (steps, timestamp) = (reader.u64("steps")?, TimestampMs(reader.u64("log time")?));
        let mut consumers = Consumers { steps, timestamp, ..Consumers::default() };
        for _ in 0..reader.count("groups", CONSUMERS_BYTES_MAX, GROUP_LEN_MIN)? {
            let name = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
            let last = consumers.groups.last().map(|(last, _)| last);
            ensure(!name.is_empty() && last.is_none_or(|last| *last < name), || {
                format!("group {name:?} is out of order")
            })?;
            let group = decode_group(timestamp, has_brought, &mut reader)?;
            brought |= group.generation.has_brought();
            consumers.bytes += group.bytes(&name);
            consumers.groups.insert(name, Arc::new(group));
        }
        if version == VERSION_WITH_TRANSACTIONS {
            consumers.decode_transactions(&mut reader)?;
        }
        reader.finish()?;
        ensure(brought || version != VERSION_WITH_BROUGHT, || {
            format!("no member has metadata, but the version is {version}")
        })?;
        let bytes = consumers.bytes;
        ensure(bytes <= CONSUMERS_BYTES_MAX, || format!("{bytes} bytes; at most {CONSUMERS_BYTES_MAX}"))?;
        Ok(consumers)
    }

    fn level_of(snapshot: &Bytes) -> Level {
        match snapshot.first() {
            Some(&VERSION_WITH_BROUGHT) => LEVEL_OF_BROUGHT,
            Some(&VERSION_WITH_TRANSACTIONS) => LEVEL_OF_TRANSACTIONS,
            _ => Level(2),
        }
    }
}

fn decode_group(now: TimestampMs, has_brought: bool, reader: &mut Reader<'_>) -> Result<ConsumerGroup, DecodeError> {
    let used = TimestampMs(reader.u64("last use")?);
    ensure(used <= now, || "a group was used after the log's time".into())?;
    let mut group = ConsumerGroup {
        used,
        generation: Arc::new(Generation::decode(has_brought, reader)?),
        ..ConsumerGroup::default()
    };
    for _ in 0..reader.count("positions", CONSUMERS_BYTES_MAX, OffsetCommit::LEN_MIN + 8)? {
        let OffsetCommit { topic, partition, offset, epoch, text } = OffsetCommit::decode(reader)?;
        let committed = TimestampMs(reader.u64("time of a committed offset")?);
        let last = group.offsets.last().map(|(last, _)| *last);
        ensure(last < Some((topic, partition)), || {
            format!("the committed offset of {topic}/{partition} is out of order")
        })?;
        group.offsets.insert((topic, partition), Arc::new(CommittedOffset { offset, epoch, text, committed }));
    }
    Ok(group)
}
