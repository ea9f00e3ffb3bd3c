//! The part of a log that its state machine still needs. Everything before it may be deleted.

use balsa_common::ids::{LogIndex, Offset};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Needed {
    /// The first offset whose original entry is needed.
    pub offset: Offset,
    /// The oldest entry that is needed for the compacted records in it, or that is not archived; `u64::MAX` if there is none.
    pub index: LogIndex,
    pub erasure: Erasure,
}

/// Unneeded entries that must leave the disk soon, however little space that frees.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Erasure {
    /// The entries that appended lower offsets.
    pub below: Offset,
    /// All entries through this one.
    pub through: LogIndex,
}

impl Needed {
    /// Whether the log through an entry may be deleted. `tail` is the end offset after that entry.
    #[must_use]
    pub fn is_after(&self, index: LogIndex, tail: Offset) -> bool {
        tail <= self.offset && index < self.index
    }
}

/// A log without compaction.
impl From<Offset> for Needed {
    fn from(offset: Offset) -> Needed {
        Needed { offset, index: LogIndex(u64::MAX), erasure: Erasure::default() }
    }
}
