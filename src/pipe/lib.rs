//! The commands that handle every record (`append`, `read`, `view`, `bench`), and what all commands share: the global
//! options, output and exit codes. This crate reaches a cluster only through the client.
//!
//! It is optimised, and the rest of the command line is not. Each command therefore returns a boxed future, so that its
//! code is compiled here.

// First, so that its macros apply to all other modules.
#[macro_use]
pub mod stderr;

pub mod append;
pub mod bar;
pub mod bench;
pub mod credentials;
pub mod exit;
pub mod fence;
mod input;
mod newest;
mod options;
pub mod output;
pub mod place;
mod progress;
pub mod read;
pub mod revisions;
pub mod schema;
pub mod servers;
pub mod signals;
pub mod threads;
pub mod tls;
mod tokens;
mod until;
pub mod values;
pub mod view;

use balsa_client::json_record;
use balsa_common::moment;
pub use options::Common;

/// A running command.
pub type Running<'a> = futures::future::LocalBoxFuture<'a, Result<(), exit::Failure>>;
