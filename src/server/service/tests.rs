//! Operations of the service on their rare paths. The tests of the protocols walk the common ones.

mod ending;
mod large;
mod nodes;
mod partitions;
mod readers;
mod topics;
mod transactions;
mod workers;

use super::*;
use crate::stub::serving::{small, ServingNode};
use crate::stub::{at_once, registration, settle};
use balsa_access::Operation;
use balsa_client::JoinRequest;
use balsa_common::ids::{GroupId, Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_net::tls::TlsMode;
use balsa_state::catalog::CatalogCommand;
use futures::FutureExt;
use std::future::Future;

/// A new directory, at the address of node `host`, that asks for any number.
pub(super) fn newcomer(host: u32) -> JoinRequest {
    let known = registration(host, Level::NEWEST);
    JoinRequest {
        node: NodeId::default(),
        incarnation: Incarnation([99; 16]),
        former: None,
        client_address: known.client_address.to_string(),
        peer_address: known.peer_address.to_string(),
        version: known.version.to_string(),
        tls_nodes: TlsMode::Off,
    }
}

/// How often a computation that waits for nothing lets other tasks run.
pub(super) fn turns_given(work: impl Future) -> usize {
    let mut work = Box::pin(work);
    (0..).take_while(|_| work.as_mut().now_or_never().is_none()).count()
}

/// Partition 0 of the topic `t`.
async fn target_of(stub: &ServingNode) -> Target {
    stub.service.target_for(Operation::Write, "t", 0).await.unwrap()
}

/// The words of an error that has to come at once.
async fn refusal<T>(operation: impl Future<Output = Result<T, ServiceError>>) -> String {
    at_once(operation).await.err().expect("it is refused").to_string()
}

/// Whether it is still under way once all tasks have run.
async fn waits(work: &mut (impl Future + Unpin)) -> bool {
    tokio::select! {
        biased;
        _ = work => false,
        () = settle() => true,
    }
}
