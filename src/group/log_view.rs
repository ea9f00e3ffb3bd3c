//! Raft's view of the log: implements `raft::Storage` over the newest entries in memory and the older ones in segments.
//!
//! Memory holds every unapplied entry, applied entries not yet sent to some member (up to a byte limit), and the terms
//! of all entries. This module reads no file: a request below the cache becomes a [`Fetch`], and Raft has to wait. Its
//! only errors are "compacted" and "temporarily unavailable", because Raft 0.7 aborts on any other.
//!
//! Entries are stored as soon as a `Ready` contains them, before they are durable: Raft drops its own copy in
//! `advance_append_async` and reads them here afterwards.

use super::effects::Fetch;
use super::terms::TermRuns;
use balsa_common::ids::{LogIndex, Term};
use balsa_common::limits::{RAFT_MESSAGE_BYTES_MAX, REPLICAS_MAX};
use balsa_storage::journal::base::Base;
use bytes::BytesMut;
use prost::Message as _;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The log as Raft sees it.
pub(crate) struct LogView {
    initial: Box<RaftState>,
    terms: TermRuns,
    /// Invariant: contiguous, through the last entry; holds every entry above `applied`.
    cached: VecDeque<Entry>,
    cached_bytes: usize,
    cached_bytes_max: usize,
    applied: LogIndex,
    /// The indexes of membership changes whose commit is not on disk yet.
    changes: BTreeSet<u64>,
    /// What a replica gets that must start at the log's oldest base.
    oldest: Option<Box<Snapshot>>,
    /// Raft asks through a shared reference; what it lacks is noted behind it.
    wanted: RefCell<Wanted>,
}

/// What Raft asked for that is not in memory.
#[derive(Default)]
struct Wanted {
    next_number: u64,
    /// Asked for, not yet handed to the driver.
    fresh: Vec<Fetch>,
    /// Under way, by number.
    open: BTreeMap<u64, OpenFetch>,
    base_open: bool,
    /// Fetched, by first index; lives for the one call that uses it.
    arrived: BTreeMap<u64, Vec<Entry>>,
}

struct OpenFetch {
    lo: u64,
    hi: u64,
    /// Whom Raft wanted them for: one for each time it asked, within a bound.
    contexts: Vec<GetEntriesContext>,
}

impl LogView {
    /// A log with entries through `terms.last_index()` in segments, followed by `entries`.
    ///
    /// # Panics
    /// If `entries` do not continue the log; the caller has checked that.
    pub(super) fn new(
        hard_state: HardState,
        conf_state: ConfState,
        terms: TermRuns,
        entries: Vec<Entry>,
        cached_bytes_max: usize,
    ) -> LogView {
        let applied = terms.last_index();
        let mut log = LogView {
            initial: Box::new(RaftState::new(hard_state, conf_state)),
            terms,
            cached: VecDeque::new(),
            cached_bytes: 0,
            cached_bytes_max,
            applied,
            changes: BTreeSet::new(),
            oldest: None,
            wanted: RefCell::default(),
        };
        log.hold(&entries);
        log
    }

    /// Stores new entries. If the first is at or below the last stored one, they replace that suffix.
    ///
    /// # Panics
    /// If that would replace an applied entry or leave a gap.
    pub(super) fn hold(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let first = LogIndex(first.index);
        assert!(first > self.applied, "entry {first} would replace an applied one; applied is {}", self.applied);
        assert!(
            first <= self.terms.last_index().next(),
            "entry {first} leaves a gap after {}",
            self.terms.last_index()
        );
        self.terms.truncate_from(first);
        while self.cached.back().is_some_and(|entry| entry.index >= first.0) {
            let dropped = self.cached.pop_back();
            self.cached_bytes -= dropped.as_ref().map_or(0, held_bytes);
        }
        self.changes.split_off(&first.0);
        for entry in entries {
            if entry.entry_type() != EntryType::EntryNormal {
                self.changes.insert(entry.index);
            }
            self.terms.push_through(LogIndex(entry.index), Term(entry.term));
            self.cached_bytes += held_bytes(entry);
            self.cached.push_back(entry.clone()); // shares the payload
        }
    }

    /// Changes the limit on applied entries in memory.
    pub(super) fn set_cache_bytes(&mut self, bytes: usize) {
        self.cached_bytes_max = bytes;
        self.applied_to(self.applied, LogIndex::ZERO);
    }

    /// Resets the log after an installed snapshot.
    pub(super) fn install(&mut self, index: LogIndex, term: Term) {
        self.terms = TermRuns::empty(index, term);
        self.cached.clear();
        self.cached_bytes = 0;
        self.applied = index;
        self.changes.clear();
        self.oldest = None;
        *self.wanted.get_mut() = Wanted { next_number: self.wanted.get_mut().next_number, ..Wanted::default() };
    }

