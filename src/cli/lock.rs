//! `balsa lock` and `balsa elect`: a command that runs on one machine at a time.
//!
//! The command is told its token in its environment. When the lock is lost it is asked to end, and then made to: its
//! token protects what it would still do meanwhile.

use super::child::{self, Running};
use super::exit::Failure;
use super::{moment, signals, Common};
use crate::client::{Campaign, ClientError, LockOptions, Outcome};
use clap::Args;
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// Where the command finds its token, and the lock's name.
pub(super) const TOKEN_ENV: &str = "BALSA_LOCK_TOKEN";
const NAME_ENV: &str = "BALSA_LOCK_NAME";
/// Where it finds the token of the lock that `balsa lock` itself runs under.
pub(super) const OUTER_TOKEN_ENV: &str = "BALSA_LOCK_OUTER_TOKEN";
/// How long a command may take to end once it is asked to and the lock is lost.
const GRACE: Duration = Duration::from_secs(5);

/// Run a command while holding a lock: one at a time in the whole cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Whoever came first runs first. The command finds a token in BALSA_LOCK_TOKEN, higher than
that of everybody before it: with `append --fence` a log refuses whoever lost the lock
without noticing. If the lock is lost the command is ended.

The exit code is the command's own; 4 if the lock was lost, or not free within --wait.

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

/// Lead a name: print when it is won, and hold it until Ctrl-C, or while a command runs
#[derive(Debug, Args)]
#[command(after_help = "\
All others see VALUE in `balsa kv get NAME/ --prefix -o json`, where who leads has the lowest
`created`; or with `etcdctl elect -l NAME`.

Examples:
  balsa elect scheduler $HOSTNAME
  balsa elect scheduler $HOSTNAME -- ./scheduler")]
pub(super) struct ElectArgs {
    /// What is to be led
    name: String,
    /// What the others are told
    value: String,
    #[command(flatten)]
    holding: Holding,
    /// The command and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Args)]
struct Holding {
    /// Give up if it is not free after this time
    #[arg(long, value_name = "TIME", value_parser = moment::duration)]
    wait: Option<Duration>,
    /// How long a holder that is not heard of keeps it
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = moment::duration)]
    lease: Duration,
}

pub(super) async fn lock(common: &Common, args: LockArgs) -> Result<(), Failure> {
    let place = enter(common, &args.name, "", &args.holding).await?;
    hold(place, &args.name, &args.command).await
}

pub(super) async fn elect(common: &Common, args: ElectArgs) -> Result<(), Failure> {
    let place = enter(common, &args.name, &args.value, &args.holding).await?;
    eprintln!("{} leads {}, with token {}", args.value, args.name, place.token());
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
    Failure::precondition(format!("{name} was lost: the cluster did not hear of its holder in time"))
}

async fn enter(common: &Common, name: &str, value: &str, holding: &Holding) -> Result<Campaign, Failure> {
    let mut options = LockOptions::default();
    (options.lease, options.wait) = (holding.lease, holding.wait);
    let keys = common.client()?.keys();
    let entered = keys.elect(name, value.as_bytes().to_vec(), &options);
    let interrupted = || Failure::unavailable(format!("interrupted while {name} was waited for"));
    signals::unless_stopped(entered).await.ok_or_else(interrupted)?.map_err(|error| match error {
        ClientError::TimedOut { outcome: Outcome::DidNotHappen, .. } if holding.wait.is_some() => {
            Failure::precondition(format!("{name} is held by somebody else"))
        }
        error => error.into(),
    })
}

/// Runs the command as long as the place is held, and gives it up behind it.
async fn hold(place: Campaign, name: &str, command: &[String]) -> Result<(), Failure> {
    let mut starts = Command::new(&command[0]);
    starts.args(&command[1..]).env(TOKEN_ENV, place.token().to_string()).env(NAME_ENV, name);
    if let Some(outer) = std::env::var_os(TOKEN_ENV) {
        starts.env(OUTER_TOKEN_ENV, outer);
    }
    let mut running = match Running::start(&mut starts) {
        Ok(running) => running,
        Err(error) => {
            let _ = place.resign().await; // else it ends by itself
            return Err(Failure::failed(format!("cannot run {:?}: {error}", command[0])));
        }
    };
    let status = tokio::select! {
        biased;
        status = running.ended() => status,
        () = place.lost() => {
            eprintln!("balsa: {name} was lost; {:?} is ended", command[0]);
            end(&mut running, &place).await
        }
        () = signals::stop_asked() => end(&mut running, &place).await,
    };
    // Also where it ended by itself: it may not have been alone.
    if place.is_lost() {
        return Err(lost(name));
    }
    let _ = place.resign().await; // else it ends by itself
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::of_command(child::code_of(status))),
        Err(error) => Err(Failure::failed(format!("cannot wait for {:?}: {error}", command[0]))),
    }
}

/// Asks it to end, and makes it once the lock is lost: until then it may take its time.
async fn end(running: &mut Running, place: &Campaign) -> std::io::Result<ExitStatus> {
    running.ask_to_end();
    let enough = async {
        place.lost().await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        status = running.ended() => return status,
        () = enough => running.end(),
    }
    running.ended().await
}
