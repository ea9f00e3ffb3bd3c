//! Deletes a partition's objects that are not listed: trimmed ones, and failed uploads.
//!
//! The leader lists the bucket first, then commits an entry, and only then compares. Otherwise a deposed leader would delete
//! its successor's uploads. A page that cannot be read stops the sweep.
//!
//! Objects from before an unsafe recovery stay until an operator releases them. The survivor's list may be shorter than that
//! of the lost nodes, which may return.

use super::leader::ArchiveLeader;
use super::{Failure, LATE_PUTS_WITHIN};
use balsa_common::ids::{ClusterId, LogIndex, Offset, Term};
use balsa_common::results::CommandResult;
use balsa_group::driver::Leadership;
use balsa_server::archive::Wanted;
use balsa_state::partition::{ArchiveCommand, PartitionCommand, Upload};
use std::time::Duration;
use tokio::time::Instant;

/// A full sweep lists all of a partition's objects.
const FULL_EVERY: Duration = Duration::from_secs(24 * 3_600);
const SPOT_CHECK_EVERY: Duration = Duration::from_secs(3_600);
/// How long a release waits after a backup has postponed it.
const RELEASE_RETRY: Duration = Duration::from_secs(if cfg!(madsim) { 1 } else { 10 });

pub(super) struct Sweeps {
    running: Option<Sweep>,
    next_full: Instant,
    /// Another full sweep follows, for puts that complete late.
    last_full: Instant,
    next_spot_check: Instant,
    next_release: Instant,
    /// The log start for which nothing more can be released.
    released_for: Option<Offset>,
    has_released: bool,
    deletes_inherited: bool,
}

struct Sweep {
    /// Otherwise it stops at the first listed object, because keys ascend with their entries.
    is_full: bool,
    /// Those whose folder remains, the current one last.
    clusters: Vec<ClusterId>,
    token: Option<String>,
    unreleased: u64,
}

struct Stored {
    key: String,
    upload: Upload,
    first: LogIndex,
    last: LogIndex,
}

impl Default for Sweeps {
    fn default() -> Sweeps {
        let now = Instant::now();
        Sweeps {
            running: None,
            next_full: now,
            last_full: now + LATE_PUTS_WITHIN,
            next_spot_check: now,
            next_release: now,
            released_for: None,
            has_released: false,
            deletes_inherited: false,
        }
    }
}

impl Sweeps {
    pub fn ask_for_full(&mut self, after: Duration) {
        let at = Instant::now() + after;
        (self.next_full, self.last_full) = (self.next_full.min(at), self.last_full.max(at));
    }

    fn begin(&mut self, clusters: Vec<ClusterId>) -> Option<Sweep> {
        let now = Instant::now();
        let is_full = now >= self.next_full;
        if is_full {
            self.next_full = if now < self.last_full { self.last_full } else { now + FULL_EVERY };
        }
        (std::mem::take(&mut self.has_released) || is_full).then_some(Sweep {
            is_full,
            clusters,
            token: None,
            unreleased: 0,
        })
    }
}

