//! Creates a journal, or reopens one: finds the intact data, checks it against the proofs of sync, and replays it.
//!
//! Opening never changes a file that the identity lists. It removes unlisted files from earlier attempts, writes a new
//! file, and then writes the identity that lists it. So after a crash halfway, the next start sees the same journal as
//! this one.
//!
//! The last complete group commit may exist only in the page cache, if its sync failed or never ran. Unless something
//! proves that it was synced, its live frames are written again into the new file, under their old number. Everything
//! after its predecessor in the old file is then invalid.
//!
//! Entries that were written in place are copied into the new file, since their segments are truncated next.

use super::core::{Journal, OpenFile};
use super::error::{Corruption, JournalError};
use super::files::{
    begin_life, damage, file_path, fill_file, open_needed, slot_of, FileEntry, IdentityFile, JournalIdentity, Marks,
};
use super::format::{
    sector_up, Boundary, FileHeader, FrameDraft, FrameKind, GroupCommitBuilder, GroupCommitPlace, Salt,
    GROUP_COMMITS_START, SECTOR,
};
use super::replay::{Nonsense, Replay, Replayed};
use super::restating::{Checkpoint, Progress};
use super::scan::{live_frames, scan_file, FileScan, GroupCommit};
use super::split::encoded_len_max;
use super::states::{read_state, state_id_of, StateFiles};
use super::{in_place, Cut, IdleProgress, JournalOptions, Recovered, RecoveredGroup};
use crate::disk::{Disk, Lane, OpenMode};
use balsa_common::ids::GroupId;
use bytes::{Bytes, BytesMut};
use futures::future::try_join_all;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FIRST_EPOCH: u64 = 1;
const FIRST_SLOT: u64 = 1;
const FIRST_SEQUENCE: u64 = 1;

/// A file that the identity names, as it was read.
struct Read {
    file: OpenFile,
    scan: FileScan,
}

impl Read {
    fn corruption(&self, dir: &Path, reason: String) -> Corruption {
        let defect = self.scan.defect.as_ref();
        let groups = defect.and_then(|defect| defect.group).into_iter().collect();
        let position = defect.map_or(self.scan.end, |defect| defect.position);
        let reason = defect.map_or(reason.clone(), |defect| format!("{}; {reason}", defect.reason));
        Corruption { file: self.file.entry.path(dir), position, reason, groups }
    }

    /// Whether all is there that was recorded as synced.
    fn reaches(&self, recorded: Boundary) -> bool {
        let end = self.scan.group_commits.last().map_or(GROUP_COMMITS_START, GroupCommit::end);
        end >= recorded.position
    }
}

/// What the new file continues.
struct Continuation {
    boundary: Boundary,
    sequence: u64,
    /// Live frames of the last group commit, if nothing proves that it was synced.
    repeated: Vec<FrameDraft<'static>>,
}

impl Journal {
    /// Whether a journal was created in `dir`.
    ///
    /// # Errors
    /// Disk errors.
    pub async fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, JournalError> {
        IdentityFile::exists(disk, dir).await
    }

