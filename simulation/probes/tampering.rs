//! Planted bugs that alter a replica's turn, messages or base, or imitate defects in the raft crate, which we cannot
//! modify.
//!
//! `group.txt` inserts this module and the calls to it into `src/group`. Each bug behaves as an implementation with
//! that defect would; `cargo sim planted --list` lists them.

use super::effects::Effects;
use super::machine::{EntryStamp, StateMachine};
use super::membership::MemberChange;
use super::replica::Replica;
use balsa_common::ids::Term;
use balsa_storage::journal::base::Base;
use raft::eraftpb::{HardState, Message, MessageType};
use raft::{StateRole, INVALID_ID};

/// Has Raft do something that may end in a campaign. With the bug, all that is committed counts as applied meanwhile.
macro_rules! overlooking_unapplied {
    ($replica:ident, $act:expr) => {{
        let log = &mut $replica.raw_node.raft.raft_log;
        let overlooks = planted!("campaign-with-unapplied-change");
        let applied = overlooks.then(|| std::mem::replace(&mut log.applied, log.committed));
        let done = $act;
        if let Some(applied) = applied {
            $replica.raw_node.raft.raft_log.applied = applied;
        }
        done
    }};
}

/// A hard state as it goes to the disk.
pub(super) fn written(hard_state: HardState) -> HardState {
    match planted!("vote-not-persisted") {
        true => HardState { vote: INVALID_ID, ..hard_state },
        false => hard_state,
    }
}

impl<S: StateMachine> Replica<S> {
    /// Before a turn's effects are collected.
    pub(super) fn tamper_with_commits(&mut self) {
        if planted!("prior-term-committed-by-counting") {
            self.commit_by_counting();
        }
        if planted!("uncommitted-records-visible") {
            self.commit_alone();
        }
    }

    /// Before a change of members is proposed.
    pub(super) fn tamper_with_pending_change(&mut self) {
        if planted!("two-changes-at-once") {
            self.raw_node.raft.pending_conf_index = 0;
        }
    }

    /// Behind the proposal of a change that removes members.
    pub(super) fn tamper_with_removed(&mut self, changes: &[MemberChange]) {
        if !planted!("removed-member-counted") {
            return;
        }
        let last = self.raw_node.raft.raft_log.last_index();
        for change in changes.iter().filter(|change| matches!(change, MemberChange::Remove(_))) {
            if let Some(progress) = self.raw_node.raft.mut_prs().get_mut(change.replica().0) {
                progress.matched = last;
            }
        }
    }

    /// Term, vote and commit as a turn sees them.
    pub(super) fn tampered(&self, mut hard_state: HardState) -> HardState {
        if planted!("term-and-vote-in-two-writes") && hard_state.term != self.term_and_vote.term {
            hard_state.vote = INVALID_ID;
        }
        hard_state
    }

    /// Whether a leader answers reads without asking anybody.
    pub(super) fn answers_reads_alone(&self) -> bool {
        let raft = &self.raw_node.raft;
        let hasty = planted!("read-index-before-term-commit") && !raft.commit_to_current_term();
        raft.state == StateRole::Leader && (hasty || planted!("deposed-leader-answers-locally"))
    }

    /// Before a turn's messages leave.
    pub(super) fn tamper_with_messages(&self, effects: &mut Effects) {
        if [planted!("commit-beyond-last-index"), planted!("commit-beyond-the-matched")].contains(&true) {
            self.unclamp_commits(&mut effects.send_now);
            self.unclamp_commits(&mut effects.send_after_sync);
        }
        if planted!("vote-before-sync") {
            effects.hurry(MessageType::MsgRequestVoteResponse);
        }
        if planted!("append-response-before-sync") {
            effects.hurry(MessageType::MsgAppendResponse);
        }
        if planted!("message-before-vote-synced") {
            effects.hurry(MessageType::MsgRequestVote);
        }
    }

    /// Before Raft is given a message.
    pub(super) fn tamper_before_step(&mut self, message: &Message) {
        if planted!("truncation-into-the-committed") {
            self.truncate_behind(message);
        }
    }

