//! Builds, checks and reads a record batch.

use balsa::batch::*;
use balsa::ids::{Offset, ProducerId, Term, TimestampMs};
use bytes::Bytes;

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
    assert_eq!(split(&both).collect::<Vec<Bytes>>(), [batch.clone(), batch.clone()]);
    let damaged = Bytes::from([&batch[..batch.len() - 1], b"x"].concat());
    let error = validate(&damaged, 1 << 20).expect_err("the checksum is wrong");
    assert!(error.is_checksum() && !error.is_size(), "{error}");
}
