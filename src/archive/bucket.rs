//! Requests to the archive's store. Each has a deadline, and whatever is read is checked against its hash.

use super::cache::{Cache, Download, Need};
use super::keys::StoredObject;
use super::window::Window;
use super::{keys, locked, unavailable, Folder};
use balsa_common::background;
use balsa_common::ids::{ClusterId, GroupId};
use balsa_common::limits::{ARCHIVE_CACHE_BYTES, ARCHIVE_OBJECT_BYTES};
use balsa_state::partition::{Extent, Row};
use balsa_storage::segments::SegmentsError;
use balsa_storage::store::{Listing, Store, StoreError};
use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

/// A request may take this long, and a second more for each `BYTES_PER_SECOND_MIN`.
const TIMEOUT: Duration = Duration::from_secs(if cfg!(madsim) { 2 } else { 10 });
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const DELETIONS_AT_ONCE: usize = 16;
const BLOCKS_BYTES: u64 = if cfg!(madsim) { 32 << 10 } else { ARCHIVE_CACHE_BYTES };
const DIRECTORIES_BYTES: u64 = BLOCKS_BYTES / 2;
const CACHE_POLL: Duration = Duration::from_millis(20);
/// Smaller downloads do not wait for the window.
const BULK_BYTES: u64 = if cfg!(madsim) { 900 } else { 128 << 10 };
/// After this time without a response, lookups fail at once.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const DAMAGE_MAX: usize = 1_024;
const MARKER: &[u8] = b"Balsa keeps the only copy of records here. Do not change or expire these objects.\n";

pub struct Bucket {
    location: String,
    store: Arc<dyn Store>,
    blocks: Cache,
    /// Separate, so that reading does not evict what retention looks at.
    directories: Cache,
    /// By key.
    damage: Mutex<BTreeMap<String, Damage>>,
    outage: Mutex<Option<Outage>>,
    window: Window,
    /// When the first download after the last successful one began.
    silent_since: Mutex<Option<Instant>>,
}

/// Downloads that have failed in a row.
struct Outage {
    failures: u64,
    last: Instant,
    reason: String,
}

/// An object that this node has found to be missing or changed.
#[derive(Clone)]
pub struct Damage {
    pub group: GroupId,
    pub row: Row,
    pub reason: String,
}

#[derive(Clone)]
pub(super) enum Fault {
    Store(StoreError),
    Changed,
}

/// Whether an error is about one object. Readers of a frozen one retry, because it is not lost.
#[must_use]
pub fn is_damage(error: &SegmentsError) -> bool {
    error.is_corruption()
        || matches!(error, SegmentsError::Unavailable { reason } if *reason == StoreError::Frozen.to_string())
}

/// Among the thousands of requests of a scan, one always fails.
pub(super) async fn twice<T, F: Future<Output = Result<T, SegmentsError>>>(
    request: impl Fn() -> F,
) -> Result<T, SegmentsError> {
    if let Ok(response) = request().await {
        return Ok(response);
    }
    request().await
}

async fn in_time<T>(bytes: u64, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
    let limit = TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
    let late = |_| StoreError::Failed(format!("the store did not respond within {} s", limit.as_secs()));
    timeout(limit, request).await.map_err(late)?
}

/// Each request fails with `Unavailable` if the store does, and with `Corrupt` if an object is missing or changed.
#[allow(clippy::missing_errors_doc)]
impl Bucket {
    #[must_use]
    pub fn new(location: &str, store: Arc<dyn Store>) -> Bucket {
        Bucket {
            location: location.to_owned(),
            store,
            blocks: Cache::new(BLOCKS_BYTES),
            directories: Cache::new(DIRECTORIES_BYTES),
            damage: Mutex::default(),
            outage: Mutex::default(),
            window: Window::default(),
            silent_since: Mutex::default(),
        }
    }

    #[must_use]
    pub fn location(&self) -> &str {
        &self.location
    }

    pub fn drop_idle_blocks(&self) {
        self.blocks.drop_idle();
    }

    /// Stores an object, and reads it back. Not every store checks what it receives.
    pub async fn upload(&self, key: &str, parts: Vec<Bytes>) -> Result<(), SegmentsError> {
        let (store, key) = (self.store.clone(), key.to_owned());
        let upload = async move {
            let len = parts.iter().map(|part| part.len() as u64).sum();
            in_time(len, store.put(&key, parts.clone())).await.map_err(unavailable)?;
            match is_stored(&*store, &key, &parts, len).await.map_err(unavailable)? {
                true => Ok(()),
                false => Err(unavailable("the store has acknowledged an object, but does not return it unchanged")),
            }
        };
        background::result_of(upload).await.unwrap_or_else(|| Err(unavailable("the node is stopping")))
    }

    pub async fn write_marker(&self, cluster: ClusterId) -> Result<(), SegmentsError> {
        self.upload(&keys::marker(cluster), vec![MARKER.into()]).await
    }