    /// Once Raft has taken a message of that kind.
    pub(super) fn tamper_after_step(&mut self, kind: MessageType) {
        let asks_vote = matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote);
        if planted!("timer-reset-by-refused-vote") && asks_vote {
            self.raw_node.raft.election_elapsed = 0;
        }
    }

    /// The ticks that have elapsed, and the term, role and commit index in which they count. A request can start a campaign, and end
    /// it at once by reporting the commit of a membership change.
    pub(super) fn election_timer(&self) -> (usize, (u64, StateRole, u64)) {
        let raft = &self.raw_node.raft;
        (raft.election_elapsed, (raft.term, raft.state, raft.raft_log.committed))
    }

    /// A request that gets no vote must leave the timer alone. The livelock that follows is too rare to wait for.
    pub(super) fn check_election_timer(&self, before: (usize, (u64, StateRole, u64)), kind: MessageType, from: u64) {
        let gets_no_vote = kind == MessageType::MsgRequestPreVote
            || kind == MessageType::MsgRequestVote && self.raw_node.raft.vote != from;
        let after = self.election_timer();
        assert!(!gets_no_vote || after.1 != before.1 || after.0 >= before.0, "{kind:?} has reset the election timer");
    }

    /// Where a command lies, as the state machine is told.
    pub(super) fn seen_by_machine(&self, mut place: EntryStamp) -> EntryStamp {
        if planted!("session-expiry-by-local-clock") {
            place.timestamp = self.time.now;
        }
        if planted!("dedup-table-only-in-leaders-memory") && !self.is_leader() {
            place.term = Term::ZERO;
        }
        place
    }

    /// A base as it is recorded.
    pub(super) fn recorded(&self, mut base: Base) -> Base {
        let in_term = |index| self.raw_node.raft.raft_log.match_term(index, self.applied.term.0);
        if planted!("applied-index-ahead-of-data") && in_term(base.index.0 + 1) {
            base.index.0 += 1;
        }
        if planted!("applied-index-behind-data") && in_term(base.index.0 - 1) {
            base.index.0 -= 1;
        }
        base
    }
}

impl Effects {
    /// Messages of a kind leave at once instead of after the sync.
    fn hurry(&mut self, kind: MessageType) {
        self.send_now.extend(self.send_after_sync.extract_if(.., |message| message.msg_type() == kind));
    }
}

impl<S: StateMachine> Replica<S> {
    /// A leader commits whatever a majority holds, of whichever term.
    fn commit_by_counting(&mut self) {
        let raft = &mut self.raw_node.raft;
        if raft.state == StateRole::Leader {
            let held = raft.mut_prs().maximal_committed_index().0;
            raft.raft_log.commit_to(held);
        }
    }

    /// A leader commits what its own disk holds.
    fn commit_alone(&mut self) {
        let raft = &mut self.raw_node.raft;
        if raft.state == StateRole::Leader {
            let persisted = raft.raft_log.persisted;
            raft.raft_log.commit_to(persisted);
        }
    }

    /// Heartbeats tell the leader's commit, however far their receiver is.
    fn unclamp_commits(&self, messages: &mut [Message]) {
        let commit = self.raw_node.raft.raft_log.committed;
        let heartbeats = messages.iter_mut().filter(|message| message.msg_type() == MessageType::MsgHeartbeat);
        heartbeats.for_each(|message| message.commit = commit);
    }

    /// An append cuts off all that the log holds behind its entries, whether they contradict it or not.
    fn truncate_behind(&mut self, message: &Message) {
        let raft = &mut self.raw_node.raft;
        let last_new = message.index + message.entries.len() as u64;
        let applies = message.msg_type() == MessageType::MsgAppend && message.term >= raft.term;
        let log = &mut raft.raft_log;
        let follows = log.match_term(message.index, message.log_term) && last_new < log.last_index();
        if applies && follows && !message.entries.is_empty() {
            log.committed = log.committed.min(message.index);
            log.persisted = log.persisted.min(message.index);
            log.append(&message.entries);
        }
    }
}
