//! A partition's snapshot format. Equal states encode to equal bytes.
//!
//! ```text
//! version u8 = 1 | group u64 | session expiry u64 | named session expiry u64
//! start u64 | tail u64 | log time u64 | last producer u64
//! fences u32 x   { name | token u64 }                                        ascending by name
//! sessions u32 x { id u64 | name, empty if none | epoch u16 | records u64    ascending by id
//!                  used u64 | tail u64
//!                  batches u32 x { count u32 | offset u64 | epoch u16 } }    ascending, the last one ends at `records`
//! ```
//!
//! That is version 1. Version 2 (feature level 2) is used if there are producers without a session. It appends:
//!
//! ```text
//! producers u32 x { id u64 | epoch u16 | records u64 | used u64 | state u8   ascending by id
//!                   [batches u8 x { count u32 | offset u64 }] }              if it is remembered; as in a session
//! ```
//!
//! Producer state flags: 1 = its epoch is closed, 2 = its recent batches are stored.
//!
//! Version 3 (feature level 3) is used if the partition has a settings revision, has records before a clock jump, or
//! tracks producer evictions. `account u8` then precedes the producers, which may be empty: 0 = not tracked, 1 = none
//! was evicted, 2 = some may have been. There are two more producer flags: 4 = a resend is expected, 8 = it started
//! above sequence zero, and `began u64` follows the state. The snapshot ends with the settings revision (a u64, zero if
//! none) and the clock jumps: `jumps u8 x { log time after it u64 | by ms u64 | tail u64 }`, ascending.
//!
//! Version 4 (level 4) is version 3 followed by the timestamp types: `revision u64 | type of the oldest record u8 | changes u32 x
//! { offset u64 }`, ascending.
//!
//! Version 5 (level 4) is version 3 followed by `has timestamp types u8 | [timestamp types]` and the state of `compaction`.
//! In version 6 (level 4), `has compaction u8` precedes that state, and the state of `transactions` follows.
//! In version 7 (level 4), `has transactions u8` precedes that state, and the state of `queues` follows.
//! Version 8 (level 5) adds the tallies of `queues`.
//! Version 9 (level 5) is its own byte, a whole snapshot of an earlier version, and the keys of `idempotency`.
//! Version 10 (level 5) adds the state of `mirror` in the same way, and version 11 (level 5) that of `archive`.
//!
//! Numbers are little-endian, and a name is a `u16` length followed by UTF-8. Decoding checks every limit and
//! invariant, and reports the violation: a replica must not continue from an unreachable state.

