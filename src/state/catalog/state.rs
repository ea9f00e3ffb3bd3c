//! Applies commands to the catalog.
//!
//! All checks run before any change, so a rejected command advances only the log time. Each change creates one revision
//! and one event. A no-op creates neither, so nodes can repeat a report after a lost response. Leaders only advance to
//! a higher term, and members to a later index.

use super::command::{catalog_members, Bootstrap, CatalogCommand, NodeRegistration, PRODUCERS_GIVEN_MAX};
use super::kinds::TopicKind;
use super::names::validate_topic_name;
use super::placement::{self, Machines};
use super::plan::ReplicaPlan;
use super::settings::TopicSettings;
use super::snapshot;
use super::view::{Catalog, CatalogGroup, CatalogPartition, Change, Cluster, Leader, Members, Node, NodeMark, Topic};
use crate::access;
use balsa_common::ids::{GroupId, Incarnation, NodeId, Offset, Revision, Term, TimestampMs, TopicId};
use balsa_common::level::{Level, Program};
use balsa_common::limits::{
    BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX, CATALOG_EVENTS_MAX, NODES_MAX, PARTITIONS_MAX, REPLICAS_MAX, TOPICS_MAX,
    TOPIC_PARTITIONS_MAX,
};
use balsa_common::results::{CommandResult, Rejection};
use balsa_group::machine::{Applied, EntryStamp, StateMachine};
use balsa_net::tls::TlsMode;
use bytes::Bytes;
use std::sync::Arc;

/// Replicas of a partition whose topic does not say how many, once there are as many nodes.
pub const REPLICATION_DEFAULT: u32 = 3;

/// The first id of a producer that opens no session. Those of sessions begin below 2^62 and count up, so that none ever
/// comes here; nor does any that a producer brings from another cluster.
const FIRST_PRODUCER: u64 = 3 << 61;

/// A bound of the catalog, as `Rejection::LimitReached` numbers it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Bound {
    /// Topics in the cluster.
    Topics = 33,
    /// Partitions in the cluster.
    Partitions = 34,
    /// Partitions of one topic.
    TopicPartitions = 35,
    /// Replicas of one partition.
    Replicas = 36,
    /// Nodes in the cluster.
    Nodes = 37,
    /// Bytes of one batch.
    BatchBytes = 38,
    /// Producer ids given at once.
    Producers = 39,
}

impl Bound {
    /// The bound of that number.
    #[must_use]
    pub const fn from_code(code: u64) -> Option<Bound> {
        match code {
            33 => Some(Bound::Topics),
            34 => Some(Bound::Partitions),
            35 => Some(Bound::TopicPartitions),
            36 => Some(Bound::Replicas),
            37 => Some(Bound::Nodes),
            38 => Some(Bound::BatchBytes),
            39 => Some(Bound::Producers),
            _ => None,
        }
    }

    /// Refuses a number above this bound.
    pub(super) fn hold(self, wanted: usize, limit: usize) -> Result<(), Rejection> {
        if wanted <= limit {
            return Ok(());
        }
        Err(Rejection::LimitReached { which: self as u64, limit: limit as u64 })
    }
}

#[derive(Clone, Debug)]
pub struct CatalogMachine {
    pub(super) catalog: Arc<Catalog>,
}

impl CatalogMachine {
    /// A catalog that nothing was applied to.
    #[must_use]
    pub fn new() -> CatalogMachine {
        CatalogMachine { catalog: Arc::new(Catalog { next_group: GroupId::CATALOG.next(), ..Catalog::default() }) }
    }

    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }
}

impl From<Catalog> for CatalogMachine {
    fn from(catalog: Catalog) -> CatalogMachine {
        CatalogMachine { catalog: Arc::new(catalog) }
    }
}

/// What a partition, and a change, take in a snapshot, about.
const PARTITION_BYTES: usize = 64;
const EVENT_BYTES: usize = 16;