    /// Fails unless this is the store in which a cluster's archive was enabled.
    pub async fn check_marker(&self, cluster: ClusterId) -> Result<(), SegmentsError> {
        self.find_marker(&keys::marker(cluster)).await.map_err(unavailable)
    }

    /// The same for a cluster or one of its predecessors.
    pub async fn check_any_marker(&self, clusters: &[ClusterId]) -> Result<(), SegmentsError> {
        let checks = Vec::from_iter(clusters.iter().map(|cluster| Box::pin(self.check_marker(*cluster))));
        futures::future::select_ok(checks).await.map(drop)
    }

    async fn find_marker(&self, key: &str) -> Result<(), StoreError> {
        match in_time(0, self.store.get(key, 0..1)).await {
            Err(StoreError::Missing) => Err(StoreError::Failed(format!(
                "{}/{key} is missing; check the node's AWS_ENDPOINT_URL, then repeat `balsa archive enable`",
                self.location
            ))),
            read => read.map(drop),
        }
    }

    /// Whether an object exists and is not empty.
    pub async fn has(&self, key: &str) -> Result<bool, SegmentsError> {
        Ok(self.get(key, 0..1).await?.is_some())
    }

    /// Reads bytes whose hash is unknown. `None` if there are none.
    pub(super) async fn get(&self, key: &str, range: Range<u64>) -> Result<Option<Bytes>, SegmentsError> {
        if range.is_empty() {
            return Ok(None);
        }
        match in_time(0, self.store.get(key, range)).await {
            Err(StoreError::Missing) => Ok(None),
            read => read.map(Some).map_err(unavailable),
        }
    }

    pub async fn write_note(&self, key: &str) -> Result<(), SegmentsError> {
        in_time(0, self.store.put(key, vec!["\n".into()])).await.map_err(unavailable)
    }

    /// Passes each key with its size to `add`.
    pub async fn list_all(&self, prefix: &str, mut add: impl FnMut(String, u64)) -> Result<(), SegmentsError> {
        let mut token = None;
        loop {
            let listing = twice(|| self.list(prefix, token.clone())).await?;
            listing.objects.into_iter().for_each(|(key, bytes)| add(key, bytes));
            token = listing.token;
            if token.is_none() {
                return Ok(());
            }
        }
    }

    pub async fn delete_objects(&self, folder: Folder, objects: &[StoredObject]) -> Result<(), SegmentsError> {
        for some in objects.chunks(DELETIONS_AT_ONCE) {
            self.delete(&Vec::from_iter(some.iter().map(|object| folder.key_of(object)))).await?;
        }
        Ok(())
    }

    pub async fn list(&self, prefix: &str, token: Option<String>) -> Result<Listing, SegmentsError> {
        in_time(0, self.store.list(prefix, token)).await.map_err(unavailable)
    }

    pub async fn delete(&self, keys: &[String]) -> Result<(), SegmentsError> {
        for some in keys.chunks(DELETIONS_AT_ONCE) {
            let deletions = Vec::from_iter(some.iter().map(|key| self.store.delete(key)));
            in_time(0, try_join_all(deletions)).await.map_err(unavailable)?;
        }
        Ok(())
    }

    /// Reads from the store, whatever the cache has.
    pub async fn fetch(&self, key: &str, extent: Extent) -> Result<Bytes, SegmentsError> {
        self.download(key, extent).await.map_err(|fault| self.error(key, extent, fault))
    }

    async fn download(&self, key: &str, extent: Extent) -> Result<Bytes, Fault> {
        if extent.len < BULK_BYTES {
            return self.download_now(key, extent).await;
        }
        let queued = Instant::now();
        let download = async {
            // Otherwise each in the queue would wait for a silent store in turn.
            match self.outage().filter(|_| queued.elapsed() >= TIMEOUT) {
                Some(reason) => Err(Fault::Store(StoreError::Failed(reason))),
                None => self.download_now(key, extent).await,
            }
        };
        self.window.run(download).await
    }

    /// Gives a lookup up if the store is silent, because its request may name local partitions too. Its download continues.
    pub async fn unless_silent<T>(
        &self,
        lookup: impl Future<Output = Result<T, SegmentsError>>,
    ) -> Result<T, SegmentsError> {
        let mut lookup = std::pin::pin!(lookup);
        // A silence that ended in a failure says nothing about the store once that failure is old.
        let failed = locked(&self.outage).as_ref().map(|it| it.last).filter(|last| last.elapsed() > SILENCE_MAX);
        locked(&self.silent_since).take_if(|since| failed.is_some_and(|failed| *since <= failed));
        loop {
            let left =
                || SILENCE_MAX.saturating_sub(locked(&self.silent_since).map_or(Duration::ZERO, |at| at.elapsed()));
            match timeout(left(), &mut lookup).await {
                Ok(found) => return found,
                Err(_) if left().is_zero() => return Err(unavailable("the store does not respond")),
                Err(_) => {}
            }
        }
    }

