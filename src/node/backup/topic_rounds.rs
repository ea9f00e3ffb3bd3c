//! Divides the restore of a topic into rounds, so that its views equal those of the original.
//!
//! If a key occurs in several partitions, a view takes the record that was appended last. A restore gives all records new log
//! times, so it must append that record after the key's others. A *round* has the records of a span of [`Rank`]s, and
//! begins once the one before it is complete. Most topics need only one.

use super::{BackedUpTopic, PartitionReader};
use crate::recovery::{Copier, RecoveryError};
use balsa_common::ids::TimestampMs;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;

/// With more keys than this, they are divided among temporary files.
const KEYS_IN_MEMORY: usize = 1 << 20;
const FILES: usize = 128;
const ENTRY_LEN: usize = 16 + 8;

/// The order in which a view takes the records of different partitions: by log time, and then by partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rank(u64);

impl Rank {
    #[must_use]
    pub fn of(log_time: TimestampMs, partition: u32) -> Rank {
        Rank(log_time.0.min(u64::MAX >> 16) << 16 | u64::from(partition))
    }
}

/// The ranks at which a new round begins, ascending.
///
/// # Errors
/// If the backup cannot be read, or there is no space for temporary files.
pub async fn round_starts(copier: &Copier, topic: &BackedUpTopic) -> Result<Vec<Rank>, RecoveryError> {
    let failed = |error| RecoveryError::disk(&std::env::temp_dir(), "written")(error);
    let mut keys = LastUses::new(KEYS_IN_MEMORY);
    for (number, partition) in (0..).zip(&topic.partitions).filter(|_| topic.partitions.len() > 1) {
        let mut reader = PartitionReader::new(copier, partition, false);
        while let Some(record) = reader.next_record().await? {
            record.key.iter().try_for_each(|key| keys.add(key, number, reader.log_time())).map_err(failed)?;
        }
    }
    keys.round_starts().map_err(failed)
}

/// The last rank of each key in each partition.
struct LastUses {
    /// By 112 bits of the key's hash, followed by the partition.
    ranks: HashMap<u128, u64>,
    len_max: usize,
    files: Vec<BufWriter<File>>,
}

impl LastUses {
    fn new(len_max: usize) -> LastUses {
        LastUses { ranks: HashMap::new(), len_max, files: Vec::new() }
    }

    /// A partition's records must be added in their order.
    fn add(&mut self, key: &[u8], partition: u16, time: TimestampMs) -> io::Result<()> {
        let hash = u128::from_le_bytes(blake3::hash(key).as_bytes().as_chunks().0[0]);
        self.ranks.insert(hash << 16 | u128::from(partition), Rank::of(time, partition.into()).0);
        if self.ranks.len() >= self.len_max {
            self.spill()?;
        }
        Ok(())
    }

    fn spill(&mut self) -> io::Result<()> {
        while self.files.len() < FILES {
            let path = std::env::temp_dir().join(format!("balsa-restore-{:032x}", rand::random::<u128>()));
            self.files
                .push(BufWriter::new(File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?));
            fs::remove_file(path)?;
        }
        for (id, rank) in self.ranks.drain() {
            let file = &mut self.files[(id >> 16) as usize % FILES];
            file.write_all(&id.to_le_bytes())?;
            file.write_all(&rank.to_le_bytes())?;
        }
        Ok(())
    }

    fn round_starts(mut self) -> io::Result<Vec<Rank>> {
        if !self.files.is_empty() {
            self.spill()?;
        }
        let mut conflicts = conflicts_in(self.ranks);
        for file in self.files {
            let mut file = file.into_inner()?;
            let count = file.stream_position()? / ENTRY_LEN as u64;
            file.rewind()?;
            let (mut file, mut ranks, mut id, mut rank) = (BufReader::new(file), HashMap::new(), [0; 16], [0; 8]);
            for _ in 0..count {
                file.read_exact(&mut id)?;
                file.read_exact(&mut rank)?;
                ranks.insert(u128::from_le_bytes(id), u64::from_le_bytes(rank));
            }
            conflicts.extend(conflicts_in(ranks));
        }
        // Starting each round as late as possible gives the fewest.
        conflicts.sort_unstable();
        let mut starts = Vec::new();
        for (winner, loser) in conflicts {
            if starts.last().is_none_or(|start: &Rank| start.0 <= loser) {
                starts.push(Rank(winner));
            }
        }
        Ok(starts)
    }
}

/// For each key in several partitions, its highest rank and the next lower one.
fn conflicts_in(ranks: HashMap<u128, u64>) -> Vec<(u64, u64)> {
    let mut uses = Vec::from_iter(ranks.into_iter().map(|(id, rank)| (id >> 16, rank)));
    uses.sort_unstable();
    let keys = uses.chunk_by(|one, other| one.0 == other.0);
    keys.filter_map(|uses| uses.last_chunk().map(|[(_, loser), (_, winner)]| (*winner, *loser))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    #[test]
    fn the_last_record_of_each_key_is_in_a_later_round_than_those_in_other_partitions() {
        for seed in 0..40 {
            let rng = &mut StdRng::seed_from_u64(seed);
            let records =
                Vec::from_iter((1..300).map(|step| (rng.gen_range(0..40_u8), rng.gen_range(0..3), step / 30)));
            let [starts, spilled] = [usize::MAX, 7].map(|len_max| {
                let mut keys = LastUses::new(len_max);
                records.iter().for_each(|&(key, at, time)| keys.add(&[key], at, TimestampMs(time)).unwrap());
                keys.round_starts().unwrap()
            });
            assert_eq!(starts, spilled);
            let round =
                |time, at: u16| starts.partition_point(|start| *start <= Rank::of(TimestampMs(time), at.into()));
            for (key, partition, time) in &records {
                let (_, last_partition, last) =
                    records.iter().filter(|it| it.0 == *key).max_by_key(|it| (it.2, it.1)).unwrap();
                assert!(
                    partition == last_partition || round(*time, *partition) < round(*last, *last_partition),
                    "seed {seed}, key {key}"
                );
            }
        }
    }

    #[test]
    fn adding_a_partition_costs_one_round() {
        let mut keys = LastUses::new(usize::MAX);
        (0..100).for_each(|key| keys.add(&[key], 0, TimestampMs(key.into())).unwrap());
        (0..100).for_each(|key| keys.add(&[key], (key % 2).into(), TimestampMs(1_000 + u64::from(key))).unwrap());
        assert_eq!(keys.round_starts().unwrap(), [Rank::of(TimestampMs(1_001), 1)]);
    }
}
