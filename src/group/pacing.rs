//! Keeps a Raft group serving while disks are slow or links are full.
//!
//! - A follower responds to heartbeats while it syncs, so its leader keeps its quorum.
//! - Raft takes each such response as a reason to send more entries. The leader ignores that while they would only queue.
//! - It notes which followers are not needed for a majority, so that its host can send to them in batches.
//! - Timers that wait for the syncs of a majority run more slowly when those are slow.

use super::contacts::Link;
use super::inbound::StepRejection;
use super::machine::StateMachine;
use super::replica::Replica;
use balsa_common::ids::{NodeId, ReplicaId};
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole, INVALID_ID};

/// In election timeouts. A follower whose write takes longer falls silent, so a majority that never syncs loses its leader,
/// and appends fail explicitly.
const WRITE_TIMEOUTS_MAX: u64 = 8;
/// In election timeouts. On a congested link, a leader that has sent nothing for so long assumes a loss.
const PROBE_TIMEOUTS: u64 = 4;
/// A member that has been catching up for so long is out of sync.
const LAG_MS_MAX: u64 = 10_000;
/// The same for the cluster metadata and the internal topics. Locks and watches on the member's node wait until it is reported.
const COORDINATION_LAG_MS_MAX: u64 = 4_000;

impl<S: StateMachine> Replica<S> {
    pub(super) fn set_links(&mut self, link_to: impl Fn(NodeId) -> Link) {
        self.contacts.iter_mut().for_each(|contact| contact.link = link_to(ReplicaId(contact.id).node()));
    }

    /// Allows for writes that take this long on a majority. An election needs two of them in a row, and a margin.
    pub(super) fn set_write_ticks(&mut self, ticks: u64) {
        self.slowdown = 1 + (3 * ticks / self.options.election_ticks as u64).min(2 * WRITE_TIMEOUTS_MAX);
    }

    /// The node that is about to lead, if this replica campaigns or transfers its leadership.
    pub(super) fn next_leader(&self) -> Option<NodeId> {
        let raft = &self.raw_node.raft;
        raft.lead_transferee.or((raft.state == StateRole::Candidate).then_some(raft.id)).map(|id| ReplicaId(id).node())
    }

    /// An election timeout, for steps that wait for syncs.
    pub(super) fn slow_election_ticks(&self) -> u64 {
        self.options.election_ticks as u64 * self.slowdown
    }

    /// Voters wait as long as their candidate, or they would campaign against it. Detecting a lost leader is not delayed.
    pub(super) fn slow_down_timer(&mut self) {
        let slowdown = if self.is_transfer_congested() { 2 * WRITE_TIMEOUTS_MAX } else { self.slowdown };
        let raft = &mut self.raw_node.raft;
        let waits_for_syncs = match raft.state {
            StateRole::Leader => raft.lead_transferee.is_some(),
            StateRole::Follower | StateRole::Candidate => raft.leader_id == INVALID_ID,
            StateRole::PreCandidate => false,
        };
        if waits_for_syncs && !self.ticks.is_multiple_of(slowdown) {
            raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
        }
    }

    /// Whether the next leader's entries wait for a link. Giving up would admit more appends, so no later attempt would fare better.
    fn is_transfer_congested(&self) -> bool {
        let raft = &self.raw_node.raft;
        raft.lead_transferee.is_some_and(|to| {
            self.contacts.get(to).is_some_and(|it| it.link == Link::Congested)
                && raft.prs().get(to).is_some_and(|it| it.matched < raft.raft_log.last_index())
        })
    }

    /// Takes the messages that promise nothing out of those that wait for a write.
    ///
    /// Invariant: an early response reports no higher commit index than is durable, because leaders settle membership
    /// changes by it. It is marked with `reject`, which Raft ignores in a heartbeat's response.
    pub(super) fn take_early(&self, waiting: &mut Vec<Message>) -> Vec<Message> {
        use MessageType::{MsgHeartbeatResponse, MsgReadIndex, MsgRequestPreVoteResponse};
        let hangs = self.ticks - self.writing_since > WRITE_TIMEOUTS_MAX * self.options.election_ticks as u64;
        if self.commits_written.is_empty() || self.term_and_vote.unsynced.is_some() || hangs {
            return Vec::new();
        }
        let is_early =
            |it: &mut Message| matches!(it.msg_type(), MsgHeartbeatResponse | MsgReadIndex | MsgRequestPreVoteResponse);
        let mut early = Vec::from_iter(waiting.extract_if(.., is_early));
        for response in early.iter_mut().filter(|message| message.msg_type() == MsgHeartbeatResponse) {
            response.commit = response.commit.min(self.durable_commit());
            response.reject = true;
        }
        early
    }

