//! The catalog's snapshot format. Equal states encode to equal bytes.
//!
//! ```text
//! version u8 | revision u64 | log time u64 | next group u64
//! founded u8 | [cluster id [16] | founders u32 x { node id u32 | incarnation [16] }]     ascending by node
//! the catalog's group:    leader | members
//! nodes   u32 x node (as in the commands)                                                ascending by id
//! topics  u32 x { name | id [16] | replication u32 | batch bytes max u32 | created u64   ascending by name
//!                 partitions u32 x { group u64 | founding u32 x node id u32 | leader | members } }
//! events  u32 x { kind u8 | ... }                                                        the last one made `revision`
//!
//! leader      known u8 | [node id u32 | term u64]
//! members     index u64 | [three lists as in the commands, unless the index is zero: then the founding ones]
//! events      1 catalog group set | 2 topic set: id [16], name | 3 topic deleted: id [16], name
//!             4 leader changed: group u64, topic, partition u32, node id u32, term u64 | 5 node set: node id u32
//! ```
//!
//! That is version 1. Version 2 (feature level 2) is used if the catalog has marks, plans, topic settings, names longer
//! than 200 bytes, internal topics, or ids allocated since bootstrap. It appends:
//!
//! ```text
//! next node id u32 (zero as long as the nodes tell) | marks u32 x { node id u32 | mark u8 }       ascending by node
//! plans   u32 x { group u64 | generation u32 | preferred node id u32 (zero: none) | lost u32 x replica u64
//!                 | wanted u8 | [voters u32 x replica u64 | learners u32 x replica u64] }         ascending by group
//! producer ids given u64 | settings u32 x { topic id [16] | settings, as in the commands }        ascending by id
//! ```
//!
//! Version 3 (feature level 3) is used if a plan records the revision of its last change or report. It appends:
//!
//! ```text
//! revisions u32 x { group u64 | since u64 | reported u64 }                                        ascending by group
//! ```
//!
//! Numbers are little-endian, and a string is a `u16` length followed by UTF-8. Events are part of the state, so that a
//! watcher can resume on a restarted node. Decoding checks limits, order and every reference, and reports the
//! violation.

use super::command::{catalog_members, put_list, NodeRegistration, TOPIC_NAME_BYTES_FIRST};
use super::defaults::TopicDefaults;
use super::kinds::TopicKind;
use super::names::validate_topic_name;
use super::placement;
use super::plan::{ReplicaPlan, Wanted};
use super::settings::TopicSettings;
use super::view::{Catalog, CatalogGroup, CatalogPartition, Change, Cluster, Leader, Members, Node, NodeMark, Topic};
use crate::access::{LEVEL_5_MARK, LEVEL_6_MARK};
use crate::codec::{ensure, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TimestampMs, TopicId,
};
use balsa_common::limits::{
    ACCESS_BYTES_MAX, ADDRESS_BYTES_MAX, BATCH_BYTES_MAX, CATALOG_EVENTS_MAX, KEPT_SETTINGS_BYTES_MAX, NODES_MAX,
    PARTITIONS_MAX, REPLICAS_MAX, SNAPSHOT_BYTES_MAX, TOPICS_MAX, TOPIC_NAME_BYTES_MAX, TOPIC_PARTITIONS_MAX,
    VERSION_BYTES_MAX,
};
use balsa_common::telemetry::listed;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;
use std::sync::Arc;

const VERSION: u8 = 1;
/// What programs of level 1 can't read.
pub(super) const VERSION_WITH_PLANS: u8 = 2;
/// What programs of level 2 can't read.
pub(super) const VERSION_WITH_REVISIONS: u8 = 3;

const EVENT_CATALOG_GROUP_SET: u8 = 1;
const EVENT_TOPIC_SET: u8 = 2;
const EVENT_TOPIC_DELETED: u8 = 3;
const EVENT_LEADER_CHANGED: u8 = 4;
const EVENT_NODE_SET: u8 = 5;

/// The same for generations.
const GENERATION_MAX: u32 = 1 << 30;

