//! The catalog's commands and their encoding.
//!
//! ```text
//! bootstrap       65 | cluster id [16] | founders u32 x node
//! register node   66 | node
//! create topic    67 | topic id [16] | name | partitions u32 | replication u32 | batch bytes max u32
//! alter topic     68 | name | flags u8 | [partitions u32] | [batch bytes max u32]
//! delete topic    69 | name
//! report leader   70 | group u64 | node id u32 | term u64
//! report members  71 | group u64 | index u64 | voters u32 x u64 | outgoing u32 x u64 | learners u32 x u64
//!
//! join            72 | node (number zero: any) | former incarnation [16], zeros if there is none       from level 2 on
//! mark node       73 | node id u32 | incarnation [16], zeros: any | mark u8
//! remove node     74 | node id u32
//! place replicas  75 | group u64 | voters u32 x node id u32 | learners u32 x node id u32
//! set replication 76 | name | replication u32
//! internal topic  77 | topic id [16] | kind u8 | replication u32
//! set up topic    78 | topic id [16] | name | partitions u32 | replication u32 | batch bytes max u32 | settings
//! set topic       79 | name | changed u8 | settings
//! give producers  80 | count u32
//!
//! place as of     81 | revision u64 | group u64 | voters u32 x node id u32 | learners u32 x node id u32   from level 3 on
//! report as of    82 | revision u64 | group u64 | index u64 | voters u32 x u64 | learners u32 x u64
//! begin anew      83 | node | former incarnation [16], zeros if it was given up
//! give up node    84 | node id u32 | incarnation [16], zeros: any | forced u8
//! set defaults    85 | node id u32 | defaults, see `defaults`
//! internal, count 86 | as internal topic
//! register tls    92 | node id u32 | incarnation [16] | mode u8
//!
//! settle replication  88 | topic id [16]                                                                 from level 7 on
//!
//! settings        flags u8 | retention ms u64 | retention bytes u64
//! node            node id u32 | incarnation [16] | client address | peer address | version
//! ```
//!
//! Numbers are little-endian, and a string is a `u16` length followed by UTF-8. Flags: 1 = partitions follow, 2 = batch
//! bytes max follows. Flags of settings and of changed settings: 1 = time, 2 = bytes, 4 = log time. Command codes start
//! above a partition's, so that a command sent to the wrong group is rejected instead of misread.
//!
//! Decoding checks the format and limits; `state` applies the catalog's rules.