    /// Entries through `index` are applied and on their way into segments. Those before `unsent` were sent to every
    /// member: hardly anybody will want them, and they leave the cache while they are still in the processor's. Of the
    /// others the oldest leave if there are too many.
    pub(super) fn applied_to(&mut self, index: LogIndex, unsent: LogIndex) {
        self.applied = index;
        while let Some(oldest) = self.cached.front().filter(|oldest| oldest.index <= index.0) {
            if oldest.index >= unsent.0 && self.cached_bytes <= self.cached_bytes_max {
                break;
            }
            self.cached_bytes -= held_bytes(oldest);
            self.cached.pop_front();
        }
    }

    /// Nobody needs the applied entries soon: their memory is given back.
    pub(super) fn forget_applied(&mut self) {
        self.applied_to(self.applied, self.applied.next());
        self.cached.shrink_to_fit();
    }

    /// Whether there is a membership change in `(written, commit]`. Forgets those at or below `written`.
    pub(super) fn has_change_within(&mut self, written: u64, commit: u64) -> bool {
        self.changes = self.changes.split_off(&(written + 1));
        self.changes.first().is_some_and(|change| *change <= commit)
    }

    /// Segments no longer hold entries before `first`.
    ///
    /// # Panics
    /// If an entry that is not applied would go.
    pub(super) fn trim_to(&mut self, first: LogIndex) {
        assert!(first <= self.applied.next(), "trim to {first}, but applied is {}", self.applied);
        self.terms.trim_to(first);
        while self.cached.front().is_some_and(|entry| entry.index < first.0) {
            let dropped = self.cached.pop_front();
            self.cached_bytes -= dropped.as_ref().map_or(0, held_bytes);
        }
        if self.oldest.as_ref().is_some_and(|snapshot| snapshot.get_metadata().index + 1 < first.0) {
            self.oldest = None;
        }
    }

    /// What Raft has asked for since the last call.
    pub(super) fn take_wanted(&mut self) -> Vec<Fetch> {
        std::mem::take(&mut self.wanted.get_mut().fresh)
    }

    /// Whether Raft asked for something since the last call of [`Self::take_wanted`].
    pub(super) fn wants(&self) -> bool {
        !self.wanted.borrow().fresh.is_empty()
    }

    /// Entries that were asked for. Returns for whom; [`Self::forget_fetched`] must follow once Raft was told. Entries
    /// that are not what the log held there by now are dropped: Raft asks again with its next heartbeat.
    pub(super) fn fetched(&mut self, number: u64, entries: Vec<Entry>) -> Vec<GetEntriesContext> {
        let wanted = self.wanted.get_mut();
        let Some(open) = wanted.open.remove(&number) else { return Vec::new() };
        let fits = !entries.is_empty()
            && entries.len() as u64 <= open.hi - open.lo
            && entries.iter().zip(open.lo..).all(|(entry, index)| {
                entry.index == index && self.terms.term_of(LogIndex(index)) == Some(Term(entry.term))
            });
        if !fits {
            return Vec::new();
        }
        wanted.arrived.insert(open.lo, entries);
        open.contexts
    }

    /// Forgets fetched entries: Raft has sent them, or no longer wants them.
    pub(super) fn forget_fetched(&mut self) {
        self.wanted.get_mut().arrived.clear();
    }

    /// The base for replicas that must start at the log's oldest point. Ignored if the log starts later by now.
    pub(super) fn hold_base(&mut self, base: &Base) {
        self.wanted.get_mut().base_open = false;
        if base.index.next() < self.terms.first_index() || base.index > self.applied {
            return;
        }
        let mut data = BytesMut::with_capacity(base.encoded_len());
        base.encode(&mut data);
        let metadata =
            SnapshotMetadata { conf_state: Some(base.conf_state.clone()), index: base.index.0, term: base.term.0 };
        self.oldest = Some(Box::new(Snapshot { data: data.freeze(), metadata: Some(Box::new(metadata)) }));
    }

    /// Raft asks for a base again when it next needs one.
    pub(super) fn forget_base(&mut self) {
        self.oldest = None;
    }

    /// No base can be had now.
    pub(super) fn base_unavailable(&mut self) {
        self.wanted.get_mut().base_open = false;
    }

    /// Bytes of applied entries in memory, and reads under way.
    pub(super) fn held(&self) -> (usize, usize) {
        let unapplied = self.cached.iter().rev().take_while(|entry| entry.index > self.applied.0);
        let unapplied_bytes: usize = unapplied.map(held_bytes).sum();
        (self.cached_bytes - unapplied_bytes, self.wanted.borrow().open.len())
    }

