//! A copy's main loop. It finds a starting point, applies the log from there, and stops if it diverges from two other
//! copies.

use super::applier::{Applier, Step};
use super::checkpoints::{Checkpoints, RECENT_MAX};
use super::error::{ErrorKind, MachineError};
use super::handle::{lock, Shared};
use super::record::{Entry, Note};
use super::snapshot::Snapshot;
use super::snapshot_topic;
use super::surroundings::{Surroundings, Topic};
use super::StateMachine;
use crate::{Chunk, ClientError, Reason};
use balsa_common::backoff::Backoff;
use balsa_common::ids::Offset;
use futures::TryStreamExt;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;
use tokio::sync::{oneshot, OwnedMutexGuard};

/// What this copy had at the last checkpoints.
#[derive(Default)]
pub(super) struct Own {
    digests: VecDeque<(u64, String)>,
    pub newest: Option<Snapshot>,
    /// When it passed the newest one.
    pub passed_at: Duration,
    pub trouble: Option<String>,
    /// Another copy runs under its name: its folder was cloned.
    pub has_twin: bool,
}

/// Why reading ended.
enum Broken {
    Cluster(ClientError),
    ForGood(MachineError),
}

impl From<ClientError> for Broken {
    fn from(error: ClientError) -> Broken {
        Broken::Cluster(error)
    }
}

impl From<MachineError> for Broken {
    fn from(error: MachineError) -> Broken {
        Broken::ForGood(error)
    }
}

impl Own {
    fn pass(&mut self, snapshot: Snapshot, now: Duration) {
        if self.digests.len() == RECENT_MAX {
            self.digests.pop_front();
        }
        self.digests.push_back((snapshot.head.offset, snapshot.digest.clone()));
        (self.newest, self.passed_at) = (Some(snapshot), now);
    }

    /// The first checkpoint at which two copies agree on another state, and their names.
    fn contradicted(&self, checkpoints: &Checkpoints) -> Option<(u64, Vec<String>)> {
        self.digests.iter().find_map(|(offset, own)| {
            let checkpoint = checkpoints.at(*offset)?;
            let names = || checkpoint.agreeing().map(|report| report.copy.clone()).collect();
            (checkpoint.agreed.as_ref()? != own).then(|| (*offset, names()))
        })
    }
}

impl<M: StateMachine> Shared<M> {
    /// Ends only with what stops the copy.
    pub(super) async fn follow(&self) -> MachineError {
        let mut needs_beginning = true;
        let mut backoff = Backoff::REQUEST;
        loop {
            let Err(broken) = self.read(&mut needs_beginning).await;
            match broken {
                Broken::ForGood(error) => return error,
                // The copy was slow, and what it was about to read has been trimmed or compacted.
                Broken::Cluster(error) if error.reason() == Some(Reason::OffsetTrimmed) => needs_beginning = true,
                Broken::Cluster(error) if error.is_passing() => {}
                Broken::Cluster(error) => return error.into(),
            }
            self.world.sleep(backoff.next_fixed()).await;
        }
    }

    async fn read(&self, needs_beginning: &mut bool) -> Result<Infallible, Broken> {
        if *needs_beginning {
            self.begin().await?;
            *needs_beginning = false;
        }
        let next = self.applier.lock().await.next;
        let mut chunks = self.world.follow(Topic::Log, next);
        loop {
            let chunk = chunks.try_next().await?.ok_or(ClientError::Closed)?;
            self.apply(&chunk).await?;
        }
    }

    /// Begins from the copy's own file, else from a shared snapshot, else from the log's first record.
    async fn begin(&self) -> Result<(), Broken> {
        let world = &*self.world;
        let file = world.load().await.map_err(|cause| MachineError::new(ErrorKind::Snapshot, cause.to_string()))?;
        let span = world.span(Topic::Log).await?;
        let own = file.as_ref().and_then(Snapshot::from_file).filter(|own| own.head.version >= M::OLDEST_VERSION);
        let found = match first_fitting(world, own, &span).await? {
            Some(own) => Some(own),
            None => first_fitting(world, snapshot_topic::all(world).await?, &span).await?,
        };
        let applier = match found.clone() {
            Some(snapshot) => self.aside(move || Applier::restore(&snapshot)).await?,
            None if span.start == Offset::ZERO => Applier::default(),
            None => return Err(world.gap().map_or_else(|| no_beginning(span.start), compacted).into()),
        };
        let mut held = self.applier.lock().await;
        *held = applier;
        let mut own = lock(&self.own);
        *own = Own::default();
        found.into_iter().for_each(|snapshot| own.pass(snapshot, world.now()));
        self.progress.send_modify(|progress| progress.jumps += 1);
        self.tell(&held);
        lock(&self.waiting).answer_from(&held.books.sessions);
        Ok(())
    }

