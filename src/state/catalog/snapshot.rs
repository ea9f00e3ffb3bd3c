//! The sections of the catalog's snapshot. `docs/formats/snapshots.md` has their layouts.
//!
//! Events are part of the state, so that a watcher can resume on a restarted node. Decoding checks limits, order and every
//! reference, and reports the violation.
//!
//! The codecs of sections 1 to 10 are here, because they refer to each other. Every other codec stands beside
//! its piece of the state.

use super::command::{catalog_members, put_list, NodeRegistration};
use super::defaults::TopicDefaults;
use super::kinds::TopicKind;
use super::names::validate_topic_name;
use super::plan::{ReplicaPlan, Wanted};
use super::settings::TopicSettings;
use super::view::{Catalog, CatalogGroup, CatalogPartition, Change, Cluster, Leader, Members, Node, NodeMark, Topic};
use super::{
    archive, demoted, kept, listeners, mirror_notes, order, placement, recovery, replication, versioned, zones,
};
use crate::codec::{ensure, put_numbers, put_text, put_unless_empty, text_len, DecodeError, Reader};
use crate::form::Form;
use crate::sections::{has_sections, Section, Sections};
use balsa_common::ids::{
    ClusterId, GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TimestampMs, TopicId,
};
use balsa_common::level::Level;
use balsa_common::limits::{
    ACCESS_BYTES_MAX, ADDRESS_BYTES_MAX, BATCH_BYTES_MAX, CATALOG_EVENTS_MAX, CLIENT_QUOTAS_BYTES_MAX,
    GROUP_SETTINGS_BYTES_MAX, KEPT_SETTINGS_BYTES_MAX, NODES_MAX, PARTITIONS_MAX, REPLICAS_MAX, SNAPSHOT_BYTES_MAX,
    SUCCESSIONS_MAX, TOPICS_MAX, TOPIC_NAME_BYTES_MAX, TOPIC_PARTITIONS_MAX, VERSION_BYTES_MAX,
};
use balsa_common::telemetry::listed;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeSet;
use std::sync::Arc;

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
const HEADER_LEN_MAX: usize = 3 * 8 + CATALOG_GROUP_LEN_MAX;
const TOPICS_LEN_MAX: usize = 4 + TOPICS_MAX * TOPIC_LEN_MAX + PARTITIONS_MAX * PARTITION_LEN_MAX;
const PLANS_LEN_MAX: usize = 4 + plan_len_max(NODES_MAX) + PARTITIONS_MAX * plan_len_max(REPLICAS_MAX);
const DEFAULTS_LEN_MAX: usize = TopicDefaults::LEN + 4 + NODES_MAX * (4 + TopicDefaults::LEN);
const KEPT_LEN_MAX: usize = 4 + KEPT_SETTINGS_BYTES_MAX + TOPICS_MAX * kept::UNCOUNTED_LEN_MAX;
// One byte stays for the tag of the machine. The versioned form has the same contents with fewer bytes between them.
const _: () = assert!(Catalog::SECTIONS.len_max() < SNAPSHOT_BYTES_MAX);

/// Numbers that are only ever counted up stay below this; a snapshot that holds a higher one is none of ours.
const COUNTER_MAX: u64 = 1 << 62;

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match has_sections(snapshot) {
        true => Catalog::SECTIONS.level_of(snapshot),
        false => versioned::level_of(snapshot),
    }
}

