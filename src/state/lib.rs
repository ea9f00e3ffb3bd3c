//! The deterministic state machines, and the type through which replicas run them. Work that reads a clock, a disk or the
//! network belongs in `balsa-server` or in a node's background tasks.
//!
//! Pure: a command and a state yield the same new state and result on every replica. A new state machine gets a
//! directory next to `partition`, `catalog` and `keys`, and a variant in [`Machine`].

pub mod access;
pub mod catalog;
pub mod codec;
pub mod consumers;
mod form;
#[cfg(test)]
mod histories;
pub mod keys;
mod loading;
pub mod loss;
mod machine;
pub mod partition;
pub mod proposal;
mod sections;
pub mod stepped;
#[cfg(test)]
mod tests;

pub use machine::{Machine, MachineView};
