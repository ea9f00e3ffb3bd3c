//! Appends that may have an id and conditions, and requests whose records go to several partitions.

use super::records::batch_of;
use super::requests::first_time;
use super::{Appends, Conditions, PlainRecord};
use crate::service::{Acknowledgement, Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_client::Receipt;
use balsa_common::ids::TimestampMs;
use balsa_state::partition::{
    Action, AppendCommand, Claim, IdempotencyKey, IdempotentCommand, PartitionCommand, RequestId, LEVEL_OF_REQUESTS,
};
use bytes::Bytes;
use std::future::Future;
use tokio::time::Instant;

/// A batch of more records is built on a background thread.
const INLINE_RECORDS_MAX: usize = 1_000;

/// A batch that its partition can take. A request prepares all its batches first, so that a bad record stops all of them.
pub struct PreparedBatch {
    pub(super) target: Target,
    pub(super) batch: Bytes,
    /// That of all its records, for a condition on it.
    pub(super) key: Option<Bytes>,
}

pub struct AppendedOnce {
    pub acknowledgement: Acknowledgement,
    /// The log time of the attempt that appended the records.
    pub first_time: TimestampMs,
}

impl Appends<'_> {
    /// Records the first use of a key in a topic, and returns that use. It appends nothing.
    ///
    /// # Errors
    /// As for an append to partition 0.
    pub async fn claim_key(self, topic: &str, key: IdempotencyKey, fingerprint: u64) -> Result<Claim, ServiceError> {
        let first = self.service.target_for(Operation::Write, topic, 0).await?;
        let partitions = first.topic_partitions();
        let claim = Claim { fingerprint, partitions }.propose(key);
        let committed = match self.router.catalog().supports(LEVEL_OF_REQUESTS) {
            true => {
                let id = RequestId { key, sequence: 0, fingerprint };
                self.propose_request(&first, id, Action::Claim { partitions }, None).await?
            }
            false => self.router.propose(first.group(), claim.command).await,
        };
        Ok(self.service.reply(&first, first.group(), claim.read, committed)?.reply)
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
            target.check_batch(&batch).map(|()| PreparedBatch { target, batch, key: None })
        };
        Ok(if is_small { build() } else { self.service.compute_large(build).await? }?)
    }

    /// Appends a batch, unless its partition remembers `id`. The receipt is then that of the first batch.
    ///
    /// # Errors
    /// If a condition does not hold, or as for an append.
    pub async fn append_prepared(
        self,
        prepared: PreparedBatch,
        id: Option<RequestId>,
        conditions: Conditions,
    ) -> Result<AppendedOnce, ServiceError> {
        let mut first_time = TimestampMs::ZERO;
        let batch = prepared.batch.clone();
        let appending = async {
            let receipt;
            (receipt, first_time) = self.append_once(prepared, id, conditions).await?;
            Ok(Acknowledgement { receipt, leader: None })
        };
        let acknowledgement = self.counted(&batch, appending).await?;
        Ok(AppendedOnce { acknowledgement, first_time })
    }

    /// Appends a dead letter's job again, unless its queue has already offered it under this key, or it was appended.
    ///
    /// # Errors
    /// As for an append.
    pub async fn append_letter(
        self,
        prepared: PreparedBatch,
        key: IdempotencyKey,
    ) -> Result<Acknowledgement, ServiceError> {
        let PreparedBatch { target, batch, .. } = prepared;
        let appending = async {
            let _held = self.service.memory().room_to_append(batch.len()).await?;
            self.acknowledged(
                &target,
                PartitionCommand::Idempotent(IdempotentCommand::Append(key, batch.clone())).encode(),
            )
            .await
        };
        self.counted(&batch, appending).await
    }

    async fn counted(
        self,
        batch: &Bytes,
        appending: impl Future<Output = Result<Acknowledgement, ServiceError>>,
    ) -> Result<Acknowledgement, ServiceError> {
        let began = Instant::now();
        self.count_append(batch);
        let outcome = appending.await;
        self.count_outcome(&outcome, 1);
        outcome.inspect(|_| self.service.metrics().appends.durations.add(began.elapsed(), 1))
    }

    async fn append_once(
        self,
        PreparedBatch { target, batch, key }: PreparedBatch,
        id: Option<RequestId>,
        Conditions { expected_offset, fence, key: condition }: Conditions,
    ) -> Result<(Receipt, TimestampMs), ServiceError> {
        if id.is_none() && (expected_offset.is_some() || condition.is_some()) {
            let why = "a condition needs an Idempotency-Key or a session, or the retry of a successful append would be refused";
            return Err(Cause::Invalid(why.into()).into());
        }
        let _held = self.service.memory().room_to_append(batch.len()).await?;
        target.check_fence(fence.as_ref())?;
        if let Some(fence) = &fence {
            self.inherit_fence(&target, &fence.name).await?;
        }
        let append = AppendCommand { expected_offset, fence, batch };
        let is_plain = append.expected_offset.is_none() && append.fence.is_none() && condition.is_none();
        let committed = match id {
            None => self.router.propose(target.group(), PartitionCommand::Append(append).encode()).await,
            Some(RequestId { key, sequence: 0, fingerprint: 0 })
                if is_plain && !self.router.catalog().supports(LEVEL_OF_REQUESTS) =>
            {
                let command = PartitionCommand::Idempotent(IdempotentCommand::Append(key, append.batch));
                self.router.propose(target.group(), command.encode()).await
            }
            Some(id) => {
                let action = Action::Append { lookup: None, append };
                self.propose_request(&target, id, action, key.as_ref().zip(condition)).await?
            }
        };
        let time = committed.as_ref().map_or(TimestampMs::ZERO, first_time);
        Ok((self.receipt(&target, committed)?, time))
    }
}
