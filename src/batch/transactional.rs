//! Batches of a transaction, and the *marker* that ends it in a partition. A marker is Kafka's control batch.

use super::builder::{BatchBuilder, RecordRef};
use super::header::{BatchHeader, HEADER_LEN};
use super::sparse::sealed;
use balsa_common::ids::{ProducerId, TimestampMs};
use bytes::Bytes;

pub(super) const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// Whether a batch belongs to a transaction. A marker does too.
pub fn is_transactional(batch: &[u8]) -> bool {
    BatchHeader::decode(batch).is_some_and(|header| header.attributes & TRANSACTIONAL != 0)
}

#[doc(hidden)]
pub fn is_marker(batch: &[u8]) -> bool {
    BatchHeader::decode(batch).is_some_and(|header| header.attributes & CONTROL != 0)
}

/// A validated batch as a part of this producer's transaction.
pub fn in_transaction(batch: &[u8], (producer, epoch): (ProducerId, u16), base_sequence: i32) -> Bytes {
    relabeled(batch, TRANSACTIONAL, (producer, epoch), base_sequence)
}

#[doc(hidden)]
pub fn marker(producer: (ProducerId, u16), commits: bool, timestamp: TimestampMs) -> Bytes {
    // The key is a version and a type. The value is a version and the coordinator's epoch, which no client uses.
    let (key, value, mut builder) = ([0, 0, 0, commits.into()], [0; 6], BatchBuilder::new());
    let timestamp = timestamp.min(TimestampMs(i64::MAX as u64));
    builder
        .push(RecordRef { key: Some(&key), value: Some(&value), headers: &[], timestamp })
        .expect("it is a valid record");
    relabeled(&builder.build(), TRANSACTIONAL | CONTROL, producer, -1)
}

fn relabeled(batch: &[u8], attributes: i16, (producer, epoch): (ProducerId, u16), base_sequence: i32) -> Bytes {
    let header = BatchHeader::decode(batch).expect("the batch was validated");
    let (attributes, producer_id, producer_epoch) = (header.attributes | attributes, producer.0 as i64, epoch as i16);
    sealed(BatchHeader { attributes, producer_id, producer_epoch, base_sequence, ..header }, &batch[HEADER_LEN..])
}
