//! Admission control for the journal. Over its cap, the journal accepts only a bounded amount of entries that free
//! space or that the catalog needs. This module also limits what it accepts while its disk cannot keep up.

use balsa_common::ids::GroupId;
use balsa_storage::journal::GroupWrite;
use std::collections::VecDeque;

/// A journal's cap as a node's replicas know it, from its last report on.
#[derive(Debug)]
pub(crate) struct JournalCap {
    cap_bytes: u64,
    passed: bool,
    /// What was let by since the cap is passed.
    let_by_bytes: u64,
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
    /// A journal of which nothing was reported yet. While it is beyond its cap, an eighth of the cap comes on top at
    /// most.
    #[must_use]
    pub const fn new(cap_bytes: u64, unsynced_bytes_max: u64) -> Self {
        let none = EntryBytes { all: 0, led: 0 };
        JournalCap {
            cap_bytes,
            passed: false,
            let_by_bytes: 0,
            next: none,
            unsynced: VecDeque::new(),
            unsynced_bytes: none,
            unsynced_bytes_max,
        }
    }

    /// A group's write is part of the next group commit; `leads` if the group is led here.
    pub fn adds(&mut self, write: &GroupWrite, leads: bool) {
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

    /// Whether so much waits for the disk, in memory, that nothing should be added.
    #[must_use]
    pub const fn is_behind(&self) -> bool {
        self.unsynced_bytes.all >= self.unsynced_bytes_max
    }

    /// Whether the groups led here have used their half of that budget. They get no more, or they would starve other
    /// leaders, whose entries would be dropped and resent only after local clients had filled the budget again.
    #[must_use]
    pub(crate) const fn is_behind_with_led(&self) -> bool {
        self.unsynced_bytes.led >= self.unsynced_bytes_max / 2
    }

    /// The journal says where it stands.
    pub fn reported(&mut self, passed: bool) {
        if !passed {
            self.let_by_bytes = 0;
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
            assert!(!cap.is_behind() && !cap.is_behind_with_led());
            cap.adds(&write, leads);
            cap.submitted(group_commit);
        }
        cap.submitted(2);
        assert!(cap.is_behind() && cap.is_behind_with_led());
        cap.synced(0);
        assert!(!cap.is_behind() && cap.is_behind_with_led(), "half of the room is left for others");
        cap.adds(&write, false);
        cap.submitted(3);
        assert!(cap.is_behind());
        cap.synced(1);
        assert!(!cap.is_behind_with_led());
        cap.synced(3);
        assert_eq!(cap.unsynced_bytes, EntryBytes::default());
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
