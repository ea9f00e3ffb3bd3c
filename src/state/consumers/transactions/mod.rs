//! The transaction coordinator's replicated state. It shares the log of the consumer groups, so one entry decides a
//! transaction and commits its offsets.
//!
//! ```text
//! Init ──> Empty ──Add──> Open ──End, Abort or Init──> Ending ──Complete──> Ended ──Add──> Open ...
//! ```
//!
//! A producer id and a number name one transaction for ever: numbers rise, and a restore retires all producer ids.
//!
//! Kafka's requests name no transaction, so a delayed one could join or end the next (KAFKA-17754). Each therefore carries
//! the step that its connection has *seen*, and counts only if no other connection has used the id since.

mod apply;
mod command;
mod snapshot;
mod supersede;
#[cfg(test)]
mod tests;

pub use command::{Accepted, CoordinatorCommand, Holder};
pub(super) use command::{KINDS, KIND_OFFSETS};

use super::{Consumers, OffsetCommit};
use crate::partition::{Decision, Marker};
use balsa_common::ids::{ProducerId, TimestampMs, TopicId};
use balsa_common::shared_map::SharedMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub type TopicPartition = (TopicId, u32);

/// No client gets this epoch, so a producer can always be fenced.
const LAST_EPOCH: u16 = i16::MAX as u16;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// The epoch has had no transaction yet.
    #[default]
    Empty,
    Open,
    /// The outcome is decided, and markers are being written. `None` aborts.
    Ending {
        commit: Option<Decision>,
    },
    Ended {
        committed: bool,
    },
}

/// A transactional id, with its current or last transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transactional {
    pub producer: ProducerId,
    pub epoch: u16,
    pub timeout_ms: u32,
    pub number: u64,
    pub phase: Phase,
    /// In log time.
    pub began: TimestampMs,
    pub used: TimestampMs,
    /// Invariant: empty unless the phase is `Open` or `Ending`, as is `offsets`.
    pub partitions: BTreeSet<TopicPartition>,
    /// By consumer group.
    pub offsets: BTreeMap<Arc<str>, BTreeMap<TopicPartition, OffsetCommit>>,
    /// No client holds the epoch.
    is_fenced: bool,
    /// The producer that asked for the last epoch bump, and may repeat that request (KIP-360).
    previous: Option<(ProducerId, u16)>,
    /// The step of the last `Add` or `End`.
    last_step: u64,
    /// That of the last `Offsets`, which librdkafka sends on another connection.
    pub last_offsets_step: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransactionalIds {
    all: SharedMap<Arc<str>, Arc<Transactional>>,
    /// Invariant: indexes exactly those that are open or ending.
    active: SharedMap<ProducerId, Arc<str>>,
    /// The others, in the order of eviction.
    idle: SharedMap<(TimestampMs, Arc<str>), ()>,
    /// Their share of `Consumers::bytes`.
    bytes: usize,
}

impl Transactional {
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Ending { .. })
    }

    /// The marker for its partitions, while it is ending.
    #[must_use]
    pub fn marker(&self) -> Option<Marker> {
        let Phase::Ending { commit } = self.phase else { return None };
        Some(Marker { producer: self.producer, epoch: self.epoch, number: self.number, commit, time: self.used })
    }

    /// Aborts what is open, and raises the epoch. Otherwise the producer would continue, and commit the second half alone.
    fn fenced(&self) -> Transactional {
        let phase = if self.phase == Phase::Open { Phase::Ending { commit: None } } else { self.phase };
        let epoch = self.epoch.saturating_add(1).min(LAST_EPOCH);
        Transactional { phase, epoch, is_fenced: true, previous: None, ..self.clone() }
    }
}

impl TransactionalIds {
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Arc<Transactional>> {
        self.all.get(id)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &Arc<Transactional>)> {
        self.all.iter()
    }

    /// Those that are open or ending.
    pub fn active(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Transactional>)> {
        self.active.values().filter_map(|id| Some((id, self.all.get(id)?)))
    }

    /// A transaction that is open or ending, with its id.
    #[must_use]
    pub fn find(&self, producer: ProducerId, number: u64) -> Option<(&Arc<str>, &Arc<Transactional>)> {
        let id = self.active.get(&producer)?;
        Some((id, self.all.get(id).filter(|found| found.number == number)?))
    }

    /// Whether an open transaction, other than that of the id `but`, has an offset of this group, or of any group.
    fn has_pending_offsets(&self, group: Option<&str>, but: &str) -> bool {
        let mut others = self.active().filter(|(id, it)| it.phase == Phase::Open && &***id != but);
        others.any(|(_, it)| match group {
            Some(group) => it.offsets.get(group).is_some_and(|offsets| !offsets.is_empty()),
            None => it.offsets.values().any(|offsets| !offsets.is_empty()),
        })
    }

    /// The partitions for which an incomplete transaction has an offset of this consumer group.
    #[must_use]
    pub fn unstable_offsets(&self, group: &str) -> BTreeSet<TopicPartition> {
        self.active().filter_map(|(_, it)| it.offsets.get(group)).flat_map(BTreeMap::keys).copied().collect()
    }
}

impl Consumers {
    /// After a restore or recovery: aborts what is open, and fences every id until its next `Init`, which then assigns a new
    /// producer id. Otherwise a surviving producer could commit a transaction whose first half was lost.
    pub fn retire_producers(&mut self) {
        for (id, known) in self.transactions.all.clone().iter() {
            self.set_transactional(id, Transactional { epoch: LAST_EPOCH, ..known.fenced() });
        }
    }

    fn set_transactional(&mut self, id: &Arc<str>, state: Transactional) {
        self.remove_transactional(id);
        let bytes = state.bytes(id);
        self.bytes += bytes;
        self.transactions.bytes += bytes;
        if state.is_active() {
            self.transactions.active.insert(state.producer, id.clone());
        } else {
            self.transactions.idle.insert((state.used, id.clone()), ());
        }
        self.transactions.all.insert(id.clone(), Arc::new(state));
    }

    fn remove_transactional(&mut self, id: &Arc<str>) {
        let Some(old) = self.transactions.all.remove(id) else { return };
        let bytes = old.bytes(id);
        self.bytes -= bytes;
        self.transactions.bytes -= bytes;
        self.transactions.active.remove(&old.producer);
        self.transactions.idle.remove(&(old.used, id.clone()));
    }
}
