//! Topic defaults: whether Kafka clients auto-create topics, and with how many partitions.
//!
//! Below feature level 3, each node used its own configuration file. Each node therefore reports its configured values,
//! and once all have, the catalog adopts them. If they disagree, it picks values that are safe to change later: no
//! auto-creation, and the lowest partition count, since partitions can only be added. After that only an operator
//! changes the defaults, and the files are ignored.
//!
//! ```text
//! set defaults    85 | node id u32 (zero: the cluster) | defaults                                      from level 3 on
//!
//! defaults        said u8 | create topics u8 | topic partitions u32      said: 1 = whether topics are made, 2 = partitions
//! ```

use super::view::{Catalog, Change, NodeMark};
use crate::codec::{DecodeError, Reader};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::{NODES_MAX, TOPIC_PARTITIONS_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Since when the catalog has them.
pub const LEVEL_OF_DEFAULTS: Level = Level(3);
/// The command's kind, and the first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 85;

const SAYS_CREATE: u8 = 1;
const SAYS_PARTITIONS: u8 = 2;

/// What a file or an operator says; the rest is left open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TopicDefaults {
    /// Kafka's clients make a topic with its first use.
    pub create_topics: Option<bool>,
    /// Partitions of a topic for which they say no number.
    pub topic_partitions: Option<u32>,
}

/// The cluster's, and what the nodes' files say.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Defaults {
    cluster: TopicDefaults,
    /// Invariant: of nodes that are there.
    files: BTreeMap<NodeId, TopicDefaults>,
}

impl TopicDefaults {
    pub(super) const LEN: usize = 1 + 1 + 4;

    /// The same, with what is left open as `other` has it.
    #[must_use]
    pub fn or(self, other: TopicDefaults) -> TopicDefaults {
        TopicDefaults {
            create_topics: self.create_topics.or(other.create_topics),
            topic_partitions: self.topic_partitions.or(other.topic_partitions),
        }
    }

    /// Whether Kafka's clients make topics.
    #[must_use]
    pub fn creates_topics(self) -> bool {
        self.create_topics.unwrap_or(false)
    }

    /// With how many partitions.
    #[must_use]
    pub fn partitions(self) -> u32 {
        self.topic_partitions.unwrap_or(1)
    }

    /// What of this `cluster` has otherwise; nothing where either is open.
    #[must_use]
    pub fn against(self, cluster: TopicDefaults) -> TopicDefaults {
        fn other<T: PartialEq>(said: Option<T>, counts: Option<T>) -> Option<T> {
            said.filter(|said| counts.is_some_and(|counts| counts != *said))
        }
        TopicDefaults {
            create_topics: other(self.create_topics, cluster.create_topics),
            topic_partitions: other(self.topic_partitions, cluster.topic_partitions),
        }
    }

    pub(super) fn encode(self, into: &mut BytesMut) {
        let said = |is_said: bool, flag: u8| if is_said { flag } else { 0 };
        let create = said(self.create_topics.is_some(), SAYS_CREATE);
        into.put_u8(create | said(self.topic_partitions.is_some(), SAYS_PARTITIONS));
        into.put_u8(self.create_topics.unwrap_or_default().into());
        into.put_u32_le(self.topic_partitions.unwrap_or_default());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<TopicDefaults, DecodeError> {
        let (said, create) = (reader.u8("defaults of topics")?, reader.u8("topic auto-creation flag")?);
        let partitions = reader.u32("partitions of a topic")?;
        let has_create = match said & SAYS_CREATE {
            0 => create == 0,
            _ => create <= 1,
        };
        let has_partitions = match said & SAYS_PARTITIONS {
            0 => partitions == 0,
            _ => (1..=TOPIC_PARTITIONS_MAX as u32).contains(&partitions),
        };
        if said > (SAYS_CREATE | SAYS_PARTITIONS) || !has_create || !has_partitions {
            return Err(DecodeError::Forbidden { field: "defaults of topics", value: said.into() });
        }
        Ok(TopicDefaults {
            create_topics: (said & SAYS_CREATE != 0).then_some(create == 1),
            topic_partitions: (said & SAYS_PARTITIONS != 0).then_some(partitions),
        })
    }
}

impl Catalog {
    /// What holds in the cluster; open until all nodes have said what their files have, or an operator what is to be.
    #[must_use]
    pub fn topic_defaults(&self) -> TopicDefaults {
        self.defaults.cluster
    }

    /// Whether a node has to tell what its file says: the catalog does not know it, or has only now what it waited for.
    #[must_use]
    pub fn asks_for_defaults(&self, node: NodeId, file: TopicDefaults) -> bool {
        let is_there = self.supports(LEVEL_OF_DEFAULTS) && self.node(node).is_some();
        let is_known = self.defaults.files.get(&node) == Some(&file) && !self.is_first_start_pending(node);
        is_there && (!is_known || self.defaults_to_begin_with().is_some())
    }

