//! One replica of one group: events go in, effects come out, nothing is awaited.
//!
//! It owns the Raft state, the newest log entries, the state machine, and the pending requests. It uses no file, clock
//! or socket: time arrives as ticks, and disk reads are requested through effects. `turn` builds the effects.
//! `startup` creates a replica, and `snapshots` validates the snapshots that it receives.
//!
//! Invariants: a response follows commit and apply; a message that promises durability is sent after
//! [`Replica::persisted`]; no message is sent while our term or vote is unsynced; no entry is applied twice or out of
//! order.

mod snapshots;
mod startup;

use super::contacts::Contacts;
use super::digests::Milestone;
use super::effects::{Answer, ProposeError, Token};
use super::elections::{yield_to_rival, Elections, Standing};
use super::entry::{Commands, COMMAND_HEADER_LEN};
use super::inbound::{self, StepRejection};
use super::log_time::{ClockTrust, LogTime};
use super::log_view::LogView;
use super::machine::{Command, StateMachine};
pub use super::options::{ReplicaError, ReplicaOptions};
use super::proposals::Proposals;
use super::quiescence::{self, Quiescence};
use super::reads::Reads;
pub use super::status::{MemberStatus, ReplicaStatus, Role};
use balsa_common::ids::{Digest, LogIndex, ReplicaId, Term, TimestampMs};
use balsa_common::level::Level;
use balsa_common::limits::{COMMAND_BYTES_MAX, PROPOSALS_WAITING_MAX, READS_WAITING_MAX};
use balsa_peers::health::HealthTable;
use balsa_storage::journal::base::Base;
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};
use raft::{RawNode, StateRole, INVALID_ID};
use slog::Logger;
use std::collections::VecDeque;
use std::sync::Arc;

/// A snapshot on its way through Raft, with its state machine restored already: it must not fail once Raft took it.
pub(super) struct Incoming<S> {
    pub(super) base: Base,
    pub(super) machine: S,
}

/// What of our term and vote is on disk. Invariant: messages are held while `unsynced` is set.
pub(super) struct TermAndVote {
    pub(super) term: u64,
    pub(super) vote: u64,
    /// The `Ready` that carries the newest term or vote, until it is persisted.
    pub(super) unsynced: Option<u64>,
}

/// See the module's text.
pub struct Replica<S: StateMachine> {
    pub(super) options: ReplicaOptions,
    pub(super) raw_node: RawNode<LogView>,
    pub(super) machine: S,
    /// What the log through the applied index amounts to; `state` is left empty.
    pub(super) applied: Base,
    /// The first milestone that was applied since its host took one.
    pub(super) milestone: Option<Box<Milestone<S>>>,
    pub(super) proposals: Proposals,
    /// Why a command of this turn was refused, if there was too much under way: so are all that follow in it.
    pub(super) full: Option<ProposeError>,
    pub(super) reads: Reads,
    pub(super) time: LogTime,
    pub(super) elections: Elections,
    /// Ticks while it was awake.
    pub(super) ticks: u64,
    /// How many times as long the timers run that wait for syncs.
    pub(super) slowdown: u64,
    /// The tick since which no pending write has become durable.
    pub(super) writing_since: u64,
    pub(super) quiescence: Quiescence,
    pub(super) term_and_vote: TermAndVote,
    /// The last `Ready` with entries or a snapshot, until it is persisted.
    pub(super) unsynced_log: Option<u64>,
    pub(super) incoming: Option<Box<Incoming<S>>>,
    /// What a snapshot of that index holds, restored before it is stepped; `None` if it can't be read.
    restored: Option<(u64, Option<S>)>,
    /// `Ready` and index of a snapshot that was installed and is not persisted.
    pub(super) installing: Option<(u64, LogIndex)>,
    persisted: u64,
    pub(super) answers: Vec<(Token, Answer)>,
    pub(super) view_changed: bool,
    /// Its removal was applied. It keeps voting, see [`ReplicaStatus::settled`].
    pub(super) left: bool,
    pub(super) left_told: bool,
    /// Index of the last change of membership that was applied; the base if there was none since the start.
    pub(super) last_change: LogIndex,
    /// Commits in hard states that were written: effects and commit, until they are persisted.
    pub(super) commits_written: VecDeque<(u64, u64)>,
    /// The commit that a restart would find on disk.
    durable_commit: u64,
    /// The highest commit that an append has told of.
    pub(super) told_commit: u64,
    pub(super) contacts: Contacts,
    /// As of the last time that it had to stop leading.
    pub(super) health: Option<Arc<HealthTable>>,
    pub(super) may_lead: bool,
    /// Its state is wrong. Invariant: it may not lead then.
    pub(super) never_leads: bool,
    /// Still leading at this tick, a leader that should hand over just stops.
    pub(super) step_down_at: Option<u64>,
    /// A removed leader's request to campaign that arrived during a sync. It is stepped again at the next tick, like a
    /// delayed message: its sender cannot repeat it, and the group would wait for an election timeout.
    deferred_transfer: Option<Box<Message>>,
    /// The term led, and the leader known, when last looked.
    pub(super) led: Option<Term>,
    pub(super) leader: u64,
    /// The last term in which this replica proposed [`StateMachine::upgrade`].
    pub(super) upgrade_term: Option<Term>,
    pub(super) log: Logger,
}

