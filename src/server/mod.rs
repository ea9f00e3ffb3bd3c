//! Requests from outside: who must act, what Balsa can do, and the protocols in which it is asked.

pub mod arrival;
pub mod coordinator;
mod etcd;
mod grpc;
mod hop;
pub mod http;
pub mod kafka;
pub mod listener;
mod once_a_minute;
pub mod router;
mod rpc;
pub mod service;
#[cfg(test)]
pub(crate) mod stub;
mod survey;
pub mod tls;
