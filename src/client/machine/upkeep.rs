//! A copy's background work: it saves, reports and shares its snapshots, trims the log, and requests the next
//! checkpoint. Each step is idempotent, and several copies may perform it.

use super::applier::Applier;
use super::checkpoints::{self, Checkpoint, Checkpoints};
use super::error::{ErrorKind, MachineError};
use super::handle::{lock, Shared};
use super::record::{Note, Report};
use super::snapshot::Snapshot;
use super::snapshot_topic;
use super::surroundings::Topic;
use super::StateMachine;
use balsa_common::ids::Offset;
use std::collections::VecDeque;
use std::time::Duration;

/// A copy asks for the log's end at least so often, which bounds the age of stale answers.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(1);
const LOOK_EVERY_MIN: Duration = Duration::from_millis(10);

/// For which checkpoint each step was last taken.
#[derive(Default)]
struct Done {
    /// An earlier life of this copy has passed no checkpoint from this offset on.
    began_at: Option<u64>,
    reported: Option<u64>,
    shared: Option<u64>,
    /// Shared snapshots below which nothing was trimmed yet, oldest first.
    ripening: VecDeque<Ripening>,
    /// The newest shared snapshot's checkpoint, and when this copy learnt of it.
    last_shared: Option<(u64, Duration)>,
}

struct Ripening {
    shared: checkpoints::Shared,
    seen_at: Duration,
    is_in_two_files: bool,
}

impl<M: StateMachine> Shared<M> {
    /// Never ends.
    pub(super) async fn keep_up(&self) {
        let pause = (self.options.checkpoint_every / 4).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX);
        let mut done = Done::default();
        loop {
            let trouble = self.look(&mut done).await.err();
            let failed = trouble.is_some();
            lock(&self.own).trouble = trouble.map(|error| error.to_string());
            tokio::select! {
                biased;
                () = self.upkeep_due.notified(), if !failed => {}
                () = self.world.sleep(pause) => {}
            }
        }
    }

    /// A step that fails holds up none of the others.
    async fn look(&self, done: &mut Done) -> Result<(), MachineError> {
        self.reach_end().await?;
        let (checkpoints, newest, passed_at, applied) = {
            let applier = self.applier.lock().await;
            done.began_at.get_or_insert(applier.next.0);
            let own = lock(&self.own);
            (applier.books.checkpoints.clone(), own.newest.clone(), own.passed_at, applier.foreign.unnoted())
        };
        let mut result = self.trim(&checkpoints, done).await;
        for ranges in applied {
            if let Err(error) = self.note(&Note::Applied(ranges)).await {
                result = result.and(Err(error));
                break;
            }
        }
        if let Some((snapshot, checkpoint)) =
            newest.as_ref().and_then(|own| Some((own, checkpoints.at(own.head.offset)?)))
        {
            result = result.and(self.report(snapshot, checkpoint, done).await);
            result = result.and(self.share(snapshot, checkpoint, done).await);
        }
        if checkpoints.is_wanted() && self.world.now() >= passed_at + self.options.checkpoint_every {
            let after = checkpoints.newest().map(|newest| newest.offset);
            result = result.and(self.note(&Note::Checkpoint { after }).await.map(drop));
        }
        result
    }

    /// A copy whose disk fails still tells its digest.
    async fn report(&self, snapshot: &Snapshot, checkpoint: &Checkpoint, done: &mut Done) -> Result<(), MachineError> {
        let (name, life) = (self.name(), self.world.setting().life);
        let is_taken = checkpoint.reports.iter().any(|report| report.copy == name && report.life != life);
        if is_taken && done.began_at <= Some(checkpoint.offset) {
            lock(&self.own).has_twin = true;
        } else if done.reported == Some(checkpoint.offset) {
            return Ok(());
        }
        let stored = self.world.store(snapshot.to_file()).await;
        let (copy, digest) = (self.name(), snapshot.digest.clone());
        // A copy without a folder is a new one at each start: it must not settle a dispute by being started twice.
        let is_late = matches!(stored, Ok(false)) && done.began_at > Some(checkpoint.offset);
        let abstains = is_late && checkpoint.agreed.is_none() && checkpoint.reports.len() >= 2;
        if !abstains && checkpoint.reports.iter().all(|report| report.copy != copy) {
            let report = Report { copy, life, digest, stored: matches!(stored, Ok(true)), knows: M::VERSION };
            self.note(&Note::Digest { checkpoint: checkpoint.offset, report }).await?;
        }
        stored.map_err(|cause| MachineError::new(ErrorKind::Snapshot, format!("cannot save the snapshot: {cause}")))?;
        done.reported = Some(checkpoint.offset);
        Ok(())
    }

    /// The first of the copies that agree does it. If that one dies, the next checkpoint has another first.
    async fn share(&self, snapshot: &Snapshot, checkpoint: &Checkpoint, done: &mut Done) -> Result<(), MachineError> {
        let is_ours = checkpoint.agreeing().next().is_some_and(|first| first.copy == self.name());
        let is_agreed = checkpoint.agreed.as_ref() == Some(&snapshot.digest);
        // Every snapshot stays as long as the log does, so there are only a few.
        let pause = self.options.keeps_log.unwrap_or_default() / 2;
        let is_due = done.last_shared.is_none_or(|(_, seen_at)| self.world.now() - seen_at >= pause);
        if self.options.shares_snapshots && is_ours && is_agreed && is_due && done.shared != Some(checkpoint.offset) {
            // The log may be trimmed below it, so it must be readable.
            let again = snapshot.clone();
            self.aside(move || Applier::<M>::restore(&again).map(drop)).await?;
            let from = snapshot_topic::put(&*self.world, snapshot).await?.0;
            self.note(&Note::Shared { checkpoint: checkpoint.offset, digest: snapshot.digest.clone(), from }).await?;
            done.shared = Some(checkpoint.offset);
        }
        Ok(())
    }

    /// A backup copies the two topics at different moments. Both are trimmed late, and below the same snapshot, so that it
    /// finds one that fits its log.
    async fn trim(&self, checkpoints: &Checkpoints, done: &mut Done) -> Result<(), MachineError> {
        let (Some(shared), now) = (checkpoints.shared, self.world.now()) else { return Ok(()) };
        if done.last_shared.is_none_or(|(checkpoint, _)| checkpoint != shared.checkpoint) {
            done.last_shared = Some((shared.checkpoint, now));
            done.ripening.push_back(Ripening { shared, seen_at: now, is_in_two_files: false });
        }
        if let Some(newest) = done.ripening.back_mut() {
            newest.is_in_two_files |= checkpoints.may_trim_to() == Some(newest.shared.checkpoint);
        }
        let keeps = self.options.keeps_log;
        while let Some(oldest) =
            done.ripening.front().filter(|oldest| now - oldest.seen_at >= keeps.unwrap_or_default())
        {
            match (keeps, oldest.is_in_two_files) {
                (Some(_), true) => self.world.trim(Topic::Log, Offset(oldest.shared.checkpoint)).await?,
                // A second copy may yet store it.
                (Some(_), false) if done.ripening.len() == 1 => break,
                _ => {}
            }
            if self.options.shares_snapshots {
                self.world.trim(Topic::Snapshots, Offset(oldest.shared.from)).await?;
            }
            done.ripening.pop_front();
        }
        Ok(())
    }
}
