//! The format of a snapshot file. `X.snap` contains the state that the header of `X.seg` leaves out.
//!
//! ```text
//! block    kind 4 x u8 | length u32 | CRC-32C of kind, length and payload u32 | payload
//!
//! "BSN1"   index u64 | term u64 | chain 32 x u8           once
//! "CHNK"   a chunk of the state machine's snapshot        any number
//! "DONE"   BLAKE3 of all chunks, the state's digest       once
//! ```
//!
//! Numbers are little-endian. A file gets its name only when it is complete and synced. It is read and sent in *ranges* of
//! whole blocks.

use super::header::first_index_of;
use super::trim::remove;
use super::SegmentsError;
use crate::disk::{BoxFuture, Disk, DiskFile, Lane, OpenMode};
use crate::journal::base::Base;
use balsa_common::ids::LogIndex;
use balsa_common::limits::{SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use bytes::{Buf, Bytes};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

type Kind = [u8; 4];
const FIRST: Kind = *b"BSN1";
const CHUNK: Kind = *b"CHNK";
const LAST: Kind = *b"DONE";
const PREFIX_LEN: usize = 12;
/// The writer syncs this often, so that the journal's syncs never wait for much.
const SYNC_BYTES: usize = 3 * SNAPSHOT_CHUNK_BYTES;
/// A range has at most this size, unless it is a single block. It fits into a response to a client.
pub(super) const RANGE_BYTES: usize = 7 * SNAPSHOT_CHUNK_BYTES / 2;

/// The snapshot file of a segment.
#[must_use]
pub fn snapshot_path(segment: &Path) -> PathBuf {
    segment.with_extension("snap")
}

/// The base index of a replica's snapshot file; `None` for other files.
pub(super) fn index_of_snapshot(path: &Path) -> Option<LogIndex> {
    let first = first_index_of(&path.with_extension("seg")).filter(|_| snapshot_path(path) == path)?;
    first.0.checked_sub(1).map(LogIndex)
}

fn identity(base: &Base) -> Bytes {
    [&base.index.0.to_le_bytes()[..], &base.term.0.to_le_bytes(), &base.chain.0].concat().into()
}

fn prefix(kind: Kind, payload: &[u8]) -> Bytes {
    let start = [kind, (payload.len() as u32).to_le_bytes()].concat();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&start), payload);
    [&start[..], &crc.to_le_bytes()].concat().into()
}

/// The length of the block that `bytes` begin with, if its prefix is there.
fn block_len(bytes: &[u8]) -> Option<usize> {
    Some(PREFIX_LEN + bytes.get(4..PREFIX_LEN)?.get_u32_le() as usize)
}

/// Removes the first block from `bytes`.
fn take_block(bytes: &mut Bytes) -> Result<(Kind, Bytes), &'static str> {
    let len = block_len(bytes).filter(|len| *len <= bytes.len()).ok_or("the snapshot is incomplete")?;
    let block = bytes.split_to(len);
    let (kind, payload) = ([block[0], block[1], block[2], block[3]], block.slice(PREFIX_LEN..));
    match prefix(kind, &payload) == block[..PREFIX_LEN] {
        true => Ok((kind, payload)),
        false => Err("a block's checksum does not match"),
    }
}

/// Turns the `bytes` at `position` into a range: cuts off an incomplete last block, or reads all of the only one.
async fn whole_blocks(file: &dyn DiskFile, position: u64, bytes: Bytes) -> io::Result<Bytes> {
    let mut end = 0;
    while let Some(len) = block_len(&bytes[end..]).filter(|len| end + len <= bytes.len()) {
        if bytes[end..].starts_with(&LAST) {
            return Ok(bytes.slice(..end + len));
        }
        end += len;
    }
    match block_len(&bytes) {
        Some(len) if end == 0 && len <= SNAPSHOT_BYTES_MAX => file.read_at(position, len).await,
        _ => Ok(bytes.slice(..end)),
    }
}

/// Reads at least one block from `position`, and verifies the checksums. Also returns whether the snapshot ends there.
pub(super) async fn read_range(
    disk: &dyn Disk,
    path: &Path,
    position: u64,
    bytes_max: usize,
) -> Result<(Bytes, bool), SegmentsError> {
    let failed = |error| SegmentsError::read(path, error);
    let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(failed)?;
    let bytes = file.read_at(position, bytes_max.max(PREFIX_LEN)).await.map_err(failed)?;
    let range = whole_blocks(&*file, position, bytes).await.map_err(failed)?;
    let mut rest = range.clone();
    loop {
        let at = position + (range.len() - rest.len()) as u64;
        let (kind, _) = take_block(&mut rest).map_err(|what| SegmentsError::corrupt(path, at, what))?;
        if rest.is_empty() {
            return Ok((range, kind == LAST));
        }
    }
}

