//! The command that changes a queue, and its encoding. It takes no offset.
//!
//! ```text
//! queue 22 | group | change u8 | ...                                                                    from level 4 on
//!   open        1 | start u64
//!   acquire     2 | holder u64 | lock ms u32 | in flight max u32 | ranges, tagged 1 if they are gaps
//!   acknowledge 3 | holder u64 | lock ms u32 | deliveries max u8 | ranges, tagged with their type
//!   expire      4 | deliveries max u8 | locks u32 x { number u64 }
//!   archive     5 | ranges, tagged 0
//!   reset       6 | start u64
//!   delete      7
//! tallies 26 | group | change u8 | ...                                                                  from level 5 on
//!   tally       8 | topic partitions u32 | opens u8 | [start u64]
//!   explain     9 | holder u64 | reason | ranges, tagged 0
//!   tally added 10 | topic partitions u32
//! requeues 37 | group | change u8 | ...                                                                 from level 7 on
//!   settle      11 | key 16 B | action u8
//!   offer       12 | key 16 B | offset u64
//!   create      13 | change u8 | ...                                                     open, tally or tally added
//! ranges: u32 x { first u64 | end u64 | tag u8 }                                     ascending, disjoint and not empty
//! ```

use super::queue::Holder;
use super::requeue::Settlement;
use crate::codec::{ensure, put_numbers, put_text, DecodeError, Reader};
use crate::partition::IdempotencyKey;
use crate::proposal::Proposal;
use balsa_common::ids::Offset;
use balsa_common::limits::{CONSUMER_NAME_BYTES_MAX, QUEUE_REASON_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

pub const KIND: u8 = 22;
pub const KIND_OF_TALLIES: u8 = 26;
pub const KIND_OF_REQUEUES: u8 = 37;
/// Ranges or locks in one command.
pub const RANGES_MAX: usize = 32_768;
const RANGE_LEN: usize = 17;

/// The result is `Done { value: the queue's start offset }`. Without a queue, it is `NotFound` unless the change opens one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueCommand {
    pub group: Arc<str>,
    pub change: QueueChange,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QueueChange {
    /// Creates the queue unless it exists. An offset outside the log means the nearer end.
    Open { start: Offset },
    /// The proposer receives the [`Delivery`]s.
    Acquire(Acquire),
    /// Applies all acknowledgements, or none unless the holder has locked every record. The rejection is `Exists` if the
    /// first range that it does not hold will never be delivered again, and otherwise `NotFound`.
    Acknowledge { holder: Holder, lock_ms: u32, deliveries_max: u8, acks: Vec<Ack> },
    /// Releases the records that still have these locks.
    Expire { locks: BTreeSet<u64>, deliveries_max: u8 },
    /// Finishes failed records.
    Archive { offsets: Vec<Range<Offset>> },
    /// Replaces the queue with a new one. `Conflict` while records are locked.
    Reset { start: Offset },
    /// `Conflict` while records are locked.
    Delete,
    /// Gives the queue a [`Tally`](super::Tally) unless it has one. With `opens_at`, it includes `Open`; without, it
    /// raises the tally's number of partitions.
    Tally { topic_partitions: u32, opens_at: Option<Offset> },
    /// The same, but it opens the queue as if it had existed since offset 0, so that what is gone by now counts.
    TallyAdded { topic_partitions: u32 },
    /// Stores a reason for the dead letters of those records that the holder has locked, as far as the limit allows.
    Explain { holder: Holder, offsets: Vec<Range<Offset>>, reason: Arc<str> },
    /// Acts on all failed records, once for each key. The result's `extra` is a [`Settled`](super::Settled), which a
    /// repeated command gets too.
    Settle { key: IdempotencyKey, action: Settlement },
    /// Makes a finished record available again, once for each key. The result's `extra` is an [`Offered`](super::Offered).
    Offer { key: IdempotencyKey, offset: Offset },
    /// An `Open`, `Tally` or `TallyAdded`. A queue that it creates has [safe defaults](super::Queue::has_safe_defaults).
    Create(Box<QueueChange>),
}

impl QueueChange {
    /// Where the change creates a missing queue.
    #[must_use]
    pub fn opens_at(&self) -> Option<Offset> {
        match *self {
            QueueChange::Open { start } | QueueChange::Reset { start } => Some(start),
            QueueChange::Tally { opens_at, .. } => opens_at,
            QueueChange::TallyAdded { .. } => Some(Offset::ZERO),
            QueueChange::Create(ref opening) => opening.opens_at(),
            _ => None,
        }
    }

    fn kind(&self) -> u8 {
        match self {
            QueueChange::Tally { .. } | QueueChange::TallyAdded { .. } | QueueChange::Explain { .. } => KIND_OF_TALLIES,
            QueueChange::Settle { .. } | QueueChange::Offer { .. } | QueueChange::Create(_) => KIND_OF_REQUEUES,
            _ => KIND,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acquire {
    pub holder: Holder,
    pub lock_ms: u32,
    pub in_flight_max: u32,
    pub runs: Vec<Run>,
}

/// Offsets that the leader has read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    pub offsets: Range<Offset>,
    /// They have nothing to deliver: compacted or aborted records, or transaction markers.
    pub is_gap: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ack {
    pub offsets: Range<Offset>,
    pub kind: AckType,
}

/// The first four have Kafka's numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum AckType {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
    /// A release that does not count as a delivery, by a worker that shuts down.
    Return = 5,
}

impl AckType {
    #[must_use]
    pub fn from_code(code: u8) -> Option<AckType> {
        [Self::Accept, Self::Release, Self::Reject, Self::Renew, Self::Return].into_iter().find(|it| *it as u8 == code)
    }
}

/// Records that were locked. Each of the offsets has a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    pub offsets: Range<Offset>,
    /// 1 for the first delivery.
    pub count: u8,
}

impl Delivery {
    pub(super) fn encode_all(deliveries: &[Delivery]) -> Bytes {
        let mut into = BytesMut::new();
        put_ranges(&mut into, deliveries.iter().map(|it| (&it.offsets, it.count)));
        into.freeze()
    }

    /// Reads the state machine's answer to an [`Acquire`].
    #[must_use]
    pub fn decode_all(answer: &Bytes) -> Option<Vec<Delivery>> {
        read_ranges(&mut Reader::new(answer), |offsets, count| Some(Delivery { offsets, count })).ok()
    }
}

impl QueueCommand {
    /// The reply lists the records that an [`Acquire`] has locked, and is empty for other changes.
    #[must_use]
    pub fn proposal(&self) -> Proposal<Vec<Delivery>> {
        Proposal { command: self.encode(), read: |_, _, answer| Delivery::decode_all(&answer) }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::from(&[self.change.kind()][..]);
        put_text(&mut into, &self.group);
        self.change.encode(&mut into);
        into.freeze()
    }

    /// Reads what follows the kind.
    pub(in crate::partition) fn decode(kind: u8, reader: &mut Reader<'_>) -> Result<QueueCommand, DecodeError> {
        let group = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
        let change = QueueChange::decode(reader)?;
        ensure(change.kind() == kind, || format!("a command of kind {kind} cannot contain this queue change"))?;
        Ok(QueueCommand { group, change })
    }
}

impl QueueChange {
    fn encode(&self, into: &mut BytesMut) {
        match self {
            QueueChange::Open { start } => {
                into.put_u8(1);
                into.put_u64_le(start.0);
            }
            QueueChange::Acquire(Acquire { holder, lock_ms, in_flight_max, runs }) => {
                into.put_u8(2);
                into.put_u64_le(holder.0);
                into.put_u32_le(*lock_ms);
                into.put_u32_le(*in_flight_max);
                put_ranges(into, runs.iter().map(|run| (&run.offsets, u8::from(run.is_gap))));
            }
            QueueChange::Acknowledge { holder, lock_ms, deliveries_max, acks } => {
                into.put_u8(3);
                into.put_u64_le(holder.0);
                into.put_u32_le(*lock_ms);
                into.put_u8(*deliveries_max);
                put_ranges(into, acks.iter().map(|ack| (&ack.offsets, ack.kind as u8)));
            }
            QueueChange::Expire { locks, deliveries_max } => {
                into.put_slice(&[4, *deliveries_max]);
                into.put_u32_le(locks.len() as u32);
                locks.iter().for_each(|lock| into.put_u64_le(*lock));
            }
            QueueChange::Archive { offsets } => {
                into.put_u8(5);
                put_ranges(into, offsets.iter().map(|offsets| (offsets, 0)));
            }
            QueueChange::Reset { start } => {
                into.put_u8(6);
                into.put_u64_le(start.0);
            }
            QueueChange::Delete => into.put_u8(7),
            QueueChange::Tally { topic_partitions, opens_at } => {
                into.put_u8(8);
                into.put_u32_le(*topic_partitions);
                into.put_u8(opens_at.is_some().into());
                opens_at.iter().for_each(|start| into.put_u64_le(start.0));
            }
            QueueChange::TallyAdded { topic_partitions } => {
                into.put_u8(10);
                into.put_u32_le(*topic_partitions);
            }
            QueueChange::Explain { holder, offsets, reason } => {
                into.put_u8(9);
                into.put_u64_le(holder.0);
                put_text(into, reason);
                put_ranges(into, offsets.iter().map(|offsets| (offsets, 0)));
            }
            QueueChange::Settle { key, action } => {
                into.put_u8(11);
                into.put_slice(&key.0);
                into.put_u8(*action as u8);
            }
            QueueChange::Offer { key, offset } => {
                into.put_u8(12);
                into.put_slice(&key.0);
                into.put_u64_le(offset.0);
            }
            QueueChange::Create(opening) => {
                into.put_u8(13);
                opening.encode(into);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<QueueChange, DecodeError> {
        Ok(match reader.u8("queue change")? {
            1 => QueueChange::Open { start: Offset(reader.u64("start offset")?) },
            2 => QueueChange::Acquire(Acquire {
                holder: Holder(reader.u64("holder")?),
                lock_ms: reader.u32("lock duration")?,
                in_flight_max: reader.u32("records in flight")?,
                runs: read_ranges(reader, |offsets, tag| (tag <= 1).then_some(Run { offsets, is_gap: tag == 1 }))?,
            }),
            3 => QueueChange::Acknowledge {
                holder: Holder(reader.u64("holder")?),
                lock_ms: reader.u32("lock duration")?,
                deliveries_max: reader.u8("delivery limit")?,
                acks: read_ranges(reader, |offsets, tag| Some(Ack { offsets, kind: AckType::from_code(tag)? }))?,
            },
            4 => QueueChange::Expire {
                deliveries_max: reader.u8("delivery limit")?,
                locks: (0..reader.count("locks", RANGES_MAX, 8)?)
                    .map(|_| reader.u64("lock"))
                    .collect::<Result<_, _>>()?,
            },
            5 => QueueChange::Archive { offsets: read_untagged(reader)? },
            6 => QueueChange::Reset { start: Offset(reader.u64("start offset")?) },
            7 => QueueChange::Delete,
            8 => QueueChange::Tally {
                topic_partitions: reader.u32("partitions of the topic")?,
                opens_at: reader.flag("opens")?.then(|| reader.u64("start offset")).transpose()?.map(Offset),
            },
            9 => QueueChange::Explain {
                holder: Holder(reader.u64("holder")?),
                reason: reader.text("reason", QUEUE_REASON_BYTES_MAX)?,
                offsets: read_untagged(reader)?,
            },
            10 => QueueChange::TallyAdded { topic_partitions: reader.u32("partitions of the topic")? },
            11 => QueueChange::Settle {
                key: IdempotencyKey(reader.array("idempotency key")?),
                action: Settlement::from_code(reader.u8("action")?)?,
            },
            12 => QueueChange::Offer {
                key: IdempotencyKey(reader.array("idempotency key")?),
                offset: Offset(reader.u64("offset")?),
            },
            13 if matches!(reader.peek(), Some(1 | 8 | 10)) => QueueChange::Create(Box::new(Self::decode(reader)?)),
            value => return Err(DecodeError::Forbidden { field: "queue change", value: value.into() }),
        })
    }
}

fn put_ranges<'a>(into: &mut BytesMut, ranges: impl ExactSizeIterator<Item = (&'a Range<Offset>, u8)>) {
    into.put_u32_le(ranges.len() as u32);
    for (offsets, tag) in ranges {
        put_numbers(into, [offsets.start.0, offsets.end.0]);
        into.put_u8(tag);
    }
}

fn read_untagged(reader: &mut Reader<'_>) -> Result<Vec<Range<Offset>>, DecodeError> {
    read_ranges(reader, |offsets, tag| (tag == 0).then_some(offsets))
}

fn read_ranges<T>(reader: &mut Reader<'_>, tagged: fn(Range<Offset>, u8) -> Option<T>) -> Result<Vec<T>, DecodeError> {
    let (mut ranges, mut previous_end) = (Vec::new(), 0);
    for _ in 0..reader.count("ranges", RANGES_MAX, RANGE_LEN)? {
        let (first, end, tag) = (reader.u64("first offset")?, reader.u64("end offset")?, reader.u8("range tag")?);
        ensure((previous_end..end).contains(&first), || format!("range {first}..{end} is empty or out of order"))?;
        let unknown = DecodeError::Forbidden { field: "range tag", value: tag.into() };
        ranges.push(tagged(Offset(first)..Offset(end), tag).ok_or(unknown)?);
        previous_end = end;
    }
    Ok(ranges)
}
