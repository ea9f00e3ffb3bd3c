//! Connects stub nodes through real ports, for the tests of forwarded requests.

use crate::{Listener, ListenerOptions};
use balsa_common::ids::NodeId;
use balsa_peers::PeerServer;
use balsa_server::stub::serving::ServingNode;
use std::sync::Arc;

/// A node's ports, which are served until this is dropped.
pub struct Ports {
    _clients: Listener,
    _nodes: PeerServer,
}

/// Options for a free port on loopback, without TLS.
#[must_use]
pub fn on_loopback() -> ListenerOptions {
    let (tls, others, origins, names, kafka) = Default::default();
    ListenerOptions {
        address: ([127, 0, 0, 1], 0).into(),
        tls,
        others,
        origins,
        read_only_page: false,
        manual: None,
        names,
        kafka,
    }
}

/// Makes `to` receive the requests that `from` forwards to `node`.
pub async fn link(from: &ServingNode, node: u32, to: &ServingNode) -> Ports {
    let clients = Listener::start(on_loopback(), Arc::default(), &to.log).await.expect("a port is free");
    let nodes = clients.for_nodes(on_loopback().address).await.expect("a port is free");
    from.router.peers().set_link(NodeId(node), Some(&nodes.local_address().to_string()));
    clients.open(to.service.of_nobody()).await;
    Ports { _clients: clients, _nodes: nodes }
}
