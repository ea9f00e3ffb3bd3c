//! Notices replicas of one group that have committed different entries. A recovery must not choose between them silently.
//!
//! Raft rules that out, unless a node ran on an older copy of its directory and was part of a majority.

use super::RecoveryError;
use crate::common::ids::{Digest, GroupId, LogIndex};
use crate::group::host::dir_name;
use crate::group::rebuild::Rebuilding;
use crate::state::Machine;
use crate::storage::disk::Disk;
use crate::storage::journal::RecoveredGroup;
use crate::storage::segments::inspect::segments_in;
use crate::storage::segments::{SegmentSource, Segments, SegmentsError};
use std::path::Path;

/// The last entry that a replica knows to be committed, and the hash chain there.
#[derive(Clone, Copy)]
pub(super) struct Committed {
    index: LogIndex,
    chain: Digest,
}

impl Committed {
    /// Of a replica in the data directory `dir`; `None` if it has only the entry with which its group was created.
    pub fn of(stored: &RecoveredGroup, dir: &Path) -> Result<Option<Committed>, RecoveryError> {
        let at = through(stored, LogIndex(stored.hard_state.commit), dir)?;
        Ok((Segments::has_files(&stored.base) || at.index > stored.base.index).then_some(at))
    }

    /// Whether the log of another replica, stored in `dir`, lacks this entry. False if that part is trimmed or damaged.
    pub async fn is_missing_in(
        self,
        disk: &dyn Disk,
        (group, stored): (GroupId, &RecoveredGroup),
        dir: &Path,
    ) -> Result<bool, RecoveryError> {
        if self.index >= stored.base.index {
            return Ok(through(stored, self.index, dir)?.chain != self.chain);
        }
        let segments = dir.join("groups").join(dir_name(group, stored.generation));
        Ok(chain_in(disk, &segments, group, self.index).await.ok().flatten().is_some_and(|chain| chain != self.chain))
    }
}

/// The journal's last entry up to `index`, or its base.
fn through(stored: &RecoveredGroup, index: LogIndex, dir: &Path) -> Result<Committed, RecoveryError> {
    let damaged = |what| RecoveryError::damaged(dir, what);
    let mut log = Rebuilding::<Machine>::begin(&stored.base).map_err(damaged)?;
    for entry in stored.entries.iter().take_while(|entry| entry.index <= index.0) {
        log.commit(entry).map_err(damaged)?;
    }
    Ok(Committed { index: log.at().index, chain: log.at().chain })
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
