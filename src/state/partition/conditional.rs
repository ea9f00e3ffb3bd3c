//! Puts an expected offset or a fence on an append whose own command has no place for them.
//!
//! ```text
//! conditional  39 | flags u8 | [expected offset u64] | [token u64 | name] | a command of kind 10, 19 or 28 to the end
//! ```

use super::command::{AppendCommand, Fence, PartitionCommand};
use super::session::SequenceCheck;
use super::state::{peek, PartitionMachine};
use super::{IdempotentCommand, TransactionCommand};
use crate::codec::{ensure, DecodeError, Reader};
use balsa_common::ids::Offset;
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_group::machine::{Applied, EntryStamp, StateMachine};
use bytes::{BufMut, Bytes, BytesMut};

pub const LEVEL_OF_CONDITIONS: Level = Level(7);
pub(super) const KIND: u8 = 39;

/// The result is that of `append`, or the rejection of a condition. A retry gets its first offset, whatever the conditions say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConditionalCommand {
    pub expected_offset: Option<Offset>,
    pub fence: Option<Fence>,
    /// An encoded `ProduceOn`, transactional `Produce`, or append with an idempotency key.
    pub append: Bytes,
}

impl ConditionalCommand {
    /// The conditions are encoded like those of an append.
    fn conditions(&self) -> AppendCommand {
        AppendCommand { expected_offset: self.expected_offset, fence: self.fence.clone(), batch: Bytes::new() }
    }

    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u8(KIND);
        self.conditions().encode_conditions(into);
        into.put_slice(&self.append);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ConditionalCommand, DecodeError> {
        let AppendCommand { expected_offset, fence, batch: append } = AppendCommand::decode(reader)?;
        // The first check bounds the recursion.
        let is_append = append.first() != Some(&KIND)
            && matches!(
                PartitionCommand::decode(&append)?,
                PartitionCommand::ProduceOn { .. }
                    | PartitionCommand::Transaction(TransactionCommand::Produce { .. })
                    | PartitionCommand::Idempotent(IdempotentCommand::Append(..))
            );
        ensure(is_append, || "conditions are on a command that takes none".into())?;
        Ok(ConditionalCommand { expected_offset, fence, append })
    }
}

impl PartitionMachine {
    pub(super) fn apply_conditional(&mut self, place: EntryStamp, command: &ConditionalCommand) -> Applied {
        let conditions = command.conditions();
        // This precedes a complaint about the sequence, which a Kafka producer would answer by sending the batch again.
        if let Some(rejection) = self.check_conditions(&conditions).err().filter(|_| !self.is_retry(&command.append)) {
            return CommandResult::Rejected(rejection).into();
        }
        let applied = self.apply(place, &command.append);
        if let (CommandResult::Appended { .. }, Some(fence)) = (applied.result, &command.fence) {
            self.raise(fence);
        }
        Applied { batch_at: applied.batch_at.map(|at| at + conditions.batch_at() as u32), ..applied }
    }

    fn is_retry(&self, append: &Bytes) -> bool {
        match PartitionCommand::decode(append) {
            Ok(PartitionCommand::Idempotent(IdempotentCommand::Append(key, _))) => {
                self.idempotency_keys.has_appended(key)
            }
            Ok(
                PartitionCommand::ProduceOn { batch }
                | PartitionCommand::Transaction(TransactionCommand::Produce { batch }),
            ) => {
                let Some((count, Some(producer))) = peek(&batch) else { return false };
                matches!(
                    self.producers.check_sequence(producer, count, self.timestamp, true),
                    SequenceCheck::Repeated(_)
                )
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::{batch, Story};
    use crate::partition::IdempotencyKey;
    use balsa_common::ids::{LogIndex, ProducerId, Term, TimestampMs};
    use balsa_common::results::Rejection;
    use balsa_group::machine::Command;

    fn conditional(expected: Option<u64>, token: Option<u64>, append: &PartitionCommand) -> PartitionCommand {
        let fence = token.map(|token| Fence { name: "f".into(), token });
        let command = ConditionalCommand { expected_offset: expected.map(Offset), fence, append: append.encode() };
        PartitionCommand::Conditional(command)
    }

    fn once(key: u8) -> PartitionCommand {
        PartitionCommand::Idempotent(IdempotentCommand::Append(IdempotencyKey([key; 16]), batch(None, 2)))
    }

    fn appended(offset: u64) -> CommandResult {
        CommandResult::Appended { offset: Offset(offset), count: 2 }
    }

    const REPEATED: CommandResult = CommandResult::Repeated { offset: Offset(0), count: 2 };
    const FENCED: CommandResult = CommandResult::Rejected(Rejection::Fenced { token: 5, highest: 6 });

    #[test]
    fn a_retry_gets_its_offset_although_its_own_append_has_moved_the_end() {
        let mut story = Story::new();
        assert_eq!(story.run(conditional(Some(0), Some(5), &once(1))), appended(0));
        let wrong = Rejection::WrongExpectedOffset { expected: Offset(0), tail: Offset(2) };
        assert_eq!(story.run(conditional(Some(0), Some(9), &once(2))), CommandResult::Rejected(wrong));
        assert_eq!(story.run(conditional(Some(2), Some(6), &once(2))), appended(2), "the refusal changed nothing");
        assert_eq!(story.run(conditional(Some(0), Some(5), &once(1))), REPEATED);
        assert_eq!(story.run(conditional(None, Some(5), &once(3))), FENCED, "the retry did not lower the fence");
    }

    #[test]
    fn a_fenced_producer_hears_that_whatever_its_sequence_or_epoch_is() {
        for is_transactional in [false, true] {
            let produce = |epoch, sequence| {
                let batch = batch(Some((7, epoch, sequence)), 2);
                let append = match is_transactional {
                    true => {
                        let batch = balsa_batch::in_transaction(&batch, (ProducerId(7), epoch), sequence as i32);
                        PartitionCommand::Transaction(TransactionCommand::Produce { batch })
                    }
                    false => PartitionCommand::ProduceOn { batch },
                };
                conditional(None, Some(5), &append)
            };
            let mut story = Story::new();
            let begin = TransactionCommand::Begin { producer: ProducerId(7), epoch: 0, number: 1 };
            story.run(PartitionCommand::Transaction(begin));
            assert_eq!(story.run(produce(0, 0)), appended(0));
            story.run(PartitionCommand::RaiseFence(Fence { name: "f".into(), token: 6 }));
            let results = [(0, 0), (0, 2), (0, 4), (1, 0)].map(|(epoch, sequence)| story.run(produce(epoch, sequence)));
            assert_eq!(results, [REPEATED, FENCED, FENCED, FENCED]);
        }
    }

    #[test]
    fn it_has_its_golden_bytes_and_says_where_its_batch_is() {
        let (append, number) = (once(1), |number: u64| number.to_le_bytes());
        let command = conditional(Some(0), Some(5), &append).encode();
        assert_eq!(command, [&[39, 3][..], &number(0), &number(5), &[1, 0, b'f'], &append.encode()].concat());
        assert_eq!(PartitionCommand::level_of(&command), Some(Level(7)));
        let place = EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) };
        let at = Story::new().partition.apply(place, &command).batch_at.unwrap();
        assert_eq!(command.slice(at as usize..), batch(None, 2));
    }

    #[test]
    fn conditions_on_any_other_command_are_malformed() {
        let others = [PartitionCommand::TrimTo { offset: Offset(0) }, conditional(None, None, &once(1))];
        for other in others {
            assert_eq!(
                Story::new().run(conditional(None, None, &other)),
                CommandResult::Rejected(Rejection::Malformed)
            );
        }
    }
}
