//! Cluster-wide metrics, collected by any node: topic sizes, append volumes and consumer lag.
//!
//! Each reachable node reports what its replicas have applied. No quorum read is involved, so idle partitions stay
//! quiescent and values may be slightly stale. A node that does not respond within [`NODE_TIMEOUT`] is left out.
//! Everything is computed on demand.

use super::Monitoring;
use crate::hop::{GroupOffsets, Holdings};
use crate::service::consumers::{assigned, INLINE_WALK_BYTES_MAX};
use crate::service::queues::QueueReports;
use crate::service::{Cause, ServiceError};
use balsa_access::{Kind, Operation};
use balsa_common::background;
use balsa_common::ids::{GroupId, NodeId, Offset, ReplicaId};
use balsa_group::host::ReplicaMetrics;
use balsa_monitoring::figures::{ClusterFigures, ConsumerLag, TopicFigures};
use balsa_state::catalog::{Catalog, Topic, TopicKind};
use balsa_state::consumers::{ConsumerGroup, AT_LOG_START, NO_OFFSET};
use balsa_state::partition::{QueueCounts, Unaccepted};
use balsa_state::stepped::SteppedSnapshot;
use futures::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long a node may take to say what it holds.
pub(in crate::service) const NODE_TIMEOUT: Duration = Duration::from_millis(500);
/// Half of Prometheus' default scrape timeout, so that the other metrics still arrive.
const LAGS_TIMEOUT: Duration = Duration::from_secs(5);

/// The replicas of each partition that answered.
#[derive(Default)]
struct Replicas {
    metrics: BTreeMap<GroupId, Vec<ReplicaMetrics>>,
    gaps: BTreeMap<(GroupId, ReplicaId), u64>,
    archived_bytes: BTreeMap<GroupId, u64>,
    queues: QueueReports,
}

impl Replicas {
    fn add(&mut self, replicas: Vec<ReplicaMetrics>) {
        replicas.into_iter().for_each(|replica| self.metrics.entry(replica.group).or_default().push(replica));
    }

    /// The one that has come furthest.
    fn newest(&self, group: GroupId) -> Option<&ReplicaMetrics> {
        self.metrics.get(&group)?.iter().max_by_key(|replica| (replica.tail, replica.start))
    }

    /// The replicas that did not answer may have gone on without the others.
    fn lacks_majority(&self, group: GroupId, catalog: &Catalog) -> bool {
        let Some(voters) = catalog.partition(group).map(|partition| &partition.members.voters) else { return true };
        let has_answered = |node| self.metrics.get(&group).into_iter().flatten().any(|it| it.id.node() == node);
        voters.iter().filter(|voter| has_answered(voter.node())).count() <= voters.len() / 2
    }

    fn records_of(&self, replica: &ReplicaMetrics) -> u64 {
        let gaps = self.gaps.get(&(replica.group, replica.id)).copied().unwrap_or_default();
        replica.tail.0.saturating_sub(replica.start.0).saturating_sub(gaps)
    }

    fn of_topic(&self, topic: &Topic) -> TopicFigures {
        let newest = || topic.groups.iter().filter_map(|group| self.newest(*group));
        let all = || topic.groups.iter().filter_map(|group| self.metrics.get(group)).flatten();
        TopicFigures {
            name: topic.name.clone(),
            records: newest().map(|replica| self.records_of(replica)).sum(),
            bytes: newest().map(|replica| replica.bytes).sum(),
            archived_bytes: topic.groups.iter().filter_map(|group| self.archived_bytes.get(group)).sum(),
            disk_bytes: all().map(|replica| replica.bytes).sum(),
            silent_partitions: (topic.groups.len() - newest().count()) as u32,
            led: all().map(|replica| ((replica.group, replica.id), replica.led)).collect(),
        }
    }

    /// What was trimmed is not counted: nobody can read it any more.
    fn lags_of(&self, group: &GroupOffsets, catalog: &Catalog) -> Vec<ConsumerLag> {
        let mut lags = BTreeMap::new();
        for (raft_group, offset) in &group.offsets {
            let Some(topic) = catalog.partition(*raft_group).map(|partition| &partition.topic_name) else { continue };
            let lag = lags.entry(topic).or_insert_with(|| {
                let (members, group, topic) = (group.members, group.name.clone(), topic.clone());
                ConsumerLag {
                    group,
                    topic,
                    members,
                    records: 0,
                    trimmed: 0,
                    silent_partitions: 0,
                    queue: None,
                    unaccepted: Unaccepted::default(),
                }
            });
            lag.silent_partitions += u32::from(self.lacks_majority(*raft_group, catalog));
            if let Some(replica) = self.newest(*raft_group) {
                let offset = offset.unwrap_or(replica.start);
                lag.records += replica.tail.0.saturating_sub(offset.max(replica.start).0);
                lag.trimmed += replica.start.0.saturating_sub(offset.0);
            }
        }
        lags.into_values().collect()
    }

