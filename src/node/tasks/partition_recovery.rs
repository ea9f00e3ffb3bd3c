//! Unsafe recovery of single partitions: creates the groups with which the catalog replaces lost ones, if this node is
//! their initial member.
//!
//! The node copies the log of its old replica, or the leftover files of one. It makes itself the new member of that
//! log, aborts its open transactions, rewinds committed offsets that point beyond its end, and hosts it.
//! After a crash the whole procedure restarts:
//! the old replica is kept until the new group's leader has reported. The other replicas are added later, as for any
//! under-replicated partition.

use crate::first_base;
use crate::log_copy::copy::{HandedOver, Handover, Layout, LogCopy};
use crate::log_copy::state::for_new_history;
use crate::log_copy::{Copier, StoredLog, StoredState};
use balsa_archive::Folder;
use balsa_common::background;
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId};
use balsa_common::results::CommandResult;
use balsa_common::telemetry::chain;
use balsa_group::driver::{open_segments, Frames};
use balsa_group::host::dir_name;
use balsa_group::leftover::{former_journal, LeftoverLog};
use balsa_group::machine::StateMachine;
use balsa_group::previous_log::PreviousLog;
use balsa_group::snapshot_file::OpenedLog;
use balsa_server::router::Router;
use balsa_state::catalog::{Catalog, CatalogPartition, Succession, TopicKind, LEAP};
use balsa_state::consumers::{ConsumersCommand, CoordinatorCommand};
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{Segments, SegmentsOptions, StoredFrame};
use slog::{info, warn, Logger};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{oneshot, Semaphore};

const RECOVERED_AT_ONCE: usize = 4;
const PIECE_BYTES: usize = 4 << 20;

type Failure = Box<dyn Error + Send + Sync>;

/// The foundings under way. Each ends when it is dropped from here.
pub(crate) struct PartitionRecoveries {
    founder: PartitionRecoverer,
    under_way: BTreeMap<GroupId, oneshot::Sender<()>>,
    /// The groups whose replica on this node is taken over whole.
    copied: BTreeSet<GroupId>,
}

#[derive(Clone)]
pub(crate) struct PartitionRecoverer {
    pub router: Router,
    pub copier: Copier,
    pub groups_dir: PathBuf,
    pub segments: SegmentsOptions,
    pub log: Logger,
    pub turns: Arc<Semaphore>,
}

impl PartitionRecoverer {
    pub fn turns() -> Arc<Semaphore> {
        Arc::new(Semaphore::new(RECOVERED_AT_ONCE))
    }
}

impl PartitionRecoveries {
    pub fn new(founder: PartitionRecoverer) -> PartitionRecoveries {
        PartitionRecoveries { founder, under_way: BTreeMap::new(), copied: BTreeSet::new() }
    }

    /// Whether this node has copied its replica of a group that a recovery has replaced. A restart forgets it.
    pub(crate) fn has_copied(&self, group: GroupId) -> bool {
        self.copied.contains(&group)
    }

    /// Begins what the catalog has this node found, and ends what it no longer has. `on_begin` hears of each group first.
    pub fn follow(&mut self, catalog: &Catalog, mut on_begin: impl FnMut(GroupId)) {
        self.under_way.retain(|group, _| catalog.succession(*group).is_some());
        let router = &self.founder.router;
        for (group, Succession { source, .. }) in catalog.successions() {
            // The new group's replica comes only after the copy.
            let is_copied = |source: &GroupId| [group, *source].iter().all(|it| router.driver().replica(*it).is_some());
            self.copied.extend(source.filter(is_copied));
        }
        for (group, succession) in catalog.successions().filter(|(_, it)| it.founder.node() == router.node()) {
            let is_begun = self.under_way.contains_key(&group) || router.driver().replica(group).is_some();
            // The initial member's directory may have been lost since then, and replaced by this one.
            let is_its = |partition: &&Arc<CatalogPartition>| !is_begun && !partition.plan.is_lost(succession.founder);
            let Some(partition) = catalog.partition(group).filter(is_its).cloned() else { continue };
            on_begin(group);
            let ((goes_on, ended), founder) = (oneshot::channel(), self.founder.clone());
            self.under_way.insert(group, goes_on);
            background::spawn(async move {
                tokio::select! {
                    biased;
                    _ = ended => {}
                    () = founder.run(&partition, succession) => {}
                }
            });
        }
    }
}

