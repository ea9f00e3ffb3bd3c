//! Corrupts the files of a node, within the damage budget.
//!
//! Data loss affects a node only if all committed data is on a majority without that node, and no other node has corrupt
//! files. Corruption favours idle nodes and their latest writes.

use super::shared::End;
use super::world::World;
use crate::faults::FaultClass;
use balsa_common::ids::GroupId;
use balsa_storage::disk::{read_file, Disk};
use futures::FutureExt;
use std::path::{Path, PathBuf};

impl World {
    /// Whether the budget allows to lose what a node has.
    pub(super) fn may_damage(&self, node: u32) -> bool {
        if self.shared.options.over_budget {
            return true;
        }
        let others_sound = self.nodes.iter().enumerate().all(|(other, at)| other as u32 == node || !at.rotted);
        others_sound && self.shared.rules.can_spare(node) && self.found.keys().all(|group| self.is_settled(*group))
    }

    /// Whether a group is led and no change of its members is on its way: one that is not known to be committed could
    /// make voters of replicas that are gone.
    fn is_settled(&self, group: GroupId) -> bool {
        let leader = self.leader_of(group).and_then(|leader| self.nodes[leader as usize].process.as_ref());
        leader.and_then(|process| process.host.get(group)).is_some_and(|hosted| hosted.replica.status().settled)
    }

    /// More often than not a node that was idle until now, if there is one: all that it holds is on record as synced.
    fn rather_idle(&mut self, node: u32) -> u32 {
        let is_idle = |node: &u32| self.nodes[*node as usize].process.as_ref().is_some_and(|process| process.is_marked);
        let idle: Vec<u32> = self.all().into_iter().filter(is_idle).collect();
        match self.mischief.chance.ratio(2, 3) {
            true => self.mischief.chance.pick(&idle).unwrap_or(node),
            false => node,
        }
    }

    /// Files of a node that is down are damaged.
    pub(super) fn rot(&mut self, class: FaultClass, node: u32) {
        let node = self.rather_idle(node);
        if !self.mischief.old.contains_key(&node) || self.mischief.chance.ratio(1, 3) {
            self.mischief.old.insert(node, self.nodes[node as usize].home.disk.fork());
        }
        if !self.may_damage(node) || !self.nodes[node as usize].home.is_founded {
            return;
        }
        self.end(node, End::Kill);
        let Some(path) = self.some_file(node) else { return };
        let group_commit = self.some_group_commit(node);
        let path = group_commit.as_ref().map_or(path, |(path, ..)| path.clone());
        let chance = &mut self.mischief.chance;
        let at = &mut self.nodes[node as usize];
        let disk = at.home.disk.clone();
        let content = read_file(&disk, &path, u64::MAX).now_or_never().and_then(Result::ok).unwrap_or_default();
        let len = content.len().max(1) as u64;
        let end = content.iter().rposition(|byte| *byte != 0).map_or(len, |last| last as u64 + 1);
        // Often what was written last: that is what could be taken for torn.
        let place = match group_commit {
            Some((_, from, bytes)) if from + bytes <= len => chance.within(from..from + bytes),
            _ if chance.ratio(1, 2) => chance.within(end.saturating_sub(600)..end),
            _ => chance.below(len),
        };
        let done = match class {
            FaultClass::RotBit => disk.flip(&path, place, 1 << chance.below(8)),
            FaultClass::RotBlock => {
                let block = place / 512 * 512;
                disk.zero_block(&path, block, 512.min(len - block))
            }
            _ if chance.ratio(1, 2) => disk.lose_file(&path),
            _ => self.mischief.old.get(&node).is_some_and(|old| disk.restore_file_from(old, &path)),
        };
        if done {
            at.rotted = true;
            at.rots += 1;
            at.rotted_at = self.shared.now;
            // Of two that rot while a node is down, one may be what proves the other's end.
            let unproven = !at.was_marked || at.rots > 1;
            let is_in = |(file, from, bytes): &(PathBuf, u64, u64)| {
                *file == path && (class == FaultClass::RotFile || (*from..from + bytes).contains(&place))
            };
            // What went without a trace leaves the one before it without a successor.
            let last = if at.rots > 1 { at.last_group_commits.len() } else { 1 };
            at.last_group_commits_struck |=
                class != FaultClass::RotBit && at.last_group_commits.iter().rev().take(last).any(is_in);
            at.rotted_unmarked |= unproven && path.starts_with(super::disk::JOURNAL_DIR);
            if at.rotted_unmarked {
                self.shared.rules.node_down(node, crate::rules::Down::Damaged);
            }
            self.struck(class);
            self.shared
                .event(node, "rot", &[class as u64, len], || format!("{class} in {} of {len} B", path.display()));
        }
    }

    /// One of the group commits that were written last before the node went down, more often than not the very last:
    /// that could be taken for torn.
    fn some_group_commit(&mut self, node: u32) -> Option<(PathBuf, u64, u64)> {
        let group_commits = self.nodes[node as usize].last_group_commits.clone();
        let before = if self.mischief.chance.ratio(2, 3) { 0 } else { self.mischief.chance.below(3) as usize };
        let wanted = self.mischief.chance.ratio(1, 2);
        group_commits.into_iter().rev().nth(before).filter(|_| wanted)
    }

    fn some_file(&mut self, node: u32) -> Option<PathBuf> {
        let disk = self.nodes[node as usize].home.disk.clone();
        let mut dirs = vec![PathBuf::from(super::disk::JOURNAL_DIR)];
        if self.mischief.chance.ratio(1, 2) {
            dirs =
                self.found.keys().map(|group| Path::new(super::disk::GROUPS_DIR).join(group.0.to_string())).collect();
        }
        let list = |dir: &PathBuf| disk.list(dir).now_or_never().and_then(Result::ok).unwrap_or_default();
        let files: Vec<PathBuf> = dirs.iter().flat_map(list).collect();
        let at = self.mischief.chance.below(files.len().max(1) as u64) as usize;
        files.into_iter().nth(at)
    }
}
