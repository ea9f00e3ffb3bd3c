//! The output of `balsa append`: receipts on standard output, then a summary and an exit code that cover every record.

use super::feed::Feed;
use super::file_progress::FileProgress;
use super::AppendOptions;
use balsa_client::{ClientError, Deliveries, Outcome, Reason, Receipt};
use balsa_common::ids::Offset;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{bytes_text, counted, grouped, stderr_is_terminal, Out};
use balsa_terminal::Common;
use parking_lot::Mutex;
use serde::Serialize;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const PROGRESS: Duration = Duration::from_millis(500);

/// One batch, as JSON.
#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    term: u64,
    hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u32>,
    /// `balsa receipt` must know that the term and the hash are those of a retry, and needs its time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    repeated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<u64>,
}

pub(super) struct Printer {
    out: Out,
    topic: String,
    verbose: bool,
    single: bool,
}

impl Printer {
    pub(super) fn new(common: &Common, args: &AppendOptions) -> Printer {
        Printer { out: common.out(), topic: args.topic.clone(), verbose: args.verbose, single: args.record.is_some() }
    }

    pub(super) fn print(&mut self, receipt: &Receipt) -> std::io::Result<()> {
        let Receipt { partition, offset, count, term, hash, timestamp, repeated } = receipt;
        if self.out.is_json() {
            self.out.json(&Line {
                topic: &self.topic,
                partition: *partition,
                offset: offset.0,
                term: term.0,
                hash: hash.to_string(),
                count: (!self.single).then_some(*count),
                repeated: *repeated,
                timestamp: repeated.then_some(timestamp.0),
            })?;
        } else if self.verbose {
            let (topic, end) = (&self.topic, offset.plus(u64::from(*count)));
            self.out.line(&format!("{topic}/{partition} offsets {offset}..{end} term {term} hash {hash}"))?;
        }
        self.out.flush()
    }
}

/// What came of the records so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) acknowledged: u64,
    pub(super) repeated: u64,
    pub(super) unknown: u64,
    pub(super) refused: u64,
    /// Per partition: the first and the last offset acknowledged.
    ranges: Vec<(u32, Offset, Offset)>,
    pub(super) failure: Option<ClientError>,
    /// Standard output failed; nothing is printed any more.
    pub(super) output: Option<Failure>,
}

impl Tally {
    /// Counts what became of a batch, and prints its receipt.
    pub(super) fn note(&mut self, printer: &mut Printer, count: u32, result: Result<Receipt, ClientError>) {
        let count = u64::from(count);
        match result {
            Ok(receipt) => {
                if self.output.is_none() {
                    self.output = printer.print(&receipt).err().map(Into::into);
                }
                self.acknowledged += count;
                self.repeated += if receipt.repeated { count } else { 0 };
                let end = receipt.offset.plus(count);
                match self.ranges.iter_mut().find(|(partition, ..)| *partition == receipt.partition) {
                    Some((_, first, last)) => (*first, *last) = ((*first).min(receipt.offset), (*last).max(end)),
                    None => self.ranges.push((receipt.partition, receipt.offset, end)),
                }
            }
            Err(error) => {
                match error.outcome() {
                    Outcome::MayHaveHappened => self.unknown += count,
                    Outcome::DidNotHappen => self.refused += count,
                }
                if self.failure.is_none() || matches!(self.failure, Some(ClientError::AfterFailure { .. })) {
                    self.failure = Some(error);
                }
            }
        }
    }
}

