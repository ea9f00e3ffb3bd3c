//! Chooses the records that a worker gets from batches that the leader has read. Pure.
//!
//! A batch that is chosen in full is sent as it is stored. Of any other, only the chosen records are sent.

use crate::service::large::begins_large;
use crate::stable_reader::is_committed;
use balsa_batch::{self as batch, OpenBatch, PackedError};
use balsa_common::ids::Offset;
use balsa_state::partition::{Abort, Queue, Run, Span};
use balsa_storage::segments::ReadBatch;
use std::ops::Range;
use std::sync::Arc;

/// A larger compressed batch is opened on a background thread.
const INLINE_PACKED_BYTES_MAX: usize = 64 << 10;

/// What still fits into a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub records: usize,
    bytes: usize,
    is_unused: bool,
}

impl Budget {
    pub fn new(records: usize, bytes: usize) -> Budget {
        Budget { records, bytes, is_unused: true }
    }

    pub fn is_spent(&self) -> bool {
        self.records == 0
    }

    fn take(&mut self, records: usize, bytes: usize) -> bool {
        let fits = records <= self.records && (bytes <= self.bytes || (self.is_unused && records == 1));
        if fits {
            *self =
                Budget { records: self.records - records, bytes: self.bytes.saturating_sub(bytes), is_unused: false };
        }
        fits
    }
}

pub(super) struct Selection {
    pub runs: Vec<Run>,
    pub batches: Vec<ReadBatch>,
    pub budget: Budget,
    queue: Arc<Queue>,
    /// The offsets below it have been considered.
    cursor: Offset,
    /// How many more records may be in flight.
    spare: u64,
    deliveries_max: u8,
    decompresses: bool,
    /// A record did not fit, so nothing after it is considered.
    is_complete: bool,
}

impl Selection {
    /// `from` is where the read began.
    pub fn new(
        queue: Arc<Queue>,
        from: Offset,
        capacity: u64,
        deliveries_max: u8,
        budget: Budget,
        decompresses: bool,
    ) -> Selection {
        let (runs, batches, spare) = (Vec::new(), Vec::new(), capacity.saturating_sub(queue.in_flight()));
        Selection {
            runs,
            batches,
            budget,
            queue,
            cursor: from,
            spare,
            deliveries_max,
            decompresses,
            is_complete: false,
        }
    }

    pub fn is_slow(batches: &[ReadBatch]) -> bool {
        begins_large(batches)
            || batches.iter().any(|it| batch::is_packed(&it.batch) && it.batch.len() > INLINE_PACKED_BYTES_MAX)
    }

    /// Any offset between the batches counts as a gap.
    pub fn among(mut self, batches: &[ReadBatch], aborts: &[Abort]) -> Result<Selection, PackedError> {
        for read in batches {
            self.skip_to(read.base_offset);
            if !self.has_available(&(self.cursor..read.end())) {
                self.cursor = self.cursor.max(read.end());
            } else if !is_committed(read, aborts) {
                self.skip_to(read.end());
            } else if self.budget.is_spent() {
                break;
            } else if !self.take_batch(read) {
                self.take_records(read)?;
            }
            if self.is_complete {
                break;
            }
        }
        Ok(self)
    }

    fn take_batch(&mut self, read: &ReadBatch) -> bool {
        let must_open = batch::has_gaps(&read.batch) || (self.decompresses && batch::is_packed(&read.batch));
        let is_taken = !must_open
            && read.base_offset >= self.queue.first_unread()
            && u64::from(read.count) <= self.spare
            && self.budget.take(read.count as usize, read.batch.len());
        if is_taken {
            self.spare -= u64::from(read.count);
            self.advance(read.end(), false);
            self.batches.push(read.clone());
        }
        is_taken
    }

    fn take_records(&mut self, read: &ReadBatch) -> Result<(), PackedError> {
        let open = OpenBatch::of(&read.batch)?;
        let mut records = open.records()?;
        records.retain(|record| !self.is_complete && self.take_record(record.offset, record.bytes()));
        self.batches.extend(open.excerpt(&records).into_iter().map(|batch| read.with_batch(batch)));
        if !self.is_complete {
            self.skip_to(read.end());
        }
        Ok(())
    }

    fn take_record(&mut self, offset: Offset, bytes: usize) -> bool {
        self.skip_to(offset);
        let offsets = self.cursor..offset.next();
        if !self.has_available(&offsets) {
            self.cursor = self.cursor.max(offsets.end);
            return false;
        }
        let deliveries = self.queue.overlapping(&offsets).first().map(|span| span.deliveries);
        // A record that crashes its workers must not use up the last delivery of its neighbours.
        let goes_alone = deliveries.is_some_and(|count| count >= self.deliveries_max.saturating_sub(1).max(2));
        if (deliveries.is_none() && self.spare == 0) || (goes_alone && !self.budget.is_unused) {
            self.is_complete = true;
            return false;
        }
        let is_taken = self.budget.take(1, bytes);
        if is_taken {
            self.spare -= u64::from(deliveries.is_none());
            self.advance(offsets.end, false);
        }
        if goes_alone || !is_taken {
            (self.budget.records, self.is_complete) = (0, true);
        }
        is_taken
    }

    fn has_available(&self, offsets: &Range<Offset>) -> bool {
        !offsets.is_empty()
            && (offsets.end > self.queue.first_unread()
                || self.queue.overlapping(offsets).iter().any(Span::is_available))
    }

    /// There is nothing to deliver between the cursor and `end`.
    fn skip_to(&mut self, end: Offset) {
        if self.has_available(&(self.cursor..end)) {
            self.advance(end, true);
        }
        self.cursor = self.cursor.max(end);
    }

    fn advance(&mut self, end: Offset, is_gap: bool) {
        match self.runs.last_mut() {
            Some(last) if (last.offsets.end, last.is_gap) == (self.cursor, is_gap) => last.offsets.end = end,
            _ => self.runs.push(Run { offsets: self.cursor..end, is_gap }),
        }
        self.cursor = end;
    }
}