    fn cached_first(&self) -> u64 {
        self.cached.front().map_or(self.terms.last_index().0 + 1, |entry| entry.index)
    }

    fn want_entries(&self, lo: u64, hi: u64, bytes_max: u64, context: GetEntriesContext) {
        let wanted = &mut *self.wanted.borrow_mut();
        if let Some(open) = wanted.open.values_mut().find(|open| open.lo == lo) {
            if open.contexts.len() < REPLICAS_MAX {
                open.contexts.push(context);
            }
            return;
        }
        if wanted.open.len() >= REPLICAS_MAX {
            return; // the disk hangs: Raft asks again with its next heartbeat
        }
        wanted.next_number += 1;
        let number = wanted.next_number;
        let fetch = Fetch::Entries { number, lo: LogIndex(lo), hi: LogIndex(hi), bytes_max };
        wanted.fresh.push(fetch);
        wanted.open.insert(number, OpenFetch { lo, hi, contexts: vec![context] });
    }
}

/// What an entry takes in memory: of small ones much is not their bytes.
fn held_bytes(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}

/// The first of `entries` that fit into `bytes_max`, at least one.
fn take_within<'a>(entries: impl ExactSizeIterator<Item = &'a Entry> + Clone, bytes_max: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let fitting = entries.clone().take_while(|entry| {
        bytes += entry.encoded_len() as u64;
        bytes <= bytes_max
    });
    let count = fitting.count().max(1).min(entries.len());
    let mut taken = Vec::with_capacity(count);
    taken.extend(entries.take(count).cloned());
    taken
}

impl Storage for LogView {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok((*self.initial).clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let bytes_max = max_size.into();
        if low < self.terms.first_index().0 {
            return Err(StorageError::Compacted.into());
        }
        let cached_first = self.cached_first();
        if low >= cached_first {
            let (from, to) = ((low - cached_first) as usize, (high - cached_first) as usize);
            return Ok(take_within(self.cached.range(from..to), bytes_max.unwrap_or(u64::MAX)));
        }
        let bytes_max = bytes_max.unwrap_or(RAFT_MESSAGE_BYTES_MAX);
        if let Some(arrived) = self.wanted.borrow().arrived.get(&low) {
            let count = (high - low).min(arrived.len() as u64) as usize;
            return Ok(take_within(arrived[..count].iter(), bytes_max));
        }
        assert!(context.can_async(), "raft wants entries from {low} at once, which are applied and left the cache");
        self.want_entries(low, high.min(cached_first), bytes_max, context);
        Err(StorageError::LogTemporarilyUnavailable.into())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.terms.term_of(LogIndex(index)) {
            Some(term) => Ok(term.0),
            None if index < self.terms.first_index().0 => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.terms.first_index().0)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.terms.last_index().0)
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        match &self.oldest {
            Some(snapshot) if snapshot.get_metadata().index >= request_index => Ok((**snapshot).clone()),
            _ => {
                let wanted = &mut *self.wanted.borrow_mut();
                if !wanted.base_open {
                    wanted.base_open = true;
                    wanted.fresh.push(Fetch::Base);
                }
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log of ten entries behind index 1, of which `cached_bytes_max` bytes may stay once they are applied.
    fn log(cached_bytes_max: usize) -> LogView {
        let entry = |index| Entry { index, term: 1, data: vec![7; 100].into(), ..Entry::default() };
        let (index, term) = (LogIndex(1), Term(1));
        let entries = (2..=11).map(entry).collect();
        LogView::new(
            HardState::default(),
            ConfState::default(),
            TermRuns::empty(index, term),
            entries,
            cached_bytes_max,
        )
    }

    #[test]
    fn what_every_member_was_sent_leaves_once_it_is_applied() {
        let mut log = log(usize::MAX);
        log.applied_to(LogIndex(8), LogIndex(6));
        assert_eq!(log.cached_first(), 6, "a member was not sent it yet");
        log.applied_to(LogIndex(8), LogIndex(12));
        assert_eq!(log.cached_first(), 9, "it is not applied");
    }

    #[test]
    fn of_what_a_member_still_needs_so_much_stays_as_may() {
        let entry_bytes = size_of::<Entry>() + 100;
        let mut log = log(5 * entry_bytes);
        log.applied_to(LogIndex(4), LogIndex(2));
        assert_eq!(log.cached_first(), 5, "what is not applied stays, and takes the room");
        log.applied_to(LogIndex(11), LogIndex(2));
        assert_eq!((log.cached_first(), log.held()), (7, (5 * entry_bytes, 0)));
    }
}
