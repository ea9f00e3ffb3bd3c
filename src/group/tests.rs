//! One replica, and messages that a test makes up: the edges that whole groups seldom come to. Groups are told of in
//! `tests/scenarios`.

mod elections;
mod errors;
mod inbound;
mod leading;
pub(super) mod lines;
mod log;
mod lone;
mod members;
pub(super) mod notes;
mod opening;
mod proposals;
mod quarantine;
mod reads;
mod rebuild;
mod resting;
mod snapshots;
