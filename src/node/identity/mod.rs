//! The identity of a data directory: its lock, format version, node id, incarnation (the directory id) and cluster.
//!
//! `IDENTITY` is a small text file (`format`) that is always replaced as a whole. It is written before anything else.
//! So a directory with data but no identity has lost the file, and the node refuses to start rather than start empty
//! (promise 6). The same applies if the journal should exist but is missing. A wiped directory gets a new incarnation,
//! by which the other nodes recognize it as a new node (promise 7).
//!
//! Invariants: the node id is set once; the feature level only rises; the cluster is set once; `journal created` is set
//! once per incarnation, after the journal is synced and before its first vote.

mod format;

use balsa_common::ids::{ClusterId, Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Level;
use balsa_common::telemetry::listed_up_to;
use balsa_storage::disk::{self, Disk, LockGuard};
use balsa_storage::journal;
use format::{DecodeError, NodeIdentity, IDENTITY_BYTES_MAX};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const IDENTITY: &str = "IDENTITY";
const IDENTITY_NEW: &str = "IDENTITY.new";
pub const LOCK: &str = "LOCK";

/// The record of a cluster's bootstrap. It is the same on all initial members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Genesis {
    /// Derived from the initial members.
    pub cluster_id: ClusterId,
    pub founders: BTreeMap<NodeId, InitialMember>,
}

/// One initial member, as it described itself at bootstrap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialMember {
    /// Of its data directory.
    pub incarnation: Incarnation,
    /// Where it served clients.
    pub client_address: String,
    /// Where it served peers.
    pub peer_address: String,
}

impl Genesis {
    /// The genesis of these initial members. The cluster id is a hash of all their details. So members that disagree on
    /// anything create different clusters and reject each other, instead of diverging silently.
    #[must_use]
    pub fn new(founders: BTreeMap<NodeId, InitialMember>) -> Genesis {
        let mut hasher = blake3::Hasher::new_derive_key("balsa 2026 cluster id from founders");
        for (node, founder) in &founders {
            hasher.update(&node.0.to_le_bytes());
            hasher.update(&founder.incarnation.0);
            for address in [&founder.client_address, &founder.peer_address] {
                hasher.update(&(address.len() as u32).to_le_bytes());
                hasher.update(address.as_bytes());
            }
        }
        let mut cluster_id = ClusterId::default();
        cluster_id.0.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        Genesis { cluster_id, founders }
    }
}

/// How a directory came into a cluster that it did not found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Joined {
    /// The catalog's revision that knows it.
    pub revision: Revision,
    /// Its replica of the catalog's group.
    pub replica: ReplicaId,
}

/// Why a data directory can't be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{} is in use by another process; stop that process, or give this node its own directory", path.display())]
    InUse { path: PathBuf },
    /// The directory is of a level that this program does not know.
    #[error(
        "{} has format version {found}, this balsa reads versions up to {known}: the cluster was upgraded; run the version that \
         it was upgraded to, or a later one",
        path.display()
    )]
    OtherVersion {
        path: PathBuf,
        found: String,
        /// The newest level that this program knows.
        known: Level,
    },
    #[error(
        "{} is the directory of node {found}, and this is node {wanted}; correct the node's id or its data directory",
        path.display()
    )]
    OtherNode { path: PathBuf, found: NodeId, wanted: NodeId },
    #[error(
        "{} belongs to cluster {found}, not to cluster {wanted}; use the cluster's own directory, or an empty one",
        path.display()
    )]
    OtherCluster { path: PathBuf, found: ClusterId, wanted: ClusterId },
    #[error(
        "{} is damaged ({what}); restore it from this node's own directory, or rebuild the node: run `balsa node \
         replace N` and start it with an empty directory",
        path.display()
    )]
    Damaged { path: PathBuf, what: &'static str },
    /// The directory holds something, and no identity.
    #[error(
        "{} contains {found} but no {IDENTITY} file; refusing to initialize a node over unknown data: restore \
         the file, or specify an empty directory",
        path.display()
    )]
    NotEmpty {
        path: PathBuf,
        /// What was found, in part.
        found: String,
    },
    #[error(
        "{} is missing, so node {node} has lost its Raft votes and acknowledged writes; restore this node's own \
         directory, or rebuild the node: run `balsa node replace {node}` and start it with an empty directory",
        path.display()
    )]
    JournalMissing { path: PathBuf, node: NodeId },
    #[error("{} cannot be {action}", path.display())]
    Disk { path: PathBuf, action: &'static str, source: io::Error },
}

impl IdentityError {
    /// Whether stored data is damaged or gone.
    #[must_use]
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, IdentityError::Damaged { .. } | IdentityError::JournalMissing { .. })
    }
}

