//! The parts of the catalog's state that came with level 4 or later. A snapshot that has any begins with them:
//!
//! ```text
//! 106 | sections u32 x { tag u8 | length u32 | content }                   ascending by tag; none is empty
//!
//! 1 keys' floor       revision u64
//! 2 lost nodes        node id u32 ...                                      ascending
//! 3 recovered groups  group u64 ...                                        oldest first
//! 4 group settings    see `group_settings`
//! 5, 6 zones          see `zones`
//! 7 client quotas     see `quotas`
//! 8 first schema id   id u32
//! ```

use super::group_settings::SettingsByGroup;
use super::quotas::ClientQuotas;
use super::view::Catalog;
use super::zones::{self, Zones};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::{CLIENT_QUOTAS_BYTES_MAX, GROUP_SETTINGS_BYTES_MAX, NODES_MAX, SUCCESSIONS_MAX};
use bytes::{BufMut, BytesMut};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

pub const LEVEL_OF_SECTIONS: Level = Level(4);
/// The first byte of a snapshot that has sections.
pub(super) const KIND: u8 = 106;

const KEYS_FLOOR: u8 = 1;
const LOST: u8 = 2;
const RECOVERED: u8 = 3;
const GROUP_SETTINGS: u8 = 4;
const ZONES: u8 = 5;
const LEADER_ZONES: u8 = 6;
const QUOTAS: u8 = 7;
const FIRST_SCHEMA_ID: u8 = 8;
const COUNT: usize = 8;
const HEAD_LEN: usize = 1 + 4;

/// The most that the sections take in a snapshot.
pub(super) const LEN_MAX: usize = 1
    + 4
    + COUNT * HEAD_LEN
    + 8
    + NODES_MAX * 4
    + SUCCESSIONS_MAX * 8
    + GROUP_SETTINGS_BYTES_MAX
    + zones::LEN_MAX
    + CLIENT_QUOTAS_BYTES_MAX
    + 4;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Sections {
    /// See `counters`. Zero unless the cluster was restored.
    pub keys_floor: u64,
    /// Nodes that were declared lost, and then marked as draining or leaving. Invariant: each is among `nodes`.
    pub lost: BTreeSet<NodeId>,
    /// The last Raft groups that a recovery replaced, oldest first. Invariant: at most `SUCCESSIONS_MAX`.
    pub recovered: VecDeque<GroupId>,
    pub group_settings: SettingsByGroup,
    pub zones: Zones,
    pub quotas: ClientQuotas,
    /// See `schemas`. Invariant: not zero if `:schemas` exists, so that the snapshot needs level 4.
    pub first_schema_id: u32,
}

impl Sections {
    /// Each section's content, by tag.
    fn contents(&self) -> [(u8, Vec<u8>); COUNT] {
        let Sections { keys_floor, lost, recovered, group_settings, zones, quotas, first_schema_id } = self;
        [
            (KEYS_FLOOR, if *keys_floor > 0 { keys_floor.to_le_bytes().to_vec() } else { Vec::new() }),
            (LOST, lost.iter().flat_map(|node| node.0.to_le_bytes()).collect()),
            (RECOVERED, recovered.iter().flat_map(|group| group.0.to_le_bytes()).collect()),
            (GROUP_SETTINGS, group_settings.encode()),
            (ZONES, zones.encode_nodes()),
            (LEADER_ZONES, zones::encode_names(&zones.leaders)),
            (QUOTAS, quotas.encode()),
            (FIRST_SCHEMA_ID, if *first_schema_id > 0 { first_schema_id.to_le_bytes().to_vec() } else { Vec::new() }),
        ]
    }

    fn read(&mut self, tag: u8, content: &mut Reader<'_>) -> Result<(), DecodeError> {
        while content.peek().is_some() {
            match tag {
                KEYS_FLOOR => self.keys_floor = content.u64("floor of the keys")?,
                LOST => drop(self.lost.insert(NodeId(content.u32("lost node")?))),
                RECOVERED => self.recovered.push_back(GroupId(content.u64("recovered group")?)),
                GROUP_SETTINGS => self.group_settings = SettingsByGroup::decode(content)?,
                ZONES => drop(self.zones.by_node.insert(NodeId(content.u32("node id")?), zones::read_name(content)?)),
                LEADER_ZONES => self.zones.leaders = zones::read_names(content)?,
                QUOTAS => self.quotas = ClientQuotas::decode(content)?,
                FIRST_SCHEMA_ID => self.first_schema_id = content.u32("first schema id")?,
                tag => return Err(DecodeError::Forbidden { field: "section", value: tag.into() }),
            }
        }
        Ok(())
    }
}

