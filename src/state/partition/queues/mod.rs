//! The queues of a partition: for each share group, which records are waiting, locked or finished (decision 0043).
//!
//! The leader reads records and times locks. This state decides who holds a record, so proposals that are stale or overtake
//! each other never give it to two workers.

mod command;
mod queue;
mod snapshot;
#[cfg(test)]
pub(super) mod tests;

pub(super) use command::KIND;
pub use command::{Ack, AckType, Acquire, Delivery, QueueChange, QueueCommand, Run, RANGES_MAX};
pub use queue::{Holder, Lock, Queue, QueueCounts, RecordState, Span};
pub(super) use snapshot::LEN_MAX;

use super::state::{Bound, PartitionMachine, PartitionView};
use balsa_common::level::Level;
use balsa_common::limits::{QUEUES_MAX, QUEUES_SHARED_RECORDS, QUEUE_RECORDS_MAX, QUEUE_RESERVED_RECORDS};
use balsa_common::results::{CommandResult, Rejection};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

pub const LEVEL_OF_QUEUES: Level = Level(4);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Queues {
    by_group: BTreeMap<Arc<str>, Arc<Queue>>,
    /// Invariant: no lock has or ever had a higher number.
    last_lock: u64,
}

impl Queues {
    /// How many records a group may have in flight, if it asks for `wanted`. Other groups cannot take its reserve.
    #[must_use]
    pub fn capacity(&self, group: &str, wanted: u32) -> u64 {
        let others = self.by_group.iter().filter(|(name, _)| ***name != *group).map(|(_, queue)| queue.in_flight());
        let left = (QUEUES_SHARED_RECORDS as u64).saturating_sub(others.sum());
        left.clamp(QUEUE_RESERVED_RECORDS as u64, QUEUE_RECORDS_MAX as u64).min(wanted.into())
    }
}

impl PartitionMachine {
    /// Changes a copy of the queue, so that a rejection has no effect. Also returns the encoded deliveries.
    pub(super) fn change_queue(&mut self, command: QueueCommand) -> Result<(CommandResult, Bytes), Rejection> {
        let QueueCommand { group, change } = command;
        let mut queues = self.queues.as_deref().cloned().unwrap_or_default();
        let mut queue = match (queues.by_group.remove(&group), &change) {
            (Some(queue), _) => Arc::unwrap_or_clone(queue),
            (None, QueueChange::Open { start } | QueueChange::Reset { start }) => match queues.by_group.len() {
                QUEUES_MAX.. => return Err(Bound::Queues.reached(QUEUES_MAX as u64)),
                _ => Queue::starting_at(self.tail.min(*start)),
            },
            (None, _) => return Err(Rejection::NotFound),
        };
        let mut deliveries = Vec::new();
        match &change {
            QueueChange::Open { .. } => {}
            QueueChange::Acquire(acquire) => {
                if acquire.runs.last().is_some_and(|last| last.offsets.end > self.tail) {
                    return Err(Rejection::Malformed);
                }
                queues.last_lock += 1;
                deliveries = queue.acquire(acquire, queues.last_lock, queues.capacity(&group, acquire.in_flight_max));
            }
            QueueChange::Acknowledge { holder, lock_ms, deliveries_max, acks } => {
                queues.last_lock += 1;
                let renewed = Lock { holder: *holder, number: queues.last_lock, duration_ms: *lock_ms };
                acks.iter().try_for_each(|ack| queue.acknowledge(ack, renewed, *deliveries_max))?;
            }
            QueueChange::Expire { locks, deliveries_max } => queue.expire(locks, *deliveries_max),
            QueueChange::Archive { offsets } => offsets.iter().for_each(|offsets| queue.archive(offsets)),
            QueueChange::Reset { start } => {
                queue.require_unlocked()?;
                queue = Queue::starting_at(self.tail.min(*start));
            }
            QueueChange::Delete => queue.require_unlocked()?,
        }
        queue.trim(self.start);
        let result = CommandResult::Done { value: queue.start().0, extra: 0 };
        if change != QueueChange::Delete {
            queues.by_group.insert(group, Arc::new(queue));
        }
        self.queues = Some(Arc::new(queues));
        Ok((result, Delivery::encode_all(&deliveries)))
    }

    pub(super) fn trim_queues(&mut self) {
        let start = self.start;
        self.queues_mut().for_each(|queue| queue.trim(start));
    }

    /// After a restore or recovery, what the holders have done may be lost, so their deliveries do not count.
    pub(super) fn interrupt_queues(&mut self) {
        self.queues_mut().for_each(Queue::return_all);
        self.trim_queues();
    }

    fn queues_mut(&mut self) -> impl Iterator<Item = &mut Queue> {
        self.queues.iter_mut().flat_map(|queues| Arc::make_mut(queues).by_group.values_mut()).map(Arc::make_mut)
    }
}

impl PartitionView {
    #[must_use]
    pub fn queue(&self, group: &str) -> Option<&Arc<Queue>> {
        self.queues.as_ref()?.by_group.get(group)
    }

    /// Each share group with its queue, by name.
    pub fn all_queues(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Queue>)> {
        self.queues.iter().flat_map(|queues| &queues.by_group)
    }
}
