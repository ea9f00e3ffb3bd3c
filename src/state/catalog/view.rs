//! The catalog at one revision: nodes, topics, partitions and their leaders, and recent changes.
//!
//! A [`Catalog`] is an immutable snapshot, used for routing, status and watches. The state machine modifies its own
//! copy, which shares all unchanged parts with the snapshots. It contains only committed state, not a node's current
//! view of its peers.
//!
//! Every change has one revision and one event. An event only identifies *what* changed, and watchers look up the
//! details in the accompanying catalog. A topic with ten thousand partitions is thus not stored again for each
//! alteration. If the item no longer exists, a later event reports its deletion.

use super::defaults::Defaults;
use super::extras::Extras;
use super::kept::KeptSettings;
use super::kinds::TopicKind;
use super::placement::Load;
use super::plan::{ReplicaPlan, LEVEL_OF_REVISIONS};
use super::recovery::Recoveries;
use super::settings::TopicSettings;
use crate::access::Access;
use crate::form::Form;
use balsa_common::ids::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TimestampMs, TopicId,
};
use balsa_common::level::{Level, Program};
use balsa_common::shared_map::SharedMap;
use balsa_net::tls::TlsMode;
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The cluster's genesis.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    /// Derived from the incarnations of all initial members.
    pub id: ClusterId,
    /// Ascending by node.
    pub founders: Vec<(NodeId, Incarnation)>,
}

/// A node that the cluster knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    pub id: NodeId,
    /// Of its data directory. The same number with another incarnation is refused.
    pub incarnation: Incarnation,
    pub client_address: Arc<str>,
    pub peer_address: Arc<str>,
    /// The version and levels of the program that it last registered with, see [`Node::program`].
    pub version: Arc<str>,
    /// Invariant: the written level in `version`. Every request needs it, so it is parsed only once.
    pub(super) written: Level,
    pub mark: NodeMark,
}

/// What an operator has said of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(u8)]
pub enum NodeMark {
    #[default]
    None = 0,
    /// Everything is to move away from it.
    Draining = 1,
    /// The same, and then it leaves the cluster.
    Leaving = 2,
    /// Its data directory is lost. The next node that starts with its id replaces it.
    Lost = 3,
}

impl NodeMark {
    /// The mark of that number.
    #[must_use]
    pub const fn from_code(code: u8) -> Option<NodeMark> {
        match code {
            0 => Some(NodeMark::None),
            1 => Some(NodeMark::Draining),
            2 => Some(NodeMark::Leaving),
            3 => Some(NodeMark::Lost),
            _ => None,
        }
    }

    /// Whether a node may be given replicas that it has not.
    #[must_use]
    pub fn takes_replicas(self) -> bool {
        self == NodeMark::None
    }
}

impl Node {
    /// The program that it last registered with.
    #[must_use]
    pub fn program(&self) -> Program<'_> {
        Program::registered(&self.version)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Never changes.
    pub name: Arc<str>,
    /// Its identity: a topic deleted and created again has another one.
    pub id: TopicId,
    /// Of each partition.
    pub replication: u32,
    /// Largest batch that is taken, in bytes.
    pub batch_bytes_max: u32,
    /// By the log's time.
    pub created: TimestampMs,
    /// The group of each partition, by number.
    pub groups: Arc<Vec<GroupId>>,
    pub settings: TopicSettings,
}

impl Topic {
    /// What its partitions hold.
    #[must_use]
    pub fn kind(&self) -> TopicKind {
        TopicKind::of(&self.name)
    }
}

/// A partition of a topic: a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogPartition {
    pub group: GroupId,
    pub topic: TopicId,
    pub topic_name: Arc<str>,
    /// Its number in the topic, from zero.
    pub number: u32,
    /// The nodes that found the group, the preferred leader first.
    pub founding: Arc<[NodeId]>,
    /// The last reported replicas, or the initial ones.
    pub members: Arc<Members>,
    /// What they are to become.
    pub plan: ReplicaPlan,
    /// The leader of the highest term that was reported.
    pub leader: Option<Leader>,
}

impl CatalogPartition {
    /// What it holds.
    #[must_use]
    pub fn kind(&self) -> TopicKind {
        TopicKind::of(&self.topic_name)
    }

