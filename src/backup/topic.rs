//! Finds one topic in the backups, and verifies its logs, for `balsa restore --topic`.
//!
//! Each partition ends where it would in a full restore. `topic_reader` then reads its records.

use super::archived_topic::ArchivedLog;
use super::list::{backups_in, check_store, Backup};
use super::restore::{add_state, catalog_of, floor_among, log_of, of_one_cluster, remnant_of, Choice};
use crate::recovery::SurvivingData;
use balsa_common::ids::{LogIndex, Offset, ProducerId, TimestampMs};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::{Copier, RecoveryError, StoredLog};
use balsa_state::access::Access;
use balsa_state::catalog::{CatalogPartition, KeptSettings, Topic, TopicKind};
use balsa_state::consumers::{ConsumerGroup, Phase};
use balsa_state::loss::{Absent, Ending};
use balsa_state::partition::{Abort, Guards, PartitionView};
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::segments::SegmentSource;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Backups that are searched for an earlier topic of the same name.
const EARLIER_BACKUPS_MAX: usize = 50;

type ConsumerGroups = BTreeMap<Arc<str>, Arc<ConsumerGroup>>;

/// A topic whose files are intact as far as they will be read.
pub struct BackedUpTopic {
    pub backup: Backup,
    /// The newest backup with an earlier topic of the same name.
    pub namesake: Option<Backup>,
    pub topic: Arc<Topic>,
    pub kept_settings: Arc<KeptSettings>,
    /// The names of all topics in the backup.
    pub topic_names: Vec<String>,
    /// The first line of the data-loss report.
    pub head: String,
    pub absent: Vec<Absent>,
    /// Those with a committed offset in the topic; `None` if the backup's committed offsets cannot be read.
    pub consumer_groups: Option<ConsumerGroups>,
    /// Users and permissions at the time; an archive has none.
    pub access: Arc<Access>,
    /// By number.
    pub partitions: Vec<BackedUpPartition>,
}

pub struct BackedUpPartition {
    pub ending: Ending,
    /// As of its last record.
    pub guards: Guards,
    pub(super) stored: StoredLog,
    /// In place of the files.
    pub(super) archived: Option<ArchivedLog>,
    /// The entry before the files, and the last one that is restored.
    pub(super) entries: (LogIndex, LogIndex),
    /// The state at the end; `None` if damage has left nothing.
    pub(super) view: Option<PartitionView>,
    /// The transactions that are open at the end, and have not committed.
    pub(super) interrupted: Vec<Abort>,
    /// What a reader adds to [`Copier::bytes`].
    pub bytes: u64,
}

impl BackedUpTopic {
    /// Uses the backup that `choice` names, or else the newest one by its time that has the topic.
    ///
    /// # Errors
    /// If there is none, and as [`remnant_of`]. Without `force` also if one of the topic's files is damaged.
    pub async fn open(copier: &Copier, folder: &Path, name: &str, choice: &Choice) -> Result<Self, RecoveryError> {
        let disk = &*copier.disk;
        let backups = of_one_cluster(backups_in(disk, folder).await?, folder, choice)?;
        let newest = floor_among(&backups, choice)?;
        let oldest = if choice.backup.is_some() { newest } else { 0 };
        let Some((backup, topic)) = newest_with(disk, &backups[oldest..=newest], name, None).await? else {
            let which = match (&choice.backup, choice.at) {
                (Some(_), _) => "that backup has no",
                (None, Some(_)) => "no backup before that time has a",
                (None, None) => "no backup has a",
            };
            return Err(RecoveryError::NotFound(format!("{which} topic {name:?}")));
        };
        // A backup copies the cluster metadata just before its time, so one more may have the earlier topic.
        let end = (backups.partition_point(|it| it.time < topic.created) + 1).min(newest);
        let earlier = &backups[end.saturating_sub(EARLIER_BACKUPS_MAX)..end];
        let namesake = newest_with(disk, earlier, name, Some(&topic)).await.ok().flatten().map(|(backup, _)| backup);

        let (cluster, floor) = (backup.cluster.clone(), Some(backup.time.0.to_string()));
        let choice = Choice { cluster, backup: floor, topic: Some(name.to_owned()), ..choice.clone() };
        let mut data = remnant_of(copier, folder, &choice).await?;
        // With the partitions that were added by the time.
        let topic = data.catalog.topic_by_id(topic.id).cloned().unwrap_or(topic);
        let mut partitions = Vec::new();
        for partition in data.catalog.partitions_of(&topic) {
            partitions.push(BackedUpPartition::verify(copier, &data, partition).await?);
        }
        if partitions.iter().filter_map(|it| it.view.as_ref()).any(|view| view.barrier().is_some()) {
            let committing = committing(disk, &data).await?;
            partitions.iter_mut().for_each(|partition| partition.interrupt_all_but(&committing));
        }
        let kept_settings = data.catalog.kept_settings(topic.id).cloned().unwrap_or_default();
        let topic_names = data.catalog.topics().map(|topic| topic.name.to_string()).collect();
        let consumer_groups = consumer_groups(disk, &backup, &topic, &mut data).await.ok();
        check_store(disk, folder)?;
        let access = data.catalog.access().clone();
        let SurvivingData { head, absent, .. } = data;
        Ok(BackedUpTopic {
            backup,
            namesake,
            topic,
            kept_settings,
            topic_names,
            head,
            absent,
            consumer_groups,
            access,
            partitions,
        })
    }

