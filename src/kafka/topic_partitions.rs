//! DescribeTopicPartitions (KIP-966): the topics of a Metadata response, by name and in pages.

use super::connection::Header;
use super::errors::INVALID_REQUEST;
use super::messages::*;
use super::Handlers;
use std::collections::BTreeSet;

/// Kafka's default for `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: i32 = 2_000;

fn described(topic: MetadataTopic) -> PagedTopic {
    let MetadataTopic { error_code, name, topic_id, is_internal, partitions, topic_authorized_operations } = topic;
    let partitions = partitions.into_iter().map(|it| PagedPartition {
        partition_index: it.partition_index,
        leader_id: it.leader_id,
        leader_epoch: it.leader_epoch,
        replica_nodes: it.replica_nodes,
        isr_nodes: it.isr_nodes,
        offline_replicas: it.offline_replicas,
        ..PagedPartition::default()
    });
    PagedTopic {
        error_code,
        name,
        topic_id,
        is_internal,
        partitions: partitions.collect(),
        topic_authorized_operations,
    }
}

impl Handlers {
    pub(super) async fn describe_topic_partitions(
        &self,
        header: &Header,
        request: DescribeTopicPartitionsRequest,
    ) -> DescribeTopicPartitionsResponse {
        let mut names = BTreeSet::from_iter(request.topics.into_iter().map(|topic| topic.name));
        let mut response = DescribeTopicPartitionsResponse::default();
        if request
            .cursor
            .as_ref()
            .is_some_and(|it| it.partition_index < 0 || !names.is_empty() && !names.contains(&it.topic_name))
        {
            let refused = |name| PagedTopic { error_code: INVALID_REQUEST, name: Some(name), ..PagedTopic::default() };
            response.topics.extend(names.into_iter().map(refused));
            return response;
        }
        let (cursor, mut room) =
            (request.cursor.unwrap_or_default(), request.response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX));
        let named = names
            .split_off(&cursor.topic_name)
            .into_iter()
            .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let asked = MetadataRequest {
            topics: Some(Vec::from_iter(named)).filter(|topics| !topics.is_empty()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: true,
            ..MetadataRequest::default()
        };
        for mut topic in self.metadata(header, asked).await.topics {
            let topic_name = topic.name.clone().unwrap_or_default();
            if topic_name < cursor.topic_name {
                continue;
            }
            let first = if topic_name == cursor.topic_name { cursor.partition_index } else { 0 };
            topic.partitions.retain(|it| it.partition_index >= first);
            let count = topic.partitions.len() as i32;
            topic.partitions.truncate(room as usize);
            response.topics.extend((room > 0).then(|| described(topic)));
            if room == 0 || count > room {
                response.next_cursor = Some(TopicCursor { topic_name, partition_index: first + room });
                break;
            }
            room -= count;
        }
        response
    }
}
