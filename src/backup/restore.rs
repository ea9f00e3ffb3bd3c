//! Chooses what a new cluster is created from.
//!
//! One backup is the *floor*: the one that the operator names, or the last one before the time. Topics, keys, committed
//! offsets and users come from it, and at least its records. Later backups only add records up to the time, as far as they
//! are intact and continue the same log. `added` finds the partitions and topics that only they have.
//!
//! A copy of a compacted log counts only where it is complete: an older table is better than part of a newer one.
//!
//! Transactions are restored as the floor's `:consumers` has decided them. Each log gets a [`Boundary`] for that, which
//! also takes its queues back to the floor.

mod added;

use super::check::{damage_in, Known};
use super::intact::{is_complete_at, Intact, Reading};
use super::list::{backups_in, check_store, holds_none, Backup, List, ListedLog, LogPosition};
use crate::recovery::SurvivingData;
use balsa_common::clock::utc_text;
use balsa_common::ids::{GroupId, LogIndex, TimestampMs};
use balsa_common::telemetry::{chain, listed, listed_up_to};
use balsa_group::machine::StateMachine;
use balsa_node::log_copy::{Boundary, Copier, RecoveryError, StoredLog, StoredState};
use balsa_state::catalog::{Catalog, TopicKind};
use balsa_state::loss::{with_torn_transactions, Absent, AbsentKind};
use balsa_state::partition::Decision;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::SegmentSource;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Schemas are restored this far beyond `--at`. Each log has its own time, so a schema may be stamped after its first record.
const SCHEMAS_MARGIN_MS: u64 = 1_000;

/// What the operator asks for. By default it is the newest backup of the folder's only cluster.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    /// The beginning of a cluster's id.
    pub cluster: String,
    /// The floor, by its [name](Backup::is_named).
    pub backup: Option<String>,
    /// Later records are left out.
    pub at: Option<TimestampMs>,
    /// Damage ends only the partition that it is in.
    pub force: bool,
    /// Partitions keep the commits, trims and queue changes that followed the floor's committed offsets.
    pub tears_transactions: bool,
    /// Only this topic is read, and `:consumers` if transactions have written to it.
    pub topic: Option<String>,
}

struct Restoring<'a> {
    copier: &'a Copier,
    choice: &'a Choice,
    floor: &'a Backup,
    /// The floor's `:consumers`, if that existed.
    coordinator: Option<&'a ListedLog>,
    /// Whether a log that is used has any.
    has_transactions: bool,
    /// Newest first.
    earlier: Lists<'a>,
    /// Those after the time, which have all records up to it; then those before it, newest first.
    later: Lists<'a>,
}

/// Backups whose lists are read when they are needed. A damaged list counts as an empty one.
struct Lists<'a>(Vec<(&'a Backup, Option<Option<List>>)>);

/// What the backups of a folder have of a cluster.
///
/// # Errors
/// If there is no such backup, or its list or its catalog is damaged. Without `force` also if another of its states is; its
/// records and large states are then verified when they are copied. Without `force` also if no backup has a complete copy of a compacted
/// partition by that time.
pub async fn remnant_of(copier: &Copier, folder: &Path, choice: &Choice) -> Result<SurvivingData, RecoveryError> {
    let chosen = choose(copier, folder, choice).await;
    check_store(&*copier.disk, folder).and(chosen)
}

