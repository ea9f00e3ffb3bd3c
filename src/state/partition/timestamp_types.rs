//! Tracks which of a partition's records Kafka clients get with `LogAppendTime`, and which with `CreateTime`.
//!
//! If the topic's `message.timestamp.type` has never changed, there is no such state, and the setting applies to all
//! records. The partition records the old type before the first change, so a stored record never changes its type.

use super::bound::Bound;
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::{Offset, Revision};
use balsa_common::level::Level;
use balsa_common::results::Rejection;
use bytes::{BufMut, BytesMut};
use std::ops::Range;

/// Since when a partition remembers where its timestamp type changed.
pub const LEVEL_OF_TIMESTAMP_TYPES: Level = Level(4);
/// Changes with records between them that a partition remembers.
const SWITCHES_MAX: usize = 1_024;
pub(super) const LEN_MAX: usize = 8 + 1 + 4 + 8 * SWITCHES_MAX;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimestampTypes {
    /// The catalog whose setting applies to new records.
    as_of: Revision,
    /// Of the oldest records.
    first_has_log_time: bool,
    /// The offsets at which the type flips. Invariant: ascending, above the log's start, and at most its tail.
    switches: Vec<Offset>,
}

impl TimestampTypes {
    /// One type for all records.
    #[must_use]
    pub fn all(has_log_time: bool) -> TimestampTypes {
        TimestampTypes { as_of: Revision::ZERO, first_has_log_time: has_log_time, switches: Vec::new() }
    }

    #[must_use]
    pub fn has_log_time(&self, offset: Offset) -> bool {
        self.first_has_log_time ^ (self.switches.partition_point(|switch| *switch <= offset) % 2 == 1)
    }

    /// Splits offsets into runs of one type, each with whether it has the log's time.
    pub fn runs(&self, offsets: Range<Offset>) -> Vec<(Range<Offset>, bool)> {
        let within = self.switches.iter().copied().filter(|switch| offsets.start < *switch && *switch < offsets.end);
        let bounds = Vec::from_iter([offsets.start].into_iter().chain(within).chain([offsets.end]));
        bounds.windows(2).map(|pair| (pair[0]..pair[1], self.has_log_time(pair[0]))).collect()
    }

    /// Whether the setting in the catalog `as_of` is newer than this, and another one.
    #[must_use]
    pub fn is_outdated_by(&self, as_of: Revision, has_log_time: bool) -> bool {
        as_of > self.as_of && has_log_time != self.has_log_time(Offset(u64::MAX))
    }

    /// Follows the catalog `as_of` from the end of `log` on, unless it knows a later one.
    pub(super) fn switch(&mut self, as_of: Revision, has_log_time: bool, log: Range<Offset>) -> Result<(), Rejection> {
        if self.is_outdated_by(as_of, has_log_time) && self.switches.pop_if(|last| *last == log.end).is_none() {
            if self.switches.len() == SWITCHES_MAX {
                return Err(Bound::TimestampTypes.reached(SWITCHES_MAX as u64));
            }
            self.switches.push(log.end);
            self.trimmed(log.start);
        }
        self.as_of = self.as_of.max(as_of);
        Ok(())
    }

    /// The log starts there now.
    pub(super) fn trimmed(&mut self, start: Offset) {
        self.first_has_log_time = self.has_log_time(start);
        self.switches.retain(|switch| *switch > start);
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u64_le(self.as_of.0);
        into.put_u8(self.first_has_log_time.into());
        into.put_u32_le(self.switches.len() as u32);
        self.switches.iter().for_each(|switch| into.put_u64_le(switch.0));
    }

    pub(super) fn decode(reader: &mut Reader<'_>, log: Range<Offset>) -> Result<TimestampTypes, DecodeError> {
        let as_of = Revision(reader.u64("revision of the timestamp type")?);
        let (first_has_log_time, mut switches) = (decode_type(reader)?, Vec::new());
        for _ in 0..reader.count("changes of the timestamp type", SWITCHES_MAX, 8)? {
            let switch = Offset(reader.u64("offset")?);
            let follows = switch > *switches.last().unwrap_or(&log.start) && switch <= log.end;
            ensure(follows, || format!("the timestamp type cannot have changed at offset {switch}"))?;
            switches.push(switch);
        }
        Ok(TimestampTypes { as_of, first_has_log_time, switches })
    }
}

