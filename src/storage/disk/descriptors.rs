//! Counts the file descriptors of open files, and retries operations that fail for lack of them.
//!
//! Such a failure says nothing about the disk, and the listener closes connections to end it. Writes and syncs never fail
//! in this way, so none is repeated.

use super::BoxFuture;
use rustix::io::Errno;
use rustix::process::{getrlimit, Resource};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(20);
/// After 20 s, the node's own files must be the cause, and its log should say so.
const RETRIES_MAX: u32 = 1_000;

static OPEN: AtomicU64 = AtomicU64::new(0);

/// Counts one descriptor until it is dropped.
pub(super) struct Counted(());

impl Counted {
    pub fn new() -> Counted {
        OPEN.fetch_add(1, Relaxed);
        Counted(())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Relaxed);
    }
}

/// Files may take half of the limit, so that connections and short-lived files still fit.
pub(super) fn are_scarce() -> bool {
    getrlimit(Resource::Nofile).current.is_some_and(|limit| OPEN.load(Relaxed) > limit / 2)
}

/// The first attempt starts at once, like every operation of a disk.
pub(super) fn retrying<T: Send + 'static>(
    attempt: impl Fn() -> BoxFuture<io::Result<T>> + Send + 'static,
) -> BoxFuture<io::Result<T>> {
    let mut running = attempt();
    Box::pin(async move {
        for _ in 0..RETRIES_MAX {
            match running.await {
                Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {}
                result => return result,
            }
            tokio::time::sleep(PAUSE).await;
            running = attempt();
        }
        running.await
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicU32;

    #[tokio::test(start_paused = true)]
    async fn only_a_lack_of_descriptors_is_retried_and_not_forever() {
        for (errno, failures, succeeds) in
            [(Errno::MFILE, 9, true), (Errno::NFILE, 9, true), (Errno::MFILE, u32::MAX, false), (Errno::IO, 1, false)]
        {
            let attempts = AtomicU32::new(0);
            let result = retrying(move || {
                let fails = attempts.fetch_add(1, Relaxed) < failures;
                Box::pin(std::future::ready(if fails { Err(errno.into()) } else { Ok(()) }))
            });
            assert_eq!(result.await.is_ok(), succeeds, "{errno} {failures}");
        }
    }
}
