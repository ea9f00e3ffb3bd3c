//! A nodes' port without a node behind it.

use balsa::common::telemetry::silent_logger;
use balsa::listener::{Listener, ListenerOptions};
use balsa::peers::{BindError, PeerServer};
use std::net::SocketAddr;

pub async fn bind(address: SocketAddr) -> Result<PeerServer, BindError> {
    let clients = SocketAddr::new(address.ip(), 0);
    let (others, origins, names) = Default::default();
    let (tls, kafka) = Default::default();
    let options =
        ListenerOptions { address: clients, tls, others, origins, read_only_page: false, manual: None, names, kafka };
    let listener = Listener::start(options, Default::default(), &silent_logger()).await.expect("a port");
    listener.for_nodes(address).await
}
