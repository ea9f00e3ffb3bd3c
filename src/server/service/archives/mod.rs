//! The archive as an operator sees it: enabling it in `setup`, its problems and metrics in `health`, and partitions here.
//!
//! [`Archives`] owns what the leaders' tasks report, and proposes to the catalog. It calls these capabilities: `access`,
//! `reads`.

mod health;
mod setup;

pub(super) use health::ArchivesState;
pub use health::{ArchiveFigures, UploadReport};

use super::{Cause, Service, ServiceError, Target};
use crate::router::Router;
use balsa_access::{Kind, Operation};
use balsa_archive::keys::Note;
use balsa_archive::{is_damage, Folder, Unlisted};
use balsa_common::ids::{LogIndex, Offset};
use balsa_state::catalog::{Tiering, Topic};
use balsa_state::partition::{Archive, PartitionView, Row};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub struct Archives<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a ArchivesState,
}

/// What a caller may see of the cluster's archive.
pub struct VisibleArchive {
    pub location: Option<Arc<str>>,
    pub delay_ms: u64,
    pub topics: Vec<(Arc<Topic>, Tiering)>,
}

/// Where a partition's records are stored.
pub struct Tiers {
    pub start: Offset,
    pub local_start: Offset,
    pub tail: Offset,
    pub local_bytes: u64,
    pub list: Option<Arc<Archive>>,
    pub report: UploadReport,
}

/// The unlisted objects of a partition that only an operator may delete.
#[derive(Default)]
pub struct Releasable {
    pub objects: u64,
    pub bytes: u64,
    /// The others may have records that exist nowhere else.
    pub trimmed_objects: u64,
    pub is_forked: bool,
}

pub struct VerifiedObject {
    pub key: String,
    pub row: Row,
    pub damage: Option<String>,
}

impl Service {
    #[must_use]
    pub fn archives(&self) -> Archives<'_> {
        Archives { service: self, router: self.router(), state: &self.shared.archives }
    }
}

impl Archives<'_> {
    #[must_use]
    pub fn is_enabled(self) -> bool {
        self.router.catalog().archive().is_some()
    }

    /// Names an upload of this process.
    #[must_use]
    pub fn next_nonce(self) -> u64 {
        self.router.buckets().next_nonce(|| u64::from_le_bytes(self.service.new_secret()))
    }

    /// Counts a partition's releasable objects. If they are as many as `confirmed`, it deletes them.
    ///
    /// # Errors
    /// As [`Archives::verify_after`], or if there are more.
    pub async fn release(self, target: &Target, confirmed: Option<u64>) -> Result<Releasable, ServiceError> {
        self.permit()?;
        if !self.router.may_be_archived(target.group()) {
            return Ok(Releasable::default());
        }
        let (group, folder) = (target.group(), Folder::of(&target.partition));
        let leader = self.router.leadership(group).ok_or_else(|| self.service.no_leader(target.to_string(), group))?;
        let failed = |error| Cause::of_read(target.to_string(), error);
        let census = self.router.census(leader, folder).await.map_err(failed)?;
        let objects = census.objects(|_, why| !matches!(why, Unlisted::Own | Unlisted::Trimmed));
        if let Some(confirmed) = confirmed {
            let delete = async {
                if objects.len() as u64 > confirmed {
                    return Err(Cause::Invalid(format!(
                        "{target} has more unlisted objects now; another cluster may use them"
                    )));
                }
                let (bucket, cluster) =
                    (self.router.bucket().map_err(failed)?, self.router.catalog().archive_clusters()[0]);
                bucket.delete_objects(folder, &objects).await.map_err(failed)?;
                bucket.delete(&[Note::Forked.key(&folder.prefix(cluster))]).await.map_err(failed)
            };
            self.service.access().audited(format!("delete the unlisted objects of {target}"), delete).await?;
            self.report(group, |it| (it.unreleased, it.is_forked) = (0, false));
        }
        Ok(Releasable {
            objects: objects.len() as u64,
            bytes: objects.iter().map(|it| it.bytes).sum(),
            trimmed_objects: objects.iter().filter(|it| it.is_page || it.last <= census.trimmed_through).count() as u64,
            is_forked: census.is_forked(),
        })
    }

    /// `None` if the cluster has no archive.
    ///
    /// # Errors
    /// Without a majority, unless a stale answer will do.
    pub async fn visible(self, stale: bool) -> Result<Option<VisibleArchive>, ServiceError> {
        let catalog = if stale { self.router.catalog() } else { self.service.newest_catalog().await? };
        let (Some(archive), access) = (catalog.archive(), self.service.access()) else { return Ok(None) };
        let is_visible = |topic: &&Arc<Topic>| {
            catalog.is_archived(topic.id) && access.may(Operation::Describe, Kind::Topic, &topic.name)
        };
        let topics =
            catalog.topics().filter(is_visible).map(|topic| (topic.clone(), catalog.tiering(topic.id))).collect();
        Ok(Some(VisibleArchive {
            location: access.may_describe_cluster().then(|| archive.location.clone()),
            delay_ms: archive.delay_ms(),
            topics,
        }))
    }

    /// # Errors
    /// If this node does not lead the partition, or no majority answers.
    pub async fn tiers(self, target: &Target) -> Result<Tiers, ServiceError> {
        self.service.access().permit_at(Operation::Describe, target)?;
        let (view, group) = (self.led_state(target).await?, target.group());
        let (start, local_start, tail) = (view.start, view.local_start(), view.tail);
        let local_bytes = self.router.driver().stored_bytes(group).await.unwrap_or_default();
        Ok(Tiers { start, local_start, tail, local_bytes, list: view.archive, report: self.report_of(group) })
    }

    /// The state of a partition, as a majority has it.
    ///
    /// # Errors
    /// As [`Archives::tiers`].
    pub async fn led_state(self, target: &Target) -> Result<PartitionView, ServiceError> {
        self.service.reads().agreed_tail(target).await?;
        let view = self.router.fresh_partition(target.group()).await;
        Ok(view.map_err(|source| Cause::Command { what: target.to_string(), source })?)
    }

    /// Verifies the object that follows an entry; `None` at the end of the archive.
    ///
    /// # Errors
    /// As [`Archives::tiers`], or if the store fails. Damage is not an error.
    pub async fn verify_after(self, target: &Target, after: LogIndex) -> Result<Option<VerifiedObject>, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let Some(list) = self.led_state(target).await?.archive else { return Ok(None) };
        let failed = |error| Cause::of_read(target.to_string(), error);
        let reader = self.router.archive_reader(target.group(), &list).map_err(failed)?;
        let Some((row, verified)) = reader.verify_after(after).await else { return Ok(None) };
        let damage = match verified {
            Ok(()) => None,
            Err(error) if !is_damage(&error) => return Err(failed(error).into()),
            // Retention may have deleted it meanwhile.
            Err(error) => (self.led_state(target).await?.start < row.to.offset).then(|| error.to_string()),
        };
        Ok(Some(VerifiedObject { key: reader.folder.key(&row), row, damage }))
    }
}
