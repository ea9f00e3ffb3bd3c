//! Reads one partition's archive. Every lookup is the same descent: through pages to an object, a block, and an entry.

use super::cache::Need;
use super::{is_damage, unavailable, Bucket, Damage, Folder};
use balsa_common::background;
use balsa_common::ids::{GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_state::partition::{Archive, Block, Extent, Mark, Row, Upload};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{ReadBatch, SegmentHeader, SegmentsError, StoredFrame};
use bytes::Bytes;
use std::sync::Arc;

const BLOCKS_AHEAD: usize = if cfg!(madsim) { 3 } else { 24 };

type Read<T> = Result<T, SegmentsError>;

/// The first entry of a kind.
#[derive(Clone, Copy, Debug)]
pub enum Wanted {
    /// One after this entry.
    After(LogIndex),
    /// One with a record at or after this offset.
    Offset(Offset),
    /// One with this log time or a later one.
    Time(TimestampMs),
    /// One with this producer timestamp or a later one, at or after the offset.
    Made(TimestampMs, Offset),
    TermAfter(Term),
    /// One that brings the total size of the records above this.
    RecordBytes(u64),
}

impl Wanted {
    /// Whether entries that end at `to`, and have this highest producer timestamp, may include one.
    fn is_within(self, to: &Mark, newest: TimestampMs) -> bool {
        match self {
            Wanted::After(index) => to.index > index,
            Wanted::Offset(offset) => to.offset > offset,
            Wanted::Time(time) => to.time >= time,
            Wanted::Made(time, from) => to.offset > from && newest >= time,
            Wanted::TermAfter(term) => to.term > term,
            Wanted::RecordBytes(bytes) => to.record_bytes > bytes,
        }
    }
}

#[derive(Clone)]
pub struct ArchiveReader {
    pub bucket: Arc<Bucket>,
    pub group: GroupId,
    pub folder: Folder,
    pub list: Arc<Archive>,
}

/// The outcome of a descent.
struct Found {
    /// Nothing that is wanted precedes this place.
    before: Mark,
    /// The block that begins there. `None` at the end of the archive, or of a part that only seemed to have a timestamp.
    block: Option<(Row, Block)>,
}

/// All of these fail as the requests of a [`Bucket`] do.
#[allow(clippy::missing_errors_doc)]
impl ArchiveReader {
    fn first_of(&self, rows: &[Row], wanted: Wanted) -> Option<Row> {
        rows.iter().find(|row| row.to.index > self.list.first.index && wanted.is_within(&row.to, row.newest)).copied()
    }

    pub(super) async fn rows_in(&self, page: &Row) -> Read<Vec<Row>> {
        self.decoded(page, page.directory, Row::all_in).await
    }

    /// Descends until a row is not a page, or satisfies `stops`.
    async fn descend(&self, wanted: Wanted, stops: impl Fn(&Row) -> bool) -> Read<Option<Row>> {
        let Some(mut row) = self.first_of(self.list.rows(), wanted) else { return Ok(None) };
        while row.height > 0 && !stops(&row) {
            let rows = self.rows_in(&row).await?;
            let Some(lower) = self.first_of(&rows, wanted) else { break };
            row = lower;
        }
        Ok(Some(row))
    }

    /// The object that contains an entry.
    pub async fn object(&self, wanted: Wanted) -> Read<Option<Row>> {
        self.descend(wanted, |_| false).await
    }

    /// Where the object that contains an entry begins, or else where the archive ends.
    pub async fn boundary_before(&self, wanted: Wanted) -> Read<Mark> {
        if wanted.is_within(&self.list.first, TimestampMs::ZERO) {
            return Ok(self.list.first);
        }
        Ok(self.object(wanted).await?.map_or(self.list.end(), |row| row.from))
    }

    /// Whether an object or a page is listed and not released.
    pub async fn lists(&self, upload: Upload, last: LogIndex) -> Read<bool> {
        let is_it = |row: &Row| row.upload == upload && row.to.index == last;
        Ok(last > self.list.first.index
            && self.descend(Wanted::After(LogIndex(last.0 - 1)), is_it).await?.as_ref().is_some_and(is_it))
    }

    async fn find(&self, wanted: Wanted) -> Read<Found> {
        let Some(row) = self.object(wanted).await? else { return Ok(Found { before: self.list.end(), block: None }) };
        let blocks = if row.height == 0 { self.decoded(&row, row.directory, Block::all_in).await? } else { Vec::new() };
        Ok(match blocks.windows(2).find(|pair| wanted.is_within(&pair[1].to, pair[1].newest)) {
            Some(pair) => Found { before: pair[0].to, block: Some((row, pair[1])) },
            None => Found { before: row.to, block: None },
        })
    }

    /// The place before an entry, and the frames from there to the end of its block.
    pub async fn seek(&self, wanted: Wanted) -> Read<(Mark, Vec<StoredFrame>)> {
        self.seek_in(self.find(wanted).await?, wanted).await
    }

    async fn seek_in(&self, Found { mut before, block }: Found, wanted: Wanted) -> Read<(Mark, Vec<StoredFrame>)> {
        let Some((row, block)) = block else { return Ok((before, Vec::new())) };
        let frames = self.decoded(&row, block.extent, |bytes| StoredFrame::all_in(bytes.clone()).ok()).await?;
        let mut frames = frames.into_iter().peekable();
        while let Some(frame) = frames.next_if(|frame| !wanted.is_within(&before.after(frame), frame.newest())) {
            before = before.after(&frame);
        }
        Ok((before, frames.collect()))
    }

    /// The same for a reader that will continue. It reads ahead whenever it enters a block at its beginning.
    pub async fn stream(&self, wanted: Wanted) -> Read<Vec<StoredFrame>> {
        let found = self.find(wanted).await?;
        let is_entering = match wanted {
            Wanted::Offset(offset) => offset == found.before.offset && offset > self.list.first.offset,
            _ => true,
        };
        if let Some((_, block)) = found.block.filter(|_| is_entering) {
            background::spawn(self.clone().read_ahead(found.before.index, block.to.index));
        }
        Ok(self.seek_in(found, wanted).await?.1)
    }

    /// Only if the block that ends with `previous` has just been read.
    async fn read_ahead(self, previous: LogIndex, mut after: LogIndex) {
        let previous =
            self.find(Wanted::After(LogIndex(previous.0.saturating_sub(1)))).await.ok().and_then(|it| it.block);
        if !previous.is_some_and(|(_, block)| self.bucket.was_just_read(block.extent)) {
            return;
        }
        for _ in 0..BLOCKS_AHEAD {
            if after >= self.list.local.index {
                return;
            }
            let Ok(Found { block: Some((row, block)), .. }) = self.find(Wanted::After(after)).await else { return };
            if self.bucket.begin_load(self.folder, &row, block.extent, Need::Ahead).is_none() {
                return;
            }
            after = block.to.index;
        }
    }

    /// At least one batch, for an offset before the end of the archive.
    pub async fn batches(&self, from: Offset, bytes_max: usize) -> Read<Vec<ReadBatch>> {
        let batches = StoredFrame::batches_in(&self.stream(Wanted::Offset(from)).await?, from, bytes_max);
        Some(batches)
            .filter(|batches| !batches.is_empty())
            .ok_or_else(|| unavailable(format!("it lacks offset {from}")))
    }

    /// Brings an entry's block into the cache. Returns the offset at which the block ends.
    pub async fn preload(&self, wanted: Wanted) -> Read<Offset> {
        let Found { before, block } = self.find(wanted).await?;
        let Some((row, block)) = block else { return Ok(before.offset) };
        self.noted(&row, self.bucket.load(self.folder, &row, block.extent, Need::Soon).await).map(|_| block.to.offset)
    }

    /// The state with which an object begins.
    pub async fn base_of(&self, row: &Row) -> Read<Base> {
        let header = self.decoded(row, row.directory, |bytes| Block::all_in(bytes)?.first().copied()).await?;
        Ok(self.decoded(row, header.extent, SegmentHeader::decode).await?.base)
    }

    /// Checks that the store still has the end of an object.
    pub async fn probe(&self, row: &Row) -> Read<()> {
        self.noted(row, self.bucket.fetch(&self.folder.key(row), row.directory).await).map(drop)
    }

    /// Checks all of an object.
    pub async fn verify(&self, row: Row) -> Read<()> {
        let (bucket, key) = (self.bucket.clone(), self.folder.key(&row));
        let verified = async move { bucket.verify(&key, &row).await.map(|()| bucket.set_damage(key, None)) };
        self.noted(&row, background::result_of(verified).await.ok_or_else(|| unavailable("the node is stopping"))?)
    }

    /// Checks the object that follows an entry, and the pages that begin with it. Returns that object, or a damaged page.
    pub async fn verify_after(&self, after: LogIndex) -> Option<(Row, Read<()>)> {
        let mut row = self.first_of(self.list.rows(), Wanted::After(after))?;
        while row.height > 0 {
            let rows = async {
                if after <= row.from.index.max(self.list.first.index) {
                    self.verify(row).await?;
                }
                self.rows_in(&row).await
            };
            match rows.await {
                Ok(rows) => row = self.first_of(&rows, Wanted::After(after))?,
                Err(error) => return Some((row, Err(error))),
            }
        }
        Some((row, self.verify(row).await))
    }

    async fn decoded<T>(&self, row: &Row, extent: Extent, decode: fn(&Bytes) -> Option<T>) -> Read<T> {
        let malformed = || self.bucket.damaged(&self.folder.key(row), extent, "it cannot be decoded");
        let bytes = self.bucket.load(self.folder, row, extent, Need::Now).await;
        self.noted(row, bytes.and_then(|bytes| decode(&bytes).ok_or_else(malformed)))
    }

    fn noted<T>(&self, row: &Row, read: Read<T>) -> Read<T> {
        if let Some(error) = read.as_ref().err().filter(|error| is_damage(error)) {
            let damage = Damage { group: self.group, row: *row, reason: error.to_string() };
            self.bucket.set_damage(self.folder.key(row), Some(damage));
        }
        read
    }
}
