//! Batches from which compaction has removed records.
//!
//! The remaining records keep their offsets, timestamps, keys, values and headers byte for byte. A batch always begins and
//! ends with a record, because some Kafka clients stall at an empty one. It has no producer id: its sequence numbers would
//! have gaps.

use super::header::{BatchHeader, CRC_AT, CRC_COUNTS_FROM, HEADER_LEN, LENGTH_COUNTS_FROM, MAGIC};
use super::packed::{log_timed, unpacked, PackedError, CODECS, HAS_LOG_TIME};
use super::records::read_record;
use super::transactional::TRANSACTIONAL;
use super::validate::BatchError;
use super::varint;
use balsa_common::ids::Offset;
use balsa_common::limits::{BATCH_BYTES_DEFAULT, UNPACKED_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};
use std::io::Write;
use std::ops::Range;

/// The length, attributes, timestamp delta and offset delta of a record.
const RECORD_PREFIX_LEN_MAX: usize = 5 + 1 + 10 + 5;

/// A decompressed batch.
pub struct OpenBatch {
    pub(super) header: BatchHeader,
    plain: Bytes,
}

/// A record of an [`OpenBatch`].
#[doc(hidden)]
pub struct StoredRecord<'a> {
    pub offset: Offset,
    pub key: Option<&'a [u8]>,
    /// It has a key and no value.
    pub is_tombstone: bool,
    pub(super) timestamp_delta: i64,
    /// The encoded key, value and headers.
    body: &'a [u8],
}

#[doc(hidden)]
impl OpenBatch {
    pub fn of(batch: &Bytes) -> Result<OpenBatch, PackedError> {
        let header = BatchHeader::decode(batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
        let plain = if header.attributes & CODECS == 0 {
            batch.clone()
        } else {
            unpacked(&header, batch, UNPACKED_BYTES_MAX)?.into()
        };
        Ok(OpenBatch { header, plain })
    }

    /// All records, or an error. Unlike [`records`](super::records), it never stops early.
    pub fn records(&self) -> Result<Vec<StoredRecord<'_>>, PackedError> {
        let mut at = HEADER_LEN;
        (0..self.header.summary().count).map(|number| self.read(&mut at, number)).collect()
    }

