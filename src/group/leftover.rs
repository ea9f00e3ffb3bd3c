//! Reads the segments that a replica left on this node: after a move, a lost journal, or damage.
//!
//! Segments hold only committed entries. So a recovery can continue with them if no replica has more.

use super::evidence::verdicts_beside;
use super::host::replica_of_dir;
use super::jobs::JobDone;
use super::machine::StateMachine;
use super::rebuild::{LogEnd, Rebuilding};
use crate::common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId};
use crate::peers::Asked;
use crate::storage::disk::Disk;
use crate::storage::journal::base::Base;
use crate::storage::segments::inspect::segments_in;
use crate::storage::segments::{SegmentSource, Segments, SegmentsError};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The log in such segments. Only the newest file was read to its end.
pub struct LeftoverLog {
    /// Oldest first, each with its last entry.
    pub files: Vec<(PathBuf, LogIndex)>,
    /// What the log amounts to before the first file, and after the last one.
    pub begins: Base,
    pub ends: Base,
    /// The first offset that is not trimmed.
    pub start: Offset,
    has_readers: bool,
}

impl LeftoverLog {
    /// The longest log of a group in the directories below `groups_dir`. It skips those of replicas whose state diverged.
    ///
    /// # Errors
    /// If the disk can't read. Damage only makes the log shorter.
    pub async fn find<S: StateMachine>(
        disk: &dyn Disk,
        groups_dir: &Path,
        group: GroupId,
    ) -> Result<Option<LeftoverLog>, SegmentsError> {
        let (mut best, verdicts) = (None::<LeftoverLog>, verdicts_beside(disk, groups_dir).await);
        for dir in disk.list(groups_dir).await.unwrap_or_default() {
            let replica = dir.file_name().and_then(|name| replica_of_dir(name.to_str()?));
            if replica.is_some_and(|replica| replica.0 == group && !verdicts.contains_key(&replica)) {
                let found = LeftoverLog::read::<S>(disk, &dir, group).await?;
                best = best.into_iter().chain(found).max_by_key(|log| log.ends.index);
            }
        }
        Ok(best)
    }

    async fn read<S: StateMachine>(
        disk: &dyn Disk,
        dir: &Path,
        group: GroupId,
    ) -> Result<Option<LeftoverLog>, SegmentsError> {
        let mut names = segments_in(disk, dir).await?;
        names.sort();
        let mut found: Option<LeftoverLog> = None;
        for (_, path) in names.into_iter().rev() {
            let Some(source) = unless_damaged(SegmentSource::open(disk, &path, group).await)? else {
                match found {
                    Some(_) => break,
                    None => continue, // a crash may have left the newest one half written
                }
            };
            let starts_log = source.starts_log;
            match &mut found {
                Some(log) => {
                    log.files.insert(0, (path, log.begins.index));
                    log.begins = source.base;
                }
                None => found = LeftoverLog::of_newest::<S>(source).await?,
            }
            if starts_log {
                break;
            }
        }
        Ok(found.filter(|log| Segments::has_files(&log.ends)))
    }

    async fn of_newest<S: StateMachine>(mut source: SegmentSource) -> Result<Option<LeftoverLog>, SegmentsError> {
        let Ok(mut log) = Rebuilding::<S>::begin(&source.base) else { return Ok(None) };
        while let Some(frames) = unless_damaged(source.next(LogIndex(u64::MAX)).await)? {
            if frames.iter().any(|stored| log.follow(&stored.frame()).is_err()) {
                return Ok(None); // the state is unknown from here on
            }
        }
        let (ends, start, has_readers) = (log.base(), log.machine().log_start(), log.machine().has_readers());
        Ok(Some(LeftoverLog { files: vec![(source.path, ends.index)], begins: source.base, ends, start, has_readers }))
    }

    /// As `node` reports it to a recovery.
    fn into_end(self, node: NodeId) -> LogEnd {
        let state = if self.has_readers { Default::default() } else { self.ends.state.clone() };
        let base = Base { state, conf_state: Default::default(), ..self.ends };
        LogEnd { replica: ReplicaId::new(node, 0), agreed: base.tail, base }
    }
}

impl LogEnd {
    /// Whether it is that of a [`LeftoverLog`], and of no replica.
    #[must_use]
    pub fn is_leftover(&self) -> bool {
        self.replica.generation() == 0
    }
}

/// Where the log of a group ends in the files below `groups_dir`, as `node` reports it to a recovery.
pub(super) async fn end<S: StateMachine>(
    disk: Arc<dyn Disk>,
    groups_dir: PathBuf,
    group: GroupId,
    node: NodeId,
) -> Result<Option<LogEnd>, SegmentsError> {
    Ok(LeftoverLog::find::<S>(&*disk, &groups_dir, group).await?.map(|log| log.into_end(node)))
}

/// Answers a peer that asks for that. If the disk can't read, the peer gets no answer, and the recovery waits.
pub(super) async fn answer(asked: Asked, end: impl Future<Output = Result<Option<LogEnd>, SegmentsError>>) -> JobDone {
    let group = asked.group;
    if let Ok(end) = end.await {
        asked.answer(LogEnd::encode(end.as_ref()));
    }
    JobDone::Answered { group, unreadable: None }
}

/// The end of a file counts as damage, too.
fn unless_damaged<T>(read: Result<T, SegmentsError>) -> Result<Option<T>, SegmentsError> {
    match read {
        Err(error) if error.is_corruption() => Ok(None),
        read => read.map(Some),
    }
}
