//! The fences of a whole topic.
//!
//! A partition that was added to a topic takes each fence from the first partition, before it first uses that name.
//!
//! Copying them when the partition is added would leave it open meanwhile, and for good after a crash.

use super::Appends;
use crate::service::{Cause, ServiceError, Target};
use balsa_access::Operation;
use balsa_common::ids::{GroupId, Offset};
use balsa_common::results::Rejection;
use balsa_state::catalog::inherits_fences;
use balsa_state::partition::{ConditionalCommand, Fence, PartitionCommand, LEVEL_OF_CONDITIONS};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Beyond that, this node forgets them all, and asks the partitions again.
const REMEMBERED_MAX: usize = 65_536;

/// The names that added partitions are known to have.
#[derive(Default)]
pub(super) struct InheritedFences(Mutex<BTreeSet<(GroupId, String)>>);

impl InheritedFences {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(GroupId, String)>> {
        self.0.lock()
    }
}

/// What must hold at an append's place in the log.
#[derive(Clone, Default)]
pub struct Conditions {
    pub expected_offset: Option<Offset>,
    pub fence: Option<Fence>,
    pub key: Option<super::KeyCondition>,
}

impl Appends<'_> {
    /// Each name with the highest token that one of the topic's partitions has seen.
    ///
    /// # Errors
    /// If a partition is unavailable.
    pub async fn list_fences(self, topic: &str) -> Result<BTreeMap<Arc<str>, u64>, ServiceError> {
        let mut all = BTreeMap::<Arc<str>, u64>::new();
        for number in self.partitions_now(Operation::Describe, topic).await? {
            let target = self.service.target_for(Operation::Describe, topic, number).await?;
            let listed =
                self.service.replicate(&target.to_string(), target.group(), PartitionCommand::list_fences()).await?;
            for Fence { name, token } in listed.reply {
                all.entry(name).and_modify(|highest| *highest = token.max(*highest)).or_insert(token);
            }
        }
        Ok(all)
    }

    /// Returns whether a partition had the fence. The first goes first, or another could take the fence from it again.
    ///
    /// # Errors
    /// If a partition is unavailable. Earlier ones may have lost the fence, so the call should be repeated.
    pub async fn remove_fence(self, topic: &str, name: &str) -> Result<bool, ServiceError> {
        let partitions = self.partitions_now(Operation::Alter, topic).await?;
        super::append::check_name("a fencing token's name", name)?;
        let removal = async {
            let mut was_there = false;
            for number in partitions {
                let target = self.service.target_for(Operation::Alter, topic, number).await?;
                let removed =
                    self.acknowledged(&target, PartitionCommand::RemoveFence { name: name.into() }.encode()).await;
                let removed = removed.map_err(|error| match was_there {
                    true => Cause::Unknown { what: target.to_string(), reason: error.to_string(), missing: Vec::new() }
                        .into(),
                    false => error,
                })?;
                was_there |= removed.receipt.offset > Offset::ZERO;
            }
            Ok::<_, ServiceError>(was_there)
        };
        self.service.access().audited(format!("remove fence {name:?} of topic {topic}"), removal).await
    }

    /// The topic's partitions, with all that were added before the call.
    ///
    /// # Errors
    /// If the caller lacks the permission, or the cluster metadata has no majority.
    pub async fn partitions_now(self, operation: Operation, topic: &str) -> Result<Range<u32>, ServiceError> {
        self.service.target_for(operation, topic, 0).await?;
        self.service.newest_catalog().await?;
        Ok(0..self.service.target_for(operation, topic, 0).await?.topic_partitions())
    }

    /// Adds a fence and the hashes of compressed keys, if there are any, to the command of a Kafka producer's batch.
    pub(super) async fn on_conditions(
        self,
        target: &Target,
        command: ConditionalCommand,
    ) -> Result<Bytes, ServiceError> {
        target.check_fence(command.fence.as_ref())?;
        if command.fence.is_none() && command.key_hashes.is_none() {
            return Ok(command.append);
        }
        if !self.router.catalog().supports(LEVEL_OF_CONDITIONS) {
            let why = format!("a fence needs feature level {LEVEL_OF_CONDITIONS} here; finish the upgrade");
            return Err(Cause::Invalid(why).into());
        }
        if let Some(fence) = &command.fence {
            self.inherit_fence(target, &fence.name).await?;
        }
        Ok(PartitionCommand::Conditional(command).encode())
    }

    /// Precedes every use of a fence.
    pub(super) async fn inherit_fence(self, target: &Target, name: &str) -> Result<(), ServiceError> {
        let catalog = self.router.catalog();
        let inherits =
            catalog.kept_settings(target.topic_id()).is_some_and(|it| inherits_fences(it, target.partition.number));
        if !inherits || self.state.inherited_fences.lock().contains(&(target.group(), name.to_owned())) {
            return Ok(());
        }
        Box::pin(self.take_fence_of_first(target, name)).await.map_err(|error| match error.cause {
            // The client's own request was not proposed.
            Cause::Unknown { .. } => Cause::Overloaded(format!("{target} cannot get the topic's fence yet")).into(),
            _ => error,
        })?;
        let mut inherited = self.state.inherited_fences.lock();
        if inherited.len() >= REMEMBERED_MAX {
            inherited.clear();
        }
        inherited.insert((target.group(), name.to_owned()));
        Ok(())
    }

    async fn take_fence_of_first(self, target: &Target, name: &str) -> Result<(), ServiceError> {
        super::append::check_name("a fencing token's name", name)?;
        if self.raise_to_at_least(target, name, 0).await? == 0 {
            let first = self.service.target_for(Operation::Write, &target.topic.name, 0).await?;
            let token = self.raise_to_at_least(&first, name, 0).await?;
            self.raise_to_at_least(target, name, token).await?;
        }
        Ok(())
    }

    /// Returns the highest token that the partition has afterwards.
    async fn raise_to_at_least(self, target: &Target, name: &str, token: u64) -> Result<u64, ServiceError> {
        match self.acknowledged(target, PartitionCommand::RaiseFence(Fence { name: name.into(), token }).encode()).await
        {
            Ok(_) => Ok(token),
            Err(ServiceError {
                cause: Cause::Rejected { rejection: Rejection::Fenced { highest, .. }, .. }, ..
            }) => Ok(highest),
            // A client must not take the first partition's leader for that of its own.
            Err(error) => Err(error.cause.into()),
        }
    }
}
