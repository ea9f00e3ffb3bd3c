//! Topics and their configuration.

use super::messages;

messages! {
    CreateTopicsRequest {
        topics: Vec<CreatableTopic> [..],
        timeout_ms: i32 [..],
        validate_only: bool [1..],
    }
    CreatableTopic {
        name: String [..],
        num_partitions: i32 [..],
        replication_factor: i16 [..],
        assignments: Vec<ReplicaAssignment> [..],
        configs: Vec<ConfigValue> [..],
    }
    ReplicaAssignment {
        partition_index: i32 [..],
        broker_ids: Vec<i32> [..],
    }
    ConfigValue {
        name: String [..],
        value: Option<String> [..],
    }
    CreateTopicsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<CreatedTopic> [..],
    }
    CreatedTopic {
        name: String [..],
        topic_id: [u8; 16] [7..],
        error_code: i16 [..],
        error_message: Option<String> [1..],
        num_partitions: i32 [5..] = -1,
        replication_factor: i16 [5..] = -1,
        configs: Option<Vec<CreatedConfig>> [5..] = Some(Vec::new()),
    }
    CreatedConfig {
        name: String [..],
        value: Option<String> [..],
        read_only: bool [..],
        config_source: i8 [..],
        is_sensitive: bool [..],
    }
    DeleteTopicsRequest {
        topics: Vec<DeletableTopic> [6..],
        topic_names: Vec<String> [..=5],
        timeout_ms: i32 [..],
    }
    DeletableTopic {
        name: Option<String> [..],
        topic_id: [u8; 16] [..],
    }
    DeleteTopicsResponse {
        throttle_time_ms: i32 [1..],
        responses: Vec<DeletedTopic> [..],
    }
    DeletedTopic {
        name: Option<String> [..],
        topic_id: [u8; 16] [6..],
        error_code: i16 [..],
        error_message: Option<String> [5..],
    }
    CreatePartitionsRequest {
        topics: Vec<CreatePartitionsTopic> [..],
        timeout_ms: i32 [..],
        validate_only: bool [..],
    }
    CreatePartitionsTopic {
        name: String [..],
        count: i32 [..],
        assignments: Option<Vec<PartitionAssignment>> [..],
    }
    PartitionAssignment {
        broker_ids: Vec<i32> [..],
    }
    CreatePartitionsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<TopicError> [..],
    }
    TopicError {
        name: String [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    DeleteRecordsRequest {
        topics: Vec<DeleteRecordsTopic> [..],
        timeout_ms: i32 [..],
    }
    DeleteRecordsTopic {
        name: String [..],
        partitions: Vec<DeleteRecordsPartition> [..],
    }
    DeleteRecordsPartition {
        partition_index: i32 [..],
        offset: i64 [..],
    }
    DeleteRecordsResponse {
        throttle_time_ms: i32 [..],
        topics: Vec<DeletedRecordsTopic> [..],
    }
    DeletedRecordsTopic {
        name: String [..],
        partitions: Vec<DeletedRecords> [..],
    }
    DeletedRecords {
        partition_index: i32 [..],
        low_watermark: i64 [..] = -1,
        error_code: i16 [..],
    }
    DescribeLogDirsRequest {
        topics: Option<Vec<DescribeLogDirsTopic>> [..],
    }
    DescribeLogDirsTopic {
        topic: String [..],
        partitions: Vec<i32> [..],
    }
    DescribeLogDirsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [3..],
        results: Vec<LogDir> [..],
    }
    LogDir {
        error_code: i16 [..],
        log_dir: String [..],
        topics: Vec<LogDirTopic> [..],
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
        is_cordoned: bool [5..],
    }
    LogDirTopic {
        name: String [..],
        partitions: Vec<LogDirPartition> [..],
    }
    LogDirPartition {
        partition_index: i32 [..],
        partition_size: i64 [..],
        offset_lag: i64 [..],
        is_future_key: bool [..],
    }
    DescribeConfigsRequest {
        resources: Vec<DescribeConfigsResource> [..],
        include_synonyms: bool [1..],
        include_documentation: bool [3..],
    }
    DescribeConfigsResource {
        resource_type: i8 [..],
        resource_name: String [..],
        configuration_keys: Option<Vec<String>> [..],
    }
    DescribeConfigsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<DescribedConfigs> [..],
    }
    DescribedConfigs {
        error_code: i16 [..],
        error_message: Option<String> [..],
        resource_type: i8 [..],
        resource_name: String [..],
        configs: Vec<DescribedConfig> [..],
    }
    DescribedConfig {
        name: String [..],
        value: Option<String> [..],
        read_only: bool [..],
        config_source: i8 [1..] = -1,
        is_sensitive: bool [..],
        synonyms: Vec<ConfigSynonym> [1..],
        config_type: i8 [3..],
        documentation: Option<String> [3..],
    }
    ConfigSynonym {
        name: String [..],
        value: Option<String> [..],
        source: i8 [..],
    }
    AlterConfigsRequest {
        resources: Vec<AlterConfigsResource> [..],
        validate_only: bool [..],
    }
    AlterConfigsResource {
        resource_type: i8 [..],
        resource_name: String [..],
        configs: Vec<ConfigValue> [..],
    }
    IncrementalAlterConfigsRequest {
        resources: Vec<IncrementalResource> [..],
        validate_only: bool [..],
    }
    IncrementalResource {
        resource_type: i8 [..],
        resource_name: String [..],
        configs: Vec<ConfigOperation> [..],
    }
    ConfigOperation {
        name: String [..],
        config_operation: i8 [..],
        value: Option<String> [..],
    }
    ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }
    ListConfigResourcesResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        config_resources: Vec<ListedConfigResource> [..],
    }
    ListedConfigResource {
        resource_name: String [..],
        resource_type: i8 [1..] = 16,
    }
    AlterConfigsResponse {
        throttle_time_ms: i32 [..],
        responses: Vec<AlteredConfigs> [..],
    }
    AlteredConfigs {
        error_code: i16 [..],
        error_message: Option<String> [..],
        resource_type: i8 [..],
        resource_name: String [..],
    }
}
