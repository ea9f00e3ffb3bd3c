//! Finds the leaders for a worker that names only a topic, and checks whether their queues are empty.

use super::WorkQueues;
use crate::service::consumers::check_name;
use crate::service::{ServiceError, Target, CONFIRMATIONS_AT_ONCE};
use balsa_access::{Kind, Operation};
use balsa_common::ids::NodeId;
use balsa_state::partition::{PartitionView, Span};
use futures::future::try_join_all;

/// The partitions that one node is asked for.
pub struct QueueRoute {
    pub node: NodeId,
    pub partitions: Vec<u32>,
    /// In the same order.
    pub targets: Vec<Target>,
}

/// Queues in which no record is locked, can be delivered, or is about to get a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IdleQueues {
    pub failed: u64,
    /// Records wait in one that is full of failed ones.
    pub is_stopped: bool,
}

impl WorkQueues<'_> {
    /// Authorizes a worker, before its request is forwarded to a node that might be too old to know it.
    ///
    /// # Errors
    /// `Denied`; `Invalid` for a bad name.
    pub async fn admit_worker(self, group: &str) -> Result<(), ServiceError> {
        self.service.access().permit(Operation::Read, Kind::Group, group)?;
        Ok(check_name(group)?)
    }

    /// Groups partitions, or all if none is named, by leader. The order starts at a random partition, so that none starves.
    /// Those that cannot be forwarded go to this node, which reports an error unless it leads them.
    ///
    /// # Errors
    /// As [`Service::target_for`].
    pub async fn queue_routes(
        self,
        topic: &str,
        partitions: &[u32],
        may_forward: bool,
    ) -> Result<Vec<QueueRoute>, ServiceError> {
        let highest = partitions.iter().copied().max();
        let count = self.service.target_for(Operation::Read, topic, highest.unwrap_or(0)).await?.topic_partitions();
        let mut is_named = vec![highest.is_none(); count as usize];
        partitions.iter().for_each(|number| is_named[*number as usize] = true);
        let (first, mut routes) = (self.service.any_below(count), Vec::<QueueRoute>::new());
        for number in (first..count).chain(0..first) {
            if !is_named[number as usize] {
                continue;
            }
            let target = self.service.target_for(Operation::Read, topic, number).await?;
            let node = self.router.leader_node(target.group()).filter(|_| may_forward).unwrap_or(self.service.node());
            match routes.iter_mut().find(|route| route.node == node) {
                Some(route) => {
                    route.partitions.push(number);
                    route.targets.push(target);
                }
                None => routes.push(QueueRoute { node, partitions: vec![number], targets: vec![target] }),
            }
        }
        Ok(routes)
    }

    /// `None` unless the workers can do nothing more for the records that these local partitions had when the call began.
    ///
    /// # Errors
    /// If a partition has no majority.
    pub async fn idle_queues(self, group: &str, targets: &[Target]) -> Result<Option<IdleQueues>, ServiceError> {
        let mut all = IdleQueues::default();
        for targets in targets.chunks(CONFIRMATIONS_AT_ONCE) {
            let checks = Vec::from_iter(targets.iter().map(|target| self.idle_queue(group, target)));
            for idle in try_join_all(checks).await? {
                let Some(idle) = idle else { return Ok(None) };
                all.failed += idle.failed;
                all.is_stopped |= idle.is_stopped;
            }
        }
        Ok(Some(all))
    }

    async fn idle_queue(self, group: &str, target: &Target) -> Result<Option<IdleQueues>, ServiceError> {
        self.permit_queue(Operation::Read, group, target)?;
        let tail = self.service.reads().tail(target, false).await?.tail;
        let Some(view) = self.router.partition(target.group()) else { return Ok(None) };
        let Some(counts) = view.queue(group).map(|queue| queue.counts(tail)) else { return Ok(None) };
        // Only an operator can unblock these letters, so a worker would wait in vain.
        let is_blocked = || self.check_dead_letter_authors(group, &target.topic.name).is_err();
        let is_stopped = self.is_stopped(group, &view);
        let is_idle = counts.locked == 0
            && (counts.waiting == 0 || is_stopped)
            && (counts.failed == 0 || self.queue_settings(group).keeps_failed || is_blocked());
        Ok(is_idle.then_some(IdleQueues { failed: counts.failed, is_stopped }))
    }

    /// Whether records wait in a queue that is full of failed ones.
    pub(super) fn is_stopped(self, group: &str, view: &PartitionView) -> bool {
        let (Some(queue), Some(queues)) = (view.queue(group), &view.queues) else { return false };
        queue.first_unread() < view.tail
            && queue.spans().iter().all(Span::is_failed)
            && queue.in_flight() >= queues.capacity(group, self.queue_settings(group).in_flight_max_of(queue))
    }
}
