//! A file of entries, sorted by hash and offset. It never changes. Its summary and filter stay in memory.
//!
//! ```text
//! block    entries, at most 255 x { hash u64 | offset u64 } | crc32c u32
//! summary  owner u64 | first offset u64 | end offset u64 | last log time u64 | misplaced offset u64, or the highest
//!          | entries u64 | distinct hashes u64 | merges u64 | the first entry of each block | filter
//! footer   position of the summary u64 | crc32c of the summary u32 | "bix1"
//! ```

use super::{Coverage, Entry, Filter, Order};
use crate::disk::{Disk, DiskFile, Lane, OpenMode};
use balsa_common::ids::{Offset, TimestampMs};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MARK: &[u8; 4] = b"bix1";
const ENTRY_LEN: usize = 16;
const BLOCK_ENTRIES: usize = if cfg!(madsim) { 3 } else { 255 };
const BLOCK_LEN: usize = BLOCK_ENTRIES * ENTRY_LEN + 4;
const FIXED_LEN: usize = 8 * 8;
const FOOTER_LEN: usize = 16;
/// Blocks that a merge reads or writes at a time.
const BLOCKS_AT_ONCE: usize = 128;
const FILTER_BITS: u64 = 12;

pub struct Run {
    pub coverage: Coverage,
    pub entries: u64,
    /// How often its entries have been merged.
    pub merges: u64,
    pub(super) hashes: u64,
    pub(super) path: PathBuf,
    file: Arc<dyn DiskFile>,
    block_starts: Vec<Entry>,
    filter: Filter,
}

/// Writes a run. Its entries must be added in order.
pub(super) struct RunWriter {
    run: Run,
    last_hash: Option<u64>,
    position: u64,
    unwritten: BytesMut,
}

/// Reads all entries of a run in order.
pub(super) struct RunReader<'a> {
    run: &'a Run,
    next_block: usize,
    /// Descending.
    pub unread: Vec<Entry>,
}

fn damaged(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged, or of another index", path.display()))
}

fn put_entry((hash, offset): Entry, into: &mut BytesMut) {
    into.put_u64_le(hash);
    into.put_u64_le(offset.0);
}

fn entries_of(bytes: &[u8]) -> impl Iterator<Item = Entry> + '_ {
    bytes.chunks_exact(ENTRY_LEN).map(|mut entry| (entry.get_u64_le(), Offset(entry.get_u64_le())))
}

/// The length of the blocks with so many entries.
fn blocks_len(entries: u64) -> u64 {
    entries * ENTRY_LEN as u64 + entries.div_ceil(BLOCK_ENTRIES as u64) * 4
}

impl Run {
    pub(super) async fn open(disk: &dyn Disk, path: &Path, owner: u64) -> io::Result<Run> {
        let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await?;
        let footer_at = file.len().await?.checked_sub(FOOTER_LEN as u64).ok_or_else(|| damaged(path))?;
        let mut footer = file.read_at(footer_at, FOOTER_LEN).await?;
        if footer.len() != FOOTER_LEN || !footer.ends_with(MARK) {
            return Err(damaged(path));
        }
        let (summary_at, checksum) = (footer.get_u64_le(), footer.get_u32_le());
        // A summary is small beside the blocks, so a damaged position must not make it take the memory of the whole file.
        let len = footer_at.checked_sub(summary_at).filter(|len| *len <= summary_at / 2 + (4 << 20));
        let summary = file.read_at(summary_at, len.ok_or_else(|| damaged(path))? as usize).await?;
        let is_intact = crc32c::crc32c(&summary) == checksum;
        let run = is_intact.then(|| Run::decode(&summary, owner, path, file)).flatten();
        run.filter(|run| blocks_len(run.entries) == summary_at).ok_or_else(|| damaged(path))
    }

    fn decode(summary: &[u8], owner: u64, path: &Path, file: Arc<dyn DiskFile>) -> Option<Run> {
        let (mut fixed, rest) = summary.split_at_checked(FIXED_LEN)?;
        let [stored_owner, first, end, time, misplaced, entries, hashes, merges] =
            std::array::from_fn(|_| fixed.get_u64_le());
        let blocks = usize::try_from(entries.div_ceil(BLOCK_ENTRIES as u64)).ok()?;
        let (starts, filter) = rest.split_at_checked(blocks.checked_mul(ENTRY_LEN)?)?;
        let coverage = Coverage {
            offsets: Offset(first)..Offset(end),
            last_time: TimestampMs(time),
            misplaced: (misplaced != u64::MAX).then_some(Offset(misplaced)),
        };
        let (block_starts, filter) = (entries_of(starts).collect(), Filter::decode(filter)?);
        let run = Run { coverage, entries, merges, hashes, path: path.into(), file, block_starts, filter };
        (stored_owner == owner).then_some(run)
    }

    async fn read_blocks(&self, blocks: Range<usize>) -> io::Result<Vec<Entry>> {
        let start = (blocks.start * BLOCK_LEN) as u64;
        let len = (blocks_len(self.entries).min((blocks.end * BLOCK_LEN) as u64) - start) as usize;
        let bytes = self.file.read_at(start, len).await?;
        if bytes.len() != len {
            return Err(damaged(&self.path));
        }
        let mut entries = Vec::with_capacity(blocks.len() * BLOCK_ENTRIES);
        for (block, first) in bytes.chunks(BLOCK_LEN).zip(&self.block_starts[blocks]) {
            let (stored, mut checksum) = block.split_at(block.len() - 4);
            // The first entry shows a block that was written to the wrong place.
            if crc32c::crc32c(stored) != checksum.get_u32_le() || entries_of(stored).next() != Some(*first) {
                return Err(damaged(&self.path));
            }
            entries.extend(entries_of(stored));
        }
        Ok(entries)
    }

