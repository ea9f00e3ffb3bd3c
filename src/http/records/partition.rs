//! Reads a topic's partitions from the local replica, or forwards the read to another node.
//!
//! Every call looks the partition up again, so it uses the current permissions and finds replicas that have moved.

use balsa_access::Operation;
use balsa_batch as batch;
use balsa_client::ReadFrom;
use balsa_client::Tail;
use balsa_common::ids::{GroupId, Offset, TimestampMs, TopicId};
use balsa_common::limits::RECORDS_MESSAGE_BYTES_MAX;
use balsa_common::wire::{self, log_client::LogClient, records_client::RecordsClient};
use balsa_server::service::{KeyQuery, Served, Service, Target};
use balsa_state::catalog::QuotaKind;
use balsa_storage::segments::ReadBatch;
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// About so much is read of one partition before the next has its turn.
const FETCH_BYTES: u32 = 128 << 10;
/// Another node reads no further ahead than so many records.
const FETCH_RECORDS_MAX: u64 = 1_000;
const ANSWER_BYTES_MAX: usize = 2 * RECORDS_MESSAGE_BYTES_MAX;

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct Partitions {
    service: Service,
    pub topic: Arc<str>,
    id: TopicId,
    /// What the caller must be allowed to do with the topic.
    operation: Operation,
}

/// What a read has found.
pub(super) struct Found {
    /// Whole batches: the first may begin before the offset that was wanted.
    pub batches: Vec<ReadBatch>,
    /// Where to continue. An offset below it that is in no batch is a gap.
    pub next: Offset,
    /// The last stable offset.
    pub tail: Offset,
}

pub(super) struct Bounds {
    pub start: Offset,
    /// Where readers end.
    pub stable: Offset,
    pub tail: Offset,
}

impl Partitions {
    pub async fn of(service: &Service, topic: &str) -> Result<Partitions, Status> {
        Partitions::for_operation(service, topic, Operation::Read).await
    }

    /// For their offsets only.
    pub async fn described(service: &Service, topic: &str) -> Result<Partitions, Status> {
        Partitions::for_operation(service, topic, Operation::Describe).await
    }

    async fn for_operation(service: &Service, topic: &str, operation: Operation) -> Result<Partitions, Status> {
        let id = service.target_for(operation, topic, 0).await?.topic_id();
        Ok(Partitions { service: service.clone(), topic: topic.into(), id, operation })
    }

    /// Tells the topic from others that had or will have its name, and these of its partitions from what a recovery makes
    /// of them: each gets a Raft group above all that there were. A restore changes it too.
    pub fn mark(&self, groups: impl Iterator<Item = GroupId>) -> String {
        let [a, b, c, d, ..] = self.id.0;
        let mark = u32::from_be_bytes([a, b, c, d]).wrapping_add(groups.max().unwrap_or_default().0 as u32);
        format!("{:08x}", mark ^ self.service.reads().restore_mark())
    }

    /// The hash chain at the record before an offset; `None` if there is no such record.
    pub async fn hash_before(&self, partition: u32, offset: Offset) -> Result<Option<u64>, Status> {
        let Some(last) = offset.0.checked_sub(1) else { return Ok(None) };
        match self.fetch(partition, Offset(last)).await {
            Err(status) if matches!(status.code(), Code::OutOfRange | Code::DataLoss) => Ok(None),
            found => Ok(found?.batches.first().filter(|batch| batch.base_offset < offset).map(|batch| batch.hash)),
        }
    }

    pub fn made_again(&self) -> Status {
        Status::out_of_range(format!("{} was deleted and recreated; its earlier records are gone", self.topic))
    }

    /// Fails if a recovery has put another Raft group in a partition's place: its offsets may be those of other records.
    pub async fn hold_group(&self, number: u32, group: GroupId) -> Result<(), Status> {
        if self.target(number).await?.group() == group {
            return Ok(());
        }
        Err(Status::out_of_range(format!(
            "{}/{number} was recovered, and may have lost records that were already read; `balsa recover show` \
             shows where it was truncated",
            self.topic
        )))
    }

    pub async fn count(&self) -> Result<u32, Status> {
        Ok(self.target(0).await?.topic_partitions())
    }

    pub async fn target(&self, number: u32) -> Result<Target, Status> {
        let target = self.service.target_for(self.operation, &self.topic, number).await?;
        (target.topic_id() == self.id).then_some(target).ok_or_else(|| self.made_again())
    }

    pub async fn offsets(&self, partition: u32, stale: bool) -> Result<Bounds, Status> {
        let target = self.target(partition).await?;
        let local = async {
            let point = self.service.reads().tail(&target, stale).await?;
            let stable = self.service.reads().stable_offset(&target, point).await?;
            Ok(Bounds { start: point.start, stable, tail: point.tail })
        };
        let hop = match self.service.read_replica(&target, false, local).await? {
            Served::Here(bounds) => return Ok(bounds),
            Served::Elsewhere(hop) => hop,
        };
        let request = wire::TailRequest { topic: self.topic.to_string(), partition, stale, bookmark: None };
        let point = hop.call(request, |channel, asked| async move { LogClient::new(channel).tail(asked).await });
        let Tail { start, stable, tail, .. } = Tail::from(point.await??.get_ref());
        Ok(Bounds { start, stable, tail })
    }

