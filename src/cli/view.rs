//! `balsa view`: presents a topic as a table with the latest value of each key.
//!
//! The table is stored in a local database, and each run resumes at the offsets that the previous run reached.

use super::exit::Failure;
use super::json_record::JsonRecord;
use super::output::{counted, grouped, stderr_is_terminal, Out, Table};
use super::{signals, Common};
use crate::client::views::{Change, Changes, Newest, Standing, View, ViewError, ViewOptions};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

/// How long a view may take to write what it has seen.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often progress is shown.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Query a topic as a table of the latest value of each key
#[derive(Debug, Args)]
#[command(after_help = "\
A record without a value deletes its key. Records without a key are skipped.

Examples:
  balsa append users --key-separator , < users.csv
  balsa view users get user7
  balsa view users list --prefix user --follow -o json")]
pub(super) struct ViewArgs {
    /// The topic
    topic: String,
    /// Cache directory for views; safe to delete
    #[arg(long, global = true, default_value = "balsa-views", value_name = "DIR")]
    dir: PathBuf,
    /// Use the cached view without catching up first
    #[arg(long, global = true)]
    now: bool,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the value of a key
    #[command(after_help = "Example:\n  balsa view users get user7")]
    Get {
        /// The key
        key: String,
    },
    /// Print tab-separated keys and values, sorted by key
    #[command(after_help = "Example:\n  balsa view users list --prefix user --follow -o json")]
    List {
        /// Only keys with this prefix
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        prefix: String,
        /// Keep printing changes until Ctrl-C; a deletion prints only the key
        #[arg(long, short)]
        follow: bool,
    },
    /// Show the number of entries and the offsets they cover
    #[command(after_help = "Example:\n  balsa view users describe")]
    Describe,
    /// Rebuild the view from the earliest record
    #[command(after_help = "Example:\n  balsa view users rebuild")]
    Rebuild,
}

pub(super) async fn run(common: &Common, args: ViewArgs) -> Result<(), Failure> {
    be_silent_about_damage();
    let mut options = ViewOptions::new(&args.dir);
    options.anew = matches!(args.action, Action::Rebuild);
    let view = View::open(&common.client()?, &args.topic, Newest, options).await?;
    if let Some(reason) = view.built_anew() {
        eprintln!("balsa: rebuilding the view: {reason}");
    }
    let answered = answer(common, &view, &args).await;
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, view.close()).await; // what is not written is read again
    answered
}

async fn answer(common: &Common, view: &View, args: &ViewArgs) -> Result<(), Failure> {
    // What was just begun has nothing to say yet.
    if !args.now || view.built_anew().is_some() || matches!(args.action, Action::Rebuild) {
        reach_end(view).await?;
    }
    let mut out = common.out();
    match &args.action {
        Action::Get { key } => {
            let entry = view.get(key.as_bytes())?;
            let entry = entry.ok_or_else(|| Failure::not_found(format!("{} has no key {key:?}", args.topic)))?;
            match out.is_json() {
                true => out.json(&JsonRecord::of_entry(&args.topic, key.as_bytes(), Some(&entry)))?,
                false => out.cells(&[&entry.value])?,
            }
        }
        Action::List { prefix, follow } => {
            let mut written = Ok(());
            let changes = view.list(prefix.as_bytes(), |key, entry| {
                written = print(&mut out, &args.topic, &(key, Some(entry)));
                written.is_ok()
            })?;
            written?;
            if *follow {
                signals::while_wanted(go_on(&mut out, view, changes, &args.topic)).await?;
            }
        }
        Action::Describe | Action::Rebuild => describe(&mut out, &args.topic, &view.standing())?,
    }
    Ok(out.flush()?)
}

/// Prints what changes.
async fn go_on(out: &mut Out, view: &View, mut changes: Changes, topic: &str) -> Result<(), Failure> {
    loop {
        out.flush()?;
        let Some(batch) = changes.next().await else {
            view.reach_end().await?; // says why it is written no more
            return Err(Failure::failed("the output fell too far behind the changes; run the command again"));
        };
        batch.iter().try_for_each(|change| print(out, topic, change))?;
    }
}

/// Waits until the view has seen all there is, and shows people how far it is.
async fn reach_end(view: &View) -> Result<(), Failure> {
    let reached = view.reach_end();
    tokio::pin!(reached);
    let mut shown = false;
    loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut reached).await {
            Ok(ended) => {
                if shown {
                    eprintln!();
                }
                return Ok(ended?);
            }
            Err(_) if stderr_is_terminal() => {
                let seen = view.standing().partitions.iter().map(|(_, span)| span.next.0 - span.from.0).sum();
                eprint!("\r{} seen", counted(seen, "offset"));
                let _ = io::stderr().flush();
                shown = true;
            }
            Err(_) => {}
        }
    }
}

fn print(out: &mut Out, topic: &str, (key, entry): &Change) -> io::Result<()> {
    match entry {
        _ if out.is_json() => out.json(&JsonRecord::of_entry(topic, key, entry.as_ref())),
        Some(entry) => out.cells(&[key, &entry.value]),
        None => out.cells(&[key]),
    }
}

fn describe(out: &mut Out, topic: &str, standing: &Standing) -> io::Result<()> {
    let (mut table, mut partitions) = (Table::new(&["PARTITION", "FROM", "SEEN TO"]), Vec::new());
    for (partition, span) in &standing.partitions {
        table.row(&[partition, &grouped(span.from.0), &grouped(span.next.0)]);
        partitions.push(json!({"partition": partition, "from": span.from.0, "next": span.next.0}));
    }
    let text = format!("{} of {topic}\n{}", counted(standing.entries, "key"), table.text());
    out.print(json!({"topic": topic, "entries": standing.entries, "partitions": partitions}), &text)
}

impl From<ViewError> for Failure {
    fn from(error: ViewError) -> Failure {
        Failure::from(&error)
    }
}

impl From<&ViewError> for Failure {
    fn from(error: &ViewError) -> Failure {
        match error {
            ViewError::Client(error) => error.into(),
            ViewError::Stopped(error) => Failure::from(&**error),
            ViewError::InUse(_) => {
                Failure::precondition(error.to_string()).advised("choose another directory with --dir")
            }
            ViewError::MissedDeletions { .. } => {
                Failure::failed(error.to_string()).advised("run the command again to rebuild the view")
            }
            error => Failure::failed(crate::common::telemetry::chain(error)),
        }
    }
}

/// The database panics where its files are damaged. That is caught, and the view is rebuilt silently.
fn be_silent_about_damage() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.location().is_some_and(|at| at.file().contains("sled-0")) {
            usual(panic);
        }
    }));
}
