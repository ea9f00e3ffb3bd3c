//! Computes the next step from a group's current members to its target members. Pure.
//!
//! New replicas start as learners. Once all have caught up, they replace the old voters in one joint step, so the group
//! never has fewer voters than before, nor a voter without the log. If no remaining voter could lead, there are two
//! steps, and old and new replicas briefly vote together. The caller executes the step and asks again; the leader or
//! the target may change in between.
//!
//! No step produces a set of voters without a live majority, because such a group could not even undo the step.

use super::contacts::Round;
use super::machine::StateMachine;
use super::membership::{is_joint, MemberChange};
use super::replica::Replica;
use balsa_common::ids::{LogIndex, NodeId, ReplicaId, Term};
use raft::eraftpb::ConfState;
use std::collections::BTreeSet;

/// A member that gets within so long what it lacks is not told of: under load a healthy one often takes an election timeout.
const FED_WITHIN_MS: u64 = 2_000;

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
    /// Something has to happen first: these have to catch up or to come back, or a change has to settle.
    Wait(Vec<ReplicaId>),
    Change(Vec<MemberChange>),
}

/// See the module documentation. Both target lists are complete: a member that is in neither is removed.
///
/// `there` are the nodes that are reachable and not declared lost. The leader's own view is not enough, because a dead
/// node counts as responsive for one more election timeout.
#[must_use]
pub fn next_step(now: &Membership, voters: &[ReplicaId], learners: &[ReplicaId], there: &BTreeSet<NodeId>) -> Step {
    let step = step_towards(now, voters, learners);
    let Step::Change(changes) = &step else { return step };
    let before: BTreeSet<ReplicaId> = now.conf.voters.iter().map(|id| ReplicaId(*id)).collect();
    let mut after = before.clone();
    for change in changes {
        match change {
            MemberChange::Promote(replica) => after.insert(*replica),
            MemberChange::Demote(replica) | MemberChange::Remove(replica) => after.remove(replica),
            MemberChange::AddLearner(_) => false,
        };
    }
    let is_there =
        |voter: &ReplicaId| there.contains(&voter.node()) && now.lags.iter().any(|(heard, _)| heard == voter);
    let missing: Vec<ReplicaId> = after.iter().copied().filter(|voter| !is_there(voter)).collect();
    match after != before && !missing.is_empty() && missing.len() * 2 >= after.len() {
        true => Step::Wait(missing),
        false => step,
    }
}

fn step_towards(now: &Membership, voters: &[ReplicaId], learners: &[ReplicaId]) -> Step {
    let conf = &now.conf;
    if is_joint(conf) {
        return Step::Wait(Vec::new());
    }
    let learns = |replica: &ReplicaId| conf.learners.contains(&replica.0);
    let votes = |replica: &ReplicaId| conf.voters.contains(&replica.0);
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

    /// Nodes whose members, according to the leader, lag too far to catch up quickly.
    pub(crate) fn fed_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let others = self.contacts.iter().filter(move |_| self.is_leader()).map(|contact| ReplicaId(contact.id));
        let ticks = (self.options.election_ticks as u64).max(FED_WITHIN_MS / self.options.tick_ms.max(1));
        others.filter(move |member| !self.is_level_within(*member, ticks)).map(ReplicaId::node)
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

    /// An entry was appended.
    pub(super) fn begin_rounds(&mut self) {
        let now = self.ticks;
        self.contacts.iter_mut().filter_map(|contact| contact.round.as_mut()).for_each(|round| round.begin(now));
    }

    /// Whether a member is up to date, or can catch up within an election timeout.
    pub(super) fn is_level(&self, member: ReplicaId) -> bool {
        self.is_level_within(member, self.options.election_ticks as u64)
    }

    fn is_level_within(&self, member: ReplicaId, ticks: u64) -> bool {
        let raft = &self.raw_node.raft;
        let has_all = raft.prs().get(member.0).is_some_and(|progress| progress.matched == raft.raft_log.last_index());
        let round = self.contacts.get(member.0).and_then(|contact| contact.round);
        has_all || round.is_some_and(|round| round.is_within(ticks, self.ticks))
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
            lags: ids(voters).into_iter().chain(ids(learners)).map(|member| (member, 0)).collect(),
            level: Vec::new(),
            current: Vec::new(),
        }
    }

    /// While all nodes are there.
    fn next_step(now: &Membership, voters: &[ReplicaId], learners: &[ReplicaId]) -> Step {
        super::next_step(now, voters, learners, &(1..=5).map(NodeId).collect())
    }

    #[test]
    fn no_step_leads_to_voters_of_whom_no_majority_is_there() {
        let (mut now, wanted) = (members(&[(1, 1), (2, 1), (3, 1)], &[]), ids(&[(1, 1), (2, 1)]));
        let (waits, third) = (Step::Wait(vec![wanted[0]]), ids(&[(3, 1)]));
        let without_first = (2..=5).map(NodeId).collect();
        assert_eq!(super::next_step(&now, &wanted, &[], &without_first), waits, "it has died, and counts as heard");
        assert_eq!(super::next_step(&now, &wanted, &third, &without_first), waits, "nor is the third demoted");
        assert_eq!(next_step(&now, &wanted, &[]), Step::Change(vec![MemberChange::Remove(third[0])]));
        now.lags = vec![(wanted[1], 0)];
        assert_eq!(next_step(&now, &wanted, &[]), waits, "the third may be late, and the first gone");

        let now = members(&[(1, 1), (2, 1), (3, 1)], &[]);
        let removed = super::next_step(&now, &ids(&[(2, 1), (3, 1)]), &[], &without_first);
        assert_eq!(removed, Step::Change(vec![MemberChange::Remove(wanted[0])]), "the dead one may go");
        let (mut now, moved) = (members(&[(1, 1), (2, 1), (3, 1)], &[(4, 2)]), ids(&[(1, 1), (2, 1), (4, 2)]));
        now.level = moved[1..].to_vec();
        let both = vec![MemberChange::Promote(moved[2]), MemberChange::Remove(third[0])];
        assert_eq!(super::next_step(&now, &moved, &[], &without_first), Step::Change(both), "two of three are there");
    }

    #[test]
    fn a_newcomer_learns_catches_up_and_takes_its_place_in_one_step() {
        let wanted = ids(&[(1, 1), (2, 1), (4, 2)]);
        let founded = members(&[(1, 1), (2, 1), (3, 1)], &[]);
        let (old, new) = (ids(&[(3, 1)])[0], ids(&[(4, 2)])[0]);
        assert_eq!(next_step(&founded, &wanted, &[]), Step::Change(vec![MemberChange::AddLearner(new)]));
        let mut learning = members(&[(1, 1), (2, 1), (3, 1)], &[(4, 2)]);
        learning.lags.pop();
        assert_eq!(next_step(&learning, &wanted, &[]), Step::Wait(vec![new]), "it was not heard yet");
        learning.lags.push((new, 3));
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
