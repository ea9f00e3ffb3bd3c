//! Fetching and acknowledging records as a member of a share group (KIP-932).

use super::super::codec::Batches;
use super::{messages, AssignedTopic, Broker};

messages! {
    ShareFetchRequest {
        group_id: Option<String> [..],
        member_id: Option<String> [..],
        share_session_epoch: i32 [..],
        max_wait_ms: i32 [..],
        min_bytes: i32 [..],
        max_bytes: i32 [..] = i32::MAX,
        max_records: i32 [..],
        batch_size: i32 [..],
        share_acquire_mode: i8 [2..],
        is_renew_ack: bool [2..],
        topics: Vec<ShareTopic> [..],
        forgotten_topics_data: Vec<AssignedTopic> [..],
    }
    ShareTopic {
        topic_id: [u8; 16] [..],
        partitions: Vec<SharePartition> [..],
    }
    SharePartition {
        partition_index: i32 [..],
        acknowledgement_batches: Vec<AcknowledgementBatch> [..],
    }
    AcknowledgementBatch {
        first_offset: i64 [..],
        last_offset: i64 [..],
        acknowledge_types: Vec<i8> [..],
    }
    ShareFetchResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        acquisition_lock_timeout_ms: i32 [..],
        responses: Vec<ShareFetchedTopic> [..],
        node_endpoints: Vec<Broker> [..],
    }
    ShareFetchedTopic {
        topic_id: [u8; 16] [..],
        partitions: Vec<ShareFetchedPartition> [..],
    }
    ShareFetchedPartition {
        partition_index: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        acknowledge_error_code: i16 [..],
        acknowledge_error_message: Option<String> [..],
        current_leader: LeaderIdAndEpoch [..],
        records: Batches [..],
        acquired_records: Vec<AcquiredRecords> [..],
    }
    LeaderIdAndEpoch {
        leader_id: i32 [..] = -1,
        leader_epoch: i32 [..] = -1,
    }
    AcquiredRecords {
        first_offset: i64 [..],
        last_offset: i64 [..],
        delivery_count: i16 [..],
    }
    ShareAcknowledgeRequest {
        group_id: Option<String> [..],
        member_id: Option<String> [..],
        share_session_epoch: i32 [..],
        is_renew_ack: bool [2..],
        topics: Vec<ShareTopic> [..],
    }
    ShareAcknowledgeResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        acquisition_lock_timeout_ms: i32 [2..],
        responses: Vec<ShareAcknowledgedTopic> [..],
        node_endpoints: Vec<Broker> [..],
    }
    ShareAcknowledgedTopic {
        topic_id: [u8; 16] [..],
        partitions: Vec<ShareAcknowledgedPartition> [..],
    }
    ShareAcknowledgedPartition {
        partition_index: i32 [..],
        error_code: i16 [..],
        error_message: Option<String> [..],
        current_leader: LeaderIdAndEpoch [..],
    }
}