impl<S: StateMachine> Replica<S> {
    /// A tick has passed. `now` is the wall clock, used for stamping alone, and only if it can be trusted.
    pub fn tick(&mut self, now: TimestampMs, trust: ClockTrust) {
        self.time.tick(1, now, trust);
        if self.is_quiescent() {
            return;
        }
        self.ticks += 1;
        self.slow_down_timer();
        let timer = self.elections.before_tick(self.standing());
        let raft = &mut self.raw_node.raft;
        raft.set_randomized_election_timeout(timer.timeout);
        raft.election_elapsed = timer.elapsed;
        self.raw_node.tick();
        if self.raw_node.raft.state != StateRole::Leader && self.raw_node.raft.election_elapsed == 0 {
            self.elections.campaigned();
        }
        self.note_role();
        if self.is_leader() {
            self.beat();
            self.tick_leader();
        }
        self.tick_waiting();
        self.note_role();
        self.quiescence.idle_ticks += 1;
        self.ask_silent_leader();
        if let Some(transfer) = self.deferred_transfer.take() {
            let _ = self.step(*transfer); // it may be out of date
        }
    }

    /// Accounts for ticks that the replica missed while it was quiescent, during which log time advanced.
    pub(crate) fn woke_after(&mut self, ticks: u64, now: TimestampMs, trust: ClockTrust) {
        self.time.tick(ticks, now, trust);
    }

    /// Whether the wall clock can be trusted changed since the last tick; `now` is what it says.
    pub(crate) fn check_clock(&mut self, now: TimestampMs, trust: ClockTrust) {
        self.time.look(now, trust);
    }

    /// A message of a peer. Its sender was authenticated: `from` is a replica of the node at the other end.
    ///
    /// # Errors
    /// If no sound peer would send it to this replica now. Nothing happened then.
    pub fn step(&mut self, mut message: Message) -> Result<(), StepRejection> {
        let kind = inbound::check(&self.raw_node.raft, &message)?;
        if self.stays_quiescent(&message) {
            return Ok(());
        }
        let asks = quiescence::asks_for_heartbeat(&message);
        if kind != MessageType::MsgHeartbeatResponse && (!asks || self.is_quiescent()) {
            self.wake();
        }
        if let Some(contact) = self.contacts.get_mut(message.from) {
            contact.heard = Some(self.ticks);
            contact.waits |= asks;
        }
        let (leader, term, commit) = (message.from, message.term, message.commit);
        let quiesces = quiescence::take_quiesce(&mut message);
        match kind {
            MessageType::MsgSnapshot => self.step_snapshot(message)?,
            MessageType::MsgTimeoutNow if !self.may_campaign() => {
                let conf = &self.applied.conf_state;
                if !self.may_lead || conf.voters.contains(&leader) || conf.voters_outgoing.contains(&leader) {
                    return Err(StepRejection::MayNotCampaign);
                }
                self.deferred_transfer = Some(Box::new(message));
            }
            _ => {
                let Some(message) = inbound::repair(&self.raw_node.raft, message) else { return Ok(()) };
                if kind == MessageType::MsgRequestPreVote {
                    yield_to_rival(&mut self.raw_node.raft, &message);
                    self.campaign_if_outdated(&message);
                }
                self.step_paced(message, Self::step_noting_spares)?;
                if kind == MessageType::MsgAppendResponse {
                    self.note_fed(leader);
                }
            }
        }
        self.note_role();
        if quiesces {
            self.quiesce_with_leader(leader, term, commit);
        }
        Ok(())
    }

