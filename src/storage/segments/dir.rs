//! A group's directory, which exists only from its first file on.
//!
//! A new group has nothing to write there: until its first flush the journal holds everything. So topics of thousands
//! of partitions are created without touching a file.

use super::SegmentsError;
use crate::disk::Disk;
use futures::lock::Mutex;
use std::ops::Deref;
use std::path::{Path, PathBuf};

pub(super) struct LogDir {
    path: PathBuf,
    /// Whether it holds files of this log. Until then it is not there, or is what a crash left of an attempt.
    /// Locked while it is made, because a flush and a snapshot transfer may both be the first.
    is_made: Mutex<bool>,
}

impl LogDir {
    /// The directory of a new log, which has no file yet.
    pub(crate) fn unmade(path: PathBuf) -> LogDir {
        LogDir { path, is_made: Mutex::new(false) }
    }

    /// A directory that holds the log's files.
    pub fn made(path: PathBuf) -> LogDir {
        LogDir { path, is_made: Mutex::new(true) }
    }

    /// Makes the directory, unless that was done. To be called before a file is created.
    ///
    /// What a crash left there goes first.
    pub async fn make(&self, disk: &dyn Disk) -> Result<(), SegmentsError> {
        let mut is_made = self.is_made.lock().await;
        if *is_made {
            return Ok(());
        }
        disk.remove_dir_all(&self.path).await.map_err(|error| SegmentsError::write(&self.path, error))?;
        disk.create_dir_all(&self.path).await.map_err(|error| SegmentsError::write(&self.path, error))?;
        *is_made = true;
        Ok(())
    }
}

/// Creates the parent directory of all groups' directories.
///
/// # Errors
/// Disk errors.
pub async fn make_groups_dir(disk: &dyn Disk, path: &Path) -> Result<(), SegmentsError> {
    disk.create_dir_all(path).await.map_err(|error| SegmentsError::write(path, error))
}

/// What a group's directory holds; nothing if it is not there.
pub(super) async fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, SegmentsError> {
    match disk.list(dir).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(|error| SegmentsError::read(dir, error)),
    }
}

impl Deref for LogDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}
