//! A mock feature level, one above [`Level::NEWEST`], in the simulator's build only.
//!
//! The simulator uses it to test upgrades to a release that does not exist yet. Like a real level, it adds a command,
//! by which each node reports once that it has reached the level, and a section of the snapshot that lists those nodes.

use super::view::Catalog;
use crate::codec::{DecodeError, Reader};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use balsa_common::limits::NODES_MAX;
use bytes::{BufMut, Bytes, BytesMut};

pub const LEVEL: Level = Level(Level::NEWEST.0 + 1);
/// Its command's kind, and the tag of its section: `nodes u32 x node id u32`.
pub(super) const KIND: u8 = 127;

/// The command by which a node says that it has reached this level: `127 | node id u32`.
#[must_use]
pub fn command(node: NodeId) -> Bytes {
    let mut into = BytesMut::new();
    into.put_u8(KIND);
    into.put_u32_le(node.0);
    into.freeze()
}

impl Catalog {
    /// Whether a node has said that it has reached this level.
    #[must_use]
    pub fn has_rehearsed(&self, node: NodeId) -> bool {
        self.rehearsed.contains(&node)
    }

    /// Applies the command, if it is that.
    pub(super) fn rehearse(&mut self, command: &[u8]) -> bool {
        let [KIND, node @ ..] = command else { return false };
        self.rehearsed.extend(node.try_into().map(u32::from_le_bytes).map(NodeId));
        true
    }

    /// Writes nothing before this level is reached: a node of the earlier one may have to read the snapshot.
    pub(super) fn encode_rehearsed(&self, into: &mut BytesMut) {
        if self.rehearsed.is_empty() {
            return;
        }
        into.put_u32_le(self.rehearsed.len() as u32);
        self.rehearsed.iter().for_each(|node| into.put_u32_le(node.0));
    }

    pub(super) fn decode_rehearsed(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("nodes of the next level", NODES_MAX, 4)? {
            self.rehearsed.insert(NodeId(reader.u32("node of the next level")?));
        }
        Ok(())
    }
}