impl PartitionRecoverer {
    async fn run(&self, partition: &CatalogPartition, succession: Succession) {
        let name = format!("{}/{}", partition.topic_name, partition.number);
        let (mut logged, mut backoff) = (String::new(), Backoff::STORAGE);
        while let Err(failure) = self.found(partition, succession).await {
            let reason = chain(&*failure);
            if reason != logged {
                warn!(self.log, "cannot complete the unsafe recovery of a partition yet"; "partition" => &name, "reason" => &reason,
                    "advice" => "the node keeps retrying; see `balsa manual recovery/a-partition-without-a-majority`");
                logged = reason;
            }
            backoff.wait().await;
        }
        info!(self.log, "unsafe recovery finished; the partition resumes from its surviving data"; "partition" => name);
    }

    async fn found(&self, partition: &CatalogPartition, succession: Succession) -> Result<(), Failure> {
        let (group, disk) = (partition.group, &self.copier.disk);
        let dir = self.groups_dir.join(dir_name(group, succession.founder.generation()));
        let handover =
            Handover { term: succession.term, leap: LEAP, voters: vec![succession.founder], learners: Vec::new() };
        let (base, large) = {
            let _turn = self.turns.acquire().await?;
            disk.remove_dir_all(&dir).await?;
            match partition.kind() {
                TopicKind::Records | TopicKind::Schemas => {
                    let HandedOver { base, lacking } =
                        self.copy(partition, succession, &dir).await?.hand_over(&handover).await?;
                    if !lacking.is_empty() {
                        warn!(self.log, "a recovered partition lacks some of its older records"; "group" => %group,
                            "from" => %lacking.start, "below" => %lacking.end, "advice" => "a backup may have them");
                    }
                    (base, None)
                }
                _ => self.state(partition, succession, &dir, &handover).await?,
            }
        };
        let mut is_logged = false;
        let mut backoff = Backoff::BACKGROUND;
        while partition.kind() == TopicKind::Records && !self.set_back(partition, &base).await {
            if !std::mem::replace(&mut is_logged, true) {
                warn!(self.log, "the unsafe recovery of a partition is waiting until committed offsets can be rewound"; "group" => %group,
                    "advice" => "run `balsa status` to check that the cluster metadata and :consumers have leaders");
            }
            backoff.wait().await;
        }
        let options = SegmentsOptions { group, ..self.segments };
        let segments = match large {
            // Loading the new file would make a second copy, while the old replica still has its state.
            Some(machine) => {
                let segments = Segments::open(disk.clone(), dir, options, &base).await?;
                OpenedLog::of_written(segments, &base, machine)
            }
            None => open_segments::<Machine>(disk.clone(), dir, options, &base).await?,
        };
        Ok(self.router.driver().host(group, succession.founder, base, Some(segments)).await?)
    }

    /// Copies all that the old replica holds.
    async fn copy(&self, partition: &CatalogPartition, succession: Succession, dir: &Path) -> Result<LogCopy, Failure> {
        let (to, origin) = ((partition.group, Layout::Replicas, vec![dir.to_owned()]), Path::new("the old replica"));
        let Some(source) = succession.source else {
            let catalog = self.router.catalog();
            if catalog.is_archived(partition.topic) {
                let (bucket, clusters) = (self.router.bucket()?, catalog.archive_clusters());
                let salvage =
                    Box::pin(bucket.salvage(Folder::of(partition), &clusters, &Base::default(), Offset::ZERO)).await?;
                let (from, new) = ((bucket, &*catalog, partition), (clusters[0], to.2.clone()));
                if let Some(copy) = Box::pin(self.copier.of_bucket(from, &salvage, new)).await? {
                    return Ok(copy);
                }
            }
            return Ok(self.copier.begin(to, &self.empty(partition), origin).await?);
        };
        let left = self.leftover(source).await?;
        let left = if left.is_none() { self.previous_log(partition, source).await? } else { left };
        if let Some(left) = left {
            return Ok(self.copier.of_stored((to.0, to.2), &StoredLog::of_leftover(source, left)).await?);
        }
        let driver = self.router.driver();
        let (applied, rest) = driver.rest(source).await?;
        let mut copy = self.copier.begin(to, &driver.oldest_base(source).await??, origin).await?;
        while copy.at().index < applied {
            let wanted = (copy.at().index.next(), applied.next());
            let Frames::Stored(frames) = driver.frames(source, wanted, PIECE_BYTES).await?? else {
                return Err("the old replica's files changed during the recovery".into());
            };
            copy.add(StoredFrame::all_in(frames)?, None, origin).await?;
        }
        copy.commit(&rest).await?;
        Ok(copy)
    }

