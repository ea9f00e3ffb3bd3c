//! Rewrites a group's log into replica directories or into a backup.
//!
//! Each entry is applied as it is copied. This verifies it against the hash chain and its recorded results, and yields
//! the state with which each new file starts. Only one chunk of the log is in memory at a time.

use super::archiving::ListFate;
use super::boundary::NewQueues;
use super::{Boundary, RecoveryError};
use balsa_archive::Bucket;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, ReplicaId, Term, TimestampMs};
use balsa_common::limits::{SEGMENT_BYTES, SEGMENT_INDEX_STRIDE_BYTES};
use balsa_group::leftover::LeftoverLog;
use balsa_group::machine::StateMachine;
use balsa_group::rebuild::Rebuilding;
use balsa_group::snapshot_file;
use balsa_state::partition::{ArchiveCommand, Compaction, CompactionCommand, PartitionCommand, Queue};
use balsa_state::Machine;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::JournalOptions;
use balsa_storage::segments::inspect::segments_in;
use balsa_storage::segments::{
    snapshot_path, EntryKind, Frame, Needed, SegmentCopy, SegmentSource, Segments, StoredFrame,
};
use futures::future::{try_join, try_join_all};
use raft::eraftpb::{ConfState, Entry, EntryType};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

/// How large the files of a copy get. The simulator takes small ones.
#[derive(Clone, Copy, Debug)]
pub struct CopySizes {
    pub segment_bytes: u64,
    /// The last file of a log is smaller than this. The next backup writes it again, and a node scans it when it starts.
    pub newest_bytes_max: u64,
    pub index_stride_bytes: u64,
    pub journal: JournalOptions,
}

impl Default for CopySizes {
    fn default() -> CopySizes {
        CopySizes {
            segment_bytes: SEGMENT_BYTES,
            newest_bytes_max: 1 << 20,
            index_stride_bytes: SEGMENT_INDEX_STRIDE_BYTES,
            journal: JournalOptions::default(),
        }
    }
}

/// What all copies of one command share. Cheap to clone.
#[derive(Clone)]
pub struct Copier {
    pub disk: Arc<dyn Disk>,
    pub sizes: CopySizes,
    /// Where a restore uploads archived topics, or a recovery looks for more records.
    pub archive: Option<Arc<Bucket>>,
    bytes: Arc<AtomicU64>,
}

/// A log stored in segment files, plus the later entries from a journal.
#[derive(Clone, Debug, Default)]
pub struct StoredLog {
    /// The group that the files name.
    pub group: GroupId,
    /// Each with its last entry.
    pub files: Vec<(PathBuf, LogIndex)>,
    /// What the log begins with if there are no files.
    pub base: Option<Base>,
    /// The chain behind the last file.
    pub chain: Digest,
    /// Later entries are left out.
    pub until: Option<TimestampMs>,
    /// `None` if transactions may be torn.
    pub boundary: Option<Boundary>,
    pub rest: Vec<Entry>,
    /// See [`Ending::agreed`](balsa_state::loss::Ending::agreed); `None` if all of it is.
    pub agreed: Option<Offset>,
    /// The last term that is known, if it is beyond the last entry's.
    pub term: Term,
    /// The share groups that have a queue at `until`, if a later backup was read that far. The boundary may cut some off.
    pub queues: Vec<Arc<str>>,
}

impl StoredLog {
    /// The log in files that a replica of `group` left.
    pub fn of_leftover(group: GroupId, left: LeftoverLog) -> StoredLog {
        let LeftoverLog { files, after_files: Base { chain, .. }, rest, begins, ends, agreed, .. } = left;
        let base = files.is_empty().then_some(begins);
        StoredLog {
            group,
            files,
            base,
            chain,
            until: None,
            boundary: None,
            rest,
            agreed: Some(agreed),
            term: ends.term,
            queues: Vec::new(),
        }
    }
}

