//! Notices that the broker which answers has been cut off from its controller. It keeps serving its old metadata and records
//! without an error, while other brokers lead and take new ones.

use super::{address, metadata_request, Source, METADATA};
use balsa_kafka::messages::MetadataResponse;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{timeout_at, Instant};

/// A hung broker must not hold up the mirror.
const PATIENCE: Duration = Duration::from_millis(700);
/// A new connection with TLS and SCRAM takes this many round trips until its first response.
const ROUND_TRIPS: u32 = 8;
const PATIENCE_MAX: Duration = Duration::from_secs(5);

fn broker_ids(metadata: &MetadataResponse) -> BTreeSet<i32> {
    metadata.brokers.iter().map(|broker| broker.node_id).collect()
}

fn epochs(metadata: &MetadataResponse) -> BTreeMap<(&Option<String>, [u8; 16], i32), i32> {
    let partitions = metadata.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    partitions.map(|(topic, it)| ((&topic.name, topic.topic_id, it.partition_index), it.leader_epoch)).collect()
}

/// Whether more partitions have a later leader in `other` than in `first`.
fn is_newer(other: &MetadataResponse, first: &MetadataResponse) -> bool {
    let before = epochs(first);
    let changes = epochs(other).into_iter().filter_map(|(key, epoch)| Some(epoch.cmp(before.get(&key)?) as i64));
    other.cluster_id == first.cluster_id && changes.sum::<i64>() > 0
}

impl Source {
    /// The others no longer list a fenced broker. Only then is their whole metadata needed. All are asked, because a whole
    /// zone may be cut off. `took` is the time that the first response took.
    pub(super) async fn newest_metadata(&self, first: MetadataResponse, took: Duration) -> MetadataResponse {
        let brokers = first.brokers.iter().filter(|_| first.brokers.len() > 1);
        let brokers = Vec::from_iter(brokers.map(|it| address(&it.host, it.port)));
        let mut lists = FuturesUnordered::from_iter(brokers.into_iter().map(async |broker| {
            let listed = self.call::<MetadataResponse>(&broker, METADATA, &metadata_request(Some(&[]))).await;
            Some((broker, broker_ids(&listed.ok()?)))
        }));
        let (ids, deadline) = (broker_ids(&first), Instant::now() + PATIENCE_MAX.min(PATIENCE + took * ROUND_TRIPS));
        while let Ok(Some(listed)) = timeout_at(deadline, lists.next()).await {
            let Some((broker, _)) = listed.filter(|(_, other_ids)| *other_ids != ids) else { continue };
            let other = self.call::<MetadataResponse>(&broker, METADATA, &metadata_request(None)).await;
            if let Some(other) = other.ok().filter(|other| is_newer(other, &first)) {
                self.servers.borrow_mut().insert(0, broker);
                return other;
            }
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_kafka::messages::{MetadataPartition, MetadataTopic};

    #[test]
    fn metadata_is_newer_only_by_later_leaders_of_the_same_topic() {
        let with = |topic_id, leader_epoch| {
            let partitions = vec![MetadataPartition { leader_epoch, ..Default::default() }];
            let topics = vec![MetadataTopic { topic_id: [topic_id; 16], partitions, ..Default::default() }];
            MetadataResponse { topics, ..Default::default() }
        };
        let others = [with(1, 6), with(1, 5), with(1, 4), with(2, 6)];
        assert_eq!(others.map(|other| is_newer(&other, &with(1, 5))), [true, false, false, false]);
    }
}
