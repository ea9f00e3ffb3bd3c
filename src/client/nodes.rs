//! Node administration: the state of nodes, membership changes, and the placement of partitions.
//!
//! The cluster carries out these requests in the background, even after the client has disconnected.

use super::channel::Channel;
use super::{Client, ClientError, NodeState, Outcome, Repeat, STATUS_BYTES_MAX};
use balsa_common::ids::{Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Level;
use balsa_common::wire::{self, nodes_client::NodesClient};
use balsa_net::tls::TlsMode;
use bytes::Bytes;

/// What is to become of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum NodeMark {
    /// It stays.
    #[default]
    None,
    /// Everything moves away from it.
    Draining,
    /// The same, and then it leaves the cluster.
    Leaving,
    /// Its data directory is lost. The next node that starts with its id replaces it.
    Lost,
}

/// The nodes, and what moves between them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Layout {
    /// By id.
    pub nodes: Vec<NodeEntry>,
    /// The partitions that are moving; the first thousand, if there are more.
    pub moves: Vec<PlannedMove>,
    /// How many are moving.
    pub moving: u32,
}

impl Layout {
    #[doc(hidden)]
    pub fn new(nodes: Vec<NodeEntry>, moves: Vec<PlannedMove>, moving: u32) -> Layout {
        Layout { nodes, moves, moving }
    }
}

/// One node, and what it holds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeEntry {
    /// Its number.
    pub id: NodeId,
    /// Where it listens for clients.
    pub address: String,
    /// Where it listens for the other nodes.
    pub peer_address: String,
    /// Whether it is there.
    pub state: NodeState,
    /// What is to become of it.
    pub mark: NodeMark,
    /// The number of partitions that it hosts.
    pub replicas: u32,
    /// How many it leads.
    pub leads: u32,
    /// How many are on their way to it.
    pub coming: u32,
    /// How many are to leave it.
    pub going: u32,
    /// Whether it votes on the catalog.
    pub votes: bool,
    /// Its availability zone or rack.
    pub zone: Option<String>,
}

impl NodeEntry {
    /// A node without replicas, a vote or a zone.
    #[doc(hidden)]
    pub fn new(id: NodeId, address: String, peer_address: String, state: NodeState, mark: NodeMark) -> NodeEntry {
        let (replicas, leads, coming, going, votes, zone) = Default::default();
        NodeEntry { id, address, peer_address, state, mark, replicas, leads, coming, going, votes, zone }
    }
}

/// A partition that moves, or would.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PlannedMove {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The nodes that host it now.
    pub from: Vec<NodeId>,
    /// The target nodes.
    pub to: Vec<NodeId>,
}

impl PlannedMove {
    #[doc(hidden)]
    pub fn new(topic: String, partition: u32, from: Vec<NodeId>, to: Vec<NodeId>) -> PlannedMove {
        PlannedMove { topic, partition, from, to }
    }
}

/// What follows from a change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct PlannedMoves {
    /// The first thousand.
    pub moves: Vec<PlannedMove>,
    /// How many there are.
    pub moving: u32,
    /// How the change worsens the spread over zones, as prose.
    pub warnings: Vec<String>,
    /// Of the node that a mark is for.
    #[doc(hidden)]
    pub incarnation: Option<Incarnation>,
}

impl PlannedMoves {
    #[doc(hidden)]
    pub fn new(moves: Vec<PlannedMove>, moving: u32, warnings: Vec<String>) -> PlannedMoves {
        PlannedMoves { moves, moving, warnings, incarnation: None }
    }
}

/// A node's request to join a cluster.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct JoinRequest {
    /// Zero: any number.
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub former: Option<Incarnation>,
    pub client_address: String,
    pub peer_address: String,
    pub version: String,
    /// Which nodes it takes now.
    pub tls_nodes: TlsMode,
}

/// A node's place in a cluster.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct JoinAnswer {
    /// The cluster's. A directory of a lower one has to come to it first: then the rest says nothing.
    pub level: Level,
    /// Of the catalog's group.
    pub replica: ReplicaId,
    pub revision: Revision,
    /// Where the node that answered serves the others.
    pub peer_address: String,
}

fn nodes(channel: Channel) -> NodesClient<Channel> {
    NodesClient::new(channel).max_decoding_message_size(STATUS_BYTES_MAX)
}

impl Client {
    /// All nodes with what they hold, and the partitions that are moving.
    ///
    /// # Errors
    /// If no server answers.
    pub async fn layout(&self) -> Result<Layout, ClientError> {
        let call = |channel, request| async move { nodes(channel).list_nodes(request).await };
        let answer = self.ask(None, wire::ListNodesRequest {}, call).await?;
        Ok(Layout {
            nodes: answer.nodes.into_iter().map(NodeEntry::from).collect(),
            moves: answer.moves.into_iter().map(PlannedMove::from).collect(),
            moving: answer.moving,
        })
    }