    /// Creates an empty journal. Files from an interrupted attempt are removed; a completed journal that is still empty
    /// is reused.
    ///
    /// # Errors
    /// `Exists` if there is a journal that has another owner or is not empty; disk errors.
    pub async fn create(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: JournalOptions,
        owner: JournalIdentity,
    ) -> Result<Journal, JournalError> {
        disk.create_dir_all(&dir).await.map_err(JournalError::io("create", dir.clone()))?;
        if IdentityFile::exists(&*disk, &dir).await? {
            let (found, ..) = read(&*disk, &dir, OpenMode::ReadOnly).await?;
            let held = collect(&*disk, &dir, &found.replayed, Err).await?;
            if found.identity.owner != owner || !held.groups.is_empty() || !held.removed.is_empty() {
                return Err(JournalError::Exists { dir });
            }
            return Ok(Journal::open(disk, dir, options).await?.0);
        }
        clear_unborn(&*disk, &dir).await?;
        let bytes = sector_up(options.first_file_bytes.max(GROUP_COMMITS_START + 4 * SECTOR));
        let filled = fill_file(disk.clone(), dir.clone(), FIRST_SLOT, bytes, bytes).await?;
        let continuation = Continuation {
            boundary: Boundary::default(),
            sequence: FIRST_SEQUENCE,
            repeated: vec![FrameDraft::bare(FrameKind::CheckpointComplete, GroupId::default())],
        };
        let (group_commit, span) = first_group_commit(owner, FIRST_EPOCH, &continuation);
        let entry = begin_life(&dir, &filled, owner, FIRST_EPOCH, group_commit).await?;
        let boundary = Boundary { epoch: FIRST_EPOCH, position: GROUP_COMMITS_START + span };
        let marks = Marks::create(&*disk, &dir, owner, boundary).await?;
        disk.sync_dir(&dir).await.map_err(JournalError::io("sync", dir.clone()))?;
        let identity = IdentityFile { owner, generation: 1, boundary, files: vec![entry] };
        identity.write(&*disk, &dir).await?;
        Ok(Journal {
            disk,
            dir,
            options,
            identity,
            epoch_next: FIRST_EPOCH + 1,
            slot_next: FIRST_SLOT + 1,
            file: OpenFile { entry, handle: filled.handle },
            position: boundary.position,
            checkpoint: Checkpoint::new(Progress::Complete),
            older: Vec::new(),
            next: None,
            spare: None,
            to_wipe: None,
            clean_epoch: 0,
            job: None,
            fill_refused: false,
            unneeded: Vec::new(),
            sequence_next: FIRST_SEQUENCE + 1,
            synced: Arc::new(FIRST_SEQUENCE.into()),
            boundary,
            marks,
            mark_due: false,
            groups: Default::default(),
            states: StateFiles::default(),
            buffer: BytesMut::new(),
            stopped: None,
        })
    }

    /// Opens a journal and says what it holds.
    ///
    /// # Errors
    /// `Missing` if there is none; `Corrupt` if anything that was synced is damaged, gone, or older than it must be;
    /// what the disk said. Only in the last case may anything have changed.
    pub async fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: JournalOptions,
    ) -> Result<(Journal, Recovered), JournalError> {
        let (reopened, copies_agree, cut) = read(&*disk, &dir, OpenMode::Existing).await?;
        let mut recovered = collect(&*disk, &dir, &reopened.replayed, Err).await?;
        let inlined = in_place::resolve(&*disk, &dir, &mut recovered).await;
        recovered.cut = cut;
        recovered.bytes_read = reopened.identity.files.iter().map(|entry| entry.bytes).sum();
        if copies_agree {
            remove_unnamed(&*disk, &dir, &reopened.identity).await?;
        }
        let mut journal = reopened.go_on(disk, dir, options, inlined.iter().map(encoded_len_max).sum()).await?;
        if !inlined.is_empty() {
            journal.write_live(inlined).await?;
        }
        while journal.older.len() > options.files_max {
            if journal.idle().await? == IdleProgress::Done {
                break;
            }
        }
        Ok((journal, recovered))
    }

    /// What a journal would be opened with, read without changing anything. Of a group whose state is damaged, the
    /// state is empty, and the damage is added to `damage`.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub async fn look(disk: &dyn Disk, dir: &Path, damage: &mut Vec<JournalError>) -> Result<Recovered, JournalError> {
        let (reopened, _, cut) = read(disk, dir, OpenMode::ReadOnly).await?;
        let note = |error: JournalError| {
            if !error.is_corruption() {
                return Err(error);
            }
            damage.push(error);
            Ok(())
        };
        let mut recovered = collect(disk, dir, &reopened.replayed, note).await?;
        in_place::resolve(disk, dir, &mut recovered).await;
        Ok(Recovered { cut, ..recovered })
    }
}

