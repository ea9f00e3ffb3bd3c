//! The queues in a partition's snapshot.
//!
//! ```text
//! last lock u64 | queues u32 x { group | first unread offset u64 | spans u32 x span }                   both ascending
//! span: first u64 | count u16 | deliveries u8 | state u8 | [holder u64 | lock u64 | lock ms u32]
//! ```
//!
//! States: 0 = available, 1 = locked, and the lock follows, 2 = out of deliveries, 3 = rejected.
//!
//! From level 5 on, the sizes and each queue's tally may follow:
//!
//! ```text
//! record bytes u64 | marks u32 x { offset u64 | bytes before it u64 }
//! for each queue: has tally u8 | [unaccepted 5 x u64 | topic partitions u32 | old gaps u64 | below offset u64
//!                                 reasons u32 x { offset u64 | reason }]                                ascending
//! ```
//!
//! From level 7 on, another section has one byte for each queue: whether it has safe defaults. It is absent if none has.

use super::tally::OldGaps;
use super::{sizes, Holder, Lock, Queue, Queues, RecordSizes, RecordState, Span, Tally, Unaccepted};
use crate::codec::{ensure, put_numbers, put_text, DecodeError, Reader};
use balsa_common::ids::Offset;
use balsa_common::limits::{
    CONSUMER_NAME_BYTES_MAX, QUEUES_MAX, QUEUES_SHARED_RECORDS, QUEUE_REASONS_MAX, QUEUE_REASON_BYTES_MAX,
    QUEUE_RECORDS_MAX, QUEUE_RESERVED_RECORDS,
};
use bytes::{BufMut, BytesMut};
use std::ops::RangeInclusive;
use std::sync::Arc;

const HEADER_LEN: usize = 12;
const QUEUE_LEN_MIN: usize = 14;
const SPAN_LEN_MIN: usize = 12;
const SPAN_LEN_MAX: usize = 32;
const TALLY_LEN_MIN: usize = 65;
const REASON_LEN_MIN: usize = 10;
pub(crate) const LEN_MAX: usize = HEADER_LEN
    + QUEUES_MAX * (QUEUE_LEN_MIN + CONSUMER_NAME_BYTES_MAX + QUEUE_RESERVED_RECORDS * SPAN_LEN_MAX)
    + QUEUES_SHARED_RECORDS * SPAN_LEN_MAX
    + sizes::LEN_MAX
    + QUEUES_MAX * TALLY_LEN_MIN
    + QUEUE_REASONS_MAX * (REASON_LEN_MIN + QUEUE_REASON_BYTES_MAX);
const _: () = assert!(QUEUE_RECORDS_MAX <= u16::MAX as usize);

impl Queues {
    pub(in crate::partition) fn snapshot_bytes(&self) -> usize {
        self.by_group.values().map(|queue| queue.spans.len() * SPAN_LEN_MAX).sum()
    }

