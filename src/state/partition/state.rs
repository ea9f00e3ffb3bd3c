//! Applies commands to a partition's state.
//!
//! An append is checked in this order: *session, fence, expected offset*. A retry of an accepted append must return the
//! original offset. But the first attempt has already moved the end offset past the expected offset, and the fence may
//! have been raised since. The session's duplicate check therefore comes first.
//!
//! All checks run before any change. A rejected command advances only the log time, not its session's sequence number.
//!
//! Expiry uses log time, so replicas agree on which sessions have expired. An expired session is unknown at once; its
//! memory is freed when the next session is opened.

use super::archive::Archive;
use super::bound::Bound;
use super::command::{AppendCommand, PartitionCommand};
use super::compaction::Compaction;
use super::expired_sessions::ExpiredSessions;
use super::idempotency::IdempotencyKeys;
use super::jumps::{Jump, Jumps};
use super::mirror::Mirror;
use super::producers::{Producer, Producers};
use super::queues::Queues;
use super::requests::{OutcomePages, Outcomes};
use super::rules::HeldRules;
use super::session::{SequenceCheck, Session, EPOCH_MAX};
use super::timestamp_types::TimestampTypes;
use super::transactions::Transactions;
use super::written_keys::WrittenKeys;
use crate::form::Form;
use balsa_batch::{self as batch, BatchProducer};
use balsa_common::ids::{GroupId, LogIndex, Offset, ProducerId, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{BATCH_RECORDS_MAX, NAMED_SESSION_EXPIRY_MS, SESSIONS_MAX, SESSION_EXPIRY_MS};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{Applied, EntryStamp, StateMachine};
use balsa_storage::segments::Needed;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bits of a producer id below the log index that opened the session.
const PRODUCER_BITS: u32 = 12;

/// A partition's initial settings. They are part of the state, so that all replicas make the same decisions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSettings {
    pub group: GroupId,
    /// The idle time, in log time, after which an unnamed session expires.
    pub session_expiry_ms: u64,
    /// The idle time, in log time, after which a named session expires.
    pub named_session_expiry_ms: u64,
}

impl PartitionSettings {
    /// The settings of a new partition.
    #[must_use]
    pub const fn new(group: GroupId) -> PartitionSettings {
        PartitionSettings {
            group,
            session_expiry_ms: SESSION_EXPIRY_MS,
            named_session_expiry_ms: NAMED_SESSION_EXPIRY_MS,
        }
    }
}

/// The part of a partition's state that is published to the rest of the node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    /// The group that created this state. After a recovery, the partition lives in another group.
    pub group: GroupId,
    /// The end offset: the offset of the next record.
    pub tail: Offset,
    /// The log start offset. Earlier records were trimmed.
    pub start: Offset,
    pub timestamp: TimestampMs,
    /// The number of producer sessions, including expired ones that have not been removed yet.
    pub sessions: u32,
    pub fences: u32,
    /// New idempotent producers are refused before this log time.
    pub producers_full_until: Option<TimestampMs>,
    /// Clock jumps, which do not count towards a record's age.
    pub jumps: Jumps,
    /// `None`: the topic's setting applies to all records.
    pub timestamp_types: Option<Arc<TimestampTypes>>,
    /// `None` before the first compaction pass or request for one.
    pub compaction: Option<Arc<Compaction>>,
    /// `None` before the first transaction.
    pub transactions: Option<Arc<Transactions>>,
    /// `None` before the first share group.
    pub queues: Option<Arc<Queues>>,
    /// `None` if it was never mirrored.
    pub mirror: Option<Arc<Mirror>>,
    /// `None` while no object is listed.
    pub archive: Option<Arc<Archive>>,
    /// `None` while it has the default ones.
    pub rules: Option<Arc<HeldRules>>,
    pub outcomes: OutcomePages,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMachine {
    pub(super) form: Form,
    pub(crate) settings: PartitionSettings,
    /// Invariant: `start <= tail <= i64::MAX`.
    pub(crate) start: Offset,
    pub tail: Offset,
    /// Invariant: never decreases.
    pub(crate) timestamp: TimestampMs,
    /// Invariant: no session has or ever had a higher id.
    pub(crate) last_producer: ProducerId,
    pub(crate) sessions: BTreeMap<ProducerId, Session>,
    /// Invariant: indexes exactly the named sessions in `sessions`.
    pub(crate) names: BTreeMap<Arc<str>, ProducerId>,
    pub(super) expired_sessions: ExpiredSessions,
    pub(crate) fences: BTreeMap<Arc<str>, u64>,
    pub(crate) producers: Producers,
    /// Retention may trim only if it used the settings of this catalog revision or a later one.
    pub(crate) settings_as_of: Revision,
    pub(super) jumps: Jumps,
    pub(super) timestamp_types: Option<Arc<TimestampTypes>>,
    pub(super) compaction: Option<Arc<Compaction>>,
    pub(super) transactions: Option<Arc<Transactions>>,
    pub(super) queues: Option<Arc<Queues>>,
    pub(super) mirror: Option<Arc<Mirror>>,
    /// Invariant: `None` if there is `compaction`.
    pub(super) archive: Option<Arc<Archive>>,
    pub(super) idempotency_keys: IdempotencyKeys,
    pub(super) outcomes: Outcomes,
    pub(super) rules: Option<Arc<HeldRules>>,
    /// Invariant: empty unless the rules have an index.
    pub(super) written_keys: WrittenKeys,
}

