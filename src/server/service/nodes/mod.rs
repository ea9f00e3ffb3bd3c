//! Joins, drains, removes and replaces nodes, and moves partitions between them.
//!
//! This module validates an operator's request and reports its consequences. The catalog records the request, and the
//! nodes carry it out (`node::tasks::moves`).
//!
//! [`Nodes`] owns no state, and proposes only to the catalog. It calls these capabilities: `access`, `topics`.

mod elections;
mod floor;
mod maintenance;
mod reassignments;
mod space;

pub use elections::{Election, Quorum, QuorumMember};
pub use reassignments::Reassignment;

use super::error::at_most;
use super::{Agreed, Cause, Service, ServiceError, Target};
use crate::router::{RouteError, Router};
use balsa_access::Operation;
use balsa_client::{self as client, JoinAnswer, JoinRequest, Layout, NodeEntry, NodeState, PlannedMove, PlannedMoves};
use balsa_common::ids::{GroupId, Incarnation, NodeId, ReplicaId, Revision};
use balsa_common::level::Program;
use balsa_common::limits::{REPLICAS_MAX, VERSION_BYTES_MAX};
use balsa_common::results::Rejection;
use balsa_common::telemetry::listed;
use balsa_monitoring::problem::named;
use balsa_monitoring::zones;
use balsa_net::tls::TlsMode;
use balsa_peers::is_address;
use balsa_state::catalog::{
    balance, check_in_sync_min, Catalog, CatalogCommand, CatalogPartition, Node, NodeMark, NodeRegistration,
    RecoveryCommand, IN_SYNC_MIN,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Moves that one answer names.
const MOVES_TOLD_MAX: usize = 1_000;
/// How often a move is tried that crosses another one of the same partition.
const MOVE_TRIES: usize = 5;

/// Changes the cluster's nodes, and the replicas and leaders on them.
#[derive(Clone, Copy)]
pub struct Nodes<'a> {
    service: &'a Service,
    router: &'a Router,
}

impl Service {
    #[inline]
    #[must_use]
    pub fn nodes(&self) -> Nodes<'_> {
        Nodes { service: self, router: self.router() }
    }
}

