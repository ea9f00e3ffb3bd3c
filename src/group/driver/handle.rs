//! The handle through which the rest of the node sends commands to the driver and reads its views.
//!
//! The handle has no logic of its own, and hides how groups are divided among loops. Appends have a separate queue, so
//! that they can wait (while the journal is over its cap) without blocking reads and other requests. Both queues of a
//! loop are bounded; a sender waits when its queue is full.

use super::request::{DriverRequest, Look};
use super::status::DriverStatus;
use crate::effects::Answer;
use crate::entry::Commands;
use crate::host::{CommandError, ReplicaMetrics};
use crate::machine::StateMachine;
use crate::membership::MemberChange;
use crate::moving::Membership;
use crate::replica::Role;
use crate::snapshot_file::OpenedLog;
use balsa_common::ids::{Digest, GroupId, LogIndex, NodeId, Offset, ReplicaId, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_common::shared_map::SharedMap;
use balsa_common::watch;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{ReadBatch, Segments, SegmentsError, ToVerify, WalkAt};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Commands that wait in one queue of the driver before senders wait.
const QUEUE_LEN: usize = 4_096;

/// A command that was agreed on, applied here, and durable on a majority.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committed {
    /// Index of the entry that holds the command.
    pub index: LogIndex,
    /// The entry's term.
    pub term: Term,
    /// The log's time at the entry.
    pub timestamp: TimestampMs,
    /// What the state machine decided.
    pub result: CommandResult,
    /// The chain after the entry.
    pub chain: Digest,
    /// What the state machine said besides.
    pub answer: Bytes,
}

/// How a command ended, or several that were handed over together.
pub type CommitResult = Result<Committed, CommandError>;

/// The outcome of batches that were handed over in one request.
pub struct Settled {
    /// The asker's number for the request.
    pub number: u64,
    /// Which of the request's batches it is for, from 0.
    pub first: u32,
    /// And how many: several are appended one behind the other, and have the first one's offset and the records of all.
    pub batches: u32,
    /// What became of them.
    pub outcome: CommitResult,
}

/// Where the outcome of a command is sent. A caller that submits many commands uses one channel and numbers them.
pub enum Waiter {
    /// One answer.
    Once(oneshot::Sender<CommitResult>),
    /// A single response to a caller that reserved memory for the command. Responding releases the reservation.
    Roomed(oneshot::Sender<CommitResult>, Box<dyn Send + Sync>),
    /// One of many requests; the receiver bounds how many it has under way. The only one who may wait for several
    /// commands.
    Numbered {
        /// The asker's number.
        number: u64,
        /// The first of the request's batches without an outcome.
        first: u32,
        /// Where its outcomes go.
        to: mpsc::UnboundedSender<Settled>,
    },
    /// Another node passed it on.
    Forwarded(balsa_peers::Responder),
}

impl Waiter {
    /// Hands over the outcome of all `commands` that are left; a receiver that is gone is fine.
    pub fn answer(self, commands: u32, outcome: CommitResult) {
        match self {
            Waiter::Once(to) | Waiter::Roomed(to, _) => drop(to.send(outcome)),
            Waiter::Numbered { number, first, to } => {
                drop(to.send(Settled { number, first, batches: commands, outcome }));
            }
            Waiter::Forwarded(responder) => super::forwarded::answer(responder, outcome),
        }
    }

    /// Hands over the outcome of the next `commands`, of more.
    pub(super) fn answer_part(&mut self, commands: u32, outcome: CommitResult) {
        if let Waiter::Numbered { number, first, to } = self {
            let _ = to.send(Settled { number: *number, first: *first, batches: commands, outcome });
            *first += commands;
        }
    }
}

/// What others on this node may see of a group.
#[derive(Clone, Debug)]
pub struct GroupView<V> {
    /// This replica's role.
    pub role: Role,
    /// This replica.
    pub id: ReplicaId,
    /// Who leads, as far as this replica knows.
    pub leader: Option<ReplicaId>,
    /// This replica's term.
    pub term: Term,
    /// The last entry that is applied here.
    pub applied: LogIndex,
    /// A restart applies the log at least so far.
    pub durable_commit: LogIndex,
    /// The first offset that can be read here.
    pub start: Offset,
    /// The first absent offset, as applied here.
    pub tail: Offset,
    /// The chain as of the tail.
    pub chain: Digest,
    /// The state machine's own view.
    pub machine: V,
    /// The replica does not advance until its disk has space again.
    pub is_paused: bool,
    /// The replica's state may be wrong or may never advance again, so a handle never exposes such a view.
    pub(super) is_fenced: bool,
}

