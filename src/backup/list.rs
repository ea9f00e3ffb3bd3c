//! The manifest of a backup (its `.list` file): one line of JSON, then a line with its BLAKE3 digest.

use balsa_common::clock::utc_text;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_node::log_copy::copy::backup_file;
use balsa_node::log_copy::RecoveryError;
use balsa_storage::disk::{self, Disk, LockGuard};
use balsa_storage::journal::base::{Base, WITHOUT_STATE};
use balsa_storage::segments::backup_snapshot;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

const VERSION: u32 = 1;
/// For backups with a large state. An older program would prune their snapshot files.
pub(super) const VERSION_OF_LARGE_STATES: u32 = 2;
const LIST_BYTES_MAX: u64 = 1 << 30;
const EXTENSION: &str = "list";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct List {
    pub version: u32,
    pub cluster: String,
    /// When topics, keys, committed offsets and users had been taken. The records were copied afterwards.
    pub time_ms: u64,
    /// Topics of its catalog that were deleted while the backup was taken.
    pub deleted: Vec<String>,
    /// Ascending by group.
    pub logs: Vec<ListedLog>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}

/// The oldest offsets of a partition, which a backup lacks because the archive could not supply some of them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    pub group: u64,
    pub name: String,
    pub start: u64,
    pub end: u64,
    pub reason: String,
}

impl std::fmt::Display for Gap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} lacks offsets {} to {}: {}", self.name, self.start, self.end.saturating_sub(1), self.reason)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedLog {
    pub group: u64,
    /// For people: `orders/3`.
    pub name: String,
    /// Records below this offset are trimmed.
    pub start: u64,
    /// The log's time at its oldest record; `None` if it has none.
    pub since_ms: Option<u64>,
    /// Before its first entry, and behind its last.
    pub begins: LogPosition,
    pub ends: LogPosition,
    /// The first and the last entry of each file.
    pub files: Vec<(u64, u64)>,
    pub bytes: u64,
    /// `None` if the log has never been compacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<ListedCompaction>,
    #[serde(default, skip_serializing_if = "ListedTransactions::is_empty")]
    pub transactions: ListedTransactions,
}

/// What a restore needs to keep transactions whole and to rewind queues. It is empty in a cluster with neither.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ListedTransactions {
    /// The partition's last entry before `:consumers` was copied.
    pub settled: Option<u64>,
    /// Whether a transaction has ever included the partition.
    pub is_written: bool,
    /// Whether a consumer group has a committed offset in it, or it `has_queues`.
    pub is_consumed: bool,
    /// Whether a share group has ever had a queue in it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_queues: bool,
}

/// How far a log is compacted at its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedCompaction {
    /// Lower offsets are stored in pieces.
    pub clean: u64,
    /// The entry of the oldest piece, if there is one.
    pub needed_index: Option<u64>,
    /// The number of records in the pieces.
    pub records: u64,
}

/// A place between two entries of a log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogPosition {
    pub index: u64,
    pub term: u64,
    pub offset: u64,
    pub time_ms: u64,
    /// In hex.
    pub chain: String,
}

/// A backup in a folder, known by its name alone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Backup {
    pub time: TimestampMs,
    pub cluster: String,
    /// Of its list.
    pub path: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Thinned {
    pub backups: usize,
    pub files: usize,
}

impl LogPosition {
    pub(super) fn of(base: &Base) -> LogPosition {
        let Base { index, term, tail, timestamp, chain, .. } = base;
        LogPosition { index: index.0, term: term.0, offset: tail.0, time_ms: timestamp.0, chain: chain.to_string() }
    }

    /// A base at this place, without state and members.
    pub(super) fn to_base(&self) -> Base {
        let (index, term, tail) = (LogIndex(self.index), Term(self.term), Offset(self.offset));
        let (timestamp, state) = (TimestampMs(self.time_ms), Bytes::from_static(WITHOUT_STATE));
        Base { index, term, tail, timestamp, chain: self.link(), state, ..Base::default() }
    }

    /// Zeros if it is no digest, which no log ends with.
    pub(super) fn link(&self) -> Digest {
        blake3::Hash::from_hex(&self.chain).map(|hash| Digest(hash.into())).unwrap_or_default()
    }
}

