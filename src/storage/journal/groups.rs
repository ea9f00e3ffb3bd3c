//! The current contents of each group: base, hard state, and the entries after the base. Pure.
//!
//! The journal keeps them in memory so that it can write checkpoints; payloads are shared with their other users. This
//! module applies writes, rejects those that break the contract, and reports which groups should advance their base.
//! Invariant: a group's entries are contiguous and begin right after its base.

use super::base::Base;
use super::format::FRAME_HEADER_LEN;
use super::reference::bytes_in_place;
use super::{GroupWrite, JournalOptions};
use balsa_common::ids::{Digest, GroupId, LogIndex};
use balsa_common::kept_bytes::Room;
use raft::eraftpb::{Entry, HardState};
use std::collections::{btree_map, vec_deque, BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

/// A state that is too large to store inline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateFile {
    pub(super) id: u64,
    pub(super) len: u64,
    pub(super) digest: Digest,
}

/// A base as the journal holds it: with its state, or with the name of the file that has it.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct StoredBase {
    /// Its `state` is empty when `file` has it.
    pub(super) base: Base,
    pub(super) file: Option<StateFile>,
}

/// What the journal holds of one group.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Group {
    /// Of this node's replica.
    pub(super) generation: u32,
    pub(super) base: StoredBase,
    pub(super) hard_state: HardState,
    pub(super) entries: VecDeque<Entry>,
    room: Room,
    /// Bytes that a restatement of base and hard state takes.
    fixed_bytes: u64,
    /// Bytes of the entries, as if none were in place.
    entry_bytes: u64,
    /// The part of `entry_bytes` that is in place, and so is never restated.
    in_place_bytes: u64,
    /// `entry_bytes` when the group was last asked to move its base.
    asked_at: Option<u64>,
    /// The last index when quiet groups were last looked for.
    looked_at: LogIndex,
}

impl Group {
    pub(super) fn new(generation: u32, base: StoredBase, hard_state: HardState, entries: VecDeque<Entry>) -> Group {
        let fixed_bytes = fixed_bytes(&base);
        let in_place_bytes = entries.iter().map(bytes_in_place).sum();
        let entry_bytes = entries.iter().map(whole_bytes).sum();
        Group {
            generation,
            base,
            hard_state,
            entries,
            room: Room::default(),
            fixed_bytes,
            entry_bytes,
            in_place_bytes,
            asked_at: None,
            looked_at: LogIndex(0),
        }
    }

    pub(super) fn last_index(&self) -> LogIndex {
        LogIndex(self.base.base.index.0 + self.entries.len() as u64)
    }

    /// The entries from `index` on.
    pub(super) fn entries_from(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let skip = index.saturating_sub(self.base.base.index.0 + 1) as usize;
        self.entries.range(skip.min(self.entries.len())..)
    }

    /// Bytes that its restatement takes.
    pub(super) fn bytes(&self) -> u64 {
        self.fixed_bytes + self.entry_bytes - self.in_place_bytes
    }

    /// What its entries take if it was asked to move its base, and has not yet.
    fn asked_bytes(&self) -> u64 {
        self.asked_at.map_or(0, |_| self.entry_bytes)
    }

    /// Whether a base invalidates all entries: it is beyond them, or the entry at its index has a different term.
    fn voided_by(&self, base: &Base) -> bool {
        let held = base.index.0.checked_sub(self.base.base.index.0 + 1);
        match held.map(|at| self.entries.get(at as usize)) {
            None => false,
            Some(None) => true,
            Some(Some(entry)) => entry.term != base.term.0,
        }
    }

    fn move_base(&mut self, base: StoredBase, voids: bool) {
        let forgotten = if voids { self.entries.len() } else { (base.base.index.0 - self.base.base.index.0) as usize };
        for entry in self.entries.drain(..forgotten) {
            self.entry_bytes -= whole_bytes(&entry);
            self.in_place_bytes -= bytes_in_place(&entry);
        }
        self.entries.shrink_to(2 * self.entries.len());
        self.fixed_bytes = fixed_bytes(&base);
        self.base = base;
        self.asked_at = None;
    }

