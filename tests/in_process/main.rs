//! Tests with nodes and links inside the test's process, on real sockets.
#![cfg(not(madsim))]

mod backups;
mod bootstrap;
mod faults;
mod machines;
mod nodes_port;
mod peers;
mod released_data;
#[path = "../support/mod.rs"]
mod support;
