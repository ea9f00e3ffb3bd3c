//! Carries a client's request to a node that takes it, following the nodes' hints to the leader. It never repeats a request
//! that may have happened, so each ends as answered, refused or unknown. `clients` and `workers` decide what to request.

use super::faults::Target;
use super::{Action, Run};
use crate::core::shared::Reply;
use crate::timeline::Outcome;
use balsa_common::ids::{GroupId, Offset};
use balsa_group::effects::{Answer, ProposeError, Token};
use bytes::Bytes;
use std::collections::BTreeSet;

const TIMEOUT_US: u64 = 2_000_000;
/// Before a client that retries asks all nodes again.
const BACKOFF_US: u64 = 20_000;

/// What a request is for, with what its response is checked against.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Append { expected: Option<Offset> },
    Read { floor: u64 },
    Lock { lease: i64 },
    Renew { lease: i64 },
}

pub(super) struct Call {
    pub client: usize,
    pub group: GroupId,
    pub began_us: u64,
    /// The node that was asked last.
    pub node: u32,
    /// Once that node has taken the request: whether it has been in a minority ever since.
    pub taken_in_minority: Option<bool>,
    purpose: Purpose,
    /// `None` for a linearizable read.
    command: Option<Bytes>,
    tried: BTreeSet<u32>,
}

