//! `balsa machine check`: replays a state machine's log in two programs, and names the first command after which they
//! differ.
//!
//! Serializing the state after every command would take too long. So the programs are compared block by block, then
//! started again and compared record by record in the first block that differs.

use balsa_client::machine::replay::{first_fitting, no_beginning, shared_snapshots, Ask, Told, MARK};
use balsa_client::machine::snapshot::{difference, short, Snapshot};
use balsa_client::machine::surroundings::{Surroundings, Topic};
use balsa_client::machine::{Cluster, ErrorKind};
use balsa_client::{Chunk, ClientError, Reason};
use balsa_common::ids::Offset;
use balsa_terminal::exit::Failure;
use balsa_terminal::output::{self, counted, grouped};
use balsa_terminal::Common;
use base64::prelude::{Engine, BASE64_STANDARD};
use clap::{Args, Subcommand};
use futures::{stream, StreamExt, TryStreamExt};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

/// Records between two comparisons in the first pass.
const BLOCK_RECORDS: u64 = 1_000;
/// To get a snapshot and the records behind it, while the copies trim.
const ATTEMPTS: u32 = 5;
const WHO: [&str; 2] = ["in the old program", "in the new one"];

/// Tools for your own state machines
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  balsa machine check ledger --old './ledger-1 replay' --new './ledger-2 replay'")]
pub(super) struct MachineArgs {
    #[command(subcommand)]
    command: MachineCommand,
}

#[derive(Debug, Subcommand)]
enum MachineCommand {
    Check(CheckArgs),
}

