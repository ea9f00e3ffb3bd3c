//! A driver for the tests of what stands above it: real state machines, and no log, disk or other node.
//!
//! It answers at once. The test says who leads, which group has a majority, and what was agreed on without this node.

mod records;

use super::handle::{queues, Queues};
use super::{Append, CommandError, CommitResult, Committed, Directory, DriverHandle, DriverRequest, DriverStatus};
use super::{GroupView, TailPoint};
use crate::effects::ProposeError;
use crate::machine::{Applied, EntryStamp, StateMachine};
use crate::moving::Membership;
use crate::replica::Role;
use balsa_common::ids::{Digest, GroupId, LogIndex, Offset, ReplicaId, Term, TimestampMs};
use balsa_common::watch;
use balsa_storage::disk::sim::SimDisk;
use balsa_storage::journal::base::Base;
use balsa_storage::segments::{Segments, SegmentsOptions};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

pub use super::copies::CopyRequest;

/// Sees each request first, and gives back those that it does not answer.
pub type Script = Box<dyn FnMut(DriverRequest) -> Option<DriverRequest> + Send>;

pub struct StubDriver<S: StateMachine> {
    directory: watch::Sender<Directory<S::View>>,
    pub groups: BTreeMap<GroupId, StubGroup<S>>,
    /// What it was told to do to replicas and members, in words.
    pub told: Vec<String>,
    /// It does not come round to hosting and dropping replicas.
    pub is_busy: bool,
    /// The directory that the next replica leaves when it is set aside.
    pub left: Option<PathBuf>,
    pub status: DriverStatus,
    pub script: Option<Script>,
}

pub struct StubGroup<S: StateMachine> {
    /// Has all that was agreed on. The view may lag behind it.
    machine: S,
    view: watch::Sender<GroupView<S::View>>,
    pub has_majority: bool,
    /// Neither a command nor a read makes this node apply what was agreed on.
    pub lags: bool,
    /// The index of the last linearizable read.
    confirmed: LogIndex,
    /// The commands that reached it through a handle.
    pub proposed: Vec<Bytes>,
    /// Its members, one for each question. The last one stays.
    pub memberships: VecDeque<Membership>,
    /// What its log takes on the disk, beside a header.
    pub stored_bytes: usize,
    pub records: records::StubRecords,
}

impl<S: StateMachine> StubDriver<S> {
    /// Answers for as long as a handle lives.
    pub fn start() -> (Arc<Mutex<StubDriver<S>>>, DriverHandle<S>) {
        let (handle, Queues { mut appends, mut commands, directory }) = queues();
        let (groups, told, is_busy, left, status, script) = Default::default();
        let stub = Arc::new(Mutex::new(StubDriver { directory, groups, told, is_busy, left, status, script }));
        let shared = stub.clone();
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    Some(append) = appends.recv() => shared.lock().append(append),
                    Some(request) = commands.recv() => shared.lock().answer(request),
                    else => return,
                }
            }
        });
        (stub, DriverHandle::new(vec![handle]))
    }

    /// Hosts a replica, which leads.
    pub fn host(&mut self, group: GroupId, id: ReplicaId, state: &Bytes) {
        let machine = S::restore(state).expect("it is a snapshot");
        let (view, seen) = watch::channel(GroupView {
            role: Role::Leader,
            id,
            leader: Some(id),
            term: Term(1),
            applied: LogIndex(1),
            durable_commit: LogIndex(1),
            start: Offset::ZERO,
            tail: machine.tail(),
            chain: Digest::default(),
            machine: machine.view(),
            is_paused: false,
            is_fenced: false,
        });
        let (lags, confirmed, proposed, memberships, stored_bytes, records) = Default::default();
        let hosted = StubGroup {
            machine,
            view,
            has_majority: true,
            lags,
            confirmed,
            proposed,
            memberships,
            stored_bytes,
            records,
        };
        self.groups.insert(group, hosted);
        self.directory.send_modify(|directory| drop(directory.insert(group, seen)));
    }

    pub fn drop_replica(&mut self, group: GroupId) {
        self.groups.remove(&group);
        self.directory.send_modify(|directory| drop(directory.remove(&group)));
    }

    pub fn group(&mut self, group: GroupId) -> &mut StubGroup<S> {
        self.groups.get_mut(&group).expect("it is hosted")
    }

    fn with_majority(&mut self, group: GroupId) -> Result<&mut StubGroup<S>, CommandError> {
        let hosted = self.groups.get_mut(&group).ok_or(CommandError::NotHosted(group))?;
        let term = hosted.view.borrow().term;
        hosted.has_majority.then_some(hosted).ok_or(ProposeError::NotLeader { leader: None, term }.into())
    }

    fn append(&mut self, Append { group, term, commands, mut waiter }: Append) {
        if let Some(hosted) = self.groups.get_mut(&group) {
            hosted.records.bound_to = term;
        }
        let mut outcomes = commands.iter().map(|command| self.with_majority(group)?.commit(&command));
        outcomes.by_ref().take(commands.count() as usize - 1).for_each(|outcome| waiter.answer_part(1, outcome));
        waiter.answer(1, outcomes.next().expect("there is a last command"));
    }

    fn answer(&mut self, request: DriverRequest) {
        let unanswered = match &mut self.script {
            Some(script) => script(request),
            None => Some(request),
        };
        let Some(request) = unanswered else { return };
        match request {
            DriverRequest::Tail { group, reply } => drop(reply.send(self.with_majority(group).map(StubGroup::confirm))),
            DriverRequest::Status { reply } => drop(reply.send(self.status.clone())),
            DriverRequest::Segments { group, look } => {
                look(self.groups.get(&group).map(|it| it.segments(group)).as_ref())
            }
            DriverRequest::Membership { group, reply } => {
                let _ = reply.send(self.groups.get_mut(&group).and_then(StubGroup::membership));
            }
            DriverRequest::ChangeMembers { group, changes, reply, .. } => {
                self.told.push(format!("{group}: {}", balsa_common::telemetry::listed(changes)));
                let outcome: CommitResult = self.with_majority(group).map(|hosted| hosted.agree(&Bytes::new()));
                let _ = reply.send(outcome);
            }
            DriverRequest::Host { group, id, base, .. } => {
                self.told.push(format!("host {group} as {id}"));
                if !self.is_busy && !self.groups.contains_key(&group) {
                    self.host(group, id, &base.state);
                }
            }
            DriverRequest::Leftover { reply, .. } => drop(reply.send(Ok(None))),
            DriverRequest::Remove { group, new_owner, .. } => {
                self.told.push(format!("{} {group}", if new_owner.is_some() { "set aside" } else { "remove" }));
                if !self.is_busy {
                    self.drop_replica(group);
                    if let Some((new_owner, dir)) = new_owner.zip(self.left.take()) {
                        let _ = new_owner.send(dir);
                    }
                }
            }
            DriverRequest::SetOmitted { group, is_omitted } => {
                if let Some(hosted) = self.groups.get(&group) {
                    hosted.view.send_modify(|view| view.is_fenced = is_omitted);
                }
            }
            request => self.answer_reader(request),
        }
    }
}

