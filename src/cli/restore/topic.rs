//! `balsa restore --topic`: appends a topic's records from a backup to a new topic in a running cluster.
//!
//! Topics cannot be renamed, so an empty *marker* topic beside the new one shows that it is incomplete. The marker's name
//! has a digest of the new topic's id and of the records to restore. So a run resumes only the same restore into the same
//! topic. A named producer session in each partition deduplicates retries, and knows how far an earlier run got.
//!
//! Invariant: the marker exists from before the first append until all records and settings are restored.

mod report;

use super::same_offsets::{self, OffsetWriter};
use crate::copying::{copy_failed, shown, with_bar};
use crate::exit::Failure;
use crate::signals::unless_stopped;
use crate::Common;
use balsa_batch::{BatchBuilder, Record, RecordRef};
use balsa_client::{AppendConditions, Client, ClientError, ClientOptions, CompactionSettings, NewTopic};
use balsa_client::{Reason, Session, Topic, TopicChange};
use balsa_common::backoff::Backoff;
use balsa_common::clock::utc_text;
use balsa_common::ids::ProducerId;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, BATCH_RECORDS_MAX, TOPIC_NAME_BYTES_MAX};
use balsa_common::moment::duration_text;
use balsa_mirror::machines;
use balsa_node::backup::{round_starts, BackedUpTopic, Choice, PartitionReader, Rank};
use balsa_node::recovery::Copier;
use balsa_state::catalog::{validate_topic_name, Cleanup, Tiering, TopicKind};
use futures::{stream, StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const SESSION: &str = "balsa-restore";
const CLOCK_SESSION: &str = "balsa-restore-clock";
/// A partition whose log time lags by more than this is not waited for.
const CLOCK_WAIT_MS_MAX: u64 = 10_000;
const MARKER: &str = ".incomplete-";
const MARKER_DIGITS: usize = 12;
const PARTITIONS_AT_ONCE: usize = 4;
/// Attempts at a change whose response was lost.
const TRIES: usize = 5;
/// Long enough for the largest batch.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offsets {
    Renumbered,
    Kept,
    /// The committed offsets too.
    KeptWithGroups,
}

/// Where the records of a partition go.
enum Writer<'a> {
    /// With the partition's end offset.
    Session(Session, u64),
    SameOffsets(OffsetWriter<'a>),
}

struct Restore<'a> {
    is_archived: bool,
    offsets: Offsets,
    client: Client,
    copier: Copier,
    source: &'a BackedUpTopic,
    target: Topic,
    /// See [`round_starts`].
    round_starts: Vec<Rank>,
}

/// How far the copy of one partition has come.
struct PartitionCopy<'a> {
    number: u32,
    writer: Writer<'a>,
    /// `None` after the last record.
    reader: Option<PartitionReader<'a>>,
    /// The first record of a later round.
    next: Option<Record>,
    copied: Copied,
}

/// The records of one partition, including those of earlier runs.
#[derive(Default)]
struct Copied {
    records: u64,
    /// From the first record through the last.
    old_offsets: Range<u64>,
    /// Header names that are not UTF-8, which only Kafka's protocol accepts.
    escaped_headers: u64,
}

pub(super) async fn run(
    common: &Common,
    (copier, folder): (&Copier, &Path),
    (name, new): (&str, &str),
    choice: &Choice,
    offsets: Offsets,
) -> Result<(), Failure> {
    if TopicKind::of(name) != TopicKind::Records {
        return Err(Failure::usage(format!("{name} can only be restored into a new cluster, with --dir")));
    }
    let destination = Destination::check(common, new, offsets).await?;
    let source = shown(copier, "verified", BackedUpTopic::open(copier, folder, name, choice)).await;
    let source = source.map_err(|error| super::advised(choice, copy_failed(error)))?;
    if let Some(marker) = source.topic_names.iter().find(|it| it.starts_with(&marker_prefix(name))) {
        let cause = format!("{name} was only partly restored when this backup was taken, as topic {marker} shows");
        if !choice.force {
            return Err(Failure::precondition(format!("{cause}; choose an earlier --backup, or add --force")));
        }
        eprintln!("{cause}");
    }
    destination.check_resumes(&source)?;
    if offsets == Offsets::KeptWithGroups && source.consumer_groups.is_none() {
        return Err(Failure::corruption("the backup's consumer groups cannot be read; run `balsa backup verify`"));
    }
    let machine = if offsets == Offsets::Renumbered { None } else { machine_warning(copier, &source).await };
    if let Some(why) = machine.as_ref().filter(|_| !choice.force) {
        return Err(Failure::precondition(why).advised("--force restores its records all the same"));
    }
    let mut warnings = Box::pin(super::schemas::check(&destination.client, (copier, folder), &source, choice)).await?;
    warnings.extend(machine);
    let at = choice.at.map(|at| format!(" --at @{}", at.0)).unwrap_or_default();
    let point = format!("--backup {}{at}", source.backup.time.0);
    let verb = if destination.existing.is_some() { "resuming the restore of" } else { "restoring" };
    eprintln!("{verb} {name} as {new} from the backup of {} ({point})", source.backup.taken());
    if let Some(earlier) = &source.namesake {
        let created = utc_text(source.topic.created);
        eprintln!("{name} was created again at {created}; for the earlier topic, use --backup {}", earlier.time.0);
    }

    destination.fill(common, copier, &source, warnings, &point).await
}