/// Replay a state machine's log in two programs and report where they diverge
#[derive(Debug, Args)]
#[command(after_help = "\
Each program must call balsa::machine::replay. Nothing in the cluster changes.
Exits with 4 if they differ. With -o json: {\"equal\",\"commands\",\"from\",\"to\",\"record\",\"difference\"}.

Examples:
  balsa machine check ledger --old './ledger-1 replay' --new './ledger-2 replay'")]
struct CheckArgs {
    /// The state machine's topic
    topic: String,
    /// The current program, as a shell command
    #[arg(long, value_name = "COMMAND")]
    old: String,
    /// The new program, as a shell command
    #[arg(long, value_name = "COMMAND")]
    new: String,
    /// Start at the latest shared snapshot, even if the log is complete
    #[arg(long)]
    from_snapshot: bool,
}

/// What is replayed.
struct Recording {
    cluster: Cluster,
    snapshot: Option<Snapshot>,
    /// The records behind the snapshot: the copies may trim them at any moment.
    kept: Vec<Chunk>,
    span: Range<Offset>,
}

/// The first comparison that failed.
struct Parting {
    /// The records since the last one that held.
    within: Range<Offset>,
    /// The last of them, as text.
    record: Option<String>,
    told: [Told; 2],
}

pub(super) async fn run(common: &Common, args: MachineArgs) -> Result<(), Failure> {
    let MachineCommand::Check(args) = args.command;
    let recording = Recording::find(common, &args).await?;
    let Range { start, end } = recording.span;
    let (mut commands, mut parting) = recording.compare(&args, end).await?;
    if let Some(block) = parting.take() {
        (commands, parting) = recording.compare(&args, block.within.start).await?;
        if parting.is_none() {
            return Err(Failure::precondition(format!(
                "the programs differed before offset {}, and don't when run again: one of them is not deterministic",
                block.within.end
            )));
        }
    }
    let to = parting.as_ref().map_or(end, |parting| parting.within.start);
    let what = parting.as_ref().and_then(Parting::difference);
    let record = parting.as_ref().and_then(|parting| parting.record.clone());
    let since = if recording.snapshot.is_some() { "the newest shared snapshot" } else { "the log's beginning" };
    if commands == 0 && what.is_none() {
        return Err(Failure::not_found(format!("there is no command to compare since {since}, at offset {start}")));
    }
    let mut text = format!("equal in {} since {since}, at offset {start}", counted(commands, "command"));
    if parting.is_some() && what.is_none() {
        text += &format!("\na version that only the new program supports begins at offset {to}");
    }
    let json = json!({
        "equal": what.is_none(), "commands": commands, "from": start.0, "to": to.0, "record": record, "difference": what,
    });
    common.print(json, &text)?;
    let place = record.map_or("from the beginning".into(), |record| format!("after offset {to}, {record}"));
    what.map_or(Ok(()), |what| Err(Failure::precondition(format!("they differ {place}: {what}"))))
}

impl Parting {
    /// `None` if the old program just ends where a later version begins.
    fn difference(&self) -> Option<String> {
        let [old, new] = &self.told;
        let state = |told: &Told| BASE64_STANDARD.decode(&told.state).unwrap_or_default();
        Some(match (&old.stopped, &new.stopped) {
            (_, Some((_, why))) => format!("the new program stops: {why}"),
            (Some((ErrorKind::Version, _)), _) if self.record.is_some() => return None,
            (Some((_, why)), _) => format!("the old program stops: {why}"),
            _ if old.answer != new.answer => {
                format!("the reply is {} {} and {} {}", short(&old.answer), WHO[0], short(&new.answer), WHO[1])
            }
            _ => difference(&state(old), &state(new), WHO),
        })
    }
}

impl Recording {
    async fn find(common: &Common, args: &CheckArgs) -> Result<Recording, Failure> {
        let client = common.client()?;
        let topic = client.describe_topic(&args.topic).await?;
        let mut attempts = 1..ATTEMPTS;
        loop {
            match Recording::read(Cluster::new(&client, &topic), args.from_snapshot).await {
                Err(error) if error.reason() == Some(Reason::OffsetTrimmed) && attempts.next().is_some() => {}
                read => return read?.map_err(|start| Failure::not_found(no_beginning(start).to_string())),
            }
        }
    }

    /// Without a snapshot to begin from, the log's start.
    async fn read(cluster: Cluster, from_snapshot: bool) -> Result<Result<Recording, Offset>, ClientError> {
        let (span, mut kept) = (cluster.span(Topic::Log).await?, Vec::new());
        if span.start == Offset::ZERO && !from_snapshot {
            return Ok(Ok(Recording { cluster, snapshot: None, kept, span }));
        }
        let Some(snapshot) = first_fitting(&cluster, shared_snapshots(&cluster).await?, &span).await? else {
            return Ok(Err(span.start));
        };
        let span = Offset(snapshot.head.offset + 1)..cluster.span(Topic::Log).await?.end;
        let (mut chunks, mut next) = (cluster.follow(Topic::Log, span.start), span.start);
        while next < span.end {
            let chunk = chunks.try_next().await?.ok_or(ClientError::Closed)?;
            next = chunk.first.plus(chunk.count);
            kept.push(chunk);
        }
        drop(chunks);
        Ok(Ok(Recording { cluster, snapshot: Some(snapshot), kept, span }))
    }

    /// Runs both programs. From `closely` on they are compared after each record. Also tells in how many commands they were equal.
    async fn compare(&self, args: &CheckArgs, closely: Offset) -> Result<(u64, Option<Parting>), Failure> {
        let mut programs = [Program::start(&args.old)?, Program::start(&args.new)?];
        if let Some(snapshot) = &self.snapshot {
            programs.iter_mut().try_for_each(|program| program.send(&Ask::restore(snapshot)))?;
        }
        let (mut next, mut compared, mut shown) = (self.span.start, self.span.start, None);
        let mut commands = 0;
        let mut parting = parts(&mut programs, next..next, None, &mut commands)?;
        let mut chunks = match self.snapshot {
            Some(_) => stream::iter(self.kept.clone()).map(Ok).boxed(),
            None => self.cluster.follow(Topic::Log, next),
        };
        while parting.is_none() && next < self.span.end {
            let Some(chunk) = chunks.try_next().await? else { break };
            let end = chunk.first.plus(chunk.count).min(self.span.end);
            let after_gap = next.max(chunk.first).min(end);
            (compared, next) = (if compared == next { after_gap } else { compared }, after_gap);
            while parting.is_none() && next < end {
                let count = if next < closely { end.min(closely).0 - next.0 } else { 1 };
                let part = Chunk { first: next, count, ..chunk.clone() };
                programs.iter_mut().try_for_each(|program| program.send(&Ask::apply(&part)))?;
                next = next.plus(count);
                if next >= closely || next.0 - compared.0 >= BLOCK_RECORDS {
                    parting = parts(&mut programs, compared..next, Some(&part), &mut commands)?;
                    compared = next;
                }
            }
            output::show(&mut shown, || format!("offset {} of {}", grouped(next.0), grouped(self.span.end.0)));
        }
        if parting.is_none() && compared < next {
            parting = parts(&mut programs, compared..next, None, &mut commands)?;
            // the log ends with a gap
        }
        output::clear(&mut shown);
        Ok((commands, parting))
    }
}

fn parts(
    programs: &mut [Program; 2],
    within: Range<Offset>,
    last: Option<&Chunk>,
    commands: &mut u64,
) -> Result<Option<Parting>, Failure> {
    let [old, new] = programs;
    let (one, other) = (old.tell(false)?, new.tell(false)?);
    if one.digest == other.digest && one.stopped.is_none() {
        *commands = one.commands;
        return Ok(None);
    }
    let value = last.and_then(|chunk| chunk.records().last()).map(|record| record.value.unwrap_or_default());
    let record = value.map(|value| short(&String::from_utf8_lossy(&value).replace(char::is_control, " ")));
    Ok(Some(Parting { within, record, told: [old.tell(true)?, new.tell(true)?] }))
}

struct Program {
    command: String,
    child: Child,
    /// Read by a thread, so that a program which prints much never waits for us.
    lines: mpsc::Receiver<String>,
}

impl Program {
    fn start(command: &str) -> Result<Program, Failure> {
        let mut child =
            Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (printed, (sender, lines)) = (BufReader::new(child.stdout.take().expect("it is piped")), mpsc::channel());
        std::thread::spawn(move || {
            let lines = printed.split(b'\n').map_while(Result::ok).filter_map(|line| String::from_utf8(line).ok());
            lines.filter_map(|line| line.strip_prefix(MARK).map(str::to_owned)).try_for_each(|line| sender.send(line))
        });
        Ok(Program { command: command.to_owned(), child, lines })
    }

    fn send(&mut self, ask: &Ask) -> Result<(), Failure> {
        let line = serde_json::to_string(ask).expect("numbers and text") + "\n";
        let sent = self.child.stdin.as_mut().expect("it is piped").write_all(line.as_bytes());
        sent.map_err(|_| self.silent())
    }

    fn tell(&mut self, whole: bool) -> Result<Told, Failure> {
        self.send(&Ask::Tell { whole })?;
        self.lines.recv().ok().and_then(|line| serde_json::from_str(&line).ok()).ok_or_else(|| self.silent())
    }

    fn silent(&self) -> Failure {
        Failure::failed(format!("`{}` exited without a response; it must call balsa::machine::replay", self.command))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.kill().and_then(|()| self.child.wait()); // it may have ended
    }
}
