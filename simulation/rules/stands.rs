//! A Raft group's actual state: its voters, their data and its leader. The worlds check the nodes' own reports against
//! it.

use super::{GroupModel, Rules};
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_group::observe::Observed;
use balsa_state::catalog::GroupStanding;
use prost::Message as _;
use raft::eraftpb::{ConfChangeType, ConfChangeV2, EntryType};
use std::collections::BTreeSet;

/// A voter of a group.
#[derive(Debug)]
pub struct Voter {
    pub node: u32,
    /// Its files are gone.
    pub is_gone: bool,
    /// Where its log ends on disk.
    pub last: u64,
}

/// See the module's text.
#[derive(Debug)]
pub struct Stands {
    /// Those that go out in a change that is half done among them.
    pub voters: Vec<Voter>,
    /// Somebody learns, or a change is half done.
    pub is_changing: bool,
    /// The node that leads, if one does.
    pub leader: Option<u32>,
    /// The last entry that anybody applied.
    pub committed: u64,
    /// How often the members changed, and a leader was elected.
    pub changes: (usize, usize),
}

impl Stands {
    /// Where its voters are.
    pub fn nodes(&self) -> BTreeSet<u32> {
        self.voters.iter().map(|voter| voter.node).collect()
    }
}

impl Rules {
    /// All groups whose topics were not deleted.
    pub fn standing(&self) -> impl Iterator<Item = (GroupId, Stands)> + '_ {
        let catalog = self.catalog();
        let is_deleted = move |group: GroupId| {
            catalog.as_ref().is_some_and(|catalog| catalog.standing(group) == GroupStanding::Removed)
        };
        let present = self.groups.iter().filter(move |(group, _)| !is_deleted(**group));
        present.map(|(group, model)| (*group, model.stands()))
    }

    /// Learners that a leader lets vote in this step, each with where its log ends on its disk.
    pub fn promoted(&self, group: GroupId, observed: &Observed<'_>) -> Vec<(ReplicaId, u64)> {
        let Observed::Taken { effects, term, leads: true, .. } = observed else { return Vec::new() };
        let Some(model) = self.groups.get(&group) else { return Vec::new() };
        let changes = effects.write.entries.iter().filter(|entry| entry.term == term.0);
        let changes = changes.filter(|entry| entry.entry_type() == EntryType::EntryConfChangeV2);
        let steps = changes.filter_map(|entry| ConfChangeV2::decode(entry.data.clone()).ok());
        let votes =
            steps.flat_map(|change| change.changes).filter(|step| step.change_type() == ConfChangeType::AddNode);
        let learners = &model.agreed.configuration().learners;
        let promoted = votes.map(|step| ReplicaId(step.node_id)).filter(|replica| learners.contains(&replica.0));
        let last = |replica| model.replicas.get(&replica).map_or(0, |replica| replica.durable_end());
        promoted.map(|replica| (replica, last(replica))).collect()
    }

    /// By its committed configuration.
    #[must_use]
    pub fn has_sole_voter(&self, group: GroupId) -> bool {
        let configuration = self.groups.get(&group).map(|model| model.agreed.configuration());
        configuration.is_some_and(|it| it.voters.len() == 1 && it.voters_outgoing.is_empty())
    }
}

impl GroupModel {
    fn stands(&self) -> Stands {
        let conf = self.agreed.configuration();
        let voter = |id: &u64| {
            let id = ReplicaId(*id);
            let known = self.replicas.get(&id);
            let is_gone = self.gone.contains(&id) || known.is_some_and(|replica| replica.is_lost);
            Voter { node: id.node().0, is_gone, last: known.map_or(0, |replica| replica.durable_end()) }
        };
        let leads = |(node, id): (&u32, &ReplicaId)| self.replicas.get(id)?.leads_now().then_some(*node);
        Stands {
            voters: conf.voters.iter().chain(&conf.voters_outgoing).map(voter).collect(),
            is_changing: !conf.voters_outgoing.is_empty() || !conf.learners.is_empty(),
            leader: self.hosted.iter().find_map(leads),
            committed: self.agreed.last(),
            changes: (self.agreed.changes(), self.agreed.leaders.len()),
        }
    }
}
