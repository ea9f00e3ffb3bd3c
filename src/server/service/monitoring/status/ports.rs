//! Notes on the client ports: those that are open to anybody, and named listeners that some nodes lack.

use crate::service::monitoring::Monitoring;
use crate::service::{Problem, ProblemKind as Kind};
use balsa_common::ids::NodeId;
use balsa_state::catalog::{Catalog, LEVEL_OF_LISTENERS};
use std::collections::BTreeSet;

/// What a status needs from this node's configuration.
#[derive(Clone, Copy, Debug)]
pub struct ClientPorts {
    pub are_beyond_loopback: bool,
    pub are_any_named: bool,
}

impl Monitoring<'_> {
    /// Only the first call has an effect.
    pub fn set_client_ports(self, ports: ClientPorts) {
        let _ = self.state.client_ports.set(ports);
    }

    pub(super) fn port_problems(self, catalog: &Catalog) -> Vec<Problem> {
        let mut problems = missing_listeners(catalog);
        let Some(ports) = self.state.client_ports.get() else { return problems };
        if ports.are_beyond_loopback && !self.service.access().all_rights_are_on() {
            problems.push(Problem::new(Kind::PermissionsOff));
        }
        if ports.are_any_named && !catalog.supports(LEVEL_OF_LISTENERS) {
            problems.push(Problem::new(Kind::ListenersClosed));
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
