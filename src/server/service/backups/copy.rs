//! Serves a log in chunks, for backups.
//!
//! Appends have priority: while this node's journal is busy, chunks are small and have pauses between them.
//!
//! A compacted replica keeps its files while a backup copies them. Otherwise each pass would restart the copy. So does
//! a replica with transactions or queues, which a restore takes back to before later trims, and one with a large
//! state.

use super::Backups;
use crate::service::{Cause, ServiceError};
use balsa_client::LogPiece;
use balsa_common::ids::{GroupId, LogIndex, TimestampMs};
use balsa_group::driver::{CommandError, Frames};
use balsa_group::machine::StateMachine;
use balsa_group::quarantine::DivergenceKind;
use balsa_state::catalog::GroupStanding;
use balsa_state::Machine;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{SegmentsError, StoredFrame};
use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep_until, Instant};

const PIECE_BYTES: usize = 4 << 20;
/// The same while the journal is at work, and what all backups together may read then.
const BUSY_PIECE_BYTES: usize = 256 << 10;
const BUSY_BYTES_PER_SECOND: u64 = 32 << 20;
/// The journal counts as at work for so long behind a sync.
const BUSY_FOR: Duration = Duration::from_millis(200);

/// The lock is held while frames are read.
#[derive(Default)]
pub(super) struct CopyPace(Mutex<Pace>);

#[derive(Default)]
struct Pace {
    /// The journal's syncs at the last look.
    syncs: u64,
    busy_until: Option<Instant>,
    next_turn: Option<Instant>,
}

