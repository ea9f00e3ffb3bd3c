//! `balsa lock` and `balsa elect`: run a command on one machine at a time.
//!
//! The command receives a fencing token in its environment, and `child::leased` ends it before the next holder starts.
//! The token guards against what no supervisor can stop, such as a write that a paused machine has already begun.

use super::child::leased::{renewed, Ending, Leased};
use super::child::{self, Group, Supervised};
use super::holders::{self, Subject};
use super::locks;
use super::shards::{self, Candidate, Shards};
use balsa_client::{Campaign, ClientError, KeyEntry, Keys, LockOptions, Outcome};
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::{NAME_ENV, TOKEN_ENV};
use balsa_terminal::{signals, values, Common};
use clap::{ArgGroup, Args};
use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;

const ANNOUNCE_AFTER: Duration = Duration::from_secs(1);

/// Run a command while holding a distributed lock
#[derive(Debug, Args)]
#[command(after_help = "\
Waiters acquire the lock in order of arrival. The command receives an increasing
fencing token in BALSA_LOCK_TOKEN. With `append --fence`, a topic rejects a
writer that has lost the lock without noticing. The command is terminated before
its lease can expire, and its background processes are killed when it exits.

Exits with the command's exit code, or with 4 if the lock was lost or not
acquired within --wait. `balsa locks` lists the locks that are held.

Examples:
  balsa lock nightly -- ./import.sh
  balsa lock nightly --wait 1s -- ./import.sh || echo somebody else does it")]
pub(super) struct LockArgs {
    /// The lock's name
    name: String,
    #[command(flatten)]
    holding: Holding,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Campaign in an election and stay leader
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("purpose").args(["leader", "command"]))]
#[command(after_help = "\
Prints a line when elected, and stays leader until Ctrl-C or until COMMAND
exits.

With --shards, all workers of the election share the shards evenly, and COMMAND
runs once for each shard that this worker holds. It gets BALSA_SHARD (from 0),
BALSA_SHARDS, and the shard's fence in BALSA_LOCK_NAME and BALSA_LOCK_TOKEN.
A shard's old command has exited before its new one starts. If a command exits
by itself, the worker stops the others and exits with its code.

--leader prints - where there is no leader, if it has --shards or --follow.
With --follow, ? means that no node can confirm the leader.

Examples:
  balsa elect scheduler $HOSTNAME
  balsa elect scheduler $HOSTNAME -- ./scheduler
  balsa elect scheduler --leader --follow
  balsa elect billing --shards 6 -- ./bill.sh
  balsa elect billing --shards 6 --leader")]
pub(super) struct ElectArgs {
    /// The election's name
    name: String,
    /// The value to publish as leader; optional with --shards
    ///
    /// With --shards, the default is the process id and the host name.
    #[arg(required_unless_present_any = ["leader", "shards"])]
    value: Option<String>,
    /// Only print the leader's value; exit with 3 if there is none
    #[arg(long, conflicts_with_all = ["value", "wait", "lease", "grace"])]
    leader: bool,
    /// With --leader: keep printing changes until Ctrl-C
    #[arg(long, short, requires = "leader", conflicts_with_all = ["value", "command"])]
    follow: bool,
    /// Elect a leader for each of N shards
    ///
    /// N is at most 10000, and must be the same for all workers. To change it, stop them all first.
    #[arg(long, value_name = "N", value_parser = values::between::<u32>(1, 10_000))]
    #[arg(requires = "purpose", conflicts_with = "wait")]
    shards: Option<u32>,
    /// Time from SIGTERM to SIGKILL when a shard is given up
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = values::duration, requires = "shards")]
    grace: Duration,
    #[command(flatten)]
    holding: Holding,
    /// The command and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Args)]
struct Holding {
    /// Fail after waiting this long
    ///
    /// The message then shows the holder's value, lease and fencing token.
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    wait: Option<Duration>,
    /// Lease TTL: how long an unresponsive holder keeps the lock
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::duration)]
    lease: Duration,
}

pub(super) async fn lock(common: &Common, args: LockArgs) -> Result<(), Failure> {
    let place = enter(common, &args.name, &this_process(), &args.holding).await?;
    hold(place, &args.name, &args.command).await
}

pub(super) async fn elect(common: &Common, args: ElectArgs) -> Result<(), Failure> {
    let shards = args.shards.map(|count| Shards { name: args.name.clone(), count });
    if args.leader {
        return match (shards, args.follow) {
            (None, false) => locks::print_leader(common, &args.name).await,
            (None, true) => holders::follow(common, Subject::Election(args.name)).await,
            (Some(shards), false) => holders::print_shards(common, shards).await,
            (Some(shards), true) => holders::follow(common, Subject::Shards(shards)).await,
        };
    }
    let value = args.value.unwrap_or_else(this_process);
    if let Some(shards) = shards {
        let candidate =
            Candidate { shards, value, lease: args.holding.lease, grace: args.grace, command: args.command };
        return shards::run(common, candidate).await;
    }
    let place = enter(common, &args.name, &value, &args.holding).await?;
    eprintln!("{value:?} is now the leader of election {:?}; its fencing token is {}", args.name, place.token());
    if !args.command.is_empty() {
        return hold(place, &args.name, &args.command).await;
    }
    tokio::select! {
        biased;
        () = signals::stop_asked() => Ok(place.resign().await?),
        () = place.lost() => Err(lost(&args.name)),
    }
}

