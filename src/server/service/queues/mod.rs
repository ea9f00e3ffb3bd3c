//! Work queues, which Kafka calls share groups: a partition's leader locks records for workers, and takes their
//! acknowledgements. The state is in `state::partition`, and the group's members are the coordinator's concern.
//!
//! - `acquire`: reads records and locks them; `selection` decides which, and `opening` where a new queue starts.
//! - `upkeep`: expires locks; `dead_letters` finishes failed records, and `requeue` delivers them again.
//! - `settings` and `status`: for operators.
//!
//! [`WorkQueues`] owns the lock deadlines of the queues that this node leads, and proposes to partitions. It calls
//! these capabilities: `access`, `appends`, `consumer_groups`, `memory`, `reads`.

mod acquire;
mod dead_letters;
mod opening;
mod requeue;
mod routing;
mod selection;
mod settings;
mod status;
#[cfg(test)]
mod tests;
mod upkeep;

pub use acquire::{AcquireRequest, Acquired};
pub use dead_letters::DEAD_LETTER_PREFIX;
pub use requeue::REQUEUE_SUFFIX;
pub use routing::{IdleQueues, QueueRoute};
pub use settings::{QueueSettings, QueueStart};
pub(super) use status::QueueReports;
pub use status::{GroupQueues, QueueStatus};
pub use upkeep::QueueUpkeep;

use super::consumers::check_name;
use super::error::at_most;
use super::{Agreed, Cause, Service, ServiceError, Target};
use crate::once_a_minute::OnceAMinute;
use crate::router::{RouteError, Router};
use balsa_access::{Kind, Operation};
use balsa_common::ids::Offset;
use balsa_common::limits::QUEUE_REASON_BYTES_MAX;
use balsa_common::results::Rejection;
use balsa_group::driver::{Append, CommandError, Leadership, Waiter};
use balsa_state::partition::{Ack, AckType, Delivery, Holder, QueueChange, QueueCommand, Span, RANGES_MAX};
use balsa_state::proposal::Proposal;
use futures::future::{BoxFuture, FutureExt};
use opening::with_defaults;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::oneshot;
use upkeep::ActiveQueues;

/// The outcome of a command that is on its way into the log.
pub type Submitted<T> = BoxFuture<'static, Result<T, ServiceError>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AckOutcome {
    /// All acknowledgements are committed. Renewed locks last for `lock_ms`.
    Applied { lock_ms: u32 },
    /// None was applied, because the holder has no lock on some record. With `is_finished`, the first such range will not
    /// be delivered again.
    NotHeld { is_finished: bool },
}

/// Locks records for workers, and takes their acknowledgements.
#[derive(Clone, Copy)]
pub struct WorkQueues<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a WorkQueuesState,
}

#[derive(Default)]
pub(super) struct WorkQueuesState {
    active_queues: ActiveQueues,
    failed_dead_letters: OnceAMinute,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn queues(&self) -> WorkQueues<'_> {
        WorkQueues { service: self, router: self.router(), state: &self.shared.queues }
    }
}

