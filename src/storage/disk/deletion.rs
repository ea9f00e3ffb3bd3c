//! Frees the blocks of large deleted files gradually.
//!
//! On a file system mounted with `discard`, deleting a segment at once stalls every sync for hundreds of milliseconds. So
//! only the name is removed at once, and a thread then shrinks the file in small steps. If the process exits, the kernel
//! frees the rest.
//!
//! A file must not shrink while it has another name or a reader. A reader takes a shared lock and then checks that the file
//! has a name; a deletion removes the name and then takes an exclusive lock. One of them always notices the other.

use super::threads::Threads;
use balsa_common::directories;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;

/// Smaller files are freed at once.
const FILE_BYTES_MIN: u64 = 16 << 20;
/// Each waiting file takes a descriptor. Beyond this backlog, files are freed at once.
const BACKLOG_BYTES_MAX: u64 = 4 << 30;
/// They are also freed at once unless the disk has this many times the backlog free.
const FREE_PER_BACKLOG: u64 = 8;
const STEP_BYTES_MIN: u64 = 256 << 10;
/// Steps grow with the backlog, so that deletions keep up with appends.
const BACKLOG_PER_STEP: u64 = 4_096;
const PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Deletions {
    thread: Threads,
    backlog_bytes: Arc<AtomicU64>,
}

impl Deletions {
    pub fn start() -> io::Result<Deletions> {
        Ok(Deletions { thread: Threads::start("disk-delete", 1)?, backlog_bytes: Arc::default() })
    }

    pub fn remove(&self, path: &Path) -> io::Result<()> {
        let Some(file) = unlink(path)? else { return Ok(()) };
        let (len, backlog) = (file.metadata()?.len(), self.backlog_bytes.clone());
        if backlog.load(Ordering::Relaxed) + len <= BACKLOG_BYTES_MAX {
            backlog.fetch_add(len, Ordering::Relaxed);
            let dir = path.with_file_name(".");
            drop(self.thread.run(move || {
                // A crash must not bring the name back with only a part of the file.
                let shrunk = directories::sync(&dir).and_then(|()| shrink(&file, len, &backlog));
                backlog.fetch_sub(len, Ordering::Relaxed);
                shrunk // after an error, closing the file frees the rest
            }));
        }
        Ok(())
    }
}

/// Keeps a file that was just opened from shrinking until it is closed.
pub(super) fn protect(file: &File, path: &Path) -> io::Result<()> {
    let _ = file.try_lock_shared(); // a file system without locks also refuses the exclusive one
    match file.metadata()?.nlink() == 0 && !path.exists() {
        true => Err(io::ErrorKind::NotFound.into()),
        false => Ok(()),
    }
}

/// Removes the name. Returns the file if it is large and may shrink.
fn unlink(path: &Path) -> io::Result<Option<File>> {
    let metadata = fs::symlink_metadata(path)?;
    let is_candidate = metadata.len() >= FILE_BYTES_MIN && metadata.nlink() == 1;
    let file = is_candidate.then(|| OpenOptions::new().write(true).open(path).ok()).flatten();
    fs::remove_file(path)?;
    Ok(file.filter(|file| file.metadata().is_ok_and(|now| now.nlink() == 0) && file.try_lock().is_ok()))
}

fn shrink(file: &File, mut len: u64, backlog_bytes: &AtomicU64) -> io::Result<()> {
    while len > 0 {
        let (backlog, disk) = (backlog_bytes.load(Ordering::Relaxed), rustix::fs::fstatvfs(file)?);
        if disk.f_bavail.saturating_mul(disk.f_frsize) < backlog * FREE_PER_BACKLOG {
            break;
        }
        let step = (backlog / BACKLOG_PER_STEP).next_multiple_of(STEP_BYTES_MIN);
        len = (len - 1) / step * step;
        file.set_len(len)?;
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deleted_file_shrinks_unless_it_has_a_reader_or_another_name() {
        let dir = std::env::temp_dir().join(format!("balsa-deletions-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let names = ["unused", "read", "linked"].map(|name| dir.join(name));
        let files = names.each_ref().map(|path| File::create(path).unwrap());
        files.iter().for_each(|file| file.set_len(FILE_BYTES_MIN).unwrap());
        protect(&files[1], &names[1]).unwrap();
        fs::hard_link(&names[2], dir.join("backup")).unwrap();

        let deletions = Deletions::start().unwrap();
        names.iter().for_each(|path| deletions.remove(path).unwrap());
        assert!(!names.iter().any(|path| path.exists()));
        deletions.thread.run(|| Ok(())).await.unwrap();
        assert_eq!(files.each_ref().map(|file| file.metadata().unwrap().len()), [0, FILE_BYTES_MIN, FILE_BYTES_MIN]);
        assert_eq!(
            protect(&files[0], &names[0]).unwrap_err().kind(),
            io::ErrorKind::NotFound,
            "a reader that came late"
        );
        fs::remove_dir_all(dir).unwrap();
    }
}
