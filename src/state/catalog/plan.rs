//! A Raft group's reassignment plan: its target replicas, as opposed to its current members.
//!
//! Only this module assigns replica ids, so none is reused, and a damaged or restored disk cannot revive an old voter.
//! The group's leader executes the plan (`node::tasks::moves`). A plan may be changed at any time, even halfway.
//!
//! From feature level 3, the leader's reports name the catalog revision that they are based on. The catalog can then
//! tell which replicas are permanently gone; see [`ReplicaPlan::has_left`].

use super::view::Members;
use balsa_common::ids::{NodeId, ReplicaId, Revision};
use balsa_common::level::Level;
use balsa_common::limits::REPLICAS_MAX;

/// From this level on plans, and reports of members, name the revision that they were made from.
pub const LEVEL_OF_REVISIONS: Level = Level(3);

/// The replicas that a group is to have. Both lists ascend.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Wanted {
    pub voters: Vec<ReplicaId>,
    /// Those that learn the log without a vote.
    pub learners: Vec<ReplicaId>,
}

/// How a group's replicas are to change, and what was given out for them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaPlan {
    /// The highest generation that a replica of the group was given.
    pub generation: u32,
    /// The preferred leader; `None` means the first initial replica.
    pub preferred: Option<NodeId>,
    /// Replicas whose directories are gone, the last of each node; those that it had before are gone as well, whether the
    /// catalog ever heard of them or not. They count as members until they are taken out, and never answer again.
    pub lost: Vec<ReplicaId>,
    /// What the members are to become, as long as they are something else.
    pub wanted: Option<Wanted>,
    /// The revision at which that last became something else; zero if it was before `LEVEL_OF_REVISIONS`.
    pub since: Revision,
    /// The revision that the last report of the members was made from; zero if it named none.
    pub reported: Revision,
}

impl Default for ReplicaPlan {
    /// The plan of a newly created group.
    fn default() -> ReplicaPlan {
        let (since, reported) = (Revision::ZERO, Revision::ZERO);
        ReplicaPlan { generation: 1, preferred: None, lost: Vec::new(), wanted: None, since, reported }
    }
}

impl Wanted {
    /// All of them.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Whether the members are these.
    #[must_use]
    pub fn is(&self, members: &Members) -> bool {
        members.outgoing.is_empty() && self.voters == members.voters && self.learners == members.learners
    }
}

impl ReplicaPlan {
    /// Whether this is the plan of a newly created group, ignoring its revisions.
    pub(super) fn is_founding(&self) -> bool {
        let ReplicaPlan { generation, preferred, lost, wanted, .. } = self;
        *generation == 1 && preferred.is_none() && lost.is_empty() && wanted.is_none()
    }

    pub(super) fn has_revisions(&self) -> bool {
        self.since.max(self.reported) > Revision::ZERO
    }

    /// The replica that a node is to host: one that comes, or a member that is not lost.
    #[must_use]
    pub fn replica_on(&self, members: &Members, node: NodeId) -> Option<ReplicaId> {
        let to_come = self.wanted.iter().flat_map(Wanted::replicas).find(|replica| replica.node() == node);
        to_come.or_else(|| self.alive(members).find(|replica| replica.node() == node))
    }

    /// Whether a replica is no member, nor to become one, as far as the catalog has heard.
    #[must_use]
    pub fn omits(&self, members: &Members, replica: ReplicaId) -> bool {
        let is_known = replica.generation() <= self.generation; // else this catalog is older than the replica
        let mut named = members.replicas().chain(self.wanted.iter().flat_map(Wanted::replicas));
        is_known && !named.any(|one| one == replica)
    }

    /// Whether a replica is out for good, so that nobody will ever ask for its vote or its log.
    ///
    /// Silence is no proof, nor is what the replica itself knows: a leader may have made it a voter on the strength of an
    /// earlier plan, and it may not have come to that entry. So the group's leader has to have reported members without
    /// it, which are settled, and to have known the plan without it. No later plan names its id.
    #[must_use]
    pub fn has_left(&self, members: &Members, replica: ReplicaId) -> bool {
        // As long as a member is lost, who went out before may have what that one had, unless its own place is wanted.
        let is_spare = members.voters.iter().any(|voter| self.is_lost(*voter));
        let is_kept = is_spare && self.replica_on(members, replica.node()).is_none();
        self.omits(members, replica) && self.is_reported() && !is_kept
    }

