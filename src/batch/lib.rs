//! The record batch: the unit that a client appends, the log orders and a reader receives, byte for byte. Pure.
//! This crate neither stores nor sends a batch, and does not decode keys or values.
//!
//! The format is Kafka's record batch, version 2. Its checksum does not cover the base offset and the leader epoch, so
//! the bytes that the client encoded are the same on the network, in the journal, in the segment and in the response.
//! The server writes only those two fields. A client may send any value in them; inside Raft both are zero. There is
//! one exception: if a Kafka producer's header lacks the highest timestamp of its records, the server sets it and
//! recomputes the checksum on arrival.
//!
//! [`validate`] is the only full check, and runs on arrival. Later code trusts a validated batch: [`peek`] and
//! [`records`] do not check it again, but they never panic on any input.
//!
//! A control batch is rejected, as is a transactional batch outside a transaction, and a batch with inconsistent
//! counts, lengths or deltas. No memory is allocated based on an untrusted count. Compressed batches arrive only
//! through Kafka's protocol: [`validate_packed`] checks their contents, and [`unpack`] decompresses them for readers
//! that do not support compression.

#![warn(missing_docs)]

mod bounds;
mod builder;
mod chain;
mod header;
mod mirrored;
mod packed;
mod partitioner;
mod records;
mod sparse;
#[cfg(test)]
mod tests;
mod transactional;
mod validate;
mod varint;

#[doc(hidden)]
pub use bounds::ContentLimits;
pub use builder::{BatchBuilder, RecordRef};
pub use chain::{chain_next, digest};
pub use header::{peek, put_unstamped, split, stamp, unstamp, BatchHeader, BatchProducer, BatchSummary, HEADER_LEN};
#[doc(hidden)]
pub use mirrored::{append_time, checked_header, for_mirror, note, noted, with_append_time, without_old_timestamps};
#[doc(hidden)]
pub use packed::{admit_mirrored, admit_packed, unpack_within};
pub use packed::{is_packed, log_timed, unpack, validate_packed, PackedError};
pub use partitioner::{keys, partition_of_key, Partitioner};
pub use records::{records, Headers, Record, RecordHeader, Records};
#[doc(hidden)]
pub use sparse::{empty_batch, has_gaps, offsets_of, without_transaction, OpenBatch, StoredRecord};
#[doc(hidden)]
pub use transactional::{in_transaction, is_marker, is_transactional, marker};
pub use validate::{validate, validate_stamped, BatchError};
