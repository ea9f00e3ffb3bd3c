//! Serves reads of a group's log, immediately from memory if possible, otherwise from the segment file.

use super::handle::ReadOutcome;
use super::shell::DamageReports;
use super::CommandError;
use crate::host::Hosted;
use crate::machine::StateMachine;
use balsa_common::ids::{GroupId, LogIndex, Offset, TimestampMs};
use balsa_common::watch;
use balsa_storage::segments::{Located, LocatedEntries, MadeLocated, SegmentsError, TimeLocated};
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::future::Future;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, Semaphore};
use tokio::time::sleep;

/// Enough to keep the disk's threads busy.
const COLD_READS_MAX: usize = 6;
/// Enough for a file that does not hang, and for the leaders to move.
const SHEDDING_DELAY: Duration = Duration::from_secs(2);

/// Limits the reads that wait for the disk, or for the runtime to take their results. Segment writes queue behind the
/// former, and the journal's syncs behind the latter, so a crowd of readers would slow down every append.
#[derive(Clone)]
pub(super) struct ColdReads {
    turns: Arc<Semaphore>,
    is_shedding: Arc<watch::Sender<bool>>,
}

impl Default for ColdReads {
    fn default() -> ColdReads {
        ColdReads { turns: Arc::new(Semaphore::new(COLD_READS_MAX)), is_shedding: Arc::new(watch::Sender::new(false)) }
    }
}

impl ColdReads {
    /// While this is set, readers that wait for the disk are sent to other nodes.
    pub fn set_shedding(&self, is_shedding: bool) {
        self.is_shedding.send_if_modified(|old| std::mem::replace(old, is_shedding) != is_shedding);
    }

    async fn run<T: Send + 'static>(&self, read: impl Future<Output = T> + Send + 'static) -> Result<T, CommandError> {
        let mut is_shedding = self.is_shedding.subscribe();
        let mut shed = pin!(async {
            let _ = is_shedding.wait_for(|is_shedding| *is_shedding).await.is_ok();
            sleep(SHEDDING_DELAY).await;
        });
        let turn = tokio::select! {
            biased;
            turn = self.turns.clone().acquire_owned() => turn,
            () = &mut shed => return Err(CommandError::DiskHangs),
        };
        let mut read = Box::pin(async move { (read.await, drop(turn)).0 });
        tokio::select! {
            biased;
            found = &mut read => Ok(found),
            () = shed => {
                // It keeps its turn, or retries would pile up in the disk's queue.
                tokio::spawn(read);
                Err(CommandError::DiskHangs)
            }
        }
    }
}

/// Answers with batches from an offset on.
pub(super) fn read<S: StateMachine>(
    hosted: &Hosted<S>,
    from: Offset,
    bytes_max: usize,
    cold_reads: &ColdReads,
    damage: DamageReports,
    reply: oneshot::Sender<Result<ReadOutcome, CommandError>>,
) {
    let start = hosted.uncompacted_start();
    if from < start {
        let _ = reply.send(Ok(ReadOutcome::Trimmed { start }));
        return;
    }
    let outcome = match hosted.segments.locate(from, bytes_max) {
        Located::Cached(batches) => ReadOutcome::Batches(batches),
        Located::AtTail => ReadOutcome::NotYet,
        Located::Trimmed { start } => ReadOutcome::Trimmed { start },
        Located::Cold(read) => {
            let (group, cold_reads) = (hosted.group, cold_reads.clone());
            tokio::spawn(async move {
                let outcome = match cold_reads.run(read.run()).await {
                    Ok(Ok(batches)) => Ok(ReadOutcome::Batches(batches)),
                    Ok(Err(error)) => Ok(failure(group, error, damage).await),
                    Err(error) => Err(error),
                };
                let _ = reply.send(outcome);
            });
            return;
        }
    };
    let _ = reply.send(Ok(outcome));
}