    pub(in crate::partition) fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.last_lock);
        into.put_u32_le(self.by_group.len() as u32);
        for (group, queue) in &self.by_group {
            put_text(into, group);
            into.put_u64_le(queue.next.0);
            into.put_u32_le(queue.spans.len() as u32);
            queue.spans.iter().for_each(|span| span.encode(into));
        }
        let Some(sizes) = &self.sizes else { return };
        sizes.encode(into);
        for queue in self.by_group.values() {
            into.put_u8(queue.tally.is_some().into());
            queue.tally.iter().for_each(|tally| tally.encode(into));
        }
    }

    pub(in crate::partition) fn encode_defaults(&self, into: &mut BytesMut) {
        if self.by_group.values().any(|queue| queue.has_safe_defaults) {
            self.by_group.values().for_each(|queue| into.put_u8(queue.has_safe_defaults.into()));
        }
    }

    pub(in crate::partition) fn decode_defaults(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for queue in self.by_group.values_mut().map(Arc::make_mut) {
            queue.has_safe_defaults = reader.flag("safe defaults")?;
        }
        ensure(self.by_group.values().any(|queue| queue.has_safe_defaults), || "no queue has safe defaults".into())
    }

    /// `log` runs from the start offset to the end offset.
    pub(in crate::partition) fn decode(
        reader: &mut Reader<'_>,
        log: RangeInclusive<Offset>,
    ) -> Result<Queues, DecodeError> {
        let mut queues = Queues { last_lock: reader.u64("last lock")?, ..Queues::default() };
        ensure(queues.last_lock <= i64::MAX as u64, || "the last lock is out of range".into())?;
        for _ in 0..reader.count("queues", QUEUES_MAX, QUEUE_LEN_MIN)? {
            let group = reader.text("group", CONSUMER_NAME_BYTES_MAX)?;
            let require = |holds, what| ensure(holds, || format!("the queue of group {group:?} {what}"));
            require(queues.by_group.keys().next_back() < Some(&group), "is out of order")?;
            let mut queue = Queue::starting_at(Offset(reader.u64("first unread offset")?));
            require(log.contains(&queue.next), "is outside the log")?;
            for _ in 0..reader.count("spans", QUEUE_RECORDS_MAX, SPAN_LEN_MIN)? {
                let span = Span::decode(reader)?;
                let follows = queue.spans.last().is_none_or(|last| last.offsets.end <= span.offsets.start);
                require(follows && span.count() > 0 && span.offsets.end <= queue.next, "has invalid offsets")?;
                let was_issued = |lock: Lock| lock.number <= queues.last_lock && span.deliveries > 0;
                require(span.lock().is_none_or(was_issued), "has an invalid lock")?;
                queue.spans.push(span);
            }
            require(queue.in_flight() <= QUEUE_RECORDS_MAX as u64, "has too many records in flight")?;
            queues.by_group.insert(group, Arc::new(queue));
        }
        Ok(queues)
    }

    pub(in crate::partition) fn decode_tallies(
        &mut self,
        reader: &mut Reader<'_>,
        tail: Offset,
    ) -> Result<(), DecodeError> {
        self.sizes = Some(RecordSizes::decode(reader, tail)?);
        let mut reasons_max = QUEUE_REASONS_MAX;
        for queue in self.by_group.values_mut().map(Arc::make_mut) {
            if reader.flag("tally")? {
                queue.tally = Some(Tally::decode(reader, queue, reasons_max)?);
                reasons_max -= queue.reason_count();
            }
        }
        Ok(())
    }
}

impl Tally {
    fn encode(&self, into: &mut BytesMut) {
        put_numbers(into, self.unaccepted.counts());
        into.put_u32_le(self.topic_partitions);
        put_numbers(into, [self.old_gaps.count, self.old_gaps.below.0]);
        into.put_u32_le(self.reasons.len() as u32);
        for (offset, reason) in &self.reasons {
            into.put_u64_le(offset.0);
            put_text(into, reason);
        }
    }

    fn decode(reader: &mut Reader<'_>, queue: &Queue, reasons_max: usize) -> Result<Tally, DecodeError> {
        let mut counts = [0; 5];
        for count in &mut counts {
            *count = reader.u64("unaccepted records")?;
        }
        let mut tally = Tally {
            unaccepted: Unaccepted::from_counts(counts),
            topic_partitions: reader.u32("partitions of the topic")?,
            old_gaps: OldGaps { count: reader.u64("old gaps")?, below: Offset(reader.u64("end of the old gaps")?) },
            reasons: Default::default(),
        };
        for _ in 0..reader.count("reasons", reasons_max, REASON_LEN_MIN)? {
            let offset = Offset(reader.u64("offset of a reason")?);
            let follows = tally.reasons.keys().next_back() < Some(&offset);
            ensure(follows && queue.may_have_reason(offset), || format!("offset {offset} cannot have a reason"))?;
            tally.reasons.insert(offset, reader.text("reason", QUEUE_REASON_BYTES_MAX)?);
        }
        Ok(tally)
    }
}

impl Span {
    fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.offsets.start.0);
        into.put_u16_le(self.count() as u16);
        into.put_u8(self.deliveries);
        match self.state {
            RecordState::Available => into.put_u8(0),
            RecordState::Locked(Lock { holder, number, duration_ms }) => {
                into.put_u8(1);
                put_numbers(into, [holder.0, number]);
                into.put_u32_le(duration_ms);
            }
            RecordState::Failed { is_rejected } => into.put_u8(2 + u8::from(is_rejected)),
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Span, DecodeError> {
        let (first, count, deliveries) =
            (reader.u64("first offset")?, reader.u16("records")?, reader.u8("deliveries")?);
        let state = match reader.u8("record state")? {
            0 => RecordState::Available,
            1 => RecordState::Locked(Lock {
                holder: Holder(reader.u64("holder")?),
                number: reader.u64("lock")?,
                duration_ms: reader.u32("lock duration")?,
            }),
            code @ (2 | 3) => RecordState::Failed { is_rejected: code == 3 },
            value => return Err(DecodeError::Forbidden { field: "record state", value: value.into() }),
        };
        Ok(Span { offsets: Offset(first)..Offset(first.saturating_add(count.into())), deliveries, state })
    }
}