impl Nodes<'_> {
    /// Takes a node in, and tells it its place. A node that asks again is told the same.
    ///
    /// # Errors
    /// If its number belongs to another directory, or to none any more.
    pub async fn join(self, asked: JoinRequest) -> Result<JoinAnswer, ServiceError> {
        self.service.access().permit_node()?;
        let action = format!("admit a node at {:.300}", asked.peer_address);
        self.service.access().audited_for(Some(asked.incarnation), action, self.admit_node(asked)).await
    }

    async fn admit_node(self, asked: JoinRequest) -> Result<JoinAnswer, ServiceError> {
        let JoinRequest { node, incarnation, former, client_address, peer_address, version, tls_nodes } = asked;
        for address in [&client_address, &peer_address] {
            if !is_address(address) {
                return Err(Cause::Invalid(format!("{address:?} is not a valid node address")).into());
            }
        }
        if version.len() > VERSION_BYTES_MAX {
            return Err(Cause::Invalid("the version is too long".into()).into());
        }
        let catalog = self.service.newest_catalog().await?;
        hold_tls(&catalog, tls_nodes)?;
        let level = catalog.level();
        let mine = catalog.node(self.service.node()).map(|node| node.peer_address.to_string()).unwrap_or_default();
        if Program::registered(&version).written < level {
            let (replica, revision) = (ReplicaId::default(), Revision::ZERO);
            return Ok(JoinAnswer { level, replica, revision, peer_address: mine });
        }
        // The configuration of a node that joined names no number: its address tells whose place it is to take.
        let waits_here = |known: &&Arc<Node>| known.mark == NodeMark::Lost && *known.peer_address == *peer_address;
        let is_known = catalog.nodes().any(|known| known.incarnation == incarnation);
        let replaced = catalog.nodes().find(waits_here).filter(|_| node == NodeId::default() && !is_known);
        let node = replaced.map_or(node, |replaced| replaced.id);
        let registration = NodeRegistration {
            id: node,
            incarnation,
            client_address: client_address.into(),
            peer_address: peer_address.into(),
            version: version.into(),
        };
        let is_there = |known: &Arc<Node>| Some(known.incarnation) == former && self.service.up().contains(&known.id);
        if catalog.node(node).is_some_and(is_there) {
            return Err(Cause::Overloaded(format!(
                "node {node} is running, and this data directory is a copy of its directory; start with an empty one"
            ))
            .into());
        }
        // It had a place before, and can't tell any more what it promised there.
        let former = former.unwrap_or_default();
        let begins_anew = catalog.node(node).is_some();
        let command = match begins_anew {
            true => CatalogCommand::BeginAnew { node: registration, former },
            false => CatalogCommand::Join { node: registration, former },
        };
        let rejection = match self.service.replicate("the join request", GroupId::CATALOG, command.join()).await {
            Ok(Agreed { reply: (revision, replica), .. }) => {
                return Ok(JoinAnswer { level, replica, revision, peer_address: mine })
            }
            Err(Cause::Rejected { rejection, .. }) => rejection,
            Err(cause) => return Err(cause.into()),
        };
        match rejection {
            Rejection::Conflict { wanted: 0, .. } if begins_anew => {
                let catalog = self.service.newest_catalog().await?;
                let lost = named(&catalog, &catalog.lost_without(node));
                Err(Cause::Overloaded(format!(
                    "{lost} would have no majority without the data of node {node}: the other nodes must recover \
                     first; if its files cannot be restored, run: balsa node replace {node} --force"
                ))
                .into())
            }
            Rejection::Conflict { .. } if catalog.node(node).is_some() => Err(Cause::Invalid(format!(
                "node {node} is registered with a different data directory; if that directory is lost, run: balsa \
                 node replace {node}"
            ))
            .into()),
            Rejection::Conflict { .. } => Err(Cause::Invalid(format!(
                "node id {node} is not available: it, or a higher id, has already been used; omit the id to get a \
                 new one"
            ))
            .into()),
            rejection => Err(Cause::Rejected { what: format!("node {node}"), rejection }.into()),
        }
    }

    /// All nodes with what they hold, and what moves, as this node sees it.
    ///
    /// # Errors
    /// Without the right to describe the cluster.
    pub async fn layout(self) -> Result<Layout, ServiceError> {
        self.service.access().permit_cluster(Operation::Describe)?;
        let catalog = self.service.newest_catalog().await.unwrap_or_else(|_| self.router.catalog());
        let up = self.service.up();
        let mut entries: BTreeMap<NodeId, NodeEntry> = BTreeMap::new();
        for node in catalog.nodes() {
            let group = catalog.catalog_group();
            let state = if up.contains(&node.id) { NodeState::Up } else { NodeState::Down };
            let (address, peer_address) = (self.service.listed_address(&catalog, node), node.peer_address.to_string());
            let mut entry = NodeEntry::new(node.id, address, peer_address, state, to_client_mark(node.mark));
            entry.votes = group.members.voters.iter().any(|voter| voter.node() == node.id);
            entry.zone = catalog.zones().of(node.id).map(ToString::to_string);
            entries.insert(node.id, entry);
        }
        let mut count = |node: NodeId, which: fn(&mut NodeEntry) -> &mut u32| {
            if let Some(entry) = entries.get_mut(&node) {
                *which(entry) += 1;
            }
        };
        for partition in catalog.partitions() {
            // Who still learns the log is on its way.
            let voters = partition.members.voters.iter().chain(&partition.members.outgoing);
            let present: BTreeSet<NodeId> = voters.map(|voter| voter.node()).collect();
            let wanted = partition.nodes();
            for node in &present {
                count(*node, |entry| &mut entry.replicas);
                if !wanted.contains(node) {
                    count(*node, |entry| &mut entry.going);
                }
            }
            let lost = partition.plan.lost.iter().map(|replica| replica.node()).filter(|node| present.contains(node));
            let coming = wanted.iter().copied().filter(|node| !present.contains(node)).chain(lost);
            coming.for_each(|node| count(node, |entry| &mut entry.coming));
            if let Some(node) = self.router.leader_node(partition.group) {
                count(node, |entry| &mut entry.leads);
            }
        }
        let moving = catalog.moving().count() as u32;
        let moves = catalog.moving().take(MOVES_TOLD_MAX).map(|partition| move_of(partition, partition.nodes()));
        Ok(Layout::new(entries.into_values().collect(), moves.collect(), moving))
    }

    /// Sets a node's mark, and returns the resulting partition moves. `dry_run` changes nothing. `of` is the
    /// incarnation to declare lost, so that a replacement that has joined in the meantime is not affected.
    ///
    /// # Errors
    /// If there is no such node, or partitions would have no target node. Unless forced, also if partitions would have
    /// no majority without the lost node.
    pub async fn mark_node(
        self,
        node: NodeId,
        of: Option<Incarnation>,
        mark: client::NodeMark,
        dry_run: bool,
        force: bool,
    ) -> Result<PlannedMoves, ServiceError> {
        // This tells a rejoining node whether its node id still belongs to it.
        if dry_run {
            self.service.access().permit_node()
        } else {
            self.service.access().permit_administration(Operation::Alter)
        }?;
        let mark = to_catalog_mark(mark);
        let catalog = self.service.newest_catalog().await?;
        let known = catalog.node(node).ok_or_else(|| unknown_node(&catalog, node))?;
        if mark == NodeMark::Lost && of.is_some_and(|of| of != known.incarnation) {
            return Ok(PlannedMoves::default());
        }
        let is_upgrading = !dry_run && !catalog.supports(self.router.floor());
        if is_upgrading && mark != NodeMark::Lost {
            let refusal = "until its upgrade is complete, the cluster can only declare a node lost; see `balsa status`";
            return Err(Cause::Invalid(refusal.into()).into());
        }
        let is_given_up = catalog.is_lost(node) && catalog.given_up().any(|id| id == known.incarnation.0);
        match mark {
            NodeMark::None if is_given_up => {
                return Err(Cause::Invalid(format!(
                    "an unsafe recovery permanently retired the data directory of node {node}; start the node with \
                     an empty one, or remove it: balsa node remove {node}"
                ))
                .into());
            }
            NodeMark::None => {}
            NodeMark::Draining | NodeMark::Leaving => {
                let stuck = balance::stuck_on(&catalog, node);
                if !stuck.is_empty() {
                    return Err(Cause::Invalid(format!(
                        "{} cannot leave node {node}: no other node can take the replica; add a node first, or lower \
                         the replication factor: balsa topic alter {} --replication N",
                        named(&catalog, &stuck.iter().map(|partition| partition.group).collect::<Vec<_>>()),
                        stuck[0].topic_name
                    ))
                    .into());
                }
            }
            NodeMark::Lost if catalog.is_lost(node) => {}
            NodeMark::Lost => {
                if self.is_running(node).await {
                    return Err(Cause::Invalid(format!(
                        "node {node} is still running; stop it before you declare its data directory lost"
                    ))
                    .into());
                }
                let mut lost = catalog.lost_without(node);
                lost.extend(self.lost_without(&catalog, node));
                lost.sort_unstable();
                lost.dedup();
                if !lost.is_empty() && !force {
                    return Err(Cause::Invalid(format!(
                        "{} would have no majority without node {node}: acknowledged writes may be lost; bring back \
                         the other nodes or this node's data directory, or accept the loss with --force",
                        named(&catalog, &lost)
                    ))
                    .into());
                }
            }
        }
        let marked = catalog.with_mark(node, mark);
        let mut planned = self.planned(&marked);
        planned.incarnation = Some(known.incarnation);
        planned.warnings.extend(zones::last_node_warning(&catalog, &marked));
        if is_upgrading {
            self.reach_floor_without(known).await?;
        }
        if !dry_run && known.mark != mark {
            let incarnation = known.incarnation;
            let what = format!("node {node}");
            let change = async {
                let command = match mark {
                    NodeMark::Draining | NodeMark::Leaving if catalog.is_lost(node) => {
                        let agreed = self.service.replicate(
                            &what,
                            GroupId::CATALOG,
                            RecoveryCommand::EmptyLost { node, mark }.change(),
                        );
                        self.router.await_applied(agreed.await?.mark).await;
                        return Ok(());
                    }
                    NodeMark::Lost => {
                        CatalogCommand::GiveUpNode { node, incarnation, forced: force || catalog.is_lost(node) }
                    }
                    mark => CatalogCommand::MarkNode { node, incarnation, mark },
                };
                self.change(&what, command).await
            };
            let action =
                format!("mark node {node} as {mark:?}{}", if force { ", by force" } else { "" }).to_lowercase();
            self.service.access().audited(action, change).await?;
        }
        Ok(planned)
    }

    /// Puts the replicas of a partition on these nodes.
    ///
    /// # Errors
    /// If a node is named twice, does not exist, is away, or takes no replicas.
    pub async fn move_partition(
        self,
        target: &Target,
        to: &[NodeId],
        dry_run: bool,
    ) -> Result<PlannedMoves, ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        for _ in 1..MOVE_TRIES {
            match self.try_to_move(target, to, dry_run).await {
                // Somebody else moved it meanwhile: what was looked at here is outdated.
                Err(ServiceError { cause: Cause::Rejected { rejection: Rejection::Conflict { .. }, .. }, .. }) => {}
                other => return other,
            }
        }
        self.try_to_move(target, to, dry_run).await
    }

    async fn try_to_move(self, target: &Target, to: &[NodeId], dry_run: bool) -> Result<PlannedMoves, ServiceError> {
        let catalog = self.service.newest_catalog().await?;
        self.check_move(&catalog, target, to).await?;
        let partition = catalog.partition(target.group()).unwrap_or(&target.partition);
        if to.len() != target.topic.replication as usize {
            let (topic, replication) = (&target.topic.name, target.topic.replication);
            return Err(Cause::Invalid(format!(
                "topic {topic:?} has {replication} replicas of each partition; list that many nodes, or change the \
                 replication factor first: balsa topic alter {topic} --replication {}",
                to.len()
            ))
            .into());
        }
        let moves = vec![move_of(partition, to.to_vec())];
        if !dry_run {
            let (group, voters) = (target.group(), to.to_vec());
            let command = CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of: catalog.as_of() };
            self.service
                .access()
                .audited(format!("move {target} to nodes {}", listed(to)), self.change(&target.to_string(), command))
                .await?;
        }
        Ok(PlannedMoves::new(moves, 1, zones::manual_move_warnings(&catalog, partition, to)))
    }

    /// Checks that these nodes can host a partition, however many they are.
    async fn check_move(self, catalog: &Catalog, target: &Target, to: &[NodeId]) -> Result<(), ServiceError> {
        let up = self.service.up();
        let distinct: BTreeSet<NodeId> = to.iter().copied().collect();
        if to.is_empty() || distinct.len() < to.len() {
            return Err(Cause::Invalid("list each target node exactly once".into()).into());
        }
        at_most("the number of replicas", to.len(), REPLICAS_MAX)?;
        let partition = catalog.partition(target.group()).unwrap_or(&target.partition);
        let present = partition.nodes();
        for node in to {
            let known = catalog.node(*node).ok_or_else(|| unknown_node(catalog, *node))?;
            let is_new = !present.contains(node);
            if is_new && !known.mark.takes_replicas() {
                return Err(Cause::Invalid(format!("node {node} is being drained; choose another node")).into());
            }
            if is_new && !up.contains(node) {
                return Err(Cause::Invalid(format!(
                    "node {node} is unreachable; choose another node, or start it first"
                ))
                .into());
            }
        }
        let lacks_copy = |node: &NodeId| !present.contains(node) && !partition.members.on(*node);
        self.hold_room(target, to.iter().copied().filter(lacks_copy).collect()).await
    }

    /// Changes how many replicas each partition of a topic has.
    ///
    /// # Errors
    /// If there is no such topic, there are too few nodes, or a majority would be below its `min.insync.replicas`.
    pub async fn set_replication(
        self,
        name: &str,
        replication: u32,
        dry_run: bool,
    ) -> Result<PlannedMoves, ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        self.service.of_node().topics().topic_for(Operation::Describe, name).await?;
        let catalog = self.service.newest_catalog().await?;
        if !(1..=REPLICAS_MAX as u32).contains(&replication) {
            let (actual, limit) = (replication.into(), REPLICAS_MAX as u64);
            return Err(Cause::TooLarge { what: "the number of replicas", actual, limit }.into());
        }
        let open = catalog.nodes().filter(|node| node.mark.takes_replicas()).count() as u64;
        if u64::from(replication) > open {
            let (topic, wanted) = (name.to_owned(), replication.into());
            return Err(Cause::TooFewNodes { topic, wanted, nodes: open }.into());
        }
        let kept = catalog.topic(name).and_then(|topic| catalog.kept_settings(topic.id));
        if let Some(value) = kept.and_then(|kept| kept.get(IN_SYNC_MIN)) {
            let invalid = |why| Cause::Invalid(format!("{why}; lower that setting first, with kafka-configs"));
            check_in_sync_min(value, replication).map_err(invalid)?;
        }
        let planned = self.planned(&catalog.with_replication(name, replication));
        if !dry_run {
            let command = CatalogCommand::SetReplication { name: name.into(), replication };
            let action = format!("give topic {name} {replication} replicas");
            self.service.access().audited(action, self.change(&format!("topic {name:?}"), command)).await?;
        }
        Ok(planned)
    }

    /// What the cluster would do about such a catalog.
    fn planned(self, catalog: &Catalog) -> PlannedMoves {
        let changes = balance::needed_changes(catalog, &self.service.up());
        let moves =
            changes.iter().filter_map(|(group, nodes)| Some(move_of(catalog.partition(*group)?, nodes.clone())));
        let (moving, warnings) = (changes.len() as u32, zones::move_warnings(catalog, &changes));
        PlannedMoves::new(moves.take(MOVES_TOLD_MAX).collect(), moving, warnings)
    }

    /// Partitions whose other voters that answer are no majority.
    fn lost_without(self, catalog: &Catalog, node: NodeId) -> Vec<GroupId> {
        let up = self.service.up();
        let is_lost = |partition: &&Arc<CatalogPartition>| {
            let voters = &partition.members.voters;
            let there = voters.iter().filter(|voter| voter.node() != node && up.contains(&voter.node())).count();
            partition.members.on(node) && there <= voters.len() / 2
        };
        catalog.partitions().filter(is_lost).map(|partition| partition.group).collect()
    }

    /// Has the catalog agree on a change, and waits until this node knows it.
    async fn change(self, what: &str, command: CatalogCommand) -> Result<(), ServiceError> {
        let agreed = self.service.replicate(what, GroupId::CATALOG, command.change()).await?;
        self.router.await_applied(agreed.mark).await; // it is agreed on, whether this node knows it or not
        Ok(())
    }

    /// The cluster's id, and all nodes with their addresses for the caller. These are empty where a node lacks its listener.
    #[must_use]
    pub fn nodes_known(self) -> (String, Vec<(NodeId, String)>) {
        let catalog = self.router.catalog();
        let nodes = catalog.nodes().map(|node| (node.id, self.service.client_address(node.id))).collect();
        (catalog.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(), nodes)
    }

    /// Asks the leader of a partition, which must be this node, to hand over to the replica on another, and has the
    /// cluster remember that this one is to lead.
    ///
    /// # Errors
    /// If it does not lead here, or the other node hosts no replica.
    pub async fn transfer_leader(self, target: &Target, to: NodeId) -> Result<(), ServiceError> {
        self.service.access().permit_cluster(Operation::Alter)?;
        self.service.access().audited(format!("make node {to} the leader of {target}"), self.transfer(target, to)).await
    }

    async fn transfer(self, target: &Target, to: NodeId) -> Result<(), ServiceError> {
        if !target.partition.members.nodes().contains(&to) {
            return Err(Cause::Invalid(format!("node {to} hosts no replica of {target}")).into());
        }
        let catalog = self.router.catalog();
        if catalog.demoted().contains(&to) {
            return Err(
                Cause::Invalid(format!("node {to} is demoted; first run: balsa node demote {to} --undo")).into()
            );
        }
        if self.service.health().is_retired(to) {
            return Err(Cause::Invalid(format!("node {to} cannot lead while a sync of its disk hangs")).into());
        }
        let group = target.group();
        let partition = catalog.partition(group).unwrap_or(&target.partition);
        let mut voters = partition.nodes();
        if partition.preferred() != Some(to) && voters.contains(&to) {
            voters.sort_by_key(|node| *node != to);
            let as_of = catalog.as_of();
            let command = CatalogCommand::PlaceReplicas { group, voters, learners: Vec::new(), as_of };
            // If the catalog can't be told, the node leads all the same, until it is another's turn.
            let _ = self.router.propose(GroupId::CATALOG, command.encode()).await;
        }
        let moved = self.router.driver().transfer(target.group(), None, to).await;
        moved.map_err(|error| {
            let cause = self.service.route_failed(target.to_string(), group, RouteError::Here(error));
            self.service.error_at(target, cause)
        })
    }

    /// A node's zone, according to the cluster metadata.
    #[must_use]
    pub fn rack_of(self, node: NodeId) -> Option<Arc<str>> {
        self.router.catalog().zones().of(node).cloned()
    }
}

