//! The peer handshake: the checks that both sides of every stream apply to the first frame.
//!
//! Pure. Rejects a node that belongs to another cluster, uses another protocol version, is older than the previous
//! release, meant to reach a different node, or does not match the id and incarnation in the catalog (promise 7: a wiped
//! node is a new node). Nothing on a stream is processed until its Hello has passed. This protects Raft, which aborts on
//! messages that an impostor could send.
//!
//! A node that joined after the locally known catalog revision is accepted: this node has not learned of it yet, and
//! may need that very node to catch up. A node learns the revision at which it joined only from the catalog's group.

use super::wire;
use balsa_common::ids::{ClusterId, Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Level;

/// Version of what nodes say to each other.
pub(crate) const PROTOCOL: u32 = 1;

/// Who this node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerIdentity {
    /// The cluster it belongs to.
    pub cluster_id: ClusterId,
    /// Its number in the cluster.
    pub node_id: NodeId,
    /// The life of its data directory.
    pub incarnation: Incarnation,
    /// Random, one per start of the process.
    pub boot: u64,
    /// The catalog revision at which this incarnation joined the cluster; zero for an initial member.
    pub joined: Revision,
    /// The newest level that its program knows.
    pub level: Level,
}

impl PeerIdentity {
    /// The first frame of a stream to or from `to`.
    #[must_use]
    pub(super) fn hello(&self, to: NodeId) -> wire::Hello {
        wire::Hello {
            padding: Default::default(),
            cluster_id: self.cluster_id.0.to_vec().into(),
            node_id: self.node_id.0,
            incarnation: self.incarnation.0.to_vec().into(),
            protocol: PROTOCOL,
            boot: self.boot,
            to_node_id: to.0,
            address: String::new(),
            joined: self.joined.0,
            level: self.level.0,
            runs: Vec::new(),
        }
    }
}

/// Why a stream between two nodes was refused. Nothing that it carried was looked at.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The first frame is none, or is damaged.
    #[error("the first frame is not a Balsa peer handshake: {what}")]
    Malformed { what: &'static str },
    /// Another version of this protocol.
    #[error(
        "node {node} uses version {theirs} of the peer protocol, this node version {ours}; run the same or \
         consecutive versions of balsa"
    )]
    Protocol { node: NodeId, theirs: u32, ours: u32 },
    /// Another cluster.
    #[error(
        "node {node} belongs to cluster {theirs}, this node to cluster {ours}; \
         correct the address, or give the node an empty data directory"
    )]
    Cluster { node: NodeId, theirs: ClusterId, ours: ClusterId },
    /// The speaker meant another node.
    #[error("node {node} meant to reach node {wanted}, but this is node {ours}; correct the address of node {wanted}")]
    Misdirected { node: NodeId, wanted: NodeId, ours: NodeId },
    /// Another node answered than the one that was called.
    #[error("node {found} answered where node {wanted} was expected; correct the address of node {wanted}")]
    WrongNode { wanted: NodeId, found: NodeId },
    /// The speaker claims our own number.
    #[error("another process also claims to be node {node}; give each node a unique id")]
    SameNode { node: NodeId },
    /// The catalog does not know the speaker.
    #[error(
        "node {node} is not a member of this cluster; correct its configuration, or add it with: balsa start --join"
    )]
    Unknown { node: NodeId },
    /// The speaker's program does not know the cluster's feature level, or this node's floor.
    #[error(
        "node {node} runs a version of balsa that does not support feature level {level}; run the version that the \
         cluster runs"
    )]
    TooOld { node: NodeId, level: Level },
    /// The catalog knows the speaker under another incarnation.
    #[error(
        "node {node} has directory id {theirs}, but is registered with {known}: its data directory was wiped or \
         swapped; restore the directory, or rebuild the node with: balsa node replace {node}"
    )]
    Incarnation { node: NodeId, theirs: Incarnation, known: Incarnation },
}

/// Who passed the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Speaker {
    pub node: NodeId,
    pub boot: u64,
    pub incarnation: Incarnation,
    pub joined: Revision,
    /// The newest level that its program knows.
    pub level: Level,
}

/// What the catalog knows of a node.
#[derive(Clone, Copy)]
pub(super) enum Known {
    /// No such node.
    No,
    /// A node whose incarnation is not recorded yet.
    Node,
    /// A node with its incarnation.
    Incarnation(Incarnation),
}

