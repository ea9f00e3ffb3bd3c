//! Records the recent events for the web page, and lists them.
//!
//! Each node finds them by comparing its catalog, its connections and the nodes' health with the previous poll. It sends no
//! requests for that, and visits the partitions only if the catalog has changed. An event has the time at which this node
//! noticed it. Events are kept in memory, and filtered by the caller's permissions when they are read.

use super::Monitoring;
use balsa_access::{Kind, Operation};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, NodeId};
use balsa_monitoring::events::{describe, EventKind, Fault, Outage, RecentEvent, RecentEvents, Subject};
use futures::future::BoxFuture;
use parking_lot::MutexGuard;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long a starting node waits for a current catalog.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

impl<'a> Monitoring<'a> {
    /// The background task that records events.
    #[must_use]
    pub fn record_events(self) -> BoxFuture<'static, ()> {
        let service = self.service.clone();
        Box::pin(async move {
            let monitoring = service.monitoring();
            // Otherwise the changes that this node replays after a restart would look new.
            let caught_up = async {
                let mut backoff = Backoff::REQUEST;
                while monitoring.router.fresh_catalog().await.is_err() {
                    backoff.wait().await;
                }
            };
            let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
            loop {
                monitoring.poll_events();
                sleep(POLL_EVERY).await;
            }
        })
    }

    /// The events that the caller may see, newest first.
    #[must_use]
    pub fn recent_events(self) -> Vec<RecentEvent> {
        if self.events().is_recording() {
            self.poll_events();
        }
        let events = self.events().all();
        let sees_all = self.service.access().may_describe_cluster();
        let sees = |topic: &str| {
            sees_all || (!topic.starts_with(':') && self.service.access().may(Operation::Describe, Kind::Topic, topic))
        };
        let visible = events.into_iter().filter_map(|(time, kind, subjects)| {
            let by_topic = subjects.chunk_by(|one, next| one.0 == next.0);
            let seen: Vec<&Subject> = by_topic.filter(|same| sees(&same[0].0)).flatten().collect();
            let is_visible = match kind {
                EventKind::MoveStarted { .. } | EventKind::MoveFinished | EventKind::CatalogLeader(_) => sees_all,
                EventKind::FaultBegan(Fault::SlowNode(_)) | EventKind::FaultEnded(Fault::SlowNode(_)) => sees_all,
                _ => subjects.is_empty() || !seen.is_empty(),
            };
            is_visible.then(|| RecentEvent { time, text: describe(&kind, &seen), kind })
        });
        visible.collect()
    }

    /// The new partitions that may still be electing their first leader, and have all their nodes for it.
    #[must_use]
    pub fn starting_partitions(self) -> BTreeSet<GroupId> {
        if self.events().is_recording() {
            self.poll_events();
        }
        let (catalog, up) = (self.router.catalog(), self.service.up());
        let has_all_nodes = |group: &GroupId| {
            catalog.partition(*group).is_some_and(|it| it.members.nodes().iter().all(|node| up.contains(node)))
        };
        self.events().new_partitions().filter(has_all_nodes).collect()
    }

    /// `None` if the node was reachable at the last poll.
    #[must_use]
    pub fn outage_of(self, node: NodeId) -> Option<Outage> {
        self.events().outage_of(node)
    }

    pub(super) fn poll_events(self) {
        // Locked first, so that concurrent polls cannot record an older state after a newer one.
        let mut events = self.events();
        let (catalog, leader) = (self.router.catalog(), self.router.leader_node(GroupId::CATALOG));
        let now = self.service.clock().now();
        events.update_faults(&self.service.health(), now);
        self.service.metrics().leader_changes.add(events.update(&catalog, &self.service.up(), leader, now) as u64);
    }

    fn events(self) -> MutexGuard<'a, RecentEvents> {
        self.state.recent_events.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Service;
    use crate::stub::replica;
    use crate::stub::serving::ServingNode;
    use balsa_common::ids::Term;
    use balsa_state::catalog::CatalogCommand;

    fn texts(service: &Service) -> Vec<String> {
        service.monitoring().recent_events().into_iter().rev().map(|event| event.text).collect()
    }

    #[tokio::test]
    async fn a_user_sees_neither_names_nor_counts_of_other_topics() {
        let stub = ServingNode::among(3).await;
        stub.allow_ann(&[(Operation::Describe, Kind::Topic, "t")]);
        let ann = stub.user("ann").await;
        stub.service.monitoring().poll_events();
        let groups = [stub.leaderless_topic("t", 1, 3), stub.leaderless_topic("u", 3, 3)].concat();
        for (node, term) in [(2, 1), (2, 2), (3, 3)] {
            for group in groups.iter().copied() {
                stub.change(CatalogCommand::ReportLeader { group, node: NodeId(node), term: Term(term) });
            }
            stub.service.monitoring().poll_events();
        }
        stub.place(groups[0], &[2]);
        stub.change(CatalogCommand::DeleteTopic { name: "u".into() });
        stub.driver().group(GroupId::CATALOG).elect(Some(replica(2, 1)));
        let all = [
            "created topic t, topic u",
            "leader of 4 partitions changed from node 2 to node 3",
            "node 2 is the new metadata leader",
            "deleted topic u",
            "moving t/0 to node 2",
        ];
        assert_eq!(texts(&stub.service), all);
        assert_eq!(texts(&ann), ["created topic t", "leader of t/0 changed from node 2 to node 3"]);
        assert_eq!(stub.metrics.leader_changes.get(), 4 + 1, "first elections and re-elections do not count");
    }

    #[tokio::test]
    async fn an_outage_keeps_its_start_time_which_is_exact_only_if_this_node_saw_it() {
        let stub = ServingNode::among(3).await;
        stub.reach(&[2]);
        stub.service.monitoring().poll_events();
        stub.router.peers().set_link(NodeId(2), None);
        stub.service.monitoring().poll_events();
        let outages = || [1, 2, 3].map(|node| stub.service.monitoring().outage_of(NodeId(node)));
        let before = outages();
        assert_eq!(before.map(|outage| outage.map(|it| it.is_exact)), [None, Some(true), Some(false)]);
        stub.clock.set_skew_ms(60_000);
        stub.reach(&[3]);
        assert_eq!(texts(&stub.service), ["node 2 became unreachable", "node 3 is reachable again"]);
        assert_eq!(outages(), [None, before[1], None]);
    }
}