impl ListedTransactions {
    pub(super) fn of(is_written: bool, has_queues: bool) -> ListedTransactions {
        ListedTransactions { is_written, has_queues, ..ListedTransactions::default() }
    }

    /// Whether a restore may omit or change the entries after `settled`.
    pub(super) fn is_involved(&self) -> bool {
        self.is_written || self.is_consumed
    }

    fn is_empty(&self) -> bool {
        *self == ListedTransactions::default()
    }
}

impl ListedLog {
    /// The number of records that a restore yields. It may include trimmed ones of the first piece.
    #[must_use]
    pub fn records(&self) -> u64 {
        let uncompacted = self.ends.offset.saturating_sub(self.log_start().max(self.begins.offset));
        uncompacted + self.compaction.map_or(0, |compaction| compaction.records)
    }

    /// The first offset whose original entry is needed.
    pub(super) fn log_start(&self) -> u64 {
        self.start.max(self.compaction.map_or(0, |compaction| compaction.clean))
    }

    /// Whether the log's last state needs an entry that precedes a file with this base.
    pub(super) fn needs_entries_through(&self, base: &Base) -> bool {
        let oldest_piece = self.compaction.and_then(|compaction| compaction.needed_index);
        base.tail.0 > self.log_start() || oldest_piece.is_some_and(|index| index <= base.index.0)
    }

    /// Its files below the cluster's folder, each with its last entry.
    pub(super) fn paths(&self, cluster_dir: &Path) -> Vec<(PathBuf, LogIndex)> {
        let dir = group_dir(cluster_dir, GroupId(self.group));
        let path = |&(first, last): &(u64, u64)| (backup_file(&dir, (LogIndex(first), LogIndex(last))), LogIndex(last));
        self.files.iter().map(path).collect()
    }
}

pub(super) fn group_dir(cluster_dir: &Path, group: GroupId) -> PathBuf {
    cluster_dir.join(group.to_string())
}

impl List {
    pub(super) fn new(cluster: String, time: TimestampMs) -> List {
        List { version: VERSION, cluster, time_ms: time.0, deleted: Vec::new(), logs: Vec::new(), gaps: Vec::new() }
    }

    pub(super) fn has_gap(&self, group: u64) -> bool {
        self.gaps.iter().any(|gap| gap.group == group)
    }

    pub(super) fn log(&self, group: GroupId) -> Option<&ListedLog> {
        self.logs.binary_search_by_key(&group.0, |log| log.group).ok().map(|at| &self.logs[at])
    }

    pub(super) fn has_transactions(&self) -> bool {
        self.logs.iter().any(|log| log.transactions.is_written)
    }

    pub(super) fn has_queues(&self) -> bool {
        self.logs.iter().any(|log| log.transactions.has_queues)
    }

    /// Of all its files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.logs.iter().map(|log| log.bytes).sum()
    }

    fn encode(&self) -> Bytes {
        let json = serde_json::to_string(self).expect("numbers and texts");
        format!("{json}\n{}\n", blake3::hash(json.as_bytes())).into()
    }

    fn decode(content: &[u8]) -> Result<List, String> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let text = std::str::from_utf8(content).map_err(|_| "it is not text")?;
        let (json, digest) = text.split_once('\n').ok_or("its digest is missing")?;
        if blake3::hash(json.as_bytes()).to_hex().as_str() != digest.trim_end() {
            return Err("its digest does not match".to_owned());
        }
        match serde_json::from_str(json).map_err(|error| error.to_string())? {
            Versioned { version: VERSION | VERSION_OF_LARGE_STATES } => {
                serde_json::from_str(json).map_err(|error| error.to_string())
            }
            Versioned { version } => {
                Err(format!("it has format version {version}; this balsa reads up to {VERSION_OF_LARGE_STATES}"))
            }
        }
    }

    /// The backup that this is the manifest of, once it is written.
    pub(super) fn backup_in(&self, cluster_dir: &Path) -> Backup {
        let path = cluster_dir.join(format!("{:013}.{EXTENSION}", self.time_ms));
        Backup { time: TimestampMs(self.time_ms), cluster: self.cluster.clone(), path }
    }

    /// Durable when this returns.
    pub(super) async fn write(&self, disk: &dyn Disk, cluster_dir: &Path) -> Result<Backup, RecoveryError> {
        let backup = self.backup_in(cluster_dir);
        let written = disk::replace_file(disk, &backup.path, self.encode()).await;
        written.map_err(RecoveryError::disk(&backup.path, "written"))?;
        Ok(backup)
    }
}

