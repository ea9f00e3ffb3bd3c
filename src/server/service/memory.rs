//! Chooses the [budget](balsa_budget) for the memory of each request and response.
//!
//! A task reserves memory before using it. A request releases it when its outcome is known, and a response when the
//! socket has taken it. Records and coordination never share a budget.
//!
//! [`Memory`] touches no log, and calls no other capability.

use super::{Budgets, Cause, Service, ServiceError, Target};
use crate::{hop, rpc};
use balsa_budget::{Account, Budget, Claim, Reservation};
use balsa_common::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, SMALL_BYTES_MAX};

/// A response takes at most this fraction of the free memory, so responses shrink before anybody waits.
const RESPONSES_PER_FREE: usize = 16;
/// Smaller responses would cost throughput.
const SHRUNK_BYTES_MIN: usize = 1 << 20;
/// The transport does not say how much it buffers for a stream. A sender with a backlog sends large messages, so this many
/// like the last one are assumed, up to the stream's window.
const BUFFERED_MESSAGES: usize = 16;

/// Reserves memory for requests and responses.
#[derive(Clone, Copy)]
pub struct Memory<'a> {
    budgets: &'a Budgets,
    account: &'a Account,
}

/// What a request or response carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    Records,
    /// Keys, groups, schemas and metadata.
    Coordination,
}

/// What is known about the size of a read before it is made.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadSize {
    /// It may return a large batch.
    pub is_large: bool,
    /// The result of an attempt that was too big for the reserve.
    pub bytes: Option<usize>,
}

/// Memory for a read of `bytes_max`, and for one batch that exceeds that.
pub(super) struct ReadRoom {
    pub reservation: Reservation,
    pub bytes_max: usize,
    expected_bytes: usize,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn memory(&self) -> Memory<'_> {
        Memory { budgets: self.budgets(), account: self.account() }
    }
}

fn with_buffer(message_bytes: usize, window_bytes: u32) -> usize {
    message_bytes + (BUFFERED_MESSAGES * message_bytes).min(window_bytes as usize)
}

