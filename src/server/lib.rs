//! The operations that clients can request, and how a request reaches its leader.
//!
//! [`service`] authorizes and executes operations, [`router`] finds leaders, and [`hop`] forwards requests to other nodes.
//! The protocols are the crates above this one; [`rpc`] has what they share. This crate opens no port and no data directory.
//! Code that needs neither the service nor the router belongs below it, as the archive's objects and the budgets do.

pub mod arrival;
pub mod coordinator;
pub mod hop;
mod log_reader;
pub mod once_a_minute;
pub mod router;
pub mod rpc;
pub mod service;
pub mod stable_reader;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;
pub mod survey;
pub mod tls;
