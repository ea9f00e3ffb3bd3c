//! Appends from Kafka-style producers, which open no session and assign their own sequence numbers.
//!
//! Each batch is submitted before the next is examined, so a connection's batches keep their order; their outcomes are
//! awaited concurrently. If a partition has too many bytes in flight, the next batch waits, because a refused batch
//! would be resent out of order. Only the leader accepts batches. Forwarding would be just as safe, but the producer
//! would never learn the leader.

use super::Appends;
use crate::router::RouteError;
use crate::service::{Acknowledgement, Cause, ServiceError, Target};
use balsa_access::{Kind, Operation};
use balsa_batch as batch;
use balsa_batch::{ContentLimits, PackedError};
use balsa_budget::{resource, Budget};
use balsa_common::ids::{GroupId, Offset, ProducerId};
use balsa_common::limits::SMALL_BYTES_MAX;
use balsa_group::driver::{Append, CommandError, Waiter};
use balsa_state::catalog::command::PRODUCERS_GIVEN_MAX;
use balsa_state::catalog::{CatalogCommand, DECOMPRESSED_BYTES_MAX};
use balsa_state::partition::{ConditionalCommand, Fence, PartitionCommand, TransactionCommand};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Producer ids that this node has reserved but not yet assigned. Ids left over at shutdown are never used.
#[derive(Default)]
pub(super) struct ProducerIds(Mutex<Range<u64>>);

/// Each partition's memory budget for in-flight batches.
#[derive(Default)]
pub(super) struct InFlight(Mutex<BTreeMap<GroupId, Budget>>);

impl InFlight {
    pub fn of(&self, group: GroupId) -> Budget {
        let new = || Budget::new(resource::PARTITION_APPENDS);
        self.0.lock().entry(group).or_insert_with(new).clone()
    }
}

const IDS_AT_ONCE: u32 = 1_000;
const _: () = assert!(IDS_AT_ONCE <= PRODUCERS_GIVEN_MAX);

/// Moves a cluster's producer ids to a range of their own. A producer may follow an address into another cluster, as after
/// a failover. If it shared its id with a producer there, its batches would pass for retries, and be dropped.
///
/// The range is above all ids that were given without an offset.
fn id_offset(cluster: balsa_common::ids::ClusterId) -> u64 {
    (1 << 60) + (u128::from_le_bytes(cluster.0) % (1 << 59)) as u64
}

