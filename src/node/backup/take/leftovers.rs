//! Verifies the segments that an interrupted backup left in a bucket, before this one reuses them.
//!
//! A local file gets its name only when it is complete. Some object stores keep the beginning of a broken upload.

use super::Taking;
use crate::backup::list::{check_store, group_dir};
use crate::recovery::copy::backup_file;
use crate::recovery::{Copier, RecoveryError};
use balsa_common::ids::{GroupId, LogIndex};
use balsa_state::catalog::Catalog;
use balsa_storage::segments::SegmentSource;
use std::path::Path;

impl Taking<'_> {
    /// Deletes the damaged segments that end after the previous backup. No manifest lists them.
    pub(super) async fn discard_broken_uploads(&self, catalog: &Catalog) -> Result<(), RecoveryError> {
        // These reads do not count as copied bytes.
        let (disk, reader) = (&*self.copier.disk, Copier::new(self.copier.disk.clone(), self.copier.sizes));
        for group in Vec::from_iter(catalog.partitions().map(|it| it.group).chain([GroupId::CATALOG])) {
            let listed_end = self.previous.as_ref().and_then(|list| list.log(group)).map(|log| log.ends.index);
            let dir = group_dir(&self.dir, group);
            for file @ (_, last) in self.files_in(&dir).await {
                let path = backup_file(&dir, file);
                if Some(last.0) <= listed_end || is_intact(&reader, group, &path, last).await {
                    continue;
                }
                check_store(disk, &dir)?;
                disk.remove(&path).await.map_err(RecoveryError::disk(&path, "removed"))?;
                disk.sync_dir(&dir).await.map_err(RecoveryError::disk(&path, "removed"))?;
                // Deletions are suspended while an interrupted backup may still write its manifest.
                if self.files_in(&dir).await.contains(&file) {
                    return Err(RecoveryError::damaged(&path, "its upload is incomplete; delete it, and try again"));
                }
            }
        }
        Ok(())
    }
}

async fn is_intact(reader: &Copier, group: GroupId, path: &Path, last: LogIndex) -> bool {
    match SegmentSource::open(&*reader.disk, path, group).await {
        Ok(source) => reader.check_chain(group, source, last).await.is_ok(),
        Err(_) => false,
    }
}
