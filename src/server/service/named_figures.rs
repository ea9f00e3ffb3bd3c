//! The figures for monitoring that name topics and consumer groups, bounded in number: the largest are named, and the
//! others summed.
//!
//! A node tells of its own replicas, so the sum over all nodes is the cluster's. Lag is told by the node that coordinates
//! consumers, so that it is told once.

use super::figures::ANSWER_TIMEOUT;
use super::{ConsumerLag, Service};
use crate::common::access::{Kind, Operation};
use crate::common::ids::{GroupId, ReplicaId};
use crate::common::limits::METRICS_NAMED_MAX;
use crate::group::host::{ReplicaFigures, Volume};
use crate::state::catalog::TopicKind;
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
    fn look(&mut self, replicas: impl Iterator<Item = (Arc<str>, ReplicaFigures)>) -> Vec<TopicHere> {
        let (seen, mut named) = (std::mem::take(&mut self.seen), std::mem::take(&mut self.named));
        let mut topics: BTreeMap<Arc<str>, (u64, Volume)> = BTreeMap::new();
        for (topic, ReplicaFigures { group, id, bytes, led, .. }) in replicas {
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

impl Service {
    /// Names are for a caller that may describe the cluster. Everybody else gets the sums.
    pub async fn named_figures(&self) -> NamedFigures {
        let sees_names = self.may_describe_cluster();
        let (topics, lags) = futures::join!(self.topics_here(sees_names), self.coordinated_lags());
        let Some(mut all) = lags else { return NamedFigures { topics, ..NamedFigures::default() } };
        all.sort_by_key(|lag| Reverse(lag.records));
        let (mut lags, mut other_lags) = (Vec::new(), 0);
        for lag in all {
            match sees_names && lags.len() < METRICS_NAMED_MAX && self.may(Operation::Describe, Kind::Group, &lag.group)
            {
                true => lags.push(lag),
                false => other_lags += lag.records,
            }
        }
        NamedFigures { topics, lags, other_lags: Some(other_lags) }
    }

    async fn topics_here(&self, sees_names: bool) -> Vec<TopicHere> {
        let mut ledger = self.ledger.lock().await;
        let Ok(Some(replicas)) = timeout(ANSWER_TIMEOUT, self.router.driver().figures()).await else {
            return Vec::new();
        };
        let catalog = self.router.catalog();
        let of_topic = |replica: ReplicaFigures| Some((catalog.partition(replica.group)?.topic_name.clone(), replica));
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

    /// All lags, whoever asks; `None` unless this node coordinates consumers.
    async fn coordinated_lags(&self) -> Option<Vec<ConsumerLag>> {
        self.router.leadership(self.router.catalog().internal_group(TopicKind::Consumers)?)?;
        Some(self.of_node().cluster_figures().await.lags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::ids::Offset;
    use crate::server::stub::replica;

    #[test]
    fn a_topics_counter_neither_falls_when_a_replica_goes_nor_counts_twice() {
        let mut ledger = Ledger::default();
        // Each replica with its Raft group, its generation and the records that it led.
        let mut look = |replicas: &[(u64, u32, u64)]| {
            let replicas = replicas.iter().map(|&(group, generation, records)| {
                let (group, id, led) = (GroupId(group), replica(1, generation), Volume { records, bytes: 0 });
                ("t".into(), ReplicaFigures { group, id, start: Offset::ZERO, tail: Offset::ZERO, bytes: 100, led })
            });
            let topic = ledger.look(replicas).remove(0);
            (topic.disk_bytes, topic.appended.records, ledger.all.records)
        };
        assert_eq!(look(&[(1, 1, 5), (2, 1, 7)]), (200, 12, 12));
        assert_eq!(look(&[(1, 1, 6), (2, 1, 7)]), (200, 13, 13));
        assert_eq!(look(&[(1, 1, 6)]), (100, 13, 13));
        assert_eq!(look(&[(1, 2, 10)]), (100, 23, 23));
    }
}