/// Reads a journal and holds it against what was recorded as synced. Says also whether both copies of the identity are
/// the same, and what is to be cut.
async fn read(disk: &dyn Disk, dir: &Path, mode: OpenMode) -> Result<(Reopened, bool, Option<Cut>), JournalError> {
    let (identity, copies_agree) = IdentityFile::read(disk, dir).await?;
    let marks = Marks::open(disk, dir, identity.owner, mode).await?;
    // One is scanned while the next is read.
    let listed = identity.files.iter().map(|entry| read_listed(disk, dir, identity.owner, *entry, mode));
    let mut files = try_join_all(listed).await?;
    let cut = settle_ends(dir, &mut files)?;
    hold_against(dir, &identity, &files, &[marks.recorded, identity.boundary])?;
    let continuation = continue_after(dir, &files, &[marks.recorded, identity.boundary])?;
    let replayed = replay(dir, &files)?;
    Ok((Reopened { identity, marks, files, continuation, replayed }, copies_agree, cut))
}

/// Removes the files of an interrupted creation; refuses if any file contains a group commit.
async fn clear_unborn(disk: &dyn Disk, dir: &Path) -> Result<(), JournalError> {
    let paths = disk.list(dir).await.map_err(JournalError::io("list", dir))?;
    for path in paths.iter().filter(|path| slot_of(path).is_some()) {
        let io = |action| JournalError::io(action, path.clone());
        let file = disk.open(path, OpenMode::ReadOnly, Lane::Bulk).await.map_err(io("open"))?;
        let block = file.read_at(0, GROUP_COMMITS_START as usize).await.map_err(io("read"))?;
        let Ok(header) = FileHeader::decode_block(&block) else { continue };
        let bytes = file.read_at(0, header.bytes as usize).await.map_err(io("read"))?;
        let group_commits = scan_file(Salt::new(header.incarnation, header.epoch), header.epoch, &bytes).group_commits;
        // Creation itself writes one group commit: a complete, empty checkpoint.
        if header.epoch != FIRST_EPOCH || group_commits.len() > 1 {
            return Err(JournalError::Exists { dir: dir.to_owned() });
        }
    }
    let known = |path: &&PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        slot_of(path).is_some() || name == "marks" || name == "identity-1.new"
    };
    for path in paths.iter().filter(known) {
        disk.remove(path).await.map_err(JournalError::io("remove", path.clone()))?;
    }
    disk.sync_dir(dir).await.map_err(JournalError::io("sync", dir))
}

/// Removes the files of starts that ended before theirs was named: they may hold the very room that this start needs.
async fn remove_unnamed(disk: &dyn Disk, dir: &Path, identity: &IdentityFile) -> Result<(), JournalError> {
    let paths = disk.list(dir).await.map_err(JournalError::io("list", dir))?;
    let is_named = |slot: u64| identity.files.iter().any(|file| file.slot == slot);
    for path in paths.into_iter().filter(|path| slot_of(path).is_some_and(|slot| !is_named(slot))) {
        disk.remove(&path).await.map_err(JournalError::io("remove", path))?;
    }
    Ok(())
}

/// Reads and scans a file that must be there, in the life that the identity names.
async fn read_listed(
    disk: &dyn Disk,
    dir: &Path,
    owner: JournalIdentity,
    entry: FileEntry,
    mode: OpenMode,
) -> Result<Read, JournalError> {
    let path = entry.path(dir);
    let bad = |reason: String| JournalError::Corrupt(damage(path.clone(), 0, reason));
    let handle = open_needed(disk, &path, mode).await?;
    let io = |action| JournalError::io(action, path.clone());
    let len = handle.len().await.map_err(io("examine"))?;
    if len < entry.bytes {
        return Err(bad(format!("the file is {len} bytes; the WAL's identity file expects {}", entry.bytes)));
    }
    let bytes = handle.read_at(0, entry.bytes as usize).await.map_err(io("read"))?;
    let header = FileHeader::decode_block(&bytes).map_err(|reason| bad(reason.to_owned()))?;
    if header.incarnation != owner.incarnation {
        return Err(bad(format!("the file belongs to directory id {}, not {}", header.incarnation, owner.incarnation)));
    }
    if header.epoch != entry.epoch || header.slot != entry.slot || header.bytes != entry.bytes {
        return Err(bad(format!(
            "the file is stale: its epoch is {}; the WAL's identity file expects {}",
            header.epoch, entry.epoch
        )));
    }
    let scan = scan_file(Salt::new(owner.incarnation, entry.epoch), entry.epoch, &bytes);
    Ok(Read { file: OpenFile { entry, handle }, scan })
}