/// Says so if the topic is a state machine's log. The restore itself reports a partition that cannot be read.
pub(crate) async fn machine_warning(copier: &Copier, source: &BackedUpTopic) -> Option<String> {
    let first = PartitionReader::new(copier, source.partitions.first()?, false).next_record().await.ok()??;
    machines::is_of_machine(&first).then(|| format!("{}: {}", source.topic.name, machines::NOT_MOVABLE))
}

/// The topic that a restore creates, or whose restore it resumes.
pub(crate) struct Destination<'a> {
    client: Client,
    new: &'a str,
    offsets: Offsets,
    existing: Option<Topic>,
    markers: Vec<String>,
}

impl<'a> Destination<'a> {
    pub async fn check(common: &Common, new: &'a str, offsets: Offsets) -> Result<Destination<'a>, Failure> {
        validate_topic_name(new).map_err(|error| Failure::usage(format!("--as: {error}")))?;
        let client = common.client()?;
        let topics = client.list_topics().await?;
        let existing = topics.iter().find(|topic| topic.name == new).cloned();
        let markers =
            Vec::from_iter(topics.iter().map(|it| it.name.clone()).filter(|it| it.starts_with(&marker_prefix(new))));
        let obstacle = match (&existing, markers.first()) {
            (Some(_), None) => Some(format!("topic {new} already exists;")),
            // That marker would outlast this restore, and keep the new topic incomplete.
            (None, Some(marker)) => Some(format!("an unfinished restore has left topic {marker}; delete it, or")),
            _ => None,
        };
        if let Some(obstacle) = obstacle {
            return Err(Failure::precondition(format!("{obstacle} choose another name with --as")));
        }
        Ok(Destination { client, new, offsets, existing, markers })
    }

    pub fn check_resumes(&self, source: &BackedUpTopic) -> Result<(), Failure> {
        let Destination { new, offsets, existing, markers, .. } = self;
        if existing.as_ref().is_some_and(|topic| !markers.contains(&marker_of(topic, source, *offsets))) {
            return Err(Failure::precondition(format!(
            "topic {new} already exists, and this restore did not create it; choose another name with --as. To resume \
             the restore that left {}, use its --backup, --at and --keep-offsets",
            markers[0]
        )));
        }
        Ok(())
    }

    /// `point` says with which arguments an interrupted run resumes.
    pub async fn fill(
        self,
        common: &Common,
        copier: &Copier,
        source: &BackedUpTopic,
        mut warnings: Vec<String>,
        point: &str,
    ) -> Result<(), Failure> {
        let Destination { new, offsets, existing, .. } = self;
        let round_starts = shown(copier, "read", round_starts(copier, source)).await.map_err(copy_failed)?;
        let client = common.client_with(ClientOptions {
            timeout: common.timeout,
            unreachable_timeout: common.timeout,
            attempt_timeout: ATTEMPT_TIMEOUT,
            ..ClientOptions::default()
        })?;
        let target = match existing {
            Some(topic) => topic,
            None => interruptible(create(&client, new, source, offsets)).await.map_err(|failure| {
                failure
                    .advised(&format!("nothing was restored; if this left an empty topic {new}, delete it and retry"))
            })?,
        };
        let marker = marker_of(&target, source, offsets);
        let is_archived = opt_in(&client, new, source).await?;
        let restore = Restore {
            offsets,
            is_archived,
            client,
            copier: Copier::new(copier.disk.clone(), copier.sizes),
            source,
            target,
            round_starts,
        };
        let total_bytes = async { Some(source.partitions.iter().map(|partition| partition.bytes).sum::<u64>()) };
        let copied =
            with_bar(&restore.copier, "copied", total_bytes, interruptible(restore.fill(&marker, &mut warnings))).await;
        let copied = copied.map_err(|failure| {
            let mut advice =
                format!("{new} is incomplete while topic {marker} exists. To start again, delete both topics");
            if !failure.is_precondition() {
                advice += &format!("; to resume, repeat the command with {point}");
            }
            failure.advised(&advice)
        })?;
        restore.report(common, &copied, warnings)
    }
}

async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    unless_stopped(work).await.unwrap_or_else(|| Err(Failure::failed("the restore was interrupted")))
}

