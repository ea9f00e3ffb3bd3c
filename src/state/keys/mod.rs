//! The state machine of the key-value store: versioned keys and leases.
//!
//! It implements etcd's semantics, and its commands and responses *are* etcd's messages. Every change has one revision.
//! A key can be read at any retained revision, and watchers get each change in order. The state is in memory, and
//! limited by a quota: at the limit, history is compacted first, and then new keys are refused.
//!
//! - [`command`]: its commands.
//! - `proposals`: typed results of commands.
//! - [`store`]: keys and versions, as an immutable snapshot for readers and watchers.
//! - `version`: one version of a key.
//! - `quota`: the size and its limit.
//! - `compaction`: discards history.
//! - `retention`: how long history is kept, and which watches may resume from before it.
//! - `range`: selects and sorts the keys of a request.
//! - `transaction`: compares, reads and writes at one revision.
//! - [`leases`]: grants, renews and expires leases.
//! - `timer`: decides on the leader when leases expire.
//! - [`machine`]: applies commands.
//! - `snapshot`: the sections of its snapshot.
//! - `versioned`: its snapshot below feature level 7.
//! - `loader`: builds the keys from a snapshot, chunk by chunk.

mod budget;
pub mod command;
mod compaction;
pub mod leases;
mod loader;
pub mod machine;
mod proposals;
mod quota;
mod range;
mod retention;
mod snapshot;
pub(crate) mod store;
mod timer;
mod transaction;
mod version;
mod versioned;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use balsa_common::wire::etcd::etcdserverpb::{
    request_op::Request as TxnOperation, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
pub use command::{KeysCommand, LEVEL_OF_QUOTA, LEVEL_OF_RETENTION};
pub use leases::{Lease, LeaseStanding};
pub use machine::KeysMachine;
pub use range::KeyRange;
pub use retention::RETENTION_MS_DEFAULT;
pub use store::{Change, Keys};
pub use timer::LeaseTimer;
pub use version::{ChangeId, Version};
