//! Reassignments, leader elections and the metadata quorum.

use super::messages;

messages! {
    ElectLeadersRequest {
        election_type: i8 [1..],
        topic_partitions: Option<Vec<ElectionTopic>> [..],
        timeout_ms: i32 [..] = 60_000,
    }
    ElectionTopic {
        topic: String [..],
        partitions: Vec<i32> [..],
    }
    ElectLeadersResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [1..],
        replica_election_results: Vec<ElectionResults> [..],
    }
    ElectionResults {
        topic: String [..],
        partition_result: Vec<ElectionResult> [..],
    }
    ElectionResult {
        partition_id: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    AlterReassignmentsRequest {
        timeout_ms: i32 [..] = 60_000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<ReassignableTopic> [..],
    }
    ReassignableTopic {
        name: String [..],
        partitions: Vec<ReassignablePartition> [..],
    }
    ReassignablePartition {
        partition_index: i32 [..],
        replicas: Option<Vec<i32>> [..],
    }
    AlterReassignmentsResponse {
        throttle_time_ms: i32 [..],
        allow_replication_factor_change: bool [1..] = true,
        error_code: i16 [..],
        error_message: Option<String> [..],
        responses: Vec<ReassignedTopic> [..],
    }
    ReassignedTopic {
        name: String [..],
        partitions: Vec<ReassignedPartition> [..],
    }
    ReassignedPartition {
        partition_index: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    AlterLogDirsRequest {
        dirs: Vec<AlterableLogDir> [..],
    }
    AlterableLogDir {
        path: String [..],
        topics: Vec<AlterableLogDirTopic> [..],
    }
    AlterableLogDirTopic {
        name: String [..],
        partitions: Vec<i32> [..],
    }
    AlterLogDirsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<AlteredLogDirTopic> [..],
    }
    AlteredLogDirTopic {
        topic_name: String [..],
        partitions: Vec<AlteredLogDirPartition> [..],
    }
    AlteredLogDirPartition {
        partition_index: i32 [..],
        error_code: i16 [..],
    }
    ListReassignmentsRequest {
        timeout_ms: i32 [..] = 60_000,
        topics: Option<Vec<ListReassignmentsTopic>> [..],
    }
    ListReassignmentsTopic {
        name: String [..],
        partition_indexes: Vec<i32> [..],
    }
    ListReassignmentsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        topics: Vec<MovingTopic> [..],
    }
    MovingTopic {
        name: String [..],
        partitions: Vec<MovingPartition> [..],
    }
    MovingPartition {
        partition_index: i32 [..],
        replicas: Vec<i32> [..],
        adding_replicas: Vec<i32> [..],
        removing_replicas: Vec<i32> [..],
    }
    DescribeQuorumRequest {
        topics: Vec<QuorumTopic> [..],
    }
    QuorumTopic {
        topic_name: String [..],
        partitions: Vec<QuorumPartition> [..],
    }
    QuorumPartition {
        partition_index: i32 [..],
    }
    DescribeQuorumResponse {
        error_code: i16 [..],
        error_message: Option<String> [2..],
        topics: Vec<DescribedQuorumTopic> [..],
        nodes: Vec<QuorumNode> [2..],
    }
    DescribedQuorumTopic {
        topic_name: String [..],
        partitions: Vec<DescribedQuorum> [..],
    }
    DescribedQuorum {
        partition_index: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [2..],
        leader_id: i32 [..],
        leader_epoch: i32 [..],
        high_watermark: i64 [..],
        current_voters: Vec<QuorumReplica> [..],
        observers: Vec<QuorumReplica> [..],
    }
    QuorumReplica {
        replica_id: i32 [..],
        replica_directory_id: [u8; 16] [2..],
        log_end_offset: i64 [..],
        last_fetch_timestamp: i64 [1..] = -1,
        last_caught_up_timestamp: i64 [1..] = -1,
    }
    QuorumNode {
        node_id: i32 [..],
        listeners: Vec<QuorumListener> [..],
    }
    QuorumListener {
        name: String [..],
        host: String [..],
        port: u16 [..],
    }
}