/// How a log continues under new replicas.
///
/// Log time is left unchanged. The first leader sees a time jump, so nothing ages while the cluster is down.
#[derive(Clone, Debug)]
pub struct Handover {
    pub term: Term,
    /// So many producer ids are skipped.
    pub leap: u64,
    pub voters: Vec<ReplicaId>,
    /// Only the catalog begins with some.
    pub learners: Vec<u64>,
}

/// A log that was handed over.
pub struct HandedOver {
    pub base: Base,
    /// See [`Ending::lacking`](balsa_state::loss::Ending::lacking).
    pub lacking: Range<Offset>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Replicas,
    Backup,
}

pub struct LogCopy {
    copier: Copier,
    group: GroupId,
    dirs: Vec<PathBuf>,
    layout: Layout,
    log: Rebuilding<Machine>,
    boundary: Option<Boundary>,
    new_queues: NewQueues,
    list: ListFate,
    /// Whether the boundary has ended the copy.
    is_cut: bool,
    /// The source log, once the copy differs from it by an undone command. The source's frames are verified against it.
    original: Option<Box<Rebuilding<Machine>>>,
    /// The last entry and the tail before the copy.
    begins: (LogIndex, Offset),
    /// One for each directory, or none.
    open: Vec<SegmentCopy>,
    /// The first and the last entry of each file that is finished.
    files: Vec<(LogIndex, LogIndex)>,
}

/// A backup's file is named by its first and its last entry.
pub fn backup_file(dir: &Path, (first, last): (LogIndex, LogIndex)) -> PathBuf {
    dir.join(format!("{:012}-{:012}.seg", first.0, last.0))
}

/// Whether two bases stand at the same place of the same log.
pub fn is_same_place(one: &Base, other: &Base) -> bool {
    (one.index, one.term, one.tail, one.chain) == (other.index, other.term, other.tail, other.chain)
}

