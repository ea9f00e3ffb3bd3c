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

#![warn(missing_docs)]

#[doc(inline)]
pub use balsa_batch as batch;
#[doc(inline)]
pub use balsa_client as client;
#[cfg(not(madsim))]
#[doc(inline)]
pub use balsa_client::machine;
#[doc(inline)]
pub use balsa_common::{ids, usage};
#[cfg(feature = "simulation")]
#[doc(inline)]
pub use balsa_simulation as simulation;

// The internal crates, for the tests and the simulator. `docs/architecture.md` describes them.

#[doc(hidden)]
pub use balsa_common as common;
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub use {balsa_cli as cli, balsa_schema as schema};
#[cfg(feature = "replicas")]
#[doc(hidden)]
pub use {balsa_group as group, balsa_peers as peers, balsa_state as state, balsa_storage as storage};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use {balsa_kafka as kafka, balsa_listener as listener, balsa_node as node, balsa_server as server};
