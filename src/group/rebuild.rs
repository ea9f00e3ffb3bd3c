//! Applies and extends a log without a running replica, entry by entry. Pure.
//!
//! Backups and recoveries replay stored frames with it, which verifies each against the hash chain and its recorded
//! results. They also append their own entries. These are ordinary entries, which a replica that catches up later
//! applies like any other.

use super::entry;
use super::machine::{Command, EntryStamp, StateMachine};
use super::membership::{self, MemberChange};
use super::replay::Replay;
use super::replica::Replica;
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ReplicaId, Term, TimestampMs};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{EntryKind, Frame, Item};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, EntryType};
use raft::{GetEntriesContext, Storage};
use std::ops::Range;

pub struct Rebuilding<S> {
    replay: Replay<S>,
    /// Without the state and the configuration.
    at: Base,
}

impl<S: StateMachine> Rebuilding<S> {
    /// # Errors
    /// If the base's state can't be read.
    pub fn begin(base: &Base) -> Result<Rebuilding<S>, String> {
        Ok(Rebuilding::with(Replay::begin(base)?, base))
    }

    /// Begins at `base`, whose state is `machine`.
    #[must_use]
    pub fn of(machine: S, base: &Base) -> Rebuilding<S> {
        Rebuilding::with(Replay { machine, conf_state: base.conf_state.clone() }, base)
    }

    fn with(replay: Replay<S>, base: &Base) -> Rebuilding<S> {
        Rebuilding { replay, at: Base { state: Bytes::new(), conf_state: ConfState::default(), ..base.clone() } }
    }

    /// Index, term, tail, time and chain behind the last entry.
    #[must_use]
    pub fn at(&self) -> &Base {
        &self.at
    }

    #[must_use]
    pub fn machine(&self) -> &S {
        &self.replay.machine
    }

    /// All that the log amounts to.
    #[must_use]
    pub fn base(&self) -> Base {
        Base { state: self.machine().base_state(), conf_state: self.replay.conf_state.clone(), ..self.at.clone() }
    }

    /// Whether the hash chain leads from the last entry to this frame.
    #[must_use]
    pub fn is_followed_by(&self, frame: &Frame) -> bool {
        frame.chain
            == batch::chain_next(self.at.chain, frame.index, frame.term, self.at.tail, batch::digest(&frame.data))
    }

    /// Applies the next stored frame.
    ///
    /// # Errors
    /// If it is not the next frame of this log. This value is unusable afterwards.
    pub fn follow(&mut self, frame: &Frame) -> Result<(), String> {
        let Frame { index, term, timestamp, chain, .. } = *frame;
        if index != self.at.index.next() || term < self.at.term || timestamp < self.at.timestamp {
            return Err(format!("entry {index} does not follow entry {}", self.at.index));
        }
        if !self.is_followed_by(frame) {
            return Err(format!("entry {index} does not match the hash chain"));
        }
        self.replay.apply(frame)?;
        self.at = Base { index, term, timestamp, chain, tail: self.machine().tail(), ..Base::default() };
        Ok(())
    }

