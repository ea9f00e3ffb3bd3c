//! Appends that wait for the journal, or for their Raft group's pipeline.
//!
//! Each Raft group has its own queue, and they take turns. One that appends little therefore never waits behind a bulk load.

use super::{Append, CommandError, Driver};
use crate::effects::ProposeError;
use crate::machine::StateMachine;
use balsa_common::ids::GroupId;
use balsa_common::limits::APPENDS_HELD_BYTES_MAX;
use std::collections::{BTreeMap, VecDeque};

/// Clients reserve memory for their appends, but release it when they give up. Beyond this, records are refused.
const BYTES_MAX: usize = 2 * APPENDS_HELD_BYTES_MAX;
const OVERHEAD_BYTES: usize = 256;
const SMALL_BYTES_MAX: usize = 1 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueueId {
    group: GroupId,
    /// Small commands of coordination have a second queue, so that no lease expires behind a flood of large puts. Their
    /// callers wait for each result, and so rely on no order. A leader's own commands, which name a term, may.
    is_small: bool,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// Invariant: no queue is empty.
    queues: BTreeMap<QueueId, Queue>,
    /// The keys of `queues`, the longest waiting first.
    turns: Vec<QueueId>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    appends: VecDeque<Append>,
    bytes: usize,
}

fn bytes_of(append: &Append) -> usize {
    append.commands.entry_len() + OVERHEAD_BYTES
}

impl Backlog {
    /// The bytes that wait, for each Raft group.
    pub fn sizes(&self) -> Vec<(GroupId, usize)> {
        self.queues.iter().map(|(id, queue)| (id.group, queue.bytes)).collect()
    }

    fn push(&mut self, id: QueueId, append: Append) {
        let queue = self.queues.entry(id).or_default();
        self.turns.extend(queue.appends.is_empty().then_some(id));
        self.bytes += bytes_of(&append);
        queue.bytes += bytes_of(&append);
        queue.appends.push_back(append);
    }

    fn pop_if(&mut self, id: QueueId, may_go: impl FnOnce(&mut Append) -> bool) -> Option<Append> {
        let queue = self.queues.get_mut(&id)?;
        let append = queue.appends.pop_front_if(may_go)?;
        self.bytes -= bytes_of(&append);
        queue.bytes -= bytes_of(&append);
        if queue.appends.is_empty() {
            self.queues.remove(&id);
        }
        Some(append)
    }
}

impl<S: StateMachine> Driver<S> {
    pub(super) fn on_append(&mut self, append: Append) {
        let (group, limit) = (append.group, self.options.replica.uncommitted_bytes_max);
        let is_small =
            self.host.is_coordination(group) && append.term.is_none() && append.commands.entry_len() <= SMALL_BYTES_MAX;
        let id = QueueId { group, is_small };
        let bytes = self.backlog.queues.get(&id).map_or(0, |queue| queue.bytes as u64);
        let refusal = if self.backlog.turns.is_empty() && !self.host.must_wait(group, &append.commands) {
            return self.propose(append);
        } else if bytes >= limit {
            ProposeError::UncommittedFull { bytes, limit }.into()
        } else if self.backlog.bytes > BYTES_MAX && !self.host.is_coordination(group) {
            CommandError::JournalFull
        } else {
            return self.backlog.push(id, append);
        };
        append.waiter.answer(append.commands.count(), Err(refusal));
    }

    /// Proposes the appends that need not wait any more.
    pub(super) fn release_backlog(&mut self) {
        let (mut turns, mut served) = (std::mem::take(&mut self.backlog.turns), Vec::new());
        turns.retain(|&id| {
            let bytes_before = self.backlog.bytes;
            while let Some(append) = self.backlog.pop_if(id, |it| !self.host.must_wait(id.group, &it.commands)) {
                self.propose(append);
            }
            let is_served = self.backlog.bytes < bytes_before;
            served.extend((is_served && self.backlog.queues.contains_key(&id)).then_some(id));
            !is_served
        });
        turns.append(&mut served);
        self.backlog.turns = turns;
    }
}
