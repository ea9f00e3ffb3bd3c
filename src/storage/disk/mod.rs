//! The only code that touches files.
//!
//! A node has two implementations. [`real`] runs operations on its own threads, off the event loop. [`sim`] tracks
//! live and durable bytes separately and injects faults from a seed. This module knows nothing about journals or
//! segments, and never retries: the caller must handle a failed write or sync.
//!
//! Durability is never implied. Bytes are durable once [`DiskFile::sync`] has returned; names (creations, renames,
//! removals) once [`Disk::sync_dir`] of their directory has returned.

use bytes::Bytes;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

#[cfg(not(madsim))]
mod deletion;
#[cfg(not(madsim))]
mod descriptors;
#[cfg(not(madsim))]
pub mod file_system;
#[cfg(not(madsim))]
mod memory;
#[cfg(not(madsim))]
pub mod real;
pub mod sim;
#[cfg(all(test, not(madsim)))]
mod tests;
#[cfg(not(madsim))]
mod threads;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send + 'static>>;

/// Which thread of the real disk serves a file, and how. The journal never waits behind anybody's cold read.
///
/// What is written goes past the page cache where the file system allows it (of [`Lane::Bulk`] only what is long): its
/// bytes cost neither a second copy nor fresh memory. What is read goes through it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lane {
    /// The journal's writes and syncs; past the page cache.
    Journal,
    /// Files that are being prepared for the journal; past the page cache, on the threads of everything else.
    Fill,
    Bulk,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpenMode {
    /// It must exist; reads and writes.
    Existing,
    /// It must not exist yet; reads and writes.
    CreateNew,
    /// It must exist; only reads.
    ReadOnly,
}

/// Bytes for several places in an existing file.
#[derive(Default)]
pub struct Overwrite {
    /// Each with its position.
    pub pieces: Vec<(u64, Bytes)>,
    /// If the file ends before a piece does, it is first preallocated to this length.
    pub allocate_to: u64,
}

impl Overwrite {
    /// The position and length to preallocate in a file of `len` bytes.
    fn allocation(&self, len: u64) -> Option<(u64, u64)> {
        let end = self.pieces.iter().map(|(position, bytes)| position + bytes.len() as u64).max()?;
        (len < end).then(|| (len, self.allocate_to.max(end) - len))
    }
}