    pub async fn offset_for_time(&self, partition: u32, time: TimestampMs) -> Result<Offset, Status> {
        let target = self.target(partition).await?;
        let local = self.service.reads().offset_for_time(&target, time);
        let hop = match self.service.read_replica(&target, false, local).await? {
            Served::Here(offset) => return Ok(offset),
            Served::Elsewhere(hop) => hop,
        };
        let request = wire::OffsetForTimeRequest { topic: self.topic.to_string(), partition, time_ms: time.0 };
        let call = |channel, asked| async move { LogClient::new(channel).offset_for_time(asked).await };
        Ok(Offset(hop.call(request, call).await??.into_inner().offset))
    }

    /// Some batches from an offset on, as far as the replica has applied them. One that lags says *past the tail*.
    pub async fn fetch(&self, partition: u32, from: Offset) -> Result<Found, Status> {
        self.service.quotas().await_quota(QuotaKind::Consume, 0).await;
        let found = self.fetch_now(partition, from).await?;
        self.service.quotas().charge_consumed(found.batches.iter().map(|read| read.batch.len()));
        Ok(found)
    }

    pub fn has_index(&self) -> bool {
        self.service.indexes().is_ready(&self.topic)
    }

    /// Like `fetch`, but it returns only the records of one key, and passes all others without reading them.
    pub async fn fetch_key(&self, partition: u32, key: &[u8], from: Offset) -> Result<Found, Status> {
        let Bounds { start, stable, .. } = self.offsets(partition, true).await?;
        if from < start {
            return Err(Status::out_of_range(format!("offset {from} of {}/{partition} was trimmed", self.topic)));
        }
        if self.target(partition).await?.partition_of(key) != partition {
            return Ok(Found { batches: Vec::new(), next: stable.max(from), tail: stable });
        }
        let query =
            KeyQuery { key: key.to_vec().into(), history_from: Some(from), is_stale: true, omits_record: false };
        let mut found = self.service.indexes().read_key(&self.topic, &query).await?;
        found.batches.retain(|read| read.base_offset < found.stable);
        Ok(Found { batches: found.batches, next: found.next.min(found.stable).max(from), tail: found.stable })
    }

    async fn fetch_now(&self, partition: u32, from: Offset) -> Result<Found, Status> {
        let (target, start) = (self.target(partition).await?, (ReadFrom::Offset(from), None));
        let local = self.service.reads().fetch_over_gaps(target.clone(), start, true, FETCH_BYTES, Duration::ZERO);
        let hop = match self.service.read_replica(&target, false, local).await? {
            Served::Here(found) => return Ok(Found { batches: found.batches, next: found.next, tail: found.tail }),
            Served::Elsewhere(hop) => hop,
        };
        let request = wire::ReadRequest {
            topic: self.topic.to_string(),
            partition,
            from: Some(wire::read_request::From::Offset(from.0)),
            follow: false,
            count_max: Some(FETCH_RECORDS_MAX),
            stale: true,
            bytes_max: FETCH_BYTES,
            bookmark: None,
            accepts_gaps: true,
            accepts_sparse_batches: false,
            accepts_large_batches: true,
        };
        let first = hop.call(request, |channel, asked| async move {
            let mut log = LogClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
            log.read(asked).await?.into_inner().message().await
        });
        let answer = first.await??.unwrap_or_default();
        // The other node may be cut off from the catalog, and not have heard that the topic or the right is gone.
        self.target(partition).await?;
        let batches = answer.batches.into_iter().map(|wire::ReadBatch { batch, timestamp_ms, hash }| {
            let summary =
                batch::peek(&batch).ok_or_else(|| Status::data_loss("another node sent an invalid record batch"))?;
            let (base_offset, count) = (summary.base_offset, summary.count);
            Ok(ReadBatch {
                batch,
                base_offset,
                count,
                timestamp: TimestampMs(timestamp_ms),
                hash,
                command: Default::default(),
            })
        });
        let batches: Vec<ReadBatch> = batches.collect::<Result<_, Status>>()?;
        Ok(Found { batches, next: Offset(answer.next_offset), tail: Offset(answer.tail) })
    }

    pub async fn is_here(&self, partition: u32) -> bool {
        self.target(partition).await.is_ok_and(|target| self.service.has_replica(&target))
    }

    /// Completes when a fetch from `offset` may have something to say. Another node waits for `wait` at most.
    pub async fn await_record(&self, partition: u32, offset: Offset, wait: Duration) {
        let Ok(target) = self.target(partition).await else { return };
        let local = self.service.reads().await_record(&target, offset).map(Ok);
        let Ok(Served::Elsewhere(hop)) = self.service.read_replica(&target, false, local).await else { return };
        if wait.is_zero() {
            return;
        }
        let request = wire::ReadRecordsRequest {
            topic: self.topic.to_string(),
            partition,
            from: Some(wire::read_records_request::From::Offset(offset.0)),
            count_max: 1,
            bytes_max: 1,
            wait_ms: wait.as_millis() as u32,
            stale: true,
            bookmark: None,
            accepts_gaps: true,
        };
        let waited = hop.call(request, |channel, asked| async move {
            RecordsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX).read_records(asked).await
        });
        drop(waited.await); // the fetch says what is wrong
    }
}