/// The approximate sizes of a producer and of a session in a snapshot.
const PRODUCER_BYTES: usize = 32;
const SESSION_BYTES: usize = 512;

/// The lower bound of the group's producer ids. Group ids are never reused, and hashing them spreads groups over the id
/// space. If a topic is deleted and recreated, a surviving producer must be unknown to the new topic, and must not
/// collide with one of its producers.
fn first_producer(group: GroupId) -> ProducerId {
    let digest = blake3::hash(&group.0.to_le_bytes());
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&digest.as_bytes()[..8]);
    // Clear two bits: ids must fit in 63 bits, with headroom to count up.
    ProducerId(u64::from_le_bytes(bytes) >> 2)
}

impl PartitionMachine {
    /// An empty partition.
    #[must_use]
    pub fn new(settings: PartitionSettings) -> PartitionMachine {
        PartitionMachine {
            form: Form::default(),
            settings,
            start: Offset::ZERO,
            tail: Offset::ZERO,
            timestamp: TimestampMs::ZERO,
            last_producer: first_producer(settings.group),
            sessions: BTreeMap::new(),
            names: BTreeMap::new(),
            expired_sessions: ExpiredSessions::default(),
            fences: BTreeMap::new(),
            producers: Producers::default(),
            settings_as_of: Revision::ZERO,
            jumps: Jumps::default(),
            timestamp_types: None,
            compaction: None,
            transactions: None,
            queues: None,
            mirror: None,
            archive: None,
            idempotency_keys: IdempotencyKeys::default(),
            outcomes: Outcomes::default(),
            rules: None,
            written_keys: WrittenKeys::default(),
        }
    }

    fn open_session(&self, producer: ProducerId) -> Option<&Session> {
        self.sessions.get(&producer).filter(|session| !self.expired(session))
    }

    fn expired(&self, session: &Session) -> bool {
        let expiry_ms = match session.name {
            None => self.settings.session_expiry_ms,
            Some(_) => self.settings.named_session_expiry_ms,
        };
        self.timestamp.0.saturating_sub(session.used.0) >= expiry_ms
    }

    pub(super) fn append(
        &mut self,
        append: &AppendCommand,
        input_digest: Option<u64>,
    ) -> Result<CommandResult, Rejection> {
        let (count, producer) = peek(&append.batch).ok_or(Rejection::Malformed)?;
        if let Some(batch) = producer {
            match self.check_sequence(batch, count) {
                SequenceCheck::Next => {}
                SequenceCheck::Repeated(offset) => {
                    self.touch(batch.id);
                    return Ok(CommandResult::Repeated { offset, count });
                }
                SequenceCheck::Refused(rejection) => return Err(rejection),
            }
        }
        self.check_conditions(append)?;
        let offset = self.extend(count)?;

        // All checks have passed; nothing below can fail.
        if let Some(fence) = &append.fence {
            self.raise(fence);
        }
        if let Some(session) = producer.and_then(|batch| self.sessions.get_mut(&batch.id)) {
            session.remember(offset, count, self.timestamp);
            session.input_digest = input_digest.filter(|_| session.name.is_some());
        }
        Ok(CommandResult::Appended { offset, count })
    }

