//! The command of one shard. It runs as a task, so that its deadline moves while the worker waits for the cluster.

use super::Shards;
use crate::child::leased::{renewed, Ending, Leased};
use crate::child::{self, Group, Supervised};
use crate::lock::lost;
use balsa_client::Lease;
use balsa_terminal::exit::Failure;
use balsa_terminal::fence::{NAME_ENV, TOKEN_ENV};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SHARD_ENV: &str = "BALSA_SHARD";
const SHARDS_ENV: &str = "BALSA_SHARDS";

/// What the commands of one worker share.
pub(super) struct Template {
    pub shards: Shards,
    pub command: Vec<String>,
    pub grace: Duration,
    pub lease: Lease,
    /// Cancelled once the worker gives up all its shards, and exits.
    pub leaving: CancellationToken,
}

/// A shard that the worker holds.
#[derive(Clone)]
pub(super) struct Tenure {
    pub shard: u32,
    /// The create revision of its key.
    pub token: i64,
    /// Asks the command to exit.
    pub stop: CancellationToken,
    /// Kills the command, because the key is gone.
    pub deleted: CancellationToken,
}

/// How a shard's command ended.
pub(super) struct Ended {
    pub shard: u32,
    pub cause: Cause,
}

pub(super) enum Cause {
    /// The worker asked for it.
    Stopped,
    /// It exited by itself or did not start, and the worker exits with this result.
    Exited(Result<(), Failure>),
    /// A process may not have been found, so the lease is left to expire.
    Abandoned(Failure),
}

impl Template {
    /// Returns once the command and its descendants have exited. Unless it was stopped, the worker is then leaving.
    pub async fn run(&self, tenure: Tenure) -> Ended {
        let election = self.shards.election(tenure.shard);
        let program = &self.command[0];
        let cause = match self.supervise(&tenure, &election).await {
            Ok(None) => Cause::Stopped,
            Ok(Some(Ending::Exited(_))) if tenure.stop.is_cancelled() => Cause::Stopped,
            Ok(Some(Ending::Exited(exit))) if exit.status.success() => Cause::Exited(Ok(())),
            Ok(Some(Ending::Exited(exit))) => Cause::Exited(Err(Failure::of_command(child::code_of(exit.status)))),
            Ok(Some(Ending::Lost)) => Cause::Abandoned(lost(&election)),
            Ok(Some(Ending::SupervisorDied)) => {
                Cause::Abandoned(Failure::failed(format!("killed {program:?}: a supervisor died")))
            }
            Err(error) => Cause::Exited(Err(Failure::failed(format!("cannot run {program:?}: {error}")))),
        };
        if !matches!(cause, Cause::Stopped) {
            self.leaving.cancel();
        }
        Ended { shard: tenure.shard, cause }
    }

    /// `None` if it was stopped before it started.
    async fn supervise(&self, tenure: &Tenure, election: &str) -> io::Result<Option<Ending>> {
        let lost = || async {
            tenure.deleted.run_until_cancelled(self.lease.lost()).await;
        };
        tokio::select! {
            biased;
            () = lost() => return Ok(Some(Ending::Lost)),
            () = tenure.stop.cancelled() => return Ok(None),
            () = renewed(&self.lease) => {}
        }
        let mut supervisor = Supervised::command(&self.command);
        supervisor.env(NAME_ENV, election).env(TOKEN_ENV, tenure.token.to_string());
        supervisor.env(SHARD_ENV, tenure.shard.to_string()).env(SHARDS_ENV, self.shards.count.to_string());
        // Several commands cannot share one input.
        let input = File::open("/dev/null")?;
        let leased =
            Leased { supervisor, input: input.as_fd(), group: Group::Own, lease: &self.lease, grace: Some(self.grace) };
        leased.run(tenure.stop.cancelled(), lost()).await.map(Some)
    }
}