    /// The nodes whose files say what does not hold, with that.
    pub fn overruled_defaults(&self) -> impl Iterator<Item = (NodeId, TopicDefaults)> + '_ {
        let files = self.defaults.files.iter();
        let others = files.map(|(node, file)| (*node, file.against(self.defaults.cluster)));
        others.filter(|(_, other)| *other != TopicDefaults::default())
    }

    /// What is left open, as soon as every node has told what its file says.
    fn defaults_to_begin_with(&self) -> Option<TopicDefaults> {
        let Defaults { cluster, files } = &*self.defaults;
        let is_open = cluster.create_topics.is_none() || cluster.topic_partitions.is_none();
        let is_waited_for = |node: NodeId, mark| mark != NodeMark::Lost && !files.contains_key(&node);
        if !is_open || self.nodes().any(|node| is_waited_for(node.id, node.mark)) {
            return None;
        }
        // An initial member also used the built-in values for keys that its file omits. A node that joined adopts the
        // cluster's.
        let founders = self.cluster().map(|cluster| &*cluster.founders).unwrap_or_default();
        let founded = |node: &NodeId| founders.iter().any(|(founder, _)| founder == node);
        let by_file = |file: &TopicDefaults| TopicDefaults {
            create_topics: Some(file.creates_topics()),
            topic_partitions: Some(file.partitions()),
        };
        let said = files.iter().map(|(node, file)| if founded(node) { by_file(file) } else { *file });
        let agreed = TopicDefaults {
            create_topics: said.clone().filter_map(|file| file.create_topics).reduce(|one, other| one && other),
            topic_partitions: said.filter_map(|file| file.topic_partitions).min(),
        };
        Some(cluster.or(by_file(&agreed)))
    }

