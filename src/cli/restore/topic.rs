//! `balsa restore --topic` and `balsa archive rebuild`: copy a topic's records into a new topic of a running cluster.
//!
//! `protection` refuses a copy that would be less protected. `target` writes it, as a mirror would.

mod report;

use super::protection::{check_permissions, guards_for};
use super::target::{self, Writer};
use crate::copying::{copy_failed, shown, with_bar};
use crate::exit::Failure;
use crate::signals::unless_stopped;
use crate::Common;
use balsa_batch::{BatchBuilder, Record, RecordRef};
use balsa_client::{Client, ClientError, ClientOptions};
use balsa_common::backoff::Backoff;
use balsa_common::clock::utc_text;
use balsa_common::ids::Offset;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_RECORDS_MAX};
use balsa_common::moment::duration_text;
use balsa_common::wire::internal::{target_topic::Stage, TargetTopic};
use balsa_mirror::inventory::{is_accepted, SESSIONS};
use balsa_mirror::{guards, machines, target::BACKUP};
use balsa_node::backup::{round_starts, BackedUpTopic, Choice, PartitionReader, Rank};
use balsa_node::recovery::Copier;
use balsa_state::catalog::{validate_topic_name, Tiering, TopicKind};
use balsa_state::partition::Guards;
use futures::{stream, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const CLOCK_SESSION: &str = "balsa-restore-clock";
/// A partition whose log time lags by more than this is not waited for.
const CLOCK_WAIT_MS_MAX: u64 = 10_000;
/// Until 0.6.0, a topic with this in its name stood beside a partly restored one. Backups may have those.
const MARKER: &str = ".incomplete-";
const PARTITIONS_AT_ONCE: usize = 4;
/// Long enough for the largest batch.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offsets {
    Renumbered,
    Kept,
    /// The committed offsets too.
    KeptWithGroups,
}

