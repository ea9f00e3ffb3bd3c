//! The sections of a partition's snapshot. `docs/formats/snapshots.md` has their layouts.
//!
//! Decoding checks every limit and invariant, and reports the violation: a replica must not continue from an unreachable
//! state.

use super::archive::{self, Archive};
use super::compaction::{self, Compaction};
use super::expired_sessions::{self, ExpiredSessions};
use super::idempotency::{self, IdempotencyKeys};
use super::jumps::{Jump, JUMPS_MAX};
use super::mirror::{self, Mirror};
use super::producers::{Producer, Recent, RECENT_MAX};
use super::queues::{self, Queues};
use super::requests::{self, Outcomes};
use super::rules::{self, HeldRules};
use super::session::{Remembered, Session, EPOCH_MAX, SEQUENCE_MODULUS};
use super::state::{PartitionMachine, PartitionSettings};
use super::timestamp_types::{self, TimestampTypes};
use super::transactions::{self, Transactions};
use super::versioned;
use super::written_keys::{self, WrittenKeys};
use crate::codec::{ensure, put_numbers, put_text, text_len, DecodeError, Reader};
use crate::form::Form;
use crate::sections::{has_sections, Section, Sections};
use balsa_common::ids::{GroupId, Offset, ProducerId, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{
    FENCES_MAX, NAME_BYTES_MAX, PRODUCERS_MAX, PRODUCERS_REMEMBERED_MAX, QUEUES_MAX, SESSIONS_MAX,
    SESSION_WINDOW_BATCHES, SNAPSHOT_BYTES_MAX, UNNAMED_SESSIONS_RESERVED,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;
use std::sync::Arc;

const EPOCH_IS_OVER: u8 = 1;
const IS_REMEMBERED: u8 = 2;
const IS_AWAITED: u8 = 4;
const BEGAN_LATER: u8 = 8;

const HEADER_LEN: usize = 7 * 8;
const FENCE_LEN_MIN: usize = text_len(0) + 8;
const SESSION_LEN_MIN: usize = 8 + text_len(0) + 2 + 3 * 8 + 4;
const BATCH_LEN: usize = 4 + 8 + 2;
const PRODUCER_LEN_MIN: usize = 8 + 2 + 8 + 8 + 1;
const RECENT_LEN: usize = 4 + 8;
const JUMP_LEN: usize = 3 * 8;
const FENCES_LEN_MAX: usize = 4 + FENCES_MAX * (FENCE_LEN_MIN + NAME_BYTES_MAX);
const SESSIONS_LEN_MAX: usize = 4
    + SESSIONS_MAX * NAME_BYTES_MAX
    + (SESSIONS_MAX + UNNAMED_SESSIONS_RESERVED) * (SESSION_LEN_MIN + SESSION_WINDOW_BATCHES * BATCH_LEN);
const INPUT_DIGEST_LEN: usize = 8 + 8;
const INPUT_DIGESTS_LEN_MAX: usize = 4 + SESSIONS_MAX * INPUT_DIGEST_LEN;
const PRODUCERS_LEN_MAX: usize =
    4 + PRODUCERS_MAX * (PRODUCER_LEN_MIN + 8) + PRODUCERS_REMEMBERED_MAX * (1 + RECENT_MAX * RECENT_LEN);
const JUMPS_LEN_MAX: usize = 1 + JUMPS_MAX * JUMP_LEN;

// One byte stays for the tag of the machine. A partition never has both an archive and compaction.
const _: () = assert!(archive::LEN_MAX < compaction::LEN_MAX);
const _: () = assert!(PartitionMachine::SECTIONS.len_max() - archive::LEN_MAX < SNAPSHOT_BYTES_MAX);

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match has_sections(snapshot) {
        true => PartitionMachine::SECTIONS.level_of(snapshot),
        false => versioned::level_of(snapshot),
    }
}

impl PartitionMachine {
    const SECTIONS: Sections<Self> = Sections::new(&[
        Section::new(1, HEADER_LEN, Self::encode_header, Self::decode_header),
        Section::new(2, FENCES_LEN_MAX, Self::encode_fences, Self::decode_fences),
        Section::new(3, SESSIONS_LEN_MAX, Self::encode_sessions, Self::decode_sessions),
        Section::new(4, 1, Self::encode_eviction, Self::decode_eviction),
        Section::new(5, PRODUCERS_LEN_MAX, Self::encode_producers, Self::decode_producers),
        Section::new(6, 8, Self::encode_settings_revision, Self::decode_settings_revision),
        Section::new(7, JUMPS_LEN_MAX, Self::encode_jumps, Self::decode_jumps),
        Section::new(8, timestamp_types::LEN_MAX, Self::encode_timestamp_types, Self::decode_timestamp_types),
        Section::new(9, compaction::LEN_MAX, Self::encode_compaction, Self::decode_compaction),
        Section::new(10, transactions::LEN_MAX, Self::encode_transactions, Self::decode_transactions),
        Section::new(11, queues::LEN_MAX, Self::encode_queues, Self::decode_queues),
        Section::new(12, idempotency::LEN_MAX, Self::encode_idempotency_keys, Self::decode_idempotency_keys),
        Section::new(13, mirror::LEN_MAX, Self::encode_mirror, Self::decode_mirror),
        Section::new(14, archive::LEN_MAX, Self::encode_archive, Self::decode_archive),
        Section::new(15, INPUT_DIGESTS_LEN_MAX, Self::encode_input_digests, Self::decode_input_digests),
        Section::new(16, expired_sessions::LEN_MAX, Self::encode_expired_sessions, Self::decode_expired_sessions),
        Section::new(18, QUEUES_MAX, Self::encode_queue_defaults, Self::decode_queue_defaults),
        Section::new(19, requests::LEN_MAX, Self::encode_outcomes, Self::decode_outcomes),
        Section::new(20, rules::LEN_MAX, Self::encode_rules, Self::decode_rules),
        Section::new(21, written_keys::LEN_MAX, Self::encode_written_keys, Self::decode_written_keys),
    ]);

    pub(crate) fn encode(&self, into: &mut BytesMut) {
        match self.form {
            Form::Versioned => self.encode_versioned(into),
            Form::Sections => Self::SECTIONS.encode(self, into),
        }
    }

    pub(crate) fn decode(snapshot: &Bytes) -> Result<PartitionMachine, DecodeError> {
        let mut partition = PartitionMachine::new(PartitionSettings::new(GroupId::default()));
        if has_sections(snapshot) {
            partition.form = Form::Sections;
            Self::SECTIONS.decode(snapshot, &mut partition)?;
        } else {
            partition.decode_versioned(snapshot)?;
        }
        Ok(partition)
    }

    pub(super) fn encode_header(&self, into: &mut BytesMut) {
        let PartitionSettings { group, session_expiry_ms, named_session_expiry_ms } = self.settings;
        put_numbers(into, [group.0, session_expiry_ms, named_session_expiry_ms]);
        put_numbers(into, [self.start.0, self.tail.0, self.timestamp.0, self.last_producer.0]);
    }

    pub(super) fn decode_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.settings = PartitionSettings {
            group: GroupId(reader.u64("group")?),
            session_expiry_ms: reader.u64("session expiry")?,
            named_session_expiry_ms: reader.u64("named session expiry")?,
        };
        self.start = Offset(reader.u64("start")?);
        self.tail = Offset(reader.u64("tail")?);
        self.timestamp = TimestampMs(reader.u64("log time")?);
        self.last_producer = ProducerId(reader.u64("last producer")?);
        ensure(self.start <= self.tail, || format!("the log starts at {} and ends at {}", self.start, self.tail))?;
        ensure(self.tail.0 <= i64::MAX as u64, || format!("end offset {} is out of range", self.tail))?;
        ensure(self.last_producer.0 <= i64::MAX as u64, || {
            format!("last producer {} is past all producer ids", self.last_producer)
        })
    }

    pub(super) fn encode_fences(&self, into: &mut BytesMut) {
        if self.fences.is_empty() {
            return;
        }
        into.put_u32_le(self.fences.len() as u32);
        for (name, token) in &self.fences {
            put_text(into, name);
            into.put_u64_le(*token);
        }
    }

    pub(super) fn decode_fences(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    pub(super) fn encode_sessions(&self, into: &mut BytesMut) {
        if self.sessions.is_empty() {
            return;
        }
        into.put_u32_le(self.sessions.len() as u32);
        for (producer, session) in &self.sessions {
            into.put_u64_le(producer.0);
            encode_session(session, into);
        }
    }

    pub(super) fn decode_sessions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    fn encode_input_digests(&self, into: &mut BytesMut) {
        let digests =
            || self.sessions.iter().filter_map(|(producer, session)| Some([producer.0, session.input_digest?]));
        if digests().next().is_some() {
            into.put_u32_le(digests().count() as u32);
            digests().for_each(|numbers| put_numbers(into, numbers));
        }
    }

    fn decode_input_digests(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..reader.count("input digests", SESSIONS_MAX, INPUT_DIGEST_LEN)? {
            let producer = ProducerId(reader.u64("producer id")?);
            let can_have = self.sessions.get(&producer).is_some_and(|it| it.name.is_some() && it.records > 0);
            ensure(can_have && last < Some(producer), || {
                format!("producer id {producer} cannot have an input digest")
            })?;
            let digest = reader.u64("input digest")?;
            self.sessions.entry(producer).and_modify(|session| session.input_digest = Some(digest));
            last = Some(producer);
        }
        Ok(())
    }

    fn encode_expired_sessions(&self, into: &mut BytesMut) {
        self.expired_sessions.encode(into);
    }

    fn decode_expired_sessions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.expired_sessions = ExpiredSessions::decode(reader, self.tail)?;
        Ok(())
    }

    fn check_session(&self, producer: ProducerId, session: &Session) -> Result<(), DecodeError> {
        ensure(session.epoch <= EPOCH_MAX, || format!("producer id {producer} has epoch {}", session.epoch))?;
        ensure(session.used <= self.timestamp, || format!("producer id {producer} was used after the log's time"))?;
        ensure(session.tail <= self.tail, || {
            format!("producer id {producer} ends at {}, past the end offset {}", session.tail, self.tail)
        })?;
        // A renumbered copy lacks the session's trimmed and compacted records, and so may have fewer offsets.
        let records_max = if session.name.is_some() { i64::MAX as u64 } else { session.tail.0 };
        ensure(session.records <= records_max, || {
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

    pub(super) fn encode_eviction(&self, into: &mut BytesMut) {
        if let Some(forgot) = self.producers.forgot() {
            into.put_u8(1 + u8::from(forgot));
        }
    }

    pub(super) fn decode_eviction(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let flag = reader.u8("producer expiry flag")?;
        ensure(flag <= 2, || format!("the producer expiry flag is {flag}"))?;
        self.producers.restore_eviction_flag(flag.checked_sub(1).map(|forgot| forgot == 1));
        Ok(())
    }

    pub(super) fn encode_producers(&self, into: &mut BytesMut) {
        if self.producers.len() == 0 {
            return;
        }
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

    pub(super) fn decode_producers(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let count = reader.count("producers", PRODUCERS_MAX, PRODUCER_LEN_MIN)?;
        let states = EPOCH_IS_OVER | IS_REMEMBERED | IS_AWAITED | BEGAN_LATER;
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

    pub(super) fn encode_settings_revision(&self, into: &mut BytesMut) {
        if self.settings_as_of > Revision::ZERO {
            into.put_u64_le(self.settings_as_of.0);
        }
    }

    pub(super) fn decode_settings_revision(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.settings_as_of = Revision(reader.u64("revision of the settings")?);
        Ok(())
    }

    pub(super) fn encode_jumps(&self, into: &mut BytesMut) {
        if self.jumps.iter().len() == 0 {
            return;
        }
        into.put_u8(self.jumps.iter().len() as u8);
        self.jumps.iter().for_each(|jump| put_numbers(into, [jump.at.0, jump.by, jump.below.0]));
    }

    pub(super) fn decode_jumps(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    pub(super) fn encode_timestamp_types(&self, into: &mut BytesMut) {
        self.timestamp_types.iter().for_each(|it| it.encode(into));
    }

    pub(super) fn decode_timestamp_types(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.timestamp_types = Some(Arc::new(TimestampTypes::decode(reader, self.start..self.tail)?));
        Ok(())
    }

    pub(super) fn encode_compaction(&self, into: &mut BytesMut) {
        self.compaction.iter().for_each(|it| it.encode(into));
    }

    pub(super) fn decode_compaction(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.compaction = Some(Arc::new(Compaction::decode(reader, self.start..self.tail)?));
        Ok(())
    }

    pub(super) fn encode_transactions(&self, into: &mut BytesMut) {
        self.transactions.iter().for_each(|it| it.encode(into));
    }

    pub(super) fn decode_transactions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.transactions = Some(Arc::new(Transactions::decode(reader, self.tail)?));
        Ok(())
    }

    pub(super) fn encode_queues(&self, into: &mut BytesMut) {
        self.queues.iter().for_each(|it| it.encode(into));
    }

    fn decode_queues(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut queues = Queues::decode(reader, self.start..=self.tail)?;
        if reader.peek().is_some() {
            queues.decode_tallies(reader, self.tail)?;
        }
        self.queues = Some(Arc::new(queues));
        Ok(())
    }

    fn encode_queue_defaults(&self, into: &mut BytesMut) {
        self.queues.iter().for_each(|it| it.encode_defaults(into));
    }

    fn decode_queue_defaults(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        Arc::make_mut(self.queues.get_or_insert_default()).decode_defaults(reader)
    }

    pub(super) fn encode_idempotency_keys(&self, into: &mut BytesMut) {
        if !self.idempotency_keys.is_empty() {
            self.idempotency_keys.encode(into);
        }
    }

    pub(super) fn decode_idempotency_keys(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.idempotency_keys = IdempotencyKeys::decode(reader, self.timestamp, self.tail)?;
        Ok(())
    }

    fn encode_outcomes(&self, into: &mut BytesMut) {
        self.outcomes.encode(into);
    }

    fn decode_outcomes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.outcomes = Outcomes::decode(reader, self.timestamp, self.tail)?;
        Ok(())
    }

    fn encode_rules(&self, into: &mut BytesMut) {
        self.rules.iter().for_each(|it| it.encode(into));
    }

    fn decode_rules(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.rules = Some(Arc::new(HeldRules::decode(reader)?));
        Ok(())
    }

    fn encode_written_keys(&self, into: &mut BytesMut) {
        self.written_keys.encode(into);
    }

    fn decode_written_keys(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.written_keys = WrittenKeys::decode(reader, self.tail)?;
        ensure(self.index_rule().is_some(), || "keys are tracked without an index".into())
    }

    pub(super) fn encode_mirror(&self, into: &mut BytesMut) {
        self.mirror.iter().for_each(|it| it.encode(into));
    }

    pub(super) fn decode_mirror(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.mirror = Some(Arc::new(Mirror::decode(reader, self.tail)?));
        Ok(())
    }

    pub(super) fn encode_archive(&self, into: &mut BytesMut) {
        self.archive.iter().for_each(|it| it.encode(into));
    }

    pub(super) fn decode_archive(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let archive = Archive::decode(reader)?;
        ensure(self.fits(&archive) && self.compaction.is_none(), || "the archive does not fit the log".into())?;
        self.archive = Some(Arc::new(archive));
        Ok(())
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
    Ok(Session { name, epoch, records, used, tail, window, input_digest: None })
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
