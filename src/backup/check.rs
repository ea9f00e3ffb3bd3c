//! Verifies the hash chains of all backups in a directory, without a cluster. Each file is read once, even if several
//! manifests list it. Large states are not loaded. A new backup passes the same check before its manifest is written.

use super::list::{backups_in, check_store, Backup, List, ListedLog, LogPosition};
use super::restore::catalog_of;
use balsa_common::ids::{GroupId, LogIndex};
use balsa_common::telemetry::chain;
use balsa_node::log_copy::copy::Layout;
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_storage::segments::{backup_snapshot, SegmentSource};
use futures::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Logs that are read side by side.
const READ_AT_ONCE: usize = 4;

pub struct Checked {
    pub backup: Backup,
    /// Each names a file, and the partition that it belongs to.
    pub damage: Vec<String>,
}

/// Where files begin and end, or what is wrong with them.
pub(super) type Known = BTreeMap<PathBuf, Result<(LogPosition, LogPosition), String>>;

/// Checks every backup in a folder, oldest first.
///
/// # Errors
/// If the folder can't be read. Damage is no error.
pub async fn check(copier: &Copier, folder: &Path) -> Result<Vec<Checked>, RecoveryError> {
    let (mut known, mut checked) = (Known::new(), Vec::new());
    for backup in backups_in(&*copier.disk, folder).await? {
        let damage = match backup.list(&*copier.disk).await {
            Ok(list) => damage_of(copier, &backup, &list, &mut known).await,
            Err(error) => vec![chain(&error)],
        };
        check_store(&*copier.disk, folder)?;
        checked.push(Checked { backup, damage });
    }
    Ok(checked)
}

/// Reads every file that a restore of this backup needs. The manifest itself need not exist yet.
///
/// # Errors
/// `Damaged`, with all damaged files, or if the store fails.
pub async fn check_restorable(copier: &Copier, backup: &Backup, list: &List) -> Result<(), RecoveryError> {
    // These reads do not count as copied bytes.
    let reader = &Copier::new(copier.disk.clone(), copier.sizes);
    let mut reads = Vec::new();
    for log in &list.logs {
        let read = async move {
            let found = damage_in(reader, backup, log, &mut Known::new()).await;
            Vec::from_iter(found.into_iter().map(|what| format!("{}: {what}", log.name)))
        };
        reads.push(read.boxed());
    }
    let damage: Vec<String> = futures::stream::iter(reads).buffered(READ_AT_ONCE).concat().await;
    check_store(&*copier.disk, backup.cluster_dir())?;
    if !damage.is_empty() {
        let what = format!("a restore would fail on these files:\n{}", damage.join("\n"));
        return Err(RecoveryError::damaged(backup.cluster_dir(), what));
    }
    catalog_of(&*copier.disk, backup, list).await.map(drop)
}

async fn damage_of(copier: &Copier, backup: &Backup, list: &List, known: &mut Known) -> Vec<String> {
    let mut damage = Vec::from_iter(list.gaps.iter().map(ToString::to_string));
    for log in &list.logs {
        let found = damage_in(copier, backup, log, known).await;
        damage.extend(found.into_iter().map(|what| format!("{}: {what}", log.name)));
    }
    if damage.is_empty() {
        damage.extend(catalog_of(&*copier.disk, backup, list).await.err().map(|error| chain(&error)));
    }
    damage
}

pub(super) async fn damage_in(copier: &Copier, backup: &Backup, log: &ListedLog, known: &mut Known) -> Vec<String> {
    let (mut damage, mut at, paths) = (Vec::new(), Some(log.begins.clone()), log.paths(backup.cluster_dir()));
    for (number, (path, through)) in paths.iter().enumerate() {
        if !known.contains_key(path) {
            let followed = follow(copier, GroupId(log.group), path, *through).await;
            known.insert(path.clone(), followed.map_err(|error| chain(&error)));
        }
        at = match &known[path] {
            Ok((begins, ends)) => {
                let is_last = number + 1 == paths.len();
                if at.is_some_and(|at| at != *begins) || (is_last && *ends != log.ends) {
                    damage.push(format!(
                        "{}: the file is intact, but belongs to a different log than the backup manifest says",
                        path.display()
                    ));
                }
                Some(ends.clone())
            }
            Err(what) => {
                damage.push(what.clone());
                None
            }
        };
    }
    damage
}

async fn follow(
    copier: &Copier,
    group: GroupId,
    path: &Path,
    through: LogIndex,
) -> Result<(LogPosition, LogPosition), RecoveryError> {
    let source = SegmentSource::open(&*copier.disk, path, group).await?;
    let begins = LogPosition::of(&source.base);
    if !source.base.has_state() {
        if source.base.index == through {
            copier.check_snapshot(&backup_snapshot(path), &source.base).await?;
        }
        return Ok((begins, LogPosition::of(&copier.check_chain(group, source, through).await?)));
    }
    let mut read = copier.begin((group, Layout::Backup, Vec::new()), &source.base.clone(), path).await?;
    read.add_file(source, through, None).await?;
    Ok((begins, LogPosition::of(read.at())))
}