impl Backups<'_> {
    /// A piece of a log as this node's replica has it. Trimmed frames and unavailable snapshots are empty.
    ///
    /// # Errors
    /// If the replica is not here, lags or is damaged: another one may do. `Newest` needs a majority.
    pub async fn copy_log(self, group: GroupId, piece: LogPiece) -> Result<Bytes, ServiceError> {
        self.service.access().permit_backup()?;
        let omits_secret = group == GroupId::CATALOG;
        // The catalog's entries and older bases have the secret too, and no backup needs them.
        if omits_secret && !matches!(piece, LogPiece::Newest | LogPiece::State) {
            return Err(Cause::Invalid("only the newest snapshot of the cluster metadata can be copied".into()).into());
        }
        let catalog = self.router.catalog();
        if catalog.standing(group) == GroupStanding::Removed {
            return Err(
                Cause::Invalid(format!("Raft group {group} was deleted, or replaced by an unsafe recovery")).into()
            );
        }
        let what = balsa_monitoring::problem::named(&catalog, &[group]);
        if self
            .service
            .verification()
            .verdict_on(group)
            .await
            .is_some_and(|verdict| verdict.kind == DivergenceKind::Disputed)
        {
            return Err(Cause::Invalid(format!(
                "the replicas of {what} have diverged, so it is unavailable; restart their nodes one at a time \
                 (`balsa manual troubleshooting/states-that-differ`)"
            ))
            .into());
        }
        let failed = |source| Cause::Command { what: what.clone(), source };
        let driver = self.router.driver();
        let compacts = catalog.partition(group).is_some_and(|partition| catalog.cleanup(partition.topic).compacts);
        let is_state = catalog.partition(group).is_some_and(|partition| !partition.kind().has_records());
        let holds_files = compacts
            || is_state
            || self.router.partition(group).is_some_and(|view| view.transactions.is_some() || view.queues.is_some());
        match piece {
            LogPiece::Newest | LogPiece::State => {
                let newest = async {
                    driver.tail(group).await.map_err(failed)?;
                    let mut base = driver.agreed_base(group).await.map_err(failed)?;
                    if omits_secret {
                        base.state =
                            without_secret(&base.state).ok_or_else(|| Cause::Invalid(format!("{what} is invalid")))?;
                    }
                    // A client without `accepts_large` could list the base as if it contained the state.
                    match base.has_state() || piece == LogPiece::State {
                        true => Ok(encoded(&base)),
                        false => Err(Cause::Invalid(format!(
                            "{what} is too large for this version of `balsa backup`; use the version that the nodes run"
                        ))),
                    }
                };
                match group {
                    GroupId::CATALOG => {
                        self.service.access().audited("copy the cluster metadata for a backup".to_owned(), newest).await
                    }
                    _ => Ok(newest.await?),
                }
            }
            LogPiece::Oldest => {
                if holds_files {
                    driver.hold_files(group).await;
                }
                let oldest = driver.oldest_base(group).await.map_err(failed)?;
                if self.router.may_be_archived(group) {
                    let archived = Box::pin(self.router.archived_base(group)).await;
                    if let Some(base) = archived.map_err(|error| Cause::of_read(what.clone(), error))? {
                        return Ok(encoded(&base));
                    }
                }
                Ok(encoded(&oldest.map_err(|error| self.unreadable(&what, &error))?))
            }
            LogPiece::After { entry } => {
                let local =
                    driver.oldest_base(group).await.map_err(failed)?.map_err(|error| self.unreadable(&what, &error))?;
                let archived = Box::pin(self.router.archived_base_after(group, entry)).await;
                Ok(encoded(&archived.filter(|base| base.index < local.index).unwrap_or(local)))
            }
            LogPiece::Snapshot { index, position } => {
                let read = |_| async move {
                    let range = driver.snapshot_range(group, index, position).await;
                    let range = range.ok().and_then(Result::ok).flatten().unwrap_or_default();
                    (range.len(), range)
                };
                Ok(self.paced(read).await)
            }
            LogPiece::Consumers { cut } => {
                if cut.is_none() {
                    driver.tail(group).await.map_err(failed)?;
                }
                Ok(self.service.recovery().consumers_summary(group, cut).await?.encode())
            }
            #[cfg(not(madsim))]
            LogPiece::Schemas { from } => {
                Ok(Box::pin(self.service.schemas().local_schema_changes(group, from)).await?.encode())
            }
            #[cfg(madsim)]
            LogPiece::Schemas { .. } => Err(Cause::Invalid("this build has no schema registry".into()).into()),
            LogPiece::Frames { from, end } => match self.paced_frames(group, (from, end)).await.map_err(failed)? {
                Ok(Frames::Stored(frames)) => {
                    // The last chunk needs no hold, and frequent small backups would renew it for ever.
                    if holds_files && !reaches(&frames, end) {
                        driver.hold_files(group).await;
                    }
                    Ok(frames)
                }
                Ok(Frames::Trimmed) if self.router.may_be_archived(group) => {
                    let frames =
                        Box::pin(self.router.archived_frames(group, from..end, self.service.clock().now())).await;
                    Ok(frames.map_err(|error| Cause::of_read(what.clone(), error))?)
                }
                Ok(Frames::Trimmed) => Ok(Bytes::new()),
                Ok(Frames::NotYet) => {
                    Err(Cause::Overloaded(format!("node {} lacks entry {from} of {what}", self.service.node())).into())
                }
                Err(error) => Err(self.unreadable(&what, &error).into()),
            },
        }
    }

    /// The time on which most nodes' clocks agree, and this node's uptime. A backup is named by it, whatever the clock of its own machine says.
    ///
    /// # Errors
    /// Without the permission to take backups.
    pub async fn cluster_time(self) -> Result<(TimestampMs, Duration), ServiceError> {
        self.service.access().permit_backup()?;
        Ok((
            self.router.driver().status().await.map_err(|_| Cause::ShuttingDown)?.time,
            self.service.started().elapsed(),
        ))
    }

    async fn paced_frames(
        self,
        group: GroupId,
        wanted: (LogIndex, LogIndex),
    ) -> Result<Result<Frames, SegmentsError>, CommandError> {
        let read = |bytes_max| async move {
            let frames = self.router.driver().frames(group, wanted, bytes_max).await;
            (if let Ok(Ok(Frames::Stored(read))) = &frames { read.len() } else { 0 }, frames)
        };
        self.paced(read).await
    }

    /// Runs `read` in its turn. It gets the size to aim for, and returns the size that it has read.
    async fn paced<T, F: Future<Output = (usize, T)>>(self, read: impl FnOnce(usize) -> F) -> T {
        let mut pace = self.state.copy_pace.0.lock().await;
        if let Some(at) = pace.next_turn.take() {
            sleep_until(at).await;
        }
        let syncs = self.service.metrics().journal_syncs.get().1.iter().sum();
        if std::mem::replace(&mut pace.syncs, syncs) != syncs {
            pace.busy_until = Some(Instant::now() + BUSY_FOR);
        }
        let is_busy = pace.busy_until.is_some_and(|until| Instant::now() < until);
        let (bytes, piece) = read(if is_busy { BUSY_PIECE_BYTES } else { PIECE_BYTES }).await;
        if is_busy && bytes > 0 {
            pace.next_turn =
                Some(Instant::now() + Duration::from_micros(bytes as u64 * 1_000_000 / BUSY_BYTES_PER_SECOND));
        }
        piece
    }

    /// Another replica has the same log, and this one may be repaired soon.
    fn unreadable(self, what: &str, error: &SegmentsError) -> Cause {
        Cause::Overloaded(format!("node {} cannot read {what}: {error}", self.service.node()))
    }
}

/// Whether these frames include the last entry before `end`.
fn reaches(frames: &Bytes, end: LogIndex) -> bool {
    StoredFrame::all_in(frames.clone()).is_ok_and(|all| all.last().is_some_and(|last| last.index().next() >= end))
}

/// The catalog's state without the key that signs tokens.
fn without_secret(state: &Bytes) -> Option<Bytes> {
    let catalog = Machine::restore(state).ok()?.view().catalog()?.without_secret();
    Some(Machine::Catalog(catalog.into()).snapshot())
}

fn encoded(base: &Base) -> Bytes {
    let mut into = BytesMut::new();
    base.encode(&mut into);
    into.freeze()
}
