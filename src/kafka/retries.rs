//! Makes a batch retriable when it failed only because its predecessor must be resent.
//!
//! A node may refuse one batch and accept the next, for example if it became leader in between. The second batch then
//! hits a sequence gap. On `OUT_OF_ORDER_SEQUENCE_NUMBER`, librdkafka bumps its epoch in all partitions and resends
//! every timed-out batch under the new epoch. Partitions cannot deduplicate those, so records that were already stored
//! would be stored twice.
//!
//! After a producer's first batch, the partition sees no gap: it does not know the producer, who may be continuing from a
//! deleted topic. So the connection holds the later batches back.

use super::errors::*;
use super::messages::{ProduceResponse, ProduceTopic, ProducedTopic, RecordsTopic};
use super::produce::failed;
use balsa_batch::{peek, BatchProducer};
use balsa_common::limits::{PARTITIONS_MAX, TOPIC_NAME_BYTES_MAX};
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
            _ if is_retried(code) => (FOLLOWERS_MAX, code),
            (OUT_OF_ORDER_SEQUENCE_NUMBER, Some(followers)) => (followers - 1, NOT_LEADER_OR_FOLLOWER),
            _ => (0, code),
        };
        if followers > 0 && may_remember(&partition.0, self.0.len()) {
            self.0.insert(partition, followers);
        }
        code
    }
}

/// No budget counts what a connection remembers, so it is limited to the partitions that a cluster can have.
fn may_remember(topic: &RecordsTopic, remembered: usize) -> bool {
    remembered < PARTITIONS_MAX && topic.name().len() <= TOPIC_NAME_BYTES_MAX
}

fn is_retried(code: i16) -> bool {
    matches!(code, NOT_LEADER_OR_FOLLOWER | REQUEST_TIMED_OUT | NOT_ENOUGH_REPLICAS | KAFKA_STORAGE_ERROR)
}

/// A connection's batches with sequence zero, and how many more to hold back after each: none unless it has failed.
#[derive(Default)]
pub(super) struct FirstBatches(BTreeMap<(RecordsTopic, i32), (BatchProducer, u8)>);

impl FirstBatches {
    /// Removes the batches that would overtake a failed first batch from a request, and returns their responses.
    pub(super) fn hold_back(&mut self, topics: &mut [ProduceTopic]) -> Vec<ProducedTopic> {
        self.0.retain(|_, (_, followers)| *followers > 0);
        let mut responses = Vec::new();
        for ProduceTopic { name, partitions } in topics {
            partitions.retain(|partition| {
                let producer = partition.records.as_deref().and_then(|batch| peek(batch)?.producer());
                let is_held = producer.is_some_and(|producer| self.overtakes(name, partition.index, producer));
                if is_held {
                    let text = "the producer's first batch must be resent before this one".to_owned();
                    let partitions = vec![failed(partition.index, NOT_LEADER_OR_FOLLOWER, text)];
                    responses.push(ProducedTopic { name: name.clone(), partitions });
                }
                !is_held
            });
        }
        responses
    }

    fn overtakes(&mut self, topic: &RecordsTopic, index: i32, batch: BatchProducer) -> bool {
        if batch.base_sequence == 0 && may_remember(topic, self.0.len()) {
            self.0.insert((topic.clone(), index), (batch, 0));
        }
        if batch.base_sequence == 0 || self.0.is_empty() {
            return false;
        }
        match self.0.get_mut(&(topic.clone(), index)) {
            Some((first, followers @ 1..)) if (first.id, first.epoch) == (batch.id, batch.epoch) => {
                *followers -= 1;
                // Only a new first batch may count as failed again.
                if *followers == 0 {
                    self.0.remove(&(topic.clone(), index));
                }
                true
            }
            _ => false,
        }
    }

    /// Takes each error code that is known before the next request is read.
    pub(super) fn record(&mut self, topic: &RecordsTopic, index: i32, code: i16) {
        if let Some((_, followers @ 0)) = is_retried(code).then(|| self.0.get_mut(&(topic.clone(), index))).flatten() {
            *followers = FOLLOWERS_MAX;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::ProducerId;

    #[test]
    fn no_batch_overtakes_a_failed_first_batch_until_that_is_resent() {
        let (mut batches, topic) = (FirstBatches::default(), RecordsTopic::default());
        let batch = |id, base_sequence| BatchProducer { id: ProducerId(id), epoch: 0, base_sequence };
        assert!(!batches.overtakes(&topic, 0, batch(7, 0)));
        batches.record(&topic, 0, REQUEST_TIMED_OUT);
        assert!(batches.overtakes(&topic, 0, batch(7, 3)));
        assert!(!batches.overtakes(&topic, 1, batch(7, 3)), "another partition");
        assert!(!batches.overtakes(&topic, 0, batch(8, 3)), "another producer");
        assert!(!batches.overtakes(&topic, 0, batch(7, 0)) && !batches.overtakes(&topic, 0, batch(7, 3)));

        batches.record(&topic, 0, REQUEST_TIMED_OUT);
        let held = (1..10).filter(|sequence| batches.overtakes(&topic, 0, batch(7, *sequence))).count();
        assert_eq!(held, usize::from(FOLLOWERS_MAX), "it may have been resent on another connection");
    }

    #[test]
    fn a_name_that_no_topic_can_have_is_not_remembered() {
        for (len, remembered) in [(TOPIC_NAME_BYTES_MAX, 1), (TOPIC_NAME_BYTES_MAX + 1, 0)] {
            let topic = RecordsTopic::from("t".repeat(len));
            let mut batches = FirstBatches::default();
            batches.overtakes(&topic, 0, BatchProducer { id: ProducerId(7), epoch: 0, base_sequence: 0 });
            assert_eq!(batches.0.len(), remembered);
            let mut retries = Retries::default();
            retries.code_for((topic, 0), NOT_ENOUGH_REPLICAS);
            assert_eq!(retries.0.len(), remembered);
        }
    }
}
