//! The operations on transactions. All but [`Transactions::append`] run on the coordinator, the leader of `:consumers`.
//!
//! - `finish`: writes markers, and times transactions out.
//! - `connection`: what a Kafka connection has seen.
//! - `admin`: lists and aborts transactions for operators.
//!
//! `state::consumers::transactions` makes the decisions. Every operation may be repeated after any error.
//!
//! [`Transactions`] owns the timers and pending markers of unfinished transactions, and proposes to `:consumers` and to
//! partitions. It calls these capabilities: `access`, `appends`, `consumer_groups`, `memory`, `reads`.

mod admin;
mod connection;
mod finish;

pub use admin::TransactionDescription;
pub use connection::ConnectionOrder;

use super::consumers::{check_name, Claim, Committed as OffsetOutcome, GroupError, PartitionOffset};
use super::{Cause, Service, ServiceError, Target};
use crate::coordinator::Coordinator;
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_batch as batch;
use balsa_client::{Leader, Receipt};
use balsa_common::ids::ProducerId;
use balsa_common::limits::{COMMAND_BYTES_MAX, CONSUMER_NAME_BYTES_MAX, TRANSACTION_TIMEOUT_MS_MAX};
use balsa_common::results::{CommandResult, Rejection, TransactionRejection};
use balsa_group::driver::Leadership;
use balsa_state::consumers::ConsumersCommand;
use balsa_state::consumers::{Accepted, CoordinatorCommand, Holder};
use balsa_state::partition::TransactionCommand;
use bytes::Bytes;
use finish::Unfinished;
use futures::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a request waits for the markers of a transaction that is ending.
const MARKERS_WAIT: Duration = Duration::from_secs(1);
const COORDINATOR: &str = "the transaction coordinator";

#[derive(Debug, thiserror::Error)]
pub enum TransactionError {
    /// This attempt did not happen.
    #[error(transparent)]
    Rejected(#[from] TransactionRejection),
    #[error("a transactional id must have 1 to {CONSUMER_NAME_BYTES_MAX} bytes")]
    BadId,
    #[error("the transaction timeout must be between 1 and {TRANSACTION_TIMEOUT_MS_MAX} ms")]
    BadTimeout,
    /// This node is not the coordinator, a consumer group refuses the offsets, or the service failed.
    #[error(transparent)]
    Other(#[from] GroupError),
}

impl From<ServiceError> for TransactionError {
    fn from(error: ServiceError) -> TransactionError {
        match error.cause {
            Cause::Rejected { rejection: Rejection::Transaction(rejection), .. } => rejection.into(),
            _ => GroupError::Service(error).into(),
        }
    }
}

impl From<Cause> for TransactionError {
    fn from(cause: Cause) -> TransactionError {
        ServiceError::from(cause).into()
    }
}

impl From<TransactionError> for ServiceError {
    fn from(error: TransactionError) -> ServiceError {
        match error {
            TransactionError::Rejected(it @ TransactionRejection::Concurrent) => {
                Cause::Overloaded(it.to_string()).into()
            }
            TransactionError::Rejected(it) => {
                Cause::Rejected { what: "transaction".into(), rejection: it.into() }.into()
            }
            TransactionError::BadId | TransactionError::BadTimeout => Cause::Invalid(error.to_string()).into(),
            TransactionError::Other(error) => error.into(),
        }
    }
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    pub id: &'a str,
    pub producer: ProducerId,
    pub epoch: u16,
    /// `None` for Balsa's clients. Each of their epochs has one transaction, so a late request cannot reach the next.
    pub connection: Option<&'a ConnectionOrder>,
}

/// Begins, extends and ends transactions.
#[derive(Clone, Copy)]
pub struct Transactions<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a TransactionsState,
}

pub(super) struct TransactionsState {
    unfinished_transactions: Coordinator<Unfinished>,
}

impl TransactionsState {
    pub fn new(router: Router) -> TransactionsState {
        TransactionsState { unfinished_transactions: Coordinator::new(router) }
    }
}

impl Service {
    #[inline]
    #[must_use]
    pub fn transactions(&self) -> Transactions<'_> {
        Transactions { service: self, router: self.router(), state: &self.shared.transactions }
    }
}

