//! Compressed batches, as Kafka producers send them.
//!
//! Their records are stored and served unchanged, so they are checked once, on arrival: the batch is decompressed up to
//! a size limit, and every record is validated as in an uncompressed batch. Each record must fit into an uncompressed
//! batch, because readers without codec support receive the records in that form.

use super::bounds::ContentLimits;
use super::builder::{BatchBuilder, RecordRef};
use super::header::{stamp, BatchHeader, BatchSummary, CRC_AT, CRC_COUNTS_FROM, HEADER_LEN};
use super::records::{read_record, records};
use super::sparse::{has_gaps, OpenBatch};
use super::transactional::TRANSACTIONAL;
use super::validate::{check_header, check_records, BatchError};
use balsa_common::ids::{Offset, Term, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, UNPACKED_BYTES_MAX};
use bytes::{Buf, Bytes, BytesMut};
use std::io::{self, Read};

/// Attributes that name the codec.
pub(super) const CODECS: i16 = 0x07;
/// The attribute that says: the times are the log's.
pub(super) const HAS_LOG_TIME: i16 = 0x08;
const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;
/// Encoders may declare such a window however little they compress (RFC 8878, 3.1.1.1.2).
const ZSTD_USUAL_WINDOW_BYTES: usize = 8 << 20;
/// What snappy's blocks are framed with by Java's library: a mark and two versions.
const SNAPPY_FRAMED: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_FRAMES_AT: usize = 16;

/// Why a batch is refused that may be compressed. Nothing happened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // the texts say it all
pub enum PackedError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("batch is compressed with unknown codec {0}; gzip, snappy, lz4 and zstd are supported")]
    CodecUnknown(i16),
    #[error("batch cannot be decompressed: {0}")]
    Broken(String),
    #[error("batch decompresses to more than {max} bytes")]
    UnpackedTooLong { max: usize },
    #[error("record {number} of the batch is {len} bytes; at most {max} are allowed")]
    RecordTooLong { number: u32, len: usize, max: usize },
}

/// Whether a batch's records are compressed.
#[must_use]
pub fn is_packed(batch: &[u8]) -> bool {
    batch.get(ATTRIBUTES_AT + 1).is_some_and(|attributes| i16::from(*attributes) & CODECS != 0)
}

/// Checks a batch as [`validate`](super::validate) does, and takes a compressed one as well, and any names of headers.
///
/// # Errors
/// Whatever is wrong with it first. Nothing happened.
pub fn validate_packed(batch: &Bytes, bytes_max: usize) -> Result<BatchSummary, PackedError> {
    let (header, _) = check_packed(batch, bytes_max, CODECS, ContentLimits::MAX)?;
    Ok(BatchSummary { base_offset: Offset::ZERO, ..header.summary() })
}

/// Checks a batch as [`validate_packed`] does, and returns it as it is to be stored: with the highest timestamp of its
/// records in the header, which a search by time goes by. Some producers leave that to the server. It may be transactional.
pub fn admit_packed(batch: Bytes, bytes_max: usize, limits: ContentLimits) -> Result<Bytes, PackedError> {
    let (header, newest) = check_packed(&batch, bytes_max, CODECS | TRANSACTIONAL, limits)?;
    Ok(if header.max_timestamp == newest { batch } else { retimed(&batch, 0, newest) })
}

