//! Measures round-trip time and clock skew by pinging each peer during a scrape.
//!
//! As in NTP, the fastest of several exchanges counts, and the peer is assumed to read its clock halfway through. The skew
//! is therefore accurate to half the round trip. The response also carries the time of the peer's last known backup.

use super::cluster_figures::NODE_TIMEOUT;
use super::Monitoring;
use crate::hop::Pong;
use crate::service::ServiceError;
use balsa_access::Operation;
use balsa_common::ids::NodeId;
use balsa_common::memory_limit;
use futures::future::join_all;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// The first ping may have to open a connection.
const PINGS: usize = 3;

pub struct PeerTiming {
    pub node: NodeId,
    /// The timeout, if the peer did not respond within it.
    pub round_trip: Duration,
    /// The peer's clock minus this node's; `None` if it did not respond.
    pub skew_ms: Option<i64>,
}

impl Monitoring<'_> {
    /// Responds to a ping.
    ///
    /// # Errors
    /// If the caller may not describe the cluster.
    pub fn pong(self) -> Result<Pong, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let memory_bytes = memory_limit::of_this_process();
        Ok(Pong {
            clock: self.service.clock().now(),
            last_backup: self.service.backups().last_backup().unwrap_or_default(),
            memory_bytes,
        })
    }

    pub async fn ping_peers(self) -> Vec<PeerTiming> {
        let peers = self.service.up().into_iter().filter(|node| *node != self.service.node());
        join_all(peers.map(|node| self.ping(node))).await.into_iter().flatten().collect()
    }

    async fn ping(self, node: NodeId) -> Option<PeerTiming> {
        let (hop, mut best) =
            (self.service.of_node().hop(node), PeerTiming { node, round_trip: NODE_TIMEOUT, skew_ms: None });
        let pings = async {
            for _ in 0..PINGS {
                let (sent, own_clock) = (Instant::now(), self.service.clock().now());
                let Some(Pong { clock, last_backup, .. }) = hop.ping().await else { return };
                let round_trip = sent.elapsed();
                if round_trip < best.round_trip {
                    let halfway = own_clock.0 + round_trip.as_millis() as u64 / 2;
                    best = PeerTiming { node, round_trip, skew_ms: Some(clock.0.wrapping_sub(halfway) as i64) };
                }
                self.service.backups().learn_of_backup(last_backup);
            }
        };
        let timed_out = timeout(NODE_TIMEOUT, pings).await.is_err();
        (timed_out || best.skew_ms.is_some()).then_some(best)
    }
}