use super::defaults::{self, TopicDefaults};
use super::kinds::TopicKind;
use super::settings::{SettingsChange, TopicSettings};
use super::view::{Members, NodeMark};
use crate::access;
use crate::codec::{put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{ClusterId, GroupId, Incarnation, LogIndex, NodeId, ReplicaId, Revision, Term, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::{ADDRESS_BYTES_MAX, CATALOG_VOTERS_MAX, NODES_MAX, TOPIC_NAME_BYTES_MAX, VERSION_BYTES_MAX};
use balsa_group::machine::Command;
use balsa_net::tls::TlsMode;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

const KIND_BOOTSTRAP: u8 = 65;
const KIND_REGISTER_NODE: u8 = 66;
const KIND_CREATE_TOPIC: u8 = 67;
const KIND_ALTER_TOPIC: u8 = 68;
const KIND_DELETE_TOPIC: u8 = 69;
const KIND_REPORT_LEADER: u8 = 70;
const KIND_REPORT_MEMBERS: u8 = 71;
const KIND_JOIN: u8 = 72;
const KIND_MARK_NODE: u8 = 73;
const KIND_REMOVE_NODE: u8 = 74;
const KIND_PLACE_REPLICAS: u8 = 75;
const KIND_SET_REPLICATION: u8 = 76;
const KIND_INTERNAL_TOPIC: u8 = 77;
const KIND_SET_UP_TOPIC: u8 = 78;
const KIND_SET_TOPIC: u8 = 79;
const KIND_GIVE_PRODUCERS: u8 = 80;
const KIND_PLACE_AS_OF: u8 = 81;
const KIND_REPORT_AS_OF: u8 = 82;
const KIND_BEGIN_ANEW: u8 = 83;
const KIND_GIVE_UP_NODE: u8 = 84;
const KIND_SET_DEFAULTS: u8 = defaults::KIND;
const KIND_INTERNAL_COUNTED: u8 = super::recreated_keys::KIND;
const KIND_REGISTER_TLS: u8 = super::tls::KIND;
const KIND_SETTLE_REPLICATION: u8 = super::replication::KIND;

/// Longest topic name that a command of the first level may hold.
pub(super) const TOPIC_NAME_BYTES_FIRST: usize = 200;
/// Producer ids that one command gives.
pub const PRODUCERS_GIVEN_MAX: u32 = 10_000;

const FLAG_PARTITIONS: u8 = 1;
const FLAG_BATCH_BYTES_MAX: u8 = 2;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRegistration {
    pub id: NodeId,
    /// Of its data directory.
    pub incarnation: Incarnation,
    /// Where clients reach it; at most `ADDRESS_BYTES_MAX` bytes.
    pub client_address: Arc<str>,
    /// Where nodes reach it; at most `ADDRESS_BYTES_MAX` bytes.
    pub peer_address: Arc<str>,
    /// Its software's version; at most `VERSION_BYTES_MAX` bytes.
    pub version: Arc<str>,
}

/// The genesis of a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bootstrap {
    /// Derived from the incarnations of all initial members.
    pub cluster_id: ClusterId,
    /// In any order.
    pub founders: Vec<NodeRegistration>,
}

/// A command to the catalog. The result of one that succeeds is `Done { value: revision, extra }`; `extra` is zero
/// unless said otherwise. A command whose effect is already there succeeds too, with the present revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatalogCommand {
    /// Bootstraps the cluster. `Conflict` if it was already bootstrapped differently.
    Bootstrap(Bootstrap),
    /// Makes a node known, or changes its addresses. `Conflict` if its number is known with another incarnation, or its
    /// incarnation under another number, or if its directory is of a lower level than the cluster.
    RegisterNode(NodeRegistration),
    /// Creates a topic; `extra` is the group of its first partition, those of the others follow it. `Exists` if there
    /// is one of that name with another id.
    CreateTopic {
        /// Drawn by the service; a retry carries the same.
        topic: TopicId,
        /// See `validate_topic_name`.
        name: Arc<str>,
        /// Zero: one.
        partitions: u32,
        /// Replicas of each; zero: three, or one on each node until there are three.
        replication: u32,
        /// Zero: `BATCH_BYTES_DEFAULT`.
        batch_bytes_max: u32,
        /// Other than none, and a name of more than 200 bytes, belong to level 2.
        settings: TopicSettings,
    },
    /// Adds partitions, or changes the largest batch. `Conflict` if there are more partitions already.
    AlterTopic {
        name: Arc<str>,
        /// How many there shall be.
        partitions: Option<u32>,
        /// Zero: `BATCH_BYTES_DEFAULT`.
        batch_bytes_max: Option<u32>,
    },
    /// Deletes a topic and all its partitions.
    DeleteTopic { name: Arc<str> },
    /// A new leader says so. `Conflict` if one of a later term did before.
    ReportLeader {
        /// Its group; may be the catalog's.
        group: GroupId,
        node: NodeId,
        term: Term,
    },
    /// A leader says which replicas its group has. `Conflict` if a later configuration was reported before.
    ReportMembers {
        /// Its group; may be the catalog's.
        group: GroupId,
        /// The configuration with the index at which it was applied.
        members: Members,
        /// The catalog that the leader knew; it led since, and the members are settled. `Conflict` if what the group is to
        /// become has changed after it. `None` below level 3.
        as_of: Option<Revision>,
    },
    /// A directory asks for its place in the cluster; `extra` is the id of its replica of the catalog's group. A retry
    /// gets the same. `Conflict` if its number belongs to another directory, or to none any more, or if it is of a
    /// lower level than the cluster.
    Join {
        /// Number zero: any that was never given.
        node: NodeRegistration,
        /// The incarnation that the node had until now, if the directory still knew it. Zeros: none.
        former: Incarnation,
    },
    /// A join by a former member whose votes and log are lost. `Conflict` if groups would have no majority without its
    /// data, unless the node was declared lost.
    BeginAnew {
        node: NodeRegistration,
        /// As in `Join`.
        former: Incarnation,
    },
    /// Marks a node as lost. `Conflict` if groups would have no majority without it.
    GiveUpNode {
        node: NodeId,
        /// As in `MarkNode`.
        incarnation: Incarnation,
        /// Whatever is lost with it.
        forced: bool,
    },
    /// Says what is to become of a node.
    MarkNode {
        node: NodeId,
        /// The incarnation that [`NodeMark::Lost`] retires, so that a replacement is not affected. Zeros match any.
        incarnation: Incarnation,
        mark: NodeMark,
    },
    /// Forgets a node. `Conflict` if a group still names it.
    RemoveNode { node: NodeId },
    /// A group is to have replicas on these nodes. Its leader sees to it, and reports its members when it is done.
    PlaceReplicas {
        /// May be the catalog's.
        group: GroupId,
        /// The one that should lead first.
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
        /// The catalog that this was made from. `Conflict` if what the group is to become has changed after it. `None`
        /// below level 3.
        as_of: Option<Revision>,
    },
    /// Says how many replicas each partition of a topic is to have.
    SetReplication { name: Arc<str>, replication: u32 },
    /// Raises a topic's replication factor to three, unless somebody chose a lower one. `Conflict` if there are too few nodes.
    SettleReplication { topic: TopicId },
    /// Creates the one topic of a kind that is not a user's, of one partition; `extra` is its group. If it is there, all is
    /// well.
    CreateInternalTopic {
        /// Drawn by the service.
        topic: TopicId,
        kind: TopicKind,
        replication: u32,
        /// If they are keys, it counts how often they were made. False below level 3.
        is_counted: bool,
    },
    /// Changes settings of a topic.
    SetTopic { name: Arc<str>, change: SettingsChange },
    /// Gives ids to producers that open no session; `extra` is the first. No id is given twice. This makes no revision:
    /// nobody who watches the catalog is concerned.
    GiveProducers {
        /// At most [`PRODUCERS_GIVEN_MAX`].
        count: u32,
    },
    /// Says what holds for topics that nobody describes; what is left open stays.
    SetDefaults {
        /// Zero: in the cluster. Else only what the file of this node says.
        node: NodeId,
        said: TopicDefaults,
    },
    /// A node says which nodes it takes. `Conflict` if it is known with another incarnation, or takes some without TLS
    /// while rights are on.
    RegisterTls { node: NodeId, incarnation: Incarnation, mode: TlsMode },
}

