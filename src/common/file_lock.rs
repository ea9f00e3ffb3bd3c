//! An exclusive lock on a file, which is free as soon as its guard is dropped.
//!
//! Closing the file is not enough for that. While any thread starts a child process, the child has a copy of every
//! descriptor until it executes its program, and a copy keeps the lock.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks the file, and creates it if necessary.
    ///
    /// # Errors
    /// `WouldBlock` if it is locked already, or those of the file system.
    pub fn try_acquire(path: &Path) -> io::Result<FileLock> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        file.try_lock()?;
        Ok(FileLock(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_a_child_process_still_has_its_descriptor() {
        let path = std::env::temp_dir().join(format!("balsa-file-lock-{}", std::process::id()));
        let lock = FileLock::try_acquire(&path).unwrap();
        let _inherited = lock.0.try_clone().unwrap();
        assert_eq!(FileLock::try_acquire(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        let again = FileLock::try_acquire(&path);
        std::fs::remove_file(path).unwrap();
        again.unwrap();
    }
}
