//! Delivers failed records again, to their own group alone.
//!
//! Each call names its *run*: one command of an operator, with all its retries. A retry changes nothing, and gets the result
//! of the first attempt.

use super::WorkQueues;
use crate::service::{ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_common::ids::{GroupId, Offset};
use balsa_state::partition::{Claim, IdempotencyKey, Offered, Settled, Settlement, LEVEL_OF_REQUEUES};
use balsa_state::proposal::Proposal;
use futures::future::try_join_all;
use std::sync::Arc;

/// The consumer group `GROUP.requeue` records which dead letters of a share group were sent back.
pub const REQUEUE_SUFFIX: &str = ".requeue";
/// How many queues one request changes concurrently.
const CHANGES_AT_ONCE: usize = 256;

impl WorkQueues<'_> {
    /// Requeues, discards or counts the failed records in all queues of a group.
    ///
    /// # Errors
    /// `Denied` unless the caller may work on those queues; `Invalid` for failed records below feature level 7. If a
    /// partition is unavailable, others may have been changed.
    pub async fn settle_failed(self, group: &Arc<str>, action: Settlement, run: u64) -> Result<Settled, ServiceError> {
        self.service.access().permit(Operation::Read, Kind::Group, group)?;
        // A queue without failed records may have had some in an earlier attempt of this run.
        let may_be_retry = action != Settlement::Count && self.can_requeue();
        let mut targets = Vec::new();
        for queue in self.queue_statuses(group).await? {
            let may_read = self.service.access().may(Operation::Read, Kind::Topic, &queue.topic);
            if queue.progress.counts.failed > 0 || (may_be_retry && may_read) {
                targets.push(self.service.target_for(Operation::Read, &queue.topic, queue.partition).await?);
            }
        }
        let key = IdempotencyKey::of([&b"settle"[..], group.as_bytes(), &[action as u8], &run.to_le_bytes()]);
        let mut total = Settled::default();
        for targets in targets.chunks(CHANGES_AT_ONCE) {
            let changes = Vec::from_iter(targets.iter().map(|it| self.commit(it, action.propose(group.clone(), key))));
            for settled in try_join_all(changes).await? {
                total.in_log += settled.in_log;
                total.trimmed += settled.trimmed;
            }
        }
        Ok(total)
    }

    /// Whether a consumer group only records which dead letters were sent back. Its lag includes other groups' letters.
    #[must_use]
    pub fn is_requeue_progress(self, consumer_group: &str) -> bool {
        consumer_group
            .strip_suffix(REQUEUE_SUFFIX)
            .is_some_and(|group| self.queue_settings(group).dead_letters.is_some())
    }

    /// False until the cluster has the feature level.
    #[must_use]
    pub fn can_requeue(self) -> bool {
        self.router.catalog().supports(LEVEL_OF_REQUEUES)
    }

    /// Whether this run is the first to send the dead letter with this key.
    ///
    /// # Errors
    /// `Denied` unless the caller may work on the queue, or if the partition is unavailable.
    pub async fn claim_letter(
        self,
        group: &str,
        target: &Target,
        key: IdempotencyKey,
        run: u64,
    ) -> Result<bool, ServiceError> {
        self.permit_queue(Operation::Read, group, target)?;
        Ok(self.commit(target, Claim { fingerprint: run, partitions: 1 }.propose(key)).await?.fingerprint == run)
    }

    /// Makes the record of a dead letter available again.
    ///
    /// # Errors
    /// As [`WorkQueues::claim_letter`], and `Rejected` if the group has no queue there.
    pub async fn offer_again(
        self,
        group: &Arc<str>,
        target: &Target,
        key: IdempotencyKey,
        offset: Offset,
    ) -> Result<Offered, ServiceError> {
        self.permit_queue(Operation::Read, group, target)?;
        self.commit(target, Offered::propose(group.clone(), key, offset)).await
    }

    /// Whether another share group, or a consumer group, reads this topic. It does not authorize.
    ///
    /// # Errors
    /// If the consumer groups are unavailable.
    pub async fn has_other_readers(self, group: &str, topic: &str) -> Result<bool, ServiceError> {
        let own = self.service.of_node();
        let (queues, unreachable) = own.queues().queue_statuses_by_group().await;
        let mut others = queues.iter().filter(|(name, _)| ***name != *group).flat_map(|(_, queues)| queues);
        if unreachable.contains(topic) || others.any(|queue| *queue.topic == *topic) {
            return Ok(true);
        }
        Ok(!self.service.consumer_groups().readers_of(topic).await?.is_empty())
    }

    /// The queues that this node leads and that deliver nothing because of their kept records, as far as the caller may
    /// see them.
    pub(in crate::service) fn stopped_queues(self) -> Vec<(GroupId, Arc<str>)> {
        let mut stopped = Vec::new();
        for partition in self.router.catalog().partitions() {
            let view = self.router.leadership(partition.group).and_then(|_| self.router.partition(partition.group));
            let Some(view) = view else { continue };
            for (name, _) in view.all_queues() {
                let is_stopped = self.is_stopped(name, &view) && self.queue_settings(name).keeps_failed;
                if is_stopped && self.may_see_queue(name, &partition.topic_name) {
                    stopped.push((partition.group, name.clone()));
                }
            }
        }
        stopped
    }

    async fn commit<R>(self, target: &Target, proposal: Proposal<R>) -> Result<R, ServiceError> {
        let agreed = self.service.replicate(&target.to_string(), target.group(), proposal).await;
        Ok(agreed.map_err(|cause| self.service.error_at(target, cause))?.reply)
    }
}
