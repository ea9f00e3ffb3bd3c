//! Performs the effects that a node's host requests: sends messages to the simulated network, queues jobs at the disk's
//! gates, and delays responses. Reports each step to the rules, the trace and the armed faults.

use super::disk::Gate;
use super::shared::{Event, Reply, Shared};
use crate::faults::Trigger;
use balsa_common::ids::{GroupId, Term};
use balsa_group::delayed::SEND_DELAY;
use balsa_group::effects::{Answer, Effects, Fetch, Token};
use balsa_group::host::{Hosted, Shell};
use balsa_group::jobs::{Job, JobDone};
use balsa_group::observe::Observed;
use balsa_state::Machine;
use balsa_storage::segments::{ReadBatch, SegmentsError};
use futures::future::BoxFuture;
use futures::FutureExt;
use raft::eraftpb::{EntryType, Message};
use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

/// What came back from the disk.
pub enum Done {
    Job(JobDone),
    /// What a client read from an offset on.
    Read {
        group: GroupId,
        from: u64,
        read: Result<Vec<ReadBatch>, SegmentsError>,
    },
}

/// What of a node's work stands before gates, beside the journal's.
pub struct Tasks {
    gate: Gate,
    waiting: BTreeMap<u64, BoxFuture<'static, Done>>,
    next: u64,
    pub done: VecDeque<Done>,
}

impl Tasks {
    /// Tasks are numbered from `first` on.
    pub fn new(gate: Gate, first: u64) -> Tasks {
        Tasks { gate, waiting: BTreeMap::new(), next: first, done: VecDeque::new() }
    }

    /// Runs a task as far as it goes at once.
    pub fn spawn(&mut self, task: BoxFuture<'static, Done>) {
        let number = self.next;
        self.next += 1;
        self.poll(number, task);
    }

    /// One of a task's operations has passed its gate.
    pub fn go_on(&mut self, number: u64) {
        if let Some(task) = self.waiting.remove(&number) {
            self.poll(number, task);
        }
    }

    fn poll(&mut self, number: u64, mut task: BoxFuture<'static, Done>) {
        self.gate.set_task(number);
        match task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => self.done.push_back(done),
            Poll::Pending => drop(self.waiting.insert(number, task)),
        }
    }
}

/// What was seen of a replica, to know what is new.
#[derive(Default)]
pub struct Seen {
    /// The last term that it was seen to lead.
    led: u64,
    voted: (u64, u64),
    /// Its configuration was joint when last looked at.
    joint: bool,
    /// The last term in which it led a joint configuration.
    led_joint: Term,
}

/// See the module's text.
pub struct WorldShell<'a> {
    pub node: u32,
    pub life: u64,
    pub tasks: &'a mut Tasks,
    pub seen: &'a mut BTreeMap<GroupId, Seen>,
    /// Who was answered last: of two batches that were proposed together the first one's answer says enough.
    pub answered: &'a mut Option<Token>,
    pub shared: &'a mut Shared,
}

