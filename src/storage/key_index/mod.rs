//! An index from the hashes of keys to the offsets of their records. It is derived from a log, and can always be built again.
//!
//! The newest entries are in a `table` in memory. A full table is written as a sorted file, a `run`, and runs are merged.
//! Each covers a range of offsets, and together they have no gap. The index says only where to look: the log says whether
//! a record is still there, is committed, and has the key itself.
//!
//! - `filter`: rules most runs out without a read.
//! - `files`: finds, merges and removes the runs of a directory.

mod files;
mod filter;
mod run;
mod table;
#[cfg(all(test, not(madsim)))]
mod tests;

pub use files::IndexDir;
pub use filter::Filter;
pub use run::Run;
pub use table::Table;

use balsa_common::ids::{Offset, TimestampMs};
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// The hash of a key, and the offset of one of its records.
pub type Entry = (u64, Offset);

/// Which part of a log a table or a run was made from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    pub offsets: Range<Offset>,
    /// The log time at its last offset, which shows whether a log is still the same one.
    pub last_time: TimestampMs,
    /// The last record whose key belongs to another partition.
    pub misplaced: Option<Offset>,
}

/// The end of a range at which a search begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    NewestFirst,
    OldestFirst,
}

/// A search returns at most so many offsets at a time.
const FOUND_MAX: usize = 256;

/// The hash under which a key is indexed. It is part of the files' format.
#[must_use]
pub fn hash_of(key: &[u8]) -> u64 {
    twox_hash::XxHash64::oneshot(0, key)
}

/// A number for [`IndexDir::owner`].
#[must_use]
pub fn owner_by_hash(identity: &impl Hash) -> u64 {
    let mut hasher = twox_hash::XxHash64::with_seed(0);
    identity.hash(&mut hasher);
    hasher.finish()
}

impl Order {
    /// The first of these ascending offsets, in this order.
    fn first_of(self, ascending: impl DoubleEndedIterator<Item = Offset>) -> Vec<Offset> {
        match self {
            Order::NewestFirst => ascending.rev().take(FOUND_MAX).collect(),
            Order::OldestFirst => ascending.take(FOUND_MAX).collect(),
        }
    }
}
