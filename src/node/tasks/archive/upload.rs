//! Uploads a partition's entries, and evicts them from the replicas once their local retention is over.
//!
//! The leader's own clock decides both. A wrong one changes where a record is stored, but never whether.

use super::leader::ArchiveLeader;
use super::source::Source;
use super::Failure;
use balsa_archive::{Bucket, Wanted};
use balsa_common::background;
use balsa_common::ids::{LogIndex, Offset};
use balsa_state::catalog::Tiering;
use balsa_state::partition::{ArchiveCommand, Mark, PartitionView, Row, Upload};
use bytes::Bytes;
use tokio::time::Instant;

const EVICTIONS_PER_STEP: usize = 64;

#[derive(Default)]
pub(super) struct Uploads {
    /// Where the last object ended, so that its segment is not read again.
    source: Option<Box<Source>>,
    last_upload: Option<Instant>,
    /// Lower offsets are due by their age.
    due_below: Offset,
    /// The next object to evict, so that its page is not read in each round.
    oldest_local: Option<Row>,
}

/// Each step returns whether it has done something.
impl ArchiveLeader<'_> {
    pub async fn upload(&mut self) -> Result<bool, Failure> {
        let (view, tiering) = (self.view()?, self.tiering());
        let is_due = self.is_upload_due(&view, &tiering).await?;
        self.report(|report| report.due_since = is_due.then(|| report.due_since.unwrap_or_else(Instant::now)));
        if !is_due {
            return Ok(false);
        }
        if view.has_compacted_records() {
            return Err("it has compacted records; archiving begins once they are trimmed".into());
        }
        let bucket = self.node.checked_bucket().await?;
        let _turn = self.node.uploads.acquire().await?;
        let (group, term, nonce) = (self.leader.group, self.leader.term, self.node.service.archives().next_nonce());
        let upload = Upload { cluster: self.node.cluster(), group, term, nonce };
        let (row, parts) = match view.archive.as_ref().and_then(|list| list.page_due()).map(|it| Row::page(it, upload))
        {
            Some((row, page)) => (row, vec![page]),
            None => self.build(&view, tiering, upload).await?,
        };
        if let Err(error) = self.store(&bucket, row, parts).await {
            self.sweeps.note_failed_upload();
            return Err(error);
        }
        self.uploads.last_upload = Some(Instant::now());
        Ok(true)
    }

    async fn store(&self, bucket: &Bucket, row: Row, parts: Vec<Bytes>) -> Result<(), Failure> {
        bucket.upload(&self.folder.key(&row), parts).await?;
        self.change(ArchiveCommand::Add(row.into())).await
    }

    async fn is_upload_due(&mut self, view: &PartitionView, tiering: &Tiering) -> Result<bool, Failure> {
        let (end, pending_bytes) = (view.archive.as_ref().map(|list| list.end()), self.pending_bytes(view).await?);
        self.report(|report| report.pending_bytes = pending_bytes);
        let next = end.map_or(view.start, |end| end.offset);
        // A list that is trimmed entirely cannot be continued. Its release makes way for a new one.
        if !tiering.is_active || next >= view.tail || (end.is_some() && next <= view.start) {
            return Ok(false);
        }
        let idle_ms = match self.uploads.last_upload {
            Some(last) => last.elapsed().as_millis() as u64,
            None => self.node.clock.now().0.abs_diff(end.unwrap_or_default().time.0),
        };
        if idle_ms >= tiering.interval_ms {
            self.uploads.due_below = view.tail;
        }
        Ok(next < self.uploads.due_below || pending_bytes >= tiering.object_bytes)
    }

    async fn pending_bytes(&self, view: &PartitionView) -> Result<u64, Failure> {
        let end = view.archive.as_ref().map(|list| list.end()).unwrap_or_default();
        if end.offset.max(view.start) >= view.tail {
            return Ok(0);
        }
        Ok(self.router.driver().look_at_segments(self.leader.group, move |it| it.bytes_after_entry(end.index)).await?)
    }

    async fn build(
        &mut self,
        view: &PartitionView,
        tiering: Tiering,
        upload: Upload,
    ) -> Result<(Row, Vec<Bytes>), Failure> {
        let (listed, start, tail) = (view.archive.as_ref().map(|list| list.end()), view.start, view.tail);
        let (router, after) = (self.router.clone(), listed.map_or(LogIndex::ZERO, |end| end.index));
        let source = self.uploads.source.take().filter(|source| source.at().index == after);
        let building = async move {
            let mut source = match source {
                Some(source) => source,
                None => Box::new(Source::near(router, upload.group, after).await?),
            };
            source.skip(|to: &Mark| if listed.is_some() { to.index <= after } else { to.offset <= start }).await?;
            let object = source.take((upload.group, listed), |object, at| object.is_full(&tiering) || at.tail >= tail);
            Ok::<_, Failure>((object.await?.finish(upload), source))
        };
        let ((row, parts), source) = background::result_of(building).await.ok_or("the node is stopping")??;
        self.uploads.source = Some(source);
        Ok((row.with_full_size(), parts))
    }

    pub async fn evict(&mut self) -> Result<bool, Failure> {
        let Tiering { is_active: true, local_ms, local_bytes, .. } = self.tiering() else { return Ok(false) };
        let Some(reader) = self.reader()?.filter(|_| local_ms.or(local_bytes).is_some()) else { return Ok(false) };
        let (view, now) = (self.view()?, self.node.clock.now());
        let total_bytes = reader.list.end().bytes + self.pending_bytes(&view).await?;
        let is_over = |row: &Row| {
            local_ms.is_some_and(|ms| now.0.abs_diff(row.to.time.0) >= ms)
                || local_bytes.is_some_and(|bytes| total_bytes - row.to.bytes >= bytes)
        };
        let (mut local, mut checked) = (reader.list.local, Ok(()));
        for _ in 0..EVICTIONS_PER_STEP {
            if self.uploads.oldest_local.is_none_or(|row| row.from != local) {
                self.uploads.oldest_local = reader.object(Wanted::After(local.index)).await?;
            }
            let Some(row) = self.uploads.oldest_local.filter(is_over) else { break };
            // This is the last chance to replace an object that has disappeared since its upload.
            checked = match reader.probe(&row).await {
                Err(error) if error.is_corruption() => self.node.repair(&reader, row).await,
                probed => probed.map_err(Failure::from),
            };
            if checked.is_err() {
                break;
            }
            local = row.to;
        }
        match local == reader.list.local {
            true => checked.map(|()| false),
            false => self.change(ArchiveCommand::Evict(local.into())).await.map(|()| true),
        }
    }
}