/// Cuts each file where the next one's first group commit says that it ends, and finds what a crash left at the very
/// end.
fn settle_ends(dir: &Path, files: &mut [Read]) -> Result<Option<Cut>, Corruption> {
    let mut successor: Option<(Boundary, u64)> = None;
    let mut cut = None;
    for at in (0..files.len()).rev() {
        let read = &mut files[at];
        let epoch = read.file.entry.epoch;
        if let Some(proof) = read.scan.proof.filter(|_| successor.is_none_or(|(end, _)| end.epoch == epoch)) {
            let limit = successor.map_or(u64::MAX, |(end, _)| end.position);
            if read.scan.end < proof.position.min(limit) {
                let reason = format!("a later WAL batch records it as synced through position {}", proof.position);
                return Err(read.corruption(dir, reason));
            }
        }
        match successor {
            None => {
                let torn = read.scan.torn.zip(read.scan.defect.as_ref());
                cut = cut.or(torn.map(|(sequence, defect)| Cut {
                    file: read.file.entry.path(dir),
                    position: read.scan.end,
                    sequence,
                    reason: format!("{} at position {}", defect.reason, defect.position),
                }));
            }
            Some((end, sequence)) if end.epoch == epoch => {
                if read.scan.end < end.position {
                    let reason = format!("a later file records it as synced through position {}", end.position);
                    return Err(read.corruption(dir, reason));
                }
                read.scan.group_commits.retain(|one| one.position < end.position);
                let last = read.scan.group_commits.last();
                let fits = last.is_some_and(|last| last.end() == end.position && last.header.sequence + 1 == sequence);
                if !fits {
                    let reason =
                        format!("WAL batch {sequence} of a later file does not follow at position {}", end.position);
                    return Err(read.corruption(dir, reason));
                }
                read.scan.end = end.position;
            }
            // A file without group commits was listed and prepared, but the journal continued in a later one without
            // using it.
            Some(_) if read.scan.group_commits.is_empty() => {}
            Some((end, _)) => {
                let reason = format!("it contains WAL batches, but a later file continues epoch {} instead", end.epoch);
                return Err(read.corruption(dir, reason));
            }
        }
        if let Some(first) = read.scan.group_commits.first() {
            successor = Some((first.header.boundary, first.header.sequence));
        }
    }
    match (files.first(), successor) {
        (Some(first), Some(_)) if !first.scan.group_commits.is_empty() => {}
        (Some(first), _) => return Err(first.corruption(dir, "its checkpoint is missing".to_owned())),
        (None, _) => return Err(damage(dir.to_owned(), 0, "the WAL's identity lists no file")),
    }
    hold_links(dir, files)?;
    Ok(cut)
}

/// Every file with group commits must be the one that the next such file continues.
fn hold_links(dir: &Path, files: &[Read]) -> Result<(), Corruption> {
    let used: Vec<&Read> = files.iter().filter(|read| !read.scan.group_commits.is_empty()).collect();
    for pair in used.windows(2) {
        let named = pair[1].scan.first_boundary().map(|boundary| boundary.epoch);
        if named != Some(pair[0].file.entry.epoch) {
            let gone = files.iter().find(|read| Some(read.file.entry.epoch) == named).unwrap_or(pair[1]);
            return Err(
                gone.corruption(dir, "a later file records it as synced, but it contains no WAL batch".to_owned())
            );
        }
    }
    Ok(())
}

/// Everything that was recorded as synced must be there.
fn hold_against(dir: &Path, identity: &IdentityFile, files: &[Read], recorded: &[Boundary]) -> Result<(), Corruption> {
    let first = files.first().map_or(0, |read| read.file.entry.epoch);
    for boundary in recorded.iter().filter(|boundary| boundary.epoch >= first) {
        let Some(read) = files.iter().find(|read| read.file.entry.epoch == boundary.epoch) else {
            let reason = format!(
                "the WAL's identity, generation {}, does not list epoch {}, which was used",
                identity.generation, boundary.epoch
            );
            return Err(damage(dir.join("identity-1"), 0, reason));
        };
        if !read.reaches(*boundary) {
            let reason = format!("it was recorded as synced through position {}", boundary.position);
            return Err(read.corruption(dir, reason));
        }
    }
    Ok(())
}

