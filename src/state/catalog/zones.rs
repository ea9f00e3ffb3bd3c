//! Availability zones: the zone of each node, the zones that should lead, and how well replicas are spread.
//!
//! ```text
//! set zone 111          node id u32 | incarnation 16 B | zone, empty for none             from level 4 on
//! set leader zones 112  zone ...                                                          from level 4 on
//! section 5             { node id u32 | zone } ...                                        ascending
//! section 6             zone ...                                                          ascending
//! ```
//!
//! A node without a zone may turn out to be in any zone. In a cluster without zones, every comparison here is a tie, so
//! `apply` places replicas as earlier feature levels do.

use super::view::{Catalog, Change};
use crate::codec::{ensure, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{Incarnation, NodeId};
use balsa_common::limits::{NODES_MAX, ZONE_BYTES_MAX};
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const KIND: u8 = 111;
pub(super) const KIND_LEADERS: u8 = 112;
/// The most that the section of the nodes' zones contains, and that of the leaders' zones.
pub(super) const NODES_LEN_MAX: usize = NODES_MAX * (4 + text_len(ZONE_BYTES_MAX));
pub(super) const LEADERS_LEN_MAX: usize = NODES_MAX * text_len(ZONE_BYTES_MAX);

/// Accepts the characters of a Kubernetes label value.
///
/// # Errors
/// If the name is empty, too long, or has another character.
pub fn validate_zone(name: &str) -> Result<(), String> {
    if !(1..=ZONE_BYTES_MAX).contains(&name.len()) {
        return Err(format!("a zone name must have 1 to {ZONE_BYTES_MAX} bytes, not {}", name.len()));
    }
    match name.chars().find(|it| !it.is_ascii_alphanumeric() && !"-_.".contains(*it)) {
        Some(other) => Err(format!("zone {name:?} contains {other:?}; use letters, digits, '-', '_' and '.'")),
        None => Ok(()),
    }
}

/// Invariant: each node is in the catalog, each name is valid, and there are at most `NODES_MAX` leader zones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Zones {
    pub(super) by_node: BTreeMap<NodeId, Arc<str>>,
    pub(super) leaders: BTreeSet<Arc<str>>,
}

impl Zones {
    #[must_use]
    pub fn of(&self, node: NodeId) -> Option<&Arc<str>> {
        self.by_node.get(&node)
    }

    /// Whether no node has a zone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    #[must_use]
    pub fn names(&self) -> BTreeSet<&Arc<str>> {
        self.by_node.values().collect()
    }

    /// The zones for preferred leaders. Empty if any will do.
    #[must_use]
    pub fn leader_zones(&self) -> &BTreeSet<Arc<str>> {
        &self.leaders
    }

    #[must_use]
    pub fn is_in_leader_zone(&self, node: NodeId) -> bool {
        self.of(node).is_some_and(|zone| self.leaders.contains(zone))
    }