/// Checks the greeting of somebody who called us.
pub(super) fn check_caller(
    us: &PeerIdentity,
    hello: Option<wire::Hello>,
    known: impl FnOnce(NodeId) -> (Known, Revision),
) -> Result<Speaker, HandshakeError> {
    let (hello, speaker) = check_common(us, hello)?;
    if NodeId(hello.to_node_id) != us.node_id {
        let wanted = NodeId(hello.to_node_id);
        return Err(HandshakeError::Misdirected { node: speaker.node, wanted, ours: us.node_id });
    }
    check_incarnation(&speaker, known(speaker.node))?;
    Ok(speaker)
}

/// Checks the handshake of the node that responded when we dialed `wanted`. `as_of` is the local catalog revision.
pub(super) fn check_answerer(
    us: &PeerIdentity,
    hello: Option<wire::Hello>,
    wanted: NodeId,
    incarnation: Option<Incarnation>,
    as_of: Revision,
) -> Result<Speaker, HandshakeError> {
    let (_, speaker) = check_common(us, hello)?;
    if speaker.node != wanted {
        return Err(HandshakeError::WrongNode { wanted, found: speaker.node });
    }
    check_incarnation(&speaker, (incarnation.map_or(Known::Node, Known::Incarnation), as_of))?;
    Ok(speaker)
}

fn check_common(us: &PeerIdentity, hello: Option<wire::Hello>) -> Result<(wire::Hello, Speaker), HandshakeError> {
    let hello = hello.ok_or(HandshakeError::Malformed { what: "the handshake is missing" })?;
    let node = NodeId(hello.node_id);
    if hello.protocol != PROTOCOL {
        return Err(HandshakeError::Protocol { node, theirs: hello.protocol, ours: PROTOCOL });
    }
    let cluster = ClusterId::from_slice(&hello.cluster_id);
    let theirs = cluster.ok_or(HandshakeError::Malformed { what: "the cluster id is not 16 bytes" })?;
    if theirs != us.cluster_id {
        return Err(HandshakeError::Cluster { node, theirs, ours: us.cluster_id });
    }
    if node == us.node_id {
        return Err(HandshakeError::SameNode { node });
    }
    let incarnation = Incarnation::from_slice(&hello.incarnation);
    let incarnation = incarnation.ok_or(HandshakeError::Malformed { what: "the directory id is not 16 bytes" })?;
    let level = Level(hello.level);
    if level < us.level.floor() {
        return Err(HandshakeError::TooOld { node, level: us.level.floor() });
    }
    let speaker = Speaker { node, boot: hello.boot, incarnation, joined: Revision(hello.joined), level };
    Ok((hello, speaker))
}

fn check_incarnation(speaker: &Speaker, (known, as_of): (Known, Revision)) -> Result<(), HandshakeError> {
    let Speaker { node, incarnation: theirs, .. } = *speaker;
    match known {
        _ if speaker.joined > as_of => Ok(()),
        Known::No => Err(HandshakeError::Unknown { node }),
        Known::Incarnation(known) if known != theirs => Err(HandshakeError::Incarnation { node, theirs, known }),
        Known::Node | Known::Incarnation(_) => Ok(()),
    }
}