/// A node's data directory, locked for as long as this lives.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    identity: NodeIdentity,
    /// This process drew its identity.
    is_new: bool,
    _lock: Box<dyn LockGuard>,
}

impl DataDir {
    /// Opens the directory of `node` (zero: of any), creating it if it is absent or empty; then it begins a life under `fresh`,
    /// sixteen random bytes. `known` is the newest level that this program knows.
    ///
    /// # Errors
    /// [`IdentityError`]. Nothing is created in a directory that is refused, but for the lock.
    pub async fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        node: NodeId,
        fresh: Incarnation,
        known: Level,
    ) -> Result<DataDir, IdentityError> {
        let failed = |action| move |source| IdentityError::Disk { path: path.to_owned(), action, source };
        disk.create_dir_all(path).await.map_err(failed("created"))?;
        let lock = disk.lock(&path.join(LOCK)).await.map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => IdentityError::InUse { path: path.to_owned() },
            _ => failed("locked")(source),
        })?;
        let identity = find(&*disk, path, node, known).await?;
        let is_new = identity.is_none();
        let identity = match identity {
            Some(found) => found,
            None => {
                let fresh = NodeIdentity::fresh(node, fresh);
                write(&*disk, path, &fresh).await?;
                fresh
            }
        };
        Ok(DataDir { disk, path: path.to_owned(), identity, is_new, _lock: lock })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Where the journal is, or will be.
    #[must_use]
    pub fn journal_path(&self) -> PathBuf {
        journal::dir_of(&self.path, self.identity.life)
    }

    /// Where the journal of the life before was; in the first life, the present one.
    #[must_use]
    pub(crate) fn former_journal_path(&self) -> PathBuf {
        journal::dir_of(&self.path, self.identity.life.saturating_sub(1))
    }

    /// Zero until the cluster has given it a number.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Programs that know only lower levels refuse the directory.
    #[must_use]
    pub fn level(&self) -> Level {
        self.identity.level
    }

    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.identity.incarnation
    }

    /// The incarnation in whose place this one is to come.
    #[must_use]
    pub fn former(&self) -> Option<Incarnation> {
        self.identity.former
    }

    /// The incarnation under which it has asked for a new place, though this one may still be in its own.
    #[must_use]
    pub fn next(&self) -> Option<Incarnation> {
        self.identity.next
    }

    /// Whether the journal's folder is missing or empty: that is a volume that was not mounted yet, and no damage.
    pub(crate) async fn journal_is_away(&self) -> bool {
        let listed = self.disk.list(&self.journal_path()).await.unwrap_or_default();
        listed.iter().all(|path| path.file_name().is_some_and(|name| name == "lost+found"))
    }

    /// How the node joined the cluster; `None` if it is an initial member, or belongs to no cluster yet.
    #[must_use]
    pub fn joined(&self) -> Option<Joined> {
        self.identity.joined
    }

    /// Where nodes of its cluster serve clients that hold a majority of the catalog without this one, as far as it knew.
    #[must_use]
    pub fn others(&self) -> &[String] {
        &self.identity.others
    }

    /// How the node's cluster began; `None` until that is synced.
    #[must_use]
    pub fn genesis(&self) -> Option<&Genesis> {
        self.identity.genesis.as_ref()
    }

    /// Whether the journal was created. If so it must be opened, never created again. If not, any files there are from
    /// an attempt that a crash interrupted, and nothing in them was acknowledged.
    #[must_use]
    pub fn journal_created(&self) -> bool {
        self.identity.journal_created
    }

    /// Sets the cluster, once and for all, and the feature level at which it starts; durable when this returns.
    ///
    /// # Errors
    /// `OtherCluster` if there is another one already, or those of the disk.
    pub async fn record_genesis(&mut self, genesis: Genesis, level: Level) -> Result<(), IdentityError> {
        if let Some(present) = &self.identity.genesis {
            if *present == genesis {
                return Ok(());
            }
            let (found, wanted) = (present.cluster_id, genesis.cluster_id);
            return Err(IdentityError::OtherCluster { path: self.path.clone(), found, wanted });
        }
        let changed = NodeIdentity { level, genesis: Some(genesis), ..self.identity.clone() };
        self.replace(changed).await
    }

    /// Sets the node's place in a cluster that took it in, as it was told by `others`; durable when this returns.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) async fn record_joined(
        &mut self,
        node: NodeId,
        joined: Joined,
        others: Vec<String>,
        genesis: Genesis,
    ) -> Result<(), IdentityError> {
        assert!(!self.identity.journal_created, "a node must join before its first vote");
        let (joined, genesis) = (Some(joined), Some(genesis));
        let changed = NodeIdentity { node, former: None, joined, others, genesis, ..self.identity.clone() };
        self.replace(changed).await
    }

    /// Whether another directory may ask for a place under the same incarnation: this one was there before this start, and
    /// may have been copied.
    #[must_use]
    pub(crate) fn may_have_copies(&self) -> bool {
        !self.is_new && self.identity.former.is_none() && self.identity.joined.is_none()
    }

    /// Asks for the place that it was told under an incarnation of its own from here on; durable when this returns. Of
    /// several copies one gets it.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn claim(&mut self, node: NodeId, fresh: Incarnation) -> Result<(), IdentityError> {
        let former = Some(self.identity.incarnation);
        self.replace(NodeIdentity { node, incarnation: fresh, former, ..self.identity.clone() }).await
    }

    /// Whether it asks for such a place.
    #[must_use]
    pub fn claims(&self) -> bool {
        self.identity.life == 1 && self.identity.former.is_some()
    }

    /// Whether other nodes can supply data that is lost here. Only then may the directory rejoin.
    #[must_use]
    pub(crate) fn can_rejoin(&self) -> bool {
        self.identity.can_rejoin()
    }

    /// Durably records the incarnation under which the node asks to be replaced, until it rejoins. Call this before the
    /// request: the cluster would treat a retry under a different incarnation as an unknown node.
    ///
    /// # Errors
    /// Disk errors.
    pub(crate) async fn record_next(&mut self, next: Incarnation) -> Result<(), IdentityError> {
        self.update(NodeIdentity { next: Some(next), ..self.identity.clone() }).await
    }

    /// Ends this incarnation, whose journal can no longer be trusted, and starts a new one that still has to replace it
    /// in the cluster. The journal is kept for inspection, and that of the previous incarnation is deleted. Durable
    /// when this returns.
    ///
    /// # Errors
    /// Disk errors.
    pub async fn start_new_incarnation(&mut self, fresh: Incarnation) -> Result<(), IdentityError> {
        let life_before = self.identity.life.saturating_sub(1);
        let changed = NodeIdentity {
            incarnation: fresh,
            life: self.identity.life + 1,
            former: Some(self.identity.incarnation),
            next: None,
            joined: None,
            journal_created: false,
            ..self.identity.clone()
        };
        self.replace(changed).await?;
        if life_before > 0 {
            let path = journal::dir_of(&self.path, life_before);
            let removed = self.disk.remove_dir_all(&path).await;
            removed.map_err(|source| IdentityError::Disk { path, action: "removed", source })?;
        }
        Ok(())
    }

    /// Remembers that the journal is there and synced; durable when this returns. Must come before the first vote.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn record_journal_created(&mut self) -> Result<(), IdentityError> {
        assert!(self.identity.genesis.is_some(), "the initial members are saved before the WAL exists");
        self.update(NodeIdentity { journal_created: true, ..self.identity.clone() }).await
    }

    /// Raises the level, if it is lower; durable when this returns. From then on no older program opens this directory.
    ///
    /// # Errors
    /// Those of the disk. The level may be raised all the same after the next start.
    pub(crate) async fn raise_level(&mut self, level: Level) -> Result<(), IdentityError> {
        let others = self.identity.others.clone();
        self.keep_up(level, others).await
    }

    /// The same, and keeps who could decide without this node; durable when this returns.
    ///
    /// # Errors
    /// Those of the disk. Either may be kept all the same after the next start.
    pub async fn keep_up(&mut self, level: Level, others: Vec<String>) -> Result<(), IdentityError> {
        let level = level.max(self.identity.level);
        self.update(NodeIdentity { level, others, ..self.identity.clone() }).await
    }

    /// Whether the node takes other nodes by TLS alone.
    #[must_use]
    pub fn is_tls_only(&self) -> bool {
        self.identity.is_tls_only
    }

    /// Keeps that for the next start. Durable when this returns.
    ///
    /// # Errors
    /// Those of the disk.
    pub(crate) async fn record_tls_only(&mut self, is_tls_only: bool) -> Result<(), IdentityError> {
        self.update(NodeIdentity { is_tls_only, ..self.identity.clone() }).await
    }

    async fn update(&mut self, identity: NodeIdentity) -> Result<(), IdentityError> {
        if identity == self.identity {
            return Ok(());
        }
        self.replace(identity).await
    }

    async fn replace(&mut self, identity: NodeIdentity) -> Result<(), IdentityError> {
        write(&*self.disk, &self.path, &identity).await?;
        self.identity = identity;
        Ok(())
    }
}

