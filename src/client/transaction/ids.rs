//! Begins and ends transactions. Each gets a new epoch of its transactional id, so a delayed request cannot reach the next one.

use super::{transactions, LogTransaction};
use crate::{Client, ClientError, Reason, Repeat};
use balsa_common::wire::{self, TransactionHandle};
use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// As Kafka's `transaction.timeout.ms`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A client's anonymous ids whose last transaction has ended. They are reused, because the cluster keeps each id for an hour.
/// There are at most as many as the client has had concurrent transactions.
#[derive(Debug, Default)]
pub(crate) struct IdleIds(Mutex<Vec<TransactionHandle>>);

impl IdleIds {
    fn lock(&self) -> MutexGuard<'_, Vec<TransactionHandle>> {
        self.0.lock()
    }
}

/// The holder of a named transactional id, which runs one transaction at a time.
///
/// It is *fenced* for good when another producer takes the id, when its transaction times out or an operator aborts it, and
/// when the cluster is restored. To continue, create a new one, and read your committed offsets again.
#[derive(Debug)]
pub struct TransactionalProducer {
    client: Client,
    timeout: Duration,
    /// The error is kept, because the cluster may forget an idle id, and would then accept its old holder.
    last: Result<TransactionHandle, ClientError>,
}

impl TransactionalProducer {
    /// Begins the next transaction, and aborts the previous one if that is still open.
    ///
    /// # Errors
    /// [`Reason::Fenced`] if the producer is fenced. After any other error, it can try again.
    pub async fn transaction(&mut self) -> Result<LogTransaction, ClientError> {
        let previous = self.last.clone()?;
        let next = self.client.next_epoch("", Some(previous), self.timeout).await;
        if next.is_ok() || is_fenced(&next) {
            self.last = next.clone();
        }
        Ok(LogTransaction::new(Begun::new(&self.client, next?, false)))
    }
}

impl Client {
    /// Begins a transaction with a timeout of one minute. The cluster chooses its transactional id, which starts with
    /// `balsa-`.
    ///
    /// # Errors
    /// If the coordinator is unavailable, or the user may not write such ids.
    pub async fn transaction(&self) -> Result<LogTransaction, ClientError> {
        self.transaction_with_timeout(DEFAULT_TIMEOUT).await
    }

    /// Like [`Client::transaction`]. The cluster aborts it `timeout` after its first records or offsets were sent.
    ///
    /// # Errors
    /// As [`Client::transaction`], or if the timeout is not between a millisecond and an hour.
    pub async fn transaction_with_timeout(&self, timeout: Duration) -> Result<LogTransaction, ClientError> {
        let idle = self.shared.idle_ids.lock().pop();
        let mut next = self.next_epoch("", idle, timeout).await;
        if is_fenced(&next) {
            next = self.next_epoch("", None, timeout).await; // a restore has retired the idle id
        }
        Ok(LogTransaction::new(Begun::new(self, next?, true)))
    }

    /// Takes over a transactional id. On return, its previous holder is fenced and that holder's transaction has ended, so
    /// the offsets that it committed are final. `timeout` applies to each transaction.
    ///
    /// # Errors
    /// As [`Client::transaction_with_timeout`], or if the id is empty or too long.
    pub async fn transactional_producer(
        &self,
        id: &str,
        timeout: Duration,
    ) -> Result<TransactionalProducer, ClientError> {
        if id.is_empty() {
            return Err(ClientError::refusal(Reason::InvalidArgument, "the transactional id is empty".into(), 0, 0));
        }
        let first = self.next_epoch(id, None, timeout).await?;
        Ok(TransactionalProducer { client: self.clone(), timeout, last: Ok(first) })
    }

    async fn next_epoch(
        &self,
        id: &str,
        previous: Option<TransactionHandle>,
        timeout: Duration,
    ) -> Result<TransactionHandle, ClientError> {
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let request = wire::BeginTransactionRequest { id: id.to_owned(), timeout_ms, previous };
        let call = |channel, request| async move { transactions(channel).begin_transaction(request).await };
        self.ask(None, request, call).await
    }
}

fn is_fenced(result: &Result<TransactionHandle, ClientError>) -> bool {
    matches!(result, Err(error) if error.reason() == Some(Reason::Fenced))
}

/// A transaction that has begun. It is aborted if this is dropped before it has ended.
#[derive(Debug)]
pub(super) struct Begun {
    pub client: Client,
    pub handle: TransactionHandle,
    is_anonymous: bool,
    ended: oneshot::Sender<()>,
}

impl Begun {
    fn new(client: &Client, handle: TransactionHandle, is_anonymous: bool) -> Begun {
        let (ended, has_ended) = oneshot::channel();
        let begun = Begun { client: client.clone(), handle: handle.clone(), is_anonymous, ended };
        let client = client.clone();
        // Spawned now, because the drop may happen outside the runtime.
        tokio::spawn(async move {
            if has_ended.await.is_err() {
                let _ = end(&client, handle, is_anonymous, false).await; // otherwise it times out
            }
        });
        begun
    }

    pub async fn end(self, commit: bool) -> Result<(), ClientError> {
        end(&self.client, self.handle, self.is_anonymous, commit).await?;
        let _ = self.ended.send(());
        Ok(())
    }
}

async fn end(client: &Client, handle: TransactionHandle, is_anonymous: bool, commit: bool) -> Result<(), ClientError> {
    let request = wire::EndTransactionRequest { transaction: Some(handle.clone()), commit };
    let call = |channel, request| async move { transactions(channel).end_transaction(request).await };
    client.call(None, Repeat::Persistent, request, call).await?;
    if is_anonymous {
        client.shared.idle_ids.lock().push(handle);
    }
    Ok(())
}
