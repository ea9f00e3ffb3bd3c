//! Serves client requests: routing, the operations, and the protocols that expose them.

pub mod arrival;
pub mod coordinator;
mod etcd;
mod grpc;
mod hop;
pub mod http;
pub mod kafka;
pub mod listener;
mod log_reader;
mod once_a_minute;
#[cfg(not(madsim))]
pub mod registry;
pub mod router;
mod rpc;
pub mod service;
pub mod stable_reader;
#[cfg(test)]
pub(crate) mod stub;
mod survey;
pub mod tls;

pub(crate) use hop::ConsumersSummary;
