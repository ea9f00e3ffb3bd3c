//! Finds topics in an archive without their cluster, and reads one as if it were in a backup. It only reads from the bucket.

use super::{BackedUpPartition, BackedUpTopic, Backup};
use balsa_archive::keys::{parse_id, Note};
use balsa_archive::{Bucket, Folder, Manifest};
use balsa_common::ids::{ClusterId, GroupId, LogIndex, Offset, TimestampMs, TopicId};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, TOPIC_PARTITIONS_MAX};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::RecoveryError;
use balsa_state::catalog::{Topic, TopicSettings, REPLICATION_DEFAULT};
use balsa_state::loss::Ending;
use balsa_state::partition::Row;
use balsa_storage::segments::{SegmentsError, StoredFrame};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

const BLOCKS_AT_ONCE: usize = 4;
const TRIES: usize = 8;

/// A topic's folder.
pub struct ArchivedTopic {
    pub cluster: ClusterId,
    pub id: TopicId,
    /// Without one in the bucket, its id is its name.
    pub manifest: Manifest,
    pub bytes: u64,
    /// Two clusters with the same id have written to it.
    pub is_forked: bool,
    /// A recovered cluster has continued it, and has all its objects.
    pub is_continued: bool,
    /// The first and last entry in each partition's objects.
    entries: BTreeMap<u32, (LogIndex, LogIndex)>,
}

/// The objects of one partition, oldest first.
pub(super) struct ArchivedLog {
    bucket: Arc<Bucket>,
    folder: Folder,
    rows: Vec<Row>,
}

async fn retried<T, F: Future<Output = Result<T, SegmentsError>>>(request: impl Fn() -> F) -> Result<T, RecoveryError> {
    let (mut tries, mut backoff) = (1..TRIES, balsa_common::backoff::Backoff::STORAGE);
    loop {
        match request().await {
            Err(SegmentsError::Unavailable { .. }) if tries.next().is_some() => backoff.wait().await,
            Err(SegmentsError::Unavailable { reason }) => {
                return Err(RecoveryError::Disk {
                    path: "the archive".into(),
                    action: "read",
                    source: std::io::Error::other(reason),
                })
            }
            result => return Ok(result?),
        }
    }
}