/// What is wrong with a message that `from` sent us, if anything: each must come from a replica on that very node and
/// be for a replica on ours.
pub(super) fn misattributed(us: NodeId, from: NodeId, messages: &[wire::GroupMessage]) -> Option<String> {
    messages.iter().find_map(|wrapped| {
        let (sender, receiver) = match (&wrapped.message, &wrapped.digest) {
            (Some(message), _) => (ReplicaId(message.from), ReplicaId(message.to)),
            (None, Some(digest)) => (ReplicaId(digest.from), ReplicaId(digest.to)),
            (None, None) => return Some(format!("a frame for group {} contains no message", wrapped.group)),
        };
        if sender.node() != from {
            return Some(format!("a message of group {} claims to come from replica {sender}", wrapped.group));
        }
        (receiver.node() != us).then(|| format!("a message of group {} is for replica {receiver}", wrapped.group))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb;

    fn identity(node: u32) -> PeerIdentity {
        let incarnation = Incarnation([node as u8; 16]);
        PeerIdentity {
            cluster_id: ClusterId([9; 16]),
            node_id: NodeId(node),
            incarnation,
            boot: 5,
            joined: Revision(0),
            level: Level::NEWEST,
        }
    }

    fn known(node: NodeId) -> (Known, Revision) {
        let known = match node.0 {
            2 => Known::Incarnation(Incarnation([2; 16])),
            3 => Known::Node,
            _ => Known::No,
        };
        (known, Revision(70))
    }

    #[test]
    fn only_the_node_that_the_catalog_knows_may_call() {
        let us = identity(1);
        let call = |hello| check_caller(&us, Some(hello), known);
        let good = identity(2).hello(NodeId(1));
        assert_eq!(call(good.clone()).map(|s| (s.node, s.boot)), Ok((NodeId(2), 5)));
        assert_eq!(call(identity(3).hello(NodeId(1))).map(|s| s.node), Ok(NodeId(3)), "not recorded yet");

        let rejection = |change: fn(&mut wire::Hello)| {
            let mut hello = good.clone();
            change(&mut hello);
            call(hello).expect_err("refused").to_string()
        };
        assert!(rejection(|h| h.protocol = 7).contains("version 7 of the peer protocol, this node version 1"));
        assert!(rejection(|h| h.cluster_id = vec![1; 16].into()).contains("0101010101010101"));
        assert!(rejection(|h| h.cluster_id = vec![1; 3].into()).contains("not 16 bytes"));
        assert!(rejection(|h| h.incarnation = vec![2; 15].into()).contains("the directory id is not 16 bytes"));
        assert!(rejection(|h| h.protocol = 0).contains("version 0 of the peer protocol"));
        assert!(rejection(|h| h.to_node_id = 3).contains("meant to reach node 3, but this is node 1"));
        assert!(rejection(|h| h.node_id = 1).contains("also claims to be node 1"));
        assert!(rejection(|h| h.node_id = 8).contains("node 8 is not a member of this cluster"));
        assert!(rejection(|h| h.incarnation = vec![4; 16].into()).contains("restore the directory"));
        assert!(check_caller(&us, None, known).is_err());
        assert!(rejection(|h| (h.node_id, h.joined) = (8, 70)).contains("node 8 is not a member of this cluster"));
        for node_id in [2, 8] {
            let newer = wire::Hello { node_id, joined: 71, incarnation: vec![4; 16].into(), ..good.clone() };
            assert_eq!(call(newer).map(|s| s.node.0), Ok(node_id), "it joined after what is known here");
        }
    }

    #[test]
    fn a_node_speaks_with_the_previous_release_and_no_older_one() {
        let hello = |level| Some(wire::Hello { level, ..identity(2).hello(NodeId(1)) });
        let as_caller = |level| check_caller(&identity(1), hello(level), known).map(drop);
        let as_answerer = |level| check_answerer(&identity(1), hello(level), NodeId(2), None, Revision(70)).map(drop);
        for level in 0..=Level::NEWEST.0 + 1 {
            let too_old = HandshakeError::TooOld { node: NodeId(2), level: Level::FLOOR };
            let expected = if level < Level::FLOOR.0 { Err(too_old) } else { Ok(()) };
            assert_eq!(as_caller(level), expected);
            assert_eq!(as_answerer(level), expected);
        }
    }

    #[test]
    fn only_the_node_that_was_called_may_answer() {
        let us = identity(1);
        let answer =
            |hello, wanted| check_answerer(&us, Some(hello), NodeId(wanted), Some(Incarnation([2; 16])), Revision(70));
        assert!(answer(identity(2).hello(NodeId(1)), 2).is_ok());
        let refused = answer(identity(2).hello(NodeId(1)), 3);
        assert_eq!(refused, Err(HandshakeError::WrongNode { wanted: NodeId(3), found: NodeId(2) }));
    }

    #[test]
    fn a_message_must_come_from_the_node_that_shook_hands_and_be_for_us() {
        let message = |from: u32, to: u32| wire::GroupMessage {
            group: 4,
            message: Some(Box::new(eraftpb::Message {
                from: ReplicaId::founding(NodeId(from)).0,
                to: ReplicaId::founding(NodeId(to)).0,
                ..Default::default()
            })),
            digest: None,
        };
        let digest = |from: u32| {
            let [from, to] = [from, 1].map(|node| ReplicaId::founding(NodeId(node)).0);
            let digest = Some(Box::new(wire::StateDigest { from, to, ..Default::default() }));
            wire::GroupMessage { group: 4, message: None, digest }
        };
        let check = |messages: &[_]| misattributed(NodeId(1), NodeId(2), messages);
        assert_eq!(check(&[message(2, 1), message(2, 1), digest(2)]), None);
        assert!(misattributed(NodeId(3), NodeId(2), &[digest(2)]).unwrap().contains("is for replica 1.1"));
        assert!(check(&[digest(3)]).unwrap().contains("replica 3.1"));
        assert!(check(&[message(2, 1), message(3, 1)]).unwrap().contains("replica 3.1"));
        assert!(check(&[message(2, 3)]).unwrap().contains("is for replica 3.1"));
        assert!(check(&[wire::GroupMessage { group: 4, message: None, digest: None }]).unwrap().contains("no message"));
    }
}
