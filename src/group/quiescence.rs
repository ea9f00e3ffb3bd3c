//! Quiescence: an idle group has no ticks, heartbeats or elections, so an idle partition costs nothing.
//!
//! A leader may quiesce its group when every member has the whole log and knows that it is committed, and no request is
//! pending. It notifies the followers with a last heartbeat that carries [`QUIESCE`]. A follower quiesces if the same
//! conditions are true for it. Otherwise it stays awake, times out and requests votes, which wakes the group. Every
//! message wakes a quiescent replica, except late responses to that heartbeat.
//!
//! A member whose node is down is left out, if the other voters are a majority and no membership change is unsettled. It is
//! never told to quiesce.
//!
//! Failure detection is the driver's job: it wakes a replica when a link to one of its members breaks or reconnects.

use super::contacts::Link;
use super::machine::StateMachine;
use super::replica::Replica;
use raft::eraftpb::{Message, MessageType};
use raft::{StateRole, INVALID_ID};

/// The context of a heartbeat after which its leader is quiescent. Shorter than any context of a read.
const QUIESCE: &[u8] = b"sleep";

/// Whether the group is in use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Quiescence {
    quiescent: bool,
    /// Ticks since something last happened.
    pub(super) idle_ticks: u64,
}

impl<S: StateMachine> Replica<S> {
    /// Whether this replica is quiescent: ticks are nothing to it but the log's time.
    #[must_use]
    pub fn is_quiescent(&self) -> bool {
        self.quiescence.quiescent
    }

    /// Whether nothing has happened to this leader for so many ticks, and its group could quiesce.
    #[must_use]
    pub fn may_quiesce(&self, ticks: u64) -> bool {
        self.quiescence.idle_ticks >= ticks && !self.quiescence.quiescent && self.is_idle()
    }

