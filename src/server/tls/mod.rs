//! TLS on a node's client and peer ports.
//!
//! The certificates form one set (`certificates`). A reloaded set replaces the old one atomically if it is valid
//! (`renewal`); open connections are not affected. `callers` distinguishes nodes from clients, and `report` builds the
//! TLS status. `node::tasks` decides when the peer port requires TLS.

#[cfg(not(madsim))]
mod callers;
#[cfg(not(madsim))]
mod certificates;
mod name_rule;
#[cfg(not(madsim))]
mod renewal;
#[cfg(madsim)]
#[path = "simulated.rs"]
mod renewal;
mod report;
#[cfg(any(test, feature = "test-util"))]
pub mod stub;

pub use balsa_net::tls::TlsMode;
#[cfg(not(madsim))]
pub use certificates::Certificates;
pub use name_rule::NameRule;
#[cfg(not(madsim))]
pub use renewal::check;
pub use report::{notes, problems, PlainClient};

use balsa_common::metrics::Metrics;
use balsa_common::watch;
use balsa_net::tls::Connector;
use renewal::Renewal;
use report::PlainClients;
use slog::Logger;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// A node warns from this many days before its certificate expires.
pub(crate) const WARN_DAYS: u64 = 14;

/// What a node's configuration says of TLS. All files are PEM.
///
/// The simulation reads no files: `TlsOptions { nodes: TlsMode::Only, ..Default::default() }` makes a node count as one
/// that takes TLS alone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsOptions {
    pub clients: TlsMode,
    pub nodes: TlsMode,
    /// The node's certificate, and whatever leads from there to an authority.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authorities of the nodes' certificates, by which nodes know each other. `None`: those in `certificate`.
    pub ca: Option<PathBuf>,
    /// The authorities of clients.
    pub clients_ca: Option<PathBuf>,
    /// Clients without a certificate are taken though there is a `clients_ca`.
    pub is_clients_certificate_optional: bool,
    /// Which part of a client's certificate is the user's name. None: its common name.
    pub clients_names: Vec<NameRule>,
}

impl TlsOptions {
    /// Whether both ports are to take TLS alone.
    #[must_use]
    pub fn is_all_only(&self) -> bool {
        self.clients.min(self.nodes) == TlsMode::Only
    }
}

/// A file does not do. The text names the setting.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{setting} = {file:?}: {problem}")]
pub struct TlsError {
    pub setting: &'static str,
    pub file: PathBuf,
    pub problem: String,
}

/// Where others reach a node, as `host:port`. Its certificate must name the host of each port that speaks TLS.
#[derive(Clone, Debug)]
pub struct Advertised {
    pub client: String,
    pub peer: String,
    /// Of the named listeners that use TLS.
    pub listeners: Vec<String>,
}

/// A node's TLS as it is now. Clones share it. The default is off at both ports.
#[derive(Clone)]
pub struct Tls {
    clients: TlsMode,
    nodes: TlsMode,
    /// Whether nodes must speak TLS with this one.
    is_enforced: Arc<watch::Sender<bool>>,
    plain_clients: Arc<PlainClients>,
    /// `None` if TLS is off, and in the simulation.
    renewal: Option<Arc<Renewal>>,
}

impl Default for Tls {
    fn default() -> Tls {
        let (clients, nodes, plain_clients, renewal) = Default::default();
        Tls { clients, nodes, is_enforced: Arc::new(watch::Sender::new(false)), plain_clients, renewal }
    }
}

impl Tls {
    /// Reads the certificates for the first time.
    ///
    /// # Errors
    /// If a file does not do.
    pub fn new(options: TlsOptions, at: Advertised, metrics: Arc<Metrics>, log: &Logger) -> Result<Tls, TlsError> {
        let (clients, nodes) = (options.clients, options.nodes);
        Ok(Tls { clients, nodes, renewal: Renewal::open(options, at, metrics, log)?.map(Arc::new), ..Tls::default() })
    }

    /// The same certificates, for a named listener with its own mode.
    #[must_use]
    pub fn for_listener(&self, clients: TlsMode) -> Tls {
        Tls { clients, ..self.clone() }
    }

    /// Which clients it takes.
    #[must_use]
    pub fn clients(&self) -> TlsMode {
        self.clients
    }

    /// Which nodes it is to take, by its configuration.
    #[must_use]
    pub fn nodes_configured(&self) -> TlsMode {
        self.nodes
    }

    /// Which nodes it takes now.
    #[must_use]
    pub fn nodes(&self) -> TlsMode {
        match *self.is_enforced.borrow() {
            true => TlsMode::Only,
            false => self.nodes.min(TlsMode::Also),
        }
    }

    /// Requires TLS between this node and others, or ceases to. Connections without it end at once, in both directions.
    pub fn enforce(&self, is_enforced: bool) {
        self.is_enforced.send_if_modified(|before| std::mem::replace(before, is_enforced) != is_enforced);
    }

    /// Turns true when connections with other nodes must end unless they speak TLS.
    #[must_use]
    pub fn enforcement(&self) -> watch::Receiver<bool> {
        self.is_enforced.subscribe()
    }

    /// For connections to the nodes' port of others, with the certificates that are current when one is made.
    #[must_use]
    pub fn to_nodes_port(&self) -> Option<Connector> {
        let renewal = self.renewal.as_ref().filter(|_| self.nodes != TlsMode::Off);
        renewal.map(|renewal| renewal.to_nodes_port(self.enforcement()))
    }

    /// The connector for other nodes' client ports, where a node asks to join.
    #[must_use]
    pub fn to_clients_port(&self) -> Option<Connector> {
        let renewal = self.renewal.as_ref().filter(|_| self.clients.max(self.nodes) != TlsMode::Off);
        renewal.map(|renewal| renewal.to_clients_port())
    }

    /// The certificates for one connection.
    #[cfg(not(madsim))]
    #[must_use]
    pub fn current(&self) -> Option<Arc<Certificates>> {
        self.renewal.as_ref().map(|renewal| renewal.current())
    }

    /// Reads the certificates again and again, for as long as it is polled.
    #[cfg(not(madsim))]
    pub async fn keep_current(&self, log: &Logger) {
        if let Some(renewal) = &self.renewal {
            renewal.keep_current(log).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_by_tls_only_if_both_ports_take_nothing_else() {
        let (also, only) = (TlsMode::Also, TlsMode::Only);
        let is_all_only = |(clients, nodes)| TlsOptions { clients, nodes, ..TlsOptions::default() }.is_all_only();
        assert_eq!([(only, only), (only, also), (also, only)].map(is_all_only), [true, false, false]);
    }
}
