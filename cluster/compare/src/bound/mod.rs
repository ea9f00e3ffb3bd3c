//! The bound: the most that this machine allows to anybody who makes three copies durable.
//!
//! Three processes write what they get to zero-filled files, `fdatasync` after each write, and acknowledge over plain
//! TCP once two of three have synced. There is no election, no log that could be read again, no checksum and no gRPC: a
//! replicated log can come near it and not pass it.
//!
//! What is written and synced at once is a *round*.
//!
//! ```text
//! client -> first    bytes u32 | payload            a request: one record, or a batch
//! first -> client    count u32                      so many more requests are acknowledged, in order
//! first -> others    round u64 | bytes u32 | bytes  what came since the last round
//! others -> first    round u64                      synced up to this round
//! ```
//! With several partitions each node also writes requests, in turn, to a file for each of them, once the journal alone
//! holds so much that a start would take long. A log that serves partitions one by one has to do that.
//!
//! All numbers are little-endian.

pub mod client;
mod inbox;
pub mod node;
mod rounds;
mod shared;
pub mod store;
