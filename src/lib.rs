//! Balsa is a replicated log: a record is acknowledged only after a majority of nodes has written it to disk and agreed
//! on its offset. This crate contains the `balsa` program, and the library for appending and reading records.
//!
//! - [`client`]: the client. It finds leaders, retries what is safe to retry, and says of every failure whether the
//!   thing may have happened. [`client::wire`] has the bare gRPC messages and services.
//! - [`batch`]: record batches, as they are appended and read.
//! - [`ids`] and [`usage`]: id and offset types, and the process's resource usage.
//! - `machine`: your own state machine on the log, and `simulation`, which tests it.
//!
//! ```no_run
#![doc = include_str!("../examples/produce_and_read.rs")]
//! ```
//!
//! # How to depend on it
//!
//! ```toml
//! [dependencies]
//! balsa = { git = "...", default-features = false }
//! ```
//!
//! The default features build the server too. The feature `views` brings `client::views`.
//!
//! # Compatibility
//!
//! A program that compiles and runs with one release does so with every later release. No public path, field, variant,
//! function or trait implementation in these modules is changed or removed. Public structs and enums gain no public
//! fields or variants unless they are `#[non_exhaustive]`.
//!
//! Later releases add features through new types and functions. These are extensible: they are `#[non_exhaustive]`, or
//! have a builder.
//!
//! All other modules are internal to the node. They are public only for this repository's tests and simulator, and
//! change without notice.

// Parts of the client and of consensus serve the server alone.
#![cfg_attr(not(feature = "server"), allow(dead_code, unused_imports))]

// The simulator and the scripted server name the library as the tests do.
#[cfg(any(test, feature = "simulation"))]
extern crate self as balsa;

// Imports run down only, in the order of this list; `tests/pure/tidy.rs` holds it. The way of one append through them, and
// what each part owes the others, stands in `docs/architecture.md`.

#[cfg(not(planted))]
pub mod batch;
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub mod cli;
#[cfg(not(planted))]
pub mod client;
#[cfg(not(planted))]
#[doc(hidden)]
pub mod common;
#[cfg(all(feature = "replicas", not(planted)))]
#[doc(hidden)]
pub mod group;
#[cfg(not(madsim))]
pub mod machine;
#[cfg(all(feature = "server", not(planted)))]
#[doc(hidden)]
pub mod node;
#[cfg(all(feature = "replicas", not(planted)))]
#[doc(hidden)]
pub mod peers;
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub mod schema;
#[cfg(all(feature = "server", not(planted)))]
#[doc(hidden)]
pub mod server;
#[cfg(feature = "simulation")]
#[path = "../simulation/lib.rs"]
pub mod simulation;
#[cfg(all(feature = "replicas", not(planted)))]
#[doc(hidden)]
pub mod state;
#[cfg(all(feature = "replicas", not(planted)))]
#[doc(hidden)]
pub mod storage;

#[cfg(all(test, not(madsim)))]
#[path = "../tests/support/stand_in/mod.rs"]
mod stand_in;

// The simulator's build takes the modules from a copy that has its probes in them: see `simulation/probes/patch.rs`.
#[cfg(planted)]
include!(concat!(env!("OUT_DIR"), "/probed/src/modules.rs"));

// What users of the library may rely on, beside `batch` and `client`.
#[doc(inline)]
pub use common::{ids, usage};
