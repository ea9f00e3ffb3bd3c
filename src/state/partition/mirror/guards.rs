//! The state that keeps writers from storing a record twice, or after they lost their lock, as it travels to a copy.
//!
//! ```text
//! fences u32 x { name | token u64 }
//! sessions u32 x { name | records u64 | tail u64 | has digest u8 | digest u64 }
//! expired sessions u32 x { hash of the name u64 | records u64 | tail u64 | digest u64 }
//! claims u32 x { key 16 B | fingerprint u64 | partitions u32 }
//! appends u32 x { key 16 B | offset u64 | records u32 }
//! ```
//!
//! A copy merges guards into its own, so old and repeated ones change nothing. It leaves out a session or key that is ahead
//! of its records, because a retry would skip the missing ones.

use crate::codec::{ensure, put_numbers, put_text, DecodeError, Reader};
use crate::partition::bound::Bound;
use crate::partition::expired_sessions::Expired;
use crate::partition::session::{Session, SEQUENCE_MODULUS};
use crate::partition::state::peek;
use crate::partition::{IdempotencyKey, IdempotentCommand, MirrorCommand, PartitionCommand, PartitionMachine};
use balsa_common::ids::{LogIndex, Offset, ProducerId};
use balsa_common::level::Level;
use balsa_common::limits::{EXPIRED_SESSIONS_MAX, FENCES_MAX, IDEMPOTENCY_KEYS_MAX, NAME_BYTES_MAX, SESSIONS_MAX};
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
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct NamedSession {
    name: Arc<str>,
    records: u64,
    tail: Offset,
    input_digest: Option<u64>,
}

/// The name of each named session, and its number of records.
pub struct SessionNames(BTreeMap<ProducerId, (Arc<str>, u64)>);

impl Guards {
    /// What the append of this batch has changed. A copy stores that with the batch, and so is exact wherever it ends.
    #[must_use]
    pub fn of_append(read: &ReadBatch, sessions: &SessionNames) -> Guards {
        let mut guards = Guards::default();
        guards.add_append(&read.command, read, sessions);
        guards
    }

    fn add_append(&mut self, command: &Bytes, read: &ReadBatch, sessions: &SessionNames) {
        let fence = match PartitionCommand::decode(command) {
            Ok(PartitionCommand::Append(append)) => {
                self.sessions.extend(sessions.after(read, None));
                append.fence
            }
            Ok(PartitionCommand::AppendInput { input_digest, append }) => {
                self.sessions.extend(sessions.after(read, Some(input_digest)));
                append.fence
            }
            Ok(PartitionCommand::Idempotent(IdempotentCommand::Append(key, _))) => {
                self.appends.push((key, read.base_offset.0, read.count));
                None
            }
            Ok(PartitionCommand::Conditional(conditional)) => {
                self.add_append(&conditional.append, read, sessions);
                conditional.fence
            }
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
        tails.chain(ranges.map(Offset)).collect()
    }

    /// Leaves out the sessions and keys that a copy which ends at `end` has not reached.
    pub fn cut_at(&mut self, end: Offset) {
        self.sessions.retain(|it| it.tail <= end);
        self.expired.retain(|(_, it)| it.tail <= end);
        self.appends.retain(|&(_, first, count)| first + u64::from(count) <= end.0);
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
        }
    }

    /// For a copy with other offsets, which ends at `end`. `new` maps each of [`Guards::offsets`] to the number of copied
    /// records below it.
    pub fn translate(&mut self, new: impl Fn(Offset) -> Offset, end: Offset) {
        self.sessions.iter_mut().for_each(|it| it.tail = new(it.tail));
        self.expired.iter_mut().for_each(|(_, it)| it.tail = new(it.tail));
        for (_, first, count) in &mut self.appends {
            let (start, after) = (new(Offset(*first)), new(Offset(*first + u64::from(*count))));
            // If its records were trimmed or compacted, a neighbour stands in for them.
            *count = (after.0 - start.0).max(1) as u32;
            *first = start.0.min(end.0.saturating_sub(1));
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
        let is_in_range = guards.appends.iter().all(|(_, first, _)| i64::try_from(*first).is_ok());
        ensure(is_in_range, || "an idempotency key's offset is out of range".into())?;
        Ok(guards)
    }
}

impl SessionNames {
    /// The session of this batch, as it was just after the append.
    fn after(&self, read: &ReadBatch, input_digest: Option<u64>) -> Option<NamedSession> {
        let (count, producer) = peek(&read.batch)?;
        let producer = producer?;
        let (name, records_now) = self.0.get(&producer.id)?;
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
            // They come with the records, or with the settings.
            start: _,
            tail: _,
            timestamp_types: _,
            compaction: _,
            transactions: _,
            queues: _,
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
        Guards { fences: fences.clone(), sessions: sessions.collect(), expired, claims, appends }
    }

    #[must_use]
    pub fn session_names(&self) -> SessionNames {
        SessionNames(self.names.iter().map(|(name, id)| (*id, (name.clone(), self.sessions[id].records))).collect())
    }

    pub(super) fn check_room_for(&self, guards: &Guards) -> Result<(), Rejection> {
        let added = guards.fences.keys().filter(|name| !self.fences.contains_key(*name)).count();
        match self.fences.len() + added > FENCES_MAX {
            true => Err(Bound::Fences.reached(FENCES_MAX as u64)),
            false => Ok(()),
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
