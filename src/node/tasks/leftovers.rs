//! Leftover segments, which belong to no current replica of this node. They come from an earlier incarnation of this
//! directory, or from a replica that moved away.
//!
//! A new replica of such a group reuses them instead of copying the whole log again. This is safe because they contain
//! only committed entries and group ids are never reused, so they are a prefix of the group's current log. Votes and
//! terms are not reused. Leftovers are deleted when their partition is deleted, when disk space is low, and after a
//! day. The files of a diverged replica are quarantined and never reused.
//!
//! Leftovers may be the last copy of a partition that has lost its majority. In that case they stay until it is
//! recovered, and then move to the directory `unrecovered`, where only an operator deletes them.

use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::telemetry::chain;
use balsa_group::driver::{lacking, DiskSpace};
use balsa_group::host::{dir_name, replica_of_dir};
use balsa_group::quarantine::Quarantine;
use balsa_group::snapshot_file::OpenedLog;
use balsa_state::catalog::{Catalog, GroupStanding};
use balsa_state::Machine;
use balsa_storage::disk::{move_files, Disk, Lane, OpenMode};
use balsa_storage::journal::base::Base;
use balsa_storage::journal::Recovered;
use balsa_storage::segments::{Segments, SegmentsOptions};
use futures::channel::oneshot;
use slog::{info, warn, Logger};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// How long leftovers are kept. A restart resets the timer.
const KEPT_FOR: Duration = Duration::from_secs(24 * 60 * 60);
/// Between two looks at what is kept, and at the disk's room.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long a new replica waits for what the one before it leaves: that has ended, and its tombstone is on its way.
const COMES_WITHIN: Duration = Duration::from_secs(1);
/// They go when less is free than so many times the node's reserve.
const RESERVES_FREE: u64 = 2;
/// A large state in more files than this is fetched from the leader: no other replica could start while it is loaded here.
const LOADED_BYTES_MAX: u64 = 256 << 20;
/// Beside the folder of the groups.
const UNRECOVERED: &str = "unrecovered";

pub(crate) struct Leftovers {
    disk: Arc<dyn Disk>,
    groups_dir: PathBuf,
    /// How segments are laid out; the group is filled in.
    options: SegmentsOptions,
    kept: BTreeMap<GroupId, Left>,
    /// Replicas that go, whose directories come once nothing needs them any more.
    going: Vec<(GroupId, oneshot::Receiver<PathBuf>)>,
    /// The last generation of each group's replicas that was removed. A catalog that has not caught up after a start may
    /// still want that one here: it is not hosted, and gets nothing.
    removed: BTreeMap<GroupId, u32>,
    /// The journal of the life before is intact, and may have entries of any group.
    has_former_journal: bool,
}

struct Left {
    dirs: Vec<PathBuf>,
    bytes: u64,
    since: Instant,
    /// They may be of another history of the log.
    is_suspect: bool,
}

impl Leftovers {
    /// Finds the group directories that the journal did not recover. The catalog is small, and is always copied again.
    pub async fn of(
        disk: Arc<dyn Disk>,
        groups_dir: PathBuf,
        options: SegmentsOptions,
        recovered: &Recovered,
        log: &Logger,
    ) -> Leftovers {
        let removed = recovered.removed.clone();
        let mut left = Leftovers {
            disk,
            groups_dir,
            options,
            kept: BTreeMap::new(),
            going: Vec::new(),
            removed,
            has_former_journal: false,
        };
        for path in left.disk.list(&left.groups_dir).await.unwrap_or_default() {
            let replica = path.file_name().and_then(|name| name.to_str()).and_then(replica_of_dir);
            if let Some((group, _)) = replica.filter(|(group, _)| !recovered.groups.contains_key(group)) {
                left.keep(group, path, log).await;
            }
        }
        let catalog = left.kept.remove(&GroupId::CATALOG);
        left.remove_dirs(catalog.into_iter().flat_map(|left| left.dirs), log).await; // before anything new is written there
        left
    }