/// Refuses a node that others could not reach, or at which anybody could speak as a node while rights are on.
fn hold_tls(catalog: &Catalog, tls_nodes: TlsMode) -> Result<(), Cause> {
    let is_required = catalog.nodes().any(|node| catalog.tls_of(node.id) == TlsMode::Only);
    let why = match tls_nodes {
        TlsMode::Off | TlsMode::Also if catalog.access().is_on() => "permissions are enabled",
        TlsMode::Off if is_required => "this cluster requires TLS between nodes",
        _ => return Ok(()),
    };
    Err(Cause::Invalid(format!("{why}: the node needs tls_nodes = \"only\" and a node certificate")))
}

fn move_of(partition: &CatalogPartition, to: Vec<NodeId>) -> PlannedMove {
    PlannedMove::new(partition.topic_name.to_string(), partition.number, partition.members.nodes(), to)
}

fn unknown_node(catalog: &Catalog, node: NodeId) -> ServiceError {
    let known = listed(catalog.nodes().map(|node| node.id));
    Cause::Invalid(format!("there is no node {node}; the cluster has nodes {known}")).into()
}

fn to_client_mark(mark: NodeMark) -> client::NodeMark {
    match mark {
        NodeMark::None => client::NodeMark::None,
        NodeMark::Draining => client::NodeMark::Draining,
        NodeMark::Leaving => client::NodeMark::Leaving,
        NodeMark::Lost => client::NodeMark::Lost,
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn to_catalog_mark(mark: client::NodeMark) -> NodeMark {
    match mark {
        client::NodeMark::None => NodeMark::None,
        client::NodeMark::Draining => NodeMark::Draining,
        client::NodeMark::Leaving => NodeMark::Leaving,
        client::NodeMark::Lost => NodeMark::Lost,
        _ => unreachable!("the client is built with this program"),
    }
}
