//! The members and start offsets of share groups (KIP-932).

use super::{messages, DescribedAssignment, HeartbeatAssignment};

messages! {
    ShareGroupHeartbeatRequest {
        group_id: String [..],
        member_id: String [..],
        member_epoch: i32 [..],
        rack_id: Option<String> [..],
        subscribed_topic_names: Option<Vec<String>> [..],
    }
    ShareGroupHeartbeatResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        member_id: Option<String> [..],
        member_epoch: i32 [..],
        heartbeat_interval_ms: i32 [..],
        assignment: Option<HeartbeatAssignment> [..],
    }
    ShareGroupDescribeRequest {
        group_ids: Vec<String> [..],
        include_authorized_operations: bool [..],
    }
    ShareGroupDescribeResponse {
        throttle_time_ms: i32 [..],
        groups: Vec<DescribedShareGroup> [..],
    }
    DescribedShareGroup {
        error_code: i16 [..],
        error_message: Option<String> [..],
        group_id: String [..],
        group_state: String [..],
        group_epoch: i32 [..],
        assignment_epoch: i32 [..],
        assignor_name: String [..],
        members: Vec<DescribedShareMember> [..],
        authorized_operations: i32 [..] = i32::MIN,
    }
    DescribedShareMember {
        member_id: String [..],
        rack_id: Option<String> [..],
        member_epoch: i32 [..],
        client_id: String [..],
        client_host: String [..],
        subscribed_topic_names: Vec<String> [..],
        assignment: DescribedAssignment [..],
    }
    DescribeShareGroupOffsetsRequest {
        groups: Vec<DescribeShareOffsetsGroup> [..],
    }
    DescribeShareOffsetsGroup {
        group_id: String [..],
        topics: Option<Vec<DescribeShareOffsetsTopic>> [..],
    }
    DescribeShareOffsetsTopic {
        topic_name: String [..],
        partitions: Vec<i32> [..],
    }
    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32 [..],
        groups: Vec<DescribedShareOffsetsGroup> [..],
    }
    DescribedShareOffsetsGroup {
        group_id: String [..],
        topics: Vec<DescribedShareOffsetsTopic> [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    DescribedShareOffsetsTopic {
        topic_name: String [..],
        topic_id: [u8; 16] [..],
        partitions: Vec<DescribedShareOffset> [..],
    }
    DescribedShareOffset {
        partition_index: i32 [..],
        start_offset: i64 [..] = -1,
        leader_epoch: i32 [..] = -1,
        lag: i64 [1..] = -1,
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    AlterShareGroupOffsetsRequest {
        group_id: String [..],
        topics: Vec<AlterShareOffsetsTopic> [..],
    }
    AlterShareOffsetsTopic {
        topic_name: String [..],
        partitions: Vec<AlterShareOffset> [..],
    }
    AlterShareOffset {
        partition_index: i32 [..],
        start_offset: i64 [..],
    }
    AlterShareGroupOffsetsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        responses: Vec<AlteredShareOffsetsTopic> [..],
    }
    AlteredShareOffsetsTopic {
        topic_name: String [..],
        topic_id: [u8; 16] [..],
        partitions: Vec<AlteredShareOffset> [..],
    }
    AlteredShareOffset {
        partition_index: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
    DeleteShareGroupOffsetsRequest {
        group_id: String [..],
        topics: Vec<DeleteShareOffsetsTopic> [..],
    }
    DeleteShareOffsetsTopic {
        topic_name: String [..],
    }
    DeleteShareGroupOffsetsResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        responses: Vec<DeletedShareOffsetsTopic> [..],
    }
    DeletedShareOffsetsTopic {
        topic_name: String [..],
        topic_id: [u8; 16] [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
    }
}
