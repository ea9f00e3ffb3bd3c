//! Serves the part of a request that precedes a partition's local start.
//!
//! A failing store is never reported as a trim, because consumers would skip to the end of the log.

use crate::router::Router;
use balsa_archive::{unavailable, ArchiveReader, Bucket, Folder, Wanted};
use balsa_common::ids::{GroupId, LogIndex, Offset, Term, TimestampMs};
use balsa_group::driver::{CommandError, ReadOutcome};
use balsa_state::partition::{Archive, ArchiveCommand, PartitionCommand, PartitionView};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{Segments, SegmentsError, StoredFrame};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// So many are tried in order. A longer run, as a lifecycle rule leaves it, is bisected.
const LOST_OBJECTS_MAX: usize = 16;

type Read<T> = Result<T, SegmentsError>;

impl Router {
    /// # Errors
    /// If the cluster has no archive, or this node has no credentials for it.
    pub fn bucket(&self) -> Read<Arc<Bucket>> {
        let catalog = self.catalog();
        let archive = catalog.archive().ok_or_else(|| unavailable("it is not enabled; run `balsa archive enable`"))?;
        self.buckets().shared(&archive.location).map_err(unavailable)
    }

    /// # Errors
    /// As [`Router::bucket`], or if the partition is gone.
    pub fn archive_reader(&self, group: GroupId, list: &Arc<Archive>) -> Read<ArchiveReader> {
        let folder = self.catalog().partition(group).map(|partition| Folder::of(partition));
        let folder = folder.ok_or_else(|| unavailable("the partition was deleted or replaced"))?;
        Ok(ArchiveReader { bucket: self.bucket()?, group, folder, list: list.clone() })
    }

    /// A replica that is catching up may not know its list yet, so the catalog is asked too.
    pub(crate) fn may_be_archived(&self, group: GroupId) -> bool {
        let catalog = self.catalog();
        catalog.partition(group).is_some_and(|partition| catalog.is_archived(partition.topic))
            || self.partition(group).is_some_and(|view| view.archive.is_some())
    }

    /// Whether reading at this offset needs the bucket.
    pub(crate) fn is_remote(&self, group: GroupId, offset: Offset) -> bool {
        let is_remote = self.driver().look(group, |view| {
            matches!(&view.machine, balsa_state::MachineView::Partition(it) if it.archive_with(offset).is_some())
        });
        is_remote == Some(true)
    }

    /// The state of a partition, with every change that was committed before the call.
    ///
    /// # Errors
    /// If there is no local replica, or no majority answers.
    pub async fn fresh_partition(&self, group: GroupId) -> Result<PartitionView, CommandError> {
        self.partition_at(group, self.driver().tail(group).await?.applied).await
    }

    /// The state of a partition, once its view shows this entry.
    pub(crate) async fn partition_at(&self, group: GroupId, index: LogIndex) -> Result<PartitionView, CommandError> {
        let gone = || CommandError::NotHosted(group);
        let mut view = self.driver().view(group).ok_or_else(gone)?;
        let view = view.wait_for(|view| view.applied >= index).await.map_err(|_| gone())?;
        view.machine.partition().ok_or_else(gone)
    }

    /// The state of a partition whose list covers all that the local files lack at this moment.
    pub(crate) async fn covering_view(&self, group: GroupId) -> Result<PartitionView, CommandError> {
        let stored = self.driver().look_at_segments(group, Segments::start_offset).await?;
        match self.partition(group).filter(|view| stored <= view.local_start()) {
            Some(view) => Ok(view),
            None => self.fresh_partition(group).await,
        }
    }

