//! Keeps a replica's old log while it catches up from a snapshot.
//!
//! The snapshot of a compacted partition has no records, so the replica has no table until it has copied the leader's log. An
//! unsafe recovery in that time uses the *previous log* instead. No acknowledged record depends on the incomplete replica, because
//! the leader had applied everything that it lacks before sending the snapshot.
//!
//! The segments get second names in `previous/GROUP-INDEX` before the snapshot is durable, so a crash loses neither log. The file
//! `rest` has the entries that the segments lack: a Raft `Message` with entries and a commit index, then its CRC-32C.
//! `node::tasks::previous_logs` deletes the directory.

use super::host::{dir_name, replica_of_dir};
use super::leftover::LeftoverLog;
use super::machine::StateMachine;
use super::rebuild::LogEnd;
use balsa_common::ids::{GroupId, LogIndex, NodeId};
use balsa_storage::disk::{self, Disk};
use balsa_storage::segments::{ReplacedFiles, SegmentsError};
use prost::Message as _;
use raft::eraftpb::{Entry, Message};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const REST: &str = "rest";
const REST_BYTES_MAX: u64 = 1 << 30;

/// The directory of a previous log.
#[derive(Clone, Debug)]
pub struct PreviousLog {
    pub group: GroupId,
    /// Of the replica.
    pub generation: u32,
    /// Of the snapshot that replaced it.
    pub index: LogIndex,
    pub dir: PathBuf,
}

fn parent(groups_dir: &Path) -> PathBuf {
    groups_dir.with_file_name("previous")
}

impl PreviousLog {
    /// All that a node has.
    pub async fn list(disk: &dyn Disk, groups_dir: &Path) -> Vec<PreviousLog> {
        let named = |dir: PathBuf| {
            let (replica, index) = dir.file_name()?.to_str()?.split_once('-')?;
            let ((group, generation), index) = (replica_of_dir(replica)?, LogIndex(index.parse().ok()?));
            Some(PreviousLog { group, generation, index, dir })
        };
        disk.list(&parent(groups_dir)).await.unwrap_or_default().into_iter().filter_map(named).collect()
    }

    /// The newest previous log of a replica, if it has all the records that its state needs.
    ///
    /// # Errors
    /// If the disk cannot read.
    pub async fn read<S: StateMachine>(
        disk: &dyn Disk,
        groups_dir: &Path,
        (group, generation): (GroupId, u32),
    ) -> Result<Option<LeftoverLog>, SegmentsError> {
        let mut all = PreviousLog::list(disk, groups_dir).await;
        all.retain(|it| (it.group, it.generation) == (group, generation));
        let Some(PreviousLog { dir, .. }) = all.into_iter().max_by_key(|it| it.index) else { return Ok(None) };
        let Some(mut log) = LeftoverLog::read::<S>(disk, &dir, group).await? else { return Ok(None) };
        let rest = disk::read_file(disk, &dir.join(REST), REST_BYTES_MAX).await.unwrap_or_default();
        let checked = rest.split_last_chunk().filter(|(rest, crc)| crc32c::crc32c(rest) == u32::from_le_bytes(**crc));
        if let Some(rest) = checked.and_then(|(rest, _)| Message::decode(rest).ok()) {
            log.append::<S>(&rest.entries, rest.commit);
        }
        let is_complete = |machine: S| machine.lacking(log.begins.index, log.begins.tail).is_empty();
        Ok(S::restore(&log.ends.state).is_ok_and(is_complete).then_some(log))
    }

    /// Where that log ends.
    pub(super) async fn end<S: StateMachine>(
        disk: Arc<dyn Disk>,
        groups_dir: PathBuf,
        replica: (GroupId, u32),
        node: NodeId,
    ) -> Result<Option<LogEnd>, SegmentsError> {
        Ok(PreviousLog::read::<S>(&*disk, &groups_dir, replica).await?.map(|log| log.into_end::<S>(node)))
    }
}

/// Saves a previous log.
pub(super) struct Saving {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: ReplacedFiles,
    unapplied: Vec<Entry>,
}

impl Saving {
    pub fn new(
        disk: Arc<dyn Disk>,
        groups_dir: &Path,
        (group, generation, index): (GroupId, u32, LogIndex),
        (files, unapplied): (ReplacedFiles, Vec<Entry>),
    ) -> Saving {
        Saving {
            disk,
            dir: parent(groups_dir).join(format!("{}-{index}", dir_name(group, generation))),
            files,
            unapplied,
        }
    }

    /// The snapshot is installed without a previous log if there is no space, or the file system has no hard links.
    pub async fn run(self) -> Result<(), SegmentsError> {
        use io::ErrorKind::{CrossesDevices, NotFound, PermissionDenied, Unsupported};
        let Err(error) = self.save().await else { return Ok(()) };
        match disk::is_no_room(&error)
            || matches!(error.kind(), CrossesDevices | NotFound | PermissionDenied | Unsupported)
        {
            true => drop(self.disk.remove_dir_all(&self.dir).await),
            false => return Err(SegmentsError::write(&self.dir, error)),
        }
        Ok(())
    }

    async fn save(&self) -> io::Result<()> {
        let Saving { disk, dir, files, unapplied } = self;
        disk.remove_dir_all(dir).await?;
        disk.create_dir_all(dir).await?;
        let inside = |path: &Path| dir.join(path.file_name().unwrap_or_default());
        if let Some((path, header)) = &files.unwritten {
            disk::replace_file(&**disk, &inside(path), header.clone()).await?;
        }
        for path in &files.written {
            disk.link(path, &inside(path)).await?;
        }
        let entries = [&files.later[..], unapplied].concat();
        let mut rest = Message { entries, commit: files.last_index.0, ..Message::default() }.encode_to_vec();
        rest.extend(crc32c::crc32c(&rest).to_le_bytes());
        disk::replace_file(&**disk, &dir.join(REST), rest.into()).await
    }
}
