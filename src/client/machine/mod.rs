//! Your own state machine on a replicated log.
//!
//! Implement [`StateMachine`], and run a copy of it in each of your processes with [`Machine::open`]. Commands are
//! records in a topic, and every copy applies them in order. The nodes do not run your code, so a machine that panics,
//! loops or grows cannot harm them. `docs/state-machines.md` is the manual, and `examples/ledger` is a complete
//! program.

// `applier` decides, and is pure. `handle`, `follow`, `upkeep` and `writer` wait, and reach the world through
// `surroundings` alone, so that `balsa::simulation` runs them as they are.

mod applier;
mod calls;
mod checkpoints;
mod cluster;
mod error;
mod folder;
mod follow;
mod foreign;
mod handle;
mod http;
mod record;
#[doc(hidden)]
pub mod replay;
mod sessions;
#[doc(hidden)]
pub mod snapshot;
mod snapshot_topic;
#[doc(hidden)]
pub mod surroundings;
#[cfg(test)]
mod tests;
mod upkeep;
mod waiting;
mod writer;

#[cfg(feature = "server")]
#[doc(hidden)]
pub use cluster::Cluster;
pub use error::{ErrorKind, MachineError};
pub use handle::{Aged, Machine, MachineOptions, Status};
pub use replay::replay;

use balsa_common::ids::{Offset, TimestampMs};
use serde::de::DeserializeOwned;
use serde::Serialize;

/// A state that changes by commands alone, and in the same way everywhere.
///
/// It begins as [`Default`] makes it. Commands, replies and snapshots are JSON.
pub trait StateMachine: Default + Serialize + DeserializeOwned + Send + 'static {
    /// What callers ask for. The log keeps its JSON, so later programs must still read it: a copy that can't stops there.
    type Command: Serialize + DeserializeOwned;
    /// What they are told.
    type Reply: Serialize + DeserializeOwned;

    /// The newest version of the rules that this program knows. A new machine begins in it; an older one gets there by
    /// [`Machine::upgrade`].
    const VERSION: u32 = 1;
    /// The oldest version that this program can still apply. Raise it once [`Status::oldest_version_needed`] allows.
    const OLDEST_VERSION: u32 = 1;

    /// Applies a command, by the rules of `at.version`.
    ///
    /// The result must follow from `self`, `at` and `command` alone: no clock, no randomness, no IO, no order of a
    /// `HashMap`. A command that is not welcome gets a reply that says so. A panic stops this copy.
    fn apply(&mut self, at: &At, command: Self::Command) -> Self::Reply;

    /// The version that brought this command, or its newest field that is set. Before that version holds, every copy
    /// refuses the command, as the older program does.
    fn version_of(_command: &Self::Command) -> u32 {
        1
    }

    /// Changes the state as `at.version` begins. It is called once for each version.
    fn begin_version(&mut self, _at: &At) {}

    /// The whole state. Equal states must give equal bytes, since copies compare their hashes. The default is JSON with
    /// sorted keys.
    ///
    /// # Errors
    /// If the state can't be written; the copy stops.
    fn snapshot(&self) -> Result<Vec<u8>, BoxError> {
        Ok(snapshot::canonical(self)?)
    }

    /// The state that [`StateMachine::snapshot`] wrote while `version` held.
    ///
    /// # Errors
    /// If it can't be read; the copy stops.
    fn restore(snapshot: &[u8], _version: u32) -> Result<Self, BoxError> {
        Ok(serde_json::from_slice(snapshot)?)
    }
}

/// Any error.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A command's position in the log. It is the same for every copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct At {
    /// The offset of its record: no other command has it, so it makes a good id.
    pub offset: Offset,
    /// The log's time, which never goes back. Use it in place of a clock.
    pub time: TimestampMs,
    /// The version of the rules that holds here.
    pub version: u32,
}

impl At {
    /// For tests that call [`StateMachine::apply`] themselves.
    #[must_use]
    pub fn new(offset: Offset, time: TimestampMs, version: u32) -> At {
        At { offset, time, version }
    }
}
