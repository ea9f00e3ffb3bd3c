//! Turns a fetch response into the batches to append. Pure.
//!
//! Markers, aborted batches and empty ones are dropped. If the response ends with those, one *filler* takes their place. The
//! target's end is therefore always the offset of the next fetch.
//!
//! Each batch gets its append time. Kafka has none, so there its highest timestamp stands in. The target keeps those from
//! falling, so that a lookup by time finds the same batch as in Kafka.
//!
//! A batch from Balsa also has the session, idempotency key and fence that its append changed.

use balsa_batch::{self as batch, BatchHeader, PackedError};
use balsa_common::ids::{Offset, TimestampMs};
use balsa_common::wire::internal::{CopiedBatch, CopyState};
use balsa_kafka::messages::FetchedPartition;
use bytes::{Buf, Bytes};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

const LENGTH: Range<usize> = 8..12;
const MAGIC_AT: usize = 16;

#[derive(Default)]
pub struct Converted {
    pub batches: Vec<CopiedBatch>,
    /// Of the first batch in the response, with its offsets.
    first: Option<(BatchHeader, Range<u64>)>,
    /// Compaction has removed some of these offsets from the source.
    pub has_gaps: bool,
}

/// What the source has where the copy ends.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum LastBatch {
    Same,
    Other,
    /// It may have been either.
    Compacted,
}

pub(crate) fn filler(end: u64) -> CopiedBatch {
    CopiedBatch { batch: Bytes::new(), end, epoch: -1, timestamp: -1, ..CopiedBatch::default() }
}

/// Takes the records from offset `from` on.
///
/// # Errors
/// Only if the very next batch cannot be copied.
pub fn convert(fetched: &FetchedPartition, from: u64) -> Result<Converted, String> {
    let mut aborts = Vec::from_iter(fetched.aborted_transactions.iter().flatten());
    aborts.sort_by_key(|abort| Reverse(abort.first_offset));
    let (mut converted, mut aborting, mut noted) = (Converted::default(), BTreeSet::new(), None);
    let mut rest = fetched.records.0.first().cloned().unwrap_or_default();
    let mut next_guards = Bytes::new();
    while let Some(stored) = take_batch(&mut rest) {
        let next = converted.batches.last().map_or(from, |last| last.end);
        let added = checked(&stored).and_then(|(header, offsets)| {
            if let Some((time, guards)) = batch::noted(&header, &stored) {
                noted = Some(time);
                next_guards = guards;
                return Ok(());
            }
            let guards = std::mem::take(&mut next_guards);
            while let Some(abort) = aborts.pop_if(|abort| abort.first_offset < offsets.end as i64) {
                aborting.insert(abort.producer_id);
            }
            if batch::is_marker(&stored) {
                aborting.remove(&header.producer_id);
            }
            let is_aborted = batch::is_transactional(&stored) && aborting.contains(&header.producer_id);
            converted.first.get_or_insert((header, offsets.clone()));
            if offsets.end <= next || header.base_offset >= fetched.last_stable_offset {
                return Ok(());
            }
            let mut parts = Vec::new();
            if !is_aborted && !batch::is_marker(&stored) {
                let own = u64::try_from(header.max_timestamp).ok().filter(|time| *time > 0).map(TimestampMs);
                parts = batch::for_mirror(header, &stored, Offset(next), noted.or(own))
                    .map_err(|error| error.to_string())?;
            }
            converted.has_gaps |= offsets.start > next || batch::has_gaps(&stored);
            converted.add(parts, &header, offsets.end, guards);
            Ok(())
        });
        match added {
            Err(why) if next == from => return Err(format!("cannot copy offset {next}: {why}")),
            Err(_) => break,
            Ok(()) => {}
        }
    }
    Ok(converted)
}

/// Decompresses the first batch that hides a record that is too large, so that this record has its own. Returns whether
/// there is one. Only a refusal by the target is worth this search.
pub fn split_large(batches: &mut Vec<CopiedBatch>) -> bool {
    let is_large =
        |it: &CopiedBatch| matches!(batch::admit_mirrored(it.batch.clone()), Err(PackedError::RecordTooLong { .. }));
    let Some(at) = batches.iter().position(is_large) else { return false };
    let time = batch::append_time(&batches[at].batch);
    let dated = |parts: Vec<Bytes>| parts.iter().map(|part| batch::with_append_time(part, time)).collect();
    batch::unpack(&batches[at].batch).map(|parts| replace(batches, at, dated(parts))).is_ok()
}

