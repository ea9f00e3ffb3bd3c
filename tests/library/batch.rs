//! `balsa::batch`.

use balsa::batch::*;
use balsa::ids::{Digest, LogIndex, Offset, ProducerId, Term, TimestampMs};
use bytes::{Bytes, BytesMut};
use std::borrow::Cow;
use std::error::Error;
use std::fmt::{Debug, Display};

structs! {
    RecordRef<'static>: Clone Copy Debug Default {
        key: Option<&'static [u8]>, value: Option<&'static [u8]>,
        headers: &'static [(&'static str, Option<&'static [u8]>)], timestamp: TimestampMs,
    }
    BatchHeader: Clone Copy PartialEq Eq Debug {
        base_offset: i64, batch_length: i32, leader_epoch: i32, magic: i8, crc: u32, attributes: i16,
        last_offset_delta: i32, base_timestamp: i64, max_timestamp: i64, producer_id: i64, producer_epoch: i16,
        base_sequence: i32, records_count: i32,
    }
    BatchSummary: Clone Copy PartialEq Eq Debug {
        base_offset: Offset, count: u32, producer_id: i64, producer_epoch: i16, base_sequence: i32,
        base_timestamp: TimestampMs, max_timestamp: TimestampMs,
    }
    BatchProducer: Clone Copy PartialEq Eq Debug { id: ProducerId, epoch: u16, base_sequence: u32 }
    Record: Clone PartialEq Eq Debug {
        offset: Offset, timestamp: TimestampMs, key: Option<Bytes>, value: Option<Bytes>, headers: Headers,
    }
    RecordHeader: Clone PartialEq Eq Debug { key: Bytes, value: Option<Bytes> }
}
enums! {
    BatchError: Clone PartialEq Eq Debug Error Display {
        TooShort { len: usize, min: usize }, TooLong { len: usize, max: usize },
        LengthWrong { said: i64, len: usize }, MagicUnknown { magic: i8 }, ChecksumWrong { said: u32, actual: u32 },
        OffsetNotZero { offset: i64 }, EpochNotZero { epoch: i32 }, Compressed { codec: u8 }, Transactional, Control,
        AttributesUnknown { attributes: i16 }, RecordsCount { count: i64, max: usize },
        CountDiffersFromDelta { count: i32, last_offset_delta: i32, expected: i64 },
        TimestampNegative { timestamp: i64 }, ProducerIncomplete { id: i64, epoch: i16, sequence: i32 },
        RecordBroken { number: u32, what: &'static str }, RecordAttributes { number: u32, attributes: u8 },
        OffsetDeltaWrong { number: u32, delta: i32 }, RecordTimestamp { number: u32, base: i64, delta: i64 },
        KeyTooLong { number: u32, len: usize, max: usize }, HeadersTooMany { number: u32, count: usize, max: usize },
        BytesLeft { len: usize },
    }
}
implement! {
    BatchBuilder: Debug Default;
    Headers: Clone PartialEq Eq Debug Default Iterator;
    Records: Clone Debug Iterator;
}

const _: usize = HEADER_LEN;
const _: fn() -> BatchBuilder = BatchBuilder::new;
const _: fn(&mut BatchBuilder, ProducerId, u16, u32) = BatchBuilder::producer;
const _: fn(&BatchBuilder) -> usize = BatchBuilder::len;
const _: fn(&BatchBuilder) -> bool = BatchBuilder::is_empty;
const _: fn(&BatchBuilder) -> usize = BatchBuilder::bytes;
const _: fn(&BatchBuilder, &RecordRef<'_>) -> usize = BatchBuilder::bytes_with;
const _: fn(&mut BatchBuilder, RecordRef<'_>) -> Result<(), BatchError> = BatchBuilder::push;
const _: fn(BatchBuilder) -> Bytes = BatchBuilder::build;
const _: fn(&[u8]) -> Digest = digest;
const _: fn(Digest, LogIndex, Term, Offset, Digest) -> Digest = chain_next;
const _: fn(&[u8]) -> Option<BatchHeader> = BatchHeader::decode;
const _: fn(&BatchHeader, &mut BytesMut) = BatchHeader::encode;
const _: fn(&BatchHeader) -> BatchSummary = BatchHeader::summary;
const _: fn(&BatchSummary) -> Option<BatchProducer> = BatchSummary::producer;
const _: fn(&[u8]) -> Option<BatchSummary> = peek;
const _: fn(&mut [u8], Offset, Term) = stamp;
const _: fn(&mut [u8]) = unstamp;
const _: fn(&RecordHeader) -> &str = RecordHeader::key_text;
const _: fn(&Bytes) -> Records = records;
const _: fn(&BatchError) -> bool = BatchError::is_checksum;
const _: fn(&BatchError) -> bool = BatchError::is_size;
const _: fn(&Bytes, usize) -> Result<BatchSummary, BatchError> = validate;
const _: fn(&Bytes, usize) -> Result<BatchSummary, BatchError> = validate_stamped;

// Added by 0.2.0 and 0.3.0.
open_enums! {
    PackedError: Clone PartialEq Eq Debug Error Display {
        Batch(BatchError), CodecUnknown(i16), Broken(String), UnpackedTooLong { max: usize },
        RecordTooLong { number: u32, len: usize, max: usize },
    }
}
const _: fn(BatchError) -> PackedError = PackedError::from;
const _: fn(&[u8]) -> bool = is_packed;
const _: fn(&Bytes, usize) -> Result<BatchSummary, PackedError> = validate_packed;
const _: fn(&Bytes) -> Result<Vec<Bytes>, PackedError> = unpack;
const _: fn(&Bytes, TimestampMs) -> Bytes = log_timed;
const _: fn(&[u8], &mut BytesMut) = put_unstamped;
const _: fn(&RecordHeader) -> Cow<'_, str> = RecordHeader::key_escaped;
const _: fn(RecordRef<'static, Bytes>) -> &'static [(Bytes, Option<&'static [u8]>)] = |record| record.headers;

/// The parts of batches that are gone.
fn parts_of(batches: Bytes) -> impl Iterator<Item = Bytes> + Send + Sync + 'static {
    split(&batches)
}

#[test]
fn a_batch_is_built_checked_stamped_and_taken_apart() {
    let headers = [("name", Some(&b"h"[..])), ("null", None)];
    let record = RecordRef { key: Some(b"k"), value: Some(b"v"), headers: &headers, timestamp: TimestampMs(5) };
    let mut builder = BatchBuilder::new();
    let bytes = builder.bytes_with(&record);
    builder.push(record).expect("a record that fits");
    builder.producer(ProducerId(3), 1, 7);
    assert_eq!((builder.len(), builder.is_empty(), builder.bytes()), (1, false, bytes));
    let batch = builder.build();
    let summary = validate(&batch, 1 << 20).expect("a sound batch");
    assert_eq!(summary.producer(), Some(BatchProducer { id: ProducerId(3), epoch: 1, base_sequence: 7 }));
    assert_eq!(peek(&batch), Some(summary));

    let mut stamped = batch.to_vec();
    stamp(&mut stamped, Offset(40), Term(2));
    let stamped = Bytes::from(stamped);
    assert_eq!(validate_stamped(&stamped, 1 << 20).map(|summary| summary.base_offset), Ok(Offset(40)));
    let read: Vec<Record> = records(&stamped).collect();
    let [Record { offset: Offset(40), timestamp: TimestampMs(5), key: Some(key), value: Some(value), headers }] =
        &read[..]
    else {
        panic!("{read:?}")
    };
    assert_eq!((&key[..], &value[..]), (&b"k"[..], &b"v"[..]));
    let names: Vec<String> = headers.clone().map(|header| header.key_text().to_string()).collect();
    assert_eq!(names, ["name", "null"]);

    let both = Bytes::from([&batch[..], &batch[..]].concat());
    assert_eq!(parts_of(both).collect::<Vec<Bytes>>(), [batch.clone(), batch.clone()]);
    let damaged = Bytes::from([&batch[..batch.len() - 1], b"x"].concat());
    let error = validate(&damaged, 1 << 20).expect_err("the checksum is wrong");
    assert!(error.is_checksum() && !error.is_size(), "{error}");
}