const FOUNDER_LEN: usize = 4 + 16;
const LEADER_LEN_MAX: usize = 1 + 4 + 8;
const TOPIC_LEN_MIN: usize = text_len(0) + 16 + 4 + 4 + 8 + 4;
const PARTITION_LEN_MIN: usize = 8 + 4 + 1 + 8;

const fn members_len_max(replicas: usize) -> usize {
    8 + 3 * (4 + replicas * 8)
}
const CATALOG_GROUP_LEN_MAX: usize = 1 + 16 + 4 + NODES_MAX * FOUNDER_LEN + LEADER_LEN_MAX + members_len_max(NODES_MAX);
const NODE_LEN_MAX: usize = NodeRegistration::LEN_MIN + 2 * ADDRESS_BYTES_MAX + VERSION_BYTES_MAX;
const TOPIC_LEN_MAX: usize = TOPIC_LEN_MIN + TOPIC_NAME_BYTES_MAX;
const PARTITION_LEN_MAX: usize = 8 + 4 + REPLICAS_MAX * 4 + LEADER_LEN_MAX + members_len_max(REPLICAS_MAX);
// The longest is that of a new leader.
const EVENT_LEN_MAX: usize = 1 + 8 + text_len(TOPIC_NAME_BYTES_MAX) + 4 + 4 + 8;
/// Voters and learners are so many together; no more are remembered as lost.
const fn plan_len_max(replicas: usize) -> usize {
    8 + 4 + 4 + 1 + 3 * 4 + 2 * replicas * 8
}
const REVISIONS_LEN: usize = 3 * 8;
const LEN_MAX: usize = 1
    + (1 + TopicDefaults::LEN + 4 + NODES_MAX * (4 + TopicDefaults::LEN))
    + ACCESS_BYTES_MAX
    + 2 // the marks of levels 5 and 6
    + super::recovery::LEN_MAX
    + super::sections::LEN_MAX
    + super::mirror_notes::LEN_MAX
    + TOPICS_MAX * super::kept::UNCOUNTED_LEN_MAX
    + super::demoted::LEN_MAX
    + super::copy_limit::LEN
    + super::listeners::LEN_MAX
    + super::order::LEN_MAX
    + super::default_retention::LEN
    + super::archive::LEN_MAX
    + (1 + 4 + KEPT_SETTINGS_BYTES_MAX)
    + (1 + 2)
    + (1 + 4 + NODES_MAX * 4)
    + (1 + 4 + NODES_MAX * 5)
    + (4 + 4 + NODES_MAX * 5)
    + (8 + 4 + TOPICS_MAX * (16 + TopicSettings::LEN))
    + (4 + (PARTITIONS_MAX + 1) * REVISIONS_LEN)
    + (4 + plan_len_max(NODES_MAX) + PARTITIONS_MAX * plan_len_max(REPLICAS_MAX))
    + 3 * 8
    + CATALOG_GROUP_LEN_MAX
    + (4 + NODES_MAX * NODE_LEN_MAX)
    + (4 + TOPICS_MAX * TOPIC_LEN_MAX)
    + PARTITIONS_MAX * PARTITION_LEN_MAX
    + (4 + CATALOG_EVENTS_MAX * EVENT_LEN_MAX);
// One byte stays for the tag that tells the catalog's snapshot from a partition's.
const _: () = assert!(LEN_MAX < SNAPSHOT_BYTES_MAX);

/// Numbers that are only ever counted up stay below this; a snapshot that holds a higher one is none of ours.
const COUNTER_MAX: u64 = 1 << 62;