impl ArchiveLeader<'_> {
    /// Removes the objects that are trimmed entirely from the list.
    pub async fn release(&mut self) -> Result<bool, Failure> {
        let start = self.view()?.start;
        let is_due = self.sweeps.released_for != Some(start) && Instant::now() >= self.sweeps.next_release;
        let Some(reader) = self.reader()?.filter(|_| is_due) else { return Ok(false) };
        let first = reader.boundary_before(Wanted::Offset(start)).await?;
        if first == reader.list.first {
            self.sweeps.released_for = Some(start);
            return Ok(false);
        }
        self.sweeps.has_released = true;
        let result = self.commit(PartitionCommand::Archive(ArchiveCommand::Release(first.into()))).await?;
        if matches!(result, CommandResult::Rejected(_)) {
            self.sweeps.next_release = Instant::now() + RELEASE_RETRY;
        }
        Ok(true)
    }

    /// Handles one part of a listing, if a sweep is due or running.
    pub async fn sweep(&mut self) -> Result<bool, Failure> {
        let is_released = self.router.catalog().archive().is_some_and(|it| self.leader.group < it.released_below);
        if is_released && !std::mem::replace(&mut self.sweeps.deletes_inherited, true) {
            self.sweeps.ask_for_full(Duration::ZERO);
        }
        let Some(mut sweep) = self.sweeps.running.take().or_else(|| self.sweeps.begin(self.node.clusters())) else {
            return self.spot_check().await.map(|()| false);
        };
        let swept = self.sweep_part(&mut sweep).await;
        if sweep.clusters.is_empty() {
            self.report(|it| it.unreleased = sweep.unreleased.max(if sweep.is_full { 0 } else { it.unreleased }));
        } else {
            self.sweeps.running = Some(sweep);
        }
        swept.map(|()| true)
    }

    async fn sweep_part(&self, sweep: &mut Sweep) -> Result<(), Failure> {
        let Some(&cluster) = sweep.clusters.last() else { return Ok(()) };
        let (bucket, _turn) = (self.router.bucket()?, self.node.sweeps.acquire().await?);
        let listing = bucket.list(&self.folder.prefix(cluster), sweep.token.clone()).await?;
        let stored = Vec::from_iter(listing.keys.into_iter().filter_map(|key| {
            self.folder.parse(cluster, &key).map(|(upload, [first, last])| Stored { key, upload, first, last })
        }));
        let first = self.view()?.archive.map(|list| list.first.index);
        let is_past_released = stored.last().is_some_and(|it| first.is_some_and(|first| it.last > first));
        let (unlisted, kept): (Vec<_>, Vec<_>) =
            self.unlisted(stored).await?.into_iter().partition(|it| self.may_delete(it.upload));
        if !unlisted.is_empty() {
            self.confirm(&unlisted).await?;
            let keys = Vec::from_iter(self.unlisted(unlisted).await?.into_iter().map(|it| it.key));
            bucket.delete(&keys).await?;
        }
        sweep.unreleased += kept.len() as u64;
        sweep.token = listing.token.filter(|_| sweep.is_full || !is_past_released);
        if sweep.token.is_none() {
            sweep.clusters.pop();
        }
        Ok(())
    }

    /// Settles the list, and checks that these objects are failed uploads: those begin where a listed object ends, and end
    /// within the log. Any other shows that this cluster, or another one, has started from a copy of the disks.
    async fn confirm(&self, unlisted: &[Stored]) -> Result<(), Failure> {
        self.settle().await?;
        let (cluster, Leadership { group, term }, reader) = (self.node.cluster(), self.leader, self.reader()?);
        let applied = self.router.driver().look(group, |view| view.applied).unwrap_or_default();
        for Stored { key, upload, first, last } in unlisted {
            // A restore uploads in term zero.
            if (upload.cluster, upload.group) != (cluster, group) || upload.term == Term::ZERO {
                continue;
            }
            let after = LogIndex(first.0.saturating_sub(1));
            let is_misplaced = match &reader {
                Some(reader) => reader.boundary_before(Wanted::After(after)).await?.index < after,
                None => false,
            };
            if is_misplaced || upload.term > term || *last > applied {
                let advice = "stop any cluster that runs on a copy of this one's disks, or move such objects away";
                return Err(format!("{key} is from another history of the log, so nothing is deleted; {advice}").into());
            }
        }
        Ok(())
    }

    fn may_delete(&self, upload: Upload) -> bool {
        let (is_own_cluster, group) = (upload.cluster == self.node.cluster(), self.leader.group);
        let is_inherited = !is_own_cluster || upload.group < group;
        (is_own_cluster && upload.group == group) || (is_inherited && self.sweeps.deletes_inherited)
    }

    async fn unlisted(&self, stored: Vec<Stored>) -> Result<Vec<Stored>, Failure> {
        let (Some(reader), mut unlisted) = (self.reader()?, Vec::new()) else { return Ok(stored) };
        for object in stored {
            if !reader.lists(object.upload, object.last).await? {
                unlisted.push(object);
            }
        }
        Ok(unlisted)
    }

    /// Looks for the oldest object, which a lifecycle rule would delete first, and for one other.
    async fn spot_check(&mut self) -> Result<(), Failure> {
        let Some(reader) = self.reader()?.filter(|_| Instant::now() >= self.sweeps.next_spot_check) else {
            return Ok(());
        };
        let (first, end, _turn) =
            (reader.list.first.index.0, reader.list.end().index.0, self.node.sweeps.acquire().await?);
        self.sweeps.next_spot_check = Instant::now() + SPOT_CHECK_EVERY;
        for after in [first, first + self.node.clock.now().0.reverse_bits() % (end - first)] {
            if let Some(row) = reader.object(Wanted::After(LogIndex(after))).await? {
                reader.probe(&row).await?;
            }
        }
        Ok(())
    }
}
