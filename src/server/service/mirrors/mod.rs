//! The target's side of a mirror: topics and committed offsets here, records in `partitions`, their lag in `progress`,
//! and what protects them in `guards`.
//!
//! [`Mirrors`] owns the progress that leaders have not stored, and proposes to partitions and `:consumers`. It calls these
//! capabilities: `access`, `appends`, `consumer_groups`, `queues`, `reads`, `topics`.

mod guards;
mod notes;
mod partitions;
mod progress;

pub use partitions::{CopiedBatch, CopiedPartition};
pub use progress::MirrorFigures;
pub(super) use progress::MirrorsState;

use super::consumers::{check_name, GroupError};
use super::error::at_most;
use super::{Cause, Service, ServiceError, Target};
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_client::NewTopic;
use balsa_common::ids::TopicId;
use balsa_common::limits::{COMMAND_BYTES_MAX, OFFSET_METADATA_CHARS_MAX};
use balsa_common::results::{MirrorRejection, Rejection};
use balsa_state::catalog::{
    Catalog, ConfigureTopic, MirrorStage, Topic, TopicKind, TopicSettings, MIRROR_SETTING, OWN_SETTINGS,
    REPLICATION_DEFAULT,
};
use balsa_state::consumers::{ConsumersCommand, OffsetCommit};
use balsa_state::proposal::Proposal;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub struct Mirrors<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a MirrorsState,
}

/// What a mirrored topic should be like.
pub struct WantedTopic {
    pub name: String,
    /// `None` creates it.
    pub id: Option<TopicId>,
    pub partitions: u32,
    pub replication: Option<u32>,
    pub stage: MirrorStage,
    /// Once it is promoted, nothing may take its offsets for those of its source.
    pub is_renumbered: bool,
    pub settings: Vec<(String, Option<String>)>,
}

impl Service {
    #[must_use]
    pub fn mirrors(&self) -> Mirrors<'_> {
        Mirrors { service: self, router: self.router(), state: &self.shared.mirrors }
    }
}

impl Target {
    pub(super) fn check_not_a_copy(&self) -> Result<(), Cause> {
        match self.is_copy {
            true => Err(Cause::Rejected { what: self.to_string(), rejection: MirrorRejection::ReadOnly.into() }),
            false => Ok(()),
        }
    }
}

