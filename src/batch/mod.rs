//! The record batch: the unit that a client appends, the log orders and a reader gets, byte for byte the same. Pure.
//!
//! The layout is Kafka's record batch, version 2. Base offset and leader epoch lie outside its checksum, so the bytes
//! that the client encoded are the bytes on the network, in the journal, in the segment and in the answer. The server
//! only stamps those two fields. As sent they may hold anything, inside Raft both are zero. One exception: a Kafka
//! producer's header that lacks the highest timestamp of its records gets it, and a new checksum, as the batch arrives.
//!
//! [`validate`] is the one full check, as a batch arrives. Everything behind it trusts what passed: [`peek`] and
//! [`records`] check nothing again, but never panic either, whatever the bytes.
//!
//! Transactions and control batches are refused, each with an error of its own, and so is anything whose counts, lengths or
//! deltas do not add up. No memory is taken on the word of a count from outside. Compressed batches come through Kafka's
//! protocol alone: [`validate_packed`] checks what is in them, and [`unpack`] is for readers who would not know them.

mod builder;
mod chain;
mod header;
mod packed;
mod records;
#[cfg(test)]
mod tests;
mod validate;
mod varint;

pub use builder::{BatchBuilder, RecordRef};
pub use chain::{chain_next, digest};
pub(crate) use header::epoch_of;
pub use header::{peek, put_unstamped, split, stamp, unstamp, BatchHeader, BatchProducer, BatchSummary, HEADER_LEN};
pub(crate) use packed::admit_packed;
pub use packed::{is_packed, log_timed, unpack, validate_packed, PackedError};
pub use records::{records, Headers, Record, RecordHeader, Records};
pub use validate::{validate, validate_stamped, BatchError};