impl Copier {
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, sizes: CopySizes) -> Copier {
        Copier { disk, sizes, archive: None, bytes: Arc::default() }
    }

    /// Bytes of logs that were written or verified so far, each counted once.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn count(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Begins a copy of the log behind `base`, which came from `origin`. Without directories it only verifies.
    pub async fn begin(
        &self,
        to: (GroupId, Layout, Vec<PathBuf>),
        base: &Base,
        origin: &Path,
    ) -> Result<LogCopy, RecoveryError> {
        self.begin_with(to, Rebuilding::begin(base).map_err(|what| RecoveryError::damaged(origin, what))?).await
    }

    async fn begin_with(
        &self,
        (group, layout, dirs): (GroupId, Layout, Vec<PathBuf>),
        log: Rebuilding<Machine>,
    ) -> Result<LogCopy, RecoveryError> {
        for dir in &dirs {
            // The parent, too: a copy that was broken off may have left it with a name that is not durable.
            for dir in [dir.parent().unwrap_or(dir), dir] {
                self.disk.create_dir_all(dir).await.map_err(RecoveryError::disk(dir, "created"))?;
            }
        }
        let (copier, open, files) = (self.clone(), Vec::new(), Vec::new());
        let (boundary, original, begins) = (None, None, (log.at().index, log.at().tail));
        let (new_queues, is_cut) = (NewQueues::default(), false);
        Ok(LogCopy {
            copier,
            group,
            dirs,
            layout,
            log,
            boundary,
            new_queues,
            list: ListFate::Kept,
            is_cut,
            original,
            begins,
            open,
            files,
        })
    }

    /// Copies a stored log for the replicas of `group`.
    pub async fn of_stored(&self, to: (GroupId, Vec<PathBuf>), stored: &StoredLog) -> Result<LogCopy, RecoveryError> {
        self.of_stored_with(to, stored, ListFate::Kept).await
    }

    pub async fn of_stored_with(
        &self,
        (group, dirs): (GroupId, Vec<PathBuf>),
        stored: &StoredLog,
        list: ListFate,
    ) -> Result<LogCopy, RecoveryError> {
        let (base, origin) = match stored.files.first() {
            Some((first, _)) => (SegmentSource::open(&*self.disk, first, stored.group).await?.base, first.as_path()),
            None => (stored.base.clone().unwrap_or_default(), Path::new("the WAL")),
        };
        let mut copy = self.begin((group, Layout::Replicas, dirs), &base, origin).await?;
        copy.boundary = stored.boundary;
        copy.list = list;
        for (path, through) in &stored.files {
            let source = SegmentSource::open(&*self.disk, path, stored.group).await?;
            if !copy.add_file(source, *through, stored.until).await? {
                return Ok(copy);
            }
        }
        if let Some((last, _)) = stored.files.last().filter(|_| copy.source_at().chain != stored.chain) {
            return Err(RecoveryError::damaged(last, "its hash chain does not end with the expected hash"));
        }
        copy.commit(&stored.rest).await?;
        Ok(copy)
    }

    /// Writes the log of a machine that has no readers: its state alone, behind the last entry of `old`.
    pub async fn of_state(
        &self,
        (group, dirs): (GroupId, Vec<PathBuf>),
        (old, machine): (&Base, &Machine),
        handover: &Handover,
    ) -> Result<Base, RecoveryError> {
        let mut voters: Vec<u64> = handover.voters.iter().map(|voter| voter.0).collect();
        voters.sort_unstable();
        let base = Base {
            index: old.index.max(LogIndex(1)).next(),
            term: handover.term,
            tail: machine.tail(),
            timestamp: old.timestamp,
            chain: old.chain,
            conf_state: ConfState::from((voters, handover.learners.clone())),
            state: machine.base_state(),
        };
        let to = (group, Layout::Replicas, dirs.clone());
        if base.has_state() {
            self.begin(to, &base, Path::new("the new state")).await?.finish().await?;
            return Ok(base);
        }
        self.begin_with(to, Rebuilding::of(machine.clone(), &base)).await?.finish().await?;
        for dir in &dirs {
            let segment = segments_in(&*self.disk, dir).await?.pop();
            let (_, segment) = segment.ok_or_else(|| RecoveryError::damaged(dir, "the new segment is missing"))?;
            let bytes = snapshot_file::write(&*self.disk, &snapshot_path(&segment), &base, machine).await?;
            self.count(bytes / dirs.len() as u64);
        }
        Ok(base)
    }
}

impl LogCopy {
    /// Index, term, tail, time and chain behind the last entry.
    pub fn at(&self) -> &Base {
        self.log.at()
    }

    /// The same with state and members.
    pub fn base(&self) -> Base {
        self.log.base()
    }

    fn source_at(&self) -> &Base {
        self.original.as_deref().unwrap_or(&self.log).at()
    }

    pub(super) fn with_list(self, list: ListFate) -> LogCopy {
        LogCopy { list, ..self }
    }

    /// Whether the copy ends early, to keep transactions whole.
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// The state after the last entry.
    pub fn machine(&self) -> &Machine {
        self.log.machine()
    }

    /// `None` if the log has never been compacted.
    pub fn compaction(&self) -> Option<Arc<Compaction>> {
        self.machine().view().partition()?.compaction.clone()
    }

    pub fn queue(&self, group: &str) -> Option<Arc<Queue>> {
        self.machine().view().partition()?.queue(group).cloned()
    }

    /// Whether the copy has every entry that its state needs. Once it does, later entries do not change that.
    pub fn is_complete(&self) -> bool {
        self.needed().is_after(self.begins.0, self.begins.1)
    }

    /// Unlike a replica, a copy also needs the entries that are archived.
    pub fn needed(&self) -> Needed {
        self.machine().view().partition().map_or_else(|| self.machine().needed(), |partition| partition.needed())
    }

