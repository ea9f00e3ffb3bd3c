//! The group commits of one host: the writes for the next one, and the groups that wait for those in flight.

use balsa_common::ids::GroupId;
use balsa_storage::journal::GroupWrite;
use futures::channel::oneshot;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;

/// How the journal's disk does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncState {
    /// Syncs return in time.
    Well,
    /// One takes longer than the first bound: no leadership.
    Slow,
    /// One takes longer than the second bound: the node must end.
    Hung,
}

/// See the module's text.
#[derive(Default)]
pub(super) struct GroupCommits {
    /// Number of the next one.
    number: u64,
    writes: Vec<GroupWrite>,
    /// Groups that wait for one to be synced, by its number.
    waiting: BTreeMap<u64, Vec<GroupId>>,
    /// Removed replicas, whose files go, or are handed over, once the one with their tombstone is durable.
    removing: BTreeMap<u64, Vec<Removal>>,
    /// Those under way, each with the tick at which it was handed over.
    unsynced_since: VecDeque<(u64, u64)>,
    /// The tick of the last report that one is durable.
    synced_at: u64,
    /// The longest waits in the current period and in the previous one, in ticks.
    longest_waits: [u64; 2],
}

/// A replica that is removed for good.
#[derive(Debug)]
pub(super) struct Removal {
    pub group: GroupId,
    pub generation: u32,
    /// Who gets the directory of its files. Without anybody they go.
    pub new_owner: Option<oneshot::Sender<PathBuf>>,
}

/// Whom a report of the journal concerns.
pub(super) struct Synced {
    pub groups: Vec<GroupId>,
    pub removed: Vec<Removal>,
}

impl GroupCommits {
    /// Adds a write to the next one, and returns its number.
    pub fn add(&mut self, write: GroupWrite) -> u64 {
        let groups = self.waiting.entry(self.number).or_default();
        if groups.last() != Some(&write.group) {
            groups.push(write.group);
        }
        self.writes.push(write);
        self.number
    }

    /// Adds a replica's tombstone to it. With `erases`, the journal then overwrites the replica's entries.
    pub fn remove(&mut self, removal: Removal, erases: bool) {
        let Removal { group, generation, .. } = removal;
        self.removing.entry(self.number).or_default().push(removal);
        self.writes.push(GroupWrite { group, generation, removed: true, erases, ..GroupWrite::default() });
    }

    /// Number of the next one.
    pub fn next(&self) -> u64 {
        self.number
    }

    /// The next one, if there is anything to write; it is handed to the journal at this tick.
    pub fn take(&mut self, tick: u64) -> Option<(u64, Vec<GroupWrite>)> {
        if self.writes.is_empty() {
            return None;
        }
        self.unsynced_since.push_back((self.number, tick));
        self.number += 1;
        Some((self.number - 1, std::mem::take(&mut self.writes)))
    }

    /// All through `through` are durable.
    pub fn synced(&mut self, through: u64, tick: u64) -> Synced {
        self.synced_at = tick;
        while self.unsynced_since.pop_front_if(|(number, _)| *number <= through).is_some() {}
        Synced { groups: take(&mut self.waiting, through), removed: take(&mut self.removing, through) }
    }

    /// How the journal's disk does at this tick: how long the oldest one under way has not been synced, held against
    /// two bounds. The wait for the previous sync does not count towards the first.
    pub(crate) fn sync_state(&self, tick: u64, slow_ticks: u64, hung_ticks: u64) -> SyncState {
        match self.unsynced_since.front() {
            Some((_, since)) if tick - since >= hung_ticks => SyncState::Hung,
            Some((_, since)) if tick - self.synced_at.max(*since) >= slow_ticks => SyncState::Slow,
            _ => SyncState::Well,
        }
    }

    /// The longest that one has waited lately. Call it at each tick.
    pub fn write_ticks(&mut self, tick: u64, period_ticks: u64) -> u64 {
        let [current, previous] = &mut self.longest_waits;
        if tick.is_multiple_of(period_ticks) {
            *previous = std::mem::take(current);
        }
        *current = self.unsynced_since.front().map_or(0, |(_, since)| tick - since).max(*current);
        (*current).max(*previous)
    }

    /// Whether the tombstone of a replica is not durable yet.
    pub(crate) fn is_removing(&self, group: GroupId, generation: u32) -> bool {
        let mut removing = self.removing.values().flatten();
        removing.any(|removal| (removal.group, removal.generation) == (group, generation))
    }
}

/// Takes out all that waited for the group commits through `through`.
fn take<T>(waiting: &mut BTreeMap<u64, Vec<T>>, through: u64) -> Vec<T> {
    let later = waiting.split_off(&(through + 1));
    std::mem::replace(waiting, later).into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(group: u64) -> GroupWrite {
        GroupWrite { group: GroupId(group), generation: 1, ..GroupWrite::default() }
    }

    #[test]
    fn a_report_concerns_those_whose_writes_it_covers_each_once() {
        let mut commits = GroupCommits::default();
        assert_eq!([write(7), write(7)].map(|one| commits.add(one)), [0, 0]);
        commits.remove(Removal { group: GroupId(8), generation: 1, new_owner: None }, false);
        assert_eq!(commits.take(1).map(|(number, writes)| (number, writes.len())), Some((0, 3)));
        assert!(commits.take(1).is_none(), "there is nothing to write");
        assert_eq!((commits.add(write(9)), commits.next()), (1, 1));
        let removing =
            [(8, 1), (8, 2), (7, 1)].map(|(group, generation)| commits.is_removing(GroupId(group), generation));
        assert_eq!(removing, [true, false, false]);
        let Synced { groups, removed } = commits.synced(0, 0);
        assert_eq!((groups, removed.len(), removed[0].group), (vec![GroupId(7)], 1, GroupId(8)));
        assert!(!commits.is_removing(GroupId(8), 1));
        assert_eq!(commits.synced(1, 0).groups, [GroupId(9)]);
    }

    #[test]
    fn a_sync_that_hangs_is_slow_first_and_then_hung() {
        let mut commits = GroupCommits::default();
        for _ in 0..2 {
            commits.add(write(7));
            commits.take(10);
        }
        let states = [10, 11, 12, 13, 14].map(|tick| commits.sync_state(tick, 2, 4));
        assert_eq!(states, [SyncState::Well, SyncState::Well, SyncState::Slow, SyncState::Slow, SyncState::Hung]);
        commits.synced(1, 0);
        assert_eq!(commits.sync_state(14, 2, 4), SyncState::Well);
    }
}
