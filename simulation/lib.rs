//! Tests your own [state machine](balsa_client::machine) under faults, in an ordinary `cargo test`.
//!
//! A run has three or five nodes with production journals and segments, three copies of your machine, and your clients,
//! all in one thread and in simulated time. Messages are lost, delayed and duplicated, links fail, processes crash
//! between disk operations, files are corrupted, disks fill up, and clocks jump. A seed determines the entire run.
//! Start with [`of`]; `docs/state-machines.md` is the manual.

#![warn(missing_docs)]

// The other modules are the core world, which `balsa sim` and `cargo sim` run too. They are no interface.

#[doc(hidden)]
pub mod core;
#[doc(hidden)]
pub mod coverage;
#[doc(hidden)]
pub mod faults;
#[doc(hidden)]
pub mod holders;
#[cfg(not(madsim))]
mod library;
#[doc(hidden)]
pub mod panics;
#[doc(hidden)]
pub mod rule;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod shrink;
#[doc(hidden)]
pub mod story;
#[doc(hidden)]
pub mod timeline;
#[doc(hidden)]
pub mod trace;

#[cfg(not(madsim))]
pub use library::{of, Client, Failure, Simulation, Sweep};
