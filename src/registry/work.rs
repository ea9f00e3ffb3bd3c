//! Runs the registry's computations on background threads, so that no request blocks the others.
//!
//! There are two budgets, and each runs one job at a time, which bounds their memory. Every job begins in the first. One that
//! does not finish quickly is interrupted, and begins again in the second. A job also stops when its caller has gone.

use super::error::{Code, Result};
use balsa_budget::{Account, Budget};
use balsa_common::background;
use balsa_schema::Interrupt;
use balsa_server::service::Service;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// It counts from the first check for an interrupt. Parsing makes none, and would only be repeated.
const QUICK: Duration = Duration::from_millis(50);

type Work<T> = dyn Fn(&Interrupt) -> Result<T> + Send + Sync;

pub(super) struct Job<T>(Arc<Work<T>>);

impl<T: Send + 'static> Job<T> {
    pub fn new(work: impl Fn(&Interrupt) -> Result<T> + Send + Sync + 'static) -> Job<T> {
        Job(Arc::new(work))
    }

    pub async fn run(&self, service: &Service) -> Result<T> {
        match self.run_if_quick(service).await {
            Some(result) => result,
            None => self.run_slowly(service).await,
        }
    }

    pub async fn run_if_quick(&self, service: &Service) -> Option<Result<T>> {
        self.attempt(&service.budgets().schema_workers, service.account(), QUICK).await
    }

    pub async fn run_slowly(&self, service: &Service) -> Result<T> {
        let result = self.attempt(&service.budgets().slow_schema_workers, service.account(), Duration::MAX).await;
        result.unwrap_or_else(|| Err(Code::Internal.because("the computation was aborted")))
    }

    /// `None` if it was interrupted.
    async fn attempt(&self, threads: &Budget, account: &Account, time_max: Duration) -> Option<Result<T>> {
        let turn = threads.take(account, 1).await.ok()?;
        let (work, caller) = (self.0.clone(), Arc::new(()));
        let (waiting, began, was_interrupted) =
            (Arc::downgrade(&caller), OnceLock::new(), Arc::new(AtomicBool::new(false)));
        let flag = was_interrupted.clone();
        let interrupt = Interrupt::when(move || {
            let stops = waiting.strong_count() == 0 || began.get_or_init(Instant::now).elapsed() > time_max;
            flag.fetch_or(stops, Relaxed) || stops
        });
        let result = background::result_of_blocking(move || {
            let _turn = turn; // until the work has stopped, also if the caller has gone
            work(&interrupt)
        });
        result.await.filter(|_| !was_interrupted.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_server::stub::serving::ServingNode;

    #[tokio::test]
    async fn an_endless_job_lets_quick_ones_pass_and_stops_with_its_caller() {
        let node = ServingNode::among(1).await;
        let service = &node.service;
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let endless = Job::new(move |interrupt| {
            started.send(()).unwrap();
            while interrupt.check().is_ok() {
                std::thread::yield_now();
            }
            Ok("interrupted")
        });
        let quick = Job::new(|_| Ok("done"));
        let meanwhile = async {
            assert_eq!([starts.recv().await, starts.recv().await], [Some(()); 2], "once in each queue");
            assert_eq!(service.budgets().slow_schema_workers.usage().used(), 1);
            quick.run(service).await
        };
        let first = tokio::select! {
            biased;
            result = endless.run(service) => result,
            result = meanwhile => result,
        };
        assert_eq!(first.unwrap(), "done");
        assert_eq!(quick.run_slowly(service).await.unwrap(), "done");
    }
}
