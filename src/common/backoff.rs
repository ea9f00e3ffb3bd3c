//! The pauses between retries: exponential backoff with jitter.
//!
//! The delay doubles after each failure, up to a limit. Half of it is random, so that callers that failed together do
//! not retry together. Code that retries chooses one of the three policies, and defines no pause of its own.

use std::time::Duration;

/// A lower limit may apply to this many tries.
const EARLY_TRIES: u32 = 40;

/// Grows from one failure to the next, and starts again after a success.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first_ms: u64,
    early_max_ms: u64,
    max_ms: u64,
    tries: u32,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff::REQUEST
    }
}

impl Backoff {
    /// For work that a caller waits for. It stays short at first, because a failover takes a few hundred milliseconds.
    pub const REQUEST: Backoff = Backoff { first_ms: 10, early_max_ms: 60, max_ms: 300, tries: 0 };
    /// For connections and background tasks, which retry until the cluster is available again.
    pub const BACKGROUND: Backoff = Backoff { first_ms: 50, early_max_ms: 1_000, max_ms: 1_000, tries: 0 };
    /// For disks, object stores, and attempts that are costly to repeat.
    pub const STORAGE: Backoff = Backoff { first_ms: 200, early_max_ms: 5_000, max_ms: 5_000, tries: 0 };

    /// The same policy at its longest pause, for a failure that needs an operator.
    #[must_use]
    pub const fn longest(self) -> Backoff {
        Backoff { first_ms: self.max_ms, early_max_ms: self.max_ms, ..self }
    }

    /// The pause after one more failure, without jitter. For a single task, which has nobody to collide with.
    pub fn next_fixed(&mut self) -> Duration {
        let max_ms = if self.tries < EARLY_TRIES { self.early_max_ms } else { self.max_ms };
        let full_ms = max_ms.min(self.first_ms << self.tries.min(10));
        self.tries = self.tries.saturating_add(1);
        Duration::from_millis(full_ms)
    }

    /// Sleeps for [`Backoff::next_fixed`].
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next_fixed()).await;
    }

    /// The pause after one more failure; `random` is any number.
    pub fn next(&mut self, random: u64) -> Duration {
        let full_ms = self.next_fixed().as_millis() as u64;
        Duration::from_millis(full_ms / 2 + random % (full_ms / 2 + 1))
    }

    /// Failures since the last success.
    #[must_use]
    pub fn tries(&self) -> u32 {
        self.tries
    }

    /// It succeeded.
    pub fn reset(&mut self) {
        self.tries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    /// Holds each pause against the most that it may be, and starts again.
    fn check(mut backoff: Backoff, maxima: impl Iterator<Item = u64>) {
        let mut random = Random::new(1);
        for (try_number, max) in maxima.enumerate() {
            let pause = backoff.next(random.draw()).as_millis() as u64;
            assert!(pause >= max / 2 && pause <= max, "pause {try_number} is {pause} ms, at most {max}");
        }
        backoff.reset();
        assert!(backoff.next(u64::MAX).as_millis() as u64 <= backoff.first_ms);
    }

    #[test]
    fn pauses_double_up_to_their_bound_and_start_again_after_a_success() {
        check(Backoff::default(), [10, 20, 40].into_iter().chain([60; 37]).chain([300; 5]));
        check(Backoff::BACKGROUND, [50, 100, 200, 400, 800].into_iter().chain([1_000; 60]));
        check(Backoff::BACKGROUND.longest(), [1_000; 60].into_iter());
    }

    #[test]
    fn half_of_a_pause_is_random_and_failures_are_counted_until_a_success() {
        let fresh = Backoff::STORAGE;
        assert_eq!([0, 20, 100, 101].map(|random| { fresh }.next(random).as_millis()), [100, 120, 200, 100]);
        let mut backoff = Backoff::default();
        let longest = Vec::from_iter((0..41).map(|_| backoff.next(6 * 11 * 7 * 31 * 151 - 1).as_millis()));
        assert_eq!((&longest[..4], &longest[39..], backoff.tries()), (&[10, 20, 40, 60][..], &[60, 300][..], 41));
        backoff.reset();
        assert_eq!(backoff.tries(), 0);
    }
}
