//! The records of a stub's partition, in memory, and what can go wrong with them.

use super::{StubDriver, StubGroup};
use crate::driver::copies::CopyRequest;
use crate::driver::{CommandError, CommitResult, DriverRequest, ReadOutcome};
use crate::machine::StateMachine;
use crate::replica::Role;
use balsa_batch as batch;
use balsa_common::ids::{LogIndex, Offset, ReplicaId, Term, TimestampMs};
use balsa_common::results::CommandResult;
use balsa_storage::segments::{ReadBatch, SegmentsError};
use bytes::Bytes;
use std::collections::VecDeque;

pub struct StubRecords {
    batches: Vec<ReadBatch>,
    /// The log's time at the next entries.
    pub time: TimestampMs,
    /// What the next commands get instead of a result.
    pub refusals: VecDeque<CommandError>,
    /// What the next reads get instead of batches.
    pub faults: VecDeque<ReadOutcome>,
    /// So many searches by time find that their file has gone.
    pub searches_in_vain: u32,
    /// Where each term begins.
    pub terms: Vec<(LogIndex, Term)>,
    /// The term in which alone the last command was to count.
    pub bound_to: Option<Term>,
}

impl Default for StubRecords {
    fn default() -> StubRecords {
        let (batches, refusals, faults, searches_in_vain, terms) = Default::default();
        StubRecords { batches, time: TimestampMs(1), refusals, faults, searches_in_vain, terms, bound_to: None }
    }
}

impl StubRecords {
    /// Keeps the batch of a command that appended one.
    pub(super) fn keep(&mut self, command: &Bytes, batch_at: Option<u32>, result: &CommandResult, term: Term) {
        if let (Some(at), &CommandResult::Appended { offset, count }) = (batch_at, result) {
            let mut batch = command[at as usize..].to_vec();
            batch::stamp(&mut batch, offset, term);
            let hash = crc32c::crc32c(&batch).into();
            self.batches.push(ReadBatch {
                command: Bytes::new(),
                batch: batch.into(),
                base_offset: offset,
                count,
                timestamp: self.time,
                hash,
            });
        }
    }

    fn behind(&self, offset: Offset) -> impl Iterator<Item = &ReadBatch> {
        self.batches.iter().filter(move |read| read.base_offset.plus(read.count.into()) > offset)
    }
}

impl<S: StateMachine> StubDriver<S> {
    pub(super) fn answer_reader(&mut self, request: DriverRequest) {
        match request {
            DriverRequest::Read { group, from, bytes_max, reply } => {
                let hosted = self.groups.get_mut(&group).ok_or(CommandError::NotHosted(group));
                let _ = reply.send(hosted.map(|hosted| hosted.read(from, bytes_max)));
            }
            DriverRequest::OffsetForTime { group, time, made_from, reply } => {
                let hosted = self.groups.get_mut(&group).ok_or(CommandError::NotHosted(group));
                let _ = reply.send(hosted.map(|hosted| hosted.offset_for_time(time, made_from)));
            }
            DriverRequest::Copy { group, wanted: CopyRequest::Terms(reply) } => {
                let _ = reply.send(self.group(group).records.terms.clone());
            }
            DriverRequest::Transfer { group, to, reply, .. } => {
                self.told.push(format!("hand {group} to {to}"));
                let _ = reply.send(self.with_majority(group).map(drop));
            }
            _ => {}
        }
    }
}

impl<S: StateMachine> StubGroup<S> {
    /// This replica is a follower in a new term.
    pub fn step_down(&mut self, leader: Option<ReplicaId>) {
        self.elect(leader);
        self.view.send_modify(|view| view.role = Role::Follower);
    }

    /// Takes a command that came through a handle.
    pub(super) fn commit(&mut self, command: &Bytes) -> CommitResult {
        if let Some(refusal) = self.records.refusals.pop_front() {
            return Err(refusal);
        }
        self.proposed.push(command.clone());
        let committed = self.agree(command);
        self.confirm();
        // A queue changes although the log's offsets stay.
        if self.machine.has_readers() && !committed.answer.is_empty() && !self.lags {
            self.view.send_modify(|view| {
                (view.applied, view.machine) = (view.applied.max(committed.index), self.machine.view())
            });
        }
        Ok(committed)
    }

    pub(super) fn start(&self) -> Offset {
        match self.machine.has_readers() {
            true => self.machine.readable_from(self.machine.log_start()),
            false => Offset::ZERO,
        }
    }

    fn read(&mut self, from: Offset, bytes_max: usize) -> ReadOutcome {
        if let Some(fault) = self.records.faults.pop_front() {
            return fault;
        }
        let (view, mut bytes) = (self.view.borrow(), 0);
        let applied = self.records.behind(from).take_while(|read| read.base_offset < view.tail);
        let fitting = applied.take_while(|read| {
            let is_first = bytes == 0;
            bytes += read.batch.len();
            is_first || bytes <= bytes_max
        });
        match from {
            _ if from < view.start => ReadOutcome::Trimmed { start: view.start },
            _ if from >= view.tail => ReadOutcome::NotYet,
            _ => ReadOutcome::Batches(fitting.cloned().collect()),
        }
    }

    fn offset_for_time(&mut self, time: TimestampMs, made_from: Option<Offset>) -> Result<Offset, SegmentsError> {
        if self.records.searches_in_vain > 0 {
            self.records.searches_in_vain -= 1;
            return Err(SegmentsError::Removed { file: "segment".into() });
        }
        let time_of = |read: &ReadBatch| match made_from {
            Some(_) => batch::peek(&read.batch).expect("it is a batch").max_timestamp,
            None => read.timestamp,
        };
        let found = self.records.behind(made_from.unwrap_or_default()).find(|read| time_of(read) >= time);
        let view = self.view.borrow();
        Ok(found.map_or(view.tail, |read| read.base_offset.clamp(view.start, view.tail)))
    }
}
