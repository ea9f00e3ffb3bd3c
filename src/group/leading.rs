//! Leadership decisions outside Raft: transferring leadership, stepping down, electing early when the leader's node is
//! lost, and the leader's work on each tick.
//!
//! Raft runs the elections; `elections` decides when to campaign.

use super::effects::ProposeError;
use super::machine::StateMachine;
use super::replica::Replica;
use balsa_common::ids::{LogIndex, NodeId, ReplicaId, Term};
use balsa_peers::health::LeaderWanted;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, SnapshotStatus, StateRole, INVALID_ID};

impl<S: StateMachine> Replica<S> {
    /// Hands leadership to the voter on node `to`. Commands are refused until it is done, or an election timeout has
    /// passed.
    ///
    /// # Errors
    /// If this replica does not lead, or there is no voter on that node.
    pub fn transfer_leader(&mut self, to: NodeId) -> Result<(), ProposeError> {
        self.wake();
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        let target = self.voters().into_iter().find(|id| id.node() == to);
        let target = target.ok_or(ProposeError::NoVoterThere { node: to })?;
        self.raw_node.transfer_leader(target.0);
        Ok(())
    }

    /// A leader refuses commands during a transfer. Without one, this does nothing.
    pub(super) fn abort_transfer(&mut self) {
        self.raw_node.raft.abort_leader_transfer();
    }

    /// The connection to `node` broke and could not be made again. A follower of a leader there campaigns soon, one
    /// after the other by rank: it must drop its leader first, since check-quorum makes it ignore candidates while it
    /// believes in one.
    pub fn leader_lost(&mut self, node: NodeId) {
        let raft = &mut self.raw_node.raft;
        let lost = ReplicaId(raft.leader_id);
        if raft.leader_id == INVALID_ID || raft.leader_id == raft.id || lost.node() != node {
            return;
        }
        let term = raft.term;
        raft.become_follower(term, INVALID_ID);
        self.wake();
        let followers: Vec<ReplicaId> = self.voters().into_iter().filter(|id| *id != lost).collect();
        if let Some(place) = followers.iter().position(|id| *id == self.options.id) {
            // Turned by the group's number, so that the groups of a lost node spread over the others.
            let turn = (self.options.group.0 % followers.len() as u64) as usize;
            self.elections.hurry(((place + turn) % followers.len()) as u64, term);
        }
        self.note_role();
    }

    /// If the first candidate after the leader's loss lacks entries, this replica does not wait for its own turn.
    pub(super) fn campaign_if_outdated(&mut self, pre_vote: &Message) {
        let (standing, raft) = (self.standing(), &self.raw_node.raft);
        let is_free = standing.role == StateRole::Follower && !standing.knows_leader && standing.may_campaign;
        let is_outdated = !raft.raft_log.is_up_to_date(pre_vote.index, pre_vote.log_term);
        if is_outdated && is_free && raft.promotable() && self.elections.take_turn(standing.term) {
            let _ = self.raw_node.campaign(); // otherwise the timer starts the next
        }
    }

    /// Nobody leads as far as is known here: the group is new, or its nodes start again. The first voter campaigns at
    /// once, in a group whose members never changed the preferred leader; the others follow one after the other. If
    /// somebody does lead, the others ignore the candidate.
    pub fn campaign_soon(&mut self) {
        let place = self.applied.conf_state.voters.iter().position(|voter| *voter == self.options.id.0);
        // The first voter of a new group may campaign before the others host it. Its second try must precede their first,
        // or leadership would move under the group's first clients.
        let is_new = self.raw_node.raft.raft_log.last_index() <= 1;
        if let Some(rank) = place.map(|place| if is_new && place > 0 { place + 2 } else { place }) {
            self.wake();
            self.elections.hurry_once(rank as u64, self.raw_node.raft.term);
        }
    }

    /// Through where this leader's followers have been told of commits, if that is behind; see [`super::delayed`].
    #[must_use]
    pub fn commits_told(&self) -> Option<LogIndex> {
        let raft = &self.raw_node.raft;
        let behind = self.is_leader() && self.told_commit < raft.raft_log.committed && self.contacts.count() > 0;
        behind.then_some(LogIndex(self.told_commit))
    }

    /// Tells them, unless an append has told them more than `told` since.
    pub fn send_commit_notices(&mut self, told: LogIndex) {
        if self.commits_told() == Some(told) {
            self.raw_node.raft.bcast_append();
            // Whom no append can be sent to now learns it from the next one, or from a heartbeat: nobody is told every
            // few milliseconds.
            self.told_commit = self.raw_node.raft.raft_log.committed;
        }
    }

    pub(super) fn may_lead(&self) -> bool {
        self.may_lead
    }

    /// Sets whether this replica may lead. If not, it transfers leadership, steps down after an election timeout at the
    /// latest, and neither campaigns nor accepts a transfer. It keeps voting and replicating.
    pub fn set_may_lead(&mut self, may_lead: bool) {
        self.wake();
        self.may_lead = may_lead && !self.never_leads;
        // Told no for a second reason, it has no more time than for the first.
        if self.may_lead && self.step_down_at.take().is_some() {
            self.raw_node.raft.abort_leader_transfer(); // or it refuses commands until the transfer times out
        }
        self.retire_if_leading();
        self.note_role();
    }

