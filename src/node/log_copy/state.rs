//! Loads and verifies large states, which consist of a snapshot file and the log after it.
//!
//! A recovery loads each state only when it needs it, and never has two copies of one in memory.

use super::copy::is_same_place;
use super::{Copier, RecoveryError};
use balsa_common::ids::{GroupId, LogIndex};
use balsa_group::leftover::LeftoverLog;
use balsa_group::machine::StateMachine;
use balsa_group::rebuild::Rebuilding;
use balsa_group::snapshot_file::load_log;
use balsa_state::consumers::Consumers;
use balsa_state::keys::Keys;
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{backup_snapshot, SegmentSource, SnapshotReader};
use raft::eraftpb::Entry;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where a large state is stored.
#[derive(Clone, Debug)]
pub enum StoredState {
    /// Consecutive files that lead to `end`, each with its last entry. The snapshot belongs to the first.
    Backup { group: GroupId, files: Vec<(PathBuf, LogIndex)>, end: Base },
    /// The segments in `dir` through `base`, and the later entries from a journal.
    Replica { group: GroupId, dir: PathBuf, base: Base, rest: Vec<Entry> },
}

impl StoredState {
    pub fn of_leftover(group: GroupId, left: LeftoverLog) -> StoredState {
        let dir = left.files.first().and_then(|(path, _)| path.parent()).map(Path::to_owned).unwrap_or_default();
        StoredState::Replica { group, dir, base: left.after_files, rest: left.rest }
    }

    /// The base and the state after the last entry.
    pub async fn load(&self, disk: &dyn Disk) -> Result<(Base, Machine), RecoveryError> {
        let log = match self {
            StoredState::Backup { group, files, end } => replay(disk, *group, files, end).await?,
            StoredState::Replica { group, dir, base, rest } => {
                let damaged = |what: String| RecoveryError::damaged(dir, what);
                let mut log = match base.has_state() {
                    true => Rebuilding::begin(base).map_err(damaged)?,
                    false => Rebuilding::of(load_log::<Machine>(disk, dir, *group, base).await?.0, base),
                };
                rest.iter().try_for_each(|entry| log.commit(entry).map(drop)).map_err(damaged)?;
                log
            }
        };
        Ok((log.base(), log.machine().clone()))
    }
}

async fn replay(
    disk: &dyn Disk,
    group: GroupId,
    files: &[(PathBuf, LogIndex)],
    end: &Base,
) -> Result<Rebuilding<Machine>, RecoveryError> {
    let (first, last) = (&files[0].0, &files[files.len() - 1].0);
    let base = SegmentSource::open(disk, first, group).await?.base;
    let mut log = Rebuilding::of(first_state(disk, first, &base).await?, &base);
    for (path, through) in &files[1..] {
        let mut source = SegmentSource::open(disk, path, group).await?;
        let mut frames = source.next(*through).await?;
        while !frames.is_empty() {
            let followed = frames.iter().try_for_each(|stored| log.follow(&stored.frame()));
            followed.map_err(|what| RecoveryError::damaged(path, what))?;
            frames = source.next(*through).await?;
        }
    }
    match is_same_place(log.at(), end) {
        true => Ok(log),
        false => Err(RecoveryError::damaged(last, "its hash chain does not end with the expected hash")),
    }
}

/// The state with which a backup's segment begins.
async fn first_state(disk: &dyn Disk, segment: &Path, base: &Base) -> Result<Machine, RecoveryError> {
    let Some(mut loader) = Machine::loader(None).filter(|_| !base.has_state()) else {
        return Machine::restore(&base.state).map_err(|what| RecoveryError::damaged(segment, what));
    };
    let path = backup_snapshot(segment);
    let damaged = |what: String| RecoveryError::damaged(&path, what);
    let mut reader = SnapshotReader::new(disk, &path, base);
    while let Some(chunks) = reader.next().await? {
        chunks.iter().try_for_each(|chunk| loader.feed(chunk)).map_err(damaged)?;
    }
    loader.finish().map_err(damaged)
}

/// Prepares keys or consumer groups for a new history. `revision` maps the keys' last revision to their new one.
///
/// The state is changed in place, because a copy would keep all that the change frees.
pub fn for_new_history(
    machine: Machine,
    revision: impl FnOnce(u64) -> u64,
    rewind: impl FnOnce(&mut Consumers),
) -> Machine {
    match machine {
        Machine::Keys(keys) => {
            let mut keys: Keys = into_state(keys);
            let last = keys.revision() as u64;
            keys.leap(revision(last) - last);
            Machine::Keys(keys.into())
        }
        Machine::Consumers(consumers) => {
            let mut consumers: Consumers = into_state(consumers);
            rewind(&mut consumers);
            consumers.end_generations();
            consumers.retire_producers();
            Machine::Consumers(consumers.into())
        }
        other @ (Machine::Partition(_) | Machine::Catalog(_)) => other,
    }
}

fn into_state<S: Clone>(machine: impl StateMachine<View = Arc<S>>) -> S {
    let state = machine.view();
    drop(machine);
    Arc::unwrap_or_clone(state)
}

impl Copier {
    /// Verifies that a snapshot file is intact and belongs to `base`, without loading it.
    pub async fn check_snapshot(&self, path: &Path, base: &Base) -> Result<(), RecoveryError> {
        let mut reader = SnapshotReader::new(&*self.disk, path, base);
        while let Some(chunks) = reader.next().await? {
            self.count(chunks.iter().map(|chunk| chunk.len() as u64).sum());
        }
        Ok(())
    }

    /// Verifies a segment's hash chain without applying its entries. Returns the base after them.
    pub async fn check_chain(
        &self,
        group: GroupId,
        mut source: SegmentSource,
        through: LogIndex,
    ) -> Result<Base, RecoveryError> {
        let mut at = source.base.clone();
        while at.index < through {
            for frame in source.next(through).await? {
                frame.advance(group, &mut at).map_err(|what| RecoveryError::damaged(&source.path, what))?;
                self.count(frame.bytes());
            }
        }
        Ok(at)
    }
}
