//! Starts a node whose data is of a feature level below the floor.
//!
//! Such a cluster is upgraded while it is stopped. Its nodes replay their logs and register, and nothing else, until the
//! level has reached the floor. The level rises only when all have registered, so until then the old binary still
//! opens their directories.

use crate::bootstrap::CALLS_AWAITED_FOR;
use crate::identity::DataDir;
use crate::NodeError;
use balsa_common::level::Level;
use balsa_listener::Listener;
use balsa_peers::PeerServer;
use balsa_server::router::Router;
use balsa_server::service::Service;
use slog::{info, Logger};
use tokio::time::timeout;

/// Refuses to open older data while a node of an older release is running. `level` is that of this program.
///
/// The addresses of the other nodes are in the journal, which must stay untouched. But running nodes keep calling, so
/// this one listens for a moment.
///
/// # Errors
/// `OlderNode` if one calls.
pub(crate) async fn refuse_older_nodes(
    peer_server: &PeerServer,
    dir: &DataDir,
    level: Level,
    timeout_factor: u32,
    log: &Logger,
) -> Result<(), NodeError> {
    let floor = level.floor();
    let Some(genesis) = dir.genesis().filter(|_| dir.level() < floor) else { return Ok(()) };
    info!(log, "the data is from an older release; checking that no such node is running"; "cluster_level" => %dir.level());
    match timeout(CALLS_AWAITED_FOR * timeout_factor, peer_server.called_by_older(genesis.cluster_id, level)).await {
        Ok(node) => Err(NodeError::OlderNode { node, level: dir.level(), floor }),
        Err(_) => Ok(()),
    }
}

/// Waits until the cluster is bootstrapped and has reached the floor. On older data, operators are admitted meanwhile.
pub(crate) async fn await_floor(router: &Router, service: &Service, clients: &Listener, log: &Logger) {
    router.reached(Level::FIRST).await;
    if !router.catalog().supports(router.floor()) {
        info!(log, "serving once all nodes have started with this release; `balsa status` names the missing ones");
        clients.open_to_operators(service.of_nobody());
        router.reached(router.floor()).await;
    }
}
