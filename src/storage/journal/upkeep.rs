//! Manages the journal's files: rolling, preallocation and recycling.
//!
//! One job at a time runs on the disk's other threads, concurrently with the group commits. A busy journal polls the
//! job without waiting; an idle one awaits it. If a group commit needs the next file before it is ready, one is created
//! immediately: up to twice the size of the current file, or a small one if disk space is short.
//!
//! After an erasure the journal rolls early until it has left all files of that time, and overwrites them with zeros
//! before it recycles them. That needs no more disk space than recycling does.

use super::core::{Journal, OpenFile};
use super::error::JournalError;
use super::files::{begin_life, file_path, fill_file, write_zeros, Filled, IdentityFile};
use super::format::{sector_up, GROUP_COMMITS_START};
use super::restating::{Checkpoint, Progress};
use super::states::state_path;
use super::JournalOptions;
use crate::disk::{BoxFuture, Disk, OpenMode};
use futures::FutureExt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A file is filled in steps so much larger than those of idle moments. No group commit waits for a step, and busy ones
/// look after the next only once each.
const FILL_STEPS: u64 = 8;

/// Fills a file, if that leaves room for what must be written now: identities, states, a small file for a group commit
/// that waits.
async fn fill_beside(
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    slot: u64,
    bytes: u64,
    step_bytes: u64,
    options: JournalOptions,
) -> Result<Filled, JournalError> {
    if disk.free_bytes(&dir).await.is_ok_and(|free| free < bytes + options.first_file_bytes) {
        return Err(JournalError::io("fill", file_path(&dir, slot))(io::ErrorKind::StorageFull.into()));
    }
    fill_file(disk, dir, slot, bytes, step_bytes).await
}

/// Removes files; those that are gone are fine.
async fn remove(disk: &dyn Disk, paths: Vec<PathBuf>) -> Result<(), JournalError> {
    for path in paths {
        match disk.remove(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed.map_err(JournalError::io("remove", path))?,
        }
    }
    Ok(())
}

pub(super) struct UpkeepJob {
    replaces_identity: bool,
    done: BoxFuture<UpkeepDone>,
}

enum UpkeepDone {
    /// The file of this slot was filled.
    Filled(u64, Result<Filled, JournalError>),
    /// The identity was replaced: a filled file joins, or old ones leave, or both.
    Named(Result<(IdentityFile, Option<OpenFile>), JournalError>),
    /// Files that nothing needs were removed.
    Removed(Result<(), JournalError>),
}

impl Journal {
    /// Whether the present file had no room for its checkpoint, but the next one has, or the one after it.
    pub(super) fn has_room_further_on(&self) -> bool {
        let wanted = self.checkpoint_file_bytes();
        let next = self.next.as_ref().map(|next| next.entry.bytes);
        let spare = self.spare.as_ref().map(|spare| spare.bytes).filter(|_| next.is_some());
        self.checkpoint.progress == Progress::Abandoned && next.max(spare) >= Some(wanted)
    }

    /// Marks all present files as containing erased records. The next one may have them from its earlier use.
    pub(super) fn begin_erasure(&mut self) {
        self.clean_epoch = self.epoch_next;
        self.to_wipe = self.to_wipe.take().or(self.spare.take());
    }

    /// Whether the present file may contain erased records, and can be left without a wait.
    pub(super) fn must_leave_file(&self) -> bool {
        let is_settled = self.checkpoint.progress == Progress::Complete && self.older.is_empty() && self.job.is_none();
        self.file.entry.epoch < self.clean_epoch && is_settled && self.next.is_some()
    }

    /// Bytes of a file that holds a checkpoint of what there is now, and as much again of live group commits that are
    /// written meanwhile.
    pub(super) fn checkpoint_file_bytes(&self) -> u64 {
        sector_up(GROUP_COMMITS_START + 2 * self.groups.restated_bytes() + self.options.group_commit_bytes_max)
    }

    /// Bytes of a file to prepare. Sizes are multiples of one, so that files can be recycled.
    fn prepared_file_bytes(&self) -> u64 {
        sector_up(self.checkpoint_file_bytes().next_multiple_of(self.options.file_bytes))
    }

    /// Switches to the next file. If none is ready, creates one for at least `span` bytes of group commits.
    pub(super) async fn roll(&mut self, span: u64) -> Result<(), JournalError> {
        if self.job.as_ref().is_some_and(|job| job.replaces_identity) {
            self.await_job().await?; // there must be one writer of the identity
        }
        let next = match self.next.take() {
            Some(next) => next,
            None => self.make_next_at_once(span).await?,
        };
        self.older.push(std::mem::replace(&mut self.file, next));
        self.position = GROUP_COMMITS_START;
        self.checkpoint = Checkpoint::new(Progress::Running);
        self.fill_refused = false;
        Ok(())
    }