    /// The lags of all share groups.
    fn queue_lags(&self, catalog: &Catalog, members_of: impl Fn(&str) -> Option<u32>) -> Vec<ConsumerLag> {
        let mut lags = Vec::new();
        for (group, queues) in self.queues.statuses(catalog) {
            for queues in queues.chunk_by(|one, next| one.topic_id == next.topic_id) {
                let Some(topic) = catalog.topic_by_id(queues[0].topic_id) else { continue };
                let sum = |count: fn(QueueCounts) -> u64| {
                    queues.iter().map(|queue| count(queue.progress.counts)).sum::<u64>()
                };
                let (waiting, locked, failed) = (sum(|it| it.waiting), sum(|it| it.locked), sum(|it| it.failed));
                let mut unaccepted = Unaccepted::default();
                queues.iter().for_each(|queue| unaccepted += queue.progress.unaccepted);
                lags.push(ConsumerLag {
                    group: group.clone(),
                    topic: topic.name.clone(),
                    members: members_of(&group).unwrap_or(0),
                    records: waiting + locked + failed,
                    trimmed: 0,
                    silent_partitions: topic.groups.iter().filter(|it| self.lacks_majority(**it, catalog)).count()
                        as u32,
                    queue: Some(QueueCounts { waiting, locked, failed }),
                    unaccepted,
                });
            }
        }
        lags
    }
}

