//! A scenario's clients. Each appends one record at a time, and follows the nodes' hints to the leader. It never repeats an
//! append that may have happened, so each ends as acknowledged, refused or unknown.

use super::{Action, Run};
use crate::core::shared::Reply;
use crate::story::PARTITION;
use crate::timeline::{Append, Outcome, NAME_PREFIX};
use balsa_batch::{BatchBuilder, RecordRef};
use balsa_common::results::CommandResult;
use balsa_group::effects::{Answer, ProposeError, Token};
use balsa_state::partition::command::{AppendCommand, PartitionCommand};
use std::collections::BTreeSet;

/// Between a client's appends, on average.
const PAUSE_US: u64 = 100_000;
const TIMEOUT_US: u64 = 2_000_000;

#[derive(Default)]
pub(super) struct Client {
    /// The nodes that it cannot reach, once for each fault that causes it.
    pub unreachable: Vec<u32>,
    /// The appends that reached a node of a minority, and those that such a node acknowledged.
    pub to_minority: BTreeSet<u64>,
    pub from_minority: BTreeSet<u64>,
    number: u64,
    began_us: u64,
    node: u32,
    tried: BTreeSet<u32>,
    attempt: Option<Token>,
    /// Once a node has taken the attempt: whether it has been in a minority ever since.
    taken_in_minority: Option<bool>,
}

impl Client {
    pub(super) fn is_waiting(&self) -> bool {
        self.attempt.is_some()
    }
}

pub(super) fn payload(client: usize, number: u64) -> u64 {
    (client as u64 + 1) << 40 | number
}

