//! Requests to a bucket, retried through an outage. Once one has failed for good, all later ones fail in the same way.

use super::transport::{is_upload_gone, RequestError, Transport};
use super::{locked, Settings};
use balsa_common::backoff::Backoff;
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::{Attribute, Attributes, ListResult, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use parking_lot::Mutex;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{sleep, timeout, Instant};

const OUTAGE_MAX: Duration = Duration::from_secs(300);
/// A store that has never responded is more likely misconfigured than down.
const FIRST_CONTACT_MAX: Duration = Duration::from_secs(10);
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Bucket {
    pub store: AmazonS3,
    pub transport: Transport,
    pub notify: fn(&str),
    pub uploaded_bytes: AtomicU64,
    storage_class: Option<String>,
    has_responded: AtomicBool,
    last_notice: Mutex<Option<Instant>>,
    failure: OnceLock<String>,
}

impl Bucket {
    pub fn new(settings: Settings, notify: fn(&str)) -> Result<Bucket, String> {
        let (transport, storage_class) = (Transport::new(settings.ca_bundle.as_deref())?, settings.storage_class);
        let builder = settings.builder.with_http_connector(transport.clone());
        // The crate's own retries are silent. Some stores have no bulk deletion.
        let builder = builder.with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        let store = builder.with_disable_bulk_delete(true).build().map_err(|error| error.to_string())?;
        let (uploaded_bytes, has_responded, last_notice, failure) = Default::default();
        Ok(Bucket { store, transport, notify, uploaded_bytes, storage_class, has_responded, last_notice, failure })
    }

    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |text| Err(io::Error::other(text.clone())))
    }

    pub fn fail(&self, text: impl Into<String>) -> io::Error {
        io::Error::other(self.failure.get_or_init(|| text.into()).clone())
    }

    fn notice(&self, text: &str) {
        let mut last = locked(&self.last_notice);
        if last.is_none_or(|last| last.elapsed() >= NOTICE_INTERVAL) {
            *last = Some(Instant::now());
            match self.uploaded_bytes.load(Relaxed) >> 20 {
                0 => (self.notify)(text),
                uploaded => (self.notify)(&format!("{text}; {uploaded} MiB uploaded so far")),
            }
        }
    }

    pub async fn retried<T, F>(&self, request: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let began = Instant::now();
        let mut backoff = Backoff::STORAGE;
        loop {
            self.check()?;
            let mut attempt = Box::pin(request());
            let error = loop {
                match timeout(NOTICE_INTERVAL, &mut attempt).await {
                    Ok(Ok(response)) => {
                        self.has_responded.store(true, Relaxed);
                        return Ok(response);
                    }
                    Ok(Err(error)) => break RequestError::from(error),
                    Err(_) => self.notice(&format!("waiting for the store, {} s so far", began.elapsed().as_secs())),
                }
            };
            let limit = if self.has_responded.load(Relaxed) { OUTAGE_MAX } else { FIRST_CONTACT_MAX };
            let left = limit.saturating_sub(began.elapsed()).as_secs();
            if !error.is_transient || left == 0 {
                return Err(self.fail(error.text));
            }
            self.notice(&format!("{error}; retrying for up to {left} s"));
            sleep(backoff.next(rand::random())).await;
        }
    }

    pub async fn list(&self, dir: &Key) -> io::Result<ListResult> {
        self.retried(|| self.store.list_with_delimiter(Some(dir))).await
    }

    pub async fn get(&self, key: &Key, range: Range<u64>) -> io::Result<Bytes> {
        let bytes = self.retried(|| self.store.get_range(key, range.clone())).await?;
        match bytes.len() as u64 == range.end - range.start {
            true => Ok(bytes),
            false => Err(self.fail(format!("the store sent only a part of {key}; try again"))),
        }
    }

    /// Only segments get the storage class. Locks are rewritten every few seconds, and cold classes charge for weeks.
    pub fn attributes(&self, key: &Key) -> Attributes {
        let class = self.storage_class.clone().filter(|_| key.extension() == Some("seg"));
        class.into_iter().map(|class| (Attribute::StorageClass, class)).collect()
    }

    pub async fn put(&self, key: &Key, payload: PutPayload) -> io::Result<()> {
        self.retried(|| self.store.put_opts(key, payload.clone(), self.attributes(key).into())).await?;
        self.uploaded_bytes.fetch_add(payload.content_length() as u64, Relaxed);
        Ok(())
    }

    /// Returns the id of the new multipart upload.
    pub async fn begin_upload(&self, key: &Key) -> io::Result<String> {
        self.retried(|| self.store.create_multipart_opts(key, self.attributes(key).into())).await
    }

    /// If the response to a completion is lost, the store no longer knows the upload. The object then shows the outcome.
    pub async fn complete_upload(&self, key: &Key, id: &String, parts: &[PartId], bytes: u64) -> io::Result<()> {
        let was_sent = &AtomicBool::new(false);
        let complete = || async move {
            let is_repeated = was_sent.swap(true, Relaxed);
            match self.store.complete_multipart(key, id, parts.to_vec()).await {
                Err(error) if is_repeated && is_upload_gone(&error) => Ok(Some(error)),
                response => response.map(|_| None),
            }
        };
        let Some(error) = self.retried(complete).await? else { return Ok(()) };
        match self.stores(key, bytes).await? {
            true => Ok(()),
            false => Err(self.fail(RequestError::from(error).text)),
        }
    }

    /// Fails unless the store has all of an object that it has acknowledged. A part of one is deleted.
    pub async fn confirm(&self, key: &Key, bytes: u64) -> io::Result<()> {
        if self.stores(key, bytes).await? {
            return Ok(());
        }
        self.delete(key).await?;
        Err(self.fail(format!("the store acknowledged {key}, but does not have its {bytes} bytes; try again")))
    }

    async fn stores(&self, key: &Key, bytes: u64) -> io::Result<bool> {
        let objects = self.list(&key.parent().unwrap_or_default()).await?.objects;
        Ok(objects.iter().any(|object| object.location == *key && object.size == bytes))
    }

    pub async fn delete(&self, key: &Key) -> io::Result<()> {
        self.retried(|| self.store.delete(key)).await
    }
}