use super::archive::{self, Archive};
use super::compaction::{self, Compaction};
use super::idempotency::{self, IdempotencyKeys};
use super::jumps::{Jump, JUMPS_MAX};
use super::mirror::{self, Mirror};
use super::producers::{Producer, Recent, RECENT_MAX};
use super::queues::{self, Queues};
use super::session::{Remembered, Session, EPOCH_MAX, SEQUENCE_MODULUS};
use super::state::{PartitionMachine, PartitionSettings};
use super::timestamp_types::{self, TimestampTypes};
use super::transactions::{self, Transactions};
use crate::codec::{ensure, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{GroupId, Offset, ProducerId, Revision, TimestampMs};
use balsa_common::limits::{
    FENCES_MAX, NAME_BYTES_MAX, PRODUCERS_MAX, PRODUCERS_REMEMBERED_MAX, SESSIONS_MAX, SESSION_WINDOW_BATCHES,
    SNAPSHOT_BYTES_MAX, UNNAMED_SESSIONS_RESERVED,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;
use std::sync::Arc;

const VERSION: u8 = 1;
/// What programs of level 1 can't read.
pub(super) const VERSION_WITH_PRODUCERS: u8 = 2;
/// What programs of level 2 can't read.
pub(super) const VERSION_OF_LEVEL_3: u8 = 3;
/// What programs of level 3 can't read.
pub(super) const VERSION_OF_LEVEL_4: u8 = 4;
pub(super) const VERSION_WITH_COMPACTION: u8 = 5;
pub(super) const VERSION_WITH_TRANSACTIONS: u8 = 6;
pub(super) const VERSION_WITH_QUEUES: u8 = 7;
pub(super) const VERSION_WITH_TALLIES: u8 = 8;
pub(super) const VERSION_WITH_IDEMPOTENCY: u8 = 9;
pub(super) const VERSION_WITH_MIRROR: u8 = 10;
pub(super) const VERSION_WITH_ARCHIVE: u8 = 11;

const EPOCH_IS_OVER: u8 = 1;
const IS_REMEMBERED: u8 = 2;
const IS_AWAITED: u8 = 4;
const BEGAN_LATER: u8 = 8;

const HEADER_LEN: usize = 1 + 8 * 8;
const FENCE_LEN_MIN: usize = text_len(0) + 8;
const SESSION_LEN_MIN: usize = 8 + text_len(0) + 2 + 3 * 8 + 4;
const BATCH_LEN: usize = 4 + 8 + 2;
const PRODUCER_LEN_MIN: usize = 8 + 2 + 8 + 8 + 1;
const RECENT_LEN: usize = 4 + 8;
const JUMP_LEN: usize = 3 * 8;
const LEN_MAX: usize = HEADER_LEN
    + (1 + compaction::LEN_MAX)
    + (1 + transactions::LEN_MAX)
    + (1 + queues::LEN_MAX)
    + (1 + idempotency::LEN_MAX)
    + (1 + mirror::LEN_MAX)
    + timestamp_types::LEN_MAX
    + (1 + JUMPS_MAX * JUMP_LEN)
    + (1 + 4 + PRODUCERS_MAX * (PRODUCER_LEN_MIN + 8) + PRODUCERS_REMEMBERED_MAX * (1 + RECENT_MAX * RECENT_LEN))
    + (4 + FENCES_MAX * (FENCE_LEN_MIN + NAME_BYTES_MAX))
    + (4 + SESSIONS_MAX * (SESSION_LEN_MIN + NAME_BYTES_MAX + SESSION_WINDOW_BATCHES * BATCH_LEN))
    + UNNAMED_SESSIONS_RESERVED * (SESSION_LEN_MIN + SESSION_WINDOW_BATCHES * BATCH_LEN);
// One byte stays for the tag that tells a partition's snapshot from the catalog's.
const _: () = assert!(LEN_MAX < SNAPSHOT_BYTES_MAX);
// A partition never has both.
const _: () = assert!(archive::LEN_MAX < compaction::LEN_MAX);

impl PartitionMachine {
    pub(crate) fn encode(&self, into: &mut BytesMut) {
        let Some(archive) = &self.archive else { return self.encode_without_archive(into) };
        into.put_u8(VERSION_WITH_ARCHIVE);
        self.encode_without_archive(into);
        archive.encode(into);
    }

    fn encode_without_archive(&self, into: &mut BytesMut) {
        let Some(mirror) = &self.mirror else { return self.encode_without_mirror(into) };
        into.put_u8(VERSION_WITH_MIRROR);
        self.encode_without_mirror(into);
        mirror.encode(into);
    }

    fn encode_without_mirror(&self, into: &mut BytesMut) {
        if self.idempotency_keys.is_empty() {
            return self.encode_without_keys(into);
        }
        into.put_u8(VERSION_WITH_IDEMPOTENCY);
        self.encode_without_keys(into);
        self.idempotency_keys.encode(into);
    }

    fn encode_without_keys(&self, into: &mut BytesMut) {
        let version = match self.is_of_level_3() {
            _ if self.queues.as_ref().is_some_and(|queues| queues.sizes.is_some()) => VERSION_WITH_TALLIES,
            _ if self.queues.is_some() => VERSION_WITH_QUEUES,
            _ if self.transactions.is_some() => VERSION_WITH_TRANSACTIONS,
            _ if self.compaction.is_some() => VERSION_WITH_COMPACTION,
            _ if self.timestamp_types.is_some() => VERSION_OF_LEVEL_4,
            true => VERSION_OF_LEVEL_3,
            false if self.producers.len() > 0 => VERSION_WITH_PRODUCERS,
            false => VERSION,
        };
        into.put_u8(version);
        into.put_u64_le(self.settings.group.0);
        into.put_u64_le(self.settings.session_expiry_ms);
        into.put_u64_le(self.settings.named_session_expiry_ms);
        into.put_u64_le(self.start.0);
        into.put_u64_le(self.tail.0);
        into.put_u64_le(self.timestamp.0);
        into.put_u64_le(self.last_producer.0);
        into.put_u32_le(self.fences.len() as u32);
        for (name, token) in &self.fences {
            put_text(into, name);
            into.put_u64_le(*token);
        }
        into.put_u32_le(self.sessions.len() as u32);
        for (producer, session) in &self.sessions {
            into.put_u64_le(producer.0);
            encode_session(session, into);
        }
        if version >= VERSION_OF_LEVEL_3 {
            into.put_u8(self.producers.forgot().map_or(0, |forgot| 1 + u8::from(forgot)));
        }
        if version > VERSION {
            self.encode_producers(into);
        }
        if version >= VERSION_OF_LEVEL_3 {
            into.put_u64_le(self.settings_as_of.0);
            into.put_u8(self.jumps.iter().len() as u8);
            for Jump { at, by, below } in self.jumps.iter() {
                [at.0, *by, below.0].into_iter().for_each(|number| into.put_u64_le(number));
            }
        }
        if version >= VERSION_WITH_COMPACTION {
            into.put_u8(self.timestamp_types.is_some().into());
        }
        self.timestamp_types.iter().for_each(|types| types.encode(into));
        if version >= VERSION_WITH_TRANSACTIONS {
            into.put_u8(self.compaction.is_some().into());
        }
        self.compaction.iter().for_each(|compaction| compaction.encode(into));
        if version >= VERSION_WITH_QUEUES {
            into.put_u8(self.transactions.is_some().into());
        }
        self.transactions.iter().for_each(|transactions| transactions.encode(into));
        self.queues.iter().for_each(|queues| queues.encode(into));
    }

    /// Whether there is anything that programs of level 2 don't know.
    fn is_of_level_3(&self) -> bool {
        self.producers.forgot().is_some() || self.settings_as_of > Revision::ZERO || self.jumps.iter().len() > 0
    }

    fn decode_jumps(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let count = reader.u8("clock jumps")?;
        ensure(usize::from(count) <= JUMPS_MAX, || format!("{count} clock jumps; at most {JUMPS_MAX}"))?;
        let mut last = Jump { below: self.start, ..Jump::default() };
        for _ in 0..count {
            let at = TimestampMs(reader.u64("time after a jump")?);
            let jump = Jump { at, by: reader.u64("length of a jump")?, below: Offset(reader.u64("tail at a jump")?) };
            let follows = at > last.at && jump.below >= last.below && jump.below > self.start;
            ensure(follows && jump.by > 0 && at <= self.timestamp && jump.below <= self.tail, || {
                format!("the log's time cannot have jumped to {} by {}", at.0, jump.by)
            })?;
            self.jumps.add(jump);
            last = jump;
        }
        Ok(())
    }

    fn encode_producers(&self, into: &mut BytesMut) {
        into.put_u32_le(self.producers.len() as u32);
        for (id, producer, is_remembered) in self.producers.iter() {
            into.put_u64_le(id.0);
            into.put_u16_le(producer.epoch);
            into.put_u64_le(producer.records);
            into.put_u64_le(producer.used.0);
            let is_over = if producer.is_over { EPOCH_IS_OVER } else { 0 };
            let is_awaited = if producer.is_awaited { IS_AWAITED } else { 0 };
            let began_later = if producer.began > 0 { BEGAN_LATER } else { 0 };
            into.put_u8(is_over | if is_remembered { IS_REMEMBERED } else { 0 } | is_awaited | began_later);
            if producer.began > 0 {
                into.put_u64_le(producer.began);
            }
            if is_remembered {
                into.put_u8(producer.recent.len() as u8);
                for recent in &producer.recent {
                    into.put_u32_le(recent.count);
                    into.put_u64_le(recent.offset.0);
                }
            }
        }
    }

    fn decode_producers(&mut self, version: u8, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        if version >= VERSION_OF_LEVEL_3 {
            let account = reader.u8("producer expiry flag")?;
            ensure(account <= 2, || format!("the producer expiry flag is {account}"))?;
            self.producers.restore_eviction_flag(account.checked_sub(1).map(|forgot| forgot == 1));
        }
        let count = reader.count("producers", PRODUCERS_MAX, PRODUCER_LEN_MIN)?;
        ensure(count > 0 || version >= VERSION_OF_LEVEL_3, || "it should have been encoded as version 1".into())?;
        let states = match version {
            VERSION_OF_LEVEL_3.. => EPOCH_IS_OVER | IS_REMEMBERED | IS_AWAITED | BEGAN_LATER,
            _ => EPOCH_IS_OVER | IS_REMEMBERED,
        };
        let mut remembered = 0;
        for _ in 0..count {
            let id = ProducerId(reader.u64("producer id")?);
            ensure(self.producers.last() < Some(id), || format!("producer {id} is out of order"))?;
            let (epoch, records) = (reader.u16("epoch")?, reader.u64("records")?);
            let used = TimestampMs(reader.u64("last use")?);
            let state = reader.u8("state of a producer")?;
            let (is_over, is_remembered) = (state & EPOCH_IS_OVER != 0, state & IS_REMEMBERED != 0);
            let (is_awaited, began_later) = (state & IS_AWAITED != 0, state & BEGAN_LATER != 0);
            let began = if began_later { reader.u64("first record")? } else { 0 };
            let recent = if is_remembered { decode_recent(records, reader)? } else { VecDeque::new() };
            remembered += usize::from(is_remembered);
            let ends_in_order =
                recent.iter().zip(recent.iter().skip(1)).all(|(one, next)| ends_before(one, next.offset));
            let can_be = state & !states == 0
                && began_later == (began > 0)
                && began < SEQUENCE_MODULUS
                && !(is_over && (is_awaited || began_later))
                && epoch <= EPOCH_MAX
                && id.0 <= i64::MAX as u64
                && used <= self.timestamp
                && records.checked_sub(began).is_some_and(|appended| appended <= self.tail.0)
                && (records == began) == (is_over || is_awaited)
                && recent.front().is_none_or(|first| first.first >= began)
                && ends_in_order
                && recent.back().is_none_or(|last| ends_before(last, self.tail));
            ensure(can_be, || format!("producer {id} has an invalid state"))?;
            self.producers.restore(
                id,
                Producer { epoch, is_over, records, began, is_awaited, used, recent },
                is_remembered,
            );
        }
        ensure(remembered <= PRODUCERS_REMEMBERED_MAX, || format!("{remembered} producers are remembered"))
    }

    pub(crate) fn decode(snapshot: &Bytes) -> Result<PartitionMachine, DecodeError> {
        let mut reader = Reader::new(snapshot);
        let [has_archive, has_mirror, has_keys] = [VERSION_WITH_ARCHIVE, VERSION_WITH_MIRROR, VERSION_WITH_IDEMPOTENCY]
            .map(|outer| reader.peek() == Some(outer) && reader.u8("outer version").is_ok());
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_TALLIES).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_ARCHIVE}")
        })?;
        let mut partition = PartitionMachine::new(PartitionSettings {
            group: GroupId(reader.u64("group")?),
            session_expiry_ms: reader.u64("session expiry")?,
            named_session_expiry_ms: reader.u64("named session expiry")?,
        });
        partition.start = Offset(reader.u64("start")?);
        partition.tail = Offset(reader.u64("tail")?);
        partition.timestamp = TimestampMs(reader.u64("log time")?);
        partition.last_producer = ProducerId(reader.u64("last producer")?);
        ensure(partition.start <= partition.tail, || {
            format!("the log starts at {} and ends at {}", partition.start, partition.tail)
        })?;
        ensure(partition.tail.0 <= i64::MAX as u64, || format!("end offset {} is out of range", partition.tail))?;
        ensure(partition.last_producer.0 <= i64::MAX as u64, || {
            format!("last producer {} is past all producer ids", partition.last_producer)
        })?;
        partition.decode_fences(&mut reader)?;
        partition.decode_sessions(&mut reader)?;
        if version > VERSION {
            partition.decode_producers(version, &mut reader)?;
        }
        if version >= VERSION_OF_LEVEL_3 {
            partition.settings_as_of = Revision(reader.u64("revision of the settings")?);
            partition.decode_jumps(&mut reader)?;
        }
        if version == VERSION_OF_LEVEL_4 || (version >= VERSION_WITH_COMPACTION && reader.flag("timestamp types")?) {
            let types = TimestampTypes::decode(&mut reader, partition.start..partition.tail)?;
            partition.timestamp_types = Some(Arc::new(types));
        } else if version == VERSION_OF_LEVEL_3 {
            ensure(partition.is_of_level_3(), || "it should have been encoded as an earlier version".into())?;
        }
        if version == VERSION_WITH_COMPACTION || (version >= VERSION_WITH_TRANSACTIONS && reader.flag("compaction")?) {
            partition.compaction = Some(Arc::new(Compaction::decode(&mut reader, partition.start..partition.tail)?));
        }
        if version == VERSION_WITH_TRANSACTIONS || (version >= VERSION_WITH_QUEUES && reader.flag("transactions")?) {
            partition.transactions = Some(Arc::new(Transactions::decode(&mut reader, partition.tail)?));
        }
        if version >= VERSION_WITH_QUEUES {
            let mut queues = Queues::decode(&mut reader, partition.start..=partition.tail)?;
            if version == VERSION_WITH_TALLIES {
                queues.decode_tallies(&mut reader, partition.tail)?;
            }
            partition.queues = Some(Arc::new(queues));
        }
        if has_keys {
            partition.idempotency_keys = IdempotencyKeys::decode(&mut reader, partition.timestamp, partition.tail)?;
        }
        if has_mirror {
            partition.mirror = Some(Arc::new(Mirror::decode(&mut reader, partition.tail)?));
        }
        if has_archive {
            let archive = Archive::decode(&mut reader)?;
            ensure(partition.fits(&archive) && partition.compaction.is_none(), || {
                "the archive does not fit the log".into()
            })?;
            partition.archive = Some(Arc::new(archive));
        }
        reader.finish()?;
        Ok(partition)
    }

    fn decode_fences(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("fences", FENCES_MAX, FENCE_LEN_MIN)? {
            let name = reader.text("fence name", NAME_BYTES_MAX)?;
            ensure(!name.is_empty(), || "a fencing token has no lock name".into())?;
            let last = self.fences.last_key_value().map(|(last, _)| last);
            ensure(last.is_none_or(|last| *last < name), || {
                format!("the fencing token for {name:?} is not in sorted order")
            })?;
            self.fences.insert(name, reader.u64("fence token")?);
        }
        Ok(())
    }

    fn decode_sessions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("sessions", SESSIONS_MAX + UNNAMED_SESSIONS_RESERVED, SESSION_LEN_MIN)? {
            let producer = ProducerId(reader.u64("producer id")?);
            let last = self.sessions.last_key_value().map(|(last, _)| *last);
            ensure(last < Some(producer), || format!("producer id {producer} is out of order"))?;
            ensure(producer <= self.last_producer, || {
                format!("producer id {producer} is above the last one, {}", self.last_producer)
            })?;
            let session = decode_session(reader)?;
            self.check_session(producer, &session)?;
            if let Some(name) = &session.name {
                let twice = self.names.insert(name.clone(), producer).is_some();
                ensure(!twice, || format!("producer session name {name:?} appears twice"))?;
            }
            self.sessions.insert(producer, session);
        }
        Ok(())
    }

    fn check_session(&self, producer: ProducerId, session: &Session) -> Result<(), DecodeError> {
        ensure(session.epoch <= EPOCH_MAX, || format!("producer id {producer} has epoch {}", session.epoch))?;
        ensure(session.used <= self.timestamp, || format!("producer id {producer} was used after the log's time"))?;
        ensure(session.tail <= self.tail, || {
            format!("producer id {producer} ends at {}, past the end offset {}", session.tail, self.tail)
        })?;
        ensure(session.records <= session.tail.0, || {
            format!(
                "producer id {producer} claims {} records, more than fit below offset {}",
                session.records, session.tail
            )
        })?;
        let mut before: Option<&Remembered> = None;
        for batch in &session.window {
            let follows = before.is_none_or(|before| {
                before.offset.0.checked_add(before.count.into()).is_some_and(|end| end <= batch.offset.0)
                    && before.epoch <= batch.epoch
            });
            ensure(batch.count > 0 && follows && batch.epoch <= session.epoch, || {
                format!("producer id {producer} has a batch at invalid offset {}", batch.offset)
            })?;
            before = Some(batch);
        }
        let end = before.map(|last| last.offset.0.checked_add(last.count.into()));
        ensure(end.is_none_or(|end| end == Some(session.tail.0)), || {
            format!("producer id {producer} ends at {}, and its last batch elsewhere", session.tail)
        })
    }
}

