//! The newest entries of an index, in memory. Adding one is cheap, because every record of an indexed topic pays for it.

use super::{Coverage, Entry, Order, FOUND_MAX};
use balsa_common::ids::Offset;
use std::ops::Range;

const NONE: u32 = u32::MAX;

#[derive(Default)]
pub struct Table {
    pub coverage: Coverage,
    /// By offset.
    entries: Vec<Entry>,
    /// For each entry, the previous one in its bucket.
    previous: Vec<u32>,
    /// The last entry of each bucket. Invariant: none, or a power of two that is at least the number of entries.
    buckets: Vec<u32>,
}

impl Table {
    /// An empty table that continues after `earlier`.
    #[must_use]
    pub fn after(earlier: &Coverage) -> Table {
        let coverage = Coverage { offsets: earlier.offsets.end..earlier.offsets.end, ..earlier.clone() };
        Table { coverage, ..Table::default() }
    }

    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The offsets must ascend.
    pub fn add(&mut self, entries: &[Entry]) {
        self.entries.extend_from_slice(entries);
        if self.entries.len() > self.buckets.len() {
            self.buckets = vec![NONE; (2 * self.entries.len()).next_power_of_two()];
            self.previous.clear();
        }
        for at in self.previous.len()..self.entries.len() {
            let bucket = self.bucket_of(self.entries[at].0);
            self.previous.push(std::mem::replace(&mut self.buckets[bucket], at as u32));
        }
    }

    fn bucket_of(&self, hash: u64) -> usize {
        hash as usize & self.buckets.len().wrapping_sub(1)
    }

    /// The first offsets with this hash; none only if there are none.
    #[must_use]
    pub fn find(&self, hash: u64, within: &Range<Offset>, order: Order) -> Vec<Offset> {
        let some = |at: u32| (at != NONE).then_some(at as usize);
        let last = self.buckets.get(self.bucket_of(hash)).copied().and_then(some);
        let chain = std::iter::successors(last, |at| some(self.previous[*at])).map(|at| self.entries[at]);
        let descending = chain.take_while(|(_, offset)| *offset >= within.start);
        let found = descending.filter(|(other, offset)| *other == hash && *offset < within.end).map(|entry| entry.1);
        match order {
            Order::NewestFirst => found.take(FOUND_MAX).collect(),
            Order::OldestFirst => order.first_of(Vec::from_iter(found).into_iter().rev()),
        }
    }
}