impl Mirrors<'_> {
    /// The topics that the caller may describe.
    ///
    /// # Errors
    /// Without a majority.
    pub async fn topics(self) -> Result<Vec<(Arc<Topic>, Option<MirrorStage>)>, ServiceError> {
        let (catalog, access) = (self.service.newest_catalog().await?, self.service.access());
        let visible = catalog.topics().filter(|topic| access.may(Operation::Describe, Kind::Topic, &topic.name));
        Ok(visible.map(|topic| (topic.clone(), catalog.mirror_stage(topic.id))).collect())
    }

    /// Waits until this node has all that the cluster metadata has committed.
    ///
    /// # Errors
    /// Without a majority.
    pub async fn confirm_catalog(self) -> Result<(), ServiceError> {
        Ok(self.service.newest_catalog().await.map(drop)?)
    }

    /// Whether a topic got its first offsets from a mirror or a restore.
    #[must_use]
    pub fn is_copy(self, topic: &str) -> bool {
        let catalog = self.router.catalog();
        catalog.topic(topic).is_some_and(|topic| catalog.mirror_stage(topic.id).is_some())
    }

    /// Changes when this cluster, its schemas or its committed offsets are restored, recovered or deleted.
    #[must_use]
    pub fn history(self) -> u64 {
        let (catalog, kinds) = (self.router.catalog(), [TopicKind::Schemas, TopicKind::Consumers]);
        let groups = kinds.into_iter().filter_map(|kind| catalog.internal_group(kind));
        groups.fold(u64::from(self.service.reads().restore_mark()) << 32, |sum, group| sum.wrapping_add(group.0))
    }

    /// Creates or changes a mirrored topic.
    ///
    /// # Errors
    /// If it has reached a later stage or was created again, or as for other changes of topics.
    pub async fn set_topic(self, wanted: WantedTopic) -> Result<Arc<Topic>, ServiceError> {
        let WantedTopic { name, id, partitions, replication, stage, is_renumbered, settings } = wanted;
        self.permit(&name)?;
        let (catalog, topics) = (self.service.newest_catalog().await?, self.service.topics().for_mirror());
        let mut configure = ConfigureTopic { name: name.as_str().into(), ..ConfigureTopic::default() };
        let present = id.map(|id| topic_with(&catalog, &name, id)).transpose()?;
        let replicas = present.map(|topic| topic.replication).or(replication).unwrap_or(REPLICATION_DEFAULT);
        topics.add_settings(&mut configure, &settings, replicas).await?;
        // A source lists these only while they are set.
        let kept = topics.kept_settings(&name);
        for (own, _) in OWN_SETTINGS.iter().filter(|(own, _)| !settings.is_empty() && kept.contains_key(*own)) {
            configure.kept.entry((*own).into()).or_insert(None);
        }
        match id.and_then(|id| catalog.mirror_stage(id)) {
            Some(reached) if reached > stage => return Err(refused(&name, MirrorRejection::Promoted)),
            _ if is_renumbered && stage == MirrorStage::Promoted => {
                drop(configure.kept.insert(MIRROR_SETTING.into(), None))
            }
            // Writing it again could undo a concurrent promotion.
            Some(reached) if reached == stage => {}
            _ => drop(configure.kept.insert(MIRROR_SETTING.into(), Some(stage.name().into()))),
        }
        if let Some(present) = present {
            topics.configure_topic(configure).await?;
            if partitions as usize > present.groups.len() {
                topics.alter_topic(&name, Some(partitions), None).await?;
            }
        } else {
            let new = NewTopic {
                partitions: Some(partitions),
                replication,
                batch_bytes_max: configure.batch_bytes_max,
                ..NewTopic::default()
            };
            topics
                .create_configured_topic(&name, &new, TopicSettings::default().with(configure.change), configure.kept)
                .await?;
        }
        Ok(self.router.catalog().topic(&name).cloned().ok_or(Cause::UnknownTopic(name))?)
    }

    /// Stores a group's offsets from the source, except in promoted topics. Returns how many stay because a consumer
    /// committed them here.
    ///
    /// # Errors
    /// If the name belongs to a share group, or as for an offset commit.
    pub async fn copy_offsets(self, group: &str, is_final: bool, all: Vec<OffsetCommit>) -> Result<u64, ServiceError> {
        self.service.access().permit(Operation::Read, Kind::Group, group)?;
        check_name(group)?;
        let (what, mut offsets) = (format!("consumer group {group:?}"), Vec::new());
        let raft_group = self.service.ensure_internal(TopicKind::Consumers, "the consumer offsets log").await?.group;
        let (catalog, stage) = (
            self.service.newest_catalog().await?,
            if is_final { MirrorStage::Promoting } else { MirrorStage::Copying },
        );
        for offset in all {
            let Some(topic) = catalog.topic_by_id(offset.topic) else { continue };
            self.permit(&topic.name)?;
            let chars = offset.text.encode_utf16().count();
            at_most("the metadata of a committed offset in characters", chars, OFFSET_METADATA_CHARS_MAX)?;
            if catalog.mirror_stage(topic.id) == Some(stage) && (offset.partition as usize) < topic.groups.len() {
                offsets.push(offset);
            }
        }
        if offsets.is_empty() {
            return Ok(0);
        }
        let command = ConsumersCommand::CopyOffsets { group: group.into(), is_final, offsets }.encode();
        at_most("the size of the offsets in bytes", command.len(), COMMAND_BYTES_MAX)?;
        match self.service.replicate(&what, raft_group, Proposal { command, read: |own, _, _| Some(own) }).await {
            Err(Cause::Rejected { rejection: Rejection::Exists, .. }) => Err(GroupError::NotFound.into()),
            agreed => Ok(agreed?.reply),
        }
    }

    /// The same for a share group's start offsets. A queue with locked records stays.
    ///
    /// # Errors
    /// If the name belongs to a consumer group, or a partition is unavailable.
    pub async fn copy_queues(self, group: &str, is_final: bool, all: Vec<OffsetCommit>) -> Result<u64, ServiceError> {
        let (group, mut changes) = (&Arc::<str>::from(group), Vec::new());
        self.service.consumer_groups().register_share_group(group).await?;
        let has_safe_defaults = self.service.queues().has_safe_defaults(group).await;
        let (catalog, stage) = (
            self.service.newest_catalog().await?,
            if is_final { MirrorStage::Promoting } else { MirrorStage::Copying },
        );
        for OffsetCommit { topic, partition, offset, .. } in all {
            let Some(topic) = catalog.topic_by_id(topic).filter(|it| catalog.mirror_stage(it.id) == Some(stage)) else {
                continue;
            };
            self.permit(&topic.name)?;
            let target = self.target(&topic.name, topic.id, partition).await?;
            changes.push(
                async move { self.service.queues().follow_queue(group, &target, offset, has_safe_defaults).await },
            );
        }
        Ok(futures::future::try_join_all(changes).await?.into_iter().map(|has_moved| u64::from(!has_moved)).sum())
    }

    /// A mirror appends, trims, and makes a topic read-only.
    ///
    /// # Errors
    /// If the caller may not do all of that.
    pub fn permit(self, topic: &str) -> Result<(), ServiceError> {
        let needed = [Operation::Write, Operation::Delete, Operation::Alter];
        needed.into_iter().try_for_each(|operation| self.service.access().permit(operation, Kind::Topic, topic))
    }
}

fn topic_with<'a>(catalog: &'a Catalog, name: &str, id: TopicId) -> Result<&'a Arc<Topic>, Cause> {
    let deleted = || Cause::Invalid(format!("the copy of topic {name:?} was deleted"));
    catalog.topic(name).filter(|topic| topic.id == id).ok_or_else(deleted)
}

fn refused(what: &str, why: MirrorRejection) -> ServiceError {
    Cause::Rejected { what: what.into(), rejection: why.into() }.into()
}
