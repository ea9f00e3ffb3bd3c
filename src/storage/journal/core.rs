//! The open journal: writes group commits, sync markers, and portions of the checkpoint.
//!
//! It has one owner and one write in flight. Any failure stops the journal permanently. So does dropping a call's
//! future before it completes, because the contents of the disk are then unknown. `upkeep` creates and recycles the
//! files.

use super::base::Base;
use super::error::JournalError;
use super::files::{FileEntry, Filled, IdentityFile, Marks};
use super::format::{
    sector_up, Boundary, FrameDraft, FrameKind, GroupCommitBuilder, GroupCommitPlace, Salt, BASE_VOIDS_ENTRIES,
    GROUP_COMMIT_HEADER_LEN, SECTOR,
};
use super::frames::{base_draft, encode_generation, entry_draft, hard_state_draft};
use super::groups::{Groups, Pressure, StoredBase};
use super::restating::{Allowance, Checkpoint, Progress};
use super::split::{encoded_len_max, split};
use super::states::{write_state, StateFiles, StateWriter};
use super::upkeep::UpkeepJob;
use super::{in_place, GroupWrite, JournalOptions};
use crate::disk::{Disk, DiskFile, Lane};
use balsa_common::ids::GroupId;
use balsa_common::limits::SMALL_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

/// The maximum ratio of checkpoint data to new writes in one group commit, unless both are small. With a lower ratio, a
/// heavy load on many groups would fill a file before its checkpoint is complete, and the older files could not be
/// released.
const PORTION_TO_LIVE_MAX: u64 = 4;

/// Whether an idle journal has more to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IdleProgress {
    /// Call again.
    More,
    /// A file is being prepared or retired. Await [`Journal::background`], which is cancel-safe.
    Background,
    /// There is nothing to do until the next group commit.
    Done,
}

/// An open journal file that must exist.
#[derive(Clone)]
pub(super) struct OpenFile {
    pub(super) entry: FileEntry,
    pub(super) handle: Arc<dyn DiskFile>,
}

/// The node's journal, open for writing.
pub struct Journal {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) options: JournalOptions,
    pub(super) identity: IdentityFile,
    pub(super) epoch_next: u64,
    pub(super) slot_next: u64,
    /// The active file, to which group commits are written.
    pub(super) file: OpenFile,
    /// The position of the next group commit in the active file.
    pub(super) position: u64,
    pub(super) checkpoint: Checkpoint,
    /// Older files that replay still needs. Invariant: ascending epochs.
    pub(super) older: Vec<OpenFile>,
    /// The next file, already listed in the identity.
    pub(super) next: Option<OpenFile>,
    /// A candidate for the next file: preallocated, but not yet listed in the identity.
    pub(super) spare: Option<Filled>,
    /// A file that becomes the spare once it is overwritten with zeros. Invariant: there is no spare meanwhile.
    pub(super) to_wipe: Option<Filled>,
    /// Files of lower epochs may contain erased records.
    pub(super) clean_epoch: u64,
    pub(super) job: Option<UpkeepJob>,
    /// The disk was too full to prepare a file. Retried when files are added or removed.
    pub(super) fill_refused: bool,
    pub(super) unneeded: Vec<PathBuf>,
    pub(super) sequence_next: u64,
    /// See [`Journal::synced_sequence`].
    pub(super) synced: Arc<AtomicU64>,
    /// The position up to which everything is synced.
    pub(super) boundary: Boundary,
    pub(super) marks: Marks,
    /// A group commit with new writes was written since the last sync marker.
    pub(super) mark_due: bool,
    pub(super) groups: Groups,
    pub(super) states: StateFiles,
    pub(super) buffer: BytesMut,
    /// Why the journal has stopped writing.
    pub(super) stopped: Option<String>,
}

impl Journal {
    /// A writer that stores large snapshots concurrently with the group commits.
    #[must_use]
    pub fn state_writer(&self) -> StateWriter {
        self.states.writer(self.disk.clone(), self.dir.clone())
    }

