//! Writes a whole segment file, frame by frame, under a temporary name.

use super::frame::FrameView;
use super::header::SegmentHeader;
use super::index::{SparseIndex, Summary};
use super::scan::{add_frame, SCAN_CHUNK_BYTES};
use super::SegmentsError;
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct SegmentWriter {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    summary: Summary,
    index: SparseIndex,
    stride: u64,
    /// Of the first of `parts`.
    position: u64,
    gathered: usize,
    parts: Vec<Bytes>,
}

impl SegmentWriter {
    /// Creates the file, which must not be there.
    pub async fn create(
        disk: &dyn Disk,
        path: &Path,
        header: &SegmentHeader,
        stride: u64,
    ) -> Result<SegmentWriter, SegmentsError> {
        let file = disk.open(path, OpenMode::CreateNew, Lane::Bulk).await;
        let file = file.map_err(|error| SegmentsError::write(path, error))?;
        let bytes = header.encode();
        let summary = Summary::empty(&header.base, header.starts_log, bytes.len() as u64);
        let (path, gathered, parts) = (path.to_path_buf(), bytes.len(), vec![bytes]);
        Ok(SegmentWriter { file, path, summary, index: SparseIndex::default(), stride, position: 0, gathered, parts })
    }

    /// Adds the next frame.
    pub async fn add(&mut self, view: FrameView) -> Result<(), SegmentsError> {
        add_frame(&mut self.summary, &mut self.index, self.stride, &view);
        self.gathered += view.len();
        self.parts.push(view.bytes);
        match self.gathered >= SCAN_CHUNK_BYTES {
            true => self.write().await,
            false => Ok(()),
        }
    }

    async fn write(&mut self) -> Result<(), SegmentsError> {
        let written = self.file.write_at(self.position, std::mem::take(&mut self.parts)).await;
        self.position += std::mem::take(&mut self.gathered) as u64;
        written.map_err(|error| SegmentsError::write(&self.path, error))
    }

    /// Syncs the file. What it holds goes into the file beside it.
    pub async fn finish(mut self) -> Result<(Summary, SparseIndex), SegmentsError> {
        self.write().await?;
        self.file.sync().await.map_err(|error| SegmentsError::sync(&self.path, error))?;
        Ok((self.summary, self.index))
    }
}