fn encode_session(session: &Session, into: &mut BytesMut) {
    put_text(into, session.name.as_deref().unwrap_or(""));
    into.put_u16_le(session.epoch);
    into.put_u64_le(session.records);
    into.put_u64_le(session.used.0);
    into.put_u64_le(session.tail.0);
    into.put_u32_le(session.window.len() as u32);
    for batch in &session.window {
        into.put_u32_le(batch.count);
        into.put_u64_le(batch.offset.0);
        into.put_u16_le(batch.epoch);
    }
}

fn decode_session(reader: &mut Reader<'_>) -> Result<Session, DecodeError> {
    let name = Some(reader.text("session name", NAME_BYTES_MAX)?).filter(|name: &Arc<str>| !name.is_empty());
    let epoch = reader.u16("epoch")?;
    let records = reader.u64("records")?;
    let used = TimestampMs(reader.u64("last use")?);
    let tail = Offset(reader.u64("session tail")?);
    let count = reader.count("remembered batches", SESSION_WINDOW_BATCHES, BATCH_LEN)?;
    let mut window = VecDeque::with_capacity(count);
    for _ in 0..count {
        let count = reader.u32("records of a batch")?;
        let offset = Offset(reader.u64("offset of a batch")?);
        window.push_back(Remembered { first: 0, offset, count, epoch: reader.u16("epoch of a batch")? });
    }
    number(records, window.iter_mut().map(|batch| (&mut batch.first, batch.count)))?;
    Ok(Session { name, epoch, records, used, tail, window })
}