    async fn apply(&self, chunk: &Chunk) -> Result<(), MachineError> {
        let mut applier = self.applier.clone().lock_owned().await;
        for record in chunk.records() {
            // Before the lock goes, so that no query sees what a panic has left.
            let step = applier.step(record.offset, chunk.timestamp, Entry::from(&record));
            match step.inspect_err(|error| self.stop(error.clone()))? {
                Step::Answered(Some(call), answer) => lock(&self.waiting).answer(call.id, &answer),
                Step::Checkpoint => applier = self.take_snapshot(applier, chunk).await?,
                Step::Reported => self.judge(&applier.books.checkpoints).await?,
                Step::Answered(None, _) | Step::Nothing => {}
            }
        }
        applier.next = applier.next.max(chunk.first); // an empty chunk passes a transaction's marker
        self.tell(&applier);
        Ok(())
    }

    fn tell(&self, applier: &Applier<M>) {
        self.progress.send_modify(|progress| {
            (progress.next, progress.version) = (Some(applier.next), applier.version);
            progress.disputed = applier.books.checkpoints.disputed();
        });
    }

    async fn take_snapshot(
        &self,
        applier: OwnedMutexGuard<Applier<M>>,
        chunk: &Chunk,
    ) -> Result<OwnedMutexGuard<Applier<M>>, MachineError> {
        let (topic, time) = (self.world.setting().topic_id.clone(), chunk.timestamp);
        let (snapshot, applier) = self.aside(move || Ok((applier.snapshot(&topic, time)?, applier))).await?;
        lock(&self.own).pass(snapshot, self.world.now());
        self.upkeep_due.notify_one();
        Ok(applier)
    }

    async fn judge(&self, checkpoints: &Checkpoints) -> Result<(), MachineError> {
        self.upkeep_due.notify_one();
        let Some((offset, others)) = lock(&self.own).contradicted(checkpoints) else { return Ok(()) };
        let (copy, others) = (self.name(), others.join(" and "));
        let message = format!(
            "copy {copy} diverged at offset {offset} from {others}, which agree; it will load their state at its \
             next start"
        );
        let error = MachineError::new(ErrorKind::Differs, message);
        // Write the file first: the application may exit as soon as it sees that the copy has stopped.
        let evidence = lock(&self.own).newest.take().map(|snapshot| snapshot.to_file()).unwrap_or_default();
        let error = match self.world.set_aside(offset, evidence).await {
            Ok(()) => error,
            Err(cause) => {
                MachineError::new(ErrorKind::Differs, format!("{error}, once its directory is empty ({cause})"))
            }
        };
        self.stop(error.clone());
        Err(error)
    }

    pub(super) async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, MachineError> + Send + 'static,
    ) -> Result<T, MachineError> {
        let (sender, done) = oneshot::channel();
        self.world.aside(Box::new(move || drop(sender.send(work()))));
        done.await.map_err(|_| MachineError::new(ErrorKind::Closed, "the async runtime has shut down"))?
    }
}

/// The first snapshot whose checkpoint is in this log. A log that was restored from a backup may have others.
pub async fn first_fitting(
    world: &dyn Surroundings,
    snapshots: impl IntoIterator<Item = Snapshot>,
    span: &Range<Offset>,
) -> Result<Option<Snapshot>, ClientError> {
    for snapshot in snapshots {
        let offset = Offset(snapshot.head.offset);
        // The log may have grown since its span was asked for.
        if snapshot.head.topic != world.setting().topic_id
            || offset < span.start
            || (offset >= span.end && offset >= world.span(Topic::Log).await?.end)
        {
            continue;
        }
        let chunk = world.follow(Topic::Log, offset).try_next().await?.ok_or(ClientError::Closed)?;
        let entry = chunk.records().next().filter(|record| record.offset == offset).map(|record| Entry::from(&record));
        if matches!(entry, Some(Entry::Note(Note::Checkpoint { .. }))) && chunk.timestamp.0 == snapshot.head.time {
            return Ok(Some(snapshot));
        }
    }
    Ok(None)
}

fn compacted(gap: Range<Offset>) -> MachineError {
    let message = format!(
        "compaction removed the command at offset {} from the log, and no snapshot reaches offset {}; copy a newer \
         file `snapshot` from another copy's directory into this one's",
        gap.start, gap.end
    );
    MachineError::new(ErrorKind::Snapshot, message)
}

pub fn no_beginning(start: Offset) -> MachineError {
    let message = format!(
        "the log starts at offset {start}, and no snapshot reaches that offset; copy the file `snapshot` from \
         another copy's directory into this one's"
    );
    MachineError::new(ErrorKind::Snapshot, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::record::Report;
    use crate::machine::snapshot::Head;

    #[test]
    fn a_copy_can_be_contradicted_at_each_of_its_last_eight_checkpoints() {
        let mut checkpoints = Checkpoints::default();
        checkpoints.changed();
        assert!(checkpoints.begin(0, 1, None));
        for copy in ["a", "b"] {
            checkpoints
                .report(0, Report { copy: copy.into(), life: 1, digest: "other".into(), stored: true, knows: 1 });
        }
        let mut own = Own::default();
        for offset in 0..8 {
            own.pass(Snapshot::of(Head::new("t", offset, 0, 1), b"{}", b"1"), Duration::ZERO);
            assert_eq!(own.contradicted(&checkpoints), Some((0, vec!["a".to_owned(), "b".to_owned()])));
        }
    }
}
