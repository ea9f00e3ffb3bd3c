//! Opens a node's replicas and starts their event loops: consensus from `group`, with the state machines from `state`.
//!
//! Nothing else belongs here. Generic code is compiled in the crate that uses it, so these plain functions have consensus
//! compiled once, and optimised for speed.

use balsa_group::driver::{self, Connections, DriverError, DriverHandle, Ended, Opened};
use balsa_group::host::HostOptions;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::Recovered;
use futures::future::BoxFuture;
use slog::Logger;
use std::sync::Arc;

/// [`driver::open`] for the built-in state machines.
#[inline(never)]
pub fn open<'a>(
    disk: &'a Arc<dyn Disk>,
    options: &'a HostOptions,
    recovered: &'a Recovered,
    log: &'a Logger,
) -> BoxFuture<'a, Result<Opened, DriverError>> {
    Box::pin(driver::open::<Machine>(disk, options, recovered, log))
}

/// [`driver::start`] for the built-in state machines.
#[inline(never)]
pub fn start(
    options: HostOptions,
    connections: Connections,
    recovered: Recovered,
    segments: Opened,
    log: Logger,
) -> BoxFuture<'static, Result<(DriverHandle<Machine>, Ended), DriverError>> {
    Box::pin(driver::start::<Machine>(options, connections, recovered, segments, log))
}
