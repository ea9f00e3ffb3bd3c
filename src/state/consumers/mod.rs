//! The state machine for consumers that share topics: their groups, and how far each has come.
//!
//! A group is a name under which any number of consumers share partitions. They meet at the leader of this machine's
//! group, which decides who reads what; what it decided, a *generation*, is agreed on here, so that the next leader
//! goes on with it. Offsets are agreed on as well, and belong to the topic, not to its name: one created again under
//! the same name is read from its beginning.
//!
//! All of it stays in memory and within `CONSUMERS_BYTES_MAX`. Offsets stay as long as there is room. If there is
//! none, those of the group that was unused longest go, though not before a week.
//!
//! - [`command`]: what can be asked of it.
//! - [`machine`]: applies commands.
//! - `snapshot`: the state as bytes.

pub mod command;
pub mod machine;
mod recovery;
mod snapshot;

#[cfg(test)]
mod tests;

pub use command::{ConsumersCommand, Generation, Member, OffsetCommit, LEVEL_OF_BROUGHT, NO_OFFSET};
pub use machine::{CommittedOffset, ConsumerGroup, Consumers, ConsumersMachine};
pub use recovery::SetBack;
