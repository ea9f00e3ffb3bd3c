//! Turns files into records and records into text: parses lines, CSV and JSON, encodes and decodes with schemas, and
//! runs the loops of `append`, `read` and `view` that handle every record.
//!
//! The arguments and the outline of each command are in `balsa-cli`, which a release build optimises for size. Each loop
//! therefore starts through a plain function or a boxed future, so that its code is compiled here.

// Unlike the standard macros, these do not panic if standard error is closed.
#[macro_use(eprint, eprintln)]
extern crate balsa_terminal;

pub mod append;
pub mod input;
mod newest;
mod progress;
pub mod read;
pub mod schema;
mod until;
pub mod view;
