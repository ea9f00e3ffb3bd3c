//! Replays a journal's frames in order. Pure.
//!
//! Replay starts in a file with a complete checkpoint. There a group first appears with its checkpointed base or, if it
//! is new, with its first live base. Earlier frames of the group concern entries that the checkpoint repeats. In later
//! files every group is known, so checkpoint frames add nothing and are skipped.
//!
//! While a group's checkpoint is in progress its entries may have gaps, because live frames add newer entries above
//! those not yet repeated. No gaps remain once the checkpoint is complete.

use super::format::{FrameKind, BASE_VOIDS_ENTRIES, TOMBSTONES_WITH_GENERATIONS};
use super::frames::{base_of, entry_of, generation_of, hard_state_of};
use super::groups::{Group, Groups, StoredBase};
use super::scan::{GroupCommit, JournalFrame};
use balsa_common::ids::GroupId;
use bytes::Buf;
use raft::eraftpb::{Entry, HardState};
use std::collections::{BTreeMap, VecDeque};

/// Frames that are whole but make no sense: a program of another version wrote them, or a bug.
#[derive(Debug)]
pub(super) struct Nonsense {
    pub(super) position: u64,
    pub(super) group: GroupId,
    pub(super) reason: String,
}

struct Known {
    generation: u32,
    base: StoredBase,
    hard_state: HardState,
    entries: BTreeMap<u64, Entry>,
}

#[derive(Default)]
pub(super) struct Replay {
    groups: BTreeMap<GroupId, Known>,
    removed: BTreeMap<GroupId, u32>,
    /// Each state file that a frame referred to, with the epoch of the last file that does.
    state_files: BTreeMap<u64, u64>,
    group_commits: u64,
    /// The first file held a frame that says its checkpoint is complete.
    complete: bool,
}

/// What a replay amounts to.
pub(super) struct Replayed {
    pub(super) groups: Groups,
    pub(super) ids: Vec<GroupId>,
    pub(super) removed: BTreeMap<GroupId, u32>,
    pub(super) state_files: BTreeMap<u64, u64>,
    pub(super) group_commits: u64,
}

impl Replay {
    /// Replays one group commit. `first_file`: it is in the file where replay started.
    ///
    /// # Errors
    /// If a frame is invalid.
    pub(super) fn apply(&mut self, group_commit: &GroupCommit, first_file: bool) -> Result<(), Nonsense> {
        self.group_commits += 1;
        for frame in &group_commit.frames {
            self.apply_frame(frame, group_commit.header.epoch, first_file).map_err(|reason| Nonsense {
                position: frame.position,
                group: frame.header.group,
                reason: reason.to_owned(),
            })?;
        }
        Ok(())
    }

    fn apply_frame(&mut self, frame: &JournalFrame, epoch: u64, first_file: bool) -> Result<(), &'static str> {
        let (header, group) = (&frame.header, frame.header.group);
        if matches!(header.kind, FrameKind::Base | FrameKind::RestatedBase) {
            let base = base_of(header, &frame.payload).ok_or("the frame's base snapshot cannot be decoded")?;
            if let Some(file) = base.file {
                self.state_files.insert(file.id, epoch);
            }
            let generation = generation_of(header).ok_or("the frame's generation is invalid")?;
            if self.removed.get(&group).is_some_and(|removed| generation <= *removed) {
                return Ok(());
            }
            match header.kind {
                FrameKind::Base => {
                    self.move_base(group, generation, base, header.detail & BASE_VOIDS_ENTRIES != 0);
                }
                _ if first_file => self.restate(group, generation, base),
                _ => {}
            }
            return Ok(());
        }
        let known = self.groups.get_mut(&group);
        match header.kind {
            FrameKind::Entry | FrameKind::InlinedEntry | FrameKind::RestatedEntry => {
                let live = header.kind != FrameKind::RestatedEntry;
                let Some(known) = known.filter(|_| live || first_file) else { return Ok(()) };
                let entry = entry_of(header, &frame.payload).ok_or("the frame's entry cannot be decoded")?;
                if entry.index <= known.base.base.index.0 {
                    return Err("the entry is at or below its group's base snapshot");
                }
                if header.kind == FrameKind::Entry {
                    known.entries.split_off(&entry.index);
                }
                known.entries.insert(entry.index, entry);
            }
            FrameKind::HardState => {
                if let Some(known) = known {
                    known.hard_state = hard_state_of(header);
                }
            }
            FrameKind::RestatedHardState => {
                if let Some(known) = known.filter(|_| first_file) {
                    known.hard_state = hard_state_of(header);
                }
            }
            FrameKind::Removed => {
                let generation = generation_of(header).ok_or("the frame's generation is invalid")?;
                self.groups.remove(&group);
                self.removed.insert(group, generation);
            }
            FrameKind::RestatedTombstones => {
                let mut list = frame.payload.clone();
                let with_generations = header.detail & TOMBSTONES_WITH_GENERATIONS != 0;
                while list.remaining() >= if with_generations { 12 } else { 8 } {
                    let group = GroupId(list.get_u64_le());
                    self.removed.insert(group, if with_generations { list.get_u32_le() } else { 1 });
                }
            }
            FrameKind::CheckpointComplete => self.complete |= first_file,
            FrameKind::HardStateCopy | FrameKind::Base | FrameKind::RestatedBase => {}
        }
        Ok(())
    }

    fn move_base(&mut self, group: GroupId, generation: u32, base: StoredBase, voids: bool) {
        match self.groups.get_mut(&group) {
            Some(known) => {
                known.entries = if voids { BTreeMap::new() } else { known.entries.split_off(&(base.base.index.0 + 1)) };
                known.base = base;
            }
            None => self.restate(group, generation, base),
        }
    }

    fn restate(&mut self, group: GroupId, generation: u32, base: StoredBase) {
        self.removed.remove(&group); // a later replica than the one that was removed
        let (hard_state, entries) = Default::default();
        self.groups.insert(group, Known { generation, base, hard_state, entries });
    }

    pub(super) fn is_complete(&self) -> bool {
        self.complete
    }

    /// What it all amounts to.
    ///
    /// # Errors
    /// If a group's entries have a hole.
    pub(super) fn finish(self) -> Result<Replayed, Nonsense> {
        let mut groups = BTreeMap::new();
        for (id, known) in self.groups {
            let first = known.base.base.index.0 + 1;
            let entries: VecDeque<Entry> = known.entries.into_values().collect();
            if let Some((entry, index)) = entries.iter().zip(first..).find(|(entry, index)| entry.index != *index) {
                let reason = format!("entry {index} of group {id} is missing before entry {}", entry.index);
                return Err(Nonsense { position: 0, group: id, reason });
            }
            groups.insert(id, Group::new(known.generation, known.base, known.hard_state, entries));
        }
        let ids = groups.keys().copied().collect();
        let (removed, state_files, group_commits) = (self.removed, self.state_files, self.group_commits);
        Ok(Replayed { groups: Groups::new(groups, removed.clone()), ids, removed, state_files, group_commits })
    }
}
