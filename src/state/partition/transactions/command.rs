//! A partition's commands for transactions, from level 4 on.
//!
//! ```text
//! begin         18 | producer u64 | number u64 | epoch u16
//! produce       19 | transactional record batch to the end
//! marker        20 | producer u64 | number u64 | epoch u16 | time u64 | commits u8 | term u64 | index u64 | control batch
//! store aborts  21 | aborts u32 x { producer u64 | first offset u64 | marker's offset u64 }
//! ```

use super::Abort;
use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use crate::partition::command::{PartitionCommand, PRODUCED_AT};
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ProducerId, Term, TimestampMs};
use balsa_common::limits::ABORTS_MAX;
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::RangeInclusive;

const KIND_BEGIN: u8 = 18;
const KIND_PRODUCE: u8 = 19;
const KIND_MARKER: u8 = 20;
const KIND_STORE_ABORTS: u8 = 21;
pub const KINDS: RangeInclusive<u8> = KIND_BEGIN..=KIND_STORE_ABORTS;

const MARKER_AT: usize = 1 + 8 + 8 + 2 + 8 + 1 + 8 + 8;
pub(super) const ABORT_LEN: usize = 3 * 8;

/// The coordinator's entry that committed a transaction. A restore raises the term, so the order holds across histories.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Decision {
    pub term: Term,
    pub index: LogIndex,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    pub producer: ProducerId,
    /// Higher than the transaction's if the producer was fenced.
    pub epoch: u16,
    pub number: u64,
    /// `None` aborts.
    pub commit: Option<Decision>,
    pub time: TimestampMs,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionCommand {
    /// Opens a transaction. `Concurrent` if it has already ended, or another of that producer is in the way.
    Begin { producer: ProducerId, epoch: u16, number: u64 },
    /// Like [`PartitionCommand::ProduceOn`], but only while the batch's producer and epoch have a transaction open.
    Produce { batch: Bytes },
    /// `Appended` if that transaction is open, otherwise `Done`.
    Marker(Marker),
    /// Moves the oldest aborts from the state into this entry. `NotFound` if they are not the oldest.
    StoreAborts(Vec<Abort>),
}

impl Decision {
    pub(crate) fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, [self.term.0, self.index.0]);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Decision, DecodeError> {
        Ok(Decision {
            term: Term(reader.u64("term of a decision")?),
            index: LogIndex(reader.u64("index of a decision")?),
        })
    }
}

impl Marker {
    fn batch(&self) -> Bytes {
        batch::marker((self.producer, self.epoch), self.commit.is_some(), self.time)
    }
}

impl TransactionCommand {
    /// Encodes it for a log entry.
    #[must_use]
    pub fn encoded(self) -> Bytes {
        PartitionCommand::Transaction(self).encode()
    }

    pub(crate) fn adds_data(kind: u8) -> bool {
        kind == KIND_PRODUCE
    }

    /// A full disk must not hold readers back.
    pub(crate) fn is_vital(kind: u8) -> bool {
        kind == KIND_MARKER
    }

    /// Where its batch starts in the encoded command.
    pub(crate) fn batch_at(&self) -> Option<u32> {
        match self {
            TransactionCommand::Produce { .. } => Some(PRODUCED_AT as u32),
            TransactionCommand::Marker(_) => Some(MARKER_AT as u32),
            TransactionCommand::Begin { .. } | TransactionCommand::StoreAborts(_) => None,
        }
    }

    pub(crate) fn encode(&self, into: &mut BytesMut) {
        match self {
            TransactionCommand::Begin { producer, epoch, number } => {
                into.put_u8(KIND_BEGIN);
                put_name(into, *producer, *number, *epoch);
            }
            TransactionCommand::Produce { batch } => {
                into.reserve(PRODUCED_AT + batch.len());
                into.put_u8(KIND_PRODUCE);
                batch::put_unstamped(batch, into);
            }
            TransactionCommand::Marker(marker) => {
                into.put_u8(KIND_MARKER);
                put_name(into, marker.producer, marker.number, marker.epoch);
                into.put_u64_le(marker.time.0);
                into.put_u8(marker.commit.is_some().into());
                marker.commit.unwrap_or_default().encode(into);
                into.put_slice(&marker.batch());
            }
            TransactionCommand::StoreAborts(aborts) => {
                into.put_u8(KIND_STORE_ABORTS);
                put_aborts(into, aborts.len(), aborts);
            }
        }
    }

    pub(crate) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<TransactionCommand, DecodeError> {
        match kind {
            KIND_BEGIN => {
                read_name(reader).map(|(producer, number, epoch)| TransactionCommand::Begin { producer, epoch, number })
            }
            KIND_PRODUCE => {
                let batch = reader.rest();
                ensure(batch::is_transactional(&batch) && !batch::is_marker(&batch), || {
                    "the batch is not transactional".into()
                })?;
                Ok(TransactionCommand::Produce { batch })
            }
            KIND_MARKER => {
                let ((producer, number, epoch), time) = (read_name(reader)?, TimestampMs(reader.u64("time")?));
                let (commits, decision) = (reader.flag("outcome")?, Decision::decode(reader)?);
                ensure(commits || decision == Decision::default(), || "an abort names a decision".into())?;
                let marker = Marker { producer, epoch, number, commit: commits.then_some(decision), time };
                ensure(reader.rest() == marker.batch(), || "the control batch does not match its marker".into())?;
                Ok(TransactionCommand::Marker(marker))
            }
            _ => read_aborts(reader).map(TransactionCommand::StoreAborts),
        }
    }
}

/// The fields that name a transaction.
pub(super) fn put_name(into: &mut BytesMut, producer: ProducerId, number: u64, epoch: u16) {
    put_numbers(into, [producer.0, number]);
    into.put_u16_le(epoch);
}

pub(super) fn read_name(reader: &mut Reader<'_>) -> Result<(ProducerId, u64, u16), DecodeError> {
    Ok((ProducerId(reader.u64("producer id")?), reader.u64("transaction number")?, reader.u16("epoch")?))
}

pub(super) fn put_aborts<'a>(into: &mut BytesMut, count: usize, aborts: impl IntoIterator<Item = &'a Abort>) {
    into.put_u32_le(count as u32);
    aborts.into_iter().for_each(|abort| put_numbers(into, [abort.producer.0, abort.first.0, abort.marker.0]));
}

pub(super) fn read_aborts(reader: &mut Reader<'_>) -> Result<Vec<Abort>, DecodeError> {
    let count = reader.count("aborts", ABORTS_MAX, ABORT_LEN)?;
    let abort = |_| {
        let producer = ProducerId(reader.u64("producer id")?);
        Ok(Abort {
            producer,
            first: Offset(reader.u64("first offset")?),
            marker: Offset(reader.u64("marker's offset")?),
        })
    };
    (0..count).map(abort).collect()
}
