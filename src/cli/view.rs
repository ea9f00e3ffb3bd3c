//! `balsa view`: presents a topic as a table with the latest value of each key.
//!
//! The table is stored in a local database, and each run resumes at the offsets that the previous run reached.
//! `balsa_records::view` builds it and prints its entries.

use balsa_client::views::{ask_owner, Entry, Standing, View, ViewError, ViewOptions};
use balsa_client::Client;
use balsa_records::schema::{Decoder, Writer};
use balsa_records::view::{self, Printer};
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{counted, grouped, stderr_is_terminal, Out, Table};
use balsa_terminal::{signals, Common};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a view may take to write what it has seen.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a lookup waits for a process that has the view open and does not answer, and how often it tries.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(5);
const IN_USE_RETRY: Duration = Duration::from_millis(50);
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
    /// Directory for views; a deleted view is rebuilt from the records that the topic still has
    #[arg(long, global = true, default_value = "balsa-views", value_name = "DIR")]
    dir: PathBuf,
    /// Use the cached view without catching up first
    #[arg(long, global = true)]
    now: bool,
    /// Print keys and values that have a schema as JSON
    #[arg(long, global = true)]
    decode: bool,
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
        /// Encode the JSON key with this subject's latest schema
        #[arg(long, value_name = "SUBJECT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        key_schema: Option<String>,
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
    let client = common.client()?;
    let mut printer = Printer {
        out: common.out(),
        topic: &args.topic,
        shows_keys: matches!(args.action, Action::List { .. }),
        decoder: args.decode.then(|| Decoder::new(&client)),
    };
    if let Action::Get { key, key_schema } = &args.action {
        let stored = stored_key(&client, key, key_schema.as_deref()).await?;
        let entry = look_up(&client, &args, &stored).await?;
        let entry = entry.ok_or_else(|| Failure::not_found(format!("{} has no key {key:?}", args.topic)))?;
        printer.print(&(stored.into(), Some(entry))).await?;
    } else {
        let view = Arc::new(open(&client, &args, None).await?);
        let shown = tokio::select! {
            shown = show(&mut printer, &client, &view, &args) => shown,
            // Without a socket, lookups fail as if this were any other program.
            Ok(()) = view.serve_lookups() => Ok(()),
        };
        if let Some(view) = Arc::into_inner(view) {
            close(view).await;
        }
        shown?;
    }
    printer.out.flush()?;
    printer.decoder.map_or(Ok(()), Decoder::finish)
}

async fn open(client: &Client, args: &ViewArgs, only_key: Option<&[u8]>) -> Result<View, ViewError> {
    let mut options = ViewOptions::new(&args.dir);
    options.anew = matches!(args.action, Action::Rebuild);
    options.only_key = only_key.map(<[u8]>::to_vec);
    let view = view::open(client, &args.topic, options).await?;
    if let Some(reason) = view.built_anew() {
        eprintln!("balsa: rebuilding the view: {reason}");
    }
    Ok(view)
}

async fn close(view: View) {
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, view.close()).await; // what is not written is read again
}

/// Reads a key from the view, or asks the process that has it open.
async fn look_up(client: &Client, args: &ViewArgs, key: &[u8]) -> Result<Option<Entry>, ViewError> {
    let deadline = Instant::now() + IN_USE_TIMEOUT;
    let mut only_key = Some(key);
    loop {
        let view = match open(client, args, only_key).await {
            Err(ViewError::InUse(dir)) if Instant::now() < deadline => {
                if let Some(entry) = ask_owner(client, &args.topic, &dir, key, !args.now).await? {
                    return Ok(entry);
                }
                tokio::time::sleep(IN_USE_RETRY).await;
                continue;
            }
            opened => opened?,
        };
        let found = catch_up(&view, args).await.and_then(|()| view.get(key));
        close(view).await;
        match found {
            // Catching up has met damage in another range. Verifying all of them leads to a rebuild.
            Err(ViewError::Stopped(cause)) if matches!(*cause, ViewError::Database(_)) && only_key.is_some() => {
                only_key = None;
            }
            found => return found,
        }
    }
}

async fn catch_up(view: &View, args: &ViewArgs) -> Result<(), ViewError> {
    // What was just begun has nothing to say yet.
    if !args.now || view.built_anew().is_some() || matches!(args.action, Action::Rebuild) {
        reach_end(view).await?;
    }
    Ok(())
}

async fn show(printer: &mut Printer<'_>, client: &Client, view: &Arc<View>, args: &ViewArgs) -> Result<(), Failure> {
    catch_up(view, args).await?;
    let Action::List { prefix, follow } = &args.action else {
        return Ok(describe(&mut printer.out, &args.topic, &view.standing())?);
    };
    let changes = match args.decode {
        true => view::list_decoded(printer, view.clone(), prefix.clone()).await?,
        false => view::list(printer, view, prefix)?,
    };
    if *follow {
        client.keep_discovering();
        signals::while_wanted(view::follow(printer, view, changes)).await?;
    }
    Ok(())
}

async fn stored_key(client: &Client, key: &str, subject: Option<&str>) -> Result<Vec<u8>, Failure> {
    let Some(subject) = subject else { return Ok(key.into()) };
    let writer = Writer::fetch(client, subject, None, None).await?;
    writer.encode(key.as_bytes(), None).map_err(|problem| Failure::usage(format!("the key {problem}")))
}

/// Waits until the view has seen all there is, and shows people how far it is.
async fn reach_end(view: &View) -> Result<(), ViewError> {
    let reached = view.reach_end();
    tokio::pin!(reached);
    let mut shown = false;
    loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut reached).await {
            Ok(ended) => {
                if shown {
                    eprintln!();
                }
                return ended;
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

fn describe(out: &mut Out, topic: &str, standing: &Standing) -> io::Result<()> {
    let (mut table, mut partitions) = (Table::new(&["PARTITION", "FROM", "SEEN TO"]), Vec::new());
    for (partition, span) in &standing.partitions {
        table.row(&[partition, &grouped(span.from.0), &grouped(span.next.0)]);
        partitions.push(json!({"partition": partition, "from": span.from.0, "next": span.next.0}));
    }
    let text = format!("{} of {topic}\n{}", counted(standing.entries, "key"), table.text());
    out.print(json!({"topic": topic, "entries": standing.entries, "partitions": partitions}), &text)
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
