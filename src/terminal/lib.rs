//! What all commands and the mirror share: the global options, credentials, argument values, output, progress bars,
//! signals and exit codes. This crate reaches a cluster only through the client.
//!
//! The commands themselves are in `balsa-cli`, and code that handles every record is in `balsa-records`.

// First, so that its macros apply to all other modules.
#[macro_use]
pub mod stderr;

pub mod bar;
pub mod credentials;
pub mod exit;
pub mod fence;
mod options;
pub mod output;
pub mod place;
pub mod servers;
pub mod signals;
pub mod threads;
pub mod tls;
mod tokens;
pub mod values;

pub use options::Common;

/// A running command.
pub type Running<'a> = futures::future::LocalBoxFuture<'a, Result<(), exit::Failure>>;
