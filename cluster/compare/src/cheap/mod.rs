//! Clients that cost as little as possible, so that a row measures its servers.
//!
//! They encode their requests before the measurement, and read only enough of a response to know that it succeeded.
//! They never retry during a measurement: any error fails the row.

pub(crate) mod batches;
pub mod calls;
pub mod consumer;
mod grpc;
pub mod producer;
pub(crate) mod requests;
mod watchers;

use crate::failure::Failure;
use std::future::Future;

/// Runs a client and all tasks that it spawns on one thread, which saves wake-ups across threads. Those tasks and
/// their connections are dropped when it returns.
async fn on_one_thread<T: Send + 'static>(
    client: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    let thread = tokio::task::spawn_blocking(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::io("start the client's runtime"))?.block_on(client)
    });
    thread.await.map_err(|error| Failure::of("the client's thread", error))?
}