/// The identity of an existing directory that `node` may use; `None` if it is new.
async fn find(disk: &dyn Disk, path: &Path, node: NodeId, known: Level) -> Result<Option<NodeIdentity>, IdentityError> {
    let failed = |source| IdentityError::Disk { path: path.to_owned(), action: "listed", source };
    let names = disk.list(path).await.map_err(failed)?;
    if !names.iter().any(|name| name.file_name().is_some_and(|name| name == IDENTITY)) {
        return refuse_strangers(path, &names).map(|()| None);
    }
    let found = read(disk, path, known).await?;
    check(path, &found, node, names.contains(&journal::dir_of(path, found.life)))?;
    Ok(Some(found))
}

/// Checks an existing directory as [`DataDir::open`] does, without locking or changing it. Returns its feature level.
///
/// # Errors
/// If `node` could not open it.
pub async fn examine(disk: &dyn Disk, path: &Path, node: NodeId) -> Result<Level, IdentityError> {
    Ok(find(disk, path, node, Level::NEWEST).await?.map_or(Level::FIRST, |found| found.level))
}

/// Whose directory it is, if that can be read and the journal is there that it had. Changes nothing.
///
/// # Errors
/// [`IdentityError`].
pub async fn owner_of(disk: &dyn Disk, dir: &Path, known: Level) -> Result<NodeId, IdentityError> {
    let identity = read(disk, dir, known).await?;
    let listed = disk.list(dir).await;
    let names = listed.map_err(|source| IdentityError::Disk { path: dir.to_owned(), action: "listed", source })?;
    let (node, path) = (identity.node, journal::dir_of(dir, identity.life));
    match identity.journal_created && !names.contains(&path) {
        true => Err(IdentityError::JournalMissing { path, node }),
        false => Ok(node),
    }
}