    /// All group commits below this number are synced, and a restart never resumes below it. A group commit with only
    /// checkpoint data does not raise it, because a restart may reuse that number.
    #[must_use]
    pub fn synced_sequence(&self) -> Arc<AtomicU64> {
        self.synced.clone()
    }

    /// Persists the writes of all groups, in one group commit if they fit. They are durable when this returns.
    ///
    /// # Errors
    /// A disk error, or an invalid write. The writes *may have happened*, and the journal accepts no more.
    pub async fn write_group_commit(&mut self, writes: Vec<GroupWrite>) -> Result<(), JournalError> {
        self.begin()?;
        let result = self.write_parts(writes).await;
        self.settle(result)
    }

    /// Performs one bounded step of deferred work: the sync marker, or a portion of the checkpoint. Not cancel-safe.
    ///
    /// # Errors
    /// As [`Journal::write_group_commit`].
    pub async fn idle_step(&mut self) -> Result<IdleProgress, JournalError> {
        self.begin()?;
        let result = self.step().await;
        self.settle(result)
    }

    /// Waits for the journal's background job. Cancel-safe.
    ///
    /// # Errors
    /// As [`Journal::write_group_commit`].
    pub async fn background(&mut self) -> Result<(), JournalError> {
        self.refuse_if_stopped()?;
        let result = self.await_job().await;
        if let Err(error) = &result {
            self.stop(error);
        }
        result
    }

    /// Performs one step of deferred work, including the preparation of files.
    ///
    /// # Errors
    /// As [`Journal::write_group_commit`].
    pub async fn idle(&mut self) -> Result<IdleProgress, JournalError> {
        match self.idle_step().await? {
            IdleProgress::Background => {
                self.background().await?;
                Ok(IdleProgress::More)
            }
            other => Ok(other),
        }
    }

    /// Omits the tombstones of these groups from future checkpoints. The caller guarantees that the groups are never
    /// written again. A restart may still report them as removed.
    pub fn forget_removed(&mut self, groups: &[GroupId]) {
        self.groups.forget_removed(groups);
    }