impl Catalog {
    pub(crate) fn encode(&self, into: &mut BytesMut) {
        #[cfg(planted)]
        self.encode_rehearsed(into);
        self.encode_level_6_mark(into);
        self.encode_mirror_notes(into);
        self.encode_demoted(into);
        self.encode_copy_limit(into);
        self.encode_listeners(into);
        self.encode_archive(into);
        self.encode_default_retention(into);
        self.encode_orders(into);
        self.encode_level_5_mark(into);
        self.encode_sections(into);
        self.access.encode(into);
        self.encode_defaults(into);
        self.encode_kept(into);
        self.encode_recreated_keys(into);
        self.encode_joining(into);
        self.encode_tls(into);
        self.encode_recoveries(into);
        let version = self.snapshot_version();
        into.put_u8(version);
        into.put_u64_le(self.revision.0);
        into.put_u64_le(self.timestamp.0);
        into.put_u64_le(self.next_group.0);
        into.put_u8(self.cluster.is_some().into());
        if let Some(cluster) = &self.cluster {
            into.put_slice(&cluster.id.0);
            into.put_u32_le(cluster.founders.len() as u32);
            for (node, incarnation) in &cluster.founders {
                into.put_u32_le(node.0);
                into.put_slice(&incarnation.0);
            }
        }
        encode_leader(self.catalog_group.leader, into);
        encode_members(&self.catalog_group.members, into);
        into.put_u32_le(self.nodes.len() as u32);
        self.nodes.values().for_each(|node| NodeRegistration::from(&**node).encode(into));
        into.put_u32_le(self.topics.len() as u32);
        self.topics.values().for_each(|topic| self.encode_topic(topic, into));
        into.put_u32_le(self.events.len() as u32);
        self.events.values().for_each(|change| encode_change(change, into));
        if version >= VERSION_WITH_PLANS {
            self.encode_plans(into);
        }
        if version >= VERSION_WITH_REVISIONS {
            let dated = self.plans().filter(|(_, plan)| plan.has_revisions());
            into.put_u32_le(dated.clone().count() as u32);
            for (group, plan) in dated {
                [group.0, plan.since.0, plan.reported.0].into_iter().for_each(|number| into.put_u64_le(number));
            }
        }
    }

    /// The oldest one that can hold this catalog: as long as there is nothing else in it, older programs can read it.
    fn snapshot_version(&self) -> u8 {
        if self.plans().any(|(_, plan)| plan.has_revisions()) {
            VERSION_WITH_REVISIONS
        } else if self.has_plans() {
            VERSION_WITH_PLANS
        } else {
            VERSION
        }
    }

    /// Whether there is anything that programs of level 1 don't know.
    fn has_plans(&self) -> bool {
        let is_as_founded = |topic: &Topic| {
            topic.settings == TopicSettings::default()
                && topic.name.len() <= TOPIC_NAME_BYTES_FIRST
                && self.partitions_of(topic).all(|partition| {
                    partition.plan.is_founding() && partition.founding.len() == topic.replication as usize
                })
        };
        let is_long = |change: &Change| match change {
            Change::TopicSet { name, .. } | Change::TopicDeleted { name, .. } => name.len() > TOPIC_NAME_BYTES_FIRST,
            Change::LeaderChanged { topic, .. } => topic.len() > TOPIC_NAME_BYTES_FIRST,
            Change::CatalogGroupSet | Change::NodeSet { .. } => false,
        };
        self.next_node != NodeId::default()
            || self.producers_given > 0
            || self.events.values().any(is_long)
            || !self.catalog_group.plan.is_founding()
            || self.nodes().any(|node| node.mark != NodeMark::None)
            || !self.topics.values().all(|topic| topic.kind() == TopicKind::Records && is_as_founded(topic))
    }

    /// Every group's plan, the catalog's first.
    fn plans(&self) -> impl Iterator<Item = (GroupId, &ReplicaPlan)> + Clone {
        let partitions = self.partitions().map(|partition| (partition.group, &partition.plan));
        std::iter::once((GroupId::CATALOG, &self.catalog_group.plan)).chain(partitions)
    }

    fn encode_plans(&self, into: &mut BytesMut) {
        into.put_u32_le(self.next_node.0);
        let marked = self.nodes().filter(|node| node.mark != NodeMark::None);
        into.put_u32_le(marked.clone().count() as u32);
        for node in marked {
            into.put_u32_le(node.id.0);
            into.put_u8(node.mark as u8);
        }
        let changed = self.plans().filter(|(_, plan)| !plan.is_founding());
        into.put_u32_le(changed.clone().count() as u32);
        for (group, ReplicaPlan { generation, preferred, lost, wanted, .. }) in changed {
            into.put_u64_le(group.0);
            into.put_u32_le(*generation);
            into.put_u32_le(preferred.unwrap_or_default().0);
            put_list(into, lost);
            into.put_u8(wanted.is_some().into());
            if let Some(Wanted { voters, learners }) = wanted {
                put_list(into, voters);
                put_list(into, learners);
            }
        }
        into.put_u64_le(self.producers_given);
        let set = self.topics_by_id.values().filter(|topic| topic.settings != TopicSettings::default());
        into.put_u32_le(set.clone().count() as u32);
        for topic in set {
            into.put_slice(&topic.id.0);
            topic.settings.encode(into);
        }
    }

