//! `balsa restore --topic`: appends a topic's records from a backup to a new topic in a running cluster.
//!
//! Topics cannot be renamed, so an empty *marker* topic beside the new one shows that it is incomplete. The marker's name
//! has a digest of the new topic's id and of the records to restore. So a run resumes only the same restore into the same
//! topic. A named producer session in each partition deduplicates retries, and knows how far an earlier run got.
//!
//! Invariant: the marker exists from before the first append until all records and settings are restored.

use crate::copying::{copy_failed, shown, with_bar};
use crate::exit::Failure;
use crate::new_cluster::{ending_json, tell_head};
use crate::output::counted;
use crate::signals::unless_stopped;
use crate::Common;
use balsa_batch::{BatchBuilder, Record, RecordRef};
use balsa_client::{AppendConditions, Client, ClientError, ClientOptions, CompactionSettings, NewTopic};
use balsa_client::{Reason, Session, Topic};
use balsa_common::backoff::Backoff;
use balsa_common::clock::utc_text;
use balsa_common::ids::ProducerId;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, BATCH_RECORDS_MAX, TOPIC_NAME_BYTES_MAX};
use balsa_common::moment::duration_text;
use balsa_common::telemetry::listed;
use balsa_node::backup::{round_starts, BackedUpTopic, Choice, PartitionReader, Rank};
use balsa_node::recovery::Copier;
use balsa_state::catalog::{validate_topic_name, Cleanup, TopicKind};
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::json;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const SESSION: &str = "balsa-restore";
const CLOCK_SESSION: &str = "balsa-restore-clock";
/// How far the clocks of synchronized nodes may be apart.
const CLOCK_SKEW: Duration = Duration::from_millis(50);
/// A partition whose log time lags by more than this is not waited for.
const CLOCK_WAIT_MS_MAX: u64 = 10_000;
const MARKER: &str = ".incomplete-";
const MARKER_DIGITS: usize = 12;
const PARTITIONS_AT_ONCE: usize = 4;
/// Attempts at a change whose response was lost.
const TRIES: usize = 5;
/// Long enough for the largest batch.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The Kafka settings that [`CompactionSettings`] covers.
const COMPACTION_SETTINGS: [&str; 5] =
    [Cleanup::POLICY, Cleanup::DELETE_RETENTION, Cleanup::LAG_MIN, Cleanup::LAG_MAX, Cleanup::DIRTY_RATIO];

