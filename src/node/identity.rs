//! Whose data directory this is: the lock, the format's version, the node, its incarnation, and its cluster.
//!
//! `IDENTITY` is a small text file that ends with its own checksum, and is replaced whole. It is written before
//! anything else. So a directory that holds something but no identity has lost it, and is refused rather than started
//! empty (promise 6); so is one whose journal should be there and is not. A wiped directory gets a new incarnation, by
//! which the other nodes know it for a new node (promise 7).
//!
//! ```text
//! balsa identity 1                                   the directory's level, see `level`
//! node 2
//! incarnation 5d1c...                                16 bytes in hex
//! life 2                                             how many incarnations it has had, if there was more than one
//! former 8be2...                                     the incarnation before, until the cluster knows this one
//! next 31f0...                                       the incarnation for which it has asked, once its journal could not be read
//! joined 712 8589934594                              if it did not found the cluster: revision, replica of the catalog
//! other 10.0.0.1:7400                                of those who vote on the catalog, if they are a majority without it
//! tls only                                           it takes other nodes by TLS alone, from the moment it listens
//! cluster 77a0...                                    from here on only once the genesis is synced
//! founder 1 8be2... 10.0.0.1:7400 10.0.0.1:7401      node, incarnation, address for clients, address for peers
//! founder 2 5d1c... 10.0.0.2:7400 10.0.0.2:7401
//! journal created                                    only once there is one
//! crc32c 1b2c3d4e                                    of all bytes before this line
//! ```
//!
//! A node that has yet to be given its number is node 0.
//!
//! Invariants: the node's number is set once; the level only rises; the cluster is set once; a life's `journal created`
//! is set once, after the journal is synced and before its first vote.
//!
//! The file is long because the form of that text, and every step that may change it, are held against each other here.

use crate::common::ids::{ClusterId, Incarnation, NodeId, ReplicaId, Revision};
use crate::common::level::Level;
use crate::common::limits;
use crate::state::catalog::LEVEL_OF_TLS;
use crate::storage::disk::{self, Disk, LockGuard};
use crate::storage::journal;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, iter};

/// Largest identity file, in bytes: all founders and others with their addresses, and some.
const IDENTITY_BYTES_MAX: u64 = (limits::NODES_MAX * (3 * limits::ADDRESS_BYTES_MAX + 72) + 1024) as u64;
const IDENTITY: &str = "IDENTITY";
const IDENTITY_NEW: &str = "IDENTITY.new";
pub(crate) const LOCK: &str = "LOCK";
/// From this level on a directory may begin anew.
const LEVEL_OF_LIVES: Level = Level(2);
/// From this level on it asks first.
const LEVEL_OF_QUESTIONS: Level = Level(3);

/// How a cluster began. The same on all its founders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Genesis {
    /// Derives from the founders.
    pub cluster_id: ClusterId,
    pub founders: BTreeMap<NodeId, FoundingNode>,
}

/// One founder, as it announced itself at the founding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundingNode {
    /// Of its data directory.
    pub incarnation: Incarnation,
    /// Where it served clients.
    pub client_address: String,
    /// Where it served peers.
    pub peer_address: String,
}

impl Genesis {
    /// The genesis of these founders. The cluster id commits to all that is said of them. So founders that disagree on
    /// anything found different clusters and refuse each other, rather than differ in silence.
    #[must_use]
    pub fn new(founders: BTreeMap<NodeId, FoundingNode>) -> Genesis {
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
    #[error("{} is in use by another process; stop that one, or give this node a directory of its own", path.display())]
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
        "{} belongs to cluster {found}, and this would be cluster {wanted}; use the cluster's own directory, or an \
         empty one",
        path.display()
    )]
    OtherCluster { path: PathBuf, found: ClusterId, wanted: ClusterId },
    #[error(
        "{} is damaged ({what}); restore it from this node's own directory, or have the node begin anew: `balsa node replace N`, \
         and an empty directory",
        path.display()
    )]
    Damaged { path: PathBuf, what: &'static str },
    /// The directory holds something, and no identity.
    #[error(
        "{} holds {found} but no {IDENTITY}; a node never starts empty over what it does not know: restore the \
         identity, or name an empty directory",
        path.display()
    )]
    NotEmpty {
        path: PathBuf,
        /// What was found, in part.
        found: String,
    },
    #[error(
        "{} is missing, though node {node} once had it: what the node promised is gone; restore this node's \
         own directory, or have it begin anew: `balsa node replace {node}`, and an empty directory",
        path.display()
    )]
    JournalMissing { path: PathBuf, node: NodeId },
    #[error("{} can't be {action}", path.display())]
    Disk { path: PathBuf, action: &'static str, source: io::Error },
}

