//! Producing and consuming.

use super::super::codec::Batches;
use super::{messages, RecordsTopic};
use bytes::Bytes;

messages! {
    ProduceRequest {
        transactional_id: Option<String> [3..],
        acks: i16 [..],
        timeout_ms: i32 [..],
        topics: Vec<ProduceTopic> [..],
    }
    ProduceTopic {
        name: RecordsTopic [..],
        partitions: Vec<ProducePartition> [..],
    }
    ProducePartition {
        index: i32 [..],
        records: Option<Bytes> [..],
    }
    ProduceResponse {
        responses: Vec<ProducedTopic> [..],
        throttle_time_ms: i32 [1..],
    }
    ProducedTopic {
        name: RecordsTopic [..],
        partitions: Vec<ProducedPartition> [..],
    }
    ProducedPartition {
        index: i32 [..],
        error_code: i16 [..],
        base_offset: i64 [..] = -1,
        log_append_time_ms: i64 [2..] = -1,
        log_start_offset: i64 [5..] = -1,
        record_errors: Vec<RecordError> [8..],
        error_message: Option<String> [8..],
    }
    RecordError {
        batch_index: i32 [..],
        message: Option<String> [..],
    }
    InitProducerIdRequest {
        transactional_id: Option<String> [..],
        transaction_timeout_ms: i32 [..],
        producer_id: i64 [3..] = -1,
        producer_epoch: i16 [3..] = -1,
    }
    InitProducerIdResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [..],
        producer_id: i64 [..] = -1,
        producer_epoch: i16 [..] = -1,
    }
    FetchRequest {
        replica_id: i32 [..=14] = -1,
        max_wait_ms: i32 [..],
        min_bytes: i32 [..],
        max_bytes: i32 [..],
        isolation_level: i8 [..],
        session_id: i32 [7..],
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchTopic> [..],
        forgotten_topics: Vec<ForgottenTopic> [7..],
        rack_id: String [11..],
    }
    FetchTopic {
        topic: RecordsTopic [..],
        partitions: Vec<FetchPartition> [..],
    }
    FetchPartition {
        partition: i32 [..],
        current_leader_epoch: i32 [9..] = -1,
        fetch_offset: i64 [..],
        last_fetched_epoch: i32 [12..] = -1,
        log_start_offset: i64 [5..] = -1,
        partition_max_bytes: i32 [..],
    }
    ForgottenTopic {
        topic: RecordsTopic [..],
        partitions: Vec<i32> [..],
    }
    FetchResponse {
        throttle_time_ms: i32 [..],
        error_code: i16 [7..],
        session_id: i32 [7..],
        responses: Vec<FetchedTopic> [..],
    }
    FetchedTopic {
        topic: RecordsTopic [..],
        partitions: Vec<FetchedPartition> [..],
    }
    FetchedPartition {
        partition_index: i32 [..],
        error_code: i16 [..],
        high_watermark: i64 [..] = -1,
        last_stable_offset: i64 [..] = -1,
        log_start_offset: i64 [5..] = -1,
        aborted_transactions: Option<Vec<AbortedTransaction>> [..],
        preferred_read_replica: i32 [11..] = -1,
        records: Batches [..],
    }
    AbortedTransaction {
        producer_id: i64 [..],
        first_offset: i64 [..],
    }
    ListOffsetsRequest {
        replica_id: i32 [..] = -1,
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsTopic> [..],
        timeout_ms: i32 [10..],
    }
    ListOffsetsTopic {
        name: String [..],
        partitions: Vec<ListOffsetsPartition> [..],
    }
    ListOffsetsPartition {
        partition_index: i32 [..],
        current_leader_epoch: i32 [4..] = -1,
        timestamp: i64 [..],
    }
    ListOffsetsResponse {
        throttle_time_ms: i32 [2..],
        topics: Vec<ListedOffsetsTopic> [..],
    }
    ListedOffsetsTopic {
        name: String [..],
        partitions: Vec<ListedOffset> [..],
    }
    ListedOffset {
        partition_index: i32 [..],
        error_code: i16 [..],
        timestamp: i64 [..] = -1,
        offset: i64 [..] = -1,
        leader_epoch: i32 [4..] = -1,
    }
    EpochEndsRequest {
        replica_id: i32 [3..] = -2,
        topics: Vec<EpochTopic> [..],
    }
    EpochTopic {
        topic: String [..],
        partitions: Vec<EpochPartition> [..],
    }
    EpochPartition {
        partition: i32 [..],
        current_leader_epoch: i32 [..] = -1,
        leader_epoch: i32 [..],
    }
    EpochEndsResponse {
        throttle_time_ms: i32 [..],
        topics: Vec<EpochEndsTopic> [..],
    }
    EpochEndsTopic {
        topic: String [..],
        partitions: Vec<EpochEnd> [..],
    }
    EpochEnd {
        error_code: i16 [..],
        partition: i32 [..],
        leader_epoch: i32 [..] = -1,
        end_offset: i64 [..] = -1,
    }
}