    /// The log of `:schemas` as a full restore to the same point would have it, if there is one.
    ///
    /// # Errors
    /// If one of its files is damaged or cannot be read.
    pub async fn open_schemas(
        &self,
        copier: &Copier,
        folder: &Path,
        at: Option<TimestampMs>,
    ) -> Result<Option<BackedUpPartition>, RecoveryError> {
        let (cluster, backup) = (self.backup.cluster.clone(), Some(self.backup.time.0.to_string()));
        let topic = Some(TopicKind::Schemas.name().to_owned());
        let data = remnant_of(copier, folder, &Choice { cluster, backup, at, topic, ..Choice::default() }).await?;
        let partition = data.catalog.internal_group(TopicKind::Schemas).and_then(|group| data.catalog.partition(group));
        let Some(partition) = partition else { return Ok(None) };
        BackedUpPartition::verify(copier, &data, partition).await.map(Some)
    }

    /// Two restores with the same fingerprint read the same records.
    #[must_use]
    pub fn fingerprint(&self) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.backup.cluster.as_bytes()).update(&self.topic.id.0);
        for it in &self.partitions {
            let (start, tail) = it.view.as_ref().map_or((0, 0), |view| (view.start.0, view.tail.0));
            let (before, last) = it.entries;
            let numbers = [it.stored.group.0, before.0, last.0, start, tail, it.interrupted.len() as u64];
            hasher.update(&numbers.map(u64::to_le_bytes).concat());
        }
        hasher.finalize()
    }
}

impl BackedUpPartition {
    pub(super) fn empty(ending: Ending) -> BackedUpPartition {
        let (guards, stored, archived, entries, view, interrupted, bytes) = Default::default();
        BackedUpPartition { ending, guards, stored, archived, entries, view, interrupted, bytes }
    }

    /// The cluster that a mirror or restore was still copying this partition from.
    #[must_use]
    pub fn unfinished_copy_of(&self) -> Option<&str> {
        Some(&self.view.as_ref()?.mirror.as_ref().filter(|it| it.is_read_only())?.source.cluster)
    }

