//! The appends and reads of a scenario's clients. Each client makes one at a time, and the ledger checks each response.
//!
//! `calls` carries the requests, and `workers` gets a client its lock first.

use super::calls::{Call, Purpose};
use super::workers::Worker;
use super::{Action, ClientKind, Kind, Run};
use crate::core::ledger::{check_tail, Ledger};
use crate::rule::{self, Rule};
use crate::timeline::{Append, Outcome, Rejected, NAME_PREFIX};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::ids::{GroupId, Offset};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::effects::Answer;
use balsa_state::partition::command::{AppendCommand, PartitionCommand};
use std::collections::{BTreeMap, BTreeSet};

/// Between a client's appends or reads, on average.
const REST_US: u64 = 100_000;
const READ_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct ClientState {
    /// The appends that reached a node of a minority, and those that such a node acknowledged.
    pub to_minority: BTreeSet<u64>,
    pub from_minority: BTreeSet<u64>,
    /// The node to ask first.
    pub nodes: BTreeMap<GroupId, u32>,
    pub worker: Worker,
    /// Of its latest append or read.
    pub number: u64,
    began_us: u64,
    token: Option<u64>,
    /// The offsets from which a reader continues.
    read_from: BTreeMap<GroupId, u64>,
    has_started: bool,
}

pub(super) fn payload(client: usize, number: u64) -> u64 {
    (client as u64 + 1) << 40 | number
}

