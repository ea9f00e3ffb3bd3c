//! Metrics labelled by topic and consumer group. To bound cardinality, only the largest get a label and the rest are
//! summed.
//!
//! A node reports its own replicas, so the sum over all nodes covers the cluster. Only the group coordinator reports
//! lag.

use super::figures::ANSWER_TIMEOUT;
use super::Monitoring;
use crate::service::ConsumerLag;
use balsa_access::{Kind, Operation};
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::limits::METRICS_NAMED_MAX;
use balsa_group::host::{ReplicaMetrics, Volume};
use balsa_state::catalog::TopicKind;
use balsa_state::partition::QueueCounts;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::timeout;

#[derive(Default)]
pub struct NamedFigures {
    /// Empty if the node's loops did not say. Otherwise the last one has no name, and is the sum of the others.
    pub topics: Vec<TopicHere>,
    /// Empty unless this node coordinates consumers.
    pub lags: Vec<ConsumerLag>,
    /// The sum of the lags that are not named; `None` unless this node coordinates consumers.
    pub other_lags: Option<u64>,
    /// The part of `other_lags` that is in share groups.
    pub other_queues: QueueCounts,
    /// The queues that have dropped the most records. A sum of the others would rise and fall as they change places.
    pub unaccepted: Vec<ConsumerLag>,
}

/// A topic on this node.
#[derive(Clone, Default)]
pub struct TopicHere {
    pub name: Option<Arc<str>>,
    /// Of the segments of its replicas here.
    pub disk_bytes: u64,
    /// To partitions while they were led here. It only rises.
    pub appended: Volume,
}

/// Keeps the counters rising. A plain sum over replicas would fall when one moves away, and jump when a topic goes from
/// the named ones to the others. Prometheus would take either for a burst of appends.
#[derive(Default)]
pub(super) struct Ledger {
    /// What each replica had appended at the last look.
    seen: BTreeMap<(GroupId, ReplicaId), Volume>,
    named: BTreeMap<Arc<str>, Volume>,
    others: Volume,
    all: Volume,
}

impl Ledger {
    /// Adds what was appended since the last look. Returns the largest topics, and then the others as one.
    fn look(&mut self, replicas: impl Iterator<Item = (Arc<str>, ReplicaMetrics)>) -> Vec<TopicHere> {
        let (seen, mut named) = (std::mem::take(&mut self.seen), std::mem::take(&mut self.named));
        let mut topics: BTreeMap<Arc<str>, (u64, Volume)> = BTreeMap::new();
        for (topic, ReplicaMetrics { group, id, bytes, led, .. }) in replicas {
            let (disk_bytes, added) = topics.entry(topic).or_default();
            *disk_bytes += bytes;
            *added += led.since(seen.get(&(group, id)).copied().unwrap_or_default());
            self.seen.insert((group, id), led);
        }
        let mut topics = Vec::from_iter(topics);
        topics.sort_by_key(|(_, (disk_bytes, _))| Reverse(*disk_bytes));
        let (mut told, mut other_bytes) = (Vec::new(), 0);
        for (name, (disk_bytes, added)) in topics {
            self.all += added;
            if told.len() < METRICS_NAMED_MAX {
                let mut appended = named.remove(&name).unwrap_or_default();
                appended += added;
                self.named.insert(name.clone(), appended);
                told.push(TopicHere { name: Some(name), disk_bytes, appended });
            } else {
                self.others += added;
                other_bytes += disk_bytes;
            }
        }
        told.push(TopicHere { name: None, disk_bytes: other_bytes, appended: self.others });
        told
    }
}

