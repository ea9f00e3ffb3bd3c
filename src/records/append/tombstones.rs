//! Checks that a tombstone will reach the key that it is to delete.
//!
//! Compaction works within a partition, and clients hash keys differently. Sending each tombstone to all partitions is no
//! safe default: a reader that merges them could apply it after a newer value. So the topic's own records decide.

use super::AppendOptions;
use crate::input::beginning;
use crate::newest::ends;
use balsa_client::{partition_of_key, Chunk, Client, ClientError, Topic};
use balsa_terminal::exit::Failure;
use std::time::{Duration, Instant};

const ADVICE: &str = "--all-partitions deletes a key wherever it is. Or name the hash of the clients that write the \
                      topic: --partitioner crc32 for librdkafka, fnv1a for Sarama, murmur2 for Java and Balsa";
/// The offsets that are read first. Windows double, so that a misplaced key ends the search early.
const FIRST_WINDOW: u64 = 1_024;
const QUIET: Duration = Duration::from_secs(1);

pub(super) struct TombstoneCheck {
    client: Client,
    topic: String,
    partitions: u32,
}

impl TombstoneCheck {
    /// `None` if the user has chosen the partitions, or if there is no choice or no compaction.
    pub fn new(args: &AppendOptions, client: &Client, topic: &Topic) -> Option<TombstoneCheck> {
        let is_chosen =
            args.partition.is_some() || args.partitioner.is_some() || args.all_partitions || args.keep_partitions;
        let partitions = topic.partitions.len() as u32;
        let check = TombstoneCheck { client: client.clone(), topic: topic.name.clone(), partitions };
        (topic.is_compacted() && partitions > 1 && !is_chosen && topic.index.is_none()).then_some(check)
    }

    /// Fails unless every stored key is in the partition that the default hash gives it.
    pub async fn run(self) -> Result<(), Failure> {
        let topic = &self.topic;
        match self.misplaced_key().await {
            Ok(None) => Ok(()),
            Ok(Some((key, partition))) => Err(Failure::precondition(format!(
                "a tombstone could miss its key: {topic}/{partition} has the key {key:?}, which hashes to another \
                 partition. It was written with another hash, or before partitions were added"
            ))
            .advised(ADVICE)),
            Err(error) => {
                Err(Failure::from(error).about(&format!("cannot check where {topic} stores its keys")).advised(ADVICE))
            }
        }
    }

    async fn misplaced_key(&self) -> Result<Option<(String, u32)>, ClientError> {
        let mut quiet_until = Some(Instant::now() + QUIET);
        for end in ends(&self.client, &self.topic, &Vec::from_iter(0..self.partitions), false).await? {
            let mut from = end.start;
            let mut width = FIRST_WINDOW;
            while from < end.stable {
                let window = from..from.plus(width).min(end.stable);
                from = window.end;
                width *= 2;
                let mut found = None;
                let search = |chunk: Chunk| {
                    if quiet_until.take_if(|until| *until < Instant::now()).is_some() {
                        eprintln!("checking where {} stores its keys; --partitioner skips this", self.topic);
                    }
                    let mut keys = chunk.records().filter_map(|record| record.value.and(record.key));
                    let misplaced = keys.find(|key| partition_of_key(key, self.partitions) != end.partition);
                    found = found.take().or(misplaced.map(|key| beginning(&key)));
                };
                end.read(&self.client, &self.topic, window, false, search).await?;
                if let Some(key) = found {
                    return Ok(Some((key, end.partition)));
                }
            }
        }
        Ok(None)
    }
}