    /// Advances the end offset by `count` records, and returns its previous value.
    pub(super) fn extend(&mut self, count: u32) -> Result<Offset, Rejection> {
        let offset = self.tail;
        let tail = offset.0.checked_add(count.into()).filter(|tail| *tail <= i64::MAX as u64);
        self.tail = Offset(tail.ok_or(Bound::Offsets.reached(i64::MAX as u64))?);
        Ok(offset)
    }

    /// Appends a Kafka producer's batch. Only the rejection of an unknown producer changes the state: it closes the
    /// producer's epoch, or records that a resend is expected.
    pub(super) fn produce(&mut self, batch: &[u8], may_continue: bool) -> Result<CommandResult, Rejection> {
        let (count, producer) = peek(batch).ok_or(Rejection::Malformed)?;
        let Some(producer) = producer else {
            let offset = self.extend(count)?;
            return Ok(CommandResult::Appended { offset, count });
        };
        if may_continue {
            self.producers.track_evictions();
        }
        match self.producers.check_sequence(producer, count, self.timestamp, may_continue) {
            SequenceCheck::Next => {
                let offset = self.extend(count)?;
                self.producers.appended(producer, offset, count, self.timestamp);
                Ok(CommandResult::Appended { offset, count })
            }
            SequenceCheck::Repeated(offset) => {
                self.producers.touch(producer.id, self.timestamp);
                Ok(CommandResult::Repeated { offset, count })
            }
            SequenceCheck::Refused(unknown @ Rejection::SessionUnknown { .. }) => {
                self.producers.end_epoch(producer, self.timestamp)?;
                Err(unknown)
            }
            SequenceCheck::Refused(again @ Rejection::Conflict { .. }) => {
                self.producers.wait_for(producer, self.timestamp);
                Err(again)
            }
            SequenceCheck::Refused(rejection) => Err(rejection),
        }
    }

    pub(super) fn check_sequence(&self, batch: BatchProducer, count: u32) -> SequenceCheck {
        match self.open_session(batch.id) {
            Some(session) => session.check_sequence(batch, count),
            None => SequenceCheck::Refused(Rejection::SessionUnknown { producer: batch.id.0 }),
        }
    }

    pub(super) fn check_conditions(&self, append: &AppendCommand) -> Result<(), Rejection> {
        if let Some(fence) = &append.fence {
            self.check_fence(fence)?;
        }
        match append.expected_offset.filter(|expected| *expected != self.tail) {
            Some(expected) => Err(Rejection::WrongExpectedOffset { expected, tail: self.tail }),
            None => Ok(()),
        }
    }

    fn touch(&mut self, producer: ProducerId) {
        if let Some(session) = self.sessions.get_mut(&producer) {
            session.used = self.timestamp;
        }
    }

    /// It succeeds beyond the limit while fewer than `reserved` sessions have no name.
    pub(super) fn open(
        &mut self,
        index: LogIndex,
        name: Option<Arc<str>>,
        reserved: usize,
    ) -> Result<CommandResult, Rejection> {
        self.clear_expired();
        let is_full = self.sessions.len() >= SESSIONS_MAX && self.sessions.len() - self.names.len() >= reserved;
        let known = name.as_ref().and_then(|name| self.names.get(name).copied());
        let producer = match known {
            Some(producer) => self.reopen(index, producer)?,
            None if is_full => return Err(Bound::Sessions.reached(SESSIONS_MAX as u64)),
            None => {
                let producer = self.next_producer(index)?;
                let mut session = Session::new(name, self.timestamp);
                self.expired_sessions.resume(&mut session);
                self.insert(producer, session);
                producer
            }
        };
        let session = &self.sessions[&producer];
        let extra = u64::from(session.epoch) << 32 | u64::from(session.next_sequence());
        Ok(CommandResult::Done { value: producer.0, extra })
    }