impl Bootstrap {
    /// The catalog's initial replicas. The `CATALOG_VOTERS_MAX` initial members with the lowest ids are voters, and the
    /// rest are learners.
    #[must_use]
    pub fn catalog_members(&self) -> Members {
        catalog_members(self.founders.iter().map(|founder| founder.id).collect())
    }
}

/// See [`Bootstrap::catalog_members`].
pub(super) fn catalog_members(mut founders: Vec<NodeId>) -> Members {
    founders.sort_unstable();
    let learners = founders.split_off(founders.len().min(CATALOG_VOTERS_MAX));
    let replicas = |nodes: Vec<NodeId>| nodes.into_iter().map(ReplicaId::founding).collect();
    Members { voters: replicas(founders), learners: replicas(learners), ..Members::default() }
}

impl Command for CatalogCommand {
    fn level_of(command: &Bytes) -> Option<Level> {
        match command.first()? {
            #[cfg(planted)]
            &super::rehearsal::KIND => Some(super::rehearsal::LEVEL),
            &super::kept::KIND => Some(super::kept::LEVEL_OF_KEPT),
            &super::kept::KIND_CREATE => Some(super::kept::LEVEL_OF_CONFIGURED_CREATION),
            &(super::group_settings::KIND | super::quotas::KIND) => Some(super::LEVEL_OF_SECTIONS),
            &(super::zones::KIND | super::zones::KIND_LEADERS) => Some(super::LEVEL_OF_SECTIONS),
            &super::unreachable::KIND => Some(super::unreachable::LEVEL),
            &super::archive::KIND => Some(crate::partition::LEVEL_OF_ARCHIVES),
            &super::archive::KIND_OF_DELETIONS => Some(super::LEVEL_OF_ARCHIVE_SCANS),
            &super::mirror_notes::KIND => Some(super::LEVEL_OF_MIRROR_NOTES),
            &super::copy_limit::KIND => Some(super::LEVEL_OF_COPY_LIMIT),
            &super::listeners::KIND => Some(super::LEVEL_OF_LISTENERS),
            &super::demoted::KIND => Some(super::demoted::LEVEL),
            &KIND_SETTLE_REPLICATION => Some(super::replication::LEVEL),
            &super::order::KIND => Some(super::order::LEVEL),
            &super::default_retention::KIND => Some(super::LEVEL_OF_DEFAULT_RETENTION),
            &access::KIND => Some(access::AccessCommand::level(command)),
            &(super::recovery::KIND | super::recovery::KIND_READ) => Some(super::recovery::LEVEL_OF_RECOVERY),
            &super::recovery::KIND_EMPTY_LOST => Some(super::LEVEL_OF_SECTIONS),
            // The topic's kind follows its id.
            &(KIND_INTERNAL_TOPIC | KIND_INTERNAL_COUNTED)
                if command.get(1 + 16) == Some(&(TopicKind::Schemas as u8)) =>
            {
                Some(super::LEVEL_OF_SECTIONS)
            }
            KIND_BOOTSTRAP..=KIND_REPORT_MEMBERS => Some(Level::FIRST),
            KIND_JOIN..=KIND_GIVE_PRODUCERS => Some(Level(2)),
            KIND_PLACE_AS_OF..=KIND_INTERNAL_COUNTED | &KIND_REGISTER_TLS => Some(Level(3)),
            _ => None,
        }
    }