    fn decode_settings(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.producers_given = reader.u64("allocated producer ids")?;
        ensure(self.producers_given <= COUNTER_MAX >> 2, || "too many producer ids were allocated".into())?;
        let mut last = None;
        for _ in 0..reader.count("settings", TOPICS_MAX, 16 + TopicSettings::LEN)? {
            let (id, settings) = (TopicId(reader.array("topic with settings")?), TopicSettings::decode(reader)?);
            let topic = self.topic_by_id(id).filter(|_| last < Some(id) && settings != TopicSettings::default());
            let topic = topic.ok_or_else(|| DecodeError::Contradiction(format!("topic {id} has wrong settings")))?;
            last = Some(id);
            let topic = Arc::new(Topic { settings, ..Topic::clone(topic) });
            self.topics.insert(topic.name.clone(), topic.clone());
            self.topics_by_id.insert(id, topic);
        }
        Ok(())
    }

    fn decode_plans(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.next_node = NodeId(reader.u32("next node id")?);
        let mut last = NodeId::default();
        for _ in 0..reader.count("marks", NODES_MAX, 5)? {
            let (id, mark) = (NodeId(reader.u32("marked node")?), NodeMark::decode(reader)?);
            let node = self.node(id).filter(|_| id > last && mark != NodeMark::None);
            let node = node.ok_or_else(|| DecodeError::Contradiction(format!("node {id} has a wrong mark")))?;
            let node = Node { mark, ..Node::clone(node) };
            self.nodes.insert(id, Arc::new(node));
            last = id;
        }
        let mut last = None;
        for _ in 0..reader.count("plans", PARTITIONS_MAX + 1, 8 + 4 + 4 + 4 + 1)? {
            let group = GroupId(reader.u64("group with a plan")?);
            ensure(last < Some(group), || format!("the reassignment of group {group} is out of order"))?;
            last = Some(group);
            let plan = self.decode_plan(group, reader)?;
            self.set_plan(group, plan)?;
        }
        self.decode_settings(reader)
    }

    fn set_plan(&mut self, group: GroupId, plan: ReplicaPlan) -> Result<(), DecodeError> {
        if group == GroupId::CATALOG {
            Arc::make_mut(&mut self.catalog_group).plan = plan;
            return Ok(());
        }
        let partition = self.partition(group).map(|partition| CatalogPartition::clone(partition));
        let partition = partition
            .ok_or_else(|| DecodeError::Contradiction(format!("group {group} has a reassignment but no topic")))?;
        self.partitions.insert(group, Arc::new(CatalogPartition { plan, ..partition }));
        Ok(())
    }

