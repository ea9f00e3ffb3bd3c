//! Applies commands to a partition's state.
//!
//! The checks of an append have an order: *session, fence, expected offset*. A retry of an accepted append must return
//! its first offset whatever came since. Its own first attempt has moved the tail past its expected offset, and its
//! fence may have been raised after it. So what the session remembers is answered before anything else is looked at.
//!
//! Everything that can refuse is asked before anything changes: a refused command changes nothing but the log's time,
//! and does not advance its session's sequence.
//!
//! Time is the log's own, so that replicas agree on which sessions have expired. An expired session is unknown from
//! that moment on; its memory is freed when the next session is opened.

use super::command::{AppendCommand, Fence, PartitionCommand, LEVEL_OF_PRODUCE_ON, PRODUCED_AT};
use super::jumps::{Jump, Jumps};
use super::producers::{Producer, Producers};
use super::session::{Judgement, Session, EPOCH_MAX};
use super::timestamp_types::{TimestampTypes, LEVEL_OF_TIMESTAMP_TYPES};
use crate::batch::{self, BatchProducer};
use crate::common::ids::{GroupId, LogIndex, Offset, ProducerId, Revision, TimestampMs};
use crate::common::level::Level;
use crate::common::limits::{BATCH_RECORDS_MAX, FENCES_MAX, NAMED_SESSION_EXPIRY_MS, SESSIONS_MAX, SESSION_EXPIRY_MS};
use crate::common::results::{CommandResult, Rejection};
use crate::group::machine::{Applied, EntryStamp, StateMachine};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bits of a producer id below the log index that opened the session.
const PRODUCER_BITS: u32 = 12;

/// What a partition is created with. Part of the state, so that every replica judges alike.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSettings {
    pub group: GroupId,
    /// How long, in the log's time, a session without a name may stay unused.
    pub session_expiry_ms: u64,
    /// How long, in the log's time, a session with a name may stay unused.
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

/// A bound of a partition, as `Rejection::LimitReached` numbers it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Bound {
    /// Producer sessions open at a time.
    Sessions = 1,
    Fences = 2,
    /// Records a partition can ever hold: offsets are 63 bits wide in the batch's header.
    Offsets = 3,
    /// Log indexes from which a producer id can be made.
    Producers = 4,
    /// Producers without a session.
    NumberedProducers = 5,
    /// Changes of the timestamp type with records between them.
    TimestampTypes = 6,
}

impl Bound {
    /// The bound of that number.
    #[must_use]
    pub const fn from_code(code: u64) -> Option<Bound> {
        match code {
            1 => Some(Bound::Sessions),
            2 => Some(Bound::Fences),
            3 => Some(Bound::Offsets),
            4 => Some(Bound::Producers),
            5 => Some(Bound::NumberedProducers),
            6 => Some(Bound::TimestampTypes),
            _ => None,
        }
    }

    pub(super) const fn reached(self, limit: u64) -> Rejection {
        Rejection::LimitReached { which: self as u64, limit }
    }
}

/// What the node sees of a partition's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionView {
    pub group: GroupId,
    /// The first absent offset.
    pub tail: Offset,
    /// The agreed start of the log: what lies below was trimmed.
    pub start: Offset,
    pub timestamp: TimestampMs,
    /// Producer sessions held, expired ones that were not cleared yet included.
    pub sessions: u32,
    pub fences: u32,
    /// What makes no record older.
    pub jumps: Jumps,
    /// `None`: the topic's setting applies to all records.
    pub timestamp_types: Option<Arc<TimestampTypes>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMachine {
    pub(crate) settings: PartitionSettings,
    /// Invariant: `start <= tail <= i64::MAX`.
    pub(crate) start: Offset,
    pub(crate) tail: Offset,
    /// Invariant: never goes back.
    pub(crate) timestamp: TimestampMs,
    /// Invariant: no session has or ever had a higher id.
    pub(crate) last_producer: ProducerId,
    pub(crate) sessions: BTreeMap<ProducerId, Session>,
    /// Invariant: exactly the named ones of `sessions`.
    pub(crate) names: BTreeMap<Arc<str>, ProducerId>,
    pub(crate) fences: BTreeMap<Arc<str>, u64>,
    pub(crate) producers: Producers,
    /// The catalog whose settings count, or a later one: what followed an older one lets no records go.
    pub(crate) settings_as_of: Revision,
    pub(super) jumps: Jumps,
    pub(super) timestamp_types: Option<Arc<TimestampTypes>>,
}