impl Backup {
    /// # Errors
    /// If the list is damaged, or can't be read.
    pub async fn list(&self, disk: &dyn Disk) -> Result<List, RecoveryError> {
        let content = disk::read_file(disk, &self.path, LIST_BYTES_MAX).await;
        let list = List::decode(&content.map_err(RecoveryError::disk(&self.path, "read"))?);
        let list = list.map_err(|what| RecoveryError::damaged(&self.path, what))?;
        match (list.time_ms, &list.cluster) == (self.time.0, &self.cluster) {
            true => Ok(list),
            false => Err(RecoveryError::damaged(
                &self.path,
                "the manifest describes a different backup than its file name says",
            )),
        }
    }

    /// When it was taken. Rounded up, so that a restore to that time chooses this backup.
    #[must_use]
    pub fn taken(&self) -> String {
        utc_text(self.time.plus(999))
    }

    /// Whether this is its time in milliseconds, the name or path of its list, or the time that [`Backup::taken`] shows.
    #[must_use]
    pub fn is_named(&self, name: &str) -> bool {
        let (name, taken) = (name.trim(), self.taken());
        let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        stem == Some(self.time.0) || name.trim_end_matches(" UTC") == taken.trim_end_matches(" UTC")
    }

    pub(super) fn cluster_dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }
}

/// The backups in a folder, oldest first.
///
/// # Errors
/// If it is not there, or can't be read.
pub async fn backups_in(disk: &dyn Disk, folder: &Path) -> Result<Vec<Backup>, RecoveryError> {
    let names = disk.list(folder).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => RecoveryError::NotFound(format!("there is no directory {}", folder.display())),
        _ => RecoveryError::disk(folder, "read")(error),
    })?;
    let mut backups = Vec::new();
    for dir in names {
        let Some(cluster) = cluster_of(&dir) else { continue };
        for path in disk.list(&dir).await.map_err(RecoveryError::disk(&dir, "read"))? {
            let stem = path.file_stem().filter(|_| path.extension().is_some_and(|extension| extension == EXTENSION));
            if let Some(time) = stem.and_then(|stem| stem.to_str()?.parse().ok()) {
                backups.push(Backup { time: TimestampMs(time), cluster: cluster.to_owned(), path });
            }
        }
    }
    backups.sort();
    Ok(backups)
}

/// Fails if the store has, because files that seemed damaged may then be intact.
pub(super) fn check_store(disk: &dyn Disk, folder: &Path) -> Result<(), RecoveryError> {
    disk.failure().map(RecoveryError::disk(folder, "read")).map_or(Ok(()), Err)
}

/// The cluster whose backups a folder is named for.
fn cluster_of(dir: &Path) -> Option<&str> {
    let is_id = |name: &&str| name.len() == 32 && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    dir.file_name()?.to_str().filter(is_id)
}

/// The error for a directory without backups. If an enclosing directory has backups, it suggests that one.
#[must_use]
pub fn holds_none(folder: &Path) -> String {
    let around = folder.ancestors().find(|dir| cluster_of(dir).is_some()).and_then(Path::parent);
    let around = around.map(|dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir });
    let hint =
        around.map(|dir| format!("; specify the directory that was passed to `balsa backup`: {}", dir.display()));
    format!("{} contains no backup{}", folder.display(), hint.unwrap_or_default())
}

/// Makes the folder if it is not there, and keeps other writers out of it.
pub(super) async fn lock(disk: &dyn Disk, folder: &Path) -> Result<Box<dyn LockGuard>, RecoveryError> {
    disk.create_dir_all(folder).await.map_err(RecoveryError::disk(folder, "created"))?;
    disk.lock(&folder.join("LOCK")).await.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            RecoveryError::Refused(format!("another backup is writing to {}", folder.display()))
        }
        _ => RecoveryError::disk(folder, "locked")(error),
    })
}

