//! The nodes that an operator has demoted. They keep their replicas and votes, but lead only if no other node can.
//!
//! ```text
//! set demoted  118 | node id u32 | demoted u8                                             from level 6 on
//! ```

use super::view::{Catalog, Change};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;

pub(super) const LEVEL: Level = Level(6);
pub(super) const KIND: u8 = 118;
pub(super) const LEN_MAX: usize = NODES_MAX * 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SetDemoted {
    pub node: NodeId,
    pub is_demoted: bool,
}

impl SetDemoted {
    pub(super) fn encode(self) -> Bytes {
        [&[KIND][..], &self.node.0.to_le_bytes(), &[self.is_demoted.into()]].concat().into()
    }

    fn read(reader: &mut Reader<'_>) -> Result<SetDemoted, DecodeError> {
        reader.u8("kind")?;
        Ok(SetDemoted { node: NodeId(reader.u32("node id")?), is_demoted: reader.flag("demoted")? })
    }
}

impl Catalog {
    #[must_use]
    pub fn demoted(&self) -> &BTreeSet<NodeId> {
        &self.demoted
    }

    pub(super) fn set_demoted(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let mut reader = Reader::new(command);
        let SetDemoted { node, is_demoted } = SetDemoted::read(&mut reader).map_err(|_| Rejection::Malformed)?;
        reader.finish().map_err(|_| Rejection::Malformed)?;
        self.node(node).ok_or(Rejection::NotFound)?;
        let is_changed = if is_demoted { self.demoted.insert(node) } else { self.demoted.remove(&node) };
        if is_changed {
            self.record(Change::NodeSet { node });
        }
        Ok(0)
    }

    pub(super) fn encode_demoted(&self, into: &mut BytesMut) {
        self.demoted.iter().for_each(|&node| into.put_slice(&SetDemoted { node, is_demoted: true }.encode()));
    }

    pub(super) fn decode_demoted(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        while reader.peek() == Some(KIND) {
            let SetDemoted { node, is_demoted } = SetDemoted::read(reader)?;
            ensure(is_demoted && self.demoted.last() < Some(&node), || format!("node {node} is demoted wrongly"))?;
            self.demoted.insert(node);
        }
        Ok(())
    }

    pub(super) fn check_demoted(&self) -> Result<(), DecodeError> {
        ensure(self.demoted.iter().all(|node| self.node(*node).is_some()), || "an unknown node is demoted".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::Story;
    use crate::catalog::{CatalogCommand, CatalogMachine};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn set(node: u32, is_demoted: bool) -> Bytes {
        SetDemoted { node: NodeId(node), is_demoted }.encode()
    }

    #[test]
    fn a_demotion_has_its_golden_bytes_needs_level_6_and_survives_a_snapshot() {
        let (mut story, command) = (Story::of(3), set(2, true));
        assert_eq!((&command[..], CatalogCommand::level_of(&command)), (&[118, 2, 0, 0, 0, 1][..], Some(Level(6))));
        let done = CommandResult::Done { value: story.machine.catalog().revision.0 + 1, extra: 0 };
        assert_eq!([story.apply(&command), story.apply(&command)], [done; 2], "only a change takes a revision");
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&command) && CatalogMachine::level_of_snapshot(&snapshot) == Level(6));
        assert_eq!(*CatalogMachine::restore(&snapshot).unwrap().catalog().demoted(), [NodeId(2)].into());
        story.apply(&set(2, false));
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn unknown_nodes_and_malformed_demotions_are_rejected() {
        let mut story = Story::of(3);
        assert_eq!(story.apply(&set(4, true)), CommandResult::Rejected(Rejection::NotFound));
        let twice = Bytes::from(set(2, true).repeat(2));
        assert_eq!(story.apply(&twice), CommandResult::Rejected(Rejection::Malformed));
        for wrong in [set(4, true), set(2, false), twice] {
            assert!(CatalogMachine::restore(&[wrong, story.machine.snapshot()].concat().into()).is_err());
        }
    }
}
