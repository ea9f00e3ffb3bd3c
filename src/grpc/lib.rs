//! The services of the gRPC protocol `balsa.v1` that append and read records, with one file each. The others are in
//! `balsa-admin`.
//!
//! Handlers decode, call the [`Service`], and encode. Only gRPC-specific decisions are made here (`entrance`). A
//! request for another node is forwarded unchanged, and so is its response; going through the service would decode and
//! re-encode both. This crate imports no other protocol.

mod coordinator;
pub mod encode;
mod entrance;
mod keys;
mod log;
mod producers;
mod queues;
#[cfg(not(madsim))]
mod receiving;
mod records;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;
mod transactions;

pub use coordinator::coordinator;
#[cfg(not(madsim))]
pub use entrance::SERVICES;
pub use entrance::{routes, Grpc};
pub use records::plain_record;

use balsa_server::service::Service;

/// Answers the calls of these services, for one request.
pub struct GrpcService {
    pub service: Service,
}

#[cfg(test)]
mod tests;
