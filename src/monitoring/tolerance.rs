//! Counts how many more nodes may fail before some Raft group has no majority, and finds out what limits that.
//!
//! It assumes the worst choice of nodes. Unlike the checks of zones, it counts nodes that are down, and topics with one replica.

use balsa_common::ids::{NodeId, ReplicaId};
use balsa_common::limits::CATALOG_VOTERS_MAX;
use balsa_common::telemetry::listed_up_to;
use balsa_peers::health::HealthTable;
use balsa_state::catalog::balance::open_nodes;
use balsa_state::catalog::{Catalog, Members, ReplicaPlan, TopicKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Partitions that are checked before appends get a turn.
const PARTITIONS_PER_TURN: usize = 512;
/// The most topics in a limit's list, and in its text.
const LISTED_MAX: usize = 10;
const NAMED_MAX: usize = 3;

/// Why a Raft group tolerates no more failures than it does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Limit {
    NodesDown,
    NodeCount,
    Replication,
    Zones,
    Moving,
    Maximum,
}

/// The weakest Raft groups.
pub struct Tolerance {
    pub node_failures: u32,
    /// Each with its topics. The cluster metadata has no entry among those.
    limits: BTreeMap<Limit, BTreeSet<Arc<str>>>,
}

/// The catalog, with the nodes that count.
struct Nodes<'a> {
    catalog: &'a Catalog,
    up: &'a BTreeSet<NodeId>,
    /// Those that may be given replicas.
    open: Vec<NodeId>,
}

impl Nodes<'_> {
    fn is_running(&self, voter: ReplicaId, plan: &ReplicaPlan) -> bool {
        self.up.contains(&voter.node()) && !plan.is_lost(voter)
    }

    /// The running voters beyond a majority. A joint configuration needs a majority of both its halves.
    fn spare_voters(&self, members: &Members, plan: &ReplicaPlan) -> u32 {
        let halves = [&members.voters, &members.outgoing].into_iter().filter(|voters| !voters.is_empty());
        let spare = halves.map(|voters| {
            voters.iter().filter(|voter| self.is_running(**voter, plan)).count().saturating_sub(voters.len() / 2 + 1)
        });
        spare.min().unwrap_or(0) as u32
    }

    fn limit(&self, kind: TopicKind, members: &Members, plan: &ReplicaPlan) -> Limit {
        if members.voters.iter().chain(&members.outgoing).any(|voter| !self.is_running(*voter, plan)) {
            return Limit::NodesDown;
        }
        // The voters that it takes to tolerate one more failure.
        let needed = 2 * (self.spare_voters(members, plan) as usize + 1) + 1;
        let replication = TopicKind::internal_replication(self.open.iter().copied()) as usize;
        match kind {
            _ if self.open.len() < needed => Limit::NodeCount,
            TopicKind::Records if plan.wanted.as_ref().is_some_and(|it| it.voters.len() >= needed) => Limit::Moving,
            TopicKind::Records => Limit::Replication,
            _ if needed > CATALOG_VOTERS_MAX => Limit::Maximum,
            _ if self.catalog.zones().voter_count(&self.open, replication) < needed => Limit::Zones,
            _ => Limit::Moving,
        }
    }
}

impl Tolerance {
    /// If only the nodes in `up` are running. A node whose disk hangs counts as down, and so does one end of each cut link.
    pub async fn of(catalog: &Catalog, health: &HealthTable, up: &BTreeSet<NodeId>) -> Tolerance {
        let up = &mut up.clone();
        up.retain(|node| !health.is_retired(*node) && !health.has_hung_segments(*node));
        for &(one, other) in health.bad_links.keys().filter(|(one, other)| health.is_cut(*one, *other)) {
            if up.contains(&one) && up.contains(&other) {
                up.remove(&std::cmp::max_by_key(one, other, |node| health.rank(*node)));
            }
        }
        let (nodes, own) = (Nodes { catalog, up, open: open_nodes(catalog).collect() }, catalog.catalog_group());
        let mut node_failures = nodes.spare_voters(&own.members, &own.plan);
        // The cluster metadata has as many voters as the keys.
        let limit = nodes.limit(TopicKind::Keys, &own.members, &own.plan);
        let mut limits = BTreeMap::from([(limit, BTreeSet::new())]);
        for (count, partition) in (1_usize..).zip(catalog.partitions()) {
            let spare = nodes.spare_voters(&partition.members, &partition.plan);
            if spare < node_failures {
                (node_failures, limits) = (spare, BTreeMap::new());
            }
            if spare == node_failures {
                let limit = nodes.limit(partition.kind(), &partition.members, &partition.plan);
                limits.entry(limit).or_default().insert(partition.topic_name.clone());
            }
            if count.is_multiple_of(PARTITIONS_PER_TURN) {
                tokio::task::yield_now().await;
            }
        }
        Tolerance { node_failures, limits }
    }

    /// The kind, the text and the topics of each limit.
    pub fn described_limits(self) -> Vec<(&'static str, String, Vec<String>)> {
        let limits = self.limits.into_iter().map(|(limit, topics)| {
            let names = listed_up_to(NAMED_MAX, topics.iter());
            let (kind, text) = match limit {
                Limit::NodesDown => ("nodes_down", "replicas that are down or lost".to_owned()),
                Limit::NodeCount => ("node_count", "the number of nodes".to_owned()),
                Limit::Replication => ("replication", format!("the replication factor of {names}")),
                Limit::Zones => ("zones", "zones of uneven size".to_owned()),
                Limit::Moving => ("moving", "replicas that are still being added".to_owned()),
                Limit::Maximum => ("maximum", "the five voters of the cluster metadata".to_owned()),
            };
            let topics = topics.iter().take(LISTED_MAX).map(ToString::to_string).collect();
            (kind, text, topics)
        });
        limits.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::level::Level;
    use balsa_server::stub::{replica, StubNode};

    #[tokio::test]
    async fn learners_and_lost_replicas_do_not_count_and_outgoing_voters_need_their_own_majority() {
        let (catalog, up) = (StubNode::among(5, Level::NEWEST).await.catalog(), (1..=5).map(NodeId).collect());
        let (nodes, plan) = (Nodes { catalog: &catalog, up: &up, open: Vec::new() }, ReplicaPlan::default());
        let replicas = |nodes: std::ops::RangeInclusive<u32>| Vec::from_iter(nodes.map(|node| replica(node, 1)));
        let five = Members { voters: replicas(1..=5), ..Members::default() };
        let learning = Members { voters: replicas(1..=3), learners: replicas(4..=5), ..Members::default() };
        let joint = Members { outgoing: replicas(1..=3), ..five.clone() };
        assert_eq!([&five, &learning, &joint].map(|members| nodes.spare_voters(members, &plan)), [2, 1, 1]);
        assert_eq!(nodes.spare_voters(&five, &ReplicaPlan { lost: replicas(5..=5), ..plan }), 1);
    }
}
