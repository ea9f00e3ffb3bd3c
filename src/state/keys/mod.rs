//! The state machine for coordination data: keys with all their versions, and leases with which keys end.
//!
//! It does what etcd does, message for message, and its commands and answers *are* etcd's messages. Every change has one
//! revision; a key can be read as it was at any revision that is still kept, and whoever watches is told of each change
//! in order. All of it stays in memory, and within `KEYS_BYTES_MAX`: history goes first when room is needed, then new
//! keys are refused.
//!
//! - [`command`]: what can be asked of it.
//! - `proposals`: what commands come to.
//! - [`store`]: keys and versions, as an immutable snapshot for readers and watchers.
//! - `range`: which keys a request is about, and in which order they come.
//! - `transaction`: compares, reads and changes, all at one revision.
//! - [`leases`]: who gets them, renews them and ends them.
//! - [`machine`]: applies commands.
//! - `snapshot`: the state as bytes.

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