async fn choose(copier: &Copier, folder: &Path, choice: &Choice) -> Result<SurvivingData, RecoveryError> {
    let (disk, at) = (&*copier.disk, choice.at);
    let backups = of_one_cluster(backups_in(disk, folder).await?, folder, choice)?;
    let (earlier, rest) = backups.split_at(floor_among(&backups, choice)?);
    let (floor, later) = (&rest[0], if at.is_some() { &rest[1..] } else { &[] });
    let list = floor.list(disk).await?;
    let (catalog, base) = catalog_of(disk, floor, &list).await?;
    let (states, logs, damage) = (BTreeMap::from([(GroupId::CATALOG, base)]), BTreeMap::new(), BTreeMap::new());
    let (head, absent, large_states) = Default::default();
    let mut surviving_data =
        SurvivingData { catalog, states, large_states, logs, damage, head, absent, time: floor.time, gives_up: false };
    let (before, after) = later.split_at(later.partition_point(|backup| Some(backup.time) <= at));
    let (earlier, extending) = (Lists::of(earlier.iter().rev()), Lists::of(after.iter().chain(before.iter().rev())));
    let coordinator = surviving_data.catalog.internal_group(TopicKind::Consumers).and_then(|group| list.log(group));
    let has_transactions = list.has_transactions();
    let mut restoring = Restoring { copier, choice, floor, coordinator, has_transactions, earlier, later: extending };
    let mut short = Vec::new();
    let catalog = surviving_data.catalog.clone();
    let topic = choice.topic.as_ref().and_then(|name| catalog.topic(name));
    let is_written = |group: &GroupId| list.log(*group).is_some_and(|log| log.transactions.is_written);
    let needs_coordinator = topic.is_some_and(|topic| topic.groups.iter().any(is_written));
    let needs_schemas = choice.topic.as_deref().is_none_or(|name| name == TopicKind::Schemas.name());
    let has_later_schemas = needs_schemas && restoring.take_later_schemas(&mut surviving_data).await?;
    for partition in catalog.partitions() {
        if has_later_schemas && partition.kind() == TopicKind::Schemas {
            continue;
        }
        let is_needed = (needs_coordinator && partition.kind() == TopicKind::Consumers)
            || (needs_schemas && partition.kind() == TopicKind::Schemas);
        if !is_needed && choice.topic.is_some() && topic.is_none_or(|topic| topic.id != partition.topic) {
            continue;
        }
        if let Some(gap) = list.gaps.iter().find(|gap| gap.group == partition.group.0 && !choice.force) {
            return Err(RecoveryError::damaged(&floor.path, format!("{gap}; an earlier --backup may have them")));
        }
        let log = log_of(floor, &list, partition.group)?;
        if !partition.kind().has_records() {
            restoring.take_state(log, &mut surviving_data).await?;
        } else if !restoring.take_records(log, &mut surviving_data).await? {
            // Without a later backup all partitions end early. Only those that end before the floor stand out.
            let is_before_floor = at.is_some_and(|at| log.ends.time_ms > at.0);
            short.extend((is_before_floor || !later.is_empty()).then(|| log.name.clone()));
        }
    }
    short.extend(restoring.take_added(&mut surviving_data).await);
    surviving_data.absent.extend(short.iter().map(|name| Absent { kind: AbsentKind::Records, name: name.clone() }));
    surviving_data.head = head_of(floor, &list, choice, !later.is_empty(), &short);
    if restoring.has_transactions && (choice.tears_transactions || !surviving_data.damage.is_empty()) {
        surviving_data.head = with_torn_transactions(&surviving_data.head);
    }
    Ok(surviving_data)
}

