//! Notes on the client ports: those that are open to anybody, named listeners that clients cannot use, and a certificate
//! that expires soon.

use crate::service::monitoring::Monitoring;
use crate::tls::{DAY_MS, WARN_DAYS};
use balsa_common::ids::NodeId;
use balsa_monitoring::problem::{Problem, ProblemKind as Kind};
use balsa_state::catalog::Catalog;
use std::collections::BTreeSet;

/// What a status needs from this node's configuration.
#[derive(Clone, Copy, Debug)]
pub struct ClientPorts {
    pub are_beyond_loopback: bool,
    pub is_one_address: bool,
}

impl Monitoring<'_> {
    /// Only the first call has an effect.
    pub fn set_client_ports(self, ports: ClientPorts) {
        let _ = self.state.client_ports.set(ports);
    }

    pub(super) fn port_problems(self, catalog: &Catalog) -> Vec<Problem> {
        let mut problems = missing_listeners(catalog);
        let taken = self.service.taken_addresses().clone();
        problems.extend(taken.iter().map(|it| Problem { detail: it.to_string(), ..Problem::new(Kind::AddressTaken) }));
        let Some(ports) = self.state.client_ports.get() else { return problems };
        if ports.are_beyond_loopback && !self.service.access().all_rights_are_on() {
            problems.push(Problem::new(Kind::PermissionsOff));
        }
        let (node, end_ms) = (self.service.node(), self.service.metrics().certificate_end_ms.get());
        let shared = shared_listeners(catalog, node).filter(|_| !ports.is_one_address);
        problems.extend(shared.map(|detail| Problem { detail, ..Problem::of_node(Kind::ListenerShared, node) }));
        let left_ms = end_ms.saturating_sub(self.service.clock().now().0);
        if (1..WARN_DAYS * DAY_MS).contains(&left_ms) {
            problems.push(Problem { age_ms: Some(left_ms), ..Problem::of_node(Kind::CertificateExpiring, node) });
        }
        problems
    }
}

fn missing_listeners(catalog: &Catalog) -> Vec<Problem> {
    let nodes = || catalog.nodes().map(|node| node.id);
    let names = BTreeSet::from_iter(nodes().flat_map(|node| catalog.listeners_of(node).keys()));
    let problems = names.into_iter().filter_map(|name| {
        let nodes: Vec<NodeId> = nodes().filter(|node| !catalog.listeners_of(*node).contains_key(name)).collect();
        (!nodes.is_empty()).then(|| Problem { nodes, detail: name.to_string(), ..Problem::new(Kind::ListenerMissing) })
    });
    problems.collect()
}

/// The listeners for which another node advertises the same address as `node`.
fn shared_listeners(catalog: &Catalog, node: NodeId) -> impl Iterator<Item = String> + '_ {
    let shared = catalog.listeners_of(node).iter().filter(move |(name, address)| {
        catalog.nodes().any(|other| other.id != node && catalog.listeners_of(other.id).get(*name) == Some(address))
    });
    shared.map(|(name, _)| name.to_string())
}