    /// Sets a node's mark, and returns the resulting partition moves. `dry_run` changes nothing. `force` declares a
    /// node lost even if partitions have no majority without it.
    ///
    /// # Errors
    /// If there is no such node, or partitions would have no target node or no majority.
    pub async fn mark_node(
        &self,
        node: NodeId,
        mark: NodeMark,
        dry_run: bool,
        force: bool,
    ) -> Result<PlannedMoves, ClientError> {
        let request = |incarnation, dry_run| wire::MarkNodeRequest {
            node: node.0,
            mark: mark.to_wire() as i32,
            dry_run,
            force,
            incarnation,
        };
        let call = |channel, request| async move { nodes(channel).mark_node(request).await };
        let planned = self.call(None, Repeat::Harmless, request(Bytes::new(), true), call).await?;
        if dry_run {
            return Ok(planned.into());
        }
        // A retry after a lost response must not retire a replacement node that has joined in the meantime.
        Ok(self.call(None, Repeat::Harmless, request(planned.incarnation, false), call).await?.into())
    }

    /// Puts the replicas of a partition on these nodes, of which the first should lead.
    ///
    /// # Errors
    /// If there is no such partition, or a node does not take replicas.
    pub async fn move_partition(
        &self,
        topic: &str,
        partition: u32,
        to: &[NodeId],
        dry_run: bool,
    ) -> Result<PlannedMoves, ClientError> {
        let to = to.iter().map(|node| node.0).collect();
        let request = wire::MovePartitionRequest { topic: topic.to_string(), partition, to, dry_run };
        let call = |channel, request| async move { nodes(channel).move_partition(request).await };
        Ok(self.call(None, Repeat::Harmless, request, call).await?.into())
    }

    /// Changes how many replicas each partition of a topic has.
    ///
    /// # Errors
    /// If there is no such topic, or there are too few nodes.
    pub async fn set_replication(
        &self,
        topic: &str,
        replication: u32,
        dry_run: bool,
    ) -> Result<PlannedMoves, ClientError> {
        let request = wire::SetReplicationRequest { topic: topic.to_string(), replication, dry_run };
        let call = |channel, request| async move { nodes(channel).set_replication(request).await };
        Ok(self.call(None, Repeat::Harmless, request, call).await?.into())
    }

    /// Asks for a node's place in the cluster. Asking again gives the same answer.
    #[doc(hidden)]
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinAnswer, ClientError> {
        let sixteen = |bytes: [u8; 16]| bytes.to_vec().into();
        let request = wire::JoinRequest {
            node: request.node.0,
            incarnation: sixteen(request.incarnation.0),
            former: request.former.map(|former| sixteen(former.0)).unwrap_or_default(),
            client_address: request.client_address.clone(),
            peer_address: request.peer_address.clone(),
            version: request.version.clone(),
            tls_nodes: request.tls_nodes as u32,
        };
        let call = |channel, request| async move { nodes(channel).join(request).await };
        let answer = self.call(None, Repeat::Harmless, request, call).await?;
        if answer.replica == 0 && answer.level == 0 {
            let (address, what) = (answer.peer_address, "the node was not assigned a replica id".to_string());
            return Err(ClientError::BadAnswer { address, what, outcome: Outcome::MayHaveHappened });
        }
        Ok(JoinAnswer {
            level: Level(answer.level),
            replica: ReplicaId(answer.replica),
            revision: Revision(answer.revision),
            peer_address: answer.peer_address,
        })
    }
}

impl NodeMark {
    #[doc(hidden)]
    pub fn to_wire(self) -> wire::NodeMark {
        match self {
            NodeMark::None => wire::NodeMark::None,
            NodeMark::Draining => wire::NodeMark::Draining,
            NodeMark::Leaving => wire::NodeMark::Leaving,
            NodeMark::Lost => wire::NodeMark::Lost,
        }
    }

    #[doc(hidden)]
    pub fn from_wire(mark: wire::NodeMark) -> NodeMark {
        match mark {
            wire::NodeMark::None => NodeMark::None,
            wire::NodeMark::Draining => NodeMark::Draining,
            wire::NodeMark::Leaving => NodeMark::Leaving,
            wire::NodeMark::Lost => NodeMark::Lost,
        }
    }
}

impl From<wire::NodeEntry> for NodeEntry {
    fn from(node: wire::NodeEntry) -> NodeEntry {
        NodeEntry {
            id: NodeId(node.id),
            state: NodeState::from_wire(node.state()),
            mark: NodeMark::from_wire(node.mark()),
            address: node.address,
            peer_address: node.peer_address,
            replicas: node.replicas,
            leads: node.leads,
            coming: node.coming,
            going: node.going,
            votes: node.votes,
            zone: node.zone,
        }
    }
}

impl From<wire::PlannedMove> for PlannedMove {
    fn from(planned: wire::PlannedMove) -> PlannedMove {
        let nodes = |ids: Vec<u32>| ids.into_iter().map(NodeId).collect();
        let (from, to) = (nodes(planned.from), nodes(planned.to));
        PlannedMove { topic: planned.topic, partition: planned.partition, from, to }
    }
}

impl From<wire::PlannedMoves> for PlannedMoves {
    fn from(planned: wire::PlannedMoves) -> PlannedMoves {
        let incarnation = Incarnation::from_slice(&planned.incarnation);
        let moves = planned.moves.into_iter().map(PlannedMove::from).collect();
        PlannedMoves { moves, moving: planned.moving, warnings: planned.warnings, incarnation }
    }
}
