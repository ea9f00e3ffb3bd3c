//! Transactions: records in several partitions, and a consumer group's offsets, that take effect together or not at all.
//!
//! - `ids`: begins and ends transactions under anonymous and named transactional ids.
//! - `buffer`: collects records into batches.
//! - `admin`: lists and aborts transactions for operators.
//!
//! Invariant: a commit is sent only if every earlier operation has succeeded. An operation first marks the transaction as
//! failed, and clears the mark when it succeeds, so a cancelled one counts too.

mod admin;
mod buffer;
mod ids;

pub use admin::TransactionStatus;
pub(super) use ids::IdleIds;
pub use ids::TransactionalProducer;

use super::channel::Channel;
use super::{Client, ClientError, GroupPosition, Outgoing, Reason, Receipt, Repeat};
use balsa_common::wire::{self, transactions_client::TransactionsClient};
use buffer::TopicBuffer;
use bytes::Bytes;
use futures::future::try_join_all;
use ids::Begun;
use std::collections::BTreeMap;

/// Records are sent once this many bytes are buffered.
const BUFFER_BYTES: usize = 4 << 20;

/// A topic and a partition number.
type PartitionName = (String, u32);

/// Records and consumer offsets that take effect together. Dropping it aborts it in the background.
///
/// Requests are retried until the client's timeout, and never append twice. After an operation has failed or was
/// cancelled, the transaction cannot commit. Only [`LogTransaction::commit`] can have an unknown outcome.
///
/// Readers of a partition wait at the first record of an open transaction, so keep transactions short.
#[derive(Debug)]
#[must_use = "a transaction that is dropped is aborted"]
pub struct LogTransaction {
    begun: Begun,
    topics: BTreeMap<String, TopicBuffer>,
    buffered_bytes: usize,
    /// How many records were appended to each partition that the coordinator knows of.
    sequences: BTreeMap<PartitionName, u32>,
    /// Why it cannot commit.
    failure: Option<Failure>,
    /// If set, it collects the receipts of buffered records.
    #[doc(hidden)]
    pub receipts: Option<Vec<Receipt>>,
}

#[derive(Debug)]
enum Failure {
    Cancelled,
    Error(ClientError),
}

fn transactions(channel: Channel) -> TransactionsClient<Channel> {
    TransactionsClient::new(channel).max_decoding_message_size(super::STATUS_BYTES_MAX)
}

impl LogTransaction {
    fn new(begun: Begun) -> LogTransaction {
        let (topics, sequences) = (BTreeMap::new(), BTreeMap::new());
        LogTransaction { begun, topics, buffered_bytes: 0, sequences, failure: None, receipts: None }
    }

