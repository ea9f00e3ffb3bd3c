//! The queues of a partition: for each share group, which records are waiting, locked or finished (decision 0043).
//!
//! The leader reads records and times locks. This state decides who holds a record, so proposals that are stale or overtake
//! each other never give it to two workers.

mod command;
mod queue;
mod requeue;
mod sizes;
mod snapshot;
mod tally;
#[cfg(test)]
pub(super) mod tests;

pub use command::{Ack, AckType, Acquire, Delivery, QueueChange, QueueCommand, Run, RANGES_MAX};
pub(super) use command::{KIND, KIND_OF_REQUEUES, KIND_OF_TALLIES};
pub use queue::{Holder, Lock, Queue, QueueCounts, RecordState, Span};
pub use requeue::{Offered, Settled, Settlement};
pub use sizes::RecordSizes;
pub(super) use snapshot::LEN_MAX;
pub use tally::{Tally, Unaccepted};

use super::bound::Bound;
use super::state::{PartitionMachine, PartitionView};
use balsa_common::ids::Offset;
use balsa_common::level::Level;
use balsa_common::limits::{
    QUEUES_MAX, QUEUES_SHARED_RECORDS, QUEUE_REASONS_MAX, QUEUE_RECORDS_MAX, QUEUE_RESERVED_RECORDS,
};
use balsa_common::results::{CommandResult, Rejection};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use tally::OldGaps;

pub const LEVEL_OF_QUEUES: Level = Level(4);
/// From this feature level, queues have a [`Tally`], and their partition has [`RecordSizes`].
pub const LEVEL_OF_TALLIES: Level = Level(5);
/// From this feature level, failed records can be requeued, and new share groups have safe defaults.
pub const LEVEL_OF_REQUEUES: Level = Level(7);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Queues {
    by_group: BTreeMap<Arc<str>, Arc<Queue>>,
    /// Invariant: no lock has or ever had a higher number.
    last_lock: u64,
    /// Invariant: present once a queue has had a tally.
    pub sizes: Option<RecordSizes>,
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
        let (change, has_safe_defaults) = match change {
            QueueChange::Create(opening) => (*opening, true),
            change => (change, false),
        };
        let mut queues = self.queues.as_deref().cloned().unwrap_or_default();
        let mut queue = match (queues.by_group.remove(&group), &change) {
            (Some(queue), _) => Arc::unwrap_or_clone(queue),
            (None, change) => {
                let start = change.opens_at().ok_or(Rejection::NotFound)?;
                if queues.by_group.len() >= QUEUES_MAX {
                    return Err(Bound::Queues.reached(QUEUES_MAX as u64));
                }
                let queue = match change {
                    QueueChange::TallyAdded { .. } => {
                        Queue { tally: Some(Tally::default()), ..Queue::starting_at(start) }
                    }
                    _ => Queue::starting_at(start.clamp(self.start, self.tail)),
                };
                Queue { has_safe_defaults, ..queue }
            }
        };
        let mut deliveries = Vec::new();
        let mut extra = 0;
        match &change {
            QueueChange::Open { .. } | QueueChange::Create(_) => {}
            QueueChange::Tally { topic_partitions, .. } | QueueChange::TallyAdded { topic_partitions } => {
                let old_gaps = OldGaps::from(queue.next, self.compaction.as_deref());
                let tally = queue.tally.get_or_insert(Tally { old_gaps, ..Tally::default() });
                if tally.topic_partitions == 0 || change.opens_at().is_none() {
                    tally.topic_partitions = tally.topic_partitions.max(*topic_partitions);
                }
                queues.sizes.get_or_insert(RecordSizes::starting_at(self.tail));
            }
            QueueChange::Explain { holder, offsets, reason } => {
                let others: usize = queues.by_group.values().map(|other| other.reason_count()).sum();
                let reasons_max = QUEUE_REASONS_MAX.saturating_sub(others);
                offsets.iter().for_each(|offsets| queue.explain(*holder, offsets, reason, reasons_max));
            }
            QueueChange::Acquire(acquire) => {
                if acquire.runs.last().is_some_and(|last| last.offsets.end > self.tail) {
                    return Err(Rejection::Malformed);
                }
                queues.last_lock += 1;
                let clean = self.compaction.as_ref().map_or(Offset::ZERO, |compaction| compaction.clean);
                let capacity = queues.capacity(&group, acquire.in_flight_max);
                deliveries = queue.acquire_in(clean, acquire, queues.last_lock, capacity);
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
                queue.reset((*start).clamp(self.start, self.tail), self.compaction.as_deref());
            }
            QueueChange::Delete => queue.require_unlocked()?,
            QueueChange::Settle { key, action } => extra = self.settle(&mut queue, *key, *action),
            QueueChange::Offer { key, offset } => {
                extra = self.offer(&mut queue, *key, *offset, queues.capacity(&group, u32::MAX)) as u64;
            }
        }
        queue.trim(self.start);
        let result = CommandResult::Done { value: queue.start().0, extra };
        if change != QueueChange::Delete {
            queues.by_group.insert(group, Arc::new(queue));
        }
        self.queues = Some(Arc::new(queues));
        Ok((result, Delivery::encode_all(&deliveries)))
    }

    pub(super) fn trim_queues(&mut self) {
        let start = self.start;
        self.queues_mut().for_each(|queue| queue.trim(start));
        self.sizes_mut().into_iter().for_each(|sizes| sizes.trimmed(start));
    }

    /// Call it after a batch was appended.
    pub(super) fn measure_for_queues(&mut self, batch_bytes: u64) {
        let tail = self.tail;
        self.sizes_mut().into_iter().for_each(|sizes| sizes.appended(batch_bytes, tail));
    }

    fn sizes_mut(&mut self) -> Option<&mut RecordSizes> {
        Arc::make_mut(self.queues.as_mut()?).sizes.as_mut()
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
