//! Balsa is a replicated log: a record is acknowledged only after a majority of nodes has written it to disk and agreed
//! on its offset. This crate contains the `balsa` program, and the library for appending and reading records.
//!
//! - [`client`]: the client. It finds leaders, retries what is safe to retry, and says of every failure whether the
//!   thing may have happened.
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
//! A program that follows the last release's manual and examples compiles and runs with this release. If such a program must
//! change, the changelog gives the upgrade step. Other items of these modules may change in any release.
//!
//! Enums gain variants, and structs gain fields. So match them with a wildcard, and build options with
//! `..Default::default()`, also where a type is not `#[non_exhaustive]`.
//!
//! Stored data outlasts the code: views, and the logs and snapshots of state machines, open with every later release.
//!
//! Hidden modules and items are internal. They are public only for Balsa's other crates, its tests and its simulator.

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
pub use {balsa_access as access, balsa_common as common, balsa_net as net};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use {
    balsa_archive as archive, balsa_backup as backup, balsa_kafka as kafka, balsa_listener as listener,
    balsa_node as node, balsa_server as server,
};
#[cfg(all(feature = "server", not(madsim)))]
#[doc(hidden)]
pub use {balsa_cli as cli, balsa_schema as schema};
#[cfg(feature = "replicas")]
#[doc(hidden)]
pub use {balsa_group as group, balsa_peers as peers, balsa_state as state, balsa_storage as storage};
