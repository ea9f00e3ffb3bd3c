//! Corrupts files while their node is down: one file, two files on one node, or one file on each of several nodes,
//! which is restored a moment later.

use super::super::machine::{End, Machine};
use super::super::upgrades::same_life;
use super::{Action, FaultClass, Strikes, Struck};
use crate::faults::Meeting;
use balsa::group::host::replica_of_dir;
use balsa::state::catalog::TopicKind;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::Rng;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A bit that is to be turned back.
#[derive(Clone, Debug)]
pub struct Rotten {
    pub(super) node: u32,
    path: PathBuf,
    position: u64,
    mask: u8,
    /// What the file is like with it.
    content: blake3::Hash,
}

impl Strikes {
    /// Ends a node, if it runs, and damages one of its files, or two.
    pub(super) fn rot(&mut self, class: FaultClass, is_twice: bool) -> Option<Struck> {
        let node = self.may_be_damaged()?;
        let machine = self.machine(node);
        let disk = machine.disk();
        // A class of files first: there are many more segments than identities.
        let mut classes: BTreeMap<&'static str, Vec<PathBuf>> = BTreeMap::new();
        for path in disk.files() {
            classes.entry(class_of(&path)).or_default().push(path);
        }
        let kinds: Vec<&'static str> = classes.keys().copied().collect();
        let path = classes[*kinds.choose(&mut self.rng)?].choose(&mut self.rng)?.clone();
        machine.end(End::Kill);
        if self.options.over_budget && class_of(&path) == "journal" && !machine.is_marked() {
            // The gap of promise 6: what rots there is taken for a torn write, and with too many damaged nobody else
            // has it.
            return None;
        }
        let mut text = self.damage(&machine, &path, class)?;
        self.damaged.insert(node);
        let other = is_twice.then(|| self.partner(&path, &disk.files())).flatten();
        if let Some(more) = other.and_then(|other| self.damage(&machine, &other, class)) {
            self.stage.met(Meeting::TwoFilesDamaged, node);
            text = format!("{text}; {more}");
        }
        Some((node, text))
    }

    /// An index is derived data, so any number of nodes may lose theirs.
    pub(super) fn damage_indexes(&mut self, node: u32) {
        let disk = self.machine(node).disk();
        for path in disk.files().into_iter().filter(|path| class_of(path) == "index") {
            let position = self.rng.gen_range(0..disk.content(&path).map_or(1, |content| used(&content)));
            if disk.flip(&path, position, 1) {
                self.stage.hit("rot.index");
                self.event(node, "rot", || format!("{} byte {position}", path.display()));
            }
        }
    }

    /// A file that may be needed to do without this one: one beside it, or a segment for the journal and the other way
    /// round. Without the marks, or with too many damaged, rot in the journal may be taken for a torn write.
    fn partner(&mut self, path: &Path, files: &[PathBuf]) -> Option<PathBuf> {
        if class_of(path) == "marks" || self.options.over_budget {
            return None;
        }
        let (is_beside, class) =
            (self.rng.gen_bool(0.6), if class_of(path) == "journal" { "segment" } else { "journal" });
        let fits = |other: &&PathBuf| match is_beside {
            true => other.parent() == path.parent() && other.as_path() != path && class_of(other) != "marks",
            false => class_of(other) == class,
        };
        files.iter().filter(fits).choose(&mut self.rng).cloned()
    }

    /// Damages a file of a machine that is down. In words what was done.
    fn damage(&mut self, machine: &Machine, path: &Path, class: FaultClass) -> Option<String> {
        let disk = machine.disk();
        let content = disk.content(path)?;
        let used = used(&content);
        if self.is_of_large_state(path) && !self.options.over_budget {
            self.damaged.iter().all(|node| *node == machine.id).then_some(())?;
            self.without_state.insert(machine.id);
        }
        let what = match class {
            FaultClass::RotBit => {
                let position = self.rng.gen_range(0..used);
                let mask = 1 << self.rng.gen_range(0..8);
                if !disk.flip(path, position, mask) {
                    return None;
                }
                format!("bit {mask:08b} of byte {position}")
            }
            FaultClass::RotBlock => {
                let len = *[512, 4_096].choose(&mut self.rng)?;
                let position = self.rng.gen_range(0..used) / len * len;
                let len = len.min((content.len() as u64).saturating_sub(position));
                if len == 0 || !disk.zero_block(path, position, len) {
                    return None;
                }
                format!("{len} bytes from {position}")
            }
            _ => match self.old_disks.get(&machine.id).filter(|_| self.rng.gen_bool(0.5)) {
                Some(old) if same_life(old, &disk) && disk.restore_file_from(old, path) => {
                    "an old one is back".to_owned()
                }
                _ if disk.lose_file(path) => "is gone".to_owned(),
                _ => return None,
            },
        };
        machine.rotted(path);
        self.stage.hit(&format!("rot.{}", class_of(path)));
        Some(format!("{} {what}", path.display()))
    }

