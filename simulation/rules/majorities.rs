//! The rule for nodes that rejoin or are declared lost: every Raft group keeps its majority, unless an operator forces
//! the change.
//!
//! Lost replicas are identified by comparing the catalog before and after each command.

use super::plans::of;
use balsa_common::ids::{GroupId, NodeId, ReplicaId};
use balsa_state::catalog::{Catalog, CatalogCommand, NodeMark};
use bytes::Bytes;
use std::collections::BTreeSet;

/// See the module's text.
#[derive(Default)]
pub struct Majorities {
    /// Replicas whose nodes have begun anew.
    lost: BTreeSet<(GroupId, ReplicaId)>,
    /// The first majority that was given up.
    pub given_up: Option<String>,
}

impl Majorities {
    /// The catalog has applied a command.
    pub fn applied(&mut self, command: &Bytes, before: &Catalog, after: &Catalog) {
        for was in before.nodes() {
            let Some(is) = after.node(was.id) else { continue };
            let is_anew = is.incarnation != was.incarnation;
            if was.mark != NodeMark::Lost && (is_anew || is.mark == NodeMark::Lost) && is_unforced(command) {
                let mut needed = voters_on(before, was.id).filter(|voter| self.is_needed(before, *voter));
                if let Some((group, voter)) = needed.next() {
                    let what =
                        format!("node {} is given up, and group {group} has no majority without {voter}", was.id);
                    self.given_up.get_or_insert(what);
                }
            }
            if is_anew {
                self.lost.extend(voters_on(before, was.id));
            }
        }
    }

    fn is_needed(&self, catalog: &Catalog, (group, voter): (GroupId, ReplicaId)) -> bool {
        let Some((plan, members)) = of(catalog, group) else { return false };
        let is_there = |replica: ReplicaId| {
            let is_given_up = catalog.node(replica.node()).is_none_or(|node| node.mark == NodeMark::Lost);
            !is_given_up && !self.lost.contains(&(group, replica))
        };
        let others = members.voters.iter().filter(|other| **other != voter && is_there(**other));
        // A replica that is damaged is lost alone, while its node stays.
        is_there(voter) && !plan.is_lost(voter) && others.count() <= members.voters.len() / 2
    }
}

fn is_unforced(command: &Bytes) -> bool {
    let command = CatalogCommand::decode(command);
    matches!(command, Ok(CatalogCommand::BeginAnew { .. } | CatalogCommand::GiveUpNode { forced: false, .. }))
}

/// A node that has yet to come up holds no partition.
fn voters_on(catalog: &Catalog, node: NodeId) -> impl Iterator<Item = (GroupId, ReplicaId)> + '_ {
    let partitions =
        catalog.partitions().filter(move |_| !catalog.is_first_start_pending(node)).map(|partition| partition.group);
    partitions.chain([GroupId::CATALOG]).filter_map(move |group| {
        let (_, members) = of(catalog, group)?;
        Some((group, *members.voters.iter().find(|voter| voter.node() == node)?))
    })
}
