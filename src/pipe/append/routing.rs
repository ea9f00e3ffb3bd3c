//! Chooses the partitions of a record.

use super::AppendArgs;
use crate::input::Item;
use balsa_client::partition_of_key;
use clap::ValueEnum;
use std::ops::Range;

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(super) enum Partitioner {
    /// As in Java, franz-go, kafka-python and KafkaJS
    #[default]
    #[value(alias = "java", alias = "murmur2_random")]
    Murmur2,
    /// As in librdkafka, kcat and Confluent's clients
    #[value(alias = "librdkafka", alias = "consistent", alias = "consistent_random")]
    Crc32,
    /// As in Sarama
    #[value(alias = "sarama", alias = "fnv1a_random")]
    Fnv1a,
}

impl Partitioner {
    fn partition(self, key: &[u8], partitions: u32) -> u32 {
        match self {
            Partitioner::Murmur2 => partition_of_key(key, partitions),
            Partitioner::Crc32 => crc32fast::hash(key) % partitions,
            Partitioner::Fnv1a => {
                let hash =
                    key.iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
                hash.cast_signed().unsigned_abs() % partitions
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Routing {
    pub partitions: u32,
    partition: Option<u32>,
    partitioner: Option<Partitioner>,
    to_all: bool,
    /// Records without a key go to partitions by their number, so that another run makes the same choice.
    in_turn: bool,
}

impl Routing {
    pub fn new(args: &AppendArgs, partitions: u32) -> Routing {
        let AppendArgs { partition, partitioner, all_partitions: to_all, .. } = *args;
        Routing { partitions: partitions.max(1), partition, partitioner, to_all, in_turn: args.session.is_some() }
    }

    fn named(&self, item: &Item<'_>) -> Option<u32> {
        self.partition.or(item.extra.and_then(|extra| extra.partition_kept))
    }

    /// `None` stands for any partition. Records are numbered from 0.
    pub fn of(&self, item: &Item<'_>, key: Option<&[u8]>, number: u64) -> impl Iterator<Item = Option<u32>> + use<> {
        let by_key = || Some(self.partitioner.unwrap_or_default().partition(key?, self.partitions));
        let one = self
            .named(item)
            .or_else(by_key)
            .or_else(|| self.in_turn.then(|| (number % u64::from(self.partitions)) as u32));
        let (all, one): (Range<u32>, _) = if self.to_all { (0..self.partitions, None) } else { (0..0, Some(one)) };
        all.map(Some).chain(one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_have_their_published_check_values() {
        assert_eq!(Partitioner::Crc32.partition(b"123456789", u32::MAX), 0xcbf4_3926);
        assert_eq!(Partitioner::Fnv1a.partition(b"foobar", u32::MAX), 0xbf9c_f968_u32.wrapping_neg());
    }
}
