//! An S3 bucket as a [`Disk`], as far as backups need one. Paths outside `s3://bucket` go to the local disk. The archive's
//! object store is here too. This crate knows the layout of neither; `balsa-backup` and `balsa-archive` do.
//!
//! - A new file stays in memory, and is uploaded when it is renamed. After [`Disk::announce`] it is uploaded in parts.
//! - Each directory is listed once. That gives the names and sizes of its files, so opening one takes no request.
//! - Removals are collected until [`Disk::sync_dir`].
//!
//! Invariant: a file is missing only if a successful listing lacks it. Any other error is final for the whole bucket, so a
//! caller that ignores one can neither complete a backup nor prune.

mod bucket;
mod file;
mod lock;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod transport;

pub use settings::{bucket_of, Settings};
pub use store::open_store;

use balsa_storage::disk::{BoxFuture, Disk, DiskFile, Lane, LockGuard, OpenMode};
use bucket::Bucket;
use file::{Download, ObjectFile, Upload};
use futures::future::try_join_all;
use lock::Lock;
use object_store::path::Path as Key;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The size at which a backup should begin a new segment, since each is in memory until it is complete.
pub const BUFFERED_SEGMENT_BYTES: u64 = 16 << 20;
const DELETIONS_PER_INTENT: usize = 1_000;
const DELETIONS_AT_ONCE: usize = 16;

/// Cheap to clone.
#[derive(Clone)]
pub struct S3Disk {
    root: PathBuf,
    local: Arc<dyn Disk>,
    bucket: Arc<Bucket>,
    lock: Arc<OnceLock<Lock>>,
    names: Arc<Mutex<Names>>,
}

#[derive(Default)]
struct Names {
    /// The entries of each directory that were listed or uploaded, with their sizes.
    dirs: BTreeMap<PathBuf, BTreeMap<PathBuf, u64>>,
    listed: BTreeSet<PathBuf>,
    /// Both by temporary name.
    announced: BTreeMap<PathBuf, Key>,
    uploads: BTreeMap<PathBuf, Arc<tokio::sync::Mutex<Upload>>>,
    removed: Vec<Key>,
}