/// Verifies the consecutive ranges of a snapshot file. Pure.
pub struct SnapshotCheck {
    identity: Bytes,
    hasher: Box<blake3::Hasher>,
    position: u64,
    is_complete: bool,
}

impl SnapshotCheck {
    /// Expects the state of `base`.
    #[must_use]
    pub fn new(base: &Base) -> SnapshotCheck {
        SnapshotCheck { identity: identity(base), hasher: Box::default(), position: 0, is_complete: false }
    }

    /// Where the next range begins.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Whether all chunks have arrived and match the digest.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether a range is the last one of its file.
    #[must_use]
    pub fn is_last(mut range: &[u8]) -> bool {
        while let Some(len) = block_len(range).filter(|len| *len < range.len()) {
            range = &range[len..];
        }
        range.starts_with(&LAST)
    }

    /// Returns the chunks in the next range.
    ///
    /// # Errors
    /// What is wrong at [`SnapshotCheck::position`].
    pub fn feed(&mut self, mut range: Bytes) -> Result<Vec<Bytes>, &'static str> {
        let mut chunks = Vec::new();
        loop {
            let (kind, payload) = take_block(&mut range)?;
            match (kind, self.position) {
                _ if self.is_complete => return Err("data follows the end of the snapshot"),
                (FIRST, 0) if payload == self.identity => {}
                (FIRST, 0) => return Err("the snapshot belongs to another log or entry"),
                (CHUNK, 1..) => {
                    self.hasher.update(&payload);
                    chunks.push(payload.clone());
                }
                (LAST, 1..) if self.hasher.finalize() == payload[..] => self.is_complete = true,
                (LAST, 1..) => return Err("the snapshot's digest does not match"),
                _ => return Err("a block is of an unknown kind or out of order"),
            }
            self.position += (PREFIX_LEN + payload.len()) as u64;
            if range.is_empty() {
                return Ok(chunks);
            }
        }
    }
}

/// Reads and verifies a snapshot file.
pub struct SnapshotReader<'a> {
    disk: &'a dyn Disk,
    path: &'a Path,
    check: SnapshotCheck,
    ahead: Option<ReadAhead>,
}

/// The open file, and the read of its next range, which runs while the caller works.
type ReadAhead = (Arc<dyn DiskFile>, BoxFuture<io::Result<Bytes>>);

impl<'a> SnapshotReader<'a> {
    /// Expects the state of `base` in the file at `path`.
    #[must_use]
    pub fn new(disk: &'a dyn Disk, path: &'a Path, base: &Base) -> SnapshotReader<'a> {
        SnapshotReader { disk, path, check: SnapshotCheck::new(base), ahead: None }
    }

    /// Bytes read so far.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.check.position
    }

    /// The next chunks; `None` once all have matched the digest.
    ///
    /// # Errors
    /// `Removed` if there is no such file; `Corrupt`, `ReadFailed`.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, SegmentsError> {
        if self.check.is_complete {
            return Ok(None);
        }
        let range = self.read().await.map_err(|error| SegmentsError::read(self.path, error))?;
        self.check.feed(range).map(Some).map_err(|what| SegmentsError::corrupt(self.path, self.position(), what))
    }

    async fn read(&mut self) -> io::Result<Bytes> {
        let position = self.position();
        let (file, reading) = match self.ahead.take() {
            Some(ahead) => ahead,
            None => {
                let file = self.disk.open(self.path, OpenMode::ReadOnly, Lane::Bulk).await?;
                (file.clone(), file.read_at(position, RANGE_BYTES))
            }
        };
        let range = whole_blocks(&*file, position, reading.await?).await?;
        if !SnapshotCheck::is_last(&range) {
            self.ahead = Some((file.clone(), file.read_at(position + range.len() as u64, RANGE_BYTES)));
        }
        Ok(range)
    }
}

/// The bytes of the snapshot file for `base`, in parts.
///
/// # Panics
/// If a chunk is too large to be read back.
pub fn encode_snapshot<'a>(
    base: &Base,
    mut chunks: impl Iterator<Item = Bytes> + Send + 'a,
) -> Box<dyn Iterator<Item = Vec<Bytes>> + Send + 'a> {
    let mut hasher = Some(blake3::Hasher::new());
    let rest = std::iter::from_fn(move || {
        let Some(chunk) = chunks.next() else {
            return Some((LAST, Bytes::copy_from_slice(hasher.take()?.finalize().as_bytes())));
        };
        assert!(PREFIX_LEN + chunk.len() <= SNAPSHOT_BYTES_MAX, "a chunk has {} bytes", chunk.len());
        hasher.as_mut()?.update(&chunk);
        Some((CHUNK, chunk))
    });
    let blocks = std::iter::once((FIRST, identity(base))).chain(rest);
    Box::new(blocks.map(|(kind, payload)| vec![prefix(kind, &payload), payload]))
}

