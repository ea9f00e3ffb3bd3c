//! Compaction takes logarithmic time, however much history it discards. Only an automatic one goes through the
//! deletions in it; see `retention`.
//!
//! Each change stores running totals of the garbage before it, so two lookups give the freed size. The map of changes frees
//! its prefix in the background. Two things stay in memory until a *sweep*: compacted tombstones, and the versions that were
//! replaced at the compacted revision itself.
//!
//! Invariant: no read, result, size or snapshot depends on sweeps. A replica that loaded a snapshot has nothing to sweep,
//! while the others may.

use super::quota::Size;
use super::store::Keys;
use super::version::{ChangeId, Version};
use balsa_common::results::KeysRejection;
use std::ops::Add;

/// The most tombstones, and the most replaced versions, that a `Sweep` or `Compact` command frees.
pub(super) const SWEPT_MAX: usize = if cfg!(madsim) { 2 } else { 2_000 };

/// The versions that changes have made obsolete.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Garbage {
    /// Freed by a compaction to the change's revision.
    pub at: Size,
    /// Freed by a compaction beyond it, because a watch from the compacted revision still reports these.
    pub after: Size,
}

impl Garbage {
    /// Of one change.
    pub fn of(version: &Version, before: Option<&Version>) -> Garbage {
        let tombstone = if version.is_deletion() { Size::of(version) } else { Size::default() };
        let replaced = before.filter(|before| !before.is_deletion()).map(Size::of).unwrap_or_default();
        match before.is_some_and(|before| before.mod_revision() == version.mod_revision()) {
            true => Garbage { at: Size::default(), after: tombstone + replaced },
            false => Garbage { at: replaced, after: tombstone },
        }
    }
}

impl Add for Garbage {
    type Output = Garbage;

    fn add(self, other: Garbage) -> Garbage {
        Garbage { at: self.at + other.at, after: self.after + other.after }
    }
}

impl Keys {
    /// A client's compaction, which cancels every watch from an earlier revision.
    pub(super) fn compact(&mut self, revision: i64) -> Result<(), KeysRejection> {
        self.discard(revision)?;
        self.forget_deletions();
        Ok(())
    }

    /// A compaction that no client asked for.
    pub(super) fn auto_compact(&mut self, revision: i64) -> Result<(), KeysRejection> {
        let from = self.compacted;
        self.discard(revision)?;
        self.note_deletions(from);
        Ok(())
    }

    /// Discards the versions that were superseded by this revision.
    fn discard(&mut self, revision: i64) -> Result<(), KeysRejection> {
        if revision <= self.compacted {
            return Err(KeysRejection::Compacted);
        }
        if revision > self.revision {
            return Err(KeysRejection::FutureRevision);
        }
        let before = |revision| self.changes_from(revision).next().map_or(self.garbage, |change| change.garbage);
        self.freed = before(revision + 1).at + before(revision).after;
        self.changes.remove_before(&(revision, 0));
        (self.compacted, self.unswept) = (revision, Some((revision, 0)));
        Ok(())
    }

    /// Whether this replica has compacted versions in memory.
    #[must_use]
    pub fn needs_sweep(&self) -> bool {
        self.unswept.is_some() || self.compacted_tombstone().is_some()
    }

    /// Frees up to `most` compacted versions of each kind.
    pub(super) fn sweep(&mut self, most: usize) {
        for _ in 0..most {
            let Some(id) = self.unswept.take() else { break };
            let Some(change) = self.changes.get_mut(&id) else { break };
            change.before.take_if(|before| before.mod_revision() < id.0);
            self.unswept = Some((id.0, id.1 + 1));
        }
        for _ in 0..most {
            let Some(tombstone) = self.compacted_tombstone().and_then(|id| self.tombstones.remove(&id)) else { break };
            let newest = self.deleted.get_for_change(tombstone.key(), Version::reference_count);
            if newest.is_some_and(|(newest, ())| newest.id() == tombstone.id()) {
                self.deleted.remove(tombstone.key());
            }
        }
    }

    fn compacted_tombstone(&self) -> Option<ChangeId> {
        self.tombstones.first().map(|(id, _)| *id).filter(|(revision, _)| *revision < self.compacted)
    }
}
