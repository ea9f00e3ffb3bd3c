//! The real disk: `std::fs` on dedicated threads, off the event loop.
//!
//! One thread serves [`Lane::Journal`], one [`Lane::Fill`], two [`Lane::Bulk`] and four [`Disk::overwrite`]. So no append waits for
//! a cold read, and preparing the next journal file never waits for segment syncs.
//!
//! An interrupted call or a short write is continued, but a failed write or sync is reported and never retried. After a
//! failed sync Linux marks the pages clean, and a second sync would falsely report success (Rebello et al. 2020).
//!
//! Journals and segments bypass the page cache (`O_DIRECT`) if the file system and the disk support it. The kernel then
//! transfers only whole blocks of aligned memory, so the bytes are copied once into an aligned buffer. Partial blocks
//! at either end go through the page cache, which the kernel keeps coherent. In both cases only synced data is durable.
//!
//! Sync only with `File::sync_data` or `sync_all`. On macOS they use `F_FULLFSYNC`, whereas `fsync` and `O_DSYNC` leave the
//! data in the drive's cache.

use super::deletion::{self, Deletions};
use super::descriptors::Counted;
use super::threads::{LastWrite, Pace, Queue, Threads, PIECE_BYTES_MAX};
use super::{descriptors, is_no_room, memory, BoxFuture, Disk, DiskFile, Lane, LockGuard, OpenMode, Overwrite};
use balsa_common::directories;
use balsa_common::file_lock::FileLock;
use balsa_common::limits::IN_PLACE_WRITES_MAX;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;

const JOURNAL_THREADS: usize = 1;
const FILL_THREADS: usize = 1;
const BULK_THREADS: usize = 2;

/// Parts given to the kernel in one call; POSIX promises at least 16, Linux and macOS take 1,024.
const PARTS_PER_CALL: usize = 1_024;

#[derive(Clone)]
pub struct RealDisk {
    journal: Arc<Threads>,
    fill: Arc<Threads>,
    bulk: Arc<Threads>,
    in_place: Arc<Threads>,
    dir_syncs: Arc<DirSyncs>,
    deletions: Arc<Deletions>,
}

impl RealDisk {
    /// Starts the disk's threads, and takes the memory that they write from.
    ///
    /// # Errors
    /// If the system refuses a thread, or the memory.
    pub fn new() -> io::Result<RealDisk> {
        memory::reserve(JOURNAL_THREADS + FILL_THREADS + BULK_THREADS + IN_PLACE_WRITES_MAX)?;
        let journal = Arc::new(Threads::start("disk-journal", JOURNAL_THREADS)?);
        let fill = Arc::new(Threads::start("disk-fill", FILL_THREADS)?);
        let bulk = Arc::new(Threads::start("disk-bulk", BULK_THREADS)?);
        let in_place = Arc::new(Threads::start("disk-in-place", IN_PLACE_WRITES_MAX)?);
        Ok(RealDisk {
            journal,
            fill,
            bulk,
            in_place,
            dir_syncs: Arc::default(),
            deletions: Arc::new(Deletions::start()?),
        })
    }

    fn lane(&self, lane: Lane) -> &Arc<Threads> {
        match lane {
            Lane::Journal => &self.journal,
            Lane::Fill => &self.fill,
            Lane::Bulk => &self.bulk,
        }
    }

