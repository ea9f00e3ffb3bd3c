//! Finds the leaders for a worker that names only a topic, and checks whether their queues are empty.

use super::WorkQueues;
use crate::service::consumers::check_name;
use crate::service::{ServiceError, Target, CONFIRMATIONS_AT_ONCE};
use balsa_common::access::{Kind, Operation};
use balsa_common::ids::NodeId;
use futures::future::try_join_all;

/// The partitions that one node is asked for.
pub struct QueueRoute {
    pub node: NodeId,
    pub partitions: Vec<u32>,
    /// In the same order.
    pub targets: Vec<Target>,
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

    /// Whether the group has finished every record that these local partitions had when the call began.
    ///
    /// # Errors
    /// If a partition has no majority.
    pub async fn are_queues_empty(self, group: &str, targets: &[Target]) -> Result<bool, ServiceError> {
        for targets in targets.chunks(CONFIRMATIONS_AT_ONCE) {
            let checks = Vec::from_iter(targets.iter().map(|target| self.is_queue_empty(group, target)));
            if try_join_all(checks).await?.contains(&false) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn is_queue_empty(self, group: &str, target: &Target) -> Result<bool, ServiceError> {
        self.permit_queue(Operation::Read, group, target)?;
        let tail = self.service.reads().tail(target, false).await?.tail;
        let counts = self.router.partition(target.group()).and_then(|view| Some(view.queue(group)?.counts(tail)));
        // Only an operator can unblock these letters, so a worker would wait in vain.
        let is_blocked = || self.check_dead_letter_authors(group, &target.topic.name).is_err();
        Ok(counts.is_some_and(|it| it.waiting + it.locked == 0 && (it.failed == 0 || is_blocked())))
    }
}
