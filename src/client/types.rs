//! The types that the client returns. Generated protobuf types do not leak past this module.

use balsa_common::ids::{Digest, NodeId, Offset, Revision, Term, TimestampMs};
use balsa_common::usage::Usage;
use balsa_common::wire;

/// Who leads a partition, and since which term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// The term it leads in.
    pub term: Term,
    /// Where it listens for clients.
    pub address: String,
}

impl Leader {
    /// `None` where the message names nobody.
    pub(super) fn from_wire(leader: &wire::Leader) -> Option<Leader> {
        let named = leader.node != 0 || !leader.address.is_empty();
        named.then(|| Leader { node: NodeId(leader.node), term: Term(leader.term), address: leader.address.clone() })
    }
}

/// The proof that a batch is in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The partition it is in.
    pub partition: u32,
    /// Offset of its first record.
    pub offset: Offset,
    /// Its records.
    pub count: u32,
    /// The term it was appended in.
    pub term: Term,
    /// The partition's chain after it.
    pub hash: Digest,
    /// The log's time.
    pub timestamp: TimestampMs,
    /// An earlier try appended it. `offset` and `count` are of that try; `term`, `hash` and `timestamp` are of this one.
    pub repeated: bool,
}

/// What an append may ask for besides its batch.
#[derive(Clone, Debug, Default)]
pub struct AppendConditions {
    /// Append only if the partition ends here.
    pub expected_offset: Option<Offset>,
    /// Append only if no higher token of this fence was seen: its name and our token.
    pub fence: Option<(String, u64)>,
}

/// Where a partition starts and ends.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Tail {
    /// First offset that can be read.
    pub start: Offset,
    /// First offset that is absent.
    pub tail: Offset,
    /// The last stable offset, where readers end: the first offset of the oldest open transaction, or else the tail.
    pub stable: Offset,
    /// The chain as of the tail.
    pub hash: Digest,
}

impl From<&wire::TailResponse> for Tail {
    fn from(response: &wire::TailResponse) -> Tail {
        Tail {
            start: Offset(response.start),
            tail: Offset(response.tail),
            stable: Offset(response.stable.unwrap_or(response.tail)),
            hash: Digest::from_slice(&response.hash).unwrap_or_default(),
        }
    }
}

/// A producer's session in one partition.
#[derive(Clone, Debug)]
pub struct Session {
    /// Its id.
    pub producer_id: u64,
    /// How often a session of this name was opened.
    pub epoch: u16,
    /// Sequence of the next record.
    pub next_sequence: u32,
    /// How many records it has appended in its whole life.
    pub records: u64,
    /// How many batches may be in flight.
    pub window_batches: u32,
    /// It is forgotten after so much of the log's time without an append.
    pub expires_after_ms: u64,
    /// That of its last record, if it was sent with [`Producer::send_input`](crate::Producer::send_input).
    pub input_digest: Option<u64>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster's id.
    pub cluster_id: String,
    /// Its nodes, by id.
    pub nodes: Vec<NodeStatus>,
    /// All partitions, by topic and number.
    pub partitions: Vec<PartitionStatus>,
    /// Revision of the catalog.
    pub revision: Revision,
    /// What is wrong, in words; empty when all is well.
    pub problems: Vec<String>,
    /// The node that answered.
    pub answered_by: NodeId,
    /// The pairs of running nodes whose link is cut.
    #[doc(hidden)]
    pub cut_links: Vec<[NodeId; 2]>,
    /// The node that answered reaches no majority.
    #[doc(hidden)]
    pub is_in_minority: bool,
}

impl ClusterStatus {
    /// A status without problems.
    #[doc(hidden)]
    pub fn new(
        cluster_id: String,
        nodes: Vec<NodeStatus>,
        partitions: Vec<PartitionStatus>,
        revision: Revision,
        answered_by: NodeId,
    ) -> ClusterStatus {
        ClusterStatus {
            cluster_id,
            nodes,
            partitions,
            revision,
            problems: Vec::new(),
            answered_by,
            cut_links: Vec::new(),
            is_in_minority: false,
        }
    }
}

