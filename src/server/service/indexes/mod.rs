//! Reads a key's newest record or its history through the topic's index, on any node.
//!
//! Each replica of an indexed topic builds its own index from its log. A node without a replica asks one that has it.
//!
//! - `partition`: one replica's index, and how it follows the log; `upkeep`: writes and merges its files.
//! - `hosted`: starts and removes the indexes of this node.
//! - `lookup`: finds a key's records; `recent`: keeps some of them in memory.
//! - `check`: checks that the records from before the index are in their keys' partitions.
//!
//! [`Indexes`] owns the indexes of this node's replicas. It calls these capabilities: `access`, `memory`, `quotas`, `reads`,
//! `topics`.

mod check;
mod hosted;
mod lookup;
mod partition;
mod recent;
mod upkeep;

pub use check::IndexProgress;
pub use lookup::{KeyQuery, KeyRecords};

use super::{Cause, Served, Service, ServiceError, Target};
use crate::router::Router;
use balsa_access::Operation;
use balsa_common::ids::GroupId;
use balsa_common::limits::RECORD_KEY_BYTES_MAX;
use balsa_common::watch;
use balsa_state::catalog::{Catalog, IndexCheck, QuotaKind};
use partition::PartitionIndex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for an index that is being built or checked.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The key indexes of topics.
#[derive(Clone, Copy)]
pub struct Indexes<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a IndexesState,
}

pub(super) struct IndexesState {
    hosted: watch::Sender<BTreeMap<GroupId, Arc<PartitionIndex>>>,
    recent: recent::RecentRecords,
}

impl Default for IndexesState {
    fn default() -> IndexesState {
        IndexesState { hosted: watch::channel(BTreeMap::new()).0, recent: Default::default() }
    }
}

impl Service {
    #[must_use]
    pub fn indexes(&self) -> Indexes<'_> {
        Indexes { service: self, router: self.router(), state: &self.shared.indexes }
    }
}

impl Indexes<'_> {
    /// Whether this node knows that the topic's index answers lookups.
    #[must_use]
    pub fn is_ready(self, topic: &str) -> bool {
        check_of(&self.router.catalog(), topic) == Some(IndexCheck::Passed)
    }

    /// This node's indexes on which lookups fail, or soon will, with the reasons.
    pub(super) fn troubles(self) -> Vec<(GroupId, String)> {
        self.state.hosted.borrow().iter().filter_map(|(group, index)| Some((*group, index.trouble()?))).collect()
    }

    /// The partition of a key.
    ///
    /// # Errors
    /// If the caller lacks the permission, or the topic has no index that answers lookups.
    pub async fn target_of(self, operation: Operation, topic: &str, key: &[u8]) -> Result<Target, ServiceError> {
        let was_ready = self.is_ready(topic);
        let mut first = self.service.target_for(operation, topic, 0).await?;
        super::error::at_most("the key in bytes", key.len(), RECORD_KEY_BYTES_MAX)?;
        if !was_ready {
            Box::pin(self.await_ready(topic)).await?;
            first = self.service.target_for(operation, topic, 0).await?;
        }
        match first.partition_of(key) {
            0 => Ok(first),
            number => self.service.target_for(operation, topic, number).await,
        }
    }

    async fn await_ready(self, topic: &str) -> Result<(), Cause> {
        self.service.newest_catalog().await?;
        let is_decided = |catalog: &Catalog| check_of(catalog, topic) != Some(IndexCheck::Pending);
        let catalog = self.router.catalog_when(WAIT_MAX, is_decided).await.unwrap_or_else(|| self.router.catalog());
        match check_of(&catalog, topic) {
            Some(IndexCheck::Passed) => Ok(()),
            None => Err(Cause::Invalid(format!(
                "topic {topic:?} has no index of its keys; add one with: balsa topic alter {topic} --index"
            ))),
            Some(IndexCheck::Pending) if catalog.topic(topic).is_some_and(|it| catalog.is_mirrored(it.id)) => {
                Err(Cause::Invalid(format!("topic {topic:?} is a copy, and its index answers once it is promoted")))
            }
            Some(IndexCheck::Pending) => Err(Cause::NotIndexedYet { what: format!("topic {topic:?}") }),
            Some(IndexCheck::Misplaced { partition, offset }) => Err(Cause::Invalid(format!(
                "the index of topic {topic:?} cannot be used, because the key at offset {offset} of partition {partition} \
                 belongs to another partition; see `balsa manual records-by-key/adding-an-index`"
            ))),
        }
    }

    /// Reads records of a key, with all appends that were acknowledged before the call.
    ///
    /// # Errors
    /// As [`Indexes::target_of`], or if no replica can answer for now. Never *absent* in place of *unknown*.
    pub async fn read_key(self, topic: &str, query: &KeyQuery) -> Result<KeyRecords, ServiceError> {
        let target = self.target_of(Operation::Read, topic, &query.key).await?;
        self.service.metrics().reads.requests.add(1);
        self.service.quotas().await_quota_briefly(QuotaKind::Consume, 0).await?;
        let found = self.find(&target, query, false).await?;
        self.service.access().permit_at(Operation::Read, &target)?;
        self.service.quotas().charge_consumed(found.batches.iter().map(|read| read.batch.len()));
        self.service.reads().count_answer(&found.batches);
        Ok(found)
    }

    /// The same for another node, which has checked its client's permission. It is never forwarded again.
    ///
    /// # Errors
    /// As [`Indexes::read_key`].
    pub async fn find_for_node(self, target: &Target, query: &KeyQuery) -> Result<KeyRecords, ServiceError> {
        self.service.access().permit_at(Operation::Read, target)?;
        self.find(target, query, true).await
    }

    /// It checks no permission: a writer may have a condition without the permission to read.
    pub(super) async fn find(
        self,
        target: &Target,
        query: &KeyQuery,
        is_passed_on: bool,
    ) -> Result<KeyRecords, ServiceError> {
        let local = async { self.find_here(target, query).await.map_err(|cause| self.service.error_at(target, cause)) };
        match self.service.read_replica(target, is_passed_on, pin!(local)).await? {
            Served::Here(found) => Ok(found),
            Served::Elsewhere(hop) => Ok(Box::pin(hop.as_node().find_key(target, query)).await?),
        }
    }

    /// The local replica's index, which may just be starting.
    async fn local(self, target: &Target) -> Result<Arc<PartitionIndex>, Cause> {
        let (group, catalog) = (target.group(), self.router.catalog());
        let owner =
            catalog.topic(&target.topic.name).and_then(|topic| hosted::owner_of(self.router, &catalog, topic, group));
        let current = |all: &BTreeMap<GroupId, Arc<PartitionIndex>>| {
            all.get(&group).filter(|index| Some(index.dir.owner) == owner).cloned()
        };
        if let Some(index) = current(&self.state.hosted.borrow()) {
            return Ok(index);
        }
        let mut hosted = self.state.hosted.subscribe();
        let started = Box::pin(tokio::time::timeout(WAIT_MAX, hosted.wait_for(|all| current(all).is_some()))).await;
        started
            .ok()
            .and_then(|all| current(&*all.ok()?))
            .ok_or_else(|| Cause::NotIndexedYet { what: target.to_string() })
    }
}

fn check_of(catalog: &Catalog, topic: &str) -> Option<IndexCheck> {
    catalog.index_check(catalog.topic(topic)?)
}