    /// Whether the last report of the members was made in knowledge of what is wanted now.
    #[must_use]
    pub fn is_reported(&self) -> bool {
        self.reported > Revision::ZERO && self.reported >= self.since
    }

    /// Whether replicas may wait somewhere for a report that lets them go, though nothing is to change.
    #[must_use]
    pub fn lacks_report(&self) -> bool {
        self.generation > 1 && !self.is_reported()
    }

    /// Changes the plan, at a revision that is zero below `LEVEL_OF_REVISIONS`.
    pub(super) fn change(&mut self, at: Revision, change: impl FnOnce(&mut ReplicaPlan)) {
        let before = self.wanted.clone();
        change(self);
        // A plan that is carried out wants what it wanted.
        if self.wanted.is_some() && self.wanted != before {
            self.since = at;
        }
    }

    /// The group's nodes once the plan is complete, ascending and without duplicates.
    #[must_use]
    pub fn nodes(&self, members: &Members) -> Vec<NodeId> {
        let Some(wanted) = &self.wanted else { return members.nodes() };
        let mut nodes: Vec<NodeId> = wanted.replicas().map(ReplicaId::node).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The nodes whose replicas will vote.
    #[must_use]
    pub fn voters(&self, members: &Members) -> Vec<NodeId> {
        let voters = self.wanted.as_ref().map_or(&members.voters, |wanted| &wanted.voters);
        let mut nodes: Vec<NodeId> = voters.iter().map(|replica| replica.node()).collect();
        nodes.sort_unstable();
        nodes
    }

    fn alive<'a>(&'a self, members: &'a Members) -> impl Iterator<Item = ReplicaId> + 'a {
        members.replicas().filter(|replica| !self.is_lost(*replica))
    }

    /// Whether a replica's directory is gone: it will never answer again.
    #[must_use]
    pub fn is_lost(&self, replica: ReplicaId) -> bool {
        let covers = |lost: &ReplicaId| lost.node() == replica.node() && replica.generation() <= lost.generation();
        self.lost.iter().any(covers)
    }

    /// Whether the members are already what they were to become.
    pub(super) fn is_carried_out(&self, members: &Members) -> bool {
        self.wanted.as_ref().is_some_and(|wanted| wanted.is(members))
    }

    /// The group is to have replicas on these nodes: those that are there stay, the others are new. The first voter
    /// should lead.
    pub(super) fn place(&mut self, members: &Members, voters: &[NodeId], learners: &[NodeId]) {
        let mut replicas = |nodes: &[NodeId]| {
            let mut replicas: Vec<ReplicaId> = nodes.iter().map(|node| self.take(members, *node)).collect();
            replicas.sort_unstable();
            replicas
        };
        let wanted = Wanted { voters: replicas(voters), learners: replicas(learners) };
        self.preferred = voters.first().copied();
        // A cancelled plan may be half executed, so it ends only when the group's leader reports.
        let is_begun = self.wanted.is_some();
        self.wanted = Some(wanted).filter(|wanted| is_begun || !wanted.is(members));
    }

    /// The replica on a node, or the next one that was never given.
    fn take(&mut self, members: &Members, node: NodeId) -> ReplicaId {
        self.replica_on(members, node).unwrap_or_else(|| self.give(node))
    }

    fn give(&mut self, node: NodeId) -> ReplicaId {
        self.generation += 1;
        ReplicaId::new(node, self.generation)
    }

    /// Replaces the lost replica of a node that rejoins with an empty directory. During a reassignment, the catalog may
    /// not know of that replica yet.
    pub(super) fn replace(&mut self, members: &Members, node: NodeId) {
        let old = self.replica_on(members, node);
        if old.is_none() && self.wanted.is_none() {
            return;
        }
        let gone = ReplicaId::new(node, self.generation);
        if let Some(old) = old {
            let new = self.give(node);
            let mut wanted = self.wanted.take().unwrap_or_else(|| {
                let alive = |list: &[ReplicaId]| list.iter().copied().filter(|id| !self.is_lost(*id)).collect();
                Wanted { voters: alive(&members.voters), learners: alive(&members.learners) }
            });
            for list in [&mut wanted.voters, &mut wanted.learners] {
                list.iter_mut().filter(|replica| **replica == old).for_each(|replica| *replica = new);
                list.sort_unstable();
            }
            self.wanted = Some(wanted);
        }
        self.lost.retain(|lost| lost.node() != node);
        self.lost.push(gone);
        self.lost.sort_unstable();
        self.forget_lost(members);
    }

    /// The group has these members now. A replica that votes may be news: its node was given another one meanwhile, and
    /// hosts the one that it has.
    pub(super) fn changed(&mut self, members: &Members) {
        let voting: Vec<ReplicaId> = members.voters.iter().copied().filter(|voter| !self.is_lost(*voter)).collect();
        if let Some(wanted) = &mut self.wanted {
            for list in [&mut wanted.voters, &mut wanted.learners] {
                for replica in list.iter_mut() {
                    let there = voting.iter().find(|voter| voter.node() == replica.node());
                    *replica = there.copied().unwrap_or(*replica);
                }
                list.sort_unstable();
            }
        }
        self.wanted = self.wanted.take().filter(|wanted| !wanted.is(members));
        self.forget_lost(members);
    }

    /// Lost replicas are remembered until the plan is carried out, and if there are too many, those of members alone.
    fn forget_lost(&mut self, members: &Members) {
        if self.wanted.is_none() {
            self.lost.clear();
        } else if self.lost.len() > REPLICAS_MAX {
            self.lost.retain(|lost| members.on(lost.node()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use balsa_common::ids::LogIndex;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn ids(ids: &[(u32, u32)]) -> Vec<ReplicaId> {
        ids.iter().map(|(node, generation)| ReplicaId::new(NodeId(*node), *generation)).collect()
    }

    #[test]
    fn who_is_there_stays_and_who_comes_gets_an_id_that_nobody_had() {
        let (mut plan, founded) = (ReplicaPlan::default(), Members::founding(&nodes(&[1, 2, 3])));
        plan.place(&founded, &nodes(&[3, 1, 4]), &[]);
        assert_eq!(plan.wanted.as_ref().unwrap().voters, ids(&[(1, 1), (3, 1), (4, 2)]));
        assert_eq!((plan.preferred, plan.nodes(&founded)), (Some(NodeId(3)), nodes(&[1, 3, 4])));
        assert_eq!(plan.replica_on(&founded, NodeId(2)), Some(ids(&[(2, 1)])[0]), "it serves until it is taken out");

        plan.place(&founded, &nodes(&[1, 2, 3]), &[]);
        assert!(plan.wanted.as_ref().unwrap().is(&founded), "the new one may be a member by now");
        plan.changed(&founded);
        assert_eq!(plan.wanted, None);
        plan.place(&founded, &nodes(&[1, 2, 4]), &[]);
        assert_eq!(plan.replica_on(&founded, NodeId(4)), Some(ids(&[(4, 3)])[0]), "another one than before");
    }

    #[test]
    fn a_lost_replica_is_replaced_in_its_place_and_forgotten_once_it_is_out() {
        let (mut plan, founded) = (ReplicaPlan::default(), Members::founding(&nodes(&[1, 2, 3])));
        plan.replace(&founded, NodeId(9));
        assert_eq!(plan, ReplicaPlan::default());
        plan.replace(&founded, NodeId(2));
        plan.replace(&founded, NodeId(2)); // lost again on the way
        assert_eq!(plan.wanted.as_ref().unwrap().voters, ids(&[(1, 1), (3, 1), (2, 3)]));
        assert_eq!(plan.voters(&founded), nodes(&[1, 2, 3]));
        assert_eq!(plan.lost, ids(&[(2, 2)]), "and what came before it");
        let half = Members { index: LogIndex(9), learners: ids(&[(2, 3)]), ..founded };
        plan.changed(&half);
        assert!(plan.wanted.is_some() && plan.lost.len() == 1);
        let done = Members { index: LogIndex(11), voters: ids(&[(1, 1), (3, 1), (2, 3)]), ..Members::default() };
        plan.changed(&done);
        assert_eq!(plan, ReplicaPlan { generation: 3, ..ReplicaPlan::default() });
    }

    #[test]
    fn a_replica_has_left_once_its_leader_knew_that_it_is_not_wanted() {
        let (mut plan, founded) = (ReplicaPlan::default(), Members::founding(&nodes(&[1])));
        let newcomer = ids(&[(2, 2)])[0];
        assert!(!plan.has_left(&founded, newcomer), "a later catalog may know it");
        plan.change(Revision(5), |plan| plan.place(&founded, &nodes(&[2]), &[]));
        plan.reported = Revision(5);
        assert!(!plan.has_left(&founded, newcomer));
        plan.change(Revision(6), |plan| plan.place(&founded, &nodes(&[1]), &[]));
        assert!(!plan.has_left(&founded, newcomer), "it may vote by now");
        plan.reported = Revision(6);
        plan.change(Revision(7), |plan| plan.changed(&founded));
        assert!(plan.wanted.is_none() && plan.has_left(&founded, newcomer));
        assert!(!plan.has_left(&founded, ids(&[(1, 1)])[0]));
    }

    #[test]
    fn who_went_out_stays_as_long_as_the_one_that_came_for_it_is_lost() {
        let (mut plan, founded) = (ReplicaPlan::default(), Members::founding(&nodes(&[1, 2, 3])));
        let old = ids(&[(3, 1)])[0];
        plan.change(Revision(5), |plan| plan.place(&founded, &nodes(&[1, 2, 4]), &[]));
        let moved = Members { voters: ids(&[(1, 1), (2, 1), (4, 2)]), ..founded.clone() };
        plan.change(Revision(6), |plan| plan.replace(&founded, NodeId(4)));
        plan.reported = Revision(6);
        plan.change(Revision(7), |plan| plan.changed(&moved));
        assert!(!plan.has_left(&moved, old), "two nodes have the log, and it is the third");
        let mut back = plan.clone();
        back.change(Revision(8), |plan| plan.place(&moved, &nodes(&[1, 2, 3]), &[]));
        back.reported = Revision(8);
        assert!(back.has_left(&moved, old), "it stands in the way of its successor on that node");
        let healed = Members { voters: ids(&[(1, 1), (2, 1), (4, 3)]), ..founded.clone() };
        plan.change(Revision(8), |plan| plan.changed(&healed));
        assert!(plan.wanted.is_none() && plan.has_left(&healed, old));
    }

    #[test]
    fn a_voter_that_the_catalog_hears_of_late_keeps_its_place_unless_it_is_lost() {
        let (mut plan, founded) = (ReplicaPlan::default(), Members::founding(&nodes(&[1, 2, 3])));
        plan.place(&founded, &nodes(&[1, 2, 4]), &[]);
        plan.place(&founded, &nodes(&[1, 2, 3]), &[]);
        plan.place(&founded, &nodes(&[1, 2, 4]), &[]);
        assert_eq!(plan.replica_on(&founded, NodeId(4)), Some(ids(&[(4, 3)])[0]));
        let (mut anew, mut taken_back) = (plan.clone(), plan.clone());
        let (voters, learners) = (ids(&[(1, 1), (2, 1), (4, 2)]), ids(&[(4, 3)]));
        let heard = Members { index: LogIndex(9), voters, learners, ..Members::default() };
        plan.changed(&heard);
        assert_eq!(plan.wanted.as_ref().unwrap().voters, heard.voters);

        anew.replace(&founded, NodeId(4)); // before anybody heard of its vote
        anew.changed(&heard);
        assert_eq!(anew.wanted.as_ref().unwrap().voters, ids(&[(1, 1), (2, 1), (4, 4)]));
        anew.place(&heard, &nodes(&[1, 2, 3]), &[]);
        anew.place(&heard, &nodes(&[1, 2, 4]), &[]);
        assert_eq!(anew.replica_on(&heard, NodeId(4)), Some(ids(&[(4, 6)])[0]));

        taken_back.place(&founded, &nodes(&[1, 2, 3]), &[]);
        taken_back.replace(&founded, NodeId(4));
        taken_back.place(&founded, &nodes(&[1, 2, 4]), &[]);
        taken_back.changed(&heard);
        assert_eq!(taken_back.wanted.as_ref().unwrap().voters, ids(&[(1, 1), (2, 1), (4, 4)]));
    }
}
