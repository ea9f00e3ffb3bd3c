//! The state machine for consumer groups and their committed offsets.
//!
//! The leader of this machine's Raft group coordinates rebalances. The result of each, a *generation*, is replicated
//! here, so that the next leader can continue with it. Committed offsets are also replicated. They are stored by topic
//! id, so a topic recreated under the same name is read from its beginning.
//!
//! The state is in memory, and its size is limited. Offsets are kept until that limit is reached. The
//! least recently used group is then evicted, if it has been idle for at least a week. Share groups are never evicted.
//!
//! - [`command`]: its commands.
//! - [`machine`]: applies commands.
//! - `subscribers`: the members that use `group.protocol=consumer`, and those of share groups.
//! - `transactions`: the transaction coordinator.
//! - `snapshot`: the sections of its snapshot.
//! - `versioned`: its snapshot below feature level 7.

pub mod command;
pub mod machine;
mod mirrored;
mod recovery;
mod snapshot;
mod subscribers;
mod transactions;
mod versioned;

#[cfg(test)]
mod tests;

pub use command::{
    ConsumersCommand, Generation, Member, OffsetCommit, AT_LOG_START, LEVEL_OF_BROUGHT, LEVEL_OF_RAISED_LIMIT,
    LEVEL_OF_SUPERSEDING, NO_OFFSET,
};
pub use machine::{CommittedOffset, ConsumerGroup, Consumers, ConsumersMachine};
pub use recovery::SetBack;
pub use subscribers::{Ownership, Subscriber, SubscriberChange, Subscribers, TopicSelection, LEVEL_OF_SUBSCRIBERS};
pub use transactions::{Accepted, CoordinatorCommand, Holder, Phase, TopicPartition, Transactional, TransactionalIds};