impl WorldShell<'_> {
    /// An answer on its way to its client.
    pub fn reply(&mut self, token: Token, reply: Reply) {
        if self.shared.network.clients_cut[self.node as usize] == 0 {
            let delay_us = self.shared.client_latency();
            self.shared.after(delay_us, Event::Answer { token, answer: Box::new(reply) });
        }
    }

    fn note_effects(&mut self, group: GroupId, effects: &Effects, term: Term, leads: bool) {
        let (node, write) = (self.node, &effects.write);
        let last = write.entries.last().map_or(0, |entry| entry.index);
        let applied = effects.frames.last().map_or(0, |frame| frame.index.0);
        let hard_state = write.hard_state.unwrap_or_default();
        let numbers =
            [group.0, effects.number, term.0, u64::from(leads), last, applied, hard_state.term, hard_state.vote];
        self.shared.event(node, "effects", &numbers, || {
            let first = write.entries.first().map_or(0, |entry| entry.index);
            let state = write.hard_state.map(|state| format!(" {state:?}")).unwrap_or_default();
            let installed = effects.installed_base().map(|base| format!(" installs {}", base.index));
            let role = if leads { "leader" } else { "follower" };
            format!(
                "g{group} #{} {role} of term {term}: writes {first}..={last}{state}{}, applies to {applied}",
                effects.number,
                installed.unwrap_or_default()
            )
        });
        let seen = self.seen.entry(group).or_default();
        if hard_state.vote != 0 && seen.voted != (hard_state.term, hard_state.vote) {
            seen.voted = (hard_state.term, hard_state.vote);
            self.shared.moment(Trigger::AfterVote, node);
        }
        if leads && seen.led != term.0 && !write.entries.is_empty() {
            seen.led = term.0;
            self.shared.moment(Trigger::FirstEntryOfTerm, node);
            self.shared.hasten(node, group);
        }
        if write.entries.iter().any(|entry| entry.entry_type() != EntryType::EntryNormal) {
            self.shared.moment(Trigger::ConfigurationAppended, node);
        }
        if effects.installed {
            self.shared.moment(Trigger::SnapshotInstall, node);
        }
        for fetch in &effects.fetch {
            let out_of = if *fetch == Fetch::Base { 2 } else { 100 };
            self.shared.trim_meanwhile(node, group, out_of);
        }
    }
}

impl Shell for WorldShell<'_> {
    type Machine = Machine;

    fn observe(&mut self, group: GroupId, what: Observed<'_>) {
        let node = self.node;
        self.shared.observe(node, group, &what);
        match what {
            Observed::Opened { replica, recovered, created, .. } => {
                let (index, hard_state) = (recovered.base.index.0, recovered.hard_state);
                let last = recovered.entries.last().map_or(0, |entry| entry.index);
                let numbers = [group.0, replica.0, index, last, hard_state.term, hard_state.vote];
                self.shared.event(node, "opened", &numbers, || {
                    let new = if created { ", new" } else { "" };
                    format!("g{group} replica {replica} base {index} log to {last}, {hard_state:?}{new}")
                });
                if created {
                    self.shared.moment(Trigger::GroupCreated, node);
                }
            }
            Observed::Taken { effects, term, leads, .. } => self.note_effects(group, effects, term, leads),
            Observed::BaseMoved { index } => {
                self.shared.event(node, "base", &[group.0, index.0], || format!("g{group} moves to {index}"));
                self.shared.moment(Trigger::BaseMoved, node);
            }
            Observed::Removed => self.shared.event(node, "removed", &[group.0], || format!("g{group}")),
            Observed::Persisted { .. }
            | Observed::Sent { .. }
            | Observed::Received { .. }
            | Observed::Fenced { .. } => {}
        }
    }

    fn send(&mut self, group: GroupId, message: Message) {
        self.shared.send(self.node, group, message);
    }

    fn run(&mut self, job: Job) {
        self.tasks.spawn(job.map(Done::Job).boxed());
    }

    fn answer(&mut self, token: Token, answer: Answer, _: Option<&Hosted<Machine>>) {
        if self.answered.replace(token) != Some(token) {
            self.reply(token, Reply::Told(answer));
        }
    }

    fn changed(&mut self, hosted: &Hosted<Machine>) {
        let seen = self.seen.entry(hosted.group).or_default();
        let (joint, term) = (hosted.replica.status().joint, hosted.replica.term());
        if joint && hosted.replica.is_leader() && std::mem::replace(&mut seen.led_joint, term) != term {
            let trigger = if seen.joint { Trigger::JointInherited } else { Trigger::JointEntered };
            self.shared.moment(trigger, self.node);
        }
        seen.joint = joint;
    }

    fn send_delayed_soon(&mut self) {
        let due = Event::DelayOver { node: self.node, life: self.life };
        self.shared.after(SEND_DELAY.as_micros() as u64, due);
    }
}
