//! The disk jobs of a node's replicas, other than journal writes. The owner of a [`Host`](super::host::Host) runs these
//! futures and returns their outcomes to it.

use super::digests::Round;
use super::effects::Fetch;
use super::host::Restored;
use super::machine::StateMachine;
use super::previous_log::Saving;
use super::quarantine::{DivergenceKind, DivergenceMarker, DivergenceMarkers, Quarantine};
use super::repair::RepairOutcome;
use super::replay::Replay;
use balsa_common::ids::{GroupId, LogIndex, ReplicaId};
use balsa_storage::disk::Disk;
use balsa_storage::journal::base::Base;
use balsa_storage::journal::{JournalError, StateFile, StateWriter};
use balsa_storage::segments::{
    BaseLocated, DropJob, Exchanged, FlushDone, FlushJob, LocatedEntries, ResetDone, ResetJob, Scrubbing, Segments,
    SegmentsError, ShortenJob, Shortened,
};
use futures::channel::oneshot;
use futures::future::{ready, BoxFuture};
use raft::eraftpb::Entry;
use slog::{info, Logger};
use std::io;
use std::path::{Path, PathBuf};

/// Whose job it is. A group may come back to a node while a job of the replica before is under way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Owner {
    pub group: GroupId,
    pub replica: ReplicaId,
}

/// Something that touches the disk.
pub type Job = BoxFuture<'static, JobDone>;

/// What became of a job.
#[allow(missing_docs)]
pub enum JobDone {
    /// A group's state was serialized, and written to a file unless the disk is too full.
    Captured { owner: Owner, base: Box<Base>, state: Result<StateFile, JournalError> },
    /// A snapshot that a peer sent was read.
    Restored { owner: Owner, restored: Box<Restored> },
    /// The snapshot file for this base index is durable.
    SnapshotWritten { owner: Owner, index: LogIndex, done: Result<(), SegmentsError> },
    /// The transfer of a snapshot file has ended; the box contains a `Transferred`.
    Transferred { owner: Owner, transferred: Box<dyn std::any::Any + Send> },
    /// Frames were written and synced.
    Flushed { owner: Owner, done: FlushDone },
    /// The segments were reset after an installed snapshot.
    Reset { owner: Owner, done: Result<ResetDone, SegmentsError> },
    /// The trimmed part of a segment is gone, or stays.
    Shortened { owner: Owner, done: Result<Option<Shortened>, SegmentsError> },
    /// Files that are no longer part of the log are gone.
    Dropped { owner: Owner, done: Result<(), SegmentsError> },
    /// Entries for a follower that is far behind.
    FetchedEntries { owner: Owner, fetch: Fetch, entries: Result<Vec<Entry>, SegmentsError> },
    /// The oldest base, for a follower that is behind the log's start.
    FetchedBase { owner: Owner, base: Result<Base, SegmentsError> },
    /// A damaged segment was examined, and rewritten if possible.
    Repaired { owner: Owner, first: LogIndex, done: Result<RepairOutcome, SegmentsError> },
    /// It is in its place.
    Exchanged { owner: Owner, first: LogIndex, done: Exchanged },
    /// A large state was hashed.
    Hashed { owner: Owner, round: Box<Round> },
    /// The disk holds this verdict on the replica.
    VerdictRecorded { owner: Owner, done: io::Result<Option<DivergenceKind>> },
    /// The verdicts that the disk holds were looked at.
    VerdictsListed { verdicts: DivergenceMarkers },
    /// A piece of a segment was read in the background; the next one, if there is more.
    Scrubbed { group: GroupId, first: LogIndex, done: Result<Option<Scrubbing>, SegmentsError> },
    /// A reader failed on one of a group's files, and may be waiting for its repair.
    Unreadable { group: GroupId, file: PathBuf, waiting: Option<oneshot::Sender<()>> },
    /// Another node was answered that has lost a piece of the log; the file could not be read if it is named.
    Answered { group: GroupId, unreadable: Option<PathBuf> },
    /// A removed replica's files are gone.
    DirRemoved { result: io::Result<()> },
}

impl JobDone {
    /// Whose job it was, if what came of it is for one replica alone.
    #[must_use]
    pub fn owner(&self) -> Option<Owner> {
        match self {
            JobDone::Captured { owner, .. }
            | JobDone::Restored { owner, .. }
            | JobDone::SnapshotWritten { owner, .. }
            | JobDone::Transferred { owner, .. }
            | JobDone::Flushed { owner, .. }
            | JobDone::Reset { owner, .. }
            | JobDone::Shortened { owner, .. }
            | JobDone::Dropped { owner, .. }
            | JobDone::FetchedEntries { owner, .. }
            | JobDone::FetchedBase { owner, .. }
            | JobDone::Repaired { owner, .. }
            | JobDone::Hashed { owner, .. }
            | JobDone::VerdictRecorded { owner, .. }
            | JobDone::Exchanged { owner, .. } => Some(*owner),
            JobDone::Scrubbed { .. }
            | JobDone::VerdictsListed { .. }
            | JobDone::Unreadable { .. }
            | JobDone::Answered { .. }
            | JobDone::DirRemoved { .. } => None,
        }
    }