fn is_synced_through(end: Boundary, recorded: &[Boundary]) -> bool {
    let proves = |boundary: &Boundary| boundary.epoch == end.epoch && boundary.position >= end.position;
    recorded.iter().any(proves)
}

/// Where the journal resumes.
fn continue_after(dir: &Path, files: &[Read], recorded: &[Boundary]) -> Result<Continuation, Corruption> {
    let newest = files.iter().rev().find(|read| !read.scan.group_commits.is_empty());
    let Some((read, last)) = newest.and_then(|read| Some((read, read.scan.group_commits.last()?))) else {
        return Err(damage(dir.to_owned(), 0, "no file contains a WAL batch"));
    };
    let end = Boundary { epoch: read.file.entry.epoch, position: last.end() };
    if is_synced_through(end, recorded) {
        return Ok(Continuation { boundary: end, sequence: last.header.sequence + 1, repeated: Vec::new() });
    }
    let repeated = live_frames(last).map(|frame| FrameDraft {
        kind: frame.header.kind,
        detail: frame.header.detail,
        group: frame.header.group,
        index: frame.header.index,
        term: frame.header.term,
        extra: frame.header.extra,
        payload: Cow::Owned(frame.payload.clone()),
    });
    let (boundary, sequence) = (last.header.boundary, last.header.sequence);
    Ok(Continuation { boundary, sequence, repeated: repeated.collect() })
}

fn replay(dir: &Path, files: &[Read]) -> Result<Replayed, Corruption> {
    let mut replay = Replay::default();
    for (at, read) in files.iter().enumerate() {
        let path = read.file.entry.path(dir);
        for group_commit in &read.scan.group_commits {
            replay.apply(group_commit, at == 0).map_err(|nonsense| senseless(path.clone(), nonsense))?;
        }
        if at == 0 && !replay.is_complete() {
            return Err(damage(path, read.scan.end, "the checkpoint that replay must start from is incomplete"));
        }
    }
    replay.finish().map_err(|nonsense| senseless(dir.to_owned(), nonsense))
}

fn senseless(file: PathBuf, nonsense: Nonsense) -> Corruption {
    let Nonsense { position, group, reason } = nonsense;
    Corruption { file, position, reason, groups: [group].into() }
}

/// Reads the states that are stored in separate files, and returns all recovered data. If `on_damage` returns no error,
/// the damage is skipped and that state is empty.
async fn collect(
    disk: &dyn Disk,
    dir: &Path,
    replayed: &Replayed,
    mut on_damage: impl FnMut(JournalError) -> Result<(), JournalError>,
) -> Result<Recovered, JournalError> {
    let mut groups = BTreeMap::new();
    for id in &replayed.ids {
        let Some(group) = replayed.groups.get(*id) else { continue };
        let mut base = group.base.base.clone();
        if let Some(file) = &group.base.file {
            base.state = match read_state(disk, dir, *id, file).await {
                Err(error) => on_damage(error).map(|()| Bytes::new())?,
                Ok(state) => state,
            };
        }
        let entries = group.entries.iter().cloned().collect();
        let (generation, hard_state) = (group.generation, group.hard_state);
        groups.insert(*id, RecoveredGroup { generation, base, hard_state, entries });
    }
    Ok(Recovered {
        groups,
        removed: replayed.removed.clone(),
        group_commits: replayed.group_commits,
        ..Recovered::default()
    })
}

