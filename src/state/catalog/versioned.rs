//! The catalog's snapshot below feature level 7. Frozen: replicas of release 0.6.0 hash exactly these bytes.
//!
//! Optional parts come first, the newest level's ahead of the others, so that the first byte tells the level. The rest
//! follows in the oldest of three versions that can hold it. `docs/formats/versioned-snapshots.md` has the layouts. The
//! reader stays for ever; `form` says when the writer is used.

use super::command::TOPIC_NAME_BYTES_FIRST;
use super::kinds::TopicKind;
use super::settings::TopicSettings;
use super::view::{Catalog, Change, NodeMark, Topic};
use super::{
    archive, copy_limit, default_retention, defaults, demoted, extras, joining, kept, listeners, mirror_notes,
};
use super::{order, recovery, recreated_keys, tls};
use crate::access::{self, LEVEL_5_MARK, LEVEL_6_MARK};
use crate::codec::{ensure, put_or_zeros, DecodeError, Reader};
use crate::sections::{put_section, Decode, Encode};
use balsa_common::ids::NodeId;
use balsa_common::level::Level;
use bytes::{BufMut, Bytes, BytesMut};

const VERSION: u8 = 1;
/// What programs of level 1 can't read.
const VERSION_WITH_PLANS: u8 = 2;
/// What programs of level 2 can't read.
const VERSION_WITH_REVISIONS: u8 = 3;

/// Precedes [`EXTRAS`].
const KIND_OF_EXTRAS: u8 = 106;

/// A part's first byte or tag, and the codec of its content.
type Part = (u8, Encode<Catalog>, Decode<Catalog>);

const COPY_LIMIT: Part = (copy_limit::KIND, Catalog::encode_copy_limit, Catalog::decode_copy_limit);

const PARTS_OF_LEVEL_5: [Part; 2] = [
    (default_retention::KIND, Catalog::encode_default_retention, Catalog::decode_default_retention),
    (order::SNAPSHOT_KIND, Catalog::encode_orders, Catalog::decode_orders),
];

/// Written as `count u32 x { tag u8 | length u32 | content }`.
const EXTRAS: [Part; 8] = [
    (1, Catalog::encode_keys_floor, Catalog::decode_keys_floor),
    (2, Catalog::encode_lost, Catalog::decode_lost),
    (3, Catalog::encode_recovered, Catalog::decode_recovered),
    (4, Catalog::encode_group_settings, Catalog::decode_group_settings),
    (5, Catalog::encode_zones, Catalog::decode_zones),
    (6, Catalog::encode_leader_zones, Catalog::decode_leader_zones),
    (7, Catalog::encode_quotas, Catalog::decode_quotas),
    (8, Catalog::encode_first_schema_id, Catalog::decode_first_schema_id),
];

const PARTS_OF_LEVEL_3: [Part; 6] = [
    (defaults::KIND, Catalog::encode_defaults, Catalog::decode_defaults),
    (kept::KIND, Catalog::encode_kept, Catalog::decode_kept),
    (recreated_keys::KIND, Catalog::encode_recreated_keys, Catalog::decode_recreated_keys),
    (joining::KIND, Catalog::encode_joining, Catalog::decode_joining),
    (tls::KIND, Catalog::encode_tls, Catalog::decode_tls),
    (recovery::KIND, Catalog::encode_recoveries, Catalog::decode_recoveries),
];

pub(super) fn level_of(snapshot: &Bytes) -> Level {
    match snapshot.first() {
        Some(&archive::KIND) => crate::partition::LEVEL_OF_ARCHIVES,
        Some(&archive::KIND_OF_DELETIONS) => super::LEVEL_OF_ARCHIVE_SCANS,
        Some(&mirror_notes::KIND) => super::LEVEL_OF_MIRROR_NOTES,
        Some(&copy_limit::KIND) => super::LEVEL_OF_COPY_LIMIT,
        Some(&listeners::KIND) => super::LEVEL_OF_LISTENERS,
        Some(&demoted::KIND) => demoted::LEVEL,
        Some(&default_retention::KIND) => super::LEVEL_OF_DEFAULT_RETENTION,
        Some(&order::SNAPSHOT_KIND) => order::LEVEL,
        Some(&access::LEVEL_6_MARK) => access::LEVEL_OF_ISSUER_OPTIONS,
        Some(&access::LEVEL_5_MARK) => access::LEVEL_OF_BACKUPS,
        Some(&KIND_OF_EXTRAS) => extras::LEVEL_OF_SECTIONS,
        Some(&access::KIND_WITH_ORDER) => access::LEVEL_OF_ORDER,
        Some(&access::KIND) => access::LEVEL_OF_ACCESS,
        Some(&kept::KIND) => kept::LEVEL_OF_KEPT,
        Some(&defaults::KIND) => defaults::LEVEL_OF_DEFAULTS,
        Some(&recreated_keys::KIND) => recreated_keys::LEVEL_OF_COUNTED,
        Some(&joining::KIND) => joining::LEVEL_OF_COMING,
        Some(&tls::KIND) => tls::LEVEL_OF_TLS,
        Some(&recovery::KIND) => recovery::LEVEL_OF_RECOVERY,
        Some(&VERSION_WITH_PLANS) => Level(2),
        Some(&VERSION_WITH_REVISIONS) => Level(3),
        _ => Level::FIRST,
    }
}

impl Catalog {
    /// The oldest one that can hold this catalog.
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

