//! Versions, nodes, topics and coordinators.

use super::messages;

messages! {
    ApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
        cluster_id: Option<String> [5..],
        node_id: i32 [5..] = -1,
    }
    ApiVersionsResponse {
        error_code: i16 [..],
        api_keys: Vec<ApiVersion> [..],
        throttle_time_ms: i32 [1..],
    }
    ApiVersion {
        api_key: i16 [..],
        min_version: i16 [..],
        max_version: i16 [..],
    }
    MetadataRequest {
        topics: Option<Vec<MetadataRequestTopic>> [..],
        allow_auto_topic_creation: bool [4..] = true,
        include_cluster_authorized_operations: bool [8..=10],
        include_topic_authorized_operations: bool [8..],
    }
    MetadataRequestTopic {
        topic_id: [u8; 16] [10..],
        name: Option<String> [..],
    }
    MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<Broker> [..],
        cluster_id: Option<String> [2..],
        controller_id: i32 [1..],
        topics: Vec<MetadataTopic> [..],
        cluster_authorized_operations: i32 [8..=10] = i32::MIN,
        error_code: i16 [13..],
    }
    DescribeTopicPartitionsRequest {
        topics: Vec<PagedTopicName> [..],
        response_partition_limit: i32 [..] = 2_000,
        cursor: Option<TopicCursor> [..],
    }
    PagedTopicName {
        name: String [..],
    }
    TopicCursor {
        topic_name: String [..],
        partition_index: i32 [..],
    }
    DescribeTopicPartitionsResponse {
        throttle_time_ms: i32 [..],
        topics: Vec<PagedTopic> [..],
        next_cursor: Option<TopicCursor> [..],
    }
    PagedTopic {
        error_code: i16 [..],
        name: Option<String> [..],
        topic_id: [u8; 16] [..],
        is_internal: bool [..],
        partitions: Vec<PagedPartition> [..],
        topic_authorized_operations: i32 [..] = i32::MIN,
    }
    PagedPartition {
        error_code: i16 [..],
        partition_index: i32 [..],
        leader_id: i32 [..],
        leader_epoch: i32 [..],
        replica_nodes: Vec<i32> [..],
        isr_nodes: Vec<i32> [..],
        eligible_leader_replicas: Option<Vec<i32>> [..] = Some(Vec::new()),
        last_known_elr: Option<Vec<i32>> [..] = Some(Vec::new()),
        offline_replicas: Vec<i32> [..],
    }
    Broker {
        node_id: i32 [..],
        host: String [..],
        port: i32 [..],
        rack: Option<String> [1..],
    }
    MetadataTopic {
        error_code: i16 [..],
        name: Option<String> [..],
        topic_id: [u8; 16] [10..],
        is_internal: bool [1..],
        partitions: Vec<MetadataPartition> [..],
        topic_authorized_operations: i32 [8..] = i32::MIN,
    }
    MetadataPartition {
        error_code: i16 [..],
        partition_index: i32 [..],
        leader_id: i32 [..],
        leader_epoch: i32 [7..] = -1,
        replica_nodes: Vec<i32> [..],
        isr_nodes: Vec<i32> [..],
        offline_replicas: Vec<i32> [5..],
    }
    FindCoordinatorRequest {
        key: String [..=3],
        key_type: i8 [1..],
        coordinator_keys: Vec<String> [4..],
    }
    FindCoordinatorResponse {
        throttle_time_ms: i32 [1..],
        error_code: i16 [..=3],
        error_message: Option<String> [1..=3],
        node_id: i32 [..=3],
        host: String [..=3],
        port: i32 [..=3],
        coordinators: Vec<CoordinatorOf> [4..],
    }
    CoordinatorOf {
        key: String [..],
        node_id: i32 [..],
        host: String [..],
        port: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    DescribeClusterRequest {
        include_cluster_authorized_operations: bool [..],
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
    }
    DescribeClusterResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        endpoint_type: i8 [1..] = 1,
        cluster_id: String [..],
        controller_id: i32 [..],
        brokers: Vec<ClusterBroker> [..],
        cluster_authorized_operations: i32 [..] = i32::MIN,
    }
    ClusterBroker {
        broker_id: i32 [..],
        host: String [..],
        port: i32 [..],
        rack: Option<String> [..],
        is_fenced: bool [2..],
    }
}