    /// The zones of these voters whose loss would leave no majority up.
    #[must_use]
    pub fn fatal(&self, voters: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> Vec<&Arc<str>> {
        let zones = BTreeSet::from_iter(voters.iter().filter_map(|node| self.of(*node)));
        let left = |zone| voters.iter().filter(|node| is_up(**node) && self.of(**node) != Some(zone)).count();
        zones.into_iter().filter(|zone| left(*zone) <= voters.len() / 2).collect()
    }

    /// How many of the other `replicas` are known to be in this node's zone.
    pub(super) fn neighbors(&self, node: NodeId, replicas: &[NodeId]) -> usize {
        let Some(zone) = self.of(node) else { return 0 };
        replicas.iter().filter(|other| **other != node && self.of(**other) == Some(zone)).count()
    }

    /// Ranks a node for the next replica, lowest first. Without a zone it counts as being in the fullest one.
    pub(super) fn crowding(&self, node: NodeId, replicas: &[NodeId]) -> usize {
        if self.is_empty() || self.of(node).is_some() {
            return self.neighbors(node, replicas);
        }
        replicas.iter().map(|other| self.neighbors(*other, replicas) + 1).max().unwrap_or(0)
    }

    /// Whether moving one of the `replicas` spreads them more evenly.
    pub(super) fn improves(&self, replicas: &[NodeId], from: NodeId, to: NodeId) -> bool {
        self.of(to).is_some() && self.neighbors(to, replicas) < self.neighbors(from, replicas)
    }

    /// Whether moving one of the `replicas` may spread them less evenly, or takes one out of the leader zones.
    pub(super) fn worsens(&self, replicas: &[NodeId], from: NodeId, to: NodeId) -> bool {
        let may_crowd = self.of(to).is_none() || self.neighbors(to, replicas) > self.neighbors(from, replicas);
        let leaves_leaders = self.is_in_leader_zone(from) && !self.is_in_leader_zone(to);
        self.of(from) != self.of(to) && (may_crowd || leaves_leaders)
    }

    /// Reduces a number of voters to three if only then these nodes could survive the loss of a zone.
    #[must_use]
    pub fn voter_count(&self, nodes: &[NodeId], wanted: usize) -> usize {
        let can_survive = |voters: usize| {
            let usable = (0..nodes.len()).filter(|at| self.neighbors(nodes[*at], &nodes[..*at]) < voters / 2);
            usable.count() >= voters
        };
        if can_survive(3) && !can_survive(wanted) {
            return wanted.min(3);
        }
        wanted
    }

    pub(super) fn encode_nodes(&self) -> Vec<u8> {
        let mut into = Vec::new();
        for (node, zone) in &self.by_node {
            into.put_u32_le(node.0);
            put_text(&mut into, zone);
        }
        into
    }
}

pub(super) fn encode_names(names: &BTreeSet<Arc<str>>) -> Vec<u8> {
    let mut into = Vec::new();
    names.iter().for_each(|name| put_text(&mut into, name));
    into
}

pub(super) fn read_name(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let name = reader.text("zone", ZONE_BYTES_MAX)?;
    ensure(validate_zone(&name).is_ok(), || format!("{name:?} is not a zone name"))?;
    Ok(name)
}

/// Reads to the end.
pub(super) fn read_names(reader: &mut Reader<'_>) -> Result<BTreeSet<Arc<str>>, DecodeError> {
    let mut names = BTreeSet::new();
    while reader.peek().is_some() {
        names.insert(read_name(reader)?);
        ensure(names.len() <= NODES_MAX, || format!("there are more than {NODES_MAX} leader zones"))?;
    }
    Ok(names)
}

/// A node's report of its zone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetZone {
    pub node: NodeId,
    /// Keeps a late report of a replaced node from overwriting that of its replacement.
    pub incarnation: Incarnation,
    pub zone: Option<Arc<str>>,
}

impl SetZone {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = vec![KIND];
        into.put_u32_le(self.node.0);
        into.put_slice(&self.incarnation.0);
        put_text(&mut into, self.zone.as_deref().unwrap_or_default());
        into.into()
    }

    fn decode(command: &Bytes) -> Result<SetZone, DecodeError> {
        let mut reader = Reader::new(command);
        reader.u8("kind")?;
        let (node, incarnation) = (NodeId(reader.u32("node id")?), Incarnation(reader.array("incarnation")?));
        let zone = Some(reader.text("zone", ZONE_BYTES_MAX)?).filter(|zone| !zone.is_empty());
        reader.finish()?;
        Ok(SetZone { node, incarnation, zone })
    }
}

/// Replaces the zones for preferred leaders. They need not have nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetLeaderZones(pub BTreeSet<Arc<str>>);

impl SetLeaderZones {
    pub(super) fn encode(&self) -> Bytes {
        [vec![KIND_LEADERS], encode_names(&self.0)].concat().into()
    }
}

impl Catalog {
    #[must_use]
    pub fn zones(&self) -> &Zones {
        &self.extras.zones
    }

    pub(super) fn set_zone(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let SetZone { node, incarnation, zone } = SetZone::decode(command).map_err(|_| Rejection::Malformed)?;
        zone.as_deref().map_or(Ok(()), validate_zone).map_err(|_| Rejection::Malformed)?;
        self.node(node).filter(|known| known.incarnation == incarnation).ok_or(Rejection::NotFound)?;
        if self.zones().of(node) != zone.as_ref() {
            let by_node = &mut self.extras_mut().zones.by_node;
            by_node.remove(&node);
            by_node.extend(zone.map(|zone| (node, zone)));
            self.record(Change::NodeSet { node });
        }
        Ok(0)
    }