impl Default for CatalogMachine {
    fn default() -> Self {
        CatalogMachine::new()
    }
}

impl StateMachine for CatalogMachine {
    type Command = CatalogCommand;
    type View = Arc<Catalog>;

    fn apply(&mut self, place: EntryStamp, command: &Bytes) -> Applied {
        let catalog = Arc::make_mut(&mut self.catalog);
        if let Some(applied) = catalog.form.follow::<CatalogCommand>(command, Offset(catalog.revision.0)) {
            return applied;
        }
        catalog.timestamp = catalog.timestamp.max(place.timestamp);
        #[cfg(planted)]
        if catalog.rehearse(command) {
            return CommandResult::Done { value: catalog.revision.0, extra: 0 }.into();
        }
        let own = catalog.configure(command, &[]).or_else(|| catalog.recover(command));
        let decided = own.unwrap_or_else(|| match CatalogCommand::decode(command) {
            Err(_) => match command.first().copied() {
                Some(access::KIND) => catalog.change_access(command),
                Some(super::group_settings::KIND) => catalog.configure_group(command),
                Some(super::zones::KIND) => catalog.set_zone(command),
                Some(super::zones::KIND_LEADERS) => catalog.set_leader_zones(command),
                Some(super::quotas::KIND) => catalog.set_quotas(command),
                Some(super::unreachable::KIND) => catalog.apply_avoiding(command),
                Some(super::archive::KIND | super::archive::KIND_OF_DELETIONS) => catalog.change_archive(command),
                Some(super::order::KIND) => catalog.set_order(command),
                Some(super::mirror_notes::KIND) => catalog.set_mirror_notes(command),
                Some(super::copy_limit::KIND) => catalog.set_copy_limit(command),
                Some(super::listeners::KIND) => catalog.set_listeners(command),
                Some(super::demoted::KIND) => catalog.set_demoted(command),
                Some(super::default_retention::KIND) => catalog.set_default_retention(command),
                _ => Err(Rejection::Malformed),
            },
            Ok(command) => catalog.decide(command, &[]),
        });
        match decided {
            Ok(extra) => CommandResult::Done { value: catalog.revision.0, extra }.into(),
            Err(rejection) => CommandResult::Rejected(rejection).into(),
        }
    }

    fn level_of_snapshot(snapshot: &Bytes) -> Level {
        snapshot::level_of(snapshot)
    }

    /// A watcher resumes from the remembered events, never from older entries.
    fn log_start(&self) -> Offset {
        Offset(self.catalog.revision.0.saturating_sub(CATALOG_EVENTS_MAX as u64))
    }

    fn tail(&self) -> Offset {
        Offset(self.catalog.revision.0)
    }

    fn snapshot(&self) -> Bytes {
        let mut into = bytes::BytesMut::new();
        self.catalog.encode(&mut into);
        into.freeze()
    }

    fn snapshot_bytes(&self) -> usize {
        self.catalog.partitions.len() * PARTITION_BYTES + self.catalog.events.len() * EVENT_BYTES
    }

    /// A node serves by the rights that it knows.
    fn must_not_go_back(&self) -> bool {
        self.catalog.access.is_in_use()
    }

    fn has_readers(&self) -> bool {
        false
    }

    fn upgrade(&self) -> Option<Bytes> {
        self.catalog.form.upgrade()
    }

    fn restore(snapshot: &Bytes) -> Result<CatalogMachine, String> {
        let catalog =
            Catalog::decode(snapshot).map_err(|error| format!("snapshot of the cluster metadata: {error}"))?;
        Ok(CatalogMachine { catalog: Arc::new(catalog) })
    }

    fn view(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }
}