    /// Steps a message, but lets a heartbeat's response release no append while earlier ones wait for a disk or a link. Once
    /// they no longer do, the next response probes for a loss.
    pub(super) fn step_paced<T>(&mut self, message: Message, step: impl FnOnce(&mut Self, Message) -> T) -> T {
        let (from, probe_ticks) = (message.from, PROBE_TIMEOUTS * self.options.election_ticks as u64);
        let is_queued = || {
            self.contacts
                .get(from)
                .is_some_and(|it| it.link == Link::Congested && self.ticks < it.appended + probe_ticks)
        };
        let holds = message.msg_type() == MessageType::MsgHeartbeatResponse
            && self.led.is_some_and(|term| term.0 == message.term)
            && (message.reject || is_queued());
        if !holds && message.msg_type() == MessageType::MsgHeartbeatResponse && self.is_leader() {
            self.make_room_for_probe(from);
        }
        let progress = if holds { self.raw_node.raft.mut_prs().get_mut(from) } else { None };
        // Raft has no switch for this, but sends nothing to a member that awaits a snapshot.
        let before = progress.map(|it| (std::mem::replace(&mut it.state, ProgressState::Snapshot), it.paused));
        let stepped = step(self, message);
        if let Some((before, progress)) = before.and_then(|it| Some((it, self.raw_node.raft.mut_prs().get_mut(from)?)))
        {
            (progress.state, progress.paused) = before;
        }
        stepped
    }

    /// Raft frees one place in a full window for its probe. That is too few if a large append has shrunk the window below
    /// the number of appends that were lost.
    fn make_room_for_probe(&mut self, to: u64) {
        let Some(progress) = self.raw_node.raft.mut_prs().get_mut(to) else { return };
        while progress.ins.full() && progress.ins.count() > 0 {
            progress.ins.free_first_one();
        }
    }

    /// Steps a message. If it completes the majority for a commit or a read, notes the followers outside that majority.
    pub(super) fn step_noting_spares(&mut self, message: Message) -> Result<(), StepRejection> {
        let (raft, from) = (&self.raw_node.raft, message.from);
        let (committed, reads) = (raft.raft_log.committed, raft.pending_read_count());
        let read = raft.read_only.pending_read_index.get(&message.context[..]).filter(|_| reads > 0);
        let confirmed_by = Vec::from_iter(read.into_iter().flat_map(|read| read.acks.iter().copied()));
        self.step_raft(message)?;
        let raft = &self.raw_node.raft;
        let has_committed = raft.raft_log.committed > committed;
        if self.is_leader() && (has_committed || raft.pending_read_count() < reads) {
            for contact in self.contacts.iter_mut() {
                contact.is_spare = match has_committed {
                    true => raft.prs().get(contact.id).is_some_and(|it| it.matched < raft.raft_log.committed),
                    false => contact.id != from && !confirmed_by.contains(&contact.id),
                };
            }
        }
        Ok(())
    }

    /// The connected members that lack committed entries, and have done so for long or since their node was down. The
    /// last call was `ticks` ago.
    pub(super) fn out_of_sync(&mut self, ticks: u64, is_coordination: bool) -> Vec<NodeId> {
        let lag_ms_max = if is_coordination { COORDINATION_LAG_MS_MAX } else { LAG_MS_MAX };
        let (behind, raft) = (Vec::from_iter(self.fed_nodes()), &self.raw_node.raft);
        let mut lagging = Vec::new();
        for contact in self.contacts.iter_mut() {
            let node = ReplicaId(contact.id).node();
            let lacks = || raft.prs().get(contact.id).is_some_and(|it| it.matched < raft.raft_log.committed);
            contact.lag_ms = match (contact.link == Link::Down || behind.contains(&node)) && lacks() {
                true if contact.link == Link::Down => lag_ms_max,
                true => contact.lag_ms + ticks * self.options.tick_ms,
                false => 0,
            };
            lagging.extend((contact.lag_ms >= lag_ms_max && contact.link != Link::Down).then_some(node));
        }
        lagging
    }
}
