//! Small pieces of the catalog's state that came with feature level 4, and their sections in a snapshot.

use super::group_settings::SettingsByGroup;
use super::quotas::ClientQuotas;
use super::view::Catalog;
use super::zones::{self, Zones};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::level::Level;
use balsa_common::limits::SUCCESSIONS_MAX;
use bytes::{BufMut, BytesMut};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

pub const LEVEL_OF_SECTIONS: Level = Level(4);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Extras {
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

impl Catalog {
    pub(super) fn extras_mut(&mut self) -> &mut Extras {
        Arc::make_mut(&mut self.extras)
    }

    pub(super) fn encode_keys_floor(&self, into: &mut BytesMut) {
        if self.extras.keys_floor > 0 {
            into.put_u64_le(self.extras.keys_floor);
        }
    }

    pub(super) fn decode_keys_floor(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.extras_mut().keys_floor = reader.u64("floor of the keys")?;
        Ok(())
    }

    pub(super) fn encode_lost(&self, into: &mut BytesMut) {
        self.extras.lost.iter().for_each(|node| into.put_u32_le(node.0));
    }

    pub(super) fn decode_lost(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        while reader.peek().is_some() {
            self.extras_mut().lost.insert(NodeId(reader.u32("lost node")?));
        }
        Ok(())
    }

    pub(super) fn encode_recovered(&self, into: &mut BytesMut) {
        self.extras.recovered.iter().for_each(|group| into.put_u64_le(group.0));
    }

    pub(super) fn decode_recovered(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        while reader.peek().is_some() {
            self.extras_mut().recovered.push_back(GroupId(reader.u64("recovered group")?));
        }
        Ok(())
    }

    pub(super) fn encode_group_settings(&self, into: &mut BytesMut) {
        into.put_slice(&self.extras.group_settings.encode());
    }

    pub(super) fn decode_group_settings(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.extras_mut().group_settings = SettingsByGroup::decode(reader)?;
        Ok(())
    }

    pub(super) fn encode_zones(&self, into: &mut BytesMut) {
        into.put_slice(&self.extras.zones.encode_nodes());
    }

    pub(super) fn decode_zones(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        while reader.peek().is_some() {
            self.extras_mut().zones.by_node.insert(NodeId(reader.u32("node id")?), zones::read_name(reader)?);
        }
        Ok(())
    }

    pub(super) fn encode_leader_zones(&self, into: &mut BytesMut) {
        into.put_slice(&zones::encode_names(&self.extras.zones.leaders));
    }

    pub(super) fn decode_leader_zones(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.extras_mut().zones.leaders = zones::read_names(reader)?;
        Ok(())
    }

    pub(super) fn encode_quotas(&self, into: &mut BytesMut) {
        into.put_slice(&self.extras.quotas.encode());
    }

    pub(super) fn decode_quotas(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.extras_mut().quotas = ClientQuotas::decode(reader)?;
        Ok(())
    }

    pub(super) fn encode_first_schema_id(&self, into: &mut BytesMut) {
        if self.extras.first_schema_id > 0 {
            into.put_u32_le(self.extras.first_schema_id);
        }
    }

    pub(super) fn decode_first_schema_id(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.extras_mut().first_schema_id = reader.u32("first schema id")?;
        Ok(())
    }

    pub(super) fn check_extras(&self) -> Result<(), DecodeError> {
        let Extras { keys_floor, lost, recovered, zones, group_settings: _, quotas: _, first_schema_id: _ } =
            &*self.extras;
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
        let expected = Extras {
            keys_floor: 5,
            lost: [NodeId(2)].into(),
            recovered: [9, 7].map(GroupId).into(),
            ..Extras::default()
        };
        assert_eq!(*machine.catalog().extras, expected);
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
