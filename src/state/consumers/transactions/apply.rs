//! Applies the transaction coordinator's commands. The caller undoes the changes of one that is rejected.

use super::{CoordinatorCommand, Holder, Phase, TopicPartition, Transactional, LAST_EPOCH};
use crate::consumers::machine::{BOUND_OF_ONE_TRANSACTION, BOUND_OF_TRANSACTIONAL_IDS};
use crate::consumers::{Consumers, OffsetCommit};
use crate::partition::Decision;
use crate::stepped::Decided;
use balsa_common::ids::ProducerId;
use balsa_common::limits::{TRANSACTIONAL_IDS_BYTES_MAX, TRANSACTIONAL_ID_KEPT_MS, TRANSACTION_STATE_BYTES_MAX};
use balsa_common::results::Rejection;
use balsa_common::results::TransactionRejection::{Concurrent, Fenced, InvalidState, Stale, UnknownProducer};
use balsa_group::machine::EntryStamp;
use bytes::Bytes;
use std::sync::Arc;

type Identity = (ProducerId, u16);

/// The most ids that one command evicts.
const EVICTED_MAX: usize = 5_000;

impl Consumers {
    pub(in crate::consumers) fn coordinate(&mut self, place: EntryStamp, command: CoordinatorCommand) -> Decided {
        let value = match command {
            CoordinatorCommand::Init { id, timeout_ms, current, unused } => {
                let assigned = self.init(&id, timeout_ms, current, unused)?;
                let answer =
                    assigned.map(|(producer, epoch)| (producer.0, Bytes::copy_from_slice(&epoch.to_le_bytes())));
                return Ok(answer.unwrap_or_default());
            }
            CoordinatorCommand::Add { holder, partitions, group } => self.add(&holder, partitions, group)?,
            CoordinatorCommand::Offsets { holder, group, member, offsets } => {
                self.hold_offsets(&holder, &group, member, offsets)?
            }
            CoordinatorCommand::End { holder, commits } => {
                self.end(&holder, commits.then_some(Decision { term: place.term, index: place.index }))?
            }
            CoordinatorCommand::Complete { producer, number } => self.complete(producer, number)?,
            CoordinatorCommand::Abort { producer, number } => {
                let aborted = self.aborted(self.transactions.find(producer, number).into_iter());
                self.store_aborted(aborted)
            }
            CoordinatorCommand::AbortAt { partition } => {
                let aborted = self.aborted(self.transactions.active().filter(|(_, it)| {
                    it.partitions.contains(&partition)
                        || it.offsets.values().any(|offsets| offsets.contains_key(&partition))
                }));
                self.store_aborted(aborted)
            }
            CoordinatorCommand::Query { producer, number } => self.transactions.find(producer, number).is_some().into(),
        };
        Ok((value, Bytes::new()))
    }

    /// Returns `None` if it had to abort a transaction first.
    fn init(
        &mut self,
        id: &Arc<str>,
        timeout_ms: u32,
        current: Option<Identity>,
        unused: ProducerId,
    ) -> Result<Option<Identity>, Rejection> {
        let mut next = Transactional { producer: unused, timeout_ms, previous: current, ..Transactional::default() };
        match self.transactions.get(id).cloned() {
            None => self.evict_ids(next.bytes(id))?,
            Some(known) => {
                let (held, is_repeated) =
                    (Some((known.producer, known.epoch)), current.is_some() && current == known.previous);
                match known.phase {
                    _ if is_repeated && !known.is_fenced => return Ok(held),
                    _ if !is_repeated && current.is_some() && current != held => return Err(Fenced.into()),
                    Phase::Ending { .. } => return Err(Concurrent.into()),
                    Phase::Open => {
                        return self.store(id, Transactional { previous: current, ..known.fenced() }).map(|_| None)
                    }
                    _ if known.epoch + 1 < LAST_EPOCH => {
                        (next.producer, next.epoch, next.number) = (known.producer, known.epoch + 1, known.number);
                    }
                    _ => {}
                }
            }
        }
        let assigned = (next.producer, next.epoch);
        self.store(id, next).map(|_| Some(assigned))
    }

    /// A copy of the id's state, if the request comes from its producer, and not from an abandoned connection.
    fn held_by(
        &self,
        holder: &Holder,
        last_step: fn(&mut Transactional) -> &mut u64,
    ) -> Result<Transactional, Rejection> {
        let known = self.transactions.get(&holder.id).filter(|known| known.producer == holder.producer);
        let mut state = Transactional::clone(known.ok_or(UnknownProducer)?);
        if state.epoch != holder.epoch || state.is_fenced {
            return Err(Fenced.into());
        }
        let last = std::mem::replace(last_step(&mut state), self.steps);
        if holder.seen.is_some_and(|seen| seen < last) {
            return Err(Stale.into());
        }
        Ok(state)
    }

    fn add(
        &mut self,
        holder: &Holder,
        partitions: Vec<TopicPartition>,
        group: Option<Arc<str>>,
    ) -> Result<u64, Rejection> {
        let mut state = self.held_by(holder, |state| &mut state.last_step)?;
        match state.phase {
            Phase::Open => {}
            Phase::Ending { .. } | Phase::Ended { .. } if holder.seen.is_none() => return Err(InvalidState.into()),
            Phase::Ending { .. } => return Err(Concurrent.into()),
            Phase::Empty | Phase::Ended { .. } => {
                (state.phase, state.number, state.began) =
                    (Phase::Open, state.number.saturating_add(1), self.timestamp);
            }
        }
        state.partitions.extend(partitions);
        group.into_iter().for_each(|group| _ = state.offsets.entry(group).or_default());
        self.store(&holder.id, state)
    }