    /// Runs jobs until the next file is ready, if they can provide one. A job otherwise advances one step per group commit.
    /// With large entries, ten new files would be made and filled before it could recycle an old one.
    pub(super) async fn await_next_file(&mut self) -> Result<(), JournalError> {
        loop {
            self.advance_job()?;
            if self.next.is_some() || self.job.is_none() {
                return Ok(());
            }
            self.await_job().await?;
        }
    }

    async fn make_next_at_once(&mut self, span: u64) -> Result<OpenFile, JournalError> {
        let wanted = GROUP_COMMITS_START + span;
        let filled = match self.spare.take_if(|spare| spare.bytes >= wanted) {
            Some(spare) => spare,
            None => self.fill_at_once(wanted).await?,
        };
        match self.name_files(Some(filled), false).await? {
            (identity, Some(next)) => {
                self.identity = identity;
                Ok(next)
            }
            (_, None) => unreachable!("a filled file was given"),
        }
    }

    /// Makes a file twice as large as the present one, until one holds a checkpoint: smaller ones would pile up under
    /// load over many groups. Where there is no room for that, it is as small as it may be; a file in preparation may
    /// have taken the last of it.
    async fn fill_at_once(&mut self, wanted: u64) -> Result<Filled, JournalError> {
        let small = sector_up(self.options.first_file_bytes.max(wanted));
        let grown = sector_up((2 * self.file.entry.bytes).min(self.prepared_file_bytes()));
        if grown > small {
            let slot = self.take_slot();
            match fill_beside(self.disk.clone(), self.dir.clone(), slot, grown, grown, self.options).await {
                Err(error) if error.is_no_room() => remove(&*self.disk, vec![file_path(&self.dir, slot)]).await?,
                filled => return filled,
            }
        }
        match self.fill_small(small).await {
            Err(error) if error.is_no_room() => {
                self.await_job().await?;
                if let Some(spare) = self.spare.take_if(|spare| spare.bytes >= wanted) {
                    return Ok(spare);
                }
                let unused = self.spare.take().or(self.to_wipe.take());
                self.unneeded.extend(unused.map(|file| file_path(&self.dir, file.slot)));
                remove(&*self.disk, std::mem::take(&mut self.unneeded)).await?;
                self.fill_small(small).await
            }
            filled => filled,
        }
    }

    /// What a failure leaves of the file is no longer needed.
    async fn fill_small(&mut self, bytes: u64) -> Result<Filled, JournalError> {
        let slot = self.take_slot();
        let filled = fill_file(self.disk.clone(), self.dir.clone(), slot, bytes, bytes).await;
        if filled.is_err() {
            self.unneeded.push(file_path(&self.dir, slot));
        }
        filled
    }

    fn take_slot(&mut self) -> u64 {
        self.slot_next += 1;
        self.slot_next - 1
    }

    /// Begins to replace the identity: `joins` is named from then on, and with `drops` the files before the present one
    /// no longer.
    fn name_files(
        &mut self,
        joins: Option<Filled>,
        drops: bool,
    ) -> BoxFuture<Result<(IdentityFile, Option<OpenFile>), JournalError>> {
        let mut identity = self.identity.clone();
        identity.generation += 1;
        identity.boundary = self.boundary;
        if drops {
            identity.files.retain(|file| file.epoch >= self.file.entry.epoch);
        }
        let epoch = self.epoch_next;
        self.epoch_next += u64::from(joins.is_some());
        let (disk, dir) = (self.disk.clone(), self.dir.clone());
        Box::pin(async move {
            let mut next = None;
            if let Some(filled) = joins {
                let entry = begin_life(&dir, &filled, identity.owner, epoch, Vec::new()).await?;
                identity.files.push(entry);
                next = Some(OpenFile { entry, handle: filled.handle });
            }
            identity.write(&*disk, &dir).await?;
            Ok((identity, next))
        })
    }

    /// Polls the job without waiting, and starts the next one.
    pub(super) fn advance_job(&mut self) -> Result<(), JournalError> {
        loop {
            let Some(job) = &mut self.job else {
                self.job = self.next_job();
                if self.job.is_none() {
                    return Ok(());
                }
                continue;
            };
            let Some(done) = job.done.as_mut().now_or_never() else { return Ok(()) };
            self.finish_job(done)?;
        }
    }