impl ArchivedTopic {
    /// Those of all clusters.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn all_in(bucket: &Bucket) -> Result<Vec<ArchivedTopic>, RecoveryError> {
        let (mut topics, mut token) = (BTreeMap::new(), None);
        loop {
            let listing = retried(|| bucket.list("archive/", token.clone())).await?;
            for (key, bytes) in &listing.objects {
                let mut parts = key.split('/').skip(1);
                let Some((cluster, id)) = parts.next().and_then(parse_id).zip(parts.next().and_then(parse_id)) else {
                    continue;
                };
                let topic = topics
                    .entry((id, cluster))
                    .or_insert_with(|| ArchivedTopic::unnamed(ClusterId(cluster), TopicId(id)));
                let number =
                    parts.next().and_then(|it| it.parse::<u32>().ok()).filter(|it| *it < TOPIC_PARTITIONS_MAX as u32);
                topic.manifest.partitions = topic.manifest.partitions.max(number.map_or(0, |it| it + 1));
                topic.bytes += bytes;
                let folder = Folder { topic: topic.id, partition: number.unwrap_or(0) };
                if let Some(object) = folder.parse(topic.cluster, key, *bytes).filter(|it| !it.is_page) {
                    let (first, last) = topic.entries.entry(folder.partition).or_insert((object.first, object.last));
                    (*first, *last) = (object.first.min(*first), object.last.max(*last));
                }
                topic.is_forked |= key.ends_with(&Note::Forked.key("/"));
            }
            token = listing.token;
            if token.is_none() {
                break;
            }
        }
        let mut continued = Vec::new();
        for topic in topics.values_mut() {
            let Some(manifest) = retried(|| bucket.manifest(topic.cluster, topic.id)).await? else { continue };
            let partitions = manifest.partitions.clamp(topic.manifest.partitions, TOPIC_PARTITIONS_MAX as u32);
            topic.manifest = Manifest { partitions, ..manifest };
            continued.extend(topic.clusters()[1..].iter().map(|former| (topic.id.0, former.0, topic.cluster.0)));
        }
        let sizes = BTreeMap::from_iter(topics.iter().map(|(key, topic)| (*key, topic.bytes)));
        for (id, former, cluster) in continued {
            let newer = topics[&(id, cluster)].entries.clone();
            let Some(older) = topics.get_mut(&(id, former)) else { continue };
            older.is_continued |=
                newer.iter().all(|(number, (first, _))| older.entries.get(number).is_none_or(|it| it.1 < *first));
            topics.entry((id, cluster)).and_modify(|it| it.bytes += sizes[&(id, former)]);
        }
        Ok(topics.into_values().collect())
    }

    fn unnamed(cluster: ClusterId, id: TopicId) -> ArchivedTopic {
        let (name, replication, batch_bytes_max) = (id.to_string(), REPLICATION_DEFAULT, BATCH_BYTES_DEFAULT as u32);
        let manifest = Manifest { name, partitions: 1, replication, batch_bytes_max, ..Manifest::default() };
        ArchivedTopic {
            cluster,
            id,
            manifest,
            bytes: 0,
            is_forked: false,
            is_continued: false,
            entries: BTreeMap::new(),
        }
    }

    fn clusters(&self) -> Vec<ClusterId> {
        let former = self.manifest.former_clusters.iter().filter_map(|it| parse_id(it)).map(ClusterId);
        std::iter::once(self.cluster).chain(former).collect()
    }

    /// Lost objects and second histories show as the `damage` of an ending. Only `checks_all` finds damage within older objects.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn open(&self, bucket: &Arc<Bucket>, checks_all: bool) -> Result<BackedUpTopic, RecoveryError> {
        let Manifest { replication, batch_bytes_max, retention_ms, retention_bytes, has_log_time, .. } = self.manifest;
        let (mut partitions, mut head) = (Vec::new(), String::new());
        for partition in 0..self.manifest.partitions {
            partitions
                .push(self.open_partition(bucket, Folder { topic: self.id, partition }, checks_all, &mut head).await?);
        }
        let topic = Topic {
            name: self.manifest.name.as_str().into(),
            id: self.id,
            replication,
            batch_bytes_max,
            created: TimestampMs(self.manifest.created_ms),
            groups: vec![GroupId::default(); partitions.len()].into(),
            settings: TopicSettings { retention_ms, retention_bytes, has_log_time },
        };
        let time = partitions.iter().filter_map(|it| it.ending.time).max().unwrap_or_default();
        let settings = self.manifest.settings.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into()));
        Ok(BackedUpTopic {
            backup: Backup { time, cluster: self.cluster.to_string(), path: bucket.location().into() },
            namesake: None,
            topic: topic.into(),
            kept_settings: Arc::new(settings.collect()),
            topic_names: Vec::new(),
            head: head +
                "The archive cannot tell what was written or trimmed after each partition's last upload. Transactions \
                   that were open then are left out, although they may have committed:",
            absent: Vec::new(),
            access: Arc::default(),
            consumer_groups: Some(BTreeMap::new()),
            partitions,
        })
    }

    async fn open_partition(
        &self,
        bucket: &Arc<Bucket>,
        folder: Folder,
        checks_all: bool,
        notes: &mut String,
    ) -> Result<BackedUpPartition, RecoveryError> {
        let clusters = self.clusters();
        let inventory = retried(|| bucket.inventory(folder, &clusters)).await?;
        let intact = || async {
            let mut intact = inventory.clone();
            bucket.leave_out_damaged(folder, &mut intact, checks_all).await.map(|damage| (intact, damage))
        };
        let (listed, (inventory, damaged_end)) = (&inventory.objects, retried(intact).await?);
        let is_forked = retried(|| bucket.has_two_histories(folder, &inventory.objects)).await?;
        let mut rows = retried(|| bucket.history(folder, &inventory)).await?;
        let mut partition =
            BackedUpPartition::empty(Ending::empty(self.manifest.name.as_str().into(), folder.partition));
        partition.ending.damage = damaged_end;
        let (Some(&last), ending) = (rows.last(), &mut partition.ending) else { return Ok(partition) };
        let log = retried(|| bucket.state_after(folder, &last)).await?;
        partition.view = log.machine().view().partition();
        partition.guards = super::topic::guards_of(log.machine());
        let start = partition.view.as_ref().map_or(Offset::ZERO, |view| view.start);
        rows.retain(|row| row.to.offset > start || *row == last);
        // Retention, if there is any, may have deleted the objects before the first. One that is still there is damaged.
        let follows_damage = listed.iter().any(|it| !it.is_page && it.last == rows[0].from.index);
        let Manifest { created_ms, retention_ms, retention_bytes, .. } = self.manifest;
        let keeps_all = created_ms > 0 && retention_ms.is_none() && retention_bytes.is_none();
        let first = (follows_damage || keeps_all).then_some(start..rows[0].from.offset);
        let gaps = first.into_iter().chain(rows.windows(2).map(|pair| pair[0].to.offset..pair[1].from.offset));
        let gaps =
            Vec::from_iter(gaps.filter(|it| !it.is_empty()).map(|it| format!("{} to {}", it.start, it.end.0 - 1)));
        (ending.tail, ending.agreed, ending.time) = (last.to.offset, last.to.offset, Some(last.to.time));
        (ending.lacking, ending.stable) = (start..start.max(rows[0].from.offset), log.machine().unstable_from());
        let lost = (!gaps.is_empty()).then(|| format!("the objects with offsets {} are lost", gaps.join(", ")));
        let forked = is_forked.then(|| "a cluster and a copy of its disks have written different records".to_owned());
        ending.damage =
            [lost, ending.damage.take(), forked].into_iter().flatten().reduce(|all, next| all + "; " + &next);
        if let Some(offset) = retried(|| bucket.noted_trim(folder, &inventory)).await?.filter(|offset| *offset > start)
        {
            *notes +=
                &format!("Partition {} was trimmed before offset {offset} or later; repeat that. ", folder.partition);
        }
        partition.entries = (rows[0].from.index, last.to.index);
        partition.bytes = rows.iter().map(|row| row.to.record_bytes.saturating_sub(row.from.record_bytes)).sum();
        partition.interrupt_all_but(&Default::default());
        Ok(BackedUpPartition { archived: Some(ArchivedLog { bucket: bucket.clone(), folder, rows }), ..partition })
    }
}

impl ArchivedLog {
    /// The first entry from this one on that is not lost.
    pub fn next_stored(&self, index: LogIndex) -> LogIndex {
        self.row_at(index).map_or(index, |row| index.max(row.from.index.next()))
    }

    fn row_at(&self, index: LogIndex) -> Option<&Row> {
        self.rows.get(self.rows.partition_point(|row| row.to.index < index))
    }

    /// Some frames around an entry.
    pub async fn frames_at(&self, index: LogIndex) -> Result<Vec<StoredFrame>, RecoveryError> {
        let Some(row) = self.row_at(index) else { return Ok(Vec::new()) };
        let (key, blocks) = (self.folder.key(row), retried(|| self.bucket.blocks_of(self.folder, row)).await?);
        retried(|| self.bucket.frames_from(&key, &blocks, index, BLOCKS_AT_ONCE)).await
    }
}