    /// The log start offset.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.view.as_ref().map_or(Offset::ZERO, |view| view.start)
    }

    async fn verify(copier: &Copier, data: &SurvivingData, of: &CatalogPartition) -> Result<Self, RecoveryError> {
        let ending = Ending { damage: data.damage.get(&of.group).cloned(), ..Ending::of_nothing(of) };
        let (stored, interrupted) = (data.logs.get(&of.group).cloned().unwrap_or_default(), Vec::new());
        let Some((first, _)) = stored.files.first() else {
            return Ok(BackedUpPartition { stored, ..BackedUpPartition::empty(ending) });
        };
        let (begins, before) = (SegmentSource::open(&*copier.disk, first, stored.group).await?.base, copier.bytes());
        let log = copier.of_stored((of.group, Vec::new()), &stored).await?;
        let (tail, time) = (log.at().tail, Some(log.at().timestamp));
        let lacking = log.lacking();
        let view = log.machine().view().partition();
        // A new topic gets no queues at all.
        let queues = view.iter().flat_map(PartitionView::all_queues).map(|(group, _)| group).chain(&stored.queues);
        let absent_queues = Vec::from_iter(BTreeSet::from_iter(queues.cloned()));
        Ok(BackedUpPartition {
            ending: Ending { tail, agreed: tail, time, lacking, is_cut: log.is_cut(), absent_queues, ..ending },
            guards: guards_of(log.machine()),
            stored,
            archived: None,
            entries: (begins.index, log.at().index),
            view,
            interrupted,
            bytes: copier.bytes() - before + log.compaction().map_or(0, |compaction| compaction.bytes()),
        })
    }

    pub(super) fn interrupt_all_but(&mut self, committing: &BTreeSet<(ProducerId, u64)>) {
        let Some(transactions) = self.view.as_ref().and_then(|view| view.transactions.as_ref()) else { return };
        for (&producer, open) in transactions.open.iter() {
            let first = open.first.filter(|_| !committing.contains(&(producer, open.number)));
            self.interrupted.extend(first.map(|first| Abort { producer, first, marker: Offset(u64::MAX) }));
        }
    }
}

pub(super) fn guards_of(machine: &Machine) -> Guards {
    match machine {
        Machine::Partition(partition) => partition.guards(),
        _ => Guards::default(),
    }
}

/// The producer and number of each transaction that has committed, but may still lack markers.
async fn committing(disk: &dyn Disk, data: &SurvivingData) -> Result<BTreeSet<(ProducerId, u64)>, RecoveryError> {
    let coordinator = data.catalog.partitions().find(|partition| partition.kind() == TopicKind::Consumers);
    let Some(coordinator) = coordinator else { return Ok(BTreeSet::new()) };
    let view = data.state_of(disk, coordinator).await?.1.view();
    let active = view.consumers().into_iter().flat_map(|consumers| consumers.transactions.active());
    let committed = active.filter(|(_, it)| matches!(it.phase, Phase::Ending { commit: Some(_) }));
    Ok(committed.map(|(_, it)| (it.producer, it.number)).collect())
}

async fn consumer_groups(
    disk: &dyn Disk,
    backup: &Backup,
    topic: &Topic,
    data: &mut SurvivingData,
) -> Result<ConsumerGroups, RecoveryError> {
    let coordinator = data.catalog.internal_group(TopicKind::Consumers).and_then(|it| data.catalog.partition(it));
    let Some(coordinator) = coordinator.cloned() else { return Ok(BTreeMap::new()) };
    if !data.states.contains_key(&coordinator.group) {
        add_state(disk, backup, log_of(backup, &backup.list(disk).await?, coordinator.group)?, data).await?;
    }
    let (view, numbers) = (data.state_of(disk, &coordinator).await?.1.view(), 0..topic.groups.len() as u32);
    let groups = view.consumers().into_iter().flat_map(|consumers| consumers.groups());
    let readers = groups.filter(|(_, group)| numbers.clone().any(|it| group.committed_offset(topic.id, it).is_some()));
    Ok(readers.map(|(name, group)| (name.clone(), group.clone())).collect())
}

async fn newest_with(
    disk: &dyn Disk,
    backups: &[Backup],
    name: &str,
    except: Option<&Arc<Topic>>,
) -> Result<Option<(Backup, Arc<Topic>)>, RecoveryError> {
    for backup in backups.iter().rev() {
        let list = backup.list(disk).await?;
        if list.logs.iter().any(|log| log.name.split('/').next() == Some(name)) {
            let (catalog, _) = catalog_of(disk, backup, &list).await?;
            if let Some(topic) = catalog.topic(name).filter(|topic| except.is_none_or(|other| other.id != topic.id)) {
                return Ok(Some((backup.clone(), topic.clone())));
            }
        }
    }
    Ok(None)
}
