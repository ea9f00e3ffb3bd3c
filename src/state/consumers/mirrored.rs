//! Committed offsets that a mirror copies from another cluster.
//!
//! A copy never replaces an offset that a consumer committed here, or a group that has moved would be rewound. The source's
//! leader epochs mean nothing here, so that field marks the copies.

use super::{CommittedOffset, Consumers, OffsetCommit};
use balsa_common::results::Rejection;
use std::sync::Arc;

const COPIED: i32 = i32::MIN + 1;
/// By the promotion. A running mirror may still have an older offset in flight.
const COPIED_FINALLY: i32 = i32::MIN + 2;

impl CommittedOffset {
    #[must_use]
    pub fn is_copied(&self) -> bool {
        matches!(self.epoch, COPIED | COPIED_FINALLY)
    }
}

impl Consumers {
    /// Returns how many offsets stay because a consumer committed them here.
    pub(super) fn copy_offsets(
        &mut self,
        group: Arc<str>,
        is_final: bool,
        offsets: Vec<OffsetCommit>,
    ) -> Result<u64, Rejection> {
        let (epoch, mut own, mut copies) = (if is_final { COPIED_FINALLY } else { COPIED }, 0, Vec::new());
        for offset in offsets {
            match self.group(&group).and_then(|group| group.committed_offset(offset.topic, offset.partition)) {
                Some(present) if !present.is_copied() => own += 1,
                Some(present) if present.epoch > epoch => {}
                _ => copies.push(OffsetCommit { epoch, ..offset }),
            }
        }
        self.commit(group, copies).map(|()| own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumers::{ConsumersCommand, ConsumersMachine};
    use balsa_common::ids::{LogIndex, Offset, Term, TimestampMs, TopicId};
    use balsa_common::results::CommandResult;
    use balsa_group::machine::{EntryStamp, StateMachine};

    const TOPIC: TopicId = TopicId([1; 16]);
    const PLACE: EntryStamp = EntryStamp { index: LogIndex(9), term: Term(1), timestamp: TimestampMs(1) };

    fn at(offset: u64) -> Vec<OffsetCommit> {
        vec![OffsetCommit { topic: TOPIC, partition: 0, offset: Offset(offset), epoch: -1, text: "".into() }]
    }

    fn copy(offset: u64, is_final: bool) -> ConsumersCommand {
        ConsumersCommand::CopyOffsets { group: "g".into(), is_final, offsets: at(offset) }
    }

    #[test]
    fn a_consumers_offset_wins_over_the_final_copy_and_that_over_any_other() {
        let mut machine = ConsumersMachine::default();
        let commit =
            ConsumersCommand::Commit { group: "g".into(), generation: None, member: "".into(), offsets: at(2) };
        let cut = ConsumersCommand::CutOffsets { topic: TOPIC, partition: 0, end: Offset(3) };
        for (why, command, offset, own) in [
            ("the first copy", copy(9, false), 9, 0),
            ("a reset in the source", copy(5, false), 5, 0),
            ("a recovery", cut, 3, 0),
            ("it is still a copy", copy(6, false), 6, 0),
            ("the promotion", copy(7, true), 7, 0),
            ("a late copy", copy(6, false), 7, 0),
            ("a repeated promotion", copy(8, true), 8, 0),
            ("the group has moved", commit, 2, 0),
            ("it keeps its offset", copy(8, false), 2, 1),
            ("also at the promotion", copy(8, true), 2, 1),
        ] {
            let result = machine.apply(PLACE, &command.encode()).result;
            assert!(matches!(result, CommandResult::Stepped { value, .. } if value == own), "{why}: {result}");
            machine = ConsumersMachine::restore(&machine.snapshot()).unwrap();
            assert_eq!(
                machine.view().group("g").unwrap().committed_offset(TOPIC, 0).unwrap().offset.0,
                offset,
                "{why}"
            );
        }
    }

    #[test]
    fn a_share_group_takes_no_copy() {
        let mut machine = ConsumersMachine::default();
        machine.apply(PLACE, &ConsumersCommand::Share { group: "g".into(), change: None }.encode());
        assert_eq!(copy(1, true).encode()[..9], [213, 1, 0, b'g', 1, 1, 0, 0, 0]);
        assert_eq!(machine.apply(PLACE, &copy(1, true).encode()).result, CommandResult::Rejected(Rejection::Exists));
    }
}
