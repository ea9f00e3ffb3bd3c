//! Uploads a restored log to the new cluster's archive instead of writing it to the replicas, so that it need not fit on them.

use super::RecoveryError;
use balsa_archive::{Bucket, Folder, ObjectBuilder};
use balsa_common::backoff::Backoff;
use balsa_common::ids::Offset;
use balsa_state::catalog::Tiering;
use balsa_state::partition::{Archive, Row, Upload};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::StoredFrame;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const OUTAGE_MAX: Duration = Duration::from_secs(300);

/// What becomes of a log's list of archived objects when the log is handed over.
pub enum ListFate {
    /// A recovery keeps it, because the objects are the only copy.
    Kept,
    /// A restore has its own copy of every entry, and must not depend on the old cluster's objects.
    Cleared,
    Uploaded(Box<Archiving>),
    /// A recovery has found this list in the bucket, and no record before this offset.
    Found(Arc<Archive>, Offset),
}

pub struct Archiving {
    bucket: Arc<Bucket>,
    folder: Folder,
    tiering: Tiering,
    upload: Upload,
    list: Option<Archive>,
    open: Option<ObjectBuilder>,
}

impl Archiving {
    pub fn new(bucket: Arc<Bucket>, folder: Folder, tiering: Tiering, upload: Upload) -> Archiving {
        Archiving { bucket, folder, tiering, upload, list: None, open: None }
    }

    /// Prepares for the entry that follows `base`.
    pub fn make_ready(&mut self, base: impl FnOnce() -> Base) {
        self.open
            .get_or_insert_with(|| ObjectBuilder::new(self.upload.group, base(), self.list.as_ref().map(Archive::end)));
    }

    pub async fn add(&mut self, frame: StoredFrame) -> Result<(), RecoveryError> {
        let open = self.open.as_mut().expect("it was made ready");
        open.push(frame);
        match open.is_full(&self.tiering) {
            true => Box::pin(self.close()).await,
            false => Ok(()),
        }
    }

    /// The list of all that was added.
    pub async fn finish(mut self) -> Result<Option<Arc<Archive>>, RecoveryError> {
        self.close().await?;
        Ok(self.list.map(Arc::new))
    }

    async fn close(&mut self) -> Result<(), RecoveryError> {
        let Some((row, parts)) = self.open.take().map(|open| open.finish(self.upload)) else { return Ok(()) };
        let row = row.with_full_size();
        self.store(row, parts).await?;
        self.store_pages().await
    }

    /// Continues a list with objects that are in the bucket already.
    pub async fn adopt(&mut self, list: Option<Archive>, rows: &[Row]) -> Result<(), RecoveryError> {
        self.list = list;
        for row in rows {
            let broken = || RecoveryError::Refused(format!("{} does not continue the archive", self.folder.key(row)));
            self.list = Some(Archive::with(self.list.as_ref(), *row).ok_or_else(broken)?);
            self.store_pages().await?;
        }
        Ok(())
    }

    async fn store_pages(&mut self) -> Result<(), RecoveryError> {
        while let Some(rows) = self.list.as_ref().and_then(Archive::page_due) {
            let (row, page) = Row::page(rows, self.upload);
            self.store(row, vec![page]).await?;
        }
        Ok(())
    }

    async fn store(&mut self, row: Row, parts: Vec<Bytes>) -> Result<(), RecoveryError> {
        let (began, mut backoff) = (Instant::now(), Backoff::STORAGE);
        while let Err(error) = self.bucket.upload(&self.folder.key(&row), parts.clone()).await {
            if began.elapsed() > OUTAGE_MAX {
                return Err(error.into());
            }
            backoff.wait().await;
        }
        self.upload.nonce += 1;
        self.list = Some(Archive::with(self.list.as_ref(), row).expect("each object continues the last one"));
        Ok(())
    }
}