pub(super) fn lost(name: &str) -> Failure {
    Failure::precondition(format!("{name} was lost: its lease was not renewed in time, or its key was deleted"))
}

pub(super) fn interrupted(name: &str) -> Failure {
    Failure::unavailable(format!("interrupted while waiting for {name}"))
}

async fn enter(common: &Common, name: &str, value: &str, holding: &Holding) -> Result<Campaign, Failure> {
    let mut options = LockOptions::default();
    (options.lease, options.wait) = (holding.lease, holding.wait);
    let client = common.client()?;
    client.keep_discovering();
    let keys = client.keys();
    let entered = async {
        tokio::select! {
            biased;
            entered = keys.elect(name, value.as_bytes().to_vec(), &options) => entered,
            never = announce_wait(&keys, name, value) => match never {},
        }
    };
    match signals::unless_stopped(entered).await.ok_or_else(|| interrupted(name))? {
        Ok(place) => Ok(place),
        Err(ClientError::TimedOut { outcome: Outcome::DidNotHappen, .. }) if holding.wait.is_some() => {
            let holder = holder(&keys, name).await.map(|key| format!(": {}", holder_text(&key))).unwrap_or_default();
            Err(Failure::precondition(format!("{name} is held by another client{holder}")))
        }
        Err(error) => Err(match Failure::from(error) {
            // The command has not run, and a key that was written expires with its lease.
            failure if failure.is_transient() => failure.turned_unavailable(),
            failure => failure.about_if_denied(&format!("cannot use the keys with prefix \"{name}/\"")),
        }),
    }
}

/// Tells a person at a terminal why nothing happens.
async fn announce_wait(keys: &Keys, name: &str, own_value: &str) -> Infallible {
    if io::stderr().is_terminal() {
        tokio::time::sleep(ANNOUNCE_AFTER).await;
        if let Some(key) = holder(keys, name).await.filter(|key| key.value != own_value) {
            eprintln!("waiting for {name}, which is held by {}", holder_text(&key));
        }
    }
    std::future::pending().await
}

/// The holder's key, if it can be read.
async fn holder(keys: &Keys, name: &str) -> Option<KeyEntry> {
    keys.leader(name).await.ok().flatten()
}

/// The locks of etcd's clients have no value, so the lease is all that identifies them.
fn holder_text(key: &KeyEntry) -> String {
    let who = if key.value.is_empty() { String::new() } else { format!("{}, ", locks::printable(&key.value)) };
    format!("{who}lease {:016x}, fencing token {}", key.lease, key.created)
}

/// The value of a lock's key, which waiters show.
fn this_process() -> String {
    // A container may lack `uname`, and macOS lacks `/proc`.
    let uname = |_| Command::new("uname").arg("-n").output().map(|output| output.stdout);
    let host = std::fs::read("/proc/sys/kernel/hostname").or_else(uname).unwrap_or_else(|_| "an unknown host".into());
    format!("process {} on {}", std::process::id(), String::from_utf8_lossy(&host).trim())
}

/// Runs the command as long as the place is held, and then gives that up.
async fn hold(place: Campaign, name: &str, command: &[String]) -> Result<(), Failure> {
    // The first poll starts to listen, so that no signal is lost while the command starts.
    let mut stop = pin!(signals::stop_asked());
    tokio::select! {
        biased;
        () = &mut stop => return Err(interrupted(name)),
        () = place.lost() => return Err(lost(name)),
        () = renewed(place.lease()) => {}
    }
    let mut supervisor = Supervised::command(command);
    supervisor.env(TOKEN_ENV, place.token().to_string()).env(NAME_ENV, name);
    let stdin = io::stdin();
    let group = if stdin.is_terminal() { Group::OfParent } else { Group::Own };
    let leased = Leased { supervisor, input: stdin.as_fd(), group, lease: place.lease(), grace: None };
    child::adopt_orphans();
    let ending = tokio::select! {
        biased;
        ending = leased.run(stop, place.lost()) => ending,
        () = child::reap_children() => unreachable!("it never returns"),
    };
    let exit = match ending {
        Ok(Ending::Exited(exit)) => exit,
        Ok(Ending::Lost) => return Err(lost(name)),
        // The lease is left to expire, in case a process could not be found.
        Ok(Ending::SupervisorDied) => {
            return Err(Failure::failed(format!("killed {:?}: its supervisor died", command[0])))
        }
        Err(error) => {
            let _ = place.resign().await; // else it expires
            return Err(Failure::failed(format!("cannot run {:?}: {error}", command[0])));
        }
    };
    let _ = place.resign().await; // else it expires
    if exit.left_processes {
        eprintln!("balsa: killed the processes that {:?} left running, because {name} is released", command[0]);
    }
    match exit.status.success() {
        true => Ok(()),
        false => Err(Failure::of_command(child::code_of(exit.status))),
    }
}
