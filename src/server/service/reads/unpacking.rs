//! Turns stored batches into the uncompressed ones that `balsa.v1` readers get. Pure.

use balsa_batch::{self as batch, BatchError, PackedError};
use balsa_common::ids::Offset;
use balsa_common::limits::{BATCH_BYTES_MAX, REQUEST_BYTES_MAX, SMALL_BYTES_MAX, UNPACKED_BYTES_MAX};
use balsa_storage::segments::ReadBatch;

/// The largest batch in a response that gRPC's default limit lets through.
const DEFAULT_READER_BYTES_MAX: usize = REQUEST_BYTES_MAX - (4 << 10);

/// What one response should contain. The rest of a batch is decompressed again for the next one.
#[derive(Clone, Copy)]
pub(super) struct Unpacking {
    pub from: Offset,
    pub bytes_max: usize,
    pub splits_at_gaps: bool,
    /// The reader prefers a large response to having the same batch decompressed dozens of times.
    pub fills_large: bool,
}

impl Unpacking {
    /// Decompresses the batches and splits them at gaps. `None` if the first needs [`Unpacking::large`].
    pub fn quick(self, batches: Vec<ReadBatch>) -> Option<Vec<ReadBatch>> {
        // An earlier answer may have ended inside a sparse batch.
        let must_split =
            |read: &ReadBatch| (self.splits_at_gaps || read.base_offset < self.from) && batch::has_gaps(&read.batch);
        if !batches.iter().any(|read| batch::is_packed(&read.batch) || must_split(read)) {
            return Some(batches);
        }
        let plain = batches.iter().map_while(|read| unpacked(read, SMALL_BYTES_MAX).ok()).flatten();
        Some(self.wanted(plain, self.bytes_max)).filter(|plain| !plain.is_empty())
    }

    /// The same for one batch of any size, which may take a tenth of a second and more.
    pub fn large(self, read: &ReadBatch) -> Vec<ReadBatch> {
        let plain = unpacked(read, UNPACKED_BYTES_MAX).expect("it was unpacked before it was stored");
        self.wanted(plain.into_iter(), if self.fills_large { BATCH_BYTES_MAX } else { self.bytes_max })
    }

    fn wanted(self, batches: impl Iterator<Item = ReadBatch>, bytes_max: usize) -> Vec<ReadBatch> {
        let (mut wanted, mut bytes) = (Vec::new(), 0);
        for read in batches.filter(|read| read.end() > self.from) {
            bytes += read.batch.len();
            if !wanted.is_empty() && bytes > bytes_max {
                break;
            }
            wanted.push(read);
        }
        wanted
    }
}

fn unpacked(read: &ReadBatch, bytes_max: usize) -> Result<Vec<ReadBatch>, PackedError> {
    Ok(batch::unpack_within(&read.batch, bytes_max)?.into_iter().map(|batch| read.with_batch(batch)).collect())
}

/// Why a reader without `accepts_large_batches` cannot take an uncompressed batch.
pub(super) fn beyond_older_readers(batch: &[u8]) -> Option<BatchError> {
    let len = batch.len();
    (len > DEFAULT_READER_BYTES_MAX).then_some(BatchError::TooLong { len, max: DEFAULT_READER_BYTES_MAX })
}