impl Catalog {
    const SECTIONS: Sections<Self> = Sections::new(&[
        Section::new(1, HEADER_LEN_MAX, Self::encode_header, Self::decode_header),
        Section::new(2, 4 + NODES_MAX * NODE_LEN_MAX, Self::encode_nodes, Self::decode_nodes),
        Section::new(3, TOPICS_LEN_MAX, Self::encode_topics, Self::decode_topics),
        Section::new(4, 4 + CATALOG_EVENTS_MAX * EVENT_LEN_MAX, Self::encode_events, Self::decode_events),
        Section::new(5, 4, Self::encode_next_node, Self::decode_next_node),
        Section::new(6, 4 + NODES_MAX * 5, Self::encode_marks, Self::decode_marks),
        Section::new(7, PLANS_LEN_MAX, Self::encode_plans, Self::decode_plans),
        Section::new(8, 4 + (PARTITIONS_MAX + 1) * REVISIONS_LEN, Self::encode_revisions, Self::decode_revisions),
        Section::new(9, 8, Self::encode_producers_given, Self::decode_producers_given),
        Section::new(10, 4 + TOPICS_MAX * (16 + TopicSettings::LEN), Self::encode_settings, Self::decode_settings),
        Section::new(11, ACCESS_BYTES_MAX, Self::encode_access, Self::decode_access),
        Section::new(12, DEFAULTS_LEN_MAX, Self::encode_defaults, Self::decode_defaults),
        Section::new(13, KEPT_LEN_MAX, Self::encode_kept, Self::decode_kept),
        Section::new(14, 2, Self::encode_recreated_keys, Self::decode_recreated_keys),
        Section::new(15, 4 + NODES_MAX * 4, Self::encode_joining, Self::decode_joining),
        Section::new(16, 4 + NODES_MAX * 5, Self::encode_tls, Self::decode_tls),
        Section::new(17, recovery::LEN_MAX, Self::encode_recoveries, Self::decode_recoveries),
        Section::new(18, 8, Self::encode_keys_floor, Self::decode_keys_floor),
        Section::new(19, NODES_MAX * 4, Self::encode_lost, Self::decode_lost),
        Section::new(20, SUCCESSIONS_MAX * 8, Self::encode_recovered, Self::decode_recovered),
        Section::new(21, GROUP_SETTINGS_BYTES_MAX, Self::encode_group_settings, Self::decode_group_settings),
        Section::new(22, zones::NODES_LEN_MAX, Self::encode_zones, Self::decode_zones),
        Section::new(23, zones::LEADERS_LEN_MAX, Self::encode_leader_zones, Self::decode_leader_zones),
        Section::new(24, CLIENT_QUOTAS_BYTES_MAX, Self::encode_quotas, Self::decode_quotas),
        Section::new(25, 4, Self::encode_first_schema_id, Self::decode_first_schema_id),
        Section::new(26, order::LEN_MAX, Self::encode_orders, Self::decode_orders),
        Section::new(27, 8, Self::encode_default_retention, Self::decode_default_retention),
        Section::new(28, archive::LEN_MAX, Self::encode_archive, Self::decode_archive),
        Section::new(29, listeners::LEN_MAX, Self::encode_listeners, Self::decode_listeners),
        Section::new(30, 8, Self::encode_copy_limit, Self::decode_copy_limit),
        Section::new(31, demoted::LEN_MAX, Self::encode_demoted, Self::decode_demoted),
        Section::new(32, mirror_notes::LEN_MAX, Self::encode_mirror_notes, Self::decode_mirror_notes),
        Section::new(44, replication::LEN_MAX, Self::encode_chosen_replication, Self::decode_chosen_replication),
        #[cfg(planted)]
        Section::new(super::rehearsal::KIND, 4 + NODES_MAX * 4, Self::encode_rehearsed, Self::decode_rehearsed)
            .since(super::rehearsal::LEVEL),
    ]);

    pub(crate) fn encode(&self, into: &mut BytesMut) {
        match self.form {
            Form::Versioned => self.encode_versioned(into),
            Form::Sections => Self::SECTIONS.encode(self, into),
        }
    }

    pub(crate) fn decode(snapshot: &Bytes) -> Result<Catalog, DecodeError> {
        let mut catalog = Catalog::default();
        if has_sections(snapshot) {
            catalog.form = Form::Sections;
            Self::SECTIONS.decode(snapshot, &mut catalog)?;
        } else {
            catalog.decode_versioned(snapshot)?;
        }
        catalog.check_references()?;
        catalog.reckon();
        Ok(catalog)
    }

