//! `balsa restore --topic --keep-offsets`: writes like a mirror whose source is the backup.
//!
//! The topic is read-only until it is complete, and each partition's end says where an interrupted run resumes.

use crate::exit::Failure;
use balsa_batch::{self as batch, BatchBuilder};
use balsa_client::{Client, Topic};
use balsa_common::ids::{Offset, Term};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, ENTRY_COMMANDS_MAX};
use balsa_common::wire::internal::copy_request::{Append, Begin, Change};
use balsa_common::wire::internal::{copy_offsets_request, target_topic::Stage, CopiedBatch, TargetTopic};
use balsa_mirror::target;
use balsa_node::backup::BackedUpTopic;
use balsa_state::consumers::{AT_LOG_START, NO_OFFSET};
use bytes::{Bytes, BytesMut};

/// Appends to one partition. A compacted one has many small batches, so they are sent together.
pub(super) struct OffsetWriter<'a> {
    client: &'a Client,
    topic: TargetTopic,
    number: u32,
    /// The partition's end offset.
    pub end: u64,
    /// The offsets in the backup.
    log: std::ops::Range<u64>,
    pending: Vec<CopiedBatch>,
    pending_bytes: usize,
}

async fn target_of(client: &Client, topic: &Topic) -> Result<TargetTopic, Failure> {
    let found = client.mirror_targets().await?.into_iter().find(|it| it.name == topic.name);
    client.check_topic_is(&topic.name, &topic.id).await?;
    Ok(found.unwrap_or_default())
}

pub(super) async fn begin<'a>(
    client: &'a Client,
    new: &Topic,
    source: &BackedUpTopic,
) -> Result<Vec<OffsetWriter<'a>>, Failure> {
    let (mut topic, mut writers) = (target_of(client, new).await?, Vec::new());
    target::advance(client, &mut topic, Stage::Copying).await?;
    for (number, partition) in (0..).zip(&source.partitions) {
        let log = partition.start().0..partition.ending.tail.0;
        let begin = Begin {
            source_cluster: target::BACKUP.into(),
            source_topic: source.topic.id.0.to_vec().into(),
            source_start: log.start,
        };
        let change = (topic.stage() == Stage::Copying).then_some(Change::Begin(begin));
        let end = client.change_copy(&topic, number, change).await?.end;
        writers.push(OffsetWriter {
            client,
            topic: topic.clone(),
            number,
            end,
            log,
            pending: Vec::new(),
            pending_bytes: 0,
        });
    }
    Ok(writers)
}

/// Makes the topic writable. With `commits`, it first restores the committed offsets. Returns notes for the report.
pub(super) async fn finish(
    client: &Client,
    new: &Topic,
    source: &BackedUpTopic,
    commits: bool,
) -> Result<Vec<String>, Failure> {
    let (mut topic, mut notes) = (target_of(client, new).await?, Vec::new());
    target::advance(client, &mut topic, Stage::Promoting).await?;
    let states = &target::states(client, &topic).await?;
    for (name, group) in source.consumer_groups.iter().flatten().filter(|_| commits) {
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
    target::promote(client, &mut topic).await.map(|_| notes)
}

impl OffsetWriter<'_> {
    /// Adds consecutive records that end before `end`.
    pub async fn push(&mut self, records: BatchBuilder, end: u64) -> Result<(), Failure> {
        if self.pending.len() + 1 == ENTRY_COMMANDS_MAX || self.pending_bytes + records.bytes() > BATCH_BYTES_DEFAULT {
            self.flush(false).await?;
        }
        let (first, mut batch) = (Offset(end - records.len() as u64), BytesMut::from(records.build()));
        batch::stamp(&mut batch, first, Term::ZERO);
        self.add(batch.freeze(), end);
        Ok(())
    }

    fn add(&mut self, batch: Bytes, end: u64) {
        self.pending_bytes += batch.len();
        self.pending.push(CopiedBatch { batch, end, epoch: -1, timestamp: -1, skips: false });
    }

    /// After the last record, it also moves the end past any markers and aborted records.
    pub async fn flush(&mut self, is_last: bool) -> Result<(), Failure> {
        let mut end = self.pending.last().map_or(self.end, |last| last.end);
        if is_last && end < self.log.end {
            end = self.log.end;
            self.add(Bytes::new(), end);
        }
        let (batches, (source_start, source_end)) = (std::mem::take(&mut self.pending), (self.log.start, self.log.end));
        let append = Append { expected_end: self.end, batches, source_start, source_end, lag_ms: 0 };
        self.pending_bytes = 0;
        self.end = self.client.change_copy(&self.topic, self.number, Some(Change::Append(append))).await?.end;
        let changed =
            || Failure::precondition(format!("another restore or a promotion has changed {}", self.topic.name));
        (self.end == end).then_some(()).ok_or_else(changed)
    }
}
