//! The order in which Kafka's clients see a partition's replicas. Its tools wait until they see the order that they asked for.
//!
//! The preferred leader comes first. The order of the others has no effect, and is ascending unless a command sets it:
//!
//! ```text
//! order replicas 115 | order                                                              from level 5 on
//! in a snapshot  orders u32 x order                                                       ascending by group
//!
//! order          group u64 | ranks u32 x u8       each replica's position in the ascending list; not all in their own place
//! ```

use super::view::{Catalog, CatalogPartition, Change};
use crate::codec::{ensure, DecodeError, Reader};
use crate::proposal::Proposal;
use balsa_common::ids::{GroupId, NodeId, Revision};
use balsa_common::level::Level;
use balsa_common::limits::{PARTITIONS_MAX, REPLICAS_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

pub(super) const LEVEL: Level = Level(5);
pub(super) const KIND: u8 = 115;
pub(super) const SNAPSHOT_KIND: u8 = 121;
const ORDER_LEN_MIN: usize = 8 + 4;
pub(super) const LEN_MAX: usize = 1 + 4 + PARTITIONS_MAX * (ORDER_LEN_MIN + REPLICAS_MAX);

fn encode(group: GroupId, ranks: &[u8], into: &mut BytesMut) {
    into.put_u64_le(group.0);
    into.put_u32_le(ranks.len() as u32);
    into.put_slice(ranks);
}

fn decode(reader: &mut Reader<'_>) -> Result<(GroupId, Arc<[u8]>), DecodeError> {
    let (group, ranks) = (GroupId(reader.u64("group")?), reader.bytes("ranks", REPLICAS_MAX)?);
    let is_complete = (0..ranks.len() as u8).all(|rank| ranks.contains(&rank));
    ensure(is_complete, || format!("the order of the replicas of group {group} omits one"))?;
    Ok((group, ranks[..].into()))
}

impl Catalog {
    /// Puts a partition's nodes into their order.
    #[must_use]
    pub fn in_order(&self, partition: &CatalogPartition, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.sort_by_key(|node| (Some(*node) != partition.preferred(), *node));
        if let Some(ranks) = self.orders.get(&partition.group).filter(|ranks| ranks.len() + 1 == nodes.len()) {
            let others = nodes.split_off(1);
            nodes.extend(ranks.iter().map(|rank| others[usize::from(*rank)]));
        }
        nodes
    }

    /// The command that records the order of a partition's target nodes. `None` if it is not needed or not supported.
    #[must_use]
    pub fn order_replicas(&self, group: GroupId, nodes: &[NodeId]) -> Option<Proposal<Revision>> {
        let (_, others) = nodes.split_first().filter(|_| self.supports(LEVEL))?;
        let ranks = Vec::from_iter(others.iter().map(|node| others.iter().filter(|other| *other < node).count() as u8));
        let mut command = BytesMut::from(&[KIND][..]);
        encode(group, &ranks, &mut command);
        let is_needed = !ranks.is_sorted() || self.orders.get(&group).is_some();
        is_needed.then(|| Proposal { command: command.freeze(), read: |revision, _, _| Some(Revision(revision)) })
    }

    pub(super) fn set_order(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let mut reader = Reader::new(command);
        let order = reader.u8("kind").and_then(|_| decode(&mut reader));
        let (group, ranks) =
            order.and_then(|order| reader.finish().map(|()| order)).map_err(|_| Rejection::Malformed)?;
        let partition = self.partition(group).ok_or(Rejection::NotFound)?.clone();
        if ranks.is_sorted() {
            self.orders.remove(&group);
        } else {
            self.orders.insert(group, ranks);
        }
        self.record(Change::TopicSet { topic: partition.topic, name: partition.topic_name.clone() });
        Ok(0)
    }

    pub(super) fn encode_orders(&self, into: &mut BytesMut) {
        if self.orders.is_empty() {
            return;
        }
        into.put_u32_le(self.orders.len() as u32);
        self.orders.iter().for_each(|(group, ranks)| encode(*group, ranks, into));
    }

    pub(super) fn decode_orders(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..reader.count("orders of replicas", PARTITIONS_MAX, ORDER_LEN_MIN)? {
            let (group, ranks) = decode(reader)?;
            ensure(last < Some(group) && !ranks.is_sorted(), || {
                format!("group {group} has a needless or misplaced order")
            })?;
            self.orders.insert(group, ranks);
            last = Some(group);
        }
        ensure(last.is_some(), || "the list of the replicas' orders is empty".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{create, Story};
    use crate::catalog::{CatalogCommand, CatalogMachine, RecoveryCommand};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    const GROUP: GroupId = GroupId(1);

    fn story() -> Story {
        let mut story = Story::of_level_5(5);
        story.done(create("t", 1, 4));
        story
    }

    /// Places the replicas. Returns their order, and whether that took a second command.
    fn place(story: &mut Story, nodes: &[u32]) -> (Vec<u32>, bool) {
        let (voters, as_of) = (Vec::from_iter(nodes.iter().copied().map(NodeId)), story.machine.catalog().as_of());
        let order = story.machine.catalog().order_replicas(GROUP, &voters);
        story.done(CatalogCommand::PlaceReplicas { group: GROUP, voters, learners: Vec::new(), as_of });
        if let Some(Proposal { command, .. }) = &order {
            assert_eq!(CatalogCommand::level_of(command), Some(LEVEL));
            assert!(matches!(story.apply(command), CommandResult::Done { .. }));
        }
        story.assert_restored();
        (shown(story), order.is_some())
    }

    fn shown(story: &Story) -> Vec<u32> {
        let catalog = story.machine.catalog();
        let partition = catalog.partition(GROUP).unwrap();
        catalog.in_order(partition, partition.nodes()).iter().map(|node| node.0).collect()
    }

    fn order(group: u64, ranks: &[u8]) -> Vec<u8> {
        [&group.to_le_bytes()[..], &(ranks.len() as u32).to_le_bytes(), ranks].concat()
    }

    #[test]
    fn replicas_are_shown_in_the_order_that_was_asked_for() {
        let mut story = story();
        for (nodes, is_stored) in
            [([4, 1, 2, 5], false), ([2, 5, 1, 3], true), ([1, 2, 3, 4], true), ([3, 1, 2, 4], false)]
        {
            assert_eq!(place(&mut story, &nodes), (nodes.to_vec(), is_stored));
        }
        place(&mut story, &[2, 5, 1, 3]);
        let (voters, as_of) = ([4, 2, 1].map(NodeId).into(), story.machine.catalog().as_of());
        story.done(CatalogCommand::PlaceReplicas { group: GROUP, voters, learners: Vec::new(), as_of });
        assert_eq!(shown(&story), [4, 1, 2], "an order of another length is ignored");
        assert!(Story::of(3).machine.catalog().order_replicas(GROUP, &[1, 3, 2].map(NodeId)).is_none());
    }

    #[test]
    fn a_snapshot_needs_level_5_for_as_long_as_it_has_an_order() {
        let mut story = story();
        place(&mut story, &[2, 5, 1, 3]);
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&[&[121, 1, 0, 0, 0][..], &order(1, &[2, 0, 1])].concat()));
        assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), LEVEL);
        story.done(CatalogCommand::DeleteTopic { name: "t".into() });
        assert!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()) < LEVEL);
    }

    #[test]
    fn invalid_orders_are_refused() {
        let mut story = story();
        let (valid, rest) = (order(1, &[1, 0]), story.machine.snapshot());
        for (order, rejection) in [
            (order(1, &[1, 1]), Rejection::Malformed),
            (order(1, &[2, 1]), Rejection::Malformed),
            ([&valid[..], &[0]].concat(), Rejection::Malformed),
            (order(2, &[1, 0]), Rejection::NotFound),
        ] {
            assert_eq!(story.apply(&[&[KIND][..], &order].concat().into()), CommandResult::Rejected(rejection));
        }
        for orders in [vec![], vec![order(1, &[0, 1])], vec![valid.clone(), valid]] {
            let snapshot = [&[SNAPSHOT_KIND, orders.len() as u8, 0, 0, 0][..], &orders.concat(), &rest].concat();
            assert!(CatalogMachine::restore(&snapshot.into()).is_err(), "{orders:?}");
        }
    }

    #[test]
    fn an_order_is_a_change_of_its_topic_and_ends_with_a_recovery() {
        let mut story = story();
        let revision = story.machine.catalog().revision();
        story.apply(&[&[KIND][..], &order(1, &[2, 0, 1])].concat().into());
        assert_eq!(story.machine.catalog().revision(), revision.next());

        let (node, term, given_up) = (NodeId(2), balsa_common::ids::Term(7), Vec::new());
        let recovery = RecoveryCommand::Replace {
            group: GROUP,
            source: Some(GROUP),
            node,
            term,
            given_up,
            account: "lost".into(),
        };
        assert!(matches!(story.apply(&recovery.encode()), CommandResult::Done { .. }));
        assert!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()) < LEVEL);
    }
}
