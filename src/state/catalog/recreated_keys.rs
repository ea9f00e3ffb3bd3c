//! Counts how often the key-value store was deleted and recreated.
//!
//! Key revisions serve as fencing tokens, and a fence never forgets the highest token. A new store's revisions
//! therefore start above any that its predecessors could have reached; see [`Catalog::keys_floor`]. In a restored
//! cluster the count only says whether a store has existed.

use super::kinds::TopicKind;
use super::view::{Catalog, Change};
use crate::codec::{DecodeError, Reader};
use balsa_common::ids::Revision;
use balsa_common::level::Level;
use bytes::{BufMut, BytesMut};

/// Since when it is counted.
pub const LEVEL_OF_COUNTED: Level = Level(3);
/// The kind of the command that counts, and the first byte of this part of a versioned snapshot.
pub(super) const KIND: u8 = 86;

impl Catalog {
    /// How often the keys were made again.
    #[must_use]
    pub fn keys_recreated(&self) -> u16 {
        self.keys_recreated
    }

    /// The keys are about to be made.
    pub(super) fn count_keys(&mut self) {
        if self.keys_recreated > 0 {
            self.raise_keys_floor();
        }
        if self.is_restored() || self.may_have_had_keys() {
            self.keys_recreated = self.keys_recreated.saturating_add(1);
        }
    }

    /// Whether there were keys before. Nobody counted below [`LEVEL_OF_COUNTED`]; so where the catalog does not remember
    /// its beginning, any group that is gone may have been theirs.
    fn may_have_had_keys(&self) -> bool {
        let of_keys = |change: &Change| matches!(change, Change::TopicDeleted { name, .. } if TopicKind::of(name) == TopicKind::Keys);
        let remembers_all = self.events.first().is_none_or(|(oldest, _)| *oldest <= Revision::ZERO.next());
        let lacks_groups = self.partitions.len() as u64 + 1 < self.next_group.0;
        self.events.values().any(of_keys) || (!remembers_all && lacks_groups)
    }

    pub(super) fn encode_recreated_keys(&self, into: &mut BytesMut) {
        if self.keys_recreated > 0 {
            into.put_u16_le(self.keys_recreated);
        }
    }

    pub(super) fn decode_recreated_keys(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.keys_recreated = reader.u16("number of key store recreations")?;
        match self.keys_recreated {
            0 => Err(DecodeError::Forbidden { field: "number of key store recreations", value: 0 }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{topic_id, Story};
    use super::super::{CatalogCommand, CatalogMachine, TopicSettings};
    use super::*;
    use balsa_common::ids::{GroupId, NodeId, Term};
    use balsa_common::limits::CATALOG_EVENTS_MAX;
    use balsa_group::machine::StateMachine;

    fn make_keys(story: &mut Story, is_counted: bool) -> u16 {
        let make = CatalogCommand::CreateInternalTopic {
            topic: topic_id(1),
            kind: TopicKind::Keys,
            replication: 1,
            is_counted,
        };
        story.apply(&make.encode());
        assert!(story.machine.catalog().internal_topic(TopicKind::Keys).is_some());
        story.machine.catalog().keys_recreated()
    }

    fn delete(story: &mut Story, name: &str) {
        let revision = story.machine.catalog().revision();
        story.apply(&CatalogCommand::DeleteTopic { name: name.into() }.encode());
        assert!(story.machine.catalog().revision() > revision);
    }

    fn make_another(story: &mut Story) {
        let (name, settings) = ("t".into(), TopicSettings::default());
        let [partitions, replication, batch_bytes_max] = [1, 1, 0];
        let topic = topic_id(2);
        let create = CatalogCommand::CreateTopic { topic, name, partitions, replication, batch_bytes_max, settings };
        story.apply(&create.encode());
    }

    #[test]
    fn keys_know_how_often_they_were_made_again() {
        let mut story = Story::of_level_3(1);
        make_another(&mut story);
        delete(&mut story, "t");
        assert_eq!(make_keys(&mut story, true), 0, "these are the first");
        assert_eq!(make_keys(&mut story, true), 0, "they are there");
        for again in 1..4 {
            delete(&mut story, ":keys");
            let counted = again != 2; // one that a node proposed which had not heard of the level
            assert_eq!(make_keys(&mut story, counted), again);
            let snapshot = story.machine.snapshot();
            assert_eq!((snapshot[0], CatalogMachine::level_of_snapshot(&snapshot)), (KIND, LEVEL_OF_COUNTED));
            story.machine = CatalogMachine::restore(&snapshot).unwrap();
            assert_eq!(story.machine.snapshot(), snapshot);
        }
    }

    #[test]
    fn earlier_keys_that_nobody_counted_are_not_forgotten() {
        let mut story = Story::of(1);
        assert_eq!(make_keys(&mut story, false), 0);
        delete(&mut story, ":keys");
        let mut much_later = Story { machine: story.machine.clone(), ..story };
        assert_eq!(make_keys(&mut story, true), 1);

        for term in 1..=CATALOG_EVENTS_MAX as u64 {
            let (group, node) = (GroupId::CATALOG, NodeId(1));
            let report = CatalogCommand::ReportLeader { group, node, term: Term(term) };
            much_later.apply(&report.encode());
        }
        assert_eq!(make_keys(&mut much_later, true), 1, "some group is gone");
    }
}
