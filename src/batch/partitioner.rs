//! Maps a key to a partition as Kafka's clients do, so that Balsa and Kafka producers send a key's records to the same
//! partition.

use super::header::{BatchHeader, HEADER_LEN};
use super::records::read_record;
use std::fmt;
use std::str::FromStr;

/// The hash by which a client library chooses a key's partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum Partitioner {
    /// As in Java, franz-go, kafka-python and KafkaJS.
    #[default]
    Murmur2 = 1,
    /// As in librdkafka, kcat and Confluent's clients.
    Crc32 = 2,
    /// As in Sarama.
    Fnv1a = 3,
}

impl Partitioner {
    /// The partition of `key` in a topic of `partitions`.
    #[must_use]
    pub fn partition(self, key: &[u8], partitions: u32) -> u32 {
        self.hash(key) % partitions.max(1)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn hash(self, key: &[u8]) -> u32 {
        match self {
            Partitioner::Murmur2 => murmur2(key) & 0x7fff_ffff,
            Partitioner::Crc32 => crc32fast::hash(key),
            Partitioner::Fnv1a => {
                let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
                key.iter().fold(0x811c_9dc5, step).cast_signed().unsigned_abs()
            }
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn from_code(code: u8) -> Option<Partitioner> {
        [Partitioner::Murmur2, Partitioner::Crc32, Partitioner::Fnv1a].into_iter().find(|it| *it as u8 == code)
    }

    /// How to make other clients use it.
    #[doc(hidden)]
    #[must_use]
    pub fn advice(self) -> &'static str {
        match self {
            Partitioner::Murmur2 => "Java's default; in librdkafka, set partitioner=murmur2_random",
            Partitioner::Crc32 => "librdkafka's default, consistent_random; in Java, set partitioner.class",
            Partitioner::Fnv1a => "Sarama's default; in librdkafka, set partitioner=fnv1a_random",
        }
    }
}

impl fmt::Display for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Partitioner::Murmur2 => "murmur2",
            Partitioner::Crc32 => "crc32",
            Partitioner::Fnv1a => "fnv1a",
        })
    }
}

impl FromStr for Partitioner {
    type Err = String;

    fn from_str(text: &str) -> Result<Partitioner, String> {
        let is_one_of = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(text));
        if is_one_of(&["murmur2", "java", "murmur2_random"]) {
            Ok(Partitioner::Murmur2)
        } else if is_one_of(&["crc32", "librdkafka", "consistent", "consistent_random"]) {
            Ok(Partitioner::Crc32)
        } else if is_one_of(&["fnv1a", "sarama", "fnv1a_random"]) {
            Ok(Partitioner::Fnv1a)
        } else {
            Err(format!("{text:.40} is no partitioner; use murmur2 (Java), crc32 (librdkafka) or fnv1a (Sarama)"))
        }
    }
}

/// The partition of `key` in a topic of `partitions`, by Java's partitioner.
#[must_use]
pub fn partition_of_key(key: &[u8], partitions: u32) -> u32 {
    Partitioner::Murmur2.partition(key, partitions)
}

/// The key of each record of an uncompressed batch.
#[doc(hidden)]
pub fn keys(batch: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    let (count, mut at) = (BatchHeader::decode(batch).map_or(0, |header| header.summary().count), HEADER_LEN);
    let spans = (0..count).map_while(move |number| read_record(batch, &mut at, number).ok());
    spans.map(|span| span.key.map(|key| &batch[key]))
}

/// MurmurHash2, 32 bits, with the seed that Kafka uses.
fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    let mut hash = SEED ^ data.len() as u32;
    let mut chunks = data.chunks_exact(4);
    for chunk in &mut chunks {
        let mut k = u32::from_le_bytes([chunk[0], chunk[1], chunk[2], chunk[3]]).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    let rest = chunks.remainder();
    if !rest.is_empty() {
        let tail = rest.iter().rev().fold(0, |tail, byte| tail << 8 | u32::from(*byte));
        hash = (hash ^ tail).wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values that Kafka's own tests of this function expect.
    #[test]
    fn hashes_keys_as_kafka_does() {
        let known: [(&[u8], i32); 6] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            (b"abc", 479_470_107),
        ];
        for (key, expected) in known {
            assert_eq!(murmur2(key) as i32, expected, "{:?}", String::from_utf8_lossy(key));
        }
    }

    #[test]
    fn the_other_hashes_have_their_published_check_values() {
        assert_eq!(Partitioner::Crc32.hash(b"123456789"), 0xcbf4_3926);
        assert_eq!(Partitioner::Fnv1a.hash(b"foobar"), 0xbf9c_f968_u32.wrapping_neg());
    }

    #[test]
    fn every_key_falls_into_a_partition_that_exists() {
        for partitions in [0, 1, 3, 4, 1000] {
            for key in 0..1000_u32 {
                assert!(partition_of_key(&key.to_le_bytes(), partitions) < partitions.max(1));
            }
        }
    }
}
