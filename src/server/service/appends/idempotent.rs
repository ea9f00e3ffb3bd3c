//! Appends that a key deduplicates, and requests whose records go to several partitions.

use super::records::batch_of;
use super::{Appends, Conditions, PlainRecord};
use crate::service::{Acknowledgement, ServiceError, Target};
use balsa_common::access::Operation;
use balsa_state::partition::{AppendCommand, Claim, IdempotencyKey, IdempotentCommand, PartitionCommand};
use bytes::Bytes;
use tokio::time::Instant;

/// A batch of more records is built on a background thread.
const INLINE_RECORDS_MAX: usize = 1_000;

/// A batch that its partition can take. A request prepares all its batches first, so that a bad record stops all of them.
pub struct PreparedBatch {
    target: Target,
    batch: Bytes,
}

impl Appends<'_> {
    /// Records the first use of a key in a topic, and returns that use. It appends nothing.
    ///
    /// # Errors
    /// As for an append to partition 0.
    pub async fn claim_key(self, topic: &str, key: IdempotencyKey, fingerprint: u64) -> Result<Claim, ServiceError> {
        let first = self.service.target_for(Operation::Write, topic, 0).await?;
        let claim = Claim { fingerprint, partitions: first.topic_partitions() }.propose(key);
        Ok(self.service.replicate(&first.to_string(), first.group(), claim).await?.reply)
    }

    /// # Errors
    /// If the partition is unknown, or the records exceed a limit or lack the keys of a compacted topic.
    pub async fn prepare(
        self,
        topic: &str,
        partition: u32,
        records: Vec<PlainRecord>,
    ) -> Result<PreparedBatch, ServiceError> {
        let target = self.service.target_for(Operation::Write, topic, partition).await?;
        let (now, is_small) = (self.service.clock().now(), records.len() <= INLINE_RECORDS_MAX);
        let build = move || {
            let batch = batch_of(records.into_iter(), None, now)?;
            target.check_batch(&batch).map(|()| PreparedBatch { target, batch })
        };
        Ok(if is_small { build() } else { self.service.compute_large(build).await? }?)
    }

    /// Appends a batch, unless its partition remembers `key`. The receipt is then that of the first batch.
    ///
    /// # Errors
    /// As for an append.
    pub async fn append_prepared(
        self,
        PreparedBatch { target, batch }: PreparedBatch,
        key: Option<IdempotencyKey>,
        conditions: Conditions,
    ) -> Result<Acknowledgement, ServiceError> {
        let began = Instant::now();
        self.count_append(&batch);
        let appending = async {
            let _held = self.service.memory().room_to_append(batch.len()).await?;
            let command = if let Some(key) = key {
                let append = PartitionCommand::Idempotent(IdempotentCommand::Append(key, batch));
                self.on_conditions(&target, conditions, append.encode()).await?
            } else {
                let Conditions { expected_offset, fence } = conditions;
                if let Some(fence) = &fence {
                    self.inherit_fence(&target, &fence.name).await?;
                }
                PartitionCommand::Append(AppendCommand { expected_offset, fence, batch }).encode()
            };
            self.acknowledged(&target, command).await
        };
        let outcome = appending.await;
        self.count_outcome(&outcome, 1);
        outcome.inspect(|_| self.service.metrics().appends.durations.add(began.elapsed(), 1))
    }
}
