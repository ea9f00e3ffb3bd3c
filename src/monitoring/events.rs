//! Recent cluster events for the web page: node failures, slow disks, bad links, leader changes, partition moves, created
//! and deleted topics.

mod faults;

pub use faults::Fault;

use balsa_common::ids::{GroupId, NodeId, TimestampMs};
use balsa_peers::health::HealthTable;
use balsa_state::catalog::Catalog;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The oldest events are dropped beyond this many events, or this many topics and partitions in all of them.
const EVENTS_MAX: usize = 100;
const SUBJECTS_MAX: usize = 40_000;
/// Leaders return to a restarted node one by one, and a fault may come and go. Those events must not displace an outage.
const FREQUENT_EVENTS_MAX: usize = 50;
/// For this long, a new partition without a leader is no problem.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// An event that affects more topics or partitions shows only their number.
const NAMED_MAX: usize = 3;

/// Events of the same poll are listed in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventKind {
    NodeJoined(NodeId),
    NodeRemoved(NodeId),
    NodeDown(NodeId),
    NodeUp(NodeId),
    FaultBegan(Fault),
    FaultEnded(Fault),
    NodeVersion(NodeId, String),
    CatalogLeader(NodeId),
    TopicDeleted,
    TopicCreated,
    MoveStarted { to: Vec<NodeId> },
    Leader { from: NodeId, to: NodeId },
    MoveFinished,
}

/// An event, reduced to what one caller may see.
pub struct RecentEvent {
    pub time: TimestampMs,
    pub kind: EventKind,
    pub text: String,
}

/// Since when this node has been unable to reach another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    pub since: TimestampMs,
    /// False if the other node was already down when this one started.
    pub is_exact: bool,
}

/// A topic, or one of its partitions.
pub type Subject = (Arc<str>, Option<u32>);
type Changes = BTreeMap<EventKind, Vec<Subject>>;

#[derive(Default)]
pub struct RecentEvents {
    /// As of the previous poll; `None` until recording starts.
    catalog: Option<Arc<Catalog>>,
    catalog_leader: Option<NodeId>,
    outages: BTreeMap<NodeId, Outage>,
    faults: BTreeSet<Fault>,
    /// The partitions that were just created, each with the time at which this node noticed it.
    new_partitions: BTreeMap<GroupId, Instant>,
    /// Newest first.
    events: VecDeque<(TimestampMs, EventKind, Arc<[Subject]>)>,
}

impl RecentEvents {
    /// Records the changes since the previous poll. Returns the number of leader changes.
    pub fn update(
        &mut self,
        catalog: &Arc<Catalog>,
        up: &BTreeSet<NodeId>,
        leader: Option<NodeId>,
        now: TimestampMs,
    ) -> usize {
        let (before, was_down) = (self.catalog.replace(catalog.clone()), std::mem::take(&mut self.outages));
        let outage = Outage { since: now, is_exact: before.is_some() };
        let down = catalog.nodes().filter(|node| !up.contains(&node.id));
        self.outages = down.map(|node| (node.id, *was_down.get(&node.id).unwrap_or(&outage))).collect();
        let new_leader = leader.filter(|new| self.catalog_leader.replace(*new).is_some_and(|old| old != *new));
        let Some(before) = before.filter(|before| before.cluster().is_some()) else {
            let never_led = catalog.partitions().filter(|partition| partition.leader.is_none());
            self.new_partitions.extend(never_led.map(|partition| (partition.group, Instant::now())));
            return 0;
        };

        let mut changes = Changes::new();
        self.new_partitions.retain(|_, since| since.elapsed() < FIRST_ELECTION_TIMEOUT);
        if before.revision() != catalog.revision() {
            changes = compare(&before, catalog);
            let added = catalog.groups_changed_since(&before).into_iter().filter(|it| before.partition(*it).is_none());
            self.new_partitions.extend(added.map(|group| (group, Instant::now())));
        }
        let known = catalog.nodes().map(|node| node.id).filter(|node| before.node(*node).is_some());
        let connections = known.filter_map(|node| match (was_down.contains_key(&node), up.contains(&node)) {
            (true, true) => Some(EventKind::NodeUp(node)),
            (false, false) => Some(EventKind::NodeDown(node)),
            _ => None,
        });
        changes.extend(connections.chain(new_leader.map(EventKind::CatalogLeader)).map(|kind| (kind, Vec::new())));
        let mut leader_changes = usize::from(new_leader.is_some());
        for (kind, subjects) in changes {
            if matches!(kind, EventKind::Leader { .. }) {
                leader_changes += subjects.len();
            }
            self.push(now, kind, subjects);
        }
        leader_changes
    }

    /// Records the faults that have begun or ended since the previous poll.
    pub fn update_faults(&mut self, health: &HealthTable, now: TimestampMs) {
        for kind in faults::update(&mut self.faults, health) {
            self.push(now, kind, Vec::new());
        }
    }

    pub fn is_recording(&self) -> bool {
        self.catalog.is_some()
    }

    /// Newest first.
    pub fn all(&self) -> Vec<(TimestampMs, EventKind, Arc<[Subject]>)> {
        self.events.iter().cloned().collect()
    }

    /// Those that may still be electing their first leader.
    pub fn new_partitions(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.new_partitions.keys().copied()
    }

    pub fn outage_of(&self, node: NodeId) -> Option<Outage> {
        self.outages.get(&node).copied()
    }

