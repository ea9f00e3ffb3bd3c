//! Admission control for the journal. Over its cap, the journal accepts only a bounded amount of entries that free
//! space, and each Raft group's small *share*. The Raft groups that filled it therefore wait, and the others continue.
//! This module also limits what it accepts while its disk cannot keep up.

use balsa_common::ids::GroupId;
use balsa_storage::journal::GroupWrite;
use std::collections::{BTreeMap, VecDeque};

/// A journal's cap as a node's replicas know it, from its last report on.
#[derive(Debug)]
pub(crate) struct JournalCap {
    cap_bytes: u64,
    passed: bool,
    /// What was let by since the cap is passed.
    let_by_bytes: u64,
    /// The Raft groups of the internal topics.
    pub coordination: Vec<GroupId>,
    /// What each Raft group has used of its share, since the cap was passed or its base moved.
    shares: BTreeMap<GroupId, u64>,
    /// The sum of `shares`.
    shared_bytes: u64,
    /// Commands that were admitted, and whose Raft groups have yet to produce their writes.
    pub admitted_bytes: u64,
    /// What goes into the next group commit.
    next: EntryBytes,
    /// Group commits that are not synced.
    unsynced: VecDeque<(u64, EntryBytes)>,
    unsynced_bytes: EntryBytes,
    unsynced_bytes_max: u64,
}

/// Bytes of entries on their way to the disk.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct EntryBytes {
    all: u64,
    /// Those of groups that are led here.
    led: u64,
}

/// What an entry takes beside its command: its frame in the journal, its place in memory.
const ENTRY_OVERHEAD_BYTES: u64 = 128;

impl JournalCap {
    /// A journal of which nothing was reported yet.
    #[must_use]
    pub const fn new(cap_bytes: u64, unsynced_bytes_max: u64) -> Self {
        let none = EntryBytes { all: 0, led: 0 };
        JournalCap {
            cap_bytes,
            passed: false,
            let_by_bytes: 0,
            coordination: Vec::new(),
            shares: BTreeMap::new(),
            shared_bytes: 0,
            admitted_bytes: 0,
            next: none,
            unsynced: VecDeque::new(),
            unsynced_bytes: none,
            unsynced_bytes_max,
        }
    }

    /// A group's write is part of the next group commit; `leads` if the group is led here.
    pub fn adds(&mut self, write: &GroupWrite, leads: bool) {
        if write.base.is_some() {
            self.shared_bytes -= self.shares.remove(&write.group).unwrap_or(0);
        }
        let bytes = write.entry_bytes();
        self.next.all += bytes;
        self.next.led += if leads { bytes } else { 0 };
    }

    /// That group commit is on its way to the journal. Numbers ascend.
    pub fn submitted(&mut self, group_commit: u64) {
        let bytes = std::mem::take(&mut self.next);
        if bytes.all > 0 {
            self.unsynced.push_back((group_commit, bytes));
            self.unsynced_bytes.all += bytes.all;
            self.unsynced_bytes.led += bytes.led;
        }
    }

    /// All group commits through `group_commit` are durable.
    pub fn synced(&mut self, group_commit: u64) {
        while let Some((_, bytes)) = self.unsynced.pop_front_if(|(number, _)| *number <= group_commit) {
            self.unsynced_bytes.all -= bytes.all;
            self.unsynced_bytes.led -= bytes.led;
        }
    }

    pub fn is_coordination(&self, group: GroupId) -> bool {
        group == GroupId::CATALOG || self.coordination.contains(&group)
    }

    /// Whether so much waits for the disk, in memory, that these bytes should not be added. Small appends and
    /// coordination have some more room.
    #[must_use]
    pub fn is_behind(&self, group: GroupId, bytes: usize) -> bool {
        let max = self.unsynced_bytes_max;
        let extra = match self.is_coordination(group) {
            true => max,
            false if bytes as u64 <= max / 1_024 => max / 4,
            false => 0,
        };
        self.unsynced_bytes.all >= max + extra
    }

    /// Whether these bytes fit into the Raft group's share.
    pub fn has_share(&self, group: GroupId, bytes: usize) -> bool {
        let bytes = bytes as u64 + ENTRY_OVERHEAD_BYTES;
        let used = self.shares.get(&group).unwrap_or(&0) + bytes;
        match self.is_coordination(group) {
            true => used <= self.cap_bytes / 16,
            false => used <= self.cap_bytes / 512 && self.shared_bytes + bytes <= self.cap_bytes / 8,
        }
    }

    /// The same, and counts them if they do.
    pub fn take_share(&mut self, group: GroupId, bytes: usize) -> bool {
        let (fits, bytes) = (self.has_share(group, bytes), bytes as u64 + ENTRY_OVERHEAD_BYTES);
        if fits {
            *self.shares.entry(group).or_default() += bytes;
            self.shared_bytes += bytes;
        }
        fits
    }

    /// Whether the groups led here have used their half of that budget. They get no more, or they would starve other
    /// leaders, whose entries would be dropped and resent only after local clients had filled the budget again.
    #[must_use]
    pub(crate) const fn is_behind_with_led(&self) -> bool {
        self.unsynced_bytes.led >= self.unsynced_bytes_max / 2
    }