/// Whether it is the log's time.
pub(super) fn decode_type(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    match reader.u8("timestamp type")? {
        value @ 2.. => Err(DecodeError::Forbidden { field: "timestamp type", value: value.into() }),
        value => Ok(value == 1),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Story;
    use super::super::{PartitionCommand, PartitionMachine};
    use super::*;
    use balsa_common::random::Random;
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{Command, StateMachine};

    fn set(as_of: u64, was_log_time: bool, has_log_time: bool) -> PartitionCommand {
        PartitionCommand::SetTimestampType { as_of: Revision(as_of), was_log_time, has_log_time }
    }

    #[test]
    fn a_record_keeps_its_type_through_changes_late_commands_trims_and_restarts() {
        let mut random = Random::new(1);
        for first in [false, true].repeat(20) {
            let (mut story, mut of_records, mut newest) = (Story::new(), vec![first], (0, first));
            story.append(None, 1);
            story.run(set(0, first, !first));
            for step in 1..40 {
                let (as_of, [was, now]) = (random.draw() % step + step / 2, [(); 2].map(|()| random.draw() % 2 == 1));
                match random.draw() % 4 {
                    0 => of_records.extend([story.append(None, 1)].map(|_| newest.1)),
                    1 => _ = story.run(PartitionCommand::TrimTo { offset: Offset(random.draw() % 8) }),
                    _ => {
                        story.run(set(as_of, was, now));
                        newest = if as_of > newest.0 { (as_of, now) } else { newest };
                    }
                }
                assert_eq!(PartitionMachine::restore(&story.partition.snapshot()).unwrap(), story.partition);
                let view = story.partition.view();
                let runs = view.timestamp_types.unwrap().runs(view.start..view.tail);
                assert!(runs.len() == 1 || runs.iter().all(|(run, _)| !run.is_empty()), "{runs:?}");
                let found = runs
                    .into_iter()
                    .flat_map(|(run, has_log_time)| (run.start.0..run.end.0).map(move |_| has_log_time));
                assert_eq!(Vec::from_iter(found), of_records[view.start.0 as usize..]);
            }
        }
    }

    #[test]
    fn runs_ignore_changes_up_to_their_start_and_changes_must_be_stored_in_order() {
        let mut types = TimestampTypes { switches: vec![Offset(2), Offset(4)], ..TimestampTypes::all(false) };
        assert_eq!(types.runs(Offset(4)..Offset(6)), [(Offset(4)..Offset(6), false)]);
        types.switches.reverse();
        let mut stored = BytesMut::new();
        types.encode(&mut stored);
        assert!(TimestampTypes::decode(&mut Reader::new(&stored.freeze()), Offset(0)..Offset(6)).is_err());
    }

    #[test]
    fn a_change_beyond_the_limit_is_refused_until_a_trim() {
        let (mut story, limit) = (Story::new(), SWITCHES_MAX as u64);
        for as_of in 1..=limit {
            story.append(None, 1);
            story.run(set(as_of, false, as_of % 2 == 1));
        }
        story.append(None, 1);
        assert!(story.partition.snapshot().len() < Story::new().partition.snapshot().len() + LEN_MAX + 20);
        assert_eq!(
            story.run(set(limit + 1, false, true)),
            CommandResult::Rejected(Bound::TimestampTypes.reached(limit))
        );
        story.run(PartitionCommand::TrimTo { offset: Offset(1) });
        assert!(matches!(story.run(set(limit + 1, false, true)), CommandResult::Done { .. }));
    }

    #[test]
    fn the_command_and_the_state_have_their_golden_bytes_and_are_of_level_4() {
        let (mut story, command) = (Story::new(), set(7, true, false).encode());
        assert_eq!(command[..], [13, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
        story.append(None, 3);
        story.apply(&command);
        let snapshot = story.partition.snapshot();
        assert!(snapshot.ends_with(&[7, 0, 0, 0, 0, 0, 0, 0, 1, 1, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]));
        assert_eq!(
            (PartitionCommand::level_of(&command), PartitionMachine::level_of_snapshot(&snapshot)),
            (Some(Level(4)), Level(4))
        );
        for (from_end, wrong) in [(8, 0), (8, 4), (13, 2)] {
            let mut damaged = snapshot.to_vec();
            damaged[snapshot.len() - from_end] = wrong;
            assert!(PartitionMachine::restore(&damaged.into()).is_err());
        }
    }
}