    /// The same for good. If no other replica wins, this one campaigns after all and hands over at once, which brings its
    /// successor up to date.
    pub(super) fn never_lead(&mut self) {
        self.never_leads = true;
        self.set_may_lead(false);
    }

    /// Compares role and leader with those last seen.
    pub(super) fn note_role(&mut self) {
        let raft = &self.raw_node.raft;
        let led = (raft.state == StateRole::Leader).then_some(Term(raft.term));
        let leader = raft.leader_id;
        if led != self.led {
            self.time.leadership_changed();
            self.view_changed = true;
            if self.led.is_some() {
                self.proposals.leadership_lost(self.ticks);
            }
            self.led = led;
            self.step_down_at = None; // of the leadership that ended
            if led.is_some() {
                self.contacts.lead(self.ticks);
                self.retire_if_leading();
            }
        }
        if leader != self.leader {
            self.leader = leader;
            self.view_changed = true;
        }
        if leader != INVALID_ID && led.is_none() {
            self.contacts.listen_to(leader);
        }
    }

    /// The configuration is new, or known for the first time.
    pub(super) fn meet_members(&mut self) {
        self.contacts.set_members(self.raw_node.raft.prs().iter().map(|(id, _)| *id), self.options.id.0);
    }

    pub(super) fn retire_if_leading(&mut self) {
        if self.may_lead || !self.is_leader() || self.step_down_at.is_some() {
            return;
        }
        match self.best_successor() {
            Some(successor) => {
                self.step_down_at = Some(self.ticks + self.options.election_ticks as u64);
                self.raw_node.transfer_leader(successor.0);
            }
            None => self.step_down(),
        }
    }

    pub(super) fn step_down(&mut self) {
        self.step_down_at = None;
        let raft = &mut self.raw_node.raft;
        let term = raft.term;
        raft.become_follower(term, INVALID_ID);
    }

    pub(super) fn best_successor(&self) -> Option<ReplicaId> {
        self.best_successor_but(|_| false)
    }

    /// The best of the voters that can take over soonest, without the ones that leave.
    pub(super) fn best_successor_but(&self, leaves: impl Fn(&ReplicaId) -> bool) -> Option<ReplicaId> {
        let readiness = |id: &ReplicaId| {
            let matched = self.raw_node.raft.prs().get(id.0)?.matched;
            Some((self.is_heard(*id), if self.is_level(*id) { u64::MAX } else { matched }))
        };
        let mut others = self.voters();
        others.retain(|id| *id != self.options.id && !leaves(id));
        let best = others.iter().filter_map(readiness).max()?;
        others.retain(|id| readiness(id) == Some(best));
        let wanted = LeaderWanted::instead_of_this_node(self.options.group);
        let node = self.health.clone().unwrap_or_default().best_leader(wanted, others.iter().map(|id| id.node()))?;
        others.into_iter().find(|id| id.node() == node)
    }

    pub(super) fn tick_leader(&mut self) {
        if self.step_down_at.is_some_and(|at| self.ticks >= at) {
            self.step_down();
            return;
        }
        self.contacts.iter_mut().for_each(|contact| contact.is_spare = false);
        self.tick_snapshots();
        self.leave_joint();
    }

    /// Sends a heartbeat to each member to which it says something new. Raft would send one to each at every tick: with
    /// many groups in use, each of them now and then, half of all messages would be heartbeats and their answers.
    pub(super) fn beat(&mut self) {
        let (now, every) = (self.ticks, self.options.heartbeat_ticks);
        let is_beat = |message: &Message| message.msg_type() == MessageType::MsgHeartbeat && message.context.is_empty();
        let raft = &mut self.raw_node.raft;
        let has_beaten = raft.msgs.iter().any(|message| message.msg_type() == MessageType::MsgHeartbeat);
        // The question of a read goes out again with each: the one before, or its answer, may be lost.
        let is_asked = raft.pending_read_count() > 0;
        if !has_beaten && (is_asked || self.contacts.iter().any(|contact| contact.is_due(now, every))) {
            raft.ping();
        }
        raft.msgs.retain(|message| {
            let Some(contact) = self.contacts.get_mut(message.to).filter(|_| is_beat(message)) else { return true };
            let is_due = contact.is_due(now, every);
            if is_due {
                (contact.told, contact.waits) = (now, false);
            }
            is_due
        });
    }

    /// Reports snapshots that were never acknowledged as failed: Raft waits for ever otherwise.
    fn tick_snapshots(&mut self) {
        let (now, timeout) = (self.ticks, 2 * self.slow_election_ticks());
        for contact in self.contacts.iter_mut() {
            if contact.snapshot_sent.take_if(|sent| now >= *sent + timeout).is_none() {
                continue;
            }
            let progress = self.raw_node.raft.prs().get(contact.id);
            if progress.is_some_and(|progress| progress.state == ProgressState::Snapshot) {
                self.raw_node.report_snapshot(contact.id, SnapshotStatus::Failure);
            }
        }
    }
}
