//! Runs a command for no longer than a lease lasts.
//!
//! If the lease is not renewed, the command and its descendants get SIGTERM when a fifth of it is left, and SIGKILL when a
//! tenth is left, so they have exited before the next holder starts.

use super::{Exit, Group, Supervised};
use balsa_client::Lease;
use balsa_common::clock::Moment;
use futures::FutureExt;
use std::future::Future;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The longest time until the supervisor learns of a renewal.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// A command that is about to run under a lease.
pub(crate) struct Leased<'a> {
    /// From [`Supervised::command`].
    pub supervisor: Command,
    pub input: BorrowedFd<'a>,
    pub group: Group,
    pub lease: &'a Lease,
    /// The time from SIGTERM to SIGKILL while the lease is renewed; `None` is unlimited.
    pub grace: Option<Duration>,
}

pub(crate) enum Ending {
    Exited(Exit),
    /// The command was stopped for that reason, or may not have run alone.
    Lost,
    /// All descendants of this process were killed.
    SupervisorDied,
}

/// Waits until half of the lease is left. An outage may have used up more of it just before the lock was won.
pub(crate) async fn renewed(lease: &Lease) {
    while lease.expiry().saturating_sub(Moment::now().up) < lease.ttl() / 2 {
        tokio::time::sleep(CHECK_INTERVAL_MAX.min(lease.ttl() / 20)).await;
    }
}

impl Leased<'_> {
    /// Returns once the command and its descendants have exited. `stop` sends them SIGTERM, and `lost` SIGKILL.
    /// It prints nothing, because a blocked standard error would stop the renewals.
    pub async fn run(self, stop: impl Future<Output = ()>, lost: impl Future<Output = ()>) -> io::Result<Ending> {
        let Leased { supervisor, input, group, lease, grace } = self;
        let tenth = lease.ttl() / 10;
        let mut deadline = lease.expiry().saturating_sub(tenth);
        let interrupted = CancellationToken::new();
        let (mut running, _) = Supervised::start(supervisor, input, group, Some(deadline), interrupted.clone())?;
        let stop = pin!(stop);
        let mut stop = pin!(interrupted.run_until_cancelled(stop));
        let mut lost = pin!(lost.fuse());
        let mut terminated_at = None;
        let mut is_lost = false;
        let exit = loop {
            let until_terminate = deadline.saturating_sub(Moment::now().up + tenth);
            let mut must_end = false;
            tokio::select! {
                biased;
                // The next holder may be starting, so there is no time for SIGTERM.
                () = &mut lost => {
                    is_lost = true;
                    running.kill();
                }
                _ = &mut stop, if terminated_at.is_none() => must_end = true,
                exit = running.exited() => break exit,
                () = tokio::time::sleep(until_terminate.min(tenth / 2).min(CHECK_INTERVAL_MAX)), if !is_lost => {
                    let renewed = lease.expiry().saturating_sub(tenth);
                    // Once the deadline has passed, the supervisor may have acted on it.
                    if renewed > deadline && Moment::now().up < deadline {
                        deadline = renewed;
                        running.kill_at(deadline);
                    }
                    is_lost = deadline <= Moment::now().up + tenth;
                    must_end = is_lost;
                }
            }
            match terminated_at {
                None if must_end => {
                    terminated_at = Some(Moment::now().up);
                    running.terminate();
                }
                Some(at) if grace.is_some_and(|grace| Moment::now().up.saturating_sub(at) >= grace) => running.kill(),
                _ => {}
            }
        };
        if matches!(exit, Ok(None)) {
            super::kill_descendants().await;
        }
        if is_lost || lease.is_lost() || deadline <= Moment::now().up {
            return Ok(Ending::Lost);
        }
        Ok(exit?.map_or(Ending::SupervisorDied, Ending::Exited))
    }
}