/// The groups hosted here, each with its view.
pub type Directory<V> = SharedMap<GroupId, watch::Receiver<GroupView<V>>>;

/// What a reader got.
#[derive(Debug)]
pub enum ReadOutcome {
    /// Batches from the wanted offset on.
    Batches(Vec<ReadBatch>),
    /// Nothing is committed there yet.
    NotYet,
    /// No record follows, though the log continues to `end`: a recovery has lost its last compacted records.
    Gap { end: Offset },
    /// It was trimmed.
    Trimmed {
        /// The first offset that can be read.
        start: Offset,
    },
    /// The file went while it was about to be read: ask again.
    Moved(SegmentsError),
    /// The segment is damaged or the disk failed.
    Failed(SegmentsError),
}

/// A linearizable point of a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TailPoint {
    /// The first offset that can be read.
    pub start: Offset,
    /// The first absent offset.
    pub tail: Offset,
    /// The chain as of the tail.
    pub chain: Digest,
    /// The applied index. Wait for a view to reach this: in a log without readers, the tail does not follow each entry.
    pub applied: LogIndex,
}

/// What is appended together, on its way to the driver.
pub struct Append {
    /// The group it is for.
    pub group: GroupId,
    /// If a leader decided the commands: its term. They are refused in any other.
    pub term: Option<Term>,
    /// The state machine's commands.
    pub commands: Commands,
    /// Who waits.
    pub waiter: Waiter,
}

/// One term in which a replica of this node leads its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    /// The group it leads.
    pub group: GroupId,
    /// Its term.
    pub term: Term,
}

/// Which of so many loops owns the group.
#[must_use]
pub fn loop_of(group: GroupId, loops: usize) -> usize {
    (group.0 % loops as u64) as usize
}

/// Cheap to clone; every part of the node that needs groups holds one.
pub struct DriverHandle<S: StateMachine> {
    loops: Arc<[LoopHandle<S>]>,
}

impl<S: StateMachine> Clone for DriverHandle<S> {
    fn clone(&self) -> Self {
        DriverHandle { loops: self.loops.clone() }
    }
}

/// The way to one loop.
pub(super) struct LoopHandle<S: StateMachine> {
    appends: mpsc::Sender<Append>,
    commands: mpsc::Sender<DriverRequest>,
    directory: watch::Receiver<Directory<S::View>>,
}

/// A loop's ends of the queues.
pub(super) struct Queues<V> {
    pub appends: mpsc::Receiver<Append>,
    pub commands: mpsc::Receiver<DriverRequest>,
    pub directory: watch::Sender<Directory<V>>,
}

/// The way to a loop, and the ends it leads to.
pub(super) fn queues<S: StateMachine>() -> (LoopHandle<S>, Queues<S::View>) {
    let (appends, appends_end) = mpsc::channel(QUEUE_LEN);
    let (commands, commands_end) = mpsc::channel(QUEUE_LEN);
    let (directory_end, directory) = watch::channel(Directory::default());
    let ends = Queues { appends: appends_end, commands: commands_end, directory: directory_end };
    (LoopHandle { appends, commands, directory }, ends)
}

impl<S: StateMachine> LoopHandle<S> {
    async fn command(&self, command: DriverRequest) -> Result<(), CommandError> {
        self.commands.send(command).await.map_err(|_| CommandError::ShuttingDown { handed_over: false })
    }

    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> DriverRequest) -> Result<T, CommandError> {
        let (reply, answer) = oneshot::channel();
        self.command(command(reply)).await?;
        answer.await.map_err(|_| CommandError::ShuttingDown { handed_over: true })
    }

    /// See [`DriverHandle::append_all`].
    async fn append_all(&self, appends: &mut Vec<Append>) -> Result<(), CommandError> {
        while !appends.is_empty() {
            let count = appends.len().min(QUEUE_LEN);
            let places = self.appends.reserve_many(count).await;
            let places = places.map_err(|_| CommandError::ShuttingDown { handed_over: false })?;
            for (place, append) in places.zip(appends.drain(..count)) {
                place.send(append);
            }
        }
        Ok(())
    }
}

impl<S: StateMachine> DriverHandle<S> {
    pub(super) fn new(loops: Vec<LoopHandle<S>>) -> DriverHandle<S> {
        DriverHandle { loops: loops.into() }
    }

    fn of(&self, group: GroupId) -> &LoopHandle<S> {
        &self.loops[loop_of(group, self.loops.len())]
    }

