//! Collects the outcomes of a share request by partition, under error codes that clients can handle.

use super::{by_topic, PartitionKey};
use crate::codec::Batches;
use crate::errors::*;
use crate::messages::*;
use balsa_budget::Reservation;
use balsa_common::results::Rejection;
use balsa_server::service::queues::{AckOutcome, Acquired};
use balsa_server::service::{Cause, ServiceError};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Outcomes {
    pub partitions: BTreeMap<PartitionKey, ShareFetchedPartition>,
    /// The shortest lock that was granted.
    pub lock_ms: Option<u32>,
    pub rooms: Vec<Reservation>,
}

impl Outcomes {
    pub fn of(&mut self, key: PartitionKey) -> &mut ShareFetchedPartition {
        self.partitions
            .entry(key)
            .or_insert_with(|| ShareFetchedPartition { partition_index: key.1, ..Default::default() })
    }

    pub fn has_records(&self) -> bool {
        self.partitions.values().any(|partition| !partition.acquired_records.is_empty())
    }

    pub(crate) fn has_fetch_errors(&self) -> bool {
        self.partitions.values().any(|partition| partition.error_code != NONE)
    }

    pub(crate) fn locked_for(&mut self, lock_ms: u32) {
        self.lock_ms = Some(self.lock_ms.map_or(lock_ms, |shortest| shortest.min(lock_ms)));
    }

    pub(crate) fn fetch_failed(&mut self, key: PartitionKey, refusal: Refusal) {
        let partition = self.of(key);
        (partition.error_code, partition.error_message) = to_fields(Err(refusal));
    }

    pub fn acquired(&mut self, key: PartitionKey, acquired: Acquired, batch_size: i32) {
        if acquired.deliveries.is_empty() {
            return;
        }
        self.locked_for(acquired.lock_ms);
        self.rooms.extend(acquired.room);
        let (partition, size) = (self.of(key), if batch_size > 0 { batch_size } else { i32::MAX });
        partition.records = Batches(acquired.batches.into_iter().map(|read| read.batch).collect());
        for delivery in acquired.deliveries {
            let (start, end) = (delivery.offsets.start.0 as i64, delivery.offsets.end.0 as i64);
            partition.acquired_records.extend((start..end).step_by(size as usize).map(|first_offset| {
                AcquiredRecords {
                    first_offset,
                    last_offset: end.min(first_offset.saturating_add(size.into())) - 1,
                    delivery_count: delivery.count.into(),
                }
            }));
        }
    }

    pub fn acknowledged(&mut self, key: PartitionKey, outcome: Result<AckOutcome, ServiceError>) {
        let refusal = match outcome {
            Ok(AckOutcome::Applied { lock_ms }) => return self.locked_for(lock_ms),
            // Also if they are finished: another member may have done that, and with another outcome.
            Ok(AckOutcome::NotHeld { .. }) => {
                (INVALID_RECORD_STATE, "the member does not hold all of these records".into())
            }
            Err(error) => (code_of_acknowledgement(&error), reason(&error)),
        };
        let partition = self.of(key);
        (partition.acknowledge_error_code, partition.acknowledge_error_message) = to_fields(Err(refusal));
    }

    pub(crate) fn take_topics(&mut self) -> Vec<ShareFetchedTopic> {
        let topics = by_topic(std::mem::take(&mut self.partitions));
        topics.into_iter().map(|(topic_id, partitions)| ShareFetchedTopic { topic_id, partitions }).collect()
    }
}

/// Java and librdkafka pass any code to the application that they do not expect here, even a retriable one.
pub(crate) fn code_of_share_fetch(error: &ServiceError) -> i16 {
    match (&error.cause, code_of_read(error)) {
        (Cause::UnknownTopic(_), _) => UNKNOWN_TOPIC_ID,
        // Clients log this one, and try again.
        (Cause::Rejected { rejection: Rejection::LimitReached { .. }, .. }, _) => UNKNOWN_SERVER_ERROR,
        // The queue or the log has changed since the leader looked.
        (Cause::Rejected { .. }, _) | (_, OFFSET_OUT_OF_RANGE) => NOT_LEADER_OR_FOLLOWER,
        (_, code) => code,
    }
}

/// Java and franz-go repeat an acknowledgement after any retriable code that is not about the leader or the topic.
pub(crate) fn code_of_acknowledgement(error: &ServiceError) -> i16 {
    match error.cause {
        Cause::UnknownTopic(_) => UNKNOWN_TOPIC_ID,
        Cause::TooLarge { .. } => INVALID_REQUEST,
        _ => code_of(error),
    }
}

/// The client has sent only the topic's id, and may not be allowed to know its name.
pub fn reason(error: &ServiceError) -> String {
    match error.cause {
        Cause::UnknownTopic(_) => "there is no topic with this id".into(),
        Cause::Denied { .. } => "the user needs permission to read the topic and the group".into(),
        _ => error.to_string(),
    }
}

impl From<ShareFetchResponse> for ShareAcknowledgeResponse {
    fn from(response: ShareFetchResponse) -> ShareAcknowledgeResponse {
        let partition = |it: ShareFetchedPartition| ShareAcknowledgedPartition {
            partition_index: it.partition_index,
            error_code: it.acknowledge_error_code,
            error_message: it.acknowledge_error_message,
            current_leader: it.current_leader,
        };
        let topic = |it: ShareFetchedTopic| ShareAcknowledgedTopic {
            topic_id: it.topic_id,
            partitions: it.partitions.into_iter().map(partition).collect(),
        };
        ShareAcknowledgeResponse {
            throttle_time_ms: 0,
            error_code: response.error_code,
            error_message: response.error_message,
            acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
            responses: response.responses.into_iter().map(topic).collect(),
            node_endpoints: response.node_endpoints,
        }
    }
}