    fn push(&mut self, time: TimestampMs, kind: EventKind, subjects: Vec<Subject>) {
        self.events.push_front((time, kind, subjects.into()));
        let frequent = self.events.iter().enumerate().filter(|(_, (_, kind, _))| {
            matches!(kind, EventKind::Leader { .. } | EventKind::FaultBegan(_) | EventKind::FaultEnded(_))
        });
        let excess = frequent.map(|(position, _)| position).nth(FREQUENT_EVENTS_MAX);
        if let Some(position) = excess {
            self.events.remove(position);
        }
        self.events.truncate(EVENTS_MAX);
        while self.events.iter().map(|(.., subjects)| subjects.len()).sum::<usize>() > SUBJECTS_MAX {
            self.events.pop_back();
        }
    }
}

fn compare(before: &Catalog, now: &Catalog) -> Changes {
    let mut changes = Changes::new();
    let mut add = |kind, subject: Option<Subject>| changes.entry(kind).or_default().extend(subject);
    for node in before.nodes().filter(|node| now.node(node.id).is_none()) {
        add(EventKind::NodeRemoved(node.id), None);
    }
    for node in now.nodes() {
        let version = node.program().version;
        match before.node(node.id) {
            None => add(EventKind::NodeJoined(node.id), None),
            Some(old) if old.program().version != version => add(EventKind::NodeVersion(node.id, version.into()), None),
            Some(_) => {}
        }
    }
    let groups = now.groups_changed_since(before);
    for (with, without, kind) in [(before, now, EventKind::TopicDeleted), (now, before, EventKind::TopicCreated)] {
        let topics = groups.iter().filter_map(|group| with.topic(&with.partition(*group)?.topic_name));
        let only_there = topics.filter(|topic| without.topic_by_id(topic.id).is_none());
        for name in BTreeSet::from_iter(only_there.map(|topic| &topic.name)) {
            add(kind.clone(), Some((name.clone(), None)));
        }
    }
    for (old, new) in groups.iter().filter_map(|group| before.partition(*group).zip(now.partition(*group))) {
        let subject = || Some((new.topic_name.clone(), Some(new.number)));
        if let Some((from, to)) = old.leader.zip(new.leader).filter(|(from, to)| from.node != to.node) {
            add(EventKind::Leader { from: from.node, to: to.node }, subject());
        }
        // A quick move starts and finishes between two polls.
        let has_moved = old.members.nodes() != new.members.nodes();
        match (old.plan.wanted.is_some(), new.plan.wanted.is_some()) {
            (false, true) => add(EventKind::MoveStarted { to: new.nodes() }, subject()),
            (was_moving, false) if was_moving || has_moved => add(EventKind::MoveFinished, subject()),
            _ => {}
        }
    }
    changes
}

pub fn describe(kind: &EventKind, subjects: &[&Subject]) -> String {
    let name = |(topic, partition): &&Subject| partition.map_or(format!("topic {topic}"), |it| format!("{topic}/{it}"));
    let names = match subjects {
        few if few.len() <= NAMED_MAX => Vec::from_iter(few.iter().map(name)).join(", "),
        [(_, None), ..] => format!("{} topics", subjects.len()),
        _ => format!("{} partitions", subjects.len()),
    };
    match kind {
        EventKind::NodeJoined(node) => format!("node {node} joined"),
        EventKind::NodeRemoved(node) => format!("node {node} was removed"),
        EventKind::NodeDown(node) => format!("node {node} became unreachable"),
        EventKind::NodeUp(node) => format!("node {node} is reachable again"),
        EventKind::FaultBegan(fault) => fault.beginning(),
        EventKind::FaultEnded(fault) => fault.end(),
        EventKind::NodeVersion(node, version) => format!("node {node} now runs version {version}"),
        EventKind::CatalogLeader(node) => format!("node {node} is the new metadata leader"),
        EventKind::TopicDeleted => format!("deleted {names}"),
        EventKind::TopicCreated => format!("created {names}"),
        EventKind::MoveStarted { to } => {
            let nodes = if to.len() == 1 { "node" } else { "nodes" };
            format!("moving {names} to {nodes} {}", Vec::from_iter(to.iter().map(NodeId::to_string)).join(", "))
        }
        EventKind::Leader { from, to } => format!("leader of {names} changed from node {from} to node {to}"),
        EventKind::MoveFinished => format!("finished moving {names}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_changes_do_not_displace_an_outage() {
        let mut recent = RecentEvents::default();
        recent.push(TimestampMs(0), EventKind::NodeDown(NodeId(1)), Vec::new());
        for time in 1..=200 {
            recent.push(TimestampMs(time), EventKind::Leader { from: NodeId(2), to: NodeId(1) }, Vec::new());
        }
        assert!(recent.events.iter().map(|(time, ..)| time.0).eq((151..=200).rev().chain([0])));
    }

    #[test]
    fn the_oldest_events_are_dropped_at_either_limit() {
        for (subjects, kept) in [(1, 100), (1_000, 40)] {
            let mut recent = RecentEvents::default();
            for time in 0..=kept {
                recent.push(TimestampMs(time), EventKind::TopicCreated, vec![("t".into(), None); subjects]);
            }
            assert!(recent.events.iter().map(|(time, ..)| time.0).eq((1..=kept).rev()));
        }
    }
}
