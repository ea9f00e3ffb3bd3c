//! Rebuilds an archived object from the backups that have its entries.

use super::list::{backups_in, Backup, ListedLog};
use balsa_archive::ObjectBuilder;
use balsa_common::ids::GroupId;
use balsa_group::rebuild::Rebuilding;
use balsa_node::log_copy::{Copier, RecoveryError};
use balsa_state::partition::Row;
use balsa_state::Machine;
use balsa_storage::segments::SegmentSource;
use bytes::Bytes;
use std::path::Path;

/// The contents of an object of the partition with this name; `None` if no backup yields exactly the listed bytes.
///
/// # Errors
/// If the folder cannot be read.
pub async fn rebuild_object(
    copier: &Copier,
    folder: &Path,
    name: &str,
    row: &Row,
) -> Result<Option<Vec<Bytes>>, RecoveryError> {
    for backup in backups_in(&*copier.disk, folder).await?.iter().rev() {
        let Ok(list) = backup.list(&*copier.disk).await else { continue };
        let covers = |log: &&ListedLog| log.begins.index <= row.from.index.0 && row.to.index.0 <= log.ends.index;
        let Some(log) = list.logs.iter().find(|log| log.name == name && row.height == 0).filter(covers) else {
            continue;
        };
        if let Some((_, parts)) =
            build(copier, backup, log, row).await.filter(|(built, _)| built.directory == row.directory)
        {
            return Ok(Some(parts));
        }
    }
    Ok(None)
}

async fn build(copier: &Copier, backup: &Backup, log: &ListedLog, row: &Row) -> Option<(Row, Vec<Bytes>)> {
    let mut object = None;
    for (path, last) in log.paths(backup.cluster_dir()).into_iter().filter(|(_, last)| *last > row.from.index) {
        let mut file = SegmentSource::open(&*copier.disk, &path, GroupId(log.group)).await.ok()?;
        let (mut state, through) = (Rebuilding::<Machine>::begin(&file.base).ok()?, last.min(row.to.index));
        while state.at().index < through {
            for frame in file.next(through).await.ok()? {
                if state.at().index == row.from.index {
                    object = Some(ObjectBuilder::new(row.upload.group, state.base(), Some(row.from)));
                }
                state.follow(&frame.frame()).ok()?;
                if let Some(object) = &mut object {
                    object.push(frame);
                }
            }
        }
        if through == row.to.index {
            break;
        }
    }
    Some(object?.finish(row.upload))
}
