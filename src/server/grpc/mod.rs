//! The protocol `balsa.v1`: gRPC, one file for each of its services.
//!
//! It decodes, calls the [`Service`], and encodes. Only what gRPC alone needs is decided here: what stands before every
//! request (`entrance`). A request that another node has to answer goes there as it came, and the answer comes back as it
//! is: the service would take each apart to put it together again.

mod access;
mod cluster;
mod consumers;
mod encode;
mod entrance;
mod log;
mod nodes;
mod producers;
mod records;
mod topics;

pub use entrance::routes;
#[cfg(not(madsim))]
pub use entrance::SERVICES;

use crate::server::service::Service;

/// Answers the calls of all services of `balsa.v1`, for one request.
struct GrpcService {
    service: Service,
}

#[cfg(test)]
mod tests;