/// A file system as one node sees it. Paths are used as they come.
///
/// A future may be dropped before it is done: what was asked for then happens all the same, or not at all, and only its
/// outcome is lost. Callers await what they ask for, and that alone bounds how much is under way.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates a file. A created file's name is durable only after [`Disk::sync_dir`].
    fn open(&self, path: &Path, mode: OpenMode, lane: Lane) -> BoxFuture<io::Result<Arc<dyn DiskFile>>>;
    /// Creates a directory and those above it; one that exists is fine. Syncs every parent it added a name to, and
    /// the directory's own parent in any case: a crash may have left the directory with a name that is not durable.
    fn create_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>>;
    /// What a directory holds, sorted: the path that was asked for, joined with each name.
    fn list(&self, dir: &Path) -> BoxFuture<io::Result<Vec<PathBuf>>>;
    /// Renames within a file system, replacing what stood under the new name.
    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>>;
    /// Gives a file a second name, under which nothing may stand yet.
    fn link(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>>;
    fn remove(&self, path: &Path) -> BoxFuture<io::Result<()>>;
    /// Removes a directory and all in it; one that is not there is fine.
    fn remove_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>>;
    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> BoxFuture<io::Result<()>>;
    /// Bytes that can still be written in the file system that holds `path`.
    fn free_bytes(&self, path: &Path) -> BoxFuture<io::Result<u64>>;
    /// Takes an exclusive lock on a file, creating it; held until the guard is dropped or the process ends. Fails with
    /// `WouldBlock` while another process holds it.
    fn lock(&self, path: &Path) -> BoxFuture<io::Result<Box<dyn LockGuard>>>;
    /// Opens a file, writes to it and syncs it, without waiting for the journal or for [`Lane::Bulk`]. Returns false if the file
    /// cannot be opened or there is no room; any part may then be written.
    ///
    /// It uses its own descriptor, because a failed sync is reported once to each. So neither this nor a concurrent writer can miss
    /// a failure.
    fn overwrite(&self, path: &Path, overwrite: Overwrite) -> BoxFuture<io::Result<bool>> {
        let opened = self.open(path, OpenMode::Existing, Lane::Journal);
        Box::pin(async move {
            let Ok(file) = opened.await else { return Ok(false) };
            let written = async {
                if let Some((position, len)) = overwrite.allocation(file.len().await?) {
                    file.allocate(position, len).await?;
                }
                for (position, bytes) in overwrite.pieces {
                    file.write_at(position, vec![bytes]).await?;
                }
                Ok(())
            };
            match written.await {
                Ok(()) => file.sync().await.map(|()| true),
                Err(error) if is_no_room(&error) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }
    /// For how long the oldest running operation of [`Lane::Bulk`] has run.
    fn longest_bulk_operation(&self) -> Duration {
        Duration::ZERO
    }
    /// Whether so many files are open that idle ones should be closed.
    fn is_short_of_descriptors(&self) -> bool {
        false
    }
    /// Whether `path` is in an object store, where each file that is read costs a request.
    fn is_remote(&self, _path: &Path) -> bool {
        false
    }
    /// Says to which path a file that is about to be created will be renamed, so that an object store need not buffer it.
    fn announce(&self, _temporary: &Path, _path: &Path) {}
    /// Why an object store has failed as a whole. Earlier errors then say nothing about its files.
    fn failure(&self) -> Option<io::Error> {
        None
    }
}

pub trait LockGuard: Send + Sync {}

/// An open file. All positions are absolute; there is no cursor.
#[allow(clippy::len_without_is_empty)] // an empty file means nothing to anybody here
pub trait DiskFile: Send + Sync + 'static {
    fn len(&self) -> BoxFuture<io::Result<u64>>;
    /// Reads up to `len` bytes from `position`; fewer only at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> BoxFuture<io::Result<Bytes>>;
    /// Writes `parts` one after another from `position`, extending the file if it must.
    fn write_at(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>>;
    /// Makes all that was written durable (`fdatasync`, on macOS `F_FULLFSYNC`).
    fn sync(&self) -> BoxFuture<io::Result<()>>;
    /// Writes, then syncs, in one trip to the disk's thread.
    fn write_and_sync(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>>;
    /// Cuts or extends the file to `len` bytes; what is added reads as zeros.
    fn set_len(&self, len: u64) -> BoxFuture<io::Result<()>>;
    /// Whether the file has nothing but zeros from `position` on. `false` may also mean that it can't be told at once.
    fn is_clear_from(&self, position: u64) -> BoxFuture<io::Result<bool>>;
    /// Writes zeros over `[position, position + len)`, so that later writes there change no metadata.
    fn fill_zero(&self, position: u64, len: u64) -> BoxFuture<io::Result<()>>;
    /// Reserves disk space for `[position, position + len)`, if the file system supports that. Existing data is kept, and what is
    /// added reads as zeros. Unlike after [`DiskFile::fill_zero`], later writes there may change metadata.
    fn allocate(&self, position: u64, len: u64) -> BoxFuture<io::Result<()>>;
}

/// Whether an operation failed only for want of room, which passes: the disk is full, or the quota of this user or
/// directory is.
///
/// A limit on the size of files is none of these. It does not pass, and a system that has one kills the process that
/// meets it; `balsa start` looks for it beforehand.
#[must_use]
pub fn is_no_room(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Reads a whole file that is at most `bytes_max` long.
///
/// # Errors
/// Those of the disk, and `InvalidData` if the file is longer.
pub async fn read_file(disk: &dyn Disk, path: &Path, bytes_max: u64) -> io::Result<Bytes> {
    let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await?;
    let len = file.len().await?;
    if len > bytes_max {
        let reason = format!("{} is {len} bytes; at most {bytes_max} are expected", path.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    file.read_at(0, len as usize).await
}

/// Moves all files of a directory into another one, which is created, and removes the first. After a crash each file is in
/// one of the two.
///
/// # Errors
/// Those of the disk.
pub async fn move_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let files = disk.list(from).await?;
    disk.create_dir_all(to).await?;
    for path in files {
        disk.rename(&path, &to.join(path.file_name().unwrap_or_default())).await?;
    }
    disk.sync_dir(to).await?;
    disk.remove_dir_all(from).await
}

/// Replaces a small file so that after a crash either the old or the new content is there, whole: writes a neighbour,
/// syncs it, renames it over the old one and syncs the directory.
///
/// # Errors
/// Those of the disk. The old content may or may not have been replaced.
pub async fn replace_file(disk: &dyn Disk, path: &Path, content: Bytes) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    let neighbour = path.with_extension("new");
    match disk.remove(&neighbour).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&neighbour, OpenMode::CreateNew, Lane::Bulk).await?;
    file.write_and_sync(0, vec![content]).await?;
    drop(file);
    disk.rename(&neighbour, path).await?;
    disk.sync_dir(dir).await
}
