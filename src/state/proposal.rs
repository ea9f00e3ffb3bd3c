//! A command to propose, paired with a decoder for its result.
//!
//! The log stores a result as a code and two numbers, whose meaning depends on the command. The decoder gives the
//! proposer a typed result.

use bytes::Bytes;

/// A command whose reply is an `R`.
pub struct Proposal<R> {
    /// The encoded command.
    pub command: Bytes,
    /// Reads the numbers of the result, and the state machine's answer; `None` if that is damaged.
    pub read: fn(u64, u64, Bytes) -> Option<R>,
}
