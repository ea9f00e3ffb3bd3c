//! Keyed batches. Compression does not use the code under test.

use super::super::clients::Shared;
use crate::rules::kept::digest_of;
use balsa::batch::{self, BatchBuilder, BatchHeader, RecordRef, HEADER_LEN};
use balsa::common::wire;
use balsa::ids::TimestampMs;
use bytes::{Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::Rng;
use std::io::{self, Read, Write};

pub const GZIP: i16 = 1;
pub const LZ4: i16 = 3;
const CODECS: i16 = 0x07;
const LENGTH_COUNTS_FROM: usize = 12;
const CRC: std::ops::Range<usize> = 17..21;
/// Each value begins with this and its record's timestamp, so that it can be found in a file.
const VALUE_MARK: &[u8] = b"value of ";

/// The parts of a record that compaction must preserve. Keys, values and headers are digests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Content {
    pub key: Option<u64>,
    pub value: Option<u64>,
    pub headers: u64,
    /// Unique among the records of a run.
    pub timestamp: u64,
}

fn digest(bytes: Option<&[u8]>) -> Option<u64> {
    bytes.map(|bytes| digest_of(0, bytes))
}

fn with_header(before: u64, name: &[u8], value: Option<&[u8]>) -> u64 {
    digest_of(0, &[&before.to_le_bytes()[..], name, value.unwrap_or_default()].concat())
}

impl From<batch::Record> for Content {
    fn from(record: batch::Record) -> Content {
        let (key, value) = (digest(record.key.as_deref()), digest(record.value.as_deref()));
        let headers = record.headers.fold(0, |all, it| with_header(all, &it.key, it.value.as_deref()));
        Content { key, value, headers, timestamp: record.timestamp.0 }
    }
}

impl From<&wire::Record> for Content {
    fn from(record: &wire::Record) -> Content {
        let (key, value) = (digest(record.key.as_deref()), digest(record.value.as_deref()));
        let headers = record.headers.iter().fold(0, |all, it| with_header(all, it.key.as_bytes(), it.value.as_deref()));
        Content { key, value, headers, timestamp: record.time_ms.unwrap_or_default() }
    }
}

/// Values and tombstones. Some keys change all the time, and others survive many passes.
pub fn draw(shared: &Shared, rng: &mut StdRng, has_keys: bool) -> Bytes {
    let mut builder = BatchBuilder::new();
    for _ in 0..rng.gen_range(1..=6) {
        let (number, keys) = (shared.payloads(1), if rng.gen() { 6 } else { 60 });
        let key = "k".repeat(rng.gen_range(0..keys));
        let mut value = [VALUE_MARK, &number.to_le_bytes()[..]].concat();
        value.resize(value.len() + rng.gen_range(0..shared.options.record_bytes_max.min(200)), b'.');
        let value = match rng.gen_range(0..20) {
            0..5 => None,
            5 => Some(&value[..0]),
            _ => Some(&value[..]),
        };
        let headers = [("of", Some(key.as_bytes()))];
        let (key, headers) = (has_keys.then_some(key.as_bytes()), &headers[..usize::from(rng.gen_bool(0.3))]);
        let record = RecordRef { key, value, headers, timestamp: TimestampMs(number) };
        builder.push(record).expect("the record is within the limits");
    }
    builder.build()
}

/// The timestamps of the records whose uncompressed values are in a file.
pub fn values_in(file: &[u8]) -> impl Iterator<Item = u64> + '_ {
    let numbers = file.windows(VALUE_MARK.len() + 8).filter_map(|bytes| bytes.strip_prefix(VALUE_MARK));
    numbers.filter_map(|number| number.try_into().ok()).map(u64::from_le_bytes)
}

pub fn compress(plain: &Bytes, codec: i16) -> Bytes {
    let records = encode(&plain[HEADER_LEN..], codec).expect("a vector takes everything");
    with_attributes(plain, codec, &records)
}

/// A batch with more attributes, and these encoded records.
pub fn with_attributes(plain: &Bytes, attributes: i16, records: &[u8]) -> Bytes {
    let mut header = BatchHeader::decode(plain).expect("it is a batch");
    header.attributes |= attributes;
    header.batch_length = (HEADER_LEN - LENGTH_COUNTS_FROM + records.len()) as i32;
    let mut batch = BytesMut::new();
    header.encode(&mut batch);
    batch.extend_from_slice(records);
    let crc = crc32c::crc32c(&batch[CRC.end..]);
    batch[CRC].copy_from_slice(&crc.to_be_bytes());
    batch.freeze()
}

fn encode(records: &[u8], codec: i16) -> io::Result<Vec<u8>> {
    if codec == GZIP {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(records)?;
        return encoder.finish();
    }
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(records)?;
    encoder.finish().map_err(io::Error::other)
}

/// The records of a batch that may be compressed, or have gaps.
pub fn records(batch: &Bytes) -> batch::Records {
    let codec = BatchHeader::decode(batch).map_or(0, |header| header.attributes & CODECS);
    if codec == 0 {
        return batch::records(batch);
    }
    let (mut plain, compressed) = (batch[..HEADER_LEN].to_vec(), &batch[HEADER_LEN..]);
    let read = match codec {
        GZIP => flate2::read::GzDecoder::new(compressed).read_to_end(&mut plain),
        _ => lz4_flex::frame::FrameDecoder::new(compressed).read_to_end(&mut plain),
    };
    read.expect("a batch keeps its codec");
    batch::records(&plain.into())
}

/// Whether Kafka's clients can read it: its checksum and count are right, and it begins and ends with a record.
pub fn is_well_formed(batch: &Bytes, offsets: &[i64]) -> bool {
    BatchHeader::decode(batch).is_some_and(|header| {
        header.crc == crc32c::crc32c(&batch[CRC.end..])
            && header.records_count as usize == offsets.len()
            && offsets.first() == Some(&header.base_offset)
            && offsets.last() == Some(&(header.base_offset + i64::from(header.last_offset_delta)))
    })
}