impl Catalog {
    pub(super) fn sections_mut(&mut self) -> &mut Sections {
        Arc::make_mut(&mut self.sections)
    }

    pub(super) fn encode_sections(&self, into: &mut BytesMut) {
        let present = Vec::from_iter(self.sections.contents().into_iter().filter(|(_, content)| !content.is_empty()));
        if present.is_empty() {
            return;
        }
        into.put_u8(KIND);
        into.put_u32_le(present.len() as u32);
        for (tag, content) in present {
            into.put_u8(tag);
            into.put_u32_le(content.len() as u32);
            into.put_slice(&content);
        }
    }

    pub(super) fn decode_sections(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        if reader.peek() != Some(KIND) {
            return Ok(());
        }
        reader.u8("kind of snapshot")?;
        let mut found = Vec::new();
        for _ in 0..reader.count("sections", COUNT, HEAD_LEN)? {
            let (tag, content) = (reader.u8("section")?, reader.bytes("content of a section", LEN_MAX)?);
            self.sections_mut().read(tag, &mut Reader::new(&content))?;
            found.push((tag, content.to_vec()));
        }
        // Equal states must have equal bytes.
        let expected = self.sections.contents().into_iter().filter(|(_, content)| !content.is_empty());
        ensure(!found.is_empty() && expected.eq(found), || "the sections are empty, repeated or out of order".into())
    }

    pub(super) fn check_sections(&self) -> Result<(), DecodeError> {
        let Sections { keys_floor, lost, recovered, zones, group_settings: _, quotas: _, first_schema_id: _ } =
            &*self.sections;
        ensure(*keys_floor <= 1 << 62, || format!("the keys never reached revision {keys_floor}"))?;
        ensure(lost.iter().all(|node| self.node(*node).is_some()), || "a lost node is not in the cluster".into())?;
        ensure(zones.by_node.keys().all(|node| self.node(*node).is_some()), || "an unknown node has a zone".into())?;
        ensure(recovered.len() <= SUCCESSIONS_MAX, || format!("{} groups are listed as recovered", recovered.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Story;
    use super::super::CatalogMachine;
    use super::*;
    use balsa_group::machine::StateMachine;

    fn section(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag][..], &(content.len() as u32).to_le_bytes(), content].concat()
    }

    fn snapshot(sections: &[Vec<u8>]) -> bytes::Bytes {
        let count = (sections.len() as u32).to_le_bytes();
        [&[106][..], &count, &sections.concat(), &Story::of(2).machine.snapshot()].concat().into()
    }

    #[test]
    fn sections_have_their_golden_bytes_and_need_level_4() {
        let groups = [9_u64, 7].map(u64::to_le_bytes).concat();
        let golden = snapshot(&[section(1, &5_u64.to_le_bytes()), section(2, &[2, 0, 0, 0]), section(3, &groups)]);
        let machine = CatalogMachine::restore(&golden).unwrap();
        let expected = Sections {
            keys_floor: 5,
            lost: [NodeId(2)].into(),
            recovered: [9, 7].map(GroupId).into(),
            ..Sections::default()
        };
        assert_eq!(*machine.catalog().sections, expected);
        assert_eq!((machine.snapshot(), CatalogMachine::level_of_snapshot(&golden)), (golden, Level(4)));
    }

    #[test]
    fn no_other_form_of_sections_is_read() {
        let (floor, lost) = (section(1, &5_u64.to_le_bytes()), section(2, &[2, 0, 0, 0]));
        for (why, sections) in [
            ("none", vec![]),
            ("out of order", vec![lost, floor.clone()]),
            ("repeated", vec![floor.clone(), floor]),
            ("empty", vec![section(2, &[])]),
            ("unknown", vec![section(9, &[1])]),
            ("the zone of no node", vec![section(5, &[3, 0, 0, 0, 1, 0, 97])]),
            ("a group without settings", vec![section(4, &[1, 0, 103, 0, 0, 0, 0])]),
            ("cut short", vec![section(3, &[1])]),
            ("no such node", vec![section(2, &[3, 0, 0, 0])]),
            ("too high", vec![section(1, &u64::MAX.to_le_bytes())]),
            ("too many", vec![section(3, &[1; 8 * (SUCCESSIONS_MAX + 1)])]),
        ] {
            assert!(CatalogMachine::restore(&snapshot(&sections)).is_err(), "{why}");
        }
    }
}
