//! Creates share groups, and resets or deletes their queues. `subscribers` handles their members.
//!
//! The queues are stored in partitions, so a change to several is not atomic, but it can be repeated. They also outlast a loss
//! of `:consumers`, so a deletion looks for them even if the group is unknown.

use super::shard::Here;
use super::{check_name, ConsumerGroups, GroupError, PartitionOffset, CONSUMERS};
use crate::service::queues::QueueStatus;
use crate::service::{Cause, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_common::results::Rejection;
use balsa_group::driver::Leadership;
use balsa_state::catalog::TopicKind;
use balsa_state::consumers::{Consumers, ConsumersCommand};
use futures::future::join_all;
use std::sync::Arc;

/// How many queues one request changes concurrently.
const CHANGES_AT_ONCE: usize = 64;

impl ConsumerGroups<'_> {
    /// Creates a share group unless it exists, from any node. A node with a replica of `:consumers` writes nothing for a
    /// name that is in use.
    ///
    /// # Errors
    /// `Invalid` if a consumer group has the name.
    pub async fn register_share_group(self, name: &Arc<str>) -> Result<(), ServiceError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let taken = || {
            Cause::Invalid(format!(
                "{name} is a consumer group; choose another name for the share group, or run `balsa consumers delete`"
            ))
        };
        let raft_group = self.service.ensure_internal(TopicKind::Consumers, CONSUMERS).await?.group;
        match self.confirmed_consumers().await {
            Some(consumers) if consumers.is_share_group(name) => return Ok(()),
            Some(consumers) if consumers.is_consumer_group(name) => return Err(taken().into()),
            _ => {}
        }
        let create = ConsumersCommand::Share { group: name.clone(), change: None }.change();
        match self.service.replicate(CONSUMERS, raft_group, create).await {
            Err(Cause::Rejected { rejection: Rejection::Exists, .. }) => Err(taken().into()),
            outcome => Ok(outcome.map(drop)?),
        }
    }

    /// The local replica's state, once it has all that is committed. An older state could show a deleted group.
    pub(super) async fn confirmed_consumers(self) -> Option<Arc<Consumers>> {
        let group = self.router.catalog().internal_group(TopicKind::Consumers)?;
        let term = self.service.leader_of(group)?.term;
        self.state.consumer_groups.newest(Leadership { group, term }).await.ok().flatten()
    }

    /// As [`ConsumerGroups::set_offsets`]. With `is_share`, a group of the other type is refused, and an unknown one
    /// gets this type.
    ///
    /// # Errors
    /// `NotEmpty` if it has members, and `Invalid` for the other type.
    pub async fn set_offsets_of_type(
        self,
        name: &str,
        is_share: Option<bool>,
        offsets: Vec<PartitionOffset>,
    ) -> Result<(), GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let known = Box::pin(self.is_share_group(name)).await?;
        if known.zip(is_share).is_some_and(|(known, wanted)| known != wanted) {
            let kind = if known == Some(true) { "share" } else { "consumer" };
            let what = format!("{name} is a {kind} group; choose another name, or run `balsa consumers delete`");
            return Err(ServiceError::from(Cause::Invalid(what)).into());
        }
        if known.or(is_share) == Some(true) {
            let outcomes = Box::pin(self.set_start_offsets(name, offsets)).await?;
            return Ok(outcomes.into_iter().collect::<Result<(), ServiceError>>()?);
        }
        match self.commit_offsets(name, None, offsets).await {
            Err(GroupError::UnknownMember) => Err(GroupError::NotEmpty),
            committed => committed.map(drop),
        }
    }

    /// `None` for an unused name. After a restore or a recovery, a share group may be left with nothing but its queues.
    async fn is_share_group(self, name: &str) -> Result<Option<bool>, GroupError> {
        let state = self.load_consumer_groups().await?.state;
        if state.is_share_group(name) || state.is_consumer_group(name) {
            return Ok(Some(state.is_share_group(name)));
        }
        Ok(self.service.queues().has_queues(name).await.then_some(true))
    }

    /// Restarts queues at these offsets, and creates the share group if necessary. Returns the outcome for each offset.
    ///
    /// # Errors
    /// `NotFound` for a consumer group, and `NotEmpty` while it has members or locked records. If a partition is
    /// unavailable, others may have been changed.
    pub async fn set_start_offsets(
        self,
        name: &str,
        offsets: Vec<PartitionOffset>,
    ) -> Result<Vec<Result<(), ServiceError>>, GroupError> {
        self.service.access().permit(Operation::Read, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        // Unlike a deletion, this must work while other partitions are unavailable.
        let queues = Box::pin(self.service.of_node().queues().queue_statuses(name)).await.unwrap_or_default();
        self.require_idle(&here, name, &queues).await?;
        if !here.state.is_share_group(name) {
            self.agree_and_apply(&here, ConsumersCommand::Share { group: name.into(), change: None }).await?;
        }
        let (group, mut outcomes) = (Arc::<str>::from(name), Vec::new());
        let has_safe_defaults = self.service.queues().has_safe_defaults(name).await;
        for offsets in offsets.chunks(CHANGES_AT_ONCE) {
            let changes =
                Vec::from_iter(offsets.iter().map(|offset| self.set_start_offset(&group, offset, has_safe_defaults)));
            for outcome in join_all(changes).await {
                outcomes.push(match outcome {
                    Err(GroupError::Service(error)) if is_permanent(&error) => Err(error),
                    Err(error) => return Err(error),
                    Ok(()) => Ok(()),
                });
            }
        }
        Ok(outcomes)
    }

    async fn set_start_offset(
        self,
        group: &Arc<str>,
        start: &PartitionOffset,
        has_safe_defaults: bool,
    ) -> Result<(), GroupError> {
        let target = self.service.target_for(Operation::Read, &start.topic, start.partition).await?;
        let Some(offset) = start.offset else {
            return Err(ServiceError::from(Cause::Invalid("a start offset must not be negative".into())).into());
        };
        self.service.queues().reset_queue(group, &target, offset, has_safe_defaults).await.map_err(locked_as_not_empty)
    }

    /// Deletes a share group's queues in these topics. Returns for each topic whether it had any, or that it is forbidden.
    ///
    /// # Errors
    /// As [`ConsumerGroups::set_start_offsets`], and `NotFound` if there is no such group.
    pub async fn delete_start_offsets(
        self,
        name: &str,
        topics: &[String],
    ) -> Result<Vec<Result<bool, ServiceError>>, GroupError> {
        self.service.access().permit(Operation::Delete, Kind::Group, name)?;
        check_name(name)?;
        let here = self.load_consumer_groups().await?;
        let queues = self.idle_queues(&here, name).await?;
        if queues.is_empty() && !here.state.is_share_group(name) {
            return Err(GroupError::NotFound);
        }
        let mut outcomes = Vec::new();
        for topic in topics {
            let allowed = self.service.access().permit(Operation::Read, Kind::Topic, topic);
            let wanted = Vec::from_iter(queues.iter().filter(|it| allowed.is_ok() && *it.topic == **topic).cloned());
            self.delete_queues(name, &wanted).await?;
            outcomes.push(allowed.map(|()| !wanted.is_empty()));
        }
        Ok(outcomes)
    }

    /// Returns whether the group had any. As in Kafka, this needs no permission on their topics.
    pub(super) async fn delete_all_queues(self, here: &Here, name: &str) -> Result<bool, GroupError> {
        let queues = self.idle_queues(here, name).await?;
        self.delete_queues(name, &queues).await?;
        Ok(!queues.is_empty())
    }

    async fn delete_queues(self, name: &str, queues: &[QueueStatus]) -> Result<(), GroupError> {
        let group = Arc::<str>::from(name);
        for queues in queues.chunks(CHANGES_AT_ONCE) {
            let deletions = Vec::from_iter(queues.iter().map(|queue| self.delete_queue(&group, queue)));
            join_all(deletions).await.into_iter().collect::<Result<(), GroupError>>()?;
        }
        Ok(())
    }

    async fn delete_queue(self, group: &Arc<str>, queue: &QueueStatus) -> Result<(), GroupError> {
        let target = self.service.of_node().target_for(Operation::Read, &queue.topic, queue.partition).await?;
        self.service.queues().delete_queue(group, &target).await.map_err(locked_as_not_empty)
    }

    /// The queues of a share group that has neither members nor locked records.
    async fn idle_queues(self, here: &Here, name: &str) -> Result<Vec<QueueStatus>, GroupError> {
        let queues = match Box::pin(self.service.queues().all_queue_statuses(name)).await {
            // An unknown group is not found, even while some partition is unavailable.
            Err(_) if !here.state.is_share_group(name) => Vec::new(),
            queues => queues?,
        };
        self.require_idle(here, name, &queues).await?;
        Ok(queues)
    }

    async fn require_idle(self, here: &Here, name: &str, queues: &[QueueStatus]) -> Result<(), GroupError> {
        // Partitions do not check who coordinates, so a deposed coordinator must not act on its old state.
        let has_members = self.newest_consumers(here).await?.group(name).is_some_and(|it| it.share_members() > 0);
        self.refuse_consumer_group(here, name)?;
        match has_members || queues.iter().any(|queue| queue.progress.counts.locked > 0) {
            true => Err(GroupError::NotEmpty),
            false => Ok(()),
        }
    }

    /// Also refuses a classic group whose first generation is not stored yet.
    pub(super) fn refuse_consumer_group(self, here: &Here, name: &str) -> Result<(), GroupError> {
        self.in_shard(here, |shard, consumers| {
            match consumers.is_consumer_group(name) || (shard.has_members(name) && !consumers.is_share_group(name)) {
                true => Err(GroupError::NotFound),
                false => Ok(()),
            }
        })?
    }
}

fn locked_as_not_empty(error: ServiceError) -> GroupError {
    match error.cause {
        Cause::Rejected { rejection: Rejection::Conflict { .. }, .. } => GroupError::NotEmpty,
        _ => error.into(),
    }
}

/// Clients retry only the errors of a whole request, so only these are reported for single partitions.
fn is_permanent(error: &ServiceError) -> bool {
    use Cause::{Invalid, Rejected, UnknownPartition, UnknownTopic};
    error.is_denial() || matches!(error.cause, Invalid(_) | UnknownTopic(_) | UnknownPartition { .. } | Rejected { .. })
}
