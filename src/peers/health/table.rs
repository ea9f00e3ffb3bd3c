//! The cluster's health as one node knows it, and the ranking that decides where leaders go.

use super::{ArchiveReach, Cause, HealthReport, LinkReport, Slowness, SEGMENT_IO_MS_MAX};
use balsa_common::ids::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// Both nodes run, but data does not move both ways.
    Cut,
    /// It loses or delays packets or keeps breaking, or did until recently.
    Slow { is_over: bool },
}

/// How unfit a node is to lead. Fields are compared in order, and the default is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Rank {
    /// Its disk hangs or is full.
    cannot_write: bool,
    /// Requests through the other end of such a link would fail, which is worse than a slow leader.
    cut_links: u8,
    /// The clients of a listener cannot reach it.
    lacks_listener: bool,
    lacks_archive: bool,
    is_slow: bool,
    is_demoted: bool,
    slow_links: u8,
    /// They were slow, and may be again.
    recovering_links: u8,
}

#[derive(Clone, Debug, Default)]
pub struct HealthTable {
    /// The fresh reports, including this node's.
    pub reports: BTreeMap<NodeId, HealthReport>,
    /// Demoted automatically: those that are slow now, and those that were, as long as that leaves a majority.
    pub slow: BTreeMap<NodeId, Slowness>,
    /// Demoted by an operator.
    pub demoted: BTreeSet<NodeId>,
    /// Without a named listener that most nodes have.
    pub lacking_listeners: BTreeSet<NodeId>,
    /// See [`HealthTable::closed_client_ports`].
    pub closed_to_clients: BTreeSet<NodeId>,
    /// The nodes in the zones that an operator wants to lead.
    pub in_leader_zones: BTreeSet<NodeId>,
    /// The lower node id comes first.
    pub bad_links: BTreeMap<(NodeId, NodeId), LinkFault>,
}

impl HealthTable {
    /// Whether a node reports that it has stopped leading because a sync hangs.
    #[must_use]
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.reports.get(&node).is_some_and(|report| report.is_retired)
    }

    /// Whether a read or a write of a node's segments hangs.
    #[must_use]
    pub fn has_hung_segments(&self, node: NodeId) -> bool {
        self.reports.get(&node).is_some_and(|report| report.segment_io_ms >= SEGMENT_IO_MS_MAX)
    }

    /// The nodes with an advertised address that no node can connect to. A listener counts only if it works for some
    /// node, because nodes often cannot use their clients' addresses at all.
    pub(super) fn closed_client_ports(&self) -> BTreeSet<NodeId> {
        let mut listeners: BTreeMap<&str, [BTreeSet<u32>; 2]> = BTreeMap::new();
        for ports in self.reports.values().flat_map(|report| &report.client_ports) {
            let [open, closed] = listeners.entry(&ports.listener).or_default();
            open.extend(&ports.open);
            closed.extend(&ports.closed);
        }
        let usable = listeners.values().filter(|[open, _]| !open.is_empty());
        usable.flat_map(|[open, closed]| closed.difference(open)).map(|node| NodeId(*node)).collect()
    }

    /// Whether its leaders are leaving for that reason, so that its readers should follow them.
    #[must_use]
    pub fn sheds_readers(&self, node: NodeId) -> bool {
        self.has_hung_segments(node) && self.slow.contains_key(&node)
    }

    #[must_use]
    pub fn rank(&self, node: NodeId) -> Rank {
        let faults = || self.bad_links.iter().filter(|(ends, _)| ends.0 == node || ends.1 == node).map(|it| *it.1);
        Rank {
            cannot_write: self.reports.get(&node).is_some_and(|report| report.is_retired || report.is_full),
            cut_links: faults().filter(|fault| *fault == LinkFault::Cut).count() as u8,
            lacks_listener: self.lacking_listeners.contains(&node) || self.closed_to_clients.contains(&node),
            lacks_archive: false,
            is_demoted: self.demoted.contains(&node),
            is_slow: self.slow.contains_key(&node),
            slow_links: faults().filter(|fault| *fault == LinkFault::Slow { is_over: false }).count() as u8,
            recovering_links: faults().filter(|fault| *fault == LinkFault::Slow { is_over: true }).count() as u8,
        }
    }

    /// The rank for a partition that may need the archive. An outage that all nodes share moves no leader.
    #[must_use]
    pub fn rank_for(&self, node: NodeId, is_archived: bool) -> Rank {
        let lacks_archive = is_archived
            && self.reports.get(&node).is_some_and(|it| it.archive() == ArchiveReach::Failing)
            && self.reports.values().any(|it| it.archive() == ArchiveReach::Reached);
        Rank { lacks_archive, ..self.rank(node) }
    }

    /// The nodes that report, or that some node reaches.
    #[must_use]
    pub fn running(&self) -> BTreeSet<NodeId> {
        let reached = self.reports.values().flat_map(|report| &report.links).filter(|link| link.is_up);
        reached.map(|link| NodeId(link.node_id)).chain(self.reports.keys().copied()).collect()
    }

    /// Whether `from` reports that it reaches `to`.
    #[must_use]
    pub fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.link(from, to).is_some_and(|link| link.is_up)
    }

    /// Whether either node reports that it does not reach the other.
    #[must_use]
    pub fn is_down(&self, one: NodeId, other: NodeId) -> bool {
        self.both_ways(one, other).any(|link| !link.is_up)
    }

    /// Whether that has lasted, although both nodes run.
    #[must_use]
    pub fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        self.bad_links.get(&(one.min(other), one.max(other))) == Some(&LinkFault::Cut)
    }

    /// Whether a Raft group's leader reports that the replica on `follower` is out of sync.
    #[must_use]
    pub fn lags(&self, group: GroupId, leader: NodeId, follower: NodeId) -> bool {
        self.link(leader, follower).is_some_and(|it| it.is_lag_unknown || it.lagging.binary_search(&group.0).is_ok())
    }

    /// The same, but not merely because the follower is down or has just returned.
    #[must_use]
    pub fn is_known_to_lag(&self, group: GroupId, leader: NodeId, follower: NodeId) -> bool {
        self.link(leader, follower).is_some_and(|it| it.lagging.binary_search(&group.0).is_ok())
    }

    /// Each cause of a demotion, and whether it applies to a node.
    #[must_use]
    pub fn demotions(&self, node: NodeId) -> [(&'static str, bool); 4] {
        let has = |cause| self.slow.get(&node).is_some_and(|slowness| slowness.cause() == cause);
        let by_operator = self.demoted.contains(&node);
        [
            ("operator", by_operator),
            ("disk", has(Cause::Disk)),
            ("cpu", has(Cause::Cpu)),
            ("network", has(Cause::Network)),
        ]
    }

    /// The symptom of a slow node, in words.
    #[must_use]
    pub fn describe(slowness: &Slowness) -> String {
        let symptom = match slowness.cause() {
            Cause::Disk => "its disk takes",
            Cause::Cpu => "it lacks CPU time, which delays its responses by",
            Cause::Network => "its network delays its responses by",
        };
        format!("{symptom} {} ms, against {} ms on other nodes", slowness.ms, slowness.usual_ms)
    }

    pub(super) fn link(&self, from: NodeId, to: NodeId) -> Option<&LinkReport> {
        self.reports.get(&from)?.links.iter().find(|link| link.node_id == to.0)
    }

    pub(super) fn both_ways(&self, one: NodeId, other: NodeId) -> impl Iterator<Item = &LinkReport> {
        self.link(one, other).into_iter().chain(self.link(other, one))
    }
}