    /// Takes over entries, in place of those from the first one on. Returns the position of that one.
    fn append(&mut self, entries: Vec<Entry>) -> Result<usize, String> {
        let Some(first) = entries.first().map(|first| first.index) else { return Ok(self.entries.len()) };
        let (base, last) = (self.base.base.index, self.last_index());
        if first <= base.0 || first > last.0 + 1 {
            return Err(format!("entry {first} does not continue a log that holds ({base}, {last}]"));
        }
        let kept = (first - base.0 - 1) as usize;
        for entry in self.entries.drain(kept..) {
            self.entry_bytes -= whole_bytes(&entry);
            self.in_place_bytes -= bytes_in_place(&entry);
        }
        for (entry, index) in entries.into_iter().zip(first..) {
            if entry.index != index {
                return Err(format!("found entry {} where {index} was expected", entry.index));
            }
            let data = self.room.keep_copy(entry.data, self.entry_bytes as usize);
            let entry = Entry { data, ..entry };
            self.entry_bytes += whole_bytes(&entry);
            self.in_place_bytes += bytes_in_place(&entry);
            self.entries.push_back(entry);
        }
        Ok(kept)
    }

    /// Replaces entries, which may be references, with their whole form.
    fn inline(&mut self, entries: Vec<Entry>) -> Result<(), String> {
        for entry in entries {
            let at = entry.index.checked_sub(self.base.base.index.0 + 1);
            let Some(held) = at.and_then(|at| self.entries.get_mut(at as usize)).filter(|it| it.term == entry.term)
            else {
                return Err(format!("entry {} of term {} is not in the log", entry.index, entry.term));
            };
            self.entry_bytes = self.entry_bytes - whole_bytes(held) + whole_bytes(&entry);
            self.in_place_bytes -= bytes_in_place(held);
            *held = entry;
        }
        Ok(())
    }

    /// Whether its own entries are a reason to ask it for a new base.
    fn is_due(&self, base_move_bytes: u64) -> bool {
        self.entry_bytes >= self.asked_at.unwrap_or(0) + base_move_bytes
    }
}

pub(super) fn entry_bytes(entry: &Entry) -> u64 {
    (FRAME_HEADER_LEN + entry.data.len() + entry.context.len()) as u64
}

/// The bytes that an entry takes in memory until the base passes it, and in the journal after a restart.
fn whole_bytes(entry: &Entry) -> u64 {
    entry_bytes(entry) + bytes_in_place(entry)
}

/// Base and hard state, with the latter's copy in sectors of its own.
fn fixed_bytes(base: &StoredBase) -> u64 {
    (FRAME_HEADER_LEN * 3 + base.base.encoded_len() + STATE_REFERENCE_LEN) as u64
}

pub(super) const STATE_REFERENCE_LEN: usize = 48;
/// Bytes that a restated tombstone takes at most.
const TOMBSTONE_LEN: u64 = 12;

/// How much waits for bases to move.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pressure {
    /// Bytes of entries after their bases, over all groups.
    pub bytes: u64,
    /// The same per group, largest first; groups without entries are left out.
    pub groups: Vec<(GroupId, u64)>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Groups {
    groups: BTreeMap<GroupId, Group>,
    /// Groups that were removed, with the generation of the last replica. Invariant: none of them is in `groups`.
    removed: BTreeMap<GroupId, u32>,
    entry_bytes: u64,
    /// The sum of [`Group::bytes`].
    restated_bytes: u64,
    /// What of `entry_bytes` is of groups that were asked to move their bases.
    asked_bytes: u64,
    over_cap: bool,
    /// Groups whose own entries may be a reason to ask them for new bases; some of them several times.
    due: Vec<GroupId>,
}

/// What a write did, as far as the frames must tell it.
#[derive(Default)]
pub(super) struct WriteEffects<'a> {
    /// Of this node's replica.
    pub(super) generation: u32,
    /// The base that the write carried voids all entries.
    pub(super) base_voids_entries: bool,
    /// Term or vote changed: the hard state is written twice.
    pub(super) promise_changed: bool,
    /// The entries that the write appended.
    pub(super) entries: vec_deque::Iter<'a, Entry>,
    /// The state file that nobody needs from here on.
    pub(super) superseded: Option<u64>,
}

impl Groups {
    pub(super) fn new(groups: BTreeMap<GroupId, Group>, removed: BTreeMap<GroupId, u32>) -> Groups {
        let entry_bytes = groups.values().map(|group| group.entry_bytes).sum();
        let restated_bytes = groups.values().map(Group::bytes).sum();
        let due = groups.keys().copied().collect();
        Groups { groups, removed, entry_bytes, restated_bytes, asked_bytes: 0, over_cap: false, due }
    }

    pub(super) fn get(&self, group: GroupId) -> Option<&Group> {
        self.groups.get(&group)
    }

