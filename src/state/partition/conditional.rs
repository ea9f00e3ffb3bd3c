//! Adds what the command of a Kafka producer's batch has no place for.
//!
//! ```text
//! conditional  39 | has fence u8 | [token u64 | name] | has hashes u8 | [length u32 | partitioner u8 | hashes, u32 each]
//!                 | a command of kind 10 or 19 to the end
//! ```

use super::command::{Fence, PartitionCommand};
use super::state::PartitionMachine;
use super::TransactionCommand;
use crate::codec::{ensure, put_bytes, put_option, DecodeError, Reader};
use balsa_common::level::Level;
use balsa_common::results::CommandResult;
use balsa_group::machine::{Applied, EntryStamp};
use bytes::{BufMut, Bytes, BytesMut};

pub const LEVEL_OF_CONDITIONS: Level = Level(7);
pub(super) const KIND: u8 = 39;

/// The result is that of `append`, or the rejection by the fence. A retry gets its first offset, whatever the fence says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConditionalCommand {
    pub fence: Option<Fence>,
    /// For a compressed batch in an indexed topic; see [`IndexRule::encode_key_hashes`](super::IndexRule::encode_key_hashes).
    pub key_hashes: Option<Bytes>,
    /// An encoded `ProduceOn` or transactional `Produce`.
    pub append: Bytes,
}

impl ConditionalCommand {
    pub(super) fn encode(&self, into: &mut BytesMut) {
        into.put_u8(KIND);
        put_option(into, self.fence.as_ref(), |into, fence| fence.encode(into));
        put_option(into, self.key_hashes.as_ref(), |into, hashes| put_bytes(into, hashes));
        into.put_slice(&self.append);
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<ConditionalCommand, DecodeError> {
        let fence = reader.option(Fence::decode)?;
        let key_hashes = reader.option(|reader| reader.slice("hashes of keys"))?;
        let append = reader.rest();
        // The first check bounds the recursion.
        let is_append = append.first() != Some(&KIND)
            && matches!(
                PartitionCommand::decode(&append)?,
                PartitionCommand::ProduceOn { .. } | PartitionCommand::Transaction(TransactionCommand::Produce { .. })
            );
        ensure(is_append, || "conditions are on a command that takes none".into())?;
        Ok(ConditionalCommand { fence, key_hashes, append })
    }
}

impl PartitionMachine {
    pub(super) fn apply_conditional(&mut self, place: EntryStamp, outer: &ConditionalCommand, len: usize) -> Applied {
        let inner = PartitionCommand::decode(&outer.append).expect("it was decoded with the outer command");
        // This precedes a complaint about the sequence, which a Kafka producer would answer by sending the batch again.
        let fenced = outer.fence.as_ref().and_then(|fence| self.check_fence(fence).err());
        if let Some(rejection) = fenced.filter(|_| !self.is_retry(&inner)) {
            return CommandResult::Rejected(rejection).into();
        }
        let applied = self.apply_decoded(place, &outer.append, inner, self.timestamp);
        if let (CommandResult::Appended { .. }, Some(fence)) = (applied.result, &outer.fence) {
            self.raise(fence);
        }
        Applied { batch_at: applied.batch_at.map(|at| at + (len - outer.append.len()) as u32), ..applied }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::{batch, Story};
    use balsa_common::ids::{LogIndex, Offset, ProducerId, Term, TimestampMs};
    use balsa_common::results::Rejection;
    use balsa_group::machine::{Command, StateMachine};

    fn conditional(token: Option<u64>, append: &PartitionCommand) -> PartitionCommand {
        let fence = token.map(|token| Fence { name: "f".into(), token });
        PartitionCommand::Conditional(ConditionalCommand { fence, key_hashes: None, append: append.encode() })
    }

    fn plain() -> PartitionCommand {
        PartitionCommand::ProduceOn { batch: batch(None, 2) }
    }

    fn appended(offset: u64) -> CommandResult {
        CommandResult::Appended { offset: Offset(offset), count: 2 }
    }

    const REPEATED: CommandResult = CommandResult::Repeated { offset: Offset(0), count: 2 };
    const FENCED: CommandResult = CommandResult::Rejected(Rejection::Fenced { token: 5, highest: 6 });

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
                conditional(Some(5), &append)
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
        let (append, number) = (plain(), |number: u64| number.to_le_bytes());
        let command = conditional(Some(5), &append).encode();
        assert_eq!(command, [&[39, 1][..], &number(5), &[1, 0, b'f', 0], &append.encode()].concat());
        assert_eq!(PartitionCommand::level_of(&command), Some(Level(7)));
        let place = EntryStamp { index: LogIndex(2), term: Term(1), timestamp: TimestampMs(1) };
        let at = Story::new().partition.apply(place, &command).batch_at.unwrap();
        assert_eq!(command.slice(at as usize..), batch(None, 2));
    }

    #[test]
    fn conditions_on_any_other_command_are_malformed() {
        let others = [PartitionCommand::TrimTo { offset: Offset(0) }, conditional(None, &plain())];
        for other in others {
            assert_eq!(Story::new().run(conditional(None, &other)), CommandResult::Rejected(Rejection::Malformed));
        }
    }
}