/// The group commit that a new file begins with, if it repeats anything.
fn first_group_commit(owner: JournalIdentity, epoch: u64, continuation: &Continuation) -> (Vec<Bytes>, u64) {
    if continuation.repeated.is_empty() {
        return (Vec::new(), 0);
    }
    let place = GroupCommitPlace {
        salt: Salt::new(owner.incarnation, epoch),
        epoch,
        position: GROUP_COMMITS_START,
        sequence: continuation.sequence,
        boundary: continuation.boundary,
    };
    let mut builder = GroupCommitBuilder::new(place, BytesMut::new());
    for draft in &continuation.repeated {
        builder.push(draft);
        if draft.kind == FrameKind::HardState {
            builder.push_copy(FrameDraft { kind: FrameKind::HardStateCopy, ..draft.clone() });
        }
    }
    let (parts, span, _) = builder.finish();
    (parts, span)
}

/// A journal that was read and is to be continued.
struct Reopened {
    identity: IdentityFile,
    marks: Marks,
    files: Vec<Read>,
    continuation: Continuation,
    replayed: Replayed,
}

impl Reopened {
    /// Writes the new file, with room for a write of `extra_bytes`, and names it.
    async fn go_on(
        self,
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: JournalOptions,
        extra_bytes: u64,
    ) -> Result<Journal, JournalError> {
        let Reopened { mut identity, marks, files, continuation, replayed } = self;
        let paths = disk.list(&dir).await.map_err(JournalError::io("list", dir.clone()))?;
        let slot = paths.iter().filter_map(|path| slot_of(path)).max().unwrap_or(0) + 1;
        let state_next = paths.iter().filter_map(|path| state_id_of(path)).chain(replayed.state_files.keys().copied());
        let state_next = state_next.max().map_or(0, |id| id + 1);
        let epoch = files.iter().map(|read| read.file.entry.epoch).max().unwrap_or(0) + 1;

        let (group_commit, span) = first_group_commit(identity.owner, epoch, &continuation);
        let bytes = sector_up(options.first_file_bytes.max(GROUP_COMMITS_START + span + extra_bytes + 4 * SECTOR));
        let filled = match fill_file(disk.clone(), dir.clone(), slot, bytes, bytes).await {
            Ok(filled) => filled,
            Err(error) => {
                // The next start would remove it as well; but the room may be wanted by others meanwhile.
                let _ = disk.remove(&file_path(&dir, slot)).await;
                return Err(error);
            }
        };
        let entry = begin_life(&dir, &filled, identity.owner, epoch, group_commit).await?;
        let proven =
            |read: &Read| !read.scan.group_commits.is_empty() && read.file.entry.epoch <= continuation.boundary.epoch;
        let older: Vec<OpenFile> = files.iter().filter(|read| proven(read)).map(|read| read.file.clone()).collect();
        identity.generation += 1;
        identity.boundary = continuation.boundary;
        identity.files = older.iter().map(|file| file.entry).chain([entry]).collect();
        identity.write(&*disk, &dir).await?;

        let repeats = u64::from(span > 0);
        let position = GROUP_COMMITS_START + span;
        let boundary = if span > 0 { Boundary { epoch, position } } else { continuation.boundary };
        let unneeded = paths.into_iter().filter(|path| {
            slot_of(path).is_some_and(|slot| identity.files.iter().all(|file| file.slot != slot))
                || state_id_of(path).is_some_and(|id| !replayed.state_files.contains_key(&id))
        });
        let unneeded: Vec<PathBuf> = unneeded.collect();
        let needed = replayed.ids.iter().filter_map(|id| Some(replayed.groups.get(*id)?.base.file?.id));
        let states = StateFiles::recovered(replayed.state_files.clone(), needed, state_next);
        Ok(Journal {
            unneeded,
            states,
            disk,
            dir,
            options,
            identity,
            epoch_next: epoch + 1,
            slot_next: slot + 1,
            file: OpenFile { entry, handle: filled.handle },
            position,
            checkpoint: Checkpoint::new(Progress::Running),
            older,
            next: None,
            spare: None,
            to_wipe: None,
            clean_epoch: 0,
            job: None,
            fill_refused: false,
            sequence_next: continuation.sequence + repeats,
            synced: Arc::new((continuation.sequence + repeats).into()),
            boundary,
            marks,
            mark_due: span > 0,
            groups: replayed.groups,
            buffer: BytesMut::new(),
            stopped: None,
        })
    }
}
