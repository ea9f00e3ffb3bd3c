//! Finds a key's records in the local replica.
//!
//! The index names candidates. Each is read, and counts only if it has the key itself and is committed. One view of the
//! partition decides which offsets exist and which transactions are open, so the result is that of one moment.

use super::partition::PartitionIndex;
use super::recent::{removals, Committed, Place};
use super::{Indexes, WAIT_MAX};
use crate::service::{Cause, Target};
use crate::stable_reader::is_committed;
use balsa_batch::{self as batch, OpenBatch, PackedError, Record};
use balsa_budget::Reservation;
use balsa_common::ids::{KeyVersion, Offset};
use balsa_common::limits::READ_RESPONSE_BYTES_MAX;
use balsa_group::driver::{CommandError, ReadOutcome};
use balsa_state::partition::PartitionView;
use balsa_storage::key_index::{hash_of, Order};
use balsa_storage::segments::ReadBatch;
use bytes::Bytes;

/// Lookups that a trim, a compaction pass or a merge may overtake.
const TRIES: usize = 8;
/// A larger batch, or a compressed one, is searched on a background thread.
const INLINE_BYTES_MAX: usize = 512 << 10;
/// What a read is expected to take of the node's memory, until its size is known.
const EXPECTED_BYTES: usize = 4 << 10;
/// The candidates that one response of a history reads.
const CANDIDATES_MAX: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub struct KeyQuery {
    pub key: Bytes,
    /// `None` asks for the newest record. Otherwise they come oldest first, with tombstones.
    pub history_from: Option<Offset>,
    /// Answer as of the replica's own end offset, without asking a majority.
    pub is_stale: bool,
    /// Only the version is needed.
    pub omits_record: bool,
}

#[derive(Default)]
pub struct KeyRecords {
    pub partition: u32,
    /// Each has one record, and its append time.
    pub batches: Vec<ReadBatch>,
    /// Of the newest record; `None` if the key is absent, and for a history.
    pub version: Option<KeyVersion>,
    /// An open transaction has a newer record of the key.
    pub is_in_transaction: bool,
    /// Where a history continues. It is complete once this is the end offset.
    pub next: Offset,
    /// The partition's offsets at that moment.
    pub stable: Offset,
    pub tail: Offset,
    pub room: Option<Reservation>,
}

/// What the log has at an offset that the index names.
enum Candidate {
    Committed(Committed),
    InOpenTransaction,
    /// It is aborted, or of another key with the same hash.
    Void,
    /// It is trimmed or compacted, perhaps since the view was taken.
    Removed,
}

struct Search<'a> {
    indexes: Indexes<'a>,
    target: &'a Target,
    index: &'a PartitionIndex,
    query: &'a KeyQuery,
    view: PartitionView,
}

impl KeyRecords {
    /// Each record with its version.
    pub fn records(&self) -> impl Iterator<Item = (Record, KeyVersion)> + '_ {
        let version = |read: &ReadBatch| KeyVersion { offset: read.base_offset, time: read.timestamp };
        self.batches.iter().flat_map(move |read| batch::records(&read.batch).zip([version(read)]))
    }
}

impl Indexes<'_> {
    pub(super) async fn find_here(self, target: &Target, query: &KeyQuery) -> Result<KeyRecords, Cause> {
        let not_yet = || Cause::NotIndexedYet { what: target.to_string() };
        let (index, memory, mut size) = (self.local(target).await?, self.service.memory(), target.read_size());
        let expected = if query.history_from.is_some() { READ_RESPONSE_BYTES_MAX / 4 } else { EXPECTED_BYTES };
        for attempt in 0..TRIES {
            let view = self.view_of(target, query.is_stale && attempt == 0).await?;
            // This node's catalog may not show yet that the index is removed, and that keys can be in any partition.
            if !view.rules.as_ref().and_then(|held| held.rules.index).is_some_and(|rule| rule.places_like(index.rule)) {
                continue;
            }
            if !index.reaches(view.tail, WAIT_MAX).await {
                return Err(not_yet());
            }
            let room = memory.room_to_read(expected, size).await?;
            let search = Search { indexes: self, target, index: &index, query, view };
            let found = match query.history_from {
                Some(from) => Box::pin(search.history(from, room.bytes_max)).await?,
                None => search.newest().await?,
            };
            let Some(found) = found else { continue };
            let bytes = *size.bytes.insert(found.batches.iter().map(|read| read.batch.len()).sum());
            size.is_large |= crate::service::large::begins_large(&found.batches);
            if let Some(room) = memory.settle_read(room, bytes) {
                return Ok(KeyRecords { room: Some(room), ..found });
            }
        }
        Err(not_yet())
    }

    /// Unless it may be stale, it has all that was acknowledged before the call.
    pub(in crate::service) async fn view_of(self, target: &Target, is_stale: bool) -> Result<PartitionView, Cause> {
        let (group, failed) = (target.group(), |source| Cause::Command { what: target.to_string(), source });
        if is_stale {
            return self.router.partition(group).ok_or_else(|| failed(CommandError::NotHosted(group)));
        }
        let point = self.service.reads().tail(target, false).await.map_err(|error| error.cause)?;
        self.router.partition_at(group, point.applied).await.map_err(failed)
    }
}