struct Restore<'a> {
    is_archived: bool,
    offsets: Offsets,
    accepted: &'a [String],
    client: Client,
    copier: Copier,
    source: &'a BackedUpTopic,
    target: TargetTopic,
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
    guards: Guards,
    /// The offsets in `guards` that the copy has not passed yet.
    untranslated: BTreeSet<Offset>,
    /// The others, each with the number of copied records below it.
    translated: BTreeMap<Offset, Offset>,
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
    accepted: &[String],
) -> Result<(), Failure> {
    if TopicKind::of(name) != TopicKind::Records {
        return Err(Failure::usage(format!("{name} can only be restored into a new cluster, with --dir")));
    }
    let destination = Destination::check(common, new, offsets, accepted).await?;
    let source = shown(copier, "verified", BackedUpTopic::open(copier, folder, name, choice)).await;
    let source = source.map_err(|error| super::advised(choice, copy_failed(error)))?;
    let has_marker = source.topic_names.iter().any(|it| it.starts_with(&format!("{name}{MARKER}")));
    if has_marker || source.partitions.iter().any(|it| it.unfinished_copy_of() == Some(BACKUP)) {
        let cause = format!("{name} was only partly restored when this backup was taken");
        if !choice.force {
            return Err(Failure::precondition(format!("{cause}; choose an earlier --backup, or add --force")));
        }
        eprintln!("{cause}");
    }
    destination.check_resumes(&source).await?;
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
    accepted: &'a [String],
    existing: Option<TargetTopic>,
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
        if existing.as_ref().is_some_and(|topic| matches!(topic.stage(), Stage::Local | Stage::Promoted)) {
            return Err(Failure::precondition(format!("topic {new} already exists; choose another name with --as")));
        }
        Ok(Destination { client, new, offsets, accepted, existing })
    }

    pub async fn check_resumes(&self, source: &BackedUpTopic) -> Result<(), Failure> {
        match &self.existing {
            Some(topic) if !target::is_begun_by(&self.client, topic, source, self.offsets).await? => {
                let why = format!("topic {} is an unfinished copy, and this restore did not create it", self.new);
                Err(Failure::precondition(why)
                    .advised("choose another name with --as, or resume it with the options that began it"))
            }
            _ => Ok(()),
        }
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
        let Destination { client, new, offsets, accepted, existing } = self;
        check_permissions(&client, source, new, accepted).await?;
        let guards = guards_for(&client, source, new, accepted).await?;
        let round_starts = shown(copier, "read", round_starts(copier, source)).await.map_err(copy_failed)?;
        let is_archived = is_archived(&client, new, source).await?;
        let target = match existing {
            Some(topic) => topic,
            None => interruptible(target::create(&client, new, source, is_archived)).await?,
        };
        let copier = Copier::new(copier.disk.clone(), copier.sizes);
        let restore = Restore { offsets, accepted, is_archived, client, copier, source, target, round_starts };
        let total_bytes = async { Some(source.partitions.iter().map(|partition| partition.bytes).sum::<u64>()) };
        let copied =
            with_bar(&restore.copier, "copied", total_bytes, interruptible(restore.fill(guards, &mut warnings))).await;
        let copied = copied.map_err(|failure| {
            failure.advised(&format!(
                "{new} is incomplete and read-only; delete it, or repeat the command with {point} to resume"
            ))
        })?;
        restore.report(common, &copied, warnings)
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
        let begun = (0..).zip(guards).map(|(number, guards)| self.begin(number, guards));
        let mut copies: Vec<_> = stream::iter(begun).buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        self.copy(&mut copies).await?;
        let stored = copies.iter_mut().map(|copy| self.store_guards(copy));
        stream::iter(stored).buffered(PARTITIONS_AT_ONCE).try_collect::<()>().await?;
        warnings.extend(target::finish(&self.client, &self.target, self.source, self.offsets).await?);
        Ok(copies.into_iter().map(|copy| (copy.number, copy.copied)).collect())
    }

    async fn begin(&self, number: u32, guards: Guards) -> Result<PartitionCopy<'_>, Failure> {
        let (stored, has_log_time) =
            (&self.source.partitions[number as usize], self.source.topic.settings.has_log_time);
        Ok(PartitionCopy {
            number,
            writer: Writer::begin(&self.client, &self.target, number, self.source, self.offsets).await?,
            reader: Some(PartitionReader::new(&self.copier, stored, has_log_time)),
            next: None,
            copied: Copied::default(),
            untranslated: guards.offsets(),
            translated: BTreeMap::new(),
            guards,
        })
    }

    async fn store_guards(&self, copy: &mut PartitionCopy<'_>) -> Result<(), Failure> {
        if self.offsets == Offsets::Renumbered {
            let end = Offset(copy.copied.records);
            copy.guards.translate(|old| copy.translated.get(&old).copied().unwrap_or(end), end);
        }
        match guards::store(&self.client, &self.target, copy.number, &copy.guards).await {
            Err(failure) if failure.is_transient() => Err(failure),
            Err(_) if is_accepted(self.accepted, SESSIONS, &self.target.name) => Ok(()),
            stored => stored.map_err(|failure| {
                let advice = format!("to do without, add --accept {SESSIONS}");
                failure.about("cannot restore sessions, idempotency keys and fences").advised(&advice)
            }),
        }
    }

    /// Copies all partitions, a round at a time.
    async fn copy(&self, copies: &mut [PartitionCopy<'_>]) -> Result<(), Failure> {
        let mut last_time = None;
        for end in self.round_starts.iter().copied().map(Some).chain([None]) {
            let round = copies.iter_mut().map(|copy| self.copy_round(copy, last_time, end));
            let times: Vec<_> = stream::iter(round).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
            last_time = times.into_iter().fold(last_time, Ord::max);
        }
        Ok(())
    }

    /// Copies the records whose rank is below `end`, and gives them a log time after `after`. Unless this is the last
    /// round, returns a log time that none of them exceeds.
    async fn copy_round(
        &self,
        copy: &mut PartitionCopy<'_>,
        mut after: Option<u64>,
        end: Option<Rank>,
    ) -> Result<Option<u64>, Failure> {
        let PartitionCopy { number, writer, reader: open, next, copied, untranslated, translated, .. } = copy;
        let Some(reader) = open else { return Ok(None) };
        let (mut batch, before) = (BatchBuilder::new(), copied.records);
        // The new offset after the records so far.
        let end_of =
            |copied: &Copied| if self.offsets == Offsets::Renumbered { copied.records } else { copied.old_offsets.end };
        loop {
            if next.is_none() {
                *next = reader.next_record().await.map_err(copy_failed)?;
            }
            let Some(record) = next.take_if(|_| end.is_none_or(|end| Rank::of(reader.log_time(), *number) < end))
            else {
                break;
            };
            while untranslated.first().is_some_and(|old| *old <= record.offset) {
                translated.extend(untranslated.pop_first().map(|old| (old, Offset(copied.records))));
            }
            let batch_end = end_of(copied);
            let first = if copied.records == 0 { record.offset.0 } else { copied.old_offsets.start };
            (copied.old_offsets, copied.records) = (first..record.offset.0 + 1, copied.records + 1);
            let stored = Vec::from_iter(record.headers);
            copied.escaped_headers += stored.iter().filter(|it| std::str::from_utf8(&it.key).is_err()).count() as u64;
            let offset = end_of(copied) - 1;
            if offset < writer.end {
                continue;
            }
            if let Some(time) = after.take() {
                self.await_log_time(*number, time).await?;
            }
            let names = Vec::from_iter(stored.iter().map(|header| header.key_escaped()));
            let headers = Vec::from_iter(names.iter().zip(&stored).map(|(name, it)| (&**name, it.value.as_deref())));
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            let record = RecordRef { key, value, headers: &headers, timestamp: record.timestamp };
            if offset != batch_end
                || batch.len() == BATCH_RECORDS_MAX
                || batch.bytes_with(&record) > BATCH_BYTES_DEFAULT
            {
                writer.push(std::mem::take(&mut batch), batch_end).await?;
            }
            batch.push(record).map_err(ClientError::Record)?;
        }
        writer.push(batch, end_of(copied)).await?;
        writer.flush(next.is_none()).await?;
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
}
