//! Makes a batch retriable when it failed only because its predecessor must be resent.
//!
//! A node may refuse one batch and accept the next, for example if it became leader in between. The second batch then
//! hits a sequence gap. On `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka bumps its epoch in all partitions and resends
//! every timed-out batch under the new epoch. Partitions cannot deduplicate those, so records that were already stored
//! would be stored twice.

use super::errors::*;
use super::messages::{ProduceResponse, RecordsTopic};
use balsa_common::limits::PARTITIONS_MAX;
use std::collections::BTreeMap;

/// Clients have five batches of a partition under way at most. A gap behind these is the client's own, and is told.
const FOLLOWERS_MAX: u8 = 4;

/// The partitions in which the client of one connection has to send a batch again, and how many may follow it in vain.
#[derive(Default)]
pub(super) struct Retries(BTreeMap<(RecordsTopic, i32), u8>);

impl Retries {
    /// Takes each answer to a producer, in the order in which they are sent.
    pub fn correct(&mut self, response: &mut ProduceResponse) {
        for topic in &mut response.responses {
            for partition in &mut topic.partitions {
                let (index, code) = (partition.index, &mut partition.error_code);
                if *code != NONE || !self.0.is_empty() {
                    *code = self.code_for((topic.name.clone(), index), *code);
                }
            }
        }
    }

    fn code_for(&mut self, partition: (RecordsTopic, i32), code: i16) -> i16 {
        let (followers, code) = match (code, self.0.remove(&partition)) {
            (NOT_LEADER_OR_FOLLOWER | REQUEST_TIMED_OUT | NOT_ENOUGH_REPLICAS | KAFKA_STORAGE_ERROR, _) => {
                (FOLLOWERS_MAX, code)
            }
            (OUT_OF_ORDER_SEQUENCE_NUMBER, Some(followers)) => (followers - 1, NOT_LEADER_OR_FOLLOWER),
            _ => (0, code),
        };
        if followers > 0 && self.0.len() < PARTITIONS_MAX {
            self.0.insert(partition, followers);
        }
        code
    }
}
