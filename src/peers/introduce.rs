//! The bootstrap handshake, with which initial members identify each other before the cluster exists and at every later
//! start.
//!
//! There is one request and one response. Each side sends its id, its incarnation, its list of initial members and,
//! once it has synced a genesis, the contents of that. This module only exchanges the data; the bootstrap code in
//! `node` evaluates it.

use super::{connect, wire};
use balsa_common::ids::{ClusterId, Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_common::limits;
use balsa_net::tls::Connector;
use std::collections::BTreeMap;
use std::time::Duration;

/// An initial member, as far as the sender knows it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Founder {
    /// The life of its data directory.
    pub incarnation: Option<Incarnation>,
    /// Where it serves clients, as it says itself.
    pub client_address: String,
    /// Where it serves peers, as it says itself.
    pub peer_address: String,
}

/// A node's description of itself and of its cluster's bootstrap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Introduction {
    /// Who speaks.
    pub node: NodeId,
    /// Its cluster, once it has synced a genesis.
    pub cluster_id: Option<ClusterId>,
    /// The sender's list of initial members. Before the cluster exists, only the sender's own entry has more than an
    /// id.
    pub founders: BTreeMap<NodeId, Founder>,
    /// The highest feature level that the sender allows; once it has synced a genesis, that of its directory.
    pub level: Level,
}

/// Why an introduction failed.
#[derive(Debug, thiserror::Error)]
pub enum IntroduceError {
    /// Nobody answers there, yet.
    #[error("{address} is unreachable")]
    Unreachable { address: String, source: tonic::transport::Error },
    /// It took too long.
    #[error("{address} did not answer within {} ms", limit.as_millis())]
    TimedOut { address: String, limit: Duration },
    /// The node there will not or can't answer.
    #[error("{address} refused the bootstrap handshake: {reason}")]
    Refused { address: String, reason: String },
    /// The answer breaks a rule.
    #[error("{address} sent an invalid bootstrap handshake: {what}")]
    Malformed { address: String, what: &'static str },
}

/// Introduces `me` to the node at `address`, which should be `to`, and returns that node's introduction. The caller
/// checks which node responded.
///
/// # Errors
/// [`IntroduceError`]; all of them may be temporary.
pub async fn introduce(
    address: &str,
    tls: Option<&Connector>,
    to: NodeId,
    me: &Introduction,
    limit: Duration,
) -> Result<Introduction, IntroduceError> {
    let owned = || address.to_owned();
    let ask = async {
        let connected = connect(address, tls, limit).await;
        let mut client = connected.map_err(|source| IntroduceError::Unreachable { address: owned(), source })?;
        let answer = client.introduce(me.to_wire(to)).await;
        answer.map_err(|status| IntroduceError::Refused { address: owned(), reason: status.message().to_owned() })
    };
    let answer = tokio::time::timeout(limit, ask).await;
    let answer = answer.map_err(|_| IntroduceError::TimedOut { address: owned(), limit })??;
    Introduction::from_wire(answer.into_inner()).map_err(|what| IntroduceError::Malformed { address: owned(), what })
}

impl Introduction {
    pub(super) fn to_wire(&self, to: NodeId) -> wire::Introduction {
        let sixteen = |bytes: Option<[u8; 16]>| bytes.map(|bytes| bytes.to_vec().into()).unwrap_or_default();
        let founders = self.founders.iter().map(|(node, founder)| wire::Founder {
            node_id: node.0,
            incarnation: sixteen(founder.incarnation.map(|incarnation| incarnation.0)),
            client_address: founder.client_address.clone(),
            peer_address: founder.peer_address.clone(),
        });
        wire::Introduction {
            node_id: self.node.0,
            to_node_id: to.0,
            cluster_id: sixteen(self.cluster_id.map(|cluster| cluster.0)),
            founders: founders.collect(),
            level: self.level.0,
        }
    }

    pub(super) fn from_wire(said: wire::Introduction) -> Result<Introduction, &'static str> {
        if said.founders.len() > limits::NODES_MAX {
            return Err("it lists more initial members than a cluster may have nodes");
        }
        let mut founders = BTreeMap::new();
        for founder in said.founders {
            let addresses = [&founder.client_address, &founder.peer_address];
            if addresses.iter().any(|address| address.len() > limits::ADDRESS_BYTES_MAX) {
                return Err("an address is too long");
            }
            if addresses.iter().any(|address| !address.chars().all(|c| c.is_ascii_graphic())) {
                return Err("an address contains invalid characters");
            }
            let incarnation = match founder.incarnation.len() {
                0 => None,
                _ => Some(Incarnation::from_slice(&founder.incarnation).ok_or("a directory id is not 16 bytes")?),
            };
            let (client_address, peer_address) = (founder.client_address, founder.peer_address);
            let known = Founder { incarnation, client_address, peer_address };
            if founders.insert(NodeId(founder.node_id), known).is_some() {
                return Err("it lists an initial member twice");
            }
        }
        let cluster_id = match said.cluster_id.len() {
            0 => None,
            _ => Some(ClusterId::from_slice(&said.cluster_id).ok_or("the cluster id is not 16 bytes")?),
        };
        Ok(Introduction { node: NodeId(said.node_id), cluster_id, founders, level: Level(said.level) })
    }
}