impl WorkQueues<'_> {
    /// A holder that nobody else has.
    #[must_use]
    pub fn new_holder(self) -> Holder {
        Holder(u64::from_le_bytes(self.service.new_secret()))
    }

    /// Submits acknowledgements. On the leader, they precede any later acquisition in the log. Another node forwards them
    /// and waits, because locks outlast a change of leader.
    ///
    /// # Errors
    /// `Invalid` unless the ranges are ascending and disjoint, or if the group forbids a renewal.
    pub async fn acknowledge(
        self,
        group: &Arc<str>,
        holder: Holder,
        target: &Target,
        acks: Vec<Ack>,
    ) -> Result<Submitted<AckOutcome>, ServiceError> {
        self.permit_queue(Operation::Read, group, target)?;
        let QueueSettings { lock_ms, deliveries_max, may_renew, .. } = self.queue_settings(group);
        check_acks(&acks, may_renew)?;
        let change = QueueChange::Acknowledge { holder, lock_ms, deliveries_max, acks };
        let submitted = match self.router.leadership(target.group()) {
            Some(leadership) => self.submit_queue_change(leadership, group, target, change).await?,
            None => std::future::ready(self.change_queue(group, target, change).await).boxed(),
        };
        let outcome = submitted.map(move |result| match rejection_of(&result) {
            Some(Rejection::Exists) => Ok(AckOutcome::NotHeld { is_finished: true }),
            Some(Rejection::NotFound) => Ok(AckOutcome::NotHeld { is_finished: false }),
            _ => result.map(|_| AckOutcome::Applied { lock_ms }),
        });
        Ok(outcome.boxed())
    }

    /// Stores why records fail, for their dead letters. Call it before they are acknowledged.
    ///
    /// # Errors
    /// `Denied`, or if the partition is unavailable. A holder that has lost its lock gets no error here.
    pub async fn explain(
        self,
        group: &Arc<str>,
        holder: Holder,
        target: &Target,
        acks: &[Ack],
        reason: &str,
    ) -> Result<(), ServiceError> {
        let may_fail = |ack: &&Ack| matches!(ack.kind, AckType::Release | AckType::Reject);
        let offsets = Vec::from_iter(acks.iter().filter(may_fail).map(|ack| ack.offsets.clone()));
        let is_wanted = || self.queue_settings(group).dead_letters.is_some();
        if reason.is_empty() || offsets.is_empty() || !is_wanted() {
            return Ok(());
        }
        self.permit_queue(Operation::Read, group, target)?;
        check_acks(acks, true)?;
        let reason = reason[reason.ceil_char_boundary(reason.len().saturating_sub(QUEUE_REASON_BYTES_MAX))..].into();
        unless_missing(self.change_queue(group, target, QueueChange::Explain { holder, offsets, reason }).await)
    }

    /// Releases the records that a holder has at the time of the call, if this node leads the partition. Locks that this
    /// misses expire.
    #[must_use]
    pub fn release_all(self, group: &Arc<str>, holder: Holder, target: &Target) -> BoxFuture<'static, ()> {
        let view = self.router.partition(target.group());
        let spans = view.as_ref().and_then(|view| view.queue(group)).map_or(&[][..], |queue| queue.spans());
        let locks = spans.iter().filter_map(Span::lock).filter(|lock| lock.holder == holder);
        match self.router.leadership(target.group()) {
            Some(leadership) => self.expire(leadership, group.clone(), locks.map(|it| it.number).collect()),
            None => std::future::ready(()).boxed(),
        }
    }

    fn expire(self, leadership: Leadership, group: Arc<str>, locks: BTreeSet<u64>) -> BoxFuture<'static, ()> {
        let service = self.service.clone();
        Box::pin(async move {
            if !locks.is_empty() {
                let change = QueueChange::Expire {
                    locks,
                    deliveries_max: service.queues().queue_settings(&group).deliveries_max,
                };
                let _ = service.router().propose_as(leadership, QueueCommand { group, change }.encode()).await;
            }
        })
    }

    /// Restarts a queue at an offset, and creates it if necessary. The caller checks that the group has no members, and authorizes.
    ///
    /// # Errors
    /// `Rejected` with `Conflict` while records are locked.
    pub(super) async fn reset_queue(
        self,
        group: &Arc<str>,
        target: &Target,
        start: Offset,
        has_safe_defaults: bool,
    ) -> Result<(), ServiceError> {
        self.change_queue(group, target, with_defaults(self.opening(target, start), has_safe_defaults)).await?;
        self.change_queue(group, target, QueueChange::Reset { start }).await.map(drop)
    }

    /// Otherwise as [`WorkQueues::reset_queue`].
    pub(super) async fn delete_queue(self, group: &Arc<str>, target: &Target) -> Result<(), ServiceError> {
        unless_missing(self.change_queue(group, target, QueueChange::Delete).await)
    }

    /// Moves a mirrored queue to its source's start offset, unless records are locked. It has no tally, because the records
    /// that it passes were not skipped.
    pub(super) async fn follow_queue(
        self,
        group: &Arc<str>,
        target: &Target,
        start: Offset,
        has_safe_defaults: bool,
    ) -> Result<bool, ServiceError> {
        self.change_queue(group, target, with_defaults(QueueChange::Open { start }, has_safe_defaults)).await?;
        match self.change_queue(group, target, QueueChange::Reset { start }).await {
            Err(ServiceError { cause: Cause::Rejected { rejection: Rejection::Conflict { .. }, .. }, .. }) => Ok(false),
            moved => moved.map(|_| true),
        }
    }

    fn permit_queue(self, operation: Operation, group: &str, target: &Target) -> Result<(), ServiceError> {
        self.service.access().permit(operation, Kind::Group, group)?;
        self.service.access().permit_at(operation, target)?;
        Ok(check_name(group)?)
    }

    /// Commits a change, wherever the leader is.
    async fn change_queue(
        self,
        group: &Arc<str>,
        target: &Target,
        change: QueueChange,
    ) -> Result<Vec<Delivery>, ServiceError> {
        let Proposal { command, read } = QueueCommand { group: group.clone(), change }.proposal();
        let committed = self.router.propose(target.group(), command).await;
        let agreed = self.service.reply(target, target.group(), read, committed);
        Ok(agreed.map_err(|cause| self.service.error_at(target, cause))?.reply)
    }

    /// Returns once the change has its place among this node's proposals.
    async fn submit_queue_change(
        self,
        Leadership { group: raft_group, term }: Leadership,
        group: &Arc<str>,
        target: &Target,
        change: QueueChange,
    ) -> Result<Submitted<Vec<Delivery>>, ServiceError> {
        let Proposal { command, read } = QueueCommand { group: group.clone(), change }.proposal();
        let allowed = self.router.require_level(&command).await;
        allowed.map_err(|error| self.service.route_failed(target.to_string(), raft_group, error))?;
        let (reply, outcome) = oneshot::channel();
        let append =
            Append { group: raft_group, term: Some(term), commands: command.into(), waiter: Waiter::Once(reply) };
        self.router.driver().append_all(&mut vec![append]).await.map_err(|_| Cause::ShuttingDown)?;
        let (service, target) = (self.service.clone(), target.clone());
        Ok(Box::pin(async move {
            let outcome = outcome.await.unwrap_or(Err(CommandError::ShuttingDown { handed_over: true }));
            let agreed = service.reply(&target, raft_group, read, outcome.map_err(RouteError::from));
            let Agreed { reply, mark, .. } = agreed.map_err(|cause| service.error_at(&target, cause))?;
            // The proposer's next step must find the change in the view.
            let _ = tokio::time::timeout(upkeep::RETRY, service.router().await_applied(mark)).await;
            Ok(reply)
        }))
    }
}

fn rejection_of<T>(result: &Result<T, ServiceError>) -> Option<Rejection> {
    match result {
        Err(ServiceError { cause: Cause::Rejected { rejection, .. }, .. }) => Some(*rejection),
        _ => None,
    }
}

/// Ignores that there is no queue.
fn unless_missing<T>(result: Result<T, ServiceError>) -> Result<(), ServiceError> {
    match rejection_of(&result) {
        Some(Rejection::NotFound) => Ok(()),
        _ => result.map(drop),
    }
}

fn check_acks(acks: &[Ack], may_renew: bool) -> Result<(), Cause> {
    at_most("the number of acknowledged ranges", acks.len(), RANGES_MAX)?;
    if acks.iter().any(|ack| ack.offsets.is_empty()) || !acks.is_sorted_by(|a, b| a.offsets.end <= b.offsets.start) {
        return Err(Cause::Invalid("acknowledged offsets must be ascending, and must not overlap".into()));
    }
    if !may_renew && acks.iter().any(|ack| ack.kind == AckType::Renew) {
        return Err(Cause::Invalid(
            "locks cannot be renewed: the group has share.renew.acknowledge.enable=false".into(),
        ));
    }
    Ok(())
}