/// Only the counts of batches are written: the numbers of their first records follow from them, backwards from the end.
fn number<'a>(records: u64, batches: impl DoubleEndedIterator<Item = (&'a mut u64, u32)>) -> Result<(), DecodeError> {
    let mut end = records;
    for (first, count) in batches.rev() {
        let (field, value) = ("records of a batch", u64::from(count));
        end = end.checked_sub(value).ok_or(DecodeError::TooLarge { field, value, limit: end })?;
        *first = end;
    }
    Ok(())
}

fn decode_recent(records: u64, reader: &mut Reader<'_>) -> Result<VecDeque<Recent>, DecodeError> {
    let count = reader.u8("recent batches")?;
    ensure(count as usize <= RECENT_MAX, || format!("{count} batches of a producer are remembered"))?;
    let mut recent = VecDeque::with_capacity(count.into());
    for _ in 0..count {
        let (count, offset) = (reader.u32("records of a batch")?, Offset(reader.u64("offset of a batch")?));
        ensure(count > 0, || "a producer remembers a batch without records".into())?;
        recent.push_back(Recent { first: 0, count, offset });
    }
    number(records, recent.iter_mut().map(|batch| (&mut batch.first, batch.count)))?;
    Ok(recent)
}

fn ends_before(batch: &Recent, offset: Offset) -> bool {
    batch.offset.0.checked_add(batch.count.into()).is_some_and(|end| end <= offset.0)
}
