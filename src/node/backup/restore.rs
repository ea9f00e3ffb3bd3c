//! Chooses what a new cluster is founded from.
//!
//! Without a time that is the newest backup. With one, topics, keys, committed offsets and users come from the last backup
//! before it. The records come from the first backup after it, and are cut there.

use super::list::{backups_in, holds_none, Backup, List, ListedLog, Place};
use crate::common::clock::utc_text;
use crate::common::ids::{GroupId, TimestampMs};
use crate::common::telemetry::{listed, listed_up_to};
use crate::group::machine::StateMachine;
use crate::node::recovery::{RecoveryError, Remnant, StoredLog};
use crate::state::catalog::{Catalog, TopicKind};
use crate::state::Machine;
use crate::storage::disk::Disk;
use crate::storage::journal::base::Base;
use crate::storage::segments::SegmentSource;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// What the backups of a folder hold of a cluster at a time, or at last. `cluster` is the beginning of its id, and may be
/// empty where the folder has one alone.
///
/// # Errors
/// If there is no such backup, or a list or a state is damaged. The records are verified when they are copied.
pub async fn remnant_of(
    disk: &dyn Disk,
    folder: &Path,
    cluster: &str,
    at: Option<TimestampMs>,
) -> Result<Remnant, RecoveryError> {
    let backups = of_one_cluster(backups_in(disk, folder).await?, folder, cluster)?;
    let (earlier, later) = backups.split_at(backups.partition_point(|backup| at.is_none_or(|at| backup.time <= at)));
    let Some(backup) = earlier.last() else {
        let first = backups[0].taken();
        return Err(RecoveryError::NotFound(format!("there is no backup of that time; name {first} or a later one")));
    };
    let list = backup.list(disk).await?;
    let next = match later.first() {
        Some(next) => Some(next.list(disk).await?),
        None => None,
    };
    let (catalog, base) = catalog_of(disk, backup, &list).await?;
    let (mut states, mut logs) = (BTreeMap::from([(GroupId::CATALOG, base)]), BTreeMap::new());
    let mut short = Vec::new();
    for partition in catalog.partitions() {
        let (group, log) = (partition.group, log_of(backup, &list, partition.group)?);
        if partition.kind() != TopicKind::Records {
            states.insert(group, state_of(disk, backup, log).await?);
            continue;
        }
        let reaches_back = |log: &&ListedLog| at.is_some_and(|at| log.begins.time_ms <= at.0);
        let later = next.as_ref().and_then(|next| next.log(group)).filter(reaches_back);
        short.extend(later.is_none().then_some(&log.name));
        let log = later.unwrap_or(log);
        let (files, chain) = (log.paths(backup.cluster_dir()), log.ends.link());
        let term = log.ends.term.into();
        logs.insert(group, StoredLog { group, files, chain, until: at, term, ..StoredLog::default() });
    }
    let taken = match &list.deleted[..] {
        [] => backup.taken(),
        deleted => {
            format!("{} (without the topics that were deleted while it was taken: {})", backup.taken(), named(deleted))
        }
    };
    let head = match at {
        Some(at) if next.is_some() => format!(
            "restored from cluster {}: records up to {}{}; topics, keys, committed offsets and users as in the backup of {taken}:",
            backup.cluster,
            utc_text(at),
            but_for(&short)
        ),
        Some(at) => format!(
            "restored from the backup of cluster {} of {taken}, which is the last one before {}; what came later is lost:",
            backup.cluster,
            utc_text(at)
        ),
        None => format!("restored from the backup of cluster {} of {taken}; what came later is lost:", backup.cluster),
    };
    let time = at.filter(|_| next.is_some()).unwrap_or(backup.time);
    Ok(Remnant { catalog, states, logs, head, time, gives_up: false })
}

/// Names the partitions that the later backup does not go on with: they were deleted, recovered or trimmed in between.
fn but_for(short: &[&String]) -> String {
    match short.len() {
        0 => String::new(),
        _ => format!(", but {} only up to the backup", named(short)),
    }
}

/// The first ones of a list, and how many more there are.
fn named(all: &[impl std::fmt::Display]) -> String {
    const NAMED_MAX: usize = 20;
    listed_up_to(NAMED_MAX, all.iter())
}

/// At least one backup, all of the same cluster.
fn of_one_cluster(mut backups: Vec<Backup>, folder: &Path, cluster: &str) -> Result<Vec<Backup>, RecoveryError> {
    if backups.is_empty() {
        return Err(RecoveryError::NotFound(holds_none(folder)));
    }
    backups.retain(|backup| backup.cluster.starts_with(cluster));
    let clusters: BTreeSet<&String> = backups.iter().map(|backup| &backup.cluster).collect();
    match (clusters.len(), folder.display()) {
        (0, folder) => Err(RecoveryError::NotFound(format!("{folder} holds no backup of cluster {cluster}"))),
        (1, _) => Ok(backups),
        (_, folder) => Err(RecoveryError::Refused(format!(
            "{folder} holds backups of several clusters: {}; `balsa backup list` shows them, --cluster chooses one",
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
    let mut catalog = catalog.ok_or_else(|| RecoveryError::damaged(&backup.path, "its catalog is none"))?;
    list.deleted.iter().for_each(|topic| catalog.leave_out(topic));
    catalog.partitions().try_for_each(|partition| log_of(backup, list, partition.group).map(drop))?;
    Ok((catalog, base))
}

fn log_of<'a>(backup: &Backup, list: &'a List, group: GroupId) -> Result<&'a ListedLog, RecoveryError> {
    let log = list.log(group).filter(|log| !log.files.is_empty());
    log.ok_or_else(|| RecoveryError::damaged(&backup.path, format!("it names no file of group {group}")))
}

async fn state_of(disk: &dyn Disk, backup: &Backup, log: &ListedLog) -> Result<Base, RecoveryError> {
    let (path, _) = log.paths(backup.cluster_dir()).swap_remove(0);
    let base = SegmentSource::open(disk, &path, GroupId(log.group)).await?.base;
    match Place::of(&base) == log.ends {
        true => Ok(base),
        false => Err(RecoveryError::damaged(&path, "it is whole, and of another log than the list says")),
    }
}
