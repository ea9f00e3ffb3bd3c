//! The rule for moved replicas: their segments remain on the old node.
//!
//! The segments may be deleted when the topic is deleted, the partition is about to return, or disk space is low. The
//! rule therefore checks only nodes that have been healthy for a while. Nearly empty segments are not kept.

use super::machine::DATA_DIR;
use super::options::Options;
use super::standing::Ill;
use crate::rules::Rules;
use balsa::group::host::dir_name;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, ReplicaId};
use balsa::storage::disk::sim::SimDisk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// After so long a node has noticed that its disk has room again, and has removed what a snapshot replaced.
const SETTLED_US: u64 = 10_000_000;
/// A replica whose newest segment has this part of a full one is surely worth keeping.
const WORTH_KEEPING_PART: u64 = 16;

/// See the module's text.
pub struct SetAside {
    bytes_least: u64,
    hosted: BTreeMap<(u32, GroupId), ReplicaId>,
    /// Directories that must stay, by node.
    kept: BTreeMap<(u32, PathBuf), (GroupId, ReplicaId)>,
    /// Until when something was wrong with a node, or a snapshot replaced its files.
    ill_until_us: BTreeMap<u32, u64>,
}

impl SetAside {
    pub fn new(options: &Options) -> SetAside {
        let bytes_least = if options.over_budget { u64::MAX } else { options.segment_bytes / WORTH_KEEPING_PART };
        SetAside { bytes_least, hosted: BTreeMap::new(), kept: BTreeMap::new(), ill_until_us: BTreeMap::new() }
    }

    /// What is wrong from now on.
    pub fn ill(&mut self, now_us: u64, ill: &Ill) {
        self.ill_until_us.values_mut().for_each(|until_us| *until_us = now_us.min(*until_us));
        self.ill_until_us.extend(ill.nodes.iter().map(|node| (*node, u64::MAX)));
        self.kept.retain(|(node, _), _| !ill.nodes.contains(node));
    }

    /// A node's disk is made too small, so it may delete what it has set aside.
    pub fn lacks_space(&mut self, node: u32) {
        self.kept.retain(|(of, _), _| *of != node);
        self.hosted.retain(|(of, _), _| *of != node);
    }

    /// A step of a replica.
    pub fn observe(&mut self, now_us: u64, node: u32, group: GroupId, observed: &Observed<'_>) {
        match observed {
            Observed::Opened { replica, .. } => drop(self.hosted.insert((node, group), *replica)),
            Observed::Taken { effects, .. } if effects.installed => {
                let until_us = self.ill_until_us.entry(node).or_default();
                *until_us = now_us.max(*until_us);
            }
            _ => {}
        }
    }

    /// A node lets its replica of a group go. Whether its files must stay.
    pub fn goes(&mut self, now_us: u64, node: u32, group: GroupId, disk: &SimDisk) -> bool {
        let Some(replica) = self.hosted.remove(&(node, group)) else { return false };
        if self.ill_until_us.get(&node).is_some_and(|until_us| until_us.saturating_add(SETTLED_US) > now_us) {
            return false;
        }
        let dir = Path::new(DATA_DIR).join("groups").join(dir_name(group, replica.generation()));
        let is_segment = |path: &&PathBuf| path.starts_with(&dir) && path.extension().is_some_and(|it| it == "seg");
        let written = |path: &PathBuf| disk.content(path)?.iter().rposition(|byte| *byte != 0);
        // Older ones may be trimmed, and about to go.
        let bytes = disk.files().iter().filter(is_segment).max().and_then(written).unwrap_or_default();
        let stay = bytes as u64 >= self.bytes_least;
        self.kept.extend(stay.then_some(((node, dir), (group, replica))));
        stay
    }

    /// A node has removed a file or a directory. Answers what is wrong with that.
    pub fn removed(&mut self, node: u32, path: &Path, rules: &Rules) -> Option<String> {
        let (group, replica) = self.kept.remove(&(node, path.to_owned()))?;
        let may_go = rules.is_deleted(group) || rules.was_wanted_after(group, replica);
        (!may_go).then(|| format!("node {node} removes {}, which replica {replica} of {group} left", path.display()))
    }
}