/// Takes deliveries until there are no more: prints, counts, shows progress, and notifies `failed`.
pub(super) async fn report(
    mut deliveries: Deliveries,
    mut printer: Printer,
    file_progress: FileProgress,
    shared: Arc<Mutex<Tally>>,
    failed: Arc<Notify>,
) {
    let started = Instant::now();
    let mut shown = started;
    let progress = stderr_is_terminal() && !std::io::stdin().is_terminal() && !file_progress.is_file();
    while let Some(delivery) = deliveries.next().await {
        if delivery.result.is_ok() {
            file_progress.count_done(delivery.count.into());
        }
        let mut tally = shared.lock();
        tally.note(&mut printer, delivery.count, delivery.result);
        if tally.failure.is_some() {
            failed.notify_one();
        }
        if progress && shown.elapsed() >= PROGRESS {
            shown = Instant::now();
            eprint!(
                "\r{} acknowledged in {:.0} s ",
                counted(tally.acknowledged, "record"),
                started.elapsed().as_secs_f64()
            );
        }
    }
    if progress && shown > started {
        eprint!("\r\x1b[K");
    }
}

/// Why the records ended.
pub(super) enum End {
    AtEof,
    Interrupted,
    BadInput(Failure),
    Failed,
}

/// The summary, and how it ended.
pub(super) fn conclude(
    args: &AppendOptions,
    feed: &Feed<'_>,
    tally: Tally,
    end: End,
    elapsed: Duration,
) -> Result<(), Failure> {
    feed.progress.finish();
    let seconds = elapsed.as_secs_f64().max(0.001);
    let Tally { acknowledged, unknown, refused, .. } = tally;
    let rate = grouped((acknowledged as f64 / seconds) as u64);
    let mut summary = format!("{} acknowledged by {}", counted(acknowledged, "record"), args.topic);
    summary.push_str(&format!(" in {seconds:.2} s ({rate}/s; {} sent)", bytes_text(feed.bytes)));
    let noun = if args.json || args.csv || args.takes_objects { "record" } else { "line" };
    if feed.skipped > 0 {
        summary.push_str(&format!("; {} skipped, appended by an earlier run", counted(feed.skipped, noun)));
    }
    if feed.blank > 0 {
        summary.push_str(&format!("; {} left out", counted(feed.blank, "blank line")));
    }
    if tally.repeated > 0 {
        summary.push_str(&format!("; {} of them sent more than once, appended once", grouped(tally.repeated)));
    }
    if unknown > 0 {
        summary.push_str(&format!("; {} may or may not be appended", grouped(unknown)));
    }
    if refused > 0 {
        summary.push_str(&format!("; {} read but not appended", grouped(refused)));
    }
    eprintln!("{summary}");
    let mut ranges = tally.ranges;
    ranges.sort_unstable();
    if !matches!(end, End::AtEof) || tally.failure.is_some() {
        for (partition, first, end) in &ranges {
            eprintln!("  {}/{partition}: acknowledged within offsets {first}..{end}", args.topic);
        }
    }
    let is_closed = matches!(tally.failure, Some(ClientError::Refused { reason: Reason::SessionUnknown, .. }));
    let again = match &args.session {
        Some(_) if is_closed => "the same command may start over, and repeat records that consumers have read",
        Some(_) => "run the same command again to resume: nothing is appended twice",
        None => "use --session NAME to make a run resumable without duplicates",
    };
    if let Some(failure) = tally.failure {
        let line = feed.line;
        let told = Failure::from(failure).about(&format!("appending stopped at or before line {line}")).advised(again);
        return Err(if unknown > 0 { told.turned_unknown() } else { told });
    }
    match end {
        End::BadInput(failure) if unknown > 0 => return Err(failure.turned_unknown()),
        End::BadInput(failure) => return Err(failure),
        End::Interrupted if unknown > 0 => return Err(Failure::unknown(format!("interrupted\n  {again}"))),
        _ if unknown > 0 => return Err(Failure::unknown(format!("timed out waiting for acknowledgements\n  {again}"))),
        End::Interrupted => return Err(Failure::failed(format!("interrupted after line {}\n  {again}", feed.line))),
        End::Failed => return Err(Failure::failed("appending stopped")),
        End::AtEof => {}
    }
    // The output comes last: that nobody reads it is no excuse for what went wrong before.
    tally.output.map_or(Ok(()), Err)
}
