//! Raises a replication factor that nobody chose to three, once the cluster has three nodes.
//!
//! From level 7 on, the catalog lists the topics for which somebody chose fewer replicas. Any other topic with fewer is
//! *unsettled*: it got the default of a smaller cluster, or it is older than the list. The catalog's leader proposes
//! `SettleReplication` for it. `apply` decides again, so a choice that is made meanwhile stands.

use super::command::CatalogCommand;
use super::counters::SMALL_LEAP;
use super::kinds::TopicKind;
use super::state::REPLICATION_DEFAULT;
use super::view::{Catalog, Topic};
use crate::codec::{ensure, DecodeError, Reader};
use crate::form::Form;
use balsa_common::ids::{NodeId, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::TOPICS_MAX;
use balsa_common::results::Rejection;
use bytes::{BufMut, BytesMut};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) const LEVEL: Level = Level(7);
pub(super) const KIND: u8 = 88;
pub(super) const LEN_MAX: usize = TOPICS_MAX.div_ceil(8);

impl Catalog {
    /// The commands that settle up to `most` topics. Growth waits until three nodes are `up`, because two replicas are less
    /// available than one.
    #[must_use]
    pub fn replication_changes(&self, up: &BTreeSet<NodeId>, most: usize) -> Vec<CatalogCommand> {
        let usable = self.nodes().filter(|node| node.mark.takes_replicas() && up.contains(&node.id)).count();
        let is_due = self.supports(LEVEL) && (usable >= REPLICATION_DEFAULT as usize || self.always_had_three_nodes());
        let unsettled = self.topics().filter(|topic| self.is_unsettled(topic));
        let commands = unsettled.map(|topic| CatalogCommand::SettleReplication { topic: topic.id });
        commands.take(if is_due { most } else { 0 }).collect()
    }

    fn is_unsettled(&self, topic: &Topic) -> bool {
        is_below_default(topic) && !self.chosen_replication.contains(&topic.id)
    }

    /// In such a cluster the default was never below three. Node ids are not reused, so an initial member that is still
    /// there always was. A restored cluster has higher ids, and topics that were created elsewhere.
    fn always_had_three_nodes(&self) -> bool {
        let initial = self.cluster().into_iter().flat_map(|cluster| &cluster.founders);
        let remaining = initial.filter(|(node, _)| u64::from(node.0) <= SMALL_LEAP && self.node(*node).is_some());
        remaining.count() >= REPLICATION_DEFAULT as usize
    }

    pub(super) fn settle_replication(&mut self, id: TopicId) -> Result<u64, Rejection> {
        let mut topic = Topic::clone(self.topic_by_id(id).ok_or(Rejection::NotFound)?);
        if !self.is_unsettled(&topic) {
            return Ok(0);
        }
        if self.always_had_three_nodes() {
            Arc::make_mut(&mut self.chosen_replication).insert(id);
        } else {
            self.hold_replication(REPLICATION_DEFAULT)?;
            topic.replication = REPLICATION_DEFAULT;
        }
        self.set_topic(topic);
        Ok(0)
    }

    /// Whether [`Catalog::choose_replication`] would list this topic.
    pub(super) fn lacks_choice(&self, topic: &Topic) -> bool {
        self.supports(LEVEL) && self.is_unsettled(topic)
    }

    /// Notes that somebody chose the topic's replication factor. The caller records the change.
    pub(super) fn choose_replication(&mut self, topic: &Topic) {
        if self.lacks_choice(topic) {
            // Only sections hold the list, and the commands that choose are older than they are.
            self.form = Form::Sections;
            Arc::make_mut(&mut self.chosen_replication).insert(topic.id);
        } else if !is_below_default(topic) {
            self.forget_chosen_replication(topic.id);
        }
    }

    pub(super) fn forget_chosen_replication(&mut self, topic: TopicId) {
        if self.chosen_replication.contains(&topic) {
            Arc::make_mut(&mut self.chosen_replication).remove(&topic);
        }
    }

    /// One bit for each topic, because a list of ids would not fit into the largest snapshot.
    pub(super) fn encode_chosen_replication(&self, into: &mut BytesMut) {
        if self.chosen_replication.is_empty() {
            return;
        }
        let mut bits = vec![0; self.topics.len().div_ceil(8)];
        for (at, topic) in self.topics.values().enumerate() {
            bits[at / 8] |= u8::from(self.chosen_replication.contains(&topic.id)) << (at % 8);
        }
        into.put_slice(&bits);
    }

    pub(super) fn decode_chosen_replication(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let bits = reader.take("chosen replication factors", self.topics.len().div_ceil(8))?;
        let marked = self.topics.values().enumerate().filter(|(at, _)| bits[at / 8] & (1 << (at % 8)) != 0);
        let chosen =
            BTreeSet::from_iter(marked.filter(|(_, topic)| is_below_default(topic)).map(|(_, topic)| topic.id));
        let count: u32 = bits.iter().map(|byte| byte.count_ones()).sum();
        ensure(count > 0 && count as usize == chosen.len(), || "the chosen replication factors are invalid".into())?;
        self.chosen_replication = Arc::new(chosen);
        Ok(())
    }
}

