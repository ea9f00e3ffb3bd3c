//! Serves client requests: routing, the operations, and the protocols that expose them.

pub mod arrival;
pub mod coordinator;
pub mod event_loops;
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