impl Restoring<'_> {
    /// Takes the state of the keys or the consumer groups.
    async fn take_state(&mut self, log: &ListedLog, surviving_data: &mut SurvivingData) -> Result<(), RecoveryError> {
        let (disk, group) = (&*self.copier.disk, GroupId(log.group));
        if !self.choice.force {
            return add_state(disk, self.floor, log, surviving_data).await;
        }
        let mut known = Known::new();
        let Some(damage) = damage_in(self.copier, self.floor, log, &mut known).await.into_iter().next() else {
            return add_state(disk, self.floor, log, surviving_data).await;
        };
        surviving_data.damage.insert(group, damage);
        for at in 0..self.earlier.0.len() {
            let Some((backup, log)) = self.earlier.log(disk, at, group).await else { continue };
            if damage_in(self.copier, backup, &log, &mut known).await.is_empty() {
                return add_state(disk, backup, &log, surviving_data).await;
            }
        }
        Ok(())
    }

    /// Takes a partition's records. Returns false if they end before the time, for lack of a later backup that has more.
    async fn take_records(
        &mut self,
        log: &ListedLog,
        surviving_data: &mut SurvivingData,
    ) -> Result<bool, RecoveryError> {
        let (group, boundary) = (GroupId(log.group), self.boundary_of(log));
        // If a leader's clock was ahead, part of a committed transaction may be stamped later than the backup.
        let may_tear = |at: &TimestampMs| boundary.is_some() && log.transactions.is_written && at.0 < log.ends.time_ms;
        let mut until = self.choice.at.filter(|at| !may_tear(at));
        if surviving_data.catalog.internal_group(TopicKind::Schemas) == Some(group) {
            // For that reason any of the floor's records may be restored, and they need their schemas.
            until = until.map(|at| at.plus(SCHEMAS_MARGIN_MS).max(TimestampMs(log.ends.time_ms)));
        }
        let (files, chain, term) = (log.paths(self.floor.cluster_dir()), log.ends.link(), log.ends.term.into());
        let mut stored = StoredLog { group, files, chain, until, boundary, term, ..StoredLog::default() };
        let reaches_time = match until {
            Some(until) if log.ends.time_ms <= until.0 => self.extend(log, &mut stored).await,
            Some(_) if log.compaction.is_some() => self.keep_if_complete(log, &mut stored).await?,
            _ => true,
        };
        self.keep(log, stored, surviving_data).await;
        Ok(reaches_time)
    }

    /// Adds a log to the surviving data; with `force`, only as far as it is intact.
    async fn keep(&mut self, log: &ListedLog, mut stored: StoredLog, surviving_data: &mut SurvivingData) {
        let group = stored.group;
        if self.choice.force {
            let damage = self.end_at_damage(log, &mut stored).await;
            surviving_data.damage.extend(damage.map(|damage| (group, damage)));
        }
        if !stored.files.is_empty() {
            surviving_data.logs.insert(group, stored);
        }
    }

    /// Takes `:schemas` from a later backup if it was created between the floor and the time. Returns whether it did.
    async fn take_later_schemas(&mut self, surviving_data: &mut SurvivingData) -> Result<bool, RecoveryError> {
        let (disk, name) = (&*self.copier.disk, format!("{}/0", TopicKind::Schemas.name()));
        let until = self.choice.at.map(|at| at.plus(SCHEMAS_MARGIN_MS));
        let old = surviving_data.catalog.internal_topic(TopicKind::Schemas).map(|topic| topic.id);
        // With the margin, a restore to just before a deletion would lose the deleted registry.
        let created_by = if old.is_some() { self.choice.at } else { until };
        for at in 0..self.later.0.len() {
            let Some((backup, list)) = self.later.list(disk, at).await else { continue };
            let Some(log) = list.logs.iter().find(|log| log.name == name).cloned() else { continue };
            if surviving_data.catalog.internal_group(TopicKind::Schemas) == Some(GroupId(log.group)) {
                break;
            }
            let later = match catalog_of(disk, backup, list).await {
                Err(_) if self.choice.force => continue,
                read => read?.0,
            };
            let topic = later.internal_topic(TopicKind::Schemas);
            if topic.is_none_or(|topic| Some(topic.id) == old || Some(topic.created) > created_by) {
                continue;
            }
            surviving_data.catalog.leave_out(TopicKind::Schemas.name());
            if !surviving_data.catalog.adopt_schemas(&later) {
                continue;
            }
            let (group, files) = (GroupId(log.group), log.paths(backup.cluster_dir()));
            let (chain, term) = (log.ends.link(), log.ends.term.into());
            self.keep(&log, StoredLog { group, files, chain, until, term, ..StoredLog::default() }, surviving_data)
                .await;
            return Ok(true);
        }
        Ok(false)
    }

    fn boundary_of(&self, log: &ListedLog) -> Option<Boundary> {
        let decided = self.coordinator.map(|it| Decision { term: it.ends.term.into(), index: LogIndex(it.ends.index) });
        (!self.choice.tears_transactions).then_some(Boundary {
            decided: decided.unwrap_or_default(),
            settled: LogIndex(log.transactions.settled.unwrap_or(log.ends.index)),
            undoes_trims: log.transactions.is_consumed,
        })
    }

    /// Whether a later backup has another `:consumers` than the floor, whose decisions may not be comparable.
    async fn has_other_coordinator(&mut self, at: usize) -> bool {
        let Some(coordinator) = self.coordinator else { return false };
        self.later.log(&*self.copier.disk, at, GroupId(coordinator.group)).await.is_none()
    }

    /// Returns whether the floor's copy of a compacted log is kept. If it is incomplete at the time, that of an earlier
    /// backup takes its place.
    async fn keep_if_complete(&mut self, floor: &ListedLog, stored: &mut StoredLog) -> Result<bool, RecoveryError> {
        let (copier, group) = (self.copier, stored.group);
        let found = Reading { copier, group, until: stored.until, through: None }.intact(&stored.files).await;
        // Damage is handled as in any other log.
        if found.is_complete || found.damage.is_some() {
            return Ok(true);
        }
        for at in 0..self.earlier.0.len() {
            let Some((backup, log)) = self.earlier.log(&*copier.disk, at, group).await else { continue };
            if Some(TimestampMs(log.ends.time_ms)) <= stored.until {
                (stored.files, stored.chain) = (log.paths(backup.cluster_dir()), log.ends.link());
                return Ok(false);
            }
        }
        match self.choice.force {
            true => Ok(true),
            false => Err(RecoveryError::NotFound(format!(
                "no backup covers that time for {}, which was compacted while the backup ran; specify {} or later, \
                 or use --force to restore it with records missing",
                floor.name,
                utc_text(TimestampMs(floor.ends.time_ms).plus(999))
            ))),
        }
    }

    /// Adds what later backups have of a log. Returns whether one of them had all of it up to the time.
    async fn extend(&mut self, floor: &ListedLog, stored: &mut StoredLog) -> bool {
        let (copier, group, until) = (self.copier, stored.group, stored.until);
        let reading = Reading { copier, group, until, through: Some(&floor.ends) };
        let (own, mut reached, mut useless) = (stored.files.clone(), floor.ends.index, BTreeSet::<PathBuf>::new());
        for at in 0..self.later.0.len() {
            let Some((backup, later)) = self.later.log(&*copier.disk, at, group).await else { continue };
            let is_after_time = Some(backup.time) > self.choice.at;
            if later.ends == floor.ends {
                return is_after_time;
            }
            let is_bounded = stored.boundary.is_some() && later.transactions.is_involved();
            if is_bounded && later.transactions.is_written && self.has_other_coordinator(at).await {
                continue;
            }
            // Only the files that add something are read here. The floor's own are verified when they are copied.
            let beyond = later.files.partition_point(|(_, last)| *last <= floor.ends.index);
            let files = &later.paths(backup.cluster_dir())[beyond..];
            if files.iter().any(|(path, _)| useless.contains(path)) {
                continue;
            }
            let Intact { files: added, end, start, is_complete, passes, queues, damage } = reading.intact(files).await;
            useless.extend(damage.as_ref().map(|(path, _)| path.clone()));
            let Some(end) = end else { continue };
            // A log that begins after the floor's end may stand in for it if all of the floor was trimmed or
            // compacted by that time, and the boundary cannot be in the gap.
            let replaces = later.begins.index > floor.ends.index
                && !is_bounded
                && start >= floor.ends.offset
                && (is_complete || later.compaction.is_none())
                && until.is_some_and(|until| later.begins.time_ms <= until.0);
            if !passes && !replaces {
                useless.extend(files.first().map(|(path, _)| path.clone()));
                continue;
            }
            if end.index > reached {
                let first = later.files[beyond].0;
                let kept = if passes { floor.files.partition_point(|(own, _)| *own < first) } else { 0 };
                let before = own[..kept].iter().map(|(path, last)| (path.clone(), LogIndex(last.0.min(first - 1))));
                (stored.files, stored.queues) = (before.chain(added).collect(), queues);
                (stored.chain, stored.term, reached) = (end.link(), later.ends.term.into(), end.index);
                stored.boundary.iter_mut().for_each(|it| it.undoes_trims |= later.transactions.is_consumed);
                self.has_transactions |= later.transactions.is_written;
            }
            if damage.is_none() {
                return is_after_time;
            }
        }
        false
    }

    /// Cuts a log at its first damage, unless an earlier backup has more of it. Returns that damage.
    async fn end_at_damage(&mut self, floor: &ListedLog, stored: &mut StoredLog) -> Option<String> {
        let (copier, group, is_compacted) = (self.copier, stored.group, floor.compaction.is_some());
        let reading = Reading { copier, group, until: stored.until, through: None };
        let mut best = reading.intact(&stored.files).await;
        let (path, error) = best.damage.take()?;
        let counts = |found: &Intact| found.is_complete || !is_compacted;
        let rank = |found: &Intact| (counts(found), found.end.as_ref().map_or(0, |end| end.index));
        if is_compacted {
            // A later pass may have replaced everything in the damaged file.
            let after = stored.files.iter().position(|(file, _)| *file == path).map_or(0, |at| at + 1);
            let rest = reading.intact(&stored.files[after..]).await;
            let is_in_time = |end: &LogPosition| reading.until.is_none_or(|until| end.time_ms <= until.0);
            let is_complete = match stored.boundary.filter(|_| self.has_transactions) {
                Some(boundary) => is_complete_at(copier, group, &rest.files, boundary.settled).await.unwrap_or(false),
                None => rest.is_complete,
            };
            if is_complete && rest.end.as_ref().is_some_and(is_in_time) {
                (stored.files, stored.chain) = (rest.files, rest.end.map(|end| end.link()).unwrap_or_default());
                return rest.damage.map(|(_, error)| chain(&error));
            }
        }
        let mut tried = stored.files.first().cloned();
        for at in 0..self.earlier.0.len() {
            let Some((backup, log)) = self.earlier.log(&*copier.disk, at, group).await else { continue };
            if (true, log.ends.index) <= rank(&best) {
                break;
            }
            // With older files before it, the same damage may leave a complete log.
            let files = log.paths(backup.cluster_dir());
            if files.iter().all(|(file, _)| *file != path) || (!counts(&best) && files.first() != tried.as_ref()) {
                tried = files.first().cloned();
                let other = reading.intact(&files).await;
                if rank(&other) > rank(&best) {
                    best = other;
                }
            }
        }
        // If the log's very beginning is gone, the records after the damage are all that it has.
        let mut rest = &stored.files[..];
        while let (None, [_, later @ ..]) = (&best.end, rest) {
            (best, rest) = (reading.intact(later).await, later);
        }
        (stored.files, stored.chain) = (best.files, best.end.map(|end| end.link()).unwrap_or_default());
        Some(chain(&error))
    }
}

