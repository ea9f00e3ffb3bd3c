//! Damage to the files of a node that is down, and what may follow from it. Classes of files and ways to damage them
//! take turns.

use crate::support::{journal_dir, journal_files};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::Rng;
use std::fs;
use std::path::{Path, PathBuf};

/// Bytes that are zeroed at a time: a block of most file systems.
const BLOCK: usize = 4_096;
/// A journal file's group commits begin behind its header block.
const GROUP_COMMITS_START: u64 = 4_096;

/// What kind of file it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Class {
    Journal,
    Marks,
    JournalIdentity,
    JournalIdentities,
    State,
    NodeIdentity,
    Lock,
    SealedSegment,
    ActiveSegment,
    Index,
}

impl Class {
    pub const ALL: [Class; 10] = [
        Class::Journal,
        Class::SealedSegment,
        Class::NodeIdentity,
        Class::Index,
        Class::JournalIdentities,
        Class::State,
        Class::ActiveSegment,
        Class::Marks,
        Class::JournalIdentity,
        Class::Lock,
    ];
}

/// What is done to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Way {
    Flip,
    Zero,
    Cut,
    Missing,
    /// A copy from earlier is put in its place.
    Stale,
}

/// One damage, with what it takes to undo it.
pub struct Damage {
    pub class: Class,
    pub way: Way,
    pub files: Vec<PathBuf>,
    kept: Vec<(PathBuf, PathBuf)>,
}

/// Draws a damage of a class to a stopped node's directory, and does it. `None` if there is no file of the class, or
/// the draw changes nothing. `earlier` holds copies from before the last of what the node wrote.
pub fn strike(dir: &Path, class: Class, random: &mut StdRng, backups: &Path, earlier: &Path) -> Option<Damage> {
    let candidates = files_of(dir, class);
    let stale = |path: &Path| earlier.join(path.strip_prefix(dir).unwrap_or(path));
    let files = match class {
        Class::JournalIdentities => candidates,
        _ => vec![candidates.choose(random)?.clone()],
    };
    let mut ways = match class {
        Class::Lock => vec![Way::Missing],
        _ => vec![Way::Flip, Way::Zero, Way::Cut, Way::Missing],
    };
    if files.iter().all(|file| stale(file).exists()) {
        ways.push(Way::Stale);
    }
    let way = *ways.choose(random)?;
    let ends: Vec<(PathBuf, u64)> =
        if class == Class::Journal { journal_files_with_group_commits(dir) } else { Vec::new() };
    let mut kept = Vec::new();
    for (number, file) in files.iter().enumerate() {
        let backup = backups.join(format!("{class:?}-{number}"));
        fs::copy(file, &backup).expect("a copy");
        kept.push((file.clone(), backup));
        let end = ends.iter().find(|(path, _)| path == file).map(|(_, end)| *end);
        apply(file, way, end, &stale(file), random)?;
    }
    Some(Damage { class, way, files, kept })
}

/// Does it. `None` if nothing changed.
fn apply(file: &Path, way: Way, end: Option<u64>, stale: &Path, random: &mut StdRng) -> Option<()> {
    if way == Way::Missing {
        fs::remove_file(file).expect("the file goes");
        return Some(());
    }
    let whole = fs::read(file).expect("the file");
    // Behind the last group commit of a journal file nothing is promised.
    let end = end.unwrap_or(whole.len() as u64).min(whole.len() as u64) as usize;
    if end == 0 {
        return None;
    }
    let mut bytes = whole.clone();
    match way {
        Way::Flip => {
            let at = random.gen_range(0..end);
            bytes[at] ^= 1 << random.gen_range(0..8);
        }
        Way::Zero => {
            let at = random.gen_range(0..end) / BLOCK * BLOCK;
            let until = (at + BLOCK).min(bytes.len());
            bytes[at..until].fill(0);
        }
        Way::Cut => bytes.truncate(random.gen_range(0..end)),
        Way::Stale => bytes = fs::read(stale).expect("the stale copy"),
        Way::Missing => {}
    }
    fs::write(file, &bytes).expect("the damaged file");
    (bytes != whole).then_some(())
}

impl Damage {
    /// Puts the files back.
    pub fn undo(&self) {
        for (file, backup) in &self.kept {
            fs::copy(backup, file).expect("the file comes back");
        }
    }
}

/// The files of a class that are there.
pub fn files_of(dir: &Path, class: Class) -> Vec<PathBuf> {
    let journal = journal_dir(dir);
    let groups: Vec<Vec<PathBuf>> = listed(&dir.join("groups")).iter().map(|group| segments_of(group)).collect();
    let files = match class {
        Class::Journal => journal_files_with_group_commits(dir).into_iter().map(|(path, _)| path).collect(),
        Class::Marks => vec![journal.join("marks")],
        Class::JournalIdentity => vec![journal.join("identity-1")],
        Class::JournalIdentities => vec![journal.join("identity-1"), journal.join("identity-2")],
        Class::State => starting_with(&journal, "state-"),
        Class::NodeIdentity => vec![dir.join("IDENTITY")],
        Class::Lock => vec![dir.join("LOCK")],
        Class::SealedSegment => {
            groups.iter().filter_map(|segments| segments.split_last()).flat_map(|(_, sealed)| sealed).cloned().collect()
        }
        Class::ActiveSegment => groups.iter().filter_map(|segments| segments.last().cloned()).collect(),
        Class::Index => groups.concat().iter().map(|segment| segment.with_extension("idx")).collect(),
    };
    files.into_iter().filter(|file| file.exists()).collect()
}

/// The segments of a group's folder, oldest first; the last is the active one.
fn segments_of(group: &Path) -> Vec<PathBuf> {
    listed(group).into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "seg")).collect()
}

/// Journal files in use that hold group commits, each with the position where they end.
fn journal_files_with_group_commits(dir: &Path) -> Vec<(PathBuf, u64)> {
    journal_files(dir).into_iter().filter(|(_, end)| *end > GROUP_COMMITS_START).collect()
}

/// Files of a folder whose names begin so, in order.
pub fn starting_with(dir: &Path, beginning: &str) -> Vec<PathBuf> {
    let named = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.starts_with(beginning))
    };
    listed(dir).into_iter().filter(named).collect()
}

pub fn listed(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).map(|entries| entries.flatten().map(|entry| entry.path()).collect());
    let mut paths: Vec<PathBuf> = entries.unwrap_or_default();
    paths.sort();
    paths
}

/// Copies what a stale copy may be wanted of.
pub fn keep_copies(dir: &Path, earlier: &Path) {
    let _ = fs::remove_dir_all(earlier);
    for class in [Class::Journal, Class::ActiveSegment, Class::Marks] {
        for file in files_of(dir, class) {
            let copy = earlier.join(file.strip_prefix(dir).expect("a file of the node"));
            fs::create_dir_all(copy.parent().expect("a folder")).expect("the folder");
            fs::copy(&file, copy).expect("a copy");
        }
    }
}