    fn decode_revisions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..reader.count("revisions of plans", PARTITIONS_MAX + 1, REVISIONS_LEN)? {
            let group = GroupId(reader.u64("group with revisions")?);
            let (since, reported) = (Revision(reader.u64("revision of a plan")?), Revision(reader.u64("reported")?));
            let known = match group {
                GroupId::CATALOG => Some(&self.catalog_group.plan),
                group => self.partition(group).map(|partition| &partition.plan),
            };
            let plan = ReplicaPlan { since, reported, ..known.cloned().unwrap_or_default() };
            let is_right = last < Some(group) && since.max(reported) <= self.revision && plan.has_revisions();
            ensure(is_right, || format!("the reassignment of group {group} has wrong revisions"))?;
            last = Some(group);
            self.set_plan(group, plan)?;
        }
        Ok(())
    }

    fn decode_plan(&self, group: GroupId, reader: &mut Reader<'_>) -> Result<ReplicaPlan, DecodeError> {
        let limit = if group == GroupId::CATALOG { NODES_MAX } else { REPLICAS_MAX };
        let generation = reader.u32("generation")?;
        let preferred = Some(NodeId(reader.u32("preferred leader")?)).filter(|node| *node != NodeId::default());
        let lost = decode_replicas("lost replicas", 3 * limit, reader)?;
        let wanted = match reader.flag("plan under way")? {
            false => None,
            true => Some(Wanted {
                voters: decode_replicas("wanted voters", limit, reader)?,
                learners: decode_replicas("wanted learners", limit, reader)?,
            }),
        };
        let plan = ReplicaPlan { generation, preferred, lost, wanted, ..ReplicaPlan::default() };
        let to_come = || plan.wanted.iter().flat_map(Wanted::replicas);
        let stranger = to_come()
            .find(|replica| self.node(replica.node()).is_none() || !(1..=generation).contains(&replica.generation()));
        ensure(stranger.is_none(), || {
            format!("the reassignment of group {group} has invalid replica {}", stranger.unwrap_or_default())
        })?;
        let is_some = (1..=GENERATION_MAX).contains(&generation) && !plan.is_founding();
        ensure(is_some, || format!("group {group} has an invalid reassignment"))?;
        Ok(plan)
    }

    /// The loads, and which partitions move, follow from the partitions.
    fn reckon(&mut self) {
        let loads = Arc::make_mut(&mut self.loads);
        for partition in self.partitions.values() {
            placement::add(loads, partition.preferred(), &partition.nodes());
            if partition.plan.wanted.is_some() {
                self.moving.insert(partition.group, ());
            }
        }
    }

    fn encode_topic(&self, topic: &Topic, into: &mut BytesMut) {
        put_text(into, &topic.name);
        into.put_slice(&topic.id.0);
        into.put_u32_le(topic.replication);
        into.put_u32_le(topic.batch_bytes_max);
        into.put_u64_le(topic.created.0);
        into.put_u32_le(topic.groups.len() as u32);
        for partition in self.partitions_of(topic) {
            into.put_u64_le(partition.group.0);
            into.put_u32_le(partition.founding.len() as u32);
            partition.founding.iter().for_each(|node| into.put_u32_le(node.0));
            encode_leader(partition.leader, into);
            encode_members(&partition.members, into);
        }
    }

    pub(crate) fn decode(snapshot: &Bytes) -> Result<Catalog, DecodeError> {
        let mut reader = Reader::new(snapshot);
        let mut catalog = Catalog::default();
        #[cfg(planted)]
        catalog.decode_rehearsed(&mut reader)?;
        let has_level_6_mark = Catalog::decode_mark(&mut reader, LEVEL_6_MARK);
        catalog.decode_mirror_notes(&mut reader)?;
        catalog.decode_demoted(&mut reader)?;
        catalog.decode_copy_limit(&mut reader)?;
        catalog.decode_listeners(&mut reader)?;
        catalog.decode_archive(&mut reader)?;
        catalog.decode_default_retention(&mut reader)?;
        catalog.decode_orders(&mut reader)?;
        let has_level_5_mark = Catalog::decode_mark(&mut reader, LEVEL_5_MARK);
        catalog.decode_sections(&mut reader)?;
        catalog.decode_access(&mut reader, [has_level_5_mark, has_level_6_mark])?;
        catalog.decode_defaults(&mut reader)?;
        catalog.decode_kept(&mut reader)?;
        catalog.decode_recreated_keys(&mut reader)?;
        catalog.decode_joining(&mut reader)?;
        catalog.decode_tls(&mut reader)?;
        catalog.decode_recoveries(&mut reader)?;
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_REVISIONS).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_REVISIONS}")
        })?;
        catalog.revision = Revision(reader.u64("revision")?);
        catalog.timestamp = TimestampMs(reader.u64("log time")?);
        catalog.next_group = GroupId(reader.u64("next group")?);
        ensure(catalog.revision.0 <= COUNTER_MAX, || format!("revision {} was never reached", catalog.revision))?;
        let counted = catalog.next_group > GroupId::CATALOG && catalog.next_group.0 <= COUNTER_MAX;
        ensure(counted, || format!("next group {} was never reached", catalog.next_group))?;
        catalog.cluster = decode_cluster(&mut reader)?.map(Arc::new);
        let leader = decode_leader(&mut reader)?;
        let founders = catalog.cluster.iter().flat_map(|cluster| &cluster.founders);
        let founding = catalog_members(founders.map(|(node, _)| *node).collect());
        let members = decode_members(founding, &mut reader)?;
        catalog.catalog_group = Arc::new(CatalogGroup { members, leader, ..CatalogGroup::default() });
        catalog.decode_nodes(&mut reader)?;
        catalog.check_members(GroupId::CATALOG, &catalog.catalog_group.members, leader)?;
        let mut names = Names::default();
        catalog.decode_topics(&mut reader, &mut names)?;
        catalog.decode_events(&mut reader, &mut names)?;
        if version >= VERSION_WITH_PLANS {
            catalog.decode_plans(&mut reader)?;
        }
        if version >= VERSION_WITH_REVISIONS {
            catalog.decode_revisions(&mut reader)?;
        }
        let right = catalog.snapshot_version();
        ensure(version == right, || format!("the content is of version {right}, but the header says {version}"))?;
        reader.finish()?;
        catalog.check_defaults()?;
        catalog.check_demoted()?;
        catalog.check_listeners()?;
        catalog.check_kept()?;
        catalog.check_joining()?;
        catalog.check_tls()?;
        catalog.check_successions()?;
        catalog.check_sections()?;
        catalog.reckon();
        Ok(catalog)
    }

    fn decode_nodes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("nodes", NODES_MAX, NodeRegistration::LEN_MIN)? {
            let node = NodeRegistration::decode(reader)?;
            let last = self.nodes.last().map(|(last, _)| *last);
            ensure(last < Some(node.id), || format!("node {} is out of order", node.id))?;
            let twin = self.nodes().find(|known| known.incarnation == node.incarnation);
            ensure(twin.is_none(), || format!("node {} has the data directory id of another node", node.id))?;
            ensure(self.cluster.is_some(), || format!("node {} is in no cluster", node.id))?;
            Arc::make_mut(&mut self.loads).insert(node.id, placement::Load::default());
            self.nodes.insert(node.id, Arc::new(node.into()));
        }
        Ok(())
    }

    fn decode_topics(&mut self, reader: &mut Reader<'_>, names: &mut Names) -> Result<(), DecodeError> {
        for _ in 0..reader.count("topics", TOPICS_MAX, TOPIC_LEN_MIN)? {
            let name = names.shared(reader.text("topic name", TOPIC_NAME_BYTES_MAX)?);
            if TopicKind::of(&name) == TopicKind::Records {
                validate_topic_name(&name).map_err(|error| DecodeError::Contradiction(error.to_string()))?;
            }
            ensure(self.topics.last().is_none_or(|(last, _)| *last < name), || {
                format!("topic `{name}` is out of order")
            })?;
            let mut topic = Topic {
                name,
                id: TopicId(reader.array("topic id")?),
                replication: reader.u32("replication")?,
                batch_bytes_max: reader.u32("batch bytes max")?,
                created: TimestampMs(reader.u64("creation time")?),
                groups: Arc::default(),
                settings: TopicSettings::default(),
            };
            let limits = (1..=REPLICAS_MAX as u32).contains(&topic.replication)
                && (1..=BATCH_BYTES_MAX as u32).contains(&topic.batch_bytes_max);
            ensure(limits, || {
                let Topic { name, replication, batch_bytes_max, .. } = &topic;
                format!("topic `{name}` breaks a limit: {replication} replicas, batches of {batch_bytes_max} bytes")
            })?;
            let count = reader.count("partitions of a topic", TOPIC_PARTITIONS_MAX, PARTITION_LEN_MIN)?;
            ensure(count > 0, || format!("topic `{}` has no partitions", topic.name))?;
            self.decode_partitions(&mut topic, count, reader)?;
            let topic = Arc::new(topic);
            let twice = self.topics_by_id.insert(topic.id, topic.clone()).is_some();
            ensure(!twice, || format!("topic id {} appears twice", topic.id))?;
            self.topics.insert(topic.name.clone(), topic);
        }
        let partitions = self.partitions.len();
        ensure(partitions <= PARTITIONS_MAX, || format!("{partitions} partitions; at most {PARTITIONS_MAX}"))
    }

    fn decode_partitions(
        &mut self,
        topic: &mut Topic,
        count: usize,
        reader: &mut Reader<'_>,
    ) -> Result<(), DecodeError> {
        let mut groups = Vec::with_capacity(count);
        for number in 0..count as u32 {
            let group = GroupId(reader.u64("group")?);
            ensure(group > GroupId::CATALOG && group < self.next_group, || {
                format!("group {group} was never allocated; the next one is {}", self.next_group)
            })?;
            let mut founding = Vec::with_capacity(REPLICAS_MAX);
            for _ in 0..reader.count("initial replicas", REPLICAS_MAX, 4)? {
                founding.push(NodeId(reader.u32("initial replica")?));
            }
            let distinct: BTreeSet<NodeId> = founding.iter().copied().collect();
            ensure(!founding.is_empty() && distinct.len() == founding.len(), || {
                format!("group {group} has invalid initial nodes [{}]", listed(&founding))
            })?;
            let leader = decode_leader(reader)?;
            let members = decode_members(Members::founding(&founding), reader)?;
            self.check_members(group, &members, leader)?;
            groups.push(group);
            let partition = CatalogPartition {
                group,
                topic: topic.id,
                topic_name: topic.name.clone(),
                number,
                founding: founding.into(),
                members: Arc::new(members),
                plan: ReplicaPlan::default(),
                leader,
            };
            let twice = self.partitions.insert(group, Arc::new(partition)).is_some();
            ensure(!twice, || format!("group {group} appears twice"))?;
        }
        topic.groups = Arc::new(groups);
        Ok(())
    }

    fn check_members(&self, group: GroupId, members: &Members, leader: Option<Leader>) -> Result<(), DecodeError> {
        let limit = if group == GroupId::CATALOG { NODES_MAX } else { REPLICAS_MAX };
        let lists = [&members.voters, &members.outgoing, &members.learners];
        ensure(lists.iter().all(|list| list.len() <= limit), || format!("group {group} has too many members"))?;
        let nodes = members.replicas().map(|replica| replica.node()).chain(leader.map(|leader| leader.node));
        let stranger = nodes.into_iter().find(|node| self.node(*node).is_none());
        ensure(stranger.is_none(), || {
            format!("group {group} has node {}, which is not known", stranger.unwrap_or_default())
        })
    }

    fn decode_events(&mut self, reader: &mut Reader<'_>, names: &mut Names) -> Result<(), DecodeError> {
        let count = reader.count("events", CATALOG_EVENTS_MAX, 1)? as u64;
        let before = self.revision.0.checked_sub(count).ok_or(DecodeError::TooLarge {
            field: "number of events",
            value: count,
            limit: self.revision.0,
        })?;
        for revision in before + 1..=self.revision.0 {
            self.events.insert(Revision(revision), decode_change(reader, names)?);
        }
        Ok(())
    }
}

