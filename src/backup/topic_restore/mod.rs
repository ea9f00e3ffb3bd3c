//! Copies a topic's records into a new topic of a running cluster, for `balsa restore --topic` and `balsa archive rebuild`.
//!
//! `protection` refuses a copy that would be less protected. `target` writes it, as a mirror would.

mod protection;
pub mod schemas;
mod target;

use crate::copying::{copy_failed, with_bar};
use crate::{BackedUpTopic, PartitionReader};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_client::{Client, ClientError, ClientOptions};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_RECORDS_MAX};
use balsa_common::wire::internal::TargetTopic;
use balsa_import::inventory::{is_accepted, SESSIONS};
use balsa_import::plan::is_unfinished;
use balsa_mirror::{guards, machines};
use balsa_node::log_copy::Copier;
use balsa_state::catalog::{validate_topic_name, Tiering};
use balsa_state::partition::Guards;
use balsa_terminal::exit::Failure;
use balsa_terminal::signals::unless_stopped;
use balsa_terminal::Common;
use futures::{stream, StreamExt, TryStreamExt};
use protection::{check_permissions, guards_for};
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::time::Duration;
use target::Writer;

const PARTITIONS_AT_ONCE: usize = 4;
/// Long enough for the largest batch.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Offsets {
    Renumbered,
    Kept,
    /// The committed offsets too.
    KeptWithGroups,
}

struct Restore<'a> {
    offsets: Offsets,
    accepted: &'a [String],
    client: Client,
    copier: Copier,
    source: &'a BackedUpTopic,
    target: TargetTopic,
}

/// A topic that is complete and writable.
pub struct Restored<'a> {
    pub is_archived: bool,
    pub offsets: Offsets,
    pub source: &'a BackedUpTopic,
    pub target: TargetTopic,
    /// By partition.
    pub copied: BTreeMap<u32, Copied>,
    pub warnings: Vec<String>,
}

/// The records of one partition, including those of earlier runs.
#[derive(Default)]
pub struct Copied {
    pub records: u64,
    /// From the first record through the last.
    pub old_offsets: Range<u64>,
    /// Header names that are not UTF-8, which only Kafka's protocol accepts.
    pub escaped_headers: u64,
}

/// Says so if the topic is a state machine's log. The restore itself reports a partition that cannot be read.
pub async fn machine_warning(copier: &Copier, source: &BackedUpTopic) -> Option<String> {
    let first = PartitionReader::new(copier, source.partitions.first()?, false).next_record().await.ok()??;
    machines::is_of_machine(&first).then(|| format!("{}: {}", source.topic.name, machines::NOT_MOVABLE))
}

/// The topic that a restore creates, or whose restore it resumes.
pub struct Destination<'a> {
    pub client: Client,
    new: &'a str,
    offsets: Offsets,
    accepted: &'a [String],
    pub existing: Option<TargetTopic>,
}

impl<'a> Destination<'a> {
    pub async fn check(
        common: &Common,
        new: &'a str,
        offsets: Offsets,
        accepted: &'a [String],
    ) -> Result<Destination<'a>, Failure> {
        validate_topic_name(new).map_err(|error| Failure::usage(format!("--as: {error}")))?;
        let client = common.client_with(ClientOptions {
            timeout: common.timeout,
            unreachable_timeout: common.timeout,
            attempt_timeout: ATTEMPT_TIMEOUT,
            ..ClientOptions::default()
        })?;
        let existing = client.mirror_targets().await?.into_iter().find(|topic| topic.name == new);
        if existing.as_ref().is_some_and(|topic| !is_unfinished(topic)) {
            return Err(Failure::precondition(format!("topic {new} already exists; choose another name with --as")));
        }
        Ok(Destination { client, new, offsets, accepted, existing })
    }

    pub async fn check_resumes(&self, source: &BackedUpTopic) -> Result<(), Failure> {
        let Some(topic) = &self.existing else { return Ok(()) };
        target::check_resumes(&self.client, topic, source, self.offsets).await
    }

    /// `point` says with which arguments an interrupted run resumes.
    pub async fn fill<'s>(
        self,
        copier: &Copier,
        source: &'s BackedUpTopic,
        mut warnings: Vec<String>,
        point: &str,
    ) -> Result<Restored<'s>, Failure> {
        let Destination { client, new, offsets, accepted, existing } = self;
        check_permissions(&client, source, new, accepted).await?;
        let guards = guards_for(&client, source, new, accepted).await?;
        let is_archived = is_archived(&client, new, source).await?;
        let target = match existing {
            Some(topic) => topic,
            None => interruptible(target::create(&client, new, source, is_archived)).await?,
        };
        let copier = Copier::new(copier.disk.clone(), copier.sizes);
        let restore = Restore { offsets, accepted, client, copier, source, target };
        let total_bytes = async { Some(source.partitions.iter().map(|partition| partition.bytes).sum::<u64>()) };
        let copied =
            with_bar(&restore.copier, "copied", total_bytes, interruptible(restore.fill(guards, &mut warnings))).await;
        let copied = copied.map_err(|failure| {
            failure.advised(&format!(
                "{new} is incomplete and read-only; delete it, or repeat the command with {point} to resume"
            ))
        })?;
        Ok(Restored { is_archived, offsets, source, target: restore.target, copied, warnings })
    }
}

