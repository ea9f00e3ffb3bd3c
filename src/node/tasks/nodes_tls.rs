//! Decides when this node requires TLS from its peers, and registers that mode in the catalog.
//!
//! The catalog never claims more than is enforced. A node first syncs the TLS-only setting, then enforces it, and then
//! registers it. After a crash it therefore enforces TLS from the start, before it has a catalog. It stops enforcing
//! only after the catalog has accepted that change, which the catalog refuses while access control is on.

use crate::identity::{DataDir, IdentityError};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, Incarnation, NodeId};
use balsa_common::results::CommandResult;
use balsa_common::telemetry::{chain, listed};
use balsa_server::router::{CommitMark, Router};
use balsa_server::tls::{Tls, TlsMode};
use balsa_state::catalog::{Catalog, CatalogCommand};
use slog::{info, warn, Logger};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Enforces TLS before the node listens, if it did when it stopped. A new directory does so as well if it is to: it
/// can't know whether rights are on.
pub(crate) async fn enforce_from_start(tls: &Tls, dir: &mut DataDir) -> Result<(), IdentityError> {
    if dir.genesis().is_none() {
        dir.record_tls_only(tls.nodes_configured() == TlsMode::Only).await?;
    }
    tls.enforce(dir.is_tls_only());
    Ok(())
}

pub(super) struct NodesTls {
    pub router: Router,
    pub dir: Arc<Mutex<DataDir>>,
    pub incarnation: Incarnation,
    pub log: Logger,
}

impl NodesTls {
    /// Runs until the node stops.
    pub async fn run(self) {
        let (mut view, mut logged) = (self.router.catalog_view(), None);
        let mut backoff = Backoff::BACKGROUND;
        loop {
            let catalog = self.router.catalog();
            if catalog.node(self.router.node()).is_some_and(|me| me.incarnation == self.incarnation) {
                let (wanted, reason) = self.wanted(&catalog);
                if let Some(reason) = reason.as_ref().filter(|_| reason != logged) {
                    info!(self.log, "tls_nodes does not take effect yet"; "reason" => reason);
                }
                logged = reason;
                if !self.come_to(wanted, &catalog).await {
                    backoff.wait().await;
                    continue;
                }
            }
            backoff.reset();
            if view.changed().await.is_err() {
                return;
            }
        }
    }

    /// Which nodes this one is to take now, and why that is not what its configuration says.
    fn wanted(&self, catalog: &Catalog) -> (TlsMode, Option<String>) {
        let tls = self.router.tls();
        match tls.nodes_configured() {
            TlsMode::Also if catalog.access().is_on() => {
                (TlsMode::Only, Some("access control is on, so peers must use TLS".to_owned()))
            }
            TlsMode::Only if tls.nodes() != TlsMode::Only && !catalog.access().is_on() => {
                let others = catalog.nodes().map(|node| node.id).filter(|node| *node != self.router.node());
                let awaited: Vec<NodeId> = others.filter(|node| catalog.tls_of(*node) == TlsMode::Off).collect();
                if awaited.is_empty() {
                    return (TlsMode::Only, None);
                }
                (TlsMode::Also, Some(format!("these nodes have not reported TLS support: {}", listed(awaited))))
            }
            configured => (configured, None),
        }
    }

    /// Returns false if it is to be tried again.
    async fn come_to(&self, wanted: TlsMode, catalog: &Catalog) -> bool {
        let tls = self.router.tls();
        if wanted == TlsMode::Only && tls.nodes() != wanted && !self.enforce(true).await {
            return false;
        }
        // The catalog here may be old, so only its group's answer lets this node cease.
        let ceases = wanted < tls.nodes();
        if catalog.tls_of(self.router.node()) == wanted && !ceases {
            return true;
        }
        let command =
            CatalogCommand::RegisterTls { node: self.router.node(), incarnation: self.incarnation, mode: wanted };
        let Ok(committed) = self.router.propose(GroupId::CATALOG, command.encode()).await else { return false };
        let CommandResult::Done { .. } = committed.result else { return false };
        self.router.await_applied(CommitMark::of(GroupId::CATALOG, &committed)).await
            && (!ceases || self.enforce(false).await)
    }

    async fn enforce(&self, is_enforced: bool) -> bool {
        if let Err(error) = self.dir.lock().await.record_tls_only(is_enforced).await {
            warn!(self.log, "cannot save the TLS-only setting for peers; retrying"; "reason" => chain(&error),
                "advice" => "check the free space and the permissions of data_dir");
            return false;
        }
        self.router.tls().enforce(is_enforced);
        let how = if is_enforced { "over TLS only" } else { "with or without TLS" };
        info!(self.log, "peer connections are now accepted {}", how);
        true
    }
}

#[cfg(test)]
mod tests;
