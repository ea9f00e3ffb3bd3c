//! Lists, describes and aborts the transactions of any client, including Kafka's.

use super::transactions;
use crate::{Client, ClientError, Repeat};
use balsa_common::wire;
use std::time::Duration;

/// A transactional id, with its current or last transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TransactionStatus {
    /// The transactional id.
    pub id: String,
    /// `empty` (nothing was sent yet), `open`, `committing`, `aborting`, `committed` or `aborted`.
    pub state: String,
    /// The producer id in its batches.
    pub producer_id: u64,
    /// The producer's epoch.
    pub epoch: u32,
    /// How long it may stay open.
    pub timeout: Duration,
    /// The time since it opened; `None` unless it is open, committing or aborting.
    pub age: Option<Duration>,
    /// The topics and partitions that it writes to, until it has ended.
    pub partitions: Vec<(String, u32)>,
    /// The consumer groups whose offsets it commits, until it has ended.
    pub consumer_groups: Vec<String>,
}

impl Client {
    /// The transactions that are open, committing or aborting, sorted by id. `include_idle` adds all other ids.
    ///
    /// # Errors
    /// If the coordinator is unavailable.
    pub async fn list_transactions(&self, include_idle: bool) -> Result<Vec<TransactionStatus>, ClientError> {
        let call = |channel, request| async move { transactions(channel).list_transactions(request).await };
        let answer = self.ask(None, wire::ListTransactionsRequest { include_idle }, call).await?;
        Ok(answer.transactions.into_iter().map(TransactionStatus::from).collect())
    }

    /// One transactional id; `None` if it is unknown.
    ///
    /// # Errors
    /// If the coordinator is unavailable.
    pub async fn describe_transaction(&self, id: &str) -> Result<Option<TransactionStatus>, ClientError> {
        let request = wire::DescribeTransactionRequest { id: id.to_owned() };
        let call = |channel, request| async move { transactions(channel).describe_transaction(request).await };
        Ok(self.ask(None, request, call).await?.transaction.map(TransactionStatus::from))
    }

    /// Aborts an id's open transaction, and fences its producer. False if none is open.
    ///
    /// # Errors
    /// If the coordinator is unavailable. A request in doubt is not retried, because that could abort a later transaction.
    pub async fn abort_transaction(&self, id: &str) -> Result<bool, ClientError> {
        let request = wire::AbortTransactionRequest { id: id.to_owned() };
        let call = |channel, request| async move { transactions(channel).abort_transaction(request).await };
        Ok(self.call(None, Repeat::Harmful, request, call).await?.aborted)
    }
}

impl From<wire::TransactionStatus> for TransactionStatus {
    fn from(status: wire::TransactionStatus) -> TransactionStatus {
        TransactionStatus {
            id: status.id,
            state: status.state,
            producer_id: status.producer_id,
            epoch: status.epoch,
            timeout: Duration::from_millis(status.timeout_ms.into()),
            age: status.age_ms.map(Duration::from_millis),
            partitions: status.partitions.into_iter().map(|one| (one.topic, one.partition)).collect(),
            consumer_groups: status.consumer_groups,
        }
    }
}
