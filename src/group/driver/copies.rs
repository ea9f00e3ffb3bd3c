//! Serves ranges of a group's log to a backup, or to a group that replaces a lost one.

use super::shell::DamageReports;
use super::{CommandError, DriverHandle, DriverRequest};
use crate::host::Hosted;
use crate::machine::StateMachine;
use crate::rebuild::{LogEnd, Remains};
use balsa_common::background;
use balsa_common::ids::{GroupId, LogIndex, Term};
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{BaseLocated, LocatedFrames, SegmentsError};
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::any::Any;
use tokio::sync::oneshot;

type Reply<T> = oneshot::Sender<T>;

/// What is wanted of a log. The reply is dropped if the group is not hosted here.
pub enum CopyRequest {
    Oldest(Reply<Result<Base, SegmentsError>>),
    Agreed(Reply<Base>),
    Frames {
        from: LogIndex,
        end: LogIndex,
        bytes_max: usize,
        reply: Reply<Result<Frames, SegmentsError>>,
    },
    Snapshot {
        index: LogIndex,
        position: u64,
        reply: Reply<Result<Option<Bytes>, SegmentsError>>,
    },
    Rest(Reply<(LogIndex, Vec<Entry>)>),
    End(Reply<Result<LogEnd, String>>),
    /// The reply is the replica's [`Remains`].
    Remains(Reply<Box<dyn Any + Send>>),
    Terms(Reply<Vec<(LogIndex, Term)>>),
    /// It is called with the applied state.
    State(LookAtState),
}

type LookAtState = Box<dyn FnOnce(&dyn Any) + Send>;

pub enum Frames {
    /// At least one frame, encoded as in a segment.
    Stored(Bytes),
    Trimmed,
    /// This replica has not applied the first one yet.
    NotYet,
}

pub(super) fn answer<S: StateMachine>(hosted: &Hosted<S>, request: CopyRequest, damage: DamageReports) {
    match request {
        CopyRequest::Oldest(reply) => match hosted.segments.oldest_base() {
            BaseLocated::Known(base) => drop(reply.send(Ok(*base))),
            BaseLocated::Cold(read) => drop(tokio::spawn(async move { drop(reply.send(read.run().await)) })),
        },
        CopyRequest::Frames { from, end, bytes_max, reply } => match hosted.segments.frames(from..end, bytes_max) {
            LocatedFrames::Cached(frames) => drop(reply.send(Ok(Frames::Stored(frames)))),
            LocatedFrames::Cold(read) => {
                tokio::spawn(async move { drop(reply.send(read.run().await.map(Frames::Stored))) });
            }
            LocatedFrames::Absent if from < hosted.segments.first_index() => drop(reply.send(Ok(Frames::Trimmed))),
            LocatedFrames::Absent => drop(reply.send(Ok(Frames::NotYet))),
        },
        CopyRequest::Snapshot { index, position, reply } => {
            let Some(read) = hosted.segments.snapshot_range(index, position) else { return drop(reply.send(Ok(None))) };
            let group = hosted.group;
            tokio::spawn(async move {
                let range = read.await;
                if let Err(error) = &range {
                    damage.is_mended(group, error.file()).await; // the replica writes a new file
                }
                drop(reply.send(range.map(Some)));
            });
        }
        CopyRequest::Agreed(reply) => {
            let remains = hosted.replica.remains();
            background::spawn(async move { drop(reply.send(remains.agreed())) });
        }
        CopyRequest::End(reply) => {
            let remains = hosted.replica.remains();
            let begins = hosted.segments.begins_after();
            background::spawn(async move { drop(reply.send(remains.end(begins))) });
        }
        CopyRequest::Rest(reply) => {
            let remains = hosted.replica.remains();
            let _ = reply.send((remains.applied(), remains.rest));
        }
        CopyRequest::Remains(reply) => drop(reply.send(Box::new(hosted.replica.remains()))),
        CopyRequest::State(look) => look(hosted.replica.machine()),
        CopyRequest::Terms(reply) => drop(reply.send(hosted.segments.term_runs())),
    }
}

