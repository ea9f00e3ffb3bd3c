//! Snapshot files, for base states that are too large to store inline. Each is written and synced before the frame that
//! refers to it.
//!
//! A file is kept while a replay could end on such a frame: until another base has replaced it and the identity lists
//! no journal file with such a frame. A checkpoint does not rewrite it.

use super::error::JournalError;
use super::files::damage;
use super::groups::StateFile;
use crate::disk::{read_file, Disk, Lane, OpenMode};
use balsa_common::ids::{Digest, GroupId};
use balsa_common::limits;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

const MAGIC: u64 = u64::from_le_bytes(*b"BALSASTA");
const HEADER_LEN: usize = 64;

pub(super) fn state_path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("state-{id:020}"))
}

/// The number that a file's name says, if it is a state's.
pub(super) fn state_id_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("state-")?.parse().ok()
}

/// Magic, id, group, length, digest; zeros between them and at the end are reserved.
fn encode_header(group: GroupId, file: &StateFile) -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_LEN);
    out.put_u64_le(MAGIC);
    out.put_u64_le(file.id);
    out.put_u64_le(group.0);
    out.put_u64_le(file.len);
    out.put_slice(&file.digest.0);
    out.freeze()
}

/// Writes and syncs the file of a state; its name still has to be synced.
pub(super) async fn write_state(
    disk: &dyn Disk,
    dir: &Path,
    id: u64,
    lane: Lane,
    group: GroupId,
    state: &Bytes,
) -> Result<StateFile, JournalError> {
    let file = StateFile { id, len: state.len() as u64, digest: Digest(*blake3::hash(state).as_bytes()) };
    let path = state_path(dir, id);
    let opened = disk.open(&path, OpenMode::CreateNew, lane).await;
    let handle = opened.map_err(JournalError::io("create", path.clone()))?;
    let written = handle.write_at(0, vec![encode_header(group, &file), state.clone()]).await;
    written.map_err(JournalError::io("write", path.clone()))?;
    handle.sync().await.map_err(JournalError::io("sync", path))?;
    Ok(file)
}

/// Writes large states before the journal is given the bases that they belong to, so that no group commit waits for
/// megabytes. A file that no frame ever refers to goes when the journal is opened next.
#[derive(Clone)]
pub struct StateWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    next_id: Arc<AtomicU64>,
}

impl StateWriter {
    /// Writes a group's state; durable with its name when this returns. It goes into [`GroupWrite::state`].
    ///
    /// [`GroupWrite::state`]: super::GroupWrite::state
    ///
    /// # Errors
    /// Those of the disk. Nothing relies on the file.
    pub async fn write(&self, group: GroupId, state: &Bytes) -> Result<StateFile, JournalError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let file = write_state(&*self.disk, &self.dir, id, Lane::Bulk, group, state).await?;
        self.disk.sync_dir(&self.dir).await.map_err(JournalError::io("sync", self.dir.clone()))?;
        Ok(file)
    }

    /// Removes a state that came to nothing, with its base. If that fails it goes when the journal is opened next.
    pub async fn forget(&self, file: StateFile) {
        let _ = self.disk.remove(&state_path(&self.dir, file.id)).await;
    }
}

/// Reads a state back and holds it against what the frame says of it.
pub(super) async fn read_state(
    disk: &dyn Disk,
    dir: &Path,
    group: GroupId,
    file: &StateFile,
) -> Result<Bytes, JournalError> {
    let path = state_path(dir, file.id);
    let bad = |reason: &str| {
        let mut damage = damage(path.clone(), 0, reason);
        damage.groups.insert(group);
        JournalError::Corrupt(damage)
    };
    let bytes_max = (HEADER_LEN + limits::SNAPSHOT_BYTES_MAX) as u64 * 2;
    let mut content = match read_file(disk, &path, bytes_max).await {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(bad("the snapshot file is missing")),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(bad("the snapshot is too long")),
        Err(error) => return Err(JournalError::io("read", path)(error)),
    };
    if content.len() < HEADER_LEN || content.split_to(HEADER_LEN) != encode_header(group, file) {
        return Err(bad("the snapshot's header does not match the WAL"));
    }
    if content.remaining() as u64 != file.len || blake3::hash(&content).as_bytes() != &file.digest.0 {
        return Err(bad("the snapshot's digest does not match"));
    }
    Ok(content)
}

/// Which state files there are, and until when they are needed.
#[derive(Default)]
pub(super) struct StateFiles {
    next_id: Arc<AtomicU64>,
    /// Epoch of the last file with a frame that refers to it, for each file that some group's base needs or some replay
    /// may meet.
    referred: BTreeMap<u64, u64>,
    /// Those of them that no group's base needs any more.
    superseded: BTreeMap<u64, u64>,
}

impl StateFiles {
    /// As recovered: all that frames refer to, those that bases need, and the first free number.
    pub(super) fn recovered(
        referred: BTreeMap<u64, u64>,
        needed: impl Iterator<Item = u64>,
        next_id: u64,
    ) -> StateFiles {
        let mut superseded = referred;
        let referred = needed.filter_map(|id| Some((id, superseded.remove(&id)?))).collect();
        StateFiles { next_id: Arc::new(next_id.into()), referred, superseded }
    }

    pub(super) fn take_id(&mut self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn writer(&self, disk: Arc<dyn Disk>, dir: PathBuf) -> StateWriter {
        StateWriter { disk, dir, next_id: self.next_id.clone() }
    }

    /// A frame in the file of this epoch refers to it.
    pub(super) fn refer(&mut self, id: u64, epoch: u64) {
        self.referred.insert(id, epoch);
    }

    /// No base needs it from here on.
    pub(super) fn supersede(&mut self, id: u64) {
        if let Some(epoch) = self.referred.remove(&id) {
            self.superseded.insert(id, epoch);
        }
    }

    /// Those that no replay can need, once the first file has this epoch.
    pub(super) fn take_unneeded(&mut self, first_epoch: u64) -> Vec<u64> {
        self.superseded.extract_if(.., |_, epoch| *epoch < first_epoch).map(|(id, _)| id).collect()
    }
}
