//! The operator's limit on the rate at which each node copies logs to new replicas.
//!
//! ```text
//! copy limit  124 | bytes per second u64, zero for none                                   from level 6 on
//! ```

use super::view::{Catalog, Change};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::level::Level;
use balsa_common::results::Rejection;
use bytes::{BufMut, Bytes, BytesMut};
use std::num::NonZeroU64;

pub const LEVEL_OF_COPY_LIMIT: Level = Level(6);
pub(super) const KIND: u8 = 124;

/// In bytes per second. Zero removes the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SetCopyLimit(pub u64);

impl SetCopyLimit {
    pub(super) fn encode(self) -> Bytes {
        [&[KIND][..], &self.0.to_le_bytes()].concat().into()
    }
}

fn read_limit(reader: &mut Reader<'_>) -> Result<Option<NonZeroU64>, DecodeError> {
    reader.u8("kind")?;
    reader.u64("copy limit").map(NonZeroU64::new)
}

impl Catalog {
    /// In bytes per second.
    #[must_use]
    pub fn copy_limit(&self) -> Option<u64> {
        self.copy_limit.map(NonZeroU64::get)
    }

    pub(super) fn set_copy_limit(&mut self, command: &Bytes) -> Result<u64, Rejection> {
        let mut reader = Reader::new(command);
        let limit = read_limit(&mut reader).map_err(|_| Rejection::Malformed)?;
        reader.finish().map_err(|_| Rejection::Malformed)?;
        self.cluster().ok_or(Rejection::NotFound)?;
        if std::mem::replace(&mut self.copy_limit, limit) != limit {
            self.record(Change::CatalogGroupSet);
        }
        Ok(0)
    }

    pub(super) fn encode_copy_limit(&self, into: &mut BytesMut) {
        if let Some(limit) = self.copy_limit() {
            into.put_u64_le(limit);
        }
    }

    pub(super) fn decode_copy_limit(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        self.copy_limit = NonZeroU64::new(reader.u64("copy limit")?);
        ensure(self.copy_limit.is_some(), || "the copy limit is zero".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::Story;
    use crate::catalog::{CatalogCommand, CatalogMachine};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    const GOLDEN: [u8; LEN] = [124, 2, 1, 0, 0, 0, 0, 0, 0];

    /// Of the command, with which a versioned snapshot begins.
    const LEN: usize = 9;

    #[test]
    fn the_limit_has_its_golden_bytes_needs_level_6_and_survives_a_snapshot() {
        let (mut story, command) = (Story::of(1), SetCopyLimit(258).change().command);
        assert_eq!((&command[..], CatalogCommand::level_of(&command)), (&GOLDEN[..], Some(Level(6))));
        let done = CommandResult::Done { value: story.machine.catalog().revision.0 + 1, extra: 0 };
        assert_eq!([story.apply(&command), story.apply(&command)], [done; 2], "only a change takes a revision");
        let snapshot = story.machine.snapshot();
        assert!(snapshot.starts_with(&GOLDEN) && CatalogMachine::level_of_snapshot(&snapshot) == Level(6));
        assert_eq!(CatalogMachine::restore(&snapshot).unwrap().catalog().copy_limit(), Some(258));
        story.apply(&SetCopyLimit(0).encode());
        assert_eq!(CatalogMachine::level_of_snapshot(&story.machine.snapshot()), Level::FIRST);
    }

    #[test]
    fn malformed_and_premature_limits_are_rejected() {
        let (mut story, none) = (Story::of(1), SetCopyLimit(0).encode());
        for command in [GOLDEN[..LEN - 1].to_vec(), GOLDEN.repeat(2)] {
            assert_eq!(story.apply(&command.into()), CommandResult::Rejected(Rejection::Malformed));
        }
        assert_eq!(Catalog::default().set_copy_limit(&none), Err(Rejection::NotFound));
        assert!(CatalogMachine::restore(&[none, story.machine.snapshot()].concat().into()).is_err());
    }
}
