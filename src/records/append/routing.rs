//! Chooses the partitions of a record.

use super::AppendOptions;
use crate::input::Item;
use balsa_client::Partitioner;
use std::ops::Range;

#[derive(Clone)]
pub(super) struct Routing {
    pub partitions: u32,
    partition: Option<u32>,
    partitioner: Partitioner,
    to_all: bool,
    /// Records without a key go to partitions by their number, so that another run makes the same choice.
    in_turn: bool,
}

impl Routing {
    pub fn new(args: &AppendOptions, partitions: u32, of_index: Option<Partitioner>) -> Routing {
        let AppendOptions { partition, partitioner, all_partitions: to_all, .. } = *args;
        let partitioner = partitioner.or(of_index).unwrap_or_default();
        Routing { partitions: partitions.max(1), partition, partitioner, to_all, in_turn: args.session.is_some() }
    }

    fn named(&self, item: &Item<'_>) -> Option<u32> {
        self.partition.or(item.extra.and_then(|extra| extra.partition_kept))
    }

    /// `None` stands for any partition. Records are numbered from 0.
    pub fn of(&self, item: &Item<'_>, key: Option<&[u8]>, number: u64) -> impl Iterator<Item = Option<u32>> + use<> {
        let by_key = || Some(self.partitioner.partition(key?, self.partitions));
        let one = self
            .named(item)
            .or_else(by_key)
            .or_else(|| self.in_turn.then(|| (number % u64::from(self.partitions)) as u32));
        let (all, one): (Range<u32>, _) = if self.to_all { (0..self.partitions, None) } else { (0..0, Some(one)) };
        all.map(Some).chain(one)
    }
}