fn marker_prefix(topic: &str) -> String {
    String::from_iter(topic.chars().take(TOPIC_NAME_BYTES_MAX - MARKER.len() - MARKER_DIGITS)) + MARKER
}

fn marker_of(target: &Topic, source: &BackedUpTopic, offsets: Offsets) -> String {
    let input = target.id.clone() + if offsets == Offsets::Renumbered { "" } else { " with offsets" };
    let digest = blake3::keyed_hash(source.fingerprint().as_bytes(), input.as_bytes()).to_string();
    marker_prefix(&target.name) + &digest[..MARKER_DIGITS]
}

/// Creates the topic and its marker. Compaction and a low batch limit come last, because older records may violate them.
async fn create(client: &Client, name: &str, source: &BackedUpTopic, offsets: Offsets) -> Result<Topic, Failure> {
    let nodes = client.nodes().await?.len() as u32;
    let replication = source.topic.replication.min(nodes);
    let new = NewTopic {
        partitions: Some(source.partitions.len() as u32),
        // All that a small cluster can give is no choice, so it must grow with the cluster.
        replication: Some(replication).filter(|replicas| *replicas < nodes || nodes >= 3),
        batch_bytes_max: Some(source.topic.batch_bytes_max.max(BATCH_BYTES_DEFAULT as u32)),
        ..NewTopic::default()
    };
    // Not repeated: after a lost response, an existing topic may be somebody else's.
    let topic = client.create_topic(name, &new).await?;
    let (marker, plain) =
        (marker_of(&topic, source, offsets), NewTopic { replication: new.replication, ..NewTopic::default() });
    repeat(Reason::TopicExists, || client.create_topic(&marker, &plain)).await?;
    Ok(topic)
}

/// Archives the new topic like the old one while it fills, so that it need not fit on the disks. Returns whether it does.
async fn opt_in(client: &Client, name: &str, source: &BackedUpTopic) -> Result<bool, Failure> {
    if !Tiering::of(&source.kept_settings).is_enabled || !client.archive(false).await?.is_enabled {
        return Ok(false);
    }
    let settings = source.kept_settings.iter().filter(|(name, _)| Tiering::is_setting(name));
    let settings = settings.map(|(name, value)| (name.to_string(), Some(value.to_string()))).collect();
    client.alter_topic(name, &TopicChange { settings, ..TopicChange::default() }).await?;
    if Tiering::of(&source.kept_settings).local_bytes.is_none() {
        eprintln!(
            "{name} is archived, but its records count as new; if they do not fit on the disks, run: balsa \
             topic alter {name} --local-retention-bytes 1GB"
        );
    }
    Ok(true)
}

/// Repeats an idempotent change that the client does not retry. `done` is the refusal of a change that was already made.
async fn repeat<T, F>(done: Reason, change: impl Fn() -> F) -> Result<(), ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut tries = 1..TRIES;
    loop {
        match change().await {
            Err(error) if error.reason() == Some(done) => return Ok(()),
            Err(error) if error.is_passing() && tries.next().is_some() => {}
            result => return result.map(drop),
        }
    }
}

/// Only the values that differ from the defaults.
fn compaction_of(cleanup: &Cleanup) -> CompactionSettings {
    let default = Cleanup::default();
    let mut settings = CompactionSettings::default();
    settings.enabled = cleanup.compacts.then_some(true);
    settings.tombstone_retention_ms = Some(cleanup.delete_retention_ms).filter(|ms| *ms != default.delete_retention_ms);
    settings.lag_ms_min = Some(cleanup.lag_ms_min).filter(|ms| *ms != default.lag_ms_min);
    settings.lag_ms_max = cleanup.lag_ms_max;
    settings.dirty_ratio_min = Some(cleanup.dirty_ratio_min).filter(|ratio| *ratio != default.dirty_ratio_min);
    settings
}