async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    unless_stopped(work).await.unwrap_or_else(|| Err(Failure::failed("the restore was interrupted")))
}

/// Whether the new topic is archived, like the old one.
async fn is_archived(client: &Client, name: &str, source: &BackedUpTopic) -> Result<bool, Failure> {
    let tiering = Tiering::of(&source.kept_settings);
    if !tiering.is_enabled || !client.archive(false).await?.is_enabled {
        return Ok(false);
    }
    if tiering.local_bytes.is_none() {
        eprintln!(
            "{name} is archived, but its records count as new; if they do not fit on the disks, run: balsa \
             topic alter {name} --local-retention-bytes 1GB"
        );
    }
    Ok(true)
}

impl Restore<'_> {
    async fn fill(&self, guards: Vec<Guards>, warnings: &mut Vec<String>) -> Result<BTreeMap<u32, Copied>, Failure> {
        let each = (0..).zip(guards).map(async |(number, mut guards)| {
            let copied = self.copy_records(number, &mut guards).await?;
            self.store_guards(number, &guards).await.map(|()| (number, copied))
        });
        let copied = stream::iter(each).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
        warnings.extend(target::finish(&self.client, &self.target, self.source, self.offsets).await?);
        Ok(copied)
    }

    /// Copies what earlier runs have left of a partition, and gives `guards` the new offsets.
    async fn copy_records(&self, number: u32, guards: &mut Guards) -> Result<Copied, Failure> {
        let (stored, has_log_time) =
            (&self.source.partitions[number as usize], self.source.topic.settings.has_log_time);
        let mut reader = PartitionReader::new(&self.copier, stored, has_log_time);
        match reader.saved_outcomes().await {
            Ok(saved) => drop(guards.outcomes.splice(..0, saved)),
            Err(_) if is_accepted(self.accepted, SESSIONS, &self.target.name) => {}
            Err(error) => return Err(copy_failed(error).advised(&format!("to do without, add --accept {SESSIONS}"))),
        }
        let mut writer = Writer::begin(&self.client, &self.target, number, self.source, self.offsets).await?;
        let (mut copied, mut batch, mut batch_time) = (Copied::default(), BatchBuilder::new(), TimestampMs::ZERO);
        // Each offset in the guards gets the number of copied records below it.
        let (mut untranslated, mut translated) = (guards.offsets(), BTreeMap::new());
        // The new offset after the records so far.
        let end_of =
            |copied: &Copied| if self.offsets == Offsets::Renumbered { copied.records } else { copied.old_offsets.end };
        while let Some(record) = reader.next_record().await.map_err(copy_failed)? {
            while untranslated.first().is_some_and(|old| *old <= record.offset) {
                translated.extend(untranslated.pop_first().map(|old| (old, Offset(copied.records))));
            }
            let batch_end = end_of(&copied);
            let first = if copied.records == 0 { record.offset.0 } else { copied.old_offsets.start };
            (copied.old_offsets, copied.records) = (first..record.offset.0 + 1, copied.records + 1);
            let stored = Vec::from_iter(record.headers);
            copied.escaped_headers += stored.iter().filter(|it| std::str::from_utf8(&it.key).is_err()).count() as u64;
            let offset = end_of(&copied) - 1;
            if offset < writer.end {
                continue;
            }
            let names = Vec::from_iter(stored.iter().map(|header| header.key_escaped()));
            let headers = Vec::from_iter(names.iter().zip(&stored).map(|(name, it)| (&**name, it.value.as_deref())));
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let record = RecordRef { key, value, headers: &headers, timestamp: record.timestamp };
            let is_full = batch.len() == BATCH_RECORDS_MAX || batch.bytes_with(&record) > BATCH_BYTES_DEFAULT;
            if is_full || offset != batch_end || reader.append_time() != batch_time {
                writer.push(std::mem::take(&mut batch), batch_end, batch_time).await?;
                batch_time = reader.append_time();
            }
            batch.push(record).map_err(ClientError::Record)?;
        }
        writer.push(batch, end_of(&copied), batch_time).await?;
        writer.flush(true).await?;
        if self.offsets == Offsets::Renumbered {
            let end = Offset(copied.records);
            guards.translate(|old| translated.get(&old).copied().unwrap_or(end), end);
        }
        Ok(copied)
    }

    async fn store_guards(&self, number: u32, guards: &Guards) -> Result<(), Failure> {
        match guards::store(&self.client, &self.target, number, guards).await {
            Err(failure) if failure.is_transient() => Err(failure),
            Err(_) if is_accepted(self.accepted, SESSIONS, &self.target.name) => Ok(()),
            stored => stored.map_err(|failure| {
                let advice = format!("to do without, add --accept {SESSIONS}");
                failure.about("cannot restore sessions, idempotency keys and fences").advised(&advice)
            }),
        }
    }
}