    /// What needs room elsewhere than in the catalog.
    fn adds_data(command: &Bytes) -> bool {
        let adding =
            [KIND_CREATE_TOPIC, KIND_ALTER_TOPIC, KIND_INTERNAL_TOPIC, KIND_SET_UP_TOPIC, KIND_INTERNAL_COUNTED];
        let wrapping = [super::kept::KIND_CREATE, super::unreachable::KIND];
        command.first().is_some_and(|kind| adding.iter().chain(&wrapping).any(|one| one == kind))
    }

    /// What frees room, or reports to the catalog what is so.
    fn is_vital(command: &Bytes) -> bool {
        matches!(command.first(), Some(KIND_BOOTSTRAP..=KIND_SET_DEFAULTS | &(KIND_REGISTER_TLS | super::zones::KIND)))
            && !Self::adds_data(command)
    }
}

impl CatalogCommand {
    /// Encodes the command for a log entry.
    ///
    /// # Panics
    /// If a string is longer than 65,535 bytes. The service checks lengths first.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut into = BytesMut::new();
        match self {
            CatalogCommand::Bootstrap(Bootstrap { cluster_id, founders }) => {
                into.put_u8(KIND_BOOTSTRAP);
                into.put_slice(&cluster_id.0);
                into.put_u32_le(founders.len() as u32);
                founders.iter().for_each(|founder| founder.encode(&mut into));
            }
            CatalogCommand::RegisterNode(node) => {
                into.put_u8(KIND_REGISTER_NODE);
                node.encode(&mut into);
            }
            CatalogCommand::CreateTopic { topic, name, partitions, replication, batch_bytes_max, settings } => {
                let is_plain = *settings == TopicSettings::default() && name.len() <= TOPIC_NAME_BYTES_FIRST;
                into.put_u8(if is_plain { KIND_CREATE_TOPIC } else { KIND_SET_UP_TOPIC });
                into.put_slice(&topic.0);
                put_text(&mut into, name);
                into.put_u32_le(*partitions);
                into.put_u32_le(*replication);
                into.put_u32_le(*batch_bytes_max);
                if !is_plain {
                    settings.encode(&mut into);
                }
            }
            CatalogCommand::AlterTopic { name, partitions, batch_bytes_max } => {
                into.put_u8(KIND_ALTER_TOPIC);
                put_text(&mut into, name);
                let partitions_follow = if partitions.is_some() { FLAG_PARTITIONS } else { 0 };
                let limit_follows = if batch_bytes_max.is_some() { FLAG_BATCH_BYTES_MAX } else { 0 };
                into.put_u8(partitions_follow | limit_follows);
                [partitions, batch_bytes_max].into_iter().flatten().for_each(|number| into.put_u32_le(*number));
            }
            CatalogCommand::DeleteTopic { name } => {
                into.put_u8(KIND_DELETE_TOPIC);
                put_text(&mut into, name);
            }
            CatalogCommand::ReportLeader { group, node, term } => {
                into.put_u8(KIND_REPORT_LEADER);
                into.put_u64_le(group.0);
                into.put_u32_le(node.0);
                into.put_u64_le(term.0);
            }
            CatalogCommand::ReportMembers { group, members, as_of } => {
                put_as_of(&mut into, KIND_REPORT_MEMBERS, KIND_REPORT_AS_OF, *as_of);
                into.put_u64_le(group.0);
                into.put_u64_le(members.index.0);
                match as_of {
                    None => members.encode_lists(&mut into),
                    Some(_) => {
                        [&members.voters, &members.learners].into_iter().for_each(|list| put_list(&mut into, list))
                    }
                }
            }
            CatalogCommand::Join { node, former } => {
                into.put_u8(KIND_JOIN);
                node.encode(&mut into);
                into.put_slice(&former.0);
            }
            CatalogCommand::BeginAnew { node, former } => {
                into.put_u8(KIND_BEGIN_ANEW);
                node.encode(&mut into);
                into.put_slice(&former.0);
            }
            CatalogCommand::GiveUpNode { node, incarnation, forced } => {
                into.put_u8(KIND_GIVE_UP_NODE);
                into.put_u32_le(node.0);
                into.put_slice(&incarnation.0);
                into.put_u8((*forced).into());
            }
            CatalogCommand::MarkNode { node, incarnation, mark } => {
                into.put_u8(KIND_MARK_NODE);
                into.put_u32_le(node.0);
                into.put_slice(&incarnation.0);
                into.put_u8(*mark as u8);
            }
            CatalogCommand::RemoveNode { node } => {
                into.put_u8(KIND_REMOVE_NODE);
                into.put_u32_le(node.0);
            }
            CatalogCommand::PlaceReplicas { group, voters, learners, as_of } => {
                put_as_of(&mut into, KIND_PLACE_REPLICAS, KIND_PLACE_AS_OF, *as_of);
                into.put_u64_le(group.0);
                for nodes in [voters, learners] {
                    into.put_u32_le(nodes.len() as u32);
                    nodes.iter().for_each(|node| into.put_u32_le(node.0));
                }
            }
            CatalogCommand::SetReplication { name, replication } => {
                into.put_u8(KIND_SET_REPLICATION);
                put_text(&mut into, name);
                into.put_u32_le(*replication);
            }
            CatalogCommand::SettleReplication { topic } => {
                into.put_u8(KIND_SETTLE_REPLICATION);
                into.put_slice(&topic.0);
            }
            CatalogCommand::CreateInternalTopic { topic, kind, replication, is_counted } => {
                into.put_u8(if *is_counted { KIND_INTERNAL_COUNTED } else { KIND_INTERNAL_TOPIC });
                into.put_slice(&topic.0);
                into.put_u8(*kind as u8);
                into.put_u32_le(*replication);
            }
            CatalogCommand::SetTopic { name, change } => {
                into.put_u8(KIND_SET_TOPIC);
                put_text(&mut into, name);
                change.encode(&mut into);
            }
            CatalogCommand::GiveProducers { count } => {
                into.put_u8(KIND_GIVE_PRODUCERS);
                into.put_u32_le(*count);
            }
            CatalogCommand::SetDefaults { node, said } => {
                into.put_u8(KIND_SET_DEFAULTS);
                into.put_u32_le(node.0);
                said.encode(&mut into);
            }
            CatalogCommand::RegisterTls { node, incarnation, mode } => {
                into.put_u8(KIND_REGISTER_TLS);
                into.put_u32_le(node.0);
                into.put_slice(&incarnation.0);
                into.put_u8(*mode as u8);
            }
        }
        into.freeze()
    }

    /// Reads a command.
    ///
    /// # Errors
    /// If the bytes are no command: see [`DecodeError`].
    pub fn decode(command: &Bytes) -> Result<CatalogCommand, DecodeError> {
        let mut reader = Reader::new(command);
        let decoded = match reader.u8("kind")? {
            KIND_BOOTSTRAP => {
                let cluster_id = ClusterId(reader.array("cluster id")?);
                let count = reader.count("founders", NODES_MAX, NodeRegistration::LEN_MIN)?;
                let founders = (0..count).map(|_| NodeRegistration::decode(&mut reader)).collect::<Result<_, _>>()?;
                CatalogCommand::Bootstrap(Bootstrap { cluster_id, founders })
            }
            KIND_REGISTER_NODE => CatalogCommand::RegisterNode(NodeRegistration::decode(&mut reader)?),
            kind @ (KIND_CREATE_TOPIC | KIND_SET_UP_TOPIC) => {
                let is_plain = kind == KIND_CREATE_TOPIC;
                let name_bytes_max = if is_plain { TOPIC_NAME_BYTES_FIRST } else { TOPIC_NAME_BYTES_MAX };
                CatalogCommand::CreateTopic {
                    topic: TopicId(reader.array("topic id")?),
                    name: reader.text("topic name", name_bytes_max)?,
                    partitions: reader.u32("partitions")?,
                    replication: reader.u32("replication")?,
                    batch_bytes_max: reader.u32("batch bytes max")?,
                    settings: if is_plain { TopicSettings::default() } else { TopicSettings::decode(&mut reader)? },
                }
            }
            KIND_ALTER_TOPIC => Self::decode_alter(&mut reader)?,
            KIND_DELETE_TOPIC => CatalogCommand::DeleteTopic { name: reader.text("topic name", TOPIC_NAME_BYTES_MAX)? },
            KIND_REPORT_LEADER => CatalogCommand::ReportLeader {
                group: GroupId(reader.u64("group")?),
                node: NodeId(reader.u32("node id")?),
                term: Term(reader.u64("term")?),
            },
            kind @ (KIND_REPORT_MEMBERS | KIND_REPORT_AS_OF) => {
                let as_of = read_as_of(&mut reader, kind == KIND_REPORT_AS_OF)?;
                let group = GroupId(reader.u64("group")?);
                let index = LogIndex(reader.u64("index")?);
                let members = match as_of {
                    None => Members::decode_lists(index, &mut reader)?,
                    Some(_) => Members::decode_settled(index, &mut reader)?,
                };
                CatalogCommand::ReportMembers { group, members, as_of }
            }
            KIND_JOIN => CatalogCommand::Join {
                node: NodeRegistration::decode_any(&mut reader)?,
                former: Incarnation(reader.array("former incarnation")?),
            },
            KIND_BEGIN_ANEW => CatalogCommand::BeginAnew {
                node: NodeRegistration::decode(&mut reader)?,
                former: Incarnation(reader.array("former incarnation")?),
            },
            KIND_GIVE_UP_NODE => CatalogCommand::GiveUpNode {
                node: NodeId(reader.u32("node id")?),
                incarnation: Incarnation(reader.array("incarnation")?),
                forced: reader.flag("forced")?,
            },
            KIND_MARK_NODE => CatalogCommand::MarkNode {
                node: NodeId(reader.u32("node id")?),
                incarnation: Incarnation(reader.array("incarnation")?),
                mark: NodeMark::decode(&mut reader)?,
            },
            KIND_REMOVE_NODE => CatalogCommand::RemoveNode { node: NodeId(reader.u32("node id")?) },
            kind @ (KIND_PLACE_REPLICAS | KIND_PLACE_AS_OF) => {
                let as_of = read_as_of(&mut reader, kind == KIND_PLACE_AS_OF)?;
                let group = GroupId(reader.u64("group")?);
                let mut nodes = |field| {
                    let count = reader.count(field, NODES_MAX, 4)?;
                    (0..count).map(|_| Ok(NodeId(reader.u32(field)?))).collect::<Result<Vec<_>, DecodeError>>()
                };
                let (voters, learners) = (nodes("voters")?, nodes("learners")?);
                CatalogCommand::PlaceReplicas { group, voters, learners, as_of }
            }
            KIND_SET_REPLICATION => CatalogCommand::SetReplication {
                name: reader.text("topic name", TOPIC_NAME_BYTES_MAX)?,
                replication: reader.u32("replication")?,
            },
            KIND_SETTLE_REPLICATION => CatalogCommand::SettleReplication { topic: TopicId(reader.array("topic id")?) },
            create @ (KIND_INTERNAL_TOPIC | KIND_INTERNAL_COUNTED) => {
                let (topic, code) = (TopicId(reader.array("topic id")?), reader.u8("kind of topic")?);
                let forbidden = DecodeError::Forbidden { field: "kind of topic", value: code.into() };
                let kind = TopicKind::from_code(code).ok_or(forbidden)?;
                CatalogCommand::CreateInternalTopic {
                    topic,
                    kind,
                    replication: reader.u32("replication")?,
                    is_counted: create == KIND_INTERNAL_COUNTED,
                }
            }
            KIND_SET_TOPIC => CatalogCommand::SetTopic {
                name: reader.text("topic name", TOPIC_NAME_BYTES_MAX)?,
                change: SettingsChange::decode(&mut reader)?,
            },
            KIND_GIVE_PRODUCERS => CatalogCommand::GiveProducers { count: reader.u32("producers")? },
            KIND_SET_DEFAULTS => CatalogCommand::SetDefaults {
                node: NodeId(reader.u32("node id")?),
                said: TopicDefaults::decode(&mut reader)?,
            },
            KIND_REGISTER_TLS => CatalogCommand::RegisterTls {
                node: NodeId(reader.u32("node id")?),
                incarnation: Incarnation(reader.array("incarnation")?),
                mode: super::tls::decode_mode(&mut reader)?,
            },
            kind => return Err(DecodeError::Forbidden { field: "kind of metadata command", value: kind.into() }),
        };
        reader.finish()?;
        Ok(decoded)
    }

    fn decode_alter(reader: &mut Reader<'_>) -> Result<CatalogCommand, DecodeError> {
        let name = reader.text("topic name", TOPIC_NAME_BYTES_MAX)?;
        let flags = reader.u8("flags")?;
        if flags & !(FLAG_PARTITIONS | FLAG_BATCH_BYTES_MAX) != 0 {
            return Err(DecodeError::Forbidden { field: "flags", value: flags.into() });
        }
        let partitions = (flags & FLAG_PARTITIONS != 0).then(|| reader.u32("partitions")).transpose()?;
        let limited = flags & FLAG_BATCH_BYTES_MAX != 0;
        let batch_bytes_max = limited.then(|| reader.u32("batch bytes max")).transpose()?;
        Ok(CatalogCommand::AlterTopic { name, partitions, batch_bytes_max })
    }
}

