//! Consensus: a majority agrees on the order of a group's commands before any of them is acknowledged.
//! This crate knows no particular state machine and no client protocol. Only `driver` and its jobs perform I/O.
//!
//! [`replica`] is the pure core: events in, effects out. It wraps the `raft` crate and keeps the rules that the
//! crate leaves to its user:
//!
//! | file | rule |
//! |---|---|
//! | [`replica`], `turn` | persist before promise; what a turn's effects are, and in which order |
//! | [`log_view`], [`terms`] | what Raft may ask of the log, and what of it is in memory |
//! | `proposals` | every command gets a result, or learns whether it may have happened |
//! | `reads` | a read sees everything committed before it arrived, under any leader |
//! | `leading` | leadership transfer, stepping down, a leader's periodic work |
//! | `contacts` | the last contact with each member, and which members need a heartbeat |
//! | `elections` | when to campaign, from a seed |
//! | `pacing` | slow disks and full links cause no election |
//! | [`quiescence`] | a group that nobody uses costs nothing |
//! | `leftover` | reads the segments that a replica left, for a recovery |
//! | [`previous_log`] | a replica keeps its old log until it has caught up from a snapshot |
//! | `log_time` | the log's own time never goes back and never outruns ticks |
//! | [`membership`] | learners first, one change at a time, leaders move before they leave |
//! | [`moving`] | the steps from a group's current members to its target members |
//! | [`inbound`] | no message can make Raft abort the process |
//! | [`cap`] | admission control for a journal over its cap |
//! | [`entry`] | the bytes of an entry |
//! | [`replay`] | recomputes an earlier state |
//! | [`rebuild`] | applies and extends a log without a replica |
//! | [`snapshot_file`], `transfer` | write, load and fetch large states |
//! | [`repair`] | repairs a damaged segment |
//! | [`digests`], [`evidence`] | diverged replicas are detected and quarantined |
//! | [`machine`] | what a state machine owes the group |
//! | [`observe`] | the simulator's view of all this |
//!
//! `tests/scenarios/*.txt` describe the protocol's behaviour.

mod cap;
mod contacts;
pub mod delayed;
mod digests;
pub mod driver;
pub mod effects;
mod elections;
pub mod entry;
pub mod host;
mod inbound;
pub mod jobs;
mod leading;
pub mod leftover;
pub mod log_time;
mod log_view;
pub mod machine;
pub mod membership;
pub mod moving;
pub mod observe;
pub mod options;
pub mod order;
mod pacing;
pub mod previous_log;
mod proposals;
pub mod quarantine;
pub mod quiescence;
mod reads;
pub mod rebuild;
mod repair;
mod replay;
pub mod replica;
pub mod snapshot_file;
pub mod status;
mod terms;
pub mod timing;
mod transfer;
mod turn;

#[cfg(test)]
mod tests;