    /// Downloads what a read at this offset needs, if anything. Readers call it before they reserve memory, so that a slow
    /// store takes none from the readers of local records.
    pub(crate) async fn preload(&self, group: GroupId, from: Offset, reads_committed: bool) -> Read<()> {
        let Some(view) = self.partition(group) else { return Ok(()) };
        let Some(list) = view.archive_with(from) else { return Ok(()) };
        let reader = self.archive_reader(group, list)?;
        let offsets = from..reader.preload(Wanted::Offset(from)).await?;
        let pages = view.transactions.as_ref().filter(|_| reads_committed).map(|it| it.aborts_in(&offsets).1);
        for page in pages.unwrap_or_default() {
            if page.index <= list.local.index {
                reader.preload(Wanted::After(LogIndex(page.index.0 - 1))).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn read_archived(
        &self,
        group: GroupId,
        list: &Arc<Archive>,
        from: Offset,
        bytes_max: usize,
    ) -> Result<ReadOutcome, CommandError> {
        let read = async { self.archive_reader(group, list)?.batches(from, bytes_max).await };
        match read.await {
            Ok(batches) => Ok(ReadOutcome::Batches(batches)),
            Err(error) => self.failed_read(group, list, error).await,
        }
    }

    /// The data of one entry, as `DriverHandle::entries` returns it.
    pub(crate) async fn archived_entry(
        &self,
        group: GroupId,
        list: &Arc<Archive>,
        index: LogIndex,
    ) -> Result<Result<Vec<Bytes>, ReadOutcome>, CommandError> {
        let read = async { self.archive_reader(group, list)?.seek(Wanted::After(LogIndex(index.0 - 1))).await };
        match read.await {
            Ok((_, frames)) => Ok(Ok(Vec::from_iter(frames.first().map(|stored| stored.frame().data)))),
            Err(error) => self.failed_read(group, list, error).await.map(Err),
        }
    }

    /// An object may be missing because this replica's list was outdated. `Trimmed` then makes the caller look again.
    async fn failed_read(
        &self,
        group: GroupId,
        list: &Archive,
        error: SegmentsError,
    ) -> Result<ReadOutcome, CommandError> {
        if error.is_corruption() {
            let now = self.fresh_partition(group).await?;
            if now.archive.as_deref() != Some(list) {
                return Ok(ReadOutcome::Trimmed { start: now.start });
            }
        }
        Ok(ReadOutcome::Failed(error))
    }

    /// The offset for a time, if it precedes the local start. Unless `is_exact`, it is rounded down to a whole object.
    pub(crate) async fn archived_offset(
        &self,
        group: GroupId,
        view: &PartitionView,
        wanted: Wanted,
        is_exact: bool,
    ) -> Read<Option<Offset>> {
        let from = if let Wanted::Made(_, from) = wanted { from.max(view.start) } else { view.start };
        let Some(list) = view.archive_with(from) else { return Ok(None) };
        let is_later = match wanted {
            Wanted::Time(time) => list.local.time < time,
            Wanted::Made(time, _) => list.local.newest < time,
            _ => false,
        };
        if is_later {
            return Ok(None);
        }
        let reader = self.archive_reader(group, list)?;
        let before = if is_exact {
            reader.bucket.unless_silent(reader.seek(wanted)).await?.0
        } else {
            reader.bucket.unless_silent(reader.boundary_before(wanted)).await?
        };
        Ok(Some(before.offset.max(from)))
    }

    /// The last term up to this one and its end offset, if that precedes the local start.
    pub(crate) async fn archived_term_end(&self, group: GroupId, term: Term) -> Read<Option<(Term, Offset)>> {
        let Some(view) = self.partition(group) else { return Ok(None) };
        let Some(list) = view.archive_with(view.start).filter(|list| term < list.local.term) else { return Ok(None) };
        let reader = self.archive_reader(group, list)?;
        let (before, _) = reader.bucket.unless_silent(reader.seek(Wanted::TermAfter(term))).await?;
        Ok(Some((before.term.min(term), before.offset.max(view.start))))
    }

    /// The base with which a backup begins, if the log start is only in the archive.
    pub(crate) async fn archived_base(&self, group: GroupId) -> Read<Option<Base>> {
        self.hold_archive(group).await;
        let view = self.fresh_partition(group).await.map_err(unavailable)?;
        let Some(list) = view.archive_with(view.start) else { return Ok(None) };
        let reader = self.archive_reader(group, list)?;
        let Some(row) = reader.object(Wanted::Offset(view.start)).await? else { return Ok(None) };
        reader.base_of(&row).await.map(Some)
    }

    /// The first of these frames and some that follow, for a backup. Empty if they are released.
    pub(crate) async fn archived_frames(
        &self,
        group: GroupId,
        wanted: Range<LogIndex>,
        now: TimestampMs,
    ) -> Read<Bytes> {
        if self.needs_hold(group, wanted.start, now).await? {
            self.hold_archive(group).await;
        }
        let list = self.fresh_partition(group).await.map_err(unavailable)?.archive;
        let Some(list) = list.filter(|list| list.first.index < wanted.start) else { return Ok(Bytes::new()) };

        let frames = self.archive_reader(group, &list)?.stream(Wanted::After(LogIndex(wanted.start.0 - 1))).await?;
        let frames = frames.iter().filter(|frame| frame.index() < wanted.end);
        Ok(Vec::from_iter(frames.map(StoredFrame::encoded)).concat().into())
    }

    /// A backup that has passed the trimmed objects lets its hold lapse, or frequent backups would keep them for ever.
    async fn needs_hold(&self, group: GroupId, next: LogIndex, now: TimestampMs) -> Read<bool> {
        let Some(PartitionView { archive: Some(list), start, .. }) = self.partition(group) else { return Ok(true) };
        if !list.needs_hold(now) {
            return Ok(false);
        }
        let first =
            self.archive_reader(group, &list)?.boundary_before(Wanted::Offset(start)).await.unwrap_or(list.first);
        Ok(first == list.first || next <= first.index)
    }

    /// The base of the first readable object that begins after an entry.
    pub(crate) async fn archived_base_after(&self, group: GroupId, entry: LogIndex) -> Option<Base> {
        let reader = self.archive_reader(group, &self.partition(group)?.archive?).ok()?;
        let search = async {
            let mut row = reader.object(Wanted::After(entry)).await?;
            for _ in 0..LOST_OBJECTS_MAX {
                let Some(last) = row else { break };
                row = reader.object(Wanted::After(last.to.index)).await?;
                let Some(next) = &row else { break };
                match reader.base_of(next).await {
                    Err(error) if balsa_archive::is_damage(&error) => {}
                    base => return base.map(Some),
                }
            }
            let end = reader.list.end().index;
            let (mut unknown, mut found) = (row.map_or(end, |lost| lost.to.index).0..end.0, None);
            while !unknown.is_empty() {
                let middle = LogIndex(unknown.start.midpoint(unknown.end));
                let Some(row) = reader.object(Wanted::After(middle)).await? else { break };
                match reader.base_of(&row).await {
                    Err(error) if balsa_archive::is_damage(&error) => unknown.start = row.to.index.0,
                    base => (unknown.end, found) = (row.from.index.0, Some(base?)),
                }
            }
            Ok(found)
        };
        reader.bucket.unless_silent(search).await.ok()?
    }

    /// It precedes the look at the list, so that no release comes in between. If it fails, retention may overtake the backup.
    async fn hold_archive(&self, group: GroupId) {
        let _ = self.propose(group, PartitionCommand::Archive(ArchiveCommand::Hold).encode()).await;
    }
}