impl<S: StateMachine> StubGroup<S> {
    /// The group agrees on a command. This node has yet to hear of it.
    pub fn agree(&mut self, command: &Bytes) -> Committed {
        let (index, term, timestamp) = (LogIndex(2), self.view.borrow().term, self.records.time);
        let Applied { result, answer, batch_at } = self.machine.apply(EntryStamp { index, term, timestamp }, command);
        self.records.keep(command, batch_at, &result, term);
        Committed { index, term, timestamp, result, chain: Digest::default(), answer }
    }

    /// This node applies all that was agreed on.
    pub fn catch_up(&mut self) {
        let (start, tail) = (self.start(), self.machine.tail());
        if self.view.borrow().tail != tail || self.view.borrow().start != start {
            self.view.send_modify(|view| {
                (view.start, view.tail, view.machine) = (start, tail, self.machine.view());
                view.applied = view.applied.max(self.confirmed);
            });
        }
    }

    /// Where the log ends. This node comes so far, unless it lags.
    fn confirm(&mut self) -> TailPoint {
        if !self.lags {
            self.catch_up();
        }
        let (tail, view) = (self.machine.tail(), self.view.borrow());
        self.confirmed = LogIndex(view.applied.0 + u64::from(view.tail != tail));
        TailPoint { start: self.start(), tail, chain: Digest::default(), applied: self.confirmed }
    }

    /// The state with all that was agreed on.
    pub fn agreed(&self) -> S::View {
        self.machine.view()
    }

    /// Entries get this stamp from now on, and count as applied here.
    pub fn set_time(&mut self, time: TimestampMs) {
        self.records.time = time;
        self.view.send_modify(|view| view.applied = LogIndex(2));
    }

    pub fn edit_view(&mut self, edit: impl FnOnce(&mut GroupView<S::View>)) {
        self.view.send_modify(edit);
    }

    /// A new term begins.
    pub fn elect(&mut self, leader: Option<ReplicaId>) {
        self.view.send_modify(|view| (view.leader, view.term) = (leader, Term(view.term.0 + 1)));
    }

    fn segments(&self, group: GroupId) -> Segments {
        let base = Base { state: vec![0; self.stored_bytes].into(), ..Base::default() };
        Segments::create(Arc::new(SimDisk::new()), PathBuf::new(), SegmentsOptions::of(group), &base)
    }

    fn membership(&mut self) -> Option<Membership> {
        match self.memberships.len() {
            0 | 1 => self.memberships.front().cloned(),
            _ => self.memberships.pop_front(),
        }
    }
}