/// Names that were read, so that equal ones share their memory as they did before.
#[derive(Default)]
struct Names(BTreeSet<Arc<str>>);

impl Names {
    fn shared(&mut self, name: Arc<str>) -> Arc<str> {
        if let Some(known) = self.0.get(&name) {
            return known.clone();
        }
        self.0.insert(name.clone());
        name
    }

    fn read(&mut self, reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
        Ok(self.shared(reader.text("topic name", TOPIC_NAME_BYTES_MAX)?))
    }
}

fn decode_cluster(reader: &mut Reader<'_>) -> Result<Option<Cluster>, DecodeError> {
    if !reader.flag("founded")? {
        return Ok(None);
    }
    let id = ClusterId(reader.array("cluster id")?);
    let mut founders: Vec<(NodeId, Incarnation)> = Vec::new();
    for _ in 0..reader.count("founders", NODES_MAX, FOUNDER_LEN)? {
        let node = NodeId(reader.u32("founder")?);
        let last = founders.last().map(|(last, _)| *last);
        ensure(last < Some(node), || format!("initial member {node} is out of order"))?;
        founders.push((node, Incarnation(reader.array("initial member's incarnation")?)));
    }
    ensure(!founders.is_empty(), || "the cluster has no initial members".into())?;
    Ok(Some(Cluster { id, founders }))
}

