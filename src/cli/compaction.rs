//! The compaction options of `balsa topic`, the command `topic compact`, and the status in `topic describe`.
//!
//! The cluster performs a requested pass. The command only watches it, and can be interrupted at any time.

use balsa_client::{Client, ClientError, CompactionSettings, CompactionStatus, Topic};
use balsa_common::ids::TimestampMs;
use balsa_notation::moment::{duration_text, moment_text};
use balsa_terminal::bar::Bar;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, cell, counted, Out, Table};
use balsa_terminal::{signals, values};
use clap::Args;
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::{json, Value};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(200);
const REQUESTS_IN_FLIGHT: usize = 64;
/// The leader retries a pass, so the reason that it reports at first may be outdated.
const STUCK_TIMEOUT: Duration = Duration::from_secs(3);
const CONTINUES: &str = "requested passes continue in the background; `balsa topic describe` shows their progress";

/// The options that `create` and `alter` share.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct CompactionArgs {
    /// Keep only the newest record of each key
    ///
    /// Records then need a key. A retention still applies, also to the newest record of a key.
    #[arg(long)]
    compact: bool,
    /// Keep tombstones this long after compacting them; 0s is allowed [default: 1d]
    #[arg(long, value_name = "TIME", value_parser = values::parse_ms, hide_short_help = true)]
    tombstone_retention: Option<u64>,
    /// Never compact records younger than this [default: 0s]
    #[arg(long, value_name = "TIME", value_parser = values::parse_ms, hide_short_help = true)]
    compaction_lag_min: Option<u64>,
    /// Compact once an uncompacted record is this old [default: none]
    #[arg(long, value_name = "TIME", value_parser = lag_max, hide_short_help = true)]
    compaction_lag_max: Option<u64>,
    /// Compact once this share of a partition is uncompacted [default: 0.5]
    #[arg(long, value_name = "RATIO", value_parser = ratio, hide_short_help = true)]
    dirty_ratio: Option<f64>,
}

fn lag_max(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(CompactionSettings::UNLIMITED_MS),
        text => values::duration(text).map(|lag| lag.as_millis() as u64),
    }
}

fn ratio(text: &str) -> Result<f64, String> {
    let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.ok_or_else(|| "expected a number from 0 to 1, as in 0.5".to_owned())
}

impl CompactionArgs {
    /// `None` if no option was given.
    pub(super) fn change(self, no_compact: bool) -> Option<CompactionSettings> {
        let mut change = CompactionSettings::default();
        change.enabled = (self.compact || no_compact).then_some(self.compact);
        change.tombstone_retention_ms = self.tombstone_retention;
        change.lag_ms_min = self.compaction_lag_min;
        change.lag_ms_max = self.compaction_lag_max;
        change.dirty_ratio_min = self.dirty_ratio;
        (change != CompactionSettings::default()).then_some(change)
    }
}

/// A requested pass over one partition.
struct WatchedPass {
    partition: u32,
    request: u64,
    before: CompactionStatus,
    now: CompactionStatus,
    stuck_since: Option<Instant>,
}

impl WatchedPass {
    async fn request(client: &Client, topic: &str, partition: u32) -> Result<WatchedPass, Failure> {
        let before = client.compaction_status(topic, partition).await?;
        if !before.enabled {
            let advice = format!("`balsa topic alter {topic} --compact` enables compaction");
            return Err(Failure::precondition(format!("topic {topic} is not compacted")).advised(&advice));
        }
        let request = client.request_compaction(topic, partition).await?;
        Ok(WatchedPass { partition, request, now: before.clone(), before, stuck_since: None })
    }

