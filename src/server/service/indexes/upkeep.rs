//! Opens a replica's index, writes and merges its files, and builds it again if one is damaged.

use super::partition::{next_batches, Next, PartitionIndex, PAUSE_AFTER_FAILURE};
use crate::router::Router;
use crate::service::large::aside;
use balsa_batch::{self as batch, OpenBatch};
use balsa_common::background;
use balsa_common::ids::Offset;
use balsa_state::partition::PartitionView;
use balsa_storage::key_index::Run;
use roaring::RoaringTreemap;
use slog::{warn, Logger};
use std::future::Future;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// So many runs that were merged equally often become one.
const MERGED_AT_ONCE: usize = 4;
/// The entries of compacted records are dropped once the index has this many times as many as the log has records.
const GARBAGE_RATIO_MAX: u64 = 4;
/// How often an index without new records is checked for trimmed and compacted ones.
const IDLE_CHECK: Duration = Duration::from_secs(10);

async fn in_background<T: Send + 'static>(work: impl Future<Output = io::Result<T>> + Send + 'static) -> io::Result<T> {
    background::result_of(work).await.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into()))
}

impl PartitionIndex {
    /// Runs until it is dropped.
    pub async fn run(&self, router: &Router, log: &Logger) {
        loop {
            let Some(view) = router.partition(self.group) else {
                sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            };
            match self.noting(self.open(router, &view).await, log) {
                Ok(runs) => self.reset(runs),
                Err(_) => {
                    sleep(PAUSE_AFTER_FAILURE).await;
                    continue;
                }
            }
            let is_damaged = tokio::select! {
                biased;
                () = self.is_damaged.notified() => true,
                () = self.follow(router) => false,
                () = self.write_tables(log) => false,
                () = self.merge_runs(router) => true,
            };
            self.reset(Vec::new());
            if is_damaged {
                warn!(log, "a file of the key index is damaged; building the index again"; "group" => self.group.0,
                    "advice" => "lookups on this node fail until then; if it recurs, check the disk");
                let _ = self.dir.disk.remove_dir_all(&self.dir.path).await;
            }
            sleep(PAUSE_AFTER_FAILURE / 10).await;
        }
    }

    /// Keeps a failure for the node's status, and logs the first of a series.
    fn noting<T>(&self, result: io::Result<T>, log: &Logger) -> io::Result<T> {
        let mut noted = self.disk_error.lock();
        if let (Err(error), None) = (&result, &*noted) {
            warn!(log, "cannot open or write the key index"; "group" => self.group.0, "reason" => %error,
                "advice" => "check the disk's space and permissions; the node keeps trying");
        }
        *noted = result.as_ref().err().map(io::Error::to_string);
        result
    }

    /// The runs that were made from this very log. A data directory may have been put together from copies of different ages.
    async fn open(&self, router: &Router, view: &PartitionView) -> io::Result<Vec<Arc<Run>>> {
        let mut runs = self.dir.open(view.start).await?;
        while let Some(last) = runs.last() {
            if self.is_of_log(router, view, last).await? {
                break;
            }
            self.dir.remove(last).await?;
            runs.pop();
        }
        Ok(runs)
    }

    async fn is_of_log(&self, router: &Router, view: &PartitionView, run: &Run) -> io::Result<bool> {
        let end = run.coverage.offsets.end;
        if end > view.tail || end <= view.start || router.is_remote(self.group, Offset(end.0 - 1)) {
            return Ok(end <= view.tail);
        }
        Ok(match next_batches(router, self.group, Offset(end.0 - 1)).await? {
            Next::Batches(found) => found[0].base_offset >= end || found[0].timestamp == run.coverage.last_time,
            Next::NothingBelow(_) => true,
        })
    }

