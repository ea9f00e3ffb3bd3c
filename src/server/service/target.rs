//! Resolves a topic name and partition number to the catalog's entry.

use super::topics::timestamp_limits::TimestampLimits;
use super::{Cause, Service, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_batch::Partitioner;
use balsa_common::ids::{GroupId, Offset, TopicId};
use balsa_state::catalog::{validate_topic_name, CatalogPartition, MirrorStage, Topic, TopicKind};
use balsa_state::partition::{Fence, Rules};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A partition that exists: what most requests are about.
#[derive(Clone)]
pub struct Target {
    pub(super) topic: Arc<Topic>,
    pub(super) partition: Arc<CatalogPartition>,
    pub(super) is_compacted: bool,
    /// A mirror fills it, or it has moved away. The partition itself refuses producers only once a copy has begun.
    pub(super) is_copy: bool,
    pub(super) timestamp_limits: Option<Arc<TimestampLimits>>,
    /// The partition enforces them. It may not have them yet if it is new.
    pub(super) rules: Rules,
}

impl Target {
    /// The group that agrees on it.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.partition.group
    }

    /// Tells its topic from an earlier one of the same name.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.topic.id
    }

    /// How many partitions its topic has.
    #[must_use]
    pub fn topic_partitions(&self) -> u32 {
        self.topic.groups.len() as u32
    }

    /// Its topic's name, and its number.
    #[must_use]
    pub fn name(&self) -> (&str, u32) {
        (&self.topic.name, self.partition.number)
    }

    #[must_use]
    pub fn is_indexed(&self) -> bool {
        self.rules.index.is_some()
    }

    /// That of its topic's index, or else Java's.
    #[must_use]
    pub fn partitioner(&self) -> Partitioner {
        self.rules.index.map(|index| index.partitioner).unwrap_or_default()
    }

    /// The partition of its topic that a key belongs to.
    #[must_use]
    pub fn partition_of(&self, key: &[u8]) -> u32 {
        self.partitioner().partition(key, self.topic_partitions())
    }

    pub(super) fn check_fence(&self, fence: Option<&Fence>) -> Result<(), Cause> {
        let checked = self.rules.check_fence(fence.map(|fence| &*fence.name));
        checked.map_err(|rejection| Cause::Rejected { what: self.to_string(), rejection })
    }
}

/// The linearizable read of the catalog that the lookups of one request share. Otherwise a request would wait for a majority, or
/// for a timeout, once for each unknown partition. It must not be used for a later request.
#[derive(Default)]
pub struct CatalogRead {
    has_succeeded: OnceLock<bool>,
}

/// Refuses an offset outside a partition's log.
pub(super) fn hold_within(target: &Target, wanted: Offset, start: Offset, tail: Offset) -> Result<(), Cause> {
    match wanted {
        _ if wanted < start => Err(Cause::Trimmed { what: target.to_string(), wanted, start }),
        _ if wanted > tail => Err(Cause::PastTail { what: target.to_string(), wanted, tail }),
        _ => Ok(()),
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic.name, self.partition.number)
    }
}

impl Service {
    /// The partition as this node's catalog has it; asked for again, linearizably, before it is called unknown, because
    /// it may have been created through another node a moment ago.
    ///
    /// # Errors
    /// If there is none. Without a majority of the catalog's group nobody can tell that it does not exist: a definite
    /// *not found* would make a client give up on a topic that is there. Then it says that the catalog has no leader.
    /// A caller without the right does not learn whether it exists.
    pub async fn target_for(&self, operation: Operation, topic: &str, partition: u32) -> Result<Target, ServiceError> {
        self.access().permit(operation, Kind::Topic, topic)?;
        self.look_up(&CatalogRead::default(), || self.known_target(topic, partition)).await
    }

    /// The same for one of a request's many partitions.
    ///
    /// # Errors
    /// As [`Service::target_for`].
    pub async fn target_among(
        &self,
        read: &CatalogRead,
        operation: Operation,
        topic: &str,
        partition: u32,
    ) -> Result<Target, ServiceError> {
        self.access().permit(operation, Kind::Topic, topic)?;
        self.look_up(read, || self.known_target(topic, partition)).await
    }

    /// The same for an operator, whose right is one on the cluster.
    ///
    /// # Errors
    /// As [`Service::target_for`].
    pub async fn target_in_cluster(
        &self,
        operation: Operation,
        topic: &str,
        partition: u32,
    ) -> Result<Target, ServiceError> {
        self.access().permit_cluster(operation)?;
        self.look_up(&CatalogRead::default(), || self.known_target(topic, partition)).await
    }

    /// What `known` finds in this node's catalog, or else in the newest one.
    pub(super) async fn look_up<T>(
        &self,
        read: &CatalogRead,
        known: impl Fn() -> Result<T, Cause>,
    ) -> Result<T, ServiceError> {
        match known() {
            Err(Cause::UnknownTopic(_) | Cause::UnknownPartition { .. }) => {
                let fresh = Box::pin(self.read_catalog_once(read)).await;
                // This node may have learnt of it meanwhile, even without a majority.
                Ok(known().map_err(|unknown| fresh.err().unwrap_or(unknown))?)
            }
            found => Ok(found?),
        }
    }

    async fn read_catalog_once(&self, read: &CatalogRead) -> Result<(), Cause> {
        match read.has_succeeded.get().copied() {
            Some(true) => Ok(()),
            Some(false) => Err(self.no_leader("the cluster metadata".into(), GroupId::CATALOG)),
            None => {
                let fresh = self.newest_catalog().await;
                let _ = read.has_succeeded.set(fresh.is_ok());
                fresh.map(drop)
            }
        }
    }

    fn known_target(&self, topic: &str, partition: u32) -> Result<Target, Cause> {
        let catalog = self.router().catalog();
        let Some(found) = catalog.topic(topic) else {
            if TopicKind::of(topic) != TopicKind::Records {
                return Err(Cause::Invalid(format!("{topic} is an internal topic, which the cluster manages itself")));
            }
            validate_topic_name(topic).map_err(|error| Cause::Invalid(error.to_string()))?;
            return Err(Cause::UnknownTopic(topic.to_owned()));
        };
        let unknown =
            || Cause::UnknownPartition { topic: topic.to_owned(), partition, partitions: found.groups.len() as u32 };
        let group = found.groups.get(partition as usize).ok_or_else(unknown)?;
        let entry = catalog.partition(*group).ok_or_else(unknown)?;
        Ok(Target {
            topic: found.clone(),
            partition: entry.clone(),
            is_compacted: catalog.cleanup(found.id).compacts,
            is_copy: catalog.mirror_stage(found.id) == Some(MirrorStage::Copying) || catalog.has_moved(found.id),
            timestamp_limits: TimestampLimits::of(&catalog, found, self.clock()),
            rules: catalog.rules(found, partition),
        })
    }
}