impl<'a> Lists<'a> {
    fn of(backups: impl Iterator<Item = &'a Backup>) -> Lists<'a> {
        Lists(backups.map(|backup| (backup, None)).collect())
    }

    /// What the backup at this position has of a group.
    async fn log(&mut self, disk: &dyn Disk, at: usize, group: GroupId) -> Option<(&'a Backup, ListedLog)> {
        let (backup, list) = self.list(disk, at).await?;
        Some((backup, list.log(group).filter(|log| !log.files.is_empty())?.clone()))
    }

    async fn list(&mut self, disk: &dyn Disk, at: usize) -> Option<(&'a Backup, &List)> {
        let (backup, list) = &mut self.0[at];
        if list.is_none() {
            *list = Some(backup.list(disk).await.ok());
        }
        Some((*backup, list.as_ref()?.as_ref()?))
    }
}

/// The first line of the data-loss report. `short` are the partitions that end early.
fn head_of(floor: &Backup, list: &List, choice: &Choice, has_later: bool, short: &[String]) -> String {
    let (cluster, mut taken) = (&floor.cluster, floor.taken());
    if !list.deleted.is_empty() {
        taken += &format!(" (without the topics that were deleted while it was taken: {})", named(&list.deleted));
    }
    if !has_later && !short.is_empty() {
        taken += &format!(" (but {} from an earlier backup, because of compaction)", named(short));
    }
    let rest =
        if choice.topic.is_some() { "settings" } else { "topics, settings, keys, committed offsets, queues and users" };
    match (choice.at.map(utc_text), has_later) {
        (Some(at), true) => {
            let but = match short.is_empty() {
                true => String::new(),
                false => format!(", but {} only as far as intact backups have them", named(short)),
            };
            format!("restored from cluster {cluster}: records up to {at}{but}; {rest} as in the backup of {taken}:")
        }
        (Some(at), false) => format!(
            "restored from the backup of cluster {cluster} of {taken}, which is the last one before {at}; later \
             writes are lost:"
        ),
        (None, _) => format!("restored from the backup of cluster {cluster} of {taken}; later writes are lost:"),
    }
}

/// The first ones of a list, and how many more there are.
fn named(all: &[impl std::fmt::Display]) -> String {
    const NAMED_MAX: usize = 20;
    listed_up_to(NAMED_MAX, all.iter())
}

/// The position of the floor.
pub(super) fn floor_among(backups: &[Backup], choice: &Choice) -> Result<usize, RecoveryError> {
    let is_in_time = |backup: &Backup| choice.at.is_none_or(|at| backup.time <= at);
    let Some(name) = &choice.backup else {
        let first = backups[0].taken();
        let none = || RecoveryError::NotFound(format!("no backup covers that time; specify {first} or later"));
        return backups.iter().rposition(is_in_time).ok_or_else(none);
    };
    match backups.iter().rposition(|backup| backup.is_named(name)) {
        Some(floor) if is_in_time(&backups[floor]) => Ok(floor),
        Some(floor) => Err(RecoveryError::Refused(format!(
            "that backup was taken at {}, after the time of --at; specify an earlier backup or a later time",
            backups[floor].taken()
        ))),
        None => {
            Err(RecoveryError::NotFound(format!("there is no backup {name:?}; `balsa backup list` shows their names")))
        }
    }
}

/// At least one backup, all of the same cluster.
pub(super) fn of_one_cluster(
    mut backups: Vec<Backup>,
    folder: &Path,
    choice: &Choice,
) -> Result<Vec<Backup>, RecoveryError> {
    if backups.is_empty() {
        return Err(RecoveryError::NotFound(holds_none(folder)));
    }
    let cluster = &choice.cluster;
    backups.retain(|backup| backup.cluster.starts_with(cluster));
    if let Some(name) = &choice.backup {
        let named = backups.iter().filter(|backup| backup.is_named(name)).map(|backup| backup.cluster.clone());
        let named: BTreeSet<String> = named.collect();
        backups.retain(|backup| named.is_empty() || named.contains(&backup.cluster));
    }
    let clusters: BTreeSet<&String> = backups.iter().map(|backup| &backup.cluster).collect();
    match (clusters.len(), folder.display()) {
        (0, folder) => Err(RecoveryError::NotFound(format!("{folder} contains no backup of cluster {cluster}"))),
        (1, _) => Ok(backups),
        (_, folder) => Err(RecoveryError::Refused(format!(
            "{folder} contains backups of several clusters: {}; `balsa backup list` shows them, --cluster \
             chooses one",
            listed(clusters)
        ))),
    }
}

/// A backup's catalog without the topics that were deleted meanwhile. The list has a log for each of its partitions.
pub(super) async fn catalog_of(
    disk: &dyn Disk,
    backup: &Backup,
    list: &List,
) -> Result<(Catalog, Base), RecoveryError> {
    let base = state_of(disk, backup, log_of(backup, list, GroupId::CATALOG)?).await?;
    let machine = Machine::restore(&base.state).map_err(|what| RecoveryError::damaged(&backup.path, what))?;
    let catalog = machine.view().catalog().map(|catalog| Catalog::clone(catalog));
    let mut catalog = catalog.ok_or_else(|| RecoveryError::damaged(&backup.path, "its cluster metadata is invalid"))?;
    list.deleted.iter().for_each(|topic| catalog.leave_out(topic));
    catalog.partitions().try_for_each(|partition| log_of(backup, list, partition.group).map(drop))?;
    Ok((catalog, base))
}

pub(super) fn log_of<'a>(backup: &Backup, list: &'a List, group: GroupId) -> Result<&'a ListedLog, RecoveryError> {
    let log = list.log(group).filter(|log| !log.files.is_empty());
    log.ok_or_else(|| RecoveryError::damaged(&backup.path, format!("it lists no file for group {group}")))
}

pub(super) async fn add_state(
    disk: &dyn Disk,
    backup: &Backup,
    log: &ListedLog,
    surviving_data: &mut SurvivingData,
) -> Result<(), RecoveryError> {
    let (group, files) = (GroupId(log.group), log.paths(backup.cluster_dir()));
    let end = if files.len() == 1 { state_of(disk, backup, log).await? } else { log.ends.to_base() };
    if !end.has_state() {
        surviving_data.large_states.insert(group, StoredState::Backup { group, files, end: end.clone() });
    }
    surviving_data.states.insert(group, end);
    Ok(())
}

async fn state_of(disk: &dyn Disk, backup: &Backup, log: &ListedLog) -> Result<Base, RecoveryError> {
    let (path, _) = log.paths(backup.cluster_dir()).swap_remove(0);
    let base = SegmentSource::open(disk, &path, GroupId(log.group)).await?.base;
    match LogPosition::of(&base) == log.ends {
        true => Ok(base),
        false => Err(RecoveryError::damaged(
            &path,
            "the file is intact, but belongs to a different log than the backup manifest says",
        )),
    }
}
