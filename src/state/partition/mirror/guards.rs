//! The state that keeps writers from storing a record twice, or after they lost their lock, as it travels to a copy.
//!
//! ```text
//! fences u32 x { name | token u64 }
//! sessions u32 x { name | records u64 | tail u64 | has digest u8 | digest u64 }
//! expired sessions u32 x { hash of the name u64 | records u64 | tail u64 | digest u64 }
//! claims u32 x { key 16 B | fingerprint u64 | partitions u32 }
//! appends u32 x { key 16 B | offset u64 | records u32 }
//! outcomes u32 x outcome, as in `requests`
//! ```
//!
//! A copy merges guards into its own, so old and repeated ones change nothing. It leaves out a session or key that is ahead
//! of its records, because a retry would skip the missing ones.

use crate::codec::{ensure, put_numbers, put_text, DecodeError, Reader};
use crate::partition::bound::Bound;
use crate::partition::expired_sessions::Expired;
use crate::partition::requests::{decode_outcomes, encode_outcomes, Action, Effect, Outcome, Request};
use crate::partition::session::{Session, SEQUENCE_MODULUS};
use crate::partition::state::peek;
use crate::partition::{IdempotencyKey, IdempotentCommand, MirrorCommand, PartitionCommand, PartitionMachine};
use balsa_common::ids::{LogIndex, Offset, ProducerId, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{
    EXPIRED_SESSIONS_MAX, FENCES_MAX, IDEMPOTENCY_KEYS_MAX, NAME_BYTES_MAX, OUTCOMES_IN_STATE_MAX, OUTCOME_PAGE_LEN,
    SESSIONS_MAX,
};
use balsa_common::results::Rejection;
use balsa_storage::segments::ReadBatch;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const LEVEL_OF_GUARDS: Level = Level(7);

/// An idempotency key with its number and count.
pub(in crate::partition) type KeyEntry = (IdempotencyKey, u64, u32);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Guards {
    /// The highest token under each name.
    pub fences: BTreeMap<Arc<str>, u64>,
    sessions: Vec<NamedSession>,
    /// By the hash of their name.
    expired: Vec<(u64, Expired)>,
    claims: Vec<KeyEntry>,
    appends: Vec<KeyEntry>,
    /// Oldest first. Those of a partition's state lack the ones in its pages.
    pub outcomes: Vec<Outcome>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct NamedSession {
    name: Arc<str>,
    records: u64,
    tail: Offset,
    input_digest: Option<u64>,
}

/// What [`Guards::of_append`] needs of a partition's state.
pub struct GuardSource {
    /// The name of each named session, and its number of records.
    sessions: BTreeMap<ProducerId, (Arc<str>, u64)>,
    /// Older requests can no longer be retried.
    retries_from: TimestampMs,
}

impl Guards {
    /// What the append of this batch has changed. A copy stores that with the batch, and so is exact wherever it ends.
    #[must_use]
    pub fn of_append(read: &ReadBatch, source: &GuardSource) -> Guards {
        let mut guards = Guards::default();
        guards.add_append(read, source);
        if read.timestamp < source.retries_from {
            guards.outcomes.clear();
        }
        guards
    }

    #[must_use]
    pub fn of_outcomes(outcomes: Vec<Outcome>) -> Guards {
        Guards { outcomes, ..Guards::default() }
    }

    /// The same in parts that each fit into a command; none if they are empty.
    pub fn parts(&self) -> impl Iterator<Item = Guards> + '_ {
        let Guards { fences, sessions, expired, claims, appends, outcomes } = self;
        let rest = Guards {
            fences: fences.clone(),
            sessions: sessions.clone(),
            expired: expired.clone(),
            claims: claims.clone(),
            appends: appends.clone(),
            outcomes: Vec::new(),
        };
        let pages = outcomes.chunks(OUTCOME_PAGE_LEN).map(|page| Guards::of_outcomes(page.to_vec()));
        Some(rest).filter(|rest| !rest.is_empty()).into_iter().chain(pages)
    }

    fn add_append(&mut self, read: &ReadBatch, source: &GuardSource) {
        let fence = match PartitionCommand::decode(&read.command) {
            Ok(PartitionCommand::Append(append)) => {
                self.sessions.extend(source.session_after(read, None));
                append.fence
            }
            Ok(PartitionCommand::AppendInput { input_digest, append }) => {
                self.sessions.extend(source.session_after(read, Some(input_digest)));
                append.fence
            }
            Ok(PartitionCommand::Idempotent(IdempotentCommand::Append(key, _))) => {
                self.appends.push((key, read.base_offset.0, read.count));
                None
            }
            Ok(PartitionCommand::Request(Request { id, action: Action::Append { append, .. }, .. })) => {
                let effect = Effect::Appended { offset: read.base_offset, count: read.count, time: read.timestamp };
                self.outcomes.push(Outcome { id, effect });
                append.fence
            }
            Ok(PartitionCommand::Conditional(conditional)) => conditional.fence,
            Ok(PartitionCommand::Mirror(MirrorCommand::GuardedAppend(guards, _))) => {
                *self = guards;
                None
            }
            _ => None,
        };
        self.fences.extend(fence.map(|fence| (fence.name, fence.token)));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Guards::default()
    }

    /// All offsets that they refer to. A copy takes them whole once it ends at the last one.
    #[must_use]
    pub fn offsets(&self) -> BTreeSet<Offset> {
        let tails = self.sessions.iter().map(|it| it.tail).chain(self.expired.iter().map(|(_, it)| it.tail));
        let ranges = self.appends.iter().flat_map(|&(_, first, count)| [first, first + u64::from(count)]);
        let appended = self.outcomes.iter().filter_map(|it| match it.effect {
            Effect::Appended { offset, .. } => Some([offset, it.end()]),
            Effect::Claimed { .. } | Effect::Refused => None,
        });
        tails.chain(ranges.map(Offset)).chain(appended.flatten()).collect()
    }

    /// Leaves out the sessions and keys that a copy which ends at `end` has not reached.
    pub fn cut_at(&mut self, end: Offset) {
        self.sessions.retain(|it| it.tail <= end);
        self.expired.retain(|(_, it)| it.tail <= end);
        self.appends.retain(|&(_, first, count)| first + u64::from(count) <= end.0);
        self.outcomes.retain(|it| it.end() <= end);
    }

    /// What a copy lacks that has `known`.
    #[must_use]
    pub fn without(&self, known: &Guards) -> Guards {
        let mut fences = self.fences.clone();
        fences.retain(|name, token| known.fences.get(name) != Some(token));
        Guards {
            fences,
            sessions: difference(&self.sessions, &known.sessions),
            expired: difference(&self.expired, &known.expired),
            claims: difference(&self.claims, &known.claims),
            appends: difference(&self.appends, &known.appends),
            outcomes: difference(&self.outcomes, &known.outcomes),
        }
    }

    /// For a copy with other offsets, which ends at `end`. `new` maps each of [`Guards::offsets`] to the number of copied
    /// records below it.
    pub fn translate(&mut self, new: impl Fn(Offset) -> Offset, end: Offset) {
        self.sessions.iter_mut().for_each(|it| it.tail = new(it.tail));
        self.expired.iter_mut().for_each(|(_, it)| it.tail = new(it.tail));
        let translated = |first: Offset, count: u32| {
            let (start, after) = (new(first), new(first.plus(count.into())));
            // If its records were trimmed or compacted, a neighbour stands in for them.
            (start.0.min(end.0.saturating_sub(1)), (after.0 - start.0).max(1) as u32)
        };
        for (_, first, count) in &mut self.appends {
            (*first, *count) = translated(Offset(*first), *count);
        }
        for outcome in &mut self.outcomes {
            if let Effect::Appended { offset, count, .. } = &mut outcome.effect {
                (offset.0, *count) = translated(*offset, *count);
            }
        }
    }

    /// A partition that was added later has the first one's fences, unless it has seen their names.
    pub fn inherit_fences(&mut self, first: &Guards) {
        for (name, token) in &first.fences {
            let own = self.fences.entry(name.clone()).or_default();
            *own = if *own == 0 { *token } else { *own };
        }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        into.put_u32_le(self.fences.len() as u32);
        for (name, token) in &self.fences {
            put_text(&mut into, name);
            into.put_u64_le(*token);
        }
        into.put_u32_le(self.sessions.len() as u32);
        for NamedSession { name, records, tail, input_digest } in &self.sessions {
            put_text(&mut into, name);
            put_numbers(&mut into, [*records, tail.0]);
            into.put_u8(input_digest.is_some().into());
            into.put_u64_le(input_digest.unwrap_or(0));
        }
        into.put_u32_le(self.expired.len() as u32);
        for (name, expired) in &self.expired {
            put_numbers(&mut into, [*name, expired.records, expired.tail.0, expired.input_digest]);
        }
        for keys in [&self.claims, &self.appends] {
            into.put_u32_le(keys.len() as u32);
            for (key, number, count) in keys {
                into.put_slice(&key.0);
                into.put_u64_le(*number);
                into.put_u32_le(*count);
            }
        }
        encode_outcomes(&self.outcomes, &mut into);
        into.freeze()
    }

    /// # Errors
    /// If the bytes are not valid guards.
    pub fn decode(bytes: &Bytes) -> Result<Guards, DecodeError> {
        let mut reader = Reader::new(bytes);
        let guards = Guards::read(&mut reader)?;
        reader.finish().map(|()| guards)
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Guards, DecodeError> {
        let mut guards = Guards::default();
        for _ in 0..reader.count("fences", FENCES_MAX, 8)? {
            guards.fences.insert(decode_name(reader)?, reader.u64("token")?);
        }
        for _ in 0..reader.count("sessions", SESSIONS_MAX, 25)? {
            let name = decode_name(reader)?;
            let (records, tail) = decode_progress(reader)?;
            let input_digest = reader.flag("has digest")?.then_some(reader.u64("input digest")?);
            guards.sessions.push(NamedSession { name, records, tail, input_digest });
        }
        for _ in 0..reader.count("expired sessions", EXPIRED_SESSIONS_MAX, 32)? {
            let name = reader.u64("hash of a session name")?;
            let (records, tail) = decode_progress(reader)?;
            guards.expired.push((name, Expired { records, tail, input_digest: reader.u64("input digest")? }));
        }
        guards.claims = decode_keys(reader)?;
        guards.appends = decode_keys(reader)?;
        guards.outcomes = decode_outcomes(reader, OUTCOMES_IN_STATE_MAX)?;
        let is_in_range = guards.appends.iter().all(|(_, first, _)| i64::try_from(*first).is_ok());
        ensure(is_in_range, || "an idempotency key's offset is out of range".into())?;
        Ok(guards)
    }
}

impl GuardSource {
    /// The session of this batch, as it was just after the append.
    fn session_after(&self, read: &ReadBatch, input_digest: Option<u64>) -> Option<NamedSession> {
        let (count, producer) = peek(&read.batch)?;
        let producer = producer?;
        let (name, records_now) = self.sessions.get(&producer.id)?;
        let next_sequence = u64::from(producer.base_sequence) + u64::from(count);
        let records_since = records_now.checked_sub(next_sequence)? % SEQUENCE_MODULUS;
        Some(NamedSession { name: name.clone(), records: records_now - records_since, tail: read.end(), input_digest })
    }
}

/// Keeps the order, which says what is oldest.
fn difference<T: Ord + Clone>(all: &[T], known: &[T]) -> Vec<T> {
    let known = BTreeSet::from_iter(known);
    all.iter().filter(|it| !known.contains(it)).cloned().collect()
}

fn decode_name(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let name = reader.text("name", NAME_BYTES_MAX)?;
    ensure(!name.is_empty(), || "a name is empty".into()).map(|()| name)
}

fn decode_progress(reader: &mut Reader<'_>) -> Result<(u64, Offset), DecodeError> {
    let records = reader.u64("records")?;
    ensure((1..=i64::MAX as u64).contains(&records), || format!("a session has {records} records"))?;
    Ok((records, Offset(reader.u64("session tail")?)))
}

fn decode_keys(reader: &mut Reader<'_>) -> Result<Vec<KeyEntry>, DecodeError> {
    let mut keys = Vec::new();
    for _ in 0..reader.count("idempotency keys", IDEMPOTENCY_KEYS_MAX, 28)? {
        let entry = (IdempotencyKey(reader.array("key")?), reader.u64("number")?, reader.u32("count")?);
        ensure(entry.2 > 0, || "an idempotency key has no count".into())?;
        keys.push(entry);
    }
    Ok(keys)
}

impl PartitionMachine {
    /// What a copy of all its records needs. Every field is named here, so that a new one cannot be forgotten.
    #[must_use]
    pub fn guards(&self) -> Guards {
        let PartitionMachine {
            fences,
            sessions,
            expired_sessions,
            idempotency_keys,
            outcomes,
            // They come with the records, or with the settings.
            start: _,
            tail: _,
            timestamp_types: _,
            compaction: _,
            transactions: _,
            queues: _,
            rules: _,
            written_keys: _,
            // Ids and times of this cluster. A Kafka producer starts again in another one.
            form: _,
            settings: _,
            timestamp: _,
            last_producer: _,
            names: _,
            producers: _,
            settings_as_of: _,
            jumps: _,
            mirror: _,
            archive: _,
        } = self;
        let sessions = sessions.values().filter(|it| it.records > 0).filter_map(|it| {
            let Session { records, tail, input_digest, .. } = *it;
            Some(NamedSession { name: it.name.clone()?, records, tail, input_digest })
        });
        let (claims, appends) = idempotency_keys.entries();
        let expired = expired_sessions.entries();
        let outcomes = outcomes.iter().collect();
        Guards { fences: fences.clone(), sessions: sessions.collect(), expired, claims, appends, outcomes }
    }

    #[must_use]
    pub fn guard_source(&self) -> GuardSource {
        GuardSource {
            sessions: self.names.iter().map(|(name, id)| (*id, (name.clone(), self.sessions[id].records))).collect(),
            retries_from: TimestampMs(self.timestamp.0.saturating_sub(self.retry_period_ms())),
        }
    }

    pub(super) fn check_room_for(&self, guards: &Guards) -> Result<(), Rejection> {
        let added = guards.fences.keys().filter(|name| !self.fences.contains_key(*name)).count();
        match self.fences.len() + added > FENCES_MAX {
            true => Err(Bound::Fences.reached(FENCES_MAX as u64)),
            false => self.outcomes.check_room_for(guards.outcomes.iter().map(|outcome| outcome.id.key)),
        }
    }

    pub(super) fn merge_guards(&mut self, index: LogIndex, mut guards: Guards) {
        guards.cut_at(self.tail);
        for (name, token) in guards.fences {
            let highest = self.fences.entry(name).or_default();
            *highest = token.max(*highest);
        }
        self.clear_expired();
        for copied in guards.sessions {
            self.merge_session(index, copied);
        }
        for (name, expired) in guards.expired {
            self.expired_sessions.merge(name, expired);
        }
        // A client may have opened such a name here, before it found the copy read-only.
        self.sessions.values_mut().for_each(|session| self.expired_sessions.resume(session));
        self.idempotency_keys.merge(guards.claims, guards.appends.into_iter(), self.timestamp);
        for outcome in guards.outcomes {
            if self.outcomes.get(outcome.id.key).is_none_or(|known| known.id.sequence < outcome.id.sequence) {
                self.outcomes.add(outcome, self.timestamp);
            }
        }
    }

    fn merge_session(&mut self, index: LogIndex, copied: NamedSession) {
        let NamedSession { name, records, tail, input_digest } = copied;
        let session = Session { records, tail, input_digest, ..Session::new(Some(name.clone()), self.timestamp) };
        if let Some(known) = self.names.get(&name).and_then(|id| self.sessions.get_mut(id)) {
            if (known.tail, known.records) < (tail, records) {
                *known = Session { epoch: known.epoch, ..session };
            }
        } else if let Some(id) = (self.sessions.len() < SESSIONS_MAX).then(|| self.next_producer(index).ok()).flatten()
        {
            self.insert(id, session);
        } else {
            self.expired_sessions.add(&session);
        }
    }
}
