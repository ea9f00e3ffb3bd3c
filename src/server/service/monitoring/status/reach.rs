//! What a node may conclude when it cannot reach others.
//!
//! It cannot tell their failure from its own isolation. So it calls a node down only if it has a majority itself, and
//! none of the nodes that responded reaches that node.

use crate::service::monitoring::Monitoring;
use balsa_client::{NodeState, NodeStatus};
use balsa_common::ids::NodeId;
use balsa_monitoring::health::is_bridged;
use balsa_monitoring::problem::{Problem, ProblemKind};
use balsa_state::catalog::Catalog;
use std::collections::BTreeSet;

/// The nodes that this one cannot reach.
pub(super) struct Unreached {
    /// Without those to which only its own link is cut.
    pub nodes: Vec<NodeId>,
    /// Says that this node has no majority.
    pub minority: Option<Problem>,
    /// Whether the nodes may be serving all the same.
    pub may_be_running: bool,
}

impl Monitoring<'_> {
    pub(super) fn unreached(
        self,
        catalog: &Catalog,
        statuses: &[NodeStatus],
        reached_by_others: &BTreeSet<NodeId>,
    ) -> Unreached {
        let (health, here) = (self.service.health(), self.service.node());
        let down = statuses.iter().filter(|node| node.state == NodeState::Down).map(|node| node.id);
        let minority = self.minority(catalog, down.clone().collect());
        let nodes =
            Vec::from_iter(down.filter(|node| !(health.is_cut(here, *node) && is_bridged(&health, here, *node))));
        let is_running = |node: &NodeId| reached_by_others.contains(node) || health.is_cut(here, *node);
        let are_running = !nodes.is_empty() && nodes.iter().all(is_running);
        Unreached { may_be_running: minority.is_some() || are_running, minority, nodes }
    }

    /// The majority is that of the cluster metadata's voters. The age counts from the outage that ended it.
    fn minority(self, catalog: &Catalog, down: Vec<NodeId>) -> Option<Problem> {
        let (voters, now) = (&catalog.catalog_group().members.voters, self.service.clock().now());
        let missing = voters.iter().map(|voter| voter.node()).filter(|node| down.contains(node));
        let mut starts = Vec::from_iter(missing.map(|node| self.outage_of(node).map_or(now, |it| it.since)));
        starts.sort();
        let since = starts.get(voters.len().checked_sub(1)? / 2)?;
        let age_ms = Some(now.0.saturating_sub(since.0));
        Some(Problem { nodes: down, age_ms, ..Problem::of_node(ProblemKind::NodeInMinority, self.service.node()) })
    }
}
