//! Deadlines, and the one source of randomness of a client.

use balsa_common::random::Random;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// When an operation must have ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    started: Instant,
    at: Instant,
}

impl Deadline {
    pub(super) fn after(time: Duration) -> Deadline {
        let started = Instant::now();
        Deadline { started, at: started + time }
    }

    pub(super) fn remaining(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    pub(super) fn passed(&self) -> bool {
        self.remaining().is_zero()
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

/// Without a time it never ends.
pub(super) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Random numbers for all that a client does at the same time.
#[derive(Debug)]
pub(super) struct Jitter(Mutex<Random>);

impl Jitter {
    pub(super) fn new(seed: u64) -> Jitter {
        Jitter(Mutex::new(Random::new(seed)))
    }

    /// The next number.
    pub(super) fn next(&self) -> u64 {
        self.0.lock().draw()
    }
}