    /// How much data the journal retains until bases advance, and for which groups.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        self.groups.pressure()
    }

    /// The groups that should advance their base, and whether the cap is exceeded; `None` if nothing has changed.
    pub fn wanted_bases(&mut self) -> Option<(Vec<GroupId>, bool)> {
        self.groups.wanted_bases(&self.options)
    }

    /// Whether [`Journal::quiet_bases`] may find something at its next call or the one after.
    #[must_use]
    pub(crate) fn has_large_backlog(&self) -> bool {
        self.groups.has_large_backlog(&self.options)
    }

    /// The groups that should advance their base because they had no append since the last call, and whether the cap is
    /// exceeded.
    pub(crate) fn quiet_bases(&mut self, at_rest: bool) -> Option<(Vec<GroupId>, bool)> {
        self.groups.quiet_bases(&self.options, at_rest)
    }

    fn refuse_if_stopped(&self) -> Result<(), JournalError> {
        match &self.stopped {
            Some(reason) => Err(JournalError::Stopped { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Every operation counts as failed until it completes, because its future may be dropped halfway.
    fn begin(&mut self) -> Result<(), JournalError> {
        self.refuse_if_stopped()?;
        self.stopped = Some("a write was abandoned before it was done".to_owned());
        Ok(())
    }

    fn settle<T>(&mut self, result: Result<T, JournalError>) -> Result<T, JournalError> {
        match &result {
            Ok(_) => self.stopped = None,
            Err(error) => self.stop(error),
        }
        result
    }

    fn stop(&mut self, error: &JournalError) {
        let cause = std::error::Error::source(error).map(|cause| format!(": {cause}")).unwrap_or_default();
        self.stopped = Some(format!("{error}{cause}"));
    }

    async fn write_parts(&mut self, mut writes: Vec<GroupWrite>) -> Result<(), JournalError> {
        in_place::write(&*self.disk, &self.dir, &mut writes).await?;
        let erases = writes.iter().any(|write| write.erases);
        for part in split(writes, self.options.group_commit_bytes_max) {
            self.write_live(part).await?;
        }
        if erases {
            self.begin_erasure();
        }
        if self.must_leave_file() {
            self.roll(0).await?;
        }
        self.advance_job()
    }

    pub(super) async fn write_live(&mut self, writes: Vec<GroupWrite>) -> Result<(), JournalError> {
        let bases = self.store_states(&writes).await?;
        let live: u64 = writes.iter().map(encoded_len_max).sum();
        let span = sector_up(GROUP_COMMIT_HEADER_LEN as u64 + live) + 2 * SECTOR;
        while self.room() < span {
            if writes.iter().any(|write| write.entry_bytes() > SMALL_BYTES_MAX as u64) {
                self.await_next_file().await?;
            }
            self.roll(span).await?;
        }
        let mut builder = self.begin_group_commit();
        let mut superseded = Vec::new();
        for (write, base) in writes.into_iter().zip(bases) {
            superseded.extend(self.put_write(write, base, &mut builder)?);
        }
        let is_live = builder.frames() > 0;
        self.put_portion(span, &mut builder);
        self.finish_group_commit(builder).await?;
        if is_live {
            self.synced.store(self.sequence_next, Ordering::Release);
        }
        superseded.into_iter().for_each(|id| self.states.supersede(id));
        self.mark_due = true;
        Ok(())
    }

    /// Writes large snapshots to separate files and syncs them, before any frame refers to them.
    async fn store_states(&mut self, writes: &[GroupWrite]) -> Result<Vec<Option<StoredBase>>, JournalError> {
        let mut bases = Vec::with_capacity(writes.len());
        let mut named = false;
        for write in writes {
            let Some(base) = &write.base else {
                bases.push(None);
                continue;
            };
            let mut file = write.state;
            if file.is_none() && base.state.len() > self.options.base_inline_bytes_max {
                let id = self.states.take_id();
                file = Some(write_state(&*self.disk, &self.dir, id, Lane::Journal, write.group, &base.state).await?);
                named = true;
            }
            let state = if file.is_some() { Bytes::new() } else { base.state.clone() };
            bases.push(Some(StoredBase { base: Base { state, ..(**base).clone() }, file }));
        }
        if named {
            self.disk.sync_dir(&self.dir).await.map_err(JournalError::io("sync", self.dir.clone()))?;
        }
        Ok(bases)
    }

    fn begin_group_commit(&mut self) -> GroupCommitBuilder {
        let place = GroupCommitPlace {
            salt: Salt::new(self.identity.owner.incarnation, self.file.entry.epoch),
            epoch: self.file.entry.epoch,
            position: self.position,
            sequence: self.sequence_next,
            boundary: self.boundary,
        };
        GroupCommitBuilder::new(place, std::mem::take(&mut self.buffer))
    }

    /// Applies one write and adds its frames to the group commit. Returns the snapshot file that it makes obsolete, if
    /// any.
    fn put_write(
        &mut self,
        write: GroupWrite,
        base: Option<StoredBase>,
        builder: &mut GroupCommitBuilder,
    ) -> Result<Option<u64>, JournalError> {
        let (id, hard_state, removed) = (write.group, write.hard_state, write.removed);
        if let Some(file) = base.as_ref().and_then(|base| base.file) {
            self.states.refer(file.id, self.file.entry.epoch);
        }
        for entry in write.entries.iter().filter(|_| write.inlines) {
            builder.push(&entry_draft(FrameKind::InlinedEntry, id, entry));
        }
        let outcome = self.groups.apply(write, base.clone(), &self.options);
        let outcome = outcome.map_err(|reason| JournalError::Refused { group: id, reason })?;
        if removed {
            let extra = encode_generation(outcome.generation);
            builder.push(&FrameDraft { extra, ..FrameDraft::bare(FrameKind::Removed, id) });
            return Ok(outcome.superseded);
        }
        if let Some(base) = &base {
            let flags = if outcome.base_voids_entries { BASE_VOIDS_ENTRIES } else { 0 };
            builder.push(&base_draft(FrameKind::Base, (id, outcome.generation), base, flags));
        }
        for entry in outcome.entries {
            builder.push(&entry_draft(FrameKind::Entry, id, entry));
        }
        if let Some(hard_state) = &hard_state {
            builder.push(&hard_state_draft(FrameKind::HardState, id, hard_state));
            if outcome.promise_changed {
                builder.push_copy(hard_state_draft(FrameKind::HardStateCopy, id, hard_state));
            }
        }
        Ok(outcome.superseded)
    }

    /// Adds the next portion of the checkpoint to a group commit with `live` bytes of new writes. The portion is sized
    /// so that the checkpoint completes by the time about half of the file's remaining space is used.
    fn put_portion(&mut self, live: u64, builder: &mut GroupCommitBuilder) {
        if self.checkpoint.progress != Progress::Running {
            return;
        }
        let room = self.room();
        let remaining = self.checkpoint.remaining(&self.groups);
        let Some(slack) = room.checked_sub(live + remaining + 4 * SECTOR).filter(|slack| *slack > 0) else {
            self.checkpoint.progress = Progress::Abandoned;
            return;
        };
        let share = live.saturating_mul(2).saturating_mul(remaining) / slack;
        let most = self.options.group_commit_bytes_max.max(PORTION_TO_LIVE_MAX * live);
        let budget = share.clamp(self.options.portion_bytes_min, most);
        let allowance = Allowance { budget, span_max: room.min(u64::from(u32::MAX)) };
        self.checkpoint.restate(&self.groups, &mut self.states, self.file.entry.epoch, builder, allowance);
    }

    /// Writes and syncs a group commit in one disk operation.
    async fn finish_group_commit(&mut self, builder: GroupCommitBuilder) -> Result<(), JournalError> {
        let (parts, span, buffer) = builder.finish();
        self.buffer = buffer;
        assert!(span <= self.room(), "a WAL batch of {span} bytes does not fit the {} that are left", self.room());
        let written = self.file.handle.write_and_sync(self.position, parts).await;
        written.map_err(|error| JournalError::io("write and sync", self.file.entry.path(&self.dir))(error))?;
        self.position += span;
        self.sequence_next += 1;
        self.boundary = Boundary { epoch: self.file.entry.epoch, position: self.position };
        Ok(())
    }

    fn room(&self) -> u64 {
        self.file.entry.bytes - self.position
    }

    async fn step(&mut self) -> Result<IdleProgress, JournalError> {
        if self.mark_due {
            self.marks.write(self.boundary).await?;
            self.mark_due = false;
            return Ok(IdleProgress::More);
        }
        if self.checkpoint.progress == Progress::Running {
            let mut builder = self.begin_group_commit();
            self.put_idle_portion(&mut builder);
            if builder.frames() > 0 {
                self.finish_group_commit(builder).await?;
            }
            return Ok(IdleProgress::More);
        }
        if self.marks.recorded != self.boundary {
            self.marks.write(self.boundary).await?;
            return Ok(IdleProgress::More);
        }
        if self.has_room_further_on() || self.must_leave_file() {
            self.roll(0).await?;
            return Ok(IdleProgress::More);
        }
        self.advance_job()?;
        Ok(match self.job {
            Some(_) => IdleProgress::Background,
            None if self.has_room_further_on() || self.must_leave_file() => IdleProgress::More,
            None => IdleProgress::Done,
        })
    }
    fn put_idle_portion(&mut self, builder: &mut GroupCommitBuilder) {
        let room = self.room();
        if room < self.checkpoint.remaining(&self.groups) + 4 * SECTOR {
            self.checkpoint.progress = Progress::Abandoned;
            return;
        }
        let allowance = Allowance { budget: self.options.step_bytes, span_max: room.min(u64::from(u32::MAX)) };
        self.checkpoint.restate(&self.groups, &mut self.states, self.file.entry.epoch, builder, allowance);
        if builder.frames() == 0 {
            self.checkpoint.progress = Progress::Abandoned;
        }
    }
}