    pub(super) fn set_leader_zones(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let leaders = read_names(&mut Reader::new(&command.slice(1..))).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        if leaders != self.zones().leaders {
            self.extras_mut().zones.leaders = leaders;
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Story;
    use super::super::{CatalogCommand, CatalogMachine};
    use super::*;
    use balsa_common::level::Level;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn set(node: u32, incarnation: u8, zone: &str) -> Bytes {
        SetZone { node: NodeId(node), incarnation: Incarnation([incarnation; 16]), zone: Some(zone.into()) }.encode()
    }

    fn lead(count: usize) -> Bytes {
        SetLeaderZones((0..count).map(|number| format!("z{number}").into()).collect()).encode()
    }

    #[test]
    fn zones_have_their_golden_bytes_and_only_a_change_takes_a_revision() {
        assert_eq!(set(1, 1, "a"), [&b"\x6f\x01\0\0\0"[..], &[1; 16], b"\x01\0a"].concat());
        assert_eq!(lead(1)[..], b"\x70\x02\0z0"[..]);
        let mut story = Story::of(1);
        for command in [set(1, 1, "a"), lead(1)] {
            assert_eq!(CatalogCommand::level_of(&command), Some(Level(4)));
            let done = CommandResult::Done { value: story.machine.catalog().revision.0 + 1, extra: 0 };
            assert_eq!(story.apply(&command), done);
            assert_eq!(story.apply(&command), done);
        }
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(b"\x6a\x02\0\0\0\x05\x07\0\0\0\x01\0\0\0\x01\0a\x06\x04\0\0\0\x02\0z0"));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().catalog().zones(), story.machine.catalog().zones());
        story.apply(&set(1, 1, ""));
        story.apply(&lead(0));
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn only_valid_zones_of_current_nodes_are_stored() {
        let mut story = Story::of(1);
        for (command, rejection) in [
            (set(1, 9, "a"), Rejection::NotFound),
            (set(2, 2, "a"), Rejection::NotFound),
            (set(1, 1, "a b"), Rejection::Malformed),
            (set(1, 1, &"a".repeat(ZONE_BYTES_MAX + 1)), Rejection::Malformed),
            ([&set(1, 1, "a")[..], &[0]].concat().into(), Rejection::Malformed),
            (SetLeaderZones(["".into()].into()).encode(), Rejection::Malformed),
            (lead(NODES_MAX + 1), Rejection::Malformed),
        ] {
            assert_eq!(story.apply(&command), CommandResult::Rejected(rejection), "{command:?}");
        }
        for command in [set(1, 1, "Eu-1_a.b"), set(1, 1, &"a".repeat(ZONE_BYTES_MAX)), lead(NODES_MAX)] {
            assert!(matches!(story.apply(&command), CommandResult::Done { .. }), "{command:?}");
        }
    }

    #[test]
    fn no_leader_zone_is_stored_before_the_bootstrap() {
        let mut story = Story { machine: CatalogMachine::new(), index: 1 };
        assert_eq!(story.apply(&lead(1)), CommandResult::Rejected(Rejection::NotFound));
    }

    /// One letter for each node's zone, from node 0 on, or `-` for none.
    fn laid_out(layout: &str) -> Zones {
        let known = (0..).map(NodeId).zip(layout.chars()).filter(|it| it.1 != '-');
        Zones { by_node: known.map(|(node, zone)| (node, zone.to_string().into())).collect(), ..Zones::default() }
    }

    #[test]
    fn a_node_without_a_zone_counts_as_being_in_the_fullest_one() {
        let (zones, replicas) = (laid_out("aab-c"), [0, 1, 2].map(NodeId));
        assert_eq!([3, 4].map(|node| zones.crowding(NodeId(node), &replicas)), [2, 0]);
        assert_eq!([3, 4].map(|node| zones.improves(&replicas, NodeId(0), NodeId(node))), [false, true]);
        assert_eq!(Zones::default().crowding(NodeId(3), &replicas), 0);
    }

    #[test]
    fn a_replica_may_move_between_leader_zones_but_not_out_of_them() {
        let zones = Zones { leaders: ["a".into(), "d".into()].into(), ..laid_out("abcde") };
        let replicas = [0, 1, 2].map(NodeId);
        assert_eq!([3, 4].map(|node| zones.worsens(&replicas, NodeId(0), NodeId(node))), [false, true]);
    }

    #[test]
    fn five_voters_become_three_only_if_three_survive_the_loss_of_a_zone() {
        for (layout, expected) in [("aaabc", 3), ("aabbc", 5), ("aaabb", 5)] {
            assert_eq!(laid_out(layout).voter_count(&[0, 1, 2, 3, 4].map(NodeId), 5), expected, "{layout}");
        }
    }

    #[test]
    fn a_zone_is_fatal_if_the_other_running_voters_are_no_majority() {
        // Upper case marks a node that is down.
        for (layout, expected) in [("abc", ""), ("aab", "a"), ("aabc", "a"), ("aabbc", ""), ("ab", "ab"), ("abC", "ab")]
        {
            let zones = laid_out(&layout.to_lowercase());
            let is_up = |node: NodeId| layout.as_bytes()[node.0 as usize].is_ascii_lowercase();
            let fatal = zones.fatal(&Vec::from_iter(zones.by_node.keys().copied()), is_up);
            assert_eq!(String::from_iter(fatal.into_iter().map(|zone| &**zone)), expected, "{layout}");
        }
    }
}
