//! Consensus: a majority agrees on the order of a group's commands before anybody is told "yes".
//!
//! [`replica`] is the pure core: events in, effects out. It wraps the `raft` crate and keeps the rules that the
//! crate leaves to its user:
//!
//! | file | rule |
//! |---|---|
//! | [`replica`], `turn` | persist before promise; what a turn's effects are, and in which order |
//! | [`log_view`], [`terms`] | what Raft may ask of the log, and what of it is in memory |
//! | `proposals` | every command gets a result, or learns whether it may have happened |
//! | `reads` | a read sees all that was committed when it came, whoever leads |
//! | `leading` | handing leadership over, giving it up, what a leader looks after |
//! | `contacts` | what each member was told and when it was heard: who gets a heartbeat |
//! | `elections` | when to campaign, from a seed |
//! | [`quiescence`] | a group that nobody uses costs nothing |
//! | `leftover` | reads the segments that a replica left, for a recovery |
//! | `log_time` | the log's own time never goes back and never outruns ticks |
//! | [`membership`] | learners first, one change at a time, leaders move before they leave |
//! | [`moving`] | the steps from the members that a group has to those that it is to have |
//! | [`inbound`] | no message can make Raft abort the process |
//! | [`cap`] | what goes into a journal that holds more than it should |
//! | [`entry`] | the bytes of an entry |
//! | [`replay`] | an earlier state, made again |
//! | [`rebuild`] | a log that goes on without a replica |
//! | [`mend`] | a damaged segment, made again |
//! | [`digests`], [`evidence`] | replicas with the same log have the same state, or are found out |
//! | [`machine`] | what a state machine owes the group |
//! | [`observe`] | what an onlooker sees of all this |
//!
//! Protocol behaviour is told in `tests/scenarios/*.txt`.

pub mod cap;
mod contacts;
pub mod digests;
pub mod driver;
pub mod effects;
mod elections;
pub mod entry;
pub mod evidence;
pub mod host;
pub mod inbound;
pub mod jobs;
mod leading;
pub mod leftover;
pub mod log_time;
pub mod log_view;
pub mod machine;
pub mod membership;
pub mod mend;
pub mod moving;
pub mod observe;
pub mod options;
pub mod order;
mod proposals;
pub mod quiescence;
mod reads;
pub mod rebuild;
pub mod replay;
pub mod replica;
pub mod status;
pub mod terms;
mod turn;
pub mod untold;

#[cfg(test)]
mod tests;