    /// The old table of a replica that has not caught up.
    async fn previous_log(
        &self,
        partition: &CatalogPartition,
        source: GroupId,
    ) -> Result<Option<LeftoverLog>, Failure> {
        let (driver, is_used) = (self.router.driver(), self.router.catalog().recovers_previous_logs(partition.topic));
        let Some(replica) = driver.replica(source).filter(|_| is_used) else { return Ok(None) };
        if driver.log_end(source).await??.lacking().is_none() {
            return Ok(None);
        }
        Ok(PreviousLog::read::<Machine>(&*self.copier.disk, &self.groups_dir, (source, replica.generation())).await?)
    }

    /// The files of the old group, if this node has no replica of it.
    async fn leftover(&self, source: GroupId) -> Result<Option<LeftoverLog>, Failure> {
        if self.router.driver().replica(source).is_some() {
            return Ok(None);
        }
        let (disk, dir) = (&*self.copier.disk, &self.groups_dir);
        let left = LeftoverLog::find::<Machine>(disk, dir, &former_journal(disk, dir).await, source).await?;
        Ok(Some(left.ok_or("the files of the old replica are gone")?))
    }

    /// Writes the state that the old replica of the keys or the consumers comes to. Also returns it if it is large.
    async fn state(
        &self,
        partition: &CatalogPartition,
        succession: Succession,
        dir: &Path,
        handover: &Handover,
    ) -> Result<(Base, Option<Machine>), Failure> {
        let (old, machine) = match succession.source {
            Some(source) => self.final_state(source).await?,
            None => with_state(self.empty(partition))?,
        };
        let machine = for_new_history(machine, |last| self.router.catalog().keys_recovered_at(last), |_| ());
        let base = self.copier.of_state((partition.group, vec![dir.to_owned()]), (&old, &machine), handover).await?;
        Ok((base, Some(machine).filter(Machine::is_large)))
    }

    /// The base and the state after all entries that this node has of the old group.
    async fn final_state(&self, source: GroupId) -> Result<(Base, Machine), Failure> {
        let left = self.leftover(source).await?;
        if let Some(left) = left {
            return Ok(StoredState::of_leftover(source, left).load(&*self.copier.disk).await?);
        }
        let end = self.router.driver().log_end(source).await??.base;
        match end.has_state() {
            true => with_state(end),
            false => Ok(self.router.driver().remains(source).await?.final_state()?),
        }
    }

    fn empty(&self, partition: &CatalogPartition) -> Base {
        // Keys that start like this are above the lost ones even before their id gap; the catalog has counted one more
        // for that.
        let again = self.router.catalog().keys_recreated().saturating_sub(1);
        let state = Machine::initial_partition(partition.group, partition.kind(), u64::from(again) * LEAP);
        first_base(vec![ReplicaId::new(NodeId::default(), 1).0], Vec::new(), state)
    }

    /// Sets back the committed offsets beyond the log's end, before anything is appended there. Whether that is done.
    ///
    /// Open transactions are aborted first. Otherwise one could commit without its lost records, or commit such an offset.
    async fn set_back(&self, partition: &CatalogPartition, base: &Base) -> bool {
        let Ok(catalog) = self.router.fresh_catalog().await else { return false };
        let Some(consumers) = catalog.internal_group(TopicKind::Consumers) else { return true };
        let cut = ConsumersCommand::CutOffsets { topic: partition.topic, partition: partition.number, end: base.tail };
        let abort = CoordinatorCommand::AbortAt { partition: (partition.topic, partition.number) };
        for command in [abort.encode(), cut.encode()] {
            let committed = self.router.propose(consumers, command).await;
            if matches!(committed.map(|committed| committed.result), Err(_) | Ok(CommandResult::Rejected(_))) {
                return false;
            }
        }
        true
    }
}

fn with_state(base: Base) -> Result<(Base, Machine), Failure> {
    let machine = Machine::restore(&base.state)?;
    Ok((base, machine))
}

#[cfg(test)]
mod tests;