    /// The offsets that its state needs, and that precede the copy.
    pub fn lacking(&self) -> Range<Offset> {
        let (index, tail) = self.begins;
        self.machine().view().partition().map_or(tail..tail, |partition| partition.lacking_without_archive(index, tail))
    }

    /// Whether the hash chain leads from the last entry to this one.
    pub fn is_followed_by(&self, next: &StoredFrame) -> bool {
        self.log.is_followed_by(&next.frame())
    }

    /// Fails unless a file begins where this log ends.
    pub fn check_continues(&self, source: &SegmentSource) -> Result<(), RecoveryError> {
        if is_same_place(&source.base, self.source_at()) {
            return Ok(());
        }
        let what = format!(
            "it does not continue after entry {}: it belongs to another log, or a file is missing",
            self.at().index
        );
        Err(RecoveryError::damaged(&source.path, what))
    }

    /// Adds the frames of a file through an entry. Returns false if it stopped at one that is later than `until`.
    pub async fn add_file(
        &mut self,
        mut source: SegmentSource,
        through: LogIndex,
        until: Option<TimestampMs>,
    ) -> Result<bool, RecoveryError> {
        let path = source.path.clone();
        self.check_continues(&source)?;
        let mut frames = source.next(through).await?;
        while !frames.is_empty() {
            // What is damaged behind the cut does not matter.
            let read = async { Ok(source.next(through).await) };
            let (next, goes_on) = try_join(read, self.add(frames, until, &path)).await?;
            if !goes_on {
                return Ok(false);
            }
            frames = next?;
        }
        Ok(true)
    }

    /// Adds the next frames, which came from `origin`. Returns false if it stopped at `until` or at the boundary.
    pub async fn add(
        &mut self,
        frames: Vec<StoredFrame>,
        until: Option<TimestampMs>,
        origin: &Path,
    ) -> Result<bool, RecoveryError> {
        let (mut taken, mut goes_on) = (Vec::with_capacity(frames.len()), true);
        for stored in frames {
            let frame = stored.frame();
            let is_in_time = until.is_none_or(|until| frame.timestamp <= until);
            self.is_cut = is_in_time && self.boundary.is_some_and(|boundary| boundary.excludes(&frame));
            goes_on = is_in_time && !self.is_cut;
            if !goes_on {
                break;
            }
            let is_kept = self.make_ready(frame.kind == EntryKind::Empty).await?;
            let changed = self.follow(&frame, origin)?;
            taken.extend(is_kept.then_some(changed.unwrap_or(stored)));
            if matches!(self.list, ListFate::Uploaded(_)) {
                self.write(&std::mem::take(&mut taken)).await?; // an object may end after any entry
            }
        }
        self.write(&taken).await?;
        Ok(goes_on)
    }

    /// Applies a frame of the source. Returns the frame that takes its place, if a command was undone in it or before it.
    fn follow(&mut self, frame: &Frame, origin: &Path) -> Result<Option<StoredFrame>, RecoveryError> {
        let damaged = |what: String| RecoveryError::damaged(origin, what);
        let start = |log: &Rebuilding<Machine>| log.machine().view().partition().map(|partition| partition.start);
        let has_undone_trim = self.original.as_deref().is_some_and(|original| start(original) != start(&self.log));
        let queues = (self.log.machine(), &mut self.new_queues);
        let undone = self.boundary.and_then(|boundary| boundary.undone(frame, has_undone_trim, queues));
        if undone.is_some() && self.original.is_none() {
            self.original = Some(Box::new(Rebuilding::begin(&self.base()).map_err(damaged)?));
        }
        let Some(original) = &mut self.original else { return self.log.follow(frame).map(|()| None).map_err(damaged) };
        original.follow(frame).map_err(damaged)?;
        let kind = match frame.kind {
            EntryKind::ConfChange => EntryType::EntryConfChangeV2,
            EntryKind::Empty | EntryKind::Commands => EntryType::EntryNormal,
        };
        let (index, term, data) = (frame.index.0, frame.term.0, undone.unwrap_or_else(|| frame.data.clone()));
        let entry = Entry { entry_type: kind.into(), index, term, data, ..Entry::default() };
        let changed = self.log.commit(&entry).map_err(RecoveryError::Refused)?;
        // A trim also frees space in the state, without which a later command may be rejected.
        if self.log.at().tail != original.at().tail {
            return Err(RecoveryError::Refused(format!(
                "{}: entry {index} depends on a trim that the restore must undo; choose an earlier time or another \
                 backup, or use --tear-transactions",
                origin.display()
            )));
        }
        Ok(Some(StoredFrame::of(&changed)))
    }

