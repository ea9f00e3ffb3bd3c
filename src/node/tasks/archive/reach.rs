//! Reports whether this node reaches the store, so that archived partitions are led by one that does. Requests cost money, so
//! it asks only at the start, and while it or a peer has failures.

use super::{Archiver, Failure, ROUND};
use balsa_peers::health::ArchiveReach;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::{sleep, timeout};

const FAILURES_MAX: u32 = 3;

impl Archiver {
    pub(super) async fn report_reach(&self) {
        let (peers, mut failures, mut has_written) = (self.router.peers(), 0, false);
        loop {
            let has_failed = self.has_failed.swap(false, Relaxed);
            let is_suspect = has_failed
                || failures > 0
                || self.router.bucket().is_ok_and(|bucket| bucket.outage().is_some())
                || peers.health().reports.values().any(|it| it.archive() == ArchiveReach::Failing);
            let is_checked = is_suspect && self.router.catalog().archive().is_some();
            let check = timeout(3 * ROUND, self.check_store(has_failed || !has_written));
            let fails = is_checked && !matches!(check.await, Ok(Ok(())));
            has_written = is_checked && !fails;
            failures = if fails { FAILURES_MAX.min(failures + 1) } else { 0 };
            peers.set_archive_reach(match failures {
                0 if is_checked => ArchiveReach::Reached,
                FAILURES_MAX => ArchiveReach::Failing,
                _ => ArchiveReach::Unknown,
            });
            sleep(ROUND).await;
        }
    }

    /// Credentials may allow only reads. But each write adds a version to the bucket, so one that worked is not repeated.
    async fn check_store(&self, with_write: bool) -> Result<(), Failure> {
        let bucket = self.checked_bucket().await?;
        if with_write {
            bucket.write_marker(self.cluster()).await?;
        }
        Ok(())
    }
}
