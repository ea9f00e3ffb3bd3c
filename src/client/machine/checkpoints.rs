//! The digests that the copies reported at recent checkpoints, and the result of comparing them. Pure.
//!
//! It depends only on notes in the log, never on the machine's state. A diverged copy therefore reaches the same
//! conclusion as all others.

use super::record::Report;
use serde::{Deserialize, Serialize};

/// So many checkpoints wait for late reports.
pub(super) const RECENT_MAX: usize = 8;
/// Reports of one checkpoint.
const REPORTS_MAX: usize = 32;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Checkpoints {
    /// Oldest first.
    recent: Vec<Checkpoint>,
    /// Commands and versions since the last one.
    changes: u64,
    pub shared: Option<Shared>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub offset: u64,
    pub version: u32,
    pub reports: Vec<Report>,
    /// The first digest that two copies reported.
    pub agreed: Option<String>,
}

/// The newest snapshot in the topic of snapshots.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Shared {
    pub checkpoint: u64,
    pub version: u32,
    /// That topic may be trimmed up to this offset.
    pub from: u64,
}

impl Checkpoint {
    /// The reports that have the agreed digest.
    pub fn agreeing(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(|report| self.agreed.as_ref() == Some(&report.digest))
    }
}

impl Checkpoints {
    pub fn changed(&mut self) {
        self.changes += 1;
    }

    pub fn newest(&self) -> Option<&Checkpoint> {
        self.recent.last()
    }

    pub fn at(&self, offset: u64) -> Option<&Checkpoint> {
        self.recent.iter().find(|checkpoint| checkpoint.offset == offset)
    }

    pub fn newest_agreed(&self) -> Option<&Checkpoint> {
        self.recent.iter().rev().find(|checkpoint| checkpoint.agreed.is_some())
    }

    /// The checkpoint at which no two copies are equal, unless two are at a later one.
    pub fn disputed(&self) -> Option<u64> {
        let compared = self.recent.iter().rev().find(|checkpoint| checkpoint.reports.len() >= 2)?;
        compared.agreed.is_none().then_some(compared.offset)
    }

    pub fn is_wanted(&self) -> bool {
        self.changes > 0 && self.disputed().is_none()
    }

    /// A note asks for a checkpoint. Of several copies that ask at once, the first one counts.
    pub fn begin(&mut self, offset: u64, version: u32, after: Option<u64>) -> bool {
        if !self.is_wanted() || after != self.newest().map(|newest| newest.offset) {
            return false;
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.remove(0);
        }
        self.recent.push(Checkpoint { offset, version, reports: Vec::new(), agreed: None });
        self.changes = 0;
        true
    }

    pub fn report(&mut self, offset: u64, report: Report) {
        let Some(checkpoint) = self.recent.iter_mut().find(|checkpoint| checkpoint.offset == offset) else { return };
        let is_full = checkpoint.reports.len() == REPORTS_MAX;
        if checkpoint.reports.iter().any(|known| known.copy == report.copy) || (is_full && checkpoint.agreed.is_some())
        {
            return;
        }
        if checkpoint.agreed.is_none() && checkpoint.reports.iter().any(|known| known.digest == report.digest) {
            checkpoint.agreed = Some(report.digest.clone());
        }
        if is_full {
            let other = checkpoint.reports.iter().position(|known| known.digest != report.digest);
            checkpoint.reports.remove(other.expect("no two were equal"));
        }
        checkpoint.reports.push(report);
    }

    /// A snapshot was shared. It does not count if it began before the last one that did: a trim of the topic of snapshots
    /// may have taken its first pieces.
    pub fn share(&mut self, offset: u64, digest: &str, from: u64) {
        let Some(checkpoint) = self.at(offset).filter(|checkpoint| checkpoint.agreed.as_deref() == Some(digest)) else {
            return;
        };
        if self.shared.is_none_or(|shared| shared.checkpoint < offset && shared.from <= from) {
            self.shared = Some(Shared { checkpoint: offset, version: checkpoint.version, from });
        }
    }

    /// Below where the log may go: a snapshot that two copies have in their files, and that a new copy can get.
    pub fn may_trim_to(&self) -> Option<u64> {
        let checkpoint = self.at(self.shared?.checkpoint)?;
        (checkpoint.agreeing().filter(|report| report.stored).count() >= 2).then_some(checkpoint.offset)
    }
}