    /// Takes an entry as committed, and returns the frame that a replica would make of it.
    ///
    /// # Errors
    /// If it is not the next one, or holds a command of a later version.
    pub fn commit(&mut self, entry: &Entry) -> Result<Frame, String> {
        let (index, term, data) = (LogIndex(entry.index), Term(entry.term), entry.data.clone());
        if index != self.at.index.next() || term < self.at.term {
            return Err(format!("entry {index} does not follow entry {}", self.at.index));
        }
        let (mut timestamp, mut items) = (self.at.timestamp, Vec::new());
        let kind = match entry.entry_type() {
            EntryType::EntryNormal if data.is_empty() => EntryKind::Empty,
            EntryType::EntryNormal => {
                let later = || format!("entry {index} was written by a later version of balsa");
                if entry::later_version(&data).is_some() {
                    return Err(later());
                }
                if let Some(payload) = entry::decode(&data) {
                    timestamp = timestamp.max(payload.timestamp);
                    for command in payload.commands {
                        S::Command::level_of(&command.bytes).ok_or_else(later)?;
                        let applied = self.replay.machine.apply(EntryStamp { index, term, timestamp }, &command.bytes);
                        items.push(Item {
                            result: applied.result,
                            batch_at: applied.batch_at.map(|at| command.at + at),
                        });
                    }
                }
                EntryKind::Commands
            }
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                let change = ConfChangeV2::decode(data.clone()).unwrap_or_default();
                timestamp = timestamp.max(membership::stamp_of(&change).unwrap_or_default());
                self.replay.conf_state = membership::behind_change(&self.replay.conf_state, &data);
                EntryKind::ConfChange
            }
        };
        let chain = batch::chain_next(self.at.chain, index, term, self.at.tail, batch::digest(&data));
        self.at = Base { index, term, timestamp, chain, tail: self.machine().tail(), ..Base::default() };
        Ok(Frame { index, term, kind, timestamp, chain, items, data })
    }

    /// Hands the log over to other replicas: a term begins, `commands` are applied at the time `now`, and `voters` take the
    /// places of all members. Returns the frames of these entries.
    ///
    /// # Errors
    /// If the term is not a later one, or one of the voters was a member.
    pub fn hand_over(
        &mut self,
        (term, now): (Term, TimestampMs),
        commands: Vec<Bytes>,
        voters: &[ReplicaId],
    ) -> Result<Vec<Frame>, String> {
        if term <= self.at.term {
            return Err(format!("the log is in term {} already, which is not below term {term}", self.at.term));
        }
        let mut frames = vec![self.commit_next(term, EntryType::EntryNormal, Bytes::new())?];
        let commands: Vec<entry::Commands> = commands.into_iter().map(Into::into).collect();
        let stamped = entry::encode(now.max(self.at.timestamp), &commands);
        frames.push(self.commit_next(term, EntryType::EntryNormal, stamped)?);
        if membership::is_joint(&self.replay.conf_state) {
            frames.push(self.commit_next(term, EntryType::EntryConfChangeV2, Bytes::new())?);
        }
        let ConfState { voters: old, learners, .. } = &self.replay.conf_state;
        let going = old.iter().chain(learners).map(|id| MemberChange::Remove(ReplicaId(*id)));
        let changes: Vec<MemberChange> = voters.iter().copied().map(MemberChange::Promote).chain(going).collect();
        let enter = membership::to_raft(&changes, Vec::new()).encode_to_vec().into();
        frames.push(self.commit_next(term, EntryType::EntryConfChangeV2, enter)?);
        frames.push(self.commit_next(term, EntryType::EntryConfChangeV2, Bytes::new())?);
        let wanted = membership::sorted(ConfState::from((voters.iter().map(|voter| voter.0), Vec::new())));
        match self.replay.conf_state == wanted {
            true => Ok(frames),
            false => Err("the new voters cannot replace the old members".to_owned()),
        }
    }

    fn commit_next(&mut self, term: Term, kind: EntryType, data: Bytes) -> Result<Frame, String> {
        let index = self.at.index.next().0;
        self.commit(&Entry { entry_type: kind.into(), term: term.0, index, data, ..Entry::default() })
    }
}

/// All that a replica holds. Its last entries may have been acknowledged, though it never heard that they are committed.
pub struct Remains<S> {
    replica: ReplicaId,
    applied: Rebuilding<S>,
    /// The entries behind those that it applied.
    pub rest: Vec<Entry>,
}

/// What [`Remains`] amount to, as one node tells another.
#[derive(Clone, PartialEq, Debug)]
pub struct LogEnd {
    pub replica: ReplicaId,
    /// The tail behind the entries that it knows to be committed.
    pub agreed: Offset,
    /// With the members that the replica goes by, and with the state if nobody reads the log. Otherwise
    /// [`LogEnd::lacking`] and [`LogEnd::stable`] take the place of the state.
    pub base: Base,
}

impl<S: StateMachine> Replica<S> {
    #[must_use]
    pub fn remains(&self) -> Remains<S> {
        let replay = Replay { machine: self.machine.clone(), conf_state: self.applied.conf_state.clone() };
        let first = self.applied.index.next().0;
        let rest = self.raw_node.raft.raft_log.entries(first, None, GetEntriesContext::empty(false));
        Remains {
            replica: self.options.id,
            applied: Rebuilding::with(replay, &self.applied),
            rest: rest.unwrap_or_default(),
        }
    }