impl Monitoring<'_> {
    /// Names are for a caller that may describe the cluster. Everybody else gets the sums.
    pub async fn named_figures(self) -> NamedFigures {
        let sees_names = self.service.access().may_describe_cluster();
        let (topics, lags) = futures::join!(self.topics_here(sees_names), self.coordinated_lags());
        let Some(all) = lags else { return NamedFigures { topics, ..NamedFigures::default() } };
        let (mut lags, mut other_lags, mut other_queues) = (Vec::new(), 0, QueueCounts::default());
        let sees =
            |lag: &ConsumerLag| sees_names && self.service.access().may(Operation::Describe, Kind::Group, &lag.group);
        // A counter that left out a partition would fall, and later seem to rise.
        let complete = all.iter().filter(|lag| lag.queue.is_some() && lag.silent_partitions == 0 && sees(lag));
        let mut unaccepted = Vec::from_iter(complete.cloned());
        unaccepted.sort_by_key(|lag| Reverse((lag.unaccepted.dropped(), lag.unaccepted.counts())));
        unaccepted.truncate(METRICS_NAMED_MAX);
        // Nothing is known of a lag of zero that leaves out a partition.
        for lag in all.into_iter().filter(|lag| lag.records > 0 || lag.silent_partitions == 0) {
            match lags.len() < METRICS_NAMED_MAX && sees(&lag) {
                true => lags.push(lag),
                false => {
                    let queue = lag.queue.unwrap_or_default();
                    other_lags += lag.records;
                    other_queues.waiting += queue.waiting;
                    other_queues.locked += queue.locked;
                    other_queues.failed += queue.failed;
                }
            }
        }
        NamedFigures { topics, lags, other_lags: Some(other_lags), other_queues, unaccepted }
    }

    async fn topics_here(self, sees_names: bool) -> Vec<TopicHere> {
        let mut ledger = self.state.ledger.lock().await;
        let Ok(Some(replicas)) = timeout(ANSWER_TIMEOUT, self.router.driver().figures()).await else {
            return Vec::new();
        };
        let catalog = self.router.catalog();
        let of_topic = |replica: ReplicaMetrics| Some((catalog.partition(replica.group)?.topic_name.clone(), replica));
        let topics = ledger.look(replicas.into_iter().filter_map(of_topic));
        if sees_names {
            return topics;
        }
        vec![TopicHere {
            name: None,
            disk_bytes: topics.iter().map(|topic| topic.disk_bytes).sum(),
            appended: ledger.all,
        }]
    }

    /// All lags, regardless of the caller's permissions; `None` unless this node is the group coordinator.
    async fn coordinated_lags(self) -> Option<Vec<ConsumerLag>> {
        self.router.leadership(self.router.catalog().internal_group(TopicKind::Consumers)?)?;
        let mut lags = self.all_lags().await?;
        lags.retain(|lag| !self.service.queues().is_requeue_progress(&lag.group));
        Some(lags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::consumers::PartitionOffset;
    use crate::stub::callers::grant;
    use crate::stub::replica;
    use crate::stub::serving::ServingNode;
    use balsa_common::ids::Offset;
    use balsa_group::driver::DriverRequest;

    #[test]
    fn a_topics_counter_neither_falls_when_a_replica_goes_nor_counts_twice() {
        let mut ledger = Ledger::default();
        // Each replica with its Raft group, its generation and the records that it led.
        let mut look = |replicas: &[(u64, u32, u64)]| {
            let replicas = replicas.iter().map(|&(group, generation, records)| {
                let (group, id, led) = (GroupId(group), replica(1, generation), Volume { records, bytes: 0 });
                ("t".into(), ReplicaMetrics { group, id, start: Offset::ZERO, tail: Offset::ZERO, bytes: 100, led })
            });
            let topic = ledger.look(replicas).remove(0);
            (topic.disk_bytes, topic.appended.records, ledger.all.records)
        };
        assert_eq!(look(&[(1, 1, 5), (2, 1, 7)]), (200, 12, 12));
        assert_eq!(look(&[(1, 1, 6), (2, 1, 7)]), (200, 13, 13));
        assert_eq!(look(&[(1, 1, 6)]), (100, 13, 13));
        assert_eq!(look(&[(1, 2, 10)]), (100, 23, 23));
    }

    /// It has led so many records, which take ten bytes each.
    fn figures(group: u64, records: u64) -> ReplicaMetrics {
        let (group, id, led) = (GroupId(group), replica(1, 1), Volume { records, bytes: 0 });
        ReplicaMetrics { group, id, start: Offset::ZERO, tail: Offset(records), bytes: 10 * records, led }
    }

    #[test]
    fn the_200_largest_topics_are_named_and_one_that_changes_sides_makes_no_counter_jump() {
        let mut ledger = Ledger::default();
        // Topic N has N records, but for the first. Gives the largest topic, and the others.
        let mut look = |first: u64| {
            let topics = (1..=202).map(|it| (it.to_string().into(), figures(it, if it == 1 { first } else { it })));
            let told = ledger.look(topics);
            assert_eq!(told.len(), 201);
            [&told[0], &told[200]].map(|it| (it.name.clone(), it.disk_bytes, it.appended.records))
        };
        assert_eq!(look(1), [(Some("202".into()), 2_020, 202), (None, 10 + 20, 1 + 2)]);
        assert_eq!(look(500), [(Some("1".into()), 5_000, 499), (None, 20 + 30, 1 + 2)]);
    }

    #[tokio::test]
    async fn the_200_largest_lags_are_named_as_far_as_the_caller_may_know_them_and_the_others_are_summed() {
        let node = ServingNode::among(1).await;
        let (group, _) = (node.topic("t", 2, 1)[0], node.coordinate());
        node.driver().script = Some(Box::new(move |request| {
            let DriverRequest::Figures { reply } = request else { return Some(request) };
            let _ = reply.send(vec![figures(group.0, 1_000), figures(group.0 + 1, 7)]);
            None
        }));
        for lag in 1..=202 {
            let at =
                |partition, offset| PartitionOffset { topic: "t".into(), partition, offset, epoch: 0, text: "".into() };
            let offsets = vec![at(0, Some(Offset(1_000 - lag))), at(1, None)];
            node.service.consumer_groups().commit_offsets(&lag.to_string(), None, offsets).await.unwrap();
        }
        let all = node.service.monitoring().named_figures().await;
        assert_eq!((all.lags.len(), all.lags[0].records, all.other_lags), (200, 202, Some(1 + 2)));

        let (group, sum) = ((Operation::Describe, Kind::Group, "5"), (1..=202).sum::<u64>());
        node.allow_ann(&[group]);
        let ann = node.user("ann").await;
        let sums = ann.monitoring().named_figures().await;
        assert_eq!((sums.lags.len(), sums.other_lags), (0, Some(sum)));
        assert!(matches!(sums.topics[..], [TopicHere { name: None, disk_bytes: 10_070, .. }]));
        assert_eq!(sums.topics[0].appended.records, 1_007);
        assert_eq!(ann.monitoring().cluster_figures().await.lags, [], "they name a topic");
        node.change_rights([Kind::Cluster, Kind::Topic].map(|kind| grant("ann", Operation::Describe, kind, "t"))).await;
        let hers = ann.monitoring().named_figures().await;
        assert_eq!((hers.lags.len(), hers.other_lags, hers.topics.len()), (1, Some(sum - 5), 2));
        assert_eq!(ann.monitoring().cluster_figures().await.lags, hers.lags);
    }
}