    /// What an operator says for the cluster, or a node of its file.
    pub(super) fn set_defaults(&mut self, node: NodeId, said: TopicDefaults) -> Result<u64, Rejection> {
        let (mut defaults, mut came) = (Defaults::clone(&self.defaults), false);
        let change = if node == NodeId::default() {
            defaults.cluster = said.or(defaults.cluster);
            Change::CatalogGroupSet
        } else {
            self.node(node).ok_or(Rejection::NotFound)?;
            defaults.files.insert(node, said);
            came = self.comes_up(node);
            Change::NodeSet { node }
        };
        if defaults != *self.defaults || came {
            self.defaults = Arc::new(defaults);
            self.record(change);
        }
        if let Some(begun) = self.defaults_to_begin_with() {
            Arc::make_mut(&mut self.defaults).cluster = begun;
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    /// Forgets what the file of a node says that has left.
    pub(super) fn forget_defaults_of(&mut self, node: NodeId) {
        if self.defaults.files.contains_key(&node) {
            Arc::make_mut(&mut self.defaults).files.remove(&node);
        }
    }

    pub(super) fn encode_defaults(&self, into: &mut BytesMut) {
        if *self.defaults == Defaults::default() {
            return;
        }
        self.defaults.cluster.encode(into);
        into.put_u32_le(self.defaults.files.len() as u32);
        for (node, file) in &self.defaults.files {
            into.put_u32_le(node.0);
            file.encode(into);
        }
    }

    pub(super) fn decode_defaults(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut defaults = Defaults { cluster: TopicDefaults::decode(reader)?, files: BTreeMap::new() };
        for _ in 0..reader.count("nodes with configured defaults", NODES_MAX, 4 + TopicDefaults::LEN)? {
            let node = NodeId(reader.u32("node with configured defaults")?);
            if defaults.files.last_key_value().is_some_and(|(last, _)| *last >= node) {
                return Err(DecodeError::Contradiction(format!("the topic defaults of node {node} are out of order")));
            }
            defaults.files.insert(node, TopicDefaults::decode(reader)?);
        }
        if defaults == Defaults::default() {
            return Err(DecodeError::Contradiction("there are no defaults".into()));
        }
        self.defaults = Arc::new(defaults);
        Ok(())
    }

    /// Checks this part of a snapshot against the nodes.
    pub(super) fn check_defaults(&self) -> Result<(), DecodeError> {
        match self.defaults.files.keys().find(|node| self.node(**node).is_none()) {
            Some(stray) => {
                Err(DecodeError::Contradiction(format!("node {stray} has topic defaults but is not in the cluster")))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{newest, node, Story};
    use super::super::{CatalogCommand, CatalogMachine};
    use super::*;
    use balsa_common::ids::Incarnation;
    use balsa_group::machine::StateMachine;

    fn says(create_topics: Option<bool>, topic_partitions: Option<u32>) -> TopicDefaults {
        TopicDefaults { create_topics, topic_partitions }
    }

    fn set(node: u32, said: TopicDefaults) -> CatalogCommand {
        CatalogCommand::SetDefaults { node: NodeId(node), said }
    }

    /// What a cluster of three founders begins with whose files say this.
    fn begun(files: [TopicDefaults; 3]) -> TopicDefaults {
        let mut story = Story::of_level_3(3);
        for (node, file) in (1..).zip(files) {
            assert_eq!(story.machine.view().topic_defaults(), says(None, None), "each node goes by its own file yet");
            assert!(story.machine.view().asks_for_defaults(NodeId(node), file));
            story.done(set(node, file));
            assert!(!story.machine.view().asks_for_defaults(NodeId(node), file));
            story.known(set(node, file));
        }
        story.machine.view().topic_defaults()
    }

    #[test]
    fn a_catalog_begins_with_what_all_files_say_or_else_with_what_does_no_harm() {
        let file = says(Some(true), Some(4));
        assert_eq!(begun([file; 3]), file);
        assert_eq!(begun([says(None, None); 3]), says(Some(false), Some(1)));
        assert_eq!(begun([file, file, says(Some(false), Some(8))]), says(Some(false), Some(4)));
        assert_eq!(begun([file, says(None, None), file]), says(Some(false), Some(1)), "it went by that until now");
    }

    #[test]
    fn a_node_that_joined_has_no_say_unless_its_file_says_something() {
        for (file, begun) in [(says(None, None), true), (says(Some(false), None), false)] {
            let mut story = Story::of_level_3(1);
            story.done(CatalogCommand::Join { node: newest(node(2)), former: Incarnation::default() });
            story.done(set(1, says(Some(true), None)));
            assert_eq!(story.machine.view().topic_defaults().create_topics, None, "node 2 is waited for");
            story.done(set(2, file));
            assert_eq!(story.machine.view().topic_defaults().create_topics, Some(begun));
        }
    }

    #[test]
    fn nobody_waits_for_a_node_that_is_lost_or_has_left() {
        for ends in [
            CatalogCommand::RemoveNode { node: NodeId(2) },
            CatalogCommand::MarkNode { node: NodeId(2), incarnation: Incarnation::default(), mark: NodeMark::Lost },
        ] {
            let (mut story, file) = (Story::of_level_3(1), says(Some(true), Some(2)));
            story.done(CatalogCommand::RegisterNode(newest(node(2))));
            story.done(set(1, file));
            assert!(!story.machine.view().asks_for_defaults(NodeId(1), file));
            if matches!(ends, CatalogCommand::RemoveNode { .. }) {
                story.done(set(2, says(None, None))); // what it said goes with it
            }
            story.done(ends);
            if story.machine.view().asks_for_defaults(NodeId(1), file) {
                story.done(set(1, file));
            }
            assert_eq!(story.machine.view().topic_defaults(), file);
            let snapshot = story.machine.snapshot();
            assert_eq!(CatalogMachine::restore(&snapshot).expect("it is in order").snapshot(), snapshot);
        }
    }

    #[test]
    fn an_operator_changes_what_holds_and_files_that_say_otherwise_are_known() {
        let (mut story, file) = (Story::of_level_3(3), says(Some(true), None));
        story.done(set(0, says(None, Some(6))));
        story.known(set(0, says(None, Some(6))));
        for node in 1..=3 {
            story.done(set(node, file));
        }
        assert_eq!(story.machine.view().topic_defaults(), says(Some(true), Some(6)), "the rest comes from the files");
        story.done(set(0, says(Some(false), None)));
        story.done(set(2, says(None, Some(6))));
        let catalog = story.machine.view();
        assert_eq!(catalog.topic_defaults(), says(Some(false), Some(6)));
        let overruled: Vec<(NodeId, TopicDefaults)> = catalog.overruled_defaults().collect();
        assert_eq!(overruled, [(NodeId(1), file), (NodeId(3), file)]);
        assert_eq!(story.refused(set(9, file)), Rejection::NotFound);
    }

    #[test]
    fn a_snapshot_has_these_bytes_in_front_once_there_are_defaults() {
        let mut story = Story::of_level_3(1);
        let before = story.machine.snapshot();
        assert_ne!(before[0], KIND, "programs of the level before can read it");
        story.done(set(1, says(Some(true), None)));
        let snapshot = story.machine.snapshot();
        let golden = b"\x55\x03\x01\x01\0\0\0\x01\0\0\0\x01\0\0\0\x01\x01\0\0\0\0";
        assert_eq!(&snapshot[..golden.len()], golden);
        assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), LEVEL_OF_DEFAULTS);
        let restored = CatalogMachine::restore(&snapshot).expect("it is in order");
        assert_eq!(
            (restored.snapshot(), restored.catalog().topic_defaults()),
            (snapshot.clone(), says(Some(true), Some(1)))
        );
        for (at, byte) in [(1, 7), (2, 2), (3, 0), (11, 9)] {
            let mut wrong = snapshot.to_vec();
            wrong[at] = byte;
            assert!(CatalogMachine::restore(&wrong.into()).is_err(), "{byte} at {at}");
        }
    }
}
