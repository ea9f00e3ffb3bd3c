//! The size of the records in a partition with queues, for retention by size.
//!
//! Locks and acknowledgements are entries of the same log, so the size of its segments says little about the records.

use crate::codec::{ensure, put_numbers, DecodeError, Reader};
use balsa_common::ids::Offset;
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

/// Marks are at least this far apart, and at least a 64th of all that is measured.
const STRIDE_BYTES_MIN: u64 = 64 << 10;
const STRIDE_DIVISOR: u64 = 64;
/// Strides that grow by a 64th exceed 2^64 bytes before there are this many.
const MARKS_MAX: usize = 2_048;
const MARK_LEN: usize = 16;
pub(super) const LEN_MAX: usize = 12 + MARKS_MAX * MARK_LEN;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordSizes {
    /// Of all batches since the measuring began.
    total_bytes: u64,
    /// Offsets, each with the total before it. Invariant: not empty, and ascending in both.
    marks: Arc<Vec<(Offset, u64)>>,
}

impl RecordSizes {
    pub(super) fn starting_at(tail: Offset) -> RecordSizes {
        RecordSizes { total_bytes: 0, marks: Arc::new(vec![(tail, 0)]) }
    }

    /// Earlier records are not measured.
    #[must_use]
    pub fn first(&self) -> Offset {
        self.marks[0].0
    }

    /// Of the batches from [`RecordSizes::first`] on.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.total_bytes - self.marks[0].1
    }

    /// A high offset from which the batches have at least this size; `None` if all that are measured have less.
    #[must_use]
    pub fn offset_leaving(&self, bytes: u64) -> Option<Offset> {
        self.marks.iter().rev().find(|(_, before)| self.total_bytes - before >= bytes).map(|(offset, _)| *offset)
    }

    /// `tail` follows the batch.
    pub(super) fn appended(&mut self, bytes: u64, tail: Offset) {
        self.total_bytes = self.total_bytes.saturating_add(bytes);
        let unmarked = self.total_bytes - self.marks[self.marks.len() - 1].1;
        if unmarked >= STRIDE_BYTES_MIN.max(self.bytes() / STRIDE_DIVISOR) && self.marks.len() < MARKS_MAX {
            Arc::make_mut(&mut self.marks).push((tail, self.total_bytes));
        }
    }

    pub(super) fn trimmed(&mut self, start: Offset) {
        let passed = self.marks.partition_point(|(offset, _)| *offset <= start);
        Arc::make_mut(&mut self.marks).drain(..passed.saturating_sub(1));
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.total_bytes);
        into.put_u32_le(self.marks.len() as u32);
        self.marks.iter().for_each(|(offset, before)| put_numbers(into, [offset.0, *before]));
    }

    pub(super) fn decode(reader: &mut Reader<'_>, tail: Offset) -> Result<RecordSizes, DecodeError> {
        let (total_bytes, mut marks) = (reader.u64("size of the records")?, Vec::new());
        for _ in 0..reader.count("size marks", MARKS_MAX, MARK_LEN)? {
            marks.push((Offset(reader.u64("offset of a size mark")?), reader.u64("size mark")?));
        }
        let is_within = marks.last().is_some_and(|(offset, before)| *offset <= tail && *before <= total_bytes);
        let is_ascending = marks.is_sorted_by(|one, next| one.0 < next.0 && one.1 < next.1);
        ensure(is_within && is_ascending, || "the size marks are invalid".into())?;
        Ok(RecordSizes { total_bytes, marks: Arc::new(marks) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_leaves_the_requested_bytes_and_little_more() {
        let mut sizes = RecordSizes::starting_at(Offset(5));
        (6..=100_005).for_each(|tail| sizes.appended(1_024, Offset(tail)));
        assert!(sizes.marks.len() < 300, "{} marks", sizes.marks.len());
        assert_eq!(sizes.marks[1], (Offset(69), 64 << 10));
        for records in [1, 1_000, 50_000, 100_000] {
            let left = 100_005 - sizes.offset_leaving(records * 1_024).unwrap().0;
            assert!((records..records + 100_000 / 64).contains(&left), "{left} are left of {records}");
        }
        assert_eq!(sizes.offset_leaving(100_000 * 1_024 + 1), None);
        for (start, first) in [(0, 5), (68, 5), (69, 69), (134, 133)] {
            sizes.trimmed(Offset(start));
            assert_eq!((sizes.first().0, sizes.bytes()), (first, (100_005 - first) * 1_024));
        }
    }

    #[test]
    fn marks_that_break_an_invariant_are_refused() {
        let is_read = |marks: &[(u64, u64)]| {
            let marks = Arc::new(marks.iter().map(|(offset, before)| (Offset(*offset), *before)).collect());
            let mut bytes = BytesMut::new();
            RecordSizes { total_bytes: 7, marks }.encode(&mut bytes);
            RecordSizes::decode(&mut Reader::new(&bytes.freeze()), Offset(9)).is_ok()
        };
        assert!(is_read(&[(1, 1), (9, 7)]));
        for marks in [&[][..], &[(10, 7)], &[(9, 8)], &[(1, 1), (1, 2)], &[(1, 1), (2, 1)]] {
            assert!(!is_read(marks), "{marks:?}");
        }
    }

    #[test]
    fn the_marks_stay_within_their_limit() {
        let marks = Arc::new(Vec::from_iter((1..MARKS_MAX as u64).map(|at| (Offset(at), at))));
        let mut sizes = RecordSizes { total_bytes: MARKS_MAX as u64, marks };
        (5_000..5_003).for_each(|tail| sizes.appended(1 << 20, Offset(tail)));
        assert_eq!(sizes.marks.len(), MARKS_MAX);
    }
}