impl Restore<'_> {
    async fn fill(&self, marker: &str, warnings: &mut Vec<String>) -> Result<BTreeMap<u32, Copied>, Failure> {
        let (client, Topic { name, id, .. }) = (&self.client, &self.target);
        let copied = self.copy(self.writers().await?).await?;
        for (number, copied) in copied.iter().filter(|_| self.offsets == Offsets::Renumbered) {
            self.check_unchanged(*number, copied.records).await?;
        }
        if self.offsets != Offsets::Renumbered {
            let commits = self.offsets == Offsets::KeptWithGroups;
            warnings.extend(same_offsets::finish(client, &self.target, self.source, commits).await?);
        }
        client.check_topic_is(name, id).await?;
        let change = TopicChange {
            batch_bytes_max: Some(self.source.topic.batch_bytes_max),
            compaction: compaction_of(&Cleanup::of(&self.source.kept_settings)),
            ..TopicChange::default()
        };
        client.alter_topic(name, &change).await?;
        repeat(Reason::UnknownTopic, || client.delete_topic(marker)).await?;
        Ok(copied)
    }

    async fn writers(&self) -> Result<Vec<Writer<'_>>, Failure> {
        let (client, Topic { name, id, .. }) = (&self.client, &self.target);
        if self.offsets != Offsets::Renumbered {
            let writers = same_offsets::begin(client, &self.target, self.source).await?;
            return Ok(writers.into_iter().map(Writer::SameOffsets).collect());
        }
        let opened = (0..self.source.partitions.len() as u32).map(async |number| {
            let session = client.open_session(name, number, SESSION).await?;
            let end = session.records;
            self.check_unchanged(number, end).await.map(|()| Writer::Session(session, end))
        });
        let writers = stream::iter(opened).buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        // From here on, a topic that is created again rejects these sessions.
        client.check_topic_is(name, id).await?;
        Ok(writers)
    }

    async fn check_unchanged(&self, number: u32, records: u64) -> Result<(), Failure> {
        let tail = self.client.tail(&self.target.name, number, false).await?;
        if (tail.start.0, tail.tail.0) != (0, records) {
            return Err(self.changed(number));
        }
        Ok(())
    }

    /// Copies all partitions, a round at a time.
    async fn copy(&self, writers: Vec<Writer<'_>>) -> Result<BTreeMap<u32, Copied>, Failure> {
        let has_log_time = self.source.topic.settings.has_log_time;
        let mut copies = Vec::from_iter((0..).zip(writers).map(|(number, writer)| PartitionCopy {
            number,
            writer,
            reader: Some(PartitionReader::new(&self.copier, &self.source.partitions[number as usize], has_log_time)),
            next: None,
            copied: Copied::default(),
        }));
        let mut last_time = None;
        for end in self.round_starts.iter().copied().map(Some).chain([None]) {
            let round = copies.iter_mut().map(|copy| self.copy_round(copy, last_time, end));
            let times: Vec<_> = stream::iter(round).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
            last_time = times.into_iter().fold(last_time, Ord::max);
        }
        Ok(copies.into_iter().map(|copy| (copy.number, copy.copied)).collect())
    }

    /// Copies the records whose rank is below `end`, and gives them a log time after `after`. Unless this is the last
    /// round, returns a log time that none of them exceeds.
    async fn copy_round(
        &self,
        copy: &mut PartitionCopy<'_>,
        mut after: Option<u64>,
        end: Option<Rank>,
    ) -> Result<Option<u64>, Failure> {
        let PartitionCopy { number, writer, reader: open, next, copied } = copy;
        let Some(reader) = open else { return Ok(None) };
        let (mut batch, before) = (BatchBuilder::new(), copied.records);
        loop {
            if next.is_none() {
                *next = reader.next_record().await.map_err(copy_failed)?;
            }
            let Some(record) = next.take_if(|_| end.is_none_or(|end| Rank::of(reader.log_time(), *number) < end))
            else {
                break;
            };
            let (offset, batch_end) = (record.offset.0, copied.old_offsets.end);
            let first = if copied.records == 0 { record.offset.0 } else { copied.old_offsets.start };
            (copied.old_offsets, copied.records) = (first..record.offset.0 + 1, copied.records + 1);
            let stored = Vec::from_iter(record.headers);
            copied.escaped_headers += stored.iter().filter(|it| std::str::from_utf8(&it.key).is_err()).count() as u64;
            let (is_restored, follows_gap) = match writer {
                Writer::Session(session, _) => (copied.records <= session.records, false),
                Writer::SameOffsets(writer) => (offset < writer.end, offset != batch_end),
            };
            if is_restored {
                continue;
            }
            if let Some(time) = after.take() {
                self.await_log_time(*number, time).await?;
            }
            let names = Vec::from_iter(stored.iter().map(|header| header.key_escaped()));
            let headers = Vec::from_iter(names.iter().zip(&stored).map(|(name, it)| (&**name, it.value.as_deref())));
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let record = RecordRef { key, value, headers: &headers, timestamp: record.timestamp };
            if follows_gap || batch.len() == BATCH_RECORDS_MAX || batch.bytes_with(&record) > BATCH_BYTES_DEFAULT {
                self.write(*number, writer, std::mem::take(&mut batch), batch_end).await?;
            }
            batch.push(record).map_err(ClientError::Record)?;
        }
        self.write(*number, writer, batch, copied.old_offsets.end).await?;
        if let Writer::SameOffsets(writer) = writer {
            writer.flush(next.is_none()).await?;
        }
        if next.is_none() {
            *open = None; // frees its buffers
        }
        match end.is_some() && copied.records > before {
            true => Ok(Some(self.client.log_time(&self.target.name, *number, CLOCK_SESSION).await?)),
            false => Ok(None),
        }
    }

    /// Waits until a partition's log time has passed `time`. Its leader's clock may be behind those of the others.
    async fn await_log_time(&self, number: u32, time: u64) -> Result<(), Failure> {
        let mut backoff = Backoff::REQUEST;
        loop {
            match self.client.log_time(&self.target.name, number, CLOCK_SESSION).await? {
                now if now > time => return Ok(()),
                now if time - now > CLOCK_WAIT_MS_MAX => {
                    return Err(Failure::failed(format!(
                        "a clock was set back during the restore: other partitions have records from {} ahead of {}/{number}, \
                         whose newer values would count as older until then",
                        duration_text((time - now).next_multiple_of(1_000)),
                        self.target.name
                    )));
                }
                _ => backoff.wait().await,
            }
        }
    }

    /// `old_end` is the offset after the batch in the backup.
    async fn write(
        &self,
        number: u32,
        writer: &mut Writer<'_>,
        batch: BatchBuilder,
        old_end: u64,
    ) -> Result<(), Failure> {
        match writer {
            _ if batch.is_empty() => {}
            Writer::Session(session, end) => *end = self.append(number, session, *end, batch).await?,
            Writer::SameOffsets(writer) => writer.push(batch, old_end).await?,
        }
        Ok(())
    }

    /// Appends a batch at `offset`, which is also its sequence number. Returns the offset after it.
    async fn append(
        &self,
        number: u32,
        session: &Session,
        offset: u64,
        mut batch: BatchBuilder,
    ) -> Result<u64, Failure> {
        batch.producer(ProducerId(session.producer_id), session.epoch, offset as u32);
        let (name, batch, conditions) = (&self.target.name, batch.build(), AppendConditions::default());
        let mut tries = 1..TRIES;
        loop {
            match self.client.append(name, number, batch.clone(), &conditions).await {
                Ok(receipt) if receipt.offset.0 == offset => return Ok(offset + u64::from(receipt.count)),
                Ok(_) => return Err(self.changed(number)),
                // A quota only slows the restore down.
                Err(error) if error.reason() == Some(Reason::Overloaded) => eprintln!("{error}; waiting"),
                // The record was compressed, or is older than the topic's limit.
                Err(error) if error.reason() == Some(Reason::TooLarge) && tries.next().is_some() => {
                    self.client.check_topic_is(name, &self.target.id).await?;
                    let batch_bytes_max = Some(BATCH_BYTES_MAX as u32);
                    self.client.alter_topic(name, &TopicChange { batch_bytes_max, ..TopicChange::default() }).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn changed(&self, number: u32) -> Failure {
        Failure::precondition(format!(
            "another client has changed {}/{number}, or the restore's producer session has expired; it must start again",
            self.target.name
        ))
    }
}