    /// Raises the epoch of a named session, which fences off its previous holder.
    ///
    /// Epochs have 15 bits in the batch header. After the last epoch the session gets a new id. It keeps its sequence
    /// numbers but drops its deduplication window, whose epochs would be confused with those of the new id.
    fn reopen(&mut self, index: LogIndex, producer: ProducerId) -> Result<ProducerId, Rejection> {
        let exhausted = self.sessions[&producer].epoch == EPOCH_MAX;
        let next = if exhausted { self.next_producer(index)? } else { producer };
        let mut session = self.remove(producer).expect("names lead to sessions");
        session.used = self.timestamp;
        if exhausted {
            session.epoch = 0;
            session.window.clear();
        } else {
            session.epoch += 1;
        }
        self.insert(next, session);
        Ok(next)
    }

    /// Allocates a producer id: the entry's log index shifted left, plus the number of sessions that the same entry has
    /// already opened. Ids only increase, so none is reused.
    pub(super) fn next_producer(&mut self, index: LogIndex) -> Result<ProducerId, Rejection> {
        let from_index = index.0.saturating_mul(1 << PRODUCER_BITS);
        let producer = from_index.max(self.last_producer.0 + 1);
        if producer > i64::MAX as u64 {
            return Err(Bound::Producers.reached(i64::MAX as u64 >> PRODUCER_BITS));
        }
        self.last_producer = ProducerId(producer);
        Ok(self.last_producer)
    }

    pub(super) fn close(&mut self, producer: ProducerId, epoch: u16) -> Result<CommandResult, Rejection> {
        let unknown = Rejection::SessionUnknown { producer: producer.0 };
        let session = self.open_session(producer).ok_or(unknown)?;
        if epoch < session.epoch {
            return Err(Rejection::SessionEpochOld { epoch: epoch.into(), current: session.epoch.into() });
        }
        if epoch > session.epoch {
            return Err(unknown);
        }
        let extra = session.tail.0;
        self.remove(producer);
        Ok(CommandResult::Done { value: producer.0, extra })
    }

    pub(super) fn close_trimmed(&mut self) -> CommandResult {
        self.sessions.retain(|_, session| session.name.is_none() || session.tail > self.start);
        self.names.retain(|_, producer| self.sessions.contains_key(producer));
        self.expired_sessions.forget_trimmed(self.start);
        CommandResult::Done { value: self.start.0, extra: 0 }
    }

    pub(super) fn query(&self, producer: ProducerId) -> Result<CommandResult, Rejection> {
        let session = self.open_session(producer).ok_or(Rejection::SessionUnknown { producer: producer.0 })?;
        Ok(CommandResult::Done { value: session.tail.0, extra: session.records })
    }

    pub(super) fn query_input(&self, producer: ProducerId) -> Result<CommandResult, Rejection> {
        let session = self.open_session(producer).ok_or(Rejection::SessionUnknown { producer: producer.0 })?;
        let (value, extra) = session.input_digest.map_or((0, 0), |digest| (digest, session.records));
        Ok(CommandResult::Done { value, extra })
    }

    pub(super) fn clear_expired(&mut self) {
        let expired: Vec<ProducerId> =
            self.sessions.iter().filter(|(_, session)| self.expired(session)).map(|(id, _)| *id).collect();
        for producer in expired {
            let session = self.remove(producer).expect("it was just found");
            self.expired_sessions.add(&session);
        }
    }

    pub(super) fn insert(&mut self, producer: ProducerId, session: Session) {
        if let Some(name) = &session.name {
            self.names.insert(name.clone(), producer);
        }
        self.sessions.insert(producer, session);
    }

    fn remove(&mut self, producer: ProducerId) -> Option<Session> {
        let session = self.sessions.remove(&producer)?;
        if let Some(name) = &session.name {
            self.names.remove(name);
        }
        Some(session)
    }

