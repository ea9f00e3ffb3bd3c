//! Notices replicas of one group that have committed different entries. A recovery must not choose between them silently.
//!
//! Raft rules that out, unless a node ran on an older copy of its directory and was part of a majority.
//!
//! The hash chain of a journal's entries depends on their results. Large states are not loaded for that: their replicas
//! are compared by the chain at the earlier base, and entry by entry from there.

use balsa_batch::digest;
use balsa_common::ids::{Digest, GroupId, LogIndex};
use balsa_group::host::dir_name;
use balsa_group::machine::StateMachine;
use balsa_group::rebuild::Rebuilding;
use balsa_node::log_copy::RecoveryError;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::RecoveredGroup;
use balsa_storage::segments::inspect::segments_in;
use balsa_storage::segments::{SegmentSource, Segments, SegmentsError};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The term and the digest of entries.
type Entries = BTreeMap<LogIndex, (u64, Digest)>;

/// The last entry that a replica knows to be committed.
pub(super) struct Committed {
    index: LogIndex,
    /// The hash chain there; `None` if the state is large.
    chain: Option<Digest>,
    /// `None` for a log of records, whose state is never large.
    outline: Option<Outline>,
}

/// What is known of a replica's log without its state.
struct Outline {
    group: GroupId,
    segments: PathBuf,
    base: (LogIndex, Digest),
    journal: Entries,
}

impl Outline {
    fn of((group, stored): (GroupId, &RecoveredGroup), dir: &Path) -> Outline {
        let segments = dir.join("groups").join(dir_name(group, stored.generation));
        let journal = stored.entries.iter().map(|it| (LogIndex(it.index), (it.term, digest(&it.data)))).collect();
        Outline { group, segments, base: (stored.base.index, stored.base.chain), journal }
    }

    /// Whether `other` lacks an entry of this log through `index`, as far as both can be read.
    async fn is_missing_in(&self, disk: &dyn Disk, other: &Outline, index: LogIndex) -> bool {
        let (earlier, later) = if self.base.0 <= other.base.0 { (self, other) } else { (other, self) };
        let chain = match earlier.base.0 == later.base.0 {
            true => Some(later.base.1),
            false => chain_in(disk, &later.segments, later.group, earlier.base.0).await.ok().flatten(),
        };
        let last = other.journal.keys().next_back().copied().unwrap_or(other.base.0);
        if last < index || chain.is_some_and(|chain| chain != earlier.base.1) {
            return true;
        }
        let mut entries =
            later.entries_between(disk, earlier.base.0, index.min(later.base.0)).await.unwrap_or_default();
        entries.extend(&later.journal);
        earlier.journal.range(..=index).any(|(index, entry)| entries.get(index).is_some_and(|it| it != entry))
    }

    /// The entries in the segments after `after` through `through`.
    async fn entries_between(
        &self,
        disk: &dyn Disk,
        after: LogIndex,
        mut through: LogIndex,
    ) -> Result<Entries, SegmentsError> {
        let (mut entries, mut files) = (Entries::new(), segments_in(disk, &self.segments).await?);
        files.retain(|(first, _)| *first <= through);
        files.sort();
        while let Some((_, path)) = files.pop().filter(|_| after < through) {
            let mut source = SegmentSource::open(disk, &path, self.group).await?;
            let mut frames = source.next(through).await?;
            while !frames.is_empty() {
                for frame in frames.iter().filter(|it| it.index() > after).map(|it| it.frame()) {
                    entries.insert(frame.index, (frame.term.0, digest(&frame.data)));
                }
                frames = source.next(through).await?;
            }
            through = source.base.index;
        }
        Ok(entries)
    }
}

impl Committed {
    /// Of a replica in the data directory `dir`; `None` if it has only the entry with which its group was created.
    pub fn of((group, stored): (GroupId, &RecoveredGroup), dir: &Path) -> Result<Option<Committed>, RecoveryError> {
        let last = stored.entries.iter().rfind(|entry| entry.index <= stored.hard_state.commit);
        let index = last.map_or(stored.base.index, |entry| LogIndex(entry.index));
        let log = stored.base.has_state().then(|| through(stored, index, dir)).transpose()?;
        let may_be_large = log.as_ref().is_none_or(|log| !log.machine().has_readers());
        let outline = may_be_large.then(|| Outline::of((group, stored), dir));
        let at = Committed { index, chain: log.map(|log| log.at().chain), outline };
        Ok((Segments::has_files(&stored.base) || at.index > stored.base.index).then_some(at))
    }

    /// Whether the log of another replica, stored in `dir`, lacks this entry. False if that part is trimmed or damaged.
    pub(crate) async fn is_missing_in(
        &self,
        disk: &dyn Disk,
        (group, stored): (GroupId, &RecoveredGroup),
        dir: &Path,
    ) -> Result<bool, RecoveryError> {
        let Some(own) = self.chain.filter(|_| stored.base.has_state()) else {
            let Some(outline) = &self.outline else { return Ok(true) };
            return Ok(outline.is_missing_in(disk, &Outline::of((group, stored), dir), self.index).await);
        };
        if self.index >= stored.base.index {
            return Ok(through(stored, self.index, dir)?.at().chain != own);
        }
        let segments = dir.join("groups").join(dir_name(group, stored.generation));
        Ok(chain_in(disk, &segments, group, self.index).await.ok().flatten().is_some_and(|chain| chain != own))
    }
}

/// Applies the journal's entries up to `index`.
fn through(stored: &RecoveredGroup, index: LogIndex, dir: &Path) -> Result<Rebuilding<Machine>, RecoveryError> {
    let damaged = |what| RecoveryError::damaged(dir, what);
    let mut log = Rebuilding::<Machine>::begin(&stored.base).map_err(damaged)?;
    for entry in stored.entries.iter().take_while(|entry| entry.index <= index.0) {
        log.commit(entry).map_err(damaged)?;
    }
    Ok(log)
}

/// The hash chain at an entry, as the segments in `dir` have it.
async fn chain_in(
    disk: &dyn Disk,
    dir: &Path,
    group: GroupId,
    index: LogIndex,
) -> Result<Option<Digest>, SegmentsError> {
    let files = segments_in(disk, dir).await?;
    let Some((_, path)) = files.into_iter().filter(|(first, _)| *first <= index.next()).max() else { return Ok(None) };
    let mut source = SegmentSource::open(disk, &path, group).await?;
    let mut chain = source.base.chain;
    while let Some(last) = source.next(index).await?.pop() {
        chain = last.frame().chain;
    }
    Ok(Some(chain))
}
