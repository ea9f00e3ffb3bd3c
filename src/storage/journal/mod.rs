//! The node's write-ahead log: one per node, for all its groups, one `fdatasync` per group commit.
//!
//! It stores every group's base, hard state and the entries after the base. Data that was reported durable survives any
//! crash, and damage is distinguished from a torn final write. The journal never retries a failed write or sync, never
//! appends to a file after a torn write, and never starts empty because a file is damaged or missing. It does not
//! interpret entries, and does not repair itself from peers: it reports the damage, its position, and the affected
//! groups.
//!
//! ```text
//!  submissions ─> task ─> core: group commit ─────────> format ─> disk       a write and its sync
//!                          │  groups: what each group holds now
//!                          │  restating: the checkpoint that a new file carries
//!                          │  states: bases too large to store inline
//!                          │  in_place, reference: large entries, whose bulk goes straight to the segment
//!                          └─ upkeep: rolls, preparing, recycling ─> files: identity, marks
//!  open: files ─> scan (intact data, proofs of sync) ─> replay (the groups' contents) ─> core, in a new file
//! ```
//!
//! Invariants:
//! - One write is in flight at a time and is synced before the next begins. So a valid group commit header proves that
//!   everything before it in its file was synced; recovery searches for such proof after every invalid spot.
//! - A group commit is atomic. Group commits are numbered without gaps, across files.
//! - Checkpoint frames repeat a group *as of the moment they are written*, after the live frames of the same group
//!   commit. So replay in order is always correct: a reader that already knows the group skips them, and one that does
//!   not starts from them.
//! - The first file that the identity lists contains a complete checkpoint. A file is unlisted and recycled only after
//!   a later one is complete, synced, and listed first in both copies of the identity.

pub mod base;
mod core;
mod error;
mod files;
pub mod format;
mod frames;
#[cfg(test)]
mod golden;
mod groups;
mod in_place;
pub mod inspect;
mod open;
mod queue;
mod reference;
mod replay;
mod restating;
pub(crate) mod scan;
mod split;
mod states;
mod task;
#[cfg(all(test, not(madsim)))]
mod tests;
mod upkeep;

pub use self::core::{IdleProgress, Journal};
pub use error::{Corruption, JournalError};
pub use files::{FileEntry, IdentityFile, JournalIdentity};
pub use groups::{Pressure, StateFile};
pub use in_place::InPlace;
pub(crate) use in_place::Place;
pub use states::StateWriter;
pub use task::{spawn, JournalEnds, JournalHandle, JournalReport};

use balsa_common::ids::GroupId;
use balsa_common::limits;
use base::Base;
use raft::eraftpb::{Entry, HardState};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The journal's directory in a node's data directory.
const DIR: &str = "journal";

/// The journal's directory in a node's data directory. Each life that a node begins there has one of its own; the first
/// is 1.
#[must_use]
pub fn dir_of(data_dir: &Path, life: u32) -> PathBuf {
    match life {
        0 | 1 => data_dir.join(DIR),
        life => data_dir.join(format!("{DIR}-{life}")),
    }
}

/// The journal's directory of the last life, among the names in a data directory.
#[must_use]
pub fn newest_dir(names: &[PathBuf]) -> Option<&PathBuf> {
    dirs_among(names).pop()
}

/// That of the life before it.
#[must_use]
pub fn former_dir(names: &[PathBuf]) -> Option<&PathBuf> {
    dirs_among(names).into_iter().nth_back(1)
}

/// Oldest first.
fn dirs_among(names: &[PathBuf]) -> Vec<&PathBuf> {
    let life = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?;
        let life = if name == DIR { 1 } else { name.strip_prefix(DIR)?.strip_prefix('-')?.parse().ok()? };
        Some(life).filter(|life| *path == dir_of(path.parent().unwrap_or(path), *life))
    };
    BTreeMap::from_iter(names.iter().filter_map(|path| Some((life(path)?, path)))).into_values().collect()
}