impl Search<'_> {
    fn nothing(&self) -> KeyRecords {
        let tail = self.view.tail;
        let stable = self.view.barrier().unwrap_or(tail);
        KeyRecords { partition: self.target.partition.number, next: tail, stable, tail, ..KeyRecords::default() }
    }

    /// `None` if the search must be repeated.
    async fn newest(&self) -> Result<Option<KeyRecords>, Cause> {
        let (hash, mut unread) = (hash_of(&self.query.key), self.view.start..self.view.tail);
        let (mut found, mut has_missed) = (self.nothing(), false);
        'search: loop {
            let Some(offsets) = self.index.find(hash, &unread, Order::NewestFirst).await else { return Ok(None) };
            let Some(oldest) = offsets.last() else {
                has_missed |= self.has_removed_since();
                break;
            };
            unread.end = *oldest;
            for offset in offsets {
                match self.recall_or_read(hash, offset).await? {
                    None => return Ok(None),
                    Some(Candidate::Committed(Committed { read, is_tombstone })) => {
                        found.version = (!is_tombstone).then_some(KeyVersion { offset, time: read.timestamp });
                        found.batches.extend((!is_tombstone && !self.query.omits_record).then_some(read));
                        break 'search;
                    }
                    Some(Candidate::InOpenTransaction) => found.is_in_transaction = true,
                    Some(Candidate::Removed) => has_missed = true,
                    Some(Candidate::Void) => {}
                }
            }
        }
        let is_overtaken = has_missed && Box::pin(self.is_overtaken(found.is_in_transaction)).await?;
        Ok((!is_overtaken).then_some(found))
    }

    /// Whether records were trimmed or compacted after the view was taken. The index may have left those out.
    fn has_removed_since(&self) -> bool {
        self.indexes.router.partition(self.target.group()).is_none_or(|now| removals(&now) != removals(&self.view))
    }

    /// Whether compaction may have removed a record for a newer one that the view does not show as committed. The key would
    /// seem absent, although it never was.
    async fn is_overtaken(&self, is_in_transaction: bool) -> Result<bool, Cause> {
        let now = self.indexes.view_of(self.target, false).await?;
        if (now.start, &now.compaction) == (self.view.start, &self.view.compaction) {
            return Ok(false);
        }
        if is_in_transaction || !self.index.reaches(now.tail, WAIT_MAX).await {
            return Ok(true);
        }
        let newer = self.index.find(hash_of(&self.query.key), &(self.view.tail..now.tail), Order::NewestFirst).await;
        Ok(newer.is_none_or(|offsets| !offsets.is_empty()))
    }

    /// `None` if the search must be repeated.
    async fn history(&self, from: Offset, bytes_max: usize) -> Result<Option<KeyRecords>, Cause> {
        let (hash, mut unread) = (hash_of(&self.query.key), from.max(self.view.start)..self.view.tail);
        let (mut found, mut bytes, mut candidates, mut has_missed) = (self.nothing(), 0, 0, false);
        'search: while !unread.is_empty() {
            let Some(offsets) = self.index.find(hash, &unread, Order::OldestFirst).await else { return Ok(None) };
            let Some(newest) = offsets.last() else { break };
            unread.start = newest.next();
            for offset in offsets {
                let Some(candidate) = self.read(offset).await? else { return Ok(None) };
                candidates += 1;
                if let Candidate::Committed(Committed { read, .. }) = &candidate {
                    bytes += read.batch.len();
                }
                if candidates > CANDIDATES_MAX || bytes > bytes_max && !found.batches.is_empty() {
                    found.next = offset;
                    break 'search;
                }
                match candidate {
                    Candidate::Committed(Committed { read, .. }) => {
                        found.batches.push(read);
                        (has_missed, found.is_in_transaction) = (false, false);
                    }
                    Candidate::InOpenTransaction => found.is_in_transaction = true,
                    Candidate::Removed => has_missed = true,
                    Candidate::Void => {}
                }
            }
        }
        has_missed |= self.has_removed_since();
        let lacks_newest = has_missed && found.next == found.tail && self.is_overtaken(found.is_in_transaction).await?;
        Ok((!lacks_newest).then_some(found))
    }

    async fn recall_or_read(&self, hash: u64, offset: Offset) -> Result<Option<Candidate>, Cause> {
        let (recent, key) = (&self.indexes.state.recent, &self.query.key);
        let place = Place { owner: self.index.dir.owner, removals: removals(&self.view), hash, offset };
        if let Some(record) = recent.get(place, key) {
            return Ok(Some(Candidate::Committed(record)));
        }
        let candidate = Box::pin(self.read(offset)).await?;
        // A version is looked up in order to replace it.
        if let (Some(Candidate::Committed(record)), false) = (&candidate, self.query.omits_record) {
            recent.put(place, key, record);
        }
        Ok(candidate)
    }

    /// `None` if its file or the list of aborts has just moved.
    async fn read(&self, offset: Offset) -> Result<Option<Candidate>, Cause> {
        let (router, group) = (self.indexes.router, self.target.group());
        let failed = |source| Cause::Command { what: self.target.to_string(), source };
        let mut batches = match router.read(group, offset, 1).await.map_err(failed)? {
            ReadOutcome::Batches(batches) if batches.first().is_some_and(|read| read.base_offset <= offset) => batches,
            ReadOutcome::Batches(_) | ReadOutcome::Gap { .. } | ReadOutcome::Trimmed { .. } => {
                return Ok(Some(Candidate::Removed))
            }
            ReadOutcome::NotYet | ReadOutcome::Moved(_) => return Ok(None),
            ReadOutcome::Failed(source) => return Err(Cause::of_read(self.target.to_string(), source)),
        };
        batches.truncate(1);
        let mut is_open = false;
        if batch::is_transactional(&batches[0].batch) {
            let Ok(aborts) = Box::pin(router.aborts_among(group, &self.view, &batches)).await.map_err(failed)? else {
                return Ok(None);
            };
            if !is_committed(&batches[0], &aborts) {
                return Ok(Some(Candidate::Void));
            }
            is_open = self.view.is_in_open_transaction(&batches[0]);
        }
        let read = batches.remove(0);
        let read = ReadBatch { timestamp: self.view.append_time(&read), ..read };
        let (key, is_quick) =
            (self.query.key.clone(), read.batch.len() <= INLINE_BYTES_MAX && !batch::is_packed(&read.batch));
        let pick = move || pick(&read, offset, &key);
        let picked = if is_quick { pick() } else { Box::pin(self.indexes.service.compute_large(pick)).await? };
        Ok(Some(match picked? {
            Candidate::Committed(_) if is_open => Candidate::InOpenTransaction,
            candidate => candidate,
        }))
    }
}

/// The record at an offset of a batch, as a batch of its own.
fn pick(read: &ReadBatch, offset: Offset, key: &[u8]) -> Result<Candidate, PackedError> {
    let open = OpenBatch::of(&read.batch)?;
    let Some(record) = open.record_at(offset)? else { return Ok(Candidate::Removed) };
    if record.key != Some(key) {
        return Ok(Candidate::Void);
    }
    let read = read.with_batch(open.excerpt(std::slice::from_ref(&record)).remove(0));
    Ok(Candidate::Committed(Committed { read, is_tombstone: record.is_tombstone }))
}
