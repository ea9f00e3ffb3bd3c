//! Memory budgets for requests and responses.
//!
//! A task reserves memory before using it. A request releases it when its outcome is known, and a response when the
//! transport has taken it. No number of fast senders or slow readers can therefore push a node over the limit. When the
//! budget is exhausted, requests are refused, or queue for a limited time: the current holders may never release their
//! memory, and another node may have capacity.

use super::Cause;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes that one permit stands for.
const PERMIT_BYTES: usize = 1 << 10;
/// How long somebody waits for room before he is refused: others are given that long to take an answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Room for so many bytes, for all who share it. Cheap to clone.
#[derive(Clone)]
pub(super) struct MemoryBudget {
    permits: Arc<Semaphore>,
    bytes_max: usize,
    /// Of what, in errors.
    what: &'static str,
    timeout: Duration,
}

/// Room that somebody has taken, until it is dropped.
#[derive(Debug)]
pub struct Reservation(OwnedSemaphorePermit);

impl MemoryBudget {
    pub fn new(bytes_max: usize, what: &'static str) -> MemoryBudget {
        let permits = Arc::new(Semaphore::new(bytes_max / PERMIT_BYTES));
        MemoryBudget { permits, bytes_max, what, timeout: TIMEOUT }
    }

    /// The same budget with another timeout.
    pub fn waiting(self, timeout: Duration) -> MemoryBudget {
        MemoryBudget { timeout, ..self }
    }

    /// Takes room for `bytes` if there is some now.
    ///
    /// # Errors
    /// `Overloaded` if others hold all of it.
    pub fn take_now(&self, bytes: usize) -> Result<Reservation, Cause> {
        self.permits.clone().try_acquire_many_owned(permits(bytes)).map(Reservation).map_err(|_| self.full())
    }

    /// Takes room for `bytes`, once there is some.
    ///
    /// # Errors
    /// `Overloaded` if others hold all of it for too long.
    pub async fn take(&self, bytes: usize) -> Result<Reservation, Cause> {
        let taken = self.permits.clone().acquire_many_owned(permits(bytes));
        let taken = tokio::time::timeout(self.timeout, taken).await.ok().and_then(Result::ok);
        taken.map(Reservation).ok_or_else(|| self.full())
    }

    fn full(&self) -> Cause {
        Cause::Overloaded(format!("this node has reached its limit of {} bytes of {}", self.bytes_max, self.what))
    }
}

impl Reservation {
    /// Gives back what `bytes` do not need. An answer larger than was expected keeps what it has.
    pub fn shrink_to(&mut self, bytes: usize) {
        let excess = self.0.num_permits().saturating_sub(permits(bytes) as usize);
        drop(self.0.split(excess));
    }

    /// For who keeps it below the service.
    pub(super) fn into_permit(self) -> OwnedSemaphorePermit {
        self.0
    }
}

fn permits(bytes: usize) -> u32 {
    bytes.div_ceil(PERMIT_BYTES) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_not_taken_is_bounded_and_comes_back() {
        let room =
            MemoryBudget { timeout: Duration::from_millis(20), ..MemoryBudget::new(10 * PERMIT_BYTES, "answers") };
        let mut first = room.take(8 * PERMIT_BYTES).await.unwrap();
        assert!(matches!(room.take(3 * PERMIT_BYTES).await, Err(Cause::Overloaded(_))));
        assert!(matches!(room.take_now(3 * PERMIT_BYTES), Err(Cause::Overloaded(_))));
        first.shrink_to(PERMIT_BYTES + 1);
        assert_eq!(room.permits.available_permits(), 8);
        first.shrink_to(100 * PERMIT_BYTES);
        let second = room.take(8 * PERMIT_BYTES).await.unwrap();
        drop((first, second));
        assert_eq!(room.permits.available_permits(), 10);
    }

    #[tokio::test]
    async fn a_reader_waits_for_room_that_others_give_back() {
        let room = MemoryBudget::new(4 * PERMIT_BYTES, "answers");
        let held = room.take(4 * PERMIT_BYTES).await.unwrap();
        let (waited, ()) = tokio::join!(room.take(PERMIT_BYTES), async { drop(held) });
        assert!(waited.is_ok());
    }
}
