//! An object as a file, which is either read with read-ahead, or written once from start to end.

use super::bucket::Bucket;
use super::unsupported;
use balsa_storage::disk::{BoxFuture, DiskFile};
use bytes::Bytes;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::PutPayload;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use tokio::sync::Mutex;

/// All parts but the last have exactly this size, which some stores require.
const PART_BYTES: usize = 8 << 20;
/// Read-ahead grows with the position, because many files are opened only for their header.
const READ_BYTES_MIN: u64 = 256 << 10;
const READ_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone)]
pub(super) enum ObjectFile {
    Reading(Arc<Mutex<Download>>),
    Writing(Arc<Mutex<Upload>>),
}

pub(super) struct Download {
    bucket: Arc<Bucket>,
    key: Key,
    len: u64,
    /// The position of `window`.
    start: u64,
    window: Bytes,
}

pub(super) struct Upload {
    bucket: Arc<Bucket>,
    /// The final name. Without it, the whole file stays in `buffer`.
    key: Option<Key>,
    buffer: Vec<u8>,
    id: Option<String>,
    parts: Vec<PartId>,
}

impl Download {
    pub fn new(bucket: Arc<Bucket>, key: Key, len: u64) -> Download {
        Download { bucket, key, len, start: 0, window: Bytes::new() }
    }

    async fn read(&mut self, position: u64, len: usize) -> io::Result<Bytes> {
        let end = self.len.min(position.saturating_add(len as u64));
        if position >= end {
            return Ok(Bytes::new());
        }
        let skipped = position.checked_sub(self.start).map_or(usize::MAX, |skipped| skipped as usize);
        (self.start, self.window) = (position, self.window.slice(skipped.min(self.window.len())..));
        while position + (self.window.len() as u64) < end {
            let from = position + self.window.len() as u64;
            let to = self.len.min(from + (4 * end).clamp(READ_BYTES_MIN, READ_BYTES_MAX));
            let more = self.bucket.get(&self.key, from..to).await?;
            self.window = [&self.window[..], &more[..]].concat().into();
        }
        // A slice would keep the whole window in memory for as long as the caller keeps a header.
        Ok(Bytes::copy_from_slice(&self.window[..(end - position) as usize]))
    }
}

impl Upload {
    pub fn new(bucket: Arc<Bucket>, key: Option<Key>) -> Upload {
        Upload { bucket, key, buffer: Vec::new(), id: None, parts: Vec::new() }
    }

    pub fn bytes(&self) -> u64 {
        (self.parts.len() * PART_BYTES + self.buffer.len()) as u64
    }

    async fn write(&mut self, position: u64, parts: Vec<Bytes>) -> io::Result<()> {
        assert_eq!(position, self.bytes(), "an object is written from start to end");
        parts.into_iter().for_each(|part| self.buffer.extend_from_slice(&part));
        while let Some(key) = self.key.clone().filter(|_| self.buffer.len() > PART_BYTES) {
            self.send_part(&key).await?;
        }
        Ok(())
    }

    async fn send_part(&mut self, key: &Key) -> io::Result<()> {
        let (bucket, number) = (&self.bucket, self.parts.len());
        let id = match &self.id {
            Some(id) => id,
            None => &*self.id.insert(bucket.begin_upload(key).await?),
        };
        let rest = self.buffer.split_off(PART_BYTES.min(self.buffer.len()));
        let part = PutPayload::from(std::mem::replace(&mut self.buffer, rest));
        self.parts.push(bucket.retried(|| bucket.store.put_part(key, id, number, part.clone())).await?);
        bucket.uploaded_bytes.fetch_add(part.content_length() as u64, Relaxed);
        Ok(())
    }

    /// Makes the whole object appear.
    pub async fn finish(&mut self, key: &Key) -> io::Result<()> {
        let Some(id) = self.id.clone() else {
            return self.bucket.put(key, std::mem::take(&mut self.buffer).into()).await;
        };
        let bytes = self.bytes();
        self.send_part(key).await?;
        self.bucket.complete_upload(key, &id, &self.parts, bytes).await
    }
}

impl DiskFile for ObjectFile {
    fn len(&self) -> BoxFuture<io::Result<u64>> {
        let ObjectFile::Reading(download) = self.clone() else { return unsupported() };
        Box::pin(async move { Ok(download.lock().await.len) })
    }

    fn read_at(&self, position: u64, len: usize) -> BoxFuture<io::Result<Bytes>> {
        let ObjectFile::Reading(download) = self.clone() else { return unsupported() };
        Box::pin(async move { download.lock().await.read(position, len).await })
    }

    fn write_at(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>> {
        let ObjectFile::Writing(upload) = self.clone() else { return unsupported() };
        Box::pin(async move { upload.lock().await.write(position, parts).await })
    }

    /// The file becomes durable when it is renamed.
    fn sync(&self) -> BoxFuture<io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn write_and_sync(&self, position: u64, parts: Vec<Bytes>) -> BoxFuture<io::Result<()>> {
        self.write_at(position, parts)
    }

    fn set_len(&self, _: u64) -> BoxFuture<io::Result<()>> {
        unsupported()
    }

    fn is_clear_from(&self, _: u64) -> BoxFuture<io::Result<bool>> {
        unsupported()
    }

    fn fill_zero(&self, _: u64, _: u64) -> BoxFuture<io::Result<()>> {
        unsupported()
    }

    fn allocate(&self, _: u64, _: u64) -> BoxFuture<io::Result<()>> {
        unsupported()
    }
}