    /// Whether so many of its voters' directories are gone that the others are no majority.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        let lost = self.members.voters.iter().filter(|voter| self.plan.is_lost(**voter)).count();
        lost > 0 && lost * 2 >= self.members.voters.len()
    }

    /// The replica that a node is to host, see [`ReplicaPlan::replica_on`].
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.plan.replica_on(&self.members, node)
    }

    /// Replicas that are to vote and do not yet.
    pub fn newcomers(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        let wanted = self.plan.wanted.iter().flat_map(|wanted| &wanted.voters).copied();
        wanted.filter(|replica| !self.members.voters.contains(replica))
    }

    /// The nodes that host it, or will once its plan is complete.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.plan.nodes(&self.members)
    }

    /// The node that should lead.
    #[must_use]
    pub fn preferred(&self) -> Option<NodeId> {
        self.plan.preferred.or_else(|| self.founding.first().copied())
    }
}

/// Who leads a group as of a term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    pub node: NodeId,
    pub term: Term,
}

/// A group's configuration as applied at an index of its log. Each list ascends.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    /// The log index at which this membership was applied; zero for the initial membership.
    pub index: LogIndex,
    /// The voters; of a joint configuration, the incoming ones.
    pub voters: Vec<ReplicaId>,
    /// The outgoing voters of a joint configuration.
    pub outgoing: Vec<ReplicaId>,
    /// Those that learn the log without a vote, those included that become learners when the joint configuration is
    /// left.
    pub learners: Vec<ReplicaId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CatalogGroup {
    /// Its last reported replicas, or those of the initial members.
    pub members: Members,
    /// What they are to become.
    pub plan: ReplicaPlan,
    /// The leader of the highest term that was reported.
    pub leader: Option<Leader>,
}

/// What the catalog says about a group number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupStanding {
    /// It is in the catalog, or a new group is yet to take over its log.
    Present,
    /// It was, and its topic or it was deleted. Numbers are never used again.
    Removed,
    /// No revision up to this one had it; a later one may.
    NotYet,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogEvent {
    /// Made by the change.
    pub revision: Revision,
    pub change: Change,
}

/// What changed; the catalog that came with the event has the present state of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The cluster was bootstrapped, or the catalog group's members, the topic defaults or group settings changed.
    CatalogGroupSet,
    /// A topic was created or altered, or the members of one of its partitions changed.
    TopicSet {
        topic: TopicId,
        name: Arc<str>,
    },
    TopicDeleted {
        topic: TopicId,
        name: Arc<str>,
    },
    LeaderChanged {
        group: GroupId,
        /// Empty for the catalog's group.
        topic: Arc<str>,
        /// Zero for the catalog's group.
        partition: u32,
        leader: Leader,
    },
    /// A node registered, changed its addresses, was marked, told what its file says or of its TLS, or left.
    NodeSet {
        node: NodeId,
    },
}

/// The revision asked for is older than what is remembered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "changes after revision {wanted} are no longer kept, only those after {oldest}; start again from revision 0, \
     which sends the current state first"
)]
pub struct Compacted {
    pub wanted: Revision,
    /// The lowest revision after which all changes are remembered.
    pub oldest: Revision,
}

/// Nodes, topics, partitions and leaders at one revision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Catalog {
    pub(super) form: Form,
    /// Invariant: the revision of the newest event, if there is one.
    pub(super) revision: Revision,
    pub(super) timestamp: TimestampMs,
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) catalog_group: Arc<CatalogGroup>,
    pub(super) nodes: SharedMap<NodeId, Arc<Node>>,
    pub(super) topics: SharedMap<Arc<str>, Arc<Topic>>,
    /// Invariant: the same topics as in `topics`.
    pub(super) topics_by_id: SharedMap<TopicId, Arc<Topic>>,
    /// Invariant: exactly the groups that `topics` list, all below `next_group`.
    pub(super) partitions: SharedMap<GroupId, Arc<CatalogPartition>>,
    /// Invariant: above every group that ever was. With `partitions` it tells removed groups from those to come, so
    /// that no list of the removed ones must be kept.
    pub(super) next_group: GroupId,
    /// Invariant: the partitions whose plans want other members than there are.
    pub(super) moving: SharedMap<GroupId, ()>,
    /// Above every number that a node ever had; zero as long as the nodes tell.
    pub(super) next_node: NodeId,
    /// Ids that producers without a session were given.
    pub(super) producers_given: u64,
    /// Invariant: revisions without a gap, at most `CATALOG_EVENTS_MAX`.
    pub(super) events: SharedMap<Revision, Change>,
    /// Invariant: an entry for each node; follows from `partitions`.
    pub(super) loads: Arc<BTreeMap<NodeId, Load>>,
    pub(super) defaults: Arc<Defaults>,
    /// See `default_retention`. Zero if there is none.
    pub(super) default_retention_ms: u64,
    pub(super) copy_limit: Option<std::num::NonZeroU64>,
    /// Invariant: each node is in the catalog, and has at least one listener.
    pub(super) listeners: Arc<std::collections::BTreeMap<NodeId, super::Listeners>>,
    pub(super) demoted: std::collections::BTreeSet<NodeId>,
    /// Invariant: each is a user's topic with fewer than three replicas.
    pub(super) chosen_replication: Arc<std::collections::BTreeSet<TopicId>>,
    pub(super) mirror_notes: Arc<super::MirrorNotes>,
    pub(super) archive: Option<Arc<super::ClusterArchive>>,
    pub(super) access: Arc<Access>,
    /// See `kept`. Invariant: of topics that are there, and none is empty.
    pub(super) kept: BTreeMap<TopicId, Arc<KeptSettings>>,
    /// See `recreated_keys`.
    pub(super) keys_recreated: u16,
    /// See `joining`. Invariant: each is among `nodes`.
    pub(super) coming: Arc<BTreeSet<NodeId>>,
    /// See `tls`. Invariant: each is among `nodes`, and none is `Off`.
    pub(super) tls: Arc<BTreeMap<NodeId, TlsMode>>,
    pub(super) recoveries: Arc<Recoveries>,
    pub(super) extras: Arc<Extras>,
    /// See `order`. Invariant: of existing partitions, and none is ascending.
    pub(super) orders: SharedMap<GroupId, Arc<[u8]>>,
    /// See `rehearsal`.
    #[cfg(planted)]
    pub(super) rehearsed: std::collections::BTreeSet<NodeId>,
}

