//! Verifies existing segments before a backup reuses them, unless they have the size that the last manifest states.
//!
//! Some object stores keep the beginning of a broken upload, and so does a tool that copies a directory.

use super::Taking;
use crate::list::{check_store, group_dir, ListedLog};
use balsa_common::ids::{GroupId, LogIndex};
use balsa_node::log_copy::copy::backup_file;
use balsa_node::log_copy::{Copier, RecoveryError};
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
                if Some(last.0) <= listed_end || verify(&reader, group, &path, last).await.is_ok() {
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

    /// Fails if a partition's copy would build on a damaged file. That is not deleted, because its intact beginning may
    /// be the only copy of trimmed records. `has_discarded` says that the files after the previous backup are verified.
    pub(super) async fn check_kept_files(&self, catalog: &Catalog, has_discarded: bool) -> Result<(), RecoveryError> {
        let reader = Copier::new(self.copier.disk.clone(), self.copier.sizes);
        for group in Vec::from_iter(catalog.partitions().filter(|it| it.kind().has_records()).map(|it| it.group)) {
            let (before, dir) = (self.previous.as_ref().and_then(|list| list.log(group)), group_dir(&self.dir, group));
            let has_listed_size = match before {
                Some(log) => self.present_bytes(log).await == Some(log.bytes),
                None => false,
            };
            let is_doubtful = |(_, last): &(LogIndex, LogIndex)| match before {
                Some(log) if last.0 <= log.ends.index => !has_listed_size,
                _ => !has_discarded,
            };
            if !self.files_in(&dir).await.iter().any(is_doubtful) {
                continue;
            }
            for file in self.kept_files(group, before).await? {
                if is_doubtful(&file) {
                    verify(&reader, group, &backup_file(&dir, file), file.1).await?;
                }
            }
        }
        Ok(())
    }

    /// The size of a log's files; `None` if one is missing. In a bucket, it takes no request beyond the listing.
    async fn present_bytes(&self, log: &ListedLog) -> Option<u64> {
        let mut bytes = 0;
        for (path, _) in log.paths(&self.dir) {
            bytes += self.bytes_of(&path).await.ok()?;
        }
        Some(bytes)
    }
}

async fn verify(reader: &Copier, group: GroupId, path: &Path, last: LogIndex) -> Result<(), RecoveryError> {
    let source = SegmentSource::open(&*reader.disk, path, group).await?;
    reader.check_chain(group, source, last).await.map(drop)
}