/// One group's part of a group commit. Its effects take place in this order: base, entries, hard state; or the removal,
/// alone.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct GroupWrite {
    pub group: GroupId,
    /// Of this node's replica; it counts where the write begins or removes the group. Zero is the first one as well.
    pub generation: u32,
    /// `None` if it did not change.
    pub hard_state: Option<HardState>,
    /// Contiguous entries, all above the base. If the first is at or below the last known index, they replace that
    /// suffix.
    pub entries: Vec<Entry>,
    /// Where the bulk of large entries may be written instead.
    pub in_place: Option<InPlace>,
    /// The entries are in the log already, perhaps as references, which they replace. They may have gaps, and truncate nothing.
    pub inlines: bool,
    /// Advances the base, and drops the entries at or below it. All entries are dropped if a snapshot was installed,
    /// that is, if the base is beyond the last entry or conflicts with the term at its index. A group's first write
    /// must carry a base.
    pub base: Option<Box<Base>>,
    /// The file that has the base's state, if that was written before, see [`StateWriter`].
    pub state: Option<StateFile>,
    /// The replica is gone for good. Nothing may be written to the group before a base of a later generation.
    pub removed: bool,
    /// Entries that the journal no longer needs must leave its files soon. This is not stored: repeat it after a restart.
    pub erases: bool,
}

impl GroupWrite {
    /// A write that advances the group's base, or creates the group.
    #[must_use]
    pub fn of_base(group: GroupId, base: Base) -> GroupWrite {
        GroupWrite { group, base: Some(Box::new(base)), ..GroupWrite::default() }
    }

    /// What its entries take in the journal, in bytes.
    #[must_use]
    pub fn entry_bytes(&self) -> u64 {
        self.entries.iter().map(groups::entry_bytes).sum()
    }
}

/// How a journal uses its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalOptions {
    /// Files that are prepared are multiples of this.
    pub file_bytes: u64,
    /// Size of the first file, and the least size of one made while a write waits.
    pub first_file_bytes: u64,
    /// Bytes of entries that may wait for their bases. From three quarters of it on, groups are asked to move theirs.
    pub restated_bytes_max: u64,
    /// Bytes of one group's entries from which on it is asked to move its base.
    pub base_move_bytes: u64,
    /// Largest state that a base holds inline; a larger one gets a file of its own.
    pub base_inline_bytes_max: usize,
    /// Bytes of one group commit, unless a single entry is larger. What is more goes into further group commits.
    pub group_commit_bytes_max: u64,
    /// Bytes of restatement that ride on a live group commit at least, while a checkpoint is not complete.
    pub portion_bytes_min: u64,
    /// Bytes of restatement in one idle step; a step of preparing a file is several times as long.
    pub step_bytes: u64,
    /// Files from which on opening completes a checkpoint before it returns, so that a node that crashes over and over
    /// does not pile them up.
    pub files_max: usize,
}

impl Default for JournalOptions {
    fn default() -> JournalOptions {
        JournalOptions {
            file_bytes: limits::JOURNAL_FILE_BYTES,
            first_file_bytes: limits::JOURNAL_FIRST_FILE_BYTES,
            restated_bytes_max: limits::JOURNAL_RESTATED_BYTES_MAX,
            base_move_bytes: limits::BASE_MOVE_BYTES,
            base_inline_bytes_max: limits::BASE_INLINE_BYTES_MAX,
            group_commit_bytes_max: 2 << 20,
            portion_bytes_min: 64 << 10,
            step_bytes: 512 << 10,
            files_max: 8,
        }
    }
}

/// What the journal held for one group.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RecoveredGroup {
    /// Of this node's replica.
    pub generation: u32,
    /// State included.
    pub base: Base,
    /// The default one if none was ever written.
    pub hard_state: HardState,
    /// Contiguous, right after the base.
    pub entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Recovered {
    /// Every group that is not removed.
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// The others, each with the generation of the last replica.
    pub removed: BTreeMap<GroupId, u32>,
    /// The groups that have lost an entry that was written in place. They must not run: `groups` has only the earlier entries.
    pub damaged: BTreeMap<GroupId, Corruption>,
    /// The group commit that was cut off the end, if there are traces of one.
    pub cut: Option<Cut>,
    pub bytes_read: u64,
    pub group_commits: u64,
}

/// A group commit that a crash left incomplete behind everything that was synced; nobody was told that it is durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cut {
    pub file: PathBuf,
    /// Where the group commit begins.
    pub position: u64,
    pub sequence: u64,
    pub reason: String,
}

impl std::fmt::Display for Cut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Cut { file, position, sequence, reason } = self;
        write!(f, "{sequence}, at position {position} of {}: {reason}", file.display())
    }
}
