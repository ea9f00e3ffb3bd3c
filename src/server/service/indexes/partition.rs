//! The index of one replica. It follows the replica's log, whether that leads or not, so a failover waits for nothing.
//!
//! It has every record up to the end offset, also those of open and aborted transactions: a lookup sorts those out.
//!
//! Invariant: the runs, the frozen table and the newest table cover the log without a gap, from its start.

use crate::router::Router;
use crate::service::large::aside;
use balsa_batch::{self as batch, OpenBatch};
use balsa_common::ids::{GroupId, Offset};
use balsa_common::watch;
use balsa_group::driver::ReadOutcome;
use balsa_state::partition::IndexRule;
use balsa_storage::key_index::{hash_of, Coverage, Entry, IndexDir, Order, Run, Table};
use balsa_storage::segments::ReadBatch;
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const READ_BYTES: usize = 1 << 20;
/// Larger reads, and compressed batches, are indexed on a background thread.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// Records collect for this long, unless a lookup waits for them.
const PAUSE: Duration = Duration::from_millis(50);
pub(super) const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(500);
/// A table is written after so many bytes of records at the latest, because a restart reads them again.
const TABLE_LOG_BYTES_MAX: usize = 256 << 20;

pub(super) struct PartitionIndex {
    pub group: GroupId,
    pub dir: IndexDir,
    pub rule: IndexRule,
    /// A table with so many entries is written. The node's indexes share its memory.
    pub table_entries_max: Arc<AtomicUsize>,
    parts: Mutex<Parts>,
    /// All lower offsets are indexed.
    covered: watch::Sender<Offset>,
    /// The highest end offset that a lookup has given up waiting for.
    missed_end: AtomicU64,
    /// Why its files cannot be opened or written.
    pub disk_error: Mutex<Option<String>>,
    /// A lookup waits for newer records.
    wanted: Notify,
    /// A table was frozen; and, with the other one, a run was written.
    pub has_frozen: Notify,
    pub has_written: Notify,
    /// A file cannot be read, so the index must be built again.
    pub is_damaged: Notify,
}

#[derive(Default)]
pub(super) struct Parts {
    pub runs: Vec<Arc<Run>>,
    /// It is being written.
    pub frozen: Option<Arc<Table>>,
    pub newest: Table,
    newest_log_bytes: usize,
}

impl PartitionIndex {
    pub fn new(group: GroupId, dir: IndexDir, rule: IndexRule, table_entries_max: Arc<AtomicUsize>) -> PartitionIndex {
        PartitionIndex {
            group,
            dir,
            rule,
            table_entries_max,
            parts: Mutex::default(),
            covered: watch::channel(Offset::ZERO).0,
            missed_end: AtomicU64::new(0),
            disk_error: Mutex::default(),
            wanted: Notify::new(),
            has_frozen: Notify::new(),
            has_written: Notify::new(),
            is_damaged: Notify::new(),
        }
    }