    /// The client retries through elections, so an error means an outage longer than `--timeout`.
    async fn poll(&mut self, client: &Client, topic: &str) -> Result<(), Failure> {
        let what = format!("{topic}/{}", self.partition);
        let status = client.compaction_status(topic, self.partition).await;
        self.now =
            status.map_err(|error| Failure::from(error).about(&format!("cannot follow the pass over {what}")))?;
        if self.now.group != self.before.group {
            return Err(Failure::precondition(format!("{what} was recreated or recovered during the pass")));
        }
        if !self.now.enabled {
            return Err(Failure::precondition(format!("compaction of {topic} was turned off during the pass")));
        }
        let Some(reason) = self.now.stuck.as_ref().filter(|_| !self.is_done()) else {
            self.stuck_since = None;
            return Ok(());
        };
        if self.stuck_since.get_or_insert_with(Instant::now).elapsed() < STUCK_TIMEOUT {
            return Ok(());
        }
        let stuck = Failure::failed(format!("compaction of {what} is stuck: {reason}"));
        Err(stuck.advised("the pass continues automatically once that is resolved"))
    }

    fn is_done(&self) -> bool {
        self.now.served >= self.request
    }

    fn offsets(&self) -> u64 {
        self.before.tail.0.saturating_sub(self.before.start.0)
    }

    fn offsets_done(&self) -> u64 {
        match &self.now.remaining {
            _ if self.is_done() => self.offsets(),
            Some(remaining) => remaining.start.0.saturating_sub(self.before.start.0).min(self.offsets()),
            None => 0,
        }
    }

    /// Records that existed at the request, and that the pass left alone.
    fn skipped(&self) -> u64 {
        self.before.tail.0.saturating_sub(self.now.cleaned_up_to.max(self.now.start).0)
    }
}

/// Requests a pass over each partition, and waits for all of them.
pub(super) async fn compact(out: &mut Out, client: &Client, topic: &str) -> Result<(), Failure> {
    // A script that erases data must not take an interruption for success.
    let interrupted = || Failure::failed("interrupted before compaction finished").advised(CONTINUES);
    let passes = signals::unless_stopped(run_passes(client, topic)).await.ok_or_else(interrupted)??;
    if out.is_json() {
        for pass in &passes {
            out.json(&json!({"topic": topic, "partition": pass.partition, "compaction": status_json(&pass.now)}))?;
        }
    }
    let saved: u64 = passes.iter().map(|pass| pass.now.saved_bytes.saturating_sub(pass.before.saved_bytes)).sum();
    let grown: u64 = passes.iter().map(|pass| pass.now.grown_bytes.saturating_sub(pass.before.grown_bytes)).sum();
    let change = match saved.checked_sub(grown) {
        Some(saved) => format!("{} saved", bytes_text(saved)),
        None => format!("grew by {}, because Balsa compresses less well than the producer", bytes_text(grown - saved)),
    };
    eprintln!("compacted topic {topic}: {}, {change}", counted(passes.len() as u64, "partition"));
    let skipped: u64 = passes.iter().map(WatchedPass::skipped).sum();
    if skipped > 0 {
        eprintln!(
            "skipped {} because of --compaction-lag-min or an open transaction; another pass follows by itself",
            counted(skipped, "record")
        );
    }
    Ok(())
}

async fn run_passes(client: &Client, topic: &str) -> Result<Vec<WatchedPass>, Failure> {
    let partitions = client.describe_topic(topic).await?.partitions.len() as u32;
    let requests = stream::iter(0..partitions).map(|partition| WatchedPass::request(client, topic, partition));
    let mut passes: Vec<WatchedPass> = requests.buffered(REQUESTS_IN_FLIGHT).try_collect().await?;
    let mut bar = Bar::counting("offsets");
    while !passes.iter().all(WatchedPass::is_done) {
        tokio::time::sleep(POLL).await;
        let polls = passes.iter_mut().filter(|pass| !pass.is_done()).map(|pass| pass.poll(client, topic));
        stream::iter(polls).buffer_unordered(REQUESTS_IN_FLIGHT).try_collect::<()>().await?;
        let total = passes.iter().map(WatchedPass::offsets).sum();
        bar.update(passes.iter().map(WatchedPass::offsets_done).sum(), Some(total));
    }
    Ok(passes)
}