/// The same for a batch from [`for_mirror`](super::for_mirror). It may have gaps between its records, if it is small.
pub fn admit_mirrored(batch: Bytes) -> Result<Bytes, PackedError> {
    let header = BatchHeader::decode(&batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
    let newest = if has_gaps(&batch) {
        let dense = BatchHeader { last_offset_delta: header.records_count.saturating_sub(1), ..header };
        check_header(&dense, &batch, BATCH_BYTES_DEFAULT, CODECS)?;
        let plain =
            if is_packed(&batch) { unpacked(&header, &batch, BATCH_BYTES_DEFAULT)?.into() } else { batch.clone() };
        check_records(&header, &plain, true)?
    } else {
        check_packed(&batch, BATCH_BYTES_MAX, CODECS, ContentLimits::MAX)?.1
    };
    Ok(if header.max_timestamp == newest { batch } else { retimed(&batch, 0, newest) })
}

/// Returns the header, and the highest timestamp of a record.
fn check_packed(
    batch: &Bytes,
    bytes_max: usize,
    taken: i16,
    limits: ContentLimits,
) -> Result<(BatchHeader, i64), PackedError> {
    let header = BatchHeader::decode(batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
    check_header(&header, batch, bytes_max, taken)?;
    let unpacked: Bytes =
        if is_packed(batch) { unpacked(&header, batch, limits.unpacked_bytes)?.into() } else { batch.clone() };
    let newest = check_records(&header, &unpacked, true)?;
    let (mut at, max) = (HEADER_LEN, limits.record_bytes);
    if !is_packed(batch) || unpacked.len() <= max {
        return Ok((header, newest));
    }
    for number in 0..header.records_count as u32 {
        let before = at;
        read_record(&unpacked, &mut at, number)?;
        if at - before > max {
            return Err(PackedError::RecordTooLong { number, len: at - before, max });
        }
    }
    Ok((header, newest))
}

/// The records of a batch in plain ones of at most 1 MiB or one record, stamped like it. A plain one stays as it is,
/// unless compaction has left gaps in it: it is split at those.
///
/// # Errors
/// If it can't be unpacked. It could when it was stored.
pub fn unpack(batch: &Bytes) -> Result<Vec<Bytes>, PackedError> {
    unpack_within(batch, UNPACKED_BYTES_MAX)
}

/// The same, but fails as soon as it has decompressed more than `bytes_max`. Batches with gaps are always small.
pub fn unpack_within(batch: &Bytes, bytes_max: usize) -> Result<Vec<Bytes>, PackedError> {
    let header = BatchHeader::decode(batch).ok_or(BatchError::TooShort { len: batch.len(), min: HEADER_LEN })?;
    if has_gaps(batch) {
        return OpenBatch::of(batch)?.dense_runs();
    }
    if header.attributes & CODECS == 0 {
        return Ok(vec![batch.clone()]);
    }
    let unpacked: Bytes = unpacked(&header, batch, bytes_max)?.into();
    let term = Term(header.leader_epoch.max(0) as u64);
    let (mut out, mut builder, mut first) = (Vec::new(), BatchBuilder::new(), Offset(header.base_offset.max(0) as u64));
    let mut finish = |builder: BatchBuilder, first: Offset| {
        let mut plain = BytesMut::from(builder.build());
        stamp(&mut plain, first, term);
        out.push(plain.freeze());
    };
    for record in records(&unpacked) {
        let headers: Vec<_> = record.headers.collect();
        let headers: Vec<(&[u8], Option<&[u8]>)> =
            headers.iter().map(|header| (&header.key[..], header.value.as_deref())).collect();
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let plain = RecordRef { key, value, headers: &headers, timestamp: record.timestamp };
        if !builder.is_empty() && builder.bytes_with_any(&plain) > BATCH_BYTES_DEFAULT {
            finish(std::mem::take(&mut builder), first);
        }
        if builder.is_empty() {
            first = record.offset;
        }
        builder.push_any(plain)?;
    }
    if !builder.is_empty() {
        finish(builder, first);
    }
    Ok(out)
}

/// A stamped batch whose records have the log's time.
#[must_use]
pub fn log_timed(batch: &Bytes, time: TimestampMs) -> Bytes {
    retimed(batch, HAS_LOG_TIME, time.0 as i64)
}

fn retimed(batch: &Bytes, more_attributes: i16, max_timestamp: i64) -> Bytes {
    let mut timed = BytesMut::from(&batch[..]);
    if timed.len() >= HEADER_LEN {
        let attributes = (&timed[ATTRIBUTES_AT..]).get_i16() | more_attributes;
        timed[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
        timed[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&max_timestamp.to_be_bytes());
        let crc = crc32c::crc32c(&timed[CRC_COUNTS_FROM..]);
        timed[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_be_bytes());
    }
    timed.freeze()
}

/// The batch's fixed part, and behind it the records as they were before they were compressed.
pub(super) fn unpacked(header: &BatchHeader, batch: &[u8], max: usize) -> Result<Vec<u8>, PackedError> {
    let (mut out, packed) = (batch[..HEADER_LEN].to_vec(), &batch[HEADER_LEN..]);
    let broken = |error: &dyn std::fmt::Display| PackedError::Broken(error.to_string());
    match header.attributes & CODECS {
        1 => read_all(flate2::read::GzDecoder::new(packed), &mut out, max)?,
        2 => unpack_snappy(packed, &mut out, max)?,
        3 => read_all(lz4_flex::frame::FrameDecoder::new(packed), &mut out, max)?,
        4 => {
            if zstd_window(packed).is_none_or(|window| window > max.max(ZSTD_USUAL_WINDOW_BYTES) as u64) {
                return Err(PackedError::UnpackedTooLong { max });
            }
            let decoder = ruzstd::decoding::StreamingDecoder::new(packed);
            read_all(decoder.map_err(|error| broken(&error))?, &mut out, max)?;
        }
        codec => return Err(PackedError::CodecUnknown(codec)),
    }
    Ok(out)
}

fn read_all(decoder: impl Read, out: &mut Vec<u8>, max: usize) -> Result<(), PackedError> {
    let unpacked = decoder.take(max as u64 + 1).read_to_end(out);
    let unpacked = unpacked.map_err(|error: io::Error| PackedError::Broken(error.to_string()))?;
    hold(unpacked, max)
}

fn hold(unpacked: usize, max: usize) -> Result<(), PackedError> {
    match unpacked > max {
        true => Err(PackedError::UnpackedTooLong { max }),
        false => Ok(()),
    }
}

/// One block, or many with their lengths before them.
fn unpack_snappy(packed: &[u8], out: &mut Vec<u8>, max: usize) -> Result<(), PackedError> {
    let block = |packed: &[u8], out: &mut Vec<u8>| {
        let broken = |error: snap::Error| PackedError::Broken(error.to_string());
        let (before, len) = (out.len(), snap::raw::decompress_len(packed).map_err(broken)?);
        hold(before.saturating_add(len).saturating_sub(HEADER_LEN), max)?;
        out.resize(before + len, 0);
        snap::raw::Decoder::new().decompress(packed, &mut out[before..]).map(drop).map_err(broken)
    };
    if !packed.starts_with(SNAPPY_FRAMED) {
        return block(packed, out);
    }
    let mut rest = packed.get(SNAPPY_FRAMES_AT..).unwrap_or_default();
    while !rest.is_empty() {
        let len = if rest.len() < 4 { usize::MAX } else { rest.get_u32() as usize };
        let frame = rest.get(..len).ok_or_else(|| PackedError::Broken("a block is truncated".into()))?;
        block(frame, out)?;
        rest = &rest[len..];
    }
    Ok(())
}

/// The memory that a zstd frame wants for its window, before any is taken (RFC 8878, 3.1.1.1).
fn zstd_window(packed: &[u8]) -> Option<u64> {
    let descriptor = *packed.get(4)?;
    let is_single_segment = descriptor & 0x20 != 0;
    if !is_single_segment {
        let window = *packed.get(5)?;
        let base = 1_u64 << (10 + (window >> 3));
        return Some(base + base / 8 * u64::from(window & 7));
    }
    let dictionary = [0, 1, 2, 4][(descriptor & 3) as usize];
    let (len, added) = [(1, 0), (2, 256), (4, 0), (8, 0)][(descriptor >> 6) as usize];
    let size = packed.get(5 + dictionary..5 + dictionary + len)?;
    let size = size.iter().rev().fold(0_u64, |size, byte| size << 8 | u64::from(*byte));
    size.checked_add(added)
}

#[cfg(test)]
mod tests {
    use super::super::{peek, validate, validate_stamped};
    use super::*;
    use rand::{rngs::StdRng, Rng, SeedableRng};
    use std::io::Write;

    fn plain(records: usize, bytes: usize) -> Bytes {
        let (mut builder, value) = (BatchBuilder::new(), vec![b'x'; bytes]);
        for number in 0..records {
            let (key, headers) = (number.to_string(), [("h", Some(&b"v"[..]))]);
            let (key, value) = (Some(key.as_bytes()), Some(&value[..]));
            builder.push(RecordRef { key, value, headers: &headers, timestamp: TimestampMs(number as u64) }).unwrap();
        }
        builder.build()
    }

    /// The same records under a codec.
    fn packed(plain: &Bytes, codec: i16, records: Vec<u8>) -> Bytes {
        let mut header = BatchHeader::decode(plain).unwrap();
        (header.attributes, header.batch_length) = (codec, (HEADER_LEN + records.len() - 12) as i32);
        let mut batch = BytesMut::new();
        header.encode(&mut batch);
        batch.extend_from_slice(&records);
        let crc = crc32c::crc32c(&batch[CRC_COUNTS_FROM..]);
        batch[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_be_bytes());
        batch.freeze()
    }

    fn all_codecs(plain: &Bytes) -> Vec<Bytes> {
        let records = &plain[HEADER_LEN..];
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(records).unwrap();
        let snappy = snap::raw::Encoder::new().compress_vec(records).unwrap();
        let mut framed = [SNAPPY_FRAMED, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
        for chunk in records.chunks(10_000) {
            let block = snap::raw::Encoder::new().compress_vec(chunk).unwrap();
            framed.extend((block.len() as u32).to_be_bytes());
            framed.extend(block);
        }
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(records).unwrap();
        let zstd = ruzstd::encoding::compress_to_vec(records, ruzstd::encoding::CompressionLevel::Fastest);
        let packs = [(1, gzip.finish().unwrap()), (2, snappy), (2, framed), (3, lz4.finish().unwrap()), (4, zstd)];
        packs.into_iter().map(|(codec, records)| packed(plain, codec, records)).collect()
    }

    #[test]
    fn a_header_gets_the_highest_timestamp_of_its_records_and_keeps_all_else() {
        let plain = plain(3, 10);
        for right in all_codecs(&plain).into_iter().chain([plain]) {
            assert_eq!(
                admit_packed(right.clone(), 999, ContentLimits::MAX).unwrap().as_ptr(),
                right.as_ptr(),
                "it is not copied"
            );
            for said in [-1, 1, 3] {
                assert_eq!(admit_packed(retimed(&right, 0, said), 999, ContentLimits::MAX).unwrap(), right, "{said}");
            }
        }
    }

    #[test]
    fn every_codec_is_checked_and_unpacked_into_plain_batches_with_the_same_records() {
        let plain = plain(3_000, 1_000);
        assert!(plain.len() > 2 * BATCH_BYTES_DEFAULT);
        for packed in all_codecs(&plain) {
            let codec = packed[ATTRIBUTES_AT + 1];
            assert_eq!(validate_packed(&packed, BATCH_BYTES_DEFAULT).unwrap().count, 3_000, "codec {codec}");
            assert!(matches!(validate(&packed, BATCH_BYTES_DEFAULT), Err(BatchError::Compressed { .. })));
            let mut stamped = packed.to_vec();
            stamp(&mut stamped, Offset(70), Term(5));
            let (mut next, mut expected) = (70, records(&plain));
            let batches = unpack(&stamped.into()).unwrap();
            assert!(batches.len() > 2);
            for batch in batches {
                assert_eq!(validate_stamped(&batch, BATCH_BYTES_DEFAULT).unwrap().base_offset, Offset(next));
                for record in records(&batch) {
                    let expected = expected.next().expect("no more than there were");
                    assert_eq!((record.offset, record.timestamp), (Offset(next), expected.timestamp));
                    assert_eq!((record.key, record.value), (expected.key, expected.value));
                    next += 1;
                }
            }
            assert_eq!(next, 3_070, "codec {codec}");
        }
    }

    /// Kafka takes any bytes for a header's name, and gives back what it took.
    #[test]
    fn names_of_headers_are_kept_as_they_came() {
        let mut builder = BatchBuilder::new();
        let headers = [(&b"a\xffb"[..], Some(&b"v"[..]))];
        let record = RecordRef { key: None, value: None, headers: &headers, timestamp: TimestampMs(1) };
        builder.push_any(record).unwrap();
        let plain = builder.build();
        assert!(matches!(validate(&plain, BATCH_BYTES_DEFAULT), Err(BatchError::RecordBroken { .. })));
        for batch in all_codecs(&plain).into_iter().chain([plain]) {
            validate_packed(&batch, BATCH_BYTES_DEFAULT).unwrap();
            let unpacked = unpack(&batch).unwrap();
            let header = records(&unpacked[0]).next().unwrap().headers.next().unwrap();
            assert_eq!((&header.key[..], &*header.key_escaped()), (&b"a\xffb"[..], "a\\xffb"));
        }
    }

    #[test]
    fn what_unpacks_to_too_much_is_refused() {
        let limits = ContentLimits::QUICK;
        let zeros = vec![0; limits.unpacked_bytes + 1];
        let like_it = plain(1, 10);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
        gzip.write_all(&zeros).unwrap();
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(&zeros).unwrap();
        let snappy = snap::raw::Encoder::new().compress_vec(&zeros).unwrap();
        let zstd = ruzstd::encoding::compress_to_vec(&zeros[..], ruzstd::encoding::CompressionLevel::Fastest);
        let packs = [(1, gzip.finish().unwrap()), (2, snappy), (3, lz4.finish().unwrap()), (4, zstd)];
        for (codec, records) in packs {
            let bomb = packed(&like_it, codec, records);
            let refused = admit_packed(bomb, BATCH_BYTES_DEFAULT, limits).unwrap_err();
            assert_eq!(refused, PackedError::UnpackedTooLong { max: limits.unpacked_bytes }, "codec {codec}");
        }
        let large = plain(1, BATCH_BYTES_DEFAULT);
        for packed in all_codecs(&large) {
            validate_packed(&packed, BATCH_BYTES_DEFAULT).expect("the limit applies to the compressed batch");
            let limits = ContentLimits { record_bytes: limits.record_bytes, ..ContentLimits::MAX };
            let refused = admit_packed(packed, BATCH_BYTES_DEFAULT, limits).unwrap_err();
            assert!(matches!(refused, PackedError::RecordTooLong { number: 0, .. }), "{refused}");
        }
        assert_eq!(validate_packed(&packed(&like_it, 6, vec![1]), 99), Err(PackedError::CodecUnknown(6)));
    }

    #[test]
    fn damaged_batches_are_refused_or_are_others() {
        let mut rng = StdRng::seed_from_u64(3);
        let plain = plain(50, 40);
        for packed in all_codecs(&plain) {
            for _ in 0..400 {
                let mut damaged = packed.to_vec();
                for _ in 0..rng.gen_range(1..4) {
                    let at = rng.gen_range(HEADER_LEN..damaged.len());
                    damaged[at] = rng.gen();
                }
                damaged.truncate(damaged.len() - rng.gen_range(0..3));
                let length = (damaged.len() - 12) as i32;
                damaged[8..12].copy_from_slice(&length.to_be_bytes());
                let crc = crc32c::crc32c(&damaged[CRC_COUNTS_FROM..]);
                damaged[CRC_AT..CRC_COUNTS_FROM].copy_from_slice(&crc.to_be_bytes());
                let damaged = Bytes::from(damaged);
                if validate_packed(&damaged, BATCH_BYTES_DEFAULT).is_ok() {
                    assert_eq!(unpack(&damaged).unwrap().iter().map(|batch| records(batch).count()).sum::<usize>(), 50);
                }
            }
        }
    }

    #[test]
    fn a_batch_with_the_logs_time_says_so_and_is_sound() {
        let timed = log_timed(&plain(3, 10), TimestampMs(77));
        let header = BatchHeader::decode(&timed).unwrap();
        assert_eq!((header.attributes, header.max_timestamp), (HAS_LOG_TIME, 77));
        check_header(&header, &timed, BATCH_BYTES_DEFAULT, HAS_LOG_TIME).unwrap();
        assert_eq!(peek(&timed).unwrap().count, 3);
    }

    #[test]
    fn what_is_inside_and_around_compressed_records_is_checked_like_a_plain_batch() {
        let (two, three) = (plain(2, 10), plain(3, 10));
        let one = &two[HEADER_LEN..][..(two.len() - HEADER_LEN) / 2];
        let good = packed(&two, 2, snappy(&two[HEADER_LEN..]));
        for (batch, bytes_max, expected) in [
            (packed(&two, 2, snappy(&three[HEADER_LEN..])), 999, BatchError::BytesLeft { len: one.len() }),
            (packed(&two, 2, snappy(one)), 999, BatchError::RecordBroken { number: 1, what: "length" }),
            (packed(&two, 2, snappy(&one.repeat(2))), 999, BatchError::OffsetDeltaWrong { number: 1, delta: 0 }),
            (packed(&two, 0, one.repeat(2)), 999, BatchError::OffsetDeltaWrong { number: 1, delta: 0 }),
            (packed(&two, 0x12, good[HEADER_LEN..].to_vec()), 999, BatchError::Transactional),
            (packed(&two, 0x22, good[HEADER_LEN..].to_vec()), 999, BatchError::Control),
            (good.clone(), good.len() - 1, BatchError::TooLong { len: good.len(), max: good.len() - 1 }),
        ] {
            assert_eq!(validate_packed(&batch, bytes_max), Err(expected.into()));
        }
        let mut stamped = good.to_vec();
        stamp(&mut stamped, Offset(70), Term(5));
        assert_eq!(validate_packed(&stamped.into(), good.len()).unwrap().base_offset, Offset::ZERO);
        assert!(all_codecs(&two).iter().all(|batch| is_packed(batch)) && !is_packed(&log_timed(&two, TimestampMs(1))));
    }

    #[test]
    fn unpacked_records_keep_their_headers_and_their_leaders_epoch() {
        let mut plain = BytesMut::from(&plain(3, 10)[..]);
        stamp(&mut plain, Offset(70), Term(5));
        let plain = plain.freeze();
        for packed in all_codecs(&plain) {
            assert_eq!(unpack(&packed).unwrap(), [&plain[..]]);
        }
    }

    /// RFC 8878, 3.1.1.1: behind the magic, the descriptor; then the window, or a dictionary and the content's size.
    #[test]
    fn the_window_of_a_zstd_frame_is_read_from_its_header() {
        let cases: [(&[u8], Option<u64>); 7] = [
            (&[0x00, 0x00], Some(1 << 10)),
            (&[0x00, 0x6c], Some(12 << 20)),
            (&[0x20, 200], Some(200)),
            (&[0x61, 9, 1, 1], Some(256 + 257)),
            (&[0xa3, 9, 9, 9, 9, 0, 0, 0, 1], Some(1 << 24)),
            (&[0xe0, 0, 0, 0, 0, 0, 1, 0, 0], Some(1 << 40)),
            (&[0xe0, 0], None),
        ];
        for (header, window) in cases {
            assert_eq!(zstd_window(&[&[0x28, 0xb5, 0x2f, 0xfd], header].concat()), window, "{header:x?}");
        }
    }

    fn snappy(records: &[u8]) -> Vec<u8> {
        snap::raw::Encoder::new().compress_vec(records).unwrap()
    }

    /// A batch under snappy whose records take so many bytes each, their own fields included.
    fn with_records_of(lens: &[usize]) -> Bytes {
        let mut builder = BatchBuilder::new();
        for len in lens {
            builder
                .push(RecordRef {
                    value: Some(&vec![0; len - if *len > 2 << 20 { 13 } else { 11 }]),
                    ..RecordRef::default()
                })
                .unwrap();
        }
        let plain = builder.build();
        assert_eq!(plain.len(), HEADER_LEN + lens.iter().sum::<usize>());
        packed(&plain, 2, snappy(&plain[HEADER_LEN..]))
    }

    #[test]
    fn every_record_must_fit_a_plain_batch_and_these_are_filled_to_the_byte() {
        let max = (16 << 20) - 256;
        assert!(validate_packed(&with_records_of(&[9_000, max]), BATCH_BYTES_DEFAULT).is_ok());
        let refused = validate_packed(&with_records_of(&[9_000, max + 1]), BATCH_BYTES_DEFAULT);
        assert_eq!(refused, Err(PackedError::RecordTooLong { number: 1, len: max + 1, max }));

        let rest = BATCH_BYTES_DEFAULT - HEADER_LEN - 9_000;
        let lens = |rest| Vec::from_iter(unpack(&with_records_of(&[9_000, rest])).unwrap().iter().map(Bytes::len));
        assert_eq!([lens(rest), lens(rest + 1)], [vec![BATCH_BYTES_DEFAULT], vec![9_061, rest + 62]]);
    }

    #[test]
    fn each_plain_batch_begins_at_its_first_record_and_none_is_empty() {
        let mut stamped = with_records_of(&[BATCH_BYTES_DEFAULT, 9_000]).to_vec();
        stamp(&mut stamped, Offset(70), Term(5));
        let firsts = unpack(&stamped.into()).unwrap().into_iter().map(|batch| peek(&batch).unwrap().base_offset);
        assert_eq!(Vec::from_iter(firsts), [Offset(70), Offset(71)]);
        assert_eq!(unpack(&packed(&plain(1, 1), 2, snappy(&[]))), Ok(Vec::new()));
    }

    #[test]
    fn a_stream_is_read_to_the_bound_and_refused_one_byte_beyond() {
        let read = |len: u64| read_all(io::repeat(0).take(len), &mut Vec::new(), 16 << 20);
        assert_eq!([16 << 20, u64::MAX].map(read), [Ok(()), Err(PackedError::UnpackedTooLong { max: 16 << 20 })]);
    }

    #[test]
    fn the_bound_holds_to_the_byte_for_all_blocks_together_and_for_a_window() {
        let too_long = Err(PackedError::UnpackedTooLong { max: 16 << 20 });
        let len = |codec, records| {
            let batch = packed(&plain(1, 1), codec, records);
            unpacked(&BatchHeader::decode(&batch).unwrap(), &batch, 16 << 20).map(|out| out.len() - HEADER_LEN)
        };
        let framed = |block: Vec<u8>| [&(block.len() as u32).to_be_bytes()[..], &block].concat();
        let full = [SNAPPY_FRAMED, &[0; 8], &framed(snappy(&vec![0; 1 << 20])).repeat(16)].concat();
        assert_eq!(len(2, full.clone()), Ok(16 << 20));
        assert_eq!(len(2, [full, framed(snappy(&[0]))].concat()), too_long);

        // A frame that names its window, and has one raw block of one byte.
        let zstd = |window| vec![0x28, 0xb5, 0x2f, 0xfd, 0, window, 0x09, 0, 0, b'x'];
        assert_eq!([0x70, 0x71].map(|window| len(4, zstd(window))), [Ok(1), too_long]);
    }

    #[test]
    fn compressed_records_that_are_cut_off_are_broken() {
        let plain = plain(3, 10);
        for whole in all_codecs(&plain) {
            let codec = i16::from(whole[ATTRIBUTES_AT + 1]);
            let cut = whole[HEADER_LEN..whole.len() - 12].to_vec();
            let refused = validate_packed(&packed(&plain, codec, cut), 999);
            assert!(matches!(refused, Err(PackedError::Broken(_))), "codec {codec}: {refused:?}");
        }
        let with_a_stray_byte = [&all_codecs(&plain)[2][HEADER_LEN..], &[0]].concat();
        let refused = validate_packed(&packed(&plain, 2, with_a_stray_byte), 999);
        assert_eq!(refused, Err(PackedError::Broken("a block is truncated".into())));
    }

    #[test]
    fn the_logs_time_leaves_the_codec_and_all_else_as_it_is() {
        for batch in all_codecs(&plain(3, 10)) {
            let (before, timed) = (BatchHeader::decode(&batch).unwrap(), log_timed(&batch, TimestampMs(77)));
            let after = BatchHeader::decode(&timed).unwrap();
            let attributes = before.attributes | 8;
            assert_eq!(after, BatchHeader { attributes, max_timestamp: 77, crc: after.crc, ..before });
            assert_eq!(timed[HEADER_LEN..], batch[HEADER_LEN..]);
        }
    }
}
