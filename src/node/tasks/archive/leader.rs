//! The work for one partition in one term.
//!
//! Invariant: its steps never overlap, so a sweep cannot take an upload in progress for a failed one.

use super::checks::Checks;
use super::sweep::Sweeps;
use super::upload::Uploads;
use super::{Archiver, Failure, ROUND};
use balsa_archive::{ArchiveReader, Folder};
use balsa_common::backoff::Backoff;
use balsa_common::ids::GroupId;
use balsa_common::results::CommandResult;
use balsa_common::telemetry::chain;
use balsa_group::driver::{CommandError, Leadership};
use balsa_server::router::{CommitMark, RouteError, Router};
use balsa_server::service::archives::UploadReport;
use balsa_state::catalog::Tiering;
use balsa_state::partition::{ArchiveCommand, PartitionCommand, PartitionView};
use slog::{info, warn};
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::sleep;

/// Stores fail single requests all the time.
const FAILURES_BEFORE_REPORT: u32 = 3;

pub(super) struct ArchiveLeader<'a> {
    pub node: &'a Archiver,
    pub router: &'a Router,
    pub leader: Leadership,
    pub folder: Folder,
    pub uploads: Uploads,
    pub sweeps: Sweeps,
    pub checks: Checks,
    /// Whether it has applied all entries of earlier terms.
    is_current: bool,
}

impl<'a> ArchiveLeader<'a> {
    pub fn new(node: &'a Archiver, leader: Leadership, folder: Folder) -> ArchiveLeader<'a> {
        let (uploads, sweeps, checks) = Default::default();
        ArchiveLeader { node, router: &node.router, leader, folder, uploads, sweeps, checks, is_current: false }
    }

    /// Returns when the term ends, or the partition is gone.
    pub async fn run(mut self) -> GroupId {
        let (group, log) = (self.leader.group, &self.node.log);
        let (mut failures, mut backoff) = (0, Backoff::STORAGE);
        while self.router.leadership(group) == Some(self.leader) && self.router.catalog().partition(group).is_some() {
            let mut is_busy = false;
            match Box::pin(self.step(&mut is_busy)).await {
                Ok(()) => {
                    if std::mem::take(&mut failures) >= FAILURES_BEFORE_REPORT {
                        info!(log, "archiving has resumed"; "group" => %group);
                    }
                    self.report(|report| report.failure = None);
                    backoff.reset();
                }
                // A lost majority is reported elsewhere.
                Err(error) if error.is::<CommandError>() || error.is::<RouteError>() => {}
                Err(error) => {
                    failures += 1;
                    if failures == FAILURES_BEFORE_REPORT {
                        warn!(log, "archiving fails, so records stay on the local disks"; "group" => %group,
                            "reason" => chain(&*error),
                            "advice" => "the node retries; see `balsa manual archive/when-the-store-fails`");
                    }
                    self.report(|report| report.failure = (failures >= FAILURES_BEFORE_REPORT).then(|| chain(&*error)));
                    if !is_busy {
                        backoff.wait().await;
                    }
                }
            }
            if !is_busy {
                sleep(ROUND).await;
            }
        }
        self.node.service.archives().forget_report(group);
        group
    }

    /// A failing step does not stop the others: a full bucket needs its deletions.
    async fn step(&mut self, is_busy: &mut bool) -> Result<(), Failure> {
        if !self.is_current {
            self.router.fresh_partition(self.leader.group).await?;
            self.is_current = true;
        }
        let manifest = self.update_manifest().await;
        let results = [self.upload().await, self.evict().await, self.release().await];
        self.node.has_failed.fetch_or(manifest.is_err() || results.iter().any(Result::is_err), Relaxed);
        // Progress elsewhere is no reason to repeat a refused upload at once.
        *is_busy = results[0].is_ok() && results.iter().any(|has_worked| matches!(has_worked, Ok(true)));
        let upkeep = [manifest, self.sweep().await, self.look_for_damage().await, self.replace_lost_page().await];
        results.into_iter().map(|result| result.map(drop)).chain(upkeep).collect()
    }

    pub fn report(&self, change: impl FnOnce(&mut UploadReport)) {
        self.node.service.archives().report(self.leader.group, change);
    }

    pub fn tiering(&self) -> Tiering {
        self.router.catalog().tiering(self.folder.topic)
    }

    pub fn view(&self) -> Result<PartitionView, CommandError> {
        self.router.partition(self.leader.group).ok_or(CommandError::NotHosted(self.leader.group))
    }

    /// `None` while no object is listed.
    pub fn reader(&self) -> Result<Option<ArchiveReader>, Failure> {
        Ok(self.view()?.archive.map(|list| self.router.archive_reader(self.leader.group, &list)).transpose()?)
    }

    pub async fn change(&self, command: ArchiveCommand) -> Result<(), Failure> {
        match self.commit(PartitionCommand::Archive(command)).await? {
            CommandResult::Rejected(reason) => Err(format!("the list of objects cannot be changed: {reason}").into()),
            _ => Ok(()),
        }
    }

    /// Returns once the view shows the command.
    pub async fn commit(&self, command: PartitionCommand) -> Result<CommandResult, Failure> {
        let (group, committed) = (self.leader.group, self.router.propose_as(self.leader, command.encode()).await?);
        let is_applied = self.router.await_applied(CommitMark::of(group, &committed)).await;
        Ok(is_applied.then_some(committed.result).ok_or(CommandError::NotHosted(group))?)
    }
}