    /// The entries with these indexes that are not applied yet, as of the last effects.
    pub(crate) fn unapplied(&self, indexes: Range<LogIndex>) -> Vec<Entry> {
        let first = indexes.start.max(self.applied.index.next()).min(indexes.end);
        if first == indexes.end {
            return Vec::new();
        }
        let entries = self.raw_node.store().entries(first.0, indexes.end.0, None, GetEntriesContext::empty(false));
        entries.expect("entries stay in memory until they are applied")
    }
}

impl<S: StateMachine> Remains<S> {
    /// The last entry that the replica applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.applied.at.index
    }

    /// The state after those entries.
    #[must_use]
    pub fn applied_state(&self) -> &S {
        self.applied.machine()
    }

    /// What the applied entries amount to. The state is left out where readers' records make it.
    #[must_use]
    pub fn agreed(&self) -> Base {
        match self.applied.machine().has_readers() {
            true => Base { conf_state: self.applied.replay.conf_state.clone(), ..self.applied.at.clone() },
            false => self.applied.base(),
        }
    }

    /// The base and the state after all entries.
    ///
    /// # Errors
    /// As [`Rebuilding::commit`].
    pub fn final_state(mut self) -> Result<(Base, S), String> {
        for entry in &self.rest {
            self.applied.commit(entry)?;
        }
        Ok((self.applied.base(), self.applied.replay.machine))
    }

    /// What all entries amount to. The replica's files begin after `index` and `tail`.
    ///
    /// # Errors
    /// As [`Rebuilding::commit`].
    pub fn end(mut self, (index, tail): (LogIndex, Offset)) -> Result<LogEnd, String> {
        let (conf_state, agreed) = (self.applied.replay.conf_state.clone(), self.applied.at.tail);
        for entry in &self.rest {
            self.applied.commit(entry)?;
        }
        let end = LogEnd { replica: self.replica, agreed, base: Base { conf_state, ..self.agreed() } };
        let machine = self.applied.machine();
        Ok(if machine.has_readers() { end.with_losses(machine, index, tail) } else { end })
    }
}

impl LogEnd {
    /// For a log with readers, whose files begin after `index` and `tail`: replaces the state with what a recovery reports.
    #[must_use]
    pub(crate) fn with_losses(mut self, machine: &impl StateMachine, index: LogIndex, tail: Offset) -> LogEnd {
        let lacking = machine.lacking(index, tail);
        let Some(stable) = machine.unstable_from() else { return self.with_lacking(lacking) };
        self.base.state = [lacking.start, lacking.end, stable].map(|offset| offset.0.to_le_bytes()).concat().into();
        self
    }

    /// For a log with readers: the last stable offset, if an open transaction holds it back.
    #[must_use]
    pub fn stable(&self) -> Option<Offset> {
        self.base.state.get(2 * size_of::<u64>()..)?.try_get_u64_le().ok().map(Offset)
    }

    /// For a log with readers: replaces the state with the offsets that the files lack.
    #[must_use]
    pub fn with_lacking(mut self, offsets: Range<Offset>) -> LogEnd {
        self.base.state = match offsets.is_empty() {
            true => Bytes::new(),
            false => [offsets.start.0.to_le_bytes(), offsets.end.0.to_le_bytes()].concat().into(),
        };
        self
    }

    /// For a log with readers: the span of the offsets that its files lack, if any.
    #[must_use]
    pub fn lacking(&self) -> Option<Range<Offset>> {
        let mut bytes = &self.base.state[..];
        Some(Offset(bytes.try_get_u64_le().ok()?)..Offset(bytes.try_get_u64_le().ok()?)).filter(|it| !it.is_empty())
    }

    /// The replica's id, the agreed tail and the base; of a node that has no replica, zero alone.
    #[must_use]
    pub fn encode(end: Option<&LogEnd>) -> Bytes {
        let mut into = BytesMut::new();
        into.put_u64_le(end.map_or(0, |end| end.replica.0));
        if let Some(end) = end {
            into.put_u64_le(end.agreed.0);
            end.base.encode(&mut into);
        }
        into.freeze()
    }

    /// `None` if the bytes are no such answer.
    #[must_use]
    pub fn decode(mut bytes: Bytes) -> Option<Option<LogEnd>> {
        match bytes.try_get_u64_le().ok()? {
            0 => Some(None),
            replica => {
                let agreed = Offset(bytes.try_get_u64_le().ok()?);
                Some(Some(LogEnd { replica: ReplicaId(replica), agreed, base: Base::decode(bytes)? }))
            }
        }
    }
}
