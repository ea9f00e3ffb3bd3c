//! Memory budgets for requests and responses.
//!
//! A task reserves memory before using it. A request releases it when its outcome is known, and a response when the
//! transport has taken it. No number of fast senders or slow readers can therefore push a node over the limit. When the
//! budget is exhausted, requests are refused, or queue for a limited time: the current holders may never release their
//! memory, and another node may have capacity.
//!
//! [`Memory`] owns the budgets that all protocols share, and touches no log. It calls no other capability.

use super::{Cause, Service, ServiceError};
use balsa_common::limits::{
    APPENDS_HELD_BYTES_MAX, BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, FETCH_SESSIONS_BYTES_MAX,
    LARGE_APPENDS_INFLIGHT_BYTES, LARGE_READS_HELD_BYTES_MAX, LARGE_REQUESTS_HELD_BYTES_MAX, READS_HELD_BYTES_MAX,
    SMALL_BYTES_MAX,
};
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

/// A gigabyte of other requests may be ahead in the queue.
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

/// Without it, connections only know less about their clients. Nobody waits for it.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

struct LargeBudgets {
    requests: MemoryBudget,
    appends: MemoryBudget,
    reads: MemoryBudget,
}

impl Default for LargeBudgets {
    fn default() -> LargeBudgets {
        LargeBudgets {
            requests: MemoryBudget::new(LARGE_REQUESTS_HELD_BYTES_MAX, "large requests").waiting(LARGE_REQUEST_TIMEOUT),
            appends: MemoryBudget::new(LARGE_APPENDS_INFLIGHT_BYTES, "large batches in flight"),
            reads: MemoryBudget::new(LARGE_READS_HELD_BYTES_MAX, "large responses that clients have not read"),
        }
    }
}

/// Reserves memory for requests and responses.
#[derive(Clone, Copy)]
pub struct Memory<'a> {
    state: &'a MemoryState,
}

pub(super) struct MemoryState {
    request_room: MemoryBudget,
    read_room: MemoryBudget,
    read_ahead: MemoryBudget,
    fetch_sessions: MemoryBudget,
    large: LargeBudgets,
}

impl Default for MemoryState {
    fn default() -> MemoryState {
        MemoryState {
            request_room: MemoryBudget::new(APPENDS_HELD_BYTES_MAX, "pending requests"),
            read_room: MemoryBudget::new(READS_HELD_BYTES_MAX, "responses that clients have not read"),
            read_ahead: MemoryBudget::new(READ_AHEAD_BYTES_MAX, "waiting requests"),
            fetch_sessions: MemoryBudget::new(FETCH_SESSIONS_BYTES_MAX, "fetch sessions"),
            large: LargeBudgets::default(),
        }
    }
}

impl Service {
    #[inline]
    #[must_use]
    pub fn memory(&self) -> Memory<'_> {
        Memory { state: &self.shared.memory }
    }
}

impl Memory<'_> {
    /// Room for a request, once there is some.
    ///
    /// # Errors
    /// If others hold all of it for too long.
    pub async fn room_for(self, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.state.request_room.take(bytes).await?)
    }

    /// Memory for a request, if it is available at once.
    pub(super) fn room_now(self, bytes: usize) -> Result<Reservation, Cause> {
        self.state.request_room.take_now(bytes)
    }

    /// Memory for bytes that a connection reads while it waits, if there is any now. It has its own budget, so that throttled
    /// clients take none from the others.
    #[must_use]
    pub fn room_to_read_ahead(self, bytes: usize) -> Option<Reservation> {
        self.state.read_ahead.take_now(bytes).ok()
    }

    /// Memory for a Kafka fetch session, if there is any now.
    #[must_use]
    pub fn room_for_fetch_session(self, bytes: usize) -> Option<Reservation> {
        self.state.fetch_sessions.take_now(bytes).ok()
    }

    /// Room for an answer that another node gives.
    ///
    /// # Errors
    /// If readers that do not take theirs hold all of it for too long.
    pub async fn room_for_answer(self, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.state.read_room.take(bytes).await?)
    }

    /// Memory for a large request that has yet to be received.
    ///
    /// # Errors
    /// If other large requests use all of it, now or, with `may_wait`, for too long.
    pub async fn room_for_large_request(self, bytes: usize, may_wait: bool) -> Result<Reservation, ServiceError> {
        let budget = &self.state.large.requests;
        Ok(if may_wait { budget.take(bytes).await? } else { budget.take_now(bytes)? })
    }

    /// Memory for a batch until its outcome is known. Only a large one waits.
    pub(super) async fn room_to_append(self, bytes: usize) -> Result<Reservation, Cause> {
        match bytes > SMALL_BYTES_MAX {
            true => Box::pin(self.state.large.appends.take(bytes.min(LARGE_APPENDS_INFLIGHT_BYTES))).await,
            false => self.state.request_room.take_now(bytes),
        }
    }

    /// Memory for a read of about `bytes`. A batch is returned whole even if it exceeds that.
    pub(super) async fn room_to_read(self, bytes: usize, is_large: bool) -> Result<Reservation, Cause> {
        match is_large {
            true => self.state.large.reads.take(bytes.max(BATCH_BYTES_MAX)).await,
            false => self.state.read_room.take(bytes + BATCH_BYTES_DEFAULT).await,
        }
    }

    /// Memory for a large response that another node has sent, if there is any now.
    #[must_use]
    pub fn room_for_large_answer(self, bytes: usize) -> Option<Reservation> {
        self.state.large.reads.take_now(bytes).ok()
    }
}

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
    pub(crate) fn take_now(&self, bytes: usize) -> Result<Reservation, Cause> {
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
