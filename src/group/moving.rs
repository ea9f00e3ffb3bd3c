//! What is next on the way from the members that a group has to those that it is to have. Pure.
//!
//! Newcomers learn first. Once all of them have caught up they take the places of the others in one joint step, so that
//! the group never has fewer voters than it had, and never one that lacks the log. Where no voter stays that could lead
//! there are two steps: for a moment old and new ones vote. The caller does the step and asks again; it may ask a later
//! leader, or want other members meanwhile.

use super::contacts::Round;
use super::machine::StateMachine;
use super::membership::{is_joint, MemberChange};
use super::replica::Replica;
use crate::common::ids::{LogIndex, NodeId, ReplicaId, Term};
use crate::planted;
use raft::eraftpb::ConfState;

/// A group's members, as its leader knows them.
#[derive(Clone, PartialEq, Debug)]
pub struct Membership {
    pub conf: ConfState,
    /// An index at which the configuration was that already.
    pub index: LogIndex,
    /// The term in which it leads.
    pub term: Term,
    /// See [`ReplicaStatus::settled`](super::status::ReplicaStatus::settled).
    pub settled: bool,
    /// How many entries each member is behind, of those that are heard.
    pub lags: Vec<(ReplicaId, u64)>,
    /// Members that the group would not wait for if they voted, the leader among them.
    pub level: Vec<ReplicaId>,
    /// Members that have the log through the last change of members: all that was committed when somebody went out.
    pub current: Vec<ReplicaId>,
}

/// What is next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// The members are those that are wanted, for good.
    Done,
    /// Something has to happen first: these have to catch up, or a change has to settle.
    Wait(Vec<ReplicaId>),
    Change(Vec<MemberChange>),
}

/// See the module's text. Both lists of those wanted are complete: who is in none of them goes.
#[must_use]
pub fn next_step(now: &Membership, voters: &[ReplicaId], learners: &[ReplicaId]) -> Step {
    let conf = &now.conf;
    if is_joint(conf) {
        return Step::Wait(Vec::new());
    }
    let learns = |replica: &ReplicaId| conf.learners.contains(&replica.0);
    let votes = |replica: &ReplicaId| {
        conf.voters.contains(&replica.0) || (planted!("learner-taken-for-a-voter") && learns(replica))
    };
    // They may keep the places of those that come: a node hosts one replica of a group.
    let unwanted = conf.learners.iter().map(|id| ReplicaId(*id));
    let unwanted = unwanted.filter(|replica| !voters.contains(replica) && !learners.contains(replica));
    let unwanted: Vec<MemberChange> = unwanted.map(MemberChange::Remove).collect();
    if !unwanted.is_empty() {
        return Step::Change(unwanted);
    }
    if let Some(new) = voters.iter().chain(learners).find(|replica| !votes(replica) && !learns(replica)) {
        return Step::Change(vec![MemberChange::AddLearner(*new)]);
    }
    let promoted: Vec<ReplicaId> = voters.iter().copied().filter(|replica| !votes(replica)).collect();
    let behind: Vec<ReplicaId> = promoted.iter().filter(|replica| !now.level.contains(replica)).copied().collect();
    if !behind.is_empty() {
        return Step::Wait(behind);
    }
    let can_lead_on = |voter: &ReplicaId| votes(voter) && now.level.contains(voter);
    if !promoted.is_empty() && !voters.iter().any(can_lead_on) {
        // The leader hands over before it goes, and takes no appends meanwhile. To a voter that is down it would do so for ever.
        return Step::Change(promoted.into_iter().map(MemberChange::Promote).collect());
    }
    let members = conf.voters.iter().chain(&conf.learners).map(|id| ReplicaId(*id));
    let leave = members.filter_map(|replica| {
        if voters.contains(&replica) {
            return None;
        }
        match learners.contains(&replica) {
            true => votes(&replica).then_some(MemberChange::Demote(replica)),
            false => Some(MemberChange::Remove(replica)),
        }
    });
    let changes: Vec<MemberChange> = promoted.iter().copied().map(MemberChange::Promote).chain(leave).collect();
    match changes.is_empty() {
        false => Step::Change(changes),
        true if now.settled => Step::Done,
        true => Step::Wait(Vec::new()),
    }
}

