//! Verifies all data of a stopped node, and reports the damaged files with the affected groups and records. It changes
//! nothing, except that it takes the lock so that the node cannot start meanwhile.
//!
//! The journal records the entry through which each group's segments were synced, and the state of the log at that
//! entry. Later data does not matter here: the next start truncates it and appends it again.

mod log;
mod pieces;

use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_common::level::Level;
use balsa_common::telemetry::chain;
use balsa_group::entry;
use balsa_group::host::{dir_name, replica_of_dir};
use balsa_group::machine::{EntryStamp, StateMachine};
use balsa_node::identity::{self, IdentityError, LOCK};
use balsa_state::catalog::Catalog;
use balsa_state::{Machine, MachineView};
use balsa_storage::disk::Disk;
use balsa_storage::inspect::{journal_damage, FileDamage};
use balsa_storage::journal::{newest_dir, Journal, JournalError, Recovered, RecoveredGroup};
use balsa_storage::segments::inspect::{inspect, inspect_snapshot, segments_in};
use balsa_storage::segments::{snapshot_path, Segments};
use log::LogCheck;
use pieces::PieceCheck;
use raft::eraftpb::EntryType;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a directory can't be looked through. Damage is no reason.
#[derive(Debug, thiserror::Error)]
pub enum VerifyDirError {
    #[error("{} is in use: stop the node first, or compare its replicas while it runs, with `balsa verify`", .0.display())]
    InUse(PathBuf),
    #[error("{} is not a node's data directory{hint}", dir.display())]
    Nothing { dir: PathBuf, hint: String },
    /// A later version wrote it.
    #[error(transparent)]
    Newer(IdentityError),
    #[error("{0}")]
    Unreadable(String),
}

/// Something that is wrong with what a node has stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredDamage {
    pub at: FileDamage,
    /// The groups that it concerns; any may be, if there are none.
    pub groups: BTreeSet<GroupId>,
    /// The records that can't be read, or are not what was agreed on; empty where that can't be told, or none are.
    pub offsets: Range<Offset>,
}

/// What was looked through.
#[derive(Clone, Debug, Default)]
pub struct VerifiedDir {
    /// `None` if the identity is damaged.
    pub node: Option<NodeId>,
    pub groups: usize,
    pub segments: usize,
    /// Of segments and snapshot files.
    pub bytes: u64,
    pub damage: Vec<StoredDamage>,
    /// Names the groups' partitions, as far as it can be read.
    pub catalog: Arc<Catalog>,
}