    /// Commands for the state machine, all in one entry. Answered under `token`, in later turns' effects.
    pub fn propose(&mut self, commands: impl Into<Commands>, token: Token) {
        self.wake();
        let commands = commands.into();
        match self.refuse_proposal(&commands) {
            Some(error) => {
                if error.is_overload() {
                    self.full.get_or_insert(error.clone());
                }
                self.answers.push((token, Answer::Failed(error)));
            }
            None => self.proposals.enqueue(commands, token),
        }
    }

    /// A linearizable read: answered once all that was committed by now is applied here, on any replica.
    pub fn read_index(&mut self, token: Token) {
        self.wake();
        let waiting = self.reads.count();
        if self.left {
            self.answers.push((token, Answer::Failed(ProposeError::Removed)));
        } else if waiting >= READS_WAITING_MAX {
            let error = ProposeError::TooManyWaiting { waiting: waiting as u64, limit: READS_WAITING_MAX as u64 };
            self.answers.push((token, Answer::Failed(error)));
        } else {
            self.reads.enqueue(token, self.ticks);
        }
    }

    /// The write of the effects numbered `number`, and of all before them, is durable.
    ///
    /// # Panics
    /// If numbers come out of order: promises would be made too early.
    pub fn persisted(&mut self, number: u64) {
        assert!(number > self.persisted, "effects {number} persisted after {}", self.persisted);
        self.persisted = number;
        self.raw_node.on_persist_ready(number);
        let is_synced = |unsynced: &mut u64| *unsynced <= number;
        let _ = self.term_and_vote.unsynced.take_if(is_synced);
        let _ = self.unsynced_log.take_if(is_synced);
        while self.commits_written.front().is_some_and(|(written, _)| *written <= number) {
            self.durable_commit = self.commits_written.pop_front().map_or(self.durable_commit, |(_, commit)| commit);
            self.writing_since = self.ticks;
            self.view_changed |= self.machine.must_not_go_back();
        }
        if let Some((_, index)) = self.installing.take_if(|(ready, _)| *ready <= number) {
            self.raw_node.advance_apply_to(index.0);
        }
    }

    /// The log before `first` is gone from the segments.
    ///
    /// # Panics
    /// If an entry that is not applied would be gone.
    pub fn log_trimmed(&mut self, first: LogIndex) {
        self.raw_node.mut_store().trim_to(first);
    }

    /// Changes the limit on applied entries in memory.
    pub(crate) fn set_log_cache_bytes(&mut self, bytes: usize) {
        self.raw_node.mut_store().set_cache_bytes(bytes);
    }

    /// Entries that were asked for; none if they can't be had now.
    pub fn entries_fetched(&mut self, fetch: super::effects::Fetch, entries: Vec<Entry>) {
        let super::effects::Fetch::Entries { number, .. } = fetch else { return };
        for context in self.raw_node.mut_store().fetched(number, entries) {
            self.raw_node.on_entries_fetched(context);
        }
        self.raw_node.mut_store().forget_fetched();
    }

    /// Reports that requested entries cannot be read. Followers that need them lag until they can; the others are
    /// unaffected.
    pub(crate) fn entries_unavailable(&mut self, fetch: super::effects::Fetch) {
        self.entries_fetched(fetch, Vec::new());
    }

    /// The log's oldest base, which was asked for.
    pub fn base_fetched(&mut self, base: Base) {
        self.raw_node.mut_store().hold_base(&base);
    }

