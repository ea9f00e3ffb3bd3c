//! The rules for removing replicas: a removed replica must not be a voter, or have the only copy of acknowledged data.
//!
//! The catalog's reference state machine determines whether a Raft group was deleted, since it has applied everything
//! that any node can know.

use super::{Breach, GroupModel, Rules};
use crate::rule;
use balsa_common::ids::{GroupId, ReplicaId};
use balsa_state::catalog::GroupStanding;

impl Rules {
    /// Whether a group's topic was deleted.
    pub fn is_deleted(&self, group: GroupId) -> bool {
        self.catalog().is_some_and(|catalog| catalog.standing(group) == GroupStanding::Removed)
    }

    /// A node lets its replica of a group go, with its files.
    pub(super) fn goes(&mut self, node: u32, group: GroupId) -> Result<(), Breach> {
        let is_deleted = self.is_deleted(group);
        let Some(model) = self.groups.get_mut(&group) else { return Ok(()) };
        let Some(id) = model.hosted.remove(&node) else { return Ok(()) };
        model.gone.insert(id);
        match is_deleted || !self.has_catalog {
            true => Ok(()),
            false => model.check_voters().and_then(|()| model.check_copies(id)),
        }
    }

    /// Members may have changed.
    pub(super) fn check_members(&self, group: GroupId) -> Result<(), Breach> {
        let Some(model) = self.groups.get(&group) else { return Ok(()) };
        match model.check_voters() {
            Err(_) if !self.has_catalog || self.is_deleted(group) => Ok(()),
            checked => checked,
        }
    }
}

impl GroupModel {
    /// A voter that is gone never votes again: enough of them, and the group has no majority any more.
    fn check_voters(&self) -> Result<(), Breach> {
        let conf = self.agreed.configuration();
        let mut voters = conf.voters.iter().chain(&conf.voters_outgoing).map(|id| ReplicaId(*id));
        let Some(gone) = voters.find(|voter| self.gone.contains(voter)) else { return Ok(()) };
        let what = format!("replica {gone} was removed, and votes in the committed configuration {conf:?}");
        Err((rule::VOTER_REMOVED, what))
    }

    /// What it had of the log somebody else has.
    fn check_copies(&self, id: ReplicaId) -> Result<(), Breach> {
        let Some(mut last) = self.replicas.get(&id).map(|gone| gone.durable_end().min(self.agreed.last())) else {
            return Ok(());
        };
        let had = |index: u64| {
            let term = self.agreed.at(index)?.term;
            self.replicas.get(&id).filter(|gone| gone.has(index, term)).map(|_| term)
        };
        while last > 0 && had(last).is_none() {
            last -= 1;
        }
        let Some(term) = had(last) else { return Ok(()) };
        let mut others = self.replicas.iter().filter(|(other, _)| !self.gone.contains(other));
        if others.any(|(_, other)| !other.is_lost && other.has(last, term)) {
            return Ok(());
        }
        let what = format!("replica {id} was removed, and nobody else has what was committed at {last}/{term}");
        Err((rule::LAST_COPY, what))
    }
}