    pub(super) fn hold_settings(&mut self, as_of: Revision) -> CommandResult {
        self.settings_as_of = self.settings_as_of.max(as_of);
        if let Some(compaction) = &mut self.compaction {
            Arc::make_mut(compaction).hold_settings(as_of);
        }
        CommandResult::Done { value: self.settings_as_of.0, extra: 0 }
    }

    /// Rejects a deletion that follows outdated settings.
    pub(super) fn check_settings(&self, as_of: Revision) -> Result<(), Rejection> {
        match as_of < self.settings_as_of {
            true => Err(Rejection::Conflict { wanted: as_of.0, actual: self.settings_as_of.0 }),
            false => Ok(()),
        }
    }

    pub(super) fn trim_for_retention(&mut self, as_of: Revision, offset: Offset) -> Result<CommandResult, Rejection> {
        self.check_settings(as_of)?;
        self.trim_to(offset)
    }

    /// Records a clock jump. `before` is the log time of the previous entry. Another leader may have recorded the same
    /// jump.
    pub(super) fn jump(&mut self, before: TimestampMs, from: TimestampMs) -> CommandResult {
        let (now, by) = (self.timestamp, self.timestamp.0.saturating_sub(before.max(from).0));
        if by > 0 {
            let later = |used: TimestampMs| TimestampMs(used.0.saturating_add(by)).min(now);
            self.sessions.values_mut().for_each(|session| session.used = later(session.used));
            self.idempotency_keys.postpone(later);
            self.outcomes.postpone(later);
            let mut producers = Producers::default();
            for (id, producer, is_remembered) in self.producers.iter() {
                let producer = Producer { used: later(producer.used), ..producer.clone() };
                producers.restore(id, producer, is_remembered);
            }
            producers.restore_eviction_flag(self.producers.forgot());
            self.producers = producers;
            if self.start < self.tail {
                self.jumps.add(Jump { at: now, by, below: self.tail });
            }
        }
        CommandResult::Done { value: by, extra: 0 }
    }

    pub(super) fn taken_over(
        &mut self,
        EntryStamp { index, term, .. }: EntryStamp,
        leap: u64,
    ) -> Result<CommandResult, Rejection> {
        let leapt = self.last_producer.0.max(index.0.saturating_mul(1 << PRODUCER_BITS)).saturating_add(leap);
        if leapt > i64::MAX as u64 - SESSIONS_MAX as u64 {
            return Err(Bound::Producers.reached(i64::MAX as u64 >> PRODUCER_BITS));
        }
        self.last_producer = ProducerId(leapt);
        for producer in self.names.values().copied().collect::<Vec<_>>() {
            let session = self.remove(producer).expect("names lead to sessions");
            self.last_producer = self.last_producer.next();
            self.insert(self.last_producer, Session { epoch: 0, window: Default::default(), ..session });
        }
        if let Some(compaction) = &mut self.compaction {
            Arc::make_mut(compaction).restored(term, self.tail);
        }
        self.interrupt_transactions();
        self.interrupt_queues();
        Ok(CommandResult::Done { value: self.tail.0, extra: 0 })
    }

    pub(super) fn trim_to(&mut self, offset: Offset) -> Result<CommandResult, Rejection> {
        if offset > self.tail {
            return Err(Rejection::Conflict { wanted: offset.0, actual: self.tail.0 });
        }
        self.start = self.start.max(offset);
        self.jumps.trimmed(self.start);
        if let Some(types) = &mut self.timestamp_types {
            Arc::make_mut(types).trimmed(self.start);
        }
        if let Some(compaction) = &mut self.compaction {
            Arc::make_mut(compaction).trimmed(self.start, self.timestamp);
        }
        self.forget_aborts();
        self.trim_queues();
        Ok(CommandResult::Done { value: self.start.0, extra: 0 })
    }
}