struct Restore<'a> {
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
    session: &'a Session,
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
) -> Result<(), Failure> {
    if TopicKind::of(name) != TopicKind::Records {
        return Err(Failure::usage(format!("{name} can only be restored into a new cluster, with --dir")));
    }
    validate_topic_name(new).map_err(|error| Failure::usage(format!("--as: {error}")))?;
    let client = common.client()?;
    let topics = client.list_topics().await?;
    let existing = topics.iter().find(|topic| topic.name == new);
    let markers = Vec::from_iter(topics.iter().map(|it| &it.name).filter(|it| it.starts_with(&marker_prefix(new))));
    let obstacle = match (existing, markers.first()) {
        (Some(_), None) => Some(format!("topic {new} already exists;")),
        // That marker would outlast this restore, and keep the new topic incomplete.
        (None, Some(marker)) => Some(format!("an unfinished restore has left topic {marker}; delete it, or")),
        _ => None,
    };
    if let Some(obstacle) = obstacle {
        return Err(Failure::precondition(format!("{obstacle} choose another name with --as")));
    }
    let source = shown(copier, "verified", BackedUpTopic::open(copier, folder, name, choice)).await;
    let source = source.map_err(|error| super::advised(choice, copy_failed(error)))?;
    if let Some(marker) = source.topic_names.iter().find(|it| it.starts_with(&marker_prefix(name))) {
        let cause = format!("{name} was only partly restored when this backup was taken, as topic {marker} shows");
        if !choice.force {
            return Err(Failure::precondition(format!("{cause}; choose an earlier --backup, or add --force")));
        }
        eprintln!("{cause}");
    }
    if existing.is_some_and(|topic| !markers.contains(&&marker_of(topic, &source))) {
        return Err(Failure::precondition(format!(
            "topic {new} already exists, and this restore did not create it; choose another name with --as. To resume \
             the restore that left {}, use its --backup and --at",
            markers[0]
        )));
    }
    let warnings = Box::pin(super::schemas::check(&client, (copier, folder), &source, choice)).await?;
    let round_starts = shown(copier, "read", round_starts(copier, &source)).await.map_err(copy_failed)?;
    let at = choice.at.map(|at| format!(" --at @{}", at.0)).unwrap_or_default();
    let point = format!("--backup {}{at}", source.backup.time.0);
    let verb = if existing.is_some() { "resuming the restore of" } else { "restoring" };
    eprintln!("{verb} {name} as {new} from the backup of {} ({point})", source.backup.taken());
    if let Some(earlier) = &source.namesake {
        let created = utc_text(source.topic.created);
        eprintln!("{name} was created again at {created}; for the earlier topic, use --backup {}", earlier.time.0);
    }

    let client = common.client_with(ClientOptions {
        timeout: common.timeout,
        unreachable_timeout: common.timeout,
        attempt_timeout: ATTEMPT_TIMEOUT,
        ..ClientOptions::default()
    })?;
    let target = match existing {
        Some(topic) => topic.clone(),
        None => interruptible(create(&client, new, &source)).await.map_err(|failure| {
            failure.advised(&format!("nothing was restored; if this left an empty topic {new}, delete it and retry"))
        })?,
    };
    let marker = marker_of(&target, &source);
    let restore = Restore {
        client,
        copier: Copier::new(copier.disk.clone(), copier.sizes),
        source: &source,
        target,
        round_starts,
    };
    let total_bytes = async { Some(source.partitions.iter().map(|partition| partition.bytes).sum::<u64>()) };
    let copied = with_bar(&restore.copier, "copied", total_bytes, interruptible(restore.fill(&marker))).await;
    let copied = copied.map_err(|failure| {
        let mut advice = format!("{new} is incomplete while topic {marker} exists. To start again, delete both topics");
        if !failure.is_precondition() {
            advice += &format!("; to resume, repeat the command with {point}");
        }
        failure.advised(&advice)
    })?;
    restore.report(common, &copied, warnings)
}

async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    unless_stopped(work).await.unwrap_or_else(|| Err(Failure::failed("the restore was interrupted")))
}

fn marker_prefix(topic: &str) -> String {
    String::from_iter(topic.chars().take(TOPIC_NAME_BYTES_MAX - MARKER.len() - MARKER_DIGITS)) + MARKER
}

fn marker_of(target: &Topic, source: &BackedUpTopic) -> String {
    let digest = blake3::keyed_hash(source.fingerprint().as_bytes(), target.id.as_bytes()).to_string();
    marker_prefix(&target.name) + &digest[..MARKER_DIGITS]
}

/// Creates the topic and its marker. Compaction and a low batch limit come last, because older records may violate them.
async fn create(client: &Client, name: &str, source: &BackedUpTopic) -> Result<Topic, Failure> {
    let new = NewTopic {
        partitions: Some(source.partitions.len() as u32),
        replication: Some(source.topic.replication.min(client.nodes().await?.len() as u32)),
        batch_bytes_max: Some(source.topic.batch_bytes_max.max(BATCH_BYTES_DEFAULT as u32)),
    };
    // Not repeated: after a lost response, an existing topic may be somebody else's.
    let topic = client.create_topic(name, &new).await?;
    let (marker, plain) = (marker_of(&topic, source), NewTopic::default());
    repeat(Some(Reason::TopicExists), || client.create_topic(&marker, &plain)).await?;
    Ok(topic)
}

