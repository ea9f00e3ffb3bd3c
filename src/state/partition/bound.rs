//! The limits at which a partition rejects a command.

use balsa_common::results::Rejection;

/// A partition's limits, with their codes in `Rejection::LimitReached`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Bound {
    /// Producer sessions open at a time.
    Sessions = 1,
    Fences = 2,
    /// Records a partition can ever hold: offsets are 63 bits wide in the batch's header.
    Offsets = 3,
    /// Log indexes from which a producer id can be made.
    Producers = 4,
    /// Producers without a session.
    NumberedProducers = 5,
    /// Changes of the timestamp type with records between them.
    TimestampTypes = 6,
    /// Entries with compacted records.
    Pieces = 7,
    OpenTransactions = 8,
    /// Aborted transactions that are not in a page.
    Aborts = 9,
    /// Share groups.
    Queues = 10,
    /// Idempotency keys and sessions of requests, within the retry period.
    Outcomes = 11,
}

impl Bound {
    /// The limit with that code.
    #[must_use]
    pub const fn from_code(code: u64) -> Option<Bound> {
        match code {
            1 => Some(Bound::Sessions),
            2 => Some(Bound::Fences),
            3 => Some(Bound::Offsets),
            4 => Some(Bound::Producers),
            5 => Some(Bound::NumberedProducers),
            6 => Some(Bound::TimestampTypes),
            7 => Some(Bound::Pieces),
            8 => Some(Bound::OpenTransactions),
            9 => Some(Bound::Aborts),
            10 => Some(Bound::Queues),
            11 => Some(Bound::Outcomes),
            _ => None,
        }
    }

    pub(super) const fn reached(self, limit: u64) -> Rejection {
        Rejection::LimitReached { which: self as u64, limit }
    }
}