/// Looks through a directory. `on_group` is told of each group that is done, with what was found so far.
///
/// # Errors
/// [`VerifyDirError`].
pub async fn verify(
    disk: &dyn Disk,
    dir: &Path,
    known: Level,
    mut on_group: impl FnMut(&VerifiedDir, usize),
) -> Result<VerifiedDir, VerifyDirError> {
    let names = disk.list(dir).await.map_err(|error| unreadable(dir, &error))?;
    let has = |name: &str| names.contains(&dir.join(name));
    let journal = newest_dir(&names);
    if journal.is_none() && !["IDENTITY", "groups"].into_iter().any(has) {
        let hint = if has("data") { format!("; specify {}", dir.join("data").display()) } else { String::new() };
        return Err(VerifyDirError::Nothing { dir: dir.to_owned(), hint });
    }
    let _lock = match disk.lock(&dir.join(LOCK)).await {
        Ok(lock) => Some(lock),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(VerifyDirError::InUse(dir.to_owned())),
        // No node can run there either.
        Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => None,
        Err(error) => return Err(unreadable(&dir.join(LOCK), &error)),
    };
    let mut verified = VerifiedDir::default();
    match identity::owner_of(disk, dir, known).await {
        Ok(node) => verified.node = Some(node),
        Err(error @ IdentityError::OtherVersion { .. }) => return Err(VerifyDirError::Newer(error)),
        Err(IdentityError::Damaged { path, what }) => verified.found(&path, 0, what),
        Err(IdentityError::JournalMissing { path, .. }) => verified.found(&path, 0, "the WAL is missing"),
        Err(IdentityError::Disk { path, source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            verified.found(&path, 0, "the file is missing");
        }
        Err(error) => return Err(VerifyDirError::Unreadable(chain(&error))),
    }
    let recovered = match journal {
        Some(journal) => verified.journal(disk, journal).await?,
        None => None,
    };
    let groups = match &recovered {
        Some(recovered) => {
            verified.catalog = recovered.groups.get(&GroupId::CATALOG).and_then(catalog_in).unwrap_or_default();
            recovered.groups.iter().map(|(group, stored)| (*group, stored.generation)).collect()
        }
        None => groups_in(disk, &dir.join("groups")).await?,
    };
    for (group, generation) in &groups {
        let stored = recovered.as_ref().and_then(|recovered| recovered.groups.get(group));
        verified.group(disk, *group, &dir.join("groups").join(dir_name(*group, *generation)), stored).await?;
        verified.groups += 1;
        on_group(&verified, groups.len());
    }
    Ok(verified)
}

fn unreadable(path: &Path, error: &io::Error) -> VerifyDirError {
    match error.kind() {
        io::ErrorKind::NotFound => VerifyDirError::Nothing { dir: path.to_owned(), hint: String::new() },
        _ => VerifyDirError::Unreadable(format!("{} cannot be read: {error}", path.display())),
    }
}

/// The replicas that have a folder, as groups and generations: without a journal nobody else tells.
async fn groups_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<(GroupId, u32)>, VerifyDirError> {
    let names = match disk.list(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names.map_err(|error| unreadable(dir, &error))?,
    };
    let mut groups: Vec<_> = names.iter().filter_map(|path| replica_of_dir(path.file_name()?.to_str()?)).collect();
    groups.sort_unstable();
    Ok(groups)
}

/// What a group's state was when the journal was last written, as far as that is known to be agreed on; `None` if it
/// can't be read, or is large.
fn newest_state(group: &RecoveredGroup) -> Option<Machine> {
    let mut machine = Machine::restore(&group.base.state).ok()?;
    let committed = group.entries.iter().filter(|entry| entry.index <= group.hard_state.commit);
    for committed in committed.filter(|entry| entry.entry_type() == EntryType::EntryNormal) {
        let Some(payload) = entry::decode(&committed.data) else { continue };
        let (index, term) = (LogIndex(committed.index), Term(committed.term));
        let place = EntryStamp { index, term, timestamp: payload.timestamp.max(group.base.timestamp) };
        for command in payload.commands {
            machine.apply(place, &command.bytes);
        }
    }
    Some(machine)
}

fn catalog_in(group: &RecoveredGroup) -> Option<Arc<Catalog>> {
    match newest_state(group)?.view() {
        MachineView::Catalog(catalog) => Some(catalog),
        _ => None,
    }
}

impl VerifiedDir {
    fn found(&mut self, file: &Path, position: u64, what: impl Into<String>) {
        let at = FileDamage { file: file.to_owned(), position, what: what.into() };
        self.damage.push(StoredDamage { at, groups: BTreeSet::new(), offsets: Offset::ZERO..Offset::ZERO });
    }

    fn found_in(&mut self, group: GroupId, at: FileDamage, offsets: Range<Offset>) {
        self.damage.push(StoredDamage { at, groups: BTreeSet::from([group]), offsets });
    }

    /// Reads the journal as a start does, and all its files for themselves: a start ends with the first that is
    /// damaged.
    async fn journal(&mut self, disk: &dyn Disk, dir: &Path) -> Result<Option<Recovered>, VerifyDirError> {
        let mut refused = Vec::new();
        let looked = Journal::look(disk, dir, &mut refused).await;
        let recovered = match looked {
            Ok(recovered) => {
                refused.extend(recovered.damaged.values().cloned().map(JournalError::Corrupt));
                Some(recovered)
            }
            Err(error) if error.is_corruption() => {
                refused.push(error);
                None
            }
            Err(error) => return Err(VerifyDirError::Unreadable(chain(&error))),
        };
        if recovered.is_none() {
            let damage = journal_damage(disk, dir).await.unwrap_or_default();
            damage.into_iter().for_each(|at| self.found(&at.file, at.position, at.what));
        }
        for error in refused {
            let JournalError::Corrupt(corruption) = error else {
                self.found(dir, 0, chain(&error));
                continue;
            };
            let known = self.damage.iter_mut().find(|damage| damage.at.file == corruption.file);
            match known {
                Some(damage) => damage.groups = corruption.groups,
                None => {
                    self.found(&corruption.file, corruption.position, corruption.reason);
                    self.damage.last_mut().expect("it was just found").groups = corruption.groups;
                }
            }
        }
        Ok(recovered)
    }

    /// Reads a group's segments, and holds them against each other and the journal's base.
    async fn group(
        &mut self,
        disk: &dyn Disk,
        group: GroupId,
        dir: &Path,
        stored: Option<&RecoveredGroup>,
    ) -> Result<(), VerifyDirError> {
        let base = stored.map(|stored| &stored.base);
        if base.is_some_and(|base| !Segments::has_files(base)) {
            return Ok(()); // what may lie there is of an attempt that a crash cut short
        }
        let failed = |error| VerifyDirError::Unreadable(chain(&error));
        let through = base.map_or(LogIndex(u64::MAX), |base| base.index);
        let mut files = segments_in(disk, dir).await.map_err(failed)?;
        files.retain(|(first, _)| first.0 <= through.0.saturating_add(1));
        let state = stored.and_then(newest_state);
        // A replica that is catching up has not applied the earlier trims yet.
        let id = self.node.zip(stored).map(|(node, stored)| ReplicaId::new(node, stored.generation));
        let votes = id.zip(base).is_some_and(|(id, base)| base.conf_state.voters.contains(&id.0));
        let is_whole = votes && state.as_ref().is_some_and(Machine::has_readers);
        let mut pieces = PieceCheck::new(state.as_ref(), through);
        // A large state has no records. It needs a snapshot, and an unbroken log from there.
        let large = base.filter(|base| !base.has_state());
        let start = state.map(|machine| machine.needed().offset).or(large.map(|base| base.tail)).unwrap_or_default();
        let mut has_snapshot = false;
        let mut log = LogCheck { group, base, start, is_whole, before: None, damage: Vec::new() };
        for (_, file) in files {
            let mut base_chain = None;
            let found = inspect(disk, &file, |frame| {
                pieces.saw(frame.index);
                if frame.index == through {
                    base_chain = Some((frame.position, frame.chain));
                }
            });
            let found = found.await.map_err(failed)?;
            (self.segments, self.bytes) = (self.segments + 1, self.bytes + found.file_bytes);
            if let Some(header) = found.header.as_ref().ok().filter(|header| header.starts_log) {
                pieces.log_starts_after(header.base.index, is_whole);
            }
            let (path, mut snapshot) = (snapshot_path(&file), None);
            if let Ok(header) = &found.header {
                if !header.base.has_state() {
                    snapshot = inspect_snapshot(disk, &path, &header.base, u64::MAX).await.map_err(failed)?;
                }
                has_snapshot = header.base.has_state() || snapshot.is_some() || (has_snapshot && !header.starts_log);
            }
            log.next(file, found, base_chain);
            self.bytes += snapshot.map_or(0, |snapshot| snapshot.bytes);
            if let Some((position, what)) = snapshot.and_then(|it| Some((it.bytes, it.damage?))) {
                log.add(&path, position, what.to_owned(), start..start);
            }
        }
        if large.is_some() && !has_snapshot && log.before.is_some() && log.damage.is_empty() {
            log.add(dir, 0, "the snapshot file (*.snap) or its segment is missing".to_owned(), start..start);
        }
        log.end(dir);
        log.damage.into_iter().chain(pieces.missing(dir)).for_each(|(at, offsets)| self.found_in(group, at, offsets));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