/// One node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeStatus {
    /// Its id.
    pub id: NodeId,
    /// Where it listens for clients.
    pub address: String,
    /// Whether it is there.
    pub state: NodeState,
    /// The version it runs, if known.
    pub version: String,
    /// Partitions it leads.
    pub leads: u32,
    /// What its process has used since it started; `None` if it did not answer, or its system does not tell.
    pub usage: Option<Usage>,
}

impl NodeStatus {
    /// A node that leads nothing.
    #[doc(hidden)]
    pub fn new(id: NodeId, address: String, state: NodeState, version: String, usage: Option<Usage>) -> NodeStatus {
        NodeStatus { id, address, state, version, leads: 0, usage }
    }
}

/// Whether a node is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// Nobody has heard of it yet.
    Unknown,
    /// It answers.
    Up,
    /// It does not answer.
    Down,
}

impl NodeState {
    #[cfg_attr(madsim, allow(dead_code))]
    #[doc(hidden)]
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Unknown => "unknown",
            NodeState::Up => "up",
            NodeState::Down => "down",
        }
    }

    #[doc(hidden)]
    pub fn to_wire(self) -> wire::NodeState {
        match self {
            NodeState::Unknown => wire::NodeState::Unknown,
            NodeState::Up => wire::NodeState::Up,
            NodeState::Down => wire::NodeState::Down,
        }
    }

    pub(super) fn from_wire(state: wire::NodeState) -> NodeState {
        match state {
            wire::NodeState::Unknown => NodeState::Unknown,
            wire::NodeState::Up => NodeState::Up,
            wire::NodeState::Down => NodeState::Down,
        }
    }
}

/// One partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// Its leader, if there is one.
    pub leader: Option<Leader>,
    /// Nodes that hold a replica.
    pub replicas: Vec<NodeId>,
    /// First offset that can be read.
    pub start: Offset,
    /// First offset that is absent; `None` where nobody could say.
    pub tail: Option<Offset>,
    /// How many log entries each follower lacks, as the leader knows it.
    pub lag: Vec<(NodeId, u64)>,
}

impl PartitionStatus {
    /// A partition whose offsets and lag are unknown.
    #[doc(hidden)]
    pub fn new(topic: String, partition: u32, leader: Option<Leader>, replicas: Vec<NodeId>) -> PartitionStatus {
        PartitionStatus { topic, partition, leader, replicas, start: Offset::ZERO, tail: None, lag: Vec::new() }
    }
}

impl From<wire::StatusResponse> for ClusterStatus {
    fn from(status: wire::StatusResponse) -> ClusterStatus {
        let cuts = status.problem_details.iter().filter(|problem| problem.kind == "link_cut");
        ClusterStatus {
            cut_links: cuts.filter_map(|cut| Some([cut.node?, cut.peer?].map(NodeId))).collect(),
            is_in_minority: status.problem_details.iter().any(|problem| problem.kind == "node_in_minority"),
            cluster_id: status.cluster_id,
            nodes: status.nodes.into_iter().map(NodeStatus::from).collect(),
            partitions: status.partitions.into_iter().map(PartitionStatus::from).collect(),
            revision: Revision(status.revision),
            problems: status.problem_details.into_iter().map(|problem| problem.text).collect(),
            answered_by: NodeId(status.answered_by),
        }
    }
}

impl From<wire::NodeStatus> for NodeStatus {
    fn from(node: wire::NodeStatus) -> NodeStatus {
        let state = NodeState::from_wire(node.state());
        let usage = node.usage.map(|usage| Usage {
            cpu_us: usage.cpu_us,
            resident_bytes: usage.resident_bytes,
            written_bytes: usage.written_bytes,
        });
        NodeStatus {
            id: NodeId(node.id),
            address: node.address,
            state,
            version: node.version,
            leads: node.leads,
            usage,
        }
    }
}

impl From<wire::PartitionStatus> for PartitionStatus {
    fn from(partition: wire::PartitionStatus) -> PartitionStatus {
        PartitionStatus {
            topic: partition.topic,
            partition: partition.partition,
            leader: partition.leader.as_ref().and_then(Leader::from_wire),
            replicas: partition.replicas.into_iter().map(NodeId).collect(),
            start: Offset(partition.start),
            tail: partition.tail_known.then_some(Offset(partition.tail)),
            lag: partition.lag.into_iter().map(|lag| (NodeId(lag.node), lag.entries)).collect(),
        }
    }
}