impl Run<'_> {
    /// A worker checks its lease before the wait and not after it, so a pause always falls between its check and its append.
    pub(super) fn rest(&mut self, client: usize) {
        self.check_lease(client);
        let rest_us = self.chance.within(REST_US * 3 / 4..REST_US * 5 / 4);
        self.after(rest_us, Action::Work { client });
    }

    pub(super) fn work(&mut self, client: usize) {
        if !self.clients[client].has_started && self.is_bootstrapping() {
            return self.rest(client);
        }
        self.clients[client].has_started = true;
        let design = &self.scenario.clients[client];
        let token = self.token_of(client);
        if let (Some(lock), None) = (&design.lock, token) {
            return self.take_lock_step(client, lock);
        }
        let state = &mut self.clients[client];
        let group = design.partitions[state.number as usize % design.partitions.len()];
        state.number += 1;
        state.began_us = self.world.shared.now;
        state.token = token;
        if matches!(design.kind, ClientKind::Reader | ClientKind::ConditionalWriter) {
            let floor = self.ledger(group).acknowledged;
            return self.call(client, group, Purpose::Read { floor }, None);
        }
        self.append(client, group, None);
    }

    /// Clients start once the new cluster serves, or once a fault may keep it from that. The distance between sites does not.
    fn is_bootstrapping(&self) -> bool {
        let mut faults = self.began_us.keys().map(|index| &self.scenario.faults[*index]);
        faults.all(|fault| fault.kind == Kind::Delay && !fault.on.is_empty())
            && self.scenario.raft_groups().any(|(group, _)| self.world.leader_of(group).is_none())
    }

    fn append(&mut self, client: usize, group: GroupId, expected: Option<Offset>) {
        let ClientState { number, token, .. } = self.clients[client];
        let design = &self.scenario.clients[client];
        let name = format!("{NAME_PREFIX}{} {number};", design.name);
        let value = [&payload(client, number).to_le_bytes(), name.as_bytes()].concat();
        let mut batch = BatchBuilder::new();
        batch.push(RecordRef { value: Some(&value), ..RecordRef::default() }).expect("a small record fits");
        let fence = design.lock.as_ref().filter(|lock| lock.is_fenced).zip(token).map(|(lock, it)| lock.fence(it));
        let append = PartitionCommand::Append(AppendCommand { expected_offset: expected, fence, batch: batch.build() });
        self.call(client, group, Purpose::Append { expected }, Some(append.encode()));
    }

    pub(super) fn on_append(&mut self, call: &Call, expected: Option<Offset>, response: Result<Answer, Outcome>) {
        let number = self.clients[call.client].number;
        let payloads = [payload(call.client, number)];
        let (outcome, rejection) = match response {
            Ok(Answer::Applied { result: CommandResult::Appended { offset, .. }, .. }) => {
                let was_minority = call.taken_in_minority == Some(true);
                self.clients[call.client].from_minority.extend(was_minority.then_some(number));
                let stored = self.ledger(call.group).acknowledged(offset.0, &payloads);
                self.note_breach(call, stored);
                if let Some(expected) = expected.filter(|expected| *expected != offset) {
                    let what = format!("an append expected offset {expected} and is at {offset}");
                    self.note_breach(call, Err((rule::EXPECTED_OFFSET, what)));
                }
                (Outcome::Acknowledged, None)
            }
            Ok(Answer::Applied { result: CommandResult::Rejected(Rejection::Fenced { token, highest }), .. }) => {
                let what =
                    format!("is fenced: append {number} has token {token}, and the partition has seen {highest}");
                self.tell_of(call.client, "client", &what);
                self.clients[call.client].worker.distrust_lease();
                (Outcome::Refused, Some(Rejected::Fenced))
            }
            Ok(Answer::Applied { result: CommandResult::Rejected(Rejection::WrongExpectedOffset { .. }), .. }) => {
                (Outcome::Refused, Some(Rejected::Conflict))
            }
            Ok(_) => (Outcome::Refused, None),
            Err(outcome) => (outcome, None),
        };
        if outcome == Outcome::Refused {
            let denied = self.ledger(call.group).denied(&payloads);
            self.note_breach(call, denied);
        }
        self.finish(call, outcome, rejection);
    }

    /// The node has confirmed where the partition ends. A reader reads that far, and a conditional writer appends there.
    pub(super) fn on_read(&mut self, call: &Call, floor: u64, response: Result<Answer, Outcome>) {
        let is_reader = self.scenario.clients[call.client].is_reader();
        let tail = match response {
            Ok(Answer::ReadAt { tail, .. }) => tail,
            Err(outcome) if is_reader => return self.finish(call, outcome, None),
            // A conditional writer has not sent its append.
            _ => return self.finish(call, Outcome::Refused, None),
        };
        self.note_breach(call, check_tail(tail.0, floor));
        if !is_reader {
            return self.append(call.client, call.group, Some(tail));
        }
        let from = self.clients[call.client].read_from.insert(call.group, tail.0).unwrap_or(0);
        self.world.with(call.node, None, |process, shared| process.read(call.group, from, READ_BYTES, shared));
        self.finish(call, Outcome::Acknowledged, None);
    }

    fn ledger(&mut self, group: GroupId) -> &mut Ledger {
        self.world.shared.ledgers.entry(group).or_default()
    }

    fn note_breach(&mut self, call: &Call, checked: Result<(), (Rule, String)>) {
        checked.unwrap_or_else(|(rule, what)| self.world.shared.broke(rule, &[call.node], what));
    }

    /// Adds an event that begins with the client's name.
    pub(super) fn tell_of(&mut self, client: usize, kind: &'static str, what: &str) {
        let name = &self.scenario.clients[client].name;
        self.world.tell(0, kind, || format!("{name} {what}"));
    }

    fn finish(&mut self, call: &Call, outcome: Outcome, rejection: Option<Rejected>) {
        let ClientState { number, began_us, token, .. } = self.clients[call.client];
        let design = &self.scenario.clients[call.client];
        self.world.shared.event(0, "answer", &[payload(call.client, number), outcome as u64], String::new);
        let request = Append {
            group: call.group.0,
            client: design.name.clone(),
            number,
            began_us,
            ended_us: self.now_us(),
            outcome,
            node: call.node,
            is_stored: None,
            token,
            rejection,
        };
        match design.is_reader() {
            true => self.reads.push(request),
            false => self.world.shared.trace.append(|| request),
        }
        self.rest(call.client);
    }
}