impl Transactions<'_> {
    /// Whether the local replica may contain markers or aborted records, or the gaps of a mirrored log.
    #[must_use]
    pub fn may_have_gaps(self, target: &Target) -> bool {
        self.router.partition(target.group()).is_none_or(|view| view.transactions.is_some() || view.mirror.is_some())
    }

    /// A new id for a client that names none. Clients cannot choose one, because they may share a random seed.
    #[must_use]
    pub fn anonymous_id(self) -> String {
        format!("balsa-{}", uuid::Uuid::from_bytes(self.service.new_uuid()))
    }

    /// The node that coordinates an id.
    ///
    /// # Errors
    /// As [`ConsumerGroups::coordinator`].
    pub async fn coordinator(self, id: &str) -> Result<Leader, ServiceError> {
        self.service.access().permit(Operation::Describe, Kind::TransactionalId, id)?;
        self.service.consumer_groups().coordinator().await
    }

    /// Gives the caller the id's next epoch, after aborting any open transaction. Returns the producer id and the epoch.
    ///
    /// # Errors
    /// `Fenced` if `current` is given, and is no longer the holder. `Concurrent` while a transaction is ending.
    pub async fn init(
        self,
        id: &str,
        timeout_ms: u32,
        current: Option<(ProducerId, u16)>,
    ) -> Result<(ProducerId, u16), TransactionError> {
        let leader = self.enter(Operation::Write, id).await?;
        if !(1..=TRANSACTION_TIMEOUT_MS_MAX).contains(&timeout_ms) {
            return Err(TransactionError::BadTimeout);
        }
        let init = CoordinatorCommand::Init {
            id: id.into(),
            timeout_ms,
            current,
            unused: self.service.appends().unused_producer().await?,
        };
        let mut accepted = self.propose_when_idle(leader, id, &init).await?;
        if accepted.epoch.is_none() {
            accepted = self.propose_when_idle(leader, id, &init).await?;
        }
        // Without an epoch, the repeated command had to abort yet another transaction.
        Ok((ProducerId(accepted.value), accepted.epoch.ok_or(TransactionRejection::Concurrent)?))
    }

    /// Adds partitions or a consumer group to the transaction, which opens if necessary. The partitions then accept its batches.
    ///
    /// # Errors
    /// If the sender does not hold the id. `Concurrent` while the last transaction is ending, or a partition has no leader.
    pub async fn add(
        self,
        sender: Sender<'_>,
        targets: &[Target],
        group: Option<&str>,
    ) -> Result<(), TransactionError> {
        let leader = self.enter(Operation::Write, sender.id).await?;
        targets.iter().try_for_each(|target| self.service.access().permit_at(Operation::Write, target))?;
        if let Some(group) = group {
            self.service.access().permit(Operation::Read, Kind::Group, group)?;
            check_name(group)?;
        }
        // Its marker would take an offset of the copy. The producer gets its error with its first batch.
        let targets = Vec::from_iter(targets.iter().filter(|target| !target.is_copy));
        let partitions = targets.iter().map(|target| (target.topic.id, target.partition.number)).collect();
        let add = |holder| CoordinatorCommand::Add { holder, partitions, group: group.map(Arc::from) };
        let number = self.propose_for(leader, sender, false, add).await?;
        let begin = &TransactionCommand::Begin { producer: sender.producer, epoch: sender.epoch, number }.encoded();
        try_join_all(targets.iter().map(|target| self.begin_in(target, begin.clone()))).await.map(drop)
    }

    async fn begin_in(self, target: &Target, begin: Bytes) -> Result<(), TransactionError> {
        match self.router.propose(target.group(), begin).await.map(|committed| committed.result) {
            Ok(CommandResult::Rejected(rejection)) => {
                Err(Cause::Rejected { what: target.to_string(), rejection }.into())
            }
            Ok(_) => Ok(()),
            Err(error) if self.router.lacks_majority(target.group(), &self.router.missing(target.group())) => {
                Err(self.service.route_failed(target.to_string(), target.group(), error).into())
            }
            Err(_) => Err(TransactionRejection::Concurrent.into()),
        }
    }

    /// Appends an uncompressed batch to a partition that was added, through any node. `sequence` counts the records that the
    /// transaction has already appended there.
    ///
    /// # Errors
    /// If the batch is invalid, or the transaction is not open in that partition.
    pub async fn append(
        self,
        sender: Sender<'_>,
        target: &Target,
        batch: &Bytes,
        sequence: u32,
    ) -> Result<Receipt, ServiceError> {
        let service = &self.service;
        service.access().permit(Operation::Write, Kind::TransactionalId, sender.id)?;
        service.access().permit_at(Operation::Write, target)?;
        let _room = service.memory().room_to_append(batch.len()).await?;
        target.check_batch(batch)?;
        target.check_fence(None)?;
        service.appends().count_append(batch);
        let batch = batch::in_transaction(batch, (sender.producer, sender.epoch), sequence as i32 & i32::MAX);
        let committed = service.router().propose(target.group(), TransactionCommand::Produce { batch }.encoded()).await;
        let outcome = service
            .appends()
            .receipt(target, committed)
            .map(|receipt| super::Acknowledgement { receipt, leader: None });
        service.appends().count_outcome(&outcome, 1);
        Ok(outcome?.receipt)
    }

    /// Adds offsets of a consumer group that was added. They take effect when the transaction commits.
    ///
    /// # Errors
    /// If the sender does not hold the id, or `claim` is not a current member (KIP-447).
    pub async fn commit_offsets(
        self,
        sender: Sender<'_>,
        group: &str,
        claim: Option<Claim<'_>>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<OffsetOutcome>, TransactionError> {
        let leader = self.enter(Operation::Write, sender.id).await?;
        let (outcomes, offsets) = self.service.consumer_groups().check_pending_offsets(group, claim, offsets).await?;
        if offsets.is_empty() {
            return Ok(outcomes);
        }
        let member = claim.map(|claim| (claim.generation, claim.member.into()));
        let command = |holder| CoordinatorCommand::Offsets { holder, group: group.into(), member, offsets };
        self.propose_for(leader, sender, true, command).await.map(|_| outcomes)
    }

    /// Commits or aborts. The outcome is final on return. Readers see it too, unless a partition took over a second.
    ///
    /// # Errors
    /// If the sender does not hold the id. `InvalidState` if nothing is open, and the last outcome was a different one.
    pub async fn end(self, sender: Sender<'_>, commits: bool) -> Result<(), TransactionError> {
        let leader = self.enter(Operation::Write, sender.id).await?;
        self.propose_for(leader, sender, false, |holder| CoordinatorCommand::End { holder, commits }).await?;
        let _ = timeout(MARKERS_WAIT, self.markers_written(leader, sender.id)).await;
        Ok(())
    }

    async fn enter(self, operation: Operation, id: &str) -> Result<Leadership, TransactionError> {
        self.service.access().permit(operation, Kind::TransactionalId, id)?;
        check_name(id).map_err(|_| TransactionError::BadId)?;
        self.leadership().await
    }

    async fn leadership(self) -> Result<Leadership, TransactionError> {
        let loaded = self.state.unfinished_transactions.load().await;
        Ok(loaded
            .map_err(|error| self.service.consumer_groups().unconfirmed(error))?
            .ok_or(GroupError::NotHere)?
            .leadership)
    }

    /// Returns the transaction's number.
    async fn propose_for(
        self,
        leader: Leadership,
        sender: Sender<'_>,
        is_offsets: bool,
        command: impl FnOnce(Holder) -> CoordinatorCommand,
    ) -> Result<u64, TransactionError> {
        let Sender { id, producer, epoch, connection } = sender;
        let channel = (Arc::from(id), is_offsets);
        let holder =
            Holder { id: id.into(), producer, epoch, seen: connection.map(|it| it.seen(leader.group, &channel)) };
        let accepted = self.propose_when_idle(leader, id, &command(holder)).await?;
        connection.inspect(|it| it.accepted(leader.group, channel, accepted.step));
        Ok(accepted.value)
    }

    /// Waits once for the id's last transaction to complete. Clients would back off for much longer.
    async fn propose_when_idle(
        self,
        leader: Leadership,
        id: &str,
        command: &CoordinatorCommand,
    ) -> Result<Accepted, TransactionError> {
        match self.propose(leader, command).await {
            Err(busy @ TransactionError::Rejected(TransactionRejection::Concurrent)) => {
                timeout(MARKERS_WAIT, self.markers_written(leader, id)).await.map_err(|_| busy)?;
                self.propose(leader, command).await
            }
            outcome => outcome,
        }
    }

    /// Returns once the local view shows the command's effect.
    async fn propose(self, leader: Leadership, command: &CoordinatorCommand) -> Result<Accepted, TransactionError> {
        let mut proposal = command.proposal();
        if matches!(command, CoordinatorCommand::End { .. }) {
            let end = ConsumersCommand::Transaction(command.clone());
            proposal.command = self.service.consumer_groups().superseding(end).encode();
        }
        if proposal.command.len() > COMMAND_BYTES_MAX {
            return Err(GroupError::TooLarge.into());
        }
        let agreed = self.service.replicate_as(COORDINATOR, leader, proposal).await.map_err(|cause| match cause {
            Cause::Rejected { rejection: Rejection::Conflict { .. }, .. } => GroupError::OtherGeneration.into(),
            Cause::Rejected { rejection: Rejection::NotFound, .. } => GroupError::UnknownMember.into(),
            cause => TransactionError::from(cause),
        })?;
        self.router.await_applied(agreed.mark).await;
        Ok(agreed.reply)
    }
}
