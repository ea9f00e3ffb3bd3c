//! The addresses of nodes, as the caller's listener advertises them.

use super::Service;
use crate::router::catalog_of;
use balsa_common::ids::NodeId;
use balsa_state::catalog::{Catalog, Node};
use parking_lot::MutexGuard;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Service {
    /// The named listener that the caller connected to; `None` for the default listener.
    #[must_use]
    pub fn listener(&self) -> Option<&str> {
        self.caller.listener.as_deref()
    }

    /// The advertised addresses at which another cluster answers.
    pub fn taken_addresses(&self) -> MutexGuard<'_, BTreeSet<Arc<str>>> {
        self.shared.taken_addresses.lock()
    }

    /// Where the caller reaches a node. Empty if the node is unknown or lacks the caller's listener, or if its address
    /// leads to another cluster.
    #[must_use]
    pub fn client_address(&self, node: NodeId) -> String {
        let catalog = self.router().catalog();
        let address = catalog.node(node).and_then(|node| catalog.advertised_address(node, self.listener()));
        address.map(|address| self.unless_taken(address)).unwrap_or_default()
    }

    fn unless_taken(&self, address: &str) -> String {
        if self.taken_addresses().contains(address) {
            String::new()
        } else {
            address.to_owned()
        }
    }

    /// An address that leads to this very node, as `balsa verify` needs. It is the default one if the node lacks the
    /// caller's listener, or shares its address there with another node.
    pub(super) fn listed_address(&self, catalog: &Catalog, node: &Node) -> String {
        let of = |node: &Node| catalog.advertised_address(node, self.listener()).cloned();
        let is_unique =
            |address: &Arc<str>| catalog.nodes().filter(|other| of(other).as_ref() == Some(address)).count() == 1;
        self.unless_taken(&of(node).filter(is_unique).unwrap_or_else(|| node.client_address.clone()))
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