fn encode_leader(leader: Option<Leader>, into: &mut BytesMut) {
    into.put_u8(leader.is_some().into());
    if let Some(leader) = leader {
        into.put_u32_le(leader.node.0);
        into.put_u64_le(leader.term.0);
    }
}

fn decode_leader(reader: &mut Reader<'_>) -> Result<Option<Leader>, DecodeError> {
    let known = reader.flag("leader known")?;
    known.then(|| read_leader(reader)).transpose()
}

fn read_leader(reader: &mut Reader<'_>) -> Result<Leader, DecodeError> {
    let leader = Leader { node: NodeId(reader.u32("leader's node")?), term: Term(reader.u64("leader's term")?) };
    ensure(leader.term > Term::ZERO, || format!("leader {} has no term", leader.node))?;
    Ok(leader)
}

fn encode_members(members: &Members, into: &mut BytesMut) {
    into.put_u64_le(members.index.0);
    if members.index > LogIndex::ZERO {
        members.encode_lists(into);
    }
}

fn decode_members(founding: Members, reader: &mut Reader<'_>) -> Result<Members, DecodeError> {
    match LogIndex(reader.u64("index of members")?) {
        LogIndex::ZERO => Ok(founding),
        index => Members::decode_lists(index, reader),
    }
}

fn decode_replicas(field: &'static str, limit: usize, reader: &mut Reader<'_>) -> Result<Vec<ReplicaId>, DecodeError> {
    let count = reader.count(field, limit, 8)?;
    let replicas = (0..count).map(|_| Ok(ReplicaId(reader.u64(field)?))).collect::<Result<Vec<_>, DecodeError>>()?;
    ensure(replicas.is_sorted_by(|a, b| a < b), || format!("{field} are out of order"))?;
    Ok(replicas)
}

