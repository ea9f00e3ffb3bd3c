//! Applies what is known of links and disks to the replicas, and measures what this node reports in turn.

use super::{Common, Host, Hosted};
use crate::contacts::Link;
use crate::machine::StateMachine;
use balsa_common::ids::{NodeId, ReplicaId};
use balsa_peers::health::{HealthTable, LoopReport};
use std::sync::Arc;

/// A node whose sync hangs leaves leadership to one whose writes are this many times faster.
const BETTER_FACTOR: u64 = 3;

#[derive(Default)]
pub(super) struct Conditions {
    pub health: Arc<HealthTable>,
    pub congested: Vec<NodeId>,
    /// The longest that a recent local write took.
    write_ticks: u64,
    /// Some node's writes take long enough to affect timers.
    has_slow_writes: bool,
}

impl Common {
    pub(super) fn link_to(&self, node: NodeId) -> Link {
        match self.connected.contains(&node) {
            true if self.conditions.congested.contains(&node) => Link::Congested,
            true => Link::Open,
            false => Link::Down,
        }
    }

    pub(super) fn measure_writes(&mut self) {
        let election_ticks = self.options.replica.election_ticks as u64;
        let own = self.commits.write_ticks(self.tick, 4 * election_ticks);
        let longest = self.connected.iter().filter_map(|node| self.write_ticks_of(*node)).fold(own, u64::max);
        (self.conditions.write_ticks, self.conditions.has_slow_writes) = (own, 2 * longest >= election_ticks);
    }

    fn write_ticks_of(&self, node: NodeId) -> Option<u64> {
        Some(u64::from(self.conditions.health.reports.get(&node)?.write_ms) / self.options.replica.tick_ms)
    }

    /// Whether fresh reports show that no connected node would lead better than this one, whose sync hangs.
    pub(super) fn is_nobody_better(&self) -> bool {
        let is_as_slow = |ticks: u64| ticks * BETTER_FACTOR >= self.conditions.write_ticks;
        !self.connected.is_empty()
            && self.connected.iter().all(|node| self.write_ticks_of(*node).is_some_and(is_as_slow))
    }
}

impl<S: StateMachine> Hosted<S> {
    pub(super) fn adapt(&mut self, node: &Common) {
        self.replica.set_links(|peer| node.link_to(peer));
        // A node whose sync hangs does not campaign, and its slow writes would only prolong the transfer.
        if self.replica.next_leader().is_some_and(|next| node.conditions.health.is_retired(next)) {
            self.replica.abort_transfer();
        }
        let ticks = if node.conditions.has_slow_writes { self.majority_write_ticks(node) } else { 0 };
        self.replica.set_write_ticks(ticks);
    }

    /// Of a majority that includes the next leader. A node without a report is assumed to be as slow as this one.
    fn majority_write_ticks(&self, node: &Common) -> u64 {
        let (voters, own) = (self.replica.voters(), node.conditions.write_ticks);
        let others = voters.iter().map(|voter| voter.node()).filter(|peer| node.connected.contains(peer));
        let mut ticks = Vec::from_iter(others.map(|peer| node.write_ticks_of(peer).unwrap_or(own)).chain([own]));
        ticks.sort_unstable();
        let of_next_leader = self.replica.next_leader().and_then(|next| node.write_ticks_of(next));
        ticks.get(voters.len() / 2).copied().max(of_next_leader).unwrap_or(0)
    }

    /// Whether a commit has to wait for a congested link. One slow follower does not slow the producers.
    pub(super) fn is_congested(&self, node: &Common) -> bool {
        let voters = &self.replica.conf_state().voters;
        let links = || voters.iter().filter(|id| **id != self.id.0).map(|id| node.link_to(ReplicaId(*id).node()));
        !node.conditions.congested.is_empty()
            && links().any(|link| link == Link::Congested)
            && links().filter(|link| *link == Link::Open).count() < voters.len() / 2
    }
}

impl<S: StateMachine> Host<S> {
    pub fn set_health(&mut self, health: Arc<HealthTable>) {
        self.node.conditions.health = health;
    }

    /// Names the nodes for which too much is queued.
    pub fn set_congested(&mut self, nodes: Vec<NodeId>) {
        self.node.conditions.congested = nodes;
    }

    /// The last call was `ticks` ago.
    pub(crate) fn health_report(&mut self, ticks: u64) -> LoopReport {
        let mut lagging = Vec::new();
        for group in &self.node.awake {
            if let Some(hosted) = self.groups.get_mut(group).filter(|hosted| hosted.replica.is_leader()) {
                let nodes = hosted.replica.out_of_sync(ticks, self.node.cap.is_coordination(*group));
                lagging.extend(nodes.into_iter().map(|node| (node, *group)));
            }
        }
        let write_ms = (self.node.conditions.write_ticks * self.node.options.replica.tick_ms) as u32;
        LoopReport { write_ms, is_retired: self.node.retired, lagging }
    }
}
