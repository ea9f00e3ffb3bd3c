//! The rules for Raft group membership in the catalog: a command based on an earlier plan never reverts a later plan,
//! and the catalog knows every voter.
//!
//! Plan changes are detected by comparing the catalog before and after each command, without using the catalog's own
//! record of them.

use super::{Breach, Rules};
use crate::rule;
use balsa_common::ids::{GroupId, NodeId, ReplicaId, Revision};
use balsa_state::catalog::{Catalog, CatalogCommand, Members, ReplicaPlan};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// See the module's text.
#[derive(Default)]
pub struct Plans {
    /// Since when each group is to become what it is to become.
    since: BTreeMap<GroupId, Revision>,
    /// The newest replica of each group that was ever wanted on a node.
    newest: BTreeMap<(GroupId, NodeId), ReplicaId>,
    /// The first plan that was taken back unseen.
    pub overruled: Option<String>,
}

impl Plans {
    /// The catalog has applied a command.
    pub fn applied(&mut self, command: &Bytes, before: &Arc<Catalog>, after: &Arc<Catalog>) {
        if Arc::ptr_eq(before, after) || before.revision() == after.revision() {
            return;
        }
        let made_from = made_from(command);
        let partitions = after.partitions().map(|partition| partition.group);
        for group in partitions.chain([GroupId::CATALOG]).collect::<Vec<_>>() {
            let (Some((plan, members)), was) = (of(after, group), of(before, group)) else { continue };
            if was.is_some_and(|was| was == (plan, members)) {
                continue;
            }
            for replica in plan.wanted.iter().flat_map(|wanted| wanted.replicas()) {
                let newest = self.newest.entry((group, replica.node())).or_insert(replica);
                *newest = replica.max(*newest);
            }
            let since = self.since.get(&group).copied().unwrap_or_default();
            if let Some((_, as_of)) = made_from.filter(|(concerned, as_of)| *concerned == group && *as_of < since) {
                self.overruled.get_or_insert_with(|| {
                    format!("what was made as of {as_of} changes group {group}, whose plan is of {since}")
                });
            }
            if plan.wanted.is_some() && was.is_none_or(|(was, _)| was.wanted != plan.wanted) {
                self.since.insert(group, after.revision());
            }
        }
    }
}

/// The group that a list of replicas or members is about, and the revision that it was made from.
fn made_from(command: &Bytes) -> Option<(GroupId, Revision)> {
    match CatalogCommand::decode(command).ok()? {
        CatalogCommand::PlaceReplicas { group, as_of, .. } | CatalogCommand::ReportMembers { group, as_of, .. } => {
            Some((group, as_of?))
        }
        _ => None,
    }
}

pub(super) fn of(catalog: &Catalog, group: GroupId) -> Option<(&ReplicaPlan, &Members)> {
    if group == GroupId::CATALOG {
        let group = catalog.catalog_group();
        return Some((&group.plan, &group.members));
    }
    catalog.partition(group).map(|partition| (&partition.plan, &*partition.members))
}

impl Rules {
    /// The catalog has applied something.
    pub(super) fn check_plans(&self) -> Result<(), Breach> {
        let Some(agreed) = self.agreed(GroupId::CATALOG).filter(|_| self.has_catalog) else { return Ok(()) };
        let overruled = agreed.plans.overruled.clone().map(|what| (rule::PLAN_OVERRULED, what));
        let given_up = agreed.majorities.given_up.clone().map(|what| (rule::MAJORITY_GIVEN_UP, what));
        overruled.or(given_up).map_or(Ok(()), Err)
    }

    /// Whether a later replica of a group was ever wanted on the node of this one.
    pub fn was_wanted_after(&self, group: GroupId, replica: ReplicaId) -> bool {
        let plans = self.agreed(GroupId::CATALOG).map(|agreed| &agreed.plans);
        plans.and_then(|plans| plans.newest.get(&(group, replica.node()))).is_some_and(|newest| *newest > replica)
    }

    /// The members of a group have changed for the `before`th time, or more often since.
    pub(super) fn check_newcomers(&self, group: GroupId, before: usize) -> Result<(), Breach> {
        let Some(catalog) = self.catalog().filter(|_| self.has_catalog) else { return Ok(()) };
        let (Some(model), Some((_, known))) = (self.groups.get(&group), of(&catalog, group)) else { return Ok(()) };
        let is_known = |voter: &u64| known.replicas().any(|replica| replica == ReplicaId(*voter));
        match model.agreed.new_voters(before).find(|voter| !is_known(voter)) {
            None => Ok(()),
            Some(voter) => {
                let what = format!("replica {} votes, and the catalog knows of {known:?} alone", ReplicaId(voter));
                Err((rule::VOTER_UNKNOWN, what))
            }
        }
    }
}
