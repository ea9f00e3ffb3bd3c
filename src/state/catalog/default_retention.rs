//! The cluster's default retention time for new topics.
//!
//! The node that creates a topic copies the value into it (see `origins`). So a change of the default never
//! deletes records of an existing topic.
//!
//! ```text
//! default retention  116 | ms u64, zero for none                                          from level 5 on
//! ```

use super::cleanup::{list_items, Cleanup};
use super::kept::ConfigureTopic;
use super::topic_settings::TAKES_DEAD_LETTERS;
use super::view::{Catalog, Change};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::level::Level;
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};

pub const LEVEL_OF_DEFAULT_RETENTION: Level = Level(5);
pub(super) const KIND: u8 = 116;

/// Sets the default retention time in milliseconds. Zero turns it off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SetDefaultRetention(pub u64);

impl SetDefaultRetention {
    pub(super) fn encode(self) -> Bytes {
        [&[KIND][..], &self.0.to_le_bytes()].concat().into()
    }
}

fn read_ms(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    reader.u8("kind")?;
    reader.u64("default retention")
}

impl ConfigureTopic {
    /// Whether a new topic with these settings inherits the default. Tables and dead letters must not expire unasked.
    #[must_use]
    pub fn takes_default_retention(&self) -> bool {
        let value = |name: &str| self.kept.get(name).and_then(Option::as_deref);
        value(Cleanup::POLICY).is_none_or(|policy| list_items(policy).eq(["delete"]))
            && value(TAKES_DEAD_LETTERS) != Some("true")
            && value(super::KEY_INDEX).is_none_or(|partitioner| partitioner == "none")
    }
}

impl Catalog {
    #[must_use]
    pub fn default_retention_ms(&self) -> Option<u64> {
        Some(self.default_retention_ms).filter(|ms| *ms != 0)
    }

    pub(super) fn set_default_retention(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let mut reader = Reader::new(command);
        let ms = read_ms(&mut reader).map_err(|_| Rejection::Malformed)?;
        reader.finish().map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        if ms != self.default_retention_ms {
            self.default_retention_ms = ms;
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    pub(super) fn encode_default_retention(&self, into: &mut BytesMut) {
        if let Some(ms) = self.default_retention_ms() {
            into.put_u64_le(ms);
        }
    }

    pub(super) fn decode_default_retention(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.default_retention_ms = reader.u64("default retention")?;
        ensure(self.default_retention_ms != 0, || "the default retention is zero".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{create, Story};
    use crate::catalog::{CatalogCommand, CatalogMachine};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    const GOLDEN: [u8; LEN] = [116, 2, 1, 0, 0, 0, 0, 0, 0];

    /// Of the command, with which a versioned snapshot begins.
    const LEN: usize = 9;

    #[test]
    fn the_default_has_its_golden_bytes_needs_level_5_and_survives_a_snapshot() {
        let (mut story, command) = (Story::of(1), SetDefaultRetention(258).change().command);
        assert_eq!((&command[..], CatalogCommand::level_of(&command)), (&GOLDEN[..], Some(Level(5))));
        let done = CommandResult::Done { value: story.machine.catalog().revision.0 + 1, extra: 0 };
        assert_eq!(story.apply(&command), done);
        assert_eq!(story.apply(&command), done, "only a change takes a revision");
        let snapshot = story.machine.snapshot();
        assert_eq!((&snapshot[..LEN], CatalogMachine::level_of_snapshot(&snapshot)), (&GOLDEN[..], Level(5)));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().catalog().default_retention_ms(), Some(258));

        story.apply(&SetDefaultRetention(0).encode());
        assert_eq!(story.machine.catalog().default_retention_ms(), None);
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn the_state_machine_applies_the_default_to_no_topic() {
        let mut story = Story::of(1);
        story.done(create("before", 1, 1));
        story.apply(&SetDefaultRetention(258).encode());
        story.done(create("after", 1, 1));
        assert!(story.machine.catalog().topics().all(|topic| topic.settings.retention_ms.is_none()));
    }

    #[test]
    fn malformed_and_premature_defaults_are_rejected() {
        let mut story = Story::of(1);
        for command in [GOLDEN[..LEN - 1].to_vec(), [&GOLDEN[..], &[0]].concat()] {
            assert_eq!(story.apply(&command.into()), CommandResult::Rejected(Rejection::Malformed));
        }
        let zero = SetDefaultRetention(0).encode();
        assert_eq!(Catalog::default().set_default_retention(&zero), Err(Rejection::NotFound));
        assert!(CatalogMachine::restore(&[zero, story.machine.snapshot()].concat().into()).is_err());
    }

    #[test]
    fn only_a_plain_topic_without_a_retention_time_takes_the_default() {
        for (name, value, takes) in [
            ("retention.bytes", "5", true),
            (Cleanup::POLICY, "delete", true),
            (Cleanup::POLICY, "compact", false),
            (Cleanup::POLICY, "delete,compact", false),
            (Cleanup::POLICY, "", false),
            (TAKES_DEAD_LETTERS, "false", true),
            (TAKES_DEAD_LETTERS, "TRUE", false),
        ] {
            let mut configure = ConfigureTopic::default();
            configure.set(name, Some(value)).unwrap();
            assert_eq!(configure.takes_default_retention(), takes, "{name}={value}");
        }
    }
}