impl Monitoring<'_> {
    /// Topics and consumer groups that the caller may describe.
    pub async fn cluster_figures(self) -> ClusterFigures {
        self.gather(true).await
    }

    /// The topics alone.
    pub async fn topic_figures(self) -> Vec<TopicFigures> {
        self.gather(false).await.topics
    }

    /// What this node holds. The others ask for it.
    ///
    /// # Errors
    /// If the caller may not describe the cluster, or the node is shutting down.
    pub async fn holdings(self, with_consumers: bool) -> Result<Holdings, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        // Read before the tails, a position is never ahead of the replica that it was read from.
        let consumers = if with_consumers { self.group_offsets().await } else { Vec::new() };
        let replicas = self.router.driver().figures().await.ok_or(Cause::ShuttingDown)?;
        let gaps = replicas
            .iter()
            .filter_map(|it| Some(((it.group, it.id), self.service.topics().gaps_in(it.group)?)))
            .collect();
        let archived = |it: &ReplicaMetrics| Some((it.group, self.service.archives().archived_bytes(it.group)?));
        let archived_bytes = replicas.iter().filter_map(archived).collect();
        Ok(Holdings { replicas, gaps, archived_bytes, consumers, queues: self.service.queues().local_queues(None) })
    }

    /// The lags of all groups in this node's replica, largest first, regardless of the caller's permissions. Millions
    /// of offsets take longer than [`NODE_TIMEOUT`]. `None` after [`LAGS_TIMEOUT`], because a part would understate them.
    pub(super) async fn all_lags(self) -> Option<Vec<ConsumerLag>> {
        let (consumers, own, up) =
            (self.service.consumer_groups().applied_consumers()?, self.service.of_node(), self.service.up());
        let (is_small, mut replicas) = (consumers.bytes() <= INLINE_WALK_BYTES_MAX, Replicas::default());
        let asked = up.iter().map(|node| self.holdings_of(*node, false));
        for holdings in join_all(asked).await.into_iter().flatten() {
            replicas.add(holdings.replicas);
            replicas.queues.add(holdings.queues);
        }
        let walk = async move {
            let (catalog, mut lags) = (own.router().catalog(), Vec::<ConsumerLag>::new());
            let groups: Vec<_> = consumers.groups().map(|(name, group)| (name.clone(), group.clone())).collect();
            for (name, group) in groups {
                let (members, offsets) = (group.member_count() as u32, own.monitoring().offsets_of(&group, &catalog));
                lags.extend(replicas.lags_of(&GroupOffsets { name, members, offsets }, &catalog));
                tokio::task::yield_now().await;
            }
            lags.extend(replicas.queue_lags(&catalog, |name| Some(consumers.group(name)?.member_count() as u32)));
            lags.sort_by_key(|lag| Reverse(lag.records));
            lags
        };
        if is_small {
            return Some(walk.await);
        }
        // The inner timeout ends the work, and the outer one the wait for a busy background thread.
        let bounded = async move { timeout(LAGS_TIMEOUT, walk).await.ok() };
        timeout(LAGS_TIMEOUT, background::result_of(bounded)).await.ok()??
    }

    async fn gather(self, with_consumers: bool) -> ClusterFigures {
        let (catalog, up) = (self.router.catalog(), self.service.up());
        let keeper = self.keeper_of_offsets().filter(|_| with_consumers);
        let asked = up.iter().map(|node| self.holdings_of(*node, Some(*node) == keeper));
        let (mut replicas, mut consumers) = (Replicas::default(), Vec::new());
        let mut has_offsets = !self.has_coordinator();
        for (node, holdings) in up.iter().zip(join_all(asked).await) {
            let Some(holdings) = holdings else { continue };
            has_offsets |= Some(*node) == keeper;
            replicas.add(holdings.replicas);
            replicas.gaps.extend(holdings.gaps);
            replicas.archived_bytes.extend(holdings.archived_bytes);
            replicas.queues.add(holdings.queues);
            consumers.extend(holdings.consumers);
            tokio::task::yield_now().await;
        }
        let sees = |topic: &str| self.service.access().may(Operation::Describe, Kind::Topic, topic);
        let topics = catalog.topics().filter(|topic| sees(&topic.name)).map(|topic| replicas.of_topic(topic)).collect();
        let mut lags = Vec::new();
        for group in
            consumers.iter().filter(|group| self.service.access().may(Operation::Describe, Kind::Group, &group.name))
        {
            lags.extend(replicas.lags_of(group, &catalog).into_iter().filter(|lag| sees(&lag.topic)));
            tokio::task::yield_now().await;
        }
        if with_consumers {
            let members = BTreeMap::from_iter(consumers.into_iter().map(|group| (group.name, group.members)));
            let queues = replicas.queue_lags(&catalog, |name| members.get(name).copied());
            lags.extend(queues.into_iter().filter(|lag| self.service.queues().may_see_queue(&lag.group, &lag.topic)));
        }
        // Any partition may have a share group's queue.
        let starting = self.starting_partitions();
        let is_reported = |group: &GroupId| starting.contains(group) || !replicas.lacks_majority(*group, &catalog);
        let mut groups = catalog.topics().filter(|topic| sees(&topic.name)).flat_map(|topic| topic.groups.iter());
        ClusterFigures { topics, lags, has_all_groups: has_offsets && groups.all(is_reported) }
    }

    /// Asks in this node's own name. What the caller may not see is left out afterwards.
    async fn holdings_of(self, node: NodeId, with_consumers: bool) -> Option<Holdings> {
        let own = self.service.of_node();
        let told = async {
            match node == self.service.node() {
                true => own.monitoring().holdings(with_consumers).await.ok(),
                false => own.hop(node).holdings(with_consumers).await,
            }
        };
        timeout(NODE_TIMEOUT, told).await.ok()?
    }

    /// The node to ask for committed offsets: this one if it has them.
    fn keeper_of_offsets(self) -> Option<NodeId> {
        let partition = self.service.internal_partition(TopicKind::Consumers)?;
        match partition.members.voters.iter().any(|voter| voter.node() == self.service.node()) {
            true => Some(self.service.node()),
            false => self.router.reachable_host(&partition),
        }
    }

    async fn group_offsets(self) -> Vec<GroupOffsets> {
        let Some(consumers) = self.service.consumer_groups().applied_consumers() else { return Vec::new() };
        let (catalog, mut groups) = (self.router.catalog(), Vec::new());
        let names: Vec<Arc<str>> = consumers.groups().map(|(name, _)| name.clone()).collect();
        for name in names.into_iter().filter(|name| self.service.access().may(Operation::Describe, Kind::Group, name)) {
            let Some(group) = consumers.group(&name) else { continue };
            let (members, offsets) = (group.member_count() as u32, self.offsets_of(group, &catalog));
            groups.push(GroupOffsets { name, members, offsets });
            tokio::task::yield_now().await;
        }
        groups
    }

    /// In the partitions that its members were given, and in those that it has committed in.
    fn offsets_of(self, group: &ConsumerGroup, catalog: &Catalog) -> BTreeMap<GroupId, Option<Offset>> {
        let given = group.generation.members.iter().flat_map(|member| assigned(&member.assignment));
        let given = given.map(|(topic, partition)| (catalog.topic(&topic), partition, None));
        let owned = group.subscribers.iter().flat_map(|(_, member)| member.assigned());
        let given = given.chain(owned.map(|(topic, partition)| (catalog.topic_by_id(topic), partition, None)));
        let committed = group.offsets().filter_map(|((topic, partition), at)| {
            let offset = Some(at.offset).filter(|offset| *offset != NO_OFFSET);
            (offset.is_some() || at.epoch == AT_LOG_START).then(|| (catalog.topic_by_id(*topic), *partition, offset))
        });
        let seen = given.chain(committed).filter_map(|(topic, partition, offset)| {
            let topic =
                topic.filter(|topic| self.service.access().may(Operation::Describe, Kind::Topic, &topic.name))?;
            Some((*topic.groups.get(partition as usize)?, offset))
        });
        seen.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stub::{replica, StubNode};
    use balsa_common::level::Level;
    use balsa_group::host::Volume;
    use balsa_state::catalog::CatalogCommand;

    /// Topic `t` has the Raft groups 1 to 3, and `u` has 4.
    async fn catalog() -> Arc<Catalog> {
        let node = StubNode::among(3, Level::NEWEST).await;
        node.create_topic("t", 3);
        node.change(CatalogCommand::AlterTopic { name: "t".into(), partitions: Some(3), batch_bytes_max: None });
        node.create_topic("u", 3);
        node.catalog()
    }

    /// Each with its Raft group, node, start, tail, bytes, and the records that it led.
    fn replicas(rows: &[[u64; 6]]) -> Replicas {
        let mut replicas = Replicas::default();
        for [group, node, start, tail, bytes, records] in rows.iter().copied() {
            let (group, id, led) = (GroupId(group), replica(node as u32, 1), Volume { records, bytes: 10 * records });
            replicas.add(vec![ReplicaMetrics { group, id, start: Offset(start), tail: Offset(tail), bytes, led }]);
        }
        replicas
    }

    #[tokio::test]
    async fn a_topic_is_as_large_as_its_furthest_replicas_and_grows_by_what_nodes_led_that_answered_twice() {
        let catalog = catalog().await;
        let topic = catalog.topic("t").unwrap();
        let before = replicas(&[[1, 1, 0, 5, 50, 5], [1, 2, 0, 5, 50, 0], [2, 3, 0, 1, 10, 1]]).of_topic(topic);
        let rows =
            [[1, 1, 0, 8, 80, 6], [1, 2, 2, 9, 70, 3], [1, 3, 0, 9, 90, 0], [2, 1, 0, 4, 40, 100], [4, 1, 0, 7, 7, 7]];
        let now = replicas(&rows).of_topic(topic);
        assert_eq!((now.records, now.bytes, now.disk_bytes, now.silent_partitions), (7 + 4, 70 + 40, 280, 1));
        assert_eq!(now.appended_since(&before), Volume { records: 1 + 3, bytes: 40 });
    }

    #[tokio::test]
    async fn a_lag_leaves_out_what_is_trimmed_silent_or_deleted() {
        let offsets = [(1, 6), (2, 1), (3, 0), (4, 9), (99, 0)];
        let offsets = offsets.map(|(group, offset)| (GroupId(group), Some(Offset(offset))));
        let group = GroupOffsets { name: "g".into(), members: 2, offsets: offsets.into() };
        let replicas = replicas(&[[1, 1, 0, 10, 0, 0], [1, 2, 0, 7, 0, 0], [2, 1, 5, 25, 0, 0], [4, 1, 0, 8, 0, 0]]);
        let lag = |topic: &str, records, trimmed, silent_partitions| ConsumerLag {
            unaccepted: Default::default(),
            group: "g".into(),
            topic: topic.into(),
            members: 2,
            records,
            trimmed,
            silent_partitions,
            queue: None,
        };
        assert_eq!(replicas.lags_of(&group, &*catalog().await), [lag("t", 4 + 20, 4, 2), lag("u", 0, 0, 1)]);
        let new = GroupOffsets { offsets: [(GroupId(2), None)].into(), ..group };
        assert_eq!(replicas.lags_of(&new, &*catalog().await), [lag("t", 20, 0, 1)], "it has missed nothing");
    }
}