    /// The first group after `after`.
    pub(super) fn next_after(&self, after: Option<GroupId>) -> Option<GroupId> {
        self.groups.range(above(after)).next().map(|(id, _)| *id)
    }

    /// The first tombstones after `after`, at most `count`.
    pub(super) fn tombstones_after(&self, after: Option<GroupId>, count: usize) -> Vec<(GroupId, u32)> {
        let of = |(group, generation): (&GroupId, &u32)| (*group, *generation);
        self.removed.range(above(after)).take(count).map(of).collect()
    }

    /// Bytes that a restatement of all groups after `after`, and of the tombstones, takes.
    pub(super) fn bytes_after(&self, after: Option<GroupId>) -> u64 {
        let groups: u64 = self.groups.range(above(after)).map(|(_, group)| group.bytes()).sum();
        groups + TOMBSTONE_LEN * self.removed.len() as u64
    }

    /// Bytes that a restatement of everything takes.
    pub(super) fn restated_bytes(&self) -> u64 {
        self.restated_bytes + TOMBSTONE_LEN * self.removed.len() as u64
    }

    /// Applies a write, whose entries stay here; `base` is its base as it is to be stored.
    ///
    /// # Errors
    /// Why the write breaks the contract; part of it may have been applied.
    pub(super) fn apply(
        &mut self,
        write: GroupWrite,
        base: Option<StoredBase>,
        options: &JournalOptions,
    ) -> Result<WriteEffects<'_>, String> {
        let id = write.group;
        let generation = write.generation.max(1);
        if let Some(removed) = self.removed.get(&id).copied() {
            let returns = !write.removed && write.base.is_some() && generation > removed;
            if !returns {
                return Err(format!("replicas of generation {removed} and below were permanently removed"));
            }
            self.removed.remove(&id);
        }
        if write.removed {
            let generation = self.groups.get(&id).map_or(generation, |group| group.generation);
            return Ok(WriteEffects { generation, superseded: self.remove(id, generation), ..WriteEffects::default() });
        }
        let mut outcome = WriteEffects::default();
        let (group, base) = match self.groups.entry(id) {
            btree_map::Entry::Occupied(place) => (place.into_mut(), base),
            btree_map::Entry::Vacant(place) => {
                let base = base.ok_or("the first write has no base snapshot")?;
                outcome.base_voids_entries = true;
                self.restated_bytes += fixed_bytes(&base);
                (place.insert(Group::new(generation, base, HardState::default(), VecDeque::new())), None)
            }
        };
        outcome.generation = group.generation;
        let (entry_bytes, restated_bytes, asked_bytes) = (group.entry_bytes, group.bytes(), group.asked_bytes());
        if let Some(base) = base {
            let (from, to) = (group.base.base.index, base.base.index);
            if to < from {
                return Err(format!("base snapshot {to} is older than the current one, {from}"));
            }
            outcome.superseded = group.base.file.map(|file| file.id);
            outcome.base_voids_entries = group.voided_by(&base.base);
            group.move_base(base, outcome.base_voids_entries);
        }
        if let Some(hard_state) = write.hard_state {
            let (before, after) = (&group.hard_state, &hard_state);
            outcome.promise_changed = (before.term, before.vote) != (after.term, after.vote);
            group.hard_state = hard_state;
        }
        let appended = if write.inlines {
            group.inline(write.entries)?;
            group.entries.len()
        } else {
            group.append(write.entries)?
        };
        self.entry_bytes = self.entry_bytes - entry_bytes + group.entry_bytes;
        self.restated_bytes = self.restated_bytes - restated_bytes + group.bytes();
        self.asked_bytes = self.asked_bytes - asked_bytes + group.asked_bytes();
        outcome.entries = group.entries.range(appended..);
        if group.is_due(options.base_move_bytes) {
            self.due.push(id);
        }
        Ok(outcome)
    }

    /// Forgets a group for good. Returns the state file that only it referred to.
    fn remove(&mut self, id: GroupId, generation: u32) -> Option<u64> {
        self.removed.insert(id, generation);
        let gone = self.groups.remove(&id)?;
        self.entry_bytes -= gone.entry_bytes;
        self.restated_bytes -= gone.bytes();
        self.asked_bytes -= gone.asked_bytes();
        gone.base.file.map(|file| file.id)
    }

    pub(super) fn forget_removed(&mut self, groups: &[GroupId]) {
        groups.iter().for_each(|group| _ = self.removed.remove(group));
    }

    pub(super) fn pressure(&self) -> Pressure {
        let mut groups: Vec<_> =
            self.groups.iter().map(|(id, group)| (*id, group.entry_bytes)).filter(|(_, bytes)| *bytes > 0).collect();
        groups.sort_by_key(|(id, bytes)| (std::cmp::Reverse(*bytes), *id));
        Pressure { bytes: self.entry_bytes, groups }
    }

    /// Whom to ask for a new base now, and whether the cap is passed; `None` when there is nothing new to say.
    ///
    /// A group is asked when its own entries pass the bound. It is also asked when it is one of the largest and all
    /// groups together pass three quarters of the cap. It is asked again only after it grew by the bound once more, or
    /// moved its base meanwhile.
    ///
    /// Groups are asked late, and few at a time: each base costs its segment a sync, so each group should have grown as
    /// much as it can by then.
    pub(super) fn wanted_bases(&mut self, options: &JournalOptions) -> Option<(Vec<GroupId>, bool)> {
        let over_cap = self.entry_bytes > options.restated_bytes_max;
        let crossed = std::mem::replace(&mut self.over_cap, over_cap) != over_cap;
        let mut asked = Vec::new();
        for id in std::mem::take(&mut self.due) {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            if group.is_due(options.base_move_bytes) {
                self.asked_bytes -= group.asked_bytes();
                group.asked_at = Some(group.entry_bytes);
                self.asked_bytes += group.asked_bytes();
                asked.push(id);
            }
        }
        debug_assert_eq!(self.asked_bytes, self.groups.values().map(Group::asked_bytes).sum::<u64>());
        let (ask_from, ask_down_to) = (options.restated_bytes_max / 4 * 3, options.restated_bytes_max / 16 * 11);
        if self.entry_bytes > ask_from {
            // Beyond the cap nobody waits for those that were asked: one that is cut off from its leader can't move its
            // base.
            let asked_bytes = if over_cap { 0 } else { self.asked_bytes };
            let missing = (self.entry_bytes - ask_down_to).saturating_sub(asked_bytes);
            // `ask_largest` looks at all groups. So it is not called for every few bytes, nor in vain.
            if missing >= options.restated_bytes_max / 32 && self.asked_bytes < self.entry_bytes {
                self.ask_largest(missing, &mut asked, |_| true);
            }
        }
        (crossed || !asked.is_empty()).then_some((asked, over_cap))
    }

    /// Whether quiet groups are worth looking for: those that were not asked hold more than a sixteenth of the cap.
    pub(super) fn has_large_backlog(&self, options: &JournalOptions) -> bool {
        self.entry_bytes - self.asked_bytes > options.restated_bytes_max / 16
    }

    /// Groups that received nothing since the last call, to be asked for a new base now, and whether the cap is passed;
    /// `None` if there are none, or little is held.
    ///
    /// Nothing else would make a node forget what it holds of groups that fell silent, in the journal and in their
    /// caches, and each start would read it again. Each base costs a sync. So a node at rest asks for an eighth of the
    /// cap at a time, and one that appends to other groups for a sixteenth of that.
    pub(super) fn quiet_bases(&mut self, options: &JournalOptions, at_rest: bool) -> Option<(Vec<GroupId>, bool)> {
        let mut quiet = BTreeSet::new();
        for (id, group) in &mut self.groups {
            let last = group.last_index();
            if std::mem::replace(&mut group.looked_at, last) == last {
                quiet.insert(*id);
            }
        }
        let mut asked = Vec::new();
        if self.has_large_backlog(options) {
            let bytes = options.restated_bytes_max / if at_rest { 8 } else { 128 };
            self.ask_largest(bytes, &mut asked, |id| quiet.contains(&id));
        }
        (!asked.is_empty()).then_some((asked, self.over_cap))
    }

    /// Asks the largest of these groups that were not asked until they hold `missing` bytes together.
    fn ask_largest(&mut self, mut missing: u64, asked: &mut Vec<GroupId>, of: impl Fn(GroupId) -> bool) {
        for (id, bytes) in self.pressure().groups {
            let Some(group) = self.groups.get_mut(&id).filter(|group| group.asked_at.is_none() && of(id)) else {
                continue;
            };
            group.asked_at = Some(bytes);
            self.asked_bytes += bytes;
            asked.push(id);
            missing = missing.saturating_sub(bytes);
            if missing == 0 {
                break;
            }
        }
    }
}

fn above(after: Option<GroupId>) -> (Bound<GroupId>, Bound<GroupId>) {
    (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}
