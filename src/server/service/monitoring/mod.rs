//! Reports on the node and the cluster, and changes nothing that is replicated. These are the collectors, which ask
//! the other capabilities and nodes. What needs neither is in `balsa-monitoring`.
//!
//! - `status` and `raised`: nodes, partitions, and what is wrong; `tolerance`: how many nodes may fail.
//! - `figures`, `named_figures` and `peer_figures`: this node's metrics; `cluster_figures`: those of all nodes.
//! - `placement` and `recent_events`: for the web page.
//!
//! [`Monitoring`] owns the totals of past scrapes, the raised problems and the recent events, and proposes nothing. It calls these
//! capabilities: `access`, `archives`, `backups`, `clients`, `consumer_groups`, `keys`, `nodes`, `queues`, `topics`.

mod cluster_figures;
mod figures;
mod named_figures;
mod peer_figures;
mod placement;
mod raised;
mod recent_events;
mod status;
mod tolerance;

pub use figures::{Figures, PartitionFigures, StoredTopic};
pub use peer_figures::PeerTiming;
pub use placement::{PartitionPlacement, TopicPlacement};
pub use status::{ClientPorts, Scope, StatusReport};

pub(super) use cluster_figures::NODE_TIMEOUT;

use super::Service;
use crate::once_a_minute::OnceAMinute;
use crate::router::Router;
use balsa_monitoring::events::RecentEvents;
use balsa_monitoring::figures::Ledger;
use balsa_monitoring::problem::Registry;
use slog::warn;

/// Reports status, metrics and events.
#[derive(Clone, Copy)]
pub struct Monitoring<'a> {
    service: &'a Service,
    router: &'a Router,
    state: &'a MonitoringState,
}

#[derive(Default)]
pub(super) struct MonitoringState {
    /// Scrapes take turns: older numbers after newer ones would look like a restart.
    ledger: tokio::sync::Mutex<Ledger>,
    recent_events: parking_lot::Mutex<RecentEvents>,
    registry: Registry,
    refused_clients: OnceAMinute,
    client_ports: std::sync::OnceLock<ClientPorts>,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn monitoring(&self) -> Monitoring<'_> {
        Monitoring { service: self, router: self.router(), state: &self.shared.monitoring }
    }
}

impl Monitoring<'_> {
    /// Logs why a request was refused whose client shows only a code. Each client gets one line a minute.
    pub fn log_refusal(self, (host, client): (&str, &str), request: &str, reason: &dyn std::fmt::Display) {
        if self.state.refused_clients.is_due(&format!("{host} {client}")) {
            warn!(self.service.log(), "refused a request from a Kafka client"; "client" => client,
                "host" => host, "request" => request,
                "reason" => %reason, "advice" => "change that client or its settings; \
                                                  see `balsa manual kafka/what-differs-from-kafka`");
        }
    }
}
