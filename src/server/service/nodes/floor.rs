//! Finishes an upgrade from older data although a node is gone for good.
//!
//! The cluster's feature level is the lowest that a node has registered, and nothing is served below the floor. A lost node
//! would hold it there for ever, and old levels have no command that marks a node. So the node is registered as if it
//! had been upgraded. If it returns after all, the handshake refuses a program that does not know the cluster's level.

use super::Nodes;
use crate::service::{Cause, ServiceError};
use balsa_common::ids::NodeId;
use balsa_common::level::Program;
use balsa_common::telemetry::listed;
use balsa_state::catalog::{Catalog, CatalogCommand, Node, NodeRegistration};
use std::time::Duration;
use tokio::time::timeout;

/// The version that `balsa status` shows for such a node.
const LEFT_BEHIND: &str = "left behind";
/// How long the other nodes may take to write and register their level.
const RISE_TIMEOUT: Duration = Duration::from_secs(10);

impl Nodes<'_> {
    /// The nodes that keep the cluster below the floor. Nodes that have been upgraded count only when all have.
    pub(in crate::service) fn holding_back(self, catalog: &Catalog) -> Vec<NodeId> {
        let floor = self.router.floor();
        let are_all_upgraded = catalog.level_known() >= floor;
        let holds_back = |program: Program| floor > if are_all_upgraded { program.written } else { program.known };
        catalog.nodes().filter(|node| holds_back(node.program())).map(|node| node.id).collect()
    }

    /// Lets the cluster reach the floor without a node that is declared lost, and waits until it has.
    ///
    /// # Errors
    /// If other nodes hold the cluster back too.
    pub(super) async fn reach_floor_without(self, lost: &Node) -> Result<(), ServiceError> {
        let id = lost.id;
        let level = self.router.peers().own_level();
        let version = Program { version: LEFT_BEHIND, written: level, known: level }.to_string().into();
        let command = CatalogCommand::RegisterNode(NodeRegistration { version, ..NodeRegistration::from(lost) });
        let what = format!("node {id}");
        self.service.access().audited(format!("upgrade without {what}"), self.change(&what, command)).await?;

        let floor = self.router.floor();
        let may_rise = self.router.catalog().level_known() >= floor;
        if may_rise && timeout(RISE_TIMEOUT, self.router.reached(floor)).await.is_ok() {
            return Ok(());
        }
        let others = listed(self.holding_back(&self.router.catalog()));
        Err(Cause::Invalid(format!(
            "the upgrade no longer waits for node {id}, but still for these nodes: {others}; start them with this release \
             or declare them lost, and then repeat this command"
        ))
        .into())
    }
}