    /// Runs an operation that needs a descriptor.
    fn retrying<T: Send + 'static>(
        &self,
        path: &Path,
        attempt: impl Fn(&RealDisk, &Path) -> BoxFuture<io::Result<T>> + Send + 'static,
    ) -> BoxFuture<io::Result<T>> {
        let (disk, path) = (self.clone(), path.to_owned());
        descriptors::retrying(move || attempt(&disk, &path))
    }

    fn try_open(&self, path: &Path, mode: OpenMode, lane: Lane) -> BoxFuture<io::Result<Arc<dyn DiskFile>>> {
        let (path, threads) = (path.to_owned(), self.lane(lane).clone());
        self.lane(lane).run(move || {
            let opened = Opened::open(&path, mode, lane)?;
            Ok(Arc::new(RealFile { opened: Arc::new(opened), threads }) as Arc<dyn DiskFile>)
        })
    }

    fn try_create_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let (disk, path) = (self.clone(), path.to_owned());
        let (done, synced) = oneshot::channel();
        let made = self.bulk.run(move || {
            // Asked for here, so that it happens even if nobody waits for it any more.
            let is_new = directories::create(&path)?;
            disk.dir_syncs.add(path.parent().unwrap_or(&path), done, &disk.bulk);
            Ok(is_new)
        });
        Box::pin(async move {
            let is_new = made.await?;
            directories::excuse_parent(outcome_of(synced).await, is_new)
        })
    }

    fn try_list(&self, dir: &Path) -> BoxFuture<io::Result<Vec<PathBuf>>> {
        let dir = dir.to_owned();
        self.bulk.run(move || {
            let mut paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            paths.sort();
            Ok(paths)
        })
    }

    fn try_remove_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let path = path.to_owned();
        self.bulk.run(move || match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        })
    }

    fn try_sync_dir(&self, dir: &Path) -> BoxFuture<io::Result<()>> {
        let (done, outcome) = oneshot::channel();
        self.dir_syncs.add(dir, done, &self.bulk);
        Box::pin(outcome_of(outcome))
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode, lane: Lane) -> BoxFuture<io::Result<Arc<dyn DiskFile>>> {
        self.retrying(path, move |disk, path| disk.try_open(path, mode, lane))
    }

    fn create_dir_all(&self, dir: &Path) -> BoxFuture<io::Result<()>> {
        self.retrying(dir, RealDisk::try_create_dir_all)
    }

    fn list(&self, dir: &Path) -> BoxFuture<io::Result<Vec<PathBuf>>> {
        self.retrying(dir, RealDisk::try_list)
    }

    fn remove_dir_all(&self, dir: &Path) -> BoxFuture<io::Result<()>> {
        self.retrying(dir, RealDisk::try_remove_dir_all)
    }

    fn sync_dir(&self, dir: &Path) -> BoxFuture<io::Result<()>> {
        self.retrying(dir, RealDisk::try_sync_dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.bulk.run(move || fs::rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.bulk.run(move || fs::hard_link(from, to))
    }

    fn remove(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let (deletions, path) = (self.deletions.clone(), path.to_owned());
        self.bulk.run(move || deletions.remove(&path))
    }

    fn free_bytes(&self, path: &Path) -> BoxFuture<io::Result<u64>> {
        let path = path.to_owned();
        self.bulk.run(move || {
            let stat = rustix::fs::statvfs(&path)?;
            Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
        })
    }

    fn lock(&self, path: &Path) -> BoxFuture<io::Result<Box<dyn LockGuard>>> {
        let path = path.to_owned();
        self.bulk.run(move || Ok(Box::new(FileLock::try_acquire(&path)?) as Box<dyn LockGuard>))
    }

    fn overwrite(&self, path: &Path, overwrite: Overwrite) -> BoxFuture<io::Result<bool>> {
        let path = path.to_owned();
        self.in_place.run(move || {
            let Ok(opened) = Opened::open(&path, OpenMode::Existing, Lane::Bulk) else { return Ok(false) };
            match opened.overwrite(overwrite) {
                Ok(()) => sync(&opened.file).map(|()| true),
                Err(error) if is_no_room(&error) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }

    fn longest_bulk_operation(&self) -> Duration {
        self.bulk.longest_running()
    }

    fn is_short_of_descriptors(&self) -> bool {
        descriptors::are_scarce()
    }
}

impl LockGuard for FileLock {}

/// An open file and the threads that serve it.
struct RealFile {
    opened: Arc<Opened>,
    threads: Arc<Threads>,
}

/// Which part of a write goes past the page cache.
struct Blocks {
    /// Positions and lengths there are multiples of this.
    bytes: u64,
    /// Shorter runs of whole blocks go through the page cache.
    run_bytes_min: u64,
}

impl Blocks {
    /// The journal's own unit.
    const JOURNAL: Blocks = Blocks { bytes: 512, run_bytes_min: 512 };
    /// Whole pages, so that no page is written both ways: the kernel would write out the one before it takes the other.
    const BULK: Blocks = Blocks { bytes: 4_096, run_bytes_min: 64 << 10 };

    /// The part of `[position, end)` that goes past the page cache, if it is worth it.
    fn within(&self, position: u64, end: u64) -> Option<(u64, u64)> {
        let (from, to) = (position.next_multiple_of(self.bytes), end - end % self.bytes);
        (to.saturating_sub(from) >= self.run_bytes_min).then_some((from, to))
    }
}

/// A file, and a second descriptor of it that goes past the page cache, once something is to be written so.
struct Opened {
    file: File,
    _counted: Counted,
    blocks: Blocks,
    /// `None` inside if the file system knows no such thing.
    direct: OnceLock<Option<(File, Counted)>>,
    /// The disk has larger blocks than ours, or the file system does not serve what it opened.
    direct_refused: AtomicBool,
    /// Where the journals' syncs go before what is written here.
    last_write: Option<LastWrite>,
}

impl RealFile {
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Opened) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<io::Result<T>> {
        let opened = self.opened.clone();
        self.threads.run(move || work(&opened))
    }
}

fn sync(file: &File) -> io::Result<()> {
    super::threads::wait(balsa_common::injected::sync_delay);
    file.sync_data()
}

impl DiskFile for RealFile {
    fn len(&self) -> BoxFuture<io::Result<u64>> {
        self.run(|opened| Ok(opened.file.metadata()?.len()))
    }

    fn read_at(&self, position: u64, len: usize) -> BoxFuture<io::Result<Bytes>> {
        self.run(move |opened| read_full(&opened.file, position, len))
    }

    fn write_at(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>> {
        let queue = self.threads.queue();
        self.run(move |opened| opened.write(position, parts, opened.pace(&queue)))
    }

    fn sync(&self) -> BoxFuture<io::Result<()>> {
        self.run(|opened| sync(&opened.file))
    }

    fn write_and_sync(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>> {
        self.run(move |opened| {
            opened.write(position, parts, Pace::none())?;
            sync(&opened.file)
        })
    }

    fn set_len(&self, len: u64) -> BoxFuture<io::Result<()>> {
        self.run(move |opened| opened.file.set_len(len))
    }

    fn is_clear_from(&self, position: u64) -> BoxFuture<io::Result<bool>> {
        self.run(move |opened| is_clear_from(&opened.file, position))
    }

    fn fill_zero(&self, position: u64, len: u64) -> BoxFuture<io::Result<()>> {
        self.run(move |opened| opened.fill_zero(position, len))
    }

    fn allocate(&self, position: u64, len: u64) -> BoxFuture<io::Result<()>> {
        self.run(move |opened| reserve(&opened.file, position, len))
    }
}

impl Opened {
    fn open(path: &Path, mode: OpenMode, lane: Lane) -> io::Result<Opened> {
        let mut options = OpenOptions::new();
        match mode {
            OpenMode::Existing => options.read(true).write(true),
            OpenMode::CreateNew => options.read(true).write(true).create_new(true),
            OpenMode::ReadOnly => options.read(true),
        };
        let blocks = match lane {
            Lane::Journal | Lane::Fill => Blocks::JOURNAL,
            Lane::Bulk => Blocks::BULK,
        };
        let file = options.open(path)?;
        deletion::protect(&file, path)?;
        let direct = match mode {
            OpenMode::ReadOnly => OnceLock::from(None),
            OpenMode::Existing | OpenMode::CreateNew => OnceLock::new(),
        };
        let last_write = (lane == Lane::Bulk).then(|| match mode {
            OpenMode::CreateNew => LastWrite::long_ago(),
            OpenMode::Existing | OpenMode::ReadOnly => LastWrite::now(),
        });
        Ok(Opened {
            file,
            _counted: Counted::new(),
            blocks,
            direct,
            direct_refused: AtomicBool::new(false),
            last_write,
        })
    }

    fn overwrite(&self, overwrite: Overwrite) -> io::Result<()> {
        if let Some((position, len)) = overwrite.allocation(self.file.metadata()?.len()) {
            reserve(&self.file, position, len)?;
        }
        overwrite.pieces.into_iter().try_for_each(|(position, bytes)| self.write(position, vec![bytes], Pace::none()))
    }

    fn pace<'a>(&self, queue: &'a Queue) -> Pace<'a> {
        self.last_write.as_ref().map_or(Pace::none(), |last| last.pace_of_next(queue))
    }

    fn write(&self, position: u64, mut parts: Vec<Bytes>, pace: Pace<'_>) -> io::Result<()> {
        let end = position + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        let Some((from, to)) = self.blocks.within(position, end).filter(|_| self.direct().is_some()) else {
            return write_parts(&self.file, position, &parts);
        };
        let behind = split_off(&mut parts, to - position);
        let blocks = split_off(&mut parts, from - position);
        write_parts(&self.file, position, &parts)?;
        self.write_blocks(from, &blocks, pace)?;
        write_parts(&self.file, to, &behind)
    }

    /// Writes whole blocks past the page cache, by way of memory that the disk can read.
    fn write_blocks(&self, position: u64, parts: &[Bytes], pace: Pace<'_>) -> io::Result<()> {
        memory::with(|memory| {
            let all = parts.iter().map(Bytes::len).sum();
            let mut parts = parts.iter().map(|part| &part[..]);
            let (mut written, mut rest) = (0, &[][..]);
            while written < all {
                let piece = pace.piece(written, all).min(all - written);
                let mut filled = 0;
                while filled < piece {
                    if rest.is_empty() {
                        rest = parts.next().expect("the parts have as many bytes");
                    }
                    filled += rest.read(&mut memory[filled..piece])?;
                }
                self.write_aligned(position + written as u64, &memory[..piece])?;
                written += piece;
            }
            Ok(())
        })
    }

    fn fill_zero(&self, position: u64, len: u64) -> io::Result<()> {
        memory::with(|memory| {
            memory[..len.min(PIECE_BYTES_MAX as u64) as usize].fill(0);
            let end = position + len;
            let mut at = position;
            while at < end {
                let piece = (end - at).min(PIECE_BYTES_MAX as u64) as usize;
                self.write_aligned(at, &memory[..piece])?;
                at += piece as u64;
            }
            Ok(())
        })
    }

    /// Writes aligned memory, past the page cache if that is possible.
    fn write_aligned(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let fits = (position | bytes.len() as u64).is_multiple_of(self.blocks.bytes);
        if let Some(direct) = self.direct().filter(|_| fits) {
            match direct.write_all_at(bytes, position) {
                // Not a failure of the disk, which was never asked. The same bytes go to the same place through the
                // page cache.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                    self.direct_refused.store(true, Ordering::Relaxed);
                }
                written => return written,
            }
        }
        self.file.write_all_at(bytes, position)
    }

    fn direct(&self) -> Option<&File> {
        let direct = self.direct.get_or_init(|| open_direct(&self.file).map(|file| (file, Counted::new()))).as_ref();
        direct.map(|(file, _)| file).filter(|_| !self.direct_refused.load(Ordering::Relaxed))
    }
}

/// Opens the same file past the page cache, if the file system supports that. It goes by the descriptor: the name may
/// have gone, or stand for another file.
#[cfg(target_os = "linux")]
fn open_direct(file: &File) -> Option<File> {
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::OpenOptionsExt;
    let flags = rustix::fs::OFlags::DIRECT.bits() as i32;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    OpenOptions::new().read(true).write(true).custom_flags(flags).open(path).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_file: &File) -> Option<File> {
    None
}

/// Takes the bytes from `at` on out of `parts`.
fn split_off(parts: &mut Vec<Bytes>, at: u64) -> Vec<Bytes> {
    let mut before = at as usize;
    for (place, part) in parts.iter_mut().enumerate() {
        if part.len() >= before {
            let cut = part.split_off(before);
            let behind = parts.split_off(place + 1);
            return std::iter::once(cut).chain(behind).collect();
        }
        before -= part.len();
    }
    Vec::new()
}

/// Has the file system set room aside, if it can.
#[cfg(target_os = "linux")]
fn reserve(file: &File, position: u64, len: u64) -> io::Result<()> {
    use rustix::io::Errno;
    loop {
        match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), position, len) {
            Ok(()) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::IO)) => return Err(error.into()),
            Err(_) => return Ok(()), // not known here, or not allowed
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn reserve(_file: &File, _position: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

/// Whether the block that contains `position` is zero from there on, and nothing was ever written after it.
#[cfg(target_os = "linux")]
fn is_clear_from(file: &File, position: u64) -> io::Result<bool> {
    const BLOCK: u64 = 4_096;
    let next = position.next_multiple_of(BLOCK);
    let rest = read_full(file, position, (next - position) as usize)?;
    let nothing_behind = rustix::fs::seek(file, rustix::fs::SeekFrom::Data(next)) == Err(rustix::io::Errno::NXIO);
    Ok(nothing_behind && rest.iter().all(|byte| *byte == 0))
}

#[cfg(not(target_os = "linux"))]
use self::reads_as_zeros_from as is_clear_from;

/// Without `SEEK_DATA`, only a read can tell zeros from data. Gives up on a
/// remainder that is much longer than what segments preallocate.
#[cfg(any(test, not(target_os = "linux")))]
pub(super) fn reads_as_zeros_from(file: &File, position: u64) -> io::Result<bool> {
    const BYTES_MAX: u64 = 4 << 20;
    let len = file.metadata()?.len().saturating_sub(position);
    Ok(len <= BYTES_MAX && read_full(file, position, len as usize)?.iter().all(|byte| *byte == 0))
}

/// Reads `len` bytes, or as many as there are before the end of the file.
fn read_full(file: &File, position: u64, len: usize) -> io::Result<Bytes> {
    // A length that comes from a damaged file must not take memory that the file can't fill.
    let there = file.metadata()?.len().saturating_sub(position);
    let len = (len as u64).min(there) as usize;
    let mut bytes = Vec::with_capacity(len);
    while bytes.len() < len {
        let at = position + bytes.len() as u64;
        match rustix::io::pread(file, rustix::buffer::spare_capacity(&mut bytes), at) {
            Ok(0) => break,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(len); // there may have been room for more than was asked for
    Ok(bytes.into())
}

/// Writes the parts one after another, in one system call where the kernel takes them all at once.
fn write_parts(file: &File, position: u64, parts: &[Bytes]) -> io::Result<()> {
    if let [single] = parts {
        return file.write_all_at(single, position);
    }
    let mut at = position;
    for parts in parts.chunks(PARTS_PER_CALL) {
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let mut rest = &mut slices[..];
        IoSlice::advance_slices(&mut rest, 0); // drops leading parts that are empty
        while !rest.is_empty() {
            match rustix::io::pwritev(file, rest, at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    at += count as u64;
                    IoSlice::advance_slices(&mut rest, count);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

async fn outcome_of(done: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
    done.await.unwrap_or_else(|_| Err(io::Error::other("the disk I/O thread has exited")))
}

/// Who waits for the sync of a directory that has not begun. One sync serves all that ask until then: a thousand groups
/// may make their directories at the same time.
#[derive(Default)]
struct DirSyncs {
    waiting: Mutex<BTreeMap<PathBuf, Vec<oneshot::Sender<io::Result<()>>>>>,
}

impl DirSyncs {
    fn add(self: &Arc<Self>, dir: &Path, done: oneshot::Sender<io::Result<()>>, threads: &Threads) {
        let mut waiting = self.lock();
        if let Some(others) = waiting.get_mut(dir) {
            return others.push(done);
        }
        waiting.insert(dir.to_owned(), vec![done]);
        drop(waiting);
        let (syncs, dir) = (self.clone(), dir.to_owned());
        drop(threads.run(move || {
            let served = syncs.lock().remove(&dir).unwrap_or_default();
            let synced = directories::sync(&dir);
            for done in served {
                let outcome = synced.as_ref().copied().map_err(|error| match error.raw_os_error() {
                    Some(code) => io::Error::from_raw_os_error(code),
                    None => io::Error::new(error.kind(), error.to_string()),
                });
                let _ = done.send(outcome); // nobody waits any more
            }
            Ok(())
        }));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Vec<oneshot::Sender<io::Result<()>>>>> {
        self.waiting.lock()
    }
}
