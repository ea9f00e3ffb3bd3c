//! The state machine of the key-value store: versioned keys and leases.
//!
//! It implements etcd's semantics, and its commands and responses *are* etcd's messages. Every change has one revision.
//! A key can be read at any retained revision, and watchers get each change in order. The state is in memory, and
//! limited to `KEYS_BYTES_MAX`: at the limit, history is compacted first, and then new keys are refused.
//!
//! - [`command`]: its commands.
//! - `proposals`: typed results of commands.
//! - [`store`]: keys and versions, as an immutable snapshot for readers and watchers.
//! - `range`: selects and sorts the keys of a request.
//! - `transaction`: compares, reads and writes at one revision.
//! - [`leases`]: grants, renews and expires leases.
//! - [`machine`]: applies commands.
//! - `snapshot`: the snapshot format.

mod budget;
pub mod command;
pub mod leases;
pub mod machine;
mod proposals;
mod range;
mod snapshot;
pub mod store;
mod transaction;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use crate::common::wire::etcd::etcdserverpb::{
    request_op::Request as TxnOperation, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
pub use command::KeysCommand;
pub use leases::{Lease, LeaseStanding};
pub use machine::KeysMachine;
pub use range::KeyRange;
pub use store::{Change, Keys};