    /// The record at an offset, unless compaction has removed it.
    pub fn record_at(&self, offset: Offset) -> Result<Option<StoredRecord<'_>>, PackedError> {
        let (mut at, summary) = (HEADER_LEN, self.header.summary());
        let Some(delta) = offset.0.checked_sub(summary.base_offset.0) else { return Ok(None) };
        // So many records are before it even if all gaps are, and only their lengths are read.
        let gaps = (i64::from(self.header.last_offset_delta) + 1 - i64::from(summary.count)).max(0) as u64;
        let skipped = delta.saturating_sub(gaps).min(summary.count.into()) as u32;
        for number in 0..skipped {
            let len = varint::read_i32(&self.plain, &mut at).and_then(|len| usize::try_from(len).ok());
            at += len.ok_or(BatchError::RecordBroken { number, what: "length" })?;
        }
        for number in skipped..summary.count {
            let record = self.read(&mut at, number)?;
            if record.offset >= offset {
                return Ok((record.offset == offset).then_some(record));
            }
        }
        Ok(None)
    }

    #[inline]
    fn read(&self, at: &mut usize, number: u32) -> Result<StoredRecord<'_>, PackedError> {
        let span = read_record(&self.plain, at, number)?;
        Ok(StoredRecord {
            offset: self.header.summary().base_offset.plus(span.offset_delta.max(0) as u64),
            is_tombstone: span.key.is_some() && span.value.is_none(),
            key: span.key.map(|key| &self.plain[key]),
            timestamp_delta: span.timestamp_delta,
            body: &self.plain[span.body_at..*at],
        })
    }

    /// The producer's timestamp of one of its records, if it has one.
    pub fn create_time(&self, record: &StoredRecord<'_>) -> Option<u64> {
        u64::try_from(self.header.base_timestamp.checked_add(record.timestamp_delta)?).ok()
    }

    /// Batches with only these records, compressed like the original if that makes them smaller.
    pub fn with_only(&self, records: &[StoredRecord<'_>]) -> Vec<Bytes> {
        let codec = self.header.attributes & CODECS;
        self.encode(records, |_, _| true).into_iter().map(|plain| compressed(&plain, codec).unwrap_or(plain)).collect()
    }

    /// Uncompressed batches with only these records, for a reader. They keep the timestamp type.
    pub fn excerpt(&self, records: &[StoredRecord<'_>]) -> Vec<Bytes> {
        let mut batches = self.encode(records, |one, next| one.offset.next() == next.offset);
        if self.header.attributes & HAS_LOG_TIME != 0 {
            batches.iter_mut().for_each(|batch| *batch = log_timed(batch, self.header.summary().max_timestamp));
        }
        batches
    }

    /// All records in uncompressed batches without gaps.
    pub(super) fn dense_runs(&self) -> Result<Vec<Bytes>, PackedError> {
        Ok(self.encode(&self.records()?, |one, next| one.offset.next() == next.offset))
    }

    /// Encodes runs of records as uncompressed batches. They share one buffer, because a run may be a single record.
    fn encode(
        &self,
        records: &[StoredRecord<'_>],
        same_run: fn(&StoredRecord<'_>, &StoredRecord<'_>) -> bool,
    ) -> Vec<Bytes> {
        let runs = records.chunk_by(same_run).count();
        let bytes: usize = records.iter().map(|record| RECORD_PREFIX_LEN_MAX + record.body.len()).sum();
        let (mut batches, mut buffer) = (Vec::with_capacity(runs), BytesMut::with_capacity(runs * HEADER_LEN + bytes));
        let mut header_bytes = BytesMut::new();
        for mut run in records.chunk_by(same_run) {
            while let Some(base) = run.first().map(|first| first.offset) {
                buffer.put_bytes(0, HEADER_LEN);
                let (taken, rest) = run.split_at(run.iter().take_while(|it| it.put(base, &mut buffer)).count());
                let newest = taken.iter().map(|record| record.timestamp_delta).max().unwrap_or_default();
                let header = BatchHeader {
                    batch_length: (buffer.len() - LENGTH_COUNTS_FROM) as i32,
                    leader_epoch: self.header.leader_epoch,
                    base_timestamp: self.header.base_timestamp,
                    max_timestamp: self.header.base_timestamp.saturating_add(newest),
                    records_count: taken.len() as i32,
                    ..header_of(base..taken[taken.len() - 1].offset.next())
                };
                header_bytes.clear();
                header.with_append_time(self.header.append_time()).encode(&mut header_bytes);
                buffer[..HEADER_LEN].copy_from_slice(&header_bytes);
                batches.push(with_checksum(buffer.split()));
                run = rest;
            }
        }
        batches
    }
}

impl StoredRecord<'_> {
    /// The size of its key, value and headers.
    pub fn bytes(&self) -> usize {
        self.body.len()
    }

    /// Appends the record, unless the batch is full.
    fn put(&self, base: Offset, into: &mut BytesMut) -> bool {
        let delta = (self.offset.0 - base.0) as i64;
        let len = 1 + varint::len(self.timestamp_delta) + varint::len(delta) + self.body.len();
        if into.len() > HEADER_LEN && into.len() + varint::len(len as i64) + len > BATCH_BYTES_DEFAULT {
            return false;
        }
        varint::write(len as i64, into);
        into.put_u8(0);
        varint::write(self.timestamp_delta, into);
        varint::write(delta, into);
        into.put_slice(self.body);
        true
    }
}

/// The offsets from a stamped batch's first record through its last.
pub fn offsets_of(batch: &[u8]) -> Option<Range<Offset>> {
    let header = BatchHeader::decode(batch)?;
    let first = Offset(header.base_offset.try_into().ok()?);
    Some(first..first.plus(header.last_offset_delta.try_into().ok()?).next())
}

/// Whether compaction has removed records from the middle of a batch.
pub fn has_gaps(batch: &[u8]) -> bool {
    BatchHeader::decode(batch).is_some_and(|header| header.records_count <= header.last_offset_delta)
}

/// A committed transactional batch as a plain one. Its records stay compressed as they are.
pub fn without_transaction(batch: &[u8]) -> Option<Bytes> {
    let header = BatchHeader::decode(batch)?;
    let attributes = header.attributes & !TRANSACTIONAL;
    let plain = BatchHeader { attributes, producer_id: -1, producer_epoch: -1, base_sequence: -1, ..header };
    Some(sealed(plain, &batch[HEADER_LEN..]))
}

/// A batch without records, which moves a Kafka consumer past these offsets, or as many as a batch can span.
pub fn empty_batch(offsets: Range<Offset>) -> Bytes {
    sealed(header_of(offsets), &[])
}

pub(super) fn header_of(offsets: Range<Offset>) -> BatchHeader {
    BatchHeader {
        base_offset: offsets.start.0 as i64,
        batch_length: 0,
        leader_epoch: -1,
        magic: MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: (offsets.end.0 - offsets.start.0).min(i32::MAX as u64) as i32 - 1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records_count: 0,
    }
}

/// Completes a batch with its length and checksum.
pub(super) fn sealed(header: BatchHeader, body: &[u8]) -> Bytes {
    let mut batch = BytesMut::with_capacity(HEADER_LEN + body.len());
    BatchHeader { batch_length: (HEADER_LEN - LENGTH_COUNTS_FROM + body.len()) as i32, ..header }.encode(&mut batch);
    batch.put_slice(body);
    with_checksum(batch)
}

fn with_checksum(mut batch: BytesMut) -> Bytes {
    let crc = crc32c::crc32c(&batch[CRC_COUNTS_FROM..]);
    batch[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_be_bytes());
    batch.freeze()
}

/// The result replaces the only copy of these records, so it is used only if it decompresses to them.
fn compressed(plain: &[u8], codec: i16) -> Option<Bytes> {
    let (header, body) = (BatchHeader::decode(plain)?, &plain[HEADER_LEN..]);
    let packed = match codec {
        1 => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(body).ok()?;
            encoder.finish().ok()?
        }
        2 => snap::raw::Encoder::new().compress_vec(body).ok()?,
        3 => {
            let frame = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, Vec::new());
            encoder.write_all(body).ok()?;
            encoder.finish().ok()?
        }
        4 => ruzstd::encoding::compress_to_vec(body, ruzstd::encoding::CompressionLevel::Fastest),
        _ => return None,
    };
    let header = BatchHeader { attributes: codec, ..header };
    let batch = (packed.len() < body.len()).then(|| sealed(header, &packed))?;
    (unpacked(&header, &batch, UNPACKED_BYTES_MAX).ok()?[HEADER_LEN..] == *body).then_some(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{self as batch, BatchBuilder, RecordRef};
    use balsa_common::ids::{Term, TimestampMs};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    fn random_batch(rng: &mut StdRng) -> Bytes {
        let mut builder = BatchBuilder::new();
        for number in 0..rng.gen_range(1..200) {
            let letters = rng.gen_range(0..=255);
            let value = Vec::from_iter((0..rng.gen_range(0..300)).map(|_| rng.gen_range(0..=letters)));
            let (key, headers) = ([number], [("a rather long name of a header", Some(&b"and its value"[..]))]);
            let (key, value) = (rng.gen_bool(0.9).then_some(&key[..]), rng.gen_bool(0.8).then_some(&value[..]));
            let timestamp = TimestampMs(rng.gen_range(0..1 << 40));
            builder.push(RecordRef { key, value, headers: &headers, timestamp }).unwrap();
        }
        let mut batch = BytesMut::from(builder.build());
        batch::stamp(&mut batch, Offset(rng.gen_range(0..1 << 50)), Term(7));
        batch.freeze()
    }

    #[test]
    fn a_record_is_found_by_its_offset_among_any_gaps() {
        for seed in 0..100 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let (original, share) = (random_batch(rng), rng.gen_range(0.5..1.2_f64).min(1.0));
            let open = OpenBatch::of(&original).unwrap();
            let kept = Vec::from_iter(open.records().unwrap().into_iter().filter(|_| rng.gen_bool(share)));
            let Some(thinned) = open.with_only(&kept).pop() else { continue };
            let (thinned, offsets) = (OpenBatch::of(&thinned).unwrap(), offsets_of(&original).unwrap());
            for offset in (offsets.start.0 - 1..=offsets.end.0).map(Offset) {
                let expected = kept.iter().find(|record| record.offset == offset).map(|record| record.body);
                assert_eq!(thinned.record_at(offset).unwrap().map(|record| record.body), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn surviving_records_are_unchanged_with_each_codec() {
        let mut codecs_used = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let (original, share) = (random_batch(rng), rng.gen());
            let expected = Vec::from_iter(batch::records(&original).filter(|_| rng.gen_bool(share)));
            let mut open = OpenBatch::of(&original).unwrap();
            open.header.attributes = seed as i16 % 5;
            let mut records = open.records().unwrap();
            records.retain(|record| expected.iter().any(|kept| kept.offset == record.offset));
            let Some(thinned) = open.with_only(&records).pop() else {
                assert_eq!(expected, [], "seed {seed}");
                continue;
            };
            let header = BatchHeader::decode(&thinned).unwrap();
            codecs_used.insert(header.attributes);
            assert_eq!(header.leader_epoch, 7);
            assert_eq!(Some(header.summary().max_timestamp), expected.iter().map(|record| record.timestamp).max());
            assert_eq!(offsets_of(&thinned), Some(expected[0].offset..expected.last().unwrap().offset.next()));
            let runs = batch::unpack(&thinned).unwrap();
            assert!(runs.iter().all(|run| batch::validate_stamped(run, BATCH_BYTES_DEFAULT).is_ok()), "seed {seed}");
            assert_eq!(Vec::from_iter(runs.iter().flat_map(batch::records)), expected, "seed {seed}");
        }
        assert_eq!(codecs_used.len(), 5);
    }

    #[test]
    fn a_transactional_batch_becomes_plain_without_being_compressed_again() {
        let plain = random_batch(&mut StdRng::seed_from_u64(2));
        for codec in 1..=4 {
            let packed = compressed(&plain, codec).unwrap();
            let transactional = batch::in_transaction(&packed, (balsa_common::ids::ProducerId(5), 1), 3);
            assert_eq!(without_transaction(&transactional), Some(packed));
        }
    }

    #[test]
    fn survivors_that_exceed_a_batch_are_split() {
        let body = vec![0; BATCH_BYTES_DEFAULT / 3];
        let record = |offset| StoredRecord {
            offset: Offset(offset),
            key: None,
            is_tombstone: false,
            timestamp_delta: 0,
            body: &body,
        };
        let open = OpenBatch::of(&empty_batch(Offset(0)..Offset(9))).unwrap();
        let batches = open.with_only(&[1, 3, 8].map(record));
        let offsets = Vec::from_iter(batches.iter().filter_map(|batch| offsets_of(batch)));
        assert_eq!(offsets, [Offset(1)..Offset(4), Offset(8)..Offset(9)]);
    }

    #[test]
    fn a_truncated_batch_is_an_error_and_no_gap() {
        let batch = random_batch(&mut StdRng::seed_from_u64(1));
        assert!(OpenBatch::of(&batch.slice(..batch.len() - 1)).unwrap().records().is_err());
    }
}