/// The kind of a command that has two: the later one names a revision, which follows it.
fn put_as_of(into: &mut BytesMut, without: u8, with: u8, as_of: Option<Revision>) {
    into.put_u8(if as_of.is_some() { with } else { without });
    as_of.into_iter().for_each(|revision| into.put_u64_le(revision.0));
}

fn read_as_of(reader: &mut Reader<'_>, follows: bool) -> Result<Option<Revision>, DecodeError> {
    follows.then(|| reader.u64("revision").map(Revision)).transpose()
}

pub(super) fn put_list(into: &mut BytesMut, replicas: &[ReplicaId]) {
    into.put_u32_le(replicas.len() as u32);
    replicas.iter().for_each(|replica| into.put_u64_le(replica.0));
}

fn read_list(field: &'static str, reader: &mut Reader<'_>) -> Result<Vec<ReplicaId>, DecodeError> {
    let count = reader.count(field, NODES_MAX, 8)?;
    let mut replicas: Vec<ReplicaId> = Vec::with_capacity(count);
    for _ in 0..count {
        let replica = ReplicaId(reader.u64(field)?);
        if replicas.last().is_some_and(|last| *last >= replica) || replica.node() == NodeId::default() {
            return Err(DecodeError::Contradiction(format!("replica {replica} is out of order in {field}")));
        }
        replicas.push(replica);
    }
    Ok(replicas)
}