impl IdentityError {
    /// Whether stored data is damaged or gone.
    #[must_use]
    pub fn is_damage(&self) -> bool {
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

/// What the identity file says.
#[derive(Clone, PartialEq, Eq, Debug)]
struct NodeIdentity {
    level: Level,
    node: NodeId,
    incarnation: Incarnation,
    /// Counted from one.
    life: u32,
    former: Option<Incarnation>,
    next: Option<Incarnation>,
    joined: Option<Joined>,
    /// Where nodes serve clients that can decide without this one. Empty if none can: what it promised is then nowhere
    /// else.
    others: Vec<String>,
    /// Written from `LEVEL_OF_TLS` on: older programs would take its line for damage.
    is_tls_only: bool,
    genesis: Option<Genesis>,
    journal_created: bool,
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
        let names = disk.list(path).await.map_err(failed("listed"))?;
        let has = |wanted: &str| names.iter().any(|name| name.file_name().is_some_and(|name| name == wanted));
        let identity = if has(IDENTITY) { Some(read(&*disk, path, known).await?) } else { None };
        let is_new = identity.is_none();
        let identity = match identity {
            Some(found) => {
                check(path, &found, node, names.contains(&journal::dir_of(path, found.life)))?;
                found
            }
            None => {
                refuse_strangers(path, &names)?;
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

    /// Where the journal is, or will be.
    #[must_use]
    pub fn journal_path(&self) -> PathBuf {
        journal::dir_of(&self.path, self.identity.life)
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

    /// Whether it has to ask before it begins anew.
    #[must_use]
    pub fn asks_first(&self) -> bool {
        self.identity.level >= LEVEL_OF_QUESTIONS
    }

    /// Whether the journal's folder is missing or empty: that is a volume that was not mounted yet, and no damage.
    pub async fn journal_is_away(&self) -> bool {
        let listed = self.disk.list(&self.journal_path()).await.unwrap_or_default();
        listed.iter().all(|path| path.file_name().is_some_and(|name| name == "lost+found"))
    }

    /// How it came into the cluster; `None` if it founded it, or belongs to none yet.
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

    /// Whether the journal was created: if so it must be opened, never created. If not, whatever lies there is an
    /// attempt that a crash cut short, on which nothing was promised.
    #[must_use]
    pub fn journal_created(&self) -> bool {
        self.identity.journal_created
    }

    /// Sets the cluster, once and for all; durable when this returns.
    ///
    /// # Errors
    /// `OtherCluster` if there is another one already, or those of the disk.
    pub async fn record_genesis(&mut self, genesis: Genesis) -> Result<(), IdentityError> {
        if let Some(present) = &self.identity.genesis {
            if *present == genesis {
                return Ok(());
            }
            let (found, wanted) = (present.cluster_id, genesis.cluster_id);
            return Err(IdentityError::OtherCluster { path: self.path.clone(), found, wanted });
        }
        let changed = NodeIdentity { genesis: Some(genesis), ..self.identity.clone() };
        self.replace(changed).await
    }

    /// Sets the node's place in a cluster that took it in, as it was told by `others`; durable when this returns.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn record_joined(
        &mut self,
        node: NodeId,
        joined: Joined,
        others: Vec<String>,
        genesis: Genesis,
    ) -> Result<(), IdentityError> {
        assert!(!self.identity.journal_created, "a place is taken before the first vote");
        let (joined, genesis) = (Some(joined), Some(genesis));
        let changed = NodeIdentity { node, former: None, joined, others, genesis, ..self.identity.clone() };
        self.replace(changed).await
    }

    /// Whether another directory may ask for a place under the same incarnation: this one was there before this start, and
    /// may have been copied.
    #[must_use]
    pub fn may_have_copies(&self) -> bool {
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

    /// Whether what is lost here can be had from others: then the directory may begin anew.
    #[must_use]
    pub fn can_begin_anew(&self) -> bool {
        self.identity.can_begin_anew()
    }

    /// Keeps the incarnation under which a new place is asked for, until the directory begins anew; durable when this
    /// returns. It must come before the question: whoever asks again under another one is a stranger.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn record_next(&mut self, next: Incarnation) -> Result<(), IdentityError> {
        self.update(NodeIdentity { next: Some(next), ..self.identity.clone() }).await
    }

    /// Ends this incarnation, whose journal can't be trusted any more: from here on the directory is that of another
    /// one, which has yet to take the place of this one in the cluster. The journal stays where it is, for whoever wants
    /// to look into it; that of the life before goes. Durable when this returns.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn begin_anew(&mut self, fresh: Incarnation) -> Result<(), IdentityError> {
        let before = NodeIdentity { life: self.identity.life.saturating_sub(1), ..self.identity.clone() };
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
        if before.life > 0 {
            let path = journal::dir_of(&self.path, before.life);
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
        assert!(self.identity.genesis.is_some(), "the genesis is synced before the journal is created");
        self.update(NodeIdentity { journal_created: true, ..self.identity.clone() }).await
    }

    /// Raises the level, if it is lower; durable when this returns. From then on no older program opens this directory.
    ///
    /// # Errors
    /// Those of the disk. The level may be raised all the same after the next start.
    pub async fn raise_level(&mut self, level: Level) -> Result<(), IdentityError> {
        let others = self.identity.others.clone();
        self.keep_up(level, others).await
    }

    /// The same, and keeps who could decide without this node; durable when this returns.
    ///
    /// # Errors
    /// Those of the disk. Either may be kept all the same after the next start.
    pub async fn keep_up(&mut self, level: Level, others: Vec<String>) -> Result<(), IdentityError> {
        let level = level.max(self.identity.level);
        let others = if level >= LEVEL_OF_LIVES { others } else { Vec::new() };
        self.update(NodeIdentity { level, others, ..self.identity.clone() }).await
    }

    /// Whether the node takes other nodes by TLS alone.
    #[must_use]
    pub fn is_tls_only(&self) -> bool {
        self.identity.is_tls_only
    }

    /// Keeps that for the next start. It is durable when this returns, or else with the level that knows of TLS.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn record_tls_only(&mut self, is_tls_only: bool) -> Result<(), IdentityError> {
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

/// Gives a founder's identity to a directory whose journal and segments were written by a restore or a recovery.
pub(super) async fn write_founder(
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
    if found.journal_created && !has_journal && !found.can_begin_anew() {
        return Err(IdentityError::JournalMissing { path: journal::dir_of(path, found.life), node });
    }
    Ok(())
}

/// Only what an interrupted first start leaves, or a file system keeps for itself, may be there without an identity.
fn refuse_strangers(path: &Path, names: &[PathBuf]) -> Result<(), IdentityError> {
    let names = names.iter().filter_map(|name| name.file_name()).map(|name| name.to_string_lossy());
    let strangers: Vec<_> = names.filter(|name| ![LOCK, IDENTITY_NEW, "lost+found"].contains(&name.as_ref())).collect();
    match strangers.len() {
        0 => Ok(()),
        count => {
            let mut found = strangers[..count.min(3)].join(", ");
            if count > 3 {
                let _ = write!(found, " and {} more", count - 3);
            }
            Err(IdentityError::NotEmpty { path: path.to_owned(), found })
        }
    }
}

enum DecodeError {
    Version(String),
    Damaged(&'static str),
}

impl NodeIdentity {
    fn fresh(node: NodeId, incarnation: Incarnation) -> NodeIdentity {
        let level = Level::FIRST; // until the whole cluster is further
        let (former, next, joined, others, is_tls_only, genesis, journal_created) = Default::default();
        NodeIdentity {
            level,
            node,
            incarnation,
            life: 1,
            former,
            next,
            joined,
            others,
            is_tls_only,
            genesis,
            journal_created,
        }
    }

    fn can_begin_anew(&self) -> bool {
        self.level >= LEVEL_OF_LIVES && !self.others.is_empty()
    }

    fn encode(&self) -> Bytes {
        let mut text = format!("balsa identity {}\nnode {}\nincarnation {}\n", self.level, self.node, self.incarnation);
        if self.life > 1 {
            let _ = writeln!(text, "life {}", self.life);
        }
        if let Some(former) = &self.former {
            let _ = writeln!(text, "former {former}");
        }
        if let Some(next) = &self.next {
            let _ = writeln!(text, "next {next}");
        }
        if let Some(Joined { revision, replica }) = &self.joined {
            let _ = writeln!(text, "joined {revision} {}", replica.0);
        }
        for other in &self.others {
            let _ = writeln!(text, "other {other}");
        }
        if self.is_tls_only && self.level >= LEVEL_OF_TLS {
            text.push_str("tls only\n");
        }
        if let Some(genesis) = &self.genesis {
            let _ = writeln!(text, "cluster {}", genesis.cluster_id);
            for (node, founder) in &genesis.founders {
                let FoundingNode { incarnation, client_address, peer_address } = founder;
                let _ = writeln!(text, "founder {node} {incarnation} {client_address} {peer_address}");
            }
        }
        if self.journal_created {
            text.push_str("journal created\n");
        }
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "crc32c {checksum:08x}");
        text.into()
    }

    fn decode(content: &[u8], known: Level) -> Result<NodeIdentity, DecodeError> {
        use DecodeError::Damaged;
        let text = std::str::from_utf8(content).map_err(|_| Damaged("it is not text"))?;
        let (body, checksum) = text.rsplit_once("crc32c ").ok_or(Damaged("its checksum is missing"))?;
        if checksum != format!("{:08x}\n", crc32c::crc32c(body.as_bytes())) {
            return Err(Damaged("its checksum does not match"));
        }
        let mut lines = body.lines();
        let version = lines.next().and_then(|line| line.strip_prefix("balsa identity "));
        let version = version.ok_or(Damaged("its first line is another"))?;
        let level = version.parse().map(Level).ok().filter(|level| (Level::FIRST..=known).contains(level));
        let level = level.ok_or_else(|| DecodeError::Version(version.to_owned()))?;
        NodeIdentity::decode_lines(level, lines).ok_or(Damaged("a line is not as it should be"))
    }

    fn decode_lines<'a>(level: Level, lines: impl Iterator<Item = &'a str>) -> Option<NodeIdentity> {
        let mut lines = lines.peekable();
        let node = NodeId(lines.next()?.strip_prefix("node ")?.parse().ok()?);
        let incarnation = Incarnation(sixteen(lines.next()?.strip_prefix("incarnation ")?)?);
        let life = match field(&mut lines, "life ") {
            Some(life) => life.parse().ok().filter(|life| *life > 1)?,
            None => 1,
        };
        let former = match field(&mut lines, "former ") {
            Some(former) => Some(Incarnation(sixteen(former)?)),
            None => None,
        };
        let next = match field(&mut lines, "next ") {
            Some(next) => Some(Incarnation(sixteen(next)?)),
            None => None,
        };
        let joined = match field(&mut lines, "joined ") {
            Some(joined) => Some(decode_joined(joined)?),
            None => None,
        };
        let others = iter::from_fn(|| field(&mut lines, "other ")).map(str::to_owned).collect();
        let is_tls_only = lines.next_if_eq(&"tls only").is_some();
        let mut genesis = None;
        if let Some(cluster) = field(&mut lines, "cluster ") {
            let founders =
                iter::from_fn(|| field(&mut lines, "founder ")).map(decode_founder).collect::<Option<_>>()?;
            genesis = Some(Genesis { cluster_id: ClusterId(sixteen(cluster)?), founders });
        }
        let journal_created = lines.next_if_eq(&"journal created").is_some();
        lines.next().is_none().then_some(NodeIdentity {
            level,
            node,
            incarnation,
            life,
            former,
            next,
            joined,
            others,
            is_tls_only,
            genesis,
            journal_created,
        })
    }
}

fn decode_joined(line: &str) -> Option<Joined> {
    let (revision, replica) = line.split_once(' ')?;
    Some(Joined { revision: Revision(revision.parse().ok()?), replica: ReplicaId(replica.parse().ok()?) })
}

/// The rest of the next line, if it begins with `what`.
fn field<'a>(lines: &mut iter::Peekable<impl Iterator<Item = &'a str>>, what: &str) -> Option<&'a str> {
    lines.next_if(|line| line.starts_with(what))?.strip_prefix(what)
}

fn decode_founder(line: &str) -> Option<(NodeId, FoundingNode)> {
    let mut words = line.split(' ');
    let node = NodeId(words.next()?.parse().ok()?);
    let incarnation = Incarnation(sixteen(words.next()?)?);
    let (client_address, peer_address) = (words.next()?.to_owned(), words.next()?.to_owned());
    words.next().is_none().then_some((node, FoundingNode { incarnation, client_address, peer_address }))
}

fn sixteen(hex: &str) -> Option<[u8; 16]> {
    if hex.len() != 32 || !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    Some(u128::from_str_radix(hex, 16).ok()?.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> NodeIdentity {
        let founder = |byte: u8| FoundingNode {
            incarnation: Incarnation([byte; 16]),
            client_address: format!("host{byte}:7400"),
            peer_address: format!("host{byte}:7401"),
        };
        let founders = BTreeMap::from([(NodeId(1), founder(1)), (NodeId(2), founder(0xa2))]);
        let genesis = Some(Genesis::new(founders));
        NodeIdentity {
            level: Level(2),
            node: NodeId(2),
            incarnation: Incarnation([0xa2; 16]),
            life: 1,
            former: None,
            next: None,
            joined: None,
            others: vec!["host1:7400".to_owned(), "host3:7400".to_owned()],
            is_tls_only: false,
            genesis,
            journal_created: true,
        }
    }

    #[test]
    fn an_identity_survives_encoding_in_each_of_its_stages() {
        let whole = identity();
        let founded = NodeIdentity { journal_created: false, ..whole.clone() };
        let fresh = NodeIdentity { genesis: None, ..founded.clone() };
        let joined = Some(Joined { revision: Revision(712), replica: ReplicaId::new(NodeId(2), 5) });
        let joined = NodeIdentity { joined, ..whole.clone() };
        let anew =
            NodeIdentity { life: 3, former: Some(Incarnation([7; 16])), journal_created: false, ..joined.clone() };
        let asks = NodeIdentity { next: Some(Incarnation([8; 16])), ..joined.clone() };
        for stage in [whole, founded, fresh, joined, anew, asks] {
            assert!(matches!(NodeIdentity::decode(&stage.encode(), Level(2)), Ok(decoded) if decoded == stage));
        }
    }

    #[test]
    fn no_damage_to_an_identity_goes_unseen() {
        let encoded = identity().encode();
        for len in 0..encoded.len() {
            assert!(NodeIdentity::decode(&encoded[..len], Level(2)).is_err(), "cut to {len} bytes");
        }
        for bit in 0..encoded.len() * 8 {
            let mut flipped = encoded.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(NodeIdentity::decode(&flipped, Level(2)).is_err(), "bit {bit} flipped");
        }
    }

    #[test]
    fn an_identity_of_another_version_is_told_from_a_damaged_one() {
        let text = String::from_utf8(identity().encode().to_vec()).unwrap();
        let (body, _) = text.rsplit_once("crc32c").unwrap();
        for version in ["7", "3", "0", "two"] {
            let body = body.replace("identity 2", &format!("identity {version}"));
            let whole = format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()));
            let decoded = NodeIdentity::decode(whole.as_bytes(), Level(2));
            assert!(matches!(decoded, Err(DecodeError::Version(found)) if found == version));
        }
        assert!(
            matches!(NodeIdentity::decode(text.as_bytes(), Level(1)), Err(DecodeError::Version(found)) if found == "2")
        );
    }

    #[test]
    fn the_cluster_id_commits_to_every_founder_and_all_it_says_of_itself() {
        let genesis = identity().genesis.unwrap();
        let change = |change: fn(&mut FoundingNode)| {
            let mut founders = genesis.founders.clone();
            change(founders.get_mut(&NodeId(1)).unwrap());
            Genesis::new(founders).cluster_id
        };
        let fewer = Genesis::new(genesis.founders.clone().into_iter().take(1).collect()).cluster_id;
        let others = [
            change(|founder| founder.incarnation.0[15] ^= 1),
            change(|founder| founder.client_address.push('1')),
            change(|founder| founder.peer_address = "elsewhere:1".to_owned()),
            fewer,
        ];
        assert!(others.iter().all(|other| *other != genesis.cluster_id));
        assert_eq!(Genesis::new(genesis.founders.clone()).cluster_id, genesis.cluster_id);
    }
}
