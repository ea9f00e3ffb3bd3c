//! Addresses that reach a node's peer port through another node, which copies the connection's bytes in both directions.
//!
//! Such an address is `node-ID@HOST:PORT`, where `HOST:PORT` is the peer port of the relay. The dialer begins with a preamble
//! that names the node. Simulated gRPC carries no bytes, so there a relay has a port for each node instead.

use balsa_common::ids::NodeId;

/// The preamble's first byte. No other protocol of the peer port begins with it.
pub const FIRST_BYTE: u8 = 1;
/// That byte, and the node id in network byte order.
pub type Preamble = [u8; 5];

/// A simulated relay takes connections for a node at this port plus its id.
#[cfg(madsim)]
pub const SIMULATED_PORTS_FROM: u16 = 30_000;

/// The address of `node` through the relay whose peer port is at `relay`.
#[must_use]
pub fn address(relay: &str, node: NodeId) -> String {
    #[cfg(not(madsim))]
    return format!("node-{}@{relay}", node.0);
    #[cfg(madsim)]
    format!("{}:{}", relay.rsplit_once(':').unwrap_or_default().0, u32::from(SIMULATED_PORTS_FROM) + node.0)
}

/// The node that an address reaches through a relay. `None` for a direct address.
#[must_use]
pub fn target(address: &str) -> Option<NodeId> {
    #[cfg(not(madsim))]
    return address.strip_prefix("node-")?.split_once('@')?.0.parse().ok().map(NodeId);
    #[cfg(madsim)]
    address.rsplit_once(':')?.1.parse::<u32>().ok()?.checked_sub(SIMULATED_PORTS_FROM.into()).map(NodeId)
}

/// What a connection to a relay begins with.
#[must_use]
pub fn preamble(node: NodeId) -> Preamble {
    let mut preamble = [FIRST_BYTE; size_of::<Preamble>()];
    preamble[1..].copy_from_slice(&node.0.to_be_bytes());
    preamble
}

/// The node that a preamble names.
#[must_use]
pub fn named_by([_, node @ ..]: Preamble) -> NodeId {
    NodeId(u32::from_be_bytes(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_relayed_address_has_a_target_and_its_preamble_names_it() {
        for direct in ["node-2:7002", "node-2.example.org:7002", "[::1]:7002"] {
            assert_eq!(target(direct), None);
            assert_eq!(target(&address(direct, NodeId(258))), Some(NodeId(258)));
        }
        assert_eq!(preamble(NodeId(258)), [1, 0, 0, 1, 2]);
        assert_eq!(named_by(preamble(NodeId(258))), NodeId(258));
    }
}
