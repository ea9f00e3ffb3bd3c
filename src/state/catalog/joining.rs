//! Nodes that were admitted but have not completed their first start.
//!
//! A data directory that repeats its join request may have been copied, so it claims the node id under a new
//! incarnation. Replicas planned for the node are not lost by this, provided that no directory can have hosted them.
//! From feature level 3, a node therefore hosts no partition until it has reported to the catalog. Its first report is
//! its configured topic defaults.

use super::view::{Catalog, NodeMark};
use crate::codec::{DecodeError, Reader};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use bytes::{BufMut, BytesMut};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Since when they are remembered.
pub(crate) const LEVEL_OF_COMING: Level = Level(3);
/// The first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 87;

impl Catalog {
    /// Whether a node was admitted and has not reported since.
    #[must_use]
    pub fn is_first_start_pending(&self, node: NodeId) -> bool {
        self.coming.contains(&node)
    }

    pub(super) fn set_first_start_pending(&mut self, node: NodeId, is_first_start_pending: bool) {
        if self.is_first_start_pending(node) == is_first_start_pending
            || (is_first_start_pending && !self.supports(LEVEL_OF_COMING))
        {
            return;
        }
        let coming = Arc::make_mut(&mut self.coming);
        match is_first_start_pending {
            true => coming.insert(node),
            false => coming.remove(&node),
        };
    }

    /// Records a node's report, and returns whether the catalog was waiting for it. The node takes its id even if it
    /// was declared lost in the meantime.
    pub(super) fn comes_up(&mut self, node: NodeId) -> bool {
        let was_coming = self.is_first_start_pending(node);
        if was_coming && self.node(node).is_some_and(|node| node.mark == NodeMark::Lost) {
            self.mark(node, NodeMark::None);
        }
        self.set_first_start_pending(node, false);
        was_coming
    }

    pub(super) fn encode_joining(&self, into: &mut BytesMut) {
        if self.coming.is_empty() {
            return;
        }
        into.put_u32_le(self.coming.len() as u32);
        self.coming.iter().for_each(|node| into.put_u32_le(node.0));
    }

    pub(super) fn decode_joining(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut coming = BTreeSet::new();
        for _ in 0..reader.count("joining nodes", NODES_MAX, 4)? {
            let node = NodeId(reader.u32("joining node")?);
            if coming.last().is_some_and(|last| *last >= node) {
                return Err(DecodeError::Contradiction(format!("joining node {node} is out of order")));
            }
            coming.insert(node);
        }
        if coming.is_empty() {
            return Err(DecodeError::Contradiction("the list of joining nodes is empty".into()));
        }
        self.coming = Arc::new(coming);
        Ok(())
    }

    /// Checks this part of a snapshot against the nodes.
    pub(super) fn check_joining(&self) -> Result<(), DecodeError> {
        match self.coming.iter().find(|node| self.node(**node).is_none()) {
            Some(stray) => Err(DecodeError::Contradiction(format!("joining node {stray} is not in the cluster"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{newest, node, topic_id, Story};
    use super::super::{CatalogCommand, CatalogMachine, NodeRegistration, TopicDefaults, TopicSettings};
    use super::*;
    use balsa_common::ids::{GroupId, Incarnation, ReplicaId};
    use balsa_common::results::Rejection;
    use balsa_group::machine::StateMachine;

    fn create(number: u32, replication: u32) -> CatalogCommand {
        let (name, settings) = (format!("t{number}").into(), TopicSettings::default());
        let [partitions, batch_bytes_max] = [1, 0];
        CatalogCommand::CreateTopic {
            topic: topic_id(number),
            name,
            partitions,
            replication,
            batch_bytes_max,
            settings,
        }
    }

    fn claim(byte: u8, former: u8) -> CatalogCommand {
        let node = newest(NodeRegistration { incarnation: Incarnation([byte; 16]), ..node(2) });
        CatalogCommand::BeginAnew { node, former: Incarnation([former; 16]) }
    }

    #[test]
    fn who_asks_again_before_it_came_up_has_lost_nothing_and_afterwards_has() {
        let mut story = Story::of_level_3(1);
        let joins = newest(NodeRegistration { id: NodeId::default(), ..node(2) });
        story.done(CatalogCommand::Join { node: joins, former: Incarnation::default() });
        let (one, two) = (NodeId(1), NodeId(2));
        assert!(
            story.machine.catalog().is_first_start_pending(two) && !story.machine.catalog().is_first_start_pending(one)
        );
        story.done(create(1, 1));
        story.done(create(2, 2));
        let founding =
            |story: &Story, group| story.machine.catalog().partition(GroupId(group)).unwrap().founding.clone();
        assert_eq!(*founding(&story, 1), [one], "it may never come up");
        assert_eq!(founding(&story, 2).len(), 2, "there is nobody else");

        let snapshot = story.machine.snapshot();
        assert_eq!((snapshot[0], CatalogMachine::level_of_snapshot(&snapshot)), (KIND, LEVEL_OF_COMING));
        story.machine = CatalogMachine::restore(&snapshot).unwrap();
        assert_eq!(story.machine.snapshot(), snapshot);

        let of_catalog = ReplicaId(story.done(claim(70, 2)));
        assert_eq!((of_catalog.node(), of_catalog.generation() > 1), (two, true), "it may have heard of the catalog");
        let partition = story.machine.catalog().partition(GroupId(2)).unwrap().clone();
        assert_eq!(partition.replica_on(two), Some(ReplicaId::founding(two)));
        assert!(partition.plan.wanted.is_none());

        let said = TopicDefaults::default();
        assert!(story.machine.catalog().asks_for_defaults(two, said));
        let (node, incarnation, forced) = (two, Incarnation([70; 16]), true);
        story.done(CatalogCommand::GiveUpNode { node, incarnation, forced });
        story.done(CatalogCommand::SetDefaults { node: two, said });
        assert_eq!(story.machine.catalog().node(two).unwrap().mark, NodeMark::None, "it is there");
        assert!(
            !story.machine.catalog().is_first_start_pending(two)
                && !story.machine.catalog().asks_for_defaults(two, said)
        );
        assert_eq!(story.refused(claim(80, 70)), Rejection::Conflict { wanted: 0, actual: 1 }, "two of two vote");
    }

    #[test]
    fn a_snapshot_names_nodes_that_come_in_order_and_none_that_are_not_there() {
        let snapshot = |nodes: &[u32]| {
            let mut into = BytesMut::from(&[KIND][..]);
            into.put_u32_le(nodes.len() as u32);
            nodes.iter().for_each(|node| into.put_u32_le(*node));
            into.extend_from_slice(&Story::of_level_3(3).machine.snapshot());
            CatalogMachine::restore(&into.freeze()).err().map(|error| error.to_string())
        };
        assert_eq!(snapshot(&[2, 3]), None);
        for (nodes, reason) in [
            (&[][..], "the list of joining nodes is empty"),
            (&[3, 2], "out of order"),
            (&[4], "is not in the cluster"),
        ] {
            assert!(snapshot(nodes).unwrap().contains(reason), "{nodes:?}");
        }
    }
}