    /// Adds entries of which nobody knows any more whether they were committed.
    pub async fn commit(&mut self, entries: &[Entry]) -> Result<(), RecoveryError> {
        for entry in entries {
            let is_kept = self.make_ready(entry.data.is_empty()).await?;
            let frame = self.log.commit(entry).map_err(RecoveryError::Refused)?;
            self.write_new(&Vec::from_iter(is_kept.then_some(frame))).await?;
        }
        Ok(())
    }

    /// Hands a partition's log over, and finishes its files.
    pub async fn hand_over(mut self, handover: &Handover) -> Result<HandedOver, RecoveryError> {
        let Base { index, term, timestamp: time, .. } = *self.at();
        if !Segments::has_files(self.at()) {
            let first = Entry { index: index.next().0, term: term.0, ..Entry::default() };
            self.log.commit(&first).map_err(RecoveryError::Refused)?;
        }
        let (index, offset) = self.begins;
        // Retention has probably deleted the oldest objects after the last upload.
        let deleted = match (&self.list, self.machine().view().partition()) {
            (ListFate::Found(_, first), Some(view)) if view.start < *first => Some(view.start..*first),
            _ => None,
        };
        let trim = deleted.as_ref().map(|offsets| PartitionCommand::TrimTo { offset: offsets.end });
        let (is_covered, list_changes) = self.hand_over_list().await?;
        let lacking = if is_covered { deleted.unwrap_or(offset..offset) } else { self.lacking() };
        let forget = (!self.is_complete() && !is_covered).then(|| match self.compaction() {
            // A trim would also drop the pieces that the copy has.
            Some(_) => PartitionCommand::Compaction(CompactionCommand::Forget { index, offset }),
            None => PartitionCommand::TrimTo { offset },
        });
        let commands = forget
            .into_iter()
            .chain(trim)
            .chain(list_changes.into_iter().map(PartitionCommand::Archive))
            .chain([PartitionCommand::TakenOver { leap: handover.leap }]);
        let commands = commands.map(|command| command.encode()).collect();
        self.make_ready(false).await?;
        let frames = self.log.hand_over((handover.term, time), commands, &handover.voters);
        self.write_new(&frames.map_err(RecoveryError::Refused)?).await?;
        let base = self.log.base();
        self.finish().await?;
        Ok(HandedOver { base, lacking })
    }

    /// Returns whether the old archive continues to supply what precedes the copy, and the commands for the new log's list.
    async fn hand_over_list(&mut self) -> Result<(bool, Vec<ArchiveCommand>), RecoveryError> {
        let old = self.machine().view().partition().and_then(|partition| partition.archive);
        Ok(match (std::mem::replace(&mut self.list, ListFate::Kept), old) {
            (ListFate::Uploaded(archiving), _) => {
                let new = archiving.finish().await?;
                let evict = new.as_ref().map(|list| ArchiveCommand::Evict(list.end().into()));
                (false, std::iter::once(ArchiveCommand::Replace(new)).chain(evict).collect())
            }
            (ListFate::Found(list, _), _) => {
                let evict = ArchiveCommand::Evict(list.end().into());
                (true, vec![ArchiveCommand::Replace(Some(list)), evict])
            }
            (ListFate::Cleared, Some(_)) => (false, vec![ArchiveCommand::Replace(None)]),
            (ListFate::Kept, Some(list)) if self.begins.0 <= list.end().index => {
                // A survivor that was catching up has not applied the eviction of what it lacks.
                let evict = (list.local.index < self.begins.0).then(|| ArchiveCommand::Evict(list.end().into()));
                (true, Vec::from_iter(evict))
            }
            _ => (false, Vec::new()),
        })
    }

