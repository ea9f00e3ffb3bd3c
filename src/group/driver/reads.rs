//! Serves reads of a group's log, immediately from memory if possible, otherwise from the segment file.

use super::handle::ReadOutcome;
use super::shell::DamageReports;
use super::CommandError;
use crate::common::ids::{Offset, TimestampMs};
use crate::group::host::Hosted;
use crate::group::machine::StateMachine;
use crate::storage::segments::{Located, MadeLocated, SegmentsError, TimeLocated};
use std::future::Future;
use tokio::sync::oneshot;

/// Answers with batches from an offset on.
pub(super) fn read<S: StateMachine>(
    hosted: &Hosted<S>,
    from: Offset,
    bytes_max: usize,
    damage: DamageReports,
    reply: oneshot::Sender<Result<ReadOutcome, CommandError>>,
) {
    let start = hosted.start();
    if from < start {
        let _ = reply.send(Ok(ReadOutcome::Trimmed { start }));
        return;
    }
    let outcome = match hosted.segments.locate(from, bytes_max) {
        Located::Cached(batches) => ReadOutcome::Batches(batches),
        Located::AtTail => ReadOutcome::NotYet,
        Located::Trimmed { start } => ReadOutcome::Trimmed { start },
        Located::Cold(read) => {
            let group = hosted.group;
            tokio::spawn(async move {
                let outcome = match read.run().await {
                    Ok(batches) => ReadOutcome::Batches(batches),
                    Err(error) if error.is_unreadable() && damage.is_mended(group, error.file()).await => {
                        ReadOutcome::Moved(error)
                    }
                    Err(error @ SegmentsError::Removed { .. }) => ReadOutcome::Moved(error),
                    Err(error) => ReadOutcome::Failed(error),
                };
                let _ = reply.send(Ok(outcome));
            });
            return;
        }
    };
    let _ = reply.send(Ok(outcome));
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
    let _ = reply.send(Ok(Ok(known.max(hosted.start()))));
}

fn answer_later<S: StateMachine>(
    hosted: &Hosted<S>,
    read: impl Future<Output = Result<Offset, SegmentsError>> + Send + 'static,
    damage: DamageReports,
    reply: oneshot::Sender<Result<Result<Offset, SegmentsError>, CommandError>>,
) {
    let (group, start) = (hosted.group, hosted.start());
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