/// Repeats an idempotent change that the client does not retry. `done` is the refusal of a change that was already made.
async fn repeat<T, F>(done: Option<Reason>, change: impl Fn() -> F) -> Result<(), ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut tries = 1..TRIES;
    loop {
        match change().await {
            Err(error) if done.is_some() && error.reason() == done => return Ok(()),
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
    async fn fill(&self, marker: &str) -> Result<BTreeMap<u32, Copied>, Failure> {
        let (client, Topic { name, id, .. }) = (&self.client, &self.target);
        let opened = (0..self.source.partitions.len() as u32).map(|number| client.open_session(name, number, SESSION));
        let sessions: Vec<Session> = stream::iter(opened).buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        // From here on, a topic that is created again rejects these sessions.
        client.check_topic_is(name, id).await?;
        let copied = self.copy(&sessions).await?;

        for (number, copied) in &copied {
            self.check_unchanged(*number, copied.records).await?;
        }
        client.check_topic_is(name, id).await?;
        client.alter_topic(name, None, Some(self.source.topic.batch_bytes_max)).await?;
        let compaction = compaction_of(&Cleanup::of(&self.source.kept_settings));
        if compaction != CompactionSettings::default() {
            repeat(None, || client.set_compaction(name, compaction, None)).await?;
        }
        repeat(Some(Reason::UnknownTopic), || client.delete_topic(marker)).await?;
        Ok(copied)
    }

    async fn check_unchanged(&self, number: u32, records: u64) -> Result<(), Failure> {
        let tail = self.client.tail(&self.target.name, number, false).await?;
        if (tail.start.0, tail.tail.0) != (0, records) {
            return Err(self.changed(number));
        }
        Ok(())
    }

    /// Copies all partitions, a round at a time.
    async fn copy(&self, sessions: &[Session]) -> Result<BTreeMap<u32, Copied>, Failure> {
        let has_log_time = self.source.topic.settings.has_log_time;
        let mut copies = Vec::from_iter((0..).zip(sessions).map(|(number, session)| PartitionCopy {
            number,
            session,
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
        let PartitionCopy { number, session, reader: open, next, copied } = copy;
        let Some(reader) = open else { return Ok(None) };
        if copied.records == 0 && next.is_none() {
            self.check_unchanged(*number, session.records).await?;
        }
        let (mut batch, before) = (BatchBuilder::new(), copied.records);
        let mut appended = before.max(session.records);
        loop {
            if next.is_none() {
                *next = reader.next_record().await.map_err(copy_failed)?;
            }
            let Some(record) = next.take_if(|_| end.is_none_or(|end| Rank::of(reader.log_time(), *number) < end))
            else {
                break;
            };
            let first = if copied.records == 0 { record.offset.0 } else { copied.old_offsets.start };
            (copied.old_offsets, copied.records) = (first..record.offset.0 + 1, copied.records + 1);
            let stored = Vec::from_iter(record.headers);
            copied.escaped_headers += stored.iter().filter(|it| std::str::from_utf8(&it.key).is_err()).count() as u64;
            if copied.records <= session.records {
                continue;
            }
            if let Some(time) = after.take() {
                self.await_log_time(*number, time).await?;
            }
            let names = Vec::from_iter(stored.iter().map(|header| header.key_escaped()));
            let headers = Vec::from_iter(names.iter().zip(&stored).map(|(name, it)| (&**name, it.value.as_deref())));
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let record = RecordRef { key, value, headers: &headers, timestamp: record.timestamp };
            if batch.len() == BATCH_RECORDS_MAX || batch.bytes_with(&record) > BATCH_BYTES_DEFAULT {
                appended = self.append(*number, session, appended, std::mem::take(&mut batch)).await?;
            }
            batch.push(record).map_err(ClientError::Record)?;
        }
        self.append(*number, session, appended, batch).await?;
        if next.is_none() {
            *open = None; // frees its buffers
        }
        match end.is_some() && copied.records > before {
            true => Ok(Some(self.client.log_time(&self.target.name, *number, CLOCK_SESSION).await?.unwrap_or(0))),
            false => Ok(None),
        }
    }

    /// Waits until a partition's log time has passed `time`. Its leader's clock may be behind those of the others.
    async fn await_log_time(&self, number: u32, time: u64) -> Result<(), Failure> {
        let mut backoff = Backoff::REQUEST;
        loop {
            match self.client.log_time(&self.target.name, number, CLOCK_SESSION).await? {
                Some(now) if now > time => return Ok(()),
                Some(now) if time - now > CLOCK_WAIT_MS_MAX => {
                    return Err(Failure::failed(format!(
                        "a clock was set back during the restore: other partitions have records from {} ahead of {}/{number}, \
                         whose newer values would count as older until then",
                        duration_text((time - now).next_multiple_of(1_000)),
                        self.target.name
                    )));
                }
                Some(_) => backoff.wait().await,
                // An older server does not report it.
                None => break,
            }
        }
        tokio::time::sleep(CLOCK_SKEW).await;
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
        if batch.is_empty() {
            return Ok(offset);
        }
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
                    self.client.alter_topic(name, None, Some(BATCH_BYTES_MAX as u32)).await?;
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

    fn report(&self, common: &Common, copied: &BTreeMap<u32, Copied>, warnings: Vec<String>) -> Result<(), Failure> {
        let (source, new, mut out) = (self.source, &self.target.name, common.out());
        tell_head(&mut out, &source.head, &source.absent)?;
        for (partition, (number, Copied { records, old_offsets, .. })) in source.partitions.iter().zip(copied) {
            let Range { start, end } = *old_offsets;
            let shift = (end - start == *records).then_some(start);
            let offsets = match shift {
                _ if *records == 0 => String::new(),
                Some(0) => ", with the same offsets".to_owned(),
                Some(shift) => format!(", with offsets lower by {shift}"),
                None => format!(", renumbered from 0; the old offsets {start} to {} had gaps", end - 1),
            };
            let (mut line, count) = (ending_json(&partition.ending), counted(*records, "record"));
            line["records"] = json!(records);
            line["old_offsets"] = json!([start, end]);
            line["offsets_lower_by"] = json!(shift);
            out.print(line, &format!("  {}\n    {new}/{number} has {count}{offsets}", partition.ending))?;
        }
        let records: u64 = copied.values().map(|it| it.records).sum();
        let mut notes = self.notes(copied.values().map(|it| it.escaped_headers).sum());
        notes.extend(warnings);
        let groups = source.consumer_groups.as_ref().map(|all| Vec::from_iter(all.iter().map(|group| &**group)));
        let summary = json!({
            "what": "topic", "topic": new, "source": &*source.topic.name, "records": records, "notes": notes,
            "backup_time_ms": source.backup.time.0, "absent_consumer_groups": groups,
            "earlier_topic_backup_time_ms": source.namesake.as_ref().map(|backup| backup.time.0),
        });
        out.print(summary, &format!("topic {new} is ready, with {}", counted(records, "record")))?;
        out.flush()?;
        notes.iter().for_each(|note| eprintln!("{note}"));
        Ok(())
    }

    /// How the new topic differs from the old one.
    fn notes(&self, escaped_headers: u64) -> Vec<String> {
        let (BackedUpTopic { topic: old, kept_settings, .. }, new) = (self.source, &self.target.name);
        let groups = match self.source.consumer_groups.as_deref() {
            Some([]) => String::new(),
            Some(groups) => format!("; the backup has offsets of these consumer groups: {}", listed(groups)),
            None => "; the backup's consumer groups cannot be read, so run `balsa backup verify`".to_owned(),
        };
        let mut notes = vec![format!("committed offsets, queues and permissions were not restored{groups}")];
        let age = old.settings.retention_ms.map(|ms| format!(" --retention {}", duration_text(ms)));
        let size = old.settings.retention_bytes.map(|bytes| format!(" --retention-bytes {bytes}B"));
        let limits = String::from_iter(age.into_iter().chain(size));
        if !limits.is_empty() && Cleanup::of(kept_settings).deletes {
            notes
                .push(format!("retention is off, to keep the records; to turn it on: balsa topic alter {new}{limits}"));
        }
        let others = kept_settings.iter().map(|(name, value)| (&**name, &**value));
        let others = others.chain(old.settings.has_log_time.then_some(("message.timestamp.type", "LogAppendTime")));
        let others = others.filter(|(name, _)| !COMPACTION_SETTINGS.contains(name));
        let others = Vec::from_iter(others.map(|(name, value)| format!("{name}={value}")));
        if !others.is_empty() {
            notes.push(format!("these settings were not restored; add them with kafka-configs: {}", others.join(" ")));
        }
        if self.target.replication < old.replication {
            let replicas = counted(self.target.replication.into(), "replica");
            notes.push(format!("{new} has {replicas} instead of {}, for lack of nodes", old.replication));
        }
        if escaped_headers > 0 {
            notes.push(format!(
                "invalid UTF-8 was escaped, as in \\xff, in {}",
                counted(escaped_headers, "header name")
            ));
        }
        notes
    }
}