    /// Syncs all files with their names. Returns the first and the last entry of each.
    pub async fn finish(mut self) -> Result<Vec<(LogIndex, LogIndex)>, RecoveryError> {
        if self.open.first().is_some_and(|open| open.bytes() >= self.copier.sizes.newest_bytes_max) {
            self.close(true).await?;
        }
        self.make_ready(false).await?;
        self.close(false).await?;
        for dir in &self.dirs {
            self.copier.disk.sync_dir(dir).await.map_err(RecoveryError::disk(dir, "synced"))?;
        }
        Ok(self.files)
    }

    /// Opens files for the next entry. Returns false if that entry is omitted.
    ///
    /// A replica's copy omits the very first entry of a log, the leader's no-op. So it never starts at an initial base,
    /// and a replica added later receives the start as a snapshot. On its own, that replica would start from different
    /// members and a different state than the old log did.
    async fn make_ready(&mut self, is_empty: bool) -> Result<bool, RecoveryError> {
        if self.layout == Layout::Replicas && !Segments::has_files(self.at()) {
            return match is_empty {
                true => Ok(false),
                false => {
                    Err(RecoveryError::Refused(format!("the start of the log of group {} is missing", self.group)))
                }
            };
        }
        if let ListFate::Uploaded(archiving) = &mut self.list {
            archiving.make_ready(|| self.log.base());
        } else if self.open.is_empty() && !self.dirs.is_empty() {
            let (base, starts_log) = (self.log.base(), self.files.is_empty() && self.layout == Layout::Replicas);
            let (disk, stride) = (&*self.copier.disk, self.copier.sizes.index_stride_bytes);
            for dir in &self.dirs {
                self.open.push(SegmentCopy::create(disk, dir, (self.group, base.clone()), starts_log, stride).await?);
            }
        }
        Ok(true)
    }

    async fn write_new(&mut self, frames: &[Frame]) -> Result<(), RecoveryError> {
        self.write(&frames.iter().map(StoredFrame::of).collect::<Vec<_>>()).await
    }

    /// Writes the frames that were applied last.
    async fn write(&mut self, frames: &[StoredFrame]) -> Result<(), RecoveryError> {
        if let ListFate::Uploaded(archiving) = &mut self.list {
            for frame in frames {
                archiving.add(frame.clone()).await?;
            }
        }
        try_join_all(self.open.iter_mut().map(|open| open.add(frames))).await?;
        self.copier.count(frames.iter().map(StoredFrame::bytes).sum());
        match self.open.first().is_some_and(|open| open.bytes() >= self.copier.sizes.segment_bytes) {
            true => self.close(true).await,
            false => Ok(()),
        }
    }

    async fn close(&mut self, sealed: bool) -> Result<(), RecoveryError> {
        let Some(entries) = self.open.first().map(|open| (open.first(), self.at().index)) else { return Ok(()) };
        let (disk, layout) = (&*self.copier.disk, self.layout);
        let finished = std::mem::take(&mut self.open).into_iter().zip(&self.dirs).map(|(open, dir)| async move {
            match layout {
                Layout::Replicas => open.finish_in_replica(disk, dir, sealed).await,
                Layout::Backup => open.finish_as(disk, &backup_file(dir, entries)).await,
            }
        });
        try_join_all(finished).await?;
        self.files.push(entries);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
