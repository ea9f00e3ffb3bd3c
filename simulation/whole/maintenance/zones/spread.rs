//! Follows the committed catalog, and checks how its plans spread voters over zones.

use super::super::Judged;
use crate::rule;
use crate::rules::agreed::Agreed;
use balsa::group::entry;
use balsa::group::observe::Observed;
use balsa::ids::{GroupId, NodeId};
use balsa::state::catalog::{avoids_nodes, Catalog};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct Spread {
    agreed: Option<Agreed>,
    /// Is set once the balancer knows the zones of all nodes.
    pub checks_plans: bool,
}

impl Spread {
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.agreed.as_ref()?.catalog()
    }

    /// Checks one step of a replica of the catalog.
    pub fn step(&mut self, observed: &Observed<'_>) -> Judged {
        if let Observed::Opened { recovered, .. } = observed {
            self.agreed.get_or_insert_with(|| Agreed::new(&recovered.base));
        }
        let Observed::Taken { effects, term, digest, .. } = observed else { return Ok(()) };
        let (Some(agreed), Some(last)) = (&mut self.agreed, effects.frames.last()) else { return Ok(()) };
        for frame in &effects.frames {
            let before = agreed.catalog();
            let is_new = agreed.apply(frame, term.0).map_err(|what| (rule::COMMITTED_CHANGED, what))?;
            if let (true, Some(before), Some(after)) = (is_new && self.checks_plans, before, agreed.catalog()) {
                let mut commands = entry::decode(&frame.data).into_iter().flat_map(|payload| payload.commands);
                check_change(&before, &after, commands.any(|command| avoids_nodes(&command.bytes)))?;
            }
        }
        agreed.state(last.index.0, digest()).map_err(|what| (rule::STATE_DIFFERS, what))
    }
}

fn planned_voters(catalog: &Catalog) -> BTreeMap<GroupId, Vec<NodeId>> {
    let own = catalog.catalog_group();
    let partitions = catalog.partitions().map(|partition| (partition.group, partition.nodes()));
    partitions.chain([(GroupId::CATALOG, own.plan.voters(&own.members))]).collect()
}

/// The largest number of these nodes in one zone; `None` if one of them has no zone.
fn most_in_a_zone(catalog: &Catalog, nodes: &[NodeId]) -> Option<usize> {
    let zones = nodes.iter().map(|node| catalog.zones().of(*node)).collect::<Option<Vec<_>>>()?;
    zones.iter().map(|zone| zones.iter().filter(|other| *other == zone).count()).max()
}

/// The operator moves replicas only within a zone, and drains only while all nodes are up. So only a Raft group that is
/// created while nodes are down needs an exception.
fn check_change(before: &Catalog, after: &Catalog, are_nodes_down: bool) -> Judged {
    let earlier = planned_voters(before);
    for (group, voters) in planned_voters(after) {
        let was = earlier.get(&group);
        let allowed = match was {
            Some(was) => most_in_a_zone(after, was).filter(|_| was.len() == voters.len()),
            None => Some(voters.len() / 2).filter(|_| !are_nodes_down),
        };
        if allowed.is_some() && most_in_a_zone(after, &voters) > allowed {
            return Err((rule::ZONES_SPREAD, format!("group {group} is planned on {voters:?}, and was on {was:?}")));
        }
    }
    Ok(())
}

/// Succeeds if nothing moves, and every Raft group keeps a majority without any one zone.
pub fn check_settled(catalog: &Catalog) -> Result<(), String> {
    if let Some(partition) = catalog.moving().next() {
        return Err(format!("{partition:?} is moving"));
    }
    if let Some(wanted) = &catalog.catalog_group().plan.wanted {
        return Err(format!("the catalog is moving to {wanted:?}"));
    }
    for (group, voters) in planned_voters(catalog) {
        if most_in_a_zone(catalog, &voters).is_none_or(|most| 2 * most >= voters.len()) {
            return Err(format!("group {group} is on {voters:?}"));
        }
    }
    Ok(())
}
