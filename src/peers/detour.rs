//! Takes a link through a third node while the direct path is cut, and notices when that path works again.
//!
//! The relay only copies bytes. So Raft messages, forwarded commands and forwarded requests all follow, with their usual
//! handshakes. The link still counts as cut in the health reports: the status names it, and leaders avoid its ends.

use super::directory::Peer;
use super::{forward, Shared, GREETING_TIMEOUT};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_net::relay;
use std::time::Duration;

/// From this feature level on, every node can relay.
const LEVEL_OF_RELAYS: Level = Level(7);
/// Each failed attempt delays the next one over the direct path.
const RELAYS_TRIED: usize = 2;
/// The pause between two tests of the direct path.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The addresses of `node` through the healthiest nodes that reach both ends. Empty unless the link is known to be cut.
pub(super) fn addresses(shared: &Shared, node: NodeId) -> Vec<String> {
    let health = shared.health.table();
    if !health.is_cut(shared.me.node_id, node) || shared.directory.level() < Some(LEVEL_OF_RELAYS) {
        return Vec::new();
    }
    let mut relays = shared.directory.all();
    relays.retain(|relay| health.reaches(relay.node, node));
    relays.sort_by_key(|relay| health.rank(relay.node));
    let reached = relays.iter().filter_map(|relay| relay.direct_address());
    reached.take(RELAYS_TRIED).map(|address| relay::address(&address, node)).collect()
}

/// Completes when a direct address carries a handshake. It is that of a forwarding stream, which does not replace the link.
pub(super) async fn direct_path_works(shared: &Shared, peer: &Peer) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let known = peer.known.borrow().clone();
        for address in known.addresses() {
            let opening = forward::open(shared, peer, address, shared.padded_hello(peer.node));
            if let Ok(Ok(_)) = tokio::time::timeout(GREETING_TIMEOUT * shared.timeout_factor, opening).await {
                return;
            }
        }
    }
}