    pub(super) async fn request(&self, group: GroupId, request: DriverRequest) -> Result<(), CommandError> {
        self.of(group).command(request).await
    }

    /// Proposes a command, in this term alone if one is named, and waits for its result.
    ///
    /// # Errors
    /// See [`CommandError`], which says whether the command may have happened.
    pub async fn propose(&self, group: GroupId, term: Option<Term>, command: Bytes) -> CommitResult {
        let place = self.of(group).appends.reserve().await;
        let place = place.map_err(|_| CommandError::ShuttingDown { handed_over: false })?;
        let (reply, outcome) = oneshot::channel();
        place.send(Append { group, term, commands: command.into(), waiter: Waiter::Once(reply) });
        outcome.await.unwrap_or(Err(CommandError::ShuttingDown { handed_over: true }))
    }

    /// Hands appends over; their outcomes go to their waiters. Waits while a queue is full. Appends to a group are
    /// proposed in the order in which they are handed over, and `appends` is left empty.
    ///
    /// # Errors
    /// If the node is shutting down; what is left in `appends` did not happen. Not to be dropped half way: what is on
    /// its way to a loop would go unanswered.
    pub async fn append_all(&self, appends: &mut Vec<Append>) -> Result<(), CommandError> {
        if let [only] = &self.loops[..] {
            return only.append_all(appends).await;
        }
        for (place, taker) in self.loops.iter().enumerate() {
            let is_its = |append: &mut Append| loop_of(append.group, self.loops.len()) == place;
            let mut part: Vec<Append> = appends.extract_if(.., is_its).collect();
            let handed = taker.append_all(&mut part).await;
            appends.append(&mut part); // what it did not take
            handed?;
        }
        Ok(())
    }

    /// The view of a group hosted here, unless it is fenced.
    #[must_use]
    pub fn view(&self, group: GroupId) -> Option<watch::Receiver<GroupView<S::View>>> {
        self.of(group).directory.borrow().get(&group).filter(|view| !view.borrow().is_fenced).cloned()
    }

    /// Looks at a group hosted here, unless it is fenced.
    pub fn look<T>(&self, group: GroupId, look: impl FnOnce(&GroupView<S::View>) -> T) -> Option<T> {
        let directory = self.of(group).directory.borrow();
        let view = directory.get(&group)?.borrow();
        (!view.is_fenced).then(|| look(&view))
    }