impl Appends<'_> {
    /// The log start offset, as far as this node knows.
    #[must_use]
    pub fn local_start_offset(self, target: &Target) -> Offset {
        self.router.driver().look(target.group(), |view| view.start).unwrap_or_default()
    }

    /// Submits one batch, which may be compressed. The returned future resolves to its outcome.
    ///
    /// # Errors
    /// If the batch is refused, or this node does not lead the partition. The append did not happen.
    pub async fn produce(
        self,
        target: &Target,
        batch: Bytes,
    ) -> Result<impl Future<Output = Result<Acknowledgement, ServiceError>> + Send + 'static, ServiceError> {
        self.produce_as(None, None, target, batch).await
    }

    /// The same for a request that may name a transactional id, as a transactional batch requires, and a fence.
    ///
    /// # Errors
    /// As [`Appends::produce`].
    pub async fn produce_as(
        self,
        transactional_id: Option<&str>,
        fence: Option<Fence>,
        target: &Target,
        batch: Bytes,
    ) -> Result<impl Future<Output = Result<Acknowledgement, ServiceError>> + Send + 'static, ServiceError> {
        if batch::is_transactional(&batch) {
            let id = transactional_id.ok_or(Cause::Batch(batch::BatchError::Transactional))?;
            self.service.access().permit(Operation::Write, Kind::TransactionalId, id)?;
        }
        self.service.access().permit_at(Operation::Write, target)?;
        let began = Instant::now();
        self.count_append(&batch);
        let is_first = batch::peek(&batch).is_some_and(|it| it.producer_id >= 0 && it.base_sequence == 0);
        let is_packed = batch::is_packed(&batch);
        let handed_over = self.submit_produced(target, batch, fence).await;
        // A refusal waits for nothing, and one request may have thousands of batches that take milliseconds to decompress.
        if is_packed && handed_over.is_err() {
            tokio::task::yield_now().await;
        }
        let outcome = handed_over.map_err(|cause| self.service.error_at(target, cause));
        let outcome = outcome.inspect_err(|error| self.service.metrics().appends.failed(error.failure(), 1))?;
        let (service, target) = (self.service.clone(), target.clone());
        Ok(async move {
            let shut_down = || Err(CommandError::ShuttingDown { handed_over: true });
            let committed = outcome.await.unwrap_or_else(|_| shut_down()).map_err(RouteError::from);
            let outcome =
                service.appends().receipt(&target, committed).map(|receipt| Acknowledgement { receipt, leader: None });
            if is_first {
                service.clients().note_producer(target.group(), outcome.as_ref().err());
            }
            service.appends().count_outcome(&outcome, 1);
            outcome.inspect(|_| service.metrics().appends.durations.add(began.elapsed(), 1))
        })
    }

    async fn submit_produced(
        self,
        target: &Target,
        batch: Bytes,
        fence: Option<Fence>,
    ) -> Result<oneshot::Receiver<balsa_group::driver::CommitResult>, Cause> {
        let batch = self.admit_packed(target, batch).await?;
        if !self.router.leader(target.group()).is_here() {
            return Err(self.service.no_leader(target.to_string(), target.group()));
        }
        // Before the batch is copied into its command.
        let turn = if batch.len() > SMALL_BYTES_MAX {
            Some(self.service.memory().room_to_append(batch.len()).await?)
        } else {
            None
        };
        let key_hashes = match target.rules.index.filter(|_| batch::is_packed(&batch)) {
            Some(index) => {
                let packed = batch.clone();
                Some(self.service.compute_large(move || index.encode_key_hashes(&packed)).await??)
            }
            None => None,
        };
        let command = match batch::is_transactional(&batch) {
            true => PartitionCommand::Transaction(TransactionCommand::Produce { batch }),
            false => PartitionCommand::ProduceOn { batch },
        };
        let command = ConditionalCommand { fence, key_hashes, append: command.encode() };
        let command = self.on_conditions(target, command).await.map_err(|error| error.cause)?;
        let room = match turn {
            Some(turn) => turn,
            None => self.state.produced.of(target.group()).take(self.service.account(), command.len()).await?,
        };
        let (reply, outcome) = oneshot::channel();
        let waiter = Waiter::Roomed(reply, Box::new(room));
        let append = Append { group: target.group(), term: None, commands: command.into(), waiter };
        let handed = self.router.driver().append_all(&mut vec![append]).await;
        handed.map_err(|_| Cause::ShuttingDown)?;
        Ok(outcome)
    }

    /// Allocates a producer id that has never been used.
    ///
    /// # Errors
    /// If this node cannot reserve more ids in the catalog.
    pub async fn new_producer(self) -> Result<ProducerId, ServiceError> {
        self.service.access().permit_producer()?;
        self.unused_producer().await
    }

    pub(in crate::service) async fn unused_producer(self) -> Result<ProducerId, ServiceError> {
        let next = || self.state.producer_ids.0.lock().next();
        if let Some(id) = next() {
            return Ok(ProducerId(id));
        }
        let give = CatalogCommand::allocate_producer_ids(IDS_AT_ONCE);
        let ProducerId(first) = self.service.replicate("producer ids", GroupId::CATALOG, give).await?.reply;
        let first = first + self.service.cluster_id().map_or(0, id_offset);
        // A concurrent call may have reserved another range. Its remaining ids are discarded.
        *self.state.producer_ids.0.lock() = first + 1..first + u64::from(IDS_AT_ONCE);
        Ok(ProducerId(first))
    }

    /// The full check of a batch that may be compressed. Returns it as it is to be stored.
    async fn admit_packed(self, target: &Target, batch: Bytes) -> Result<Bytes, Cause> {
        let mut limits = ContentLimits::MAX;
        match target.admit_packed(batch.clone(), ContentLimits::QUICK) {
            Err(Cause::Packed(PackedError::UnpackedTooLong { .. } | PackedError::RecordTooLong { .. })) => {}
            admitted => return admitted,
        }
        let (settings, target) = (self.service.topics().kept_settings(&target.topic.name), target.clone());
        if let Some(Ok(bytes)) = settings.get(DECOMPRESSED_BYTES_MAX).map(|value| value.parse::<usize>()) {
            limits.record_bytes = limits.record_bytes.min(bytes);
        }
        self.service.compute_large(move || target.admit_packed(batch, limits)).await?
    }
}