/// Reads the record count and session of a batch; `None` if the batch could not have passed the service's validation. A
/// header with a producer id but no epoch or sequence is rejected: treated as a batch without a session, it could be
/// appended twice.
pub(super) fn peek(batch: &[u8]) -> Option<(u32, Option<BatchProducer>)> {
    let summary = batch::peek(batch)?;
    if summary.count == 0 || summary.count as usize > BATCH_RECORDS_MAX {
        return None;
    }
    let producer = match summary.producer_id {
        -1 => None,
        _ => Some(summary.producer()?),
    };
    Some((summary.count, producer))
}

impl StateMachine for PartitionMachine {
    type Command = PartitionCommand;
    type View = PartitionView;

    fn apply(&mut self, place: EntryStamp, command: &Bytes) -> Applied {
        if let Some(applied) = self.form.follow::<PartitionCommand>(command, self.tail) {
            return applied;
        }
        let before = self.timestamp;
        // Leaders never assign decreasing timestamps. If one did, the maximum would keep expired sessions expired.
        self.timestamp = self.timestamp.max(place.timestamp);
        match PartitionCommand::decode(command) {
            Ok(decoded) => self.apply_by_rules(place, command, decoded, before),
            Err(_) => CommandResult::Rejected(Rejection::Malformed).into(),
        }
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        super::snapshot::level_of(snapshot)
    }

    fn log_start(&self) -> Offset {
        self.compaction.as_ref().map_or(self.start, |compaction| compaction.clean)
    }

    fn needed(&self) -> Needed {
        let local = self.archive.as_ref().and_then(|archive| archive.needed(self.start));
        let records = self.compaction.as_ref().map(|compaction| compaction.needed()).or(local);
        OutcomePages::keep(self.outcomes.pages(), records.unwrap_or(self.start.into()))
    }

    fn readable_from(&self, stored: Offset) -> Offset {
        match self.compaction.is_some() || self.archive.as_ref().is_some_and(|archive| stored <= archive.local.offset) {
            true => self.start,
            false => stored,
        }
    }

    fn tail(&self) -> Offset {
        self.tail
    }

    fn snapshot(&self) -> Bytes {
        let mut into = bytes::BytesMut::new();
        self.encode(&mut into);
        into.freeze()
    }

    fn snapshot_bytes(&self) -> usize {
        let pieces = self.compaction.as_ref().map_or(0, |compaction| compaction.snapshot_bytes());
        let transactions = self.transactions.as_ref().map_or(0, |transactions| transactions.snapshot_bytes());
        let queues = self.queues.as_ref().map_or(0, |queues| queues.snapshot_bytes());
        let producers = self.producers.len() * PRODUCER_BYTES + self.sessions.len() * SESSION_BYTES;
        let expired = self.expired_sessions.snapshot_bytes();
        let retries = self.idempotency_keys.snapshot_bytes() + self.outcomes.snapshot_bytes();
        queues + transactions + producers + expired + pieces + retries + self.written_keys.snapshot_bytes()
    }

    fn has_readers(&self) -> bool {
        true
    }

    fn jumped(&self, from: TimestampMs) -> Option<Bytes> {
        Some(PartitionCommand::Jump { from }.encode())
    }

    fn upgrade(&self) -> Option<Bytes> {
        self.form.upgrade()
    }

    fn restore(snapshot: &Bytes) -> Result<PartitionMachine, String> {
        PartitionMachine::decode(snapshot).map_err(|error| format!("snapshot of a partition: {error}"))
    }

    fn view(&self) -> PartitionView {
        PartitionView {
            group: self.settings.group,
            tail: self.tail,
            start: self.start,
            timestamp: self.timestamp,
            sessions: self.sessions.len() as u32,
            fences: self.fences.len() as u32,
            producers_full_until: self.producers.full_until(),
            jumps: self.jumps,
            timestamp_types: self.timestamp_types.clone(),
            compaction: self.compaction.clone(),
            transactions: self.transactions.clone(),
            queues: self.queues.clone(),
            mirror: self.mirror.clone(),
            archive: self.archive.clone(),
            rules: self.rules.clone(),
            outcomes: self.outcomes.view(),
        }
    }
}
