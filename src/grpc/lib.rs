//! The gRPC protocol `balsa.v1`, with one file per service.
//!
//! Handlers decode, call the [`Service`], and encode. Only gRPC-specific decisions are made here (`entrance`). A
//! request for another node is forwarded unchanged, and so is its response; going through the service would decode and
//! re-encode both. This crate imports no other protocol.

mod access;
mod archives;
#[cfg(not(madsim))]
mod clients;
mod cluster;
mod consumers;
#[cfg(not(madsim))]
mod dead_letters;
mod encode;
mod entrance;
mod keys;
mod log;
mod maintenance;
mod mirrors;
mod nodes;
mod producers;
mod queues;
mod quotas;
#[cfg(not(madsim))]
mod receiving;
mod records;
#[cfg(not(madsim))]
mod schemas;
#[cfg(not(madsim))]
mod tokens;
mod topics;
mod transactions;

pub use entrance::routes;
#[cfg(not(madsim))]
pub use entrance::SERVICES;

use balsa_server::service::Service;

/// Answers the calls of all services of `balsa.v1`, for one request.
struct GrpcService {
    service: Service,
}

#[cfg(test)]
mod tests;