impl<'a> Memory<'a> {
    fn of_request(self, traffic: Traffic, bytes: usize) -> &'a Budget {
        match traffic {
            Traffic::Coordination => &self.budgets.coordination,
            Traffic::Records if bytes > SMALL_BYTES_MAX => &self.budgets.large_requests,
            Traffic::Records => &self.budgets.appends,
        }
    }

    /// Memory for a request that has yet to be received.
    ///
    /// # Errors
    /// If others hold all of it for too long.
    pub async fn room_for(self, traffic: Traffic, bytes: usize) -> Result<Reservation, ServiceError> {
        let budget = self.of_request(traffic, bytes);
        budget.await_turn(bytes).await;
        Ok(budget.take(self.account, bytes).await?)
    }

    /// The same for a request that is refused instead of waiting.
    ///
    /// # Errors
    /// If others hold all of it.
    pub fn room_now(self, traffic: Traffic, bytes: usize) -> Result<Reservation, ServiceError> {
        Ok(self.of_request(traffic, bytes).take_now(self.account, bytes)?)
    }

    /// The same for a further part of a request.
    #[must_use]
    pub fn try_room_for(self, traffic: Traffic, bytes: usize) -> Option<Reservation> {
        self.of_request(traffic, bytes).try_take(self.account, bytes)
    }

    /// Memory for bytes that a connection reads while it waits, if there is any now. It has its own budget, so that throttled
    /// clients take none from the others.
    #[must_use]
    pub fn room_to_read_ahead(self, bytes: usize) -> Option<Reservation> {
        self.budgets.read_ahead.try_take(self.account, bytes)
    }

    /// Memory for a Kafka fetch session, if there is any now.
    #[must_use]
    pub fn room_for_fetch_session(self, bytes: usize) -> Option<Reservation> {
        let budget = &self.budgets.fetch_sessions;
        (bytes <= budget.resource().limit).then(|| budget.try_take(self.account, bytes))?
    }

    /// Memory for a batch that has been received, until its outcome is known.
    pub(super) async fn room_to_append(self, bytes: usize) -> Result<Reservation, Cause> {
        if bytes > SMALL_BYTES_MAX {
            return Ok(self.budgets.large_appends.take(self.account, bytes).await?);
        }
        if let Some(room) = self.budgets.appends.try_take(self.account, bytes) {
            return Ok(room);
        }
        let _waiting = self.budgets.waiting_appends.take_now(self.account, bytes)?;
        Ok(self.budgets.appends.take(self.account, bytes).await?)
    }

    /// Memory for an append stream that stops reading after a request of `bytes`. Waiting for it would fill the buffer too.
    pub(super) fn room_to_pause(self, bytes: usize) -> Result<Reservation, Cause> {
        Ok(self.budgets.paused_streams.take_now(self.account, with_buffer(bytes, rpc::STREAM_WINDOW_BYTES))?)
    }

    /// The same for a forwarded read, until its client has taken a response of `bytes`.
    ///
    /// # Errors
    /// If others hold all of it.
    pub fn room_to_relay(self, bytes: usize) -> Result<Reservation, Cause> {
        Ok(self.budgets.forwarded_reads.take_now(self.account, with_buffer(bytes, hop::STREAM_WINDOW_BYTES))?)
    }

    /// The size for a read, or for the response to a Fetch, given the free memory.
    pub(super) fn affordable(self, bytes: usize, size: ReadSize) -> usize {
        let (budget, _) = self.claim_to_read(bytes, size);
        bytes.min((budget.available() / RESPONSES_PER_FREE).max(SHRUNK_BYTES_MIN))
    }

    /// Memory for a read of up to `bytes`. The size of the result is unknown, so it is guessed from the last one;
    /// [`Memory::settle_read`] then decides.
    pub(super) async fn room_to_read(self, bytes: usize, size: ReadSize) -> Result<ReadRoom, Cause> {
        let (budget, claim) = self.claim_to_read(bytes, size);
        Ok(ReadRoom {
            reservation: budget.take(self.account, claim).await?,
            bytes_max: bytes,
            expected_bytes: claim.size,
        })
    }

    /// The same for a request that already has memory.
    pub(super) fn try_room_to_read(self, bytes: usize, size: ReadSize) -> Option<ReadRoom> {
        let (budget, claim) = self.claim_to_read(bytes, size);
        Some(ReadRoom {
            reservation: budget.try_take(self.account, claim)?,
            bytes_max: bytes,
            expected_bytes: claim.size,
        })
    }

    /// Whether bulk reads of this partition have to wait.
    pub(super) fn is_contended(self, target: &Target) -> bool {
        let (budget, claim) = self.claim_to_read(BATCH_BYTES_DEFAULT, target.read_size());
        budget.available() < claim.amount
    }

    fn claim_to_read(self, bytes: usize, size: ReadSize) -> (&'a Budget, Claim) {
        let (budget, amount) = match size.is_large {
            true => (&self.budgets.large_reads, bytes.max(BATCH_BYTES_MAX)),
            false => (&self.budgets.reads, bytes + BATCH_BYTES_DEFAULT),
        };
        // Only the simulator's budgets are small enough for this to matter.
        let amount = amount.min(budget.resource().reserve);
        (budget, Claim { amount, size: size.bytes.unwrap_or_else(|| self.account.last_read_bytes()) })
    }

    /// Keeps the memory for a result of `bytes`. `None` if it was taken for small, and is not. The read must then be
    /// repeated with that size.
    pub(super) fn settle_read(self, mut room: ReadRoom, bytes: usize) -> Option<Reservation> {
        self.account.note_read(bytes);
        room.reservation.shrink_to(bytes);
        (bytes <= 2 * room.expected_bytes || room.reservation.allows_size(bytes)).then_some(room.reservation)
    }

    /// Waits until there is memory for records from another node. It reserves none: the other node may be waiting for this
    /// one, or for records.
    ///
    /// # Errors
    /// If others hold all of it for too long.
    pub async fn await_room_to_forward(self) -> Result<(), ServiceError> {
        Ok(self.room_to_read(0, ReadSize::default()).await.map(drop)?)
    }

    /// Counts records that have been read or decompressed already.
    pub fn charge_records(self, bytes: usize) -> Reservation {
        self.account.note_read(bytes);
        self.budgets.of_response(Traffic::Records, bytes).charge(self.account, bytes)
    }
}