/// What `topic describe` adds for a compacted topic.
pub(super) struct Description {
    settings: CompactionSettings,
    /// By partition number.
    statuses: Vec<Result<CompactionStatus, ClientError>>,
}

impl Description {
    /// `None` unless the topic is compacted.
    pub(super) async fn of(client: &Client, topic: &Topic) -> Option<Description> {
        if !topic.is_compacted() {
            return None;
        }
        let statuses = topic.partitions.iter().map(|it| client.compaction_status(&topic.name, it.partition));
        Some(Description { settings: topic.compaction, statuses: futures::future::join_all(statuses).await })
    }

    /// Why the status of a partition is unknown.
    pub(super) fn into_error(self) -> Option<ClientError> {
        self.statuses.into_iter().find_map(Result::err)
    }

    pub(super) fn add_to(&self, topic: &mut Value) {
        topic["compaction"] = settings_json(self.settings);
        for (number, status) in self.statuses.iter().enumerate() {
            topic["partitions"][number]["compaction"] = status.as_ref().map_or(Value::Null, status_json);
        }
    }

    pub(super) fn text(&self) -> String {
        let mut table = Table::new(&["PARTITION", "CLEANED-UP-TO", "LAST-PASS", "TOOK", "SAVED", "STATE"]);
        for (number, status) in self.statuses.iter().enumerate() {
            let Ok(status) = status else {
                table.row(&[&number, &"?", &"?", &"?", &"?", &"?"]);
                continue;
            };
            let second = status.last_pass.and_then(|pass| moment_text(TimestampMs(pass.finished.0 / 1_000 * 1_000)));
            let took = status.last_pass.map(|pass| format!("{:.1}s", pass.took_ms as f64 / 1e3));
            let (saved, state) = (bytes_text(status.saved_bytes), state_text(status));
            table.row(&[&number, &status.cleaned_up_to, &cell(second, "never"), &cell(took, "-"), &saved, &state]);
        }
        format!("compacted: {}\n{}", settings_text(self.settings), table.text())
    }
}

fn state_text(status: &CompactionStatus) -> String {
    match (&status.stuck, &status.remaining) {
        (Some(reason), _) => format!("stuck: {reason}"),
        (None, Some(remaining)) => format!("running: at offset {} of {}", remaining.start, remaining.end),
        (None, None) if status.requested > status.served => "requested".to_owned(),
        (None, None) => "idle".to_owned(),
    }
}

fn lag_limit(settings: CompactionSettings) -> Option<u64> {
    settings.lag_ms_max.filter(|ms| *ms < CompactionSettings::UNLIMITED_MS)
}

fn settings_text(settings: CompactionSettings) -> String {
    let parts = [
        settings.tombstone_retention_ms.map(|ms| format!("tombstones kept for {}", duration_text(ms))),
        settings.dirty_ratio_min.map(|ratio| format!("dirty ratio {ratio}")),
        settings.lag_ms_min.filter(|ms| *ms > 0).map(|ms| format!("lag at least {}", duration_text(ms))),
        lag_limit(settings).map(|ms| format!("lag at most {}", duration_text(ms))),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

pub(super) fn settings_json(settings: CompactionSettings) -> Value {
    json!({
        "tombstone_retention_ms": settings.tombstone_retention_ms,
        "lag_ms_min": settings.lag_ms_min,
        "lag_ms_max": lag_limit(settings),
        "dirty_ratio": settings.dirty_ratio_min,
    })
}

fn status_json(status: &CompactionStatus) -> Value {
    let pass = status.remaining.as_ref().map(|left| json!({"cursor": left.start.0, "through": left.end.0}));
    let last = status.last_pass.map(|pass| json!({"time_ms": pass.finished.0, "took_ms": pass.took_ms}));
    json!({
        "cleaned_up_to": status.cleaned_up_to.0,
        "requested": status.requested > status.served,
        "pass": pass,
        "last_pass": last,
        "saved_bytes": status.saved_bytes,
        "stuck": status.stuck,
    })
}
