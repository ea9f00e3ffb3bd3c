//! The topic that a restore or rebuild fills. It is a mirror's copy whose source is the backup.
//!
//! It is read-only until it is complete. Each partition stores which restore began it, and its end says where an interrupted
//! run resumes.

use super::Offsets;
use crate::BackedUpTopic;
use balsa_batch::{self as batch, BatchBuilder};
use balsa_client::Client;
use balsa_common::ids::{Offset, Term, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, ENTRY_COMMANDS_MAX};
use balsa_common::wire::internal::copy_request::{Append, Begin, Change};
use balsa_common::wire::internal::set_target_request::Setting;
use balsa_common::wire::internal::{copy_offsets_request, target_topic::Stage};
use balsa_common::wire::internal::{CopiedBatch, SetTargetRequest, TargetTopic};
use balsa_import::plan::{self, Action, Origin, BACKUP};
use balsa_mirror::target;
use balsa_state::catalog::{check_in_sync_min, Tiering, TopicSettingType, IN_SYNC_MIN};
use balsa_state::consumers::{AT_LOG_START, NO_OFFSET};
use balsa_terminal::exit::Failure;
use bytes::{Bytes, BytesMut};

/// Two restores with the same identity write the same records at the same offsets.
fn identity(source: &BackedUpTopic, offsets: Offsets) -> [u8; 16] {
    let digest = blake3::keyed_hash(source.fingerprint().as_bytes(), &[u8::from(offsets == Offsets::Renumbered)]);
    *digest.as_bytes().first_chunk().expect("a digest has 32 bytes")
}

/// Fails unless an unfinished copy was begun by the same restore, or not at all.
pub(super) async fn check_resumes(
    client: &Client,
    topic: &TargetTopic,
    source: &BackedUpTopic,
    offsets: Offsets,
) -> Result<(), Failure> {
    let origin = Origin { cluster: BACKUP, topic_id: identity(source, offsets) };
    let state = target::first_state(client, topic).await?;
    match plan::topic(&topic.name, origin, source.partitions.len(), Some(topic), &state) {
        Ok(Action::Refuse(why)) | Err(why) => Err(Failure::precondition(format!("topic {}: {why}", topic.name))
            .advised("choose another name with --as, or resume it with the options that began it")),
        Ok(_) => Ok(()),
    }
}

fn setting(name: &str, value: impl ToString) -> Setting {
    Setting { name: name.into(), value: Some(value.to_string()) }
}

/// With `is_archived` it is archived while it fills, so that it need not fit on the disks.
pub(super) async fn create(
    client: &Client,
    name: &str,
    source: &BackedUpTopic,
    is_archived: bool,
) -> Result<TargetTopic, Failure> {
    let nodes = client.nodes().await?.len() as u32;
    // All that a small cluster can give is no choice, so it must grow with the cluster.
    let replication = Some(source.topic.replication.min(nodes)).filter(|replicas| *replicas < nodes || nodes >= 3);
    let wanted = TargetTopic {
        name: name.into(),
        partitions: source.partitions.len() as u32,
        replication: replication.unwrap_or(0),
        stage: Stage::Copying.into(),
        ..TargetTopic::default()
    };
    let tiering = source.kept_settings.iter().filter(|(name, _)| is_archived && Tiering::is_setting(name));
    Ok(client.set_mirror_target(wanted, tiering.map(|(name, value)| setting(name, value)).collect()).await?)
}

/// All but retention, which would delete restored records, and the archive's.
fn settings_of(source: &BackedUpTopic, replication: u32) -> Vec<Setting> {
    let kept = source.kept_settings.iter().filter(|(name, value)| {
        let fits = &***name != IN_SYNC_MIN || check_in_sync_min(value, replication).is_ok();
        matches!(TopicSettingType::of(name), Some(TopicSettingType::Kept(_))) && !Tiering::is_setting(name) && fits
    });
    let mut settings = Vec::from_iter(kept.map(|(name, value)| setting(name, value)));
    let limit = source.topic.batch_bytes_max;
    settings.extend((limit != BATCH_BYTES_DEFAULT as u32).then(|| setting("max.message.bytes", limit)));
    settings.extend(source.topic.settings.has_log_time.then(|| setting("message.timestamp.type", "LogAppendTime")));
    settings
}

