//! Routes a transaction's records to the partitions of one topic, and collects them into batches.

use crate::{check_partition, ClientError, Outgoing, Partitioner, Topic};
use balsa_batch::BatchBuilder;
use balsa_common::limits::BATCH_RECORDS_MAX;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A larger record gets a batch of its own.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct TopicBuffer {
    partitions: u32,
    partitioner: Partitioner,
    batch_bytes_max: usize,
    /// The partition for records without a key. It changes with each batch, so a small transaction needs few markers.
    turn: u32,
    /// Invariant: no batch is empty.
    batches: BTreeMap<u32, Vec<BatchBuilder>>,
}

impl TopicBuffer {
    pub fn new(topic: &Topic, random: u64) -> TopicBuffer {
        let (partitions, batch_bytes_max) = (topic.partitions.len() as u32, topic.batch_bytes_allowed());
        TopicBuffer {
            partitions,
            partitioner: topic.index.unwrap_or_default(),
            batch_bytes_max,
            turn: random as u32 % partitions.max(1),
            batches: BTreeMap::new(),
        }
    }

    /// Returns by how many bytes the buffer has grown.
    pub fn push(&mut self, topic: &str, Outgoing { partition, record }: Outgoing<'_>) -> Result<usize, ClientError> {
        let chosen = partition.or(record.key.map(|key| self.partitioner.partition(key, self.partitions)));
        let (partition, max) = (chosen.unwrap_or(self.turn), self.batch_bytes_max);
        check_partition(topic, partition, self.partitions)?;
        if let Some(open) = self.batches.get_mut(&partition).and_then(|batches| batches.last_mut()) {
            let (before, after) = (open.bytes(), open.bytes_with(&record));
            if after <= BATCH_BYTES.min(max) && open.len() < BATCH_RECORDS_MAX {
                open.push(record).map_err(ClientError::Record)?;
                return Ok(after - before);
            }
        }
        let mut next = BatchBuilder::new();
        let bytes = next.bytes_with(&record);
        if bytes > max {
            return Err(ClientError::RecordTooLarge { topic: topic.to_owned(), bytes, max });
        }
        next.push(record).map_err(ClientError::Record)?;
        if chosen.is_none() {
            self.turn = (self.turn + 1) % self.partitions;
        }
        self.batches.entry(chosen.unwrap_or(self.turn)).or_default().push(next);
        Ok(bytes)
    }

    /// Removes all batches, by partition.
    pub fn take(&mut self) -> Vec<(u32, Vec<Bytes>)> {
        let batches = std::mem::take(&mut self.batches).into_iter();
        batches.map(|(partition, its)| (partition, its.into_iter().map(BatchBuilder::build).collect())).collect()
    }
}
