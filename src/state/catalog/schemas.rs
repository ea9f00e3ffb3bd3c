//! Where schema ids continue after the registry's log has lost entries.
//!
//! An id has 31 bits, too few for the gaps in `counters`. It stands for a second since 2020, and is never assigned
//! before that second. A restore or a recovery continues at the next second, which no earlier history has reached.

use super::counters::{Restart, FIRST_SECOND_OF_TERMS, TIME_MAX};
use super::{Catalog, TopicKind};
use balsa_common::ids::TimestampMs;
use balsa_common::limits::{PARTITIONS_MAX, TOPICS_MAX};

/// More ids than fit in a registry.
pub const SCHEMA_ID_GAP: u32 = 1_000_000;
/// A restore that cannot rely on the clock skips a random number of ids below this. There is room for 200 such restores.
const RANDOM_IDS: u64 = 10_000_000;
/// The difference between two machines' clocks that a restore tolerates.
const SKEW_MS_MAX: u64 = 2_000;

/// The highest schema id that may be assigned at this time.
#[must_use]
pub fn schema_id_at(time: TimestampMs) -> u32 {
    ((time.min(TIME_MAX).0 / 1_000).saturating_sub(FIRST_SECOND_OF_TERMS) as u32).max(SCHEMA_ID_GAP)
}

impl Catalog {
    /// The lowest id for a new schema.
    #[must_use]
    pub fn first_schema_id(&self) -> u32 {
        self.extras.first_schema_id.max(1)
    }

    /// The same for a history that begins at `now`. If an earlier clock was ahead, only a gap is left to rely on. The
    /// catalog's own time then stands still, while ids are assigned.
    fn first_schema_id_after(&self, now: TimestampMs) -> u32 {
        match schema_id_at(now) + 1 {
            by_time if by_time > self.first_schema_id() => by_time,
            _ => self.first_schema_id().saturating_add(SCHEMA_ID_GAP),
        }
    }

    /// The same for a new cluster. If the surviving data is ahead of the clock, all restores of it would agree on a fixed
    /// gap, so only chance can separate them.
    pub(super) fn first_restored_schema_id(&self, restart: &Restart) -> u32 {
        let by_time = schema_id_at(restart.now.max(restart.since)) + 1;
        if by_time > self.first_schema_id() && restart.since <= restart.now.plus(SKEW_MS_MAX) {
            return by_time;
        }
        by_time.max(self.first_schema_id()).saturating_add(SCHEMA_ID_GAP + (restart.random[0] % RANDOM_IDS) as u32)
    }

    /// Skips the ids that a deleted or replaced log may have assigned.
    pub(super) fn skip_schema_ids(&mut self) {
        self.extras_mut().first_schema_id = self.first_schema_id_after(self.timestamp);
    }

    /// Takes `:schemas` from a later catalog of this cluster, for a restore. Returns whether it did.
    pub fn adopt_schemas(&mut self, later: &Catalog) -> bool {
        let fits = self.topics.len() < TOPICS_MAX && self.partitions.len() < PARTITIONS_MAX;
        let Some(topic) = later.internal_topic(TopicKind::Schemas).filter(|_| fits) else { return false };
        for partition in later.partitions_of(topic) {
            self.partitions.insert(partition.group, partition.clone());
        }
        self.topics.insert(topic.name.clone(), topic.clone());
        self.topics_by_id.insert(topic.id, topic.clone());
        self.next_group = self.next_group.max(later.next_group);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{topic_id, Story};
    use super::super::{CatalogCommand, CatalogMachine};
    use super::*;
    use balsa_common::level::Level;
    use balsa_group::machine::{Command, StateMachine};

    #[test]
    fn the_topic_needs_level_4_and_its_ids_outlive_it() {
        let (mut story, kind) = (Story::of(1), TopicKind::Schemas);
        let create = CatalogCommand::CreateInternalTopic { topic: topic_id(1), kind, replication: 1, is_counted: true };
        assert_eq!(CatalogCommand::level_of(&create.encode()), Some(Level(4)));
        story.apply(&create.encode());
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level(4));
        assert_eq!(story.machine.catalog().first_schema_id(), 1);

        story.apply(&CatalogCommand::DeleteTopic { name: kind.name().into() }.encode());
        story.apply(&create.encode());
        let restarted = CatalogMachine::restore(&story.machine.snapshot()).unwrap();
        assert!(restarted.catalog().first_schema_id() > SCHEMA_ID_GAP);
    }

    #[test]
    fn a_restore_adopts_the_topic_of_a_later_catalog_with_its_group() {
        let (mut story, kind) = (Story::of(1), TopicKind::Schemas);
        let mut earlier = Catalog::clone(story.machine.catalog());
        assert!(!earlier.adopt_schemas(story.machine.catalog()));
        let create = CatalogCommand::CreateInternalTopic { topic: topic_id(1), kind, replication: 1, is_counted: true };
        story.apply(&create.encode());
        assert!(earlier.adopt_schemas(story.machine.catalog()));
        let group = earlier.internal_group(kind).unwrap();
        assert!(earlier.partition(group).is_some() && earlier.next_group() > group);
        assert!(earlier.topics_by_id.get(&topic_id(1)).is_some());
    }

    #[test]
    fn two_restores_of_data_that_is_ahead_of_the_clock_continue_at_different_ids() {
        let now = TimestampMs(1_800_000_000_000);
        let first_ids = |first_id: u32, ahead_ms: u64| {
            let mut catalog = Catalog::default();
            catalog.extras_mut().first_schema_id = first_id;
            let restart = |random| Restart { since: now.plus(ahead_ms), now, random: [random; 2] };
            [0, 3 * RANDOM_IDS + 500].map(|random| catalog.first_restored_schema_id(&restart(random)))
        };
        assert_eq!(first_ids(1, 0), [222_163_201; 2]);
        assert_eq!(first_ids(1, SKEW_MS_MAX), [222_163_203; 2]);
        assert_eq!(first_ids(1, 3_600_000), [223_166_801, 223_167_301]);
        assert_eq!(first_ids(222_163_201, 0), [223_163_201, 223_163_701]);
        assert_eq!(first_ids(300_000_000, 0), [301_000_000, 301_000_500]);
    }

    #[test]
    fn ids_continue_at_the_next_second_or_after_a_gap_if_the_clock_has_not_advanced() {
        let (mut catalog, now) = (Catalog::default(), TimestampMs(1_800_000_000_000));
        assert_eq!(catalog.first_schema_id_after(now), 222_163_201);
        catalog.extras_mut().first_schema_id = 222_163_201;
        assert_eq!(catalog.first_schema_id_after(now.plus(60_000)), 222_163_261);
        assert_eq!(catalog.first_schema_id_after(now), 223_163_201);
        assert_eq!(catalog.first_schema_id_after(TimestampMs::ZERO), 223_163_201);
        assert!(catalog.first_schema_id_after(TimestampMs(u64::MAX)) < i32::MAX as u32 - 100 * SCHEMA_ID_GAP);
    }
}