impl NodeRegistration {
    pub(super) const LEN_MIN: usize = 4 + 16 + 3 * text_len(0);

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u32_le(self.id.0);
        into.put_slice(&self.incarnation.0);
        put_text(into, &self.client_address);
        put_text(into, &self.peer_address);
        put_text(into, &self.version);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<NodeRegistration, DecodeError> {
        match NodeRegistration::decode_any(reader)? {
            nobody if nobody.id == NodeId::default() => Err(DecodeError::Forbidden { field: "node id", value: 0 }),
            node => Ok(node),
        }
    }

    /// The same of a node that may have no number yet.
    fn decode_any(reader: &mut Reader<'_>) -> Result<NodeRegistration, DecodeError> {
        Ok(NodeRegistration {
            id: NodeId(reader.u32("node id")?),
            incarnation: Incarnation(reader.array("incarnation")?),
            client_address: reader.text("client address", ADDRESS_BYTES_MAX)?,
            peer_address: reader.text("peer address", ADDRESS_BYTES_MAX)?,
            version: reader.text("version", VERSION_BYTES_MAX)?,
        })
    }
}

impl NodeMark {
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<NodeMark, DecodeError> {
        let code = reader.u8("mark")?;
        NodeMark::from_code(code).ok_or(DecodeError::Forbidden { field: "mark", value: code.into() })
    }
}

impl Members {
    pub(super) fn encode_lists(&self, into: &mut BytesMut) {
        [&self.voters, &self.outgoing, &self.learners].into_iter().for_each(|list| put_list(into, list));
    }

    /// Lists that don't ascend, and a group without voters, are refused.
    pub(super) fn decode_lists(index: LogIndex, reader: &mut Reader<'_>) -> Result<Members, DecodeError> {
        let (voters, outgoing) = (read_list("voters", reader)?, read_list("outgoing voters", reader)?);
        Members { index, voters, outgoing, learners: read_list("learners", reader)? }.with_voters()
    }

    /// The same of members that are not half way to others.
    fn decode_settled(index: LogIndex, reader: &mut Reader<'_>) -> Result<Members, DecodeError> {
        let (voters, learners) = (read_list("voters", reader)?, read_list("learners", reader)?);
        Members { index, voters, outgoing: Vec::new(), learners }.with_voters()
    }

    fn with_voters(self) -> Result<Members, DecodeError> {
        match self.voters.is_empty() {
            true => Err(DecodeError::Forbidden { field: "number of voters", value: 0 }),
            false => Ok(self),
        }
    }
}