fn encode_change(change: &Change, into: &mut BytesMut) {
    match change {
        Change::CatalogGroupSet => into.put_u8(EVENT_CATALOG_GROUP_SET),
        Change::TopicSet { topic, name } => {
            into.put_u8(EVENT_TOPIC_SET);
            into.put_slice(&topic.0);
            put_text(into, name);
        }
        Change::TopicDeleted { topic, name } => {
            into.put_u8(EVENT_TOPIC_DELETED);
            into.put_slice(&topic.0);
            put_text(into, name);
        }
        Change::LeaderChanged { group, topic, partition, leader } => {
            into.put_u8(EVENT_LEADER_CHANGED);
            into.put_u64_le(group.0);
            put_text(into, topic);
            into.put_u32_le(*partition);
            into.put_u32_le(leader.node.0);
            into.put_u64_le(leader.term.0);
        }
        Change::NodeSet { node } => {
            into.put_u8(EVENT_NODE_SET);
            into.put_u32_le(node.0);
        }
    }
}

fn decode_change(reader: &mut Reader<'_>, names: &mut Names) -> Result<Change, DecodeError> {
    Ok(match reader.u8("kind of event")? {
        EVENT_CATALOG_GROUP_SET => Change::CatalogGroupSet,
        EVENT_TOPIC_SET => Change::TopicSet { topic: TopicId(reader.array("topic id")?), name: names.read(reader)? },
        EVENT_TOPIC_DELETED => {
            Change::TopicDeleted { topic: TopicId(reader.array("topic id")?), name: names.read(reader)? }
        }
        EVENT_LEADER_CHANGED => Change::LeaderChanged {
            group: GroupId(reader.u64("group")?),
            topic: names.read(reader)?,
            partition: reader.u32("partition")?,
            leader: read_leader(reader)?,
        },
        EVENT_NODE_SET => Change::NodeSet { node: NodeId(reader.u32("node id")?) },
        kind => return Err(DecodeError::Forbidden { field: "kind of event", value: kind.into() }),
    })
}

impl From<&Node> for NodeRegistration {
    fn from(node: &Node) -> NodeRegistration {
        let Node { id, incarnation, client_address, peer_address, version, written: _, mark: _ } = node.clone();
        NodeRegistration { id, incarnation, client_address, peer_address, version }
    }
}
