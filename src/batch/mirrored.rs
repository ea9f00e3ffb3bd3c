//! Batches that a mirror copies from another log, at the offsets that they have there.

use super::header::{BatchHeader, CRC_COUNTS_FROM, HEADER_LEN};
use super::packed::{PackedError, CODECS, HAS_LOG_TIME};
use super::sparse::{has_gaps, sealed, OpenBatch};
use super::validate::BatchError;
use balsa_common::ids::Offset;
use balsa_common::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use bytes::Bytes;

/// Checks the checksum of a batch from another server.
pub fn checked_header(batch: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::decode(batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
    let (said, actual) = (header.crc, crc32c::crc32c(&batch[CRC_COUNTS_FROM..]));
    (said == actual).then_some(header).ok_or(BatchError::ChecksumWrong { said, actual })
}

/// The records from offset `from` on, in batches that a partition can store. `header` is from [`checked_header`].
///
/// They have no producer id, which could collide with one of this cluster. The body is encoded again only if it must change.
pub fn for_mirror(header: BatchHeader, batch: &Bytes, from: Offset) -> Result<Vec<Bytes>, PackedError> {
    let summary = header.summary();
    let has_log_time = header.attributes & HAS_LOG_TIME != 0;
    let fits = batch.len() <= BATCH_BYTES_MAX && summary.count as usize <= BATCH_RECORDS_MAX;
    if summary.count == 0 {
        return Ok(Vec::new());
    }
    if fits && summary.base_offset >= from && !has_log_time && !has_gaps(batch) {
        let attributes = header.attributes & CODECS;
        let plain = BatchHeader { attributes, producer_id: -1, producer_epoch: -1, base_sequence: -1, ..header };
        return Ok(vec![if plain == header { batch.clone() } else { sealed(plain, &batch[HEADER_LEN..]) }]);
    }
    let mut open = OpenBatch::of(batch)?;
    if has_log_time {
        open.header.base_timestamp = header.max_timestamp;
    }
    let mut records = open.records()?;
    if !records.is_sorted_by(|one, next| one.offset < next.offset) {
        return Err(PackedError::Broken("its offsets do not ascend".into()));
    }
    records.retain(|record| record.offset >= from);
    if has_log_time {
        records.iter_mut().for_each(|record| record.timestamp_delta = 0);
    }
    Ok(records.chunks(BATCH_RECORDS_MAX).flat_map(|records| open.with_only(records)).collect())
}

/// If a batch has timestamps before 1970, which no partition stores: the first such record's offset, and batches in which those
/// records have no timestamp. One of these begins at that offset.
#[must_use]
pub fn without_old_timestamps(batch: &Bytes) -> Option<(Offset, Vec<Bytes>)> {
    let mut open = OpenBatch::of(batch).ok()?;
    let base = std::mem::take(&mut open.header.base_timestamp);
    let mut records = open.records().ok()?;
    let first = records.iter().position(|it| base.saturating_add(it.timestamp_delta) < -1)?;
    records.iter_mut().for_each(|it| it.timestamp_delta = base.saturating_add(it.timestamp_delta).max(-1));
    Some((records[first].offset, [open.with_only(&records[..first]), open.with_only(&records[first..])].concat()))
}