impl Run<'_> {
    pub(super) fn start_clients(&mut self) {
        for client in 0..self.clients.len() {
            self.clients[client].node = 1 + client as u32 % self.scenario.nodes;
            self.pause(client);
        }
    }

    fn pause(&mut self, client: usize) {
        let pause_us = self.chance.within(PAUSE_US * 3 / 4..PAUSE_US * 5 / 4);
        self.after(pause_us, Action::Append { client });
    }

    pub(super) fn begin_append(&mut self, client: usize) {
        // Clients start once the new cluster serves.
        if self.clients[client].number == 0 && self.began_us.is_empty() && self.world.leader_of(PARTITION).is_none() {
            return self.pause(client);
        }
        let at = &mut self.clients[client];
        (at.number, at.began_us) = (at.number + 1, self.world.shared.now);
        at.tried.clear();
        self.try_node(client, None);
    }

    /// Asks each node at most once: the hinted one, else the one asked last, else the next.
    fn try_node(&mut self, client: usize, hint: Option<u32>) {
        let (attempt, at) = (self.next_token(), &mut self.clients[client]);
        let mut nodes = hint.into_iter().chain(at.node..=self.scenario.nodes).chain(1..at.node);
        let Some(node) = nodes.find(|node| !at.tried.contains(node) && !at.unreachable.contains(node)) else {
            let denied = self.world.shared.ledgers.entry(PARTITION).or_default().denied(&[payload(client, at.number)]);
            denied.unwrap_or_else(|(rule, what)| self.world.shared.broke(rule, &[], what));
            return self.finish(client, Outcome::Refused);
        };
        at.tried.insert(node);
        (at.node, at.attempt, at.taken_in_minority) = (node, Some(attempt), None);
        let latency_us = self.world.shared.client_latency();
        self.after(latency_us, Action::Arrive { client, attempt });
        self.after(TIMEOUT_US, Action::TimeOut { client, attempt });
    }

    /// A paused node's requests are dropped when their clients time out.
    pub(super) fn arrive(&mut self, client: usize, attempt: Token) {
        let Client { node, number, .. } = self.clients[client];
        if self.clients[client].attempt != Some(attempt) {
            return;
        }
        if !self.world.is_up(node) || self.clients[client].unreachable.contains(&node) {
            return self.try_node(client, None);
        }
        let paused_us = self.world.nodes[node as usize].paused_until.saturating_sub(self.now_us());
        if paused_us > 0 {
            return self.after(paused_us, Action::Arrive { client, attempt });
        }
        let is_in_minority = self.is_in_minority(node);
        self.clients[client].to_minority.extend(is_in_minority.then_some(number));
        self.clients[client].taken_in_minority = Some(is_in_minority);
        let name = format!("{NAME_PREFIX}{} {number};", self.scenario.clients[client]);
        let (value, mut batch) =
            ([&payload(client, number).to_le_bytes(), name.as_bytes()].concat(), BatchBuilder::new());
        batch.push(RecordRef { value: Some(&value), ..RecordRef::default() }).expect("a small record fits");
        let append =
            PartitionCommand::Append(AppendCommand { expected_offset: None, fence: None, batch: batch.build() });
        self.world.with(node, None, |process, shared| {
            if !process.on_append(PARTITION, append.encode().into(), attempt, shared) {
                process.refuse(attempt, shared);
            }
        });
    }

    /// An append may commit while its node briefly reaches a majority.
    pub(super) fn note_majorities(&mut self) {
        for client in 0..self.clients.len() {
            if self.clients[client].taken_in_minority == Some(true) {
                self.clients[client].taken_in_minority = Some(self.is_in_minority(self.clients[client].node));
            }
        }
    }

    fn is_in_minority(&self, node: u32) -> bool {
        let (world, network) = (&self.world, &self.world.shared.network);
        let reaches = |other: &u32| {
            let runs = world.is_up(*other) && world.nodes[*other as usize].paused_until <= self.now_us();
            runs && !network.is_cut(node, *other) && !network.is_cut(*other, node)
        };
        2 * (1..=self.scenario.nodes).filter(reaches).count() <= self.scenario.nodes as usize
    }

    pub(super) fn on_reply(&mut self, attempt: Token, reply: &Reply) {
        let waits = |it: &Client| it.attempt == Some(attempt) && !it.unreachable.contains(&it.node);
        let Some(client) = self.clients.iter().position(waits) else { return };
        let Client { node, number, taken_in_minority, .. } = self.clients[client];
        match reply {
            Reply::Told(Answer::Applied { result: CommandResult::Appended { offset, .. }, .. }) => {
                let was_minority = taken_in_minority == Some(true);
                self.clients[client].from_minority.extend(was_minority.then_some(number));
                let ledger = self.world.shared.ledgers.entry(PARTITION).or_default();
                let stored = ledger.acknowledged(offset.0, &[payload(client, number)]);
                stored.unwrap_or_else(|(rule, what)| self.world.shared.broke(rule, &[node], what));
                self.finish(client, Outcome::Acknowledged);
            }
            Reply::Told(Answer::Failed(error)) if error.may_have_happened() => self.finish(client, Outcome::Unknown),
            Reply::Told(Answer::Failed(ProposeError::NotLeader { leader, .. })) => {
                self.try_node(client, leader.map(|leader| leader.node().0));
            }
            Reply::Told(_) | Reply::Refused => self.try_node(client, None),
        }
    }

    pub(super) fn time_out(&mut self, client: usize, attempt: Token) {
        if self.clients[client].attempt == Some(attempt) {
            self.finish(client, Outcome::Unknown);
        }
    }

    /// The connections of a killed process are reset.
    pub(super) fn reset_connections(&mut self, node: u32) {
        for client in 0..self.clients.len() {
            let at = &self.clients[client];
            if at.attempt.is_some() && at.node == node && at.taken_in_minority.is_some() {
                self.finish(client, Outcome::Unknown);
            }
        }
    }

    fn finish(&mut self, client: usize, outcome: Outcome) {
        let at = &mut self.clients[client];
        let Client { number, began_us, node, .. } = *at;
        at.attempt = None;
        if outcome == Outcome::Unknown {
            at.node = node % self.scenario.nodes + 1;
        }
        let (shared, name) = (&mut self.world.shared, self.scenario.clients[client].clone());
        shared.event(0, "answer", &[payload(client, number), outcome as u64], String::new);
        let (group, ended_us) = (PARTITION.0, shared.now);
        shared.trace.append(|| Append {
            group,
            client: name,
            number,
            began_us,
            ended_us,
            outcome,
            node,
            is_stored: None,
        });
        self.pause(client);
    }
}