fn is_below_default(topic: &Topic) -> bool {
    topic.kind() == TopicKind::Records && topic.replication < REPLICATION_DEFAULT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{create, node, of_level_7, Story};
    use crate::catalog::{Bootstrap, CatalogMachine, NodeMark};
    use balsa_common::ids::ClusterId;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    /// Starts these nodes with a program of level 7. Unknown ones are added.
    fn start(story: &mut Story, nodes: impl IntoIterator<Item = u32>) {
        for id in nodes {
            story.done(CatalogCommand::RegisterNode(of_level_7(node(id))));
        }
    }

    fn due(story: &Story) -> Vec<CatalogCommand> {
        let catalog = story.machine.catalog();
        catalog.replication_changes(&catalog.nodes().map(|node| node.id).collect(), usize::MAX)
    }

    /// Does what the leader does, after a restart. Returns the replication factors, by the topics' names.
    fn settle(story: &mut Story) -> Vec<u32> {
        story.machine = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
        for command in due(story) {
            story.done(command);
        }
        assert_eq!(due(story), []);
        story.machine.catalog().topics().map(|topic| topic.replication).collect()
    }

    fn choose(name: &str, replication: u32) -> CatalogCommand {
        CatalogCommand::SetReplication { name: name.into(), replication }
    }

    #[test]
    fn a_default_grows_with_the_third_node_and_a_choice_stays() {
        let mut story = Story::of(1);
        start(&mut story, [1]);
        for (name, replication) in [("a-default", 0), ("b-chosen", 1), ("c-chosen-later", 0)] {
            story.done(create(name, 1, replication));
        }
        story.done(choose("c-chosen-later", 1));
        start(&mut story, [2]);
        story.done(create("d-default-of-two", 1, 0));
        assert_eq!(settle(&mut story), [1, 1, 1, 2]);
        start(&mut story, [3]);
        let two_are_up = story.machine.catalog().replication_changes(&[NodeId(1), NodeId(2)].into(), usize::MAX);
        assert_eq!(two_are_up, []);
        assert_eq!(settle(&mut story), [3, 1, 1, 3]);

        story.done(choose("a-default", 2));
        story.done(choose("b-chosen", 3));
        story.done(CatalogCommand::DeleteTopic { name: "c-chosen-later".into() });
        assert_eq!(settle(&mut story), [2, 3, 3]);
    }

    #[test]
    fn a_late_command_overrides_neither_a_choice_nor_a_drain() {
        let mut story = Story::of(1);
        start(&mut story, [1]);
        story.done(create("a", 1, 0));
        story.done(create("b", 1, 0));
        start(&mut story, [2, 3]);
        let late = due(&story);
        story.done(choose("a", 1));
        story.done(late[0].clone());
        let incarnation = node(3).incarnation;
        story.done(CatalogCommand::MarkNode { node: NodeId(3), incarnation, mark: NodeMark::Draining });
        assert_eq!(
            story.apply(&late[1].encode()),
            CommandResult::Rejected(Rejection::Conflict { wanted: 3, actual: 2 })
        );
        assert_eq!(settle(&mut story), [1, 1]);
    }

    #[test]
    fn an_older_topic_grows_unless_the_cluster_always_had_three_nodes() {
        for (initial, expected) in [(1..=1, 3), (1..=3, 1), (1001..=1003, 3)] {
            let mut story = Story::of(1);
            story.machine = CatalogMachine::new();
            let founders = initial.clone().map(node).collect();
            story.done(CatalogCommand::Bootstrap(Bootstrap { cluster_id: ClusterId([7; 16]), founders }));
            story.done(create("t", 1, 1));
            let nodes = *initial.start()..=initial.start() + 2;
            for id in nodes.clone() {
                story.done(CatalogCommand::RegisterNode(node(id)));
            }
            assert_eq!(settle(&mut story), [1], "older nodes do not know the command");
            assert!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()) < LEVEL);
            start(&mut story, nodes);
            assert_eq!(settle(&mut story), [expected], "{initial:?}");
        }
    }

    #[test]
    fn the_command_has_its_golden_bytes_and_needs_level_7() {
        let command = CatalogCommand::SettleReplication { topic: TopicId([5; 16]) };
        let bytes = command.encode();
        assert_eq!(bytes, [&[88][..], &[5; 16]].concat());
        assert_eq!(CatalogCommand::level_of(&bytes), Some(Level(7)));
        assert_eq!(CatalogCommand::decode(&bytes), Ok(command));
    }
}
