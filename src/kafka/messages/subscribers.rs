//! The consumer group protocol of KIP-848.

use super::messages;

messages! {
    ConsumerGroupHeartbeatRequest {
        group_id: String [..],
        member_id: String [..],
        member_epoch: i32 [..],
        instance_id: Option<String> [..],
        rack_id: Option<String> [..],
        rebalance_timeout_ms: i32 [..] = -1,
        subscribed_topic_names: Option<Vec<String>> [..],
        subscribed_topic_regex: Option<String> [1..],
        server_assignor: Option<String> [..],
        topic_partitions: Option<Vec<AssignedTopic>> [..],
    }
    AssignedTopic {
        topic_id: [u8; 16] [..],
        partitions: Vec<i32> [..],
    }
    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        member_id: Option<String> [..],
        member_epoch: i32 [..],
        heartbeat_interval_ms: i32 [..],
        assignment: Option<HeartbeatAssignment> [..],
    }
    HeartbeatAssignment {
        topic_partitions: Vec<AssignedTopic> [..],
    }
    ConsumerGroupDescribeRequest {
        group_ids: Vec<String> [..],
        include_authorized_operations: bool [..],
    }
    ConsumerGroupDescribeResponse {
        throttle_time_ms: i32 [..],
        groups: Vec<DescribedConsumerGroup> [..],
    }
    DescribedConsumerGroup {
        error_code: i16 [..],
        error_message: Option<String> [..],
        group_id: String [..],
        group_state: String [..],
        group_epoch: i32 [..],
        assignment_epoch: i32 [..],
        assignor_name: String [..],
        members: Vec<DescribedSubscriber> [..],
        authorized_operations: i32 [..] = i32::MIN,
    }
    DescribedSubscriber {
        member_id: String [..],
        instance_id: Option<String> [..],
        rack_id: Option<String> [..],
        member_epoch: i32 [..],
        client_id: String [..],
        client_host: String [..],
        subscribed_topic_names: Vec<String> [..],
        subscribed_topic_regex: Option<String> [..],
        assignment: DescribedAssignment [..],
        target_assignment: DescribedAssignment [..],
        member_type: i8 [1..] = -1,
    }
    DescribedAssignment {
        topic_partitions: Vec<DescribedAssignedTopic> [..],
    }
    DescribedAssignedTopic {
        topic_id: [u8; 16] [..],
        topic_name: String [..],
        partitions: Vec<i32> [..],
    }
}
