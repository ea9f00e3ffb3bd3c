//! Finds the beginnings and ends of gray faults in the health table.

use super::EventKind;
use crate::health::SLOW_SYNC_MS;
use balsa_common::ids::NodeId;
use balsa_peers::health::{Cause, HealthTable, LinkFault};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    SlowDisk(NodeId),
    /// It lacks CPU time, or its network is slow.
    SlowNode(NodeId),
    CutLink(NodeId, NodeId),
    SlowLink(NodeId, NodeId),
}

impl Fault {
    pub(super) fn beginning(self) -> String {
        match self {
            Fault::SlowDisk(node) => format!("the disk of node {node} became slow"),
            Fault::SlowNode(node) => format!("node {node} became slow"),
            Fault::CutLink(one, other) => format!("the link between nodes {one} and {other} was cut"),
            Fault::SlowLink(one, other) => format!("the link between nodes {one} and {other} became slow"),
        }
    }

    pub(super) fn end(self) -> String {
        match self {
            Fault::SlowDisk(node) => format!("the disk of node {node} is no longer slow"),
            Fault::SlowNode(node) => format!("node {node} is no longer slow"),
            Fault::CutLink(one, other) => format!("the link between nodes {one} and {other} works again"),
            Fault::SlowLink(one, other) => format!("the link between nodes {one} and {other} is no longer slow"),
        }
    }

    /// A fault also leaves the table when its node stops reporting.
    fn can_be_observed(self, health: &HealthTable) -> bool {
        match self {
            Fault::SlowDisk(node) | Fault::SlowNode(node) => health.reports.contains_key(&node),
            Fault::CutLink(one, other) | Fault::SlowLink(one, other) => {
                health.reaches(one, other) && health.reaches(other, one)
            }
        }
    }
}

/// Brings `known` up to date, and returns the changes.
pub(super) fn update(known: &mut BTreeSet<Fault>, health: &HealthTable) -> Vec<EventKind> {
    let present = present(health);
    let ended = Vec::from_iter(known.difference(&present).copied().filter(|fault| fault.can_be_observed(health)));
    known.retain(|fault| !ended.contains(fault));
    let began = present.into_iter().filter(|fault| known.insert(*fault));
    ended.into_iter().map(EventKind::FaultEnded).chain(began.map(EventKind::FaultBegan)).collect()
}

fn present(health: &HealthTable) -> BTreeSet<Fault> {
    let mut faults = BTreeSet::new();
    for (&node, report) in &health.reports {
        let cause = health.slow.get(&node).filter(|slowness| !slowness.is_over).map(|slowness| slowness.cause());
        let hangs = report.is_retired || health.has_hung_segments(node);
        if hangs || report.sync_ms >= SLOW_SYNC_MS || cause == Some(Cause::Disk) {
            faults.insert(Fault::SlowDisk(node));
        } else if cause.is_some() {
            faults.insert(Fault::SlowNode(node));
        }
    }
    faults.extend(health.bad_links.iter().filter_map(|(&(one, other), fault)| match fault {
        LinkFault::Cut => Some(Fault::CutLink(one, other)),
        LinkFault::Slow { is_over } => (!is_over).then_some(Fault::SlowLink(one, other)),
    }));
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_peers::health::{HealthReport, LinkReport};

    /// Nodes 1 and 2, which reach each other. The disk of node 1 takes `sync_ms`.
    fn table(sync_ms: u32) -> HealthTable {
        let report = |node_id, peer, sync_ms| {
            let links = vec![LinkReport { node_id: peer, is_up: true, ..LinkReport::default() }];
            (NodeId(node_id), HealthReport { node_id, sync_ms, links, ..HealthReport::default() })
        };
        HealthTable { reports: [report(1, 2, sync_ms), report(2, 1, 1)].into(), ..HealthTable::default() }
    }

    #[test]
    fn a_fault_begins_once_and_ends_only_when_its_nodes_report_that() {
        let (mut known, mut faulty) = (BTreeSet::new(), table(SLOW_SYNC_MS));
        faulty.bad_links.insert((NodeId(1), NodeId(2)), LinkFault::Cut);
        let faults = [Fault::SlowDisk(NodeId(1)), Fault::CutLink(NodeId(1), NodeId(2))];
        assert_eq!(update(&mut known, &faulty), faults.map(EventKind::FaultBegan));
        assert_eq!(update(&mut known, &faulty), []);
        assert_eq!(update(&mut known, &HealthTable::default()), [], "nothing is known of nodes that do not report");
        assert_eq!(update(&mut known, &table(1)), faults.map(EventKind::FaultEnded));
    }
}
