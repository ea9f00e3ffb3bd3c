//! Reads the segments that a replica left on this node: after a move, a lost journal, or damage.
//!
//! Segments hold only committed entries. So a recovery can continue with them if no replica has more. The entries after them
//! are in the journal that the node had before it was rebuilt, if that is intact: an older copy of a directory has such a one.
//!
//! A large state is not loaded here, because a peer is waiting for the answer.

use super::entry;
use super::host::{dir_name, replica_of_dir};
use super::jobs::JobDone;
use super::machine::StateMachine;
use super::quarantine::verdicts_beside;
use super::rebuild::{LogEnd, Rebuilding};
use balsa_common::ids::{GroupId, LogIndex, NodeId, Offset, ReplicaId, Term};
use balsa_peers::Asked;
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{former_dir, Journal, Recovered, RecoveredGroup};
use balsa_storage::segments::inspect::{inspect_snapshot, segments_in};
use balsa_storage::segments::{snapshot_path, SegmentSource, Segments, SegmentsError};
use futures::future::{BoxFuture, FutureExt, Shared, WeakShared};
use raft::eraftpb::{Entry, EntryType};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// So much of a snapshot file is verified before its log is offered to a recovery.
const SNAPSHOT_CHECKED_BYTES: u64 = 256 << 20;

/// The log in such segments. Only the newest file was read to its end.
pub struct LeftoverLog {
    /// Oldest first, each with its last entry.
    pub files: Vec<(PathBuf, LogIndex)>,
    /// The base after the last file.
    pub after_files: Base,
    /// The entries after the files, from the former journal.
    pub rest: Vec<Entry>,
    /// What the log amounts to before the first file, and after the last entry.
    pub begins: Base,
    /// For a large state, its tail and chain may be those of `after_files`.
    pub ends: Base,
    /// The tail after the entries that are known to be committed.
    pub agreed: Offset,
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
        former: &Recovered,
        group: GroupId,
    ) -> Result<Option<LeftoverLog>, SegmentsError> {
        let verdicts = verdicts_beside(disk, groups_dir).await;
        let stored = former.groups.get(&group).filter(|stored| !verdicts.contains_key(&(group, stored.generation)));
        let mut best =
            stored.filter(|stored| !Segments::has_files(&stored.base)).and_then(LeftoverLog::of_journal::<S>);
        for dir in disk.list(groups_dir).await.unwrap_or_default() {
            let replica = dir.file_name().and_then(|name| replica_of_dir(name.to_str()?));
            if replica.is_some_and(|replica| replica.0 == group && !verdicts.contains_key(&replica)) {
                let mut found = LeftoverLog::read::<S>(disk, &dir, group).await?;
                found = found.filter(|log| Segments::has_files(&log.ends));
                let stored = stored.filter(|stored| dir.ends_with(dir_name(group, stored.generation)));
                if let Some((log, stored)) = found.as_mut().zip(stored) {
                    log.extend::<S>(stored);
                }
                best = best.into_iter().chain(found).max_by_key(|log| log.ends.index);
            }
        }
        Ok(best)
    }

    pub(super) async fn read<S: StateMachine>(
        disk: &dyn Disk,
        dir: &Path,
        group: GroupId,
    ) -> Result<Option<LeftoverLog>, SegmentsError> {
        let mut names = segments_in(disk, dir).await?;
        names.sort();
        let mut found: Option<LeftoverLog> = None;
        let mut has_snapshot = false;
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
                None if source.base.has_state() => found = LeftoverLog::of_newest::<S>(source).await?,
                None => found = LeftoverLog::of_newest_large(source, group).await?,
            }
            if let Some(log) = found.as_ref().filter(|_| !has_snapshot) {
                has_snapshot = log.begins_with_snapshot(disk).await?;
            }
            if starts_log {
                break;
            }
        }
        Ok(found.filter(|_| has_snapshot))
    }

    async fn begins_with_snapshot(&self, disk: &dyn Disk) -> Result<bool, SegmentsError> {
        let Some((first, _)) = self.files.first().filter(|_| !self.begins.has_state()) else { return Ok(true) };
        let found = inspect_snapshot(disk, &snapshot_path(first), &self.begins, SNAPSHOT_CHECKED_BYTES).await?;
        Ok(found.is_some_and(|found| found.damage.is_none()))
    }

    async fn of_newest_large(mut source: SegmentSource, group: GroupId) -> Result<Option<LeftoverLog>, SegmentsError> {
        let mut ends = source.base.clone();
        while let Some(frames) = unless_damaged(source.next(LogIndex(u64::MAX)).await)? {
            if frames.iter().any(|stored| stored.advance(group, &mut ends).is_err()) {
                return Ok(None);
            }
        }
        let (files, after_files, agreed) = (vec![(source.path, ends.index)], ends.clone(), ends.tail);
        Ok(Some(LeftoverLog {
            files,
            after_files,
            rest: Vec::new(),
            begins: source.base,
            ends,
            agreed,
            has_readers: false,
        }))
    }

    async fn of_newest<S: StateMachine>(mut source: SegmentSource) -> Result<Option<LeftoverLog>, SegmentsError> {
        let Ok(mut log) = Rebuilding::<S>::begin(&source.base) else { return Ok(None) };
        while let Some(frames) = unless_damaged(source.next(LogIndex(u64::MAX)).await)? {
            if frames.iter().any(|stored| log.follow(&stored.frame()).is_err()) {
                return Ok(None); // the state is unknown from here on
            }
        }
        let files = vec![(source.path, log.at().index)];
        Ok(Some(LeftoverLog { files, ..LeftoverLog::between(source.base, &log) }))
    }

    fn between<S: StateMachine>(begins: Base, log: &Rebuilding<S>) -> LeftoverLog {
        let (ends, has_readers) = (log.base(), log.machine().has_readers());
        let (after_files, agreed) = (ends.clone(), ends.tail);
        LeftoverLog { files: Vec::new(), after_files, rest: Vec::new(), begins, ends, agreed, has_readers }
    }

    /// The log of a replica that had written no segments.
    fn of_journal<S: StateMachine>(stored: &RecoveredGroup) -> Option<LeftoverLog> {
        let mut log = LeftoverLog::between(stored.base.clone(), &Rebuilding::<S>::begin(&stored.base).ok()?);
        log.extend::<S>(stored);
        Some(log).filter(|log| !log.rest.is_empty())
    }

    /// Adds the journal's later entries, if its log passes through the end of this one. Any of them may have been acknowledged.
    fn extend<S: StateMachine>(&mut self, stored: &RecoveredGroup) -> Option<()> {
        let (known, rest) = stored.entries.split_at(stored.entries.partition_point(|it| it.index <= self.ends.index.0));
        if !stored.base.has_state() {
            return self.extend_large(&stored.base, known, rest);
        }
        let mut log = Rebuilding::<S>::begin(&stored.base).ok()?;
        known.iter().try_for_each(|entry| log.commit(entry).map(drop)).ok()?;
        if (log.at().index, log.at().chain) != (self.ends.index, self.ends.chain) {
            return None;
        }
        self.append::<S>(rest, stored.hard_state.commit)
    }

    /// Adds those of a replica's entries that follow this log, unless one is missing.
    pub(super) fn append<S: StateMachine>(&mut self, entries: &[Entry], commit: u64) -> Option<()> {
        let rest = &entries[entries.partition_point(|it| it.index <= self.ends.index.0)..];
        let (mut log, mut agreed) = (Rebuilding::<S>::begin(&self.ends).ok()?, self.agreed);
        for entry in rest {
            log.commit(entry).ok()?;
            if entry.index <= commit {
                agreed = log.at().tail;
            }
        }
        (self.rest, self.ends, self.agreed) = (rest.to_vec(), log.base(), agreed);
        Some(())
    }

    /// The same without a state. Journal and segments belong to one replica, so index and term identify an entry.
    fn extend_large(&mut self, base: &Base, known: &[Entry], rest: &[Entry]) -> Option<()> {
        let place = |it: &Entry| (LogIndex(it.index), Term(it.term));
        if known.last().map_or((base.index, base.term), place) != (self.ends.index, self.ends.term) {
            return None;
        }
        (self.ends.index, self.ends.term) = place(rest.last()?);
        let commands = rest.iter().filter(|it| it.entry_type() == EntryType::EntryNormal);
        let times = commands.filter_map(|it| Some(entry::decode(&it.data)?.timestamp));
        (self.ends.timestamp, self.rest) = (times.fold(self.ends.timestamp, Ord::max), rest.to_vec());
        Some(())
    }

    /// As `node` reports it to a recovery.
    pub(super) fn into_end<S: StateMachine>(self, node: NodeId) -> LogEnd {
        let base = Base { conf_state: Default::default(), ..self.ends };
        let end = LogEnd { replica: ReplicaId::new(node, 0), agreed: self.agreed, base };
        if !self.has_readers {
            return end;
        }
        match S::restore(&end.base.state) {
            Ok(machine) => end.with_losses(&machine, self.begins.index, self.begins.tail),
            Err(_) => end.with_lacking(Default::default()),
        }
    }
}