/// What a producer, and a session, take in a snapshot, about.
const PRODUCER_BYTES: usize = 32;
const SESSION_BYTES: usize = 512;

/// Below every producer id of the group. The group's number, which is never given twice, spreads groups over the ids. A
/// producer that outlives its topic's deletion must be unknown to a topic created again under that name, not hold the
/// id of another producer there.
fn first_producer(group: GroupId) -> ProducerId {
    let digest = blake3::hash(&group.0.to_le_bytes());
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&digest.as_bytes()[..8]);
    // Two bits stay free: ids fit 63 bits, and there is room to count on.
    ProducerId(u64::from_le_bytes(bytes) >> 2)
}

impl PartitionMachine {
    /// A partition that holds nothing yet.
    #[must_use]
    pub fn new(settings: PartitionSettings) -> PartitionMachine {
        PartitionMachine {
            settings,
            start: Offset::ZERO,
            tail: Offset::ZERO,
            timestamp: TimestampMs::ZERO,
            last_producer: first_producer(settings.group),
            sessions: BTreeMap::new(),
            names: BTreeMap::new(),
            fences: BTreeMap::new(),
            producers: Producers::default(),
            settings_as_of: Revision::ZERO,
            jumps: Jumps::default(),
            timestamp_types: None,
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

    fn append(&mut self, append: &AppendCommand) -> Result<CommandResult, Rejection> {
        let (count, producer) = peek(&append.batch).ok_or(Rejection::Malformed)?;
        if let Some(batch) = producer {
            match self.judge(batch, count) {
                Judgement::Next => {}
                Judgement::Repeated(offset) => {
                    self.touch(batch.id);
                    return Ok(CommandResult::Repeated { offset, count });
                }
                Judgement::Refused(rejection) => return Err(rejection),
            }
        }
        if let Some(fence) = &append.fence {
            self.check_fence(fence)?;
        }
        self.check_tail(append)?;
        let offset = self.extend(count)?;

        // Nothing refuses from here on.
        if let Some(fence) = &append.fence {
            self.raise(fence);
        }
        if let Some(session) = producer.and_then(|batch| self.sessions.get_mut(&batch.id)) {
            session.remember(offset, count, self.timestamp);
        }
        Ok(CommandResult::Appended { offset, count })
    }

    /// Moves the tail on by so many records; returns where it was.
    fn extend(&mut self, count: u32) -> Result<Offset, Rejection> {
        let offset = self.tail;
        let tail = offset.0.checked_add(count.into()).filter(|tail| *tail <= i64::MAX as u64);
        self.tail = Offset(tail.ok_or(Bound::Offsets.reached(i64::MAX as u64))?);
        Ok(offset)
    }

    /// The one refusal that changes something is that of a stranger: its epoch is over, or it is awaited.
    fn produce(&mut self, batch: &[u8], goes_on: bool) -> Result<CommandResult, Rejection> {
        let (count, producer) = peek(batch).ok_or(Rejection::Malformed)?;
        let Some(producer) = producer else {
            let offset = self.extend(count)?;
            return Ok(CommandResult::Appended { offset, count });
        };
        if goes_on {
            self.producers.keep_account();
        }
        match self.producers.judge(producer, count, self.timestamp, goes_on) {
            Judgement::Next => {
                let offset = self.extend(count)?;
                self.producers.appended(producer, offset, count, self.timestamp);
                Ok(CommandResult::Appended { offset, count })
            }
            Judgement::Repeated(offset) => {
                self.producers.touch(producer.id, self.timestamp);
                Ok(CommandResult::Repeated { offset, count })
            }
            Judgement::Refused(unknown @ Rejection::SessionUnknown { .. }) => {
                self.producers.end_epoch(producer, self.timestamp)?;
                Err(unknown)
            }
            Judgement::Refused(again @ Rejection::Conflict { .. }) => {
                self.producers.wait_for(producer, self.timestamp);
                Err(again)
            }
            Judgement::Refused(rejection) => Err(rejection),
        }
    }

    fn judge(&self, batch: BatchProducer, count: u32) -> Judgement {
        match self.open_session(batch.id) {
            Some(session) => session.judge(batch, count),
            None => Judgement::Refused(Rejection::SessionUnknown { producer: batch.id.0 }),
        }
    }

    fn check_tail(&self, append: &AppendCommand) -> Result<(), Rejection> {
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

    /// A fence that is not held yet takes a place; one that is held refuses lower tokens.
    fn check_fence(&self, fence: &Fence) -> Result<(), Rejection> {
        match self.fences.get(&fence.name) {
            Some(&highest) if fence.token < highest => Err(Rejection::Fenced { token: fence.token, highest }),
            Some(_) => Ok(()),
            None if self.fences.len() >= FENCES_MAX => Err(Bound::Fences.reached(FENCES_MAX as u64)),
            None => Ok(()),
        }
    }

    fn raise(&mut self, fence: &Fence) {
        match self.fences.get_mut(&fence.name) {
            Some(token) => *token = fence.token,
            None => drop(self.fences.insert(fence.name.clone(), fence.token)),
        }
    }

    fn raise_fence(&mut self, fence: &Fence) -> Result<CommandResult, Rejection> {
        self.check_fence(fence)?;
        self.raise(fence);
        Ok(CommandResult::Done { value: fence.token, extra: self.tail.0 })
    }

    fn open(&mut self, index: LogIndex, name: Option<Arc<str>>) -> Result<CommandResult, Rejection> {
        self.clear_expired();
        let known = name.as_ref().and_then(|name| self.names.get(name).copied());
        let producer = match known {
            Some(producer) => self.reopen(index, producer)?,
            None if self.sessions.len() >= SESSIONS_MAX => return Err(Bound::Sessions.reached(SESSIONS_MAX as u64)),
            None => {
                let producer = self.next_producer(index)?;
                self.insert(producer, Session::new(name, self.timestamp));
                producer
            }
        };
        let session = &self.sessions[&producer];
        let extra = u64::from(session.epoch) << 32 | u64::from(session.next_sequence());
        Ok(CommandResult::Done { value: producer.0, extra })
    }

    /// Raises the epoch of a named session: whoever held it before is shut out.
    ///
    /// Epochs are 15 bits wide in the batch's header. After the last one the session goes on under a new id, with its
    /// sequences but without its memory, since the epochs in that would be taken for those of the new id.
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

    /// The log index that opens the session, shifted left, plus how many were opened by the same entry before: several
    /// opens may share one entry. Ids only ever grow, so none is given twice.
    fn next_producer(&mut self, index: LogIndex) -> Result<ProducerId, Rejection> {
        let from_index = index.0.saturating_mul(1 << PRODUCER_BITS);
        let producer = from_index.max(self.last_producer.0 + 1);
        if producer > i64::MAX as u64 {
            return Err(Bound::Producers.reached(i64::MAX as u64 >> PRODUCER_BITS));
        }
        self.last_producer = ProducerId(producer);
        Ok(self.last_producer)
    }

    fn close(&mut self, producer: ProducerId, epoch: u16) -> Result<CommandResult, Rejection> {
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

    fn query(&self, producer: ProducerId) -> Result<CommandResult, Rejection> {
        let session = self.open_session(producer).ok_or(Rejection::SessionUnknown { producer: producer.0 })?;
        Ok(CommandResult::Done { value: session.tail.0, extra: session.records })
    }

    fn clear_expired(&mut self) {
        let expired: Vec<ProducerId> =
            self.sessions.iter().filter(|(_, session)| self.expired(session)).map(|(id, _)| *id).collect();
        for producer in expired {
            self.remove(producer);
        }
    }

    fn insert(&mut self, producer: ProducerId, session: Session) {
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

    fn hold_settings(&mut self, as_of: Revision) -> CommandResult {
        self.settings_as_of = self.settings_as_of.max(as_of);
        CommandResult::Done { value: self.settings_as_of.0, extra: 0 }
    }

    fn let_go(&mut self, as_of: Revision, offset: Offset) -> Result<CommandResult, Rejection> {
        if as_of < self.settings_as_of {
            return Err(Rejection::Conflict { wanted: as_of.0, actual: self.settings_as_of.0 });
        }
        self.trim_to(offset)
    }

    /// `before` is the log's time at the entry before. Another leader may have told of the same jump.
    fn jump(&mut self, before: TimestampMs, from: TimestampMs) -> CommandResult {
        let (now, by) = (self.timestamp, self.timestamp.0.saturating_sub(before.max(from).0));
        if by > 0 {
            let later = |used: TimestampMs| TimestampMs(used.0.saturating_add(by)).min(now);
            self.sessions.values_mut().for_each(|session| session.used = later(session.used));
            let mut producers = Producers::default();
            for (id, producer, is_remembered) in self.producers.iter() {
                let producer = Producer { used: later(producer.used), ..producer.clone() };
                producers.restore(id, producer, is_remembered);
            }
            producers.restore_account(self.producers.forgot());
            self.producers = producers;
            if self.start < self.tail {
                self.jumps.add(Jump { at: now, by, below: self.tail });
            }
        }
        CommandResult::Done { value: by, extra: 0 }
    }

    fn taken_over(&mut self, index: LogIndex, leap: u64) -> Result<CommandResult, Rejection> {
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
        Ok(CommandResult::Done { value: self.tail.0, extra: 0 })
    }

    fn trim_to(&mut self, offset: Offset) -> Result<CommandResult, Rejection> {
        if offset > self.tail {
            return Err(Rejection::Conflict { wanted: offset.0, actual: self.tail.0 });
        }
        self.start = self.start.max(offset);
        self.jumps.trimmed(self.start);
        if let Some(types) = &mut self.timestamp_types {
            Arc::make_mut(types).trimmed(self.start);
        }
        Ok(CommandResult::Done { value: self.start.0, extra: 0 })
    }
}

/// Count and session of a batch that the service has validated; `None` if it can't have been. A header that names a
/// session without an epoch or a sequence is refused. It must not pass for one without a session: that one could be
/// appended twice.
fn peek(batch: &[u8]) -> Option<(u32, Option<BatchProducer>)> {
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
        let before = self.timestamp;
        // Leaders never stamp backwards. If one did, the maximum keeps expired sessions from coming back.
        self.timestamp = self.timestamp.max(place.timestamp);
        let mut batch_at = None;
        let decided = match PartitionCommand::decode(command) {
            Err(_) => Err(Rejection::Malformed),
            Ok(PartitionCommand::Append(append)) => {
                batch_at = Some(append.batch_at() as u32);
                self.append(&append)
            }
            Ok(PartitionCommand::OpenSession { name }) => self.open(place.index, name),
            Ok(PartitionCommand::CloseSession { producer, epoch }) => self.close(producer, epoch),
            Ok(PartitionCommand::QuerySession { producer }) => self.query(producer),
            Ok(PartitionCommand::RaiseFence(fence)) => self.raise_fence(&fence),
            Ok(PartitionCommand::TrimTo { offset }) => self.trim_to(offset),
            Ok(PartitionCommand::HoldSettings { as_of }) => Ok(self.hold_settings(as_of)),
            Ok(PartitionCommand::LetGo { as_of, offset }) => self.let_go(as_of, offset),
            Ok(PartitionCommand::TakenOver { leap }) => self.taken_over(place.index, leap),
            Ok(PartitionCommand::Jump { from }) => Ok(self.jump(before, from)),
            Ok(PartitionCommand::SetTimestampType { as_of, was_log_time, has_log_time }) => {
                let types = self.timestamp_types.get_or_insert_with(|| Arc::new(TimestampTypes::all(was_log_time)));
                let switched = Arc::make_mut(types).switch(as_of, has_log_time, self.start..self.tail);
                switched.map(|()| CommandResult::Done { value: self.tail.0, extra: 0 })
            }
            Ok(PartitionCommand::Produce { batch }) => {
                batch_at = Some(PRODUCED_AT as u32);
                self.produce(&batch, false)
            }
            Ok(PartitionCommand::ProduceOn { batch }) => {
                batch_at = Some(PRODUCED_AT as u32);
                self.produce(&batch, true)
            }
        };
        Applied { batch_at, ..decided.unwrap_or_else(CommandResult::Rejected).into() }
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        match snapshot.first() {
            Some(&super::snapshot::VERSION_WITH_PRODUCERS) => Level(2),
            Some(&super::snapshot::VERSION_OF_LEVEL_3) => LEVEL_OF_PRODUCE_ON,
            Some(&super::snapshot::VERSION_OF_LEVEL_4) => LEVEL_OF_TIMESTAMP_TYPES,
            _ => Level::FIRST,
        }
    }

    fn log_start(&self) -> Offset {
        self.start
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
        self.producers.len() * PRODUCER_BYTES + self.sessions.len() * SESSION_BYTES
    }

    fn has_readers(&self) -> bool {
        true
    }

    fn jumped(&self, from: TimestampMs) -> Option<Bytes> {
        Some(PartitionCommand::Jump { from }.encode())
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
            jumps: self.jumps,
            timestamp_types: self.timestamp_types.clone(),
        }
    }
}