    pub fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock()
    }

    /// Starts from these runs, or from nothing.
    pub fn reset(&self, runs: Vec<Arc<Run>>) {
        let newest = runs.last().map(|last| Table::after(&last.coverage)).unwrap_or_default();
        let mut parts = self.parts();
        self.covered.send_replace(newest.coverage.offsets.end);
        *parts = Parts { runs, newest, ..Parts::default() };
    }

    /// Whether all offsets below `end` are indexed within this time.
    pub async fn reaches(&self, end: Offset, wait: Duration) -> bool {
        if *self.covered.borrow() >= end {
            return true;
        }
        self.wanted.notify_one();
        let mut covered = self.covered.subscribe();
        let is_reached = matches!(Box::pin(timeout(wait, covered.wait_for(|it| *it >= end))).await, Ok(Ok(_)));
        if !is_reached {
            self.missed_end.fetch_max(end.0, Ordering::Relaxed);
        }
        is_reached
    }

    /// Why lookups fail, or soon will.
    pub fn trouble(&self) -> Option<String> {
        let (covered, missed_end) = (*self.covered.borrow(), self.missed_end.load(Ordering::Relaxed));
        let lag = (covered.0 < missed_end).then(|| format!("it has reached only offset {covered} of {missed_end}"));
        self.disk_error.lock().clone().or(lag)
    }

    /// The first offsets that may have a key with this hash; none only if there are none. `None` if that is unknown for now.
    pub async fn find(&self, hash: u64, within: &Range<Offset>, order: Order) -> Option<Vec<Offset>> {
        let (in_memory, mut runs) = {
            let parts = self.parts();
            if parts.newest.coverage.offsets.end < within.end {
                return None;
            }
            let mut tables = [Some(&parts.newest), parts.frozen.as_deref()];
            if order == Order::OldestFirst {
                tables.reverse();
            }
            let found = tables
                .into_iter()
                .flatten()
                .map(|table| table.find(hash, within, order))
                .find(|found| !found.is_empty());
            if found.is_some() && order == Order::NewestFirst {
                return found;
            }
            (found.unwrap_or_default(), parts.runs.clone())
        };
        if order == Order::NewestFirst {
            runs.reverse();
        }
        for run in runs {
            match run.find(hash, within, order).await {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Some(found),
                Err(_) => {
                    // Otherwise a merge has just replaced it.
                    if self.parts().runs.iter().any(|current| Arc::ptr_eq(current, &run)) {
                        self.is_damaged.notify_one();
                    }
                    return None;
                }
            }
        }
        Some(in_memory)
    }

    /// Runs until the replica is gone.
    pub async fn follow(&self, router: &Router) {
        let Some(mut view) = router.driver().view(self.group) else { return };
        loop {
            let from = *self.covered.borrow();
            if view.borrow().tail <= from {
                if view.wait_for(|view| view.tail > from).await.is_err() {
                    return;
                }
                let _ = timeout(PAUSE, self.wanted.notified()).await;
            }
            if self.is_full() || self.index_from(router, from).await.is_err() {
                sleep(if self.is_full() { PAUSE } else { PAUSE_AFTER_FAILURE }).await;
            }
            self.freeze_if_due();
        }
    }

    /// The previous table is not written yet, as on a full disk.
    fn is_full(&self) -> bool {
        self.parts().newest.entries().len() >= 2 * self.table_entries_max.load(Ordering::Relaxed)
    }

    fn freeze_if_due(&self) {
        let mut parts = self.parts();
        let is_due = parts.newest.entries().len() >= self.table_entries_max.load(Ordering::Relaxed)
            || parts.newest_log_bytes >= TABLE_LOG_BYTES_MAX;
        if is_due && parts.frozen.is_none() {
            let next = Table::after(&parts.newest.coverage);
            parts.frozen = Some(Arc::new(std::mem::replace(&mut parts.newest, next)));
            parts.newest_log_bytes = 0;
            self.has_frozen.notify_one();
        }
    }

    async fn index_from(&self, router: &Router, from: Offset) -> io::Result<()> {
        let (coverage, rule) = (self.parts().newest.coverage.clone(), self.rule);
        let (entries, coverage, bytes) = match next_batches(router, self.group, from).await? {
            Next::Batches(batches) => {
                let bytes = batches.iter().map(|read| read.batch.len()).sum();
                let is_quick = bytes <= INLINE_BYTES_MAX && !batches.iter().any(|read| batch::is_packed(&read.batch));
                let index = move || entries_of(&batches, coverage, rule);
                let (entries, coverage) =
                    if is_quick { index() } else { aside(index).await.map_err(io::Error::other)? }?;
                (entries, coverage, bytes)
            }
            Next::NothingBelow(end) => (Vec::new(), Coverage { offsets: coverage.offsets.start..end, ..coverage }, 0),
        };
        let mut parts = self.parts();
        parts.newest.add(&entries);
        parts.newest_log_bytes += bytes;
        self.covered.send_replace(coverage.offsets.end);
        parts.newest.coverage = coverage;
        Ok(())
    }
}

pub(super) enum Next {
    Batches(Vec<ReadBatch>),
    /// The records up to this offset are trimmed or compacted.
    NothingBelow(Offset),
}

/// What the local replica has at an offset below its end.
pub(super) async fn next_batches(router: &Router, group: GroupId, from: Offset) -> io::Result<Next> {
    match router.read(group, from, READ_BYTES).await.map_err(io::Error::other)? {
        ReadOutcome::Batches(batches) if !batches.is_empty() => Ok(Next::Batches(batches)),
        ReadOutcome::Gap { end } | ReadOutcome::Trimmed { start: end } if end > from => Ok(Next::NothingBelow(end)),
        other => Err(io::Error::other(format!("cannot read offset {from}: {other:?}"))),
    }
}

/// The entries of the records that follow `coverage`, and the coverage with them.
fn entries_of(batches: &[ReadBatch], mut coverage: Coverage, rule: IndexRule) -> io::Result<(Vec<Entry>, Coverage)> {
    let mut entries = Vec::new();
    for read in batches {
        if !batch::is_marker(&read.batch) {
            let open = OpenBatch::of(&read.batch).map_err(io::Error::other)?;
            for record in open.records().map_err(io::Error::other)? {
                let Some(key) = record.key.filter(|_| record.offset >= coverage.offsets.end) else { continue };
                entries.push((hash_of(key), record.offset));
                if rule.partitions > 1 && rule.is_misplaced(rule.hash(Some(key))) {
                    coverage.misplaced = Some(record.offset);
                }
            }
        }
        coverage.offsets.end = coverage.offsets.end.max(read.end());
        coverage.last_time = read.timestamp;
    }
    Ok((entries, coverage))
}