/// The node and the cluster of a directory. Changes nothing.
///
/// # Errors
/// [`IdentityError`].
pub async fn place_of(disk: &dyn Disk, dir: &Path, known: Level) -> Result<(NodeId, Option<ClusterId>), IdentityError> {
    let identity = read(disk, dir, known).await?;
    Ok((identity.node, identity.genesis.map(|genesis| genesis.cluster_id)))
}

/// Gives an initial member's identity to a directory whose journal and segments were written by a restore or a
/// recovery.
pub async fn write_founder(
    disk: &dyn Disk,
    dir: &Path,
    (node, genesis): (NodeId, Genesis),
    is_tls_only: bool,
) -> Result<(), IdentityError> {
    let fresh = NodeIdentity::fresh(node, genesis.founders[&node].incarnation);
    let (level, genesis) = (Level::NEWEST, Some(genesis));
    write(disk, dir, &NodeIdentity { level, is_tls_only, genesis, journal_created: true, ..fresh }).await
}

async fn read(disk: &dyn Disk, dir: &Path, known: Level) -> Result<NodeIdentity, IdentityError> {
    let path = dir.join(IDENTITY);
    let content = disk::read_file(disk, &path, IDENTITY_BYTES_MAX).await.map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => IdentityError::Damaged { path: path.clone(), what: "it is too large" },
        _ => IdentityError::Disk { path: path.clone(), action: "read", source },
    })?;
    NodeIdentity::decode(&content, known).map_err(|error| match error {
        DecodeError::Version(found) => IdentityError::OtherVersion { path: dir.to_owned(), found, known },
        DecodeError::Damaged(what) => IdentityError::Damaged { path, what },
    })
}

async fn write(disk: &dyn Disk, dir: &Path, identity: &NodeIdentity) -> Result<(), IdentityError> {
    let path = dir.join(IDENTITY);
    let written = disk::replace_file(disk, &path, identity.encode()).await;
    written.map_err(|source| IdentityError::Disk { path, action: "written", source })
}

fn check(path: &Path, found: &NodeIdentity, node: NodeId, has_journal: bool) -> Result<(), IdentityError> {
    if found.node != node && ![found.node, node].contains(&NodeId::default()) {
        return Err(IdentityError::OtherNode { path: path.to_owned(), found: found.node, wanted: node });
    }
    if found.journal_created && !has_journal && !found.can_rejoin() {
        return Err(IdentityError::JournalMissing { path: journal::dir_of(path, found.life), node: found.node });
    }
    Ok(())
}

/// Only what an interrupted first start leaves, or a file system keeps for itself, may be there without an identity.
fn refuse_strangers(path: &Path, names: &[PathBuf]) -> Result<(), IdentityError> {
    let names = names.iter().filter_map(|name| name.file_name()).map(|name| name.to_string_lossy());
    let strangers: Vec<_> = names.filter(|name| ![LOCK, IDENTITY_NEW, "lost+found"].contains(&name.as_ref())).collect();
    if strangers.is_empty() {
        return Ok(());
    }
    Err(IdentityError::NotEmpty { path: path.to_owned(), found: listed_up_to(3, strangers.iter()) })
}

#[cfg(test)]
mod tests;