impl Catalog {
    /// The revision: one per change, only ever forward.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    #[must_use]
    pub fn timestamp(&self) -> TimestampMs {
        self.timestamp
    }

    /// Users, roles and rights.
    #[must_use]
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// The genesis; `None` before it is applied.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }

    #[must_use]
    pub fn catalog_group(&self) -> &CatalogGroup {
        &self.catalog_group
    }

    /// All nodes, ascending by number.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> + Clone {
        self.nodes.values()
    }

    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&node)
    }

    /// The cluster's level: the lowest that a node has written to its disk. Nothing of a higher one may be proposed,
    /// and it never falls.
    #[must_use]
    pub fn level(&self) -> Level {
        self.nodes().map(|node| node.written).min().unwrap_or(Level::FIRST)
    }

    /// Whether the cluster may use what came with a feature level. Callers name the feature by its `LEVEL_OF_` constant.
    #[must_use]
    pub fn supports(&self, level: Level) -> bool {
        self.level() >= level
    }

    /// What a command that is made from this catalog names as its revision; `None` below `LEVEL_OF_REVISIONS`.
    #[must_use]
    pub fn as_of(&self) -> Option<Revision> {
        self.supports(LEVEL_OF_REVISIONS).then_some(self.revision)
    }

    /// The highest level that every node's program knows.
    #[must_use]
    pub fn level_known(&self) -> Level {
        self.nodes().map(|node| node.program().known).min().unwrap_or(Level::FIRST)
    }

    /// All topics of users, ascending by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> + Clone {
        self.topics.values().filter(|topic| topic.kind() == TopicKind::Records)
    }

    /// The user's topic of that name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name).filter(|topic| topic.kind() == TopicKind::Records)
    }

    /// The topic of a kind that is not a user's, once it is there.
    #[must_use]
    pub fn internal_topic(&self, kind: TopicKind) -> Option<&Arc<Topic>> {
        self.topics.get(kind.name())
    }

    /// The Raft group of that topic's one partition.
    #[must_use]
    pub fn internal_group(&self, kind: TopicKind) -> Option<GroupId> {
        self.internal_topic(kind)?.groups.first().copied()
    }

    /// The topic of that identity.
    #[must_use]
    pub fn topic_by_id(&self, topic: TopicId) -> Option<&Arc<Topic>> {
        self.topics_by_id.get(&topic)
    }

    /// All partitions, ascending by group.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<CatalogPartition>> + Clone {
        self.partitions.values()
    }

    /// The Raft groups of the partitions that were added, changed or removed since an earlier catalog. The time depends
    /// on their number, not on that of all partitions.
    #[must_use]
    pub fn groups_changed_since(&self, before: &Catalog) -> BTreeSet<GroupId> {
        self.partitions.differing_keys(&before.partitions, Arc::ptr_eq)
    }

    /// How many partitions there are.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The partition that is this group.
    #[must_use]
    pub fn partition(&self, group: GroupId) -> Option<&Arc<CatalogPartition>> {
        self.partitions.get(&group)
    }

    /// A partition by its topic's name and its number.
    #[must_use]
    pub fn partition_of(&self, topic: &str, number: u32) -> Option<&Arc<CatalogPartition>> {
        self.partition(*self.topic(topic)?.groups.get(number as usize)?)
    }

    /// The partitions of a topic, by number.
    pub fn partitions_of<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a Arc<CatalogPartition>> + 'a {
        topic.groups.iter().filter_map(|group| self.partition(*group))
    }

    /// The partitions whose members are to change, ascending by group.
    pub fn moving(&self) -> impl Iterator<Item = &Arc<CatalogPartition>> + '_ {
        self.moving.iter().filter_map(|(group, ())| self.partition(*group))
    }

    /// The same, beginning behind a group, and from the first one on again.
    pub fn moving_behind(&self, last: GroupId) -> impl Iterator<Item = &Arc<CatalogPartition>> + '_ {
        let groups = || self.moving.iter().map(|(group, ())| *group);
        let behind = self.moving.from(&last.next()).map(|(group, ())| *group);
        let groups = behind.chain(groups().take_while(move |group| *group <= last));
        groups.filter_map(|group| self.partition(group))
    }

    /// The partitions that have a replica on a node, ascending by group.
    pub fn partitions_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<CatalogPartition>> + '_ {
        self.partitions().filter(move |partition| partition.members.on(node))
    }

    /// A group's leader, of the highest term that was reported; the catalog's group included.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<Leader> {
        match group {
            GroupId::CATALOG => self.catalog_group.leader,
            group => self.partition(group)?.leader,
        }
    }

    /// Whether a group is there, was, or may still come.
    #[must_use]
    pub fn standing(&self, group: GroupId) -> GroupStanding {
        if group == GroupId::CATALOG || self.partition(group).is_some() || self.is_source(group) {
            GroupStanding::Present
        } else if group < self.next_group {
            GroupStanding::Removed
        } else {
            GroupStanding::NotYet
        }
    }

    /// Above every group that ever was: what is created from now on gets this one or a later one.
    #[must_use]
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// The lowest revision after which all changes are remembered.
    #[must_use]
    pub(crate) fn oldest_resumable(&self) -> Revision {
        self.events.first().map_or(self.revision, |(first, _)| Revision(first.0 - 1))
    }

    /// The changes after a revision, oldest first. None for a revision that this node has not reached yet.
    ///
    /// # Errors
    /// [`Compacted`] if not all of them are remembered.
    pub fn events_after(&self, revision: Revision) -> Result<Vec<CatalogEvent>, Compacted> {
        let oldest = self.oldest_resumable();
        if revision < oldest {
            return Err(Compacted { wanted: revision, oldest });
        }
        let events = self.events.after(&revision);
        Ok(events.map(|(revision, change)| CatalogEvent { revision: *revision, change: change.clone() }).collect())
    }

    /// Whether anything but leaders changed after a revision, or may have. Each partition of a new topic reports its
    /// leader; looking at all partitions each time would take seconds.
    #[must_use]
    pub fn changed_but_for_leaders(&self, seen: Revision) -> bool {
        let names_leader = |change: &Change| matches!(change, Change::LeaderChanged { .. });
        seen < self.oldest_resumable() || !self.events.after(&seen).all(|(_, change)| names_leader(change))
    }
}

