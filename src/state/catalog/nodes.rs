//! Applies the commands by which nodes join, leave and rejoin, and groups move between them.
//!
//! These need feature level 2. A joining node receives the id of its catalog replica, which contains its node id. A
//! join is idempotent, because the incarnation identifies the data directory. Node ids are never reused.

use super::command::NodeRegistration;
use super::plan::{ReplicaPlan, LEVEL_OF_REVISIONS};
use super::state::{conflict, Bound};
use super::view::{Catalog, CatalogGroup, CatalogPartition, Change, Members, Node, NodeMark};
use balsa_common::ids::{GroupId, Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::limits::{CATALOG_VOTERS_MAX, NODES_MAX, REPLICAS_MAX};
use balsa_common::results::Rejection;
use balsa_net::tls::TlsMode;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Catalog {
    /// A directory asks for its place. Its node's number is zero if any will do. It takes the place of a known node if
    /// that one is marked as lost, or if `former` is the incarnation that it had until now.
    pub(super) fn join(&mut self, node: NodeRegistration, former: Incarnation) -> Result<u64, Rejection> {
        self.hold_level(&node)?;
        if let Some(known) = self.nodes().find(|known| known.incarnation == node.incarnation).cloned() {
            return match node.id {
                id if id == known.id || id == NodeId::default() => self.catalog_replica(known.id),
                id => Err(Rejection::Conflict { wanted: id.0.into(), actual: known.id.0.into() }),
            };
        }
        let next = self.next_node_number();
        let id = if node.id == NodeId::default() { next } else { node.id };
        match self.node(id) {
            Some(known) => {
                let proven = former != Incarnation::default() && known.incarnation == former;
                if known.mark != NodeMark::Lost && !proven {
                    return Err(conflict(&node.incarnation.0, &known.incarnation.0));
                }
            }
            None if id < next => return Err(Rejection::Conflict { wanted: id.0.into(), actual: next.0.into() }),
            None => Bound::Nodes.hold(self.nodes.len() + 1, NODES_MAX)?,
        }
        self.next_node = next.max(NodeId(id.0.saturating_add(1)));
        self.set_node(NodeRegistration { id, ..node });
        let was_coming = self.is_first_start_pending(id);
        self.set_first_start_pending(id, true);
        if self.node(id).is_some_and(|node| node.mark == NodeMark::Lost) {
            self.mark(id, NodeMark::None);
        }
        let at = self.planned_at();
        let is_concerned =
            |partition: &CatalogPartition| partition.plan.wanted.is_some() || partition.replica_on(id).is_some();
        // A node that never started cannot have hosted its replicas, so its replacement inherits them.
        let concerned = self.partitions().filter(|partition| !was_coming && is_concerned(partition));
        for group in concerned.map(|partition| partition.group).collect::<Vec<_>>() {
            self.change_partition(group, at, |plan, members| plan.replace(members, id));
        }
        self.change_catalog_group(|plan, members| {
            plan.replace(members, id);
            if !plan.nodes(members).contains(&id) {
                let voters = plan.voters(members);
                let learners = plan.nodes(members).into_iter().filter(|node| !voters.contains(node));
                let learners: Vec<NodeId> = learners.chain([id]).collect();
                plan.place(members, &voters, &learners);
            }
        });
        self.catalog_replica(id)
    }

    /// Readmits a former member. Nodes rejoin one at a time: one that was readmitted earlier and is not a voter yet
    /// counts as missing.
    pub(super) fn begin_anew(&mut self, node: NodeRegistration, former: Incarnation) -> Result<u64, Rejection> {
        let known = self.node(node.id).ok_or(Rejection::NotFound)?;
        if known.incarnation == former && known.mark != NodeMark::Lost {
            self.hold_majorities(node.id)?;
        }
        self.join(node, former)
    }

    pub(super) fn give_up_node(&mut self, id: NodeId, of: Incarnation, forced: bool) -> Result<u64, Rejection> {
        let known = self.node(id).ok_or(Rejection::NotFound)?;
        if !forced && known.mark != NodeMark::Lost {
            self.hold_majorities(id)?;
        }
        self.mark_node(id, of, NodeMark::Lost)
    }

    fn hold_majorities(&self, node: NodeId) -> Result<(), Rejection> {
        match self.lost_without(node).len() as u64 {
            lost if lost > 0 => Err(Rejection::Conflict { wanted: 0, actual: lost }),
            _ => Ok(()),
        }
    }

    /// The groups that would have no majority without a node's replicas, the catalog's first. Only voters that are not
    /// lost count, not replicas that are still catching up. A node that has never started hosts no partition.
    #[must_use]
    pub fn lost_without(&self, node: NodeId) -> Vec<GroupId> {
        let is_there = |plan: &ReplicaPlan, members: &Members, replica: &ReplicaId| {
            members.voters.contains(replica) && !plan.is_lost(*replica) && !self.is_lost(replica.node())
        };
        let is_lost = |plan: &ReplicaPlan, members: &Members| {
            let holds = members.voters.iter().any(|voter| voter.node() == node && is_there(plan, members, voter));
            // Members may be further on the way to what is wanted than the catalog has heard.
            let lists = [Some(&members.voters), plan.wanted.as_ref().map(|wanted| &wanted.voters)];
            let lacks_majority = |voters: &Vec<ReplicaId>| {
                let left = voters.iter().filter(|voter| voter.node() != node && is_there(plan, members, voter));
                left.count() <= voters.len() / 2
            };
            holds && lists.into_iter().flatten().any(lacks_majority)
        };
        let catalog = &self.catalog_group;
        let of_catalog = is_lost(&catalog.plan, &catalog.members).then_some(GroupId::CATALOG);
        let partitions = self
            .partitions()
            .filter(|partition| !self.is_first_start_pending(node) && is_lost(&partition.plan, &partition.members));
        of_catalog.into_iter().chain(partitions.map(|partition| partition.group)).collect()
    }

    /// The id of a node's replica of the catalog's group, which says the node's number as well. A node that is about to be
    /// forgotten has none.
    fn catalog_replica(&self, node: NodeId) -> Result<u64, Rejection> {
        let group = &self.catalog_group;
        group.plan.replica_on(&group.members, node).map(|replica| replica.0).ok_or(Rejection::NotFound)
    }

    /// The lowest number above all that were given.
    fn next_node_number(&self) -> NodeId {
        let highest = self.nodes.last().map_or(NodeId::default(), |(highest, _)| *highest);
        self.next_node.max(NodeId(highest.0.saturating_add(1)))
    }

    /// Says what is to become of a node. One that leaves, and has left the catalog's group already, can't stay any more:
    /// it would not hear of it.
    pub(super) fn mark_node(&mut self, id: NodeId, of: Incarnation, mark: NodeMark) -> Result<u64, Rejection> {
        let known = self.node(id).ok_or(Rejection::NotFound)?;
        let present = known.mark;
        if present == mark {
            return Ok(0);
        }
        if mark == NodeMark::Lost && known.incarnation != of && of != Incarnation::default() {
            return Ok(0);
        }
        let group = &self.catalog_group;
        if present == NodeMark::Leaving && !group.plan.nodes(&group.members).contains(&id) {
            return Err(Rejection::NotFound);
        }
        self.mark(id, mark);
        self.record(Change::NodeSet { node: id });
        Ok(0)
    }

    pub(super) fn mark(&mut self, id: NodeId, mark: NodeMark) {
        if let Some(node) = self.node(id).filter(|node| node.mark != mark) {
            let marked = Node { mark, ..Node::clone(node) };
            self.nodes.insert(id, Arc::new(marked));
            self.forget_lost(id);
        }
    }

    /// Whether an operator has declared a node lost, or the cluster no longer knows it.
    #[must_use]
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.node(node).is_none_or(|known| known.mark == NodeMark::Lost) || self.extras.lost.contains(&node)
    }

    /// Whether a partition has no majority without the replicas that were declared lost.
    #[must_use]
    pub fn needs_recovery(&self, partition: &CatalogPartition) -> bool {
        let voters = &partition.members.voters;
        let left = voters.iter().filter(|voter| !partition.plan.is_lost(**voter) && !self.is_lost(voter.node()));
        left.count() <= voters.len() / 2
    }

    /// Marks a node as draining or leaving. If it was declared lost, it stays so.
    pub(super) fn empty_lost(&mut self, id: NodeId, mark: NodeMark) -> Result<u64, Rejection> {
        if !matches!(mark, NodeMark::Draining | NodeMark::Leaving) {
            return Err(Rejection::Malformed);
        }
        let is_lost = self.is_lost(id);
        self.mark_node(id, Incarnation::default(), mark)?;
        if is_lost {
            self.extras_mut().lost.insert(id);
        }
        Ok(0)
    }

    pub(super) fn forget_lost(&mut self, id: NodeId) {
        if self.extras.lost.contains(&id) {
            self.extras_mut().lost.remove(&id);
        }
    }

    /// Forgets a node that holds nothing any more.
    pub(super) fn remove_node(&mut self, id: NodeId) -> Result<u64, Rejection> {
        self.node(id).ok_or(Rejection::NotFound)?;
        let holding = self.groups_with(id).len() as u64;
        if holding > 0 {
            return Err(Rejection::Conflict { wanted: 0, actual: holding });
        }
        self.next_node = self.next_node_number(); // its number is not given again
        self.nodes.remove(&id);
        Arc::make_mut(&mut self.loads).remove(&id);
        self.demoted.remove(&id);
        self.forget_listeners_of(id);
        self.forget_defaults_of(id);
        self.forget_lost(id);
        self.extras_mut().zones.by_node.remove(&id);
        self.set_first_start_pending(id, false);
        self.set_tls(id, TlsMode::Off);
        self.record(Change::NodeSet { node: id });
        Ok(0)
    }

    /// The groups that name a node: as a member, as one to come, or as the last leader that was reported.
    #[must_use]
    pub fn groups_with(&self, node: NodeId) -> Vec<GroupId> {
        let led = |group: GroupId| self.leader(group).is_some_and(|leader| leader.node == node);
        let catalog = &self.catalog_group;
        let of_catalog = catalog.members.on(node) || catalog.plan.replica_on(&catalog.members, node).is_some();
        let partitions = self.partitions().filter(|partition| {
            partition.members.on(node) || partition.replica_on(node).is_some() || led(partition.group)
        });
        let catalog = (of_catalog || led(GroupId::CATALOG)).then_some(GroupId::CATALOG);
        catalog.into_iter().chain(partitions.map(|partition| partition.group)).collect()
    }

    /// A group is to have replicas on these nodes. The first voter should lead. A list that was made before somebody else
    /// changed what the group is to become would take that back unseen: a node that just joined would never hear of the
    /// catalog again.
    pub(super) fn place_replicas(
        &mut self,
        group: GroupId,
        voters: &[NodeId],
        learners: &[NodeId],
        as_of: Option<Revision>,
    ) -> Result<u64, Rejection> {
        let distinct: BTreeSet<NodeId> = voters.iter().chain(learners).copied().collect();
        if voters.is_empty() || distinct.len() < voters.len() + learners.len() {
            return Err(Rejection::Malformed);
        }
        if distinct.iter().any(|node| self.node(*node).is_none()) {
            return Err(Rejection::NotFound);
        }
        if group == GroupId::CATALOG {
            Bound::Replicas.hold(voters.len(), CATALOG_VOTERS_MAX)?;
            self.hold_as_of(&self.catalog_group.plan, as_of)?;
            self.change_catalog_group(|plan, members| plan.place(members, voters, learners));
            return Ok(0);
        }
        let partition = self.partition(group).ok_or(Rejection::NotFound)?.clone();
        Bound::Replicas.hold(distinct.len(), REPLICAS_MAX)?;
        self.hold_as_of(&partition.plan, as_of)?;
        let at = self.planned_at();
        self.change_partition(group, at, |plan, members| plan.place(members, voters, learners));
        if self.partition(group) != Some(&partition) {
            self.record(Change::TopicSet { topic: partition.topic, name: partition.topic_name.clone() });
        }
        Ok(0)
    }

    /// How many replicas each partition of a topic is to have. Others than the catalog see to it.
    pub(super) fn set_replication(&mut self, name: &str, replication: u32) -> Result<u64, Rejection> {
        let topic = self.topic(name).ok_or(Rejection::NotFound)?.clone();
        if replication == 0 {
            return Err(Rejection::Malformed);
        }
        Bound::Replicas.hold(replication as usize, REPLICAS_MAX)?;
        if topic.replication != replication {
            self.hold_replication(replication)?;
        } else if !self.lacks_choice(&topic) {
            return Ok(0);
        }
        let topic = super::view::Topic { replication, ..super::view::Topic::clone(&topic) };
        self.choose_replication(&topic);
        self.set_topic(topic);
        Ok(0)
    }

    /// Refuses what was made from a catalog in which the group was to become something else.
    pub(super) fn hold_as_of(&self, plan: &ReplicaPlan, as_of: Option<Revision>) -> Result<(), Rejection> {
        match as_of {
            Some(as_of) if as_of == Revision::ZERO || as_of > self.revision => Err(Rejection::Malformed),
            Some(as_of) if as_of < plan.since => Err(Rejection::Conflict { wanted: as_of.0, actual: plan.since.0 }),
            _ => Ok(()),
        }
    }

    /// The revision that the next change makes, by which plans remember it; zero below `LEVEL_OF_REVISIONS`.
    pub(super) fn planned_at(&self) -> Revision {
        if !self.supports(LEVEL_OF_REVISIONS) {
            return Revision::ZERO;
        }
        self.revision.next()
    }

    fn change_catalog_group(&mut self, change: impl FnOnce(&mut ReplicaPlan, &Members)) {
        let (before, at) = (self.catalog_group.clone(), self.planned_at());
        let CatalogGroup { plan, members, .. } = Arc::make_mut(&mut self.catalog_group);
        plan.change(at, |plan| change(plan, members));
        if self.catalog_group != before {
            self.record(Change::CatalogGroupSet);
        }
    }
}