/// Writes a snapshot file under a temporary name. All its errors are those of the disk.
pub struct SnapshotWriter {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    written: u64,
    pending: Vec<Bytes>,
    /// The last write, which runs while the caller prepares the next.
    writing: Option<BoxFuture<io::Result<()>>>,
}

#[allow(clippy::missing_errors_doc)]
impl SnapshotWriter {
    /// Replaces any file at `temporary`.
    pub async fn create(disk: &dyn Disk, temporary: &Path) -> Result<SnapshotWriter, SegmentsError> {
        remove(disk, temporary).await?;
        let file = disk.open(temporary, OpenMode::CreateNew, Lane::Bulk).await;
        let file = file.map_err(|error| SegmentsError::write(temporary, error))?;
        Ok(SnapshotWriter { file, path: temporary.to_owned(), written: 0, pending: Vec::new(), writing: None })
    }

    /// Appends parts from [`encode_snapshot`], or a range of another snapshot file.
    pub async fn add(&mut self, parts: Vec<Bytes>) -> Result<(), SegmentsError> {
        self.pending.extend(parts);
        if self.pending_bytes() >= SYNC_BYTES {
            self.begin_write().await?;
        }
        Ok(())
    }

    /// Makes the file durable under `path`, in the same directory. Returns its size.
    pub async fn finish_as(mut self, disk: &dyn Disk, path: &Path) -> Result<u64, SegmentsError> {
        self.begin_write().await?;
        self.finish_write().await?;
        disk.rename(&self.path, path).await.map_err(|error| SegmentsError::write(path, error))?;
        let dir = path.parent().unwrap_or(Path::new("."));
        disk.sync_dir(dir).await.map_err(|error| SegmentsError::sync(dir, error))?;
        Ok(self.written)
    }

    fn pending_bytes(&self) -> usize {
        self.pending.iter().map(Bytes::len).sum()
    }

    async fn begin_write(&mut self) -> Result<(), SegmentsError> {
        self.finish_write().await?;
        let position = self.written;
        self.written += self.pending_bytes() as u64;
        let parts = std::mem::take(&mut self.pending);
        self.writing = (!parts.is_empty()).then(|| self.file.write_and_sync(position, parts));
        Ok(())
    }

    /// After a failure the file is never used, so it does not matter whether the write or the sync failed.
    async fn finish_write(&mut self) -> Result<(), SegmentsError> {
        let Some(writing) = self.writing.take() else { return Ok(()) };
        writing.await.map_err(|error| SegmentsError::write(&self.path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;
    use balsa_common::ids::{Digest, Term};
    use futures::FutureExt;

    fn base() -> Base {
        Base { index: LogIndex(7), term: Term(2), chain: Digest([9; 32]), ..Base::default() }
    }

    /// The blocks of a file with the chunks "ab" and "c", as the format describes them.
    fn blocks() -> [Vec<u8>; 4] {
        let block = |kind: &[u8], payload: &[u8]| {
            let len = (payload.len() as u32).to_le_bytes();
            [kind, &len, &crc32c::crc32c(&[kind, &len, payload].concat()).to_le_bytes(), payload].concat()
        };
        let first = [&[7, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0][..], &[9; 32]].concat();
        [
            block(b"BSN1", &first),
            block(b"CHNK", b"ab"),
            block(b"CHNK", b"c"),
            block(b"DONE", blake3::hash(b"abc").as_bytes()),
        ]
    }

    fn is_accepted(base: &Base, file: Vec<u8>) -> bool {
        let mut check = SnapshotCheck::new(base);
        check.feed(file.into()).is_ok() && check.is_complete()
    }

    #[test]
    fn the_writer_follows_the_format() {
        let (disk, path) = (SimDisk::new(), Path::new("/log/8.snap"));
        let writing = async {
            disk.create_dir_all(Path::new("/log")).await.unwrap();
            let mut writer = SnapshotWriter::create(&disk, Path::new("/log/8.part")).await?;
            for parts in encode_snapshot(&base(), ["ab".into(), "c".into()].into_iter()) {
                writer.add(parts).await?;
            }
            writer.finish_as(&disk, path).await
        };
        assert_eq!(writing.now_or_never().unwrap().unwrap(), blocks().concat().len() as u64);
        assert_eq!(disk.content(path).unwrap(), blocks().concat());
    }

    #[test]
    fn only_the_whole_file_of_the_right_entry_is_accepted() {
        let whole = blocks().concat();
        assert!(is_accepted(&base(), whole.clone()));
        assert!(!is_accepted(&Base { chain: Digest([8; 32]), ..base() }, whole.clone()));
        assert!((0..whole.len()).all(|len| !is_accepted(&base(), whole[..len].to_vec())));
        for order in [&[0, 2, 1, 3][..], &[0, 1, 3], &[1, 2, 3], &[0, 0, 1, 2, 3], &[0, 1, 2, 3, 2]] {
            assert!(!is_accepted(&base(), order.iter().flat_map(|at| blocks()[*at].clone()).collect()), "{order:?}");
        }
    }
}