    /// Whether the job may have created files, possibly in a directory that was removed meanwhile.
    pub(super) fn may_make_files(&self) -> bool {
        use JobDone::{Exchanged, Flushed, Repaired, Reset, Shortened, SnapshotWritten, Transferred};
        matches!(self, Flushed { .. } | Reset { .. } | Shortened { .. } | Repaired { .. } | Exchanged { .. })
            || matches!(self, SnapshotWritten { .. } | Transferred { .. })
    }
}

/// Writes down a large state: `machine` is as it was at `base`.
pub(super) fn capture<S: StateMachine>(owner: Owner, machine: S, base: Base, states: StateWriter) -> Job {
    Box::pin(async move {
        let base = Box::new(Base { state: machine.snapshot(), ..base });
        drop(machine);
        let state = states.write(owner.group, &base.state).await;
        JobDone::Captured { owner, base, state }
    })
}

/// A state that was written down is not wanted any more.
pub(super) fn forget(owner: Owner, states: StateWriter, file: StateFile) -> Job {
    Box::pin(async move {
        states.forget(file).await;
        JobDone::Dropped { owner, done: Ok(()) }
    })
}

pub(super) fn flush(owner: Owner, job: FlushJob) -> Job {
    Box::pin(async move { JobDone::Flushed { owner, done: job.run().await } })
}

pub(super) fn reset(owner: Owner, saving: Option<Box<Saving>>, job: ResetJob) -> Job {
    let run = async move {
        if let Some(saving) = saving {
            saving.run().await?;
        }
        job.run().await
    };
    Box::pin(async move { JobDone::Reset { owner, done: run.await } })
}

pub(super) fn drop_files(owner: Owner, job: DropJob) -> Job {
    Box::pin(async move { JobDone::Dropped { owner, done: job.run().await } })
}

pub(super) fn drop_snapshots(owner: Owner, job: BoxFuture<'static, Result<(), SegmentsError>>) -> Job {
    Box::pin(async move { JobDone::Dropped { owner, done: job.await } })
}

pub(super) fn remove_dir(disk: &dyn Disk, dir: &Path) -> Job {
    let removed = disk.remove_dir_all(dir);
    Box::pin(async move { JobDone::DirRemoved { result: removed.await } })
}

pub(super) fn record_verdict(owner: Owner, evidence: Quarantine, verdict: Option<DivergenceMarker>) -> Job {
    Box::pin(async move {
        let done = evidence.record((owner.group, owner.replica.generation()), verdict.as_ref()).await;
        JobDone::VerdictRecorded { owner, done: done.map(|()| verdict.map(|verdict| verdict.kind)) }
    })
}

pub(super) fn list_verdicts(evidence: Quarantine) -> Job {
    Box::pin(async move { JobDone::VerdictsListed { verdicts: evidence.verdicts().await } })
}

/// Gets what a replica asked for out of its group's segments.
pub(super) fn fetch(owner: Owner, segments: &Segments, fetch: Fetch) -> Job {
    match fetch {
        Fetch::Base => match segments.oldest_base() {
            BaseLocated::Known(base) => Box::pin(ready(JobDone::FetchedBase { owner, base: Ok(*base) })),
            BaseLocated::Cold(read) => Box::pin(async move { JobDone::FetchedBase { owner, base: read.run().await } }),
        },
        Fetch::Entries { lo, hi, bytes_max, .. } => {
            let fetched = move |entries| JobDone::FetchedEntries { owner, fetch, entries };
            match segments.entries(lo, hi, bytes_max) {
                LocatedEntries::Cached(entries) => Box::pin(ready(fetched(Ok(entries)))),
                LocatedEntries::Compacted { .. } => Box::pin(ready(fetched(Ok(Vec::new())))),
                LocatedEntries::Cold(read) => Box::pin(async move { fetched(read.run().await) }),
            }
        }
    }
}

pub(super) fn shorten<S: StateMachine>(owner: Owner, job: ShortenJob, log: Logger) -> Job {
    Box::pin(async move { JobDone::Shortened { owner, done: shortened::<S>(job, log).await } })
}

/// Takes the trimmed part out of a group's oldest segment. `None` if that can't be, which is logged.
async fn shortened<S: StateMachine>(job: ShortenJob, log: Logger) -> Result<Option<Shortened>, SegmentsError> {
    let mut shortening = job.begin().await?;
    let mut replay = match Replay::<S>::begin(shortening.base()) {
        Ok(replay) => replay,
        Err(reason) => return Ok(stays_whole(&log, &reason)),
    };
    loop {
        let frames = shortening.next().await?;
        if frames.is_empty() {
            break;
        }
        if let Some(reason) = frames.iter().find_map(|frame| replay.apply(frame).err()) {
            return Ok(stays_whole(&log, &reason));
        }
    }
    let base = replay.end(shortening.base());
    shortening.finish(base).await
}

fn stays_whole(log: &Logger, reason: &str) -> Option<Shortened> {
    info!(log, "trimmed records use disk space until the rest of their segment is trimmed too"; "reason" => reason);
    None
}