    /// The reader uses it too, to refuse a second spelling of the same state.
    fn encode_extras(&self, into: &mut BytesMut) {
        let mut parts = BytesMut::new();
        let mut count = 0;
        for (tag, encode, _) in EXTRAS {
            count += u32::from(put_section(&mut parts, tag, |into| encode(self, into)));
        }
        if count > 0 {
            into.put_u8(KIND_OF_EXTRAS);
            into.put_u32_le(count);
            into.put_slice(&parts);
        }
    }
}

/// The writer.
impl Catalog {
    pub(super) fn encode_versioned(&self, into: &mut BytesMut) {
        self.encode_optional_parts(into);
        let version = self.snapshot_version();
        into.put_u8(version);
        self.encode_header(into);
        put_or_zeros(into, 4, |into| self.encode_nodes(into));
        put_or_zeros(into, 4, |into| self.encode_topics(into));
        put_or_zeros(into, 4, |into| self.encode_events(into));
        if version >= VERSION_WITH_PLANS {
            put_or_zeros(into, 4, |into| self.encode_next_node(into));
            put_or_zeros(into, 4, |into| self.encode_marks(into));
            put_or_zeros(into, 4, |into| self.encode_plans(into));
            put_or_zeros(into, 8, |into| self.encode_producers_given(into));
            put_or_zeros(into, 4, |into| self.encode_settings(into));
        }
        self.encode_revisions(into);
    }

    fn encode_optional_parts(&self, into: &mut BytesMut) {
        if self.access.needs_level_6_mark() {
            into.put_u8(LEVEL_6_MARK);
        }
        self.encode_mirror_notes(into);
        self.encode_demoted(into);
        self.encode_parts(&[COPY_LIMIT], into);
        self.encode_listeners(into);
        self.encode_archive(into);
        self.encode_parts(&PARTS_OF_LEVEL_5, into);
        if self.access.needs_level_5_mark() {
            into.put_u8(LEVEL_5_MARK);
        }
        self.encode_extras(into);
        self.encode_access(into);
        self.encode_parts(&PARTS_OF_LEVEL_3, into);
    }

    /// Each that has content, after its kind.
    fn encode_parts(&self, parts: &[Part], into: &mut BytesMut) {
        for (kind, encode, _) in parts {
            let start = into.len();
            into.put_u8(*kind);
            encode(self, into);
            if into.len() == start + 1 {
                into.truncate(start);
            }
        }
    }
}

/// The reader.
impl Catalog {
    pub(super) fn decode_versioned(&mut self, snapshot: &Bytes) -> Result<(), DecodeError> {
        let mut reader = Reader::new(snapshot);
        self.decode_optional_parts(&mut reader)?;
        let version = reader.u8("version")?;
        ensure((VERSION..=VERSION_WITH_REVISIONS).contains(&version), || {
            format!("version {version} is not supported; the newest supported version is {VERSION_WITH_REVISIONS}")
        })?;
        self.decode_header(&mut reader)?;
        self.decode_nodes(&mut reader)?;
        self.decode_topics(&mut reader)?;
        self.decode_events(&mut reader)?;
        if version >= VERSION_WITH_PLANS {
            self.decode_next_node(&mut reader)?;
            self.decode_marks(&mut reader)?;
            self.decode_plans(&mut reader)?;
            self.decode_producers_given(&mut reader)?;
            self.decode_settings(&mut reader)?;
        }
        if version >= VERSION_WITH_REVISIONS {
            self.decode_revisions(&mut reader)?;
        }
        let right = self.snapshot_version();
        ensure(version == right, || format!("the content is of version {right}, but the header says {version}"))?;
        reader.finish()
    }

    fn decode_optional_parts(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let has_level_6_mark = reader.skip_if(LEVEL_6_MARK);
        self.decode_mirror_notes(reader)?;
        self.decode_demoted(reader)?;
        self.decode_parts(&[COPY_LIMIT], reader)?;
        self.decode_listeners(reader)?;
        self.decode_archive(reader)?;
        self.decode_parts(&PARTS_OF_LEVEL_5, reader)?;
        let has_level_5_mark = reader.skip_if(LEVEL_5_MARK);
        self.decode_extras(reader)?;
        self.decode_access(reader)?;
        let has_its_marks = has_level_5_mark == self.access.needs_level_5_mark()
            && has_level_6_mark == self.access.needs_level_6_mark();
        ensure(has_its_marks, || "the mark of a feature level is missing or needless".into())?;
        self.decode_parts(&PARTS_OF_LEVEL_3, reader)
    }

    fn decode_parts(&mut self, parts: &[Part], reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        for (kind, _, decode) in parts {
            if reader.skip_if(*kind) {
                decode(self, reader)?;
            }
        }
        Ok(())
    }

    fn decode_extras(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let from_here = reader.unread();
        if !reader.skip_if(KIND_OF_EXTRAS) {
            return Ok(());
        }
        for _ in 0..reader.count("sections", EXTRAS.len(), 1)? {
            let tag = reader.u8("section")?;
            let part = EXTRAS.iter().find(|(known, ..)| *known == tag);
            let (_, _, decode) = part.ok_or(DecodeError::Forbidden { field: "section", value: tag.into() })?;
            let mut content = reader.part("content of a section")?;
            decode(self, &mut content)?;
            content.finish()?;
        }
        let found = &from_here[..from_here.len() - reader.unread().len()];
        let mut expected = BytesMut::new();
        self.encode_extras(&mut expected);
        ensure(expected == found, || "the sections are empty, repeated or out of order".into())
    }
}
