//! Links that are closed, and stand where a test says so.

use super::directory::Peer;
use super::outbox::weight_of;
use super::{Events, PeerAddress, PeerEvent, PeerIdentity, PeerServer, Peers, PeersOptions};
use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use balsa_common::ids::{ClusterId, Incarnation, NodeId, Revision, TimestampMs};
use balsa_common::level::Level;
use balsa_common::telemetry::silent_logger;
use std::sync::atomic::Ordering;
use std::sync::Arc;
use tonic::transport::server::{Server, TcpIncoming};

impl PeerIdentity {
    /// A founder of the cluster that all of these belong to.
    #[must_use]
    pub fn founder(node: u32) -> PeerIdentity {
        let (cluster_id, incarnation) = (ClusterId([7; 16]), Incarnation([node as u8; 16]));
        let (joined, level) = (Revision::ZERO, Level::NEWEST);
        PeerIdentity { cluster_id, node_id: NodeId(node), incarnation, boot: 1, joined, level }
    }
}

impl PeerServer {
    /// Serves the links alone, on a free port.
    pub async fn on_loopback() -> PeerServer {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = socket.local_addr().expect("it is bound");
        let incoming = TcpIncoming::from(socket).with_nodelay(Some(true));
        let server = Server::builder()
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        PeerServer::start(address, None, silent_logger(), |links, stopping| {
            server.serve_with_incoming_shutdown(links, incoming, stopping)
        })
    }
}

impl Peers {
    /// They note which nodes there are, and neither listen nor dial.
    pub async fn closed(me: PeerIdentity, events: impl Into<Events>) -> Peers {
        let server = PeerServer::start(([127, 0, 0, 1], 0).into(), None, silent_logger(), |_, stopping| async {
            stopping.await;
            Ok(())
        });
        let (address, peers) = Default::default();
        let peers = Peers::start(
            server,
            PeersOptions {
                me,
                address,
                peers,
                seed: 0,
                timeout_factor: 1,
                sequences: Default::default(),
                log: silent_logger(),
            },
            events,
        );
        peers.shutdown().await;
        peers
    }

    /// The link to a known node counts as standing at this address, or as broken.
    pub fn set_link(&self, node: NodeId, address: Option<&str>) {
        let peer = self.shared.directory.find(node).expect("it is known");
        peer.set_up(address.map(Into::into));
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        *self.shared.stage.borrow() == super::Stage::Closed
    }

    /// Whether this founder is told that it was given up when it calls.
    #[must_use]
    pub fn has_given_up(&self, node: u32) -> bool {
        let me = &self.shared.me;
        self.shared.dismissals.given_up(&PeerIdentity::founder(node).hello(me.node_id), me).is_some()
    }

    pub fn set_cluster_level(&self, level: Level) {
        self.shared.directory.set_level(level);
    }

    /// What is sent to the other node from now on reaches it, without a socket.
    pub fn link_in_memory(&self, other: &Peers) {
        let (ours, theirs) = (self.shared.clone(), other.shared.clone());
        let (peer, mut ends) = Peer::new(theirs.me.node_id, None);
        let (peer, level) = (Arc::new(peer), Level::FIRST);
        let at = PeerAddress { incarnation: None, address: String::new(), level };
        peer.learn(Some(at), Revision::ZERO);
        ours.directory.add(peer.clone());
        tokio::spawn(async move {
            let _ = ours.events.send(PeerEvent::Up(peer.node)).await;
            while let Some(messages) = ends.mailbox.recv().await {
                peer.release(weight_of(&messages));
                let event = PeerEvent::Messages {
                    from: ours.me.node_id,
                    messages,
                    clock: TimestampMs(ours.report.clock_ms.load(Ordering::Relaxed)),
                    free_bytes: ours.report.free_bytes.load(Ordering::Relaxed),
                    reserve_reached: ours.report.reserve_reached.load(Ordering::Relaxed),
                };
                let _ = theirs.events.send(event).await;
            }
        });
    }
}