/// Gives the topic its settings, and makes it writable. Returns notes for the report.
pub(super) async fn finish(
    client: &Client,
    topic: &TargetTopic,
    source: &BackedUpTopic,
    offsets: Offsets,
) -> Result<Vec<String>, Failure> {
    let promoting = TargetTopic { stage: Stage::Promoting.into(), ..topic.clone() };
    let mut topic = client.set_mirror_target(promoting, settings_of(source, topic.replication)).await?;
    let notes =
        if offsets == Offsets::KeptWithGroups { commit_offsets(client, &topic, source).await? } else { Vec::new() };
    target::promote_partitions(client, &mut topic).await?;
    let topic = Some(TargetTopic { stage: Stage::Promoted.into(), ..topic });
    let is_renumbered = offsets == Offsets::Renumbered;
    client.change_mirror_target(SetTargetRequest { topic, settings: Vec::new(), is_renumbered }).await?;
    Ok(notes)
}

async fn commit_offsets(client: &Client, topic: &TargetTopic, source: &BackedUpTopic) -> Result<Vec<String>, Failure> {
    let (states, mut notes) = (&target::states(client, topic).await?, Vec::new());
    for (name, group) in source.consumer_groups.iter().flatten() {
        let offsets = (0..).zip(&source.partitions).filter_map(|(partition, stored)| {
            let committed = group.committed_offset(source.topic.id, partition)?;
            let offset = match committed.offset {
                // Kafka's offset for the log's start is stored as the epoch.
                NO_OFFSET => states.get(partition as usize).filter(|_| committed.epoch == AT_LOG_START)?.start,
                offset => offset.min(stored.ending.tail).0,
            };
            let metadata = committed.text.to_string();
            Some(copy_offsets_request::Offset { topic_id: topic.id.clone(), partition, offset, metadata })
        });
        if target::commit(client, name, &Vec::from_iter(offsets), true).await? > 0 {
            notes.push(format!("warning: group {name} has committed offsets during the restore, and keeps them"));
        }
    }
    Ok(notes)
}

/// Appends to one partition. A compacted one has many small batches, so they are sent together.
pub(super) struct Writer<'a> {
    client: &'a Client,
    topic: &'a TargetTopic,
    number: u32,
    /// The partition's end offset.
    pub end: u64,
    /// The offsets that the partition gets, if they are those of the backup.
    log: std::ops::Range<u64>,
    pending: Vec<CopiedBatch>,
    pending_bytes: usize,
}

impl<'a> Writer<'a> {
    pub async fn begin(
        client: &'a Client,
        topic: &'a TargetTopic,
        number: u32,
        source: &BackedUpTopic,
        offsets: Offsets,
    ) -> Result<Writer<'a>, Failure> {
        let stored = &source.partitions[number as usize];
        let log = if offsets == Offsets::Renumbered { 0..0 } else { stored.start().0..stored.ending.tail.0 };
        let begin = Begin {
            source_cluster: BACKUP.into(),
            source_topic: identity(source, offsets).to_vec().into(),
            source_start: log.start,
        };
        let change = (topic.stage() == Stage::Copying).then_some(Change::Begin(begin));
        let end = client.change_copy(topic, number, change).await?.end;
        Ok(Writer { client, topic, number, end, log, pending: Vec::new(), pending_bytes: 0 })
    }

    /// Adds consecutive records that end before `end`, and were appended at the same time.
    pub async fn push(&mut self, records: BatchBuilder, end: u64, time: TimestampMs) -> Result<(), Failure> {
        if records.is_empty() {
            return Ok(());
        }
        if self.pending.len() + 1 == ENTRY_COMMANDS_MAX || self.pending_bytes + records.bytes() > BATCH_BYTES_DEFAULT {
            self.flush(false).await?;
        }
        let first = Offset(end - records.len() as u64);
        let mut batch = BytesMut::from(batch::with_append_time(&records.build(), Some(time)));
        batch::stamp(&mut batch, first, Term::ZERO);
        self.add(batch.freeze(), end);
        Ok(())
    }

    fn add(&mut self, batch: Bytes, end: u64) {
        self.pending_bytes += batch.len();
        self.pending.push(CopiedBatch { batch, end, epoch: -1, timestamp: -1, ..CopiedBatch::default() });
    }

    /// After the last record, it also moves the end past any markers and aborted records.
    pub async fn flush(&mut self, is_last: bool) -> Result<(), Failure> {
        let mut end = self.pending.last().map_or(self.end, |last| last.end);
        if is_last && end < self.log.end {
            end = self.log.end;
            self.add(Bytes::new(), end);
        }
        let (batches, source_end) = (std::mem::take(&mut self.pending), self.log.end.max(end));
        let append = Append { expected_end: self.end, batches, source_start: self.log.start, source_end, lag_ms: 0 };
        self.pending_bytes = 0;
        self.end = self.client.change_copy(self.topic, self.number, Some(Change::Append(append))).await?.end;
        let changed =
            || Failure::precondition(format!("another restore or a promotion has changed {}", self.topic.name));
        (self.end == end).then_some(()).ok_or_else(changed)
    }
}
