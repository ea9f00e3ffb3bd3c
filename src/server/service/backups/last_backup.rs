//! The start time of the last completed backup, for monitoring.
//!
//! Only the client knows when a backup is complete, so it reports that to the nodes. The time is not replicated state: each
//! node saves it in a file, and adopts a later one from its peers during a scrape (`peer_figures`). Losing a report or the
//! file can only make the backup look older than it is.

use super::Backups;
use crate::service::ServiceError;
use balsa_common::backoff::Backoff;
use balsa_common::ids::TimestampMs;
use balsa_common::watch;
use balsa_storage::disk::{self, Disk};
use futures::future::BoxFuture;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// One line: milliseconds since the Unix epoch.
const FILE: &str = "LAST_BACKUP";
const FILE_BYTES_MAX: u64 = 32;
/// A time further in the future came from a wrong clock. It is ignored, or it would hide missing backups.
const FUTURE_MS_MAX: u64 = 60_000;
/// How long a report waits for the file to be written.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Zero means that there has been no backup.
pub(super) struct LastBackup {
    known: watch::Sender<TimestampMs>,
    /// `None` until the file has been read.
    saved: watch::Sender<Option<TimestampMs>>,
}

impl Default for LastBackup {
    fn default() -> LastBackup {
        LastBackup { known: watch::Sender::new(TimestampMs::ZERO), saved: watch::Sender::new(None) }
    }
}

impl Backups<'_> {
    /// The background task that loads the time from `dir`, and saves every change.
    #[must_use]
    pub fn persist_last_backup(self, disk: Arc<dyn Disk>, dir: PathBuf) -> BoxFuture<'static, ()> {
        let service = self.service.clone();
        Box::pin(async move {
            let backups = service.backups();
            let (path, mut known) = (dir.join(FILE), backups.state.last_backup.known.subscribe());
            let stored = disk::read_file(&*disk, &path, FILE_BYTES_MAX).await.unwrap_or_default();
            let mut saved = TimestampMs(String::from_utf8_lossy(&stored).trim().parse().unwrap_or(0));
            // Kept even if it seems to be in the future: the clock may not be set yet after a reboot.
            let reported = backups.state.last_backup.known.send_replace(saved);
            backups.learn_of_backup(reported);
            let mut backoff = Backoff::STORAGE;
            loop {
                backups.state.last_backup.saved.send_replace(Some(saved));
                let Ok(time) = known.wait_for(|time| *time != saved).await.map(|time| *time) else { return };
                match disk::replace_file(&*disk, &path, format!("{}\n", time.0).into()).await {
                    Ok(()) => (saved, backoff) = (time, Backoff::STORAGE),
                    Err(_) => backoff.wait().await, // the node must keep serving on a full disk
                }
            }
        })
    }

    /// Records that the backup which started at `time` is complete.
    ///
    /// # Errors
    /// Without the permission to take backups.
    pub async fn report_backup(self, time: TimestampMs) -> Result<(), ServiceError> {
        self.service.access().permit_backup()?;
        self.learn_of_backup(time.min(self.service.clock().now()));
        let (known, mut saved) = (*self.state.last_backup.known.borrow(), self.state.last_backup.saved.subscribe());
        let _ = timeout(SAVE_TIMEOUT, saved.wait_for(|saved| *saved == Some(known))).await;
        Ok(())
    }

    pub fn learn_of_backup(self, time: TimestampMs) {
        self.state.last_backup.known.send_if_modified(|known| {
            let is_later = self.plausible(time) > self.plausible(*known);
            if is_later {
                *known = time;
            }
            is_later
        });
    }

    pub fn last_backup(self) -> Option<TimestampMs> {
        self.plausible(*self.state.last_backup.known.borrow())
    }

    /// In seconds, and infinite without a backup. `None` until the file has been read.
    pub(in crate::service) fn backup_age(self) -> Option<f64> {
        self.state.last_backup.saved.borrow().as_ref()?;
        Some(
            self.last_backup()
                .map_or(f64::INFINITY, |time| self.service.clock().now().0.saturating_sub(time.0) as f64 / 1e3),
        )
    }

    fn plausible(self, time: TimestampMs) -> Option<TimestampMs> {
        (1..=self.service.clock().now().0 + FUTURE_MS_MAX).contains(&time.0).then_some(time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::serving::ServingNode;
    use balsa_access::{Kind, Operation};
    use balsa_storage::disk::sim::SimDisk;

    async fn started_on(disk: &SimDisk) -> ServingNode {
        let stub = ServingNode::among(1).await;
        assert_eq!(stub.service.backups().backup_age(), None);
        tokio::spawn(stub.service.backups().persist_last_backup(Arc::new(disk.clone()), "/".into()));
        stub.service.backups().state.last_backup.saved.subscribe().wait_for(Option::is_some).await.unwrap();
        stub
    }

    #[tokio::test]
    async fn the_latest_permitted_report_survives_a_crash() {
        let disk = SimDisk::new();
        let stub = started_on(&disk).await;
        assert_eq!(stub.service.backups().backup_age(), Some(f64::INFINITY));
        stub.allow_ann(&[(Operation::Describe, Kind::Cluster, "")]);
        assert!(stub.user("ann").await.backups().report_backup(TimestampMs(9)).await.unwrap_err().is_denial());
        for time in [5, 7, 6] {
            stub.service.backups().report_backup(TimestampMs(time)).await.unwrap();
        }
        assert_eq!(started_on(&disk.crash(0)).await.service.backups().last_backup(), Some(TimestampMs(7)));
    }

    #[tokio::test]
    async fn a_time_from_a_clock_that_was_ahead_does_not_hide_missing_backups() {
        let stub = started_on(&SimDisk::new()).await;
        stub.clock.set_skew_ms(86_400_000);
        let tomorrow = stub.clock.now();
        stub.service.backups().report_backup(tomorrow).await.unwrap();
        stub.clock.set_skew_ms(0);
        assert_eq!(stub.service.backups().backup_age(), Some(f64::INFINITY));
        stub.service.backups().report_backup(TimestampMs(stub.clock.now().0 - 3_600_000)).await.unwrap();
        stub.service.backups().learn_of_backup(tomorrow);
        assert!((3_600.0..3_660.0).contains(&stub.service.backups().backup_age().unwrap()));
    }
}
