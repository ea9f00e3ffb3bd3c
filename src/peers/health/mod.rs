//! Nodes measure their own health, exchange reports, and derive which nodes are slow and which links are bad.
//!
//! - `meter`: the measurements of one link.
//! - `monitor`: the task that writes this node's report twice a second.
//! - `assessment`: compares the reports over time. Pure.
//! - `table`: the result, with the ranks of the nodes.
//! - `leader`: names a Raft group's best leader.
//!
//! The table is advice. It moves leaders, steers clients and feeds the status, but never decides a commit, a vote or a
//! deletion. An old or missing report means unknown.

mod assessment;
mod leader;
mod meter;
mod monitor;
mod table;
mod unacknowledged;

pub use crate::wire::{slowness::Cause, ArchiveReach, ClientPorts, HealthReport, LinkReport, Slowness};
pub use leader::LeaderWanted;
pub(crate) use meter::LinkMeter;
pub use table::{HealthTable, LinkFault, Rank};

use crate::Peers;
use balsa_common::ids::{GroupId, NodeId};
use balsa_common::limits::NODES_MAX;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use unacknowledged::UnacknowledgedAppends;

/// The mean time between two reports of a node.
const PERIOD: Duration = Duration::from_millis(500);
/// An older report is dropped.
const AGE_MAX: Duration = Duration::from_secs(3);

/// An operation on segments hangs once it has run for this long.
const SEGMENT_IO_MS_MAX: u32 = 3_000;

/// What one event loop adds to this node's report.
#[derive(Default)]
pub struct LoopReport {
    pub write_ms: u32,
    pub is_retired: bool,
    pub lagging: Vec<(NodeId, GroupId)>,
}

struct Received {
    report: HealthReport,
    at: Instant,
    /// Only a report from its own node is passed on, so none can circle for ever.
    is_direct: bool,
}

impl Received {
    fn age(&self) -> Duration {
        self.at.elapsed() + Duration::from_millis(self.report.age_ms.into())
    }
}

/// Where the links, the event loops and the monitor meet.
#[derive(Default)]
pub(crate) struct Exchange {
    traffic_bytes: AtomicU64,
    archive: Mutex<ArchiveReach>,
    client_ports: Mutex<Vec<ClientPorts>>,
    unacknowledged: Mutex<UnacknowledgedAppends>,
    received: Mutex<BTreeMap<NodeId, Received>>,
    loops: Mutex<BTreeMap<usize, LoopReport>>,
    table: Mutex<Arc<HealthTable>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Exchange {
    pub fn table(&self) -> Arc<HealthTable> {
        lock(&self.table).clone()
    }

    pub fn count_traffic(&self, bytes: usize) {
        self.traffic_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn receive(&self, from: NodeId, reports: Vec<HealthReport>) {
        for report in reports.into_iter().take(NODES_MAX).filter(|report| report.links.len() <= NODES_MAX) {
            let (node, mut received) = (NodeId(report.node_id), lock(&self.received));
            let new = Received { report, at: Instant::now(), is_direct: node == from };
            let is_newer = |old: &Received| new.age() + PERIOD * u32::from(old.is_direct) < old.age();
            if new.is_direct || received.get(&node).is_none_or(is_newer) {
                received.insert(node, new);
            }
        }
    }
}

impl Peers {
    /// The cluster's health, as of this node's last report.
    #[must_use]
    pub fn health(&self) -> Arc<HealthTable> {
        self.shared.health.table()
    }

    /// Notes that a producer with `acks=0` has appended to a partition that this node leads.
    pub fn record_unacknowledged(&self, group: GroupId) {
        lock(&self.shared.health.unacknowledged).record(group, Instant::now());
    }

    /// The partitions that such producers have recently appended to, on any node.
    #[must_use]
    pub fn unacknowledged(&self) -> BTreeSet<GroupId> {
        let own = lock(&self.shared.health.unacknowledged).recent(Instant::now());
        let table = self.health();
        table.reports.values().flat_map(|report| &report.unacknowledged).copied().map(GroupId).chain(own).collect()
    }

    pub fn set_loop_report(&self, event_loop: usize, report: LoopReport) {
        lock(&self.shared.health.loops).insert(event_loop, report);
    }

    pub fn set_archive_reach(&self, reach: ArchiveReach) {
        *lock(&self.shared.health.archive) = reach;
    }

    pub fn set_client_ports(&self, ports: Vec<ClientPorts>) {
        *lock(&self.shared.health.client_ports) = ports;
    }

    /// Names the nodes in the zones that should lead.
    pub fn set_leader_zones(&self, nodes: BTreeSet<NodeId>) {
        let mut table = lock(&self.shared.health.table);
        if table.in_leader_zones != nodes {
            Arc::make_mut(&mut table).in_leader_zones = nodes;
        }
    }

    /// Names the nodes that an operator has demoted, and those that lack a listener.
    pub fn set_unfit(&self, demoted: &BTreeSet<NodeId>, lacking_listeners: BTreeSet<NodeId>) {
        let mut table = lock(&self.shared.health.table);
        if (&table.demoted, &table.lacking_listeners) != (demoted, &lacking_listeners) {
            let table = Arc::make_mut(&mut table);
            (table.demoted, table.lacking_listeners) = (demoted.clone(), lacking_listeners);
        }
    }
}

#[cfg(test)]
mod tests;
