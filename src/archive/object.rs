//! Builds and verifies an object: a segment header, blocks of frames, and a directory of both.
//!
//! Its bytes depend only on the log, so any replica or backup that has the entries can build it again.

use super::Bucket;
use balsa_common::ids::{GroupId, TimestampMs};
use balsa_state::catalog::Tiering;
use balsa_state::partition::{Block, Extent, Mark, Row, Upload};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{SegmentHeader, SegmentsError, StoredFrame};
use bytes::Bytes;
use futures::future::try_join_all;

/// A block is larger only if it has one entry. This is part of the format, because a repair must give the same bytes.
const BLOCK_BYTES: u64 = if cfg!(madsim) { 1 << 10 } else { 1 << 20 };
const BLOCKS_VERIFIED_AT_ONCE: usize = 8;

pub struct ObjectBuilder {
    from: Mark,
    at: Mark,
    /// The log time of its first record.
    since: Option<TimestampMs>,
    blocks: Vec<Block>,
    parts: Vec<Bytes>,
    open: Vec<StoredFrame>,
}

impl ObjectBuilder {
    /// Begins after `base`. `listed` is the end of the list that it continues.
    #[must_use]
    pub fn new(group: GroupId, base: Base, listed: Option<Mark>) -> ObjectBuilder {
        let from = listed.unwrap_or_default().at(&base);
        let header = SegmentHeader { group, starts_log: false, base }.encode();
        let blocks = vec![Block { to: from, newest: TimestampMs::ZERO, extent: Extent::of(0, &header) }];
        let at = Mark { objects: from.objects + 1, ..from };
        ObjectBuilder { from, at, since: None, blocks, parts: vec![header], open: Vec::new() }
    }

    /// Adds the next frame, which the caller has checked against the hash chain.
    pub fn push(&mut self, frame: StoredFrame) {
        if self.at.bytes - self.last().to.bytes + frame.bytes() > BLOCK_BYTES {
            self.close_block();
        }
        self.at = self.at.after(&frame);
        self.since = self.since.or((self.at.offset > self.from.offset).then_some(self.at.time));
        self.open.push(frame);
    }

    /// A full object has at least as much log as state.
    #[must_use]
    pub fn is_full(&self, tiering: &Tiering) -> bool {
        self.at.bytes - self.from.bytes >= tiering.object_bytes.max(self.blocks[0].extent.len)
            || self.since.is_some_and(|since| self.at.time.0.saturating_sub(since.0) >= tiering.object_ms)
    }

    /// The object's row and contents.
    #[must_use]
    pub fn finish(mut self, upload: Upload) -> (Row, Vec<Bytes>) {
        self.close_block();
        let bytes = Block::directory(&self.blocks);
        let directory = Extent::of(self.last().extent.end(), &bytes);
        let newest = self.blocks.iter().map(|block| block.newest).max().unwrap_or_default();
        self.parts.push(bytes);
        (Row { upload, height: 0, from: self.from, to: self.at, newest, directory }, self.parts)
    }

    fn last(&self) -> &Block {
        self.blocks.last().expect("the header is the first")
    }

    fn close_block(&mut self) {
        let frames = std::mem::take(&mut self.open);
        let Some(newest) = frames.iter().map(StoredFrame::newest).max() else { return };
        let bytes = Vec::from_iter(frames.iter().map(StoredFrame::encoded)).concat();
        self.blocks.push(Block { to: self.at, newest, extent: Extent::of(self.last().extent.end(), &bytes) });
        self.parts.push(bytes.into());
    }
}

impl Bucket {
    /// Reads all of an object from the store, and checks that the hash chain leads from one end of its row to the other.
    pub(super) async fn verify(&self, key: &str, row: &Row) -> Result<(), SegmentsError> {
        let directory = self.fetch(key, row.directory).await?;
        if row.height > 0 {
            return Ok(());
        }
        let broken = |extent| self.damaged(key, extent, "it does not match the hash chain");
        let blocks = Block::all_in(&directory).unwrap_or_default();
        let (header, blocks) = blocks.split_first().ok_or_else(|| broken(row.directory))?;
        let base = SegmentHeader::decode(&self.fetch(key, header.extent).await?).map(|header| header.base);
        let mut at = base.filter(|base| row.from.at(base) == row.from).ok_or_else(|| broken(header.extent))?;
        for some in blocks.chunks(BLOCKS_VERIFIED_AT_ONCE) {
            let reads = Vec::from_iter(some.iter().map(|block| self.fetch(key, block.extent)));
            for (bytes, block) in try_join_all(reads).await?.into_iter().zip(some) {
                for frame in StoredFrame::all_in(bytes).map_err(|what| self.damaged(key, block.extent, what))? {
                    frame.advance(row.upload.group, &mut at).map_err(|_| broken(block.extent))?;
                }
            }
        }
        (row.to.at(&at) == row.to).then_some(()).ok_or_else(|| broken(row.directory))
    }
}