/// Each command returns the result's `extra`.
impl Catalog {
    /// New partitions get a majority outside `unreachable`, if possible.
    pub(super) fn decide(&mut self, command: CatalogCommand, unreachable: &[NodeId]) -> Result<u64, Rejection> {
        if let CatalogCommand::Bootstrap(genesis) = command {
            return self.bootstrap(&genesis);
        }
        if self.cluster.is_none() {
            return Err(Rejection::NotFound);
        }
        match command {
            CatalogCommand::Bootstrap(genesis) => self.bootstrap(&genesis),
            CatalogCommand::RegisterNode(node) => self.register(node),
            CatalogCommand::CreateTopic { topic, name, partitions, replication, batch_bytes_max, settings } => {
                validate_topic_name(&name).map_err(|_| Rejection::Malformed)?;
                self.add_topic(topic, name, [partitions, replication, batch_bytes_max], settings, unreachable)
            }
            CatalogCommand::AlterTopic { name, partitions, batch_bytes_max } => {
                self.alter_topic(&name, partitions, batch_bytes_max, unreachable)
            }
            CatalogCommand::DeleteTopic { name } => self.delete_topic(&name),
            CatalogCommand::ReportLeader { group, node, term } => self.report_leader(group, Leader { node, term }),
            CatalogCommand::ReportMembers { group, members, as_of } => self.report_members(group, members, as_of),
            CatalogCommand::Join { node, former } => self.join(node, former),
            CatalogCommand::BeginAnew { node, former } => self.begin_anew(node, former),
            CatalogCommand::GiveUpNode { node, incarnation, forced } => self.give_up_node(node, incarnation, forced),
            CatalogCommand::MarkNode { node, incarnation, mark } => self.mark_node(node, incarnation, mark),
            CatalogCommand::RemoveNode { node } => self.remove_node(node),
            CatalogCommand::PlaceReplicas { group, voters, learners, as_of } => {
                self.place_replicas(group, &voters, &learners, as_of)
            }
            CatalogCommand::SetReplication { name, replication } => self.set_replication(&name, replication),
            CatalogCommand::SettleReplication { topic } => self.settle_replication(topic),
            CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted } => {
                self.create_internal_topic(topic, kind, replication, is_counted, unreachable)
            }
            CatalogCommand::SetTopic { name, change } => {
                let topic = self.topic(&name).ok_or(Rejection::NotFound)?;
                let settings = topic.settings.with(change);
                if settings != topic.settings {
                    self.set_topic(Topic { settings, ..Topic::clone(topic) });
                }
                Ok(0)
            }
            CatalogCommand::SetDefaults { node, said } => self.set_defaults(node, said),
            CatalogCommand::RegisterTls { node, incarnation, mode } => self.register_tls(node, incarnation, mode),
            CatalogCommand::GiveProducers { count } => {
                Bound::Producers.hold(count as usize, PRODUCERS_GIVEN_MAX as usize)?;
                let first = self.producers_given;
                self.producers_given += u64::from(count);
                Ok(FIRST_PRODUCER + first)
            }
        }
    }

    pub(super) fn record(&mut self, change: Change) {
        self.revision = self.revision.next();
        self.events.insert(self.revision, change);
        if self.events.len() > CATALOG_EVENTS_MAX {
            let oldest = self.events.first().map(|(revision, _)| *revision);
            oldest.and_then(|revision| self.events.remove(&revision));
        }
    }

    fn bootstrap(&mut self, genesis: &Bootstrap) -> Result<u64, Rejection> {
        let mut nodes = genesis.founders.clone();
        nodes.sort_by_key(|node| node.id);
        let same = |pair: &[NodeRegistration]| pair[0].id == pair[1].id || pair[0].incarnation == pair[1].incarnation;
        if nodes.is_empty() || nodes.windows(2).any(same) {
            return Err(Rejection::Malformed);
        }
        let founders: Vec<(NodeId, Incarnation)> = nodes.iter().map(|node| (node.id, node.incarnation)).collect();
        if let Some(cluster) = &self.cluster {
            if cluster.id == genesis.cluster_id && cluster.founders == founders {
                return Ok(0);
            }
            return Err(conflict(&genesis.cluster_id.0, &cluster.id.0));
        }
        let members = catalog_members(founders.iter().map(|(node, _)| *node).collect());
        self.catalog_group = Arc::new(CatalogGroup { members, ..CatalogGroup::default() });
        self.cluster = Some(Arc::new(Cluster { id: genesis.cluster_id, founders }));
        self.record(Change::CatalogGroupSet);
        nodes.into_iter().for_each(|node| self.set_node(node));
        Ok(0)
    }

    /// A directory of a lower level than the cluster's might be opened by a program that can't read what there is.
    pub(super) fn hold_level(&self, node: &NodeRegistration) -> Result<(), Rejection> {
        let (written, level) = (Program::registered(&node.version).written, self.level());
        if written < level {
            return Err(Rejection::Conflict { wanted: written.0.into(), actual: level.0.into() });
        }
        Ok(())
    }

    fn register(&mut self, node: NodeRegistration) -> Result<u64, Rejection> {
        self.hold_level(&node)?;
        match self.nodes.get(&node.id) {
            Some(known) if known.incarnation != node.incarnation => {
                return Err(conflict(&node.incarnation.0, &known.incarnation.0));
            }
            Some(known) if NodeRegistration::from(&**known) == node => return Ok(0),
            Some(_) => {}
            None => {
                if node.id < self.next_node {
                    return Err(Rejection::Conflict { wanted: node.id.0.into(), actual: self.next_node.0.into() });
                }
                if let Some(twin) = self.nodes().find(|known| known.incarnation == node.incarnation) {
                    return Err(Rejection::Conflict { wanted: node.id.0.into(), actual: twin.id.0.into() });
                }
                Bound::Nodes.hold(self.nodes.len() + 1, NODES_MAX)?;
            }
        }
        self.set_node(node);
        Ok(0)
    }

    pub(super) fn set_node(&mut self, node: NodeRegistration) {
        let id = node.id;
        let mark = self.node(id).map(|known| known.mark).unwrap_or_default();
        if self.node(id).is_some_and(|known| known.incarnation != node.incarnation) {
            self.set_tls(id, TlsMode::Off);
            self.forget_lost(id);
        }
        self.nodes.insert(id, Arc::new(Node { mark, ..node.into() }));
        Arc::make_mut(&mut self.loads).entry(id).or_default();
        self.record(Change::NodeSet { node: id });
    }

    /// The one topic of a kind that is not a user's.
    fn create_internal_topic(
        &mut self,
        id: TopicId,
        kind: TopicKind,
        replication: u32,
        count: bool,
        unreachable: &[NodeId],
    ) -> Result<u64, Rejection> {
        if let Some(topic) = self.internal_topic(kind) {
            return Ok(first_group(topic));
        }
        if replication == 0 {
            return Err(Rejection::Malformed);
        }
        // Where it was counted before, no older program applies what a node that lags still proposes without a count.
        let (counted, extras) = (self.keys_recreated, self.extras.clone());
        if kind == TopicKind::Keys && (count || counted > 0) {
            self.count_keys();
        }
        if kind == TopicKind::Schemas {
            self.extras_mut().first_schema_id = self.first_schema_id();
        }
        let added = self.add_topic(id, kind.name().into(), [1, replication, 0], TopicSettings::default(), unreachable);
        if added.is_err() {
            (self.keys_recreated, self.extras) = (counted, extras);
        }
        added
    }

    fn add_topic(
        &mut self,
        id: TopicId,
        name: Arc<str>,
        [partitions, replication, batch_bytes_max]: [u32; 3],
        settings: TopicSettings,
        unreachable: &[NodeId],
    ) -> Result<u64, Rejection> {
        if let Some(topic) = self.topic(&name) {
            // The same id: a retry of the command that created it.
            return if topic.id == id { Ok(first_group(topic)) } else { Err(Rejection::Exists) };
        }
        if self.topic_by_id(id).is_some() {
            return Err(Rejection::Exists);
        }
        let partitions = partitions.max(1);
        let is_chosen = replication != 0;
        let replication = match replication {
            0 => REPLICATION_DEFAULT.min(self.nodes.len() as u32),
            replication => replication,
        };
        Bound::Topics.hold(self.topics.len() + 1, TOPICS_MAX)?;
        self.hold_partitions(0, partitions)?;
        Bound::Replicas.hold(replication as usize, REPLICAS_MAX)?;
        self.hold_replication(replication)?;
        let batch_bytes_max = batch_bytes(batch_bytes_max)?;
        let created: TimestampMs = self.timestamp;
        let groups = Arc::default();
        let mut topic = Topic { name, id, replication, batch_bytes_max, created, groups, settings };
        self.add_partitions(&mut topic, partitions, unreachable);
        let first = first_group(&topic);
        if is_chosen {
            self.choose_replication(&topic);
        }
        self.set_topic(topic);
        Ok(first)
    }

    fn alter_topic(
        &mut self,
        name: &str,
        partitions: Option<u32>,
        limit: Option<u32>,
        unreachable: &[NodeId],
    ) -> Result<u64, Rejection> {
        let mut topic = Topic::clone(self.topic(name).ok_or(Rejection::NotFound)?);
        let present = topic.groups.len() as u32;
        let wanted = partitions.unwrap_or(present);
        let Some(added) = wanted.checked_sub(present) else {
            return Err(Rejection::Conflict { wanted: wanted.into(), actual: present.into() });
        };
        let limit = limit.map_or(Ok(topic.batch_bytes_max), batch_bytes)?;
        if added == 0 && limit == topic.batch_bytes_max {
            return Ok(0);
        }
        if added > 0 {
            self.hold_partitions(present, added)?;
            self.hold_replication(topic.replication)?;
        }
        topic.batch_bytes_max = limit;
        self.add_partitions(&mut topic, added, unreachable);
        self.set_topic(topic);
        Ok(0)
    }

    fn hold_partitions(&self, present: u32, added: u32) -> Result<(), Rejection> {
        Bound::TopicPartitions.hold(present as usize + added as usize, TOPIC_PARTITIONS_MAX)?;
        Bound::Partitions.hold(self.partitions.len() + added as usize, PARTITIONS_MAX)
    }

    /// Every replica needs a node of its own.
    pub(super) fn hold_replication(&self, replication: u32) -> Result<(), Rejection> {
        let nodes = self.nodes().filter(|node| node.mark.takes_replicas()).count() as u64;
        if u64::from(replication) > nodes {
            return Err(Rejection::Conflict { wanted: replication.into(), actual: nodes });
        }
        Ok(())
    }

    fn add_partitions(&mut self, topic: &mut Topic, count: u32, unreachable: &[NodeId]) {
        let groups = Arc::make_mut(&mut topic.groups);
        let machines = Machines::of(self.nodes.values().map(|node| (node.id, &*node.peer_address)));
        let mut closed: Vec<NodeId> =
            self.nodes.values().filter(|node| !node.mark.takes_replicas()).map(|node| node.id).collect();
        // One that may never come up has a replica only if there is nobody else.
        let coming = self.coming.iter().copied().filter(|node| !closed.contains(node));
        let coming: Vec<NodeId> = coming.collect();
        if self.nodes.len() >= closed.len() + coming.len() + topic.replication as usize {
            closed.extend(coming);
        }
        let replicas = topic.replication as usize;
        let down = unreachable.iter().filter(|node| self.nodes.get(node).is_some() && !closed.contains(node));
        let spare = self.nodes.len().saturating_sub(closed.len() + replicas);
        let closed_or_down = Vec::from_iter(closed.iter().chain(down.take(spare)).copied());
        let (loads, zones) = (Arc::make_mut(&mut self.loads), &self.extras.zones);
        for _ in 0..count {
            let group = self.next_group;
            self.next_group = group.next();
            let place_without = |nodes: &[NodeId]| {
                let open = loads.iter().filter(|(node, _)| !nodes.contains(node));
                placement::place(&open.map(|(node, load)| (*node, *load)).collect(), &machines, zones, replicas)
            };
            let usual = place_without(&closed);
            let lacks_majority = 2 * usual.iter().filter(|node| unreachable.contains(node)).count() >= replicas;
            let founding: Arc<[NodeId]> = if lacks_majority { place_without(&closed_or_down) } else { usual }.into();
            placement::add(loads, founding.first().copied(), &founding);
            let partition = CatalogPartition {
                group,
                topic: topic.id,
                topic_name: topic.name.clone(),
                number: groups.len() as u32,
                members: Arc::new(Members::founding(&founding)),
                plan: ReplicaPlan::default(),
                founding,
                leader: None,
            };
            groups.push(group);
            self.partitions.insert(group, Arc::new(partition));
        }
    }

    pub(super) fn set_topic(&mut self, topic: Topic) {
        let topic = Arc::new(topic);
        self.topics.insert(topic.name.clone(), topic.clone());
        self.topics_by_id.insert(topic.id, topic.clone());
        self.record(Change::TopicSet { topic: topic.id, name: topic.name.clone() });
    }

    pub(super) fn delete_topic(&mut self, name: &str) -> Result<u64, Rejection> {
        let topic = self.topics.remove(name).ok_or(Rejection::NotFound)?;
        self.topics_by_id.remove(&topic.id);
        self.kept.remove(&topic.id);
        self.forget_chosen_replication(topic.id);
        self.forget_notes_on(name);
        if topic.kind() == TopicKind::Schemas {
            self.skip_schema_ids();
        }
        topic.groups.iter().for_each(|group| self.end_succession(*group));
        let loads = Arc::make_mut(&mut self.loads);
        for group in topic.groups.iter() {
            if let Some(partition) = self.partitions.remove(group) {
                placement::subtract(loads, partition.preferred(), &partition.nodes());
                self.moving.remove(group);
                self.orders.remove(group);
            }
        }
        self.record(Change::TopicDeleted { topic: topic.id, name: topic.name.clone() });
        Ok(0)
    }

    fn report_leader(&mut self, group: GroupId, leader: Leader) -> Result<u64, Rejection> {
        if leader.term == Term::ZERO {
            return Err(Rejection::Malformed);
        }
        if self.node(leader.node).is_none() || (group != GroupId::CATALOG && self.partition(group).is_none()) {
            return Err(Rejection::NotFound);
        }
        match self.leader(group) {
            Some(known) if known == leader => return Ok(0),
            Some(known) if known.term >= leader.term => {
                return Err(Rejection::Conflict { wanted: leader.term.0, actual: known.term.0 });
            }
            _ => {}
        }
        let (topic, partition) = match self.partition(group) {
            None => {
                Arc::make_mut(&mut self.catalog_group).leader = Some(leader);
                (Arc::from(""), 0)
            }
            Some(partition) => {
                let mut partition = CatalogPartition::clone(partition);
                partition.leader = Some(leader);
                let names = (partition.topic_name.clone(), partition.number);
                self.partitions.insert(group, Arc::new(partition));
                names
            }
        };
        self.record(Change::LeaderChanged { group, topic, partition, leader });
        Ok(0)
    }

    fn report_members(&mut self, group: GroupId, members: Members, as_of: Option<Revision>) -> Result<u64, Rejection> {
        let (known, plan, limit) = match self.partition(group) {
            Some(partition) => (&*partition.members, &partition.plan, REPLICAS_MAX),
            None if group == GroupId::CATALOG => (&self.catalog_group.members, &self.catalog_group.plan, NODES_MAX),
            None => return Err(Rejection::NotFound),
        };
        let is_known = members == *known;
        let is_reported = as_of.is_none() || plan.is_reported();
        // A plan that was cancelled before it began ends with a report of unchanged members.
        if is_known && is_reported && !plan.is_carried_out(known) {
            return Ok(0);
        }
        self.hold_as_of(plan, as_of)?;
        if members.index <= known.index && !is_known {
            return Err(Rejection::Conflict { wanted: members.index.0, actual: known.index.0 });
        }
        for list in [&members.voters, &members.outgoing, &members.learners] {
            Bound::Replicas.hold(list.len(), limit)?;
        }
        if members.replicas().any(|replica| self.node(replica.node()).is_none()) {
            return Err(Rejection::NotFound);
        }
        self.set_members(group, members, as_of.unwrap_or_default());
        Ok(0)
    }

    fn set_members(&mut self, group: GroupId, members: Members, as_of: Revision) {
        let at = self.planned_at();
        let change = |plan: &mut ReplicaPlan, members: &Members| {
            plan.reported = as_of;
            plan.changed(members);
        };
        let Some(partition) = self.partition(group) else {
            let group = Arc::make_mut(&mut self.catalog_group);
            group.members = members;
            group.plan.change(at, |plan| change(plan, &group.members));
            return self.record(Change::CatalogGroupSet);
        };
        let event = Change::TopicSet { topic: partition.topic, name: partition.topic_name.clone() };
        self.end_succession(group); // a leader reports only what is on disk
        self.change_partition_of(group, |partition| {
            partition.members = Arc::new(members);
            partition.plan.change(at, |plan| change(plan, &partition.members));
        });
        self.record(event);
    }

    /// Changes what a partition is to become, see [`ReplicaPlan::change`].
    pub(super) fn change_partition(
        &mut self,
        group: GroupId,
        at: Revision,
        change: impl FnOnce(&mut ReplicaPlan, &Members),
    ) {
        self.change_partition_of(group, |partition| {
            partition.plan.change(at, |plan| change(plan, &partition.members));
        });
    }

    /// Changes a partition; the loads, and which partitions move, follow.
    fn change_partition_of(&mut self, group: GroupId, change: impl FnOnce(&mut CatalogPartition)) {
        let Some(known) = self.partition(group) else { return };
        let mut partition = CatalogPartition::clone(known);
        let loads = Arc::make_mut(&mut self.loads);
        placement::subtract(loads, partition.preferred(), &partition.nodes());
        change(&mut partition);
        placement::add(loads, partition.preferred(), &partition.nodes());
        match partition.plan.wanted {
            Some(_) => drop(self.moving.insert(group, ())),
            None => drop(self.moving.remove(&group)),
        }
        self.partitions.insert(group, Arc::new(partition));
    }
}

impl From<NodeRegistration> for Node {
    fn from(node: NodeRegistration) -> Node {
        let NodeRegistration { id, incarnation, client_address, peer_address, version } = node;
        let written = Program::registered(&version).written;
        Node { id, incarnation, client_address, peer_address, version, written, mark: NodeMark::None }
    }
}

fn first_group(topic: &Topic) -> u64 {
    topic.groups.first().map_or(0, |group| group.0)
}

/// Older releases reject more than the default, so the service proposes more only from level 4 on.
pub(super) fn batch_bytes(wanted: u32) -> Result<u32, Rejection> {
    Bound::BatchBytes.hold(wanted as usize, BATCH_BYTES_MAX)?;
    Ok(if wanted == 0 { BATCH_BYTES_DEFAULT as u32 } else { wanted })
}

/// Two identities that differ, by their first bytes.
pub(super) fn conflict(wanted: &[u8; 16], actual: &[u8; 16]) -> Rejection {
    let start = |bytes: &[u8; 16]| (u128::from_be_bytes(*bytes) >> 64) as u64;
    Rejection::Conflict { wanted: start(wanted), actual: start(actual) }
}