    /// For the parts that are read before the nodes or topics that they name, in one form or both.
    fn check_references(&self) -> Result<(), DecodeError> {
        self.check_members(GroupId::CATALOG, &self.catalog_group.members, self.catalog_group.leader)?;
        self.check_defaults()?;
        self.check_demoted()?;
        self.check_listeners()?;
        self.check_kept()?;
        self.check_joining()?;
        self.check_tls()?;
        self.check_successions()?;
        self.check_extras()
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

    pub(super) fn encode_header(&self, into: &mut BytesMut) {
        put_numbers(into, [self.revision.0, self.timestamp.0, self.next_group.0]);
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
    }

    pub(super) fn decode_header(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.revision = Revision(reader.u64("revision")?);
        self.timestamp = TimestampMs(reader.u64("log time")?);
        self.next_group = GroupId(reader.u64("next group")?);
        ensure(self.revision.0 <= COUNTER_MAX, || format!("revision {} was never reached", self.revision))?;
        let counted = self.next_group > GroupId::CATALOG && self.next_group.0 <= COUNTER_MAX;
        ensure(counted, || format!("next group {} was never reached", self.next_group))?;
        self.cluster = decode_cluster(reader)?.map(Arc::new);
        let leader = decode_leader(reader)?;
        let founders = self.cluster.iter().flat_map(|cluster| &cluster.founders);
        let founding = catalog_members(founders.map(|(node, _)| *node).collect());
        let members = decode_members(founding, reader)?;
        self.catalog_group = Arc::new(CatalogGroup { members, leader, ..CatalogGroup::default() });
        Ok(())
    }

    pub(super) fn encode_nodes(&self, into: &mut BytesMut) {
        put_unless_empty(into, self.nodes.values(), |into, node| NodeRegistration::from(&**node).encode(into));
    }

    pub(super) fn decode_nodes(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    pub(super) fn encode_topics(&self, into: &mut BytesMut) {
        put_unless_empty(into, self.topics.values(), |into, topic| self.encode_topic(topic, into));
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

    pub(super) fn decode_topics(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for _ in 0..reader.count("topics", TOPICS_MAX, TOPIC_LEN_MIN)? {
            let name = reader.text("topic name", TOPIC_NAME_BYTES_MAX)?;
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

    pub(super) fn encode_events(&self, into: &mut BytesMut) {
        put_unless_empty(into, self.events.values(), |into, change| encode_change(change, into));
    }

    pub(super) fn decode_events(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let count = reader.count("events", CATALOG_EVENTS_MAX, 1)? as u64;
        let before = self.revision.0.checked_sub(count).ok_or(DecodeError::TooLarge {
            field: "number of events",
            value: count,
            limit: self.revision.0,
        })?;
        let mut names = Names(self.topics.iter().map(|(name, _)| name.clone()).collect());
        for revision in before + 1..=self.revision.0 {
            self.events.insert(Revision(revision), decode_change(reader, &mut names)?);
        }
        Ok(())
    }

    pub(super) fn encode_next_node(&self, into: &mut BytesMut) {
        if self.next_node != NodeId::default() {
            into.put_u32_le(self.next_node.0);
        }
    }

    pub(super) fn decode_next_node(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.next_node = NodeId(reader.u32("next node id")?);
        Ok(())
    }

    pub(super) fn encode_marks(&self, into: &mut BytesMut) {
        put_unless_empty(into, self.nodes().filter(|node| node.mark != NodeMark::None), |into, node| {
            into.put_u32_le(node.id.0);
            into.put_u8(node.mark as u8);
        });
    }

    pub(super) fn decode_marks(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut last = NodeId::default();
        for _ in 0..reader.count("marks", NODES_MAX, 5)? {
            let (id, mark) = (NodeId(reader.u32("marked node")?), NodeMark::decode(reader)?);
            let node = self.node(id).filter(|_| id > last && mark != NodeMark::None);
            let node = node.ok_or_else(|| DecodeError::Contradiction(format!("node {id} has a wrong mark")))?;
            let node = Node { mark, ..Node::clone(node) };
            self.nodes.insert(id, Arc::new(node));
            last = id;
        }
        Ok(())
    }

    /// Every group's plan, the catalog's first.
    pub(super) fn plans(&self) -> impl Iterator<Item = (GroupId, &ReplicaPlan)> {
        let partitions = self.partitions().map(|partition| (partition.group, &partition.plan));
        std::iter::once((GroupId::CATALOG, &self.catalog_group.plan)).chain(partitions)
    }

    pub(super) fn encode_plans(&self, into: &mut BytesMut) {
        let changed = self.plans().filter(|(_, plan)| !plan.is_founding());
        put_unless_empty(into, changed, |into, (group, ReplicaPlan { generation, preferred, lost, wanted, .. })| {
            into.put_u64_le(group.0);
            into.put_u32_le(*generation);
            into.put_u32_le(preferred.unwrap_or_default().0);
            put_list(into, lost);
            into.put_u8(wanted.is_some().into());
            if let Some(Wanted { voters, learners }) = wanted {
                put_list(into, voters);
                put_list(into, learners);
            }
        });
    }

    pub(super) fn decode_plans(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..reader.count("plans", PARTITIONS_MAX + 1, 8 + 4 + 4 + 4 + 1)? {
            let group = GroupId(reader.u64("group with a plan")?);
            ensure(last < Some(group), || format!("the reassignment of group {group} is out of order"))?;
            last = Some(group);
            let plan = self.decode_plan(group, reader)?;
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

    pub(super) fn encode_revisions(&self, into: &mut BytesMut) {
        put_unless_empty(into, self.plans().filter(|(_, plan)| plan.has_revisions()), |into, (group, plan)| {
            put_numbers(into, [group.0, plan.since.0, plan.reported.0]);
        });
    }

    pub(super) fn decode_revisions(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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

    pub(super) fn encode_producers_given(&self, into: &mut BytesMut) {
        if self.producers_given > 0 {
            into.put_u64_le(self.producers_given);
        }
    }

    pub(super) fn decode_producers_given(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.producers_given = reader.u64("allocated producer ids")?;
        ensure(self.producers_given <= COUNTER_MAX >> 2, || "too many producer ids were allocated".into())
    }

    pub(super) fn encode_settings(&self, into: &mut BytesMut) {
        let set = self.topics_by_id.values().filter(|topic| topic.settings != TopicSettings::default());
        put_unless_empty(into, set, |into, topic| {
            into.put_slice(&topic.id.0);
            topic.settings.encode(into);
        });
    }

    pub(super) fn decode_settings(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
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
}

/// Names that were read, so that equal ones share their memory as they did before.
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
