//! The keys of a sharded election, and each worker's share. Workers in other languages follow the same rules, which
//! `docs/command-line.md` lists.

use crate::observer::below;
use balsa_client::KeyEntry;
use bytes::Bytes;

/// An election that has a leader for each of its shards.
#[derive(Clone)]
pub(crate) struct Shards {
    pub name: String,
    pub count: u32,
}

impl Shards {
    /// All of its keys begin with this.
    pub fn prefix(&self) -> String {
        format!("{}.", self.name)
    }

    /// The name of a shard's election, and of its fence.
    pub fn election(&self, shard: u32) -> String {
        format!("{}.{shard}", self.name)
    }

    /// Workers register below this name, as the contenders of an election do.
    pub(super) fn registry(&self) -> String {
        format!("{}.workers", self.name)
    }

    /// The registrations among `entries`, oldest first.
    pub(super) fn workers<'a>(&self, entries: &'a [KeyEntry]) -> Vec<&'a KeyEntry> {
        let mut workers = Vec::from_iter(below(entries, self.registry().as_bytes()));
        workers.sort_by_key(|entry| entry.created);
        workers
    }

    /// How many shards the worker with this lease should hold; `None` if it is not registered.
    pub(super) fn quota(&self, entries: &[KeyEntry], lease: i64) -> Option<usize> {
        let workers = self.workers(entries);
        let own = key(&self.registry(), lease);
        let rank = workers.iter().position(|entry| entry.key == own)?;
        Some(share(self.count as usize, workers.len(), rank))
    }
}

/// A contender's key.
pub(super) fn key(name: &str, lease: i64) -> Bytes {
    format!("{name}/{lease:x}").into()
}

fn share(shards: usize, workers: usize, rank: usize) -> usize {
    shards / workers + usize::from(rank < shards % workers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_workers_get_the_remainder() {
        let shares = |shards, workers| Vec::from_iter((0..workers).map(|rank| share(shards, workers, rank)));
        assert_eq!(shares(6, 3), [2, 2, 2]);
        assert_eq!(shares(6, 4), [2, 2, 1, 1]);
        assert_eq!(shares(2, 3), [1, 1, 0]);
    }
}