    /// The directory was rolled back, and may have gone on by itself: no new replica continues with what is here now.
    pub(crate) fn distrust(&mut self) {
        self.has_former_journal = true;
        self.kept.values_mut().for_each(|left| left.is_suspect = true);
    }

    /// Whether a recovery may find something of a group here.
    pub fn has(&self, group: GroupId) -> bool {
        self.has_former_journal || self.kept.contains_key(&group) || self.going.iter().any(|(going, _)| *going == group)
    }

    /// What a replica leaves that goes from here.
    pub fn expect(&mut self, group: GroupId, replica: ReplicaId, left: oneshot::Receiver<PathBuf>) {
        self.removed.insert(group, replica.generation());
        self.going.push((group, left));
    }

    /// This group's leftover files have another owner from now on.
    pub fn forget(&mut self, group: GroupId) {
        self.kept.remove(&group);
    }

    pub fn is_empty(&self) -> bool {
        self.kept.is_empty() && self.going.is_empty()
    }

    /// The size of the leftovers in bytes: disk space that can be freed on demand.
    pub fn bytes(&self) -> u64 {
        self.kept.values().map(|left| left.bytes).sum()
    }

    /// The log that a new replica can reuse, and where it ends.
    pub async fn adopt(&mut self, group: GroupId, replica: ReplicaId, log: &Logger) -> Option<(Base, OpenedLog)> {
        self.take_in(log).await;
        if let Some(at) = self.going.iter().position(|(going, _)| *going == group) {
            let (_, left) = self.going.swap_remove(at);
            if let Ok(Ok(dir)) = timeout(COMES_WITHIN, left).await {
                self.keep(group, dir, log).await;
            }
        }
        if self.removed.get(&group).is_some_and(|removed| replica.generation() <= *removed) {
            return None;
        }
        let left = self.kept.remove(&group)?;
        if left.is_suspect {
            self.remove_dirs(left.dirs, log).await;
            return None;
        }
        let dir = self.groups_dir.join(dir_name(group, replica.generation()));
        let options = SegmentsOptions { group, ..self.options };
        match Segments::adopt(self.disk.clone(), &left.dirs, &dir, options).await {
            Ok(Some((base, _))) if !base.has_state() && left.bytes > LOADED_BYTES_MAX => {
                self.remove_dirs([dir], log).await;
                None
            }
            Ok(Some((base, segments))) if lacking::<Machine>(&segments, &base).is_none() => {
                let Ok(segments) = OpenedLog::load::<Machine>(&*self.disk, &dir, group, &base, segments).await else {
                    self.remove_dirs([dir], log).await; // the leader sends its own snapshot file
                    return None;
                };
                info!(log, "reusing the files of an earlier replica on this node"; "group" => %group, "through" => %base.index);
                Some((base, segments))
            }
            Ok(None) => None,
            Ok(Some(_)) => {
                self.remove_dirs([dir], log).await; // its beginning is not there
                None
            }
            Err(error) => {
                warn!(log, "cannot reuse the files of an earlier replica; copying the log from the leader"; "group" => %group, "reason" => chain(&error),
                    "advice" => "no action is needed; if it happens again, check the disk");
                None
            }
        }
    }