    pub(super) async fn await_job(&mut self) -> Result<(), JournalError> {
        let Some(job) = &mut self.job else { return Ok(()) };
        let done = job.done.as_mut().await;
        self.finish_job(done)
    }

    fn next_job(&mut self) -> Option<UpkeepJob> {
        if self.fill_refused && !self.unneeded.is_empty() {
            return Some(self.remove_unneeded()); // the file that found no room takes what is left of it
        }
        let restated = self.checkpoint.progress == Progress::Complete;
        let drops = restated && !self.older.is_empty();
        let joins = if self.next.is_none() { self.spare.take() } else { None };
        if drops || joins.is_some() {
            let done = self.name_files(joins, drops).map(UpkeepDone::Named).boxed();
            return Some(UpkeepJob { replaces_identity: true, done });
        }
        if !self.unneeded.is_empty() {
            return Some(self.remove_unneeded());
        }
        let step_bytes = FILL_STEPS * self.options.step_bytes;
        if let Some(Filled { slot, bytes, .. }) = self.to_wipe.take() {
            let wiped = write_zeros(self.disk.clone(), self.dir.clone(), (slot, OpenMode::Existing), bytes, step_bytes);
            let done = wiped.map(move |done| UpkeepDone::Filled(slot, done)).boxed();
            return Some(UpkeepJob { replaces_identity: false, done });
        }
        let bytes = self.prepared_file_bytes();
        let abandoned = self.checkpoint.progress == Progress::Abandoned;
        let recycles = !abandoned && self.older.iter().any(|file| file.entry.bytes >= bytes);
        let next_serves = self.next.as_ref().is_some_and(|next| !abandoned || next.entry.bytes >= bytes);
        let spare_serves = self.spare.as_ref().is_some_and(|spare| spare.bytes >= bytes);
        if next_serves || spare_serves || recycles || self.fill_refused {
            return None;
        }
        self.unneeded.extend(self.spare.take().map(|spare| file_path(&self.dir, spare.slot)));
        let slot = self.take_slot();
        let filled = fill_beside(self.disk.clone(), self.dir.clone(), slot, bytes, step_bytes, self.options);
        Some(UpkeepJob {
            replaces_identity: false,
            done: filled.map(move |done| UpkeepDone::Filled(slot, done)).boxed(),
        })
    }

    fn remove_unneeded(&mut self) -> UpkeepJob {
        let (disk, paths) = (self.disk.clone(), std::mem::take(&mut self.unneeded));
        let done = async move { UpkeepDone::Removed(remove(&*disk, paths).await) };
        UpkeepJob { replaces_identity: false, done: done.boxed() }
    }

    fn finish_job(&mut self, done: UpkeepDone) -> Result<(), JournalError> {
        self.job = None;
        match done {
            UpkeepDone::Filled(_, Ok(filled)) => self.spare = Some(filled),
            UpkeepDone::Filled(slot, Err(error)) if error.is_no_room() => {
                // No acknowledged data is in that file. A roll retries, and recycled files need no new space.
                self.fill_refused = true;
                self.unneeded.push(file_path(&self.dir, slot));
            }
            UpkeepDone::Filled(_, Err(error)) => return Err(error),
            UpkeepDone::Named(result) => {
                let (identity, next) = result?;
                self.identity = identity;
                if next.is_some() {
                    self.next = next;
                }
                self.put_away_older();
            }
            UpkeepDone::Removed(result) => result?,
        }
        Ok(())
    }

    /// Recycles or removes the files that the identity no longer names, and the state files only they refer to.
    fn put_away_older(&mut self) {
        let Some(first) = self.identity.files.first().map(|file| file.epoch) else { return };
        let wanted = self.options.file_bytes.max(self.checkpoint_file_bytes());
        let kept = self.older.split_off(self.older.partition_point(|file| file.entry.epoch < first));
        for file in std::mem::replace(&mut self.older, kept) {
            if self.spare.is_none() && self.to_wipe.is_none() && file.entry.bytes >= wanted {
                let place = if file.entry.epoch < self.clean_epoch { &mut self.to_wipe } else { &mut self.spare };
                *place = Some(Filled { slot: file.entry.slot, bytes: file.entry.bytes, handle: file.handle });
            } else {
                self.unneeded.push(file.entry.path(&self.dir));
            }
        }
        self.fill_refused = false;
        let states = self.states.take_unneeded(first);
        self.unneeded.extend(states.into_iter().map(|id| state_path(&self.dir, id)));
    }
}
