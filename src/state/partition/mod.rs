//! The state machine of a partition: offsets, exactly-once producer sessions, fences, and where the log starts.
//!
//! Pure: the next state follows from the present one, the command, and where in the log the command lies. All replicas
//! that applied the same entries hold the same state, byte for byte. Records are held by segments, the hash chain by
//! the group; leaders and members are no concern here.
//!
//! - [`command`]: what can be asked of it, and how that lies in an entry.
//! - `proposals`: what commands about sessions come to.
//! - [`session`]: the rules that make a retry safe.
//! - `producers`: the same for producers that open no session.
//! - [`state`]: applies commands.
//! - `jumps`: what makes nobody older.
//! - `timestamp_types`: which records Kafka's clients get with the log's time.
//! - [`snapshot`]: the state as bytes.

pub mod command;
mod jumps;
mod producers;
mod proposals;
pub mod session;
pub mod snapshot;
pub mod state;
mod timestamp_types;

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

pub use command::{AppendCommand, Fence, PartitionCommand, LEVEL_OF_PRODUCE_ON};
pub use jumps::Jumps;
pub use session::SEQUENCE_MODULUS;
pub use state::{Bound, PartitionMachine, PartitionSettings, PartitionView};
pub use timestamp_types::{TimestampTypes, LEVEL_OF_TIMESTAMP_TYPES};
