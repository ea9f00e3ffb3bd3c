//! Lists, describes and aborts transactions for operators.

use super::{TransactionError, Transactions, MARKERS_WAIT};
use crate::service::consumers::GroupError;
use crate::service::{ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_common::ids::ProducerId;
use balsa_common::results::TransactionRejection;
use balsa_group::driver::Leadership;
use balsa_state::consumers::{Consumers, CoordinatorCommand, Transactional};
use balsa_state::partition::OpenTransaction;
use std::sync::Arc;

pub struct TransactionDescription {
    pub id: Arc<str>,
    pub state: Arc<Transactional>,
    /// By topic name, as far as the caller may describe them.
    pub partitions: Vec<(String, u32)>,
    /// How long it has been open or ending, by this node's clock.
    pub age_ms: Option<u64>,
}

impl Transactions<'_> {
    /// All ids that the caller may describe.
    ///
    /// # Errors
    /// If this node is not the coordinator.
    pub async fn list(self) -> Result<Vec<TransactionDescription>, TransactionError> {
        let state = self.newest(self.leadership().await?).await?;
        let visible = state
            .transactions
            .iter()
            .filter(|(id, _)| self.service.access().may(Operation::Describe, Kind::TransactionalId, id));
        Ok(visible.map(|(id, state)| self.description(id.clone(), state)).collect())
    }

    /// `None` if there is no such id.
    ///
    /// # Errors
    /// If this node is not the coordinator.
    pub async fn describe(self, id: &str) -> Result<Option<TransactionDescription>, TransactionError> {
        let state = self.newest(self.enter(Operation::Describe, id).await?).await?;
        Ok(state.transactions.get(id).map(|state| self.description(id.into(), state)))
    }

    /// Aborts a transaction that was described, and fences its producer. False if it is not open.
    ///
    /// # Errors
    /// If this node is not the coordinator.
    pub async fn abort(
        self,
        TransactionDescription { id, state, .. }: &TransactionDescription,
    ) -> Result<bool, TransactionError> {
        let leader = self.enter(Operation::Write, id).await?;
        let abort = CoordinatorCommand::Abort { producer: state.producer, number: state.number };
        let aborting = async { self.propose(leader, &abort).await.map_err(ServiceError::from) };
        let aborted = self.service.access().audited(format!("abort the transaction of {id:?}"), aborting).await?;
        let _ = tokio::time::timeout(MARKERS_WAIT, self.markers_written(leader, id)).await;
        Ok(aborted.value > 0)
    }

    /// The transactions that are open in a partition.
    ///
    /// # Errors
    /// If this node does not lead the partition.
    pub async fn open_in_partition(self, target: &Target) -> Result<Vec<(ProducerId, OpenTransaction)>, ServiceError> {
        let point = self.service.reads().agreed_tail(target).await?;
        // This waits until the local view has reached that point.
        self.service.reads().stable_offset(target, point).await?;
        let transactions = self.router.partition(target.group()).and_then(|view| view.transactions);
        let open = transactions.iter().flat_map(|it| it.open.iter());
        Ok(open.map(|(producer, open)| (*producer, *open)).collect())
    }

    /// Why a producer does not hold an id, if the local replica of the coordinator's log shows it. That replica may lag or be
    /// missing, so this can explain a refusal, but never decide one.
    #[must_use]
    pub fn why_not_holder(self, id: &str, producer: ProducerId, epoch: u16) -> Option<TransactionRejection> {
        let state = self.state.unfinished_transactions.applied()?;
        match state.transactions.get(id).filter(|known| known.producer == producer) {
            Some(known) => (known.epoch != epoch).then_some(TransactionRejection::Fenced),
            None => Some(TransactionRejection::UnknownProducer),
        }
    }

    /// A number that changes whenever an id gets offsets, as far as the local replica of the coordinator's log shows it.
    #[must_use]
    pub fn last_offsets_step(self, id: &str) -> Option<u64> {
        let state = self.state.unfinished_transactions.applied()?;
        state.transactions.get(id).map(|known| known.last_offsets_step)
    }

    async fn newest(self, leader: Leadership) -> Result<Arc<Consumers>, GroupError> {
        let newest = self.state.unfinished_transactions.newest(leader).await;
        newest.map_err(|error| self.service.consumer_groups().unconfirmed(error))?.ok_or(GroupError::NotHere)
    }

    fn description(self, id: Arc<str>, state: &Arc<Transactional>) -> TransactionDescription {
        let catalog = self.router.catalog();
        let named = state
            .partitions
            .iter()
            .filter_map(|(topic, number)| Some((catalog.topic_by_id(*topic)?.name.to_string(), *number)));
        let mut partitions: Vec<_> =
            named.filter(|(topic, _)| self.service.access().may(Operation::Describe, Kind::Topic, topic)).collect();
        partitions.sort_unstable();
        let all = self.state.unfinished_transactions.applied().filter(|_| state.is_active());
        let age_ms = all.map(|all| all.age_ms(self.service.clock().now(), state.began));
        TransactionDescription { id, state: state.clone(), partitions, age_ms }
    }
}