    /// This node's replica of a group, fenced or not.
    #[must_use]
    pub fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        self.of(group).directory.borrow().get(&group).map(|view| view.borrow().id)
    }

    /// The view of a group, once it is hosted here. None if it is fenced, or the node ends first.
    pub async fn view_once_hosted(&self, group: GroupId) -> Option<watch::Receiver<GroupView<S::View>>> {
        let mut directory = self.of(group).directory.clone();
        let hosting = directory.wait_for(|groups| groups.get(&group).is_some()).await;
        hosting.ok().and_then(|groups| groups.get(&group).filter(|view| !view.borrow().is_fenced).cloned())
    }

    /// The groups hosted here.
    #[must_use]
    pub fn hosted(&self) -> BTreeSet<GroupId> {
        let keys = |taker: &LoopHandle<S>| taker.directory.borrow().iter().map(|(group, _)| *group).collect::<Vec<_>>();
        self.loops.iter().flat_map(keys).collect()
    }

    /// A linearizable tail.
    ///
    /// # Errors
    /// If no majority answers in time, or the group isn't hosted here.
    pub async fn tail(&self, group: GroupId) -> Result<TailPoint, CommandError> {
        self.of(group).ask(|reply| DriverRequest::Tail { group, reply }).await?
    }

    /// Batches from `from` on, about `bytes_max` of them, at least one if there is one. Compacted records count as
    /// trimmed: `Router::read` finds those.
    ///
    /// # Errors
    /// If the group isn't hosted here.
    pub async fn read(&self, group: GroupId, from: Offset, bytes_max: usize) -> Result<ReadOutcome, CommandError> {
        self.of(group).ask(|reply| DriverRequest::Read { group, from, bytes_max, reply }).await?
    }

    /// The data of the first of these entries and of those that follow within `bytes`, or why it cannot be read.
    ///
    /// # Errors
    /// If the group isn't hosted here.
    pub async fn entries(
        &self,
        group: GroupId,
        indexes: Range<LogIndex>,
        bytes: u64,
    ) -> Result<Result<Vec<Bytes>, ReadOutcome>, CommandError> {
        self.of(group).ask(|reply| DriverRequest::Entries { group, indexes, bytes, reply }).await?
    }

    /// Keeps the local replica from dropping or shortening segments for about 30 s, unless the disk is low.
    pub async fn hold_files(&self, group: GroupId) {
        let _ = self.request(group, DriverRequest::HoldFiles { group }).await;
    }

    /// The first offset whose log time is at or after `time`; the tail if nothing is that young.
    ///
    /// # Errors
    /// If the group isn't hosted here; the inner one if the segment can't be read.
    pub async fn offset_for_time(
        &self,
        group: GroupId,
        time: TimestampMs,
    ) -> Result<Result<Offset, SegmentsError>, CommandError> {
        self.of(group).ask(|reply| DriverRequest::OffsetForTime { group, time, made_from: None, reply }).await?
    }

    /// Where to start searching, at or after `from`, for the first record with a producer timestamp at or after the
    /// given time: no such record precedes the result. Returns the end offset if there is none.
    ///
    /// # Errors
    /// As for [`DriverHandle::offset_for_time`].
    pub async fn offset_for_made(
        &self,
        group: GroupId,
        time: TimestampMs,
        from: Offset,
    ) -> Result<Result<Offset, SegmentsError>, CommandError> {
        self.of(group).ask(|reply| DriverRequest::OffsetForTime { group, time, made_from: Some(from), reply }).await?
    }

    /// Bytes of a log's segments on the disk.
    ///
    /// # Errors
    /// If the group isn't hosted here.
    pub async fn stored_bytes(&self, group: GroupId) -> Result<u64, CommandError> {
        self.look_at_segments(group, Segments::bytes).await
    }

    /// What is there to be verified where a walk over a group's log stands.
    ///
    /// # Errors
    /// If the group isn't hosted here.
    pub async fn verify(&self, group: GroupId, at: WalkAt, bytes_max: u64) -> Result<ToVerify, CommandError> {
        self.look_at_segments(group, move |segments| segments.verify(at, bytes_max)).await
    }

    /// Reads something from the state of a group's segments.
    ///
    /// # Errors
    /// If the group isn't hosted here.
    pub async fn look_at_segments<T: Send + 'static>(
        &self,
        group: GroupId,
        look: impl FnOnce(&Segments) -> T + Send + 'static,
    ) -> Result<T, CommandError> {
        let request = |reply: oneshot::Sender<_>| {
            let look: Look = Box::new(move |segments| drop(reply.send(segments.map(look))));
            DriverRequest::Segments { group, look }
        };
        self.of(group).ask(request).await?.ok_or(CommandError::NotHosted(group))
    }

    /// Starts hosting a group. `segments` hold its log up to `base`, if that is on the disk already.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn host(
        &self,
        group: GroupId,
        id: ReplicaId,
        base: Base,
        segments: Option<OpenedLog>,
    ) -> Result<(), CommandError> {
        let segments = segments.map(Box::new);
        self.of(group).command(DriverRequest::Host { group, id, base, segments }).await
    }

    /// Sets whether the catalog omits the local replica. Such a replica may still vote, but may never receive another
    /// entry. Unless it is the leader it therefore publishes no view, and its readers continue on another node.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn set_omitted(&self, group: GroupId, is_omitted: bool) -> Result<(), CommandError> {
        self.of(group).command(DriverRequest::SetOmitted { group, is_omitted }).await
    }

    /// Limits the rate at which this node copies logs to new replicas.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn set_copy_limit(&self, bytes_per_second: Option<u64>) -> Result<(), CommandError> {
        let sent = self.loops.iter().map(|one| one.command(DriverRequest::SetCopyLimit { bytes_per_second }));
        futures::future::join_all(sent).await.into_iter().collect()
    }

    /// Stops hosting a group, for good.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn remove(&self, group: GroupId) -> Result<(), CommandError> {
        self.of(group).command(DriverRequest::Remove { group, new_owner: None, keeps_all: false }).await
    }

    /// The same, but its files stay, for a later replica. The receiver gets their directory once nothing here needs it; or
    /// nothing, if they go, or are still being written to: then the group is still hosted, and this is to be tried again.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn set_aside(
        &self,
        group: GroupId,
        keeps_all: bool,
    ) -> Result<futures::channel::oneshot::Receiver<PathBuf>, CommandError> {
        let (new_owner, left) = futures::channel::oneshot::channel();
        self.of(group).command(DriverRequest::Remove { group, new_owner: Some(new_owner), keeps_all }).await?;
        Ok(left)
    }

    /// Asks the leader, if it is here, to hand over to the replica on `to`; in this term alone if one is named.
    ///
    /// # Errors
    /// If the leader isn't here.
    pub async fn transfer(&self, group: GroupId, term: Option<Term>, to: NodeId) -> Result<(), CommandError> {
        self.of(group).ask(|reply| DriverRequest::Transfer { group, term, to, reply }).await?
    }

    /// The members of a group; `None` unless it is led here in that term.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn membership(&self, Leadership { group, term }: Leadership) -> Result<Option<Membership>, CommandError> {
        let members = self.of(group).ask(|reply| DriverRequest::Membership { group, reply }).await?;
        Ok(members.filter(|members| members.term == term))
    }

    /// Changes the members of a group that is led here in that term; returns once the change is applied.
    ///
    /// # Errors
    /// See [`CommandError`]; a change that is not allowed now did not happen.
    pub async fn change_members(
        &self,
        Leadership { group, term }: Leadership,
        changes: Vec<MemberChange>,
    ) -> CommitResult {
        self.of(group).ask(|reply| DriverRequest::ChangeMembers { group, term, changes, reply }).await?
    }

    /// How far the followers of this node's leaders are, and which nodes' disks are full.
    ///
    /// # Errors
    /// If the node is shutting down.
    pub async fn status(&self) -> Result<DriverStatus, CommandError> {
        let asked = self.loops.iter().map(|one| one.ask(|reply| DriverRequest::Status { reply }));
        let statuses = futures::future::try_join_all(asked).await?;
        Ok(DriverStatus::of_all(statuses))
    }

    /// Each replica in numbers; `None` if the node is shutting down.
    pub async fn figures(&self) -> Option<Vec<ReplicaMetrics>> {
        let asked = self.loops.iter().map(|one| one.ask(|reply| DriverRequest::Figures { reply }));
        Some(futures::future::try_join_all(asked).await.ok()?.concat())
    }

    /// Hands over all leadership; returns once none is left here or the time is up.
    ///
    /// # Errors
    /// If the driver is gone already.
    pub async fn hand_over(&self) -> Result<(), CommandError> {
        let asked = self.loops.iter().map(|one| one.ask(|reply| DriverRequest::HandOver { reply }));
        futures::future::join_all(asked).await.into_iter().collect()
    }
}

