//! Creates partitions while nodes are down.
//!
//! The catalog does not know which nodes are up, so the proposer names those that it cannot reach:
//!
//! ```text
//! avoid nodes 114 | nodes u32 x node id u32 | a command that may create partitions                     from level 5 on
//! ```
//!
//! They are avoided only where a partition would start without a majority. Other partitions keep their usual place, so
//! a rolling restart leaves no uneven load behind.

use super::view::Catalog;
use crate::codec::{DecodeError, Reader};
use crate::proposal::Proposal;
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;

pub(super) const LEVEL: Level = Level(5);
pub(super) const KIND: u8 = 114;

/// Whether the command may place replicas unevenly, because nodes are down.
#[must_use]
pub fn avoids_nodes(command: &[u8]) -> bool {
    command.first() == Some(&KIND)
}

fn encode(unreachable: &[NodeId], command: &[u8]) -> Bytes {
    let mut into = BytesMut::from(&[KIND][..]);
    into.put_u32_le(unreachable.len() as u32);
    unreachable.iter().for_each(|node| into.put_u32_le(node.0));
    into.put_slice(command);
    into.freeze()
}

fn decode(command: &Bytes) -> Result<(Vec<NodeId>, Bytes), DecodeError> {
    let mut reader = Reader::new(command);
    reader.u8("kind")?;
    let count = reader.count("unreachable nodes", NODES_MAX, 4)?;
    let nodes = (0..count).map(|_| reader.u32("node id").map(NodeId)).collect::<Result<_, _>>()?;
    Ok((nodes, reader.rest()))
}

impl Catalog {
    /// Makes a proposal place its new partitions so that the nodes in `up` have a majority of each, if they are enough.
    #[must_use]
    pub fn placed_among<R>(&self, up: &BTreeSet<NodeId>, proposal: Proposal<R>) -> Proposal<R> {
        let unreachable = Vec::from_iter(self.nodes().map(|node| node.id).filter(|node| !up.contains(node)));
        if unreachable.is_empty() || !self.supports(LEVEL) {
            return proposal;
        }
        Proposal { command: encode(&unreachable, &proposal.command), ..proposal }
    }

    pub(super) fn apply_avoiding(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let (unreachable, command) = decode(command).map_err(|_| Rejection::Malformed)?;
        self.configure(&command, &unreachable).unwrap_or_else(|| {
            let command = super::CatalogCommand::decode(&command).map_err(|_| Rejection::Malformed)?;
            self.decide(command, &unreachable)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{alter, create, Story};
    use crate::catalog::{CatalogCommand, ConfigureTopic, TopicKind};
    use balsa_common::ids::{Revision, TopicId};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::Command;

    /// Returns the initial replicas of all partitions.
    fn placed(story: &mut Story, up: &[u32], proposal: Proposal<Revision>) -> Vec<Vec<u32>> {
        let command = story.machine.catalog().placed_among(&up.iter().copied().map(NodeId).collect(), proposal).command;
        assert!(matches!(story.apply(&command), CommandResult::Done { .. }));
        story.machine.catalog().partitions().map(|it| it.founding.iter().map(|node| node.0).collect()).collect()
    }

    #[test]
    fn every_new_partition_has_a_majority_on_the_nodes_that_are_up() {
        let up = [1, 3, 5];
        for replication in 1..=5 {
            let mut story = Story::of_level_5(5);
            let configure = ConfigureTopic { name: "b".into(), ..ConfigureTopic::default() };
            let (topic, kind) = (TopicId([9; 16]), TopicKind::Keys);
            placed(&mut story, &up, create("a", 10, replication).change());
            placed(&mut story, &up, configure.with_creation(&create("b", 10, replication)));
            placed(&mut story, &up, alter("a", Some(20), None).change());
            let internal = CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted: true };
            let all = placed(&mut story, &up, internal.change());
            assert_eq!(all.len(), 31);
            for nodes in all {
                let running = nodes.iter().filter(|node| up.contains(node)).count();
                assert!(nodes.len() == replication as usize && 2 * running > nodes.len(), "{nodes:?}");
            }
        }
    }

    #[test]
    fn a_node_that_is_down_gets_its_usual_replicas_where_the_others_have_a_majority() {
        let create = || create("a", 10, 3).change();
        assert_eq!(
            placed(&mut Story::of_level_5(5), &[1, 2, 3, 4], create()),
            placed(&mut Story::of_level_5(5), &[1, 2, 3, 4, 5], create())
        );
    }

    #[test]
    fn a_partition_has_all_its_replicas_even_if_too_few_nodes_are_up() {
        for nodes in placed(&mut Story::of_level_5(5), &[4], create("a", 5, 3).change()) {
            assert!(nodes.len() == 3 && nodes.contains(&4), "{nodes:?}");
        }
    }

    #[test]
    fn the_command_is_used_only_if_a_node_is_down_and_all_nodes_can_apply_it() {
        let plain = alter("a", Some(2), None);
        let sent = |story: Story, up: &[u32]| {
            story.machine.catalog().placed_among(&up.iter().copied().map(NodeId).collect(), plain.change()).command
        };
        assert_eq!(sent(Story::of_level_3(2), &[1]), plain.encode());
        assert_eq!(sent(Story::of_level_5(2), &[1, 2]), plain.encode());
        let command = sent(Story::of_level_5(2), &[1]);
        assert_eq!(command, b"\x72\x01\0\0\0\x02\0\0\0\x44\x01\0a\x01\x02\0\0\0"[..]);
        assert!(avoids_nodes(&command) && !avoids_nodes(&plain.encode()));
        assert!(CatalogCommand::level_of(&command) == Some(Level(5)) && CatalogCommand::adds_data(&command));
        for len in 0..command.len() {
            assert_eq!(
                Story::of_level_5(2).apply(&command.slice(..len)),
                CommandResult::Rejected(Rejection::Malformed)
            );
        }
    }
}
