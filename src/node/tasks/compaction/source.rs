//! Reads the records of a pass, and chooses the survivors.
//!
//! The last record of a pass always survives, even an expired tombstone. Consumers that read up to the end offset, such as
//! Kafka Connect, would otherwise wait for ever.
//!
//! A pass stays below the last stable offset. It ignores aborted batches and markers, and makes the survivors plain.

use super::keys::KeyIndex;
use super::{Shared, Stop};
use balsa_batch::{self as batch, OpenBatch, StoredRecord};
use balsa_common::ids::{GroupId, Offset};
use balsa_common::limits::COMPACTED_PIECE_BYTES_MIN;
use balsa_group::driver::ReadOutcome;
use balsa_server::stable_reader::is_committed;
use balsa_state::partition::Keep;
use balsa_storage::segments::ReadBatch;
use std::ops::Range;

/// Reading this many bytes is throttled like writing one.
const READS_PER_WRITE: usize = 8;
/// How often in a row a file may be replaced just before it is read.
const READ_TRIES: usize = 4;

/// The offsets `cursor..through` of a partition.
pub(super) struct Source<'a> {
    pub shared: &'a Shared,
    pub group: GroupId,
    pub cursor: Offset,
    /// The first offset that was uncompacted when this leader started.
    pub clean: Offset,
    pub through: Offset,
    /// Tombstones below this offset are removed.
    pub horizon: Offset,
}

impl Source<'_> {
    pub(crate) async fn index_keys(&self) -> Result<KeyIndex, Stop> {
        let (mut keys, mut unread) = (KeyIndex::default(), self.clean..self.through);
        while !unread.is_empty() {
            let earlier = self.clean..unread.start;
            while !unread.is_empty() && !keys.is_full() {
                self.visit_next(&mut unread, |record, bytes| keys.add(record, bytes)).await?;
            }
            if unread.is_empty() {
                break;
            }
            let mut older = self.cursor..unread.start;
            while !older.is_empty() {
                let mark = |record: &StoredRecord<'_>, bytes: u32| {
                    if keys.mark(record) && earlier.contains(&record.offset) {
                        keys.live_bytes = keys.live_bytes.saturating_sub(bytes.into());
                    }
                };
                self.visit_next(&mut older, mark).await?;
            }
            keys.clear();
        }
        Ok(keys)
    }

    /// Visits the next records, each with its share of its batch's size.
    async fn visit_next(
        &self,
        unread: &mut Range<Offset>,
        mut visit: impl FnMut(&StoredRecord<'_>, u32),
    ) -> Result<(), Stop> {
        let (wanted, batches) = self.read_next(unread).await?;
        for read in batches.into_iter().filter(|read| !batch::is_marker(&read.batch)) {
            let open = OpenBatch::of(&read.batch)?;
            let records = open.records()?;
            let bytes = Keep::len_of(&read).div_ceil(records.len().max(1)) as u32;
            records.iter().filter(|record| wanted.contains(&record.offset)).for_each(|record| visit(record, bytes));
        }
        Ok(())
    }

    /// Takes some offsets from the front of `unread`, and returns them with the batches that overlap them.
    pub(crate) async fn read_next(&self, unread: &mut Range<Offset>) -> Result<(Range<Offset>, Vec<ReadBatch>), Stop> {
        let (Shared { router, metrics, pace, .. }, from) = (self.shared, unread.start);
        let mut tries = 1..READ_TRIES;
        let (mut batches, aborts) = loop {
            let (outcome, aborts) = router.read_stable(self.group, from, 4 * COMPACTED_PIECE_BYTES_MIN).await?;
            match outcome {
                ReadOutcome::Batches(batches) => break (batches, aborts),
                ReadOutcome::Trimmed { start: next } | ReadOutcome::Gap { end: next } => {
                    unread.start = next;
                    return Ok((next..next, Vec::new()));
                }
                ReadOutcome::Moved(_) if tries.next().is_some() => {}
                ReadOutcome::Moved(error) | ReadOutcome::Failed(error) => return Err(error.into()),
                ReadOutcome::NotYet => return Err(Stop::Interrupted),
            }
        };
        let mirrored = router.partition(self.group).and_then(|it| it.mirror).map_or(Offset::ZERO, |it| it.end);
        for read in &batches {
            // Records that a faulty read has skipped must not become a gap on all replicas.
            if read.base_offset > unread.start.max(self.clean).max(mirrored) {
                return Err(Stop::Stuck(format!("the record at offset {} cannot be read", unread.start)));
            }
            unread.start = read.end();
        }
        batches.retain(|read| read.base_offset < unread.end);
        let bytes: usize = batches.iter().map(|read| read.batch.len()).sum();
        metrics.compaction.read_bytes.add(bytes as u64);
        pace.wait(metrics, bytes / READS_PER_WRITE).await;
        let is_last_marker = |read: &ReadBatch| read.end() == self.through && batch::is_marker(&read.batch);
        batches.retain(|read| is_committed(read, &aborts) || is_last_marker(read));
        Ok((from..unread.start.min(unread.end), batches))
    }

    /// What remains of a batch, and whether that includes a tombstone that can expire.
    pub fn survivors(
        &self,
        keys: &KeyIndex,
        read: &ReadBatch,
        wanted: &Range<Offset>,
    ) -> Result<(Vec<ReadBatch>, bool), Stop> {
        if batch::is_marker(&read.batch) {
            return Ok((vec![read.clone()], false));
        }
        let open = OpenBatch::of(&read.batch)?;
        let mut records = open.records()?;
        let count = records.len();
        let can_expire = |record: &StoredRecord<'_>| record.is_tombstone && record.offset.next() < self.through;
        let has_expired = |record: &StoredRecord<'_>| can_expire(record) && record.offset < self.horizon;
        records.retain(|record| wanted.contains(&record.offset) && !has_expired(record) && !keys.is_superseded(record));
        let batches = match records.len() == count {
            true if batch::is_transactional(&read.batch) => {
                vec![batch::without_transaction(&read.batch).expect("it was just opened")]
            }
            // A slice would keep the whole chunk that was read in memory, for each of a piece's batches.
            true => vec![read.batch.to_vec().into()],
            false => open.with_only(&records),
        };
        Ok((batches.into_iter().map(|batch| read.with_batch(batch)).collect(), records.iter().any(can_expire)))
    }
}