impl Names {
    fn siblings(&mut self, path: &Path) -> &mut BTreeMap<PathBuf, u64> {
        self.dirs.entry(path.parent().unwrap_or(path).to_owned()).or_default()
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

fn unsupported<T>() -> BoxFuture<io::Result<T>> {
    Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
}

impl S3Disk {
    /// Contacts nothing yet. `notify` shows the user a line about a retry or a wait.
    ///
    /// # Errors
    /// If the CA bundle is unusable.
    pub fn new(settings: Settings, local: Arc<dyn Disk>, notify: fn(&str)) -> Result<S3Disk, String> {
        let (root, bucket) = (settings.root.clone(), Arc::new(Bucket::new(settings, notify)?));
        Ok(S3Disk { root, local, bucket, lock: Arc::default(), names: Arc::default() })
    }

    /// Locks a location until [`S3Disk::release`]. A writer calls this first, because listings are cached.
    ///
    /// # Errors
    /// Those of the store, and `WouldBlock` if another writer is alive.
    pub async fn acquire(&self, location: &Path) -> io::Result<()> {
        let dir = self.key(&location.join("locks")).ok_or(io::ErrorKind::InvalidInput)?;
        let lock = Lock::acquire(&self.bucket, dir).await?;
        assert!(self.lock.set(lock).is_ok() && locked(&self.names).listed.is_empty(), "the lock comes first");
        Ok(())
    }

    pub async fn release(&self) {
        if let Some(lock) = self.lock.get() {
            lock.release(&self.bucket).await;
        }
    }

    /// False while the manifest or the deletions of an interrupted writer may still arrive.
    #[must_use]
    pub fn may_prune(&self) -> bool {
        self.lock.get().is_some_and(|lock| lock.unsettled.is_none())
    }

    /// Whether the store has answered a deletion with a delete marker, and so keeps the data.
    #[must_use]
    pub fn is_versioned(&self) -> bool {
        self.bucket.transport.has_seen_delete_marker()
    }

    fn held(&self) -> io::Result<&Lock> {
        self.lock.get().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn is_unsettled(&self, key: &Key) -> bool {
        self.lock.get().and_then(|lock| lock.unsettled.as_ref()).is_some_and(|keys| keys.contains(key))
    }

    /// `None` for a local path.
    fn key(&self, path: &Path) -> Option<Key> {
        let text = path.strip_prefix(&self.root).ok()?.to_string_lossy();
        Some(Key::parse(&text).unwrap_or_else(|_| Key::from(&*text)))
    }

    async fn load(&self, dir: &Path) -> io::Result<()> {
        self.bucket.check()?;
        if locked(&self.names).listed.contains(dir) {
            return Ok(());
        }
        let prefix = self.key(dir).ok_or(io::ErrorKind::InvalidInput)?;
        let listing = self.bucket.list(&prefix).await?;
        let files = listing.objects.into_iter().map(|object| (object.location, object.size));
        // Some stores leave an empty object after a broken upload. It must not be reused.
        let files = files.filter(|(key, bytes)| *bytes > 0 || key.extension() != Some("seg"));
        let entries = listing.common_prefixes.into_iter().map(|key| (key, 0)).chain(files);
        // Some tools store an empty object for the directory itself.
        let entries = entries.filter(|(key, _)| *key != prefix && !self.is_unsettled(key));
        let entries = entries.filter_map(|(key, bytes)| Some((dir.join(key.filename()?), bytes)));
        let mut names = locked(&self.names);
        if names.listed.insert(dir.to_owned()) {
            names.dirs.entry(dir.to_owned()).or_default().extend(entries);
        }
        Ok(())
    }

    /// A reader holds no lock. A log's file is missing only if its manifests still exist: pruning deletes those first.
    async fn check_not_pruned(&self, file: &Path) -> io::Result<()> {
        let Some((dir, prefix)) = file.ancestors().nth(2).and_then(|dir| Some((dir, self.key(dir)?))) else {
            return Ok(());
        };
        let now = BTreeSet::from_iter(self.bucket.list(&prefix).await?.objects.into_iter().map(|it| it.location));
        let names = locked(&self.names);
        let mut before = names.dirs.get(dir).into_iter().flatten().filter_map(|(path, _)| self.key(path));
        match before.any(|key| key.extension() == Some("list") && !now.contains(&key)) {
            true => Err(self.bucket.fail("`balsa backup --keep` pruned backups meanwhile; try again")),
            false => Ok(()),
        }
    }

    async fn open_object(self, path: PathBuf, key: Key, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.load(path.parent().unwrap_or(&path)).await?;
        let is_missing = !locked(&self.names).siblings(&path).contains_key(&path);
        if is_missing && self.lock.get().is_none() {
            self.check_not_pruned(&path).await?;
        }
        let (mut names, bucket) = (locked(&self.names), self.bucket.clone());
        if mode == OpenMode::CreateNew {
            let upload = Arc::new(Upload::new(bucket, names.announced.remove(&path)).into());
            names.uploads.insert(path, Arc::clone(&upload));
            return Ok(Arc::new(ObjectFile::Writing(upload)));
        }
        let len = *names.siblings(&path).get(&path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(ObjectFile::Reading(Arc::new(Download::new(bucket, key, len).into()))))
    }

    async fn publish(self, from: PathBuf, to: PathBuf, key: Key) -> io::Result<()> {
        let lock = self.held()?;
        if self.is_unsettled(&key) {
            return Err(self.bucket.fail(format!(
                "an interrupted backup may still delete {key}; wait a day, or make sure that it has exited and delete \
                 the objects in locks/"
            )));
        }
        let upload = locked(&self.names).uploads.remove(&from).ok_or(io::ErrorKind::Unsupported)?;
        let mut upload = upload.lock().await;
        let bytes = upload.bytes();
        match key.extension() {
            // A late segment is harmless: its name determines its entries.
            Some("seg") => upload.finish(&key).await?,
            // Older backups are pruned once a manifest is written.
            _ => {
                let stored = async {
                    upload.finish(&key).await?;
                    self.bucket.confirm(&key, bytes).await
                };
                lock.guard(&self.bucket, &[], stored).await?;
            }
        }
        let mut names = locked(&self.names);
        for path in to.ancestors().take_while(|path| *path != self.root) {
            names.siblings(path).insert(path.to_owned(), if path == to { bytes } else { 0 });
        }
        Ok(())
    }

    async fn delete_removed(self) -> io::Result<()> {
        let removed = std::mem::take(&mut locked(&self.names).removed);
        for keys in removed.chunks(DELETIONS_PER_INTENT) {
            let deletions = async {
                for keys in keys.chunks(DELETIONS_AT_ONCE) {
                    let requests = Vec::from_iter(keys.iter().map(|key| self.bucket.delete(key)));
                    try_join_all(requests).await?;
                }
                Ok(())
            };
            self.held()?.guard(&self.bucket, keys, deletions).await?;
        }
        self.bucket.check()
    }
}

impl LockGuard for S3Disk {}

impl Disk for S3Disk {
    fn open(&self, path: &Path, mode: OpenMode, lane: Lane) -> BoxFuture<io::Result<Arc<dyn DiskFile>>> {
        let Some(key) = self.key(path) else { return self.local.open(path, mode, lane) };
        Box::pin(self.clone().open_object(path.to_owned(), key, mode))
    }

    fn create_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let Some(_) = self.key(path) else { return self.local.create_dir_all(path) };
        Box::pin(ready(self.bucket.check()))
    }

    fn list(&self, dir: &Path) -> BoxFuture<io::Result<Vec<PathBuf>>> {
        let Some(_) = self.key(dir) else { return self.local.list(dir) };
        let (disk, dir) = (self.clone(), dir.to_owned());
        Box::pin(async move {
            disk.load(&dir).await?;
            Ok(locked(&disk.names).dirs[&dir].keys().cloned().collect())
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>> {
        let Some(key) = self.key(to) else { return self.local.rename(from, to) };
        Box::pin(self.clone().publish(from.to_owned(), to.to_owned(), key))
    }

    fn link(&self, from: &Path, to: &Path) -> BoxFuture<io::Result<()>> {
        self.key(from).or(self.key(to)).map_or_else(|| self.local.link(from, to), |_| unsupported())
    }

    fn remove(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let Some(key) = self.key(path) else { return self.local.remove(path) };
        let mut names = locked(&self.names);
        names.uploads.remove(path);
        if self.may_prune() && names.siblings(path).remove(path).is_some() {
            names.removed.push(key);
        }
        Box::pin(ready(self.bucket.check()))
    }

    fn remove_dir_all(&self, path: &Path) -> BoxFuture<io::Result<()>> {
        let Some(_) = self.key(path) else { return self.local.remove_dir_all(path) };
        let (disk, files) = (self.clone(), self.list(path));
        Box::pin(async move {
            for file in files.await? {
                disk.remove(&file).await?;
            }
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> BoxFuture<io::Result<()>> {
        let Some(_) = self.key(dir) else { return self.local.sync_dir(dir) };
        Box::pin(self.clone().delete_removed())
    }

    fn free_bytes(&self, path: &Path) -> BoxFuture<io::Result<u64>> {
        self.key(path).map_or_else(|| self.local.free_bytes(path), |_| unsupported())
    }

    fn lock(&self, path: &Path) -> BoxFuture<io::Result<Box<dyn LockGuard>>> {
        let Some(_) = self.key(path) else { return self.local.lock(path) };
        Box::pin(ready(self.held().map(|_| Box::new(self.clone()) as Box<dyn LockGuard>)))
    }

    fn is_remote(&self, path: &Path) -> bool {
        path.starts_with(&self.root)
    }

    fn announce(&self, temporary: &Path, path: &Path) {
        locked(&self.names).announced.extend(self.key(path).map(|key| (temporary.to_owned(), key)));
    }

    fn failure(&self) -> Option<io::Error> {
        self.bucket.check().err()
    }
}
