//! Brings this node's snapshot of the registry up to date, from its own replica or from another node's.

use super::{RegistrySnapshot, Schemas, REGISTRY};
use crate::hop::SchemaChanges;
use crate::service::large::aside;
use crate::service::{Cause, ServiceError, Target};
use balsa_client::ReadFrom;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::metrics::Failure;
use balsa_state::catalog::{CatalogPartition, TopicKind};
use parking_lot::MutexGuard;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// How long a request waits for the log. It covers an election.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may answer from memory without noticing another node's changes.
const CACHE_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Cache {
    snapshot: RegistrySnapshot,
    /// Invariant: `snapshot` has every change that was acknowledged before this instant.
    confirmed: Option<Instant>,
    /// When this node last proposed a change.
    written: Option<Instant>,
}

impl<'a> Schemas<'a> {
    /// The registry with every change that was acknowledged before the call.
    ///
    /// # Errors
    /// If its log has no majority, or cannot be read.
    pub async fn newest_schemas(self) -> Result<RegistrySnapshot, ServiceError> {
        let (arrived, node) = (Instant::now(), self.service.of_node());
        let group = || self.router.catalog().internal_group(TopicKind::Schemas).unwrap_or(GroupId::CATALOG);
        let mut last_error = None;
        let read = async {
            // Requests that wait here together share the next read.
            let _turn = self.schema_log.read_turn.lock().await;
            while self.schema_cache().confirmed <= Some(arrived) {
                match Box::pin(node.schemas().fold_schemas()).await {
                    Ok(()) => last_error = None,
                    Err(error) if matches!(error.failure(), Failure::Refused | Failure::ShuttingDown) => {
                        return Err(error)
                    }
                    Err(error) => {
                        last_error = Some(error);
                        self.router.wait_for_leader_change(group()).await;
                    }
                }
            }
            Ok(self.schema_cache().snapshot.clone())
        };
        let outcome = timeout(READ_TIMEOUT, read).await;
        outcome.unwrap_or_else(|_| {
            Err(last_error.unwrap_or_else(|| self.service.no_leader(REGISTRY.into(), group()).into()))
        })
    }

    /// The registry without I/O, if it was current within the last second and has this node's own changes.
    #[must_use]
    pub fn cached_schemas(self) -> Option<RegistrySnapshot> {
        let is_recent = {
            let cache = self.schema_cache();
            cache.confirmed > cache.written && cache.confirmed?.elapsed() < CACHE_AGE_MAX
        };
        self.last_schemas().filter(|_| is_recent)
    }

    /// The registry as this node last read it, unless the log has been replaced. It may have deleted schemas.
    #[must_use]
    pub fn last_schemas(self) -> Option<RegistrySnapshot> {
        let group = self.router.catalog().internal_group(TopicKind::Schemas).unwrap_or(GroupId::CATALOG);
        let snapshot = self.schema_cache().snapshot.clone();
        (snapshot.history == group).then_some(snapshot)
    }

    pub(super) fn expire_cached_schemas(self) {
        self.schema_cache().written = Some(Instant::now());
    }

    fn schema_cache(self) -> MutexGuard<'a, Cache> {
        self.schema_log.cache.lock()
    }

    /// Folds one chunk into the cache, so that a request that is cancelled leaves its progress to the next.
    async fn fold_schemas(self) -> Result<(), ServiceError> {
        let (began, mut catalog) = (Instant::now(), self.router.catalog());
        if catalog.internal_group(TopicKind::Schemas).is_none() {
            catalog = self.service.newest_catalog().await?;
        }
        let group = catalog.internal_group(TopicKind::Schemas).unwrap_or(GroupId::CATALOG);
        let mut snapshot = self.schema_cache().snapshot.clone();
        if snapshot.history != group {
            snapshot = RegistrySnapshot::empty(group, catalog.first_schema_id());
        }
        let chunk = match catalog.partition(group) {
            Some(partition) => self.schema_changes(partition, snapshot.end).await?,
            None => SchemaChanges::default(),
        };
        let is_last = chunk.next >= chunk.tail;
        if chunk.next > snapshot.end {
            snapshot = aside(move || snapshot.fold(&chunk)).await??;
        }
        let mut cache = self.schema_cache();
        cache.snapshot = snapshot;
        cache.confirmed = is_last.then_some(began);
        Ok(())
    }

    /// Asks another node if this one has no replica, or one that is still being copied or is damaged.
    async fn schema_changes(self, partition: &CatalogPartition, from: Offset) -> Result<SchemaChanges, ServiceError> {
        let group = partition.group;
        let error = match partition.members.voters.iter().any(|voter| voter.node() == self.service.node()) {
            true => match self.local_schema_changes(group, from).await {
                Ok(chunk) => return Ok(chunk),
                Err(error) => error,
            },
            false => self.service.no_leader(REGISTRY.into(), group).into(),
        };
        let Some(host) = self.router.reachable_host(partition) else { return Err(error) };
        self.service.hop(host).schema_changes(group, from).await.ok_or(error)
    }

    /// A chunk of this node's replica, with a linearizable end offset.
    pub(in crate::service) async fn local_schema_changes(
        self,
        group: GroupId,
        from: Offset,
    ) -> Result<SchemaChanges, ServiceError> {
        let target = self.schemas_target(group).ok_or_else(|| self.service.no_leader(REGISTRY.into(), group))?;
        let point = self.service.reads().tail(&target, false).await?;
        if from > point.tail {
            return Err(Cause::PastTail { what: REGISTRY.into(), wanted: from, tail: point.tail }.into());
        }
        // A forced restore or a recovery may have lost the beginning, on all replicas alike. `point.start` would also
        // skip changes that only this replica's files lack.
        let from = self.router.partition(group).map_or(from, |agreed| from.max(agreed.start));
        let mut chunk = SchemaChanges { changes: Vec::new(), next: from, tail: point.tail };
        if from < point.tail {
            let read = self
                .service
                .of_node()
                .reads()
                .fetch(target, (ReadFrom::Offset(from), None), false, 0, Duration::ZERO)
                .await?;
            chunk.next = read.next;
            chunk
                .changes
                .extend(read.records().map(|(record, _)| (record.value.unwrap_or_default(), record.timestamp)));
        }
        Ok(chunk)
    }

    fn schemas_target(self, group: GroupId) -> Option<Target> {
        let catalog = self.router.catalog();
        let topic = catalog.internal_topic(TopicKind::Schemas)?.clone();
        let partition = catalog.partition(group).filter(|partition| partition.topic == topic.id)?.clone();
        Some(Target {
            rules: Default::default(),
            topic,
            partition,
            is_compacted: false,
            is_copy: false,
            timestamp_limits: None,
        })
    }
}
