//! Runs the computations of requests on threads of their own, so that snapshots, repairs and uploads never wait for them.
//!
//! Callers take turns, and one that has gone gets none. Long work therefore runs in slices.

use crate::service::{Cause, Service, ServiceError};
use balsa_budget::{Budget, Claim};
use balsa_common::background;

/// Work on so little input has a thread of its own.
const SMALL_WORK_BYTES: usize = 512 << 10;

impl Service {
    /// Runs work that takes a time in proportion to `bytes`.
    ///
    /// # Errors
    /// If the node is stopping.
    pub async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        Ok(self.compute_in(&self.budgets().workers, bytes <= SMALL_WORK_BYTES, work).await?)
    }

    /// The same for work that is not small.
    pub(in crate::service) async fn compute_large<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Cause> {
        self.compute_in(&self.budgets().workers, false, work).await
    }

    async fn compute_in<T: Send + 'static>(
        &self,
        threads: &Budget,
        is_small: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Cause> {
        let turn = threads.take(self.account(), Claim { amount: 1, size: usize::from(!is_small) }).await?;
        let result = background::result_of_blocking(move || {
            let _until_the_work_ends = turn;
            work()
        });
        result.await.ok_or(Cause::ShuttingDown)
    }
}

#[cfg(not(madsim))]
mod steps {
    use super::*;
    use balsa_schema::Interrupt;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::Instant;

    /// A turn ends with the step that reaches this time.
    const SLICE: Duration = Duration::from_millis(10);
    /// A step that reaches this time is interrupted, and repeated on the thread for slow steps.
    const STEP_MAX: Duration = Duration::from_millis(50);

    impl Service {
        /// Repeats `step` until it returns a result. A step that is interrupted must leave its state unchanged, and its
        /// result is ignored. `bytes` is the size of the whole input.
        ///
        /// # Errors
        /// If the node is stopping.
        pub async fn compute_in_steps<T: Send + 'static>(
            &self,
            bytes: usize,
            mut step: impl FnMut(&Interrupt) -> Option<T> + Send + 'static,
        ) -> Result<T, ServiceError> {
            let (mut is_small, was_interrupted) = (bytes <= SMALL_WORK_BYTES, Arc::new(AtomicBool::new(false)));
            loop {
                let (is_slow, caller) = (was_interrupted.swap(false, Relaxed), Arc::downgrade(&was_interrupted));
                let slice = move || {
                    let began = Instant::now();
                    let interrupt = Interrupt::when(move || {
                        let is_late = !is_slow && began.elapsed() > STEP_MAX;
                        caller.upgrade().is_none_or(|flag| flag.fetch_or(is_late, Relaxed) || is_late)
                    });
                    loop {
                        let result = step(&interrupt);
                        if result.is_some() || began.elapsed() > SLICE {
                            return (step, result);
                        }
                    }
                };
                let threads = if is_slow { &self.budgets().slow_workers } else { &self.budgets().workers };
                let result;
                (step, result) = self.compute_in(threads, std::mem::take(&mut is_small), slice).await?;
                if let Some(result) = result.filter(|_| !was_interrupted.load(Relaxed)) {
                    return Ok(result);
                }
            }
        }
    }
}