impl<S: StateMachine> Replica<S> {
    /// The group's members; `None` unless this replica leads it.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        let status = self.status();
        let behind = |member: &super::status::MemberStatus| {
            let heard = member.id == status.id || self.is_heard(member.id);
            Some((member.id, status.last.0.saturating_sub(member.matched?.0))).filter(|_| heard)
        };
        let lags: Vec<(ReplicaId, u64)> = status.members.iter().filter_map(behind).collect();
        let is_current = |member: &&super::status::MemberStatus| member.matched >= Some(self.last_change);
        let is_level = |member: &ReplicaId| *member == status.id || self.is_level(*member);
        self.is_leader().then(|| Membership {
            conf: self.conf_state().clone(),
            index: self.applied_index(),
            term: status.term,
            settled: status.settled,
            current: status.members.iter().filter(is_current).map(|member| member.id).collect(),
            level: lags.iter().map(|(member, _)| *member).filter(is_level).collect(),
            lags,
        })
    }

    /// Nodes whose members lack more of the log than can be fed within an election timeout, as its leader knows it.
    pub fn fed_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let others = self.contacts.iter().filter(move |_| self.is_leader()).map(|contact| ReplicaId(contact.id));
        others.filter(move |member| !self.is_level(*member)).map(ReplicaId::node)
    }

    /// A member has answered an append.
    pub(super) fn note_fed(&mut self, member: u64) {
        if !self.is_leader() {
            return;
        }
        let (raft, now) = (&self.raw_node.raft, self.ticks);
        let Some(matched) = raft.prs().get(member).map(|progress| progress.matched) else { return };
        let last = raft.raft_log.last_index();
        if let Some(contact) = self.contacts.get_mut(member) {
            contact.round = Some(Round::go_on(contact.round, matched, last, now));
        }
    }

    /// Whether a member has the log, or lacks no more of it than can be fed within an election timeout.
    pub(super) fn is_level(&self, member: ReplicaId) -> bool {
        let raft = &self.raw_node.raft;
        let has_all = raft.prs().get(member.0).is_some_and(|progress| progress.matched == raft.raft_log.last_index());
        let round = self.contacts.get(member.0).and_then(|contact| contact.round);
        has_all
            || planted!("learner-votes-without-the-log")
            || round.is_some_and(|round| round.is_within(self.options.election_ticks as u64, self.ticks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[(u32, u32)]) -> Vec<ReplicaId> {
        ids.iter().map(|(node, generation)| ReplicaId::new(NodeId(*node), *generation)).collect()
    }

    fn members(voters: &[(u32, u32)], learners: &[(u32, u32)]) -> Membership {
        let numbers = |list| ids(list).into_iter().map(|id| id.0).collect::<Vec<u64>>();
        let conf = ConfState::from((numbers(voters), numbers(learners)));
        Membership {
            conf,
            index: LogIndex(5),
            term: Term(2),
            settled: true,
            lags: Vec::new(),
            level: Vec::new(),
            current: Vec::new(),
        }
    }

    #[test]
    fn a_newcomer_learns_catches_up_and_takes_its_place_in_one_step() {
        let wanted = ids(&[(1, 1), (2, 1), (4, 2)]);
        let founded = members(&[(1, 1), (2, 1), (3, 1)], &[]);
        let (old, new) = (ids(&[(3, 1)])[0], ids(&[(4, 2)])[0]);
        assert_eq!(next_step(&founded, &wanted, &[]), Step::Change(vec![MemberChange::AddLearner(new)]));
        let mut learning = members(&[(1, 1), (2, 1), (3, 1)], &[(4, 2)]);
        assert_eq!(next_step(&learning, &wanted, &[]), Step::Wait(vec![new]), "it was not heard yet");
        learning.lags = vec![(new, 3)];
        assert_eq!(next_step(&learning, &wanted, &[]), Step::Wait(vec![new]), "three entries may be large");
        learning.level = vec![new, old];
        let first = Step::Change(vec![MemberChange::Promote(new)]);
        assert_eq!(next_step(&learning, &wanted, &[]), first, "no voter that stays could lead");
        learning.level.push(wanted[0]);
        let both = vec![MemberChange::Promote(new), MemberChange::Remove(old)];
        assert_eq!(next_step(&learning, &wanted, &[]), Step::Change(both));
        let mut done = members(&[(1, 1), (2, 1), (4, 2)], &[]);
        assert_eq!(next_step(&done, &wanted, &[]), Step::Done);
        done.settled = false;
        assert_eq!(next_step(&done, &wanted, &[]), Step::Wait(Vec::new()));
    }

    #[test]
    fn where_nobody_stays_the_new_ones_vote_before_the_old_ones_go() {
        let (old, new) = (ids(&[(1, 1)])[0], ids(&[(2, 2)])[0]);
        let mut now = members(&[(1, 1)], &[(2, 2)]);
        now.level = vec![new];
        assert_eq!(next_step(&now, &[new], &[]), Step::Change(vec![MemberChange::Promote(new)]));
        let now = members(&[(1, 1), (2, 2)], &[]);
        assert_eq!(next_step(&now, &[new], &[]), Step::Change(vec![MemberChange::Remove(old)]));
    }

    #[test]
    fn what_is_half_way_is_left_alone_and_a_plan_that_was_given_up_is_undone() {
        let mut joint = members(&[(1, 1), (4, 2)], &[]);
        joint.conf.voters_outgoing = vec![ids(&[(1, 1)])[0].0];
        assert_eq!(next_step(&joint, &ids(&[(1, 1)]), &[]), Step::Wait(Vec::new()));
        let learning = members(&[(1, 1), (2, 1)], &[(4, 2)]);
        let given_up = next_step(&learning, &ids(&[(1, 1), (2, 1)]), &[]);
        assert_eq!(given_up, Step::Change(vec![MemberChange::Remove(ids(&[(4, 2)])[0])]));
        let demoted = next_step(&members(&[(1, 1), (2, 1)], &[]), &ids(&[(1, 1)]), &ids(&[(2, 1)]));
        assert_eq!(demoted, Step::Change(vec![MemberChange::Demote(ids(&[(2, 1)])[0])]));
    }
}
