//! Collects the state of a share group's queues from the nodes that have them.
//!
//! Any partition may have a queue, and a quorum read would wake them all. So each node reports what its replicas have
//! applied, and the most advanced replica counts. It has every acknowledged change, unless the leader that acknowledged
//! it has just become unreachable.

use super::WorkQueues;
use crate::hop::{Holdings, QueueProgress, ReplicaQueues};
use crate::service::consumers::check_name;
use crate::service::ServiceError;
use balsa_access::{Kind, Operation};
use balsa_common::backoff::Backoff;
use balsa_common::ids::{GroupId, NodeId, TopicId};
use balsa_state::catalog::{Catalog, CatalogPartition, TopicKind};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{timeout, Instant};

/// How long a node may take to respond, and how long a missing report is requested again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// By share group. Each list is sorted by topic and partition.
type Statuses = BTreeMap<Arc<str>, Vec<QueueStatus>>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueStatus {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: u32,
    pub progress: QueueProgress,
}

/// What is known of a share group's queues.
#[derive(Default)]
pub struct GroupQueues {
    pub queues: Vec<QueueStatus>,
    /// These have a partition whose nodes did not respond, so the group may have more queues.
    pub unreachable_topics: BTreeSet<Arc<str>>,
}

/// The most advanced report of each partition. `is_leader` says whether any report came from a leader.
#[derive(Default)]
pub(in crate::service) struct QueueReports {
    replicas: BTreeMap<GroupId, ReplicaQueues>,
    responded: BTreeSet<NodeId>,
}

impl QueueReports {
    pub fn add(&mut self, replicas: BTreeMap<GroupId, ReplicaQueues>) {
        for (raft_group, replica) in replicas {
            let newest = self.replicas.entry(raft_group).or_default();
            newest.is_leader |= replica.is_leader;
            if replica.applied >= newest.applied {
                (newest.applied, newest.by_group) = (replica.applied, replica.by_group);
            }
        }
    }

    pub fn statuses(&self, catalog: &Catalog) -> Statuses {
        let mut all = Statuses::new();
        for (raft_group, replica) in &self.replicas {
            let Some(known) = catalog.partition(*raft_group) else { continue };
            for (name, &progress) in &replica.by_group {
                let (topic, topic_id, partition) = (known.topic_name.clone(), known.topic, known.number);
                all.entry(name.clone()).or_default().push(QueueStatus { topic, topic_id, partition, progress });
            }
        }
        all.values_mut().for_each(|queues| queues.sort_by_key(|queue| (queue.topic.clone(), queue.partition)));
        all
    }

    /// A partition in the topics of `queues` that no replica has reported.
    fn unreported<'a>(&self, catalog: &'a Catalog, queues: &[QueueStatus]) -> Option<&'a Arc<CatalogPartition>> {
        let topics = BTreeSet::from_iter(queues.iter().map(|queue| queue.topic_id));
        catalog.partitions().find(|it| topics.contains(&it.topic) && !self.replicas.contains_key(&it.group))
    }

    /// Whether none of the nodes that have this partition responded.
    pub(super) fn is_unreachable(&self, partition: &CatalogPartition) -> bool {
        !self.replicas.contains_key(&partition.group) && !self.responded.iter().any(|node| partition.members.on(*node))
    }

    /// A partition of any topic that no leader has reported.
    fn leaderless<'a>(&self, catalog: &'a Catalog) -> Option<&'a Arc<CatalogPartition>> {
        let is_led = |raft_group: GroupId| self.replicas.get(&raft_group).is_some_and(|replica| replica.is_leader);
        catalog.partitions().find(|it| it.kind() == TopicKind::Records && !is_led(it.group))
    }
}