    /// Whether a leader here waits for the disk before it has `pending` bytes uncommitted. This keeps each sync short,
    /// however many partitions are busy.
    pub fn delays(&self, group: GroupId, pending: u64) -> bool {
        let max = self.unsynced_bytes_max;
        let limit = if pending <= max / 1_024 { max / 4 * 3 } else { max / 2 };
        self.admitted_bytes + self.next.led + self.unsynced_bytes.led >= limit && !self.is_coordination(group)
    }

    /// The journal says where it stands.
    pub fn reported(&mut self, passed: bool) {
        if !passed {
            (self.let_by_bytes, self.shares, self.shared_bytes) = Default::default();
        }
        self.passed = passed;
    }

    /// Whether it is beyond its cap.
    #[must_use]
    pub(crate) const fn is_passed(&self) -> bool {
        self.passed
    }

    /// Whether something of that size goes into the log of `group`, `vital` or not; what may is counted as gone in.
    /// Half of it is the catalog's alone: however many trims there were, a topic can be deleted.
    pub(crate) fn lets_by(&mut self, group: GroupId, vital: bool, bytes: usize) -> bool {
        if !self.passed {
            return true;
        }
        let let_by_bytes = self.let_by_bytes + bytes as u64 + ENTRY_OVERHEAD_BYTES;
        let most = if group == GroupId::CATALOG { self.cap_bytes / 8 } else { self.cap_bytes / 16 };
        let lets_by = vital && let_by_bytes <= most;
        if lets_by {
            self.let_by_bytes = let_by_bytes;
        }
        lets_by
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    const CAP_BYTES: u64 = 64 << 10;

    #[test]
    fn a_journal_is_behind_while_more_is_not_synced_than_may() {
        let mut cap = JournalCap::new(CAP_BYTES, CAP_BYTES);
        let entry = Entry { data: vec![7; CAP_BYTES as usize / 2].into(), ..Entry::default() };
        let write = GroupWrite { entries: vec![entry], ..GroupWrite::default() };
        for (group_commit, leads) in [(0, false), (1, true)] {
            assert!(!cap.is_behind(GroupId(7), 1_000) && !cap.is_behind_with_led());
            cap.adds(&write, leads);
            cap.submitted(group_commit);
        }
        cap.submitted(2);
        assert!(cap.is_behind(GroupId(7), 1_000) && cap.is_behind_with_led());
        cap.synced(0);
        assert!(!cap.is_behind(GroupId(7), 1_000) && cap.is_behind_with_led(), "half of the room is left for others");
        cap.adds(&write, false);
        cap.submitted(3);
        assert!(cap.is_behind(GroupId(7), 1_000));
        cap.synced(1);
        assert!(!cap.is_behind_with_led());
        cap.synced(3);
        assert_eq!(cap.unsynced_bytes, EntryBytes::default());
    }

    #[test]
    fn records_cannot_use_up_the_share_of_coordination_and_all_shares_are_bounded() {
        let (mut cap, keys) = (JournalCap::new(1 << 20, CAP_BYTES), GroupId(1));
        cap.coordination = vec![keys];
        cap.reported(true);
        let mut taken = |group| (0..10_000).take_while(|_| cap.take_share(group, 128)).count() * 256;
        assert_eq!((2..1_000).map(|group| taken(GroupId(group))).sum::<usize>(), 128 << 10);
        assert_eq!([taken(keys), taken(GroupId::CATALOG)], [64 << 10; 2]);
        cap.reported(false);
        assert!(cap.has_share(keys, 128) && cap.has_share(GroupId(2), 128));
    }

    #[test]
    fn below_the_cap_all_goes_in() {
        let mut cap = JournalCap::new(CAP_BYTES, CAP_BYTES);
        assert!(cap.lets_by(GroupId(7), false, 1 << 30) && !cap.is_passed());
    }

    #[test]
    fn beyond_the_cap_only_what_is_vital_goes_in_and_of_that_a_part() {
        let mut cap = JournalCap::new(CAP_BYTES, CAP_BYTES);
        let let_by = |cap: &mut JournalCap, group: GroupId| {
            (0..CAP_BYTES).take_while(|_| cap.lets_by(group, true, 20)).count() as u64
        };
        cap.reported(true);
        assert!(!cap.lets_by(GroupId::CATALOG, false, 0));
        assert_eq!(let_by(&mut cap, GroupId(7)), CAP_BYTES / 16 / (20 + ENTRY_OVERHEAD_BYTES));
        assert!(let_by(&mut cap, GroupId::CATALOG) >= CAP_BYTES / 16 / (20 + ENTRY_OVERHEAD_BYTES), "its half is left");
        cap.reported(true);
        assert!(!cap.lets_by(GroupId::CATALOG, true, 20), "saying it again makes no room");
        cap.reported(false);
        cap.reported(true);
        assert!(cap.lets_by(GroupId(7), true, 20));
    }
}
