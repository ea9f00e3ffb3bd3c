//! Batches that an import copies from another log, at the offsets that they have there.
//!
//! A copied batch has no producer id, so clients ignore its producer epoch and base sequence. Those hold the *append time*
//! that it had in the source, which thereby stays with it through compaction, archives and backups.

use super::header::{BatchHeader, CRC_COUNTS_FROM, HEADER_LEN};
use super::packed::{PackedError, CODECS, HAS_LOG_TIME};
use super::sparse::{has_gaps, header_of, sealed, OpenBatch};
use super::validate::BatchError;
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use bytes::Bytes;

/// The base sequence takes the low bits of an append time, and stays positive.
const SEQUENCE_BITS: u32 = 31;
/// The producer id of a [`note`]. No stored batch has it.
const NOTE_ID: i64 = -2;

impl BatchHeader {
    pub(super) fn append_time(&self) -> Option<TimestampMs> {
        let (high, low) = (u64::try_from(self.producer_epoch).ok()?, u64::try_from(self.base_sequence).ok()?);
        (self.producer_id == -1).then_some(TimestampMs(high << SEQUENCE_BITS | low))
    }

    /// It also removes the producer.
    pub(super) fn with_append_time(self, time: Option<TimestampMs>) -> BatchHeader {
        let split = |time: TimestampMs| {
            Some((i16::try_from(time.0 >> SEQUENCE_BITS).ok()?, (time.0 % (1 << SEQUENCE_BITS)) as i32))
        };
        let (producer_epoch, base_sequence) = time.and_then(split).unwrap_or((-1, -1));
        BatchHeader { producer_id: -1, producer_epoch, base_sequence, ..self }
    }
}

/// When the source took a copied batch. For any other batch the result means nothing: its producer chose those fields.
#[must_use]
pub fn append_time(batch: &[u8]) -> Option<TimestampMs> {
    BatchHeader::decode(batch)?.append_time()
}

/// The batch as a copy with this append time.
#[must_use]
pub fn with_append_time(batch: &Bytes, time: Option<TimestampMs>) -> Bytes {
    let dated = |header: BatchHeader| sealed(header.with_append_time(time), &batch[HEADER_LEN..]);
    BatchHeader::decode(batch).map_or_else(|| batch.clone(), dated)
}

/// A batch without records. In a fetch response, it tells a mirror the append time of the batches that follow it, and the
/// encoded guards of the next one.
#[must_use]
pub fn note(time: TimestampMs, guards: &[u8]) -> Bytes {
    let header = BatchHeader { producer_id: NOTE_ID, max_timestamp: time.0 as i64, ..header_of(Offset(0)..Offset(1)) };
    sealed(header, guards)
}

/// `None` unless it is a [`note`].
#[must_use]
pub fn noted(header: &BatchHeader, batch: &Bytes) -> Option<(TimestampMs, Bytes)> {
    let is_note = header.producer_id == NOTE_ID && header.records_count == 0;
    is_note.then(|| (header.summary().max_timestamp, batch.slice(HEADER_LEN..)))
}

/// Checks the checksum of a batch from another server.
pub fn checked_header(batch: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::decode(batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
    let (said, actual) = (header.crc, crc32c::crc32c(&batch[CRC_COUNTS_FROM..]));
    (said == actual).then_some(header).ok_or(BatchError::ChecksumWrong { said, actual })
}

/// The records from offset `from` on, in batches that a partition can store. `header` is from [`checked_header`].
///
/// They have no producer id, which could collide with one of this cluster. The body is encoded again only if it must change.
pub fn for_mirror(
    header: BatchHeader,
    batch: &Bytes,
    from: Offset,
    append_time: Option<TimestampMs>,
) -> Result<Vec<Bytes>, PackedError> {
    let summary = header.summary();
    let has_log_time = header.attributes & HAS_LOG_TIME != 0;
    let fits = batch.len() <= BATCH_BYTES_MAX && summary.count as usize <= BATCH_RECORDS_MAX;
    if summary.count == 0 {
        return Ok(Vec::new());
    }
    if fits && summary.base_offset >= from && !has_log_time && !has_gaps(batch) {
        let plain = BatchHeader { attributes: header.attributes & CODECS, ..header.with_append_time(append_time) };
        return Ok(vec![sealed(plain, &batch[HEADER_LEN..])]);
    }
    let mut open = OpenBatch::of(batch)?;
    open.header = open.header.with_append_time(append_time);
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
