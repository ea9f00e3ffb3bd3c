//! The addresses that nodes advertise on their named listeners.
//!
//! ```text
//! set listeners  125 | node id u32 | n u8 | n x { name | address } | incarnation 16 B     from level 6 on
//! ```
//!
//! Names ascend. For each node that has listeners, ascending, the snapshot has these bytes without the incarnation.

use super::view::{Catalog, Change, Node};
use crate::codec::{ensure, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{Incarnation, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::{ADDRESS_BYTES_MAX, LISTENERS_BYTES_MAX, LISTENERS_MAX, NODES_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const LEVEL_OF_LISTENERS: Level = Level(6);
pub(super) const KIND: u8 = 125;
pub(super) const LEN_MAX: usize = NODES_MAX * (6 + LISTENERS_MAX * 2 * text_len(0) + LISTENERS_BYTES_MAX);

/// One node's advertised addresses, by listener name.
pub type Listeners = BTreeMap<Arc<str>, Arc<str>>;

/// Whether `name` has only letters, digits, `-` and `_`, and at least one of them.
#[must_use]
pub fn is_listener_name(name: &str) -> bool {
    let is_permitted = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !name.is_empty() && name.bytes().all(is_permitted)
}

/// A node's report of all its named listeners.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetListeners {
    pub node: NodeId,
    /// Keeps a late report of a replaced node from overwriting that of its replacement.
    pub incarnation: Incarnation,
    pub listeners: Listeners,
}

impl SetListeners {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        put_listeners(&mut into, self.node, &self.listeners);
        into.put_slice(&self.incarnation.0);
        into.freeze()
    }

    fn decode(command: &Bytes) -> Result<SetListeners, DecodeError> {
        let mut reader = Reader::new(command);
        let (node, listeners) = read_listeners(&mut reader)?;
        let incarnation = Incarnation(reader.array("incarnation")?);
        reader.finish()?;
        Ok(SetListeners { node, incarnation, listeners })
    }
}

fn put_listeners(into: &mut BytesMut, node: NodeId, listeners: &Listeners) {
    into.put_u8(KIND);
    into.put_u32_le(node.0);
    into.put_u8(listeners.len() as u8);
    for (name, address) in listeners {
        put_text(into, name);
        put_text(into, address);
    }
}

fn read_listeners(reader: &mut Reader<'_>) -> Result<(NodeId, Listeners), DecodeError> {
    reader.u8("kind")?;
    let (node, count) = (NodeId(reader.u32("node id")?), usize::from(reader.u8("listeners")?));
    ensure(count <= LISTENERS_MAX, || format!("node {node} has {count} listeners"))?;
    let mut listeners = Listeners::new();
    for _ in 0..count {
        let name = reader.text("listener", LISTENERS_BYTES_MAX)?;
        let ascends = listeners.keys().next_back() < Some(&name);
        ensure(ascends && is_listener_name(&name), || format!("the listener {name:?} is invalid or out of order"))?;
        listeners.insert(name, reader.text("listener address", ADDRESS_BYTES_MAX)?);
    }
    let bytes: usize = listeners.iter().map(|(name, address)| name.len() + address.len()).sum();
    ensure(bytes <= LISTENERS_BYTES_MAX, || format!("the listeners of node {node} take {bytes} bytes"))?;
    Ok((node, listeners))
}

impl Catalog {
    #[must_use]
    pub fn listeners_of(&self, node: NodeId) -> &Listeners {
        const NONE: &Listeners = &Listeners::new();
        self.listeners.get(&node).unwrap_or(NONE)
    }

    /// Where the clients of a named listener reach `node`, or else those of the default listener. `None` if the node
    /// lacks that listener.
    #[must_use]
    pub fn advertised_address<'a>(&'a self, node: &'a Node, listener: Option<&str>) -> Option<&'a Arc<str>> {
        listener.map_or(Some(&node.client_address), |name| self.listeners_of(node.id).get(name))
    }

    /// The nodes without a listener that most nodes have. One that is being added or removed affects only a minority at a time.
    #[must_use]
    pub fn nodes_lacking_listeners(&self) -> BTreeSet<NodeId> {
        let names = BTreeSet::from_iter(self.listeners.values().flat_map(Listeners::keys));
        let lacking = names.into_iter().map(|name| {
            Vec::from_iter(self.nodes().map(|node| node.id).filter(|node| !self.listeners_of(*node).contains_key(name)))
        });
        lacking.filter(|nodes| 2 * nodes.len() < self.nodes.len()).flatten().collect()
    }

    pub(super) fn set_listeners(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let SetListeners { node, incarnation, listeners } =
            SetListeners::decode(command).map_err(|_| Rejection::Malformed)?;
        self.node(node).filter(|known| known.incarnation == incarnation).ok_or(Rejection::NotFound)?;
        if *self.listeners_of(node) != listeners {
            self.forget_listeners_of(node);
            Arc::make_mut(&mut self.listeners).extend((!listeners.is_empty()).then_some((node, listeners)));
            self.record(Change::NodeSet { node });
        }
        Ok(0)
    }

    pub(super) fn forget_listeners_of(&mut self, node: NodeId) {
        Arc::make_mut(&mut self.listeners).remove(&node);
    }

    pub(super) fn encode_listeners(&self, into: &mut BytesMut) {
        self.listeners.iter().for_each(|(node, listeners)| put_listeners(into, *node, listeners));
    }

    pub(super) fn decode_listeners(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        while reader.peek() == Some(KIND) {
            let (node, listeners) = read_listeners(reader)?;
            let ascends = self.listeners.keys().next_back() < Some(&node);
            ensure(ascends && !listeners.is_empty(), || format!("the listeners of node {node} are misplaced"))?;
            Arc::make_mut(&mut self.listeners).insert(node, listeners);
        }
        Ok(())
    }

    pub(super) fn check_listeners(&self) -> Result<(), DecodeError> {
        ensure(self.listeners.keys().all(|node| self.node(*node).is_some()), || "an unknown node has listeners".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{node, Story};
    use crate::catalog::{CatalogCommand, CatalogMachine};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn set(id: u32, names: &[&str]) -> SetListeners {
        let listeners = names.iter().map(|name| ((*name).into(), format!("h:{id}").into())).collect();
        SetListeners { node: NodeId(id), incarnation: node(id).incarnation, listeners }
    }

    /// The form in a snapshot.
    fn stored(command: &SetListeners) -> Bytes {
        command.encode().slice(..command.encode().len() - 16)
    }

    #[test]
    fn listeners_have_their_golden_bytes_need_level_6_and_survive_a_snapshot() {
        let (mut story, command) = (Story::of(3), set(2, &["a"]).encode());
        let golden = b"\x7d\x02\0\0\0\x01\x01\0a\x03\0h:2";
        assert_eq!(command, [&golden[..], &node(2).incarnation.0].concat());
        assert_eq!(CatalogCommand::level_of(&command), Some(Level(6)));
        let done = CommandResult::Done { value: story.machine.catalog().revision.0 + 1, extra: 0 };
        assert_eq!([story.apply(&command), story.apply(&command)], [done; 2], "only a change takes a revision");
        story.apply(&set(3, &["a", "b"]).encode());
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(golden) && CatalogMachine::level_of_snapshot(&snapshot) == Level(6));
        let restored = CatalogMachine::restore(&snapshot).unwrap();
        let address = |id, listener| {
            let catalog = restored.catalog();
            catalog.advertised_address(catalog.node(NodeId(id)).unwrap(), listener).cloned()
        };
        assert_eq!([address(2, Some("a")), address(3, Some("b"))], [Some("h:2".into()), Some("h:3".into())]);
        assert_eq!([address(2, Some("b")), address(2, None)], [None, Some(node(2).client_address)]);
        story.apply(&set(2, &[]).encode());
        story.apply(&set(3, &[]).encode());
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn a_node_lacks_a_listener_only_if_most_nodes_have_it() {
        let mut story = Story::of(4);
        let lacking = [1, 2, 3, 4].map(|id| {
            story.apply(&set(id, &["a"]).encode());
            Vec::from_iter(story.machine.catalog().nodes_lacking_listeners())
        });
        assert_eq!(lacking, [vec![], vec![], vec![NodeId(4)], vec![]]);
    }

    #[test]
    fn reports_of_unknown_or_replaced_nodes_and_malformed_ones_are_rejected() {
        let mut story = Story::of(3);
        for late in [set(4, &["a"]), SetListeners { incarnation: node(3).incarnation, ..set(2, &["a"]) }] {
            assert_eq!(story.apply(&late.encode()), CommandResult::Rejected(Rejection::NotFound));
        }
        let (names, long) = (["a", "b", "c", "d", "e", "f", "g", "h", "i"], "x".repeat(LISTENERS_BYTES_MAX - 2));
        let twice = Vec::from_iter(set(2, &["a", "b"]).encode().iter().map(|it| if *it == b'b' { b'a' } else { *it }));
        let wrong = [&names[..], &[""], &["a b"], &[&long]].map(|names| set(2, names).encode());
        for command in wrong.into_iter().chain([twice.into(), set(2, &["a"]).encode().repeat(2).into()]) {
            assert_eq!(story.apply(&command), CommandResult::Rejected(Rejection::Malformed));
        }
        for most in [&names[1..], &[&long[1..]], &["A-9_"]] {
            assert!(matches!(story.apply(&set(2, most).encode()), CommandResult::Done { .. }));
        }
        let (one, snapshot) = (stored(&set(2, &["a"])), Story::of(3).machine.snapshot());
        assert!(CatalogMachine::restore(&[one.clone(), snapshot.clone()].concat().into()).is_ok());
        for wrong in [stored(&set(4, &["a"])), stored(&set(2, &[])), one.repeat(2).into()] {
            assert!(CatalogMachine::restore(&[wrong, snapshot.clone()].concat().into()).is_err());
        }
    }
}