impl WorkQueues<'_> {
    /// A group's queues in the topics that the caller may describe, by topic and partition.
    ///
    /// # Errors
    /// If the caller may not describe the group, or only some partitions of one of its topics have a reachable replica.
    pub async fn queue_statuses(self, group: &str) -> Result<Vec<QueueStatus>, ServiceError> {
        Ok(self.group_queues(group).await?.queues)
    }

    /// The same, with the topics that could not be asked.
    ///
    /// # Errors
    /// As [`WorkQueues::queue_statuses`].
    pub(crate) async fn group_queues(self, group: &str) -> Result<GroupQueues, ServiceError> {
        self.service.access().permit(Operation::Describe, Kind::Group, group)?;
        check_name(group)?;
        self.await_queue_statuses(group, false).await
    }

    /// Whether a reachable replica has a queue of this group. It needs no majority, and does not authorize.
    pub(crate) async fn has_queues(self, group: &str) -> bool {
        let (mut reports, catalog) = (QueueReports::default(), self.router.catalog());
        self.collect_queue_reports(Some(group), &mut reports).await;
        reports.statuses(&catalog).contains_key(group)
    }

    /// All of a group's queues, whatever the caller may see. Fails unless the leader of every partition responds.
    pub(in crate::service) async fn all_queue_statuses(self, group: &str) -> Result<Vec<QueueStatus>, ServiceError> {
        Ok(self.service.of_node().queues().await_queue_statuses(group, true).await?.queues)
    }

    /// The queues of all groups, as far as the caller may describe them and a replica is reachable.
    /// Also returns the topics that could not be asked.
    pub(crate) async fn queue_statuses_by_group(self) -> (Statuses, BTreeSet<Arc<str>>) {
        let (mut reports, catalog) = (QueueReports::default(), self.router.catalog());
        self.collect_queue_reports(None, &mut reports).await;
        (self.visible_queues(&reports, &catalog), self.unreachable_topics(&reports, &catalog))
    }

    fn unreachable_topics(self, reports: &QueueReports, catalog: &Catalog) -> BTreeSet<Arc<str>> {
        let unreachable =
            catalog.partitions().filter(|it| it.kind() == TopicKind::Records && reports.is_unreachable(it));
        let mut topics = BTreeSet::from_iter(unreachable.map(|partition| partition.topic_name.clone()));
        topics.retain(|topic| self.service.access().may(Operation::Describe, Kind::Topic, topic));
        topics
    }

    /// This node's report on one share group, or on all.
    ///
    /// # Errors
    /// If the caller may not describe the cluster.
    pub async fn queue_holdings(self, group: Option<&str>) -> Result<Holdings, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        group.map_or(Ok(()), check_name)?;
        // An event loop answers a proposal before it publishes the view. This request waits for that iteration to end.
        let _ = self.router.driver().figures().await;
        Ok(Holdings { queues: self.local_queues(group), ..Holdings::default() })
    }

    /// For one group it lists every replica, and otherwise only those that have ever had a queue.
    pub(in crate::service) fn local_queues(self, group: Option<&str>) -> BTreeMap<GroupId, ReplicaQueues> {
        let report = |partition: &Arc<CatalogPartition>| {
            let local = self.router.driver().look(partition.group, |view| (view.applied, view.machine.partition()));
            let (applied, view) = local?;
            let view = view.filter(|view| group.is_some() || view.queues.is_some())?;
            let mut by_group = BTreeMap::new();
            for (name, queue) in view.all_queues() {
                if group.is_none_or(|group| *group == **name) && self.may_see_queue(name, &partition.topic_name) {
                    let progress = QueueProgress {
                        start: queue.start(),
                        counts: queue.counts(view.tail),
                        unaccepted: queue.tally().map(|tally| tally.unaccepted).unwrap_or_default(),
                        topic_partitions: queue.tally().map_or(0, |tally| tally.topic_partitions),
                        has_safe_defaults: queue.has_safe_defaults(),
                    };
                    by_group.insert(name.clone(), progress);
                }
            }
            let is_leader = self.router.leadership(partition.group).is_some();
            Some((partition.group, ReplicaQueues { applied, is_leader, by_group }))
        };
        let catalog = self.router.catalog();
        let reports = catalog.partitions().filter_map(report);
        reports.collect()
    }

    pub(in crate::service) fn may_see_queue(self, group: &str, topic: &str) -> bool {
        self.service.access().may(Operation::Describe, Kind::Group, group)
            && self.service.access().may(Operation::Describe, Kind::Topic, topic)
    }

    fn visible_queues(self, reports: &QueueReports, catalog: &Catalog) -> Statuses {
        let mut all = reports.statuses(catalog);
        all.retain(|group, queues| {
            queues.retain(|queue| self.may_see_queue(group, &queue.topic));
            !queues.is_empty()
        });
        all
    }

    /// Asks again while a report is missing, as it is during an election or just after a topic's creation.
    async fn await_queue_statuses(self, group: &str, needs_leaders: bool) -> Result<GroupQueues, ServiceError> {
        let (until, mut reports) = (Instant::now() + REPORT_TIMEOUT, QueueReports::default());
        let mut backoff = Backoff::BACKGROUND;
        loop {
            let catalog = self.service.newest_catalog().await?;
            self.collect_queue_reports(Some(group), &mut reports).await;
            let queues = self.visible_queues(&reports, &catalog).remove(group).unwrap_or_default();
            let missing =
                if needs_leaders { reports.leaderless(&catalog) } else { reports.unreported(&catalog, &queues) };
            let Some(missing) = missing else {
                return Ok(GroupQueues { queues, unreachable_topics: self.unreachable_topics(&reports, &catalog) });
            };
            if Instant::now() >= until {
                // The caller may have no permission to know the topic's name.
                let what = format!("a partition that may have a queue of group {group}");
                return Err(self.service.no_leader(what, missing.group).into());
            }
            backoff.wait().await;
        }
    }

    pub(super) async fn collect_queue_reports(self, group: Option<&str>, reports: &mut QueueReports) {
        let nodes = self.service.up();
        let requests = Vec::from_iter(nodes.iter().map(|node| self.queue_report_of(*node, group)));
        for (node, holdings) in nodes.iter().zip(join_all(requests).await) {
            let Some(holdings) = holdings else { continue };
            reports.add(holdings.queues);
            reports.responded.insert(*node);
        }
    }

    /// Asks in this node's own name, because the caller may have no permissions on the cluster.
    async fn queue_report_of(self, node: NodeId, group: Option<&str>) -> Option<Holdings> {
        let own = self.service.of_node();
        let report = async {
            match node == self.service.node() {
                true => own.queues().queue_holdings(group).await.ok(),
                false => own.hop(node).queues(group).await,
            }
        };
        timeout(REPORT_TIMEOUT, report).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::StubNode;
    use balsa_common::ids::{LogIndex, Offset};
    use balsa_common::level::Level;

    #[tokio::test]
    async fn the_most_advanced_replica_counts_even_if_its_queue_is_deleted() {
        let node = StubNode::among(3, Level::NEWEST).await;
        node.create_topic("t", 3);
        let (catalog, mut reports) = (node.catalog(), QueueReports::default());
        let mut start_after = |applied, is_leader, start: Option<u64>| {
            let queue = start.map(|start| QueueProgress { start: Offset(start), ..QueueProgress::default() });
            let by_group = queue.into_iter().map(|queue| (Arc::from("g"), queue)).collect();
            reports.add([(GroupId(1), ReplicaQueues { applied: LogIndex(applied), is_leader, by_group })].into());
            assert_eq!(reports.leaderless(&catalog).is_none(), is_leader);
            reports.statuses(&catalog).remove("g").map(|queues| queues[0].progress.start.0)
        };
        assert_eq!(start_after(7, false, Some(3)), Some(3));
        assert_eq!(start_after(6, true, Some(2)), Some(3), "a deposed leader is behind");
        assert_eq!(start_after(8, true, None), None);
    }
}
