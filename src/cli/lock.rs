//! `balsa lock` and `balsa elect`: run a command on one machine at a time.
//!
//! The command receives a fencing token in its environment. If the lock is lost, the command and its descendants get
//! SIGTERM and then SIGKILL. The token guards against any writes that they make in between.

use super::child::{self, Tree};
use super::exit::Failure;
use super::fence::{OUTER_TOKEN_ENV, TOKEN_ENV};
use super::{locks, signals, values, Common};
use balsa_client::{Campaign, ClientError, KeyEntry, Keys, LockOptions, Outcome};
use clap::Args;
use futures::FutureExt;
use std::convert::Infallible;
use std::io::IsTerminal;
use std::pin::pin;
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// Where the command finds the lock's name.
const NAME_ENV: &str = "BALSA_LOCK_NAME";
/// How long a command may take to end once it is asked to and the lock is lost.
const GRACE: Duration = Duration::from_secs(5);
const ANNOUNCE_AFTER: Duration = Duration::from_secs(1);

/// Run a command while holding a distributed lock
#[derive(Debug, Args)]
#[command(after_help = "\
Waiters acquire the lock in order of arrival. The command receives an increasing
fencing token in BALSA_LOCK_TOKEN. With `append --fence`, a topic rejects a
writer that has lost the lock without noticing. If the lock is lost, the command
is terminated.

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
#[command(after_help = "\
Prints a line when elected, and stays leader until Ctrl-C or until COMMAND
exits.

Examples:
  balsa elect scheduler $HOSTNAME
  balsa elect scheduler $HOSTNAME -- ./scheduler
  balsa elect scheduler --leader")]
pub(super) struct ElectArgs {
    /// The election's name
    name: String,
    /// The value to publish as leader
    #[arg(required_unless_present = "leader")]
    value: Option<String>,
    /// Only print the leader's value; exit with 3 if there is none
    #[arg(long, conflicts_with_all = ["value", "wait", "lease", "command"])]
    leader: bool,
    #[command(flatten)]
    holding: Holding,
    /// The command and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Args)]
struct Holding {
    /// Fail after waiting this long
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
    let Some(value) = args.value.as_ref().filter(|_| !args.leader) else {
        return locks::print_leader(common, &args.name).await;
    };
    let place = enter(common, &args.name, value, &args.holding).await?;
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

fn lost(name: &str) -> Failure {
    Failure::precondition(format!("{name} was lost: its lease was not renewed in time"))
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
    let interrupted = || Failure::unavailable(format!("interrupted while waiting for {name}"));
    match signals::unless_stopped(entered).await.ok_or_else(interrupted)? {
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
    if std::io::stderr().is_terminal() {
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

/// Runs the command as long as the place is held, and gives it up behind it.
async fn hold(place: Campaign, name: &str, command: &[String]) -> Result<(), Failure> {
    let mut starts = Command::new(&command[0]);
    starts.args(&command[1..]).env(TOKEN_ENV, place.token().to_string()).env(NAME_ENV, name);
    if let Some(outer) = std::env::var_os(TOKEN_ENV) {
        starts.env(OUTER_TOKEN_ENV, outer);
    }
    // The first poll starts to listen, so that no signal is lost while the command starts.
    let mut stop = pin!(signals::stop_asked());
    if stop.as_mut().now_or_never().is_some() {
        return Err(Failure::unavailable(format!("interrupted while waiting for {name}")));
    }
    // Only in our process group can the command read from a terminal, and receive its Ctrl-C.
    let mut running = match Tree::start(&mut starts, !std::io::stdin().is_terminal()) {
        Ok((running, _)) => running,
        Err(error) => {
            let _ = place.resign().await; // else it ends by itself
            return Err(Failure::failed(format!("cannot run {:?}: {error}", command[0])));
        }
    };
    let status = tokio::select! {
        biased;
        () = place.lost() => {
            eprintln!("balsa: {name} was lost; terminating {:?}", command[0]);
            end(&mut running, &place).await
        }
        () = stop => end(&mut running, &place).await,
        status = running.exited() => status,
    };
    // Also where it ended by itself: it may not have been alone.
    if place.is_lost() {
        return Err(lost(name));
    }
    let _ = place.resign().await; // else it ends by itself
    match status.success() {
        true => Ok(()),
        false => Err(Failure::of_command(child::code_of(status))),
    }
}

/// Terminates the command and its descendants. They may take their time until the lock is lost.
async fn end(running: &mut Tree, place: &Campaign) -> ExitStatus {
    running.terminate();
    let enough = async {
        place.lost().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        status = running.all_exited() => return status,
        () = enough => running.kill_all().await,
    }
    running.exited().await
}