    async fn download_now(&self, key: &str, extent: Extent) -> Result<Bytes, Fault> {
        locked(&self.silent_since).get_or_insert_with(Instant::now);
        let mut read = in_time(extent.len, self.store.get(key, extent.position..extent.end())).await;
        // In the wrong store every object is missing, and an operator might trim intact records.
        if read == Err(StoreError::Missing) {
            read = self.find_marker(&keys::marker_above(key)).await.and(read);
        }
        self.count_failure(read.as_ref().err().filter(|error| matches!(error, StoreError::Failed(_))));
        let bytes = read.map_err(Fault::Store)?;
        (Extent::of(extent.position, &bytes) == extent).then_some(bytes).ok_or(Fault::Changed)
    }

    fn count_failure(&self, error: Option<&StoreError>) {
        locked(&self.silent_since).take_if(|_| error.is_none());
        let mut outage = locked(&self.outage);
        let failures = outage.as_ref().map_or(0, |outage| outage.failures) + 1;
        *outage = error.map(|error| Outage { failures, last: Instant::now(), reason: error.to_string() });
    }

    /// Why downloads fail, if the last ones have.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        let outage = locked(&self.outage);
        outage.as_ref().filter(|it| it.failures > 1 && it.last.elapsed() < 2 * TIMEOUT).map(|it| it.reason.clone())
    }

    /// `None` if the cache has no space now.
    pub(super) fn begin_load(
        self: &Arc<Self>,
        folder: Folder,
        row: &Row,
        extent: Extent,
        need: Need,
    ) -> Option<Download> {
        let cache = if extent == row.directory { &self.directories } else { &self.blocks };
        cache.load(extent, need, || {
            let (bucket, key) = (self.clone(), folder.key(row));
            async move { bucket.download(&key, extent).await }
        })
    }

    pub(super) fn was_just_read(&self, block: Extent) -> bool {
        self.blocks.was_just_read(block)
    }

    pub(super) async fn load(
        self: &Arc<Self>,
        folder: Folder,
        row: &Row,
        extent: Extent,
        need: Need,
    ) -> Result<Bytes, SegmentsError> {
        let began = Instant::now();
        while began.elapsed() < TIMEOUT {
            if let Some(download) = self.begin_load(folder, row, extent, need) {
                let (result, _) = download.await.map_err(unavailable)?;
                return result.map_err(|fault| self.error(&folder.key(row), extent, fault));
            }
            sleep(CACHE_POLL).await;
        }
        Err(unavailable("too many readers are waiting for it"))
    }

    fn error(&self, key: &str, extent: Extent, fault: Fault) -> SegmentsError {
        match fault {
            Fault::Store(error @ (StoreError::Failed(_) | StoreError::Frozen)) => unavailable(error),
            Fault::Store(StoreError::Missing) => self.damaged(
                key,
                extent,
                "the archived object is missing or truncated; see `balsa manual archive/damage`",
            ),
            Fault::Changed => {
                self.damaged(key, extent, "the archived object has changed; see `balsa manual archive/damage`")
            }
        }
    }

    pub(super) fn damaged(&self, key: &str, extent: Extent, what: &'static str) -> SegmentsError {
        SegmentsError::Corrupt { file: format!("{}/{key}", self.location).into(), position: extent.position, what }
    }

    /// By key.
    #[must_use]
    pub fn damage(&self) -> BTreeMap<String, Damage> {
        locked(&self.damage).clone()
    }

    #[must_use]
    pub fn damaged_pages(&self, group: GroupId) -> Vec<Row> {
        locked(&self.damage).values().filter(|it| it.group == group && it.row.height > 0).map(|it| it.row).collect()
    }

    pub fn set_damage(&self, key: String, damage: Option<Damage>) {
        let mut known = locked(&self.damage);
        match damage {
            Some(damage) if known.len() < DAMAGE_MAX => drop(known.insert(key, damage)),
            Some(_) => {}
            None => drop(known.remove(&key)),
        }
    }
}

/// Whether the store returns these parts, which have `len` bytes together.
async fn is_stored(store: &dyn Store, key: &str, parts: &[Bytes], len: u64) -> Result<bool, StoreError> {
    const STEP: u64 = ARCHIVE_OBJECT_BYTES / 3;
    let (mut read, mut position) = (Bytes::new(), 0);
    for mut part in parts.iter().cloned() {
        while !part.is_empty() {
            if read.is_empty() {
                let end = len.min(position + STEP);
                read = in_time(end - position, store.get(key, position..end)).await?;
                position += read.len() as u64;
            }
            let common = read.len().min(part.len());
            if common == 0 || read.split_to(common) != part.split_to(common) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
