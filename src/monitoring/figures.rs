//! The metrics of topics and consumer groups: sizes, append volumes and lag.

use balsa_common::ids::{GroupId, ReplicaId};
use balsa_common::limits::METRICS_NAMED_MAX;
use balsa_group::host::{ReplicaMetrics, Volume};
use balsa_state::partition::{QueueCounts, Unaccepted};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the caller may see of the cluster.
pub struct ClusterFigures {
    /// By name.
    pub topics: Vec<TopicFigures>,
    /// By group, then by topic. Share groups come last.
    pub lags: Vec<ConsumerLag>,
    /// False if a group may be missing from `lags`, because no node reported the committed offsets or some partition.
    pub has_all_groups: bool,
}

pub struct TopicFigures {
    pub name: Arc<str>,
    /// Records that can be read.
    pub records: u64,
    /// Of the segments of one replica of each partition.
    pub bytes: u64,
    /// Of the segments of all replicas that answered.
    pub disk_bytes: u64,
    pub archived_bytes: u64,
    /// No replica of these answered, and the numbers leave them out.
    pub silent_partitions: u32,
    /// What each replica has appended as the leader. The sum of these would fall and rise as nodes go and come.
    pub led: BTreeMap<(GroupId, ReplicaId), Volume>,
}

/// How far a consumer group is behind in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerLag {
    pub group: Arc<str>,
    pub topic: Arc<str>,
    /// Of the whole group.
    pub members: u32,
    /// Records behind its committed offsets. In a partition that it reads and has committed nothing in, all records.
    pub records: u64,
    /// Offsets after its committed ones that were deleted before it read them. `records` leaves them out.
    pub trimmed: u64,
    /// No majority of their replicas answered, so `records` may leave them out or be out of date.
    pub silent_partitions: u32,
    /// Of a share group. `records` is their sum.
    pub queue: Option<QueueCounts>,
    /// Of a share group.
    pub unaccepted: Unaccepted,
}

impl TopicFigures {
    /// What was appended between an earlier look and this one, as the nodes say that answered both times.
    #[must_use]
    pub fn appended_since(&self, earlier: &TopicFigures) -> Volume {
        let mut appended = Volume::default();
        for (replica, now) in &self.led {
            appended += earlier.led.get(replica).map(|before| now.since(*before)).unwrap_or_default();
        }
        appended
    }
}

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
pub struct Ledger {
    /// What each replica had appended at the last look.
    seen: BTreeMap<(GroupId, ReplicaId), Volume>,
    named: BTreeMap<Arc<str>, Volume>,
    others: Volume,
    pub all: Volume,
}

impl Ledger {
    /// Adds what was appended since the last look. Returns the largest topics, and then the others as one.
    pub fn look(&mut self, replicas: impl Iterator<Item = (Arc<str>, ReplicaMetrics)>) -> Vec<TopicHere> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::Offset;
    use balsa_server::stub::replica;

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
}