    /// Deletes leftovers that are no longer needed, and all of them when disk space is low. `is_hosted` identifies the
    /// groups with a local replica, which does not need them.
    pub async fn look(
        &mut self,
        catalog: &Catalog,
        is_hosted: impl Fn(GroupId) -> bool,
        disk: Option<DiskSpace>,
        log: &Logger,
    ) {
        self.take_in(log).await;
        let is_low = disk.is_some_and(|disk| {
            disk.reserve_reached || disk.free_bytes < RESERVES_FREE.saturating_mul(disk.reserve_bytes)
        });
        let is_recovered = |group: &GroupId| catalog.was_recovered(*group) && !catalog.is_source(*group);
        for (group, left) in Vec::from_iter(self.kept.extract_if(.., |group, _| is_recovered(group))) {
            for dir in left.dirs {
                self.quarantine(group, &dir, log).await;
            }
        }
        let goes = |group: GroupId, left: &Left| {
            let is_deleted = catalog.standing(group) == GroupStanding::Removed;
            let is_needed =
                catalog.is_source(group) || catalog.partition(group).is_some_and(|it| catalog.needs_recovery(it));
            !is_needed && (is_low || is_deleted || is_hosted(group) || left.since.elapsed() >= KEPT_FOR)
        };
        let (gone, kept): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.kept).into_iter().partition(|(group, left)| goes(*group, left));
        self.kept = kept;
        if is_low && !gone.is_empty() {
            info!(log, "disk space is low; deleting the files of partitions that moved away"; "count" => gone.len());
        }
        self.remove_dirs(gone.into_values().flat_map(|left| left.dirs), log).await;
    }

    /// Moves a directory of a recovered group out of the way. If that fails, the next start finds it again.
    async fn quarantine(&self, group: GroupId, dir: &Path, log: &Logger) {
        if self.disk.list(dir).await.is_ok_and(|files| files.is_empty()) {
            return self.remove_dirs([dir.to_owned()], log).await;
        }
        let kept = self.groups_dir.with_file_name(UNRECOVERED).join(dir.file_name().unwrap_or_default());
        match move_files(&*self.disk, dir, &kept).await {
            Ok(()) => {
                warn!(log, "keeping the old files of a recovered partition"; "group" => %group, "in" => %kept.display(),
                "advice" => "delete them once you have checked the partition; \
                             see `balsa manual recovery/a-partition-without-a-majority`")
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => warn!(log, "cannot move the old files of a recovered partition"; "group" => %group,
                "reason" => %error, "advice" => "check the permissions and the disk; the node retries at its next start"),
        }
    }

    /// Takes note of the directories that have come.
    async fn take_in(&mut self, log: &Logger) {
        for (group, mut left) in std::mem::take(&mut self.going) {
            match left.try_recv() {
                Ok(Some(dir)) => self.keep(group, dir, log).await,
                Ok(None) => self.going.push((group, left)),
                Err(_) => {} // they are removed
            }
        }
    }

    async fn keep(&mut self, group: GroupId, dir: PathBuf, log: &Logger) {
        match Quarantine::beside(&self.disk, &self.groups_dir).take(&dir).await {
            Ok(None) => {}
            Ok(Some(kept)) => {
                return info!(log, "quarantined the files of a diverged replica"; "group" => %group, "in" => %kept.display());
            }
            Err(error) => {
                return warn!(log, "cannot quarantine the files of a diverged replica"; "group" => %group, "reason" => %error,
                    "advice" => format!("copy {} before the next start, which may remove it", dir.display()));
            }
        }
        let mut bytes = 0;
        for path in self.disk.list(&dir).await.unwrap_or_default() {
            if let Ok(file) = self.disk.open(&path, OpenMode::ReadOnly, Lane::Bulk).await {
                bytes += file.len().await.unwrap_or_default();
            }
        }
        let left = self.kept.entry(group).or_insert_with(|| Left {
            dirs: Vec::new(),
            bytes: 0,
            since: Instant::now(),
            is_suspect: false,
        });
        left.dirs.push(dir);
        left.bytes += bytes;
    }

    async fn remove_dirs(&self, dirs: impl IntoIterator<Item = PathBuf>, log: &Logger) {
        for path in dirs {
            if let Err(error) = self.disk.remove_dir_all(&path).await {
                warn!(log, "cannot delete unused files"; "reason" => %error,
                    "advice" => "check the permissions and the disk; the node retries at its next start");
            }
        }
    }
}

#[cfg(test)]
mod tests;
