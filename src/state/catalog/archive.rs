//! The location of the cluster's archive, and the topics that may have objects in it.
//!
//! ```text
//! 117 | 1 enable location | 2 disable | 3 forget topic id [16] | 4 release                    from level 5 on
//! 119 | 1 set deletion delay u64 | 2 release topic id [16]                                   from level 6 on
//! ```

use super::kept::KeptSettings;
use super::state::Bound;
use super::tiering::Tiering;
use super::view::{Catalog, Change};
use crate::codec::{ensure, put_option, put_text, text_len, DecodeError, Reader};
use balsa_common::ids::{ClusterId, GroupId, TopicId};
use balsa_common::level::Level;
use balsa_common::limits::TOPICS_MAX;
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const LOCATION_BYTES_MAX: usize = 512;
pub(super) const KIND: u8 = 117;
pub const LEVEL_OF_ARCHIVE_SCANS: Level = Level(6);
pub(super) const KIND_OF_DELETIONS: u8 = 119;
const DELAY_MS_DEFAULT: u64 = if cfg!(madsim) { 1_000 } else { 24 * 3_600_000 };
const FORMER_MAX: usize = 16;
pub(super) const LEN_MAX: usize =
    1 + text_len(LOCATION_BYTES_MAX) + 8 + 2 * 4 + (TOPICS_MAX + FORMER_MAX) * 16 + (1 + 9 + 4 + TOPICS_MAX * 24);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterArchive {
    pub location: Arc<str>,
    /// A deleted topic stays here until its objects are gone. Nothing is deleted for being unknown.
    pub topics: BTreeSet<TopicId>,
    /// The clusters that this one was recovered from, newest first.
    pub former: Vec<ClusterId>,
    /// Lower Raft groups may delete objects from before a recovery.
    pub released_below: GroupId,
    /// The same for single topics.
    released_topics: BTreeMap<TopicId, GroupId>,
    delay_ms: Option<u64>,
}

impl ClusterArchive {
    /// How long the objects of trimmed records and deleted topics stay.
    #[must_use]
    pub fn delay_ms(&self) -> u64 {
        self.delay_ms.unwrap_or(DELAY_MS_DEFAULT)
    }

