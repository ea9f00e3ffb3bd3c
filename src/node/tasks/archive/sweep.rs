//! Deletes this process's failed uploads at once, and trimmed objects after the deletion delay. Other unlisted objects stay
//! until an operator releases them, or the log is trimmed past them.
//!
//! Notes in the bucket say since when objects are trimmed, so that the delay outlasts a leader. Nothing trimmed is deleted
//! from a folder in which another history was seen.

use super::leader::ArchiveLeader;
use super::{Failure, LATE_PUTS_WITHIN};
use balsa_archive::keys::{Note, StoredObject};
use balsa_archive::{Bucket, Census, Unlisted, Wanted};
use balsa_common::ids::{LogIndex, Offset, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_state::partition::{ArchiveCommand, PartitionCommand};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const SWEEP_EVERY: Duration = Duration::from_secs(24 * 3_600);
const FORKED_SWEEP_EVERY: Duration = Duration::from_secs(300);
/// Each sweep lists the whole folder, so trims cause only this many in one deletion delay.
const SWEEPS_PER_DELAY: u64 = 8;
/// The pause after a sweep is at least this many times as long as it took.
const PAUSE_FACTOR: u32 = 4;
/// How long a release waits after a backup has postponed it.
const RELEASE_RETRY: Duration = Duration::from_secs(if cfg!(madsim) { 1 } else { 5 });

pub(super) struct Sweeps {
    next: Instant,
    not_before: Instant,
    /// Another sweep follows then, for puts that complete late.
    after_late_puts: Instant,
    next_release: Instant,
    /// The log start for which nothing more can be released.
    released_for: Option<Offset>,
    /// Where the list began at the last look.
    first: Option<LogIndex>,
    /// The deletion delay, and whether inherited objects are released.
    policy: (u64, bool),
    /// As in the last census.
    others_end: Option<LogIndex>,
    /// As in the notes, which a full bucket may refuse.
    trims: BTreeSet<(LogIndex, TimestampMs)>,
}

impl Default for Sweeps {
    fn default() -> Sweeps {
        let (now, (released_for, first, policy, trims)) = (Instant::now(), Default::default());
        Sweeps {
            next: now,
            not_before: now,
            after_late_puts: now,
            next_release: now,
            released_for,
            first,
            policy,
            trims,
            others_end: None,
        }
    }
}

impl Sweeps {
    pub fn note_failed_upload(&mut self) {
        (self.next, self.after_late_puts) = (Instant::now(), Instant::now() + LATE_PUTS_WITHIN);
    }

    fn ask_within(&mut self, time: Duration) {
        self.next = self.next.min(Instant::now() + time.min(SWEEP_EVERY));
    }
}

impl ArchiveLeader<'_> {
    /// Removes the objects that are trimmed entirely from the list.
    pub async fn release(&mut self) -> Result<bool, Failure> {
        let start = self.view()?.start;
        let is_due = self.sweeps.released_for != Some(start) && Instant::now() >= self.sweeps.next_release;
        let Some(reader) = self.reader()?.filter(|_| is_due) else { return Ok(false) };
        let first = reader.boundary_before(Wanted::Offset(start)).await?;
        if first == reader.list.first {
            self.sweeps.released_for = Some(start);
            return Ok(false);
        }
        self.sweeps.first = Some(reader.list.first.index);
        let result = self.commit(PartitionCommand::Archive(ArchiveCommand::Release(first.into()))).await?;
        if matches!(result, CommandResult::Rejected(_)) {
            self.sweeps.next_release = Instant::now() + RELEASE_RETRY;
        }
        Ok(true)
    }

    fn is_sweep_due(&mut self) -> Result<bool, Failure> {
        let (catalog, first) = (self.router.catalog(), self.view()?.archive.map(|list| list.first.index));
        let archive = catalog.archive().ok_or("the archive is disabled")?;
        let policy = (archive.delay_ms(), archive.is_released(self.folder.topic, self.leader.group));
        if std::mem::replace(&mut self.sweeps.policy, policy) != policy {
            self.sweeps.ask_within(Duration::ZERO);
        }
        // By the state, because a release whose outcome was unknown may be applied at any time.
        if std::mem::replace(&mut self.sweeps.first, first).is_some_and(|before| Some(before) != first) {
            self.sweeps.ask_within(Duration::from_millis(policy.0 / SWEEPS_PER_DELAY));
        }
        Ok(Instant::now() >= self.sweeps.next.max(self.sweeps.not_before))
    }

    pub async fn sweep(&mut self) -> Result<(), Failure> {
        if !self.is_sweep_due()? {
            return Ok(());
        }
        let _turn = self.node.sweeps.acquire().await?;
        let (began, bucket) = (Instant::now(), self.node.checked_bucket().await?);
        let census = self.router.census(self.leader, self.folder).await?;
        self.checks.suspect(&census);
        let (is_forked, is_released) = (census.is_forked(), self.sweeps.policy.1);
        let kept = census.objects(|it, why| why == Unlisted::Inherited && !it.is_page && !is_released);
        self.report(|it| (it.unreleased, it.is_forked) = (kept.len() as u64, is_forked));
        bucket.delete_objects(self.folder, &census.objects(|_, why| why == Unlisted::Own)).await?;
        if is_forked && !census.notes.contains(&Note::Forked) {
            bucket.write_note(&self.note_key(Note::Forked)).await?;
        }
        let pause = if is_forked { FORKED_SWEEP_EVERY } else { self.delete_trimmed(&bucket, &census).await? };
        let sweeps = &mut self.sweeps;
        sweeps.next = if began < sweeps.after_late_puts { sweeps.after_late_puts } else { began + SWEEP_EVERY };
        sweeps.not_before = Instant::now() + PAUSE_FACTOR * began.elapsed();
        sweeps.ask_within(pause);
        Ok(())
    }

    /// Returns the time after which more is due.
    async fn delete_trimmed(&mut self, bucket: &Bucket, census: &Census) -> Result<Duration, Failure> {
        let (delay_ms, is_released) = self.sweeps.policy;
        let may_go = |why| why == Unlisted::Trimmed || (why == Unlisted::Inherited && is_released);
        let doomed = census.objects(|_, why| may_go(why));
        // What a recovery has lost ends later. It must not make future trims look old.
        let place = |object: &StoredObject| object.last.min(census.trimmed_through);
        for note in &census.notes {
            match *note {
                Note::Trimmed(through, at) if through <= census.trimmed_through => {
                    self.sweeps.trims.insert((through, at));
                }
                _ => {}
            }
        }
        // Somebody else still uploads here, so the delay begins again.
        if self.sweeps.others_end.is_some_and(|end| end < census.others_end) {
            let notes = self.sweeps.trims.iter().map(|&(through, at)| self.note_key(Note::Trimmed(through, at)));
            bucket.delete(&Vec::from_iter(notes)).await?;
            self.sweeps.trims.clear();
        }
        self.sweeps.others_end = Some(census.others_end);
        let noted = self.sweeps.trims.last().map(|(through, _)| *through);
        if let Some(through) = doomed.iter().map(place).max().filter(|through| Some(*through) > noted) {
            self.sweeps.trims.insert((through, census.now));
            bucket.write_note(&self.note_key(Note::Trimmed(through, census.now))).await?;
        }
        let left_ms = |(_, at): &(LogIndex, TimestampMs)| at.0.saturating_add(delay_ms).saturating_sub(census.now.0);
        let (due, waiting): (BTreeSet<_>, _) = self.sweeps.trims.iter().partition(|trim| left_ms(trim) == 0);
        let through = due.last().map(|(through, _)| *through);
        bucket
            .delete_objects(self.folder, &census.objects(|it, why| may_go(why) && Some(place(it)) <= through))
            .await?;
        bucket
            .delete(&Vec::from_iter(due.into_iter().map(|(through, at)| self.note_key(Note::Trimmed(through, at)))))
            .await?;
        self.sweeps.trims = waiting;
        Ok(self.sweeps.trims.iter().map(left_ms).min().map_or(SWEEP_EVERY, Duration::from_millis))
    }

    pub fn note_key(&self, note: Note) -> String {
        note.key(&self.folder.prefix(self.node.cluster()))
    }
}