/// Converts a replica's response into the proposer's result.
pub(super) fn outcome_of(answer: Answer) -> CommitResult {
    match answer {
        Answer::Applied { index, term, timestamp, result, chain, answer, .. } => {
            Ok(Committed { index, term, timestamp, result, chain, answer })
        }
        Answer::Failed(error) => Err(error.into()),
        Answer::ReadAt { .. } => unreachable!("a read's answer never goes to a proposal"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::tests::records::Records;

    #[tokio::test]
    async fn each_append_goes_to_the_loop_that_owns_its_group_in_order_and_what_is_not_taken_stays() {
        let (loops, mut ends): (Vec<_>, Vec<_>) = (0..3).map(|_| queues::<Records>()).unzip();
        let handle = DriverHandle::new(loops);
        let append = |(number, group): (u64, &u64)| {
            let (to, _) = mpsc::unbounded_channel();
            let waiter = Waiter::Numbered { number, first: 0, to };
            Append { group: GroupId(*group), term: None, commands: Bytes::new().into(), waiter }
        };
        let groups = [4, 0, 1, 3, 1, 7];
        let mut appends: Vec<Append> = (0..).zip(&groups).map(append).collect();
        handle.append_all(&mut appends).await.expect("all are there");
        assert!(appends.is_empty());
        let taken = |ends: &mut Queues<_>| {
            let appends = std::iter::from_fn(|| ends.appends.try_recv().ok());
            let told = |append: Append| match append.waiter {
                Waiter::Numbered { number, .. } => (append.group.0, number),
                _ => panic!("all are numbered"),
            };
            appends.map(told).collect::<Vec<_>>()
        };
        assert_eq!(taken(&mut ends[0]), [(0, 1), (3, 3)]);
        assert_eq!(taken(&mut ends[1]), [(4, 0), (1, 2), (1, 4), (7, 5)]);
        assert_eq!(taken(&mut ends[2]), []);
        ends.remove(1);
        let mut appends: Vec<Append> = (0..).zip(&groups).map(append).collect();
        assert_eq!(handle.append_all(&mut appends).await, Err(CommandError::ShuttingDown { handed_over: false }));
        let left: Vec<u64> = appends.iter().map(|append| append.group.0).collect();
        assert_eq!(left, [4, 1, 1, 7], "of the others two went out");
    }
}