    /// Whether a topic's Raft group may delete the objects from before a recovery.
    #[must_use]
    pub fn is_released(&self, topic: TopicId, group: GroupId) -> bool {
        group < self.released_below || self.released_topics.get(&topic).is_some_and(|below| group < *below)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeArchive {
    /// `Exists` if topics use another location.
    Enable(Arc<str>),
    /// `Exists` if topics use it.
    Disable,
    /// The objects of this deleted topic are gone.
    Forget(TopicId),
    /// The nodes that were lost before the recoveries so far will not return.
    Release,
    ReleaseTopic(TopicId),
    SetDelay {
        ms: u64,
    },
}

impl ChangeArchive {
    pub(super) fn encode(&self) -> Bytes {
        let mut into = BytesMut::from(&[KIND][..]);
        match self {
            ChangeArchive::Enable(location) => {
                into.put_u8(1);
                put_text(&mut into, location);
            }
            ChangeArchive::Disable => into.put_u8(2),
            ChangeArchive::Forget(topic) => {
                into.put_u8(3);
                into.put_slice(&topic.0);
            }
            ChangeArchive::Release => into.put_u8(4),
            ChangeArchive::SetDelay { ms } => return [&[KIND_OF_DELETIONS, 1][..], &ms.to_le_bytes()].concat().into(),
            ChangeArchive::ReleaseTopic(topic) => return [&[KIND_OF_DELETIONS, 2][..], &topic.0].concat().into(),
        }
        into.freeze()
    }

    fn decode(command: &Bytes) -> Result<ChangeArchive, DecodeError> {
        let mut reader = Reader::new(command);
        let change = match (reader.u8("kind")?, reader.u8("change")?) {
            (KIND, 1) => ChangeArchive::Enable(reader.text("location", LOCATION_BYTES_MAX)?),
            (KIND, 2) => ChangeArchive::Disable,
            (KIND, 3) => ChangeArchive::Forget(TopicId(reader.array("topic id")?)),
            (KIND, 4) => ChangeArchive::Release,
            (_, 1) => ChangeArchive::SetDelay { ms: reader.u64("deletion delay")? },
            (_, 2) => ChangeArchive::ReleaseTopic(TopicId(reader.array("topic id")?)),
            (_, other) => return Err(DecodeError::Forbidden { field: "change of the archive", value: other.into() }),
        };
        reader.finish().map(|()| change)
    }
}

impl Catalog {
    #[must_use]
    pub fn archive(&self) -> Option<&Arc<ClusterArchive>> {
        self.archive.as_ref()
    }

    /// Whether a topic has ever opted in, and so may have objects.
    #[must_use]
    pub fn is_archived(&self, topic: TopicId) -> bool {
        self.archive.as_ref().is_some_and(|archive| archive.topics.contains(&topic))
    }

    /// This cluster, and then those whose objects it has inherited.
    #[must_use]
    pub fn archive_clusters(&self) -> Vec<ClusterId> {
        let former = self.archive.iter().flat_map(|archive| archive.former.iter().copied());
        std::iter::once(self.cluster().map(|cluster| cluster.id).unwrap_or_default()).chain(former).collect()
    }

    /// The topics whose settings ask for an archive.
    pub fn opted_in(&self) -> impl Iterator<Item = TopicId> + '_ {
        self.kept.keys().copied().filter(|topic| self.tiering(*topic).is_enabled)
    }

    /// Starts an empty archive. After a restore, topics have opted in already.
    pub fn begin_archive(&mut self, location: Arc<str>) {
        let topics = self.opted_in().collect();
        self.archive = Some(Arc::new(ClusterArchive { location, topics, ..ClusterArchive::default() }));
    }

    /// Continues the archive of the cluster that this one is recovered from, because its objects are the only copy.
    pub fn inherit_archive(&mut self, old: &Catalog) {
        self.archive = old.archive.as_deref().map(|archive| {
            let former = old.cluster().map(|cluster| cluster.id).into_iter().chain(archive.former.iter().copied());
            let (former, released_below) = (former.take(FORMER_MAX).collect(), GroupId::default());
            Arc::new(ClusterArchive { former, released_below, released_topics: BTreeMap::new(), ..archive.clone() })
        });
    }

    pub(super) fn change_archive(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let change = ChangeArchive::decode(command).map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        let before = self.archive.clone();
        match (change, self.archive.as_mut().map(Arc::make_mut)) {
            (ChangeArchive::Enable(location), Some(archive)) if archive.location == location => {}
            (ChangeArchive::Enable(_) | ChangeArchive::Disable, Some(archive)) if !archive.topics.is_empty() => {
                return Err(Rejection::Exists)
            }
            (ChangeArchive::Enable(location), _) => self.begin_archive(location),
            (ChangeArchive::Disable, _) => self.archive = None,
            (_, None) => return Err(Rejection::NotFound),
            (ChangeArchive::Forget(topic), _) if self.topics_by_id.get(&topic).is_some() => {
                return Err(Rejection::Exists)
            }
            (ChangeArchive::Forget(topic), Some(archive)) => {
                archive.topics.remove(&topic);
                archive.released_topics.remove(&topic);
            }
            (ChangeArchive::SetDelay { ms }, Some(archive)) => archive.delay_ms = Some(ms),
            (ChangeArchive::ReleaseTopic(topic), Some(archive)) => {
                archive.topics.get(&topic).ok_or(Rejection::NotFound)?;
                archive.released_topics.insert(topic, self.next_group);
            }
            (ChangeArchive::Release, Some(archive)) => archive.released_below = self.next_group,
        }
        if self.archive != before {
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    /// Notes a topic that is about to get these settings, if they opt in.
    pub(super) fn note_archived(&mut self, topic: TopicId, kept: &KeptSettings) -> Result<(), Rejection> {
        let is_new = !self.is_archived(topic) && Tiering::of(kept).is_enabled;
        let Some(archive) = self.archive.as_mut().filter(|_| is_new) else { return Ok(()) };
        Bound::Topics.hold(archive.topics.len() + 1, TOPICS_MAX)?;
        Arc::make_mut(archive).topics.insert(topic);
        Ok(())
    }

    pub(super) fn encode_archive(&self, into: &mut BytesMut) {
        let Some(ClusterArchive { location, topics, former, released_below, released_topics, delay_ms }) =
            self.archive.as_deref()
        else {
            return;
        };
        if delay_ms.is_some() || !released_topics.is_empty() {
            into.put_u8(KIND_OF_DELETIONS);
            put_option(into, *delay_ms, |into, ms| into.put_u64_le(ms));
            into.put_u32_le(released_topics.len() as u32);
            for (topic, below) in released_topics {
                into.put_slice(&topic.0);
                into.put_u64_le(below.0);
            }
        }
        into.put_u8(KIND);
        put_text(into, location);
        into.put_u64_le(released_below.0);
        into.put_u32_le(topics.len() as u32);
        topics.iter().for_each(|topic| into.put_slice(&topic.0));
        into.put_u32_le(former.len() as u32);
        former.iter().for_each(|cluster| into.put_slice(&cluster.0));
    }

    pub(super) fn decode_archive(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let (mut delay_ms, mut released_topics) = (None, BTreeMap::new());
        if reader.peek() == Some(KIND_OF_DELETIONS) {
            reader.u8("kind of snapshot")?;
            delay_ms = reader.option(|reader| reader.u64("deletion delay"))?;
            for _ in 0..reader.count("released topics", TOPICS_MAX, 24)? {
                released_topics.insert(TopicId(reader.array("topic id")?), GroupId(reader.u64("group")?));
            }
            ensure(reader.peek() == Some(KIND), || "the archive's settings are there without it".into())?;
        }
        if reader.peek() != Some(KIND) {
            return Ok(());
        }
        reader.u8("kind of snapshot")?;
        let (location, released_below) = (reader.text("location", LOCATION_BYTES_MAX)?, GroupId(reader.u64("group")?));
        let mut ids = |field, limit| -> Result<Vec<[u8; 16]>, DecodeError> {
            (0..reader.count(field, limit, 16)?).map(|_| reader.array(field)).collect()
        };
        let (topics, former) = (ids("archived topics", TOPICS_MAX)?, ids("former clusters", FORMER_MAX)?);
        ensure(topics.is_sorted_by(|one, next| one < next), || "the archived topics are out of order".into())?;
        let (topics, former) = (topics.into_iter().map(TopicId).collect(), former.into_iter().map(ClusterId).collect());
        self.archive =
            Some(Arc::new(ClusterArchive { location, topics, former, released_below, released_topics, delay_ms }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::ChangeArchive::{Disable, Enable, Forget, Release, ReleaseTopic, SetDelay};
    use super::*;
    use crate::catalog::tests::{create, Story};
    use crate::catalog::{CatalogCommand, CatalogMachine, ConfigureTopic};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::StateMachine;

    /// Whether the change is accepted.
    fn accepts(story: &mut Story, change: ChangeArchive) -> bool {
        let (before, result) = (story.machine.view(), story.apply(&change.change().command));
        let after = CatalogMachine::restore(&story.machine.snapshot()).unwrap().view();
        assert_eq!(after.archive(), story.machine.catalog().archive());
        assert_eq!(after.revision() != before.revision(), after.archive() != before.archive());
        matches!(result, CommandResult::Done { .. })
    }

    fn opt_in(story: &mut Story, name: &str, value: &str) -> TopicId {
        story.done(create(name, 1, 1));
        let kept = [(Tiering::ENABLE.into(), Some(value.into()))].into();
        story.apply(&ConfigureTopic { name: name.into(), kept, ..ConfigureTopic::default() }.encode());
        story.machine.catalog().topic(name).unwrap().id
    }

    #[test]
    fn the_location_is_fixed_until_the_objects_of_all_topics_are_gone() {
        let story = &mut Story::of(1);
        assert!(!accepts(story, Release));
        assert!(accepts(story, Enable("typo".into())) && accepts(story, Enable("a".into())));
        assert_eq!(story.machine.snapshot()[..20], [&[117, 1, 0, b'a'][..], &[0; 16]].concat());
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(5));
        let (topic, other) = (opt_in(story, "t", "true"), opt_in(story, "other", "false"));
        opt_in(story, "t", "false");
        assert_eq!([topic, other].map(|id| story.machine.catalog().is_archived(id)), [true, false]);
        assert!(!accepts(story, Forget(topic)), "it exists");
        story.done(CatalogCommand::DeleteTopic { name: "t".into() });
        assert!(!accepts(story, Disable) && !accepts(story, Enable("b".into())) && accepts(story, Enable("a".into())));
        assert!(accepts(story, Forget(topic)) && accepts(story, Disable));
        assert_eq!(story.machine.catalog().archive(), None);
    }

    #[test]
    fn a_recovered_cluster_inherits_the_archive_but_no_release() {
        let story = &mut Story::of(1);
        let topics = BTreeSet::from([opt_in(story, "a", "true"), opt_in(story, "b", "true")]);
        assert!(accepts(story, Enable("a".into())) && accepts(story, Release));
        let old = story.machine.view();
        assert_eq!(old.archive().unwrap().released_below, GroupId(3));
        let topic = *topics.first().unwrap();
        assert_eq!([2, 3].map(|group| old.archive().unwrap().is_released(topic, GroupId(group))), [true, false]);
        Arc::make_mut(&mut story.machine.catalog).inherit_archive(&old);
        assert!(accepts(story, Enable("a".into())));
        let (former, released_below) = (vec![ClusterId([7; 16])], GroupId(0));
        assert_eq!(
            **story.machine.catalog().archive().unwrap(),
            ClusterArchive { location: "a".into(), topics, former, released_below, ..Default::default() }
        );
    }

    #[test]
    fn the_delay_and_the_release_of_one_topic_need_level_6_and_cover_no_later_recovery() {
        let story = &mut Story::of(1);
        let [a, b, plain] = [opt_in(story, "a", "true"), opt_in(story, "b", "true"), opt_in(story, "c", "false")];
        assert!(
            accepts(story, Enable("a".into()))
                && accepts(story, ReleaseTopic(a))
                && !accepts(story, ReleaseTopic(plain))
        );
        let archive = story.machine.catalog().archive().unwrap().clone();
        assert_eq!(
            [(a, 3), (a, 4), (b, 2)].map(|(id, group)| archive.is_released(id, GroupId(group))),
            [true, false, false]
        );
        assert_eq!(
            (CatalogMachine::level_of_snapshot(&story.machine.snapshot()), archive.delay_ms()),
            (Level(6), 86_400_000)
        );
        story.done(CatalogCommand::DeleteTopic { name: "a".into() });
        assert!(accepts(story, Forget(a)) && accepts(story, SetDelay { ms: 5 }));
        assert_eq!(story.machine.catalog().archive().unwrap().delay_ms(), 5);
        assert_eq!(story.machine.snapshot()[..15], [119, 1, 5, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 117]);
        let command = SetDelay { ms: 5 }.encode();
        assert_eq!(
            (&command[..3], <CatalogCommand as balsa_group::machine::Command>::level_of(&command)),
            (&[119, 1, 5][..], Some(Level(6)))
        );
    }

    #[test]
    fn deleted_topics_count_against_the_limit_until_they_are_forgotten() {
        let story = &mut Story::of(1);
        let topics = (1..TOPICS_MAX as u32).map(crate::catalog::tests::topic_id).collect();
        Arc::make_mut(&mut story.machine.catalog).archive =
            Some(Arc::new(ClusterArchive { topics, ..Default::default() }));
        let topics = ["last", "too-many"].map(|name| opt_in(story, name, "true"));
        assert_eq!(topics.map(|topic| story.machine.catalog().tiering(topic).is_enabled), [true, false]);
    }
}