/// Each of these fails if the group is not hosted here.
#[allow(clippy::missing_errors_doc)]
impl<S: StateMachine> DriverHandle<S> {
    /// What the oldest kept segment begins with; for a large state, the snapshot segment.
    pub async fn oldest_base(&self, group: GroupId) -> Result<Result<Base, SegmentsError>, CommandError> {
        self.copy(group, CopyRequest::Oldest).await
    }

    /// What the applied entries amount to; with the state only if nobody reads the log.
    pub async fn agreed_base(&self, group: GroupId) -> Result<Base, CommandError> {
        self.copy(group, CopyRequest::Agreed).await
    }

    /// The frames in `[from, end)`, as many as `bytes_max` allows.
    pub async fn frames(
        &self,
        group: GroupId,
        (from, end): (LogIndex, LogIndex),
        bytes_max: usize,
    ) -> Result<Result<Frames, SegmentsError>, CommandError> {
        self.copy(group, |reply| CopyRequest::Frames { from, end, bytes_max, reply }).await
    }

    /// A range of the snapshot file for a base index; `None` if there is no such file. Keeps the group's files for a while.
    pub async fn snapshot_range(
        &self,
        group: GroupId,
        index: LogIndex,
        position: u64,
    ) -> Result<Result<Option<Bytes>, SegmentsError>, CommandError> {
        self.copy(group, |reply| CopyRequest::Snapshot { index, position, reply }).await
    }

    /// The last applied entry, and the entries behind it.
    pub async fn rest(&self, group: GroupId) -> Result<(LogIndex, Vec<Entry>), CommandError> {
        self.copy(group, CopyRequest::Rest).await
    }

    /// What all entries amount to, applied or not.
    pub async fn log_end(&self, group: GroupId) -> Result<Result<LogEnd, String>, CommandError> {
        self.copy(group, CopyRequest::End).await
    }

    /// The same of the segments that an earlier replica left here, if there are any.
    pub async fn leftover_end(&self, group: GroupId) -> Result<Result<Option<LogEnd>, SegmentsError>, CommandError> {
        let (reply, answer) = oneshot::channel();
        self.request(group, DriverRequest::Leftover { group, reply }).await?;
        answer.await.map_err(|_| CommandError::ShuttingDown { handed_over: false })
    }

    /// The same of the replica's previous log, if it has one.
    pub async fn previous_end(&self, group: GroupId) -> Result<Result<Option<LogEnd>, SegmentsError>, CommandError> {
        let (reply, answer) = oneshot::channel();
        self.request(group, DriverRequest::Previous { group, reply }).await?;
        answer.await.map_err(|_| CommandError::ShuttingDown { handed_over: false })
    }

    /// The replica's state and its unapplied entries. The state shares its memory with the replica's.
    pub async fn remains(&self, group: GroupId) -> Result<Remains<S>, CommandError> {
        let remains = self.copy(group, CopyRequest::Remains).await?.downcast::<Remains<S>>();
        remains.map(|remains| *remains).map_err(|_| CommandError::NotHosted(group))
    }

    /// Takes what a view lacks from the applied state. `look` runs in the event loop, so it must be quick.
    pub async fn look_at_state<T: Send + 'static>(
        &self,
        group: GroupId,
        look: impl FnOnce(&S) -> Option<T> + Send + 'static,
    ) -> Result<T, CommandError> {
        let request = |reply: Reply<Option<T>>| {
            CopyRequest::State(Box::new(move |state| drop(reply.send(state.downcast_ref().and_then(look)))))
        };
        self.copy(group, request).await?.ok_or(CommandError::NotHosted(group))
    }

    /// The first index and the term of each run of kept entries; the first run begins right before them.
    pub async fn term_runs(&self, group: GroupId) -> Result<Vec<(LogIndex, Term)>, CommandError> {
        self.copy(group, CopyRequest::Terms).await
    }

    async fn copy<T>(&self, group: GroupId, wanted: impl FnOnce(Reply<T>) -> CopyRequest) -> Result<T, CommandError> {
        let (reply, answer) = oneshot::channel();
        self.request(group, DriverRequest::Copy { group, wanted: wanted(reply) }).await?;
        answer.await.map_err(|_| CommandError::NotHosted(group))
    }
}