    /// The log's oldest base, which was asked for, can't be had now.
    pub(crate) fn base_unavailable(&mut self) {
        self.raw_node.mut_store().base_unavailable();
    }

    /// A newer snapshot file replaces the one that followers were offered.
    pub(super) fn forget_snapshot(&mut self) {
        self.raw_node.mut_store().forget_base();
    }

    /// Messages to replica `to` could not be sent.
    pub fn report_unreachable(&mut self, to: ReplicaId) {
        self.raw_node.report_unreachable(to.0);
    }

    /// This node stops hosting the replica: what waits is answered now. The replica is to be dropped after it.
    pub fn abandon(&mut self) -> Vec<(Token, Answer)> {
        self.left = true;
        self.give_up_waiting();
        std::mem::take(&mut self.answers)
    }

    /// Nobody who waits gets a result from this replica.
    pub(super) fn give_up_waiting(&mut self) {
        self.proposals.abandon(&mut self.answers);
        self.reads.abandon(&mut self.answers);
    }

    /// What the log through the applied index amounts to, captured now.
    #[must_use]
    pub fn base(&self) -> Base {
        Base { state: self.machine.base_state(), ..self.base_but_state() }
    }

    /// The same, whose state is still to be written down: that of [`Replica::machine`] as it is now.
    #[must_use]
    pub(crate) fn base_but_state(&self) -> Base {
        self.applied.clone()
    }

    /// The state machine.
    #[must_use]
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// The chain after the applied index.
    #[must_use]
    pub fn chain(&self) -> Digest {
        self.applied.chain
    }