    /// Whether this leader's group could quiesce: every connected member has and knows all there is, and nobody waits.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let raft = &self.raw_node.raft;
        let last = raft.raft_log.last_index();
        let knows_all = |progress: &raft::Progress| progress.matched == last && progress.committed_index == last;
        self.is_leader()
            && self.may_lead
            && raft.lead_transferee.is_none()
            && self.is_at_rest()
            && raft.prs().iter().all(|(id, progress)| *id == raft.id || self.is_absent(*id) || knows_all(progress))
            && (!self.has_absent() || self.can_spare_absent())
    }

    fn is_absent(&self, id: u64) -> bool {
        self.contacts.get(id).is_some_and(|contact| contact.link == Link::Down)
    }

    pub(super) fn has_absent(&self) -> bool {
        self.contacts.iter().any(|contact| contact.link == Link::Down)
    }

    fn can_spare_absent(&self) -> bool {
        let voters = &self.applied.conf_state.voters;
        voters.iter().filter(|id| !self.is_absent(**id)).count() > voters.len() / 2 && self.is_settled()
    }

    /// Quiesces an idle leader's group.
    ///
    /// # Panics
    /// If the replica is not idle: a member would be left behind.
    pub fn quiesce(&mut self) {
        assert!(self.is_idle(), "a group with pending work must not be quiescent");
        let raft = &mut self.raw_node.raft;
        let (me, term, commit) = (raft.id, raft.term, raft.raft_log.committed);
        for contact in self.contacts.iter_mut() {
            if contact.link == Link::Down {
                // Ticks stop, so it would count as heard and nearly level for ever.
                (contact.heard, contact.round) = (None, None);
                continue;
            }
            let (to, matched) = (contact.id, raft.prs().get(contact.id).map_or(0, |progress| progress.matched));
            let commit = commit.min(matched); // as in every heartbeat
            let mut last = Message { from: me, to, term, commit, context: QUIESCE.into(), ..Message::default() };
            last.set_msg_type(MessageType::MsgHeartbeat);
            raft.msgs.push(last);
        }
        self.lie_down();
    }

    fn lie_down(&mut self) {
        self.quiescence.quiescent = true;
        self.raw_node.mut_store().forget_applied(); // an absent member gets them from the segments
    }

    /// Something happened that concerns this replica: it ticks again. Does nothing to one that is awake.
    pub fn wake(&mut self) {
        self.quiescence.idle_ticks = 0;
        if std::mem::take(&mut self.quiescence.quiescent) {
            // While it was quiescent nobody was to be heard; that is nobody's silence.
            for contact in self.contacts.iter_mut() {
                contact.heard = contact.heard.and(Some(self.ticks));
                contact.waits = true;
                // Raft missed the last response, and would expect the next in less than an election timeout.
                if let Some(progress) = self.raw_node.raft.mut_prs().get_mut(contact.id) {
                    progress.recent_active |= contact.heard.is_some();
                }
            }
        }
    }

    /// Whether a message finds the replica quiescent and should not wake it: the answer to the heartbeat that quiesced
    /// the group.
    pub(super) fn stays_quiescent(&self, message: &Message) -> bool {
        self.quiescence.quiescent
            && message.msg_type() == MessageType::MsgHeartbeatResponse
            && message.term <= self.raw_node.raft.term
    }

    /// The leader of `term` is quiescent behind index `commit`, and so is this follower, unless something is left to do
    /// here.
    pub(super) fn quiesce_with_leader(&mut self, leader: u64, term: u64, commit: u64) {
        let raft = &self.raw_node.raft;
        let follows = raft.state == StateRole::Follower && raft.leader_id == leader && raft.term == term;
        let has_all = raft.raft_log.last_index() == commit;
        if follows && has_all && self.is_at_rest() {
            self.lie_down();
        }
    }

    /// A follower that misses a heartbeat asks its leader before it campaigns. The leader may be quiescent, and well:
    /// its last heartbeat was lost, or the followers were woken without it. Together they would depose it.
    pub(super) fn ask_silent_leader(&mut self) {
        let raft = &mut self.raw_node.raft;
        let follows = raft.state == StateRole::Follower && raft.leader_id != INVALID_ID;
        let timeout = (self.options.heartbeat_ticks as usize + 2).max(self.options.election_ticks / 2);
        if !follows || raft.election_elapsed != timeout {
            return;
        }
        // An answer that acknowledges nothing: it wakes a leader, whose next tick brings a heartbeat.
        let mut answer = Message { from: raft.id, to: raft.leader_id, term: raft.term, ..Message::default() };
        answer.set_msg_type(MessageType::MsgAppendResponse);
        raft.msgs.push(answer);
    }

    /// Whether all there is is committed, applied and durable, and nobody waits for this replica.
    fn is_at_rest(&self) -> bool {
        let log = &self.raw_node.raft.raft_log;
        log.last_index() == log.committed
            && self.applied.index.0 == log.committed
            && self.unsynced_log.is_none()
            && self.term_and_vote.unsynced.is_none()
            && self.installing.is_none()
            && !self.left
            && self.proposals.count() == 0
            && self.reads.count() == 0
    }
}

/// Whether a message asks its receiver to quiesce.
#[must_use]
pub fn asks_to_quiesce(message: &Message) -> bool {
    message.msg_type() == MessageType::MsgHeartbeat && message.context == QUIESCE
}

/// Whether its sender missed its leader: one that asks for a heartbeat, see [`Replica::ask_silent_leader`], or for
/// votes.
pub(super) fn asks_for_heartbeat(message: &Message) -> bool {
    match message.msg_type() {
        MessageType::MsgAppendResponse => message.index == 0 && !message.reject,
        MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => true,
        _ => false,
    }
}

/// Takes that request out of a message, which is an ordinary heartbeat then; whether there was one.
pub(crate) fn take_quiesce(message: &mut Message) -> bool {
    let asks = asks_to_quiesce(message);
    if asks {
        message.context = Default::default();
    }
    asks
}
