//! The TLS mode that each node has registered for its peer port: off, optional or required.
//!
//! Permissions can be enabled only while all nodes require TLS, and no node can relax its mode while they are enabled.
//!
//! ```text
//! register tls 92 | node id u32 | incarnation [16] | mode u8                                           from level 3 on
//! ```

use super::state::conflict;
use super::view::{Catalog, Change};
use crate::codec::{DecodeError, Reader};
use balsa_common::ids::{Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use balsa_common::results::Rejection;
use balsa_net::tls::TlsMode;
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

/// Since when nodes register it.
pub const LEVEL_OF_TLS: Level = Level(3);
/// The command's kind, and the first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 92;

pub(super) fn decode_mode(reader: &mut Reader<'_>) -> Result<TlsMode, DecodeError> {
    let code = reader.u8("mode of TLS")?;
    TlsMode::from_code(code.into()).ok_or(DecodeError::Forbidden { field: "mode of TLS", value: code.into() })
}

impl Catalog {
    /// What a node has registered in its present incarnation.
    #[must_use]
    pub fn tls_of(&self, node: NodeId) -> TlsMode {
        self.tls.get(&node).copied().unwrap_or_default()
    }

    /// The nodes whose port for nodes takes connections without TLS, or may.
    #[must_use]
    pub fn nodes_without_tls(&self) -> Vec<NodeId> {
        self.nodes().map(|node| node.id).filter(|node| self.tls_of(*node) != TlsMode::Only).collect()
    }

    pub(super) fn register_tls(&mut self, node: NodeId, of: Incarnation, mode: TlsMode) -> Result<u64, Rejection> {
        let known = self.node(node).ok_or(Rejection::NotFound)?;
        if known.incarnation != of {
            return Err(conflict(&of.0, &known.incarnation.0));
        }
        if mode != TlsMode::Only && self.access.is_on() {
            return Err(Rejection::Conflict { wanted: mode as u64, actual: TlsMode::Only as u64 });
        }
        if self.tls_of(node) != mode {
            self.set_tls(node, mode);
            self.record(Change::NodeSet { node });
        }
        Ok(0)
    }

    pub(super) fn set_tls(&mut self, node: NodeId, mode: TlsMode) {
        let tls = Arc::make_mut(&mut self.tls);
        match mode {
            TlsMode::Off => tls.remove(&node),
            mode => tls.insert(node, mode),
        };
    }

    pub(super) fn encode_tls(&self, into: &mut BytesMut) {
        if self.tls.is_empty() {
            return;
        }
        into.put_u32_le(self.tls.len() as u32);
        for (node, mode) in self.tls.iter() {
            into.put_u32_le(node.0);
            into.put_u8(*mode as u8);
        }
    }

    pub(super) fn decode_tls(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("nodes with TLS", NODES_MAX, 5)? {
            let (node, mode) = (NodeId(reader.u32("node with TLS")?), decode_mode(reader)?);
            if mode == TlsMode::Off || self.tls.last_key_value().is_some_and(|(last, _)| *last >= node) {
                return Err(DecodeError::Contradiction(format!("the TLS of node {node} is off or out of order")));
            }
            self.set_tls(node, mode);
        }
        match self.tls.is_empty() {
            true => Err(DecodeError::Contradiction("no node uses TLS".into())),
            false => Ok(()),
        }
    }

    /// Checks this part of a snapshot against the nodes.
    pub(super) fn check_tls(&self) -> Result<(), DecodeError> {
        match self.tls.keys().find(|node| self.node(**node).is_none()) {
            Some(stray) => Err(DecodeError::Contradiction(format!("node {stray} uses TLS but is not in the cluster"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{newest, node, Story};
    use super::super::{CatalogCommand, CatalogMachine, NodeRegistration};
    use super::*;
    use crate::access::AccessCommand;
    use balsa_access::{AccessChange, ROOT};
    use balsa_group::machine::StateMachine;

    fn register(id: u32, mode: TlsMode) -> CatalogCommand {
        CatalogCommand::RegisterTls { node: NodeId(id), incarnation: node(id).incarnation, mode }
    }

    fn switch_rights_on(story: &mut Story) -> bool {
        let root = AccessChange::Assign { user: "ann".into(), role: ROOT.into() };
        let changes = vec![AccessChange::AddUser("ann".into()), root, AccessChange::SwitchKeys(true)];
        let command = AccessCommand { secret: [1; 32], changes }.change().command;
        Arc::make_mut(&mut story.machine.catalog).change_access(&command).is_ok()
    }

    #[test]
    fn rights_need_tls_alone_on_all_nodes_and_none_takes_it_back_while_they_are_on() {
        let mut story = Story::of_level_3(2);
        story.done(register(1, TlsMode::Only));
        story.done(register(2, TlsMode::Also));
        assert_eq!(story.machine.catalog().nodes_without_tls(), [NodeId(2)]);
        assert!(!switch_rights_on(&mut story));
        story.done(register(2, TlsMode::Only));
        assert!(switch_rights_on(&mut story));
        assert_eq!(story.refused(register(2, TlsMode::Also)), Rejection::Conflict { wanted: 1, actual: 2 });
    }

    #[test]
    fn a_new_incarnation_registers_for_itself() {
        let mut story = Story::of_level_3(3);
        story.done(register(2, TlsMode::Only));
        let anew = newest(NodeRegistration { incarnation: Incarnation([70; 16]), ..node(2) });
        story.done(CatalogCommand::BeginAnew { node: anew, former: node(2).incarnation });
        assert_eq!(story.machine.catalog().tls_of(NodeId(2)), TlsMode::Off);
        assert!(matches!(story.refused(register(2, TlsMode::Only)), Rejection::Conflict { .. }));
    }

    #[test]
    fn command_and_snapshot_have_their_documented_bytes() {
        let mut story = Story::of_level_3(3);
        let command = register(2, TlsMode::Also);
        assert_eq!(command.encode(), [&[92, 2, 0, 0, 0][..], &node(2).incarnation.0, &[1]].concat());
        story.done(command);
        let snapshot = story.machine.snapshot();
        assert_eq!(snapshot[..10], [92, 1, 0, 0, 0, 2, 0, 0, 0, 1]);
        assert_eq!(CatalogMachine::level_of_snapshot(&snapshot), LEVEL_OF_TLS);
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().snapshot(), snapshot);
        for (at, byte, reason) in [(5, 4, "is not in the cluster"), (9, 0, "is off"), (9, 3, "mode of TLS")] {
            let mut wrong = snapshot.to_vec();
            wrong[at] = byte;
            assert!(CatalogMachine::restore(&wrong.into()).unwrap_err().contains(reason), "{reason}");
        }
    }
}