impl LogEnd {
    /// Whether it is that of a [`LeftoverLog`], and of no replica.
    #[must_use]
    pub fn is_leftover(&self) -> bool {
        self.replica.generation() == 0
    }
}

/// What the journal holds that a node had before it was rebuilt; nothing if there is none, or it is damaged.
pub async fn former_journal(disk: &dyn Disk, groups_dir: &Path) -> Recovered {
    let names = disk.list(groups_dir.parent().unwrap_or(groups_dir)).await.unwrap_or_default();
    let Some(dir) = former_dir(&names) else { return Recovered::default() };
    Journal::look(disk, dir, &mut Vec::new()).await.unwrap_or_default()
}

/// Finds where logs end in a node's files. A recovery asks for many at once, and they share one copy of the former journal.
#[derive(Default)]
pub(super) struct Ends {
    former: Option<WeakShared<BoxFuture<'static, Arc<Recovered>>>>,
}

impl Ends {
    /// Where the log of a group ends in the files below `groups_dir`, as `node` reports it to a recovery.
    pub fn of<S: StateMachine>(
        &mut self,
        disk: Arc<dyn Disk>,
        groups_dir: PathBuf,
        group: GroupId,
        node: NodeId,
    ) -> impl Future<Output = Result<Option<LogEnd>, SegmentsError>> + use<S> {
        let former: Shared<_> = self.former.as_ref().and_then(WeakShared::upgrade).unwrap_or_else(|| {
            let (disk, groups_dir) = (disk.clone(), groups_dir.clone());
            async move { Arc::new(former_journal(&*disk, &groups_dir).await) }.boxed().shared()
        });
        self.former = former.downgrade();
        async move {
            let found = LeftoverLog::find::<S>(&*disk, &groups_dir, &*former.clone().await, group).await?;
            Ok(found.map(|log| log.into_end::<S>(node)))
        }
    }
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
