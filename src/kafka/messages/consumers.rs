//! Consumer groups and their committed offsets.

use super::{messages, OffsetsTopic};
use bytes::Bytes;

messages! {
    JoinGroupRequest {
        group_id: String [..],
        session_timeout_ms: i32 [..],
        rebalance_timeout_ms: i32 [1..] = -1,
        member_id: String [..],
        group_instance_id: Option<String> [5..],
        protocol_type: String [..],
        protocols: Vec<JoinProtocol> [..],
        reason: Option<String> [8..],
    }
    JoinProtocol {
        name: String [..],
        metadata: Bytes [..],
    }
    JoinGroupResponse {
        throttle_time_ms: i32 [2..],
        error_code: i16 [..],
        generation_id: i32 [..] = -1,
        protocol_type: Option<String> [7..],
        protocol_name: Option<String> [..] = Some(String::new()),
        leader: String [..],
        skip_assignment: bool [9..],
        member_id: String [..],
        members: Vec<JoinMember> [..],
    }
    JoinMember {
        member_id: String [..],
        group_instance_id: Option<String> [5..],
        metadata: Bytes [..],
    }
    SyncGroupRequest {
        group_id: String [..],
        generation_id: i32 [..],
        member_id: String [..],
        group_instance_id: Option<String> [3..],
        protocol_type: Option<String> [5..],
        protocol_name: Option<String> [5..],
        assignments: Vec<SyncAssignment> [..],
    }
    SyncAssignment {
        member_id: String [..],
        assignment: Bytes [..],
    }
    SyncGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: i16 [..],
        protocol_type: Option<String> [5..],
        protocol_name: Option<String> [5..],
        assignment: Bytes [..],
    }
    HeartbeatRequest {
        group_id: String [..],
        generation_id: i32 [..],
        member_id: String [..],
        group_instance_id: Option<String> [3..],
    }
    HeartbeatResponse {
        throttle_time_ms: i32 [1..],
        error_code: i16 [..],
    }
    LeaveGroupRequest {
        group_id: String [..],
        member_id: String [..=2],
        members: Vec<LeavingMember> [3..],
    }
    LeavingMember {
        member_id: String [..],
        group_instance_id: Option<String> [..],
        reason: Option<String> [5..],
    }
    LeaveGroupResponse {
        throttle_time_ms: i32 [1..],
        error_code: i16 [..],
        members: Vec<LeftMember> [3..],
    }
    LeftMember {
        member_id: String [..],
        group_instance_id: Option<String> [..],
        error_code: i16 [..],
    }
    OffsetCommitRequest {
        group_id: String [..],
        generation_id: i32 [..] = -1,
        member_id: String [..],
        group_instance_id: Option<String> [7..],
        retention_time_ms: i64 [2..=4] = -1,
        topics: Vec<OffsetCommitTopic> [..],
    }
    OffsetCommitTopic {
        name: OffsetsTopic [..],
        partitions: Vec<OffsetCommitPartition> [..],
    }
    OffsetCommitPartition {
        partition_index: i32 [..],
        committed_offset: i64 [..],
        committed_leader_epoch: i32 [6..] = -1,
        committed_metadata: Option<String> [..],
    }
    OffsetCommitResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetCommittedTopic> [..],
    }
    OffsetCommittedTopic {
        name: OffsetsTopic [..],
        partitions: Vec<PartitionError> [..],
    }
    PartitionError {
        partition_index: i32 [..],
        error_code: i16 [..],
    }
    OffsetFetchRequest {
        group_id: String [..=7],
        topics: Option<Vec<OffsetFetchTopic>> [..=7],
        groups: Vec<OffsetFetchGroup> [8..],
        require_stable: bool [7..],
    }
    OffsetFetchTopic {
        name: OffsetsTopic [..],
        partition_indexes: Vec<i32> [..],
    }
    OffsetFetchGroup {
        group_id: String [..],
        member_id: Option<String> [9..],
        member_epoch: i32 [9..] = -1,
        topics: Option<Vec<OffsetFetchTopic>> [..],
    }
    OffsetFetchResponse {
        throttle_time_ms: i32 [3..],
        topics: Vec<OffsetFetchedTopic> [..=7],
        error_code: i16 [2..=7],
        groups: Vec<OffsetFetchedGroup> [8..],
    }
    OffsetFetchedGroup {
        group_id: String [..],
        topics: Vec<OffsetFetchedTopic> [..],
        error_code: i16 [..],
    }
    OffsetFetchedTopic {
        name: OffsetsTopic [..],
        partitions: Vec<OffsetFetchedPartition> [..],
    }
    OffsetFetchedPartition {
        partition_index: i32 [..],
        committed_offset: i64 [..] = -1,
        committed_leader_epoch: i32 [5..] = -1,
        metadata: Option<String> [..] = Some(String::new()),
        error_code: i16 [..],
    }
    DescribeGroupsRequest {
        groups: Vec<String> [..],
        include_authorized_operations: bool [3..],
    }
    DescribeGroupsResponse {
        throttle_time_ms: i32 [1..],
        groups: Vec<DescribedGroup> [..],
    }
    DescribedGroup {
        error_code: i16 [..],
        error_message: Option<String> [6..],
        group_id: String [..],
        group_state: String [..],
        protocol_type: String [..],
        protocol_data: String [..],
        members: Vec<DescribedMember> [..],
        authorized_operations: i32 [3..] = i32::MIN,
    }
    DescribedMember {
        member_id: String [..],
        group_instance_id: Option<String> [4..],
        client_id: String [..],
        client_host: String [..],
        member_metadata: Bytes [..],
        member_assignment: Bytes [..],
    }
    ListGroupsRequest {
        states_filter: Vec<String> [4..],
        types_filter: Vec<String> [5..],
    }
    ListGroupsResponse {
        throttle_time_ms: i32 [1..],
        error_code: i16 [..],
        groups: Vec<ListedGroup> [..],
    }
    ListedGroup {
        group_id: String [..],
        protocol_type: String [..],
        group_state: String [4..],
        group_type: String [5..],
    }
    DeleteGroupsRequest {
        groups_names: Vec<String> [..],
    }
    DeleteGroupsResponse {
        throttle_time_ms: i32 [..],
        results: Vec<DeletedGroup> [..],
    }
    DeletedGroup {
        group_id: String [..],
        error_code: i16 [..],
        error_message: Option<String> [3..],
    }
    OffsetDeleteRequest {
        group_id: String [..],
        topics: Vec<OffsetDeleteTopic> [..],
    }
    OffsetDeleteTopic {
        name: String [..],
        partitions: Vec<PartitionIndex> [..],
    }
    PartitionIndex {
        partition_index: i32 [..],
    }
    OffsetDeleteResponse {
        error_code: i16 [..],
        throttle_time_ms: i32 [..],
        topics: Vec<OffsetCommittedTopic> [..],
    }
}