    /// Damage to such a file can cost the whole replica, where a partition would only repair a segment.
    fn is_of_large_state(&self, path: &Path) -> bool {
        let replica = path.parent().and_then(|dir| replica_of_dir(dir.file_name()?.to_str()?));
        let Some(((group, _), catalog)) = replica.zip(self.stage.lock().rules.catalog()) else { return false };
        [TopicKind::Keys, TopicKind::Consumers].into_iter().any(|kind| catalog.internal_group(kind) == Some(group))
    }

    /// The journals of several nodes are damaged, a majority's at times, and whole again a moment later: a volume was
    /// mounted late, or a copy put back. Nobody may have given up anything meanwhile that the others need.
    pub(super) fn rot_for_now(&mut self) -> Option<Struck> {
        if self.sparing || self.options.over_budget || !self.damaged.is_empty() || !self.restored.is_empty() {
            return None;
        }
        let mut nodes: Vec<u32> = self.taking_part().filter(|node| self.machine(*node).is_running()).collect();
        nodes.shuffle(&mut self.rng);
        nodes.truncate(self.rng.gen_range(2..=3));
        let mut struck = Vec::new();
        for node in nodes {
            let machine = self.machine(node);
            // Elsewhere what rots could be taken for a torn write.
            if !machine.is_marked() {
                continue;
            }
            machine.end(End::Kill);
            let disk = machine.disk();
            let journals: Vec<PathBuf> = disk.files().into_iter().filter(|path| class_of(path) == "journal").collect();
            let Some(path) = journals.choose(&mut self.rng).cloned() else { continue };
            let ms = self.rng.gen_range(100..8_000);
            struck.extend(self.flip_for(&machine, path, ms).map(|()| node));
        }
        self.stage.hit(&format!("rot.of-{}-nodes-for-now", struck.len()));
        (!struck.is_empty()).then(|| (0, format!("journals of nodes {struck:?}, for now")))
    }

    /// Nobody can open the journal of a machine that is down, for so long.
    pub(super) fn bars_journal(&mut self, machine: &Machine, ms: u64) {
        for path in machine.disk().files().into_iter().filter(|path| class_of(path) == "journal-identity") {
            self.flip_for(machine, path, ms);
        }
    }

    /// A bit of a file is turned, and turned back after so long.
    fn flip_for(&mut self, machine: &Machine, path: PathBuf, ms: u64) -> Option<()> {
        let (node, disk) = (machine.id, machine.disk());
        let position = self.rng.gen_range(0..used(&disk.content(&path)?));
        let mask = 1 << self.rng.gen_range(0..8);
        disk.flip(&path, position, mask).then_some(())?;
        machine.rotted(&path);
        self.damaged.insert(node);
        self.restored.insert(node);
        let content = blake3::hash(&disk.content(&path)?);
        self.later(ms, Action::Restore(Rotten { node, path, position, mask, content }));
        Some(())
    }

    /// A file is what it was, unless its node has begun anew meanwhile.
    pub(super) fn restore(&mut self, rotten: &Rotten) {
        let disk = self.machine(rotten.node).disk();
        let is_there = disk.content(&rotten.path).is_some_and(|content| blake3::hash(&content) == rotten.content);
        if is_there && disk.flip(&rotten.path, rotten.position, rotten.mask) {
            self.stage.hit("rot.restored");
            self.event(rotten.node, "rot", || format!("{} is whole again", rotten.path.display()));
        }
    }
}

/// Where what was written to a file ends.
fn used(content: &[u8]) -> u64 {
    content.iter().rposition(|byte| *byte != 0).map_or(content.len(), |last| last + 1).max(1) as u64
}

/// What kind of file it is.
fn class_of(path: &Path) -> &'static str {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match name {
        "IDENTITY" | "IDENTITY.new" => "identity",
        "marks" => "marks",
        _ if name.starts_with("journal-") => "journal",
        _ if name.starts_with("identity-") => "journal-identity",
        _ if name.starts_with("state-") => "state",
        _ if name.ends_with(".seg") => "segment",
        _ if name.ends_with(".snap") => "snapshot",
        _ if name.ends_with(".keys") => "index",
        _ => "other",
    }
}
