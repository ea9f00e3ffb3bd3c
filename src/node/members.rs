//! How a node describes itself and the initial members: at bootstrap, to its peers, and in the catalog.

use crate::bootstrap::BootstrapOptions;
use crate::config::NodeConfig;
use crate::identity::Genesis;
use crate::VERSION;
use balsa_common::ids::{Incarnation, NodeId};
use balsa_common::level::{Level, Program};
use balsa_peers::PeerAddress;
use balsa_state::catalog::{Bootstrap, NodeRegistration};
use std::collections::BTreeMap;

pub(crate) fn bootstrap_options(config: &NodeConfig, level: Level) -> BootstrapOptions {
    let me = &config.me;
    BootstrapOptions {
        founders: config.nodes.iter().map(|node| (node.id, node.peer.clone())).collect(),
        client_address: me.client.clone(),
        peer_address: me.peer.clone(),
        level,
        marker: config.marker.clone(),
    }
}

/// The initial members. Addresses from the configuration take precedence, because a member may have moved since
/// bootstrap.
pub(crate) fn founders(genesis: &Genesis, config: &NodeConfig) -> BTreeMap<NodeId, PeerAddress> {
    let configured = |id| config.nodes.iter().find(|node| node.id == id).map(|node| node.peer.clone());
    let founders = genesis.founders.iter().map(|(id, founder)| {
        let address = configured(*id).unwrap_or_else(|| founder.peer_address.clone());
        let level = Level::FIRST; // until the catalog is known
        (*id, PeerAddress { incarnation: Some(founder.incarnation), address, level })
    });
    founders.collect()
}

pub(crate) fn registration(config: &NodeConfig, id: NodeId, incarnation: Incarnation) -> NodeRegistration {
    let me = &config.me;
    NodeRegistration {
        id,
        incarnation,
        client_address: me.client.as_str().into(),
        peer_address: me.peer.as_str().into(),
        version: VERSION.into(),
    }
}

/// The command that creates the cluster at this feature level.
pub fn bootstrap(genesis: &Genesis, level: Level) -> Bootstrap {
    let program = Program { version: VERSION, written: level, known: level };
    let founders = genesis.founders.iter().map(|(id, node)| NodeRegistration {
        id: *id,
        incarnation: node.incarnation,
        client_address: node.client_address.as_str().into(),
        peer_address: node.peer_address.as_str().into(),
        version: program.to_string().into(),
    });
    Bootstrap { cluster_id: genesis.cluster_id, founders: founders.collect() }
}