    async fn write_tables(&self, log: &Logger) {
        loop {
            let frozen = self.parts().frozen.clone();
            let Some(table) = frozen else {
                self.has_frozen.notified().await;
                continue;
            };
            let dir = self.dir.clone();
            match self.noting(in_background(async move { dir.write(&table).await }).await, log) {
                Ok(run) => {
                    let mut parts = self.parts();
                    parts.runs.push(Arc::new(run));
                    parts.frozen = None;
                    self.has_written.notify_one();
                }
                Err(_) => sleep(PAUSE_AFTER_FAILURE).await,
            }
        }
    }

    /// Returns if a run is damaged. After any other failure the runs stay as they are, and it tries again.
    async fn merge_runs(&self, router: &Router) {
        loop {
            match self.merge_once(router).await {
                Ok(true) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return,
                Ok(false) | Err(_) => drop(timeout(IDLE_CHECK, self.has_written.notified()).await),
            }
        }
    }

    /// Returns whether there was something to do.
    async fn merge_once(&self, router: &Router) -> io::Result<bool> {
        let view = router.partition(self.group).ok_or(io::ErrorKind::NotFound)?;
        let runs = self.parts().runs.clone();
        let trimmed = runs.iter().take_while(|run| run.coverage.offsets.end <= view.start).count();
        if trimmed > 0 {
            return self.replace(0..trimmed, None).await.map(|()| true);
        }
        let is_alike = |some: &[Arc<Run>]| some.iter().all(|run| run.merges == some[0].merges);
        let (merged, compacted) =
            match (self.mostly_compacted(&view, &runs), runs.windows(MERGED_AT_ONCE).position(is_alike)) {
                (Some(compacted), _) => (0..runs.len(), compacted),
                (None, Some(first)) => (first..first + MERGED_AT_ONCE, view.start..view.start),
                (None, None) => return Ok(false),
            };
        let survivors = self.offsets_with_records(router, compacted.clone()).await?;
        let has_record = move |offset: Offset| offset >= compacted.end || survivors.contains(offset.0);
        let (dir, parts) = (self.dir.clone(), runs[merged.clone()].to_vec());
        let run = in_background(async move { dir.merge(&parts, has_record).await }).await?;
        self.replace(merged, Some(run)).await.map(|()| true)
    }

    /// The compacted offsets, if most entries of the runs are for records that compaction has removed.
    fn mostly_compacted(&self, view: &PartitionView, runs: &[Arc<Run>]) -> Option<Range<Offset>> {
        let compaction = view.compaction.as_ref()?;
        let records = compaction.records() + view.tail.0.saturating_sub(compaction.clean.0);
        let slack = self.table_entries_max.load(Ordering::Relaxed) as u64;
        let entries: u64 = runs.iter().map(|run| run.entries).sum();
        (entries > GARBAGE_RATIO_MAX * (records + slack)).then_some(view.start..compaction.clean.max(view.start))
    }

    async fn offsets_with_records(&self, router: &Router, mut unread: Range<Offset>) -> io::Result<RoaringTreemap> {
        let mut offsets = RoaringTreemap::new();
        while !unread.is_empty() {
            let batches = match next_batches(router, self.group, unread.start).await? {
                Next::Batches(batches) => batches,
                Next::NothingBelow(end) => {
                    unread.start = end;
                    continue;
                }
            };
            unread.start = batches.last().map_or(unread.end, |last| last.end());
            let add = move || {
                for read in batches.iter().filter(|read| !batch::is_marker(&read.batch)) {
                    offsets.extend(OpenBatch::of(&read.batch)?.records()?.iter().map(|record| record.offset.0));
                }
                Ok::<_, batch::PackedError>(offsets)
            };
            offsets = aside(add).await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        }
        Ok(offsets)
    }

    /// Only this task removes runs, so their places are still the same.
    async fn replace(&self, places: Range<usize>, new: Option<Run>) -> io::Result<()> {
        let old = Vec::from_iter(self.parts().runs.splice(places, new.map(Arc::new)));
        // After a crash, the old runs must not be gone while the new one has no name.
        self.dir.disk.sync_dir(&self.dir.path).await?;
        for run in old {
            self.dir.remove(&run).await?;
        }
        Ok(())
    }
}