    /// The first offsets with this hash; none only if there are none.
    ///
    /// # Errors
    /// If the file cannot be read, or is damaged.
    pub async fn find(&self, hash: u64, within: &Range<Offset>, order: Order) -> io::Result<Vec<Offset>> {
        let Range { start, end } = self.coverage.offsets;
        if within.start >= end || within.end <= start || !self.filter.may_contain(hash) {
            return Ok(Vec::new());
        }
        let wanted = (hash, within.start)..(hash, within.end);
        let first = self.block_starts.partition_point(|entry| *entry <= wanted.start).saturating_sub(1);
        let end = self.block_starts.partition_point(|entry| *entry < wanted.end);
        let blocks = match order {
            Order::NewestFirst => end.saturating_sub(1)..end,
            // The wanted entries may begin with the next block.
            Order::OldestFirst => first..end.min(first + 2),
        };
        if blocks.is_empty() {
            return Ok(Vec::new());
        }
        let entries = self.read_blocks(blocks).await?;
        Ok(order.first_of(entries.into_iter().filter(|entry| wanted.contains(entry)).map(|(_, offset)| offset)))
    }
}

impl<'a> RunReader<'a> {
    pub fn new(run: &'a Run) -> RunReader<'a> {
        RunReader { run, next_block: 0, unread: Vec::new() }
    }

    /// Afterwards `unread` is empty only at the end of the run.
    pub async fn refill(&mut self) -> io::Result<()> {
        let blocks = self.next_block..self.run.block_starts.len().min(self.next_block + BLOCKS_AT_ONCE);
        if self.unread.is_empty() && !blocks.is_empty() {
            self.next_block = blocks.end;
            self.unread = self.run.read_blocks(blocks).await?;
            self.unread.reverse();
        }
        Ok(())
    }
}

impl RunWriter {
    /// The filter is made for at most so many distinct `hashes`.
    pub async fn create(disk: &dyn Disk, path: PathBuf, hashes: u64) -> io::Result<RunWriter> {
        let run = Run {
            coverage: Coverage::default(),
            entries: 0,
            merges: 0,
            hashes: 0,
            file: disk.open(&path, OpenMode::CreateNew, Lane::Bulk).await?,
            path,
            block_starts: Vec::new(),
            filter: Filter::new(hashes, FILTER_BITS),
        };
        Ok(RunWriter { run, last_hash: None, position: 0, unwritten: BytesMut::new() })
    }

    /// Returns whether it is time to [flush](RunWriter::flush).
    pub fn add(&mut self, entry: Entry) -> bool {
        if self.run.entries.is_multiple_of(BLOCK_ENTRIES as u64) {
            self.run.block_starts.push(entry);
        }
        if self.last_hash.replace(entry.0) != Some(entry.0) {
            self.run.filter.add(entry.0);
            self.run.hashes += 1;
        }
        put_entry(entry, &mut self.unwritten);
        self.run.entries += 1;
        let is_full = self.run.entries.is_multiple_of(BLOCK_ENTRIES as u64);
        if is_full {
            self.end_block(BLOCK_ENTRIES);
        }
        is_full && self.unwritten.len() >= BLOCKS_AT_ONCE * BLOCK_LEN
    }

    fn end_block(&mut self, entries: usize) {
        let checksum = crc32c::crc32c(&self.unwritten[self.unwritten.len() - entries * ENTRY_LEN..]);
        self.unwritten.put_u32_le(checksum);
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        let bytes: Bytes = self.unwritten.split().freeze();
        let position = self.position;
        self.position += bytes.len() as u64;
        self.run.file.write_at(position, vec![bytes]).await
    }

    pub async fn finish(mut self, owner: u64, coverage: Coverage, merges: u64) -> io::Result<Run> {
        let rest = (self.run.entries % BLOCK_ENTRIES as u64) as usize;
        if rest > 0 {
            self.end_block(rest);
        }
        let Run { entries, hashes, block_starts, filter, .. } = &self.run;
        let (summary_at, mut summary) = (blocks_len(*entries), BytesMut::new());
        let Coverage { offsets, last_time, misplaced } = &coverage;
        let misplaced = misplaced.map_or(u64::MAX, |offset| offset.0);
        for number in [owner, offsets.start.0, offsets.end.0, last_time.0, misplaced, *entries, *hashes, merges] {
            summary.put_u64_le(number);
        }
        block_starts.iter().for_each(|entry| put_entry(*entry, &mut summary));
        filter.encode(&mut summary);
        self.unwritten.put_slice(&summary);
        self.unwritten.put_u64_le(summary_at);
        self.unwritten.put_u32_le(crc32c::crc32c(&summary));
        self.unwritten.put_slice(MARK);
        self.flush().await?;
        self.run.file.sync().await?;
        Ok(Run { coverage, merges, ..self.run })
    }
}
