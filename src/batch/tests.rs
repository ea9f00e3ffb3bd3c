//! The edges of headers, of the check and of the builder. Golden bytes and mutated batches are in `tests/pure/batch.rs`.

use super::*;
use balsa_common::ids::{Offset, ProducerId, Term, TimestampMs};
use balsa_common::limits::{BATCH_BYTES_MAX, RECORD_HEADERS_MAX, RECORD_KEY_BYTES_MAX};
use bytes::{Bytes, BytesMut};

fn made_at(timestamp: u64) -> RecordRef<'static> {
    RecordRef { value: Some(b"v"), timestamp: TimestampMs(timestamp), ..RecordRef::default() }
}

/// One record for each time, in the first session there can be.
fn batch_of(timestamps: &[u64]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(0), 0, 0);
    timestamps.iter().for_each(|timestamp| builder.push(made_at(*timestamp)).unwrap());
    builder.build()
}

/// What the check says of a batch with another header, and the checksum that fits it.
fn check_with(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Option<BatchError> {
    let (mut header, mut changed) = (BatchHeader::decode(batch).unwrap(), BytesMut::new());
    change(&mut header);
    header.encode(&mut changed);
    changed.extend_from_slice(&batch[HEADER_LEN..]);
    let crc = crc32c::crc32c(&changed[21..]);
    changed[17..21].copy_from_slice(&crc.to_be_bytes());
    validate(&changed.freeze(), BATCH_BYTES_MAX).err()
}

#[test]
fn a_summary_has_the_first_time_and_the_highest_wherever_that_stands() {
    for timestamps in [[5, 9, 7], [9, 5, 7], [7, 5, 9]] {
        let expected = BatchSummary {
            base_offset: Offset(0),
            count: 3,
            producer_id: 0,
            producer_epoch: 0,
            base_sequence: 0,
            base_timestamp: TimestampMs(timestamps[0]),
            max_timestamp: TimestampMs(9),
        };
        let batch = batch_of(&timestamps);
        assert_eq!(validate(&batch, BATCH_BYTES_MAX), Ok(expected));
        assert_eq!(validate_stamped(&batch, BATCH_BYTES_MAX), Ok(expected));
        assert_eq!(expected.producer(), Some(BatchProducer { id: ProducerId(0), epoch: 0, base_sequence: 0 }));
    }
}

#[test]
fn what_is_too_short_or_of_another_layout_has_no_summary() {
    let mut batch = batch_of(&[1]).to_vec();
    assert_eq!([60, 61].map(|len| peek(&batch[..len]).is_some()), [false, true]);
    batch[16] = 1;
    assert_eq!(peek(&batch), None);
}

#[test]
fn an_epoch_is_the_term_as_far_as_31_bits_go() {
    let mut batch = batch_of(&[1]).to_vec();
    for (term, epoch) in [(9, 9), ((1 << 31) - 2, i32::MAX - 1), (1 << 31, i32::MAX), (1 << 32, i32::MAX)] {
        stamp(&mut batch, Offset(1 << 40), Term(term));
        assert_eq!(BatchHeader::decode(&batch).unwrap().leader_epoch, epoch);
        assert_eq!(peek(&batch).unwrap().base_offset, Offset(1 << 40));
    }
}

#[test]
fn a_batch_is_unstamped_where_it_is_put_and_what_is_none_stays_as_it_is() {
    let sent = batch_of(&[1]);
    let mut stamped = sent.to_vec();
    stamp(&mut stamped, Offset(7), Term(9));
    let mut command = BytesMut::from(&[0xee; 20][..]);
    put_unstamped(&stamped, &mut command);
    put_unstamped(&stamped[..60], &mut command);
    assert_eq!(command, [&[0xee; 20], &sent[..], &stamped[..60]].concat());
}

#[test]
fn a_header_that_says_too_little_is_refused_like_one_that_says_too_much() {
    let batch = batch_of(&[1, 1]);
    let check = |change: fn(&mut BatchHeader)| check_with(&batch, change).unwrap();
    assert_eq!(check(|header| header.batch_length -= 1), BatchError::LengthWrong { said: 76, len: 77 });
    assert_eq!(check(|header| header.magic = 3), BatchError::MagicUnknown { magic: 3 });
    let differs = BatchError::CountDiffersFromDelta { count: 2, last_offset_delta: 2, expected: 3 };
    assert_eq!(check(|header| header.last_offset_delta = 2), differs);
    let one_of_two = |header: &mut BatchHeader| (header.records_count, header.last_offset_delta) = (1, 0);
    assert_eq!(check(one_of_two), BatchError::BytesLeft { len: 8 });
}

#[test]
fn no_attribute_passes_and_each_is_refused_by_its_name() {
    for bit in 0..16 {
        let attributes = (1_u16 << bit) as i16;
        let expected = match bit {
            0..=2 => BatchError::Compressed { codec: attributes as u8 },
            4 => BatchError::Transactional,
            5 => BatchError::Control,
            _ => BatchError::AttributesUnknown { attributes },
        };
        assert_eq!(check_with(&batch_of(&[1]), |header| header.attributes = attributes), Some(expected));
    }
}

#[test]
fn a_later_record_may_have_no_time_but_none_before_that() {
    let check = |base| check_with(&batch_of(&[9, 9, 4]), |header| header.base_timestamp = base);
    assert_eq!([4, 3].map(check), [None, Some(BatchError::RecordTimestamp { number: 2, base: 3, delta: -5 })]);
}

/// Clients send a batch again after the one, and split it after the other.
#[test]
fn damage_on_the_way_and_too_much_are_told_from_other_refusals() {
    for (error, is_checksum, is_size) in [
        (BatchError::ChecksumWrong { said: 1, actual: 2 }, true, false),
        (BatchError::TooLong { len: 2, max: 1 }, false, true),
        (BatchError::TooShort { len: 1, min: 2 }, false, false),
        (BatchError::LengthWrong { said: 1, len: 2 }, false, false),
        (BatchError::RecordsCount { count: 0, max: 1 }, false, false),
        (BatchError::BytesLeft { len: 1 }, false, false),
    ] {
        assert_eq!((error.is_checksum(), error.is_size()), (is_checksum, is_size), "{error}");
    }
}

#[test]
fn a_record_that_the_builder_refuses_is_named_and_leaves_no_trace() {
    let (key, headers) = (vec![0; RECORD_KEY_BYTES_MAX + 1], vec![("", None); RECORD_HEADERS_MAX + 1]);
    let mut builder = BatchBuilder::new();
    builder.producer(ProducerId(0), 0, 0);
    builder.push(made_at(5)).unwrap();
    let too_long = BatchError::KeyTooLong { number: 1, len: key.len(), max: RECORD_KEY_BYTES_MAX };
    assert_eq!(builder.push(RecordRef { key: Some(&key), ..made_at(99) }), Err(too_long));
    let too_many = BatchError::HeadersTooMany { number: 1, count: headers.len(), max: RECORD_HEADERS_MAX };
    assert_eq!(builder.push(RecordRef { headers: &headers, ..made_at(99) }), Err(too_many));
    builder.push(made_at(6)).unwrap();
    assert_eq!(builder.build(), batch_of(&[5, 6]));
}

#[test]
fn the_first_time_and_the_last_there_is_lie_in_one_batch() {
    let timestamps = [i64::MAX as u64, 0];
    let batch = batch_of(&timestamps);
    assert_eq!(validate(&batch, BATCH_BYTES_MAX).unwrap().max_timestamp.0, timestamps[0]);
    assert_eq!(Vec::from_iter(records(&batch).map(|record| record.timestamp.0)), timestamps);
}

#[test]
fn a_name_that_is_no_text_keeps_what_is_text_of_it_when_it_is_escaped() {
    let header = |key: &'static [u8]| RecordHeader { key: key.into(), value: None };
    let (text, broken) = (header("größe".as_bytes()), header(b"\xc3\xb6\xe2\x82 \xfe"));
    assert_eq!((text.key_text(), &*text.key_escaped()), ("größe", "größe"));
    assert_eq!((broken.key_text(), &*broken.key_escaped()), ("", "ö\\xe2\\x82 \\xfe"));
}

#[test]
fn a_time_that_is_not_known_is_zero_in_a_summary() {
    let header = BatchHeader { base_timestamp: -1, max_timestamp: -1, ..BatchHeader::decode(&batch_of(&[5])).unwrap() };
    assert_eq!([header.summary().base_timestamp, header.summary().max_timestamp], [TimestampMs(0); 2]);
}

#[test]
fn a_fixed_part_alone_is_unstamped_and_timed_and_anything_shorter_is_not() {
    let mut stamped = batch_of(&[1]).to_vec();
    stamp(&mut stamped, Offset(7), Term(9));
    for (len, is_changed) in [(60, false), (61, true)] {
        let (part, mut unstamped) = (Bytes::copy_from_slice(&stamped[..len]), BytesMut::new());
        put_unstamped(&part, &mut unstamped);
        assert_eq!([unstamped != part, log_timed(&part, TimestampMs(5)) != part], [is_changed; 2], "{len}");
    }
}

#[test]
fn records_and_headers_end_at_their_count_or_for_good_at_the_first_that_makes_no_sense() {
    let mut builder = BatchBuilder::new();
    builder.push(RecordRef { headers: &[("a", None), ("b", None)], ..made_at(1) }).unwrap();
    (2..4).for_each(|timestamp| builder.push(made_at(timestamp)).unwrap());
    let whole = builder.build();
    let with = |at: usize, byte: u8| records(&[&whole[..at], &[byte], &whole[at + 1..]].concat().into());

    let mut two_of_three = with(HEADER_LEN - 1, 2);
    assert_eq!((two_of_three.next().is_some(), two_of_three.size_hint()), (true, (0, Some(1))));
    assert_eq!(two_of_three.count(), 1);
    let one_of_two = with(HEADER_LEN + 7, 2).next().unwrap().headers;
    assert_eq!(Vec::from_iter(one_of_two.map(|header| header.key)), ["a"]);
    let mut with_attributes = with(HEADER_LEN + 1, 1);
    assert_eq!((with_attributes.next(), with_attributes.size_hint()), (None, (0, Some(0))));
}

#[test]
fn a_key_and_headers_at_their_bounds_pass_and_a_value_must_end_within_its_record() {
    let (key, headers) = (vec![0; RECORD_KEY_BYTES_MAX], vec![("", None); RECORD_HEADERS_MAX]);
    let mut builder = BatchBuilder::new();
    let record = RecordRef { key: Some(&key), headers: &headers, ..made_at(1 << 40) };
    let bytes = builder.bytes_with(&record);
    builder.push(record).unwrap();
    assert_eq!(validate(&builder.build(), bytes).map(|summary| summary.count), Ok(1));
    assert_eq!(bytes, HEADER_LEN + 4 + 3 + (4 + key.len()) + 2 + (3 + 2 * headers.len()));

    let mut longer = batch_of(&[1, 1]).to_vec();
    longer[HEADER_LEN + 5] = 6;
    assert_eq!(check_with(&longer.into(), |_| {}), Some(BatchError::RecordBroken { number: 0, what: "value" }));
}
