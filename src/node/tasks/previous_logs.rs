//! Deletes a replica's [previous log](balsa_group::previous_log) once it has caught up, or the disk space is needed.

use balsa_common::ids::GroupId;
use balsa_group::previous_log::PreviousLog;
use balsa_server::coordinator::leader_task::{LeaderTask, Next, Tick};
use balsa_server::router::Router;
use balsa_state::catalog::GroupStanding;
use balsa_storage::disk::Disk;
use balsa_storage::segments::Segments;
use slog::{debug, warn, Logger};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(5);
/// The pause while there is a previous log.
const BUSY_ROUND: Duration = Duration::from_millis(500);

pub(super) struct PreviousLogs {
    pub router: Router,
    pub disk: Arc<dyn Disk>,
    pub groups_dir: PathBuf,
    pub log: Logger,
}

impl LeaderTask for PreviousLogs {
    const FIRST: Next = Next::After(BUSY_ROUND);

    async fn tick(&mut self, tick: &Tick) -> Next {
        let all = PreviousLog::list(&*self.disk, &self.groups_dir).await;
        for previous in &all {
            if self.is_needed(previous, tick).await.unwrap_or(true) {
                continue;
            }
            match self.disk.remove_dir_all(&previous.dir).await {
                Ok(()) => debug!(self.log, "deleted the previous log of a replica"; "group" => %previous.group),
                Err(error) => {
                    warn!(self.log, "cannot delete unused files"; "reason" => %error,
                        "advice" => "check the permissions and the disk; the node retries");
                    return Next::After(ROUND);
                }
            }
        }
        Next::After(if all.is_empty() { ROUND } else { BUSY_ROUND })
    }
}

impl PreviousLogs {
    /// `None` if that is not known now.
    async fn is_needed(
        &self,
        &PreviousLog { group, generation, index, .. }: &PreviousLog,
        tick: &Tick,
    ) -> Option<bool> {
        let driver = self.router.driver();
        if driver.replica(group).is_none_or(|replica| replica.generation() != generation) {
            return Some(false);
        }
        // The source of a recovery is no longer in the catalog, and a stale catalog may not have the partition yet.
        let Some(partition) = tick.catalog.partition(group) else {
            return Some(tick.catalog.is_source(group) || tick.catalog.standing(group) != GroupStanding::Removed);
        };
        let (first, tail) = driver.look_at_segments(group, Segments::begins_after).await.ok()?;
        let (applied, view) = driver.look(group, |view| Some((view.applied, view.machine.partition()?)))??;
        if applied >= index && view.lacking(first, tail).is_empty() {
            return Some(false);
        }
        if !tick.catalog.recovers_previous_logs(partition.topic) {
            return Some(self.router.fresh_catalog().await.ok()?.recovers_previous_logs(partition.topic));
        }
        Some(!self.must_yield_space(group).await?)
    }

    /// Without a leader, this may be the last copy of the table.
    async fn must_yield_space(&self, group: GroupId) -> Option<bool> {
        let disk = self.router.driver().status().await.ok()?.disk;
        let has_leader = self.router.driver().look(group, |view| view.leader.is_some())?;
        Some(has_leader && disk.free_bytes / 2 < disk.reserve_bytes)
    }
}