    fn hold_offsets(
        &mut self,
        holder: &Holder,
        group: &str,
        member: Option<(u32, Arc<str>)>,
        offsets: Vec<OffsetCommit>,
    ) -> Result<u64, Rejection> {
        let mut state = self.held_by(holder, |state| &mut state.last_offsets_step)?;
        let pending = state.offsets.get_mut(group).filter(|_| state.phase == Phase::Open).ok_or(InvalidState)?;
        if self.is_share_group(group) {
            return Err(Rejection::Exists);
        }
        if let Some(((number, member), known)) = member.zip(self.group(group)) {
            // A later generation is still being synced. Only the leader knows it, and has checked the member. But the
            // number may also be the epoch of a subscriber that was removed since.
            let is_later = number > known.generation.number.max(known.subscribers.epoch);
            if let Some(subscriber) = known.subscribers.get(&member) {
                subscriber.check_commit(number, &offsets)?;
            } else if number < known.generation.number {
                return Err(Rejection::Conflict { wanted: number.into(), actual: known.generation.number.into() });
            } else if !is_later && known.member(&member).is_none() {
                return Err(Rejection::NotFound);
            }
        }
        pending.extend(offsets.into_iter().map(|offset| ((offset.topic, offset.partition), offset)));
        self.store(&holder.id, state)
    }

    fn end(&mut self, holder: &Holder, commit: Option<Decision>) -> Result<u64, Rejection> {
        let mut state = self.held_by(holder, |state| &mut state.last_step)?;
        let mut committed_offsets = None;
        match state.phase {
            Phase::Open => {
                (state.phase, committed_offsets) = (Phase::Ending { commit }, commit.map(|_| state.offsets.clone()))
            }
            Phase::Empty if holder.seen.is_none() => state.phase = Phase::Ended { committed: commit.is_some() },
            // Flink repeats a commit after a restart.
            Phase::Ending { commit: decided } if decided.is_some() == commit.is_some() => {}
            Phase::Ended { committed } if committed == commit.is_some() => {}
            _ => return Err(InvalidState.into()),
        }
        // This releases the space that was reserved for the offsets.
        let number = self.store(&holder.id, state)?;
        for (group, offsets) in committed_offsets.into_iter().flatten().filter(|(_, offsets)| !offsets.is_empty()) {
            self.commit(group, offsets.into_values())?;
        }
        Ok(number)
    }

    fn complete(&mut self, producer: ProducerId, number: u64) -> Result<u64, Rejection> {
        let (id, known) = self.transactions.find(producer, number).ok_or(InvalidState)?;
        let phase = Phase::Ended { committed: known.marker().ok_or(InvalidState)?.commit.is_some() };
        let (id, (partitions, offsets)) = (id.clone(), Default::default());
        let state = Transactional { phase, partitions, offsets, ..**known };
        self.store(&id, state)
    }

    /// The states that an abort gives those of these transactions that are open.
    fn aborted<'a>(
        &self,
        wanted: impl Iterator<Item = (&'a Arc<str>, &'a Arc<Transactional>)>,
    ) -> Vec<(Arc<str>, Transactional)> {
        let open = wanted.filter(|(_, it)| it.phase == Phase::Open);
        open.map(|(id, it)| (id.clone(), Transactional { used: self.timestamp, ..it.fenced() })).collect()
    }

    /// Returns their number.
    fn store_aborted(&mut self, aborted: Vec<(Arc<str>, Transactional)>) -> u64 {
        let count = aborted.len() as u64;
        aborted.into_iter().for_each(|(id, state)| self.set_transactional(&id, state));
        count
    }

    /// Returns the transaction's number. It can fail only if the state grows.
    fn store(&mut self, id: &Arc<str>, state: Transactional) -> Result<u64, Rejection> {
        if state.bytes(id) > TRANSACTION_STATE_BYTES_MAX {
            let limit = TRANSACTION_STATE_BYTES_MAX as u64;
            return Err(Rejection::LimitReached { which: BOUND_OF_ONE_TRANSACTION, limit });
        }
        let number = state.number;
        self.set_transactional(id, Transactional { used: self.timestamp, ..state });
        if self.bytes > self.limit_bytes() {
            self.make_room(self.bytes - self.limit_bytes(), "")?;
        }
        Ok(number)
    }

    /// Makes space for a new id by evicting the longest idle ones. It frees up to an eighth, for transactions to grow into.
    fn evict_ids(&mut self, wanted: usize) -> Result<(), Rejection> {
        let limit = TRANSACTIONAL_IDS_BYTES_MAX.min(self.limit_bytes() - (self.bytes - self.transactions.bytes));
        if self.transactions.bytes + wanted <= limit {
            return Ok(());
        }
        for _ in 0..EVICTED_MAX {
            let Some((used, id)) = self.transactions.idle.first().map(|(oldest, ())| oldest.clone()) else { break };
            let is_recent = self.age_ms(self.timestamp, used) < TRANSACTIONAL_ID_KEPT_MS;
            if is_recent || self.transactions.bytes + wanted <= limit / 8 * 7 {
                break;
            }
            self.remove_transactional(&id);
        }
        let most = if self.is_large { self.limit_bytes() / 2 } else { TRANSACTIONAL_IDS_BYTES_MAX };
        match self.transactions.bytes + wanted <= most {
            true => Ok(()),
            false => Err(Rejection::LimitReached { which: BOUND_OF_TRANSACTIONAL_IDS, limit: most as u64 }),
        }
    }
}