/// Answers with the data of at least one entry, and of more within `bytes`.
pub(super) fn entries<S: StateMachine>(
    hosted: &Hosted<S>,
    indexes: Range<LogIndex>,
    bytes: u64,
    cold_reads: &ColdReads,
    damage: DamageReports,
    reply: oneshot::Sender<Result<Result<Vec<Bytes>, ReadOutcome>, CommandError>>,
) {
    let (group, absent) = (hosted.group, ReadOutcome::Trimmed { start: hosted.uncompacted_start() });
    let data = |entries: Vec<Entry>| match entries.is_empty() {
        true => Err(absent),
        false => Ok(Vec::from_iter(entries.into_iter().map(|entry| entry.data))),
    };
    let found = match hosted.segments.entries(indexes.start, indexes.end, bytes) {
        LocatedEntries::Cached(entries) => data(entries),
        LocatedEntries::Compacted { .. } => data(Vec::new()),
        LocatedEntries::Cold(read) => {
            let cold_reads = cold_reads.clone();
            tokio::spawn(async move {
                let found = match cold_reads.run(read.run()).await {
                    Ok(Ok(entries)) => Ok(data(entries)),
                    Ok(Err(error)) => Ok(Err(failure(group, error, damage).await)),
                    Err(error) => Err(error),
                };
                let _ = reply.send(found);
            });
            return;
        }
    };
    let _ = reply.send(Ok(found));
}

/// Waits for the repair of a damaged file.
async fn failure(group: GroupId, error: SegmentsError, damage: DamageReports) -> ReadOutcome {
    match error {
        error if error.is_unreadable() && damage.is_mended(group, error.file()).await => ReadOutcome::Moved(error),
        SegmentsError::Removed { .. } => ReadOutcome::Moved(error),
        error => ReadOutcome::Failed(error),
    }
}

/// Answers a question for an offset by time. What was agreed to go is gone, even while its file is still there: it is
/// never below the start.
pub(super) fn offset_for_time<S: StateMachine>(
    hosted: &Hosted<S>,
    time: TimestampMs,
    made_from: Option<Offset>,
    damage: DamageReports,
    reply: oneshot::Sender<Result<Result<Offset, SegmentsError>, CommandError>>,
) {
    let known = match made_from {
        None => match hosted.segments.offset_for_time(time) {
            TimeLocated::Known(offset) => offset,
            TimeLocated::Cold(read) => return answer_later(hosted, read.run(), damage, reply),
        },
        Some(from) => match hosted.segments.offset_for_made(time, from) {
            MadeLocated::Known(offset) => offset,
            MadeLocated::Cold(read) => return answer_later(hosted, read.run(), damage, reply),
        },
    };
    let _ = reply.send(Ok(Ok(known.max(hosted.uncompacted_start()))));
}

fn answer_later<S: StateMachine>(
    hosted: &Hosted<S>,
    read: impl Future<Output = Result<Offset, SegmentsError>> + Send + 'static,
    damage: DamageReports,
    reply: oneshot::Sender<Result<Result<Offset, SegmentsError>, CommandError>>,
) {
    let (group, start) = (hosted.group, hosted.uncompacted_start());
    tokio::spawn(async move {
        let mut found = read.await;
        if let Err(error) = &found {
            if error.is_unreadable() && damage.is_mended(group, error.file()).await {
                found = Err(SegmentsError::Removed { file: error.file().to_path_buf() });
                // located again
            }
        }
        let _ = reply.send(Ok(found.map(|offset| offset.max(start))));
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_read_beyond_the_limit_starts_only_when_another_ends() {
        let reads = ColdReads::default();
        let mut stuck = Vec::from_iter((0..COLD_READS_MAX).map(|_| Box::pin(reads.run(std::future::pending::<()>()))));
        assert!(stuck.iter_mut().all(|read| read.now_or_never().is_none()));
        let mut next = Box::pin(reads.run(async {}));
        assert_eq!((&mut next).now_or_never(), None);
        stuck.pop();
        assert_eq!(next.now_or_never(), Some(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_of_a_hung_disk_are_released_but_their_reads_keep_their_turns() {
        let reads = ColdReads::default();
        reads.set_shedding(true);
        for _ in 0..COLD_READS_MAX {
            assert_eq!(reads.run(async {}).await, Ok(()), "other files are still read");
            assert_eq!(reads.run(std::future::pending::<()>()).await, Err(CommandError::DiskHangs));
        }
        assert_eq!(reads.run(async {}).await, Err(CommandError::DiskHangs));
    }
}
