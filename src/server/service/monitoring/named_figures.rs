//! Metrics labelled by topic and consumer group. To bound cardinality, only the largest get a label and the rest are
//! summed.
//!
//! A node reports its own replicas, so the sum over all nodes covers the cluster. Only the group coordinator reports
//! lag.

use super::figures::ANSWER_TIMEOUT;
use super::Monitoring;
use balsa_access::{Kind, Operation};
use balsa_common::limits::METRICS_NAMED_MAX;
use balsa_group::host::ReplicaMetrics;
use balsa_monitoring::figures::{ConsumerLag, NamedFigures, TopicHere};
use balsa_state::catalog::TopicKind;
use balsa_state::partition::QueueCounts;
use std::cmp::Reverse;
use tokio::time::timeout;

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
    use balsa_common::ids::{GroupId, Offset};
    use balsa_group::driver::DriverRequest;
    use balsa_group::host::Volume;

    /// It has led so many records, which take ten bytes each.
    fn figures(group: u64, records: u64) -> ReplicaMetrics {
        let (group, id, led) = (GroupId(group), replica(1, 1), Volume { records, bytes: 0 });
        ReplicaMetrics { group, id, start: Offset::ZERO, tail: Offset(records), bytes: 10 * records, led }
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