impl Members {
    /// A group's initial replicas on these nodes. All are voters.
    pub(super) fn founding(nodes: &[NodeId]) -> Members {
        let mut voters: Vec<ReplicaId> = nodes.iter().map(|node| ReplicaId::founding(*node)).collect();
        voters.sort_unstable();
        Members { voters, ..Members::default() }
    }

    /// A configuration as Raft holds it, applied at `index`.
    #[must_use]
    pub fn from_conf_state(index: LogIndex, conf: &ConfState) -> Members {
        let replicas = |lists: &[&[u64]]| {
            let mut all: Vec<ReplicaId> = lists.concat().into_iter().map(ReplicaId).collect();
            all.sort_unstable();
            all.dedup();
            all
        };
        Members {
            index,
            voters: replicas(&[&conf.voters]),
            outgoing: replicas(&[&conf.voters_outgoing]),
            learners: replicas(&[&conf.learners, &conf.learners_next]),
        }
    }

    /// Whether these are the replicas of a configuration that is not joint.
    #[must_use]
    pub fn has_same(&self, conf: &ConfState) -> bool {
        let Members { voters, outgoing, learners, .. } = Members::from_conf_state(self.index, conf);
        outgoing.is_empty() && self.outgoing.is_empty() && (&self.voters, &self.learners) == (&voters, &learners)
    }

    /// All replicas; one may come twice while a joint configuration lasts.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied()
    }

    /// Whether one of the replicas is on a node.
    #[must_use]
    pub fn on(&self, node: NodeId) -> bool {
        self.replicas().any(|replica| replica.node() == node)
    }

    /// The nodes that hold a replica, ascending, each once.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.replicas().map(ReplicaId::node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}