    /// Applied through this index.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        self.applied.index
    }

    /// The log's time at the applied index.
    #[must_use]
    pub fn timestamp(&self) -> TimestampMs {
        self.applied.timestamp
    }

    /// The configuration as applied.
    #[must_use]
    pub fn conf_state(&self) -> &ConfState {
        &self.applied.conf_state
    }

    /// The voters, in ascending order; of a joint configuration the incoming ones.
    #[must_use]
    pub fn voters(&self) -> Vec<ReplicaId> {
        let mut voters: Vec<ReplicaId> = self.applied.conf_state.voters.iter().map(|id| ReplicaId(*id)).collect();
        voters.sort_unstable();
        voters
    }

    /// Whether this replica leads.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.raw_node.raft.state == StateRole::Leader
    }

    /// The newest commit written, durable or not.
    pub(super) fn written_commit(&self) -> u64 {
        self.commits_written.back().map_or(self.durable_commit, |(_, commit)| *commit)
    }

    /// The commit that a restart would find on disk.
    pub(super) fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    /// When a member was last heard, in ticks before now.
    pub(super) fn silent_ticks(&self, id: u64) -> Option<u64> {
        let heard = self.contacts.get(id)?.heard?;
        Some(if self.is_quiescent() { 0 } else { self.ticks - heard })
    }

    /// Whether a member was heard within an election timeout.
    pub(super) fn is_heard(&self, id: ReplicaId) -> bool {
        self.silent_ticks(id.0).is_some_and(|ticks| ticks <= self.options.election_ticks as u64)
    }

    pub(super) fn leader_id(&self) -> Option<ReplicaId> {
        Some(ReplicaId(self.raw_node.raft.leader_id)).filter(|id| id.0 != INVALID_ID)
    }

    pub(super) fn not_leader(&self) -> ProposeError {
        ProposeError::NotLeader { leader: self.leader_id(), term: Term(self.raw_node.raft.term) }
    }

    fn may_campaign(&self) -> bool {
        self.may_lead && self.can_campaign()
    }

    /// Whether a campaign can't harm: Raft aborts if a replica wins whose log is not durable, or looks for entries that an
    /// installed snapshot has replaced.
    fn can_campaign(&self) -> bool {
        let synced = self.unsynced_log.is_none();
        synced && self.installing.is_none() && self.raw_node.snap().is_none()
    }

    pub(super) fn standing(&self) -> Standing {
        let raft = &self.raw_node.raft;
        let is_ready = self.can_campaign() && raft.raft_log.unstable_entries().is_empty();
        Standing {
            term: raft.term,
            role: raft.state,
            knows_leader: raft.leader_id != INVALID_ID,
            elapsed: raft.election_elapsed,
            may_campaign: self.may_lead && is_ready,
            is_last_resort: self.never_leads && is_ready,
        }
    }

    fn refuse_proposal(&self, commands: &Commands) -> Option<ProposeError> {
        if self.left {
            return Some(ProposeError::Removed);
        }
        let len = commands.entry_len() - COMMAND_HEADER_LEN; // of one alone; several are held to less
        let limit = commands.alone().map_or(COMMAND_BYTES_MAX, S::Command::bytes_max);
        if len > limit {
            let (bytes, limit) = (len as u64, limit as u64);
            return Some(ProposeError::CommandTooLarge { bytes, limit });
        }
        if let Some(kind) = commands.alone().and_then(|command| self.unknown_kind(command)) {
            return Some(ProposeError::UnknownCommand { kind }); // of a node that was upgraded first
        }
        if self.full.is_some() {
            return self.full.clone(); // in order or not at all
        }
        let waiting = self.proposals.count();
        if waiting >= PROPOSALS_WAITING_MAX {
            let (waiting, limit) = (waiting as u64, PROPOSALS_WAITING_MAX as u64);
            return Some(ProposeError::TooManyWaiting { waiting, limit });
        }
        if let Some(error) = self.refuse_leading() {
            return Some(error);
        }
        let bytes = self.raw_node.raft.uncommitted_size() as u64 + self.proposals.queued_bytes();
        let limit = self.options.uncommitted_bytes_max;
        let is_full = bytes > 0 && bytes + len as u64 > limit;
        is_full.then_some(ProposeError::UncommittedFull { bytes, limit })
    }

    /// Why nothing can be proposed now, if so.
    pub(super) fn refuse_leading(&self) -> Option<ProposeError> {
        if !self.is_leader() {
            return Some(self.not_leader());
        }
        let to = self.raw_node.raft.lead_transferee?;
        Some(ProposeError::TransferUnderWay { to: ReplicaId(to) })
    }

    /// Makes room for messages that Raft is about to send. By itself it does for four at once, more than a kilobyte,
    /// which allocators are slow to give.
    pub(super) fn expect_messages(&mut self, count: usize) {
        let messages = &mut self.raw_node.raft.msgs;
        if messages.capacity() == 0 {
            messages.reserve_exact(count);
        }
    }

    pub(super) fn step_raft(&mut self, message: Message) -> Result<(), StepRejection> {
        let from = ReplicaId(message.from);
        if message.msg_type() == MessageType::MsgAppend {
            self.expect_messages(1);
        }
        match self.raw_node.step(message) {
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(()),
            Err(raft::Error::StepPeerNotFound) => Err(StepRejection::NotMember { from }),
            Err(_) => Err(StepRejection::Malformed("raft rejected it")),
        }
    }

    fn tick_waiting(&mut self) {
        let (election_ticks, timeout) = (self.options.election_ticks as u64, 2 * self.slow_election_ticks());
        let leader = self.leader_id();
        self.proposals.expire(self.ticks, timeout, self.led, leader, &mut self.answers);
        if self.reads.count() > 0 {
            let is_silent = |id: &u64| self.silent_ticks(*id).is_some_and(|ticks| ticks >= election_ticks);
            let silent = self.contacts.iter().map(|contact| contact.id).filter(is_silent).map(ReplicaId).collect();
            let error = ProposeError::NoQuorum { leader, silent };
            self.reads.expire(self.ticks, timeout, &error, &mut self.answers);
        }
    }
}

/// Refuses a snapshot that a later version of the program took.
fn check_level<S: StateMachine>(snapshot: &Bytes, known: Level) -> Result<(), ReplicaError> {
    match S::level_of_snapshot(snapshot) {
        level if level > known => Err(ReplicaError::Newer { level, known }),
        _ => Ok(()),
    }
}