    /// Its transactional id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.begun.handle.id
    }

    /// Adds a record to the given partition, else to that of its key, else to any. Records are buffered, and sent when
    /// 4 MiB are waiting, or by [`LogTransaction::flush`] or [`LogTransaction::commit`].
    ///
    /// # Errors
    /// If there is no such topic or partition, or the record is too large. Otherwise as [`LogTransaction::flush`].
    pub async fn append(&mut self, topic: &str, record: Outgoing<'_>) -> Result<(), ClientError> {
        self.start()?;
        let result = self.buffer(topic, record).await;
        self.finish(result)
    }

    /// Appends a batch from [`BatchBuilder`](balsa_batch::BatchBuilder) immediately, after the buffered records.
    ///
    /// # Errors
    /// As [`LogTransaction::flush`].
    pub async fn append_batch(&mut self, topic: &str, partition: u32, batch: Bytes) -> Result<Receipt, ClientError> {
        self.flush().await?;
        self.start()?;
        let result = self.send(vec![((topic.to_owned(), partition), vec![batch])]).await;
        self.finish(result).map(|mut receipts| receipts.remove(0))
    }

    /// Sends the buffered records. Readers do not see them before the commit.
    ///
    /// # Errors
    /// [`Reason::Fenced`] if the transaction has timed out or was aborted. Also if a partition refuses the records, the
    /// cluster stays unavailable, or an earlier operation failed.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        self.start()?;
        let result = self.send_buffered().await;
        self.finish(result)
    }

    /// Sets offsets of a consumer group when the transaction commits. The group's members are not checked: use a
    /// [`TransactionalProducer`] to fence other instances of your program.
    ///
    /// # Errors
    /// If there is no such partition. Otherwise as [`LogTransaction::flush`].
    pub async fn commit_offsets(&mut self, consumer_group: &str, offsets: &[GroupPosition]) -> Result<(), ClientError> {
        self.start()?;
        let request = wire::AddOffsetsRequest {
            transaction: Some(self.begun.handle.clone()),
            consumer_group: consumer_group.to_owned(),
            offsets: offsets.iter().map(GroupPosition::to_wire).collect(),
        };
        let call = |channel, request| async move { transactions(channel).add_offsets(request).await };
        let result = self.begun.client.call(None, Repeat::Persistent, request, call).await;
        self.finish(result).map(drop)
    }

    /// Sends the buffered records, and commits. Readers then see the records, unless an older transaction is still open in
    /// their partition, or the partition is unavailable. If this call is cancelled, the outcome is unknown.
    ///
    /// # Errors
    /// As [`LogTransaction::flush`]. If [`ClientError::outcome`] is *may have happened*, all of the transaction is committed
    /// or none of it. Otherwise none is.
    pub async fn commit(mut self) -> Result<(), ClientError> {
        self.flush().await?;
        self.begun.end(true).await
    }

    /// Discards the transaction, and lets its partitions' readers continue.
    ///
    /// # Errors
    /// If the coordinator is unavailable. The transaction never commits; it ends at its timeout at the latest.
    pub async fn abort(self) -> Result<(), ClientError> {
        match self.begun.end(false).await {
            Err(error) if error.reason() == Some(Reason::Fenced) => Ok(()),
            result => result,
        }
    }

    fn start(&mut self) -> Result<(), ClientError> {
        match &self.failure {
            Some(Failure::Error(error)) => Err(error.clone()),
            Some(Failure::Cancelled) => {
                let message = "the transaction cannot continue, because one of its operations was cancelled";
                Err(ClientError::refusal(Reason::InvalidArgument, message.into(), 0, 0))
            }
            None => {
                self.failure = Some(Failure::Cancelled);
                Ok(())
            }
        }
    }

    /// A request in doubt has no effect either, because no commit will follow.
    fn finish<T>(&mut self, result: Result<T, ClientError>) -> Result<T, ClientError> {
        let result = result.map_err(ClientError::of_nothing_sent);
        self.failure = result.as_ref().err().cloned().map(Failure::Error);
        result
    }

    async fn buffer(&mut self, topic: &str, record: Outgoing<'_>) -> Result<(), ClientError> {
        if !self.topics.contains_key(topic) {
            let client = &self.begun.client;
            let described = client.describe_topic(topic).await?;
            self.topics.insert(topic.to_owned(), TopicBuffer::new(&described, client.shared.jitter.next()));
        }
        self.buffered_bytes += self.topics.get_mut(topic).expect("it was inserted").push(topic, record)?;
        if self.buffered_bytes >= BUFFER_BYTES {
            self.send_buffered().await?;
        }
        Ok(())
    }

    async fn send_buffered(&mut self) -> Result<(), ClientError> {
        let mut batches = Vec::new();
        for (topic, buffer) in &mut self.topics {
            batches.extend(buffer.take().into_iter().map(|(partition, its)| ((topic.clone(), partition), its)));
        }
        self.buffered_bytes = 0;
        let receipts = self.send(batches).await?;
        if let Some(kept) = &mut self.receipts {
            kept.extend(receipts);
        }
        Ok(())
    }

    /// Appends to all these partitions concurrently.
    async fn send(&mut self, batches: Vec<(PartitionName, Vec<Bytes>)>) -> Result<Vec<Receipt>, ClientError> {
        let Begun { client, handle, .. } = &self.begun;
        let (mut partitions, mut appends) = (Vec::new(), Vec::new());
        for (name, its) in &batches {
            let sequence = self.sequences.get(name).copied();
            if sequence.is_none() {
                partitions.push(wire::TopicPartition { topic: name.0.clone(), partition: name.1 });
            }
            appends.push(append_in_order(client, handle, name, sequence.unwrap_or(0), its));
        }
        if !partitions.is_empty() {
            let request = wire::AddPartitionsRequest { transaction: Some(handle.clone()), partitions };
            let call = |channel, request| async move { transactions(channel).add_partitions(request).await };
            client.call(None, Repeat::Persistent, request, call).await?;
        }
        let (sequences, receipts): (Vec<u32>, Vec<Vec<Receipt>>) = try_join_all(appends).await?.into_iter().unzip();
        self.sequences.extend(batches.into_iter().map(|(name, _)| name).zip(sequences));
        Ok(receipts.concat())
    }
}

/// Also returns the next sequence number.
async fn append_in_order(
    client: &Client,
    handle: &wire::TransactionHandle,
    name: &PartitionName,
    mut sequence: u32,
    batches: &[Bytes],
) -> Result<(u32, Vec<Receipt>), ClientError> {
    let (topic, partition, mut receipts) = (name.0.as_str(), name.1, Vec::new());
    for batch in batches {
        let (transaction, batch) = (Some(handle.clone()), batch.clone());
        let request = wire::AddBatchRequest { transaction, topic: topic.to_owned(), partition, batch, sequence };
        let call = |channel, request| async move { transactions(channel).add_batch(request).await };
        let receipt = client.call(Some((topic, partition)), Repeat::Persistent, request, call).await?;
        client.learn(topic, partition, receipt.leader.as_ref());
        sequence = sequence.wrapping_add(receipt.count);
        receipts.push(Receipt::from_wire(receipt, topic, partition)?);
    }
    Ok((sequence, receipts))
}