/// Removes the backups of a cluster that no restore to the time `from` or later needs, and the files that only they need.
///
/// # Errors
/// If a list that stays is damaged: nobody knows which files it needs. Nothing is removed then.
pub async fn thin_out(
    disk: &dyn Disk,
    folder: &Path,
    cluster: &str,
    from: TimestampMs,
) -> Result<Thinned, RecoveryError> {
    let _lock = lock(disk, folder).await?;
    let mut backups = backups_in(disk, folder).await?;
    backups.retain(|backup| backup.cluster == cluster);
    if backups.is_empty() {
        return Ok(Thinned::default());
    }
    // A restore needs the last backup before its time. If that has a gap, an earlier one may have the only copy of it.
    let mut floor = backups.partition_point(|backup| backup.time <= from).saturating_sub(1);
    while floor > 0 && !backups[floor].list(disk).await?.gaps.is_empty() {
        floor -= 1;
    }
    // If that one was still copying a compacted log then, the restore may need its predecessor too.
    let ends_later = |log: &ListedLog| log.compaction.is_some() && log.ends.time_ms > from.0;
    let needs_earlier = backups[floor].list(disk).await?.logs.iter().any(ends_later);
    let (old, kept) = backups.split_at(floor.saturating_sub(usize::from(needs_earlier)));
    let (dir, mut needed) = (folder.join(cluster), BTreeSet::new());
    for backup in kept {
        for log in backup.list(disk).await?.logs {
            let paths = log.paths(&dir);
            needed.extend(paths.first().map(|(first, _)| backup_snapshot(first)));
            needed.extend(paths.into_iter().map(|(path, _)| path));
        }
    }
    // A backup that was killed at its end leaves a list whose name a power failure can still take.
    disk.sync_dir(&dir).await.map_err(RecoveryError::disk(&dir, "synced"))?;
    for backup in old {
        disk.remove(&backup.path).await.map_err(RecoveryError::disk(&backup.path, "removed"))?;
    }
    disk.sync_dir(&dir).await.map_err(RecoveryError::disk(&dir, "synced"))?;
    let mut thinned = Thinned { backups: old.len(), files: 0 };
    let is_group = |path: &PathBuf| path.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok()).is_some();
    for group in disk.list(&dir).await.map_err(RecoveryError::disk(&dir, "read"))?.into_iter().filter(is_group) {
        let files = disk.list(&group).await.map_err(RecoveryError::disk(&group, "read"))?;
        let spare: Vec<&PathBuf> = files.iter().filter(|path| !needed.contains(*path)).collect();
        thinned.files += spare.len();
        if spare.len() == files.len() {
            disk.remove_dir_all(&group).await.map_err(RecoveryError::disk(&group, "removed"))?;
            continue;
        }
        for path in spare {
            disk.remove(path).await.map_err(RecoveryError::disk(path, "removed"))?;
        }
    }
    disk.sync_dir(&dir).await.map_err(RecoveryError::disk(&dir, "synced"))?;
    Ok(thinned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_its_golden_bytes_and_no_changed_byte_passes() {
        let place = LogPosition::of(&Base { index: LogIndex(7), chain: Digest([0xab; 32]), ..Base::default() });
        assert_eq!(place.link(), Digest([0xab; 32]));
        let (name, files) = ("orders/3".to_owned(), vec![(2, 7)]);
        let log = ListedLog {
            group: 4,
            name,
            start: 1,
            since_ms: None,
            begins: place.clone(),
            ends: place,
            files,
            bytes: 9,
            compaction: None,
            transactions: ListedTransactions::default(),
        };
        let list = List { logs: vec![log], ..List::new("c".into(), TimestampMs(5)) };
        let encoded = list.encode();
        let place = format!(r#"{{"index":7,"term":0,"offset":0,"time_ms":0,"chain":"{}"}}"#, "ab".repeat(32));
        let golden = format!(
            r#"{{"version":1,"cluster":"c","time_ms":5,"deleted":[],"logs":[{{"group":4,"name":"orders/3","start":1,"since_ms":null,"begins":{place},"ends":{place},"files":[[2,7]],"bytes":9}}]}}"#
        );
        assert!(encoded.starts_with(golden.as_bytes()));
        assert_eq!(List::decode(&encoded), Ok(list.clone()));
        for at in 0..encoded.len() - 1 {
            let mut changed = encoded.to_vec();
            changed[at] ^= 1;
            assert!(List::decode(&changed).is_err() && List::decode(&encoded[..at]).is_err(), "byte {at}");
        }
        assert!(List::decode(&List { version: 3, ..list }.encode()).unwrap_err().contains("version 3"));
    }
}