impl Run<'_> {
    pub(super) fn call(&mut self, client: usize, group: GroupId, purpose: Purpose, command: Option<Bytes>) {
        let node = self.clients[client].nodes.get(&group).copied().unwrap_or(1 + client as u32 % self.scenario.nodes);
        let began_us = self.now_us();
        let tried = BTreeSet::new();
        self.send(Call { client, group, began_us, node, taken_in_minority: None, purpose, command, tried }, None);
    }

    /// Asks each node once: the hinted one, else the one asked last, else the next.
    fn send(&mut self, mut call: Call, hint: Option<u32>) {
        let attempt = self.next_token();
        call.taken_in_minority = None;
        let mut nodes = hint.into_iter().chain(call.node..=self.scenario.nodes).chain(1..call.node);
        let next = nodes.find(|node| !call.tried.contains(node) && !self.is_cut_off(call.client, *node));
        if let Some(node) = next {
            call.tried.insert(node);
            call.node = node;
            let latency_us = self.world.shared.client_latency();
            if let Some(delay_us) = self.transit_us(call.client, node) {
                self.after(latency_us + delay_us, Action::Arrive(attempt));
            }
            self.after(TIMEOUT_US, Action::TimeOut(attempt));
        } else if self.now_us() < call.began_us + self.scenario.clients[call.client].retry_us {
            call.tried.clear();
            self.after(BACKOFF_US, Action::Retry(attempt));
        } else {
            return self.complete(&call, Err(Outcome::Refused));
        }
        self.calls.insert(attempt, call);
    }

    pub(super) fn try_next_node(&mut self, attempt: Token, hint: Option<u32>) {
        if let Some(call) = self.calls.remove(&attempt) {
            self.send(call, hint);
        }
    }

    /// The delay that faults add to a request or a response. `None` if they lose it.
    fn transit_us(&mut self, client: usize, node: u32) -> Option<u64> {
        let link = self.impairment((Target::Client(client), Target::Node(node)));
        let is_lost = link.loss > 0 && self.chance.ratio(link.loss, 1_000);
        (!is_lost).then_some(link.delay_us)
    }

    /// A paused node's requests are dropped when their clients time out.
    pub(super) fn arrive(&mut self, attempt: Token) {
        let Some(&Call { client, group, node, purpose, .. }) = self.calls.get(&attempt) else { return };
        if !self.world.is_up(node) || self.stopping.contains(&node) || self.is_cut_off(client, node) {
            return self.try_next_node(attempt, None);
        }
        let paused_us = self.world.nodes[node as usize].paused_until.saturating_sub(self.now_us());
        if paused_us > 0 {
            return self.after(paused_us, Action::Arrive(attempt));
        }
        let is_in_minority = self.is_in_minority(node);
        if is_in_minority && matches!(purpose, Purpose::Append { .. }) {
            let state = &mut self.clients[client];
            state.to_minority.insert(state.number);
        }
        let Some(call) = self.calls.get_mut(&attempt) else { return };
        call.taken_in_minority = Some(is_in_minority);
        let command = call.command.clone();
        self.world.with(node, None, |process, shared| {
            let is_taken = match command {
                Some(command) => process.on_append(group, command.into(), attempt, shared),
                None => process.act(group, shared, |replica| replica.read_index(attempt)),
            };
            if !is_taken {
                process.refuse(attempt, shared);
            }
        });
    }

    /// An append may commit while its node briefly reaches a majority.
    pub(super) fn note_majorities(&mut self) {
        let mut calls = std::mem::take(&mut self.calls);
        for call in calls.values_mut().filter(|call| call.taken_in_minority == Some(true)) {
            call.taken_in_minority = Some(self.is_in_minority(call.node));
        }
        self.calls = calls;
    }

    fn is_in_minority(&self, node: u32) -> bool {
        let (world, network) = (&self.world, &self.world.shared.network);
        let reaches = |other: &u32| {
            let runs = world.is_up(*other) && world.nodes[*other as usize].paused_until <= self.now_us();
            runs && !network.is_cut(node, *other) && !network.is_cut(*other, node)
        };
        2 * (1..=self.scenario.nodes).filter(reaches).count() <= self.scenario.nodes as usize
    }

    pub(super) fn on_reply(&mut self, attempt: Token, reply: Reply) {
        let Some(&Call { client, node, .. }) = self.calls.get(&attempt) else { return };
        match self.transit_us(client, node) {
            Some(0) => self.deliver(attempt, reply),
            Some(delay_us) => self.after(delay_us, Action::Deliver(attempt, Box::new(reply))),
            None => {}
        }
    }

    pub(super) fn deliver(&mut self, attempt: Token, reply: Reply) {
        if self.calls.get(&attempt).is_some_and(|call| self.is_cut_off(call.client, call.node)) {
            return;
        }
        let Some(call) = self.calls.remove(&attempt) else { return };
        match reply {
            Reply::Told(Answer::Failed(error)) if error.may_have_happened() => {
                self.complete(&call, Err(Outcome::Unknown));
            }
            Reply::Told(Answer::Failed(ProposeError::NotLeader { leader, .. })) => {
                self.send(call, leader.map(|leader| leader.node().0));
            }
            Reply::Told(Answer::Failed(_)) | Reply::Refused => self.send(call, None),
            Reply::Told(answer) => self.complete(&call, Ok(answer)),
        }
    }

    pub(super) fn give_up(&mut self, attempt: Token) {
        if let Some(call) = self.calls.remove(&attempt) {
            self.complete(&call, Err(Outcome::Unknown));
        }
    }

    /// Those that a node has taken and not answered, in the order of their clients.
    pub(super) fn attempts_at(&self, node: u32) -> Vec<Token> {
        let mut taken = Vec::from_iter(self.calls.iter());
        taken.retain(|(_, call)| call.node == node && call.taken_in_minority.is_some());
        taken.sort_by_key(|(_, call)| call.client);
        taken.into_iter().map(|(attempt, _)| *attempt).collect()
    }

    /// The connections of a killed process are reset.
    pub(super) fn reset_connections(&mut self, node: u32) {
        self.attempts_at(node).into_iter().for_each(|attempt| self.give_up(attempt));
    }

    fn complete(&mut self, call: &Call, response: Result<Answer, Outcome>) {
        let is_unknown = matches!(response, Err(Outcome::Unknown));
        let next = if is_unknown { call.node % self.scenario.nodes + 1 } else { call.node };
        self.clients[call.client].nodes.insert(call.group, next);
        match call.purpose {
            Purpose::Append { expected } => self.on_append(call, expected, response),
            Purpose::Read { floor } => self.on_read(call, floor, response),
            Purpose::Lock { lease } => self.on_lock_step(call, lease, response.ok()),
            Purpose::Renew { lease } => self.on_renewal(call, lease, response.ok()),
        }
    }
}
