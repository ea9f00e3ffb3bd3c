//! The addresses of nodes, as the caller's listener advertises them.

use super::Service;
use crate::router::catalog_of;
use balsa_common::ids::NodeId;
use balsa_state::catalog::{Catalog, Node};

impl Service {
    /// The named listener that the caller connected to; `None` for the default listener.
    #[must_use]
    pub fn listener(&self) -> Option<&str> {
        self.caller.listener.as_deref()
    }

    /// Where the caller reaches a node. Empty if the node is unknown, or lacks the caller's listener.
    #[must_use]
    pub fn client_address(&self, node: NodeId) -> String {
        let catalog = self.router().catalog();
        let address = catalog.node(node).and_then(|node| catalog.advertised_address(node, self.listener()));
        address.map(ToString::to_string).unwrap_or_default()
    }

    /// The same for a list that people read too: a node that lacks the caller's listener has its default address.
    pub(super) fn listed_address(&self, catalog: &Catalog, node: &Node) -> String {
        catalog.advertised_address(node, self.listener()).unwrap_or(&node.client_address).to_string()
    }

    /// Completes once the cluster metadata has this address for one of this node's listeners.
    pub async fn listener_registered(&self, name: &str, address: &str) {
        let has_it = |catalog: &Catalog| catalog.listeners_of(self.node()).get(name).is_some_and(|it| **it == *address);
        let mut view = self.router().catalog_view();
        let is_registered = view.wait_for(|view| has_it(&catalog_of(view))).await.is_ok();
        if !is_registered {
            std::future::pending().await // the node is exiting
        }
    }
}