/// Finds the first batch that no partition accepts, if there is one. Either it repairs that, or it drops everything from the
/// offending record on and returns why.
pub fn cut_at_refused(batches: &mut Vec<CopiedBatch>, clears_timestamps: bool) -> Option<Option<String>> {
    let refusal = |it: &CopiedBatch| batch::admit_mirrored(it.batch.clone()).err().filter(|_| !it.batch.is_empty());
    let (at, error) = batches.iter().enumerate().find_map(|(at, it)| Some((at, refusal(it)?)))?;
    let (offset, why) = match batch::without_old_timestamps(&batches[at].batch) {
        Some((offset, parts)) => {
            replace(batches, at, parts);
            if clears_timestamps {
                return Some(None);
            }
            (offset, "its timestamp is before 1970; --clear-old-timestamps copies it without one".into())
        }
        None => (batch::offsets_of(&batches[at].batch)?.start, error.to_string()),
    };
    batches.retain(|it| it.end <= offset.0);
    Some(Some(format!("cannot copy offset {offset}: {why}")))
}

fn replace(batches: &mut Vec<CopiedBatch>, at: usize, parts: Vec<Bytes>) {
    let whole = batches[at].clone();
    let parts = parts.into_iter().map(|batch| match batch::offsets_of(&batch).map(|offsets| offsets.end.0) {
        Some(end) if end < whole.end => CopiedBatch { batch, epoch: whole.epoch, ..filler(end) },
        _ => CopiedBatch { batch, ..whole.clone() },
    });
    batches.splice(at..=at, parts);
}

/// Kafka may cut the last batch of a response short.
fn take_batch(rest: &mut Bytes) -> Option<Bytes> {
    let len = LENGTH.end + rest.get(LENGTH)?.get_u32() as usize;
    (len <= rest.len()).then(|| rest.split_to(len))
}

fn checked(stored: &[u8]) -> Result<(BatchHeader, Range<u64>), String> {
    if stored.get(MAGIC_AT).is_some_and(|magic| *magic != 2) {
        return Err("it has a message format from before Kafka 0.11".into());
    }
    let header = batch::checked_header(stored).map_err(|error| error.to_string())?;
    let offsets = batch::offsets_of(stored).ok_or("its offsets are negative")?;
    Ok((header, offsets.start.0..offsets.end.0))
}

impl Converted {
    pub(crate) fn only(batch: Option<CopiedBatch>) -> Converted {
        Converted { batches: Vec::from_iter(batch), ..Converted::default() }
    }

    fn add(&mut self, parts: Vec<Bytes>, header: &BatchHeader, end: u64, guards: Bytes) {
        self.batches.pop_if(|last| last.batch.is_empty() && last.guards.is_empty());
        for batch in parts {
            let end = batch::offsets_of(&batch).map_or(end, |offsets| offsets.end.0);
            self.batches.push(CopiedBatch { batch, epoch: header.leader_epoch, ..filler(end) });
        }
        let last = self.batches.pop_if(|last| last.end == end).unwrap_or_else(|| filler(end));
        let timestamp = if header.records_count > 0 { header.max_timestamp } else { -1 };
        self.batches.push(CopiedBatch { epoch: header.leader_epoch, timestamp, guards, ..last });
    }

    /// For a fetch of the last copied offset: whether the source still has the same batch there. `None` if it sent nothing.
    ///
    /// Leader epochs alone cannot tell: a broker that is restored from a copy of its disk uses them again.
    pub(crate) fn last_batch(&self, state: &CopyState, compacts: bool) -> Option<LastBatch> {
        let (header, offsets) = self.first.as_ref()?;
        Some(match header.max_timestamp {
            _ if header.records_count == 0 || offsets.start >= state.end => LastBatch::Compacted,
            _ if offsets.end != state.end => LastBatch::Other,
            newest if newest == state.last_timestamp => LastBatch::Same,
            newest if compacts && newest < state.last_timestamp => LastBatch::Compacted,
            _ => LastBatch::Other,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
